//! Any client follows the owners of a partitioner's items.

use std::collections::BTreeMap;
use std::future::pending;
use std::time::Duration;

use zk_client::{Client, ErrorKind, RetryPolicy};
use zk_recipes::tasks::{PartitionGuard, PartitionOwner, PartitionerOptions, Partitions};
use zk_recipes::{Layout, LockOptions, LossPolicy, PartitionView, Partitioner};

use crate::common::{connect_to, or_timeout, start_direct_and_proxied, start_with_client};

fn join(zk: &Client, id: &str, item_count: usize, lock: LockOptions) -> Partitions {
    let options = PartitionerOptions::default().settle(Duration::ZERO);
    let items = (0..item_count).map(|item| item.to_string());
    Partitioner::with_options(zk, "/p", items, options.lock(lock)).join(id)
}

async fn next_item(member: &mut Partitions) -> PartitionGuard {
    or_timeout(member.next()).await.unwrap().unwrap()
}

async fn wait_for_owners(view: &mut PartitionView, expected: &[(&PartitionGuard, &str)]) {
    let expected = expected.iter();
    let expected = expected.map(|(guard, id)| (guard.item().to_owned(), (*id).to_owned()));
    let expected = BTreeMap::from_iter(expected);
    while view.owners() != expected {
        or_timeout(view.changed()).await.unwrap();
    }
    for (item, id) in expected {
        assert_eq!(view.owner(&item), Some(id));
    }
}

#[tokio::test]
async fn an_item_keeps_its_owner_until_the_guard_is_dropped() {
    let plain = LockOptions::default;
    // Each case has the options of the locks, and whether the members share a session.
    for (lock, is_shared) in [
        (plain(), false),
        (plain(), true),
        (plain().data("the same address"), false),
        (plain().layout(Layout::Kazoo), false),
        (plain().layout(Layout::Kazoo), true),
    ] {
        let (server, zk) = start_with_client().await;
        let other = if is_shared {
            zk.clone()
        } else {
            connect_to(&server).await
        };
        let mut view = PartitionView::new(&connect_to(&server).await, "/p");
        or_timeout(view.ready()).await.unwrap();
        assert_eq!((view.owner("0"), view.is_stale()), (None, false));

        let mut first = join(&zk, "pod-1", 2, lock.clone());
        let [left, right] = [next_item(&mut first).await, next_item(&mut first).await];
        let mut second = join(&other, "pod-2", 2, lock);
        let is_left_recalled = tokio::select! {
            _ = or_timeout(left.lost()) => true,
            _ = right.lost() => false,
        };
        wait_for_owners(&mut view, &[(&left, "pod-1"), (&right, "pod-1")]).await;

        let (kept, recalled) = if is_left_recalled {
            (right, left)
        } else {
            (left, right)
        };
        drop(recalled);
        let moved = next_item(&mut second).await;
        wait_for_owners(&mut view, &[(&kept, "pod-1"), (&moved, "pod-2")]).await;
        drop((first, kept, second, moved));
        wait_for_owners(&mut view, &[]).await;
    }
}

#[tokio::test]
async fn a_view_needs_two_watches_for_any_number_of_items() {
    let (_server, zk, client) = start_direct_and_proxied().await;
    let mut member = join(&zk, "pod-1", 300, LockOptions::default());
    let mut guards = Vec::new();
    while guards.len() < 300 {
        guards.push(next_item(&mut member).await);
    }
    let view = PartitionView::new(&client.zk, "/p");
    or_timeout(view.ready()).await.unwrap();
    assert_eq!(view.owners().len(), 300);
    assert_eq!(client.count_requests(zk_testkit::OpCode::ADD_WATCH), 2);
}

/// The guide advises this for the state of a shard.
#[tokio::test]
async fn a_fence_saves_after_a_lost_guard_unless_the_session_has_expired() {
    let (server, zk, client) = start_direct_and_proxied().await;
    zk.create("/state", "").await.unwrap();
    let lock = LockOptions::default().loss(LossPolicy::OnSuspend);
    let mut member = join(&client.zk, "pod-1", 1, lock);
    let patient = client.zk.with_retry(RetryPolicy::until_answered());
    let save = |shard: &PartitionGuard, state| shard.fence(patient.txn().set("/state", state));

    let shard = next_item(&mut member).await;
    // The client watches the connection only after a moment.
    or_timeout(async {
        while shard.is_held() {
            client.reconnect().await;
        }
    })
    .await;
    save(&shard, "1").commit_once().await.unwrap();
    drop(shard);

    let shard = next_item(&mut member).await;
    client.expire_session(&server).await;
    or_timeout(shard.lost()).await;
    let refusal = or_timeout(save(&shard, "2").commit_once()).await;
    assert_eq!(refusal.unwrap_err().kind(), &ErrorKind::NoNode);
    assert_eq!(zk.get("/state").await.unwrap().data, "1");
}

async fn wait_for_data(view: &mut PartitionView, item: &str, id: &str, data: &str) {
    let is_expected = |owner: PartitionOwner| owner.id == id && owner.data == data;
    while !view.owner_with_data(item).is_some_and(is_expected) {
        or_timeout(view.changed()).await.unwrap();
    }
}

#[tokio::test]
async fn a_member_that_restarts_with_other_data_keeps_its_item() {
    for layout in [Layout::Curator, Layout::Kazoo] {
        // Both members share a session, and at first also their data.
        let (_server, zk) = start_with_client().await;
        let options = PartitionerOptions::default().settle(Duration::ZERO);
        let options = options.lock(LockOptions::default().layout(layout).data("replaced"));
        let partitioner = Partitioner::with_options(&zk, "/p", ["0", "1"], options);
        let join = |id, data| {
            let partitioner = partitioner.with_member_data(data);
            let run = async move { partitioner.run(id, pending::<()>(), |_| pending()).await };
            tokio::spawn(run)
        };
        let mut view = PartitionView::new(&zk, "/p");
        let _first = join("pod-1", "host:80");
        let second = join("pod-2", "host:80");
        while view.owners().len() < 2 || view.owner("0") == view.owner("1") {
            or_timeout(view.changed()).await.unwrap();
        }
        let is_second = |item: &&str| view.owner(item).is_some_and(|id| id == "pod-2");
        let item = ["0", "1"].into_iter().find(is_second).unwrap();
        wait_for_data(&mut view, item, "pod-2", "host:80").await;

        second.abort();
        wait_for_data(&mut view, item, "pod-1", "host:80").await;
        let _second = join("pod-2", r#"{"data":"81"}"#);
        wait_for_data(&mut view, item, "pod-2", r#"{"data":"81"}"#).await;
    }
}
