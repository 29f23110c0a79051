//! Counts the bytes of the transactions that wait for the disk.

use alloc::collections::VecDeque;

use zk_proto::Zxid;

#[derive(Debug, Default)]
pub(super) struct UnflushedTxns {
    /// Each transaction, with `appended_bytes` after it.
    txns: VecDeque<(Zxid, u64)>,
    appended_bytes: u64,
    flushed_bytes: u64,
}

impl UnflushedTxns {
    pub(super) fn on_append(&mut self, zxid: Zxid, bytes: usize) {
        self.appended_bytes += bytes as u64;
        self.txns.push_back((zxid, self.appended_bytes));
    }

    pub(super) fn on_flushed(&mut self, flushed: Zxid) {
        let count = self.txns.partition_point(|&(zxid, _)| zxid <= flushed);
        if let Some((_, bytes)) = self.txns.drain(..count).next_back() {
            self.flushed_bytes = bytes;
        }
    }

    pub(super) fn bytes(&self) -> usize {
        usize::try_from(self.appended_bytes - self.flushed_bytes).unwrap_or(usize::MAX)
    }

    /// The bytes of all transactions since the start.
    pub(super) const fn appended_bytes(&self) -> u64 {
        self.appended_bytes
    }
}
