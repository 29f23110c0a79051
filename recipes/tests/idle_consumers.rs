//! Idle consumers of a queue: the bytes of an item, and of no item.
//!
//! The clock advances only when a test says so. So a slow machine lets no further consumer claim.

use std::future::{pending, ready};
use std::time::{Duration, SystemTime};

use futures::future::{join_all, try_join_all};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, advance};
use zk_client::Client;
use zk_recipes::{DelayQueue, Job, JobQueue, Queue};
use zk_testkit::{ErrorCode, OpCode};

use crate::common::clock::{freeze_clock, start_server_on_real_clock};
use crate::common::{ProxiedClient, or_timeout, start_with_client};
use crate::extensions::body_bytes;

/// Each event contains the path, so it has a usual length.
const JOBS_PATH: &str = "/jobs/resize";

/// The consumers whose delays end within one step collide, as if a claim took this long.
const STEP: Duration = Duration::from_millis(5);

#[tokio::test(start_paused = true)]
async fn the_bytes_of_an_item_do_not_depend_on_the_backlog() {
    let _clock = freeze_clock();
    for way in [ConsumeWay::Items, ConsumeWay::Deliveries] {
        let bytes = measure_bytes(4, 1000, way).await;
        assert!(bytes.per_item <= 4000, "{bytes:?}");
        assert_eq!(bytes.per_idle_second, 0, "{way:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_bytes_of_a_job_do_not_depend_on_the_delayed_jobs() {
    let _clock = freeze_clock();
    let bytes = measure_bytes(4, 1000, ConsumeWay::Jobs).await;
    assert!(bytes.per_item <= 4000, "{bytes:?}");
    assert!(bytes.per_idle_second <= 4 * 200, "{bytes:?}");
}

#[tokio::test(start_paused = true)]
#[ignore = "long: cargo xtask test slow"]
async fn two_hundred_idle_sessions_stay_within_their_budget() {
    let _clock = freeze_clock();
    for way in [ConsumeWay::Items, ConsumeWay::Deliveries, ConsumeWay::Jobs] {
        let bytes = measure_bytes(200, 0, way).await;
        assert!(bytes.per_item <= 100_000, "{bytes:?}");
        assert!(bytes.per_idle_second <= 200 * 200, "{bytes:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_consumer_that_is_alone_needs_no_time_for_a_new_item() {
    let _clock = freeze_clock();
    for way in [ConsumeWay::Items, ConsumeWay::Deliveries, ConsumeWay::Jobs] {
        let server = start_server_on_real_clock().await;
        let [client] = ProxiedClient::connect_many(&server).await;
        let (done_sender, mut done) = mpsc::unbounded_channel();
        let watches = client.proxy.wait_for_request(OpCode::ADD_WATCH);
        let mut tasks = JoinSet::new();
        tasks.spawn(consume(client.zk.clone(), way, done_sender));
        or_timeout(watches).await;
        for _ in 0..5 {
            settle(std::slice::from_ref(&client)).await;
            match way {
                ConsumeWay::Jobs => {
                    _ = JobQueue::new(&client.zk, JOBS_PATH).put(&()).await.unwrap()
                }
                _ => Queue::new(&client.zk, "/q").put("").await.unwrap(),
            }
            or_timeout(done.recv()).await.unwrap();
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ConsumeWay {
    Items,
    Deliveries,
    Jobs,
}

/// The bytes of all consumers.
#[derive(Debug)]
struct ConsumerBytes {
    per_item: usize,
    per_idle_second: usize,
}

/// `backlog` is the number of items that are not due.
async fn measure_bytes(consumers: usize, backlog: usize, way: ConsumeWay) -> ConsumerBytes {
    const ITEMS: usize = 5;
    const IDLE_SECONDS: usize = 60;
    let server = start_server_on_real_clock().await;
    let producer = ProxiedClient::connect(&server).await;
    let delayed = DelayQueue::new(&producer.zk, "/q");
    let tomorrow = SystemTime::now() + Duration::from_secs(86_400);
    // A consumer counts on from the server's clock with the frozen one, so it is behind real time.
    let yesterday = SystemTime::now() - Duration::from_secs(86_400);
    let jobs = JobQueue::new(&producer.zk, JOBS_PATH);
    if way == ConsumeWay::Jobs {
        let puts = (0..backlog).map(|_| jobs.put_at(tomorrow, &()));
        try_join_all(puts).await.unwrap();
    } else {
        let items = vec![(tomorrow, ""); backlog];
        delayed.put_all(items).await.unwrap();
    }

    let (done_sender, mut done) = mpsc::unbounded_channel();
    let mut tasks = JoinSet::new();
    let mut clients = Vec::new();
    for _ in 0..consumers {
        let client = ProxiedClient::connect(&server).await;
        let watches = client.proxy.wait_for_request(OpCode::ADD_WATCH);
        tasks.spawn(consume(client.zk.clone(), way, done_sender.clone()));
        or_timeout(watches).await;
        clients.push(client);
    }

    settle(&clients).await;
    let start = sum_bytes(&clients);
    for _ in 0..ITEMS {
        match backlog {
            _ if way == ConsumeWay::Jobs => _ = jobs.put(&()).await.unwrap(),
            0 => Queue::new(&producer.zk, "/q").put("").await.unwrap(),
            _ => delayed.put_at(yesterday, "").await.unwrap(),
        }
        settle(&clients).await;
        let put_at = Instant::now();
        while done.try_recv().is_err() {
            assert!(put_at.elapsed() < 200 * STEP, "no consumer takes the item");
            advance(STEP).await;
            settle(&clients).await;
        }
        // A consumer that has lost the race may have to wait for a backoff before it cleans up.
        advance(Duration::from_secs(1)).await;
        settle(&clients).await;
    }
    let busy = sum_bytes(&clients);
    for _ in 0..IDLE_SECONDS / 10 {
        advance(Duration::from_secs(10)).await;
        settle(&clients).await;
    }
    ConsumerBytes {
        per_item: (busy - start) / ITEMS,
        per_idle_second: (sum_bytes(&clients) - busy) / IDLE_SECONDS,
    }
}

async fn consume(zk: Client, way: ConsumeWay, done: mpsc::UnboundedSender<()>) {
    if way == ConsumeWay::Jobs {
        let handler = |_: Job<()>| ready(done.send(()).map_err(Into::into));
        let jobs = JobQueue::new(&zk, JOBS_PATH);
        return jobs.run(pending::<()>(), handler).await.unwrap();
    }
    let queue = Queue::new(&zk, "/q");
    let mut items = queue.items();
    let mut deliveries = queue.deliveries();
    loop {
        if way == ConsumeWay::Deliveries {
            let delivery = deliveries.next().await.unwrap().unwrap();
            delivery.ack().await.unwrap();
        } else {
            items.next().await.unwrap().unwrap();
        }
        done.send(()).unwrap();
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
