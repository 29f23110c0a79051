//! Applications in their own containers use a queue, a group, a barrier and a configuration.
//! Meanwhile the tests kill, pause and disconnect them.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use tokio::time::{sleep, timeout};
use zk_client::Client;
use zk_recipes::{ConfigStore, Queue};
use zk_testkit::container::Container;

use crate::common::{WAIT_TIMEOUT, short_tick_ensemble_builder, start_zk_command, wait_until};

/// The lines that applications have printed.
async fn printed_lines(applications: &[Container]) -> BTreeSet<String> {
    let logs = join_all(applications.iter().map(Container::log)).await;
    let lines = |log: &String| log.lines().map(str::to_owned).collect::<Vec<_>>();
    logs.iter()
        .flat_map(|log| lines(log.as_ref().unwrap()))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_item_of_a_queue_is_lost_when_its_consumers_fail() {
    let ensemble = short_tick_ensemble_builder().start().await.unwrap();
    let client = ensemble.client().await.unwrap();
    let queue = Queue::new(&client, "/queue");
    let items: BTreeSet<_> = (0..3000).map(|item| format!("item {item}")).collect();

    let mut consumers = Vec::new();
    for _ in 0..4 {
        let take = ["queue", "take", "--count", "3000", "/queue"];
        consumers.push(start_zk_command(&ensemble, &take).await);
    }
    // The items come last. Otherwise the first consumer could take all of them and exit while the
    // other containers start.
    let puts = items.iter().map(|item| queue.put(item.clone()));
    try_join_all(puts).await.unwrap();
    let [killed, paused, disconnected, _] = &consumers[..] else {
        panic!("there are four consumers")
    };
    killed.kill().await.unwrap();
    paused.pause().await.unwrap();
    disconnected.disconnect().await.unwrap();
    let mut taken = printed_lines(&consumers).await;
    assert!(!taken.is_superset(&items), "the consumers failed too late");

    // The time for all items depends on the disk, so only the time for the next one has a limit.
    while !taken.is_superset(&items) {
        // Without a pause, reading the logs would use more CPU than the ensemble.
        sleep(Duration::from_secs(2)).await;
        wait_until("the consumers take another item", async || {
            printed_lines(&consumers).await.len() > taken.len()
        })
        .await;
        taken = printed_lines(&consumers).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn members_of_a_group_that_fail_leave_it_and_come_back() {
    let ensemble = short_tick_ensemble_builder().start().await.unwrap();
    let client = ensemble.client().await.unwrap();
    let killed = start_zk_command(&ensemble, &["group", "join", "/group", "a"]).await;
    let paused = start_zk_command(&ensemble, &["group", "join", "/group", "b"]).await;
    let disconnected = start_zk_command(&ensemble, &["group", "join", "/group", "c"]).await;
    wait_until("all join", async || count_members(&client).await == 3).await;

    killed.kill().await.unwrap();
    paused.pause().await.unwrap();
    disconnected.disconnect().await.unwrap();
    wait_until("all leave", async || count_members(&client).await == 0).await;

    killed.start().await.unwrap();
    paused.unpause().await.unwrap();
    disconnected.reconnect().await.unwrap();
    wait_until("all come back", async || count_members(&client).await == 3).await;
}

async fn count_members(client: &Client) -> usize {
    let children = client.children("/group").await;
    children.map_or(0, |children| children.names.len())
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_members_of_a_barrier_do_not_block_the_others() {
    let ensemble = short_tick_ensemble_builder().start().await.unwrap();
    let join = ["barrier", "join", "--members", "4", "/barrier", "--"];
    let healthy = start_zk_command(&ensemble, &[&join[..], &["true"]].concat()).await;
    let work = [&join[..], &["sh", "-c", "echo entered; exec sleep 1000"]].concat();
    let killed = start_zk_command(&ensemble, &work).await;
    let paused = start_zk_command(&ensemble, &work).await;
    let disconnected = start_zk_command(&ensemble, &work).await;
    for member in [&killed, &paused, &disconnected] {
        let has_entered = async || member.log().await.unwrap().contains("entered");
        wait_until("the member enters", has_entered).await;
    }

    killed.kill().await.unwrap();
    paused.pause().await.unwrap();
    disconnected.disconnect().await.unwrap();
    let ended = timeout(WAIT_TIMEOUT, healthy.wait_for_exit()).await;
    assert_eq!(ended.expect("the healthy member leaves").unwrap(), 0);

    paused.unpause().await.unwrap();
    disconnected.reconnect().await.unwrap();
    for member in [paused, disconnected] {
        let ended = timeout(WAIT_TIMEOUT, member.wait_for_exit()).await;
        assert_ne!(ended.expect("zk ends the member's work").unwrap(), 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscriber_that_was_disconnected_gets_the_latest_configuration() {
    let ensemble = short_tick_ensemble_builder().start().await.unwrap();
    let client = ensemble.client().await.unwrap();
    let store = ConfigStore::<u32>::new(&client, "/config");
    store.publish(&1).await.unwrap();
    let subscriber = [start_zk_command(&ensemble, &["config", "watch", "/config"]).await];
    let has_printed = async |value: &str| printed_lines(&subscriber).await.contains(value);
    wait_until("the subscriber gets the first value", async || {
        has_printed("1").await
    })
    .await;

    subscriber[0].disconnect().await.unwrap();
    store.publish(&2).await.unwrap();
    store.publish(&3).await.unwrap();
    assert!(!has_printed("3").await);
    subscriber[0].reconnect().await.unwrap();
    wait_until("the subscriber gets the last value", async || {
        has_printed("3").await
    })
    .await;
}
