//! Reads the history in data directories without locking or changing them. They may belong to a
//! running server, or be a copy. The rules for tears and corruption are those of
//! [`crate::recover`].

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use zk_proto::{TxnRecord, Zxid};

use crate::directories::DataDirectories;
use crate::error::IoContext;
use crate::log::flushed_mark::{read_committed_zxid, read_mark_unless_copied};
use crate::log::sequence::{first_txn_time_ms, oldest_needed_log};
use crate::names::DataFile;
use crate::recover::{recover_snapshot, replay_logs};
use crate::snapshot::looks_finished;
use crate::{
    FileSystem, IoError, IoOp, QuarantineKind, RecoverError, RecoverySink, StorageConfig,
    TxnLogItem, TxnLogReader, history_files, names,
};

/// The snapshots and logs in two directories.
#[derive(Debug)]
pub struct StoredHistory {
    dirs: DataDirectories,
    /// `Some` if [`replaced_copies`](Self::replaced_copies) has found this history.
    copy: Option<ReplacedCopy>,
}

/// A quarantined copy with earlier states of a server's present history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplacedCopy {
    /// The copy's `dataDir`.
    pub path: PathBuf,
    /// The copy's last restore point. The ensemble may have dropped the transactions after it.
    pub committed_zxid: Zxid,
}

/// A transaction after which the state can be rebuilt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RestorePoint {
    /// The transaction.
    pub zxid: Zxid,
    /// Its time on the leader's clock, in ms since 1970.
    pub time_ms: i64,
}

impl From<&TxnRecord> for RestorePoint {
    fn from(record: &TxnRecord) -> Self {
        Self {
            zxid: record.header.zxid,
            time_ms: record.header.time_ms,
        }
    }
}

/// Why a [`StoredHistory`] cannot be read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StoredHistoryError {
    /// The directory has no snapshot from which the replay can start.
    #[error(
        "{} has no snapshot at or before the requested state: see `zk files restore-points`",
        .0.display()
    )]
    NoSnapshot(PathBuf),
    /// The logs are in another directory.
    #[error(
        "{} has no txn logs: name the server's dataLogDir too, or use a snapshot file",
        .0.display())]
    NoLogs(PathBuf),
    /// This file shows that a change of the history is unfinished.
    #[error("{} shows an unfinished change: start the server once to complete it", .0.display())]
    UnfinishedChange(PathBuf),
    /// The member of this directory has lost data, and has not copied the leader's data yet.
    #[error(
        "the member of {} has lost data: use another member, or a copy from `zk files quarantine \
         list`",
        .0.display()
    )]
    Incomplete(PathBuf),
    /// The files are corrupt, or the receiver rejected them.
    #[error(transparent)]
    Recover(#[from] RecoverError),
    /// A call of the file system failed.
    #[error(transparent)]
    Io(#[from] IoError),
}

impl StoredHistory {
    /// Finds the files. Each path names a directory `version-2` or its parent.
    ///
    /// # Errors
    /// [`StoredHistoryError`] if the directories show that they hold only a part of a history.
    pub fn open(
        fs: Arc<dyn FileSystem>,
        data_dir: &Path,
        data_log_dir: &Path,
    ) -> Result<Self, StoredHistoryError> {
        let exists = |path: &Path| fs.exists(path).context(IoOp::Exists, path);
        let resolve = |dir: &Path| {
            let inner = dir.join(names::VERSION_DIR);
            exists(&inner).map(|exists| if exists { inner } else { dir.to_owned() })
        };
        let (snap_dir, log_dir) = (resolve(data_dir)?, resolve(data_log_dir)?);
        let intent = snap_dir.join(names::INTENT_FILE);
        if exists(&intent)? {
            return Err(StoredHistoryError::UnfinishedChange(intent));
        }
        if names::list_logs(&*fs, &log_dir)?.is_empty()
            && !exists(&log_dir.join(names::FLUSHED_MARK_FILE))?
        {
            return Err(StoredHistoryError::NoLogs(log_dir));
        }
        let dirs =
            DataDirectories::without_locks(fs, StorageConfig::new(data_dir), snap_dir, log_dir);
        Ok(Self { dirs, copy: None })
    }

    /// The copies with earlier states of this history, oldest first. Each ends with its committed
    /// zxid. The transactions between two of them are missing, so each must be replayed alone.
    ///
    /// A copy with another cluster id, or from before a loss of committed transactions, may have
    /// states that this history never had. Such copies are left out.
    ///
    /// # Errors
    /// [`IoError`].
    pub fn replaced_copies(&self) -> Result<Vec<Self>, IoError> {
        let dirs = &self.dirs;
        let Some(cluster_id) = history_files::read_id(dirs, &dirs.snap_dir) else {
            return Ok(Vec::new());
        };
        let copies = dirs.quarantine_store().list()?;
        let last_loss = copies
            .iter()
            .rposition(|copy| copy.kind == QuarantineKind::Committed);
        let mut histories = Vec::new();
        for copy in copies.into_iter().skip(last_loss.unwrap_or(0)) {
            let (snap_dir, log_dir) = copy.version_dirs();
            if copy.kind != QuarantineKind::Replaced
                || history_files::read_id(dirs, &snap_dir) != Some(cluster_id)
            {
                continue;
            }
            let committed_zxid = read_committed_zxid(&*dirs.fs, &log_dir)?;
            let config = StorageConfig::new(&copy.data_dir);
            let fs = Arc::clone(&dirs.fs);
            histories.push(Self {
                dirs: DataDirectories::without_locks(fs, config, snap_dir, log_dir),
                copy: Some(ReplacedCopy {
                    path: copy.data_dir,
                    committed_zxid,
                }),
            });
        }
        Ok(histories)
    }

    /// `None` for the directories that were passed to [`open`](Self::open).
    #[must_use]
    pub const fn as_copy(&self) -> Option<&ReplacedCopy> {
        self.copy.as_ref()
    }

    /// Whether the name of a snapshot shows that a replay up to `zxid` can begin.
    ///
    /// # Errors
    /// [`IoError`].
    pub fn has_snapshot_up_to(&self, zxid: Zxid) -> Result<bool, IoError> {
        let snapshots = names::list_snapshots(&*self.dirs.fs, &self.dirs.snap_dir)?;
        Ok(snapshots.first().is_some_and(|oldest| oldest.zxid <= zxid))
    }

    /// The highest zxid that the names of the files and the epoch files show.
    ///
    /// # Errors
    /// [`IoError`].
    pub fn newest_zxid(&self) -> Result<Zxid, IoError> {
        crate::restore_target::newest_zxid(&self.dirs)
    }

    /// The transaction in the flushed mark. A copy of a running server's files has no valid mark.
    ///
    /// # Errors
    /// [`IoError`].
    pub fn marked_zxid(&self) -> Result<Option<Zxid>, IoError> {
        let (mark, _) = read_mark_unless_copied(&*self.dirs.fs, &self.dirs.log_dir)?;
        Ok(mark.map(|mark| mark.zxid))
    }

    /// The last readable transaction whose time is at most `time_ms`, if the files have one.
    ///
    /// # Errors
    /// [`IoError`].
    pub fn zxid_at(&self, time_ms: i64) -> Result<Option<Zxid>, IoError> {
        let fs = &*self.dirs.fs;
        let mut logs = self.list_logs()?;
        let mut first = 0;
        for (index, log) in logs.iter().enumerate() {
            match first_txn_time_ms(fs, log) {
                Some(first_ms) if first_ms > time_ms => break,
                Some(_) => first = index,
                None => {}
            }
        }
        // No log has the last transaction of a leader's snapshot.
        let (_, milestones) = read_mark_unless_copied(fs, &self.dirs.log_dir)?;
        let mut last = match milestones.snapshot_txn {
            Some(txn) if txn.time_ms <= time_ms && self.has_snapshot_up_to(txn.zxid)? => {
                Some(txn.zxid)
            }
            Some(_) | None => None,
        };
        self.visit_logs(logs.drain(first..), |record| {
            if record.header.time_ms > time_ms {
                return ControlFlow::Break(());
            }
            last = Some(record.header.zxid);
            ControlFlow::Continue(())
        })?;
        Ok(last)
    }

    /// The oldest and the newest logged transaction after which the state can be rebuilt. `None` if
    /// no transaction follows a snapshot. This does not check the files in between.
    ///
    /// # Errors
    /// [`IoError`].
    pub fn restore_points(&self) -> Result<Option<[RestorePoint; 2]>, IoError> {
        let mut oldest = None;
        self.visit_restorable_txns(|record| {
            oldest = Some(RestorePoint::from(record));
            ControlFlow::Break(())
        })?;
        let fs = &*self.dirs.fs;
        let mut logs = self.list_logs()?;
        let last_log = oldest_needed_log(fs, &logs, Zxid(i64::MAX));
        let mut newest = None;
        self.visit_logs(logs.drain(last_log..), |record| {
            newest = Some(RestorePoint::from(record));
            ControlFlow::Continue(())
        })?;
        Ok(oldest.zip(newest).map(Into::into))
    }

    /// Passes the readable transactions from that of the oldest finished snapshot on to `visit`.
    ///
    /// # Errors
    /// [`IoError`].
    pub fn visit_restorable_txns(
        &self,
        mut visit: impl FnMut(&TxnRecord) -> ControlFlow<()>,
    ) -> Result<(), IoError> {
        let Some(base) = self.oldest_snapshot()? else {
            return Ok(());
        };
        let fs = &*self.dirs.fs;
        let mut logs = self.list_logs()?;
        let first = oldest_needed_log(fs, &logs, base);
        self.visit_logs(logs.drain(first..), |record| {
            if record.header.zxid < base {
                return ControlFlow::Continue(());
            }
            visit(record)
        })
    }

    /// The zxid of the oldest finished snapshot.
    ///
    /// # Errors
    /// [`IoError`].
    pub fn oldest_snapshot(&self) -> Result<Option<Zxid>, IoError> {
        for snapshot in names::list_snapshots(&*self.dirs.fs, &self.dirs.snap_dir)? {
            if looks_finished(&*self.dirs.fs, &snapshot.path, snapshot.bytes)? {
                return Ok(Some(snapshot.zxid));
            }
        }
        Ok(None)
    }

    /// Passes the newest readable snapshot up to `snapshot_zxid_max` to `into`, and then all later
    /// transactions.
    ///
    /// # Errors
    /// [`StoredHistoryError`]. `into` has received everything before the fault.
    pub fn read(
        &self,
        snapshot_zxid_max: Zxid,
        into: &mut impl RecoverySink,
    ) -> Result<(), StoredHistoryError> {
        if self
            .dirs
            .exists(&self.dirs.snap_dir.join(names::INCOMPLETE_FILE))?
        {
            return Err(StoredHistoryError::Incomplete(self.dirs.snap_dir.clone()));
        }
        let mut snapshots = names::list_snapshots(&*self.dirs.fs, &self.dirs.snap_dir)?;
        snapshots.retain(|file| file.zxid <= snapshot_zxid_max);
        if snapshots.is_empty() {
            return Err(StoredHistoryError::NoSnapshot(self.dirs.snap_dir.clone()));
        }
        let base = recover_snapshot(&self.dirs, snapshots, &[], into)?;
        self.replay(base.zxid, base.unreadable_snapshots, into)
    }

    /// Passes all transactions after `base` to `into`, which already has the state at `base`.
    ///
    /// # Errors
    /// As for [`read`](Self::read).
    pub fn read_logs(
        &self,
        base: Zxid,
        into: &mut impl RecoverySink,
    ) -> Result<(), StoredHistoryError> {
        self.replay(base, Vec::new(), into)
    }

    /// The last transaction that counts as a restore point.
    fn zxid_max(&self) -> Zxid {
        self.as_copy()
            .map_or(Zxid(i64::MAX), |copy| copy.committed_zxid)
    }

    fn list_logs(&self) -> Result<Vec<DataFile>, IoError> {
        let mut logs = names::list_logs(&*self.dirs.fs, &self.dirs.log_dir)?;
        logs.retain(|log| log.zxid <= self.zxid_max());
        Ok(logs)
    }

    fn visit_logs(
        &self,
        logs: impl Iterator<Item = DataFile>,
        mut visit: impl FnMut(&TxnRecord) -> ControlFlow<()>,
    ) -> Result<(), IoError> {
        for log in logs {
            for item in TxnLogReader::open(&*self.dirs.fs, &log.path)? {
                let TxnLogItem::Txn {
                    record: Ok(record), ..
                } = item?
                else {
                    continue;
                };
                if record.header.zxid > self.zxid_max() || visit(&record).is_break() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    fn replay(
        &self,
        base: Zxid,
        unreadable_snapshots: Vec<DataFile>,
        into: &mut impl RecoverySink,
    ) -> Result<(), StoredHistoryError> {
        let (fs, log_dir) = (&*self.dirs.fs, &self.dirs.log_dir);
        // The mark comes first. A running server then has all marked transactions in these logs.
        let (mark, mut milestones) = read_mark_unless_copied(fs, log_dir)?;
        let mut logs = names::list_logs(fs, log_dir)?;
        replay_logs(
            &self.dirs,
            base,
            unreadable_snapshots,
            &mut logs,
            mark,
            &mut milestones,
            into,
        )?;
        Ok(())
    }
}
