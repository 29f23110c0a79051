//! The waits between attempts to connect.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// There is no wait until every server has been tried. Then the wait doubles with each round.
#[derive(Debug)]
pub(super) struct ReconnectBackoff {
    /// Number of lost connections and failed attempts to connect since a connection was last
    /// stable.
    failures: u32,
    /// The wait before the latest attempt.
    last_wait: Duration,
    jitter: StdRng,
}

impl ReconnectBackoff {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            failures: 0,
            last_wait: Duration::ZERO,
            jitter: StdRng::seed_from_u64(seed),
        }
    }

    pub(super) fn reset(&mut self) {
        self.failures = 0;
    }

    pub(super) fn last_wait(&self) -> Duration {
        self.last_wait
    }

    /// How often the client has tried all servers since the first failure.
    fn failed_rounds(&self, servers: u32) -> u32 {
        self.failures.saturating_sub(1) / servers
    }

    /// Counts a failure, and returns the wait before the next attempt.
    pub(super) fn count_failure(&mut self, servers: u32, min: Duration, max: Duration) -> Duration {
        self.failures = self.failures.saturating_add(1);
        self.last_wait = match self.failed_rounds(servers) {
            0 => Duration::ZERO,
            rounds => {
                let longest = 1_u32
                    .checked_shl(rounds - 1)
                    .and_then(|factor| min.checked_mul(factor))
                    .map_or(max, |wait| wait.min(max));
                // The jitter, up to one half, prevents many clients from reconnecting at the same
                // time.
                self.jitter.random_range(longest / 2..=longest)
            }
        };
        self.last_wait
    }
}
