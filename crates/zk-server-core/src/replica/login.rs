//! Requests with which a client proves an identity. The identity is valid for the client's next
//! request, even if the answer still has to wait.

use alloc::boxed::Box;

use zk_proto::{Auth, ErrorCode, Id, Response};

use super::Replica;
use super::queue::{ReplyZxid, RequestAction};
use crate::auth::{AuthError, EnsembleCheck};
use crate::scheduler::cost::{CHANGE_STEPS, ITEM_STEPS};
use crate::session::ConnSlot;
use crate::{CloseReason, Effect, PreparedAnswer, SaslOutcome};

impl Replica {
    /// Handles addauth. Returns `None` if it has closed the connection without an answer.
    pub(super) fn authenticate(&mut self, slot: ConnSlot, auth: Auth) -> Option<RequestAction> {
        self.steps += CHANGE_STEPS + auth.auth.len() / ITEM_STEPS;
        match self.policy.check_ensemble_name(&auth) {
            None => return Some(self.add_identity(slot, auth)),
            Some(EnsembleCheck::Skipped) => self.counters.ensemble_checks_skipped += 1,
            Some(EnsembleCheck::Passed) => self.counters.ensemble_checks_passed += 1,
            Some(EnsembleCheck::Failed) => {
                self.counters.ensemble_checks_failed += 1;
                // After AUTHFAILED, the client would not try the other servers.
                self.close_connection(
                    slot,
                    CloseReason::AuthFailed {
                        scheme: auth.scheme,
                    },
                );
                return None;
            }
        }
        Some(answer(Ok(Response::Empty), None))
    }

    fn add_identity(&mut self, slot: ConnSlot, auth: Auth) -> RequestAction {
        let conn = self.conns.get_mut(slot);
        let Err(refusal) = self.policy.authenticate(&mut conn.identities, &auth) else {
            return answer(Ok(Response::Empty), None);
        };
        if let AuthError::Limit(limit) = refusal {
            let session = conn.session;
            self.effects.push(Effect::LimitReached { limit, session });
        }
        self.counters.auth_failed += 1;
        let reason = CloseReason::AuthFailed {
            scheme: auth.scheme,
        };
        answer(Err(ErrorCode::AUTH_FAILED), Some(reason))
    }

    /// Handles a token of a SASL login (`ZooKeeperServer.processSasl`, 3.9.5). A server without
    /// SASL answers with a null token, which authenticates nobody.
    pub(super) fn on_sasl_outcome(
        &mut self,
        slot: ConnSlot,
        prepared: Option<Box<PreparedAnswer>>,
    ) -> RequestAction {
        self.steps += CHANGE_STEPS;
        let config = &self.config.auth;
        let Some(PreparedAnswer::Sasl(outcome)) = prepared.map(|prepared| *prepared) else {
            return answer(Ok(Response::Token(None)), None);
        };
        let code = match outcome {
            SaslOutcome::Accepted { answer: token, id } => {
                if let Some(id) = id {
                    let who = &mut self.conns.get_mut(slot).identities;
                    self.policy.add_proved(who, Id::new("sasl", id));
                }
                return answer(Ok(Response::Token(token)), None);
            }
            SaslOutcome::Failed
                if config
                    .enforced_schemes
                    .iter()
                    .any(|scheme| scheme == "sasl") =>
            {
                Some(ErrorCode::SESSION_CLOSED_REQUIRE_SASL_AUTH)
            }
            SaslOutcome::Failed if config.allows_failed_sasl => None,
            SaslOutcome::Failed => Some(ErrorCode::AUTH_FAILED),
        };
        self.counters.auth_failed += 1;
        let reason = code.map(|_| CloseReason::AuthFailed {
            scheme: "sasl".into(),
        });
        answer(code.map_or(Ok(Response::Token(None)), Err), reason)
    }
}

const fn answer(
    result: Result<Response, ErrorCode>,
    close_reason: Option<CloseReason>,
) -> RequestAction {
    RequestAction::Reply {
        zxid: ReplyZxid::Zero,
        result,
        close_reason,
    }
}
