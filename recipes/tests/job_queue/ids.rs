//! A job has one id from its put to its end, whichever program has added it.

use std::collections::BTreeSet;
use std::time::SystemTime;

use serde_json::Value;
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
        r#"{"args":1,"id":17}"#.to_owned(),
        format!(r#"{{"args":1,"id":"{CHOSEN}"}}"#),
        format!(r#"{{"args":1,"id":"{}"}}"#, "A".repeat(32)),
    ] {
        let create = zk.create("/jobs/ready/qn-", &data);
        create.sequential().await.unwrap();
        let id = read_only_job(&jobs, JobState::Ready).await.id;
        let moved = follow_through_all_moves(&zk, &jobs, id).await;
        let added: Value = serde_json::from_str(&data).unwrap();
        match added.get("id") {
            None | Some(Value::Null) => assert_eq!(moved["id"], id.to_string()),
            Some(chosen) => assert_eq!(&moved["id"], chosen),
        }
        assert!(ids.insert(id));
    }
    assert!(ids.contains(&CHOSEN.parse().unwrap()));
}

/// Returns the document that the job has as a dead letter.
async fn follow_through_all_moves(zk: &Client, jobs: &JobQueue<u32>, id: JobId) -> Value {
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

    assert_eq!(jobs.retry(id).await, Ok(true));
    let attempt = worker.next_attempt().await;
    assert_eq!(attempt.job.id(), id);
    attempt.finish();
    worker.stop().await;
    serde_json::from_slice(&node.data).unwrap()
}

/// Moves the only ready job as a worker of the first format does, which writes no id into a name.
async fn move_without_id_in_name(zk: &Client, target: &str) {
    let [name] = zk
        .children("/jobs/ready")
        .await
        .unwrap()
        .names
        .try_into()
        .unwrap();
    let source = format!("/jobs/ready/{name}");
    let data = zk.get(&source).await.unwrap().data;
    zk.ensure(target).await.unwrap();
    zk.set(target, data).await.unwrap();
    zk.delete(source).await.unwrap();
}

#[tokio::test]
async fn a_job_keeps_its_id_if_a_worker_of_the_first_format_has_moved_it() {
    let (_server, zk) = start_with_client().await;
    let jobs = open_jobs(&zk, JobQueueOptions::default());
    let id = jobs.put(&1).await.unwrap();
    for (state, target) in [
        (
            JobState::Delayed,
            "/jobs/delayed/9999999999999-00c0ffee00c0ffee",
        ),
        (JobState::Dead, "/jobs/dead/1700000000000-00c0ffee00c0ffee"),
    ] {
        move_without_id_in_name(&zk, target).await;
        assert_eq!(read_only_job(&jobs, state).await.id, id);
        assert_eq!(jobs.retry(id).await, Ok(true));
        assert_eq!(read_only_job(&jobs, JobState::Ready).await.id, id);
    }

    move_without_id_in_name(&zk, "/jobs/delayed/0000000000001-00c0ffee00c0ffee").await;
    run_until(&jobs, [0; 4], |job| match job.id() == id {
        true => Ok(()),
        false => Err(JobError::permanent("the mover has changed the id")),
    })
    .await;

    let id = jobs.put(&2).await.unwrap();
    move_without_id_in_name(&zk, "/jobs/dead/1700000000001-00c0ffee00c0ffee").await;
    assert_eq!(jobs.delete(id).await, Ok(true));
    assert_eq!(read_counts(&jobs).await, [0; 4]);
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
