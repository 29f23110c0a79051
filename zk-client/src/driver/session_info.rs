//! The state of one session, which the client's task shares with all handles.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use tokio::sync::{Mutex, Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use zk_proto::SessionId;

use super::clock::SessionClock;
use super::delayed_starts::DelayedStarts;
use super::key_pool::KeyPool;
use super::marker_refusals::MarkerRefusals;
use super::path_locks::PathLocks;
use super::recipe_nodes::RecipeNodes;
use crate::state::SessionEnd;

/// The state of one session, as the client's task publishes it.
#[derive(Debug)]
pub(crate) struct SessionInfo {
    pub(crate) generation: u64,
    pub(crate) id: SessionId,
    pub(crate) timeout: Duration,
    pub(crate) clock: Arc<SessionClock>,
    /// The end of the validity, by `clock`.
    valid_until: watch::Sender<Duration>,
    /// Notified when `valid_until` moves to an earlier time, and when the session ends.
    pub(crate) validity_shortened: Notify,
    /// The first task that waits for a renewal holds this lock. The others continue in order, which
    /// `watch` does not guarantee.
    renewal_wait_lock: Mutex<()>,
    write_timeout_ms: AtomicU64,
    lacks_extensions: AtomicBool,
    end: OnceLock<SessionEnd>,
    /// The task cancels this after it has set `end`.
    ended: CancellationToken,
    pub(crate) keys: Arc<KeyPool>,
    marker_refusals: std::sync::Mutex<MarkerRefusals>,
    /// The session creates owned znodes with the same absolute path one at a time.
    pub(crate) fixed_name_locks: PathLocks,
    pub(crate) recipe_nodes: RecipeNodes,
    pub(crate) delayed_starts: DelayedStarts,
    /// The client's task learns only of the first lease and of the end of the last one.
    pub(crate) lease_count: AtomicUsize,
}

impl SessionInfo {
    pub(crate) fn new(
        generation: u64,
        id: SessionId,
        timeout: Duration,
        clock: Arc<SessionClock>,
    ) -> Self {
        Self {
            generation,
            id,
            timeout,
            clock,
            valid_until: watch::Sender::new(Duration::ZERO),
            validity_shortened: Notify::new(),
            renewal_wait_lock: Mutex::default(),
            write_timeout_ms: AtomicU64::new(0),
            lacks_extensions: AtomicBool::new(false),
            end: OnceLock::new(),
            ended: CancellationToken::new(),
            keys: Arc::default(),
            marker_refusals: std::sync::Mutex::default(),
            fixed_name_locks: PathLocks::default(),
            recipe_nodes: RecipeNodes::default(),
            delayed_starts: DelayedStarts::default(),
            lease_count: AtomicUsize::new(0),
        }
    }

    /// Stands for the newest session until the first one is open. It counts as ended, so a client
    /// behaves before its first session as it does between two sessions.
    pub(crate) fn not_opened(clock: Arc<SessionClock>) -> Self {
        let info = Self::new(0, SessionId(0), Duration::ZERO, clock);
        info.mark_ended(SessionEnd::NotOpened, Duration::ZERO);
        info
    }

    pub(crate) fn marker_refusals(&self) -> MutexGuard<'_, MarkerRefusals> {
        self.marker_refusals
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set_lacks_extensions(&self, lacks_them: bool) {
        self.lacks_extensions.store(lacks_them, Ordering::Relaxed);
    }

    /// Whether the session is connected to a server without the extensions.
    pub(crate) fn lacks_extensions(&self) -> bool {
        self.lacks_extensions.load(Ordering::Relaxed)
    }

    pub(crate) fn set_write_timeout(&self, timeout: Duration) {
        let timeout_ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
        self.write_timeout_ms.store(timeout_ms, Ordering::Relaxed);
    }

    /// The time that a healthy server may need for a write, as the session has measured it.
    pub(crate) fn write_timeout(&self) -> Duration {
        Duration::from_millis(self.write_timeout_ms.load(Ordering::Relaxed))
    }

    pub(crate) fn set_valid_until(&self, since_origin: Duration) {
        let previous = *self.valid_until.borrow();
        if since_origin != previous {
            self.valid_until.send_replace(since_origin);
        }
        if since_origin < previous {
            self.validity_shortened.notify_waiters();
        }
    }

    pub(crate) fn valid_until(&self) -> Instant {
        self.clock.to_instant(*self.valid_until.borrow())
    }

    /// Waits until the end of the validity is set again. The wait begins with this call.
    pub(crate) fn wait_for_validity_change(&self) -> impl Future<Output = ()> {
        let mut valid_until = self.valid_until.subscribe();
        // The channel cannot be closed, because this session owns its sender.
        async move { _ = valid_until.changed().await }
    }

    /// Waits until the end of the validity is in the future.
    pub(crate) async fn wait_for_renewal(&self) {
        let _first_waiter = self.renewal_wait_lock.lock().await;
        let mut valid_until = self.valid_until.subscribe();
        // The channel cannot be closed, because this session owns its sender.
        let _renewed = valid_until
            .wait_for(|until| self.clock.now() < *until)
            .await;
    }

    /// Ends the session and its validity. The reason comes first, so that no other thread mistakes
    /// the end for an expired lease.
    pub(crate) fn mark_ended(&self, end: SessionEnd, since_origin: Duration) {
        self.end.get_or_init(|| end);
        self.valid_until
            .send_modify(|until| *until = since_origin.min(*until));
        self.ended.cancel();
        self.validity_shortened.notify_waiters();
    }

    pub(crate) fn end_reason(&self) -> Option<SessionEnd> {
        self.end.get().copied()
    }

    pub(crate) fn end_token(&self) -> &CancellationToken {
        &self.ended
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn only_a_shorter_validity_wakes_the_timers() {
        let clock = Arc::new(SessionClock::start());
        let info = SessionInfo::new(1, SessionId(1), Duration::from_secs(30), clock);
        for (seconds, wakes) in [(20, false), (25, false), (25, false), (7, true)] {
            let shortened = info.validity_shortened.notified();
            info.set_valid_until(Duration::from_secs(seconds));
            assert_eq!(shortened.now_or_never().is_some(), wakes);
        }
    }
}
