//! Recipes with unusual ACLs, neighbours and arguments.

use std::time::Duration;

use futures::future::try_join_all;
use zk_client::{Acl, ErrorKind, Id, Outcome, Perms, Utf8};
use zk_recipes::election::Role;
use zk_recipes::value::ValueOptions;
use zk_recipes::*;
use zk_testkit::{Direction, ErrorCode, OpCode};

use crate::common::clock::{skip_time, start_server_on_real_clock};
use crate::common::*;

#[tokio::test]
async fn try_acquire_does_not_wait_behind_a_client_that_needs_several_permits() {
    use_test_runtime();
    let (_server, zk, client) = start_direct_and_proxied().await;
    let (own, other) = (
        Semaphore::new(&zk, "/s", 3),
        Semaphore::new(&client.zk, "/s", 3),
    );
    let permit = own.acquire().await.unwrap();
    let mut all = Box::pin(other.acquire_many(3));
    assert!(run_until_blocked(&client.zk, &mut all).await.is_none());
    assert!(or_timeout(own.try_acquire()).await.unwrap().is_none());
    drop(permit);
    assert!(or_timeout(all).await.unwrap().is_held());
}

#[tokio::test]
async fn try_acquire_leaves_a_permit_for_a_paused_client_and_takes_the_others() {
    let (_server, zk) = start_with_client().await;
    zk.ensure("/s/locks").await.unwrap();
    let paused = zk.create("/s/locks/lock-", "").ephemeral();
    paused.sequential().await.unwrap();
    let semaphore = Semaphore::new(&zk, "/s", 4);
    let permits = or_timeout(try_join_all((0..10).map(|_| semaphore.try_acquire()))).await;
    assert_eq!(permits.unwrap().iter().flatten().count(), 3);
}

#[tokio::test]
async fn a_fenced_transaction_distinguishes_a_loss_from_its_own_failure() {
    let (_server, zk, client) = start_direct_and_proxied().await;
    let guard = client.lock().await;
    let write = client.zk.txn().set("/missing", "");
    let failed = guard.commit(write.clone()).await;
    assert!(matches!(failed, Err(Error::Client(error)) if error.txn_index() == Some(0)));
    let held = client.proxy.pause_frames(Direction::ToClient);
    zk.delete(guard.path()).await.unwrap();
    let sent = client.proxy.wait_for_request(OpCode::MULTI);
    let (refused, ()) = tokio::join!(guard.commit(write), async {
        sent.await;
        drop(held);
    });
    assert_term_lost(&refused);
}

#[tokio::test]
async fn a_candidate_and_a_view_continue_after_a_wrong_acl() {
    let (_server, [ProxiedClient { zk, proxy: _proxy }]) = start_with_proxied_clients().await;
    let closed = [Acl::new(Perms::ADMIN, Id::new("world", "anyone"))];
    zk.create(LOCK_DIR, "").acl(closed).await.unwrap();
    let latch = LeaderLatch::new(&zk, LOCK_DIR, "a");
    let mut roles = latch.roles();
    let mut leaders = LeaderView::new(&zk, LOCK_DIR).leaders();
    while or_timeout(roles.next()).await.unwrap().is_ok() {}
    assert!(roles.current().is_err() && leaders.next().await.unwrap().is_err());
    zk.set_acl(LOCK_DIR, [Acl::open()]).await.unwrap();
    while !matches!(or_timeout(roles.next()).await.unwrap(), Ok(Role::Leader(_))) {}
    assert_eq!(leaders.next().await.unwrap().unwrap().unwrap().id, "a");
}

#[tokio::test]
async fn a_container_with_a_counter_or_a_barrier_never_becomes_empty() {
    let (_server, zk) = start_with_client().await;
    let guard = MultiLock::new(&zk, ["/ids", "/barrier"])
        .lock()
        .await
        .unwrap();
    IdAllocator::new(&zk, "/ids").next().await.unwrap();
    let barrier = Barrier::new(&zk, "/barrier");
    guard.release().await.unwrap();
    barrier.set().await.unwrap();
    for path in ["/ids", "/barrier"] {
        assert_eq!(zk.children(path).await.unwrap().names, [".zk-keep"]);
    }
    barrier.remove().await.unwrap();
    assert!(!barrier.is_set().await.unwrap());
}

#[tokio::test]
async fn a_counter_returns_no_number_twice() {
    let (_server, zk) = start_with_client().await;
    let counter = AtomicLong::new(&zk, "/n");
    assert_eq!(counter.add(1).await, Ok(1));
    assert_eq!(counter.reserve(10).await, Ok(2..12));
    assert_eq!(counter.add(1).await, Ok(12));
    counter.set(&(i64::MAX - 5)).await.unwrap();
    assert!(counter.reserve(10).await.is_err());
}

#[tokio::test]
async fn a_new_counter_value_costs_one_write_and_no_sibling() {
    let (_server, zk) = start_with_client().await;
    let mut zxids = Vec::new();
    for _ in 0..2 {
        AtomicInteger::new(&zk, "/counters/a").add(1).await.unwrap();
        zxids.push(zk.get("/counters/a").await.unwrap().stat.mzxid.0);
    }
    assert_eq!(zxids[1], zxids[0] + 1);
    assert_eq!(zk.children("/counters").await.unwrap().names, ["a"]);
}

#[tokio::test]
async fn an_empty_text_is_a_value() {
    let (_server, zk) = start_with_client().await;
    let value = AtomicValue::with_options(&zk, "/text", ValueOptions::default().codec(Utf8));
    value.set(&String::new()).await.unwrap();
    assert_eq!(value.get().await, Ok(Some(String::new())));
}

#[tokio::test]
async fn the_deletion_of_an_unreadable_znode_is_noticed_without_an_event() {
    let server = start_server_on_real_clock().await;
    let [holder, waiter] = ProxiedClient::connect_many(&server).await;
    let guard = holder.lock().await;
    or_timeout(holder.proxy.wait_for_request(OpCode::EXISTS)).await;
    let next = waiter.enqueue_for_lock().await;
    let mut cache = ChildrenCache::new(&waiter.zk, LOCK_DIR);
    cache.ready().await.unwrap();
    let closed = [Acl::new(Perms::ADMIN, Id::new("world", "anyone"))];
    holder.zk.set_acl(guard.path(), closed).await.unwrap();
    holder.zk.delete(guard.path()).await.unwrap();
    skip_time(Duration::from_secs(30));
    assert_eq!(or_timeout(guard.lost()).await.reason, LossReason::Removed);
    let _next = or_timeout(next).await.unwrap().unwrap();
    while cache.current().get(guard.path()).is_some() {
        or_timeout(cache.changed()).await.unwrap();
    }
}

#[tokio::test]
async fn a_refused_release_continues_when_the_acl_is_repaired() {
    let (_server, [client]) = start_with_proxied_clients().await;
    let guard = client.lock().await;
    let read_only = [Acl::new(
        Perms::ADMIN | Perms::READ,
        Id::new("world", "anyone"),
    )];
    client.zk.set_acl(LOCK_DIR, read_only).await.unwrap();
    assert_eq!(
        guard.release().await.unwrap_err().kind(),
        Some(&ErrorKind::NoAuth)
    );
    client.zk.set_acl(LOCK_DIR, [Acl::open()]).await.unwrap();
    assert!(client.lock().await.is_held());
}

#[tokio::test]
async fn an_idle_consumer_finds_an_item_that_was_unreadable_when_it_arrived() {
    let server = start_server_on_real_clock().await;
    // With the extensions, the server would report the new ACL, and no poll would be needed.
    let client = ProxiedClient::connect_without_extensions(&server).await;
    let zk = &client.zk;
    zk.ensure("/q").await.unwrap();
    let mut items = Queue::new(zk, "/q").items();
    assert!(run_until_blocked(zk, items.next()).await.is_none());
    let closed = [Acl::new(Perms::ADMIN, Id::new("world", "anyone"))];
    let item = zk
        .create("/q/queue-", b"\0\x01\0\x01\x01\0\0\0\x01a\x02")
        .sequential()
        .acl(closed)
        .await
        .unwrap();
    zk.set_acl(item.path(), [Acl::open()]).await.unwrap();
    assert!(run_until_blocked(zk, items.next()).await.is_none());
    skip_time(Duration::from_secs(30));
    assert!(or_timeout(items.next()).await.is_some());
    assert_eq!(zk.exists(item.path()).await.unwrap(), None);
}

#[tokio::test]
async fn a_value_that_no_reader_could_decode_is_not_written() {
    let (_server, zk) = start_with_client().await;
    let (store, registry) = (ConfigStore::new(&zk, "/c"), Registry::new(&zk, "/s"));
    let web = |load: f64| ServiceInstance::new("web", "1").payload([load]);
    registry.publish(web(0.5)).await.unwrap();
    let update = registry.update("web", "1", |old| *old = web(f64::NAN));
    for result in [
        store.publish(&f64::NAN).await,
        store.stage(&f64::INFINITY, 0.5).await,
        AtomicValue::<f64>::new(&zk, "/c").set(&f64::NAN).await,
        registry.register(web(f64::NAN)).map(drop),
        registry.publish(web(f64::NAN)).await,
        update.await.map(drop),
    ] {
        assert!(matches!(result, Err(Error::Codec(_))), "{result:?}");
    }
    assert_eq!(zk.exists("/c").await, Ok(None));
    let instances = registry.instances("web").await.unwrap();
    assert_eq!(instances[0].payload, Some([0.5]));
}

#[tokio::test]
async fn a_wait_survives_the_deletion_of_its_directory_before_any_request() {
    use_test_runtime();
    let (_server, admin, client) = start_direct_and_proxied().await;
    let zk = &client.zk;
    for recipe in ["semaphore", "upgradable", "barrier", "lease"] {
        for steps in 0.. {
            let path = format!("/{recipe}-{steps}");
            admin.ensure(&path).await.unwrap();
            let mut wait = Box::pin(async {
                match recipe {
                    "semaphore" => {
                        drop(Semaphore::new(zk, &path, 2).acquire_many(2).await.unwrap())
                    }
                    "upgradable" => drop(RwLock::new(zk, &path).upgradable().await.unwrap()),
                    "barrier" => drop(DoubleBarrier::new(zk, &path, 1).enter().await.unwrap()),
                    _ => drop(
                        TimeLease::new(zk, &path, "a", HANG_TIMEOUT)
                            .try_acquire()
                            .await
                            .unwrap(),
                    ),
                }
            });
            let delete = async { admin.delete_all(&path).await.unwrap() };
            match client.delay_nth_request(steps, wait.as_mut(), delete).await {
                Some(_) => or_timeout(wait).await,
                None => break,
            }
        }
    }
}

#[tokio::test]
async fn a_loss_has_the_token_of_its_term_whichever_znode_is_lost() {
    let (_server, zk) = start_with_client().await;
    let permits = Semaphore::new(&zk, "/s", 2).acquire_many(2).await.unwrap();
    let names = zk.children("/s/leases").await.unwrap().names;
    let other = names.iter().find(|name| !permits.path().ends_with(*name));
    zk.delete(format!("/s/leases/{}", other.unwrap()))
        .await
        .unwrap();
    assert_eq!(or_timeout(permits.lost()).await.token, permits.token());
    assert_eq!(permits.loss().unwrap().token, permits.token());
}

#[tokio::test]
async fn a_recipe_creates_a_missing_root() {
    let (_server, zk) = start_with_client().await;
    let zk = zk.chroot("/shop").unwrap();
    assert_eq!(zk.exists("/").await, Ok(None));
    let _guard = Mutex::new(&zk, "/lock").lock().await.unwrap();
    assert!(zk.exists("/").await.unwrap().is_some());
}

#[tokio::test]
async fn a_call_that_fails_after_its_write_has_an_unknown_outcome() {
    let (_server, zk, client) = start_direct_and_proxied().await;
    let refuse = |op| client.proxy.inject_error(op, ErrorCode::NO_AUTH);
    let commit = TwoPhaseCommit::new(&client.zk, "/c");
    let _refused = refuse(OpCode::ADD_WATCH);
    let proposed = commit.propose("x", ["a"]).await.map(drop);
    assert_eq!(zk.children("/c/inbox/a").await.unwrap().names.len(), 1);

    let barrier = Barrier::new(&client.zk, "/b");
    barrier.set().await.unwrap();
    let lost = client.proxy.drop_reply(OpCode::DELETE);
    let mut remove = Box::pin(barrier.remove());
    tokio::select! {
        biased;
        () = or_timeout(lost.wait_until_triggered()) => {}
        removed = &mut remove => panic!("{removed:?}"),
    }
    let _refused = refuse(OpCode::EXISTS);
    for result in [proposed, or_timeout(remove).await] {
        assert!(matches!(result, Err(Error::Client(error)) if error.outcome() == Outcome::Unknown));
    }
}

#[tokio::test]
async fn many_abandoned_creates_share_the_search_for_their_znodes() {
    use_test_runtime();
    const CALLS: usize = 300;
    let (_server, zk, client) = start_direct_and_proxied().await;
    zk.ensure(LOCK_DIR).await.unwrap();
    let held = client.proxy.pause_frames(Direction::ToClient);
    let create = |_| {
        let create = client.zk.create(format!("{LOCK_DIR}/lock-"), "");
        create
            .ephemeral()
            .sequential()
            .protected()
            .owned()
            .into_future()
    };
    let creates: Vec<_> = (0..CALLS).map(create).collect();
    let wait_for_count = async |count| {
        while zk.children(LOCK_DIR).await.unwrap().names.len() != count {}
    };
    or_timeout(wait_for_count(CALLS)).await;
    drop(creates);
    drop(held);
    or_timeout(wait_for_count(0)).await;
    let ops = [OpCode::GET_CHILDREN, OpCode::GET_CHILDREN2];
    let lists: usize = ops.map(|op| client.count_requests(op)).iter().sum();
    assert!((1..20).contains(&lists), "{lists} lists");
}

/// The container and the new counter both have version 0.
#[tokio::test]
async fn a_counter_that_replaces_a_deleted_container_is_not_overwritten() {
    let (_server, zk, client) = start_direct_and_proxied().await;
    zk.create("/ids", "").container().await.unwrap();
    let (reads, mut has_read) = tokio::sync::mpsc::unbounded_channel();
    let counter = AtomicLong::new(&client.zk, "/ids");
    let update = counter.update(|count| {
        // Only the first call delays the write. Later calls find that the receiver is gone.
        let _unheard = reads.send(client.proxy.pause_frames(Direction::ToServer));
        count.unwrap_or(0) + 1
    });
    let (late, ()) = tokio::join!(or_timeout(update), async {
        let delayed = or_timeout(has_read.recv()).await.unwrap();
        drop(has_read);
        zk.delete("/ids").await.unwrap();
        assert_eq!(AtomicLong::new(&zk, "/ids").add(1).await.unwrap(), 1);
        drop(delayed);
    });
    assert_eq!(late.unwrap(), 2);
}
