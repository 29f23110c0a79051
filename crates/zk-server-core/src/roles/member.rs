//! A member of an ensemble: its current role, and the change from one role to the next.
//!
//! ```text
//! AwaitingDisk ──> Looking ── this server is elected ─────> Leading ───┐
//!    ▲                └────── another server is elected ──> Learning ──┤
//!    └─────────────────────────────────────────────────────────────────┘ leaves the role
//! ```
//!
//! - *AwaitingDisk*: the server has left a role and waits until all its disk operations are
//!   complete.
//! - *Looking*: the server takes part in an election.
//! - *Leading*: the server is the leader.
//! - *Learning*: the server is a follower or an observer.
//!
//! When a server leaves a role, it closes all links of that role. Its uncommitted transactions
//! become the tail of the log, and the server votes with the end of that tail. `clients.rs` decides
//! about the connections of its clients.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use zk_proto::quorum::{FromLearner, Notification, ServerState};
use zk_proto::{ServerId, Zxid};

use super::RequestProcessor;
use super::clients::ClientChecks;
use super::context::RoleContext;
use super::failover::FailoverState;
use super::leader::Leader;
use super::learner::Learner;
use super::member_state::{MemberState, RoleResult};
use super::read_only::ReadOnlyRole;
use crate::election::history_guard::HistoryGuard;
use crate::election::{CandidateHistory, Election, ElectionConfig, ElectionEffect};
use crate::replica::{AppliedTxn, Replica};
use crate::sequencer::TxnSequencer;
use crate::tree::RecoveredState;
use crate::{
    Effect, HaltReason, HistoryConflict, InputTime, LearnerPort, LearnerStatus, LeaveReason,
    QuorumEffect, QuorumInput, QuorumLink, QuorumWarning, ResolvedHosts,
};

/// The most learners that may wait for this server to become the leader. Further ones are
/// disconnected.
const EARLY_LEARNERS_MAX: usize = 256;
/// How long these learners wait. They have already elected this server, so this server's election
/// normally ends within this time. If it does not, it has another result, and the learners must
/// connect to another leader.
const EARLY_LEARNER_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(crate) struct QuorumPeer {
    pub(crate) state: MemberState,
    pub(crate) role: MemberRole,
    pub(super) election: Election,
    /// Whether [`Election::on_synced`] was called for this role.
    is_synced: bool,
    early_learners: BTreeMap<QuorumLink, EarlyLearner>,
    guard: HistoryGuard,
    pub(super) failover: FailoverState,
    pub(super) client_checks: ClientChecks,
}

/// A learner that connected before this server knew that it is the leader.
#[derive(Debug)]
struct EarlyLearner {
    deadline: Duration,
    packets: Vec<FromLearner>,
}

#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "there is one in a process")]
pub(crate) enum MemberRole {
    /// Waits until all disk operations are complete.
    AwaitingDisk {
        /// The next leader, if it is known without an election.
        appointed_leader: Option<ServerId>,
    },
    Looking(LookingRole),
    Leading(Leader),
    Learning(Learner),
}

/// The state of a server without a leader.
#[derive(Debug, Default)]
pub(crate) struct LookingRole {
    /// When this server begins to serve read-only clients, if there is still no leader.
    read_only_at: Option<Duration>,
    read_only: Option<ReadOnlyRole>,
}

impl QuorumPeer {
    pub(crate) fn new(
        state: MemberState,
        election: ElectionConfig,
        delayed_until: Option<Duration>,
        replica: &mut Replica,
        now: InputTime,
    ) -> Self {
        let mut member = Self {
            guard: HistoryGuard::default(),
            election: Election::new(election),
            failover: FailoverState::new(&state.settings, now),
            client_checks: ClientChecks::default(),
            role: MemberRole::AwaitingDisk {
                appointed_leader: None,
            },
            state,
            is_synced: false,
            early_learners: BTreeMap::new(),
        };
        let awaited_voters = &member.state.settings.awaited_voters;
        member.election.await_voters(awaited_voters);
        if let Some(until) = delayed_until {
            member.election.abstain_until(until);
        }
        if member.state.needs_snapshot {
            // Other servers would take this server's incomplete history for the committed one if it
            // became the leader.
            member.election.exclude_self(now.monotonic);
        }
        member.try_begin_election(replica, now);
        member
    }

    pub(crate) fn server_state(&self) -> ServerState {
        match &self.role {
            MemberRole::AwaitingDisk { .. } | MemberRole::Looking(_) => ServerState::Looking,
            MemberRole::Leading(_) => ServerState::Leading,
            MemberRole::Learning(learner) if learner.is_observer() => ServerState::Observing,
            MemberRole::Learning(_) => ServerState::Following,
        }
    }

    /// Whether this server accepts new clients.
    pub(crate) fn is_serving(&self) -> bool {
        self.has_serving_role() && self.has_recent_progress()
    }

    /// When heartbeats are due. They do not wait for the tick of the role.
    pub(crate) fn next_heartbeat_at(&self) -> Option<Duration> {
        self.failover.next_heartbeat_at()
    }

    /// Whether the role allows this server to serve clients.
    pub(super) fn has_serving_role(&self) -> bool {
        match &self.role {
            MemberRole::AwaitingDisk { .. } => false,
            MemberRole::Looking(looking) => looking.read_only.is_some(),
            MemberRole::Leading(leader) => self.state.settings.leader_serves && leader.is_serving(),
            MemberRole::Learning(learner) => {
                let serving = learner.serving_phase();
                serving.is_some_and(|serving| !serving.awaits_earlier_writes())
            }
        }
    }

    /// Whether this server leads a quorum, or has synchronized with a leader that does.
    pub(super) fn is_established(&self) -> bool {
        match &self.role {
            MemberRole::AwaitingDisk { .. } | MemberRole::Looking(_) => false,
            MemberRole::Leading(leader) => leader.is_serving(),
            MemberRole::Learning(learner) => learner.is_serving(),
        }
    }

    /// The newest transaction that is known to be committed.
    pub(crate) fn committed_zxid(&self, replica: &Replica) -> Zxid {
        // Without clients, the tree can contain uncommitted transactions (ADR 4).
        if self.is_established() || replica.is_awaiting_leader() {
            replica.tree.last_zxid()
        } else {
            self.state.committed_zxid
        }
    }

    /// The first zxid of the epoch in which this server is the leader, or zero.
    pub(crate) fn epoch_start_zxid(&self) -> Zxid {
        match &self.role {
            MemberRole::Leading(leader) if leader.is_serving() => leader.epoch_zxid(),
            _ => Zxid::ZERO,
        }
    }

    /// The current leader, which can be this server.
    pub(crate) fn leader(&self) -> Option<ServerId> {
        match &self.role {
            MemberRole::AwaitingDisk { .. } | MemberRole::Looking(_) => None,
            MemberRole::Leading(_) => Some(self.state.id),
            MemberRole::Learning(learner) => Some(learner.leader()),
        }
    }

    pub(crate) fn accepts_leader_packets(&self) -> bool {
        match &self.role {
            MemberRole::AwaitingDisk { .. } | MemberRole::Looking(_) | MemberRole::Leading(_) => {
                true
            }
            MemberRole::Learning(learner) => !learner.is_reloading(),
        }
    }

    pub(crate) fn master(&self) -> Option<ServerId> {
        match &self.role {
            MemberRole::AwaitingDisk { .. } | MemberRole::Looking(_) | MemberRole::Leading(_) => {
                None
            }
            MemberRole::Learning(learner) => Some(learner.master()),
        }
    }

    pub(crate) fn learners(&self) -> Vec<LearnerStatus> {
        match &self.role {
            MemberRole::AwaitingDisk { .. } | MemberRole::Looking(_) => Vec::new(),
            MemberRole::Leading(leader) => leader.learners().collect(),
            MemberRole::Learning(learner) => learner.observers().collect(),
        }
    }

    pub(crate) fn pending_sync_count(&self) -> usize {
        match &self.role {
            MemberRole::AwaitingDisk { .. } | MemberRole::Looking(_) | MemberRole::Learning(_) => 0,
            MemberRole::Leading(leader) => leader.pending_sync_count(),
        }
    }

    pub(crate) fn outstanding_txns(&self) -> usize {
        match &self.role {
            MemberRole::AwaitingDisk { .. } | MemberRole::Looking(_) => 0,
            MemberRole::Leading(leader) => leader
                .sequencer()
                .map_or(0, |sequencer| sequencer.outstanding_txns()),
            MemberRole::Learning(learner) => learner.outstanding_proposals(),
        }
    }

    pub(crate) fn is_leading(&self) -> bool {
        matches!(self.role, MemberRole::Leading(_))
    }

    /// The sequencer, if this server is the leader and makes transactions.
    pub(crate) fn sequencer(&self) -> Option<&TxnSequencer> {
        match &self.role {
            MemberRole::Leading(leader) => leader.sequencer(),
            MemberRole::AwaitingDisk { .. } | MemberRole::Looking(_) | MemberRole::Learning(_) => {
                None
            }
        }
    }

    /// Sends new transactions to this server's disk and to the followers.
    pub(crate) fn propose(&mut self, replica: &mut Replica, now: InputTime) {
        if let MemberRole::Leading(leader) = &mut self.role {
            leader.propose(&mut RoleContext::new(&mut self.state, replica, now));
        }
    }

    pub(crate) fn awaits_hosts(&self) -> bool {
        matches!(&self.role, MemberRole::Leading(leader) if leader.unchecked_reconfig().is_some())
    }

    pub(crate) fn on_hosts_resolved(
        &mut self,
        replica: &mut Replica,
        hosts: &ResolvedHosts,
        now: InputTime,
    ) {
        if let MemberRole::Leading(leader) = &mut self.role {
            let ctx = &mut RoleContext::new(&mut self.state, replica, now);
            leader.finish_reconfig_check(ctx, hosts);
        }
    }

    /// The part that processes the requests of this server's clients.
    pub(crate) fn request_processor(&mut self, replica: &Replica) -> RequestProcessor<'_> {
        if replica.is_awaiting_leader() {
            return RequestProcessor::AwaitingLeader;
        }
        match &mut self.role {
            MemberRole::AwaitingDisk { .. } => RequestProcessor::None,
            MemberRole::Looking(looking) => {
                let read_only = looking.read_only.as_mut();
                read_only.map_or(RequestProcessor::None, RequestProcessor::ReadOnly)
            }
            MemberRole::Leading(leader) if !leader.is_serving() => RequestProcessor::None,
            MemberRole::Leading(leader) => RequestProcessor::Leader(leader, &mut self.state),
            MemberRole::Learning(learner) => match learner.serving_phase_mut() {
                Some(serving) => RequestProcessor::Learner(serving, &mut self.state),
                None => RequestProcessor::None,
            },
        }
    }

    pub(crate) fn next_deadline(&self, replica: &Replica) -> Option<Duration> {
        let role = match &self.role {
            MemberRole::AwaitingDisk { .. } => None,
            MemberRole::Looking(looking) => looking.next_deadline(replica),
            MemberRole::Leading(leader) => Some(leader.next_deadline(replica.is_shutting_down)),
            MemberRole::Learning(learner) => learner.next_deadline(),
        };
        let early = self.early_learners.values().map(|early| early.deadline);
        let others = self.election.next_deadline(&self.state.membership);
        [
            role,
            others,
            self.guard.next_deadline(),
            self.failover.next_deadline(),
        ]
        .into_iter()
        .flatten()
        .chain(early)
        .min()
    }

    pub(crate) fn on_flushed(&mut self, replica: &mut Replica, zxid: Zxid, now: InputTime) {
        self.state.on_flushed(replica, zxid);
        match &mut self.role {
            MemberRole::AwaitingDisk { .. } => self.try_begin_election(replica, now),
            MemberRole::Looking(_) => {}
            MemberRole::Leading(leader) => {
                let result = leader.commit(&mut RoleContext::new(&mut self.state, replica, now));
                self.on_role_result(result, replica, now);
            }
            MemberRole::Learning(learner) => {
                learner.on_flushed(&mut RoleContext::new(&mut self.state, replica, now));
            }
        }
    }

    pub(crate) fn on_tick(&mut self, replica: &mut Replica, now: InputTime) {
        self.election.on_tick(&self.state.membership, now.monotonic);
        let is_late = |_: &QuorumLink, early: &mut EarlyLearner| early.deadline <= now.monotonic;
        for (link, _) in self.early_learners.extract_if(.., is_late) {
            replica
                .effects
                .push(Effect::Quorum(QuorumEffect::Close(link)));
        }
        let pre_vote = self.check_pre_vote();
        let ctx = &mut RoleContext::new(&mut self.state, replica, now);
        let result = match &mut self.role {
            _ if pre_vote.is_err() => pre_vote,
            MemberRole::AwaitingDisk { .. } => Ok(()),
            MemberRole::Looking(looking) => {
                looking.on_tick(ctx);
                Ok(())
            }
            MemberRole::Leading(leader) => leader.on_tick(ctx).and_then(|()| leader.commit(ctx)),
            MemberRole::Learning(learner) => learner.on_tick(ctx),
        };
        self.on_role_result(result, replica, now);
    }

    pub(crate) fn on_quorum_input(
        &mut self,
        replica: &mut Replica,
        input: QuorumInput,
        now: InputTime,
    ) {
        let result = self.dispatch_input(replica, input, now);
        self.on_role_result(result, replica, now);
    }

    fn dispatch_input(
        &mut self,
        replica: &mut Replica,
        input: QuorumInput,
        now: InputTime,
    ) -> RoleResult {
        let ctx = &mut RoleContext::new(&mut self.state, replica, now);
        let monotonic = now.monotonic;
        match (input, &mut self.role) {
            (QuorumInput::Vote { from, notification }, _) => {
                self.on_vote(replica, from, &notification, now)
            }
            (QuorumInput::VoterConnected(peer), _) => {
                self.election
                    .on_connected(&self.state.membership, monotonic, peer)
            }
            (QuorumInput::VoterDisconnected(peer), _) => {
                self.guard.on_disconnected(peer);
                self.election.on_disconnected(&self.state.membership, peer)
            }
            (QuorumInput::VoterUnreachable(peer), _) => {
                self.election
                    .on_unreachable(&self.state.membership, monotonic, peer);
            }
            (QuorumInput::NoDataFound(voter), _) => {
                self.election
                    .on_no_data_found(&self.state.membership, monotonic, voter);
                self.schedule_read_only(now);
            }
            (QuorumInput::EpochPersisted, role) => {
                ctx.member.on_epoch_persisted(monotonic);
                match role {
                    MemberRole::AwaitingDisk { .. } => self.try_begin_election(replica, now),
                    MemberRole::Looking(_) => {
                        unreachable!("an election begins only after all disk operations")
                    }
                    MemberRole::Leading(leader) => return leader.on_epoch_persisted(ctx),
                    MemberRole::Learning(learner) => {
                        learner.on_epoch_persisted(ctx);
                    }
                }
            }
            (QuorumInput::Reloaded(recovered), _) => {
                replace_state(ctx, *recovered);
                return self.on_history_changed(replica, now);
            }
            (QuorumInput::TailTruncated(last), _) => {
                self.state.on_tail_truncated(replica, last, now);
                return self.on_history_changed(replica, now);
            }
            (QuorumInput::TruncateRefused(tree), _) => {
                match tree {
                    Some(tree) => replica.set_tree(*tree),
                    None => self.state.is_truncating_tail = false,
                }
                return self.on_reload_failed(replica, now);
            }
            (QuorumInput::SnapshotAbandoned(recovered), _) => {
                replica.replace_state(*recovered);
                return self.on_reload_failed(replica, now);
            }
            (input, MemberRole::Learning(learner)) => {
                return learner.on_input(ctx, input);
            }
            (
                QuorumInput::Accepted {
                    link,
                    port: LearnerPort::Observers,
                },
                _,
            ) => ctx.push_effect(QuorumEffect::Close(link)),
            (QuorumInput::Accepted { link, .. }, MemberRole::Leading(leader)) => {
                leader.on_link_accepted(ctx, link);
            }
            (QuorumInput::Accepted { link, .. }, _) => {
                if self.early_learners.len() >= EARLY_LEARNERS_MAX {
                    ctx.push_effect(QuorumEffect::Close(link));
                } else {
                    let deadline = monotonic + EARLY_LEARNER_TIMEOUT;
                    let packets = Vec::new();
                    self.early_learners
                        .insert(link, EarlyLearner { deadline, packets });
                }
            }
            (QuorumInput::FromLearner { link, packets }, MemberRole::Leading(leader)) => {
                return leader.on_packets(ctx, link, packets);
            }
            (QuorumInput::FromLearner { link, packets }, _) => {
                // A learner sends only its id before it receives an answer. More packets are an
                // error.
                if let Some(early) = self.early_learners.get_mut(&link) {
                    early.packets.extend(packets);
                    if early.packets.len() > 1 {
                        self.early_learners.remove(&link);
                        ctx.push_effect(QuorumEffect::Close(link));
                    }
                }
            }
            (QuorumInput::TransferProgress(link), MemberRole::Leading(leader)) => {
                leader.on_snapshot_progress(ctx, link)
            }
            (
                QuorumInput::LogRead {
                    link,
                    has_diff,
                    common,
                },
                MemberRole::Leading(leader),
            ) => {
                leader.on_log_read(ctx, link, has_diff, common);
            }
            (QuorumInput::Dialled { link, .. }, _) => {
                ctx.push_effect(QuorumEffect::Close(link));
            }
            (QuorumInput::Closed(link), MemberRole::Leading(leader)) => {
                leader.on_closed(ctx, link);
            }
            (QuorumInput::Closed(link), _) => {
                self.early_learners.remove(&link);
            }
            // These inputs belong to a role that this server has left.
            (
                QuorumInput::LogRead { .. }
                | QuorumInput::TransferProgress(_)
                | QuorumInput::DialFailed { .. }
                | QuorumInput::FromLeader { .. },
                _,
            ) => {}
        }
        Ok(())
    }

    /// Continues after storage has truncated or replaced the history.
    fn on_history_changed(&mut self, replica: &mut Replica, now: InputTime) -> RoleResult {
        match &mut self.role {
            MemberRole::Learning(learner) => {
                learner.on_reloaded(&mut RoleContext::new(&mut self.state, replica, now))
            }
            MemberRole::AwaitingDisk { .. } => {
                self.try_begin_election(replica, now);
                Ok(())
            }
            MemberRole::Looking(_) | MemberRole::Leading(_) => {
                unreachable!("this role does not change the history")
            }
        }
    }

    /// Continues with the old history, which TRUNC or SNAP has not changed.
    fn on_reload_failed(&mut self, replica: &mut Replica, now: InputTime) -> RoleResult {
        match self.role {
            MemberRole::Learning(_) => {
                self.state.needs_snapshot = true;
                Err(LeaveReason::ReloadFailed)
            }
            MemberRole::AwaitingDisk { .. } => {
                self.try_begin_election(replica, now);
                Ok(())
            }
            MemberRole::Looking(_) | MemberRole::Leading(_) => {
                unreachable!("this role does not reload the state")
            }
        }
    }

    fn on_vote(
        &mut self,
        replica: &mut Replica,
        from: ServerId,
        vote: &Notification,
        now: InputTime,
    ) {
        self.state.record_server_kind(from, vote.history.is_some());
        // An empty server may have helped its present leader to begin the history.
        let has_same_leader =
            vote.state != ServerState::Looking && self.leader() == Some(vote.leader);
        let is_voter = self.state.membership.election_quorums().is_voter(from);
        if is_voter && !has_same_leader && self.state.own_history().may_be_lost(vote) {
            self.state.mark_incomplete(replica);
            self.leave_role(LeaveReason::DataMissing, replica, now);
        }
        let own = self.state.own_history();
        let membership = &mut self.state.membership;
        let verdict = self.guard.check_vote(&own, membership, from, vote);
        if let Some(conflict) = verdict.conflict.filter(|_| verdict.is_new) {
            let warning = QuorumEffect::Warn(QuorumWarning::VoteIgnored(conflict));
            replica.effects.push(Effect::Quorum(warning));
        }
        self.election
            .on_notification(membership, now.monotonic, from, vote, verdict.conflict);
    }

    fn on_role_result(&mut self, result: RoleResult, replica: &mut Replica, now: InputTime) {
        if let Err(reason) = result {
            self.leave_role(reason, replica, now);
        }
        let is_active = self.is_established();
        if is_active && !self.is_synced {
            self.is_synced = true;
            // Without clients, no activity needs a confirmation.
            if replica.conns.is_empty() {
                self.state.confirmed_at = now.monotonic;
            }
            if self.server_state() == ServerState::Observing {
                self.election.become_observer();
            }
            self.election.on_synced(self.state.current_epoch.into());
        }
        self.perform_election_effects(replica, now);
        self.try_resume_clients(replica, now);
        if self.leader().is_some() {
            self.guard.on_leader_known(is_active);
            return;
        }
        let own = self.state.own_history();
        let checked = self
            .guard
            .check_quorum(&own, &self.state.membership, now.monotonic);
        if let Err(conflict) = checked {
            halt(replica, conflict);
        }
    }

    /// Performs the effects of the election.
    fn perform_election_effects(&mut self, replica: &mut Replica, now: InputTime) {
        loop {
            let effects: Vec<_> = self.election.drain_effects().collect();
            if effects.is_empty() {
                return;
            }
            for effect in effects {
                match effect {
                    ElectionEffect::Send {
                        to,
                        mut notification,
                    } => {
                        notification.history = Some(self.state.history_report());
                        let vote = QuorumEffect::Vote { to, notification };
                        replica.effects.push(Effect::Quorum(vote));
                    }
                    ElectionEffect::Decided(decision) => {
                        self.begin_role(decision.state, decision.vote.leader, replica, now);
                    }
                    ElectionEffect::SupportLost => match &self.role {
                        MemberRole::AwaitingDisk { .. } | MemberRole::Looking(_) => {}
                        MemberRole::Leading(leader)
                            if leader.is_syncing_current_voters_first(&self.state) => {}
                        _ => self.leave_role(LeaveReason::SupportLost, replica, now),
                    },
                    ElectionEffect::MembershipChanged(change) => {
                        self.state.report_membership_change(replica, change);
                        if change.is_durable() && !replica.is_awaiting_leader() {
                            self.state.write_config_node(replica, now);
                        }
                    }
                }
            }
        }
    }

    /// Begins the role that the election has decided.
    fn begin_role(
        &mut self,
        state: ServerState,
        leader: ServerId,
        replica: &mut Replica,
        now: InputTime,
    ) {
        let MemberRole::Looking(looking) = &mut self.role else {
            panic!("only a server that is looking for a leader can begin a role");
        };
        core::mem::take(looking).leave_role(replica);
        let ctx = &mut RoleContext::new(&mut self.state, replica, now);
        self.role = match state {
            ServerState::Leading => MemberRole::Leading(Leader::begin(ctx)),
            ServerState::Following | ServerState::Observing => {
                let is_observer = state == ServerState::Observing;
                MemberRole::Learning(Learner::new(ctx, leader, is_observer))
            }
            ServerState::Looking => unreachable!("an election ends with a leader"),
        };
        self.is_synced = false;
        self.announce_role(replica, now);
        report_state(replica, state);
        self.accept_early_learners(replica, now);
    }

    /// Accepts the learners that connected early if this server is the leader. Disconnects them
    /// otherwise.
    fn accept_early_learners(&mut self, replica: &mut Replica, now: InputTime) {
        for (link, EarlyLearner { packets, .. }) in core::mem::take(&mut self.early_learners) {
            let MemberRole::Leading(leader) = &mut self.role else {
                replica
                    .effects
                    .push(Effect::Quorum(QuorumEffect::Close(link)));
                continue;
            };
            let ctx = &mut RoleContext::new(&mut self.state, replica, now);
            leader.on_link_accepted(ctx, link);
            let result = leader.on_packets(ctx, link, packets);
            result.expect("a learner's first packet does not end the leader's role");
        }
    }

    /// Whether this server is the leader and is working on a long transaction.
    pub(crate) fn has_long_txn(&self) -> bool {
        match &self.role {
            MemberRole::Leading(leader) => {
                leader.sequencer().is_some_and(TxnSequencer::has_long_txn)
            }
            MemberRole::AwaitingDisk { .. } | MemberRole::Looking(_) | MemberRole::Learning(_) => {
                false
            }
        }
    }

    pub(crate) fn is_expiry_paused(&self) -> bool {
        matches!(&self.role, MemberRole::Leading(leader) if leader.is_expiry_paused())
    }

    pub(crate) fn resume_long_txn(&mut self, replica: &mut Replica) {
        if let MemberRole::Leading(leader) = &mut self.role
            && let Some(sequencer) = leader.sequencer_mut()
        {
            sequencer.resume_long_txn(replica);
        }
    }

    /// Handles the end of a long transaction.
    pub(crate) fn on_applied(
        &mut self,
        replica: &mut Replica,
        completed: &AppliedTxn,
        now: InputTime,
    ) {
        match &mut self.role {
            MemberRole::Leading(leader) => {
                let sequencer = leader.sequencer_mut().expect("it made the transaction");
                sequencer.on_applied(completed, now);
            }
            MemberRole::Learning(learner) => learner.on_applied(replica, completed),
            MemberRole::AwaitingDisk { .. } | MemberRole::Looking(_) => {
                unreachable!("only leaders and learners apply long transactions")
            }
        }
    }

    /// Leaves the current role.
    fn leave_role(&mut self, reason: LeaveReason, replica: &mut Replica, now: InputTime) {
        while replica.is_applying_long_txn() {
            if let Some(completed) = replica.resume_long_txn() {
                self.on_applied(replica, &completed, now);
            }
        }
        self.state.committed_zxid = self.committed_zxid(replica);
        self.suspend_clients(replica, now);
        let appointed = match reason {
            LeaveReason::Reconfigured { leader } => leader,
            _ => None,
        };
        if let LeaveReason::LeaderEpochBehindData { seen, .. } = reason {
            self.on_older_leader(replica, seen, now);
        }
        // A stalled log keeps a server out of the election, but a stalled snapshot does not.
        if reason == LeaveReason::DiskStalled && replica.memory.is_awaiting_snapshot() {
            self.election.exclude_self(now.monotonic);
        }
        let is_leader_useless = matches!(
            reason,
            LeaveReason::OldEpoch { .. }
                | LeaveReason::LeaderEpochBehindData { .. }
                | LeaveReason::LeaderAbandoned
        );
        replica
            .effects
            .push(Effect::Quorum(QuorumEffect::RoleLeft(reason)));
        let unapplied =
            match core::mem::replace(&mut self.role, MemberRole::Looking(LookingRole::default())) {
                MemberRole::AwaitingDisk { .. } => VecDeque::new(),
                MemberRole::Looking(looking) => {
                    looking.leave_role(replica);
                    VecDeque::new()
                }
                MemberRole::Leading(leader) => {
                    let sequencer = leader.leave_role(replica);
                    sequencer
                        .map(TxnSequencer::into_unapplied)
                        .unwrap_or_default()
                }
                MemberRole::Learning(learner) => {
                    if learner.is_leader_unreachable(&self.state, now) || is_leader_useless {
                        self.election
                            .exclude_leader(now.monotonic, learner.leader());
                    }
                    learner.leave_role(replica)
                }
            };
        for txn in unapplied {
            replica.push_to_tail(txn);
        }
        self.role = MemberRole::AwaitingDisk {
            appointed_leader: appointed,
        };
        self.election.withdraw_vote();
        self.announce_role(replica, now);
        report_state(replica, ServerState::Looking);
        self.try_begin_election(replica, now);
    }

    /// Handles a leader whose `epoch` is older than this server's history.
    fn on_older_leader(&mut self, replica: &mut Replica, epoch: u32, now: InputTime) {
        let (leader, now) = (
            self.leader().expect("a learner has a leader"),
            now.monotonic,
        );
        let has_quorum = self
            .election
            .has_serving_quorum(&self.state.membership, leader, epoch);
        if has_quorum {
            // The other servers could begin an election before this server is certain.
            self.election.exclude_self(now);
        }
        let limit = self.state.settings.sync_timeout() + self.state.settings.tick;
        let checked = self.guard.check_older_leader(epoch, has_quorum, limit, now);
        if let Err(conflict) = checked {
            halt(replica, conflict);
        }
    }

    /// Begins an election once all disk operations are complete.
    fn try_begin_election(&mut self, replica: &mut Replica, now: InputTime) {
        let MemberRole::AwaitingDisk { appointed_leader } = self.role else {
            return;
        };
        if !self.state.is_disk_idle() || !replica.has_tree || replica.is_shutting_down {
            return;
        }
        let last = replica.tail_end();
        assert_eq!(
            last, self.state.flushed_zxid,
            "the tail and the log end with the same transaction"
        );
        self.state.on_recovered(replica, None, now);
        self.state.forget_id_without_data();
        let is_incomplete = self.state.history.is_incomplete;
        self.role = MemberRole::Looking(LookingRole::default());
        self.schedule_read_only(now);
        self.announce_role(replica, now);
        if let Some(leader) = appointed_leader.filter(|_| !is_incomplete) {
            self.election
                .appoint_leader(&self.state.membership, leader, last);
            self.begin_role(self.election.state(), leader, replica, now);
            return;
        }
        let candidate = CandidateHistory {
            // The zxid −1 makes the vote void.
            zxid: if is_incomplete { Zxid(-1) } else { last },
            epoch: self.state.current_epoch.into(),
        };
        self.election
            .begin(&self.state.membership, now.monotonic, candidate);
        self.perform_election_effects(replica, now);
    }

    /// Sets the time at which read-only service begins, unless this server may lack data.
    fn schedule_read_only(&mut self, now: InputTime) {
        let own = self.state.own_history();
        let may_lack_data = self.state.history.is_incomplete
            || self.guard.awaits_data(&own)
            || own.is_empty && self.election.has_awaited_voter(&self.state.membership);
        if let MemberRole::Looking(looking) = &mut self.role
            && let Some(wait) = self.state.settings.read_only_after
            && looking.read_only.is_none()
            && !may_lack_data
        {
            looking.read_only_at.get_or_insert(now.monotonic + wait);
        }
    }
}

impl LookingRole {
    fn leave_role(self, replica: &mut Replica) {
        if let Some(read_only) = self.read_only {
            read_only.leave_role(replica);
        }
    }

    /// Read-only service begins only after the clients of the previous role have left.
    fn next_deadline(&self, replica: &Replica) -> Option<Duration> {
        self.read_only_at.filter(|_| replica.conns.is_empty())
    }

    fn on_tick(&mut self, ctx: &mut RoleContext<'_>) {
        let now = ctx.now.monotonic;
        if self.next_deadline(ctx.replica).is_some_and(|at| at <= now) {
            self.read_only_at = None;
            self.read_only = Some(ReadOnlyRole::begin(ctx.replica));
            ctx.member.confirmed_at = now;
        }
    }
}

/// Replaces the state by the one that storage has loaded.
fn replace_state(ctx: &mut RoleContext<'_>, mut recovered: RecoveredState) {
    ctx.member.appended_zxid = recovered.last_zxid;
    ctx.member.flushed_zxid = recovered.last_zxid;
    ctx.member.committed_zxid = recovered.committed_zxid;
    ctx.member.needs_snapshot = false;
    ctx.member.lost_zxid = None;
    if let Some(tag) = ctx.member.snapshot_tag.take() {
        ctx.member.history.tag = Some(tag);
    }
    let previous_config = recovered.previous_config.take();
    ctx.replica.replace_state(recovered);
    ctx.member
        .on_recovered(ctx.replica, previous_config, ctx.now);
}

fn halt(replica: &mut Replica, conflict: HistoryConflict) {
    replica
        .effects
        .push(Effect::Halt(HaltReason::HistoryConflict(conflict)));
}

fn report_state(replica: &mut Replica, state: ServerState) {
    replica
        .effects
        .push(Effect::Quorum(QuorumEffect::StateChanged(state)));
}
