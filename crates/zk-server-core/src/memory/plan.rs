//! Divides the memory of a server. The tree has a fixed limit. All other shares follow the memory
//! that neither the tree nor fragmentation uses at the moment.
//!
//! ```text
//! │ process │ tree ──► │ margin │ peers, disk, recent txns │ clients ──►    ◄── snapshots │
//! ```
//!
//! This module does not know what uses the memory, or what happens at a limit.

use super::tree_limit::limit_for_data;

const MIB: usize = 1 << 20;

/// The binary, the stacks, and the buffers of a fixed size.
const PROCESS_BYTES: usize = 32 * MIB;
/// The tree gets no part of this memory.
const BASE_BYTES: usize = 64 * MIB;
const TREE_TENTHS: usize = 7;
/// The process, its fragmentation and the data of the tree leave the rest to clients and buffers.
const LASTING_PERCENT_MAX: usize = 80;
/// The tree may have this fraction of the memory, however fragmented it is.
const SMALLEST_TREE_DIVISOR: usize = 64;
/// Larger buffers would only add latency.
const PEER_BYTES_MAX: usize = 128 * MIB;
const UNFLUSHED_BYTES_MAX: usize = 128 * MIB;
const TAIL_BYTES_MAX: usize = 64 * MIB;

/// The memory of a server, and the limits that its operator has set. The default has no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryPlan {
    /// The limit of the container, or the memory of the machine.
    pub memory_bytes: usize,
    /// `limits.treeBytes`, if it is set.
    pub tree_bytes: Option<usize>,
    /// `limits.memoryBytes`, if it is set.
    pub client_bytes: Option<usize>,
    /// `limits.bytesPerPeer`, if it is set.
    pub peer_bytes: Option<usize>,
}

/// The shares of a [`MemoryPlan`] beside a tree of a certain size, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryShares {
    plan: MemoryPlan,
    /// The memory that the process, the tree and fragmentation leave.
    free_bytes: usize,
}

impl MemoryPlan {
    /// The default plan for this much memory.
    #[must_use]
    pub const fn new(memory_bytes: usize) -> Self {
        Self {
            memory_bytes,
            tree_bytes: None,
            client_bytes: None,
            peer_bytes: None,
        }
    }

    /// The limit of the [tree's memory](crate::tree::Tree::memory_bytes).
    #[must_use]
    pub fn tree_bytes_max(&self) -> u64 {
        let rest = self.memory_bytes - BASE_BYTES.min(self.memory_bytes / 2);
        let beside_clients = rest.saturating_sub(self.client_bytes.unwrap_or(0));
        let default = beside_clients.clamp(rest / 10, rest / 10 * TREE_TENTHS);
        self.tree_bytes.unwrap_or(default) as u64
    }

    /// The limit that the tree can reach beside `fragmentation_bytes`. It is lower than
    /// [`tree_bytes_max`](Self::tree_bytes_max) only if the memory would become short.
    pub(crate) fn reachable_tree_bytes(&self, fragmentation_bytes: usize) -> u64 {
        if self.tree_bytes.is_some() {
            return self.tree_bytes_max();
        }
        let lasting_max = self.memory_bytes / 100 * LASTING_PERCENT_MAX;
        let data_bytes = lasting_max
            .saturating_sub(self.process_bytes() + fragmentation_bytes)
            .max(self.memory_bytes / SMALLEST_TREE_DIVISOR);
        self.tree_bytes_max().min(limit_for_data(data_bytes as u64))
    }

    /// The shares beside `used_bytes` of the tree and of fragmentation.
    #[must_use]
    pub fn shares(&self, used_bytes: u64) -> MemoryShares {
        let mut shares = MemoryShares {
            plan: *self,
            free_bytes: 0,
        };
        shares.set_used_bytes(used_bytes);
        shares
    }

    /// The part of the memory that is not divided.
    #[must_use]
    pub fn process_bytes(&self) -> usize {
        PROCESS_BYTES.min(self.memory_bytes / 4)
    }

    /// The shares beside a full tree, for buffers whose capacity is fixed at the start.
    #[must_use]
    pub fn smallest_shares(&self) -> MemoryShares {
        self.shares(self.tree_bytes_max())
    }
}

impl Default for MemoryPlan {
    fn default() -> Self {
        Self::new(isize::MAX.unsigned_abs())
    }
}

impl MemoryShares {
    pub(crate) const fn plan(&self) -> &MemoryPlan {
        &self.plan
    }

    pub(super) fn set_used_bytes(&mut self, used_bytes: u64) {
        let used_bytes = usize::try_from(used_bytes).unwrap_or(usize::MAX);
        let rest = self.plan.memory_bytes - self.plan.process_bytes();
        // A server whose tree is too large must still serve the client that deletes znodes.
        self.free_bytes = rest
            .saturating_sub(used_bytes)
            .max(self.plan.memory_bytes / 8);
    }

    /// The packets that wait for another server. The queues of a leader share their packets.
    #[must_use]
    pub fn peer_bytes(&self) -> usize {
        let default = PEER_BYTES_MAX.min(self.free_bytes / 6);
        self.plan.peer_bytes.unwrap_or(default)
    }

    /// The unanswered writes of one member's clients. Those of all members fill a third of the
    /// leader's queue to a learner.
    pub(crate) fn in_flight_bytes(&self, member_count: usize) -> usize {
        self.peer_bytes() / 3 / member_count.max(1)
    }

    /// The transactions that wait for the disk.
    pub(crate) fn unflushed_bytes(&self) -> usize {
        UNFLUSHED_BYTES_MAX.min(self.free_bytes / 8)
    }

    /// The applied transactions that a member keeps for its learners.
    pub(crate) fn recent_bytes(&self) -> usize {
        self.unflushed_bytes() / 8
    }

    /// The [tail](crate::tree::LogTail) of a member without clients, which uses their share.
    #[must_use]
    pub fn tail_bytes(&self) -> usize {
        TAIL_BYTES_MAX.min(self.pool_bytes() / 2)
    }

    /// The requests, replies and watches of all clients, while snapshots retain `snapshot_bytes`.
    #[must_use]
    pub fn client_bytes(&self, snapshot_bytes: usize) -> usize {
        let rest = self.pool_bytes() - snapshot_bytes.min(self.snapshot_bytes(0));
        let default = rest.min(self.client_bytes_max());
        self.plan.client_bytes.unwrap_or(default)
    }

    /// The memory that snapshots may retain, while watches and events use `client_bytes`. A third
    /// of the rest stays free for requests and replies.
    pub(crate) fn snapshot_bytes(&self, client_bytes: usize) -> usize {
        (self.pool_bytes() - client_bytes.min(self.client_bytes_max())) / 3 * 2
    }

    /// Clients leave a fifth of the pool, or their watches could stop all writes during a snapshot.
    /// They also leave half of the memory, because other processes may share the machine.
    fn client_bytes_max(&self) -> usize {
        (self.pool_bytes() / 5 * 4).min(self.plan.memory_bytes / 2)
    }

    /// The memory that clients and snapshots share.
    fn pool_bytes(&self) -> usize {
        let buffers = self.peer_bytes() + self.unflushed_bytes() + self.recent_bytes();
        // The allocator's partly used pages, and the kernel's buffers.
        let margin = self.free_bytes / 16;
        // A high `limits.bytesPerPeer` must not take all memory from the clients.
        self.free_bytes - (buffers + margin).min(self.free_bytes / 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plans from 128 MiB to 64 GiB.
    fn plans() -> impl Iterator<Item = MemoryPlan> {
        (2..=1_024).map(|units| MemoryPlan::new(units * 64 * MIB))
    }

    #[test]
    fn all_shares_together_fit_into_the_memory() {
        for plan in plans() {
            for tenths in 0..=10 {
                let tree = plan.tree_bytes_max() / 10 * tenths;
                let shares = plan.shares(tree);
                let buffers =
                    shares.peer_bytes() + shares.unflushed_bytes() + shares.recent_bytes();
                for snapshots in [0, shares.snapshot_bytes(0)] {
                    let others = PROCESS_BYTES + buffers + snapshots;
                    let sum = tree + (others + shares.client_bytes(snapshots)) as u64;
                    assert!(sum < plan.memory_bytes as u64, "{shares:?}");
                }
            }
        }
    }

    #[test]
    fn fragmentation_lowers_the_limit_of_the_tree_only_if_the_memory_would_be_short() {
        for plan in plans() {
            let memory = plan.memory_bytes;
            assert_eq!(plan.reachable_tree_bytes(memory / 8), plan.tree_bytes_max());
            for fragmentation in [memory / 4, memory / 2] {
                let used = plan.reachable_tree_bytes(fragmentation) + fragmentation as u64;
                let rest = (memory - plan.process_bytes()) as u64 - used;
                assert_eq!(plan.shares(used).free_bytes as u64, rest, "{plan:?}");
            }
        }
    }

    #[test]
    fn clients_get_a_quarter_of_the_memory_beside_a_half_full_tree() {
        for plan in plans() {
            let shares = plan.shares(plan.tree_bytes_max() / 2);
            assert!(shares.client_bytes(0) >= plan.memory_bytes / 4);
        }
    }

    #[test]
    fn the_shares_are_those_of_the_sizing_guide() {
        for [memory, tree, beside_empty, beside_full] in [
            [256, 134, 112, 45],
            [1_024, 672, 512, 161],
            [8_192, 5_689, 4_096, 1_635],
        ] {
            let plan = MemoryPlan::new(memory * MIB);
            assert_eq!(plan.tree_bytes_max() >> 20, tree as u64);
            assert_eq!(plan.shares(0).client_bytes(0) / MIB, beside_empty);
            assert_eq!(plan.smallest_shares().client_bytes(0) / MIB, beside_full);
        }
    }

    #[test]
    fn snapshots_never_displace_watches() {
        let shares = MemoryPlan::new(1_024 * MIB).smallest_shares();
        for watches in (0..shares.client_bytes(0)).step_by(MIB) {
            assert!(shares.client_bytes(shares.snapshot_bytes(watches)) > watches);
        }
    }

    #[test]
    fn a_high_limit_for_clients_lowers_that_of_the_tree_and_leaves_room_for_snapshots() {
        let plan = MemoryPlan {
            client_bytes: Some(512 * MIB),
            ..MemoryPlan::new(1_024 * MIB)
        };
        assert_eq!(plan.tree_bytes_max() >> 20, 448);
        assert!(plan.smallest_shares().snapshot_bytes(512 * MIB) > 32 * MIB);
    }

    #[test]
    fn a_tree_beyond_the_memory_leaves_room_for_clients() {
        let shares = MemoryPlan::new(128 * MIB).shares(u64::MAX);
        assert!(shares.client_bytes(0) >= 8 * MIB);
    }
}
