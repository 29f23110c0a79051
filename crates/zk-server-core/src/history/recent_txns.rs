//! The last applied transactions. The server sends them to learners that are only a little behind.

use alloc::collections::VecDeque;

use bytes::Bytes;
use zk_proto::Zxid;

/// The limit that applies instead of the others while the oldest transaction is not flushed.
const UNFLUSHED_BYTES_MAX: usize = 16 << 20;

/// The last part of the history without a gap, up to the last applied transaction.
#[derive(Debug, Clone)]
pub(crate) struct RecentTxns {
    txns: VecDeque<(Zxid, Bytes)>,
    txns_max: usize,
    bytes: usize,
    bytes_max: usize,
    /// Learners cannot receive later transactions from the log, so they stay longer.
    pub(crate) flushed_zxid: Option<Zxid>,
}

impl RecentTxns {
    /// Creates an empty history that keeps up to `txns_max` transactions (`commitLogCount`).
    pub(crate) fn new(txns_max: usize, bytes_max: usize) -> Self {
        Self {
            txns: VecDeque::new(),
            txns_max,
            bytes: 0,
            bytes_max,
            flushed_zxid: None,
        }
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds a transaction that was applied.
    pub(crate) fn push(&mut self, zxid: Zxid, record: &Bytes) {
        if self.txns_max == 0 {
            return;
        }
        self.bytes += record.len();
        self.txns.push_back((zxid, record.clone()));
        while self.is_too_long() {
            if let Some((_, record)) = self.txns.pop_front() {
                self.bytes -= record.len();
            }
        }
    }

    fn is_too_long(&self) -> bool {
        let exceeds = |bytes_max| self.bytes > bytes_max && self.txns.len() > 1;
        if self.flushed_zxid.is_none() || self.first_zxid() <= self.flushed_zxid {
            self.txns.len() > self.txns_max || exceeds(self.bytes_max)
        } else {
            exceeds(UNFLUSHED_BYTES_MAX)
        }
    }

    /// Forgets everything, because the history has been replaced.
    pub(crate) fn clear(&mut self) {
        self.txns.clear();
        self.bytes = 0;
    }

    pub(crate) fn first_zxid(&self) -> Option<Zxid> {
        self.txns.front().map(|&(zxid, _)| zxid)
    }

    /// The record of this transaction, if it is still in memory.
    pub(crate) fn get(&self, zxid: Zxid) -> Option<&Bytes> {
        let at = self.txns.binary_search_by_key(&zxid, |&(zxid, _)| zxid);
        Some(&self.txns.get(at.ok()?)?.1)
    }

    /// The newest transaction in memory before `zxid`.
    pub(crate) fn last_before(&self, zxid: Zxid) -> Option<Zxid> {
        let at = self.txns.partition_point(|&(before, _)| before < zxid);
        let (before, _) = self.txns.get(at.checked_sub(1)?)?;
        Some(*before)
    }

    /// Whether all transactions after `zxid` are in memory. `last` is the last applied transaction.
    pub(crate) fn has_all_after(&self, zxid: Zxid, last: Zxid) -> bool {
        zxid >= last || self.first_zxid().is_some_and(|first| first <= zxid.next())
    }

    /// The transactions after `zxid`, oldest first.
    pub(crate) fn txns_after(&self, zxid: Zxid) -> impl Iterator<Item = &(Zxid, Bytes)> {
        let at = self.txns.partition_point(|&(before, _)| before <= zxid);
        self.txns.range(at..)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;

    fn zxids(recent: &RecentTxns, after: i64) -> Vec<i64> {
        recent
            .txns_after(Zxid(after))
            .map(|(zxid, _)| zxid.0)
            .collect()
    }

    #[test]
    fn the_oldest_transactions_are_dropped_first() {
        let mut recent = RecentTxns::new(3, usize::MAX);
        for zxid in [1, 2, 5, 6] {
            recent.push(Zxid(zxid), &Bytes::new());
        }
        assert_eq!(zxids(&recent, 0), [2, 5, 6]);
        assert_eq!(zxids(&recent, 4), [5, 6]);
        assert_eq!(zxids(&recent, 6), []);
        assert_eq!(recent.first_zxid(), Some(Zxid(2)));
        assert_eq!(recent.last_before(Zxid(5)), Some(Zxid(2)));
        assert_eq!(recent.last_before(Zxid(2)), None);
        assert!(recent.get(Zxid(5)).is_some() && recent.get(Zxid(4)).is_none());
    }

    #[test]
    fn transactions_that_are_not_in_memory_are_reported_as_missing() {
        let mut recent = RecentTxns::new(2, usize::MAX);
        assert!(recent.has_all_after(Zxid(3), Zxid(3)), "nothing is missing");
        assert!(
            !recent.has_all_after(Zxid(2), Zxid(3)),
            "transaction 3 is missing"
        );
        for zxid in [1, 2, 3] {
            recent.push(Zxid(zxid), &Bytes::new());
        }
        assert!(recent.has_all_after(Zxid(1), Zxid(3)));
        assert!(
            !recent.has_all_after(Zxid(0), Zxid(3)),
            "transaction 1 is missing"
        );
    }

    #[test]
    fn memory_is_bounded() {
        let mut recent = RecentTxns::new(1_000, 100);
        let record = Bytes::from(alloc::vec![0; 25]);
        for zxid in 1..=10 {
            recent.push(Zxid(zxid), &record);
        }
        assert_eq!(zxids(&recent, 0), [7, 8, 9, 10]);
        recent.flushed_zxid = Some(Zxid(6));
        recent.push(Zxid(11), &record);
        assert_eq!(recent.first_zxid(), Some(Zxid(7)), "the log lacks it");
    }

    #[test]
    fn nothing_is_kept_with_a_limit_of_zero() {
        let mut recent = RecentTxns::new(0, usize::MAX);
        recent.push(Zxid(1), &Bytes::new());
        assert_eq!(recent.first_zxid(), None);
    }
}
