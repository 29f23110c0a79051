//! A restore is atomic, and keeps the old data. Reading a history for it changes nothing.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use zk_proto::quorum::ClusterId;
use zk_proto::{Acl, SnapshotNode, SnapshotSession, TxnRecord, Zxid};
use zk_storage::memory::{DiskFault, MemoryFileSystem};
use zk_storage::{
    QuarantineStore, RecoverError, RecoverySink, RestoreTarget, SinkError, SnapshotTrailer,
    StartDelay, StorageConfig, StoredHistory, StoredHistoryError,
};

use crate::common::{
    EPOCH_5, StartFailure, StorageServer, TestState, config, config_with_log_dir, data_path,
    disk_with_three_epochs, file_checksums, recovered_zxids, txn_record,
};

const RESTORED_ID: ClusterId = ClusterId(77);
const START_DELAY: Duration = Duration::from_hours(24);

fn restore_into(target: RestoreTarget) -> bool {
    let mut state = TestState::sample();
    state.apply(&txn_record(99, 2000));
    target
        .with_start_delay(START_DELAY)
        .write(&state, Zxid(EPOCH_5 + 1), None, RESTORED_ID)
        .is_ok()
}

fn open_target(disk: &MemoryFileSystem, config: &StorageConfig) -> RestoreTarget {
    RestoreTarget::open(Arc::new(disk.clone()), config.clone()).unwrap()
}

/// Calls `check` after a crash at each call, with the information whether the restore succeeded.
fn crash_at_each_call(
    whole: &MemoryFileSystem,
    config: &StorageConfig,
    check: impl Fn(&MemoryFileSystem, bool),
) {
    for call in 0.. {
        let disk = whole.fork();
        let target = open_target(&disk, config);
        disk.fail_at_call(disk.call_count() + call, DiskFault::PowerOff);
        let is_done = restore_into(target);
        for seed in 0..6 {
            let disk = disk.fork();
            disk.random_power_cut(call * 6 + seed);
            check(&disk, is_done);
        }
        disk.kill_process();
        check(&disk, is_done);
        if is_done {
            return;
        }
    }
}

fn assert_restored(disk: &MemoryFileSystem, config: &StorageConfig) {
    let server = StorageServer::start_with(disk, config.clone()).unwrap();
    assert_eq!(server.state.history(), [99]);
    let id = disk.content(&data_path("clusterId")).unwrap();
    assert!(id.starts_with(format!("{RESTORED_ID} unreplicated").as_bytes()));
    assert!(remaining_delay(disk, EPOCH_5 + 1) > START_DELAY / 2);
}

fn read_delay(disk: &MemoryFileSystem, last_zxid: i64) -> Option<StartDelay> {
    let (fs, data_dir) = (Arc::new(disk.clone()), config().data_dir);
    StartDelay::read(fs, &data_dir, Zxid(last_zxid), Duration::MAX).unwrap()
}

fn remaining_delay(disk: &MemoryFileSystem, last_zxid: i64) -> Duration {
    read_delay(disk, last_zxid).map_or(Duration::ZERO, |delay| delay.remaining())
}

fn read_history(disk: &MemoryFileSystem, [data, logs]: [&std::path::Path; 2]) -> Vec<i64> {
    let mut state = TestState::default();
    let history = StoredHistory::open(Arc::new(disk.clone()), data, logs).unwrap();
    history.read(Zxid(i64::MAX), &mut state).unwrap();
    state.history()
}

#[test]
fn a_crash_leaves_the_old_data_or_the_restored_data_with_a_copy_of_the_old() {
    for config in [config(), config_with_log_dir("/logs")] {
        let whole = MemoryFileSystem::new();
        let mut server = StorageServer::start_with(&whole, config.clone()).unwrap();
        server.write_snapshot();
        server.append(1..=3);
        drop(server);
        crash_at_each_call(&whole, &config, |disk, is_done| {
            let history = StorageServer::start_with(disk, config.clone())
                .unwrap()
                .state
                .history();
            if is_done || history != [1, 2, 3] {
                assert_restored(disk, &config);
                let store = QuarantineStore::new(
                    Arc::new(disk.clone()),
                    &config.data_dir,
                    &config.data_log_dir,
                );
                let copy = &store.list().unwrap()[0];
                assert_eq!(
                    read_history(disk, [&copy.data_dir, &copy.data_log_dir]),
                    [1, 2, 3]
                );
            } else {
                assert_eq!(remaining_delay(disk, 3), Duration::ZERO);
            }
        });
    }
}

#[test]
fn the_delay_of_the_newest_restore_lasts_until_it_is_finished() {
    let disk = MemoryFileSystem::new();
    assert!(restore_into(open_target(&disk, &config())));
    // A standalone server deletes empty containers during the delay.
    assert!(remaining_delay(&disk, EPOCH_5 + 2) > START_DELAY / 2);

    let later = EPOCH_5 + (1 << 32);
    let target = open_target(&disk, &config()).with_start_delay(Duration::ZERO);
    let written = target.write(&TestState::sample(), Zxid(later), None, RESTORED_ID);
    written.unwrap();
    assert_eq!(remaining_delay(&disk, later), Duration::ZERO);
    assert!(remaining_delay(&disk, later - 1) > START_DELAY / 2);

    read_delay(&disk, later).unwrap().finish().unwrap();
    disk.random_power_cut(0);
    assert!(read_delay(&disk, later).is_none());
}

#[test]
fn a_server_does_not_start_empty_on_a_partly_restored_directory() {
    crash_at_each_call(&MemoryFileSystem::new(), &config(), |disk, is_done| {
        let untouched = ["lock", "intent.tmp"].map(data_path);
        if !is_done && disk.paths().iter().all(|path| untouched.contains(path)) {
            return;
        }
        let started = StorageServer::start_with(disk, config()).map(drop);
        if let Err(StartFailure::Recover(RecoverError::UnfinishedRestore { .. })) = started {
            assert!(!is_done && restore_into(open_target(disk, &config())));
        }
        assert_restored(disk, &config());
    });
}

#[test]
fn reading_a_history_needs_no_lock_and_changes_no_file() {
    let disk = disk_with_three_epochs();
    let expected = recovered_zxids(&disk);
    let _running = StorageServer::start(&disk);
    let before = file_checksums(&disk);
    assert_eq!(
        read_history(&disk, [&config().data_dir; 2].map(|dir| &**dir)),
        expected
    );
    assert_eq!(file_checksums(&disk), before);
}

fn open_history(disk: &MemoryFileSystem) -> StoredHistory {
    let dir = config().data_dir;
    StoredHistory::open(Arc::new(disk.clone()), &dir, &dir).unwrap()
}

#[test]
fn a_member_that_has_lost_data_is_no_source() {
    let disk = disk_with_three_epochs();
    disk.put_file(&data_path("incomplete"), b"");
    let read = open_history(&disk).read(Zxid(i64::MAX), &mut TestState::default());
    assert!(matches!(read, Err(StoredHistoryError::Incomplete(_))));
}

#[test]
fn an_entry_that_a_server_completes_during_the_replay_is_no_corruption() {
    let (disk, mut server) = StorageServer::on_empty_disk();
    let [log, mark] = ["log.1", "flushed"].map(data_path);
    server.append([1]);
    let first = disk.content(&log).unwrap();
    let second_offset = first.iter().rposition(|&byte| byte != 0).unwrap() + 1;
    server.append([2, 3]);
    let complete = disk.content(&log).unwrap();
    let mut seen = complete.clone();
    seen[second_offset..][..20].fill(0);
    let count_txns = |later: &[u8]| {
        disk.put_file(&log, &seen);
        let count = Cell::new(0);
        let mut sink = TxnCallback(|| {
            count.set(count.get() + 1);
            disk.put_file(&log, later);
        });
        let read = open_history(&disk).read_logs(Zxid::ZERO, &mut sink);
        read.ok().map(|_| count.get())
    };
    assert_eq!(count_txns(&seen), None);
    assert_eq!(count_txns(&complete), Some(3));
    disk.lose_file(&mark);
    assert_eq!(count_txns(&seen), None);
    assert_eq!(count_txns(&complete), Some(3));
}

/// Calls a function for each replayed transaction.
struct TxnCallback<F>(F);

impl<F: Fn()> RecoverySink for TxnCallback<F> {
    fn begin(&mut self) {}

    fn add_session(&mut self, _: SnapshotSession) -> Result<(), SinkError> {
        Ok(())
    }

    fn add_acl(&mut self, _: i64, _: Vec<Acl>) -> Result<(), SinkError> {
        Ok(())
    }

    fn add_node(&mut self, _: SnapshotNode<'_>) -> Result<(), SinkError> {
        Ok(())
    }

    fn snapshot_done(&mut self, _: Zxid, _: SnapshotTrailer) -> Result<(), SinkError> {
        Ok(())
    }

    fn replay_txn(&mut self, _: &TxnRecord) -> Result<(), SinkError> {
        (self.0)();
        Ok(())
    }
}
