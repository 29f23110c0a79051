//! Reads the history in data directories without locking or changing them. They may belong to a
//! running server, or be a copy. The rules for tears and corruption are those of
//! [`crate::recovery`].

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use zk_proto::{TxnHeader, TxnRecord, Zxid};

use crate::directories::DataDirectories;
use crate::error::IoContext;
use crate::log::flushed_mark::{read_committed_zxid, read_mark_unless_copied};
use crate::log::sequence::oldest_needed_log;
use crate::names::DataFile;
use crate::recovery::{recover_snapshot, replay_logs};
use crate::replication::history_files;
use crate::snapshot::looks_finished;
use crate::{
    FileSystem, GapEvidence, IoError, IoOp, QuarantineKind, RecoverError, RecoverySink,
    StorageConfig, TxnLogItem, TxnLogReader, names,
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

impl From<TxnHeader> for RestorePoint {
    fn from(TxnHeader { zxid, time_ms, .. }: TxnHeader) -> Self {
        Self { zxid, time_ms }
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
        crate::restore::target::newest_zxid(&self.dirs)
    }

    /// The transaction in the flushed mark. A copy of a running server's files has no valid mark.
    ///
    /// # Errors
    /// [`IoError`].
    pub fn marked_zxid(&self) -> Result<Option<Zxid>, IoError> {
        let (mark, _) = read_mark_unless_copied(&*self.dirs.fs, &self.dirs.log_dir)?;
        Ok(mark.map(|mark| mark.zxid))
    }

    /// The last transaction in the leader's snapshot with which this history begins. No log has it.
    ///
    /// # Errors
    /// [`IoError`].
    pub fn snapshot_txn(&self) -> Result<Option<RestorePoint>, IoError> {
        let (_, milestones) = read_mark_unless_copied(&*self.dirs.fs, &self.dirs.log_dir)?;
        match milestones.snapshot_txn {
            Some(header) if self.has_snapshot_up_to(header.zxid)? => Ok(Some(header.into())),
            Some(_) | None => Ok(None),
        }
    }

    /// Reads the facts that show gaps in the logs.
    ///
    /// # Errors
    /// [`IoError`].
    pub fn gap_evidence(&self) -> Result<GapEvidence, IoError> {
        let fs = &*self.dirs.fs;
        let mut snapshots = BTreeSet::new();
        for snapshot in names::list_snapshots(fs, &self.dirs.snap_dir)? {
            // An unreadable file may be a finished snapshot.
            if !matches!(
                looks_finished(fs, &snapshot.path, snapshot.bytes),
                Ok(false)
            ) {
                snapshots.insert(snapshot.zxid);
            }
        }
        let (_, milestones) = read_mark_unless_copied(fs, &self.dirs.log_dir)?;
        Ok(GapEvidence {
            snapshots,
            epoch_ends: BTreeSet::from_iter(milestones.epoch_ends),
        })
    }

    /// The oldest and the newest transaction of each range in which the states can be rebuilt. The
    /// logs may have a gap between two ranges. This reads all logs, but no snapshot.
    ///
    /// # Errors
    /// [`IoError`].
    pub fn restore_ranges(&self) -> Result<Vec<[RestorePoint; 2]>, IoError> {
        let mut ranges: Vec<[RestorePoint; 2]> = Vec::new();
        let Some(base) = self.oldest_snapshot()? else {
            return Ok(ranges);
        };
        let evidence = self.gap_evidence()?;
        self.visit_txns(base, |record| {
            let point = RestorePoint::from(record.header);
            match ranges.last_mut() {
                Some([_, newest]) if !evidence.link(newest.zxid, point.zxid).may_be_gap() => {
                    *newest = point;
                }
                Some(_) | None => ranges.push([point, point]),
            }
            ControlFlow::Continue(())
        })?;
        Ok(ranges)
    }

    /// Passes each readable transaction from `first` on to `visit`, once and in the order of the
    /// zxids. A copy ends with its committed zxid.
    ///
    /// # Errors
    /// [`IoError`].
    pub fn visit_txns(
        &self,
        first: Zxid,
        mut visit: impl FnMut(&TxnRecord) -> ControlFlow<()>,
    ) -> Result<(), IoError> {
        let mut logs = self.list_logs()?;
        let first_log = oldest_needed_log(&*self.dirs.fs, &logs, first);
        let mut zxid_min = first;
        self.visit_logs(logs.drain(first_log..), |record| {
            // Learners of Apache's server repeat transactions.
            if record.header.zxid < zxid_min {
                return ControlFlow::Continue(());
            }
            zxid_min = record.header.zxid.next();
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
