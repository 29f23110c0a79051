//! The quota of the whole tree, `limits.treeBytes`. It applies to the sum of a request's changes.
//!
//! Locks and the consumers of a queue create small znodes before they can delete anything. So the
//! last tenth of the limit is a reserve:
//!
//! | The request adds | It may fill |
//! |---|---|
//! | nothing | any amount |
//! | only ephemerals | 90 %, or a small share of the free space |
//! | also empty containers | 97.5 % |
//! | also directories or ACLs | 95 % |
//! | other data | 90 % |
//! | a move, with at most 64 bytes more for each znode | 95 % |
//! | a move, with at most 128 bytes more for each znode | 92.5 % |
//!
//! A *move* creates znodes that outlast their session, and deletes at least as many. A job queue
//! needs one for each retry. The first retry adds a field, and later ones only lengthen the name
//! for a while, so these still fit when the first ones have used their part. Deleted ephemerals do
//! not pay for a move, or the claims of the jobs would turn the whole reserve into data.
//!
//! The share shrinks with the free space and with the session's ephemerals, so a leak leaves room
//! for other sessions (dynamic thresholds: Choudhury and Hahne, 1998).

use alloc::collections::VecDeque;

use zk_proto::{EphemeralOwner, Zxid};

/// One session may use this fraction of the free reserve.
const RESERVE_SHARES: u64 = 32;

/// By how many bytes a move may lengthen the name and the data of a znode, in each row.
const SHORT_MOVE_BYTES_MAX: i64 = 64;
const MOVE_BYTES_MAX: i64 = 128;

/// A row of the table. The last kind among the changes of a request counts.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum GrowthKind {
    #[default]
    Ephemeral,
    Container,
    /// A new znode without data and without a sequence number, or a new ACL.
    Metadata,
    /// A move that adds some data.
    Move,
    Data,
}

impl GrowthKind {
    pub(super) const fn of(owner: EphemeralOwner, is_directory: bool) -> Self {
        match owner {
            EphemeralOwner::Session(_) => Self::Ephemeral,
            EphemeralOwner::Container if is_directory => Self::Container,
            _ if is_directory => Self::Metadata,
            _ => Self::Data,
        }
    }
}

/// The changes of a request to znodes that outlast their session.
#[derive(Debug, Default)]
struct PersistentChanges {
    creates: i64,
    deletes: i64,
    /// The growth of the tree.
    bytes: i64,
    /// The growth of the names, the data and the ACLs, without the rounding of allocations.
    length: i64,
}

/// A change of one znode.
#[derive(Debug, Clone, Copy)]
pub(super) struct NodeGrowth {
    /// 1 for a create, −1 for a delete, and otherwise 0.
    pub(super) count: i64,
    /// The growth of the tree.
    pub(super) bytes: i64,
    /// The growth of the name, the data and the ACL.
    pub(super) length: i64,
    pub(super) kind: GrowthKind,
}

/// The bytes that outstanding transactions add to the tree. They are negative for deletions.
#[derive(Debug, Default)]
pub(super) struct TreeGrowth {
    request_bytes: i64,
    request_kind: GrowthKind,
    persistent: PersistentChanges,
    txns: VecDeque<(Zxid, i64)>,
    /// The sum of `txns`.
    txn_bytes: i64,
}

impl TreeGrowth {
    /// Counts a change of the current request.
    pub(super) fn record(&mut self, change: NodeGrowth) {
        self.request_bytes += change.bytes;
        if change.bytes > 0 {
            self.request_kind = self.request_kind.max(change.kind);
        }
        if change.kind != GrowthKind::Ephemeral {
            self.persistent.creates += change.count.max(0);
            self.persistent.deletes -= change.count.min(0);
            self.persistent.bytes += change.bytes;
            self.persistent.length += change.length;
        }
    }

    pub(super) const fn is_growing(&self) -> bool {
        self.request_bytes > 0 || self.is_growing_move()
    }

    const fn is_growing_move(&self) -> bool {
        let changes = &self.persistent;
        changes.creates > 0 && changes.creates <= changes.deletes && changes.bytes > 0
    }

    /// The row of the table for the current request.
    fn kind(&self) -> GrowthKind {
        let changes = &self.persistent;
        let adds_ephemerals = self.request_bytes > changes.bytes;
        if !self.is_growing_move() || adds_ephemerals {
            self.request_kind
        } else if changes.length <= changes.creates * SHORT_MOVE_BYTES_MAX {
            self.request_kind.min(GrowthKind::Metadata)
        } else if changes.length <= changes.creates * MOVE_BYTES_MAX {
            self.request_kind.min(GrowthKind::Move)
        } else {
            self.request_kind
        }
    }

    /// Whether the growth of the current request fits. `ephemerals` returns the number of its
    /// session's ephemerals, and the length of their paths.
    pub(super) fn fits(
        &self,
        tree_bytes: u64,
        limit: u64,
        ephemerals: impl FnOnce() -> (usize, usize),
    ) -> bool {
        let used = tree_bytes.saturating_add_signed(self.txn_bytes + self.request_bytes);
        let free = limit.saturating_sub(used);
        match self.kind() {
            _ if free > limit / 10 => true,
            GrowthKind::Data => false,
            GrowthKind::Move => free > limit / 40 * 3,
            GrowthKind::Metadata => free > limit / 20,
            GrowthKind::Container => free > limit / 40,
            GrowthKind::Ephemeral => {
                let (count, path_bytes) = ephemerals();
                // The znodes of a leak resemble each other.
                let session_bytes = self.request_bytes.unsigned_abs() * (count as u64 + 1);
                session_bytes + path_bytes as u64 <= free / RESERVE_SHARES
            }
        }
    }

    /// Forgets the changes of the current request.
    pub(super) fn reset_request(&mut self) {
        self.request_bytes = 0;
        self.request_kind = GrowthKind::default();
        self.persistent = PersistentChanges::default();
    }

    /// Keeps the changes of the current request until its transaction is applied.
    pub(super) fn finish_txn(&mut self, zxid: Zxid) {
        if self.request_bytes != 0 {
            self.txns.push_back((zxid, self.request_bytes));
            self.txn_bytes += self.request_bytes;
        }
        self.reset_request();
    }

    pub(super) fn on_applied(&mut self, applied: Zxid) {
        while let Some((_, bytes)) = self.txns.pop_front_if(|(zxid, _)| *zxid <= applied) {
            self.txn_bytes -= bytes;
        }
    }
}
