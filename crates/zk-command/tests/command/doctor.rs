//! The text of `zk doctor`. `tests/e2e/doctor.rs` has the sick ensembles.

use tokio::io::{AsyncReadExt as _, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use zk_proto::{ErrorCode, OpCode};
use zk_startup::config::FourLetterWords;
use zk_testkit::FaultProxy;

use super::*;

#[tokio::test]
async fn checks_that_cannot_run_are_named_and_do_not_change_the_exit_code() {
    let server = TestServer::start_with(|config| {
        config.client_port.four_letter_words = FourLetterWords::default();
    });
    let run = run_zk(&server.await.unwrap(), "doctor").await;
    let text = run.text();
    assert!(
        text.contains("skipped (durability, file_system, "),
        "{text}"
    );
    assert_eq!(text.matches("Add mntr to 4lw").count(), 1, "{text}");
    let passed = text.lines().find(|line| line.starts_with("passed: leader"));
    assert!(!passed.unwrap().contains("durability"), "{text}");
    assert!(
        text.ends_with("Problems: 0. Warnings: 1. Skipped checks: 24.\n"),
        "{text}"
    );
}

#[tokio::test]
async fn a_problem_comes_first_and_changes_the_exit_code() {
    let server = TestServer::start().await.unwrap();
    let run = run_zk(&server, "doctor").await;
    let expected = format!("problem (durability): {}: forceSync=no", server.address());
    assert!(run.out.starts_with(&expected), "{}", run.out);
    assert_eq!(run.code, Some(1));
}

#[tokio::test]
async fn two_names_of_one_server_are_no_split() {
    let server = TestServer::start().await.unwrap();
    let address = server.address();
    let port = server.address().port();
    let names = format!("{address},localhost:{port}");
    let run = run_zk_with_args(&server, &["--server", &names, "ensemble"]).await;
    assert_eq!(run.text().matches("standalone").count(), 1, "{}", run.out);
}

/// ZooKeeper 3.4 has no `/zookeeper/config`, and no membership in `conf`.
#[tokio::test(flavor = "multi_thread")]
async fn a_server_without_the_config_znode_has_an_unknown_membership() {
    let server = TestServer::start().await.unwrap();
    let proxy = FaultProxy::start(server.address()).await.unwrap();
    let follower = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = follower.local_addr().unwrap().to_string();
    let sessions = proxy.address();
    tokio::spawn(async move {
        loop {
            let (mut client, _) = follower.accept().await.unwrap();
            let mut start = [0; 4];
            client.read_exact(&mut start).await.unwrap();
            if start.iter().all(u8::is_ascii_lowercase) {
                let answer = b"Zxid: 0x100000002\nMode: follower\n";
                client.write_all(answer).await.unwrap();
            } else {
                let mut session = TcpStream::connect(sessions).await.unwrap();
                session.write_all(&start).await.unwrap();
                tokio::spawn(async move { copy_bidirectional(&mut client, &mut session).await });
            }
        }
    });
    let read = proxy.inject_error(OpCode::GET_DATA, ErrorCode::NO_NODE);
    let run = run_zk_with_args(&server, &["--server", &address, "ensemble"]).await;
    run.assert_exit(0, "the server does not report its membership");
    read.wait_until_triggered().await;

    let _read = proxy.inject_error(OpCode::GET_ACL, ErrorCode::NO_NODE);
    let run = run_zk_with_args(&server, &["--server", &address, "doctor"]).await;
    assert!(
        run.out.contains("does not report its membership"),
        "{}",
        run.out
    );
    assert!(!run.out.contains("no session"), "{}", run.out);
}
