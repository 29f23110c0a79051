//! One turn of the [scheduler](crate::scheduler): first transactions, then connections.
//!
//! ```text
//! long multi ─> prepared in chunks ─> logged, committed ─> applied in chunks ─> answered
//!               ▲ other writes wait                          ▲ other writes wait, and reads of
//!                                                              the znodes that it has changed
//! ```
//!
//! Inputs that may prepare or apply a transaction wait too, so the changes of two transactions
//! never mix.

use zk_proto::Request;

use super::{Core, CoreMode};
use crate::replica::WritePath;
use crate::replica::connections::ResumeStage;
use crate::scheduler::WaitReason;
use crate::scheduler::cost::{BYTES_PER_STEP, SOCKET_STEPS};
use crate::session::ConnSlot;
use crate::{Input, InputTime};

impl CoreMode {
    fn write_path(&self) -> WritePath {
        match self {
            Self::Standalone(role) if role.sequencer.has_long_txn() => WritePath::Busy,
            Self::Member(member) if member.has_long_txn() => WritePath::Busy,
            Self::Member(member) if !member.is_leading() => WritePath::Forwarded,
            Self::Standalone(_) | Self::Member(_) => WritePath::Local,
        }
    }
}

impl Core {
    /// Whether the core has prepared or applied only a part of a long transaction.
    #[must_use]
    pub fn has_long_txn(&self) -> bool {
        self.replica.is_applying_long_txn() || self.mode.write_path() == WritePath::Busy
    }

    /// Whether the core is a leader that ends no session, because no quorum answers its pings.
    #[must_use]
    pub fn is_expiry_paused(&self) -> bool {
        matches!(&self.mode, CoreMode::Member(member) if member.is_expiry_paused())
    }

    /// Whether all transactions wait for [`Input::HostsResolved`].
    pub(super) fn awaits_hosts(&self) -> bool {
        matches!(&self.mode, CoreMode::Member(member) if member.awaits_hosts())
    }

    /// Whether inputs wait for earlier transactions.
    #[must_use]
    pub fn has_postponed_inputs(&self) -> bool {
        self.replica.scheduler.has_postponed_inputs()
    }

    pub(super) fn dispatch_or_postpone(&mut self, now: InputTime, input: Input) {
        if self.has_postponed_inputs() || self.has_long_txn() || self.replica.is_txn_budget_spent()
        {
            self.replica.scheduler.postpone(input);
        } else {
            self.dispatch_input(now, input);
        }
    }

    pub(super) fn run_turn(&mut self, now: InputTime) {
        self.delayed_until.take_if(|until| *until <= now.monotonic);
        if let CoreMode::Member(member) = &mut self.mode {
            member.send_heartbeats_if_due(&mut self.replica, now);
            member.check_clients_if_due(&mut self.replica, now);
        }
        let steps_done = self.replica.steps_done();
        self.replica.scheduler.begin_turn(steps_done);
        self.replica.wake_due_connections();
        self.advance_txns(now);
        let start = self.replica.steps_done();
        while self.replica.steps_done() - start < self.replica.scheduler.turn_steps()
            && let Some(slot) = self.replica.next_connection()
        {
            self.serve_connection(now, slot);
        }
        let connection_steps = self.replica.steps_done() - start;
        self.replica.scheduler.finish_turn(connection_steps);
        self.propose_prepared(now);
    }

    fn advance_txns(&mut self, now: InputTime) {
        let mut is_tick_due = self.role_deadline().is_some_and(|at| at <= now.monotonic);
        while !self.replica.is_txn_budget_spent() && !self.awaits_hosts() {
            if self.has_long_txn() {
                let was_applying = self.replica.is_applying_long_txn();
                let has_waiters = self.replica.scheduler.has_txn_waiters();
                self.resume_long_txn(now);
                if has_waiters && was_applying && !self.replica.is_applying_long_txn() {
                    // Waiting reads come first. Otherwise they could wait for a whole backlog of
                    // long transactions.
                    return self.replica.wake_txn_waiters();
                }
                continue;
            }
            let Some(input) = self.replica.scheduler.next_input(is_tick_due) else {
                return;
            };
            is_tick_due &= !matches!(input, Input::Tick);
            self.dispatch_input(now, input);
        }
    }

    /// Prepares or applies the next chunk.
    fn resume_long_txn(&mut self, now: InputTime) {
        let replica = &mut self.replica;
        if !replica.is_applying_long_txn() {
            replica.steps += replica.scheduler.chunk_steps();
            match &mut self.mode {
                CoreMode::Standalone(role) => role.sequencer.resume_long_txn(replica),
                CoreMode::Member(member) => member.resume_long_txn(replica),
            }
        } else if let Some(completed) = replica.resume_long_txn() {
            match &mut self.mode {
                CoreMode::Standalone(role) => role.sequencer.on_applied(&completed, now),
                CoreMode::Member(member) => member.on_applied(replica, &completed, now),
            }
        }
        self.propose_prepared(now);
        if !self.has_long_txn() {
            self.replica.scheduler.pause_role();
            self.replica.wake_txn_waiters();
        }
    }

    /// Gives a connection its slice, and charges its client.
    pub(super) fn serve_connection(&mut self, now: InputTime, slot: ConnSlot) {
        let start = self.replica.steps_done();
        let result = self.run_slice(now, slot);
        let replica = &mut self.replica;
        let Some(conn) = replica.conns.try_get_mut(slot) else {
            return;
        };
        let bytes = core::mem::take(&mut conn.queue.uncharged_bytes);
        replica.steps += SOCKET_STEPS + bytes / BYTES_PER_STEP;
        let steps = replica.steps_done() - start;
        let conn = replica.conns.get_mut(slot);
        // A connection that could do nothing keeps its position, or others could pass it for ever.
        if steps > SOCKET_STEPS || result != Err(WaitReason::Txns) {
            conn.charge(&mut replica.scheduler, steps);
        }
        match result {
            Ok(()) => replica.wake(slot),
            Err(reason) => replica.scheduler.suspend(conn.id, reason),
        }
    }

    /// Does one chunk of a connection's work, unless it has to wait before that.
    fn run_slice(&mut self, now: InputTime, slot: ConnSlot) -> Result<(), WaitReason> {
        if self.replica.conns.get(slot).resume_stage.is_some() {
            return self.serve_login(now, slot);
        }
        let end = self.replica.steps_done() + self.replica.scheduler.chunk_steps();
        if !self.accepts_requests(slot) {
            self.replica.conns.get_mut(slot).queue.requests.clear();
        }
        while self.replica.steps_done() < end {
            let conn = self.replica.conns.try_get(slot);
            if conn.is_none_or(|conn| conn.queue.awaits_written) {
                return Err(WaitReason::OwnInput);
            }
            if !self.replica.resume_begun_work(slot)? {
                self.begin_next_request(now, slot)?;
            }
        }
        Ok(())
    }

    /// Serves the next step of a login, for which the resume of a session waits.
    fn serve_login(&mut self, now: InputTime, slot: ConnSlot) -> Result<(), WaitReason> {
        let conn = self.replica.conns.get(slot);
        if conn.resume_stage != Some(ResumeStage::Authenticating) || conn.queue.requests.is_empty()
        {
            return Err(WaitReason::OwnInput);
        }
        if self.has_long_txn() {
            return Err(WaitReason::Txns);
        }
        let incoming = self.replica.take_request(slot);
        self.on_request(now, slot, incoming);
        let conn = self.replica.conns.try_get(slot);
        if conn.is_some_and(|conn| conn.resume_stage == Some(ResumeStage::Requested)) {
            self.resume_session(now, slot);
        }
        Ok(())
    }

    fn begin_next_request(&mut self, now: InputTime, slot: ConnSlot) -> Result<(), WaitReason> {
        let conn = self.replica.conns.get(slot);
        let next = conn.queue.requests.front().filter(|_| !conn.is_closing);
        if next.ok_or(WaitReason::OwnInput)?.request.is_ok() {
            let mode = &self.mode;
            self.replica.admit(slot, || mode.write_path())?;
        }
        let incoming = self.replica.take_request(slot);
        self.on_request(now, slot, incoming);
        Ok(())
    }

    /// Serves a closed connection one last time. Then drops its remaining requests, except for a
    /// closeSession. Otherwise a client could queue unlimited work by reconnecting.
    pub(super) fn finish_connection(&mut self, now: InputTime, slot: ConnSlot) {
        let conn = self.replica.conns.get(slot);
        if conn.queue.requests.is_empty() || conn.resume_stage.is_some() {
            return;
        }
        self.serve_connection(now, slot);
        let Some(conn) = self.replica.conns.try_get_mut(slot) else {
            return;
        };
        let mut requests = core::mem::take(&mut conn.queue.requests).into_iter();
        let close = requests.find(|incoming| matches!(incoming.request, Ok(Request::CloseSession)));
        if let Some(close) = close.filter(|_| self.accepts_requests(slot)) {
            self.replica.drop_unserved_work(slot);
            self.on_request(now, slot, close);
        }
    }
}
