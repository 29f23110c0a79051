//! The slots of a worker, its shutdown, and its handlers.

use std::future::pending;
use std::sync::mpsc as sync_channel;

use zk_recipes::{Error, LossReason};
use zk_testkit::{FrameContent, OpCode};

use super::*;
use crate::common::clock::{skip_time, start_server_on_real_clock};
use crate::common::{
    ProxiedClient, connect_to, run_until_blocked, start_direct_and_proxied, start_with_client,
};

#[tokio::test]
async fn a_worker_claims_only_what_it_can_begin_and_lets_its_jobs_finish() {
    let (_server, zk) = start_with_client().await;
    let options = JobQueueOptions::default().concurrency(2);
    let jobs = open_jobs(&zk, options.shutdown_grace(Duration::MAX));
    jobs.put_all(&[1, 2, 3, 4, 5]).await.unwrap();
    let mut worker = TestWorker::start(&jobs);
    let running = [worker.next_attempt().await, worker.next_attempt().await];
    assert_eq!(running.each_ref().map(TestAttempt::id), [(1, 1), (2, 1)]);
    assert!(
        run_until_blocked(&zk, worker.attempts.recv())
            .await
            .is_none()
    );
    assert_eq!(read_counts(&jobs).await, [3, 2, 0, 0]);

    worker.shutdown.cancel();
    assert!(run_until_blocked(&zk, &mut worker.task).await.is_none());
    running.into_iter().for_each(TestAttempt::finish);
    worker.stop().await;
    assert_eq!(read_counts(&jobs).await, [3, 0, 0, 0]);
}

#[tokio::test]
async fn a_shutdown_uses_no_attempt() {
    let (_server, zk) = start_with_client().await;
    let options = JobQueueOptions::default().max_attempts(1);
    let jobs = open_jobs(&zk, options.shutdown_grace(Duration::ZERO));
    jobs.put(&7).await.unwrap();
    for _restart in 0..3 {
        let mut worker = TestWorker::start(&jobs);
        let attempt = worker.next_attempt().await;
        assert_eq!(attempt.id(), (7, 1));
        worker.stop().await;
        assert!(attempt.result.is_closed(), "the handler is dropped");
        assert_eq!(read_counts(&jobs).await, [1, 0, 0, 0]);
    }
}

#[tokio::test]
async fn a_shutdown_at_any_request_uses_no_attempt() {
    let (_server, zk, client) = start_direct_and_proxied().await;
    let options = JobQueueOptions::default().max_attempts(1);
    let options = options.shutdown_grace(Duration::ZERO);
    let jobs = open_jobs(&zk, options.clone());
    jobs.put(&7).await.unwrap();
    let stopping = open_jobs(&client.zk, options);
    let mut has_begun = false;
    for requests in 1.. {
        let mut count = 0;
        let nth_request = client.proxy.wait_for_frame(move |frame| {
            count += usize::from(matches!(frame.content, FrameContent::Request { .. }));
            count == requests
        });
        let run = stopping.run(nth_request, |_| {
            has_begun = true;
            pending()
        });
        or_timeout(run).await.unwrap();
        wait_for_counts(&jobs, [1, 0, 0, 0]).await;
        // A claim that the worker has abandoned can still arrive, and hide the job for a moment.
        let ready_job = or_timeout(async {
            loop {
                if let Some(job) = jobs.list(JobState::Ready, 1).await.unwrap().pop() {
                    return job;
                }
            }
        });
        let path = format!("/jobs/ready/{}", ready_job.await.name);
        assert_eq!(zk.get(path).await.unwrap().stat.version, 0);
        if has_begun {
            break;
        }
    }
}

#[tokio::test]
async fn a_worker_without_a_connection_stops_three_seconds_after_its_grace() {
    let server = start_server_on_real_clock().await;
    let (zk, client) = (
        connect_to(&server).await,
        ProxiedClient::connect(&server).await,
    );
    let jobs = open_jobs(
        &client.zk,
        JobQueueOptions::default().shutdown_grace(Duration::ZERO),
    );
    jobs.put(&7).await.unwrap();
    let mut worker = TestWorker::start(&jobs);
    let attempt = worker.next_attempt().await;
    let _outage = client.isolate();
    attempt.finish();
    worker.shutdown.cancel();
    // These round trips let the worker start its timers.
    run_until_blocked(&zk, pending::<()>()).await;
    skip_time(Duration::from_secs(3));
    let stopped = run_until_blocked(&zk, &mut worker.task).await;
    assert!(matches!(stopped, Some(Ok(Ok(())))), "{stopped:?}");
}

#[tokio::test]
async fn a_worker_ends_only_with_its_client_or_an_invalid_argument() {
    let (_server, zk) = start_with_client().await;
    let run = async |jobs: JobQueue<u32>| jobs.run(pending::<()>(), |_| ready(Ok(()))).await;
    let options = JobQueueOptions::default;
    for (expected, path, options) in [
        ("path", "jobs", options()),
        ("concurrency", "/jobs", options().concurrency(0)),
        ("max_attempts", "/jobs", options().max_attempts(0)),
        ("backoff", "/jobs", options().backoff(Duration::ZERO)),
        ("max_backoff", "/jobs", options().max_backoff(Duration::MAX)),
        ("timeout", "/jobs", options().timeout(Duration::ZERO)),
        ("max_jobs", "/jobs", options().max_jobs(0)),
    ] {
        let jobs = JobQueue::with_options(&zk, path, options);
        for error in [jobs.put(&1).await.map(drop), run(jobs).await].map(Result::unwrap_err) {
            assert!(matches!(error, Error::InvalidArgument { name, .. } if name == expected));
        }
    }
    let run = or_timeout(run(open_jobs(&zk, options())));
    let (ended, _) = tokio::join!(run, zk.close(Duration::MAX));
    assert!(ended.unwrap_err().session_end().is_some());
}

#[tokio::test]
async fn a_timeout_fails_the_attempt_unless_the_handler_extends_it() {
    let server = start_server_on_real_clock().await;
    let client = ProxiedClient::connect(&server).await;
    let options = JobQueueOptions::default().timeout(Duration::from_secs(60));
    let jobs = open_jobs(&client.zk, options.max_attempts(1));
    jobs.put_all(&[1, 2]).await.unwrap();
    let mut worker = TestWorker::start(&jobs);
    let (plain, extended) = (worker.next_attempt().await, worker.next_attempt().await);
    extended.job.extend(LONG_DELAY);
    skip_time(Duration::from_secs(60));

    wait_for_counts(&jobs, [0, 1, 0, 1]).await;
    assert_eq!(plain.job.ended().await.reason, LossReason::TimedOut);
    let dead = read_only_job(&jobs, JobState::Dead).await;
    assert!(dead.last_error.unwrap().message.contains("timeout"));
    extended.finish();
    wait_for_counts(&jobs, [0, 0, 0, 1]).await;
}

#[tokio::test]
async fn a_handler_that_blocks_its_runtime_still_gets_its_timeout() {
    let (server, zk) = start_with_client().await;
    let options = quick_retries().timeout(Duration::from_millis(50));
    let blocked = open_jobs(&connect_to(&server).await, options);
    let jobs = open_jobs(&zk, quick_retries());
    jobs.put(&7).await.unwrap();

    let (unblock, unblocked) = sync_channel::channel::<()>();
    let (begun_sender, begun) = oneshot::channel();
    let thread = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        let shutdown = CancellationToken::new();
        let mut first = Some((begun_sender, unblocked));
        let handler = |job: Job<u32>| {
            let (begun, unblocked) = first.take().unwrap();
            begun.send(job.observe()).unwrap();
            shutdown.cancel();
            async move { Ok(unblocked.recv()?) }
        };
        runtime
            .unwrap()
            .block_on(blocked.run(shutdown.cancelled(), handler))
    });
    let blocked_term = or_timeout(begun).await.unwrap();
    let mut worker = TestWorker::start(&jobs);
    let second = worker.next_attempt().await;
    assert_eq!(second.id(), (7, 2));
    assert!(second.job.token() > blocked_term.token());
    blocked_term.fence(zk.txn()).await.unwrap_err();
    drop(unblock);
    thread.join().unwrap().unwrap();
}

#[tokio::test]
async fn a_backlog_is_claimed_and_begun_in_batches() {
    let (_server, _zk, client) = start_direct_and_proxied().await;
    let jobs = open_jobs(&client.zk, JobQueueOptions::default().concurrency(64));
    jobs.put_all(&[0; 64]).await.unwrap();
    let before = client.count_requests(OpCode::MULTI);
    let mut worker = TestWorker::start(&jobs);
    let mut running = Vec::new();
    while running.len() < 64 {
        running.push(worker.next_attempt().await);
    }
    // With the feature `metrics`, the worker also reads the clock.
    assert!(client.count_requests(OpCode::MULTI) - before <= 3);
}

#[tokio::test]
async fn a_late_result_spares_a_new_job_with_the_same_name() {
    let (server, zk) = start_with_client().await;
    let client = ProxiedClient::connect(&server).await;
    let jobs = open_jobs(&zk, JobQueueOptions::default());
    jobs.put(&1).await.unwrap();
    let mut late_worker = TestWorker::start(&open_jobs(&client.zk, JobQueueOptions::default()));
    let late = late_worker.next_attempt().await;

    let outage = client.isolate();
    zk.delete_all("/jobs").await.unwrap();
    jobs.put(&2).await.unwrap();
    let mut worker = TestWorker::start(&jobs);
    let new = worker.next_attempt().await;
    assert_eq!(new.job.path(), late.job.path());
    let late_term = late.job.observe();
    late.finish();
    late_term.ended().await;
    drop(outage);
    late_worker.stop().await;
    assert_eq!(read_only_job(&jobs, JobState::Running).await.args, "2");
}

#[tokio::test]
async fn a_worker_continues_after_its_directories_were_deleted() {
    let (_server, zk) = start_with_client().await;
    let jobs = open_jobs(&zk, quick_retries().max_attempts(2));
    let mut worker = TestWorker::start(&jobs);
    jobs.put(&1).await.unwrap();
    worker.next_attempt().await.finish();
    wait_for_counts(&jobs, [0; 4]).await;
    for args in [2, 3] {
        zk.delete_all("/jobs").await.unwrap();
        jobs.put(&args).await.unwrap();
        worker.next_attempt().await.fail("once");
        let retry = worker.next_attempt().await;
        assert_eq!(retry.id(), (args, 2));
        retry.finish();
        wait_for_counts(&jobs, [0; 4]).await;
    }
}
