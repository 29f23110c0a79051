//! Large jobs, full quotas, and jobs that a worker may not touch.

use std::time::UNIX_EPOCH;

use zk_client::{Acl, Id, Perms};
use zk_recipes::Error;

use super::*;
use crate::common::start_with_client;

#[tokio::test]
async fn the_largest_jobs_move_with_the_longest_errors() {
    let (_server, zk) = start_with_client().await;
    let jobs = JobQueue::<String>::with_options(&zk, "/jobs", quick_retries().max_attempts(2));
    let largest = "x".repeat((512 << 10) - r#"{"args":""}"#.len());
    let refused = jobs.put(&format!("{largest}x")).await;
    assert!(matches!(refused, Err(Error::Codec(_))), "{refused:?}");
    for _ in 0..3 {
        jobs.put_at(UNIX_EPOCH, &largest).await.unwrap();
    }
    let counted = open_jobs(&zk, JobQueueOptions::default());
    let fail = |_| ready(Err("\u{1}".repeat(100_000).into()));
    jobs.run(wait_for_counts(&counted, [0, 0, 0, 3]), fail)
        .await
        .unwrap();
    let dead = jobs.list(JobState::Dead, 1).await.unwrap().remove(0);
    assert_eq!(
        (dead.attempts, dead.last_error.unwrap().message.len()),
        (2, 1000)
    );
}

#[tokio::test]
async fn other_jobs_finish_while_a_full_quota_refuses_a_move() {
    let (_server, zk) = start_with_client().await;
    let jobs = open_jobs(&zk, quick_retries().concurrency(1));
    jobs.put_at(UNIX_EPOCH, &0).await.unwrap();
    jobs.put_all(&[1, 2, 3]).await.unwrap();
    let limits = "/zookeeper/quota/jobs/zookeeper_limits";
    zk.ensure(limits).await.unwrap();
    zk.ensure("/zookeeper/quota/jobs/zookeeper_stats")
        .await
        .unwrap();
    let no_bytes = "count=-1,bytes=-1=;byteHardLimit=1;countHardLimit=-1";
    zk.set(limits, no_bytes).await.unwrap();
    jobs.put(&4).await.unwrap_err();

    let mut worker = TestWorker::start(&jobs);
    worker.next_attempt().await.fail("no room for this error");
    for args in [2, 3] {
        let attempt = worker.next_attempt().await;
        assert_eq!(attempt.id(), (args, 1));
        attempt.finish();
    }
    wait_for_counts(&jobs, [1, 0, 1, 0]).await;

    zk.set(limits, "count=-1,bytes=-1").await.unwrap();
    let mut retried = Vec::new();
    while retried.len() < 2 {
        let attempt = worker.next_attempt().await;
        retried.push(attempt.id());
        attempt.finish();
    }
    retried.sort_unstable();
    assert_eq!(retried, [(0, 1), (1, 2)]);
}

#[tokio::test]
async fn a_job_that_a_worker_may_not_read_or_write_stops_no_other_job() {
    let (_server, zk) = start_with_client().await;
    let jobs = open_jobs(&zk, quick_retries());
    jobs.put(&1).await.unwrap();
    for perms in [Perms::READ, Perms::WRITE] {
        let restricted = zk.with_acl([Acl::new(perms, Id::anyone())]);
        let restricted = JobQueue::<u32>::new(&restricted, "/jobs");
        restricted.put(&0).await.unwrap();
        restricted.put_at(UNIX_EPOCH, &0).await.unwrap();
    }
    jobs.put(&2).await.unwrap();
    jobs.put_after(Duration::ZERO, &3).await.unwrap();
    let mut worker = TestWorker::start(&jobs);
    let mut done = Vec::new();
    while done.len() < 3 {
        let attempt = worker.next_attempt().await;
        done.push(*attempt.job.args());
        attempt.finish();
    }
    done.sort_unstable();
    assert_eq!(done, [1, 2, 3]);
}

#[tokio::test]
async fn a_producer_needs_only_the_right_to_create_jobs() {
    let (_server, zk) = start_with_client().await;
    let jobs = open_jobs(&zk, JobQueueOptions::default());
    jobs.put(&1).await.unwrap();
    for path in ["/jobs/ready", "/jobs/delayed"] {
        zk.set_acl(path, [Acl::new(Perms::CREATE, Id::anyone())])
            .await
            .unwrap();
    }
    zk.set_acl("/jobs", [Acl::new(Perms::ADMIN, Id::anyone())])
        .await
        .unwrap();
    jobs.put(&2).await.unwrap();
    jobs.put_after(LONG_DELAY, &3).await.unwrap();
    jobs.put_in_txn(zk.txn(), &[4])
        .await
        .unwrap()
        .await
        .unwrap();
}

#[tokio::test]
async fn an_operator_who_would_lock_out_the_workers_cannot_retry_a_job() {
    let (_server, zk) = start_with_client().await;
    let acl = [
        Acl::new(Perms::ALL, Id::new("digest", "worker:hash")),
        Acl::new(Perms::READ, Id::new("auth", "")),
    ];
    zk.ensure("/jobs/dead").await.unwrap();
    zk.add_auth("digest", "operator:secret").await.unwrap();
    let create = zk.create("/jobs/dead/1-a", r#"{"args":1}"#);
    create.acl(acl).await.unwrap();

    let jobs = open_jobs(&zk, JobQueueOptions::default());
    let error = jobs.retry_dead("1-a").await.unwrap_err();
    assert!(error.to_string().contains("permission ADMIN"), "{error}");
    assert_eq!(read_counts(&jobs).await, [0, 0, 0, 1]);
}
