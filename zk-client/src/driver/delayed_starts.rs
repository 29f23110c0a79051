//! Starts the tasks of values that are still alive after a delay.
//!
//! Most guards are dropped within milliseconds. A task for each would wake the session's thread
//! twice for nothing. So all waiting values of a session share one task and one timer.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use tokio::runtime;
use tokio::time::{Instant, sleep_until};

use super::session_info::SessionInfo;

/// A value that needs a task if it lasts.
pub trait DelayedStart: Send + Sync {
    /// Spawns the task. The call comes early if the session ends, or if its runtime shuts down.
    fn start(&self);
}

/// The values of one session that wait for their start.
#[derive(Debug, Default)]
pub(crate) struct DelayedStarts(Mutex<StartQueue>);

#[derive(Debug, Default)]
struct StartQueue {
    /// All values have the same delay, so the first one is due first.
    values: VecDeque<(Instant, Weak<dyn DelayedStart>)>,
    has_timer: bool,
}

impl DelayedStarts {
    pub(crate) fn push(
        session: &Arc<SessionInfo>,
        runtime: &runtime::Handle,
        due: Instant,
        value: Weak<dyn DelayedStart>,
    ) {
        let mut queue = session.delayed_starts.queue();
        queue.values.push_back((due, value));
        let had_timer = std::mem::replace(&mut queue.has_timer, true);
        drop(queue);
        if !had_timer {
            runtime.spawn(StartTimer(Arc::clone(session)).run());
        }
    }

    /// Removes the first value that is still alive.
    fn pop(&self) -> Option<(Instant, Weak<dyn DelayedStart>)> {
        let mut queue = self.queue();
        std::iter::from_fn(|| queue.values.pop_front()).find(|(_, value)| value.strong_count() > 0)
    }

    fn queue(&self) -> MutexGuard<'_, StartQueue> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The task of a queue. However it ends, it starts all remaining values.
struct StartTimer(Arc<SessionInfo>);

impl StartTimer {
    async fn run(self) {
        let session = &self.0;
        while let Some((due, value)) = session.delayed_starts.pop() {
            let _start = StartOnDrop(value);
            let wait = sleep_until(due);
            session.end_token().run_until_cancelled(wait).await;
        }
    }
}

impl Drop for StartTimer {
    fn drop(&mut self) {
        let queue = std::mem::take(&mut *self.0.delayed_starts.queue());
        for (_, value) in queue.values {
            drop(StartOnDrop(value));
        }
    }
}

struct StartOnDrop(Weak<dyn DelayedStart>);

impl Drop for StartOnDrop {
    fn drop(&mut self) {
        if let Some(value) = self.0.upgrade() {
            value.start();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::OnceLock;
    use std::time::Duration;

    use zk_proto::SessionId;

    use super::*;
    use crate::driver::clock::SessionClock;
    use crate::state::SessionEnd;

    const DELAY: Duration = Duration::from_millis(50);

    impl DelayedStart for OnceLock<Instant> {
        fn start(&self) {
            self.set(Instant::now()).expect("a value starts once");
        }
    }

    fn new_session() -> Arc<SessionInfo> {
        let clock = Arc::new(SessionClock::start());
        Arc::new(SessionInfo::new(1, SessionId(1), DELAY, clock))
    }

    fn push_value(session: &Arc<SessionInfo>, runtime: &runtime::Handle) -> Arc<OnceLock<Instant>> {
        let value = Arc::new(OnceLock::new());
        let weak = Arc::downgrade(&value);
        DelayedStarts::push(session, runtime, Instant::now() + DELAY, weak);
        value
    }

    #[tokio::test(start_paused = true)]
    async fn each_lasting_value_starts_after_its_own_delay() {
        let session = new_session();
        let mut lasting = Vec::new();
        for gap_ms in (0..120).step_by(7) {
            drop(push_value(&session, &runtime::Handle::current()));
            let value = push_value(&session, &runtime::Handle::current());
            lasting.push((Instant::now() + DELAY, value));
            tokio::time::sleep(Duration::from_millis(gap_ms)).await;
        }
        for (due, value) in lasting {
            assert_eq!(value.get(), Some(&due));
        }
        assert!(!session.delayed_starts.queue().has_timer);
    }

    #[tokio::test(start_paused = true)]
    async fn the_end_of_the_session_starts_all_values_at_once() {
        let session = new_session();
        let values = [(); 3].map(|()| push_value(&session, &runtime::Handle::current()));
        tokio::time::sleep(DELAY / 5).await;
        session.mark_ended(SessionEnd::Expired, Duration::ZERO);
        let ended_at = Instant::now();
        tokio::time::sleep(DELAY / 5).await;
        assert!(values.iter().all(|value| value.get() == Some(&ended_at)));
    }

    #[test]
    fn a_runtime_that_shuts_down_starts_earlier_and_later_values() {
        let runtime = runtime::Builder::new_current_thread().build().unwrap();
        let handle = runtime.handle().clone();
        let session = new_session();
        let earlier = push_value(&session, &handle);
        drop(runtime);
        assert!(earlier.get().is_some());
        assert!(push_value(&session, &handle).get().is_some());
    }
}
