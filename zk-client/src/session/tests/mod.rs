//! Tests of the session without I/O. They pass time, frames and lost connections, and check the
//! actions and the output.

mod failover;
mod history_check;
mod refusal;
mod slow_servers;

use std::collections::VecDeque;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use proptest::prelude::*;
use zk_proto::{
    AddWatch, AddWatchMode, ConnectRequest, ConnectResponse, DisconnectTimeout, ErrorCode,
    EventType, KeeperState, OpCode, Reader, Record, ReplyHeader, Request, RequestHeader, Response,
    SessionId, Stat, WatcherEvent, Xid, Zxid, split_frame,
};

use super::{
    CleanupTarget, ConnectionPhase, Reply, SET_WATCHES_BYTES_MAX, Session, SessionAction,
    SessionConfig, SubmittedRequest, WatcherId,
};
use crate::error::{ErrorKind, Outcome};
use crate::session::token::SessionToken;
use crate::state::{SessionEnd, State};
use crate::watch::event::{GapCause, WatchEvent};

/// The session timeout that the server grants in these tests.
const SESSION_TIMEOUT: Duration = Duration::from_secs(12);

fn config() -> SessionConfig {
    SessionConfig {
        timeout: Duration::from_secs(30),
        disconnect_timeout: None,
        read_only: false,
        extensions: true,
        max_request_bytes: 1_000,
        server_count: 1,
        backoff: ms(100),
        max_backoff: ms(1000),
        seed: 1,
        auths: Vec::new(),
        resume: None,
    }
}

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// A session, its clock, and the server's end of its connection.
struct SessionHarness {
    session: Session<u32>,
    now: Duration,
}

impl SessionHarness {
    fn new(config: SessionConfig) -> Self {
        Self {
            session: Session::new(config),
            now: Duration::ZERO,
        }
    }

    fn with_config(configure: impl FnOnce(&mut SessionConfig)) -> Self {
        let mut config = config();
        configure(&mut config);
        Self::new(config)
    }

    /// Creates a session with id 7 that has a connection.
    fn connected() -> Self {
        let mut harness = Self::new(config());
        harness.open_connection(7);
        harness.take_actions();
        harness
    }

    fn take_actions(&mut self) -> Vec<SessionAction<u32>> {
        std::iter::from_fn(|| self.session.next_action()).collect()
    }

    fn tick(&mut self, pass: Duration) {
        self.now += pass;
        self.session.on_tick(self.now);
    }

    fn tick_to_deadline(&mut self) {
        self.now = self.now.max(self.session.next_deadline().unwrap());
        self.session.on_tick(self.now);
    }

    /// Advances the clock until the session requests a connection. Then opens it and returns the
    /// handshake.
    fn connect(&mut self) -> ConnectRequest {
        loop {
            self.tick_to_deadline();

            if self.session.actions.iter().any(is_connect) {
                break;
            }
        }
        self.session.on_connected(self.now);
        let frame = split_frame(self.session.output_buffer(), 1 << 20)
            .unwrap()
            .unwrap();
        ConnectRequest::decode(&mut Reader::new(&frame)).unwrap()
    }

    /// Connects, and grants the session `id`.
    fn open_connection(&mut self, id: i64) {
        self.connect();
        self.grant_session(id);
    }

    /// Replaces the connection with one that has the session `id`.
    fn reconnect(&mut self, id: i64) {
        self.lose_connection();
        self.open_connection(id);
    }

    fn reject_as_expired(&mut self) {
        self.receive_frame(|out| ConnectResponse::expired(Some(false)).encode(out));
    }

    fn grant_session(&mut self, id: i64) {
        self.grant_session_with(id, |_| {});
    }

    fn grant_session_with(&mut self, id: i64, change: impl FnOnce(&mut ConnectResponse)) {
        let mut response = ConnectResponse {
            protocol_version: 0,
            timeout_ms: i32::try_from(SESSION_TIMEOUT.as_millis()).unwrap(),
            session_id: SessionId(id),
            password: Bytes::from_static(&[9; 16]),
            read_only: Some(false),
            disconnect: None,
            has_extensions: false,
        };
        change(&mut response);
        self.receive_frame(|out| response.encode(out));
    }

    fn receive_frame(&mut self, content: impl FnOnce(&mut BytesMut)) {
        let mut out = BytesMut::new();
        content(&mut out);
        self.session.on_frame(self.now, &out.freeze());
    }

    fn reply(&mut self, xid: Xid, zxid: i64, result: Result<&Response, ErrorCode>) {
        let header = ReplyHeader {
            xid,
            zxid: Zxid(zxid),
            err: result.err().unwrap_or(ErrorCode::OK),
        };
        self.receive_frame(|out| {
            header.encode(out);
            if let Ok(response) = result {
                response.encode(out);
            }
        });
    }

    fn receive_event(&mut self, zxid: i64, event: EventType, path: &str) {
        self.receive_notification(zxid, event, KeeperState::SyncConnected, path);
    }

    /// Sends the event with which a server cancels the disconnect timeout.
    fn cancel_disconnect_timeout(&mut self) {
        self.receive_notification(-1, EventType::None, KeeperState::Disconnected, "");
    }

    fn receive_notification(
        &mut self,
        zxid: i64,
        event: EventType,
        state: KeeperState,
        path: &str,
    ) {
        let xid = Xid::NOTIFICATION;
        let zxid = Zxid(zxid);
        let err = ErrorCode::OK;
        let path = path.to_owned();
        self.receive_frame(|out| {
            ReplyHeader { xid, zxid, err }.encode(out);
            WatcherEvent { event, state, path }.encode(out);
        });
    }

    fn take_requests(&mut self) -> Vec<(Xid, Request)> {
        let mut requests = Vec::new();
        while let Some(frame) = split_frame(self.session.output_buffer(), 1 << 20).unwrap() {
            let mut reader = Reader::new(&frame);
            let header = RequestHeader::decode(&mut reader).unwrap();
            let request = Request::decode(header.op, &mut reader, 100).unwrap();
            requests.push((header.xid, request));
        }
        requests
    }

    #[track_caller]
    fn expect_requests(&mut self, expected: &[Request]) {
        let sent = self.take_requests().into_iter().map(|(_, request)| request);
        assert_eq!(sent.collect::<Vec<_>>(), expected);
    }

    #[track_caller]
    fn assert_valid_until(&self, expected: Duration) {
        assert_eq!(self.session.valid_until(), Some(expected));
    }

    fn take_stop_reason(&mut self) -> SessionEnd {
        take_stop_action(self).unwrap().0
    }

    fn submit(&mut self, token: u32, request: Request) {
        self.submit_with(token, request, |_| {});
    }

    /// Submits a request that is pinned to the first session.
    fn submit_pinned(&mut self, token: u32, request: Request) {
        self.submit_with(token, request, |request| {
            request.pinned_generation = Some(1)
        });
    }

    fn submit_with(
        &mut self,
        token: u32,
        request: Request,
        change: impl FnOnce(&mut SubmittedRequest<u32>),
    ) {
        let mut submission = SubmittedRequest {
            token,
            request: request.into(),
            pinned_generation: None,
            timeout: None,
            watcher: None,
            cost: 1,
            is_recoverable: false,
        };
        change(&mut submission);
        self.session.submit(self.now, submission);
    }

    /// Sets a watch.
    fn watch(
        &mut self,
        id: u64,
        request: Request,
        zxid: i64,
        result: Result<&Response, ErrorCode>,
    ) {
        self.submit_with(0, request, |submission| {
            submission.watcher = Some(WatcherId(id));
        });
        let (xid, _) = self.take_requests().pop().unwrap();
        self.reply(xid, zxid, result);
        self.take_actions();
    }

    fn watch_data(&mut self, id: u64, path: &str, zxid: i64) {
        self.watch(id, watched_get_request(path), zxid, Ok(&data_response()));
    }

    fn watch_persistently(&mut self, id: u64, path: &str, zxid: i64) {
        let response = Response::Code(ErrorCode::OK);
        self.watch(id, add_watch_request(path), zxid, Ok(&response));
    }

    fn lose_connection(&mut self) {
        self.session.on_connection_lost(self.now);
    }

    fn take_results(&mut self) -> Vec<(u32, crate::Result<Reply>)> {
        let done = |action| match action {
            SessionAction::CompleteRequest { token, result } => Some((token, result)),
            _ => None,
        };
        self.take_actions().into_iter().filter_map(done).collect()
    }

    fn take_watch_items(&mut self) -> Vec<(u64, crate::WatchItem)> {
        let events = |action| match action {
            SessionAction::NotifyWatcher { watcher, item, .. } => Some((watcher.0, item)),
            _ => None,
        };
        self.take_actions().into_iter().filter_map(events).collect()
    }
}

fn get_data_request(path: &str) -> Request {
    let path = path.to_owned();
    Request::GetData { path, watch: false }
}

fn watched_get_request(path: &str) -> Request {
    let path = path.to_owned();
    Request::GetData { path, watch: true }
}

fn watched_exists_request(path: &str) -> Request {
    let path = path.to_owned();
    Request::Exists { path, watch: true }
}

fn set_data_request(path: &str) -> Request {
    Request::SetData {
        path: path.to_owned(),
        data: None,
        version: -1,
    }
}

fn add_watch_request(path: &str) -> Request {
    Request::AddWatch(AddWatch {
        path: path.to_owned(),
        mode: AddWatchMode::Persistent.to_raw(),
    })
}

fn data_response() -> Response {
    Response::Data(Some(Bytes::from_static(b"x")), Stat::default())
}

fn kind_and_outcome(result: &crate::Result<Reply>) -> (ErrorKind, Outcome) {
    let error = result.as_ref().unwrap_err();
    (error.kind().clone(), error.outcome())
}

#[track_caller]
fn assert_failed(result: &crate::Result<Reply>, kind: &ErrorKind, outcome: Outcome) {
    assert_eq!(kind_and_outcome(result), (kind.clone(), outcome));
}

#[track_caller]
fn assert_handshake(handshake: &ConnectRequest, id: SessionId, seen: Zxid) {
    assert_eq!((handshake.session_id, handshake.last_zxid_seen), (id, seen));
}

fn set_short_timeout(submission: &mut SubmittedRequest<u32>) {
    submission.timeout = Some(ms(100));
}

fn is_connect(action: &SessionAction<u32>) -> bool {
    matches!(action, SessionAction::Connect { .. })
}

fn is_disconnect(action: &SessionAction<u32>) -> bool {
    matches!(action, SessionAction::Disconnect)
}

fn opens_second_session(action: &SessionAction<u32>) -> bool {
    matches!(action, SessionAction::SessionOpened { generation: 2, id, .. } if id.0 == 8)
}

fn session_end(action: &SessionAction<u32>) -> Option<SessionEnd> {
    match action {
        SessionAction::SessionEnded { end } => Some(*end),
        _ => None,
    }
}

fn session_ends(actions: &[SessionAction<u32>]) -> Vec<SessionEnd> {
    actions.iter().filter_map(session_end).collect()
}

fn failed_request(action: &SessionAction<u32>) -> Option<(u32, ErrorKind)> {
    let SessionAction::CompleteRequest { token, result } = action else {
        return None;
    };
    Some((*token, result.as_ref().err()?.kind().clone()))
}

// --- requests and replies ---

/// The server would close the connection, and the other requests would lose their replies.
#[test]
fn a_request_above_the_length_limit_is_not_sent() {
    let mut harness = SessionHarness::connected();
    harness.submit(1, get_data_request("/a"));
    let path = "/a".repeat(500);
    harness.submit(2, get_data_request(&path));
    harness.submit(3, get_data_request("/b"));
    harness.expect_requests(&[get_data_request("/a"), get_data_request("/b")]);
    let done = harness.take_results();
    let bytes = 8 + 4 + path.len() + 1;
    let max = 1_000;
    let too_long = ErrorKind::RequestTooLong {
        bytes,
        max_bytes: max,
    };
    assert_failed(&done[0].1, &too_long, Outcome::NotApplied);
    assert_eq!(done.len(), 1);
}

#[test]
fn replies_are_assigned_to_requests_in_order() {
    let mut harness = SessionHarness::connected();
    harness.submit(1, get_data_request("/a"));
    harness.submit(2, set_data_request("/a"));
    let sent = harness.take_requests();
    assert_eq!(
        sent,
        [
            (Xid(1), get_data_request("/a")),
            (Xid(2), set_data_request("/a"))
        ]
    );
    harness.reply(Xid(1), 5, Ok(&data_response()));
    harness.reply(Xid(2), 6, Err(ErrorCode::BAD_VERSION));
    let done = harness.take_results();
    assert_eq!(done[0].0, 1);
    let reply = done[0].1.as_ref().unwrap();
    assert_eq!((&reply.response, reply.zxid), (&data_response(), Zxid(5)));
    assert_eq!(done[1].0, 2);
    assert_failed(&done[1].1, &ErrorKind::BadVersion, Outcome::NotApplied);
}

#[test]
fn xids_wrap_to_one_and_skip_the_reserved_numbers() {
    let mut harness = SessionHarness::new(config());
    harness.session.next_xid = i32::MAX - 1;
    harness.open_connection(7);
    for token in 0..4 {
        harness.submit(token, get_data_request("/a"));
    }
    let xids = harness.take_requests().into_iter().map(|(xid, _)| xid.0);
    let xids = xids.collect::<Vec<_>>();
    assert_eq!(xids, [i32::MAX - 1, i32::MAX, 1, 2]);
    for xid in xids {
        harness.reply(Xid(xid), 1, Ok(&data_response()));
    }
    let done = harness.take_results();
    assert!(done.iter().all(|(_, result)| result.is_ok()));
}

#[test]
fn requests_without_a_connection_are_sent_in_order_on_the_next_one() {
    let mut harness = SessionHarness::new(config());
    harness.submit(1, set_data_request("/a"));
    harness.connect();
    harness.submit(2, get_data_request("/a"));
    harness.grant_session(7);
    assert_eq!(
        harness.take_requests(),
        [
            (Xid(1), set_data_request("/a")),
            (Xid(2), get_data_request("/a"))
        ]
    );
}

#[test]
fn after_a_lost_connection_only_reads_are_repeated() {
    let mut harness = SessionHarness::connected();
    harness.submit(1, get_data_request("/a"));
    harness.submit(2, set_data_request("/a"));
    harness.submit(3, get_data_request("/b"));
    harness.take_requests();
    harness.lose_connection();
    harness.submit(4, set_data_request("/later"));
    let done = harness.take_results();
    assert_eq!(done.len(), 1);
    assert_eq!(done[0].0, 2);
    assert_failed(&done[0].1, &ErrorKind::ConnectionLoss, Outcome::Unknown);
    harness.open_connection(7);
    harness.expect_requests(&[
        get_data_request("/a"),
        get_data_request("/b"),
        set_data_request("/later"),
    ]);
}

#[test]
fn a_read_fails_after_several_lost_connections() {
    let mut harness = SessionHarness::connected();
    harness.submit(1, get_data_request("/poison"));
    let mut losses = 0;
    let done = loop {
        harness.lose_connection();
        losses += 1;
        let done = harness.take_results();
        if !done.is_empty() {
            break done;
        }
        assert!(losses < 10);
        harness.open_connection(7);
    };
    assert_failed(&done[0].1, &ErrorKind::ConnectionLoss, Outcome::NotApplied);
}

#[test]
fn a_reply_out_of_order_ends_the_connection_and_repeats_nothing() {
    let mut harness = SessionHarness::connected();
    harness.submit(1, get_data_request("/a"));
    harness.submit(2, set_data_request("/a"));
    harness.reply(Xid(2), 5, Ok(&Response::Stat(Stat::default())));
    let actions = harness.take_actions();
    assert!(actions.iter().any(is_disconnect));
    let failed = actions.iter().filter_map(failed_request);
    let failed = failed.filter(|(_, kind)| *kind == ErrorKind::ConnectionLoss);
    assert_eq!(failed.count(), 2);
}

#[test]
fn the_late_reply_to_a_timed_out_request_is_ignored() {
    let mut harness = SessionHarness::connected();

    harness.submit_with(1, set_data_request("/a"), set_short_timeout);
    harness.submit_with(2, get_data_request("/a"), set_short_timeout);
    harness.submit(3, get_data_request("/b"));
    assert_eq!(harness.session.next_deadline(), Some(harness.now + ms(100)));
    harness.tick(ms(100));
    let done = harness.take_results();
    assert_failed(&done[0].1, &ErrorKind::Timeout, Outcome::Unknown);
    assert_failed(&done[1].1, &ErrorKind::Timeout, Outcome::NotApplied);
    harness.reply(Xid(1), 1, Ok(&Response::Stat(Stat::default())));
    harness.reply(Xid(2), 1, Ok(&data_response()));
    harness.reply(Xid(3), 1, Ok(&data_response()));
    let done = harness.take_results();
    assert_eq!(done.len(), 1);
    assert_eq!((done[0].0, done[0].1.is_ok()), (3, true));
    harness.lose_connection();
    harness.submit_with(4, set_data_request("/a"), set_short_timeout);
    harness.tick(ms(100));
    let done = harness.take_results();
    assert_failed(&done[0].1, &ErrorKind::Timeout, Outcome::NotApplied);
}

#[test]
fn a_request_that_timed_out_is_not_repeated_in_the_next_session() {
    let mut harness = SessionHarness::connected();
    harness.submit_with(1, get_data_request("/a"), set_short_timeout);
    let sent = harness.take_requests();
    harness.tick(ms(100));
    assert_eq!(harness.take_results().len(), 1);
    harness.reply(sent[0].0, 5, Err(ErrorCode::SESSION_EXPIRED));
    harness.open_connection(8);
    assert_eq!(harness.take_requests(), []);
}

#[test]
fn the_longest_duration_means_no_limit() {
    let mut harness = SessionHarness::connected();
    harness.tick(ms(1));
    let longest = |submission: &mut SubmittedRequest<u32>| submission.timeout = Some(Duration::MAX);
    harness.submit_with(1, get_data_request("/a"), longest);
    harness.session.close(harness.now, Duration::MAX);
    harness.tick(SESSION_TIMEOUT / 3);
    assert!(harness.take_actions().is_empty());
    harness.reply(Xid(1), 5, Ok(&data_response()));
    assert!(harness.take_results()[0].1.is_ok());
    harness.reply(Xid(2), 6, Ok(&Response::Empty));
    assert_eq!(harness.take_stop_reason(), SessionEnd::Closed);
}

// --- connections and time ---

#[test]
fn the_handshake_contains_the_newest_transaction_seen() {
    let mut harness = SessionHarness::connected();
    harness.submit(1, get_data_request("/a"));
    harness.reply(Xid(1), 77, Ok(&data_response()));
    harness.lose_connection();
    let handshake = harness.connect();
    assert_eq!(handshake.last_zxid_seen, Zxid(77));
    assert_eq!(handshake.session_id, SessionId(7));
    assert_eq!(&handshake.password[..], &[9; 16]);
}

#[test]
fn a_silent_connection_gets_a_ping_and_is_then_given_up() {
    let mut harness = SessionHarness::connected();
    assert_eq!(
        harness.session.next_deadline(),
        Some(harness.now + SESSION_TIMEOUT / 3)
    );
    harness.tick(SESSION_TIMEOUT / 3);
    assert_eq!(harness.take_requests(), [(Xid::PING, Request::Ping)]);
    harness.tick(SESSION_TIMEOUT / 3 - ms(1));
    assert!(harness.take_actions().is_empty());
    harness.tick(ms(1));
    let actions = harness.take_actions();
    assert!(is_disconnect(&actions[0]));
    assert!(matches!(
        actions[1],
        SessionAction::StateChanged(State::Suspended)
    ));
}

/// How long the session is valid after a handshake alone.
const VALIDITY_AFTER_HANDSHAKE: Duration = Duration::from_millis(8400);

#[test]
fn validity_starts_at_the_last_request_that_the_leader_knows() {
    let mut harness = SessionHarness::connected();
    let start = harness.now;
    harness.tick(ms(1000));
    harness.submit(1, get_data_request("/a"));
    harness.tick(ms(500));
    harness.reply(Xid(1), 1, Ok(&data_response()));
    // The server may not have reported to its leader yet. The leader may not have received the
    // rejected write.
    harness.tick(SESSION_TIMEOUT * 3 / 10 - ms(1));
    harness.submit(2, set_data_request("/a"));
    harness.reply(Xid(2), 2, Ok(&Response::Stat(Stat::default())));
    harness.tick(ms(1));
    harness.submit(3, set_data_request("/a"));
    harness.submit(4, set_data_request("/a"));
    harness.reply(Xid(3), 2, Err(ErrorCode::REQUEST_TIMEOUT));
    harness.assert_valid_until(start + SESSION_TIMEOUT);
    harness.tick(ms(100));
    harness.reply(Xid(4), 3, Ok(&Response::Stat(Stat::default())));
    let known = start + ms(1000) + SESSION_TIMEOUT;
    harness.assert_valid_until(known);
    // A lost connection does not change the validity, and neither does an event.
    harness.receive_event(4, EventType::NodeCreated, "/a");
    harness.tick(ms(500));
    harness.lose_connection();
    harness.assert_valid_until(known);
    // The next server contacts the leader.
    harness.connect();
    let resumed = harness.now;
    harness.grant_session(7);
    harness.session.send_ping(resumed);
    harness.reply(Xid::PING, 4, Ok(&Response::Empty));
    harness.assert_valid_until(resumed + VALIDITY_AFTER_HANDSHAKE);
}

#[test]
fn a_resume_extends_the_validity_only_after_the_login() {
    let auths = vec![("digest".to_owned(), Bytes::from_static(b"u:p"))];
    let mut harness = SessionHarness::with_config(|config| config.auths = auths);
    harness.open_connection(7);
    let start = harness.now;
    harness.reply(Xid::AUTH, 0, Ok(&Response::Empty));
    harness.tick(SESSION_TIMEOUT / 4);
    harness.lose_connection();
    harness.take_actions();
    harness.open_connection(7);
    // The server may require another scheme.
    harness.reply(Xid::AUTH, 0, Ok(&Response::Empty));
    harness.assert_valid_until(start + VALIDITY_AFTER_HANDSHAKE);
    harness.submit(0, get_data_request("/a"));
    harness.reply(Xid(1), 1, Ok(&data_response()));
    harness.assert_valid_until(harness.now + VALIDITY_AFTER_HANDSHAKE);
}

/// A follower without a leader continues to answer pings and reads.
#[test]
fn answers_without_the_leader_do_not_extend_the_validity() {
    let mut harness = SessionHarness::connected();
    let start = harness.now;
    for number in 1..=9 {
        harness.tick(SESSION_TIMEOUT / 3);
        harness.reply(Xid::PING, 1, Ok(&Response::Empty));
        harness.submit(0, get_data_request("/a"));
        harness.reply(Xid(number), 1, Ok(&data_response()));
    }
    harness.assert_valid_until(start + VALIDITY_AFTER_HANDSHAKE);
}

#[test]
fn a_lease_extends_the_validity_in_time() {
    let mut harness = SessionHarness::connected();
    harness.session.add_lease(1);
    harness.session.add_lease(2);
    for number in 1..=30 {
        let due = harness.session.next_deadline().unwrap();
        harness.tick(due - harness.now);
        let path = "/".to_owned();
        assert_eq!(
            harness.take_requests(),
            [(Xid(number), Request::Sync { path: path.clone() })]
        );
        assert!(harness.session.valid_until().unwrap() >= harness.now + SESSION_TIMEOUT / 3);
        harness.tick(ms(100));
        harness.reply(Xid(number), 1, Ok(&Response::Path(path)));
    }
    // Any server can reject a write, so an error does not prove that the leader has received the
    // request.
    for number in 31..=60 {
        harness.tick(SESSION_TIMEOUT / 10);
        if number % 2 == 1 {
            harness.submit(0, set_data_request("/a"));
        }
        for (xid, request) in harness.take_requests() {
            let result = match request {
                Request::Sync { path } => Ok(Response::Path(path)),
                _ => Err(ErrorCode::NO_NODE),
            };
            harness.reply(xid, 1, result.as_ref().map_err(|code| *code));
        }
        assert!(harness.session.valid_until().unwrap() >= harness.now + SESSION_TIMEOUT / 3);
    }
    harness.session.remove_lease(2);
    harness.session.remove_lease(1);
    harness.tick(SESSION_TIMEOUT / 3);
    assert_eq!(harness.take_requests(), [(Xid::PING, Request::Ping)]);
}

/// The disconnect timeout that the server grants in the next tests.
const DISCONNECT_TIMEOUT: Duration = Duration::from_millis(1_500);

impl SessionHarness {
    /// Creates a session with id 7 that has a connection and a disconnect timeout.
    fn with_disconnect_timeout() -> Self {
        let mut harness = Self::with_config(|config| config.disconnect_timeout = Some(ms(1_000)));
        let disconnect = |timeout_ms, epoch| Some(DisconnectTimeout { timeout_ms, epoch });
        assert_eq!(harness.connect().disconnect, disconnect(1_000, 0));
        harness.grant_session_with(7, |response| response.disconnect = disconnect(1_500, 3));
        harness.take_actions();
        harness
    }
}

/// The server may have noticed the lost connection directly after its last answer.
#[test]
fn a_disconnect_timeout_starts_at_the_last_answered_request() {
    let mut harness = SessionHarness::with_disconnect_timeout();
    let mut sent = harness.now;
    harness.assert_valid_until(sent + DISCONNECT_TIMEOUT);
    for _ in 0..20 {
        harness.tick(DISCONNECT_TIMEOUT / 3);
        sent = harness.now;
        assert_eq!(harness.take_requests(), [(Xid::PING, Request::Ping)]);
        harness.tick(ms(100));
        harness.reply(Xid::PING, 1, Ok(&Response::Empty));
        let of_leader = VALIDITY_AFTER_HANDSHAKE;
        harness.assert_valid_until((sent + DISCONNECT_TIMEOUT).min(of_leader));
    }
    harness.lose_connection();
    harness.assert_valid_until((sent + DISCONNECT_TIMEOUT).min(VALIDITY_AFTER_HANDSHAKE));
    // A server whose leader was replaced would reject the client.
    assert_eq!(harness.connect().disconnect.unwrap().epoch, 3);
    // The next server may be one of Apache's, which grants no disconnect timeout.
    let resumed = harness.now;
    harness.grant_session(7);
    harness.session.send_ping(resumed);
    harness.reply(Xid::PING, 4, Ok(&Response::Empty));
    harness.assert_valid_until(resumed + VALIDITY_AFTER_HANDSHAKE);
}

#[test]
fn a_silent_server_is_given_up_within_the_disconnect_timeout() {
    let mut harness = SessionHarness::with_disconnect_timeout();
    harness.session.set_server_count(harness.now, 3);
    harness.tick(DISCONNECT_TIMEOUT / 3);
    harness.tick(DISCONNECT_TIMEOUT / 3);
    let actions = harness.take_actions();
    assert!(is_disconnect(&actions[0]), "{actions:?}");
    let lost = harness.now;
    harness.connect();
    assert_eq!(harness.now, lost);
    let due = harness.session.next_deadline().unwrap();
    assert!(
        due - lost <= DISCONNECT_TIMEOUT / 3,
        "the client must reach another server in time"
    );
}

/// An election closes all connections. Without this rule, it would release all locks.
#[test]
fn a_cancelled_disconnect_timeout_leaves_the_session_timeout() {
    let mut harness = SessionHarness::with_disconnect_timeout();
    let start = harness.now;
    harness.cancel_disconnect_timeout();
    harness.lose_connection();
    harness.assert_valid_until(start + VALIDITY_AFTER_HANDSHAKE);
}

/// Such a server does not know whether the session is still open.
#[test]
fn answers_of_a_read_only_server_do_not_extend_a_disconnect_timeout() {
    let mut harness = SessionHarness::with_disconnect_timeout();
    let known = harness.session.valid_until();
    harness.lose_connection();
    harness.connect();
    harness.tick(ms(100));
    harness.grant_session_with(7, |response| response.read_only = Some(true));
    harness.submit(1, get_data_request("/a"));
    harness.reply(Xid(1), 1, Ok(&data_response()));
    assert_eq!(harness.session.valid_until(), known);
}

#[test]
fn a_session_without_a_server_expires_locally_and_is_closed_later() {
    let mut harness = SessionHarness::connected();
    let start = harness.now;
    harness.submit(3, set_data_request("/earlier"));
    assert_eq!(harness.take_requests().len(), 1);
    harness.lose_connection();
    harness.submit_pinned(1, set_data_request("/pinned"));
    harness.submit(2, set_data_request("/free"));
    let mut rounds = 0;
    let (end, actions) = loop {
        rounds += 1;
        assert!(rounds < 1000, "the session never ends");
        harness.tick_to_deadline();
        let actions = harness.take_actions();
        if actions.iter().any(is_connect) {
            harness.lose_connection();
        }
        if let Some(end) = actions.iter().find_map(session_end) {
            break (end, actions);
        }
    };
    assert_eq!(end, SessionEnd::ExpiredLocally);
    assert_eq!(harness.now, start + SESSION_TIMEOUT * 4 / 3);
    let failed = actions.iter().find_map(|action| match action {
        SessionAction::CompleteRequest { token: 1, result } => Some(kind_and_outcome(result)),
        _ => None,
    });
    let end = ErrorKind::SessionEnded(SessionEnd::ExpiredLocally);
    assert_eq!(failed, Some((end, Outcome::NotApplied)));
    // The servers may still have the old session with its locks.
    assert_eq!(harness.connect().session_id, SessionId(7));
    harness.grant_session(7);
    // The first request may still be in progress, so closeSession has another xid.
    assert_eq!(harness.take_requests(), [(Xid(2), Request::CloseSession)]);
    harness.reply(Xid(2), 5, Ok(&Response::Empty));
    // The next session sends the request that was not pinned.
    assert_eq!(harness.connect().session_id, SessionId(0));
    harness.grant_session(8);
    assert_eq!(harness.take_requests().len(), 1);
    assert!(harness.take_actions().iter().any(opens_second_session));
}

/// A client whose session 7 has expired by its own clock. The servers may still have the session.
fn locally_expired_session() -> SessionHarness {
    let mut harness = SessionHarness::connected();
    harness.lose_connection();
    harness.tick(SESSION_TIMEOUT * 4 / 3);
    harness.lose_connection();
    let ended = |action: &SessionAction<u32>| matches!(action, SessionAction::SessionEnded { .. });
    assert!(harness.take_actions().iter().any(ended));
    harness
}

/// The server that resumes the old session also restarts its timeout. Its znodes would then block
/// the client for another session timeout.
#[test]
fn an_old_session_is_closed_even_if_the_connection_is_lost_before_the_reply() {
    let mut harness = locally_expired_session();
    assert_eq!(harness.connect().session_id, SessionId(7));
    harness.grant_session(7);
    assert_eq!(harness.take_requests(), [(Xid(1), Request::CloseSession)]);
    harness.lose_connection();
    harness.take_actions();
    // No server has received the first closeSession.
    assert_eq!(harness.connect().session_id, SessionId(7));
    harness.grant_session(7);
    assert_eq!(harness.take_requests(), [(Xid(2), Request::CloseSession)]);
    harness.lose_connection();
    harness.take_actions();
    // The second one has arrived, but its reply was lost.
    assert_eq!(harness.connect().session_id, SessionId(7));
    harness.take_actions();
    harness.reject_as_expired();
    assert_eq!(harness.connect().session_id, SessionId(0));
    harness.grant_session(8);
    assert!(harness.session.is_ready());
}

#[test]
fn a_server_that_never_confirms_the_end_of_an_old_session_does_not_prevent_the_next_one() {
    let mut harness = locally_expired_session();
    let mut resumed = 0;
    while harness.connect().session_id == SessionId(7) {
        resumed += 1;
        assert!(resumed < 10, "the client never opens another session");
        harness.grant_session(7);
        assert_eq!(harness.take_requests().len(), 1);
        harness.take_actions();
    }
    assert_eq!(resumed, 3);
    harness.grant_session(8);
    assert!(harness.session.is_ready());
    // The client has given up the old session, and resumes the one that it uses.
    harness.lose_connection();
    harness.take_actions();
    assert_eq!(harness.connect().session_id, SessionId(8));
    harness.grant_session(8);
    assert_eq!(harness.take_requests(), []);
    assert!(harness.session.is_ready());
}

#[test]
fn an_event_or_a_temporary_error_does_not_confirm_the_end_of_an_old_session() {
    let mut harness = locally_expired_session();
    harness.open_connection(7);
    harness.take_actions();
    harness.cancel_disconnect_timeout();
    assert!(harness.take_actions().is_empty());
    harness.reply(Xid(1), 9, Err(ErrorCode::OPERATION_TIMEOUT));
    assert_eq!(harness.connect().session_id, SessionId(7));
    harness.grant_session(7);
    harness.take_actions();
    harness.reply(Xid(2), 10, Ok(&Response::Empty));
    let handshake = harness.connect();
    assert_eq!(handshake.session_id, SessionId(0));
    // A server that is behind this transaction still has the znodes of the old session.
    assert_eq!(handshake.last_zxid_seen, Zxid(10));
}

/// A server can require this with `enforce.auth.enabled`.
#[test]
fn the_client_proves_its_identities_before_it_closes_an_old_session() {
    let mut harness = locally_expired_session();
    let scheme = "digest".to_owned();
    let auth = Bytes::from_static(b"user:password");
    harness.session.add_auth(harness.now, scheme, auth, 1);
    harness.open_connection(7);
    let sent = harness.take_requests();
    let ops = sent.iter().map(|(_, request)| request.op());
    assert!(ops.eq([OpCode::AUTH, OpCode::CLOSE_SESSION]));
    harness.take_actions();
    harness.reply(Xid::AUTH, 0, Ok(&Response::Empty));
    assert!(harness.take_actions().is_empty());
    harness.reply(sent[1].0, 5, Ok(&Response::Empty));
    assert_eq!(harness.connect().session_id, SessionId(0));
}

#[test]
fn a_new_session_does_not_expire_because_of_earlier_silence() {
    let mut harness = SessionHarness::new(config());
    for _ in 0..100 {
        harness.connect();
        harness.lose_connection();
    }
    harness.now += Duration::from_mins(10);
    harness.open_connection(7);
    harness.take_actions();
    harness.tick(ms(1));
    assert!(harness.take_actions().is_empty());
}

#[test]
fn a_different_session_id_means_that_the_old_session_has_expired() {
    let mut harness = SessionHarness::connected();
    harness.watch_data(1, "/a", 5);
    harness.submit_pinned(1, get_data_request("/a"));
    harness.lose_connection();
    assert_eq!(harness.connect().session_id, SessionId(7));
    harness.grant_session(8);
    let actions = harness.take_actions();
    let at = |wanted: fn(&SessionAction<u32>) -> bool| actions.iter().position(wanted).unwrap();
    let ended = at(|action| session_end(action) == Some(SessionEnd::Expired));
    let opened = at(opens_second_session);
    assert!(ended < opened);
    assert!(actions.iter().any(|action| {
        matches!(action, SessionAction::CompleteRequest { token: 1, result: Err(error) }
            if error.kind() == ErrorKind::SessionEnded(SessionEnd::Expired))
    }));
    // The watch was not pinned to the session, so the client resends it in the next one.
    assert!(matches!(
        &harness.take_requests()[..],
        [(Xid::SET_WATCHES, Request::SetWatches(_))]
    ));
}

#[test]
fn an_expired_session_is_replaced_at_once() {
    let mut harness = SessionHarness::connected();
    harness.lose_connection();
    harness.connect();
    harness.take_actions();
    harness.reject_as_expired();
    let actions = harness.take_actions();
    assert!(is_disconnect(&actions[0]));
    assert!(session_ends(&actions).contains(&SessionEnd::Expired));
    let before = harness.now;
    assert_eq!(harness.connect().session_id, SessionId(0));
    assert_eq!(harness.now, before);
}

#[test]
fn pinned_requests_are_not_sent_in_the_next_session() {
    let mut harness = SessionHarness::connected();
    harness.submit_pinned(1, get_data_request("/a"));
    harness.take_requests();
    harness.lose_connection();
    harness.submit_pinned(2, set_data_request("/a"));
    harness.submit(3, set_data_request("/b"));
    harness.open_connection(8);
    // This request is submitted after the end of its session.
    harness.submit_pinned(4, set_data_request("/a"));
    harness.expect_requests(&[set_data_request("/b")]);
    let ended = (
        ErrorKind::SessionEnded(SessionEnd::Expired),
        Outcome::NotApplied,
    );
    let done = harness.take_results();
    let done = done
        .iter()
        .map(|(token, result)| (*token, kind_and_outcome(result)));
    let expected = [1, 2, 4].map(|token| (token, ended.clone()));
    assert_eq!(done.collect::<Vec<_>>(), expected);
}

#[test]
fn the_client_stops_if_the_session_to_resume_has_expired() {
    let token = SessionToken::new(SessionId(5), &[1; 16], SESSION_TIMEOUT, Zxid(9));
    let mut harness = SessionHarness::with_config(|config| config.resume = Some(token));
    let handshake = harness.connect();
    assert_handshake(&handshake, SessionId(5), Zxid(9));
    harness.reject_as_expired();
    assert!(harness.session.is_stopped());
    assert_eq!(harness.take_stop_reason(), SessionEnd::Expired);
}

#[test]
fn waits_double_after_every_server_was_tried() {
    let mut harness = SessionHarness::with_config(|config| config.server_count = 3);
    let mut waits = Vec::new();
    for _ in 0..24 {
        let before = harness.now;
        harness.connect();
        waits.push(harness.now - before);
        harness.lose_connection();
    }
    assert!(waits[..4].iter().all(Duration::is_zero), "{waits:?}");
    for (i, longest) in [100, 200, 400, 800, 1000, 1000].into_iter().enumerate() {
        for wait in &waits[4 + 3 * i..7 + 3 * i] {
            assert!(
                *wait >= ms(longest) / 2 && *wait <= ms(longest),
                "{waits:?}"
            );
        }
    }
    assert_ne!(waits[16], waits[17]);
}

/// A paused server accepts connections but does not answer. The holder of a lock must reach another
/// server before its lease ends, even if all servers have the same name.
#[test]
fn after_a_silent_server_there_is_time_to_try_another() {
    let mut harness = SessionHarness::connected();
    let lost = harness.now;
    harness.lose_connection();
    harness.session.set_server_count(harness.now, 3);
    for _ in 0..2 {
        harness.connect();
        while !matches!(harness.session.phase, ConnectionPhase::BackingOff { .. }) {
            harness.tick_to_deadline();
        }
        harness.take_actions();
    }
    assert!(
        harness.now - lost < SESSION_TIMEOUT / 2,
        "{:?}",
        harness.now - lost
    );
}

#[test]
fn an_identity_added_twice_is_proved_once_on_later_connections() {
    let mut harness = SessionHarness::connected();
    for token in [1, 2] {
        let scheme = "digest".to_owned();
        let auth = Bytes::from_static(b"a:b");
        harness.session.add_auth(harness.now, scheme, auth, token);
        assert_eq!(harness.take_requests().len(), 1);
        harness.reply(Xid::AUTH, 1, Ok(&Response::Empty));
        assert_eq!(harness.take_results().len(), 1);
    }
    harness.reconnect(7);
    assert_eq!(harness.take_requests().len(), 1);
}

#[test]
fn attempts_are_frequent_while_the_session_can_be_resumed() {
    let mut harness =
        SessionHarness::with_config(|config| config.max_backoff = SESSION_TIMEOUT * 10);
    harness.open_connection(7);
    let connected = harness.now;
    harness.lose_connection();
    while harness.now < connected + SESSION_TIMEOUT / 2 {
        let before = harness.now;
        harness.connect();
        assert!(harness.now - before <= SESSION_TIMEOUT / 8);
        harness.lose_connection();
    }
}

#[test]
fn the_client_waits_if_a_server_accepts_and_disconnects() {
    let mut harness = SessionHarness::new(config());
    let start = harness.now;
    for _ in 0..20 {
        harness.open_connection(7);
        harness.lose_connection();
    }
    assert!(harness.now - start > ms(5000));
}

#[test]
fn the_client_waits_if_connections_end_after_a_single_answer() {
    let mut harness = SessionHarness::connected();
    let start = harness.now;
    for _ in 0..20 {
        harness.submit(1, get_data_request("/a"));
        let (xid, _) = harness.take_requests().pop().unwrap();
        harness.reply(xid, 1, Ok(&data_response()));
        harness.reconnect(7);
    }
    assert!(harness.now - start > ms(5000));
    harness.tick(SESSION_TIMEOUT / 3);
    harness.reply(Xid::PING, 1, Ok(&Response::Empty));
    harness.lose_connection();
    assert_eq!(harness.session.next_deadline(), Some(harness.now));
}

#[test]
fn the_client_waits_if_a_server_rejects_the_watches() {
    let mut harness = SessionHarness::connected();
    harness.watch_data(1, "/a", 1);
    harness.lose_connection();
    let start = harness.now;
    for _ in 0..20 {
        harness.open_connection(7);
        // The time until the error must not count as stable.
        harness.tick(ms(200));
        harness.reply(Xid::SET_WATCHES, 1, Err(ErrorCode::SYSTEM_ERROR));
    }
    assert!(harness.now - start > ms(5000 + 20 * 200));
}

#[test]
fn an_attempt_without_an_answer_is_given_up() {
    let mut harness = SessionHarness::new(config());
    harness.connect();
    harness.take_actions();
    let deadline = harness.session.next_deadline().unwrap();
    harness.now = deadline;
    harness.session.on_tick(deadline);
    assert!(is_disconnect(&harness.take_actions()[0]));
}

// --- identities ---

#[test]
fn every_connection_starts_with_the_identities() {
    let mut harness = SessionHarness::new(config());
    harness.submit(1, get_data_request("/a"));
    let auth = ("digest".to_owned(), Bytes::from_static(b"u:p"));
    harness.session.add_auth(harness.now, auth.0, auth.1, 2);
    for _ in 0..2 {
        harness.open_connection(7);
        let sent = harness.take_requests();
        assert!(matches!(
            &sent[..],
            [(Xid::AUTH, Request::Auth(_)), (_, Request::GetData { .. })]
        ));
        harness.reply(Xid::AUTH, 0, Ok(&Response::Empty));
        harness.lose_connection();
    }
    let done = harness.take_results();
    assert_eq!((done.len(), done[0].0, done[0].1.is_ok()), (1, 2, true));
}

#[test]
fn the_client_forgets_an_added_identity_that_the_server_rejects() {
    let mut harness = SessionHarness::connected();
    let session = &mut harness.session;
    let now = harness.now;
    session.add_auth(now, "a".to_owned(), Bytes::new(), 1);
    session.add_auth(now, "b".to_owned(), Bytes::new(), 2);
    harness.reply(Xid::AUTH, 0, Ok(&Response::Empty));
    harness.reply(Xid::AUTH, 0, Err(ErrorCode::AUTH_FAILED));
    let done = harness.take_results();
    assert!(done[0].1.is_ok());
    assert_eq!(kind_and_outcome(&done[1].1).0, ErrorKind::AuthFailed);
    harness.take_requests();
    harness.reconnect(7);
    assert_eq!(harness.take_requests().len(), 1);
}

// --- watches ---

fn set_watches_requests(sent: Vec<(Xid, Request)>) -> Vec<zk_proto::SetWatches> {
    let chunk = |(xid, request)| match request {
        Request::SetWatches(chunk) => {
            assert_eq!(xid, Xid::SET_WATCHES);
            chunk
        }
        other => panic!("{other:?}"),
    };
    sent.into_iter().map(chunk).collect()
}

#[test]
fn the_next_connection_resends_each_kind_of_watch() {
    let mut harness = SessionHarness::connected();
    harness.watch_data(1, "/data", 5);
    harness.watch(
        2,
        watched_exists_request("/absent"),
        6,
        Err(ErrorCode::NO_NODE),
    );
    let stat = Response::Stat(Stat::default());
    harness.watch(3, watched_exists_request("/present"), 7, Ok(&stat));
    harness.watch_persistently(4, "/stream", 8);
    // A failed read sets no watch.
    harness.watch(5, watched_get_request("/none"), 9, Err(ErrorCode::NO_NODE));
    harness.reconnect(7);
    let sent = set_watches_requests(harness.take_requests());
    assert_eq!(sent.len(), 1);
    assert_eq!(sent[0].relative_zxid, Zxid(9));
    assert_eq!(sent[0].data, ["/data", "/present"]);
    assert_eq!(sent[0].exist, ["/absent"]);
    assert_eq!(
        sent[0].persistent,
        Some((vec!["/stream".to_owned()], vec![]))
    );
}

#[test]
fn many_watches_are_resent_in_frames_that_servers_accept() {
    let mut harness = SessionHarness::connected();
    for id in 0..3000 {
        harness.watch_data(id, &format!("/{id:0>99}"), 5);
    }
    harness.reconnect(7);
    let sent = set_watches_requests(harness.take_requests());
    assert_eq!(
        sent.iter().map(|chunk| chunk.data.len()).sum::<usize>(),
        3000
    );
    for chunk in &sent {
        let bytes = chunk.data.iter().map(|path| path.len() + 4).sum::<usize>();
        assert!(bytes <= SET_WATCHES_BYTES_MAX);
    }
    assert_eq!(sent.len(), 3);
}

#[test]
fn a_persistent_watch_reports_the_gap_before_later_events() {
    let mut harness = SessionHarness::connected();
    harness.watch_persistently(1, "/a", 5);
    harness.reconnect(7);
    harness.receive_event(9, EventType::NodeDataChanged, "/a");
    let events = harness.take_watch_items();
    let gap = WatchEvent::Gap {
        since: Zxid(5),
        cause: GapCause::Reconnected,
    };
    assert_eq!(events[0], (1, Ok(gap)));
    let changed = WatchEvent::Changed {
        path: "/a".to_owned(),
        zxid: Some(Zxid(9)),
    };
    assert_eq!(events[1], (1, Ok(changed)));
}

#[test]
fn a_lost_event_is_delivered_after_another_one_of_its_transaction() {
    let mut harness = SessionHarness::connected();
    harness.watch_data(1, "/a", 5);
    harness.watch_data(2, "/b", 5);
    // One transaction changes both znodes. The connection is lost between the two events.
    harness.receive_event(10, EventType::NodeDataChanged, "/a");
    harness.lose_connection();
    let handshake = harness.connect();
    assert_eq!(handshake.last_zxid_seen, Zxid(10));
    harness.grant_session(7);
    let sent = set_watches_requests(harness.take_requests());
    assert_eq!(&sent[0].data[..], &["/b".to_owned()][..]);
    assert_eq!(sent[0].relative_zxid, Zxid(5));
}

#[test]
fn unconfirmed_watches_are_resent_from_their_old_zxid() {
    let mut harness = SessionHarness::connected();
    for id in 0..2000 {
        harness.watch_data(id, &format!("/{id:0>99}"), 5);
    }
    harness.reconnect(7);
    assert_eq!(harness.take_requests().len(), 2);
    harness.submit(1, get_data_request("/x"));
    harness.reply(Xid::SET_WATCHES, 20, Ok(&Response::Empty));
    harness.reconnect(7);
    let sent = harness.take_requests();
    assert!(matches!(&sent[0].1, Request::SetWatches(chunk) if chunk.relative_zxid == Zxid(5)));
    // After all watches were resent, they start from the server's newest transaction.
    harness.reply(Xid::SET_WATCHES, 20, Ok(&Response::Empty));
    harness.reply(Xid::SET_WATCHES, 21, Ok(&Response::Empty));
    harness.reconnect(7);
    let sent = harness.take_requests();
    assert!(matches!(&sent[0].1, Request::SetWatches(chunk) if chunk.relative_zxid == Zxid(21)));
}

#[test]
fn equal_events_of_one_transaction_are_all_reported() {
    let mut harness = SessionHarness::connected();
    harness.watch_persistently(1, "/a", 5);
    for _ in 0..3 {
        harness.receive_event(9, EventType::NodeChildrenChanged, "/a");
    }
    assert_eq!(harness.take_watch_items().len(), 3);
}

#[test]
fn the_watch_of_a_dropped_watcher_is_removed_from_the_server() {
    let mut harness = SessionHarness::connected();
    harness.watch(1, watched_exists_request("/a"), 5, Err(ErrorCode::NO_NODE));
    harness.session.unwatch(harness.now, WatcherId(1));
    let sent = harness.take_requests();
    assert!(matches!(&sent[..], [(_, Request::RemoveWatches { path, kind: 3 })] if path == "/a"));
    // The watch may have fired in the meantime. The watcher was removed, so there is no event.
    harness.receive_event(9, EventType::NodeCreated, "/a");
    harness.reply(sent[0].0, 9, Err(ErrorCode::NO_WATCHER));
    assert!(harness.take_actions().is_empty());
    // After its event, a one-shot watch needs no removal.
    harness.watch_data(2, "/b", 10);
    harness.receive_event(11, EventType::NodeDeleted, "/b");
    harness.session.unwatch(harness.now, WatcherId(2));
    assert_eq!(harness.take_requests(), []);
}

#[test]
fn streams_for_one_path_share_a_watch_but_each_sends_its_request() {
    let mut harness = SessionHarness::connected();
    for id in [1, 2] {
        let before = harness.session.next_xid;
        harness.watch_persistently(id, "/a", 5);
        assert_eq!(harness.session.next_xid, before + 1);
    }
    harness.receive_event(6, EventType::NodeDataChanged, "/a");
    assert_eq!(harness.take_watch_items().len(), 2);
    harness.session.unwatch(harness.now, WatcherId(1));
    assert_eq!(harness.take_requests(), []);
}

/// ZOOKEEPER-4466: on servers before 3.9, the one-shot watch would replace the persistent one.
#[test]
fn a_watched_read_uses_the_persistent_watch_of_a_stream() {
    let mut harness = SessionHarness::connected();
    harness.watch_persistently(1, "/a", 5);
    harness.submit_with(9, watched_get_request("/a"), |submission| {
        submission.watcher = Some(WatcherId(2));
    });
    let sent = harness.take_requests();
    assert_eq!(sent, [(Xid(2), get_data_request("/a"))]);
    harness.reply(Xid(2), 5, Ok(&data_response()));
    harness.take_actions();
    // The server's watch must stay until the read has received its event.
    harness.session.unwatch(harness.now, WatcherId(1));
    assert_eq!(harness.take_requests(), []);
    harness.receive_event(6, EventType::NodeDataChanged, "/a");
    assert_eq!(harness.take_watch_items().len(), 1);
    assert_eq!(take_sent_ops(&mut harness).len(), 1);
    harness.receive_event(7, EventType::NodeDataChanged, "/a");
    assert_eq!(harness.take_watch_items().len(), 0);
}

#[test]
fn a_read_gets_its_own_watch_if_the_server_rejects_the_persistent_one() {
    let mut harness = SessionHarness::connected();
    for (id, request) in [(1, add_watch_request("/a")), (2, watched_get_request("/a"))] {
        harness.submit_with(0, request, |submission| {
            submission.watcher = Some(WatcherId(id))
        });
    }
    harness.expect_requests(&[add_watch_request("/a"), get_data_request("/a")]);
    harness.reply(Xid(1), 5, Err(ErrorCode::THROTTLED_OP));
    harness.reply(Xid(2), 5, Ok(&data_response()));
    harness.open_connection(7);
    let sent = set_watches_requests(harness.take_requests());
    assert_eq!(sent[0].data, ["/a"]);
    assert_eq!(sent[0].relative_zxid, Zxid(5));
}

#[test]
fn the_closing_output_completes_a_partly_written_frame() {
    let mut harness = SessionHarness::connected();
    harness.submit(1, set_data_request("/a"));
    let mut written = harness.session.output_buffer().split_to(7);
    written.extend(harness.session.take_closing_output().unwrap());
    *harness.session.output_buffer() = written;
    harness.expect_requests(&[set_data_request("/a"), Request::CloseSession]);
    harness.session.detach(harness.now, Duration::MAX);
    assert_eq!(harness.session.take_closing_output(), None);
}

/// A recursive watch reports the child, but not the changed list of children.
#[test]
fn a_recursive_watch_reports_changed_children_to_a_watched_read() {
    let mut harness = SessionHarness::connected();
    let mode = AddWatchMode::PersistentRecursive.to_raw();
    let path = "/a".to_owned();
    let tree = Request::AddWatch(AddWatch { path, mode });
    harness.watch(1, tree, 5, Ok(&Response::Code(ErrorCode::OK)));
    let path = "/a".to_owned();
    let list = Request::GetChildren2 { path, watch: true };
    let children = Response::ChildrenAndStat(Vec::new(), Stat::default());
    harness.watch(2, list, 5, Ok(&children));
    harness.receive_event(6, EventType::NodeCreated, "/a/b");
    let events = harness.take_watch_items();
    let path = |(watcher, item): &(u64, crate::WatchItem)| {
        (*watcher, item.as_ref().unwrap().path().unwrap().to_owned())
    };
    let events = events.iter().map(path).collect::<Vec<_>>();
    assert_eq!(events, [(1, "/a/b".to_owned()), (2, "/a".to_owned())]);
}

#[test]
fn a_pinned_watch_ends_with_its_session_and_the_reason() {
    let mut harness = SessionHarness::connected();
    harness.submit_with(0, add_watch_request("/a"), |submission| {
        submission.watcher = Some(WatcherId(1));
        submission.pinned_generation = Some(1);
    });
    harness.reply(Xid(1), 5, Ok(&Response::Code(ErrorCode::OK)));
    harness.watch_persistently(2, "/a", 5);
    harness.reconnect(8);
    let events = harness.take_watch_items();
    assert_eq!(
        events[0].1.as_ref().unwrap_err().reason,
        SessionEnd::Expired
    );
    let (2, Ok(WatchEvent::Gap { cause, .. })) = &events[1] else {
        panic!("{events:?}");
    };
    assert_eq!(*cause, GapCause::SessionReplaced);
    assert_eq!(events.len(), 2);
}

// --- deletions that must happen ---

fn enqueue_cleanup(
    harness: &mut SessionHarness,
    target: CleanupTarget,
    generation: Option<u64>,
    waiter: Option<u32>,
) {
    harness
        .session
        .enqueue_cleanup(harness.now, target, generation, waiter);
}

fn path_cleanup_target(path: &str) -> CleanupTarget {
    CleanupTarget::Path(path.to_owned())
}

fn prefix_cleanup_target(parent: &str, prefix: &str) -> CleanupTarget {
    CleanupTarget::Prefix(format!("{parent}/{prefix}"))
}

fn take_sent_ops(harness: &mut SessionHarness) -> Vec<(Xid, OpCode, String)> {
    let path = |request: &Request| request.path().unwrap_or("").to_owned();
    let sent = harness.take_requests().into_iter();
    sent.map(|(xid, request)| (xid, request.op(), path(&request)))
        .collect()
}

#[test]
fn a_deletion_is_repeated_after_lost_connections_until_the_znode_is_gone() {
    let mut harness = SessionHarness::connected();
    enqueue_cleanup(&mut harness, path_cleanup_target("/a"), Some(1), Some(4));
    assert_eq!(take_sent_ops(&mut harness).len(), 1);
    for _ in 0..10 {
        harness.reconnect(7);
        let sent = take_sent_ops(&mut harness);
        assert_eq!((sent[0].1, sent[0].2.as_str()), (OpCode::DELETE, "/a"));
        assert!(harness.take_results().is_empty());
        if harness.now > ms(2000) {
            harness.reply(sent[0].0, 9, Err(ErrorCode::NO_NODE));
            break;
        }
    }
    assert!(harness.take_results()[0].1.is_ok());
}

#[test]
fn a_deletion_by_prefix_finds_all_matching_children() {
    let mut harness = SessionHarness::connected();
    let target = prefix_cleanup_target("/l", "_c_1-");
    enqueue_cleanup(&mut harness, target, Some(1), Some(4));
    let sent = take_sent_ops(&mut harness);
    // The server may be behind the one that received the create.
    assert_eq!((sent[0].1, sent[1].1), (OpCode::SYNC, OpCode::GET_CHILDREN));
    harness.reply(sent[0].0, 5, Ok(&Response::Path("/l".to_owned())));
    let names = ["_c_2-x", "_c_1-lock-0", "_c_1-lock-1"].map(Into::into);
    harness.reply(sent[1].0, 5, Ok(&Response::Children(names.to_vec())));
    let sent = take_sent_ops(&mut harness);
    assert_eq!(sent.len(), 2);
    assert_eq!(sent[0].1, OpCode::DELETE);
    assert_eq!(sent[0].2, "/l/_c_1-lock-0");
    harness.reply(sent[0].0, 6, Ok(&Response::Empty));
    assert!(harness.take_results().is_empty());
    harness.reply(sent[1].0, 7, Ok(&Response::Empty));
    assert!(harness.take_results()[0].1.is_ok());
}

fn fixed_name_cleanup_target(path: &str, czxid: i64) -> CleanupTarget {
    CleanupTarget::FixedName {
        path: path.to_owned(),
        czxid: Zxid(czxid),
    }
}

fn create_request(path: &str) -> Request {
    Request::Create(zk_proto::Create {
        op: OpCode::CREATE2,
        path: path.to_owned(),
        data: None,
        acl: Vec::new(),
        flags: 1,
        ttl_ms: 0,
    })
}

#[test]
fn a_deletion_follows_a_create_that_has_waited_for_the_connection() {
    let mut harness = SessionHarness::connected();
    harness.lose_connection();
    harness.submit(1, create_request("/e"));
    enqueue_cleanup(&mut harness, path_cleanup_target("/e"), Some(1), None);
    harness.open_connection(7);
    let sent = take_sent_ops(&mut harness);
    assert_eq!((sent[0].1, sent[1].1), (OpCode::CREATE2, OpCode::DELETE));
}

#[test]
fn a_deletion_keeps_another_znode_with_the_same_name() {
    let mut harness = SessionHarness::connected();
    for (czxid, deletes) in [(3, 0), (5, 0), (4, 1)] {
        let target = fixed_name_cleanup_target("/e", 4);
        enqueue_cleanup(&mut harness, target, Some(1), None);
        let sent = take_sent_ops(&mut harness);
        let stat = Stat {
            ephemeral_owner: 7,
            czxid: Zxid(czxid),
            ..Stat::default()
        };
        harness.reply(sent[0].0, 5, Ok(&Response::Stat(stat)));
        assert_eq!(take_sent_ops(&mut harness).len(), deletes);
    }
}

#[test]
fn pinned_deletions_end_with_their_session_and_others_continue() {
    let mut harness = SessionHarness::connected();
    harness.lose_connection();
    enqueue_cleanup(
        &mut harness,
        path_cleanup_target("/ephemeral"),
        Some(1),
        Some(1),
    );
    enqueue_cleanup(
        &mut harness,
        path_cleanup_target("/persistent"),
        None,
        Some(2),
    );
    harness.open_connection(8);
    let done = harness.take_results();
    assert_eq!((done.len(), done[0].0), (1, 1));
    assert_eq!(
        kind_and_outcome(&done[0].1).0,
        ErrorKind::SessionEnded(SessionEnd::Expired)
    );
    let sent = take_sent_ops(&mut harness);
    assert_eq!((sent.len(), sent[0].2.as_str()), (1, "/persistent"));
}

/// The connection still exists when the session has expired.
#[test]
fn a_deletion_rejected_by_an_expired_session_continues_in_the_next() {
    let mut harness = SessionHarness::connected();
    enqueue_cleanup(&mut harness, path_cleanup_target("/persistent"), None, None);
    let sent = take_sent_ops(&mut harness);
    harness.reply(sent[0].0, 5, Err(ErrorCode::SESSION_EXPIRED));
    harness.take_actions();
    harness.open_connection(8);
    let sent = take_sent_ops(&mut harness);
    assert_eq!((sent.len(), sent[0].2.as_str()), (1, "/persistent"));
}

#[test]
fn a_deletion_is_repeated_only_after_temporary_errors() {
    let mut harness = SessionHarness::connected();
    enqueue_cleanup(&mut harness, path_cleanup_target("/a"), None, Some(1));
    let sent = take_sent_ops(&mut harness);
    harness.reply(sent[0].0, 5, Err(ErrorCode::THROTTLED_OP));
    assert_eq!(take_sent_ops(&mut harness), []);
    harness.tick(ms(1000));
    let sent = take_sent_ops(&mut harness);
    assert_eq!(sent[0].1, OpCode::DELETE);
    harness.reply(sent[0].0, 5, Err(ErrorCode::NOT_EMPTY));
    assert_eq!(
        kind_and_outcome(&harness.take_results()[0].1).0,
        ErrorKind::NotEmpty
    );
    assert_eq!(harness.session.cleanups.len(), 0);
}

// --- ends ---

fn take_stop_action(
    harness: &mut SessionHarness,
) -> Option<(SessionEnd, crate::CloseReport, Option<SessionToken>)> {
    harness
        .take_actions()
        .into_iter()
        .find_map(|action| match action {
            SessionAction::Stopped { end, report, token } => Some((end, report, token)),
            _ => None,
        })
}

#[test]
fn closing_waits_for_requests_and_deletions() {
    let mut harness = SessionHarness::connected();
    harness.submit(1, set_data_request("/a"));
    enqueue_cleanup(&mut harness, path_cleanup_target("/b"), Some(1), None);
    harness.session.close(harness.now, ms(5000));
    harness.submit(2, set_data_request("/late"));
    let done = harness.take_results();
    assert_eq!(done[0].0, 2);
    assert_failed(&done[0].1, &ErrorKind::Closed, Outcome::NotApplied);
    let sent = take_sent_ops(&mut harness);
    assert_eq!(sent.len(), 2);
    harness.reply(sent[0].0, 5, Ok(&Response::Stat(Stat::default())));
    assert_eq!(take_sent_ops(&mut harness), []);
    harness.reply(sent[1].0, 6, Ok(&Response::Empty));
    let sent = take_sent_ops(&mut harness);
    assert_eq!(sent[0].1, OpCode::CLOSE_SESSION);
    harness.reply(sent[0].0, 7, Ok(&Response::Empty));
    let (end, report, token) = take_stop_action(&mut harness).unwrap();
    assert_eq!(end, SessionEnd::Closed);
    assert!(report.session_closed);
    assert_eq!(token, None);
    assert_eq!((report.requests_failed, report.cleanups_left), (0, 0));
    assert_eq!(harness.session.next_deadline(), None);
}

#[test]
fn no_request_follows_close_session() {
    let mut harness = SessionHarness::connected();
    harness.watch_persistently(1, "/w", 5);
    harness.session.add_lease(1);
    harness.session.close(harness.now, Duration::MAX);
    let sent = take_sent_ops(&mut harness);
    assert_eq!(sent[0].1, OpCode::CLOSE_SESSION);

    // The terms have ended, so the recipes drop their watchers and znodes.
    harness.session.unwatch(harness.now, WatcherId(1));
    enqueue_cleanup(&mut harness, path_cleanup_target("/b"), Some(1), None);
    harness.tick(harness.session.timeout() / 6);
    assert_eq!(take_sent_ops(&mut harness), []);

    harness.reply(sent[0].0, 7, Ok(&Response::Empty));
    let (_, report, _) = take_stop_action(&mut harness).unwrap();
    assert!(report.session_closed);
}

#[test]
fn closing_without_a_server_ends_at_its_deadline_and_fails_everything() {
    let mut harness = SessionHarness::connected();
    harness.watch_persistently(1, "/w", 5);
    harness.submit(1, set_data_request("/a"));
    harness.lose_connection();
    harness.take_actions();
    harness.submit(2, get_data_request("/a"));
    enqueue_cleanup(&mut harness, path_cleanup_target("/b"), Some(1), Some(3));
    harness.session.close(harness.now, ms(500));
    harness.tick(ms(499));
    assert!(!harness.session.is_stopped());
    harness.tick(ms(1));
    let actions = harness.take_actions();
    let assert_action =
        |wanted: fn(&SessionAction<u32>) -> bool| assert!(actions.iter().any(wanted));
    assert_action(|action| failed_request(action) == Some((2, ErrorKind::Closed)));
    assert_action(|action| failed_request(action) == Some((3, ErrorKind::Closed)));
    assert_action(|action| {
        matches!(
            action,
            SessionAction::NotifyWatcher {
                item: Err(_),
                last: true,
                ..
            }
        )
    });
    assert_action(|action| session_end(action) == Some(SessionEnd::Closed));
    assert_action(|action| matches!(action, SessionAction::StateChanged(State::Closed)));
    assert_action(|action| {
        matches!(action, SessionAction::Stopped { report, .. }
        if !report.session_closed && report.requests_failed == 1 && report.cleanups_left == 1)
    });
}

#[test]
fn closing_between_two_sessions_finishes_the_work_in_the_next() {
    let mut harness = SessionHarness::connected();
    harness.lose_connection();
    harness.submit(1, set_data_request("/a"));
    enqueue_cleanup(&mut harness, path_cleanup_target("/b"), None, Some(2));
    harness.connect();
    harness.reject_as_expired();
    harness.session.close(harness.now, ms(5000));
    assert!(harness.take_results().is_empty());
    harness.open_connection(8);
    let sent = take_sent_ops(&mut harness);
    harness.reply(sent[0].0, 5, Ok(&Response::Stat(Stat::default())));
    harness.reply(sent[1].0, 6, Ok(&Response::Empty));
    let done = harness.take_results();
    assert!(matches!(done[..], [(1, Ok(_)), (2, Ok(_))]), "{done:?}");
    assert_eq!(take_sent_ops(&mut harness)[0].1, OpCode::CLOSE_SESSION);
}

#[test]
fn closing_waits_until_a_resumed_old_session_is_closed() {
    let mut harness = locally_expired_session();
    harness.connect();
    harness.session.close(harness.now, ms(1000));
    assert!(!harness.session.is_stopped());
    harness.grant_session(7);
    assert_eq!(harness.take_requests(), [(Xid(1), Request::CloseSession)]);
    assert!(!harness.session.is_stopped());
    harness.reply(Xid(1), 5, Ok(&Response::Empty));
    assert!(harness.session.is_stopped());
    // The time limit applies here too.
    let mut harness = locally_expired_session();
    harness.open_connection(7);
    harness.session.close(harness.now, ms(1000));
    assert!(!harness.session.is_stopped());
    harness.tick(ms(1000));
    assert!(harness.session.is_stopped());
}

#[test]
fn detaching_keeps_the_session_and_returns_its_token() {
    let mut harness = SessionHarness::connected();
    harness.submit(1, set_data_request("/a"));
    harness.session.detach(harness.now, ms(500));
    harness.take_requests();
    harness.reply(Xid(1), 42, Ok(&Response::Stat(Stat::default())));
    assert_eq!(take_sent_ops(&mut harness), []);
    let (end, _, token) = take_stop_action(&mut harness).unwrap();
    assert_eq!(end, SessionEnd::Detached);
    let mut harness = SessionHarness::with_config(|config| config.resume = token);
    let handshake = harness.connect();
    assert_handshake(&handshake, SessionId(7), Zxid(42));
    assert_eq!(&handshake.password[..], &[9; 16]);
}

#[test]
fn an_expired_error_ends_the_session() {
    let mut harness = SessionHarness::connected();
    harness.submit(1, set_data_request("/a"));
    harness.submit_pinned(2, get_data_request("/b"));
    harness.reply(Xid(1), 5, Err(ErrorCode::SESSION_EXPIRED));
    let actions = harness.take_actions();
    assert!(session_ends(&actions).contains(&SessionEnd::Expired));
    let failed = actions.iter().filter_map(|action| match action {
        SessionAction::CompleteRequest { token, result } => {
            Some((*token, kind_and_outcome(result).0))
        }
        _ => None,
    });
    // The read was pinned to the session, so it fails. The next session sends the write.
    let expired = ErrorKind::SessionEnded(SessionEnd::Expired);
    assert_eq!(failed.collect::<Vec<_>>(), [(2, expired)]);
    harness.open_connection(8);
    assert_eq!(harness.take_requests(), [(Xid(3), set_data_request("/a"))]);
}

// --- whatever happens ---

/// An event in the life of a session.
#[derive(Debug, Clone)]
enum RandomInput {
    Submit {
        write: bool,
        watched: bool,
        pinned: bool,
        timeout: bool,
    },
    CleanUp {
        pinned: bool,
        prefix: bool,
    },
    Create {
        undone: bool,
    },
    Unwatch(u64),
    Answer(Option<i32>),
    Event,
    InvalidFrame(Vec<u8>),
    PingReply,
    LoseConnection,
    Connect {
        accept: Option<i64>,
    },
    AdvanceClock(u64),
}

fn any_input() -> impl Strategy<Value = RandomInput> {
    let submit = any::<(bool, bool, bool, bool)>().prop_map(|(write, watched, pinned, timeout)| {
        RandomInput::Submit {
            write,
            watched,
            pinned,
            timeout,
        }
    });
    let clean_up =
        any::<(bool, bool)>().prop_map(|(pinned, prefix)| RandomInput::CleanUp { pinned, prefix });
    let refusals = [
        ErrorCode::NO_NODE,
        ErrorCode::THROTTLED_OP,
        ErrorCode::SESSION_EXPIRED,
    ];
    let refusal = prop::sample::select(refusals.to_vec());
    prop_oneof![
        6 => submit,
        2 => clean_up,
        2 => any::<bool>().prop_map(|undone| RandomInput::Create { undone }),
        1 => (0..50_u64).prop_map(RandomInput::Unwatch),
        6 => Just(RandomInput::Answer(None)),
        2 => refusal.prop_map(|code| RandomInput::Answer(Some(code.0))),
        2 => Just(RandomInput::Event),
        1 => prop::collection::vec(any::<u8>(), 0..40).prop_map(RandomInput::InvalidFrame),
        1 => Just(RandomInput::PingReply),
        2 => Just(RandomInput::LoseConnection),
        4 => prop::option::of(7..9_i64).prop_map(|accept| RandomInput::Connect { accept }),
        3 => (0..20_000_u64).prop_map(RandomInput::AdvanceClock),
    ]
}

/// Answers the oldest request on the connection. The reply matches the request.
fn answer_oldest_request(
    harness: &mut SessionHarness,
    unanswered: &mut VecDeque<(Xid, Request)>,
    err: Option<i32>,
) {
    unanswered.extend(harness.take_requests());
    let Some((xid, request)) = unanswered.pop_front() else {
        return;
    };
    let stat = Stat::default();
    let response = match request.op() {
        OpCode::EXISTS | OpCode::SET_DATA => Response::Stat(stat),
        OpCode::GET_DATA => Response::Data(None, stat),
        OpCode::GET_CHILDREN => Response::Children(vec!["_c_1-x".into(), "y".into()]),
        OpCode::SYNC => Response::Path("/l".to_owned()),
        OpCode::ADD_WATCH => Response::Code(ErrorCode::OK),
        OpCode::CREATE2 => Response::PathAndStat("/e".to_owned(), stat),
        _ => Response::Empty,
    };
    let result = match err {
        Some(code) => Err(ErrorCode(code)),
        None => Ok(&response),
    };
    harness.reply(xid, 5, result);
}

/// Lets an event happen. Returns whether `token` was used for a request that must get a result.
fn apply_input(
    harness: &mut SessionHarness,
    unanswered: &mut VecDeque<(Xid, Request)>,
    input: RandomInput,
    token: u32,
) -> bool {
    match input {
        RandomInput::Submit {
            write,
            watched,
            pinned,
            timeout,
        } => {
            let request = match (write, watched) {
                (true, _) => set_data_request("/a"),
                (false, true) if token.is_multiple_of(2) => add_watch_request("/a"),
                (false, true) => watched_get_request("/a"),
                (false, false) => get_data_request("/a"),
            };
            let pinned_generation = pinned.then_some(harness.session.generation);
            harness.submit_with(token, request, |submission| {
                submission.pinned_generation = pinned_generation;
                submission.timeout = timeout.then_some(ms(700));
                submission.watcher = (watched && !write).then_some(WatcherId(token.into()));
            });
            return true;
        }
        RandomInput::CleanUp { pinned, prefix } => {
            let target = if prefix {
                prefix_cleanup_target("/l", "_c_1-")
            } else {
                fixed_name_cleanup_target("/e", 0)
            };
            let generation = pinned.then_some(harness.session.generation);
            enqueue_cleanup(harness, target, generation, Some(token));
            return true;
        }
        RandomInput::Create { undone } => {
            harness.submit(token, create_request("/e"));
            if undone {
                enqueue_cleanup(harness, path_cleanup_target("/e"), None, None);
            }
            return true;
        }
        RandomInput::Unwatch(id) => harness.session.unwatch(harness.now, WatcherId(id)),
        RandomInput::Answer(err) => answer_oldest_request(harness, unanswered, err),
        RandomInput::Event => harness.receive_event(9, EventType::NodeDataChanged, "/a"),
        RandomInput::InvalidFrame(bytes) => {
            harness.receive_frame(|out| out.extend_from_slice(&bytes))
        }
        RandomInput::PingReply => harness.reply(Xid::PING, 6, Ok(&Response::Empty)),
        RandomInput::LoseConnection => harness.lose_connection(),
        RandomInput::Connect { accept } => {
            if matches!(harness.session.phase, ConnectionPhase::BackingOff { .. }) {
                harness.connect();
                if let Some(id) = accept {
                    harness.grant_session(id);
                }
            }
        }
        RandomInput::AdvanceClock(pass) => harness.tick(ms(pass)),
    }
    false
}

proptest! {
    /// No sequence of events makes the session panic. Every request and every deletion with a token
    /// gets exactly one result.
    #[test]
    fn every_token_gets_exactly_one_result(
        inputs in prop::collection::vec(any_input(), 0..120)
    ) {
        let mut harness = SessionHarness::new(config());
        let mut unanswered = VecDeque::new();
        let mut tokens = 0_u32;
        let mut results = Vec::new();
        for input in inputs {
            tokens += u32::from(apply_input(&mut harness, &mut unanswered, input, tokens));
            if !matches!(harness.session.phase, ConnectionPhase::Established(_)) {
                unanswered.clear();
            }
            results.extend(harness.take_results().into_iter().map(|(token, _)| token));
            // The client never closes the session that the application uses.
            let session = &harness.session;
            prop_assert!(session.open_session.is_none() || session.abandoned_session.is_none());
        }
        harness.session.close(harness.now, ms(100));
        for _ in 0..3 {
            harness.tick(ms(3000));
        }
        prop_assert!(harness.session.is_stopped());
        prop_assert_eq!(harness.session.cleanups.len(), 0);
        results.extend(harness.take_results().into_iter().map(|(token, _)| token));
        results.sort_unstable();
        prop_assert_eq!(results, (0..tokens).collect::<Vec<_>>());
    }
}
