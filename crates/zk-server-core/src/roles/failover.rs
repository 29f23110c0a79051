//! A member's reaction to a failed leader (`docs/adr/0025-fast-failover.md`): when it leaves its
//! role, and what happens to its clients.
//!
//! The role and the clients have separate rules. A member leaves its role early only if a quorum
//! can elect another leader. It keeps its clients only while it can serve them, or for a short
//! grace period:
//!
//! ```text
//!              not healthy, or no role               the grace period ends
//! Available ──────────────────────────► Interrupted ───────────────────────► Unavailable
//!     ▲                                      │                                    │
//!     └──────────────────────────────────────┴────────────────────────────────────┘
//!                                   healthy, and in a role that serves
//! ```
//!
//! While the service is interrupted and the member has no role, the [replica](Replica) holds the
//! connections.

use alloc::vec::Vec;
use core::time::Duration;

use zk_proto::quorum::Heartbeat;
use zk_proto::{ServerId, Zxid};

use super::context::RoleContext;
use super::failure_detector::FailureDetector;
use super::member::{MemberRole, QuorumPeer};
use super::member_state::MemberSettings;
use super::sync::push_effect;
use crate::replica::Replica;
use crate::{DisconnectCause, InputTime, LeaveReason, QuorumEffect, QuorumInput, QuorumLink};

#[derive(Debug)]
pub(super) struct FailoverState {
    detector: FailureDetector,
    health: RoleHealth,
    /// A commit of the leader that this learner lacks, and the running time at which it was
    /// announced.
    awaited_commit: Option<(Zxid, Duration)>,
    /// Whether this server has given up a leader while connecting to it, since it last served.
    /// Every connection may be slow, so the next leaders get the whole time for a connection.
    has_abandoned_dial: bool,
    service: ClientService,
    /// How long clients stay connected while this server cannot serve them.
    grace_period: Duration,
}

/// The state of a role, as the heartbeats show it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RoleHealth {
    Healthy,
    /// This learner reaches its leader, but cannot serve its clients well.
    Degraded(DisconnectCause),
    /// This learner misses its leader, or this leader misses a quorum.
    CutOff,
    /// The server is cut off, and enough voters have given up its leader to elect another one.
    Abandoned,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ClientService {
    Available,
    Interrupted { until: Duration },
    Unavailable,
}

impl FailoverState {
    pub(super) fn new(settings: &MemberSettings, replica: &Replica, now: InputTime) -> Self {
        // A replaced leader closes its clients within the sum of these two times. No session can
        // expire at the next leader before that.
        let session_timeout_min = replica.config.session_timeout_min;
        let (limit_max, grace_period) = (session_timeout_min / 2, session_timeout_min / 4);
        Self {
            detector: FailureDetector::new(settings.heartbeat_timeout(), limit_max, now.monotonic),
            health: RoleHealth::Healthy,
            awaited_commit: None,
            has_abandoned_dial: false,
            service: ClientService::Unavailable,
            grace_period,
        }
    }

    pub(super) fn is_leader_abandoned(&self) -> bool {
        self.health == RoleHealth::Abandoned
    }

    pub(super) fn accepts_clients(&self) -> bool {
        self.service != ClientService::Unavailable
    }

    pub(super) fn next_heartbeat_at(&self) -> Option<Duration> {
        let is_needed = self.detector.has_peers() || self.health != RoleHealth::Healthy;
        is_needed.then_some(self.detector.next_heartbeat_at())
    }

    /// When the role needs a tick.
    pub(super) fn next_deadline(&self) -> Option<Duration> {
        match self.service {
            _ if self.is_leader_abandoned() => Some(Duration::ZERO),
            ClientService::Interrupted { until } => Some(until),
            ClientService::Available | ClientService::Unavailable => None,
        }
    }

    /// Whether this learner has lacked a commit of its leader for too long, and has not received a
    /// later one in time. `progress` is the last transaction that is in its tree and on its disk.
    fn check_lag(&mut self, leader: ServerId, progress: Zxid) -> bool {
        let (now, limit) = (self.detector.running_time(), self.detector.limit(leader));
        let heartbeat = self.detector.current_heartbeat(leader);
        let committed = heartbeat.map(|heartbeat| heartbeat.committed_zxid);
        // A delayed heartbeat from before the leader's restart may name a commit of other data.
        let is_withdrawn = |(awaited, _)| committed.is_some_and(|zxid| zxid < awaited);
        if self.awaited_commit.is_some_and(is_withdrawn) {
            self.awaited_commit = None;
        }
        let is_late = (self.awaited_commit).is_some_and(|(_, since)| now - since > limit);
        if self.awaited_commit.is_some_and(|(zxid, _)| zxid > progress) {
            return is_late || self.health == RoleHealth::Degraded(DisconnectCause::Lagging);
        }
        // A zxid with counter 0 is no transaction, so it never arrives.
        let lacking = committed.filter(|&zxid| zxid > progress && zxid.counter() != 0);
        self.awaited_commit = lacking.map(|zxid| (zxid, now));
        is_late && lacking.is_some()
    }
}

impl RoleHealth {
    const fn is_cut_off(self) -> bool {
        matches!(self, Self::CutOff | Self::Abandoned)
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
            let lacks_link =
                self.dialled_leader() == Some(from) && !self.failover.has_abandoned_dial;
            let detector = &mut self.failover.detector;
            detector.advance_clock(now.monotonic);
            detector.on_heartbeat(from, heartbeat, received_bytes, lacks_link);
            self.update_health(replica, now);
        }
    }

    pub(crate) fn send_heartbeats_if_due(&mut self, replica: &mut Replica, now: InputTime) {
        if (self.failover.next_heartbeat_at()).is_some_and(|at| at <= now.monotonic) {
            self.failover.detector.advance_clock(now.monotonic);
            self.update_health(replica, now);
            self.send_heartbeats(replica);
            self.ping_overdue_learners(replica, now);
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

    /// A server that a reconfig has removed, or not added yet, can have clients too.
    fn exchanges_heartbeats_with(&self, server: ServerId) -> bool {
        self.state.membership.is_member(server) || self.link_to(server).is_some()
    }

    /// The timeout that this server announces. Apache's learner keeps its clients for `syncLimit`
    /// after it has lost its leader. An earlier successor could expire their sessions meanwhile.
    fn announced_timeout(&self) -> Duration {
        let has_apache_learner = match &self.role {
            MemberRole::Leading(leader) => leader.has_apache_learner(),
            MemberRole::Learning(learner) => learner.has_apache_observer(),
            MemberRole::AwaitingDisk { .. } | MemberRole::Looking(_) => false,
        };
        let settings = &self.state.settings;
        if has_apache_learner {
            settings.heartbeat_timeout().max(settings.sync_timeout())
        } else {
            settings.heartbeat_timeout()
        }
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
        failover.health = RoleHealth::Healthy;
        failover.awaited_commit = None;
        self.send_heartbeats(replica);
    }

    fn send_heartbeats(&mut self, replica: &mut Replica) {
        let is_looking = matches!(self.role, MemberRole::Looking(_));
        let can_vote = is_looking && !self.state.history.is_incomplete;
        let template = Heartbeat {
            sent_at: self.failover.detector.running_time(),
            timeout: self.announced_timeout(),
            committed_zxid: self.committed_zxid(replica),
            sent_bytes: 0,
            is_cut_off: self.failover.health.is_cut_off() || can_vote,
            leader: self.leader(),
            echo: None,
        };
        let heartbeats: Vec<_> = self.failover.detector.make_heartbeats(template).collect();
        for (to, mut heartbeat) in heartbeats {
            if !self.exchanges_heartbeats_with(to) {
                self.failover.detector.remove_peer(to);
                continue;
            }
            let link = self.link_to(to);
            // Only the leader sees that a learner's packets do not arrive. That learner would
            // answer the pings of its clients until their sessions expire.
            let is_own_learner = link.is_some() && matches!(self.role, MemberRole::Leading(_));
            heartbeat.is_cut_off |= is_own_learner && self.failover.detector.is_missing(to);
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

    fn update_health(&mut self, replica: &mut Replica, now: InputTime) {
        // A follower may name another leader to its observer than the election did.
        if self.failover.detector.leader() != self.leader() {
            self.announce_role(replica, now);
        }
        let before = self.failover.health;
        self.failover.health = self.assess_health(replica);
        if self.has_serving_role() {
            self.failover.has_abandoned_dial = false;
        } else if self.failover.is_leader_abandoned() && self.dialled_leader().is_some() {
            self.failover.has_abandoned_dial = true;
        }
        if before.is_cut_off() != self.failover.health.is_cut_off() {
            self.send_heartbeats(replica);
        }
        self.update_client_service(replica, now);
    }

    fn assess_health(&mut self, replica: &Replica) -> RoleHealth {
        let Some(leader) = self.leader() else {
            return RoleHealth::Healthy;
        };
        if self.is_cut_off() {
            return if self.can_replace(leader) {
                RoleHealth::Abandoned
            } else {
                RoleHealth::CutOff
            };
        }
        if !matches!(&self.role, MemberRole::Learning(learner) if learner.is_serving()) {
            return RoleHealth::Healthy;
        }
        let heartbeat = self.failover.detector.current_heartbeat(leader);
        if heartbeat.is_some_and(|own| own.leader == Some(leader) && own.is_cut_off) {
            return RoleHealth::Degraded(DisconnectCause::CutOff);
        }
        let progress = replica.tree.last_zxid().min(self.state.flushed_zxid);
        let is_lagging = self.failover.check_lag(leader, progress);
        if is_lagging {
            RoleHealth::Degraded(DisconnectCause::Lagging)
        } else {
            RoleHealth::Healthy
        }
    }

    fn is_cut_off(&self) -> bool {
        let detector = &self.failover.detector;
        match &self.role {
            MemberRole::AwaitingDisk { .. } | MemberRole::Looking(_) => false,
            MemberRole::Learning(learner) => detector.is_missing(learner.leader()),
            MemberRole::Leading(leader) => {
                let is_present = |id| leader.has_synced_learner(id) && !detector.is_missing(id);
                let quorums = self.state.membership.quorums();
                leader.is_serving()
                    && !quorums.is_joint_quorum_by(|id| id == self.state.id || is_present(id))
            }
        }
    }

    /// Whether the voters that have given up `leader` can elect another one, as in Raft's pre-vote
    /// (Ongaro, 2014, section 9.6). This server is cut off, so it is one of them.
    fn can_replace(&self, leader: ServerId) -> bool {
        let has_given_up = |id| {
            let heartbeat = self.failover.detector.current_heartbeat(id);
            id == self.state.id
                || heartbeat.is_some_and(|peer| {
                    peer.is_cut_off || peer.leader.is_some_and(|other| other != leader)
                })
        };
        let quorums = self.state.membership.quorums();
        quorums.is_joint_quorum_by(|id| id != leader && has_given_up(id))
    }
}

/// The clients.
impl QuorumPeer {
    /// Holds or closes the connections of the clients, before this server leaves its role.
    pub(super) fn interrupt_clients(&mut self, replica: &mut Replica, reason: &LeaveReason) {
        if replica.is_holding_connections() {
            return;
        }
        // After the other reasons, `syncLimit` may have passed, or the tree may be wrong.
        let expects_new_leader = matches!(
            reason,
            LeaveReason::LeaderLost
                | LeaveReason::LeaderAbandoned
                | LeaveReason::Reconfigured { .. }
                | LeaveReason::ZxidsExhausted
        );
        let can_hold = self.state.settings.holds_clients
            && self.state.has_only_our_members()
            && self.is_serving()
            && !replica.is_read_only
            && !replica.is_shutting_down;
        if expects_new_leader && can_hold {
            replica.hold_connections(self.state.current_epoch);
        } else {
            replica.disconnect_clients(DisconnectCause::RoleEnded);
            replica.close_local_sessions();
            replica.sessions.clear_submitted(&mut replica.effects);
        }
    }

    /// Follows the diagram of the [module](self).
    pub(super) fn update_client_service(&mut self, replica: &mut Replica, now: InputTime) {
        let failover = &mut self.failover;
        if let ClientService::Interrupted { until } = failover.service
            && until <= now.monotonic
        {
            failover.service = ClientService::Unavailable;
            replica.disconnect_clients(match failover.health {
                RoleHealth::Healthy => DisconnectCause::NoLeaderInTime,
                RoleHealth::Degraded(cause) => cause,
                RoleHealth::CutOff | RoleHealth::Abandoned => DisconnectCause::CutOff,
            });
        }
        // This leader would answer the pings of held clients without counting them as activity.
        if matches!(self.role, MemberRole::Leading(_))
            && !self.state.settings.leader_serves
            && replica.is_holding_connections()
        {
            replica.disconnect_clients(DisconnectCause::RoleEnded);
        }
        let has_serving_role = self.has_serving_role();
        if has_serving_role && let Some(held_epoch) = replica.held_epoch() {
            self.resume_clients(replica, held_epoch, now);
        }
        let failover = &mut self.failover;
        if has_serving_role && failover.health == RoleHealth::Healthy {
            failover.service = ClientService::Available;
        } else if failover.service == ClientService::Available {
            let until = now.monotonic + failover.grace_period;
            failover.service = ClientService::Interrupted { until };
        }
    }

    /// Continues with the connections that were held since `held_epoch`, if that is safe.
    fn resume_clients(&mut self, replica: &mut Replica, held_epoch: u32, now: InputTime) {
        // Only a new epoch shows that an unanswered write will never be committed. Apache's leader
        // does not record that a session has moved.
        let is_safe = self.state.current_epoch > held_epoch && self.state.has_only_our_members();
        if !is_safe {
            return replica.disconnect_clients(DisconnectCause::UnknownOutcome);
        }
        replica.release_connections();
        // The clients rely on the pings that this server has answered meanwhile.
        let mut processor = self.request_processor();
        for slot in replica.conns.slots() {
            processor.touch_session(replica.conns.get(slot), now);
        }
    }
}
