//! The state that the threads share while they take and free disk space.

use std::io;
use std::path::PathBuf;

use crate::directories::DataDirectories;
use crate::error::IoContext;
use crate::{IoError, IoOp, OpenMode};

/// A thread holds [the lock](DataDirectories::lock_space) of this state while it deletes files, and
/// while it extends or publishes the unfinished snapshot.
#[derive(Debug, Default)]
pub(crate) struct SpaceState {
    /// How often files were deleted, or became deletable. A write that has found the disk full
    /// tries again if this number has changed.
    pub(crate) deletion_count: u64,
    /// The file of the snapshot that is being written beside the log.
    pub(crate) unfinished_snapshot: Option<PathBuf>,
}

impl SpaceState {
    /// Frees the space of the unfinished snapshot, and returns whether there was one.
    pub(crate) fn discard_unfinished_snapshot(
        &mut self,
        dirs: &DataDirectories,
    ) -> Result<bool, IoError> {
        let Some(path) = self.unfinished_snapshot.take() else {
            return Ok(false);
        };
        self.deletion_count += 1;
        let file = match dirs.fs.open(&path, OpenMode::Write) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(true),
            file => file.context(IoOp::Open, &path)?,
        };
        // A file without a name keeps its space while its writer has it open.
        file.set_len(0).context(IoOp::SetLength, &path)?;
        dirs.remove_file(&path)?;
        // A file system reuses the space only when the removal is durable.
        dirs.sync_dir(&dirs.snap_dir)?;
        Ok(true)
    }
}
