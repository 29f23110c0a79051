//! Decides which clients of a member stay connected (`docs/adr/0025-fast-failover.md`).
//!
//! The member regularly requests a confirmation from its leader. While confirmations are missing,
//! it closes each connection at its [deadline](crate::session::activity). The reason for the stall
//! matters only for the log.

use alloc::vec::Vec;
use core::time::Duration;

use zk_proto::Zxid;

use super::RequestProcessor;
use super::context::RoleContext;
use super::member::QuorumPeer;
use super::sync::{ConfirmationRequest, push_effect};
use crate::replica::{LeaderChange, Replica};
use crate::session::ConnSlot;
use crate::session::activity::tolerated_stall;
use crate::{CloseReason, DisconnectCause, InputTime, QuorumEffect};

/// The number of checks within the shortest session timeout. Each requests a confirmation.
const CHECKS_PER_SESSION_TIMEOUT: u32 = 16;
/// A shorter interval would keep the servers busy with confirmations.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(10);

#[derive(Debug, Default)]
pub(super) struct ClientChecks {
    checked_at: Duration,
    /// The tree's last transaction at that time.
    applied_zxid: Zxid,
    /// The server has applied that transaction after this time.
    applied_after: Duration,
    /// Whether the server has warned about the present stall.
    has_warned: bool,
}

impl ClientChecks {
    fn record(&mut self, now: Duration, applied_zxid: Zxid) {
        if applied_zxid != self.applied_zxid {
            self.applied_zxid = applied_zxid;
            self.applied_after = self.checked_at;
        }
        self.checked_at = now;
    }
}

impl QuorumPeer {
    /// Whether a handshake would get its answer: a leader has recently confirmed or committed.
    ///
    /// A server that only lags must accept resumes, because its leader still expires sessions.
    pub(super) fn has_recent_progress(&self) -> bool {
        let settings = &self.state.settings;
        let checks = &self.client_checks;
        let confirmed_at = self.state.confirmed_at;
        let progress_at = confirmed_at.max(checks.applied_after);
        checks.checked_at < progress_at + settings.tick + settings.heartbeat_timeout()
            && checks.checked_at < confirmed_at + settings.sync_timeout()
    }

    /// Whether this server falls behind, and fewer writes can still save its connections.
    pub(super) fn is_lagging(&self, replica: &Replica) -> bool {
        let settings = &self.state.settings;
        let stall = replica
            .scheduler
            .now()
            .saturating_sub(self.state.confirmed_at);
        (settings.tick..settings.sync_timeout() / 2).contains(&stall)
            && self.has_serving_role()
            && !replica.conns.is_empty()
    }

    /// Passes the confirmations to the write window.
    pub(crate) fn update_write_window(&self, replica: &mut Replica, now: InputTime) {
        let period = || (!self.has_lagging_voter()).then(|| self.write_window_period());
        let window = &mut replica.write_window;
        let has_opened = window.update(now.monotonic, self.state.confirmed_at, period);
        if has_opened {
            replica.wake_txn_waiters();
        }
    }

    /// Twice the time that a confirmation should take: a queue of a sixth of a tick in each of its
    /// round trips. That is short enough for the shortest session, which has two ticks.
    fn write_window_period(&self) -> Duration {
        let tick = self.state.settings.tick;
        // Heartbeats also wait in the queues of routers, which the writes fill.
        let round_trip = self.longest_round_trip().min(tick / 5) + tick / 6;
        let round_trips = if self.is_leading() { 1 } else { 2 };
        round_trip * round_trips * 2
    }

    /// When [`check_clients_if_due`](Self::check_clients_if_due) has work.
    pub(crate) fn next_client_check_at(&self, replica: &Replica) -> Duration {
        if replica.write_window.needs_confirmation() {
            return Duration::ZERO;
        }
        self.client_checks.checked_at + self.check_interval(replica)
    }

    fn check_interval(&self, replica: &Replica) -> Duration {
        let settings = &self.state.settings;
        let interval_max = settings.tick.min(settings.sync_timeout() / 4) / 2;
        let timeout = replica.conns.shortest_session_timeout();
        let interval = timeout.map_or(interval_max, |timeout| timeout / CHECKS_PER_SESSION_TIMEOUT);
        interval.max(CHECK_INTERVAL_MIN).min(interval_max)
    }

    /// Requests a confirmation, and closes the connections whose deadlines have passed. This never
    /// waits for a long transaction, so it must not change the tree.
    pub(crate) fn check_clients_if_due(&mut self, replica: &mut Replica, now: InputTime) {
        if now.monotonic < self.next_client_check_at(replica) {
            return;
        }
        let since_last_check = now.monotonic - self.client_checks.checked_at;
        self.request_confirmation(replica, now);
        let stall = now.monotonic.saturating_sub(self.state.confirmed_at);
        if stall <= self.check_interval(replica) * 2 {
            self.client_checks.has_warned = false;
        }
        let overdue = self.overdue_connections(replica, stall);
        if !overdue.is_empty() && !self.client_checks.has_warned {
            self.client_checks.has_warned = true;
            let cause = if since_last_check > stall / 2 {
                DisconnectCause::Paused
            } else {
                self.diagnose_stall()
            };
            push_effect(replica, QuorumEffect::DisconnectingClients(cause));
        }
        for slot in overdue {
            replica.close_connection(slot, CloseReason::NotServing);
        }
    }

    /// The connections whose deadlines have passed, `stall` after the last confirmation.
    fn overdue_connections(&self, replica: &Replica, stall: Duration) -> Vec<ConnSlot> {
        // The next check would be too late for `syncLimit`.
        if stall + self.check_interval(replica) > self.state.settings.sync_timeout() {
            return replica.conns.slots();
        }
        let shortest = replica.conns.shortest_session_timeout();
        if shortest.is_none_or(|timeout| stall < tolerated_stall(timeout)) {
            return Vec::new();
        }
        let confirmed_at = self.state.confirmed_at;
        let overdue = replica
            .conns
            .iter()
            .filter(|(_, conn)| conn.activity.deadline(confirmed_at) <= confirmed_at + stall);
        overdue.map(|(slot, _)| slot).collect()
    }

    fn request_confirmation(&mut self, replica: &mut Replica, now: InputTime) {
        self.client_checks
            .record(now.monotonic, replica.tree.last_zxid());
        replica
            .write_window
            .on_confirmation_requested(now.monotonic);
        let request = ConfirmationRequest::Own(now.monotonic);
        match self.request_processor(replica) {
            RequestProcessor::Leader(leader, member) => {
                leader.request_confirmation(&mut RoleContext::new(member, replica, now), request);
            }
            RequestProcessor::Learner(learner, member) => {
                learner.request_confirmation(&mut RoleContext::new(member, replica, now), request);
            }
            // No leader expires a read-only session.
            RequestProcessor::ReadOnly(_) => self.state.confirmed_at = now.monotonic,
            _ => {}
        }
    }

    /// Lets the writes of the clients wait, before this server leaves its role.
    pub(super) fn suspend_clients(&mut self, replica: &mut Replica, now: InputTime) {
        let is_leader_ours = match self.request_processor(replica) {
            RequestProcessor::Leader(..) => true,
            RequestProcessor::Learner(learner, _) => learner.has_extensions(),
            _ => return,
        };
        if !is_leader_ours || replica.is_shutting_down {
            return replica.disconnect_clients(DisconnectCause::UnknownOutcome);
        }
        replica.begin_leader_change(LeaderChange {
            epoch: self.state.current_epoch,
            leader: self.leader().expect("the role serves"),
            // A master would not recognize an anonymous learner on its next link.
            master: self.master().filter(|_| !self.state.id.is_anonymous()),
            began_at: now.monotonic,
        });
    }

    /// Continues with the clients of the previous role, once the present role can serve them.
    pub(super) fn try_resume_clients(&mut self, replica: &mut Replica, now: InputTime) {
        if !replica.is_awaiting_leader() || !self.has_serving_role() {
            return;
        }
        replica.finish_leader_change();
        // The clients rely on the pings that this server has answered meanwhile.
        let confirmed_at = self.state.confirmed_at;
        let mut processor = self.request_processor(replica);
        for (_, conn) in replica.conns.iter() {
            if conn
                .activity
                .is_alive_at(confirmed_at, conn.session_timeout)
                && replica.sessions.is_global(conn.session)
            {
                processor.touch_session(conn, now);
            }
        }
        self.request_confirmation(replica, now);
    }
}
