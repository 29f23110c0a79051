//! Builds the tree while storage reads a history: at a start, after TRUNC, and during SNAP.

use tracing::{error, warn};
use zk_proto::{Acl, SnapshotNode, SnapshotSession, TxnRecord, Zxid};
use zk_server_core::RecoverySize;
use zk_server_core::tree::{LogReplay, RecoveredState, RecoveryError, TreeOptions};
use zk_storage::{RecoveredFrom, RecoveryReport, RecoverySink, SinkError, SnapshotTrailer};

use crate::DataError;
use crate::parallel_loader::ParallelLoader;

/// Watches one history being read. The server logs the progress, and the simulator checks the
/// transactions.
pub trait RecoveryObserver: Default {
    /// A znode of the snapshot was read.
    fn on_node(&mut self) {}

    /// The whole snapshot was read.
    fn on_snapshot_loaded(&mut self, _zxid: Zxid, _trailer: &SnapshotTrailer) {}

    /// A transaction of the log was read.
    fn on_txn(&mut self, _record: &TxnRecord) {}
}

impl RecoveryObserver for () {}

/// Builds the tree while recovery reads the files.
#[derive(Debug)]
pub struct TreeRecovery<O> {
    options: TreeOptions,
    accepts_holes: bool,
    /// The memory for uncommitted transactions at the end of the log. `None` for a standalone
    /// server, which commits every transaction that it logs.
    tail_bytes_max: Option<usize>,
    /// Collects the snapshot that recovery is reading.
    loader: ParallelLoader,
    /// Applies the transactions of the log. It starts from the snapshot, or from an empty tree if
    /// there is no snapshot.
    replay: Option<LogReplay>,
    /// See [`RecoverySize::log_txns`].
    log_txns: u64,
    observer: O,
}

impl<O: RecoveryObserver> TreeRecovery<O> {
    pub(crate) fn new(
        options: TreeOptions,
        accepts_holes: bool,
        tail_bytes_max: Option<usize>,
    ) -> Self {
        Self {
            options,
            accepts_holes,
            tail_bytes_max,
            loader: ParallelLoader::new(options),
            replay: None,
            log_txns: 0,
            observer: O::default(),
        }
    }

    fn begin_replay(&self, mut replay: LogReplay) -> LogReplay {
        if self.accepts_holes {
            replay.accept_zxid_gaps();
        }
        replay
    }

    /// Returns the recovered state. Fails if the tree contains TTL nodes but extended types are
    /// disabled.
    pub(crate) fn finish(self) -> Result<(RecoveredState, O), DataError> {
        let replay = self.replay;
        let replay = replay.unwrap_or_else(|| LogReplay::empty(self.options));
        let mut recovered = replay.finish();
        recovered.recovery_size.log_txns = self.log_txns;
        match recovered.deleted_ttl_path.take() {
            Some(path) => Err(DataError::TtlWithoutExtendedTypes { path }),
            None => Ok((recovered, self.observer)),
        }
    }
}

impl<O: RecoveryObserver> RecoverySink for TreeRecovery<O> {
    fn begin(&mut self) {
        self.loader = ParallelLoader::new(self.options);
        self.replay = None;
        self.log_txns = 0;
        self.observer = O::default();
    }

    fn add_session(&mut self, session: SnapshotSession) -> Result<(), SinkError> {
        self.loader.loader().add_session(session);
        Ok(())
    }

    fn add_acl(&mut self, id: i64, acl: Vec<Acl>) -> Result<(), SinkError> {
        self.loader.loader().add_acl(id, &acl);
        Ok(())
    }

    fn add_node(&mut self, node: SnapshotNode<'_>) -> Result<(), SinkError> {
        self.observer.on_node();
        Ok(self.loader.add_node(&node)?)
    }

    fn snapshot_done(&mut self, zxid: Zxid, trailer: SnapshotTrailer) -> Result<(), SinkError> {
        let loader = std::mem::replace(&mut self.loader, ParallelLoader::new(self.options));
        let replay = loader.finish()?.finish_snapshot(zxid, trailer.digest)?;
        self.replay = Some(self.begin_replay(replay));
        self.observer.on_snapshot_loaded(zxid, &trailer);
        Ok(())
    }

    fn set_committed(&mut self, zxid: Zxid) {
        if let Some(replay) = &mut self.replay
            && let Some(bytes_max) = self.tail_bytes_max
            && zxid != Zxid::ZERO
        {
            replay.keep_tail_after(zxid, bytes_max);
        }
    }

    fn replay_txn(&mut self, record: &TxnRecord) -> Result<(), SinkError> {
        self.observer.on_txn(record);
        self.log_txns += RecoverySize::weight_of(&record.txn);
        let replay = self.replay.take();
        let replay = replay.unwrap_or_else(|| self.begin_replay(LogReplay::empty(self.options)));
        match self.replay.insert(replay).replay(record) {
            Err(gap @ RecoveryError::Gap { .. }) => Err(Box::new(LogGapError::PossiblyLost(gap))),
            Err(lost @ RecoveryError::LostTxns { .. }) => Err(Box::new(LogGapError::Lost(lost))),
            replayed => Ok(replayed?),
        }
    }

    fn detects_missing_txns(&self) -> bool {
        true
    }

    fn on_possible_gap(&mut self) {
        if let Some(replay) = &mut self.replay {
            replay.mark_possible_gap();
        }
    }

    fn lacks_txns(&self) -> bool {
        self.replay.as_ref().is_some_and(LogReplay::lacks_txns)
    }
}

/// An error for a gap in the log. The message includes what the operator can do.
#[derive(Debug, thiserror::Error)]
enum LogGapError {
    /// The files do not show whether a transaction is missing.
    #[error(
        "{0}; Apache ZooKeeper sometimes skips zxids although nothing is missing: if it wrote this \
         log, start once with txnLog.acceptHoles=true"
    )]
    PossiblyLost(RecoveryError),
    /// A transaction is missing.
    #[error(
        "{0}; Apache ZooKeeper before 3.9.3 writes such a log if it loses its leader while it \
         catches up (ZOOKEEPER-4712)"
    )]
    Lost(RecoveryError),
}

/// Adds the facts that only storage knows to a recovered state.
pub(crate) fn complete_state(state: &mut RecoveredState, report: &RecoveryReport) {
    state.committed_zxid = report.committed_zxid;
    state.last_txn = state.last_txn.or(report.snapshot_txn);
    state.recovery_size = RecoverySize {
        snapshot_bytes: match report.from {
            RecoveredFrom::Snapshot { bytes, .. } => bytes,
            RecoveredFrom::Empty | RecoveredFrom::UnexpectedlyEmpty => 0,
        },
        log_bytes: report.log_bytes,
        ..state.recovery_size
    };
    log_corruption(state);
}

/// Logs contradictions between the files. The server then serves the data anyway, as Apache's
/// server does.
fn log_corruption(recovered: &RecoveredState) {
    if let Some(zxid) = recovered.digest_mismatch_at() {
        let count = recovered.digest_mismatches.max(1);
        error!(
            %zxid, count,
            "digest mismatch: from this transaction on, the tree differs from the digests on disk"
        );
    }
    let shown = recovered.fuzzy.and_then(|fuzzy| fuzzy.snapshot_trailer());
    if let Some((shown, _)) = shown.filter(|(shown, _)| *shown > recovered.last_zxid) {
        let last = recovered.last_zxid;
        error!(
            %last, %shown,
            "the snapshot contains changes of transactions that are missing in the log"
        );
    }
    if let Some((after, before)) = recovered.first_zxid_gap {
        let count = recovered.zxid_gaps;
        warn!(
            %after, %before, count,
            "the log skips zxids, as Apache ZooKeeper sometimes does; this is the first gap"
        );
    }
    if recovered.nodes_without_acl > 0 {
        let count = recovered.nodes_without_acl;
        warn!(
            count,
            "some znodes have no ACL on disk; only the super user can access them"
        );
    }
}
