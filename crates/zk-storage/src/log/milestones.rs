//! Facts about the history that the logs cannot show. The [flushed mark](super::flushed_mark)
//! stores them, so they cost no write of their own.
//!
//! ```text
//! milestones = long committed, long gapless after, int n, long epoch end[n],
//!              bool has header, the header of the received snapshot's transaction
//! ```

use zk_proto::{DecodeError, Reader, Record as _, TxnHeader, Writer, Zxid};

/// Only this many of the newest epoch ends are stored. They must fit into one sector.
const EPOCH_ENDS_MAX: usize = 48;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct HistoryMilestones {
    /// All transactions up to this one are committed. Later ones may be committed too.
    pub(crate) committed_zxid: Zxid,
    /// The logs skip no zxid after this one. Only Apache's server skips zxids, so a later gap is a
    /// loss, even if the digest matches: the digest covers no sessions.
    pub(crate) gapless_after: Zxid,
    /// The last transactions before changes of the epoch, oldest first. The first transaction of an
    /// epoch can follow any zxid, so the logs alone do not show that the end of an epoch is lost.
    pub(crate) epoch_ends: Vec<Zxid>,
    /// The last transaction in the leader's snapshot with which this history begins. No log
    /// contains it, and two servers need its header to confirm that their histories match.
    pub(crate) snapshot_txn: Option<TxnHeader>,
}

/// The fields of the milestones in a slot. Only version 2 has the incomplete layouts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MilestonesLayout {
    Complete,
    WithoutHeader,
    WithoutHeaderAndGaplessZxid,
}

impl MilestonesLayout {
    pub(super) const ALL: [Self; 3] = [
        Self::Complete,
        Self::WithoutHeader,
        Self::WithoutHeaderAndGaplessZxid,
    ];
}

impl HistoryMilestones {
    /// The milestones of a history about which nothing is known up to `zxid`.
    pub(super) fn unknown_until(zxid: Zxid) -> Self {
        Self {
            gapless_after: zxid,
            ..Self::default()
        }
    }

    pub(crate) fn push_epoch_end(&mut self, zxid: Zxid) {
        if self.epoch_ends.len() >= EPOCH_ENDS_MAX {
            self.epoch_ends.remove(0);
        }
        self.epoch_ends.push(zxid);
    }

    /// Removes the facts about transactions after `last`.
    pub(crate) fn truncate(&mut self, last: Zxid) {
        self.committed_zxid = if self.committed_zxid.epoch() > last.epoch() {
            // The leader of the later epoch may have dropped the end of this log.
            Zxid::ZERO
        } else {
            self.committed_zxid.min(last)
        };
        self.gapless_after = self.gapless_after.min(last);
        self.epoch_ends.retain(|&end| end < last);
        self.snapshot_txn = self.snapshot_txn.filter(|header| header.zxid <= last);
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.put_long(self.committed_zxid.0);
        out.put_long(self.gapless_after.0);
        let newest = self.epoch_ends.rchunks(EPOCH_ENDS_MAX).next();
        let newest = newest.unwrap_or_default();
        out.put_length(newest.len());
        for end in newest {
            out.put_long(end.0);
        }
        encode_optional_header(self.snapshot_txn, out);
    }

    /// `flushed_zxid` is the transaction in the same slot.
    pub(super) fn decode(
        reader: &mut Reader<'_>,
        layout: MilestonesLayout,
        flushed_zxid: Zxid,
    ) -> Result<Self, DecodeError> {
        let mut milestones = Self::unknown_until(flushed_zxid);
        milestones.committed_zxid = Zxid(reader.i64()?);
        if layout != MilestonesLayout::WithoutHeaderAndGaplessZxid {
            milestones.gapless_after = Zxid(reader.i64()?);
        }
        milestones.epoch_ends = reader.vec(size_of::<i64>(), |reader| reader.i64().map(Zxid))?;
        if layout == MilestonesLayout::Complete {
            milestones.snapshot_txn = decode_optional_header(reader)?;
        }
        Ok(milestones)
    }
}

/// Layout: bool has header, the header if there is one.
pub(crate) fn encode_optional_header(header: Option<TxnHeader>, out: &mut impl Writer) {
    out.put_bool(header.is_some());
    if let Some(header) = header {
        header.encode(out);
    }
}

pub(crate) fn decode_optional_header(
    reader: &mut Reader<'_>,
) -> Result<Option<TxnHeader>, DecodeError> {
    reader
        .bool()?
        .then(|| TxnHeader::decode(reader))
        .transpose()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_beyond_the_log_proves_only_the_transactions_of_its_own_epoch() {
        let last = Zxid(0x6_0000_0002);
        for (committed_zxid, expected) in [
            (Zxid(0x5_0000_0009), Zxid(0x5_0000_0009)),
            (Zxid(0x6_0000_0008), last),
            (Zxid(0x7_0000_0008), Zxid::ZERO),
        ] {
            let mut milestones = HistoryMilestones {
                committed_zxid,
                ..HistoryMilestones::default()
            };
            milestones.truncate(last);
            assert_eq!(milestones.committed_zxid, expected, "{committed_zxid}");
        }
    }
}
