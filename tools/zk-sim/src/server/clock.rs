//! The clocks of one machine.

use std::time::Duration;

use zk_server_core::InputTime;

use crate::injected::InjectedBug;
use crate::schedule::SimTime;

/// The wall clock's time when the simulation begins, in ms.
const WALL_CLOCK_START_MS: i64 = 1_700_000_000_000;

/// The time of a wall clock that has not jumped, in ms since 1970.
pub(crate) fn true_wall_clock_ms(now: SimTime) -> i64 {
    WALL_CLOCK_START_MS + i64::try_from(now.0 / 1_000).expect("a simulation is short")
}

/// A monotonic clock that may run too fast or too slow, and a wall clock that may jump.
#[derive(Debug)]
pub(crate) struct MachineClock {
    /// When the rate was last set, and what the clock showed at that time.
    rate_set_at: SimTime,
    reading_at_rate_change: Duration,
    /// The rate, in millionths of the right one.
    rate_ppm: u64,
    wall_offset_ms: i64,
    /// The injected bug. One of them affects how the server uses its clocks.
    injected_bug: Option<InjectedBug>,
}

impl MachineClock {
    pub(crate) fn new(
        reading_at_rate_change: Duration,
        rate_ppm: u64,
        injected_bug: Option<InjectedBug>,
    ) -> Self {
        Self {
            rate_set_at: SimTime(0),
            reading_at_rate_change,
            rate_ppm,
            wall_offset_ms: 0,
            injected_bug,
        }
    }

    /// The time as the server sees it, with an injected bug.
    pub(crate) fn now(&self, now: SimTime) -> InputTime {
        let right = self.now_without_bug(now);
        let (ahead, behind) = self.injected_skew();
        let monotonic = (right.monotonic + ahead).saturating_sub(behind);
        InputTime { monotonic, ..right }
    }

    /// How far the server believes its monotonic clock to be ahead, and how far behind. See
    /// [`InjectedBug::WallClock`].
    fn injected_skew(&self) -> (Duration, Duration) {
        let jumped = Duration::from_millis(self.wall_offset_ms.unsigned_abs());
        match (self.injected_bug, self.wall_offset_ms) {
            (Some(InjectedBug::WallClock), 0..) => (jumped, Duration::ZERO),
            (Some(InjectedBug::WallClock), _) => (Duration::ZERO, jumped),
            _ => (Duration::ZERO, Duration::ZERO),
        }
    }

    /// The time that the server's clocks show.
    pub(crate) fn now_without_bug(&self, now: SimTime) -> InputTime {
        InputTime {
            monotonic: self.monotonic(now),
            wall_ms: true_wall_clock_ms(now) + self.wall_offset_ms,
        }
    }

    fn monotonic(&self, now: SimTime) -> Duration {
        let micros = now.0.saturating_sub(self.rate_set_at.0);
        self.reading_at_rate_change + Duration::from_nanos(micros * self.rate_ppm / 1_000)
    }

    /// The virtual time at which the server will see its monotonic clock show `shown`.
    pub(crate) fn virtual_time_of(&self, shown: Duration) -> SimTime {
        let (ahead, behind) = self.injected_skew();
        let shown = (shown + behind).saturating_sub(ahead);
        let left = shown.saturating_sub(self.reading_at_rate_change).as_nanos() * 1_000;
        let micros = (left + u128::from(self.rate_ppm - 1)) / u128::from(self.rate_ppm);
        self.rate_set_at + Duration::from_micros(u64::try_from(micros).unwrap_or(u64::MAX))
    }

    pub(crate) fn set_rate(&mut self, now: SimTime, rate: u64) {
        self.reading_at_rate_change = self.monotonic(now);
        self.rate_set_at = now;
        self.rate_ppm = rate;
    }

    pub(crate) fn jump_wall_clock(&mut self, ms: i64) {
        self.wall_offset_ms += ms;
    }

    pub(crate) fn reset_wall_clock(&mut self) {
        self.wall_offset_ms = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadline_is_reached_at_the_computed_time_and_not_before() {
        for rate in [900_000, 999_999, 1_000_000, 1_000_001, 1_100_000] {
            let mut clock = MachineClock::new(Duration::from_secs(7), 1_000_000, None);
            clock.set_rate(SimTime(1_234_567), rate);
            for deadline in [
                Duration::from_micros(9_000_001),
                Duration::from_nanos(12_345_678_901),
            ] {
                let at = clock.virtual_time_of(deadline);
                assert!(clock.now(at).monotonic >= deadline, "{rate} {deadline:?}");
                let before = SimTime(at.0 - 1);
                assert!(
                    clock.now(before).monotonic < deadline,
                    "{rate} {deadline:?}"
                );
            }
        }
    }
}
