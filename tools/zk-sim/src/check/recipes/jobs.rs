//! R16 to R19: each job takes only the arrows of its queue, and at the right times.
//!
//! The check follows each job through the committed transactions, and compares each move with the
//! result that the handler has reported. A worker may fail to record any result. The attempt then
//! counts as a crash. A retry before the time and a deletion need a call of an operator, or the
//! limit of the dead letters.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use serde_json::Value;
use zk_model::{NodeChange, NodeChangeKind, TreeModel};
use zk_proto::TxnHeader;
use zk_recipes::JobId;
use zk_recipes::job_queue::JobState;

use super::dead_letters::DeadLetterChecker;
use super::job_calls::{CallChecker, JobChange, WaitingJob};
use super::job_ids::IdChecker;
use super::job_pause::{self, PAUSE_PATH, is_paused};
use super::{FailedCheck, named};
use crate::apps::workloads::handlers::HandlerResult;
use crate::apps::workloads::job_operator::CallReport;
use crate::apps::workloads::jobs::{
    GOOD_JOB, JOBS_PATH, JobOffer, JobReport, UNDECODABLE_JOB, parse_job_name,
};
use crate::check::CoveragePoint;
use crate::schedule::{ClientIndex, SimTime};
use crate::server::clock::true_wall_clock_ms;

/// Without faults, a good job is ready for at most this time. It includes the expiry of a crashed
/// worker's session, and the backlog of the faults.
const GOOD_JOB_WAIT_MAX: Duration = Duration::from_secs(20);
/// A job with a longer delay may stay until the end. Its handler has chosen that delay, or the
/// leader's clock was ahead.
const SHORT_DELAY_MAX_MS: i64 = 10_000;
/// A job that no worker can decode dies after it has been ready for this time.
const UNDECODABLE_AGE_MAX_MS: i64 = 86_400_000;
const CLAIMS_PATH: &str = "/jobs/running";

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
    resumed_at: Option<SimTime>,
    ids: IdChecker,
    dead_letters: DeadLetterChecker,
    pub(super) calls: CallChecker,
}

#[derive(Debug, Clone)]
struct JobHistory {
    offer: JobOffer,
    /// The job's newest znode, and its ctime.
    path: String,
    created_ms: i64,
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
    Ready {
        since: SimTime,
    },
    Running(AttemptStage),
    Delayed {
        due_ms: i64,
        is_due_soon: bool,
    },
    Dead,
    /// The job is done, or deleted.
    Gone,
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
    path: String,
    id: Option<JobId>,
    stage: JobStage,
    failures: u32,
    error: Option<String>,
    has_error_host: bool,
}

impl JobChecker {
    pub(super) fn on_report(&mut self, name: &str, report: JobReport) -> JobVerdict {
        let first_reading = self.clock_readings_ms.len();
        if let JobReport::Offered(offer) = report {
            let job = JobHistory {
                offer,
                path: String::new(),
                created_ms: 0,
                is_added: None,
                stage: JobStage::Offered,
                failures: 0,
                has_returned_in_shutdown: false,
                first_reading,
            };
            self.jobs.insert(name.to_owned(), job);
        }
        let job = find_job(&mut self.jobs, name)?;
        if let JobReport::Added(Some(id)) | JobReport::Begun(_, id) | JobReport::Listed(id) = report
        {
            self.ids.on_id(name, id)?;
        }
        match (report, job.stage) {
            (JobReport::Offered(_) | JobReport::Listed(_), _) => {}
            (JobReport::Added(_), stage) if stage != JobStage::Offered => job.is_added = Some(true),
            (JobReport::NotAdded, JobStage::Offered) => job.is_added = Some(false),
            (JobReport::Begun(attempt, _), JobStage::Running(AttemptStage::Recorded)) => {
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

    pub(super) fn on_call_report(
        &mut self,
        model: &TreeModel,
        app: ClientIndex,
        report: CallReport,
    ) -> Result<(), String> {
        match report {
            CallReport::Begun(call) => {
                let jobs = self.jobs.iter();
                let waiting = jobs.filter_map(|(name, job)| job.to_waiting(self.ids.id_of(name)));
                self.calls.on_begun(model, app, call, waiting);
                Ok(())
            }
            CallReport::Returned(changed) => self.calls.on_returned(model, app, changed),
        }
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
        let mut reached = Vec::new();
        let mut collect = |name: String, verdict: JobVerdict| match verdict {
            Ok(point) => {
                reached.extend(point);
                Ok(())
            }
            Err((check, what)) => Err((name, (check, format!("transaction {zxid}: {what}")))),
        };

        let (mut deleted, mut created) = (Vec::new(), Vec::new());
        for change in model.changes.iter().skip(first) {
            let path = &change.path;
            match change.kind {
                NodeChangeKind::Deleted if path == PAUSE_PATH => self.resumed_at = Some(now),
                NodeChangeKind::Deleted => deleted.extend(self.names_by_path.remove(path)),
                NodeChangeKind::DataChanged => {
                    if let Some(name) = self.names_by_path.get(path).cloned() {
                        let verdict = self.on_attempt_recorded(model, header, &name);
                        collect(name, verdict)?;
                    }
                }
                NodeChangeKind::Created if let Some(job) = StoredJob::read(now, model, change) => {
                    self.names_by_path.insert(path.clone(), job.name.clone());
                    created.push(job);
                }
                NodeChangeKind::Created => {
                    collect(path.clone(), Ok(self.cover_claim(model, path)))?
                }
            }
        }

        for stored in created {
            let has_moved = deleted.contains(&stored.name);
            deleted.retain(|name| *name != stored.name);
            let verdict = self.on_created(model, header, &stored, has_moved);
            collect(stored.name, verdict)?;
        }
        for name in deleted {
            let verdict = self.on_deleted(model, header, &name);
            collect(name, verdict)?;
        }
        Ok(reached)
    }

    /// Returns a good job that has waited for too long, with a description.
    pub(super) fn check_waits(
        &self,
        now: SimTime,
        model: &TreeModel,
        fault_free_since: SimTime,
    ) -> Result<(), (&str, String)> {
        if is_paused(model) {
            return Ok(());
        }
        let working_since = fault_free_since.max(self.resumed_at.unwrap_or(fault_free_since));
        for (name, job) in &self.jobs {
            if let JobStage::Ready { since } = job.stage
                && name.starts_with(GOOD_JOB)
                && now > since.max(working_since) + GOOD_JOB_WAIT_MAX
            {
                return Err((name, format!("{name} is ready since {since}")));
            }
        }
        Ok(())
    }

    /// Returns a job that has not ended, with a description.
    pub(super) fn check_final_state(&self, model: &TreeModel) -> Result<(), (&str, String)> {
        // Without a claim, a running job is one whose crash no worker has recorded.
        let is_paused = is_paused(model);
        for (name, job) in &self.jobs {
            let is_left = match job.stage {
                JobStage::Ready { .. } | JobStage::Running(_) => {
                    !is_paused && !name.starts_with(UNDECODABLE_JOB)
                }
                JobStage::Delayed { is_due_soon, .. } => is_due_soon && !self.has_clock_lagged,
                JobStage::Offered | JobStage::Dead | JobStage::Gone => false,
            };
            if is_left {
                return Err((name, format!("{name} is still {:?}", job.stage)));
            }
        }
        match model.latest_node(CLAIMS_PATH) {
            Some(claims) if claims.children > 0 => Err((JOBS_PATH, "a claim is left".to_owned())),
            _ => Ok(()),
        }
    }

    /// Returns the state that a new znode shows, if it is a claim.
    fn cover_claim(&self, model: &TreeModel, path: &str) -> Option<CoveragePoint> {
        let node_name = path.strip_prefix(CLAIMS_PATH)?;
        let name = self
            .names_by_path
            .get(&format!("{JOBS_PATH}/ready{node_name}"))?;
        if is_paused(model) {
            return Some(CoveragePoint::RecipeJobClaimedInPause);
        }
        let is_undecodable = name.starts_with(UNDECODABLE_JOB);
        is_undecodable.then_some(CoveragePoint::RecipeUndecodableJobClaimed)
    }

    fn on_attempt_recorded(
        &mut self,
        model: &TreeModel,
        header: &TxnHeader,
        name: &str,
    ) -> JobVerdict {
        let job = find_job(&mut self.jobs, name)?;
        named("R25", job_pause::check_begin(model, header, &job.path))?;
        require(
            !name.starts_with(UNDECODABLE_JOB),
            "R16",
            "an undecodable job begins",
        )?;
        if let JobStage::Ready { .. } = job.stage {
            job.stage = JobStage::Running(AttemptStage::Recorded);
            job.has_returned_in_shutdown = false;
            job.first_reading = self.clock_readings_ms.len();
        }
        Ok(None)
    }

    /// Checks a put, or a move if the transaction has also deleted the job.
    fn on_created(
        &mut self,
        model: &TreeModel,
        header: &TxnHeader,
        stored: &StoredJob,
        has_moved: bool,
    ) -> JobVerdict {
        let StoredJob { name, path, .. } = stored;
        let job = find_job(&mut self.jobs, name)?;
        let readings_ms = &self.clock_readings_ms;
        let is_retry = has_moved
            && job.to_waiting(self.ids.id_of(name)).is_some_and(|waiting| {
                let is_due = job.is_due(readings_ms);
                self.calls
                    .attribute_change(model, header, &waiting, JobChange::Retry, is_due)
            });
        let is_put = job.stage == JobStage::Offered && job.is_added != Some(false);
        let verdict = if has_moved || is_put {
            job.check_move(stored, readings_ms, is_retry)
        } else {
            Err((
                "R16",
                "the job is doubled, or its put has failed".to_owned(),
            ))
        };
        let point = verdict
            .map_err(|(check, what)| (check, format!("{what}: {job:?} becomes {stored:?}")))?;
        if has_moved || !job.offer.is_foreign {
            self.ids.on_stored(name, path, stored.id)?;
        }

        self.dead_letters.remove(&job.path);
        if stored.stage == JobStage::Dead {
            self.dead_letters
                .on_created(path, job.offer.settings.max_dead_letters);
        }
        (job.stage, job.failures) = (stored.stage, stored.failures);
        (job.path, job.created_ms) = (path.clone(), header.time_ms);
        Ok(point)
    }

    fn on_deleted(&mut self, model: &TreeModel, header: &TxnHeader, name: &str) -> JobVerdict {
        let job = find_job(&mut self.jobs, name)?;
        let is_excess = self.dead_letters.remove(&job.path);
        let is_requested = job.to_waiting(self.ids.id_of(name)).is_some_and(|waiting| {
            self.calls
                .attribute_change(model, header, &waiting, JobChange::Deletion, is_excess)
        });
        let point = match std::mem::replace(&mut job.stage, JobStage::Gone) {
            JobStage::Running(AttemptStage::Returned(HandlerResult::Done)) => {
                CoveragePoint::RecipeJobDone
            }
            JobStage::Ready { .. } if is_requested => CoveragePoint::RecipeReadyJobPurged,
            _ if is_requested => CoveragePoint::RecipeJobDeleted,
            JobStage::Dead if is_excess => CoveragePoint::RecipeDeadLetterTrimmed,
            JobStage::Dead if let Some(limit) = job.offer.settings.max_dead_letters => {
                return Err((
                    "R26",
                    format!("{name} is among the newest {limit} dead letters"),
                ));
            }
            stage => return Err(("R16", format!("{name} is lost while it is {stage:?}"))),
        };
        Ok(Some(point))
    }
}

impl JobHistory {
    /// Returns `None` if no call of an operator may change the job.
    fn to_waiting(&self, id: Option<JobId>) -> Option<WaitingJob> {
        let state = match self.stage {
            JobStage::Ready { .. } => JobState::Ready,
            JobStage::Delayed { .. } => JobState::Delayed,
            JobStage::Dead => JobState::Dead,
            JobStage::Offered | JobStage::Running(_) | JobStage::Gone => return None,
        };
        Some(WaitingJob {
            path: self.path.clone(),
            id,
            state,
            has_failed: self.failures > 0,
        })
    }

    /// Whether a worker may make this delayed job ready. It may use a reading that is older than
    /// the job.
    fn is_due(&self, readings_ms: &[i64]) -> bool {
        let JobStage::Delayed { due_ms, .. } = self.stage else {
            return false;
        };
        readings_ms.iter().any(|time_ms| *time_ms >= due_ms)
    }

    /// `is_retry` is whether an operator's call may make the job ready.
    fn check_move(&self, stored: &StoredJob, readings_ms: &[i64], is_retry: bool) -> JobVerdict {
        use JobStage::{Dead, Delayed, Offered, Ready, Running};
        let recent_ms = readings_ms.get(self.first_reading..).unwrap_or_default();
        let (failures, point) = match (self.stage, stored.stage, self.offer.delay) {
            (Offered, Ready { .. }, None) => (0, None),
            (Offered, Delayed { due_ms, .. }, Some(delay)) => {
                check_due_time(due_ms, &(delay..=delay), recent_ms)?;
                (0, None)
            }
            (Delayed { .. }, Ready { .. }, _) if self.is_due(readings_ms) => (self.failures, None),
            (Delayed { .. }, Ready { .. }, _) => {
                require(is_retry, "R18", "the job is early")?;
                (self.failures, Some(CoveragePoint::RecipeDelayedJobRetried))
            }
            (Dead, Ready { .. }, _) if is_retry => {
                (0, Some(CoveragePoint::RecipeDeadLetterRetried))
            }
            (Ready { .. }, Dead, _) if stored.name.starts_with(UNDECODABLE_JOB) => {
                let deadline_ms = self.created_ms + UNDECODABLE_AGE_MAX_MS;
                let is_old = recent_ms.iter().any(|time_ms| *time_ms >= deadline_ms);
                require(is_old, "R18", "the undecodable job dies early")?;
                (self.failures, None)
            }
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
        let settings = self.offer.settings;
        let is_last = failures >= settings.max_attempts || result == Some(Permanent);
        let JobStage::Delayed { due_ms, .. } = stored.stage else {
            require(is_last, "R17", "the job has attempts left")?;
            return Ok(CoveragePoint::RecipeJobDead);
        };
        require(!is_last, "R17", "the job has no attempt left")?;

        let longest_backoff = settings.backoff * 2_u32.pow(failures);
        let longest_backoff = longest_backoff.min(settings.max_backoff);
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
        let id = text_at("/zk_job_id").or_else(|| text_at("/id"));
        let failures = document.get("attempts").and_then(Value::as_u64);
        Some(Self {
            name: parse_job_name(document.get("args")?)?.to_owned(),
            path: change.path.clone(),
            id: id.and_then(|id| id.parse().ok()),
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
