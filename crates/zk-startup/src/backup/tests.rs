//! A restore gives the requested state or refuses, also from files as Apache's server leaves them.

use std::path::Path;
use std::sync::Arc;

use zk_proto::{
    Acl, CreateTxn, LogHeader, OpCode, Record as _, SessionId, Txn, TxnDigest, TxnHeader,
    TxnRecord, Xid, Zxid, encode_entry,
};
use zk_server_core::SnapshotView;
use zk_server_core::tree::{LogReplay, RecoveredState, TreeOptions};
use zk_storage::memory::MemoryFileSystem;
use zk_storage::{SnapshotTrailer, StoredHistory, encode_snapshot_file};

use super::{Backup, BackupError, ReplayEnd, find_time};
use crate::SnapshotViewSource;

const DIR: &str = "/data/version-2";
const EPOCH_1: i64 = 1 << 32;
const EPOCH_2: i64 = 2 << 32;

/// The transactions of an ensemble, and the files of one member.
struct TestHistory {
    records: Vec<TxnRecord>,
    disk: MemoryFileSystem,
}

impl TestHistory {
    /// Each transaction has a zxid and a time in ms. The member has only the empty snapshot.
    fn new(has_digests: bool, txns: impl IntoIterator<Item = (i64, i64, Txn)>) -> Self {
        let mut history = Self {
            records: Vec::new(),
            disk: MemoryFileSystem::new(),
        };
        for (zxid, time_ms, txn) in txns {
            let header = TxnHeader {
                session: SessionId(1),
                cxid: Xid(1),
                zxid: Zxid(zxid),
                time_ms,
                op: op_of(&txn),
            };
            let mut record = TxnRecord {
                header,
                txn,
                digest: None,
            };
            let tree = replay(history.records.iter().chain([&record])).tree;
            if let Txn::Create(create) = &mut record.txn {
                let (parent, _) = create.path.rsplit_once('/').unwrap();
                let parent = tree.get(parent.max("/")).unwrap();
                create.parent_cversion = parent.persisted_stat().cversion;
            }
            record.digest = has_digests.then(|| TxnDigest {
                version: TxnDigest::VERSION,
                tree_digest: tree.digest(),
            });
            history.records.push(record);
        }
        history.put_snapshot(0, &replay([]));
        history
    }

    /// Each transaction creates a znode.
    fn of_creates(has_digests: bool, txns: &[(i64, i64)]) -> Self {
        let txns = txns.iter();
        let txns = txns.map(|&(zxid, time_ms)| (zxid, time_ms, create(&format!("/{zxid:x}"))));
        Self::new(has_digests, txns)
    }

    fn state_at(&self, zxid: i64) -> RecoveredState {
        let records = self.records.iter();
        replay(records.filter(|record| record.header.zxid.0 <= zxid))
    }

    /// Writes a snapshot without a digest, as a learner stores it.
    fn put_snapshot(&self, zxid: i64, state: &RecoveredState) {
        let source = SnapshotViewSource::new(SnapshotView {
            id: None,
            zxid: Zxid(zxid),
            sessions: Vec::new(),
            tree: state.tree.view(),
        });
        let trailer = SnapshotTrailer {
            digest: None,
            last_zxid: Some(Zxid(zxid)),
        };
        let mut content = Vec::new();
        let written = encode_snapshot_file(&source, trailer, |chunk| {
            std::io::Write::write_all(&mut content, chunk)
        });
        written.unwrap();
        self.put_file(&format!("snapshot.{zxid:x}"), &content);
    }

    /// Writes one log with all transactions except `missed`.
    fn put_log(&self, missed: &[i64]) {
        let mut logged = Vec::from_iter(&self.records);
        logged.retain(|record| !missed.contains(&record.header.zxid.0));
        let mut content = LogHeader::default().to_bytes().to_vec();
        for record in &logged {
            encode_entry(&record.to_bytes(), &mut content);
        }
        self.put_file(&format!("log.{:x}", logged[0].header.zxid.0), &content);
    }

    fn put_file(&self, name: &str, content: &[u8]) {
        self.disk.put_file(&Path::new(DIR).join(name), content);
    }

    fn open(&self) -> StoredHistory {
        StoredHistory::open(Arc::new(self.disk.clone()), DIR.as_ref(), DIR.as_ref()).unwrap()
    }

    fn restore_zxid(&self, zxid: i64) -> Result<Backup, BackupError> {
        Backup::replay(&self.disk, None, &self.open(), ReplayEnd::Zxid(Zxid(zxid)))
    }

    fn restore_time(&self, time_ms: i64) -> Result<Backup, BackupError> {
        let history = self.open();
        Backup::replay(&self.disk, None, &history, find_time(&history, time_ms)?)
    }

    #[track_caller]
    fn assert_exact(&self, restored: Result<Backup, BackupError>, zxid: i64) {
        let backup = restored.unwrap();
        assert!(!backup.is_inconsistent());
        assert_eq!(backup.tree().digest(), self.state_at(zxid).tree.digest());
    }
}

fn replay<'a>(records: impl IntoIterator<Item = &'a TxnRecord>) -> RecoveredState {
    let mut replay = LogReplay::empty(TreeOptions {
        extended_types: true,
        hash_seed: 0,
    });
    replay.accept_zxid_gaps();
    for record in records {
        let digest = None;
        replay
            .replay(&TxnRecord {
                digest,
                ..record.clone()
            })
            .unwrap();
    }
    replay.finish()
}

fn op_of(txn: &Txn) -> OpCode {
    match txn {
        Txn::Create(_) => OpCode::CREATE,
        Txn::Delete { .. } => OpCode::DELETE,
        Txn::SetAcl { .. } => OpCode::SET_ACL,
        _ => OpCode::SET_DATA,
    }
}

fn create(path: &str) -> Txn {
    Txn::Create(CreateTxn {
        path: path.to_owned(),
        data: None,
        acl: vec![Acl::open()],
        ephemeral: false,
        parent_cversion: -1,
    })
}

const TWO_EPOCHS: [(i64, i64); 4] = [
    (EPOCH_1 + 1, 10_000),
    (EPOCH_1 + 2, 20_000),
    (EPOCH_2 + 1, 30_000),
    (EPOCH_2 + 2, 40_000),
];

#[test]
fn a_time_in_the_missed_end_of_an_epoch_is_refused() {
    // Without a snapshot, a log has been lost.
    for (has_digests, snapshot) in [
        (true, Some(EPOCH_1 + 2)),
        (true, Some(EPOCH_2)),
        (true, None),
        (false, Some(EPOCH_1 + 2)),
        (false, Some(EPOCH_2)),
    ] {
        let history = TestHistory::of_creates(has_digests, &TWO_EPOCHS);
        history.put_log(&[EPOCH_1 + 2]);
        if let Some(zxid) = snapshot {
            history.put_snapshot(zxid, &history.state_at(zxid));
            assert_eq!(history.open().restore_ranges().unwrap().len(), 2);
            history.assert_exact(history.restore_time(35_000), EPOCH_2 + 1);
        } else {
            let error = history.restore_zxid(EPOCH_2).unwrap_err();
            assert!(matches!(error, BackupError::EndInGap { .. }), "{error}");
        }
        let error = history.restore_time(25_000).unwrap_err().to_string();
        let gap =
            "in a gap of this member's history, between the zxids 0x100000001 and 0x200000001";
        assert!(error.contains(gap), "{has_digests}, {snapshot:?}: {error}");
        history.assert_exact(history.restore_zxid(EPOCH_1 + 1), EPOCH_1 + 1);
    }
}

#[test]
fn a_time_between_two_complete_epochs_is_restored() {
    for (has_digests, has_snapshot) in [(true, false), (true, true), (false, false)] {
        let history = TestHistory::of_creates(has_digests, &TWO_EPOCHS);
        history.put_log(&[]);
        if has_snapshot {
            history.put_snapshot(EPOCH_2, &history.state_at(EPOCH_2));
        }
        history.assert_exact(history.restore_time(25_000), EPOCH_1 + 2);
        history.assert_exact(history.restore_zxid(EPOCH_2), EPOCH_1 + 2);
        let error = history.restore_zxid(EPOCH_1 + 9).unwrap_err();
        assert!(has_snapshot || matches!(error, BackupError::NoSuchTxn { .. }));
    }
}

#[test]
fn a_backup_file_is_not_continued_across_a_gap() {
    let history = TestHistory::of_creates(false, &TWO_EPOCHS);
    history.put_log(&[EPOCH_1 + 2]);
    history.put_snapshot(EPOCH_1 + 2, &history.state_at(EPOCH_1 + 2));
    let file = Path::new(DIR).join("snapshot.0");
    let restored = Backup::replay(
        &history.disk,
        Some(&file),
        &history.open(),
        ReplayEnd::EndOfLogs,
    );
    let error = restored.unwrap_err();
    assert!(matches!(error, BackupError::GapInLogs { .. }), "{error}");
}

#[test]
fn a_snapshot_with_later_changes_names_the_nearest_exact_state() {
    let path = || "/a/b".to_owned();
    let later_txns = [
        create("/a/c"),
        Txn::Delete { path: path() },
        Txn::SetData {
            path: path(),
            data: None,
            version: 1,
        },
        Txn::SetAcl {
            path: path(),
            acl: vec![Acl::open()],
            version: 1,
        },
    ];
    for later in later_txns {
        for has_digests in [false, true] {
            let txns = [
                create("/a"),
                create("/a/b"),
                create("/x"),
                later.clone(),
                create("/y"),
            ];
            let history =
                TestHistory::new(has_digests, (1..).zip(txns).map(|(n, txn)| (n, n, txn)));
            history.put_log(&[1, 2]);
            history.put_snapshot(2, &history.state_at(2));
            history.assert_exact(history.restore_zxid(2), 2);

            // The snapshot has the change of transaction 4, but not that of transaction 3.
            let mut applied = Vec::from_iter(history.records.iter().take(4));
            applied.remove(2);
            history.put_snapshot(2, &replay(applied));
            for zxid in [2, 3] {
                let backup = history.restore_zxid(zxid).unwrap();
                assert!(backup.is_inconsistent(), "{later:?}");
                assert_eq!(backup.next_exact_zxid(), Some(Zxid(4)), "{later:?}");
            }
            history.assert_exact(history.restore_zxid(4), 4);
        }
    }
}

#[test]
fn a_deletion_that_left_no_zxid_in_the_snapshot_is_found() {
    let delete = Txn::Delete { path: "/b".into() };
    let txns = [(1, 1, create("/a")), (2, 2, create("/b")), (3, 3, delete)];
    let history = TestHistory::new(true, txns);
    history.put_log(&[1, 2]);
    history.put_snapshot(2, &history.state_at(1));
    let backup = history.restore_zxid(2).unwrap();
    assert_eq!(backup.next_exact_zxid(), Some(Zxid(3)));
}

#[test]
fn a_time_that_has_occurred_twice_is_refused_with_both_zxids() {
    // The second leader's clock is behind, by much or by little.
    for (second_leader_ms, time_ms) in [(12_000, 15_000), (19_900, 19_950)] {
        let mut txns = TWO_EPOCHS;
        txns[2].1 = second_leader_ms;
        let history = TestHistory::of_creates(true, &txns);
        history.put_log(&[]);
        let error = history.restore_time(time_ms).unwrap_err().to_string();
        let options = "--to-zxid 0x100000001 or --to-zxid 0x200000001;";
        assert!(error.contains(options), "{error}");
        history.assert_exact(history.restore_time(11_000), EPOCH_1 + 1);
        history.assert_exact(history.restore_time(21_000), EPOCH_2 + 1);
    }
}

#[test]
fn a_transaction_that_has_waited_makes_no_time_ambiguous() {
    let history = TestHistory::of_creates(true, &[(1, 100), (2, 500), (3, 200), (4, 600)]);
    history.put_log(&[]);
    history.assert_exact(history.restore_time(300), 1);
}
