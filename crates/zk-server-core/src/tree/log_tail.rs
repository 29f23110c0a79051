//! The end of the log that is not known to be committed (`docs/adr/0004-roles.md`).

use alloc::collections::VecDeque;

use zk_proto::Zxid;
use zk_proto::quorum::EnsembleConfig;

use super::Tree;
use crate::history::unapplied_txn::UnappliedTxn;

/// The logged transactions that follow the tree, oldest first. A leader commits or removes them.
#[derive(Debug, Default)]
pub struct LogTail {
    txns: VecDeque<UnappliedTxn>,
    bytes: usize,
}

impl LogTail {
    /// The newest membership in the history that consists of `tree` and this tail.
    #[must_use]
    pub fn last_config(&self, tree: &Tree) -> Option<EnsembleConfig> {
        self.configs(tree).max_by_key(EnsembleConfig::version)
    }

    /// The membership before the last reconfig in this tail.
    pub(crate) fn previous_config(&self, tree: &Tree) -> Option<EnsembleConfig> {
        self.configs(tree).nth_back(1)
    }

    fn configs(&self, tree: &Tree) -> impl DoubleEndedIterator<Item = EnsembleConfig> {
        let reconfigs = self.txns.iter().filter_map(UnappliedTxn::reconfig);
        tree.config().into_iter().chain(reconfigs)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &UnappliedTxn> {
        self.txns.iter()
    }

    pub(crate) fn last(&self) -> Option<&UnappliedTxn> {
        self.txns.back()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.txns.is_empty()
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.bytes + self.txns.len() * size_of::<UnappliedTxn>()
    }

    pub(crate) fn push(&mut self, txn: UnappliedTxn) {
        self.bytes += txn.record.len();
        self.txns.push_back(txn);
    }

    /// Takes the oldest transaction.
    pub(crate) fn pop(&mut self) -> Option<UnappliedTxn> {
        let txn = self.txns.pop_front()?;
        self.bytes -= txn.record.len();
        Some(txn)
    }

    /// Takes the oldest transaction if the tail needs more than `bytes_max`.
    pub(crate) fn pop_excess(&mut self, bytes_max: usize) -> Option<UnappliedTxn> {
        if self.memory_bytes() > bytes_max {
            self.pop()
        } else {
            None
        }
    }

    /// Removes the transactions after `target`.
    pub(crate) fn truncate(&mut self, target: Zxid) {
        while let Some(txn) = self.txns.pop_back_if(|txn| txn.header.zxid > target) {
            self.bytes -= txn.record.len();
        }
    }
}
