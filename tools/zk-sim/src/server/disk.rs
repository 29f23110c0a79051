//! The storage of one incarnation of a server: the work of its two threads, and the results.
//!
//! The log thread does one job after the other, in the order of the requests, and writes all
//! waiting transactions at once. The other thread writes snapshots. Each job takes some time, and
//! takes effect at the end of it. A crash before that leaves the first part of the effect. The
//! [`StorageWorker`] of the real server does the actual work.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use zk_proto::Zxid;
use zk_proto::quorum::HistoryStatus;
use zk_server_core::{Effect, Input, QuorumInput, QuorumLink, SnapshotView, ViewId};
use zk_startup::{
    ServerJob, SnapshotViewSource, StorageHandles, finish_job, push_storage_job, write_snapshot,
};
use zk_storage::memory::{DiskFault, MemoryFileSystem};
use zk_storage::{
    Epochs, HistoryError, HistoryReader, LogPreparer, ReclaimOutcome, SnapshotError,
    SnapshotFeedError, SnapshotStore, SpaceJob, SpaceReclaimer, StorageJob, StorageWorker,
};

use super::injected_storage::ShadowStorage;
use super::recovery::{RecoveredHistory, SimStorageHost};
use crate::injected::InjectedBug;
use crate::plan::{DiskPlan, SimulationPlan};
use crate::random::Random;
use crate::schedule::SimTime;

/// The approximate number of file system calls in one job.
const FS_CALLS_PER_JOB: u64 = 16;

/// The longest time that a job takes on a slow disk.
const JOB_TIME_MAX: Duration = Duration::from_secs(10);

/// The work of the log thread. The real server reads the log for learners on another thread.
#[derive(Debug)]
enum LogThreadWork {
    Job(ServerJob),
    ReadLog {
        link: QuorumLink,
        after: Zxid,
        to: Zxid,
    },
}

/// The result of the log thread's work.
#[derive(Debug, Default)]
pub(crate) struct DiskOutcome {
    /// The answer to the core.
    pub(super) input: Option<Input>,
    /// The history that the worker has read after it changed the files.
    pub(super) reloaded: Option<RecoveredHistory>,
    /// Whether the worker now waits for the bytes of the leader's snapshot.
    pub(super) is_ready_for_snapshot: bool,
}

impl From<Input> for DiskOutcome {
    fn from(input: Input) -> Self {
        Self {
            input: Some(input),
            ..Self::default()
        }
    }
}

/// An error of the storage. The server must stop after it.
pub(crate) type StorageFailure = Box<dyn std::error::Error>;

#[derive(Debug)]
pub(crate) struct SimStorage {
    pub(crate) plan: DiskPlan,
    worker: StorageWorker<SimStorageHost>,
    /// `None` while the log thread replaces or truncates the history.
    snapshots: Option<SnapshotStore>,
    history: HistoryReader,
    space: SpaceReclaimer,
    preparer: LogPreparer,
    queued_work: VecDeque<LogThreadWork>,
    current_work: Option<LogThreadWork>,
    queued_snapshots: VecDeque<SnapshotView>,
    current_snapshot: Option<SnapshotView>,
    is_mark_synced: bool,
    /// The newest transaction in the log.
    last_zxid: Zxid,
    /// The newest snapshot that this incarnation has written or read.
    pub(crate) newest_snapshot: Zxid,
    /// The server's wall clock at its last input, in ms since 1970.
    pub(super) wall_ms: i64,
    injected_bug: Option<InjectedBug>,
    /// The storage for injected bugs.
    shadow_storage: ShadowStorage,
    /// An injected bug has reported the current work as done before it was.
    is_reported_early: bool,
    /// How many times longer than usual each job takes.
    pub(crate) slowdown: u32,
    /// No job begins before this time.
    pub(crate) stalled_until: SimTime,
}

impl SimStorage {
    pub(super) fn new(
        plan: &SimulationPlan,
        handles: StorageHandles<RecoveredHistory>,
        shadow_storage: ShadowStorage,
        last_zxid: Zxid,
    ) -> Self {
        Self {
            plan: plan.disk.clone(),
            last_zxid,
            newest_snapshot: Zxid::ZERO,
            wall_ms: 0,
            injected_bug: plan.injected_bug,
            shadow_storage,
            is_reported_early: false,
            worker: handles.worker,
            snapshots: Some(handles.snapshots),
            history: handles.history,
            space: handles.space,
            preparer: handles.preparer,
            queued_work: VecDeque::new(),
            current_work: None,
            queued_snapshots: VecDeque::new(),
            current_snapshot: None,
            is_mark_synced: true,
            slowdown: 1,
            stalled_until: SimTime::default(),
        }
    }

    /// The accepted and the current epoch on disk.
    pub(crate) fn epochs(&self) -> (u32, u32) {
        self.worker
            .epochs()
            .map_or((0, 0), |epochs| (epochs.accepted(), epochs.current()))
    }

    /// The status on disk; `None` for a standalone server.
    pub(super) fn history_status(&self) -> Option<HistoryStatus> {
        self.worker.epochs().map(Epochs::history)
    }

    /// The newest flushed transaction; `None` while the history is being replaced or truncated.
    pub(super) fn flushed_zxid(&self) -> Option<Zxid> {
        let mut work = self.current_work.iter().chain(&self.queued_work);
        let is_certain = self.snapshots.is_some() && !work.any(LogThreadWork::changes_history);
        is_certain.then_some(self.last_zxid)
    }

    pub(super) fn record_committed(&mut self, zxid: Zxid) {
        if self.injected_bug != Some(InjectedBug::CommitNotRecorded) {
            self.worker.record_committed(zxid);
        }
    }

    /// Queues the job that carries out an effect.
    pub(super) fn enqueue_effect(&mut self, effect: Effect) {
        let mut jobs = Vec::new();
        push_storage_job(&mut jobs, effect);
        for job in jobs {
            self.enqueue_job(job);
        }
    }

    pub(super) fn enqueue_job(&mut self, job: ServerJob) {
        match (self.queued_work.back_mut(), job) {
            (Some(LogThreadWork::Job(StorageJob::Append(batch))), StorageJob::Append(txns)) => {
                batch.extend(txns);
            }
            (_, job) => self.queued_work.push_back(LogThreadWork::Job(job)),
        }
    }

    pub(super) fn enqueue_log_read(&mut self, link: QuorumLink, after: Zxid, to: Zxid) {
        let work = LogThreadWork::ReadLog { link, after, to };
        self.queued_work.push_back(work);
    }

    /// Begins the next job if the log thread is idle. Returns how long the job takes.
    pub(crate) fn begin_next_job(&mut self, random: &mut Random) -> Option<Duration> {
        if self.current_work.is_some() {
            return None;
        }
        // The snapshot thread must give the directory back first.
        let has_snapshot = self.current_snapshot.is_some() || !self.queued_snapshots.is_empty();
        if has_snapshot && self.queued_work.front()?.needs_snapshot_store() {
            return None;
        }
        let work = self.queued_work.pop_front()?;
        let syncs = 0..work.sync_count();
        self.current_work = Some(work);
        let takes =
            syncs.map(|_| self.plan.sync_time_min + random.exponential_delay(self.plan.sync_time));
        let takes: Duration = takes.sum();
        Some(self.apply_slowdown(takes))
    }

    /// The result that an injected bug reports while the log thread is still at work.
    pub(crate) fn injected_early_outcome(&mut self) -> Option<DiskOutcome> {
        let LogThreadWork::Job(job) = self.current_work.as_ref()? else {
            return None;
        };
        let input = match (self.injected_bug?, job) {
            (InjectedBug::AckBeforeFlush, StorageJob::Append(txns)) => {
                txns.last().map(|&(zxid, _)| Input::Flushed { zxid })
            }
            (
                InjectedBug::PromiseBeforeFile,
                StorageJob::AcceptEpoch(_) | StorageJob::SetCurrentEpoch(_),
            ) => Some(Input::Quorum(QuorumInput::EpochPersisted)),
            _ => None,
        };
        self.is_reported_early = input.is_some();
        input.map(DiskOutcome::from)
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
        self.is_mark_synced = matches!(work, LogThreadWork::Job(StorageJob::SyncFlushedMark));
        let outcome = match work {
            LogThreadWork::Job(job) => self.perform_job(job)?,
            LogThreadWork::ReadLog { link, after, to } => {
                Input::Quorum(self.read_log(link, after, to)).into()
            }
        };
        self.perform_space_jobs();
        if std::mem::take(&mut self.is_reported_early) {
            Ok(DiskOutcome::default())
        } else {
            Ok(outcome)
        }
    }

    /// Writes the zeros that the log has requested. Space is freed only after a purge, so that
    /// crashes also meet logs that still have their padding.
    fn perform_space_jobs(&mut self) {
        while let Some(job) = self.worker.take_space_job() {
            if job == SpaceJob::WriteZeros {
                // After a failure, the next log begins without zeros.
                _ = self.preparer.write_zeros().is_ok();
            }
        }
    }

    fn perform_job(&mut self, job: ServerJob) -> Result<DiskOutcome, StorageFailure> {
        if job.needs_snapshot_store() {
            let snapshots = self.snapshots.take().expect("the history is in use");
            self.worker.lend_snapshot_store(snapshots);
        }
        let is_ready_for_snapshot = matches!(job, StorageJob::ReceiveSnapshot { .. });
        let outcome = match self.injected_bug {
            None => self.worker.perform_job(job)?,
            Some(injected) => self.shadow_storage.perform_with_bug(
                injected,
                &mut self.worker,
                job,
                self.last_zxid,
            )?,
        };
        let finished = finish_job(outcome);
        self.queued_snapshots.extend(finished.snapshot);
        if let Some(snapshots) = finished.returned_store {
            self.snapshots = Some(snapshots);
        }
        if let Some(Input::Flushed { zxid } | Input::Quorum(QuorumInput::TailTruncated(zxid))) =
            finished.input
        {
            self.last_zxid = zxid;
        }
        let mut reloaded = None;
        if let Some((report, mut read)) = finished.reloaded {
            self.last_zxid = report.last_zxid;
            self.newest_snapshot = read.snapshot_zxid;
            read.quarantine = report.quarantine.map(|copy| copy.kind);
            reloaded = Some(read);
            self.tidy_directories();
        }
        Ok(DiskOutcome {
            input: finished.input,
            reloaded,
            is_ready_for_snapshot,
        })
    }

    /// Searches the log for the transactions that a learner lacks.
    fn read_log(&self, link: QuorumLink, after: Zxid, to: Zxid) -> QuorumInput {
        // Snapshots are small in these simulations. With a limit in proportion to them, the log
        // would never be sent.
        let bytes_max = self.plan.log_read_bytes_max as u64;
        let checked = self.history.check_diff(after, to, bytes_max);
        let has_diff = checked.is_ok();
        let mut common = checked.ok().flatten();
        // With the injected bug, an earlier transaction passes for the learner's last one.
        if self.injected_bug == Some(InjectedBug::DiffWithHole)
            && let Some(header) = &mut common
        {
            header.zxid = after;
        }
        QuorumInput::LogRead {
            link,
            has_diff,
            common,
        }
    }

    /// Adds the packets with the transactions after `after`, up to `to`.
    pub(super) fn send_log(
        &self,
        mut after: Zxid,
        to: Zxid,
        packets: &mut Vec<u8>,
    ) -> Result<(), HistoryError> {
        if self.injected_bug == Some(InjectedBug::DiffWithHole) {
            after = self.history.txns_after(after, to)?.start_zxid();
        }
        self.history.diff(after, to).send(|chunk| {
            packets.extend_from_slice(&chunk);
            true
        })
    }

    /// Takes a part of the leader's snapshot. Once the snapshot is complete, returns the bytes that
    /// follow it.
    pub(crate) fn feed_snapshot(
        &mut self,
        bytes: Bytes,
    ) -> Result<Option<Bytes>, SnapshotFeedError> {
        if self.injected_bug.is_some() {
            self.shadow_storage.record_snapshot_chunk(&bytes);
        }
        self.worker.feed_snapshot(bytes)
    }

    pub(super) fn is_idle(&self) -> bool {
        self.current_work.is_none()
            && self.queued_work.is_empty()
            && self.current_snapshot.is_none()
            && self.queued_snapshots.is_empty()
    }

    pub(super) fn current_view(&self) -> ViewId {
        let view = self.current_snapshot.as_ref().and_then(|view| view.id);
        view.expect("the thread is at work")
    }

    /// Writes the current snapshot. Returns its zxid, and its length unless it did not fit.
    pub(crate) fn finish_snapshot(&mut self) -> Result<(Zxid, Option<u64>), StorageFailure> {
        let view = self.current_snapshot.take().expect("the thread is at work");
        let zxid = match self.injected_bug {
            Some(InjectedBug::SnapshotNamedAhead) => self.last_zxid.max(view.zxid),
            _ => view.zxid,
        };
        let source = SnapshotViewSource::new(SnapshotView { zxid, ..view });
        let snapshots = self.snapshots.as_mut().expect("the history is in use");
        let file = match write_snapshot(snapshots, source, &|| true) {
            Err(SnapshotError::NoSpace { .. }) => return Ok((zxid, None)),
            written => written?,
        };
        self.newest_snapshot = zxid;
        self.tidy_directories();
        Ok((zxid, Some(file.bytes)))
    }

    /// The time since which a purge keeps all states, in ms since 1970.
    pub(super) fn kept_since_ms(&self) -> Option<i64> {
        self.plan.retained_ms.map(|time_ms| self.wall_ms - time_ms)
    }

    /// Removes the files that are too old or take too much space. After a failure, more files than
    /// needed stay on disk.
    fn tidy_directories(&mut self) {
        let Some(kept) = self.plan.snapshots_kept else {
            return;
        };
        let kept_since_ms = self.kept_since_ms();
        let snapshots = self.snapshots.as_mut().expect("the history is in use");
        _ = snapshots.purge(kept, kept_since_ms).is_ok();
        _ = snapshots.limit_spare_files().is_ok();
        while matches!(self.space.reclaim_chunk(), Ok(ReclaimOutcome::FreedChunk)) {}
    }

    /// Whether the log thread is idle, and the flushed mark is not synced yet.
    pub(crate) fn needs_flushed_mark_sync(&self) -> bool {
        !self.is_mark_synced
            && self.current_work.is_none()
            && self.queued_work.is_empty()
            && self.snapshots.is_some()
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

impl LogThreadWork {
    const fn changes_history(&self) -> bool {
        self.needs_snapshot_store() || matches!(self, Self::Job(StorageJob::TruncateTail(_)))
    }

    const fn needs_snapshot_store(&self) -> bool {
        matches!(self, Self::Job(job) if job.needs_snapshot_store())
    }

    /// The work takes as long as this number of syncs.
    const fn sync_count(&self) -> u32 {
        let Self::Job(job) = self else {
            return 1;
        };
        match job {
            StorageJob::RollLog(_) => 0,
            StorageJob::Append(_)
            | StorageJob::SyncFlushedMark
            | StorageJob::ReceiveSnapshot { .. } => 1,
            StorageJob::AcceptEpoch(_)
            | StorageJob::SetCurrentEpoch(_)
            | StorageJob::StoreHistory(_)
            | StorageJob::StorePresumption(_)
            | StorageJob::AbandonSnapshot => 2,
            StorageJob::StoreMembership { .. } => 4,
            StorageJob::TruncateTail(_)
            | StorageJob::Truncate { .. }
            | StorageJob::InstallSnapshot => 6,
        }
    }
}
