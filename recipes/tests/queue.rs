//! Queues: the order of items, several consumers, lost replies, failed consumers and the formats of
//! other libraries.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use futures::FutureExt;
use serde::{Deserialize, Serialize};
use zk_client::{Acl, Client, Id, Json, Perms};
use zk_recipes::queue::{Deliveries, Delivery, Items, QueueFormat, QueueOptions};
use zk_recipes::{DelayQueue, Error, LossReason, PriorityQueue, Queue};
use zk_testkit::{Direction, ErrorCode, OpCode};

use crate::common::clock::{skip_time, start_server_on_real_clock};
use crate::common::{
    LONG_SESSION_TIMEOUT, ProxiedClient, assert_term_lost, client_builder, connect_to,
    next_session, or_timeout, run_until_blocked, start_direct_and_proxied, start_with_client,
    start_with_proxied_clients, use_test_runtime,
};

fn number_queue(zk: &Client, path: &str) -> Queue<u32> {
    let options = QueueOptions::default();
    Queue::with_options(zk, path, options.codec(Json))
}

async fn take_item(items: &mut Items) -> String {
    let item = or_timeout(items.next()).await.unwrap().unwrap();
    String::from_utf8(item.to_vec()).unwrap()
}

async fn next_delivery(deliveries: &mut Deliveries) -> Delivery {
    or_timeout(deliveries.next()).await.unwrap().unwrap()
}

fn in_strict_order() -> QueueOptions {
    QueueOptions::default().backoff(Duration::ZERO)
}

async fn sorted_children(zk: &Client, path: &str) -> Vec<String> {
    let mut names = zk.children(path).await.unwrap().names;
    names.sort();
    names
}

#[zk_testkit::test(check_leaks)]
async fn items_are_taken_in_the_order_of_arrival(zk: Client) {
    let queue = Queue::new(&zk, "/q");
    let mut items = queue.items();
    assert!(items.next().now_or_never().is_none());
    for item in 0..20 {
        queue.put(item.to_string()).await.unwrap();
    }
    for item in 0..20 {
        assert_eq!(take_item(&mut items).await, item.to_string());
    }
    assert!(queue.is_empty().await.unwrap());
    zk.delete("/q").await.unwrap();
}

#[zk_testkit::test(check_leaks)]
async fn an_item_belongs_to_its_consumer_until_it_is_returned(zk: Client) {
    let queue = Queue::with_options(&zk, "/q", in_strict_order());
    for item in ["1", "2", "3"] {
        queue.put(item).await.unwrap();
    }
    let (mut a, mut b) = (queue.deliveries(), queue.deliveries());
    let (first, second) = (next_delivery(&mut a).await, next_delivery(&mut b).await);
    assert_eq!([first.item(), second.item()], ["1", "2"]);
    or_timeout(first.nack()).await.unwrap();
    let again = next_delivery(&mut b).await;
    assert_eq!(again.item(), "1");
    or_timeout(again.ack()).await.unwrap();
    or_timeout(second.nack()).await.unwrap();
    let second = next_delivery(&mut a).await;
    assert_eq!(second.item(), "2");
    or_timeout(second.ack()).await.unwrap();
    let third = next_delivery(&mut a).await;
    or_timeout(third.ack()).await.unwrap();
    assert!(queue.is_empty().await.unwrap());
    zk.delete("/q").await.unwrap();
    zk.delete("/q-claims").await.unwrap();
}

#[tokio::test]
async fn another_consumer_gets_the_item_after_the_session_expires() {
    let (server, zk, client) = start_direct_and_proxied().await;
    let queue = Queue::new(&zk, "/q");
    queue.put("1").await.unwrap();
    let mut lost = Queue::new(&client.zk, "/q").deliveries();
    let old = next_delivery(&mut lost).await;
    let session = client.expire_session(&server).await;
    let new = next_delivery(&mut queue.deliveries()).await;
    assert!(new.token() > old.token());
    next_session(&client.zk, &session).await;
    assert_term_lost(&or_timeout(old.ack()).await);
    or_timeout(new.ack()).await.unwrap();
    queue.put("2").await.unwrap();
    assert_eq!(next_delivery(&mut lost).await.item(), "2");
}

#[tokio::test]
async fn a_consumer_that_takes_too_long_loses_the_item() {
    let server = start_server_on_real_clock().await;
    let client = ProxiedClient::connect(&server).await;
    let timeout = Duration::from_secs(600);
    let options = QueueOptions::default().timeout(timeout);
    let queue = Queue::with_options(&client.zk, "/q", options);
    queue.put("1").await.unwrap();
    let (mut a, mut b) = (queue.deliveries(), queue.deliveries());
    let slow = next_delivery(&mut a).await;
    slow.extend(2 * timeout);
    skip_time(timeout);
    client.wait_for_replies().await;
    assert!(slow.is_held());
    skip_time(timeout);
    assert!(!slow.is_held());
    slow.extend(timeout);
    assert_eq!(or_timeout(slow.lost()).await.reason, LossReason::TimedOut);
    let other = next_delivery(&mut b).await;
    assert_term_lost(&or_timeout(slow.ack()).await);
    or_timeout(other.ack()).await.unwrap();
}

#[tokio::test]
async fn a_consumer_that_stops_polling_does_not_keep_an_item() {
    use_test_runtime();
    let (_server, zk, client) = start_direct_and_proxied().await;
    for steps in 0.. {
        let path = format!("/q{steps}");
        let queue = Queue::new(&zk, &*path);
        queue.put("1").await.unwrap();
        let options = QueueOptions::default().timeout(Duration::from_millis(200));
        let mut idle = Queue::with_options(&client.zk, path, options).deliveries();
        let cancelled = std::pin::pin!(idle.next());
        let Some(()) = client.delay_nth_request(steps, cancelled, async {}).await else {
            break;
        };
        client.wait_for_replies().await;
        let delivery = next_delivery(&mut queue.deliveries()).await;
        delivery.ack().await.unwrap();
    }
}

#[zk_testkit::test(check_leaks)]
async fn producers_wait_while_the_queue_is_full(zk: Client) {
    let queue = Queue::with_options(&zk, "/q", QueueOptions::default().max_items(2));
    queue.put("1").await.unwrap();
    queue.put("2").await.unwrap();
    let waiting = queue.clone();
    let waiting = tokio::spawn(async move { waiting.put("3").await });
    zk.sync("/").await.unwrap();
    assert_eq!(queue.len().await.unwrap(), 2);
    let mut items = queue.items();
    assert_eq!(take_item(&mut items).await, "1");
    or_timeout(waiting).await.unwrap().unwrap();
    assert_eq!(take_item(&mut items).await, "2");
    assert_eq!(take_item(&mut items).await, "3");
    zk.delete("/q").await.unwrap();
}

#[tokio::test]
async fn priorities_and_times_determine_the_order() {
    let (_server, zk) = start_with_client().await;
    for format in [
        QueueFormat::Curator,
        QueueFormat::Kazoo,
        QueueFormat::KazooLocking,
    ] {
        let options = QueueOptions::default().format(format);
        let queue = PriorityQueue::with_options(&zk, format!("/{format:?}"), options);
        for (priority, item) in [(200, "c"), (3, "a"), (200, "d"), (100, "b")] {
            queue.put(priority, item).await.unwrap();
        }
        let mut items = queue.items();
        for item in ["a", "b", "c", "d"] {
            assert_eq!(take_item(&mut items).await, item);
        }
    }
    let delayed = DelayQueue::new(&zk, "/delayed");
    let mut items = delayed.items();
    let (start, delay) = (SystemTime::now(), Duration::from_millis(200));
    delayed.put_after(delay, "later").await.unwrap();
    delayed.put_at(start, "now").await.unwrap();
    assert_eq!(take_item(&mut items).await, "now");
    assert_eq!(take_item(&mut items).await, "later");
    // The name of an item contains whole milliseconds.
    assert!(start.elapsed().unwrap() + Duration::from_millis(1) >= delay);
    let simple = QueueOptions::default().format(QueueFormat::Simple);
    let refused = PriorityQueue::with_options(&zk, "/q", simple)
        .put(1, "")
        .await;
    assert!(matches!(
        refused,
        Err(Error::InvalidArgument {
            name: "priority",
            ..
        })
    ));
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Job {
    number: u32,
}

#[tokio::test]
async fn items_that_cannot_be_decoded_stay_and_block_no_other_item() {
    let (_server, zk) = start_with_client().await;
    let options = in_strict_order();
    let queue = Queue::<Job>::with_options(&zk, "/q", options.codec(Json));
    for number in 0..2 {
        Queue::new(&zk, "/q").put("not a job").await.unwrap();
        queue.put(&Job { number }).await.unwrap();
    }
    let mut deliveries = queue.deliveries();
    let delivery = or_timeout(deliveries.next()).await.unwrap().unwrap();
    assert_eq!(delivery.item(), &Job { number: 0 });
    or_timeout(delivery.ack()).await.unwrap();
    drop(deliveries);
    let item = or_timeout(queue.items().next()).await.unwrap().unwrap();
    assert_eq!(item, Job { number: 1 });
    let left = sorted_children(&zk, "/q").await;
    assert_eq!(left, ["queue-0000000000", "queue-0000000002"]);
}

#[zk_testkit::test(check_leaks)]
async fn a_typed_batch_keeps_its_priorities(zk: Client) {
    let queue = PriorityQueue::with_options(&zk, "/q", QueueOptions::default().codec(Json));
    queue.put(-5, &Job { number: 1 }).await.unwrap();
    let batch = [(3, &Job { number: 3 }), (2, &Job { number: 2 })];
    queue.put_all(batch).await.unwrap();
    let mut items = queue.items();
    for number in 1..=3 {
        let item = or_timeout(items.next()).await.unwrap().unwrap();
        assert_eq!(item, Job { number });
    }
    zk.delete("/q").await.unwrap();
}

/// Four consumers with cut connections and expired sessions. Each item must be acknowledged exactly
/// once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_item_is_acknowledged_once_although_consumers_fail() {
    const ITEMS: usize = 60;
    let (server, zk) = start_with_client().await;
    let queue = Queue::new(&zk, "/q");
    let clients = ProxiedClient::connect_many::<4>(&server).await;
    let done = std::sync::Mutex::new(BTreeMap::<String, usize>::new());
    let consume = async |client: &ProxiedClient| {
        let mut deliveries = Queue::new(&client.zk, "/q").deliveries();
        loop {
            let delivery = deliveries.next().await.unwrap().unwrap();
            let item = String::from_utf8(delivery.item().to_vec()).unwrap();
            if delivery.ack().await.is_ok() {
                *done.lock().unwrap().entry(item).or_default() += 1;
            }
        }
    };
    let produce = async {
        for item in 0..ITEMS {
            queue.put(item.to_string()).await.unwrap();
            let client = &clients[item % clients.len()];
            match item % 10 {
                3 => client.proxy.cut_connections(),
                7 => server
                    .expire_session(client.zk.session().id())
                    .await
                    .unwrap_or_default(),
                _ => {}
            }
        }
        // If a consumer's session expires during the acknowledgement, the consumer may not learn
        // that the item was removed.
        let are_most_done = || done.lock().unwrap().len() >= ITEMS - ITEMS / 10;
        while !(queue.is_empty().await.unwrap() && are_most_done()) {}
    };
    tokio::select! {
        () = or_timeout(produce) => {}
        _ = futures::future::join_all(clients.iter().map(consume)) => {}
    }
    let done = done.into_inner().unwrap();
    assert!(done.values().all(|count| *count == 1), "{done:?}");
}

#[tokio::test]
async fn a_delivery_and_its_acknowledgement_survive_lost_replies() {
    let (_server, [client]) = start_with_proxied_clients().await;
    let queue = Queue::new(&client.zk, "/q");
    queue.put("a").await.unwrap();
    client.zk.ensure("/q-claims").await.unwrap();
    let lost = client.proxy.drop_reply(OpCode::MULTI);
    let delivery = next_delivery(&mut queue.deliveries()).await;
    or_timeout(lost.wait_until_triggered()).await;
    let term = delivery.observe();
    client.lose_reply_to(delivery.ack(), async {}).await;
    assert_eq!(term.ended().await.reason, LossReason::Released);
}

#[tokio::test]
async fn a_consumer_that_has_lost_races_still_takes_the_most_urgent_item() {
    let (_server, [client]) = start_with_proxied_clients().await;
    let queue = PriorityQueue::new(&client.zk, "/q");
    for priority in 0..20 {
        queue.put(priority, priority.to_string()).await.unwrap();
    }
    let _races = [(); 4].map(|()| {
        client
            .proxy
            .inject_error(OpCode::GET_DATA, ErrorCode::NO_NODE)
    });
    let mut items = queue.items();
    for priority in 4..20 {
        assert_eq!(take_item(&mut items).await, priority.to_string());
    }
}

#[tokio::test]
async fn the_fence_of_a_former_consumer_fails_while_another_one_has_the_item() {
    let (_server, zk) = start_with_client().await;
    let queue = Queue::new(&zk, "/q");
    queue.put("a").await.unwrap();
    let former = next_delivery(&mut queue.deliveries()).await.observe();
    let current = next_delivery(&mut queue.deliveries()).await;
    assert_eq!(former.path(), current.path());
    assert!(former.fence(zk.txn()).await.is_err());
    current.fence(zk.txn()).await.unwrap();
}

#[tokio::test]
async fn a_lost_reply_neither_loses_nor_doubles_a_batch() {
    let (server, [client]) = start_with_proxied_clients().await;
    let queue = number_queue(&client.zk, "/q");
    client.zk.ensure("/q").await.unwrap();
    queue.put_all(&[]).await.unwrap();
    let put = queue.put_all(&[1, 2, 3, 4, 5]);
    client.lose_reply_to(put, async {}).await;
    assert_eq!(queue.len().await.unwrap(), 5);

    let lost = client.proxy.drop_reply(OpCode::MULTI);
    let batch = or_timeout(queue.item_batches(3).next()).await;
    assert_eq!(batch, Some(Ok(vec![1, 2, 3])));
    or_timeout(lost.wait_until_triggered()).await;

    let batch = or_timeout(queue.delivery_batches(3).next()).await;
    let batch = batch.unwrap().unwrap();
    assert!(batch.iter().map(Delivery::item).eq(&[4, 5]));
    let ack = Delivery::ack_all(batch);
    client.lose_reply_to(ack, async {}).await;
    drop(queue);
    let left = ["/q", "/q-claims"];
    server.expect_only_nodes(&left).await.unwrap();
}

#[tokio::test]
async fn a_batch_with_a_lost_claim_is_not_acknowledged() {
    let (_server, zk) = start_with_client().await;
    let queue = Queue::new(&zk, "/q");
    queue.put_all(["1", "2"]).await.unwrap();
    let batch = or_timeout(queue.delivery_batches(2).next()).await;
    let batch = batch.unwrap().unwrap();
    let claim = "/q-claims/queue-0000000001";
    zk.delete(claim).await.unwrap();
    let acked = or_timeout(Delivery::ack_all(batch)).await;
    assert!(matches!(acked, Err(Error::Lost(_))), "{acked:?}");
    assert_eq!(queue.len().await.unwrap(), 2);
}

#[tokio::test]
async fn a_batch_waits_until_it_fits_and_skips_undecodable_items() {
    use_test_runtime();
    let (_server, zk) = start_with_client().await;
    let queue = Queue::with_options(&zk, "/q", QueueOptions::default().max_items(4));
    queue.put_all(["1", "not a number", "2"]).await.unwrap();
    let attempt = run_until_blocked(&zk, queue.put_all(["3", "4"])).await;
    assert!(attempt.is_none());
    let batch = or_timeout(number_queue(&zk, "/q").item_batches(9).next()).await;
    assert_eq!(batch, Some(Ok(vec![1, 2])));
    assert_eq!(take_item(&mut queue.items()).await, "not a number");
    let refused = or_timeout(queue.put_all(["0"; 5])).await;
    assert!(matches!(refused, Err(Error::InvalidArgument { .. })));
    or_timeout(queue.put_all(["0"; 4])).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consumers_with_overlapping_batches_take_each_item_once() {
    const ITEMS: u32 = 400;
    let (server, zk) = start_with_client().await;
    let (taken, mut all) = tokio::sync::mpsc::unbounded_channel();
    let mut consumers = tokio::task::JoinSet::new();
    for count in [1, 7, 20, 50] {
        let (zk, taken) = (connect_to(&server).await, taken.clone());
        consumers.spawn(async move {
            let mut batches = number_queue(&zk, "/q").item_batches(count);
            while let Some(batch) = batches.next().await {
                taken.send(batch.unwrap()).unwrap();
            }
        });
    }
    let (queue, items) = (number_queue(&zk, "/q"), Vec::from_iter(0..ITEMS));
    for batch in items.chunks(30) {
        queue.put_all(batch).await.unwrap();
    }
    let mut seen = Vec::new();
    while seen.len() < items.len() {
        seen.extend(or_timeout(all.recv()).await.unwrap());
    }
    seen.sort_unstable();
    assert_eq!(seen, items);
}

/// Options with which clients stay in a line until they are first, however slow the machine is.
fn without_line_timeout() -> QueueOptions {
    QueueOptions::default().line_wait_max(Duration::from_secs(3600))
}

#[tokio::test]
async fn free_room_wakes_one_of_the_waiting_producers() {
    use_test_runtime();
    let (server, zk) = start_with_client().await;
    let options = without_line_timeout().max_items(1);
    let queue = Queue::with_options(&zk, "/q", options.clone());
    queue.put("first").await.unwrap();
    let clients = futures::future::join_all((0..5).map(|_| ProxiedClient::connect(&server))).await;
    let mut producers = tokio::task::JoinSet::new();
    for client in &clients {
        let waits = client.proxy.wait_for_frame(|frame| {
            frame.is_reply(OpCode::ADD_WATCH) || frame.is_reply(OpCode::GET_DATA)
        });
        let queue = Queue::with_options(&client.zk, "/q", options.clone());
        producers.spawn(async move { queue.put("next").await });
        or_timeout(waits).await;
    }
    let mut items = queue.items();
    while !producers.is_empty() {
        take_item(&mut items).await;
        let put = or_timeout(producers.join_next()).await.unwrap();
        put.unwrap().unwrap();
        for client in &clients {
            client.wait_for_replies().await;
        }
        assert_eq!(queue.len().await.unwrap(), 1);
    }
}

#[test]
fn an_acknowledgement_can_be_spawned_although_its_item_is_not_sync() {
    let _spawn = |job: Delivery<std::cell::Cell<u32>>| tokio::spawn(job.ack());
}

#[tokio::test]
async fn a_producer_behind_a_large_put_that_is_not_polled_gets_free_room() {
    use_test_runtime();
    let (_server, [client]) = start_with_proxied_clients().await;
    let queue = Queue::with_options(&client.zk, "/q", QueueOptions::default().max_items(2));
    queue.put_all(["1", "2"]).await.unwrap();
    let mut large = Box::pin(queue.put_all(["3", "4"]));
    let mut small = Box::pin(queue.put("5"));
    tokio::select! {
        put = &mut large => panic!("{put:?}"),
        _ = or_timeout(client.proxy.wait_for_request(OpCode::ADD_WATCH)) => {}
    }
    assert!(run_until_blocked(&client.zk, &mut small).await.is_none());
    take_item(&mut queue.items()).await;
    or_timeout(small).await.unwrap();
}

#[tokio::test]
async fn a_producer_that_may_not_join_the_line_gets_free_room() {
    use_test_runtime();
    let (_server, zk) = start_with_client().await;
    let queue = Queue::with_options(&zk, "/q", QueueOptions::default().max_items(1));
    queue.put("1").await.unwrap();
    let line = zk.create("/.zk-markers/full|q", "");
    line.acl([Acl::new(Perms::READ, Id::anyone())])
        .await
        .unwrap();
    let mut put = Box::pin(queue.put("2"));
    assert!(run_until_blocked(&zk, &mut put).await.is_none());
    take_item(&mut queue.items()).await;
    or_timeout(put).await.unwrap();
}

#[tokio::test]
async fn a_batch_with_long_paths_can_be_acknowledged() {
    let (_server, zk) = start_with_client().await;
    let queue = Queue::new(&zk, format!("/{}", "q".repeat(10_000)));
    queue.put_all([""; 40]).await.unwrap();
    let batch = or_timeout(queue.delivery_batches(40).next()).await;
    let ack = Delivery::ack_all(batch.unwrap().unwrap());
    or_timeout(ack).await.unwrap();
}

#[tokio::test]
async fn the_end_of_the_work_time_wakes_the_consumer() {
    let server = start_server_on_real_clock().await;
    let client = ProxiedClient::connect(&server).await;
    let timeout = Duration::from_secs(600);
    let queue = Queue::with_options(&client.zk, "/q", in_strict_order().timeout(timeout));
    queue.put("1").await.unwrap();
    let slow = next_delivery(&mut queue.deliveries()).await;
    let lost = tokio::spawn(async move { slow.lost().await });
    client.wait_for_replies().await;
    skip_time(timeout);
    assert_eq!(or_timeout(lost).await.unwrap().reason, LossReason::TimedOut);
}

#[tokio::test]
async fn a_failed_item_comes_back_after_a_growing_pause() {
    let (_server, zk) = start_with_client().await;
    let pause = Duration::from_millis(20);
    let queue = Queue::with_options(&zk, "/q", QueueOptions::default().backoff(pause));
    queue.put("bad").await.unwrap();
    let mut bad = next_delivery(&mut queue.deliveries()).await;
    for factor in [1, 2, 4] {
        let start = tokio::time::Instant::now();
        drop(bad);
        bad = next_delivery(&mut queue.deliveries()).await;
        assert!(start.elapsed() >= factor * pause);
    }
}

#[tokio::test]
async fn failed_items_come_back_alone_and_do_not_starve_the_others() {
    let server = start_server_on_real_clock().await;
    let client = ProxiedClient::connect(&server).await;
    let queue = Queue::new(&client.zk, "/q");
    queue.put_all(["bad", "bad", "1", "2", "3"]).await.unwrap();
    let mut batches = queue.delivery_batches(2);
    for expected in [&["bad", "bad"][..], &["1", "2"], &["bad"], &["3"], &["bad"]] {
        let batch = or_timeout(batches.next()).await.unwrap().unwrap();
        assert_eq!(
            Vec::from_iter(batch.iter().map(|job| job.item().clone())),
            expected
        );
        for job in batch {
            match &job.item()[..] {
                b"bad" => job.nack().await.unwrap(),
                _ => job.ack().await.unwrap(),
            }
        }
        client.wait_for_replies().await;
        skip_time(Duration::from_secs(1));
        let has_claims = async || !sorted_children(&client.zk, "/q-claims").await.is_empty();
        or_timeout(async { while has_claims().await {} }).await;
    }
}

#[tokio::test]
async fn a_reply_after_the_request_timeout_loses_no_item() {
    let server = start_server_on_real_clock().await;
    let (proxy, timeout) = (server.proxy().await.unwrap(), Duration::from_secs(600));
    let builder = client_builder().servers(proxy.connect_string());
    let builder = builder
        .session_timeout(LONG_SESSION_TIMEOUT)
        .request_timeout(timeout);
    let zk = builder.connect().await.unwrap();
    let queue = Queue::new(&zk, "/q");
    queue.put("1").await.unwrap();
    let delay_reply = async || {
        or_timeout(proxy.wait_for_request(OpCode::MULTI)).await;
        let _held = proxy.pause_frames(Direction::ToClient);
        skip_time(timeout);
        tokio::time::sleep(Duration::from_millis(5)).await;
    };
    let mut items = queue.items();
    assert_eq!(tokio::join!(delay_reply(), take_item(&mut items)).1, "1");
    tokio::join!(delay_reply(), queue.put("2")).1.unwrap();
    assert_eq!(queue.len().await.unwrap(), 1);
}

#[tokio::test]
async fn a_burst_of_puts_leaves_few_znodes() {
    let (_server, zk) = start_with_client().await;
    let queue = Queue::new(&zk, "/app/q");
    queue.put("first").await.unwrap();
    let puts = futures::future::try_join_all((0..200).map(|_| queue.put("job")));
    or_timeout(puts).await.unwrap();
    assert_eq!(sorted_children(&zk, "/app").await, ["q"]);
    or_timeout(async { while sorted_children(&zk, "/.zk-markers").await.len() > 64 {} }).await;
}

#[tokio::test]
async fn an_unreadable_item_does_not_stop_the_others() {
    let (_server, zk) = start_with_client().await;
    let queue = Queue::new(&zk, "/q");
    queue.put_all(["hidden", "1", "2"]).await.unwrap();
    let allow = |perms| zk.set_acl("/q/queue-0000000000", [Acl::new(perms, Id::anyone())]);
    allow(Perms::ADMIN).await.unwrap();
    let mut items = queue.items();
    assert_eq!(take_item(&mut items).await, "1");
    let job = next_delivery(&mut Queue::new(&zk, "/q").deliveries()).await;
    assert_eq!(job.item(), "2");
    allow(Perms::ALL).await.unwrap();
    assert_eq!(take_item(&mut items).await, "hidden");
}

#[tokio::test]
async fn a_tenant_needs_rights_only_on_the_path_of_the_queue() {
    let (server, admin) = start_with_client().await;
    let builder = client_builder().servers(server.connect_string());
    let zk = builder
        .marker_directory("/tenants/q/.zk-markers")
        .connect()
        .await
        .unwrap();
    admin.add_auth("digest", "admin:secret").await.unwrap();
    admin.ensure("/tenants/q").await.unwrap();
    for path in ["/", "/tenants"] {
        admin
            .set_acl(path, [Acl::new(Perms::ALL, Id::new("auth", ""))])
            .await
            .unwrap();
    }
    let options = QueueOptions::default().max_items(3);
    let bytes = Queue::with_options(&zk, "/tenants/q", options);
    bytes.put_all(["1", "2"]).await.unwrap();
    let numbers = number_queue(&zk, "/tenants/q");
    let first = or_timeout(numbers.deliveries().next())
        .await
        .unwrap()
        .unwrap();
    // A consumer with more rights sees the claim.
    let second = next_delivery(&mut Queue::new(&admin, "/tenants/q").deliveries()).await;
    assert_eq!(*first.item(), 1);
    assert_eq!(second.item(), "2");
    or_timeout(bytes.put("3")).await.unwrap();
    tokio::try_join!(first.ack(), second.ack()).unwrap();
    assert_eq!(take_item(&mut bytes.items()).await, "3");
    assert!(bytes.is_empty().await.unwrap());
    assert_eq!(sorted_children(&admin, "/tenants").await, ["q"]);
}

#[tokio::test]
async fn the_root_and_the_longest_durations_are_valid() {
    let (_server, zk) = start_with_client().await;
    let options = QueueOptions::default()
        .timeout(Duration::MAX)
        .backoff(Duration::MAX)
        .max_items(1);
    let queue = Queue::with_options(&zk, "/", options);
    or_timeout(queue.put("1")).await.unwrap();
    next_delivery(&mut queue.deliveries())
        .await
        .extend(Duration::MAX);
    assert_eq!(queue.len().await.unwrap(), 1);
}

#[zk_testkit::test(check_leaks)]
async fn an_error_names_the_invalid_argument(zk: Client) {
    let name_in = |error| match error {
        Error::InvalidArgument { name, .. } => name,
        other => panic!("{other}"),
    };
    let options = QueueOptions::default;
    for (name, path, options) in [
        ("path", "q", options()),
        ("claims", "/q", options().claims("/q")),
        ("timeout", "/q", options().timeout(Duration::ZERO)),
        ("max_items", "/q", options().max_items(0)),
    ] {
        let queue = Queue::with_options(&zk, path, options);
        assert_eq!(name_in(queue.put("").await.unwrap_err()), name);
        assert_eq!(name_in(queue.len().await.unwrap_err()), name);
        assert_eq!(
            name_in(queue.items().next().await.unwrap().unwrap_err()),
            name
        );
    }
    let queue = DelayQueue::new(&zk, "/q");
    assert_eq!(
        name_in(queue.put_after(Duration::MAX, "").await.unwrap_err()),
        "delay"
    );
    assert_eq!(
        name_in(queue.delivery_batches(0).next().await.unwrap().unwrap_err()),
        "count"
    );
}

#[test]
fn producers_can_be_spawned() {
    let _spawn = |plain: Queue, ranked: PriorityQueue<Job>, delayed: DelayQueue| {
        tokio::spawn(async move {
            let text = plain.len().await?.to_string();
            plain.put(&text).await?;
            plain.put_all(text.lines()).await?;
            ranked.put(1, &Job { number: 1 }).await?;
            delayed.put_after(Duration::ZERO, text.as_bytes()).await
        })
    };
}

#[tokio::test]
async fn a_consumer_reports_a_wrong_acl_and_continues() {
    let (_server, zk) = start_with_client().await;
    let queue = Queue::new(&zk, "/q");
    queue.put_all(["1", "2"]).await.unwrap();
    let allow = |perms| zk.set_acl("/q", [Acl::new(perms, Id::anyone())]);
    allow(Perms::ADMIN).await.unwrap();
    let mut items = queue.items();
    let mut deliveries = queue.deliveries();
    or_timeout(items.next()).await.unwrap().unwrap_err();
    or_timeout(deliveries.next()).await.unwrap().unwrap_err();
    allow(Perms::ALL).await.unwrap();
    assert_eq!(take_item(&mut items).await, "1");
    assert_eq!(next_delivery(&mut deliveries).await.item(), "2");
}

async fn replace_queue(zk: &Client, item: &str) {
    zk.delete_all("/q").await.unwrap();
    Queue::new(zk, "/q").put(item).await.unwrap();
}

#[tokio::test]
async fn an_acknowledgement_spares_a_new_item_with_the_same_name() {
    use_test_runtime();
    let (_server, zk, client) = start_direct_and_proxied().await;
    replace_queue(&zk, "1").await;
    let mut deliveries = Queue::new(&client.zk, "/q").deliveries();
    let first = next_delivery(&mut deliveries).await;
    replace_queue(&zk, "2").await;
    client.wait_for_replies().await;
    assert_term_lost(&or_timeout(first.ack()).await);
    let second = next_delivery(&mut deliveries).await;
    assert_eq!(second.item(), "2");

    // This time, the comparison is lost with the connection.
    let isolated = client.isolate();
    let ack = tokio::spawn(second.ack());
    replace_queue(&zk, "3").await;
    let mut states = client.zk.states();
    client.proxy.cut_connections();
    or_timeout(states.next()).await;
    drop(isolated);
    assert_term_lost(&or_timeout(ack).await.unwrap());
    let third = next_delivery(&mut deliveries).await;
    assert_eq!(third.item(), "3");

    // This time, the comparison succeeds and the transaction is lost.
    let lost = client.proxy.drop_request(OpCode::MULTI);
    let ack = tokio::spawn(third.ack());
    or_timeout(lost.wait_until_triggered()).await;
    let isolated = client.isolate();
    replace_queue(&zk, "4").await;
    drop(isolated);
    assert_term_lost(&or_timeout(ack).await.unwrap());
    assert_eq!(next_delivery(&mut deliveries).await.item(), "4");
}

#[tokio::test]
async fn a_consumer_that_has_read_an_old_item_spares_the_new_one() {
    use_test_runtime();
    for old in ["1", "not a number"] {
        let (server, zk) = start_with_client().await;
        let client = ProxiedClient::connect_without_extensions(&server).await;
        replace_queue(&zk, old).await;
        let mut items = number_queue(&client.zk, "/q").items();
        while client.count_requests(OpCode::GET_DATA) == 0 {
            assert!(items.next().now_or_never().is_none());
            client.wait_for_replies().await;
        }
        replace_queue(&zk, "2").await;
        client.wait_for_replies().await;
        assert_eq!(or_timeout(items.next()).await, Some(Ok(2)));
    }
}

#[tokio::test]
async fn an_item_that_is_put_back_takes_no_future_name() {
    let (_server, zk) = start_with_client().await;
    zk.ensure("/q").await.unwrap();
    let two_items = b"\0\x01\0\x01\x01\0\0\0\x01a\x01\0\0\0\x01b\x02";
    zk.create("/q/queue-0000000002", two_items).await.unwrap();
    let queue = Queue::new(&zk, "/q");
    let mut items = queue.items();
    assert_eq!(take_item(&mut items).await, "a");
    replace_queue(&zk, "new").await;
    drop(items);
    or_timeout(async { while queue.len().await.unwrap() < 2 {} }).await;
    queue.put("next").await.unwrap();
}

#[tokio::test]
async fn concurrent_puts_of_clones_keep_the_limit() {
    let (_server, zk) = start_with_client().await;
    let queue = Queue::with_options(&zk, "/q", QueueOptions::default().max_items(2));
    let mut puts = tokio::task::JoinSet::new();
    for queue in vec![queue.clone(); 10] {
        puts.spawn(async move { queue.put("job").await });
    }
    let mut items = queue.items();
    while let Some(put) = or_timeout(puts.join_next()).await {
        put.unwrap().unwrap();
        assert!(queue.len().await.unwrap() <= 2);
        take_item(&mut items).await;
    }
}

#[tokio::test]
async fn consumers_with_different_chroots_share_the_claims_or_are_refused() {
    let (_server, zk) = start_with_client().await;
    let queues = |path| {
        [
            Queue::new(&zk, path),
            Queue::new(&zk.chroot(path).unwrap(), "/"),
        ]
    };
    let [outside, inside] = queues("/a");
    outside.put_all(["1", "2"]).await.unwrap();
    let _first = next_delivery(&mut inside.deliveries()).await;
    assert_eq!(next_delivery(&mut outside.deliveries()).await.item(), "2");

    let [outside, inside] = queues("/b");
    outside.put("1").await.unwrap();
    let _first = next_delivery(&mut outside.deliveries()).await;
    let refused = or_timeout(inside.deliveries().next()).await.unwrap();
    assert!(matches!(refused, Err(Error::InvalidArgument { .. })));
}

#[tokio::test]
async fn each_item_of_a_znode_with_several_items_is_delivered() {
    let (_server, zk) = start_with_client().await;
    let two_items = b"\0\x01\0\x01\x01\0\0\0\x01a\x01\0\0\0\x01b\x02";
    zk.ensure("/q").await.unwrap();
    zk.create("/q/queue-", two_items)
        .sequential()
        .await
        .unwrap();
    let queue = Queue::new(&zk, "/q");
    queue.put("c").await.unwrap();
    let mut deliveries = queue.deliveries();
    for item in ["a", "b", "c"] {
        let delivery = next_delivery(&mut deliveries).await;
        assert_eq!(delivery.item(), item);
        delivery.ack().await.unwrap();
    }
    assert_eq!(queue.len().await, Ok(0));
}

#[tokio::test]
async fn an_item_that_is_put_back_gives_no_more_than_before() {
    let (_server, zk) = start_with_client().await;
    let local = Acl::new(Perms::ALL, Id::new("ip", "127.0.0.1"));
    let readable = Acl::new(Perms::READ, Id::anyone());
    let hidden = Acl::new(Perms::ALL, Id::new("digest", "producer:hash"));
    let two_items = b"\0\x01\0\x01\x01\0\0\0\x01a\x01\0\0\0\x01b\x02";
    let queue = Queue::new(&zk, "/q");
    let path = "/q/queue-0000000000";
    zk.ensure("/q").await.unwrap();
    for acl in [vec![local], vec![readable.clone()], vec![readable, hidden]] {
        zk.create(path, two_items).acl(acl.clone()).await.unwrap();
        assert_eq!(take_item(&mut queue.items()).await, "a");
        or_timeout(async { while queue.len().await.unwrap() == 0 {} }).await;
        assert_eq!(zk.get_acl(path).await.unwrap().0, acl[..1]);
        zk.delete(path).await.unwrap();
    }
}

#[tokio::test]
async fn a_delivery_and_its_acknowledgement_take_three_round_trips() {
    use_test_runtime();
    let (_server, zk, client) = start_direct_and_proxied().await;
    Queue::new(&zk, "/q").put_all(["x"; 30]).await.unwrap();
    let mut deliveries = Queue::new(&client.zk, "/q").deliveries();
    let mut acknowledge = async |count| {
        for _ in 0..count {
            let delivery = deliveries.next().await.unwrap().unwrap();
            delivery.ack().await.unwrap();
        }
    };
    or_timeout(acknowledge(2)).await;
    let counted = client.proxy.count_rounds(&client.zk, acknowledge(20));
    let ((), rounds) = or_timeout(counted).await;
    // The claim with its marker, the read, and the acknowledgement.
    assert!(rounds <= 3 * 20 + 2, "{rounds}");
}
