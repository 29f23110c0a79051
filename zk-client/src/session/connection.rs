//! A connection to a server. It numbers and sends requests, and assigns the replies to them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use zk_proto::{
    ErrorCode, EventType, KeeperState, OpCode, Reader, Record, ReplyHeader, Request, Response,
    SessionId, WatcherEvent, Xid, Zxid,
};

use super::cleanup::CleanupRequestId;
use super::request::{is_answered_by_leader, write_request};
use super::unsupported_ops::{UnsupportedOpAction, refusal_kind};
use super::validity::{ReplySource, RoundTrip};
use super::{
    ConnectionPhase, Reply, ResendPolicy, SET_WATCHES_BYTES_MAX, Session, SessionAction,
    is_repeatable,
};
use crate::error::{Error, ErrorKind, Outcome};
use crate::state::SessionEnd;
use crate::watch::event::{GapCause, WatchEvent};

/// How often the client sends a read that lost its reply. This limit is needed because the reply
/// itself may be the reason why each connection is lost.
pub(super) const SEND_TRIES_MAX: u32 = 4;

/// The length at the start of a frame does not count towards the limit of a request.
const LENGTH_PREFIX_BYTES: usize = 4;

/// The state of the present connection.
#[derive(Debug)]
pub(super) struct EstablishedConnection<T> {
    /// Whether the server has granted the extensions.
    pub(super) has_extensions: bool,
    /// The requests without a reply, oldest first. A server answers in this order.
    in_flight: VecDeque<InFlightRequest<T>>,
    /// When the client sent each ping that has no reply yet.
    pings_in_flight: VecDeque<Duration>,
    /// The identities that have no reply yet, and when the client sent them.
    auths_in_flight: VecDeque<(u64, Duration)>,
    /// Number of setWatches requests that have no reply yet.
    set_watches_in_flight: usize,
    /// When the server confirmed the last resent watches.
    watches_resent_at: Duration,
    /// The total cost of requests whose timeout has passed but which have no reply yet.
    pub(super) timed_out_cost: usize,
    pub(super) last_sent: Duration,
    /// When the client sent the newest request that can extend the validity of the session.
    pub(super) last_renewal_sent: Duration,
    pub(super) last_received: Duration,
}

/// A request that was sent and has no reply yet.
#[derive(Debug)]
struct InFlightRequest<T> {
    xid: Xid,
    sent: Duration,
    entry: PendingRequest<T>,
}

/// A request that was sent or is waiting for a connection.
#[derive(Debug)]
pub(super) struct PendingRequest<T> {
    pub(super) origin: RequestOrigin<T>,
    pub(super) request: Arc<Request>,
    /// The generation of the session with which the request fails, if it is pinned.
    pub(super) pinned_generation: Option<u64>,
    /// The watcher whose watch the request sets.
    pub(super) watcher: Option<super::WatcherId>,
    /// When the caller gets a timeout.
    pub(super) deadline: Option<Duration>,
    /// How often the client has sent the request without a result.
    pub(super) tries: u32,
    /// The request's share of the limit for requests in flight.
    pub(super) cost: u32,
    /// See [`SubmittedRequest::is_recoverable`](super::SubmittedRequest::is_recoverable).
    pub(super) is_recoverable: bool,
    /// Set if the server of the present connection lacks the operation or requires a login, and so
    /// has not applied the request.
    pub(super) if_unsupported: Option<UnsupportedOpAction>,
}

/// The receiver of the reply to a request.
#[derive(Debug)]
pub(super) enum RequestOrigin<T> {
    /// A caller. `None` after its timeout has passed.
    User(Option<T>),
    /// A deletion in the background.
    Cleanup(CleanupRequestId),
    /// The session itself, which resends its watches.
    SetWatches,
    /// The session itself, which removes a watch.
    Unwatch,
    /// The session itself, to extend its validity.
    RenewValidity,
    /// The session itself, which closes.
    Close,
}

impl<T> PendingRequest<T> {
    /// A request of the session itself, without a caller or a timeout.
    pub(super) fn internal(origin: RequestOrigin<T>, request: Request) -> Self {
        Self {
            origin,
            request: Arc::new(request),
            pinned_generation: None,
            watcher: None,
            deadline: None,
            tries: 0,
            cost: 0,
            is_recoverable: false,
            if_unsupported: None,
        }
    }

    /// Returns the part of the request that reports a timeout to the caller. The request itself
    /// remains in progress without a caller.
    pub(super) fn detach_caller(&mut self) -> Self {
        self.deadline = None;
        Self {
            origin: std::mem::replace(&mut self.origin, RequestOrigin::User(None)),
            request: Arc::clone(&self.request),
            pinned_generation: self.pinned_generation,
            watcher: None,
            deadline: None,
            tries: self.tries,
            cost: self.cost,
            is_recoverable: false,
            if_unsupported: None,
        }
    }

    pub(super) fn has_caller(&self) -> bool {
        matches!(self.origin, RequestOrigin::User(Some(_)))
    }

    /// Whether the servers may have applied a request that was sent and has no reply.
    pub(super) fn outcome_without_reply(&self) -> Outcome {
        if is_repeatable(&self.request) {
            Outcome::NotApplied
        } else {
            Outcome::Unknown
        }
    }
}

impl<T> EstablishedConnection<T> {
    pub(super) fn new(handshake: RoundTrip, has_extensions: bool) -> Self {
        Self {
            has_extensions,
            in_flight: VecDeque::new(),
            pings_in_flight: VecDeque::new(),
            auths_in_flight: VecDeque::new(),
            set_watches_in_flight: 0,
            watches_resent_at: handshake.received,
            timed_out_cost: 0,
            last_sent: handshake.sent,
            last_renewal_sent: handshake.sent,
            last_received: handshake.received,
        }
    }

    pub(super) fn is_authenticated(&self) -> bool {
        self.auths_in_flight.is_empty()
    }

    /// How long the server has answered since it confirmed all watches.
    pub(super) fn stable_duration(&self) -> Duration {
        self.last_received.saturating_sub(self.watches_resent_at)
    }

    /// Since when the server has sent nothing, although a request or ping waits for its reply.
    pub(super) fn silent_since(&self) -> Option<Duration> {
        let request = self.in_flight.front().map(|request| request.sent);
        let ping = self.pings_in_flight.front().copied();
        let oldest = request.into_iter().chain(ping).min()?;
        Some(oldest.max(self.last_received))
    }

    /// The request with this number, and how many earlier requests have no reply yet.
    pub(super) fn find_by_xid(&mut self, xid: Xid) -> Option<(usize, &mut PendingRequest<T>)> {
        let mut flights = self.in_flight.iter_mut().enumerate();
        let (position, flight) = flights.find(|(_, flight)| flight.xid == xid)?;
        Some((position, &mut flight.entry))
    }

    pub(super) fn requests_mut(
        &mut self,
    ) -> impl DoubleEndedIterator<Item = &mut PendingRequest<T>> {
        self.in_flight.iter_mut().map(|flight| &mut flight.entry)
    }

    pub(super) fn requests(&self) -> impl Iterator<Item = &PendingRequest<T>> {
        self.in_flight.iter().map(|flight| &flight.entry)
    }

    pub(super) fn into_requests(self) -> impl Iterator<Item = PendingRequest<T>> {
        self.in_flight.into_iter().map(|flight| flight.entry)
    }
}

/// Returns the xid for the next request.
pub(super) fn take_xid(next: &mut i32) -> Xid {
    let xid = *next;
    // Zero and negative numbers are reserved.
    *next = if xid == i32::MAX { 1 } else { xid + 1 };
    Xid(xid)
}

impl<T> Session<T> {
    /// The requests in flight, and those that wait for a connection.
    pub(super) fn unanswered_requests(&self) -> impl Iterator<Item = &PendingRequest<T>> {
        let in_flight = match &self.phase {
            ConnectionPhase::Established(connection) => Some(connection.requests()),
            _ => None,
        };
        in_flight.into_iter().flatten().chain(&self.unsent_requests)
    }

    /// Sends a request if there is a connection. Otherwise, the request waits for the next one.
    pub(super) fn send_or_queue(&mut self, now: Duration, entry: PendingRequest<T>) {
        if matches!(self.phase, ConnectionPhase::Established(_)) {
            self.send(now, entry);
        } else {
            self.unsent_requests.push_back(entry);
        }
    }

    /// Sends a request on the connection. Drops it if there is no connection, or after
    /// closeSession.
    pub(super) fn send(&mut self, now: Duration, mut entry: PendingRequest<T>) {
        // The server ignores these requests. If it closes its socket without reading them, TCP
        // resets the connection, and the reply to closeSession can be lost.
        if self.is_close_sent() {
            return;
        }
        let adapted = self.adapt_to_server(&mut entry.request);
        if let Err(kind) = adapted {
            let zxid = self.seen_history.last_zxid;
            return self.fail_request_at_zxid(zxid, &mut entry, kind, Outcome::NotApplied);
        }
        let ConnectionPhase::Established(connection) = &mut self.phase else {
            return;
        };
        let xid = match entry.origin {
            RequestOrigin::SetWatches => Xid::SET_WATCHES,
            RequestOrigin::User(_)
            | RequestOrigin::Cleanup(_)
            | RequestOrigin::Unwatch
            | RequestOrigin::RenewValidity
            | RequestOrigin::Close => take_xid(&mut self.next_xid),
        };

        let frame_start = self.output.len();
        let merged = match entry.watcher {
            Some(watcher) => self.watches.merge_request(watcher, &entry.request),
            None => None,
        };
        let request = merged.as_ref().unwrap_or(&entry.request);
        write_request(&mut self.output, xid, request);
        let bytes = self.output.len() - frame_start - LENGTH_PREFIX_BYTES;
        let max = self.config.max_request_bytes;
        // The server would close the connection, and all other requests would lose their replies.
        if bytes > max && entry.has_caller() {
            self.output.truncate(frame_start);
            let kind = ErrorKind::RequestTooLong {
                bytes,
                max_bytes: max,
            };
            return self.fail_request(&mut entry, kind, Outcome::NotApplied);
        }
        connection.last_sent = now;
        connection.in_flight.push_back(InFlightRequest {
            xid,
            sent: now,
            entry,
        });
    }

    pub(super) fn send_queued_requests(&mut self, now: Duration) {
        for entry in std::mem::take(&mut self.unsent_requests) {
            self.send(now, entry);
        }
    }

    /// Contacts the leader to extend the validity of the session.
    pub(super) fn send_validity_renewal(&mut self, now: Duration) {
        let path = String::from("/");
        self.send(
            now,
            PendingRequest::internal(RequestOrigin::RenewValidity, Request::Sync { path }),
        );
        if let ConnectionPhase::Established(connection) = &mut self.phase {
            connection.last_renewal_sent = now;
        }
    }

    pub(super) fn send_ping(&mut self, now: Duration) {
        let ConnectionPhase::Established(connection) = &mut self.phase else {
            return;
        };
        write_request(&mut self.output, Xid::PING, &Request::Ping);
        connection.last_sent = now;
        connection.pings_in_flight.push_back(now);
    }

    pub(super) fn send_auths(&mut self, now: Duration) {
        let ids = self.identities.by_id.keys().copied().collect::<Vec<_>>();
        for id in ids {
            self.send_auth(now, id);
        }
    }

    pub(super) fn send_auth(&mut self, now: Duration, id: u64) {
        let ConnectionPhase::Established(connection) = &mut self.phase else {
            return;
        };
        let Some(identity) = self.identities.by_id.get(&id) else {
            return;
        };
        write_request(&mut self.output, Xid::AUTH, &identity.request);
        connection.last_sent = now;
        connection.auths_in_flight.push_back((id, now));
    }

    /// Resends the watches on a new connection. Persistent watchers have missed events in the
    /// meantime, so this reports a gap to them.
    pub(super) fn resend_watches(&mut self, now: Duration, cause: GapCause) {
        let since = self.seen_history.notified_zxid;
        for watcher in self.watches.persistent_watchers() {
            self.actions.push_back(SessionAction::NotifyWatcher {
                watcher,
                item: Ok(WatchEvent::Gap { since, cause }),
                notified_zxid: since,
                last: false,
            });
        }

        let chunks = self
            .watches
            .set_watches_requests(since, SET_WATCHES_BYTES_MAX);
        for chunk in chunks {
            if let ConnectionPhase::Established(connection) = &mut self.phase {
                connection.set_watches_in_flight += 1;
            }
            let request = Request::SetWatches(chunk);
            self.send(
                now,
                PendingRequest::internal(RequestOrigin::SetWatches, request),
            );
        }
    }

    pub(super) fn send_unwatch(&mut self, now: Duration, request: Request) {
        self.send(
            now,
            PendingRequest::internal(RequestOrigin::Unwatch, request),
        );
    }

    /// Processes a packet from the server: a reply or an event.
    pub(super) fn on_packet(&mut self, now: Duration, frame: &Bytes) {
        let mut reader = Reader::new(frame);
        let Ok(header) = ReplyHeader::decode(&mut reader) else {
            return self.on_protocol_violation(now);
        };
        if let ConnectionPhase::Established(connection) = &mut self.phase {
            connection.last_received = now;
        }
        self.seen_history.last_zxid = self.seen_history.last_zxid.max(header.zxid);

        match header.xid {
            Xid::NOTIFICATION => match WatcherEvent::decode(&mut reader) {
                Ok(event) if event.state == KeeperState::Disconnected => {
                    if let Some(open) = &mut self.open_session {
                        open.validity.on_disconnect_timeout_cancelled();
                    }
                }
                Ok(event) if event.event == EventType::None => self.on_acl_change(&event.path),
                Ok(event) => self.on_event(now, header.zxid, &event),
                Err(_) => self.on_protocol_violation(now),
            },
            Xid::AUTH => self.on_auth_reply(now, header.err),
            xid if header.err == ErrorCode::SESSION_CLOSED_REQUIRE_SASL_AUTH => {
                self.on_authentication_required(now, xid);
            }
            Xid::PING => self.on_ping_reply(now, header.zxid),
            _ => self.on_reply(now, header, reader),
        }
    }

    /// Reports a gap to the persistent watchers of a znode that an ACL has hidden or revealed.
    fn on_acl_change(&mut self, path: &str) {
        let (since, cause) = (Zxid::ZERO, GapCause::AclChanged);
        for watcher in self.watches.persistent_watchers_of(path) {
            self.actions.push_back(SessionAction::NotifyWatcher {
                watcher,
                item: Ok(WatchEvent::Gap { since, cause }),
                notified_zxid: since,
                last: false,
            });
        }
    }

    /// Passes an event to the watchers of its path, and a derived event to those of the parent.
    fn on_event(&mut self, now: Duration, zxid: Zxid, event: &WatcherEvent) {
        // Servers before 3.9 send −1 as the zxid of an event.
        let zxid = Some(zxid).filter(|zxid| zxid.0 > 0);
        let watchers = self.watches.fire(event.event, &event.path);
        self.notify_watchers(watchers, event.event, &event.path, zxid);
        self.remove_unneeded_watch(now, &event.path);

        let derived = self
            .watches
            .fire_parent_child_watches(event.event, &event.path);
        if let Some((parent, watchers)) = derived {
            self.notify_watchers(watchers, EventType::NodeChildrenChanged, parent, zxid);
            self.remove_unneeded_watch(now, parent);
        }
    }

    /// Passes an event to watchers. The flag of each watcher is true if this is its last event.
    fn notify_watchers(
        &mut self,
        watchers: Vec<(super::WatcherId, bool)>,
        event_type: EventType,
        path: &str,
        zxid: Option<Zxid>,
    ) {
        for (watcher, last) in watchers {
            if let Some(event) = WatchEvent::new(event_type, path.to_owned(), zxid) {
                self.actions.push_back(SessionAction::NotifyWatcher {
                    watcher,
                    item: Ok(event),
                    notified_zxid: self.seen_history.notified_zxid,
                    last,
                });
            }
        }
    }

    /// Removes the server's persistent watch of a path that has no watcher left.
    fn remove_unneeded_watch(&mut self, now: Duration, path: &str) {
        let unwatch = self.watches.remove_unneeded_watch(path);
        if let Some(request) = unwatch {
            self.send_unwatch(now, request);
        }
    }

    fn on_ping_reply(&mut self, now: Duration, zxid: Zxid) {
        let ConnectionPhase::Established(connection) = &mut self.phase else {
            return;
        };
        let Some(sent) = connection.pings_in_flight.pop_front() else {
            return;
        };
        self.record_round_trip(now, sent, ReplySource::Server);
        self.advance_notified_zxid(zxid);
    }

    fn on_auth_reply(&mut self, now: Duration, err: ErrorCode) {
        let ConnectionPhase::Established(connection) = &mut self.phase else {
            return;
        };
        let Some((id, _)) = connection.auths_in_flight.pop_front() else {
            return self.on_protocol_violation(now);
        };

        let waiter = match self.identities.by_id.get_mut(&id) {
            Some(identity) => identity.waiter.take(),
            None => None,
        };
        match waiter {
            Some(waiter) if err.is_ok() => {
                let reply = Reply {
                    response: Response::Empty,
                    xid: Xid::AUTH,
                    zxid: self.seen_history.last_zxid,
                };
                self.push_result(waiter, Ok(reply));
            }
            // The client forgets the identity. The server closes the connection.
            Some(waiter) => {
                self.identities.by_id.remove(&id);
                let error = Error::not_applied(OpCode::AUTH, None, ErrorKind::AuthFailed);
                self.push_result(waiter, Err(error));
            }
            None if err.is_ok() => self.record_acceptance(),
            None => {
                let reason = format!("the server has refused an identity with {err}");
                self.on_credentials_refused(now, reason);
            }
        }
    }

    /// Assigns a reply to its request, and passes it on.
    fn on_reply(&mut self, now: Duration, header: ReplyHeader, mut reader: Reader<'_>) {
        if header.err == ErrorCode::UNIMPLEMENTED {
            let is_handled = self.on_unimplemented(now, header.xid);
            if is_handled {
                return;
            }
        }

        let ConnectionPhase::Established(connection) = &mut self.phase else {
            return;
        };
        let Some(flight) = connection.in_flight.pop_front() else {
            return self.on_protocol_violation(now);
        };
        if flight.xid != header.xid {
            connection.in_flight.push_front(flight);
            return self.on_protocol_violation(now);
        }

        let InFlightRequest {
            sent, mut entry, ..
        } = flight;
        if matches!(entry.origin, RequestOrigin::SetWatches) {
            connection.set_watches_in_flight -= 1;
            connection.watches_resent_at = now;
        }
        if matches!(entry.origin, RequestOrigin::User(None)) {
            connection.timed_out_cost -= entry.cost as usize;
        }
        let source = if header.err.is_ok() && is_answered_by_leader(&entry.request) {
            connection.last_renewal_sent = connection.last_renewal_sent.max(sent);
            self.latencies.leader_round_trip = now.saturating_sub(sent);
            ReplySource::Leader
        } else {
            ReplySource::Server
        };
        self.record_round_trip(now, sent, source);
        self.advance_notified_zxid(header.zxid);
        let result = if header.err.is_ok() {
            match Response::decode(entry.request.op(), &mut reader) {
                Ok(response) => Ok(response),
                Err(error) => {
                    let outcome = entry.outcome_without_reply();
                    self.fail_request(&mut entry, ErrorKind::Protocol(error.to_string()), outcome);
                    return self.on_protocol_violation(now);
                }
            }
        } else {
            Err(header.err)
        };

        match &entry.origin {
            RequestOrigin::User(_) => self.on_user_reply(now, entry, header, result),
            RequestOrigin::Cleanup(id) => self.on_cleanup_reply(now, *id, result),
            // Without its watches, the connection is useless.
            RequestOrigin::SetWatches if result.is_err() => self.on_protocol_violation(now),
            // The watch may have fired before the request to remove it.
            RequestOrigin::SetWatches | RequestOrigin::Unwatch => {}
            // If the leader does not answer, the validity simply ends.
            RequestOrigin::RenewValidity => {}
            RequestOrigin::Close => self.stop_client(SessionEnd::Closed, true),
        }
    }

    /// Returns a reply to the caller, or tries the request again in another session.
    fn on_user_reply(
        &mut self,
        now: Duration,
        mut entry: PendingRequest<T>,
        header: ReplyHeader,
        result: Result<Response, ErrorCode>,
    ) {
        let is_node_missing =
            matches!(*entry.request, Request::Exists { .. }) && result == Err(ErrorCode::NO_NODE);
        let result = if is_node_missing {
            Ok(Response::Empty)
        } else {
            result
        };
        match result {
            Ok(response) => {
                if let Some(watcher) = entry.watcher {
                    let unwatch = self.watches.confirm_watch(watcher, is_node_missing);
                    if let Some(request) = unwatch {
                        self.send_unwatch(now, request);
                    }
                }
                if let RequestOrigin::User(Some(token)) = entry.origin {
                    let reply = Reply {
                        response,
                        xid: header.xid,
                        zxid: header.zxid,
                    };
                    self.push_result(token, Ok(reply));
                }
                // The next connection sets the watch, and reports any change since this reply.
                if entry
                    .watcher
                    .is_some_and(|id| self.watches.is_watch_missing(id))
                {
                    self.drop_connection(now);
                }
            }
            // The server rejected the request because its session has expired. The request is not
            // pinned, so the next session can send it.
            Err(ErrorCode::SESSION_EXPIRED)
                if entry.pinned_generation.is_none()
                    && entry.has_caller()
                    && entry.tries < SEND_TRIES_MAX =>
            {
                entry.tries += 1;
                self.end_session(now, SessionEnd::Expired);
                self.unsent_requests.push_front(entry);
            }
            Err(code) => {
                let outcome = match code {
                    ErrorCode::SYSTEM_ERROR
                    | ErrorCode::OPERATION_TIMEOUT
                    | ErrorCode::REQUEST_TIMEOUT
                    | ErrorCode::CONNECTION_LOSS => entry.outcome_without_reply(),
                    _ => Outcome::NotApplied,
                };
                let kind = refusal_kind(&entry.request, code);
                self.fail_request_at_zxid(header.zxid, &mut entry, kind, outcome);
                if let Some(path) = entry.request.path() {
                    self.remove_unneeded_watch(now, path);
                }
                if code == ErrorCode::SESSION_EXPIRED {
                    self.end_session(now, SessionEnd::Expired);
                }
            }
        }
    }

    fn record_round_trip(&mut self, received: Duration, sent: Duration, source: ReplySource) {
        if let Some(open) = &mut self.open_session {
            open.last_answered_sent_at = open.last_answered_sent_at.max(sent);
            let answer = RoundTrip { sent, received };
            open.validity.on_reply(answer, source, open.timeout);
        }
    }

    /// Records that watchers have received all events up to `zxid`, because the server sends events
    /// before the reply. This does not hold while watches are being resent: some events are still
    /// missing then.
    fn advance_notified_zxid(&mut self, zxid: Zxid) {
        if let ConnectionPhase::Established(connection) = &self.phase
            && connection.set_watches_in_flight == 0
        {
            self.seen_history.notified_zxid = self.seen_history.notified_zxid.max(zxid);
        }
    }

    /// Returns an error to the caller, if it is still waiting, and removes the request's watcher.
    pub(super) fn fail_request(
        &mut self,
        entry: &mut PendingRequest<T>,
        kind: ErrorKind,
        outcome: Outcome,
    ) {
        self.fail_request_at_zxid(Zxid::ZERO, entry, kind, outcome);
    }

    /// Like [`Self::fail_request`], for a request that a server rejected in a reply with this zxid.
    fn fail_request_at_zxid(
        &mut self,
        zxid: Zxid,
        entry: &mut PendingRequest<T>,
        kind: ErrorKind,
        outcome: Outcome,
    ) {
        if let Some(watcher) = entry.watcher {
            self.watches.remove_watcher(watcher);
        }

        let RequestOrigin::User(caller) = &mut entry.origin else {
            return;
        };
        let Some(token) = caller.take() else {
            return;
        };
        let path = entry.request.path().map(str::to_owned);
        let session = self
            .open_session
            .as_ref()
            .map_or(SessionId(0), |open| open.id);
        let mut frame = BytesMut::new();
        if kind == ErrorKind::ConnectionLoss {
            entry.request.encode(&mut frame);
        }
        let error =
            Error::new(entry.request.op(), path, kind, outcome).with_request_bytes(frame.len());
        self.push_result(token, Err(error.with_session(session).with_zxid(zxid)));
    }

    /// Handles and reports the loss of the connection.
    pub(super) fn reset_connection(&mut self, now: Duration, repeat: ResendPolicy) {
        self.set_state_disconnected();
        self.end_connection(now, repeat);
    }

    /// Ends the connection. The client sends reads again on the next one, before all waiting
    /// requests. Other unanswered requests fail, and their outcome is unknown.
    pub(super) fn end_connection(&mut self, now: Duration, repeat: ResendPolicy) {
        let wait = self.next_reconnect_wait(now);
        let until = now.saturating_add(wait);
        let is_refused = matches!(self.phase, ConnectionPhase::Handshake { .. });
        self.refusals.count_attempt(now, is_refused);
        self.refusals.is_history_check_due = false;

        let phase = std::mem::replace(&mut self.phase, ConnectionPhase::BackingOff { until });
        self.output.clear();
        if let Some(open) = &mut self.open_session {
            open.validity.on_connection_lost();
        }
        self.interrupt_cleanups();

        let ConnectionPhase::Established(connection) = phase else {
            return;
        };
        let mut to_resend = Vec::new();
        for mut entry in connection.into_requests() {
            if let Some(if_unsupported) = entry.if_unsupported.take() {
                match if_unsupported {
                    UnsupportedOpAction::Resend => to_resend.push(entry),
                    UnsupportedOpAction::Fail(kind) => {
                        self.fail_request_at_zxid(
                            self.seen_history.last_zxid,
                            &mut entry,
                            kind,
                            Outcome::NotApplied,
                        );
                    }
                }
                continue;
            }
            entry.tries += 1;
            let repeatable = repeat == ResendPolicy::Allowed
                && entry.has_caller()
                && entry.tries < SEND_TRIES_MAX
                && is_repeatable(&entry.request);
            if repeatable {
                to_resend.push(entry);
            } else {
                let outcome = entry.outcome_without_reply();
                self.fail_request(&mut entry, ErrorKind::ConnectionLoss, outcome);
            }
        }
        for entry in to_resend.into_iter().rev() {
            self.unsent_requests.push_front(entry);
        }
    }
}
