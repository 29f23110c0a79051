//! An election has one leader. The leader keeps its znode over a reconnect and loses its role with
//! the session. Every client can see the leader. The tickets name failures of other libraries that
//! a test guards against.

use std::time::Duration;

use futures::FutureExt;
use tokio::time::Instant;
use zk_client::SessionEnd;
use zk_recipes::__private::Contender;
use zk_recipes::election::{ElectionOptions, LeaderGuard, Leaders, Role, Roles};
use zk_recipes::lock::Participant;
use zk_recipes::{
    LeaderLatch, LeaderSelector, LeaderView, LockOptions, LossPolicy, LossReason, Term,
};
use zk_testkit::OpCode;

use crate::common::{
    HANG_TIMEOUT, LOCK_DIR, ProxiedClient, connect_to, list_lock_nodes, next_session, or_timeout,
    start_with_proxied_clients, use_test_runtime,
};

fn latch(client: &ProxiedClient, id: &'static str) -> LeaderLatch {
    LeaderLatch::new(&client.zk, LOCK_DIR, id)
}

async fn expect_follower(roles: &mut Roles) {
    match or_timeout(roles.next()).await {
        Some(Ok(Role::Follower)) => {}
        other => panic!("{other:?}"),
    }
}

/// Waits for the next leadership. After quick changes, the stream may return only the last role.
async fn wait_for_leadership(roles: &mut Roles) -> Term {
    loop {
        match or_timeout(roles.next()).await {
            Some(Ok(Role::Leader(term))) => return term,
            Some(Ok(Role::Follower)) => {}
            other => panic!("{other:?}"),
        }
    }
}

/// Work that uses a copy of the term must stop when the leadership ends.
#[tokio::test]
async fn the_work_stops_when_the_leader_resigns() {
    let (_server, [client]) = start_with_proxied_clients().await;
    let mut roles = latch(&client, "a").roles();
    let term = wait_for_leadership(&mut roles).await;
    let of_work = term.observe();
    let work = tokio::spawn(async move { of_work.run(std::future::pending::<()>()).await });
    assert!(term.valid_until() > Instant::now());
    drop(roles);
    let stopped = or_timeout(work).await.unwrap().unwrap_err();
    assert_eq!(stopped.reason, LossReason::Released);
    assert!(term.valid_until() <= Instant::now());
    assert_eq!(term.loss(), None);
}

/// CURATOR-644, CURATOR-696: a reconnect must not delete the znode and create it again. So there is
/// no race between the two.
#[tokio::test]
async fn a_leader_keeps_its_znode_over_a_reconnect() {
    use_test_runtime();
    let (_server, [client]) = start_with_proxied_clients().await;
    let options = LockOptions::default().loss(LossPolicy::OnSuspend);
    let options = ElectionOptions::default().lock(options);
    let mut roles = LeaderLatch::with_options(&client.zk, LOCK_DIR, "", options).roles();
    let before = wait_for_leadership(&mut roles).await;
    let creates = client.count_requests(OpCode::CREATE2);
    or_timeout(client.zk.sync("/")).await.unwrap();
    client.reconnect().await;
    assert_eq!(before.loss().unwrap().reason, LossReason::Suspended);
    let after = wait_for_leadership(&mut roles).await;
    assert_eq!(after.token(), before.token());
    assert_eq!(after.path(), before.path());
    assert_eq!(after.loss(), None);
    assert_eq!(client.count_requests(OpCode::CREATE2), creates);
    assert_eq!(client.count_requests(OpCode::DELETE), 0);
}

#[tokio::test]
async fn an_expired_leader_becomes_a_follower_and_contends_again() {
    let (server, [a, b]) = start_with_proxied_clients().await;
    let mut of_a = latch(&a, "a").roles();
    let first = wait_for_leadership(&mut of_a).await;
    let watches = b.proxy.wait_for_request(OpCode::GET_DATA);
    let mut of_b = latch(&b, "b").roles();
    expect_follower(&mut of_b).await;
    or_timeout(watches).await;
    assert!(of_b.next().now_or_never().is_none());
    let session = a.expire_session(&server).await;
    expect_follower(&mut of_a).await;
    let reason = first.loss().unwrap().reason;
    assert_eq!(reason, LossReason::SessionEnded(SessionEnd::Expired));
    let second = wait_for_leadership(&mut of_b).await;
    assert!(second.token() > first.token());
    next_session(&a.zk, &session).await;
    assert!(of_a.next().now_or_never().is_none());
    drop(of_b);
    let third = wait_for_leadership(&mut of_a).await;
    assert!(third.token() > second.token());
}

/// ClickHouse#116690, CURATOR-696: the znode of the dead session is first in the queue, but it must
/// not make the client a leader.
#[tokio::test]
async fn a_znode_of_a_dead_session_does_not_lead() {
    let (server, [client]) = start_with_proxied_clients().await;
    let mut roles = latch(&client, "a").roles();
    let before = wait_for_leadership(&mut roles).await;
    let dead_session = client.zk.session();
    let waits = client.proxy.wait_for_request(OpCode::GET_DATA);
    client.resume_as_new_session().await;
    or_timeout(waits).await;
    assert!(matches!(roles.current(), Ok(Role::Follower)));
    server.expire_session(dead_session.id()).await.unwrap();
    let after = wait_for_leadership(&mut roles).await;
    assert!(after.token() > before.token());
    let stat = client.zk.exists(after.path()).await.unwrap().unwrap();
    assert_eq!(stat.ephemeral_owner, client.zk.session().id().0);
}

/// CURATOR-724.
#[tokio::test]
async fn an_election_survives_the_deletion_of_its_directory() {
    let (server, [client]) = start_with_proxied_clients().await;
    let mut roles = latch(&client, "a").roles();
    let before = wait_for_leadership(&mut roles).await;
    let operator = connect_to(&server).await;
    let delete = operator.txn().delete(before.path()).delete(LOCK_DIR);
    or_timeout(delete).await.unwrap();
    assert_eq!(or_timeout(before.lost()).await.reason, LossReason::Removed);
    let after = wait_for_leadership(&mut roles).await;
    assert!(after.token() > before.token());
    assert_eq!(list_lock_nodes(&operator).await.len(), 1);
}

#[tokio::test]
async fn a_release_by_a_follower_does_not_end_its_next_term() {
    use_test_runtime();
    let (_server, [a, b]) = start_with_proxied_clients().await;
    let first = or_timeout(latch(&a, "a").campaign()).await.unwrap();
    let mut roles = latch(&b, "b").roles();
    expect_follower(&mut roles).await;
    roles.release();
    first.release().await.unwrap();
    let term = wait_for_leadership(&mut roles).await;
    b.wait_for_replies().await;
    assert_eq!((term.loss(), b.count_requests(OpCode::DELETE)), (None, 0));
}

#[tokio::test]
async fn roles_end_with_the_client() {
    let (_server, [client]) = start_with_proxied_clients().await;
    let mut roles = latch(&client, "a").roles();
    wait_for_leadership(&mut roles).await;
    let closed = or_timeout(client.zk.close(HANG_TIMEOUT)).await;
    assert!(closed.session_closed);
    while or_timeout(roles.next()).await.unwrap().is_ok() {}
    assert!(or_timeout(roles.next()).await.is_none());
    assert!(roles.current().is_err());
}

/// A candidate whose owner does not read its roles must still become the leader. Otherwise the
/// group would have no leader.
#[tokio::test]
async fn a_candidate_takes_part_even_if_its_roles_are_not_read() {
    let (server, [a, b, c]) = start_with_proxied_clients().await;
    let first = or_timeout(latch(&a, "a").campaign()).await.unwrap();
    let watches = b.proxy.wait_for_request(OpCode::GET_DATA);
    let busy = latch(&b, "b").roles();
    or_timeout(watches).await;
    let mut leaders = LeaderView::new(&c.zk, LOCK_DIR).leaders();
    let mut next = async || {
        let leader = or_timeout(leaders.next()).await.unwrap().unwrap();
        leader.map(|leader| leader.id)
    };
    assert_eq!(next().await.unwrap(), "a");
    first.release().await.unwrap();
    assert_eq!(next().await.unwrap(), "b");
    while !matches!(busy.current(), Ok(Role::Leader(_))) {
        tokio::task::yield_now().await;
    }
    // The candidate remains a candidate after it has released the leadership.
    let other = latch(&c, "c");
    let campaign = tokio::spawn(async move { other.campaign().await });
    while latch(&a, "a").participants().await.unwrap().len() != 2 {}
    busy.release();
    let second = or_timeout(campaign).await.unwrap().unwrap();
    assert_eq!(next().await.unwrap(), "c");
    second.release().await.unwrap();
    assert_eq!(next().await.unwrap(), "b");
    drop((busy, leaders));
    server.expect_only_nodes(&[LOCK_DIR]).await.unwrap();
}

#[tokio::test]
async fn a_candidate_has_curators_name() {
    let (_server, [client]) = start_with_proxied_clients().await;
    let leader = or_timeout(latch(&client, "a").campaign()).await.unwrap();
    let name = leader.path().strip_prefix("/lock/").unwrap();
    assert!(Contender::parse(name).is_some() && name.contains("-latch-"));
}

#[tokio::test]
async fn a_view_costs_one_list_and_one_read_and_creates_nothing() {
    use_test_runtime();
    let (server, [watcher, candidate]) = start_with_proxied_clients().await;
    let view = LeaderView::new(&watcher.zk, LOCK_DIR);
    assert_eq!(or_timeout(view.get()).await.unwrap(), None);
    server.expect_only_nodes(&[]).await.unwrap();
    let leader = or_timeout(latch(&candidate, "a").campaign()).await.unwrap();
    let before = watcher.proxy.frames().len();
    let Participant {
        path,
        id,
        token,
        is_holder,
        ..
    } = view.get().await.unwrap().unwrap();
    assert_eq!((&*path, token), (leader.path(), leader.token()));
    assert!(is_holder && id == "a");
    let frames = watcher.proxy.frames().split_off(before);
    for op in [OpCode::PAGE, OpCode::GET_DATA] {
        assert_eq!(
            frames.iter().filter(|frame| frame.is_request(op)).count(),
            1
        );
    }
}

/// CURATOR-105: if there is no election, a view sends its requests once and then waits.
#[tokio::test]
async fn a_view_sends_requests_only_after_a_change() {
    use_test_runtime();
    let (_server, [watcher, candidate]) = start_with_proxied_clients().await;
    let view = LeaderView::new(&watcher.zk, LOCK_DIR);
    let mut seen = view.leaders();
    let quiet = async |seen: &mut Leaders| {
        assert!(seen.next().now_or_never().is_none());
        or_timeout(watcher.zk.sync("/")).await.unwrap();
        assert!(seen.next().now_or_never().is_none());
        let looks = [
            OpCode::PAGE,
            OpCode::GET_CHILDREN2,
            OpCode::EXISTS,
            OpCode::GET_DATA,
        ];
        looks.map(|op| watcher.count_requests(op))
    };
    assert_eq!(or_timeout(seen.next()).await.unwrap().unwrap(), None);
    assert_eq!(quiet(&mut seen).await, [1, 0, 1, 0]);
    candidate.zk.create(LOCK_DIR, "").await.unwrap();
    // The directory exists and is empty. There is still no leader, and the view watches the
    // directory.
    watcher.wait_for_replies().await;
    let watched = watcher.proxy.wait_for_request(OpCode::PAGE);
    assert!(seen.next().now_or_never().is_none());
    or_timeout(watched).await;
    let leader = or_timeout(latch(&candidate, "a").campaign()).await.unwrap();
    assert!(or_timeout(seen.next()).await.unwrap().unwrap().is_some());
    let asked = quiet(&mut seen).await;
    assert_eq!(quiet(&mut seen).await, asked);
    drop(leader);
}

#[tokio::test]
async fn a_view_reports_every_change_of_leader_and_id() {
    let (server, [watcher]) = start_with_proxied_clients().await;
    let [a, b] = ProxiedClient::connect_many(&server).await;
    let view = LeaderView::new(&watcher.zk, LOCK_DIR);
    let mut seen = view.leaders();
    let mut next = async || {
        let participant = or_timeout(seen.next()).await.unwrap().unwrap();
        participant.map(|participant| participant.id)
    };
    assert_eq!(next().await, None);
    let first = or_timeout(latch(&a, "a").campaign()).await.unwrap();
    assert_eq!(next().await.unwrap(), "a");
    let candidate = latch(&b, "b");
    let watches = b.proxy.wait_for_request(OpCode::GET_DATA);
    let campaign = tokio::spawn(async move { candidate.campaign().await });
    or_timeout(watches).await;
    or_timeout(first.proclaim("a2")).await.unwrap();
    assert_eq!(next().await.unwrap(), "a2");
    watcher.reconnect().await;
    or_timeout(first.release()).await.unwrap();
    assert_eq!(next().await.unwrap(), "b");
    let second = or_timeout(campaign).await.unwrap().unwrap();
    or_timeout(second.release()).await.unwrap();
    assert_eq!(next().await, None);
    server
        .expect_only_nodes_within(Duration::ZERO, &[LOCK_DIR])
        .await
        .unwrap_err();
    drop(seen);
    server.expect_only_nodes(&[LOCK_DIR]).await.unwrap();
}

#[tokio::test]
async fn a_selector_runs_work_while_it_leads_and_again_after_a_loss() {
    let (server, [a, b]) = start_with_proxied_clients().await;
    let options = ElectionOptions::default().cooldown(Duration::from_millis(1));
    let selector = LeaderSelector::with_options(&a.zk, LOCK_DIR, "a", options);
    let (sender, mut terms) = tokio::sync::mpsc::unbounded_channel();
    let running = tokio::spawn(async move {
        let (mut led, shutdown) = (0, zk_client::CancellationToken::new());
        let lead = |leader: LeaderGuard| {
            led += 1;
            sender.send(leader).unwrap();
            if led == 3 {
                shutdown.cancel();
            }
            async move {
                match led {
                    2 => Ok(()),
                    _ => std::future::pending().await,
                }
            }
        };
        selector.run(shutdown.cancelled(), lead).await
    });
    let first = or_timeout(terms.recv()).await.unwrap();
    // A selector contends like a mutex, as in Curator. So a mutex can wait for it.
    let lock = b.enqueue_for_lock().await;
    a.expire_session(&server).await;
    let held = or_timeout(lock).await.unwrap().unwrap();
    or_timeout(first.lost()).await;
    assert!(terms.recv().now_or_never().is_none());
    or_timeout(held.release()).await.unwrap();
    let second = or_timeout(terms.recv()).await.unwrap();
    let third = or_timeout(terms.recv()).await.unwrap();
    assert!(first.token() < second.token() && second.token() < third.token());
    assert_eq!(or_timeout(running).await.unwrap(), Ok(()));
    server.expect_only_nodes(&[LOCK_DIR]).await.unwrap();
}
