//! R15: a scheduled time is completed at most once and not early, and its attempts are recorded.
//! A time is left out only if a later one is due, if it is older than the starting deadline, or if
//! the schedule changes. The number of an attempt grows after each failure, and only then.

use std::time::{Duration, SystemTime};

use zk_client::{Decoder as _, Json};
use zk_model::{NodeState, TreeModel};
use zk_proto::Zxid;
use zk_recipes::Schedule;
use zk_recipes::cron::{CronStatus, LastRun, RunResult};

use super::Verdict;
use crate::apps::workloads::cron::{COMPLETED_PATH, CRON_PATH, RunReport};
use crate::check::CoveragePoint;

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

pub(super) fn check_final_state(
    model: &TreeModel,
    deadline: Option<Duration>,
) -> Result<(), String> {
    check_completions(model)?;
    check_status_history(model, deadline)
}

/// The completed times must grow.
fn check_completions(model: &TreeModel) -> Result<(), String> {
    let mut previous_ms = 0;
    for (zxid, state) in model.node_history(COMPLETED_PATH) {
        let data = state.and_then(|state| state.data.as_deref());
        let text = String::from_utf8_lossy(data.unwrap_or_default());
        let Ok(time_ms) = text.parse::<u64>() else {
            continue;
        };
        if time_ms <= previous_ms {
            return Err(format!("{zxid} completes {time_ms} after {previous_ms}"));
        }
        previous_ms = time_ms;
    }
    Ok(())
}

/// Compares each recorded run with the one before it, and with the servers' clocks.
fn check_status_history(model: &TreeModel, deadline: Option<Duration>) -> Result<(), String> {
    let mut previous = CronStatus::default();
    let mut latest_clock = SystemTime::UNIX_EPOCH;
    for (zxid, state) in model.node_history(CRON_PATH) {
        let Some(state) = state else { continue };
        let status = read_status(state).unwrap_or_default();
        let (run, previous_run) = (status.last_run.as_ref(), previous.last_run.as_ref());
        if let Some(run) = run
            && run.scheduled_at > latest_clock
        {
            return Err(format!("at {zxid}, {run:?} is early"));
        }
        if !may_follow(previous_run, run) {
            return Err(format!("at {zxid}, {run:?} follows {previous_run:?}"));
        }
        if leaves_out_time(&previous, &status, latest_clock, deadline) {
            return Err(format!(
                "at {zxid}, a time is left out: {status:?} follows {previous:?}"
            ));
        }
        let mtime = Duration::from_millis(state.mtime.unsigned_abs());
        latest_clock = latest_clock.max(SystemTime::UNIX_EPOCH + mtime);
        previous = status;
    }
    Ok(())
}

fn may_follow(previous: Option<&LastRun>, next: Option<&LastRun>) -> bool {
    let (Some(previous), Some(next)) = (previous, next) else {
        return previous.is_none();
    };
    let is_over = matches!(previous.result, RunResult::Succeeded | RunResult::Failed);
    if next.scheduled_at != previous.scheduled_at {
        next.scheduled_at > previous.scheduled_at && next.attempt == 1
    } else if is_over || next == previous {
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

/// Whether a write moves the next time beyond a time that should run. The caller has checked that a
/// run is not early, so a run may replace the times before it.
fn leaves_out_time(
    previous: &CronStatus,
    next: &CronStatus,
    latest_clock: SystemTime,
    deadline: Option<Duration>,
) -> bool {
    let Some(schedule) = parse_schedule(&next.schedule) else {
        return previous.next_time.is_some();
    };
    if next.schedule != previous.schedule {
        return next.next_time.is_none() || next.next_time > schedule.next_after(latest_clock);
    }
    let begun_time = next.last_run.as_ref().map(|run| run.scheduled_at);
    match begun_time.filter(|time| Some(*time) >= previous.next_time) {
        Some(time) => next.next_time != schedule.next_after(time),
        None if next.next_time == previous.next_time => false,
        None => deadline.is_none_or(|deadline| {
            let first_kept_time = schedule.next_after(latest_clock - deadline);
            !(previous.next_time..=first_kept_time).contains(&next.next_time)
        }),
    }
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
