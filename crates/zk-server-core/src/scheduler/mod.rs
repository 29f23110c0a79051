//! Decides whose work the core does next (`docs/adr/0012-one-scheduler.md`).
//!
//! ```text
//! Input::Tick ── transactions: prepare, apply, find watchers     up to `turn_steps`
//!             └─ connections, the least served first             up to `turn_steps`
//!                  └─ one connection: events, reads, writes      up to a quarter of that
//! ```
//!
//! All work is measured in [steps](cost). The [fair queue](fair_queue) shares them first among the
//! addresses of the clients, and then among the connections of each address.
//!
//! This module does not know what the work is.

pub(crate) mod cost;
pub(crate) mod fair_queue;
pub(crate) mod long_writes;
pub(crate) mod memory;
pub(crate) mod queue;

use alloc::collections::{BTreeSet, VecDeque};
use core::time::Duration;

use crate::session::ConnSlot;
use crate::session::connections::{ClientConnection, ConnectionTable};
use crate::{ConnId, Input};
use fair_queue::FairQueue;
use long_writes::LongWriteThrottle;

/// The default of [`CoreConfig::turn_steps`](crate::CoreConfig), about 0.4 ms.
pub(crate) const TURN_STEPS: usize = 8_192;

/// The most steps that the core does for a connection ahead of schedule, about 10 ms. That is
/// necessary before it applies a write that has passed reads, and before it closes the connection.
pub(crate) const FORCED_STEPS_MAX: usize = 200_000;

/// Why a connection cannot continue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WaitReason {
    /// It waits for an input of its own: requests, an answer, or the report of written bytes.
    OwnInput,
    /// It waits for a long transaction, or until the server accepts writes again.
    Txns,
    /// It may continue at this time.
    Until(Duration),
}

#[derive(Debug)]
pub(crate) struct Scheduler {
    /// The time of the current input.
    pub(crate) now: Duration,
    pub(crate) turn_steps: usize,
    /// The connections that have work.
    pub(crate) ready: FairQueue,
    waiting_for_txns: BTreeSet<ConnId>,
    waiting_for_time: BTreeSet<(Duration, ConnId)>,
    pub(crate) long_writes: LongWriteThrottle,
    /// Whether the caller has sent [`Input::HoldWrites`].
    pub(crate) holds_writes: bool,
    /// Inputs that may prepare or apply transactions, and wait for the earlier ones.
    pub(crate) postponed_inputs: VecDeque<Input>,
    /// Whether the role has stopped before it applied all committed transactions.
    pub(crate) is_role_paused: bool,
    /// The count of steps at which transactions have used up their part of the turn.
    pub(crate) txn_steps_end: usize,
}

impl Scheduler {
    pub(crate) fn new(turn_steps: usize, now: Duration) -> Self {
        Self {
            now,
            turn_steps,
            ready: FairQueue::default(),
            waiting_for_txns: BTreeSet::new(),
            waiting_for_time: BTreeSet::new(),
            long_writes: LongWriteThrottle::default(),
            holds_writes: false,
            postponed_inputs: VecDeque::new(),
            is_role_paused: false,
            txn_steps_end: turn_steps,
        }
    }

    /// The steps after which a connection or a long transaction pauses.
    pub(crate) const fn chunk_steps(&self) -> usize {
        chunk_steps(self.turn_steps)
    }

    /// After this many bytes of replies and events, a connection waits until they are written.
    pub(crate) const fn unwritten_bytes_max(&self) -> usize {
        self.chunk_steps() * cost::BYTES_PER_STEP
    }

    /// Begins a turn. `steps_done` is the count of all steps so far.
    pub(crate) fn begin_turn(&mut self, conns: &mut ConnectionTable, steps_done: usize) {
        // Transactions pay back an overdraft while connections have work. Otherwise they could
        // cause events faster than the connections send them.
        let start = if self.ready.len() == 0 {
            steps_done
        } else {
            steps_done.min(self.txn_steps_end)
        };
        self.txn_steps_end = start + self.turn_steps;
        while let Some(&(due, conn)) = self.waiting_for_time.first()
            && due <= self.now
        {
            self.waiting_for_time.pop_first();
            self.wake_by_id(conns, conn);
        }
        if self.long_writes.remove_finished(self.now) {
            self.wake_txn_waiters(conns);
        }
    }

    /// Lets a connection compete for a slice. `delay` puts it behind connections that wake later.
    #[inline(always)] // A call for each watcher costs an event 1 % more instructions.
    pub(crate) fn wake(&mut self, conns: &mut ConnectionTable, slot: ConnSlot, delay: usize) {
        let conn = conns.get_mut(slot);
        if !conn.queue.awaits_written && conn.queue.has_work() {
            self.ready.push(conn, slot, delay);
        }
    }

    /// Charges a client for work that it has caused.
    pub(crate) fn charge(&mut self, conn: &mut ClientConnection, steps: usize) {
        self.ready.charge(&mut conn.share, steps);
        conn.queue.count_load(steps, self.now);
    }

    fn wake_by_id(&mut self, conns: &mut ConnectionTable, conn: ConnId) {
        if let Some(slot) = conns.slot_of(conn) {
            self.wake(conns, slot, 0);
        }
    }

    pub(crate) fn has_txn_waiters(&self) -> bool {
        !self.waiting_for_txns.is_empty()
    }

    pub(crate) fn wake_txn_waiters(&mut self, conns: &mut ConnectionTable) {
        for conn in core::mem::take(&mut self.waiting_for_txns) {
            self.wake_by_id(conns, conn);
        }
    }

    /// Notes that a connection cannot continue.
    pub(crate) fn suspend(&mut self, conn: ConnId, reason: WaitReason) {
        match reason {
            WaitReason::OwnInput => {}
            WaitReason::Txns => _ = self.waiting_for_txns.insert(conn),
            WaitReason::Until(due) => _ = self.waiting_for_time.insert((due, conn)),
        }
    }

    /// The number of connections and inputs that only wait for a turn.
    pub(crate) fn ready_count(&self) -> usize {
        self.ready.len() + self.postponed_inputs.len()
    }

    /// When the next turn is due.
    pub(crate) fn next_deadline(&self) -> Option<Duration> {
        if self.ready_count() > 0 || self.is_role_paused {
            return Some(Duration::ZERO);
        }
        let rate = self.waiting_for_time.first().map(|&(due, _)| due);
        let writes = self.long_writes.next_deadline();
        let writes = writes.filter(|_| !self.waiting_for_txns.is_empty());
        let due = rate.into_iter().chain(writes).min();
        due.map(|due| if due <= self.now { Duration::ZERO } else { due })
    }
}

/// See [`Scheduler::chunk_steps`].
pub(crate) const fn chunk_steps(turn_steps: usize) -> usize {
    turn_steps.div_ceil(4)
}
