//! Timeouts that adapt to the latencies that the client measures.
//!
//! Distant servers and slow disks need more time than constants and small fractions of the session
//! timeout allow. The limits here only lengthen those waits. On a fast ensemble they are a few
//! milliseconds, and have no effect.

use std::time::Duration;

use super::{ConnectionPhase, Session};

/// The latest measurements. Each is zero at first.
#[derive(Debug, Default)]
pub(super) struct MeasuredLatencies {
    /// The time to open a connection, with TLS. This is one to three round trips.
    pub(super) dial: Duration,
    /// The time of a successful attempt to connect: the dial, the handshake and the login.
    pub(super) attempt: Duration,
    /// The time until a reply that needs the leader. A handshake counts too.
    pub(super) leader_round_trip: Duration,
}

impl<T> Session<T> {
    /// The time that a healthy server may need for an attempt to connect.
    ///
    /// An election can delay one attempt. So a slow attempt counts only while the leader's replies
    /// are slow too. These can be several times faster, because a sync writes nothing.
    pub(super) fn measured_attempt_timeout(&self) -> Duration {
        let with_margin = self.latencies.attempt * 3 / 2;
        let confirmed = with_margin.min(self.latencies.leader_round_trip * 8);
        confirmed.min(self.failover_timeout() / 2)
    }

    /// The time that a healthy server may need for a write. Each attempt to connect includes one.
    pub(crate) fn measured_write_timeout(&self) -> Duration {
        let with_margin = self.latencies.leader_round_trip * 2;
        let longest = with_margin.max(self.measured_attempt_timeout());
        longest.min(self.timeout() / 2)
    }

    /// The time that the connected server may need for a probe: a dial and one round trip. A lost
    /// packet can delay one dial, so the leader's replies must be slow too.
    pub(crate) fn measured_probe_timeout(&self) -> Duration {
        match self.phase {
            ConnectionPhase::Established(_) => {
                (self.latencies.dial * 2).min(self.latencies.leader_round_trip * 4)
            }
            _ => Duration::ZERO,
        }
    }
}
