//! No leader can make storage delete a transaction. A quarantined copy keeps it, and the kind of
//! the copy shows whether committed transactions are lost.

use std::ops::ControlFlow;

use zk_proto::{
    Acl, ErrorCode, OpCode, Record, SnapshotNode, SnapshotSession, StatPersisted, Txn, Zxid,
};
use zk_storage::QuarantineKind::{self, Committed, Corrupt, Replaced, Truncated};
use zk_storage::memory::{DiskFault, MemoryFileSystem};
use zk_storage::{
    JobOutcome, QuarantinedCopy, SnapshotSource, Storage, StorageJob, TxnLogItem, TxnLogReader,
    send_snapshot,
};

use crate::common::{
    EPOCH_1, EPOCH_3, EPOCH_5, PowerCutSampler, StorageServer, THREE_EPOCH_ZXIDS, TestState,
    assert_contains, config, config_with_log_dir, data_path, disk_with_three_epochs,
    encode_snapshot, flip_bit, quarantined_copies, recovered_zxids, txn_record, zxids_in_copy,
};
use crate::worker::start_worker;

pub(crate) fn install(
    storage: Storage,
    zxid: i64,
    source: &dyn SnapshotSource,
) -> Result<Option<QuarantinedCopy>, Box<dyn std::error::Error>> {
    let (mut state, mut stream) = (TestState::default(), Vec::new());
    send_snapshot(source, &mut stream)?;
    let mut install = storage.receive_snapshot(Zxid(zxid), &mut state)?;
    install.feed(stream.into(), &mut state)?;
    Ok(install.finish()?.report.quarantine)
}

pub(crate) fn commit_all(mut server: StorageServer) -> Storage {
    server.recovered.log.record_committed(Zxid(i64::MAX));
    server.into_storage()
}

pub(crate) fn kinds(disk: &MemoryFileSystem) -> Vec<QuarantineKind> {
    quarantined_copies(disk, &config())
        .iter()
        .map(|copy| copy.kind)
        .collect()
}

/// Sends TRUNC, which must fail, and then a newer snapshot without any contradiction.
fn truncate_then_install(disk: &MemoryFileSystem, corrupt: impl FnOnce()) {
    let (mut worker, snapshots) = start_worker(disk);
    corrupt();
    let target = Zxid(EPOCH_3 + 2);
    worker.lend_snapshot_store(snapshots);
    let outcome = worker.perform_job(StorageJob::Truncate { target, tree: () });
    let JobOutcome::TruncateRefused { snapshots, .. } = outcome.unwrap() else {
        panic!("the history was truncated");
    };
    let zxid = Zxid(EPOCH_5 + 1);
    worker.lend_snapshot_store(snapshots);
    let job = StorageJob::ReceiveSnapshot {
        zxid,
        tag: None,
        last_txn: None,
        lost_zxid: None,
        tree: (),
    };
    worker.perform_job(job).unwrap();
    worker
        .feed_snapshot(encode_snapshot(&TestState::default()).into())
        .unwrap();
    worker.perform_job(StorageJob::InstallSnapshot).unwrap();
}

#[test]
fn a_commit_survives_a_crash_and_costs_no_call() {
    let (disk, mut server) = StorageServer::on_empty_disk();
    server.append([1]);
    let [without, with] = [(2, 0), (3, 9)].map(|(zxid, committed)| {
        let before = disk.call_count();
        server.recovered.log.record_committed(Zxid(committed));
        server.append([zxid]);
        disk.call_count() - before
    });
    assert_eq!(with, without);
    drop(server);
    disk.kill_process();
    assert_eq!(
        StorageServer::start(&disk).recovered.report.committed_zxid,
        Zxid(3)
    );
}

#[test]
fn a_truncation_of_committed_transactions_keeps_the_whole_history() {
    let disk = disk_with_three_epochs();
    drop(commit_all(StorageServer::start(&disk)));
    disk.power_cut(|| false);
    truncate_then_install(&disk, || ());
    assert_eq!(kinds(&disk), [Committed]);
    assert_eq!(
        zxids_in_copy(&disk, &quarantined_copies(&disk, &config())[0]),
        THREE_EPOCH_ZXIDS
    );
    assert_eq!(
        StorageServer::start(&disk).recovered.report.committed_zxid,
        Zxid::ZERO
    );
}

#[test]
fn corruption_that_a_truncation_finds_is_repaired_without_a_restart() {
    let disk = disk_with_three_epochs();
    truncate_then_install(&disk, || flip_bit(&disk, &data_path("log.300000001"), 50));
    assert_eq!(kinds(&disk), [Corrupt]);
}

#[test]
fn an_ordinary_truncation_keeps_only_the_removed_transactions() {
    let disk = disk_with_three_epochs();
    let mut server = StorageServer::start(&disk);
    server.recovered.log.record_committed(Zxid(EPOCH_1 + 1));
    server.into_storage().truncate(Zxid(EPOCH_1 + 1)).unwrap();
    disk.power_cut(|| false);
    assert_eq!(kinds(&disk), [Truncated]);
    let (log, _) = &quarantined_copies(&disk, &config())[0].files[0];
    let zxids = TxnLogReader::open(&disk, log)
        .unwrap()
        .filter_map(|item| match item.unwrap() {
            TxnLogItem::Txn { record, .. } => Some(record.unwrap().header.zxid.0),
            _ => None,
        });
    assert_eq!(zxids.collect::<Vec<_>>(), THREE_EPOCH_ZXIDS[6..]);
}

#[test]
fn an_ordinary_snapshot_keeps_all_logs_and_snapshots() {
    let disk = disk_with_three_epochs();
    let storage = StorageServer::start(&disk).into_storage();
    let copy = install(storage, EPOCH_5, &TestState::sample())
        .unwrap()
        .unwrap();
    assert_eq!((copy.kind, copy.files.len()), (Replaced, 7));
    assert_eq!(zxids_in_copy(&disk, &copy), THREE_EPOCH_ZXIDS);
    let empty = StorageServer::on_empty_disk().1.into_storage();
    assert_eq!(install(empty, EPOCH_5, &TestState::sample()).unwrap(), None);
}

#[test]
fn no_copy_displaces_one_with_committed_transactions() {
    let disk = MemoryFileSystem::new();
    let lose_a_commit = || {
        let mut server = StorageServer::start(&disk);
        server.append([EPOCH_1 + 1]);
        install(commit_all(server), 1, &TestState::sample())
    };
    for _ in 0..Committed.copies_max() {
        lose_a_commit().unwrap();
    }
    for zxid in 2..9 {
        install(
            StorageServer::start(&disk).into_storage(),
            zxid,
            &TestState::sample(),
        )
        .unwrap();
    }
    assert_contains(
        &lose_a_commit().unwrap_err().to_string(),
        "`zk files quarantine list`, remove one",
    );
    assert_eq!(kinds(&disk), [&[Committed; 5][..], &[Replaced; 7]].concat());
    assert_eq!(recovered_zxids(&disk), [EPOCH_1 + 1]);
}

campaign!(stride 7: a_crash_leaves_the_committed_history_in_place_or_in_a_copy);
fn a_crash_leaves_the_committed_history_in_place_or_in_a_copy(stride: usize) {
    let (config, mut sampler) = (config_with_log_dir("/logs"), PowerCutSampler::new(stride));
    for call in 0.. {
        let disk = MemoryFileSystem::new();
        let mut server = StorageServer::start_with(&disk, config.clone()).unwrap();
        server.write_snapshot();
        server.append(1..=3);
        let storage = commit_all(server);
        disk.fail_at_call(disk.call_count() + call, DiskFault::PowerOff);
        // The leader's snapshot has the name of this server's only snapshot.
        let result = install(storage, 0, &TestState::sample());
        sampler.check_survival_patterns(&disk, call, |disk, pattern| {
            let mut found = StorageServer::start_with(disk, config.clone())
                .unwrap()
                .state
                .history();
            for copy in quarantined_copies(disk, &config) {
                assert_eq!(copy.kind, Committed);
                found.extend(zxids_in_copy(disk, &copy));
            }
            assert_eq!(found, [1, 2, 3], "{call}, {pattern}");
        });
        if result.is_ok() {
            break;
        }
    }
}

/// A tree without data: the path, czxid, mzxid, version and cversion of each znode.
struct StatTree {
    nodes: Vec<(&'static str, i64, i64, i32, i32)>,
    time_ms: i64,
}

impl SnapshotSource for StatTree {
    fn sessions(&self) -> Vec<SnapshotSession> {
        Vec::new()
    }

    fn visit_acls(&self, _: &mut dyn FnMut(i64, &[Acl])) {}

    fn visit_nodes(&self, visit: &mut dyn FnMut(SnapshotNode<'_>) -> ControlFlow<()>) {
        for &(path, czxid, mzxid, version, cversion) in &self.nodes {
            let (czxid, mzxid, ctime, mtime) =
                (Zxid(czxid), Zxid(mzxid), self.time_ms, self.time_ms);
            let stat = StatPersisted {
                czxid,
                mzxid,
                ctime,
                mtime,
                version,
                cversion,
                ..StatPersisted::default()
            };
            assert!(
                visit(SnapshotNode {
                    path,
                    data: None,
                    acl: -1,
                    stat
                })
                .is_continue()
            );
        }
    }
}

#[test]
fn the_stats_of_a_newer_snapshot_reveal_a_lost_commit() {
    let path = || "/1".to_owned();
    let set = (
        OpCode::SET_DATA,
        Txn::SetData {
            path: path(),
            data: None,
            version: 1,
        },
    );
    let delete = (OpCode::DELETE, Txn::Delete { path: path() });
    let error = (OpCode::ERROR, Txn::Error(ErrorCode::NO_NODE));
    let multi = (OpCode::MULTI, Txn::Multi(vec![delete.clone()]));
    let failed = (
        OpCode::MULTI,
        Txn::Multi(vec![delete.clone(), error.clone()]),
    );
    // Transaction 1 creates /1. Each case has transaction 2, and the tree of the snapshot 9.
    for ((op, txn), cversion, child, delay_ms, kind) in [
        (&set, 1, ("/1", 1, 2, 1, 0), 0, Replaced),
        (&set, 1, ("/1", 1, 9, 2, 0), 0, Replaced),
        (&set, 2, ("/1", 9, 9, 0, 0), 0, Replaced),
        (&set, 1, ("/1", 1, 1, 0, 0), 0, Committed),
        (&set, 1, ("/1", 1, 9, 1, 0), 0, Committed),
        (&set, 1, ("/1", 1, 2, 1, 0), 5, Committed),
        (&delete, 1, ("/1", 1, 1, 0, 0), 0, Committed),
        (&multi, 1, ("/1", 1, 1, 0, 0), 0, Committed),
        (&failed, 1, ("/1", 1, 1, 0, 0), 0, Replaced),
        (&error, 2, ("/new", 9, 9, 0, 0), 0, Replaced),
        (&error, 1, ("/new", 9, 9, 0, 0), 0, Committed),
        (&error, 1, ("/fuzzy", 10, 10, 0, 0), 0, Replaced),
        (&error, 0, ("/zookeeper", 0, 0, 0, 0), 0, Committed),
    ] {
        let (_, mut server) = StorageServer::on_empty_disk();
        server.append([1]);
        let mut record = txn_record(2, 0);
        (record.header.op, record.txn) = (*op, txn.clone());
        server.recovered.log.append(Zxid(2), &record.to_bytes());
        let nodes = vec![("", 0, 0, 0, cversion), child];
        let tree = StatTree {
            nodes,
            time_ms: record.header.time_ms + delay_ms,
        };
        let copy = install(commit_all(server), 9, &tree).unwrap().unwrap();
        assert_eq!(copy.kind, kind, "{txn:?}, {:?}", tree.nodes);
    }
}

#[test]
fn the_root_reveals_another_history_without_any_log() {
    let tree = |child| StatTree {
        nodes: vec![("", 0, 0, 0, 1), child],
        time_ms: 0,
    };
    let (disk, server) = StorageServer::on_empty_disk();
    install(server.into_storage(), 5, &tree(("/old", 1, 1, 0, 0))).unwrap();
    let storage = commit_all(StorageServer::start(&disk));
    install(storage, 9, &tree(("/new", 9, 9, 0, 0))).unwrap();
    assert_eq!(kinds(&disk), [Committed]);
}

#[test]
fn the_same_snapshot_again_makes_no_copy() {
    let disk = disk_with_three_epochs();
    for (time_ms, makes_copy) in [(0, true), (0, false), (1, true), (1, false)] {
        let tree = StatTree {
            nodes: vec![("", 0, 0, 0, 0)],
            time_ms,
        };
        let copy = install(StorageServer::start(&disk).into_storage(), EPOCH_5, &tree);
        assert_eq!(copy.unwrap().is_some(), makes_copy);
    }
    assert_eq!(
        zxids_in_copy(&disk, &quarantined_copies(&disk, &config())[0]),
        THREE_EPOCH_ZXIDS
    );
}
