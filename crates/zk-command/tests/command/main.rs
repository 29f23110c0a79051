//! Tests of the binary with a server in the test process.
#![expect(clippy::unwrap_used, clippy::disallowed_methods, reason = "a test")]

mod backup;
mod bench;
mod config_follow;
mod config_rollout;
mod cron;
mod doctor;
mod dump;
mod dump_under_change;
mod file_tools;
mod first_process;
mod handover;
mod holders;
mod inspect;
mod jobs;
mod lost_data;
mod quarantine;
mod recipe_options;
mod recipes;
mod remedies;
mod security;
mod server_limits;
mod shell;
mod slow_reader;
mod stored_text;
mod subtree;
mod supervision;
mod terminal;
mod value_files;
mod verbs;
mod with_lock;
mod zkcli;

use std::process::Stdio;
use std::time::Duration;

use serde_json::Value;
use tokio::io::{AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStderr, ChildStdin, Command};
use zk_testkit::TestServer;

/// The time limit for every wait, also on a busy machine.
const HANG_TIMEOUT: Duration = Duration::from_secs(60);

/// An option that lets requests time out soon, but keeps the long session timeout.
const SHORT_REQUEST_TIMEOUT: &str = "--client-configuration=tests/short-request-timeout.properties";

/// The result of a run.
#[derive(Debug)]
struct ZkOutput {
    code: Option<i32>,
    out: String,
    err: String,
}

impl ZkOutput {
    /// Asserts the exit code, and that standard error contains `message`.
    #[track_caller]
    fn assert_exit(&self, code: i32, message: &str) {
        assert_eq!(self.code, Some(code), "{}", self.err);
        assert!(self.err.contains(message), "{}", self.err);
    }

    /// The output of a successful run, as JSON lines.
    #[track_caller]
    fn json(&self) -> Vec<Value> {
        assert_eq!(self.code, Some(0), "{}", self.err);
        let lines = self.out.lines();
        lines
            .map(|line| serde_json::from_str(line).unwrap())
            .inspect(assert_ids_are_text)
            .collect()
    }

    /// The output of a successful run.
    #[track_caller]
    fn text(&self) -> &str {
        assert_eq!(self.code, Some(0), "{}", self.err);
        &self.out
    }
}

fn zk_command(server: &TestServer, args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_zk"));
    command
        .env_remove("ZK_SERVER")
        .arg("--server")
        .arg(server.connect_string())
        .args(["--timeout", "20s"])
        .args(args)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    command
}

fn spawn_zk(server: &TestServer, args: &[&str]) -> Child {
    zk_command(server, args).spawn().unwrap()
}

fn spawn_zk_with_stdin(server: &TestServer, args: &[&str]) -> (Child, ChildStdin) {
    let mut child = zk_command(server, args)
        .stdin(Stdio::piped())
        .spawn()
        .unwrap();
    let stdin = child.stdin.take().unwrap();
    (child, stdin)
}

async fn with_hang_timeout<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(HANG_TIMEOUT, future).await.unwrap()
}

/// Waits for a state of the system that sends no event.
async fn wait_until(what: &str, mut is_reached: impl FnMut() -> bool) {
    let polling = async {
        while !is_reached() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(HANG_TIMEOUT, polling)
        .await
        .expect(what);
}

async fn wait_for_output(child: Child) -> ZkOutput {
    let output = with_hang_timeout(child.wait_with_output()).await.unwrap();
    // On a busy machine, zk reports that it still waits for its session.
    let err = String::from_utf8(output.stderr).unwrap();
    let lines = err.split_inclusive('\n');
    let err = lines.filter(|line| !line.contains("; trying for "));
    ZkOutput {
        code: output.status.code(),
        out: String::from_utf8(output.stdout).unwrap(),
        err: err.collect(),
    }
}

/// Skips lines until one contains `text`.
async fn wait_for_line(lines: &mut Lines<BufReader<ChildStderr>>, text: &str) {
    let found = async { while !lines.next_line().await.unwrap().expect(text).contains(text) {} };
    tokio::time::timeout(HANG_TIMEOUT, found).await.expect(text);
}

/// Runs zk with the arguments in `line`, which spaces separate.
async fn run_zk(server: &TestServer, line: &str) -> ZkOutput {
    run_zk_with_args(server, &Vec::from_iter(line.split(' '))).await
}

async fn expect_output(server: &TestServer, line: &str, expected: &str) {
    assert_eq!(run_zk(server, line).await.text(), expected, "zk {line}");
}

async fn run_zk_with_args(server: &TestServer, args: &[&str]) -> ZkOutput {
    wait_for_output(spawn_zk(server, args)).await
}

async fn run_zk_with_input(server: &TestServer, args: &[&str], input: &str) -> ZkOutput {
    let (child, mut stdin) = spawn_zk_with_stdin(server, args);
    let input = input.to_owned();
    let writing = tokio::spawn(async move {
        // If the binary ends early, it does not read all of its input.
        let _ = stdin.write_all(input.as_bytes()).await;
    });
    let run = wait_for_output(child).await;
    writing.await.unwrap();
    run
}

#[tokio::test]
async fn the_commands_in_the_readme_work() {
    let readme = include_str!("../../../../README.md");
    let (_, block) = readme.split_once("\nzk create").unwrap();
    let (block, _) = block.split_once("```").unwrap();
    // The benchmark takes long, and it has its own tests.
    let lines = block.lines().filter(|line| !line.starts_with("zk bench"));
    let script = lines.collect::<Vec<_>>().join("\n");
    let script = format!("set -e\nzk create{script}\nkill $!");

    let server = TestServer::start().await.unwrap();
    let binary = std::path::Path::new(env!("CARGO_BIN_EXE_zk"));
    let path = std::env::var("PATH").unwrap();
    let path = format!("{}:{path}", binary.parent().unwrap().display());
    let mut shell = Command::new("sh");
    shell.args(["-c", &script]).env("PATH", path);
    shell.env("ZK_SERVER", server.connect_string());
    shell.stdout(Stdio::piped()).stderr(Stdio::piped());
    let run = wait_for_output(shell.kill_on_drop(true).spawn().unwrap()).await;
    let text = run.text();
    assert!(text.starts_with("Created /a\nhello\n"), "{text}");
    // The watch in the background may print its event later.
    assert!(text.lines().any(|line| line == "alone"), "{text}");
}

/// Checks that a document has no zxid or session id as a number, which JavaScript could round.
fn assert_ids_are_text(document: &Value) {
    match document {
        Value::Array(items) => items.iter().for_each(assert_ids_are_text),
        Value::Object(fields) => {
            for (name, value) in fields {
                let is_id = name.ends_with("zxid") || name == "session" || name == "ephemeralOwner";
                assert!(!(is_id && value.is_number()), "{name} in {document}");
                assert_ids_are_text(value);
            }
        }
        _ => {}
    }
}
