//! As the first process of a container, zk reaps orphans and ends on SIGTERM.

use std::process::Stdio;

use procfs::process::Process;
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use zk_testkit::TestServer;

use super::with_lock::pid_of;
use super::{wait_for_output, with_hang_timeout};

/// Returns the process of `unshare`, whose only child is zk.
fn spawn_as_first_process(options: &[&str], server: &str, args: &[&str]) -> Child {
    let mut unshare = Command::new("unshare");
    unshare.args(["--map-root-user", "--pid", "--fork", "--kill-child"]);
    unshare.args(options).arg(env!("CARGO_BIN_EXE_zk"));
    unshare.args(["--server", server]).args(args);
    unshare.stdin(Stdio::piped()).stdout(Stdio::piped());
    unshare.stderr(Stdio::piped()).kill_on_drop(true);
    unshare.spawn().expect("unshare of util-linux is installed")
}

fn terminate_first_process(unshare: &Child) {
    let unshare = Process::new(pid_of(unshare).as_raw_nonzero().get()).unwrap();
    let children = unshare.task_main_thread().unwrap().children().unwrap();
    let zk = Pid::from_raw(children.first().unwrap().cast_signed());
    kill_process(zk.unwrap(), Signal::TERM).unwrap();
}

#[tokio::test]
async fn each_verb_ends_on_sigterm() {
    let server = TestServer::start().await.unwrap();
    let client = server.client().await.unwrap();
    client.create("/gate", "").await.unwrap();
    for line in [
        "",
        "watch /gate",
        "barrier wait /gate",
        "queue take /queue",
        "group join /group a",
        "lock /lock -- sleep 100",
        "cron /cron @yearly -- true",
    ] {
        let proxy = server.proxy().await.unwrap();
        let connected = proxy.wait_for_frame(|_| true);
        let args = Vec::from_iter(line.split_whitespace());
        let mut unshare = spawn_as_first_process(&["--mount-proc"], &proxy.connect_string(), &args);
        let _open_input = unshare.stdin.take();
        with_hang_timeout(connected).await;
        terminate_first_process(&unshare);
        let run = wait_for_output(unshare).await;
        assert_eq!(run.code, Some(128 + 15), "{line}: {}", run.err);
    }
}

/// The first run leaves an orphan. The second one ends it, and waits until its zombie is gone.
#[tokio::test]
async fn the_orphans_of_a_command_are_reaped() {
    let server = TestServer::start().await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let script = format!(
        "cd {}; if test ! -e pid; then sleep 100 & echo $! >pid; exit; fi; read pid <pid; \
         kill $pid; while test -e /proc/$pid; do sleep 0.01; done; echo reaped",
        dir.path().display()
    );
    let args = ["cron", "/job", "@every 100ms", "--", "sh", "-c", &script];
    let mut unshare = spawn_as_first_process(&["--mount-proc"], &server.connect_string(), &args);
    let mut lines = BufReader::new(unshare.stdout.take().unwrap()).lines();
    let line = with_hang_timeout(lines.next_line()).await;
    assert_eq!(line.unwrap().unwrap(), "reaped");
}

/// The ids in such a `/proc` mean other processes. So zk uses only the process group, as on macOS.
#[tokio::test]
async fn a_signal_reaches_the_group_if_proc_shows_another_namespace() {
    let server = TestServer::start().await.unwrap();
    let worker = "trap 'sleep 0.1; echo ended; exit' TERM; echo running; \
        while :; do sleep 0.1; done";
    let script = format!("sh -c \"{worker}\"; true");
    let args = ["lock", "--grace=60s", "/held", "--", "sh", "-c", &script];
    let mut unshare = spawn_as_first_process(&[], &server.connect_string(), &args);
    let mut lines = BufReader::new(unshare.stdout.take().unwrap()).lines();
    assert_eq!(lines.next_line().await.unwrap().unwrap(), "running");
    terminate_first_process(&unshare);
    assert_eq!(wait_for_output(unshare).await.code, Some(128 + 15));
    assert_eq!(lines.next_line().await.unwrap().unwrap(), "ended");
}
