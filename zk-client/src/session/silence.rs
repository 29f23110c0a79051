//! When the client leaves a server that is hung, isolated or read-only (ADR 30).
//!
//! The rule is the same for an attempt to connect, a request and a ping. If the server owes an
//! answer and stays silent, the caller probes the servers. The client moves only if its own server
//! is not writable, and another server is. Until then it keeps the connection. On a read-only
//! connection, the probes begin at once.
//!
//! ```text
//!   request              probe own server    probe another server    move
//!      ├──── 4 steps ───────────┼───── 1 step ───────┼─── 1 step ─────┤
//! ```
//!
//! The last step is longer by the time that a probe of a distant server takes.

use std::time::Duration;

use super::connection::{PendingRequest, RequestOrigin};
use super::{ConnectionPhase, ResendPolicy, Session, SessionAction, is_repeatable};
use crate::state::{SessionEnd, State};

impl<T> Session<T> {
    /// The time between two probes. It is shorter for an attempt to connect, which loses nothing by
    /// moving. It doubles with each attempt in vain, because all servers may be slow.
    pub(crate) fn probe_step(&self) -> Duration {
        let step = STEP_MAX.min(self.timeout() / 40);
        match self.phase {
            ConnectionPhase::Established(_) => step,
            _ => (step / 3).saturating_mul(2_u32.saturating_pow(self.timed_out_attempts)),
        }
    }

    /// When the probes begin, unless the server answers first. `None` if the server owes nothing,
    /// or if the client knows no other address.
    pub(crate) fn probe_at(&self) -> Option<Duration> {
        let silent_since = match &self.phase {
            _ if self.is_read_only() => return Some(self.attempt_began_at),
            _ if self.config.server_count < 2 => return None,
            ConnectionPhase::Connecting { .. } | ConnectionPhase::Handshake { .. } => {
                self.attempt_began_at
            }
            ConnectionPhase::Established(connection) => connection.silent_since()?,
            _ => return None,
        };
        Some(silent_since + self.probe_step() * SILENT_STEPS)
    }

    /// Whether the client is connected to a read-only server.
    pub(crate) fn is_read_only(&self) -> bool {
        self.state == State::ConnectedReadOnly
    }

    /// The time from a ping to the end of a move, with two steps for the new connection.
    pub(super) fn move_duration(&self) -> Duration {
        match self.config.server_count {
            0 | 1 => Duration::ZERO,
            _ => self.probe_step() * (SILENT_STEPS + 4),
        }
    }

    /// Whether the client can leave its server without an error for any caller.
    pub(crate) fn can_move(&self) -> bool {
        match &self.phase {
            // Writes fail there anyway.
            _ if self.is_read_only() => true,
            ConnectionPhase::Established(connection) => connection.requests().all(survives_move),
            _ => true,
        }
    }

    /// Reports the result of the probes.
    pub(crate) fn on_writable_server_found(&mut self, now: Duration) {
        if !self.is_read_only() {
            return self.leave_silent_server(now);
        }
        match &self.open_session {
            Some(open) if open.is_read_only => self.end_session(now, SessionEnd::Expired),
            _ => self.drop_connection(now),
        }
    }

    /// Connects again at once. The state changes only if that attempt fails, so that a move ends no
    /// guard and no `try_*` call.
    fn leave_silent_server(&mut self, now: Duration) {
        self.count_timed_out_attempt();
        self.actions.push_back(SessionAction::Disconnect);
        self.end_connection(now, ResendPolicy::Allowed);
        self.phase = ConnectionPhase::BackingOff { until: now };
    }
}

fn survives_move<T>(entry: &PendingRequest<T>) -> bool {
    match entry.origin {
        RequestOrigin::User(Some(_)) => entry.is_recoverable || is_repeatable(&entry.request),
        RequestOrigin::Close => false,
        _ => true,
    }
}

const STEP_MAX: Duration = Duration::from_millis(250);
const SILENT_STEPS: u32 = 4;
