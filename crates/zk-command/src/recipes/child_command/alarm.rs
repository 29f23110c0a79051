//! Wakes a helper at a deadline, also if it is stopped or the machine was suspended meanwhile.

use std::io;
use std::time::Duration;

use zk_client::__private::time_since_boot;

/// A timer of the kernel that sends SIGCONT, which also continues a stopped process.
#[cfg(target_os = "linux")]
pub(super) struct Alarm {
    timer: nix::sys::timer::Timer,
    sigcont: tokio::signal::unix::Signal,
}

#[cfg(target_os = "linux")]
impl Alarm {
    pub(super) fn new() -> io::Result<Self> {
        use nix::sys::signal::{SigEvent, SigevNotify, Signal};
        use tokio::signal::unix::{SignalKind, signal};

        let event = SigEvent::new(SigevNotify::SigevSignal {
            signal: Signal::SIGCONT,
            si_value: 0,
        });
        Ok(Self {
            timer: nix::sys::timer::Timer::new(nix::time::ClockId::CLOCK_BOOTTIME, event)?,
            sigcont: signal(SignalKind::from_raw(Signal::SIGCONT as i32))?,
        })
    }

    /// The alarm repeats until the next call, because the process can be stopped at any moment.
    pub(super) fn set(&mut self, deadline: Duration) -> io::Result<()> {
        use nix::sys::timer::{Expiration, TimerSetTimeFlags};

        // A time of zero would disable the timer.
        let first = deadline.max(POLL_INTERVAL).into();
        let expiration = Expiration::IntervalDelayed(first, POLL_INTERVAL.into());
        let absolute = TimerSetTimeFlags::TFD_TIMER_ABSTIME;
        Ok(self.timer.set(expiration, absolute)?)
    }

    /// Returns at the deadline of `set`, or earlier. Cancel-safe.
    pub(super) async fn wait(&mut self, deadline: Duration) {
        // zk can inherit a mask that blocks the signal. The signal then only continues the process.
        let left = deadline.saturating_sub(time_since_boot());
        let _elapsed = tokio::time::timeout(left, self.sigcont.recv()).await;
    }
}

/// Other systems lack such a timer. Polling at least notices a suspension of the machine.
#[cfg(not(target_os = "linux"))]
pub(super) struct Alarm;

#[cfg(not(target_os = "linux"))]
impl Alarm {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self)
    }

    pub(super) fn set(&mut self, _deadline: Duration) -> io::Result<()> {
        Ok(())
    }

    pub(super) async fn wait(&mut self, deadline: Duration) {
        let left = deadline.saturating_sub(time_since_boot());
        tokio::time::sleep(left.min(POLL_INTERVAL)).await;
    }
}

const POLL_INTERVAL: Duration = Duration::from_millis(50);
