//! Tracing spans for waits and terms. The subscriber is global in the process, so no other unit
//! test may take a lock.

use tracing_subscriber::fmt::format::FmtSpan;
use zk_testkit::{OpCode, TestServer};

use crate::Mutex;

#[tokio::test]
async fn a_wait_and_a_term_are_spans() {
    let log_file = tempfile::NamedTempFile::new().unwrap();
    let read_log = || std::fs::read_to_string(&log_file).unwrap();
    tracing_subscriber::fmt()
        .with_max_level(tracing::Level::DEBUG)
        .with_span_events(FmtSpan::CLOSE)
        .with_ansi(false)
        .with_writer(std::sync::Mutex::new(log_file.reopen().unwrap()))
        .init();

    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    let guard = Mutex::new(&zk, "/lock").lock().await.unwrap();
    server.expire_session(zk.session().id()).await.unwrap();
    guard.lost().await;

    // No code joins the task that ends the span, so wait for its output.
    let path = guard.path();
    let token = guard.token();
    let term = format!("term{{zk.path={path:?} zk.token={token}}}");
    while !read_log().contains(&format!("{term}: zk_recipes: close")) {
        tokio::task::yield_now().await;
    }
    let log = read_log();
    let wait_closed = r#"wait{zk.path="/lock"}: zk_recipes: close"#;
    let lost = format!("{term}: zk_recipes::guard::node_term: lost");
    assert!(log.contains(wait_closed) && log.contains(&lost), "{log}");

    wait_past_the_sequence_limit(&server).await;
    let warnings = read_log().matches("have reached their limit").count();
    assert_eq!(warnings, 1, "a wait warns only once");
}

/// Waits for a lock behind a contender whose sequence number has overflowed, and lists the queue
/// twice.
async fn wait_past_the_sequence_limit(server: &TestServer) {
    let proxy = server.proxy().await.unwrap();
    let zk = zk_testkit::client_builder()
        .servers(proxy.connect_string())
        .connect()
        .await
        .unwrap();
    let holders = [i32::MIN, i32::MIN + 1].map(|seq| format!("/lock/lock-{seq}"));
    zk.ensure("/lock").await.unwrap();
    for holder in &holders {
        zk.create(holder, "").ephemeral().await.unwrap();
    }
    let mutex = Mutex::new(&zk, "/lock");
    let watches = proxy.wait_for_request(OpCode::GET_DATA);
    tokio::spawn(async move { mutex.lock().await });
    watches.await;
    let watches = proxy.wait_for_request(OpCode::GET_DATA);
    zk.delete(&holders[1]).await.unwrap();
    watches.await;
}
