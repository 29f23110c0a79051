//! Terms. A term is the time during which a client holds a lock or leads.
//!
//! A term has one part for each znode on which it depends, and ends with the first part that ends.
//! A term that has ended never begins again.
//!
//! Each part has a timer, which ends the part when `valid_until` passes or the session ends. The
//! timer runs on a thread that never logs, because a log call that blocks would delay the end, and
//! there would be two holders. After a pause of the process, the holder's work could run before the
//! timer. So each query also compares the clock with the validity of the session, and ends the part
//! itself.
//!
//! Starting and stopping a timer each wake that thread, which is wasted on the many locks that are
//! released within milliseconds. So the timer starts only when a task waits for the end of the
//! term, or when the part has lasted for a while.

use std::future::{pending, poll_fn};
use std::iter;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Once, OnceLock, PoisonError};
use std::task::Poll;
use std::time::{Duration, SystemTime};

use futures::future::{FutureExt, select_all};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::{Span, info, warn};
use zk_client::ops::TxnOp;
use zk_client::{ErrorKind, Outcome, SessionEnd, SessionRef, Txn, TxnResult};
use zk_proto::path::parent_of;

use crate::error::{Error, LossReason, Lost, Result};
use crate::fencing_token::FencingToken;
use crate::guard::lock_metrics;
use crate::layout::REVOKE_REQUEST;
use crate::resource::Resource;
use crate::support::arguments::DURATION_MAX;
use crate::support::attempts::RetryExt;
use crate::support::clock::{now, wall_clock_now};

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
/// [`Resource`]. All guards dereference to their term.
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

/// The part of a term that depends on one znode.
#[derive(Debug)]
pub(crate) struct NodeTerm {
    resource: Resource,
    pub(crate) path: String,
    token: FencingToken,
    policy: LossPolicy,
    /// An operation that succeeds only while the client holds the znode.
    fence: TxnOp,
    /// The end of the term, if it does not depend on the session.
    fixed_deadline: Option<FixedDeadline>,
    /// When the timeout of the work ends the term, even if its session is still alive.
    time_limit: Mutex<Option<Instant>>,
    timer_start: Once,
    state: Mutex<TermState>,
    /// Whether the holder should stop its work. The term continues meanwhile.
    is_end_planned: AtomicBool,
    /// Notifies all waiting tasks when the state changes, or when the end is planned.
    changed: Notify,
    /// The cancellation tokens of the terms that depend on this part.
    dependents: Mutex<Vec<CancellationToken>>,
    /// The span in which a loss is logged. `None` after the end.
    span: Mutex<Option<Span>>,
}

#[derive(Debug)]
enum TermState {
    Held(SessionRef),
    /// This variant has no session, so a stored term does not keep a client alive.
    Ended {
        reason: LossReason,
        ended_at: Instant,
    },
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

    fn node_terms(&self) -> impl DoubleEndedIterator<Item = &Arc<NodeTerm>> {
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

    /// Waits until a recipe's `run` asks the handler to stop, because of a graceful shutdown or a
    /// rebalance. The handler then has the recipe's `shutdown_grace` to finish, and the term stays
    /// held meanwhile. This also returns when the term has ended.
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
            let part = parts.find(|part| part.fixed_deadline.is_none());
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

    /// Waits until another client requests a release through `revoke` of a recipe or through
    /// Curator's `Revoker`. Also returns if the lock is lost or released.
    ///
    /// # Cancel safety
    /// Yes.
    pub async fn revoked(&self) {
        let revocations = self
            .node_terms()
            .map(|part| part.wait_for_revocation().boxed());
        let _revoked_or_ended = self.run(select_all(revocations)).await;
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
    pub fn fence(&self, txn: Txn) -> Txn {
        self.node_terms()
            .fold(txn, |txn, part| txn.op(part.fence.clone()))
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
    pub async fn commit(&self, txn: Txn) -> Result<Vec<TxnResult>> {
        if let Some(lost) = self.end_other_than_recall() {
            return Err(lost.into());
        }

        // The fences come first, because the servers report only the first operation that fails.
        let fences = self.node_terms().count();
        let txn = self
            .node_terms()
            .fold(txn, |txn, part| txn.prepend_op(part.fence.clone()));
        match txn.commit_once().await {
            Ok(mut results) => Ok(results.split_off(fences)),
            Err(error) => Err(self.on_commit_error(error).await),
        }
    }

    /// Ends the term if a fence has failed. Returns the error for the caller of `commit`.
    async fn on_commit_error(&self, error: zk_client::Error) -> Error {
        // Each fence was prepended, so the transaction has them in reverse order.
        let refused_part = error
            .txn_index()
            .and_then(|index| self.node_terms().rev().nth(index));
        if let Some(part) = refused_part
            && matches!(error.kind(), ErrorKind::NoNode | ErrorKind::BadVersion)
        {
            part.end(LossReason::Removed);
            return self.ended().await.into();
        }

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
        let part = &self.first_part;
        part.is_end_planned.store(true, Ordering::SeqCst);
        part.changed.notify_waiters();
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

impl NodeTerm {
    pub(crate) fn new(
        resource: Resource,
        path: String,
        token: FencingToken,
        policy: LossPolicy,
        session: SessionRef,
    ) -> Self {
        if resource == Resource::Leadership {
            info!(path, %token, "won the leadership");
            lock_metrics::add_to_gauge(LEADER_GAUGE, parent_of(&path), 1.0);
        }
        Self {
            // The name of the znode is unique, so a check for existence is enough. The data may
            // have been replaced.
            fence: session.check(&path).into(),
            resource,
            path,
            token,
            policy,
            fixed_deadline: None,
            time_limit: Mutex::default(),
            timer_start: Once::new(),
            state: Mutex::new(TermState::Held(session)),
            is_end_planned: AtomicBool::new(false),
            changed: Notify::new(),
            dependents: Mutex::default(),
            span: Mutex::default(),
        }
    }

    /// Creates a part that ends at a fixed time, even if the session ends earlier or lives longer.
    pub(crate) fn with_deadline(
        path: String,
        token: FencingToken,
        fence: TxnOp,
        end: FixedDeadline,
        session: SessionRef,
    ) -> Self {
        Self {
            fence,
            fixed_deadline: Some(end),
            ..Self::new(
                Resource::Lease,
                path,
                token,
                LossPolicy::LeaseDeadline,
                session,
            )
        }
    }

    /// Replaces the fence. This is for a znode that outlasts its holder, so that its existence does
    /// not prove who holds it.
    pub(crate) fn with_fence(mut self, fence: TxnOp) -> Self {
        self.fence = fence;
        self
    }

    pub(crate) fn with_span(mut self, span: Span) -> Self {
        self.span = Mutex::new(Some(span));
        self
    }

    fn span(&self) -> MutexGuard<'_, Option<Span>> {
        self.span.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) const fn policy(&self) -> LossPolicy {
        self.policy
    }

    fn session(&self) -> Option<SessionRef> {
        match &*self.state() {
            TermState::Held(session) => Some(session.clone()),
            TermState::Ended { .. } => None,
        }
    }

    fn valid_until(&self) -> Instant {
        match &*self.state() {
            TermState::Held(session) => self.valid_until_in_session(session),
            TermState::Ended { ended_at, .. } => *ended_at,
        }
    }

    fn valid_until_in_session(&self, session: &SessionRef) -> Instant {
        if let Some(end) = &self.fixed_deadline {
            return end.earliest_instant();
        }
        match *self.time_limit() {
            Some(limit) => limit.min(session.valid_until()),
            None => session.valid_until(),
        }
    }

    fn time_limit(&self) -> MutexGuard<'_, Option<Instant>> {
        self.time_limit
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn dependents(&self) -> MutexGuard<'_, Vec<CancellationToken>> {
        self.dependents
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn state(&self) -> MutexGuard<'_, TermState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ends the part if its time or its session is over. Returns why it has ended, if it has.
    fn end_if_expired(&self) -> Option<LossReason> {
        let is_late = self.policy != LossPolicy::OnExpiry && self.valid_until() <= now();
        let session_end = self.session().and_then(|session| session.end());
        let is_time_over = self.time_limit().is_some_and(|limit| limit <= now());
        match (self.fixed_deadline, session_end) {
            _ if is_time_over => self.end(LossReason::TimedOut),
            (Some(_), _) if is_late => self.end(LossReason::TimedOut),
            (None, Some(end)) => self.end(LossReason::SessionEnded(end)),
            (None, None) if is_late => self.end(LossReason::LeaseExpired),
            _ => {}
        }

        match &*self.state() {
            TermState::Held(_) => None,
            TermState::Ended { reason, .. } => Some(reason.clone()),
        }
    }

    async fn wait_for_end(self: &Arc<Self>) -> LossReason {
        self.ensure_timer();
        loop {
            let changed = self.changed.notified();
            if let Some(end) = self.end_if_expired() {
                return end;
            }
            changed.await;
        }
    }

    fn is_end_planned(&self) -> bool {
        self.is_end_planned.load(Ordering::SeqCst)
    }

    async fn wait_for_planned_end(&self) {
        loop {
            let changed = self.changed.notified();
            if self.is_end_planned() {
                return;
            }
            changed.await;
        }
    }

    /// Starts the timer, unless it already runs.
    pub(crate) fn ensure_timer(self: &Arc<Self>) {
        self.timer_start.call_once(|| self.start_timer());
    }

    fn start_timer(self: &Arc<Self>) {
        let Some(session) = self.session() else {
            return;
        };
        // A runtime that shuts down drops the timer. A part must not continue without one.
        let timed = EndTermOnDrop {
            node_term: Arc::clone(self),
            reason: LossReason::Stopped,
        };
        let runtime = session.deadline_runtime().clone();
        runtime.spawn(async move { timed.node_term.run_timer(&session).await });
    }

    async fn run_timer(&self, session: &SessionRef) {
        let has_deadline = self.policy != LossPolicy::OnExpiry;
        loop {
            let (changed, shortened) = (self.changed.notified(), session.validity_shortened());
            let end = self.end_if_expired();
            if end.is_some() {
                return;
            }
            tokio::select! {
                biased;
                () = changed => {}
                () = shortened => {}
                () = tokio::time::sleep_until(self.valid_until()), if has_deadline => {}
            }
        }
    }

    /// Waits until the data of the znode requests a release, or until the part has ended.
    async fn wait_for_revocation(self: &Arc<Self>) {
        while let Some(session) = self.session() {
            match session.until_answered().get(&*self.path).watched().await {
                Ok((node, _)) if node.data == REVOKE_REQUEST => return,
                Ok((_, watch)) => {
                    // The watch can end for several reasons. The next read shows which one.
                    let _event = watch.await;
                }
                Err(_) => {
                    self.wait_for_end().await;
                }
            }
        }
    }

    /// Ends the part if it has not ended yet. A loss is logged by a spawned task, because the
    /// caller may be the timer thread, which must never block.
    pub(crate) fn end(&self, reason: LossReason) {
        let mut state = self.state();
        let TermState::Held(session) = &*state else {
            return;
        };
        let ended_at = self.valid_until_in_session(session).min(now());
        let log_runtime = session.recipe_runtime().clone();
        let loss = (reason != LossReason::Released).then(|| reason.clone());
        *state = TermState::Ended { reason, ended_at };
        drop(state);
        self.dependents().iter().for_each(CancellationToken::cancel);
        self.changed.notify_waiters();

        let span = self.span().take().unwrap_or_else(Span::none);
        if self.resource == Resource::Leadership {
            lock_metrics::add_to_gauge(LEADER_GAUGE, parent_of(&self.path), -1.0);
            if loss.is_none() {
                info!(path = self.path, token = %self.token, "released the leadership");
            }
        }
        if let Some(reason) = loss {
            lock_metrics::count_loss();
            let path = self.path.clone();
            let token = self.token;
            let resource = self.resource;
            log_runtime.spawn(async move {
                if is_expected_loss(resource, &reason) {
                    info!(parent: &span, path, %token, %reason, "lost the {resource}");
                } else {
                    warn!(parent: &span, path, %token, %reason, "lost the {resource}");
                }
            });
        }
    }
}

/// Whether a loss is a part of normal operation: a shutdown, a handover, or the end of a lease.
fn is_expected_loss(resource: Resource, reason: &LossReason) -> bool {
    match reason {
        LossReason::SessionEnded(end) => matches!(end, SessionEnd::Closed | SessionEnd::Detached),
        LossReason::Recalled | LossReason::Stopped => true,
        LossReason::TimedOut => resource == Resource::Lease,
        _ => false,
    }
}

/// Ends a part of a term for this reason when this value is dropped.
#[derive(Debug)]
pub(crate) struct EndTermOnDrop {
    pub(crate) node_term: Arc<NodeTerm>,
    pub(crate) reason: LossReason,
}

impl Drop for EndTermOnDrop {
    fn drop(&mut self) {
        self.node_term.end(self.reason.clone());
    }
}

/// The end of a term that does not depend on a session. The monotonic clock stops while the machine
/// is suspended, and the time of day can be set back. So the term ends when the first of the two
/// clocks reaches the end.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FixedDeadline {
    monotonic: Instant,
    time_of_day: SystemTime,
}

impl FixedDeadline {
    pub(crate) fn after(duration: Duration) -> Self {
        Self {
            monotonic: now() + duration,
            time_of_day: wall_clock_now() + duration,
        }
    }

    pub(crate) const fn time_of_day(&self) -> SystemTime {
        self.time_of_day
    }

    /// The time at which the first of the two clocks reaches the end, if both keep running.
    pub(crate) fn earliest_instant(&self) -> Instant {
        let left = self.time_of_day.duration_since(wall_clock_now());
        self.monotonic.min(now() + left.unwrap_or_default())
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

const LEADER_GAUGE: &str = "zk_recipes_leader";
