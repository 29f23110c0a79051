//! A leader reads the missing transactions of a learner from its logs. The result has no gap, or
//! there is an error.

use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::thread;

use bytes::{Bytes, BytesMut};
use zk_proto::quorum::{FromLeader, split_packet};
use zk_proto::{Record, Zxid};
use zk_storage::memory::{DiskFault, MemoryFileSystem};
use zk_storage::{HistoryError, HistoryReader, LogDiff, RecoverError, StorageConfig};

use crate::common::{
    EPOCH_1, EPOCH_2, EPOCH_3, EPOCH_5, StorageServer, THREE_EPOCH_ZXIDS, TestState, data_path,
    disk_with_three_epochs, encode_snapshot, epoch_start_zxid, txn_record,
};

const LAST_ZXID: i64 = THREE_EPOCH_ZXIDS[THREE_EPOCH_ZXIDS.len() - 1];

/// The start of the result and the transactions after it.
pub(crate) fn read_zxids(
    history: &HistoryReader,
    from: i64,
    flushed: i64,
) -> Result<(i64, Vec<i64>), HistoryError> {
    let mut txns = history.txns_after(Zxid(from), Zxid(flushed))?;
    let mut zxids = Vec::new();
    loop {
        let batch = txns.next_batch(1)?;
        if batch.is_empty() {
            return Ok((txns.start_zxid().0, zxids));
        }
        for (zxid, bytes) in batch {
            assert_eq!(bytes[12..20], zxid.0.to_be_bytes());
            zxids.push(zxid.0);
        }
    }
}

fn zxids_after(from: i64) -> Vec<i64> {
    THREE_EPOCH_ZXIDS
        .into_iter()
        .filter(|&zxid| zxid > from)
        .collect()
}

pub(crate) fn open_history(disk: &MemoryFileSystem) -> HistoryReader {
    StorageServer::start(disk).recovered.history
}

#[test]
fn the_transactions_after_any_zxid_are_read() {
    let history = open_history(&disk_with_three_epochs());
    for from in [0, EPOCH_1, EPOCH_3].into_iter().chain(THREE_EPOCH_ZXIDS) {
        for flushed in THREE_EPOCH_ZXIDS
            .into_iter()
            .filter(|&flushed| flushed >= from)
        {
            let (start, zxids) = read_zxids(&history, from, flushed).unwrap();
            assert_eq!(start, from);
            let mut expected = zxids_after(from);
            expected.retain(|&zxid| zxid <= flushed);
            assert_eq!(zxids, expected, "after {from:#x} up to {flushed:#x}");
        }
    }
}

#[test]
fn an_unknown_zxid_starts_at_the_transaction_before_it() {
    let history = open_history(&disk_with_three_epochs());
    for (from, start) in [
        (6, 5),
        (EPOCH_1 + 4, EPOCH_1 + 3),
        (EPOCH_2, EPOCH_1 + 3),
        (EPOCH_2 + 7, EPOCH_1 + 3),
        (LAST_ZXID + 1, LAST_ZXID),
        (epoch_start_zxid(4), LAST_ZXID),
    ] {
        let found = read_zxids(&history, from, LAST_ZXID).unwrap();
        assert_eq!(found, (start, zxids_after(from)), "{from:#x}");
    }
}

#[test]
fn batches_have_the_requested_length_and_the_appended_records() {
    let (_, mut server) = StorageServer::on_empty_disk();
    server.append_batch(20, 1000).unwrap();
    server.recovered.log.roll().unwrap();
    server.append_batch(20, 1000).unwrap();
    let length = txn_record(1, 1000).to_bytes().len();
    for (bytes_max, expected) in [
        (0, 1),
        (1, 1),
        (length, 1),
        (length + 2, 2),
        (10 * length, 10),
    ] {
        let history = &server.recovered.history;
        let mut txns = history.txns_after(Zxid(3), Zxid(40)).unwrap();
        let mut next = 4;
        loop {
            let batch = txns.next_batch(bytes_max).unwrap();
            if batch.is_empty() {
                break;
            }
            assert!(batch.len() == expected || next + 10 > 40, "{}", batch.len());
            for (zxid, bytes) in batch {
                assert_eq!(zxid, Zxid(next));
                assert_eq!(bytes, txn_record(next, 1000).to_bytes());
                next += 1;
            }
        }
        assert_eq!(next, 41);
    }
}

#[test]
fn the_log_after_the_flushed_transaction_is_not_read() {
    let (disk, mut server) = StorageServer::on_empty_disk();
    server.append_batch(5, 10).unwrap();
    let history = server.recovered.history.clone();
    // An unfinished write leaves such bytes, at the end of a log or at the start of a new one.
    let mut content = disk.content(&data_path("log.1")).unwrap();
    let end = content.iter().rposition(|&byte| byte != 0).unwrap() + 1;
    content[end + 3..end + 40].fill(0x77);
    disk.put_file(&data_path("log.1"), &content);
    disk.put_file(&data_path("log.6"), b"ZKL");
    for from in 0..=5 {
        let expected = (from + 1..=5).collect();
        assert_eq!(read_zxids(&history, from, 5).unwrap(), (from, expected));
    }
    let error = read_zxids(&history, 2, 6).unwrap_err();
    assert!(matches!(error, HistoryError::Unreadable(_)), "{error}");
}

#[test]
fn a_zxid_older_than_the_logs_is_rejected() {
    let disk = disk_with_three_epochs();
    let mut server = StorageServer::start(&disk);
    server
        .recovered
        .snapshots
        .purge(NonZeroUsize::MIN, None)
        .unwrap();
    let history = &server.recovered.history;
    // The oldest remaining log starts with the third transaction of the epoch. The snapshot has the
    // same zxid.
    for from in [EPOCH_1 + 2, EPOCH_1 + 3, EPOCH_3 + 1] {
        let found = read_zxids(history, from, LAST_ZXID).unwrap();
        assert_eq!(found, (from, zxids_after(from)));
    }
    for from in [-1, 0, 5, EPOCH_1 + 1] {
        match read_zxids(history, from, LAST_ZXID).unwrap_err() {
            HistoryError::TooOld { from: seen, oldest } => {
                assert_eq!(seen, Zxid(from));
                assert_eq!(oldest, Some(Zxid(EPOCH_1 + 3)));
            }
            error => panic!("{error}"),
        }
    }
}

#[test]
fn a_gap_in_the_logs_is_reported() {
    // In the second case, the lost transactions are the last of an epoch. The zxids do not show
    // this gap, but the name of a snapshot does.
    for (lost, from, last_before) in [
        (&["log.4"][..], 2, 3),
        (&["log.4", "log.100000003"][..], 3, 3),
        (&["log.100000003"][..], 4, EPOCH_1 + 2),
    ] {
        let disk = disk_with_three_epochs();
        for name in lost {
            disk.lose_file(&data_path(name));
        }
        match read_zxids(&open_history(&disk), from, LAST_ZXID).unwrap_err() {
            HistoryError::Gap { after, next } => {
                assert_eq!(after, Zxid(last_before), "{lost:?}");
                assert!(next > after);
            }
            error => panic!("{lost:?}: {error}"),
        }
    }
    // The end of the log is missing.
    let disk = disk_with_three_epochs();
    let history = open_history(&disk);
    disk.lose_file(&data_path("log.300000001"));
    match read_zxids(&history, 5, LAST_ZXID).unwrap_err() {
        HistoryError::Gap { after, next } => {
            assert_eq!((after, next), (Zxid(EPOCH_1 + 3), Zxid(LAST_ZXID)));
        }
        error => panic!("{error}"),
    }
}

/// A start reads no log before the newest snapshot, so it does not notice these losses.
#[test]
fn a_lost_log_before_a_newer_epoch_is_not_skipped() {
    // The logs with the end of an epoch, and with a whole epoch.
    for lost in ["log.100000002", "log.200000001"] {
        for is_mark_lost in [false, true] {
            let (disk, mut server) = StorageServer::on_empty_disk();
            for zxid in [1, EPOCH_1 + 1, EPOCH_1 + 2, EPOCH_2 + 1, EPOCH_3 + 1] {
                server.append([zxid]);
                server.recovered.log.roll().unwrap();
            }
            server.write_snapshot();
            let intact = read_zxids(&server.recovered.history, 1, EPOCH_3 + 1);
            assert_eq!(intact.unwrap().1.len(), 4);
            drop(server);
            disk.lose_file(&data_path(lost));
            if is_mark_lost {
                disk.lose_file(&data_path("flushed"));
            }
            let error = read_zxids(&open_history(&disk), 1, EPOCH_3 + 1).unwrap_err();
            let is_expected = match error {
                HistoryError::Gap { .. } => !is_mark_lost,
                HistoryError::UnknownEpochEnd { .. } => is_mark_lost,
                _ => false,
            };
            assert!(is_expected, "{lost}: {error}");
        }
    }
}

#[test]
fn an_installed_snapshot_starts_the_history() {
    let disk = disk_with_three_epochs();
    let storage = StorageServer::start(&disk).into_storage();
    let mut state = TestState::default();
    let mut install = storage
        .receive_snapshot(Zxid(EPOCH_5 + 9), &mut state)
        .unwrap();
    let stream = encode_snapshot(&TestState::sample());
    install.feed(Bytes::from(stream), &mut state).unwrap();
    let recovered = install.finish().unwrap();
    let mut server = StorageServer { state, recovered };
    let history = server.recovered.history.clone();
    let zxid = EPOCH_5 + 9;
    assert_eq!(read_zxids(&history, zxid, zxid).unwrap(), (zxid, vec![]));
    server.append([epoch_start_zxid(6) + 1, epoch_start_zxid(6) + 2]);
    let flushed = epoch_start_zxid(6) + 2;
    let all = vec![epoch_start_zxid(6) + 1, epoch_start_zxid(6) + 2];
    let found = read_zxids(&history, zxid, flushed).unwrap();
    assert_eq!(found, (zxid, all.clone()));
    let found = read_zxids(&history, epoch_start_zxid(6), flushed).unwrap();
    assert_eq!(found, (epoch_start_zxid(6), all));
    let error = read_zxids(&history, zxid - 1, flushed).unwrap_err();
    assert!(matches!(error, HistoryError::TooOld { .. }), "{error}");
}

#[test]
fn reading_fails_after_a_truncation() {
    let disk = disk_with_three_epochs();
    let server = StorageServer::start(&disk);
    let history = server.recovered.history.clone();
    let mut txns = history.txns_after(Zxid(1), Zxid(LAST_ZXID)).unwrap();
    assert_eq!(txns.next_batch(1).unwrap()[0].0, Zxid(2));
    let mut storage = server.into_storage();
    storage.truncate(Zxid(4)).unwrap();
    let error = txns.next_batch(1).unwrap_err();
    assert!(matches!(error, HistoryError::Replaced), "{error}");
    assert_eq!(read_zxids(&history, 1, 4).unwrap(), (1, vec![2, 3, 4]));
}

#[test]
fn reading_a_purged_log_fails_with_its_name() {
    let disk = disk_with_three_epochs();
    let mut server = StorageServer::start(&disk);
    let history = &server.recovered.history;
    let mut txns = history.txns_after(Zxid(1), Zxid(LAST_ZXID)).unwrap();
    server
        .recovered
        .snapshots
        .purge(NonZeroUsize::MIN, None)
        .unwrap();
    // The reader continues with the log that it has opened.
    assert_eq!(txns.next_batch(1).unwrap()[0].0, Zxid(2));
    assert_eq!(txns.next_batch(1).unwrap()[0].0, Zxid(3));
    match txns.next_batch(1).unwrap_err() {
        HistoryError::Purged { path: by } => assert_eq!(by, data_path("log.4")),
        error => panic!("{error}"),
    }
}

#[test]
fn corruption_is_reported_but_a_superseded_torn_tail_is_skipped() {
    let disk = disk_with_three_epochs();
    let history = open_history(&disk);
    let log = data_path("log.4");
    let whole = disk.content(&log).unwrap();
    let mut corrupt = whole.clone();
    corrupt[150] ^= 1;
    disk.put_file(&log, &corrupt);
    match read_zxids(&history, 2, LAST_ZXID).unwrap_err() {
        HistoryError::Unreadable(RecoverError::Corrupt { path: by, .. }) => assert_eq!(by, log),
        error => panic!("{error}"),
    }
    let mut torn = whole;
    torn.extend_from_slice(&[0x11; 30]);
    disk.put_file(&log, &torn);
    let found = read_zxids(&history, 2, LAST_ZXID).unwrap();
    assert_eq!(found, (2, zxids_after(2)));
}

#[test]
fn a_failed_call_does_not_look_like_the_end_of_the_history() {
    let disk = disk_with_three_epochs();
    let history = open_history(&disk);
    let mut failures = 0;
    let before = disk.call_count();
    read_zxids(&history, 2, LAST_ZXID).unwrap();
    for call in 0..disk.call_count() - before {
        disk.fail_at_call(disk.call_count() + call, DiskFault::DeviceError);
        match read_zxids(&history, 2, LAST_ZXID) {
            // After a failure in the search for the first log, the reader starts at an older one.
            Ok(found) => assert_eq!(found, (2, zxids_after(2))),
            Err(HistoryError::Unreadable(RecoverError::Io(_))) => failures += 1,
            Err(error) => panic!("{error}"),
        }
    }
    assert!(failures > 10, "{failures}");
}

/// The transactions in the packets of a diff.
pub(crate) fn sent_zxids(diff: LogDiff) -> Result<Vec<i64>, HistoryError> {
    let mut stream = BytesMut::new();
    diff.send(|chunk| {
        stream.extend_from_slice(&chunk);
        true
    })?;
    let mut next_packet = || split_packet::<FromLeader>(&mut stream, 1 << 20).unwrap();
    let mut zxids = Vec::new();
    while let Some(packet) = next_packet() {
        let FromLeader::Proposal { zxid, .. } = packet else {
            panic!("{packet:?}");
        };
        assert_eq!(next_packet(), Some(FromLeader::Commit { zxid }));
        zxids.push(zxid.0);
    }
    Ok(zxids)
}

#[test]
fn a_learner_with_an_uncommitted_end_continues_after_the_last_common_transaction() {
    let history = open_history(&disk_with_three_epochs());
    let mut of_epoch = THREE_EPOCH_ZXIDS.into_iter();
    let common = of_epoch.rfind(|&zxid| zxid < EPOCH_2).unwrap();
    let (peer, last) = (Zxid(common + 9), Zxid(LAST_ZXID));
    let header = history.check_diff(peer, last, u64::MAX).unwrap();
    assert_eq!(header, Some(txn_record(common, 0).header));
    let sent = sent_zxids(history.diff(Zxid(common), last));
    assert_eq!(sent.unwrap(), zxids_after(common));
    let sent = sent_zxids(history.diff(peer, last));
    assert!(matches!(sent, Err(HistoryError::Gap { .. })), "{sent:?}");
}

#[test]
fn only_the_missing_transactions_count_for_the_limit() {
    let (_disk, mut server) = StorageServer::on_empty_disk();
    server.append_batch(50, 100).unwrap();
    let bytes = 2 * txn_record(50, 100).to_bytes().len() as u64;
    let check = |bytes_max| {
        server
            .recovered
            .history
            .check_diff(Zxid(48), Zxid(50), bytes_max)
    };
    assert_eq!(check(bytes).unwrap().unwrap().zxid, Zxid(48));
    assert!(matches!(
        check(bytes - 1),
        Err(HistoryError::TooLong { .. })
    ));
}

#[test]
fn a_learner_whose_last_transaction_ends_a_log_receives_its_header() {
    let (_disk, mut server) = StorageServer::on_empty_disk();
    server.append([1, 2]);
    server.recovered.log.roll().unwrap();
    server.append([3]);
    let header = server
        .recovered
        .history
        .check_diff(Zxid(2), Zxid(3), u64::MAX);
    assert_eq!(header.unwrap().unwrap().zxid, Zxid(2));
}

#[test]
fn the_end_of_a_long_log_is_found_without_reading_its_start() {
    let (disk, mut server) = StorageServer::on_empty_disk();
    for _ in 0..40 {
        server.append_batch(2, 100_000).unwrap();
    }
    let count_calls = |from: i64| {
        let before = disk.call_count();
        let read = read_zxids(&server.recovered.history, from, from + 1);
        assert_eq!(read.unwrap(), (from, vec![from + 1]));
        disk.call_count() - before
    };
    let calls: Vec<_> = (1..80).map(count_calls).collect();
    let (first, second) = calls.split_at(40);
    assert!(second.iter().max() <= first.iter().max(), "{calls:?}");
}

#[test]
fn positions_in_a_log_are_forgotten_with_its_history() {
    let (_disk, mut server) = StorageServer::on_empty_disk();
    for _ in 0..30 {
        server.append_batch(1, 100_000).unwrap();
    }
    let mut storage = server.into_storage();
    storage.truncate(Zxid(0)).unwrap();
    let mut state = TestState::default();
    let recovered = storage.recover(&mut state).unwrap();
    let mut server = StorageServer { state, recovered };
    server.append_batch(30, 10).unwrap();
    let read = read_zxids(&server.recovered.history, 29, 30);
    assert_eq!(read.unwrap(), (29, vec![30]));
}

#[test]
fn a_diff_is_not_sent_from_a_later_history() {
    let disk = disk_with_three_epochs();
    let server = StorageServer::start(&disk);
    let diff = server.recovered.history.diff(Zxid(1), Zxid(EPOCH_1 + 1));
    server.into_storage().truncate(Zxid(EPOCH_1 + 2)).unwrap();
    assert!(matches!(sent_zxids(diff), Err(HistoryError::Replaced)));
}

fn the_history_is_readable_while_the_log_is_written_and_purged(stride: i64) {
    const TXN_COUNT: i64 = 3000;
    let directory = tempfile::tempdir().unwrap();
    let config = StorageConfig {
        pre_alloc_bytes: 1 << 16,
        ..StorageConfig::new(directory.path())
    };
    let mut server = StorageServer::on_real_disk(config);
    server.state = TestState::sample();
    server.write_snapshot();
    let history = server.recovered.history.clone();
    let (flushed, is_over) = (AtomicI64::new(0), AtomicBool::new(false));
    let data_bytes = |zxid: i64| usize::try_from(zxid * 37 % 2000).unwrap();
    thread::scope(|scope| {
        let reader = scope.spawn(|| {
            let (mut rounds, mut read) = (0, 0);
            let mut is_last = false;
            while !is_last {
                let may_end = is_over.load(Ordering::Acquire);
                let up_to = flushed.load(Ordering::Acquire);
                let from = (up_to - 1 - rounds * 13 % 300).max(0);
                rounds += 1;
                let mut next = from + 1;
                let mut txns = match history.txns_after(Zxid(from), Zxid(up_to)) {
                    Ok(txns) => txns,
                    Err(HistoryError::TooOld { .. } | HistoryError::Purged { .. }) => continue,
                    Err(error) => panic!("{error}"),
                };
                loop {
                    match txns.next_batch(5000) {
                        Ok(batch) if batch.is_empty() => {
                            assert_eq!(next, up_to + 1);
                            is_last = may_end;
                            break;
                        }
                        Ok(batch) => {
                            for (zxid, bytes) in batch {
                                assert_eq!(zxid, Zxid(next));
                                assert_eq!(bytes, txn_record(next, data_bytes(next)).to_bytes());
                                next += 1;
                                read += 1;
                            }
                        }
                        Err(HistoryError::Purged { .. }) => break,
                        Err(error) => panic!("{error}"),
                    }
                }
            }
            read
        });
        for zxid in 1..=TXN_COUNT / stride {
            server.append_batch(1, data_bytes(zxid)).unwrap();
            flushed.store(zxid, Ordering::Release);
            if zxid % 150 == 0 {
                server.recovered.log.roll().unwrap();
            }
            if zxid % 400 == 0 {
                server.write_snapshot();
                server
                    .recovered
                    .snapshots
                    .purge(NonZeroUsize::MIN, None)
                    .unwrap();
            }
            if zxid % 20 == 0 {
                server.reclaim_space().unwrap();
            }
        }
        is_over.store(true, Ordering::Release);
        assert!(reader.join().unwrap() > 0);
    });
}
campaign!(stride 3: the_history_is_readable_while_the_log_is_written_and_purged);
