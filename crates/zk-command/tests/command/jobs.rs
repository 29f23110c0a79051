//! Tests of `zk jobs`, with real workers.

use std::future::pending;
use std::time::Duration;

use serde_json::{Value, json};
use tokio_util::task::AbortOnDropHandle;
use zk_client::Client;
use zk_recipes::job_queue::{JobState, JobStats};
use zk_recipes::{Job, JobError, JobId, JobQueue};
use zk_testkit::TestServer;

use crate::{expect_output, run_zk, run_zk_with_args, with_hang_timeout};

const PATH: &str = "/jobs";
const UNKNOWN_ID: &str = "0b8e6c2a-5d0f-4c57-9a43-7f1e2d3c4b5a";

/// Starts a worker that never finishes the job `"slow"`, and makes each other job a dead letter.
fn spawn_failing_worker(zk: &Client) -> AbortOnDropHandle<zk_recipes::Result<()>> {
    let queue = JobQueue::<Value>::new(zk, PATH);
    let fail = |job: Job<Value>| async move {
        if job.args() == "slow" {
            pending::<()>().await;
        }
        Err(JobError::permanent("no route\nto \x1b[31mhost"))
    };
    let run = async move { queue.run(pending::<()>(), fail).await };
    AbortOnDropHandle::new(tokio::spawn(run))
}

async fn wait_for_stats(queue: &JobQueue<Value>, is_reached: impl Fn(&JobStats) -> bool) {
    with_hang_timeout(async {
        while !is_reached(&queue.stats().await.unwrap()) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
}

/// Lets the jobs `0..count` die, and returns their ids. No worker remains.
async fn create_dead_letters(zk: &Client, count: usize) -> (JobQueue<Value>, Vec<JobId>) {
    let queue = JobQueue::new(zk, PATH);
    let jobs = Vec::from_iter((0..count).map(Value::from));
    let ids = queue.put_all(&jobs).await.unwrap();
    let fail = |_| async { Err(JobError::permanent("no")) };
    let all_dead = wait_for_stats(&queue, |stats| stats.dead == count);
    queue.run(all_dead, fail).await.unwrap();
    (queue, ids)
}

#[tokio::test]
async fn the_arguments_of_a_job_keep_their_bytes() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    let args = "{\"z\": 1.10,\n\"a\": 123456789012345678901234567890}";
    let put = run_zk_with_args(&server, &["jobs", "put", PATH, args]).await;
    let id: JobId = put.text().trim_end().parse().unwrap();
    let job = zk.get("/jobs/ready/qn-0000000000").await.unwrap();
    assert_eq!(job.data, format!(r#"{{"id":"{id}","args":{args}}}"#));
    for line in ["jobs list /jobs", "jobs list /jobs --json"] {
        let list = run_zk(&server, line).await;
        let text = list.text();
        assert!(text.contains(&args.replace('\n', " ")), "{text}");
        assert_eq!(text.lines().count(), 1, "{text}");
    }
    let refused = run_zk(&server, "jobs put /jobs resize").await;
    refused.assert_exit(2, "the arguments are not JSON");
}

#[tokio::test]
async fn jobs_are_counted_and_listed_with_their_errors() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    let queue = JobQueue::new(&zk, PATH);
    let mut ids = Vec::new();
    for job in ["-1", r#""slow""#, "2 --delay 1h"] {
        let put = run_zk(&server, &format!("jobs put /jobs {job} --json")).await;
        ids.push(put.json()[0]["id"].as_str().unwrap().to_owned());
    }
    let stats = run_zk(&server, "jobs stats /jobs --json").await.json();
    assert_eq!(stats[0]["ready"], 2);
    assert!(stats[0]["oldest_ready_age_ms"].is_u64(), "{stats:?}");

    let _worker = spawn_failing_worker(&zk);
    wait_for_stats(&queue, |stats| (stats.running, stats.dead) == (1, 1)).await;
    let numbers = "ready\t0\nrunning\t1\ndelayed\t1\ndead\t1\n";
    expect_output(&server, "jobs stats /jobs", numbers).await;
    let jobs = run_zk(&server, "jobs list /jobs --json").await.json();
    let fields = |job: &Value| json!([job["state"], job["args"], job["attempts"]]);
    assert_eq!(
        Value::from_iter(jobs.iter().map(fields)),
        json!([["running", "slow", 0], ["delayed", 2, 0], ["dead", -1, 1]])
    );

    let list = run_zk(&server, "jobs list /jobs --state dead").await;
    let id = &ids[0];
    assert_eq!(jobs[2]["id"], **id);
    let host = jobs[2]["last_error"]["host"].as_str().unwrap();
    let (text, error) = (list.text(), r"no route\nto \u{1b}[31mhost");
    assert!(text.starts_with(&format!("{id}\tdead\t")), "{text}");
    let end = format!("\t1 failed\t-1\t{host}: {error}\n");
    assert!(text.ends_with(&end), "{text}");
}

#[tokio::test]
async fn a_znode_that_contains_no_job_is_listed_with_its_data() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    zk.ensure("/jobs/ready").await.unwrap();
    let create = zk.create("/jobs/ready/qn-", "resize\n17");
    create.sequential().await.unwrap();
    let jobs = run_zk(&server, "jobs list /jobs --json").await.json();
    assert_eq!(jobs[0]["args"], "resize\n17");
    let message = jobs[0]["last_error"]["message"].as_str().unwrap();
    assert!(message.contains("expected a JSON object"), "{message}");
}

#[tokio::test]
async fn a_list_says_when_it_is_cut() {
    let server = TestServer::start().await.unwrap();
    create_dead_letters(&server.client().await.unwrap(), 3).await;
    let cut = run_zk(&server, "jobs list /jobs --limit 2").await;
    cut.assert_exit(0, "only the first 2 of 3 dead jobs");
    assert_eq!(cut.out.lines().count(), 2);
    let whole = run_zk(&server, "jobs list /jobs --limit 3").await;
    assert_eq!((whole.text().lines().count(), &*whole.err), (3, ""));
}

#[tokio::test]
async fn a_mistyped_path_does_not_look_like_an_empty_queue() {
    let server = TestServer::start().await.unwrap();
    for line in [
        "stats /typo",
        "list /typo",
        "retry /typo --all --state dead",
        &format!("delete /typo {UNKNOWN_ID}"),
        "purge /typo --state ready",
        "pause /typo",
        "resume /typo",
    ] {
        let refused = run_zk(&server, &format!("jobs {line}")).await;
        refused.assert_exit(1, "there is no job queue at /typo");
    }
}

#[tokio::test]
async fn an_unclear_choice_of_jobs_is_refused() {
    let server = TestServer::start().await.unwrap();
    for (line, message) in [
        ("retry /jobs", "<ID>"),
        ("retry /jobs --all", "--state"),
        ("retry /jobs --state dead", "--all"),
        ("retry /jobs --all --state ready", "delayed, dead"),
        (&format!("retry /jobs {UNKNOWN_ID} --state dead"), "--state"),
        ("delete /jobs", "<ID>"),
        ("delete /jobs qn-0000000001", "first column of zk jobs list"),
        ("purge /jobs", "--state"),
        ("purge /jobs --state running", "ready, delayed, dead"),
    ] {
        let refused = run_zk(&server, &format!("jobs {line}")).await;
        refused.assert_exit(2, message);
    }
}

/// Returns the numbers of ready, delayed and dead jobs.
async fn count_jobs(queue: &JobQueue<Value>) -> [usize; 3] {
    let stats = queue.stats().await.unwrap();
    [stats.ready, stats.delayed, stats.dead]
}

#[tokio::test]
async fn each_id_gets_an_answer_and_an_unknown_id_fails_the_command() {
    let server = TestServer::start().await.unwrap();
    let (queue, ids) = create_dead_letters(&server.client().await.unwrap(), 2).await;
    let (first, second) = (ids[0], ids[1]);
    let put = run_zk(&server, "jobs put /jobs 7 --delay 1h").await;
    let delayed = put.text().trim_end();

    let retry = run_zk(&server, &format!("jobs retry /jobs {first} {first} --json")).await;
    let answer = json!({ "id": first, "retried": true, "status": "retried" });
    assert_eq!(retry.json(), [answer]);
    assert_eq!(count_jobs(&queue).await, [1, 1, 1]);
    let line = format!("jobs delete /jobs {second} {UNKNOWN_ID} {first} {delayed}");
    let delete = run_zk(&server, &line).await;
    delete.assert_exit(1, "1 of 4 jobs were not deleted");
    let answers = format!(
        "{second}\tdeleted\n{UNKNOWN_ID}\tnot found\n{first}\tdeleted\n{delayed}\tdeleted\n"
    );
    assert_eq!(delete.out, answers);
    assert_eq!(count_jobs(&queue).await, [0, 0, 0]);
}

#[tokio::test]
async fn the_wrong_jobs_of_a_flood_are_deleted_and_the_good_and_running_ones_stay() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    let queue = JobQueue::new(&zk, PATH);
    let running = queue.put(&json!("slow")).await.unwrap();
    let _worker = spawn_failing_worker(&zk);
    wait_for_stats(&queue, |stats| stats.running == 1).await;
    queue.pause().await.unwrap();
    let jobs = Vec::from_iter((0..500).map(Value::from));
    let ids = queue.put_all(&jobs).await.unwrap();

    let wrong = Vec::from_iter(ids.iter().step_by(2).map(JobId::to_string));
    let line = format!("jobs delete /jobs {running} {}", wrong.join(" "));
    let delete = run_zk(&server, &line).await;
    delete.assert_exit(1, "1 of 251 jobs were not deleted");
    assert!(delete.out.starts_with(&format!("{running}\tclaimed\n")));
    let left = queue.list(JobState::Ready, 500).await.unwrap();
    let good = ids.into_iter().skip(1).step_by(2);
    assert!(left.iter().map(|job| job.id).eq(good));
}

#[tokio::test]
async fn an_unreadable_job_is_named_and_stops_no_other_job() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    for directory in ["/jobs/ready", "/jobs/dead"] {
        zk.ensure(format!("{directory}/note")).await.unwrap();
    }
    let ready = "/jobs/ready/qn-0000000000";
    let dead = "/jobs/dead/1700000000000-a";
    for job in [
        format!(r#"{ready} {{"args":1}} digest:app:D/InIHSb7yEEbrWz8b9l71RjZJU=:cdrwa"#),
        format!(r#"{dead} {{"args":2}} digest:app:D/InIHSb7yEEbrWz8b9l71RjZJU=:cdrwa"#),
        r#"/jobs/ready/qn-0000000001 {"args":3}"#.to_owned(),
        r#"/jobs/dead/1700000000001-a {"args":4}"#.to_owned(),
    ] {
        run_zk(&server, &format!("create {job}")).await.text();
    }

    let stats = run_zk(&server, "jobs stats /jobs").await;
    stats.assert_exit(1, ready);
    let numbers = "ready\t2\nrunning\t0\ndelayed\t0\ndead\t2\nthe oldest ready job";
    assert!(stats.out.starts_with(numbers), "{}", stats.out);
    let list = run_zk(&server, "jobs list /jobs").await;
    list.assert_exit(1, ready);
    list.assert_exit(1, dead);
    assert_eq!(list.out.lines().count(), 2);
    let retry = run_zk(&server, "jobs retry /jobs --all --state dead").await;
    retry.assert_exit(1, dead);
    assert_eq!(retry.out, "retried 1 of 2 dead jobs\n");
    let delete = run_zk(&server, &format!("jobs delete /jobs {UNKNOWN_ID}")).await;
    delete.assert_exit(1, "you may not read some jobs");
}

#[tokio::test]
async fn retrying_all_dead_letters_ends_although_they_die_again() {
    const COUNT: usize = 30;
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    let (queue, ids) = create_dead_letters(&zk, COUNT).await;
    let _worker = spawn_failing_worker(&zk);
    let summary = "retried 30 of 30 dead jobs\n";
    expect_output(&server, "jobs retry /jobs --all --state dead", summary).await;
    wait_for_stats(&queue, |stats| stats.dead == COUNT).await;
    let dead = queue.list(JobState::Dead, COUNT).await.unwrap();
    assert!(dead.iter().all(|job| ids.contains(&job.id)));
}

#[tokio::test]
async fn a_call_for_all_jobs_changes_one_state_and_prints_the_count() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    let (queue, _) = create_dead_letters(&zk, 2).await;
    run_zk(&server, "jobs put /jobs 7 --delay 1h").await.text();
    let failed = r#"{"args":8,"attempts":1}"#;
    zk.create("/jobs/delayed/4000000000000-a", failed)
        .await
        .unwrap();

    let summary = "retried 1 of 2 delayed jobs; the others have never failed, or have moved\n";
    expect_output(&server, "jobs retry /jobs --all --state delayed", summary).await;
    for (state, count, rest) in [
        ("ready", 1, [0, 1, 2]),
        ("delayed", 1, [0, 0, 2]),
        ("dead", 2, [0, 0, 0]),
    ] {
        let purge = run_zk(&server, &format!("jobs purge /jobs --state {state} --json")).await;
        let expected = json!({ "deleted": count, "listed": count, "state": state });
        assert_eq!(purge.json(), [expected]);
        assert_eq!(count_jobs(&queue).await, rest);
    }
}

#[tokio::test]
async fn a_job_stays_if_its_retry_would_take_rights_from_the_workers() {
    let server = TestServer::start().await.unwrap();
    run_zk(&server, "jobs put /jobs 7 --delay 1h").await.text();
    let job = r#"/jobs/delayed/4000000000000-a {"args":8,"attempts":1}"#;
    let create =
        format!("create {job} digest:worker:D/InIHSb7yEEbrWz8b9l71RjZJU=:cdrwa,world:anyone:r");
    run_zk(&server, &create).await.text();
    let refused = run_zk(
        &server,
        "--no-extensions jobs retry /jobs --all --state delayed",
    )
    .await;
    refused.assert_exit(1, "Insufficient permission");
    assert_eq!(refused.out, "retried 0 of 2 delayed jobs\n");
    expect_output(&server, "ls /jobs/ready", "[]\n").await;
}

#[tokio::test]
async fn the_numbers_show_a_pause() {
    let server = TestServer::start().await.unwrap();
    run_zk(&server, "jobs put /jobs 7 --delay 1h").await.text();
    for (verb, is_paused) in [("pause", true), ("resume", false)] {
        expect_output(&server, &format!("jobs {verb} /jobs"), "").await;
        let stats = run_zk(&server, "jobs stats /jobs").await;
        assert_eq!(stats.text().contains("the queue is paused"), is_paused);
        let stats = run_zk(&server, "jobs stats /jobs --json").await.json();
        assert_eq!(stats[0]["paused"], is_paused);
    }
}
