//! Measures the phases of an iteration.
//!
//! ```text
//! iteration:  storage, other servers, timer ──> requests of clients ──> send out the effects
//! ```
//!
//! Apache's server times each request in each of its processors. The core has no clock and handles
//! many requests at once, so the loop reads the clock once after each phase. The duration of a
//! phase counts for each kind of work that the phase did.
//!
//! Durations are differences of whole milliseconds, as in Apache's server. Most are zero, but their
//! sum approaches the real time.

use std::mem::take;
use std::sync::atomic::Ordering::Relaxed;

use zk_proto::Zxid;
use zk_server_core::ChangeCounts;

use crate::stats::PhaseStats;

/// The work of one phase, as its effects show it.
#[derive(Default, Clone, Copy)]
pub(super) struct PhaseWork {
    /// Whether the core has handled an input.
    pub(super) has_input: bool,
    /// Whether this server has made a transaction, and whether one of them closes a session.
    pub(super) has_prepared: bool,
    pub(super) has_closed_session: bool,
    pub(super) has_read: bool,
    /// The writes of this server's clients that the core has answered.
    pub(super) writes: u64,
}

/// The state of the core after a phase.
#[derive(Clone, Copy)]
pub(super) struct CoreAfterPhase {
    /// The last applied transaction. `None` while the server does not serve, because it then
    /// catches up with old transactions.
    pub(super) applied_zxid: Option<Zxid>,
    pub(super) has_long_txn: bool,
    /// Whether this server is a follower with observers.
    pub(super) has_observers: bool,
}

/// The times of the current iteration, in ms since the server's start, and its work so far.
#[derive(Default)]
pub(super) struct PhaseTimer {
    iteration_began_ms: u64,
    phase_began_ms: u64,
    /// The time that earlier phases have spent on a long transaction that is not complete yet.
    long_txn_ms: u64,
    last_applied: Option<Zxid>,
    has_prepared: bool,
    txns_applied: u64,
    writes: u64,
    changes: ChangeCounts,
}

impl PhaseTimer {
    pub(super) const fn begin_iteration(&mut self, now_ms: u64) {
        self.iteration_began_ms = now_ms;
        self.phase_began_ms = now_ms;
    }

    /// Records a phase in which the core has handled inputs.
    pub(super) fn finish_phase(
        &mut self,
        now_ms: u64,
        work: PhaseWork,
        core: CoreAfterPhase,
        stats: &PhaseStats,
    ) {
        let phase_ms = now_ms.saturating_sub(self.phase_began_ms);
        self.phase_began_ms = now_ms;
        let applied = match (self.last_applied, core.applied_zxid) {
            (Some(before), Some(after)) => txns_between(before, after),
            _ => 0,
        };
        self.last_applied = core.applied_zxid;
        self.has_prepared |= work.has_prepared;
        self.txns_applied += applied;
        self.writes += work.writes;
        if work.has_read {
            stats.read_time.add(phase_ms);
        }
        if !work.has_prepared && applied == 0 {
            if !core.has_long_txn {
                self.long_txn_ms = 0;
            } else if !work.has_read {
                self.long_txn_ms += phase_ms;
            }
            return;
        }
        let txn_ms = phase_ms + take(&mut self.long_txn_ms);
        for (is_done, durations) in [
            (work.has_prepared, &stats.prepare_time),
            (work.has_closed_session, &stats.close_session_time),
            (applied > 0, &stats.apply_time),
            (applied > 0 && core.has_observers, &stats.inform_time),
        ] {
            if is_done {
                durations.add(txn_ms);
            }
        }
    }

    /// Records the iteration after its effects are sent out.
    pub(super) fn finish_iteration(&mut self, now_ms: u64, stats: &PhaseStats) {
        let iteration_ms = now_ms.saturating_sub(self.iteration_began_ms);
        stats.iteration_time.add(iteration_ms);
        if take(&mut self.has_prepared) {
            stats
                .propose_time
                .add(now_ms.saturating_sub(self.phase_began_ms));
        }
        let applied = take(&mut self.txns_applied);
        // Some replies to writes have no transaction, such as the end of a local session.
        let local = take(&mut self.writes).min(applied);
        for (count, durations) in [
            (local, &stats.local_write_time),
            (applied - local, &stats.remote_write_time),
        ] {
            if count > 0 {
                durations.add_many(iteration_ms, count);
            }
        }
    }

    /// Adds the changes since the last call. When a role ends, the core drops its outstanding
    /// changes, and `counts` is `None` until the server leads again.
    pub(super) fn record_change_counts(
        &mut self,
        counts: Option<ChangeCounts>,
        stats: &PhaseStats,
    ) {
        let counts = counts.unwrap_or_default();
        let before = std::mem::replace(&mut self.changes, counts);
        if counts != before {
            let queued = counts.prepared.saturating_sub(before.prepared);
            let removed = (before.outstanding + queued).saturating_sub(counts.outstanding);
            stats.changes_queued.fetch_add(queued, Relaxed);
            stats.changes_removed.fetch_add(removed, Relaxed);
        }
    }
}

/// The number of transactions after `before` up to `after`. Each epoch counts from 1.
fn txns_between(before: Zxid, after: Zxid) -> u64 {
    let is_same_epoch = before.epoch() == after.epoch();
    let first = if is_same_epoch { before.counter() } else { 0 };
    after.counter().saturating_sub(first).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stats::Distribution;

    fn core_after_phase(zxid: i64, has_long_txn: bool) -> CoreAfterPhase {
        CoreAfterPhase {
            applied_zxid: Some(Zxid(zxid)),
            has_long_txn,
            has_observers: false,
        }
    }

    fn count_and_sum(of: &Distribution) -> (u64, u64) {
        (of.totals().count, of.totals().sum)
    }

    #[test]
    fn each_phase_counts_for_the_work_that_it_did() {
        let (stats, mut timer) = (PhaseStats::default(), PhaseTimer::default());
        let (mut applying, mut preparing) = (PhaseWork::default(), PhaseWork::default());
        (applying.writes, preparing.has_prepared) = (1, true);
        timer.finish_phase(0, PhaseWork::default(), core_after_phase(5, false), &stats);
        timer.begin_iteration(100);
        timer.finish_phase(101, applying, core_after_phase(8, false), &stats);
        timer.finish_phase(103, preparing, core_after_phase(8, false), &stats);
        timer.finish_iteration(107, &stats);
        let phases = [
            &stats.apply_time,
            &stats.prepare_time,
            &stats.propose_time,
            &stats.iteration_time,
        ];
        assert_eq!(phases.map(count_and_sum), [(1, 1), (1, 2), (1, 4), (1, 7)]);
        let writes = [&stats.local_write_time, &stats.remote_write_time];
        assert_eq!(writes.map(count_and_sum), [(1, 7), (2, 14)]);
        let unused = [
            &stats.read_time,
            &stats.close_session_time,
            &stats.inform_time,
        ];
        assert_eq!(unused.map(count_and_sum), [(0, 0); 3]);
    }

    #[test]
    fn the_chunks_of_a_long_transaction_count_as_one_phase() {
        let (stats, mut timer) = (PhaseStats::default(), PhaseTimer::default());
        for (began_ms, core) in [
            (10, core_after_phase(5, true)),
            (20, core_after_phase(6, false)),
        ] {
            timer.begin_iteration(began_ms);
            timer.finish_phase(began_ms + 2, PhaseWork::default(), core, &stats);
        }
        assert_eq!(count_and_sum(&stats.apply_time), (1, 4));
    }

    #[test]
    fn the_end_of_a_role_removes_its_outstanding_changes() {
        let (stats, mut timer) = (PhaseStats::default(), PhaseTimer::default());
        let mut count = |counts: Option<(u64, u64)>| {
            let counts = counts.map(|(prepared, outstanding)| ChangeCounts {
                prepared,
                outstanding,
            });
            timer.record_change_counts(counts, &stats);
            [&stats.changes_queued, &stats.changes_removed].map(|counter| counter.load(Relaxed))
        };
        assert_eq!(count(Some((5, 2))), [5, 3]);
        assert_eq!(count(None), [5, 5]);
        assert_eq!(count(Some((1, 1))), [6, 5]);
    }
}
