//! Handles the requests of clients. Writes go to the server that makes transactions. All other
//! requests wait behind the session's writes.

use alloc::boxed::Box;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;

use zk_proto::quota::ENFORCEMENT_PATH;
use zk_proto::{ErrorCode, OpCode, ReadOp, Request, Response, SessionId, Stat, Xid, Zxid};

use super::Replica;
use super::long_read::LongRead;
use super::multi_read::MultiReadOps;
use super::page::PageRead;
use super::queue::{DeferredRequest, ReplyZxid, RequestAction};
use super::serve::RemainingWork;
use super::watch_requests::ResentWatches;
use crate::replica::reader::{ReadAnswer, TreeReader, watch_to_set};
use crate::scheduler::cost::{ITEM_STEPS, encoded_bytes, forced_read_steps, request_steps};
use crate::session::ConnSlot;
use crate::session::extended_write::ExtendedWrite;
use crate::session::request_kind::RequestKind;
use crate::session::table::SubmittedRequest;
use crate::{AuditedWrite, CloseReason, Effect, IncomingRequest, Limit, PreparedAnswer};

impl Replica {
    /// Whether the server still accepts requests from the connection.
    pub(crate) fn accepts_requests(&self, slot: ConnSlot) -> bool {
        self.conns
            .try_get(slot)
            .is_some_and(|conn| conn.session_slot.is_some() && !conn.is_closing)
    }

    /// Handles a request, or adds it to the waiting ones. Requests for which `is_submitted` returns
    /// `true` are returned instead, and the caller has to [record](Self::record_submitted) them.
    pub(crate) fn on_request(
        &mut self,
        slot: ConnSlot,
        incoming: IncomingRequest,
        is_submitted: impl FnOnce(&Request) -> bool,
    ) -> Option<Request> {
        let IncomingRequest {
            header,
            request,
            prepared,
        } = incoming;
        let answer = |zxid, result, close| RequestAction::Reply {
            zxid,
            result,
            close_reason: close,
        };
        let session = self.conns.get(slot).session;
        let must_prove = !matches!(header.op, OpCode::AUTH | OpCode::SASL)
            && !self
                .policy
                .has_required_auth(&self.conns.get(slot).identities);
        let action = match request {
            _ if must_prove => {
                let result = Err(ErrorCode::SESSION_CLOSED_REQUIRE_SASL_AUTH);
                answer(ReplyZxid::Zero, result, Some(CloseReason::AuthRequired))
            }
            Ok(Request::CloseSession) if self.is_local_session(session) => {
                RequestAction::CloseLocalSession
            }
            Ok(request) if is_submitted(&request) => {
                if self.conns.get(slot).has_extensions || !request.is_extension() {
                    return Some(request);
                }
                // Apache's leader would never answer.
                answer(ReplyZxid::LastApplied, Err(ErrorCode::UNIMPLEMENTED), None)
            }
            Ok(Request::Auth(auth)) => self.authenticate(slot, auth)?,
            Ok(Request::Sasl { .. }) => self.on_sasl_outcome(slot, prepared),
            Ok(Request::Snapshot { .. }) => {
                let result = match prepared.map(|prepared| *prepared) {
                    Some(PreparedAnswer::Snapshot(result)) => result.map(Response::SnapshotBytes),
                    Some(PreparedAnswer::Sasl(_)) | None => Err(ErrorCode::UNIMPLEMENTED),
                };
                answer(ReplyZxid::LastApplied, result, None)
            }
            Ok(Request::Unsupported(op)) => {
                let close = Some(CloseReason::Unsupported(op));
                answer(ReplyZxid::MinusOne, Err(ErrorCode::UNIMPLEMENTED), close)
            }
            Ok(request) => RequestAction::Serve(request),
            Err(_) => answer(
                ReplyZxid::LastApplied,
                Err(ErrorCode::MARSHALLING_ERROR),
                None,
            ),
        };
        let xid = if header.op == OpCode::PING {
            Xid::PING
        } else {
            header.xid
        };
        self.enqueue_action(slot, xid, action);
        None
    }

    /// Refuses a request. The error takes the request's position in the session's order.
    pub(crate) fn refuse_request(&mut self, slot: ConnSlot, xid: Xid, code: ErrorCode) {
        let action = RequestAction::Reply {
            zxid: ReplyZxid::LastApplied,
            result: Err(code),
            close_reason: None,
        };
        self.enqueue_action(slot, xid, action);
    }

    fn enqueue_action(&mut self, slot: ConnSlot, xid: Xid, action: RequestAction) {
        let conn = self.conns.get_mut(slot);
        if conn.resume_stage.is_some() {
            return self.answer_login(slot, xid, action);
        }
        conn.is_closing |= matches!(
            action,
            RequestAction::Reply {
                close_reason: Some(_),
                ..
            } | RequestAction::CloseLocalSession
        );
        let (is_first, id) = (conn.queue.behind_writes.is_empty(), conn.session);
        let session = self.session_of(slot);
        if is_first && !session.has_unanswered() {
            return self.run_action(slot, xid, action);
        }
        let after_answers = session.submitted_count();
        let (mut steps, mut later_steps) = (ITEM_STEPS, 0);
        if let RequestAction::Serve(request) = &action {
            steps = request_steps(request);
            later_steps = forced_read_steps(request, &self.tree, id);
        }
        self.steps += steps;
        let queue = &mut self.conns.get_mut(slot).queue;
        queue.pipelined_steps += steps + later_steps;
        queue.behind_writes.push_back(DeferredRequest {
            after_answers,
            xid,
            action,
        });
    }

    /// Notes that a request waits for its transaction, whose zxid will be above `after_zxid`.
    pub(crate) fn record_submitted(
        &mut self,
        slot: ConnSlot,
        xid: Xid,
        after_zxid: Zxid,
        request: &Request,
    ) {
        let kind = RequestKind::of(request);
        let is_local = self.is_local_session(self.conns.get(slot).session);
        let conn = self.conns.get_mut(slot);
        conn.is_closing |= kind == RequestKind::CloseSession;
        let audit = || AuditedWrite::new(conn.session, &conn.identities, request).map(Box::new);
        // A learner forwards the identities with each request.
        let bytes = encoded_bytes(|out| request.encode(out)) + conn.identities.total_bytes();
        let submitted = SubmittedRequest {
            xid,
            conn: conn.id,
            after_zxid,
            is_ephemeral_in_local_session: kind == RequestKind::CreateEphemeral && is_local,
            kind,
            extended: ExtendedWrite::of(request),
            audited: self.config.is_audited.then(audit).flatten(),
            request: None,
            in_flight: self.in_flight_bytes.track(bytes),
        };
        let session = conn.session_slot;
        let session = session.expect("only accepted connections send requests");
        self.sessions.get_mut(session).submit(submitted);
    }

    /// Stores the request that was [recorded](Self::record_submitted) last, so that the server can
    /// repeat it after an election. Only a member does that, so the write window counts it here.
    pub(crate) fn keep_submitted_request(&mut self, slot: ConnSlot, request: Request) {
        let session = self.conns.get(slot).session_slot;
        let session = session.expect("only accepted connections send requests");
        let bytes = self.sessions.get_mut(session).keep_last_request(request);
        self.write_window.on_submitted(bytes);
    }

    /// Answers a client's sync after the leader has confirmed it. This server has then applied
    /// everything that was committed before.
    pub(crate) fn answer_sync(&mut self, session: SessionId, xid: Xid, path: String) {
        self.finish_reads(session);
        let Some(session) = self.sessions.slot_of(session) else {
            return;
        };
        let session = self.sessions.get_mut(session);
        let Some(answered) = session.take_sync(xid) else {
            return;
        };
        let Some(slot) = session.conn else {
            return;
        };
        if self.conns.get(slot).id == answered.conn {
            self.reply(slot, xid, self.tree.last_zxid(), Ok(Response::Path(path)));
        }
        self.wake(slot);
    }

    pub(super) fn run_action(&mut self, slot: ConnSlot, xid: Xid, action: RequestAction) {
        let visible_zxid = self.visible_zxid();
        match action {
            RequestAction::Serve(request) => {
                self.steps += request_steps(&request);
                let result = match self.serve_request(slot, request) {
                    Ok(RequestProgress::Chunked(work)) => {
                        return self.serve_chunk(slot, xid, visible_zxid, work);
                    }
                    Ok(RequestProgress::Complete(response)) => Ok(response),
                    Err(code) => Err(code),
                };
                self.reply(slot, xid, visible_zxid, result);
            }
            RequestAction::CloseLocalSession => {
                self.reply(slot, xid, visible_zxid, Ok(Response::Empty));
                let session = self.conns.get(slot).session;
                self.drop_session(session, CloseReason::SessionClosed);
            }
            RequestAction::Reply {
                zxid,
                result,
                close_reason,
            } => {
                let zxid = match zxid {
                    ReplyZxid::LastApplied => visible_zxid,
                    ReplyZxid::Zero => Zxid::ZERO,
                    ReplyZxid::MinusOne => Zxid(-1),
                };
                self.steps += ITEM_STEPS;
                self.reply(slot, xid, zxid, result);
                if let Some(reason) = close_reason {
                    self.close_connection(slot, reason);
                }
            }
        }
    }

    /// Reports that a request exceeds a limit, so that it is logged. Returns the error code for the
    /// answer.
    pub(super) fn reject_over_limit(&mut self, slot: ConnSlot, limit: Limit) -> ErrorCode {
        let session = self.conns.get(slot).session;
        self.effects.push(Effect::LimitReached { session, limit });
        limit.code()
    }

    fn serve_request(
        &mut self,
        slot: ConnSlot,
        request: Request,
    ) -> Result<RequestProgress, ErrorCode> {
        let response = match request {
            Request::AddWatch(add) => self.add_watch(slot, &add)?,
            Request::CheckWatches { path, kind } => self.check_watches(slot, &path, kind)?,
            Request::RemoveWatches { path, kind } => self.remove_watches(slot, &path, kind)?,
            Request::SetWatches(watches) => {
                let registering = ResentWatches::new(watches);
                return Ok(RequestProgress::Chunked(RemainingWork::SetWatches(
                    registering,
                )));
            }
            Request::MultiRead(ops) => {
                let read = self.begin_multi_read(slot, ops)?;
                return Ok(RequestProgress::Chunked(RemainingWork::Read(read)));
            }
            Request::Page(request) => {
                let read = Box::new(PageRead::begin(self.tree_reader(slot), *request)?);
                return Ok(RequestProgress::Chunked(RemainingWork::Page(read)));
            }
            request => match self.read(slot, &request)? {
                ReadAnswer::Complete(response) => response,
                ReadAnswer::Chunked(read) => {
                    return Ok(RequestProgress::Chunked(RemainingWork::Read(read)));
                }
            },
        };
        Ok(RequestProgress::Complete(response))
    }

    fn begin_multi_read(
        &mut self,
        slot: ConnSlot,
        ops: Vec<ReadOp>,
    ) -> Result<LongRead, ErrorCode> {
        let has_keeper_form = self.conns.get(slot).is_keeper_client;
        if has_keeper_form {
            self.begin_keeper_multi_read(slot, &ops)?;
        } else if ops.iter().any(|op| matches!(op, ReadOp::Keeper(_))) {
            return Err(ErrorCode::MARSHALLING_ERROR);
        } else if ops.len() > self.config.limits.multi_read_ops_max {
            return Err(self.reject_over_limit(slot, Limit::MultiReadOps));
        }
        let ops = MultiReadOps::new(ops, has_keeper_form);
        let bytes_max = self.config.limits.multi_read_bytes_max;
        Ok(LongRead::for_multi_read(ops, bytes_max))
    }

    /// A reader with the permissions of the connection's client.
    pub(super) fn tree_reader(&self, slot: ConnSlot) -> TreeReader<'_> {
        let conn = self.conns.get(slot);
        TreeReader {
            tree: &self.tree,
            policy: &self.policy,
            identities: &conn.identities,
            session: conn.session,
            list_bytes_max: self.config.limits.list_bytes_max,
        }
    }

    /// Begins a read, and sets its watch.
    #[inline]
    fn read(&mut self, slot: ConnSlot, request: &Request) -> Result<ReadAnswer, ErrorCode> {
        if self.config.announces_keeper_features
            && let Some(response) = self.read_keeper_node(slot, request)
        {
            return Ok(ReadAnswer::Complete(response));
        }
        if matches!(request, Request::GetData { path, .. } if path.as_str() == ENFORCEMENT_PATH) {
            return Ok(ReadAnswer::Complete(self.read_quota_enforcement()));
        }
        let result = self.tree_reader(slot).read(request);
        if let Some((path, watch_list)) = watch_to_set(request, &result) {
            self.add_standard_watch(slot, path, watch_list)?;
        }
        result
    }

    /// Tools read this before they set a hard quota. Unlike `conf`, it needs no whitelist.
    #[cold]
    fn read_quota_enforcement(&self) -> Response {
        let text = self.config.enforce_quota.to_string();
        let stat = Stat {
            data_length: i32::try_from(text.len()).expect("the text is one word"),
            ..Stat::default()
        };
        Response::Data(Some(text.into()), stat)
    }
}

/// The progress of a request.
enum RequestProgress {
    /// The request is finished, with this response.
    Complete(Response),
    /// The request may take long, and is served in chunks.
    Chunked(RemainingWork),
}
