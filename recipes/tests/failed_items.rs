//! Items of a plain queue on which a consumer fails, and two versions side by side.

use std::future::pending;
use std::time::Duration;

use futures::FutureExt;
use zk_client::Json;
use zk_recipes::Queue;
use zk_recipes::queue::{Deliveries, Delivery, QueueOptions};

use crate::common::clock::{skip_time, start_server_on_real_clock};
use crate::common::{
    ProxiedClient, connect_to, or_timeout, run_until_blocked, start_with_client,
    start_with_proxied_clients,
};

const LONG_PAUSE: Duration = Duration::from_secs(600);

async fn next_delivery<T>(deliveries: &mut Deliveries<T>) -> Delivery<T> {
    or_timeout(deliveries.next()).await.unwrap().unwrap()
}

#[tokio::test]
async fn only_the_consumer_that_has_failed_skips_the_item() {
    let (server, zk) = start_with_client().await;
    let options = QueueOptions::default().backoff(LONG_PAUSE);
    let own = Queue::with_options(&zk, "/q", options.clone());
    own.put("item").await.unwrap();
    let mut deliveries = own.deliveries();
    next_delivery(&mut deliveries)
        .await
        .release()
        .await
        .unwrap();
    next_delivery(&mut deliveries).await.nack().await.unwrap();
    assert!(run_until_blocked(&zk, deliveries.next()).await.is_none());
    let other = Queue::with_options(&connect_to(&server).await, "/q", options);
    assert_eq!(next_delivery(&mut other.deliveries()).await.item(), "item");
}

#[tokio::test]
async fn many_failing_items_do_not_block_a_consumer() {
    let (_server, zk) = start_with_client().await;
    let queue = Queue::with_options(&zk, "/q", QueueOptions::default().backoff(LONG_PAUSE));
    queue.put_all(["bad"; 150]).await.unwrap();
    queue.put("good").await.unwrap();
    let mut deliveries = queue.deliveries();
    or_timeout(async { while next_delivery(&mut deliveries).await.item() == "bad" {} }).await;
}

#[tokio::test]
async fn a_claim_that_nobody_collects_returns() {
    let server = start_server_on_real_clock().await;
    let client = ProxiedClient::connect(&server).await;
    let queue = Queue::new(&client.zk, "/q");
    queue.put("job").await.unwrap();
    let mut unpolled = queue.deliveries();
    while client
        .zk
        .exists("/q-claims/queue-0000000000")
        .await
        .unwrap()
        .is_none()
    {
        assert!(unpolled.next().now_or_never().is_none());
    }
    assert!(
        run_until_blocked(&client.zk, pending::<()>())
            .await
            .is_none()
    );

    skip_time(Duration::from_secs(1));
    let job = next_delivery(&mut queue.deliveries()).await;
    job.ack().await.unwrap();
    assert!(
        run_until_blocked(&client.zk, unpolled.next())
            .await
            .is_none()
    );
}

#[tokio::test]
async fn an_old_version_leaves_a_new_kind_of_item_to_the_others() {
    let (server, zk) = start_with_client().await;
    let options = QueueOptions::default().codec(Json);
    let old = Queue::<u32>::with_options(&zk, "/q", options.clone());
    let new = Queue::<i32>::with_options(&connect_to(&server).await, "/q", options);
    new.put_all(&[-1, 1, 2]).await.unwrap();

    assert_eq!(or_timeout(old.items().next()).await, Some(Ok(1)));
    let restarted = Queue::<u32>::with_options(&zk, "/q", QueueOptions::default().codec(Json));
    let known = next_delivery(&mut restarted.deliveries()).await;
    assert_eq!(*known.item(), 2);
    let unknown = next_delivery(&mut new.deliveries()).await;
    assert_eq!(*unknown.item(), -1);
}

#[tokio::test]
async fn a_failure_needs_no_write_to_the_item() {
    let (_server, [client]) = start_with_proxied_clients().await;
    let queue = Queue::new(&client.zk, "/q");
    queue.put("job").await.unwrap();
    let before = client.zk.exists("/q/queue-0000000000").await.unwrap();
    let mut deliveries = queue.deliveries();
    next_delivery(&mut deliveries).await.nack().await.unwrap();
    next_delivery(&mut deliveries)
        .await
        .release()
        .await
        .unwrap();
    assert_eq!(
        client.zk.exists("/q/queue-0000000000").await.unwrap(),
        before
    );
}
