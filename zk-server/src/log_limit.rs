//! Limits the warnings about bad connections. Anyone who reaches a port can cause them, and a flood
//! of connections must not flood the log.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Logs a problem and counts it in a [`WarningLimiter`]. The line is a warning when the count is a
/// power of two, and a debug message otherwise. The warning contains the count.
macro_rules! warn_limited {
    ($kind:expr, $($line:tt)+) => {
        match $kind.count_and_throttle() {
            Some(count) => ::tracing::warn!(count, $($line)+),
            None => ::tracing::debug!($($line)+),
        }
    };
}

pub(crate) use warn_limited;

/// A counter that reports each power of two, which is at most 64 times.
#[derive(Debug, Default)]
pub(crate) struct WarningLimiter(AtomicU64);

impl WarningLimiter {
    /// Adds one. Returns the count if it is a power of two.
    pub(crate) fn count_and_throttle(&self) -> Option<u64> {
        let count = self.0.fetch_add(1, Relaxed) + 1;
        count.is_power_of_two().then_some(count)
    }
}

/// Warnings about clients, counted since the start.
#[derive(Debug, Default)]
pub(crate) struct ClientWarnings {
    pub(crate) connection_refused: WarningLimiter,
    pub(crate) socket_options: WarningLimiter,
    pub(crate) handshake_deadline: WarningLimiter,
    pub(crate) bad_handshake: WarningLimiter,
    pub(crate) bad_frame: WarningLimiter,
    pub(crate) no_header: WarningLimiter,
    pub(crate) slow_reader: WarningLimiter,
    pub(crate) session_refused: WarningLimiter,
    pub(crate) client_ahead: WarningLimiter,
    pub(crate) auth_failed: WarningLimiter,
    pub(crate) auth_required: WarningLimiter,
    pub(crate) reads_delay_write: WarningLimiter,
    pub(crate) unsupported_op: WarningLimiter,
    pub(crate) too_many_sessions: WarningLimiter,
}

/// Warnings about other servers and unknown callers of their ports, counted since the start.
#[derive(Debug, Default)]
pub(crate) struct PeerWarnings {
    pub(crate) bad_packet: WarningLimiter,
    pub(crate) voter_refused: WarningLimiter,
    pub(crate) bad_vote: WarningLimiter,
    pub(crate) epoch_far_ahead: WarningLimiter,
    pub(crate) already_connected: WarningLimiter,
    pub(crate) follows_without_vote: WarningLimiter,
    pub(crate) other: WarningLimiter,
    pub(crate) not_a_learner: WarningLimiter,
    pub(crate) foreign_address: WarningLimiter,
    pub(crate) foreign_learner: WarningLimiter,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_is_reported_at_each_doubling() {
        let limit = WarningLimiter::default();
        let reported: Vec<u64> = (0..100)
            .filter_map(|_| limit.count_and_throttle())
            .collect();
        assert_eq!(reported, [1, 2, 4, 8, 16, 32, 64]);
    }
}
