//! Leaderships, partitions and tasks: work that must always have one holder among the applications.
//!
//! The members restart now and then. The last ones stay until the end of the simulation.

use std::future::pending;
use std::time::Duration;

use futures::{FutureExt as _, Stream, StreamExt as _};
use tokio::time::sleep;
use zk_recipes::election::{ElectionOptions, LeaderGuard};
use zk_recipes::tasks::{
    PartitionGuard, PartitionerOptions, Standby, Task, TaskGuard, TaskPoolOptions,
};
use zk_recipes::{JobError, LeaderLatch, LeaderSelector, Partitioner, Result, TaskPool, Term};

use super::handlers::{
    HandlerPlan, HandlerResult, ReturnReport, STARTS_MAX, draw_grace, starts_with_pause,
};
use crate::apps::task::AppTask;
use crate::apps::{AppReport, HeldResource};
use crate::random::Random;

/// An election is cheap, so a simulation has several, each with its own options and handlers.
const ELECTION_PATHS: [&str; 4] = ["/election-1", "/election-2", "/election-3", "/election-4"];
const PARTITIONER_PATH: &str = "/partitioner";
const TASK_POOL_PATH: &str = "/pool";
/// The only item of an election.
pub(super) const LEADERSHIP: &str = "leadership";
/// The names of the partitions and of the tasks. A simulation uses the first ones.
const WORK_NAMES: [&str; 7] = ["a", "b", "c", "d", "e", "f", "g"];
/// The time between two reports of a holder.
const REPORT_INTERVAL: Duration = Duration::from_millis(200);
/// A candidate waits at least this long if its handler requests a delay.
const LEADER_DELAY_MIN: Duration = Duration::from_millis(50);

/// A text and a number in a report are the name of an item, and the token of its holder.
#[derive(Debug, Clone)]
pub(crate) enum WorkReport {
    /// The application takes part in the work on these items.
    Joined(&'static [&'static str]),
    /// An operator has moved the leadership.
    HandedOver,
    /// A watchdog has ended a term.
    Stalled,
    Began(String, i64),
    Ended(String, i64),
    /// A worker continues a task at this position.
    Loaded(String, i64, u64),
    /// A worker has saved this position.
    Saved(String, i64, u64),
}

pub(super) fn start_elections(task: &mut AppTask) {
    for path in ELECTION_PATHS {
        let member = WorkMember::draw(task, path, &[LEADERSHIP]);
        let cooldown = Duration::from_millis(task.common_random.pick(&[0, 0, 0, 0, 0, 300, 3_000]));
        let is_latch = task.common_random.chance(500);
        task.spawn_background(|task| run_candidates(task, member, cooldown, is_latch));
    }
}

async fn run_candidates(
    mut task: AppTask,
    mut member: WorkMember,
    cooldown: Duration,
    is_latch: bool,
) {
    let options = ElectionOptions::default()
        .cooldown(cooldown)
        .shutdown_grace(member.grace);
    if let Some(delay) = member.handlers.delay() {
        member.starts_max += starts_with_pause(delay.max(LEADER_DELAY_MIN));
    }
    if !cooldown.is_zero() {
        member.starts_max = member.starts_max.min(starts_with_pause(cooldown));
    }
    let zk = task.zk.clone();
    loop {
        let shutdown = member.restart(&mut task);
        let handler = |guard: LeaderGuard| lead(task.fork(), member.clone(), guard);
        let result = if is_latch {
            let latch = LeaderLatch::with_options(&zk, member.path, &member.id, options.clone());
            latch.run(shutdown, handler).await
        } else {
            let selector =
                LeaderSelector::with_options(&zk, member.path, &member.id, options.clone());
            selector.run(shutdown, handler).await
        };
        if let Err(error) = result {
            return task.report_failure("election", &error);
        }
    }
}

async fn lead(task: AppTask, member: WorkMember, guard: LeaderGuard) -> Result<(), JobError> {
    member.hold(task, LEADERSHIP, &guard).await.into_result()
}

/// Half of the members use `run`, and the others use `join`.
pub(super) async fn use_partitioner(mut task: AppTask) {
    let names = draw_names(&mut task.common_random);
    let mut member = WorkMember::draw(&mut task, PARTITIONER_PATH, names);
    let options = PartitionerOptions::default()
        .settle(draw_settle_time(&mut task.common_random))
        .shutdown_grace(member.grace);
    let partitioner =
        Partitioner::with_options(&task.zk, PARTITIONER_PATH, names.iter().copied(), options);
    loop {
        let shutdown = member.restart(&mut task);
        let uses_run = task.random.chance(500);
        let handler = |guard| work_on_partition(task.fork(), member.clone(), guard);
        let result = if uses_run {
            partitioner.run(&member.id, shutdown, handler).await
        } else {
            spawn_handlers(partitioner.join(&member.id), shutdown, handler).await
        };
        if let Err(error) = result {
            return task.report_failure("partitions", &error);
        }
    }
}

async fn work_on_partition(
    task: AppTask,
    member: WorkMember,
    guard: PartitionGuard,
) -> Result<(), JobError> {
    member.hold(task, guard.item(), &guard).await.into_result()
}

pub(super) fn start_task_pool(task: &mut AppTask) {
    let names = draw_names(&mut task.common_random);
    let member = WorkMember::draw(task, TASK_POOL_PATH, names);
    let random = &mut task.common_random;
    let options = TaskPoolOptions::default()
        .settle(draw_settle_time(random))
        .shutdown_grace(member.grace);
    let standbys = random.pick::<&[Standby]>(&[
        &[Standby::Cold],
        &[Standby::Warm],
        &[Standby::Hot],
        &[Standby::Warm, Standby::Hot],
        &[Standby::Cold, Standby::Warm, Standby::Hot],
        &[Standby::Cold, Standby::Warm, Standby::Hot],
    ]);
    let pool = TaskPool::with_options(&task.zk, TASK_POOL_PATH, options);
    task.spawn(|task| publish_tasks(task, pool.clone(), names, standbys));
    task.spawn_background(|task| work_on_tasks(task, member, pool));
}

/// Publishes all tasks, and then changes one now and then.
async fn publish_tasks(
    mut task: AppTask,
    pool: TaskPool,
    names: &'static [&'static str],
    standbys: &'static [Standby],
) {
    for name in names {
        while publish_task(&mut task, &pool, name, standbys)
            .await
            .is_none()
        {
            task.wait_think_time().await;
        }
    }
    task.think_time *= 4;
    while task.wait_think_time().await {
        let name = task.random.pick(names);
        publish_task(&mut task, &pool, name, standbys).await;
    }
}

async fn publish_task(
    task: &mut AppTask,
    pool: &TaskPool,
    name: &str,
    standbys: &[Standby],
) -> Option<()> {
    let data = task.random.pick(&["", "changed"]);
    let published = Task::new(data).standby(task.random.pick(standbys));
    task.allow_loss("publish", pool.publish(name, &published).await)
}

/// Half of the members use `run`, and the others use `join`.
async fn work_on_tasks(mut task: AppTask, mut member: WorkMember, pool: TaskPool) {
    loop {
        let shutdown = member.restart(&mut task);
        let uses_run = task.random.chance(500);
        let handler = |guard| work_on_task(task.fork(), member.clone(), guard);
        let result = if uses_run {
            pool.run(&member.id, shutdown, handler).await
        } else {
            spawn_handlers(pool.join(&member.id), shutdown, handler).await
        };
        if let Err(error) = result {
            return task.report_failure("tasks", &error);
        }
    }
}

async fn work_on_task(
    mut task: AppTask,
    member: WorkMember,
    guard: TaskGuard,
) -> Result<(), JobError> {
    let holding = member.hold(task.fork(), guard.name(), &guard).shared();
    let saving = save_positions(task, &guard, holding.clone());
    futures::join!(saving, holding).1.into_result()
}

/// Saves growing positions until the handler has a result. The last attempt follows the end of the
/// term, to test the fence.
async fn save_positions(mut task: AppTask, guard: &TaskGuard, result: impl Future) {
    let (name, token) = (guard.name(), guard.token().get());
    let mut position = String::from_utf8_lossy(guard.position())
        .parse()
        .unwrap_or(0);
    task.report(AppReport::Work(
        TASK_POOL_PATH,
        WorkReport::Loaded(name.into(), token, position),
    ));
    let mut result = std::pin::pin!(result);
    while guard.is_held() {
        let is_due = tokio::select! {
            biased;
            is_due = guard.run(task.wait_think_time()) => is_due.unwrap_or(true),
            _ = &mut result => false,
        };
        if !is_due {
            return;
        }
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

/// Runs a handler for each guard from `join`, until the shutdown. The recipe receives no result, so
/// each handler that returns by itself has failed.
async fn spawn_handlers<G, F>(
    guards: impl Stream<Item = Result<G>>,
    shutdown: impl Future,
    mut handler: impl FnMut(G) -> F,
) -> Result<()>
where
    F: Future<Output = Result<(), JobError>> + Send + 'static,
{
    let mut guards = std::pin::pin!(guards.take_until(shutdown));
    while let Some(guard) = guards.next().await {
        tokio::spawn(handler(guard?));
    }
    match guards.is_stopped() {
        true => Ok(()),
        false => Err(zk_recipes::Error::Stopped),
    }
}

fn draw_names(random: &mut Random) -> &'static [&'static str] {
    WORK_NAMES.split_at(random.pick(&[1, 2, 3, 4, 5, 7])).0
}

fn draw_settle_time(random: &mut Random) -> Duration {
    Duration::from_millis(random.pick(&[0, 50, 200, 1_000, 2_000]))
}

/// A candidate of an election, or a member of a partitioner or a pool.
#[derive(Debug, Clone)]
struct WorkMember {
    path: &'static str,
    id: String,
    grace: Duration,
    handlers: HandlerPlan,
    restart_per_mille: u32,
    starts_max: u128,
}

impl WorkMember {
    fn draw(task: &mut AppTask, path: &'static str, names: &'static [&'static str]) -> Self {
        task.report(AppReport::Work(path, WorkReport::Joined(names)));
        Self {
            path,
            id: String::new(),
            grace: draw_grace(&mut task.common_random),
            handlers: HandlerPlan::draw(task),
            // A new member reads everything again, so restarts hide a member that waits forever.
            restart_per_mille: task.common_random.pick(&[0, 0, 100]),
            starts_max: STARTS_MAX,
        }
    }

    /// Takes a new id. Returns the signal for the next shutdown.
    fn restart(&mut self, task: &mut AppTask) -> impl Future<Output = ()> + use<> {
        self.id = task.draw_member_id();
        task.fork().wait_for_mishap(self.restart_per_mille)
    }

    /// Holds an item until the handler returns by itself, or has stopped.
    async fn hold(&self, mut task: AppTask, name: &str, term: &Term) -> HandlerResult {
        let holding = report_holding(task.fork(), self.path, name, term);
        // A guard from `join` ends with its recall, and the application itself limits its grace.
        let recall = async {
            holding.await;
            sleep(self.grace).await;
        };
        let work = async {
            let Ok(result) = term.run(self.handlers.work(&mut task)).await else {
                return pending().await;
            };
            task.report(AppReport::Returned(ReturnReport {
                item: format!("{}/{name}", self.path),
                member: self.id.clone(),
                starts_max: self.starts_max,
            }));
            result
        };
        tokio::select! {
            biased;
            () = self.handlers.stop.run_until_stop(term, recall) => HandlerResult::Done,
            result = work => result,
        }
    }
}

/// Reports that the application holds an item, until the term ends or the future is dropped.
pub(super) async fn report_holding(task: AppTask, path: &'static str, name: &str, term: &Term) {
    let resource = HeldResource::exclusive(format!("{path}/{name}"), term.token());
    task.report(AppReport::Work(
        path,
        WorkReport::Began(name.into(), resource.token),
    ));
    let _ended = ReportEndOnDrop {
        task: &task,
        path,
        name,
        term,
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
struct ReportEndOnDrop<'a> {
    task: &'a AppTask,
    path: &'static str,
    name: &'a str,
    term: &'a Term,
}

impl Drop for ReportEndOnDrop<'_> {
    fn drop(&mut self) {
        let ended = WorkReport::Ended(self.name.into(), self.term.token().get());
        self.task.report(AppReport::Work(self.path, ended));
    }
}
