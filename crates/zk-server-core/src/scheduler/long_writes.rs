//! Limits the long writes that this server's clients have outstanding.
//!
//! All writes have one order, so a short write waits for every long write before it. Therefore a
//! long write begins only after the earlier ones are answered, and short writes pass it.
//!
//! A client that waits for each reply would still get only one short write between two long ones.
//! So a long write that has delayed a short one blocks for another quarter of its duration.

use alloc::vec::Vec;
use core::time::Duration;

use zk_proto::SessionId;

/// A write blocks for at most this time for each step, which is several times the core's work on
/// it. After that the write waits for a disk, and further writes can share the next sync.
const BLOCKING_TIME_PER_STEP: Duration = Duration::from_nanos(250);

#[derive(Debug, Default)]
pub(crate) struct LongWriteThrottle {
    /// There are only a few, because each has many steps.
    writes: Vec<LongWrite>,
}

#[derive(Debug)]
struct LongWrite {
    session: SessionId,
    /// The session's count of answers after the answer to this write.
    answer_number: u64,
    steps: usize,
    started_at: Duration,
    blocks_until: Duration,
    delays_others: bool,
}

impl LongWriteThrottle {
    /// The steps of the writes that block.
    pub(crate) fn steps(&self) -> usize {
        self.writes.iter().map(|write| write.steps).sum()
    }

    pub(crate) fn add(
        &mut self,
        session: SessionId,
        answer_number: u64,
        steps: usize,
        now: Duration,
    ) {
        let blocks_for = BLOCKING_TIME_PER_STEP * u32::try_from(steps).unwrap_or(u32::MAX);
        self.writes.push(LongWrite {
            session,
            answer_number,
            steps,
            started_at: now,
            blocks_until: now + blocks_for,
            delays_others: false,
        });
    }

    pub(crate) fn on_short_write(&mut self, session: SessionId) {
        for write in &mut self.writes {
            write.delays_others |= write.session != session;
        }
    }

    /// Notes the answer to a write of any length.
    pub(crate) fn on_answered(&mut self, session: SessionId, number: u64, now: Duration) {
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
    pub(crate) fn next_deadline(&self) -> Option<Duration> {
        self.writes.iter().map(|write| write.blocks_until).min()
    }

    /// Removes the writes that no longer block. Returns whether there were any.
    pub(crate) fn remove_finished(&mut self, now: Duration) -> bool {
        let count = self.writes.len();
        self.writes.retain(|write| now < write.blocks_until);
        self.writes.len() < count
    }
}
