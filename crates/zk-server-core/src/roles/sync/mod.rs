//! Synchronization: a server sends a learner the history that the learner lacks. The leader does
//! this for its learners, and a follower does it for the observers that are connected to it.
//!
//! ```text
//! DIFF │ TRUNC │ SNAP, snapshot   PROPOSAL, COMMIT …       NEWLEADER   PROPOSAL …
//! ──── or ──── or ──────────────  committed transactions               transactions that are
//!                                 that the learner lacks               not committed yet
//! ```
//!
//! Proposals that are not committed yet come after NEWLEADER. So a COMMIT after NEWLEADER never
//! belongs to a PROPOSAL before it. In that case, Apache's learners before 3.9.3 close the link and
//! can lose transactions (ZOOKEEPER-4394).
//!
//! Once the server has chosen between DIFF, TRUNC and SNAP, it also sends all later proposals and
//! commits to the learner. So no transaction is missing between the synchronization and the
//! broadcast.

mod learner_handler;
mod plan;

use alloc::string::ToString as _;
use core::time::Duration;

use bytes::{Bytes, BytesMut};
use zk_proto::quorum::{FromLeader, HistoryStage, put_proposal};
use zk_proto::{Record as _, ServerId, TxnHeader, Zxid};

use super::context::RoleContext;
use crate::memory::SnapshotPurpose;
use crate::replica::Replica;
use crate::sequencer::TxnSequencer;
use crate::{Effect, LearnerDropReason, QuorumEffect, QuorumLink, QuorumWarning};
pub(super) use learner_handler::{LearnerHandler, LearnerStage};
use plan::{SyncPlan, choose_log_start, choose_plan};

/// The zxid of a PING of a learner that is not an answer to a ping. The zxid of a leader's ping
/// always belongs to an epoch.
pub(super) const UNSOLICITED_PING_ZXID: Zxid = Zxid::ZERO;

/// The server that waits for a confirmation (`docs/adr/0025-fast-failover.md`).
#[derive(Debug, Clone, Copy)]
pub(super) enum ConfirmationRequest {
    /// This server, which has reported the activity of its clients before this time.
    Own(Duration),
    /// The learner on this link.
    Learner(QuorumLink),
}

/// The server that synchronizes learners.
#[derive(Debug, Clone, Copy)]
pub(super) struct SyncSource<'a> {
    /// The epoch that the learners join.
    pub(super) epoch: u32,
    /// The transactions of this epoch that are not committed yet.
    pub(super) sequencer: Option<&'a TxnSequencer>,
}

impl SyncSource<'_> {
    /// Sends the transactions that the learner lacks, or a snapshot.
    pub(super) fn sync_learner(
        self,
        ctx: &mut RoleContext<'_>,
        learner: &mut LearnerHandler,
        link: QuorumLink,
    ) {
        let peer = learner.last_zxid;
        let last = ctx.replica.tail_end();
        // A crash can leave half of a DIFF, but not half of a snapshot. Without an established
        // history, nothing would keep empty servers from electing the one that has the half.
        let stage = ctx.member.history.stage();
        let is_first_copy =
            peer == Zxid::ZERO && last.counter() != 0 && stage != Some(HistoryStage::Established);
        let history = ctx.replica.history_with_tail();
        let plan = if is_first_copy || ctx.member.settings.force_snapshot_sync {
            SyncPlan::Snapshot
        } else {
            choose_plan(learner.log(), last, &history.recent)
        };
        // The learner checks with the header that it has the same transaction. A zxid with counter
        // 0 is no transaction.
        let has_header = |zxid: Zxid| zxid.counter() == 0 || ctx.replica.header_of(zxid).is_some();
        match plan {
            SyncPlan::Diff if has_header(peer) => send_diff_from_memory(ctx, learner, link, peer),
            SyncPlan::Trunc(to) if has_header(to) => send_diff_from_memory(ctx, learner, link, to),
            // The log on disk may lack the newest committed transactions. They must be in memory
            // then.
            SyncPlan::DiffFromLog
                if history.recent.has_all_after(ctx.member.flushed_zxid, last) =>
            {
                let to = last.min(ctx.member.flushed_zxid);
                learner.stage = LearnerStage::ReadingLog;
                learner.txns_from_memory = history.recent.txns_after(to).cloned().collect();
                learner.log_read_end = to;
                let snapshot_bytes = if learner.has_clients || must_delay_snapshot(ctx.replica) {
                    u64::MAX
                } else {
                    ctx.replica.tree.snapshot_bytes()
                };
                ctx.push_effect(QuorumEffect::ReadLog {
                    link,
                    after: peer,
                    to,
                    snapshot_bytes,
                });
            }
            _ => return self.send_snapshot(ctx, learner, link),
        }
        self.send_new_leader(ctx, learner, link);
    }

    /// Sends a snapshot and NEWLEADER. The snapshot must contain the tail, or it would remove
    /// acknowledged transactions from the learner. So a new leader with clients lets the learner
    /// wait: other learners may commit the tail.
    fn send_snapshot(
        self,
        ctx: &mut RoleContext<'_>,
        learner: &mut LearnerHandler,
        link: QuorumLink,
    ) {
        if must_delay_snapshot(ctx.replica) {
            learner.stage = LearnerStage::EpochAcked;
            return;
        }
        ctx.replica.apply_tail();
        send_history_tag(ctx, learner, link);
        let quorums = ctx.member.membership.quorums();
        let voter = learner.server.filter(|&id| quorums.is_voter(id));
        let view = ctx
            .replica
            .begin_view(SnapshotPurpose::Transfer { link, voter });
        let packet = FromLeader::Snap {
            zxid: view.zxid,
            last_txn: ctx.replica.header_of(view.zxid),
            active_config: ctx.member.membership.text_for_learners(),
        };
        send_packets(ctx.replica, link, packet.to_bytes());
        ctx.push_effect(QuorumEffect::SendSnapshot { link, view });
        self.send_new_leader(ctx, learner, link);
    }

    /// Sends NEWLEADER after the committed history, and then the proposals that are not committed
    /// yet. Later proposals and commits follow them. All of these are buffered while the log is
    /// read.
    fn send_new_leader(
        self,
        ctx: &mut RoleContext<'_>,
        learner: &mut LearnerHandler,
        link: QuorumLink,
    ) {
        let mut packets = BytesMut::new();
        let new_leader = FromLeader::NewLeader {
            zxid: Zxid::of_epoch(self.epoch),
            config: ctx.member.membership.latest().to_string(),
        };
        new_leader.encode(&mut packets);
        if let Some(sequencer) = self.sequencer
            && !learner.is_observer
        {
            for (zxid, record) in sequencer.unapplied_txns() {
                put_proposal(&mut packets, zxid, record);
            }
        }
        if let Some(packets) = learner.buffer_during_log_read(packets.freeze()) {
            learner.stage = LearnerStage::Syncing;
            send_packets(ctx.replica, link, packets);
        }
    }

    /// Sends a learner the transactions that were found in the log, or else a snapshot. See
    /// [`QuorumInput::LogRead`](crate::QuorumInput::LogRead).
    pub(super) fn on_log_read(
        self,
        ctx: &mut RoleContext<'_>,
        learner: &mut LearnerHandler,
        link: QuorumLink,
        has_diff: bool,
        common: Option<TxnHeader>,
    ) {
        assert_eq!(
            learner.stage,
            LearnerStage::ReadingLog,
            "this learner is not waiting for the log"
        );
        let from_memory = core::mem::take(&mut learner.txns_from_memory);
        let held = learner.take_buffered_packets();
        learner.stage = LearnerStage::Syncing;
        let start = choose_log_start(learner.log(), common.map(|header| header.zxid));
        let Some(after) = start.filter(|_| has_diff) else {
            // The snapshot contains the transactions that were buffered, or they follow it. So no
            // acknowledgement of them is due yet.
            learner.oldest_unacked = None;
            return self.send_snapshot(ctx, learner, link);
        };
        let to = learner.log_read_end;
        let last = from_memory.last().map_or(to, |&(zxid, _)| zxid);
        let common = common.filter(|header| header.zxid == after);
        let first = begin_diff(ctx, learner, link, after, common, last);
        send_packets(ctx.replica, link, first.freeze());
        ctx.push_effect(QuorumEffect::SendLog { link, after, to });
        if !from_memory.is_empty() {
            let packets = encode_txns(BytesMut::new(), from_memory.iter());
            send_packets(ctx.replica, link, packets);
        }
        for packets in held {
            send_packets(ctx.replica, link, packets);
        }
    }
}

/// Sends the recent transactions that follow `after`.
fn send_diff_from_memory(
    ctx: &mut RoleContext<'_>,
    learner: &LearnerHandler,
    link: QuorumLink,
    after: Zxid,
) {
    let common = ctx.replica.header_of(after);

    let last = ctx.replica.tail_end();
    let first = begin_diff(ctx, learner, link, after, common, last);
    let history = ctx.replica.history_with_tail();
    let packets = encode_txns(first, history.recent.txns_after(after));
    send_packets(ctx.replica, link, packets);
}

/// Sends the tag of the history. Returns the packet that precedes the transactions from `after` to
/// `last`: DIFF, or TRUNC if the learner has transactions after `after`.
fn begin_diff(
    ctx: &mut RoleContext<'_>,
    learner: &LearnerHandler,
    link: QuorumLink,
    after: Zxid,
    common: Option<TxnHeader>,
    last: Zxid,
) -> BytesMut {
    send_history_tag(ctx, learner, link);
    ctx.replica.counters.diffs_sent += 1;
    let active_config = ctx.member.membership.text_for_learners();
    let first = if after == learner.last_zxid {
        FromLeader::Diff {
            zxid: last,
            common,
            active_config,
        }
    } else {
        FromLeader::Trunc {
            zxid: after,
            common,
            active_config,
        }
    };
    let mut packet = BytesMut::new();
    first.encode(&mut packet);
    packet
}

/// Adds committed transactions to `packets`.
fn encode_txns<'a>(mut packets: BytesMut, txns: impl Iterator<Item = &'a (Zxid, Bytes)>) -> Bytes {
    for (zxid, record) in txns {
        put_proposal(&mut packets, *zxid, record);
        FromLeader::Commit { zxid: *zxid }.encode(&mut packets);
    }
    packets.freeze()
}

/// Sends the tag of the history, if the learner understands it. The tag precedes the history, so
/// that a crash never leaves a learner with transactions of an unknown id or lineage.
fn send_history_tag(ctx: &mut RoleContext<'_>, learner: &LearnerHandler, link: QuorumLink) {
    if learner.history.is_some()
        && let Some(tag) = ctx.member.history.tag.clone()
    {
        send_packets(ctx.replica, link, FromLeader::History(tag).to_bytes());
    }
}

/// Whether a snapshot would show uncommitted transactions to this server's clients.
pub(super) fn must_delay_snapshot(replica: &Replica) -> bool {
    replica.is_awaiting_leader() && !replica.tail.is_empty()
}

/// Closes the link of a learner, and reports the reason to the operator.
pub(super) fn drop_learner(
    replica: &mut Replica,
    link: QuorumLink,
    server: Option<ServerId>,
    reason: LearnerDropReason,
) {
    let warning = QuorumWarning::LearnerDropped { server, reason };
    push_effect(replica, QuorumEffect::Warn(warning));
    push_effect(replica, QuorumEffect::Close(link));
}

pub(super) fn push_effect(replica: &mut Replica, effect: QuorumEffect) {
    replica.effects.push(Effect::Quorum(effect));
}

pub(super) fn send_packets(replica: &mut Replica, link: QuorumLink, packets: Bytes) {
    push_effect(replica, QuorumEffect::Send { link, packets });
}
