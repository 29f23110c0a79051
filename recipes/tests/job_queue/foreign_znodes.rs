//! A znode that is no job, or a job that a client may not read, hides no other job. A queue
//! changes no znode of somebody else.

use zk_client::{Acl, ErrorKind, Id, Perms};

use zk_recipes::Error;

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

#[tokio::test]
async fn no_worker_and_no_operator_changes_a_foreign_znode_at_a_name_of_the_layout() {
    let names = [
        "ready",
        "running",
        "delayed",
        "dead",
        "done",
        "paused",
        "ready/qn-0000000900",
        "delayed/2024-report",
        "dead/2024-report",
    ];
    for (index, name) in names.into_iter().enumerate() {
        for is_ephemeral in [false, true] {
            // An ephemeral znode can have no children, so the queue cannot use it as a directory.
            if is_ephemeral && index < 4 {
                continue;
            }
            let (server, zk) = start_with_client().await;
            let path = format!("/jobs/{name}");
            zk.ensure(path.rsplit_once('/').unwrap().0).await.unwrap();
            let create = match is_ephemeral {
                true if name.contains('/') => zk.create(&path, r#"{"args":9}"#).ephemeral(),
                true => zk.create(&path, "").ephemeral(),
                false => zk.create(&path, "a value"),
            };
            create.await.unwrap();
            let read = async || {
                let node = zk.get(&path).await.unwrap();
                (node.data, node.stat.czxid, node.stat.version)
            };
            let before = read().await;

            let without_extensions = ProxiedClient::connect_without_extensions(&server).await;
            for client in [&zk, &without_extensions.zk] {
                use_all_calls(client, name).await;
                assert_eq!(read().await, before, "{name}");
            }
        }
    }
}

/// Lets one job succeed after a retry and two die, and then calls each action of an operator.
async fn use_all_calls(zk: &Client, foreign_name: &str) {
    let jobs = open_jobs(zk, quick_retries().max_dead_letters(1));
    let mut worker = TestWorker::start(&jobs);
    jobs.put(&1).await.unwrap();
    worker.next_attempt().await.fail("once");
    let retry = worker.next_attempt().await;
    assert_eq!(retry.id(), (1, 2), "{foreign_name}");
    retry.finish();
    for args in [2, 3] {
        jobs.put(&args).await.unwrap();
        let attempt = worker.next_attempt().await;
        assert_eq!(attempt.id(), (args, 1), "{foreign_name}");
        attempt.fail(JobError::permanent("a bug"));
    }
    let foreign = |directory| usize::from(foreign_name.starts_with(directory));
    wait_for_counts(
        &jobs,
        [
            foreign("ready/"),
            0,
            foreign("delayed/"),
            1 + foreign("dead/"),
        ],
    )
    .await;
    worker.stop().await;

    assert_eq!(jobs.retry_all(JobState::Dead).await, Ok(1));
    assert_eq!(jobs.purge(JobState::Ready).await, Ok(1));
    for state in [JobState::Delayed, JobState::Dead] {
        assert_eq!(jobs.purge(state).await, Ok(0));
    }
    for result in [jobs.pause().await, jobs.resume().await] {
        match foreign_name {
            "paused" => assert!(matches!(result, Err(Error::ForeignZnode { .. }))),
            _ => result.unwrap(),
        }
    }
    assert!(!jobs.stats().await.unwrap().is_paused);
}

#[tokio::test]
async fn a_job_of_another_program_is_purged_and_a_znode_that_is_no_job_is_deleted_by_its_id() {
    let (_server, zk) = start_with_client().await;
    zk.ensure("/jobs/dead").await.unwrap();
    zk.create("/jobs/dead/1-a", r#"{"args":1}"#).await.unwrap();
    zk.create("/jobs/dead/2-a", "no job").await.unwrap();
    let jobs = open_jobs(&zk, JobQueueOptions::default());
    assert_eq!(jobs.purge(JobState::Dead).await, Ok(1));
    let left = read_only_job(&jobs, JobState::Dead).await;
    assert_eq!(jobs.delete(left.id).await, Ok(true));
}
