//! Slows a worker down while its jobs fail and those of other workers succeed.
//!
//! A broken host that fails each job at once is always free, so it would take most of a backlog.
//! But most failures hit all workers alike, as in an outage of a database or a series of poison
//! jobs, and slowing down would then only delay the good jobs. So a worker slows down only if other
//! workers succeed meanwhile. The version of the znode `done` counts the successes of all workers.

use std::sync::atomic::{AtomicI32, Ordering::Relaxed};
use std::time::{Duration, SystemTime};

use futures::future::try_join;
use zk_client::Stat;

use super::store::{JobStore, read_clock};
use crate::error::Result;
use crate::layout::JobDirectory;
use crate::support::attempts::RetryExt;
use crate::support::clock::from_unix_ms;

/// After a failure, a slot stays empty this long for each job that the others have finished since
/// this worker's last success.
const BACKOFF_PER_SUCCESS: Duration = Duration::from_millis(10);

/// The longest time for which a slot stays empty. If no worker has finished a job for this time,
/// the others are probably failing too, and this worker does not slow down.
const BACKOFF_MAX: Duration = Duration::from_secs(2);

/// The version of `done` at the last success of one worker.
#[derive(Debug)]
pub(super) struct LastSuccess(AtomicI32);

impl LastSuccess {
    pub(super) const fn new(done: &Stat) -> Self {
        Self(AtomicI32::new(done.version))
    }

    pub(super) fn record(&self, done: &Stat) {
        self.0.store(done.version, Relaxed);
    }

    /// How long the slot of a failed job should stay empty.
    pub(super) async fn read_backoff(&self, store: &JobStore) -> Result<Duration> {
        let zk = store.zk.retrying();
        let read_done = async { Ok(zk.exists(store.path_of(JobDirectory::Done)).await?) };
        let (now, done) = try_join(read_clock(&zk), read_done).await?;
        Ok(done.map_or(Duration::ZERO, |done| self.backoff_at(now, &done)))
    }

    fn backoff_at(&self, now: SystemTime, done: &Stat) -> Duration {
        if from_unix_ms(done.mtime) + BACKOFF_MAX <= now {
            return Duration::ZERO;
        }
        let successes = done.version.wrapping_sub(self.0.load(Relaxed));
        let successes = u32::try_from(successes).unwrap_or(0);
        (BACKOFF_PER_SUCCESS * successes).min(BACKOFF_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_backs_off_only_for_recent_successes_of_others() {
        for (own_version, version, age_ms, backoff_ms) in [
            (5, 5, 0, 0),
            (5, 8, 0, 30),
            (5, 5000, 1999, 2000),
            (5, 5000, 2000, 0),
            (i32::MAX, i32::MIN, 0, 10),
            (5, 1, 0, 0),
        ] {
            let done = Stat {
                version,
                ..Stat::default()
            };
            let backoff = LastSuccess(own_version.into()).backoff_at(from_unix_ms(age_ms), &done);
            assert_eq!(
                backoff,
                Duration::from_millis(backoff_ms),
                "{version} after {own_version}"
            );
        }
    }
}
