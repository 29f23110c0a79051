//! The leader gives the history its id, and adds its epoch to the lineage (ADR 14).
//!
//! The choice of the id is single-decree Paxos inside the phases of Zab, with the epoch as the
//! ballot. The leader proposes the most advanced id of the voters that accepted its epoch. Each
//! learner stores the id before it acknowledges NEWLEADER. The id is final once a quorum has stored
//! it. Apache's servers store no id, so they do not count.

use alloc::vec::Vec;

use zk_proto::Record as _;
use zk_proto::quorum::{EpochStart, FromLeader, HistoryStage, HistoryStatus, HistoryTag};

use super::Leader;
use crate::roles::context::RoleContext;
use crate::roles::member_state::MemberState;
use crate::roles::sync::{LearnerHandler, send_packets};
use crate::{HistoryConflict, LearnerDropReason};

impl Leader {
    /// Chooses the id, after a quorum has accepted the epoch.
    pub(super) fn choose_cluster_id(&mut self, ctx: &mut RoleContext<'_>) {
        if ctx.member.history.final_id().is_some() {
            return;
        }
        let quorums = ctx.member.membership.quorums();
        let voters = self
            .learners
            .values()
            .filter(|learner| learner.server.is_some_and(|id| quorums.is_voter(id)));
        let tags = voters.filter_map(|voter| voter.history.as_ref()?.tag.as_ref());
        let highest = tags
            .chain(&ctx.member.history.tag)
            .max_by_key(|tag| tag.stage);
        let stage = HistoryStage::Proposed(self.epoch);
        let tag = match highest.cloned() {
            Some(tag) if tag.is_final() => tag,
            Some(tag) => HistoryTag { stage, ..tag },
            None => HistoryTag::new(ctx.member.settings.unused_cluster_id, stage),
        };
        self.set_history_tag(ctx, &tag);
    }

    /// Adds this epoch to the lineage, after a quorum has acknowledged NEWLEADER. Until then,
    /// another leader can commit transactions that this one lacks. Each learner receives the
    /// lineage before any transaction of this epoch.
    pub(super) fn extend_lineage(&mut self, ctx: &mut RoleContext<'_>) {
        let mut tag = chosen_tag(ctx.member).clone();
        tag.lineage = tag.lineage.continued_by(EpochStart {
            epoch: self.epoch,
            previous_zxid: ctx.member.appended_zxid,
            nonce: ctx.member.settings.unused_cluster_id.nonce(),
        });
        self.set_history_tag(ctx, &tag);
    }

    /// Makes the id final if a quorum has stored it. The stage follows the number of voters.
    pub(super) fn finalize_cluster_id(&mut self, ctx: &mut RoleContext<'_>) {
        let tag = chosen_tag(ctx.member);
        let (me, quorums) = (ctx.member.id, ctx.member.membership.quorums());
        let has_stored = |learner: &LearnerHandler| {
            let final_id = learner.history.as_ref().map(HistoryStatus::final_id);
            let has_id = final_id.is_some_and(|id| id.is_none_or(|id| id == tag.id));
            has_id && learner.is_synced() && self.counts_in_quorum(learner)
        };
        let has_id = |id| {
            let mut learners = self.learners.values();
            id == me || learners.any(|learner| learner.server == Some(id) && has_stored(learner))
        };
        let stage = if quorums.voters().len() == 1 {
            HistoryStage::Unreplicated
        } else if quorums.is_joint_quorum_by(has_id) {
            HistoryStage::Established
        } else {
            tag.stage
        };
        if stage != tag.stage {
            let tag = HistoryTag {
                stage,
                ..tag.clone()
            };
            self.set_history_tag(ctx, &tag);
        }
    }

    /// Stores the tag, and sends it to the learners that have received an earlier one. Disconnects
    /// the learners with another id.
    fn set_history_tag(&mut self, ctx: &mut RoleContext<'_>, tag: &HistoryTag) {
        ctx.member.store_history_tag(ctx.replica, tag.clone());
        let packet = FromLeader::History(tag.clone()).to_bytes();
        let mut refused = Vec::new();
        for (&link, learner) in &mut self.learners {
            let Some(history) = &learner.history else {
                continue;
            };
            let other_id = history
                .final_id()
                .filter(|&id| tag.is_final() && id != tag.id);
            if let Some((server, theirs)) = learner.server.zip(other_id) {
                let ours = tag.id;
                refused.push((
                    link,
                    HistoryConflict::OtherHistory {
                        server,
                        theirs,
                        ours,
                    },
                ));
            } else if learner.receives_broadcast()
                && let Some(packet) = learner.buffer_during_log_read(packet.clone())
            {
                send_packets(ctx.replica, link, packet);
            }
        }
        for (link, conflict) in refused {
            self.close_link(ctx, link, LearnerDropReason::HistoryConflict(conflict));
        }
    }
}

fn chosen_tag(member: &MemberState) -> &HistoryTag {
    let tag = member.history.tag.as_ref();
    tag.expect("a leader chooses the id before Broadcast")
}
