//! The storage worker, which carries out the storage jobs of a server one after another.
//!
//! The server runs the worker in a thread. The simulator runs it in virtual time. Both therefore
//! write the same files in the same order, and restart from the same state.
//!
//! ```text
//! Append ──────────────────────────────────────────────────> Flushed
//! AcceptEpoch, SetCurrentEpoch ────────────────────────────> EpochStored
//! StoreHistory, StoreMembership, SyncFlushedMark ──────────> Completed, and durable
//! StorePresumption ────────────────────────────────────────> Completed, and durable
//! RollLog ─────────────────────────────────────────────────> LogRolled
//! TruncateTail ────────────────────────────────────────────> TailTruncated
//! Truncate ────────────────────────────────────────────────> Reloaded or TruncateRefused
//! ReceiveSnapshot ──> feed_snapshot … ──> InstallSnapshot ─> Reloaded
//!                                    └──> AbandonSnapshot ─> SnapshotAbandoned
//! ```
//!
//! [`SnapshotStore::write`](crate::SnapshotStore::write) writes snapshots in parallel to the
//! worker. A job that reloads the history borrows the [`SnapshotStore`], and its outcome returns
//! it. No snapshot can be written in the meantime.
//!
//! Such a job also brings the server's tree. The worker frees that tree before it builds the next
//! one, so the server never needs memory for two.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use zk_proto::quorum::{EnsembleConfig, HistoryStatus, HistoryTag};
use zk_proto::{TxnHeader, Zxid};

use crate::quarantine::QuarantineReason;
use crate::replication::truncate::truncate_tail;
use crate::{
    Epochs, InstallError, IoError, LogError, LogWriter, QuarantineKind, RecoverError,
    RecoveredStorage, RecoveryReport, RecoverySink, SnapshotError, SnapshotInstall,
    SnapshotReadError, SnapshotStore, SpaceJob, StateToRescue, Storage, TruncateError,
};

/// The server sends [`StorageJob::SyncFlushedMark`] when nothing was appended for this long.
pub const MARK_SYNC_IDLE_DELAY: Duration = Duration::from_secs(1);

/// The server's part of the work: the state in memory, and the files with the membership.
pub trait WorkerHost {
    /// Receives the state while recovery reads it.
    type Sink: RecoverySink;
    /// The state in memory after the last transaction of a history.
    type State;
    /// The state in memory at one zxid, from which the server writes a snapshot.
    type View;
    /// The large part of the state in memory.
    type Tree;
    /// Why the server must stop.
    type Error: From<JobError>;

    /// Creates a receiver with an empty state.
    fn new_sink(&self) -> Self::Sink;

    /// Returns the state after recovery has read the whole history.
    ///
    /// # Errors
    /// Why this server cannot use the state. The server must stop.
    fn finish_recovery(&self, sink: Self::Sink) -> Result<Self::State, Self::Error>;

    /// Stores the active membership and the proposed one.
    ///
    /// # Errors
    /// Why the membership is not on disk. The server must stop.
    fn store_membership(
        &mut self,
        active_config: &EnsembleConfig,
        proposed: Option<&EnsembleConfig>,
    ) -> Result<(), Self::Error>;
}

/// A job for the worker. `V` is [`WorkerHost::View`], and `T` is [`WorkerHost::Tree`].
#[derive(Debug)]
pub enum StorageJob<V, T> {
    /// Append transactions with one write and one sync.
    Append(Vec<(Zxid, Bytes)>),
    /// Promise to follow no leader of an older epoch (`acceptedEpoch`).
    AcceptEpoch(u32),
    /// Record that the history of this epoch's leader is on disk (`currentEpoch`).
    SetCurrentEpoch(u32),
    /// Store the cluster id, or the mark of incomplete data: see [`Epochs::set_history`].
    StoreHistory(HistoryStatus),
    /// See [`Epochs::set_presumption`].
    StorePresumption(bool),
    /// Store the membership.
    StoreMembership {
        /// The active membership.
        active_config: EnsembleConfig,
        /// The proposed membership, if there is one.
        proposed: Option<EnsembleConfig>,
    },
    /// End the current log file. The server then writes this view as a snapshot.
    RollLog(V),
    /// Make the flushed mark durable. The server sends this when nothing was appended for
    /// [`MARK_SYNC_IDLE_DELAY`].
    SyncFlushedMark,
    /// Remove the transactions after this one (TRUNC). The server has never applied them.
    TruncateTail(Zxid),
    /// Remove the newest transactions (TRUNC), and load the tree again.
    Truncate {
        /// The last transaction to keep.
        target: Zxid,
        /// The tree of the present history.
        tree: T,
    },
    /// Start to receive a leader's snapshot (SNAP). [`StorageWorker::feed_snapshot`] takes its
    /// bytes.
    ReceiveSnapshot {
        /// The zxid of the snapshot.
        zxid: Zxid,
        /// The header of the transaction `zxid`, if the leader has sent it.
        last_txn: Option<TxnHeader>,
        /// The tag that takes effect together with the snapshot. `None` keeps the present one.
        tag: Option<HistoryTag>,
        /// A committed transaction of this server that the snapshot is known to lack.
        lost_zxid: Option<Zxid>,
        /// The tree of the present history.
        tree: T,
    },
    /// Replace the history with the received snapshot.
    InstallSnapshot,
    /// Read the old history again, because the snapshot did not arrive completely.
    AbandonSnapshot,
}

impl<V, T> StorageJob<V, T> {
    /// Whether the job begins a change of the history. No snapshot may be written during such a
    /// change, so the server first calls [`StorageWorker::lend_snapshot_store`].
    pub const fn needs_snapshot_store(&self) -> bool {
        matches!(self, Self::Truncate { .. } | Self::ReceiveSnapshot { .. })
    }

    /// The transactions that the job appends.
    pub fn txns(&self) -> &[(Zxid, Bytes)] {
        match self {
            Self::Append(txns) => txns,
            _ => &[],
        }
    }
}

/// The result of a job.
#[derive(Debug)]
pub enum JobOutcome<S, V, T> {
    /// The transactions up to this one are on disk.
    Flushed(Zxid),
    /// The epoch is on disk.
    EpochStored,
    /// The log file has ended. The server now writes this view as a snapshot.
    LogRolled(V),
    /// The job is done.
    Completed,
    /// The log ends with this transaction. After an error, the history is unchanged, and the leader
    /// must send a snapshot.
    TailTruncated(Result<Zxid, TruncateError>),
    /// The history was truncated or replaced.
    Reloaded {
        /// The state after the last transaction of the new history.
        state: S,
        /// The files and transactions that were read.
        report: RecoveryReport,
        /// Returned, so that the server can write snapshots again.
        snapshots: SnapshotStore,
    },
    /// The history cannot be truncated and is unchanged. The leader must send a snapshot.
    TruncateRefused {
        /// Why the history cannot be truncated.
        reason: TruncateError,
        /// The tree of the job.
        tree: T,
        /// Returned, so that the server can write snapshots again.
        snapshots: SnapshotStore,
    },
    /// The history is unchanged, and was read again.
    SnapshotAbandoned {
        /// The state after the last transaction of the history.
        state: S,
        /// The files and transactions that were read.
        report: RecoveryReport,
        /// Returned, so that the server can write snapshots again.
        snapshots: SnapshotStore,
    },
}

/// The [`JobOutcome`] with the types of a host.
pub type HostJobOutcome<H> =
    JobOutcome<<H as WorkerHost>::State, <H as WorkerHost>::View, <H as WorkerHost>::Tree>;

/// Why a job failed. The server must stop, because only a restart can find out what is on disk.
#[derive(Debug, thiserror::Error)]
pub enum JobError {
    /// The log cannot be written.
    #[error(transparent)]
    Log(#[from] LogError),
    /// An epoch file cannot be written.
    #[error(transparent)]
    Epoch(IoError),
    /// The history cannot be truncated.
    #[error("cannot remove the transactions after {target}: {source}")]
    Truncate {
        /// The last transaction to keep.
        target: Zxid,
        /// Why the truncation failed.
        source: TruncateError,
    },
    /// The history cannot be recovered.
    #[error(transparent)]
    Recover(#[from] RecoverError),
    /// A leader's snapshot cannot be stored.
    #[error(transparent)]
    Install(#[from] InstallError),
}

/// Why the bytes of a leader's snapshot were not accepted.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SnapshotFeedError {
    /// The bytes are not a valid snapshot. The server sends [`StorageJob::AbandonSnapshot`] next.
    #[error("it is not a snapshot: {0}")]
    Invalid(SnapshotReadError),
    /// The disk failed. The server must stop.
    #[error(transparent)]
    Disk(#[from] JobError),
}

/// Carries out [`StorageJob`]s. Between two jobs, everything that was acknowledged is on disk.
#[derive(Debug)]
pub struct StorageWorker<H: WorkerHost> {
    host: H,
    /// `None` while the worker receives a snapshot.
    log: Option<LogWriter>,
    /// The epochs, if this server is a member of an ensemble.
    epochs: Option<Epochs>,
    /// The store that the server has lent for the next job.
    lent_snapshots: Option<SnapshotStore>,
    incoming_snapshot: Option<(SnapshotInstall, H::Sink)>,
    /// The last transaction of the log that the worker closed to change the history.
    closed_log_zxid: Zxid,
    /// The finding of a failed TRUNC or DIFF. It applies to the leader's next snapshot.
    sync_finding: Option<QuarantineReason>,
}

impl<H: WorkerHost> StorageWorker<H> {
    /// Continues a recovered history. A standalone server has no `epochs`.
    pub const fn new(host: H, log: LogWriter, epochs: Option<Epochs>) -> Self {
        Self {
            host,
            log: Some(log),
            epochs,
            lent_snapshots: None,
            incoming_snapshot: None,
            closed_log_zxid: Zxid::ZERO,
            sync_finding: None,
        }
    }

    /// The epochs on disk, if this server is a member of an ensemble.
    pub const fn epochs(&self) -> Option<&Epochs> {
        self.epochs.as_ref()
    }

    /// See [`LogWriter::record_committed`]. Report a transaction before any later job that changes
    /// the history.
    pub fn record_committed(&mut self, zxid: Zxid) {
        if let Some(log) = &mut self.log {
            log.record_committed(zxid);
        }
    }

    /// See [`LogWriter::take_space_job`].
    pub fn take_space_job(&mut self) -> Option<SpaceJob> {
        self.log.as_mut()?.take_space_job()
    }

    /// Takes the store for a job that [needs it](StorageJob::needs_snapshot_store).
    pub fn lend_snapshot_store(&mut self, snapshots: SnapshotStore) {
        self.lent_snapshots = Some(snapshots);
    }

    /// See [`LogWriter::check_recovery_files`].
    ///
    /// # Errors
    /// Why the server must stop.
    pub fn check_recovery_files(&mut self) -> Result<(), LogError> {
        self.log
            .as_mut()
            .map_or(Ok(()), LogWriter::check_recovery_files)
    }

    /// Saves the state in memory after a job has failed because [a file is
    /// lost](LogError::is_file_lost). `cause` describes that error.
    ///
    /// The state of a standalone server has every acknowledged write, so it becomes the history. A
    /// member may have acknowledged proposals that it has not applied, so its state becomes a
    /// quarantined copy. So does the state of a server whose directory was replaced.
    ///
    /// # Errors
    /// [`InstallError`].
    pub fn rescue(
        self,
        snapshots: &SnapshotStore,
        state: StateToRescue<'_>,
        cause: &str,
    ) -> Result<(), InstallError> {
        match self.log.filter(|_| self.epochs.is_none()) {
            Some(log) if log.has_its_directories().map_err(RecoverError::from)? => {
                snapshots.rescue_in_place(state, cause)
            }
            _ => Ok(snapshots.rescue_into_copy(state, cause)?),
        }
    }

    /// Carries out one job. The result is durable when this returns.
    ///
    /// # Errors
    /// Why the server must stop.
    ///
    /// # Panics
    /// If the job is not allowed now, such as [`StorageJob::InstallSnapshot`] without
    /// [`StorageJob::ReceiveSnapshot`].
    pub fn perform_job(
        &mut self,
        job: StorageJob<H::View, H::Tree>,
    ) -> Result<HostJobOutcome<H>, H::Error> {
        if !matches!(
            job,
            StorageJob::SyncFlushedMark
                | StorageJob::RollLog(_)
                | StorageJob::StoreMembership { .. }
                | StorageJob::StorePresumption(_)
        ) {
            self.perform_pending_repair().map_err(JobError::from)?;
        }
        match job {
            StorageJob::Append(txns) => {
                self.sync_finding = None;
                let log = self.log_writer();
                for (zxid, record) in txns {
                    log.append(zxid, &record);
                }
                let flushed = log.flush().map_err(JobError::from)?;
                return Ok(JobOutcome::Flushed(flushed));
            }
            StorageJob::AcceptEpoch(epoch) => {
                let written = self.epoch_files().set_accepted(epoch);
                written.map_err(JobError::Epoch)?;
                return Ok(JobOutcome::EpochStored);
            }
            StorageJob::SetCurrentEpoch(epoch) => {
                let written = self.epoch_files().set_current(epoch);
                written.map_err(JobError::Epoch)?;
                return Ok(JobOutcome::EpochStored);
            }
            StorageJob::StoreHistory(history) => {
                let written = self.epoch_files().set_history(history);
                written.map_err(JobError::Epoch)?;
            }
            StorageJob::StorePresumption(presumes_ours) => {
                let written = self.epoch_files().set_presumption(presumes_ours);
                written.map_err(JobError::Epoch)?;
            }
            StorageJob::StoreMembership {
                active_config,
                proposed,
            } => {
                self.host
                    .store_membership(&active_config, proposed.as_ref())?;
            }
            StorageJob::RollLog(view) => {
                self.log_writer().roll().map_err(JobError::from)?;
                return Ok(JobOutcome::LogRolled(view));
            }
            StorageJob::SyncFlushedMark => {
                if let Some(log) = &mut self.log {
                    log.sync_flushed_mark().map_err(JobError::from)?;
                }
            }
            StorageJob::TruncateTail(target) => return Ok(self.truncate_tail(target)?),
            StorageJob::Truncate { target, tree } => return self.truncate(target, tree),
            StorageJob::ReceiveSnapshot {
                zxid,
                last_txn,
                tag,
                lost_zxid,
                tree,
            } => {
                drop(tree);
                if let Some(lost) = lost_zxid {
                    self.record_lost_txn(lost);
                }
                self.begin_snapshot(zxid, last_txn, tag)?;
            }
            StorageJob::InstallSnapshot => return self.install_snapshot(),
            StorageJob::AbandonSnapshot => return self.abandon_snapshot(),
        }
        Ok(JobOutcome::Completed)
    }

    /// Takes the next bytes of the leader's snapshot. Returns `None` if the snapshot is incomplete.
    /// At its end, returns the bytes after the snapshot, and the server sends
    /// [`StorageJob::InstallSnapshot`] next.
    ///
    /// # Errors
    /// [`SnapshotFeedError`].
    ///
    /// # Panics
    /// If the worker is not receiving a snapshot.
    pub fn feed_snapshot(&mut self, bytes: Bytes) -> Result<Option<Bytes>, SnapshotFeedError> {
        let receiving = self.incoming_snapshot.as_mut();
        let (install, sink) = receiving.expect("a snapshot is being received");
        install.feed(bytes, sink).map_err(|error| match error {
            SnapshotReadError::Io(error) => {
                JobError::Install(SnapshotError::from(error).into()).into()
            }
            error => SnapshotFeedError::Invalid(error),
        })
    }

    /// Stops in an orderly way: flushes and closes the log.
    ///
    /// # Errors
    /// [`JobError`].
    pub fn close(self) -> Result<(), JobError> {
        Ok(self.log.map_or(Ok(()), LogWriter::close)?)
    }

    /// Notes that the leader's snapshot lacks this committed transaction.
    fn record_lost_txn(&mut self, zxid: Zxid) {
        let text = format!("the leader has another transaction with the committed zxid {zxid}");
        self.sync_finding = Some(QuarantineReason::new(QuarantineKind::Committed, text));
    }

    /// Quarantines corrupt files. An incomplete member stores nothing before it has a leader.
    fn perform_pending_repair(&mut self) -> Result<(), RecoverError> {
        let Some(log) = &mut self.log else {
            return Ok(());
        };
        let Some(repair) = log.dirs().pending_repair().take() else {
            return Ok(());
        };
        repair.perform(log.dirs())?;
        let storage = Storage::from_dirs(Arc::clone(log.dirs()));
        *log = storage.recover(&mut self.host.new_sink())?.log;
        Ok(())
    }

    fn truncate_tail(&mut self, target: Zxid) -> Result<HostJobOutcome<H>, JobError> {
        let log = self.log.take();
        let log = log.expect("only one job at a time changes the history");
        let dirs = Arc::clone(log.dirs());
        let flushed_zxid = log.flushed_zxid();
        log.close()?;
        let (last_zxid, result) = match truncate_tail(&dirs, target) {
            Ok(()) => (target, Ok(target)),
            Err(reason) if reason.needs_snapshot() => {
                self.sync_finding = quarantine_reason(&reason);
                (flushed_zxid, Err(reason))
            }
            Err(source) => return Err(JobError::Truncate { target, source }),
        };
        self.log = Some(LogWriter::reopen(dirs, last_zxid).map_err(LogError::from)?);
        Ok(JobOutcome::TailTruncated(result))
    }

    fn truncate(&mut self, target: Zxid, tree: H::Tree) -> Result<HostJobOutcome<H>, H::Error> {
        let mut storage = self.take_storage()?;
        match storage.truncate(target) {
            Ok(()) => {}
            // The files may be corrupt, so the server continues with the tree that it had.
            Err(reason) if reason.needs_snapshot() => {
                self.sync_finding = quarantine_reason(&reason);
                let handles = storage.into_handles(self.closed_log_zxid);
                let (log, snapshots) = handles.map_err(|error| JobError::Log(error.into()))?;
                self.log = Some(log);
                return Ok(JobOutcome::TruncateRefused {
                    reason,
                    tree,
                    snapshots,
                });
            }
            Err(source) => return Err(JobError::Truncate { target, source }.into()),
        }
        drop(tree);
        let mut sink = self.host.new_sink();
        let recovered = storage.recover(&mut sink).map_err(JobError::from)?;
        let state = self.host.finish_recovery(sink)?;
        Ok(self.finish_reload(state, recovered))
    }

    fn begin_snapshot(
        &mut self,
        zxid: Zxid,
        last_txn: Option<TxnHeader>,
        tag: Option<HistoryTag>,
    ) -> Result<(), JobError> {
        let mut sink = self.host.new_sink();
        let mut install = self.take_storage()?.receive_snapshot(zxid, &mut sink)?;
        install.set_last_txn(last_txn);
        if let Some(tag) = tag {
            install.set_tag(tag);
        }
        self.incoming_snapshot = Some((install, sink));
        Ok(())
    }

    fn install_snapshot(&mut self) -> Result<HostJobOutcome<H>, H::Error> {
        let (mut install, sink) = self.take_incoming_snapshot();
        if let Some(reason) = self.sync_finding.take() {
            install.explain(reason);
        }
        let state = self.host.finish_recovery(sink)?;
        let tag = install.tag();
        let recovered = install.finish().map_err(JobError::from)?;
        if let Some(tag) = tag {
            self.epoch_files().on_tag_installed(tag);
        }
        Ok(self.finish_reload(state, recovered))
    }

    fn finish_reload(&mut self, state: H::State, recovered: RecoveredStorage) -> HostJobOutcome<H> {
        self.log = Some(recovered.log);
        JobOutcome::Reloaded {
            state,
            report: recovered.report,
            snapshots: recovered.snapshots,
        }
    }

    fn abandon_snapshot(&mut self) -> Result<HostJobOutcome<H>, H::Error> {
        let (install, mut sink) = self.take_incoming_snapshot();
        let storage = install.abandon().map_err(RecoverError::from);
        let storage = storage.map_err(JobError::from)?;
        // Recovery accepts an empty directory. The server must not vote with less than it had.
        storage.check_recovery_files().map_err(JobError::from)?;
        let recovered = storage.recover(&mut sink).map_err(JobError::from)?;
        self.log = Some(recovered.log);
        Ok(JobOutcome::SnapshotAbandoned {
            state: self.host.finish_recovery(sink)?,
            report: recovered.report,
            snapshots: recovered.snapshots,
        })
    }

    fn log_writer(&mut self) -> &mut LogWriter {
        let log = self.log.as_mut();
        log.expect("the server appends nothing while the worker receives a snapshot")
    }

    fn epoch_files(&mut self) -> &mut Epochs {
        let epochs = self.epochs.as_mut();
        epochs.expect("only a member of an ensemble has epochs")
    }

    fn take_storage(&mut self) -> Result<Storage, JobError> {
        let snapshots = self.lent_snapshots.take();
        let snapshots = snapshots.expect("the server has lent the snapshot store");
        let log = self.log.take();
        let log = log.expect("only one job at a time changes the history");
        self.closed_log_zxid = log.flushed_zxid();
        Ok(Storage::from_handles(log, snapshots)?)
    }

    fn take_incoming_snapshot(&mut self) -> (SnapshotInstall, H::Sink) {
        let received = self.incoming_snapshot.take();
        received.expect("a snapshot is being received")
    }
}

/// The reason to quarantine the history that a failed truncation has revealed.
fn quarantine_reason(error: &TruncateError) -> Option<QuarantineReason> {
    let kind = match error {
        TruncateError::Committed { .. } => QuarantineKind::Committed,
        TruncateError::Corrupt { .. } => QuarantineKind::Corrupt,
        _ => return None,
    };
    Some(QuarantineReason::new(kind, error))
}
