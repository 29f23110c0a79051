//! Decides what has to wait, by the [account of the memory](crate::memory::MemoryState).
//!
//! | Above | Waiting |
//! |---|---|
//! | the share of writes in flight | the clients' writes |
//! | half of the disk's share | the leader's packets, and connections with unanswered requests |
//! | the disk's share | the clients' writes, and the packets of all servers |
//! | the snapshots' share | the clients' writes, the leader's packets, and all commits |

use core::time::Duration;

use super::{Core, CoreMode};
use crate::memory::SnapshotPurpose;
use crate::roles::QuorumPeer;
use crate::{InputTime, MemorySample, MemoryShares, SnapshotView};

impl Core {
    /// The shares of the memory beside the current tree.
    pub(crate) const fn memory_shares(&self) -> &MemoryShares {
        self.replica.memory.shares()
    }

    /// The memory that running snapshots, transfers and backups retain, in bytes.
    #[must_use]
    pub const fn snapshot_retained_bytes(&self) -> usize {
        self.replica.memory.snapshot_retained_bytes()
    }

    /// The resident memory that no estimate explains, in bytes. It is zero without
    /// [samples](crate::Input::MemorySampled).
    #[must_use]
    pub const fn fragmentation_bytes(&self) -> usize {
        self.replica.memory.fragmentation_bytes()
    }

    /// Whether [a shutdown](crate::Input::BeginShutdown) begins a snapshot, which the caller must
    /// finish. Otherwise the next start would replay the deletions that have fragmented the memory.
    #[must_use]
    pub fn needs_final_snapshot(&self) -> bool {
        self.replica.memory.is_fragmented() && self.serves_committed_state()
    }

    /// Whether a queue to another server may grow beyond `queued_bytes`.
    #[must_use]
    pub fn has_room_for_packets(&self, queued_bytes: usize) -> bool {
        self.replica.memory.has_room_for_packets(queued_bytes)
    }

    /// The limit for the memory of all clients, while `queued_bytes` wait for other servers.
    #[must_use]
    pub fn client_bytes_max(&self, queued_bytes: usize) -> usize {
        self.replica.memory.client_bytes_max(queued_bytes)
    }

    /// Whether the tree waits for a snapshot, because the memory is short.
    #[must_use]
    pub const fn is_awaiting_snapshot(&self) -> bool {
        self.replica.memory.is_awaiting_snapshot()
    }

    /// Like [`is_awaiting_snapshot`](Self::is_awaiting_snapshot), without the moment in which an
    /// abandoned transfer or backup ends.
    #[must_use]
    pub fn is_paced_by_snapshot(&self) -> bool {
        self.replica.memory.is_paced_by_snapshot()
    }

    /// Whether the writes of this server's clients wait.
    #[must_use]
    pub const fn has_backpressure(&self) -> bool {
        self.replica.scheduler.has_backpressure()
    }

    /// Whether the caller should stop reading from connections that have unanswered requests.
    #[must_use]
    pub fn is_disk_behind(&self) -> bool {
        self.replica.memory.is_disk_backlog_above(2)
    }

    /// Whether the caller should read the packets of learners. Otherwise they would only fill the
    /// memory.
    #[must_use]
    pub fn accepts_learner_packets(&self) -> bool {
        !self.is_disk_far_behind() && !self.has_postponed_inputs()
    }

    /// Whether the caller should read the packets of the leader.
    #[must_use]
    pub fn accepts_leader_packets(&self) -> bool {
        self.replica.memory.has_room_for_disk_backlog(2)
            && !self.is_awaiting_snapshot()
            && !self.has_postponed_inputs()
            && self.member().is_none_or(QuorumPeer::accepts_leader_packets)
    }

    /// Like [`view_between_txns`](Self::view_between_txns), for a view that lasts while the tree
    /// changes. The caller drops it after [`Effect::AbandonBackup`](crate::Effect).
    pub fn begin_backup(&mut self) -> Option<SnapshotView> {
        if !self.replica.has_consistent_tree() {
            return None;
        }
        Some(self.replica.begin_view(SnapshotPurpose::Backup))
    }

    /// Updates the shares and the decisions after an input.
    pub(super) fn update_backpressure(&mut self, now: InputTime) {
        let replica = &mut self.replica;
        let watch_bytes = replica.retained_bytes();
        replica.memory.update_shares(&replica.tree, watch_bytes);
        if let CoreMode::Member(member) = &self.mode {
            member.update_write_window(replica, now);
        }
        if replica.memory.has_snapshots() {
            self.limit_snapshots(now);
        }
        let is_needed = self.is_audit_log_behind
            || self.is_awaiting_snapshot()
            || self.is_disk_far_behind()
            || self.is_quorum_behind();
        if is_needed != self.has_backpressure() {
            self.replica.scheduler.set_backpressure(is_needed);
            self.replica.wake_txn_waiters();
        }
    }

    pub(super) fn on_memory_sampled(&mut self, now: InputTime, sample: MemorySample) {
        let replica = &mut self.replica;
        if !replica.has_tree {
            return;
        }
        let history_bytes = replica.history.recent.bytes() + replica.tail.memory_bytes();
        replica
            .memory
            .on_sample(sample, &replica.tree, history_bytes, now.monotonic);
        self.update_tree_limit();
    }

    pub(super) fn on_memory_resized(&mut self, bytes: usize) {
        self.replica.memory.resize(bytes);
        self.update_tree_limit();
    }

    fn update_tree_limit(&mut self) {
        let replica = &mut self.replica;
        match &self.mode {
            CoreMode::Standalone(_) => replica.memory.limit_tree_alone(&replica.tree),
            CoreMode::Member(member) => member.update_tree_limit(replica),
        }
    }

    fn limit_snapshots(&mut self, now: InputTime) {
        let was_waiting = self.is_awaiting_snapshot();
        let learners = self.learners();
        // A learner syncs its disk at the end of a transfer. That must not count as a stall.
        let stall_max = self.member().map_or(Duration::MAX, |member| {
            member.state.settings.sync_timeout() / 2
        });
        let replica = &mut self.replica;
        replica.memory.limit_snapshots(
            &replica.tree,
            &learners,
            stall_max,
            now.monotonic,
            &mut replica.effects,
        );
        if was_waiting && !replica.memory.is_awaiting_snapshot() {
            // The role commits the waiting transactions at its next tick.
            replica.scheduler.pause_role();
        }
    }

    fn is_disk_far_behind(&self) -> bool {
        !self.replica.memory.has_room_for_disk_backlog(1)
    }

    fn is_quorum_behind(&self) -> bool {
        self.ensemble_config().is_some_and(|config| {
            let member_count = config.servers().len();
            self.in_flight_bytes() > self.memory_shares().in_flight_bytes(member_count)
        })
    }
}
