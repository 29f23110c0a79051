//! A resume changes nothing until the client has authenticated, if the server requires that.
//!
//! ```text
//! handshake ─► sync ─► answer ─► login ─► the leader moves the session ─► answer to the login
//! ```
//!
//! Clients authenticate only after the answer to their handshake. They can send requests right
//! behind the login, and then give up the connection. Such requests must not follow those of a
//! later connection. So any other resume of the session closes this connection.

use zk_proto::{SessionId, Xid};

use super::Replica;
use super::connections::ResumeStage;
use super::queue::{DeferredRequest, RequestAction};
use crate::session::ConnSlot;
use crate::{CloseReason, ConnId};

impl Replica {
    /// Answers the handshake. This server must have all transactions that were committed before it.
    pub(crate) fn await_login(&mut self, conn: ConnId) {
        let Some(slot) = self.conns.slot_of(conn) else {
            return;
        };
        if self
            .sessions
            .slot_of(self.conns.get(slot).session)
            .is_none()
        {
            return self.refuse_handshake(slot);
        }
        self.conns
            .set_resume_stage(slot, Some(ResumeStage::Authenticating));
        self.accept_handshake(slot);
        self.wake(slot);
    }

    /// Answers a step of the login. The answer to the last step waits for the session.
    pub(super) fn answer_login(&mut self, slot: ConnSlot, xid: Xid, action: RequestAction) {
        let conn = self.conns.get_mut(slot);
        if !self.policy.has_required_auth(&conn.identities) {
            return self.run_action(slot, xid, action);
        }
        conn.queue.behind_writes.push_back(DeferredRequest {
            after_answers: 0,
            xid,
            action,
        });
        self.conns.set_resume_stage(slot, None);
        self.wait_for_session(slot);
        self.conns
            .set_resume_stage(slot, Some(ResumeStage::Requested));
    }

    /// Counts a resume of the session. A connection survives only one, which is its own.
    pub(super) fn on_resume_seen(&mut self, session: SessionId) {
        for slot in self.conns.deferred_resumes(session) {
            match self.conns.get(slot).resume_stage {
                None | Some(ResumeStage::Syncing) => {}
                Some(ResumeStage::Requested) => self
                    .conns
                    .set_resume_stage(slot, Some(ResumeStage::Recorded)),
                Some(ResumeStage::Authenticating | ResumeStage::Recorded) => {
                    self.close_connection(slot, CloseReason::SessionMoved)
                }
            }
        }
    }
}
