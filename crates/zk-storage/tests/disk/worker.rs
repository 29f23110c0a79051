//! The files on disk after each job of the storage worker.

use bytes::Bytes;
use zk_proto::quorum::EnsembleConfig;
use zk_proto::{Record, Zxid};
use zk_storage::memory::MemoryFileSystem;
use zk_storage::{
    JobError, JobOutcome, SnapshotStore, SnapshotTrailer, StorageJob, StorageWorker, WorkerHost,
};

use crate::common::{
    EPOCH_1, EPOCH_2, EPOCH_3, EPOCH_5, StorageServer, THREE_EPOCH_ZXIDS, TestState, config,
    data_path, disk_with_three_epochs, encode_snapshot, epoch_start_zxid, recovered_zxids,
    txn_record,
};

type BoxedError = Box<dyn std::error::Error>;

/// A host without membership files.
#[derive(Debug)]
pub(crate) struct TestHost;

impl WorkerHost for TestHost {
    type Sink = TestState;
    type State = TestState;
    type View = ();
    type Tree = ();
    type Error = BoxedError;

    fn new_sink(&self) -> TestState {
        TestState::default()
    }

    fn finish_recovery(&self, state: TestState) -> Result<TestState, BoxedError> {
        Ok(state)
    }

    fn store_membership(
        &mut self,
        _: &EnsembleConfig,
        _: Option<&EnsembleConfig>,
    ) -> Result<(), BoxedError> {
        Ok(())
    }
}

pub(crate) fn start_worker(disk: &MemoryFileSystem) -> (StorageWorker<TestHost>, SnapshotStore) {
    let recovered = StorageServer::start(disk).recovered;
    let epochs = recovered.epochs.load().unwrap();
    let worker = StorageWorker::new(TestHost, recovered.log, Some(epochs));
    (worker, recovered.snapshots)
}

fn start_receiving_snapshot(disk: &MemoryFileSystem, zxid: Zxid) -> StorageWorker<TestHost> {
    let (mut worker, snapshots) = start_worker(disk);
    worker.lend_snapshot_store(snapshots);
    let job = StorageJob::ReceiveSnapshot {
        zxid,
        tag: None,
        last_txn: Some(txn_record(zxid.0, 0).header),
        lost_zxid: None,
        tree: (),
    };
    worker.perform_job(job).unwrap();
    worker
}

fn append(worker: &mut StorageWorker<TestHost>, zxids: &[i64]) {
    let txn = |&zxid: &i64| (Zxid(zxid), txn_record(zxid, 10).to_bytes());
    let job = StorageJob::Append(zxids.iter().map(txn).collect());
    let last = zxids.last().copied().map(Zxid);
    assert!(
        matches!(worker.perform_job(job).unwrap(), JobOutcome::Flushed(zxid) if Some(zxid) == last)
    );
}

#[test]
fn a_restart_finds_the_installed_snapshot_and_later_transactions() {
    let disk = disk_with_three_epochs();
    let before = disk.paths();
    let zxid = Zxid(EPOCH_5 + 7);
    let mut worker = start_receiving_snapshot(&disk, zxid);
    let mut stream = encode_snapshot(&TestState::sample());
    stream.extend_from_slice(b"packets");
    let rest = worker.feed_snapshot(stream.into()).unwrap();
    assert_eq!(rest.as_deref(), Some(&b"packets"[..]));
    let JobOutcome::Reloaded { state, report, .. } =
        worker.perform_job(StorageJob::InstallSnapshot).unwrap()
    else {
        panic!("the history was replaced");
    };
    assert_eq!((state.history(), report.last_zxid), (vec![], zxid));
    append(&mut worker, &[zxid.0 + 1, zxid.0 + 2]);
    drop(worker);
    disk.power_cut(|| false);

    let state = StorageServer::start(&disk).state;
    assert_eq!(state.txns, [zxid.0 + 1, zxid.0 + 2]);
    let trailer = SnapshotTrailer {
        digest: None,
        last_zxid: Some(zxid),
    };
    assert_eq!(state.snapshot, Some((zxid, trailer)));
    assert!(before.iter().any(|path| disk.content(path).is_none()));
}

#[test]
fn the_header_that_came_with_a_snapshot_serves_a_restart_and_a_diff() {
    let disk = disk_with_three_epochs();
    let zxid = Zxid(EPOCH_5 + 7);
    let header = Some(txn_record(zxid.0, 0).header);
    let mut worker = start_receiving_snapshot(&disk, zxid);
    let stream = encode_snapshot(&TestState::sample());
    worker.feed_snapshot(stream.into()).unwrap().unwrap();
    worker.perform_job(StorageJob::InstallSnapshot).unwrap();
    drop(worker);
    disk.power_cut(|| false);

    let mut server = StorageServer::start(&disk);
    assert_eq!(server.recovered.report.snapshot_txn, header);
    server.append([zxid.0 + 1]);
    let history = &server.recovered.history;
    let common = history.check_diff(zxid, zxid.next(), u64::MAX);
    assert_eq!(common.unwrap(), header);
}

#[test]
fn an_older_snapshot_does_not_pass_for_the_installed_one() {
    let disk = disk_with_three_epochs();
    let older = disk.content(&data_path("snapshot.3")).unwrap();
    let mut worker = start_receiving_snapshot(&disk, Zxid(EPOCH_5));
    let stream = encode_snapshot(&TestState::sample());
    worker.feed_snapshot(stream.into()).unwrap().unwrap();
    worker.perform_job(StorageJob::InstallSnapshot).unwrap();
    drop(worker);
    disk.lose_file(&data_path("snapshot.500000000"));
    disk.put_file(&data_path("snapshot.3"), &older);
    assert!(StorageServer::start_with(&disk, config()).is_err());
}

#[test]
fn an_incomplete_snapshot_leaves_the_history_unchanged() {
    let disk = disk_with_three_epochs();
    let mut worker = start_receiving_snapshot(&disk, Zxid(EPOCH_5));
    let rest = worker.feed_snapshot(Bytes::from_static(&[0; 7]));
    assert!(rest.unwrap().is_none());
    let done = worker.perform_job(StorageJob::AbandonSnapshot).unwrap();
    let JobOutcome::SnapshotAbandoned { state, .. } = done else {
        panic!("the snapshot was incomplete");
    };
    assert_eq!(state.history(), THREE_EPOCH_ZXIDS);
    append(&mut worker, &[EPOCH_3 + 4]);
    drop(worker);
    disk.power_cut(|| false);
    let history = [&THREE_EPOCH_ZXIDS[..], &[EPOCH_3 + 4]].concat();
    assert_eq!(recovered_zxids(&disk), history);
}

#[test]
fn an_incomplete_snapshot_stops_the_server_if_the_old_history_is_gone() {
    let disk = disk_with_three_epochs();
    let mut worker = start_receiving_snapshot(&disk, Zxid(EPOCH_5));
    for path in disk.paths() {
        if !path.to_string_lossy().contains("500000000") {
            disk.lose_file(&path);
        }
    }
    let error = worker.perform_job(StorageJob::AbandonSnapshot).unwrap_err();
    let error = error.downcast_ref::<JobError>();
    assert!(matches!(error, Some(JobError::Log(lost)) if lost.is_file_lost()));
}

#[test]
fn a_truncation_reports_success_or_the_reason() {
    let disk = disk_with_three_epochs();
    let (mut worker, snapshots) = start_worker(&disk);
    let target = Zxid(EPOCH_2 + 1);
    worker.lend_snapshot_store(snapshots);
    let done = worker.perform_job(StorageJob::Truncate { target, tree: () });
    let JobOutcome::TruncateRefused {
        reason, snapshots, ..
    } = done.unwrap()
    else {
        panic!("the history does not go through {target}");
    };
    assert!(reason.to_string().contains("not in the log"));
    let target = Zxid(EPOCH_1 + 3);
    worker.lend_snapshot_store(snapshots);
    let done = worker.perform_job(StorageJob::Truncate { target, tree: () });
    let JobOutcome::Reloaded { state, .. } = done.unwrap() else {
        panic!("the history was cut");
    };
    assert_eq!(state.history(), THREE_EPOCH_ZXIDS[..8]);
    append(&mut worker, &[epoch_start_zxid(4) + 1]);
    drop(worker);
    disk.power_cut(|| false);
    let history = [&THREE_EPOCH_ZXIDS[..8], &[epoch_start_zxid(4) + 1]].concat();
    assert_eq!(recovered_zxids(&disk), history);
}
