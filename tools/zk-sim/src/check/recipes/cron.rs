//! R15: a scheduled time is completed at most once and not early, and its attempts are recorded.
//! A time is left out only if a later one is due, if it is older than the starting deadline, or if
//! the schedule changes. The number of an attempt grows after each failure, and only then.
//!
//! The schedule goes back only in a *correction*: the recorded time is more than three hours ahead
//! of a servers' clock that the applications' clocks confirm. It then continues at the present, so
//! only times that have run too early run again.

use std::time::{Duration, SystemTime};

use zk_client::{Decoder as _, Json};
use zk_model::{NodeState, TreeModel};
use zk_proto::Zxid;
use zk_recipes::Schedule;
use zk_recipes::cron::{CronStatus, LastRun, RunResult};

use super::Verdict;
use crate::apps::CLOCK_SKEW_MAX;
use crate::apps::workloads::cron::{COMPLETED_PATH, CRON_PATH, RunReport};
use crate::check::CoveragePoint;

/// A clock that goes back by more than this was corrected.
const CLOCK_STEP_MAX: Duration = Duration::from_hours(3);
/// An application's clock confirms the servers' clock if they differ by at most this.
const CONFIRMING_SKEW_MAX: Duration = Duration::from_mins(5);

/// The history of the scheduled job, as far as the next write depends on it.
#[derive(Debug, Clone, Default)]
pub(super) struct CronChecker {
    pub(super) starting_deadline: Option<Duration>,
    last_write: Option<StatusWrite>,
    /// The highest reading of the servers' clocks since the last correction.
    latest_clock: Option<SystemTime>,
    /// Whether there was a correction since the last run began.
    is_corrected: bool,
    last_completed_ms: u64,
}

/// A write of the job's znode.
#[derive(Debug, Clone)]
struct StatusWrite {
    status: CronStatus,
    /// The leader's clock, which the instance reads from the result.
    server_time: SystemTime,
    /// The slowest clock of an application.
    app_time: SystemTime,
}

/// Checks that the write with the attempt's token has recorded the attempt.
pub(super) fn check_report(model: &TreeModel, report: RunReport) -> Verdict {
    let state = model.node_at(CRON_PATH, Zxid(report.token));
    let run = state
        .and_then(read_status)
        .and_then(|status| status.last_run);
    let is_recorded = run.as_ref().is_some_and(|run| {
        (run.scheduled_at, run.attempt) == (report.scheduled_at, report.attempt)
            && run.result == RunResult::Running
    });
    if !is_recorded {
        return Err(format!("{report:?} has begun, but the job has {run:?}"));
    }
    Ok(Some(match report.attempt {
        1 => CoveragePoint::RecipeRunBegun,
        _ => CoveragePoint::RecipeRunRepeated,
    }))
}

impl CronChecker {
    /// Checks the newest transaction of the model. `app_time` is the slowest clock of an
    /// application.
    pub(super) fn on_txn(
        &mut self,
        model: &TreeModel,
        zxid: Zxid,
        app_time: SystemTime,
    ) -> Verdict {
        let written_node = |path| model.latest_node(path).filter(|state| state.mzxid == zxid);
        if let Some(time_ms) = written_node(COMPLETED_PATH).and_then(read_completed_ms) {
            self.on_completion(time_ms)?;
        }
        let Some(state) = written_node(CRON_PATH) else {
            return Ok(None);
        };
        let mtime = Duration::from_millis(state.mtime.unsigned_abs());
        self.on_write(&StatusWrite {
            status: read_status(state).unwrap_or_default(),
            server_time: SystemTime::UNIX_EPOCH + mtime,
            app_time,
        })
    }

    /// The completed times must grow.
    fn on_completion(&mut self, time_ms: u64) -> Result<(), String> {
        let previous_ms = std::mem::replace(&mut self.last_completed_ms, time_ms);
        if time_ms <= previous_ms {
            return Err(format!("{time_ms} is completed after {previous_ms}"));
        }
        Ok(())
    }

    /// Compares a status with the one before it, and with the servers' clocks.
    fn on_write(&mut self, write: &StatusWrite) -> Verdict {
        let last_write = self.last_write.replace(write.clone());
        let reading = last_write
            .as_ref()
            .filter(|last| is_correction(last, write));
        let corrected_clock = reading.map(|reading| reading.server_time);
        let previous = last_write.map(|last| last.status).unwrap_or_default();
        let status = &write.status;

        let begun_run = self.find_begun_run(&previous, status);
        let is_allowed = match begun_run {
            Some(run) => self.may_begin(&previous, run),
            None => may_continue(previous.last_run.as_ref(), status.last_run.as_ref()),
        };
        if !is_allowed {
            return Err(format!("{status:?} follows {previous:?}"));
        }
        if let Some(run) = begun_run
            && Some(run.scheduled_at) > self.latest_clock
        {
            return Err(format!("{run:?} is early"));
        }
        if corrected_clock.is_none() && self.moves_next_time_wrongly(&previous, status, begun_run) {
            return Err(format!(
                "a time is left out or repeated: {status:?} follows {previous:?}"
            ));
        }

        if begun_run.is_some() && self.is_corrected {
            self.is_corrected = false;
            self.last_completed_ms = 0;
        }
        self.is_corrected |= corrected_clock.is_some();
        let earlier_clock = corrected_clock.or(self.latest_clock);
        self.latest_clock = earlier_clock.max(Some(write.server_time));
        Ok(corrected_clock.map(|_| CoveragePoint::RecipeClockCorrected))
    }

    /// The run whose first attempt begins with this status. After a correction, it can have the
    /// time of the run before it, if a clock that is still ahead leads again.
    fn find_begun_run<'a>(
        &self,
        previous: &CronStatus,
        next: &'a CronStatus,
    ) -> Option<&'a LastRun> {
        let run = next.last_run.as_ref()?;
        let is_begun_again = self.is_corrected
            && run.result == RunResult::Running
            && next.schedule == previous.schedule
            && next.next_time > previous.next_time;
        (last_time(previous) != Some(run.scheduled_at) || is_begun_again).then_some(run)
    }

    fn may_begin(&self, previous: &CronStatus, run: &LastRun) -> bool {
        let time = Some(run.scheduled_at);
        let is_later = self.is_corrected || time > last_time(previous);
        is_later && time >= previous.next_time && run.attempt == 1
    }

    /// Whether a write moves the next time back, or beyond a time that should run. The caller has
    /// checked that a run is not early, so a run may replace the times before it.
    fn moves_next_time_wrongly(
        &self,
        previous: &CronStatus,
        next: &CronStatus,
        begun_run: Option<&LastRun>,
    ) -> bool {
        let Some(schedule) = parse_schedule(&next.schedule) else {
            return previous.next_time.is_some();
        };
        let latest_clock = self.latest_clock.unwrap_or(SystemTime::UNIX_EPOCH);
        if next.schedule != previous.schedule {
            let latest_time = last_time(next).map_or(latest_clock, |time| time.max(latest_clock));
            return next.next_time.is_none() || next.next_time > schedule.next_after(latest_time);
        }
        match begun_run {
            Some(run) => next.next_time != schedule.next_after(run.scheduled_at),
            None if next.next_time == previous.next_time => false,
            None => self.starting_deadline.is_none_or(|deadline| {
                let first_kept_time = schedule.next_after(latest_clock - deadline);
                !(previous.next_time..=first_kept_time).contains(&next.next_time)
            }),
        }
    }
}

/// Whether `write` is a correction. Its instance has read the servers' clock with `reading`, and
/// its own clock at some moment between the two writes.
fn is_correction(reading: &StatusWrite, write: &StatusWrite) -> bool {
    let (previous, next) = (&reading.status, &write.status);
    let Some(schedule) = parse_schedule(&next.schedule) else {
        return false;
    };
    let server_time = reading.server_time;
    let (own_time_min, own_time_max) = (reading.app_time, write.app_time + CLOCK_SKEW_MAX);
    let confirmed_times = own_time_min - CONFIRMING_SKEW_MAX..=own_time_max + CONFIRMING_SKEW_MAX;

    // Another schedule begins after the last run.
    let recorded_time = if next.schedule == previous.schedule {
        previous.next_time
    } else {
        last_time(previous)
    };
    let is_far_ahead = recorded_time > Some(server_time.max(own_time_min) + CLOCK_STEP_MAX);

    // The last run is repeated only if it is far ahead too.
    let first_time_at = |own_time: SystemTime| {
        let present = server_time.max(own_time);
        let kept_time = last_time(previous).filter(|time| *time <= present + CLOCK_STEP_MAX);
        schedule.next_after(kept_time.map_or(present, |time| time.max(present)))
    };
    let right_times = first_time_at(own_time_min)..=first_time_at(own_time_max);
    confirmed_times.contains(&server_time)
        && is_far_ahead
        && right_times.contains(&next.next_time)
        && last_time(next) == last_time(previous)
}

fn last_time(status: &CronStatus) -> Option<SystemTime> {
    status.last_run.as_ref().map(|run| run.scheduled_at)
}

/// Compares two records of one run.
fn may_continue(previous: Option<&LastRun>, next: Option<&LastRun>) -> bool {
    let (Some(previous), Some(next)) = (previous, next) else {
        return previous.is_none();
    };
    let is_over = matches!(previous.result, RunResult::Succeeded | RunResult::Failed);
    if is_over || next == previous {
        next == previous
    } else {
        let follows_failure = next.result == RunResult::Running && !is_postponed(previous);
        next.attempt == previous.attempt + u32::from(follows_failure)
    }
}

/// Whether the attempt has ended without a failure. This reads the error and not the recipe's own
/// flag, so that the check also finds a wrong flag.
fn is_postponed(run: &LastRun) -> bool {
    matches!(
        run.error.as_deref(),
        Some("a shutdown has interrupted the attempt" | "the handler has snoozed the job")
    )
}

/// Parses a text such as `every 2s`.
fn parse_schedule(text: &str) -> Option<Schedule> {
    let period = text.strip_prefix("every ")?;
    Json.decode(format!(r#"{{"every": "{period}"}}"#).as_bytes())
        .ok()
}

fn read_status(state: &NodeState) -> Option<CronStatus> {
    Json.decode(state.data.as_deref()?).ok()
}

fn read_completed_ms(state: &NodeState) -> Option<u64> {
    str::from_utf8(state.data.as_deref()?).ok()?.parse().ok()
}

#[cfg(test)]
mod tests;
