//! An ordinary outage and an ensemble that has lost its data look similar. The client must
//! distinguish them.

use super::*;

/// The newest transaction that the client has seen.
const SEEN_ZXID: i64 = 77;

/// A client that has seen [`SEEN_ZXID`] and then lost its connection.
fn suspended_session() -> SessionHarness {
    let mut harness = SessionHarness::connected();
    harness.submit(1, get_data_request("/a"));
    harness.reply(Xid(1), SEEN_ZXID, Ok(&data_response()));
    harness.take_requests();
    harness.lose_connection();
    harness.take_actions();
    harness
}

/// Refuses the client until it checks the history. Returns the time since the first refusal.
fn refuse_until_history_check(harness: &mut SessionHarness) -> Duration {
    let mut first = None;
    for _ in 0..100 {
        let handshake = harness.connect();
        if matches!(harness.session.phase, ConnectionPhase::CheckingHistory(_)) {
            assert_handshake(&handshake, SessionId(0), Zxid(0));
            return harness.now - first.expect("a check follows a refusal");
        }
        assert_eq!(handshake.last_zxid_seen, Zxid(SEEN_ZXID));
        first.get_or_insert(harness.now);
        harness.lose_connection();
    }
    panic!("the client never checks the history");
}

/// Opens the session of a check and answers its write.
fn answer_history_check(harness: &mut SessionHarness, zxid: i64, err: ErrorCode) {
    harness.grant_session(99);
    let sent = harness.take_requests();
    let ops = sent.iter().map(|(_, request)| request.op());
    assert!(ops.eq([OpCode::SET_DATA, OpCode::CLOSE_SESSION]));
    harness.reply(sent[0].0, zxid, Err(err));
    harness.reply(sent[1].0, zxid + 1, Ok(&Response::Empty));
}

#[test]
fn a_lost_history_leads_to_a_new_session_and_a_gap() {
    let mut harness = SessionHarness::connected();
    harness.watch_data(1, "/once", SEEN_ZXID);
    harness.watch_persistently(2, "/stream", SEEN_ZXID);
    harness.lose_connection();
    let refused = refuse_until_history_check(&mut harness);
    assert!(
        refused >= SESSION_TIMEOUT / 4 && refused <= SESSION_TIMEOUT / 3,
        "{refused:?}"
    );
    answer_history_check(&mut harness, 3, ErrorCode::BAD_VERSION);
    let actions = harness.take_actions();
    assert_eq!(session_ends(&actions), [SessionEnd::HistoryLost]);
    assert!(actions.iter().any(|action| matches!(
        action,
        SessionAction::HistoryLost {
            seen: Zxid(SEEN_ZXID),
            newest: Zxid(3)
        }
    )));
    // The client opens the new session at once. It does not accept a server that is behind the one
    // in the check.
    let before = harness.now;
    let handshake = harness.connect();
    assert_eq!(harness.now, before);
    assert_handshake(&handshake, SessionId(0), Zxid(3));
    harness.grant_session(8);
    let since = Zxid(0);
    let cause = GapCause::HistoryLost;
    let gap = WatchEvent::Gap { since, cause };
    assert_eq!(harness.take_watch_items(), [(2, Ok(gap))]);
    // With zxid zero, the server sends an event for every one-shot watch whose znode exists or was
    // deleted.
    let resent = set_watches_requests(harness.take_requests());
    assert_eq!(resent[0].relative_zxid, Zxid(0));
    assert_eq!(resent[0].data, ["/once"]);
}

#[test]
fn each_commit_of_a_check_may_take_as_long_as_an_attempt() {
    let mut harness = suspended_session();
    refuse_until_history_check(&mut harness);
    let commit = harness.session.connect_timeout(harness.now) - ms(1);
    harness.tick(commit);
    harness.grant_session(99);
    harness.tick(commit);
    harness.reply(Xid(1), 3, Err(ErrorCode::BAD_VERSION));
    harness.reply(Xid(2), 4, Ok(&Response::Empty));
    assert_eq!(
        session_ends(&harness.take_actions()),
        [SessionEnd::HistoryLost]
    );
}

#[test]
fn a_server_that_was_behind_does_not_end_the_session() {
    let mut harness = suspended_session();
    refuse_until_history_check(&mut harness);
    answer_history_check(&mut harness, SEEN_ZXID + 1, ErrorCode::BAD_VERSION);
    assert_eq!(session_ends(&harness.take_actions()), []);
    let handshake = harness.connect();
    assert_handshake(&handshake, SessionId(7), Zxid(SEEN_ZXID));
}

/// Such servers refuse all clients, so the check gets no answer.
#[test]
fn servers_without_a_quorum_do_not_prove_a_lost_history() {
    let mut harness = suspended_session();
    for _ in 0..300 {
        let handshake = harness.connect();
        let is_check = matches!(harness.session.phase, ConnectionPhase::CheckingHistory(_));
        let seen = if is_check { 0 } else { SEEN_ZXID };
        assert_eq!(handshake.last_zxid_seen, Zxid(seen));
        harness.lose_connection();
        let ended = session_ends(&harness.take_actions());
        assert!(ended.iter().all(|end| *end == SessionEnd::ExpiredLocally));
    }
    assert_eq!(harness.session.seen_history.last_zxid, Zxid(SEEN_ZXID));
}

/// A server without a quorum can send these errors too.
#[test]
fn an_error_without_a_transaction_proves_nothing() {
    for err in [
        ErrorCode::NOT_READ_ONLY,
        ErrorCode::THROTTLED_OP,
        ErrorCode::AUTH_FAILED,
    ] {
        let mut harness = suspended_session();
        refuse_until_history_check(&mut harness);
        answer_history_check(&mut harness, 3, err);
        assert_eq!(session_ends(&harness.take_actions()), []);
        assert_eq!(harness.session.seen_history.last_zxid, Zxid(SEEN_ZXID));
    }
}

#[test]
fn a_check_without_an_answer_is_given_up() {
    let mut harness = suspended_session();
    refuse_until_history_check(&mut harness);
    harness.grant_session(99);
    harness.take_actions();
    harness.now = harness.session.next_deadline().unwrap();
    harness.session.on_tick(harness.now);
    assert!(is_disconnect(&harness.take_actions()[0]));
    assert_eq!(harness.connect().last_zxid_seen, Zxid(SEEN_ZXID));
}

#[test]
fn a_check_uses_the_server_that_has_just_refused_the_client() {
    let mut harness = suspended_session();
    let mut same = Vec::new();
    loop {
        harness.connect();
        for action in harness.take_actions() {
            if let SessionAction::Connect { same_server, .. } = action {
                same.push(same_server);
            }
        }
        if matches!(harness.session.phase, ConnectionPhase::CheckingHistory(_)) {
            break;
        }
        harness.lose_connection();
    }
    assert_eq!(same.pop(), Some(true));
    assert!(same.len() > 1 && !same.contains(&true), "{same:?}");
}

/// The waits between attempts have become long by then, and there are several servers to try.
#[test]
fn a_check_starts_soon_after_a_long_outage() {
    let max_backoff = Duration::from_secs(5);
    let mut harness = SessionHarness::new(SessionConfig {
        server_count: 3,
        max_backoff,
        ..config()
    });
    harness.open_connection(7);
    harness.submit(1, get_data_request("/a"));
    harness.reply(Xid(1), SEEN_ZXID, Ok(&data_response()));
    harness.lose_connection();
    for _ in 0..100 {
        while !matches!(harness.session.phase, ConnectionPhase::Connecting { .. }) {
            harness.tick_to_deadline();
        }
        harness.lose_connection();
        harness.take_actions();
    }
    let refused = refuse_until_history_check(&mut harness);
    assert!(refused <= 3 * max_backoff, "{refused:?}");
}

#[test]
fn a_check_proves_the_identities_of_the_client() {
    let auths = vec![("digest".to_owned(), Bytes::from_static(b"u:p"))];
    let mut harness = SessionHarness::new(SessionConfig { auths, ..config() });
    harness.open_connection(7);
    harness.take_requests();
    harness.reply(Xid::AUTH, SEEN_ZXID, Ok(&Response::Empty));
    harness.lose_connection();
    refuse_until_history_check(&mut harness);
    harness.grant_session(99);
    let sent = harness.take_requests();
    let ops = sent.iter().map(|(_, request)| request.op());
    assert!(ops.eq([OpCode::AUTH, OpCode::SET_DATA, OpCode::CLOSE_SESSION]));
}

#[test]
fn resuming_a_session_of_a_lost_history_stops_the_client() {
    let token = SessionToken::new(SessionId(5), &[1; 16], SESSION_TIMEOUT, Zxid(SEEN_ZXID));
    let resume = Some(token);
    let mut harness = SessionHarness::new(SessionConfig { resume, ..config() });
    refuse_until_history_check(&mut harness);
    answer_history_check(&mut harness, 3, ErrorCode::NO_AUTH);
    assert_eq!(harness.take_stop_reason(), SessionEnd::HistoryLost);
}

/// An operator may have to restart a server.
#[test]
fn continued_refusals_are_reported_once() {
    let reports = |harness: &mut SessionHarness| {
        let mut seen = Vec::new();
        for _ in 0..50 {
            harness.connect();
            harness.lose_connection();
            for action in harness.take_actions() {
                if let SessionAction::HandshakesRefused { last_zxid } = action {
                    seen.push(last_zxid);
                }
            }
        }
        seen
    };
    // A client that has seen no transaction cannot be ahead of a server.
    assert_eq!(reports(&mut SessionHarness::new(config())), []);
    let mut harness = suspended_session();
    assert_eq!(reports(&mut harness), [Zxid(SEEN_ZXID)]);
    harness.connect();
    if matches!(harness.session.phase, ConnectionPhase::CheckingHistory(_)) {
        harness.lose_connection();
        harness.connect();
    }
    harness.grant_session(8);
    harness.lose_connection();
    assert_eq!(reports(&mut harness), [Zxid(SEEN_ZXID)]);
}
