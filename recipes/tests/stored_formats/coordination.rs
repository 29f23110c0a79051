//! Stored locks, leases and barriers.

use std::time::Duration;

use zk_recipes::tasks::TimeLeaseOptions;
use zk_recipes::{
    Barrier, DoubleBarrier, Layout, LeaderLatch, LeaderView, LockOptions, Mutex, RwLock, Semaphore,
    TimeLease,
};

use super::check_each_version;

#[tokio::test]
async fn stored_holders_exclude_other_clients() {
    check_each_version("locks.jsonl", async |tree| {
        let zk = &tree.zk;
        for (name, layout) in [("curator", Layout::Curator), ("kazoo", Layout::Kazoo)] {
            let path = |recipe| format!("/locks/{name}/{recipe}");
            let options = || LockOptions::default().layout(layout);
            let mutex = Mutex::with_options(zk, path("mutex"), options());
            assert!(mutex.try_lock().await.unwrap().is_none());
            let read = RwLock::with_options(zk, path("read"), options());
            assert!(read.try_write().await.unwrap().is_none());
            assert!(read.try_read().await.unwrap().is_some());
            let written = RwLock::with_options(zk, path("write"), options());
            assert!(written.try_read().await.unwrap().is_none());
            let semaphore = Semaphore::with_options(zk, path("semaphore"), 2, options());
            let _second = semaphore.acquire().await.unwrap();
            assert!(semaphore.try_acquire().await.unwrap().is_none());
        }

        let upgradable = RwLock::new(zk, "/locks/upgradable");
        assert!(upgradable.try_write().await.unwrap().is_none());
        let latch = LeaderLatch::new(zk, "/locks/latch", "web-2");
        assert!(latch.try_campaign().await.unwrap().is_none());
        tree.end_session_of_owner().await;
        assert!(latch.campaign().await.unwrap().is_held());
    })
    .await;
}

#[tokio::test]
async fn a_stored_lease_belongs_to_its_holder_until_it_is_released() {
    check_each_version("leases.jsonl", async |tree| {
        for (name, id, is_free) in [
            ("held", "web-2", false),
            ("held", "web-1", true),
            ("released", "web-2", true),
        ] {
            let path = format!("/leases/{name}");
            let lease = TimeLease::new(&tree.zk, path, id, Duration::from_secs(3600));
            assert_eq!(lease.try_acquire().await.unwrap().is_some(), is_free);
        }
    })
    .await;
}

#[tokio::test]
async fn a_stored_barrier_is_set_and_a_stored_member_counts() {
    check_each_version("barriers.jsonl", async |tree| {
        for path in ["/barriers/plain", "/barriers/kept"] {
            let barrier = Barrier::new(&tree.zk, path);
            assert_eq!(barrier.is_set().await, Ok(true));
            barrier.remove().await.unwrap();
            barrier.wait().await.unwrap();
        }
        let double = DoubleBarrier::new(&tree.zk, "/barriers/double", 2);
        assert!(double.enter().await.unwrap().is_held());
    })
    .await;
}

#[tokio::test]
async fn the_limit_of_a_stored_holder_applies_to_other_clients() {
    check_each_version("limits.jsonl", async |tree| {
        let zk = &tree.zk;
        let fixed = Semaphore::new(zk, "/limits/fixed", 5);
        assert!(fixed.try_acquire().await.unwrap().is_none());
        let stored = Semaphore::new(zk, "/limits/stored", 5);
        let _second = stored.acquire().await.unwrap();
        assert!(stored.try_acquire().await.unwrap().is_none());

        let options = TimeLeaseOptions::default().count(5);
        let hour = Duration::from_hours(1);
        let lease = TimeLease::with_options(zk, "/limits/lease", "web-2", hour, options);
        assert!(lease.try_acquire().await.unwrap().is_none());
        let barrier = DoubleBarrier::new(zk, "/limits/barrier", 2);
        let entered = barrier.enter_timeout(Duration::ZERO).await;
        assert!(entered.unwrap().is_none());
    })
    .await;
}

#[tokio::test]
async fn stored_ranks_decide_and_a_running_lease_keeps_its_token() {
    check_each_version("ranks.jsonl", async |tree| {
        let zk = &tree.zk;
        let latch = LeaderLatch::new(zk, "/ranks/latch", "web-4");
        let participants = latch.participants().await.unwrap().into_iter();
        let states = Vec::from_iter(participants.map(|client| (client.is_holder, client.rank)));
        assert_eq!(states, [(true, Some(1)), (false, Some(7)), (false, None)]);

        let view = LeaderView::new(zk, "/ranks/lease");
        assert_eq!(view.get().await.unwrap().unwrap().token.get(), 23);
        let lease = TimeLease::new(zk, "/ranks/lease", "web-3", Duration::from_hours(1));
        let taker = lease.participants().await.unwrap().remove(1);
        assert_eq!((&*taker.id, taker.rank), (&b"web-2"[..], Some(7)));
        let offered = LeaderView::new(zk, "/ranks/offered");
        assert_eq!(offered.get().await, Ok(None));
    })
    .await;
}
