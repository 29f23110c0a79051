//! Recovery never accepts corrupt data. It either recovers the whole history, or fails with an
//! error that names the file.

use std::convert::Infallible;
use std::path::PathBuf;

use std::sync::Arc;

use zk_proto::{LogHeader, Record, Zxid, encode_entry};
use zk_storage::memory::{DiskFault, MemoryFileSystem};
use zk_storage::{
    RecoverError, SnapshotTrailer, Storage, StorageConfig, TxnLogItem, TxnLogReader,
    encode_snapshot_file, read_snapshot,
};

use crate::common::{
    StartFailure, StorageServer, TestState, XorShift, assert_contains, config, data_path,
    initialized_disk, recovered_last_zxid, txn_record,
};

/// Twelve acknowledged transactions in two logs, with a snapshot before each log.
fn intact_disk() -> MemoryFileSystem {
    let (disk, mut server) = StorageServer::on_empty_disk();
    server.append_batch(3, 100).unwrap();
    server.append_batch(2, 700).unwrap();
    server.write_snapshot();
    server.recovered.log.roll().unwrap();
    server.append_batch(2, 10).unwrap();
    server.append_batch(3, 600).unwrap();
    server.append_batch(2, 30).unwrap();
    server.recovered.log.sync_flushed_mark().unwrap();
    server.lose_power(&disk);
    disk
}

const LAST_ZXID: i64 = 12;

/// Starts a server and returns its newest transaction. Checks that the history before it is
/// complete.
fn recover_last_zxid(disk: &MemoryFileSystem, what: &str) -> Result<i64, RecoverError> {
    match StorageServer::start_with(&disk.fork(), config()) {
        Ok(server) => {
            let last = server.last_zxid();
            let whole: Vec<_> = (1..=last).collect();
            assert_eq!(server.state.history(), whole, "{what}");
            Ok(last)
        }
        Err(StartFailure::Recover(error)) => Err(error),
        Err(StartFailure::Open(error)) => panic!("{what}: {error}"),
    }
}

fn assert_complete_or_rejected(disk: &MemoryFileSystem, what: &str) -> bool {
    match recover_last_zxid(disk, what) {
        Ok(last) => {
            assert_eq!(last, LAST_ZXID, "{what}: silently lost");
            true
        }
        Err(error) => {
            assert_contains(&error.to_string(), "/data/version-2/");
            false
        }
    }
}

#[track_caller]
fn assert_rejected(disk: &MemoryFileSystem, what: &str) {
    assert!(!assert_complete_or_rejected(disk, what), "{what}");
}

fn end_of_entries(disk: &MemoryFileSystem, log: &str) -> usize {
    let reader = TxnLogReader::open(disk, &data_path(log)).unwrap();
    match reader.last().unwrap().unwrap() {
        TxnLogItem::End { offset, .. } => usize::try_from(offset).unwrap(),
        other => panic!("{other:?}"),
    }
}

fn with_corrupt_file(
    disk: &MemoryFileSystem,
    name: &str,
    change: impl FnOnce(&mut Vec<u8>),
) -> MemoryFileSystem {
    let corrupt = disk.fork();
    let mut content = corrupt.content(&data_path(name)).unwrap();
    change(&mut content);
    corrupt.put_file(&data_path(name), &content);
    corrupt
}

fn without_flushed_mark(disk: &MemoryFileSystem) -> MemoryFileSystem {
    let disk = disk.fork();
    disk.lose_file(&data_path("flushed"));
    disk
}

#[test]
fn the_intact_disk_of_these_tests_recovers() {
    assert_eq!(recover_last_zxid(&intact_disk(), "").unwrap(), LAST_ZXID);
    let last = recover_last_zxid(&without_flushed_mark(&intact_disk()), "").unwrap();
    assert_eq!(last, LAST_ZXID);
}

fn recovery_detects_every_flipped_bit_of_a_log(stride: usize) {
    let disk = intact_disk();
    for (disk, marked) in [
        (disk.clone(), "marked"),
        (without_flushed_mark(&disk), "unmarked"),
    ] {
        let end = end_of_entries(&disk, "log.6");
        for bit in (0..end * 8).step_by(stride) {
            let corrupt = with_corrupt_file(&disk, "log.6", |log| log[bit / 8] ^= 1 << (bit % 8));
            let is_whole = assert_complete_or_rejected(&corrupt, &format!("{marked}, bit {bit}"));
            // No server reads the database id in the header.
            let is_unread = (8..16).contains(&(bit / 8));
            assert_eq!(is_whole, is_unread, "{marked}, bit {bit}");
        }
    }
}
campaign!(stride 7: recovery_detects_every_flipped_bit_of_a_log);

fn recovery_detects_a_flipped_bit_in_an_entry_that_starts_at_the_end_of_a_sector(stride: usize) {
    for bytes_before_end in 1..=8 {
        let (disk, mut server) = StorageServer::on_empty_disk();
        let header = LogHeader::default().to_bytes().len();
        let frame = 13;
        let first = 512 - bytes_before_end - header - frame;
        let padding = first - txn_record(1, 0).to_bytes().len();
        server.append_batch(1, padding).unwrap();
        server.append_batch(1, 600).unwrap();
        server.append_batch(1, 10).unwrap();
        drop(server);
        disk.kill_process();
        let disk = without_flushed_mark(&disk);
        let begin = 512 - bytes_before_end;
        let end = begin + frame + txn_record(2, 600).to_bytes().len();
        assert_eq!(recover_last_zxid(&disk, "").unwrap(), 3);
        for bit in (begin * 8..end * 8).step_by(stride) {
            let corrupt = with_corrupt_file(&disk, "log.1", |log| log[bit / 8] ^= 1 << (bit % 8));
            let what = format!("{bytes_before_end} bytes before the sector's end, bit {bit}");
            assert_rejected(&corrupt, &what);
        }
    }
}
campaign!(stride 7: recovery_detects_a_flipped_bit_in_an_entry_that_starts_at_the_end_of_a_sector);

#[test]
fn any_changed_byte_of_a_marked_log_is_detected_or_harmless() {
    let disk = intact_disk();
    let end = end_of_entries(&disk, "log.6");
    for at in 0..end {
        for value in [0, 0xff, b'B'] {
            let corrupt = with_corrupt_file(&disk, "log.6", |log| log[at] = value);
            assert_complete_or_rejected(&corrupt, &format!("byte {at} becomes {value}"));
        }
    }
}

#[test]
fn a_shortened_marked_log_is_rejected() {
    let disk = intact_disk();
    let end = end_of_entries(&disk, "log.6");
    for length in 0..end {
        let corrupt = with_corrupt_file(&disk, "log.6", |log| log.truncate(length));
        assert_rejected(&corrupt, &format!("cut to {length}"));
        let corrupt = with_corrupt_file(&disk, "log.6", |log| log[length..].fill(0));
        assert_rejected(&corrupt, &format!("zeros from {length}"));
    }
    let corrupt = with_corrupt_file(&disk, "log.6", |log| log.truncate(end));
    assert!(assert_complete_or_rejected(&corrupt, "cut to its entries"));
}

#[test]
fn a_shortened_unmarked_log_keeps_the_transactions_before_the_cut() {
    let disk = without_flushed_mark(&intact_disk());
    let end = end_of_entries(&disk, "log.6");
    let mut seen = Vec::new();
    for length in 0..=end {
        let corrupt = with_corrupt_file(&disk, "log.6", |log| log.truncate(length));
        let last = recover_last_zxid(&corrupt, &format!("cut to {length}")).unwrap();
        seen.push(last);
    }
    assert!(seen.is_sorted(), "{seen:?}");
    seen.dedup();
    assert_eq!(seen, (5..=LAST_ZXID).collect::<Vec<_>>());
}

#[test]
fn a_start_removes_a_log_without_entries_and_reuses_its_name() {
    for length in 0..64 {
        let disk = with_corrupt_file(&without_flushed_mark(&intact_disk()), "log.6", |log| {
            log.truncate(length)
        });
        let mut server = StorageServer::start(&disk);
        assert_eq!(server.last_zxid(), 5, "{length}");
        server.append_batch(1, 10).unwrap();
        drop(server);
        assert_eq!(recovered_last_zxid(&disk), 6, "{length}");
    }
}

#[test]
fn a_marked_log_with_zeroed_bytes_is_rejected() {
    let disk = intact_disk();
    let end = end_of_entries(&disk, "log.6");
    for size in [12, 512, 4096] {
        for from in (0..end).step_by(size.min(512)) {
            let to = (from + size).min(end);
            let corrupt = with_corrupt_file(&disk, "log.6", |log| log[from..to].fill(0));
            let what = format!("zeros in {from}..{to}");
            assert_rejected(&corrupt, &what);
        }
    }
}

#[test]
fn corruption_in_an_older_log_is_rejected_unless_a_snapshot_covers_it() {
    let disk = intact_disk();
    let mut covered = disk.clone();
    for newest_snapshot in ["snapshot.5", "snapshot.0"] {
        let end = end_of_entries(&disk, "log.1");
        for at in 0..end {
            let corrupt = with_corrupt_file(&covered, "log.1", |log| log[at] ^= 0x10);
            let is_whole = assert_complete_or_rejected(&corrupt, &format!("byte {at}"));
            let is_unread = newest_snapshot == "snapshot.5" || (8..16).contains(&at);
            assert_eq!(is_whole, is_unread, "{newest_snapshot}, byte {at}");
            let corrupt = with_corrupt_file(&covered, "log.1", |log| log.truncate(at));
            let is_whole = assert_complete_or_rejected(&corrupt, &format!("cut to {at}"));
            assert_eq!(is_whole, newest_snapshot == "snapshot.5");
        }
        covered = disk.fork();
        covered.lose_file(&data_path("snapshot.5"));
    }
}

#[test]
fn a_long_part_of_a_snapshot_is_read_only_from_an_intact_file() {
    const DATA_BYTES: usize = 9 << 20;
    let mut state = TestState::sample();
    state.nodes.push(("/long".into(), vec![7; DATA_BYTES], 1));
    let mut content = Vec::new();
    let Ok(()) = encode_snapshot_file::<Infallible>(&state, SnapshotTrailer::default(), |chunk| {
        content.extend_from_slice(chunk);
        Ok(())
    });
    let disk = initialized_disk();
    let path = data_path("snapshot.1");
    disk.put_file(&path, &content);
    read_snapshot(&disk, &path, |_, _| Ok(())).unwrap();

    content[DATA_BYTES] ^= 1;
    disk.put_file(&path, &content);
    let error = read_snapshot(&disk, &path, |_, _| Ok(())).unwrap_err();
    assert_contains(&error.to_string(), "the file's checksum is wrong");
}

#[test]
fn recovery_uses_an_older_snapshot_if_the_newest_is_corrupt() {
    let disk = intact_disk();
    let whole = disk.content(&data_path("snapshot.5")).unwrap();
    for at in 0..whole.len() {
        let corrupt = with_corrupt_file(&disk, "snapshot.5", |snapshot| snapshot[at] ^= 1);
        let server = StorageServer::start_with(&corrupt, config()).unwrap();
        assert_eq!(server.last_zxid(), LAST_ZXID, "byte {at}");
        let is_skipped = server.recovered.report.skipped_snapshots.len() == 1;
        // The checksum also covers the version and the database id in the header.
        assert!(is_skipped, "byte {at}");
        let skipped = &server.recovered.report.skipped_snapshots[0];
        assert_eq!(skipped.path, data_path("snapshot.5"));

        let corrupt = with_corrupt_file(&disk, "snapshot.5", |snapshot| snapshot.truncate(at));
        let last = recover_last_zxid(&corrupt, &format!("cut to {at}")).unwrap();
        assert_eq!(last, LAST_ZXID);
    }
}

/// A disk with a corrupt snapshot that is newer than the logs, and the intact content of this
/// snapshot. A learner of Apache's server has such a directory after it received a snapshot: its
/// logs have a gap before it.
fn disk_with_corrupt_snapshot() -> (MemoryFileSystem, Vec<u8>) {
    let disk = intact_disk();
    disk.lose_file(&data_path("log.6"));
    disk.lose_file(&data_path("flushed"));
    let mut sent = disk.content(&data_path("snapshot.5")).unwrap();
    sent[30] ^= 1;
    disk.put_file(&data_path("snapshot.9"), &sent);
    (disk, sent)
}

#[test]
fn a_corrupt_snapshot_newer_than_the_logs_is_rejected() {
    let (disk, sent) = disk_with_corrupt_snapshot();
    match recover_last_zxid(&disk, "").unwrap_err() {
        RecoverError::LostSnapshot { path: by, last } => {
            assert_eq!((by, last), (data_path("snapshot.9"), Zxid(5)));
        }
        error => panic!("{error}"),
    }
    // A log of a newer epoch does not hide the lost snapshot.
    let epoch = 1 << 32;
    disk.put_file(
        &data_path("log.100000001"),
        &encode_log(&[(epoch + 1, 1)], 0),
    );
    match recover_last_zxid(&disk, "").unwrap_err() {
        RecoverError::Gap { after, next, .. } => {
            assert_eq!((after, next), (Zxid(5), Zxid(epoch + 1)));
        }
        error => panic!("{error}"),
    }
    disk.put_file(&data_path("log.100000001"), &encode_log(&[], 0));
    let error = recover_last_zxid(&disk, "").unwrap_err();
    assert!(matches!(error, RecoverError::Gap { .. }), "{error}");
    // An unfinished snapshot proves nothing.
    disk.put_file(&data_path("snapshot.9"), &sent[..sent.len() - 1]);
    disk.lose_file(&data_path("log.100000001"));
    assert_eq!(recover_last_zxid(&disk, "").unwrap(), 5);
}

/// In addition, one call fails. Recovery must not treat an unreadable snapshot as an unfinished
/// one.
#[test]
fn a_lost_snapshot_is_rejected_also_if_another_call_fails() {
    let (disk, _) = disk_with_corrupt_snapshot();
    for call in 0.. {
        let disk = disk.fork();
        disk.fail_at_call(disk.call_count() + call, DiskFault::DeviceError);
        let started = StorageServer::start_with(&disk, config());
        assert!(started.is_err(), "call {call}");
        if disk.failed_call_count() == 0 {
            break;
        }
    }
}

#[test]
fn lost_or_emptied_files_never_cause_an_unnoticed_gap() {
    let disk = intact_disk();
    let files: Vec<PathBuf> = disk.paths();
    assert_eq!(files.len(), 5, "{files:?}");
    let mut starts = 0;
    for choice in 0..3_u32.pow(5) {
        let corrupt = disk.fork();
        let mut is_mark_whole = true;
        let mut rest = choice;
        for file in &files {
            match rest % 3 {
                0 => {}
                1 => corrupt.lose_file(file),
                _ => corrupt.put_file(file, b""),
            }
            is_mark_whole &= rest % 3 == 0 || !file.ends_with("flushed");
            rest /= 3;
        }
        let what = format!("{choice}: {corrupt:?}");
        if is_mark_whole {
            starts += u32::from(assert_complete_or_rejected(&corrupt, &what));
        } else {
            // Without the mark, the newest log can be missing unnoticed. A gap is always noticed.
            let _either = recover_last_zxid(&corrupt, &what);
        }
    }
    // Nothing lost, the log or the snapshot before the newest one lost or emptied, or both.
    assert_eq!(starts, 3 * 3 + 2, "{starts}");
}

#[test]
fn random_corruption_causes_no_panic_and_no_silent_loss() {
    let disk = intact_disk();
    let mut random = XorShift(2026);
    let names = ["log.1", "log.6", "snapshot.0", "snapshot.5"];
    for round in 0..4000 {
        let mut corrupt = disk.fork();
        for _ in 0..=random.below(3) {
            let name = names[random.below(names.len())];
            corrupt = with_corrupt_file(&corrupt, name, |content| {
                let from = random.below(content.len().max(1));
                let to = (from + 1 + random.below(600)).min(content.len());
                let from = from.min(to);
                match random.below(4) {
                    0 => content[from..to].fill(0),
                    1 => content.truncate(from),
                    2 => content.copy_within(from..to, 0),
                    _ => content[from..to]
                        .iter_mut()
                        .for_each(|byte| *byte = random.next().to_be_bytes()[0]),
                }
            });
        }
        assert_complete_or_rejected(&corrupt, &format!("round {round}"));
    }
}

/// A log in the format of Apache's server.
fn encode_log(records: &[(i64, usize)], padding: usize) -> Vec<u8> {
    let mut log = Vec::new();
    LogHeader::default().encode(&mut log);
    for &(zxid, bytes) in records {
        encode_entry(&txn_record(zxid, bytes).to_bytes(), &mut log);
    }
    log.resize(log.len() + padding, 0);
    log
}

/// A disk with an empty snapshot and these logs, but without a mark.
fn disk_with_logs(logs: &[(&str, Vec<u8>)]) -> MemoryFileSystem {
    let disk = initialized_disk();
    disk.lose_file(&data_path("flushed"));
    for (name, content) in logs {
        disk.put_file(&data_path(name), content);
    }
    disk
}

fn recover_history(disk: &MemoryFileSystem) -> Result<Vec<i64>, RecoverError> {
    match StorageServer::start_with(disk, config()) {
        Ok(server) => Ok(server.state.history()),
        Err(StartFailure::Recover(error)) => Err(error),
        Err(StartFailure::Open(error)) => panic!("{error}"),
    }
}

#[track_caller]
fn assert_recovery_finds_gap(disk: &MemoryFileSystem) {
    let error = recover_history(disk).unwrap_err();
    assert!(matches!(error, RecoverError::Gap { .. }), "{error}");
}

#[track_caller]
fn assert_recovery_finds_corruption(disk: &MemoryFileSystem) {
    let error = recover_history(disk).unwrap_err();
    assert!(matches!(error, RecoverError::Corrupt { .. }), "{error}");
}

/// Tears the last entry of a log: from some sector on, it contains zeros.
fn tear_last_entry(mut log: Vec<u8>) -> Vec<u8> {
    let end = log.len() / 512 * 512;
    log[end..].fill(0);
    log
}

#[test]
fn a_torn_tail_of_apache_in_an_older_log_is_skipped() {
    let torn_behind = |disk: &MemoryFileSystem| {
        let storage = Storage::open(Arc::new(disk.fork()), config()).unwrap();
        let mut state = TestState::default();
        storage.recover(&mut state).unwrap();
        state.possible_gap_after
    };
    let torn = tear_last_entry(encode_log(&[(1, 10), (2, 10), (3, 2000)], 0));
    let disk = disk_with_logs(&[
        ("log.1", torn.clone()),
        ("log.3", encode_log(&[(3, 1), (4, 1)], 0)),
    ]);
    assert_eq!(recover_history(&disk).unwrap(), [1, 2, 3, 4]);
    assert_eq!(torn_behind(&disk), None);

    // The missing transaction is in neither log.
    let disk = disk_with_logs(&[("log.1", torn.clone()), ("log.4", encode_log(&[(4, 1)], 0))]);
    assert_recovery_finds_corruption(&disk);

    // The ensemble may have dropped or acknowledged the transaction. Recovery cannot know.
    let epoch = 1 << 32;
    let newer = encode_log(&[(epoch + 1, 1)], 0);
    let disk = disk_with_logs(&[("log.1", torn), ("log.100000001", newer.clone())]);
    assert_eq!(torn_behind(&disk), Some(2));
    assert_eq!(recover_history(&disk).unwrap(), [1, 2, epoch + 1]);
    // That start has found nothing missing, and has recorded the end of the epoch.
    assert_eq!(torn_behind(&disk), None);

    let mut flipped = encode_log(&[(1, 10), (2, 10), (3, 2000)], 4096);
    flipped[700] ^= 1;
    let disk = disk_with_logs(&[("log.1", flipped), ("log.100000001", newer)]);
    assert_recovery_finds_corruption(&disk);
}

/// Apache's server was killed between the header and the first transaction of the second log.
#[test]
fn an_older_log_without_entries_does_not_replace_an_unreadable_transaction() {
    let epoch = 1 << 32;
    let disk_after = |first: Vec<u8>| {
        disk_with_logs(&[
            ("log.1", first),
            ("log.3", encode_log(&[], 0)),
            ("log.100000001", encode_log(&[(epoch + 1, 1)], 0)),
        ])
    };
    let whole = encode_log(&[(1, 10), (2, 10), (3, 2000)], 0);
    let disk = disk_after(tear_last_entry(whole.clone()));
    let storage = Storage::open(Arc::new(disk), config()).unwrap();
    let mut state = TestState::default();
    storage.recover(&mut state).unwrap();
    assert_eq!(state.history(), [1, 2, epoch + 1]);
    assert_eq!(state.possible_gap_after, Some(2));

    let mut flipped = whole;
    flipped[700] ^= 1;
    assert_recovery_finds_corruption(&disk_after(flipped));

    // The name of the second log proves that the torn transaction was on disk.
    let torn = tear_last_entry(encode_log(&[(1, 10), (2, 2000)], 0));
    assert_recovery_finds_corruption(&disk_after(torn));
}

#[test]
fn a_gap_in_the_zxids_is_rejected() {
    for (first, second, name) in [
        (vec![(1, 1), (2, 1)], vec![(4, 1)], "log.4"),
        (vec![(1, 1), (3, 1)], vec![(4, 1)], "log.4"),
        (
            vec![(1, 1), (2, 1)],
            vec![((1 << 32) + 2, 1)],
            "log.100000002",
        ),
    ] {
        let disk = disk_with_logs(&[
            ("log.1", encode_log(&first, 0)),
            (name, encode_log(&second, 0)),
        ]);
        assert_recovery_finds_gap(&disk);
    }
    let disk = disk_with_logs(&[("log.2", encode_log(&[(2, 1)], 0))]);
    let error = recover_history(&disk).unwrap_err();
    let expected = "transactions after 0x0 are missing: /data/version-2/log.2 continues with 0x2";
    assert_eq!(error.to_string(), expected);
}

#[test]
fn a_torn_batch_is_cut_off_even_if_later_sectors_were_written() {
    let whole = encode_log(&[(1, 10), (2, 1500), (3, 10), (4, 10)], 4096);
    let mut torn = whole.clone();
    torn[512..1024].fill(0);
    let disk = disk_with_logs(&[("log.1", torn)]);
    let server = StorageServer::start_with(&disk, config()).unwrap();
    assert_eq!(server.last_zxid(), 1);
    let tail = server.recovered.report.torn_tail.unwrap();
    assert_eq!((tail.path, tail.offset), (data_path("log.1"), 90));
    assert_eq!(tail.bytes, (whole.len() - 4096) as u64 - 90);
    assert_eq!(disk.content(&data_path("log.1")).unwrap(), whole[..90]);
}

#[test]
fn zeros_followed_by_more_than_a_batch_are_corruption() {
    let records: Vec<_> = (1..=20).map(|zxid| (zxid, 600_000)).collect();
    let mut corrupt = encode_log(&records, 0);
    corrupt[700_096..704_512].fill(0);
    let disk = disk_with_logs(&[("log.1", corrupt)]);
    let error = recover_history(&disk).unwrap_err().to_string();
    assert_contains(&error, "log.1 is corrupt at offset 600080");
    assert_contains(&error, "complete transactions follow");
}

#[test]
fn an_entry_that_reaches_beyond_the_next_one_is_corruption() {
    // A second byte is corrupt too, so that no other length makes the entry complete.
    let mut corrupt = encode_log(&[(1, 10), (2, 10), (3, 10)], 4096);
    let second = 16 + 74;
    corrupt[second + 8..second + 12].copy_from_slice(&2000_u32.to_be_bytes());
    corrupt[second + 12] = 0x55;
    let error = recover_history(&disk_with_logs(&[("log.1", corrupt)])).unwrap_err();
    let RecoverError::Corrupt { offset, .. } = &error else {
        panic!("{error}")
    };
    assert_eq!(*offset, second as u64);
}

#[test]
fn an_empty_newest_log_reveals_that_the_previous_log_was_cut() {
    let whole = encode_log(&[(1, 1), (2, 1)], 0);
    let cut = encode_log(&[(1, 1)], 0);
    for empty in [vec![], encode_log(&[], 0), vec![0; 4096]] {
        let disk = disk_with_logs(&[("log.1", whole.clone()), ("log.3", empty.clone())]);
        assert_eq!(recover_history(&disk).unwrap(), [1, 2]);
        assert_eq!(disk.content(&data_path("log.3")), None);

        let disk = disk_with_logs(&[("log.1", cut.clone()), ("log.3", empty.clone())]);
        assert_recovery_finds_gap(&disk);

        let two = [
            ("log.1", whole.clone()),
            ("log.3", empty.clone()),
            ("log.5", empty),
        ];
        assert_recovery_finds_gap(&disk_with_logs(&two));
    }
}

/// Apache's server writes the header of a log before the first transaction. If it is killed in
/// between, and again after the next election, two logs without transactions remain.
#[test]
fn a_start_removes_all_newest_logs_without_entries_and_reuses_their_names() {
    for padding in [0, 4096] {
        let empty = encode_log(&[], padding);
        let disk = disk_with_logs(&[
            ("log.1", encode_log(&[(1, 1), (2, 1)], padding)),
            ("log.3", empty.clone()),
            ("log.100000001", empty),
        ]);
        let mut server = StorageServer::start(&disk);
        assert_eq!(server.state.history(), [1, 2]);
        server.append_batch(1, 10).unwrap();
        drop(server);
        assert_eq!(disk.content(&data_path("log.100000001")), None);
        assert_eq!(recover_history(&disk).unwrap(), [1, 2, 3]);
    }
}

#[test]
fn each_newest_log_without_entries_proves_the_transactions_before_it() {
    let epoch_begins = ("log.100000001", encode_log(&[], 0));
    let third_begins = ("log.3", encode_log(&[], 0));
    let cut = ("log.1", encode_log(&[(1, 1)], 0));
    let disk = disk_with_logs(&[cut, third_begins.clone(), epoch_begins.clone()]);
    assert_recovery_finds_gap(&disk);

    // The third transaction is corrupt, and no other log contains it.
    let mut flipped = encode_log(&[(1, 1), (2, 1), (3, 100)], 0);
    let last = flipped.len() - 20;
    flipped[last] ^= 1;
    let disk = disk_with_logs(&[("log.1", flipped), third_begins, epoch_begins.clone()]);
    assert_recovery_finds_corruption(&disk);

    // A complete transaction follows the tear, and two servers have started since then.
    let mut torn = encode_log(&[(1, 10), (2, 1500), (3, 10)], 0);
    torn[512..1024].fill(0);
    let later = ("log.200000001", encode_log(&[], 0));
    let disk = disk_with_logs(&[("log.1", torn), epoch_begins, later]);
    assert_recovery_finds_corruption(&disk);
}

#[test]
fn the_report_names_the_oldest_torn_log() {
    let torn_in = |logs: &[(&str, Vec<u8>)]| {
        let server = StorageServer::start_with(&disk_with_logs(logs), config()).unwrap();
        assert_eq!(server.state.history(), [1, 2]);
        server.recovered.report.torn_tail.map(|tail| tail.path)
    };
    let whole = encode_log(&[(1, 10), (2, 10)], 0);
    let torn = tear_last_entry(encode_log(&[(1, 10), (2, 10), (3, 2000)], 0));
    let empty = encode_log(&[], 0);
    let torn_first = tear_last_entry(encode_log(&[(3, 2000)], 0));
    for newest in [&empty, &torn_first] {
        let logs = [("log.1", torn.clone()), ("log.3", newest.clone())];
        assert_eq!(torn_in(&logs), Some(data_path("log.1")));
    }
    let logs = [("log.1", torn), ("log.100000001", empty.clone())];
    assert_eq!(torn_in(&logs), Some(data_path("log.1")));
    let logs = [
        ("log.1", whole),
        ("log.3", torn_first),
        ("log.100000001", empty),
    ];
    assert_eq!(torn_in(&logs), Some(data_path("log.3")));
}

#[test]
fn an_entry_inside_the_data_of_a_client_is_not_replayed() {
    // The data of the second transaction contains the bytes of another, valid entry. Then the start
    // of the real entry is torn.
    let mut forged = Vec::new();
    encode_entry(&txn_record(2, 5).to_bytes(), &mut forged);
    let mut second = txn_record(2, 0);
    let zk_proto::Txn::Create(create) = &mut second.txn else {
        unreachable!("records of these tests create")
    };
    let mut data = vec![7; 1600];
    data[800..800 + forged.len()].copy_from_slice(&forged);
    create.data = Some(data.into());
    let mut log = encode_log(&[(1, 400)], 0);
    assert!(log.len() < 512);
    encode_entry(&second.to_bytes(), &mut log);
    log[480..1024].fill(0);
    let history = recover_history(&disk_with_logs(&[("log.1", log)])).unwrap();
    assert_eq!(history, [1]);
}

#[test]
fn a_mark_for_an_older_log_is_ignored() {
    // Apache's server used the directory in the meantime and created another log.
    let disk = intact_disk();
    disk.put_file(&data_path("log.d"), &encode_log(&[(13, 1), (14, 1)], 512));
    assert_eq!(recover_last_zxid(&disk, "").unwrap(), 14);
    let newest = with_corrupt_file(&disk, "log.d", |log| log.truncate(log.len() - 600));
    let last = recover_last_zxid(&newest, "").unwrap();
    assert_eq!(last, 12, "the tear is after the mark");
}

#[test]
fn a_renamed_log_is_rejected() {
    // If recovery accepted the log and appended to it, it would later read the logs in the wrong
    // order.
    for name in ["log.7", "log.100"] {
        let disk = intact_disk();
        let content = disk.content(&data_path("log.6")).unwrap();
        disk.lose_file(&data_path("log.6"));
        disk.put_file(&data_path(name), &content);
        match recover_last_zxid(&disk, name).unwrap_err() {
            RecoverError::Corrupt { path: by, what, .. } => {
                assert_eq!(by, data_path(name));
                assert!(what.starts_with("the first transaction is 0x6"), "{what}");
            }
            error => panic!("{error}"),
        }
    }
}

#[test]
fn the_mark_reveals_that_the_newest_log_is_lost() {
    let disk = intact_disk();
    disk.lose_file(&data_path("log.6"));
    let error = recover_last_zxid(&disk, "").unwrap_err();
    let RecoverError::LostTxns {
        flushed,
        last,
        path: by,
    } = &error
    else {
        panic!("{error}")
    };
    assert_eq!((*flushed, *last), (Zxid(LAST_ZXID), Zxid(5)));
    assert_eq!(*by, data_path("flushed"));
}

#[test]
fn the_mark_reveals_an_old_copy_whose_logs_begin_at_other_zxids() {
    let disk = intact_disk();
    disk.put_file(&data_path("log.6"), &encode_log(&[(6, 1)], 512));
    disk.put_file(&data_path("log.7"), &encode_log(&[(7, 1)], 512));
    let error = recover_last_zxid(&disk, "").unwrap_err();
    assert!(matches!(error, RecoverError::LostTxns { .. }), "{error}");
}

#[test]
fn an_empty_directory_with_a_mark_is_rejected() {
    let disk = intact_disk();
    for name in ["log.1", "log.6", "snapshot.0", "snapshot.5"] {
        disk.lose_file(&data_path(name));
    }
    let error = recover_last_zxid(&disk, "").unwrap_err();
    assert!(matches!(error, RecoverError::LostTxns { .. }), "{error}");
}

#[test]
fn logs_without_a_snapshot_are_rejected_unless_trust_empty_is_set() {
    let disk = intact_disk();
    disk.lose_file(&data_path("snapshot.0"));
    disk.lose_file(&data_path("snapshot.5"));
    let error = recover_last_zxid(&disk, "").unwrap_err();
    let RecoverError::NoSnapshot { log } = &error else {
        panic!("{error}")
    };
    assert_eq!(*log, data_path("log.1"));
    let config = StorageConfig {
        snapshot_trust_empty: true,
        ..config()
    };
    let server = StorageServer::start_with(&disk, config).unwrap();
    assert_eq!(server.state.txns, (1..=LAST_ZXID).collect::<Vec<_>>());
}

#[test]
fn a_directory_with_only_corrupt_snapshots_is_rejected_even_with_trust_empty() {
    let disk = intact_disk();
    disk.put_file(&data_path("snapshot.5"), b"");
    disk.put_file(&data_path("snapshot.0"), b"ZKSN");
    let config = StorageConfig {
        snapshot_trust_empty: true,
        ..config()
    };
    let Err(StartFailure::Recover(error)) = StorageServer::start_with(&disk, config) else {
        panic!("it started")
    };
    let RecoverError::NoValidSnapshot { newest, .. } = &error else {
        panic!("{error}")
    };
    assert_eq!(*newest, data_path("snapshot.5"));
}

#[test]
fn the_sink_may_accept_a_gap_unless_a_snapshot_proves_a_loss() {
    let disk = intact_disk();
    disk.lose_file(&data_path("flushed"));
    disk.put_file(&data_path("log.6"), &encode_log(&[(6, 1), (8, 1)], 0));
    assert!(matches!(
        recover_last_zxid(&disk, ""),
        Err(RecoverError::Gap { .. })
    ));
    let accepting = |disk: &MemoryFileSystem| {
        let storage = Storage::open(Arc::new(disk.fork()), config()).unwrap();
        let mut state = TestState {
            accepts_gaps: true,
            ..TestState::default()
        };
        storage.recover(&mut state).map(|_| state.history())
    };
    assert_eq!(accepting(&disk).unwrap(), [1, 2, 3, 4, 5, 6, 8]);

    let mut later = disk.content(&data_path("snapshot.5")).unwrap();
    later[30] ^= 1;
    disk.put_file(&data_path("snapshot.7"), &later);
    let error = accepting(&disk).unwrap_err();
    assert!(matches!(error, RecoverError::Gap { .. }), "{error}");
}

#[test]
fn only_a_gap_that_another_server_left_is_accepted_at_later_starts() {
    let disk = intact_disk();
    disk.lose_file(&data_path("flushed"));
    disk.put_file(&data_path("log.6"), &encode_log(&[(6, 1), (8, 1)], 0));
    let start = || {
        disk.kill_process();
        let mut state = TestState {
            accepts_gaps: true,
            ..TestState::default()
        };
        let storage = Storage::open(Arc::new(disk.clone()), config()).unwrap();
        storage.recover(&mut state)
    };
    for zxid in [9, 10] {
        let mut log = start().unwrap().log;
        log.append(Zxid(zxid), &txn_record(zxid, 1).to_bytes());
        log.close().unwrap();
    }
    disk.lose_file(&data_path("log.9"));
    let error = start().unwrap_err();
    assert!(
        matches!(error, RecoverError::Gap { after: Zxid(8), .. }),
        "{error}"
    );
}
