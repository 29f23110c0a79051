//! Compares the server's memory with its [plan](crate::MemoryPlan), and decides what has to wait.
//!
//! | Above | Waiting |
//! |---|---|
//! | the share of writes in flight | the clients' writes |
//! | half of the disk's share | the leader's packets, and connections with unanswered requests |
//! | the disk's share | the clients' writes, and the packets of all servers |
//! | the snapshots' share | the clients' writes, the leader's packets, and all commits |
//!
//! Before packets or writes wait, the disk also uses the unused share of the snapshots. So do the
//! queues to other servers. A follower with a slow disk then keeps its clients during a burst.

use core::time::Duration;

use super::{Core, CoreMode};
use crate::memory::running_snapshots::SnapshotPurpose;
use crate::roles::QuorumPeer;
use crate::{InputTime, MemoryShares, SnapshotView, TreeLimit};

/// While writes wait for a snapshot, the core checks its progress this often.
const PROGRESS_CHECK_INTERVAL: Duration = Duration::from_millis(5);
/// A member writes its whole backlog before it can vote, however much memory it has.
const DISK_BACKLOG_BYTES_MAX: usize = 256 << 20;

impl Core {
    /// The shares of the memory beside the current tree.
    pub(crate) const fn memory_shares(&self) -> &MemoryShares {
        &self.replica.memory_shares
    }

    /// The memory that running snapshots, transfers and backups retain, in bytes.
    #[must_use]
    pub const fn snapshot_retained_bytes(&self) -> usize {
        self.replica.snapshots.retained_bytes()
    }

    /// Whether a queue to another server may grow beyond `queued_bytes`.
    #[must_use]
    pub fn has_room_for_packets(&self, queued_bytes: usize) -> bool {
        queued_bytes <= self.memory_shares().peer_bytes()
            || self.borrowed_bytes(queued_bytes) <= self.snapshot_bytes_max()
    }

    /// The limit for the memory of all clients, while `queued_bytes` wait for other servers.
    #[must_use]
    pub fn client_bytes_max(&self, queued_bytes: usize) -> usize {
        self.memory_shares()
            .client_bytes(self.borrowed_bytes(queued_bytes))
    }

    /// Whether the tree waits for a snapshot, because the memory is short.
    #[must_use]
    pub const fn is_awaiting_snapshot(&self) -> bool {
        self.replica.is_awaiting_snapshot()
    }

    /// Whether the writes of this server's clients wait.
    #[must_use]
    pub const fn has_backpressure(&self) -> bool {
        self.replica.scheduler.has_backpressure()
    }

    /// Whether the caller should stop reading from connections that have unanswered requests.
    #[must_use]
    pub fn is_disk_behind(&self) -> bool {
        self.replica.unflushed.bytes() > self.memory_shares().unflushed_bytes() / 2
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
        self.has_room_for_unflushed(2 * self.replica.unflushed.bytes())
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
        let plan = &replica.config.memory;
        replica.memory_shares = plan.shares(replica.tree.memory_bytes());
        if let CoreMode::Member(member) = &self.mode {
            member.update_write_window(replica, now);
        }
        if !replica.snapshots.is_empty() {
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

    pub(super) fn on_resident_bytes(&mut self, resident_bytes: u64) {
        let replica = &mut self.replica;
        if !replica.has_tree {
            return;
        }
        // Snapshots and the disk return their memory soon.
        let temporary_bytes = replica.snapshots.old_version_bytes() + replica.unflushed.bytes();
        let lasting_bytes = resident_bytes.saturating_sub(temporary_bytes as u64);
        let plan = &replica.config.memory;
        replica.tree_bytes_max =
            plan.reachable_tree_bytes(replica.tree.memory_bytes(), lasting_bytes);
        match &self.mode {
            CoreMode::Standalone(_) => replica.tree_limit = TreeLimit::own(replica.tree_bytes_max),
            CoreMode::Member(member) => member.update_tree_limit(replica),
        }
    }

    pub(super) fn next_progress_check(&self) -> Option<Duration> {
        self.is_awaiting_snapshot()
            .then(|| self.replica.scheduler.now() + PROGRESS_CHECK_INTERVAL)
    }

    fn limit_snapshots(&mut self, now: InputTime) {
        let was_waiting = self.is_awaiting_snapshot();
        let bytes_max = self
            .snapshot_bytes_max()
            .saturating_sub(self.excess_unflushed_bytes());
        let learners = self.learners();
        // A learner syncs its disk at the end of a transfer. The leader resigns after `syncLimit`.
        let stall_max = self.member().map_or(Duration::MAX, |member| {
            member.state.settings.sync_timeout() / 2
        });
        let replica = &mut self.replica;
        let totals = replica.change_totals();
        replica.snapshots.remove_finished(&learners);
        replica.snapshots.enforce_limit(
            totals,
            bytes_max,
            stall_max,
            now.monotonic,
            &mut replica.effects,
        );
        if was_waiting && !replica.is_awaiting_snapshot() {
            // The role commits the waiting transactions at its next tick.
            replica.scheduler.pause_role();
        }
    }

    /// The used part of the snapshots' share.
    fn borrowed_bytes(&self, queued_bytes: usize) -> usize {
        let excess = queued_bytes.saturating_sub(self.memory_shares().peer_bytes());
        self.replica.snapshots.old_version_bytes() + self.excess_unflushed_bytes() + excess
    }

    fn is_disk_far_behind(&self) -> bool {
        !self.has_room_for_unflushed(self.replica.unflushed.bytes())
    }

    fn has_room_for_unflushed(&self, bytes: usize) -> bool {
        let own_share = self.memory_shares().unflushed_bytes();
        let unused = || {
            self.snapshot_bytes_max()
                .saturating_sub(self.snapshot_retained_bytes())
        };
        bytes <= own_share || bytes <= DISK_BACKLOG_BYTES_MAX.min(own_share + unused())
    }

    /// The unflushed transactions above their own share.
    fn excess_unflushed_bytes(&self) -> usize {
        let own_share = self.memory_shares().unflushed_bytes();
        self.replica.unflushed.bytes().saturating_sub(own_share)
    }

    fn snapshot_bytes_max(&self) -> usize {
        self.memory_shares().snapshot_bytes(self.retained_bytes())
    }

    fn is_quorum_behind(&self) -> bool {
        self.ensemble_config().is_some_and(|config| {
            let member_count = config.servers().len();
            self.in_flight_bytes() > self.memory_shares().in_flight_bytes(member_count)
        })
    }
}
