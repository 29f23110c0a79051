//! A learner of Apache's server can log the same transactions twice. This happens when it
//! synchronizes again from a transaction older than the newest one in its log
//! (`Learner.syncWithLeader`, 3.8.0 and 3.9.5). Recovery accepts such a log if nothing is missing.

use std::num::NonZeroUsize;

use zk_proto::{LogHeader, Record, Zxid, encode_entry};
use zk_storage::RecoverError;
use zk_storage::memory::MemoryFileSystem;

use crate::common::{
    EPOCH_1, EPOCH_2, StartFailure, StorageServer, config, data_path, recovered_zxids,
    stored_zxids, txn_record,
};
use crate::history::{open_history, read_zxids, sent_zxids};
use crate::truncate::truncate;

/// The log goes back within an epoch, across a change of epochs, to before the snapshot, and again
/// before it has caught up.
const ZXID_RUNS_WITH_REPEATS: [&[i64]; 5] = [
    &[1, 2, 3, 4, 5],
    &[3, 4, 5, 6, EPOCH_1 + 1, EPOCH_1 + 2],
    &[2, 3, 4, 5, 6, EPOCH_1 + 1],
    &[6, EPOCH_1 + 1, EPOCH_1 + 2, EPOCH_1 + 3],
    &[EPOCH_1 + 2, EPOCH_1 + 3, EPOCH_2 + 1],
];
const UNIQUE_ZXIDS: &[i64] = &[
    1,
    2,
    3,
    4,
    5,
    6,
    EPOCH_1 + 1,
    EPOCH_1 + 2,
    EPOCH_1 + 3,
    EPOCH_2 + 1,
];

/// A disk with a snapshot of the first `base` transactions, and logs with these transactions.
fn disk_with_logs(base: usize, logs: &[&[i64]]) -> MemoryFileSystem {
    let (disk, mut server) = StorageServer::on_empty_disk();
    server.append_batch(base, 20).unwrap();
    server.write_snapshot();
    drop(server);
    disk.lose_file(&data_path("flushed"));
    disk.lose_file(&data_path("log.1"));
    for zxids in logs {
        let mut log = Vec::new();
        LogHeader::default().encode(&mut log);
        for &zxid in *zxids {
            encode_entry(&txn_record(zxid, 20).to_bytes(), &mut log);
        }
        disk.put_file(&data_path(&format!("log.{:x}", zxids[0])), &log);
    }
    disk.kill_process();
    disk
}

#[test]
fn a_repeated_transaction_is_applied_once() {
    for base in [0, 1, 3, 5, 6] {
        let disk = disk_with_logs(base, &[&ZXID_RUNS_WITH_REPEATS.concat()]);
        let mut server = StorageServer::start(&disk);
        assert_eq!(server.state.history(), UNIQUE_ZXIDS, "snapshot of {base}");
        server.append([EPOCH_2 + 2]);
        drop(server);
        disk.kill_process();
        let expected = [UNIQUE_ZXIDS, &[EPOCH_2 + 2]].concat();
        assert_eq!(recovered_zxids(&disk), expected);
    }
}

#[test]
fn a_repeated_transaction_can_be_in_another_log() {
    let logs: [&[i64]; 2] = [
        &[1, 2, 3, 4, 5, 6, EPOCH_1 + 1, 4, 5],
        &[6, EPOCH_1 + 1, EPOCH_1 + 2],
    ];
    let disk = disk_with_logs(0, &logs);
    let expected = [1, 2, 3, 4, 5, 6, EPOCH_1 + 1, EPOCH_1 + 2];
    assert_eq!(recovered_zxids(&disk), expected);
}

#[test]
fn a_log_within_an_earlier_log_counts_as_a_possible_gap() {
    let disk = disk_with_logs(0, &[&[1, 2, 3, 4, 5, 6], &[2, 3]]);
    assert_eq!(
        StorageServer::start(&disk).state.possible_gap_after,
        Some(6)
    );
}

#[test]
fn a_repeated_transaction_is_sent_once() {
    let history = open_history(&disk_with_logs(1, &[&ZXID_RUNS_WITH_REPEATS.concat()]));
    for from in UNIQUE_ZXIDS {
        let (start, sent) = read_zxids(&history, *from, EPOCH_2 + 1).unwrap();
        assert_eq!(start, *from);
        let after: Vec<_> = UNIQUE_ZXIDS
            .iter()
            .copied()
            .filter(|zxid| zxid > from)
            .collect();
        assert_eq!(sent, after, "after {from:#x}");
    }
}

#[test]
fn a_truncation_removes_repeated_transactions() {
    for (index, target) in UNIQUE_ZXIDS.iter().enumerate() {
        let disk = disk_with_logs(1, &[&ZXID_RUNS_WITH_REPEATS.concat()]);
        truncate(&disk, *target).unwrap();
        let (txns, _) = stored_zxids(&disk);
        assert!(txns.iter().all(|zxid| zxid <= target), "{txns:x?}");
        disk.kill_process();
        assert_eq!(recovered_zxids(&disk), UNIQUE_ZXIDS[..=index]);
    }
}

#[test]
fn a_repetition_that_leaves_out_transactions_is_rejected() {
    let cases: &[(&[i64], i64, i64)] = &[
        (&[1, 2, 3, EPOCH_1 + 1, EPOCH_1 + 2, 3, 4], EPOCH_1 + 2, 4),
        (
            &[1, 2, 3, EPOCH_2 + 1, 3, EPOCH_1 + 1],
            EPOCH_2 + 1,
            EPOCH_1 + 1,
        ),
        (&[1, 2, 3, 4, 5, 2, 3, 7], 5, 7),
    ];
    for &(zxids, last, then) in cases {
        let disk = disk_with_logs(0, &[zxids]);
        match StorageServer::start_with(&disk, config()) {
            Err(StartFailure::Recover(RecoverError::Gap { after, next, .. })) => {
                assert_eq!((after, next), (Zxid(last), Zxid(then)), "{zxids:x?}");
            }
            other => panic!("{zxids:x?}: {:?}", other.map(|server| server.state)),
        }
    }
}

#[test]
fn two_different_transactions_with_the_same_zxid_are_rejected() {
    let disk = disk_with_logs(0, &[&[1, 2, 3]]);
    let mut log = disk.content(&data_path("log.1")).unwrap();
    encode_entry(&txn_record(2, 21).to_bytes(), &mut log);
    disk.put_file(&data_path("log.1"), &log);
    match StorageServer::start_with(&disk, config()) {
        Err(StartFailure::Recover(RecoverError::ConflictingTxns { zxid, .. })) => {
            assert_eq!(zxid, Zxid(2))
        }
        other => panic!("{:?}", other.map(|server| server.state)),
    }
}

/// Apache's server began `log.3` and lost power. Later it wrote transaction 3 to an older log.
fn disk_with_empty_log(base: usize, logs: &[&[i64]]) -> MemoryFileSystem {
    let disk = disk_with_logs(base, logs);
    disk.put_file(&data_path("log.3"), &LogHeader::default().to_bytes());
    disk
}

#[test]
fn recovery_reads_the_log_before_an_empty_one() {
    let disk = disk_with_empty_log(2, &[&[2, 3]]);
    assert_eq!(recovered_zxids(&disk), [1, 2, 3]);
    let disk = disk_with_empty_log(2, &[&[2, 3], &[EPOCH_1 + 1]]);
    assert_eq!(recovered_zxids(&disk), [1, 2, 3, EPOCH_1 + 1]);
}

#[test]
fn a_learner_receives_the_log_before_an_empty_one() {
    let disk = disk_with_empty_log(1, &[&[2, 3], &[EPOCH_1 + 1]]);
    let history = open_history(&disk);
    let (peer, last) = (Zxid(2), Zxid(EPOCH_1 + 1));
    let common = history.check_diff(peer, last, u64::MAX).unwrap();
    assert_eq!(common.unwrap().zxid, peer);
    let sent = sent_zxids(history.diff(peer, last));
    assert_eq!(sent.unwrap(), [3, EPOCH_1 + 1]);
}

#[test]
fn a_truncation_keeps_the_log_before_an_empty_one() {
    let disk = disk_with_empty_log(2, &[&[2, 3, 4], &[EPOCH_1 + 1]]);
    truncate(&disk, 3).unwrap();
    disk.kill_process();
    assert_eq!(recovered_zxids(&disk), [1, 2, 3]);
}

#[test]
fn a_purge_keeps_the_log_before_an_empty_one() {
    let disk = disk_with_empty_log(3, &[&[2, 3, 4], &[EPOCH_1 + 1]]);
    let mut server = StorageServer::start(&disk);
    server
        .recovered
        .snapshots
        .purge(NonZeroUsize::MIN, None)
        .unwrap();
    drop(server);
    disk.kill_process();
    assert_eq!(recovered_zxids(&disk), [1, 2, 3, 4, EPOCH_1 + 1]);
}
