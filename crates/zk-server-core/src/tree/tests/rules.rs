//! Rules for the replay of logs, for refused transactions, and for the memory that a tree needs.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use zk_proto::quota::QuotaValues;
use zk_proto::{
    Acl, CreateTxn, EphemeralOwner, ErrorCode, Id, OpCode, Perms, SessionId, SnapshotNode,
    SnapshotSession, Stat, StatPersisted, Txn, TxnDigest, TxnRecord, Zxid,
};

use super::model::txn_header;
use crate::tree::{
    LogReplay, RecoveryError, Tree, TreeLoader, TreeOptions, TxnOutcome, ZnodeChange,
    ZnodeChangeKind,
};

const OPTIONS: TreeOptions = TreeOptions {
    extended_types: false,
    hash_seed: 3,
};
const READ_PERMS: Perms = Perms::READ;
const LIMITS_OF_A: &str = "/zookeeper/quota/a/zookeeper_limits";
const STATS_OF_A: &str = "/zookeeper/quota/a/zookeeper_stats";

fn create_txn(path: &str, parent_cversion: i32) -> Txn {
    Txn::Create(CreateTxn {
        path: path.into(),
        data: Some(Bytes::from_static(b"data")),
        acl: [Acl::open()].into(),
        ephemeral: false,
        parent_cversion,
    })
}

fn create_ephemeral_txn(path: &str) -> Txn {
    let Txn::Create(create) = create_txn(path, -1) else {
        unreachable!("made above")
    };
    Txn::Create(CreateTxn {
        ephemeral: true,
        ..create
    })
}

fn set_data_txn(path: &str, data: &[u8]) -> Txn {
    Txn::SetData {
        path: path.into(),
        data: Some(Bytes::copy_from_slice(data)),
        version: 1,
    }
}

fn delete_txn(path: &str) -> Txn {
    Txn::Delete { path: path.into() }
}

fn apply(tree: &mut Tree, txn: &Txn) -> (TxnOutcome, Vec<ZnodeChange>) {
    apply_as_session(tree, SessionId(7), txn)
}

fn apply_as_session(
    tree: &mut Tree,
    session: SessionId,
    txn: &Txn,
) -> (TxnOutcome, Vec<ZnodeChange>) {
    let header = txn_header(tree.last_zxid().0 + 1, session, OpCode::CREATE);
    let applied = tree.apply(&header, txn);
    (applied.outcome, applied.changes)
}

fn tree_with(paths: &[&str]) -> Tree {
    let mut tree = Tree::new(OPTIONS);
    for path in paths {
        apply(&mut tree, &create_txn(path, -1));
    }
    tree
}

fn txn_record(zxid: i64, op: OpCode, txn: Txn, digest: Option<u64>) -> TxnRecord {
    TxnRecord {
        header: txn_header(zxid, SessionId(1), op),
        txn,
        digest: digest.map(|tree_digest| TxnDigest {
            version: TxnDigest::VERSION,
            tree_digest,
        }),
    }
}

fn kinds_and_paths(changes: &[ZnodeChange]) -> Vec<(ZnodeChangeKind, &str)> {
    let changes = changes.iter();
    changes.map(|change| (change.kind, &*change.path)).collect()
}

fn stat(tree: &Tree, path: &str) -> Stat {
    tree.get(path).unwrap().stat()
}

#[test]
fn the_tree_of_a_new_ensemble_is_the_same_as_in_apaches_server() {
    let tree = Tree::new(OPTIONS);
    assert_eq!(tree.node_count(), 5);
    assert_eq!(tree.approximate_data_size(), 44);
    assert_eq!(tree.digest(), 1_371_985_504);
    let config = tree.get("/zookeeper/config").unwrap();
    assert_eq!(config.acl()[..], [Acl::new(READ_PERMS, Id::anyone())]);
    assert_eq!(config.stat().aversion, -1);
    let names: Vec<&str> = tree.get("/zookeeper").unwrap().children().collect();
    assert_eq!(names, ["config", "quota"]);
    assert_eq!(stat(&tree, "/").cversion, -1);
    assert_eq!(stat(&tree, "/zookeeper").cversion, -2);
}

#[test]
fn the_root_has_two_paths_and_an_invalid_path_has_no_node() {
    let mut tree = Tree::new(OPTIONS);
    apply(&mut tree, &create_txn("/a", 1));
    assert_eq!(stat(&tree, ""), stat(&tree, "/"));
    for path in ["a", "/a/", "//a", "/a//b", "//", "/A"] {
        assert!(tree.get(path).is_none(), "{path:?}");
        let (outcome, changes) = apply(&mut tree, &set_data_txn(path, b""));
        assert_eq!(outcome, TxnOutcome::Error(ErrorCode::NO_NODE), "{path:?}");
        assert_eq!(changes, []);
    }
    for path in ["a", "/a/", "//a", "", "/"] {
        let (outcome, _) = apply(&mut tree, &create_txn(path, 1));
        assert!(matches!(outcome, TxnOutcome::Error(_)), "{path:?}");
    }
    assert_eq!(tree.node_count(), 6);
}

#[test]
fn a_creation_does_not_find_a_deleted_parent_whose_number_is_in_use_again() {
    let mut tree = tree_with(&["/a", "/a/child"]);
    assert!(tree.get("/a/child").is_some());
    assert!(tree.get("//a").is_none());
    for path in ["/a/child", "/a"] {
        apply(&mut tree, &delete_txn(path));
    }
    let (outcome, _) = apply(&mut tree, &create_txn("/a/other", -1));
    assert_eq!(outcome, TxnOutcome::Error(ErrorCode::NO_NODE));
    for path in ["/c", "/c/child"] {
        apply(&mut tree, &create_txn(path, -1));
    }
    assert!(tree.get("/a/child").is_none());
    assert!(tree.get("/c/child").is_some());
}

#[test]
fn a_creation_never_decreases_the_cversion_of_the_parent() {
    let mut tree = Tree::new(OPTIONS);
    let after = |tree: &mut Tree, txn: &Txn| {
        apply(tree, txn);
        let root = tree.get("/").unwrap();
        (root.persisted_stat().cversion, root.persisted_stat().pzxid)
    };
    assert_eq!(after(&mut tree, &create_txn("/a", 5)), (5, Zxid(1)));
    assert_eq!(after(&mut tree, &create_txn("/b", 3)), (5, Zxid(1)));
    assert_eq!(after(&mut tree, &create_txn("/c", -1)), (6, Zxid(3)));
    assert_eq!(after(&mut tree, &delete_txn("/a")), (6, Zxid(4)));
}

#[test]
fn a_creation_of_an_existing_node_only_updates_its_acl_and_the_parent() {
    let mut tree = Tree::new(OPTIONS);
    apply(&mut tree, &create_txn("/a", 1));
    apply(&mut tree, &set_data_txn("/a", b"newer"));
    let Txn::Create(again) = create_txn("/a", 4) else {
        unreachable!("made above")
    };
    let acl = [Acl::new(READ_PERMS, Id::anyone())];
    let again = Txn::Create(CreateTxn {
        acl: acl.to_vec(),
        ..again
    });
    let (outcome, changes) = apply(&mut tree, &again);
    assert_eq!(outcome, TxnOutcome::Error(ErrorCode::NODE_EXISTS));
    assert_eq!(changes, []);
    let (root, node) = (tree.get("/").unwrap(), tree.get("/a").unwrap());
    assert_eq!(root.persisted_stat().cversion, 4);
    assert_eq!(root.persisted_stat().pzxid, Zxid(3));
    assert_eq!(node.data(), Some(&b"newer"[..]));
    assert_eq!(node.acl()[..], acl);
    assert_eq!(node.stat().czxid, Zxid(1));
}

#[test]
fn a_deletion_of_a_missing_node_still_raises_the_pzxid_of_the_parent() {
    let mut tree = Tree::new(OPTIONS);
    apply(&mut tree, &create_txn("/a", 1));
    let (outcome, _) = apply(&mut tree, &delete_txn("/gone"));
    assert_eq!(outcome, TxnOutcome::Error(ErrorCode::NO_NODE));
    assert_eq!(stat(&tree, "/").pzxid, Zxid(2));
}

#[test]
fn a_multi_has_one_zxid_and_its_changes_have_the_acls_of_their_time() {
    let mut tree = Tree::new(OPTIONS);
    let readable = Vec::from([Acl::new(READ_PERMS, Id::anyone())]);
    let guarded = Txn::CreateContainer {
        path: "/a".into(),
        data: None,
        acl: readable.clone(),
        parent_cversion: 1,
    };
    let parts = [
        (OpCode::CREATE_CONTAINER, guarded),
        (OpCode::CREATE, create_txn("/a/b", 1)),
        (
            OpCode::CHECK,
            Txn::Check {
                path: "/a".into(),
                version: 1,
            },
        ),
        (OpCode::SET_DATA, set_data_txn("/a/b", b"new")),
        (OpCode::DELETE, delete_txn("/a/b")),
    ];
    let (outcome, changes) = apply(&mut tree, &Txn::Multi(parts.into()));
    let TxnOutcome::Multi(outcomes) = outcome else {
        panic!("{outcome:?}")
    };
    assert!(matches!(
        &outcomes[0], TxnOutcome::Created { path, stat } if path == "/a" && stat.num_children == 0
    ));
    assert!(matches!(&outcomes[1], TxnOutcome::Created { path, .. } if path == "/a/b"));
    assert_eq!(outcomes[2], TxnOutcome::Checked);
    assert!(matches!(outcomes[3], TxnOutcome::Changed(stat) if stat.version == 1));
    assert_eq!(outcomes[4], TxnOutcome::Deleted);

    let changed = kinds_and_paths(&changes);
    let expected = [
        (ZnodeChangeKind::Created, "/a"),
        (ZnodeChangeKind::Created, "/a/b"),
        (ZnodeChangeKind::DataChanged, "/a/b"),
        (ZnodeChangeKind::Deleted, "/a/b"),
    ];
    assert_eq!(changed, expected);
    assert_eq!(changes[0].acl[..], readable);
    assert_eq!(changes[0].parent_acl[..], [Acl::open()]);
    assert_eq!(changes[3].acl[..], [Acl::open()]);
    assert_eq!(changes[3].parent_acl[..], readable);
    assert_eq!(tree.last_zxid(), Zxid(1));
    assert_eq!(stat(&tree, "/a").ephemeral_owner, 0);
    assert_eq!(tree.get("/a").unwrap().owner(), EphemeralOwner::Container);
}

#[test]
fn a_refused_multi_changes_nothing_and_returns_an_error_code_for_each_part() {
    let mut tree = Tree::new(OPTIONS);
    let digest = tree.digest();
    let parts = [
        (OpCode::CREATE, create_txn("/a", 1)),
        (OpCode::ERROR, Txn::Error(ErrorCode::BAD_VERSION)),
        (OpCode::ERROR, Txn::Error(ErrorCode::RUNTIME_INCONSISTENCY)),
    ];
    let (outcome, changes) = apply(&mut tree, &Txn::Multi(parts.into()));
    let codes = [
        ErrorCode::OK,
        ErrorCode::BAD_VERSION,
        ErrorCode::RUNTIME_INCONSISTENCY,
    ];
    let expected = TxnOutcome::Multi(codes.map(TxnOutcome::Error).into());
    assert_eq!(outcome, expected);
    assert_eq!(changes, []);
    assert_eq!((tree.digest(), tree.last_zxid()), (digest, Zxid(1)));
}

#[test]
fn closing_a_session_deletes_its_ephemerals_with_and_without_a_list_of_paths() {
    let listed = Some(["/a".into(), "/b".into()].into());
    for paths in [None, listed, Some(Vec::new())] {
        let mut tree = Tree::new(OPTIONS);
        for path in ["/a", "/b"] {
            apply_as_session(&mut tree, SessionId(5), &create_ephemeral_txn(path));
        }
        apply_as_session(&mut tree, SessionId(6), &create_ephemeral_txn("/c"));
        let close = Txn::CloseSession { paths };
        let (outcome, changes) = apply_as_session(&mut tree, SessionId(5), &close);
        assert_eq!(outcome, TxnOutcome::Session);
        let changed = kinds_and_paths(&changes);
        let deleted = ["/a", "/b"].map(|path| (ZnodeChangeKind::Deleted, path));
        assert_eq!(changed, deleted);
        let owners = tree.sessions_with_ephemerals().collect::<Vec<_>>();
        assert_eq!(owners, [SessionId(6)]);
        assert_eq!(stat(&tree, "/").pzxid, Zxid(4));
        assert_eq!(stat(&tree, "/c").ephemeral_owner, 6);
    }
}

#[test]
fn without_extended_types_a_ttl_node_looks_like_an_ephemeral() {
    let txn = |ttl_ms| Txn::CreateTtl {
        path: "/a".into(),
        data: None,
        acl: [Acl::open()].into(),
        parent_cversion: 1,
        ttl_ms,
    };
    for extended_types in [false, true] {
        let mut tree = Tree::new(TreeOptions {
            extended_types,
            ..OPTIONS
        });
        for ttl_ms in [0, -1, 1 << 40] {
            let (outcome, _) = apply(&mut tree, &txn(ttl_ms));
            assert_eq!(outcome, TxnOutcome::Error(ErrorCode::BAD_ARGUMENTS));
        }
        apply(&mut tree, &txn(60_000));
        assert_eq!(tree.ttl_nodes().count(), usize::from(extended_types));
        assert_eq!(tree.ephemeral_count(), usize::from(!extended_types));
        assert_eq!(stat(&tree, "/a").ephemeral_owner == 0, extended_types);
    }
}

#[test]
fn recovery_reports_a_ttl_node_that_it_deletes_as_an_ephemeral() {
    for extended_types in [false, true] {
        let options = TreeOptions {
            extended_types,
            ..OPTIONS
        };
        let mut loader = TreeLoader::new(options);
        for (path, owner) in [
            ("", EphemeralOwner::Persistent),
            ("/orphan", EphemeralOwner::Session(SessionId(2))),
            ("/ttl", EphemeralOwner::Ttl(60_000)),
        ] {
            loader.add_node(&owned_node(path, owner.to_raw())).unwrap();
        }
        let recovered = loader.finish_snapshot(Zxid(9), None).unwrap().finish();
        let lost = (!extended_types).then_some("/ttl");
        assert_eq!(recovered.deleted_ttl_path.as_deref(), lost);
        assert_eq!(recovered.tree.get("/ttl").is_some(), extended_types);
    }
}

#[test]
fn replies_keep_their_data_after_a_change_and_null_is_not_empty() {
    let mut tree = Tree::new(OPTIONS);
    apply(&mut tree, &create_txn("/node", 1));
    for len in [0, 1, 1024, 1025, 1 << 20] {
        let data: Vec<u8> = (0..=u8::MAX).cycle().take(len).collect();
        apply(&mut tree, &set_data_txn("/node", &data));
        let kept = tree.get("/node").unwrap().data_bytes();
        apply(&mut tree, &set_data_txn("/node", b"other"));
        assert_eq!(kept.as_deref(), Some(&data[..]));
    }
    let null = Txn::SetData {
        path: "/node".into(),
        data: None,
        version: 9,
    };
    apply(&mut tree, &null);
    let node = tree.get("/node").unwrap();
    assert_eq!((node.data(), node.data_bytes()), (None, None));
}

#[test]
fn a_change_counts_in_the_nearest_quota_as_soon_as_that_has_a_statistics_node() {
    let mut tree = Tree::new(OPTIONS);
    let stats = |tree: &Tree, path: &str| {
        let node = tree.get(&format!("/zookeeper/quota{path}/zookeeper_stats"));
        String::from_utf8(node.unwrap().data().unwrap().to_vec()).unwrap()
    };
    for path in ["/a", "/a/b", "/zookeeper/quota/a"] {
        apply(&mut tree, &create_txn(path, -1));
    }
    assert_eq!(tree.quotas(10).next(), None);
    apply(&mut tree, &create_txn(LIMITS_OF_A, -1));
    assert_eq!(tree.quotas(10).next(), None);
    apply(&mut tree, &create_txn(STATS_OF_A, -1));
    assert_eq!(stats(&tree, "/a"), "count=2,bytes=8");

    let limits = b"count=3,bytes=-1=;byteHardLimit=12;countHardLimit=5";
    apply(&mut tree, &set_data_txn(LIMITS_OF_A, limits));
    apply(&mut tree, &create_txn("/a/c", -1));
    apply(&mut tree, &set_data_txn("/a", b"four and some"));
    apply(&mut tree, &delete_txn("/a/b"));
    apply(&mut tree, &create_txn("/ab", -1));
    assert_eq!(stats(&tree, "/a"), "count=2,bytes=17");
    let quota = tree.quotas(10).next().unwrap();
    assert_eq!(tree.quota_limits_for("/a/not/there").unwrap().0, "/a");
    let values = |count, bytes, count_hard, bytes_hard| QuotaValues {
        count,
        bytes,
        count_hard,
        bytes_hard,
    };
    assert_eq!(quota.path, "/a");
    assert_eq!(quota.limits, values(3, -1, 5, 12));
    assert_eq!(quota.usage, values(2, 17, -1, -1));
    assert_eq!(tree.quota_limits_for("/ab"), None);
    assert_eq!(tree.quota_limits_for("/"), None);

    let odd = b";,=,bytes=7=;x=1;count=no;y;countHardLimit=9;\xff=1";
    apply(&mut tree, &set_data_txn(STATS_OF_A, odd));
    apply(&mut tree, &create_txn("/a/d", -1));
    assert_eq!(stats(&tree, "/a"), "count=0,bytes=3");
    let odd = b"z=1;y;bytes=7=;count=no,countHardLimit=9";
    apply(&mut tree, &set_data_txn(STATS_OF_A, odd));
    apply(&mut tree, &delete_txn("/a/d"));
    assert_eq!(stats(&tree, "/a"), "count=-2,bytes=3=;countHardLimit=9;z=1");
}

/// Apache's servers accept a text of any length in these nodes.
#[test]
fn a_long_quota_text_in_a_log_counts_as_empty() {
    let mut tree = tree_with(&["/a", "/zookeeper/quota/a", LIMITS_OF_A, STATS_OF_A]);
    let long = format!("count=1,bytes=1=;{}", "x=1;".repeat(100_000));
    for path in [LIMITS_OF_A, STATS_OF_A] {
        apply(&mut tree, &set_data_txn(path, long.as_bytes()));
    }
    let unlimited = QuotaValues {
        count: -1,
        bytes: -1,
        count_hard: -1,
        bytes_hard: -1,
    };
    assert_eq!(tree.quotas(10).next().unwrap().limits, unlimited);
    apply(&mut tree, &create_txn("/a/b", -1));
    let stats = tree.get(STATS_OF_A).unwrap();
    assert_eq!(stats.data(), Some(&b"count=0,bytes=3"[..]));
}

#[test]
fn quota_usage_is_counted_again_when_a_snapshot_is_loaded() {
    let mut tree = tree_with(&["/a", "/a/b", "/zookeeper/quota/a", LIMITS_OF_A, STATS_OF_A]);
    apply(&mut tree, &set_data_txn(STATS_OF_A, b"old"));
    let recovered = load_snapshot(&nodes_of(&tree)).unwrap().finish();
    let usage = recovered.tree.quotas(10).next().unwrap().usage;
    assert_eq!((usage.count, usage.bytes), (2, 8));
}

#[test]
fn a_very_deep_tree_does_not_overflow_the_stack() {
    let mut tree = Tree::new(OPTIONS);
    let mut path = String::new();
    let depth = 30_000;
    let mut loader = TreeLoader::new(OPTIONS);
    loader.add_node(&empty_node("")).unwrap();
    for _ in 0..depth {
        path.push_str("/d");
        loader.add_node(&empty_node(&path)).unwrap();
    }
    let loaded = loader.finish_snapshot(Zxid(1), None).unwrap().finish();
    assert_eq!(loaded.tree.descendant_count("/"), Some(depth));
    assert_eq!(loaded.tree.get(&path).unwrap().path(), path);
    let view = loaded.tree.view();
    drop(loaded);
    let (mut walk, mut count) = (view.nodes(), 0);
    while walk.next_node().is_some() {
        count += 1;
    }
    assert_eq!(count, depth + 1);
    let (outcome, _) = apply(&mut tree, &create_txn(&path, 1));
    assert_eq!(outcome, TxnOutcome::Error(ErrorCode::NO_NODE));
}

#[test]
fn a_snapshot_loads_in_any_order_with_parents_before_children() {
    let tree = tree_with(&["/a", "/b", "/a/x", "/b/x", "/a/x/y"]);
    let nodes = nodes_of(&tree);
    let mut by_depth = nodes.clone();
    by_depth.sort_by_key(|(path, _)| path.matches('/').count());
    let loaded = load_snapshot(&by_depth).unwrap().finish().tree;
    assert_eq!(loaded.digest(), tree.digest());
    assert_eq!(stat(&loaded, "/a/x/y"), stat(&tree, "/a/x/y"));
    for (path, _) in &nodes {
        let (seen, expected) = (loaded.descendant_count(path), tree.descendant_count(path));
        assert_eq!(seen, expected, "{path:?}");
    }

    let without = |gone: &str| -> Vec<_> {
        let nodes = nodes.iter().filter(|(path, _)| path != gone);
        nodes.cloned().collect()
    };
    let no_parent = |path: &str| RecoveryError::NoParent { path: path.into() };
    let no_root = |path: Option<&str>| RecoveryError::NoRoot {
        path: path.map(Into::into),
    };
    let error = load_snapshot(&without("/a/x")).unwrap_err();
    assert_eq!(error, no_parent("/a/x/y"));
    let error = load_snapshot(&without("")).unwrap_err();
    assert_eq!(error, no_root(Some("/zookeeper")));
    assert_eq!(load_snapshot(&[]).unwrap_err(), no_root(None));
    for odd in ["x", "/a/", "//", ""] {
        let mut nodes = nodes.clone();
        nodes.push((odd.into(), StatPersisted::default()));
        let error = load_snapshot(&nodes).unwrap_err();
        assert_eq!(error, no_parent(odd), "{odd:?}");
    }
    for twice in ["/b", "/a/x"] {
        let mut nodes = nodes.clone();
        nodes.push((twice.into(), StatPersisted::default()));
        let path = twice.into();
        let error = load_snapshot(&nodes).unwrap_err();
        assert_eq!(error, RecoveryError::Duplicate { path });
    }
}

#[test]
fn nobody_can_access_a_node_without_an_acl_until_the_log_contains_one() {
    let loader = || {
        let mut loader = TreeLoader::new(OPTIONS);
        for (path, acl) in [("", -1), ("/a", 4), ("/b", 4)] {
            let node = SnapshotNode {
                acl,
                ..empty_node(path)
            };
            loader.add_node(&node).unwrap();
        }
        loader.finish_snapshot(Zxid(1), None).unwrap()
    };
    let recovered = loader().finish();
    assert_eq!(recovered.nodes_without_acl, 2);
    let acl = recovered.tree.get("/a").unwrap().acl();
    assert!(!acl.is_empty());
    assert!(acl.iter().all(|entry| !entry.perms.intersects(Perms::ALL)));

    let mut replay = loader();
    let txn = Txn::SetAcl {
        path: "/a".into(),
        acl: [Acl::open()].into(),
        version: 1,
    };
    let record = txn_record(2, OpCode::SET_ACL, txn, None);
    replay.replay(&record).unwrap();
    assert_eq!(replay.finish().nodes_without_acl, 1);
}

#[test]
fn recovery_deletes_ephemerals_of_sessions_that_are_not_open() {
    let mut loader = TreeLoader::new(OPTIONS);
    loader.add_session(SnapshotSession {
        id: SessionId(1),
        timeout_ms: 5,
    });
    for (path, ephemeral_owner) in [("", 0), ("/mine", 1), ("/orphan", 2)] {
        loader.add_node(&owned_node(path, ephemeral_owner)).unwrap();
    }
    let recovered = loader.finish_snapshot(Zxid(9), None).unwrap().finish();
    let names: Vec<&str> = recovered.tree.get("/").unwrap().children().collect();
    assert_eq!(names, ["mine"]);
    assert_eq!(recovered.last_zxid, Zxid(9));
}

#[test]
fn a_log_with_a_gap_is_refused_unless_a_digest_proves_it_harmless() {
    let record = |zxid, txn, digest| txn_record(zxid, OpCode::CREATE, txn, digest);
    let gap = |after, seen| RecoveryError::Gap {
        after: Zxid(after),
        seen: Zxid(seen),
    };
    let lost = RecoveryError::LostTxns {
        after: Zxid(1),
        seen: Zxid(4),
    };
    let mut tree = Tree::new(OPTIONS);
    let header = |zxid| txn_header(zxid, SessionId(1), OpCode::CREATE);
    tree.apply(&header(1), &create_txn("/a", 1));
    tree.apply(&header(4), &create_txn("/b", 2));
    let right = tree.digest();
    let after_one = || {
        let mut replay = LogReplay::empty(OPTIONS);
        replay
            .replay(&record(1, create_txn("/a", 1), None))
            .unwrap();
        replay
    };
    let next = |digest| after_one().replay(&record(4, create_txn("/b", 2), digest));
    assert_eq!(next(None), Err(gap(1, 4)));
    assert_eq!(next(Some(right + 1)), Err(lost.clone()));
    assert_eq!(next(Some(right)), Ok(()));

    let accepted = |digest| {
        let mut replay = after_one();
        replay.accept_zxid_gaps();
        replay.replay(&record(4, create_txn("/b", 2), digest))?;
        Ok::<_, RecoveryError>(replay.finish())
    };
    let recovered = accepted(None).unwrap();
    assert_eq!(recovered.zxid_gaps, 1);
    assert_eq!(recovered.first_zxid_gap, Some((Zxid(1), Zxid(4))));
    assert_eq!(accepted(Some(right + 1)).unwrap_err(), lost);

    let mut replay = after_one();
    let first_of_epoch = (3 << 32) | 1;
    replay
        .replay(&record(first_of_epoch, create_txn("/b", 2), None))
        .unwrap();
    assert_eq!(replay.last_zxid(), Zxid(first_of_epoch));
    let mut replay = after_one();
    let second_of_epoch = first_of_epoch + 1;
    let refused = replay.replay(&record(second_of_epoch, create_txn("/b", 2), None));
    assert_eq!(refused, Err(gap(1, second_of_epoch)));
    let repeated = after_one().replay(&record(1, delete_txn("/a"), None));
    assert_eq!(repeated, Err(gap(1, 1)));
}

#[test]
fn recovery_reports_the_first_transaction_with_a_different_digest() {
    let refusal = || Txn::Error(ErrorCode::NO_NODE);
    let record = |zxid, digest| txn_record(zxid, OpCode::ERROR, refusal(), Some(digest));
    let right = Tree::new(OPTIONS).digest();
    let mut replay = LogReplay::empty(OPTIONS);
    for (zxid, digest) in [(1, right), (2, 0), (3, right), (4, 1)] {
        replay.replay(&record(zxid, digest)).unwrap();
    }
    let recovered = replay.finish();
    assert_eq!(recovered.digest_mismatches, 2);
    assert_eq!(recovered.first_digest_mismatch, Some(Zxid(2)));
}

#[test]
#[should_panic(expected = "applied after")]
fn applying_a_transaction_twice_panics() {
    let mut tree = Tree::new(OPTIONS);
    let header = txn_header(1, SessionId(1), OpCode::CREATE);
    tree.apply(&header, &create_txn("/a", 1));
    tree.apply(&header, &create_txn("/b", 1));
}

#[test]
fn deleting_a_node_with_children_reports_each_deletion() {
    let mut tree = Tree::new(OPTIONS);
    for path in ["/a", "/a/b", "/a/b/c"] {
        apply(&mut tree, &create_txn(path, 1));
    }
    let header = txn_header(9, SessionId(1), OpCode::DELETE);
    let applied = tree.apply(&header, &delete_txn("/a"));
    assert!(applied.had_children);
    let changed = kinds_and_paths(&applied.changes);
    let deleted = ["/a/b/c", "/a/b", "/a"].map(|path| (ZnodeChangeKind::Deleted, path));
    assert_eq!(changed, deleted);
    assert_eq!(tree.get("/").unwrap().children().count(), 1);
}

/// Servers before ZooKeeper 3.5 had no `/zookeeper/config`.
#[test]
fn a_tree_without_a_config_node_gets_one_with_the_membership() {
    let mut fresh = Tree::new(OPTIONS);
    let mut old: Vec<_> = nodes_of(&fresh);
    old.retain(|(path, _)| path != "/zookeeper/config");
    let mut tree = load_snapshot(&old).unwrap().finish().tree;
    for tree in [&mut tree, &mut fresh] {
        tree.set_config("version=7", Zxid(7), 1);
    }
    let path = "/zookeeper/config";
    assert_eq!(tree.get(path).unwrap().data(), Some(&b"version=7"[..]));
    assert_eq!(
        tree.get(path).unwrap().acl(),
        fresh.get(path).unwrap().acl()
    );
    assert_eq!(nodes_of(&tree), nodes_of(&fresh));
    assert_eq!(tree.digest(), fresh.digest());
}

#[test]
fn a_node_with_100_bytes_of_data_needs_less_than_225_bytes() {
    let mut loader = TreeLoader::new(OPTIONS);
    let nodes = 1_000_000_usize / 8;
    let data = [b'x'; 100];
    let mut path = String::new();
    for number in 0..nodes {
        if number > 0 {
            path = format!("/n{number:09}");
        }
        let data = Some(&data[..]);
        let node = SnapshotNode {
            data,
            ..empty_node(&path)
        };
        loader.add_node(&node).unwrap();
    }
    let tree = loader.finish_snapshot(Zxid(1), None).unwrap().finish().tree;
    // The name, the data and one reference count are one allocation. Allocators round it up to a
    // multiple of 16 bytes.
    let content = (10 + data.len() + size_of::<usize>()).next_multiple_of(16);
    let used = tree.nodes.allocated_bytes() + tree.child_index.allocated_bytes() + nodes * content;
    assert!(used / nodes < 225, "{} bytes a node", used / nodes);
}

fn empty_node(path: &str) -> SnapshotNode<'_> {
    SnapshotNode {
        path,
        data: None,
        acl: -1,
        stat: StatPersisted::default(),
    }
}

fn owned_node(path: &str, ephemeral_owner: i64) -> SnapshotNode<'_> {
    let mut node = empty_node(path);
    node.stat.ephemeral_owner = ephemeral_owner;
    node
}

fn nodes_of(tree: &Tree) -> Vec<(String, StatPersisted)> {
    let view = tree.view();
    let (mut walk, mut nodes) = (view.nodes(), Vec::new());
    while let Some(node) = walk.next_node() {
        nodes.push((node.path.into(), node.stat));
    }
    nodes
}

/// Loads a snapshot with these nodes. They have the same data as after [`create_txn`], but the
/// nodes of a new ensemble are empty.
fn load_snapshot(nodes: &[(String, StatPersisted)]) -> Result<LogReplay, RecoveryError> {
    let mut loader = TreeLoader::new(OPTIONS);
    for (path, stat) in nodes {
        let data = if stat.czxid == Zxid::ZERO {
            &b""[..]
        } else {
            b"data"
        };
        let (data, stat) = (Some(data), *stat);
        loader.add_node(&SnapshotNode {
            data,
            stat,
            ..empty_node(path)
        })?;
    }
    loader.finish_snapshot(Zxid(100), None)
}

/// Each change has a copy of its path, and a session can own many ephemerals with long paths.
#[test]
fn the_end_of_a_session_reports_only_the_watched_ephemerals() {
    let mut tree = Tree::new(OPTIONS);
    let session = SessionId(5);
    for path in ["/a", "/b", "/c"] {
        apply_as_session(&mut tree, session, &create_ephemeral_txn(path));
    }
    let header = txn_header(tree.last_zxid().0 + 1, session, OpCode::CLOSE_SESSION);
    let close = Txn::CloseSession { paths: None };
    let applied = tree.apply_with_watch_filter(&header, &close, &|path| path == "/b");
    let paths: Vec<_> = applied.changes.iter().map(|change| &*change.path).collect();
    assert_eq!(paths, ["/b"]);
    assert_eq!(tree.sessions_with_ephemerals().count(), 0);
}
