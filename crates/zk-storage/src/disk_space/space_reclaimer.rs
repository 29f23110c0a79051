//! Frees disk space in small chunks, so that the log does not wait.
//!
//! ```text
//! log.HEX, snapshot.HEX ── purged: renamed ──> removed.log.HEX, … ── cut, chunk by chunk ──> gone
//! log.HEX ── followed by another ──> cut, chunk by chunk, to its content
//! ```
//!
//! A file system blocks every commit of the log while it removes or cuts a long file: about 15 ms
//! for 100 MB. Storage therefore never removes or cuts a long file in one step
//! (`docs/adr/0005-reclaiming-space.md`).
//!
//! The new name of a purged file starts with `removed.`, so that no server reads it as a log or a
//! snapshot.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::directories::DataDirectories;
use crate::error::IoContext;
use crate::{DirEntry, File, IoError, IoOp, OpenMode, names};

/// Number of bytes that are cut off at once. This delays a commit by about a millisecond.
const RECLAIM_CHUNK_BYTES: u64 = 4 << 20;

/// Frees disk space. It runs in a thread of its own. Without it, purged files keep their space
/// until a later process frees it.
#[derive(Debug)]
pub struct SpaceReclaimer {
    dirs: Arc<DataDirectories>,
    purged_file: Option<ShrinkingFile>,
}

/// The result of [`SpaceReclaimer::reclaim_chunk`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReclaimOutcome {
    /// There was nothing to free, or a reader still needs the purged files. There is nothing more
    /// to do until a log ends or files are purged.
    NothingToFree,
    /// A chunk was freed, and more may follow.
    FreedChunk,
}

impl SpaceReclaimer {
    pub(crate) const fn new(dirs: Arc<DataDirectories>) -> Self {
        Self {
            dirs,
            purged_file: None,
        }
    }

    /// Frees one chunk. The caller waits before the next call, so that the log can continue.
    ///
    /// # Errors
    /// [`IoError`]. Only disk space is lost, and a later call tries again.
    pub fn reclaim_chunk(&mut self) -> Result<ReclaimOutcome, IoError> {
        let is_piece = self.dirs.ended_log.truncate_chunk()? || self.shrink_purged_file()?;
        Ok(if is_piece {
            ReclaimOutcome::FreedChunk
        } else {
            ReclaimOutcome::NothingToFree
        })
    }

    fn shrink_purged_file(&mut self) -> Result<bool, IoError> {
        let _space = self.dirs.lock_space();
        if has_log_readers(&self.dirs) {
            return Ok(false);
        }
        let removed = match self.purged_file.take() {
            // On a full disk, another thread deletes the purged files at once.
            Some(removed) if self.dirs.exists(&removed.path)? => Some(removed),
            _ => open_next_purged_file(&self.dirs)?,
        };
        let Some(mut removed) = removed else {
            return Ok(false);
        };
        if removed.truncate_chunk(0)? {
            self.dirs.remove_file(&removed.path)?;
        } else {
            self.purged_file = Some(removed);
        }
        Ok(true)
    }
}

/// The purged files that still take space, with their lengths. An earlier process may have left
/// them.
pub(crate) fn purged_files(dirs: &DataDirectories) -> Result<Vec<(PathBuf, u64)>, IoError> {
    let mut files = Vec::new();
    let separate_snap_dir = (dirs.snap_dir != dirs.log_dir).then_some(&dirs.snap_dir);
    for dir in std::iter::once(&dirs.log_dir).chain(separate_snap_dir) {
        for DirEntry { name, bytes } in dirs.fs.list(dir).context(IoOp::List, dir)? {
            if names::is_removed(&name) {
                files.push((dir.join(name), bytes));
            }
        }
    }
    Ok(files)
}

/// Frees the space of all purged files at once, and returns their paths. The caller holds
/// [`DataDirectories::lock_space`].
pub(crate) fn delete_purged_files(dirs: &DataDirectories) -> Result<Vec<PathBuf>, IoError> {
    let files = purged_files(dirs)?;
    while let Some(purged) = open_next_purged_file(dirs)? {
        // A file without a name keeps its space while the reclaimer has it open.
        if !has_log_readers(dirs) {
            purged.truncate_to(0)?;
        }
        dirs.remove_file(&purged.path)?;
    }
    Ok(files.into_iter().map(|(path, _)| path).collect())
}

/// Readers that start after this call do not find the purged files.
fn has_log_readers(dirs: &DataDirectories) -> bool {
    Arc::strong_count(&dirs.log_readers) > 1
}

fn open_next_purged_file(dirs: &DataDirectories) -> Result<Option<ShrinkingFile>, IoError> {
    for (path, bytes) in purged_files(dirs)? {
        match dirs.fs.open(&path, OpenMode::Write) {
            // The file has another name, or belongs to another user.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                dirs.remove_file(&path)?;
            }
            file => {
                let file = file.context(IoOp::Open, &path)?;
                return Ok(Some(ShrinkingFile { path, file, bytes }));
            }
        }
    }
    Ok(None)
}

/// A file that is shortened chunk by chunk.
#[derive(Debug)]
struct ShrinkingFile {
    path: PathBuf,
    file: Box<dyn File>,
    bytes: u64,
}

impl ShrinkingFile {
    /// Cuts off one chunk, but nothing before `end`. Returns `true` if nothing is left after `end`.
    fn truncate_chunk(&mut self, end: u64) -> Result<bool, IoError> {
        let is_last = self.bytes <= end + RECLAIM_CHUNK_BYTES;
        self.bytes = if is_last {
            end
        } else {
            self.bytes - RECLAIM_CHUNK_BYTES
        };
        self.truncate_to(self.bytes)?;
        Ok(is_last)
    }

    fn truncate_to(&self, end: u64) -> Result<(), IoError> {
        if self.file.has_other_name() {
            return Ok(());
        }
        let cut = self.file.set_len(end);
        cut.context(IoOp::SetLength, &self.path)
    }
}

/// The log that ended last, and the offset where its content ends, until the allocated space after
/// it is freed.
#[derive(Debug, Default)]
pub(crate) struct LogPaddingTrimmer(Mutex<Option<(ShrinkingFile, u64)>>);

impl LogPaddingTrimmer {
    /// Takes over a log of `bytes`, whose content ends at `end`. First cuts the previous log if
    /// that is not done yet.
    pub(crate) fn replace_log(
        &self,
        path: PathBuf,
        file: Box<dyn File>,
        bytes: u64,
        end: u64,
    ) -> Result<(), IoError> {
        self.truncate_padding()?;
        *self.lock() = Some((ShrinkingFile { path, file, bytes }, end));
        Ok(())
    }

    /// Cuts off all remaining space at once.
    pub(crate) fn truncate_padding(&self) -> Result<(), IoError> {
        match self.lock().take() {
            Some((log, end)) => log.truncate_to(end),
            None => Ok(()),
        }
    }

    fn truncate_chunk(&self) -> Result<bool, IoError> {
        // The lock is held during the cut, so that no other thread cuts the log.
        let mut ended = self.lock();
        let Some((mut log, end)) = ended.take() else {
            return Ok(false);
        };
        if !log.truncate_chunk(end)? {
            *ended = Some((log, end));
        }
        Ok(true)
    }

    fn lock(&self) -> MutexGuard<'_, Option<(ShrinkingFile, u64)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
