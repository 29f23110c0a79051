//! A mutex has one holder at a time, even if connections, sessions and znodes are lost. It leaves
//! no znodes behind. The tickets name failures of other libraries that a test guards against.

use std::pin::pin;
use std::time::Duration;

use futures::FutureExt;
use tokio::time::Instant;
use zk_client::{ErrorKind, OwnedNode, Parents, SessionEnd};
use zk_recipes::__private::{Contender, Family, LockKind};
use zk_recipes::Layout;
use zk_recipes::election::LeaderGuard;
use zk_recipes::lock::MutexGuard;
use zk_recipes::{Error, LockOptions, LossPolicy, LossReason, Mutex, RwLock, Term};
use zk_testkit::{Direction, ErrorCode, FrameContent, OpCode};

use crate::common::clock::{freeze_clock, skip_time, start_server_on_real_clock};
use crate::common::{
    HANG_TIMEOUT, LOCK_DIR, LONG_SESSION_TIMEOUT, ProxiedClient, SHORT_SESSION_TIMEOUT,
    client_builder, connect_to, list_lock_nodes, next_session, or_timeout, poll_then_drop,
    run_until_blocked, start_direct_and_proxied, start_server, start_with_client,
    start_with_proxied_clients, use_test_runtime,
};

fn error_kind(error: &Error) -> &ErrorKind {
    match error {
        Error::Client(error) => error.kind(),
        other => panic!("{other}"),
    }
}

/// The directory must exist, so that only the watch on the holder's znode sends an `exists`.
async fn lock_and_wait_for_watch(client: &ProxiedClient) -> MutexGuard {
    let watched = client.proxy.wait_for_request(OpCode::EXISTS);
    let guard = client.lock().await;
    or_timeout(watched).await;
    guard
}

#[tokio::test]
async fn contenders_get_the_lock_in_the_order_of_their_requests() {
    let (server, [holder]) = start_with_proxied_clients().await;
    let mut guard = holder.lock().await;
    let mut waiting = Vec::new();
    for _ in 0..3 {
        let client = ProxiedClient::connect(&server).await;
        let lock = client.enqueue_for_lock().await;
        waiting.push((client, lock));
    }
    for (_client, lock) in &mut waiting {
        assert!(!lock.is_finished());
        let token = guard.token();
        guard.release().await.unwrap();
        guard = or_timeout(lock).await.unwrap().unwrap();
        assert!(guard.token() > token);
    }
    drop(guard);
    server.expect_only_nodes(&[LOCK_DIR]).await.unwrap();
}

#[tokio::test]
async fn a_contender_has_curators_name_and_its_data() {
    let (_server, [client]) = start_with_proxied_clients().await;
    let mutex = Mutex::with_options(&client.zk, LOCK_DIR, LockOptions::default().data("host-1"));
    let guard = or_timeout(mutex.lock()).await.unwrap();
    let name = guard.path().strip_prefix("/lock/").unwrap();
    let contender = Contender::parse(name).unwrap();
    assert_eq!(contender.family(), Family::Curator);
    assert!(name.contains(&format!("-{}", Layout::Curator.label(LockKind::Lock))));
    let node = client.zk.get(guard.path()).await.unwrap();
    assert_eq!(node.data, "host-1");
    assert_eq!(node.stat.czxid.0, guard.token().get());
}

/// The herd effect (ZooKeeper's recipes guide, *Locks*).
#[tokio::test]
async fn a_release_wakes_one_contender() {
    use_test_runtime();
    let (server, [holder]) = start_with_proxied_clients().await;
    let guard = holder.lock().await;
    let mut waiting = Vec::new();
    for _ in 0..4 {
        let client = ProxiedClient::connect(&server).await;
        let lock = client.enqueue_for_lock().await;
        waiting.push((client, lock));
    }
    guard.release().await.unwrap();
    let mut events = 0;
    let (first, lock) = waiting.remove(0);
    let guard = or_timeout(lock).await.unwrap().unwrap();
    for client in waiting.iter().map(|(client, _)| client).chain([&first]) {
        // The server sends events before the reply to this request.
        client.zk.sync("/").await.unwrap();
        let frames = client.proxy.frames();
        events += frames.iter().filter(|frame| frame.is_event()).count();
    }
    assert_eq!(events, 1);
    for (_client, lock) in &waiting {
        lock.abort();
    }
    drop(guard);
    server.expect_only_nodes(&[LOCK_DIR]).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn locking_and_releasing_a_free_lock_takes_three_requests() {
    // After a short time, a holder would also watch its znode.
    let _frozen = freeze_clock();
    let server = start_server_on_real_clock().await;
    let client = ProxiedClient::connect(&server).await;
    client.lock().await.release().await.unwrap();
    client.wait_for_replies().await;
    let before = client.proxy.frames().len();
    client.lock().await.release().await.unwrap();
    client.wait_for_replies().await;
    let frames = client.proxy.frames().split_off(before);
    let requests = frames.iter().filter_map(|frame| match &frame.content {
        FrameContent::Request { request, .. } => Some(request.op()),
        _ => None,
    });
    let expected = [
        OpCode::CREATE2,
        OpCode::PAGE,
        OpCode::DELETE,
        // `wait_for_replies` has sent this request.
        OpCode::SYNC,
    ];
    assert_eq!(requests.collect::<Vec<_>>(), expected);
}

#[tokio::test]
async fn a_contender_lists_the_others_before_the_reply_to_its_create() {
    let (_server, [client]) = start_with_proxied_clients().await;
    client.lock().await.release().await.unwrap();
    let list = client.proxy.wait_for_request(OpCode::PAGE);
    let replies = client.proxy.pause_frames(Direction::ToClient);
    let lock = client.spawn_lock();
    or_timeout(list).await;
    drop(replies);
    let guard = or_timeout(lock).await.unwrap().unwrap();
    guard.release().await.unwrap();
}

#[tokio::test]
async fn lock_timeout_ends_in_time_and_leaves_no_znode() {
    let (server, [client]) = start_with_proxied_clients().await;
    let guard = client.lock().await;
    let locked = or_timeout(client.mutex().lock_timeout(Duration::from_millis(100))).await;
    assert!(locked.unwrap().is_none());
    let one_left = async { while list_lock_nodes(&client.zk).await.len() != 1 {} };
    or_timeout(one_left).await;
    drop(guard);
    server.expect_only_nodes(&[LOCK_DIR]).await.unwrap();
}

/// CURATOR-240.
#[tokio::test]
async fn a_dropped_wait_leaves_no_watch() {
    let server = start_server().await;
    // If a client has several watches on a znode, the server counts them as one.
    let [holder, client] = ProxiedClient::connect_many(&server).await;
    let guard = holder.lock().await;
    let lock = client.enqueue_for_lock().await;
    let watches = async |count| while server.watch_count().await.unwrap() != count {};
    // The holder also watches its own znode.
    or_timeout(watches(2)).await;
    lock.abort();
    or_timeout(watches(1)).await;
    drop(guard);
    server.expect_only_nodes(&[LOCK_DIR]).await.unwrap();
}

/// A dropped `try_lock` or `release` must not leave a znode, after any number of polls.
#[tokio::test]
async fn a_dropped_try_or_release_leaves_no_contender() {
    use_test_runtime();
    let (server, [client, next]) = start_with_proxied_clients().await;
    client.zk.create(LOCK_DIR, "").await.unwrap();
    let mut finished = false;
    for polls in 0..12 {
        let holder = next.lock().await;
        let mutex = client.mutex();
        finished = poll_then_drop(polls, mutex.try_lock()).await.is_some();
        drop(holder);
        next.lock().await.release().await.unwrap();
        if finished {
            break;
        }
    }
    assert!(finished, "trying takes more than 12 polls");
    for polls in 0..3 {
        let guard = client.lock().await;
        poll_then_drop(polls, guard.release()).await;
        next.lock().await.release().await.unwrap();
    }
    server.expect_only_nodes(&[LOCK_DIR]).await.unwrap();
}

/// CURATOR-462: the client repeats a failed deletion.
#[tokio::test]
async fn a_guard_dropped_without_a_connection_releases_the_lock() {
    let (server, [client, next]) = start_with_proxied_clients().await;
    let guard = client.lock().await;
    let refusal = client.proxy.refuse_connections();
    client.proxy.cut_connections();
    drop(guard);
    assert!(next.try_lock().await.is_none());
    drop(refusal);
    drop(next.lock().await);
    server.expect_only_nodes(&[LOCK_DIR]).await.unwrap();
}

#[tokio::test]
async fn the_fence_of_an_expired_lock_fails_in_the_next_session() {
    let (server, [client]) = start_with_proxied_clients().await;
    let guard = client.lock().await;
    let session = client.expire_session(&server).await;
    next_session(&client.zk, &session).await;
    let write = guard.fence(client.zk.txn()).create("/written", "");
    let error = or_timeout(write).await.unwrap_err();
    assert_eq!(
        (error.kind(), error.txn_index()),
        (&ErrorKind::NoNode, Some(0))
    );
    // The servers have already deleted the znode.
    or_timeout(guard.release()).await.unwrap();
}

/// While a process is paused, its lease runs out. Another client may hold the lock when the process
/// continues.
#[tokio::test]
async fn no_lock_is_granted_after_the_lease_ran_out() {
    let server = start_server_on_real_clock().await;
    let client = ProxiedClient::connect_with_timeout(&server, SHORT_SESSION_TIMEOUT).await;
    client.zk.create(LOCK_DIR, "").await.unwrap();
    let mutex = client.mutex();
    let mut lock = pin!(mutex.lock());
    let listed = client.proxy.wait_for_request(OpCode::PAGE);
    tokio::select! {
        biased;
        _ = &mut lock => panic!("locked before the reply to the list"),
        _ = listed => {}
    }
    client.wait_for_replies().await;
    skip_time(SHORT_SESSION_TIMEOUT);
    let guard = or_timeout(lock).await.unwrap();
    assert!(guard.valid_until() > Instant::now());
}

/// The lease runs out while the client holds the lock. Work must not start, even if the client has
/// not noticed the loss yet.
#[tokio::test]
async fn no_work_begins_after_the_lease_ran_out() {
    let server = start_server_on_real_clock().await;
    let client = ProxiedClient::connect_with_timeout(&server, SHORT_SESSION_TIMEOUT).await;
    let guard = client.lock().await;
    skip_time(SHORT_SESSION_TIMEOUT);
    let mut begun = false;
    let lost = guard.run(async { begun = true }).await.unwrap_err();
    assert_eq!((lost.reason, begun), (LossReason::LeaseExpired, false));
}

#[tokio::test]
async fn try_run_returns_the_error_of_the_work_or_the_loss() {
    let (_server, [client]) = start_with_proxied_clients().await;
    let guard = client.lock().await;
    let done = guard.try_run(async { Ok::<_, Error>(5) }).await;
    assert_eq!(done, Ok(5));
    let failed = guard
        .try_run(async { Ok(client.zk.get("/none").await?) })
        .await;
    assert_eq!(error_kind(&failed.unwrap_err()), &ErrorKind::NoNode);
    client.zk.delete(guard.path()).await.unwrap();
    let lost = guard.try_run(std::future::pending::<Result<(), Error>>());
    let reason = LossReason::Removed;
    let token = guard.token();
    let Err(Error::Lost(lost)) = or_timeout(lost).await else {
        panic!("no loss reported")
    };
    assert_eq!((lost.reason, lost.token), (reason, token));
}

/// CURATOR-604, ClickHouse#116690: the server resumes a session as another session. The contender's
/// znode belongs to the dead session and is first in the queue until the servers delete it.
#[tokio::test]
async fn a_znode_of_a_dead_session_does_not_get_the_lock() {
    use_test_runtime();
    let (server, [client, holder]) = start_with_proxied_clients().await;
    let held = holder.lock().await;
    let mut lock = client.enqueue_for_lock().await;
    let before = client.zk.session();
    client.resume_as_new_session().await;
    let after = next_session(&client.zk, &before).await;
    assert_eq!(before.end(), Some(SessionEnd::Expired));
    held.release().await.unwrap();
    assert!(run_until_blocked(&client.zk, &mut lock).await.is_none());
    server.expire_session(before.id()).await.unwrap();
    let guard = or_timeout(lock).await.unwrap().unwrap();
    let stat = client.zk.exists(guard.path()).await.unwrap().unwrap();
    assert_eq!(stat.ephemeral_owner, after.id().0);
}

/// CURATOR-604: the client requests the list while its session is alive, and reads the reply after
/// the session has ended.
#[tokio::test]
async fn a_list_from_an_ended_session_does_not_grant_the_lock() {
    let (server, [client]) = start_with_proxied_clients().await;
    let before = client.zk.session();
    let mutex = client.mutex();
    let mut lock = pin!(mutex.lock());
    let listed = client
        .proxy
        .wait_for_frame(|frame| frame.is_reply(OpCode::PAGE));
    tokio::select! {
        biased;
        _ = listed => {}
        locked = &mut lock => panic!("{locked:?} before the list arrived"),
    }
    client.resume_as_new_session().await;
    let after = next_session(&client.zk, &before).await;
    server.expire_session(before.id()).await.unwrap();
    let guard = or_timeout(lock).await.unwrap();
    let stat = client.zk.exists(guard.path()).await.unwrap().unwrap();
    assert_eq!(stat.ephemeral_owner, after.id().0);
}

/// ClickHouse#116690.
#[tokio::test]
async fn a_session_resumed_as_another_one_loses_the_lock() {
    let (_server, [client]) = start_with_proxied_clients().await;
    let guard = client.lock().await;
    client.resume_as_new_session().await;
    or_timeout(guard.lost()).await;
    let reason = guard.loss().unwrap().reason;
    assert_eq!(reason, LossReason::SessionEnded(SessionEnd::Expired));
}

/// Curator's latch once deleted and created its znode at each reconnect (CURATOR-644).
#[tokio::test]
async fn a_reconnect_in_the_same_session_keeps_the_lock() {
    use_test_runtime();
    let (server, [client]) = start_with_proxied_clients().await;
    client.zk.create(LOCK_DIR, "").await.unwrap();
    let guard = lock_and_wait_for_watch(&client).await;
    client.wait_for_replies().await;
    client.reconnect().await;
    assert_eq!(guard.loss(), None);
    assert_eq!(list_lock_nodes(&client.zk).await.len(), 1);
    // The client has restored the watch on its own znode.
    let operator = connect_to(&server).await;
    operator.delete(guard.path()).await.unwrap();
    or_timeout(guard.lost()).await;
    assert_eq!(guard.loss().unwrap().reason, LossReason::Removed);
}

/// CURATOR-645: a reconnect must not delete the znode and create it again.
#[tokio::test]
async fn a_contender_keeps_its_place_over_a_reconnect() {
    use_test_runtime();
    let (_server, [holder, client, next]) = start_with_proxied_clients().await;
    let held = holder.lock().await;
    let lock = client.enqueue_for_lock().await;
    let last = next.enqueue_for_lock().await;
    client.reconnect().await;
    held.release().await.unwrap();
    let guard = or_timeout(lock).await.unwrap().unwrap();
    assert!(!last.is_finished());
    assert_eq!(client.count_requests(OpCode::CREATE2), 1);
    assert_eq!(client.count_requests(OpCode::DELETE), 0);
    drop(guard);
    drop(or_timeout(last).await.unwrap().unwrap());
}

/// The connection is lost more often than the client repeats a read.
#[tokio::test]
async fn a_contender_outlasts_many_lost_connections() {
    use_test_runtime();
    let (_server, operator, client) = start_direct_and_proxied().await;
    operator.create(LOCK_DIR, "").await.unwrap();
    // A retrying handle gives up before it has lost this many connections.
    let faults = [(); 30].map(|()| client.proxy.drop_reply(OpCode::PAGE));
    let guard = client.lock().await;
    for fault in faults {
        or_timeout(fault.wait_until_triggered()).await;
    }
    assert_eq!(client.count_requests(OpCode::CREATE2), 1);
    drop(guard);
}

#[tokio::test]
async fn the_policy_on_suspend_loses_the_lock_with_the_connection() {
    let (_server, [client]) = start_with_proxied_clients().await;
    let guard = client.lock_with_policy(LossPolicy::OnSuspend).await;
    // The task that watches the lock runs before the reply to this request arrives.
    or_timeout(client.zk.sync("/")).await.unwrap();
    client.proxy.cut_connections();
    or_timeout(guard.lost()).await;
    assert_eq!(guard.loss().unwrap().reason, LossReason::Suspended);
}

/// The connection is still open, but its replies are too early to extend the lease.
#[tokio::test]
async fn a_lease_that_runs_out_loses_the_lock_even_while_connected() {
    let server = start_server_on_real_clock().await;
    let client = ProxiedClient::connect_with_timeout(&server, SHORT_SESSION_TIMEOUT).await;
    let guard = client.lock_with_policy(LossPolicy::OnSuspend).await;
    // These replies postpone the read timeout. No request may wait during the next skip, because
    // the client would then leave the server.
    skip_time(SHORT_SESSION_TIMEOUT / 7);
    for _ in 0..2 {
        or_timeout(client.zk.sync("/")).await.unwrap();
    }
    let _renewals = client.proxy.pause_frames(Direction::ToServer);
    assert!(guard.is_held());

    skip_time(guard.valid_until() - Instant::now());
    or_timeout(guard.lost()).await;
    assert_eq!(guard.loss().unwrap().reason, LossReason::LeaseExpired);
}

/// CURATOR-460: without any reply from a server, the client loses the lock before the servers give
/// it to the next contender.
#[tokio::test]
async fn the_lease_ends_before_the_next_contender_holds() {
    let server = start_server_on_real_clock().await;
    let client = ProxiedClient::connect_with_timeout(&server, SHORT_SESSION_TIMEOUT).await;
    let next = ProxiedClient::connect(&server).await;
    let guard = client.lock().await;
    let isolation = client.isolate();
    // The server has received its last request, so it keeps the session for one more timeout.
    let expiry = Instant::now() + SHORT_SESSION_TIMEOUT;
    skip_time(SHORT_SESSION_TIMEOUT);
    client.expire_session(&server).await;
    let successor = next.lock().await;
    assert!(guard.lost().now_or_never().is_some(), "no loss reported");
    assert_eq!(guard.loss().unwrap().reason, LossReason::LeaseExpired);
    assert!(guard.valid_until() <= expiry);
    assert!(successor.token() > guard.token());
    drop(isolation);
}

/// The session timeout is longer than any wait in this test. So only the disconnect timeout frees
/// the lock.
#[tokio::test(start_paused = true)]
async fn a_disconnected_holder_stops_before_the_next_contender_holds() {
    let _frozen = freeze_clock();
    let server = start_server_on_real_clock().await;
    let proxy = server.proxy().await.unwrap();
    let zk = client_builder()
        .servers(proxy.connect_string())
        .session_timeout(LONG_SESSION_TIMEOUT)
        .disconnect_timeout(Duration::from_millis(500));
    let zk = zk.connect().await.unwrap();
    let client = ProxiedClient { proxy, zk };
    let next = ProxiedClient::connect(&server).await;
    let guard = client.lock().await;
    tokio::time::resume();
    let refusal = client.proxy.refuse_connections();
    client.proxy.cut_connections();
    let successor = next.lock().await;
    assert!(guard.lost().now_or_never().is_some(), "no loss reported");
    assert_eq!(guard.loss().unwrap().reason, LossReason::LeaseExpired);
    assert!(successor.token() > guard.token());
    drop(refusal);
}

#[tokio::test]
async fn the_policy_on_expiry_keeps_the_lock_until_the_session_ends() {
    let server = start_server_on_real_clock().await;
    let client = ProxiedClient::connect_with_timeout(&server, SHORT_SESSION_TIMEOUT).await;
    let guard = client.lock_with_policy(LossPolicy::OnExpiry).await;
    let isolation = client.isolate();
    skip_time(SHORT_SESSION_TIMEOUT);
    assert!(guard.is_held());
    skip_time(SHORT_SESSION_TIMEOUT);
    or_timeout(guard.lost()).await;
    let reason = guard.loss().unwrap().reason;
    let expired = SessionEnd::ExpiredLocally;
    assert_eq!(reason, LossReason::SessionEnded(expired));
    drop(isolation);
}

#[tokio::test]
async fn deleting_the_holders_znode_ends_the_lock() {
    use_test_runtime();
    let (server, [client]) = start_with_proxied_clients().await;
    client.zk.create(LOCK_DIR, "").await.unwrap();
    let guard = lock_and_wait_for_watch(&client).await;
    client.wait_for_replies().await;
    let operator = connect_to(&server).await;
    operator.delete(guard.path()).await.unwrap();
    or_timeout(guard.lost()).await;
    assert_eq!(guard.loss().unwrap().reason, LossReason::Removed);
    // Releasing a deleted znode is not an error.
    or_timeout(guard.release()).await.unwrap();
    drop(client.lock().await);
}

#[tokio::test]
async fn deleting_a_waiting_znode_only_costs_its_place() {
    let (server, [client, holder]) = start_with_proxied_clients().await;
    let guard = holder.lock().await;
    let lock = client.enqueue_for_lock().await;
    let operator = connect_to(&server).await;
    for name in list_lock_nodes(&operator).await {
        let path = format!("{LOCK_DIR}/{name}");
        if path != guard.path() {
            operator.delete(path).await.unwrap();
        }
    }
    guard.release().await.unwrap();
    drop(or_timeout(lock).await.unwrap().unwrap());
}

/// CURATOR-240: a watch by `exists` on a deleted znode would wait for a creation that never
/// happens.
#[tokio::test]
async fn a_contender_does_not_wait_for_a_deleted_predecessor() {
    let (server, [holder, client]) = start_with_proxied_clients().await;
    let guard = holder.lock().await;
    let refusal = client.proxy.refuse_connections();
    let unwatched = client.proxy.drop_request(OpCode::GET_DATA);
    let lock = client.spawn_lock();
    or_timeout(unwatched.wait_until_triggered()).await;
    guard.release().await.unwrap();
    drop(refusal);
    drop(or_timeout(lock).await.unwrap().unwrap());
    server.expect_only_nodes(&[LOCK_DIR]).await.unwrap();
}

/// CURATOR-43.
#[tokio::test]
async fn children_that_are_not_contenders_are_ignored() {
    let (_server, [client]) = start_with_proxied_clients().await;
    client.zk.create(LOCK_DIR, "").await.unwrap();
    for name in [
        "0",
        "config",
        "-",
        "_c_",
        "lock-1",
        "zzz0000000000",
        "lock-lock-0000000000",
    ] {
        let path = format!("{LOCK_DIR}/{name}");
        client.zk.create(path, "").await.unwrap();
    }
    client.lock().await.release().await.unwrap();
    assert!(client.try_lock().await.is_some());
}

/// The foreign children fill the page of the contender's predecessors.
#[tokio::test]
async fn many_foreign_children_hide_no_holder_and_block_no_lock() {
    let (_server, [holder, client]) = start_with_proxied_clients().await;
    let guard = holder.lock().await;
    for number in 0..2 * zk_proto::PAGE_PREDECESSORS_MAX {
        let path = format!("{LOCK_DIR}/foreign-{number}");
        holder.zk.create(path, "").await.unwrap();
    }
    assert!(client.try_lock().await.is_none());
    guard.release().await.unwrap();
    assert!(client.try_lock().await.is_some());
}

/// A handover deletes many contenders in this way.
#[tokio::test]
async fn a_deleted_contender_queues_again_without_a_list_of_all_contenders() {
    let (_server, [holder, client]) = start_with_proxied_clients().await;
    let guard = holder.lock().await;
    let _waiting = client.enqueue_for_lock().await;
    let participants = holder.mutex().participants().await.unwrap();
    for _ in 0..2 * zk_proto::PAGE_PREDECESSORS_MAX {
        let later = holder.zk.create(format!("{LOCK_DIR}/lock-"), "");
        later.ephemeral().sequential().await.unwrap();
    }

    let waits_again = client.proxy.wait_for_request(OpCode::GET_DATA);
    let deletion = holder.zk.txn().delete(&participants[1].path);
    deletion.delete(guard.path()).await.unwrap();
    or_timeout(waits_again).await;
    let full_lists = [OpCode::GET_CHILDREN, OpCode::GET_CHILDREN2];
    assert_eq!(full_lists.map(|op| client.count_requests(op)), [0, 0]);
    let participants = holder.mutex().participants().await.unwrap();
    assert_eq!(participants.len(), 2 * zk_proto::PAGE_PREDECESSORS_MAX + 1);
}

/// A writer that becomes a reader creates the newest child, with the lowest number.
#[tokio::test]
async fn the_lock_waits_for_a_newer_contender_with_a_lower_number() {
    let (_server, [holder, client]) = start_with_proxied_clients().await;
    let lock = RwLock::new(&holder.zk, LOCK_DIR);
    let writer = or_timeout(lock.write()).await.unwrap();
    let mut waiting = client.enqueue_for_lock().await;
    for _ in 0..2 * zk_proto::PAGE_PREDECESSORS_MAX {
        let later = holder.zk.create(format!("{LOCK_DIR}/lock-"), "");
        later.sequential().await.unwrap();
    }
    holder.zk.ensure("/lock/without-a-number").await.unwrap();

    let watched = client.proxy.wait_for_request(OpCode::GET_DATA);
    let reader = or_timeout(writer.downgrade()).await.unwrap();
    tokio::select! {
        _ = &mut waiting => panic!("the lock is held beside a reader"),
        frame = or_timeout(watched) => assert!(format!("{frame:?}").contains(reader.path())),
    }
    reader.release().await.unwrap();
    drop(or_timeout(waiting).await.unwrap().unwrap());
}

#[tokio::test]
async fn the_lock_waits_for_contenders_of_other_libraries() {
    let (_server, other, client) = start_direct_and_proxied().await;
    client.zk.create(LOCK_DIR, "").await.unwrap();
    for name in [
        "x-72057594037927936-",
        "0d31d2f43f434d0b8f071e5b41a1d0a7lock-",
        "0d31d2f43f434d0b8f071e5b41a1d0a7latch-",
        "0d31d2f43f434d0b8f071e5b41a1d0a7__WRIT__",
        "n_",
    ] {
        let path = format!("{LOCK_DIR}/{name}");
        let foreign = other.create(path, "").ephemeral().sequential();
        let foreign = foreign.await.unwrap();
        assert!(client.try_lock().await.is_none());
        other.delete(foreign.path()).await.unwrap();
        assert!(client.try_lock().await.is_some());
    }
}

/// kazoo#730: after the overflow, later contenders have smaller numbers.
#[tokio::test]
async fn a_sequence_that_overflows_keeps_the_order() {
    let (_server, other, client) = start_direct_and_proxied().await;
    let guard = client.lock().await;
    // The contender after `i32::MAX` gets the number `i32::MIN`.
    let overflown = format!("{LOCK_DIR}/lock--2147483648");
    other.create(&overflown, "").ephemeral().await.unwrap();
    let watches = client.proxy.wait_for_request(OpCode::GET_DATA);
    let lock = client.spawn_lock();
    let FrameContent::Request { request, .. } = or_timeout(watches).await.content else {
        panic!("expected a request");
    };
    assert!(format!("{request:?}").contains(&overflown));
    guard.release().await.unwrap();
    client.zk.sync("/").await.unwrap();
    assert!(!lock.is_finished());
    other.delete(&overflown).await.unwrap();
    drop(or_timeout(lock).await.unwrap().unwrap());
}

/// CURATOR-724, CURATOR-537: the directory is deleted between two locks, and its sequence numbers
/// start again.
#[tokio::test]
async fn a_deleted_directory_is_created_again_and_tokens_grow() {
    let (_server, [client]) = start_with_proxied_clients().await;
    let mutex = Mutex::new(&client.zk, "/deep/er/lock");
    let mut last = None;
    for _ in 0..3 {
        let guard = or_timeout(mutex.lock()).await.unwrap();
        assert!(guard.path().ends_with("lock-0000000000"));
        assert!(last < Some(guard.token()));
        last = Some(guard.token());
        guard.release().await.unwrap();
        client.zk.delete("/deep/er/lock").await.unwrap();
        client.zk.delete("/deep/er").await.unwrap();
    }
    let options = LockOptions::default().parents(Parents::Require);
    let strict = Mutex::with_options(&client.zk, "/none", options);
    let error = or_timeout(strict.lock()).await.unwrap_err();
    assert_eq!(error_kind(&error), &ErrorKind::NoNode);
}

/// CURATOR-724: one transaction deletes the directory and all its children.
#[tokio::test]
async fn deleting_the_directory_only_costs_a_contender_its_place() {
    let (server, [holder, client]) = start_with_proxied_clients().await;
    let guard = holder.lock().await;
    let lock = client.enqueue_for_lock().await;
    let operator = connect_to(&server).await;
    let mut delete = operator.txn();
    for name in list_lock_nodes(&operator).await {
        delete = delete.delete(format!("{LOCK_DIR}/{name}"));
    }
    or_timeout(delete.delete(LOCK_DIR)).await.unwrap();
    or_timeout(guard.lost()).await;
    let successor = or_timeout(lock).await.unwrap().unwrap();
    assert!(successor.token() > guard.token());
    assert_eq!(list_lock_nodes(&operator).await.len(), 1);
}

/// kazoo#482, CURATOR-720.
#[tokio::test]
async fn a_closed_client_ends_waits_and_locks() {
    let (server, [holder, client]) = start_with_proxied_clients().await;
    let guard = holder.lock().await;
    let lock = client.enqueue_for_lock().await;
    assert!(
        or_timeout(client.zk.close(HANG_TIMEOUT))
            .await
            .session_closed
    );
    let error = or_timeout(lock).await.unwrap().unwrap_err();
    assert_eq!(error_kind(&error), &ErrorKind::Closed);
    assert!(
        or_timeout(holder.zk.close(HANG_TIMEOUT))
            .await
            .session_closed
    );
    or_timeout(guard.lost()).await;
    server.expect_only_nodes(&[LOCK_DIR]).await.unwrap();
}

#[tokio::test]
async fn a_mutex_of_a_session_ends_with_it() {
    let (server, [holder, client]) = start_with_proxied_clients().await;
    let _guard = holder.lock().await;
    let session = client.zk.session();
    let mutex = Mutex::new(&session, LOCK_DIR);
    let watches = client.proxy.wait_for_request(OpCode::GET_DATA);
    let lock = tokio::spawn(async move { mutex.lock().await });
    or_timeout(watches).await;
    server.expire_session(session.id()).await.unwrap();
    let error = or_timeout(lock).await.unwrap().unwrap_err();
    assert_eq!(
        error_kind(&error),
        &ErrorKind::SessionEnded(SessionEnd::Expired)
    );
}

/// A task that waits for the loss of a lock must not receive its release as a loss.
#[tokio::test]
async fn a_release_is_not_reported_as_a_loss() {
    let (server, [client]) = start_with_proxied_clients().await;
    client.zk.create(LOCK_DIR, "").await.unwrap();
    for waits in [true, false] {
        let guard = lock_and_wait_for_watch(&client).await;
        let term = guard.observe();
        // The event of the deletion arrives before the reply, because the first reply is dropped.
        let fault = client.proxy.drop_reply(OpCode::DELETE);
        if waits {
            or_timeout(guard.release()).await.unwrap();
        } else {
            drop(guard);
        }
        or_timeout(fault.wait_until_triggered()).await;
        or_timeout(client.zk.sync("/")).await.unwrap();
        assert_eq!(term.loss(), None);
    }
    server.expect_only_nodes(&[LOCK_DIR]).await.unwrap();
}

/// If guards could be cloned, dropping one clone would release the lock that the other one still
/// holds.
#[test]
fn guards_move_between_threads_and_are_not_cloned() {
    struct CloneProbe<T>(std::marker::PhantomData<T>);
    trait NotCloneFallback {
        const IS_CLONE: bool = false;
    }
    impl<T> NotCloneFallback for CloneProbe<T> {}
    impl<T: Clone> CloneProbe<T> {
        const IS_CLONE: bool = true;
    }
    const fn assert_send_and_sync<T: Send + Sync>() {}
    assert_send_and_sync::<MutexGuard>();
    assert_send_and_sync::<LeaderGuard>();
    let clones = [
        CloneProbe::<Mutex>::IS_CLONE,
        CloneProbe::<Term>::IS_CLONE,
        CloneProbe::<MutexGuard>::IS_CLONE,
        CloneProbe::<LeaderGuard>::IS_CLONE,
        CloneProbe::<OwnedNode>::IS_CLONE,
    ];
    assert_eq!(clones, [true, false, false, false, false]);
}

/// Dropping a guard must not need a runtime, so it must not spawn a task.
#[test]
fn a_guard_may_be_dropped_outside_of_any_runtime() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (server, _client, guard) = runtime.block_on(async {
        let (server, [client]) = start_with_proxied_clients().await;
        let guard = client.lock().await;
        (server, client, guard)
    });
    drop(guard);
    runtime
        .block_on(server.expect_only_nodes(&[LOCK_DIR]))
        .unwrap();
}

/// An overloaded server drops requests. This must end neither a lock nor the wait for one.
#[tokio::test]
async fn an_overloaded_server_ends_no_lock_and_no_wait() {
    use_test_runtime();
    let (server, [client, next]) = start_with_proxied_clients().await;
    client.zk.create(LOCK_DIR, "").await.unwrap();
    let watched = client
        .proxy
        .inject_error(OpCode::EXISTS, ErrorCode::THROTTLED_OP);
    let guard = client.lock().await;
    or_timeout(watched.wait_until_triggered()).await;
    let faults = [OpCode::CREATE2, OpCode::PAGE, OpCode::GET_DATA]
        .map(|op| next.proxy.inject_error(op, ErrorCode::THROTTLED_OP));
    let lock = next.spawn_lock();
    for fault in faults {
        or_timeout(fault.wait_until_triggered()).await;
    }
    next.wait_for_replies().await;
    assert!(guard.is_held() && !lock.is_finished());
    guard.release().await.unwrap();
    drop(or_timeout(lock).await.unwrap().unwrap());
    server.expect_only_nodes(&[LOCK_DIR]).await.unwrap();
}

/// A term in a struct must not keep the client alive.
#[tokio::test]
async fn a_stored_term_does_not_keep_the_session() {
    let (server, zk) = start_with_client().await;
    zk.create("/mine", "").ephemeral().await.unwrap();
    let guard = Mutex::new(&zk, LOCK_DIR).lock().await.unwrap();
    let term = guard.observe();
    guard.release().await.unwrap();
    drop(zk);
    server.expect_only_nodes(&[LOCK_DIR]).await.unwrap();
    assert!(!term.is_held());
}

#[tokio::test]
async fn participants_are_listed_and_the_holder_can_be_revoked() {
    use_test_runtime();
    let (server, [client, next]) = start_with_proxied_clients().await;
    let mutex = Mutex::with_options(&client.zk, LOCK_DIR, LockOptions::default().data("a"));
    let guard = or_timeout(mutex.lock()).await.unwrap();
    let lock = next.enqueue_for_lock().await;
    let seen = mutex.participants().await.unwrap();
    let seen = seen.iter().map(|seen| (&*seen.id, seen.is_holder));
    let process = zk_recipes::__private::process_name().as_bytes();
    assert_eq!(
        seen.collect::<Vec<_>>(),
        [(&b"a"[..], true), (process, false)]
    );
    let mut revoked = Box::pin(guard.revoked());
    assert!(futures::poll!(&mut revoked).is_pending());
    next.mutex().revoke().await.unwrap();
    or_timeout(revoked).await;
    assert!(guard.is_held() && !lock.is_finished());
    drop(guard);
    drop(or_timeout(lock).await.unwrap().unwrap());
    server.expect_only_nodes(&[LOCK_DIR]).await.unwrap();
}
