//! Full hard quotas. The conformance suite checks the removal and the release of each recipe; these
//! tests cover the calls that it does not make.

use std::time::Duration;

use zk_client::{Client, ErrorKind, Outcome};
use zk_recipes::queue::Delivery;
use zk_recipes::tasks::{Task, TaskPoolOptions};
use zk_recipes::{ConfigStore, Queue, TaskPool, TwoPhaseCommit};
use zk_testkit::{OpCode, TestServer};

use crate::common::{
    ProxiedClient, connect_to, or_timeout, start_direct_and_proxied, start_with_client,
    use_test_runtime,
};

/// Sets a hard quota that allows `room` more znodes than `path` has now.
async fn limit_znodes(zk: &Client, path: &str, room: usize) {
    let directory = format!("/zookeeper/quota{path}");
    let limits = format!("{directory}/zookeeper_limits");
    let stats = format!("{directory}/zookeeper_stats");
    zk.ensure(&limits).await.unwrap();
    zk.ensure(&stats).await.unwrap();

    let usage = zk.get(stats).await.unwrap().data;
    let mut fields = str::from_utf8(&usage).unwrap().split(['=', ',']);
    let limit = fields.nth(1).unwrap().parse::<usize>().unwrap() + room;
    let text = format!("count=-1,bytes=-1=;byteHardLimit=-1;countHardLimit={limit}");
    zk.set(limits, text).await.unwrap();
}

/// Connects a client whose chroot is `/app`.
async fn connect_tenant(server: &TestServer) -> Client {
    connect_to(server).await.chroot("/app").unwrap()
}

#[tokio::test]
async fn deliveries_empty_a_queue_whose_own_quota_is_full() {
    let (server, zk) = start_with_client().await;
    let producer = Queue::new(&zk, "/app/q");
    producer.put("1").await.unwrap();
    limit_znodes(&zk, "/app/q", 0).await;
    producer.put("2").await.unwrap_err();

    let tenant = connect_tenant(&server).await;
    let mut deliveries = Queue::new(&tenant, "/q").deliveries();
    let delivery = or_timeout(deliveries.next()).await.unwrap().unwrap();
    delivery.ack().await.unwrap();
    producer.put("2").await.unwrap();
}

#[tokio::test]
async fn batches_of_deliveries_begin_as_soon_as_one_claim_fits() {
    let (server, zk) = start_with_client().await;
    let producer = Queue::new(&zk, "/app/q");
    producer.put_all(["job"; 30]).await.unwrap();
    limit_znodes(&zk, "/app", 0).await;

    let tenant = connect_tenant(&server).await;
    let mut batches = Queue::new(&tenant, "/q").delivery_batches(20);
    let error = or_timeout(batches.next()).await.unwrap().unwrap_err();
    assert_eq!(error.kind(), Some(&ErrorKind::QuotaExceeded));

    // A claim, its marker, an idempotency key, and the two directories.
    limit_znodes(&zk, "/app", 5).await;
    let mut acknowledged = 0;
    while acknowledged < 30 {
        let batch = or_timeout(batches.next()).await.unwrap().unwrap();
        acknowledged += batch.len();
        Delivery::ack_all(batch).await.unwrap();
    }
    assert_eq!(producer.len().await, Ok(0));
}

#[tokio::test]
async fn a_consumer_without_a_key_reports_a_lost_reply() {
    let (_server, zk, client) = start_direct_and_proxied().await;
    Queue::new(&zk, "/app/q").put_all(["1", "2"]).await.unwrap();
    limit_znodes(&zk, "/app", 0).await;

    let _lost = client.proxy.drop_reply(OpCode::MULTI);
    let mut items = Queue::new(&client.zk.chroot("/app").unwrap(), "/q").items();
    let error = or_timeout(items.next()).await.unwrap().unwrap_err();
    assert_eq!(error.outcome(), Outcome::Unknown);
    assert_eq!(or_timeout(items.next()).await.unwrap().unwrap(), "2");
}

#[tokio::test]
async fn a_dropped_stream_waits_for_room_to_put_an_item_back() {
    use_test_runtime();
    let (server, zk) = start_with_client().await;
    let two_items = b"\0\x01\0\x01\x01\0\0\0\x01a\x01\0\0\0\x01b\x02";
    zk.ensure("/q").await.unwrap();
    zk.create("/q/queue-", two_items)
        .sequential()
        .await
        .unwrap();
    let client = ProxiedClient::connect(&server).await;
    let mut items = Queue::new(&client.zk, "/q").items();
    assert_eq!(or_timeout(items.next()).await.unwrap().unwrap(), "a");

    limit_znodes(&zk, "/q", 0).await;
    let first_attempt = client.proxy.wait_for_request(OpCode::MULTI);
    drop(items);
    or_timeout(first_attempt).await;
    client.wait_for_replies().await;

    limit_znodes(&zk, "/q", 1).await;
    let mut items = Queue::new(&zk, "/q").items();
    assert_eq!(or_timeout(items.next()).await.unwrap().unwrap(), "b");
}

#[tokio::test]
async fn a_worker_records_a_deletion_on_a_full_quota() {
    let (server, zk) = start_with_client().await;
    let publisher = TaskPool::new(&zk, "/app/pool");
    publisher.publish("clean", &Task::new("")).await.unwrap();
    zk.create("/app/old", "").await.unwrap();

    let tenant = connect_tenant(&server).await;
    let options = TaskPoolOptions::default().settle(Duration::ZERO);
    let mut tasks = TaskPool::with_options(&tenant, "/pool", options).join("host-1");
    let task = or_timeout(tasks.next()).await.unwrap().unwrap();
    limit_znodes(&zk, "/app", 0).await;
    task.record(tenant.txn().delete("/old"), "1").await.unwrap();
}

#[tokio::test]
async fn a_staged_value_is_withdrawn_on_a_full_quota() {
    let (server, zk) = start_with_client().await;
    let store = ConfigStore::<u32>::new(&zk, "/app/config");
    store.publish(&1).await.unwrap();
    store.stage(&2, 0.5).await.unwrap();
    limit_znodes(&zk, "/app", 0).await;

    let tenant = connect_tenant(&server).await;
    let store = ConfigStore::<u32>::new(&tenant, "/config");
    store.withdraw().await.unwrap();
    zk.create("/app/other", "").await.unwrap();
}

#[tokio::test]
async fn a_site_finishes_a_proposal_on_a_full_quota() {
    let (server, zk) = start_with_client().await;
    let proposer = TwoPhaseCommit::new(&zk, "/app/commit");
    let _proposing = tokio::spawn(async move { proposer.propose("change", ["site"]).await });
    zk.ensure("/app").await.unwrap();

    let tenant = connect_tenant(&server).await;
    let mut proposals = TwoPhaseCommit::new(&tenant, "/commit").join("site");
    let proposal = or_timeout(proposals.next()).await.unwrap().unwrap();
    limit_znodes(&zk, "/app", 0).await;
    proposal.done().await.unwrap();
}

#[tokio::test]
async fn the_first_consumers_empty_a_queue_that_has_filled_the_tree() {
    let server = TestServer::start_with(|config| config.core.memory.tree_bytes = Some(1 << 20))
        .await
        .unwrap();
    let producer = Queue::new(&*connect_to(&server).await, "/q");
    for bytes in [100_000, 10_000, 1_000, 0] {
        while producer.put(vec![0_u8; bytes]).await.is_ok() {}
    }
    let error = producer.put("").await.unwrap_err();
    assert_eq!(error.kind(), Some(&ErrorKind::QuotaExceeded));

    let queue = Queue::new(&*connect_to(&server).await, "/q");
    let delivery = or_timeout(queue.deliveries().next())
        .await
        .unwrap()
        .unwrap();
    or_timeout(queue.items().next()).await.unwrap().unwrap();
    delivery.ack().await.unwrap();
    producer.put("next").await.unwrap();
}

#[tokio::test]
async fn items_empty_a_queue_in_a_tree_above_its_limit() {
    let data = tempfile::tempdir().unwrap();
    let start = |limit| {
        let directory = data.path().to_owned();
        TestServer::start_with(move |config| {
            config.data_dir.clone_from(&directory);
            config.data_log_dir = directory;
            config.core.memory.tree_bytes = Some(limit);
        })
    };
    let mut server = start(4 << 20).await.unwrap();
    let zk = connect_to(&server).await;
    Queue::new(&zk, "/q").put_all(["a", "b"]).await.unwrap();
    for path in ["/large", "/larger"] {
        zk.create(path, vec![0; 900_000]).await.unwrap();
    }
    server.stop().await.unwrap();

    let server = start(1 << 20).await.unwrap();
    let zk = connect_to(&server).await;
    let error = zk.create("/lock", "").ephemeral().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::QuotaExceeded);
    let mut items = Queue::new(&zk, "/q").items();
    for expected in ["a", "b"] {
        assert_eq!(or_timeout(items.next()).await.unwrap().unwrap(), expected);
    }
}
