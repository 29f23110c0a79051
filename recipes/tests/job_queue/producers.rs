//! The ways to add a job, and what a move keeps of it.

use std::time::SystemTime;

use zk_client::{Acl, Id, Perms};

use super::*;
use crate::common::clock::{skip_time, start_server_on_real_clock};
use crate::common::{ProxiedClient, run_until_blocked, start_with_client};
use crate::warnings::{WarningLog, record_warnings};

#[tokio::test]
async fn the_stats_show_each_state_and_the_age_of_the_first_ready_job() {
    let (_server, zk) = start_with_client().await;
    let jobs = open_jobs(&zk, JobQueueOptions::default().concurrency(1));
    assert_eq!(
        jobs.stats().await,
        Ok(zk_recipes::job_queue::JobStats::default())
    );
    assert_eq!(jobs.list(JobState::Ready, 1).await, Ok(Vec::new()));
    jobs.put_after(LONG_DELAY, &1).await.unwrap();
    jobs.put_at(SystemTime::now() + 2 * LONG_DELAY, &2)
        .await
        .unwrap();
    jobs.put(&3).await.unwrap();
    let mut worker = TestWorker::start(&jobs);
    let _running = worker.next_attempt().await;
    assert_eq!(jobs.stats().await.unwrap().oldest_ready_age, None);

    let before = SystemTime::now();
    jobs.put_all(&[4, 5, 6]).await.unwrap();
    let age = jobs.stats().await.unwrap().oldest_ready_age.unwrap();
    assert!(age <= before.elapsed().unwrap() + Duration::from_millis(1));
    assert_eq!(read_counts(&jobs).await, [3, 1, 2, 0]);
    for (state, expected) in [
        (JobState::Ready, &["4", "5"][..]),
        (JobState::Running, &["3"]),
        (JobState::Delayed, &["1", "2"]),
    ] {
        let records = jobs.list(state, 2).await.unwrap();
        assert!(
            records.iter().map(|record| &record.args).eq(expected),
            "{state}"
        );
    }
}

#[tokio::test]
async fn jobs_in_a_transaction_exist_exactly_if_it_is_applied() {
    let (_server, zk) = start_with_client().await;
    let jobs = open_jobs(&zk, JobQueueOptions::default());
    for is_applied in [true, false] {
        let txn = zk.txn().create("/once", "");
        let (txn, _ids) = jobs.put_in_txn(txn, &[1, 2]).await.unwrap();
        assert_eq!(txn.await.is_ok(), is_applied);
        assert_eq!(read_counts(&jobs).await, [2, 0, 0, 0]);
    }
}

#[tokio::test]
async fn producers_wait_while_the_ready_and_the_delayed_jobs_fill_the_queue() {
    let (_server, zk) = start_with_client().await;
    let jobs = open_jobs(&zk, JobQueueOptions::default().max_jobs(2));
    jobs.put_after(LONG_DELAY, &1).await.unwrap();
    jobs.put(&2).await.unwrap();
    assert!(run_until_blocked(&zk, jobs.put(&3)).await.is_none());
    assert!(
        run_until_blocked(&zk, jobs.put_in_txn(zk.txn(), &[3]))
            .await
            .is_none()
    );
    let mut worker = TestWorker::start(&jobs);
    let finish = async { worker.next_attempt().await.finish() };
    or_timeout(async { tokio::join!(jobs.put(&3), finish).0 })
        .await
        .unwrap();
}

#[tokio::test]
async fn a_put_warns_once_after_ten_seconds_and_continues_when_a_delayed_job_is_deleted() {
    let server = start_server_on_real_clock().await;
    let client = ProxiedClient::connect(&server).await;
    let jobs = open_jobs(&client.zk, JobQueueOptions::default().max_jobs(1));
    let reminder = jobs.put_after(LONG_DELAY, &1).await.unwrap();
    let mut put = Box::pin(jobs.put(&2));
    let log = record_warnings(async {
        for _ in 0..2 {
            assert!(run_until_blocked(&client.zk, &mut put).await.is_none());
            skip_time(Duration::from_secs(10));
        }
        assert!(run_until_blocked(&client.zk, &mut put).await.is_none());
    });
    let log = log.await;
    assert_eq!(log.matches("a put has waited for 10 s").count(), 1, "{log}");

    assert_eq!(jobs.delete(reminder).await, Ok(true));
    run_until_blocked(&client.zk, put).await.unwrap().unwrap();
}

#[tokio::test]
async fn fractions_arrive_unchanged() {
    let (_server, zk) = start_with_client().await;
    let fractions = Vec::from_iter((10..210).map(|number| f64::from(number) / 997.0));
    let jobs = JobQueue::<Vec<f64>>::new(&zk, "/jobs");
    jobs.put(&fractions).await.unwrap();
    let counted = open_jobs(&zk, JobQueueOptions::default());
    let mut arrived = Vec::new();
    let run = jobs.run(wait_for_counts(&counted, [0; 4]), |job| {
        arrived = job.into_args();
        ready(Ok(()))
    });
    run.await.unwrap();
    assert_eq!(arrived, fractions);
}

#[tokio::test]
async fn each_move_keeps_the_arguments_the_unknown_fields_and_the_acl() {
    const FOREIGN: &str = r#"{"trace": 1.10, "args":  7"#;
    let (_server, zk) = start_with_client().await;
    let acl = vec![Acl::new(Perms::ALL, Id::new("ip", "127.0.0.1"))];
    zk.ensure("/jobs/ready").await.unwrap();
    let create = zk.create("/jobs/ready/qn-", format!("{FOREIGN}}}"));
    create.sequential().acl(acl.clone()).await.unwrap();

    let jobs = open_jobs(&zk, quick_retries().max_attempts(2));
    let mut worker = TestWorker::start(&jobs);
    worker
        .next_attempt()
        .await
        .fail(JobError::snooze(Duration::ZERO));
    worker.next_attempt().await.fail("once");
    worker.next_attempt().await.fail("twice");
    wait_for_counts(&jobs, [0, 0, 0, 1]).await;
    worker.stop().await;
    let dead = read_only_job(&jobs, JobState::Dead).await;
    jobs.retry(dead.id).await.unwrap();

    let path = format!(
        "/jobs/ready/{}",
        read_only_job(&jobs, JobState::Ready).await.name
    );
    assert!(
        zk.get(&path)
            .await
            .unwrap()
            .data
            .starts_with(FOREIGN.as_bytes())
    );
    assert_eq!(zk.get_acl(&path).await.unwrap().0, acl);
}

#[tokio::test]
async fn a_worker_warns_once_about_jobs_with_invalid_names() {
    crate::common::use_test_runtime();
    let (_server, zk) = start_with_client().await;
    let jobs = open_jobs(&zk, JobQueueOptions::default());
    jobs.put_after(Duration::ZERO, &1).await.unwrap();
    for path in ["ready/job-1", "ready/job-2", "delayed/soon"] {
        zk.ensure(format!("/jobs/{path}")).await.unwrap();
    }
    let log = WarningLog::start();
    let mut worker = TestWorker::start(&jobs);
    worker.next_attempt().await.finish();
    // The worker lists the ready jobs only when the server has none to choose.
    or_timeout(async {
        while !log.read().contains("/jobs/ready") {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    })
    .await;
    let log = log.read();
    assert_eq!(log.matches("with an invalid name").count(), 2, "{log}");
}

#[tokio::test]
async fn a_job_that_an_editor_has_saved_with_a_byte_order_mark_runs_and_moves() {
    let (_server, zk) = start_with_client().await;
    zk.ensure("/jobs/ready").await.unwrap();
    let job = zk.create("/jobs/ready/qn-", "\u{feff}{\"args\": 7}\r\n");
    job.sequential().await.unwrap();
    let mut worker = TestWorker::start(&open_jobs(&zk, quick_retries()));
    worker.next_attempt().await.fail("not yet");
    assert_eq!(worker.next_attempt().await.id(), (7, 2));
}
