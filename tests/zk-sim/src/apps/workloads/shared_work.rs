//! Partitions and tasks, which the applications divide among themselves.

use std::future::pending;
use std::time::Duration;

use futures::FutureExt as _;
use tokio::time::sleep;
use zk_recipes::tasks::{
    PartitionGuard, PartitionerOptions, Standby, Task, TaskGuard, TaskPoolOptions,
};
use zk_recipes::{Partitioner, TaskPool, Term};

use crate::apps::task::AppTask;
use crate::apps::{AppReport, HeldResource};

const PARTITIONER_PATH: &str = "/partitioner";
const TASK_POOL_PATH: &str = "/pool";
/// The names of the partitions and of the tasks.
pub(crate) const WORK_NAMES: [&str; 4] = ["a", "b", "c", "d"];
/// The time between two reports of a holder.
const REPORT_INTERVAL: Duration = Duration::from_millis(200);
const SETTLE_TIME: Duration = Duration::from_millis(200);
const SHUTDOWN_GRACE: Duration = REPORT_INTERVAL.saturating_mul(3);

/// Each report but the first has the name of a partition or task, and the token of its holder.
#[derive(Debug, Clone)]
pub(crate) enum WorkReport {
    Joined,
    Began(String, i64),
    Ended(String, i64),
    /// A worker continues a task at this position.
    Loaded(String, i64, u64),
    /// A worker has saved this position.
    Saved(String, i64, u64),
}

/// Half of the members use `run`, and the others use `join`.
pub(super) async fn use_partitioner(mut task: AppTask) {
    let options = PartitionerOptions::default()
        .settle(SETTLE_TIME)
        .shutdown_grace(SHUTDOWN_GRACE);
    let partitioner = Partitioner::with_options(&task.zk, PARTITIONER_PATH, WORK_NAMES, options);
    let id = task.draw_member_id();
    task.report(AppReport::Work(PARTITIONER_PATH, WorkReport::Joined));
    if task.random.chance(500) {
        let handler = |guard| work_on_partition(task.fork(), guard).map(Ok);
        let result = partitioner.run(&id, pending::<()>(), handler).await;
        task.expect_item("partitions", Some(result));
        return;
    }
    let mut partitions = partitioner.join(&id);
    while let Some(guard) = task.expect_item("partitions", partitions.next().await) {
        task.spawn_background(|task| work_on_partition(task, guard));
    }
}

async fn work_on_partition(task: AppTask, guard: PartitionGuard) {
    hold_until_lost(task, PARTITIONER_PATH, guard.item(), &guard).await;
}

pub(super) fn start_task_pool(task: &mut AppTask) {
    let options = TaskPoolOptions::default()
        .settle(SETTLE_TIME)
        .shutdown_grace(SHUTDOWN_GRACE);
    let pool = TaskPool::with_options(&task.zk, TASK_POOL_PATH, options);
    task.spawn(|task| publish_tasks(task, pool.clone()));
    task.spawn_background(|task| work_on_tasks(task, pool));
}

/// Publishes all tasks, and then changes one now and then.
async fn publish_tasks(mut task: AppTask, pool: TaskPool) {
    for name in WORK_NAMES {
        while task
            .allow_loss("publish", pool.publish(name, &Task::new("")).await)
            .is_none()
        {
            task.wait_think_time().await;
        }
    }
    task.think_time *= 4;
    while task.wait_think_time().await {
        let standby = task
            .random
            .pick(&[Standby::Cold, Standby::Warm, Standby::Hot]);
        let name = task.random.pick(&WORK_NAMES);
        task.allow_loss(
            "publish",
            pool.publish(name, &Task::new("").standby(standby)).await,
        );
    }
}

async fn work_on_tasks(mut task: AppTask, pool: TaskPool) {
    let id = task.draw_member_id();
    task.report(AppReport::Work(TASK_POOL_PATH, WorkReport::Joined));
    if task.random.chance(500) {
        let handler = |guard| work_on_task(task.fork(), guard).map(Ok);
        let result = pool.run(&id, pending::<()>(), handler).await;
        task.expect_item("tasks", Some(result));
        return;
    }
    let mut guards = pool.join(&id);
    while let Some(guard) = task.expect_item("tasks", guards.next().await) {
        task.spawn_background(|task| work_on_task(task, guard));
    }
}

async fn work_on_task(mut task: AppTask, guard: TaskGuard) {
    let holding = hold_until_lost(task.fork(), TASK_POOL_PATH, guard.name(), &guard);
    futures::join!(holding, save_positions(task, &guard));
}

/// Saves growing positions. The last attempt follows the end of the term, to test the fence.
async fn save_positions(mut task: AppTask, guard: &TaskGuard) {
    let (name, token) = (guard.name(), guard.token().get());
    let mut position = String::from_utf8_lossy(guard.position())
        .parse()
        .unwrap_or(0);
    task.report(AppReport::Work(
        TASK_POOL_PATH,
        WorkReport::Loaded(name.into(), token, position),
    ));
    while guard.is_held() && guard.run(task.wait_think_time()).await.unwrap_or(true) {
        position += 1;
        if task
            .allow_loss("save", guard.save(position.to_string()).await)
            .is_some()
        {
            task.report(AppReport::Work(
                TASK_POOL_PATH,
                WorkReport::Saved(name.into(), token, position),
            ));
        }
    }
}

async fn hold_until_lost(task: AppTask, path: &'static str, name: &str, term: &Term) {
    let resource = HeldResource::exclusive(format!("{path}/{name}"), term.token());
    task.report(AppReport::Work(
        path,
        WorkReport::Began(name.into(), resource.token),
    ));
    let _ended = ReportOnDrop {
        task: &task,
        report: AppReport::Work(path, WorkReport::Ended(name.into(), resource.token)),
    };
    let work = async {
        loop {
            task.report(AppReport::Holding(resource.clone()));
            sleep(REPORT_INTERVAL).await;
        }
    };
    let _lost: Result<(), _> = term.run(work).await;
}

/// A recipe's `run` ends its handler by dropping it.
struct ReportOnDrop<'a> {
    task: &'a AppTask,
    report: AppReport,
}

impl Drop for ReportOnDrop<'_> {
    fn drop(&mut self) {
        self.task.report(self.report.clone());
    }
}
