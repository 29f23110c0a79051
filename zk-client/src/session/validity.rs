//! Calculates until when the servers certainly keep a session.
//!
//! The leader expires a session if it does not learn of any activity during the session timeout.
//! Other servers answer pings and reads themselves, even if they have lost the leader. They report
//! active sessions when the leader pings them, which it does twice per tick. Such an answer
//! therefore does not prove that the leader knows of the activity.
//!
//! A reply from the leader does. A server reports activity within [`leader_report_delay`], and
//! forwards reports and requests in order. So the reply to a forwarded request proves that the
//! leader knows of all activity that was at least this old when the client sent the request.
//!
//! A disconnect timeout is shorter and follows another rule. It starts when the server reports that
//! the connection has ended, and only this server can report that. Every answer proves that the
//! server still had the connection when it received the request. The server may notice the end of
//! the connection long before the client does.

use std::collections::VecDeque;
use std::time::Duration;

/// A server reports active sessions to its leader within this time. This is half a tick, and a
/// timeout is at least two ticks. The rest is for late pings. A handshake also counts less by this
/// time, because a leader that was already replaced resumes sessions until it steps down.
fn leader_report_delay(timeout: Duration) -> Duration {
    timeout * 3 / 10
}

/// Requests that were sent within this time of each other count as one.
fn round_trip_sample_interval(timeout: Duration) -> Duration {
    timeout / 12
}

/// Which server has answered a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReplySource {
    /// The server of the connection, which may not have contacted the leader.
    Server,
    /// The leader, to which that server has forwarded the request.
    Leader,
}

/// When a request was sent, and when its answer was received.
#[derive(Debug, Clone, Copy)]
pub(super) struct RoundTrip {
    pub(super) sent: Duration,
    pub(super) received: Duration,
}

/// The time until which the servers keep a session, as far as the client knows.
#[derive(Debug)]
pub(super) struct SessionValidity {
    /// Answered requests on this connection, in order. The first one is the newest of which the
    /// leader certainly knows.
    round_trips: VecDeque<RoundTrip>,
    /// The leader does not expire the session before this time.
    valid_until: Duration,
    /// The end of the previous validity, while a resume may still wait for the login.
    before_login: Option<Duration>,
    disconnect: Option<GrantedDisconnectTimeout>,
}

/// The disconnect timeout that the last server has granted.
#[derive(Debug, Clone, Copy)]
struct GrantedDisconnectTimeout {
    timeout: Duration,
    /// When the newest request was sent that the server has answered.
    last_answered_sent_at: Duration,
    /// Whether the client still has this connection. Later answers from a read-only server do not
    /// count, because the leader does not know of them.
    is_connected: bool,
}

impl SessionValidity {
    /// Starts with the handshake of a new or resumed session, for which the server has contacted
    /// the leader.
    pub(super) fn new(
        handshake: RoundTrip,
        timeout: Duration,
        disconnect_timeout: Option<Duration>,
    ) -> Self {
        Self {
            disconnect: disconnect_timeout.map(|timeout| GrantedDisconnectTimeout {
                timeout,
                last_answered_sent_at: handshake.sent,
                is_connected: true,
            }),
            valid_until: handshake.sent + timeout - leader_report_delay(timeout),
            before_login: None,
            round_trips: VecDeque::from([handshake]),
        }
    }

    /// A server that requires a login resumes the session only after it. So the handshake extends
    /// nothing beyond `previous_end` until the server answers a ping or a request.
    pub(super) fn await_login(&mut self, previous_end: Duration) {
        self.before_login = Some(previous_end);
    }

    /// Extends the validity after an answer.
    pub(super) fn on_reply(&mut self, answer: RoundTrip, source: ReplySource, timeout: Duration) {
        self.before_login = None;
        if let Some(disconnect) = &mut self.disconnect
            && disconnect.is_connected
        {
            disconnect.last_answered_sent_at = disconnect.last_answered_sent_at.max(answer.sent);
        }

        let is_reported =
            |before: &RoundTrip| before.received + leader_report_delay(timeout) <= answer.sent;
        while self.round_trips.get(1).is_some_and(is_reported) {
            self.round_trips.pop_front();
        }
        if source == ReplySource::Leader
            && let Some(reported) = self.round_trips.front()
            && is_reported(reported)
        {
            self.valid_until = self.valid_until.max(reported.sent + timeout);
        }

        let interval = round_trip_sample_interval(timeout);
        let newest = self.round_trips.back();
        if newest.is_none_or(|newest| newest.sent + interval <= answer.sent) {
            self.round_trips.push_back(answer);
        }
    }

    /// The leader's reply extends the validity only if the client sends the request at this time or
    /// later. `None` if the client first needs another answer.
    pub(super) fn extendable_at(&self, timeout: Duration) -> Option<Duration> {
        let mut round_trips = self.round_trips.iter();
        let unused = round_trips.find(|round_trip| round_trip.sent + timeout > self.valid_until)?;
        Some(unused.received + leader_report_delay(timeout))
    }

    /// The connection is lost.
    pub(super) fn on_connection_lost(&mut self) {
        if let Some(disconnect) = &mut self.disconnect {
            disconnect.is_connected = false;
        }
    }

    /// The server has announced that it will not report the end of the connection.
    pub(super) fn on_disconnect_timeout_cancelled(&mut self) {
        self.disconnect = None;
    }

    pub(super) fn disconnect_timeout(&self) -> Option<Duration> {
        self.disconnect.map(|disconnect| disconnect.timeout)
    }

    /// The servers keep the session at least until this time.
    pub(super) fn valid_until(&self) -> Duration {
        let valid_until = self
            .valid_until
            .min(self.before_login.unwrap_or(Duration::MAX));
        let Some(disconnect) = self.disconnect else {
            return valid_until;
        };
        let earliest_expiry = disconnect.last_answered_sent_at + disconnect.timeout;
        valid_until.min(earliest_expiry)
    }
}
