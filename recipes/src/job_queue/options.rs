//! The options of a job queue, and the backoff that follows from them.

use std::ops::RangeInclusive;
use std::time::Duration;

use tokio::sync::Semaphore;

use crate::error::Result;
use crate::handler::SHUTDOWN_GRACE_DEFAULT;
use crate::support::arguments::{check_duration, invalid_argument};
use crate::support::attempts::exponential_backoff;
use crate::support::options::options;

options! {
    /// Options of a [`JobQueue`](crate::JobQueue). Only producers use `max_jobs`, and only workers
    /// use the others. With the defaults, a job outlasts an outage of 12 hours. A value of zero,
    /// except for `shutdown_grace`, makes each operation fail with
    /// [`Error::InvalidArgument`](crate::Error::InvalidArgument).
    pub(super) JobQueueOptions {
        /// Sets how many jobs this worker runs at a time. Default: 10.
        concurrency(usize): usize = 10;
        /// Sets after how many failed attempts a job becomes a dead letter. Default: 35.
        max_attempts(u32): u32 = 35;
        /// Sets the base of the exponential backoff. The first retry comes after a random delay
        /// between this time and twice this time, and both bounds double with each further failure.
        /// Default: `1s`.
        backoff(Duration): Duration = Duration::from_secs(1), as "humantime_serde";
        /// Sets the longest delay before a retry. Once the backoff has reached it, each delay is a
        /// random time between half of this value and this value. Default: `1h`.
        max_backoff(Duration): Duration = Duration::from_hours(1), as "humantime_serde";
        /// Sets the time after which an attempt is stopped and counts as failed, unless its handler
        /// [extends](crate::Job::extend) it. Default: no limit.
        timeout(Duration): Option<Duration> = None, as "humantime_serde";
        /// Sets the number of ready, running and delayed jobs at which producers wait. Producers
        /// that count the jobs at the same time can exceed it by one call each. So can a job that
        /// changes its state during the count, and each `put_in_txn`. Default: no limit.
        max_jobs(u32): Option<u32> = None;
        /// Sets how many dead letters the queue keeps. When there are a tenth more, a worker
        /// deletes the oldest ones down to this number, and logs their ids. The queue can have more
        /// while jobs die faster than that. Default: no limit, so no job is ever deleted.
        max_dead_letters(u32): Option<u32> = None;
        /// Sets how long running jobs may continue after a shutdown has begun. Default: `10s`.
        shutdown_grace(Duration): Duration = SHUTDOWN_GRACE_DEFAULT, as "humantime_serde";
    }
}

impl JobQueueOptions {
    pub(super) fn check(&self) -> Result<()> {
        let counts = [
            ("concurrency", self.concurrency == 0),
            ("max_attempts", self.max_attempts == 0),
            ("max_jobs", self.max_jobs == Some(0)),
            ("max_dead_letters", self.max_dead_letters == Some(0)),
        ];
        if let Some((name, _)) = counts.into_iter().find(|(_, is_zero)| *is_zero) {
            return Err(invalid_argument(name, 0, "more than zero"));
        }
        check_duration("backoff", self.backoff)?;
        check_duration("max_backoff", self.max_backoff)?;
        self.timeout
            .map_or(Ok(()), |timeout| check_duration("timeout", timeout))
    }

    /// The `concurrency`, with room for further permits in a semaphore.
    pub(super) fn slot_count(&self) -> usize {
        self.concurrency.min(Semaphore::MAX_PERMITS / 2)
    }

    /// The possible delays after this many failed attempts, from 1. This is "equal jitter" in
    /// Marc Brooker, "Exponential Backoff And Jitter" (2015).
    pub(super) fn backoff_range(&self, failures: u32) -> RangeInclusive<Duration> {
        let longest =
            exponential_backoff(self.backoff, failures, self.max_backoff).min(self.max_backoff);
        longest / 2..=longest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn the_backoff_doubles_from_a_second_to_an_hour() {
        let options = JobQueueOptions::default();
        assert_eq!(options.backoff_range(1), SECOND..=2 * SECOND);
        assert_eq!(options.backoff_range(3), 4 * SECOND..=8 * SECOND);
        assert_eq!(
            options.backoff_range(u32::MAX),
            1800 * SECOND..=3600 * SECOND
        );
    }

    #[test]
    fn the_default_attempts_outlast_twelve_hours_with_any_jitter() {
        let options = JobQueueOptions::default();
        let shortest =
            (1..options.max_attempts).map(|failures| *options.backoff_range(failures).start());
        assert!(shortest.sum::<Duration>() >= 12 * 3600 * SECOND);
    }
}
