//! `zk handover` with `zk elect`, and the ranks and names in `zk holders`.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Child;
use zk_recipes::{Mutex, TimeLease};
use zk_testkit::TestServer;

use super::with_lock::EXIT_LOST;
use super::{run_zk, spawn_zk, wait_for_line, wait_for_output, with_hang_timeout};

/// Waits until `zk holders` shows this value.
async fn wait_for_report(server: &TestServer, path: &str, pointer: &str, value: &str) {
    let is_shown = async || {
        let run = run_zk(server, &format!("--json holders {path}")).await;
        let report: Option<Value> = serde_json::from_str(&run.out).ok();
        report.is_some_and(|report| report.pointer(pointer) == Some(&json!(value)))
    };
    with_hang_timeout(async { while !is_shown().await {} }).await;
}

/// Starts a candidate whose command prints `leading`, and reacts to SIGTERM with `trap`.
fn elect(server: &TestServer, id: &str, rank: &str, trap: &str) -> Child {
    let script = format!("trap '{trap}' TERM; echo leading; while :; do sleep 0.05; done");
    let options = ["elect", "--id", id, "--rank", rank, "--grace", "1s"];
    let command = ["/election", "--", "sh", "-c", &script];
    spawn_zk(server, &[&options[..], &command].concat())
}

async fn wait_until_leading(candidate: &mut Child) {
    let mut lines = BufReader::new(candidate.stdout.as_mut().unwrap()).lines();
    let line = with_hang_timeout(lines.next_line()).await;
    assert_eq!(line.unwrap().unwrap(), "leading");
}

#[tokio::test]
async fn a_handover_ends_the_command_of_the_leader_even_if_it_ignores_the_signal() {
    let server = TestServer::start().await.unwrap();
    let mut first = elect(&server, "a", "1", "exit 0");
    wait_until_leading(&mut first).await;
    let mut best = elect(&server, "b", "3", "exit 0");
    wait_for_report(&server, "/election", "/waiters/0/rank", "3").await;
    let mut named = elect(&server, "c", "2", "");
    wait_for_report(&server, "/election", "/waiters/1/rank", "2").await;
    let holders = run_zk(&server, "holders /election").await;
    assert!(holders.text().contains("leader   a\nrank     1\n"));

    let absent = run_zk(&server, "handover --to d /election").await;
    absent.assert_exit(1, "no eligible candidate has the id d");
    let moved = run_zk(&server, "handover --wait 1m --to c /election").await;
    assert!(moved.text().starts_with("c leads, with token "));
    let ended = wait_for_output(first).await;
    ended.assert_exit(EXIT_LOST, "an operator hands the leadership over");
    wait_until_leading(&mut named).await;

    wait_for_report(&server, "/election", "/waiters/0/rank", "3").await;
    let moved = run_zk(&server, "--json handover --wait 1m /election").await;
    assert_eq!(moved.json().remove(0).get("id"), Some(&json!("b")));
    assert_eq!(wait_for_output(named).await.code, Some(EXIT_LOST));
    wait_until_leading(&mut best).await;
}

#[tokio::test]
async fn holders_shows_the_waiting_takers_of_a_lease() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    let lease = |id| TimeLease::new(&zk, "/lease", id, Duration::from_hours(1));
    let _guard = lease("a").try_acquire().await.unwrap();
    let taker = lease("b");
    taker.set_rank(Some(7));
    tokio::spawn(async move { taker.acquire().await });
    wait_for_report(&server, "/lease", "/waiters/0/rank", "7").await;
    let holders = run_zk(&server, "holders /lease").await;
    assert!(holders.text().contains("waiter   b\nrank     7\n"));
}

#[tokio::test]
async fn holders_names_the_process_of_a_lock_with_default_options() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    let _guard = Mutex::new(&zk, "/lock").lock().await.unwrap();
    let holders = run_zk(&server, "holders /lock").await;
    let process = format!(" pid {}\n", std::process::id());
    assert!(holders.text().contains(&process), "{}", holders.out);
}

#[tokio::test]
async fn a_command_that_waits_for_its_own_lock_says_so() {
    let server = TestServer::start().await.unwrap();
    let address = server.connect_string();
    let inner = [env!("CARGO_BIN_EXE_zk"), "--server", &address];
    let lock = ["lock", "/lock", "--"];
    let mut outer = spawn_zk(&server, &[&lock[..], &inner, &lock, &["true"]].concat());
    let mut messages = BufReader::new(outer.stderr.take().unwrap()).lines();
    wait_for_line(&mut messages, "that zk has started this one").await;
}
