//! The deadline of a connection whose server gets no confirmations from a leader
//! (`docs/adr/0025-fast-failover.md`).
//!
//! Each `confirmed_at` is the time up to which a leader with a quorum knows the activity of all
//! clients of this server.

use core::time::Duration;

/// The times at which a client has sent requests.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ClientActivity {
    /// The shortest timeout that a leader may use for the session.
    pub(crate) timeout: Duration,
    /// A request that a leader has confirmed.
    confirmed: Duration,
    /// A later request, which stays here until a leader has confirmed it. The last request of a
    /// busy client is never confirmed.
    sampled: Duration,
    last: Duration,
}

impl ClientActivity {
    /// Begins with the handshake. Its answer is a confirmation of its own.
    pub(crate) const fn new(timeout: Duration, now: Duration) -> Self {
        Self {
            timeout,
            confirmed: now,
            sampled: now,
            last: now,
        }
    }

    pub(crate) fn record(&mut self, now: Duration, confirmed_at: Duration) {
        if self.sampled < confirmed_at {
            self.confirmed = self.last_confirmed(confirmed_at);
            self.sampled = now;
        }
        self.last = now;
    }

    /// When the server closes the connection, unless another confirmation arrives.
    pub(crate) fn deadline(&self, confirmed_at: Duration) -> Duration {
        let activity = self.last_confirmed(confirmed_at);
        // TCP's backoff doubles the time of a packet loss, so confirmations count as missing only
        // after half of the timeout. A client that is late with its ping cannot wait that long.
        let missing_at = (activity + self.timeout * 5 / 6).clamp(
            confirmed_at + tolerated_stall(self.timeout),
            confirmed_at + self.timeout / 2,
        );
        missing_at.max(activity + self.timeout * 2 / 3)
    }

    /// Whether the client still sent its pings at `time`, or has sent something later.
    pub(crate) fn is_alive_at(&self, time: Duration, session_timeout: Duration) -> bool {
        self.last + session_timeout / 2 > time
    }

    fn last_confirmed(&self, confirmed_at: Duration) -> Duration {
        let mut newest_first = [self.last, self.sampled].into_iter();
        newest_first
            .find(|&time| time < confirmed_at)
            .unwrap_or(self.confirmed)
    }
}

/// No deadline is earlier than this time after the last confirmation.
pub(crate) fn tolerated_stall(session_timeout: Duration) -> Duration {
    session_timeout * 3 / 8
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_deadline_depends_on_the_last_confirmed_request() {
        let seconds = Duration::from_secs;
        // The timeout is 24 s, and the last confirmed request was at second 0.
        for (confirmed_at, deadline) in [(1, 16), (4, 16), (8, 20), (11, 20), (14, 23), (20, 29)] {
            let mut activity = ClientActivity::new(seconds(24), Duration::ZERO);
            activity.record(seconds(confirmed_at + 1), seconds(confirmed_at));
            assert_eq!(activity.deadline(seconds(confirmed_at)), seconds(deadline));
        }
    }
}
