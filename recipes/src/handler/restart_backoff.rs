//! The backoff before the handler of a leader, a partition or a task restarts.

use std::time::Duration;

use crate::support::attempts::exponential_backoff;

/// The backoff grows within these limits.
pub(crate) const RESTART_BACKOFF_MIN: Duration = Duration::from_millis(50);
const RESTART_BACKOFF_MAX: Duration = Duration::from_secs(10);

/// A handler that has run for this time was healthy, so its earlier failures no longer count.
pub(crate) const HEALTHY_RUN_TIME: Duration = Duration::from_secs(60);

/// The exponential backoff for a handler that has returned or failed, and will be restarted.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RestartBackoff {
    restarts: u32,
}

impl RestartBackoff {
    pub(crate) const fn after_restarts(restarts: u32) -> Self {
        Self { restarts }
    }

    /// Returns the backoff after a handler that has run for `run_time`.
    pub(crate) fn next_delay(&mut self, run_time: Duration) -> Duration {
        if run_time >= HEALTHY_RUN_TIME {
            self.restarts = 0;
        }
        let delay = exponential_backoff(RESTART_BACKOFF_MIN, self.restarts, RESTART_BACKOFF_MAX);
        self.restarts = self.restarts.saturating_add(1);
        delay
    }
}
