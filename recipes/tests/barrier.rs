//! Barriers make clients wait exactly as long as they should.

use std::pin::pin;
use std::time::Duration;

use zk_client::{Acl, Id, Outcome, Perms};
use zk_proto::Request;
use zk_recipes::{Barrier, DoubleBarrier};
use zk_testkit::{Direction, FrameContent, OpCode};

use crate::common::{
    LOCK_DIR, ProxiedClient, or_timeout, run_until_blocked, start_direct_and_proxied,
    start_with_client, start_with_proxied_clients, use_test_runtime,
};

const SHORT_WAIT: Duration = Duration::from_millis(20);

#[tokio::test]
async fn clients_wait_until_a_barrier_is_removed() {
    let (server, [a, b]) = start_with_proxied_clients().await;
    let (here, there) = (Barrier::new(&a.zk, "/a/b"), Barrier::new(&b.zk, "/a/b"));
    or_timeout(there.wait()).await.unwrap();
    for fault in [None, Some(a.proxy.drop_reply(OpCode::MULTI))] {
        or_timeout(here.set()).await.unwrap();
        or_timeout(here.set()).await.unwrap();
        if let Some(fault) = fault {
            or_timeout(fault.wait_until_triggered()).await;
        }
        assert!(!or_timeout(there.wait_timeout(SHORT_WAIT)).await.unwrap());
        let waits = b.proxy.wait_for_request(OpCode::GET_DATA);
        let waiting = tokio::spawn({
            let there = there.clone();
            async move { there.wait().await }
        });
        or_timeout(waits).await;
        b.reconnect().await;
        b.expire_session(&server).await;
        assert!(!waiting.is_finished());
        let fault = a.proxy.drop_reply(OpCode::DELETE);
        or_timeout(here.remove()).await.unwrap();
        or_timeout(fault.wait_until_triggered()).await;
        or_timeout(waiting).await.unwrap().unwrap();
        or_timeout(here.remove()).await.unwrap();
    }
    server.expect_only_nodes(&["/a"]).await.unwrap();
}

#[tokio::test]
async fn a_call_whose_reply_is_lost_does_not_undo_a_later_one() {
    let (_server, zk, client) = start_direct_and_proxied().await;
    let [own, other] = [&client.zk, &zk].map(|zk| Barrier::new(zk, "/barrier"));
    for has_had_child in [false, true] {
        if has_had_child {
            zk.ensure("/barrier/child").await.unwrap();
            zk.delete("/barrier/child").await.unwrap();
        }
        let remove = async { other.remove().await.unwrap() };
        client.lose_reply_to(own.set(), remove).await;
        assert_eq!(own.is_set().await, Ok(false));
    }

    other.set().await.unwrap();
    let set = async { other.set().await.unwrap() };
    client.lose_reply_to(own.remove(), set).await;
    assert_eq!(own.is_set().await, Ok(true));
}

#[tokio::test]
async fn a_client_without_a_marker_sets_a_barrier_at_most_once() {
    let (_server, zk, client) = start_direct_and_proxied().await;
    zk.ensure("/app").await.unwrap();
    let readers = Acl::new(Perms::READ, Id::anyone());
    zk.set_acl("/", [readers]).await.unwrap();
    let [own, other] = [&client.zk, &zk].map(|zk| Barrier::new(zk, "/app/barrier"));
    client.lose_reply_to(own.set(), async {}).await;
    assert_eq!(own.is_set().await, Ok(true));

    other.remove().await.unwrap();
    let set = async {
        assert_eq!(own.set().await.unwrap_err().outcome(), Outcome::Unknown);
        Ok(())
    };
    let remove = async { other.remove().await.unwrap() };
    client.lose_reply_to(set, remove).await;
    assert_eq!(own.is_set().await, Ok(false));
}

fn barrier_of_three(client: &ProxiedClient) -> DoubleBarrier {
    DoubleBarrier::new(&client.zk, LOCK_DIR, 3)
}

#[tokio::test]
async fn members_begin_and_end_together_again_and_again() {
    use_test_runtime();
    let (server, [a, b, c]) = start_with_proxied_clients().await;
    for op in [
        OpCode::CREATE2,
        OpCode::EXISTS,
        OpCode::GET_CHILDREN2,
        OpCode::DELETE,
    ] {
        let faults = [&a, &b, &c].map(|client| client.proxy.drop_reply(op));
        let (first, second) = (barrier_of_three(&a), barrier_of_three(&b));
        let others = tokio::spawn(async move { tokio::join!(first.enter(), second.enter()) });
        let third = or_timeout(barrier_of_three(&c).enter()).await.unwrap();
        let (first, second) = or_timeout(others).await.unwrap();
        let (first, second) = (first.unwrap(), second.unwrap());
        assert!(first.is_held() && second.is_held() && third.is_held());
        let mut leaving = tokio::spawn(async move { tokio::join!(first.leave(), second.leave()) });
        assert!(run_until_blocked(&a.zk, &mut leaving).await.is_none());
        or_timeout(third.leave()).await.unwrap();
        let (first, second) = or_timeout(leaving).await.unwrap();
        first.unwrap();
        second.unwrap();
        drop(faults);
    }
    server.expect_only_nodes(&[LOCK_DIR]).await.unwrap();
}

#[tokio::test]
async fn failed_members_do_not_block_the_others() {
    let (server, [a, b, c, d]) = start_with_proxied_clients().await;
    // A member fails before all have entered. It enters again in its next session.
    let entering = [&a, &b].map(|client| {
        let barrier = barrier_of_three(client);
        tokio::spawn(async move { barrier.enter().await })
    });
    let list = || a.zk.children(LOCK_DIR);
    while list().await.map_or(0, |children| children.names.len()) < 2 {}
    b.expire_session(&server).await;
    let third = or_timeout(barrier_of_three(&c).enter()).await.unwrap();
    let [first, second] = entering.map(or_timeout);
    let first = first.await.unwrap().unwrap();
    let second = second.await.unwrap().unwrap();
    // A member fails before all have left.
    let leaving = tokio::spawn(async move { tokio::join!(first.leave(), third.leave()) });
    b.expire_session(&server).await;
    or_timeout(second.lost()).await;
    let (first, third) = or_timeout(leaving).await.unwrap();
    first.unwrap();
    third.unwrap();
    drop(second);
    server.expect_only_nodes(&[LOCK_DIR]).await.unwrap();
    // All members have failed and left `ready` behind. The next member must not treat this znode as
    // part of its own round.
    d.zk.create("/lock/ready", "").await.unwrap();
    let next = barrier_of_three(&d);
    tokio::select! {
        entered = next.enter() => panic!("{entered:?}"),
        deleted = or_timeout(d.zk.wait_until_deleted("/lock/ready")) => deleted.unwrap(),
    }
    let attempt = or_timeout(barrier_of_three(&d).enter_timeout(SHORT_WAIT)).await;
    assert!(attempt.unwrap().is_none());
    server.expect_only_nodes(&[LOCK_DIR]).await.unwrap();
}

#[tokio::test]
async fn the_next_round_begins_after_all_members_have_failed() {
    let (server, zk) = start_with_client().await;
    let member = or_timeout(DoubleBarrier::new(&zk, LOCK_DIR, 1).enter()).await;
    let next = ProxiedClient::connect(&server).await;
    let waits = next.proxy.wait_for_request(OpCode::GET_DATA);
    let barrier = DoubleBarrier::new(&next.zk, LOCK_DIR, 1);
    let entering = tokio::spawn(async move { barrier.enter().await });
    or_timeout(waits).await;
    drop(member.unwrap());
    assert!(or_timeout(entering).await.unwrap().unwrap().is_held());
}

#[tokio::test]
async fn a_slow_member_does_not_wait_for_members_of_the_next_round() {
    let (server, [fast, slow]) = start_with_proxied_clients().await;
    slow.proxy.delay_frames(Direction::ToClient, SHORT_WAIT);
    let rounds = async |client: &ProxiedClient| {
        let barrier = DoubleBarrier::new(&client.zk, LOCK_DIR, 2);
        // The names of the members are random, and decide which member leaves first.
        for _ in 0..10 {
            barrier.enter().await.unwrap().leave().await.unwrap();
        }
    };
    or_timeout(futures::future::join(rounds(&fast), rounds(&slow))).await;
    server.expect_only_nodes(&[LOCK_DIR]).await.unwrap();
}

/// kazoo deletes "ready" as soon as one member begins to leave.
#[tokio::test]
async fn a_member_enters_even_if_ready_is_deleted_at_once() {
    let (_server, [client]) = start_with_proxied_clients().await;
    let counts = client.proxy.wait_for_frame(|frame| {
        matches!(&frame.content, FrameContent::Request { request, .. }
            if matches!(request, Request::Exists { watch: true, .. }))
    });
    let barrier = barrier_of_three(&client);
    let entering = tokio::spawn(async move { barrier.enter().await });
    or_timeout(counts).await;
    let txn = client.zk.txn().create("/lock/ready", "");
    txn.delete("/lock/ready").await.unwrap();
    assert!(or_timeout(entering).await.unwrap().unwrap().is_held());
}

#[tokio::test]
async fn a_removal_whose_reply_is_lost_keeps_the_next_barrier() {
    let (_server, [a, b]) = start_with_proxied_clients().await;
    let (own, other) = (Barrier::new(&a.zk, "/b"), Barrier::new(&b.zk, "/b"));
    other.set().await.unwrap();
    a.lose_reply_to(own.remove(), async { other.set().await.unwrap() })
        .await;
    assert!(other.is_set().await.unwrap());
}

/// Each request of a member that leaves is delayed in turn, while the next round tries to begin.
#[tokio::test]
async fn a_member_that_leaves_late_keeps_ready_of_the_next_round() {
    use_test_runtime();
    let (_server, zk, slow) = start_direct_and_proxied().await;
    for steps in 0.. {
        let path = format!("/{steps}");
        let entered = or_timeout(DoubleBarrier::new(&slow.zk, &*path, 1).enter()).await;
        let mut leave = pin!(entered.unwrap().leave());
        let next = DoubleBarrier::new(&zk, &*path, 1);
        let next = run_until_blocked(&zk, next.enter());
        let Some(next) = slow.delay_nth_request(steps, leave.as_mut(), next).await else {
            break;
        };
        or_timeout(leave).await.unwrap();
        if let Some(_member) = next.transpose().unwrap() {
            let ready = zk.exists(format!("{path}/ready")).await.unwrap();
            assert!(ready.is_some(), "step {steps}");
        }
    }
}

/// Two clients find the "ready" of a round whose members have all failed.
#[tokio::test]
async fn a_client_that_ends_a_failed_round_late_keeps_ready_of_the_next_round() {
    use_test_runtime();
    let (_server, zk, slow) = start_direct_and_proxied().await;
    for steps in 0..8 {
        let (path, ready) = (format!("/{steps}"), format!("/{steps}/ready"));
        zk.ensure(&*ready).await.unwrap();
        let late = DoubleBarrier::new(&slow.zk, &*path, 3);
        let mut enter = pin!(late.enter());
        let next = DoubleBarrier::new(&zk, &*path, 1);
        let next = run_until_blocked(&zk, next.enter());
        let next = slow.delay_nth_request(steps, enter.as_mut(), next).await;
        slow.wait_for_replies().await;
        if let Some(_member) = next.unwrap().transpose().unwrap() {
            assert!(zk.exists(ready).await.unwrap().is_some(), "step {steps}");
        }
    }
}

#[tokio::test]
async fn a_failed_round_ends_without_the_cleanup_lock_if_the_lock_is_unusable() {
    let (_server, zk) = start_with_client().await;
    for path in ["/closed", "/undeletable", "/taken", "/root"] {
        zk.ensure(format!("{path}/b")).await.unwrap();
    }
    for (path, perms) in [("/closed", Perms::READ), ("/undeletable", Perms::CREATE)] {
        let acl = Acl::new(perms, Id::anyone());
        zk.set_acl(path, [acl]).await.unwrap();
    }
    zk.ensure("/taken/b.zk-ready-lock").await.unwrap();
    let cases = [
        ("/closed", "/b"),
        ("/undeletable", "/b"),
        // The lock of the round before still exists.
        ("/undeletable", "/b"),
        ("/taken", "/b"),
        ("/root/b", "/"),
    ];
    for (root, path) in cases {
        let zk = zk.chroot(root).unwrap();
        let ready = format!("{}/ready", path.trim_end_matches('/'));
        zk.create(ready, "").await.unwrap();
        let entered = or_timeout(DoubleBarrier::new(&zk, path, 1).enter()).await;
        or_timeout(entered.unwrap().leave()).await.unwrap();
    }
}
