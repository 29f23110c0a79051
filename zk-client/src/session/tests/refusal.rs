//! A server that refuses the credentials ends a connection, and never a running client.

use super::*;

fn refuse_login(harness: &mut SessionHarness) {
    let reason = "wrong password".to_owned();
    harness.session.on_credentials_refused(harness.now, reason);
}

#[test]
fn a_running_client_outlasts_refused_logins_and_waits_between_them() {
    let mut harness = SessionHarness::connected();
    harness.lose_connection();
    harness.submit(1, set_data_request("/a"));
    for _ in 0..100 {
        harness.connect();
        refuse_login(&mut harness);
        assert!(harness.take_results().is_empty());
    }
    assert!(harness.now > ms(100 * 400), "{:?}", harness.now);
    harness.open_connection(8);
    harness.expect_requests(&[set_data_request("/a")]);
}

/// Each attempt restarts the timeout of the session, and so keeps its locks.
#[test]
fn a_refused_client_stops_resuming_its_expired_session() {
    let mut harness = locally_expired_session();
    for _ in 0..3 {
        assert_eq!(harness.connect().session_id, SessionId(7));
        refuse_login(&mut harness);
        harness.take_actions();
    }
    assert_eq!(harness.connect().session_id, SessionId(0));
}

#[test]
fn a_new_client_reports_failure_after_every_server_has_refused_it_twice() {
    let is_failure = |action: &_| matches!(action, SessionAction::FirstLoginFailed);
    for (server_count, refusals) in [(1, 6), (3, 6), (5, 10)] {
        let mut harness = SessionHarness::with_config(|config| config.server_count = server_count);
        for _ in 0..refusals {
            assert!(!harness.take_actions().iter().any(is_failure));
            harness.connect();
            refuse_login(&mut harness);
        }
        assert!(harness.take_actions().iter().any(is_failure));
        assert!(!harness.session.is_stopped());
    }
}

#[test]
fn a_refused_identity_is_proved_again_until_the_caller_replaces_it() {
    let auth = |scheme: &str, auth: &'static str| (scheme.to_owned(), Bytes::from(auth));
    let proofs = |harness: &mut SessionHarness| {
        let proof = |(_, request)| match request {
            Request::Auth(auth) => auth.auth,
            other => panic!("{other:?}"),
        };
        let requests = harness.take_requests();
        requests.into_iter().map(proof).collect::<Vec<_>>()
    };
    let auths = vec![auth("token", "old"), auth("digest", "a:b")];
    let mut harness = SessionHarness::with_config(|config| config.auths = auths);
    harness.open_connection(7);
    harness.reply(Xid::AUTH, 0, Ok(&Response::Empty));
    harness.reply(Xid::AUTH, 0, Ok(&Response::Empty));
    harness.lose_connection();
    for _ in 0..10 {
        harness.take_actions();
        harness.open_connection(7);
        assert_eq!(proofs(&mut harness), ["old", "a:b"]);
        harness.reply(Xid::AUTH, 0, Err(ErrorCode::AUTH_FAILED));
        assert!(harness.take_actions().iter().any(is_disconnect));
    }
    let (scheme, proof) = auth("token", "new");
    harness.session.replace_identity(scheme, proof);
    harness.open_connection(7);
    assert_eq!(proofs(&mut harness), ["a:b", "new"]);
}

#[test]
fn a_request_that_needs_a_login_goes_to_other_servers_before_it_fails() {
    let code = ErrorCode::SESSION_CLOSED_REQUIRE_SASL_AUTH;
    let mut harness = SessionHarness::connected();
    harness.submit(1, set_data_request("/a"));
    for number in 1..=3 {
        harness.reply(Xid(number), 0, Err(code));
        assert!(harness.take_results().is_empty());
        harness.open_connection(7);
        harness.expect_requests(&[set_data_request("/a")]);
    }
    harness.reply(Xid(4), 0, Err(code));
    let results = harness.take_results();
    assert_failed(&results[0].1, &ErrorKind::Server(code), Outcome::NotApplied);
    assert!(!harness.session.is_stopped());
}
