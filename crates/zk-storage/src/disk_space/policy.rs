//! Decides which files the server deletes. This module does no I/O.

use zk_proto::Zxid;

use super::volumes::{VolumeBytes, VolumeRole};
use crate::QuarantineKind;
use crate::disk_space::purge::RetentionStart;
use crate::quarantine::CopyId;

/// Spare files take at most one part in this many of the space that would be free without them.
pub(super) const SPARE_SHARE_DIVISOR: u64 = 4;
/// More snapshots than this would make each listing of the directories slow.
pub(crate) const SPARE_SNAPSHOTS_MAX: usize = 2_000;
/// The last state of this many replaced copies does not expire, because it may have writes whose
/// loss nobody has detected.
const LASTING_REPLACED_COPIES: usize = 2;

/// The reason to delete files.
#[derive(Debug, Clone, Copy)]
pub(crate) enum SpaceNeed {
    /// The spare files must fit into their share.
    SpareShare,
    /// A write has found this volume full.
    FullVolume(VolumeRole),
    /// The obsolete history, and the replaced copies before this snapshot, have reached their age.
    Purge(RetentionStart),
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
    pub(super) copies: Vec<CopyUsage>,
    /// The obsolete snapshots with the logs that only they need, newest first.
    pub(super) snapshots: Vec<(Zxid, VolumeBytes)>,
}

/// The space of one quarantined copy.
#[derive(Debug)]
pub(super) struct CopyUsage {
    pub(super) id: CopyId,
    /// The snapshots with the logs that only they need, newest first. The first entry is the *last
    /// state*. It also has the copy's other files, and exists even if the copy has no snapshot.
    pub(super) snapshots: Vec<(Zxid, VolumeBytes)>,
}

impl CopyUsage {
    /// The deletion that leaves only the newest `kept` snapshots, unless these are all.
    fn shrink_to(&self, kept: usize) -> Option<DeletableFiles> {
        if kept >= self.snapshots.len() {
            return None;
        }
        Some(match self.snapshots.iter().take(kept).next_back() {
            Some(&(oldest_kept, _)) => DeletableFiles::CopyBefore(self.id, oldest_kept),
            None => DeletableFiles::Copy(self.id),
        })
    }
}

impl SpaceUsage {
    /// The space that is free, or that the server can free.
    pub(super) fn available(&self) -> VolumeBytes {
        let in_copies = self.spare_copies().flat_map(|(copy, _)| &copy.snapshots);
        let snapshots = in_copies.chain(&self.snapshots).map(|&(_, bytes)| bytes);
        let deletable = snapshots.chain(self.purged);
        deletable.fold(self.free, |sum, bytes| sum + bytes)
    }

    /// The unprotected copies, newest first, and whether the last state of each is *lasting*. Only
    /// a lack of space removes such a state.
    fn spare_copies(&self) -> impl Iterator<Item = (&CopyUsage, bool)> {
        let mut replaced_count = 0;
        let copies = self.copies.iter().rev();
        copies
            .filter(|copy| !copy.id.kind.is_protected())
            .map(move |copy| {
                let is_replaced = copy.id.kind == QuarantineKind::Replaced;
                replaced_count += usize::from(is_replaced);
                let is_lasting = !is_replaced || replaced_count <= LASTING_REPLACED_COPIES;
                (copy, is_lasting)
            })
    }

    fn copies_of(&self, kind: QuarantineKind) -> impl DoubleEndedIterator<Item = DeletableFiles> {
        let copies = self.copies.iter().filter(move |copy| copy.id.kind == kind);
        copies.map(|copy| DeletableFiles::Copy(copy.id))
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
    /// The files of a copy before this snapshot.
    CopyBefore(CopyId, Zxid),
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
        SpaceNeed::Purge(start) => expired_files(usage, start),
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

/// The obsolete history, and the snapshots of copies before `start`, oldest first.
fn expired_files(usage: &SpaceUsage, start: RetentionStart) -> Vec<DeletableFiles> {
    let mut deletions = vec![DeletableFiles::HistoryBefore(None)];
    for (copy, is_lasting) in usage.spare_copies() {
        let snapshots = copy.snapshots.iter();
        let unexpired = snapshots.filter(|&&(zxid, _)| !start.is_after(copy.id, zxid));
        deletions.extend(copy.shrink_to(unexpired.count().max(usize::from(is_lasting))));
    }
    deletions.reverse();
    deletions
}

/// Keeps the most valuable spare files that fit into `bytes`, and returns the others, oldest first.
///
/// Lasting states come first, because they may have writes that no other file has. The history
/// follows from its newest snapshot on, and continues through the replaced copies.
fn spare_files_beyond(usage: &SpaceUsage, bytes: VolumeBytes) -> Vec<DeletableFiles> {
    let mut budget = SpareBudget {
        bytes,
        snapshots: SPARE_SNAPSHOTS_MAX,
    };
    let mut copies = Vec::new();
    for (copy, is_lasting) in usage.spare_copies() {
        let lasting = copy.snapshots.iter().take(usize::from(is_lasting));
        copies.push((copy, budget.take_while_they_fit(lasting).len()));
    }
    let kept = budget.take_while_they_fit(&usage.snapshots);
    let mut has_room = kept.len() == usage.snapshots.len();
    let mut deletions = vec![DeletableFiles::HistoryBefore(kept.last().copied())];
    for (copy, mut kept_count) in copies {
        if has_room && copy.id.kind == QuarantineKind::Replaced {
            let rest = copy.snapshots.iter().skip(kept_count);
            kept_count += budget.take_while_they_fit(rest).len();
            has_room = kept_count == copy.snapshots.len();
        }
        deletions.extend(copy.shrink_to(kept_count));
    }
    deletions.reverse();
    deletions
}

/// The space and the number of snapshots that are left for spare files.
struct SpareBudget {
    bytes: VolumeBytes,
    snapshots: usize,
}

impl SpareBudget {
    /// Counts snapshots against the budget until one does not fit. Returns the counted ones.
    fn take_while_they_fit<'a>(
        &mut self,
        snapshots: impl IntoIterator<Item = &'a (Zxid, VolumeBytes)>,
    ) -> Vec<Zxid> {
        let mut taken = Vec::new();
        for &(zxid, bytes) in snapshots.into_iter().take(self.snapshots) {
            let Some(rest) = self.bytes.checked_sub(bytes) else {
                break;
            };
            self.bytes = rest;
            taken.push(zxid);
        }
        self.snapshots -= taken.len();
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::DeletableFiles::{CopyBefore, HistoryBefore, NextLog, PurgedFiles};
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

    /// Snapshots of 10 bytes each, from `count` down to 1.
    fn snapshots(count: i64) -> Vec<(Zxid, VolumeBytes)> {
        let bytes = VolumeBytes { data: 10, logs: 0 };
        (1..=count).rev().map(|zxid| (Zxid(zxid), bytes)).collect()
    }

    /// Each copy has one snapshot, and the history has two obsolete ones.
    fn with_free(bytes: u64) -> SpaceUsage {
        let copy = |number| CopyUsage {
            id: copy_id(number),
            snapshots: snapshots(1),
        };
        SpaceUsage {
            free: VolumeBytes {
                data: bytes,
                logs: 0,
            },
            copies: (0..6).map(copy).collect(),
            snapshots: snapshots(2),
            ..SpaceUsage::default()
        }
    }

    const fn replaced(number: u32) -> CopyId {
        CopyId {
            number,
            kind: Replaced,
        }
    }

    /// The replaced copies 1 to 4, and the history, each have this many spare snapshots.
    fn with_replaced_copies(free_bytes: u64, snapshot_count: i64) -> SpaceUsage {
        let copy = |number| CopyUsage {
            id: replaced(number),
            snapshots: snapshots(snapshot_count),
        };
        SpaceUsage {
            copies: (1..=4).map(copy).collect(),
            snapshots: snapshots(snapshot_count),
            ..with_free(free_bytes)
        }
    }

    /// The number of snapshots that stay in the copies 1 to 4, and in the history.
    fn count_kept(usage: &SpaceUsage, need: SpaceNeed) -> [i64; 5] {
        let newest = usage.snapshots[0].0.0;
        let mut kept = [newest; 5];
        for deletion in choose_deletions(usage, need) {
            let (number, oldest_kept) = match deletion {
                DeletableFiles::Copy(id) => (id.number, None),
                CopyBefore(id, zxid) => (id.number, Some(zxid)),
                HistoryBefore(zxid) => (5, zxid),
                PurgedFiles | NextLog => continue,
            };
            kept[number as usize - 1] = oldest_kept.map_or(0, |zxid| newest - zxid.0 + 1);
        }
        kept
    }

    #[test]
    fn without_space_the_oldest_history_goes_first_and_two_last_states_go_last() {
        // The spare files have 150 bytes.
        for (free_bytes, expected) in [
            (450, [3, 3, 3, 3, 3]),
            (449, [2, 3, 3, 3, 3]),
            (250, [0, 1, 3, 3, 3]),
            (170, [0, 0, 2, 3, 3]),
            (90, [0, 0, 1, 2, 3]),
            (0, [0, 0, 1, 1, 1]),
        ] {
            let usage = with_replaced_copies(free_bytes, 3);
            assert_eq!(count_kept(&usage, SpareShare), expected, "{free_bytes}");
        }
    }

    #[test]
    fn the_snapshots_of_copies_count_towards_the_limit() {
        let usage = with_replaced_copies(u64::MAX, 900);
        assert_eq!(count_kept(&usage, SpareShare), [0, 0, 200, 900, 900]);
    }

    #[test]
    fn copies_expire_like_the_history_except_for_two_last_states() {
        use RetentionStart::{InCopy, InHistory, Unknown};
        for (start, expected) in [
            (Unknown, [3, 3, 3, 3, 0]),
            (InCopy(replaced(2), Zxid(2)), [0, 2, 3, 3, 0]),
            (InCopy(replaced(4), Zxid(2)), [0, 0, 1, 2, 0]),
            (InHistory(Zxid(1)), [0, 0, 1, 1, 0]),
        ] {
            let usage = with_replaced_copies(0, 3);
            assert_eq!(count_kept(&usage, Purge(start)), expected, "{start:?}");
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
            (0, full, vec![copy(0), copy(1), history, PurgedFiles]),
            (
                0,
                FullVolume(VolumeRole::Logs),
                vec![before(1), PurgedFiles],
            ),
            (
                999,
                Purge(RetentionStart::InHistory(Zxid(3))),
                vec![history],
            ),
            (999, SpaceNeed::Copy(Replaced), vec![]),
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
