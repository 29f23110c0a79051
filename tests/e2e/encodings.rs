//! Recipes that have no counterpart in Curator or kazoo keep the znodes of
//! `golden/recipes/own.txt`. Otherwise, clients of different versions cannot work together.

use std::time::{Duration, UNIX_EPOCH};

use serde_json::json;
use zk_client::{CancellationToken, Client};
use zk_recipes::tasks::{CommitOptions, Standby, Task, TaskPoolOptions};
use zk_recipes::{ConfigStore, Fleet, JobError, JobQueue, TaskPool, TwoPhaseCommit};
use zk_testkit::TestServer;

use crate::interop::recipes::{matches_pattern, with_timeout};

#[tokio::test]
async fn our_own_recipes_write_the_golden_znodes() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    let mut dump = ZnodeDump {
        server,
        zk: zk.clone(),
        lines: Vec::new(),
    };
    with_timeout("tasks", dump_tasks(&zk, &mut dump)).await;
    for (name, vote_of_b) in [("commit", true), ("abort", false)] {
        with_timeout(name, dump_two_phase_commit(&zk, &mut dump, name, vote_of_b)).await;
    }
    with_timeout("fleet", dump_fleet(&zk, &mut dump)).await;
    with_timeout("config", dump_config(&zk, &mut dump)).await;
    with_timeout("jobs", dump_jobs(&zk, &mut dump)).await;

    let golden = include_str!("../golden/recipes/own.txt");
    let found = dump.lines.join("\n");
    for (line, pattern) in dump.lines.iter().zip(golden.lines()) {
        assert!(
            matches_pattern(line, pattern),
            "expected `{pattern}` in\n{found}"
        );
    }
    assert_eq!(dump.lines.len(), golden.lines().count(), "{found}");
}

async fn dump_tasks(zk: &Client, dump: &mut ZnodeDump) {
    let pool = TaskPool::with_options(
        zk,
        "/pool",
        TaskPoolOptions::default().settle(Duration::ZERO),
    );
    pool.publish("cold", &Task::new("copy")).await.unwrap();
    for (name, standby) in [("hot", Standby::Hot), ("warm", Standby::Warm)] {
        let task = Task::new("copy").standby(standby).paused(true);
        pool.publish(name, &task).await.unwrap();
    }
    let mut tasks = pool.join("id");
    let task = tasks.next().await.unwrap().unwrap();
    task.save("41").await.unwrap();
    dump.add("a task with progress, and two paused tasks", "/pool")
        .await;
}

async fn dump_two_phase_commit(zk: &Client, dump: &mut ZnodeDump, name: &str, vote_of_b: bool) {
    let path = format!("/{name}");
    let options = CommitOptions::default().timeout(Duration::from_secs(3600));
    let commit = TwoPhaseCommit::with_options(zk, &*path, options);
    let (mut a, mut b) = (commit.join("a"), commit.join("b"));
    let vote = async {
        let a = a.next().await.unwrap().unwrap();
        let b = b.next().await.unwrap().unwrap();
        if vote_of_b {
            dump.add("a proposal", &path).await;
        }
        tokio::try_join!(a.vote(true), b.vote(vote_of_b))
    };
    tokio::try_join!(commit.propose("pay", ["a", "b"]), vote).unwrap();
    dump.add(&format!("the decision to {name}"), &format!("{path}/txns"))
        .await;
}

async fn dump_fleet(zk: &Client, dump: &mut ZnodeDump) {
    let agent = Fleet::new(zk, "/fleet").join("id", "serving");
    agent.ready().await.unwrap();
    dump.add("an agent that is online", "/fleet").await;
    agent.leave().await.unwrap();
    dump.add("an agent that has left", "/fleet/left").await;
}

async fn dump_config(zk: &Client, dump: &mut ZnodeDump) {
    let store = ConfigStore::new(zk, "/config");
    store.publish(&json!({"limit": 1})).await.unwrap();
    store.stage(&json!({"limit": 2}), 0.25).await.unwrap();
    dump.add("a staged value", "/config").await;
    store.promote().await.unwrap();
    dump.add("a promoted value", "/config").await;
}

async fn dump_jobs(zk: &Client, dump: &mut ZnodeDump) {
    let jobs = JobQueue::new(zk, "/jobs");
    jobs.put(&17).await.unwrap();
    let in_2100 = UNIX_EPOCH + Duration::from_secs(4_102_444_800);
    jobs.put_at(in_2100, &18).await.unwrap();
    dump.add("a ready job and a delayed one", "/jobs").await;

    let shutdown = CancellationToken::new();
    let fail = |_| {
        shutdown.cancel();
        std::future::ready(Err(JobError::permanent("bad")))
    };
    jobs.run(shutdown.cancelled(), fail).await.unwrap();
    dump.add("a dead letter", "/jobs").await;
}

/// Collects lines in the format of the golden file.
struct ZnodeDump {
    server: TestServer,
    zk: Client,
    lines: Vec<String>,
}

impl ZnodeDump {
    /// Adds the znode `root` and its descendants. Only its owner reads a marker, so markers are
    /// left out.
    async fn add(&mut self, state: &str, root: &str) {
        self.lines.push(state.to_owned());
        for path in self.server.node_paths().await.unwrap() {
            let is_inside = format!("{path}/").starts_with(&format!("{root}/"));
            if !is_inside || path.contains(zk_client::__private::MARKER_DIRECTORY) {
                continue;
            }
            let node = self.zk.get(&*path).await.unwrap();
            let mode = match node.stat.ephemeral_owner {
                0 => "persistent",
                _ => "ephemeral",
            };
            let line = format!("  {mode} {path} {}", node.data.escape_ascii());
            self.lines.push(line.trim_end().to_owned());
        }
    }
}
