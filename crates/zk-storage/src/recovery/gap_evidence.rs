//! Tells from the names of snapshots and from the flushed mark whether the logs lack transactions.
//!
//! The first transaction of an epoch can follow any zxid, so the logs alone do not show that the
//! end of an epoch is missing. A member of Apache's server has such logs after it has received a
//! snapshot, because it keeps its older files.

use std::collections::BTreeSet;

use zk_proto::Zxid;

use crate::log::is_successor;

/// The zxids that a history is known to have reached.
#[derive(Debug, Clone, Default)]
pub struct GapEvidence {
    pub(crate) snapshots: BTreeSet<Zxid>,
    /// The last transactions of epochs, as the flushed mark has recorded them.
    pub(crate) epoch_ends: BTreeSet<Zxid>,
}

/// Whether a logged transaction directly followed the one before it in the logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TxnLink {
    /// The zxids are consecutive, or the flushed mark has recorded the end of the epoch.
    Proven,
    /// An epoch begins, and no file indicates a gap.
    Likely,
    /// A zxid is skipped, or a snapshot of the later epoch's start may have been received. Apache's
    /// server also leaves both traces without a loss.
    Doubtful,
    /// A transaction in between is known.
    Broken,
}

impl TxnLink {
    /// Whether a file indicates a gap.
    #[must_use]
    pub const fn may_be_gap(self) -> bool {
        matches!(self, Self::Doubtful | Self::Broken)
    }
}

impl GapEvidence {
    /// Judges two transactions that are neighbours in the logs. `last` is below `next`.
    #[must_use]
    pub fn link(&self, last: Zxid, next: Zxid) -> TxnLink {
        if next == last.next() {
            return TxnLink::Proven;
        }
        let between = || {
            let skipped = last.next()..next;
            let snapshots = self.snapshots.range(skipped.clone());
            snapshots.chain(self.epoch_ends.range(skipped))
        };
        if between().any(|zxid| zxid.counter() != 0) {
            TxnLink::Broken
        } else if !is_successor(last, next) {
            TxnLink::Doubtful
        } else if self.epoch_ends.contains(&last) {
            TxnLink::Proven
        } else if between().next().is_some() {
            TxnLink::Doubtful
        } else {
            TxnLink::Likely
        }
    }
}
