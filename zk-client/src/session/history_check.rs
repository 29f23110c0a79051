//! Finds out whether the ensemble has lost transactions that this client has seen.
//!
//! A server closes the connection during the handshake if it has not applied all transactions that
//! the client has seen. A server without a quorum does the same, and neither gives a reason. An
//! ordinary outage therefore looks like an ensemble whose data was deleted or restored from a
//! backup. If no server has accepted the client for a while, the client connects once more to the
//! server that has just refused it:
//!
//! ```text
//!   client                                       server
//!   ConnectRequest: new session, zxid 0   ──►    opens a session if it has a quorum
//!   its identities                        ──►
//!   setData of / with a wrong version     ──►    rejects it, which creates a transaction too
//!   closeSession                          ──►
//!                                         ◄──    the reply to setData shows the newest zxid
//! ```
//!
//! A quorum must commit the rejected write, and zxids only grow. If the ensemble still has all
//! transactions that the client has seen, the zxid in the reply is newer than all of them. An older
//! zxid proves a loss. A server that is only behind, or has no quorum, cannot send an older zxid
//! (`docs/adr/0010-an-ensemble-that-lost-its-history.md`). So the result is also right if a load
//! balancer passes the check to another server.

use std::time::Duration;

use bytes::Bytes;
use zk_proto::{
    ConnectRequest, ConnectResponse, ErrorCode, Reader, Record, ReplyHeader, Request, SessionId,
    Xid, Zxid, write_frame,
};

use super::request::write_request;
use super::{ConnectionPhase, ResendPolicy, Session, SessionAction};
use crate::state::SessionEnd;

/// Servers must have refused the client for this long before it checks the history. Most restarted
/// servers find their quorum within this time. With a short session timeout, a quarter of the
/// session timeout applies.
const HISTORY_CHECK_DELAY: Duration = Duration::from_secs(5);

/// No znode has this version, because versions start at zero.
const IMPOSSIBLE_VERSION: i32 = i32::MIN;

/// The xids of a check. They can be fixed because each check has a session of its own.
const WRITE_XID: Xid = Xid(1);
const CLOSE_XID: Xid = Xid(2);

/// A connection that checks the history.
#[derive(Debug)]
pub(super) struct HistoryCheck {
    /// When the client gives up the check.
    pub(super) deadline: Duration,
    /// Whether the server has opened a session.
    is_session_open: bool,
    /// The zxid in the reply to the rejected write.
    newest: Option<Zxid>,
}

/// The attempts to connect since a server first closed the connection during a handshake.
#[derive(Debug, Default)]
pub(super) struct HandshakeRefusals {
    /// Zero after a server has accepted the client.
    attempts: u32,
    /// The time of the first refusal.
    since: Duration,
    /// Whether the session has returned [`SessionAction::HandshakesRefused`].
    is_reported: bool,
    /// Whether the next connection checks the history.
    pub(super) is_history_check_due: bool,
}

impl HandshakeRefusals {
    /// Counts failed attempts to connect, starting with the first one that a server refused.
    /// `refused` says whether this attempt ended in the handshake.
    pub(super) fn count_attempt(&mut self, now: Duration, refused: bool) {
        if refused && self.attempts == 0 {
            self.since = now;
        }
        if refused || self.attempts > 0 {
            self.attempts = self.attempts.saturating_add(1);
        }
    }

    /// Records that a server has accepted the client, or would accept it.
    pub(super) fn reset(&mut self) {
        self.attempts = 0;
        self.is_reported = false;
    }
}

impl<T> Session<T> {
    /// Starts a check if it is due, after a server has refused the handshake. The client then
    /// connects to the same server again at once. Every server must have been tried before.
    pub(super) fn check_history_if_due(&mut self, now: Duration) {
        let wait_max = HISTORY_CHECK_DELAY.min(self.timeout() / 4);
        let is_due = self.refusals.since + wait_max <= now
            && self.refusals.attempts >= self.assumed_server_count();
        if is_due && self.seen_history.last_zxid > Zxid::ZERO && self.closing.is_none() {
            self.phase = ConnectionPhase::BackingOff { until: now };
            self.refusals.is_history_check_due = true;
        }
    }

    /// Opens a session for the check on the new connection.
    pub(super) fn begin_history_check(&mut self, deadline: Duration) {
        let request = ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: Zxid::ZERO,
            timeout_ms: super::to_protocol_ms(self.config.timeout),
            session_id: SessionId(0),
            password: Bytes::from_static(&[0; 16]),
            // A read-only server has no quorum that could commit the write.
            read_only: Some(false),
            disconnect: None,
            has_extensions: false,
        };
        self.output.clear();
        write_frame(&mut self.output, |out| request.encode(out));
        self.phase = ConnectionPhase::CheckingHistory(HistoryCheck {
            deadline,
            is_session_open: false,
            newest: None,
        });
    }

    /// Processes the replies during a check.
    pub(super) fn on_history_frame(&mut self, now: Duration, frame: &Bytes) {
        let time_limit = self.connect_timeout(now);
        let ConnectionPhase::CheckingHistory(check) = &mut self.phase else {
            return;
        };
        let mut reader = Reader::new(frame);
        if !check.is_session_open {
            let response = ConnectResponse::decode(&mut reader);
            if !response.is_ok_and(|response| response.session_id != SessionId(0)) {
                return self.on_protocol_violation(now);
            }
            check.is_session_open = true;
            // The limit of an attempt covers one commit, and the write needs a second one.
            check.deadline = check.deadline.max(now + time_limit);
            return self.send_history_requests();
        }

        let Ok(header) = ReplyHeader::decode(&mut reader) else {
            return self.on_protocol_violation(now);
        };
        match header.xid {
            // Only these two errors are transactions that a quorum has committed.
            WRITE_XID if matches!(header.err, ErrorCode::BAD_VERSION | ErrorCode::NO_AUTH) => {
                check.newest = Some(header.zxid);
            }
            CLOSE_XID => {
                self.actions.push_back(SessionAction::Disconnect);
                self.end_history_check(now);
            }
            _ => {}
        }
    }

    /// Sends the identities, a write that must fail, and closeSession.
    fn send_history_requests(&mut self) {
        self.identities.write_requests(&mut self.output);
        let write = Request::SetData {
            path: "/".to_owned(),
            data: None,
            version: IMPOSSIBLE_VERSION,
        };
        write_request(&mut self.output, WRITE_XID, &write);
        write_request(&mut self.output, CLOSE_XID, &Request::CloseSession);
    }

    /// Ends the check, because it has its result or the connection was lost. Reports a lost
    /// history, or that servers refuse the client.
    pub(super) fn end_history_check(&mut self, now: Duration) {
        let ConnectionPhase::CheckingHistory(HistoryCheck { newest, .. }) = &self.phase else {
            return;
        };
        let newest = *newest;
        self.reset_connection(now, ResendPolicy::Allowed);
        match newest {
            Some(newest) if newest < self.seen_history.last_zxid => {
                self.on_history_lost(now, newest)
            }
            // The ensemble still has all transactions that the client has seen.
            Some(_) => self.refusals.reset(),
            None if self.refusals.is_reported => {}
            None => {
                self.refusals.is_reported = true;
                let last_zxid = self.seen_history.last_zxid;
                self.actions
                    .push_back(SessionAction::HandshakesRefused { last_zxid });
            }
        }
    }

    /// Ends the session and starts again without the state that came from the lost history.
    fn on_history_lost(&mut self, now: Duration, newest: Zxid) {
        let seen = std::mem::replace(&mut self.seen_history.last_zxid, newest);
        // The server registers one-shot watches relative to this transaction. With zero, it sends
        // an event for each watch whose znode exists, so that the watcher reads the znode again.
        self.seen_history.notified_zxid = Zxid::ZERO;
        self.seen_history.is_loss_unreported = true;
        self.abandoned_session = None;
        self.refusals.reset();
        self.actions
            .push_back(SessionAction::HistoryLost { seen, newest });

        let is_resuming = self.generation == 0 && self.config.resume.is_some();
        if self.open_session.is_some() || is_resuming {
            self.mark_session_ended(SessionEnd::HistoryLost);
        }
        if !self.is_stopped() {
            self.backoff.reset();
            self.phase = ConnectionPhase::BackingOff { until: now };
        }
    }
}
