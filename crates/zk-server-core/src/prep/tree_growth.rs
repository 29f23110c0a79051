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
//!
//! The share shrinks with the free space and with the session's ephemerals, so a leak leaves room
//! for other sessions (dynamic thresholds: Choudhury and Hahne, 1998).

use alloc::collections::VecDeque;

use zk_proto::{EphemeralOwner, Zxid};

/// One session may use this fraction of the free reserve.
const RESERVE_SHARES: u64 = 32;

/// A row of the table. The last kind among the changes of a request counts.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum GrowthKind {
    #[default]
    Ephemeral,
    Container,
    /// A new znode without data and without a sequence number, or a new ACL.
    Metadata,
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

/// The bytes that outstanding transactions add to the tree. They are negative for deletions.
#[derive(Debug, Default)]
pub(super) struct TreeGrowth {
    request_bytes: i64,
    request_kind: GrowthKind,
    txns: VecDeque<(Zxid, i64)>,
    /// The sum of `txns`.
    txn_bytes: i64,
}

impl TreeGrowth {
    /// Counts a change of the current request.
    pub(super) fn record(&mut self, bytes: i64, kind: GrowthKind) {
        self.request_bytes += bytes;
        if bytes > 0 {
            self.request_kind = self.request_kind.max(kind);
        }
    }

    pub(super) const fn is_growing(&self) -> bool {
        self.request_bytes > 0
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
        match self.request_kind {
            _ if free > limit / 10 => true,
            GrowthKind::Data => false,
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
