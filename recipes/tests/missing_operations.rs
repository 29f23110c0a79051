//! A server that lacks operations causes a clear error.

use std::time::Duration;

use zk_client::ErrorKind;
use zk_recipes::{Error, Mutex, Queue, TreeCache, TtlNode};
use zk_testkit::OpCode;

use crate::common::{ProxiedClient, or_timeout, start_server, use_test_runtime};

#[tokio::test]
async fn recipes_report_a_server_before_3_6() {
    let server = start_server().await;
    let old = ProxiedClient::connect(&server).await;
    old.proxy
        .reject_as_unimplemented([OpCode::CREATE2, OpCode::ADD_WATCH]);
    let errors = [
        or_timeout(Mutex::new(&old.zk, "/lock").lock()).await.err(),
        or_timeout(Queue::new(&old.zk, "/q").put("1")).await.err(),
        or_timeout(TreeCache::new(&old.zk, "/t").ready())
            .await
            .err(),
    ];
    for error in errors {
        assert_eq!(error.unwrap().kind(), Some(&ErrorKind::ServerTooOld));
    }
}

#[tokio::test]
async fn a_ttl_node_can_be_ephemeral_instead() {
    use_test_runtime();
    let server = start_server().await;
    let old = ProxiedClient::connect(&server).await;
    old.proxy.reject_as_unimplemented([OpCode::CREATE_TTL]);
    let ttl = Duration::from_secs(60);
    let refused = or_timeout(TtlNode::create(&old.zk, "/a", "1", ttl)).await;
    assert!(
        matches!(refused, Err(Error::Client(error)) if error.kind() == ErrorKind::Unimplemented)
    );
    old.wait_for_replies().await;
    let node = or_timeout(TtlNode::create_or_ephemeral(&old.zk, "/a", "1", ttl)).await;
    let node = node.unwrap();
    assert!(node.is_ephemeral());
    assert_eq!(old.zk.get("/a").await.unwrap().data, "1");
    drop(node);
    server.expect_only_nodes(&[]).await.unwrap();
}
