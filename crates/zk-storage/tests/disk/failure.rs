//! Calls of the file system that fail. The error names the file and the call, and the log accepts
//! nothing afterwards.

use zk_storage::memory::{DiskFault, MemoryFileSystem};
use zk_storage::{
    FileSystem as _, IoError, LogError, LogWriter, OpenError, RecoverError, SnapshotError,
};

use crate::common::{
    StartFailure, StorageServer, assert_contains, config, config_with_preallocation, data_path,
    file_checksums, initialized_disk, recovered_last_zxid, txn_record,
};
use zk_proto::{Record, Zxid};

fn assert_names_file_and_cause(error: &IoError, fault: DiskFault) {
    let text = error.to_string();
    assert!(text.starts_with("cannot "), "{text}");
    assert!(error.path.starts_with("/data"), "{text}");
    assert_contains(&text, error.path.to_str().unwrap());
    let expected = match fault {
        DiskFault::DeviceError => 5,
        DiskFault::NoSpace => 28,
        DiskFault::PowerOff => unreachable!("not used here"),
    };
    assert_eq!(error.source.raw_os_error(), Some(expected), "{text}");
}

/// The calls of a log writer: create, allocate, write, sync and roll.
fn append_and_roll(log: &mut LogWriter) -> Result<i64, LogError> {
    let mut zxid = 0;
    for data_bytes in [10, 5000, 10] {
        zxid += 1;
        log.append(Zxid(zxid), &txn_record(zxid, data_bytes).to_bytes());
        log.flush()?;
    }
    log.roll()?;
    log.append(Zxid(4), &txn_record(4, 10).to_bytes());
    log.flush()?;
    log.sync_flushed_mark()?;
    Ok(4)
}

#[test]
fn a_failed_call_of_the_log_is_final_and_loses_nothing_acknowledged() {
    let mut failures = 0;
    for fault in [DiskFault::DeviceError, DiskFault::NoSpace] {
        for call in 0.. {
            let (disk, mut server) = StorageServer::on_empty_disk();
            disk.fail_at_call(disk.call_count() + call, fault);
            let log = &mut server.recovered.log;
            match append_and_roll(log) {
                Ok(_) if disk.failed_call_count() == 0 => break,
                // Only the allocation failed, and the log works without it.
                Ok(_) => continue,
                Err(LogError::Io(error)) => assert_names_file_and_cause(&error, fault),
                Err(error) => panic!("{error}"),
            }
            failures += 1;
            let flushed = log.flushed_zxid();
            // The fault is over, but it is unknown what it left on disk.
            assert!(matches!(log.flush(), Err(LogError::Poisoned)));
            assert!(matches!(log.roll(), Err(LogError::Poisoned)));
            assert!(matches!(log.sync_flushed_mark(), Err(LogError::Poisoned)));
            drop(server);
            let again = StorageServer::start(&disk.fork());
            assert!(again.last_zxid() >= flushed.0, "{fault:?} at call {call}");
            disk.power_cut(|| false);
            let again = StorageServer::start(&disk);
            assert!(again.last_zxid() >= flushed.0, "{fault:?} at call {call}");
        }
    }
    assert!(failures > 35, "{failures}");
}

#[test]
fn a_log_continues_without_space_for_preallocation() {
    let (disk, mut server) = StorageServer::on_empty_disk();
    let files = file_checksums(&disk);
    let used: usize = files.iter().map(|(_, bytes, _)| bytes).sum();
    disk.set_capacity(Some(used as u64 + 2000));
    server.append_batch(3, 10).unwrap();
    server.recovered.log.roll().unwrap();
    server.append_batch(3, 10).unwrap();
    server.reclaim_space().unwrap();
    server.append_batch(1, 2000).unwrap_err();
    server.lose_power(&disk);
    disk.set_capacity(None);
    assert_eq!(recovered_last_zxid(&disk), 6);
}

/// After a failed sync, the page cache still shows data that is not on disk. A restart must make
/// this data durable before it appends to it.
#[test]
fn a_restart_makes_data_durable_that_was_only_in_the_page_cache() {
    for (fault, pre_alloc_bytes) in [
        (DiskFault::DeviceError, 4096),
        (DiskFault::DeviceError, 0),
        (DiskFault::PowerOff, 4096),
        (DiskFault::PowerOff, 0),
    ] {
        for call in 0.. {
            let disk = initialized_disk();
            let config = config_with_preallocation(pre_alloc_bytes);
            let mut server = StorageServer::start_with(&disk, config.clone()).unwrap();
            disk.fail_at_call(disk.call_count() + call, fault);
            let is_done = append_and_roll(&mut server.recovered.log).is_ok();
            drop(server);
            disk.kill_process();

            let mut server = StorageServer::start_with(&disk, config.clone()).unwrap();
            let last = server.last_zxid();
            let acknowledged = server.append_batch(2, 10).unwrap().0;
            assert_eq!(acknowledged, last + 2);
            server.lose_power(&disk);
            let what = format!("{fault:?} at call {call}, {pre_alloc_bytes} ahead");
            match StorageServer::start_with(&disk, config) {
                Ok(server) => assert_eq!(server.last_zxid(), acknowledged, "{what}"),
                Err(error) => panic!("{what}: {error:?}"),
            }
            if is_done {
                break;
            }
        }
    }
}

#[test]
fn a_failed_snapshot_does_not_affect_the_log_or_older_snapshots() {
    for fault in [DiskFault::DeviceError, DiskFault::NoSpace] {
        for call in 0.. {
            // A process that has written a snapshot would retry, and the fault occurs only once.
            let disk = initialized_disk();
            let mut server = StorageServer::start(&disk);
            server.append_batch(3, 10).unwrap();
            disk.fail_at_call(disk.call_count() + call, fault);
            match server.try_write_snapshot() {
                Ok(_) => {
                    assert!(call > 5);
                    break;
                }
                Err(SnapshotError::Io(error)) => assert_names_file_and_cause(&error, fault),
                Err(SnapshotError::NoSpace { .. }) => assert_eq!(fault, DiskFault::NoSpace),
                Err(error) => panic!("{error}"),
            }
            server.append_batch(1, 10).unwrap();
            server.write_snapshot();
            drop(server);
            let again = StorageServer::start(&disk);
            assert_eq!(again.last_zxid(), 4);
            assert_eq!(again.state.txns, Vec::<i64>::new());
        }
    }
}

#[test]
fn a_start_with_a_failing_call_names_the_file_or_recovers_everything() {
    let whole = MemoryFileSystem::new();
    let mut server = StorageServer::start(&whole);
    server.append_batch(3, 10).unwrap();
    server.write_snapshot();
    server.append_batch(2, 2000).unwrap();
    drop(server);
    for call in 0.. {
        let disk = whole.fork();
        disk.fail_at_call(call, DiskFault::DeviceError);
        let calls_before_the_fault = call;
        match StorageServer::start_with(&disk, config()) {
            Ok(server) => {
                assert_eq!(server.last_zxid(), 5, "call {call}");
                if disk.call_count() <= calls_before_the_fault {
                    break;
                }
            }
            Err(
                StartFailure::Open(OpenError::Io(error))
                | StartFailure::Recover(RecoverError::Io(error)),
            ) => assert_names_file_and_cause(&error, DiskFault::DeviceError),
            Err(error) => panic!("{error:?}"),
        }
        drop(StorageServer::start(&disk));
        assert_eq!(recovered_last_zxid(&disk), 5, "call {call}");
    }
}

#[test]
#[should_panic(expected = "write a snapshot before the first flush")]
fn the_first_flush_requires_a_snapshot() {
    let disk = MemoryFileSystem::new();
    let mut server = StorageServer::start_with(&disk, config()).unwrap();
    let _never = server.append_batch(1, 10);
}

#[test]
#[should_panic(expected = "transaction 0x3 does not follow 0x1")]
fn appending_after_a_gap_in_the_zxids_panics() {
    let (_, mut server) = StorageServer::on_empty_disk();
    server.append_batch(1, 10).unwrap();
    let log = &mut server.recovered.log;
    log.append(Zxid(3), &txn_record(3, 10).to_bytes());
}

#[test]
fn a_log_that_was_moved_or_deleted_rejects_transactions() {
    type FileCorruption<'a> = &'a dyn Fn(&MemoryFileSystem);
    let log = data_path("log.1");
    let accidents: [(&str, FileCorruption<'_>); 4] = [
        ("the log is deleted", &|disk| disk.lose_file(&log)),
        ("everything is deleted", &|disk| {
            disk.paths().iter().for_each(|path| disk.lose_file(path));
        }),
        ("the log is moved", &|disk| {
            disk.rename(&log, &data_path("elsewhere")).unwrap();
        }),
        ("a backup replaces the log", &|disk| {
            let backup = disk.content(&log).unwrap();
            disk.lose_file(&log);
            disk.put_file(&log, &backup);
        }),
    ];
    for (what, happens) in accidents {
        let (disk, mut server) = StorageServer::on_empty_disk();
        server.append_batch(3, 10).unwrap();
        happens(&disk);
        let error = server.append_batch(1, 10).unwrap_err();
        assert!(
            matches!(error, LogError::FileMovedOrDeleted { .. }),
            "{what}: {error}"
        );
        assert_contains(&error.to_string(), "/data/version-2/log.1 is gone");
        let again = server.append_batch(1, 10);
        assert!(matches!(again, Err(LogError::Poisoned)), "{what}");
    }
}

#[test]
fn no_log_is_created_in_a_replaced_directory() {
    let (disk, mut server) = StorageServer::on_empty_disk();
    server.append_batch(3, 10).unwrap();
    server.recovered.log.roll().unwrap();
    disk.paths().iter().for_each(|path| disk.lose_file(path));
    let error = server.append_batch(1, 10).unwrap_err();
    assert_contains(&error.to_string(), "/data/version-2/flushed is gone");
}
