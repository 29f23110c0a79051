//! The error of a handler.

use std::fmt;
use std::time::Duration;

use zk_client::__private::Escaped;

use crate::error::BoxError;

/// Why the handler of a recipe's `run` has failed, and whether its work is retried.
///
/// [The guide](crate::guide::handlers) shows how to write a handler.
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
///
/// # Results of a handler
/// Each call of a handler is a task of its own, in a tracing span. The recipe logs an error or a
/// panic, and then continues as follows.
///
/// | The handler | A job or a scheduled run |
/// |---|---|
/// | returns `Ok` | is finished |
/// | fails or panics | is retried after a backoff, up to its last attempt |
/// | returns [`retry_after`](Self::retry_after) | is retried after that delay instead |
/// | returns [`snooze`](Self::snooze) | is retried after that delay, and has not failed |
///
/// | The handler | A leader |
/// |---|---|
/// | returns `Ok` | campaigns again behind the others, from 1 s after its term began |
/// | fails or panics | lets the next candidate lead, and campaigns again after a backoff |
/// | returns `retry_after` or `snooze` | campaigns again after that delay |
///
/// | The handler | A partition or a task |
/// |---|---|
/// | returns `Ok` | restarts after a backoff |
/// | fails or panics | restarts after a backoff, and moves to another member after three failures |
/// | returns `retry_after` | also waits for that delay, unless it is rebalanced |
/// | returns `snooze` | waits in the same way, and has not failed |
///
/// [`Config::run`](crate::Config::run) has its own table.
///
/// The backoff of leaders, partitions and tasks grows from 50 ms to 10 s. A leader waits at least
/// for its [`cooldown`](crate::election::ElectionOptions::cooldown), if it has one. A partition or
/// a task forgets its failures when its handler has run for a minute.
///
/// # How a handler is stopped
/// The recipe holds the work until the handler's task has ended, even if the handler drops its
/// guard. If the guard is lost, for example in a long outage, the recipe drops the handler at its
/// current `await`. That happens before another process can have the work.
///
/// A shutdown or a rebalance is a planned end. [`stopping`](crate::Term::stopping) then returns,
/// and the handler has the recipe's `shutdown_grace` to finish before it is dropped. It keeps its
/// work during the grace, but a loss still drops it at once. An error after `stopping` does not
/// count as a failed attempt, even if it is [`permanent`](Self::permanent). Without a connection,
/// `run` returns 3 s after the grace.
///
/// A handler that blocks its thread cannot be dropped. A handover and a shutdown wait for it,
/// unless the `timeout` of a job queue or a scheduled job ends the attempt.
///
/// `run` itself continues after outages and expired sessions. It fails for an invalid argument or a
/// closed client. Each member of a partitioner or a pool needs its own id: if a newer process uses
/// the same id, the older `run` stops its handlers as for a shutdown, and returns an error.
// It does not implement `std::error::Error`, because the conversion would then overlap with itself.
#[derive(Debug)]
pub struct JobError {
    cause: BoxError,
    pub(crate) advice: RetryAdvice,
}

/// When a failed job should be retried.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RetryAdvice {
    AfterBackoff,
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
            Self::AfterBackoff | Self::Never => None,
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

    /// Runs the job again after `delay`, without counting this call towards `max_attempts`. Return
    /// it if the job waits for something of its own, such as an export that is not finished yet. A
    /// job can snooze any number of times. In a queue, each snooze costs about five writes, so
    /// [wait for a permit](crate::guide::jobs#limit-calls-across-the-fleet) instead of snoozing a
    /// whole backlog.
    #[must_use]
    pub fn snooze(delay: Duration) -> Self {
        Self {
            cause: "the handler has snoozed the job".into(),
            advice: RetryAdvice::Snooze(delay),
        }
    }

    /// A failure that no retry can fix. The job of a queue becomes a dead letter at once. The run
    /// of a [`CronJob`](crate::CronJob) counts as failed. The work of a leader, a partition or a
    /// task has no last attempt, so it is retried as after any other error.
    pub fn permanent(cause: impl Into<BoxError>) -> Self {
        Self {
            cause: cause.into(),
            advice: RetryAdvice::Never,
        }
    }

    /// The cause and its sources, as a recipe stores them.
    pub(crate) fn message(&self) -> String {
        let sources = std::iter::successors(self.cause.source(), |error| error.source());
        let mut texts = vec![self.cause.to_string()];
        texts.extend(sources.map(ToString::to_string));
        texts.join(": ")
    }

    pub(crate) const fn is_snooze(&self) -> bool {
        matches!(self.advice, RetryAdvice::Snooze(_))
    }
}

impl<E: Into<BoxError>> From<E> for JobError {
    fn from(cause: E) -> Self {
        Self {
            cause: cause.into(),
            advice: RetryAdvice::AfterBackoff,
        }
    }
}

/// Shows the cause and its sources in one line. Control characters are escaped, because the cause
/// can quote a job, which must not forge a line of the log.
impl fmt::Display for JobError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Escaped(self.message()).fmt(f)
    }
}
