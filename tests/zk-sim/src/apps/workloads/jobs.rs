//! A job queue whose jobs fail in each way, and whose workers shut down and crash.
//!
//! The arguments of a job are its unique name, which begins with its kind. The time of day of the
//! applications is years ahead of the servers' clocks, which also jump.

use std::time::Duration;

use futures::FutureExt as _;
use tokio::time::{sleep, timeout};
use zk_client::{CancellationToken, Outcome};
use zk_recipes::job_queue::{JobQueueOptions, JobState};
use zk_recipes::{Error, Job, JobError, JobQueue, Result};

use super::handlers::{HandlerResult, StopBehaviour};
use crate::apps::task::AppTask;
use crate::apps::{AppReport, HeldResource};

pub(crate) const JOBS_PATH: &str = "/jobs";
/// The name of a job that never fails begins with this.
pub(crate) const GOOD_JOB: &str = "good";
/// This job fails in any way, or succeeds.
const FLAKY_JOB: &str = "flaky";
/// This job fails in each attempt.
const POISON_JOB: &str = "poison";
/// This job waits for longer than the simulation lasts.
const THROTTLED_JOB: &str = "throttled";

/// The longest backoff, and the longest delay of a job that is not throttled.
const DELAY_MAX: Duration = Duration::from_secs(3);
const THROTTLE_DELAY: Duration = Duration::from_secs(3600);
/// An attempt takes about this time.
const WORK_TIME: Duration = Duration::from_millis(100);

/// The options on which all workers agree.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RetrySettings {
    pub(crate) max_attempts: u32,
    pub(crate) backoff: Duration,
    pub(crate) max_backoff: Duration,
}

/// An event in the life of one job.
#[derive(Debug, Clone, Copy)]
pub(crate) enum JobReport {
    /// A producer begins to add the job, with a delay or without one.
    Offered(RetrySettings, Option<Duration>),
    Added,
    /// The queue has reported that it did not add the job.
    NotAdded,
    /// The handler of this attempt begins.
    Begun(u32),
    /// The handler returns.
    Returned(HandlerResult),
    /// The handler has returned during a shutdown of its worker, so a failure may use no attempt.
    ReturnedInShutdown,
}

pub(super) fn start(task: &mut AppTask) {
    let random = &mut task.common_random;
    let settings = RetrySettings {
        max_attempts: random.pick(&[1, 2, 3, 4]),
        backoff: Duration::from_millis(random.log_uniform(50, 1_000)),
        max_backoff: DELAY_MAX / random.pick(&[1, 1, 4]),
    };
    let max_jobs = random.chance(200).then(|| random.pick(&[8, 30]));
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
    let mut put_timeout = Duration::MAX;
    if let Some(max_jobs) = max_jobs {
        options = options.max_jobs(max_jobs);
        // Throttled jobs can fill the queue for longer than the simulation lasts.
        put_timeout = DELAY_MAX;
    }
    let jobs = JobQueue::with_options(&task.zk, JOBS_PATH, options);
    task.spawn(|task| produce_jobs(task, jobs.clone(), settings, put_timeout));
    task.spawn(|task| retry_dead_letters(task, jobs.clone()));
    task.spawn_background(|task| restart_workers(task, jobs));
}

async fn produce_jobs(
    mut task: AppTask,
    jobs: JobQueue<String>,
    settings: RetrySettings,
    put_timeout: Duration,
) {
    while task.wait_think_time().await {
        let (names, delay) = if task.random.chance(250) {
            let kind = task.random.pick(&[GOOD_JOB, FLAKY_JOB]);
            (
                vec![draw_name(&mut task, kind)],
                Some(draw_delay(&mut task)),
            )
        } else {
            (draw_batch(&mut task), None)
        };
        let report = |event| {
            for name in &names {
                task.report(AppReport::Job(name.clone(), event));
            }
        };
        report(JobReport::Offered(settings, delay));
        let session = task.zk.session();
        let put = async {
            match (delay, names.as_slice()) {
                (Some(delay), [name]) => jobs.put_after(delay, name).await,
                _ => jobs.put_all(&names).await,
            }
        };
        let Ok(added) = timeout(put_timeout, put).await else {
            continue;
        };
        match &added {
            Ok(()) => report(JobReport::Added),
            Err(Error::Client(error))
                if error.outcome() == Outcome::Unknown && session.end().is_some() => {}
            Err(_) => report(JobReport::NotAdded),
        }
        task.allow_loss("put", added);
    }
}

/// Draws a good job, and the failing jobs ahead of it.
fn draw_batch(task: &mut AppTask) -> Vec<String> {
    let kind = task.random.pick(&[FLAKY_JOB, POISON_JOB, THROTTLED_JOB]);
    let mut kinds = vec![kind; task.random.pick(&[0, 1, 1, 3])];
    kinds.push(GOOD_JOB);
    Vec::from_iter(kinds.into_iter().map(|kind| draw_name(task, kind)))
}

fn draw_name(task: &mut AppTask, kind: &str) -> String {
    format!("{kind}-{:014x}", task.draw_unique_number())
}

fn draw_delay(task: &mut AppTask) -> Duration {
    let delay = Duration::from_millis(task.random.log_uniform(10, 5_000));
    delay.min(DELAY_MAX)
}

/// The operators of all applications retry the oldest dead letter, so their calls can collide.
async fn retry_dead_letters(mut task: AppTask, jobs: JobQueue<String>) {
    task.think_time *= 3;
    while task.wait_think_time().await {
        let retried = retry_oldest_dead_letter(&jobs).await;
        task.allow_loss("retry", retried);
    }
}

async fn retry_oldest_dead_letter(jobs: &JobQueue<String>) -> Result<()> {
    for job in jobs.list(JobState::Dead, 1).await? {
        jobs.retry(job.id).await?;
    }
    Ok(())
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
        JobReport::Begun(job.attempt()),
    ));
    let claim = HeldResource::exclusive(name, job.token());
    task.report(AppReport::Holding(claim.clone()));
    if task.random.chance(500) {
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
