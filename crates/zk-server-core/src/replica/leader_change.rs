//! The clients of a server that is between two leaders (`docs/adr/0025-fast-failover.md`).
//!
//! ```text
//! the role ends ──► reads are served, writes wait ──► the next role serves: unanswered
//!                                                     requests begin again
//! ```
//!
//! Meanwhile the server applies the transactions that the next leader commits. They cause their
//! events and answers as usual.

use alloc::collections::VecDeque;
use core::time::Duration;

use zk_proto::{Request, RequestHeader, ServerId, TxnHeader, Xid};

use super::Replica;
use super::queue::{DeferredRequest, RequestAction};
use crate::scheduler::WaitReason;
use crate::session::ConnSlot;
use crate::{CloseReason, DisconnectCause, Effect, IncomingRequest, QuorumEffect};

/// The end of the role in which the clients were served.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LeaderChange {
    /// The epoch of that role.
    pub(crate) epoch: u32,
    pub(crate) leader: ServerId,
    /// The server to which this learner was connected. In the same epoch, the sessions can continue
    /// only through that server. `None` if they cannot continue there either.
    pub(crate) master: Option<ServerId>,
    pub(crate) began_at: Duration,
}

impl Replica {
    /// Whether the server has kept clients of its previous role, and their writes wait.
    pub(crate) const fn is_awaiting_leader(&self) -> bool {
        self.leader_change.is_some()
    }

    /// Lets writes wait. Refuses the clients that still wait for their sessions.
    pub(crate) fn begin_leader_change(&mut self, change: LeaderChange) {
        for slot in self.conns.slots() {
            if self.conns.get(slot).session_slot.is_none() {
                self.close_connection(slot, CloseReason::NotServing);
            }
        }
        self.leader_change = Some(change);
        if self.conns.is_empty() {
            self.forget_clients();
        }
    }

    /// Closes all connections. The outcome of their unanswered requests stays unknown.
    pub(crate) fn disconnect_clients(&mut self, cause: DisconnectCause) {
        self.close_connections(&self.conns.slots(), cause);
        self.forget_clients();
    }

    /// Ends the local sessions and the unanswered requests. No client may be connected.
    pub(crate) fn forget_clients(&mut self) {
        self.leader_change = None;
        self.close_local_sessions();
        self.sessions.clear_submitted(&mut self.effects);
    }

    fn close_connections(&mut self, slots: &[ConnSlot], cause: DisconnectCause) {
        for &slot in slots {
            self.close_connection(slot, CloseReason::NotServing);
        }
        if !slots.is_empty() {
            let warning = QuorumEffect::DisconnectingClients(cause);
            self.effects.push(Effect::Quorum(warning));
        }
    }

    /// Lets the unanswered requests begin again. The tree must contain every transaction that they
    /// can still have caused.
    pub(crate) fn finish_leader_change(&mut self) {
        self.leader_change = None;
        self.cancel_session_upgrades();
        let mut slots = self.conns.slots();
        slots.retain(|&slot| !self.can_repeat_requests(slot));
        self.close_connections(&slots, DisconnectCause::UnknownOutcome);
        for slot in self.conns.slots() {
            self.requeue_unanswered(slot);
            self.wake(slot);
        }
        self.sessions.clear_submitted(&mut self.effects);
    }

    fn can_repeat_requests(&self, slot: ConnSlot) -> bool {
        let conn = self.conns.get(slot);
        let is_read =
            |deferred: &DeferredRequest| matches!(deferred.action, RequestAction::Serve(_));
        conn.queue.behind_writes.iter().all(is_read)
            && self.session_of(slot).can_repeat_submitted(conn.id)
    }

    /// Puts the unanswered requests of a connection back in front of those that have not begun.
    fn requeue_unanswered(&mut self, slot: ConnSlot) {
        let conn = self.conns.get_mut(slot);
        let session = conn.session_slot.expect("the handshakes were refused");
        let session = self.sessions.get_mut(session);
        let mut reads = core::mem::take(&mut conn.queue.behind_writes);
        let mut requests = VecDeque::new();
        let numbers = session.answered_count()..;
        for (number, write) in numbers.zip(session.take_submitted()) {
            while let Some(read) = reads.pop_front_if(|read| read.after_answers <= number) {
                requests.push_back(read_to_incoming(read));
            }
            let request = write.request.expect("the caller has checked the copies");
            requests.push_back(to_incoming(write.xid, request));
        }
        requests.extend(reads.into_iter().map(read_to_incoming));
        requests.append(&mut conn.queue.requests);
        conn.queue.requests = requests;
        conn.queue.long_write_steps = None;
        conn.is_closing = false;
    }

    /// Answers the syncs that a session has sent before the write of this transaction. The leader
    /// made the transaction after it had received them, so it follows every earlier commit.
    pub(super) fn answer_syncs_before(&mut self, header: &TxnHeader) {
        while let Some(session) = self.sessions.slot_of(header.session)
            && let Some((xid, path)) = self.sessions.get(session).sync_before(header)
        {
            self.answer_sync(header.session, xid, path);
        }
    }

    /// Checks whether the connection's next request can begin without a leader.
    ///
    /// # Errors
    /// The reason to wait. The end of the leader change wakes the connection.
    pub(crate) fn check_leader_change(
        &mut self,
        slot: ConnSlot,
        is_write: bool,
    ) -> Result<(), WaitReason> {
        match self.leader_change {
            Some(change) if is_write || self.session_of(slot).has_unanswered() => {
                Err(self.suspend_connection(slot, change.began_at))
            }
            _ => Ok(()),
        }
    }

    /// A client with a disconnect timeout gives up its locks if it gets no answer within that time.
    /// So the server cancels the timeout of a client that waits, well before that.
    fn suspend_connection(&mut self, slot: ConnSlot, began_at: Duration) -> WaitReason {
        let Some(timeout_ms) = self.conns.get(slot).disconnect_timeout_ms() else {
            return WaitReason::Txns;
        };
        let cancel_at = began_at + Duration::from_millis(timeout_ms.unsigned_abs().into()) / 8;
        if self.scheduler.now() < cancel_at {
            return WaitReason::Until(cancel_at);
        }
        self.cancel_disconnect_timeout(slot);
        WaitReason::Txns
    }
}

fn read_to_incoming(read: DeferredRequest) -> IncomingRequest {
    let RequestAction::Serve(request) = read.action else {
        unreachable!("a connection with other actions was closed");
    };
    to_incoming(read.xid, request)
}

fn to_incoming(xid: Xid, request: Request) -> IncomingRequest {
    let op = request.op();
    IncomingRequest {
        header: RequestHeader { xid, op },
        request: Ok(request),
        prepared: None,
    }
}
