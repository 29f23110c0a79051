//! The backoff before the handler of a leader, a partition or a task restarts.

use std::time::Duration;

use tokio::time::Instant;

use crate::support::attempts::doubled_pause;
use crate::support::clock::now;

/// The backoff grows within these limits.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// After work has run for this time, the backoff starts again from its minimum.
const RESET_PAUSE_AFTER: Duration = Duration::from_secs(60);

/// The exponential backoff for a handler that has returned or failed, and will be restarted.
#[derive(Debug)]
pub(crate) struct RestartBackoff {
    restarts: u32,
}

impl RestartBackoff {
    pub(crate) const fn after_restarts(restarts: u32) -> Self {
        Self { restarts }
    }

    /// Returns the backoff after work that has run since `started_at`.
    pub(crate) fn next_pause(&mut self, started_at: Instant) -> Duration {
        if now() - started_at > RESET_PAUSE_AFTER {
            self.restarts = 0;
        }
        let pause = doubled_pause(PAUSE_MIN, self.restarts, PAUSE_MAX);
        self.restarts = self.restarts.saturating_add(1);
        pause
    }
}
