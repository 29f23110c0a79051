//! A lease in `run` is a leadership that outlasts its process.

use std::future::pending;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio_util::task::AbortOnDropHandle;
use zk_client::Handle;
use zk_recipes::election::HandoverError;
use zk_recipes::tasks::{TimeLeaseGuard, TimeLeaseOptions};
use zk_recipes::{Error, LeaderView, LossReason, Result, TimeLease};
use zk_testkit::OpCode;

use super::{HandlerLog, hand_over, has_rank, unwrap_refusal};
use crate::common::clock::{skip_time, start_server_on_real_clock};
use crate::common::{
    HANG_TIMEOUT, ProxiedClient, connect_to, or_timeout, run_until_blocked, start_with_client,
};

const LEASE: &str = "/lease";
const RECORD: &str = "/lease/lease_holder";
const DURATION: Duration = Duration::from_secs(600);

fn options() -> TimeLeaseOptions {
    TimeLeaseOptions::default().shutdown_grace(HANG_TIMEOUT)
}

fn lease(zk: &Handle, id: &str) -> TimeLease {
    TimeLease::with_options(zk, LEASE, id, DURATION, options())
}

/// A call of `run` whose handlers pass their guards to the test.
struct LeaseRun {
    guards: mpsc::UnboundedReceiver<TimeLeaseGuard>,
    shutdown: oneshot::Sender<()>,
    task: AbortOnDropHandle<Result<()>>,
}

impl LeaseRun {
    fn start(lease: TimeLease) -> Self {
        let (sender, guards) = mpsc::unbounded_channel();
        let (shutdown, signal) = oneshot::channel();
        let handler = move |guard: TimeLeaseGuard| {
            let term = guard.observe();
            sender.send(guard).unwrap();
            async move {
                term.stopping().await;
                Ok(())
            }
        };
        let task = tokio::spawn(async move { lease.run(signal, handler).await });
        let task = AbortOnDropHandle::new(task);
        Self {
            guards,
            shutdown,
            task,
        }
    }

    async fn next_term(&mut self) -> TimeLeaseGuard {
        or_timeout(self.guards.recv()).await.unwrap()
    }

    async fn shut_down(self) {
        drop(self.shutdown);
        or_timeout(self.task).await.unwrap().unwrap();
    }
}

async fn wait_for_taker(zk: &Handle, id: &str, rank: Option<u64>) {
    let lease = lease(zk, "");
    let is_waiting = async || {
        let mut participants = lease.participants().await.unwrap();
        participants.retain(|client| !client.is_holder);
        has_rank(&participants, id, rank)
    };
    or_timeout(async { while !is_waiting().await {} }).await;
}

async fn start_taker(zk: &Handle, id: &str, rank: Option<u64>) -> LeaseRun {
    let lease = lease(zk, id);
    if rank.is_some() {
        lease.set_rank(rank);
    }
    let run = LeaseRun::start(lease);
    wait_for_taker(zk, id, rank).await;
    run
}

/// Lets a renewal become due, and waits until it is written.
async fn await_renewal(zk: &Handle) {
    let (_, renewed) = zk.exists(RECORD).watched().await.unwrap();
    skip_time(DURATION / 3);
    or_timeout(renewed).await.unwrap();
}

#[tokio::test]
async fn a_term_keeps_its_token_and_its_fence_across_renewals() {
    let server = start_server_on_real_clock().await;
    let [client, observer] = ProxiedClient::connect_many(&server).await;
    let mut run = LeaseRun::start(lease(&client.zk, "a"));
    let guard = run.next_term().await;
    let view = LeaderView::new(&observer.zk, LEASE);
    let shown = view.get().await.unwrap().unwrap();
    assert_eq!((&*shown.id, shown.token), (&b"a"[..], guard.token()));

    for round in 0..5 {
        let end = guard.valid_until();
        let txn = observer.zk.txn().create(format!("/written-{round}"), "");
        // The renewal overtakes the transaction.
        let delayed = observer.isolate();
        let commit = guard.commit(txn);
        let renew = async {
            await_renewal(&client.zk).await;
            drop(delayed);
        };
        let (committed, ()) = tokio::join!(or_timeout(commit), renew);
        committed.unwrap();
        while guard.valid_until() <= end {
            client.wait_for_replies().await;
        }
    }
    assert_eq!(view.get().await, Ok(Some(shown)));
    run.shut_down().await;
    assert_eq!(view.get().await, Ok(None));
    assert!(guard.commit(client.zk.txn()).await.is_err());
}

#[tokio::test]
async fn a_term_survives_a_lost_renewal_and_a_new_session() {
    let server = start_server_on_real_clock().await;
    let [client, observer] = ProxiedClient::connect_many(&server).await;
    let mut run = LeaseRun::start(lease(&client.zk, "a"));
    let guard = run.next_term().await;
    client.expire_session(&server).await;
    or_timeout(client.zk.live_session()).await.unwrap();
    let lost_reply = client.proxy.drop_reply(OpCode::MULTI);
    await_renewal(&observer.zk).await;
    or_timeout(lost_reply.wait_until_triggered()).await;
    let txn = observer.zk.txn().create("/written", "");
    or_timeout(guard.commit(txn)).await.unwrap();
    assert!(guard.is_held());
}

#[tokio::test]
async fn the_next_process_continues_a_kept_lease_before_a_better_rival() {
    let (server, zk) = start_with_client().await;
    let keeping = options().keep_on_shutdown(true);
    let process = async || {
        let zk = connect_to(&server).await;
        let lease = TimeLease::with_options(&zk, LEASE, "a", DURATION, keeping.clone());
        lease.set_rank(Some(1));
        LeaseRun::start(lease)
    };
    let mut old = process().await;
    let old_token = old.next_term().await.token();
    let mut rival = start_taker(&zk, "b", Some(2)).await;
    old.shut_down().await;
    let shown = LeaderView::new(&zk, LEASE).get().await.unwrap();
    assert_eq!(shown.unwrap().id, "a");

    let mut new = process().await;
    assert!(old_token < new.next_term().await.token());
    assert!(rival.guards.try_recv().is_err());
}

#[tokio::test]
async fn a_process_that_was_taken_over_waits_instead_of_taking_the_lease_back() {
    let (server, zk) = start_with_client().await;
    let mut old = LeaseRun::start(lease(&zk, "a"));
    let old_guard = old.next_term().await;
    let other = connect_to(&server).await;
    let mut new = LeaseRun::start(lease(&other, "a"));
    let new_guard = new.next_term().await;
    let refused = old_guard.commit(zk.txn().create("/late", "")).await;
    assert!(matches!(refused, Err(Error::Lost(lost)) if lost.reason == LossReason::TakenOver));

    wait_for_taker(&zk, "a", None).await;
    old.shut_down().await;
    new_guard.commit(zk.txn().create("/new", "")).await.unwrap();
}

#[tokio::test]
async fn the_best_taker_gets_a_free_lease_and_a_dead_worse_one_delays_nobody() {
    let (server, zk) = start_with_client().await;
    let dead = ProxiedClient::connect(&server).await;
    let holder = lease(&zk, "a").try_acquire().await.unwrap().unwrap();
    let _dead = start_taker(&dead.zk, "b", Some(1)).await;
    let _isolated = dead.isolate();
    let mut second = start_taker(&zk, "c", Some(2)).await;
    let mut best = start_taker(&zk, "d", Some(3)).await;
    let mut equal = start_taker(&zk, "e", Some(3)).await;
    let ineligible = lease(&zk, "f");
    ineligible.set_rank(None);

    holder.release().await.unwrap();
    assert!(ineligible.try_acquire().await.unwrap().is_none());
    ineligible.set_rank(Some(3));
    assert!(ineligible.try_acquire().await.unwrap().is_none());
    assert!(best.next_term().await.is_held());
    best.shut_down().await;
    assert!(equal.next_term().await.is_held());
    equal.shut_down().await;
    assert!(second.next_term().await.is_held());
}

#[tokio::test]
async fn a_handover_gives_the_lease_to_the_named_taker_after_the_handler_has_ended() {
    let (_server, zk) = start_with_client().await;
    let mut log = HandlerLog::new();
    let mut runs = Vec::new();
    for (id, rank) in [("a", 3), ("b", 2), ("c", 1)] {
        let lease = lease(&zk, id);
        let handler = log.handler(id);
        lease.set_rank(Some(rank));
        let run = tokio::spawn(async move { lease.run(pending::<()>(), handler).await });
        runs.push(AbortOnDropHandle::new(run));
        match id {
            "a" => log.expect_start(id).await,
            _ => wait_for_taker(&zk, id, Some(rank)).await,
        }
    }
    let absent = unwrap_refusal(hand_over(&zk, LEASE, Some("d")).await);
    assert!(matches!(absent, HandoverError::NoCandidate { .. }));

    assert_eq!(hand_over(&zk, LEASE, Some("c")).await.unwrap().id, "c");
    log.expect_handover("a", "c").await;
    wait_for_taker(&zk, "a", Some(3)).await;
    assert_eq!(hand_over(&zk, LEASE, None).await.unwrap().id, "a");
    log.expect_handover("c", "a").await;
}

#[tokio::test]
async fn a_lease_outside_of_run_or_with_a_count_refuses_a_handover() {
    let (_server, zk) = start_with_client().await;
    let _guard = lease(&zk, "a").try_acquire().await.unwrap().unwrap();
    let _taker = start_taker(&zk, "b", None).await;
    let refusal = unwrap_refusal(hand_over(&zk, LEASE, None).await);
    assert!(matches!(refusal, HandoverError::CannotStepDown { .. }));

    let counted = TimeLease::with_options(&zk, "/counted", "a", DURATION, options().count(2));
    let mut run = LeaseRun::start(counted.clone());
    run.next_term().await;
    assert_eq!(counted.participants().await.unwrap().remove(0).id, "a");
    let shown = LeaderView::new(&zk, "/counted").get().await;
    assert!(matches!(shown, Err(Error::InvalidArgument { .. })));
    let moved = hand_over(&zk, "/counted", None).await;
    assert!(matches!(moved, Err(Error::InvalidArgument { .. })));
}

#[tokio::test]
async fn a_view_follows_the_holder_until_its_lease_ends() {
    let (_server, zk) = start_with_client().await;
    let mut leaders = LeaderView::new(&zk, LEASE).leaders();
    let mut next = async || or_timeout(leaders.next()).await.unwrap().unwrap();
    assert_eq!(next().await, None);
    let guard = lease(&zk, "a").try_acquire().await.unwrap().unwrap();
    assert_eq!(next().await.unwrap().token, guard.token());
    guard.release().await.unwrap();
    assert_eq!(next().await, None);

    let without_skew = options().skew(Duration::ZERO);
    let short = TimeLease::with_options(&zk, LEASE, "b", Duration::from_secs(3), without_skew);
    let _guard = short.try_acquire().await.unwrap().unwrap();
    assert_eq!(next().await.unwrap().id, "b");
    assert_eq!(next().await, None);
}

#[tokio::test]
async fn a_stalled_holder_passes_the_lease_on() {
    let (_server, zk) = start_with_client().await;
    // Without a worse rank, the holder could be the first to take the free lease again.
    let holder = lease(&zk, "a");
    holder.set_rank(Some(0));
    let mut run = LeaseRun::start(holder);
    let guard = run.next_term().await;
    let mut rival = start_taker(&zk, "b", Some(1)).await;
    guard.watchdog(Duration::ZERO);
    assert!(rival.next_term().await.is_held());
    assert_eq!(guard.loss().unwrap().reason, LossReason::Stalled);
}

#[tokio::test]
async fn a_refused_commit_of_an_earlier_guard_does_not_end_it() {
    let (_server, zk) = start_with_client().await;
    let lease = lease(&zk, "a");
    let first = lease.try_acquire().await.unwrap().unwrap();
    let second = lease.try_acquire().await.unwrap().unwrap();
    let refused = first.commit(zk.txn().create("/written", "")).await;
    assert!(matches!(refused, Err(Error::Lost(lost)) if lost.reason == LossReason::Renewed));
    assert!(first.is_held());
    second
        .commit(zk.txn().create("/written", ""))
        .await
        .unwrap();
}

#[tokio::test]
async fn a_rival_that_has_seen_an_outage_leaves_the_lease_to_its_holder_for_a_while() {
    let server = start_server_on_real_clock().await;
    let [holder, rival] = ProxiedClient::connect_many(&server).await;
    // The lease has ended in an outage that began a minute ago, by the clock of the clients.
    let end = std::time::SystemTime::now() - Duration::from_secs(2);
    let end = humantime::format_rfc3339_seconds(end).to_string();
    let record = serde_json::json!({"version": 1, "holder": "a", "end": end.trim_end_matches('Z')});
    holder.zk.ensure(LEASE).await.unwrap();
    holder.zk.create(RECORD, record.to_string()).await.unwrap();
    let outage = rival.proxy.refuse_connections();
    rival.proxy.cut_connections();
    while rival.zk.is_connected() {
        holder.wait_for_replies().await;
    }
    skip_time(Duration::from_secs(60));
    drop(outage);
    rival.wait_for_replies().await;

    let taking = lease(&rival.zk, "b");
    assert!(taking.try_acquire().await.unwrap().is_none());
    assert!(
        run_until_blocked(&rival.zk, taking.acquire())
            .await
            .is_none()
    );
    skip_time(Duration::from_secs(90));
    assert!(taking.try_acquire().await.unwrap().is_some());
}

#[tokio::test]
async fn a_taker_that_becomes_ineligible_during_its_write_frees_the_lease() {
    let (server, zk) = start_with_client().await;
    let client = ProxiedClient::connect(&server).await;
    let holder = lease(&zk, "a").try_acquire().await.unwrap().unwrap();
    let keeping = options().keep_on_shutdown(true);
    let taker = TimeLease::with_options(&client.zk, LEASE, "b", DURATION, keeping);
    taker.set_rank(Some(2));
    let mut run = LeaseRun::start(taker.clone());
    wait_for_taker(&zk, "b", Some(2)).await;
    let mut rival = start_taker(&zk, "c", Some(1)).await;

    let lost_request = client.proxy.drop_request(OpCode::MULTI);
    let outage = client.proxy.stall_new_connections();
    holder.release().await.unwrap();
    or_timeout(lost_request.wait_until_triggered()).await;
    taker.set_rank(None);
    drop(outage);
    client.proxy.cut_connections();
    assert!(rival.next_term().await.is_held());
    assert!(run.guards.try_recv().is_err());
}

#[tokio::test]
async fn a_running_term_ends_with_its_client_and_leaves_the_lease_reserved() {
    let (server, zk) = start_with_client().await;
    let old = connect_to(&server).await;
    let mut run = LeaseRun::start(lease(&old, "a"));
    let guard = run.next_term().await;
    old.detach(Duration::MAX).await.unwrap();
    assert!(or_timeout(run.task).await.unwrap().unwrap_err().is_closed());
    assert!(!guard.is_held());
    assert!(lease(&zk, "b").try_acquire().await.unwrap().is_none());
}
