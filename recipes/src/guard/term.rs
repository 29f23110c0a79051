//! Terms. A term is the time during which a client holds a lock or leads.
//!
//! A term has one part for each znode on which it depends, and ends with the first part that ends.
//! A term that has ended never begins again.

use std::future::{pending, poll_fn};
use std::iter;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Duration;

use futures::future::{FutureExt, select_all};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::Span;
use zk_client::{ErrorKind, Outcome, SessionRef, Txn, TxnResult};
use zk_proto::path::parent_of;

use super::node_term::NodeTerm;
use super::watchdog::set_deadline;
use crate::error::{Error, LossReason, Lost, Result};
use crate::fencing_token::FencingToken;
use crate::support::arguments::DURATION_MAX;
use crate::support::clock::now;

/// Determines when a holder without a connection has lost the lock.
/// [`LockOptions::loss`](crate::LockOptions::loss) sets it.
///
/// # Which failures a guard survives
/// With the default policy, a guard survives a failure if the client reaches a working server again
/// before [`valid_until`](Term::valid_until). The table shows the session timeout that is enough
/// for each failure. It assumes the default settings of the servers, and no disconnect timeout. The
/// client's default is 20 s. "Leader" and "follower" are the roles of the servers here.
///
/// | Failure | `zk-server` | Apache's server |
/// |---|---|---|
/// | A server is killed or restarts, and an election takes up to 1 s | 6 s | 6 s |
/// | The client's server is a follower, and freezes or loses its network | 6 s | 6 s |
/// | The client's server is a follower, and is isolated from the other servers | 6 s | 6 s |
/// | The leader freezes, loses its network or is isolated | 6 s | 30 s |
/// | The disks of all servers stall | over twice the stall | can be shorter |
/// | The client reaches no quorum for a longer time | over twice that time | the same |
///
/// A silent leader affects the clients of all servers. `zk-server` replaces it in about 0.6 s,
/// while Apache's servers need `syncLimit` × `tickTime` (10 s) and then an election. Stalled disks
/// matter more with `zk-server`, because it answers a `sync` only after the earlier writes.
///
/// # How long an outage may last
/// The client renews a guard by sending a `sync`. When it sends one, `valid_until` is normally half
/// of the session timeout away. So a guard normally survives an outage of almost half the session
/// timeout. The client waits for the reply for at most a quarter of the session timeout, and then
/// tries another server. The remaining quarter is enough for four attempts to connect. It needs
/// several, because a load balancer can choose the failed server again. Let the balancer check the
/// health of the servers, or give the client all their addresses.
///
/// The margin is smaller for a short time after the client has connected, has acquired a guard, or
/// has sent a single write. `valid_until` can then be only a fifth of the session timeout away,
/// which is 4 s with the default. If the server becomes silent at such a moment, the client gives
/// up on it after an eighth of the session timeout, and has time for two attempts to connect. So if
/// a guard must survive an outage whenever it begins, choose a session timeout of more than five
/// times the length of the outage.
///
/// # Slow ensembles
/// On a slow ensemble, the client waits longer for replies and connections. The session timeout
/// must then be ten times as long as a write takes. For example, with round trips of 300 ms and
/// disks that need 1 s to sync, a write takes up to 3 s, so choose 30 s. With 10 s, guards would be
/// lost there although nothing fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum LossPolicy {
    /// As soon as the connection is lost, as in Curator's default. No other client can have the
    /// lock yet, but every short interruption ends the work. A server that has lost its leader can
    /// keep the connection open although the session expires. So the lock is lost at the latest at
    /// [`valid_until`](Term::valid_until).
    OnSuspend,
    /// At [`valid_until`](Term::valid_until). No other client can get the lock before that time.
    #[default]
    LeaseDeadline,
    /// When the session ends for the client. That is when a server reports the expiry, or else
    /// after 4/3 of the session timeout without a reply, by the client's own clock. The servers can
    /// end the session earlier, so there can be two holders for a while. Use this only if every
    /// effect of the work is fenced.
    OnExpiry,
}

/// The time during which a client holds something: a lock, a leadership, a permit or another
/// [`Resource`](crate::Resource). All guards dereference to their term.
///
/// `Term` is not `Clone`, because cloning a guard by accident would return a term that does not
/// keep the lock. Use [`observe`](Self::observe) to get another value.
///
/// ```
/// # use zk_recipes::*;
/// # zk_testkit::run_example(async |zk, _| {
/// let guard = zk_recipes::Mutex::new(&zk, "/locks/report").lock().await?;
/// let term = guard.observe();
/// tokio::spawn(async move { println!("{}", term.ended().await) });
/// guard.run(async { println!("writing with token {}", guard.token()) }).await?;
/// guard.release().await?;
/// # Ok(()) });
/// ```
///
/// [The guide](crate::guide::guards) shows how to work with guards.
///
/// # Guarantees
/// No other client can get the lock before [`valid_until`](Self::valid_until), unless somebody
/// deletes the holder's znode. A term that has ended never begins again. The lock is lost when one
/// of these happens, and [`LossReason`] says which:
///
/// - The session ends.
/// - `valid_until` passes. [`LossPolicy`] can change this rule, and lists the failures that a guard
///   survives.
/// - Another client deletes the holder's znode.
/// - The client can no longer watch that znode.
/// - The holder misses the deadline of its [`watchdog`](Self::watchdog).
///
/// The time in which the machine is suspended counts too. But a paused process notices a loss too
/// late, and a hypervisor can stop all clocks of a virtual machine. Only a fence protects you in
/// these cases: [`commit`](Self::commit) for ZooKeeper, and the [`FencingToken`] for other systems.
///
/// # How the client renews a term
/// A server answers pings even if it has lost contact with the ensemble's leader, and that leader
/// may expire the session meanwhile. So a ping proves nothing. A client that holds or waits for a
/// lock sends a `sync` instead, which the leader must answer, six times per session timeout.
/// `valid_until` is one session timeout after the client *sent* the last request that the leader is
/// known to have seen.
///
/// `zk-server` answers a `sync` only after a quorum has confirmed it. Apache's leader answers
/// alone. If it is isolated together with the holder, it keeps answering until it steps down, which
/// can be up to two ticks after the other servers have elected a new leader. With Apache's servers,
/// choose a session timeout of at least six ticks to cover this case. That is 12 s with
/// `tickTime=2000`.
///
/// # With a disconnect timeout
/// A [disconnect timeout](zk_client::ClientConfig::disconnect_timeout) starts when the servers see
/// that the client's side has closed the connection. A client that is still alive has this time to
/// reconnect, and then has its whole session timeout again.
///
/// | Event | The lock is free after |
/// |---|---|
/// | The process is killed, or crashes | the disconnect timeout |
/// | The machine loses its power or its network, or the process is paused | the session timeout |
/// | The process is killed together with its server, or during an election | the session timeout |
///
/// There is still only one holder at a time, because `valid_until` is then at most one disconnect
/// timeout after the last request that a server has answered. So a holder that gets no answer for
/// that long loses the lock, even if its session survives.
///
/// An election among the servers costs no locks, and neither does the graceful restart of a server.
/// If a server is killed, its clients must reach another one within the disconnect timeout. If the
/// ensemble's leader dies silently, answers are delayed by about 0.6 s, so choose at least 2 s to
/// survive that. The minimum is a quarter of the servers' `tickTime`.
///
/// The client's server and the ensemble's leader must both be `zk-server`, because Apache's server
/// ignores the setting (ADR 16). In a configuration file it is `disconnect_timeout`, and the
/// commands `zk lock` and `zk elect` have `--disconnect-timeout`.
///
/// # Metrics
/// With the feature `metrics`, locks and elections report [the metrics of this crate](crate). If
/// `zk_recipes_wait_seconds` grows, the holders are slow or there are many contenders. If
/// `zk_recipes_losses_total` grows, look at `zk_client_sessions_ended_total`, and for pauses of the
/// process.
#[derive(Debug)]
pub struct Term {
    first_part: Arc<NodeTerm>,
    /// The other parts of a term that depends on several znodes.
    other_parts: Vec<Arc<NodeTerm>>,
    /// Cancelled when any part ends. The first call of `cancellation_token` creates it.
    ended: Arc<OnceLock<CancellationToken>>,
}

impl Term {
    /// Begins a term. If the term lasts for more than a moment, the caller must [start the
    /// timer](NodeTerm::ensure_timer). Otherwise the log and the metrics would miss a loss while no
    /// task waits for one.
    pub(crate) fn begin(part: Arc<NodeTerm>) -> Self {
        Self {
            first_part: part,
            other_parts: Vec::new(),
            ended: Arc::default(),
        }
    }

    /// The part of the holder's znode.
    pub(crate) fn first_part(&self) -> &NodeTerm {
        &self.first_part
    }

    pub(super) fn node_terms(&self) -> impl DoubleEndedIterator<Item = &Arc<NodeTerm>> {
        iter::once(&self.first_part).chain(&self.other_parts)
    }

    /// Returns a second `Term` that reports the same state, for example to move it into a task or a
    /// struct. It does not keep the lock: the lock is still released when the guard is dropped.
    #[must_use]
    pub fn observe(&self) -> Self {
        Self {
            first_part: Arc::clone(&self.first_part),
            other_parts: self.other_parts.clone(),
            ended: Arc::clone(&self.ended),
        }
    }

    /// Returns a term that ends when either of the two terms ends. Its token is the larger of the
    /// two tokens. To fence a system that only one of the two locks protects, use the token of that
    /// lock instead.
    #[must_use]
    pub fn and(&self, other: &Self) -> Self {
        let mut both = self.observe();
        both.other_parts.extend(other.node_terms().cloned());
        both.ended = Arc::default();
        both
    }

    /// The path of the holder's znode, relative to the root of the recipe's client.
    #[must_use]
    pub fn path(&self) -> &str {
        &self.first_part.path
    }

    /// The session in which the client has created the holder's znode. Requests that you send
    /// through it fail once this session has ended, while those of a `Client` would continue in the
    /// next session. `None` after a loss or a release, so that a stored term does not keep the
    /// client alive. For a term from [`and`](Self::and), this is the session of the first term.
    #[must_use]
    pub fn session(&self) -> Option<SessionRef> {
        let session = self.first_part.session().filter(|_| self.is_held())?;
        Some(session.to_application_session())
    }

    /// The fencing token. Send it with each write to another system, as [`FencingToken`] describes.
    #[must_use]
    pub fn token(&self) -> FencingToken {
        let tokens = self.other_parts.iter().map(|part| part.token);
        tokens.fold(self.first_part.token, Ord::max)
    }

    /// The token of the part whose znode is in this directory.
    pub(crate) fn token_in_directory(&self, directory: &str) -> Option<FencingToken> {
        let mut parts = self.node_terms();
        let part = parts.find(|part| parent_of(&part.path) == directory)?;
        Some(part.token)
    }

    /// Whether the client still holds the lock. If this returns `true`, no other client can get the
    /// lock before [`valid_until`](Self::valid_until).
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.end_if_expired().is_none()
    }

    /// Why the client has lost the lock. `None` if the client still holds the lock or has released
    /// it.
    #[must_use]
    pub fn loss(&self) -> Option<Lost> {
        self.end_if_expired()
            .filter(|end| end.reason != LossReason::Released)
    }

    /// Waits until the lock is lost, and returns the reason. If the holder releases the lock, this
    /// waits forever. A paused process notices a loss late. Protect effects that must not happen
    /// twice with the fencing token.
    ///
    /// # Cancel safety
    /// Yes.
    pub async fn lost(&self) -> Lost {
        let end = self.ended().await;
        match end.reason {
            LossReason::Released => pending().await,
            _ => end,
        }
    }

    /// Waits until the lock is lost or released, and returns the reason. After a release, the
    /// reason is [`LossReason::Released`].
    ///
    /// # Cancel safety
    /// Yes.
    pub async fn ended(&self) -> Lost {
        let ends = self.node_terms().map(|part| {
            let end = part.wait_for_end();
            end.map(move |reason| self.loss_of_part(part, reason))
                .boxed()
        });
        let (first_end, ..) = select_all(ends).await;
        first_end
    }

    /// Waits until the holder should stop, because of a graceful shutdown, a rebalance or a
    /// [handover](crate::LeaderView::hand_over). A handler of `run` then has the recipe's
    /// `shutdown_grace` to finish, and the term stays held meanwhile. This also returns when the
    /// term has ended.
    ///
    /// Outside of `run`, a leader accepts a handover only while it waits here or in
    /// [`revoked`](Self::revoked). It should then release its guard.
    ///
    /// ```
    /// # use {std::time::Duration, zk_recipes::{JobError, Term}};
    /// async fn compact(leader: &Term) -> Result<(), JobError> {
    ///     loop {
    ///         println!("compacting one file");
    ///         tokio::select! {
    ///             () = leader.stopping() => return Ok(()),
    ///             () = tokio::time::sleep(Duration::from_secs(60)) => {}
    ///         }
    ///     }
    /// }
    /// ```
    ///
    /// # Cancel safety
    /// Yes.
    pub async fn stopping(&self) {
        let _planned_or_ended = self.run(self.wait_for_planned_end()).await;
    }

    /// Returns a token that is cancelled when the lock is lost or released, for spawned tasks.
    /// Cancelling it does not release the lock. After a pause of the process, the token can be
    /// cancelled a moment late. [`is_held`](Self::is_held) has no such delay, because it reads the
    /// clock.
    #[must_use]
    pub fn cancellation_token(&self) -> CancellationToken {
        let ended = self.ended.get_or_init(|| {
            // Derive the token from that of the session. A closing client cancels that one before
            // it sends the request to close, so tasks stop before the lock is free.
            let mut parts = self.node_terms();
            let part = parts.find(|part| !part.is_lease());
            let ended = match part.and_then(|part| part.session()) {
                Some(session) => session.ended_token(),
                None => CancellationToken::new(),
            };
            for part in self.node_terms() {
                part.ensure_timer();
                let mut dependents = part.dependents();
                dependents.retain(|token| !token.is_cancelled());
                dependents.push(ended.clone());
            }
            ended
        });
        if !self.is_held() {
            ended.cancel();
        }
        ended.child_token()
    }

    /// Waits until another client requests a release through `revoke` of a recipe, a
    /// [handover](crate::LeaderView::hand_over) or Curator's `Revoker`. Also returns if the lock is
    /// lost or released. Unlike [`stopping`](Self::stopping), this ignores a shutdown.
    ///
    /// # Cancel safety
    /// Yes.
    pub async fn revoked(&self) {
        let revocations = self
            .node_terms()
            .map(|part| part.wait_for_revocation().boxed());
        let _revoked_or_ended = self.run(select_all(revocations)).await;
    }

    /// Promises to call this again within `timeout`. The session has a thread of its own, so a
    /// deadlocked holder would otherwise keep the lock for ever. Each call replaces the deadline,
    /// and sends no request.
    ///
    /// ```
    /// # use {std::time::Duration, zk_recipes::{JobError, Term}};
    /// async fn compact(leader: &Term) -> Result<(), JobError> {
    ///     loop {
    ///         leader.watchdog(Duration::from_secs(90));
    ///         println!("compacting one file");
    ///         tokio::time::sleep(Duration::from_secs(60)).await;
    ///     }
    /// }
    /// ```
    ///
    /// At the deadline, the term ends with [`LossReason::Stalled`], and the client then deletes the
    /// holder's znodes, even if all threads of the application are blocked. A holder that wakes up
    /// can still send a write, so it needs its [fence](FencingToken).
    ///
    /// A [`TimeLease`](crate::TimeLease) is no longer renewed. A partition or a task stays assigned
    /// to its member, and a scheduled job to its instance, while the handler blocks its thread.
    /// After an upgrade or a downgrade of an [`RwLock`](crate::RwLock), call this again.
    pub fn watchdog(&self, timeout: Duration) {
        set_deadline(self, now() + timeout.min(DURATION_MAX));
    }

    /// No other client can get the lock before this time. See [`SessionRef::valid_until`]. The time
    /// advances while the session is alive. After a loss or a release, it is at most the time of
    /// that event.
    #[must_use]
    pub fn valid_until(&self) -> Instant {
        let times = self.other_parts.iter().map(|part| part.valid_until());
        times.fold(self.first_part.valid_until(), Ord::min)
    }

    /// Runs work while the client holds the lock. If the lock is lost or released, the work is
    /// dropped at its current await. The work does not start or continue after
    /// [`valid_until`](Self::valid_until), except with [`LossPolicy::OnExpiry`]. For work that can
    /// fail, use [`try_run`](Self::try_run).
    ///
    /// # Errors
    /// [`Lost`] if the lock was lost. The work may be partly done.
    ///
    /// # Cancel safety
    /// The same as for the work.
    pub async fn run<F: Future>(&self, work: F) -> Result<F::Output, Lost> {
        let mut work = pin!(work);
        let mut ended = pin!(self.ended());
        let output = poll_fn(|context| {
            // After a pause of the runtime, the watching task may not have ended the term yet. So
            // this checks the time itself before the work continues.
            if let Some(end) = self.end_if_expired() {
                return Poll::Ready(Err(end));
            }
            // Work that never waits needs no timer.
            match work.as_mut().poll(context) {
                Poll::Ready(output) => Poll::Ready(Ok(output)),
                Poll::Pending => ended.as_mut().poll(context).map(Err),
            }
        });
        output.await.map_err(Lost::with_unknown_outcome)
    }

    /// Runs work that can fail, as [`run`](Self::run) does. A loss is converted to the error type
    /// of the work.
    ///
    /// # Errors
    /// [`Lost`] if the lock was lost, or the error of the work.
    ///
    /// # Cancel safety
    /// The same as for the work.
    pub async fn try_run<T, E: From<Lost>>(
        &self,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        self.run(work).await?
    }

    /// Adds a condition to a transaction. The transaction fails with
    /// [`ErrorKind::NoNode`](zk_client::ErrorKind::NoNode) if the holder's znode no longer exists.
    /// So a former holder cannot write, even if it does not know that it has lost the lock.
    /// [`commit`](Self::commit) also sends the transaction, and reports this as a loss.
    ///
    /// The condition of a [`TimeLease`](crate::TimeLease) also fails if a renewal overtakes the
    /// transaction. `commit` then sends it again.
    pub fn fence(&self, txn: Txn) -> Txn {
        self.node_terms()
            .fold(txn, |txn, part| txn.op(part.fence().op))
    }

    /// Applies a [fenced](Self::fence) transaction [exactly once](Txn::commit_once). After a
    /// [recall](LossReason::Recalled) this still succeeds, until the guard is dropped.
    ///
    /// # Errors
    /// [`Error::Lost`] if the term has ended. The transaction was then not applied. Otherwise as
    /// [`Txn::commit_once`].
    ///
    /// # Cancel safety
    /// If you drop the future, the transaction may or may not be applied.
    pub async fn commit(&self, mut txn: Txn) -> Result<Vec<TxnResult>> {
        loop {
            if let Some(lost) = self.end_other_than_recall() {
                return Err(lost.into());
            }

            // The fences come first, because the servers report only the first failure.
            let fences = Vec::from_iter(self.node_terms().map(|part| (part, part.fence())));
            let ops = fences.iter().map(|(_, fence)| fence.op.clone());
            // Only the fence of a lease can change.
            let next_txn = self
                .node_terms()
                .any(|part| part.is_lease())
                .then(|| txn.clone());
            let error = match txn.prepend_ops(ops).commit_once().await {
                Ok(mut results) => return Ok(results.split_off(fences.len())),
                Err(error) => error,
            };
            let is_conflict = matches!(error.kind(), ErrorKind::NoNode | ErrorKind::BadVersion);
            let refused = error.txn_index().and_then(|index| fences.get(index));
            let Some((part, fence)) = refused.filter(|_| is_conflict) else {
                return Err(self.to_commit_error(error));
            };
            if let Some(reason) = part.on_fence_refused(fence).await {
                return Err(self.loss_of_part(part, reason).into());
            }
            txn = next_txn.expect("each other part ends when its fence is refused");
        }
    }

    /// Converts the error of a transaction whose fences have not failed.
    fn to_commit_error(&self, error: zk_client::Error) -> Error {
        match self.end_other_than_recall() {
            Some(lost) if error.outcome() == Outcome::NotApplied => lost.into(),
            _ => error.without_first_ops(self.node_terms().count()).into(),
        }
    }

    /// The end of the term, unless the holder was only recalled and may still write.
    fn end_other_than_recall(&self) -> Option<Lost> {
        for part in self.node_terms() {
            match part.end_if_expired() {
                None | Some(LossReason::Recalled) => {}
                Some(reason) => return Some(self.loss_of_part(part, reason)),
            }
        }
        None
    }

    /// Returns the loss to report after a server has refused a fenced write. If this client has not
    /// noticed a loss yet, the reason is [`LossReason::Removed`].
    pub(crate) fn rejected_write_loss(&self) -> Lost {
        self.loss().unwrap_or(self.to_lost(LossReason::Removed))
    }

    /// Describes a loss for a call that has had no effect.
    pub(crate) fn to_lost(&self, reason: LossReason) -> Lost {
        self.loss_of_part(&self.first_part, reason)
    }

    fn loss_of_part(&self, part: &NodeTerm, reason: LossReason) -> Lost {
        Lost {
            resource: part.resource,
            reason,
            token: self.token(),
            outcome: Outcome::NotApplied,
        }
    }

    /// Sets a timeout: the term ends at `limit`, even if its session is still alive.
    pub(crate) fn set_time_limit(&self, limit: Instant) {
        *self.first_part.time_limit() = Some(limit);
        // A timer that is already running may sleep beyond the new limit.
        self.first_part.changed.notify_waiters();
    }

    /// Sets the span in which a loss is logged. Does nothing after the end.
    pub(crate) fn set_span(&self, span: Span) {
        if let Some(current) = &mut *self.first_part.span() {
            *current = span;
        }
    }

    /// Moves the limit from [`set_time_limit`](Self::set_time_limit) to `time` from now, unless it
    /// is later already, or the term has ended.
    pub(crate) fn extend_time_limit(&self, time: Duration) {
        if self.is_held()
            && let Some(limit) = &mut *self.first_part.time_limit()
        {
            let extended = now() + time.min(DURATION_MAX);
            *limit = extended.max(*limit);
        }
    }

    /// Waits until the timeout of the work has passed. The holder may extend it meanwhile.
    pub(crate) async fn wait_for_time_limit(&self) {
        loop {
            let limit = *self.first_part.time_limit();
            match limit {
                Some(limit) if limit <= now() => return,
                Some(limit) => tokio::time::sleep_until(limit).await,
                None => pending().await,
            }
        }
    }

    /// Asks the holder to [stop](Self::stopping). A later release is not a failure of its work.
    pub(crate) fn plan_end(&self) {
        self.first_part.plan_end();
    }

    pub(crate) fn has_watchdog(&self) -> bool {
        let mut parts = self.node_terms();
        parts.any(|part| part.watchdog.deadline().is_some())
    }

    pub(crate) fn is_end_planned(&self) -> bool {
        self.node_terms().any(|part| part.is_end_planned())
    }

    pub(crate) async fn wait_for_planned_end(&self) {
        let parts = self.node_terms();
        select_all(parts.map(|part| part.wait_for_planned_end().boxed())).await;
    }

    /// Ends the term although its guard still exists.
    pub(crate) fn end(&self, reason: LossReason) {
        for part in &self.other_parts {
            part.end(reason.clone());
        }
        self.first_part.end(reason);
    }

    /// Ends the term if the time of a part is over. Returns the end of the term, if it has one.
    fn end_if_expired(&self) -> Option<Lost> {
        for part in self.node_terms() {
            if let Some(reason) = part.end_if_expired() {
                return Some(self.loss_of_part(part, reason));
            }
        }
        None
    }
}

/// How a holder learns that another client should have its resource.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Recall {
    /// The term ends with [`LossReason::Recalled`].
    EndTerm,
    /// The holder is asked to [stop](Term::stopping). Its term and timer continue.
    PlanEnd,
}

/// Recalls a term when this value is dropped, although the guard still exists. So the holder can
/// stop its work before another client begins.
#[derive(Debug)]
pub(crate) struct RecallTermOnDrop(Term, Recall);

impl RecallTermOnDrop {
    pub(crate) fn new(term: &Term, recall: Recall) -> Self {
        Self(term.observe(), recall)
    }
}

impl Drop for RecallTermOnDrop {
    fn drop(&mut self) {
        let Self(term, recall) = self;
        if !term.is_held() {
            return;
        }
        match recall {
            _ if !is_runtime_running() => term.end(LossReason::Stopped),
            Recall::EndTerm => term.end(LossReason::Recalled),
            Recall::PlanEnd => term.plan_end(),
        }
    }
}

/// Whether this thread is in a runtime that does not shut down. A runtime that shuts down cancels
/// each new task at once.
fn is_runtime_running() -> bool {
    let Ok(runtime) = tokio::runtime::Handle::try_current() else {
        return false;
    };
    let probe = AbortOnDropHandle::new(runtime.spawn(pending::<()>()));
    !probe.is_finished()
}
