//! The argument that all handlers of a leader and of a learner take.

use zk_proto::ServerId;
use zk_proto::quorum::EnsembleKind;

use super::member_state::MemberState;
use super::sync::push_effect;
use crate::membership::MembershipEvent;
use crate::replica::Replica;
use crate::{InputTime, QuorumEffect};

/// The parts of the server that a leader or a learner works with, and the time of the input.
pub(crate) struct RoleContext<'a> {
    pub(crate) member: &'a mut MemberState,
    pub(crate) replica: &'a mut Replica,
    pub(crate) now: InputTime,
}

impl<'a> RoleContext<'a> {
    pub(crate) const fn new(
        member: &'a mut MemberState,
        replica: &'a mut Replica,
        now: InputTime,
    ) -> Self {
        Self {
            member,
            replica,
            now,
        }
    }

    /// Whether the clients of the previous role can continue under one of our leaders in `epoch`.
    /// `master` is the server that receives their writes first.
    pub(super) fn can_keep_clients(&self, epoch: u32, master: ServerId) -> bool {
        match self.replica.leader_change {
            None => true,
            Some(change) if change.epoch == epoch => change.master == Some(master),
            // Apache's server may have led in between. It does not record resumed sessions.
            Some(change) => {
                change.epoch + 1 == epoch || self.member.ensemble_kind() == EnsembleKind::ProvedOurs
            }
        }
    }

    /// Stores a leader's knowledge of the kinds of the members.
    pub(super) fn store_own_presumption(&mut self) {
        let ensemble = self.member.ensemble_kind();
        self.member.store_presumption(self.replica, ensemble);
    }

    pub(super) fn on_membership_event(&mut self, event: MembershipEvent<'_>) {
        self.member.on_membership_event(self.replica, event);
    }

    pub(super) fn push_effect(&mut self, effect: QuorumEffect) {
        push_effect(self.replica, effect);
    }
}
