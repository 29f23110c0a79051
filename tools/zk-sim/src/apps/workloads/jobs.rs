//! A job queue whose jobs fail in each way, and whose workers shut down and crash.
//!
//! The arguments of a job are its unique name, which begins with its kind. The time of day of the
//! applications is years ahead of the servers' clocks, which also jump.
//!
//! This module draws the options and runs the workers. The producers and the operators have modules
//! of their own.

use std::time::Duration;

use futures::FutureExt as _;
use serde_json::Value;
use tokio::time::sleep;
use zk_client::CancellationToken;
use zk_recipes::job_queue::JobQueueOptions;
use zk_recipes::{Job, JobError, JobId, JobQueue, Result};

use super::handlers::{HandlerResult, StopBehaviour};
use super::job_operator::{Operator, OperatorPlan};
use super::job_producer::{ProducerPlan, produce_jobs};
use crate::apps::task::AppTask;
use crate::apps::{AppReport, HeldResource, MARKERS_ROOT};
use crate::plan::APPS_MAX;

pub(crate) const JOBS_PATH: &str = "/jobs";
/// The name of a job that never fails begins with this.
pub(crate) const GOOD_JOB: &str = "good";
/// A good job that takes no time. A backlog of these lets a worker claim ahead.
pub(super) const SHORT_JOB: &str = "good-short";
/// This job fails in any way, or succeeds.
pub(super) const FLAKY_JOB: &str = "flaky";
/// This job fails in each attempt.
pub(super) const POISON_JOB: &str = "poison";
/// This job waits for longer than the simulation lasts.
pub(super) const THROTTLED_JOB: &str = "throttled";
/// No worker can decode this job, because its name is in an array.
pub(crate) const UNDECODABLE_JOB: &str = "undecodable";

/// The longest backoff, and the longest delay of a job that is not throttled.
const DELAY_MAX: Duration = Duration::from_secs(3);
const THROTTLE_DELAY: Duration = Duration::from_hours(1);
/// How often a worker exports the numbers of its queue.
pub(crate) const METRICS_INTERVAL: Duration = Duration::from_secs(15);
/// An attempt takes about this time.
const WORK_TIME: Duration = Duration::from_millis(100);

/// The options on which all workers agree.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WorkerSettings {
    pub(crate) max_attempts: u32,
    pub(crate) backoff: Duration,
    pub(crate) max_backoff: Duration,
    pub(crate) max_dead_letters: Option<u32>,
}

/// How a producer adds a job.
#[derive(Debug, Clone, Copy)]
pub(crate) struct JobOffer {
    pub(crate) settings: WorkerSettings,
    pub(crate) delay: Option<Duration>,
    /// Whether the producer creates the znode itself, without a valid id.
    pub(crate) is_foreign: bool,
}

/// An event in the life of one job.
#[derive(Debug, Clone, Copy)]
pub(crate) enum JobReport {
    /// A producer begins to add the job.
    Offered(JobOffer),
    /// A foreign producer gets no id.
    Added(Option<JobId>),
    /// The queue has reported that it did not add the job.
    NotAdded,
    /// The handler of this attempt begins.
    Begun(u32, JobId),
    /// The handler returns.
    Returned(HandlerResult),
    /// The handler has returned during a shutdown of its worker, so a failure may use no attempt.
    ReturnedInShutdown,
    /// An operator's list shows the job.
    Listed(JobId),
}

/// Returns the name in the arguments of a job.
pub(crate) fn parse_job_name(args: &Value) -> Option<&str> {
    args.get(0).unwrap_or(args).as_str()
}

/// With the feature `metrics`, each worker reads the clock for the age of the oldest ready job. A
/// job stays ready if it is undecodable, or if the queue is paused.
#[expect(clippy::cast_possible_truncation, reason = "few applications")]
pub(crate) const METRICS_WRITES_MAX: usize = APPS_MAX as usize;

pub(super) fn start(task: &mut AppTask) {
    let random = &mut task.common_random;
    let settings = WorkerSettings {
        max_attempts: random.pick(&[1, 2, 3, 4]),
        backoff: Duration::from_millis(random.log_uniform(50, 1_000)),
        max_backoff: DELAY_MAX / random.pick(&[1, 1, 4]),
        max_dead_letters: random.chance(250).then(|| random.pick(&[1, 3, 10])),
    };
    let max_jobs = random.chance(200).then(|| random.pick(&[8, 30]));
    let mut operator = OperatorPlan::draw(random);
    let mut producer = ProducerPlan {
        settings,
        put_timeout: Duration::MAX,
        has_foreign_jobs: random.chance(300),
        has_undecodable_jobs: random.chance(250),
        has_bursts: max_jobs.is_none() && random.chance(400),
    };
    let has_stuck_ready_jobs = operator.stays_paused || producer.has_undecodable_jobs;
    if max_jobs.is_some() {
        // Throttled jobs can fill the queue for longer than the simulation lasts. So a put either
        // gives up, or waits for an operator. R7 then demands that the put continues.
        operator.makes_room = !has_stuck_ready_jobs && random.chance(600);
        if !operator.makes_room {
            producer.put_timeout = DELAY_MAX;
        }
    }
    if producer.has_undecodable_jobs {
        task.report(AppReport::PeriodicWrites {
            path: MARKERS_ROOT,
            count: METRICS_WRITES_MAX,
            period: METRICS_INTERVAL,
        });
    }

    // Two workers that run one job each could not keep up with their producers.
    let concurrency = task
        .random
        .pick(&[if task.app < 2 { 2 } else { 1 }, 2, 4, 8]);
    let mut options = JobQueueOptions::default()
        .max_attempts(settings.max_attempts)
        .backoff(settings.backoff)
        .max_backoff(settings.max_backoff)
        .concurrency(concurrency)
        .shutdown_grace(WORK_TIME * task.random.pick(&[0, 1, 10]));
    if task.random.chance(300) {
        options = options.timeout(WORK_TIME * task.random.pick(&[2, 4, 20]));
    }
    if let Some(max_jobs) = max_jobs {
        options = options.max_jobs(max_jobs);
    }
    if let Some(max_dead_letters) = settings.max_dead_letters {
        options = options.max_dead_letters(max_dead_letters);
    }

    let producer_jobs = JobQueue::with_options(&task.zk, JOBS_PATH, options.clone());
    let jobs = JobQueue::with_options(&task.zk, JOBS_PATH, options);
    let producer_end = CancellationToken::new();
    let producing = producer_end.clone().drop_guard();
    task.spawn(|task| produce_jobs(task, producer_jobs, producer).map(|()| drop(producing)));
    task.spawn(|task| Operator::new(task, jobs.clone(), operator).run(producer_end));
    task.spawn_background(|task| restart_workers(task, jobs));
}

pub(super) fn draw_delay(task: &mut AppTask) -> Duration {
    let delay = Duration::from_millis(task.random.log_uniform(10, 5_000));
    delay.min(DELAY_MAX)
}

/// Replaces the worker now and then. The last worker runs until the end of the simulation.
async fn restart_workers(mut task: AppTask, jobs: JobQueue<String>) {
    // A new worker reads everything again, so restarts hide a worker that waits forever.
    let per_mille = task.common_random.pick(&[0, 120, 120]);
    let stop = StopBehaviour::draw(&mut task.common_random);
    loop {
        let shutdown = CancellationToken::new();
        let signal = task
            .fork()
            .wait_for_mishap(per_mille)
            .map(|()| shutdown.cancel());
        let crash = task.fork().wait_for_mishap(per_mille);
        let running = jobs.run(signal, |job| {
            handle_job(task.fork(), job, stop, shutdown.clone())
        });
        let result = tokio::select! {
            biased;
            result = running => result,
            () = crash => Ok(()),
        };
        if let Err(error) = result {
            return task.report_failure("run", &error);
        }
        sleep(task.random.exponential_delay(WORK_TIME)).await;
    }
}

async fn handle_job(
    mut task: AppTask,
    job: Job<String>,
    stop: StopBehaviour,
    shutdown: CancellationToken,
) -> Result<(), JobError> {
    let name = job.args();
    task.report(AppReport::Job(
        name.clone(),
        JobReport::Begun(job.attempt(), job.id()),
    ));
    let claim = HeldResource::exclusive(name, job.token());
    task.report(AppReport::Holding(claim.clone()));
    if !name.starts_with(SHORT_JOB) && task.random.chance(500) {
        task.think_time = WORK_TIME;
        stop.run_until_stop(&job, task.hold(&[claim], &job)).await;
    }

    let result = draw_result(&mut task, name);
    task.report(AppReport::Job(name.clone(), JobReport::Returned(result)));
    if shutdown.is_cancelled() {
        task.report(AppReport::Job(name.clone(), JobReport::ReturnedInShutdown));
    }
    result.into_result()
}

fn draw_result(task: &mut AppTask, name: &str) -> HandlerResult {
    use HandlerResult::{Done, Permanent, RetryAfter, Snooze};
    if name.starts_with(POISON_JOB) {
        HandlerResult::Error
    } else if name.starts_with(THROTTLED_JOB) {
        RetryAfter(THROTTLE_DELAY)
    } else if name.starts_with(FLAKY_JOB) && task.draw_mishap(700) {
        let delay = draw_delay(task);
        let failures = [
            HandlerResult::Error,
            RetryAfter(delay),
            Snooze(delay),
            Permanent,
        ];
        task.random.pick(&failures)
    } else {
        Done
    }
}
