//! Long-running tasks. As long as there are members, each task has a worker.
//!
//! ```text
//!  <path>/tasks/<name>      persistent; the task as JSON
//!  <path>/progress/<name>   persistent; how far its workers have come
//!  <path>/workers/<name>    an election; the leader works on the task
//!  <path>/members/<id>      ephemeral; a member
//!
//!  members or tasks change ─► divide: assign a worker and the standby members to each task
//!                                ├─► the worker: be a candidate
//!                                ├─► standby: wait until the worker is a candidate, be the next
//!                                └─► all others: be no candidate
//!  elected ─► read task and progress ─► guard ─► recalled: the task has changed,
//!                                                          or the worker that should have it waits
//! ```
//!
//! A task stays with its worker as long as the division is even. The division is computed from a
//! copy that may be outdated. Only the election determines which member works on a task.

use crate::core::stale_reads::is_stale_method;
use crate::layout::json::set_fields;
use crate::resource::Resource;
use serde_json::json;
use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tracing::warn;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;
use zk_client::{ErrorKind, Handle, Node, Stat};

use super::WorkOptions;
use super::assignment::{assign_evenly, assign_successors};
use super::guard_stream::{GuardSender, Member, guard_stream, spawn_member};
use super::task::{Standby, Task, TaskGuard, TaskPaths};
use super::worker_group::WorkerGroup;
use crate::core::arguments::{check_name, check_path};
use crate::core::attempts::RetryExt;
use crate::core::lock_queue::{LockQueue, wait_for_children};
use crate::core::znode_cache::{CacheOptions, CacheScope, Change, Snapshot, ZnodeCache};
use crate::error::{Error, LossReason, Result, is_write_conflict};
use crate::layout::{LockKind, child_path, is_reserved_name};

/// Number of tasks that [`TaskPool::status`] reads at the same time.
const CONCURRENT_READS_MAX: usize = 32;

/// Long-running tasks, such as the replication of a database, and the members that work on them.
/// Each task has one worker at a time. When the worker fails, another member continues from the
/// last saved position.
///
/// ```
/// # use {std::time::Duration, zk_recipes::{tasks::*, *}};
/// # zk_testkit::run_example(async |zk, _| {
/// async fn copy(task: &TaskGuard) -> zk_recipes::Result<()> {
///     println!("{}: continuing after {:?}", task.name(), task.position());
///     task.save("41").await
/// }
///
/// let pool = TaskPool::with_options(&zk, "/copy", WorkOptions::default().settle(Duration::ZERO));
/// pool.publish("orders", &Task::new("from A to B")).await?;
/// let mut tasks = pool.join("host-1");
/// while let Some(task) = tasks.next().await.transpose()? {
///     // The next worker can begin when the guard is dropped.
///     tokio::spawn(async move { task.try_run(copy(&task)).await });
/// #   break;
/// }
/// # Ok(()) });
/// ```
#[derive(Debug, Clone)]
pub struct TaskPool {
    zk: Handle,
    path: String,
    options: WorkOptions,
}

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
    /// The ids of the members that stand by. They take over in this order.
    pub standby: Vec<String>,
    /// The last saved position. It is empty if no position was saved.
    pub position: Bytes,
    /// When the position was saved, according to the leader's clock. `None` before the first
    /// worker.
    pub saved: Option<SystemTime>,
}

impl TaskPool {
    /// Returns the tasks at `path`. This sends no request.
    #[must_use]
    pub fn new(zk: &Handle, path: impl Into<String>) -> Self {
        Self::with_options(zk, path, WorkOptions::default())
    }

    /// Like [`new`](Self::new), with options.
    #[must_use]
    pub fn with_options(zk: &Handle, path: impl Into<String>, options: WorkOptions) -> Self {
        Self {
            zk: options.lock.apply_acl(zk).retrying(),
            path: path.into(),
            options,
        }
    }

    /// Adds a task or replaces the task with the same name. A replaced task starts again from the
    /// last saved position. All other tasks continue on their workers.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if `name` is not the name of a znode. [`Error::Client`] if a
    /// server refuses the request.
    ///
    /// # Cancel safety
    /// If you drop the future, the task may have been published.
    pub async fn publish(&self, name: &str, task: &Task) -> Result<()> {
        let json = serde_json::to_vec(task)?;
        let replace = |old: Option<&Node>| {
            // Data that is no JSON object has no fields to keep.
            let merged = old.and_then(|old| set_fields(&old.data, task).ok());
            Ok(Some(merged.unwrap_or_else(|| json.clone())))
        };
        self.update_task(name, replace).await.map(drop)
    }

    /// Reads a task. Returns `None` if it does not exist or cannot be decoded.
    ///
    /// # Errors
    /// [`Error::Client`] if a server refuses the request.
    pub async fn task(&self, name: &str) -> Result<Option<Task>> {
        let path = self.checked_task_paths(name)?.task;
        let node = self.zk.get(&*path).optional().await?;
        Ok(node.and_then(|node| Task::from_json(&path, &node.data)))
    }

    /// Pauses a task, and so recalls its guard. Returns `false` if the task does not exist.
    ///
    /// # Errors
    /// [`Error::Codec`] if the task is no JSON object. Otherwise as [`publish`](Self::publish).
    ///
    /// # Cancel safety
    /// If you drop the future, the task may have changed.
    pub async fn pause(&self, name: &str) -> Result<bool> {
        self.set_paused(name, true).await
    }

    /// Lets a paused task continue from the last saved position. Returns `false` if the task does
    /// not exist.
    ///
    /// # Errors
    /// As [`pause`](Self::pause).
    ///
    /// # Cancel safety
    /// If you drop the future, the task may have changed.
    pub async fn resume(&self, name: &str) -> Result<bool> {
        self.set_paused(name, false).await
    }

    async fn set_paused(&self, name: &str, paused: bool) -> Result<bool> {
        let change = |old: &Node| set_fields(&old.data, &json!({ "paused": paused }));
        self.update_task(name, |old| old.map(change).transpose())
            .await
    }

    /// Writes the result of `change` exactly once. Returns `false` if there is nothing to write.
    async fn update_task(
        &self,
        name: &str,
        change: impl Fn(Option<&Node>) -> Result<Option<Vec<u8>>>,
    ) -> Result<bool> {
        let (zk, path) = (&self.zk, self.checked_task_paths(name)?.task);
        let directory = self.subdirectory_path("tasks");
        loop {
            zk.sync(&path).await?;
            // The version of a task starts at zero again after a removal. The version of the
            // directory counts the removals.
            let removals = zk.exists(&directory).await?.map(|stat| stat.version);
            let old = zk.get(&path).optional().await?;
            let Some(json) = change(old.as_ref())? else {
                return Ok(false);
            };
            if removals.is_none() {
                zk.ensure(&directory).await?;
                continue;
            }
            let txn = match old {
                Some(old) => zk.txn().op(zk.set(&path, json).version(old.stat.version)),
                None => zk.txn().create(&path, json),
            };
            match txn.check(&directory, removals).commit_once().await {
                Err(error) if is_write_conflict(&error) => {}
                written => return Ok(written.map(|_| true)?),
            }
        }
    }

    /// Removes a task and its position. The worker's guard is recalled. If the task does not exist,
    /// this is not an error.
    ///
    /// The client needs the permission WRITE on `<path>/tasks`, and CREATE on `<path>/progress`, in
    /// addition to DELETE on both.
    ///
    /// # Errors
    /// [`Error::Client`] if a server refuses a request.
    ///
    /// # Cancel safety
    /// If you drop the future, the task may have been removed.
    pub async fn remove(&self, name: &str) -> Result<()> {
        let (zk, paths) = (&self.zk, self.checked_task_paths(name)?);
        loop {
            zk.sync(&*self.path).await?;
            if zk.exists(&*paths.task).await?.is_none() {
                return Ok(());
            }
            let txn = zk.txn().delete(&*paths.task);
            let mut txn = txn.set(self.subdirectory_path("tasks"), "");
            if zk.exists(&*paths.progress).await?.is_none() {
                // This create fails if a worker saves the first position meanwhile.
                zk.ensure(self.subdirectory_path("progress")).await?;
                txn = txn.create(&*paths.progress, "");
            }
            match txn.delete(&*paths.progress).commit_once().await {
                Err(error) if is_write_conflict(&error) => {}
                removed => return Ok(removed.map(drop)?),
            }
        }
    }

    /// Reads all tasks and their members. Leaves out a task that this client cannot read.
    ///
    /// # Errors
    /// [`Error::Client`] if a server refuses a request.
    pub async fn status(&self) -> Result<Vec<TaskStatus>> {
        check_path(&self.path)?;
        let children = self.zk.children(self.subdirectory_path("tasks")).optional();
        let mut names = children.await?.map_or_else(Vec::new, |list| list.names);
        names.retain(|name| !is_reserved_name(name));
        names.sort_unstable();
        let reads = names.into_iter().map(|name| async move {
            match self.read_task_status(&name).await {
                Err(error) if error.kind() == Some(&ErrorKind::NoAuth) => {
                    warn!(path = self.path, name, %error, "ignoring a task that cannot be read");
                    Ok(None)
                }
                status => status,
            }
        });
        let tasks = stream::iter(reads).buffered(CONCURRENT_READS_MAX);
        let tasks = tasks.try_collect::<Vec<_>>().await?;
        Ok(tasks.into_iter().flatten().collect())
    }

    is_stale_method!(zk);

    async fn read_task_status(&self, name: &str) -> Result<Option<TaskStatus>> {
        let Some(task) = self.task(name).await? else {
            return Ok(None);
        };
        let (zk, paths) = (&self.zk, self.task_paths(name));
        let progress = zk.get(&*paths.progress).optional().await?;
        let saved = progress
            .as_ref()
            .map(|node| UNIX_EPOCH + Duration::from_millis(node.stat.mtime.unsigned_abs()));
        let candidates = self.election(paths.workers, "").participants().await?;
        let mut ids = candidates
            .iter()
            .map(|candidate| String::from_utf8_lossy(&candidate.id).into_owned());
        Ok(Some(TaskStatus {
            name: name.to_owned(),
            task,
            worker: ids.next(),
            standby: ids.collect(),
            position: progress.map_or_else(Bytes::new, |node| node.data),
            saved,
        }))
    }

    /// Joins as a member until the returned value is dropped. The id must be unique. If two clients
    /// use the same id, the newest client replaces the other one. If the path or the id is invalid,
    /// the stream returns an error.
    ///
    /// # Panics
    /// Outside of a Tokio runtime.
    pub fn join(&self, id: &str) -> Tasks {
        let (guards, health) = spawn_member(&self.zk, self.start_member(id));
        Tasks::new(guards, health)
    }

    fn start_member(&self, id: &str) -> Result<PoolMember> {
        check_path(&self.path)?;
        let [members, tasks, workers] =
            ["members", "tasks", "workers"].map(|what| self.subdirectory_path(what));
        let cache = |path, scope| ZnodeCache::start(&self.zk, path, scope, CacheOptions::default());
        Ok(PoolMember {
            pool: self.clone(),
            group: WorkerGroup::join(&self.zk, members, id, &self.options)?,
            tasks: cache(tasks, CacheScope::Children),
            elections: cache(workers, CacheScope::Tree),
            candidates: BTreeMap::new(),
        })
    }

    fn subdirectory_path(&self, what: &str) -> String {
        child_path(&self.path, what)
    }

    fn checked_task_paths(&self, name: &str) -> Result<TaskPaths> {
        check_path(&self.path)?;
        check_name("name", name)?;
        Ok(self.task_paths(name))
    }

    fn task_paths(&self, name: &str) -> TaskPaths {
        let [task, progress, workers] = ["tasks", "progress", "workers"]
            .map(|what| child_path(&self.subdirectory_path(what), name));
        TaskPaths {
            name: name.to_owned(),
            task,
            progress,
            workers,
        }
    }

    /// Returns the election of a task's worker.
    fn election(&self, directory: String, id: &str) -> LockQueue {
        LockQueue::new(&self.zk, directory, self.options.lock.clone().data(id))
            .for_resource(Resource::Task)
    }
}

guard_stream! {
    /// The tasks on which a member of a [`TaskPool`] should work. The stream returns a task only
    /// after any earlier worker has stopped.
    ///
    /// If you drop the stream, the client is no longer a member, and all its tasks are recalled.
    ///
    /// ```
    /// # use {std::time::Duration, zk_recipes::{tasks::*, *}};
    /// # zk_testkit::run_example(async |zk, _| {
    /// let options = WorkOptions::default().settle(Duration::ZERO);
    /// let pool = TaskPool::with_options(&zk, "/copy", options);
    /// pool.publish("orders", &Task::new("from A to B")).await?;
    /// assert_eq!(pool.join("host-1").next().await.unwrap()?.name(), "orders");
    /// # Ok(()) });
    /// ```
    Tasks => TaskGuard
}

/// A task for which a member is responsible, either as its worker or on standby.
#[derive(Debug, Clone, PartialEq)]
struct TaskAssignment {
    task: Task,
    stat: Stat,
    /// The id of the member that should work on the task.
    worker: String,
}

/// The state of a member's background task.
struct PoolMember {
    pool: TaskPool,
    group: WorkerGroup,
    tasks: ZnodeCache,
    elections: ZnodeCache,
    /// For each task, the sender of its assignments and the background task that receives them.
    candidates: BTreeMap<String, (watch::Sender<TaskAssignment>, AbortOnDropHandle<()>)>,
}

impl Member for PoolMember {
    type Guard = TaskGuard;

    fn staleness_check(&self) -> impl Fn() -> bool + Send + Sync + 'static {
        let group = self.group.clone();
        let caches = [self.tasks.clone(), self.elections.clone()];
        move || group.is_stale() || caches.iter().any(ZnodeCache::is_stale)
    }

    async fn run(mut self, sender: Arc<GuardSender<TaskGuard>>) -> Error {
        let (mut seen, mut tasks) = (Snapshot::default(), BTreeMap::new());
        loop {
            let changed = tokio::select! {
                biased;
                changed = self.group.changed() => changed,
                changed = self.tasks.changed() => changed,
                changed = self.elections.changed() => changed,
            };
            if let Err(end) = changed {
                return end;
            }
            tokio::time::sleep(self.pool.options.settle).await;
            let older = std::mem::replace(&mut seen, self.tasks.snapshot());
            let mut changes = seen.changes_since(&older);
            while let Some(change) = changes.next().await {
                if let Change::Deleted(node) | Change::Changed { old: node, .. } = &change {
                    tasks.remove(node.name());
                }
                if let Change::Created(node) | Change::Changed { new: node, .. } = change
                    && let Some(task) = Task::from_json(node.path(), node.data())
                    && !task.paused
                {
                    tasks.insert(node.name().to_owned(), (task, *node.stat()));
                }
            }
            if let Some(members) = self.group.members() {
                self.update_candidates(self.assign_tasks(&tasks, &members), &sender);
            }
        }
    }
}

impl PoolMember {
    /// Returns the tasks for which this member is responsible.
    fn assign_tasks(
        &self,
        tasks: &BTreeMap<String, (Task, Stat)>,
        members: &[String],
    ) -> BTreeMap<String, TaskAssignment> {
        let names = Vec::from_iter(tasks.keys().map(String::as_str));
        let members = Vec::from_iter(members.iter().map(String::as_str));
        let elections = self.elections.snapshot();
        let mut workers = Vec::from_iter(names.iter().filter_map(|name| {
            let directory = elections.get(&self.pool.task_paths(name).workers)?.path();
            let first = (elections.children(directory)).min_by_key(|node| node.stat().czxid)?;
            Some((
                first.stat().mzxid,
                (*name, str::from_utf8(first.data()).ok()?),
            ))
        }));
        // A member that has too many tasks gives back those that it got last.
        workers.sort_unstable();
        let workers = Vec::from_iter(workers.into_iter().map(|(_, worker)| worker));
        let owners = assign_evenly(&names, &members, &workers);
        let successors = LazyCell::new(|| assign_successors(&owners, &members));
        let own = tasks.iter().filter_map(|(name, (task, stat))| {
            let stands_by = match task.standby {
                Standby::Cold => false,
                Standby::Warm => successors.get(&**name) == Some(&self.group.id()),
                Standby::Hot => true,
            };
            let worker = owners
                .get(&**name)
                .filter(|id| stands_by || **id == self.group.id())?;
            let (task, stat, worker) = (task.clone(), *stat, (*worker).to_owned());
            Some((name.clone(), TaskAssignment { task, stat, worker }))
        });
        own.collect()
    }

    /// Takes part only in the elections of these tasks.
    fn update_candidates(
        &mut self,
        own: BTreeMap<String, TaskAssignment>,
        sender: &Arc<GuardSender<TaskGuard>>,
    ) {
        self.candidates.retain(|name, _| own.contains_key(name));
        for (name, assignment) in own {
            if let Some((updates, _)) = self.candidates.get(&name) {
                updates.send_if_modified(|old| std::mem::replace(old, assignment) != *old);
                continue;
            }
            let (updates, assignments) = watch::channel(assignment);
            let paths = self.pool.task_paths(&name);
            let mut election = self.pool.election(paths.workers.clone(), self.group.id());
            election.zk = election.zk.until_answered();
            let candidate = TaskCandidate {
                own_id: self.group.id().to_owned(),
                election,
                paths,
                assignments,
            };
            let sender = Arc::clone(sender);
            let task = AbortOnDropHandle::new(tokio::spawn(async move {
                let attempt = || candidate.clone().offer_task(&sender);
                sender.repeat(&candidate.paths.task, attempt).await;
            }));
            self.candidates.insert(name, (updates, task));
        }
    }
}

/// A candidate for one task.
#[derive(Clone)]
struct TaskCandidate {
    own_id: String,
    election: LockQueue,
    paths: TaskPaths,
    assignments: watch::Receiver<TaskAssignment>,
}

impl TaskCandidate {
    /// Wins the election, and offers the task for one term.
    async fn offer_task(mut self, sender: &GuardSender<TaskGuard>) -> Result<LossReason> {
        // Members on standby must queue behind the worker.
        while self.assignments.borrow_and_update().worker != self.own_id
            && !self.wait_for_other_worker().await?
        {}
        let elected = self.election.acquire(LockKind::Latch).await?;
        if self.assignments.borrow().worker != self.own_id {
            // The mzxid shows when this member took over. Otherwise a task that keeps failing
            // would displace the healthy tasks of the members on standby.
            let zk = elected.session().until_answered();
            zk.set(elected.term().path(), &self.own_id).await?;
        }
        let Some((guard, stat)) = TaskGuard::load_task(elected, &self.paths).await? else {
            wait_for_next_assignment(&mut self.assignments).await;
            return Ok(LossReason::Recalled);
        };
        let task = guard.task().clone();
        let is_changed = |new: &TaskAssignment| {
            new.stat.mzxid > stat.mzxid && (new.task != task || new.stat.czxid != stat.czxid)
        };
        let reassignment = async {
            while !is_changed(&self.assignments.borrow_and_update())
                && !self.wait_for_other_worker().await?
            {}
            Ok(LossReason::Recalled)
        };
        tokio::select! {
            biased;
            end = reassignment => end,
            end = sender.offer_until_end(guard) => Ok(end),
        }
    }

    /// Waits until another member that should work on the task is a candidate. Returns `false` if
    /// the assignment changes first.
    async fn wait_for_other_worker(&mut self) -> Result<bool> {
        let (election, worker) = (&self.election, self.assignments.borrow().worker.clone());
        let is_queued = || async {
            let candidates = election.participants().await?;
            Ok(candidates.iter().any(|other| other.id == worker))
        };
        let queued = wait_for_children(&election.zk, &election.directory, is_queued);
        tokio::select! {
            biased;
            () = wait_for_next_assignment(&mut self.assignments) => Ok(false),
            queued = queued, if worker != self.own_id => queued.map(|()| true),
        }
    }
}

/// Waits for the next assignment. If the sender is gone, this task is about to be aborted.
async fn wait_for_next_assignment(assignments: &mut watch::Receiver<TaskAssignment>) {
    if assignments.changed().await.is_err() {
        pending().await
    }
}
