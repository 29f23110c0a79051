//! A restart finds everything that was stored.

use crate::common::{
    DATA_DIR, EPOCH_2, EPOCH_3, StorageServer, THREE_EPOCH_ZXIDS, config, data_path,
    disk_with_three_epochs, epoch_start_zxid, recovered_last_zxid, txn_record,
};
use std::num::NonZeroUsize;
use std::path::Path;
use zk_proto::Zxid;
use zk_storage::memory::MemoryFileSystem;
use zk_storage::{FileSystem, RecoveredFrom};

fn file_names(disk: &MemoryFileSystem) -> Vec<String> {
    let entries = disk.list(Path::new(DATA_DIR)).unwrap();
    entries.into_iter().map(|entry| entry.name).collect()
}

#[test]
fn a_snapshot_and_later_transactions_are_recovered_in_order() {
    let (disk, mut server) = StorageServer::on_empty_disk();
    assert_eq!(server.recovered.report.from, RecoveredFrom::Empty);
    server.append_batch(3, 10).unwrap();
    let snapshot = server.write_snapshot();
    assert_eq!(snapshot.path, data_path("snapshot.3"));
    server.append_batch(2, 10).unwrap();
    server.recovered.log.roll().unwrap();
    assert_eq!(server.append_batch(4, 10).unwrap(), Zxid(9));
    let state = server.state.clone();
    drop(server);

    let again = StorageServer::start(&disk);
    assert_eq!(again.state.history(), (1..=9).collect::<Vec<_>>());
    assert_eq!(again.state.nodes, state.nodes);
    assert_eq!(again.state.sessions, state.sessions);
    assert_eq!(again.state.acls, state.acls);
    assert_eq!(again.state.txns, [4, 5, 6, 7, 8, 9]);
    assert_eq!(again.recovered.report.txns, 6);
    assert_eq!(again.recovered.report.last_zxid, Zxid(9));
    let expected = ["flushed", "log.1", "log.6", "snapshot.0", "snapshot.3"];
    assert_eq!(file_names(&disk), expected);
}

#[test]
fn each_start_creates_a_log() {
    let disk = MemoryFileSystem::new();
    for _ in 0..3 {
        StorageServer::start(&disk).append_batch(2, 10).unwrap();
    }
    assert_eq!(recovered_last_zxid(&disk), 6);
    let logs: Vec<_> = file_names(&disk)
        .into_iter()
        .filter(|name| name.starts_with("log."))
        .collect();
    assert_eq!(logs, ["log.1", "log.3", "log.5"]);
}

#[test]
fn an_epoch_without_transactions_is_no_gap() {
    let disk = disk_with_three_epochs();
    let mut server = StorageServer::start(&disk);
    assert_eq!(server.state.history(), THREE_EPOCH_ZXIDS);
    server.append([EPOCH_3 + 4, epoch_start_zxid(9) + 1]);
    drop(server);
    let mut server = StorageServer::start(&disk);
    server.append([epoch_start_zxid(10) + 1]);
    drop(server);
    let txns = StorageServer::start(&disk).state.txns;
    assert_eq!(txns.last(), Some(&(epoch_start_zxid(10) + 1)));
}

#[test]
#[should_panic(expected = "transaction 0x400000002 does not follow 0x300000003")]
fn appending_a_later_transaction_first_in_an_epoch_panics() {
    StorageServer::start(&disk_with_three_epochs()).append([epoch_start_zxid(4) + 2]);
}

#[test]
fn recovery_of_an_apache_learner_starts_at_the_received_snapshot() {
    // The old logs remain, with a gap before the snapshot.
    for zxid in [EPOCH_2, EPOCH_2 + 7, EPOCH_3] {
        let disk = disk_with_three_epochs();
        for name in ["log.300000001", "snapshot.100000003", "flushed"] {
            disk.lose_file(&data_path(name));
        }
        let sent = StorageServer::start(&disk).state;
        let leader = MemoryFileSystem::new();
        let mut snapshots = StorageServer::start(&leader).recovered.snapshots;
        let file = snapshots.write(&sent, Zxid(zxid), None, &|| true).unwrap();
        disk.put_file(&file.path, &leader.content(&file.path).unwrap());

        let mut server = StorageServer::start(&disk);
        assert_eq!(server.recovered.report.last_zxid, Zxid(zxid));
        assert_eq!(server.state.txns, Vec::<i64>::new());
        server.append([zxid + 1]);
        server.append([epoch_start_zxid(4) + 1]);
        server.write_snapshot();
        server
            .recovered
            .snapshots
            .purge(NonZeroUsize::MIN, None)
            .unwrap();
        server.append([epoch_start_zxid(4) + 2]);
        server.lose_power(&disk);
        let txns = StorageServer::start(&disk).state.txns;
        assert_eq!(txns, [epoch_start_zxid(4) + 2]);
    }
}

#[test]
fn a_log_that_exceeds_the_size_limit_is_ended() {
    let disk = MemoryFileSystem::new();
    StorageServer::start(&disk);
    let config = zk_storage::StorageConfig {
        txn_log_size_limit_bytes: std::num::NonZeroU64::new(300),
        ..config()
    };
    let mut server = StorageServer::start_with(&disk, config).unwrap();
    for _ in 0..6 {
        server.append_batch(1, 100).unwrap();
    }
    drop(server);
    assert_eq!(recovered_last_zxid(&disk), 6);
    let names = file_names(&disk);
    assert!(names.contains(&"log.3".to_owned()), "{names:?}");
}

#[test]
fn a_start_after_a_power_cut_renews_the_mark_and_so_reveals_a_shortened_log() {
    let (disk, mut server) = StorageServer::on_empty_disk();
    server.append([1]);
    let shortened = disk.content(&data_path("log.1")).unwrap();
    server.append([2]);
    server.lose_power(&disk);
    StorageServer::start(&disk).lose_power(&disk);
    disk.put_file(&data_path("log.1"), &shortened);
    assert!(StorageServer::start_with(&disk, config()).is_err());
}

#[test]
fn a_history_that_ends_with_its_snapshot_has_the_header_of_the_last_transaction() {
    for is_purged in [false, true] {
        let (disk, mut server) = StorageServer::on_empty_disk();
        for zxids in [[1, 2], [3, 4]] {
            server.append(zxids);
            server.recovered.log.roll().unwrap();
            server.write_snapshot();
        }
        if is_purged {
            let snapshots = &mut server.recovered.snapshots;
            snapshots.purge(NonZeroUsize::MIN, None).unwrap();
        }
        drop(server);
        let report = StorageServer::start(&disk).recovered.report;
        assert_eq!(report.txns, 0);
        assert_eq!(report.snapshot_txn, Some(txn_record(4, 20).header));
    }
}
