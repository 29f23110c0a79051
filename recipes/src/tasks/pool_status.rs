//! Reads the tasks of a pool with their workers, for operators.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use futures::future::join3;
use futures::{StreamExt, TryStreamExt};
use tracing::warn;
use zk_client::__private::pipeline;
use zk_client::ErrorKind;

use super::declines::Declines;
use super::pool_division::PoolDivision;
use super::worker_group::member_id;
use super::{Standby, Task, TaskPool};
use crate::error::Result;
use crate::fencing_token::FencingToken;
use crate::layout::{
    Layout, POOL_MEMBERS, POOL_TASKS, child_path, is_reserved_name, is_worker_node,
};
use crate::support::arguments::check_path;
use crate::support::stale_reads::read_after_sync;

/// A task and the members that work on it or stand by.
///
/// ```
/// # use zk_recipes::{tasks::*, *};
/// # zk_testkit::run_example(async |zk, _| {
/// let pool = TaskPool::new(&zk, "/copy");
/// pool.publish("orders", &Task::new("from A to B")).await?;
/// assert!(matches!(pool.status().await?[..], [TaskStatus { worker: None, .. }]));
/// # Ok(()) });
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TaskStatus {
    /// The name of the task.
    pub name: String,
    /// The task.
    pub task: Task,
    /// The id of the member that works on the task.
    pub worker: Option<String>,
    /// The ids of the members that stand by. The first one takes over if only the worker fails.
    pub standby: Vec<String>,
    /// The last saved position. It is empty if no position was saved.
    pub position: Bytes,
    /// When the position was saved, according to the leader's clock. `None` before the first
    /// worker.
    pub saved: Option<SystemTime>,
}

/// A status without its standby members, and the token of its worker.
struct ElectedTask {
    status: TaskStatus,
    token: Option<FencingToken>,
}

impl TaskPool {
    /// Reads all tasks and their members. Leaves out a task that this client cannot read.
    ///
    /// The call sends four requests for each task, and takes two round trips for 256 tasks.
    ///
    /// # Errors
    /// [`Error::Client`](crate::Error::Client) if a server refuses a request.
    pub async fn status(&self) -> Result<Vec<TaskStatus>> {
        check_path(&self.path)?;
        let names = self.list_names(POOL_TASKS).await?;
        let reads = names.into_iter().map(|name| async move {
            match self.read_elected_task(&name).await {
                Err(error) if error.kind() == Some(&ErrorKind::NoAuth) => {
                    warn!(path = self.path, name, %error, "ignoring a task that cannot be read");
                    Ok(None)
                }
                status => status,
            }
        });
        let tasks = pipeline(reads).try_collect::<Vec<_>>().await?;
        let tasks: Vec<_> = tasks.into_iter().flatten().collect();

        let mut statuses: Vec<_> = tasks.iter().map(|task| task.status.clone()).collect();
        if statuses
            .iter()
            .any(|status| status.task.standby != Standby::Cold)
        {
            self.add_standby_members(&mut statuses, &tasks).await?;
        }
        Ok(statuses)
    }

    /// The names in a subdirectory, in order.
    async fn list_names(&self, subdirectory: &str) -> Result<Vec<String>> {
        let directory = self.subdirectory_path(subdirectory);
        let list = || self.zk.children(&directory).optional();
        let children = read_after_sync(&self.zk, &directory, list).await?;
        let mut names = children.map_or_else(Vec::new, |list| list.names);
        names.retain(|name| !is_reserved_name(name));
        names.sort_unstable();
        Ok(names)
    }

    async fn read_elected_task(&self, name: &str) -> Result<Option<ElectedTask>> {
        let paths = self.task_paths(name);
        let election = self.election(paths.workers, "");
        let task = self.zk.get(&paths.task).optional();
        let progress = self.zk.get(paths.progress).optional();
        let (task, progress, candidates) = join3(task, progress, election.read_queue()).await;
        let task = task?.and_then(|node| Task::from_node(&paths.task, &node.data, &node.stat));
        let Some(task) = task else {
            return Ok(None);
        };
        let progress = progress?;
        let saved = progress
            .as_ref()
            .map(|node| UNIX_EPOCH + Duration::from_millis(node.stat.mtime.unsigned_abs()));

        let candidates = candidates?;
        let worker = candidates.first();
        let status = TaskStatus {
            name: name.to_owned(),
            task,
            worker: worker.map(|worker| String::from_utf8_lossy(&worker.id).into_owned()),
            standby: Vec::new(),
            position: progress.map_or_else(Bytes::new, |node| node.data),
            saved,
        };
        let token = worker.map(|worker| worker.token);
        Ok(Some(ElectedTask { status, token }))
    }

    /// A standby has no znode, so this computes what the members would do without each worker.
    async fn add_standby_members(
        &self,
        statuses: &mut [TaskStatus],
        tasks: &[ElectedTask],
    ) -> Result<()> {
        let (members, declines) = self.read_members().await?;
        let members: Vec<_> = members.iter().map(String::as_str).collect();
        let division = describe_division(tasks, &declines);
        let successors = division.assign_successors(&members).await;
        for status in statuses {
            let Some(&successor) = successors.get(status.name.as_str()) else {
                continue;
            };
            let worker = status.worker.as_deref();
            let others = members.iter().copied();
            let others = others.filter(|&member| member != successor && Some(member) != worker);
            let ids = std::iter::once(successor).chain(others).map(str::to_owned);
            status.standby = match status.task.standby {
                Standby::Cold => Vec::new(),
                Standby::Warm => ids.take(1).collect(),
                Standby::Hot => ids.collect(),
            };
        }
        Ok(())
    }

    /// Returns the ids of the live members in order, and their declines.
    async fn read_members(&self) -> Result<(Vec<String>, Declines)> {
        let directory = self.subdirectory_path(POOL_MEMBERS);
        let has_kazoo_layout = self.options.lock.effective_layout() == Layout::Kazoo;
        let read = |name: String| {
            let node = self.zk.get(child_path(&directory, &name)).optional();
            async move { (node.await, name) }
        };
        let mut reads = pipeline(self.list_names(POOL_MEMBERS).await?.into_iter().map(read));
        let mut ids = Vec::new();
        let mut declines = Declines::default();
        while let Some((node, name)) = reads.next().await {
            if let Some(node) = node?
                && is_worker_node(&name, &node.data, &node.stat, has_kazoo_layout)
            {
                declines.add_member(&name, &node.data).await;
                ids.push(member_id(&name, has_kazoo_layout).to_owned());
            }
        }
        ids.sort_unstable();
        Ok((ids, declines))
    }
}

fn describe_division<'a>(tasks: &'a [ElectedTask], declines: &'a Declines) -> PoolDivision<'a> {
    let mut active: Vec<_> = tasks
        .iter()
        .filter(|task| !task.status.task.paused)
        .collect();
    let names = active
        .iter()
        .map(|task| task.status.name.as_str())
        .collect();
    active.sort_by_key(|task| task.token);
    let workers = active.into_iter().filter_map(|ElectedTask { status, .. }| {
        Some((status.name.as_str(), status.worker.as_deref()?))
    });
    PoolDivision {
        tasks: names,
        workers: workers.collect(),
        declines,
    }
}
