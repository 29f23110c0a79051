//! Chooses the limit of the tree from the limits in the voters' heartbeats.

use zk_proto::ServerId;
use zk_proto::quorum::Heartbeat;

use crate::TreeLimit;
use crate::replica::Replica;
use crate::roles::member::{MemberRole, QuorumPeer};

impl QuorumPeer {
    /// A leader applies the largest limit that it and a quorum can hold. Only its current followers
    /// count. Otherwise a leak could kill a small voter while the quorum depends on it.
    pub(crate) fn update_tree_limit(&self, replica: &mut Replica) {
        let memory = &mut replica.memory;
        let MemberRole::Leading(leader) = &self.role else {
            return memory.limit_tree_as_learner(&replica.tree);
        };
        let is_present = |id| id == self.state.id || leader.has_synced_learner(id);
        let planned = self.choose_limit(is_present, memory.planned_tree_bytes(), |heartbeat| {
            heartbeat.planned_tree_bytes
        });
        let reachable = self.choose_limit(is_present, memory.reachable_tree_bytes(), |heartbeat| {
            heartbeat.reachable_tree_bytes
        });
        if let (Some(planned), Some(reachable)) = (planned, reachable) {
            memory.limit_tree(&replica.tree, planned, reachable);
        }
    }

    /// Returns `None` if the present voters are no quorum.
    fn choose_limit(
        &self,
        is_present: impl Fn(ServerId) -> bool,
        own_bytes: u64,
        bytes_of: fn(&Heartbeat) -> u64,
    ) -> Option<TreeLimit> {
        let limit_of = |id: ServerId| match self.failover.detector.last_heartbeat(id) {
            _ if !is_present(id) => None,
            Some(heartbeat) if bytes_of(heartbeat) < own_bytes => Some(TreeLimit {
                bytes: bytes_of(heartbeat),
                follower: Some(id),
            }),
            // Apache's servers send no heartbeats.
            Some(_) | None => Some(TreeLimit::own(own_bytes)),
        };
        let quorums = self.state.membership.quorums();
        let has_quorum = |limit: &TreeLimit| {
            let can_hold = |id| limit_of(id).is_some_and(|other| other.bytes >= limit.bytes);
            quorums.is_joint_quorum_by(can_hold)
        };
        let limits = quorums.voters().iter().filter_map(|&id| limit_of(id));
        limits.filter(has_quorum).max_by_key(|limit| limit.bytes)
    }
}
