//! The value that the handler of a job queue gets.

use std::ops::Deref;
use std::time::Duration;

use super::{JobId, JobMeta};
use crate::guard::term::Term;

/// One attempt of a job. It dereferences to the [`Term`] of its claim. Each attempt of a job has a
/// higher fencing token than the earlier ones. Once the next attempt has begun, this attempt can no
/// longer [commit](Term::commit).
///
/// ```
/// # use zk_recipes::{Job, JobError};
/// async fn send_mail(job: Job<String>) -> Result<(), JobError> {
///     println!("attempt {} to reach {}", job.attempt(), job.args());
///     Ok(())
/// }
/// ```
#[derive(Debug)]
pub struct Job<T> {
    pub(super) term: Term,
    pub(super) id: JobId,
    pub(super) args: T,
    pub(super) meta: JobMeta,
    pub(super) attempt: u32,
}

impl<T> Job<T> {
    /// The id of the job. All its attempts have the same one, so it can serve as an idempotency
    /// key.
    #[must_use]
    pub const fn id(&self) -> JobId {
        self.id
    }

    /// The arguments with which the job was added.
    #[must_use]
    pub const fn args(&self) -> &T {
        &self.args
    }

    /// The texts that the producer has [added](crate::JobQueue::with_meta) to the job.
    #[must_use]
    pub const fn meta(&self) -> &JobMeta {
        &self.meta
    }

    /// Returns the arguments. The claim lasts until the handler returns.
    #[must_use]
    pub fn into_args(self) -> T {
        self.args
    }

    /// The number of this attempt in the whole fleet, from 1. It grows only after a failed attempt,
    /// and not after a snooze or a shutdown.
    #[must_use]
    pub const fn attempt(&self) -> u32 {
        self.attempt
    }

    /// Lets this attempt run for another `time`, starting now. This never brings the timeout
    /// forward, and has no effect without a [`timeout`](super::JobQueueOptions::timeout).
    pub fn extend(&self, time: Duration) {
        self.term.extend_time_limit(time);
    }
}

impl<T> Deref for Job<T> {
    type Target = Term;

    fn deref(&self) -> &Term {
        &self.term
    }
}
