//! A scheduled job whose instances restart, fail, and have two schedules.
//!
//! The time of day of the applications is years ahead of the servers' clocks, which also jump.

use std::time::{Duration, SystemTime};

use tokio::time::sleep;
use zk_client::CancellationToken;
use zk_recipes::cron::{CronOptions, CronRun};
use zk_recipes::{CronJob, JobError, Schedule};

use crate::apps::journal::{AppReport, HeldResource};
use crate::apps::task::AppTask;

pub(crate) const CRON_PATH: &str = "/cron/job";
/// The transaction that completes a run writes its scheduled time here.
pub(crate) const COMPLETED_PATH: &str = "/cron/completed";

/// A handler has been called.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RunReport {
    pub(crate) scheduled_at: SystemTime,
    pub(crate) attempt: u32,
    pub(crate) token: i64,
}

pub(super) async fn use_cron_job(mut task: AppTask) {
    let common_period = Duration::from_millis(task.common_random.log_uniform(500, 10_000));
    let has_two_versions = task.common_random.chance(300);
    while task.wait_think_time().await {
        let ensured = task.zk.ensure(COMPLETED_PATH).await;
        if task
            .allow_loss("cron", ensured.map_err(Into::into))
            .is_none()
        {
            continue;
        }
        let is_new_version = has_two_versions && task.random.chance(500);
        let period = common_period * (1 + u32::from(is_new_version));
        let result = run_instance(&mut task, period).await;
        task.allow_transient("cron", result);
    }
}

/// Runs the job from the start of an instance to its shutdown.
async fn run_instance(task: &mut AppTask, period: Duration) -> zk_recipes::Result<()> {
    let options = CronOptions::default()
        .backoff(period / 8)
        .timeout(task.think_time * 4)
        .shutdown_grace(task.random.exponential_delay(task.think_time / 2));
    let (host, schedule) = (task.app.to_string(), Schedule::every(period)?);
    let job = CronJob::with_options(&task.zk, CRON_PATH, host, schedule, options);

    let shutdown = CancellationToken::new();
    let mut instance = task.fork();
    let running = job.run(shutdown.cancelled(), move |run| {
        handle_run(instance.fork(), run)
    });
    let stop = async {
        while task.wait_think_time().await && task.random.chance(900) {}
        shutdown.cancel();
    };
    futures::future::join(running, stop).await.0
}

async fn handle_run(mut task: AppTask, run: CronRun) -> Result<(), JobError> {
    let scheduled_at = run.scheduled_at();
    task.report(AppReport::Run(RunReport {
        scheduled_at,
        attempt: run.attempt(),
        token: run.token().get(),
    }));
    let resource = HeldResource::exclusive(CRON_PATH, run.token());
    task.hold(&[resource], &run).await;
    if task.draw_mishap(300) {
        return Err("a mishap".into());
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
