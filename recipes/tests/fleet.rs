//! Tests of the recipes with several instances, restarts and two versions.

use std::collections::BTreeMap;
use std::time::Duration;

use zk_recipes::tasks::PartitionerOptions;
use zk_recipes::{
    Barrier, DoubleBarrier, Error, LeaderLatch, MultiLock, Mutex, Partitioner, Registry, RwLock,
    Semaphore, ServiceInstance, TtlNode, WorkerIds, escape_name,
};

use crate::cache::wait_for_condition;
use crate::common::{
    LOCK_DIR, connect_to, or_timeout, start_server, start_with_client, start_with_proxied_clients,
    use_test_runtime,
};
use crate::warnings::record_warnings;

#[tokio::test]
async fn a_timeout_tells_an_outage_from_a_resource_in_use() {
    let (mut server, zk) = start_with_client().await;
    let time = Duration::from_millis(10);
    let _holder = Mutex::new(&zk, "/a").lock().await.unwrap();
    assert!(matches!(
        Mutex::new(&zk, "/a").lock_timeout(time).await,
        Ok(None)
    ));
    assert!(zk.is_connected());

    server.stop().await.unwrap();
    wait_for_condition(|| !zk.is_connected()).await;
    assert_eq!(zk.state().to_string(), "suspended");
    let rw_lock = RwLock::new(&zk, "/a");
    for error in [
        Mutex::new(&zk, "/a").lock_timeout(time).await.err(),
        rw_lock.read_timeout(time).await.err(),
        rw_lock.write_timeout(time).await.err(),
        rw_lock.upgradable_timeout(time).await.err(),
        MultiLock::new(&zk, ["/a"]).lock_timeout(time).await.err(),
        Semaphore::new(&zk, "/a", 1)
            .acquire_timeout(time)
            .await
            .err(),
        LeaderLatch::new(&zk, "/a", "id")
            .campaign_timeout(time)
            .await
            .err(),
        WorkerIds::new(&zk, "/a").acquire_timeout(time).await.err(),
        Barrier::new(&zk, "/a").wait_timeout(time).await.err(),
        DoubleBarrier::new(&zk, "/a", 2)
            .enter_timeout(time)
            .await
            .err(),
    ] {
        assert_eq!(error, Some(Error::NotConnected));
    }
}

#[tokio::test]
async fn one_key_cannot_block_another() -> Result<(), Box<dyn std::error::Error>> {
    let server = start_server().await;
    let mut guards = Vec::new();
    for key in [
        "7/lock-0000000000",
        "7",
        "7%2Flock-0000000000",
        "🍎",
        "",
        "..",
    ] {
        let path = format!("/orders/{}", escape_name(key));
        // The constructor accepts a temporary client.
        let mutex = Mutex::new(&server.client().await?, path);
        guards.push(mutex.try_lock().await?.ok_or(key)?);
    }
    Ok(())
}

#[tokio::test]
async fn only_the_token_of_one_lock_of_a_multi_lock_can_fence() {
    let (_server, [own, next]) = start_with_proxied_clients().await;
    let lock = MultiLock::new(&own.zk, [LOCK_DIR, "/second"]);
    let first_holder = next.lock().await;
    let waits = own.proxy.wait_for_request(zk_testkit::OpCode::GET_DATA);
    let locking = tokio::spawn(async move { lock.lock().await });
    or_timeout(waits).await;
    let next = next.enqueue_for_lock().await;
    drop(first_holder);

    let guard = or_timeout(locking).await.unwrap().unwrap();
    let tokens = guard.token_of(LOCK_DIR).unwrap()..guard.token();
    drop(guard);
    assert!(tokens.contains(&or_timeout(next).await.unwrap().unwrap().token()));
}

#[tokio::test]
async fn a_provider_avoids_the_broken_instance_and_not_those_with_rare_failures() {
    let (_server, zk) = start_with_client().await;
    let registry: Registry = Registry::new(&zk, "/services");
    for id in ["broken", "b", "c", "d"] {
        registry
            .publish(ServiceInstance::new("web", id))
            .await
            .unwrap();
    }
    let provider = registry.provider("web");
    or_timeout(provider.ready()).await.unwrap();

    let mut calls = BTreeMap::<String, u32>::new();
    for _ in 0..6000 {
        let web = provider.choose().unwrap();
        let count = calls.entry(web.id.clone()).or_default();
        *count += 1;
        if web.id == "broken" || count.is_multiple_of(200) {
            web.failed();
        }
    }
    assert!(calls.remove("broken") < Some(20));
    assert!(
        calls.values().all(|count| count.abs_diff(2000) < 20),
        "{calls:?}"
    );
}

#[tokio::test]
async fn members_warn_only_while_their_items_differ() {
    use_test_runtime();
    let (_server, zk) = start_with_client().await;
    let options = PartitionerOptions::default().settle(Duration::ZERO);
    for (path, new_items, warns) in [("/p", ["b", "a"], false), ("/q", ["a", "c"], true)] {
        let join =
            |items, id| Partitioner::with_options(&zk, path, items, options.clone()).join(id);
        let log = record_warnings(async {
            let mut old = join(["a", "b"], "old");
            let first = old.next().await.unwrap().unwrap();
            let second = old.next().await.unwrap().unwrap();
            let _new = join(new_items, "new");
            // The old member has seen the new one when it gives up an item.
            tokio::select! { _ = first.lost() => {}, _ = second.lost() => {} }
            zk.sync("/").await.unwrap();
        });
        assert_eq!(log.await.contains("has other items"), warns);
    }
}

#[tokio::test]
async fn a_lost_lock_is_a_warning_unless_its_client_was_closed() {
    use_test_runtime();
    let server = start_server().await;
    for is_closed in [false, true] {
        let zk = connect_to(&server).await;
        let log = record_warnings(async {
            let guard = Mutex::new(&zk, LOCK_DIR).lock().await.unwrap();
            if is_closed {
                assert!(zk.close(Duration::MAX).await.session_closed);
            } else {
                zk.delete(guard.path()).await.unwrap();
            }
            guard.lost().await;
            // A task writes the line.
            tokio::spawn(async {}).await.unwrap();
        });
        assert_eq!(log.await.contains("lost the lock"), !is_closed);
    }
}

#[tokio::test]
async fn a_ttl_node_does_not_renew_the_child_of_a_version_with_another_ttl() {
    let (_server, zk) = start_with_client().await;
    let mut children = Vec::new();
    for minutes in [1, 10] {
        let ttl = Duration::from_secs(60 * minutes);
        drop(TtlNode::create(&zk, "/a", "", ttl).await.unwrap());
        children.push(zk.exists("/a/touch").await.unwrap().unwrap().czxid);
    }
    assert!(children.is_sorted_by(|old, new| old < new));
}
