//! Tests of `zk cron`.

use std::process::Stdio;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use zk_testkit::TestServer;

use super::with_lock::{FIND_ZK, WAITING_SCRIPT, terminate};
use super::{run_zk_with_args, spawn_zk, wait_for_line, wait_for_output, with_hang_timeout};

/// A job that is due at once, and then not for decades.
pub(super) const DUE_ONCE: &str =
    r#"{"schedule":"every 99years","next_time":"2020-01-01T00:00:00Z"}"#;

type Output = Lines<BufReader<ChildStdout>>;

fn start_cron(server: &TestServer, schedule: &str, script: &str) -> (Child, Output) {
    start_cron_with(server, &[], schedule, script)
}

fn start_cron_with(
    server: &TestServer,
    options: &[&str],
    schedule: &str,
    script: &str,
) -> (Child, Output) {
    let common = ["cron", "--backoff=0", "--grace=1s"];
    let job = ["/job", schedule, "--", "sh", "-c", script];
    with_output(spawn_zk(server, &[&common, options, &job].concat()))
}

fn with_output(mut child: Child) -> (Child, Output) {
    let output = BufReader::new(child.stdout.take().unwrap()).lines();
    (child, output)
}

async fn start_server_with_due_job() -> TestServer {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    zk.create("/job", DUE_ONCE).await.unwrap();
    server
}

async fn next_line(output: &mut Output) -> String {
    let line = with_hang_timeout(output.next_line()).await;
    line.unwrap().unwrap()
}

#[tokio::test]
async fn a_command_runs_at_each_time_of_its_expression() {
    let server = TestServer::start().await.unwrap();
    let script = "echo $ZK_SCHEDULED_AT $ZK_ATTEMPT $ZK_NODE";
    let (child, mut output) = start_cron(&server, "* * * * * *", script);
    let (first, second) = (next_line(&mut output).await, next_line(&mut output).await);
    assert!(first < second, "{first}, {second}");
    assert!(first.contains("Z 1 /job/cron-election/"), "{first}");
    terminate(&child);
    assert_eq!(wait_for_output(child).await.code, Some(128 + 15));
}

#[tokio::test]
async fn a_failed_command_is_repeated_and_an_interrupted_one_moves() {
    let server = start_server_with_due_job().await;
    let script = format!("echo $ZK_ATTEMPT; test $ZK_ATTEMPT -gt 2 || exit 3; {WAITING_SCRIPT}");
    let (first, mut output) = start_cron(&server, "@every 99years", &script);
    for expected in ["1", "2", "3", "running"] {
        assert_eq!(next_line(&mut output).await, expected);
    }
    let (_second, mut output) = start_cron(&server, "@every 99years", "echo $ZK_SCHEDULED_AT");
    terminate(&first);
    let ended = wait_for_output(first).await;
    ended.assert_exit(128 + 15, "exit code 3");
    assert_eq!(next_line(&mut output).await, "2020-01-01T00:00:00Z");
}

#[tokio::test]
async fn a_command_that_loses_its_guard_ends_before_the_next_attempt() {
    let server = start_server_with_due_job().await;
    let script = format!("trap 'echo ended; exit 1' TERM; echo $ZK_NODE; {WAITING_SCRIPT}");
    let (child, mut output) = start_cron(&server, "@every 99years", &script);
    let node = next_line(&mut output).await;
    assert_eq!(next_line(&mut output).await, "running");
    server.client().await.unwrap().delete(&node).await.unwrap();
    assert_eq!(next_line(&mut output).await, "ended");
    assert_ne!(next_line(&mut output).await, node);
    assert_eq!(next_line(&mut output).await, "running");
    terminate(&child);
    wait_for_output(child).await;
}

#[tokio::test]
async fn an_interrupted_run_moves_if_its_command_exits_with_zero_or_ignores_the_signal() {
    for trap in ["exit 0", ""] {
        let server = start_server_with_due_job().await;
        let script = format!("trap '{trap}' TERM; {WAITING_SCRIPT}");
        let options = ["--max-attempts=1"];
        let (first, mut output) = start_cron_with(&server, &options, "@every 99years", &script);
        assert_eq!(next_line(&mut output).await, "running");
        terminate(&first);
        assert_eq!(wait_for_output(first).await.code, Some(128 + 15));
        let (_second, mut output) = start_cron(&server, "@every 99years", "echo $ZK_ATTEMPT");
        assert_eq!(next_line(&mut output).await, "1");
    }
}

#[tokio::test]
async fn the_run_timeout_fails_a_command_that_exits_with_zero_or_ignores_the_signal() {
    for trap in ["exit 0", ""] {
        let server = start_server_with_due_job().await;
        let script = format!("trap '{trap}' TERM; {WAITING_SCRIPT}");
        let options = ["--run-timeout=500ms", "--max-attempts=1"];
        let (mut child, _output) = start_cron_with(&server, &options, "@every 99years", &script);
        let mut errors = BufReader::new(child.stderr.take().unwrap()).lines();
        wait_for_line(&mut errors, "the command has exceeded --run-timeout").await;
    }
}

#[tokio::test]
async fn zk_waits_for_a_server_beyond_its_timeout() {
    let mut server = start_server_with_due_job().await;
    server.stop().await.unwrap();
    let (mut child, mut output) =
        start_cron_with(&server, &["--timeout=2s"], "@every 99years", "echo running");
    let mut errors = BufReader::new(child.stderr.take().unwrap()).lines();
    wait_for_line(&mut errors, "trying for as long as it takes").await;
    let ended = tokio::time::timeout(Duration::from_secs(2), child.wait()).await;
    assert!(ended.is_err(), "{ended:?}");
    server.resume().await.unwrap();
    assert_eq!(next_line(&mut output).await, "running");
}

#[tokio::test]
async fn a_signal_that_nohup_ignores_ends_neither_zk_nor_the_command() {
    let server = TestServer::start().await.unwrap();
    let mut nohup = Command::new("nohup");
    nohup.args([
        env!("CARGO_BIN_EXE_zk"),
        "--server",
        &server.connect_string(),
    ]);
    nohup.args(["cron", "/job", "@every 100ms", "--", "sh", "-c"]);
    nohup.arg(format!("{FIND_ZK}; kill -HUP $zk $$; echo running"));
    nohup
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let (child, mut output) = with_output(nohup.kill_on_drop(true).spawn().unwrap());
    for _ in 0..3 {
        assert_eq!(next_line(&mut output).await, "running");
    }
    terminate(&child);
    assert_eq!(wait_for_output(child).await.code, Some(128 + 15));
}

#[tokio::test]
async fn an_invalid_job_ends_zk() {
    let server = TestServer::start().await.unwrap();
    for (args, code, message) in [
        (["--zone=UTC", "/job", "0 24 * * *"], 2, "invalid hour"),
        (["--zone=Berlin", "/job", "@daily"], 2, "invalid zone"),
        (["--zone=UTC", "/job", "@every 1d"], 2, "no --zone"),
        (["--grace=1s", "/job", "@every 10"], 2, "unit"),
        (["--zone=UTC", "job", "@daily"], 1, "invalid path"),
    ] {
        let args = [&["cron"], &args[..], &["--", "true"]].concat();
        let run = run_zk_with_args(&server, &args).await;
        run.assert_exit(code, message);
    }
}
