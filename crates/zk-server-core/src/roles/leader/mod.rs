//! The leader of an ensemble (`Leader`, `LearnerHandler`, 3.9.5).
//!
//! After an election, the leader begins a new epoch in stages:
//!
//! ```text
//! Discovery ── accepted epochs of a quorum ──> WritingAcceptedEpoch ── on disk ──>
//! AwaitingEpochAcks ── accepted by a quorum, our history is complete ──> WritingCurrentEpoch
//!    ── on disk ──> Synchronizing ── NEWLEADER acknowledged by a quorum ──> Broadcast
//! ```
//!
//! 1. *Discovery*: learners connect and send the newest epoch that they accepted. Once a quorum is
//!    connected, the leader chooses an epoch newer than all of these.
//! 2. *WritingAcceptedEpoch*: the leader writes this epoch to its disk as accepted.
//! 3. *AwaitingEpochAcks*: the leader sends the epoch to the learners. They accept it and answer
//!    with their current epoch and their last zxid.
//! 4. *WritingCurrentEpoch*: the leader knows that its history contains every committed
//!    transaction. It writes the epoch to its disk as current.
//! 5. *Synchronizing*: the leader sends each learner the transactions that the learner lacks, and
//!    then NEWLEADER.
//! 6. *Broadcast*: a quorum has acknowledged NEWLEADER, so a quorum has the leader's history on
//!    disk. The leader makes and commits transactions, and clients are served.
//!
//! Before Broadcast the leader does not apply the tail of its log, because no quorum may have it.
//! A learner that connects later goes through the same stages alone.

mod broadcast;
mod cluster_id;
mod confirmation;
mod future_voters;
mod id_conflicts;
mod next_voters;
mod reconfig;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use zk_proto::quorum::{FromLeader, FromLearner, LearnerInfo, PROTOCOL_VERSION};
use zk_proto::{Record as _, ServerId, TxnHeader, Zxid};

use super::context::RoleContext;
use super::member_state::{MemberState, RoleResult};
use super::sync::{
    LearnerHandler, LearnerStage, SyncSource, drop_learner, must_delay_snapshot, push_effect,
    send_packets,
};
use crate::membership::{HistoryRank, MembershipEvent};
use crate::replica::Replica;
use crate::sequencer::TxnSequencer;
use crate::{
    DisconnectCause, EpochUpdate, Input, LearnerDropReason, LearnerStatus, LeaveReason,
    QuorumEffect, QuorumInput, QuorumLink, QuorumWarning,
};
use broadcast::BroadcastState;
use id_conflicts::{IdConflict, IdConflicts};

/// The last possible epoch. The zxids of the next one would be negative.
const EPOCH_MAX: u32 = u32::MAX >> 1;
/// How far a learner's accepted epoch may be above this server's. Each attempt to lead adds one
/// epoch, so elections do not cause a larger difference. Without this limit, one forged packet
/// could use up all epochs.
const EPOCHS_AHEAD_MAX: u32 = 1 << 16;

#[derive(Debug)]
pub(crate) struct Leader {
    /// The epoch that this leader begins. Zero during Discovery.
    epoch: u32,
    stage: LeaderStage,
    learners: BTreeMap<QuorumLink, LearnerHandler>,
    /// The first link in this epoch of each learner that keeps its clients. It stands for the
    /// learner as the owner of sessions, because their connections outlast a link.
    first_links: BTreeMap<ServerId, QuorumLink>,
    /// Learners that wait because another link uses their server id.
    id_conflicts: IdConflicts,
    /// When the leader gives up if it has not reached Broadcast.
    deadline: Duration,
    /// When the leader next sends pings and checks that a quorum is connected.
    next_ping_at: Duration,
    /// The number of the last round of pings.
    ping_round: u64,
}

#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "there is one in a process")]
enum LeaderStage {
    /// Collects accepted epochs.
    Discovery,
    /// Writes the new epoch to the disk as accepted.
    WritingAcceptedEpoch,
    /// Collects current epochs.
    AwaitingEpochAcks(EpochAcks),
    /// Writes the new epoch to the disk as current.
    WritingCurrentEpoch,
    /// Collects acknowledgements of NEWLEADER.
    Synchronizing,
    Broadcast(BroadcastState),
}

#[derive(Debug)]
struct EpochAcks {
    /// Servers that accepted the epoch and whose history is not longer than this server's.
    acks: BTreeSet<ServerId>,
    /// Servers that accepted the epoch and whose history is longer, with their current epochs and
    /// last zxids.
    servers_ahead: BTreeMap<ServerId, (u32, Zxid)>,
}

impl Leader {
    /// Begins Discovery after this server has won an election.
    pub(crate) fn begin(ctx: &mut RoleContext<'_>) -> Self {
        let mut leader = Self {
            epoch: 0,
            stage: LeaderStage::Discovery,
            learners: BTreeMap::new(),
            first_links: BTreeMap::new(),
            id_conflicts: IdConflicts::default(),
            deadline: ctx.now.monotonic + ctx.member.settings.init_timeout(),
            next_ping_at: ctx.now.monotonic + ctx.member.settings.tick / 2,
            ping_round: 0,
        };
        // In an ensemble with one voter, this server alone is a quorum.
        leader.try_begin_epoch(ctx);
        leader
    }

    /// The first zxid of the epoch.
    pub(crate) fn epoch_zxid(&self) -> Zxid {
        Zxid::of_epoch(self.epoch)
    }

    /// The part of the leader that makes transactions. It exists only during Broadcast.
    pub(crate) fn sequencer(&self) -> Option<&TxnSequencer> {
        match &self.stage {
            LeaderStage::Broadcast(broadcast) => Some(&broadcast.sequencer),
            _ => None,
        }
    }

    pub(crate) fn is_expiry_paused(&self) -> bool {
        matches!(&self.stage, LeaderStage::Broadcast(broadcast) if broadcast.is_expiry_paused)
    }

    pub(crate) fn sequencer_mut(&mut self) -> Option<&mut TxnSequencer> {
        match &mut self.stage {
            LeaderStage::Broadcast(broadcast) => Some(&mut broadcast.sequencer),
            _ => None,
        }
    }

    /// The learners that have sent their ids.
    pub(crate) fn learners(&self) -> impl Iterator<Item = LearnerStatus> + '_ {
        self.learners
            .iter()
            .filter_map(|(&link, learner)| learner.status(link))
    }

    /// The server at the other end of a link, once it has sent its id.
    pub(super) fn server_on(&self, link: QuorumLink) -> Option<ServerId> {
        self.learners.get(&link)?.server
    }

    /// The link under which the learner on `link` owns its sessions.
    fn owner_link(&self, link: QuorumLink) -> QuorumLink {
        let first = self
            .server_on(link)
            .and_then(|server| self.first_links.get(&server));
        first.copied().unwrap_or(link)
    }

    pub(super) fn link_to(&self, server: ServerId) -> Option<QuorumLink> {
        let mut learners = self.learners.iter();
        learners.find_map(|(&link, learner)| (learner.server == Some(server)).then_some(link))
    }

    pub(super) fn has_apache_learner(&self) -> bool {
        self.learners.values().any(LearnerHandler::is_apache)
    }

    /// Whether a server has this leader's history, and counts in quorums.
    pub(super) fn has_synced_learner(&self, server: ServerId) -> bool {
        self.has_reached_stage(server, LearnerStage::NewLeaderAcked)
    }

    /// When the next tick is due. `is_shutting_down` means that the server is about to stop. It
    /// then expires no sessions and no znodes, so their deadlines do not count.
    pub(crate) fn next_deadline(&self, is_shutting_down: bool) -> Duration {
        match &self.stage {
            LeaderStage::Broadcast(broadcast) => {
                let sequencer = broadcast
                    .sequencer
                    .next_deadline(is_shutting_down || broadcast.is_expiry_paused);
                sequencer.map_or(self.next_ping_at, |at| at.min(self.next_ping_at))
            }
            _ => self.deadline.min(self.next_ping_at),
        }
    }

    /// Handles a new connection of a learner.
    pub(crate) fn on_link_accepted(&mut self, ctx: &RoleContext<'_>, link: QuorumLink) {
        let before = self
            .learners
            .insert(link, LearnerHandler::new(ctx.member, ctx.now));
        assert!(before.is_none(), "two connections have the number {link:?}");
    }

    /// Handles the report that a learner has read more of a snapshot. If the learner is a voter,
    /// the leader waits longer for a quorum, because it may need this learner.
    pub(crate) fn on_snapshot_progress(&mut self, ctx: &RoleContext<'_>, link: QuorumLink) {
        if let Some(learner) = self.learners.get_mut(&link) {
            learner.on_snapshot_progress(ctx.member, ctx.now);
            if learner
                .server
                .is_some_and(|id| ctx.member.membership.quorums().is_voter(id))
            {
                let until = ctx.now.monotonic + ctx.member.settings.init_timeout();
                self.deadline = self.deadline.max(until);
            }
        }
    }

    /// Handles the end of a link. A learner that waits for the same server id can now continue.
    pub(crate) fn on_closed(&mut self, ctx: &mut RoleContext<'_>, link: QuorumLink) {
        self.remove_learner(ctx.member, link);
        self.resolve_id_conflicts(ctx);
    }

    /// Removes the learner of a closed link. Its acknowledgements no longer count, because it may
    /// discard transactions when it connects again.
    fn remove_learner(&mut self, member: &MemberState, link: QuorumLink) {
        self.id_conflicts.remove(link);
        let Some(LearnerHandler {
            server: Some(server),
            ..
        }) = self.learners.remove(&link)
        else {
            return;
        };
        if let LeaderStage::Broadcast(broadcast) = &mut self.stage {
            broadcast.remove_acks(server);
        }
        if let LeaderStage::AwaitingEpochAcks(agreeing) = &mut self.stage
            && server != member.id
        {
            agreeing.acks.remove(&server);
            agreeing.servers_ahead.remove(&server);
        }
    }

    /// Closes a link and removes its learner.
    fn close_link(
        &mut self,
        ctx: &mut RoleContext<'_>,
        link: QuorumLink,
        reason: LearnerDropReason,
    ) {
        drop_learner(ctx.replica, link, self.server_on(link), reason);
        self.remove_learner(ctx.member, link);
    }

    /// Handles packets of a learner. Commits only after the last packet, so that many
    /// acknowledgements cause one batch of commits. After a long transaction or many short
    /// ones, the later packets wait for the next turn.
    pub(crate) fn on_packets(
        &mut self,
        ctx: &mut RoleContext<'_>,
        link: QuorumLink,
        packets: Vec<FromLearner>,
    ) -> RoleResult {
        let mut packets = packets.into_iter();
        while let Some(packet) = packets.next() {
            self.on_packet(ctx, link, packet)?;
            if ctx.replica.pause_if_over_budget()
                || self.sequencer().is_some_and(TxnSequencer::has_long_txn)
            {
                let packets = packets.collect();
                let rest = QuorumInput::FromLearner { link, packets };
                ctx.replica.scheduler.postpone_rest(Input::Quorum(rest));
                return Ok(());
            }
        }
        self.commit(ctx)
    }

    /// Handles one packet. Closes the link if the packet is not allowed in the learner's stage.
    fn on_packet(
        &mut self,
        ctx: &mut RoleContext<'_>,
        link: QuorumLink,
        packet: FromLearner,
    ) -> RoleResult {
        let epoch_zxid = self.epoch_zxid();
        let Some(learner) = self.learners.get_mut(&link) else {
            return Ok(());
        };
        if learner.stage == LearnerStage::Active {
            learner.deadline = ctx.now.monotonic + ctx.member.settings.sync_timeout();
        }
        if let Some(server) = learner.server {
            // This link is alive, so the leader refuses other links with the same server id.
            self.id_conflicts.close_duplicates(ctx.replica, server);
        }
        match (learner.stage, packet) {
            (LearnerStage::New, FromLearner::FollowerInfo { accepted, info }) => {
                self.on_learner_info(ctx, link, accepted, info);
            }
            (LearnerStage::New, FromLearner::ObserverInfo { accepted, info }) => {
                learner.is_observer = true;
                self.on_learner_info(ctx, link, accepted, info);
            }
            (
                LearnerStage::EpochSent,
                FromLearner::AckEpoch {
                    last_zxid,
                    current_epoch,
                },
            ) => return self.on_ack_epoch(ctx, link, last_zxid, current_epoch),
            (LearnerStage::Syncing, FromLearner::Ack { zxid }) if zxid == epoch_zxid => {
                return self.on_new_leader_ack(ctx, link);
            }
            (LearnerStage::Syncing, FromLearner::Ack { zxid }) => {
                // This ACK counts only after the ACK of NEWLEADER. See `on_new_leader_ack`.
                learner.early_ack = learner.early_ack.max(Some(zxid));
            }
            (LearnerStage::NewLeaderAcked | LearnerStage::Active, packet) => {
                self.on_synced_learner_packet(ctx, link, packet);
            }
            _ => self.close_link(ctx, link, LearnerDropReason::ProtocolViolation),
        }
        Ok(())
    }

    /// Handles a learner's first packet. It contains the learner's id and the newest epoch that the
    /// learner accepted.
    fn on_learner_info(
        &mut self,
        ctx: &mut RoleContext<'_>,
        link: QuorumLink,
        accepted_epoch: Zxid,
        info: Option<LearnerInfo>,
    ) {
        let Some(info) = info else {
            return self.close_link(ctx, link, LearnerDropReason::ProtocolViolation);
        };
        let server = info.server;
        let accepted_epoch = accepted_epoch.epoch();
        if let Err(reason) = self.check_learner(ctx.member, &info, accepted_epoch) {
            drop_learner(ctx.replica, link, Some(server), reason);
            return self.remove_learner(ctx.member, link);
        }
        let learner = self.learners.get_mut(&link).expect("the link is open");
        ctx.member
            .record_server_kind(server, info.history.is_some());
        learner.record_info(info);
        if let Some((_, before)) = self.earlier_link_of(ctx.member, link, server) {
            let silence_max = match before.stage {
                // An active learner answers two pings in each tick.
                LearnerStage::Active => ctx.member.settings.tick,
                // A learner sends nothing while it writes to its disk.
                _ => ctx.member.settings.sync_timeout(),
            };
            let deadline = ctx.now.monotonic + silence_max;
            let claim = IdConflict {
                server,
                accepted_epoch,
                deadline,
            };
            self.id_conflicts.add(link, claim);
        } else {
            self.register_learner(ctx, link, server, accepted_epoch);
        }
    }

    /// Returns the earlier link with this server id, if it is still open. Each member may have only
    /// one link: on a new link, it may have to discard transactions that it acknowledged on the
    /// earlier one, and these acknowledgements would still count. Observers that are not members
    /// can share an id, unless they repeat writes, which must not also arrive on the earlier link.
    fn earlier_link_of(
        &self,
        member: &MemberState,
        link: QuorumLink,
        server: ServerId,
    ) -> Option<(QuorumLink, &LearnerHandler)> {
        let can_share =
            |learner: &LearnerHandler| learner.is_observer && !learner.keeps_clients(server);
        let may_share =
            !member.membership.is_member(server) && self.learners.get(&link).is_some_and(can_share);
        let mut learners = self.learners.iter().map(|(&link, learner)| (link, learner));
        learners.find(|(_, learner)| {
            learner.server == Some(server) && !(may_share && can_share(learner))
        })
    }

    /// Checks whether this leader accepts a learner that sends `info` and its `accepted` epoch.
    fn check_learner(
        &self,
        member: &MemberState,
        info: &LearnerInfo,
        accepted: u32,
    ) -> Result<(), LearnerDropReason> {
        member.check_learner(info)?;
        let ours = member.accepted_epoch;
        let accepted_max = ours.saturating_add(EPOCHS_AHEAD_MAX).min(EPOCH_MAX - 1);
        let sets_epoch = matches!(self.stage, LeaderStage::Discovery)
            && member.membership.is_member(info.server);
        if sets_epoch && accepted > accepted_max {
            return Err(LearnerDropReason::EpochFarAhead { accepted, ours });
        }
        Ok(())
    }

    /// Accepts each waiting learner if the other link with its server id is closed or was silent
    /// for too long.
    fn resolve_id_conflicts(&mut self, ctx: &mut RoleContext<'_>) {
        for (link, claim) in self.id_conflicts.to_vec() {
            let before = self.earlier_link_of(ctx.member, link, claim.server);
            let before = before.map(|(before, _)| before);
            if before.is_some() && ctx.now.monotonic < claim.deadline {
                continue;
            }
            if let Some(before) = before {
                self.close_link(ctx, before, LearnerDropReason::Reconnected);
            }
            self.id_conflicts.remove(link);
            self.register_learner(ctx, link, claim.server, claim.accepted_epoch);
        }
    }

    /// Registers a learner under its server id.
    fn register_learner(
        &mut self,
        ctx: &mut RoleContext<'_>,
        link: QuorumLink,
        server: ServerId,
        accepted: u32,
    ) {
        let learner = self.learners.get_mut(&link).expect("the link is open");
        learner.server = Some(server);
        learner.accepted_epoch = accepted;
        learner.stage = LearnerStage::InfoReceived;
        if learner.keeps_clients(server) {
            self.first_links.entry(server).or_insert(link);
        }
        match self.stage {
            LeaderStage::Discovery => self.try_begin_epoch(ctx),
            LeaderStage::WritingAcceptedEpoch => {}
            _ => self.offer_epoch(ctx, link),
        }
    }

    /// Once a quorum is connected, chooses an epoch newer than all epochs that the connected
    /// members accepted. Other learners may come from another ensemble, so their epochs do not
    /// count.
    fn try_begin_epoch(&mut self, ctx: &mut RoleContext<'_>) {
        let stage = LearnerStage::InfoReceived;
        let is_intact = |id| id == ctx.member.id || self.has_reached_stage(id, stage);
        let takes_part = |id| is_intact(id) || self.has_incomplete_learner(id, stage);
        let quorums = ctx.member.membership.quorums();
        if !quorums.can_begin_epoch(takes_part, is_intact) {
            return;
        }
        let members = self.learners.values().filter(|learner| {
            learner
                .server
                .is_some_and(|id| ctx.member.membership.is_member(id))
        });
        let accepted = members.map(|learner| learner.accepted_epoch);
        let newest = accepted.fold(ctx.member.accepted_epoch, u32::max);
        self.epoch = newest
            .checked_add(1)
            .expect("accepted epochs are at most EPOCH_MAX");
        ctx.on_membership_event(MembershipEvent::EpochChosen(self.epoch));
        if !ctx.member.settings.leader_serves {
            ctx.replica
                .disconnect_clients(DisconnectCause::LeadsWithoutClients);
        } else if !ctx.can_keep_clients(self.epoch, ctx.member.id) {
            ctx.replica
                .disconnect_clients(DisconnectCause::UnknownOutcome);
        }
        self.stage = LeaderStage::WritingAcceptedEpoch;
        ctx.member
            .persist_epoch(ctx.replica, EpochUpdate::Accepted(self.epoch));
    }

    /// Whether a server is connected, has reached `stage` and counts in quorums. The server may be
    /// connected as an observer, because the proposed membership can make an observer a voter.
    fn has_reached_stage(&self, server: ServerId, stage: LearnerStage) -> bool {
        let mut learners = self.learners.values();
        learners.any(|learner| {
            learner.server == Some(server)
                && learner.stage >= stage
                && self.counts_in_quorum(learner)
        })
    }

    /// Whether a server is connected, has reached `stage`, and must copy this leader's history
    /// before it counts in quorums.
    fn has_incomplete_learner(&self, server: ServerId, stage: LearnerStage) -> bool {
        self.learners.values().any(|learner| {
            learner.server == Some(server) && learner.stage >= stage && learner.is_incomplete()
        })
    }

    /// Whether a learner counts in quorums. A learner that accepted a newer epoch has promised
    /// another candidate not to acknowledge transactions of this one. An incomplete learner may
    /// have forgotten such a promise.
    fn counts_in_quorum(&self, learner: &LearnerHandler) -> bool {
        let has_no_epoch = matches!(self.stage, LeaderStage::Discovery);
        !learner.is_incomplete() && (has_no_epoch || learner.accepted_epoch <= self.epoch)
    }

    /// Whether a server acknowledges proposals.
    fn is_followed_by(&self, server: ServerId) -> bool {
        self.learners.values().any(|learner| {
            let is_synced = learner.stage >= LearnerStage::NewLeaderAcked;
            learner.server == Some(server) && !learner.is_observer && is_synced
        })
    }

    /// Continues after the new epoch was written to the disk.
    pub(crate) fn on_epoch_persisted(&mut self, ctx: &mut RoleContext<'_>) -> RoleResult {
        // Like Apache's leader, this one waits for `initLimit` in each stage.
        self.deadline = ctx.now.monotonic + ctx.member.settings.init_timeout();
        match self.stage {
            LeaderStage::WritingAcceptedEpoch => {
                self.stage = LeaderStage::AwaitingEpochAcks(EpochAcks {
                    acks: BTreeSet::from([ctx.member.id]),
                    servers_ahead: BTreeMap::new(),
                });
                // These learners need no round of pings: the answers to the epoch prove the same.
                for link in self.links_in_stage(LearnerStage::InfoReceived) {
                    self.send_epoch(ctx.replica, link);
                }
                self.try_write_current_epoch(ctx);
                Ok(())
            }
            LeaderStage::WritingCurrentEpoch => {
                self.stage = LeaderStage::Synchronizing;
                self.sync_waiting_learners(ctx);
                self.try_begin_broadcast(ctx)
            }
            _ => unreachable!("the leader writes an epoch only in these two stages"),
        }
    }

    /// The links of all learners in exactly this stage.
    fn links_in_stage(&self, stage: LearnerStage) -> Vec<QuorumLink> {
        let learners = self.learners.iter();
        learners
            .filter_map(|(&link, learner)| (learner.stage == stage).then_some(link))
            .collect()
    }

    /// Sends the epoch to a learner. A learner that does not count in quorums first waits until a
    /// quorum has answered another ping. That proves that this leader was not replaced, so its
    /// history contains all committed transactions.
    fn offer_epoch(&mut self, ctx: &mut RoleContext<'_>, link: QuorumLink) {
        if self
            .learners
            .get(&link)
            .is_some_and(|learner| self.counts_in_quorum(learner))
        {
            return self.send_epoch(ctx.replica, link);
        }
        let learner = self.learners.get_mut(&link).expect("the link is open");
        learner.awaited_ping_round = Some(self.ping_round + 1);
        self.send_pings(ctx);
        self.send_confirmed_epochs(ctx);
    }

    /// Sends the epoch to the learners whose round of pings a quorum has answered.
    fn send_confirmed_epochs(&mut self, ctx: &mut RoleContext<'_>) {
        let is_confirmed =
            |round| has_quorum_answered_ping(ctx.member, &self.learners, self.epoch, round);
        let links: Vec<_> = self
            .learners
            .iter()
            .filter(|(_, learner)| learner.awaited_ping_round.is_some_and(is_confirmed))
            .map(|(&link, _)| link)
            .collect();
        for link in links {
            self.send_epoch(ctx.replica, link);
        }
    }

    /// Sends the new epoch to a learner (LEADERINFO). A follower that has accepted a newer epoch
    /// must not acknowledge proposals of this one, so the leader treats it as an observer. An
    /// observer with a newer epoch gets the same offer, because it may be a voter in its own
    /// membership.
    fn send_epoch(&mut self, replica: &mut Replica, link: QuorumLink) {
        let (epoch, zxid) = (self.epoch, self.epoch_zxid());
        let learner = self.learners.get_mut(&link).expect("the link is open");
        learner.stage = LearnerStage::EpochSent;
        learner.awaited_ping_round = None;
        let without_vote = learner.accepted_epoch > epoch;
        if without_vote
            && !learner.is_observer
            && let Some(server) = learner.server
        {
            learner.is_observer = true;
            let accepted = learner.accepted_epoch;
            let warning = QuorumWarning::FollowsWithoutVote {
                server,
                accepted,
                ours: epoch,
            };
            push_effect(replica, QuorumEffect::Warn(warning));
        }
        let packet = FromLeader::LeaderInfo {
            zxid,
            protocol_version: PROTOCOL_VERSION,
            without_vote,
            has_extensions: true,
            leader: None,
        };
        send_packets(replica, link, packet.to_bytes());
    }

    /// Handles a learner's answer to the new epoch. It contains the learner's last zxid and its
    /// current epoch. If the learner had already accepted this epoch, perhaps from another leader,
    /// the answer contains no current epoch and does not count. Otherwise two leaders could begin
    /// the same epoch.
    fn on_ack_epoch(
        &mut self,
        ctx: &mut RoleContext<'_>,
        link: QuorumLink,
        last_zxid: Zxid,
        current_epoch: Option<u32>,
    ) -> RoleResult {
        let learner = self.learners.get_mut(&link).expect("the link is open");
        learner.last_zxid = last_zxid;
        learner.stage = LearnerStage::EpochAcked;
        let server = learner.server;
        match &mut self.stage {
            LeaderStage::AwaitingEpochAcks(agreeing) => {
                // Only voters count: a transaction that no voter has was never committed. Apache's
                // servers send zxid −1 if they may have lost their data (`db.autocreate=false`).
                // Their history is then unknown.
                if let Some(epoch) = current_epoch
                    && let Some(server) = server
                    && ctx.member.membership.quorums().is_voter(server)
                {
                    let own = HistoryRank {
                        current_epoch: ctx.member.current_epoch,
                        last_zxid: ctx.member.appended_zxid,
                    };
                    let theirs = HistoryRank {
                        current_epoch: epoch,
                        last_zxid,
                    };
                    let membership = &ctx.member.membership;
                    if membership.is_learner_ahead(own, server, theirs, learner.config_version) {
                        agreeing.servers_ahead.insert(server, (epoch, last_zxid));
                    } else if last_zxid != Zxid(-1) {
                        agreeing.acks.insert(server);
                    }
                }
                self.try_write_current_epoch(ctx);
                Ok(())
            }
            LeaderStage::Synchronizing | LeaderStage::Broadcast(_) => {
                self.sync_waiting_learners(ctx);
                self.try_begin_broadcast(ctx)
            }
            LeaderStage::Discovery
            | LeaderStage::WritingAcceptedEpoch
            | LeaderStage::WritingCurrentEpoch => Ok(()),
        }
    }

    /// Sends a learner the transactions that it lacks, or a snapshot.
    fn sync_learner(&mut self, ctx: &mut RoleContext<'_>, link: QuorumLink) {
        let source = sync_source(self.epoch, &self.stage);
        let learner = self.learners.get_mut(&link).expect("the link is open");
        source.sync_learner(ctx, learner, link);
    }

    /// Continues `sync_learner` with the transactions that were read from the log for a learner. If
    /// the log could not supply them, `txns` is `None`, and the learner gets a snapshot instead.
    pub(crate) fn on_log_read(
        &mut self,
        ctx: &mut RoleContext<'_>,
        link: QuorumLink,
        has_diff: bool,
        common: Option<TxnHeader>,
    ) {
        if let Some(learner) = self.learners.get_mut(&link) {
            let source = sync_source(self.epoch, &self.stage);
            source.on_log_read(ctx, learner, link, has_diff, common);
        }
    }

    /// Adopts the epoch once a quorum has accepted it and this server's history is known to contain
    /// every committed transaction. That is known when the servers with a longer or unknown history
    /// are not a quorum.
    fn try_write_current_epoch(&mut self, ctx: &mut RoleContext<'_>) {
        let LeaderStage::AwaitingEpochAcks(EpochAcks {
            acks,
            servers_ahead,
        }) = &self.stage
        else {
            return;
        };
        let quorums = ctx.member.membership.quorums();
        let is_covered = |id| acks.contains(&id);
        let takes_part = |id| {
            is_covered(id)
                || servers_ahead.contains_key(&id)
                || self.has_incomplete_learner(id, LearnerStage::EpochAcked)
        };
        if quorums.can_begin_epoch(takes_part, is_covered) {
            self.stage = LeaderStage::WritingCurrentEpoch;
            self.choose_cluster_id(ctx);
            ctx.member
                .persist_epoch(ctx.replica, EpochUpdate::Current(self.epoch));
        }
    }

    /// Leaves the role during AwaitingEpochAcks if a voter has a longer history than this server
    /// and can lead (its weight is not zero). The next election can then choose that voter.
    ///
    /// A longer history alone is harmless:
    /// [`try_write_current_epoch`](Self::try_write_current_epoch) ends AwaitingEpochAcks once
    /// enough other answers prove that the additional transactions were never committed. To leave
    /// time for these answers, the leader calls this only every half tick, and not after each
    /// answer.
    fn check_no_voter_ahead(&self, member: &MemberState) -> RoleResult {
        let LeaderStage::AwaitingEpochAcks(EpochAcks { servers_ahead, .. }) = &self.stage else {
            return Ok(());
        };
        let can_lead = |id| member.membership.quorums().active().can_lead(id);
        match servers_ahead.iter().find(|&(&id, _)| can_lead(id)) {
            Some((_, &(epoch, zxid))) => Err(LeaveReason::FollowerAhead { epoch, zxid }),
            None => Ok(()),
        }
    }

    /// Leaves the role before Broadcast if the quorum needs an incomplete learner that has
    /// connected late. That learner waits for a quorum too, so only the next epoch can include it.
    fn check_no_copy_interrupted(&self, member: &MemberState) -> RoleResult {
        let mut learners = self.learners.values();
        let is_waiting = learners.any(|learner| learner.awaited_ping_round.is_some());
        let stage = LearnerStage::EpochSent;
        let takes_part = |id| {
            id == member.id
                || self.has_reached_stage(id, stage)
                || self.has_incomplete_learner(id, stage)
        };
        let quorums = member.membership.quorums();
        if is_waiting && !self.is_serving() && !quorums.is_joint_quorum_by(takes_part) {
            return Err(LeaveReason::QuorumLost);
        }
        Ok(())
    }

    /// Gives up the clients if only learners that wait for a snapshot can complete the quorum.
    fn send_delayed_snapshots(&mut self, ctx: &mut RoleContext<'_>) {
        if !matches!(self.stage, LeaderStage::Synchronizing) {
            return;
        }
        let is_syncing =
            |id| id == ctx.member.id || self.has_reached_stage(id, LearnerStage::ReadingLog);
        let has_quorum = ctx
            .member
            .membership
            .quorums()
            .is_joint_quorum_by(is_syncing);
        let is_learner_waiting = !self.links_in_stage(LearnerStage::EpochAcked).is_empty();
        if is_learner_waiting && !has_quorum && must_delay_snapshot(ctx.replica) {
            ctx.replica
                .disconnect_clients(DisconnectCause::SnapshotNeeded);
            self.sync_waiting_learners(ctx);
        }
    }

    /// Handles a learner's acknowledgement of NEWLEADER: the learner has the leader's history on
    /// its disk.
    fn on_new_leader_ack(&mut self, ctx: &mut RoleContext<'_>, link: QuorumLink) -> RoleResult {
        let had_deferred = self.defers_future_voters(ctx.member);
        let learner = self.learners.get_mut(&link).expect("the link is open");
        learner.stage = LearnerStage::NewLeaderAcked;
        let timeout = learner.backlog_timeout(ctx.member);
        if let Some((_, deadline)) = &mut learner.oldest_unacked {
            *deadline = ctx.now.monotonic + timeout;
        }
        let early_ack = learner.early_ack.take();
        if had_deferred && !self.defers_future_voters(ctx.member) {
            self.deadline = ctx.now.monotonic + ctx.member.settings.init_timeout();
            self.sync_waiting_learners(ctx);
        }
        self.try_begin_broadcast(ctx)?;
        if let Some(zxid) = early_ack.filter(|_| self.learners.contains_key(&link)) {
            self.on_synced_learner_packet(ctx, link, FromLearner::Ack { zxid });
        }
        Ok(())
    }

    /// Begins Broadcast once a quorum has the leader's history. During Broadcast, allows each
    /// learner with this history to serve clients.
    fn try_begin_broadcast(&mut self, ctx: &mut RoleContext<'_>) -> RoleResult {
        if matches!(self.stage, LeaderStage::Synchronizing) {
            let has_history = |id| id == ctx.member.id || self.has_synced_learner(id);
            if !ctx
                .member
                .membership
                .quorums()
                .is_joint_quorum_by(has_history)
            {
                return Ok(());
            }
            ctx.replica.apply_tail();
            // The writes of the last leader must not use up the reserve for locks.
            ctx.replica.memory.limit_tree_as_learner(&ctx.replica.tree);
            let broadcast = BroadcastState::new(ctx, self.epoch_zxid());
            self.stage = LeaderStage::Broadcast(broadcast);
            // A quorum has this server's history now, so this server needs no snapshot from another
            // leader.
            ctx.member.needs_snapshot = false;
            self.extend_lineage(ctx);
            ctx.on_membership_event(MembershipEvent::QuorumSynced);
            ctx.member.write_config_node(ctx.replica, ctx.now);
            if !ctx.member.membership.quorums().can_lead(ctx.member.id) {
                return Err(LeaveReason::Reconfigured { leader: None });
            }
            self.sync_waiting_learners(ctx);
        }
        if matches!(self.stage, LeaderStage::Broadcast(_)) {
            self.finalize_cluster_id(ctx);
            ctx.store_own_presumption();
            for link in self.links_in_stage(LearnerStage::NewLeaderAcked) {
                let learner = self.learners.get_mut(&link).expect("the link is open");
                learner.stage = LearnerStage::Active;
                learner.deadline = ctx.now.monotonic + learner.backlog_timeout(ctx.member);
                let up_to_date = ctx.member.encode_up_to_date(ctx.replica.tree.last_zxid());
                send_packets(ctx.replica, link, up_to_date);
            }
            // Only active learners answer the pings for which learners and syncs wait.
            let mut learners = self.learners.values();
            let is_learner_waiting = learners.any(|learner| learner.awaited_ping_round.is_some());
            if is_learner_waiting || self.awaited_ping_round().is_some() {
                self.send_pings(ctx);
            }
        }
        Ok(())
    }

    /// Whether the leader has reached Broadcast, so that the ensemble serves clients. The leader
    /// itself serves them only if `leader_serves` is set.
    pub(crate) const fn is_serving(&self) -> bool {
        matches!(self.stage, LeaderStage::Broadcast(_))
    }

    /// Closes all links. Returns the sequencer with the transactions that are not applied yet.
    pub(crate) fn leave_role(self, replica: &mut Replica) -> Option<TxnSequencer> {
        for &link in self.learners.keys() {
            push_effect(replica, QuorumEffect::Close(link));
        }
        match self.stage {
            LeaderStage::Broadcast(broadcast) => Some(broadcast.sequencer),
            _ => None,
        }
    }
}

/// Whether a quorum has answered this round of pings or a later one. Then no newer epoch had begun
/// when the leader sent these pings.
fn has_quorum_answered_ping(
    member: &MemberState,
    learners: &BTreeMap<QuorumLink, LearnerHandler>,
    epoch: u32,
    round: u64,
) -> bool {
    member.membership.quorums().is_joint_quorum_by(|id| {
        let has_answered = |learner: &LearnerHandler| {
            learner.server == Some(id)
                && learner.answered_ping_round >= round
                && learner.accepted_epoch <= epoch
        };
        id == member.id || learners.values().any(has_answered)
    })
}

/// The leader's part in the synchronization of a learner: the epoch for NEWLEADER, and the
/// sequencer, whose uncommitted proposals follow NEWLEADER. Before Broadcast there is no sequencer.
///
/// This is not a method, so that the caller can change a learner while it holds the result.
fn sync_source(epoch: u32, stage: &LeaderStage) -> SyncSource<'_> {
    let sequencer = match stage {
        LeaderStage::Broadcast(broadcast) => Some(&broadcast.sequencer),
        _ => None,
    };
    SyncSource { epoch, sequencer }
}
