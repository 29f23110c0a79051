//! Hands guards from the background tasks of a member to its stream.
//!
//! A guard stays with its background task until the stream is read. So a member that does not read
//! its stream still gives back the work that another member should get.

use std::ops::Deref;
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use futures::{Stream, TryFutureExt, stream};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use zk_client::{ErrorKind, Handle};

use super::declines::FailureCounter;
use crate::error::{Error, LossReason, Result};
use crate::guard::term::{Recall, RecallTermOnDrop, Term};
use crate::job::RestartBackoff;
use crate::support::attempts::TaskBackoff;
use crate::support::clock::now;

/// Declares a stream of guards.
macro_rules! guard_stream {
    ($(#[$doc:meta])* $name:ident => $guard:ty) => {
        crate::support::stream::named_stream! {
            $(#[$doc])*
            ///
            /// If you drop a guard whose work is still yours, the stream offers the work again,
            /// with exponential backoff from 50 ms to 10 s. After three such failures, the work is
            /// offered to another member.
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

/// Holds a guard until the stream takes it.
type GuardSlot<G> = Mutex<Option<G>>;

/// The background task of a recipe that hands out guards.
pub(super) trait Member: Send + 'static {
    type Guard: Deref<Target = Term> + Send;

    /// Returns a function that checks whether the member's copies of znodes are outdated.
    fn staleness_check(&self) -> impl Fn() -> bool + Send + Sync + 'static;

    /// Offers guards until no attempt can succeed.
    fn run(self, sender: Arc<GuardSender<Self::Guard>>) -> impl Future<Output = Error> + Send;
}

/// Runs a member until its stream is dropped or has returned an error. The stream skips guards
/// that are already lost or recalled.
pub(super) fn spawn_member<M: Member>(
    zk: &Handle,
    member: Result<M>,
    recall: Recall,
) -> (
    impl Stream<Item = Result<M::Guard>> + use<M>,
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

    let guards = stream::try_unfold(receiver, |receiver| async move {
        let mut receiver = receiver?;
        let guard = receiver.next_guard().await?;
        Ok(Some((guard, Ok(receiver))))
    });
    (guards, weak_health)
}

/// The state of a stream. Dropping it stops the member.
struct GuardReceiver<G> {
    slots: mpsc::Receiver<Result<Weak<GuardSlot<G>>>>,
    member_task: AbortOnDropHandle<Error>,
}

impl<G: Deref<Target = Term>> GuardReceiver<G> {
    /// An error is final: the caller must not call this again.
    async fn next_guard(&mut self) -> Result<G> {
        while let Some(slot) = self.slots.recv().await {
            let Some(slot) = slot?.upgrade() else {
                // The member has withdrawn the offer.
                continue;
            };
            let guard = slot.lock().unwrap_or_else(PoisonError::into_inner).take();
            if let Some(guard) = guard.filter(|guard| guard.is_held() && !guard.is_end_planned()) {
                return Ok(guard);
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

/// How one offer of some work has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WorkEnd {
    /// The application has dropped the guard, or its handler has failed.
    Failed,
    /// The handler has returned without a failure.
    Finished,
    /// The guard was lost or recalled.
    Lost,
}

impl From<LossReason> for WorkEnd {
    fn from(reason: LossReason) -> Self {
        match reason {
            LossReason::Released => Self::Failed,
            _ => Self::Lost,
        }
    }
}

impl<G: Deref<Target = Term>> GuardSender<G> {
    /// Offers a guard to the stream until the result is dropped.
    pub(super) async fn offer(&self, guard: G) -> Arc<GuardSlot<G>> {
        let slot = Arc::new(Mutex::new(Some(guard)));
        let _has_stream = self.slots.send(Ok(Arc::downgrade(&slot))).await;
        slot
    }

    /// Offers a guard, and waits for the end of its term. Dropping the future recalls the guard.
    pub(super) async fn offer_until_end(&self, guard: G) -> WorkEnd {
        let term = guard.observe();
        let _recall = RecallTermOnDrop::new(&guard, self.recall);
        let _slot = term.run(self.offer(guard)).await;
        match term.ended().await.reason {
            LossReason::Released if term.is_end_planned() => WorkEnd::Finished,
            reason => reason.into(),
        }
    }

    /// Calls `attempt` in a loop. Each call offers the work at `path` once, and returns why that
    /// offer has ended. A backoff follows an error, and also follows when the application gives
    /// back the work. `counter` counts the failures that might not happen on another member.
    pub(super) async fn repeat<F, E: Into<WorkEnd>>(
        &self,
        path: &str,
        mut counter: Option<FailureCounter>,
        mut attempt: impl FnMut() -> F,
    ) where
        F: Future<Output = Result<E>>,
    {
        let mut backoff = TaskBackoff::new(&self.zk, path);
        // Work that fails on all members moves among them more and more slowly.
        let declines = counter
            .as_ref()
            .map_or(0, |counter| counter.earlier_declines);
        let mut restart_backoff = RestartBackoff::after_restarts(declines);
        // While this is set, the stream is stale.
        let mut failure = None;
        loop {
            let started_at = now();
            let mut running = pin!(attempt().map_ok(E::into));
            let early_end = timeout(RECOVERED_AFTER, &mut running).await;
            drop(failure.take());
            let end = match early_end {
                Ok(end) => end,
                Err(_) => running.await,
            };

            let is_local_failure = match &end {
                Ok(end) => *end == WorkEnd::Failed,
                Err(error) => error.kind() == Some(&ErrorKind::NoAuth),
            };
            if is_local_failure && let Some(counter) = &mut counter {
                counter.on_failure().await;
            }

            match end {
                Ok(WorkEnd::Failed | WorkEnd::Finished) => {
                    sleep(restart_backoff.next_pause(started_at)).await;
                }
                Ok(WorkEnd::Lost) => {}
                Err(error) => {
                    failure = Some(Arc::clone(&self.health.failures));
                    if let Err(error) = backoff.pause(error).await {
                        let _has_stream = self.slots.send(Err(error)).await;
                        return;
                    }
                }
            }
        }
    }
}

/// If a retry has run this long without an error, the stream is no longer stale. The stream cannot
/// wait for the retry to succeed, because a healthy attempt may wait for its lock forever.
const RECOVERED_AFTER: Duration = Duration::from_secs(1);
