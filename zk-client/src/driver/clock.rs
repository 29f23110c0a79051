//! The clock of a client's sessions.
//!
//! `Instant` and tokio's timers stand still while the machine is suspended, but the servers' time
//! goes on. So this clock adds the time that the machine has spent suspended. Each resume then
//! moves all `Instant`s that the clock returns into the past, and wakes the tasks that sleep until
//! one of them.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{LazyLock, Once};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tokio::time::Instant;

/// A time since the start of the client, which includes suspensions of the machine.
#[derive(Debug)]
pub(crate) struct SessionClock {
    origin: Instant,
    /// `None` if tokio's clock is paused. Virtual time does not depend on the machine.
    suspended_before_origin: Option<Duration>,
    simulated_suspension_ms: AtomicU64,
}

impl SessionClock {
    /// Starts at zero, with the clock of the current runtime.
    pub(crate) fn start() -> Self {
        let before = std::time::Instant::now();
        let origin = Instant::now();
        let is_real = (before..=std::time::Instant::now()).contains(&origin.into_std());
        Self {
            origin,
            suspended_before_origin: is_real.then(total_suspended_time),
            simulated_suspension_ms: AtomicU64::new(0),
        }
    }

    pub(crate) fn now(&self) -> Duration {
        Instant::now() - self.origin + self.suspended_time()
    }

    /// When this clock shows `time`, unless the machine is suspended before.
    pub(crate) fn to_instant(&self, time: Duration) -> Instant {
        self.origin + time.saturating_sub(self.suspended_time())
    }

    /// Waits until the machine has resumed. The wait begins with this call. It can last for ever
    /// unless somebody calls [`watch_for_resumes`](Self::watch_for_resumes).
    pub(crate) fn resumed() -> Notified<'static> {
        RESUMED.notified()
    }

    /// Starts the thread that notices a resume. Only guards need it, so other programs stay idle.
    pub(crate) fn watch_for_resumes(&self) {
        static START: Once = Once::new();
        if self.suspended_before_origin.is_some() {
            START.call_once(|| {
                let thread = std::thread::Builder::new().name("zk-resumes".to_owned());
                let started = thread.spawn(notify_of_resumes);
                started.expect("the system can start a thread");
            });
        }
    }

    pub(crate) fn simulate_suspension(&self, length: Duration) {
        self.simulated_suspension_ms
            .fetch_add(to_ms(length), Ordering::SeqCst);
        RESUMED.notify_waiters();
    }

    fn suspended_time(&self) -> Duration {
        let before = self.suspended_before_origin;
        let measured = before.map_or(Duration::ZERO, |before| total_suspended_time() - before);
        measured + Duration::from_millis(self.simulated_suspension_ms.load(Ordering::SeqCst))
    }
}

static RESUMED: Notify = Notify::const_new();

/// No event for a resume exists on all systems, so the thread polls.
fn notify_of_resumes() {
    let mut notified = Duration::ZERO;
    loop {
        let suspended = total_suspended_time();
        if suspended > notified {
            notified = suspended;
            RESUMED.notify_waiters();
        }
        std::thread::sleep(RESUME_POLL_INTERVAL);
    }
}

/// How long the machine was suspended since the first call. The result never decreases.
fn total_suspended_time() -> Duration {
    static START: LazyLock<(std::time::Instant, Duration)> =
        LazyLock::new(|| (std::time::Instant::now(), time_since_boot()));
    static TOTAL_MS: AtomicU64 = AtomicU64::new(0);

    // In this order of the reads, a thread that is preempted between them measures too little. That
    // is like a pause after the call, and never invents a suspension.
    let (start, boot_at_start) = *START;
    let passed = time_since_boot().saturating_sub(boot_at_start);
    let measured_ms = to_ms(passed.saturating_sub(start.elapsed()));
    if measured_ms > TOTAL_MS.load(Ordering::Relaxed) {
        TOTAL_MS.fetch_max(measured_ms, Ordering::Relaxed);
    }
    Duration::from_millis(TOTAL_MS.load(Ordering::Relaxed))
}

/// A time that includes suspensions, and that is the same in all processes of the machine.
#[cfg(unix)]
#[must_use]
pub fn time_since_boot() -> Duration {
    use rustix::time::{ClockId, clock_gettime};

    #[cfg(any(target_os = "linux", target_os = "android"))]
    let time = clock_gettime(ClockId::Boottime);
    // On macOS, this clock counts suspensions. `Instant` uses another one.
    #[cfg(not(any(target_os = "linux", target_os = "android")))]
    let time = clock_gettime(ClockId::Monotonic);
    Duration::try_from(time).unwrap_or_default()
}

/// On Windows, `Instant` itself counts suspensions, so there is nothing to add.
#[cfg(not(unix))]
fn time_since_boot() -> Duration {
    Duration::ZERO
}

fn to_ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// A task that sleeps until the end of a guard wakes at most this long after a resume.
const RESUME_POLL_INTERVAL: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    #[tokio::test(start_paused = true)]
    async fn a_suspension_advances_the_clock_and_brings_its_deadlines_closer() {
        let clock = SessionClock::start();
        let resumed = SessionClock::resumed();
        clock.simulate_suspension(MINUTE);
        assert!(resumed.now_or_never().is_some());
        assert_eq!(clock.now(), MINUTE);
        assert_eq!(clock.to_instant(MINUTE * 3), Instant::now() + MINUTE * 2);
        assert_eq!(clock.to_instant(MINUTE / 2), Instant::now());
    }

    #[tokio::test]
    async fn only_a_clock_in_real_time_follows_the_machine() {
        assert!(SessionClock::start().suspended_before_origin.is_some());
        tokio::time::pause();
        tokio::time::advance(MINUTE).await;
        assert!(SessionClock::start().suspended_before_origin.is_none());
    }
}
