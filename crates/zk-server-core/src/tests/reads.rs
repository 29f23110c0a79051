//! The replies to reads.

use alloc::vec::Vec;
use alloc::{format, vec};

use zk_proto::{
    Acl, CreateMode, ErrorCode, Id, MultiResult, OpCode, Perms, Request, Response, Xid,
};

use super::standalone::{StandaloneHarness, configured_harness, decode_response, format_effect};
use super::{
    acl_entry, add_auth_request, create_ephemeral_request, create_mode_op, create_op,
    create_request, create_with_acl_request, create_with_data_request, delete_request,
    exists_request, get_children_op, get_children_request, get_children2_request, get_data_op,
    get_data_request, get_ephemerals_request, set_acl_request, strings, sync_request,
};
use crate::Effect;

#[test]
fn every_kind_of_read_shows_the_znode() {
    let (mut harness, client) = StandaloneHarness::with_client();
    harness.call_ok(&client, create_with_data_request("/a", "data"));
    harness.create_all(&client, &["/a/b", "/a/b/c"]);
    let stat = harness.server.tree().get("/a").unwrap().stat();
    let names = vec!["b".into()];
    for (request, response) in [
        (exists_request("/a", false), Response::Stat(stat)),
        (
            get_data_request("/a", false),
            Response::Data(Some("data".into()), stat),
        ),
        (
            get_children_request("/a", false),
            Response::Children(names.clone()),
        ),
        (
            get_children2_request("/a", false),
            Response::ChildrenAndStat(names, stat),
        ),
        (
            Request::GetAcl { path: "/a".into() },
            Response::Acl(vec![Acl::open()], stat),
        ),
        (
            Request::GetAllChildrenNumber { path: "/a".into() },
            Response::Number(2),
        ),
        (sync_request(), Response::Path("/".into())),
        (
            Request::WhoAmI,
            Response::Identities(vec![Id::new("ip", "127.0.0.1")]),
        ),
    ] {
        let shown = format!("{request:?}");
        assert_eq!(harness.call(&client, request), Ok(response), "{shown}");
    }
    assert_eq!(harness.log.len(), 4, "reads are not logged");
    let all = Request::GetAllChildrenNumber { path: "/".into() };
    assert_eq!(harness.call(&client, all), Ok(Response::Number(6)));
}

#[test]
fn reads_of_missing_znodes_return_an_error() {
    let (mut harness, client) = StandaloneHarness::with_client();
    for path in ["/none", "/none/", "none", "//", "/zookeeper/"] {
        for request in [
            exists_request(path, false),
            get_data_request(path, false),
            get_children_request(path, false),
            get_children2_request(path, false),
            Request::GetAcl { path: path.into() },
            Request::GetAllChildrenNumber { path: path.into() },
        ] {
            let shown = format!("{request:?}");
            let reply = harness.call(&client, request);
            assert_eq!(reply, Err(ErrorCode::NO_NODE), "{shown}");
        }
    }
    let request = exists_request("/a\0", false);
    harness.assert_error(&client, request, ErrorCode::BAD_ARGUMENTS);
    harness.assert_no_node(&client, get_data_request("/a\0", false));
}

#[test]
fn the_empty_path_reads_the_root() {
    let (mut harness, client) = StandaloneHarness::with_client();
    let reply = harness.call(&client, get_children_request("", false));
    assert_eq!(reply, Ok(Response::Children(vec!["zookeeper".into()])));
}

#[test]
fn pings_are_answered_with_their_special_xid() {
    let (mut harness, client) = StandaloneHarness::with_client();
    let (header, response) = harness.call_with_header(&client, Request::Ping);
    assert_eq!((header.xid, response), (Xid::PING, Response::Empty));
}

#[test]
fn a_multi_read_answers_each_operation() {
    let (mut harness, client) = StandaloneHarness::with_client();
    harness.call_ok(&client, create_request("/a"));
    let hidden = vec![acl_entry(Perms::WRITE, "world", "anyone")];
    harness.call_ok(&client, create_with_acl_request("/w", "", hidden));
    let data = |path: &str| get_data_op(path, true);
    let children = |path: &str| get_children_op(path, true);
    let ops = vec![data("/a"), children("/a"), data("/none"), children("/w")];
    let stat = harness.server.tree().get("/a").unwrap().stat();
    let reply = harness.call(&client, Request::MultiRead(ops));
    assert_eq!(
        reply,
        Ok(Response::Multi(vec![
            MultiResult::GetData(Some("".into()), stat),
            MultiResult::GetChildren(vec![]),
            MultiResult::Error(ErrorCode::NO_NODE),
            MultiResult::Error(ErrorCode::NO_AUTH),
        ]))
    );
    assert_eq!(harness.server.watch_summary().data_watches, 0);
}

#[test]
fn a_multi_read_is_refused_when_its_operations_or_results_are_too_many() {
    let (mut harness, client) = configured_harness(|config| {
        config.limits.multi_read_ops_max = 3;
        config.limits.multi_read_bytes_max = 200;
    });
    harness.call_ok(&client, create_with_data_request("/a", "ten bytes."));
    harness.call_ok(&client, create_request("/a/child"));
    let data = || get_data_op("/a", false);
    // The result of getData takes 91 bytes, that of getChildren 22 bytes.
    let children = || get_children_op("/a", false);
    let too_long = Some("multiRead.maxResponseBytes");
    for (ops, limit) in [
        (vec![data(), data()], None),
        (vec![children(), children()], None),
        (vec![data(), data(), children()], too_long),
        (vec![data(), data(), data()], too_long),
        (vec![data(); 4], Some("multiRead.maxOps")),
    ] {
        harness.take_effects();
        let result = harness.call(&client, Request::MultiRead(ops));
        let refusal = limit.map(|_| ErrorCode::BAD_ARGUMENTS);
        assert_eq!(result.err(), refusal, "{limit:?}");
        let reached = limit.map(|limit| format!("{} reached {limit}", client.session));
        assert_eq!(harness.take_effect_lines().into_iter().nth_back(1), reached);
    }
}

/// The server reads a long list of children in chunks. The list shows the children at the time of
/// the request, and the events of later changes follow it.
#[test]
fn a_long_list_shows_one_state_and_later_events_follow_it() {
    const CHILDREN: usize = 3_000;
    let (mut harness, client) = StandaloneHarness::with_client();
    harness.call_ok(&client, create_request("/p"));
    let names: Vec<_> = (0..CHILDREN).map(|child| format!("{child}")).collect();
    let ops = names.iter().map(|name| create_op(&format!("/p/{name}")));
    harness.call_ok(&client, Request::Multi(ops.collect()));
    harness.take_effects();
    let stat = harness.server.tree().get("/p").unwrap().stat();
    for request in [
        get_children_request("/p", true),
        get_children2_request("/p", true),
    ] {
        let (op, other) = (request.op(), harness.connect());
        harness.runs_single_turns = true;
        harness.send(&client, request);
        let early = harness.take_effects();
        assert!(early.is_empty(), "the list takes several chunks");
        // Another client writes while the list is read.
        harness.send(&other, create_request("/p/later"));
        harness.send(&other, delete_request("/p/later"));
        while harness.effects.len() < 2 {
            harness.flush();
        }
        harness.take_effects();
        harness.runs_single_turns = false;
        harness.finish_work();
        let effects = harness.take_effects().into_iter();
        let mut effects = effects.filter(|effect| !matches!(effect, Effect::Snapshot(_)));
        let Some(Effect::Reply { response, .. }) = effects.next() else {
            panic!("the reply comes first");
        };
        let (shown, with_stat) = match decode_response(op, &response) {
            Response::Children(shown) => (shown, None),
            Response::ChildrenAndStat(shown, stat) => (shown, Some(stat)),
            other => panic!("{other:?}"),
        };
        assert!(
            shown
                .iter()
                .eq(alloc::collections::BTreeSet::from_iter(&names))
        );
        assert!(with_stat.is_none_or(|shown| shown.num_children == stat.num_children));
        let events: Vec<_> = effects.map(|effect| format_effect(&effect)).collect();
        assert_eq!(events.len(), 1);
        assert!(
            events[0].starts_with("NodeChildrenChanged /p "),
            "{events:?}"
        );
    }
}

/// Even a few children may have long names. A multiRead also lists them in chunks.
#[test]
fn lists_of_long_names_are_read_in_chunks() {
    let (mut harness, client) = StandaloneHarness::with_client();
    harness.call_ok(&client, create_request("/p"));
    let names: Vec<_> = (0..5)
        .map(|child| format!("{child}{}", "x".repeat(20_000)))
        .collect();
    let ops = names.iter().map(|name| create_op(&format!("/p/{name}")));
    harness.call_ok(&client, Request::Multi(ops.collect()));
    let names: Vec<_> = names.iter().map(|name| name.as_str().into()).collect();
    harness.take_effects();
    let listed = harness.call(&client, get_children_request("/p", false));
    assert!(matches!(
        harness.take_effects().last(),
        Some(Effect::Reply {
            response: Response::Encoded(_),
            ..
        })
    ));
    assert_eq!(listed, Ok(Response::Children(names.clone())));
    let list = |path: &str| get_children_op(path, false);
    let ops = vec![list("/p"), list("/"), list("/p")];
    let top = vec!["zookeeper".into(), "p".into()];
    let results = [names.clone(), top, names].map(MultiResult::GetChildren);
    let listed = harness.call(&client, Request::MultiRead(ops));
    assert_eq!(listed, Ok(Response::Multi(results.into())));
}

#[test]
fn lists_are_bounded_in_bytes() {
    let (mut harness, client) = configured_harness(|config| config.limits.list_bytes_max = 20_000);
    harness.call_ok(&client, create_request("/p"));
    let long = "x".repeat(100);
    let names = (0..1_001).map(|child| format!("/p/{long}{child}"));
    let ops = names.map(|path| create_mode_op(&path, CreateMode::Ephemeral));
    harness.call_ok(&client, Request::Multi(ops.collect()));
    for request in [
        get_children_request("/p", false),
        get_ephemerals_request("/"),
    ] {
        harness.assert_error(&client, request, ErrorCode::BAD_ARGUMENTS);
    }
    harness.call_ok(&client, get_ephemerals_request("/none"));
}

#[test]
fn get_ephemerals_lists_only_the_ephemerals_of_the_session() {
    let (mut harness, client, other) = StandaloneHarness::with_two_clients();
    harness.call_ok(&client, create_request("/a"));
    for (owner, path) in [(&client, "/a/x"), (&client, "/ab"), (&other, "/a/y")] {
        harness.call_ok(owner, create_ephemeral_request(path));
    }
    for (prefix, paths) in [
        ("", strings(&["/a/x", "/ab"])),
        (" / ", strings(&["/a/x", "/ab"])),
        ("/a", strings(&["/a/x", "/ab"])),
        ("/a/", strings(&["/a/x"])),
        ("/b", strings(&[])),
    ] {
        let request = get_ephemerals_request(prefix);
        let reply = harness.call(&client, request);
        assert_eq!(reply, Ok(Response::Ephemerals(paths)), "{prefix:?}");
    }
}

#[test]
fn only_clients_with_admin_permission_see_password_hashes() {
    let (mut harness, owner, reader) = StandaloneHarness::with_two_clients();
    harness.call_ok(&owner, add_auth_request("u:p"));
    harness.call_ok(&owner, create_request("/a"));
    let acl = vec![
        acl_entry(Perms::ALL, "auth", ""),
        acl_entry(Perms::READ, "world", "anyone"),
    ];
    harness.call_ok(&owner, set_acl_request("/a", acl));
    let mut digests = |client| match harness.call(client, Request::GetAcl { path: "/a".into() }) {
        Ok(Response::Acl(acl, _)) => acl[0].id.id.clone(),
        other => panic!("{other:?}"),
    };
    assert_eq!(digests(&reader), "u:x");
    assert!(digests(&owner).starts_with("u:") && digests(&owner).len() > 20);
}

#[test]
fn every_reply_header_contains_the_newest_applied_zxid() {
    let (mut harness, client) = StandaloneHarness::with_client();
    harness.call_ok(&client, create_request("/a"));
    let reads: Vec<_> = [
        exists_request("/a", false),
        exists_request("/b", false),
        sync_request(),
    ]
    .into_iter()
    .map(|request| harness.call_with_header(&client, request).0.zxid)
    .collect();
    assert_eq!(reads, [harness.server.last_zxid(); 3]);
}

#[test]
fn operations_that_no_client_may_send_close_the_connection() {
    for op in [
        OpCode::NOTIFICATION,
        OpCode::CHECK,
        OpCode::DELETE_CONTAINER,
        OpCode::CREATE_SESSION,
        OpCode::ERROR,
        OpCode(10),
        OpCode(999),
    ] {
        let (mut harness, client) = StandaloneHarness::with_client();
        let xid = harness.send(&client, Request::Unsupported(op));
        let reply = format!("reply 1 x{} z-1 UNIMPLEMENTED", xid.0);
        harness.assert_effects(&[&reply, &format!("close 1 Unsupported({op:?})")]);
        assert_eq!(harness.log.len(), 1);
    }
}
