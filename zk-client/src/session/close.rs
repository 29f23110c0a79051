//! How a session ends, and how the whole client ends. After the end of a session, the client opens
//! another one.

use std::time::Duration;

use bytes::BytesMut;
use zk_proto::{OpCode, Request};

use super::connection::{PendingRequest, RequestOrigin, take_xid};
use super::request::write_request;
use super::{ConnectionPhase, Session, SessionAction};
use crate::error::{Error, ErrorKind, Outcome};
use crate::session::token::SessionToken;
use crate::state::{CloseReport, SessionEnd, State};
use crate::watch::event::WatchEnd;

/// Additional time for the server to confirm closeSession, unless writes take longer. After this
/// time, the close ends without a confirmation.
const CLOSE_REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// The client is closing or detaching.
#[derive(Debug)]
pub(super) struct CloseProgress {
    /// When the client stops waiting for replies.
    pub(super) deadline: Duration,
    /// Whether another client will resume the session, so that it must not be closed.
    detach: bool,
    /// Whether the client has sent closeSession.
    is_close_sent: bool,
}

impl<T> Session<T> {
    /// Closes the session and stops the client. Submitted requests and pending deletions may take
    /// `drain` to finish.
    pub(crate) fn close(&mut self, now: Duration, drain: Duration) {
        self.begin_closing(now, drain, false);
    }

    /// Stops the client but keeps the session open. The same timeout applies.
    pub(crate) fn detach(&mut self, now: Duration, drain: Duration) {
        self.begin_closing(now, drain, true);
    }

    /// Returns the bytes that close the session, for a caller that cannot continue. They begin with
    /// the unwritten output, which may be the rest of a frame. Returns `None` if there is no
    /// connection, or if the client is detaching.
    pub(crate) fn take_closing_output(&mut self) -> Option<BytesMut> {
        let closing = self.closing.as_ref();
        let is_connected = matches!(self.phase, ConnectionPhase::Established(_));
        if !is_connected || closing.is_some_and(|closing| closing.detach) {
            return None;
        }
        if closing.is_none_or(|closing| !closing.is_close_sent) {
            let xid = take_xid(&mut self.next_xid);
            write_request(&mut self.output, xid, &Request::CloseSession);
        }
        Some(self.output.split())
    }

    /// Whether closeSession is in the output buffer, or was written.
    pub(crate) fn is_close_sent(&self) -> bool {
        self.closing
            .as_ref()
            .is_some_and(|closing| closing.is_close_sent)
    }

    fn begin_closing(&mut self, now: Duration, drain: Duration, detach: bool) {
        if self.closing.is_none() && !self.is_stopped() {
            self.closing = Some(CloseProgress {
                deadline: now.saturating_add(drain),
                detach,
                is_close_sent: false,
            });
            self.advance_closing(now);
        }
    }

    /// Continues closing as far as possible. Does nothing if the client is not closing.
    pub(super) fn advance_closing(&mut self, now: Duration) {
        let Some(closing) = &self.closing else {
            return;
        };
        if self.is_stopped() {
            return;
        }

        let is_late = closing.deadline <= now;
        let is_connected = matches!(self.phase, ConnectionPhase::Established(_));
        if closing.is_close_sent {
            if is_late || !is_connected {
                self.stop_client(SessionEnd::Closed, false);
            }
            return;
        }

        // Wait for requests and deletions. If the session ends now, they continue in the next one.
        if !is_late && self.is_draining(closing.detach) {
            return;
        }
        // A server that resumes the old session restarts its timeout. Wait for closeSession,
        // because the old znodes would otherwise stay for that long.
        if !is_late && self.is_closing_abandoned_session() {
            return;
        }

        if self.open_session.is_none() {
            self.stop_client(SessionEnd::Closed, false);
        } else if closing.detach {
            self.stop_client(SessionEnd::Detached, false);
        } else if is_connected {
            self.send_close_session(now);
        } else if is_late {
            self.stop_client(SessionEnd::Closed, false);
        }
    }

    /// Sends closeSession, and extends the deadline for its reply.
    fn send_close_session(&mut self, now: Duration) {
        let reply_timeout = CLOSE_REPLY_TIMEOUT.max(self.measured_write_timeout());
        let entry = PendingRequest::internal(RequestOrigin::Close, Request::CloseSession);
        self.send(now, entry);
        if let Some(closing) = &mut self.closing {
            closing.is_close_sent = true;
            let drain_end = closing.deadline.max(now);
            closing.deadline = drain_end.saturating_add(reply_timeout);
        }
    }

    /// Whether the client must still wait before it can end. The server answers all earlier
    /// requests before closeSession, so only a detached client waits for sent requests.
    fn is_draining(&self, detach: bool) -> bool {
        let awaited_requests = if detach {
            self.waiting_caller_count()
        } else {
            self.unsent_requests.len()
        };
        awaited_requests > 0 || self.cleanups.has_unrefused()
    }

    /// Number of requests whose callers are still waiting.
    fn waiting_caller_count(&self) -> usize {
        self.unanswered_requests()
            .filter(|entry| entry.has_caller())
            .count()
    }

    /// Ends the session and drops its connection. The client then opens another session.
    pub(super) fn end_session(&mut self, now: Duration, end: SessionEnd) {
        match self.phase {
            ConnectionPhase::Handshake { .. } | ConnectionPhase::Established(_) => {
                self.drop_connection(now);
                self.phase = ConnectionPhase::BackingOff { until: now };
            }
            // The next session can use a connection that is being opened.
            ConnectionPhase::BackingOff { .. }
            | ConnectionPhase::Connecting { .. }
            | ConnectionPhase::CheckingHistory(_)
            | ConnectionPhase::ClosingAbandonedSession { .. } => {}
            ConnectionPhase::Stopped => return,
        }
        self.mark_session_ended(end);
    }

    /// Ends the session but keeps the connection.
    pub(super) fn mark_session_ended(&mut self, end: SessionEnd) {
        self.last_session_end = end;
        let ended_session = self.open_session.take();
        if ended_session.is_none() {
            // The session from the configuration has expired. The caller asked to resume it, so the
            // client does not open another one.
            return self.stop_client(end, false);
        }

        let generation = self.generation;
        self.actions.push_back(SessionAction::SessionEnded { end });
        self.set_state(State::Connecting);
        for mut entry in std::mem::take(&mut self.unsent_requests) {
            if entry.pinned_generation == Some(generation) {
                self.fail_request(
                    &mut entry,
                    ErrorKind::SessionEnded(end),
                    Outcome::NotApplied,
                );
            } else {
                self.unsent_requests.push_back(entry);
            }
        }
        self.end_watchers(Some(generation), end);
        self.end_cleanups(Some(generation), end);
    }

    /// Reports the end to the watchers of one session, or to all watchers.
    fn end_watchers(&mut self, generation: Option<u64>, end: SessionEnd) {
        for watcher in self.watches.end_watchers(generation) {
            self.actions.push_back(SessionAction::NotifyWatcher {
                watcher,
                item: Err(WatchEnd { reason: end }),
                notified_zxid: self.seen_history.notified_zxid,
                last: true,
            });
        }
    }

    /// Stops the client, and reports this to everyone who waits for a result.
    pub(super) fn stop_client(&mut self, end: SessionEnd, session_closed: bool) {
        let report = CloseReport {
            session_closed,
            requests_failed: self.waiting_caller_count(),
            cleanups_left: self.cleanups.len(),
        };

        let phase = std::mem::replace(&mut self.phase, ConnectionPhase::Stopped);
        if let ConnectionPhase::Established(connection) = phase {
            for mut entry in connection.into_requests() {
                let outcome = entry.outcome_without_reply();
                self.fail_request(&mut entry, ErrorKind::Closed, outcome);
            }
        }
        for mut entry in std::mem::take(&mut self.unsent_requests) {
            self.fail_request(&mut entry, ErrorKind::Closed, Outcome::NotApplied);
        }
        for identity in std::mem::take(&mut self.identities.by_id).into_values() {
            if let Some(waiter) = identity.waiter {
                let error = Error::new(OpCode::AUTH, None, ErrorKind::Closed, Outcome::Unknown);
                self.push_result(waiter, Err(error));
            }
        }
        self.end_watchers(None, end);
        self.end_cleanups(None, end);

        let open = self.open_session.take();
        if open.is_some() {
            self.actions.push_back(SessionAction::SessionEnded { end });
        }
        self.last_session_end = end;
        self.set_state(State::Closed);
        self.actions.push_back(SessionAction::Disconnect);

        let token = open.filter(|_| end == SessionEnd::Detached).map(|open| {
            SessionToken::new(
                open.id,
                &open.password,
                open.timeout,
                self.seen_history.last_zxid,
            )
        });
        self.actions
            .push_back(SessionAction::Stopped { end, report, token });
    }
}
