//! Which files a purge may remove.

use std::num::NonZeroUsize;
use std::path::Path;

use zk_proto::Zxid;
use zk_storage::memory::{DiskFault, MemoryFileSystem};
use zk_storage::{ExternalPurge, PurgeError, Storage};

use crate::common::{StorageServer, XorShift, config, data_path, file_name, recovered_last_zxid};

const RETAINED: NonZeroUsize = NonZeroUsize::new(3).unwrap();

fn data_file_names(disk: &MemoryFileSystem) -> Vec<String> {
    let names = disk.paths().into_iter();
    let names = names.map(|path| file_name(&path).to_owned());
    names
        .filter(|name| name.starts_with("log.") || name.starts_with("snapshot."))
        .collect()
}

/// The zxids in the names of the logs, oldest first.
fn log_zxids(disk: &MemoryFileSystem) -> Vec<i64> {
    let names = data_file_names(disk).into_iter();
    let zxid = |name: String| Some(i64::from_str_radix(name.strip_prefix("log.")?, 16).unwrap());
    let mut logs: Vec<_> = names.filter_map(zxid).collect();
    logs.sort_unstable();
    logs
}

/// Writes snapshots and rolls the log in random order, so that logs start before, at and after
/// snapshots.
fn write_random_history(seed: u64) -> (MemoryFileSystem, StorageServer) {
    let mut random = XorShift(seed);
    let (disk, mut server) = StorageServer::on_empty_disk();
    for _ in 0..30 {
        match random.below(4) {
            0 => {
                server.write_snapshot();
            }
            1 => server.recovered.log.roll().unwrap(),
            _ => {
                server.append_batch(1 + random.below(3), 10).unwrap();
            }
        }
    }
    (disk, server)
}

/// Checks that a server can recover the whole history from each remaining snapshot.
fn assert_every_snapshot_is_recoverable(disk: &MemoryFileSystem, last: i64, what: &str) {
    let snapshots: Vec<_> = data_file_names(disk)
        .into_iter()
        .filter(|name| name.starts_with("snapshot."))
        .collect();
    assert!(!snapshots.is_empty(), "{what}");
    for kept in &snapshots {
        let disk = disk.fork();
        for other in snapshots.iter().filter(|other| *other != kept) {
            disk.lose_file(&data_path(other));
        }
        disk.kill_process();
        let server = StorageServer::start_with(&disk, config()).unwrap();
        assert_eq!(server.last_zxid(), last, "{what}, from {kept}");
    }
}

#[test]
fn a_purge_keeps_the_newest_snapshots_and_their_logs() {
    for seed in 1..200 {
        let (disk, mut server) = write_random_history(seed);
        let before = data_file_names(&disk);
        let removed = server.recovered.snapshots.purge(RETAINED, None).unwrap();
        let after = data_file_names(&disk);
        assert_eq!(before.len(), after.len() + removed.len());
        let count = |names: &[String]| names.iter().filter(|n| n.starts_with("snap")).count();
        assert_eq!(count(&after), count(&before).min(3), "seed {seed}");
        assert_every_snapshot_is_recoverable(&disk, server.last_zxid(), &format!("seed {seed}"));
    }
}

#[test]
fn a_purge_keeps_the_log_that_starts_before_the_oldest_snapshot() {
    let (disk, mut server) = StorageServer::on_empty_disk();
    for _ in 0..5 {
        server.append_batch(2, 10).unwrap();
        server.recovered.log.roll().unwrap();
        server.append_batch(1, 10).unwrap();
        server.write_snapshot();
    }
    server.recovered.snapshots.purge(RETAINED, None).unwrap();
    let kept = [
        "log.9",
        "log.c",
        "log.f",
        "snapshot.9",
        "snapshot.c",
        "snapshot.f",
    ];
    assert_eq!(data_file_names(&disk), kept);
}

#[test]
fn an_interrupted_purge_leaves_every_snapshot_recoverable() {
    let mut interrupted = 0;
    for seed in 1..12 {
        for call in 0.. {
            let (disk, mut server) = write_random_history(seed);
            let before = log_zxids(&disk);
            disk.fail_at_call(disk.call_count() + call, DiskFault::PowerOff);
            if server.recovered.snapshots.purge(RETAINED, None).is_ok() {
                break;
            }
            interrupted += 1;
            let last = server.last_zxid();
            drop(server);
            let mut random = XorShift(seed * 1000 + call + 1);
            for round in 0..6 {
                let disk = disk.fork();
                disk.power_cut(|| round == 0 || random.next_bool());
                let what = format!("seed {seed}, call {call}, round {round}");
                let after = log_zxids(&disk);
                assert!(before.ends_with(&after), "{what}: the logs have a gap");
                let server = StorageServer::start_with(&disk, config()).unwrap();
                assert_eq!(server.last_zxid(), last, "{what}");
            }
            disk.kill_process();
            assert_every_snapshot_is_recoverable(&disk, last, &format!("seed {seed}, call {call}"));
        }
    }
    assert!(interrupted > 50, "{interrupted}");
}

#[test]
fn a_purge_does_not_count_unfinished_snapshots() {
    let (disk, mut server) = StorageServer::on_empty_disk();
    server.append_batch(2, 10).unwrap();
    server.write_snapshot();
    // Apache's server leaves such files if the disk is full.
    for zxid in 3..9 {
        disk.put_file(&data_path(&format!("snapshot.{zxid}")), b"");
    }
    server
        .recovered
        .snapshots
        .purge(NonZeroUsize::MIN, None)
        .unwrap();
    assert!(data_file_names(&disk).contains(&"snapshot.2".to_owned()));
    // A file that only looks complete does not replace the snapshot that was read.
    disk.put_file(&data_path("snapshot.a"), b"ZKSN and then\0\0\0\x01/");
    server
        .recovered
        .snapshots
        .purge(NonZeroUsize::MIN, None)
        .unwrap();
    assert!(data_file_names(&disk).contains(&"snapshot.2".to_owned()));
    disk.lose_file(&data_path("snapshot.a"));
    drop(server);
    assert_eq!(recovered_last_zxid(&disk), 2);
}

#[test]
fn an_external_purge_removes_the_same_files_while_the_server_writes() {
    for seed in 1..40 {
        let (_, mut twin) = write_random_history(seed);
        let expected = twin.recovered.snapshots.purge(RETAINED, None).unwrap();
        let (disk, mut server) = write_random_history(seed);
        let purge = ExternalPurge::plan(&disk, &config(), RETAINED).unwrap();
        let mut removed = Vec::new();
        let on_removed = |path: &Path| {
            removed.push(path.to_owned());
            server.append_batch(1, 10).unwrap();
            server.recovered.snapshots.purge(RETAINED, None).unwrap();
        };
        purge.remove_files(&disk, on_removed).unwrap();
        assert_eq!(removed, expected, "seed {seed}");
        assert_every_snapshot_is_recoverable(&disk, server.last_zxid(), &format!("seed {seed}"));
    }
}

#[test]
fn an_external_purge_stops_when_the_server_has_truncated_its_history() {
    let (disk, server) = write_random_history(1);
    let purge = ExternalPurge::plan(&disk, &config(), NonZeroUsize::MIN).unwrap();
    let handles = server.recovered;
    let mut storage = Storage::from_handles(handles.log, handles.snapshots).unwrap();
    storage.truncate(Zxid(1)).unwrap();
    let before = data_file_names(&disk);
    let error = purge.remove_files(&disk, |_| {}).unwrap_err();
    assert!(
        matches!(error, PurgeError::HistoryChanged { .. }),
        "{error}"
    );
    assert_eq!(data_file_names(&disk), before);
}
