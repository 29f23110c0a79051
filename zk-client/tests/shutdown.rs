//! A client that ends without `close` still closes its session.

use std::time::Duration;

use zk_client::{Client, ErrorKind, SessionEnd, State};
use zk_testkit::TestServer;

/// Runs `work` with a client on another runtime, and drops that runtime.
async fn run_and_shut_down<T: Send + 'static>(
    server: &TestServer,
    work: impl AsyncFnOnce(Client) -> T + Send + 'static,
) -> T {
    let builder = Client::builder().servers(server.connect_string());
    let client = builder.session_timeout(Duration::from_secs(40));
    let run = move || {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_all().build().unwrap();
        let connect = client.runtime(runtime.handle().clone()).connect();
        runtime.block_on(async { work(connect.await.unwrap()).await })
    };
    tokio::task::spawn_blocking(run).await.unwrap()
}

#[tokio::test]
async fn dropping_the_last_handle_closes_the_session() {
    let server = TestServer::start().await.unwrap();
    drop(server.client().await.unwrap());
    server.expect_no_sessions().await.unwrap();
}

#[tokio::test]
async fn the_end_of_the_runtime_closes_the_session_and_ends_all_waits() {
    let server = TestServer::start().await.unwrap();
    let work = async |zk: Client| (zk.watch("/").await.unwrap(), zk.states(), zk);
    let (mut events, mut states, zk) = run_and_shut_down(&server, work).await;
    assert_eq!(zk.session().ended().await, SessionEnd::Closed);
    assert_eq!(states.next().await.unwrap().to, State::Closed);
    events.next().await.unwrap().unwrap_err();
    let read = zk.get("/").await.unwrap_err();
    let create = zk.create("/a", "").ephemeral().await.unwrap_err();
    for error in [read, create, zk.live_session().await.unwrap_err()] {
        assert_eq!(error.kind(), ErrorKind::Closed);
        let text = error.to_string();
        assert!(text.contains("the runtime of the client"), "{text}");
    }
    server.expect_no_sessions().await.unwrap();
}

#[tokio::test]
async fn a_client_that_was_closed_before_the_end_of_its_runtime_does_not_name_the_runtime() {
    let server = TestServer::start().await.unwrap();
    let work = async |zk: Client| {
        let _report = zk.close(Duration::MAX).await;
        zk
    };
    let zk = run_and_shut_down(&server, work).await;
    let error = zk.get("/").await.unwrap_err();
    assert_eq!(error.to_string(), r#"getData "/": the client is closed"#);
}

#[tokio::test]
async fn unwritten_requests_and_unread_replies_do_not_keep_the_session_open() {
    let server = TestServer::start().await.unwrap();
    let work = async |zk: Client| {
        let first = zk.get("/").submit();
        for _ in 0..12 {
            drop(zk.get("/").submit());
            drop(zk.set("/missing", vec![0; 500_000]).submit());
        }
        first.await.unwrap();
    };
    run_and_shut_down(&server, work).await;
    server.expect_no_sessions().await.unwrap();
}

#[tokio::test]
async fn a_detached_session_outlives_the_runtime() {
    let server = TestServer::start().await.unwrap();
    let token = run_and_shut_down(&server, async |zk| zk.detach(Duration::MAX).await).await;
    let builder = Client::builder().servers(server.connect_string());
    let zk = builder.resume(token.unwrap()).connect().await.unwrap();
    zk.session().sync("/").await.unwrap();
}
