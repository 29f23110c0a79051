//! The one account of a server's memory. It compares the usage with the [plan](MemoryPlan), and
//! derives each limit.
//!
//! All parts are estimates. One figure corrects them: the
//! [fragmentation](super::fragmentation). It reduces all shares as the tree does.
//!
//! A slow disk and the queue to a slow member may use what snapshots leave of their share. A
//! follower with a slow disk then keeps its clients during a burst.

use alloc::vec::Vec;
use core::time::Duration;

use zk_proto::Zxid;

use super::fragmentation::FragmentationEstimate;
use super::running_snapshots::{ChangeTotals, RunningSnapshots, SnapshotPurpose};
use super::tree_limit::limit_for_data;
use super::unflushed_txns::UnflushedTxns;
use crate::tree::Tree;
use crate::{
    Effect, LearnerStatus, MemoryPlan, MemorySample, MemoryShares, TreeLimit, ViewId, ViewProgress,
};

/// A member writes its whole backlog before it can vote, however much memory it has.
const DISK_BACKLOG_BYTES_MAX: usize = 256 << 20;

/// If fragmentation exceeds the memory divided by this number, the server writes a snapshot when it
/// shuts down. Otherwise the next start would replay the deletions that have caused the
/// fragmentation.
const HARMLESS_FRAGMENTATION_DIVISOR: usize = 16;

#[derive(Debug)]
pub(crate) struct MemoryState {
    shares: MemoryShares,
    /// The watches, events and unfinished replies of the clients.
    watch_bytes: usize,
    fragmentation: FragmentationEstimate,
    snapshots: RunningSnapshots,
    unflushed: UnflushedTxns,
    /// The limit for writes, which a follower can lower.
    tree_limit: TreeLimit,
    /// The limit of the tree after fragmentation has lowered it. Fragmentation stops lowering it
    /// where the existing data fills all but the reserve, so that clients can still take locks.
    lowered_tree_bytes: u64,
}

/// The usage, and the limits that follow from it.
impl MemoryState {
    pub(crate) fn new(plan: &MemoryPlan, tree: &Tree) -> Self {
        Self {
            shares: plan.shares(tree.memory_bytes()),
            watch_bytes: 0,
            fragmentation: FragmentationEstimate::default(),
            snapshots: RunningSnapshots::default(),
            unflushed: UnflushedTxns::default(),
            tree_limit: TreeLimit::own(plan.tree_bytes_max()),
            lowered_tree_bytes: u64::MAX,
        }
    }

    /// Divides the memory again. Call this after each input.
    pub(crate) fn update_shares(&mut self, tree: &Tree, watch_bytes: usize) {
        let used_bytes = tree.memory_bytes() + self.fragmentation.bytes() as u64;
        self.shares.set_used_bytes(used_bytes);
        self.watch_bytes = watch_bytes;
    }

    /// Buffers whose capacity is fixed at the start keep it.
    pub(crate) fn resize(&mut self, memory_bytes: usize) {
        let plan = MemoryPlan {
            memory_bytes,
            ..*self.shares.plan()
        };
        // The next call of `update_shares` adds the usage.
        self.shares = plan.shares(0);
        self.lowered_tree_bytes = u64::MAX;
    }

    /// `history_bytes` is the memory of the recent transactions and of the tail.
    pub(crate) fn on_sample(
        &mut self,
        sample: MemorySample,
        tree: &Tree,
        history_bytes: usize,
        now: Duration,
    ) {
        let tree_bytes = usize::try_from(tree.memory_bytes()).unwrap_or(usize::MAX);
        let resident_bytes = sample
            .resident_bytes
            .saturating_sub(self.shares.plan().process_bytes())
            .saturating_sub(tree_bytes);
        let transient_bytes = sample.client_bytes
            + sample.queued_bytes
            + history_bytes
            + self.snapshots.old_version_bytes()
            + self.unflushed.bytes();
        self.fragmentation
            .on_sample(resident_bytes, transient_bytes, now);
    }

    pub(crate) const fn shares(&self) -> &MemoryShares {
        &self.shares
    }

    pub(crate) const fn fragmentation_bytes(&self) -> usize {
        self.fragmentation.bytes()
    }

    pub(crate) const fn is_fragmented(&self) -> bool {
        let memory_bytes = self.shares.plan().memory_bytes;
        self.fragmentation.bytes() > memory_bytes / HARMLESS_FRAGMENTATION_DIVISOR
    }

    /// Whether a queue to another server may grow beyond `queued_bytes`.
    pub(crate) fn has_room_for_packets(&self, queued_bytes: usize) -> bool {
        queued_bytes <= self.shares.peer_bytes()
            || self.borrowed_bytes(queued_bytes) <= self.snapshot_bytes_max()
    }

    /// The limit for the memory of all clients, while `queued_bytes` wait for other servers.
    pub(crate) fn client_bytes_max(&self, queued_bytes: usize) -> usize {
        self.shares.client_bytes(self.borrowed_bytes(queued_bytes))
    }

    /// The used part of the snapshots' share.
    fn borrowed_bytes(&self, queued_bytes: usize) -> usize {
        let excess = queued_bytes.saturating_sub(self.shares.peer_bytes());
        self.snapshots.old_version_bytes() + self.excess_unflushed_bytes() + excess
    }

    fn snapshot_bytes_max(&self) -> usize {
        self.shares.snapshot_bytes(self.watch_bytes)
    }
}

/// The limit of the tree.
impl MemoryState {
    pub(crate) const fn tree_limit(&self) -> TreeLimit {
        self.tree_limit
    }

    /// The limit in this server's plan.
    pub(crate) fn planned_tree_bytes(&self) -> u64 {
        self.shares.plan().tree_bytes_max()
    }

    /// The limit that this server can reach despite its fragmentation.
    pub(crate) fn reachable_tree_bytes(&self) -> u64 {
        let plan = self.shares.plan();
        plan.reachable_tree_bytes(self.fragmentation.bytes())
    }

    /// Sets the limit of a server that prepares writes.
    ///
    /// Fragmentation lowers the limit only until the tree is full, so locks keep the reserve. The
    /// growth of the tree never raises the limit, so a leak cannot renew that reserve.
    pub(crate) fn limit_tree(&mut self, tree: &Tree, planned: TreeLimit, reachable: TreeLimit) {
        let with_reserve = limit_for_data(tree.memory_bytes()).min(self.lowered_tree_bytes);
        self.lowered_tree_bytes = reachable.bytes.max(with_reserve);
        self.tree_limit = match self.lowered_tree_bytes < planned.bytes {
            true => TreeLimit {
                bytes: self.lowered_tree_bytes,
                ..reachable
            },
            false => planned,
        };
    }

    /// Sets the limit of a server that has no followers.
    pub(crate) fn limit_tree_alone(&mut self, tree: &Tree) {
        let planned = TreeLimit::own(self.planned_tree_bytes());
        self.limit_tree(tree, planned, TreeLimit::own(self.reachable_tree_bytes()));
    }

    /// Sets the limit after the writes of another leader. That leader may let the tree grow, so the
    /// reserve moves with the tree until this member prepares writes itself.
    pub(crate) fn limit_tree_as_learner(&mut self, tree: &Tree) {
        self.lowered_tree_bytes = u64::MAX;
        self.limit_tree_alone(tree);
    }
}

/// The transactions that wait for the disk.
impl MemoryState {
    pub(crate) fn on_append(&mut self, zxid: Zxid, bytes: usize) {
        self.unflushed.on_append(zxid, bytes);
    }

    pub(crate) fn on_flushed(&mut self, zxid: Zxid) {
        self.unflushed.on_flushed(zxid);
    }

    /// Whether the backlog exceeds the disk's own share, divided by `divisor`.
    pub(crate) fn is_disk_backlog_above(&self, divisor: usize) -> bool {
        self.unflushed.bytes() > self.shares.unflushed_bytes() / divisor
    }

    /// Whether the memory has room for `factor` times the backlog.
    pub(crate) fn has_room_for_disk_backlog(&self, factor: usize) -> bool {
        let bytes = factor * self.unflushed.bytes();
        let own_share = self.shares.unflushed_bytes();
        let unused = || {
            self.snapshot_bytes_max()
                .saturating_sub(self.snapshots.retained_bytes())
        };
        bytes <= own_share || bytes <= DISK_BACKLOG_BYTES_MAX.min(own_share + unused())
    }

    /// The unflushed transactions above their own share.
    fn excess_unflushed_bytes(&self) -> usize {
        let own_share = self.shares.unflushed_bytes();
        self.unflushed.bytes().saturating_sub(own_share)
    }
}

/// The [running snapshots](super::running_snapshots).
impl MemoryState {
    /// Counts what a view of the current tree retains, until its reader drops it.
    pub(crate) fn begin_snapshot(&mut self, purpose: SnapshotPurpose, tree: &Tree) -> ViewId {
        self.snapshots.add(purpose, self.change_totals(tree))
    }

    pub(crate) fn on_snapshot_progress(&mut self, view: ViewId, progress: ViewProgress) {
        self.snapshots.on_progress(view, progress);
    }

    /// Forgets the snapshots of a tree that storage replaces.
    pub(crate) fn on_tree_taken(&mut self, tree: &Tree, effects: &mut Vec<Effect>) {
        let has_room = tree.memory_bytes() <= self.shares.snapshot_bytes(0) as u64;
        self.snapshots.on_tree_taken(has_room, effects);
    }

    /// Decides whether writes wait. It abandons a transfer that has stalled them for `stall_max`.
    pub(crate) fn limit_snapshots(
        &mut self,
        tree: &Tree,
        learners: &[LearnerStatus],
        stall_max: Duration,
        now: Duration,
        effects: &mut Vec<Effect>,
    ) {
        let bytes_max = self
            .snapshot_bytes_max()
            .saturating_sub(self.excess_unflushed_bytes());
        let totals = self.change_totals(tree);
        self.snapshots.remove_finished(learners);
        self.snapshots
            .enforce_limit(totals, bytes_max, stall_max, now, effects);
    }

    pub(crate) const fn has_snapshots(&self) -> bool {
        !self.snapshots.is_empty()
    }

    pub(crate) const fn snapshot_retained_bytes(&self) -> usize {
        self.snapshots.retained_bytes()
    }

    /// Whether the role must apply no transaction, because snapshots retain too much memory.
    pub(crate) const fn is_awaiting_snapshot(&self) -> bool {
        self.snapshots.is_awaited()
    }

    /// Whether writes wait for a snapshot that the server does not abandon.
    pub(crate) fn is_paced_by_snapshot(&self) -> bool {
        self.snapshots.is_pacing()
    }

    /// Since when writes wait for a local snapshot that does not advance.
    pub(crate) fn local_snapshot_stalled_since(&self) -> Option<Duration> {
        self.snapshots.local_stalled_since()
    }

    const fn change_totals(&self, tree: &Tree) -> ChangeTotals {
        ChangeTotals {
            superseded_bytes: tree.superseded_bytes(),
            appended_bytes: self.unflushed.appended_bytes(),
        }
    }
}
