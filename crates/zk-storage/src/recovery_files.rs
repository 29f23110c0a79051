//! The finished files that a restart would read. Another program can delete or cut them while the
//! server runs, and no write of the server fails because of that.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use zk_proto::Zxid;

use crate::error::IoContext;
use crate::{FileSystem, IoError, IoOp, LogError, OpenMode, SnapshotFile};

/// The newest intact snapshot, and the finished logs after it.
#[derive(Debug, Default)]
pub(crate) struct RecoveryFiles(Mutex<FileList>);

#[derive(Debug, Default)]
struct FileList {
    snapshot: Option<SnapshotFile>,
    logs: Vec<FinishedLog>,
}

#[derive(Debug)]
struct FinishedLog {
    path: PathBuf,
    bytes: u64,
    /// A snapshot of this transaction makes the log unnecessary.
    last_zxid: Zxid,
}

impl RecoveryFiles {
    pub(crate) fn snapshot(&self) -> Option<SnapshotFile> {
        self.lock().snapshot.clone()
    }

    /// Begins another history, which so far has only this snapshot.
    pub(crate) fn reset(&self, snapshot: Option<SnapshotFile>) {
        let logs = Vec::new();
        *self.lock() = FileList { snapshot, logs };
    }

    /// Renames the file `partial` to a snapshot. This may replace the snapshot that
    /// [`check`](Self::check) expects, so it holds the lock.
    pub(crate) fn publish_snapshot(
        &self,
        fs: &dyn FileSystem,
        partial: &Path,
        snapshot: &SnapshotFile,
    ) -> Result<(), IoError> {
        let mut files = self.lock();
        fs.rename(partial, &snapshot.path)
            .context(IoOp::Rename, partial)?;
        files.logs.retain(|log| log.last_zxid > snapshot.zxid);
        files.snapshot = Some(snapshot.clone());
        Ok(())
    }

    /// Adds a log with at least `bytes` and no transaction after `last_zxid`.
    pub(crate) fn add_log(&self, path: PathBuf, bytes: u64, last_zxid: Zxid) {
        let mut files = self.lock();
        if files
            .snapshot
            .as_ref()
            .is_none_or(|snapshot| snapshot.zxid < last_zxid)
        {
            files.logs.push(FinishedLog {
                path,
                bytes,
                last_zxid,
            });
        }
    }

    /// Checks that each file exists and has its length.
    pub(crate) fn check(&self, fs: &dyn FileSystem) -> Result<(), LogError> {
        let files = self.lock();
        let snapshot = files.snapshot.iter().map(|file| (&file.path, file.bytes));
        for (path, bytes) in snapshot.chain(files.logs.iter().map(|log| (&log.path, log.bytes))) {
            let file = match fs.open(path, OpenMode::Read) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    return Err(LogError::FileMovedOrDeleted { path: path.clone() });
                }
                file => file.context(IoOp::Open, path)?,
            };
            if file.len().context(IoOp::Length, path)? < bytes {
                return Err(LogError::FileChanged { path: path.clone() });
            }
        }
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, FileList> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
