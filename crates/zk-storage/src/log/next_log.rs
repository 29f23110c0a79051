//! Fills the file of the next log with zeros, so that a sync of that log needs one flush.
//!
//! ```text
//! next-log ── grows by chunks of synced zeros ── renamed by the log writer ──> log.HEX
//! ```
//!
//! A sync that reaches a block for the first time also commits the file system's journal. A sync
//! that overwrites synced zeros does not (`docs/adr/0027-zeros-ahead-of-the-log.md`).
//!
//! The file has one owner at a time: the rename moves the only handle to the log writer. So no
//! zeros can reach a log, however late a thread runs. The file contains no transactions.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::directories::DataDirectories;
use crate::disk_space::is_out_of_space;
use crate::error::IoContext;
use crate::{File, IoError, IoOp, OpenMode, atomic, names};

/// The log writer takes no file with fewer chunks.
const CHUNKS_MIN: u64 = 2;
/// The file stops growing at this many chunks.
const CHUNKS_MAX: u64 = 64;
/// The file, or the padding of a log, takes at most one part in this many of the free space.
pub(super) const FREE_SPACE_DIVISOR: u64 = 16;
/// The bytes of one write call. Linux caches a longer write in longer pages, and each sync of the
/// log would then examine such a page as a whole.
static ZEROS: [u8; 16 << 10] = [0; 16 << 10];

/// Writes the zeros of the next log. It runs in another thread than the log writer, which never
/// waits for it.
#[derive(Debug)]
pub struct LogPreparer {
    dirs: Arc<DataDirectories>,
}

impl LogPreparer {
    pub(crate) const fn new(dirs: Arc<DataDirectories>) -> Self {
        Self { dirs }
    }

    /// Adds one chunk of zeros to the file, and syncs it. Does nothing if the file is long enough
    /// or the disk has little space.
    ///
    /// # Errors
    /// [`IoError`]. Only speed is lost, and the next call begins another file.
    pub fn write_zeros(&self) -> Result<(), IoError> {
        let Err(error) = append_chunk(&self.dirs, &mut self.dirs.next_log.lock()) else {
            return Ok(());
        };
        // The count lets another write try again, if it has failed because of these zeros.
        let mut space = self.dirs.lock_space();
        space.deletion_count += 1;
        remove_next_log(&self.dirs)?;
        if is_out_of_space(&error.source) {
            Ok(())
        } else {
            Err(error)
        }
    }

    /// Removes the file, for an orderly stop.
    ///
    /// # Errors
    /// [`IoError`]. The next start removes the file.
    pub fn close(self) -> Result<(), IoError> {
        remove_next_log(&self.dirs)
    }
}

/// The file that this process has prepared. Only the holder of the lock touches the name
/// `next-log`.
#[derive(Debug, Default)]
pub(crate) struct NextLog(Mutex<Option<ZeroedFile>>);

/// An open file that consists of synced zeros.
#[derive(Debug)]
pub(super) struct ZeroedFile {
    pub(super) file: Box<dyn File>,
    pub(super) bytes: u64,
}

impl NextLog {
    fn lock(&self) -> MutexGuard<'_, Option<ZeroedFile>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The lock on a file that is long enough to become a log.
pub(super) struct ReadyLog<'a> {
    dirs: &'a DataDirectories,
    slot: MutexGuard<'a, Option<ZeroedFile>>,
}

impl<'a> ReadyLog<'a> {
    /// Locks the file without waiting, if it can follow a log of `log_bytes`. The file must have
    /// that length or the maximum, so that a long history does not end up in many short logs.
    pub(super) fn try_lock(dirs: &'a DataDirectories, log_bytes: u64) -> Option<Self> {
        let chunk_bytes = dirs.config.zero_chunk_bytes.get();
        let bytes_min = log_bytes.clamp(CHUNKS_MIN * chunk_bytes, CHUNKS_MAX * chunk_bytes);
        let slot = dirs.next_log.0.try_lock().ok()?;
        (slot.as_ref()?.bytes >= bytes_min).then_some(Self { dirs, slot })
    }

    /// Gives the file the name of a log, and hands it over. Returns `None` if the name is in use or
    /// the rename fails, for example because an operator has deleted the file.
    pub(super) fn rename_to(mut self, path: &Path) -> Option<ZeroedFile> {
        let zeroed = take_unshared(&mut self.slot)?;
        if self.dirs.fs.exists(path).ok()? {
            return None;
        }
        self.dirs.fs.rename(&next_log_path(self.dirs), path).ok()?;
        Some(zeroed)
    }
}

/// Removes the file, also that of an earlier process.
pub(crate) fn remove_next_log(dirs: &DataDirectories) -> Result<(), IoError> {
    let mut slot = dirs.next_log.lock();
    *slot = None;
    let has_file = atomic::remove_if_exists(&*dirs.fs, &next_log_path(dirs))?;
    if has_file {
        // A file system reuses the space only when the removal is durable.
        dirs.sync_log_dir()?;
    }
    Ok(())
}

fn append_chunk(dirs: &DataDirectories, slot: &mut Option<ZeroedFile>) -> Result<(), IoError> {
    let path = next_log_path(dirs);
    let chunk_bytes = dirs.config.zero_chunk_bytes.get();
    *slot = take_unshared(slot);
    let start = slot.as_ref().map_or(0, |zeroed| zeroed.bytes);
    let end = start + chunk_bytes;
    let space = dirs.fs.disk_space(&dirs.log_dir);
    let free_bytes = space.context(IoOp::MeasureSpace, &dirs.log_dir)?.free_bytes;
    if end > CHUNKS_MAX * chunk_bytes || end > free_bytes / FREE_SPACE_DIVISOR {
        return Ok(());
    }
    let file = match slot.take() {
        Some(zeroed) => zeroed.file,
        None => {
            // After a failed rename, a file still has this name.
            atomic::remove_if_exists(&*dirs.fs, &path)?;
            let created = dirs.fs.open(&path, OpenMode::CreateNew);
            created.context(IoOp::Create, &path)?
        }
    };
    for offset in (start..end).step_by(ZEROS.len()) {
        let missing = usize::try_from(end - offset).unwrap_or(usize::MAX);
        let written = file.write_all_at(ZEROS.get(..missing).unwrap_or(&ZEROS), offset);
        written.context(IoOp::Write, &path)?;
    }
    file.sync_data().context(IoOp::Sync, &path)?;
    *slot = Some(ZeroedFile { file, bytes: end });
    Ok(())
}

/// Takes the file, unless a backup has linked it.
fn take_unshared(slot: &mut Option<ZeroedFile>) -> Option<ZeroedFile> {
    slot.take().filter(|zeroed| !zeroed.file.has_other_name())
}

pub(crate) fn next_log_path(dirs: &DataDirectories) -> PathBuf {
    dirs.log_dir.join(names::NEXT_LOG_FILE)
}
