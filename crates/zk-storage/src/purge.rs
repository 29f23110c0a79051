//! Removing old snapshots, and the logs that only they need (`PurgeTxnLog`, 3.9.5).
//!
//! A purge keeps the newest `retain` finished snapshots, and the newest snapshot that was read
//! completely. It also keeps the log with the last transaction of the oldest kept snapshot, and all
//! logs after it. A server can append in the meantime, because a log that begins now is newer than
//! all of these.

use std::io;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use zk_proto::Zxid;

use crate::error::IoContext;
use crate::log::sequence::oldest_needed_log;
use crate::names::DataFile;
use crate::snapshot::looks_finished;
use crate::{
    FileId, FileSystem, IoError, IoOp, SnapshotReadError, StorageConfig, atomic, names,
    read_snapshot,
};

/// Why an [`ExternalPurge`] failed. Every remaining snapshot still has its logs.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PurgeError {
    /// No snapshot is intact.
    #[error("{} has no intact snapshot, so a repair may need all files", dir.display())]
    NoIntactSnapshot {
        /// The directory of the snapshots.
        dir: PathBuf,
    },
    /// The server truncates or replaces its history.
    #[error(
        "the server is replacing the files in {}; purge again when it serves clients",
        dir.display()
    )]
    HistoryChanged {
        /// The directory of the snapshots.
        dir: PathBuf,
    },
    /// A call of the file system failed.
    #[error(transparent)]
    Io(#[from] IoError),
}

/// A purge by another process than the server. It takes no lock, so the server can keep running.
#[derive(Debug)]
pub struct ExternalPurge {
    files: ObsoleteFiles,
    /// The intact snapshot that makes the files obsolete.
    verified_path: PathBuf,
    verified_id: Option<FileId>,
}

impl ExternalPurge {
    /// Finds the files to remove. Reads snapshots, newest first, until one is intact.
    ///
    /// # Errors
    /// [`PurgeError`]. This changes nothing.
    pub fn plan(
        fs: &dyn FileSystem,
        config: &StorageConfig,
        retain: NonZeroUsize,
    ) -> Result<Self, PurgeError> {
        let (snap_dir, log_dir) = names::version_dirs(fs, &config.data_dir, &config.data_log_dir);
        for DataFile { zxid, path, .. } in names::list_snapshots(fs, &snap_dir)?.into_iter().rev() {
            let verified_id = fs.file_id_at(&path).context(IoOp::Exists, &path)?;
            match read_snapshot(fs, &path, |_, _| Ok(())) {
                Ok(_) => {
                    return Ok(Self {
                        files: ObsoleteFiles::find(fs, &snap_dir, &log_dir, zxid, retain)?,
                        verified_path: path,
                        verified_id,
                    });
                }
                Err(SnapshotReadError::Io(error)) => return Err(error.into()),
                // The file is damaged, or Apache's server is still writing it.
                Err(_) => {}
            }
        }
        Err(PurgeError::NoIntactSnapshot { dir: snap_dir })
    }

    /// The files to remove, with their lengths.
    pub fn files(&self) -> impl Iterator<Item = (&Path, u64)> {
        self.files.iter().map(|file| (&*file.path, file.bytes))
    }

    /// Removes the files, and passes each one to `on_removed`.
    ///
    /// # Errors
    /// [`PurgeError`].
    pub fn remove_files(
        &self,
        fs: &dyn FileSystem,
        mut on_removed: impl FnMut(&Path),
    ) -> Result<(), PurgeError> {
        self.files.remove_with(fs, |path| {
            self.check_history_unchanged(fs)?;
            match fs.remove(path) {
                // The server has purged the file itself.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                removed => removed.context(IoOp::Remove, path)?,
            }
            on_removed(path);
            Ok(())
        })
    }

    /// After a truncation or a leader's snapshot, the history can need files with the old names.
    fn check_history_unchanged(&self, fs: &dyn FileSystem) -> Result<(), PurgeError> {
        let (dir, verified) = (&self.files.snap_dir, &self.verified_path);
        let intent = dir.join(names::INTENT_FILE);
        if fs.exists(&intent).context(IoOp::Exists, &intent)?
            || fs.file_id_at(verified).context(IoOp::Exists, verified)? != self.verified_id
        {
            return Err(PurgeError::HistoryChanged { dir: dir.clone() });
        }
        Ok(())
    }
}

/// The files that a purge removes, oldest first.
#[derive(Debug)]
pub(crate) struct ObsoleteFiles {
    snap_dir: PathBuf,
    log_dir: PathBuf,
    snapshots: Vec<DataFile>,
    logs: Vec<DataFile>,
}

impl ObsoleteFiles {
    /// `verified_zxid` is the newest snapshot that was read completely.
    pub(crate) fn find(
        fs: &dyn FileSystem,
        snap_dir: &Path,
        log_dir: &Path,
        verified_zxid: Zxid,
        retain: NonZeroUsize,
    ) -> Result<Self, IoError> {
        let mut snapshots = names::list_snapshots(fs, snap_dir)?;
        let (mut oldest_kept, mut kept) = (verified_zxid, 0);
        for snapshot in snapshots.iter().rev() {
            if kept < retain.get() && looks_finished(fs, &snapshot.path, snapshot.bytes)? {
                kept += 1;
                oldest_kept = oldest_kept.min(snapshot.zxid);
            }
        }
        snapshots.retain(|snapshot| snapshot.zxid < oldest_kept);
        let mut logs = names::list_logs(fs, log_dir)?;
        logs.truncate(oldest_needed_log(fs, &logs, oldest_kept));
        Ok(Self {
            snap_dir: snap_dir.to_owned(),
            log_dir: log_dir.to_owned(),
            snapshots,
            logs,
        })
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &DataFile> {
        self.snapshots.iter().chain(&self.logs)
    }

    /// Removes snapshots before the logs that they need. After a crash at any point, every
    /// remaining snapshot then has its logs. Removes the logs one by one, oldest first, so that the
    /// remaining logs have no gap. Zxids would not show a gap before a newer epoch.
    pub(crate) fn remove_with<E: From<IoError>>(
        &self,
        fs: &dyn FileSystem,
        mut remove: impl FnMut(&Path) -> Result<(), E>,
    ) -> Result<(), E> {
        for snapshot in &self.snapshots {
            remove(&snapshot.path)?;
        }
        if !self.snapshots.is_empty() {
            atomic::sync_dir(fs, &self.snap_dir)?;
        }
        for log in &self.logs {
            remove(&log.path)?;
            atomic::sync_dir(fs, &self.log_dir)?;
        }
        Ok(())
    }
}
