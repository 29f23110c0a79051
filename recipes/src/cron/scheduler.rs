//! What an instance does for a scheduled job.
//!
//! ```text
//!  campaign ─► read the clock ─► due? ─► record the attempt ─► handler ─► record the result
//!     ▲           ▲    ▲          │                                            │     │
//!     │           │    └── wait ──┘                                       done │     │ failed
//!     │           └────────────────────────────────────────────────────────────┘     │
//!     └──────────────────────────────────────────────────────────────────────────────┘
//! ```
//!
//! An instance gives up its leadership after a failed attempt. So one broken instance does not use
//! up the attempts of a run.
//!
//! During an attempt, a task on the session's runtime owns the leadership. It waits for the
//! handler's task, records the result, and resigns. So a handler that blocks its thread still gets
//! its timeout, and another instance can continue.

use std::convert::Infallible;
use std::future::pending;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use futures::FutureExt;
use humantime::format_rfc3339;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;
use tracing::field::Empty;
use tracing::{Instrument, Span, error, info_span, warn, warn_span};
use zk_client::{ErrorKind, Handle, Parents};

use super::job_node::{JobNode, read_status};
use super::status::{CLOCK_STEP_MAX, CronStatus, DueAttempt};
use super::{CronJob, CronRun, RunResult};
use crate::election::{ElectionOptions, LeaderGuard, LeaderLatch};
use crate::error::{Error, LossReason, Result};
use crate::fencing_token::FencingToken;
use crate::guard::node_term::{EndTermOnDrop, NodeTerm};
use crate::guard::term::{LossPolicy, Term};
use crate::handler::metrics::{record_attempt, record_last_success, record_wait};
use crate::handler::{AttemptEnd, HandlerResult, HandlerTask, JobError, Shutdown};
use crate::layout::{CRON_ELECTION, RecipeKind, child_path};
use crate::lock::options::LockOptions;
use crate::resource::Resource;
use crate::support::attempts::{RetryExt, TaskBackoff};
use crate::support::clock::{now, wall_clock_now};
use crate::support::task::on_task_failure;

/// The clocks of two servers may differ by this much without a warning.
const SERVER_SKEW_MAX: Duration = Duration::from_secs(5);

/// How often the leader reads the servers' clock while that clock may be wrong.
const CLOCK_POLL_INTERVAL: Duration = Duration::from_secs(30);

/// Campaigns and leads until the shutdown, or until the client is closed.
pub(super) async fn run<F>(
    job: &CronJob,
    shutdown: &Shutdown,
    mut handler: impl FnMut(CronRun) -> F,
) -> Result<()>
where
    F: Future<Output = Result<(), JobError>> + Send + 'static,
{
    let terms = async {
        let mut backoff = TaskBackoff::new(&job.zk, &job.path);
        while !shutdown.token.is_cancelled() {
            match campaign_and_lead(job, shutdown, &mut handler).await {
                // The term has logged its loss.
                Ok(()) | Err(Error::Lost(_)) => {}
                Err(error @ (Error::ForeignZnode { .. } | Error::OtherRecipe { .. })) => {
                    return Err(error);
                }
                // The ephemeral znode of somebody else is where the job needs a directory.
                Err(error) if error.kind() == Some(&ErrorKind::NoChildrenForEphemerals) => {
                    return Err(error);
                }
                Err(error) => {
                    let waited = shutdown
                        .token
                        .run_until_cancelled(backoff.wait_after(error));
                    waited.await.transpose()?;
                }
            }
        }
        Ok(())
    };
    // The warnings about skipped times get their path from this span, so it has their level.
    let span = warn_span!(target: "zk_recipes", "cron_job", zk.path = job.path);
    terms.instrument(span).await
}

/// Runs attempts for one term of the election. It ends after the first attempt without success.
async fn campaign_and_lead<F>(
    job: &CronJob,
    shutdown: &Shutdown,
    handler: &mut impl FnMut(CronRun) -> F,
) -> Result<()>
where
    F: Future<Output = Result<(), JobError>> + Send + 'static,
{
    let options = LockOptions::default().parents(Parents::Persistent);
    let directory = child_path(&job.path, CRON_ELECTION);
    let options = ElectionOptions::default().lock(options);
    let latch = LeaderLatch::with_options(&job.zk, directory, &*job.host, options);
    let latch = latch.for_recipe(RecipeKind::CronJob);
    let campaign = async {
        // The election must not be created below a znode of somebody else.
        read_status(&job.zk.until_answered(), &job.path).await?;
        latch.campaign().await
    };
    let campaign = campaign.boxed();
    let Some(guard) = shutdown.token.run_until_cancelled(campaign).await else {
        return Ok(());
    };
    let leader = Arc::new(ElectedInstance::new(job, guard?));

    let wait = || leader.term.try_run(leader.wait_for_due_attempt()).boxed();
    while let Some(next) = shutdown.token.run_until_cancelled(wait()).await {
        let (due, status, last) = next?;
        let begin = leader.write_after(Some(&last), |stored| stored.clone_from(&status));
        let node = begin.boxed().await?;
        if shutdown.token.is_cancelled() {
            // The signal has come during the write. A handler would get a grace of its own now.
            let give_back = leader.record_end(&AttemptEnd::Interrupted, &node, Duration::ZERO);
            give_back.boxed().await?;
            break;
        }
        let span = attempt_span(due, &node);
        let start = || RunningAttempt::start(&span, &leader, due, node, &mut *handler);
        let attempt = span.in_scope(start)?;
        let finish = attempt.finish(shutdown.clone());
        let finish = finish.instrument(span.or_current());
        let task = AbortOnDropHandle::new(job.zk.session_runtime().spawn(finish));
        let recorded = task.await.map_err(on_task_failure)?;
        if recorded? != Some(RunResult::Succeeded) {
            break;
        }
    }
    Ok(())
}

/// The instance that is elected for a job. The task of a handler shares it, so the leadership
/// lasts until that task has ended, unless the instance [resigns](Self::resign).
struct ElectedInstance {
    zk: Handle,
    job: CronJob,
    term: Term,
    guard: Mutex<Option<LeaderGuard>>,
}

impl ElectedInstance {
    fn new(job: &CronJob, guard: LeaderGuard) -> Self {
        Self {
            zk: job.zk.until_answered(),
            job: job.clone(),
            term: guard.observe(),
            guard: Mutex::new(Some(guard)),
        }
    }

    fn resign(&self) {
        *self.guard.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }

    async fn write(&self, change: impl Fn(&mut CronStatus)) -> Result<JobNode> {
        self.write_after(None, change).await
    }

    /// Like [`write`](Self::write), without a read if the znode is still as `last` has left it.
    async fn write_after(
        &self,
        last: Option<&JobNode>,
        change: impl Fn(&mut CronStatus),
    ) -> Result<JobNode> {
        let node = JobNode::write(&self.job, &self.term, last, change).await?;
        if let Some(time) = node.status.last_success {
            record_last_success(&self.job.path, time);
        }
        Ok(node)
    }

    /// Returns the next attempt when it is due, the status that shows it as running, and the last
    /// write.
    async fn wait_for_due_attempt(&self) -> Result<(DueAttempt, CronStatus, JobNode)> {
        let job = &self.job;
        // This write only reads the clock.
        let first = self.write(|_| {}).await?;
        let mut node = first.clone();
        let mut has_warned = false;
        loop {
            let mut status = node.status.clone();
            if let Some(due) = status.advance(&job.schedule, &job.options, &job.host, node.time()) {
                return Ok((due, status, node));
            }
            let own_time = wall_clock_now();
            status.follow_clock_correction(&job.schedule, node.time(), own_time);
            if status != node.status {
                node = self.write(|stored| stored.clone_from(&status)).await?;
            }
            let distant_time = self.time_ahead_of_clock(&node);
            if let Some(next_time) = distant_time
                && !has_warned
            {
                self.warn_about_clock(next_time, &node);
                has_warned = true;
            }

            let mut left = status.next_event_time().map_or(Duration::MAX, |time| {
                time.duration_since(node.time()).unwrap_or_default()
            });
            let has_clock_gone_back = node.time() + SERVER_SKEW_MAX < first.time() + first.age();
            let may_clock_be_ahead = node.time() > own_time + CLOCK_STEP_MAX;
            if distant_time.is_some() || has_clock_gone_back || may_clock_be_ahead {
                // No event reports the correction of a clock.
                left = left.min(CLOCK_POLL_INTERVAL);
            }
            let last = tokio::select! {
                biased;
                () = sleep(left) => Some(&node),
                changed = node.wait_for_change(&self.zk) => changed.map(|()| None)?,
            };
            node = self.write_after(last, |_| {}).await?;
        }
    }

    /// Returns the recorded next time if it is later than the schedule's next time by the servers'
    /// clock. That means that the clock is or was wrong.
    fn time_ahead_of_clock(&self, node: &JobNode) -> Option<SystemTime> {
        let expected = self.job.schedule.next_after(node.time() + SERVER_SKEW_MAX);
        node.status.next_time.filter(|time| Some(*time) > expected)
    }

    fn warn_about_clock(&self, next_time: SystemTime, node: &JobNode) {
        warn!(
            next_time = %format_rfc3339(next_time),
            ensemble_time = %format_rfc3339(node.time()),
            "the job is ahead of the servers' clock, which is or was wrong, so it leaves out \
             times; check the clocks of the servers and of this host; if the servers' clock is \
             right, and times may run again, reset the job with: zk set {} ''",
            self.job.path,
        );
    }

    /// Begins the term of an attempt. Its fence holds until the leader's next write.
    fn begin_term(&self, node: &JobNode) -> Result<(Term, EndTermOnDrop)> {
        let session = self.term.session();
        let session = session.ok_or_else(|| self.term.rejected_write_loss())?;
        let fence = session.check(self.term.path()).version(node.leader_version);
        let part = NodeTerm::new(
            Resource::Run,
            node.path.clone(),
            node.stat.mzxid.into(),
            LossPolicy::LeaseDeadline,
            session,
        );
        let part = Arc::new(part.with_fence(fence.into()).with_span(Span::current()));
        let term = Term::begin(Arc::clone(&part));
        if let Some(timeout) = self.job.options.timeout {
            term.set_time_limit(now() + timeout);
        }
        let end_of_term = EndTermOnDrop {
            node_term: part,
            reason: LossReason::Released,
        };
        Ok((term, end_of_term))
    }

    /// Records the end of an attempt, unless a transaction has completed the run.
    async fn record_end(
        &self,
        end: &AttemptEnd,
        node: &JobNode,
        duration: Duration,
    ) -> Result<Option<RunResult>> {
        let now = node.time() + duration;
        let options = &self.job.options;
        let written = match end {
            AttemptEnd::Done => self.write(|status| status.succeed(now, duration)).await,
            AttemptEnd::Failed(error) => {
                self.write(|status| status.fail(now, Some(duration), error, options))
                    .await
            }
            AttemptEnd::Interrupted => self.write(|status| status.interrupt(now, duration)).await,
            AttemptEnd::Lost(lost) => Err(lost.clone().into()),
        };

        let result = written?.status.last_run.map(|run| run.result);
        match (end, result) {
            (AttemptEnd::Failed(error), Some(RunResult::Failed)) => {
                error!(%error, "the run has failed, and is not retried");
            }
            (AttemptEnd::Failed(error), _) if !error.is_snooze() => {
                warn!(%error, "an attempt of the run has failed");
            }
            _ => {}
        }
        Ok(result)
    }
}

/// An attempt whose handler has been called.
struct RunningAttempt {
    leader: Arc<ElectedInstance>,
    /// The write that has begun the attempt.
    node: JobNode,
    task: HandlerTask,
    end_of_term: EndTermOnDrop,
}

impl RunningAttempt {
    /// Starts the handler for the attempt that `node` has recorded.
    fn start<F>(
        span: &Span,
        leader: &Arc<ElectedInstance>,
        due: DueAttempt,
        node: JobNode,
        handler: impl FnOnce(CronRun) -> F,
    ) -> Result<Self>
    where
        F: Future<Output = Result<(), JobError>> + Send + 'static,
    {
        if !due.is_retry {
            let wait = node.time().duration_since(due.scheduled_at);
            record_wait(&leader.job.path, wait.unwrap_or_default());
        }
        let (term, end_of_term) = leader.begin_term(&node)?;
        let run = CronRun {
            zk: leader.zk.clone(),
            term: leader.term.and(&term),
            due,
            node: node.clone(),
        };
        // The task reads the timeout from the first part of its term.
        let term = term.and(&leader.term);
        let task = HandlerTask::spawn(span, &term, leader.clone(), || handler(run));
        Ok(Self {
            leader: Arc::clone(leader),
            node,
            task,
            end_of_term,
        })
    }

    /// Waits for the handler, and returns the recorded result. Resigns unless it is a success.
    async fn finish(self, shutdown: Shutdown) -> Result<Option<RunResult>> {
        let (leader, node) = (&self.leader, &self.node);
        let end = tokio::select! {
            biased;
            end = self.task.wait_for_end(&shutdown) => end,
            never = warn_at_next_time(node) => match never {},
        };
        drop(self.end_of_term);

        let duration = node.age();
        let recorded = leader.record_end(&end, node, duration).await;
        record_attempt(
            &leader.job.path,
            to_handler_result(&end, &recorded),
            duration,
        );
        if !matches!(recorded, Ok(Some(RunResult::Succeeded))) {
            leader.resign();
        }
        recorded
    }
}

/// Logs one warning when the next time is due, for the attempt that `node` has begun.
async fn warn_at_next_time(node: &JobNode) -> Infallible {
    if let Some(next_time) = node.status.next_time {
        sleep(next_time.duration_since(node.time()).unwrap_or_default()).await;
        warn!(
            next_time = %format_rfc3339(next_time),
            "the run has outlasted the job's next time, and no other run begins until it ends; \
             if it hangs, restart this instance, and set CronOptions::timeout or --run-timeout",
        );
    }
    pending().await
}

fn attempt_span(due: DueAttempt, node: &JobNode) -> Span {
    info_span!(
        target: "zk_recipes",
        "job",
        zk.token = %FencingToken::from(node.stat.mzxid),
        scheduled_at = %format_rfc3339(due.scheduled_at),
        attempt = due.attempt,
        otel.status_code = Empty,
    )
}

/// The result that a job of a queue would have after the same end.
const fn to_handler_result(
    end: &AttemptEnd,
    recorded: &Result<Option<RunResult>>,
) -> HandlerResult {
    match (end, recorded) {
        (_, Ok(Some(RunResult::Succeeded))) => HandlerResult::Done,
        (AttemptEnd::Interrupted, Ok(_)) => HandlerResult::Interrupted,
        (AttemptEnd::Failed(error), Ok(Some(_))) if error.is_snooze() => HandlerResult::Snoozed,
        (_, Ok(Some(RunResult::Retrying))) => HandlerResult::Failed,
        (_, Ok(Some(RunResult::Failed))) => HandlerResult::Dead,
        _ => HandlerResult::Lost,
    }
}
