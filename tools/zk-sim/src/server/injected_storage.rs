//! Bugs between the core and the storage worker. The worker itself is the production code.

use std::sync::Arc;

use bytes::Bytes;
use zk_proto::Zxid;
use zk_server_core::tree::RecoveredState;
use zk_startup::{DataError, ServerJob, ServerJobOutcome};
use zk_storage::memory::MemoryFileSystem;
use zk_storage::{JobOutcome, Storage, StorageConfig, StorageJob, StorageWorker, WorkerHost as _};

use super::recovery::{RecoveredHistory, SimStorageHost};
use crate::injected::InjectedBug;

type StateWithHistory = (RecoveredState, RecoveredHistory);

/// Reads histories without changing the server's storage. Bugs that leave different states in
/// memory and on disk need this.
#[derive(Debug)]
pub(super) struct ShadowStorage {
    pub(super) disk: MemoryFileSystem,
    pub(super) config: StorageConfig,
    pub(super) host: SimStorageHost,
    /// The snapshot that is being received.
    pub(super) received_snapshot: (Zxid, Vec<Bytes>),
}

impl ShadowStorage {
    /// Does a job as a server with the bug would. `last` is the newest transaction on disk.
    pub(super) fn perform_with_bug(
        &mut self,
        injected: InjectedBug,
        worker: &mut StorageWorker<SimStorageHost>,
        job: ServerJob,
        last: Zxid,
    ) -> Result<ServerJobOutcome<RecoveredHistory>, DataError> {
        match (injected, job) {
            (InjectedBug::TruncForgotten, StorageJob::Truncate { tree, .. }) => {
                worker.perform_job(StorageJob::Truncate { target: last, tree })
            }
            (InjectedBug::TruncForgotten, StorageJob::TruncateTail(_)) => {
                worker.perform_job(StorageJob::TruncateTail(last))
            }
            (InjectedBug::TruncatedInMemory, job @ StorageJob::TruncateTail(_)) => {
                worker.perform_job(job)?;
                Ok(JobOutcome::TailTruncated(Ok(last)))
            }
            (InjectedBug::TruncatedInMemory, job @ StorageJob::Truncate { .. }) => {
                let before = self.recover_state()?;
                Ok(with_recovered_state(worker.perform_job(job)?, before))
            }
            (InjectedBug::SnapshotInMemory, StorageJob::InstallSnapshot) => {
                let state = self.recover_received_snapshot()?;
                let JobOutcome::SnapshotAbandoned {
                    report, snapshots, ..
                } = worker.perform_job(StorageJob::AbandonSnapshot)?
                else {
                    unreachable!("the snapshot was given up");
                };
                Ok(JobOutcome::Reloaded {
                    state,
                    report,
                    snapshots,
                })
            }
            (_, job) => {
                if let StorageJob::ReceiveSnapshot { zxid, .. } = job {
                    self.received_snapshot = (zxid, Vec::new());
                }
                worker.perform_job(job)
            }
        }
    }

    /// Keeps a part of the snapshot that is being received.
    pub(super) fn record_snapshot_chunk(&mut self, bytes: &Bytes) {
        self.received_snapshot.1.push(bytes.clone());
    }

    fn open_storage(&self) -> Result<Storage, DataError> {
        let disk = self.disk.fork();
        disk.kill_process();
        Ok(Storage::open(Arc::new(disk), self.config.clone())?)
    }

    fn recover_state(&self) -> Result<StateWithHistory, DataError> {
        let mut sink = self.host.new_sink();
        self.open_storage()?.recover(&mut sink)?;
        self.host.finish_recovery(sink)
    }

    fn recover_received_snapshot(&self) -> Result<StateWithHistory, DataError> {
        let (zxid, pieces) = &self.received_snapshot;
        let mut sink = self.host.new_sink();
        let mut install = self.open_storage()?.receive_snapshot(*zxid, &mut sink)?;
        for piece in pieces {
            let fed = install.feed(piece.clone(), &mut sink);
            fed.expect("the worker has accepted these bytes");
        }
        self.host.finish_recovery(sink)
    }
}

/// Replaces the state that the core will load. The disk keeps its own state.
fn with_recovered_state(
    done: ServerJobOutcome<RecoveredHistory>,
    state: StateWithHistory,
) -> ServerJobOutcome<RecoveredHistory> {
    match done {
        JobOutcome::Reloaded {
            report, snapshots, ..
        } => JobOutcome::Reloaded {
            state,
            report,
            snapshots,
        },
        done => done,
    }
}
