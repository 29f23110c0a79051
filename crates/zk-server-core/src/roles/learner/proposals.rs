//! The transactions that a learner receives from its leader.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use bytes::Bytes;
use zk_proto::quorum::{EnsembleConfig, FromLeader, FromLearner};
use zk_proto::{Record as _, ServerId, Zxid};

use super::MasterLink;
use crate::history::unapplied_txn::UnappliedTxn;
use crate::membership::MembershipEvent;
use crate::replica::Replica;
use crate::roles::context::RoleContext;
use crate::roles::member_state::{RoleResult, is_next_zxid};
use crate::{Effect, HaltReason, LeaveReason};

/// The transactions that are received, and not yet committed or not yet acknowledged.
#[derive(Debug, Default)]
pub(super) struct PendingProposals {
    /// The last zxid in the snapshot that the leader sent. Until UPTODATE, the leader may send
    /// transactions up to it again: Apache's leader selects the transactions to forward before it
    /// determines the zxid of its snapshot (`LearnerHandler`, 3.9.5). `None` without a snapshot,
    /// and after UPTODATE.
    pub(super) snapshot_zxid: Option<Zxid>,
    /// Transactions that are proposed and not committed.
    proposed: VecDeque<UnappliedTxn>,
    /// Transactions that are logged and not acknowledged.
    unacked: VecDeque<Zxid>,
    deferred: Option<DeferredProposals>,
}

/// Proposals that follow a reconfig. A server without weight in the active membership cannot
/// lead. It logs them only after the reconfig is committed.
///
/// Otherwise a crash could leave a quorum of future voters with longer logs than all current
/// voters. Nobody could lead then: these transactions may be committed, so a current voter must not
/// truncate them. See `docs/adr/0011-memberships-in-votes.md`.
#[derive(Debug)]
struct DeferredProposals {
    reconfig_zxid: Zxid,
    proposals: Vec<(Zxid, Bytes)>,
}

/// The result of a packet.
pub(super) enum PacketOutcome {
    /// Nothing is committed.
    NothingCommitted,
    Committed(CommittedTxn),
    /// The packet does not concern transactions.
    Unhandled(FromLeader),
}

/// A transaction that the leader has committed.
pub(super) struct CommittedTxn {
    pub(super) txn: UnappliedTxn,
    /// The leader after this transaction, if it is a reconfig.
    pub(super) leader: Option<ServerId>,
}

impl CommittedTxn {
    /// The membership that the transaction activates. `None` if it is no reconfig.
    pub(super) fn config(&self) -> Option<EnsembleConfig> {
        self.leader.and_then(|_| self.txn.reconfig())
    }
}

impl PendingProposals {
    pub(super) fn len(&self) -> usize {
        self.proposed.len() + self.deferred().len()
    }

    /// The newest proposal that this server has received and not logged yet.
    pub(super) fn last_deferred(&self) -> Option<Zxid> {
        self.deferred().last().map(|&(zxid, _)| zxid)
    }

    fn deferred(&self) -> &[(Zxid, Bytes)] {
        self.deferred
            .as_ref()
            .map_or(&[], |deferred| &deferred.proposals)
    }

    /// Logs the transaction that a packet contains, or finds the one that it commits.
    pub(super) fn on_packet(
        &mut self,
        ctx: &mut RoleContext<'_>,
        packet: FromLeader,
        is_observer: bool,
    ) -> Result<PacketOutcome, LeaveReason> {
        let (txn, leader) = match packet {
            FromLeader::Proposal { zxid, record } => {
                self.on_proposal(ctx, zxid, record, is_observer)?;
                return Ok(PacketOutcome::NothingCommitted);
            }
            FromLeader::History(tag) => {
                ctx.member.store_history_tag(ctx.replica, tag);
                return Ok(PacketOutcome::NothingCommitted);
            }
            FromLeader::Commit { zxid } => (self.take_committed(ctx, zxid), None),
            FromLeader::CommitAndActivate { zxid, leader } => {
                (self.take_committed(ctx, zxid), Some(leader))
            }
            FromLeader::Inform { zxid, record } => (self.log_txn(ctx, zxid, record)?, None),
            FromLeader::InformAndActivate {
                zxid,
                leader,
                record,
            } => (self.log_txn(ctx, zxid, record)?, Some(leader)),
            packet => return Ok(PacketOutcome::Unhandled(packet)),
        };
        Ok(txn.map_or(PacketOutcome::NothingCommitted, |txn| {
            PacketOutcome::Committed(CommittedTxn { txn, leader })
        }))
    }

    fn on_proposal(
        &mut self,
        ctx: &mut RoleContext<'_>,
        zxid: Zxid,
        record: Bytes,
        is_observer: bool,
    ) -> RoleResult {
        if let Some(deferred) = &mut self.deferred {
            deferred.proposals.push((zxid, record));
            return Ok(());
        }
        let Some(txn) = self.log_txn(ctx, zxid, record)? else {
            return Ok(());
        };
        if !self.is_in_snapshot(zxid) {
            if !is_observer {
                self.unacked.push_back(zxid);
            }
            let is_reconfig = txn.reconfig().is_some();
            let active = ctx.member.membership.quorums().active();
            if is_reconfig && !active.can_lead(ctx.member.id) {
                self.deferred = Some(DeferredProposals {
                    reconfig_zxid: zxid,
                    proposals: Vec::new(),
                });
            }
        }
        self.proposed.push_back(txn);
        Ok(())
    }

    /// Logs the deferred proposals if `committed` is the reconfig for which they wait. The caller
    /// handles the commit first, so that a new membership reaches the disk before the proposals.
    pub(super) fn log_deferred(
        &mut self,
        ctx: &mut RoleContext<'_>,
        committed: Zxid,
        is_observer: bool,
    ) -> RoleResult {
        if let Some(deferred) = self
            .deferred
            .take_if(|deferred| deferred.reconfig_zxid == committed)
        {
            for (zxid, record) in deferred.proposals {
                self.on_proposal(ctx, zxid, record, is_observer)?;
            }
        }
        Ok(())
    }

    /// Appends a transaction to the log, unless the leader's snapshot contained it. Returns `None`
    /// if the proposal is invalid and the server must stop. If transactions are missing before this
    /// one, the server leaves the leader and requests a snapshot. Otherwise its history would have
    /// a hole.
    fn log_txn(
        &mut self,
        ctx: &mut RoleContext<'_>,
        zxid: Zxid,
        record: Bytes,
    ) -> Result<Option<UnappliedTxn>, LeaveReason> {
        let txn = UnappliedTxn::decode(record.clone());
        let Some(txn) = txn.ok().filter(|txn| txn.header.zxid == zxid) else {
            halt(ctx.replica, HaltReason::BadProposal { zxid });
            return Ok(None);
        };
        if self.is_in_snapshot(zxid) {
            return Ok(Some(txn));
        }
        let after = ctx.member.appended_zxid;
        if !is_next_zxid(after, zxid) {
            ctx.member.needs_snapshot = true;
            return Err(LeaveReason::ZxidGap { after, seen: zxid });
        }
        // The membership must be on disk before this server acknowledges the reconfig.
        ctx.on_membership_event(match txn.reconfig() {
            Some(config) => MembershipEvent::ReconfigLogged(config),
            None => MembershipEvent::TxnLogged(zxid),
        });
        ctx.member.append_to_log(ctx.replica, zxid, record);
        Ok(Some(txn))
    }

    /// Takes the oldest proposal to apply it. Returns `None` if the leader commits another one.
    /// Then the server must stop.
    fn take_committed(&mut self, ctx: &mut RoleContext<'_>, zxid: Zxid) -> Option<UnappliedTxn> {
        let expected = self.proposed.front().map(|txn| txn.header.zxid);
        if expected != Some(zxid) {
            let seen = zxid;
            halt(ctx.replica, HaltReason::UnmatchedCommit { expected, seen });
            return None;
        }
        self.proposed.pop_front()
    }

    pub(super) fn is_in_snapshot(&self, zxid: Zxid) -> bool {
        self.snapshot_zxid.is_some_and(|last| zxid <= last)
    }

    /// Forgets the transactions that the snapshot contained. From now on, the leader must not
    /// repeat them.
    pub(super) fn drop_txns_in_snapshot(&mut self) {
        if let Some(last) = self.snapshot_zxid.take() {
            self.proposed.retain(|txn| txn.header.zxid > last);
        }
    }

    /// Removes a transaction from those that are not acknowledged.
    pub(super) fn remove_unacked(&mut self, zxid: Zxid) {
        self.unacked.pop_front_if(|unacked| *unacked == zxid);
    }

    /// Acknowledges the proposals that are on disk and not acknowledged yet.
    pub(super) fn send_acks(&mut self, ctx: &mut RoleContext<'_>, uplink: &mut MasterLink) {
        let flushed = ctx.member.flushed_zxid;
        let acks = uplink.buffer.encode(|out| {
            while let Some(zxid) = self.unacked.pop_front_if(|zxid| *zxid <= flushed) {
                FromLearner::Ack { zxid }.encode(out);
            }
        });
        if !acks.is_empty() {
            uplink.send_encoded(ctx.replica, acks);
        }
    }

    /// The transactions that are logged and not applied.
    pub(super) fn into_unapplied(mut self) -> VecDeque<UnappliedTxn> {
        self.drop_txns_in_snapshot();
        self.proposed
    }
}

fn halt(replica: &mut Replica, reason: HaltReason) {
    replica.effects.push(Effect::Halt(reason));
}
