//! How many jobs a worker claims before it has slots for them.
//!
//! A claim and its read take longer than a short job. So a worker that waited for a free slot
//! before each claim would be idle most of the time. But no other worker can run a claimed job. So
//! a worker claims ahead only as many jobs as it is likely to begin within 20 ms. It releases those
//! that have no slot after 100 ms.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// How long a job that was claimed ahead waits for a slot.
pub(super) const CLAIM_AHEAD_TIMEOUT: Duration = Duration::from_millis(100);

/// A worker claims ahead half as many jobs as it has started and finished within this time.
const RECENT_TIME: Duration = Duration::from_millis(40);

/// The server must skip each claimed job when it searches for the next ones.
const CLAIMS_AHEAD_MAX: usize = 256;

/// The pace of one worker.
#[derive(Debug)]
pub(super) struct ClaimAhead {
    count_max: usize,
    /// When the worker has started the last jobs that it has finished.
    start_times: Mutex<VecDeque<Instant>>,
}

impl ClaimAhead {
    pub(super) fn new(concurrency: usize) -> Self {
        Self {
            // One batch waits for its slots while the next one is claimed.
            count_max: concurrency.saturating_mul(2).min(CLAIMS_AHEAD_MAX),
            start_times: Mutex::default(),
        }
    }

    pub(super) const fn count_max(&self) -> usize {
        self.count_max
    }

    /// Records done jobs after the write of their finish has ended.
    pub(super) fn on_finished(&self, start_times: impl Iterator<Item = Instant>) {
        let mut times = self.start_times();
        times.extend(start_times);
        let excess = times.len().saturating_sub(2 * self.count_max);
        times.drain(..excess);
    }

    /// The number of claims that the worker may have beyond its `concurrency`.
    pub(super) fn count_at(&self, now: Instant) -> usize {
        let is_recent = |started_at: &&Instant| now < **started_at + RECENT_TIME;
        self.start_times().iter().filter(is_recent).count() / 2
    }

    fn start_times(&self) -> MutexGuard<'_, VecDeque<Instant>> {
        let times = self.start_times.lock();
        times.unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::iter::repeat_n;

    use super::*;
    use crate::support::clock::now;

    #[test]
    fn only_jobs_that_have_started_recently_allow_claims_ahead() {
        for (concurrency, finished, age_ms, expected) in [
            (10, 1, 0, 0),
            (10, 8, 39, 4),
            (10, 8, 40, 0),
            (10, 5000, 0, 20),
            (usize::MAX, 5000, 0, CLAIMS_AHEAD_MAX),
        ] {
            let started_at = now();
            let claim_ahead = ClaimAhead::new(concurrency);
            claim_ahead.on_finished(repeat_n(started_at, finished));
            let count = claim_ahead.count_at(started_at + Duration::from_millis(age_ms));
            assert_eq!(count, expected, "{finished} jobs, {age_ms} ms ago");
        }
    }
}
