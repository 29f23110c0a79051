//! Calculates until when the servers certainly keep a session.
//!
//! The leader expires a session if it does not learn of any activity during the session timeout.
//! Other servers answer pings and reads themselves, even if they have lost the leader. They report
//! active sessions when the leader pings them, which it does twice per tick. Such an answer
//! therefore does not prove that the leader knows of the activity.
//!
//! A reply from the leader does. A server reports activity within [`relay_time`], and forwards
//! reports and requests in order. So the reply to a forwarded request proves that the leader knows
//! of all activity that was at least this old when the client sent the request.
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
fn relay_time(timeout: Duration) -> Duration {
    timeout * 3 / 10
}

/// Requests that were sent within this time of each other count as one.
fn grain(timeout: Duration) -> Duration {
    timeout / 12
}

/// Which server has answered a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AnsweredBy {
    /// The server of the link, which may not have contacted the leader.
    Server,
    Leader,
}

/// When a request was sent, and when its answer was received.
#[derive(Debug, Clone, Copy)]
pub(super) struct Answered {
    pub(super) sent: Duration,
    pub(super) received: Duration,
}

/// The time until which the servers keep a session, as far as the client knows.
#[derive(Debug)]
pub(super) struct Validity {
    /// Answered requests on this link, in order. The first one is the newest of which the leader
    /// certainly knows.
    answered: VecDeque<Answered>,
    /// The leader does not expire the session before this time.
    until: Duration,
    disconnect: Option<Disconnect>,
}

/// The disconnect timeout that the last server has granted.
#[derive(Debug, Clone, Copy)]
struct Disconnect {
    timeout: Duration,
    /// When the newest request was sent that the server has answered.
    answered_sent: Duration,
    /// Whether the client still has this connection. Later answers from a read-only server do not
    /// count, because the leader does not know of them.
    is_linked: bool,
}

impl Validity {
    /// Starts with the handshake of a new or resumed session, for which the server has contacted
    /// the leader.
    pub(super) fn new(
        handshake: Answered,
        timeout: Duration,
        disconnect_timeout: Option<Duration>,
    ) -> Self {
        Self {
            disconnect: disconnect_timeout.map(|timeout| Disconnect {
                timeout,
                answered_sent: handshake.sent,
                is_linked: true,
            }),
            until: handshake.sent + timeout - relay_time(timeout),
            answered: VecDeque::from([handshake]),
        }
    }

    /// Extends the validity after an answer.
    pub(super) fn on_answer(&mut self, answer: Answered, by: AnsweredBy, timeout: Duration) {
        if let Some(disconnect) = self.disconnect.as_mut().filter(|it| it.is_linked) {
            disconnect.answered_sent = disconnect.answered_sent.max(answer.sent);
        }
        let is_reported = |before: &Answered| before.received + relay_time(timeout) <= answer.sent;
        while self.answered.get(1).is_some_and(is_reported) {
            self.answered.pop_front();
        }
        if by == AnsweredBy::Leader
            && let Some(reported) = self.answered.front().filter(|before| is_reported(before))
        {
            self.until = self.until.max(reported.sent + timeout);
        }
        let newest = self.answered.back();
        if newest.is_none_or(|newest| newest.sent + grain(timeout) <= answer.sent) {
            self.answered.push_back(answer);
        }
    }

    /// The connection is lost.
    pub(super) fn on_lost(&mut self) {
        if let Some(disconnect) = &mut self.disconnect {
            disconnect.is_linked = false;
        }
    }

    /// The server has announced that it will not report the end of the connection.
    pub(super) fn on_renounced(&mut self) {
        self.disconnect = None;
    }

    pub(super) fn disconnect_timeout(&self) -> Option<Duration> {
        self.disconnect.map(|disconnect| disconnect.timeout)
    }

    /// The servers keep the session at least until this time.
    pub(super) fn until(&self) -> Duration {
        self.disconnect.map_or(self.until, |disconnect| {
            (self.until).min(disconnect.answered_sent + disconnect.timeout)
        })
    }
}
