//! How sessions begin, resume, move, expire and close.

use alloc::vec;
use alloc::vec::Vec;

use bytes::Bytes;
use zk_proto::{
    ConnectRequest, CreateMode, DisconnectTimeout, Request, Response, SessionId, Txn, Xid, Zxid,
    session_password,
};

use super::standalone::{
    StandaloneClient, StandaloneHarness, configured_harness, connect_request, incoming_request,
};
use super::{
    create_ephemeral_request, create_mode_op, create_request, delete_op, delete_request,
    exists_request, strings,
};
use crate::{ConnId, CoreConfig, Input, SessionPasswords};
use core::time::Duration;

fn close_session_paths(harness: &StandaloneHarness) -> Vec<alloc::string::String> {
    match &harness.log.last().unwrap().txn {
        Txn::CloseSession { paths: Some(paths) } => paths.clone(),
        other => panic!("{other:?}"),
    }
}

#[track_caller]
fn assert_session_refused(harness: &mut StandaloneHarness, ConnId(conn): ConnId) {
    let accept = alloc::format!("accept {conn} 0");
    harness.assert_effects(&[&accept, &alloc::format!("close {conn} SessionRefused")]);
}

#[test]
fn a_session_is_accepted_when_it_is_on_disk() {
    let mut harness = StandaloneHarness::new();
    let conn = harness.send_handshake(connect_request(10_000));
    harness.assert_effects(&[]);
    assert_eq!(
        harness.log[0].txn,
        Txn::CreateSession { timeout_ms: 10_000 }
    );
    harness.flush();
    let response = harness.connect_response(conn);
    assert_eq!(response.timeout_ms, 10_000);
    assert_eq!(response.session_id, harness.log[0].header.session);
    assert_ne!(response.password, session_password(response.session_id)[..]);
    assert_eq!(response.read_only, Some(false));
    let first_byte = response.session_id.0 >> 56;
    assert_eq!(first_byte, 1, "the first byte is the server's id");
}

#[test]
fn timeouts_are_clamped() {
    let mut harness = StandaloneHarness::new();
    for (asked, granted) in [(-1, 6_000), (1, 6_000), (7_000, 7_000), (i32::MAX, 60_000)] {
        let conn = harness.send_handshake(connect_request(asked));
        harness.flush();
        assert_eq!(harness.connect_response(conn).timeout_ms, granted);
    }
}

#[test]
fn a_client_without_the_read_only_byte_gets_none() {
    let mut harness = StandaloneHarness::new();
    let conn = harness.send_handshake(ConnectRequest {
        read_only: None,
        ..connect_request(10_000)
    });
    harness.flush();
    assert_eq!(harness.connect_response(conn).read_only, None);
}

#[test]
fn a_client_ahead_of_the_server_is_closed_without_an_answer() {
    let mut harness = StandaloneHarness::new();
    harness.connect();
    harness.send_handshake(ConnectRequest {
        last_zxid_seen: Zxid(2),
        ..connect_request(10_000)
    });
    harness.assert_effects(&["close 2 ClientAhead { seen: Zxid(2), ours: Zxid(1) }"]);
    harness.send_handshake(ConnectRequest {
        last_zxid_seen: Zxid(1),
        ..connect_request(10_000)
    });
    harness.flush();
    harness.assert_effects(&["accept 3 10000"]);
}

#[test]
fn a_wrong_password_or_session_is_refused_and_the_session_stays_open() {
    let (mut harness, client) = StandaloneHarness::with_client();
    let mut one_bit_off = client.password.to_vec();
    one_bit_off[15] ^= 1;
    for (session_id, password) in [
        (client.session, Bytes::new()),
        (client.session, Bytes::from_static(&[0; 16])),
        (client.session, [&client.password[..], b"x"].concat().into()),
        (client.session, one_bit_off.into()),
        (
            SessionId(77),
            session_password(SessionId(77)).to_vec().into(),
        ),
    ] {
        let conn = harness.send_handshake(ConnectRequest {
            session_id,
            password,
            ..connect_request(10_000)
        });
        assert_session_refused(&mut harness, conn);
    }
    harness.call_ok(&client, Request::Ping);
}

/// A client can compute the password of every session whose id it knows. Therefore it must not be
/// able to guess the ids of other sessions from its own.
#[test]
fn a_session_id_does_not_reveal_the_ids_of_other_sessions() {
    let mut harness = StandaloneHarness::new();
    let clients: Vec<_> = (0..20).map(|_| harness.connect()).collect();
    for client in &clients {
        for distance in (-100..=100).filter(|&distance| distance != 0) {
            let near = SessionId(client.session.0 + distance);
            assert!(clients.iter().all(|other| other.session != near), "{near}");
        }
    }
}

#[test]
fn passwords_cannot_be_computed_from_session_ids() {
    let secret = SessionPasswords::with_secret(b"shared by the members");
    for passwords in [CoreConfig::default().session_passwords, secret] {
        let (mut harness, client) =
            configured_harness(|config| config.session_passwords = passwords);
        harness.take_effects();
        let conn = harness.send_handshake(ConnectRequest {
            session_id: client.session,
            password: session_password(client.session).to_vec().into(),
            ..connect_request(10_000)
        });
        assert_session_refused(&mut harness, conn);
        let back = harness.reconnect(&client);
        harness.call_ok(&back, Request::Ping);
    }
}

#[test]
fn a_resumed_session_leaves_its_old_connection() {
    let (mut harness, client) = StandaloneHarness::with_client();
    harness
        .call(&client, exists_request("/a", true))
        .unwrap_err();
    let moved = harness.reconnect(&client);
    harness.take_effects();
    let late = incoming_request(Xid(9), create_request("/late"));
    harness.send_batch(&client, vec![late]);
    let logged = harness.log.len();
    assert_eq!(logged, 1, "requests on the old connection are ignored");
    harness.call_ok(&moved, create_request("/a"));
    let lines = harness.take_effect_lines();
    assert_eq!(lines, ["reply 2 x2 z2 OK"], "its watches have ended");
    harness.disconnect(client.conn);
    harness.call_ok(&moved, Request::Ping);
    assert_eq!(harness.server.counters().resume_attempts, 1);
}

#[test]
fn sessions_outlive_their_connections_and_restarts_of_the_server() {
    let (mut harness, client) = StandaloneHarness::with_client();
    harness.call_ok(&client, create_ephemeral_request("/e"));
    harness.disconnect(client.conn);
    assert_eq!(harness.server.global_session_count(), 1);
    let mut harness = StandaloneHarness::from_recovered(CoreConfig::default(), harness.recover());
    let client = harness.reconnect(&client);
    harness.assert_effects(&["accept 1 10000"]);
    harness.call_ok(&client, exists_request("/e", false));
}

#[test]
fn a_recovered_session_expires_after_its_whole_timeout() {
    let mut harness = StandaloneHarness::new();
    harness.connect();
    let mut harness = StandaloneHarness::from_recovered(CoreConfig::default(), harness.recover());
    harness.advance_time(9_999);
    assert_eq!(harness.log.len(), 0);
    harness.advance_time(3_001);
    assert_eq!(harness.log.len(), 1);
}

#[test]
fn a_session_expires_with_a_transaction() {
    let (mut harness, client) = StandaloneHarness::with_client();
    harness.call_ok(&client, create_ephemeral_request("/e"));
    harness.take_effects();
    harness.advance_time(10_999);
    assert_eq!(harness.log.len(), 2);
    harness.advance_time(1);
    assert_eq!(close_session_paths(&harness), ["/e"]);
    assert_eq!(harness.log.last().unwrap().header.cxid, Xid(0));
    assert!(harness.has_node("/e"));
    harness.flush();
    harness.assert_effects(&["close 1 SessionExpired"]);
    assert!(!harness.has_node("/e"));
    assert_eq!(harness.server.global_session_count(), 0);
    assert_eq!(harness.server.counters().sessions_expired, 1);
}

#[test]
fn any_request_keeps_a_session_alive() {
    let (mut harness, client) = StandaloneHarness::with_client();
    for _ in 0..20 {
        harness.advance_time(5_000);
        harness.call_ok(&client, Request::Ping);
    }
    assert_eq!(harness.server.global_session_count(), 1);
    for _ in 0..13 {
        harness.advance_time(1_000);
    }
    harness.flush();
    assert_eq!(harness.server.global_session_count(), 0);
}

#[test]
fn a_server_that_shuts_down_ends_no_session_and_requests_no_ticks() {
    let (mut harness, client) = StandaloneHarness::with_client();
    harness.send(&client, create_request("/taken"));
    let now = harness.now;
    harness.server.handle(now, Input::BeginShutdown);
    harness.advance_time(20_000);
    assert_eq!(harness.server.next_deadline(), None);
    harness.flush();
    assert_eq!(harness.server.global_session_count(), 1);
}

#[test]
fn requests_of_an_expired_session_are_ignored() {
    let (mut harness, client) = StandaloneHarness::with_client();
    harness.advance_time(11_000);
    harness.send(&client, create_ephemeral_request("/ghost"));
    assert_eq!(harness.log.len(), 2, "createSession and closeSession");
    harness.reconnect(&client);
    harness.assert_effects(&[
        "close 1 SessionMoved",
        "accept 2 0",
        "close 2 SessionRefused",
    ]);
}

#[test]
fn the_end_of_a_session_also_deletes_its_pending_ephemerals() {
    let (mut harness, client, other) = StandaloneHarness::with_two_clients();
    harness.call_ok(&client, create_ephemeral_request("/old"));
    harness.call_ok(&client, create_ephemeral_request("/gone"));
    harness.send(&client, create_ephemeral_request("/pending"));
    harness.send(&other, delete_request("/gone"));
    let ops = vec![create_mode_op("/in-multi", CreateMode::EphemeralSequential)];
    harness.send(&client, Request::Multi(ops));
    harness.send(&client, Request::CloseSession);
    let paths = close_session_paths(&harness);
    assert_eq!(paths, ["/old", "/in-multi0000000003", "/pending"]);
    harness.flush();
    assert_eq!(harness.server.tree().ephemeral_count(), 0);
    assert!(harness.server.is_idle());
}

#[test]
fn the_end_of_a_session_deletes_ephemerals_below_several_long_parents() {
    let (mut harness, client) = StandaloneHarness::with_client();
    let outer = ["/", &"o".repeat(1_000)].concat();
    let inner = [&outer, "/", &"i".repeat(1_000)].concat();
    harness.create_all(&client, &[&outer, &inner]);
    let parents = [&inner, &inner, "", &outer, &inner, ""];
    let names = ["/a", "/b", "/c", "/d", "/e", "/f"];
    let paths = parents.into_iter().zip(names);
    let paths: Vec<_> = paths
        .map(|(parent, name)| [parent, name].concat())
        .collect();
    for path in &paths {
        harness.call_ok(&client, create_ephemeral_request(path));
    }
    harness.send(&client, Request::CloseSession);
    assert_eq!(close_session_paths(&harness), paths);
    harness.flush();
    assert_eq!(harness.server.tree().ephemeral_count(), 0);
    assert!(harness.server.is_idle());
}

#[test]
fn an_ephemeral_of_a_multi_that_failed_is_not_listed() {
    let (mut harness, client) = StandaloneHarness::with_client();
    let ephemeral = |path| create_mode_op(path, CreateMode::Ephemeral);
    harness.send(&client, create_ephemeral_request("/kept"));
    let ops = vec![
        delete_op("/kept"),
        ephemeral("/kept"),
        ephemeral("/never"),
        delete_op("/missing"),
    ];
    harness.send(&client, Request::Multi(ops));
    harness.send(&client, Request::CloseSession);
    assert_eq!(close_session_paths(&harness), ["/kept"]);
    harness.flush();
    assert_eq!(harness.server.tree().ephemeral_count(), 0);
}

#[test]
fn an_ephemeral_recreated_by_another_session_is_left_alone() {
    let (mut harness, first, second) = StandaloneHarness::with_two_clients();
    harness.call_ok(&first, create_ephemeral_request("/e"));
    harness.send(&second, delete_request("/e"));
    harness.send(&second, create_ephemeral_request("/e"));
    harness.send(&first, Request::CloseSession);
    assert_eq!(close_session_paths(&harness), strings(&[]));
    harness.flush();
    let owned: Vec<_> = harness
        .server
        .tree()
        .ephemerals_of(second.session)
        .collect();
    assert_eq!(owned, ["/e"]);
}

#[test]
fn the_parent_of_closed_ephemerals_can_be_deleted_before_the_flush() {
    let (mut harness, first, second) = StandaloneHarness::with_two_clients();
    harness.call_ok(&first, create_request("/p"));
    harness.call_ok(&first, create_ephemeral_request("/p/e"));
    harness.send(&first, Request::CloseSession);
    let reply = harness.call(&second, delete_request("/p"));
    assert_eq!(reply, Ok(Response::Empty));
}

#[test]
fn a_client_that_closes_its_session_gets_a_reply_before_the_connection_ends() {
    let (mut harness, client) = StandaloneHarness::with_client();
    harness.send(&client, create_request("/a"));
    harness.send(&client, Request::CloseSession);
    harness.send(&client, Request::Ping);
    harness.flush();
    harness.assert_effects(&[
        "reply 1 x1 z2 OK",
        "reply 1 x2 z3 OK",
        "close 1 SessionClosed",
    ]);
    assert_eq!(harness.server.global_session_count(), 0);
    assert_eq!(harness.server.session_of(client.conn), None);
}

#[test]
fn a_connection_lost_while_its_session_opens_leaves_the_session_to_expire() {
    let mut harness = StandaloneHarness::new();
    let conn = harness.send_handshake(connect_request(6_000));
    harness.disconnect(conn);
    harness.flush();
    harness.assert_effects(&[]);
    assert_eq!(harness.server.global_session_count(), 1);
    harness.advance_time(9_000);
    harness.flush();
    assert_eq!(harness.server.global_session_count(), 0);
}

#[test]
fn a_connection_lost_with_writes_pending_gets_no_answer() {
    let (mut harness, client) = StandaloneHarness::with_client();
    harness.send(&client, create_request("/a"));
    harness.send(&client, Request::CloseSession);
    harness.disconnect(client.conn);
    harness.flush();
    harness.assert_effects(&[]);
    assert!(harness.has_node("/a"));
}

#[test]
fn the_limit_on_sessions_does_not_apply_to_resumed_ones() {
    let (mut harness, client) = configured_harness(|config| config.limits.sessions_max = 2);
    harness.connect();
    harness.send_handshake(connect_request(10_000));
    harness.assert_effects(&["close 3 TooManySessions"]);
    harness.reconnect(&client);
    harness.assert_effects(&["close 1 SessionMoved", "accept 4 10000"]);
}

#[test]
fn close_session_omits_the_paths_if_configured() {
    let (mut harness, client) = configured_harness(|config| config.close_session_paths = false);
    harness.call_ok(&client, create_ephemeral_request("/e"));
    harness.call_ok(&client, Request::CloseSession);
    let record = harness.log.last().unwrap();
    assert_eq!(record.txn, Txn::CloseSession { paths: None });
    assert_eq!(harness.server.tree().ephemeral_count(), 0);
    assert_eq!(harness.recover().tree.ephemeral_count(), 0);
}

#[test]
fn sessions_are_listed_in_order_with_their_connections() {
    let mut harness = StandaloneHarness::new();
    let mut clients = [harness.connect(), harness.connect()];
    clients.sort_by_key(|client| client.session);
    let [first, second] = clients;
    harness.disconnect(first.conn);
    let listed: Vec<_> = harness
        .server
        .sessions()
        .map(|session| (session.id, session.conn, session.timeout.as_secs()))
        .collect();
    let expected = [
        (first.session, None, 10),
        (second.session, Some(second.conn), 10),
    ];
    assert_eq!(listed, expected);
    let info = harness.server.session_of(second.conn).unwrap();
    assert_eq!(info.expires, Some(Duration::from_secs(1_011)));
}

#[expect(clippy::unnecessary_wraps, reason = "the field of a handshake")]
fn disconnect_timeout(timeout_ms: i32) -> Option<DisconnectTimeout> {
    let epoch = 0;
    Some(DisconnectTimeout { timeout_ms, epoch })
}

/// A client with a disconnect timeout of 1.5 s and an ephemeral `/e`.
fn with_disconnect_timeout() -> (StandaloneHarness, StandaloneClient) {
    let mut harness = StandaloneHarness::new();
    let conn = harness.send_handshake(ConnectRequest {
        disconnect: disconnect_timeout(1_500),
        ..connect_request(10_000)
    });
    harness.flush();
    let response = harness.connect_response(conn);
    assert_eq!(response.disconnect, disconnect_timeout(1_500));
    let client = StandaloneClient {
        conn,
        session: response.session_id,
        password: response.password,
    };
    harness.call_ok(&client, create_ephemeral_request("/e"));
    (harness, client)
}

impl StandaloneHarness {
    fn has_session_after(&mut self, millis: u64) -> bool {
        self.advance_time(millis);
        self.flush();
        self.server.global_session_count() == 1
    }
}

#[test]
fn a_session_ends_when_its_disconnect_timeout_is_over() {
    let (mut harness, client) = with_disconnect_timeout();
    harness.disconnect(client.conn);
    assert!(harness.has_session_after(1_499));
    assert!(!harness.has_session_after(301));
    assert_eq!(harness.server.tree().ephemeral_count(), 0);
    assert_eq!(harness.server.counters().sessions_expired, 1);
}

#[test]
fn a_session_that_is_resumed_in_time_has_its_session_timeout_again() {
    let (mut harness, client) = with_disconnect_timeout();
    harness.disconnect(client.conn);
    assert!(harness.has_session_after(1_499));
    let client = harness.reconnect(&client);
    assert!(harness.has_session_after(9_999));
    // This connection did not request a disconnect timeout.
    harness.call_ok(&client, Request::Ping);
    harness.disconnect(client.conn);
    assert!(harness.has_session_after(9_999));
}

/// The reports of clients and other servers wait while the process is suspended.
#[test]
fn a_server_that_was_suspended_ends_no_session_that_can_be_resumed() {
    let (mut harness, client) = with_disconnect_timeout();
    harness.disconnect(client.conn);
    harness.now.monotonic += Duration::from_secs(5);
    harness.handle_input(Input::Tick);
    harness.flush();
    harness.take_effects();
    harness.reconnect(&client);
    harness.assert_effects(&["accept 2 10000"]);
}

#[test]
fn a_server_that_shuts_down_cancels_disconnect_timeouts() {
    let (mut harness, client) = with_disconnect_timeout();
    harness.connect();
    harness.take_effects();
    harness.handle_input(Input::BeginShutdown);
    harness.assert_effects(&["None  z-1 to [1]"]);
    harness.disconnect(client.conn);
    harness.assert_effects(&[]);
}

#[test]
fn a_disconnect_timeout_is_shorter_than_the_session_timeout_and_not_too_short() {
    let mut harness = StandaloneHarness::new();
    for (asked, granted) in [
        (None, None),
        (Some(-1), None),
        (Some(0), Some(750)),
        (Some(751), Some(751)),
        (Some(9_999), Some(9_999)),
        (Some(10_000), None),
    ] {
        let conn = harness.send_handshake(ConnectRequest {
            disconnect: asked.and_then(disconnect_timeout),
            ..connect_request(10_000)
        });
        harness.flush();
        let response = harness.connect_response(conn);
        let expected = granted.and_then(disconnect_timeout);
        assert_eq!(response.disconnect, expected, "{asked:?}");
    }
}

#[test]
fn an_expiry_is_reported_once_with_the_timeout_that_is_over() {
    for (is_disconnect_timeout, timeout_ms) in [(false, 10_000), (true, 1_500)] {
        let (mut harness, client) = with_disconnect_timeout();
        if is_disconnect_timeout {
            harness.disconnect(client.conn);
        }
        assert!(!harness.has_session_after(30_000));
        let expected = crate::ExpiredSession {
            session: client.session,
            timeout: Duration::from_millis(timeout_ms),
            is_disconnect_timeout,
        };
        assert_eq!(harness.expired, [expected]);
    }
}

#[test]
fn a_session_that_its_client_closes_is_not_reported_as_expired() {
    let (mut harness, client) = with_disconnect_timeout();
    harness.send(&client, Request::CloseSession);
    assert!(!harness.has_session_after(30_000));
    assert_eq!(harness.expired, []);
}
