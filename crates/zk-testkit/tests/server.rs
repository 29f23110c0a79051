//! Tests of the test server: restarts, expired sessions, and the list of remaining znodes.

use std::time::Duration;

use zk_proto::{CreateMode, ErrorCode, Request, Response};
use zk_testkit::raw::{self, AsyncRawClient};
use zk_testkit::{Ensemble, Error, TestServer};

async fn create_node(client: &mut AsyncRawClient, path: &str, mode: CreateMode) {
    client.call_ok(raw::create(path, None, mode)).await.unwrap();
}

#[tokio::test]
async fn data_and_sessions_survive_a_restart() {
    let mut server = TestServer::start().await.unwrap();
    let mut raw = AsyncRawClient::connect(server.address()).await.unwrap();
    let session = raw.session().session_id;
    create_node(&mut raw, "/kept", CreateMode::Ephemeral).await;
    let address = server.address();
    server.stop().await.unwrap();
    server.resume().await.unwrap();
    assert_eq!(server.address(), address);
    let mut raw = AsyncRawClient::resume(address, session)
        .await
        .unwrap()
        .unwrap();
    let exists = Request::Exists {
        path: "/kept".into(),
        watch: false,
    };
    assert!(matches!(
        raw.call_ok(exists).await.unwrap(),
        Response::Stat(_)
    ));
}

#[tokio::test]
async fn an_expired_session_loses_its_ephemeral_nodes() {
    let server = TestServer::start().await.unwrap();
    let mut raw = AsyncRawClient::connect(server.address()).await.unwrap();
    create_node(&mut raw, "/gone", CreateMode::Ephemeral).await;
    let session = raw.session().session_id;
    server.expire_session(session).await.unwrap();
    assert!(server.node_paths().await.unwrap().is_empty());
    raw.call(Request::Ping).await.unwrap_err();
    let again = server.expire_session(session).await;
    assert!(matches!(again, Err(Error::SessionOver(id)) if id == raw.session().session_id));
}

#[tokio::test]
async fn the_error_names_the_remaining_nodes_and_watches() {
    let server = TestServer::start().await.unwrap();
    server.expect_only_nodes(&[]).await.unwrap();
    let mut raw = AsyncRawClient::connect(server.address()).await.unwrap();
    create_node(&mut raw, "/a", CreateMode::Persistent).await;
    create_node(&mut raw, "/a/b", CreateMode::Persistent).await;
    server.expect_only_nodes(&["/a", "/a/b"]).await.unwrap();
    let watch = Request::Exists {
        path: "/c".into(),
        watch: true,
    };
    assert_eq!(
        raw.call(watch).await.unwrap().header.err,
        ErrorCode::NO_NODE
    );
    let watch = Request::GetChildren {
        path: "/a".into(),
        watch: true,
    };
    raw.call_ok(watch).await.unwrap();
    assert_eq!(server.watch_count().await.unwrap(), 2);
    let left = server
        .expect_only_nodes_within(Duration::ZERO, &["/a"])
        .await
        .unwrap_err();
    assert_eq!(
        left.to_string(),
        r#"left behind: nodes ["/a/b"], 2 watches"#
    );
}

/// The client resumes its session whenever it is disconnected. So the client and `expire`
/// repeatedly take the session from each other.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_expires_although_its_client_resumes_it() {
    let server = TestServer::start().await.unwrap();
    for _ in 0..30 {
        let zk = server.client().await.unwrap();
        let session = zk.session();
        server.expire_session(session.id()).await.unwrap();
        session.ended().await;
    }
}

/// Each test has its own runtime, which ends with it.
fn run_as_own_test<T>(test: impl Future<Output = T>) -> T {
    tokio::runtime::Runtime::new().unwrap().block_on(test)
}

#[test]
fn a_server_and_an_ensemble_outlive_the_test_that_has_started_them() {
    let mut server = run_as_own_test(TestServer::start()).unwrap();
    let ensemble = run_as_own_test(Ensemble::start(3)).unwrap();
    for path in ["/first", "/second"] {
        run_as_own_test(async {
            for zk in [server.client().await, ensemble.client().await] {
                zk.unwrap().create(path, "").await.unwrap();
            }
            server.stop().await.unwrap();
            server.resume().await.unwrap();
        });
    }
}
