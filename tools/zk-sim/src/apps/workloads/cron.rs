//! A scheduled job whose instances restart, fail, and have two schedules.
//!
//! The servers' clocks jump. The time of day of the applications is either years ahead of them, or
//! right, so that it confirms a correction.

use std::time::{Duration, SystemTime};

use tokio::time::sleep;
use zk_client::CancellationToken;
use zk_recipes::cron::{CronOptions, CronRun};
use zk_recipes::{CronJob, JobError, Schedule};

use super::handlers::{HandlerPlan, ReturnReport, STARTS_MAX, starts_with_pause};
use crate::apps::journal::{AppReport, HeldResource};
use crate::apps::task::AppTask;

pub(crate) const CRON_PATH: &str = "/cron/job";
/// The transaction that completes a run writes its scheduled time here.
pub(crate) const COMPLETED_PATH: &str = "/cron/completed";
/// The instance reads the clock by a write, before and after it waits, and once more if it wakes
/// early. It records the begin and the end of the run, and the handler completes the run.
const WRITES_PER_RUN: usize = 6;

/// A handler has been called.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RunReport {
    pub(crate) scheduled_at: SystemTime,
    pub(crate) attempt: u32,
    pub(crate) token: i64,
}

/// The options and the behaviour on which all instances agree.
#[derive(Debug, Clone)]
struct CronPlan {
    period: Duration,
    has_two_versions: bool,
    max_attempts: u32,
    starting_deadline: Option<Duration>,
    handlers: HandlerPlan,
}

impl CronPlan {
    fn draw(task: &mut AppTask) -> Self {
        let random = &mut task.common_random;
        let period = Duration::from_millis(random.log_uniform(500, 10_000));
        Self {
            period,
            has_two_versions: random.chance(300),
            max_attempts: random.pick(&[1, 2, 3, 3, 5]),
            starting_deadline: random.chance(250).then_some(period / 2),
            handlers: HandlerPlan::draw(task),
        }
    }

    /// The attempts of all scheduled times, and those after a snooze. Jumps of the servers' clocks
    /// cause a few more.
    fn starts_max(&self) -> u128 {
        let attempts = starts_with_pause(self.period) * u128::from(self.max_attempts);
        STARTS_MAX + attempts + self.handlers.delay().map_or(0, starts_with_pause)
    }
}

/// The first application keeps its last instance until the end of the simulation.
pub(super) fn start(task: &mut AppTask) {
    let plan = CronPlan::draw(task);
    if let Some(deadline) = plan.starting_deadline {
        task.report(AppReport::StartingDeadline(deadline));
    }
    task.report(AppReport::PeriodicWrites {
        path: CRON_PATH,
        count: WRITES_PER_RUN,
        period: plan.period,
    });
    match task.app {
        0 => task.spawn_background(|task| restart_instances(task, plan, true)),
        _ => task.spawn(|task| restart_instances(task, plan, false)),
    }
}

async fn restart_instances(mut task: AppTask, plan: CronPlan, stays: bool) {
    while task.wait_think_time().await || stays {
        let ensured = task.zk.ensure(COMPLETED_PATH).await;
        if task
            .allow_loss("cron", ensured.map_err(Into::into))
            .is_none()
        {
            continue;
        }
        let result = run_instance(&mut task, &plan, stays).await;
        task.allow_transient("cron", result);
    }
}

/// Runs the job from the start of an instance to its shutdown.
async fn run_instance(task: &mut AppTask, plan: &CronPlan, stays: bool) -> zk_recipes::Result<()> {
    let is_new_version = plan.has_two_versions && task.random.chance(500);
    let period = plan.period * (1 + u32::from(is_new_version));
    let mut options = CronOptions::default()
        .max_attempts(plan.max_attempts)
        .backoff(period / task.random.pick(&[2, 8, 8, 32]))
        .shutdown_grace(task.random.exponential_delay(task.think_time / 2));
    if task.random.chance(700) {
        options = options.timeout(task.think_time * task.random.pick(&[1, 4]));
    }
    if let Some(deadline) = plan.starting_deadline {
        options = options.starting_deadline(deadline);
    }
    let (host, schedule) = (task.app.to_string(), Schedule::every(period)?);
    let job = CronJob::with_options(&task.zk, CRON_PATH, host, schedule, options);

    let shutdown = CancellationToken::new();
    let mut instance = task.fork();
    let running = job.run(shutdown.cancelled(), move |run| {
        handle_run(instance.fork(), plan.clone(), run)
    });
    let stop = async {
        while task.wait_think_time().await && task.random.chance(900) {}
        if !(stays && task.journal.is_finish_requested()) {
            shutdown.cancel();
        }
    };
    futures::future::join(running, stop).await.0
}

async fn handle_run(mut task: AppTask, plan: CronPlan, run: CronRun) -> Result<(), JobError> {
    let scheduled_at = run.scheduled_at();
    task.report(AppReport::Run(RunReport {
        scheduled_at,
        attempt: run.attempt(),
        token: run.token().get(),
    }));
    let resource = HeldResource::exclusive(CRON_PATH, run.token());
    let handlers = &plan.handlers;
    if !handlers.returns_at_once {
        let resources = [resource];
        let holding = task.hold(&resources, &run);
        handlers.stop.run_until_stop(&run, holding).await;
    }
    if let Some(result) = handlers.draw_result(&mut task) {
        task.report(AppReport::Returned(ReturnReport {
            item: CRON_PATH.to_owned(),
            member: format!("app{}", task.app),
            starts_max: plan.starts_max(),
        }));
        result.into_result()?;
    }

    let time_ms = scheduled_at
        .duration_since(SystemTime::UNIX_EPOCH)?
        .as_millis();
    let txn = task.zk.txn().set(COMPLETED_PATH, time_ms.to_string());
    let completed = run.complete(txn).await;
    task.allow_loss("complete", completed).ok_or("no result")?;
    if task.draw_mishap(200) {
        sleep(task.think_time).await;
        return Err("a mishap after the completion".into());
    }
    Ok(())
}
