//! The state of a job, and the rules by which it changes. Each function gets the ensemble's time as
//! an argument, and sends no request.

use std::time::{Duration, SystemTime};

use humantime::format_rfc3339;
use serde::{Deserialize, Deserializer, Serialize};
use tracing::{info, warn};

use super::{CronOptions, Schedule};
use crate::handler::{JobError, RetryAdvice};
use crate::support::arguments::DURATION_MAX;
use crate::support::attempts::exponential_backoff;

const BACKOFF_MAX: Duration = Duration::from_hours(1);

/// A clock that has gone back by more than this was corrected, as in cron(8). After a shorter step,
/// the job waits, so that it repeats no time.
pub(super) const CLOCK_STEP_MAX: Duration = Duration::from_hours(3);

/// An instance's clock confirms the ensemble's if they differ by at most this.
const CONFIRMING_SKEW_MAX: Duration = Duration::from_mins(5);

/// Limits the size of the znode.
const ERROR_CHARS_MAX: usize = 500;

/// The state of a [`CronJob`](crate::CronJob). Its znode contains this as JSON, and
/// [`read`](Self::read) returns it. All times are those of the ensemble's clock.
///
/// ```
/// # use zk_recipes::cron::{CronStatus, RunResult};
/// fn has_failed(status: &CronStatus) -> bool {
///     status.last_run.as_ref().is_some_and(|run| run.result == RunResult::Failed)
/// }
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CronStatus {
    /// The schedule of the instance that was last elected, as [`Schedule`] displays it.
    pub schedule: String,
    /// The first scheduled time that has neither begun nor been skipped. It is in the past while no
    /// instance is free to run it.
    #[serde(default, with = "humantime_serde")]
    pub next_time: Option<SystemTime>,
    /// The run that has begun last.
    #[serde(default, deserialize_with = "read_last_run")]
    pub last_run: Option<LastRun>,
    /// When a run has last ended with success.
    #[serde(default, with = "humantime_serde")]
    pub last_success: Option<SystemTime>,
}

/// The latest attempt of the latest run, in a [`CronStatus`].
///
/// ```
/// # use zk_recipes::cron::LastRun;
/// fn describe(run: &LastRun) -> String {
///     format!("attempt {} on {}: {:?}", run.attempt, run.host, run.result)
/// }
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LastRun {
    /// The scheduled time of the run.
    #[serde(with = "humantime_serde")]
    pub scheduled_at: SystemTime,
    /// The instance that has made the attempt.
    pub host: String,
    /// The number of the attempt, from 1. It grows only after a failed attempt.
    pub attempt: u32,
    /// The state of the run.
    pub result: RunResult,
    /// For how long the handler has run, if the end of the attempt is known.
    #[serde(default, with = "humantime_serde")]
    pub duration: Option<Duration>,
    /// Why the attempt has failed, in at most 500 characters.
    pub error: Option<String>,
    /// When the next attempt is due, if the result is [`RunResult::Retrying`].
    #[serde(default, with = "humantime_serde")]
    pub retry_at: Option<SystemTime>,
    /// Whether the attempt has snoozed, or a shutdown has stopped it. The attempt has then not
    /// failed, so the retry has the same number.
    #[serde(default)]
    postponed: bool,
    /// The first format has no `postponed`. Its `attempt` counts each call of the handler, and this
    /// field counts the calls that were postponed. We write both fields, so that instances of each
    /// format continue a run with the right number of attempts.
    #[serde(default)]
    interruptions: u32,
}

/// Reads a run of any format.
fn read_last_run<'de, D: Deserializer<'de>>(json: D) -> Result<Option<LastRun>, D::Error> {
    let mut last_run = Option::<LastRun>::deserialize(json)?;
    if let Some(run) = &mut last_run
        && !run.postponed
        && run.interruptions > 0
    {
        let counted_attempts = run.attempt.saturating_sub(run.interruptions);
        run.attempt = counted_attempts.max(1);
        run.set_postponed(counted_attempts == 0);
    }
    Ok(last_run)
}

/// The state of a [`LastRun`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum RunResult {
    /// The attempt has begun. If its instance has died, the next elected instance changes this.
    Running,
    /// The run is complete.
    Succeeded,
    /// The attempt has failed or was interrupted, and another one will follow.
    Retrying,
    /// The attempt has failed, and no other one follows.
    Failed,
    /// A later release has recorded a result that this release does not know. The run is retried
    /// only if it has a [`retry_at`](LastRun::retry_at).
    #[serde(other)]
    Unknown,
}

/// An attempt that should begin now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct DueAttempt {
    pub(super) scheduled_at: SystemTime,
    pub(super) attempt: u32,
    /// Whether the run has begun before. After a snooze, the number does not show that.
    pub(super) is_retry: bool,
}

impl CronStatus {
    /// Brings the status up to `now`, for an elected instance that runs no attempt. If an attempt
    /// is due, the status then shows it as running on `host`.
    pub(super) fn advance(
        &mut self,
        schedule: &Schedule,
        options: &CronOptions,
        host: &str,
        now: SystemTime,
    ) -> Option<DueAttempt> {
        self.fail_abandoned_attempt(options, now);
        self.adopt_schedule(schedule, now);
        let due_time = self.take_due_time(schedule, options, now);
        let run = match due_time {
            Some(scheduled_at) => LastRun::begin(scheduled_at, host),
            None => self.last_run.as_ref()?.begin_due_retry(host, now)?,
        };
        let due = DueAttempt {
            scheduled_at: run.scheduled_at,
            attempt: run.attempt,
            is_retry: due_time.is_none(),
        };
        self.last_run = Some(run);
        Some(due)
    }

    /// Continues the schedule from the present if the ensemble's clock was far ahead. The ensemble
    /// alone cannot show whether its clock was wrong before the step or is wrong now. So the clock
    /// of this instance, which shows `own_now`, must agree.
    pub(super) fn follow_clock_correction(
        &mut self,
        schedule: &Schedule,
        now: SystemTime,
        own_now: SystemTime,
    ) {
        let earlier = now.min(own_now);
        let later = now.max(own_now);
        let horizon = later + CLOCK_STEP_MAX;
        let (Some(recorded), Some(expected)) = (self.next_time, schedule.next_after(horizon))
        else {
            return;
        };
        if recorded <= expected || earlier + CONFIRMING_SKEW_MAX < later {
            return;
        }
        warn!(
            recorded_time = %format_rfc3339(recorded),
            ensemble_time = %format_rfc3339(now),
            "the servers' clock was ahead, and is corrected; the schedule continues from now"
        );
        let last_time = self.last_run.as_ref().map(|run| run.scheduled_at);
        let last_time = last_time.filter(|time| *time <= horizon).unwrap_or(later);
        self.next_time = schedule.next_after(last_time.max(later));
        // A success in the future would silence the alert for a job that fails.
        self.last_success = self.last_success.map(|time| time.min(now));
    }

    /// The next time at which [`advance`](Self::advance) has something to do.
    pub(super) fn next_event_time(&self) -> Option<SystemTime> {
        let retry_at = self.last_run.as_ref().and_then(|run| run.retry_at);
        [self.next_time, retry_at].into_iter().flatten().min()
    }

    /// Records the success of the running attempt. Like the next two functions, this has no effect
    /// if the end of the attempt is recorded already.
    pub(super) fn succeed(&mut self, now: SystemTime, duration: Duration) {
        if let Some(run) = self.running_attempt() {
            run.duration = Some(duration);
            run.result = RunResult::Succeeded;
            self.last_success = Some(now);
        }
    }

    /// Records the failure of the running attempt.
    pub(super) fn fail(
        &mut self,
        now: SystemTime,
        duration: Option<Duration>,
        error: &JobError,
        options: &CronOptions,
    ) {
        if let Some(run) = self.running_attempt() {
            run.duration = duration;
            run.error = Some(error.message().chars().take(ERROR_CHARS_MAX).collect());
            run.set_postponed(error.is_snooze());
            let delay = run.delay_after_failure(error.advice, options);
            run.set_retry(delay.map(|delay| now + delay.min(DURATION_MAX)));
        }
    }

    /// Records that a shutdown has stopped the running attempt.
    pub(super) fn interrupt(&mut self, now: SystemTime, duration: Duration) {
        if let Some(run) = self.running_attempt() {
            run.duration = Some(duration);
            run.error = Some("a shutdown has interrupted the attempt".to_owned());
            run.set_postponed(true);
            run.set_retry(Some(now));
        }
    }

    fn running_attempt(&mut self) -> Option<&mut LastRun> {
        let run = self.last_run.as_mut()?;
        (run.result == RunResult::Running).then_some(run)
    }

    /// Records a failure for an attempt that an earlier leader has left running. The retry needs no
    /// backoff, because the election has already taken time.
    fn fail_abandoned_attempt(&mut self, options: &CronOptions, now: SystemTime) {
        let Some(LastRun { host, attempt, .. }) = self.running_attempt() else {
            return;
        };
        let cause = "the instance has died or has lost its guard";
        warn!(host, attempt, "an attempt has no result: {cause}");
        let error = JobError::retry_after(Duration::ZERO, cause);
        self.fail(now, None, &error, options);
    }

    /// Switches to `schedule` if the status has another one. The next time is then the first one
    /// that is later than both `now` and the last run.
    fn adopt_schedule(&mut self, schedule: &Schedule, now: SystemTime) {
        let text = schedule.to_string();
        if self.schedule == text {
            return;
        }
        info!(schedule = text, "the job has a new schedule");
        if let Some(time) = self.next_time.filter(|time| *time <= now) {
            let from = format_rfc3339(time);
            warn!(%from, "skipping the due times of the old schedule");
        }
        let last_time = self.last_run.as_ref().map_or(now, |run| run.scheduled_at);
        self.next_time = schedule.next_after(last_time.max(now));
        self.schedule = text;
    }

    /// Moves `next_time` beyond `now`. Returns the last time that was due, unless it is too old.
    fn take_due_time(
        &mut self,
        schedule: &Schedule,
        options: &CronOptions,
        now: SystemTime,
    ) -> Option<SystemTime> {
        let first = self.next_time.filter(|time| *time <= now)?;
        let last = schedule.last_due(first, now);
        self.next_time = schedule.next_after(last);
        if first < last {
            let (from, before) = (format_rfc3339(first), format_rfc3339(last));
            warn!(%from, %before, "skipping the times that the job has missed");
        }
        if let Some(run) = &mut self.last_run
            && run.result == RunResult::Retrying
        {
            let scheduled_at = format_rfc3339(run.scheduled_at);
            warn!(%scheduled_at, "a run is not retried, because a newer time is due");
            run.set_retry(None);
        }

        let deadline = options.starting_deadline;
        if deadline.is_some_and(|deadline| last + deadline < now) {
            let scheduled_at = format_rfc3339(last);
            warn!(%scheduled_at, "skipping a time that is older than starting_deadline");
            return None;
        }
        Some(last)
    }
}

impl LastRun {
    fn begin(scheduled_at: SystemTime, host: &str) -> Self {
        Self {
            scheduled_at,
            host: host.to_owned(),
            attempt: 1,
            result: RunResult::Running,
            duration: None,
            error: None,
            retry_at: None,
            postponed: false,
            interruptions: 0,
        }
    }

    fn begin_due_retry(&self, host: &str, now: SystemTime) -> Option<Self> {
        (self.retry_at? <= now).then(|| Self {
            attempt: self.attempt.saturating_add(u32::from(!self.postponed)),
            ..Self::begin(self.scheduled_at, host)
        })
    }

    /// Returns `None` if the attempt that has failed was the last one.
    fn delay_after_failure(&self, advice: RetryAdvice, options: &CronOptions) -> Option<Duration> {
        match advice {
            RetryAdvice::Snooze(delay) => Some(delay),
            _ if self.attempt >= options.max_attempts => None,
            RetryAdvice::Never => None,
            RetryAdvice::After(delay) => Some(delay),
            RetryAdvice::AfterBackoff => Some(exponential_backoff(
                options.backoff,
                self.attempt.saturating_sub(1),
                BACKOFF_MAX,
            )),
        }
    }

    fn set_postponed(&mut self, is_postponed: bool) {
        self.postponed = is_postponed;
        self.interruptions = u32::from(is_postponed);
    }

    /// Ends an attempt that has not succeeded. Without a retry, the run has failed.
    const fn set_retry(&mut self, retry_at: Option<SystemTime>) {
        self.retry_at = retry_at;
        self.result = match retry_at {
            Some(_) => RunResult::Retrying,
            None => RunResult::Failed,
        };
    }
}

#[cfg(test)]
mod tests;
