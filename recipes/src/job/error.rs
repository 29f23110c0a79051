//! The error of a handler.

use std::fmt;
use std::time::Duration;

use crate::error::BoxError;

/// Why the handler of a recipe's `run` has failed, and whether its work is tried again.
///
/// `?` converts any error or text into a `JobError`. The work is then retried after its backoff.
///
/// ```
/// # use {std::time::Duration, zk_recipes::JobError};
/// fn check_reply(status: &str) -> Result<(), JobError> {
///     match status.parse()? {
///         200_u16 => Ok(()),
///         400 => Err(JobError::permanent("the address does not exist")),
///         429 => Err(JobError::retry_after(Duration::from_secs(30), "too many requests")),
///         status => Err(format!("the status is {status}").into()),
///     }
/// }
/// # assert_eq!(check_reply("500").unwrap_err().to_string(), "the status is 500");
/// ```
// It does not implement `std::error::Error`, because the conversion would then overlap with itself.
#[derive(Debug)]
pub struct JobError {
    cause: BoxError,
    pub(crate) advice: RetryAdvice,
}

/// When a failed job should be tried again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RetryAdvice {
    AfterUsualPause,
    After(Duration),
    Never,
    /// After this delay, and the attempt does not count.
    Snooze(Duration),
}

impl RetryAdvice {
    /// The delay that the handler has asked for.
    pub(crate) const fn delay(self) -> Option<Duration> {
        match self {
            Self::After(delay) | Self::Snooze(delay) => Some(delay),
            Self::AfterUsualPause | Self::Never => None,
        }
    }
}

impl JobError {
    /// A failure after which the job waits for `delay` instead of its backoff. It still counts
    /// as an attempt.
    pub fn retry_after(delay: Duration, cause: impl Into<BoxError>) -> Self {
        Self {
            cause: cause.into(),
            advice: RetryAdvice::After(delay),
        }
    }

    /// Runs the job again after `delay`, and uses no attempt. Return it if the job cannot begin
    /// yet, for example while a [`Semaphore`](crate::Semaphore) has no free permit. A job can
    /// snooze any number of times.
    #[must_use]
    pub fn snooze(delay: Duration) -> Self {
        Self {
            cause: "the handler has snoozed the job".into(),
            advice: RetryAdvice::Snooze(delay),
        }
    }

    /// A failure that no later attempt can avoid. The job of a queue becomes a dead letter at once.
    /// The run of a [`CronJob`](crate::CronJob) counts as failed. The work of a leader, a partition
    /// or a task has no last attempt, so it is retried as after any other error.
    pub fn permanent(cause: impl Into<BoxError>) -> Self {
        Self {
            cause: cause.into(),
            advice: RetryAdvice::Never,
        }
    }

    pub(crate) const fn is_snooze(&self) -> bool {
        matches!(self.advice, RetryAdvice::Snooze(_))
    }
}

impl<E: Into<BoxError>> From<E> for JobError {
    fn from(cause: E) -> Self {
        Self {
            cause: cause.into(),
            advice: RetryAdvice::AfterUsualPause,
        }
    }
}

/// Shows the cause and its sources.
impl fmt::Display for JobError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.cause)?;
        for source in std::iter::successors(self.cause.source(), |error| error.source()) {
            write!(f, ": {source}")?;
        }
        Ok(())
    }
}
