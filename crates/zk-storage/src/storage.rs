//! The ways to open, read and replace the data of a server, and the handles that work on it.

use std::sync::Arc;

use zk_proto::Zxid;

use crate::directories::DataDirectories;
use crate::log::flushed_mark::MarkFile;
use crate::recovery::format_versions;
use crate::replication::history_files;
use crate::replication::truncate;
use crate::{
    EpochFiles, FileSystem, HistoryReader, IoError, LogError, LogPreparer, LogWriter, OpenError,
    QuarantineStore, RecoverError, RecoveryReport, RecoverySink, SnapshotInstall, SnapshotStore,
    SpaceReclaimer, StorageConfig, TruncateError, disk_space, intent, names, recovery, repair,
};

/// The locked data directories, while no handle reads or writes in them.
#[derive(Debug)]
pub struct Storage {
    dirs: Arc<DataDirectories>,
    /// Whether the files were read in this process, so that their content is known to be on disk.
    is_recovered: bool,
}

/// The result of [`Storage::recover`]. The directories stay locked until all handles are dropped.
#[derive(Debug)]
pub struct RecoveredStorage {
    /// The files and transactions that were read.
    pub report: RecoveryReport,
    /// Appends transactions. The first one follows [`RecoveryReport::last_zxid`].
    pub log: LogWriter,
    /// Writes and purges snapshots.
    pub snapshots: SnapshotStore,
    /// The epoch files of a member of an ensemble.
    pub epochs: EpochFiles,
    /// Reads transactions for other servers.
    pub history: HistoryReader,
    /// Frees the disk space of files that are no longer needed.
    pub space: SpaceReclaimer,
    /// Fills the next log with zeros.
    pub preparer: LogPreparer,
    /// Lists the quarantined copies.
    pub quarantine: QuarantineStore,
}

impl Storage {
    /// Creates the directories if the configuration allows it, and locks them. Checks that logs and
    /// snapshots are in the configured directories (`FileTxnSnapLog`, 3.9.5). If a disk is
    /// full, deletes the spare files on it.
    ///
    /// # Errors
    /// [`OpenError`]. This created only directories and lock files.
    pub fn open(fs: Arc<dyn FileSystem>, config: StorageConfig) -> Result<Self, OpenError> {
        let dirs = DataDirectories::open(fs, config)?;
        format_versions::check_formats(&dirs)?;
        history_files::check_same_history(&dirs)?;
        names::warn_about_invalid_names(&*dirs.fs, &dirs.snap_dir)?;
        if dirs.log_dir != dirs.snap_dir {
            names::warn_about_invalid_names(&*dirs.fs, &dirs.log_dir)?;
        }
        disk_space::make_room_for_start(&dirs);
        Ok(Self {
            dirs: Arc::new(dirs),
            is_recovered: false,
        })
    }

    /// Takes the directories back from the handles, so that the history can be changed or read
    /// again. Flushes everything that was appended.
    ///
    /// # Errors
    /// [`LogError`], which is final.
    ///
    /// # Panics
    /// If the handles belong to different directories.
    pub fn from_handles(log: LogWriter, snapshots: SnapshotStore) -> Result<Self, LogError> {
        let dirs = snapshots.into_dirs();
        assert!(
            Arc::ptr_eq(&dirs, log.dirs()),
            "the log and the snapshots belong to different directories"
        );
        log.close()?;
        Ok(Self {
            dirs,
            is_recovered: true,
        })
    }

    /// Removes all transactions after `target` (TRUNC) from the logs, and all snapshots that
    /// contain one of them. A quarantined copy keeps the transactions. This refuses to remove
    /// transactions that are known to be committed.
    ///
    /// The change is atomic. After a crash, the next [`recover`](Self::recover) finds either the
    /// old history or the truncated one. After this returns, the history is truncated.
    ///
    /// `target` is a transaction in the logs or the zxid of a snapshot. It can also be zxid 0 of an
    /// epoch, if the history contains the first transaction of that epoch. If the history already
    /// ends at `target`, nothing changes.
    ///
    /// # Errors
    /// [`TruncateError`]. Nothing was changed, unless the file system failed. Such a failure is
    /// final, and the next start completes the change if it had begun.
    ///
    /// # Panics
    /// If the history was not recovered before: the part to keep may not be on disk.
    pub fn truncate(&mut self, target: Zxid) -> Result<(), TruncateError> {
        assert!(
            self.is_recovered,
            "recover the history before truncating it"
        );
        truncate::truncate(&self.dirs, target)
    }

    pub(crate) fn from_dirs(dirs: Arc<DataDirectories>) -> Self {
        Self {
            dirs,
            is_recovered: false,
        }
    }

    /// Starts to receive a leader's snapshot of `zxid` (SNAP). The snapshot goes to `into` and to
    /// the disk. This also works if the present history is unreadable.
    ///
    /// # Errors
    /// [`RecoverError`]. The history is unchanged.
    pub fn receive_snapshot(
        self,
        zxid: Zxid,
        into: &mut impl RecoverySink,
    ) -> Result<SnapshotInstall, RecoverError> {
        SnapshotInstall::begin(self.dirs, zxid, into)
    }

    /// Recovers the state from the newest readable snapshot and all transactions after it.
    ///
    /// If a crash interrupted a change of the history, this first completes the change. After
    /// reading, it removes what crashes left behind: a torn tail of the newest log, space allocated
    /// ahead, and unfinished snapshots. `docs/adr/0002-torn-or-corrupt.md` explains how recovery
    /// distinguishes a torn tail from corruption.
    ///
    /// # Errors
    /// [`RecoverError`] if data cannot be read that may have been acknowledged. Logs and snapshots
    /// are unchanged, unless the file system failed.
    pub fn recover(self, into: &mut impl RecoverySink) -> Result<RecoveredStorage, RecoverError> {
        intent::complete_interrupted_change(&self.dirs)?;
        let (report, mark) = recovery::recover(&self.dirs, into)?;
        Ok(RecoveredStorage::new(self.dirs, mark, report))
    }

    /// Like [`recover`](Self::recover), for a member that can copy the data from other voters.
    ///
    /// If a file is corrupt, missing or inconsistent, this returns an empty, incomplete history and
    /// moves no file. The accepted epoch and the cluster id stay if they are readable. Pass the log
    /// and the epochs to a [`StorageWorker`](crate::StorageWorker): it quarantines the files before
    /// the first job that a leader causes.
    ///
    /// # Errors
    /// [`RecoverError`] if the cause may be the configuration, a permission, a newer file format or
    /// a temporary failure.
    pub fn recover_or_quarantine(
        self,
        into: &mut impl RecoverySink,
    ) -> Result<RecoveredStorage, RecoverError> {
        repair::recover_or_quarantine(&self.dirs, into)
    }

    /// Checks that no other process has deleted or cut a file of the history.
    pub(crate) fn check_recovery_files(&self) -> Result<(), LogError> {
        self.dirs.recovery_files.check(&*self.dirs.fs)
    }

    /// Returns the handles that [`from_handles`](Self::from_handles) took. The history must be
    /// unchanged and end with `last_zxid`. This reads no log, so a corrupt one does not matter.
    pub(crate) fn into_handles(
        self,
        last_zxid: Zxid,
    ) -> Result<(LogWriter, SnapshotStore), IoError> {
        let log = LogWriter::reopen(Arc::clone(&self.dirs), last_zxid)?;
        Ok((log, SnapshotStore::new(self.dirs)))
    }
}

impl RecoveredStorage {
    pub(crate) fn new(dirs: Arc<DataDirectories>, mark: MarkFile, report: RecoveryReport) -> Self {
        Self {
            log: LogWriter::new(Arc::clone(&dirs), mark, report.last_zxid),
            snapshots: SnapshotStore::new(Arc::clone(&dirs)),
            epochs: EpochFiles::new(Arc::clone(&dirs), report.last_zxid),
            space: SpaceReclaimer::new(Arc::clone(&dirs)),
            preparer: LogPreparer::new(Arc::clone(&dirs)),
            quarantine: dirs.quarantine_store(),
            history: HistoryReader::new(dirs),
            report,
        }
    }
}
