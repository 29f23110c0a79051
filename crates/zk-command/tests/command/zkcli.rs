//! As the `zkCli.sh` of the image, `zk` prints the lines that scripts expect. The suite `interop`
//! compares a longer script with Apache's own `zkCli.sh`.

use std::process::Stdio;

use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use zk_testkit::TestServer;

use super::{ZkOutput, wait_for_output};

const CONNECTED: &str =
    "\nWATCHER::\n\nWatchedEvent state:SyncConnected type:None path:null zxid: -1\n";

async fn run_zkcli(server: &TestServer, arguments: &str, script: &str) -> ZkOutput {
    let mut command = Command::new(env!("CARGO_BIN_EXE_zk"));
    command.args(["--as-zkcli", "-server", &server.connect_string()]);
    command.args(arguments.split_whitespace());
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.stdin(Stdio::piped()).spawn().unwrap();
    let mut stdin = child.stdin.take().unwrap();
    stdin.write_all(script.as_bytes()).await.unwrap();
    drop(stdin);
    wait_for_output(child).await
}

#[tokio::test]
async fn a_command_has_the_lines_the_streams_and_the_exit_code_of_apache() {
    let server = TestServer::start().await.unwrap();
    let greeting = format!("Connecting to {}\n{CONNECTED}", server.connect_string());
    let closed = CONNECTED.replace("SyncConnected", "Closed");
    let old_watch = "'ls path [watch]' has been deprecated. Please use 'ls [-w] path' instead.\n";
    for (arguments, code, out, err) in [
        ("create /a", 0, "", "Created /a\n"),
        ("get -w /a", 0, "null\n", ""),
        ("create /a x", 1, "", "Node already exists: /a\n"),
        ("create /no/b", 1, "", "Node does not exist: /no/b\n"),
        ("create /a/b x", 0, "", "Created /a/b\n"),
        ("create /a/b/c x", 0, "", "Created /a/b/c\n"),
        ("create /a/d x", 0, "", "Created /a/d\n"),
        ("ls -R /a", 0, "/a\n/a/b\n/a/d\n/a/b/c\n", ""),
        ("ls /a yes", 0, "[b, d]\n", old_watch),
        ("delete /a", 1, "", "Node not empty: /a\n"),
        ("ls a", 1, "", "Path must start with / character\n"),
        ("quit", 0, &closed, ""),
    ] {
        let run = run_zkcli(&server, arguments, "").await;
        assert_eq!(run.out, format!("{greeting}{out}"), "{arguments}");
        assert_eq!(run.err, err, "{arguments}");
        assert_eq!(run.code, Some(code), "{arguments}");
    }
    let unknown = run_zkcli(&server, "ls2 /", "").await;
    unknown.assert_exit(127, "\nCommand not found");
    let no_path = run_zkcli(&server, "ls -R", "").await;
    no_path.assert_exit(1, "<PATH>");
    let extra_word = run_zkcli(&server, "set /a two words", "").await;
    extra_word.assert_exit(1, "too many words");
}

#[tokio::test]
async fn the_last_line_of_a_script_decides_the_exit_code_and_empty_data_is_not_null() {
    let server = TestServer::start().await.unwrap();
    let run = run_zkcli(&server, "", "get /no\ncreate /a \"\"\nget /a\n").await;
    let expected = format!("Welcome to ZooKeeper!\nJLine support is disabled\n{CONNECTED}\n");
    assert!(run.text().ends_with(&expected), "{}", run.out);
    assert_eq!(run.err, "Node does not exist: /no\nCreated /a\n");
}

#[tokio::test]
async fn without_a_server_each_command_reports_a_connection_loss() {
    let mut server = TestServer::start().await.unwrap();
    server.stop().await.unwrap();
    for (arguments, script) in [("ls /a", ""), ("", "ls /a\nquit\n")] {
        let run = run_zkcli(&server, arguments, script).await;
        run.assert_exit(1, "\nKeeperErrorCode = ConnectionLoss for /a\n");
        assert!(!run.out.contains("SyncConnected"), "{}", run.out);
    }
}

#[tokio::test]
async fn a_script_fails_if_its_settings_allow_no_session_but_not_after_its_own_close() {
    let server = TestServer::start().await.unwrap();
    let arguments = "-client-configuration /no/such/file";
    let run = run_zkcli(&server, arguments, "create /a\n").await;
    run.assert_exit(1, "/no/such/file");

    let closed = run_zkcli(&server, "", "close\ncreate /a\n").await;
    assert!(
        closed.text().ends_with("\nNot connected\n"),
        "{}",
        closed.out
    );
}
