//! Recipes pause after temporary errors, and give up a request that closes every connection.

use std::num::NonZeroUsize;
use std::time::{Duration, Instant};

use zk_client::ErrorKind;
use zk_recipes::{
    Error, LeaderLatch, PersistentNode, Queue, Registry, Result, ServiceInstance, WorkerIds,
};
use zk_testkit::{ErrorCode, OpCode, TestServer};

use crate::common::{ProxiedClient, or_timeout, start_server, start_with_proxied_clients};

/// Answers the next `count` requests for `op` with an error. `work` must pause between them and
/// then succeed. A slow machine only makes the pauses longer.
async fn expect_retry_pauses<T>(
    client: &ProxiedClient,
    (count, op, error): (usize, OpCode, ErrorCode),
    work: impl Future<Output = Result<T>>,
) -> T {
    let faults = (0..count).map(|_| client.proxy.inject_error(op, error));
    let faults = faults.collect::<Vec<_>>();
    let start = Instant::now();
    let output = or_timeout(work).await.unwrap();
    // Seven pauses of the client, from 5 ms to 50 ms, each shortened by at most half.
    assert!(start.elapsed() >= Duration::from_millis(110), "{op:?}");
    for fault in faults {
        or_timeout(fault.wait_until_triggered()).await;
    }
    output
}

/// Each attempt to hold a fixed name creates two znodes, so these are seven attempts.
const THROTTLED_CREATES: (usize, OpCode, ErrorCode) =
    (14, OpCode::CREATE2, ErrorCode::THROTTLED_OP);

/// The outcome is unknown after this error, so a retrying handle does not repeat the write.
const fn timeout_faults(op: OpCode) -> (usize, OpCode, ErrorCode) {
    (7, op, ErrorCode::OPERATION_TIMEOUT)
}

#[tokio::test]
async fn a_persistent_node_pauses_after_temporary_errors() {
    let server = start_server().await;
    let earlier = ProxiedClient::connect(&server).await;
    earlier.zk.create("/taken", "").ephemeral().await.unwrap();
    let create_node = async |path, faults| {
        let client = ProxiedClient::connect(&server).await;
        let present = async { PersistentNode::new(&client.zk, path, "").ready().await };
        expect_retry_pauses(&client, faults, present).await;
    };
    tokio::join!(
        create_node("/taken", timeout_faults(OpCode::MULTI)),
        create_node("/free", (45, OpCode::CREATE2, ErrorCode::THROTTLED_OP))
    );
}

#[tokio::test]
async fn a_worker_pauses_after_temporary_errors() {
    let (_server, [client]) = start_with_proxied_clients().await;
    let ids = WorkerIds::new(&client.zk, "/ids");
    drop(expect_retry_pauses(&client, THROTTLED_CREATES, ids.acquire()).await);
}

#[tokio::test]
async fn a_consumer_pauses_after_temporary_errors() {
    let (_server, [client]) = start_with_proxied_clients().await;
    let queue = Queue::new(&client.zk, "/q");
    queue.put("1").await.unwrap();
    let next = async { queue.deliveries().next().await.unwrap() };
    let delivery = expect_retry_pauses(&client, THROTTLED_CREATES, next).await;
    expect_retry_pauses(&client, timeout_faults(OpCode::MULTI), delivery.ack()).await;
}

/// Starts a server that closes the connection if a request contains the returned text.
async fn start_server_with_small_frames() -> (TestServer, String) {
    let bytes_max = NonZeroUsize::new(4096).unwrap();
    let server = TestServer::start_with(move |config| config.limits.frame_bytes_max = bytes_max);
    (server.await.unwrap(), "x".repeat(2 * bytes_max.get()))
}

fn expect_connection_loss(error: &Error) {
    let is_lost =
        matches!(error, Error::Client(error) if error.kind() == ErrorKind::ConnectionLoss);
    assert!(is_lost, "{error}");
}

#[tokio::test]
async fn a_persistent_node_reports_data_that_closes_every_connection() {
    let (server, long) = start_server_with_small_frames().await;
    let client = ProxiedClient::connect(&server).await;
    let created = PersistentNode::new(&client.zk, "/created", long.clone());
    expect_connection_loss(&or_timeout(created.ready()).await.unwrap_err());
    let changed = PersistentNode::new(&client.zk, "/changed", "");
    or_timeout(changed.ready()).await.unwrap();
    expect_connection_loss(&or_timeout(changed.set(long)).await.unwrap_err());
    for node in [created, changed] {
        or_timeout(node.set("short")).await.unwrap();
        or_timeout(node.leave()).await.unwrap();
    }
    server.expect_only_nodes(&[]).await.unwrap();
}

#[tokio::test]
async fn a_candidate_gives_up_an_id_that_closes_every_connection() {
    let (server, long) = start_server_with_small_frames().await;
    let client = ProxiedClient::connect(&server).await;
    let mut roles = LeaderLatch::new(&client.zk, "/election", long).roles();
    or_timeout(roles.next()).await.unwrap().unwrap();
    expect_connection_loss(&or_timeout(roles.next()).await.unwrap().unwrap_err());
}

#[tokio::test]
async fn a_registry_gives_up_an_update_that_closes_every_connection() {
    let (server, long) = start_server_with_small_frames().await;
    let client = ProxiedClient::connect(&server).await;
    let registry: Registry = Registry::new(&client.zk, "/services");
    let instance = ServiceInstance::new("web", "1");
    registry.publish(instance).await.unwrap();
    let update = registry.update("web", "1", |web| web.address = Some(long.clone()));
    expect_connection_loss(&or_timeout(update).await.unwrap_err());
}
