//! Applies transactions on top of a snapshot that already contains the changes of some of them.
//! Apache's server sends such snapshots while it applies transactions.

use alloc::vec::Vec;
use core::time::Duration;

use bytes::BytesMut;
use zk_proto::{Acl, CreateTxn, Record as _, SessionId, TxnDigest, TxnRecord, Xid, Zxid};

use super::*;
use crate::tree::{LogReplay, TreeLoader, TreeOptions};
use crate::{CoreConfig, InputTime};

const OPTIONS: TreeOptions = TreeOptions {
    extended_types: false,
    hash_seed: 1,
};

fn create_txn(path: &str, parent_cversion: i32) -> (OpCode, Txn) {
    let txn = Txn::Create(CreateTxn {
        path: path.into(),
        data: None,
        acl: Vec::from([Acl::open()]),
        ephemeral: false,
        parent_cversion,
    });
    (OpCode::CREATE, txn)
}

/// The transactions from zxid 1 on, each with the digest of the tree after it.
fn log_with_digests() -> Vec<TxnRecord> {
    let txns = [
        create_txn("/a", 1),
        (OpCode::DELETE, Txn::Delete { path: "/a".into() }),
        create_txn("/a", 3),
        create_txn("/a/b", 1),
        create_txn("/c", 4),
    ];
    let mut tree = LogReplay::empty(OPTIONS).finish().tree;
    let record = |(zxid, (op, txn)): (i64, (OpCode, Txn))| {
        let header = TxnHeader {
            session: SessionId(1),
            cxid: Xid(1),
            zxid: Zxid(zxid),
            time_ms: 1,
            op,
        };
        tree.apply(&header, &txn);
        let digest = TxnDigest {
            version: TxnDigest::VERSION,
            tree_digest: tree.digest(),
        };
        TxnRecord {
            header,
            txn,
            digest: Some(digest),
        }
    };
    (1..).zip(txns).map(record).collect()
}

fn without_digests(mut log: Vec<TxnRecord>) -> Vec<TxnRecord> {
    for record in &mut log {
        record.digest = None;
    }
    log
}

/// Returns the number of digest mismatches after catching up.
///
/// The replica starts with a snapshot with zxid 1 that contains the first `shown` transactions. The
/// snapshot announces that it may contain those up to `announced`; zero announces nothing. The
/// replica then applies the transactions up to `last`.
fn count_digest_mismatches(log: &[TxnRecord], announced: Zxid, shown: usize, last: usize) -> u64 {
    let mut replay = LogReplay::empty(OPTIONS);
    for record in log.iter().take(shown) {
        replay.replay(record).unwrap();
    }
    let view = replay.finish().tree.view();
    let mut loader = TreeLoader::new(OPTIONS);
    for (number, list) in view.acls() {
        loader.add_acl(number, list);
    }
    let mut nodes = view.nodes();
    while let Some(node) = nodes.next_node() {
        loader.add_node(&node).unwrap();
    }
    let of_it = log.iter().find(|record| record.header.zxid == announced);
    let digest = of_it.and_then(|record| record.digest);
    let loaded = loader.finish_snapshot(Zxid(1), digest.map(|digest| (announced, digest)));
    let now = InputTime {
        monotonic: Duration::ZERO,
        wall_ms: 1,
    };
    let recovered = loaded.unwrap().finish();
    let mut replica = Replica::new(CoreConfig::default(), recovered, 10, now);
    for record in log.iter().take(last).skip(1) {
        let mut bytes = BytesMut::new();
        record.encode(&mut bytes);
        replica.replay_txn(UnappliedTxn::decode(bytes.freeze()).unwrap());
    }
    replica.finish_replay();
    replica.counters.digest_mismatches
}

#[test]
fn transactions_in_a_fuzzy_snapshot_are_applied_again_and_then_the_digest_is_checked() {
    let log = log_with_digests();
    assert_eq!(count_digest_mismatches(&log, Zxid(4), 4, 5), 0);
    let mut other = log;
    for record in other.iter_mut().skip(3) {
        let digest = record.digest.as_mut().unwrap();
        digest.tree_digest = digest.tree_digest.wrapping_add(1);
    }
    assert_eq!(count_digest_mismatches(&other, Zxid(4), 4, 5), 1);
    assert_eq!(
        count_digest_mismatches(&other, Zxid(4), 4, 4),
        1,
        "no later transaction clears the mismatch"
    );
}

#[test]
fn a_fuzzy_snapshot_may_contain_one_transaction_more_than_it_announces() {
    let log = log_with_digests();
    assert_eq!(count_digest_mismatches(&log, Zxid(4), 5, 5), 0);
    assert_eq!(
        count_digest_mismatches(&log, Zxid(4), 5, 4),
        1,
        "the fifth transaction is never applied"
    );
}

#[test]
fn a_snapshot_without_a_digest_is_checked_before_clients_connect() {
    let log = log_with_digests();
    let announced = Zxid(0);
    assert_eq!(count_digest_mismatches(&log, announced, 5, 5), 0);
    assert_eq!(
        count_digest_mismatches(&log, announced, 5, 3),
        1,
        "the last transactions are never applied"
    );
    assert_eq!(
        count_digest_mismatches(&without_digests(log), announced, 4, 5),
        0
    );
}
