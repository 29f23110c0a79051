//! The flushed mark: how far the newest log is known to be on disk.
//!
//! The file `flushed` has two [slots](super::mark_slot) of 512 bytes.
//!
//! After every flush, the writer overwrites the older slot, without a sync. If the process dies,
//! the mark is exact. If the machine loses power, an older mark may be left, which is still a lower
//! bound. Everything up to the mark was acknowledged. If it is missing in the log, the log is
//! corrupt, not torn. `docs/adr/0002-torn-or-corrupt.md` explains this choice and its limits.
//!
//! A backup tool copies the files of a running server one after another, so the copied mark can be
//! newer than the copied log. Recovery therefore ignores the mark in such a copy. It recognizes a
//! copy by the inode, which differs from the one in the mark.

use std::path::{Path, PathBuf};

use zk_proto::Zxid;

use super::mark_slot::{MarkSlot, NO_FILE_ID};
use super::milestones::HistoryMilestones;
use crate::error::IoContext;
use crate::fs::file_identity::{is_file_at_path, read_file_id};
use crate::fs::writable::open_writable;
use crate::{File, FileId, FileSystem, IoError, IoOp, OpenMode, SECTOR_BYTES, atomic, names};

const SLOT_COUNT: u64 = 2;
const FILE_BYTES: usize = 2 * SECTOR_BYTES;

/// The position up to which the newest log is known to be on disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FlushedMark {
    /// The zxid in the name of the log.
    pub(crate) log: Zxid,
    /// Offset after the newest flushed transaction.
    pub(crate) offset: u64,
    /// The newest flushed transaction.
    pub(crate) zxid: Zxid,
}

impl FlushedMark {
    /// The mark of a history that ends with the snapshot of `zxid`. Without it, the loss of that
    /// snapshot would go unnoticed if an older one takes its place.
    pub(crate) const fn of_snapshot(zxid: Zxid) -> Self {
        Self {
            log: zxid,
            offset: 0,
            zxid,
        }
    }
}

/// The result of reading the mark when the file is opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MarkStatus {
    /// There is no mark: only other servers wrote to the log, or the file is unreadable.
    Absent,
    /// The log is on disk up to this mark.
    Valid(FlushedMark),
    /// The files were copied from a running server, so the mark is not valid.
    FromLiveCopy,
}

impl MarkStatus {
    pub(crate) const fn mark(self) -> Option<FlushedMark> {
        match self {
            Self::Valid(mark) => Some(mark),
            Self::Absent | Self::FromLiveCopy => None,
        }
    }
}

/// The file that contains the mark.
#[derive(Debug)]
pub(crate) struct MarkFile {
    path: PathBuf,
    /// `None` while a repair is pending.
    file: Option<Box<dyn File>>,
    id: FileId,
    newest_mark: Option<FlushedMark>,
    /// Every write of a mark stores them.
    pub(crate) milestones: HistoryMilestones,
    /// The newest slot names no file. Its mark is also valid in a copy of the directory.
    is_closed: bool,
    sequence: u64,
    is_durable: bool,
}

impl MarkFile {
    /// Opens or creates the file, and reads the newest intact slot.
    pub(crate) fn open(fs: &dyn FileSystem, dir: &Path) -> Result<(Self, MarkStatus), IoError> {
        let path = dir.join(names::FLUSHED_MARK_FILE);
        if !fs.exists(&path).context(IoOp::Exists, &path)? {
            let file = fs
                .open(&path, OpenMode::CreateNew)
                .context(IoOp::Create, &path)?;
            file.set_len(SLOT_COUNT * SECTOR_BYTES as u64)
                .context(IoOp::SetLength, &path)?;
            file.sync_data().context(IoOp::Sync, &path)?;
            fs.sync_dir(dir).context(IoOp::SyncDir, dir)?;
            return Ok((Self::new(path, file, None, true)?, MarkStatus::Absent));
        }
        let file = fs.open(&path, OpenMode::Read).context(IoOp::Open, &path)?;
        let (newest, is_written) = read_slots(&*file, &path)?;
        let id = read_file_id(&*file, &path)?;
        let file = open_writable(fs, &path)?;
        if newest.is_none() && is_written {
            tracing::warn!(
                "cannot read {}: recovery may mistake a corrupt log for an interrupted write",
                path.display()
            );
        }
        // The previous process may have left its last writes in the page cache only.
        let mut opened = Self::new(path, file, newest.as_ref(), false)?;
        let marked = match newest {
            None => MarkStatus::Absent,
            Some(MarkSlot { file, .. }) if file.is_some_and(|file| file != id) => {
                MarkStatus::FromLiveCopy
            }
            Some(MarkSlot { mark, .. }) => MarkStatus::Valid(mark),
        };
        opened.newest_mark = marked.mark();
        // The file belonged to another user, and `open_writable` replaced it by a copy. The mark
        // must name the new file.
        if let Some(mark) = opened.newest_mark.filter(|_| opened.id != id) {
            opened.write(mark)?;
        }
        Ok((opened, marked))
    }

    /// The mark of an empty history that is not on disk. The writer can only sync and close it.
    pub(crate) fn unopened() -> Self {
        Self {
            path: PathBuf::new(),
            file: None,
            id: NO_FILE_ID,
            newest_mark: None,
            milestones: HistoryMilestones::default(),
            is_closed: true,
            sequence: 0,
            is_durable: true,
        }
    }

    fn file(&self) -> &dyn File {
        self.file
            .as_deref()
            .expect("the repair precedes the first write")
    }

    fn new(
        path: PathBuf,
        file: Box<dyn File>,
        newest: Option<&MarkSlot>,
        is_durable: bool,
    ) -> Result<Self, IoError> {
        Ok(Self {
            id: read_file_id(&*file, &path)?,
            path,
            file: Some(file),
            newest_mark: None,
            milestones: newest
                .map(|slot| slot.milestones.clone())
                .unwrap_or_default(),
            is_closed: newest.is_some_and(|slot| slot.file.is_none()),
            sequence: newest.map_or(0, |slot| slot.sequence),
            is_durable,
        })
    }

    /// Whether a restart would find this file at its path.
    pub(crate) fn is_at_its_path(&self, fs: &dyn FileSystem) -> Result<bool, IoError> {
        let Some(file) = &self.file else {
            return Ok(false);
        };
        let mut written = [0; FILE_BYTES];
        let read = file.read_at(&mut written, 0);
        read.context(IoOp::Read, &self.path)?;
        is_file_at_path(fs, &self.path, self.id, &written, 0)
    }

    pub(crate) fn has_other_name(&self) -> bool {
        self.file.as_ref().is_some_and(|file| file.has_other_name())
    }

    /// Continues in a copy of the file, which has no other name.
    pub(crate) fn move_to_copy(&mut self, fs: &dyn FileSystem, dir: &Path) -> Result<(), IoError> {
        // The open file stays readable if the backup has got another owner.
        let mut content = [0; FILE_BYTES];
        let read = self.file().read_at(&mut content, 0);
        read.context(IoOp::Read, &self.path)?;
        atomic::replace_file(fs, dir, names::FLUSHED_MARK_FILE, &content)?;
        let file = open_writable(fs, &self.path)?;
        self.id = read_file_id(&*file, &self.path)?;
        self.file = Some(file);
        if let Some(mark) = self.newest_mark {
            self.write(mark)?;
        }
        self.sync()
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Writes the mark without a sync.
    pub(crate) fn write(&mut self, mark: FlushedMark) -> Result<(), IoError> {
        self.newest_mark = Some(mark);
        self.write_slot(mark, Some(self.id))
    }

    /// Removes the milestones after `last`, which ends the recovered history.
    pub(crate) fn truncate_milestones(&mut self, last: Zxid) -> Result<(), IoError> {
        let committed = self.milestones.committed_zxid;
        self.milestones.truncate(last);
        if committed > last {
            self.write_milestones()?;
            self.sync()?;
        }
        Ok(())
    }

    /// Writes changed milestones without a sync.
    pub(crate) fn write_milestones(&mut self) -> Result<(), IoError> {
        let empty_history = FlushedMark::of_snapshot(Zxid::ZERO);
        self.write(self.newest_mark.unwrap_or(empty_history))
    }

    /// Makes the last mark durable and valid in copies, because the log no longer changes.
    pub(crate) fn close(&mut self) -> Result<(), IoError> {
        if let Some(mark) = self.newest_mark.filter(|_| !self.is_closed) {
            self.write_slot(mark, None)?;
        }
        self.sync()
    }

    /// Writes a durable mark for a log that no longer changes.
    pub(crate) fn write_final_mark(&mut self, mark: FlushedMark) -> Result<(), IoError> {
        self.newest_mark = Some(mark);
        self.write_slot(mark, None)?;
        self.sync()
    }

    fn write_slot(&mut self, mark: FlushedMark, file: Option<FileId>) -> Result<(), IoError> {
        self.sequence += 1;
        self.is_durable = false;
        self.is_closed = file.is_none();
        let slot = MarkSlot {
            sequence: self.sequence,
            mark,
            file,
            milestones: self.milestones.clone(),
        };
        self.file()
            .write_all_at(
                &slot.encode(),
                self.sequence % SLOT_COUNT * SECTOR_BYTES as u64,
            )
            .context(IoOp::Write, &self.path)
    }

    /// Makes the last mark durable.
    pub(crate) fn sync(&mut self) -> Result<(), IoError> {
        if !self.is_durable {
            self.file().sync_data().context(IoOp::Sync, &self.path)?;
            self.is_durable = true;
        }
        Ok(())
    }
}

/// Reads the mark of a running server.
pub(crate) fn read_mark(fs: &dyn FileSystem, dir: &Path) -> Result<Option<FlushedMark>, IoError> {
    Ok(read_file(fs, dir)?.0.map(|slot| slot.mark))
}

/// Reads the mark and the milestones. A copy of a running server's files has no valid ones.
pub(crate) fn read_mark_unless_copied(
    fs: &dyn FileSystem,
    dir: &Path,
) -> Result<(Option<FlushedMark>, HistoryMilestones), IoError> {
    let path = dir.join(names::FLUSHED_MARK_FILE);
    let id = fs.file_id_at(&path).context(IoOp::Exists, &path)?;
    let slot = read_file(fs, dir)?
        .0
        .filter(|slot| slot.file.is_none() || slot.file == id);
    Ok(slot
        .map(|slot| (Some(slot.mark), slot.milestones))
        .unwrap_or_default())
}

/// Reads the newest transaction that is known to be committed.
pub(crate) fn read_committed_zxid(fs: &dyn FileSystem, dir: &Path) -> Result<Zxid, IoError> {
    let (newest, _) = read_file(fs, dir)?;
    Ok(newest.map_or(Zxid::ZERO, |slot| slot.milestones.committed_zxid))
}

/// Whether the file has content, but no intact slot.
pub(crate) fn is_mark_corrupt(fs: &dyn FileSystem, dir: &Path) -> Result<bool, IoError> {
    let (newest, is_written) = read_file(fs, dir)?;
    Ok(newest.is_none() && is_written)
}

fn read_file(fs: &dyn FileSystem, dir: &Path) -> Result<(Option<MarkSlot>, bool), IoError> {
    let path = dir.join(names::FLUSHED_MARK_FILE);
    if !fs.exists(&path).context(IoOp::Exists, &path)? {
        return Ok((None, false));
    }
    let file = fs.open(&path, OpenMode::Read).context(IoOp::Open, &path)?;
    read_slots(&*file, &path)
}

/// Returns the newest intact slot, and whether any slot contains data.
fn read_slots(file: &dyn File, path: &Path) -> Result<(Option<MarkSlot>, bool), IoError> {
    let mut newest: Option<MarkSlot> = None;
    let mut is_written = false;
    for slot in 0..SLOT_COUNT {
        let mut bytes = [0; SECTOR_BYTES];
        file.read_at(&mut bytes, slot * SECTOR_BYTES as u64)
            .context(IoOp::Read, path)?;
        newest = newest
            .into_iter()
            .chain(MarkSlot::decode(&bytes))
            .max_by_key(|slot| slot.sequence);
        is_written |= bytes.iter().any(|&byte| byte != 0);
    }
    Ok((newest, is_written))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::MemoryFileSystem;

    fn empty_disk() -> (MemoryFileSystem, &'static Path) {
        let disk = MemoryFileSystem::new();
        disk.create_dir_all(Path::new("/d")).unwrap();
        (disk, Path::new("/d"))
    }

    fn sample_mark(n: i64) -> FlushedMark {
        FlushedMark {
            log: Zxid(1),
            offset: 16 + n.unsigned_abs(),
            zxid: Zxid(n),
        }
    }

    #[test]
    fn the_newest_mark_is_read_back() {
        let (disk, dir) = empty_disk();
        let (mut file, none) = MarkFile::open(&disk, dir).unwrap();
        assert_eq!(none, MarkStatus::Absent);
        for n in 1..5 {
            file.write(sample_mark(n)).unwrap();
            let (again, seen) = MarkFile::open(&disk, dir).unwrap();
            assert_eq!(seen, MarkStatus::Valid(sample_mark(n)));
            assert_eq!(again.sequence, file.sequence);
        }
    }

    #[test]
    fn a_corrupt_slot_leaves_the_previous_mark_valid() {
        let (disk, dir) = empty_disk();
        let (mut file, _) = MarkFile::open(&disk, dir).unwrap();
        file.write(sample_mark(1)).unwrap();
        file.write(sample_mark(2)).unwrap();
        let whole = disk.content(file.path()).unwrap();
        for bit in 0..84 * 8 {
            let mut corrupt = whole.clone();
            corrupt[bit / 8] ^= 1 << (bit % 8);
            disk.put_file(file.path(), &corrupt);
            let (_, seen) = MarkFile::open(&disk, dir).unwrap();
            assert_eq!(seen, MarkStatus::Valid(sample_mark(1)), "bit {bit}");
        }
    }

    #[test]
    fn a_copied_mark_is_valid_only_if_the_server_was_stopped() {
        let (disk, dir) = empty_disk();
        let (mut file, _) = MarkFile::open(&disk, dir).unwrap();
        file.write(sample_mark(1)).unwrap();
        let copy = disk.copy_files();
        assert_eq!(
            MarkFile::open(&copy, dir).unwrap().1,
            MarkStatus::FromLiveCopy
        );
        assert_eq!(
            MarkFile::open(&disk, dir).unwrap().1,
            MarkStatus::Valid(sample_mark(1))
        );
        file.close().unwrap();
        let copy = disk.copy_files();
        let (mut file, seen) = MarkFile::open(&copy, dir).unwrap();
        assert_eq!(seen, MarkStatus::Valid(sample_mark(1)));
        file.write(sample_mark(2)).unwrap();
        assert_eq!(
            MarkFile::open(&copy, dir).unwrap().1,
            MarkStatus::Valid(sample_mark(2))
        );
    }

    #[test]
    fn a_power_cut_leaves_the_last_synced_mark() {
        let (disk, dir) = empty_disk();
        let (mut file, _) = MarkFile::open(&disk, dir).unwrap();
        file.write(sample_mark(1)).unwrap();
        file.sync().unwrap();
        file.write(sample_mark(2)).unwrap();
        disk.power_cut(|| false);
        assert_eq!(
            MarkFile::open(&disk, dir).unwrap().1,
            MarkStatus::Valid(sample_mark(1))
        );
    }

    #[test]
    fn a_new_process_makes_the_mark_of_the_previous_one_durable() {
        let (disk, dir) = empty_disk();
        let (mut file, _) = MarkFile::open(&disk, dir).unwrap();
        file.write(sample_mark(1)).unwrap();
        drop(file);
        disk.kill_process();
        let (mut file, _) = MarkFile::open(&disk, dir).unwrap();
        file.sync().unwrap();
        disk.power_cut(|| false);
        assert_eq!(
            MarkFile::open(&disk, dir).unwrap().1,
            MarkStatus::Valid(sample_mark(1))
        );
    }
}
