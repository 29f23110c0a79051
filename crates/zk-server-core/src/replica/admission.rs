//! Decides whether the next request of a connection may begin.

use alloc::collections::VecDeque;

use zk_proto::Request;

use super::Replica;
use crate::IncomingRequest;
use crate::scheduler::cost::{CHANGE_STEPS, ESTIMATE_NAMES_MAX, request_steps, search_steps};
use crate::scheduler::{FORCED_STEPS_MAX, WaitReason};
use crate::session::ConnSlot;

impl Replica {
    /// Admits the connection's next request, which is a write or a sync, and counts its steps.
    ///
    /// # Errors
    /// The reason why the request has to wait.
    pub(crate) fn admit_write(
        &mut self,
        slot: ConnSlot,
        has_long_txn: bool,
    ) -> Result<(), WaitReason> {
        let conn = self.conns.get(slot);
        let session = conn.session;
        let queue = &conn.queue;
        // The core will have to serve the reads that this write passes ahead of schedule.
        if !queue.behind_writes.is_empty()
            && queue.pipelined_steps + queue.forced_steps > FORCED_STEPS_MAX / 4
        {
            return Err(WaitReason::OwnInput);
        }
        let steps = self.estimate_write(slot);
        let open = self.session_of(slot);
        let (is_pipelined, answer_number) = (open.has_unanswered(), open.submitted_count() + 1);
        let scheduler = &mut self.scheduler;
        let is_long = steps > self.config.long_write_steps;
        if !is_long {
            scheduler.long_writes.on_short_write(session);
        }
        let is_throttled =
            is_long && scheduler.long_writes.steps() / 8 >= self.config.long_write_steps;
        if has_long_txn || scheduler.holds_writes || is_throttled {
            return Err(WaitReason::Txns);
        }
        if is_long {
            scheduler
                .long_writes
                .add(session, answer_number, steps, scheduler.now);
        }
        // Later turns count the other chunks of a long multi, but its client pays for them now.
        let steps_now = steps.min(scheduler.turn_steps);
        self.steps += steps_now;
        let conn = self.conns.get_mut(slot);
        scheduler.charge(conn, steps - steps_now);
        let queue = &mut conn.queue;
        if !is_pipelined {
            (queue.pipelined_steps, queue.forced_steps) = (0, 0);
        }
        queue.pipelined_steps += steps;
        Ok(())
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
