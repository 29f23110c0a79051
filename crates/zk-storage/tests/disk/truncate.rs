//! A truncation removes the transactions from all files, or changes nothing.

use zk_proto::Zxid;
use zk_storage::memory::{DiskFault, MemoryFileSystem};
use zk_storage::{JobOutcome, RecoverError, StorageJob, TruncateError};

use crate::common::{
    EPOCH_1, EPOCH_2, EPOCH_3, PowerCutSampler, StartFailure, StorageServer, THREE_EPOCH_ZXIDS,
    XorShift, assert_contains, config, config_with_log_dir, data_path, disk_with_three_epochs,
    epoch_start_zxid, file_checksums, flip_bit, recovered_last_zxid, recovered_zxids, stored_zxids,
};
use crate::worker::start_worker;

pub(crate) fn truncate(disk: &MemoryFileSystem, target: i64) -> Result<(), TruncateError> {
    StorageServer::start(disk)
        .into_storage()
        .truncate(Zxid(target))
}

fn zxids_up_to(target: i64) -> Vec<i64> {
    THREE_EPOCH_ZXIDS
        .into_iter()
        .filter(|&zxid| zxid <= target)
        .collect()
}

/// Checks that no file contains a transaction after the target, and that a server can continue from
/// there.
fn assert_is_truncated(disk: &MemoryFileSystem, target: i64, what: &str) {
    let (txns, snapshots) = stored_zxids(disk);
    assert_eq!(txns, zxids_up_to(target), "{what}");
    assert!(snapshots.iter().all(|&zxid| zxid <= target), "{what}");
    assert_eq!(disk.content(&data_path("intent")), None, "{what}");
    for next in [target + 1, epoch_start_zxid(7) + 1] {
        let disk = disk.fork();
        disk.kill_process();
        let mut server = StorageServer::start(&disk);
        assert_eq!(server.state.history(), zxids_up_to(target), "{what}");
        let before = server.last_zxid();
        if next == target + 1 && before != target && next != epoch_start_zxid(next >> 32) + 1 {
            continue;
        }
        server.append([next]);
        server.write_snapshot();
        server.append([next + 1]);
        server.lose_power(&disk);
        let mut expected = zxids_up_to(target);
        expected.extend([next, next + 1]);
        assert_eq!(recovered_zxids(&disk), expected, "{what}");
    }
}

#[test]
fn a_history_can_be_truncated_after_any_transaction() {
    let starts = [0, EPOCH_1, EPOCH_3];
    for target in THREE_EPOCH_ZXIDS.into_iter().chain(starts) {
        let disk = disk_with_three_epochs();
        truncate(&disk, target).unwrap();
        assert_is_truncated(&disk, target, &format!("target {target:#x}"));
        disk.power_cut(|| false);
        assert_is_truncated(&disk, target, &format!("target {target:#x}, power cut"));
        // Truncating again changes nothing. The next start frees the space that was allocated
        // ahead.
        drop(StorageServer::start(&disk));
        let before = file_checksums(&disk);
        if zxids_up_to(target).last() == Some(&target) {
            truncate(&disk, target).unwrap();
            assert_eq!(file_checksums(&disk), before);
        }
    }
}

#[test]
fn a_truncated_log_is_protected_by_the_mark() {
    let disk = disk_with_three_epochs();
    truncate(&disk, EPOCH_1 + 1).unwrap();
    let log = data_path("log.4");
    let mut content = disk.content(&log).unwrap();
    let last = content.len() - 1;
    content.truncate(last);
    disk.put_file(&log, &content);
    let Err(StartFailure::Recover(error)) = StorageServer::start_with(&disk, config()) else {
        panic!("recovery treated a corrupt acknowledged transaction as a torn tail")
    };
    assert!(matches!(error, RecoverError::Corrupt { .. }), "{error}");
}

#[test]
fn truncating_to_an_unknown_transaction_changes_nothing() {
    for (target, before, after) in [
        (6, 5, Some(EPOCH_1 + 1)),
        (EPOCH_1 + 4, EPOCH_1 + 3, Some(EPOCH_3 + 1)),
        // Nothing proves that the history had reached the epoch when it began.
        (EPOCH_2, EPOCH_1 + 3, Some(EPOCH_3 + 1)),
        (EPOCH_3 + 4, EPOCH_3 + 3, None),
        (epoch_start_zxid(4), EPOCH_3 + 3, None),
    ] {
        let disk = disk_with_three_epochs();
        let content = file_checksums(&disk);
        match truncate(&disk, target).unwrap_err() {
            TruncateError::NotInHistory {
                target: seen,
                before: last,
                after: next,
            } => assert_eq!(
                (seen, last, next),
                (Zxid(target), Zxid(before), after.map(Zxid))
            ),
            error => panic!("{error}"),
        }
        assert_eq!(file_checksums(&disk), content);
        assert_eq!(recovered_zxids(&disk), THREE_EPOCH_ZXIDS);
    }
}

#[test]
fn truncating_without_an_older_snapshot_is_rejected() {
    let disk = disk_with_three_epochs();
    disk.lose_file(&data_path("snapshot.0"));
    disk.lose_file(&data_path("snapshot.3"));
    let content = file_checksums(&disk);
    let error = truncate(&disk, EPOCH_1 + 2).unwrap_err();
    let expected = "no snapshot up to 0x100000002 can be read";
    assert_eq!(error.to_string(), expected);
    assert_eq!(file_checksums(&disk), content);
    truncate(&disk, EPOCH_1 + 3).unwrap();
    assert_eq!(recovered_last_zxid(&disk), EPOCH_1 + 3);
}

#[test]
fn truncating_removes_an_unreadable_snapshot() {
    let disk = disk_with_three_epochs();
    let mut corrupt = disk.content(&data_path("snapshot.3")).unwrap();
    corrupt[40] ^= 1;
    disk.put_file(&data_path("snapshot.3"), &corrupt);
    truncate(&disk, EPOCH_1 + 2).unwrap();
    assert_eq!(stored_zxids(&disk), (zxids_up_to(EPOCH_1 + 2), vec![0]));
    assert_eq!(recovered_last_zxid(&disk), EPOCH_1 + 2);

    let disk = disk_with_three_epochs();
    disk.lose_file(&data_path("snapshot.0"));
    disk.put_file(&data_path("snapshot.3"), &corrupt);
    let error = truncate(&disk, EPOCH_1 + 2).unwrap_err().to_string();
    assert_contains(&error, "snapshot.3: offset");
}

#[test]
fn truncating_removes_a_snapshot_with_changes_of_later_transactions() {
    // Apache's server names a snapshot after the last transaction before it began to write.
    let disk = disk_with_three_epochs();
    let fuzzy = disk.content(&data_path("snapshot.100000003")).unwrap();
    disk.put_file(&data_path("snapshot.5"), &fuzzy);
    truncate(&disk, EPOCH_1 + 2).unwrap();
    assert_eq!(stored_zxids(&disk), (zxids_up_to(EPOCH_1 + 2), vec![0, 3]));
    assert_is_truncated(&disk, EPOCH_1 + 2, "");
}

#[test]
fn a_truncation_after_a_start_reads_the_log_once_and_the_snapshot_not_at_all() {
    let count_calls = |in_snapshot: usize, in_log: usize| {
        let (disk, mut server) = StorageServer::on_empty_disk();
        server.append_batch(8, in_snapshot).unwrap();
        server.recovered.log.roll().unwrap();
        server.write_snapshot();
        server.append_batch(8, in_log).unwrap();
        server.append([17]);
        drop(server.into_storage());
        let mut storage = StorageServer::start(&disk).into_storage();
        let before = disk.call_count();
        storage.truncate(Zxid(16)).unwrap();
        disk.call_count() - before
    };
    // One call reads about one transaction of this length.
    let long = 256 << 10;
    let few = count_calls(10, 10);
    assert_eq!(count_calls(long, 10), few);
    assert!(count_calls(10, long) < few + 16, "{few}");
}

#[test]
fn truncating_ignores_corruption_in_the_removed_part() {
    let disk = disk_with_three_epochs();
    let log = data_path("log.300000001");
    let mut content = disk.content(&log).unwrap();
    content[20] ^= 1;
    let mut storage = StorageServer::start(&disk).into_storage();
    disk.put_file(&log, &content);
    storage.truncate(Zxid(EPOCH_1 + 3)).unwrap();
    drop(storage);
    assert_is_truncated(&disk, EPOCH_1 + 3, "");

    // The part to keep must be readable.
    let disk = disk_with_three_epochs();
    let mut storage = StorageServer::start(&disk).into_storage();
    let log = data_path("log.4");
    flip_bit(&disk, &log, 20);
    let error = storage.truncate(Zxid(EPOCH_1 + 2)).unwrap_err();
    assert!(error.needs_snapshot(), "{error}");
    assert_contains(&error.to_string(), "log.4 is corrupt");
    assert_eq!(disk.content(&data_path("intent")), None);
}

/// Otherwise the server would stop and restart from its newest snapshot. The leader would request
/// the same truncation, and the server would stop again.
#[test]
fn truncating_a_corrupt_history_requires_a_snapshot_of_the_leader() {
    let disk = disk_with_three_epochs();
    let mut storage = StorageServer::start(&disk).into_storage();
    assert!(disk.lose_sector(&data_path("log.4"), 0));
    let error = storage.truncate(Zxid(EPOCH_1 + 2)).unwrap_err();
    assert!(error.needs_snapshot(), "{error}");
    drop(storage);
    assert_eq!(recovered_last_zxid(&disk), EPOCH_3 + 3);
}

#[test]
fn truncating_across_a_gap_of_an_apache_learner_is_rejected() {
    // The learner received a snapshot after transaction 5 and then followed a newer epoch.
    let disk = disk_with_three_epochs();
    disk.lose_file(&data_path("log.4"));
    disk.lose_file(&data_path("log.100000003"));
    let error = truncate(&disk, EPOCH_3 + 2).map(|()| "cut");
    assert_eq!(error.unwrap(), "cut");
    let disk = disk_with_three_epochs();
    for name in ["log.4", "log.100000003"] {
        disk.lose_file(&data_path(name));
    }
    let mut storage = StorageServer::start(&disk).into_storage();
    disk.put_file(&data_path("snapshot.100000003"), b"corrupt since");
    let error = storage.truncate(Zxid(EPOCH_3 + 2)).unwrap_err();
    assert!(
        matches!(error, TruncateError::NotInHistory { .. }),
        "{error}"
    );
}

const TARGET_ZXIDS: [i64; 5] = [0, 2, EPOCH_1 + 2, EPOCH_3, EPOCH_3 + 2];

/// Checks that the history is either unchanged or truncated. If the truncation was confirmed, it
/// must be truncated.
fn assert_unchanged_or_truncated(disk: &MemoryFileSystem, target: i64, is_done: bool, what: &str) {
    let history = recovered_zxids(disk);
    let is_cut = history == zxids_up_to(target);
    assert!(
        is_cut || history == THREE_EPOCH_ZXIDS && !is_done,
        "{what}: {history:?}"
    );
    if is_cut {
        assert_is_truncated(disk, target, what);
    } else {
        assert_eq!(stored_zxids(disk).0, THREE_EPOCH_ZXIDS, "{what}");
    }
}

fn a_power_cut_at_any_call_leaves_the_history_unchanged_or_truncated(stride: usize) {
    let whole = disk_with_three_epochs();
    let mut cuts = PowerCutSampler::new(stride);
    for target in TARGET_ZXIDS {
        for call in 0.. {
            let disk = whole.fork();
            let mut storage = StorageServer::start(&disk).into_storage();
            disk.fail_at_call(disk.call_count() + call, DiskFault::PowerOff);
            let is_done = storage.truncate(Zxid(target)).is_ok();
            drop(storage);
            let check = |disk: &MemoryFileSystem, what: &str| {
                let what = format!("target {target:#x}, call {call}, {what}");
                assert_unchanged_or_truncated(disk, target, is_done, &what);
            };
            cuts.check_survival_patterns(&disk, call, check);
            disk.kill_process();
            check(&disk, "killed");
            if is_done {
                break;
            }
        }
    }
    assert!(cuts.count > 2000, "{}", cuts.count);
}
campaign!(stride 13: a_power_cut_at_any_call_leaves_the_history_unchanged_or_truncated);

fn a_crash_during_the_completion_of_a_truncation_leaves_either_history(stride: usize) {
    let whole = disk_with_three_epochs();
    let target = EPOCH_1 + 2;
    let mut random = XorShift(77);
    let mut cuts = PowerCutSampler::new(stride);
    for call in 0.. {
        let disk = whole.fork();
        let mut storage = StorageServer::start(&disk).into_storage();
        disk.fail_at_call(disk.call_count() + call, DiskFault::PowerOff);
        if storage.truncate(Zxid(target)).is_ok() {
            break;
        }
        drop(storage);
        cuts.check_cuts_during_recovery(disk, &mut random, |disk, what| {
            assert_unchanged_or_truncated(disk, target, false, &format!("call {call}, {what}"));
        });
    }
    assert!(cuts.count > 4000, "{}", cuts.count);
}
campaign!(stride 101: a_crash_during_the_completion_of_a_truncation_leaves_either_history);

#[test]
fn a_disk_failure_at_any_call_leaves_the_history_unchanged_or_truncated() {
    let whole = disk_with_three_epochs();
    let mut failures = 0;
    for fault in [DiskFault::DeviceError, DiskFault::NoSpace] {
        for target in TARGET_ZXIDS {
            for call in 0.. {
                let disk = whole.fork();
                let mut storage = StorageServer::start(&disk).into_storage();
                disk.fail_at_call(disk.call_count() + call, fault);
                let before = disk.failed_call_count();
                let result = storage.truncate(Zxid(target));
                drop(storage);
                let has_failed = disk.failed_call_count() > before;
                let what = format!("{fault:?}, target {target:#x}, call {call}");
                let after = disk.fork();
                after.power_cut(|| false);
                assert_unchanged_or_truncated(&after, target, result.is_ok(), &what);
                disk.kill_process();
                assert_unchanged_or_truncated(&disk, target, result.is_ok(), &what);
                match result {
                    Ok(()) if !has_failed => break,
                    // Files to remove may be unreadable.
                    Ok(()) => {}
                    Err(TruncateError::Failed(RecoverError::Io(error))) => {
                        assert!(error.path.starts_with("/data"), "{error}");
                    }
                    // An unreadable snapshot cannot be the base.
                    Err(TruncateError::NoBaseSnapshot { .. } | TruncateError::Corrupt { .. }) => {}
                    Err(error) => panic!("{what}: {error}"),
                }
                failures += 1;
            }
        }
    }
    assert!(failures > 200, "{failures}");
}

/// A disk on which a truncation was interrupted after its intent was durable.
fn disk_with_interrupted_truncation(target: i64) -> MemoryFileSystem {
    let whole = disk_with_three_epochs();
    for call in 0.. {
        let disk = whole.fork();
        let mut storage = StorageServer::start(&disk).into_storage();
        disk.fail_at_call(disk.call_count() + call, DiskFault::PowerOff);
        assert!(storage.truncate(Zxid(target)).is_err());
        drop(storage);
        disk.power_cut(|| false);
        if disk.content(&data_path("intent")).is_some() {
            return disk;
        }
    }
    unreachable!("the calls end")
}

#[test]
fn an_unreadable_intent_is_rejected_by_name() {
    let disk = disk_with_interrupted_truncation(EPOCH_1 + 2);
    flip_bit(&disk, &data_path("intent"), 30);
    match StorageServer::start_with(&disk, config()) {
        Err(StartFailure::Recover(RecoverError::UnreadableIntent { path: by, .. })) => {
            assert_eq!(by, data_path("intent"));
        }
        Err(error) => panic!("{error:?}"),
        Ok(_) => panic!("it started"),
    }
}

#[test]
fn files_written_by_another_server_after_an_interrupted_truncation_are_kept() {
    let target = EPOCH_1 + 2;
    let another = disk_with_three_epochs();
    let log = another.content(&data_path("log.300000001")).unwrap();
    for (name, content) in [
        ("log.500000001", &log[..]),
        ("log.300000001", &log[..log.len() - 10]),
        ("log.4", &log[..20]),
        ("snapshot.500000000", b""),
    ] {
        let disk = disk_with_interrupted_truncation(target);
        disk.put_file(&data_path(name), content);
        let before = file_checksums(&disk);
        match StorageServer::start_with(&disk, config()) {
            Err(StartFailure::Recover(RecoverError::FileNotInIntent { file, intent })) => {
                assert_eq!((file, intent), (data_path(name), data_path("intent")));
            }
            Err(error) => panic!("{name}: {error:?}"),
            Ok(_) => panic!("{name}: it started"),
        }
        if name != "log.4" {
            assert_eq!(file_checksums(&disk), before, "{name}");
        }
    }
    assert_unchanged_or_truncated(&disk_with_interrupted_truncation(target), target, true, "");
}

#[test]
fn a_separate_log_directory_is_truncated() {
    let apart = config_with_log_dir("/logs");
    let disk = MemoryFileSystem::new();
    let mut server = StorageServer::start_with(&disk, apart.clone()).unwrap();
    server.write_snapshot();
    server.append(1..=3);
    server.write_snapshot();
    server.recovered.log.roll().unwrap();
    server.append([4]);
    let mut storage = server.into_storage();
    storage.truncate(Zxid(2)).unwrap();
    drop(storage);
    disk.power_cut(|| false);
    let server = StorageServer::start_with(&disk, apart).unwrap();
    assert_eq!(server.state.history(), [1, 2]);
    assert_eq!(stored_zxids(&disk), (vec![1, 2], vec![0]));
}

/// A disk with a snapshot of transaction 2, and with the transactions 3 to 6 in two logs.
fn disk_with_tail() -> MemoryFileSystem {
    let disk = MemoryFileSystem::default();
    let mut server = StorageServer::start(&disk);
    server.append([1, 2]);
    server.write_snapshot();
    server.append([3, 4]);
    drop(server);
    StorageServer::start(&disk).append([5, 6]);
    disk
}

#[test]
fn a_tail_is_removed_completely_or_not_at_all_without_the_snapshot_store() {
    let whole = disk_with_tail();
    for target in 2..=5 {
        for call in 0.. {
            let disk = whole.fork();
            let (mut worker, snapshots) = start_worker(&disk);
            disk.fail_at_call(disk.call_count() + call, DiskFault::PowerOff);
            let outcome = worker.perform_job(StorageJob::TruncateTail(Zxid(target)));
            let is_done = matches!(outcome, Ok(JobOutcome::TailTruncated(Ok(_))));
            let can_continue = is_done && worker.check_recovery_files().is_ok();
            drop((worker, snapshots));
            disk.power_cut(|| call % 2 == 0);
            let last = recovered_zxids(&disk).pop().unwrap();
            assert!(
                last == target || last == 6 && !is_done,
                "{target}, call {call}: {last}"
            );
            if can_continue {
                break;
            }
            assert!(call < 500, "the truncation to {target} never succeeds");
        }
    }
}

#[test]
fn a_truncation_that_cuts_only_the_padding_of_a_log_is_no_change_by_another_process() {
    let (disk, mut server) = StorageServer::on_empty_disk();
    server.append([1, 2]);
    server.recovered.log.roll().unwrap();
    server.append([3, 4]);
    drop(server);
    let (mut worker, _snapshots) = start_worker(&disk);
    let outcome = worker.perform_job(StorageJob::TruncateTail(Zxid(2)));
    assert!(matches!(outcome, Ok(JobOutcome::TailTruncated(Ok(_)))));
    worker.check_recovery_files().unwrap();
}

#[test]
fn a_tail_is_not_cut_before_a_commit_or_at_an_unknown_transaction() {
    for target in [3, 9] {
        let disk = disk_with_tail();
        let (mut worker, snapshots) = start_worker(&disk);
        worker.record_committed(Zxid(4));
        let outcome = worker.perform_job(StorageJob::TruncateTail(Zxid(target)));
        assert!(matches!(outcome, Ok(JobOutcome::TailTruncated(Err(_)))));
        drop((worker, snapshots));
        assert_eq!(recovered_zxids(&disk).pop(), Some(6));
    }
}
