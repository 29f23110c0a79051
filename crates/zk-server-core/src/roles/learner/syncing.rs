//! The learner receives the history that it lacks.
//!
//! ```text
//! WritingAcceptedEpoch ── on disk, ACKEPOCH ──> AwaitingSyncMode
//!    ── DIFF ─────────────────────────────────────────> ReceivingTxns
//!    ── TRUNC, SNAP ──> Reloading ── state replaced ──> ReceivingTxns
//!    ── NEWLEADER ──> FlushingLog ── on disk ──> WritingCurrentEpoch ── on disk, ACK ──> Synced
//! ```
//!
//! A learner must never know a proposed membership without the active one before it. If it then
//! lost the leader, it could lead without a quorum of the current voters. So it takes the leader's
//! active membership from DIFF, TRUNC or SNAP, before any history (ADR 11).

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use zk_proto::quorum::{EnsembleKind, FromLeader, FromLearner, HistoryTag};
use zk_proto::{TxnHeader, Zxid};

use super::proposals::{CommittedTxn, PacketOutcome, PendingProposals};
use super::serving::ServingPhase;
use super::{LearnerRole, MasterLink};
use crate::history::unapplied_txn::UnappliedTxn;
use crate::membership::MembershipEvent;
use crate::roles::context::RoleContext;
use crate::roles::member_state::RoleResult;
use crate::{EpochUpdate, LeaveReason, QuorumEffect, QuorumLink};

/// A learner between LEADERINFO and UPTODATE.
#[derive(Debug)]
pub(super) struct SyncPhase {
    role: LearnerRole,
    uplink: MasterLink,
    /// The leader's epoch.
    epoch: u32,
    /// Whether the leader accepts extensions, and reports of clients that have disconnected.
    has_extensions: bool,
    stage: SyncStage,
    /// The tag that the leader has sent before its history, until this server stores it.
    leader_tag: Option<HistoryTag>,
    /// The content of the last ping.
    ensemble: EnsembleKind,
    proposals: PendingProposals,
}

#[derive(Debug)]
enum SyncStage {
    /// Writes the leader's epoch to the disk as accepted. The last zxid follows with ACKEPOCH.
    WritingAcceptedEpoch,
    /// Waits for the leader's choice between DIFF, TRUNC and SNAP.
    AwaitingSyncMode {
        /// Whether this learner reported an empty history, so that the leader sends a snapshot.
        requests_snapshot: bool,
    },
    /// Storage truncates the log (TRUNC) or receives a snapshot (SNAP).
    Reloading {
        /// The header of the last transaction that both servers should have, as the leader sent it.
        last_common_txn: Option<TxnHeader>,
        /// Packets that have arrived since.
        buffered_packets: Vec<FromLeader>,
    },
    /// Receives the transactions that it lacks, and then NEWLEADER.
    ReceivingTxns,
    /// Has received NEWLEADER, and waits until the log is on disk up to this zxid.
    FlushingLog { until: Zxid },
    /// Writes the leader's epoch to the disk as current.
    WritingCurrentEpoch,
    /// Has acknowledged NEWLEADER, and waits for UPTODATE. The leader sends it once a quorum has
    /// acknowledged NEWLEADER.
    ///
    /// UPTODATE follows all writes that the leader has queued during the transfer. On a busy link,
    /// these take longer than `syncLimit`, which already applies. So the learner sends an ACK after
    /// each flush.
    Synced,
}

/// The learner's next action after a part of the synchronization.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SyncProgress {
    /// It waits for the next input.
    InProgress,
    /// It connects again to request a snapshot.
    NeedsSnapshot,
    /// It serves clients.
    UpToDate,
}

impl SyncPhase {
    /// Accepts the leader's epoch, which must not be older than the history.
    pub(super) fn begin(
        ctx: &mut RoleContext<'_>,
        role: LearnerRole,
        uplink: MasterLink,
        epoch: u32,
        has_extensions: bool,
    ) -> Self {
        let mut syncing = Self {
            role,
            uplink,
            epoch,
            has_extensions,
            stage: SyncStage::WritingAcceptedEpoch,
            leader_tag: None,
            ensemble: EnsembleKind::MaybeMixed,
            proposals: PendingProposals::default(),
        };
        if epoch > ctx.member.accepted_epoch {
            ctx.member
                .persist_epoch(ctx.replica, EpochUpdate::Accepted(epoch));
        } else {
            // This answer does not count towards a quorum. It only determines what the leader
            // sends. For zxid −1, that is a snapshot.
            let requests_snapshot = ctx.member.needs_snapshot;
            let last_zxid = if requests_snapshot {
                Zxid(-1)
            } else {
                ctx.member.appended_zxid
            };
            syncing.acknowledge_epoch(ctx, last_zxid, None);
            syncing.stage = SyncStage::AwaitingSyncMode { requests_snapshot };
        }
        syncing
    }

    pub(super) const fn link(&self) -> QuorumLink {
        self.uplink.link
    }

    pub(super) const fn awaits_sync_mode(&self) -> bool {
        matches!(self.stage, SyncStage::AwaitingSyncMode { .. })
    }

    pub(super) const fn is_reloading(&self) -> bool {
        matches!(self.stage, SyncStage::Reloading { .. })
    }

    /// Whether this learner has acknowledged NEWLEADER.
    pub(super) const fn is_synced(&self) -> bool {
        matches!(self.stage, SyncStage::Synced)
    }

    pub(super) fn outstanding_proposals(&self) -> usize {
        self.proposals.len()
    }

    pub(super) fn on_packet(
        &mut self,
        ctx: &mut RoleContext<'_>,
        packet: FromLeader,
    ) -> Result<SyncProgress, LeaveReason> {
        if self.awaits_sync_mode() {
            if let FromLeader::History(tag) = packet {
                self.leader_tag = Some(tag).filter(|tag| ctx.member.accepts_tag(tag));
                return Ok(SyncProgress::InProgress);
            }
            let active = packet.active_config().and_then(|text| text.parse().ok());
            ctx.on_membership_event(MembershipEvent::SyncBegan { active });
        }
        match (&mut self.stage, packet) {
            (SyncStage::WritingAcceptedEpoch, _) => return Err(LeaveReason::UnexpectedPacket),
            (
                SyncStage::AwaitingSyncMode {
                    requests_snapshot: false,
                },
                FromLeader::Diff { .. } | FromLeader::Trunc { .. },
            ) if ctx.member.needs_snapshot => return Ok(SyncProgress::NeedsSnapshot),
            (SyncStage::AwaitingSyncMode { .. }, FromLeader::Diff { common, .. }) => {
                return Ok(self.begin_receiving_txns(ctx, common));
            }
            (SyncStage::AwaitingSyncMode { .. }, FromLeader::Trunc { zxid, common, .. }) => {
                let buffered_packets = Vec::new();
                self.stage = SyncStage::Reloading {
                    last_common_txn: common,
                    buffered_packets,
                };
                ctx.member.snapshot_tag = None;
                // A start does not read the log that ends with its snapshot if a later log exists.
                // After the truncation, a reload finds the header there.
                let lacks_header = common.is_some() && ctx.replica.header_of(zxid).is_none();
                if ctx.replica.can_truncate_tail(zxid) && !lacks_header {
                    ctx.member.truncate_tail(ctx.replica, zxid);
                } else {
                    let tree = ctx.replica.take_tree();
                    ctx.push_effect(QuorumEffect::Truncate { target: zxid, tree });
                }
            }
            (SyncStage::AwaitingSyncMode { .. }, FromLeader::Snap { zxid, last_txn, .. }) => {
                let (common, buffered_packets) = (None, Vec::new());
                self.stage = SyncStage::Reloading {
                    last_common_txn: common,
                    buffered_packets,
                };
                self.proposals.snapshot_zxid = Some(zxid);
                ctx.member.snapshot_tag.clone_from(&self.leader_tag);
                let link = self.uplink.link;
                let tree = ctx.replica.take_tree();
                ctx.push_effect(QuorumEffect::ReceiveSnapshot {
                    tree,
                    link,
                    zxid,
                    last_txn,
                    tag: self.leader_tag.take(),
                    lost_zxid: ctx.member.lost_zxid,
                });
            }
            (SyncStage::AwaitingSyncMode { .. }, _) => return Err(LeaveReason::UnexpectedPacket),
            (
                SyncStage::Reloading {
                    buffered_packets, ..
                },
                packet,
            ) => buffered_packets.push(packet),
            (
                SyncStage::ReceivingTxns
                | SyncStage::FlushingLog { .. }
                | SyncStage::WritingCurrentEpoch
                | SyncStage::Synced,
                packet,
            ) => return self.on_history_packet(ctx, packet),
        }
        Ok(SyncProgress::InProgress)
    }

    /// Begins to receive transactions after the last one that both servers should have. `common` is
    /// the leader's header of that transaction; Apache's leaders send none. Requests a snapshot if
    /// this server has another header, or does not know its own. The histories may then differ
    /// although the zxids fit.
    fn begin_receiving_txns(
        &mut self,
        ctx: &mut RoleContext<'_>,
        common: Option<TxnHeader>,
    ) -> SyncProgress {
        self.stage = SyncStage::ReceivingTxns;
        let last = ctx.replica.header_of(ctx.member.appended_zxid);
        if let Some(header) = common.filter(|&header| last != Some(header)) {
            let own = ctx.replica.header_of(header.zxid);
            if own.is_some_and(|own| own != header) && header.zxid <= ctx.member.committed_zxid {
                ctx.member.lost_zxid = Some(header.zxid);
            }
            ctx.member.needs_snapshot = true;
            return SyncProgress::NeedsSnapshot;
        }
        if let Some(tag) = self.leader_tag.take() {
            ctx.member.store_history_tag(ctx.replica, tag);
        }
        SyncProgress::InProgress
    }

    /// Handles a packet that follows DIFF, TRUNC or SNAP.
    fn on_history_packet(
        &mut self,
        ctx: &mut RoleContext<'_>,
        packet: FromLeader,
    ) -> Result<SyncProgress, LeaveReason> {
        let is_observer = self.role.is_observer;
        match self.proposals.on_packet(ctx, packet, is_observer)? {
            PacketOutcome::NothingCommitted => {}
            PacketOutcome::Committed(committed) => {
                // If the role ends, the deferred proposals are dropped. None was acknowledged.
                let zxid = committed.txn.header.zxid;
                self.on_committed(ctx, committed)?;
                self.proposals.log_deferred(ctx, zxid, is_observer)?;
            }
            PacketOutcome::Unhandled(FromLeader::NewLeader { zxid, config })
                if matches!(self.stage, SyncStage::ReceivingTxns)
                    && zxid == Zxid::of_epoch(self.epoch) =>
            {
                if let Ok(config) = config.parse() {
                    ctx.on_membership_event(MembershipEvent::NewLeader {
                        config,
                        in_history: ctx.replica.logged_config(),
                        epoch: self.epoch,
                    });
                }
                let until = ctx.member.appended_zxid;
                self.stage = SyncStage::FlushingLog { until };
                self.on_flushed(ctx);
            }
            PacketOutcome::Unhandled(FromLeader::UpToDate) if self.is_synced() => {
                ctx.member.store_presumption(ctx.replica, self.ensemble);
                ctx.replica.apply_tail();
                return Ok(SyncProgress::UpToDate);
            }
            // The leader would take an answer for the acknowledgement of NEWLEADER. Apache's
            // learners do not answer pings before UPTODATE either.
            PacketOutcome::Unhandled(FromLeader::Ping { ensemble, .. }) => {
                self.ensemble = ensemble;
                if ensemble == EnsembleKind::ProvedOurs {
                    ctx.member.adopt_proofs(ensemble);
                }
            }
            // This is the leader's reply about a client that resumes its session. The server
            // accepts no clients while it synchronizes, so no client waits for this reply.
            PacketOutcome::Unhandled(FromLeader::Revalidated { .. }) => {}
            PacketOutcome::Unhandled(_) => return Err(LeaveReason::UnexpectedPacket),
        }
        Ok(SyncProgress::InProgress)
    }

    fn on_committed(&mut self, ctx: &mut RoleContext<'_>, committed: CommittedTxn) -> RoleResult {
        let zxid = committed.txn.header.zxid;
        // The acknowledgement of NEWLEADER also acknowledges all transactions that are committed
        // before it.
        if matches!(self.stage, SyncStage::ReceivingTxns) {
            self.proposals.remove_unacked(zxid);
        }
        let config = committed.config();
        if !self.proposals.is_in_snapshot(zxid) {
            ctx.replica.push_to_tail(committed.txn);
        }
        // A new leader sends COMMIT for its history before a quorum has it. It makes transactions
        // of its own epoch only afterwards.
        if zxid.epoch() == self.epoch {
            ctx.replica.apply_tail();
        }
        match committed.leader {
            Some(leader) => self.role.activate_config(ctx, config, leader),
            None => Ok(()),
        }
    }

    fn acknowledge_epoch(
        &mut self,
        ctx: &mut RoleContext<'_>,
        last_zxid: Zxid,
        current_epoch: Option<u32>,
    ) {
        let packet = FromLearner::AckEpoch {
            last_zxid,
            current_epoch,
        };
        self.uplink.send(ctx.replica, &packet);
    }

    /// Continues after the leader's epoch was written to the disk.
    pub(super) fn on_epoch_persisted(&mut self, ctx: &mut RoleContext<'_>) {
        match self.stage {
            SyncStage::WritingAcceptedEpoch => {
                let last_zxid = ctx.member.appended_zxid;
                let current = ctx.member.current_epoch;
                // Without a current epoch, Apache's leaders do not count the answer either.
                let current = (!ctx.member.history.is_incomplete).then_some(current);
                self.acknowledge_epoch(ctx, last_zxid, current);
                self.stage = SyncStage::AwaitingSyncMode {
                    requests_snapshot: false,
                };
            }
            SyncStage::WritingCurrentEpoch => self.acknowledge_leader(ctx),
            _ => unreachable!("a learner writes an epoch only in these two stages"),
        }
    }

    /// Continues after more transactions were written to the disk: acknowledges NEWLEADER, or the
    /// transactions that follow it.
    pub(super) fn on_flushed(&mut self, ctx: &mut RoleContext<'_>) {
        match self.stage {
            SyncStage::FlushingLog { until } if until <= ctx.member.flushed_zxid => {
                self.on_history_flushed(ctx);
            }
            // An observer repeats its acknowledgement of NEWLEADER, which only restarts the
            // leader's timeout. Apache's observer master closes the link after any other zxid
            // (`ObserverMaster.processAck`, 3.9.5).
            SyncStage::Synced if self.role.is_observer => self.send_leader_ack(ctx),
            SyncStage::Synced => self.proposals.send_acks(ctx, &mut self.uplink),
            _ => {}
        }
    }

    /// Continues after all transactions before NEWLEADER were written to the disk.
    fn on_history_flushed(&mut self, ctx: &mut RoleContext<'_>) {
        if self.epoch > ctx.member.current_epoch || ctx.member.history.is_incomplete {
            self.stage = SyncStage::WritingCurrentEpoch;
            ctx.member
                .persist_epoch(ctx.replica, EpochUpdate::Current(self.epoch));
        } else {
            self.acknowledge_leader(ctx);
        }
    }

    fn acknowledge_leader(&mut self, ctx: &mut RoleContext<'_>) {
        self.stage = SyncStage::Synced;
        self.send_leader_ack(ctx);
        self.proposals.send_acks(ctx, &mut self.uplink);
    }

    /// Sends an ACK with the first zxid of the epoch, which is not a transaction.
    fn send_leader_ack(&mut self, ctx: &mut RoleContext<'_>) {
        let zxid = Zxid::of_epoch(self.epoch);
        self.uplink.send(ctx.replica, &FromLearner::Ack { zxid });
    }

    /// Handles the end of a replacement of the state. Returns the packets that have arrived since
    /// it began.
    pub(super) fn on_reloaded(
        &mut self,
        ctx: &mut RoleContext<'_>,
    ) -> (Vec<FromLeader>, SyncProgress) {
        let SyncStage::Reloading {
            last_common_txn,
            buffered_packets,
        } = &mut self.stage
        else {
            panic!("this learner is not replacing its state");
        };
        let (last_common_txn, buffered_packets) =
            (last_common_txn.take(), core::mem::take(buffered_packets));
        (
            buffered_packets,
            self.begin_receiving_txns(ctx, last_common_txn),
        )
    }

    /// Activates the leader's membership.
    pub(super) fn activate_config(&mut self, ctx: &mut RoleContext<'_>) -> RoleResult {
        let (epoch, applied) = (self.epoch, ctx.replica.tree.last_zxid());
        ctx.on_membership_event(MembershipEvent::UpToDate { epoch, applied });
        self.role.activate_config(ctx, None, self.role.leader)?;
        ctx.member.write_config_node(ctx.replica, ctx.now);
        Ok(())
    }

    /// Acknowledges UPTODATE and begins to serve clients.
    pub(super) fn begin_serving(mut self, ctx: &mut RoleContext<'_>) -> ServingPhase {
        ctx.replica.finish_replay();
        self.proposals.drop_txns_in_snapshot();
        self.send_leader_ack(ctx);
        let Self {
            role,
            uplink,
            has_extensions,
            proposals,
            ..
        } = self;
        ServingPhase::begin(ctx, role, uplink, has_extensions, proposals)
    }

    /// Ends the role. Returns the transactions that are logged and not applied.
    pub(super) fn into_unapplied(self) -> VecDeque<UnappliedTxn> {
        self.proposals.into_unapplied()
    }
}
