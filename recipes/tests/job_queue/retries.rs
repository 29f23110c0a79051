//! Retries, dead letters, and two versions side by side.

use std::time::SystemTime;

use zk_recipes::simulation::with_time_of_day;
use zk_testkit::OpCode;

use super::*;
use crate::common::{
    ProxiedClient, connect_to, run_until_blocked, start_direct_and_proxied, start_with_client,
    use_test_runtime,
};
use crate::warnings::record_warnings;

const DAY: Duration = Duration::from_secs(86_400);

#[tokio::test]
async fn a_shutdown_logs_the_error_of_a_handler_but_not_its_snooze() {
    use_test_runtime();
    let (_server, zk) = start_with_client().await;
    let jobs = open_jobs(&zk, JobQueueOptions::default().shutdown_grace(DAY));
    jobs.put_all(&[0, 1]).await.unwrap();
    let (sender, mut started) = mpsc::unbounded_channel();
    let both_started = async { [started.recv().await, started.recv().await] };
    let run = jobs.run(both_started, |job| {
        sender.send(()).unwrap();
        async move {
            job.stopping().await;
            match job.args() {
                0 => Err(JobError::snooze(DAY)),
                _ => Err("half done".into()),
            }
        }
    });
    let log = record_warnings(async { run.await.unwrap() }).await;
    assert!(
        log.contains("half done") && !log.contains("snooze"),
        "{log}"
    );
}

#[tokio::test]
async fn a_dead_letter_has_its_last_error_its_host_and_its_attempts() {
    use_test_runtime();
    let (_server, zk) = start_with_client().await;
    let jobs = open_jobs(&zk, quick_retries().max_attempts(2));
    jobs.put_all(&[0, 1, 2, 3, 4]).await.unwrap();
    let mut attempts = 0;
    let run = jobs.run(wait_for_counts(&jobs, [0, 0, 0, 4]), |job| {
        attempts += 1;
        assert_ne!(*job.args(), 0, "before the future");
        async move {
            match job.args() {
                1 => panic!("a bug"),
                2 => Err(format!("error {}", job.attempt()).into()),
                3 => Err(JobError::permanent("no such user")),
                _ => Ok(()),
            }
        }
    });
    let log = record_warnings(async { run.await.unwrap() }).await;
    assert_eq!(attempts, 2 + 2 + 2 + 1 + 1);

    let mut dead = jobs.list(JobState::Dead, 10).await.unwrap();
    dead.sort_by_key(|record| record.args.clone());
    let expected = [
        ("before the future", 2),
        ("panicked: a bug", 2),
        ("error 2", 2),
        ("no such user", 1),
    ];
    for (record, (cause, attempts)) in dead.into_iter().zip(expected) {
        let error = record.last_error.unwrap();
        assert!(error.message.contains(cause), "{error:?}");
        assert_eq!((record.attempts, error.time), (attempts, Some(record.time)));
        assert_eq!(error.host.as_deref(), hostname::get().unwrap().to_str());
        assert!(log.contains(cause), "{cause}: {log}");
    }
    assert_eq!(log.matches("is a dead letter").count(), 4);
}

#[tokio::test]
async fn the_delay_of_a_retry_outlasts_its_worker() {
    let (server, zk) = start_with_client().await;
    let jobs = open_jobs(&zk, quick_retries());
    jobs.put(&7).await.unwrap();
    let error = || Err(JobError::retry_after(LONG_DELAY, "429"));
    run_until(&jobs, [0, 0, 1, 0], |_| error()).await;
    let delayed = read_only_job(&jobs, JobState::Delayed).await;
    assert_eq!(
        delayed.time,
        delayed.last_error.clone().unwrap().time.unwrap() + LONG_DELAY
    );

    let restarted = open_jobs(&connect_to(&server).await, quick_retries());
    let mut worker = TestWorker::start(&restarted);
    jobs.put_after(Duration::from_millis(1), &8).await.unwrap();
    assert_eq!(worker.next_attempt().await.id(), (8, 1));
    assert!(
        jobs.list(JobState::Delayed, 10)
            .await
            .unwrap()
            .contains(&delayed)
    );
}

#[tokio::test]
async fn jobs_that_wait_delay_no_other_job() {
    let (_server, zk) = start_with_client().await;
    let jobs = open_jobs(&zk, JobQueueOptions::default().backoff(LONG_DELAY));
    jobs.put_all(&Vec::from_iter(0..=1100)).await.unwrap();
    let fail_most = |job: Job<u32>| match job.args() {
        1100 => Ok(()),
        _ => Err("refused".into()),
    };
    run_until(&jobs, [0, 0, 1100, 0], fail_most).await;

    let delayed = jobs.list(JobState::Delayed, usize::MAX).await.unwrap();
    let delay_of = |job: JobRecord| job.time.duration_since(job.last_error?.time?).ok();
    let delays = Vec::from_iter(delayed.into_iter().filter_map(delay_of));
    let (shortest, longest) = (*delays.iter().min().unwrap(), *delays.iter().max().unwrap());
    assert!(LONG_DELAY <= shortest && longest <= 2 * LONG_DELAY);
    assert!(
        longest - shortest > LONG_DELAY / 2,
        "the jitter spreads them"
    );
}

#[tokio::test]
async fn a_due_job_returns_to_the_end_of_the_line() {
    let (_server, zk) = start_with_client().await;
    let jobs = open_jobs(&zk, quick_retries().concurrency(1));
    jobs.put_all(&[1, 2, 3]).await.unwrap();
    let mut worker = TestWorker::start(&jobs);
    worker.next_attempt().await.fail("once");
    let second = worker.next_attempt().await;
    wait_for_counts(&jobs, [2, 1, 0, 0]).await;
    second.finish();
    for expected in [(3, 1), (1, 2)] {
        let attempt = worker.next_attempt().await;
        assert_eq!(attempt.id(), expected);
        attempt.finish();
    }
}

#[tokio::test]
async fn a_snooze_uses_no_attempt() {
    let (_server, zk) = start_with_client().await;
    let jobs = open_jobs(&zk, JobQueueOptions::default().max_attempts(1));
    jobs.put(&7).await.unwrap();
    let mut worker = TestWorker::start(&jobs);
    for delay in [Duration::ZERO, Duration::from_millis(1), Duration::MAX] {
        let attempt = worker.next_attempt().await;
        assert_eq!(attempt.id(), (7, 1));
        attempt.fail(JobError::snooze(delay));
    }
    wait_for_counts(&jobs, [0, 0, 1, 0]).await;
    let delayed = read_only_job(&jobs, JobState::Delayed).await;
    assert_eq!((delayed.attempts, delayed.last_error), (0, None));
}

#[tokio::test]
async fn a_crash_is_a_failed_attempt_with_a_backoff() {
    let (server, zk, client) = start_direct_and_proxied().await;
    let options = JobQueueOptions::default().backoff(LONG_DELAY);
    let jobs = open_jobs(&zk, options.clone());
    jobs.put(&7).await.unwrap();
    let mut crashing = TestWorker::start(&open_jobs(&client.zk, options));
    let attempt = crashing.next_attempt().await;
    let _outage = client.isolate();
    client.expire_session(&server).await;

    run_until(&jobs, [0, 0, 1, 0], |_| panic!("the job runs")).await;
    let delayed = read_only_job(&jobs, JobState::Delayed).await;
    let error = delayed.last_error.unwrap();
    assert!(error.message.contains("crashed"), "{error:?}");
    assert_eq!((delayed.attempts, error.host), (1, None));
    assert!(delayed.time >= error.time.unwrap() + LONG_DELAY);
    attempt.job.fence(zk.txn()).await.unwrap_err();
}

#[test]
fn the_clock_of_a_worker_changes_no_delay() {
    for time in [SystemTime::now() + 2 * DAY, SystemTime::now() - 2 * DAY] {
        let check = async {
            use_test_runtime();
            let (_server, zk) = start_with_client().await;
            let jobs = open_jobs(&zk, quick_retries());
            jobs.put_after(LONG_DELAY, &1).await.unwrap();
            jobs.put_after(Duration::from_millis(1), &2).await.unwrap();
            JobQueue::new(&zk, "/jobs").put(&"no number").await.unwrap();
            let mut worker = TestWorker::start(&jobs);
            worker.next_attempt().await.fail("once");
            let retry = worker.next_attempt().await;
            assert_eq!(retry.id(), (2, 2));
            retry.finish();
            wait_for_counts(&jobs, [1, 0, 1, 0]).await;
            assert!(jobs.stats().await.unwrap().oldest_ready_age.unwrap() < DAY);
        };
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        with_time_of_day(time, || runtime.unwrap().block_on(check));
    }
}

#[tokio::test]
async fn an_old_version_leaves_a_new_kind_of_job_to_the_others() {
    let (server, zk) = start_with_client().await;
    let old = open_jobs(&zk, JobQueueOptions::default().max_attempts(1));
    let new = JobQueue::<i32>::new(&connect_to(&server).await, "/jobs");
    new.put_all(&[-1, 2]).await.unwrap();
    let mut worker = TestWorker::start(&old);
    worker.next_attempt().await.finish();
    wait_for_counts(&old, [1, 0, 0, 0]).await;
    assert!(
        run_until_blocked(&zk, worker.attempts.recv())
            .await
            .is_none()
    );

    let mut seen = Vec::new();
    let run = new.run(wait_for_counts(&old, [0; 4]), |job| {
        seen.push((*job.args(), job.attempt()));
        ready(Ok(()))
    });
    run.await.unwrap();
    assert_eq!(seen, [(-1, 1)]);
}

#[tokio::test]
async fn a_job_that_nobody_can_decode_dies_after_a_day() {
    let hours_ago = |hours: u32| SystemTime::now() - DAY * hours / 24;
    let (_server, _dir, zk) = renewal::start_with_ready_jobs(&[
        (0, r#"{"args":"text"}"#, hours_ago(25)),
        (1, "no JSON", hours_ago(25)),
        (2, r#"{"args":"young"}"#, hours_ago(23)),
        (3, r#"{"args":7}"#, hours_ago(25)),
    ])
    .await;
    let jobs = open_jobs(&zk, JobQueueOptions::default());
    run_until(&jobs, [2, 0, 0, 1], |_| Ok(())).await;
    let dead = read_only_job(&jobs, JobState::Dead).await;
    assert_eq!((&*dead.args, dead.attempts), ("\"text\"", 0));
    assert!(dead.last_error.unwrap().message.contains("cannot decode"));
    // A znode that is no job stays.
    let foreign = zk.get("/jobs/ready/qn-0000000001").await.unwrap();
    assert_eq!(foreign.data, "no JSON");
}

#[tokio::test]
async fn a_dead_letter_is_retried_or_deleted_once() {
    let (_server, zk, client) = start_direct_and_proxied().await;
    let [jobs, other] = [&client.zk, &zk].map(|zk| open_jobs(zk, JobQueueOptions::default()));
    jobs.put_all(&[1, 2]).await.unwrap();
    run_until(&other, [0, 0, 0, 2], |_| Err(JobError::permanent("a bug"))).await;
    let [first, second] = other
        .list(JobState::Dead, 10)
        .await
        .unwrap()
        .try_into()
        .unwrap();

    let _lost = client.proxy.drop_reply(OpCode::MULTI);
    assert_eq!(or_timeout(jobs.retry(first.id)).await, Ok(true));
    assert_eq!(other.retry(first.id).await, Ok(false));
    let _lost = client.proxy.drop_reply(OpCode::MULTI);
    assert_eq!(or_timeout(jobs.delete(second.id)).await, Ok(true));
    assert_eq!(other.delete(second.id).await, Ok(false));

    assert_eq!(read_counts(&other).await, [1, 0, 0, 0]);
    let retried = read_only_job(&other, JobState::Ready).await;
    assert_eq!((retried.args, retried.attempts), (first.args, 0));
    assert_eq!(retried.last_error, first.last_error);
}

#[tokio::test]
async fn a_lost_reply_neither_loses_nor_doubles_a_job_or_an_attempt() {
    let (server, zk) = start_with_client().await;
    for has_extensions in [true, false] {
        for skipped_writes in 0.. {
            let client = match has_extensions {
                true => ProxiedClient::connect(&server).await,
                false => ProxiedClient::connect_without_extensions(&server).await,
            };
            let jobs = open_jobs(&client.zk, quick_retries());
            let observer = open_jobs(&zk, quick_retries());
            observer.put(&7).await.unwrap();
            let mut count = 0;
            let nth_write = client.proxy.wait_for_frame(move |frame| {
                count += usize::from(frame.is_request(OpCode::MULTI));
                count > skipped_writes
            });
            let mut has_cut = false;
            let cut = async {
                nth_write.await;
                client.proxy.cut_connections();
                has_cut = true;
                std::future::pending().await
            };
            let mut attempts = Vec::new();
            let run = jobs.run(wait_for_counts(&observer, [0; 4]), |job| {
                attempts.push(job.attempt());
                ready(if job.attempt() == 1 {
                    Err("once".into())
                } else {
                    Ok(())
                })
            });
            tokio::select! {
                result = run => result.unwrap(),
                () = cut => {}
            }
            assert_eq!(attempts, [1, 2], "after {skipped_writes} writes");
            if !has_cut {
                break;
            }
        }
    }
}

#[tokio::test]
async fn a_worker_that_fails_slows_down_while_others_succeed() {
    let (_server, zk) = start_with_client().await;
    let options = JobQueueOptions::default().concurrency(1);
    let jobs = open_jobs(&zk, options.backoff(LONG_DELAY));
    jobs.put_all(&[1, 2]).await.unwrap();
    let mut worker = TestWorker::start(&jobs);
    let first = worker.next_attempt().await;

    let count_success = || zk.set("/jobs/done", "");
    for _ in 0..30 {
        count_success().await.unwrap();
    }
    let failed_at = tokio::time::Instant::now();
    first.fail("broken");
    tokio::select! {
        _second = worker.next_attempt() => {}
        () = async { while count_success().await.is_ok() {} } => panic!("a write has failed"),
    }
    assert!(failed_at.elapsed() >= Duration::from_millis(300));
}
