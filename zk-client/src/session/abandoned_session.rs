//! Closes the session that the client has given up, before it opens the next one.
//!
//! The client regards its session as expired if it had no connection for 4/3 of the session timeout
//! (ZOOKEEPER-4508). The servers can keep the session longer, because a new leader restarts the
//! timeout of every session. Until then, the session's ephemeral znodes block their own client: it
//! cannot acquire its locks or register its names. So the client resumes the old session on its
//! next connection, closes it, and connects again:
//!
//! ```text
//!   client                                  server
//!   ConnectRequest: the old session   ──►
//!                                     ◄──   resumed, or expired: nothing to close
//!   its identities                    ──►
//!   closeSession                      ──►
//!                                     ◄──   the reply, after the znodes were deleted
//! ```
//!
//! If the connection is lost before the reply, the client does the same on the next connection. The
//! server has restarted the session's timeout, so the znodes would otherwise stay for that long.
//!
//! A client that accepts read-only servers does not do this, because they cannot close a session.

use std::time::Duration;

use bytes::Bytes;
use zk_proto::{ConnectResponse, ErrorCode, Reader, Record, ReplyHeader, Request, SessionId, Xid};

use super::connection::take_xid;
use super::request::write_request;
use super::{ConnectionPhase, Session};
use crate::state::SessionEnd;

/// How often the client sends closeSession for one old session. Then it opens the next session
/// anyway. This limit is needed because closeSession itself may be the reason why each connection
/// is lost. Attempts that end before a server has resumed the session do not count, because such a
/// server would not open a session either.
const CLOSE_TRIES_MAX: u32 = 3;

/// A session that the client has given up but not closed yet.
#[derive(Debug, Clone)]
pub(super) struct AbandonedSession {
    pub(super) id: SessionId,
    pub(super) password: Bytes,
    /// How often a server has resumed the session.
    close_tries: u32,
}

impl<T> Session<T> {
    /// Ends the session locally, and remembers to close it at the servers.
    pub(super) fn abandon_session(&mut self, now: Duration) {
        self.abandoned_session = match &self.open_session {
            Some(open) if !self.config.read_only => Some(AbandonedSession {
                id: open.id,
                password: open.password.clone(),
                close_tries: 0,
            }),
            _ => None,
        };
        self.end_session(now, SessionEnd::ExpiredLocally);
    }

    /// Whether the client has sent a request to resume the old session, and waits until the session
    /// is closed.
    pub(super) fn is_closing_abandoned_session(&self) -> bool {
        match self.phase {
            ConnectionPhase::Handshake { .. } => self.abandoned_session.is_some(),
            ConnectionPhase::ClosingAbandonedSession { .. } => true,
            ConnectionPhase::BackingOff { .. }
            | ConnectionPhase::Connecting { .. }
            | ConnectionPhase::CheckingHistory(_)
            | ConnectionPhase::Established(_)
            | ConnectionPhase::Stopped => false,
        }
    }

    /// Processes the reply to the attempt to resume the old session. If the session still exists,
    /// sends closeSession.
    pub(super) fn on_abandoned_session_resumed(
        &mut self,
        now: Duration,
        deadline: Duration,
        abandoned_session: AbandonedSession,
        response: &ConnectResponse,
    ) {
        self.refusals.reset();
        if response.timeout_ms <= 0 || response.session_id != abandoned_session.id {
            return self.on_abandoned_session_closed(now);
        }

        // Some servers accept closeSession only from a client that has proved an identity.
        self.identities.write_requests(&mut self.output);
        // Use the next xid, because an earlier request of the session may still be in progress, and
        // the server matches the reply by session and xid.
        let xid = take_xid(&mut self.next_xid);
        write_request(&mut self.output, xid, &Request::CloseSession);
        self.phase = ConnectionPhase::ClosingAbandonedSession { xid, deadline };
        self.abandoned_session = Some(abandoned_session);
        self.count_close_try();
    }

    /// Counts a connection on which a server has resumed the old session. At the limit, the client
    /// leaves the session to expire.
    pub(super) fn count_close_try(&mut self) {
        if let Some(abandoned_session) = &mut self.abandoned_session {
            abandoned_session.close_tries += 1;
            if abandoned_session.close_tries >= CLOSE_TRIES_MAX {
                self.abandoned_session = None;
            }
        }
    }

    /// Processes a packet that arrives after the client has sent closeSession with this xid.
    pub(super) fn on_abandoned_session_reply(&mut self, now: Duration, xid: Xid, frame: &Bytes) {
        let Ok(header) = ReplyHeader::decode(&mut Reader::new(frame)) else {
            return self.on_protocol_violation(now);
        };
        // Other packets can come first: the replies to the identities, and the event that cancels
        // the disconnect timeout.
        if header.xid != xid {
            return;
        }

        // The server of the next session must have deleted the old znodes.
        self.seen_history.last_zxid = self.seen_history.last_zxid.max(header.zxid);
        match header.err {
            ErrorCode::OK | ErrorCode::SESSION_EXPIRED => self.on_abandoned_session_closed(now),
            _ => self.drop_connection(now),
        }
    }

    /// The old session is closed. Connects again for the next session.
    fn on_abandoned_session_closed(&mut self, now: Duration) {
        self.abandoned_session = None;
        self.drop_connection(now);
        self.phase = ConnectionPhase::BackingOff { until: now };
    }
}
