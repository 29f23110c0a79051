//! Tests of the shell with lines from a pipe.

use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use zk_testkit::TestServer;

use super::{
    SHORT_REQUEST_TIMEOUT, run_zk, run_zk_with_input, spawn_zk_with_stdin, wait_for_line,
    wait_for_output,
};

#[tokio::test]
async fn all_lines_run_in_order_in_one_session() {
    let server = TestServer::start().await.unwrap();
    let lines =
        "create -e /mine 'two words'\nget /mine\nls /\n\nredo 1\ngetEphemerals\nquit\nls /\n";
    let run = run_zk_with_input(&server, &[], lines).await;
    assert_eq!(
        run.text(),
        "Created /mine\ntwo words\n[mine, zookeeper]\ntwo words\n[/mine]\n"
    );
}

#[tokio::test]
async fn history_prints_the_last_lines_with_numbers_from_zero() {
    let server = TestServer::start().await.unwrap();
    let run = run_zk_with_input(&server, &[], "version\nhistory\nredo 7\nredo 0\nhistory\n").await;
    let version = format!("ZooKeeper CLI version: {}\n", env!("CARGO_PKG_VERSION"));
    let first = "0 - version\n1 - history\n";
    let expected = format!("{version}{first}{version}{first}2 - version\n3 - history\n");
    assert_eq!(run.out, expected);
    assert!(run.err.contains("the history has no line 7"), "{}", run.err);
}

#[tokio::test]
async fn help_is_printed_once() {
    let server = TestServer::start().await.unwrap();
    for line in ["help\n", "help get\n", "get --help\n"] {
        let run = run_zk_with_input(&server, &[], line).await;
        assert_eq!(run.text().matches("Usage:").count(), 1, "{}", run.out);
    }
}

#[tokio::test]
async fn watches_are_printed_and_removed() {
    let server = TestServer::start().await.unwrap();
    let lines = "create /a 1\nget -w /a\nstat -w /a\naddWatch -m persistent /a\n\
        removewatches -p /a\nremovewatches -d /a\nremovewatches /a\nprintwatches\n";
    let run = run_zk_with_input(&server, &["--json"], lines).await;
    // The last removal finds no watch. printwatches still runs.
    assert_eq!(run.code, Some(1), "{}", run.err);
    assert_eq!(run.err.matches("No such watcher").count(), 1, "{}", run.err);
    let expected = "{\"message\":\"printwatches is on\"}\n";
    assert!(run.out.ends_with(expected), "{}", run.out);
}

#[tokio::test]
async fn events_are_printed_before_a_watch_or_the_shell_ends() {
    let server = TestServer::start().await.unwrap();
    run_zk(&server, "create /a").await.text();
    let lines = "addWatch /a\nset /a 1\nremovewatches /a\nget -w /a\nset /a 2\n";
    for end in ["", "close\n", "quit\n"].repeat(3) {
        let run = run_zk_with_input(&server, &[], &format!("{lines}{end}")).await;
        let events = run.text().matches("type:NodeDataChanged path:/a").count();
        assert_eq!(events, 2, "{end}: {}", run.out);
        assert!(!run.out.contains("ended"), "{}", run.out);
    }
}

#[tokio::test]
async fn a_closed_session_can_be_opened_again() {
    let server = TestServer::start().await.unwrap();
    let lines = "create -e /mine\nclose\nls /\nconnect\nls /\n";
    let run = run_zk_with_input(&server, &[], lines).await;
    assert_eq!(
        (run.code, &*run.out),
        (Some(2), "Created /mine\n[zookeeper]\n")
    );
    assert!(run.err.contains("Not connected"), "{}", run.err);
}

#[tokio::test]
async fn a_script_returns_the_exit_code_of_its_last_failure() {
    let server = TestServer::start().await.unwrap();
    for (lines, code) in [
        ("get /no\n", 1),
        ("get /no\nnonsense\n", 2),
        ("get /no\nls /\n", 1),
        ("ls /\n", 0),
    ] {
        let run = run_zk_with_input(&server, &[], lines).await;
        assert_eq!(run.code, Some(code), "{lines}: {}", run.err);
    }
}

#[tokio::test]
async fn the_shell_reports_a_lost_server_and_waits_for_a_limited_time() {
    let mut server = TestServer::start().await.unwrap();
    for (timeout, comes_back) in [("--timeout=20s", true), (SHORT_REQUEST_TIMEOUT, false)] {
        let (mut shell, mut lines) = spawn_zk_with_stdin(&server, &[timeout]);
        let mut out = BufReader::new(shell.stdout.take().unwrap()).lines();
        let mut err = BufReader::new(shell.stderr.take().unwrap()).lines();
        // The shell runs its first line when it has a session.
        lines.write_all(b"version\n").await.unwrap();
        out.next_line().await.unwrap();
        server.stop().await.unwrap();
        lines.write_all(b"ls /\n").await.unwrap();
        drop(lines);
        if comes_back {
            wait_for_line(&mut err, "connection lost").await;
            server.resume().await.unwrap();
            assert_eq!(out.next_line().await.unwrap().unwrap(), "[zookeeper]");
        }
        assert_eq!(
            wait_for_output(shell).await.code,
            Some(if comes_back { 0 } else { 3 })
        );
    }
}

#[tokio::test]
async fn a_script_continues_after_a_wrong_line_and_then_fails() {
    let server = TestServer::start().await.unwrap();
    let script = "\u{feff}# the limits\r\ncreate /v old\r\nset /v \"first\r\nget /v\r\n# done\r\n";
    let run = run_zk_with_input(&server, &[], script).await;
    assert_eq!((run.code, &*run.out), (Some(2), "Created /v\nold\n"));
    assert_eq!(run.err.lines().count(), 1, "{}", run.err);
}

#[tokio::test]
async fn a_habit_of_an_older_shell_gets_a_hint() {
    let server = TestServer::start().await.unwrap();
    for (line, hint) in [
        ("rmr /a", "deleteall /a"),
        ("delete /a 0", "-v 0"),
        ("set /a data 3", "-v 3"),
        ("set /a", "--file"),
        ("jobs put --delay 60 /jobs 1", "60s"),
    ] {
        let run = run_zk(&server, line).await;
        assert_eq!(run.code, Some(2), "{line}");
        assert!(run.err.contains(hint), "{line}: {}", run.err);
    }
}
