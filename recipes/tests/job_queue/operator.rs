//! An operator retries, deletes and purges jobs, and pauses the queue.

use std::future::pending;
use std::time::UNIX_EPOCH;

use zk_client::OpCode;
use zk_recipes::Error;
use zk_testkit::Direction;

use super::*;
use crate::common::{
    ProxiedClient, connect_to, run_until_blocked, start_direct_and_proxied, start_with_client,
};

#[tokio::test]
async fn retrying_all_delayed_jobs_takes_the_failed_ones_and_keeps_their_attempts() {
    let (_server, zk) = start_with_client().await;
    let jobs = open_jobs(&zk, JobQueueOptions::default().backoff(LONG_DELAY));
    let reminder = jobs.put_after(LONG_DELAY, &1000).await.unwrap();
    jobs.put_all(&Vec::from_iter(0..150)).await.unwrap();
    let fail_or_snooze = |job: Job<u32>| match job.args() {
        0 => Err(JobError::snooze(LONG_DELAY)),
        _ => Err("an outage".into()),
    };
    run_until(&jobs, [0, 0, 151, 0], fail_or_snooze).await;

    assert_eq!(jobs.retry_all(JobState::Delayed).await, Ok(149));
    let ready = jobs.list(JobState::Ready, 200).await.unwrap();
    assert_eq!(ready.iter().filter(|job| job.attempts == 1).count(), 149);
    assert_eq!(jobs.retry(reminder).await, Ok(true));
    assert_eq!(read_counts(&jobs).await, [150, 0, 1, 0]);
}

#[tokio::test]
async fn retrying_all_dead_letters_ends_although_they_die_again() {
    let (_server, zk) = start_with_client().await;
    let jobs = open_jobs(&zk, JobQueueOptions::default());
    jobs.put_all(&Vec::from_iter(0..250)).await.unwrap();
    let operator = async {
        wait_for_counts(&jobs, [0, 0, 0, 250]).await;
        assert_eq!(jobs.retry_all(JobState::Dead).await, Ok(250));
        wait_for_counts(&jobs, [0, 0, 0, 250]).await;
    };
    let mut attempts = Vec::new();
    let run = jobs.run(operator, |job| {
        attempts.push(job.attempt());
        ready(Err(JobError::permanent("a bug")))
    });
    run.await.unwrap();
    assert_eq!(attempts, [1; 500]);
}

#[tokio::test]
async fn a_call_by_id_reads_no_other_delayed_job() {
    let (_server, zk, client) = start_direct_and_proxied().await;
    let [jobs, producer] = [&client.zk, &zk].map(|zk| open_jobs(zk, JobQueueOptions::default()));
    let mut ids = Vec::new();
    for args in 0..30 {
        ids.push(producer.put_after(LONG_DELAY, &args).await.unwrap());
    }
    assert_eq!(jobs.delete(ids[10]).await, Ok(true));
    assert_eq!(jobs.retry(ids[20]).await, Ok(true));
    assert_eq!(jobs.delete(ids[10]).await, Ok(false));
    for id in [ids[10], ids[20]] {
        assert_eq!(jobs.retry(id).await, Ok(false));
    }
    assert_eq!(client.count_requests(OpCode::GET_DATA), 1);
    assert_eq!(read_counts(&jobs).await, [1, 0, 28, 0]);
}

#[tokio::test]
async fn a_ready_job_is_deleted_by_its_id_unless_it_is_claimed_or_has_begun() {
    let (server, zk) = start_with_client().await;
    let without_pages = ProxiedClient::connect_without_extensions(&server).await;
    for client in [&zk, &without_pages.zk] {
        let jobs = open_jobs(client, JobQueueOptions::default());
        let mut ids = jobs.put_all(&Vec::from_iter(0..300)).await.unwrap();
        let foreign = zk.create("/jobs/ready/qn-", r#"{"args":300}"#);
        foreign.sequential().await.unwrap();
        ids.push(jobs.list(JobState::Ready, 301).await.unwrap()[300].id);
        zk.ensure("/jobs/running/qn-0000000000").await.unwrap();
        let crashed = zk.get("/jobs/ready/qn-0000000001").await.unwrap().data;
        zk.set("/jobs/ready/qn-0000000001", crashed).await.unwrap();

        for (index, is_deleted) in [(0, false), (1, false), (299, true), (300, true)] {
            assert_eq!(jobs.delete(ids[index]).await, Ok(is_deleted), "{index}");
        }
        assert_eq!(jobs.delete(ids[299]).await, Ok(false));
        assert_eq!(read_counts(&jobs).await, [298, 1, 0, 0]);
        zk.delete_all("/jobs").await.unwrap();
    }
}

#[tokio::test]
async fn a_due_job_is_either_deleted_or_runs_once() {
    let (server, zk) = start_with_client().await;
    let jobs = open_jobs(&zk, JobQueueOptions::default());
    let operator = open_jobs(&connect_to(&server).await, JobQueueOptions::default());
    let mut deleted = Vec::new();
    let act = async {
        for args in 0..40 {
            let id = jobs.put_at(UNIX_EPOCH, &args).await.unwrap();
            let (retried, was_deleted) = tokio::join!(operator.retry(id), jobs.delete(id));
            retried.unwrap();
            if was_deleted.unwrap() {
                deleted.push(args);
            }
        }
        wait_for_counts(&jobs, [0; 4]).await;
    };
    let mut ended = Vec::new();
    let run = jobs.run(act, |job| {
        ended.push(*job.args());
        ready(Ok(()))
    });
    run.await.unwrap();
    ended.extend(deleted);
    ended.sort_unstable();
    assert_eq!(ended, Vec::from_iter(0..40));
}

#[tokio::test]
async fn a_purge_empties_one_state_and_leaves_the_jobs_that_are_claimed_or_have_begun() {
    let (_server, zk) = start_with_client().await;
    let jobs = open_jobs(&zk, JobQueueOptions::default().concurrency(1));
    jobs.put_all(&Vec::from_iter(0..250)).await.unwrap();
    jobs.put_after(LONG_DELAY, &1000).await.unwrap();
    let mut worker = TestWorker::start(&jobs);
    worker
        .next_attempt()
        .await
        .fail(JobError::permanent("a bug"));
    let running = worker.next_attempt().await;
    zk.ensure("/jobs/running/qn-0000000100").await.unwrap();
    let crashed = zk.set("/jobs/ready/qn-0000000200", r#"{"args":200}"#);
    crashed.await.unwrap();
    // A flood may have filled the quota.
    set_quota(&zk, 1, 1).await;

    assert_eq!(jobs.purge(JobState::Ready).await, Ok(246));
    assert_eq!(read_counts(&jobs).await, [1, 2, 1, 1]);
    assert_eq!(jobs.purge(JobState::Delayed).await, Ok(1));
    assert_eq!(jobs.purge(JobState::Dead).await, Ok(1));
    assert_eq!(read_counts(&jobs).await, [1, 2, 0, 0]);
    assert!(running.job.is_held());
}

#[tokio::test]
async fn a_call_for_all_refuses_a_state_that_it_cannot_change() {
    let (_server, zk) = start_with_client().await;
    let jobs = open_jobs(&zk, JobQueueOptions::default());
    for result in [
        jobs.purge(JobState::Running).await,
        jobs.retry_all(JobState::Running).await,
        jobs.retry_all(JobState::Ready).await,
    ] {
        assert!(matches!(result, Err(Error::InvalidArgument { .. })));
    }
}

#[tokio::test]
async fn a_pause_lets_running_jobs_finish_and_outlasts_the_worker() {
    let (_server, zk) = start_with_client().await;
    let jobs = open_jobs(&zk, JobQueueOptions::default());
    jobs.put(&1).await.unwrap();
    let mut worker = TestWorker::start(&jobs);
    let running = worker.next_attempt().await;
    for _ in 0..2 {
        jobs.pause().await.unwrap();
    }
    jobs.put(&2).await.unwrap();
    jobs.put_at(UNIX_EPOCH, &3).await.unwrap();
    running.finish();
    wait_for_counts(&jobs, [2, 0, 0, 0]).await;
    assert!(jobs.stats().await.unwrap().is_paused);
    assert!(worker.attempts.is_empty());
    worker.stop().await;

    let mut worker = TestWorker::start(&jobs);
    for _ in 0..3 {
        let attempt = run_until_blocked(&zk, worker.attempts.recv()).await;
        assert!(attempt.is_none());
    }
    for _ in 0..2 {
        jobs.resume().await.unwrap();
    }
    assert!(!jobs.stats().await.unwrap().is_paused);
    assert_eq!(worker.next_attempt().await.id(), (2, 1));
}

#[tokio::test]
async fn a_pause_or_a_resume_whose_reply_is_lost_takes_effect_once() {
    let (_server, zk, client) = start_direct_and_proxied().await;
    let [own, other] = [&client.zk, &zk].map(|zk| open_jobs(zk, JobQueueOptions::default()));
    let is_paused = async || own.stats().await.unwrap().is_paused;
    other.put(&1).await.unwrap();

    let resume = async { other.resume().await.unwrap() };
    client.lose_reply_to(own.pause(), resume).await;
    assert!(!is_paused().await);
    client.lose_reply_to(own.pause(), async {}).await;
    assert!(is_paused().await);

    let pause = async { other.pause().await.unwrap() };
    client.lose_reply_to(own.resume(), pause).await;
    assert!(is_paused().await);
    client.lose_reply_to(own.resume(), async {}).await;
    assert!(!is_paused().await);
}

#[tokio::test]
async fn a_claim_that_arrives_after_the_pause_begins_no_job() {
    let (_server, zk, client) = start_direct_and_proxied().await;
    let options = JobQueueOptions::default().concurrency(1);
    let [jobs, operator] = [&client.zk, &zk].map(|zk| open_jobs(zk, options.clone()));
    operator.put_all(&[1, 2]).await.unwrap();
    // The worker claims only while the test polls it.
    let (sender, mut attempts) = mpsc::unbounded_channel();
    let mut run = Box::pin(jobs.run(pending::<()>(), |job| {
        let (finish, result) = oneshot::channel();
        sender.send((*job.args(), job.attempt(), finish)).unwrap();
        async { Ok(result.await?) }
    }));
    let (_, _, finish) = run_beside(&mut run, attempts.recv()).await.unwrap();
    finish.send(()).unwrap();
    wait_for_counts(&operator, [1, 0, 0, 0]).await;
    run_until_blocked(&client.zk, pending::<()>()).await;

    let delayed_claim = client.proxy.pause_frames(Direction::ToServer);
    assert!(run_until_blocked(&zk, &mut run).await.is_none());
    operator.pause().await.unwrap();
    drop(delayed_claim);
    wait_for_counts(&operator, [0, 1, 0, 0]).await;
    run_until_blocked(&client.zk, pending::<()>()).await;

    run_beside(&mut run, wait_for_counts(&operator, [1, 0, 0, 0])).await;
    assert!(attempts.is_empty());
    operator.resume().await.unwrap();
    let (args, attempt, _) = run_beside(&mut run, attempts.recv()).await.unwrap();
    assert_eq!((args, attempt), (2, 1));
}

/// Polls a worker until `work` has finished.
async fn run_beside<T>(worker: impl Future, work: impl Future<Output = T>) -> T {
    tokio::select! {
        _ = worker => panic!("the worker has stopped"),
        output = or_timeout(work) => output,
    }
}

#[tokio::test]
async fn a_queue_whose_bytes_have_filled_its_quota_can_be_paused() {
    let (_server, zk) = start_with_client().await;
    let jobs = open_jobs(&zk, JobQueueOptions::default());
    jobs.put(&1).await.unwrap();
    set_quota(&zk, 1, -1).await;
    jobs.pause().await.unwrap();
    assert!(jobs.stats().await.unwrap().is_paused);
}
