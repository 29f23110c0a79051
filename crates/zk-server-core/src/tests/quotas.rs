//! Quotas: the server reports writes that exceed a quota, and refuses them if the quota is hard.
//! Pending writes count, too.

use alloc::string::String;
use alloc::vec::Vec;
use alloc::{format, vec};

use proptest::prelude::*;
use zk_proto::quota::ENFORCEMENT_PATH;
use zk_proto::{Create, CreateMode, ErrorCode, MultiOp, MultiResult, OpCode, Request, Response};

use super::standalone::{StandaloneClient, StandaloneHarness, configured_harness};
use super::{
    create_ephemeral_request, create_op, create_request, create_with_data_request,
    create_with_op_code, delete_op, delete_request, get_data_request, set_data_request,
};
use crate::Effect;

fn harness_with_client(enforce_quota: bool) -> (StandaloneHarness, StandaloneClient) {
    let (mut harness, client) = configured_harness(|config| config.enforce_quota = enforce_quota);
    harness.create_all(&client, &["/a", "/zookeeper/quota/a"]);
    (harness, client)
}

fn quota_node_requests(path: &str, limits: &str) -> [Request; 2] {
    [("limits", limits), ("stats", "count=0,bytes=0")].map(|(name, text)| {
        let path = format!("/zookeeper/quota{path}/zookeeper_{name}");
        create_with_data_request(&path, text)
    })
}

fn quota_harness(limits: &str, enforce_quota: bool) -> (StandaloneHarness, StandaloneClient) {
    let (mut harness, client) = harness_with_client(enforce_quota);
    for request in quota_node_requests("/a", limits) {
        harness.call_ok(&client, request);
    }
    (harness, client)
}

fn take_warnings(harness: &mut StandaloneHarness) -> Vec<String> {
    let text = harness.take_effect_lines().into_iter();
    text.filter(|line| line.contains("quota")).collect()
}

/// Sends all requests before any of them is applied. Returns the error codes of the replies.
fn send_pipelined(
    harness: &mut StandaloneHarness,
    client: &StandaloneClient,
    requests: Vec<Request>,
) -> Vec<ErrorCode> {
    harness.take_effects();
    for request in requests {
        harness.send(client, request);
    }
    harness.flush();
    let code = |effect: &Effect| match effect {
        Effect::Reply { header, .. } => Some(header.err),
        _ => None,
    };
    harness.effects.iter().filter_map(code).collect()
}

const HARD_LIMITS: &str = "count=-1,bytes=-1=;byteHardLimit=10;countHardLimit=3";
const OK: ErrorCode = ErrorCode::OK;
const QUOTA_EXCEEDED: ErrorCode = ErrorCode::QUOTA_EXCEEDED;

#[test]
fn malformed_quota_limits_are_ignored() {
    let (mut harness, client) = quota_harness("three", true);
    harness.call_ok(&client, create_request("/a/b"));
    assert_eq!(take_warnings(&mut harness), [""; 0]);
}

#[test]
fn the_text_of_a_quota_must_be_short() {
    let (mut harness, client) = quota_harness(HARD_LIMITS, true);
    let long = format!("{HARD_LIMITS};{}", "x=1;".repeat(60));
    harness.take_effects();
    for name in ["limits", "stats"] {
        let path = format!("/zookeeper/quota/a/zookeeper_{name}");
        let request = set_data_request(&path, &long);
        harness.assert_error(&client, request, ErrorCode::BAD_ARGUMENTS);
        let path = format!("/zookeeper/quota/zookeeper_{name}");
        let request = create_with_data_request(&path, &long);
        harness.assert_error(&client, request, ErrorCode::BAD_ARGUMENTS);
    }
    let lines = harness.take_effect_lines();
    let lines = lines
        .iter()
        .filter(|line| line.ends_with("reached bytes of a quota's text"));
    assert_eq!(lines.count(), 4);
    harness
        .call(&client, set_data_request("/a", &long))
        .unwrap_err();
    harness.call_ok(&client, create_with_data_request("/b", &long));
}

#[test]
fn a_hard_quota_refuses_writes_that_would_exceed_it() {
    let (mut harness, client) = quota_harness(HARD_LIMITS, true);
    harness.create_all(&client, &["/a/b", "/a/c"]);
    harness.call_ok(&client, set_data_request("/a/b", "0123456789"));
    assert_eq!(take_warnings(&mut harness), [""; 0]);
    for request in [
        create_request("/a/d"),
        set_data_request("/a/b", "0123456789x"),
    ] {
        harness.assert_error(&client, request, QUOTA_EXCEEDED);
    }
    let expected = [
        "quota of /a: 4 Nodes, limit 3 refused",
        "quota of /a: 11 Bytes, limit 10 refused",
    ];
    assert_eq!(take_warnings(&mut harness), expected);
    harness.call_ok(&client, set_data_request("/a/b", "9876543210"));
    assert_eq!(harness.server.counters().quota_refused, 2);
    let reply = harness.call(&client, Request::Multi(vec![create_op("/a/d")]));
    let results = vec![MultiResult::Error(QUOTA_EXCEEDED)];
    assert_eq!(reply, Ok(Response::Multi(results)));
}

#[test]
fn soft_quotas_and_quotas_that_are_not_enforced_refuse_nothing() {
    let (mut harness, client) = quota_harness("count=1,bytes=-1", true);
    harness.take_effects();
    harness.call_ok(&client, create_request("/a/b"));
    assert_eq!(
        take_warnings(&mut harness),
        ["quota of /a: 2 Nodes, limit 1"]
    );
    assert_eq!(harness.server.counters().quota_warnings, 1);
    let (mut harness, client) = quota_harness(HARD_LIMITS, false);
    for child in 0..3 {
        harness.call_ok(&client, create_request(&format!("/a/{child}")));
    }
    assert_eq!(
        take_warnings(&mut harness),
        ["quota of /a: 4 Nodes, limit 3"]
    );
    assert_eq!(harness.server.counters().quota_refused, 0);
}

#[test]
fn pending_writes_count_towards_the_quota() {
    let (mut harness, client) = quota_harness(HARD_LIMITS, true);
    let requests = vec![
        create_request("/a/b"),
        create_request("/a/c"),
        create_request("/a/d"),
        set_data_request("/a/b", "01234"),
        set_data_request("/a/c", "012345"),
        set_data_request("/a/b", ""),
        set_data_request("/a/c", "012345"),
        delete_request("/a/b"),
        create_request("/a/d"),
        Request::Multi(vec![
            delete_op("/a/c"),
            create_op("/a/e"),
            create_op("/a/f"),
        ]),
        create_request("/a/e"),
        Request::Multi(vec![delete_op("/a/c"), create_op("/a/e")]),
    ];
    let codes = send_pipelined(&mut harness, &client, requests);
    let mut expected = [OK; 12];
    for refused in [2, 4, 10] {
        expected[refused] = QUOTA_EXCEEDED;
    }
    assert_eq!(codes, expected);
    assert!(harness.server.is_idle());
    let children = harness.server.tree().get("/a").unwrap().children();
    assert_eq!(children.collect::<Vec<_>>(), ["d", "e"]);
}

#[test]
fn ephemerals_count_until_their_session_is_about_to_end() {
    let (mut harness, client) = quota_harness(HARD_LIMITS, true);
    let other = harness.connect();
    for path in ["/a/b", "/a/c"] {
        harness.send(&other, create_ephemeral_request(path));
    }
    harness.send(&client, create_request("/a/d"));
    harness.send(&other, Request::CloseSession);
    harness.send(&client, create_request("/a/d"));
    harness.send(&client, create_request("/a/e"));
    harness.send(&client, create_request("/a/f"));
    harness.take_effects();
    harness.flush();
    let lines = harness.take_effect_lines();
    let codes: Vec<&str> = lines
        .iter()
        .filter(|line| line.starts_with(&format!("reply {} ", client.conn.0)))
        .filter_map(|line| line.rsplit(' ').next())
        .collect();
    assert_eq!(codes, ["QUOTAEXCEEDED", "OK", "OK", "QUOTAEXCEEDED"]);
}

#[test]
fn a_pending_quota_applies_once_its_statistics_are_known() {
    let (mut harness, client) = harness_with_client(true);
    let mut requests: Vec<Request> = quota_node_requests("/a", HARD_LIMITS).into();
    requests.extend(["/a/b", "/a/c", "/a/d"].map(create_request));
    assert_eq!(send_pipelined(&mut harness, &client, requests), [OK; 5]);
    let requests = ["/a/e", "/a/f"].map(create_request).into();
    let codes = send_pipelined(&mut harness, &client, requests);
    assert_eq!(codes, [QUOTA_EXCEEDED; 2]);

    // Only the quota is flushed. The later writes are still pending.
    let (mut harness, client) = harness_with_client(true);
    for request in quota_node_requests("/a", HARD_LIMITS) {
        harness.send(&client, request);
    }
    let zxid = harness.log.last().unwrap().header.zxid;
    for path in ["/a/b", "/a/c"] {
        harness.send(&client, create_request(path));
    }
    harness.handle_input(crate::Input::Flushed { zxid });
    let requests = ["/a/d"].map(create_request).into();
    let codes = send_pipelined(&mut harness, &client, requests);
    assert_eq!(codes, [OK, OK, QUOTA_EXCEEDED]);
}

/// A request that changes a quota, or something that quotas count.
fn random_request() -> impl Strategy<Value = Request> {
    let subtree = prop::sample::select(vec!["/a", "/a/b"]);
    let path = prop::sample::select(vec!["/a/b", "/a/c", "/a/b/c", "/a/b/d", "/d"]);
    let op = prop_oneof![
        (path.clone(), 0..6_usize).prop_map(|(path, bytes)| MultiOp::Create(Create {
            data: Some(vec![b'x'; bytes].into()),
            ..create_with_op_code(OpCode::CREATE, path, CreateMode::Persistent)
        })),
        path.clone().prop_map(delete_op),
        (path, 0..12_usize).prop_map(|(path, bytes)| MultiOp::SetData {
            path: path.into(),
            data: Some(vec![b'x'; bytes].into()),
            version: -1,
        }),
    ];
    let single = op.clone().prop_map(|op| match op {
        MultiOp::Create(create) => Request::Create(create),
        MultiOp::Delete { path, version } => Request::Delete { path, version },
        MultiOp::SetData {
            path,
            data,
            version,
        } => Request::SetData {
            path,
            data,
            version,
        },
        MultiOp::Check { .. } | MultiOp::Extended(_) => unreachable!(),
    });
    prop_oneof![
        8 => single,
        3 => prop::collection::vec(op, 1..4).prop_map(Request::Multi),
        1 => (subtree.clone(), 2..6_u8, 5..15_u8).prop_map(|(subtree, count, bytes)| {
            let limits = format!("count=-1,bytes=-1=;byteHardLimit={bytes};countHardLimit={count}");
            set_data_request(&format!("/zookeeper/quota{subtree}/zookeeper_limits"), &limits)
        }),
        1 => subtree.clone().prop_map(|subtree| {
            delete_request(&format!("/zookeeper/quota{subtree}/zookeeper_limits"))
        }),
        1 => subtree.prop_map(|subtree| {
            let [limits, _] = quota_node_requests(subtree, HARD_LIMITS);
            limits
        }),
    ]
}

/// A harness with quotas on `/a` and `/a/b`.
fn with_nested_quotas() -> (StandaloneHarness, StandaloneClient) {
    let (mut harness, client) = quota_harness(HARD_LIMITS, true);
    harness.call_ok(&client, create_request("/zookeeper/quota/a/b"));
    for request in quota_node_requests("/a/b", HARD_LIMITS) {
        harness.call_ok(&client, request);
    }
    (harness, client)
}

proptest! {
    #[test]
    fn pending_writes_count_like_applied_ones(
        requests in prop::collection::vec((random_request(), prop::bool::weighted(0.2)), 1..60)
    ) {
        let (mut pipelined, client) = with_nested_quotas();
        let (mut one_by_one, _) = with_nested_quotas();
        for (request, is_flushed) in requests {
            pipelined.send(&client, request.clone());
            one_by_one.send(&client, request);
            one_by_one.flush();
            if is_flushed {
                pipelined.flush();
            }
        }
        pipelined.flush();
        let logs = [&pipelined, &one_by_one].map(|harness| format!("{:?}", harness.log));
        prop_assert_eq!(&logs[0], &logs[1]);
        prop_assert!(pipelined.server.is_idle());
    }
}

#[test]
fn a_client_reads_whether_the_server_enforces_quotas() {
    for (is_enforced, expected) in [(false, "false"), (true, "true")] {
        let (mut harness, client) = harness_with_client(is_enforced);
        // A znode at this path does not change the answer.
        harness.call_ok(&client, create_with_data_request(ENFORCEMENT_PATH, "other"));
        let response = harness.call_ok(&client, get_data_request(ENFORCEMENT_PATH, false));
        assert!(matches!(response, Response::Data(Some(data), _) if data == expected));
    }
}
