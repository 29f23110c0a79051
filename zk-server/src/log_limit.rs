//! Limits the warnings about bad connections. Anyone who reaches a port can cause them, and a flood
//! of connections must not flood the log.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Logs a problem and counts it in a [`LogLimit`]. The line is a warning when the count is a power
/// of two, and a debug message otherwise. The warning contains the count.
macro_rules! warn_limited {
    ($kind:expr, $($line:tt)+) => {
        match $kind.count() {
            Some(count) => ::tracing::warn!(count, $($line)+),
            None => ::tracing::debug!($($line)+),
        }
    };
}

pub(crate) use warn_limited;

/// A counter that reports each power of two, which is at most 64 times.
#[derive(Debug, Default)]
pub(crate) struct LogLimit(AtomicU64);

impl LogLimit {
    /// Adds one. Returns the count if it is a power of two.
    pub(crate) fn count(&self) -> Option<u64> {
        let count = self.0.fetch_add(1, Relaxed) + 1;
        count.is_power_of_two().then_some(count)
    }
}

/// Warnings about clients, counted since the start.
#[derive(Debug, Default)]
pub(crate) struct ClientWarnings {
    pub(crate) refused: LogLimit,
    pub(crate) socket_options: LogLimit,
    pub(crate) handshake_deadline: LogLimit,
    pub(crate) bad_handshake: LogLimit,
    pub(crate) bad_frame: LogLimit,
    pub(crate) no_header: LogLimit,
    pub(crate) too_many_ops: LogLimit,
    pub(crate) too_slow: LogLimit,
    pub(crate) session_refused: LogLimit,
    pub(crate) client_ahead: LogLimit,
    pub(crate) auth_failed: LogLimit,
    pub(crate) auth_required: LogLimit,
    pub(crate) reads_delay_write: LogLimit,
    pub(crate) unsupported: LogLimit,
    pub(crate) too_many_sessions: LogLimit,
}

/// Warnings about other servers and unknown callers of their ports, counted since the start.
#[derive(Debug, Default)]
pub(crate) struct PeerWarnings {
    pub(crate) too_many_learners: LogLimit,
    pub(crate) bad_packet: LogLimit,
    pub(crate) too_many_voters: LogLimit,
    pub(crate) voter_refused: LogLimit,
    pub(crate) bad_vote: LogLimit,
    pub(crate) epoch_far_ahead: LogLimit,
    pub(crate) already_connected: LogLimit,
    pub(crate) follows_without_vote: LogLimit,
    pub(crate) other: LogLimit,
    pub(crate) no_learner: LogLimit,
    pub(crate) foreign_address: LogLimit,
    pub(crate) foreign_learner: LogLimit,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_is_reported_at_each_doubling() {
        let limit = LogLimit::default();
        let reported: Vec<u64> = (0..100).filter_map(|_| limit.count()).collect();
        assert_eq!(reported, [1, 2, 4, 8, 16, 32, 64]);
    }
}
