//! A Tokio runtime in virtual time.
//!
//! The simulation sets the clock and lets the tasks run until all of them wait. The runtime never
//! advances its clock by itself, so no timer fires too early.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Poll, Waker};
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};

#[derive(Debug)]
pub(super) struct VirtualRuntime {
    runtime: Runtime,
    idle: Arc<IdleSignal>,
}

/// Counts how often the runtime was idle, and wakes the future that waits for that.
#[derive(Debug, Default)]
struct IdleSignal {
    idle_count: AtomicU32,
    waker: Mutex<Option<Waker>>,
}

impl VirtualRuntime {
    pub(super) fn new() -> Self {
        let idle = Arc::new(IdleSignal::default());
        let on_idle = Arc::clone(&idle);
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .on_thread_park(move || on_idle.notify())
            .build()
            .expect("a runtime without I/O needs no resources of the system");
        Self { runtime, idle }
    }

    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.runtime.spawn(task);
    }

    /// Advances the clock, and lets the tasks run until all of them wait.
    pub(super) fn advance(&self, passed: Duration) {
        self.runtime.block_on(async {
            if !passed.is_zero() {
                tokio::time::advance(passed).await;
            }
            self.idle.wait().await;
        });
    }
}

impl IdleSignal {
    /// Counts an idle moment and wakes the waiting future. The runtime advances its clock by itself
    /// unless something is woken.
    fn notify(&self) {
        self.idle_count.fetch_add(1, Ordering::Relaxed);
        let waiting = self.waker.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(waker) = &*waiting {
            waker.wake_by_ref();
        }
    }

    /// Waits until the runtime has been idle twice. Timers that are due fire after the first time.
    async fn wait(&self) {
        self.idle_count.store(0, Ordering::Relaxed);
        std::future::poll_fn(|context| {
            let mut waiting = self.waker.lock().unwrap_or_else(PoisonError::into_inner);
            match self.idle_count.load(Ordering::Relaxed) {
                0 | 1 => {
                    *waiting = Some(context.waker().clone());
                    Poll::Pending
                }
                _ => Poll::Ready(()),
            }
        })
        .await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use tokio::time::sleep;

    use super::*;

    /// A clock ahead of the simulation's would let sessions expire on connections that work.
    #[test]
    fn timers_fire_only_when_the_simulation_advances_the_clock() {
        let runtime = VirtualRuntime::new();
        let (sender, woken) = mpsc::channel();
        runtime.spawn(async move {
            for ms in [10, 20, 500] {
                sleep(Duration::from_millis(ms)).await;
                sender.send(ms).unwrap();
            }
        });
        let ms = Duration::from_millis;
        runtime.advance(Duration::ZERO);
        runtime.advance(ms(9));
        assert!(woken.try_recv().is_err());
        runtime.advance(ms(1));
        assert_eq!(woken.try_iter().collect::<Vec<_>>(), [10]);
        for _ in 0..19 {
            runtime.advance(ms(1));
            assert!(woken.try_recv().is_err());
        }
        runtime.advance(ms(1));
        assert_eq!(woken.try_iter().collect::<Vec<_>>(), [20]);
        for _ in 0..1_000 {
            runtime.advance(Duration::ZERO);
        }
        assert!(woken.try_recv().is_err());
        runtime.advance(ms(700));
        assert_eq!(woken.try_iter().collect::<Vec<_>>(), [500]);
    }
}
