//! Connects the core with the storage worker.
//!
//! ```text
//! Effect ── push_storage_job ──> StorageJob ── worker ──> JobOutcome ── finish_job ──> Input
//! ```
//!
//! The server and the simulator only decide when the worker runs.

use std::marker::PhantomData;

use tracing::{info, warn};
use zk_proto::quorum::EnsembleConfig;
use zk_server_core::tree::{RecoveredState, Tree, TreeOptions};
use zk_server_core::{Effect, EpochUpdate, Input, QuorumEffect, QuorumInput, SnapshotView};
use zk_storage::{JobOutcome, RecoveryReport, SnapshotStore, StorageJob, WorkerHost};

use crate::config::MembershipFiles;
use crate::tree_recovery::complete_state;
use crate::{Config, DataError, RecoveryObserver, TreeRecovery};

/// A job of a server's storage worker.
pub type ServerJob = StorageJob<SnapshotView, Box<Tree>>;

/// The outcome of a [`ServerJob`].
pub type ServerJobOutcome<O> = JobOutcome<(RecoveredState, O), SnapshotView, Box<Tree>>;

/// The things that the caller must pass on after a job.
#[derive(Debug, Default)]
pub struct FinishedJob<O> {
    /// The answer to the core.
    pub input: Option<Input>,
    /// A snapshot to write in the background.
    pub snapshot: Option<SnapshotView>,
    /// The store that the worker has borrowed.
    pub returned_store: Option<SnapshotStore>,
    /// The history that the worker has read.
    pub reloaded: Option<(RecoveryReport, O)>,
}

/// Adds the job that carries out `effect`. Consecutive transactions share one job.
///
/// # Panics
/// If the effect writes nothing to disk.
pub fn push_storage_job(jobs: &mut Vec<ServerJob>, effect: Effect) {
    let job = match effect {
        Effect::Append { zxid, record } => match jobs.last_mut() {
            Some(StorageJob::Append(txns)) => return txns.push((zxid, record)),
            _ => StorageJob::Append(vec![(zxid, record)]),
        },
        Effect::Snapshot(view) => StorageJob::RollLog(view),
        Effect::Quorum(QuorumEffect::PersistEpoch(update)) => match update {
            EpochUpdate::Accepted(epoch) => StorageJob::AcceptEpoch(epoch),
            EpochUpdate::Current(epoch) => StorageJob::SetCurrentEpoch(epoch),
        },
        Effect::Quorum(QuorumEffect::PersistHistory(status)) => StorageJob::StoreHistory(status),
        Effect::Quorum(QuorumEffect::PersistPresumption(presumes_ours)) => {
            StorageJob::StorePresumption(presumes_ours)
        }
        Effect::Quorum(QuorumEffect::PersistMembership {
            active_config,
            proposed,
        }) => StorageJob::StoreMembership {
            active_config,
            proposed,
        },
        Effect::Quorum(QuorumEffect::TruncateTail(target)) => StorageJob::TruncateTail(target),
        Effect::Quorum(QuorumEffect::Truncate { target, tree }) => {
            StorageJob::Truncate { target, tree }
        }
        Effect::Quorum(QuorumEffect::ReceiveSnapshot {
            zxid,
            last_txn,
            tag,
            lost_zxid,
            tree,
            ..
        }) => StorageJob::ReceiveSnapshot {
            zxid,
            last_txn,
            tag,
            lost_zxid,
            tree,
        },
        effect => panic!("storage cannot carry out {effect:?}"),
    };
    jobs.push(job);
}

/// Turns the outcome of a job into the answer to the core.
#[must_use]
pub fn finish_job<O: RecoveryObserver>(outcome: ServerJobOutcome<O>) -> FinishedJob<O> {
    let mut finished = FinishedJob::default();
    match outcome {
        JobOutcome::Flushed(zxid) => finished.input = Some(Input::Flushed { zxid }),
        JobOutcome::EpochStored => {
            finished.input = Some(Input::Quorum(QuorumInput::EpochPersisted));
        }
        JobOutcome::LogRolled(view) => finished.snapshot = Some(view),
        JobOutcome::Completed => {}
        JobOutcome::TailTruncated(Ok(zxid)) => {
            info!(%zxid, "removed the transactions after this one, which no quorum had");
            finished.input = Some(Input::Quorum(QuorumInput::TailTruncated(zxid)));
        }
        JobOutcome::TailTruncated(Err(reason)) => {
            warn!(%reason, "cannot truncate the log; requesting a snapshot");
            finished.input = Some(Input::Quorum(QuorumInput::TruncateRefused(None)));
        }
        JobOutcome::Reloaded {
            state: (mut state, observer),
            report,
            snapshots,
        } => {
            complete_state(&mut state, &report);
            finished.input = Some(Input::Quorum(QuorumInput::Reloaded(Box::new(state))));
            finished.returned_store = Some(snapshots);
            finished.reloaded = Some((report, observer));
        }
        JobOutcome::TruncateRefused {
            reason,
            tree,
            snapshots,
        } => {
            warn!(%reason, "cannot truncate the log; requesting a snapshot");
            finished.input = Some(Input::Quorum(QuorumInput::TruncateRefused(Some(tree))));
            finished.returned_store = Some(snapshots);
        }
        JobOutcome::SnapshotAbandoned {
            state: (mut state, observer),
            report,
            snapshots,
        } => {
            complete_state(&mut state, &report);
            let input = QuorumInput::SnapshotAbandoned(Box::new(state));
            finished.input = Some(Input::Quorum(input));
            finished.returned_store = Some(snapshots);
            finished.reloaded = Some((report, observer));
        }
    }
    finished
}

/// The parts of the storage worker that depend on the server: the tree and the membership files.
#[derive(Debug)]
pub struct ServerStorageHost<O> {
    options: TreeOptions,
    accepts_holes: bool,
    /// `None` for a standalone server, whose whole log is committed.
    tail_bytes_max: Option<usize>,
    may_have_353_ttls: bool,
    /// The membership files, if this server is in an ensemble that can be reconfigured.
    pub(crate) membership: Option<MembershipFiles>,
    observer: PhantomData<O>,
}

impl<O> ServerStorageHost<O> {
    /// Creates a host that reads histories by the rules of `config`, and has no membership files.
    #[must_use]
    pub fn new(config: &Config, hash_seed: u64) -> Self {
        let tail_bytes = config.core.memory.smallest_shares().tail_bytes();
        Self {
            options: TreeOptions {
                extended_types: config.core.extended_types,
                hash_seed,
            },
            accepts_holes: config.storage.accepts_log_holes,
            tail_bytes_max: config.membership.is_some().then_some(tail_bytes),
            may_have_353_ttls: config.may_have_353_ttls(),
            membership: None,
            observer: PhantomData,
        }
    }
}

impl<O: RecoveryObserver> WorkerHost for ServerStorageHost<O> {
    type Sink = TreeRecovery<O>;
    type State = (RecoveredState, O);
    type View = SnapshotView;
    type Tree = Box<Tree>;
    type Error = DataError;

    fn new_sink(&self) -> TreeRecovery<O> {
        TreeRecovery::new(self.options, self.accepts_holes, self.tail_bytes_max)
    }

    fn finish_recovery(&self, sink: TreeRecovery<O>) -> Result<Self::State, DataError> {
        let (mut state, observer) = sink.finish()?;
        match state.deleted_353_ttl_path.take() {
            Some(path) if self.may_have_353_ttls => Err(DataError::TtlIn353Layout { path }),
            _ => Ok((state, observer)),
        }
    }

    fn store_membership(
        &mut self,
        active_config: &EnsembleConfig,
        proposed: Option<&EnsembleConfig>,
    ) -> Result<(), DataError> {
        // With reconfig disabled, the server leaves its files alone. The history has each reconfig.
        let Some(files) = &mut self.membership else {
            return Ok(());
        };
        Ok(files.save(active_config, proposed)?)
    }
}
