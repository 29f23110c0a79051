//! The transactions that a server keeps in memory, and the schedule of its snapshots.

pub(crate) mod recent_txns;
pub(crate) mod snapshot_schedule;
pub(crate) mod unapplied_txn;
pub(crate) mod voter_rank;

use alloc::collections::VecDeque;

use bytes::Bytes;
use zk_proto::{Reader, Record as _, TxnHeader, Zxid};

use crate::DigestSample;
use recent_txns::RecentTxns;

/// The digest after every 128th transaction is kept, as in Apache's `DataTree`.
const DIGEST_INTERVAL: i64 = 128;
const DIGESTS_MAX: usize = 1024;

/// The newest applied transactions, and samples of the tree's digest.
#[derive(Debug, Clone)]
pub(crate) struct AppliedHistory {
    pub(crate) recent: RecentTxns,
    /// The header of the last applied transaction. `None` if the files do not contain it.
    last_txn: Option<TxnHeader>,
    digests: VecDeque<DigestSample>,
}

impl AppliedHistory {
    pub(crate) fn new(last_txn: Option<TxnHeader>, recent: RecentTxns) -> Self {
        Self {
            recent,
            last_txn,
            digests: VecDeque::new(),
        }
    }

    /// Begins again after a state that was read from disk.
    pub(crate) fn reset(&mut self, last_txn: Option<TxnHeader>) {
        self.last_txn = last_txn;
        self.recent.clear();
        self.digests.clear();
    }

    pub(crate) fn push(&mut self, header: &TxnHeader, record: &Bytes) {
        self.last_txn = Some(*header);
        self.recent.push(header.zxid, record);
    }

    /// The leader's time of the last applied transaction. 0 if it is unknown.
    pub(crate) fn last_time_ms(&self) -> u64 {
        self.last_txn
            .map_or(0, |header| header.time_ms.unsigned_abs())
    }

    /// The header of the transaction with this zxid, if it is in memory.
    pub(crate) fn header_of(&self, zxid: Zxid) -> Option<TxnHeader> {
        let last = self.last_txn.filter(|header| header.zxid == zxid);
        last.or_else(|| decode_header(self.recent.get(zxid)?))
    }

    pub(crate) fn sample_digest(&mut self, zxid: Zxid, digest: u64) {
        if zxid.0 % DIGEST_INTERVAL == 0 {
            self.digests.push_back(DigestSample { zxid, digest });
            if self.digests.len() > DIGESTS_MAX {
                self.digests.pop_front();
            }
        }
    }

    pub(crate) fn digests(&self) -> impl Iterator<Item = DigestSample> + '_ {
        self.digests.iter().copied()
    }
}

/// The header of a transaction's record.
pub(crate) fn decode_header(record: &Bytes) -> Option<TxnHeader> {
    TxnHeader::decode(&mut Reader::new(record)).ok()
}
