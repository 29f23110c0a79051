//! A job has one id from its put to its end, whichever program has added it.

use std::collections::BTreeSet;
use std::time::SystemTime;

use zk_recipes::JobId;

use super::*;
use crate::common::{start_with_client, use_test_runtime};
use crate::warnings::record_warnings;

#[tokio::test]
async fn each_way_to_add_a_job_returns_its_id() {
    let (_server, zk) = start_with_client().await;
    let jobs = open_jobs(&zk, JobQueueOptions::default());
    let mut ids = vec![jobs.put(&1).await.unwrap()];
    ids.extend(jobs.put_all(&[2, 3]).await.unwrap());
    let (txn, txn_ids) = jobs.put_in_txn(zk.txn(), &[4, 5]).await.unwrap();
    txn.await.unwrap();
    ids.extend(txn_ids);
    ids.push(jobs.put_after(LONG_DELAY, &6).await.unwrap());
    let later = SystemTime::now() + 2 * LONG_DELAY;
    ids.push(jobs.put_at(later, &7).await.unwrap());

    let mut listed = jobs.list(JobState::Ready, 10).await.unwrap();
    listed.extend(jobs.list(JobState::Delayed, 10).await.unwrap());
    assert_eq!(Vec::from_iter(listed.iter().map(|job| job.id)), ids);
    assert_eq!(BTreeSet::from_iter(ids).len(), 7);
}

#[tokio::test]
async fn a_job_keeps_its_id_through_all_moves() {
    const CHOSEN: &str = "0b8e6c2a-5d0f-4c57-9a43-7f1e2d3c4b5a";
    let (_server, zk) = start_with_client().await;
    let jobs = open_jobs(&zk, quick_retries().max_attempts(2));
    zk.ensure("/jobs/ready").await.unwrap();
    let mut ids = BTreeSet::new();
    for data in [
        r#"{"args":1}"#.to_owned(),
        r#"{"args":1,"id":null}"#.to_owned(),
        r#"{"args":1,"id":17}"#.to_owned(),
        r#"{"args":1,"id":"../a/\u0000"}"#.to_owned(),
        r#"{"id":{"order":7},"args":1}"#.to_owned(),
        format!(r#"{{"args":1,"id":"{CHOSEN}"}}"#),
    ] {
        let create = zk.create("/jobs/ready/qn-", data);
        create.sequential().await.unwrap();
        let id = read_only_job(&jobs, JobState::Ready).await.id;
        follow_through_all_moves(&zk, &jobs, id).await;
        assert!(ids.insert(id));
    }
    assert!(ids.contains(&CHOSEN.parse().unwrap()));
}

async fn follow_through_all_moves(zk: &Client, jobs: &JobQueue<u32>, id: JobId) {
    let mut worker = TestWorker::start(jobs);
    let snooze = JobError::snooze(Duration::from_millis(1));
    for error in [snooze, "once".into(), "twice".into()] {
        let attempt = worker.next_attempt().await;
        assert_eq!(attempt.job.id(), id);
        attempt.fail(error);
    }
    wait_for_counts(jobs, [0, 0, 0, 1]).await;
    let dead = read_only_job(jobs, JobState::Dead).await;
    assert_eq!(dead.id, id);
    assert!(dead.name.ends_with(&id.to_string()));
    let node = zk.get(format!("/jobs/dead/{}", dead.name)).await.unwrap();
    let document: serde_json::Value = serde_json::from_slice(&node.data).unwrap();
    assert_eq!(document.get("id").unwrap(), &id.to_string());

    assert_eq!(jobs.retry(id).await, Ok(true));
    let attempt = worker.next_attempt().await;
    assert_eq!(attempt.job.id(), id);
    attempt.finish();
    worker.stop().await;
}

#[tokio::test]
async fn the_listed_id_finds_a_delayed_job_whose_name_has_none() {
    let (_server, zk) = start_with_client().await;
    let jobs = open_jobs(&zk, JobQueueOptions::default());
    zk.ensure("/jobs/delayed").await.unwrap();
    let create = zk.create("/jobs/delayed/9999999999999-a-b", r#"{"args":1}"#);
    create.await.unwrap();
    let id = read_only_job(&jobs, JobState::Delayed).await.id;
    assert_eq!(jobs.retry(id).await, Ok(true));
    assert_eq!(read_only_job(&jobs, JobState::Ready).await.id, id);
}

#[tokio::test]
async fn each_warning_about_a_job_has_its_id() {
    use_test_runtime();
    let (_server, zk) = start_with_client().await;
    let options = quick_retries().max_attempts(2).max_dead_letters(1);
    let jobs = open_jobs(&zk, options.timeout(Duration::from_millis(1)));
    let mut ids = jobs.put_all(&[1, 2]).await.unwrap();
    let undecodable = JobQueue::new(&zk, "/jobs").put(&"text").await;
    ids.push(undecodable.unwrap());
    let log = record_warnings(async {
        let is_trimmed = wait_for_counts(&jobs, [1, 0, 0, 1]);
        let run = jobs.run(is_trimmed, |_| std::future::pending());
        run.await.unwrap();
    });
    let log = log.await;
    assert!(log.contains("lost the item") && log.contains("is a dead letter"));
    for line in log.lines() {
        assert!(
            ids.iter().any(|id| line.contains(&id.to_string())),
            "{line}"
        );
    }
}
