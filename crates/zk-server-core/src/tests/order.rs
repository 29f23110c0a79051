//! The order of replies.

use alloc::vec;
use alloc::vec::Vec;

use zk_proto::{OpCode, Request, Response, Xid, Zxid};

use super::standalone::{StandaloneHarness, format_effect, incoming_request};
use super::{
    add_auth_request, create_request, delete_request, exists_request, get_data_request,
    set_data_request, sync_request,
};
use crate::{Effect, Input};

#[test]
fn a_write_is_answered_when_it_is_on_disk_and_not_before() {
    let (mut harness, client) = StandaloneHarness::with_client();
    harness.send(&client, create_request("/a"));
    harness.assert_effects(&[]);
    assert_eq!(harness.server.outstanding_count(), 1);
    harness.flush();
    harness.assert_effects(&["reply 1 x1 z2 OK"]);
    assert_eq!(harness.server.outstanding_count(), 0);
}

#[test]
fn writes_are_appended_before_earlier_writes_are_flushed() {
    let (mut harness, client) = StandaloneHarness::with_client();
    for path in ["/a", "/a/b", "/a/b/c"] {
        harness.send(&client, create_request(path));
    }
    assert_eq!(harness.log.len(), 4);
    harness.handle_input(Input::Flushed { zxid: Zxid(3) });
    harness.assert_effects(&["reply 1 x1 z2 OK", "reply 1 x2 z3 OK"]);
    harness.flush();
    harness.assert_effects(&["reply 1 x3 z4 OK"]);
}

#[test]
fn prepared_changes_are_outstanding_until_they_are_applied() {
    let (mut harness, client) = StandaloneHarness::with_client();
    let counts = |harness: &StandaloneHarness| {
        let counts = harness.server.change_counts().unwrap();
        (counts.prepared, counts.outstanding)
    };
    harness.send(&client, create_request("/a"));
    harness.send(&client, set_data_request("/a", "one"));
    assert_eq!(counts(&harness), (3, 3));
    harness.flush();
    assert_eq!(counts(&harness), (3, 0));
}

#[test]
fn a_read_runs_at_once_when_its_session_has_no_write_pending() {
    let (mut harness, writer, reader) = StandaloneHarness::with_two_clients();
    harness.send(&writer, create_request("/a"));
    harness.take_effects();
    harness.send(&reader, exists_request("/a", false));
    harness.assert_effects(&["reply 2 x2 z2 NONODE"]);
}

#[test]
fn each_read_sees_its_sessions_writes_before_it_and_none_after_it() {
    let (mut harness, client) = StandaloneHarness::with_client();
    let requests = vec![
        incoming_request(Xid(1), create_request("/a")),
        incoming_request(Xid(2), get_data_request("/a", false)),
        incoming_request(Xid(3), set_data_request("/a", "one")),
        incoming_request(Xid(4), get_data_request("/a", false)),
        incoming_request(Xid(5), delete_request("/a")),
        incoming_request(Xid(6), Request::Ping),
        incoming_request(Xid(7), exists_request("/a", false)),
    ];
    let conn = client.conn;
    harness.handle_input(Input::Requests { conn, requests });
    harness.flush();
    let replies = harness.take_effects();
    let texts: Vec<_> = replies.iter().map(format_effect).collect();
    assert_eq!(
        texts,
        [
            "reply 1 x1 z2 OK",
            "reply 1 x2 z2 OK",
            "reply 1 x3 z3 OK",
            "reply 1 x4 z3 OK",
            "reply 1 x5 z4 OK",
            "reply 1 x-2 z4 OK",
            "reply 1 x7 z4 NONODE",
        ]
    );
    let data = replies.iter().filter_map(|effect| match effect {
        Effect::Reply {
            response: Response::Data(data, _),
            ..
        } => data.clone(),
        _ => None,
    });
    assert_eq!(data.collect::<Vec<_>>(), ["", "one"]);
}

#[test]
fn refused_and_malformed_requests_are_answered_in_order() {
    let (mut harness, client) = StandaloneHarness::with_client();
    harness.send(&client, create_request("/a"));
    harness.send_malformed(&client, OpCode::GET_DATA);
    harness.send_malformed(&client, OpCode::CREATE);
    harness.send(&client, delete_request("/missing"));
    harness.send(&client, sync_request());
    harness.flush();
    harness.assert_effects(&[
        "reply 1 x1 z2 OK",
        "reply 1 x2 z2 MARSHALLINGERROR",
        "reply 1 x3 z2 MARSHALLINGERROR",
        "reply 1 x4 z3 NONODE",
        "reply 1 x5 z3 OK",
    ]);
}

#[test]
fn an_identity_counts_at_once_although_the_reply_to_auth_waits() {
    let (mut harness, client) = StandaloneHarness::with_client();
    harness.send(&client, create_request("/a"));
    harness.send(&client, add_auth_request("a:b"));
    let acl = vec![super::acl_entry(zk_proto::Perms::ALL, "auth", "")];
    harness.send(&client, super::create_with_acl_request("/b", "", acl));
    harness.assert_effects(&[]);
    harness.flush();
    harness.assert_effects(&["reply 1 x1 z2 OK", "reply 1 x2 z0 OK", "reply 1 x3 z3 OK"]);
}

#[test]
fn a_failed_auth_is_answered_after_earlier_writes_and_closes_the_connection() {
    let (mut harness, client) = StandaloneHarness::with_client();
    harness.send(&client, create_request("/a"));
    let auth = zk_proto::Auth {
        kind: 0,
        scheme: "kerberos".into(),
        auth: bytes::Bytes::new(),
    };
    harness.send(&client, Request::Auth(auth));
    harness.send(&client, create_request("/after-the-failure"));
    harness.flush();
    harness.assert_effects(&[
        "reply 1 x1 z2 OK",
        "reply 1 x2 z0 AUTHFAILED",
        "close 1 AuthFailed { scheme: \"kerberos\" }",
    ]);
    assert_eq!(harness.log.len(), 2);
    assert_eq!(harness.server.counters().auth_failed, 1);
}

#[test]
fn an_unknown_operation_is_answered_in_order_and_closes_the_connection() {
    let (mut harness, client) = StandaloneHarness::with_client();
    harness.send(&client, create_request("/a"));
    harness.send(&client, Request::Unsupported(OpCode(13)));
    harness.send(&client, Request::Ping);
    harness.flush();
    harness.assert_effects(&[
        "reply 1 x1 z2 OK",
        "reply 1 x2 z-1 UNIMPLEMENTED",
        "close 1 Unsupported(OpCode(13))",
    ]);
}

#[test]
fn a_session_that_moved_sees_the_writes_of_its_old_connection() {
    let (mut harness, client) = StandaloneHarness::with_client();
    harness.send(&client, create_request("/a"));
    let moved = harness.reconnect(&client);
    harness.send(&moved, exists_request("/a", false));
    harness.assert_effects(&["close 1 SessionMoved", "accept 2 10000"]);
    harness.flush();
    harness.assert_effects(&["reply 2 x2 z2 OK"]);
}

#[test]
fn sasl_without_a_mechanism_proves_nothing_and_is_answered() {
    let (mut harness, client) = StandaloneHarness::with_client();
    let (header, response) = harness.call_with_header(&client, Request::Sasl { token: None });
    assert_eq!((header.zxid, response), (Zxid(0), Response::Token(None)));
}
