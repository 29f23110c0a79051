//! The finished files that a restart would read. Another process can delete or cut them while the
//! server runs, and no write of the server fails because of that.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use zk_proto::Zxid;

use crate::error::IoContext;
use crate::names::DataFile;
use crate::{FileSystem, IoError, IoOp, LogError, OpenMode, SnapshotFile, SnapshotTrailer};

/// The newest intact snapshot, and the finished logs after it.
#[derive(Debug, Default)]
pub(crate) struct RecoveryFiles(Mutex<FileList>);

#[derive(Debug, Default)]
struct FileList {
    snapshot: Option<SnapshotFile>,
    /// The end of that snapshot, if recovery has read the file and nothing was logged since.
    trailer: Option<SnapshotTrailer>,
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

    /// The length of the snapshot, or 0.
    pub(crate) fn snapshot_bytes(&self) -> u64 {
        self.lock().snapshot.as_ref().map_or(0, |file| file.bytes)
    }

    /// Begins another history, which so far has only this snapshot.
    pub(crate) fn reset(&self, snapshot: Option<SnapshotFile>) {
        *self.lock() = FileList {
            snapshot,
            ..FileList::default()
        };
    }

    /// Notes the end of the snapshot, which recovery has read and verified.
    pub(crate) fn set_loaded_trailer(&self, trailer: Option<SnapshotTrailer>) {
        self.lock().trailer = trailer;
    }

    /// The end of `file`, if recovery has read this snapshot and it is still the newest.
    pub(crate) fn loaded_trailer(&self, file: &DataFile) -> Option<SnapshotTrailer> {
        let files = self.lock();
        let snapshot = files.snapshot.as_ref()?;
        files
            .trailer
            .filter(|_| snapshot.path == file.path && snapshot.bytes == file.bytes)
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
        files.trailer = None;
        Ok(())
    }

    /// Adds a log with at least `bytes` and no transaction after `last_zxid`. This replaces an
    /// earlier entry, because a truncation also cuts the padding of a finished log.
    pub(crate) fn add_log(&self, path: PathBuf, bytes: u64, last_zxid: Zxid) {
        let mut files = self.lock();
        files.logs.retain(|log| log.path != path);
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

    /// Forgets the logs that may have a transaction after `zxid`.
    pub(crate) fn remove_logs_after(&self, zxid: Zxid) {
        self.lock().logs.retain(|log| log.last_zxid <= zxid);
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
