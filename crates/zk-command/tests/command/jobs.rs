//! Tests of `zk jobs`, with real workers.

use std::future::pending;
use std::time::Duration;

use serde_json::{Value, json};
use tokio_util::task::AbortOnDropHandle;
use zk_client::Client;
use zk_recipes::job_queue::{JobState, JobStats};
use zk_recipes::{Job, JobError, JobQueue};
use zk_testkit::TestServer;

use crate::{expect_output, run_zk, run_zk_with_args, with_hang_timeout};

const PATH: &str = "/jobs";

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

/// Lets the jobs `0..count` die, and returns their names, the oldest first. No worker remains.
async fn create_dead_letters(zk: &Client, count: usize) -> (JobQueue<Value>, Vec<String>) {
    let queue = JobQueue::new(zk, PATH);
    let jobs = Vec::from_iter((0..count).map(Value::from));
    queue.put_all(&jobs).await.unwrap();
    let fail = |_| async { Err(JobError::permanent("no")) };
    let all_dead = wait_for_stats(&queue, |stats| stats.dead == count);
    queue.run(all_dead, fail).await.unwrap();
    let dead = queue.list(JobState::Dead, count).await.unwrap();
    let mut names = Vec::from_iter(dead.into_iter().map(|job| job.name));
    names.sort_unstable();
    (queue, names)
}

#[tokio::test]
async fn the_arguments_of_a_job_keep_their_bytes() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    let args = "{\"z\": 1.10,\n\"a\": 123456789012345678901234567890}";
    let put = run_zk_with_args(&server, &["jobs", "put", PATH, args]).await;
    assert_eq!(put.text(), "");
    let job = zk.get("/jobs/ready/qn-0000000000").await.unwrap();
    assert_eq!(job.data, format!("{{\"args\":{args}}}"));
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
    for job in ["-1", r#""slow""#, "2 --delay 1h"] {
        expect_output(&server, &format!("jobs put /jobs {job}"), "").await;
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
    let name = jobs[2]["name"].as_str().unwrap();
    let host = jobs[2]["last_error"]["host"].as_str().unwrap();
    let (text, error) = (list.text(), r"no route\nto \u{1b}[31mhost");
    assert!(text.starts_with(&format!("{name}\tdead\t")), "{text}");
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
    for verb in ["stats", "list", "retry --all", "delete --all"] {
        let refused = run_zk(&server, &format!("jobs {verb} /typo")).await;
        refused.assert_exit(1, "there is no job queue at /typo");
    }
}

#[tokio::test]
async fn dead_letters_are_retried_or_deleted_only_if_all_names_exist() {
    let server = TestServer::start().await.unwrap();
    let (queue, names) = create_dead_letters(&server.client().await.unwrap(), 4).await;
    let [first, second, third, fourth] = &names[..] else {
        panic!("{names:?}");
    };
    let count_ready_and_dead = async || {
        let stats = queue.stats().await.unwrap();
        (stats.ready, stats.dead)
    };
    for verb in ["retry", "delete"] {
        let unknown = run_zk(&server, &format!("jobs {verb} /jobs {first} typo")).await;
        unknown.assert_exit(1, "there is no dead letter typo");
        let no_choice = run_zk(&server, &format!("jobs {verb} /jobs")).await;
        no_choice.assert_exit(2, "NAME");
        let both = run_zk(&server, &format!("jobs {verb} /jobs {first} --all")).await;
        both.assert_exit(2, "--all");
    }
    assert_eq!(count_ready_and_dead().await, (0, 4));

    let retry = run_zk(&server, &format!("jobs retry /jobs {third} {third} --json")).await;
    assert_eq!(retry.json(), [json!({ "retried": third })]);
    assert_eq!(count_ready_and_dead().await, (1, 3));
    let delete = run_zk(&server, &format!("jobs delete /jobs {second} --json")).await;
    assert_eq!(delete.json(), [json!({ "deleted": second })]);
    let rest = format!("{first}\n{fourth}\n");
    expect_output(&server, "jobs delete /jobs --all", &rest).await;
    assert_eq!(count_ready_and_dead().await, (1, 0));
}

#[tokio::test]
async fn retrying_all_dead_letters_ends_although_they_die_again() {
    const COUNT: usize = 30;
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    let (queue, names) = create_dead_letters(&zk, COUNT).await;
    let _worker = spawn_failing_worker(&zk);
    let retry = run_zk(&server, "jobs retry /jobs --all").await;
    assert_eq!(Vec::from_iter(retry.text().lines()), names);
    wait_for_stats(&queue, |stats| stats.dead == COUNT).await;
    let dead = queue.list(JobState::Dead, COUNT).await.unwrap();
    assert!(dead.iter().all(|job| !names.contains(&job.name)));
}
