//! Replaces a failed leader long before `syncLimit` (`docs/adr/0025-fast-failover.md`).
//!
//! ```text
//! heartbeats ──► detector: which peers are suspected ──► pre-vote ──► the member leaves its role
//! ```
//!
//! This module closes no connection of a client.

mod detector;
mod election_time;
mod pre_vote;
mod tree_limit;

use alloc::vec::Vec;
use core::time::Duration;

use zk_proto::ServerId;
use zk_proto::quorum::{Heartbeat, PreVoteStance};

use super::context::RoleContext;
use super::member::{MemberRole, QuorumPeer};
use super::member_state::{MemberSettings, RoleResult};
use super::sync::push_effect;
use crate::replica::Replica;
use crate::{DisconnectCause, InputTime, LeaveReason, QuorumEffect, QuorumInput, QuorumLink};
use detector::FailureDetector;
use pre_vote::{FailoverReason, VoterView, should_replace};

/// A failover within this many timeouts of the previous one doubles the timeout.
const BACKOFF_TIMEOUTS: u32 = 8;

/// All times are [running times](FailureDetector::running_time).
#[derive(Debug)]
pub(super) struct FailoverState {
    detector: FailureDetector,
    /// The stance in the last heartbeats.
    stance: PreVoteStance,
    /// Set if the pre-vote has succeeded. The role ends at its next tick.
    decision: Option<FailoverReason>,
    /// The leader that this server has left after a pre-vote, and that its election ignores.
    excluded_leader: Option<ServerId>,
    last_failover: Option<PastFailover>,
    /// The number of completed writes of a busy disk, and since when it has not changed.
    disk_busy_since: Option<(u64, Duration)>,
}

#[derive(Debug, Clone, Copy)]
struct PastFailover {
    time: Duration,
    /// The epoch that it has ended.
    epoch: u32,
    /// The timeout for the time after it.
    timeout: Duration,
}

impl FailoverState {
    pub(super) fn new(settings: &MemberSettings, now: InputTime) -> Self {
        Self {
            detector: FailureDetector::new(settings.heartbeat_timeout(), now.monotonic),
            stance: PreVoteStance::Opposes,
            decision: None,
            excluded_leader: None,
            last_failover: None,
            disk_busy_since: None,
        }
    }

    pub(super) fn next_heartbeat_at(&self) -> Option<Duration> {
        self.detector
            .has_peers()
            .then_some(self.detector.next_heartbeat_at())
    }

    /// When the role needs a tick.
    pub(super) fn next_deadline(&self) -> Option<Duration> {
        self.decision.map(|_| Duration::ZERO)
    }

    /// How long the disk has been busy without completing a write.
    fn disk_stall(&self) -> Duration {
        let now = self.detector.running_time();
        self.disk_busy_since
            .map_or(Duration::ZERO, |(_, since)| now - since)
    }
}

/// Heartbeats. These inputs never wait for a long transaction, so they must not change the tree.
impl QuorumPeer {
    /// Shows an input to the failure detector when it arrives. The role may handle it much later.
    pub(crate) fn on_input_arrived(&mut self, input: &QuorumInput, now: InputTime) {
        let sender_of_packets = match (input, &self.role) {
            (QuorumInput::FromLeader { .. }, MemberRole::Learning(learner)) => {
                Some(learner.leader())
            }
            (QuorumInput::FromLearner { link, .. }, MemberRole::Leading(leader)) => {
                leader.server_on(*link)
            }
            _ => None,
        };
        let detector = &mut self.failover.detector;
        detector.advance_clock(now.monotonic);
        if let Some(sender) = sender_of_packets {
            detector.on_packets(sender);
        }
        if let QuorumInput::Vote { from, notification } = input
            && self.state.membership.is_member(*from)
        {
            detector.on_vote(*from, notification.history.is_some());
        }
    }

    pub(crate) fn on_heartbeat(
        &mut self,
        replica: &mut Replica,
        from: ServerId,
        heartbeat: Heartbeat,
        received_bytes: Option<u64>,
        now: InputTime,
    ) {
        if self.exchanges_heartbeats_with(from) {
            let lacks_link = self.dialled_leader() == Some(from);
            let detector = &mut self.failover.detector;
            detector.advance_clock(now.monotonic);
            detector.on_heartbeat(from, heartbeat, received_bytes, lacks_link);
            self.run_pre_vote(replica, now);
        }
    }

    pub(crate) fn send_heartbeats_if_due(&mut self, replica: &mut Replica, now: InputTime) {
        if self
            .failover
            .next_heartbeat_at()
            .is_some_and(|at| at <= now.monotonic)
        {
            self.failover.detector.advance_clock(now.monotonic);
            self.run_pre_vote(replica, now);
            self.send_heartbeats(replica);
            self.ping_overdue_learners(replica, now);
            self.update_tree_limit(replica);
        }
    }

    /// Pings show both sides that the quorum port works, if only the election port is broken.
    fn ping_overdue_learners(&mut self, replica: &mut Replica, now: InputTime) {
        let detector = &self.failover.detector;
        if let MemberRole::Leading(leader) = &mut self.role
            && leader
                .learners()
                .any(|learner| detector.is_overdue(learner.server))
        {
            leader.send_pings(&mut RoleContext::new(&mut self.state, replica, now));
        }
    }

    /// A server that a reconfig has removed, or not added yet, must notice a failed leader too.
    fn exchanges_heartbeats_with(&self, server: ServerId) -> bool {
        self.state.membership.is_member(server) || self.link_to(server).is_some()
    }

    /// The timeout that this server announces. ADR 25 has the reason for each case.
    fn announced_timeout(&mut self, now: Duration) -> Duration {
        let last_failover = self.failover.last_failover;
        let follows_failover =
            last_failover.is_some_and(|last| last.epoch + 1 == self.state.current_epoch);
        let needs_sync_limit = match &mut self.role {
            MemberRole::Leading(leader) => {
                let has_silent_sessions = leader.check_silent_sessions();
                leader.has_apache_learner() || follows_failover && has_silent_sessions
            }
            MemberRole::Learning(learner) => learner.has_apache_observer(),
            MemberRole::AwaitingDisk { .. } | MemberRole::Looking(_) => false,
        };
        let settings = &self.state.settings;
        let needed = if needs_sync_limit {
            settings.sync_timeout()
        } else {
            let backoff = self.timeout_after_failover().unwrap_or_default();
            backoff.max(self.election_time(now))
        };
        needed.max(settings.heartbeat_timeout())
    }

    /// The timeout that a recent failover has set.
    fn timeout_after_failover(&self) -> Option<Duration> {
        let last = self.failover.last_failover?;
        let ends_at = last.time + last.timeout * BACKOFF_TIMEOUTS;
        (self.failover.detector.running_time() < ends_at).then_some(last.timeout)
    }

    /// Whether another voter reports that it [lags](Self::is_lagging).
    pub(super) fn has_lagging_voter(&self) -> bool {
        let voters = self.state.membership.quorums().voters().iter();
        voters
            .filter_map(|&id| self.failover.detector.current_heartbeat(id))
            .any(|heartbeat| heartbeat.is_lagging)
    }

    /// The round trip to the most distant voter.
    pub(super) fn longest_round_trip(&self) -> Duration {
        let voters = self.state.membership.quorums().voters().iter();
        let round_trips = voters.map(|&id| self.failover.detector.round_trip(id));
        round_trips.max().unwrap_or_default()
    }

    /// This server's link on the quorum port to another server.
    pub(crate) fn link_to(&self, server: ServerId) -> Option<QuorumLink> {
        match &self.role {
            MemberRole::Leading(leader) => leader.link_to(server),
            MemberRole::Learning(learner)
                if (learner.master(), learner.leader()) == (server, server) =>
            {
                learner.link()
            }
            _ => None,
        }
    }

    /// The leader of this learner, while the learner has no link.
    fn dialled_leader(&self) -> Option<ServerId> {
        match &self.role {
            MemberRole::Learning(learner) if learner.link().is_none() => Some(learner.leader()),
            _ => None,
        }
    }

    /// Reports a new role, or the end of one, to the detector and to the other members.
    pub(super) fn announce_role(&mut self, replica: &mut Replica, now: InputTime) {
        let leader = self.leader();
        let failover = &mut self.failover;
        failover.detector.advance_clock(now.monotonic);
        failover.detector.set_leader(leader);
        failover.decision = None;
        self.send_heartbeats(replica);
    }

    fn send_heartbeats(&mut self, replica: &mut Replica) {
        self.failover.stance = self.stance(replica);
        let template = Heartbeat {
            sent_at: self.failover.detector.running_time(),
            timeout: self.announced_timeout(replica.scheduler.now()),
            sent_bytes: 0,
            planned_tree_bytes: replica.memory.planned_tree_bytes(),
            reachable_tree_bytes: replica.memory.reachable_tree_bytes(),
            sync_time: self.state.sync_times.median(),
            stance: self.failover.stance,
            is_lagging: self.is_lagging(replica),
            leader: self.leader(),
            echo: None,
        };
        let heartbeats: Vec<_> = self.failover.detector.make_heartbeats(template).collect();
        for (to, heartbeat) in heartbeats {
            if !self.exchanges_heartbeats_with(to) {
                self.failover.detector.remove_peer(to);
                continue;
            }
            let link = self.link_to(to);
            push_effect(
                replica,
                QuorumEffect::Heartbeat {
                    to,
                    heartbeat,
                    link,
                },
            );
        }
    }
}

/// The pre-vote.
impl QuorumPeer {
    fn run_pre_vote(&mut self, replica: &mut Replica, now: InputTime) {
        // A follower may name another leader to its observer than the election did.
        if self.failover.detector.leader() != self.leader() {
            self.announce_role(replica, now);
        }
        self.observe_disk();
        if self.stance(replica) != self.failover.stance {
            self.send_heartbeats(replica);
        }
        if let Some(leader) = self.leader() {
            self.failover.decision = self
                .failover_reason(replica)
                .filter(|&reason| self.should_replace(leader, reason));
        }
        // The other voters may have reached the old leader again at the last moment.
        if let Some(old) = self.failover.excluded_leader
            && (self.is_established() || !self.should_replace(old, FailoverReason::Suspicion))
        {
            self.failover.excluded_leader = None;
            self.election.end_exclusion(now.monotonic, old);
        }
    }

    /// Ends the role if the pre-vote has succeeded.
    pub(super) fn check_pre_vote(&mut self) -> RoleResult {
        let Some(reason) = self.failover.decision else {
            return Ok(());
        };
        self.record_failover();
        self.failover.excluded_leader = self.leader().filter(|&leader| leader != self.state.id);
        Err(match reason {
            FailoverReason::Suspicion => LeaveReason::LeaderAbandoned,
            FailoverReason::StalledDisk => LeaveReason::DiskStalled,
        })
    }

    fn record_failover(&mut self) {
        let settings = &self.state.settings;
        let timeout = match self.timeout_after_failover() {
            Some(previous) => settings.sync_timeout().min(previous * 2),
            None => settings.heartbeat_timeout(),
        };
        self.failover.last_failover = Some(PastFailover {
            time: self.failover.detector.running_time(),
            epoch: self.state.accepted_epoch,
            timeout,
        });
    }

    fn should_replace(&self, leader: ServerId, reason: FailoverReason) -> bool {
        let detector = &self.failover.detector;
        let view_of = |id| {
            let (leader, stance) = if id == self.state.id {
                (self.leader(), self.failover.stance)
            } else {
                let heartbeat = detector.current_heartbeat(id)?;
                (heartbeat.leader, heartbeat.stance)
            };
            Some(VoterView {
                leader,
                stance,
                has_just_returned: detector.has_just_returned(id),
            })
        };
        should_replace(leader, reason, self.state.membership.quorums(), view_of)
    }

    fn stance(&self, replica: &Replica) -> PreVoteStance {
        let lacks_data = !replica.has_tree || self.state.history.is_incomplete;
        if !self.is_leading() && (lacks_data || self.is_disk_stalled()) {
            PreVoteStance::CannotVote
        } else if self.has_suspicion() {
            PreVoteStance::Opposes
        } else {
            PreVoteStance::Supports
        }
    }

    fn failover_reason(&self, replica: &Replica) -> Option<FailoverReason> {
        let stall_max = match &self.role {
            // A quorum commits without this disk, until too much waits for it.
            MemberRole::Leading(leader) if leader.is_serving() => {
                let is_full = replica.memory.is_disk_backlog_above(4);
                is_full.then(|| self.disk_stall_max())
            }
            // An idle disk can hang unnoticed until a failover needs it.
            MemberRole::Leading(_) => self
                .timeout_after_failover()
                .map(|backoff| backoff.max(self.disk_stall_max())),
            _ => None,
        };
        let is_log_stalled = stall_max.is_some_and(|limit| self.failover.disk_stall() >= limit);
        if is_log_stalled || self.is_leading() && self.is_snapshot_stalled(replica) {
            return Some(FailoverReason::StalledDisk);
        }
        self.has_suspicion().then_some(FailoverReason::Suspicion)
    }

    /// Snapshots may have another disk than the log. It matters only while commits wait for it.
    fn is_snapshot_stalled(&self, replica: &Replica) -> bool {
        let since = replica.memory.local_snapshot_stalled_since();
        since.is_some_and(|since| {
            since + self.state.settings.sync_timeout() <= replica.scheduler.now()
        })
    }

    fn has_suspicion(&self) -> bool {
        let detector = &self.failover.detector;
        match &self.role {
            MemberRole::AwaitingDisk { .. } | MemberRole::Looking(_) => true,
            MemberRole::Learning(learner) => detector.suspects(learner.leader()),
            MemberRole::Leading(leader) => {
                let is_present = |id| leader.has_synced_learner(id) && !detector.suspects(id);
                let quorums = self.state.membership.quorums();
                leader.is_serving()
                    && !quorums.is_joint_quorum_by(|id| id == self.state.id || is_present(id))
            }
        }
    }

    fn observe_disk(&mut self) {
        let writes = self.state.completed_writes;
        self.failover.disk_busy_since = match self.failover.disk_busy_since {
            _ if self.state.is_disk_idle() => None,
            Some((before, since)) if before == writes => Some((writes, since)),
            _ => Some((writes, self.failover.detector.running_time())),
        };
    }

    /// The limit is shorter than the timeout, because the last write comes from the silent leader.
    fn is_disk_stalled(&self) -> bool {
        let stall = self.failover.disk_stall();
        !stall.is_zero() && stall >= self.disk_stall_max() / 2
    }

    /// Why a running server gets no confirmations, as far as the heartbeats show that.
    pub(super) fn diagnose_stall(&self) -> DisconnectCause {
        let detector = &self.failover.detector;
        let is_opposing = |id| {
            detector
                .current_heartbeat(id)
                .is_some_and(|heartbeat| heartbeat.stance == PreVoteStance::Opposes)
        };
        match (self.leader(), self.master()) {
            _ if self.is_leading() && self.is_established() => DisconnectCause::NoQuorum,
            (Some(leader), _) if is_opposing(leader) => DisconnectCause::NoQuorum,
            (_, Some(master)) if detector.suspects(master) => DisconnectCause::Unreachable(master),
            (Some(leader), _) if detector.suspects(leader) => DisconnectCause::Unreachable(leader),
            _ if self.is_disk_stalled() => DisconnectCause::DiskStalled,
            _ if self.is_established() => DisconnectCause::Lagging,
            _ => DisconnectCause::NoLeader,
        }
    }
}
