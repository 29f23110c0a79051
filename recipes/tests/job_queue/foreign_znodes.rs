//! A znode that is no job, or a job that a client may not read, hides no other job.

use zk_client::{Acl, ErrorKind, Id, Perms};

use super::*;
use crate::common::{ProxiedClient, start_with_client};

fn private_acl() -> [Acl; 1] {
    [Acl::new(Perms::ALL, Id::new("digest", "app:hash"))]
}

#[tokio::test]
async fn foreign_names_count_in_no_state_and_take_no_place_in_a_list() {
    let (server, zk) = start_with_client().await;
    let without_pages = ProxiedClient::connect_without_extensions(&server).await;
    for directory in ["ready", "running", "delayed", "dead"] {
        for number in 0..40 {
            let path = format!("/jobs/{directory}/note{number}");
            zk.ensure(path).await.unwrap();
        }
    }
    let jobs = open_jobs(&zk, JobQueueOptions::default().max_jobs(2));
    assert_eq!(jobs.stats().await, Ok(Default::default()));
    let id = or_timeout(jobs.put(&1)).await.unwrap();
    or_timeout(jobs.put_after(LONG_DELAY, &2)).await.unwrap();

    for jobs in [jobs, JobQueue::new(&without_pages.zk, "/jobs")] {
        assert_eq!(read_counts(&jobs).await, [1, 0, 1, 0]);
        assert!(jobs.stats().await.unwrap().oldest_ready_age.is_some());
        assert_eq!(jobs.list(JobState::Ready, 1).await.unwrap()[0].id, id);
    }
}

#[tokio::test]
async fn a_list_of_ready_jobs_continues_after_its_first_page() {
    let (server, zk) = start_with_client().await;
    let ids = JobQueue::new(&zk, "/jobs").put_all(&[1; 1000]).await;
    let builder = Client::builder().max_reply_bytes(8192);
    let reader = builder.servers(server.connect_string()).connect();
    let jobs = open_jobs(&reader.await.unwrap(), JobQueueOptions::default());
    let listed = jobs.list(JobState::Ready, usize::MAX).await.unwrap();
    assert!(listed.iter().map(|job| job.id).eq(ids.unwrap()));
}

#[tokio::test]
async fn an_unreadable_ready_job_is_reported_and_can_be_deleted() {
    let (_server, zk) = start_with_client().await;
    zk.ensure("/jobs/ready").await.unwrap();
    let create = zk.create("/jobs/ready/qn-", r#"{"args":1}"#).sequential();
    let private = create.acl(private_acl()).await.unwrap();
    let jobs = open_jobs(&zk, JobQueueOptions::default());
    let stats = jobs.stats().await.unwrap();
    assert_eq!((stats.ready, stats.oldest_ready_age), (1, None));

    let id = jobs.put(&2).await.unwrap();
    let stats = jobs.stats().await.unwrap();
    assert_eq!((stats.ready, stats.oldest_ready_age.is_some()), (2, true));
    assert_eq!(stats.unreadable_paths, [private.path()]);
    let listed = jobs.list(JobState::Ready, 10).await.unwrap();
    assert!(listed.iter().map(|job| job.is_readable).eq([false, true]));

    for id in [id, listed[0].id] {
        assert_eq!(jobs.delete(id).await, Ok(true));
    }
    assert_eq!(read_counts(&jobs).await, [0; 4]);
}

#[tokio::test]
async fn an_unreadable_dead_letter_fails_a_retry_of_all_only_after_the_others() {
    let (_server, zk) = start_with_client().await;
    let jobs = open_jobs(&zk, JobQueueOptions::default());
    jobs.put_all(&[1; 150]).await.unwrap();
    run_until(&jobs, [0, 0, 0, 150], |_| Err(JobError::permanent("a bug"))).await;
    let first = jobs.list(JobState::Dead, 1).await.unwrap().remove(0);
    let path = format!("/jobs/dead/{}", first.name);
    zk.set_acl(&path, private_acl()).await.unwrap();

    let error = jobs.retry_all(JobState::Dead).await.unwrap_err();
    assert_eq!(error.kind(), Some(&ErrorKind::NoAuth));
    assert!(error.to_string().contains(&path), "{error}");
    assert_eq!(read_counts(&jobs).await, [149, 0, 0, 1]);
    let left = read_only_job(&jobs, JobState::Dead).await;
    assert_eq!((left.id, left.time), (first.id, first.time));
    assert!(!left.is_readable);
    assert_eq!(jobs.retry(left.id).await.unwrap_err().kind(), error.kind());
    assert_eq!(jobs.purge(JobState::Dead).await, Ok(1));
}

#[tokio::test]
async fn a_client_that_may_not_list_the_ready_jobs_can_cancel_a_delayed_one() {
    let (_server, zk) = start_with_client().await;
    let jobs = open_jobs(&zk, JobQueueOptions::default());
    let id = jobs.put_after(LONG_DELAY, &1).await.unwrap();
    zk.set_acl("/jobs/ready", private_acl()).await.unwrap();
    assert_eq!(jobs.delete(id).await, Ok(true));
    assert_eq!(jobs.delete(id).await, Ok(false));
}
