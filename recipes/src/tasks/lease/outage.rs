//! Leaves a lease to its holder after an outage of the ensemble, in which nobody could renew.
//!
//! For a while after an outage, a client judges the records by the time at which the outage began.
//! That only makes it wait longer, so it weakens no guarantee.

use std::ops::Range;
use std::time::{Duration, SystemTime};

use tokio::time::Instant;

use crate::support::clock::{now, wall_clock_now};

/// The clock by which one client decides whether a lease has ended.
#[derive(Debug)]
pub(super) struct OutageClock {
    /// The longest time for which the clock stands still after an outage.
    delay_max: Duration,
    /// The clock shows the start of this range until its end.
    standstill: Option<Range<Instant>>,
}

impl OutageClock {
    pub(super) const fn new(delay_max: Duration) -> Self {
        Self {
            delay_max,
            standstill: None,
        }
    }

    /// Records a time without an answer of the ensemble. `idle` is the part of it in which the
    /// client had no request.
    pub(super) fn on_silence(&mut self, silence: Range<Instant>, idle: Duration) {
        let length = (silence.end - silence.start).saturating_sub(idle);
        let end = silence.end + length.min(self.delay_max);
        // Each answer ends a short silence, which must not replace a long one.
        if self.standstill.as_ref().is_none_or(|old| old.end < end) {
            self.standstill = Some(silence.start..end);
        }
    }

    pub(super) fn time(&self) -> SystemTime {
        match &self.standstill {
            Some(standstill) if now() < standstill.end => {
                wall_clock_now() - (now() - standstill.start)
            }
            _ => wall_clock_now(),
        }
    }
}
