//! The waits between attempts to connect.

use std::time::Duration;

/// There is no wait until every server has been tried. Then the wait doubles with each round.
#[derive(Debug)]
pub(super) struct ReconnectBackoff {
    /// Number of lost connections and failed attempts to connect since a connection was last
    /// stable.
    failures: u32,
    /// The wait before the latest attempt.
    last_wait: Duration,
    random_state: u64,
}

impl ReconnectBackoff {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            failures: 0,
            last_wait: Duration::ZERO,
            random_state: seed,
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
                (longest / 2).saturating_add(longest.mul_f64(self.random_fraction() / 2.0))
            }
        };
        self.last_wait
    }

    /// A random number from 0 to 1. The generator is SplitMix64.
    fn random_fraction(&mut self) -> f64 {
        self.random_state = self.random_state.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut bits = self.random_state;
        bits = (bits ^ (bits >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        bits = (bits ^ (bits >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        let upper = u32::try_from((bits ^ (bits >> 31)) >> 32).unwrap_or(0);
        f64::from(upper) / f64::from(u32::MAX)
    }
}
