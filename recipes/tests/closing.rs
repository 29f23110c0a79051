//! A client that closes leaves no second holder, and loses no item.

use std::time::Duration;

use zk_client::{Client, ErrorKind, SessionEnd};
use zk_recipes::queue::Items;
use zk_recipes::{LossPolicy, LossReason, Queue};
use zk_testkit::Direction;

use crate::common::{
    HANG_TIMEOUT, ProxiedClient, or_timeout, start_direct_and_proxied, start_with_client,
    start_with_proxied_clients, use_test_runtime,
};

#[tokio::test]
async fn a_term_ends_before_the_close_lets_another_client_in() {
    for policy in [
        LossPolicy::OnSuspend,
        LossPolicy::LeaseDeadline,
        LossPolicy::OnExpiry,
    ] {
        let (_server, [holder, rival]) = start_with_proxied_clients().await;
        let guard = holder.lock_with_policy(policy).await;
        let token = guard.cancellation_token();
        let late_replies = holder.proxy.pause_frames(Direction::ToClient);
        let zk = holder.zk.clone();
        let close = tokio::spawn(async move { zk.close(HANG_TIMEOUT).await });

        let _next = rival.lock().await;
        assert!(token.is_cancelled());
        let reason = guard.loss().unwrap().reason;
        assert_eq!(reason, LossReason::SessionEnded(SessionEnd::Closed));
        drop(late_replies);
        assert!(close.await.unwrap().session_closed);
    }
}

/// Returns a stream that has removed the only item of `/q`, and has not returned it.
async fn remove_without_returning(consumer: &Client, observer: &Client) -> Items {
    let queue = Queue::new(observer, "/q");
    queue.put("job").await.unwrap();
    let mut items = Queue::new(consumer, "/q").items();
    while !queue.is_empty().await.unwrap() {
        assert!(futures::poll!(Box::pin(items.next())).is_pending());
        // A removal that this poll has started takes fewer round trips.
        for _ in 0..20 {
            consumer.sync("/").await.unwrap();
        }
    }
    items
}

#[tokio::test]
async fn close_and_detach_put_back_the_item_of_a_dropped_stream() {
    use_test_runtime();
    for (has_extensions, detaches) in [(true, false), (false, false), (true, true)] {
        let (server, observer) = start_with_client().await;
        let consumer = if has_extensions {
            ProxiedClient::connect(&server).await
        } else {
            ProxiedClient::connect_without_extensions(&server).await
        };
        drop(remove_without_returning(&consumer.zk, &observer).await);
        if detaches {
            or_timeout(consumer.zk.detach(Duration::MAX)).await.unwrap();
        } else {
            assert!(
                or_timeout(consumer.zk.close(Duration::MAX))
                    .await
                    .session_closed
            );
        }
        assert_eq!(Queue::new(&observer, "/q").len().await.unwrap(), 1);
    }
}

#[tokio::test]
async fn close_puts_back_the_item_of_a_stream_that_still_exists() {
    use_test_runtime();
    let (_server, observer, consumer) = start_direct_and_proxied().await;
    let mut items = remove_without_returning(&consumer.zk, &observer).await;
    assert!(
        or_timeout(consumer.zk.close(Duration::MAX))
            .await
            .session_closed
    );
    assert_eq!(Queue::new(&observer, "/q").len().await.unwrap(), 1);
    let error = or_timeout(items.next()).await.unwrap().unwrap_err();
    assert_eq!(error.kind(), Some(&ErrorKind::Closed));
}

#[tokio::test]
async fn close_stops_a_busy_consumer_without_losing_or_repeating_an_item() {
    let (_server, observer, consumer) = start_direct_and_proxied().await;
    let queue = Queue::new(&observer, "/q");
    queue.put_all(["job"; 100]).await.unwrap();
    let mut items = Queue::new(&consumer.zk, "/q").items();
    items.next().await.unwrap().unwrap();
    let mut returned = 1;
    let consume = async {
        while let Some(Ok(_)) = items.next().await {
            returned += 1;
        }
    };
    let ((), report) = tokio::join!(or_timeout(consume), consumer.zk.close(Duration::MAX));
    assert!(report.session_closed);
    assert_eq!(queue.len().await.unwrap() + returned, 100);
}

#[tokio::test]
async fn a_put_back_without_a_server_delays_the_close_only_until_its_limit() {
    use_test_runtime();
    let (_server, observer, consumer) = start_direct_and_proxied().await;
    let _items = remove_without_returning(&consumer.zk, &observer).await;
    let _refused = consumer.proxy.refuse_connections();
    consumer.proxy.cut_connections();
    let closes = [Duration::MAX, Duration::from_millis(10)].map(|drain| consumer.zk.close(drain));
    for report in or_timeout(futures::future::join_all(closes)).await {
        assert!(!report.session_closed);
        assert!(report.cleanups_left > 0);
    }
}
