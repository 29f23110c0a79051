//! The ledger: the one history of transactions, and the result that each of them must have.

use bytes::{Bytes, BytesMut};
use zk_model::{TreeModel, TxnContext, failed_multi_results, normalize_error, normalize_response};
use zk_proto::{
    ErrorCode, ExtendedOp, MultiOp, MultiResult, OpCode, Reader, Record as _, Request, Response,
    SessionId, Txn, TxnHeader, TxnRecord, Xid, Zxid,
};

use super::members::MembershipHistory;
use super::replies::is_session_error;
use super::{CoveragePoint, InvariantChecker, SentWrite};
use crate::schedule::SimTime;

/// Bytes of a transaction's header and digest.
const TXN_OVERHEAD_BYTES: usize = 32 + 12;

/// The result of a request.
pub(crate) type ReplyResult = Result<Response, ErrorCode>;

/// A transaction that a server has shown to clients.
#[derive(Debug, Clone)]
pub(super) struct LedgerEntry {
    pub(super) zxid: Zxid,
    pub(super) record: Bytes,
    /// The digest of the tree after it.
    pub(super) digest: Option<u64>,
}

impl InvariantChecker {
    /// The index of a transaction in the ledger. `Err` has the index at which it would have to be
    /// inserted.
    pub(super) fn ledger_index_of(&self, zxid: Zxid) -> Result<usize, usize> {
        self.ledger.binary_search_by_key(&zxid, |entry| entry.zxid)
    }

    /// Adds a transaction that no server has shown before.
    pub(super) fn on_txn_first_visible(&mut self, now: SimTime, zxid: Zxid, record: &Bytes) {
        self.append_to_ledger(now, zxid, record);
        if !self.is_flushed_by_quorum(zxid) {
            let what = format!("a server shows transaction {zxid} before a quorum has it on disk");
            self.fail_check(now, "C12", what);
        }
    }

    /// Appends the next transaction to the history, and checks its result with the model.
    fn append_to_ledger(&mut self, now: SimTime, zxid: Zxid, record: &Bytes) {
        let last = self.newest_zxid();
        let follows = zxid == last.next() || zxid.epoch() > last.epoch() && zxid.counter() == 1;
        if !follows {
            let what = format!(
                "transaction {zxid} is shown right after {last}: at least one between them is \
                 missing"
            );
            self.fail_check(now, "C1", what);
            return;
        }
        let Ok(decoded) = TxnRecord::decode(&mut Reader::new(record)) else {
            return self.fail_check(now, "C3", format!("transaction {zxid} cannot be decoded"));
        };
        let (header, txn) = (decoded.header, decoded.txn);
        self.ledger.push(LedgerEntry {
            zxid,
            record: record.clone(),
            digest: decoded.digest.map(|digest| digest.tree_digest),
        });
        self.record_coverage(CoveragePoint::TransactionCommitted);
        if let Err(what) = self.apply_to_model(&header, &txn) {
            let check = match txn {
                Txn::CreateSession { .. } | Txn::CloseSession { .. } => "C8",
                _ => "C3",
            };
            let what = format!("transaction {zxid}: {what}, {header:?} {txn:?}");
            self.fail_check(now, check, what);
        }
        if let Some(what) = self.check_write_order(&header, &txn) {
            self.fail_check(now, what.0, format!("transaction {zxid}: {}", what.1));
        }
        self.check_recipe_txn(now, &header);
    }

    fn apply_to_model(&mut self, header: &TxnHeader, txn: &Txn) -> Result<(), String> {
        let context = TxnContext {
            zxid: header.zxid,
            time_ms: header.time_ms,
            session: header.session,
            extended_types: self.extended_types,
            is_local: self.local_sessions.contains(&header.session),
        };
        match (header.op, txn) {
            (_, &Txn::CreateSession { timeout_ms }) => {
                self.created_sessions.insert(header.session);
                if self.local_sessions.remove(&header.session) {
                    self.record_coverage(CoveragePoint::SessionUpgraded);
                }
                match self.model.sessions.insert(header.session, timeout_ms) {
                    None => Ok(()),
                    Some(_) => Err("the session is already open".into()),
                }
            }
            (_, Txn::CloseSession { paths }) => {
                self.apply_close_session(header, context, paths.as_deref())
            }
            (_, Txn::Error(ErrorCode::SESSION_MOVED)) if header.cxid == Xid::RESUME => Ok(()),
            (OpCode::DELETE_CONTAINER, Txn::Delete { path }) => {
                self.model.delete_expired(path, context).map_err(Into::into)
            }
            _ => self.apply_write(header, txn, context),
        }
    }

    fn apply_close_session(
        &mut self,
        header: &TxnHeader,
        context: TxnContext,
        paths: Option<&[String]>,
    ) -> Result<(), String> {
        let session = header.session;
        if !self.model.sessions.contains_key(&session) {
            return Err("the session is not open".into());
        }
        let owned = self.model.close_session(context);
        let bytes = TXN_OVERHEAD_BYTES + 4 + owned.iter().map(|path| 4 + path.len()).sum::<usize>();
        let is_too_long = self.txn_bytes_max.is_some_and(|max| bytes > max);
        if is_too_long {
            self.record_coverage(CoveragePoint::EphemeralsTooLong);
        }
        let mut listed = paths.map(<[_]>::to_vec);
        listed.iter_mut().for_each(|paths| paths.sort_unstable());
        let is_listed = self.close_session_paths && !is_too_long;
        if listed.as_ref() != is_listed.then_some(&owned) {
            return Err(format!(
                "the transaction lists other ephemerals than the session owns: {owned:?}"
            ));
        }
        if header.cxid.0 == 0 {
            self.record_coverage(CoveragePoint::SessionExpired);
            if self.moved_sessions.contains(&session) {
                self.record_coverage(CoveragePoint::SessionMovedAndExpired);
            }
            return Ok(());
        }
        match self.sent_writes.get_mut(&(session, header.cxid)) {
            Some(asked) if asked.request == Request::CloseSession => {
                asked.outcome = Some((header.zxid, Ok(Response::Empty)));
                Ok(())
            }
            Some(_) | None => Err("no client requested it".into()),
        }
    }

    fn apply_write(
        &mut self,
        header: &TxnHeader,
        txn: &Txn,
        context: TxnContext,
    ) -> Result<(), String> {
        let key = (header.session, header.cxid);
        let Some(asked) = self.sent_writes.get_mut(&key) else {
            return Err("no client requested it".into());
        };
        if let Some((zxid, _)) = asked.outcome {
            return Err(format!(
                "the same request already became transaction {zxid}"
            ));
        }
        let refusal = rejection_code(txn, &asked.request, &self.members);
        match refusal {
            Some(ErrorCode::MARSHALLING_ERROR) => {
                self.coverage.record_hit(CoveragePoint::WriteTooLong)
            }
            Some(_) => self.coverage.record_hit(CoveragePoint::WriteRefused),
            None => {}
        }
        let is_open = context.is_local || self.model.sessions.contains_key(&header.session);
        let result = match (refusal, &asked.request) {
            // The model does not know to which server a client is connected.
            (Some(ErrorCode::SESSION_MOVED), _) => {
                self.coverage
                    .record_hit(CoveragePoint::WriteOfMovedSessionRefused);
                Err(ErrorCode::SESSION_MOVED)
            }
            // The model does not know when a local session ends.
            (Some(ErrorCode::SESSION_EXPIRED), _) if context.is_local => {
                Err(ErrorCode::SESSION_EXPIRED)
            }
            _ if !is_open => Err(ErrorCode::SESSION_EXPIRED),
            (_, Request::CloseSession) => Ok(Response::Empty),
            (_, Request::Reconfig(request)) => {
                let members = &mut self.members;
                let result = members.reconfigure(&mut self.coverage, request, header, txn)?;
                if let Ok(Response::Data(Some(text), _)) = &result {
                    self.model.reconfigure(text, context);
                }
                result
            }
            (Some(ErrorCode::MARSHALLING_ERROR), request)
                if may_be_too_long(request, self.txn_bytes_max) =>
            {
                Err(ErrorCode::MARSHALLING_ERROR)
            }
            // The model does not know the memory of a znode. But a delete must always help.
            (Some(ErrorCode::QUOTA_EXCEEDED), request)
                if self.has_tree_limit && !matches!(request, Request::Delete { .. }) =>
            {
                self.coverage.record_hit(CoveragePoint::TreeFull);
                Err(ErrorCode::QUOTA_EXCEEDED)
            }
            (_, request) if let Some(result) = refused_take(&self.model, request, txn) => result,
            (_, request) => {
                let result = self.model.write(request, context);
                result.map(|mut response| {
                    normalize_response(&mut response);
                    response
                })
            }
        };
        if result.clone().err() != refusal {
            return Err(format!(
                "the result of {:?} must be {result:?}",
                asked.request
            ));
        }
        if let Ok(response) = &result {
            check_txn_matches_request(&asked.request, response, txn)?;
        }
        asked.outcome = Some((header.zxid, result));
        Ok(())
    }

    /// Checks the order of writes in real time (C2) and within a session (C5). Returns the violated
    /// check with a description.
    fn check_write_order(
        &mut self,
        header: &TxnHeader,
        txn: &Txn,
    ) -> Option<(&'static str, String)> {
        // A request through a server that the session has left may arrive late. The ensemble
        // refuses it. A follower refuses such a request of its observer with BADARGUMENTS, even if
        // it is a reconfig: see `refusal`.
        let SentWrite {
            acked_zxid_at_send,
            is_abandoned,
            request,
            ..
        } = self.sent_writes.get(&(header.session, header.cxid))?;
        let may_be_late = matches!(*txn, Txn::Error(code)
            if code == ErrorCode::BAD_ARGUMENTS || is_session_error(normalize_error(code)));
        if header.cxid.0 == 0 || may_be_late {
            return None;
        }
        // A closeSession is valid through any server.
        if *is_abandoned && *request != Request::CloseSession {
            return Some(("C5", "the client has resumed its session before".to_owned()));
        }
        if header.zxid <= *acked_zxid_at_send {
            let what =
                format!("the client sent the request after {acked_zxid_at_send} was acknowledged");
            return Some(("C2", what));
        }
        let newest = self.newest_xid.entry(header.session).or_default();
        if header.cxid <= *newest {
            let what = format!(
                "xid {:?} comes after {newest:?} of its session",
                header.cxid
            );
            return Some(("C5", what));
        }
        *newest = header.cxid;
        None
    }

    /// Whether the session is open according to the history.
    pub(crate) fn is_session_open(&self, session: SessionId) -> bool {
        self.model.sessions.contains_key(&session)
    }
}

/// Whether the transaction of a write may be longer than the limit. A transaction needs a few bytes
/// more or less than the request for each operation, so the estimate adds 24 bytes for each.
fn may_be_too_long(request: &Request, bytes_max: Option<usize>) -> bool {
    let mut bytes = BytesMut::new();
    request.encode(&mut bytes);
    let parts = match request {
        Request::Multi(ops) => ops.len(),
        _ => 1,
    };
    bytes_max.is_some_and(|max| TXN_OVERHEAD_BYTES + bytes.len() + parts * 24 > max)
}

/// The error with which a write was refused; `None` if it was not.
///
/// A request of an observer's client may reach the follower too late. The follower then turns it
/// into a transaction that is refused with BADARGUMENTS. In these simulations only a reconfig can
/// earn that error, so for any other request the session has moved. No client may receive
/// BADARGUMENTS for it.
fn rejection_code(txn: &Txn, request: &Request, members: &MembershipHistory) -> Option<ErrorCode> {
    match *txn {
        Txn::Error(ErrorCode::BAD_ARGUMENTS) if !members.must_reject(request) => {
            Some(ErrorCode::SESSION_MOVED)
        }
        Txn::Error(code) => Some(normalize_error(code)),
        // An extended write that stands alone becomes a multi too.
        Txn::Multi(_) if matches!(request, Request::Extended(_)) => {
            failed_part(txn).map(|(_, code)| code)
        }
        _ => None,
    }
}

/// The result of a request with a take that the leader has refused, if it was allowed to.
///
/// The leader decides by its tree, which lacks the outstanding changes. The model does not know how
/// many those were, so it accepts the refusal if the children were out of sequence at any time.
fn refused_take(model: &TreeModel, request: &Request, txn: &Txn) -> Option<ReplyResult> {
    let (index, code) = failed_part(txn).filter(|&(_, code)| code == ErrorCode::NOT_EMPTY)?;
    let may_fail = |op: &ExtendedOp| {
        matches!(op, ExtendedOp::Take(_)) && model.had_children_out_of_sequence(op.path())
    };
    match request {
        Request::Extended(op) if may_fail(op) => Some(Err(code)),
        Request::Multi(ops) if matches!(ops.get(index)?, MultiOp::Extended(op) if may_fail(op)) => {
            let results = failed_multi_results(ops.len(), index, code);
            Some(Ok(Response::Multi(results)))
        }
        _ => None,
    }
}

/// The index and the error of the operation at which the transaction of a multi has failed.
fn failed_part(txn: &Txn) -> Option<(usize, ErrorCode)> {
    let Txn::Multi(parts) = txn else {
        return None;
    };
    parts
        .iter()
        .enumerate()
        .find_map(|(index, part)| match *part {
            (_, Txn::Error(code)) => Some((index, normalize_error(code))),
            _ => None,
        })
}

/// The index and the error of the operation at which the reply to a multi says that it has failed.
fn failed_result(response: &Response) -> Option<(usize, ErrorCode)> {
    let Response::Multi(results) = response else {
        return None;
    };
    results
        .iter()
        .enumerate()
        .find_map(|(index, result)| match *result {
            MultiResult::Error(code) if code != ErrorCode::OK => Some((index, code)),
            _ => None,
        })
}

/// Checks that a transaction makes the changes that the request and its reply describe.
fn check_txn_matches_request(
    request: &Request,
    response: &Response,
    txn: &Txn,
) -> Result<(), String> {
    if failed_part(txn) != failed_result(response) {
        return Err(format!("the result of {request:?} must be {response:?}"));
    }
    let is_selected = match (request, response, txn) {
        (
            Request::Create(_),
            Response::Path(path) | Response::PathAndStat(path, _),
            Txn::Create(zk_proto::CreateTxn { path: made, .. })
            | Txn::CreateContainer { path: made, .. }
            | Txn::CreateTtl { path: made, .. },
        ) => path == made,
        (Request::Delete { path, .. }, _, Txn::Delete { path: made }) => path == made,
        (
            Request::SetData { path, data, .. },
            Response::Stat(stat),
            Txn::SetData {
                path: made,
                data: made_data,
                version,
            },
        ) => path == made && data == made_data && stat.version == *version,
        (
            Request::SetAcl { path, acl, .. },
            Response::Stat(stat),
            Txn::SetAcl {
                path: made,
                acl: made_acl,
                version,
            },
        ) => path == made && acl == made_acl && stat.aversion == *version,
        // The comparison of the trees shows whether the parts are the right ones.
        (request, _, Txn::Multi(_)) if request.is_extension() => true,
        (Request::Multi(ops), _, Txn::Multi(parts)) => ops.len() == parts.len(),
        (Request::Reconfig(_), Response::Data(text, _), Txn::SetData { data, .. }) => text == data,
        _ => false,
    };
    if is_selected {
        Ok(())
    } else {
        Err(format!("the transaction does not match {request:?}"))
    }
}
