//! The session of a client, as a state machine without I/O. The caller passes events and the time
//! to a [`Session`]. Then it performs the [`SessionAction`]s that the session returns, and writes
//! its [`output_buffer`](Session::output_buffer) to the connection. The same inputs always give the
//! same actions.
//!
//! This module knows the protocol of the client port. It decides when to connect, in which order to
//! send requests, which watches to resend, which znodes to delete, and when a session has ended.
//! It does not know sockets, clocks, host names, or how callers wait for results.
//!
//! ```text
//!       ┌───────────── attempt failed, or the session has ended ──────────┐
//!       ▼                            │                                    │
//!  BackingOff ──tick──► Connecting ──┴─on_connected──► Handshake ──► Established
//!       ▲                                                                 │
//!       └─────────────────────── connection lost ─────────────────────────┘
//!     any phase ── closed, detached, or never accepted (`refusal.rs`) ──► Stopped
//! ```
//!
//! Some connections have another purpose and never reach `Established`. `CheckingHistory` replaces
//! `Handshake` and finds out why servers keep refusing the client: see `history_check.rs`.
//! `ClosingAbandonedSession` follows `Handshake` and closes a session that the client has given up:
//! see `abandoned_session.rs`.
//!
//! A connection is *established* when the server has accepted the session on it. A session can use
//! many connections, one after the other. On each connection, the client first sends its
//! identities, then resends its watches, and then sends the requests in the order in which they
//! were submitted.
//!
//! If a session ends, the client opens another one. The *generation* of a session is its number
//! within the client, starting with 1. Requests and watchers that belong to one session are
//! *pinned* to its generation and fail when that session ends.

mod abandoned_session;
mod backoff;
mod cleanup;
mod close;
mod connection;
mod history_check;
mod identities;
mod latency;
mod refusal;
mod request;
mod silence;
#[cfg(test)]
mod tests;
mod timing;
pub(crate) mod token;
mod unsupported_ops;
mod validity;
mod watches;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use zk_proto::{
    ConnectRequest, ConnectResponse, DisconnectTimeout, OpCode, Reader, Record, Request, Response,
    SessionId, Xid, Zxid, write_frame,
};

use crate::error::{Error, ErrorKind, Outcome, Result};
use crate::session::token::SessionToken;
use crate::state::{CloseReport, SessionEnd, State};
use crate::watch::event::{GapCause, WatchItem};

use abandoned_session::AbandonedSession;
use backoff::ReconnectBackoff;
use cleanup::CleanupQueue;
pub(crate) use cleanup::CleanupTarget;
use close::CloseProgress;
use connection::{EstablishedConnection, PendingRequest, RequestOrigin};
use history_check::{HandshakeRefusals, HistoryCheck};
use identities::Identities;
use latency::MeasuredLatencies;
use request::is_repeatable;
#[cfg(feature = "sasl")]
pub(crate) use request::write_request;
pub(crate) use request::{ANY_VERSION, estimate_request_bytes, is_idempotent};
use validity::{RoundTrip, SessionValidity};
pub(crate) use watches::WatcherId;
use watches::WatcherTable;

/// The maximal length of all paths in one setWatches request (`ClientCnxn.SET_WATCHES_MAX_LENGTH`,
/// 3.9.5).
const SET_WATCHES_BYTES_MAX: usize = 128 << 10;

/// The settings of a session.
#[derive(Debug, Clone)]
pub(crate) struct SessionConfig {
    /// The session timeout to request.
    pub(crate) timeout: Duration,
    /// The disconnect timeout to request, if any.
    pub(crate) disconnect_timeout: Option<Duration>,
    /// Whether the client may connect to a read-only server.
    pub(crate) read_only: bool,
    /// Whether to request the extensions.
    pub(crate) extensions: bool,
    /// The maximal length of a request, without its length field.
    pub(crate) max_request_bytes: usize,
    /// The number of addresses. [`Session::set_server_count`] corrects it when the names are
    /// resolved. The client waits between two attempts only after each address has failed once.
    pub(crate) server_count: usize,
    /// The first wait between two attempts to connect.
    pub(crate) backoff: Duration,
    /// The longest wait between two attempts to connect.
    pub(crate) max_backoff: Duration,
    /// The seed of the jitter of each backoff.
    pub(crate) seed: u64,
    /// The identities to prove on every connection.
    pub(crate) auths: Vec<(String, Bytes)>,
    /// The session to resume, instead of opening a new one. If the servers no longer have this
    /// session, the client stops.
    pub(crate) resume: Option<SessionToken>,
}

/// A request from the caller. `T` is the type of the caller's token, which identifies the request
/// when its result is returned.
#[derive(Debug)]
pub(crate) struct SubmittedRequest<T> {
    /// Returned together with the result.
    pub(crate) token: T,
    /// The request, with absolute paths.
    pub(crate) request: Arc<Request>,
    /// If set, the client sends the request only in the session with this generation.
    pub(crate) pinned_generation: Option<u64>,
    /// The timeout for the reply. A duration that exceeds the range of the clock means no limit.
    pub(crate) timeout: Option<Duration>,
    /// The watcher that receives the events, if this request sets a watch.
    pub(crate) watcher: Option<WatcherId>,
    /// The share of this request in the caller's limit for unanswered requests. See
    /// [`Session::timed_out_request_cost`].
    pub(crate) cost: u32,
    /// Whether the caller finds out the outcome of this write if the reply is lost.
    pub(crate) is_recoverable: bool,
}

/// A successful reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Reply {
    /// The content of the reply. It is [`Response::Empty`] for an `exists` that found no znode.
    pub(crate) response: Response,
    /// The xid of the request. It is zero if the client did not send a request for this result.
    pub(crate) xid: Xid,
    /// The newest transaction that the reply can reflect.
    pub(crate) zxid: Zxid,
}

/// An action that the caller must perform. Perform all actions in the order in which they are
/// returned.
#[derive(Debug)]
pub(crate) enum SessionAction<T> {
    /// Connect to a server, then call [`Session::on_connected`] or [`Session::on_connection_lost`].
    Connect {
        /// The timeout for the attempt.
        time_limit: Duration,
        /// Whether to connect to the same server as last time. Otherwise, connect to the next one.
        same_server: bool,
    },
    /// Drop the connection, and report nothing about it any more.
    Disconnect,
    /// Return a result to the caller of a request.
    CompleteRequest {
        /// The token that was submitted with the request.
        token: T,
        result: Result<Reply>,
    },
    /// Pass an event to a watcher.
    NotifyWatcher {
        watcher: WatcherId,
        item: WatchItem,
        /// The watcher has received every event up to this transaction.
        notified_zxid: Zxid,
        /// Whether this is the last event for this watcher.
        last: bool,
    },
    /// A session was opened, or the session in [`SessionConfig::resume`] was resumed.
    SessionOpened {
        generation: u64,
        /// The id of the session at the servers.
        id: SessionId,
        /// The timeout that the servers granted.
        timeout: Duration,
    },
    /// A session has ended.
    SessionEnded { end: SessionEnd },
    /// The state of the client has changed.
    StateChanged(State),
    /// The server of the last connection has refused the credentials, or requires some.
    CredentialsRefused { reason: String },
    /// The servers refuse each attempt to open the first session. A waiting `connect` fails.
    FirstLoginFailed,
    /// Servers keep closing the connection during the handshake. Either they have no quorum, or
    /// they have not applied all transactions that this client has seen. This is reported once,
    /// until a server accepts the client again.
    HandshakesRefused {
        /// The newest transaction that the client has seen.
        last_zxid: Zxid,
    },
    /// The ensemble has lost transactions that the client has seen. Its data was deleted or
    /// restored from a backup. The client continues with a new session.
    HistoryLost {
        /// The newest transaction that the client has seen.
        seen: Zxid,
        /// The newest transaction of the ensemble.
        newest: Zxid,
    },
    /// The client has stopped. No action follows.
    Stopped {
        /// Why the client has stopped.
        end: SessionEnd,
        /// The work that was not finished.
        report: CloseReport,
        /// The token with which another client can resume the session, if this client was detached.
        token: Option<SessionToken>,
    },
}

/// The sessions of one client, of which at most one is open. All times are relative to an arbitrary
/// start and never go back.
#[derive(Debug)]
pub(crate) struct Session<T> {
    config: SessionConfig,
    phase: ConnectionPhase<T>,
    /// The open session. `None` before the first one, and between two sessions.
    open_session: Option<OpenSession>,
    /// The session to close before the next one is opened. The client sends closeSession up to
    /// three times. If none succeeds, the session expires by itself.
    abandoned_session: Option<AbandonedSession>,
    /// The generation of the newest session. Zero before the first one.
    generation: u64,
    /// Why the previous session has ended.
    last_session_end: SessionEnd,
    seen_history: SeenHistory,
    /// Requests that wait for the next connection.
    unsent_requests: VecDeque<PendingRequest<T>>,
    /// Which watchers there are, and which watches the server keeps for them.
    watches: WatcherTable,
    /// Znodes that must be deleted, even if connections are lost.
    cleanups: CleanupQueue<T>,
    identities: Identities<T>,
    backoff: ReconnectBackoff,
    refusals: HandshakeRefusals,
    /// How often servers have refused the credentials. `None` after a server has accepted them.
    first_refusals: Option<u32>,
    next_xid: i32,
    /// A lower bound for the deadlines of all requests.
    earliest_request_deadline: Option<Duration>,
    /// When the last attempt to connect began.
    attempt_began_at: Duration,
    /// How many attempts to connect have reached their timeout since the last connection began.
    timed_out_attempts: u32,
    latencies: MeasuredLatencies,
    /// Set when the caller has closed or detached the client.
    closing: Option<CloseProgress>,
    state: State,
    /// Bytes to write to the connection.
    output: BytesMut,
    /// Actions that the caller has not taken yet.
    actions: VecDeque<SessionAction<T>>,
}

/// How much of the ensemble's history the client and its watchers have seen.
#[derive(Debug)]
struct SeenHistory {
    /// The newest transaction in any packet from a server. A server that has not applied it must
    /// not serve this client, because reads would go back in time.
    last_zxid: Zxid,
    /// The watchers have received every event up to this transaction. Only replies advance this
    /// value: after an event, more events of the same transaction can follow, but a reply comes
    /// after all of them.
    notified_zxid: Zxid,
    /// Whether the ensemble has lost its history and the watchers do not know it yet. The next
    /// session reports it to them.
    is_loss_unreported: bool,
}

/// An open session, as the servers know it.
#[derive(Debug)]
struct OpenSession {
    id: SessionId,
    password: Bytes,
    timeout: Duration,
    /// When the client sent the newest request that a server has answered.
    last_answered_sent_at: Duration,
    /// Until when the servers certainly keep the session.
    validity: SessionValidity,
    /// The leader's epoch in the last handshake that granted a disconnect timeout. The client sends
    /// it in the next handshake. A server in an older epoch then refuses the client, because the
    /// newer leader may already have closed the session.
    leader_epoch: u32,
    /// Number of leases. While there is one, the client extends the validity regularly.
    leases: usize,
    /// Whether a read-only server opened the session. Other servers do not know such a session.
    is_read_only: bool,
}

/// The phase of the client's connection. See the diagram at the top of this module.
#[derive(Debug)]
enum ConnectionPhase<T> {
    BackingOff { until: Duration },
    Connecting { deadline: Duration },
    Handshake { sent: Duration, deadline: Duration },
    CheckingHistory(HistoryCheck),
    ClosingAbandonedSession { xid: Xid, deadline: Duration },
    Established(EstablishedConnection<T>),
    Stopped,
}

impl<T> Session<T> {
    /// Creates a client that connects at the first tick.
    pub(crate) fn new(mut config: SessionConfig) -> Self {
        let resumed = config.resume.as_ref();
        let last_zxid = resumed.map_or(Zxid::ZERO, SessionToken::last_zxid);
        Self {
            phase: ConnectionPhase::BackingOff {
                until: Duration::ZERO,
            },
            open_session: None,
            abandoned_session: None,
            generation: 0,
            last_session_end: SessionEnd::NotOpened,
            seen_history: SeenHistory {
                last_zxid,
                notified_zxid: last_zxid,
                is_loss_unreported: false,
            },
            unsent_requests: VecDeque::new(),
            watches: WatcherTable::default(),
            cleanups: CleanupQueue::default(),
            identities: Identities::new(std::mem::take(&mut config.auths)),
            backoff: ReconnectBackoff::new(config.seed),
            refusals: HandshakeRefusals::default(),
            first_refusals: Some(0),
            next_xid: 1,
            earliest_request_deadline: None,
            attempt_began_at: Duration::ZERO,
            timed_out_attempts: 0,
            latencies: MeasuredLatencies::default(),
            closing: None,
            state: State::Connecting,
            output: BytesMut::new(),
            actions: VecDeque::new(),
            config,
        }
    }

    /// Takes the next action to perform.
    pub(crate) fn next_action(&mut self) -> Option<SessionAction<T>> {
        self.actions.pop_front()
    }

    /// The bytes to write to the connection. Remove the bytes that you have written.
    pub(crate) fn output_buffer(&mut self) -> &mut BytesMut {
        &mut self.output
    }

    /// The servers do not expire the session before this time. `None` without a session.
    ///
    /// A handshake guarantees 7/10 of the session timeout. The other 3/10 are a margin: a server
    /// needs up to that time to report a session to the leader, and a replaced leader still resumes
    /// sessions until it steps down.
    ///
    /// Later requests extend the time. Suppose the client receives the reply to request A, waits
    /// for 3/10 of the timeout, and sends a write or sync B. The reply to B proves that the leader
    /// knows of A. The session then lasts until one timeout after the client sent A. Call
    /// [`add_lease`](Self::add_lease) to do this regularly.
    ///
    /// If the server has granted a disconnect timeout, the validity ends at most that long after
    /// the client sent the last answered request.
    pub(crate) fn valid_until(&self) -> Option<Duration> {
        let open = self.open_session.as_ref()?;
        Some(open.validity.valid_until())
    }

    /// Starts to extend the validity of the session `generation` regularly. This ends when
    /// [`remove_lease`](Self::remove_lease) was called as often as this method.
    pub(crate) fn add_lease(&mut self, generation: u64) {
        if let Some(open) = self
            .open_session
            .as_mut()
            .filter(|_| generation == self.generation)
        {
            open.leases += 1;
        }
    }

    /// Ends one [`add_lease`](Self::add_lease) of the session `generation`.
    pub(crate) fn remove_lease(&mut self, generation: u64) {
        if let Some(open) = self
            .open_session
            .as_mut()
            .filter(|_| generation == self.generation)
        {
            open.leases -= 1;
        }
    }

    /// Sets the number of servers when their names are resolved. If an attempt to connect is in
    /// progress, its time starts now. Returns the timeout for an attempt.
    pub(crate) fn set_server_count(&mut self, now: Duration, servers: usize) -> Duration {
        self.config.server_count = servers;
        let time_limit = self.connect_timeout(now);
        if let ConnectionPhase::Connecting { deadline } = &mut self.phase {
            *deadline = now + time_limit;
            self.attempt_began_at = now;
        }
        time_limit
    }

    /// Whether there is a connection on which the server has accepted all identities.
    pub(crate) fn is_ready(&self) -> bool {
        match &self.phase {
            ConnectionPhase::Established(connection) => connection.is_authenticated(),
            _ => false,
        }
    }

    /// The total cost of requests whose timeout has passed but which have no reply yet. They occupy
    /// the connection until the server replies or the connection is lost.
    pub(crate) fn timed_out_request_cost(&self) -> usize {
        match &self.phase {
            ConnectionPhase::Established(connection) => connection.timed_out_cost,
            _ => 0,
        }
    }

    /// Whether the client has stopped.
    pub(crate) fn is_stopped(&self) -> bool {
        matches!(self.phase, ConnectionPhase::Stopped)
    }

    /// Whether work that is pinned to this generation comes too late.
    fn has_session_ended(&self, pinned_generation: Option<u64>) -> bool {
        pinned_generation
            .is_some_and(|pinned| self.open_session.is_none() || pinned != self.generation)
    }

    /// Submits a request. The client sends it at once if it has a connection, and otherwise on the
    /// next connection.
    pub(crate) fn submit(&mut self, now: Duration, submission: SubmittedRequest<T>) {
        let SubmittedRequest {
            token,
            request,
            pinned_generation,
            timeout,
            watcher,
            cost,
            is_recoverable,
        } = submission;
        let mut entry = PendingRequest {
            origin: RequestOrigin::User(Some(token)),
            request,
            pinned_generation,
            watcher,
            deadline: timeout.and_then(|timeout| now.checked_add(timeout)),
            tries: 0,
            cost,
            is_recoverable,
            if_unsupported: None,
        };
        if self.closing.is_some() || self.is_stopped() {
            return self.fail_request(&mut entry, ErrorKind::Closed, Outcome::NotApplied);
        }
        if self.has_session_ended(pinned_generation) {
            let kind = ErrorKind::SessionEnded(self.last_session_end);
            return self.fail_request(&mut entry, kind, Outcome::NotApplied);
        }
        if let Some(watcher) = watcher {
            self.watches
                .register(watcher, &entry.request, pinned_generation);
        }
        if let Some(deadline) = entry.deadline {
            self.earliest_request_deadline = Some(
                self.earliest_request_deadline
                    .map_or(deadline, |known| known.min(deadline)),
            );
        }
        self.send_or_queue(now, entry);
    }

    /// Adds an identity and proves it on this connection and on all later ones. The token gets its
    /// result when a server has accepted or rejected the identity.
    pub(crate) fn add_auth(&mut self, now: Duration, scheme: String, auth: Bytes, token: T) {
        if self.closing.is_some() || self.is_stopped() {
            let error = Error::not_applied(OpCode::AUTH, None, ErrorKind::Closed);
            return self.push_result(token, Err(error));
        }
        let id = self.identities.add(scheme, auth, Some(token));
        self.send_auth(now, id);
    }

    /// Removes a watcher. If no other watcher needs the server's watch, the client removes that
    /// too.
    pub(crate) fn unwatch(&mut self, now: Duration, watcher: WatcherId) {
        if let Some(request) = self.watches.unregister(watcher) {
            self.send_unwatch(now, request);
        }
    }

    /// Reports that the requested connection is open. Starts the handshake, or the check of the
    /// history if that is due.
    pub(crate) fn on_connected(&mut self, now: Duration) {
        let ConnectionPhase::Connecting { deadline } = self.phase else {
            return;
        };
        self.latencies.dial = now.saturating_sub(self.attempt_began_at);
        let deadline = self.handshake_deadline(deadline);
        if self.refusals.is_history_check_due {
            self.refusals.is_history_check_due = false;
            return self.begin_history_check(deadline);
        }
        // Resume the open session, or the one that must be closed, or the one from the
        // configuration. Otherwise, id zero requests a new session.
        let (session_id, password) = match (
            &self.open_session,
            &self.abandoned_session,
            &self.config.resume,
        ) {
            (Some(open), ..) => (open.id, open.password.clone()),
            (None, Some(abandoned_session), _) => {
                (abandoned_session.id, abandoned_session.password.clone())
            }
            (None, None, Some(token)) if self.generation == 0 => {
                (token.id(), token.password().unwrap_or_default())
            }
            (None, None, _) => (SessionId(0), Bytes::from_static(&[0; 16])),
        };
        let request = ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: self.seen_history.last_zxid,
            timeout_ms: to_protocol_ms(self.config.timeout),
            session_id,
            password,
            read_only: Some(self.config.read_only),
            has_extensions: self.config.extensions,
            disconnect: self
                .config
                .disconnect_timeout
                .map(|timeout| DisconnectTimeout {
                    timeout_ms: to_protocol_ms(timeout),
                    epoch: self
                        .open_session
                        .as_ref()
                        .map_or(0, |open| open.leader_epoch),
                }),
        };
        self.output.clear();
        write_frame(&mut self.output, |out| request.encode(out));
        self.phase = ConnectionPhase::Handshake {
            sent: now,
            deadline,
        };
    }

    /// Reports that the connection was lost or could not be opened.
    pub(crate) fn on_connection_lost(&mut self, now: Duration) {
        match self.phase {
            ConnectionPhase::BackingOff { .. } | ConnectionPhase::Stopped => return,
            ConnectionPhase::CheckingHistory(_) => self.end_history_check(now),
            ConnectionPhase::Handshake { .. } => {
                self.reset_connection(now, ResendPolicy::Allowed);
                self.check_history_if_due(now);
            }
            ConnectionPhase::Connecting { .. }
            | ConnectionPhase::ClosingAbandonedSession { .. }
            | ConnectionPhase::Established(_) => {
                self.reset_connection(now, ResendPolicy::Allowed);
            }
        }
        self.advance_closing(now);
    }

    /// Processes a received frame. Pass it without its length field.
    pub(crate) fn on_frame(&mut self, now: Duration, frame: &Bytes) {
        match self.phase {
            ConnectionPhase::Handshake { sent, deadline } => {
                self.on_handshake(now, sent, deadline, frame)
            }
            ConnectionPhase::CheckingHistory(_) => self.on_history_frame(now, frame),
            ConnectionPhase::ClosingAbandonedSession { xid, .. } => {
                self.on_abandoned_session_reply(now, xid, frame)
            }
            ConnectionPhase::Established(_) => self.on_packet(now, frame),
            ConnectionPhase::BackingOff { .. }
            | ConnectionPhase::Connecting { .. }
            | ConnectionPhase::Stopped => {}
        }
        self.advance_closing(now);
    }

    /// Reports that the server sent invalid data, such as a frame with an invalid length. The
    /// client drops the connection. It does not resend the unanswered requests, because one of them
    /// may be the cause.
    pub(crate) fn on_protocol_violation(&mut self, now: Duration) {
        if !matches!(
            self.phase,
            ConnectionPhase::BackingOff { .. } | ConnectionPhase::Stopped
        ) {
            self.actions.push_back(SessionAction::Disconnect);
            self.reset_connection(now, ResendPolicy::Forbidden);
            self.advance_closing(now);
        }
    }

    /// Processes the server's reply to the handshake. If the session was accepted, this creates the
    /// connection and sends everything that waits for it.
    fn on_handshake(&mut self, now: Duration, sent: Duration, deadline: Duration, frame: &Bytes) {
        let Ok(response) = ConnectResponse::decode(&mut Reader::new(frame)) else {
            return self.on_protocol_violation(now);
        };
        if let Some(abandoned_session) = self.abandoned_session.take() {
            return self.on_abandoned_session_resumed(now, deadline, abandoned_session, &response);
        }
        let resumed_id = self.resumed_session_id();
        let timeout_ms = u64::try_from(response.timeout_ms).unwrap_or(0);
        // The server does not know the session, or it has expired.
        if timeout_ms == 0 || response.session_id.0 == 0 {
            if resumed_id.is_some() {
                self.end_session(now, SessionEnd::Expired);
            } else {
                self.on_protocol_violation(now);
            }
            return;
        }
        // Some servers open a new session if the requested one has expired.
        if resumed_id.is_some_and(|id| id != response.session_id) {
            self.mark_session_ended(SessionEnd::Expired);
            if self.is_stopped() {
                return;
            }
        }
        let timeout = Duration::from_millis(timeout_ms);
        let read_only = response.read_only == Some(true);
        let handshake = RoundTrip {
            sent,
            received: now,
        };
        let disconnect_timeout = response.disconnect.map(|disconnect| {
            // An invalid timeout guarantees nothing, so the validity ends at once.
            Duration::from_millis(u64::try_from(disconnect.timeout_ms).unwrap_or(0))
        });
        let mut validity = SessionValidity::new(handshake, timeout, disconnect_timeout);
        if resumed_id == Some(response.session_id) {
            validity.await_login(self.valid_until().unwrap_or(sent));
        }
        let cause = match &mut self.open_session {
            Some(open) => {
                open.timeout = timeout;
                open.last_answered_sent_at = open.last_answered_sent_at.max(sent);
                // A read-only server has not contacted the leader.
                if !read_only {
                    open.validity = validity;
                }
                GapCause::Reconnected
            }
            None => {
                self.generation += 1;
                self.open_session = Some(OpenSession {
                    id: response.session_id,
                    password: response.password,
                    timeout,
                    last_answered_sent_at: sent,
                    validity,
                    leader_epoch: 0,
                    leases: 0,
                    is_read_only: read_only,
                });
                self.actions.push_back(SessionAction::SessionOpened {
                    generation: self.generation,
                    id: response.session_id,
                    timeout,
                });
                if self.seen_history.is_loss_unreported {
                    self.seen_history.is_loss_unreported = false;
                    GapCause::HistoryLost
                } else {
                    GapCause::SessionReplaced
                }
            }
        };
        if let (Some(open), Some(disconnect)) = (&mut self.open_session, response.disconnect) {
            open.leader_epoch = disconnect.epoch;
        }
        self.refusals.reset();
        self.timed_out_attempts = 0;
        self.latencies.attempt = now.saturating_sub(self.attempt_began_at);
        self.latencies.leader_round_trip = now.saturating_sub(sent);
        let connection = EstablishedConnection::new(handshake, response.has_extensions);
        self.phase = ConnectionPhase::Established(connection);
        // After a move, only the server changes.
        self.state = if read_only {
            State::ConnectedReadOnly
        } else {
            State::Connected
        };
        self.actions
            .push_back(SessionAction::StateChanged(self.state));
        self.send_auths(now);
        // The answer proves the resume, which a lease needs soon.
        if self
            .open_session
            .as_ref()
            .is_some_and(|open| open.leases > 0)
        {
            self.send_ping(now);
        }
        self.record_acceptance();
        self.resend_watches(now, cause);
        self.send_queued_requests(now);
        self.start_cleanups(now);
    }

    /// The session that a handshake resumes. `None` if it opens a new one.
    fn resumed_session_id(&self) -> Option<SessionId> {
        match (&self.open_session, &self.config.resume) {
            (Some(open), _) => Some(open.id),
            (None, Some(token)) if self.generation == 0 => Some(token.id()),
            (None, _) => None,
        }
    }

    /// Changes the state and reports the change.
    fn set_state(&mut self, state: State) {
        if self.state != state {
            self.state = state;
            self.actions.push_back(SessionAction::StateChanged(state));
        }
    }

    /// Returns a result to the caller of a request.
    fn push_result(&mut self, token: T, result: Result<Reply>) {
        self.actions
            .push_back(SessionAction::CompleteRequest { token, result });
    }
}

/// The duration in milliseconds, limited to the range of the protocol.
fn to_protocol_ms(time: Duration) -> i32 {
    i32::try_from(time.as_millis()).unwrap_or(i32::MAX)
}

/// Whether the client may resend unanswered requests on the next connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ResendPolicy {
    Allowed,
    Forbidden,
}
