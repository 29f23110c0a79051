//! A worker claims ahead only while its jobs are short, and that costs no job an attempt.
//!
//! The clock stands still unless a test advances it, so each job is as long as the test says.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::advance;
use zk_client::{Client, WatchEvent};
use zk_recipes::JobQueue;
use zk_recipes::job_queue::JobQueueOptions;
use zk_testkit::{ErrorCode, OpCode, TestServer};

use super::{TestAttempt, TestWorker, open_jobs, read_counts};
use crate::common::clock::{freeze_clock, start_server_on_real_clock};
use crate::common::{ProxiedClient, connect_to, start_with_client, use_test_runtime};

const SLOTS: usize = 2;
/// A worker claims up to twice its slots ahead.
const CLAIMS_MAX: usize = 3 * SLOTS;
const BACKLOG: usize = 40;
const SHORT_JOBS: usize = 20;
const CLAIM_AHEAD_TIMEOUT: Duration = Duration::from_millis(100);

/// A worker that has finished many short jobs, and whose slots now have long ones.
struct BusyWorker {
    _server: TestServer,
    jobs: JobQueue<u32>,
    worker: TestWorker,
    running: Vec<TestAttempt>,
}

impl BusyWorker {
    async fn start() -> Self {
        let server = start_server_on_real_clock().await;
        let zk = connect_to(&server).await;
        let jobs = open_jobs(&zk, JobQueueOptions::default().concurrency(SLOTS));
        jobs.put_all(&[0; BACKLOG]).await.unwrap();
        let mut worker = TestWorker::start(&jobs);
        for _ in 0..SHORT_JOBS {
            worker.next_attempt().await.finish();
        }
        let running = vec![worker.next_attempt().await, worker.next_attempt().await];
        wait_for_claims(&jobs, BACKLOG - SHORT_JOBS, CLAIMS_MAX).await;
        Self {
            _server: server,
            jobs,
            worker,
            running,
        }
    }
}

/// Waits until the queue has this many jobs and claims. This needs no timer.
async fn wait_for_claims(jobs: &JobQueue<u32>, total: usize, claims: usize) {
    for _ in 0..10_000 {
        if read_counts(jobs).await == [total - claims, claims, 0, 0] {
            return;
        }
    }
    panic!("{:?}, expected {claims} claims", read_counts(jobs).await);
}

/// Runs the jobs that have not begun, and checks that each has its first attempt.
async fn run_remaining_jobs(jobs: &JobQueue<u32>) {
    let mut worker = TestWorker::start(jobs);
    for _ in 0..BACKLOG - SHORT_JOBS - SLOTS {
        let attempt = worker.next_attempt().await;
        assert_eq!(attempt.job.attempt(), 1);
        attempt.finish();
    }
}

#[tokio::test(start_paused = true)]
async fn jobs_without_a_slot_go_back_after_their_timeout() {
    let _clock = freeze_clock();
    let busy = BusyWorker::start().await;
    advance(CLAIM_AHEAD_TIMEOUT - Duration::from_millis(2)).await;
    assert_eq!(read_counts(&busy.jobs).await[1], CLAIMS_MAX);
    advance(Duration::from_millis(4)).await;
    wait_for_claims(&busy.jobs, BACKLOG - SHORT_JOBS, SLOTS).await;
    assert!(busy.running.iter().all(|attempt| attempt.job.is_held()));
    run_remaining_jobs(&busy.jobs).await;
}

#[tokio::test(start_paused = true)]
async fn jobs_without_a_slot_go_back_at_a_pause() {
    let _clock = freeze_clock();
    let busy = BusyWorker::start().await;
    busy.jobs.pause().await.unwrap();
    wait_for_claims(&busy.jobs, BACKLOG - SHORT_JOBS, SLOTS).await;
    busy.running.into_iter().for_each(TestAttempt::finish);
    wait_for_claims(&busy.jobs, BACKLOG - SHORT_JOBS - SLOTS, 0).await;
}

#[tokio::test(start_paused = true)]
async fn jobs_without_a_slot_go_back_at_a_shutdown() {
    let _clock = freeze_clock();
    let busy = BusyWorker::start().await;
    busy.worker.shutdown.cancel();
    wait_for_claims(&busy.jobs, BACKLOG - SHORT_JOBS, SLOTS).await;
    busy.running.into_iter().for_each(TestAttempt::finish);
    busy.worker.stop().await;
    run_remaining_jobs(&busy.jobs).await;
}

#[tokio::test(start_paused = true)]
async fn a_worker_with_longer_jobs_claims_one_for_each_slot() {
    let _clock = freeze_clock();
    let server = start_server_on_real_clock().await;
    let zk = connect_to(&server).await;
    let jobs = open_jobs(&zk, JobQueueOptions::default().concurrency(1));
    jobs.put_all(&[0; BACKLOG]).await.unwrap();
    let mut worker = TestWorker::start(&jobs);
    for finished in 0..SHORT_JOBS {
        let attempt = worker.next_attempt().await;
        advance(Duration::from_millis(40)).await;
        assert_eq!(read_counts(&jobs).await, [BACKLOG - finished - 1, 1, 0, 0]);
        attempt.finish();
    }
}

/// The oracle is the history of `ready`: a write begins a job, and a deletion ends it.
#[tokio::test]
async fn no_moment_has_more_begun_jobs_than_slots_whatever_write_fails() {
    use_test_runtime();
    let cases = (0..12).map(async |case: usize| {
        let (server, zk) = start_with_client().await;
        let client = match case % 4 {
            0 => ProxiedClient::connect_without_extensions(&server).await,
            _ => ProxiedClient::connect(&server).await,
        };
        let slots = 1 + case % 5;
        let jobs = open_jobs(&client.zk, JobQueueOptions::default().concurrency(slots));
        let args = Vec::from_iter(0..60);
        jobs.put_all(&args).await.unwrap();
        let history = check_begun_jobs(&zk, args.len(), slots).await;

        let mut worker = TestWorker::start(&jobs);
        let mut seen = BTreeSet::new();
        while seen.len() < args.len() {
            let attempt = worker.next_attempt().await;
            assert_eq!(attempt.job.attempt(), 1, "case {case}");
            assert!(seen.insert(*attempt.job.args()), "case {case}");
            if seen.len() % 20 == case {
                drop(match case % 3 {
                    0 => client.proxy.drop_request(OpCode::MULTI),
                    1 => client.proxy.drop_reply(OpCode::MULTI),
                    _ => client
                        .proxy
                        .inject_error(OpCode::MULTI, ErrorCode::THROTTLED_OP),
                });
            }
            attempt.finish();
        }
        history.await;
        worker.stop().await;
    });
    join_all(cases).await;
}

/// Begins to watch. The result reads the events until all jobs are deleted.
async fn check_begun_jobs(zk: &Client, total: usize, slots: usize) -> impl Future<Output = ()> {
    let mut events = zk.watch("/jobs/ready").recursive().await.unwrap();
    async move {
        let mut begun = BTreeSet::new();
        let mut deleted = 0;
        let mut last_zxid = None;
        while deleted < total {
            let event = crate::common::or_timeout(events.next()).await;
            let (path, zxid, is_begin) = match event.unwrap().unwrap() {
                WatchEvent::Changed { path, zxid, .. } => (path, zxid, true),
                WatchEvent::Deleted { path, zxid, .. } => (path, zxid, false),
                other => panic!("{other:?}"),
            };
            if last_zxid.replace(zxid.unwrap()) != zxid {
                assert!(begun.len() <= slots, "{begun:?} before {zxid:?}");
            }
            if is_begin {
                assert!(begun.insert(path));
            } else {
                assert!(begun.remove(&path));
                deleted += 1;
            }
        }
    }
}
