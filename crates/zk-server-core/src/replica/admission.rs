//! Decides whether the next request of a connection may begin.
//!
//! | Request | Waits while |
//! |---|---|
//! | a read | a partly applied transaction has changed its znode |
//! | a write, or a read behind one | the server has no leader |
//! | a write | it would pass long reads of its connection |
//! | a write | a long transaction is prepared or applied |
//! | a write | the disk, the audit log, a snapshot or the writes in flight cause backpressure |
//! | a write | the [write window](crate::scheduler::write_window) is full |
//! | a long write, or a forwarded search | earlier ones of this server are unanswered |
//!
//! No request fails because of another client's load.

use alloc::collections::VecDeque;

use zk_proto::Request;

use super::Replica;
use crate::IncomingRequest;
use crate::scheduler::cost::{
    CHANGE_STEPS, ESTIMATE_NAMES_MAX, encoded_bytes, has_search, request_steps, search_steps,
};
use crate::scheduler::{FORCED_STEPS_MAX, WaitReason, WriteEstimate};
use crate::session::ConnSlot;

/// Where a write would be prepared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WritePath {
    /// On this server.
    Local,
    /// On this server, which is still busy with a long transaction.
    Busy,
    /// On the leader.
    Forwarded,
}

impl Replica {
    /// Admits the connection's next request, or returns the reason why it has to wait.
    pub(crate) fn admit(
        &mut self,
        slot: ConnSlot,
        write_path: impl FnOnce() -> WritePath,
    ) -> Result<(), WaitReason> {
        let request = self.next_request(slot);
        let is_write = request.is_write() || request.is_sync();
        if !is_write && !self.can_serve(request) {
            return Err(WaitReason::Txns);
        }
        self.check_leader_change(slot, is_write)?;
        if is_write {
            self.admit_write(slot, write_path())?;
        }
        Ok(())
    }

    /// Admits a write or a sync, and counts its steps.
    fn admit_write(&mut self, slot: ConnSlot, path: WritePath) -> Result<(), WaitReason> {
        let conn = self.conns.get(slot);
        let session = conn.session;
        let queue = &conn.queue;
        // The core will have to serve the reads that this write passes ahead of schedule.
        if !queue.behind_writes.is_empty()
            && queue.pipelined_steps + queue.forced_steps > FORCED_STEPS_MAX / 4
        {
            return Err(WaitReason::OwnInput);
        }
        if self.write_window.is_full() && !self.may_pass_full_window(slot) {
            return Err(WaitReason::Txns);
        }
        let steps = self.estimate_write(slot);
        let open = self.session_of(slot);
        let is_pipelined = open.has_unanswered();
        let write = WriteEstimate {
            session,
            answer_number: open.submitted_count() + 1,
            steps,
            is_forwarded_search: path == WritePath::Forwarded
                && has_search(self.next_request(slot)),
        };
        let has_long_txn = path == WritePath::Busy || self.is_applying_long_txn();
        let scheduler = &mut self.scheduler;
        scheduler.admit_write(write, has_long_txn)?;
        // Later turns count the other chunks of a long multi, but its client pays for them now.
        let steps_now = steps.min(scheduler.turn_steps());
        self.steps += steps_now;
        let conn = self.conns.get_mut(slot);
        conn.charge(scheduler, steps - steps_now);
        let queue = &mut conn.queue;
        if !is_pipelined {
            (queue.pipelined_steps, queue.forced_steps) = (0, 0);
        }
        queue.pipelined_steps += steps;
        Ok(())
    }

    fn may_pass_full_window(&self, slot: ConnSlot) -> bool {
        let bytes = || encoded_bytes(|out| self.next_request(slot).encode(out));
        !self.session_of(slot).has_unanswered() && self.write_window.has_reserve_for(bytes())
    }

    /// The steps of the connection's next request. The estimate of a long write is long too, so the
    /// connection keeps it while the write waits.
    fn estimate_write(&mut self, slot: ConnSlot) -> usize {
        let conn = self.conns.get(slot);
        if let Some(steps) = conn.queue.long_write_steps {
            return steps;
        }
        let request = self.next_request(slot);
        let own_steps = request_steps(request) + conn.identities.forwarding_steps();
        let search_steps = if request.is_extension() {
            search_steps(request, &self.tree)
        } else {
            0
        };
        let steps = own_steps + search_steps;
        if steps > self.config.long_write_steps {
            self.steps += own_steps / CHANGE_STEPS + search_steps.min(ESTIMATE_NAMES_MAX);
            self.conns.get_mut(slot).queue.long_write_steps = Some(steps);
        }
        steps
    }

    fn next_request(&self, slot: ConnSlot) -> &Request {
        let next = self.conns.get(slot).queue.requests.front();
        let request = next.and_then(|next| next.request.as_ref().ok());
        request.expect("the caller has seen a request")
    }

    /// Takes the connection's next request.
    pub(crate) fn take_request(&mut self, slot: ConnSlot) -> IncomingRequest {
        let conn = self.conns.get_mut(slot);
        let incoming = conn.queue.requests.pop_front();
        let incoming = incoming.expect("the caller has seen a request");
        conn.queue.long_write_steps = None;
        if conn.queue.requests.is_empty() {
            // An idle connection keeps no memory.
            conn.queue.requests = VecDeque::new();
        }
        incoming
    }
}
