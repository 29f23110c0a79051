//! A queue delivers and removes only its items, and reports a directory of claims that is not its
//! own.

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use zk_client::Client;
use zk_recipes::queue::{QueueFormat, QueueOptions};
use zk_recipes::{Error, Queue, Result};

use crate::common::clock::{skip_time, start_server_on_real_clock};
use crate::common::{ProxiedClient, connect_to, or_timeout, run_until_blocked, start_with_client};

const ITEM: &[u8] = b"\0\x01\0\x01\x01\0\0\0\x01a\x02";

/// Data that Curator's format does not allow.
const FOREIGN_DATA: [&[u8]; 5] = [
    b"",
    b"a value",
    b"\0\x01\0\x01\x01\0\0\0\x09a\x02",
    b"\0\x01\0\x01\x01\0\0\0\x01a\x07",
    b"\0\x01\0\x01\x01\0\0\0\x01a\x02more",
];

#[track_caller]
fn assert_foreign<T: std::fmt::Debug>(result: Option<Result<T>>, expected: &str) {
    match result {
        Some(Err(Error::ForeignZnode { path, .. })) => assert_eq!(path, expected),
        other => panic!("{other:?}"),
    }
}

/// Creates a znode that has the name of an item, but another kind or other data.
async fn create_foreign_znode(
    zk: &Client,
    prefix: &str,
    format: QueueFormat,
    random: &mut StdRng,
) -> String {
    let create = |data: &[u8]| zk.create(prefix, data.to_vec()).sequential();
    let kinds = if format == QueueFormat::Curator { 4 } else { 2 };
    let kind = random.random_range(0..kinds);
    let created = match kind {
        0 => create(ITEM).ephemeral().await,
        1 => create(ITEM).await,
        _ => create(FOREIGN_DATA.choose(random).unwrap()).await,
    };
    let path = created.unwrap().path().to_owned();
    if kind == 1 {
        zk.create(format!("{path}/child"), "").await.unwrap();
    }
    path
}

#[tokio::test]
async fn a_consumer_gets_exactly_the_items_and_leaves_all_other_znodes() {
    let (server, zk) = start_with_client().await;
    let without_extensions = ProxiedClient::connect_without_extensions(&server).await;
    let formats = [
        (QueueFormat::Curator, "queue-"),
        (QueueFormat::Simple, "qn-"),
        (QueueFormat::Kazoo, "entry-100-"),
    ];
    for (seed, (format, prefix)) in (0..18).zip(formats.into_iter().cycle()) {
        let mut random = StdRng::seed_from_u64(seed);
        let path = format!("/q{seed}");
        zk.ensure(&path).await.unwrap();
        let open = |zk| Queue::with_options(zk, &path, QueueOptions::default().format(format));
        let (mut foreign, mut expected) = (Vec::new(), Vec::new());
        for number in 0..8 {
            if number < 7 && random.random_bool(0.5) {
                let prefix = format!("{path}/{prefix}");
                let path = create_foreign_znode(&zk, &prefix, format, &mut random).await;
                foreign.push((zk.get(&path).await.unwrap(), path));
            } else {
                expected.push(Bytes::from(number.to_string()));
                open(&zk).put(number.to_string()).await.unwrap();
            }
        }

        let consumer = if random.random() {
            &zk
        } else {
            &without_extensions.zk
        };
        consumer.sync("/").await.unwrap();
        let (queue, count) = (open(consumer), random.random_range(1..4));
        let (mut items, mut deliveries) =
            (queue.item_batches(count), queue.delivery_batches(count));
        let mut received = Vec::new();
        while received.len() < expected.len() {
            if seed % 2 == 0 {
                received.extend(or_timeout(items.next()).await.unwrap().unwrap());
                continue;
            }
            for delivery in or_timeout(deliveries.next()).await.unwrap().unwrap() {
                received.push(delivery.item().clone());
                delivery.ack().await.unwrap();
            }
        }
        received.sort();
        assert_eq!(received, expected, "seed {seed}");
        for (node, path) in foreign {
            assert_eq!(zk.get(path).await, Ok(node), "seed {seed}");
        }
    }
}

#[tokio::test]
async fn a_consumer_refuses_a_directory_of_claims_with_other_znodes() {
    let (_server, zk) = start_with_client().await;
    for path in ["/x", "/x-claims", "/y"] {
        Queue::new(&zk, path).put(path).await.unwrap();
    }
    zk.ensure("/y-claims/member").await.unwrap();
    for (path, foreign) in [
        ("/x", "/x-claims/queue-0000000000"),
        ("/y", "/y-claims/member"),
    ] {
        let mut deliveries = Queue::new(&zk, path).deliveries();
        assert_foreign(or_timeout(deliveries.next()).await, foreign);
    }

    let elsewhere = Queue::with_options(&zk, "/x", QueueOptions::default().claims("/claims"));
    for (queue, item) in [
        (elsewhere, "/x"),
        (Queue::new(&zk, "/x-claims"), "/x-claims"),
    ] {
        let delivery = or_timeout(queue.deliveries().next())
            .await
            .unwrap()
            .unwrap();
        assert_eq!(delivery.item(), item);
    }
}

#[tokio::test]
async fn a_waiting_consumer_reports_a_foreign_znode_that_hides_an_item_but_no_claim() {
    let server = start_server_on_real_clock().await;
    let zk = connect_to(&server).await;
    let queue = Queue::new(&zk, "/x");
    queue.put("claimed").await.unwrap();
    let _claimed = or_timeout(queue.deliveries().next())
        .await
        .unwrap()
        .unwrap();
    let mut deliveries = Queue::new(&zk, "/x").deliveries();
    let mut next = async || {
        let mut result = None;
        for _ in 0..3 {
            if result.is_none() {
                result = run_until_blocked(&zk, deliveries.next()).await;
                skip_time(std::time::Duration::from_secs(2));
            }
        }
        result.flatten()
    };
    assert!(next().await.is_none());

    Queue::new(&zk, "/x-claims").put("foreign").await.unwrap();
    queue.put("hidden").await.unwrap();
    assert_foreign(next().await, "/x-claims/queue-0000000001");
}

#[tokio::test]
async fn a_queue_among_the_claims_of_another_one_takes_no_claim() {
    let (_server, zk) = start_with_client().await;
    let [queue, other] = ["/y", "/y-claims"].map(|path| Queue::new(&zk, path));
    queue.put("own").await.unwrap();
    let delivery = or_timeout(queue.deliveries().next())
        .await
        .unwrap()
        .unwrap();
    other.put("other").await.unwrap();
    assert_eq!(
        or_timeout(other.items().next()).await.unwrap().unwrap(),
        "other"
    );
    delivery.ack().await.unwrap();
}
