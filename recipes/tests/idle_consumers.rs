//! Idle consumers of a queue: the bytes of an item, failed consumers, and bursts.
//!
//! The clock advances only when a test says so. So a slow machine wakes no further consumer.

use std::time::{Duration, SystemTime};

use futures::future::join_all;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::advance;
use zk_client::{Acl, Client, Id, Perms};
use zk_recipes::queue::Items;
use zk_recipes::{DelayQueue, Queue};
use zk_testkit::{ErrorCode, OpCode};

use crate::common::clock::{freeze_clock, start_server_on_real_clock};
use crate::common::{ProxiedClient, or_timeout, run_until_blocked, start_with_client};
use crate::extensions::body_bytes;

const LINE: &str = "/.zk-markers/idle|q";

/// Longer than the head start of the consumers outside the line.
const STEP: Duration = Duration::from_millis(50);

#[tokio::test(start_paused = true)]
async fn the_bytes_of_an_item_do_not_depend_on_the_backlog() {
    expect_flat_bytes((4, 100), (4, 1000)).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long: cargo xtask test slow"]
async fn the_bytes_of_an_item_hardly_depend_on_the_number_of_consumers() {
    expect_flat_bytes((20, 0), (200, 0)).await;
}

/// Each load is a number of consumers, and a number of items that are not due.
async fn expect_flat_bytes(small: (usize, usize), large: (usize, usize)) {
    let _clock = freeze_clock();
    for has_claims in [false, true] {
        let small = measure_item_bytes(small, has_claims).await;
        let large = measure_item_bytes(large, has_claims).await;
        assert!(
            large <= 15_000 && 2 * large <= 3 * small,
            "{small} and {large} bytes"
        );
    }
}

/// Returns the bytes of all consumers for one item, with one item in 10 s.
async fn measure_item_bytes((consumers, backlog): (usize, usize), has_claims: bool) -> usize {
    const ITEMS: usize = 5;
    let server = start_server_on_real_clock().await;
    let producer = ProxiedClient::connect(&server).await;
    let delayed = DelayQueue::new(&producer.zk, "/q");
    let tomorrow = SystemTime::now() + Duration::from_secs(86_400);
    delayed
        .put_all(vec![(tomorrow, ""); backlog])
        .await
        .unwrap();

    let (done_sender, mut done) = mpsc::unbounded_channel();
    let mut tasks = JoinSet::new();
    let mut clients = Vec::new();
    for length in 1..=consumers {
        let client = ProxiedClient::connect(&server).await;
        let queue = Queue::new(&client.zk, "/q");
        tasks.spawn(consume(queue, has_claims, done_sender.clone()));
        wait_for_line_length(&client.zk, length).await;
        clients.push(client);
    }

    settle(&clients).await;
    let before = sum_bytes(&clients);
    for item in 0..ITEMS {
        match backlog {
            0 => Queue::new(&producer.zk, "/q").put("").await.unwrap(),
            _ => delayed.put_after(Duration::ZERO, "").await.unwrap(),
        }
        // Later items go to the same consumer without a delay.
        if item == 0 {
            settle(&clients).await;
            advance(STEP).await;
        }
        or_timeout(done.recv()).await.unwrap();
        settle(&clients).await;
        advance(Duration::from_secs(10)).await;
    }
    (sum_bytes(&clients) - before) / ITEMS
}

async fn consume(queue: Queue, has_claims: bool, done: mpsc::UnboundedSender<()>) {
    let mut items = queue.items();
    let mut deliveries = queue.deliveries();
    loop {
        if has_claims {
            let delivery = deliveries.next().await.unwrap().unwrap();
            delivery.ack().await.unwrap();
        } else {
            items.next().await.unwrap().unwrap();
        }
        done.send(()).unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn frozen_consumers_delay_an_item_by_less_than_two_seconds() {
    let _clock = freeze_clock();
    for (sessions, consumers_per_session) in [(1, 1), (2, 15), (15, 1)] {
        let server = start_server_on_real_clock().await;
        let mut clients = join_all((0..=sessions).map(|_| ProxiedClient::connect(&server))).await;
        let mut consumers = Vec::new();
        for client in &clients {
            for _ in 0..consumers_per_session {
                consumers.push(join_line(&client.zk, consumers.len() + 1).await);
            }
        }
        let survivor = clients.pop().unwrap();
        let _frozen = Vec::from_iter(clients.iter().map(ProxiedClient::isolate));
        expect_item_in_time(survivor, consumers.pop().unwrap()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_turns_of_consumers_that_are_not_polled_do_not_add_up() {
    let _clock = freeze_clock();
    let server = start_server_on_real_clock().await;
    let client = ProxiedClient::connect_without_extensions(&server).await;
    let mut consumers = Vec::new();
    for length in 1..=50 {
        consumers.push(join_line(&client.zk, length).await);
    }
    expect_item_in_time(client, consumers.pop().unwrap()).await;
}

/// Puts an item. The consumer must get it although only 1.5 s pass.
async fn expect_item_in_time(client: ProxiedClient, mut consumer: Items) {
    Queue::new(&client.zk, "/q").put("1").await.unwrap();
    for _ in 0..30 {
        settle(std::slice::from_ref(&client)).await;
        advance(STEP).await;
    }
    assert_eq!(or_timeout(consumer.next()).await.unwrap().unwrap(), "1");
}

#[tokio::test(start_paused = true)]
async fn a_burst_wakes_one_consumer_for_each_item_at_once() {
    let _clock = freeze_clock();
    let server = start_server_on_real_clock().await;
    let clients = ProxiedClient::connect_many::<1>(&server).await;
    let zk = &clients[0].zk;
    let mut consumers = Vec::new();
    for length in 1..=40 {
        consumers.push(join_line(zk, length).await);
    }
    Queue::new(zk, "/q").put_all([""; 30]).await.unwrap();
    settle(&clients).await;
    advance(STEP).await;
    for consumer in consumers.iter_mut().take(30) {
        or_timeout(consumer.next()).await.unwrap().unwrap();
    }
    assert_eq!(zk.children(LINE).await.unwrap().names.len(), 10);
}

#[tokio::test(start_paused = true)]
async fn a_consumer_that_cannot_use_the_line_watches_the_items() {
    let _clock = freeze_clock();
    let predecessor = format!("{LINE}/other-0000000000");
    for forbidden in [LINE, &predecessor] {
        let server = start_server_on_real_clock().await;
        let clients = ProxiedClient::connect_many::<1>(&server).await;
        let zk = &clients[0].zk;
        zk.ensure(&predecessor).await.unwrap();
        let acl = [Acl::new(Perms::ADMIN, Id::anyone())];
        zk.set_acl(forbidden, acl).await.unwrap();

        let queue = Queue::new(zk, "/q");
        let mut items = queue.items();
        let mut bytes = [0; 4];
        for sum in &mut bytes {
            assert!(run_until_blocked(zk, items.next()).await.is_none());
            *sum = sum_bytes(&clients);
        }
        assert_eq!(bytes[2], bytes[3], "the consumer keeps sending requests");
        queue.put("1").await.unwrap();
        or_timeout(items.next()).await.unwrap().unwrap();
    }
}

#[tokio::test]
async fn each_of_many_tasks_on_one_session_gets_an_item_of_a_missing_queue() {
    let (_server, zk) = start_with_client().await;
    let tasks = (0..200).map(|_| async {
        let queue = Queue::new(&zk, "/app/q");
        let mut deliveries = queue.deliveries();
        let (delivery, put) = tokio::join!(deliveries.next(), queue.put(""));
        put.unwrap();
        delivery.unwrap().unwrap().ack().await.unwrap();
    });
    or_timeout(join_all(tasks)).await;
}

#[tokio::test]
async fn a_take_that_loses_its_listed_child_returns_to_the_single_request() {
    let (server, zk) = start_with_client().await;
    let client = ProxiedClient::connect(&server).await;
    Queue::new(&zk, "/q").put_all(["1", "2"]).await.unwrap();
    client.zk.take("/q", "queue-").await.unwrap();
    let proxy = &client.proxy;
    let _refusal = proxy.inject_error(OpCode::MULTI, ErrorCode::QUOTA_EXCEEDED);
    let _race = proxy.inject_error(OpCode::GET_DATA, ErrorCode::NO_NODE);
    assert_eq!(client.zk.take("/q", "queue-").await.unwrap().len(), 1);
    assert_eq!(client.count_requests(OpCode::GET_CHILDREN2), 1);
}

/// Returns a consumer that waits at this position of the line. Nobody polls the consumer.
async fn join_line(zk: &Client, position: usize) -> Items {
    let mut items = Queue::new(zk, "/q").items();
    tokio::select! {
        item = items.next() => panic!("{item:?}"),
        () = wait_for_line_length(zk, position) => items,
    }
}

async fn wait_for_line_length(zk: &Client, length: usize) {
    let is_shorter = async || {
        let stat = zk.exists(LINE).await.unwrap();
        stat.is_none_or(|stat| usize::try_from(stat.num_children).unwrap() < length)
    };
    or_timeout(async { while is_shorter().await {} }).await;
}

/// Waits until the clients have received all events, and send no further requests.
async fn settle(clients: &[ProxiedClient]) {
    loop {
        let before = sum_bytes(clients);
        for _ in 0..2 {
            join_all(clients.iter().map(ProxiedClient::wait_for_replies)).await;
        }
        if sum_bytes(clients) == before {
            return;
        }
    }
}

/// The bytes so far, without those of the syncs with which the tests wait.
fn sum_bytes(clients: &[ProxiedClient]) -> usize {
    let frames = clients.iter().flat_map(|client| client.proxy.frames());
    frames
        .filter(|frame| !frame.is_request(OpCode::SYNC) && !frame.is_reply(OpCode::SYNC))
        .map(|frame| body_bytes(&frame))
        .sum()
}
