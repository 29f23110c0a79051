//! The [tail](crate::tree::LogTail) of the log, while the server is between two leaders. A serving
//! role keeps its uncommitted proposals itself, and the tail is empty.

use alloc::borrow::Cow;

use zk_proto::quorum::EnsembleConfig;
use zk_proto::{TxnHeader, Zxid};

use super::Replica;
use crate::history::AppliedHistory;
use crate::history::unapplied_txn::UnappliedTxn;

impl Replica {
    /// Adds a logged transaction that is not known to be committed.
    pub(crate) fn push_to_tail(&mut self, txn: UnappliedTxn) {
        self.tail.push(txn);
        while self.conns.is_empty()
            && let Some(oldest) = self.tail.pop_excess(self.memory.shares().tail_bytes())
        {
            if self.is_awaiting_leader() {
                self.forget_clients();
            }
            self.replay_txn(oldest);
        }
    }

    /// Applies the tail. It must be committed, or the server must have no clients.
    pub(crate) fn apply_tail(&mut self) {
        while let Some(txn) = self.tail.pop() {
            self.replay_txn(txn);
        }
    }

    /// The last transaction of the tail, or else of the tree.
    pub(crate) fn tail_end(&self) -> Zxid {
        let last = self.tail.last();
        last.map_or(self.tree.last_zxid(), |txn| txn.header.zxid)
    }

    /// Whether TRUNC to `target` leaves the tree as it is.
    pub(crate) fn can_truncate_tail(&self, target: Zxid) -> bool {
        let fuzzy_end = self.fuzzy_range.and_then(|fuzzy| fuzzy.snapshot_trailer());
        let is_in_tail = self.tail.iter().any(|txn| txn.header.zxid == target);
        (is_in_tail || target == self.tree.last_zxid())
            && fuzzy_end.is_none_or(|(end, _)| end <= target)
    }

    /// The header of a recent transaction, or of one in the tail.
    pub(crate) fn header_of(&self, zxid: Zxid) -> Option<TxnHeader> {
        let mut headers = self.tail.iter().map(|txn| txn.header);
        let in_tail = headers.find(|header| header.zxid == zxid);
        in_tail.or_else(|| self.history.header_of(zxid))
    }

    /// The recent transactions, as they will be after the tail is applied.
    pub(crate) fn history_with_tail(&self) -> Cow<'_, AppliedHistory> {
        let mut history = Cow::Borrowed(&self.history);
        for txn in self.tail.iter() {
            history.to_mut().push(&txn.header, &txn.record);
        }
        history
    }

    /// The newest membership in the tree and the tail.
    pub(crate) fn logged_config(&self) -> Option<EnsembleConfig> {
        self.tail.last_config(&self.tree)
    }
}
