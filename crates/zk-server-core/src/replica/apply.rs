//! Applies committed transactions, sends watch events, and answers clients.

use zk_proto::{ErrorCode, MultiResult, OpCode, Response, Txn, TxnHeader, Xid};

use super::Replica;
use crate::history::unapplied_txn::UnappliedTxn;
use crate::session::request_kind::RequestKind;
use crate::tree::{ApplyResult, FuzzyDigestCheck, TxnOutcome};
use crate::{CloseReason, Effect};

/// An applied transaction.
#[derive(Debug)]
pub(crate) struct AppliedTxn {
    pub(crate) committed: UnappliedTxn,
    /// Whether the result is the one that the server that made the transaction expected: it
    /// succeeded, and the tree has the expected digest.
    pub(crate) has_expected_result: bool,
}

impl Replica {
    /// Completes an applied transaction: answers the client that requested it, and charges it
    /// `steps`.
    pub(super) fn finish_txn(
        &mut self,
        committed: UnappliedTxn,
        applied: ApplyResult,
        steps: usize,
    ) -> AppliedTxn {
        let UnappliedTxn {
            header,
            txn,
            digest,
            record,
        } = &committed;
        let zxid = header.zxid;
        self.history.push(header, record);
        let ApplyResult {
            outcome,
            had_children,
            ..
        } = applied;
        let mut has_expected_result = is_expected_outcome(txn, &outcome) && !had_children;
        if let &Some(expected) = digest {
            let found = self.tree.digest();
            has_expected_result &= found == expected;
            self.history.sample_digest(zxid, found);
        }
        match txn {
            &Txn::CreateSession { timeout_ms } => {
                self.open_session(header.session, timeout_ms);
            }
            Txn::CloseSession { .. } => self.end_session(header),
            _ => self.answer_write(header, txn, outcome, steps),
        }
        // The client's new connection is accepted only after this transaction.
        if header.cxid == Xid::RESUME && matches!(txn, Txn::Error(ErrorCode::SESSION_MOVED)) {
            self.close_old_connection(header.session);
        }
        AppliedTxn {
            committed,
            has_expected_result,
        }
    }

    /// Applies a whole transaction before the role serves.
    pub(crate) fn replay_txn(&mut self, committed: UnappliedTxn) {
        if !self.is_awaiting_leader() {
            return self.replay_without_clients(&committed);
        }
        let mut applied = self.apply(committed);
        while applied.is_none() {
            applied = self.resume_long_txn();
        }
        self.count_digest_mismatch(applied.is_some_and(|applied| applied.has_expected_result));
    }

    /// The tree may already contain the changes, because Apache's server sends its snapshot while
    /// it applies transactions.
    fn replay_without_clients(&mut self, committed: &UnappliedTxn) {
        let UnappliedTxn {
            header,
            txn,
            digest,
            record,
        } = committed;
        let zxid = header.zxid;
        self.history.push(header, record);
        let outcome = self.tree.replay(header, txn);
        match txn {
            &Txn::CreateSession { timeout_ms } => {
                self.open_session(header.session, timeout_ms);
            }
            Txn::CloseSession { .. } => self.end_session(header),
            _ => {}
        }
        let found = self.tree.digest();
        let is_expected = match self.fuzzy_range.take() {
            Some(fuzzy) => match fuzzy.check_digest(zxid, found, *digest) {
                FuzzyDigestCheck::StillFuzzy(still) => {
                    self.fuzzy_range = Some(still);
                    return;
                }
                FuzzyDigestCheck::Match => true,
                FuzzyDigestCheck::Mismatch(_) => false,
            },
            None => {
                is_expected_outcome(txn, &outcome) && digest.is_none_or(|digest| digest == found)
            }
        };
        self.count_digest_mismatch(is_expected);
        if digest.is_some() {
            self.history.sample_digest(zxid, found);
        }
    }

    /// Ends catching up. From now on, the tree contains no changes of later transactions, and
    /// clients may connect. If the digests still differ, this counts as a mismatch.
    pub(crate) fn finish_replay(&mut self) {
        let suspected = self
            .fuzzy_range
            .take()
            .and_then(|fuzzy| fuzzy.digest_mismatch_at());
        self.count_digest_mismatch(suspected.is_none());
    }

    fn count_digest_mismatch(&mut self, is_expected: bool) {
        self.counters.digest_mismatches += u64::from(!is_expected);
    }

    /// Answers the request that became the transaction, if its client is connected to this server.
    fn answer_write(&mut self, header: &TxnHeader, txn: &Txn, outcome: TxnOutcome, steps: usize) {
        let Some(session) = self.sessions.slot_of(header.session) else {
            return;
        };
        let session = self.sessions.get_mut(session);
        let Some(answered) = session.take_answered(header.cxid, header.zxid) else {
            return;
        };
        let slot = session.conn;
        self.scheduler
            .on_write_answered(session.id, session.answered_count());
        let mut result = to_response(header.op, txn, outcome);
        if answered.is_ephemeral_in_local_session {
            result = fix_local_session_error(result);
        }
        if let Some(mut audited) = answered.audited {
            audited.set_result(&result);
            if answered.extended.is_some() {
                audited.set_expansion(txn);
            }
            self.effects.push(Effect::Audit(audited));
        }
        if let (Some(extended), Txn::Multi(parts)) = (answered.extended, txn)
            && let Ok(Response::Multi(results)) = result
        {
            result = extended.to_response(parts, results);
        }
        let Some(slot) = slot else {
            return;
        };
        self.conns.get_mut(slot).charge(&mut self.scheduler, steps);
        if self.conns.get(slot).id == answered.conn {
            if is_session_moved(&result) {
                self.close_connection(slot, CloseReason::SessionMoved);
                return;
            }
            self.reply(slot, header.cxid, header.zxid, result);
        }
        self.wake(slot);
    }

    fn end_session(&mut self, header: &TxnHeader) {
        let Some(session) = self.sessions.slot_of(header.session) else {
            return;
        };
        let mut asked = self
            .sessions
            .get_mut(session)
            .take_answered(header.cxid, header.zxid);
        let audited = asked.as_mut().and_then(|asked| asked.audited.take());
        self.effects.extend(audited.map(Effect::Audit));
        if let Some(slot) = self.sessions.get(session).conn {
            let conn = self.conns.get(slot).id;
            // A write can have the same xid as an expiry, or as the closeSession of another
            // connection. That write was not applied, so it must not get OK.
            let is_asked_for = asked
                .is_some_and(|asked| asked.kind == RequestKind::CloseSession && asked.conn == conn);
            let reason = if is_asked_for {
                self.flush_outputs(slot);
                self.drop_trailing_events(slot);
                self.reply(slot, header.cxid, header.zxid, Ok(Response::Empty));
                CloseReason::SessionClosed
            } else {
                CloseReason::SessionExpired
            };
            self.close_connection(slot, reason);
        }
        self.remove_session(session);
    }
}

/// Whether the tree accepted a transaction that was not an error.
fn is_expected_outcome(txn: &Txn, outcome: &TxnOutcome) -> bool {
    matches!(txn, Txn::Error(_)) || !matches!(outcome, TxnOutcome::Error(_))
}

fn to_response(op: OpCode, txn: &Txn, outcome: TxnOutcome) -> Result<Response, ErrorCode> {
    Ok(match outcome {
        TxnOutcome::Created { path, .. } if op == OpCode::CREATE => Response::Path(path),
        TxnOutcome::Created { path, stat } => Response::PathAndStat(path, stat),
        TxnOutcome::Deleted | TxnOutcome::Checked | TxnOutcome::Session => Response::Empty,
        TxnOutcome::Changed(stat) if op == OpCode::RECONFIG => {
            let Txn::SetData { data, .. } = txn else {
                unreachable!("a reconfig writes the membership");
            };
            Response::Data(data.clone(), stat)
        }
        TxnOutcome::Changed(stat) => Response::Stat(stat),
        TxnOutcome::Multi(outcomes) => {
            let Txn::Multi(parts) = txn else {
                unreachable!("only a multi has parts");
            };
            let ops = parts.iter().map(|&(op, _)| op);
            Response::Multi(
                ops.zip(outcomes)
                    .map(|(op, outcome)| to_multi_result(op, outcome))
                    .collect(),
            )
        }
        TxnOutcome::Error(code) => return Err(code),
    })
}

/// Whether the session's client has moved to another server. In the result of a multi, Apache's
/// leader reports this as the error of one part.
fn is_session_moved(result: &Result<Response, ErrorCode>) -> bool {
    const MOVED: ErrorCode = ErrorCode::SESSION_MOVED;
    match result {
        Ok(Response::Multi(parts)) => parts.contains(&MultiResult::Error(MOVED)),
        result => *result == Err(MOVED),
    }
}

/// Corrects the error for a local session that tried to create an ephemeral. The leader does not
/// know the session and answers SESSIONEXPIRED.
fn fix_local_session_error(result: Result<Response, ErrorCode>) -> Result<Response, ErrorCode> {
    let corrected = |code| match code {
        ErrorCode::SESSION_EXPIRED => ErrorCode::EPHEMERAL_ON_LOCAL_SESSION,
        code => code,
    };
    match result {
        Ok(Response::Multi(parts)) => {
            let parts = parts.into_iter().map(|part| match part {
                MultiResult::Error(code) => MultiResult::Error(corrected(code)),
                part => part,
            });
            Ok(Response::Multi(parts.collect()))
        }
        result => result.map_err(corrected),
    }
}

fn to_multi_result(op: OpCode, outcome: TxnOutcome) -> MultiResult {
    match outcome {
        TxnOutcome::Created { path, .. } if op == OpCode::CREATE => MultiResult::Create(path),
        TxnOutcome::Created { path, stat } => MultiResult::Create2(path, stat),
        TxnOutcome::Deleted => MultiResult::Delete,
        TxnOutcome::Changed(stat) => MultiResult::SetData(stat),
        TxnOutcome::Checked => MultiResult::Check,
        TxnOutcome::Error(code) => MultiResult::Error(code),
        TxnOutcome::Session | TxnOutcome::Multi(_) => {
            unreachable!("{op} cannot be part of a multi")
        }
    }
}

#[cfg(test)]
mod tests;
