//! Tests that commands run only while zk holds the lock.

use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use zk_client::SessionId;
use zk_recipes::Mutex;
use zk_testkit::{Direction, TestServer};

use super::{
    HANG_TIMEOUT, expect_output, run_zk, run_zk_with_args, run_zk_with_input, spawn_zk,
    wait_for_output, with_hang_timeout, zk_command,
};

pub(super) const EXIT_LOST: i32 = 123;

/// Sets `$zk` and `$supervisor` in a command. Its parent is the monitor.
pub(super) const FIND_ZK: &str = "read a b c supervisor rest </proc/$PPID/stat; \
    read a b c zk rest </proc/$supervisor/stat";

#[tokio::test]
async fn zk_returns_the_exit_code_of_the_command() {
    let server = TestServer::start().await.unwrap();
    for verb in [
        &["lock"][..],
        &["rwlock", "read"],
        &["rwlock", "write"],
        &["semaphore", "--limit", "1"],
        &["elect"],
        &["barrier", "join", "--members", "1"],
    ] {
        for (script, code) in [
            ("exit 0", 0),
            ("exit 3", 3),
            ("kill -KILL $$", 128 + 9),
            ("test \"$ZK_TOKEN\" -gt 0 && test -n \"$ZK_NODE\"", 0),
        ] {
            let path = format!("/{}", verb[0]);
            let args = [verb, &[&*path, "--", "sh", "-c", script]].concat();
            let run = run_zk_with_args(&server, &args).await;
            assert_eq!(run.code, Some(code), "{args:?}: {}", run.err);
        }
    }
    let run = run_zk(&server, "lock /held -- /no/such/program").await;
    assert_eq!(run.code, Some(127), "{}", run.err);
    let run = run_zk(&server, "lock /held -- /").await;
    assert_eq!(run.code, Some(126), "{}", run.err);
    let run = run_zk(&server, "lock held -- true").await;
    assert_eq!(run.code, Some(125), "{}", run.err);
    expect_output(&server, "ls /held", "[]\n").await;
}

#[tokio::test]
async fn the_command_does_not_run_if_the_lock_is_not_free_in_time() {
    let server = TestServer::start().await.unwrap();
    let client = server.client().await.unwrap();
    let guard = Mutex::new(&client, "/held").lock().await.unwrap();
    let args = |limit| ["lock", "--wait", limit, "/held", "--", "echo", "ran"];
    let run = run_zk_with_args(&server, &args("300ms")).await;
    assert_eq!((run.code, run.out.as_str()), (Some(124), ""), "{}", run.err);
    guard.release().await.unwrap();
    let run = run_zk_with_args(&server, &args("60s")).await;
    assert_eq!(run.text(), "ran\n");
}

#[tokio::test]
async fn a_barrier_holds_commands_back_until_it_is_removed() {
    let server = TestServer::start().await.unwrap();
    assert_eq!(run_zk(&server, "barrier set /gate").await.code, Some(0));
    let wait = |limit| ["barrier", "wait", "--wait", limit, "/gate"];
    assert_eq!(
        run_zk_with_args(&server, &wait("300ms")).await.code,
        Some(124)
    );
    assert_eq!(run_zk(&server, "barrier remove /gate").await.code, Some(0));
    assert_eq!(run_zk_with_args(&server, &wait("60s")).await.code, Some(0));
    let join = "barrier join --members 2 /start -- echo ran";
    let (one, two) = tokio::join!(run_zk(&server, join), run_zk(&server, join));
    assert_eq!((one.text(), two.text()), ("ran\n", "ran\n"));
}

pub(super) fn pid_of(zk: &Child) -> Pid {
    Pid::from_raw(zk.id().unwrap().try_into().unwrap()).unwrap()
}

pub(super) fn terminate(zk: &Child) {
    kill_process(pid_of(zk), Signal::TERM).unwrap();
}

/// At this time, zk has not started the command yet. The signal interrupts only the wait.
#[tokio::test]
async fn a_signal_or_a_time_limit_ends_the_wait_for_a_server() {
    let mut server = TestServer::start().await.unwrap();
    server.stop().await.unwrap();
    let run = run_zk(&server, "lock --wait 300ms /held -- true").await;
    assert_eq!(run.code, Some(124), "{}", run.err);
    let mut child = spawn_zk(&server, &["lock", "/held", "--", "true"]);
    let mut err = BufReader::new(child.stderr.take().unwrap()).lines();
    let line = err.next_line().await.unwrap().unwrap();
    assert!(line.contains("Connection refused"), "{line}");
    terminate(&child);
    assert_eq!(wait_for_output(child).await.code, Some(128 + 15));
}

/// The session timeout of 60 s is longer than the time limit of this test. So only the disconnect
/// timeout can release the lock.
#[tokio::test]
async fn the_disconnect_timeout_releases_the_lock_of_a_killed_zk() {
    let server = TestServer::start().await.unwrap();
    let client = server.client().await.unwrap();
    let mut zk = Command::new(env!("CARGO_BIN_EXE_zk"));
    zk.args(["--server", &server.connect_string()]);
    zk.args(["--timeout", "60s", "lock", "--disconnect-timeout", "2s"]);
    zk.args(["/held", "--", "sh", "-c", "echo $$; exec sleep 1000"]);
    let mut zk = zk.stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(zk.stdout.take().unwrap()).lines();
    lines.next_line().await.unwrap().unwrap();
    zk.kill().await.unwrap();
    let mutex = Mutex::new(&client, "/held");
    let guard = tokio::time::timeout(HANG_TIMEOUT / 2, mutex.lock()).await;
    guard.unwrap().unwrap().release().await.unwrap();
}

async fn expire_holder(server: &TestServer) {
    let client = server.client().await.unwrap();
    let names = client.children("/held").await.unwrap().names;
    let first = names.first().unwrap();
    let node = client.get(format!("/held/{first}")).await.unwrap();
    let holder = SessionId(node.stat.ephemeral_owner);
    server.expire_session(holder).await.unwrap();
}

/// A script that waits for a child. The child prints `running` and waits too. When the test reads
/// this line, both processes run, and the child has no signal handlers of its parent any more.
pub(super) const WAITING_SCRIPT: &str = "sh -c 'echo running; exec sleep 1000' & wait";

/// Starts `zk LINE -- sh -c SCRIPT`, and waits until the script prints `running`.
async fn start_script(
    server: &TestServer,
    line: &str,
    script: &str,
) -> (Child, Lines<BufReader<ChildStdout>>) {
    let args = Vec::from_iter(line.split(' ').chain(["--", "sh", "-c", script]));
    let mut child = spawn_zk(server, &args);
    let mut out = BufReader::new(child.stdout.take().unwrap()).lines();
    assert_eq!(out.next_line().await.unwrap().unwrap(), "running");
    (child, out)
}

#[tokio::test]
async fn the_command_is_ended_if_the_lock_is_lost() {
    let server = TestServer::start().await.unwrap();
    for script in [
        WAITING_SCRIPT.to_owned(),
        format!("trap 'exit 0' TERM; {WAITING_SCRIPT}"),
        format!("trap '' TERM; {WAITING_SCRIPT}; wait; wait"),
    ] {
        let (child, mut out) = start_script(&server, "lock --grace 200ms /held", &script).await;
        expire_holder(&server).await;
        let run = wait_for_output(child).await;
        assert_eq!(run.code, Some(EXIT_LOST), "{script}: {}", run.err);
        assert!(run.err.contains("lost"), "{}", run.err);
        // The grandchild still had the output open. It ends together with its group.
        let end = with_hang_timeout(out.next_line()).await;
        assert_eq!(end.unwrap(), None);
    }
}

/// The output is closed, as with `2>&1 | head`.
#[tokio::test]
async fn the_command_is_ended_if_the_lock_is_lost_and_the_output_closed() {
    let server = TestServer::start().await.unwrap();
    let args = ["lock", "/held", "--", "sh", "-c", WAITING_SCRIPT];
    let mut child = spawn_zk(&server, &args);
    drop(child.stderr.take());
    let mut out = BufReader::new(child.stdout.take().unwrap()).lines();
    assert_eq!(out.next_line().await.unwrap().unwrap(), "running");
    expire_holder(&server).await;
    assert_eq!(wait_for_output(child).await.code, Some(EXIT_LOST));
}

/// Without a server, the lease expires. The command must end before another client could get the
/// lock.
#[tokio::test]
async fn the_command_is_ended_if_the_server_stops() {
    let mut server = TestServer::start().await.unwrap();
    let (child, _out) =
        start_script(&server, "--json --timeout 2s elect /held", WAITING_SCRIPT).await;
    server.stop().await.unwrap();
    let run = wait_for_output(child).await;
    assert_eq!(run.code, Some(EXIT_LOST), "{}", run.err);
    let notice: serde_json::Value = serde_json::from_str(run.err.trim()).unwrap();
    let message = notice["message"].as_str().unwrap();
    let expected = "the session may have expired";
    assert!(message.contains(expected), "{message}");
}

/// The command has ended completely before another client gets the lock.
#[tokio::test]
async fn the_command_has_time_to_end_after_the_connection_is_lost() {
    let server = TestServer::start().await.unwrap();
    let proxy = server.proxy().await.unwrap();
    let address = proxy.connect_string();
    let dir = tempfile::tempdir().unwrap();
    let done = dir.path().join("done");
    let script = format!(
        "trap 'sleep 1; echo > {}; exit' TERM; {WAITING_SCRIPT}",
        done.display()
    );
    let line = format!("--server {address} --timeout 16s lock /held");
    let (mut child, _out) = start_script(&server, &line, &script).await;
    let _cut =
        [Direction::ToServer, Direction::ToClient].map(|direction| proxy.pause_frames(direction));
    let next = server.client().await.unwrap();
    let mutex = Mutex::new(&next, "/held");
    let guard = mutex.lock().await.unwrap();
    assert!(done.exists());
    drop(guard);
    child.kill().await.unwrap();
}

#[tokio::test]
async fn a_signal_to_zk_reaches_the_command() {
    let server = TestServer::start().await.unwrap();
    let script = format!("trap 'exit 7' TERM; {WAITING_SCRIPT}");
    let (child, _out) = start_script(&server, "lock /held", &script).await;
    terminate(&child);
    assert_eq!(wait_for_output(child).await.code, Some(7));
    expect_output(&server, "ls /held", "[]\n").await;
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn each_signal_that_ends_a_process_makes_a_waiter_leave_the_queue() {
    let server = TestServer::start().await.unwrap();
    let client = server.client().await.unwrap();
    let _guard = Mutex::new(&client, "/held").lock().await.unwrap();
    for signal in [Signal::HUP, Signal::INT, Signal::QUIT, Signal::TERM] {
        let (_, queued) = client.children("/held").watched().await.unwrap();
        // The test runner may ignore the signal, and zk would inherit that.
        let mut zk = Command::new("env");
        zk.args(["--default-signal", env!("CARGO_BIN_EXE_zk")]);
        zk.args(["--server", &server.connect_string()]);
        let child = zk.args(["lock", "/held", "--", "true"]).spawn().unwrap();
        with_hang_timeout(queued).await.unwrap();
        kill_process(pid_of(&child), signal).unwrap();
        let code = wait_for_output(child).await.code;
        assert_eq!(code, Some(128 + signal.as_raw()));
        assert_eq!(client.children("/held").await.unwrap().names.len(), 1);
    }
}

/// The shell ends at once, but the program that it waits for still has work to finish.
#[tokio::test]
async fn child_processes_of_the_command_have_the_grace_period_to_end() {
    let server = TestServer::start().await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let done = dir.path().join("done");
    let finishes = format!("trap 'sleep 0.5; echo > {}; exit' TERM", done.display());
    for (trap, grace, is_done) in [
        (&finishes[..], "60s", true),
        ("trap '' TERM", "200ms", false),
    ] {
        for is_lost in [false, true] {
            let script =
                format!("sh -c \"{trap}; echo running; while :; do sleep 0.1; done\"; true");
            let line = format!("lock --grace {grace} /held");
            let (mut child, mut out) = start_script(&server, &line, &script).await;
            if is_lost {
                expire_holder(&server).await;
            } else {
                terminate(&child);
            }
            let ended = with_hang_timeout(child.wait()).await;
            let code = if is_lost { EXIT_LOST } else { 128 + 15 };
            assert_eq!(ended.unwrap().code(), Some(code));
            assert_eq!(done.exists(), is_done, "{trap}, lost: {is_lost}");
            let _ = std::fs::remove_file(&done);
            let end = with_hang_timeout(out.next_line()).await;
            assert_eq!(end.unwrap(), None);
        }
    }
}

#[tokio::test]
async fn commands_under_one_lock_do_not_overlap() {
    let server = TestServer::start().await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("log");
    let script = format!(
        "echo begin >> {0}; ls / > /dev/null; echo end >> {0}",
        log.display()
    );
    let children: Vec<_> = (0..6)
        .map(|_| {
            let args = ["lock", "/held", "--", "sh", "-c", &script];
            spawn_zk(&server, &args)
        })
        .collect();
    for child in children {
        let run = wait_for_output(child).await;
        assert_eq!(run.code, Some(0), "{}", run.err);
    }
    let log = std::fs::read_to_string(log).unwrap();
    assert_eq!(log, "begin\nend\n".repeat(6));
}

#[tokio::test]
async fn a_grace_period_that_outlasts_the_lock_causes_a_warning() {
    let server = TestServer::start().await.unwrap();
    let args = ["lock", "--grace=1h", "/held", "--", "true"];
    let run = wait_for_output(spawn_zk(&server, &args)).await;
    assert!(run.err.contains("--grace is longer than"), "{}", run.err);
}

#[tokio::test]
async fn a_loss_after_a_signal_has_the_exit_code_of_a_loss() {
    let server = TestServer::start().await.unwrap();
    let script = "trap 'trap \"exit 0\" TERM; echo signalled' TERM; echo running; \
        while :; do sleep 0.1; done";
    let (child, mut out) = start_script(&server, "lock /held", script).await;
    terminate(&child);
    assert_eq!(out.next_line().await.unwrap().unwrap(), "signalled");
    expire_holder(&server).await;
    assert_eq!(wait_for_output(child).await.code, Some(EXIT_LOST));
}

/// The command stops zk, and ends before zk continues.
#[tokio::test]
async fn a_loss_counts_also_if_zk_sees_the_end_of_the_command_first() {
    let server = TestServer::start().await.unwrap();
    let client = server.client().await.unwrap();
    let script = format!("{FIND_ZK}; kill -STOP $zk; echo running");
    let (child, _out) = start_script(&server, "--timeout 5s lock /held", &script).await;
    let guard = with_hang_timeout(Mutex::new(&client, "/held").lock()).await;
    guard.unwrap().release().await.unwrap();
    kill_process(pid_of(&child), Signal::CONT).unwrap();
    let run = wait_for_output(child).await;
    run.assert_exit(EXIT_LOST, "lost /held");
}

/// The output ends only when all processes of the command have ended.
#[tokio::test]
async fn the_command_and_its_children_end_if_zk_is_killed() {
    let server = TestServer::start().await.unwrap();
    let script = format!("trap '' TERM HUP INT; {WAITING_SCRIPT}");
    for verb in [
        &["lock", "/lock"][..],
        &["elect", "/elect"],
        &["semaphore", "--limit", "1", "/semaphore"],
        &["cron", "/cron", "@every 100ms"],
    ] {
        let args = [verb, &["--", "sh", "-c", &script]].concat();
        let child = zk_command(&server, &args).process_group(0).spawn();
        let mut child = child.unwrap();
        let mut out = BufReader::new(child.stdout.take().unwrap()).lines();
        assert_eq!(out.next_line().await.unwrap().unwrap(), "running");
        kill_process_group(pid_of(&child), Signal::KILL).unwrap();
        let end = with_hang_timeout(out.next_line()).await;
        assert_eq!(end.unwrap(), None, "{verb:?}");
    }
}

#[tokio::test]
async fn the_command_is_supervised_from_its_first_moment() {
    let server = TestServer::start().await.unwrap();
    for (option, path) in [("--grace=1s", "/group"), ("--foreground", "/foreground")] {
        let script = &format!("{FIND_ZK}; kill -KILL $zk; exec sleep 1000");
        let run =
            run_zk_with_args(&server, &["lock", option, path, "--", "sh", "-c", script]).await;
        assert_eq!(run.code, None, "{}", run.err);
    }
}

/// The background process prints its line only after zk has ended.
#[tokio::test]
async fn a_process_that_the_command_leaves_behind_outlives_zk() {
    let server = TestServer::start().await.unwrap();
    let script = &format!(
        "{FIND_ZK}; (while kill -0 $zk 2>/dev/null; do sleep 0.1; done; sleep 0.2; echo alive) &"
    );
    let run = run_zk_with_args(&server, &["lock", "/held", "--", "sh", "-c", script]).await;
    assert_eq!(run.text(), "alive\n");
}

#[tokio::test]
async fn the_command_gets_the_standard_input_and_no_further_descriptor() {
    let server = TestServer::start().await.unwrap();
    let script = "cat; ls /proc/$$/fd";
    let mut direct = Command::new("sh");
    let direct = direct.args(["-c", script]).stdin(Stdio::null()).output();
    let descriptors = String::from_utf8(direct.await.unwrap().stdout).unwrap();
    let args = ["lock", "/held", "--", "sh", "-c", script];
    let run = run_zk_with_input(&server, &args, "input\n").await;
    assert_eq!(run.text(), format!("input\n{descriptors}"));
}

/// An upgrade replaces the binary while zk waits for the lock.
#[tokio::test]
async fn the_command_runs_after_the_binary_of_zk_was_deleted() {
    let server = TestServer::start().await.unwrap();
    let client = server.client().await.unwrap();
    let guard = Mutex::new(&client, "/held").lock().await.unwrap();
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let binary = dir.path().join("zk");
    std::fs::hard_link(env!("CARGO_BIN_EXE_zk"), &binary).unwrap();
    let mut zk = Command::new(&binary);
    zk.args(["--server", &server.connect_string()]);
    zk.args(["lock", "/held", "--", "echo", "ran"]);
    let child = zk.stdout(Stdio::piped()).kill_on_drop(true).spawn();
    dir.close().unwrap();
    guard.release().await.unwrap();
    assert_eq!(wait_for_output(child.unwrap()).await.text(), "ran\n");
}

#[tokio::test]
async fn an_ignored_signal_ends_neither_zk_nor_the_command() {
    let server = TestServer::start().await.unwrap();
    for signal in ["HUP", "INT"] {
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("trap '' {signal}; exec \"$0\" \"$@\"")]);
        shell.arg(env!("CARGO_BIN_EXE_zk"));
        shell.args(["--server", &server.connect_string()]);
        shell.args(["lock", "/held", "--", "sh", "-c"]);
        shell.arg(format!(
            "{FIND_ZK}; kill -{signal} $zk $supervisor $PPID $$; echo ran"
        ));
        let child = shell.stdout(Stdio::piped()).kill_on_drop(true).spawn();
        assert_eq!(wait_for_output(child.unwrap()).await.text(), "ran\n");
    }
}

#[tokio::test]
async fn a_wait_of_zero_tries_once() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    let _held = Mutex::new(&zk, "/held").lock().await.unwrap();
    for (line, code) in [
        ("lock --wait 0 /free -- true", 0),
        ("lock --wait 0 /held -- true", 124),
        ("barrier wait --wait 0 /none", 0),
    ] {
        let run = run_zk(&server, line).await;
        assert_eq!(run.code, Some(code), "{line}: {}", run.err);
    }
}
