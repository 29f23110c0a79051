//! Large jobs, full quotas, and jobs that a worker may not touch.

use std::time::UNIX_EPOCH;

use zk_client::{Acl, Id, Perms, Txn};
use zk_recipes::Error;

use zk_testkit::TestServer;

use super::*;
use crate::common::{connect_to, start_with_client, use_test_runtime};
use crate::warnings::wait_for_warning;

#[tokio::test]
async fn the_largest_jobs_move_with_the_longest_errors() {
    let (_server, zk) = start_with_client().await;
    let jobs = JobQueue::<String>::with_options(&zk, "/jobs", quick_retries().max_attempts(2));
    let largest = "x".repeat((512 << 10) - r#"{"id":"","args":""}"#.len() - 36);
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
    set_quota(&zk, 1, -1).await;
    jobs.put(&4).await.unwrap_err();

    let mut worker = TestWorker::start(&jobs);
    worker.next_attempt().await.fail("no room for this error");
    for args in [2, 3] {
        let attempt = worker.next_attempt().await;
        assert_eq!(attempt.id(), (args, 1));
        attempt.finish();
    }
    wait_for_counts(&jobs, [1, 0, 1, 0]).await;

    set_quota(&zk, -1, -1).await;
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
async fn a_queue_that_a_full_quota_has_stopped_drains_when_the_quota_is_raised() {
    use_test_runtime();
    // The first quota refuses the claims. The second refuses the moves after each job has failed.
    for (bytes, count, attempt) in [(-1, 1, 1), (1, -1, 2)] {
        let (_server, zk) = start_with_client().await;
        let jobs = open_jobs(&zk, quick_retries());
        for directory in ["running", "delayed", "dead", "done"] {
            zk.ensure(format!("/jobs/{directory}")).await.unwrap();
        }
        jobs.put_all(&[1, 2, 3]).await.unwrap();
        set_quota(&zk, bytes, count).await;

        let raise_quota = async {
            wait_for_warning("raise the quota or limits.treeBytes, and keep max_jobs").await;
            set_quota(&zk, -1, -1).await;
            wait_for_counts(&jobs, [0; 4]).await;
        };
        let mut done = Vec::new();
        let run = jobs.run(raise_quota, |job| {
            if job.attempt() < attempt {
                return ready(Err("an outage".into()));
            }
            done.push(*job.args());
            ready(Ok(()))
        });
        or_timeout(run).await.unwrap();
        done.sort_unstable();
        assert_eq!(done, [1, 2, 3]);
    }
}

#[tokio::test]
async fn a_queue_that_has_filled_the_tree_drains_although_each_job_fails_twice() {
    // The sizes are just below the steps in which the server counts memory.
    // In the last case, the claims and the keys of the worker compete for its room in the tree.
    let cases = [
        (10, 52, 1),
        (10, 500, 300),
        (32, 4020, 1000),
        (80, 4020, 300),
    ];
    for (count, args_bytes, error_bytes) in cases {
        let start = TestServer::start_with(|config| config.core.memory.tree_bytes = Some(1 << 20));
        let server = start.await.unwrap();
        let zk = connect_to(&server).await;
        let jobs = JobQueue::<String>::with_options(&zk, "/jobs", quick_retries());
        for batch in vec!["x".repeat(args_bytes); count].chunks(50) {
            jobs.put_all(batch).await.unwrap();
        }
        for bytes in [100_000, 10_000, 1_000, 1] {
            while zk
                .create("/filler-", vec![0; bytes])
                .sequential()
                .await
                .is_ok()
            {}
        }

        let counted = open_jobs(&zk, JobQueueOptions::default());
        let mut attempts = [0; 3];
        let run = jobs.run(wait_for_counts(&counted, [0; 4]), |job| {
            attempts[job.attempt() as usize - 1] += 1;
            ready(match job.attempt() {
                3 => Ok(()),
                _ => Err("e".repeat(error_bytes).into()),
            })
        });
        run.await.unwrap();
        assert_eq!(attempts, [count; 3]);
    }
}

#[tokio::test]
async fn several_workers_keep_the_newest_dead_letters() {
    let (server, zk) = start_with_client().await;
    let options = JobQueueOptions::default().max_dead_letters(5);
    let jobs = open_jobs(&zk, options.clone());
    zk.ensure("/jobs/dead").await.unwrap();
    let creates = (1..=300).map(|time| zk.create(format!("/jobs/dead/{time}-a"), r#"{"args":0}"#));
    creates.fold(zk.txn(), Txn::op).await.unwrap();

    let mut workers = Vec::new();
    for _ in 0..4 {
        let jobs = open_jobs(&connect_to(&server).await, options.clone());
        workers.push(TestWorker::start(&jobs));
    }
    wait_for_counts(&jobs, [0, 0, 0, 5]).await;
    for worker in workers {
        worker.stop().await;
    }

    let mut worker = TestWorker::start(&jobs);
    jobs.put(&1).await.unwrap();
    let attempt = worker.next_attempt().await;
    let id = attempt.job.id();
    attempt.fail(JobError::permanent("a bug"));
    wait_for_counts(&jobs, [0, 0, 0, 5]).await;
    let dead = jobs.list(JobState::Dead, 10).await.unwrap();
    let names = Vec::from_iter(dead.iter().take(4).map(|job| &*job.name));
    assert_eq!(names, ["297-a", "298-a", "299-a", "300-a"]);
    assert_eq!(dead[4].id, id);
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
async fn a_producer_with_a_chosen_acl_needs_only_the_right_to_create_jobs() {
    let (server, zk) = start_with_client().await;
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
    let error = jobs.put(&2).await.unwrap_err();
    assert!(error.to_string().contains("default_acl"), "{error}");
    let with_acl = |zk: &Client| JobQueue::<u32>::new(&zk.with_acl([Acl::open()]), "/jobs");
    let jobs = with_acl(&zk);
    jobs.put(&2).await.unwrap();
    jobs.put_after(LONG_DELAY, &3).await.unwrap();
    let (txn, _ids) = jobs.put_in_txn(zk.txn(), &[4]).await.unwrap();
    txn.await.unwrap();

    // A new session can create no marker now, so it cannot read the ensemble's clock.
    for path in ["/", "/.zk-markers"] {
        let read_only = [Acl::new(Perms::READ, Id::anyone())];
        zk.set_acl(path, read_only).await.unwrap();
    }
    let jobs = with_acl(&connect_to(&server).await);
    jobs.put_after(LONG_DELAY, &5).await.unwrap();
}

#[tokio::test]
async fn an_operator_who_would_lock_out_the_workers_cannot_retry_a_job() {
    let (server, zk) = start_with_client().await;
    let acl = [
        Acl::new(Perms::ALL, Id::new("digest", "worker:hash")),
        Acl::new(Perms::READ, Id::new("auth", "")),
    ];
    zk.ensure("/jobs/dead").await.unwrap();
    zk.add_auth("digest", "operator:secret").await.unwrap();
    let create = zk.create("/jobs/dead/1-a", r#"{"args":1}"#);
    create.acl(acl).await.unwrap();

    let (copier, _) = crate::rights::connect_copier(&server, "operator", Perms::READ).await;
    let jobs = open_jobs(&copier, JobQueueOptions::default());
    let dead = read_only_job(&jobs, JobState::Dead).await;
    let error = jobs.retry(dead.id).await.unwrap_err();
    assert!(error.to_string().contains("permission ADMIN"), "{error}");
    assert_eq!(read_counts(&jobs).await, [0, 0, 0, 1]);

    // Our server copies the hash of the workers.
    let jobs = open_jobs(&zk, JobQueueOptions::default());
    assert!(jobs.retry(dead.id).await.unwrap());
    let (acl, _) = zk.get_acl("/jobs/ready/qn-0000000000").await.unwrap();
    assert_eq!(acl[0], Acl::new(Perms::ALL, Id::new("digest", "worker:x")));
}
