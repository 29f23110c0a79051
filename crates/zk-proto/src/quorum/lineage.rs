//! The epochs through which a history has passed (`docs/adr/0014-cluster-ids.md`).
//!
//! Two ensembles that began as copies of the same files have the same cluster id. Their lineages
//! differ from their next election on.

use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::{DecodeError, Reader, Record, Writer, Zxid};

/// The start of an epoch in which a quorum has acknowledged the leader's history. Every later
/// leader continues that history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct EpochStart {
    /// The epoch.
    pub epoch: u32,
    /// The leader's last transaction before this epoch.
    pub previous_zxid: Zxid,
    /// A random number of the leader's process. It distinguishes equal epochs of two ensembles.
    pub nonce: u64,
}

/// The newest [`EpochStart`]s of a history, in ascending order. Epochs of Apache's leaders are
/// missing. A clone shares the entries.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Lineage(Arc<[EpochStart]>);

impl EpochStart {
    const ENCODED_BYTES: usize = 20;

    /// Whether the leader began without this transaction of an earlier epoch. A zxid with counter 0
    /// is no transaction.
    fn skips(self, zxid: Zxid) -> bool {
        zxid.epoch() < self.epoch && zxid > self.previous_zxid && zxid.counter() != 0
    }
}

impl Lineage {
    /// The most entries. Each vote contains all of them.
    pub const ENTRIES_MAX: usize = 256;
    /// The most bytes on the wire.
    pub const ENCODED_BYTES_MAX: usize = 4 + Self::ENTRIES_MAX * EpochStart::ENCODED_BYTES;

    /// Returns `None` if there are too many entries, or if their epochs do not ascend.
    #[must_use]
    pub fn new(entries: Vec<EpochStart>) -> Option<Self> {
        let is_ascending = entries.is_sorted_by(|older, newer| older.epoch < newer.epoch);
        (is_ascending && entries.len() <= Self::ENTRIES_MAX).then(|| Self(entries.into()))
    }

    /// The entries, beginning with the oldest.
    #[must_use]
    pub fn entries(&self) -> &[EpochStart] {
        &self.0
    }

    /// This lineage, continued by `start`. A full lineage loses its oldest entry. Entries of the
    /// same or a later epoch are lost too: they remain if an operator removes the epoch files.
    #[must_use]
    pub fn continued_by(&self, start: EpochStart) -> Self {
        let end = self.0.partition_point(|entry| entry.epoch < start.epoch);
        let excess = (end + 1).saturating_sub(Self::ENTRIES_MAX);
        let kept = self.0.iter().take(end).skip(excess);
        Self(kept.copied().chain([start]).collect())
    }

    /// The first epoch of `other` that contradicts this lineage or the transaction `committed`.
    /// Such an epoch had another leader here, or it began without that transaction.
    pub(super) fn first_contradiction(&self, other: &Self, committed: Zxid) -> Option<u32> {
        let contradicts = |theirs: &&EpochStart| match self.entry(theirs.epoch) {
            Some(ours) => ours != *theirs,
            None => theirs.skips(committed),
        };
        other.0.iter().find(contradicts).map(|entry| entry.epoch)
    }

    fn entry(&self, epoch: u32) -> Option<&EpochStart> {
        let index = self.0.binary_search_by_key(&epoch, |entry| entry.epoch);
        self.0.get(index.ok()?)
    }
}

/// Layout: int epoch, long previous zxid, long nonce.
impl Record for EpochStart {
    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            epoch: reader.i32()?.cast_unsigned(),
            previous_zxid: Zxid(reader.i64()?),
            nonce: reader.i64()?.cast_unsigned(),
        })
    }

    fn encode(&self, out: &mut impl Writer) {
        out.put_int(self.epoch.cast_signed());
        out.put_long(self.previous_zxid.0);
        out.put_long(self.nonce.cast_signed());
    }
}

/// Layout: a vector of [`EpochStart`].
impl Record for Lineage {
    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let entries = reader.vec(EpochStart::ENCODED_BYTES, EpochStart::decode)?;
        let seen = i64::try_from(entries.len()).unwrap_or(i64::MAX);
        let what = "lineage with this number of entries";
        Self::new(entries).ok_or(DecodeError::BadValue { what, seen })
    }

    fn encode(&self, out: &mut impl Writer) {
        out.put_records(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn zxid(epoch: u32, counter: i64) -> Zxid {
        Zxid(Zxid::of_epoch(epoch).0 + counter)
    }

    fn start(epoch: u32, previous_zxid: Zxid, nonce: u64) -> EpochStart {
        EpochStart {
            epoch,
            previous_zxid,
            nonce,
        }
    }

    #[test]
    fn an_epoch_contradicts_another_leader_or_a_commit_that_it_skips() {
        let first = Lineage::default().continued_by(start(1, Zxid::ZERO, 7));
        let ours = first.continued_by(start(2, zxid(1, 5), 7));
        for (theirs, committed, expected) in [
            (first.clone(), zxid(2, 9), None),
            (ours.continued_by(start(4, zxid(2, 9), 8)), zxid(2, 9), None),
            (
                ours.continued_by(start(4, zxid(2, 8), 8)),
                zxid(2, 9),
                Some(4),
            ),
            (ours.continued_by(start(4, zxid(1, 5), 8)), zxid(2, 0), None),
            (
                first.continued_by(start(2, zxid(1, 5), 8)),
                zxid(1, 5),
                Some(2),
            ),
            (
                first.continued_by(start(3, zxid(1, 5), 8)),
                zxid(2, 1),
                Some(3),
            ),
            // An entry that both servers have says nothing about their difference.
            (ours.clone(), zxid(1, 6), None),
        ] {
            let seen = ours.first_contradiction(&theirs, committed);
            assert_eq!(seen, expected, "{theirs:?} {committed}");
        }
    }

    #[test]
    fn a_lineage_keeps_its_newest_entries_in_ascending_order() {
        let mut lineage = Lineage::default();
        for epoch in (1..=300).chain([290]) {
            lineage = lineage.continued_by(start(epoch, Zxid::ZERO, 0));
            assert!(lineage.to_bytes().len() <= Lineage::ENCODED_BYTES_MAX);
        }
        assert!(
            lineage
                .entries()
                .iter()
                .map(|entry| entry.epoch)
                .eq(45..=290)
        );
    }
}
