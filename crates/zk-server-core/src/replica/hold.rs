//! Keeps the connections of clients while the server changes its role
//! (`docs/adr/0025-fast-failover.md`).
//!
//! ```text
//! the role ends ── hold ──► transactions are applied, ── the next epoch serves ──► release
//!                           nothing is sent             └─ anything else ────────► disconnect
//! ```
//!
//! Between two roles, the tree receives transactions that may never be committed. They cause their
//! events and answers as usual, but these wait in the connections' queues. A connection that closes
//! drops them. If the server reaches the next epoch with the same tree, all of them were committed.
//! The requests without an answer will then never be, so the server handles them again.

use alloc::collections::VecDeque;
use core::time::Duration;

use zk_proto::{Request, RequestHeader, Response, TxnHeader, Xid, Zxid};

use super::Replica;
use crate::history::unapplied_txn::UnappliedTxn;
use crate::scheduler::WaitReason;
use crate::scheduler::cost::ITEM_STEPS;
use crate::scheduler::queue::{DeferredRequest, RequestAction};
use crate::session::ConnSlot;
use crate::{CloseReason, DisconnectCause, Effect, IncomingRequest, QuorumEffect};

/// The state that the clients have seen last.
#[derive(Debug, Clone, Copy)]
pub(super) struct ConnectionHold {
    epoch: u32,
    zxid: Zxid,
    began_at: Duration,
}

impl Replica {
    pub(crate) const fn is_holding_connections(&self) -> bool {
        self.hold.is_some()
    }

    /// The epoch in which the held connections were served.
    pub(crate) fn held_epoch(&self) -> Option<u32> {
        self.hold.map(|hold| hold.epoch)
    }

    /// Begins to hold the connections. The tree must contain only committed transactions.
    pub(crate) fn hold_connections(&mut self, epoch: u32) {
        let mut slots = self.conns.slots();
        for &slot in &slots {
            self.flush_outputs(slot);
        }
        slots.retain(|&slot| !self.can_hold(slot));
        self.close_connections(&slots, DisconnectCause::NotHoldable);
        self.close_local_sessions();
        self.hold = Some(ConnectionHold {
            epoch,
            zxid: self.tree.last_zxid(),
            began_at: self.scheduler.now,
        });
    }

    /// Whether a connection has a global session, and no work that would send something during the
    /// hold or could not be repeated after it.
    fn can_hold(&self, slot: ConnSlot) -> bool {
        let conn = self.conns.get(slot);
        let is_plain_read = |deferred: &DeferredRequest| match &deferred.action {
            RequestAction::Serve(request) => !matches!(request, Request::SetWatches(_)),
            RequestAction::CloseLocalSession | RequestAction::Reply { .. } => false,
        };
        let paused = conn.queue.paused_request.as_ref();
        conn.session_slot.is_some()
            && self.sessions.is_global(conn.session)
            && conn.queue.behind_writes.iter().all(is_plain_read)
            && paused.is_none_or(|paused| !paused.is_set_watches())
    }

    /// Closes all connections. The outcome of their unanswered requests stays unknown.
    pub(crate) fn disconnect_clients(&mut self, cause: DisconnectCause) {
        self.close_connections(&self.conns.slots(), cause);
        if self.hold.take().is_some() {
            self.sessions.clear_submitted(&mut self.effects);
        }
    }

    fn close_connections(&mut self, slots: &[ConnSlot], cause: DisconnectCause) {
        for &slot in slots {
            self.close_connection(slot, CloseReason::NotServing);
        }
        if !slots.is_empty() {
            let count = slots.len();
            let report = QuorumEffect::ClientsDisconnected { count, cause };
            self.effects.push(Effect::Quorum(report));
        }
    }

    /// Ends the hold. The tree must contain only committed transactions, and all of the held epoch.
    pub(crate) fn release_connections(&mut self) {
        self.hold = None;
        let mut slots = self.conns.slots();
        slots
            .retain(|&slot| !(self.session_of(slot)).can_repeat_submitted(self.conns.get(slot).id));
        self.close_connections(&slots, DisconnectCause::UnknownOutcome);
        for slot in self.conns.slots() {
            self.requeue_unanswered(slot);
            self.scheduler.wake(&mut self.conns, slot, 0);
        }
        self.sessions.clear_submitted(&mut self.effects);
    }

    /// Puts the unanswered requests of a connection back in front of those that have not begun.
    fn requeue_unanswered(&mut self, slot: ConnSlot) {
        let conn = self.conns.get_mut(slot);
        let session = conn.session_slot.expect("a held connection has a session");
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

    /// Applies a transaction that may not be committed.
    pub(super) fn apply_while_holding(&mut self, txn: UnappliedTxn) {
        self.answer_syncs_before(&txn.header);
        let mut applied = self.apply(txn);
        while applied.is_none() {
            applied = self.resume_long_txn();
        }
        let is_expected = applied.is_some_and(|applied| applied.has_expected_result);
        self.count_digest_mismatch(is_expected);
    }

    /// Answers the syncs that a session has sent before the write of this transaction. The leader
    /// made the transaction after it had received them, so it follows every earlier commit.
    fn answer_syncs_before(&mut self, header: &TxnHeader) {
        while let Some(session) = self.sessions.slot_of(header.session)
            && let Some((xid, path)) = (self.sessions.get(session)).sync_before(header)
        {
            self.answer_sync(header.session, xid, path);
        }
    }

    /// Answers the next request of a held connection if it is a ping, and no earlier answer is due.
    ///
    /// # Errors
    /// The reason to wait otherwise. The end of the hold wakes the connection.
    pub(crate) fn answer_ping_while_holding(&mut self, slot: ConnSlot) -> Result<(), WaitReason> {
        let ConnectionHold { zxid, began_at, .. } = self.hold.expect("the caller has seen it");
        let queue = &self.conns.get(slot).queue;
        self.steps += ITEM_STEPS + queue.outputs.len();
        let next = queue.requests.front();
        let is_due = next.is_some_and(|next| matches!(next.request, Ok(Request::Ping)))
            && !queue.awaits_written
            && queue.paused_request.is_none()
            && queue.behind_writes.is_empty()
            && (queue.outputs.iter()).all(|output| output.is_event() && output.zxid() > zxid)
            && !self.session_of(slot).has_unanswered();
        if !is_due {
            return Err(self.suspend_held_connection(slot, began_at));
        }
        self.take_request(slot);
        let (header, response) = super::serve::split_result(Xid::PING, zxid, Ok(Response::Empty));
        self.send_reply(slot, header, response);
        Ok(())
    }

    /// A client with a disconnect timeout gives up its locks if it gets no answer within that time.
    /// So the server cancels the timeout of a client that waits, well before that.
    fn suspend_held_connection(&mut self, slot: ConnSlot, began_at: Duration) -> WaitReason {
        let conn = self.conns.get(slot);
        let is_waiting = !conn.queue.requests.is_empty();
        let Some(timeout_ms) = conn.disconnect_timeout_ms().filter(|_| is_waiting) else {
            return WaitReason::Txns;
        };
        let cancel_at = began_at + Duration::from_millis(timeout_ms.unsigned_abs().into()) / 8;
        if self.scheduler.now < cancel_at {
            return WaitReason::Until(cancel_at);
        }
        self.cancel_disconnect_timeout(slot);
        WaitReason::Txns
    }
}

fn read_to_incoming(read: DeferredRequest) -> IncomingRequest {
    let RequestAction::Serve(request) = read.action else {
        unreachable!("a connection with other actions is not held");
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
