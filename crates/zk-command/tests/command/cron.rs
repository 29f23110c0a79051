//! Tests of `zk cron`.

use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout};
use zk_testkit::TestServer;

use super::with_lock::{WAITING_SCRIPT, terminate};
use super::{run_zk_with_args, spawn_zk, wait_for_output, with_hang_timeout};

/// A job that is due at once, and then not for decades.
const DUE_ONCE: &str = r#"{"schedule":"every 99years","next_time":"2020-01-01T00:00:00Z"}"#;

type Output = Lines<BufReader<ChildStdout>>;

fn start_cron(server: &TestServer, schedule: &str, script: &str) -> (Child, Output) {
    let args = ["cron", "--retry-pause=0", "--grace=1s", "/job", schedule];
    let mut child = spawn_zk(server, &[&args[..], &["--", "sh", "-c", script]].concat());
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
