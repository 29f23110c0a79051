//! Everything that happens at a certain time: timeouts, pings, renewals and new attempts to
//! connect.
//!
//! An address can be a load balancer. So every connection may reach another server, or the same
//! one again, however many addresses the client knows.
//!
//! `silence.rs` decides when the client leaves a hung server. Its probes cannot see a server behind
//! a load balancer, or one broken connection. So a lease keeps a part of its validity for attempts
//! to connect. It has half of the session timeout left at a regular renewal:
//!
//! ```text
//!   renewal                         failover                        valid_until
//!      ├───── wait for the reply ──────┼── attempt ──┼───────┼─────┼───┤
//!      0                              1/4                             1/2
//! ```
//!
//! The table lists the fractions of the session timeout. The server's are in `session/activity.rs`
//! of `zk-server-core`. A *confirmation* proves to a server that a leader with a quorum knows the
//! activity of its clients.
//!
//! | Fraction | Side | Meaning |
//! |---|---|---|
//! | 1/40 | client | The step between two probes, at most 250 ms (`silence.rs`) |
//! | 1/24 | client | The shortest attempt to connect with a lease |
//! | 1/12 | client | Round trips within this time count as one (`validity.rs`) |
//! | 1/8 | client | The longest delay between attempts; a lease's shortest wait for a reply |
//! | 1/6 | client | The time between renewals; the first limit of an attempt to resume |
//! | 2/9 | client | The first limit of an attempt to open a session |
//! | 1/4 | client | A lease leaves a silent server when this much validity is left |
//! | 3/10 | client | A server reports activity to the leader within this time (`validity.rs`) |
//! | 1/3 | client | An idle client has sent a ping, and has left a hung server |
//! | 3/8 | server | Connections stay open at least this long after the last confirmation |
//! | 1/2 | client | The longest limit that follows a measurement (`latency.rs`) |
//! | 1/2 | server | Confirmations count as missing; a silent client no longer counts as alive |
//! | 2/3 | client | The read timeout; the longest attempt to connect |
//! | 2/3 | server | A connection stays open at least this long after its confirmed activity |
//! | 7/10 | client | The validity after a handshake (`validity.rs`) |
//! | 5/6 | server | Confirmations count as missing earlier if the confirmed activity is this old |
//! | 1 | server | The leader expires a session without activity |
//! | 4/3 | client | The client regards its session as expired |

use std::time::Duration;

use super::history_check::HistoryCheck;
use super::{ConnectionPhase, ResendPolicy, Session, SessionAction};
use crate::error::{ErrorKind, Outcome};
use crate::state::State;

/// The shortest timeout for an attempt to connect.
const CONNECT_TIMEOUT_MIN: Duration = Duration::from_millis(200);

/// The client assumes at least this many servers behind its addresses.
const ASSUMED_SERVERS_MIN: u32 = 3;

/// This many attempts to connect have the first timeout. Then the limit doubles with each one.
const SHORT_ATTEMPTS: u32 = 3;

/// A dial, a handshake through a follower and a login take at most as long as this many dials,
/// apart from the time for the disks.
const DIALS_PER_ATTEMPT: u32 = 6;

/// The client gives up a connection after receiving nothing for this long.
fn read_timeout(timeout: Duration) -> Duration {
    timeout * 2 / 3
}

/// The part of its validity that the holder of a lease keeps for attempts to connect.
fn failover_reserve(timeout: Duration) -> Duration {
    timeout / 4
}

/// The holder of a lease gives an attempt to connect at least this long.
fn lease_connect_timeout_min(timeout: Duration) -> Duration {
    timeout / 24
}

/// A server that works resumes a session within this time.
fn resume_timeout(timeout: Duration) -> Duration {
    timeout / 6
}

/// The time between two requests that renew the validity of the session.
fn renewal_interval(timeout: Duration) -> Duration {
    timeout / 6
}

/// The client regards its session as expired this long after it sent the last answered request
/// (ZOOKEEPER-4508).
fn local_expiry_timeout(timeout: Duration) -> Duration {
    timeout * 4 / 3
}

impl<T> Session<T> {
    /// Call [`on_tick`](Self::on_tick) at this time or earlier. Earlier calls are harmless.
    pub(crate) fn next_deadline(&self) -> Option<Duration> {
        let phase_deadline = match &self.phase {
            ConnectionPhase::Stopped => return None,
            ConnectionPhase::BackingOff { until } => *until,
            ConnectionPhase::Connecting { deadline }
            | ConnectionPhase::Handshake { deadline, .. }
            | ConnectionPhase::ClosingAbandonedSession { deadline, .. }
            | ConnectionPhase::CheckingHistory(HistoryCheck { deadline, .. }) => *deadline,
            ConnectionPhase::Established(connection) => {
                let timeout = self.failover_timeout();
                let ping = connection.last_sent + self.ping_interval();
                let renewal = self.next_renewal_at().unwrap_or(ping);
                let silence_limit = connection.last_received + read_timeout(timeout);
                ping.min(renewal).min(silence_limit)
            }
        };
        let deadlines = [
            Some(phase_deadline),
            self.local_expiry_at(),
            self.lease_failover_at(),
            self.earliest_request_deadline,
            self.closing.as_ref().map(|closing| closing.deadline),
            self.cleanups.retry_at(),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Does everything that is due at this time.
    pub(crate) fn on_tick(&mut self, now: Duration) {
        self.expire_requests(now);
        if self.local_expiry_at().is_some_and(|expiry| expiry <= now) {
            self.abandon_session(now);
        }
        match &self.phase {
            ConnectionPhase::BackingOff { until } if *until <= now => {
                let time_limit = self.connect_timeout(now);
                self.attempt_began_at = now;
                self.phase = ConnectionPhase::Connecting {
                    deadline: now + time_limit,
                };
                self.actions.push_back(SessionAction::Connect {
                    time_limit,
                    same_server: self.refusals.is_history_check_due,
                });
            }
            ConnectionPhase::Connecting { deadline }
            | ConnectionPhase::Handshake { deadline, .. }
            | ConnectionPhase::ClosingAbandonedSession { deadline, .. }
                if *deadline <= now =>
            {
                self.count_timed_out_attempt();
                self.drop_connection(now);
            }
            ConnectionPhase::CheckingHistory(check) if check.deadline <= now => {
                self.count_timed_out_attempt();
                self.actions.push_back(SessionAction::Disconnect);
                self.end_history_check(now);
            }
            ConnectionPhase::Established(connection) => {
                let timeout = self.failover_timeout();
                let is_timed_out = connection.last_received + read_timeout(timeout) <= now;
                if is_timed_out || self.lease_failover_at().is_some_and(|at| at <= now) {
                    self.drop_connection(now);
                } else if self.next_renewal_at().is_some_and(|renewal| renewal <= now) {
                    self.send_validity_renewal(now);
                } else if connection.last_sent + self.ping_interval() <= now {
                    self.send_ping(now);
                }
            }
            ConnectionPhase::BackingOff { .. }
            | ConnectionPhase::Connecting { .. }
            | ConnectionPhase::Handshake { .. }
            | ConnectionPhase::CheckingHistory(_)
            | ConnectionPhase::ClosingAbandonedSession { .. }
            | ConnectionPhase::Stopped => {}
        }

        self.retry_cleanups(now);
        self.advance_closing(now);
    }

    /// Drops the connection and continues with the next attempt.
    pub(super) fn drop_connection(&mut self, now: Duration) {
        self.actions.push_back(SessionAction::Disconnect);
        self.reset_connection(now, ResendPolicy::Allowed);
    }

    /// When the client must contact the leader again to extend the validity of the session. `None`
    /// without a lease.
    fn next_renewal_at(&self) -> Option<Duration> {
        let ConnectionPhase::Established(connection) = &self.phase else {
            return None;
        };
        let open = self.open_session.as_ref()?;
        if open.leases == 0 {
            return None;
        }
        let regular = connection.last_renewal_sent + renewal_interval(open.timeout);
        match open.validity.extendable_at(open.timeout) {
            // No renewal in flight extends the validity, and a slow leader may answer the regular
            // renewal too late.
            Some(earliest) if connection.last_renewal_sent < earliest => {
                let valid_until = open.validity.valid_until();
                let latest = valid_until.saturating_sub(self.measured_write_timeout());
                Some(regular.min(latest.max(earliest)))
            }
            _ => Some(regular),
        }
    }

    /// When the holder of a lease leaves a silent server, because only the reserve of its validity
    /// is left. It first waits long enough for a usual reply, and as long as a move would take.
    fn lease_failover_at(&self) -> Option<Duration> {
        let ConnectionPhase::Established(connection) = &self.phase else {
            return None;
        };
        let open = self.open_session.as_ref().filter(|open| open.leases > 0)?;
        let reserve = failover_reserve(open.timeout);
        let reply_wait = (self.latencies.leader_round_trip * 2).clamp(reserve / 2, reserve);
        let wait_min = reply_wait.max(self.measured_attempt_timeout());
        let reserve_begins = open.validity.valid_until().saturating_sub(reserve);
        Some(reserve_begins.max(connection.silent_since()? + wait_min))
    }

    /// The client sends a ping after sending nothing for this long. So an idle client leaves a hung
    /// server within a third of its timeout.
    fn ping_interval(&self) -> Duration {
        let before_move = self.timeout() / 3 - self.move_duration();
        before_move.min(self.failover_timeout() / 3)
    }

    /// The rest of the validity, if a lease depends on it and it has not ended.
    fn lease_time_left(&self, now: Duration) -> Option<Duration> {
        let open = self.open_session.as_ref().filter(|open| open.leases > 0)?;
        open.validity.valid_until().checked_sub(now)
    }

    /// The granted session timeout, or the requested one if there is no session.
    pub(super) fn timeout(&self) -> Duration {
        self.open_session
            .as_ref()
            .map_or(self.config.timeout, |open| open.timeout)
    }

    /// The time within which the client must notice a lost connection and resume the session on
    /// another server. This is the disconnect timeout if there is one, and otherwise the session
    /// timeout.
    pub(super) fn failover_timeout(&self) -> Duration {
        let open = self.open_session.as_ref();
        let disconnect = open.and_then(|open| open.validity.disconnect_timeout());
        disconnect.map_or(self.timeout(), |timeout| timeout.min(self.timeout()))
    }

    /// When the client regards its session as expired. While there is a connection, its read
    /// timeout ends earlier.
    fn local_expiry_at(&self) -> Option<Duration> {
        let open = self.open_session.as_ref()?;
        Some(open.last_answered_sent_at + local_expiry_timeout(open.timeout))
    }

    fn address_count(&self) -> u32 {
        u32::try_from(self.config.server_count.max(1)).unwrap_or(u32::MAX)
    }

    /// The number of attempts after which the client has probably tried every server.
    pub(crate) fn assumed_server_count(&self) -> u32 {
        self.address_count().max(ASSUMED_SERVERS_MIN)
    }

    /// Reports that a part of an attempt to connect has reached its timeout.
    pub(crate) fn count_timed_out_attempt(&mut self) {
        if !matches!(self.phase, ConnectionPhase::Established(_)) {
            self.timed_out_attempts = self.timed_out_attempts.saturating_add(1);
        }
    }

    /// The timeout for one attempt to connect.
    ///
    /// The first limit is short enough to try every server before the session would expire. But a
    /// server may wait for a commit before it answers the handshake. So the limit grows up to the
    /// read timeout if attempts keep reaching it. Closed connections do not count: an election
    /// causes many, and the next attempt may reach the frozen leader.
    ///
    /// While a lease is valid, an attempt takes at most a third of the remaining validity. But no
    /// limit is shorter than the measured need, because every attempt would then fail.
    pub(super) fn connect_timeout(&self, now: Duration) -> Duration {
        let timeout = self.failover_timeout();
        let attempts = match self.resumed_session_id() {
            Some(_) => self.assumed_server_count(),
            // No session can expire, so further addresses are no reason to hurry.
            None => ASSUMED_SERVERS_MIN,
        };
        let mut first = read_timeout(timeout) / attempts;
        if self.open_session.is_some() {
            first = first.min(resume_timeout(timeout));
        }

        let doublings = self.timed_out_attempts.saturating_sub(SHORT_ATTEMPTS - 1);
        let factor = 2_u32.saturating_pow(doublings);
        let grown = first.max(CONNECT_TIMEOUT_MIN).saturating_mul(factor);
        let mut limit = grown.min(read_timeout(self.timeout()));
        if let Some(left) = self.lease_time_left(now) {
            let lease_limit = lease_connect_timeout_min(timeout).max(left / 3);
            limit = limit.min(lease_limit);
        }
        limit
            .max(self.measured_attempt_timeout())
            .max(CONNECT_TIMEOUT_MIN)
    }

    /// The deadline of an attempt after its dial. Before a session, only the dial shows the
    /// distance to the servers.
    pub(super) fn handshake_deadline(&self, deadline: Duration) -> Duration {
        if self.open_session.is_some() {
            return deadline;
        }
        let extended = deadline + self.latencies.dial * DIALS_PER_ATTEMPT;
        let latest = self.attempt_began_at + read_timeout(self.timeout());
        deadline.max(extended.min(latest))
    }

    /// Counts a lost connection or a failed attempt, and returns the wait before the next attempt.
    ///
    /// Earlier failures are forgotten only if the connection has lasted longer than the wait before
    /// it. A single answer is not enough. A server may answer at first and then always close the
    /// connection because of one request or the watches. The client would otherwise reconnect to it
    /// without any wait.
    pub(super) fn next_reconnect_wait(&mut self, now: Duration) -> Duration {
        let min = self.config.backoff;
        let mut max = self.config.max_backoff;
        if let ConnectionPhase::Established(connection) = &self.phase
            && connection.stable_duration() >= self.backoff.last_wait().max(min)
        {
            self.backoff.reset();
        }

        // Do not wait so long that a lease or a session ends which the client could still keep.
        if self.open_session.is_some() {
            let left = self.lease_time_left(now).unwrap_or(Duration::MAX);
            let time_to_reconnect = left.min(self.failover_timeout());
            let affordable_wait = min.max(time_to_reconnect / 8);
            max = max.min(affordable_wait);
        }
        self.backoff.count_failure(self.address_count(), min, max)
    }

    /// Fails all requests whose timeout has passed. It searches all requests only if one may be
    /// due: `earliest_request_deadline` is never later than the first deadline, and each search
    /// makes it exact.
    fn expire_requests(&mut self, now: Duration) {
        let is_due = |deadline: Option<Duration>| deadline.is_some_and(|deadline| deadline <= now);
        if !is_due(self.earliest_request_deadline) {
            return;
        }

        for mut entry in std::mem::take(&mut self.unsent_requests) {
            if is_due(entry.deadline) {
                self.fail_request(&mut entry, ErrorKind::Timeout, Outcome::NotApplied);
            } else {
                self.unsent_requests.push_back(entry);
            }
        }

        let mut late = Vec::new();
        if let ConnectionPhase::Established(connection) = &mut self.phase {
            for entry in connection.requests_mut() {
                if is_due(entry.deadline) {
                    late.push(entry.detach_caller());
                }
            }
            for entry in &late {
                connection.timed_out_cost += entry.cost as usize;
            }
        }
        for mut entry in late {
            let outcome = entry.outcome_without_reply();
            self.fail_request(&mut entry, ErrorKind::Timeout, outcome);
        }

        self.earliest_request_deadline = self
            .unanswered_requests()
            .filter_map(|entry| entry.deadline)
            .min();
    }

    pub(super) fn set_state_disconnected(&mut self) {
        let state = match self.open_session {
            Some(_) => State::Suspended,
            None => State::Connecting,
        };
        self.set_state(state);
    }
}
