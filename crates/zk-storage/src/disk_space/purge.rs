//! Removing old snapshots, and the logs that only they need (`PurgeTxnLog`, 3.9.5).
//!
//! A purge keeps the newest `retain` finished snapshots, and the newest snapshot that was read
//! completely. It also keeps the log with the last transaction of the oldest kept snapshot, and all
//! logs after it. A server can append in the meantime, because a log that begins now is newer than
//! all of these.
//!
//! The server's own purge also keeps what it needs to rebuild every state since a given time, also
//! in the copies that a leader's snapshot has replaced. [`crate::disk_space`] limits the space of
//! these files.

use std::io;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use zk_proto::Zxid;

use crate::directories::DataDirectories;
use crate::error::IoContext;
use crate::log::sequence::{first_txn_time_ms, oldest_needed_log};
use crate::names::DataFile;
use crate::quarantine::CopyId;
use crate::snapshot::looks_finished;
use crate::{
    FileId, FileSystem, IoError, IoOp, QuarantineKind, QuarantinedCopy, SnapshotReadError,
    StorageConfig, atomic, names, read_snapshot,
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
        let Some((verified, verified_id)) = find_intact_snapshot(fs, &snap_dir)? else {
            return Err(PurgeError::NoIntactSnapshot { dir: snap_dir });
        };
        Ok(Self {
            files: ObsoleteFiles::find(fs, &snap_dir, &log_dir, verified.zxid, retain)?,
            verified_path: verified.path,
            verified_id,
        })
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

/// Reads snapshots, newest first, until one is intact. Also returns the id of its file.
pub(crate) fn find_intact_snapshot(
    fs: &dyn FileSystem,
    snap_dir: &Path,
) -> Result<Option<(DataFile, Option<FileId>)>, IoError> {
    for snapshot in names::list_snapshots(fs, snap_dir)?.into_iter().rev() {
        let path = &snapshot.path;
        let id = fs.file_id_at(path).context(IoOp::Exists, path)?;
        match read_snapshot(fs, path, |_, _| Ok(())) {
            Ok(_) => return Ok(Some((snapshot, id))),
            Err(SnapshotReadError::Io(error)) => return Err(error),
            // The file is corrupt, or Apache's server is still writing it.
            Err(_) => {}
        }
    }
    Ok(None)
}

/// The oldest snapshot of a server that a purge keeps because of its time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RetentionStart {
    /// No snapshot is known to be old enough, so all files stay.
    Unknown,
    /// The older copies and this copy's older snapshots have expired.
    InCopy(CopyId, Zxid),
    /// All copies and the older snapshots of the present history have expired.
    InHistory(Zxid),
}

impl RetentionStart {
    /// Finds the newest snapshot that is known to show a state before `time_ms`. The replaced
    /// copies and the present history count as one sequence.
    ///
    /// Snapshots have no time, but the log that begins after a snapshot has a later one.
    pub(crate) fn find(dirs: &DataDirectories, time_ms: i64) -> Result<Self, IoError> {
        let fs = &*dirs.fs;
        let copies = dirs.quarantine_store().list()?;
        let replaced = copies
            .iter()
            .filter(|copy| copy.kind == QuarantineKind::Replaced)
            .map(|copy| (Some(copy.id()), names::split_data_files(&copy.files)));
        let own_snapshots = names::list_snapshots(fs, &dirs.snap_dir)?;
        let own_logs = names::list_logs(fs, &dirs.log_dir)?;
        let mut start = Self::Unknown;
        for (copy, (snapshots, logs)) in replaced.chain([(None, (own_snapshots, own_logs))]) {
            for DataFile { zxid, path, bytes } in snapshots {
                let next_log = logs.iter().find(|log| log.zxid > zxid);
                match next_log.and_then(|log| first_txn_time_ms(fs, log)) {
                    Some(later_ms) if later_ms > time_ms => return Ok(start),
                    // An unreadable snapshot must not stop the purge for ever.
                    Some(_) if matches!(looks_finished(fs, &path, bytes), Ok(true)) => {
                        start = copy.map_or(Self::InHistory(zxid), |id| Self::InCopy(id, zxid));
                    }
                    Some(_) | None => {}
                }
            }
        }
        Ok(start)
    }

    /// Whether the snapshot of `zxid` in a replaced copy has expired.
    pub(crate) fn is_after(self, copy: CopyId, zxid: Zxid) -> bool {
        match self {
            Self::Unknown => false,
            Self::InCopy(first_copy, first_zxid) => (copy, zxid) < (first_copy, first_zxid),
            Self::InHistory(_) => true,
        }
    }

    /// The oldest snapshot of the present history that has not expired.
    pub(crate) const fn zxid_in_history(self) -> Zxid {
        match self {
            Self::Unknown | Self::InCopy(..) => Zxid::ZERO,
            Self::InHistory(zxid) => zxid,
        }
    }
}

/// The files that a purge removes, oldest first.
#[derive(Debug, Default)]
pub(crate) struct ObsoleteFiles {
    snap_dir: PathBuf,
    log_dir: PathBuf,
    snapshots: Vec<DataFile>,
    logs: Vec<DataFile>,
}

impl ObsoleteFiles {
    /// `kept_zxid` is a snapshot that must stay. It is not newer than the newest one that was read
    /// completely.
    pub(crate) fn find(
        fs: &dyn FileSystem,
        snap_dir: &Path,
        log_dir: &Path,
        kept_zxid: Zxid,
        retain: NonZeroUsize,
    ) -> Result<Self, IoError> {
        let mut snapshots = names::list_snapshots(fs, snap_dir)?;
        let (mut oldest_kept, mut kept) = (kept_zxid, 0);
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

    /// All snapshots and logs of a copy.
    pub(crate) fn of_copy(copy: &QuarantinedCopy) -> Self {
        let (snap_dir, log_dir) = copy.version_dirs();
        let (snapshots, logs) = names::split_data_files(&copy.files);
        Self {
            snap_dir,
            log_dir,
            snapshots,
            logs,
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &DataFile> {
        self.snapshots.iter().chain(&self.logs)
    }

    /// Each snapshot with the files that it needs in addition to those of the next snapshot, newest
    /// first. The oldest snapshot also has all older logs.
    pub(crate) fn snapshots_with_own_files(
        &self,
    ) -> impl Iterator<Item = (Zxid, impl Iterator<Item = &DataFile>)> {
        let mut remaining_logs = &self.logs[..];
        let snapshots = self.snapshots.iter().enumerate().rev();
        snapshots.map(move |(index, snapshot)| {
            let later = remaining_logs.partition_point(|log| log.zxid <= snapshot.zxid);
            let first = if index == 0 {
                0
            } else {
                later.saturating_sub(1)
            };
            let (older, needed) = remaining_logs.split_at(first);
            remaining_logs = older;
            (snapshot.zxid, std::iter::once(snapshot).chain(needed))
        })
    }

    /// Takes the snapshot of `zxid`, all newer ones and their logs out of this list.
    pub(crate) fn exclude_from(&mut self, fs: &dyn FileSystem, zxid: Zxid) {
        self.snapshots.retain(|snapshot| snapshot.zxid < zxid);
        self.logs.truncate(oldest_needed_log(fs, &self.logs, zxid));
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
