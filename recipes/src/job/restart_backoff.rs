//! The backoff of long-running work: that of a leader, a partition or a task.

use std::time::Duration;

use tokio::time::Instant;

use crate::support::attempts::doubled_pause;
use crate::support::clock::now;

/// The pause before failed work restarts grows within these limits.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// After work has run for this time, the pauses begin again with the shortest one.
const RESET_PAUSE_AFTER: Duration = Duration::from_secs(60);

/// The growing pause before work restarts that has ended by itself.
#[derive(Debug)]
pub(crate) struct RestartBackoff {
    restarts: u32,
}

impl RestartBackoff {
    pub(crate) const fn after_restarts(restarts: u32) -> Self {
        Self { restarts }
    }

    /// Returns the pause after work that has run since `started_at`.
    pub(crate) fn next_pause(&mut self, started_at: Instant) -> Duration {
        if now() - started_at > RESET_PAUSE_AFTER {
            self.restarts = 0;
        }
        let pause = doubled_pause(PAUSE_MIN, self.restarts, PAUSE_MAX);
        self.restarts = self.restarts.saturating_add(1);
        pause
    }
}
