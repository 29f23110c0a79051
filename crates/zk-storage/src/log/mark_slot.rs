//! The bytes of one slot of the [flushed mark](super::flushed_mark), in all versions.
//!
//! ```text
//! slot         = int "ZKFL", int 3, long sequence, long log, long offset, long zxid,
//!                long inode, long born, long Adler-32 of the 56 bytes before,
//!                milestones, long Adler-32 of all bytes before, zeros
//! log          = first zxid of the log's name; without a log, the zxid of the snapshot
//! offset, zxid = end and zxid of the newest flushed transaction
//! inode, born  = identity of the file `flushed` itself while a server runs; zeros after an
//!                orderly stop
//! milestones   = see `milestones.rs`; zeros here and in their checksum mean that none are known
//! ```
//!
//! Version 2 has any [`MilestonesLayout`], so the second checksum decides, and not the version.
//! Version 1 has no inode, no birth and no milestones.

use bytes::Bytes;
use zk_proto::{Reader, Writer, Zxid};

use super::flushed_mark::FlushedMark;
use super::milestones::{HistoryMilestones, MilestonesLayout};
use crate::fs::stream::{INITIAL_CHECKSUM, extend_checksum};
use crate::recovery::format_versions::FileFormat;
use crate::{FileId, SECTOR_BYTES, names};

pub(crate) const FORMAT: FileFormat = FileFormat {
    file_name: names::FLUSHED_MARK_FILE,
    version: VERSION,
    find_unknown_version,
};

const MAGIC: i32 = i32::from_be_bytes(*b"ZKFL");
const VERSION: i32 = 3;
/// The offset of the first checksum, which all later versions keep.
const CHECKSUM_OFFSET: usize = 56;
/// Stands for "no file" in a slot.
pub(super) const NO_FILE_ID: FileId = FileId {
    inode: 0,
    created_ns: 0,
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct MarkSlot {
    pub(super) sequence: u64,
    pub(super) mark: FlushedMark,
    /// The file to which a running server wrote this slot. `None` after an orderly stop.
    pub(super) file: Option<FileId>,
    pub(super) milestones: HistoryMilestones,
}

impl MarkSlot {
    #[expect(
        clippy::cast_possible_wrap,
        reason = "lengths and sequences stay below i64::MAX, and an id is read back unchanged"
    )]
    pub(super) fn encode(&self) -> Vec<u8> {
        let FlushedMark { log, offset, zxid } = self.mark;
        let file = self.file.unwrap_or(NO_FILE_ID);
        let mut slot = Vec::with_capacity(SECTOR_BYTES);
        slot.put_int(MAGIC);
        slot.put_int(VERSION);
        slot.put_long(self.sequence as i64);
        slot.put_long(log.0);
        slot.put_long(offset as i64);
        slot.put_long(zxid.0);
        slot.put_long(file.inode as i64);
        slot.put_long(file.created_ns as i64);
        let sum = extend_checksum(INITIAL_CHECKSUM, &slot);
        slot.put_long(i64::from(sum));
        self.milestones.encode(&mut slot);
        let sum = extend_checksum(INITIAL_CHECKSUM, &slot);
        slot.put_long(i64::from(sum));
        slot.resize(SECTOR_BYTES, 0);
        slot
    }

    /// Returns `None` if the slot is blank, corrupt or of a later version.
    pub(super) fn decode(slot: &[u8]) -> Option<Self> {
        let slot = Bytes::copy_from_slice(slot);
        let mut reader = Reader::new(&slot);
        let version = read_version(&slot).filter(|version| (1..=VERSION).contains(version))?;
        let _magic_and_version = reader.i64().ok()?;
        let sequence = u64::try_from(reader.i64().ok()?).ok()?;
        let mark = FlushedMark {
            log: Zxid(reader.i64().ok()?),
            offset: u64::try_from(reader.i64().ok()?).ok()?,
            zxid: Zxid(reader.i64().ok()?),
        };
        let mut file = NO_FILE_ID;
        if version > 1 {
            file.inode = reader.i64().ok()?.cast_unsigned();
            file.created_ns = reader.i64().ok()?.cast_unsigned();
        }
        if !has_checksum_at(&slot, reader.position()) {
            return None;
        }
        let milestones_offset = reader.position() + size_of::<i64>();
        Some(Self {
            sequence,
            mark,
            file: Some(file).filter(|&file| file != NO_FILE_ID),
            milestones: decode_milestones(&slot, milestones_offset, mark.zxid)?,
        })
    }
}

fn decode_milestones(slot: &Bytes, offset: usize, flushed_zxid: Zxid) -> Option<HistoryMilestones> {
    let rest = slot.slice(offset..);
    if rest.iter().all(|&byte| byte == 0) {
        return Some(HistoryMilestones::unknown_until(flushed_zxid));
    }
    MilestonesLayout::ALL.into_iter().find_map(|layout| {
        let mut reader = Reader::new(&rest);
        let milestones = HistoryMilestones::decode(&mut reader, layout, flushed_zxid).ok()?;
        has_checksum_at(slot, offset + reader.position()).then_some(milestones)
    })
}

/// The version of a slot, if it is above ours. The slot's checksum or the other slot must confirm
/// it, because a flipped bit also changes the version.
fn find_unknown_version(content: &[u8]) -> Option<i32> {
    let later_version = |slot| read_version(slot).filter(|&version| version > VERSION);
    let (first, second) = content.split_at(content.len().min(SECTOR_BYTES));
    [(first, second), (second, first)]
        .into_iter()
        .find_map(|(slot, other)| {
            later_version(slot).filter(|&version| {
                has_checksum_at(slot, CHECKSUM_OFFSET) || later_version(other) == Some(version)
            })
        })
}

fn read_version(slot: &[u8]) -> Option<i32> {
    let version = slot.strip_prefix(&MAGIC.to_be_bytes())?.first_chunk()?;
    Some(i32::from_be_bytes(*version))
}

/// Whether the long at `offset` is the checksum of all bytes before it.
fn has_checksum_at(slot: &[u8], offset: usize) -> bool {
    slot.split_at_checked(offset).is_some_and(|(head, rest)| {
        let sum = extend_checksum(INITIAL_CHECKSUM, head);
        rest.starts_with(&i64::from(sum).to_be_bytes())
    })
}

#[cfg(test)]
mod tests {
    use zk_proto::{OpCode, SessionId, TxnHeader, Xid};

    use super::*;

    /// The slot of a running server, and the slot that its orderly stop has written.
    fn sample_slots() -> [MarkSlot; 2] {
        let stopped = MarkSlot {
            sequence: 9,
            mark: FlushedMark {
                log: Zxid(0x2_0000_0001),
                offset: 1234,
                zxid: Zxid(0x2_0000_0007),
            },
            file: None,
            milestones: HistoryMilestones {
                committed_zxid: Zxid(0x2_0000_0006),
                gapless_after: Zxid(0x1_0000_0002),
                epoch_ends: vec![Zxid(0x1_0000_000b)],
                snapshot_txn: None,
            },
        };
        let running = MarkSlot {
            sequence: 8,
            mark: stopped.mark,
            file: Some(FileId {
                inode: 21,
                created_ns: 22,
            }),
            milestones: HistoryMilestones {
                snapshot_txn: Some(TxnHeader {
                    session: SessionId(0x11),
                    cxid: Xid(0x12),
                    zxid: Zxid(0x1_0000_0009),
                    time_ms: 0x13,
                    op: OpCode::SET_DATA,
                }),
                ..stopped.milestones.clone()
            },
        };
        [running, stopped]
    }

    #[test]
    fn the_slots_match_their_golden_file() {
        let slots = sample_slots().map(|slot| slot.encode());
        FORMAT.assert_golden("flushed", &slots.concat());
    }

    #[test]
    fn each_layout_gives_all_that_it_contains() {
        type RemoveFields = fn(&mut MarkSlot);
        let layouts: [(i32, &str, RemoveFields); 6] = [
            (3, "flushed", |_| {}),
            (2, "with-header", |_| {}),
            (2, "flushed", |slot| slot.milestones.snapshot_txn = None),
            (2, "without-gapless-zxid", |slot| {
                slot.milestones.gapless_after = slot.mark.zxid;
            }),
            (2, "without-milestones", |slot| {
                slot.milestones = HistoryMilestones::unknown_until(slot.mark.zxid);
            }),
            (1, "flushed", |slot| slot.file = None),
        ];
        // Each layout also lacks the fields that the one before it lacks.
        let mut expected = sample_slots();
        for (version, name, remove_fields) in layouts {
            expected.iter_mut().for_each(remove_fields);
            let content = FORMAT.read_golden(version, name);
            let slots = Vec::from_iter(content.chunks(SECTOR_BYTES).filter_map(MarkSlot::decode));
            assert_eq!(slots, expected, "version {version}, {name}");
            assert_eq!(find_unknown_version(&content), None);
        }
    }

    #[test]
    fn no_flipped_bit_turns_a_slot_of_version_2_into_another_layout() {
        for name in ["with-header", "flushed", "without-gapless-zxid"] {
            let mut slot = FORMAT.read_golden(2, name);
            slot.truncate(SECTOR_BYTES);
            let last_byte = slot.iter().rposition(|&byte| byte != 0).unwrap();
            for bit in 0..(last_byte + 1) * 8 {
                let mut corrupt = slot.clone();
                corrupt[bit / 8] ^= 1 << (bit % 8);
                assert_eq!(MarkSlot::decode(&corrupt), None, "{name}, bit {bit}");
            }
        }
    }
}
