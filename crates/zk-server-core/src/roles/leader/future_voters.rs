//! The rules of a new leader whose history contains a reconfig that may not be committed (ADR 11).
//!
//! A *future voter* has weight only in the proposed membership. The leader may need it for a
//! quorum, but it cannot lead. So future voters must never be ahead of all current voters:
//!
//! 1. A future voter receives transactions that follow the reconfig only after a quorum of the
//!    current voters has acknowledged NEWLEADER. Every later leader has these transactions too.
//! 2. A later epoch alone does not put a future voter ahead. Only its last zxid counts.

use zk_proto::{ServerId, Zxid};

use super::{Leader, LeaderStage, LearnerHandler, LearnerStage};
use crate::roles::context::RoleContext;
use crate::roles::member_state::MemberState;

impl Leader {
    /// Synchronizes the learners that have acknowledged the epoch, as far as rule 1 allows.
    pub(super) fn sync_waiting_learners(&mut self, ctx: &mut RoleContext<'_>) {
        let defers_future_voters = self.defers_future_voters(ctx.member);
        let (now, settings) = (ctx.now.monotonic, &ctx.member.settings);
        let transfer_deadline = now + settings.transfer_timeout();
        for link in self.links_in_stage(LearnerStage::EpochAcked) {
            let learner = self.learners.get_mut(&link).expect("the link is open");
            if !(defers_future_voters && is_future_voter(ctx.member, learner)) {
                learner.deadline = transfer_deadline;
                self.sync_learner(ctx, link);
            }
        }
    }

    /// Whether future voters wait for a quorum of current voters that is still connected. During a
    /// long transfer, the future voters time out, vote again and return. The leader must not leave
    /// its role for that, or the transfer would never end.
    pub(crate) fn is_syncing_current_voters_first(&self, member: &MemberState) -> bool {
        self.defers_future_voters(member)
            && self.has_current_quorum(member, LearnerStage::EpochAcked)
    }

    /// Whether rule 1 lets the future voters wait.
    pub(super) fn defers_future_voters(&self, member: &MemberState) -> bool {
        let reconfig = member.membership.proposed_reconfig();
        matches!(self.stage, LeaderStage::Synchronizing)
            && reconfig.is_some_and(|zxid| zxid < member.appended_zxid)
            && !self.has_current_quorum(member, LearnerStage::NewLeaderAcked)
    }

    fn has_current_quorum(&self, member: &MemberState, stage: LearnerStage) -> bool {
        let current = member.membership.quorums().active();
        current.is_quorum_by(|id| id == member.id || self.has_reached_stage(id, stage))
    }
}

/// Whether a learner with this current epoch may have a committed transaction that this leader
/// lacks.
///
/// Rule 2 is safe because the leader still compares its epoch with a quorum of the current voters.
/// That covers every commit in which they took part. All other commits follow the reconfig, and the
/// leader's log has no gap from the reconfig to its end. The rule excludes a learner that has
/// activated the membership: its epoch may have begun without the current voters.
pub(super) fn is_learner_ahead(member: &MemberState, learner: &LearnerHandler, epoch: u32) -> bool {
    let last = member.appended_zxid;
    let ignores_epoch = |reconfig: Zxid| {
        is_future_voter(member, learner)
            && learner.config_version < reconfig
            && reconfig.epoch() == last.epoch()
            && reconfig.max(learner.last_zxid) <= last
    };
    (epoch, learner.last_zxid) > (member.current_epoch, last)
        && !(member.membership.proposed_reconfig()).is_some_and(ignores_epoch)
}

fn is_future_voter(member: &MemberState, learner: &LearnerHandler) -> bool {
    let quorums = member.membership.quorums();
    let cannot_lead = |id: ServerId| quorums.is_voter(id) && !quorums.active().can_lead(id);
    learner.server.is_some_and(cannot_lead)
}
