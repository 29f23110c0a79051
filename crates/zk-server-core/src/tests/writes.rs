//! The effects of writes, and the reasons to refuse them.

use alloc::string::String;
use alloc::vec::Vec;
use alloc::{format, vec};

use bytes::Bytes;
use zk_proto::{
    Acl, Create, CreateMode, ErrorCode, MultiOp, MultiResult, OpCode, Perms, Request, Response,
    Stat, TTL_MS_MAX, Txn, Xid, Zxid,
};

use super::standalone::{StandaloneClient, StandaloneHarness, configured_harness};
use super::{
    acl_entry, add_auth_request, check_op, create_ephemeral_request, create_mode_op,
    create_mode_request, create_op, create_request, create_sequential_request, create_ttl_request,
    create_with_acl_request, create_with_data_request, create_with_op_code, delete_op,
    delete_request, delete_version_request, exists_request, get_data_request, reconfig_request,
    set_acl_request, set_data_op, set_data_request,
};
use crate::CoreConfig;

const BAD_ARGUMENTS: ErrorCode = ErrorCode::BAD_ARGUMENTS;

fn stat(harness: &StandaloneHarness, path: &str) -> Stat {
    harness.server.tree().get(path).unwrap().stat()
}

impl StandaloneHarness {
    /// Checks that each write fails with its code, and is logged as an error.
    fn assert_refused(
        &mut self,
        client: &StandaloneClient,
        cases: impl IntoIterator<Item = (Request, ErrorCode)>,
    ) {
        for (request, code) in cases {
            let before = self.log.len();
            let digest = self.server.tree().digest();
            let shown = format!("{request:?}");
            assert_eq!(self.call(client, request), Err(code), "{shown}");
            assert_eq!(self.log.len(), before + 1, "a refusal takes a zxid");
            assert_eq!(self.log[before].txn, Txn::Error(code));
            assert_eq!(self.log[before].header.op, OpCode::ERROR);
            let after = self.server.tree().digest();
            assert_eq!(after, digest, "a refused write changes nothing");
            assert!(self.server.is_idle(), "{shown}");
        }
    }
}

fn clear_data_request(path: &str, version: i32) -> Request {
    Request::SetData {
        path: path.into(),
        data: None,
        version,
    }
}

fn with_extended_types() -> (StandaloneHarness, StandaloneClient) {
    configured_harness(|config| config.extended_types = true)
}

#[test]
fn create_returns_the_path_and_create2_also_the_stat() {
    let (mut harness, client) = StandaloneHarness::with_client();
    let reply = harness.call(&client, create_request("/a"));
    assert_eq!(reply, Ok(Response::Path("/a".into())));
    let create2 = create_with_op_code(OpCode::CREATE2, "/b", CreateMode::Persistent);
    let Ok(Response::PathAndStat(path, returned)) = harness.call(&client, Request::Create(create2))
    else {
        panic!("create2 returns the path and the Stat");
    };
    assert_eq!((path.as_str(), returned), ("/b", stat(&harness, "/b")));
    let fields = (returned.czxid, returned.pzxid, returned.version);
    assert_eq!(fields, (Zxid(3), Zxid(3), 0));
    assert_eq!(returned.ctime, harness.now.wall_ms);
}

#[test]
fn a_sequential_name_ends_with_the_parents_counter() {
    let (mut harness, client) = StandaloneHarness::with_client();
    harness.call_ok(&client, create_request("/q"));
    let next = |harness: &mut StandaloneHarness, path, mode| {
        let Ok(Response::Path(path)) = harness.call(&client, create_mode_request(path, mode))
        else {
            panic!("create returns the path");
        };
        path
    };
    let mode = CreateMode::PersistentSequential;
    assert_eq!(next(&mut harness, "/q/n-", mode), "/q/n-0000000000");
    let mode = CreateMode::EphemeralSequential;
    assert_eq!(next(&mut harness, "/q/", mode), "/q/0000000001");
    harness.call_ok(&client, delete_request("/q/n-0000000000"));
    assert_eq!(next(&mut harness, "/q/n-", mode), "/q/n-0000000002");
    let owner = stat(&harness, "/q/0000000001").ephemeral_owner;
    assert_eq!(owner, client.session.0);
}

#[test]
fn pipelined_sequential_names_differ() {
    let (mut harness, client) = StandaloneHarness::with_client();
    for _ in 0..3 {
        harness.send(&client, create_sequential_request("/n"));
    }
    harness.flush();
    for path in ["/n0000000000", "/n0000000001", "/n0000000002"] {
        assert!(harness.has_node(path), "{path}");
    }
}

#[test]
fn only_the_operation_create_container_makes_a_container() {
    let (mut harness, client) = StandaloneHarness::with_client();
    for (op, mode, path, is_container) in [
        (OpCode::CREATE_CONTAINER, CreateMode::Container, "/c", true),
        (OpCode::CREATE_CONTAINER, CreateMode::Persistent, "/d", true),
        (OpCode::CREATE_CONTAINER, CreateMode::Ephemeral, "/e", true),
        (OpCode::CREATE, CreateMode::Container, "/f", false),
    ] {
        let create = create_with_op_code(op, path, mode);
        let made = harness.call(&client, Request::Create(create));
        let has_stat = matches!(made, Ok(Response::PathAndStat(..)));
        assert_eq!(has_stat, is_container, "{path}");
        let txn = &harness.log.last().unwrap().txn;
        assert_eq!(matches!(txn, Txn::CreateContainer { .. }), is_container);
        assert_eq!(stat(&harness, path).ephemeral_owner, 0);
    }
    assert_eq!(harness.server.tree().containers().count(), 3);
}

#[test]
fn within_a_multi_the_flags_can_also_make_a_container() {
    let (mut harness, client) = with_extended_types();
    let ops = [
        (OpCode::CREATE, "/a", CreateMode::Container),
        (OpCode::CREATE2, "/b", CreateMode::Container),
        (OpCode::CREATE_TTL, "/c", CreateMode::Container),
        (OpCode::CREATE_TTL, "/d", CreateMode::Persistent),
    ];
    let ops = ops.map(|(op, path, mode)| MultiOp::Create(create_with_op_code(op, path, mode)));
    harness.call_ok(&client, Request::Multi(ops.into()));
    let containers = harness.server.tree().containers();
    assert_eq!(containers.count(), 3);
    assert_eq!(stat(&harness, "/d").ephemeral_owner, 0);
}

#[test]
fn a_time_to_live_needs_extended_types_and_has_limits() {
    let mode = CreateMode::PersistentWithTtl;
    let (mut harness, client) = StandaloneHarness::with_client();
    let cases = [
        (
            create_ttl_request("/t", mode, 1_000),
            ErrorCode::UNIMPLEMENTED,
        ),
        (create_mode_request("/t", mode), ErrorCode::UNIMPLEMENTED),
        (
            create_ttl_request("/t", CreateMode::Persistent, 1),
            BAD_ARGUMENTS,
        ),
    ];
    harness.assert_refused(&client, cases);
    let (mut harness, client) = with_extended_types();
    let cases = [
        (create_ttl_request("/t", mode, 0), BAD_ARGUMENTS),
        (create_ttl_request("/t", mode, -1), BAD_ARGUMENTS),
        (
            create_ttl_request("/t", mode, TTL_MS_MAX + 1),
            BAD_ARGUMENTS,
        ),
        (
            create_ttl_request("/t", CreateMode::Persistent, -1),
            BAD_ARGUMENTS,
        ),
        (create_mode_request("/t", mode), BAD_ARGUMENTS),
    ];
    harness.assert_refused(&client, cases);
    harness.call_ok(&client, create_ttl_request("/t", mode, TTL_MS_MAX));
    let mode = CreateMode::PersistentSequentialWithTtl;
    let made = harness.call(&client, create_ttl_request("/s", mode, 1));
    assert!(matches!(made, Ok(Response::PathAndStat(path, _)) if path == "/s0000000001"));
}

#[test]
fn creations_are_refused_in_apaches_order() {
    let (mut harness, client) = StandaloneHarness::with_client();
    harness.call_ok(&client, create_request("/a"));
    harness.call_ok(&client, create_ephemeral_request("/e"));
    let read_only = vec![acl_entry(Perms::READ, "world", "anyone")];
    harness.call_ok(&client, create_with_acl_request("/ro", "", read_only));
    let flags = |flags| {
        Request::Create(Create {
            flags,
            acl: vec![],
            ..create_with_op_code(OpCode::CREATE, "no slash", CreateMode::Persistent)
        })
    };
    let cases = [
        (flags(7), BAD_ARGUMENTS),
        (flags(-1), BAD_ARGUMENTS),
        (flags(0), BAD_ARGUMENTS),
        (create_request("/a\0/b"), BAD_ARGUMENTS),
        (
            create_with_acl_request("/none/b", "", vec![]),
            ErrorCode::INVALID_ACL,
        ),
        (create_request("/none/b"), ErrorCode::NO_NODE),
        (create_request("none/b"), ErrorCode::NO_NODE),
        (create_request("/none/"), ErrorCode::NO_NODE),
        (create_request("/ro/.."), ErrorCode::NO_AUTH),
        (create_request("/a/"), BAD_ARGUMENTS),
        (create_request("/a/."), BAD_ARGUMENTS),
        (create_request("/a/\u{1}"), BAD_ARGUMENTS),
        (create_request("//a"), BAD_ARGUMENTS),
        (create_request("/"), ErrorCode::NODE_EXISTS),
        (create_request("/a"), ErrorCode::NODE_EXISTS),
        (
            create_request("/e/child"),
            ErrorCode::NO_CHILDREN_FOR_EPHEMERALS,
        ),
        (create_request(""), BAD_ARGUMENTS),
    ];
    harness.assert_refused(&client, cases);
    harness.call_ok(&client, create_request("/zookeeper/mine"));
}

#[test]
fn paths_are_limited_in_length_and_depth() {
    let (mut harness, client) = configured_harness(|config| {
        config.limits.path_bytes_max = 8;
        config.limits.path_depth_max = 2;
    });
    harness.create_all(&client, &["/a", "/a/b", "/1234567"]);
    let cases = [
        (create_request("/a/b/c"), BAD_ARGUMENTS),
        (create_request("/12345678"), BAD_ARGUMENTS),
    ];
    harness.assert_refused(&client, cases);
}

#[test]
fn a_transaction_that_is_too_long_for_the_log_is_refused() {
    let (mut harness, client) = configured_harness(|config| config.limits.txn_bytes_max = 200);
    let data = |length| {
        let data = "x".repeat(length);
        create_with_data_request("/a", &data)
    };
    let cases = [
        (data(200), ErrorCode::MARSHALLING_ERROR),
        (
            Request::Multi(["/a", "/b", "/c", "/d"].map(create_op).into()),
            ErrorCode::MARSHALLING_ERROR,
        ),
    ];
    harness.assert_refused(&client, cases);
    harness.call_ok(&client, data(100));
}

#[test]
fn a_multi_is_refused_at_the_operation_that_makes_it_too_long() {
    let (mut harness, client) =
        configured_harness(|config| config.limits.auth_acl_bytes_max = usize::MAX);
    for user in ["a", "b"] {
        let proof = format!("{}:p", user.repeat(4_000));
        harness.call_ok(&client, add_auth_request(&proof));
    }
    // The server replaces each `auth` entry by the client's identities. So 16 bytes become 8 KiB.
    let acl: Vec<Acl> = (1..=8)
        .map(|perms| acl_entry(Perms(perms), "auth", ""))
        .collect();
    let create = |number| {
        let path = format!("/{number}");
        MultiOp::Create(Create {
            acl: acl.clone(),
            ..create_with_op_code(OpCode::CREATE, &path, CreateMode::Persistent)
        })
    };
    // The last operation would fail with another error, but the server never reaches it.
    let ops = (0..100).map(create).chain([delete_op("/missing")]);
    harness.take_effects();
    let request = Request::Multi(ops.collect());
    harness.assert_error(&client, request, ErrorCode::MARSHALLING_ERROR);
    let warning = format!("{} reached jute.maxbuffer.extrasize", client.session);
    assert!(harness.take_effect_lines().contains(&warning));
    assert!(!harness.has_node("/0"));
    assert!(harness.server.is_idle());
}

#[test]
fn the_ephemerals_of_a_session_are_limited_by_the_bytes_of_their_paths() {
    let (mut harness, client) = configured_harness(|config| config.limits.ephemeral_bytes_max = 8);
    harness.call_ok(&client, create_ephemeral_request("/abc"));
    harness.send(&client, create_ephemeral_request("/ab"));
    let request = create_ephemeral_request("/d");
    harness.assert_error(&client, request, ErrorCode::QUOTA_EXCEEDED);
    harness.call_ok(&client, create_request("/persistent"));
    harness.call_ok(&client, delete_request("/ab"));
    harness.call_ok(&client, create_ephemeral_request("/d"));
    let other = harness.connect();
    harness.call_ok(&other, create_ephemeral_request("/other"));
}

#[test]
fn close_session_lists_the_ephemerals_unless_the_list_is_too_long() {
    let mut harness =
        StandaloneHarness::with_config_change(|config| config.limits.txn_bytes_max = 100);
    for (count, is_named) in [(3, true), (8, true), (9, false)] {
        let client = harness.connect();
        for number in 0..count {
            let path = format!("/{number}");
            harness.call_ok(&client, create_ephemeral_request(&path));
        }
        harness.call_ok(&client, Request::CloseSession);
        let Txn::CloseSession { paths } = &harness.log.last().unwrap().txn else {
            panic!("the session ends last");
        };
        assert_eq!(paths.is_some(), is_named);
        // If there is no list of paths, Apache's server reads the digest as one.
        assert_eq!(harness.log.last().unwrap().digest.is_some(), is_named);
        assert!(!harness.has_node("/0"));
        assert!(harness.recover().tree.get("/2").is_none());
    }
}

#[test]
fn deletions_are_refused_in_apaches_order() {
    let (mut harness, client) = StandaloneHarness::with_client();
    harness.create_all(&client, &["/a", "/a/b", "/a/b/c", "/p"]);
    let locked = vec![acl_entry(Perms::READ | Perms::CREATE, "world", "anyone")];
    harness.call_ok(&client, create_with_acl_request("/l", "", locked));
    harness.call_ok(&client, create_request("/l/x"));
    let cases = [
        (delete_request("/"), BAD_ARGUMENTS),
        (delete_request("/zookeeper"), BAD_ARGUMENTS),
        (delete_request("/zookeeper/quota"), BAD_ARGUMENTS),
        (delete_request("/zookeeper/config"), BAD_ARGUMENTS),
        (delete_request("none"), BAD_ARGUMENTS),
        (delete_request("/a\0"), BAD_ARGUMENTS),
        (delete_request("/none/x"), ErrorCode::NO_NODE),
        (delete_request("/none"), ErrorCode::NO_NODE),
        (delete_request("/a/"), ErrorCode::NO_NODE),
        (delete_request("/l/x"), ErrorCode::NO_AUTH),
        (delete_request("/l/none"), ErrorCode::NO_AUTH),
        (delete_version_request("/a/b", 1), ErrorCode::BAD_VERSION),
        (delete_version_request("/a/b", 0), ErrorCode::NOT_EMPTY),
    ];
    harness.assert_refused(&client, cases);
    let reply = harness.call(&client, delete_version_request("/a/b/c", 0));
    assert_eq!(reply, Ok(Response::Empty));
    let parent = stat(&harness, "/a/b");
    assert_eq!((parent.num_children, parent.cversion), (0, 2));
    assert_eq!(parent.pzxid, harness.server.last_zxid());
}

#[test]
fn set_data_raises_the_version_and_checks_it() {
    let (mut harness, client) = StandaloneHarness::with_client();
    harness.call_ok(&client, create_request("/a"));
    let secret = vec![acl_entry(Perms::READ, "world", "anyone")];
    harness.call_ok(&client, create_with_acl_request("/ro", "", secret));
    let returned = harness.call_ok(&client, clear_data_request("/a", 0));
    assert_eq!(returned, Response::Stat(stat(&harness, "/a")));
    assert_eq!(stat(&harness, "/a").version, 1);
    let reply = harness.call(&client, get_data_request("/a", false));
    assert_eq!(reply, Ok(Response::Data(None, stat(&harness, "/a"))));
    let cases = [
        (clear_data_request("/a", 0), ErrorCode::BAD_VERSION),
        (clear_data_request("/none", 0), ErrorCode::NO_NODE),
        (clear_data_request("/a/", 0), BAD_ARGUMENTS),
        (clear_data_request("none", 0), BAD_ARGUMENTS),
        (clear_data_request("/ro", 7), ErrorCode::NO_AUTH),
        (
            clear_data_request("/zookeeper/config", -1),
            ErrorCode::NO_AUTH,
        ),
    ];
    harness.assert_refused(&client, cases);
}

#[test]
fn set_acl_raises_only_the_acl_version() {
    let (mut harness, client) = StandaloneHarness::with_client();
    harness.call_ok(&client, create_request("/a"));
    let before = stat(&harness, "/a");
    let acl = |path: &str, version, acl| Request::SetAcl {
        path: path.into(),
        acl,
        version,
    };
    let all_but_admin = vec![acl_entry(Perms(15), "world", "anyone")];
    let returned = harness.call_ok(&client, acl("/a", 0, all_but_admin));
    let after = Stat {
        aversion: 1,
        ..before
    };
    assert_eq!(returned, Response::Stat(after));
    let cases = [
        (set_acl_request("/a/", vec![]), BAD_ARGUMENTS),
        (set_acl_request("/none", vec![]), ErrorCode::INVALID_ACL),
        (
            set_acl_request("/none", vec![Acl::open()]),
            ErrorCode::NO_NODE,
        ),
        (acl("/a", 0, vec![Acl::open()]), ErrorCode::NO_AUTH),
    ];
    harness.assert_refused(&client, cases);
    harness.call_ok(&client, create_request("/b"));
    let wrong = acl("/b", 3, vec![Acl::open()]);
    harness.assert_refused(&client, [(wrong, ErrorCode::BAD_VERSION)]);
}

#[test]
fn a_standalone_server_refuses_a_reconfig() {
    for (reconfig_enabled, code) in [
        (false, ErrorCode::RECONFIG_DISABLED),
        (true, ErrorCode::UNIMPLEMENTED),
    ] {
        let (mut harness, client) =
            configured_harness(|config| config.reconfig_enabled = reconfig_enabled);
        harness.assert_refused(&client, [(reconfig_request(None, None), code)]);
        harness.call_ok(&client, Request::Ping);
    }
}

#[test]
fn a_malformed_write_takes_no_zxid() {
    let (mut harness, client) = StandaloneHarness::with_client();
    for op in [OpCode::CREATE, OpCode::MULTI, OpCode::SET_ACL] {
        harness.send_malformed(&client, op);
    }
    assert_eq!(harness.log.len(), 1);
    harness.assert_effects(&[
        "reply 1 x1 z1 MARSHALLINGERROR",
        "reply 1 x2 z1 MARSHALLINGERROR",
        "reply 1 x3 z1 MARSHALLINGERROR",
    ]);
}

#[test]
fn a_write_sees_the_pending_writes_before_it() {
    let (mut harness, client) = StandaloneHarness::with_client();
    let mut expected = Vec::new();
    for (request, text) in [
        (create_request("/a"), "OK"),
        (create_request("/a"), "NODEEXISTS"),
        (create_request("/a/b"), "OK"),
        (delete_request("/a"), "NOTEMPTY"),
        (delete_request("/a/b"), "OK"),
        (set_data_request("/a", "x"), "OK"),
        (delete_version_request("/a", 0), "BADVERSION"),
        (delete_request("/a"), "OK"),
        (set_data_request("/a", "x"), "NONODE"),
        (create_request("/a"), "OK"),
        (
            set_acl_request("/a", vec![acl_entry(Perms::ADMIN, "world", "anyone")]),
            "OK",
        ),
        (set_data_request("/a", "x"), "NOAUTH"),
    ] {
        let Xid(xid) = harness.send(&client, request);
        expected.push(format!("reply 1 x{xid} z{} {text}", harness.log.len()));
    }
    harness.flush();
    assert_eq!(harness.take_effect_lines(), expected);
    assert!(harness.server.is_idle());
}

#[test]
fn a_multi_is_one_transaction_and_answers_each_operation() {
    let (mut harness, client) = with_extended_types();
    let create2 = |op, path, mode| MultiOp::Create(create_with_op_code(op, path, mode));
    let ops = vec![
        create_op("/m"),
        create2(OpCode::CREATE2, "/m/two", CreateMode::Persistent),
        create2(OpCode::CREATE_CONTAINER, "/m/c", CreateMode::Container),
        MultiOp::Create(Create {
            ttl_ms: 5,
            ..create_with_op_code(OpCode::CREATE_TTL, "/m/t", CreateMode::PersistentWithTtl)
        }),
        create2(OpCode::CREATE, "/m/s", CreateMode::PersistentSequential),
        check_op("/m", 0),
        set_data_op("/m", 0),
        check_op("/m", 1),
        delete_op("/m/two"),
    ];
    let Ok(Response::Multi(results)) = harness.call(&client, Request::Multi(ops)) else {
        panic!("a multi has a result for each operation");
    };
    let zxid = harness.server.last_zxid();
    assert_eq!(zxid, Zxid(2));
    let kinds: Vec<String> = results
        .iter()
        .map(|result| match result {
            MultiResult::Create(path) => format!("create {path}"),
            MultiResult::Create2(path, stat) => {
                assert_eq!(stat.czxid, zxid);
                format!("create2 {path}")
            }
            MultiResult::SetData(stat) => format!("set {}", stat.version),
            other => format!("{other:?}"),
        })
        .collect();
    let expected = [
        "create /m",
        "create2 /m/two",
        "create2 /m/c",
        "create2 /m/t",
        "create /m/s0000000003",
        "Check",
        "set 1",
        "Check",
        "Delete",
    ];
    assert_eq!(kinds, expected);
}

#[test]
fn an_empty_multi_succeeds_and_takes_a_zxid() {
    let (mut harness, client) = StandaloneHarness::with_client();
    let reply = harness.call(&client, Request::Multi(vec![]));
    assert_eq!(reply, Ok(Response::Multi(vec![])));
    assert_eq!(harness.server.last_zxid(), Zxid(2));
}

#[test]
fn a_failed_multi_changes_nothing_and_reports_the_failed_operation() {
    let (mut harness, client) = StandaloneHarness::with_client();
    harness.call_ok(&client, create_request("/a"));
    let digest = harness.server.tree().digest();
    let ops = vec![
        create_op("/a/b"),
        set_data_op("/a", 0),
        delete_op("/none"),
        create_op("/c"),
    ];
    let results = harness.call(&client, Request::Multi(ops));
    let codes = [
        ErrorCode::OK,
        ErrorCode::OK,
        ErrorCode::NO_NODE,
        ErrorCode::RUNTIME_INCONSISTENCY,
    ];
    let expected = Ok(Response::Multi(codes.map(MultiResult::Error).into()));
    assert_eq!(results, expected);
    let record = harness.log.last().unwrap();
    assert_eq!(record.header.op, OpCode::MULTI);
    let Txn::Multi(parts) = &record.txn else {
        panic!("{record:?}");
    };
    let ops: Vec<OpCode> = parts.iter().map(|part| part.0).collect();
    let expected = [
        OpCode::CREATE,
        OpCode::SET_DATA,
        OpCode::ERROR,
        OpCode::ERROR,
    ];
    assert_eq!(ops, expected);
    assert_eq!(harness.server.tree().digest(), digest);
    assert_eq!(record.digest.unwrap().tree_digest, digest);
}

#[test]
fn later_requests_do_not_see_the_changes_of_a_failed_multi() {
    let (mut harness, client) = StandaloneHarness::with_client();
    harness.call_ok(&client, create_request("/q"));
    harness.send(&client, create_sequential_request("/q/n"));
    harness.send(&client, set_data_request("/q", "kept"));
    let sequential = || create_mode_op("/q/n", CreateMode::PersistentSequential);
    let ops = vec![
        sequential(),
        sequential(),
        set_data_op("/q", 1),
        delete_op("/q/n0000000000"),
        delete_op("/none"),
    ];
    harness.send(&client, Request::Multi(ops));
    let set = clear_data_request("/q", 1);
    harness.call_ok(&client, set);
    let next = harness.call(&client, create_sequential_request("/q/n"));
    assert_eq!(next, Ok(Response::Path("/q/n0000000001".into())));
    harness.call_ok(&client, exists_request("/q/n0000000000", false));
    assert!(harness.server.is_idle());
}

#[test]
fn each_operation_of_a_multi_can_fail_with_its_own_error() {
    let (mut harness, client) = StandaloneHarness::with_client();
    let secret = vec![acl_entry(Perms::WRITE, "world", "anyone")];
    harness.call_ok(&client, create_with_acl_request("/w", "", secret));
    let with_ttl = create_with_op_code(OpCode::CREATE_TTL, "/t", CreateMode::PersistentWithTtl);
    for (op, code) in [
        (check_op("/none", -1), ErrorCode::NO_NODE),
        (check_op("/", 5), ErrorCode::BAD_VERSION),
        (check_op("none", 0), BAD_ARGUMENTS),
        (check_op("/w", -1), ErrorCode::NO_AUTH),
        (create_op("/w"), ErrorCode::NODE_EXISTS),
        (delete_op("/zookeeper"), BAD_ARGUMENTS),
        (set_data_op("/w", 9), ErrorCode::BAD_VERSION),
        (MultiOp::Create(with_ttl), ErrorCode::UNIMPLEMENTED),
    ] {
        let reply = harness.call(&client, Request::Multi(vec![op]));
        assert_eq!(reply, Ok(Response::Multi(vec![MultiResult::Error(code)])));
    }
}

#[test]
fn transactions_contain_a_digest_only_if_configured() {
    for digest in [true, false] {
        let (mut harness, client) = configured_harness(|config| config.digest = digest);
        harness.call_ok(&client, create_request("/a"));
        harness.call_ok(&client, set_data_request("/a", "x"));
        assert!(harness.log.iter().all(|txn| txn.digest.is_some() == digest));
        let recovered = harness.recover();
        assert_eq!(recovered.digest_mismatches, 0);
        assert_eq!(recovered.tree.digest(), harness.server.tree().digest());
    }
}

#[test]
fn the_digest_is_kept_every_128_transactions() {
    let (mut harness, client) = StandaloneHarness::with_client();
    for _ in 0..300 {
        harness.call_ok(&client, create_sequential_request("/n"));
    }
    let digests = harness.server.digest_history();
    let kept: Vec<i64> = digests.map(|digest| digest.zxid.0).collect();
    assert_eq!(kept, [128, 256]);
}

#[test]
fn the_counter_of_sequential_names_stops_at_its_maximum() {
    let config = CoreConfig::default();
    let mut log = {
        let mut harness = StandaloneHarness::with_config(config.clone());
        let client = harness.connect();
        harness.create_all(&client, &["/q", "/q/first"]);
        harness.log
    };
    // A log of another server may contain any value of the counter.
    let last = log.last_mut().unwrap();
    let Txn::Create(made) = &mut last.txn else {
        panic!("{last:?}");
    };
    made.parent_cversion = i32::MAX;
    last.digest = None;
    let mut harness = StandaloneHarness::from_recovered(
        config.clone(),
        super::standalone::recover(&config, &log),
    );
    let client = harness.connect();
    let mode = CreateMode::PersistentSequential;
    let reply = harness.call(&client, create_mode_request("/q/n", mode));
    assert_eq!(reply, Ok(Response::Path("/q/n2147483647".into())));
    let request = create_mode_request("/q/n", mode);
    harness.assert_error(&client, request, ErrorCode::NODE_EXISTS);
}

#[test]
fn large_data_is_kept_whole() {
    let (mut harness, client) = StandaloneHarness::with_client();
    let data = Bytes::from(vec![7; 1 << 20]);
    harness.call_ok(&client, create_request("/a"));
    let set = Request::SetData {
        path: "/a".into(),
        data: Some(data.clone()),
        version: -1,
    };
    harness.call_ok(&client, set);
    let Ok(Response::Data(Some(read), _)) = harness.call(&client, get_data_request("/a", false))
    else {
        panic!("the data is there");
    };
    assert_eq!(read, data);
}
