//! Hands guards from the background tasks of a member to its stream.
//!
//! A guard stays with its background task until the stream is read. So a member that does not read
//! its stream still gives back the work that another member should get.

use std::ops::Deref;
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use futures::{Stream, TryStreamExt, stream};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use zk_client::{ErrorKind, Handle};

use super::declines::DeclineSender;
use crate::error::{Error, LossReason, Result};
use crate::guard::term::{Recall, RecallTermOnDrop, Term};
use crate::handler::{RestartPolicy, WorkEnd, WorkKind};
use crate::support::attempts::TaskBackoff;
use crate::support::clock::now;

/// Declares a stream of guards.
macro_rules! guard_stream {
    ($(#[$doc:meta])* $name:ident => $guard:ty) => {
        crate::support::stream::named_stream! {
            $(#[$doc])*
            ///
            /// If you drop a guard whose work is still yours, the stream offers the work again,
            /// with exponential backoff from 50 ms to 10 s. Work that
            /// [keeps failing](crate::Partitioner#failures) is offered to another member.
            ///
            /// If a server refuses a request, the member logs a warning and retries, and
            /// [`is_stale`](Self::is_stale) is true meanwhile. The stream ends with an error only
            /// if no attempt can succeed, such as after an invalid argument.
            $name => crate::Result<$guard>, std::sync::Weak<super::guard_stream::MemberHealth>
        }

        impl $name {
            /// Whether the member may miss work: its view of the servers is outdated, a background
            /// task has just failed, or the stream has ended.
            #[must_use]
            pub fn is_stale(&self) -> bool {
                self.1.upgrade().is_none_or(|health| health.is_stale())
            }
        }
    };
}
pub(super) use guard_stream;

/// The state from which a stream learns whether its member may miss work.
pub(crate) struct MemberHealth {
    is_view_stale: Box<dyn Fn() -> bool + Send + Sync>,
    /// Each background task holds a clone while it is failing, so the reference count shows
    /// failures.
    failures: Arc<()>,
}

impl MemberHealth {
    pub(super) fn is_stale(&self) -> bool {
        Arc::strong_count(&self.failures) > 1 || (self.is_view_stale)()
    }
}

/// A guard on its way to the application.
pub(super) struct GuardOffer<G> {
    pub(super) guard: G,
    /// Takes the result of a handler, before the guard's release. Without a result, a release
    /// counts as a failure.
    pub(super) report: oneshot::Sender<WorkReport>,
}

/// Holds a guard until the stream takes it.
type GuardSlot<G> = Mutex<Option<GuardOffer<G>>>;

/// The background task of a recipe that hands out guards.
pub(super) trait Member: Send + 'static {
    type Guard: Deref<Target = Term> + Send;

    /// Returns a function that checks whether the member's copies of znodes are outdated.
    fn staleness_check(&self) -> impl Fn() -> bool + Send + Sync + 'static;

    /// Offers guards until no attempt can succeed.
    fn run(self, sender: Arc<GuardSender<Self::Guard>>) -> impl Future<Output = Error> + Send;
}

/// Runs a member for an application that reads the guards itself. A recall ends a guard's term.
pub(super) fn stream_guards<M: Member>(
    zk: &Handle,
    member: Result<M>,
) -> (
    impl Stream<Item = Result<M::Guard>> + use<M>,
    Weak<MemberHealth>,
) {
    let (offers, health) = spawn_member(zk, member, Recall::EndTerm);
    (offers.map_ok(|offer| offer.guard), health)
}

/// Runs a member until its stream is dropped or has returned an error. The stream skips guards
/// that are already lost or recalled.
pub(super) fn spawn_member<M: Member>(
    zk: &Handle,
    member: Result<M>,
    recall: Recall,
) -> (
    impl Stream<Item = Result<GuardOffer<M::Guard>>> + use<M>,
    Weak<MemberHealth>,
) {
    let mut weak_health = Weak::new();
    let receiver = match member {
        Ok(member) => {
            let health = Arc::new(MemberHealth {
                is_view_stale: Box::new(member.staleness_check()),
                failures: Arc::default(),
            });
            weak_health = Arc::downgrade(&health);

            let (slot_sender, slots) = mpsc::channel(1);
            let sender = GuardSender {
                zk: zk.clone(),
                slots: slot_sender,
                recall,
                health,
            };
            let member_task =
                AbortOnDropHandle::new(zk.recipe_runtime().spawn(member.run(Arc::new(sender))));
            Ok(GuardReceiver { slots, member_task })
        }
        Err(error) => Err(error),
    };

    let offers = stream::try_unfold(receiver, |receiver| async move {
        let mut receiver = receiver?;
        let offer = receiver.next_offer().await?;
        Ok(Some((offer, Ok(receiver))))
    });
    (offers, weak_health)
}

/// The state of a stream. Dropping it stops the member.
struct GuardReceiver<G> {
    slots: mpsc::Receiver<Result<Weak<GuardSlot<G>>>>,
    member_task: AbortOnDropHandle<Error>,
}

impl<G: Deref<Target = Term>> GuardReceiver<G> {
    /// An error is final: the caller must not call this again.
    async fn next_offer(&mut self) -> Result<GuardOffer<G>> {
        while let Some(slot) = self.slots.recv().await {
            let Some(slot) = slot?.upgrade() else {
                // The member has withdrawn the offer.
                continue;
            };
            let offer = slot.lock().unwrap_or_else(PoisonError::into_inner).take();
            if let Some(offer) = offer
                && offer.guard.is_held()
                && !offer.guard.is_end_planned()
            {
                return Ok(offer);
            }
        }
        let member_task = &mut self.member_task;
        Err(member_task.await.unwrap_or(Error::Stopped))
    }
}

/// Passes guards to the stream. All background tasks of a member share it.
pub(super) struct GuardSender<G> {
    zk: Handle,
    slots: mpsc::Sender<Result<Weak<GuardSlot<G>>>>,
    recall: Recall,
    health: Arc<MemberHealth>,
}

/// The end of one offer, and how long the application has worked.
#[derive(Debug, Clone, Copy)]
pub(super) struct WorkReport {
    pub(super) end: WorkEnd,
    /// This includes no wait for the lock, and no delay that a handler has asked for.
    pub(super) run_time: Duration,
}

impl WorkReport {
    /// The report for work that has no handler, and whose term has ended for `reason`.
    pub(super) fn of_term(reason: &LossReason, started_at: Instant) -> Self {
        Self {
            end: reason.into(),
            run_time: now() - started_at,
        }
    }
}

impl<G: Deref<Target = Term>> GuardSender<G> {
    /// Offers a guard to the stream until the result is dropped.
    pub(super) async fn offer(&self, guard: G) -> Arc<GuardSlot<G>> {
        let (report, _unread) = oneshot::channel();
        self.send_offer(GuardOffer { guard, report }).await
    }

    /// Offers a guard, and waits for the end of its term. Dropping the future recalls the guard.
    pub(super) async fn offer_until_end(&self, guard: G) -> WorkReport {
        let offered_at = now();
        let term = guard.observe();
        let _recall = RecallTermOnDrop::new(&guard, self.recall);
        let (report, mut reported) = oneshot::channel();
        let _slot = term
            .run(self.send_offer(GuardOffer { guard, report }))
            .await;
        let reason = term.ended().await.reason;
        match reported.try_recv() {
            Ok(report) => report,
            Err(_) => WorkReport::of_term(&reason, offered_at),
        }
    }

    async fn send_offer(&self, offer: GuardOffer<G>) -> Arc<GuardSlot<G>> {
        let slot = Arc::new(Mutex::new(Some(offer)));
        let _has_stream = self.slots.send(Ok(Arc::downgrade(&slot))).await;
        slot
    }

    /// Calls `attempt` in a loop. Each call offers the work at `path` once, and returns why that
    /// offer has ended. Without `declines`, work that keeps failing stays with this member.
    pub(super) async fn repeat<F>(
        &self,
        path: &str,
        declines: Option<DeclineSender>,
        attempt: impl FnMut() -> F,
    ) where
        F: Future<Output = Result<WorkReport>>,
    {
        let mut policy = RestartPolicy::new(WorkKind::Assigned);
        self.repeat_with(&mut policy, path, declines, attempt).await;
    }

    /// Like [`repeat`](Self::repeat), with the policy of an earlier call.
    pub(super) async fn repeat_with<F>(
        &self,
        policy: &mut RestartPolicy,
        path: &str,
        declines: Option<DeclineSender>,
        mut attempt: impl FnMut() -> F,
    ) where
        F: Future<Output = Result<WorkReport>>,
    {
        let mut backoff = TaskBackoff::new(&self.zk, path);
        let earlier_declines = declines
            .as_ref()
            .map_or(0, |sender| sender.earlier_declines);
        let mut delay = policy.on_assignment(earlier_declines, now());
        // While this is set, the stream is stale.
        let mut failure = None;
        loop {
            // Even a timer of zero would wait for the runtime's next tick.
            if !delay.is_zero() {
                sleep(delay).await;
            }
            let mut running = pin!(attempt());
            let early_end = timeout(RECOVERED_AFTER, &mut running).await;
            drop(failure.take());
            let result = match early_end {
                Ok(result) => result,
                Err(_) => running.await,
            };

            let (end, run_time) = match &result {
                Ok(report) => (report.end, report.run_time),
                Err(error) if error.kind() == Some(&ErrorKind::NoAuth) => {
                    (WorkEnd::Refused, Duration::ZERO)
                }
                Err(_) => (WorkEnd::Lost, Duration::ZERO),
            };
            let restart = policy.on_end(end, run_time, now());
            delay = restart.delay;
            if restart.hands_over
                && let Some(sender) = &declines
            {
                sender.decline().await;
            }

            if let Err(error) = result {
                failure = Some(Arc::clone(&self.health.failures));
                if let Err(error) = backoff.wait_after(error).await {
                    let _has_stream = self.slots.send(Err(error)).await;
                    return;
                }
            }
        }
    }
}

/// If a retry has run this long without an error, the stream is no longer stale. The stream cannot
/// wait for the retry to succeed, because a healthy attempt may wait for its lock forever.
const RECOVERED_AFTER: Duration = Duration::from_secs(1);
