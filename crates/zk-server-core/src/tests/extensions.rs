//! The extensions, where `model.rs` cannot check them: bytes, limits, and ClickHouse's rules.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use alloc::{format, vec};

use bytes::Bytes;
use zk_proto::{
    Add, ChildFilter, ErrorCode, ExtendedOp, List, MultiResult, OpCode, Page, PageRequest, Perms,
    ReadOp, Reader, Request, Response, Stat, Take, Txn, TxnHeader, Zxid,
};

use super::standalone::{StandaloneClient, StandaloneHarness, recover};
use super::{
    acl_entry, add_auth_request, create_op, create_request, create_with_acl_request,
    create_with_data_request, delete_request, exists_request, get_data_op, get_data_request,
    set_data_request,
};
use crate::{CoreConfig, Effect};

pub(super) const ANY_STAT: Stat = Stat {
    czxid: Zxid(-1),
    mzxid: Zxid(-1),
    ctime: -1,
    mtime: -1,
    version: -1,
    cversion: -1,
    aversion: -1,
    ephemeral_owner: -1,
    data_length: -1,
    num_children: -1,
    pzxid: Zxid(-1),
};

pub(super) fn extended(op: ExtendedOp) -> Request {
    Request::Extended(Box::new(op))
}

pub(super) fn list_request(path: &str, content: Option<(bool, bool)>) -> Request {
    Request::List(List {
        path: path.into(),
        watch: false,
        filter: ChildFilter::All,
        content,
    })
}

pub(super) fn add_request(path: &str, receipt: Option<&str>) -> Request {
    let (path, receipt) = (path.into(), receipt.map(Into::into));
    extended(ExtendedOp::Add(Add {
        path,
        delta: 1,
        is_32_bit: false,
        sum_max: None,
        receipt,
    }))
}

pub(super) fn take_request(path: &str, prefix: &str, receipt: &str) -> Request {
    let (path, prefix, receipt) = (path.into(), prefix.into(), receipt.into());
    extended(ExtendedOp::Take(Take {
        path,
        prefix,
        count_max: 1,
        claims: None,
        claim_acl: None,
        bytes_max: 1000,
        receipt,
    }))
}

fn remove_request(path: &str) -> Request {
    extended(ExtendedOp::RemoveRecursive {
        path: path.into(),
        count_max: u32::MAX,
    })
}

/// Creates `/d`, and children whose names descend within each multi.
fn harness_with_children(count: usize) -> (StandaloneHarness, StandaloneClient) {
    let (mut harness, client) = StandaloneHarness::with_client();
    harness.create_all(&client, &["/d"]);
    for first in (0..count).step_by(1000) {
        let ops = (first..count.min(first + 1000))
            .rev()
            .map(|n| create_op(&format!("/d/{n:06}")));
        harness.call_ok(&client, Request::Multi(ops.collect()));
    }
    (harness, client)
}

fn read_page(
    harness: &mut StandaloneHarness,
    client: &StandaloneClient,
    page: &PageRequest,
) -> Page {
    match harness.call_ok(client, Request::Page(Box::new(page.clone()))) {
        Response::Page(page) => *page,
        other => panic!("{other:?}"),
    }
}

#[test]
fn keepers_requests_have_keepers_bytes() {
    let (mut harness, client) = StandaloneHarness::with_client();
    harness.call_ok(&client, create_with_data_request("/a", ""));
    harness.call_ok(&client, create_with_data_request("/a/b", "x"));
    let stat = |harness: &StandaloneHarness, path| {
        zk_proto::Record::to_bytes(&harness.server.tree().get(path).unwrap().stat()).to_vec()
    };
    let (parent, child) = (stat(&harness, "/a"), stat(&harness, "/a/b"));
    let (path, one, none) = (&b"\0\0\0\x02/a"[..], &b"\0\0\0\x01"[..], &[0; 4][..]);
    let names = [one, one, b"b"].concat();
    for (op, request, reply) in [
        (500, [path, b"\0\x02"].concat(), [none, &parent].concat()),
        (501, [path, one].concat(), vec![]),
        (504, [path, none, &[0xff; 68]].concat(), vec![]),
        (505, [path, none].concat(), vec![]),
        (
            506,
            [path, b"\0\0\x01\0"].concat(),
            [&names, &parent, one, &child, none].concat(),
        ),
        (
            506,
            [path, b"\0\x01\0\x01"].concat(),
            [&names, &parent, none, one, one, b"x"].concat(),
        ),
        (503, [path, b"\0\0\0\x02"].concat(), vec![]),
    ] {
        let request = Request::decode(OpCode(op), &mut Reader::new(&request.into()), 0).unwrap();
        let mut bytes = Vec::new();
        harness.call_ok(&client, request).encode(&mut bytes);
        assert_eq!(bytes, reply, "{op}");
    }
    assert!(!harness.has_node("/a"));
}

#[test]
fn only_a_connection_that_has_read_the_flags_gets_keepers_form_of_multi_read() {
    let (mut harness, client) = StandaloneHarness::with_client();
    let flags = || get_data_request("/keeper/feature_flags", false);
    harness.assert_no_node(&client, flags());
    let mut harness =
        StandaloneHarness::with_config_change(|config| config.announces_keeper_features = true);
    let (keeper, other) = (harness.connect(), harness.connect());
    let Response::Data(bits, _) = harness.call_ok(&keeper, flags()) else {
        panic!()
    };
    assert_eq!(bits.unwrap()[..], [0b1111_1110, 0b0110_0010, 0, 0]);
    harness.assert_no_node(&keeper, exists_request("/keeper", false));

    let exists = ReadOp::Keeper(Box::new(exists_request("/a", true)));
    let list = ReadOp::Keeper(Box::new(list_request("/zookeeper", Some((true, true)))));
    let read =
        Request::MultiRead([vec![exists, list], vec![get_data_op("/a", false); 1500]].concat());
    harness.assert_error(&other, read.clone(), ErrorCode::MARSHALLING_ERROR);
    let Response::Multi(results) = harness.call_ok(&keeper, read) else {
        panic!()
    };
    assert_eq!(
        results[0],
        MultiResult::Extended(OpCode::EXISTS, Err(ErrorCode::NO_NODE))
    );
    assert!(matches!(
        &results[1],
        MultiResult::Extended(OpCode::LIST_WITH_DATA, Ok(_))
    ));
    assert_eq!(
        results[1501],
        MultiResult::Extended(OpCode::GET_DATA, Err(ErrorCode::NO_NODE))
    );
    harness.send(&other, create_request("/a"));
    harness.flush();
    assert!(
        harness
            .take_effects()
            .iter()
            .any(|effect| matches!(effect, Effect::Notify { .. }))
    );
}

#[test]
fn pages_cover_each_child_once_although_their_last_children_are_deleted() {
    let (mut harness, client) = harness_with_children(2500);
    let mut request = PageRequest {
        path: "/d".into(),
        count_max: u32::MAX,
        bytes_max: 7000,
        ..Default::default()
    };
    let mut names = Vec::new();
    loop {
        let page = read_page(&mut harness, &client, &request);
        assert!(page.children.len() <= 7000 / 11);
        names.extend(page.children.into_iter().map(|child| child.name));
        let Some(next) = page.next else { break };
        harness.call_ok(&client, delete_request(&format!("/d/{}", next.name)));
        request.after = Some(next);
    }
    assert_eq!(names, Vec::from_iter((0..2500).map(|n| format!("{n:06}"))));
}

/// Returns the names in the page up to a child of `/d`, and whether it has earlier children.
fn read_names_up_to(
    harness: &mut StandaloneHarness,
    client: &StandaloneClient,
    name: &str,
) -> (Vec<String>, bool) {
    let page = read_page(harness, client, &page_up_to(name));
    assert_eq!(page.next, None);
    let names = page.children.into_iter().map(|child| child.name);
    (names.collect(), page.has_earlier_children)
}

fn page_up_to(name: &str) -> PageRequest {
    PageRequest {
        path: "/d".into(),
        count_max: u32::MAX,
        bytes_max: u32::MAX,
        up_to: Some(name.into()),
        ..Default::default()
    }
}

fn contender_name(number: usize) -> String {
    format!("lock-{number:010}")
}

#[test]
fn a_page_up_to_a_child_has_its_predecessors_and_reports_earlier_ones() {
    let (mut harness, client) = harness_with_children(0);
    assert_eq!(read_names_up_to(&mut harness, &client, ""), (vec![], false));
    for name in (0..30).map(contender_name) {
        harness.call_ok(&client, create_request(&format!("/d/{name}")));
    }
    for (up_to, numbers, has_earlier) in [
        (contender_name(0), 0..=0, false),
        (contender_name(8), 0..=8, false),
        (contender_name(9), 1..=9, true),
        (contender_name(29), 21..=29, true),
        ("missing".into(), 21..=29, true),
    ] {
        let expected = (numbers.map(contender_name).collect(), has_earlier);
        assert_eq!(read_names_up_to(&mut harness, &client, &up_to), expected);
    }
}

#[test]
fn a_page_up_to_a_child_has_older_children_and_lower_numbers() {
    let (mut harness, client) = harness_with_children(0);
    let children = [
        ("lock-0000000900", true),
        ("lock-0000000005", true),
        ("lock-0000000006", false),
        ("without-a-number", false),
        ("read-0000000004", true),
        ("lock-0000000009", false),
        ("read-0000000005", true),
    ];
    let mut expected = Vec::new();
    for (name, is_listed) in children {
        harness.call_ok(&client, create_request(&format!("/d/{name}")));
        expected.extend(is_listed.then(|| String::from(name)));
    }
    let listed = read_names_up_to(&mut harness, &client, "lock-0000000005");
    assert_eq!(listed, (expected, false));
}

fn filtered_page(text: &str, except: &str) -> PageRequest {
    let text = text.into();
    let except = except.into();
    PageRequest {
        up_to: None,
        filter: Some(zk_proto::PageFilter { text, except }),
        ..page_up_to("")
    }
}

#[test]
fn a_filter_keeps_other_names_the_named_child_and_the_newest_children() {
    let (mut harness, client) = harness_with_children(0);
    let label = |number| if number == 3 { "write" } else { "read" };
    let name = |number: usize| format!("x-{}-{number}", label(number));
    for name in (0..30).map(name) {
        harness.call_ok(&client, create_request(&format!("/d/{name}")));
    }
    let page = read_page(&mut harness, &client, &filtered_page("read", &name(7)));
    assert_eq!((page.next, page.has_earlier_children), (None, false));
    let names = Vec::from_iter(page.children.into_iter().map(|child| child.name));
    let expected = [3, 7].into_iter().chain(21..30).map(name);
    assert_eq!(names, Vec::from_iter(expected));
}

/// Release 0.1.0 sends no filter, and ignores the bytes behind the fields that it knows.
#[test]
fn a_filter_and_the_owner_only_append_bytes_to_the_request_for_a_page() {
    use zk_proto::{Reader, Record};
    let filtered = filtered_page("a", "b");
    let plain = PageRequest {
        filter: None,
        ..filtered.clone()
    };
    let plain_bytes = b"\0\0\0\x02/d\0\xff\xff\xff\xff\xff\xff\xff\xff\0\0\0\0";
    let filter_bytes = b"\x01\0\0\0\x01a\0\0\0\x01b";
    let with_owner = PageRequest {
        has_owner: true,
        ..plain.clone()
    };
    for (request, suffix) in [
        (plain, &[][..]),
        (filtered, filter_bytes),
        (with_owner, b"\0\x01"),
    ] {
        let bytes = request.to_bytes();
        assert_eq!(bytes, [plain_bytes, suffix].concat());
        let decoded = PageRequest::decode(&mut Reader::new(&bytes));
        assert_eq!(decoded.unwrap(), request);
    }
}

#[test]
#[ignore = "long: cargo xtask test slow"]
fn a_page_up_to_a_child_has_a_cursor_if_too_many_children_follow() {
    let (mut harness, client) = harness_with_children(1);
    for first in (0..210_000).step_by(1000) {
        let names = (first..first + 1000).map(contender_name);
        let ops = names.map(|name| create_op(&format!("/d/{name}")));
        harness.call_ok(&client, Request::Multi(ops.collect()));
    }
    let page = read_page(&mut harness, &client, &page_up_to("000000"));
    assert_eq!(page.children.len(), 1);
    assert!(page.next.is_some());
}

#[test]
#[ignore = "long: cargo xtask test slow"]
fn the_search_for_a_deleted_cursor_continues_in_the_next_page() {
    let (mut harness, client) = harness_with_children(250_000);
    let czxid = harness.server.tree().get("/d/249000").unwrap().stat().czxid;
    let (name, resume_at) = ("249998x".into(), "gone".into());
    let after = Some(zk_proto::PageCursor {
        czxid,
        name,
        resume_at,
    });
    let mut request = PageRequest {
        path: "/d".into(),
        after,
        ..Default::default()
    };
    let page = read_page(&mut harness, &client, &request);
    assert_eq!(page.children, []);
    request.after = page.next;
    let page = read_page(&mut harness, &client, &request);
    assert_eq!((&*page.children[0].name, page.next), ("249999", None));

    // The searches of a write have a limit too.
    harness.assert_error(
        &client,
        take_request("/d", "other", "/"),
        ErrorCode::NOT_EMPTY,
    );
    harness.assert_error(&client, remove_request("/d"), ErrorCode::NOT_EMPTY);
}

#[test]
fn a_take_that_claims_copies_only_a_limited_list_of_names() {
    let (mut harness, client) = StandaloneHarness::with_client();
    harness.create_all(&client, &["/q", "/claims", "/receipt"]);
    let large = "x".repeat(100_000);
    harness.call_ok(&client, create_with_data_request("/q/0000000000", &large));
    let ops = (1..1_000).map(|number| create_op(&format!("/q/{number:010}")));
    harness.call_ok(&client, Request::Multi(ops.collect()));
    let take = extended(ExtendedOp::Take(Take {
        path: "/q".into(),
        prefix: String::new(),
        count_max: u32::MAX,
        bytes_max: u32::MAX,
        claims: Some("/claims".into()),
        claim_acl: Some(vec![acl_entry(Perms::ALL, "world", "anyone")]),
        receipt: "/receipt".into(),
    }));
    harness.call_ok(&client, take);
    let stat = |path| harness.server.tree().get(path).unwrap().stat();
    assert!(stat("/receipt").data_length < 4_200);
    assert!(stat("/claims").num_children > 100);
}

#[test]
fn a_recursive_delete_is_one_ordinary_transaction() {
    let (mut harness, client) = harness_with_children(20_000);
    harness.send(&client, create_request("/d/000007/outstanding"));
    harness.send(&client, remove_request("/d"));
    harness.flush();
    harness.flush();
    let Txn::Multi(parts) = &harness.log.last().unwrap().txn else {
        panic!()
    };
    assert_eq!(
        parts.iter().filter(|(op, _)| *op == OpCode::DELETE).count(),
        20_002
    );
    assert_eq!(
        harness.recover().tree.digest(),
        harness.server.tree().digest()
    );
    assert!(!harness.has_node("/d"));
}

#[test]
fn a_receipt_never_shows_data_to_more_clients() {
    let (mut harness, client) = StandaloneHarness::with_client();
    harness.call_ok(&client, add_auth_request("me:pw"));
    harness.create_all(&client, &["/q", "/open"]);
    for path in ["/q/0000000000", "/private"] {
        let acl = vec![acl_entry(Perms::ALL, "auth", "")];
        harness.call_ok(&client, create_with_acl_request(path, "", acl));
    }
    harness.assert_error(
        &client,
        add_request("/private", Some("/open")),
        ErrorCode::INVALID_ACL,
    );
    harness.assert_error(
        &client,
        take_request("/q", "", "/open"),
        ErrorCode::INVALID_ACL,
    );
    harness.call_ok(&client, take_request("/q", "", "/private"));
}

#[test]
fn the_audit_log_names_each_applied_change() {
    let mut harness = StandaloneHarness::with_config_change(|config| config.is_audited = true);
    let client = harness.connect();
    harness.create_all(&client, &["/a", "/a/b"]);
    harness.take_effects();
    for request in [remove_request("/a"), add_request("/a", None)] {
        harness.send(&client, request);
    }
    harness.flush();
    let lines = harness
        .take_effects()
        .into_iter()
        .filter_map(|effect| match effect {
            Effect::Audit(write) => {
                let changes = write
                    .changes
                    .iter()
                    .map(|change| format!("{} {} ", change.op.name(), change.path));
                Some(format!(
                    "{}{:?}",
                    changes.collect::<String>(),
                    write.is_applied
                ))
            }
            _ => None,
        });
    assert!(lines.eq(["delete /a/b delete /a Some(true)", "setData /a Some(false)"]));
}

#[test]
fn a_version_never_becomes_minus_one() {
    let (mut harness, client) = StandaloneHarness::with_client();
    harness.create_all(&client, &["/a"]);
    let mut record = harness.log.last().unwrap().clone();
    record.header = TxnHeader {
        zxid: record.header.zxid.next(),
        op: OpCode::SET_DATA,
        ..record.header
    };
    record.txn = Txn::SetData {
        path: "/a".into(),
        data: Some(Bytes::new()),
        version: -2,
    };
    record.digest = None;
    harness.log.push(record);
    let config = CoreConfig::default();
    let mut harness =
        StandaloneHarness::from_recovered(config.clone(), recover(&config, &harness.log));
    let client = harness.connect();
    let response = harness.call_ok(&client, set_data_request("/a", ""));
    assert!(matches!(response, Response::Stat(Stat { version: 0, .. })));
}

#[test]
fn a_take_never_passes_a_child_that_was_put_back() {
    let (mut harness, client) = StandaloneHarness::with_client();
    let paths = [
        "/q/0000000007",
        "/q/0000000003",
        "/q/0000000004",
        "/q/0000000008",
    ];
    harness.create_all(&client, &["/q"]);
    harness.create_all(&client, &paths);
    for path in &paths[1..3] {
        harness.assert_error(&client, take_request("/q", "", "/"), ErrorCode::NOT_EMPTY);
        harness.call_ok(&client, delete_request(path));
    }
    harness.call_ok(&client, take_request("/q", "", "/"));
    assert!(!harness.has_node(paths[0]) && harness.has_node(paths[3]));
}

#[test]
fn children_that_a_filter_rejects_count_for_the_limit_of_a_multi_read() {
    let mut harness = StandaloneHarness::with_config_change(|config| {
        (
            config.announces_keeper_features,
            config.limits.multi_read_bytes_max,
        ) = (true, 20_000);
    });
    let client = harness.connect();
    harness.call_ok(&client, get_data_request("/keeper/feature_flags", false));
    let creates = (0..1000).map(|n| create_op(&alloc::format!("/{n}")));
    harness.call_ok(&client, Request::Multi(creates.collect()));
    let (path, filter) = ("/".into(), ChildFilter::Ephemeral);
    let list = Request::List(List {
        path,
        watch: false,
        filter,
        content: None,
    });
    let lists = |count| Request::MultiRead(vec![ReadOp::Keeper(Box::new(list.clone())); count]);
    harness.call_ok(&client, lists(4));
    assert!(harness.call(&client, lists(6)).is_err());
}

#[test]
fn a_take_removes_no_more_than_its_client_can_receive() {
    let (mut harness, client) = StandaloneHarness::with_client();
    let data = ["x".repeat(600), "x".repeat(600), "x".repeat(1200)];
    for path in ["/q", "/receipt"] {
        harness.call_ok(&client, create_with_data_request(path, ""));
    }
    for (number, data) in data.iter().enumerate() {
        harness.call_ok(
            &client,
            create_with_data_request(&alloc::format!("/q/{number:010}"), data),
        );
    }
    for _ in 0..2 {
        harness.call_ok(&client, take_request("/q", "", "/receipt"));
    }
    harness.assert_error(
        &client,
        take_request("/q", "", "/receipt"),
        ErrorCode::NOT_EMPTY,
    );
}

#[test]
fn a_take_removes_only_single_items_of_curators_queues() {
    const ITEM: &str = "\0\x01\0\x01\x01\0\0\0\x01a\x02";
    const TWO_ITEMS: &str = "\0\x01\0\x01\x01\0\0\0\x01a\x01\0\0\0\x01b\x02";
    let (mut harness, client) = super::standalone::configured_harness(|_| {});
    harness.create_all(&client, &["/q"]);
    for (prefix, data, is_taken) in [
        ("queue-", Some(ITEM), true),
        ("queue-", Some(TWO_ITEMS), false),
        ("queue-", Some("a value"), false),
        ("qn-", Some("a value"), true),
        ("qn-", None, false),
        ("other-", None, true),
    ] {
        let path = format!("/q/{prefix}0000000001");
        let create = match data {
            Some(data) => create_with_data_request(&path, data),
            None => super::create_ephemeral_request(&path),
        };
        harness.call_ok(&client, create);
        let take = take_request("/q", prefix, "/");
        if is_taken {
            harness.call_ok(&client, take);
        } else {
            harness.assert_error(&client, take, ErrorCode::NOT_EMPTY);
            harness.call_ok(&client, delete_request(&path));
        }
        assert!(!harness.has_node(&path));
    }
}
