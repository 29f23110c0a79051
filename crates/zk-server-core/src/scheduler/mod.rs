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
mod long_writes;
pub(crate) mod write_window;

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use core::net::IpAddr;
use core::time::Duration;

use zk_proto::SessionId;

use crate::session::ConnSlot;
use crate::{ConnId, Input};
use fair_queue::{ConnectionShare, FairQueue};
use long_writes::LongWriteThrottle;
pub(crate) use long_writes::WriteEstimate;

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
    now: Duration,
    turn_steps: usize,
    /// The connections that have work.
    ready: FairQueue,
    /// Each with its position. Among equally served connections, the first one wakes first.
    waiting_for_txns: BTreeMap<ConnId, usize>,
    waiting_for_time: BTreeSet<(Duration, ConnId)>,
    long_writes: LongWriteThrottle,
    /// Whether all writes of the clients wait.
    has_backpressure: bool,
    /// Inputs that may prepare or apply transactions, and wait for the earlier ones.
    postponed_inputs: VecDeque<Input>,
    /// Whether the role has stopped before it applied all committed transactions.
    is_role_paused: bool,
    /// The count of steps at which transactions have used up their part of the turn.
    txn_steps_end: usize,
}

impl Scheduler {
    pub(crate) fn new(turn_steps: usize, long_write_steps: usize, now: Duration) -> Self {
        Self {
            now,
            turn_steps,
            ready: FairQueue::default(),
            waiting_for_txns: BTreeMap::new(),
            waiting_for_time: BTreeSet::new(),
            long_writes: LongWriteThrottle::new(long_write_steps),
            has_backpressure: false,
            postponed_inputs: VecDeque::new(),
            is_role_paused: false,
            txn_steps_end: turn_steps,
        }
    }

    pub(crate) const fn now(&self) -> Duration {
        self.now
    }

    pub(crate) const fn set_now(&mut self, now: Duration) {
        self.now = now;
    }

    pub(crate) const fn turn_steps(&self) -> usize {
        self.turn_steps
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
    pub(crate) fn begin_turn(&mut self, steps_done: usize) {
        // Transactions pay back an overdraft while connections have work. Otherwise they could
        // cause events faster than the connections send them.
        let start = if self.ready.len() == 0 {
            steps_done
        } else {
            steps_done.min(self.txn_steps_end)
        };
        self.txn_steps_end = start + self.turn_steps;
    }

    /// Takes a connection whose wake-up time has passed.
    pub(crate) fn take_due_connection(&mut self) -> Option<ConnId> {
        let &(due, conn) = self.waiting_for_time.first()?;
        if due > self.now {
            return None;
        }
        self.waiting_for_time.pop_first();
        Some(conn)
    }

    /// Returns whether a long write has stopped blocking others.
    pub(crate) fn remove_finished_writes(&mut self) -> bool {
        self.long_writes.remove_finished(self.now)
    }

    /// Ends a turn. The steps of the connections do not count for the transactions.
    pub(crate) const fn finish_turn(&mut self, connection_steps: usize) {
        self.txn_steps_end += connection_steps;
    }

    pub(crate) fn add_connection(&mut self, address: IpAddr) -> ConnectionShare {
        self.ready.add_connection(address)
    }

    pub(crate) fn remove_connection(&mut self, share: &ConnectionShare) {
        self.ready.remove_connection(share);
    }

    /// See [`FairQueue::pop`].
    pub(crate) fn next_connection(
        &mut self,
        dequeue: impl FnMut(ConnId, ConnSlot) -> Option<usize>,
    ) -> Option<ConnSlot> {
        self.ready.pop(dequeue)
    }

    /// See [`FairQueue::push`].
    #[inline]
    pub(crate) fn enqueue(
        &mut self,
        share: &mut ConnectionShare,
        conn: ConnId,
        slot: ConnSlot,
        delay: usize,
    ) {
        self.ready.push(share, conn, slot, delay);
    }

    pub(crate) fn charge(&mut self, share: &mut ConnectionShare, steps: usize) {
        self.ready.charge(share, steps);
    }

    pub(crate) fn has_txn_waiters(&self) -> bool {
        !self.waiting_for_txns.is_empty()
    }

    /// Takes the connections that wait for transactions, each with its position.
    pub(crate) fn take_txn_waiters(&mut self) -> BTreeMap<ConnId, usize> {
        core::mem::take(&mut self.waiting_for_txns)
    }

    /// Notes that a connection cannot continue.
    pub(crate) fn suspend(&mut self, conn: ConnId, reason: WaitReason) {
        match reason {
            WaitReason::OwnInput => {}
            WaitReason::Txns => {
                let position = self.waiting_for_txns.len();
                self.waiting_for_txns.entry(conn).or_insert(position);
            }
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
        let timer = self.waiting_for_time.first().map(|&(due, _)| due);
        let writes = self.long_writes.next_deadline();
        let writes = writes.filter(|_| !self.waiting_for_txns.is_empty());
        let due = timer.into_iter().chain(writes).min();
        due.map(|due| if due <= self.now { Duration::ZERO } else { due })
    }
}

/// Writes and transactions.
impl Scheduler {
    /// Lets a write begin, unless it has to wait for other writes or for backpressure.
    pub(crate) fn admit_write(
        &mut self,
        write: WriteEstimate,
        has_long_txn: bool,
    ) -> Result<(), WaitReason> {
        self.long_writes.on_requested(write);
        if has_long_txn || self.has_backpressure || self.long_writes.blocks(write) {
            return Err(WaitReason::Txns);
        }
        self.long_writes.on_admitted(write, self.now);
        Ok(())
    }

    pub(crate) fn on_write_answered(&mut self, session: SessionId, answer_number: u64) {
        self.long_writes
            .on_answered(session, answer_number, self.now);
    }

    pub(crate) const fn has_backpressure(&self) -> bool {
        self.has_backpressure
    }

    pub(crate) fn set_backpressure(&mut self, has_backpressure: bool) {
        self.has_backpressure = has_backpressure;
    }

    pub(crate) const fn txn_steps_end(&self) -> usize {
        self.txn_steps_end
    }

    /// Requests a tick for a role that has stopped in the middle of its work.
    pub(crate) const fn pause_role(&mut self) {
        self.is_role_paused = true;
    }

    pub(crate) fn postpone(&mut self, input: Input) {
        self.postponed_inputs.push_back(input);
    }

    /// Postpones the rest of the current input, in front of all later inputs.
    pub(crate) fn postpone_rest(&mut self, rest: Input) {
        self.postponed_inputs.push_front(rest);
    }

    pub(crate) fn has_postponed_inputs(&self) -> bool {
        !self.postponed_inputs.is_empty()
    }

    /// Takes the next input for the role. The tick comes last, so no session expires whose client
    /// sent something in time.
    pub(crate) fn next_input(&mut self, is_tick_due: bool) -> Option<Input> {
        self.postponed_inputs.pop_front().or_else(|| {
            let was_paused = core::mem::take(&mut self.is_role_paused);
            (is_tick_due || was_paused).then_some(Input::Tick)
        })
    }
}

/// See [`Scheduler::chunk_steps`].
pub(crate) const fn chunk_steps(turn_steps: usize) -> usize {
    turn_steps.div_ceil(4)
}
