//! R16 to R19: each job takes only the arrows of its queue, and at the right times.
//!
//! The check follows each job through the committed transactions, and compares each move with the
//! result that the handler has reported. A worker may fail to record any result. The attempt then
//! counts as a crash.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use serde_json::Value;
use zk_model::{NodeChange, NodeChangeKind, TreeModel};
use zk_proto::TxnHeader;

use super::FailedCheck;
use crate::apps::workloads::handlers::HandlerResult;
use crate::apps::workloads::jobs::{GOOD_JOB, JOBS_PATH, JobReport, RetrySettings};
use crate::check::CoveragePoint;
use crate::schedule::SimTime;
use crate::server::clock::true_wall_clock_ms;

/// Without faults, a good job is ready for at most this time. It includes the expiry of a crashed
/// worker's session, and the backlog of the faults.
const GOOD_JOB_WAIT_MAX: Duration = Duration::from_secs(20);
/// A job with a longer delay may stay until the end. Its handler has chosen that delay, or the
/// leader's clock was ahead.
const SHORT_DELAY_MAX_MS: i64 = 10_000;

type JobVerdict = Result<Option<CoveragePoint>, FailedCheck>;

#[derive(Debug, Clone, Default)]
pub(super) struct JobChecker {
    jobs: BTreeMap<String, JobHistory>,
    /// The name of the job in each znode.
    names_by_path: BTreeMap<String, String>,
    /// The leader's clock at each transaction since the first job.
    clock_readings_ms: Vec<i64>,
    /// Whether a leader's clock was far behind. A worker that has read it waits for its next poll
    /// before it moves a delayed job, and the applications of a simulation never poll.
    has_clock_lagged: bool,
}

#[derive(Debug, Clone)]
struct JobHistory {
    settings: RetrySettings,
    put_delay: Option<Duration>,
    /// `None` while the producer does not know the outcome.
    is_added: Option<bool>,
    stage: JobStage,
    failures: u32,
    /// Whether the handler of the last attempt has returned during a shutdown.
    has_returned_in_shutdown: bool,
    /// The time of the job's next move comes from this clock reading, or from a later one.
    first_reading: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum JobStage {
    Offered,
    Ready { since: SimTime },
    Running(AttemptStage),
    Delayed { due_ms: i64, is_due_soon: bool },
    Dead,
    Done,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AttemptStage {
    /// A worker has written the job, and has not called the handler yet.
    Recorded,
    Begun,
    Returned(HandlerResult),
}

/// A job as a transaction has created it.
#[derive(Debug)]
struct StoredJob {
    name: String,
    stage: JobStage,
    failures: u32,
    error: Option<String>,
    has_error_host: bool,
}

impl JobChecker {
    pub(super) fn on_report(&mut self, name: &str, report: JobReport) -> JobVerdict {
        let first_reading = self.clock_readings_ms.len();
        if let JobReport::Offered(settings, put_delay) = report {
            let job = JobHistory {
                settings,
                put_delay,
                is_added: None,
                stage: JobStage::Offered,
                failures: 0,
                has_returned_in_shutdown: false,
                first_reading,
            };
            self.jobs.insert(name.to_owned(), job);
        }
        let job = find_job(&mut self.jobs, name)?;
        match (report, job.stage) {
            (JobReport::Offered(..), _) => {}
            (JobReport::Added, stage) if stage != JobStage::Offered => job.is_added = Some(true),
            (JobReport::NotAdded, JobStage::Offered) => job.is_added = Some(false),
            (JobReport::Begun(attempt), JobStage::Running(AttemptStage::Recorded)) => {
                if attempt != job.failures + 1 {
                    return Err(("R17", format!("{name} has attempt {attempt}: {job:?}")));
                }
                job.stage = JobStage::Running(AttemptStage::Begun);
            }
            (JobReport::Returned(result), JobStage::Running(AttemptStage::Begun)) => {
                job.stage = JobStage::Running(AttemptStage::Returned(result));
                job.first_reading = first_reading;
            }
            (JobReport::ReturnedInShutdown, _) => job.has_returned_in_shutdown = true,
            (report, stage) => {
                return Err(("R16", format!("{name} is {report:?} while it is {stage:?}")));
            }
        }
        Ok(None)
    }

    /// Follows the newest transaction of the model. Returns the states that it has reached, or a
    /// job with its violation.
    pub(super) fn on_txn(
        &mut self,
        now: SimTime,
        model: &TreeModel,
        header: &TxnHeader,
    ) -> Result<Vec<CoveragePoint>, (String, FailedCheck)> {
        if self.jobs.is_empty() {
            return Ok(Vec::new());
        }
        let zxid = header.zxid;
        self.clock_readings_ms.push(header.time_ms);
        self.has_clock_lagged |= header.time_ms + SHORT_DELAY_MAX_MS < true_wall_clock_ms(now);
        let first = model.changes.partition_point(|change| change.zxid < zxid);
        let (mut deleted, mut created) = (Vec::new(), Vec::new());
        for change in model.changes.iter().skip(first) {
            match change.kind {
                NodeChangeKind::Deleted => deleted.extend(self.names_by_path.remove(&change.path)),
                NodeChangeKind::DataChanged => self.on_attempt_recorded(&change.path),
                NodeChangeKind::Created if let Some(job) = StoredJob::read(now, model, change) => {
                    self.names_by_path
                        .insert(change.path.clone(), job.name.clone());
                    created.push(job);
                }
                NodeChangeKind::Created => {}
            }
        }

        let mut reached = Vec::new();
        let mut collect = |name: String, verdict: JobVerdict| match verdict {
            Ok(point) => {
                reached.extend(point);
                Ok(())
            }
            Err((check, what)) => Err((name, (check, format!("transaction {zxid}: {what}")))),
        };
        for stored in created {
            let has_moved = deleted.contains(&stored.name);
            deleted.retain(|name| *name != stored.name);
            let verdict = self.on_created(&stored, has_moved);
            collect(stored.name, verdict)?;
        }
        for name in deleted {
            let verdict = self.on_deleted(&name);
            collect(name, verdict)?;
        }
        Ok(reached)
    }

    /// Returns a good job that has waited for too long, with a description.
    pub(super) fn check_waits(
        &self,
        now: SimTime,
        fault_free_since: SimTime,
    ) -> Result<(), (&str, String)> {
        for (name, job) in &self.jobs {
            if let JobStage::Ready { since } = job.stage
                && name.starts_with(GOOD_JOB)
                && now > since.max(fault_free_since) + GOOD_JOB_WAIT_MAX
            {
                return Err((name, format!("{name} is ready since {since}")));
            }
        }
        Ok(())
    }

    /// Returns a job that has not ended, with a description.
    pub(super) fn check_final_state(&self) -> Result<(), (&str, String)> {
        for (name, job) in &self.jobs {
            let is_left = match job.stage {
                JobStage::Ready { .. } | JobStage::Running(_) => true,
                JobStage::Delayed { is_due_soon, .. } => is_due_soon && !self.has_clock_lagged,
                JobStage::Offered | JobStage::Dead | JobStage::Done => false,
            };
            if is_left {
                return Err((name, format!("{name} is still {:?}", job.stage)));
            }
        }
        Ok(())
    }

    fn on_attempt_recorded(&mut self, path: &str) {
        let name = self.names_by_path.get(path);
        if let Some(job) = name.and_then(|name| self.jobs.get_mut(name))
            && let JobStage::Ready { .. } = job.stage
        {
            job.stage = JobStage::Running(AttemptStage::Recorded);
            job.has_returned_in_shutdown = false;
            job.first_reading = self.clock_readings_ms.len();
        }
    }

    /// Checks a put, or a move if the transaction has also deleted the job.
    fn on_created(&mut self, stored: &StoredJob, has_moved: bool) -> JobVerdict {
        let job = find_job(&mut self.jobs, &stored.name)?;
        let is_put = job.stage == JobStage::Offered && job.is_added != Some(false);
        let verdict = if has_moved || is_put {
            job.check_move(stored, &self.clock_readings_ms)
        } else {
            Err((
                "R16",
                "the job is doubled, or its put has failed".to_owned(),
            ))
        };
        let verdict =
            verdict.map_err(|(check, what)| (check, format!("{what}: {job:?} becomes {stored:?}")));
        (job.stage, job.failures) = (stored.stage, stored.failures);
        verdict
    }

    fn on_deleted(&mut self, name: &str) -> JobVerdict {
        let job = find_job(&mut self.jobs, name)?;
        match std::mem::replace(&mut job.stage, JobStage::Done) {
            JobStage::Running(AttemptStage::Returned(HandlerResult::Done)) => {
                Ok(Some(CoveragePoint::RecipeJobDone))
            }
            stage => Err(("R16", format!("{name} is lost while it is {stage:?}"))),
        }
    }
}

impl JobHistory {
    fn check_move(&self, stored: &StoredJob, readings_ms: &[i64]) -> JobVerdict {
        use JobStage::{Dead, Delayed, Offered, Ready, Running};
        let recent_ms = readings_ms.get(self.first_reading..).unwrap_or_default();
        let (failures, point) = match (self.stage, stored.stage, self.put_delay) {
            (Offered, Ready { .. }, None) => (0, None),
            (Offered, Delayed { due_ms, .. }, Some(delay)) => {
                check_due_time(due_ms, &(delay..=delay), recent_ms)?;
                (0, None)
            }
            // A worker may use a reading that is older than the job.
            (Delayed { due_ms, .. }, Ready { .. }, _) => {
                let is_due = readings_ms.iter().any(|time_ms| *time_ms >= due_ms);
                require(is_due, "R18", "the job is early")?;
                (self.failures, None)
            }
            (Dead, Ready { .. }, _) => (0, Some(CoveragePoint::RecipeDeadLetterRetried)),
            (Running(AttemptStage::Recorded | AttemptStage::Begun), Ready { .. }, _) => {
                (self.failures, Some(CoveragePoint::RecipeJobInterrupted))
            }
            (Running(AttemptStage::Returned(result)), ..) if stored.failures == self.failures => {
                let point = self.check_postponement(result, stored, recent_ms)?;
                (self.failures, Some(point))
            }
            (Running(attempt), Delayed { .. } | Dead, _) => {
                let point = self.check_failure(attempt, stored, recent_ms)?;
                (self.failures + 1, Some(point))
            }
            _ => return Err(("R16", "the queue has no such move".to_owned())),
        };
        require(stored.failures == failures, "R17", "the attempts are wrong")?;
        Ok(point)
    }

    /// Checks a result that has used no attempt.
    fn check_postponement(
        &self,
        result: HandlerResult,
        stored: &StoredJob,
        recent_ms: &[i64],
    ) -> Result<CoveragePoint, FailedCheck> {
        use HandlerResult::{Error, Permanent, RetryAfter, Snooze};
        let is_excused = self.has_returned_in_shutdown || matches!(result, Snooze(_));
        require(is_excused, "R17", "the attempt is not counted")?;
        match (result, stored.stage) {
            (Snooze(delay) | RetryAfter(delay), JobStage::Delayed { due_ms, .. }) => {
                check_due_time(due_ms, &(delay..=delay), recent_ms)?;
                Ok(CoveragePoint::RecipeJobSnoozed)
            }
            (Error | Permanent, JobStage::Ready { .. }) => Ok(CoveragePoint::RecipeJobInterrupted),
            _ => Err(("R16", "the result has another move".to_owned())),
        }
    }

    /// Checks the error of a failed attempt, and the time of the next attempt.
    fn check_failure(
        &self,
        attempt: AttemptStage,
        stored: &StoredJob,
        recent_ms: &[i64],
    ) -> Result<CoveragePoint, FailedCheck> {
        use HandlerResult::{Done, Permanent, RetryAfter, Snooze};
        // Only the worker of the attempt names a host. Without a result, it records a timeout.
        let result = match attempt {
            AttemptStage::Returned(result) if stored.has_error_host => Some(result),
            _ => None,
        };
        let has_error = match result {
            Some(Done | Snooze(_)) => false,
            Some(result) => stored.error == Some(result.message()),
            None => {
                let cause = if stored.has_error_host {
                    "timeout"
                } else {
                    "crashed"
                };
                stored
                    .error
                    .as_ref()
                    .is_some_and(|error| error.contains(cause))
            }
        };
        require(has_error, "R17", "the error is wrong")?;

        let failures = self.failures + 1;
        let is_last = failures >= self.settings.max_attempts || result == Some(Permanent);
        let JobStage::Delayed { due_ms, .. } = stored.stage else {
            require(is_last, "R17", "the job has attempts left")?;
            return Ok(CoveragePoint::RecipeJobDead);
        };
        require(!is_last, "R17", "the job has no attempt left")?;

        let longest_backoff = self.settings.backoff * 2_u32.pow(failures);
        let longest_backoff = longest_backoff.min(self.settings.max_backoff);
        let delays = match result {
            Some(RetryAfter(delay)) => delay..=delay,
            _ => longest_backoff / 2..=longest_backoff,
        };
        check_due_time(due_ms, &delays, recent_ms)?;
        Ok(if stored.has_error_host {
            CoveragePoint::RecipeJobRetried
        } else {
            CoveragePoint::RecipeJobRetriedAfterCrash
        })
    }
}

impl StoredJob {
    /// Returns `None` for another znode than a job.
    fn read(now: SimTime, model: &TreeModel, change: &NodeChange) -> Option<Self> {
        let inner_path = change.path.strip_prefix(JOBS_PATH)?.strip_prefix('/')?;
        let stage = match inner_path.split_once('/')? {
            ("ready", _) => JobStage::Ready { since: now },
            ("delayed", name) => {
                let due_ms = name.split_once('-')?.0.parse().ok()?;
                let is_due_soon = due_ms <= true_wall_clock_ms(now) + SHORT_DELAY_MAX_MS;
                JobStage::Delayed {
                    due_ms,
                    is_due_soon,
                }
            }
            ("dead", _) => JobStage::Dead,
            _ => return None,
        };
        let data = model.node_at(&change.path, change.zxid)?.data.as_deref()?;
        let document: Value = serde_json::from_slice(data).ok()?;
        let text_at = |pointer| Some(document.pointer(pointer)?.as_str()?.to_owned());
        let failures = document.get("attempts").and_then(Value::as_u64);
        Some(Self {
            name: text_at("/args")?,
            stage,
            failures: failures.unwrap_or(0).try_into().ok()?,
            error: text_at("/last_error/message"),
            has_error_host: text_at("/last_error/host").is_some(),
        })
    }
}

fn find_job<'a>(
    jobs: &'a mut BTreeMap<String, JobHistory>,
    name: &str,
) -> Result<&'a mut JobHistory, FailedCheck> {
    let job = jobs.get_mut(name);
    job.ok_or_else(|| ("R16", format!("no producer has added {name}")))
}

/// A due time is one of the readings of the ensemble's clock, plus one of the delays.
fn check_due_time(
    due_ms: i64,
    delays: &RangeInclusive<Duration>,
    readings_ms: &[i64],
) -> Result<(), FailedCheck> {
    let delays_ms = delays.start().as_millis()..=delays.end().as_millis();
    let is_right = readings_ms.iter().any(|time_ms| {
        u128::try_from(due_ms - time_ms).is_ok_and(|delay_ms| delays_ms.contains(&delay_ms))
    });
    require(is_right, "R18", &format!("the delay is outside {delays:?}"))
}

fn require(condition: bool, check: &'static str, what: &str) -> Result<(), FailedCheck> {
    if condition {
        Ok(())
    } else {
        Err((check, what.to_owned()))
    }
}
