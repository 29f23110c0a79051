//! A new leader synchronizes the current voters before the future voters, if its history continues
//! after a reconfig that may not be committed. That is rule 1 in `membership/future_voters.rs`.

use super::{Leader, LeaderStage, LearnerStage};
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
            let membership = &ctx.member.membership;
            let is_future_voter = learner
                .server
                .is_some_and(|id| membership.is_future_voter(id));
            if !(defers_future_voters && is_future_voter) {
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
        matches!(self.stage, LeaderStage::Synchronizing)
            && member
                .membership
                .has_txns_after_proposal(member.appended_zxid)
            && !self.has_current_quorum(member, LearnerStage::NewLeaderAcked)
    }

    fn has_current_quorum(&self, member: &MemberState, stage: LearnerStage) -> bool {
        let current = member.membership.quorums().active();
        current.is_quorum_by(|id| id == member.id || self.has_reached_stage(id, stage))
    }
}
