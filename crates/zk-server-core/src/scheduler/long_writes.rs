//! Limits the long writes that this server's clients have outstanding.
//!
//! All writes have one order, so a short write waits for every long write before it. Therefore a
//! long write begins only after the earlier ones are answered, and short writes pass it.
//!
//! A client that waits for each reply would still get only one short write between two long ones.
//! So a long write that has delayed a short one blocks for another quarter of its duration.
//!
//! A learner can only estimate a search, and a client can keep that estimate small. So each search
//! that a learner forwards counts as a long write, and only a few are outstanding.

use alloc::vec::Vec;
use core::time::Duration;

use zk_proto::SessionId;

use super::cost::SEARCH_STEPS_MAX;

/// This many of the shortest long writes can be outstanding together.
const WRITES_MAX: usize = 8;

/// A write blocks for at most this time for each step, which is several times the core's work on
/// it. After that the write waits for a disk, and further writes can share the next sync.
const BLOCKING_TIME_PER_STEP: Duration = Duration::from_nanos(250);

/// A write that is about to begin.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WriteEstimate {
    pub(crate) session: SessionId,
    /// The session's count of answers after the answer to this write.
    pub(crate) answer_number: u64,
    pub(crate) steps: usize,
    pub(crate) is_forwarded_search: bool,
}

#[derive(Debug)]
pub(super) struct LongWriteThrottle {
    /// A write with more steps is a long one.
    short_steps_max: usize,
    /// There are only a few, because each has many steps.
    writes: Vec<LongWrite>,
}

#[derive(Debug)]
struct LongWrite {
    session: SessionId,
    answer_number: u64,
    steps: usize,
    started_at: Duration,
    blocks_until: Duration,
    delays_others: bool,
}

impl LongWriteThrottle {
    pub(super) const fn new(short_steps_max: usize) -> Self {
        Self {
            short_steps_max,
            writes: Vec::new(),
        }
    }

    const fn is_long(&self, write: WriteEstimate) -> bool {
        write.is_forwarded_search || write.steps > self.short_steps_max
    }

    /// Whether the write has to wait for earlier long writes.
    pub(super) fn blocks(&self, write: WriteEstimate) -> bool {
        let steps = self.writes.iter().map(|earlier| earlier.steps);
        self.is_long(write) && steps.sum::<usize>() / WRITES_MAX >= self.short_steps_max
    }

    /// Notes that a client has a write of any length, even if that write has to wait.
    pub(super) fn on_requested(&mut self, write: WriteEstimate) {
        if !self.is_long(write) {
            for earlier in &mut self.writes {
                earlier.delays_others |= earlier.session != write.session;
            }
        }
    }

    /// Notes that a write of any length begins.
    pub(super) fn on_admitted(&mut self, write: WriteEstimate, now: Duration) {
        if !self.is_long(write) {
            return;
        }
        let mut steps_max = write.steps;
        if write.is_forwarded_search {
            // The leader may first do the other searches of this server.
            steps_max += WRITES_MAX * SEARCH_STEPS_MAX;
        }
        let blocks_for = BLOCKING_TIME_PER_STEP * u32::try_from(steps_max).unwrap_or(u32::MAX);
        self.writes.push(LongWrite {
            session: write.session,
            answer_number: write.answer_number,
            steps: write.steps.max(self.short_steps_max),
            started_at: now,
            blocks_until: now + blocks_for,
            delays_others: false,
        });
    }

    /// Notes the answer to a write of any length.
    pub(super) fn on_answered(&mut self, session: SessionId, number: u64, now: Duration) {
        let is_it =
            |write: &&mut LongWrite| (write.session, write.answer_number) == (session, number);
        let Some(write) = self.writes.iter_mut().find(is_it) else {
            return;
        };
        let pause = now.saturating_sub(write.started_at) / 4;
        // A timer would round a pause below 1 ms up.
        let has_pause = write.delays_others && pause.as_millis() > 0;
        let end = if has_pause { now + pause } else { now };
        write.blocks_until = write.blocks_until.min(end);
    }

    /// When the next write stops blocking.
    pub(super) fn next_deadline(&self) -> Option<Duration> {
        self.writes.iter().map(|write| write.blocks_until).min()
    }

    /// Removes the writes that no longer block. Returns whether there were any.
    pub(super) fn remove_finished(&mut self, now: Duration) -> bool {
        let count = self.writes.len();
        self.writes.retain(|write| now < write.blocks_until);
        self.writes.len() < count
    }
}
