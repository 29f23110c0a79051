//! `config follow` keeps a file up to date, and reports the results of the program's commands.

use std::fs;
use std::os::unix::net::UnixListener;
use std::path::Path;

use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Child;
use zk_testkit::TestServer;

use crate::{run_zk, wait_for_output, wait_until, zk_command};

const CHECK: &str =
    r#"case $(cat "$ZK_FILE") in *bad*) echo no good >&2; exit 3;; *slow*) sleep 600; esac"#;
const RELOAD: &str = r#"cat "$ZK_FILE" >>reloads; ! grep -q fatal "$ZK_FILE""#;

fn start_follower(server: &TestServer, directory: &Path, run_timeout: &str) -> Child {
    let mut command = zk_command(server, &["config", "follow", "--name", "web-1"]);
    command.args(["--output", "c.json", "--check", CHECK, "--reload", RELOAD]);
    command.args(["--run-timeout", run_timeout, "/c", "/c/eu"]);
    command.current_dir(directory).spawn().unwrap()
}

async fn publish(server: &TestServer, path: &str, value: &str) -> crate::ZkOutput {
    let line = format!("config set --wait 50s --min-ready 0s {path} {value}");
    run_zk(server, &line).await
}

#[tokio::test]
async fn the_file_has_only_values_that_the_program_accepts() {
    let server = TestServer::start().await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    let read = |name| fs::read_to_string(directory.path().join(name)).unwrap_or_default();
    let follower = start_follower(&server, directory.path(), "1m");
    publish(&server, "/c", r#"{"a":1}"#).await.text();
    publish(&server, "/c/eu", r#"{"b":2}"#).await.text();
    let good = r#"{"a":1,"b":2}"#;
    assert_eq!(read("c.json"), good);

    let refused = publish(&server, "/c/eu", r#"{"b":"bad"}"#).await;
    let reason = "web-1 rejects the value: --check has failed (exit status: 3): no good";
    refused.assert_exit(1, reason);
    let refused = publish(&server, "/c/eu", r#"{"b":"fatal"}"#).await;
    refused.assert_exit(1, "--reload has failed (exit status: 1)");
    assert_eq!(read("c.json"), good);
    let reloads = format!(r#"{{"a":1}}{good}{{"a":1,"b":"fatal"}}{good}"#);
    assert_eq!(read("reloads"), reloads);

    // A signal is an orderly exit, so the promotion does not count the canary as lost.
    let stage = r#"config stage --instance web-1 /c/eu {"b":3}"#;
    run_zk(&server, stage).await.text();
    wait_until("the staged value", || read("c.json").contains('3')).await;
    let id = Pid::from_raw(follower.id().unwrap().try_into().unwrap());
    kill_process(id.unwrap(), Signal::TERM).unwrap();
    wait_for_output(follower).await.text();
    let refused = run_zk(&server, "config promote /c/eu").await;
    refused.assert_exit(1, "because no instance has reported");
    let status = run_zk(&server, "config status /c/eu").await;
    assert!(status.text().contains("web-1 has no report"), "{status:?}");
    assert_eq!(fs::read_dir(&directory).unwrap().count(), 2);
}

#[tokio::test]
async fn an_output_that_is_no_regular_file_stays() {
    let server = TestServer::start().await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    let _socket = UnixListener::bind(directory.path().join("c.json")).unwrap();
    let _follower = start_follower(&server, directory.path(), "1m");
    let refused = publish(&server, "/c", "1").await;
    refused.assert_exit(1, "cannot write c.json: it is not a regular file");
}

#[tokio::test]
async fn a_command_that_hangs_rejects_the_value() {
    let server = TestServer::start().await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    let _follower = start_follower(&server, directory.path(), "100ms");
    let refused = publish(&server, "/c", r#""slow""#).await;
    refused.assert_exit(1, "--check has exceeded --run-timeout");
    assert!(!directory.path().join("c.json").exists());
}
