//! Statistics of a member of an ensemble.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use zk_proto::quorum::ServerState;

use super::{Distribution, KeyedDistributions, LearnerStatsRegistry, SizeStats, to_millis};

/// Statistics of a member of an ensemble.
#[derive(Debug, Default)]
pub(crate) struct QuorumStats {
    /// Number of elections that this server has started.
    pub(crate) elections_started: AtomicU64,
    /// Duration of the elections, in ms.
    pub(crate) election_time: Distribution,
    /// Time of the last change of role, in ms since the server's start.
    pub(crate) role_since_ms: AtomicU64,
    /// Sizes of the proposals since this server became the leader.
    pub(crate) proposal_sizes: SizeStats,
    pub(crate) proposals: AtomicU64,
    /// Number of snapshots sent to learners.
    pub(crate) snapshots_sent: AtomicU64,
    /// Number of proposals and commits received from the leader.
    pub(crate) proposals_received: AtomicU64,
    pub(crate) commits_received: AtomicU64,
    /// Number of sessions that learners have sent to this server for revalidation.
    pub(crate) revalidations: AtomicU64,
    /// Number of transactions committed while this server led.
    pub(crate) commits: AtomicU64,
    /// Time from making a transaction to its commit, while this server leads.
    pub(crate) quorum_ack_latency: Distribution,
    /// Times from the leader's timestamp in a transaction: until it arrives at this follower, until
    /// it is on this server's disk, and until this learner applies it. On a learner, they depend on
    /// the clocks of two servers.
    pub(crate) proposal_latency: Distribution,
    pub(crate) ack_creation_latency: Distribution,
    pub(crate) commit_propagation_latency: Distribution,
    /// Time from making a transaction until this leader has a server's ACK, by server id.
    pub(crate) ack_latency: KeyedDistributions,
    /// The packets that wait for a learner, and the time until they are written, by server id.
    pub(crate) learner_queue_size: KeyedDistributions,
    pub(crate) learner_queue_time: KeyedDistributions,
    pub(crate) learner_links: LearnerStatsRegistry,
    is_role_established: AtomicBool,
    /// Time at which this server last lost its leader or its quorum, in ms since its start.
    unavailable_since_ms: AtomicU64,
    /// Time from that loss until the server works in a role again. The second value contains only
    /// the cases in which the server then leads.
    pub(crate) unavailable_time: Distribution,
    pub(crate) leader_unavailable_time: Distribution,
    /// Time from finding a leader until this server has the leader's history.
    pub(crate) follower_sync_time: Distribution,
    pub(crate) observer_sync_time: Distribution,
}

impl QuorumStats {
    /// Records a change of role.
    pub(crate) fn on_role_changed(&self, role: ServerState, now: Duration) {
        let now_ms = to_millis(now);
        let since_ms = self.role_since_ms.swap(now_ms, Relaxed);
        match role {
            ServerState::Looking => {
                self.elections_started.fetch_add(1, Relaxed);
                if self.is_role_established.swap(false, Relaxed) {
                    self.unavailable_since_ms.store(now_ms, Relaxed);
                }
            }
            ServerState::Leading | ServerState::Following | ServerState::Observing => {
                self.election_time.add(now_ms.saturating_sub(since_ms));
            }
        }
        if role == ServerState::Leading {
            self.proposal_sizes.reset();
        }
    }

    /// Records that the server works in its role: it has a quorum or a leader, and the history is
    /// synchronized.
    pub(crate) fn on_role_established(&self, role: ServerState, now: Duration) {
        if self.is_role_established.swap(true, Relaxed) {
            return;
        }
        let now_ms = to_millis(now);
        let since = |since_ms: &AtomicU64| now_ms.saturating_sub(since_ms.load(Relaxed));
        let unavailable = since(&self.unavailable_since_ms);
        self.unavailable_time.add(unavailable);
        match role {
            ServerState::Leading => self.leader_unavailable_time.add(unavailable),
            ServerState::Following => self.follower_sync_time.add(since(&self.role_since_ms)),
            ServerState::Observing => self.observer_sync_time.add(since(&self.role_since_ms)),
            ServerState::Looking => {}
        }
    }

    /// Records a proposal of this leader.
    pub(crate) fn on_proposal(&self, bytes: usize) {
        self.proposals.fetch_add(1, Relaxed);
        self.proposal_sizes.add(bytes, bytes, bytes);
    }
}
