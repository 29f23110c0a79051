//! Checks the replies to clients.

use zk_model::CONFIG_NODE;
use zk_proto::{ErrorCode, Request, Response, SessionId, Stat, Xid, Zxid};

use super::ledger::ReplyResult;
use super::{CoveragePoint, InvariantChecker, SentWrite};
use crate::schedule::SimTime;

/// A request with its reply.
#[derive(Debug)]
pub(crate) struct AnsweredRequest<'a> {
    pub(crate) session: SessionId,
    pub(crate) xid: Xid,
    pub(crate) request: &'a Request,
    /// The newest write that was acknowledged to any client before the request was sent.
    pub(crate) acked_zxid_at_send: Zxid,
    pub(crate) zxid: Zxid,
    pub(crate) result: ReplyResult,
    /// Whether the server has no leader.
    pub(crate) is_read_only: bool,
}

impl InvariantChecker {
    /// Notes a request. Returns the newest acknowledged write, which the client keeps until the
    /// reply.
    pub(crate) fn on_request_sent(
        &mut self,
        session: SessionId,
        xid: Xid,
        request: &Request,
    ) -> Zxid {
        if request.is_write() {
            let asked = SentWrite {
                request: request.clone(),
                acked_zxid_at_send: self.newest_acked_zxid,
                outcome: None,
                is_abandoned: false,
            };
            let before = self.sent_writes.insert((session, xid), asked);
            assert!(before.is_none(), "a client uses each xid once");
        }
        self.newest_acked_zxid
    }

    /// Checks a session that a server has granted. All servers must know it, unless it is local or
    /// the server has no leader.
    pub(crate) fn on_session_granted(
        &mut self,
        now: SimTime,
        session: SessionId,
        is_read_only: bool,
    ) {
        if self.created_sessions.contains(&session) || !self.local_sessions.insert(session) {
            return;
        }
        if !is_read_only && !self.has_local_sessions {
            let what =
                format!("a server accepted session {session}, but no server has committed it");
            return self.fail_check(now, "C8", what);
        }
        self.record_coverage(if is_read_only {
            CoveragePoint::SessionReadOnly
        } else {
            CoveragePoint::SessionLocal
        });
    }

    /// Notes that a client tries to resume its session at another server than before.
    pub(crate) fn on_session_moving(&mut self, session: SessionId) {
        if self.local_sessions.contains(&session) {
            self.moved_local_sessions.insert(session);
        }
    }

    /// Notes that a client has resumed its session. `has_moved` is set if it changed servers.
    pub(crate) fn on_session_resumed(&mut self, session: SessionId, has_moved: bool) {
        self.record_coverage(CoveragePoint::SessionResumed);
        if self.is_resumed_by_leader(session) {
            let all_xids = (session, Xid(i32::MIN))..=(session, Xid(i32::MAX));
            for (_, write) in self.sent_writes.range_mut(all_xids) {
                write.is_abandoned = true;
            }
        }
        if has_moved {
            self.moved_sessions.insert(session);
            self.moved_local_sessions.remove(&session);
        }
    }

    /// Whether a resume of the session always needs a commit. A local session needs none, and may
    /// have become global since its handshake.
    pub(super) fn is_resumed_by_leader(&self, session: SessionId) -> bool {
        self.was_session_created(session)
            && !self.has_local_sessions
            && !self.is_first_server_standalone
    }

    /// Checks a reply. The client itself checks the order of the replies in its session.
    pub(crate) fn on_reply(&mut self, now: SimTime, mut answered: AnsweredRequest<'_>) {
        match &mut answered.result {
            // The Stat of the membership's znode may differ between servers.
            Ok(Response::Data(_, stat)) if is_membership_request(answered.request) => {
                *stat = Stat::default();
            }
            Ok(response) => zk_model::normalize_response(response),
            Err(code) => *code = zk_model::normalize_error(*code),
        }
        if answered.is_read_only {
            return self.on_read_only_reply(now, &answered);
        }
        if answered.zxid > self.newest_zxid() {
            let what = format!("{answered:?}: no server has shown this zxid");
            return self.fail_check(now, "C1", what);
        }
        match answered.request {
            request if request.is_write() => self.on_write_reply(now, &answered),
            request if request.is_sync() => {
                if answered.zxid < answered.acked_zxid_at_send {
                    self.on_stale_sync(now, &answered);
                }
                self.on_read_reply(now, &answered);
            }
            Request::Ping
            | Request::Auth(_)
            | Request::SetWatches(_)
            | Request::AddWatch(_)
            | Request::RemoveWatches { .. } => {}
            _ => self.on_read_reply(now, &answered),
        }
    }

    fn on_stale_sync(&mut self, now: SimTime, answered: &AnsweredRequest<'_>) {
        let what = format!(
            "{answered:?}: the sync misses {}, which was acknowledged before",
            answered.acked_zxid_at_send
        );
        self.fail_check(now, "C6", what);
    }

    fn on_write_reply(&mut self, now: SimTime, answered: &AnsweredRequest<'_>) {
        let key = (answered.session, answered.xid);
        let done = self
            .sent_writes
            .get(&key)
            .and_then(|asked| asked.outcome.as_ref());
        let Some((zxid, result)) = done else {
            // The end of a local session is no transaction.
            let is_end = *answered.request == Request::CloseSession && answered.result.is_ok();
            if !is_end || !self.local_sessions.contains(&answered.session) {
                let what = format!("{answered:?}: no server has committed the write");
                self.fail_check(now, "C12", what);
            }
            return;
        };
        if *zxid != answered.zxid || *result != answered.result {
            let what = format!("{answered:?}, expected {result:?} at {zxid}");
            return self.fail_check(now, "C3", what);
        }
        self.newest_acked_zxid = self.newest_acked_zxid.max(*zxid);
        self.sent_writes.remove(&key);
    }

    fn on_read_reply(&mut self, now: SimTime, answered: &AnsweredRequest<'_>) {
        self.record_coverage(CoveragePoint::ReadAnswered);
        let AnsweredRequest { request, zxid, .. } = answered;
        if is_membership_request(request) {
            let shows = |response: &Response| match response {
                Response::Data(text, _) => self.members.may_be_visible(text.as_deref(), *zxid),
                _ => false,
            };
            if !answered.result.as_ref().is_ok_and(shows) {
                let newest = self.members.newest();
                let what = format!("{answered:?}, the newest membership is {newest}");
                self.fail_check(now, "C4", what);
            }
            return;
        }
        let expected = self.model.read(request, answered.session, *zxid);
        if expected != answered.result {
            let what = format!("{answered:?}, expected {expected:?}");
            self.fail_check(now, "C4", what);
        }
    }

    /// Checks a reply of a server without a leader. Such a server shows everything in its log, even
    /// transactions that are never committed.
    fn on_read_only_reply(&mut self, now: SimTime, answered: &AnsweredRequest<'_>) {
        let AnsweredRequest { request, zxid, .. } = answered;
        let is_end = **request == Request::CloseSession;
        match request {
            Request::Ping | Request::AddWatch(_) | Request::RemoveWatches { .. } => {}
            request if request.is_write() || request.is_sync() => {
                self.sent_writes.remove(&(answered.session, answered.xid));
                let is_right = match answered.result {
                    Ok(_) => is_end,
                    Err(ErrorCode::UNIMPLEMENTED) => request.is_extension(),
                    Err(code) => code == ErrorCode::NOT_READ_ONLY,
                };
                if !is_right {
                    let what = format!("{answered:?} by a server without a leader");
                    self.fail_check(now, "C3", what);
                }
            }
            _ if is_membership_request(request) => {}
            _ if *zxid == Zxid::ZERO || self.ledger_index_of(*zxid).is_ok() => {
                self.on_read_reply(now, answered);
            }
            _ if self.is_logged(*zxid) => self.record_coverage(CoveragePoint::ReadOfUncommitted),
            _ => self.fail_check(
                now,
                "C1",
                format!("{answered:?}: no server has logged this zxid"),
            ),
        }
    }

    /// Checks that no server ends a session while there are no faults. `served_at` is the last time
    /// at which its client received something. If that was before the ensemble had recovered, the
    /// session may have expired because of a fault.
    pub(crate) fn on_session_rejected(
        &mut self,
        now: SimTime,
        session: SessionId,
        served_at: SimTime,
    ) {
        let was_calm = self
            .fault_free_since
            .is_some_and(|since| since <= served_at);
        if was_calm
            && !self.local_sessions.contains(&session)
            && !self.moved_local_sessions.contains(&session)
        {
            let is_open = self.is_session_open(session);
            let what = format!(
                "session {session} was ended without a fault, open in the history: {is_open}"
            );
            self.fail_check(now, "C8", what);
        }
    }
}

fn is_membership_request(request: &Request) -> bool {
    match request {
        Request::GetData { path, .. } => path == CONFIG_NODE,
        request => matches!(request, Request::Reconfig(_)),
    }
}

/// Whether an error means that the session has moved or is over.
pub(crate) fn is_session_error(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::SESSION_MOVED | ErrorCode::SESSION_EXPIRED)
}
