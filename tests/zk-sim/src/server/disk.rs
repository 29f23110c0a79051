//! The storage of one incarnation of a server: the work of its two threads, and the results.
//!
//! The log thread does one job after the other, in the order of the requests, and writes all
//! waiting transactions at once. The other thread writes snapshots. Each job takes some time, and
//! takes effect at the end of it. A crash before that leaves the first part of the effect. The
//! [`Worker`] of the real server does the actual work.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use zk_proto::Zxid;
use zk_proto::quorum::{EnsembleConfig, HistoryStatus};
use zk_server_core::tree::RecoveredState;
use zk_server_core::{EpochUpdate, SnapshotView};
use zk_startup::{StorageHandles, complete_state, write_snapshot};
use zk_storage::memory::{DiskFault, MemoryFileSystem};
use zk_storage::{
    Epochs, HistoryError, HistoryReader, LogReadLimits, ReclaimOutcome, SnapshotFeedError,
    SnapshotStore, SpaceReclaimer, StorageWorker,
};

use super::planted_storage::ShadowStorage;
use super::restore::{RecoveredHistory, SimStorageHost};
use crate::net::ConnNumber;
use crate::plan::{DiskPlan, WorldPlan};
use crate::planted::PlantedBug;
use crate::random::Random;

/// The approximate number of file system calls in one job.
const FS_CALLS_PER_JOB: u64 = 16;

/// The longest time that a job takes on a slow disk.
const JOB_TIME_MAX: Duration = Duration::from_secs(10);

/// Requests of the core to storage.
#[derive(Debug)]
pub(super) enum DiskRequest {
    Append {
        zxid: Zxid,
        record: Bytes,
    },
    Snapshot(SnapshotView),
    StoreEpoch(EpochUpdate),
    Truncate(Zxid),
    /// Begin to receive a snapshot from the leader.
    ReceiveSnapshot {
        zxid: Zxid,
    },
    /// The snapshot is complete: replace the history with it.
    InstallSnapshot,
    /// The rest of the snapshot will not arrive: delete what has arrived.
    AbandonSnapshot,
    ReadLog {
        link: ConnNumber,
        after: Zxid,
        to: Zxid,
    },
    SyncFlushedMark,
    StoreHistory(HistoryStatus),
    /// Write the membership.
    StoreMembership {
        active_config: EnsembleConfig,
        proposed: Option<EnsembleConfig>,
    },
}

/// The current work of the log thread.
#[derive(Debug)]
enum LogThreadWork {
    Append(Vec<(Zxid, Bytes)>),
    Other(DiskRequest),
}

/// The result of the log thread's work.
#[derive(Debug)]
pub(crate) enum DiskOutcome {
    Flushed(Zxid),
    EpochStored,
    Reloaded(Box<RecoveredState>, RecoveredHistory),
    ReloadFailed,
    ReadyForSnapshot,
    LogRead {
        link: ConnNumber,
        txns: Option<Vec<(Zxid, Bytes)>>,
    },
    Completed,
}

/// An error of the storage. The server must stop after it.
pub(crate) type StorageFailure = Box<dyn std::error::Error>;

#[derive(Debug)]
pub(crate) struct SimStorage {
    plan: DiskPlan,
    worker: StorageWorker<SimStorageHost>,
    /// `None` while the log thread replaces or truncates the history.
    snapshots: Option<SnapshotStore>,
    history: HistoryReader,
    space: SpaceReclaimer,
    is_receiving_snapshot: bool,
    queued_requests: VecDeque<DiskRequest>,
    current_work: Option<LogThreadWork>,
    queued_snapshots: VecDeque<SnapshotView>,
    current_snapshot: Option<SnapshotView>,
    is_mark_synced: bool,
    /// The newest transaction in the log.
    last_zxid: Zxid,
    /// The newest snapshot that this incarnation has written or read.
    pub(crate) newest_snapshot: Zxid,
    planted_bug: Option<PlantedBug>,
    /// The storage for planted bugs.
    shadow_storage: ShadowStorage,
    /// A planted bug has reported the current work as done before it was.
    is_reported_early: bool,
    /// How many times longer than usual each job takes.
    pub(crate) slowdown: u32,
}

impl SimStorage {
    pub(super) fn new(
        plan: &WorldPlan,
        handles: StorageHandles<RecoveredHistory>,
        shadow_storage: ShadowStorage,
        last_zxid: Zxid,
    ) -> Self {
        Self {
            plan: plan.disk.clone(),
            last_zxid,
            newest_snapshot: Zxid::ZERO,
            planted_bug: plan.planted_bug,
            shadow_storage,
            is_reported_early: false,
            worker: handles.worker,
            snapshots: Some(handles.snapshots),
            history: handles.history,
            space: handles.space,
            is_receiving_snapshot: false,
            queued_requests: VecDeque::new(),
            current_work: None,
            queued_snapshots: VecDeque::new(),
            current_snapshot: None,
            is_mark_synced: true,
            slowdown: 1,
        }
    }

    /// The accepted and the current epoch on disk.
    pub(crate) fn epochs(&self) -> (u32, u32) {
        (self.worker.epochs()).map_or((0, 0), |epochs| (epochs.accepted(), epochs.current()))
    }

    /// The status on disk; `None` for a standalone server.
    pub(super) fn history_status(&self) -> Option<HistoryStatus> {
        self.worker.epochs().map(Epochs::history)
    }

    /// The newest flushed transaction; `None` while the history is being replaced or truncated.
    pub(super) fn flushed_zxid(&self) -> Option<Zxid> {
        let changes = |job: &DiskRequest| {
            matches!(
                job,
                DiskRequest::Truncate(_)
                    | DiskRequest::ReceiveSnapshot { .. }
                    | DiskRequest::InstallSnapshot
                    | DiskRequest::AbandonSnapshot
            )
        };
        let is_changing = match &self.current_work {
            Some(LogThreadWork::Other(job)) => changes(job),
            _ => false,
        };
        let is_certain = !self.is_receiving_snapshot
            && !is_changing
            && !self.queued_requests.iter().any(changes);
        is_certain.then_some(self.last_zxid)
    }

    pub(super) fn record_lost_txn(&mut self, zxid: Zxid) {
        self.worker.record_lost_txn(zxid);
    }

    pub(super) fn record_committed(&mut self, zxid: Zxid) {
        self.worker.record_committed(zxid);
    }

    pub(super) fn enqueue(&mut self, job: DiskRequest) {
        self.queued_requests.push_back(job);
    }

    /// Begins the next job if the log thread is idle. Returns how long the job takes.
    pub(crate) fn begin_next_job(&mut self, random: &mut Random) -> Option<Duration> {
        if self.current_work.is_some() {
            return None;
        }
        let has_to_wait = matches!(
            self.queued_requests.front()?,
            DiskRequest::Truncate(_) | DiskRequest::ReceiveSnapshot { .. }
        );
        // The snapshot thread must give the directory back first.
        if has_to_wait && (self.current_snapshot.is_some() || !self.queued_snapshots.is_empty()) {
            return None;
        }
        let (work, syncs) = match self.queued_requests.pop_front()? {
            DiskRequest::Append { zxid, record } => {
                let mut txns = vec![(zxid, record)];
                while let Some(DiskRequest::Append { zxid, record }) = self
                    .queued_requests
                    .pop_front_if(|job| matches!(job, DiskRequest::Append { .. }))
                {
                    txns.push((zxid, record));
                }
                (LogThreadWork::Append(txns), 1)
            }
            job => {
                let syncs = match &job {
                    DiskRequest::Append { .. }
                    | DiskRequest::SyncFlushedMark
                    | DiskRequest::ReadLog { .. }
                    | DiskRequest::ReceiveSnapshot { .. } => 1,
                    DiskRequest::Snapshot(_) => 0,
                    DiskRequest::StoreEpoch(_)
                    | DiskRequest::StoreHistory(_)
                    | DiskRequest::AbandonSnapshot => 2,
                    DiskRequest::StoreMembership { .. } => 4,
                    DiskRequest::Truncate(_) | DiskRequest::InstallSnapshot => 6,
                };
                (LogThreadWork::Other(job), syncs)
            }
        };
        self.current_work = Some(work);
        let takes = (0..syncs).map(|_| random.exponential_delay(self.plan.sync_time));
        let takes: Duration = takes.sum();
        Some(self.apply_slowdown(takes))
    }

    /// The result that a planted bug reports while the log thread is still at work.
    pub(crate) fn planted_early_outcome(&mut self) -> Option<DiskOutcome> {
        let done = match (self.planted_bug?, self.current_work.as_ref()?) {
            (PlantedBug::AckBeforeFlush, LogThreadWork::Append(txns)) => {
                txns.last().map(|&(zxid, _)| DiskOutcome::Flushed(zxid))
            }
            (PlantedBug::PromiseBeforeFile, LogThreadWork::Other(DiskRequest::StoreEpoch(_))) => {
                Some(DiskOutcome::EpochStored)
            }
            _ => None,
        };
        self.is_reported_early = done.is_some();
        done
    }

    fn apply_slowdown(&self, takes: Duration) -> Duration {
        Duration::from_micros(1) + (takes * self.slowdown).min(JOB_TIME_MAX)
    }

    /// Begins the next snapshot if the snapshot thread is idle. Returns how long that takes.
    pub(crate) fn begin_snapshot(&mut self, random: &mut Random) -> Option<Duration> {
        if self.current_snapshot.is_some() {
            return None;
        }
        self.current_snapshot = Some(self.queued_snapshots.pop_front()?);
        Some(self.apply_slowdown(random.exponential_delay(self.plan.snapshot_time)))
    }

    /// Finishes the current work of the log thread.
    pub(crate) fn finish_current_job(&mut self) -> Result<DiskOutcome, StorageFailure> {
        let work = self.current_work.take().expect("the thread is at work");
        self.is_mark_synced = matches!(work, LogThreadWork::Other(DiskRequest::SyncFlushedMark));
        let done = self.finish_work(work)?;
        if std::mem::take(&mut self.is_reported_early) {
            Ok(DiskOutcome::Completed)
        } else {
            Ok(done)
        }
    }

    fn finish_work(&mut self, work: LogThreadWork) -> Result<DiskOutcome, StorageFailure> {
        let job = match work {
            LogThreadWork::Append(txns) => zk_storage::StorageJob::Append(txns),
            LogThreadWork::Other(job) => match self.prepare_worker_job(job) {
                Ok(job) => job,
                Err(done) => return Ok(done),
            },
        };
        let is_promise = matches!(
            job,
            zk_storage::StorageJob::AcceptEpoch(_) | zk_storage::StorageJob::SetCurrentEpoch(_)
        );
        let is_receive = matches!(job, zk_storage::StorageJob::ReceiveSnapshot { .. });
        let done = match self.planted_bug {
            None => self.worker.perform_job(job)?,
            Some(planted) => self.shadow_storage.perform_with_bug(
                planted,
                &mut self.worker,
                job,
                self.last_zxid,
            )?,
        };
        Ok(match done {
            zk_storage::JobOutcome::Flushed(zxid) => {
                self.last_zxid = zxid;
                DiskOutcome::Flushed(zxid)
            }
            zk_storage::JobOutcome::Completed if is_promise => DiskOutcome::EpochStored,
            zk_storage::JobOutcome::Completed if is_receive => DiskOutcome::ReadyForSnapshot,
            zk_storage::JobOutcome::Completed => DiskOutcome::Completed,
            zk_storage::JobOutcome::Reloaded {
                state: (mut recovered, mut read),
                report,
                snapshots,
            } => {
                self.return_snapshot_store(snapshots);
                self.last_zxid = report.last_zxid;
                self.newest_snapshot = read.snapshot_zxid;
                complete_state(&mut recovered, &report);
                read.set_aside = report.set_aside.map(|copy| copy.kind);
                DiskOutcome::Reloaded(Box::new(recovered), read)
            }
            zk_storage::JobOutcome::HistoryUnchanged { snapshots, .. } => {
                self.return_snapshot_store(snapshots);
                DiskOutcome::ReloadFailed
            }
        })
    }

    /// Converts a job for the worker. Returns the result instead if the worker has nothing to do.
    fn prepare_worker_job(
        &mut self,
        job: DiskRequest,
    ) -> Result<zk_storage::StorageJob, DiskOutcome> {
        Ok(match job {
            DiskRequest::Append { .. } => unreachable!("it is done in batches"),
            DiskRequest::Snapshot(view) => {
                self.queued_snapshots.push_back(view);
                zk_storage::StorageJob::RollLog
            }
            DiskRequest::StoreEpoch(EpochUpdate::Accepted(epoch)) => {
                zk_storage::StorageJob::AcceptEpoch(epoch)
            }
            DiskRequest::StoreEpoch(EpochUpdate::Current(epoch)) => {
                zk_storage::StorageJob::SetCurrentEpoch(epoch)
            }
            DiskRequest::StoreHistory(history) => zk_storage::StorageJob::StoreHistory(history),
            DiskRequest::Truncate(target) => {
                let snapshots = self.take_snapshot_store();
                zk_storage::StorageJob::Truncate { target, snapshots }
            }
            DiskRequest::ReceiveSnapshot { zxid } => {
                self.is_receiving_snapshot = true;
                let snapshots = self.take_snapshot_store();
                zk_storage::StorageJob::ReceiveSnapshot { zxid, snapshots }
            }
            DiskRequest::InstallSnapshot => zk_storage::StorageJob::InstallSnapshot,
            DiskRequest::AbandonSnapshot => zk_storage::StorageJob::AbandonSnapshot,
            DiskRequest::ReadLog { link, after, to } => {
                let txns = self.read_log(after, to);
                return Err(DiskOutcome::LogRead { link, txns });
            }
            DiskRequest::SyncFlushedMark => zk_storage::StorageJob::SyncFlushedMark,
            DiskRequest::StoreMembership {
                active_config,
                proposed,
            } => zk_storage::StorageJob::StoreMembership {
                active_config,
                proposed,
            },
        })
    }

    fn take_snapshot_store(&mut self) -> SnapshotStore {
        self.snapshots.take().expect("the history is in use")
    }

    fn return_snapshot_store(&mut self, snapshots: SnapshotStore) {
        self.snapshots = Some(snapshots);
        self.is_receiving_snapshot = false;
    }

    /// The transactions in the log after `after`, up to `to`; `None` if the learner needs a
    /// snapshot.
    fn read_log(&self, after: Zxid, to: Zxid) -> Option<Vec<(Zxid, Bytes)>> {
        let from = match self.planted_bug {
            Some(PlantedBug::DiffWithHole) => self.history.txns_after(after, to).ok()?.start_zxid(),
            _ => after,
        };
        let limits = LogReadLimits {
            // Snapshots are small in these worlds. With a limit in proportion to them, the log
            // would never be read.
            snapshot_size_factor: Some(f64::INFINITY),
            bytes_max: self.plan.log_read_bytes_max,
        };
        let read = self.history.read_for_learner(from, to, limits);
        let mut txns = read.unwrap_or_else(|_: HistoryError| None)?;
        // With the planted bug, an earlier transaction passes for the learner's last one.
        if let Some((first, _)) = txns.first_mut().filter(|(first, _)| *first == from) {
            *first = after;
        }
        Some(txns)
    }

    /// Takes a part of the leader's snapshot. Once the snapshot is complete, returns the bytes that
    /// follow it.
    pub(crate) fn feed_snapshot(
        &mut self,
        bytes: Bytes,
    ) -> Result<Option<Bytes>, SnapshotFeedError> {
        if self.planted_bug.is_some() {
            self.shadow_storage.record_snapshot_chunk(&bytes);
        }
        self.worker.feed_snapshot(bytes)
    }

    /// Writes the current snapshot. Returns its zxid and its length.
    pub(crate) fn finish_snapshot(&mut self) -> Result<(Zxid, u64), StorageFailure> {
        let view = self.current_snapshot.take().expect("the thread is at work");
        let zxid = match self.planted_bug {
            Some(PlantedBug::SnapshotNamedAhead) => self.last_zxid.max(view.zxid),
            _ => view.zxid,
        };
        let snapshots = self.snapshots.as_mut().expect("the history is in use");
        let file = write_snapshot(snapshots, SnapshotView { zxid, ..view }, &|| true)?;
        self.newest_snapshot = zxid;
        if let Some(kept) = self.plan.snapshots_kept {
            // After a failure, more files than needed stay on disk.
            _ = snapshots.purge(kept).is_ok();
            while matches!(self.space.reclaim_chunk(), Ok(ReclaimOutcome::FreedChunk)) {}
        }
        Ok((zxid, file.bytes))
    }

    /// Whether the log thread is idle, and the flushed mark is not synced yet.
    pub(crate) fn needs_flushed_mark_sync(&self) -> bool {
        !self.is_mark_synced
            && self.current_work.is_none()
            && self.queued_requests.is_empty()
            && !self.is_receiving_snapshot
    }

    /// Ends both threads, because the process or the machine goes down. Their current work has
    /// taken effect in part.
    pub(crate) fn interrupt_jobs(mut self, disk: &MemoryFileSystem, random: &mut Random) {
        let log_first = random.chance(500);
        for is_log in [log_first, !log_first] {
            let is_at_work = if is_log {
                self.current_work.is_some()
            } else {
                self.current_snapshot.is_some()
            };
            let part = random.below(3);
            if !is_at_work || part == 0 {
                continue;
            }
            if part == 1 {
                disk.fail_at_call(
                    disk.call_count() + random.below(FS_CALLS_PER_JOB),
                    DiskFault::PowerOff,
                );
            }
            // The process has ended, so nobody needs the results.
            _ = if is_log {
                self.finish_current_job().is_ok()
            } else {
                self.finish_snapshot().is_ok()
            };
        }
    }
}
