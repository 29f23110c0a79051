//! Stored jobs, schedules, items, tasks and proposals.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::time::{Duration, UNIX_EPOCH};

use humantime::parse_rfc3339;
use serde_json::Value;
use zk_client::{CancellationToken, Client};
use zk_recipes::cron::{CronOptions, CronStatus, RunResult};
use zk_recipes::job_queue::{JobQueueOptions, JobRecord, JobState};
use zk_recipes::queue::{QueueFormat, QueueOptions};
use zk_recipes::tasks::{
    CommitOptions, Decision, PartitionerOptions, Standby, Task, TaskPoolOptions,
};
use zk_recipes::{
    CronJob, DelayQueue, JobQueue, Partitioner, PriorityQueue, Queue, Schedule, TaskPool,
    TwoPhaseCommit,
};

use super::check_each_version;

#[tokio::test]
async fn stored_jobs_keep_their_states_ids_and_attempts() {
    check_each_version("jobs.jsonl", async |tree| {
        let options = JobQueueOptions::default().max_backoff(Duration::from_millis(1));
        let jobs = JobQueue::<String>::with_options(&tree.zk, "/jobs", options);
        let text = std::fs::read_to_string(&tree.file).unwrap();
        let is_paused = text.contains("/jobs/paused");
        assert_eq!(jobs.stats().await.unwrap().is_paused, is_paused);

        let records = check_job_lists(&jobs).await;
        // The first version has no ids.
        let has_ids = text.contains(r#"\"id\""#);
        for job in &records {
            let line = text.lines().find(|line| line.contains(&job.name)).unwrap();
            assert_eq!(line.contains(&job.id.to_string()), has_ids, "{job:?}");
            if !job.name.starts_with("qn-") {
                assert_eq!(jobs.retry(job.id).await, Ok(true), "{job:?}");
            }
        }

        tree.end_session_of_owner().await;
        jobs.resume().await.unwrap();
        let mut attempts = BTreeMap::new();
        let all_begun = CancellationToken::new();
        let run = jobs.run(all_begun.cancelled(), |job| {
            let listed = records.iter().find(|record| record.id == job.id()).unwrap();
            assert_eq!(listed.args, format!("{:?}", job.args()));
            attempts.insert(job.args().clone(), job.attempt());
            if attempts.len() == records.len() {
                all_begun.cancel();
            }
            ready(Ok(()))
        });
        run.await.unwrap();
        for (args, attempt) in attempts {
            let has_failed = matches!(&*args, "crashed" | "running" | "retry");
            assert_eq!(attempt, 1 + u32::from(has_failed), "{args}");
        }
    })
    .await;
}

/// Returns all jobs.
async fn check_job_lists(jobs: &JobQueue<String>) -> Vec<JobRecord> {
    let mut all = Vec::new();
    for (state, expected) in [
        (JobState::Ready, &["crashed", "ready"][..]),
        (JobState::Running, &["running"]),
        (JobState::Delayed, &["later", "retry", "snoozed"]),
        (JobState::Dead, &["dead"]),
    ] {
        let records = jobs.list(state, 10).await.unwrap();
        let args = Vec::from_iter(records.iter().map(|job| job.args.trim_matches('"')));
        assert_eq!(args, expected);
        all.extend(records);
    }

    for job in &all {
        let failure = job.last_error.as_ref();
        let message = failure.map(|failure| &*failure.message);
        match job.args.trim_matches('"') {
            "dead" => {
                assert_eq!((job.attempts, message), (1, Some("hopeless")));
                assert_eq!(failure.unwrap().host.as_deref(), Some("web-1"));
                assert_eq!(failure.unwrap().time, Some(job.time));
            }
            "retry" => assert_eq!((job.attempts, message), (1, Some("not now"))),
            "later" => assert_eq!(job.time, UNIX_EPOCH + Duration::from_secs(4_102_444_800)),
            _ => assert_eq!((job.attempts, message), (0, None)),
        }
    }
    all
}

#[tokio::test]
async fn a_stored_run_keeps_its_result_and_its_attempts() {
    use RunResult::{Failed, Retrying, Running, Succeeded};
    check_each_version("schedules.jsonl", async |tree| {
        tree.end_session_of_owner().await;
        for (name, result, attempts_left) in [
            ("succeeded", Succeeded, &[][..]),
            ("failed", Failed, &[]),
            ("retrying", Retrying, &[2, 3]),
            ("snoozed", Retrying, &[1, 2, 3]),
            ("failed-and-snoozed", Retrying, &[2, 3]),
            ("interrupted", Retrying, &[1, 2, 3]),
            ("running", Running, &[2, 3]),
        ] {
            let path = format!("/schedules/{name}");
            let status = CronStatus::read(&tree.zk, &path).await.unwrap().unwrap();
            assert_eq!(status.next_time, parse_rfc3339("2027-01-05T16:24:50Z").ok());
            assert_eq!(status.last_success.is_some(), result == Succeeded);
            let run = status.last_run.unwrap();
            assert_eq!(Ok(run.scheduled_at), parse_rfc3339("2027-01-05T16:24:40Z"));
            assert_eq!((run.result, &*run.host), (result, "web-1"));
            if !attempts_left.is_empty() {
                assert_eq!(fail_run(&tree.zk, &path).await, attempts_left, "{name}");
            }
        }
    })
    .await;
}

/// Lets the stored run fail until it has no attempt left, and returns the numbers of the attempts.
async fn fail_run(zk: &Client, path: &str) -> Vec<u32> {
    // The retry must be due, and no newer time may replace it.
    let text = String::from_utf8(zk.get(path).await.unwrap().data.into()).unwrap();
    let mut status: Value = serde_json::from_str(&text.replace("2027-", "2020-")).unwrap();
    *status.get_mut("next_time").unwrap() = Value::Null;
    zk.set(path, status.to_string()).await.unwrap();

    let schedule = Schedule::every(Duration::from_secs(10)).unwrap();
    let options = CronOptions::default().backoff(Duration::from_millis(1));
    let job = CronJob::with_options(zk, path, "web-2", schedule, options);
    let read_run = async || CronStatus::read(zk, path).await.unwrap().unwrap().last_run;
    let has_failed = async { while read_run().await.unwrap().result != RunResult::Failed {} };
    let mut attempts = Vec::new();
    let run = job.run(has_failed, |run| {
        attempts.push(run.attempt());
        ready(Err("broken".into()))
    });
    run.await.unwrap();
    attempts
}

#[tokio::test]
async fn stored_items_keep_their_bytes_their_order_and_their_claims() {
    check_each_version("queues.jsonl", async |tree| {
        let zk = &tree.zk;
        for (name, format) in [
            ("curator", QueueFormat::Curator),
            ("simple", QueueFormat::Simple),
            ("kazoo", QueueFormat::Kazoo),
            ("kazoo-locking", QueueFormat::KazooLocking),
        ] {
            let options = QueueOptions::default().format(format);
            let queue: Queue = Queue::with_options(zk, format!("/queues/{name}"), options);
            let mut items = queue.items();
            for expected in [&b"first"[..], b"\xff\0"] {
                assert_eq!(items.next().await.unwrap().unwrap(), expected, "{name}");
            }
        }

        let mut items = PriorityQueue::new(zk, "/queues/priorities").items();
        for expected in ["first", "second"] {
            assert_eq!(items.next().await.unwrap().unwrap(), expected);
        }
        let delays = DelayQueue::new(zk, "/queues/delays");
        assert_eq!(delays.items().next().await.unwrap().unwrap(), "due");
        assert_eq!(delays.len().await, Ok(1));

        let mut deliveries = Queue::new(zk, "/queues/claimed").deliveries();
        let free = deliveries.next().await.unwrap().unwrap();
        assert_eq!(free.item(), "free");
        tree.end_session_of_owner().await;
        assert_eq!(deliveries.next().await.unwrap().unwrap().item(), "claimed");
    })
    .await;
}

#[tokio::test]
async fn stored_tasks_keep_their_pauses_positions_and_members() {
    check_each_version("tasks.jsonl", async |tree| {
        let zk = &tree.zk;
        let options = TaskPoolOptions::default().settle(Duration::ZERO);
        let pool = TaskPool::with_options(zk, "/tasks/pool", options);
        let status = pool.status().await.unwrap();
        let tasks = Vec::from_iter(status.iter().map(|status| status.task.clone()));
        let hot = Task::new(b"\xff\0").standby(Standby::Hot).paused(true);
        let warm = Task::new("copy").standby(Standby::Warm).paused(true);
        assert_eq!(tasks, [Task::new("copy"), hot, warm]);
        assert_eq!(status[0].worker.as_deref(), Some("web-1"));

        // The stored member has declined both items, so it gets neither.
        take_both_items(zk, "/tasks/declined").await;
        let stored = zk.get("/tasks/partitions/party/web-1").await.unwrap();
        tree.end_session_of_owner().await;
        assert_eq!(take_both_items(zk, "/tasks/partitions").await, stored.data);
        let task = pool.join("web-2").next().await.unwrap().unwrap();
        assert_eq!((task.name(), &**task.position()), ("cold", &b"41"[..]));
    })
    .await;
}

/// Returns the data of the member's znode, which has the digest of its items.
async fn take_both_items(zk: &Client, path: &str) -> zk_client::Bytes {
    let options = PartitionerOptions::default().settle(Duration::ZERO);
    let mut partitions = Partitioner::with_options(zk, path, ["a", "b"], options).join("web-2");
    let first = partitions.next().await.unwrap().unwrap();
    let second = partitions.next().await.unwrap().unwrap();
    let items = BTreeSet::from([first.item(), second.item()]);
    assert_eq!(items, ["a", "b"].into());
    zk.get(format!("{path}/party/web-2")).await.unwrap().data
}

#[tokio::test]
async fn a_stored_proposal_keeps_its_votes_and_its_decision() {
    check_each_version("commits.jsonl", async |tree| {
        tree.end_session_of_owner().await;
        for (name, decision) in [
            ("commit", Decision::Commit),
            ("abort", Decision::Abort),
            ("open", Decision::Commit),
        ] {
            // The proposer is gone, so the site decides after this time.
            let options = CommitOptions::default().timeout(Duration::from_millis(1));
            let path = format!("/commits/{name}");
            let mut proposals = TwoPhaseCommit::with_options(&tree.zk, path, options).join("b");
            let proposal = proposals.next().await.unwrap().unwrap();
            assert_eq!(proposal.data(), "pay");
            assert_eq!(proposal.vote(true).await, Ok(decision), "{name}");
        }
    })
    .await;
}

#[tokio::test]
async fn a_stored_job_keeps_its_meta() {
    check_each_version("job-meta.jsonl", async |tree| {
        let jobs = JobQueue::<u32>::new(&tree.zk, "/jobs");
        let ready = jobs.list(JobState::Ready, 1).await.unwrap();
        assert_eq!(ready[0].meta["tenant"], "acme");
    })
    .await;
}
