//! Decides which files the server deletes. This module does no I/O.

use zk_proto::Zxid;

use super::volumes::{VolumeBytes, VolumeRole};
use crate::QuarantineKind;
use crate::quarantine::CopyId;

/// Spare files take at most one part in this many of the space that would be free without them.
pub(super) const SPARE_SHARE_DIVISOR: u64 = 4;
/// More snapshots than this would make each listing of the directories slow.
const SPARE_SNAPSHOTS_MAX: usize = 2_000;

/// The reason to delete files.
#[derive(Debug, Clone, Copy)]
pub(crate) enum SpaceNeed {
    /// The spare files must fit into their share.
    SpareShare,
    /// A write has found this volume full.
    FullVolume(VolumeRole),
    /// The obsolete history has reached its age.
    Purge,
    /// The server will make a quarantined copy of this kind.
    Copy(QuarantineKind),
    /// The server will quarantine corrupt files. They may be those of an unfinished repair.
    Repair { is_repeated: bool },
}

/// The free space, and the files that a restart does not need.
#[derive(Debug, Default)]
pub(super) struct SpaceUsage {
    pub(super) free: VolumeBytes,
    /// The purged files whose space is not reclaimed yet, if there are any.
    pub(super) purged: Option<VolumeBytes>,
    pub(super) has_next_log: bool,
    /// The quarantined copies, oldest first.
    pub(super) copies: Vec<(CopyId, VolumeBytes)>,
    /// The obsolete snapshots with the logs that only they need, newest first.
    pub(super) snapshots: Vec<(Zxid, VolumeBytes)>,
}

impl SpaceUsage {
    /// The space that is free, or that the server can free.
    pub(super) fn available(&self) -> VolumeBytes {
        let copies = self.spare_copies().map(|(_, bytes)| bytes);
        let snapshots = self.snapshots.iter().map(|&(_, bytes)| bytes);
        let deletable = copies.chain(snapshots).chain(self.purged);
        deletable.fold(self.free, |sum, bytes| sum + bytes)
    }

    /// The unprotected copies, newest first.
    fn spare_copies(&self) -> impl Iterator<Item = (CopyId, VolumeBytes)> {
        let copies = self.copies.iter().rev().copied();
        copies.filter(|(copy, _)| !copy.kind.is_protected())
    }

    fn copies_of(&self, kind: QuarantineKind) -> impl DoubleEndedIterator<Item = DeletableFiles> {
        let copies = self
            .copies
            .iter()
            .filter(move |(copy, _)| copy.kind == kind);
        copies.map(|&(copy, _)| DeletableFiles::Copy(copy))
    }
}

/// A group of files to delete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DeletableFiles {
    /// The purged files, at once instead of chunk by chunk.
    PurgedFiles,
    /// The zeros for the next log.
    NextLog,
    Copy(CopyId),
    /// The obsolete history before this snapshot, or all of it. Its files become purged files.
    HistoryBefore(Option<Zxid>),
}

/// Returns what to delete, in order. For a full volume, this is only the least valuable group.
pub(super) fn choose_deletions(usage: &SpaceUsage, need: SpaceNeed) -> Vec<DeletableFiles> {
    let corrupt = usage.copies_of(QuarantineKind::Corrupt);
    let corrupt_max = QuarantineKind::Corrupt.copies_max();
    match need {
        SpaceNeed::SpareShare => {
            spare_files_beyond(usage, usage.available().divide(SPARE_SHARE_DIVISOR))
        }
        SpaceNeed::FullVolume(_) if usage.purged.is_some() => vec![DeletableFiles::PurgedFiles],
        SpaceNeed::FullVolume(_) if usage.has_next_log => vec![DeletableFiles::NextLog],
        SpaceNeed::FullVolume(volume) => {
            let mut deletions = spare_files_beyond(usage, VolumeBytes::unlimited_except(volume));
            deletions.push(DeletableFiles::PurgedFiles);
            deletions
        }
        SpaceNeed::Purge => vec![DeletableFiles::HistoryBefore(None)],
        SpaceNeed::Copy(QuarantineKind::Committed) => Vec::new(),
        SpaceNeed::Copy(kind) => usage
            .copies_of(kind)
            .rev()
            .skip(kind.copies_max() - 1)
            .collect(),
        // Until a repair ends, its copy may be the only one with an acknowledged write. So one slot
        // stays free after that copy, and corruption during the repair uses only this slot.
        SpaceNeed::Repair { is_repeated: false } => corrupt.rev().skip(corrupt_max - 2).collect(),
        SpaceNeed::Repair { is_repeated: true } => corrupt.skip(corrupt_max - 1).collect(),
    }
}

/// Keeps the most valuable spare files that fit into `budget`. Copies come first, because they may
/// have writes that no other file has. The newest history follows.
fn spare_files_beyond(usage: &SpaceUsage, mut budget: VolumeBytes) -> Vec<DeletableFiles> {
    let mut deletions = Vec::new();
    for (copy, bytes) in usage.spare_copies() {
        match budget.checked_sub(bytes) {
            Some(rest) => budget = rest,
            None => deletions.push(DeletableFiles::Copy(copy)),
        }
    }
    let mut oldest_kept = None;
    for &(zxid, bytes) in usage.snapshots.iter().take(SPARE_SNAPSHOTS_MAX) {
        let Some(rest) = budget.checked_sub(bytes) else {
            break;
        };
        budget = rest;
        oldest_kept = Some(zxid);
    }
    deletions.push(DeletableFiles::HistoryBefore(oldest_kept));
    deletions
}

#[cfg(test)]
mod tests {
    use super::DeletableFiles::{HistoryBefore, NextLog, PurgedFiles};
    use super::QuarantineKind::{Committed, Corrupt, Replaced, Truncated};
    use super::SpaceNeed::{FullVolume, Purge, Repair, SpareShare};
    use super::*;

    const KINDS: [QuarantineKind; 6] = [Replaced, Replaced, Corrupt, Corrupt, Corrupt, Committed];

    fn copy_id(number: u32) -> CopyId {
        CopyId {
            number,
            kind: KINDS[number as usize],
        }
    }

    /// Each copy, and each of two snapshots, has 10 bytes.
    fn with_free(bytes: u64) -> SpaceUsage {
        let on_data = |data| VolumeBytes { data, logs: 0 };
        SpaceUsage {
            free: on_data(bytes),
            copies: (0..6)
                .map(|number| (copy_id(number), on_data(10)))
                .collect(),
            snapshots: vec![(Zxid(2), on_data(10)), (Zxid(1), on_data(10))],
            ..SpaceUsage::default()
        }
    }

    #[test]
    fn each_need_deletes_the_least_valuable_files() {
        let copy = |number| DeletableFiles::Copy(copy_id(number));
        let (history, before) = (HistoryBefore(None), |zxid| HistoryBefore(Some(Zxid(zxid))));
        let full = FullVolume(VolumeRole::Data);
        for (free, need, expected) in [
            (120, SpareShare, vec![before(1)]),
            (119, SpareShare, vec![before(2)]),
            (40, SpareShare, vec![history]),
            (0, SpareShare, vec![copy(0), history]),
            (0, full, vec![copy(1), copy(0), history, PurgedFiles]),
            (
                0,
                FullVolume(VolumeRole::Logs),
                vec![before(1), PurgedFiles],
            ),
            (999, Purge, vec![history]),
            (999, SpaceNeed::Copy(Replaced), vec![copy(0)]),
            (0, SpaceNeed::Copy(Truncated), vec![]),
            (0, SpaceNeed::Copy(Committed), vec![]),
            (0, Repair { is_repeated: false }, vec![copy(3), copy(2)]),
            (0, Repair { is_repeated: true }, vec![copy(4)]),
        ] {
            let deletions = choose_deletions(&with_free(free), need);
            assert_eq!(deletions, expected, "{need:?} with {free} free bytes");
        }
        let mut usage = with_free(0);
        usage.has_next_log = true;
        assert_eq!(choose_deletions(&usage, full), [NextLog]);
        usage.purged = Some(VolumeBytes::default());
        assert_eq!(choose_deletions(&usage, full), [PurgedFiles]);
    }
}
