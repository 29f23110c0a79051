//! Watch events: which clients receive them, and in which order with replies.

use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;

use zk_proto::{
    Acl, AddWatch, AddWatchMode, CreateMode, ErrorCode, MultiOp, OpCode, Perms, Request, Response,
    SetWatches, WatcherType, Zxid,
};

use super::standalone::{StandaloneClient, StandaloneHarness, connect_request};
use super::{
    acl_entry, add_auth_request, add_watch_request, check_op, check_watches_request,
    create_ephemeral_request, create_op, create_request, create_with_acl_request,
    create_with_op_code, delete_op, delete_request, exists_request, get_children_op,
    get_children_request, get_data_request, get_ephemerals_request, remove_watches_request,
    set_acl_request, set_data_op, set_data_request, strings,
};
use crate::{Effect, WatchSummary};

fn persistent_watch_request(path: &str) -> Request {
    add_watch_request(path, AddWatchMode::Persistent)
}

fn recursive_watch_request(path: &str) -> Request {
    add_watch_request(path, AddWatchMode::PersistentRecursive)
}

impl StandaloneHarness {
    /// The effects of a write by another client, without its reply.
    fn events_of_write(&mut self, writer: &StandaloneClient, request: Request) -> Vec<String> {
        self.take_effects();
        self.call_ok(writer, request);
        let mut lines = self.take_effect_lines();
        lines.retain(|line| !line.starts_with("reply"));
        lines
    }

    fn resend_watches(&mut self, client: &StandaloneClient, watches: SetWatches) -> Vec<String> {
        self.take_effects();
        self.call_ok(client, Request::SetWatches(watches));
        let mut lines = self.take_effect_lines();
        let reply = lines.pop().unwrap();
        assert!(reply.starts_with("reply"), "the reply comes last: {reply}");
        lines
    }

    #[track_caller]
    fn assert_events(&mut self, writer: &StandaloneClient, request: Request, expected: &[&str]) {
        assert_eq!(self.events_of_write(writer, request), expected);
    }
}

#[test]
fn an_event_comes_before_the_reply_that_shows_the_change() {
    let (mut harness, client) = StandaloneHarness::with_client();
    harness.assert_no_node(&client, exists_request("/a", true));
    harness.call_ok(&client, get_children_request("/", true));
    harness.take_effects();
    harness.send(&client, create_request("/a"));
    harness.send(&client, get_data_request("/a", false));
    harness.flush();
    harness.assert_effects(&[
        "NodeCreated /a z2 to [1]",
        "NodeChildrenChanged / z2 to [1]",
        "reply 1 x3 z2 OK",
        "reply 1 x4 z2 OK",
    ]);
}

#[test]
fn each_watch_reports_its_own_kind_of_change_once() {
    let (mut harness, watcher, writer) = StandaloneHarness::with_two_clients();
    harness.call_ok(&writer, create_request("/a"));
    harness.call_ok(&watcher, get_data_request("/a", true));
    harness.call_ok(&watcher, get_children_request("/a", true));
    let open = vec![Acl::open()];
    harness.assert_events(&writer, set_acl_request("/a", open), &[]);
    let event = "NodeDataChanged /a z5 to [1]";
    harness.assert_events(&writer, set_data_request("/a", "x"), &[event]);
    harness.assert_events(&writer, set_data_request("/a", "y"), &[]);
    let event = "NodeChildrenChanged /a z7 to [1]";
    harness.assert_events(&writer, create_request("/a/b"), &[event]);
    harness.assert_events(&writer, delete_request("/a/b"), &[]);
    assert_eq!(harness.server.counters().events, [0, 0, 1, 1]);
}

#[test]
fn a_client_that_watches_data_and_children_receives_one_event_for_a_deletion() {
    let (mut harness, watcher, writer) = StandaloneHarness::with_two_clients();
    harness.call_ok(&writer, create_request("/a"));
    harness.call_ok(&watcher, get_data_request("/a", true));
    harness.call_ok(&watcher, get_children_request("/a", true));
    harness.call_ok(&writer, get_children_request("/a", true));
    harness.call_ok(&writer, get_children_request("/", true));
    let events = [
        "NodeDeleted /a z4 to [1]",
        "NodeDeleted /a z4 to [2]",
        "NodeChildrenChanged / z4 to [2]",
    ];
    harness.assert_events(&writer, delete_request("/a"), &events);
    assert_eq!(harness.server.watch_summary(), WatchSummary::default());
}

#[test]
fn failed_reads_set_no_watch_except_exists_of_a_missing_znode() {
    let (mut harness, watcher, _) = StandaloneHarness::with_two_clients();
    harness.assert_no_node(&watcher, get_data_request("/a", true));
    harness.assert_no_node(&watcher, get_children_request("/a", true));
    assert_eq!(harness.server.watch_summary(), WatchSummary::default());
    harness.assert_no_node(&watcher, exists_request("/a", true));
    assert_eq!(harness.server.watch_summary().data_watches, 1);
}

#[test]
fn persistent_watches_stay_and_coexist_with_one_shot_ones() {
    let (mut harness, watcher, writer) = StandaloneHarness::with_two_clients();
    let reply = harness.call(&watcher, persistent_watch_request("/a"));
    assert_eq!(reply, Ok(Response::Code(ErrorCode::OK)));
    harness.call_ok(&watcher, recursive_watch_request("/a"));
    harness.assert_no_node(&watcher, exists_request("/a", true));
    let event = "NodeCreated /a z3 to [1]";
    harness.assert_events(&writer, create_request("/a"), &[event]);
    let event = "NodeDataChanged /a z4 to [1]";
    harness.assert_events(&writer, set_data_request("/a", "x"), &[event]);
    let events = [
        "NodeCreated /a/b z5 to [1]",
        "NodeChildrenChanged /a z5 to [1]",
    ];
    harness.assert_events(&writer, create_request("/a/b"), &events);
    let event = "NodeCreated /a/b/c z6 to [1]";
    harness.assert_events(&writer, create_request("/a/b/c"), &[event]);
    let event = "NodeDeleted /a/b/c z7 to [1]";
    harness.assert_events(&writer, delete_request("/a/b/c"), &[event]);
    let events = [
        "NodeDeleted /a/b z8 to [1]",
        "NodeChildrenChanged /a z8 to [1]",
    ];
    harness.assert_events(&writer, delete_request("/a/b"), &events);
    let event = "NodeDeleted /a z9 to [1]";
    harness.assert_events(&writer, delete_request("/a"), &[event]);
}

#[test]
fn each_kind_of_watch_receives_the_event() {
    let (mut harness, watcher, writer) = StandaloneHarness::with_two_clients();
    let third = harness.connect();
    harness.call_ok(&writer, create_request("/a"));
    harness.call_ok(&watcher, get_data_request("/a", true));
    harness.call_ok(&third, persistent_watch_request("/a"));
    harness.call_ok(&writer, recursive_watch_request("/"));
    let lines = harness.events_of_write(&writer, set_data_request("/a", "x"));
    assert_eq!(lines.len(), 3);
    for conn in ["[1]", "[2]", "[3]"] {
        assert!(lines.iter().any(|line| line.ends_with(conn)), "{lines:?}");
    }
}

#[test]
fn the_events_of_a_multi_come_in_order_before_its_reply() {
    let (mut harness, watcher, _) = StandaloneHarness::with_two_clients();
    harness.call_ok(&watcher, recursive_watch_request("/"));
    harness.take_effects();
    let ops = vec![
        create_op("/a"),
        set_data_op("/a", 0),
        check_op("/a", 1),
        delete_op("/a"),
    ];
    harness.call_ok(&watcher, Request::Multi(ops));
    harness.assert_effects(&[
        "NodeCreated /a z3 to [1]",
        "NodeDataChanged /a z3 to [1]",
        "NodeDeleted /a z3 to [1]",
        "reply 1 x2 z3 OK",
    ]);
}

#[test]
fn a_failed_multi_causes_no_events() {
    let (mut harness, watcher, writer) = StandaloneHarness::with_two_clients();
    harness.call_ok(&watcher, recursive_watch_request("/"));
    let ops = vec![create_op("/a"), delete_op("/none")];
    harness.assert_events(&writer, Request::Multi(ops), &[]);
}

#[test]
fn the_deletion_of_a_sessions_ephemerals_causes_events() {
    let (mut harness, watcher, writer) = StandaloneHarness::with_two_clients();
    harness.call_ok(&writer, create_ephemeral_request("/e"));
    harness.call_ok(&watcher, exists_request("/e", true));
    harness.call_ok(&watcher, get_children_request("/", true));
    harness.call_ok(&writer, exists_request("/e", true));
    let events = [
        "NodeDeleted /e z4 to [2]",
        "close 2 SessionClosed",
        "NodeDeleted /e z4 to [1]",
        "NodeChildrenChanged / z4 to [1]",
    ];
    harness.assert_events(&writer, Request::CloseSession, &events);
}

#[test]
fn only_clients_that_may_read_the_znode_at_the_change_receive_the_event() {
    let (mut harness, watcher, writer) = StandaloneHarness::with_two_clients();
    harness.call_ok(&writer, add_auth_request("u:p"));
    harness.call_ok(&watcher, recursive_watch_request("/"));
    let own = || vec![acl_entry(Perms::ALL, "auth", "")];
    let secret = create_with_acl_request("/s", "", own());
    harness.assert_events(&writer, secret, &[]);
    harness.assert_events(&writer, set_data_request("/s", "x"), &[]);
    let open = vec![Acl::open()];
    harness.events_of_write(&writer, set_acl_request("/s", open));
    let event = "NodeDataChanged /s z6 to [1]";
    harness.assert_events(&writer, set_data_request("/s", "y"), &[event]);
    harness.call_ok(&watcher, exists_request("/s", true));
    harness.events_of_write(&writer, set_acl_request("/s", own()));
    harness.assert_events(&writer, delete_request("/s"), &[]);
    assert_eq!(harness.server.counters().events_withheld, 3);
    let found = harness.call(&watcher, check_watches_request("/s", 2));
    assert!(found.is_ok(), "a withheld event does not remove the watch");
}

/// A client that may not read a znode must not learn when the znode changes, or when it changed
/// before.
#[test]
fn no_watch_shows_whether_an_unreadable_znode_changed() {
    let (mut harness, spy, writer) = StandaloneHarness::with_two_clients();
    harness.call_ok(&writer, add_auth_request("u:p"));
    let own = vec![acl_entry(Perms::ALL, "auth", "")];
    harness.call_ok(&writer, create_with_acl_request("/s", "", own));
    harness.call_ok(&writer, create_request("/s/1"));
    harness.call_ok(&writer, set_data_request("/s", "x"));
    let last = harness.server.last_zxid().0;
    for since in 0..=last + 1 {
        let watches = SetWatches {
            relative_zxid: Zxid(since),
            data: strings(&["/s"]),
            exist: Vec::new(),
            child: strings(&["/s"]),
            persistent: None,
        };
        assert_eq!(harness.resend_watches(&spy, watches), [""; 0]);
        harness.events_of_write(&writer, set_data_request("/s", "y"));
        harness.events_of_write(&writer, create_request(&alloc::format!("/s/{since}-")));
        for kind in [1, 2] {
            harness.call_ok(&spy, check_watches_request("/s", kind));
            harness.call_ok(&spy, remove_watches_request("/s", kind));
        }
    }
}

#[test]
fn a_gap_shows_only_that_an_acl_has_hidden_or_revealed_a_znode() {
    let (mut harness, apache, writer) = StandaloneHarness::with_two_clients();
    let [ours, one_shot, beside] = [(); 3].map(|()| {
        let mut request = connect_request(10_000);
        request.read_only = Some(false);
        request.has_extensions = true;
        harness.connect_from("127.0.0.1", request)
    });
    harness.call_ok(&writer, add_auth_request("u:p"));
    harness.create_all(&writer, &["/p", "/p/c"]);
    for client in [&apache, &ours] {
        harness.call_ok(client, recursive_watch_request("/p"));
        harness.call_ok(client, persistent_watch_request("/p/c"));
    }
    harness.call_ok(&one_shot, get_data_request("/p/c", true));
    harness.call_ok(&beside, persistent_watch_request("/p"));

    // Whether all clients may read after the change, and whether that differs from before.
    for (is_open, has_gap) in [(true, false), (false, true), (false, false), (true, true)] {
        let mut acl = vec![acl_entry(Perms::ALL, "auth", "")];
        acl.extend(is_open.then(|| acl_entry(Perms::READ, "world", "anyone")));
        let events = harness.events_of_write(&writer, set_acl_request("/p/c", acl));
        let zxid = harness.server.last_zxid().0;
        let gap = alloc::format!("None /p/c z{zxid} to [{}]", ours.conn.0);
        assert_eq!(events, Vec::from_iter(has_gap.then_some(gap)));
        if !is_open {
            harness.assert_events(&writer, set_data_request("/p/c", "secret"), &[]);
        }
    }
    let events = harness.events_of_write(&writer, set_data_request("/p/c", "x"));
    assert_eq!(events.len(), 3, "the one-shot watch has stayed: {events:?}");
}

#[test]
fn children_events_need_read_on_the_parent() {
    let (mut harness, watcher, writer) = StandaloneHarness::with_two_clients();
    harness.call_ok(&writer, add_auth_request("u:p"));
    harness.call_ok(&writer, create_request("/p"));
    harness.call_ok(&watcher, get_children_request("/p", true));
    let own = vec![acl_entry(Perms::ALL, "auth", "")];
    harness.call_ok(&writer, set_acl_request("/p", own));
    harness.assert_events(&writer, create_request("/p/c"), &[]);
}

#[test]
fn set_watches_sends_the_missed_events() {
    let (mut harness, client, writer) = StandaloneHarness::with_two_clients();
    harness.create_all(&writer, &["/same", "/changed", "/parent", "/still"]);
    let relative_zxid = harness.server.last_zxid();
    harness.call_ok(&writer, set_data_request("/changed", "x"));
    harness.call_ok(&writer, create_request("/parent/child"));
    let watches = SetWatches {
        relative_zxid,
        data: strings(&["/same", "/changed", "/gone"]),
        exist: strings(&["/same", "/gone"]),
        child: strings(&["/still", "/parent", "/gone"]),
        persistent: None,
    };
    let lines = harness.resend_watches(&client, watches);
    assert_eq!(
        lines,
        [
            "NodeDataChanged /changed z-1 to [1]",
            "NodeDeleted /gone z-1 to [1]",
            "NodeCreated /same z-1 to [1]",
            "NodeChildrenChanged /parent z-1 to [1]",
            "NodeDeleted /gone z-1 to [1]"
        ]
    );
    for (path, kind, is_set) in [
        ("/same", 2, true),
        ("/changed", 2, false),
        ("/gone", 2, true),
        ("/still", 1, true),
        ("/parent", 1, false),
        ("/gone", 1, false),
    ] {
        let found = harness
            .call(&client, check_watches_request(path, kind))
            .is_ok();
        assert_eq!(found, is_set, "{path} {kind}");
    }
}

#[test]
fn set_watches_registers_persistent_watches_without_missed_events() {
    let (mut harness, client, writer) = StandaloneHarness::with_two_clients();
    harness.call_ok(&writer, create_request("/a"));
    let watches = SetWatches {
        persistent: Some((strings(&["/a"]), strings(&["/r"]))),
        ..SetWatches::default()
    };
    assert_eq!(harness.resend_watches(&client, watches), [""; 0]);
    let event = "NodeDataChanged /a z4 to [1]";
    harness.assert_events(&writer, set_data_request("/a", "x"), &[event]);
    let event = "NodeCreated /r z5 to [1]";
    harness.assert_events(&writer, create_request("/r"), &[event]);
}

#[test]
fn set_watches_reports_nothing_about_unreadable_znodes() {
    let (mut harness, client, writer) = StandaloneHarness::with_two_clients();
    harness.call_ok(&writer, add_auth_request("u:p"));
    let own = vec![acl_entry(Perms::ALL, "auth", "")];
    harness.call_ok(&writer, create_with_acl_request("/s", "", own));
    let watches = SetWatches {
        relative_zxid: Zxid(0),
        data: strings(&["/s"]),
        exist: strings(&["/s"]),
        child: strings(&["/s"]),
        persistent: None,
    };
    assert_eq!(harness.resend_watches(&client, watches.clone()), [""; 0]);
    harness.call_ok(&client, add_auth_request("u:p"));
    assert_eq!(harness.resend_watches(&client, watches).len(), 3);
}

#[test]
fn watches_are_checked_and_removed_by_type() {
    const WATCH_TYPES: [(WatcherType, fn() -> Request); 4] = [
        (WatcherType::Data, || get_data_request("/", true)),
        (WatcherType::Children, || get_children_request("/", true)),
        (WatcherType::Persistent, || persistent_watch_request("/")),
        (WatcherType::PersistentRecursive, || {
            recursive_watch_request("/")
        }),
    ];
    for (kind, set) in WATCH_TYPES {
        let (mut harness, client, _) = StandaloneHarness::with_two_clients();
        harness.call_ok(&client, set());
        for (other, _) in WATCH_TYPES {
            let found = harness.call(&client, check_watches_request("/", other.to_raw()));
            assert_eq!(found.is_ok(), kind == other, "{kind:?} {other:?}");
            if other != kind {
                let request = remove_watches_request("/", other.to_raw());
                harness.assert_error(&client, request, ErrorCode::NO_WATCHER);
            }
        }
        let any = WatcherType::Any.to_raw();
        let reply = harness.call(&client, check_watches_request("/", any));
        assert_eq!(reply, Ok(Response::Empty));
        let reply = harness.call(&client, remove_watches_request("/", kind.to_raw()));
        assert_eq!(reply, Ok(Response::Empty));
        let request = check_watches_request("/", any);
        harness.assert_error(&client, request, ErrorCode::NO_WATCHER);
        assert_eq!(harness.server.watch_summary(), WatchSummary::default());
    }
}

#[test]
fn the_type_any_removes_every_watch_of_the_connection_on_the_path() {
    let (mut harness, client, other) = StandaloneHarness::with_two_clients();
    for request in [
        get_data_request("/", true),
        get_children_request("/", true),
        persistent_watch_request("/"),
        recursive_watch_request("/"),
    ] {
        harness.call_ok(&client, request);
    }
    harness.call_ok(&other, get_data_request("/", true));
    harness.call_ok(&client, remove_watches_request("/", 3));
    let left = harness.server.watch_summary();
    assert_eq!((left.data_watches, left.child_watches), (1, 0));
}

#[test]
fn unknown_watch_types_and_modes_are_malformed() {
    let (mut harness, client, _) = StandaloneHarness::with_two_clients();
    for request in [
        check_watches_request("/", 0),
        remove_watches_request("/", 6),
        Request::AddWatch(AddWatch {
            path: "/".into(),
            mode: 2,
        }),
    ] {
        harness.assert_error(&client, request, ErrorCode::MARSHALLING_ERROR);
    }
}

#[test]
fn a_path_that_is_too_long_to_be_created_is_not_watched() {
    let (mut harness, client) = StandaloneHarness::with_client();
    for path in ["x".repeat(64 << 10), "/x".repeat(1_001)] {
        let path = alloc::format!("/{path}");
        for request in [
            exists_request(&path, true),
            persistent_watch_request(&path),
            recursive_watch_request(&path),
        ] {
            harness.assert_error(&client, request, ErrorCode::BAD_ARGUMENTS);
        }
        harness.assert_no_node(&client, exists_request(&path, false));
    }
    assert_eq!(harness.server.watch_summary(), WatchSummary::default());
}

/// Apache's server accepts such a watch, and clients ignore the reply to setWatches.
#[test]
fn a_long_path_costs_a_returning_client_no_watch() {
    let (mut harness, client) = StandaloneHarness::with_client();
    let watches = SetWatches {
        exist: vec!["/x".repeat(1_001), "/a".into()],
        ..SetWatches::default()
    };
    harness.call_ok(&client, Request::SetWatches(watches));
    assert_eq!(harness.server.watch_summary().data_watches, 2);
}

/// The server handles a setWatches with many paths in chunks. It answers later requests of the
/// same client after the setWatches.
#[test]
fn many_watches_are_set_in_chunks_and_replies_keep_their_order() {
    let (mut harness, client, other) = StandaloneHarness::with_two_clients();
    let paths: Vec<String> = (0..5_000).map(|path| alloc::format!("/{path}")).collect();
    let watches = SetWatches {
        exist: paths.clone(),
        ..SetWatches::default()
    };
    let asked = [
        harness.send(&client, create_request("/a")),
        harness.send(&client, Request::SetWatches(watches)),
        harness.send(&client, get_data_request("/a", false)),
    ];
    harness.take_effects();
    harness.runs_single_turns = true;
    harness.flush();
    let asked_meanwhile = harness.send(&client, get_data_request("/", false));
    harness.send(&other, create_request("/4999"));
    while !harness.has_node("/4999") {
        harness.flush();
    }
    assert!(harness.server.watch_summary().data_watches < 400);
    harness.finish_work();
    let effects = harness.take_effects();
    let replies = effects.iter().filter_map(|effect| match effect {
        Effect::Reply { conn, header, .. } if *conn == client.conn => Some(header),
        _ => None,
    });
    let replies: Vec<_> = replies.collect();
    let order: Vec<_> = replies.iter().map(|header| header.xid).collect();
    assert_eq!(order, [&asked[..], &[asked_meanwhile]].concat());
    assert!(replies.iter().all(|header| header.err == ErrorCode::OK));
    assert!(replies.is_sorted_by_key(|header| header.zxid));
    assert_eq!(harness.server.watch_summary().data_watches, paths.len() - 1);
}

#[test]
fn reads_behind_a_long_read_do_not_see_a_later_write_of_their_session() {
    let (mut harness, client, _) = StandaloneHarness::with_two_clients();
    harness.call_ok(&client, create_request("/p"));
    let children = (0..3_000).map(|child| create_op(&alloc::format!("/p/{child}")));
    harness
        .call(&client, Request::Multi(children.collect()))
        .unwrap();
    harness.take_effects();
    let first = harness.send(&client, create_request("/a"));
    let list = harness.send(&client, get_children_request("/p", false));
    let read = harness.send(&client, exists_request("/b", false));
    let last = harness.send(&client, create_request("/b"));
    harness.flush();
    let lines = harness.take_effect_lines();
    let expected = [
        (first, "z5 OK"),
        (list, "z5 OK"),
        (read, "z5 NONODE"),
        (last, "z6 OK"),
    ];
    let expected = expected.map(|(xid, end)| alloc::format!("reply 1 x{} {end}", xid.0));
    assert_eq!(lines, expected);
}

#[test]
fn reads_that_become_long_before_a_write_end_their_connection() {
    let (mut harness, client, _) = StandaloneHarness::with_two_clients();
    harness.take_effects();
    let children = (0..1_000).map(|child| create_op(&alloc::format!("/{child}")));
    harness.send(&client, Request::Multi(children.collect()));
    let lists = vec![get_children_op("/", false); 100];
    harness.send(&client, Request::MultiRead(lists));
    harness.send(&client, create_request("/last"));
    harness.flush();
    let lines = harness.take_effect_lines();
    assert_eq!(lines[1..], ["close 1 ReadsDelayWrite"]);
    assert!(harness.has_node("/last"));
}

/// A client that loses its connection resends its watches from the zxid of its last reply. It
/// would never receive an earlier event that was still behind that reply.
#[test]
fn no_event_up_to_the_zxid_of_a_long_reply_follows_that_reply() {
    let paths = || (0..3_000).map(|child| alloc::format!("/p/{child}"));
    let set_watches = Request::SetWatches(SetWatches {
        exist: paths().map(|path| path + "/missing").collect(),
        ..SetWatches::default()
    });
    let multi_read = Request::MultiRead(vec![get_children_op("/p", false)]);
    let list = get_children_request("/p", false);
    for request in [set_watches, list, multi_read, get_ephemerals_request("/")] {
        let op = request.op();
        let (mut harness, client, other) = StandaloneHarness::with_two_clients();
        harness.call_ok(&client, create_request("/p"));
        let ephemeral =
            |path: String| create_with_op_code(OpCode::CREATE, &path, CreateMode::Ephemeral);
        let ops = paths().map(ephemeral).map(MultiOp::Create).collect();
        harness.call_ok(&client, Request::Multi(ops));
        harness.call_ok(&client, get_data_request("/p", true));
        harness.take_effects();
        harness.advance_time(1_000);
        harness.runs_single_turns = true;
        harness.send(&client, request);
        harness.send(&other, set_data_request("/p", "new"));
        while harness.has_work() {
            harness.flush();
        }
        let effects = harness.take_effects().into_iter();
        let received = effects.filter_map(|effect| match effect {
            Effect::Reply { conn, header, .. } if conn == client.conn => Some((header.zxid, false)),
            Effect::Notify { notification, .. } => Some((notification.zxid, true)),
            _ => None,
        });
        let written = harness.server.last_zxid();
        let expected = [(Zxid(written.0 - 1), false), (written, true)];
        assert_eq!(received.collect::<Vec<_>>(), expected, "{op}");
    }
}

#[test]
fn a_close_session_waits_for_the_watches_that_are_being_set() {
    let (mut harness, client, _) = StandaloneHarness::with_two_clients();
    let watches = SetWatches {
        exist: (0..5_000).map(|path| alloc::format!("/{path}")).collect(),
        ..SetWatches::default()
    };
    harness.take_effects();
    let asked = [
        harness.send(&client, Request::SetWatches(watches)),
        harness.send(&client, get_data_request("/", false)),
        harness.send(&client, Request::CloseSession),
    ];
    harness.flush();
    let lines = harness.take_effect_lines();
    let [first, second, last] = asked.map(|xid| alloc::format!("reply 1 x{}", xid.0));
    let expected = [
        alloc::format!("{first} z2 OK"),
        alloc::format!("{second} z2 OK"),
        alloc::format!("{last} z3 OK"),
        "close 1 SessionClosed".into(),
    ];
    assert_eq!(lines, expected);
    // The server removes the watches that were already set, in chunks.
    (0..50).for_each(|_| harness.advance_time(1));
    assert_eq!(harness.server.watch_summary(), WatchSummary::default());
}

#[test]
fn watches_end_with_their_connection() {
    let (mut harness, client, _) = StandaloneHarness::with_two_clients();
    harness.call_ok(&client, get_data_request("/", true));
    harness.call_ok(&client, persistent_watch_request("/a"));
    harness.disconnect(client.conn);
    assert_eq!(harness.server.watch_summary(), WatchSummary::default());
}

#[test]
fn the_list_of_watches_resumes_at_any_cursor() {
    let (mut harness, first, second) = StandaloneHarness::with_two_clients();
    // Sessions are listed in the order of their ids, which are random.
    let (first, second) = if first.session < second.session {
        (first, second)
    } else {
        (second, first)
    };
    harness.assert_no_node(&second, exists_request("/b", true));
    harness.assert_no_node(&first, exists_request("/b", true));
    harness.assert_no_node(&first, exists_request("/a", true));
    harness.call_ok(&first, get_children_request("/", true));
    let (one, two) = (first.session, second.session);
    let watches = |position| harness.server.watches_from(position).collect::<Vec<_>>();
    let all = [(1, "/b", vec![two, one]), (2, "/a", vec![one])];
    assert_eq!(watches(0), all);
    assert_eq!(watches(1), [(2, "/a", vec![one])]);
    let expected = WatchSummary {
        connections: 2,
        paths: 2,
        data_watches: 3,
        child_watches: 1,
    };
    assert_eq!(harness.server.watch_summary(), expected);
}
