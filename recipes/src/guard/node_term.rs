//! The part of a [`Term`](crate::Term) that depends on one znode.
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

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Once, PoisonError};
use std::time::{Duration, SystemTime};

use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{Span, info, warn};
use zk_client::__private::RecipeNodeKey;
use zk_client::ops::TxnOp;
use zk_client::{SessionEnd, SessionRef};
use zk_proto::path::parent_of;

use super::lock_metrics;
use super::term::LossPolicy;
use super::watchdog::TermWatchdog;
use crate::error::LossReason;
use crate::fencing_token::FencingToken;
use crate::layout::REVOKE_REQUEST;
use crate::resource::Resource;
use crate::support::attempts::RetryExt;
use crate::support::clock::{now, wall_clock_now};

/// The part of a term that depends on one znode.
#[derive(Debug)]
pub(crate) struct NodeTerm {
    pub(super) resource: Resource,
    pub(crate) path: String,
    pub(super) token: FencingToken,
    policy: LossPolicy,
    /// Lets the watchdog delete the znode. `None` if the znode outlasts its holder.
    pub(super) node_key: Option<RecipeNodeKey>,
    /// The root of the recipe's client, without a slash at its end.
    chroot: String,
    fence: Mutex<FenceState>,
    /// The end of the term, if it does not depend on the session.
    fixed_deadline: Option<Mutex<FixedDeadline>>,
    pub(super) watchdog: TermWatchdog,
    /// When the timeout of the work ends the term, even if its session is still alive.
    time_limit: Mutex<Option<Instant>>,
    timer_start: Once,
    state: Mutex<TermState>,
    /// Whether the holder should stop its work. The term continues meanwhile.
    is_end_planned: AtomicBool,
    /// Whether a handover is the reason for the planned end.
    is_handed_over: AtomicBool,
    /// Notified by each task of the holder that looks for a planned end.
    listener: Notify,
    /// Notifies all waiting tasks of each change of this part.
    pub(super) changed: Notify,
    /// The cancellation tokens of the terms that depend on this part.
    dependents: Mutex<Vec<CancellationToken>>,
    /// The span in which a loss is logged. `None` after the end.
    span: Mutex<Option<Span>>,
}

/// The condition for the holder's transactions.
#[derive(Debug, Clone)]
pub(super) struct FenceCondition {
    /// An operation that succeeds only while the client holds the znode.
    pub(super) op: TxnOp,
    /// The version of a lease's record that the operation checks.
    version: i32,
}

/// The source of the next [`FenceCondition`].
#[derive(Debug, Default)]
struct FenceState {
    /// `None` if the name of the znode is unique. A check for existence is then enough, although
    /// the data may have been replaced.
    op: Option<Box<TxnOp>>,
    version: i32,
    /// The newest version of the znode that the client has seen during the term.
    seen_version: i32,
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
            chroot: session.root().trim_end_matches('/').to_owned(),
            fence: Mutex::default(),
            resource,
            path,
            token,
            policy,
            node_key: None,
            fixed_deadline: None,
            watchdog: TermWatchdog::default(),
            time_limit: Mutex::default(),
            timer_start: Once::new(),
            state: Mutex::new(TermState::Held(session)),
            is_end_planned: AtomicBool::new(false),
            is_handed_over: AtomicBool::new(false),
            listener: Notify::new(),
            changed: Notify::new(),
            dependents: Mutex::default(),
            span: Mutex::default(),
        }
    }

    /// Creates the part for this version of a lease's record. It ends at a fixed time, even if the
    /// session ends earlier or lives longer.
    pub(crate) fn of_lease(
        path: String,
        token: FencingToken,
        version: i32,
        end: FixedDeadline,
        session: SessionRef,
    ) -> Self {
        let policy = LossPolicy::LeaseDeadline;
        let part = Self {
            fixed_deadline: Some(Mutex::new(end)),
            ..Self::new(Resource::Lease, path, token, policy, session)
        };
        part.move_fence(version);
        part
    }

    /// Lets the fence check this version of a lease's record.
    pub(crate) fn move_fence(&self, version: i32) {
        if let Some(session) = self.session() {
            *lock(&self.fence) = FenceState {
                op: Some(Box::new(session.check(&self.path).version(version).into())),
                version,
                seen_version: version,
            };
            self.changed.notify_waiters();
        }
    }

    /// Moves the end of a lease, unless it has passed.
    pub(crate) fn extend_deadline(&self, end: FixedDeadline) {
        if let Some(deadline) = &self.fixed_deadline
            && self.end_if_expired().is_none()
        {
            *lock(deadline) = end;
        }
    }

    pub(super) const fn is_lease(&self) -> bool {
        self.fixed_deadline.is_some()
    }

    pub(super) fn fence(&self) -> FenceCondition {
        let fence = lock(&self.fence);
        let op = match &fence.op {
            Some(op) => TxnOp::clone(op),
            None => TxnOp::check_absolute_path([&*self.chroot, &self.path].concat()),
        };
        let version = fence.version;
        FenceCondition { op, version }
    }

    /// Returns why a server has refused this fence. Returns `None` if a renewal has replaced it, so
    /// that the transaction is worth another attempt.
    pub(super) async fn on_fence_refused(
        self: &Arc<Self>,
        used: &FenceCondition,
    ) -> Option<LossReason> {
        if !self.is_lease() {
            self.end(LossReason::Removed);
        }
        // The task that watches a lease's record ends the term if another client has written it.
        tokio::select! {
            biased;
            reason = self.wait_for_end() => Some(reason),
            _ = self.wait_for_other_version(used.version) => {
                (self.fence().version == used.version).then_some(LossReason::Renewed)
            }
        }
    }

    /// Records a version of the znode with which the client is still the holder.
    pub(crate) fn on_version(&self, version: i32) {
        let earlier = std::mem::replace(&mut lock(&self.fence).seen_version, version);
        if earlier != version {
            self.changed.notify_waiters();
        }
    }

    /// Returns the version of the znode as soon as it differs from `known`.
    pub(crate) async fn wait_for_other_version(&self, known: i32) -> i32 {
        loop {
            let changed = self.changed.notified();
            let version = lock(&self.fence).seen_version;
            if version != known {
                return version;
            }
            changed.await;
        }
    }

    pub(super) const fn with_node_key(mut self, key: Option<RecipeNodeKey>) -> Self {
        self.node_key = key;
        self
    }

    /// Replaces the fence. This is for a znode that outlasts its holder, so that its existence does
    /// not prove who holds it.
    pub(crate) fn with_fence(self, fence: TxnOp) -> Self {
        lock(&self.fence).op = Some(Box::new(fence));
        self
    }

    pub(crate) fn with_span(mut self, span: Span) -> Self {
        self.span = Mutex::new(Some(span));
        self
    }

    pub(super) fn span(&self) -> MutexGuard<'_, Option<Span>> {
        lock(&self.span)
    }

    pub(crate) const fn policy(&self) -> LossPolicy {
        self.policy
    }

    pub(super) fn session(&self) -> Option<SessionRef> {
        match &*self.state() {
            TermState::Held(session) => Some(session.clone()),
            TermState::Ended { .. } => None,
        }
    }

    pub(super) fn valid_until(&self) -> Instant {
        match &*self.state() {
            TermState::Held(session) => self.valid_until_in_session(session),
            TermState::Ended { ended_at, .. } => *ended_at,
        }
    }

    fn valid_until_in_session(&self, session: &SessionRef) -> Instant {
        let end = match &self.fixed_deadline {
            Some(end) => lock(end).earliest_instant(),
            None => session.valid_until(),
        };
        let time_limit = *self.time_limit();
        let limits = time_limit.into_iter().chain(self.watchdog.deadline());
        limits.fold(end, Ord::min)
    }

    pub(super) fn time_limit(&self) -> MutexGuard<'_, Option<Instant>> {
        lock(&self.time_limit)
    }

    pub(super) fn dependents(&self) -> MutexGuard<'_, Vec<CancellationToken>> {
        lock(&self.dependents)
    }

    fn state(&self) -> MutexGuard<'_, TermState> {
        lock(&self.state)
    }

    /// Ends the part if its time or its session is over. Returns why it has ended, if it has.
    pub(super) fn end_if_expired(&self) -> Option<LossReason> {
        let is_late = self.policy != LossPolicy::OnExpiry && self.valid_until() <= now();
        let session_end = self.session().and_then(|session| session.end());
        let is_time_over = self.time_limit().is_some_and(|limit| limit <= now());
        let has_stalled = self.watchdog.check_deadline();
        match (&self.fixed_deadline, session_end) {
            _ if is_time_over => self.end(LossReason::TimedOut),
            _ if has_stalled => self.end(LossReason::Stalled),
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

    pub(super) async fn wait_for_end(self: &Arc<Self>) -> LossReason {
        self.ensure_timer();
        loop {
            let changed = self.changed.notified();
            if let Some(end) = self.end_if_expired() {
                return end;
            }
            changed.await;
        }
    }

    pub(super) fn plan_end(&self) {
        self.is_end_planned.store(true, Ordering::SeqCst);
        self.changed.notify_waiters();
    }

    /// Plans the end, because the holder has accepted a handover.
    pub(crate) fn plan_handover(&self) {
        self.is_handed_over.store(true, Ordering::SeqCst);
        self.plan_end();
    }

    pub(super) fn is_end_planned(&self) -> bool {
        self.is_end_planned.load(Ordering::SeqCst)
    }

    pub(super) async fn wait_for_planned_end(&self) {
        self.wait_for_flag(&self.is_end_planned).await;
    }

    async fn wait_for_flag(&self, flag: &AtomicBool) {
        loop {
            let changed = self.changed.notified();
            if flag.load(Ordering::SeqCst) {
                return;
            }
            self.listener.notify_waiters();
            changed.await;
        }
    }

    /// Waits until a task of the holder shows that it runs, and that it waits for a planned end.
    pub(crate) async fn wait_for_listener(&self) {
        let answer = self.listener.notified();
        self.changed.notify_waiters();
        answer.await;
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
            let changed = self.changed.notified();
            let shortened = session.validity_shortened();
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

    /// Waits until another client requests a release, or until the part has ended.
    pub(super) async fn wait_for_revocation(self: &Arc<Self>) {
        tokio::select! {
            biased;
            () = self.wait_for_flag(&self.is_handed_over) => {}
            () = self.wait_for_revoke_request(), if !self.is_lease() => {}
        }
    }

    async fn wait_for_revoke_request(self: &Arc<Self>) {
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
        if reason == LossReason::Released && self.watchdog.stop() {
            self.changed.notify_waiters();
        }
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

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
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

const LEADER_GAUGE: &str = "zk_recipes_leader";
