//! Another process cuts or deletes files while the server runs. The server must notice it.

use zk_proto::Zxid;
use zk_storage::{LogError, QuarantineKind, StateToRescue};

use crate::common::{
    EPOCH_3, StorageServer, THREE_EPOCH_ZXIDS, config, data_path, disk_with_three_epochs,
    live_paths, quarantined_copies, zxids_in_copy,
};
use crate::worker::start_worker;

#[test]
fn no_flush_succeeds_after_the_log_was_cut_or_overwritten() {
    for kept_bytes in [0, 40, 4096] {
        let (disk, mut server) = StorageServer::on_empty_disk();
        server.append([1]);
        let earlier = disk.content(&data_path("log.1")).unwrap();
        server.append([2]);
        disk.put_file(&data_path("log.1"), &earlier[..kept_bytes]);
        let flushed = server.append_batch(1, 10);
        assert!(
            matches!(flushed, Err(LogError::FileChanged { .. })),
            "{flushed:?}"
        );
    }
}

#[test]
fn the_check_covers_exactly_the_files_that_a_restart_needs() {
    let needed = [
        "snapshot.100000003",
        "log.300000001",
        "log.300000004",
        "log.300000005",
    ];
    for name in needed.into_iter().chain(["snapshot.3", "log.1"]) {
        for is_deleted in [false, true] {
            let disk = disk_with_three_epochs();
            let mut server = StorageServer::start(&disk);
            server.append([EPOCH_3 + 4]);
            server.recovered.log.roll().unwrap();
            server.append([EPOCH_3 + 5]);
            disk.put_file(&data_path(name), b"");
            if is_deleted {
                disk.lose_file(&data_path(name));
            }
            let checked = server.recovered.log.check_recovery_files();
            let is_lost = checked.is_err_and(|error| error.is_file_lost());
            assert_eq!(is_lost, needed.contains(&name), "{name}");
        }
    }
}

/// The crash can leave a log that the flushed mark does not name, as Apache's server does.
#[test]
fn a_log_that_is_lost_after_a_crash_in_the_next_log_is_noticed() {
    for next in [3, EPOCH_3 + 1] {
        for call in 0..20 {
            let (disk, mut server) = StorageServer::on_empty_disk();
            for zxid in [1, 2] {
                server.append([zxid]);
                server.recovered.log.roll().unwrap();
            }
            server.append_with_power_cut(&disk, next, call);
            disk.power_cut(|| true);
            assert!(StorageServer::start(&disk.fork()).last_zxid() >= 2);
            disk.lose_file(&data_path("log.2"));
            let started = StorageServer::start_with(&disk, config());
            assert!(started.is_err(), "{next:#x}, call {call}");
        }
    }
}

#[test]
fn a_member_rescues_its_state_into_a_copy() {
    let disk = disk_with_three_epochs();
    let memory = StorageServer::start(&disk).state;
    let (worker, snapshots) = start_worker(&disk);
    disk.put_file(&data_path("log.300000001"), b"");
    let before = live_paths(&disk);
    let state = StateToRescue {
        source: &memory,
        zxid: Zxid(EPOCH_3 + 3),
        digest: None,
    };
    worker.rescue(&snapshots, state, "the log was cut").unwrap();
    disk.power_cut(|| false);
    assert_eq!(live_paths(&disk), before);
    let copy = &quarantined_copies(&disk, &config())[0];
    assert_eq!(copy.kind, QuarantineKind::Rescued);
    assert_eq!(zxids_in_copy(&disk, copy), THREE_EPOCH_ZXIDS);
}
