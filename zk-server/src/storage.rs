//! The threads that write to disk: one for the transaction log, one for snapshots, and one that
//! prepares and frees disk space.
//!
//! The log thread takes all waiting transactions, writes them together and syncs once. So the
//! longer a sync takes, the more transactions share the next one. If a write or a sync fails, the
//! server stops. Only a snapshot that finds the disk full is skipped.
//!
//! The other two threads work in the background with a lower priority. The space thread works in
//! small pieces, so that the log can use the disk in between.
//!
//! The [`StorageWorker`] decides the content of the log and the order of the writes. The simulator
//! runs the same worker. If a leader changes the history, the worker also needs the snapshots. The
//! log thread then borrows them from the snapshot thread, which first finishes the current
//! snapshot.
#![expect(
    clippy::disallowed_methods,
    reason = "this is where the threads of storage are started and timed"
)]

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicI64};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, SyncSender, channel, sync_channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use rustix::process::setpriority_process;
use tokio::sync::mpsc::error::SendError;
use tokio::sync::mpsc::{self, UnboundedSender};
use tokio::task::spawn_blocking;
use tokio_util::task::TaskTracker;
use tracing::{debug, error, info, warn};
use zk_proto::{TxnDigest, Zxid};
use zk_server_core::{Input, QuorumInput, QuorumLink, SnapshotView};
use zk_startup::{
    DataError, DiskBudget, ServerJob, ServerJobOutcome, ServerStorageHost, SnapshotViewSource,
    StorageHandles, finish_job, write_snapshot, write_snapshot_if_room,
};
use zk_storage::{
    HistoryReader, IoError, JobOutcome, LogPreparer, MARK_SYNC_IDLE_DELAY, QuarantineKind,
    QuarantineStore, QuarantinedCopy, ReclaimOutcome, SnapshotError, SnapshotFeedError,
    SnapshotStore, SpaceJob, SpaceReclaimer, StateToRescue, StorageJob, StorageWorker,
    VolumeReport,
};

use crate::clock::wall_ms;
use crate::config::{Config, StorageConfig};
use crate::error::ServerError;
use crate::lifecycle::recovery::{RecoveryProgress, log_report};
use crate::peers::{ChunkStream, SnapshotStream};
use crate::stats::{ServerStats, count_writes, to_millis};

/// The log thread flushes a batch once it has this size.
const BATCH_BYTES_MAX: usize = 4 << 20;
/// A learner that lacks more of the log receives a snapshot. The leader first reads that part of
/// the log, and holds the learner's new proposals in memory for that time.
const LOG_DIFF_BYTES_MAX: u64 = 1 << 30;
/// Maximum number of chunks of the log that wait for the link to a learner.
const LOG_CHUNKS_WAITING_MAX: usize = 2;
/// Pause between two pieces of freed disk space. Each piece delays the log by about a millisecond.
const RECLAIM_INTERVAL: Duration = Duration::from_millis(5);
/// Number of jobs that can wait for the space thread.
const SPACE_JOBS_MAX: usize = 8;
/// Before a write, the log thread checks the finished files if its last check is this old.
const FILE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which idle threads look for changes that other processes made in the directories.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Least time between two searches for files to delete. Each search lists the directories.
const TIDY_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The nice value of background threads. If they compete with another thread for a CPU, they
/// get about a quarter of it.
const BACKGROUND_NICE: i32 = 5;

/// Messages from storage to the loop.
#[derive(Debug)]
pub(crate) enum FromStorage {
    /// An answer to the core.
    Input(Input),
    /// Storage failed, and the server must stop.
    Failed(ServerError),
}

impl From<Input> for FromStorage {
    fn from(input: Input) -> Self {
        Self::Input(input)
    }
}

/// Lets the reader of a view report its progress and its end to the loop. Its at most thousand
/// reports use the queue of storage, because the loop reads that queue also while writes wait.
pub(crate) fn reporting_source(
    view: SnapshotView,
    to_loop: &UnboundedSender<FromStorage>,
) -> SnapshotViewSource {
    let to_loop = to_loop.clone();
    // A loop that has ended waits for nothing.
    SnapshotViewSource::reporting(view, move |input| _ = to_loop.send(input.into()))
}

/// The loop's handle to the storage threads.
#[derive(Debug)]
pub(crate) struct StorageThread {
    to_log: Sender<JobBatch>,
    to_final_state: Sender<SnapshotView>,
    to_snapshot_streams: Sender<SnapshotStream>,
    /// The newest committed zxid, until the log thread takes it. A message would wake that thread
    /// once more for each write.
    committed_zxid: Arc<AtomicI64>,
    reported_zxid: Zxid,
    stats: Arc<ServerStats>,
    history: HistoryReader,
    /// The most bytes of the log that a learner receives, as a share of a snapshot's length.
    snapshot_size_factor: Option<f64>,
    log_read_tasks: TaskTracker,
    finishes_final_snapshot: Arc<AtomicBool>,
    to_loop: UnboundedSender<FromStorage>,
}

/// All threads and tasks that use the data directories. After they have been joined, another server
/// can open the directories.
#[derive(Debug)]
pub(crate) struct StorageJoinHandle {
    log_read_tasks: TaskTracker,
    /// In the order in which they end.
    threads: Vec<ThreadHandle>,
}

type ThreadHandle = JoinHandle<Result<(), ServerError>>;

impl StorageJoinHandle {
    /// Waits for the end of all threads. They end after [`StorageThread`] is dropped.
    ///
    /// # Errors
    /// The first error that occurred after the loop had ended.
    pub(crate) async fn join(self) -> Result<(), ServerError> {
        self.log_read_tasks.close();
        self.log_read_tasks.wait().await;
        let threads = self.threads;
        let ended = || ServerError::UnexpectedExit("a storage thread");
        let joined = spawn_blocking(move || {
            let all = threads.into_iter().map(JoinHandle::join);
            let all: Vec<_> = all.collect();
            all.into_iter()
                .try_for_each(|thread| thread.unwrap_or_else(|_| Err(ended())))
        });
        joined.await.unwrap_or_else(|_| Err(ended()))
    }
}

/// Jobs that the loop sent together.
#[derive(Debug)]
struct JobBatch {
    jobs: Vec<ServerJob>,
    txns: u64,
    sent_time: Instant,
}

impl StorageThread {
    /// Starts the threads. When the handle is dropped, the log thread writes everything to disk and
    /// ends. The other threads end after it.
    pub(crate) fn start(
        disk: StorageHandles<RecoveryProgress>,
        config: &Config,
        stats: &Arc<ServerStats>,
        to_loop: &UnboundedSender<FromStorage>,
    ) -> Result<(Self, StorageJoinHandle), ServerError> {
        let StorageHandles {
            worker,
            snapshots,
            history,
            space,
            preparer,
            quarantine,
            budget,
        } = disk;
        let (to_final_state, final_state) = channel();
        let (to_snapshot_streams, snapshot_streams) = channel();
        let committed_zxid = Arc::default();
        let (to_space, space_jobs) = sync_channel(SPACE_JOBS_MAX);
        let space_thread = SpaceThread {
            reclaimer: space,
            preparer,
            quarantine,
            stats: Arc::clone(stats),
        };
        let space = spawn("zk-space", to_loop, space_jobs, |jobs| {
            space_thread.run(jobs);
            Ok(())
        })?;
        let (to_snapshots, jobs) = channel();
        let finishes_final_snapshot = Arc::default();
        let snapshot_thread = SnapshotThread {
            finishes_final_snapshot: Arc::clone(&finishes_final_snapshot),
            snapshots,
            config: config.storage.clone(),
            budget,
            skipped_bytes: None,
            purged_at: None,
            stats: Arc::clone(stats),
            to_space: to_space.clone(),
            to_loop: to_loop.clone(),
        };
        let snapshots = spawn("zk-snapshot", to_loop, jobs, |jobs| {
            snapshot_thread.run(jobs)
        })?;
        let (to_log, waiting) = channel();
        let log_thread = LogThread {
            worker,
            final_state,
            snapshot_streams,
            committed_zxid: Arc::clone(&committed_zxid),
            files_checked_at: Instant::now(),
            batch: Vec::new(),
            batch_bytes: 0,
            send_times: Vec::new(),
            stats: Arc::clone(stats),
            slow_sync_threshold: config.storage.fsync_warning_threshold,
            to_snapshots,
            to_space,
            to_loop: to_loop.clone(),
        };
        let log = spawn("zk-log", to_loop, waiting, |waiting| {
            log_thread.run(waiting)
        })?;
        let join = StorageJoinHandle {
            log_read_tasks: TaskTracker::new(),
            threads: vec![log, snapshots, space],
        };
        let storage = Self {
            to_log,
            to_final_state,
            to_snapshot_streams,
            committed_zxid,
            reported_zxid: Zxid::ZERO,
            stats: Arc::clone(stats),
            history,
            snapshot_size_factor: config.quorum.snapshot_size_factor,
            log_read_tasks: join.log_read_tasks.clone(),
            finishes_final_snapshot,
            to_loop: to_loop.clone(),
        };
        Ok((storage, join))
    }

    /// Lets a snapshot continue after the end of the loop.
    pub(crate) fn finish_final_snapshot(&self) {
        self.finishes_final_snapshot.store(true, Relaxed);
    }

    /// Searches the log for a learner in the background. The answer is [`QuorumInput::LogRead`].
    pub(crate) fn read_log(&self, link: QuorumLink, after: Zxid, to: Zxid, snapshot_bytes: u64) {
        let (history, to_loop) = (self.history.clone(), self.to_loop.clone());
        #[expect(
            clippy::cast_possible_truncation,
            reason = "the limit needs no exact value"
        )]
        let bytes_max = self
            .snapshot_size_factor
            .map(|share| (share * snapshot_bytes as f64) as u64);
        let bytes_max = bytes_max.map(|bytes| bytes.min(LOG_DIFF_BYTES_MAX));
        self.log_read_tasks.spawn_blocking(move || {
            let checked = bytes_max.map(|bytes_max| history.check_diff(after, to, bytes_max));
            if let Some(Err(reason)) = &checked {
                info!(%after, %to, %reason, "sending a learner a snapshot instead of the log");
            }
            let common = checked.and_then(Result::ok);
            let read = QuorumInput::LogRead {
                link,
                has_diff: common.is_some(),
                common: common.flatten(),
            };
            // If the loop has ended, no learner is connected.
            _ = to_loop.send(Input::Quorum(read).into());
        });
    }

    /// Reads transactions for a learner in the background, as fast as its link sends them.
    pub(crate) fn stream_log(&self, after: Zxid, to: Zxid) -> ChunkStream {
        let diff = self.history.diff(after, to);
        let (to_link, chunks) = mpsc::channel(LOG_CHUNKS_WAITING_MAX);
        let producer = self.log_read_tasks.spawn_blocking(move || {
            let sent = diff.send(|chunk| to_link.blocking_send(chunk).is_ok());
            if let Err(error) = &sent {
                warn!(%after, %to, %error, "cannot read the log for a learner; closing its link");
            }
            sent.is_ok()
        });
        ChunkStream { chunks, producer }
    }

    /// Reports the newest committed transaction. The log thread takes it before any later request.
    pub(crate) fn report_committed(&mut self, zxid: Zxid) {
        // A repeated report could reach the log thread after it has replaced that history.
        if std::mem::replace(&mut self.reported_zxid, zxid) != zxid {
            self.committed_zxid.store(zxid.0, Relaxed);
        }
    }

    /// Sends the state with which the loop ends.
    pub(crate) fn send_final_state(&self, view: SnapshotView) {
        // If the thread has ended, it has already reported its error to the loop.
        _ = self.to_final_state.send(view);
    }

    /// Sends the bytes for the next [`StorageJob::ReceiveSnapshot`].
    pub(crate) fn send_snapshot_stream(&self, stream: SnapshotStream) {
        // If the thread has ended, it has already reported its error to the loop.
        _ = self.to_snapshot_streams.send(stream);
    }

    /// Sends a batch of jobs to the log thread.
    pub(crate) fn send(&self, jobs: Vec<ServerJob>) {
        let txns = jobs.iter().map(|job| job.txns().len() as u64).sum();
        let log = &self.stats.log;
        log.txns.fetch_add(txns, Relaxed);
        log.queued_txns.fetch_add(txns, Relaxed);
        let sent_time = Instant::now();
        // If the thread has ended, it has already reported its error to the loop.
        _ = self.to_log.send(JobBatch {
            jobs,
            txns,
            sent_time,
        });
    }
}

/// Returns the error that a thread could not send because the loop has ended.
fn undelivered_error(sent: Result<(), SendError<FromStorage>>) -> Result<(), ServerError> {
    match sent {
        Err(SendError(FromStorage::Failed(error))) => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Starts a thread and reports its error or panic to the loop. The thread's queue closes only after
/// this report. So if a sender finds the queue closed, the loop already has the original error.
fn spawn<T: Send + 'static>(
    name: &'static str,
    to_loop: &UnboundedSender<FromStorage>,
    queue: Receiver<T>,
    work: impl FnOnce(&Receiver<T>) -> Result<(), ServerError> + Send + 'static,
) -> Result<ThreadHandle, ServerError> {
    struct PanicReporter(&'static str, UnboundedSender<FromStorage>);
    impl Drop for PanicReporter {
        fn drop(&mut self) {
            if std::thread::panicking() {
                // If the loop has ended, there is nothing to stop.
                _ = self
                    .1
                    .send(FromStorage::Failed(ServerError::UnexpectedExit(self.0)));
            }
        }
    }
    let to_loop = to_loop.clone();
    std::thread::Builder::new()
        .name(name.to_owned())
        .spawn(move || {
            let on_panic = PanicReporter(name, to_loop);
            let Err(error) = work(&queue) else {
                return Ok(());
            };
            // The loop receives the error. After the loop has ended, the task that joins this
            // thread gets it.
            undelivered_error(on_panic.1.send(FromStorage::Failed(error)))
        })
        .map_err(|source| ServerError::System {
            what: "cannot start a thread",
            source,
        })
}

struct LogThread {
    worker: StorageWorker<ServerStorageHost<RecoveryProgress>>,
    final_state: Receiver<SnapshotView>,
    snapshot_streams: Receiver<SnapshotStream>,
    committed_zxid: Arc<AtomicI64>,
    files_checked_at: Instant,
    /// Transactions that are not written yet.
    batch: Vec<(Zxid, Bytes)>,
    batch_bytes: usize,
    /// The number of these transactions per request batch, and the time when the loop sent it.
    send_times: Vec<(u64, Instant)>,
    stats: Arc<ServerStats>,
    slow_sync_threshold: Duration,
    to_snapshots: Sender<SnapshotJob>,
    to_space: SyncSender<SpaceJob>,
    to_loop: UnboundedSender<FromStorage>,
}

impl LogThread {
    fn run(mut self, waiting: &Receiver<JobBatch>) -> Result<(), ServerError> {
        match self.serve_requests(waiting) {
            Ok(()) => Ok(self.worker.close().map_err(DataError::from)?),
            Err(ServerError::Data(DataError::Log(lost))) if lost.is_file_lost() => {
                let cause = lost.to_string();
                let lost = DataError::Log(lost);
                // The loop stops because of this error, unless it is stopping already.
                let reported = self.to_loop.send(FromStorage::Failed(lost.into()));
                if let Err(error) = self.rescue_final_state(&cause) {
                    error!(%error, "cannot save the data in memory");
                }
                undelivered_error(reported)
            }
            Err(error) => Err(error),
        }
    }

    /// Waits for the loop's state, and saves it.
    fn rescue_final_state(self, cause: &str) -> Result<(), Box<dyn std::error::Error>> {
        let view = self
            .final_state
            .recv()
            .map_err(|_| "the loop has ended without a tree")?;
        let (snapshots, _lent) = self.borrow_snapshot_store()?;
        let state = StateToRescue {
            zxid: view.zxid,
            digest: Some(TxnDigest {
                version: TxnDigest::VERSION,
                tree_digest: view.tree.digest(),
            }),
            source: &SnapshotViewSource::new(view),
        };
        Ok(self.worker.rescue(&snapshots, state, cause)?)
    }

    fn take_committed_zxid(&mut self) {
        self.worker
            .record_committed(Zxid(self.committed_zxid.swap(0, Relaxed)));
    }

    fn serve_requests(&mut self, waiting: &Receiver<JobBatch>) -> Result<(), ServerError> {
        let mut is_settled = true;
        loop {
            let batch = if is_settled {
                waiting.recv_timeout(IDLE_CHECK_INTERVAL)
            } else {
                waiting.recv_timeout(MARK_SYNC_IDLE_DELAY)
            };
            if batch.is_err() || self.files_checked_at.elapsed() >= FILE_CHECK_INTERVAL {
                self.take_committed_zxid();
                self.worker.check_recovery_files().map_err(DataError::Log)?;
                self.files_checked_at = Instant::now();
            }
            match batch {
                Ok(batch) => {
                    let log = &self.stats.log;
                    log.queue_size.add(log.queued_txns.load(Relaxed));
                    let taken = Instant::now();
                    self.process_batch(batch)?;
                    while let Ok(batch) = waiting.try_recv() {
                        self.process_batch(batch)?;
                    }
                    self.flush()?;
                    let log = &self.stats.log;
                    log.process_time.add(to_millis(taken.elapsed()));
                    is_settled = false;
                }
                Err(RecvTimeoutError::Timeout) => {
                    self.worker.perform_job(StorageJob::SyncFlushedMark)?;
                    is_settled = true;
                }
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            }
        }
    }

    fn process_batch(&mut self, sent: JobBatch) -> Result<(), ServerError> {
        let JobBatch {
            jobs,
            txns,
            sent_time,
        } = sent;
        self.take_committed_zxid();
        let stats = &self.stats.log;
        stats.queued_txns.fetch_sub(txns, Relaxed);
        stats
            .queue_time
            .add_many(to_millis(sent_time.elapsed()), txns);
        let records = jobs.iter().flat_map(StorageJob::txns);
        let records = records.map(|(_, record)| record);
        count_writes(records, &self.stats.write_per_namespace);
        for job in jobs {
            if let StorageJob::Append(txns) = job {
                self.add_to_batch(txns, sent_time)?;
            } else {
                self.flush()?;
                self.perform_job(job)?;
            }
        }
        Ok(())
    }

    fn add_to_batch(
        &mut self,
        txns: Vec<(Zxid, Bytes)>,
        sent_time: Instant,
    ) -> Result<(), ServerError> {
        self.batch.reserve(txns.len());
        for (zxid, record) in txns {
            self.batch_bytes += record.len();
            self.batch.push((zxid, record));
            match self.send_times.last_mut() {
                Some((txns, sent_at)) if *sent_at == sent_time => *txns += 1,
                _ => self.send_times.push((1, sent_time)),
            }
            if self.batch_bytes >= BATCH_BYTES_MAX {
                self.flush()?;
            }
        }
        Ok(())
    }

    /// Performs a job that appends no transactions, between two batches.
    fn perform_job(&mut self, job: ServerJob) -> Result<(), ServerError> {
        let ended = || ServerError::UnexpectedExit("the snapshot thread");
        let start = Instant::now();
        let mut give_back = None;
        if job.needs_snapshot_store() {
            let (snapshots, sender) = self.borrow_snapshot_store()?;
            self.worker.lend_snapshot_store(snapshots);
            give_back = Some(sender);
        }
        let mut trailing_bytes = None;
        let outcome = match job {
            StorageJob::ReceiveSnapshot { zxid, .. } => {
                self.worker.perform_job(job)?;
                let stream = self.snapshot_streams.try_recv();
                let mut stream = stream.expect("the loop sends the stream before the job");
                let (outcome, bytes) = self.receive_snapshot(zxid, &mut stream.chunks)?;
                trailing_bytes = bytes.map(|bytes| (stream.trailing_bytes, bytes));
                outcome
            }
            StorageJob::Truncate { target, .. } => {
                let outcome = self.worker.perform_job(job)?;
                if let JobOutcome::Reloaded { report, .. } = &outcome {
                    log_report(report, start.elapsed());
                    warn!(
                        zxid = %target,
                        "removed the transactions after this one, which no quorum had"
                    );
                }
                outcome
            }
            StorageJob::StoreHistory(ref history) => {
                let final_id = history.final_id();
                let outcome = self.worker.perform_job(job)?;
                if let Some(id) = final_id {
                    info!(%id, "stored the cluster id");
                }
                outcome
            }
            _ => self.worker.perform_job(job)?,
        };
        let finished = finish_job(outcome);
        if let (Some(snapshots), Some(sender)) = (finished.returned_store, give_back) {
            sender.send(snapshots).map_err(|_| ended())?;
        }
        // The job may have left space to free, or a quarantined copy for the metrics.
        send_space_job(&self.to_space, SpaceJob::Reclaim);
        if let Some(view) = finished.snapshot {
            let write = SnapshotJob::Write(view);
            self.to_snapshots.send(write).map_err(|_| ended())?;
        }
        if let Some(input) = finished.input {
            self.send_to_loop(input.into());
        }
        // The link passes on no further packet before the loop has the answer.
        if let Some((link, bytes)) = trailing_bytes {
            // If the link broke in the meantime, the loop already knows it.
            _ = link.send(bytes);
        }
        Ok(())
    }

    /// Replaces the history with a leader's snapshot, if the snapshot arrives completely. In that
    /// case, also returns the bytes after the snapshot. Otherwise reads the old history again,
    /// unless the server stops.
    fn receive_snapshot(
        &mut self,
        zxid: Zxid,
        chunks: &mut mpsc::Receiver<Bytes>,
    ) -> Result<(ServerJobOutcome<RecoveryProgress>, Option<Bytes>), DataError> {
        let start = Instant::now();
        match feed_snapshot(&mut self.worker, chunks) {
            Ok(trailing_bytes) => {
                let outcome = self.worker.perform_job(StorageJob::InstallSnapshot)?;
                info!(
                    %zxid, took = ?start.elapsed(),
                    "replaced the history with the leader's snapshot"
                );
                Ok((outcome, Some(trailing_bytes)))
            }
            Err(SnapshotTransferError::Invalid(SnapshotFeedError::Disk(error))) => {
                Err(error.into())
            }
            Err(_) if self.to_loop.is_closed() => Ok((JobOutcome::Completed, None)),
            Err(reason) => {
                warn!(%zxid, %reason, "incomplete snapshot from the leader; loading the old data");
                let outcome = self.worker.perform_job(StorageJob::AbandonSnapshot)?;
                Ok((outcome, None))
            }
        }
    }

    /// Borrows the snapshots from the snapshot thread, which first finishes the current snapshot.
    /// Also returns the channel on which to give them back.
    fn borrow_snapshot_store(&self) -> Result<(SnapshotStore, Sender<SnapshotStore>), ServerError> {
        let ended = || ServerError::UnexpectedExit("the snapshot thread");
        let (to_us, lent) = channel();
        let (give_back, returned) = channel();
        let lend = SnapshotJob::LendSnapshots {
            to: to_us,
            returned,
        };
        self.to_snapshots.send(lend).map_err(|_| ended())?;
        Ok((lent.recv().map_err(|_| ended())?, give_back))
    }

    /// Sends a message to the loop. If the loop has ended, the message is dropped.
    fn send_to_loop(&self, message: FromStorage) {
        _ = self.to_loop.send(message);
    }

    fn flush(&mut self) -> Result<(), ServerError> {
        if self.batch.is_empty() {
            return Ok(());
        }
        let start = Instant::now();
        let batch = std::mem::take(&mut self.batch);
        let outcome = self.worker.perform_job(StorageJob::Append(batch))?;
        let took = start.elapsed();
        let log = &self.stats.log;
        log.flush_time.add_many(to_millis(took), 1);
        let mut batch = 0;
        for (txns, sent_at) in self.send_times.drain(..) {
            let waited = to_millis(sent_at.elapsed());
            log.queue_and_flush_time.add_many(waited, txns);
            batch += txns;
        }
        log.batch_size.add(batch);
        if took > self.slow_sync_threshold {
            log.slow_flushes.fetch_add(1, Relaxed);
            warn!(
                ?took,
                "writing the transaction log is slow, which delays every write"
            );
        }
        let input = finish_job(outcome).input;
        self.batch_bytes = 0;
        self.send_to_loop(input.expect("the core learns of each flush").into());
        while let Some(job) = self.worker.take_space_job() {
            send_space_job(&self.to_space, job);
        }
        Ok(())
    }
}

/// The reason why a leader's snapshot was not received.
#[derive(Debug, thiserror::Error)]
enum SnapshotTransferError {
    #[error("lost the connection to the leader")]
    ConnectionLost,
    #[error(transparent)]
    Invalid(#[from] SnapshotFeedError),
}

/// Passes the snapshot from the link to the worker. Returns the bytes after the snapshot, which
/// belong to the next packets.
fn feed_snapshot(
    worker: &mut StorageWorker<ServerStorageHost<RecoveryProgress>>,
    chunks: &mut mpsc::Receiver<Bytes>,
) -> Result<Bytes, SnapshotTransferError> {
    loop {
        let chunk = chunks
            .blocking_recv()
            .ok_or(SnapshotTransferError::ConnectionLost)?;
        let Some(trailing_bytes) = worker.feed_snapshot(chunk)? else {
            continue;
        };
        chunks.close();
        let mut following = BytesMut::from(&trailing_bytes[..]);
        while let Some(chunk) = chunks.blocking_recv() {
            following.extend_from_slice(&chunk);
        }
        return Ok(following.freeze());
    }
}

/// Requests from the log thread to the snapshot thread.
#[derive(Debug)]
enum SnapshotJob {
    /// Write a snapshot.
    Write(SnapshotView),
    /// Send the snapshots to `to`, and wait until they return on `returned`.
    LendSnapshots {
        to: Sender<SnapshotStore>,
        returned: Receiver<SnapshotStore>,
    },
}

struct SnapshotThread {
    snapshots: SnapshotStore,
    config: StorageConfig,
    budget: DiskBudget,
    /// The estimated length of the last snapshot, if it did not fit on the disk.
    skipped_bytes: Option<u64>,
    purged_at: Option<Instant>,
    /// See [`StorageThread::finish_final_snapshot`].
    finishes_final_snapshot: Arc<AtomicBool>,
    stats: Arc<ServerStats>,
    to_space: SyncSender<SpaceJob>,
    to_loop: UnboundedSender<FromStorage>,
}

impl SnapshotThread {
    fn run(mut self, jobs: &Receiver<SnapshotJob>) -> Result<(), ServerError> {
        lower_thread_priority();
        let purge_interval = self.config.purge_interval.unwrap_or(Duration::MAX);
        let idle_interval = purge_interval.min(IDLE_CHECK_INTERVAL);
        let mut tidied_at = Instant::now();
        let mut pause = Duration::ZERO;
        loop {
            if tidied_at.elapsed() >= pause {
                self.tidy_directories();
                tidied_at = Instant::now();
                pause = idle_interval;
            }
            match jobs.recv_timeout(pause.saturating_sub(tidied_at.elapsed())) {
                Ok(SnapshotJob::Write(view)) => self.write(view)?,
                Ok(SnapshotJob::LendSnapshots { to, returned }) => {
                    match self.lend_snapshot_store(&to, &returned) {
                        Some(thread) => self = thread,
                        // The log thread failed and has already reported its error.
                        None => return Ok(()),
                    }
                }
                Err(RecvTimeoutError::Timeout) => continue,
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            }
            // The job has added a snapshot or a quarantined copy.
            pause = pause.min(TIDY_INTERVAL_MIN);
        }
    }

    /// Writes a snapshot. By default it ends with the loop, because the log has the same data.
    fn write(&mut self, view: SnapshotView) -> Result<(), ServerError> {
        let start = Instant::now();
        let zxid = view.zxid;
        let is_final = || self.finishes_final_snapshot.load(Relaxed);
        let is_wanted = || !self.to_loop.is_closed() || is_final();
        let source = reporting_source(view, &self.to_loop);
        let estimated_bytes = source.estimated_bytes();
        let written = if is_final() {
            write_snapshot_if_room(&mut self.snapshots, source)
        } else {
            write_snapshot(&mut self.snapshots, source, &is_wanted).map(Some)
        };
        let file = match written {
            Ok(Some(file)) => file,
            Ok(None) => {
                warn!(
                    "skipping the final snapshot, because the disk is nearly full; no data is \
                     lost, but the memory may be fragmented again after the start"
                );
                return Ok(());
            }
            Err(SnapshotError::Cancelled) => return Ok(()),
            Err(error @ SnapshotError::NoSpace { .. }) => {
                if self.skipped_bytes.replace(estimated_bytes).is_none() {
                    warn!(
                        bytes = estimated_bytes,
                        "skipping snapshots, because {error}; the log grows until it fills the \
                         disk: enlarge the disk, or delete znodes"
                    );
                }
                _ = self.to_loop.send(Input::SnapshotSkipped { zxid }.into());
                return Ok(());
            }
            Err(error) => return Err(DataError::Snapshot(error).into()),
        };
        self.skipped_bytes = None;
        self.stats.snapshot_time.add(to_millis(start.elapsed()));
        info!(
            path = %file.path.display(), bytes = file.bytes, took = ?start.elapsed(),
            "snapshot written"
        );
        let bytes = file.bytes;
        let written = Input::SnapshotWritten { zxid, bytes };
        _ = self.to_loop.send(written.into());
        Ok(())
    }

    fn lend_snapshot_store(
        self,
        to: &Sender<SnapshotStore>,
        returned: &Receiver<SnapshotStore>,
    ) -> Option<Self> {
        to.send(self.snapshots).ok()?;
        let snapshots = returned.recv().ok()?;
        Some(Self { snapshots, ..self })
    }

    /// Removes the files that are too old or take too much space. After a failure, the files stay
    /// until the next call.
    fn tidy_directories(&mut self) {
        if let Err(error) = self.purge_if_due() {
            warn!(%error, "cannot remove old snapshots and logs");
        }
        match self.snapshots.limit_spare_files() {
            Ok(volumes) => report_disk_space(&volumes, &self.stats),
            Err(error) => warn!(%error, "cannot limit the disk space of old files"),
        }
        let newest_bytes = self.snapshots.newest_snapshot_bytes();
        let snapshot_bytes = self.skipped_bytes.unwrap_or(newest_bytes);
        match self.budget.shortfall_bytes(&self.snapshots, snapshot_bytes) {
            Ok(bytes) => self.stats.disk_space.shortfall_bytes.store(bytes, Relaxed),
            Err(error) => warn!(%error, "cannot measure the disks"),
        }
        send_space_job(&self.to_space, SpaceJob::Reclaim);
    }

    fn purge_if_due(&mut self) -> Result<(), IoError> {
        let config = &self.config;
        let interval = config.purge_interval.unwrap_or_default();
        let is_due = self.purged_at.is_none_or(|time| time.elapsed() >= interval);
        if !config.is_purge_enabled || !is_due {
            return Ok(());
        }
        self.purged_at = Some(Instant::now());
        let kept_since_ms = config
            .retained_time
            .map(|time| wall_ms().saturating_sub_unsigned(to_millis(time)));
        for path in self
            .snapshots
            .purge(config.retained_snapshots, kept_since_ms)?
        {
            debug!(path = %path.display(), "removed");
        }
        Ok(())
    }
}

/// Updates the metrics of the disk space, and logs when it becomes low and when that ends.
fn report_disk_space(volumes: &[VolumeReport], stats: &ServerStats) {
    let available = volumes.iter().map(|volume| volume.available_bytes).min();
    let stats = &stats.disk_space;
    stats.available_bytes.store(available.unwrap_or(0), Relaxed);
    let low_volume = volumes.iter().find(|volume| volume.is_low);
    let was_low = stats.is_low.swap(low_volume.is_some(), Relaxed);
    match low_volume {
        Some(volume) if !was_low => warn!(
            dir = %volume.dir.display(), available_bytes = volume.available_bytes,
            "disk space is low, and a full disk stops the server: enlarge the disk, or remove \
             files of other processes or the copies in `zk files quarantine list`"
        ),
        None if was_low => info!("disk space is sufficient again"),
        Some(_) | None => {}
    }
}

/// Prepares the next log, and frees disk space.
struct SpaceThread {
    reclaimer: SpaceReclaimer,
    preparer: LogPreparer,
    quarantine: QuarantineStore,
    stats: Arc<ServerStats>,
}

impl SpaceThread {
    fn run(mut self, jobs: &Receiver<SpaceJob>) {
        lower_thread_priority();
        let mut reclaim_time = Instant::now();
        loop {
            if reclaim_time <= Instant::now() {
                let pause = self.reclaim_chunk();
                reclaim_time = Instant::now() + pause;
            }
            match jobs.recv_timeout(reclaim_time.saturating_duration_since(Instant::now())) {
                Ok(SpaceJob::WriteZeros) => {
                    if let Err(error) = self.preparer.write_zeros() {
                        warn!(%error, "cannot prepare the next log, so writes may be slower");
                    }
                }
                Ok(SpaceJob::Reclaim) => reclaim_time = Instant::now(),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        if let Err(error) = self.preparer.close() {
            warn!(%error, "cannot remove the file that was prepared for the next log");
        }
    }

    /// Frees one piece of disk space. Returns the pause before the next call.
    fn reclaim_chunk(&mut self) -> Duration {
        match self.reclaimer.reclaim_chunk() {
            Ok(ReclaimOutcome::FreedChunk) => return RECLAIM_INTERVAL,
            Ok(ReclaimOutcome::NothingToFree) => {}
            Err(error) => warn!(%error, "cannot free disk space that is no longer needed"),
        }
        count_copies(&self.quarantine, &self.stats);
        IDLE_CHECK_INTERVAL
    }
}

/// Updates the metrics of the quarantined copies. An operator can remove a copy at any time.
fn count_copies(store: &QuarantineStore, stats: &ServerStats) {
    let copies = match store.list() {
        Ok(copies) => copies,
        Err(error) => return warn!(%error, "cannot count the quarantined copies"),
    };
    let count = |kind| copies.iter().filter(|copy| copy.kind == kind).count() as u64;
    let corrupt = count(QuarantineKind::Corrupt) + count(QuarantineKind::Rescued);
    let stats = &stats.quarantine;
    stats
        .committed_copies
        .store(count(QuarantineKind::Committed), Relaxed);
    stats.corrupt_copies.store(corrupt, Relaxed);
    stats
        .bytes
        .store(copies.iter().map(QuarantinedCopy::bytes).sum(), Relaxed);
}

/// Sends a job to the space thread, unless its queue is full. A thread that falls behind writes
/// fewer zeros, and frees space at its next regular check. If the thread has ended, the loop
/// already has its error.
fn send_space_job(to_space: &SyncSender<SpaceJob>, job: SpaceJob) {
    _ = to_space.try_send(job);
}

/// Lowers the priority of this thread.
fn lower_thread_priority() {
    // Only Linux applies the call to one thread. Other systems would slow down the whole process.
    if !cfg!(target_os = "linux") {
        return;
    }
    if let Err(error) = setpriority_process(None, BACKGROUND_NICE) {
        debug!(%error, "cannot lower the priority of a background thread");
    }
}
