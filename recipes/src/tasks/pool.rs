//! Long-running tasks. As long as there are members, each task has a worker.
//!
//! ```text
//!  <path>/tasks/<name>      persistent; the task as JSON
//!  <path>/progress/<name>   persistent; how far its workers have come
//!  <path>/workers/<name>    an election; the leader works on the task
//!  <path>/members/<id>      ephemeral; a member
//! ```
//!
//! This file edits the tasks, and [`pool_member`](super::pool_member) works on them. Each
//! edit reads first and then writes with a condition, so a late edit cannot bring back a removed
//! task. The position has its own znode, so saving it wakes no member.

use std::time::Duration;

use serde_json::{Value, json};
use zk_client::__private::decode_json;
use zk_client::{AsHandle, CodecError, ErrorKind, Handle, Node, Txn, TxnResult};
use zk_proto::inheritance::AclRole;

use super::guard_stream::{guard_stream, stream_guards};
use super::member_handlers::run_handlers;
use super::pool_member::PoolMember;
use super::task::{Task, TaskGuard, TaskPaths};
use crate::error::{Error, Result, is_applied, is_write_conflict};
use crate::handler::JobError;
use crate::layout::json::set_fields;
use crate::layout::{POOL_PROGRESS, POOL_TASKS, POOL_WORKERS, child_path, is_task_node};
use crate::lock::lock_queue::LockQueue;
use crate::lock::options::LockOptions;
use crate::resource::Resource;
use crate::support::arguments::{check_name, check_path};
use crate::support::attempts::RetryExt;
use crate::support::options::options;
use crate::support::removal::delete_unless_newer;
use crate::support::stale_reads::read_after_sync;

options! {
    /// Options of a [`TaskPool`]. All members must use the same options.
    pub(super) TaskPoolOptions {
        /// Sets the options of the elections in which the tasks get their workers. Their ACL
        /// protects all znodes. Default: the options of a [`Mutex`](crate::Mutex).
        lock(LockOptions): LockOptions = LockOptions::default();
        /// Sets how long a member waits after a change of the members or tasks before it takes or
        /// gives back tasks. So several changes move a task only once. Default: `1s`.
        settle(Duration): Duration = Duration::from_secs(1), as "humantime_serde";
        /// Sets how long a handler of [`run`](TaskPool::run) may continue after a shutdown or a
        /// rebalance has begun. It keeps its task meanwhile. Default: zero, so tasks move at once.
        shutdown_grace(Duration): Duration = Duration::ZERO, as "humantime_serde";
    }
}

/// Long-running tasks, such as the replication of a database, and the members that work on them.
/// Each task has one worker at a time. When the worker fails, another member continues from the
/// last saved position. [The guide](crate::guide::tasks#tasks-with-standby) shows how to use a
/// pool.
///
/// ```
/// # use zk_recipes::{tasks::*, *};
/// # zk_testkit::run_example(async |zk, _| {
/// # let shutdown = async {};
/// async fn copy(task: TaskGuard) -> Result<(), JobError> {
///     println!("{}: continuing after {:?}", task.name(), task.position());
///     task.save("41").await?;
///     Ok(())
/// }
///
/// let pool = TaskPool::new(&zk, "/copy");
/// pool.publish("orders", &Task::new("from A to B")).await?;
/// pool.run("host-1", shutdown, copy).await?;
/// # Ok(()) });
/// ```
///
/// # Guarantees
/// A task has one worker at a time. [`TaskGuard::position`] is the last position that an earlier
/// worker has saved, and no earlier worker can save another one.
///
/// The tasks are divided evenly among the members. A task stays with its worker unless the division
/// would be uneven, so a new task does not move any running task.
///
/// If a task must move to another member, or is changed, paused or removed, its work stops as that
/// of a [partition](crate::Partitioner::run) does. The worker can still save its position until the
/// next worker may begin, unless the task was removed.
///
/// A worker that loses its connection keeps its tasks until
/// [`valid_until`](crate::Term::valid_until), as the holder of a lock does. If its session expires,
/// all its tasks are lost, and other members take over. The member joins again in its next session.
///
/// # Failures
/// A task that keeps failing moves to another member, by
/// [the rules of a `Partitioner`](crate::Partitioner#failures).
///
/// If a quota is full, a worker can still [`record`](TaskGuard::record) deletions, and
/// [`remove`](Self::remove) succeeds. A new worker needs a znode in the election of its task, so it
/// logs a warning and retries until there is room.
///
/// # Znodes
/// ```text
/// <path>/tasks/<name>      persistent; the task as JSON
/// <path>/progress/<name>   persistent; its position
/// <path>/workers/<name>    an election; its leader is the worker
/// <path>/members/<id>      ephemeral; a member
/// ```
///
/// # Cost
/// Every member watches the members, the tasks and their workers. Only the member that should work
/// on a task enters its election, so a standby costs no znode and no request.
///
/// # Compatibility
/// Curator and kazoo have no such recipe. The elections use the znodes of Curator's `LeaderLatch`.
#[derive(Debug, Clone)]
pub struct TaskPool {
    pub(super) zk: Handle,
    pub(super) path: String,
    pub(super) options: TaskPoolOptions,
}

impl TaskPool {
    /// Returns the tasks at `path`. This sends no request.
    #[must_use]
    pub fn new(zk: &impl AsHandle, path: impl Into<String>) -> Self {
        Self::with_options(zk, path, TaskPoolOptions::default())
    }

    /// Like [`new`](Self::new), with options.
    #[must_use]
    pub fn with_options(
        zk: &impl AsHandle,
        path: impl Into<String>,
        options: TaskPoolOptions,
    ) -> Self {
        let path = path.into();
        Self {
            zk: options
                .lock
                .apply_acl(zk.as_handle())
                .retrying()
                .for_recipe(&path, AclRole::Record),
            path,
            options,
        }
    }

    /// Adds a task or replaces the task with the same name. A replaced task starts again from the
    /// last saved position. All other tasks continue on their workers.
    ///
    /// A paused task stays paused until [`resume`](Self::resume). A removed task is created again
    /// without its position, so a member that called this at each start would undo a removal.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if `name` is not the name of a znode. [`Error::Client`] if a
    /// server refuses the request. [`Error::ForeignZnode`] if the task's znode is ephemeral or has
    /// other data, or if `<path>/tasks` has data.
    ///
    /// # Cancel safety
    /// If you drop the future, the task may have been published.
    pub async fn publish(&self, name: &str, task: &Task) -> Result<()> {
        let json = serde_json::to_vec(task).map_err(CodecError::new)?;
        let replace = |old: Option<&Node>| {
            let Some(old) = old else {
                return Ok(Some(json.clone()));
            };
            let paused = task.paused || has_pause(&old.data);
            set_fields(&old.data, &task.clone().paused(paused)).map(Some)
        };
        self.update_task(name, replace).await.map(drop)
    }

    /// Reads a task. Returns `None` if it does not exist or cannot be decoded.
    ///
    /// # Errors
    /// [`Error::Client`] if a server refuses the request.
    pub async fn task(&self, name: &str) -> Result<Option<Task>> {
        let path = self.checked_task_paths(name)?.task;
        let read = || self.zk.get(&*path).into_future().optional();
        let node = read_after_sync(&self.zk, &path, read).await?;
        Ok(node.and_then(|node| Task::from_node(&path, &node.data, &node.stat)))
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
        let zk = &self.zk;
        let path = self.checked_task_paths(name)?.task;
        let directory = self.subdirectory_path(POOL_TASKS);
        let _turn = zk.wait_for_write_turn(&path).await;
        loop {
            zk.sync(&path).await?;
            // The version of a task starts at zero again after a removal, so it cannot reveal one.
            // Each removal increments the version of the directory, so check that too.
            let (directory_node, old) = self.read_for_change(&path).await?;
            let removals = directory_node.map(|node| node.stat.version);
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
            let written = txn.check(&directory, removals).commit_once().await;
            if is_applied(written)? {
                return Ok(true);
            }
        }
    }

    /// Reads the directory of the tasks, and then the task at `path`. Fails if one of them does not
    /// fit.
    async fn read_for_change(&self, path: &str) -> Result<(Option<Node>, Option<Node>)> {
        let directory_path = self.subdirectory_path(POOL_TASKS);
        let directory = self.zk.get(&directory_path).optional().await?;
        let is_ephemeral = |node: &Node| node.stat.ephemeral_owner != 0;
        if directory.as_ref().is_some_and(is_ephemeral) {
            return Err(Error::ForeignZnode {
                path: directory_path,
                expected: "the directory of a pool's tasks, which is persistent",
            });
        }
        let task = self.zk.get(path).optional().await?;
        match &task {
            Some(node) if !is_task_node(&node.data, &node.stat) => Err(Error::ForeignZnode {
                path: path.to_owned(),
                expected: "a task, which is persistent and has the JSON of a Task",
            }),
            _ => Ok((directory, task)),
        }
    }

    /// Removes a task and its position. The worker's guard is recalled. If the task does not exist,
    /// this is not an error.
    ///
    /// The client needs the permission WRITE on `<path>/tasks`, and CREATE on `<path>/progress`, in
    /// addition to DELETE on both.
    ///
    /// # Errors
    /// As [`publish`](Self::publish).
    ///
    /// # Cancel safety
    /// If you drop the future, the task may have been removed.
    pub async fn remove(&self, name: &str) -> Result<()> {
        let paths = self.checked_task_paths(name)?;
        loop {
            self.zk.sync(&self.path).await?;
            let (Some(directory), Some(task)) = self.read_for_change(&paths.task).await? else {
                return Ok(());
            };
            match self.try_remove(&paths, directory, task.stat.version).await {
                Err(Error::Client(error)) if is_write_conflict(&error) => {}
                removed => return removed,
            }
        }
    }

    async fn try_remove(&self, paths: &TaskPaths, directory: Node, version: i32) -> Result<()> {
        let zk = &self.zk;
        // The version of the directory counts the removals. Its data stays.
        let count = zk.set(self.subdirectory_path(POOL_TASKS), directory.data);
        let removal = zk
            .txn()
            .op(zk.delete(&paths.task).version(version))
            .op(count.version(directory.stat.version));
        if zk.exists(&paths.progress).await?.is_some() {
            removal.delete(&paths.progress).commit_once().await?;
            return Ok(());
        }

        match self.commit_unless_started(removal.clone(), paths).await {
            Err(error) if error.kind() == Some(&ErrorKind::QuotaExceeded) => {}
            removed => return removed,
        }
        // The quota is full, so the transaction cannot create the position to prove its absence. A
        // first worker may still create the position at this moment, so delete it afterwards.
        let results = removal.commit_once().await?;
        if let Some(TxnResult::Set(directory)) = results.last() {
            let deleted = delete_unless_newer(zk, &paths.progress, directory.mzxid).await;
            deleted.map_err(Error::after_write)?;
        }
        Ok(())
    }

    /// Commits `txn` if no worker has created the position of the task. A transaction can check
    /// that a znode is absent only by creating it.
    async fn commit_unless_started(&self, txn: Txn, paths: &TaskPaths) -> Result<()> {
        self.zk
            .ensure(self.subdirectory_path(POOL_PROGRESS))
            .await?;
        let txn = txn.create(&paths.progress, "").delete(&paths.progress);
        txn.commit_once().await?;
        Ok(())
    }

    /// Joins as a member until the future `shutdown` completes, and runs `handler` for each task of
    /// this member. Each call is a task of the runtime, with the tracing span `task`.
    ///
    /// The rules of [`Partitioner::run`](crate::Partitioner::run) apply. So a task restarts from
    /// its saved position even after `Ok`, until you [pause](Self::pause) or [remove](Self::remove)
    /// it. If a task is paused, removed or [replaced](Self::publish), its handler is stopped as in
    /// a rebalance.
    ///
    /// # Errors
    /// As [`Partitioner::run`](crate::Partitioner::run).
    ///
    /// # Cancel safety
    /// Dropping the future drops the handlers without a grace, and then gives back their tasks.
    pub async fn run<F>(
        &self,
        id: &str,
        shutdown: impl Future,
        handler: impl FnMut(TaskGuard) -> F,
    ) -> Result<()>
    where
        F: Future<Output = Result<(), JobError>> + Send + 'static,
    {
        let member = PoolMember::start(self, id);
        run_handlers(
            &self.zk,
            &self.path,
            member,
            self.options.shutdown_grace,
            shutdown,
            handler,
        )
        .await
    }

    /// The lower level of [`run`](Self::run): joins as a member until the returned value is
    /// dropped. If the path or the id is invalid, the stream returns an error.
    pub fn join(&self, id: &str) -> Tasks {
        let (guards, health) = stream_guards(&self.zk, PoolMember::start(self, id));
        Tasks::new(guards, health)
    }

    pub(super) fn subdirectory_path(&self, name: &str) -> String {
        child_path(&self.path, name)
    }

    fn checked_task_paths(&self, name: &str) -> Result<TaskPaths> {
        check_path(&self.path)?;
        check_name("name", name)?;
        Ok(self.task_paths(name))
    }

    pub(super) fn task_paths(&self, name: &str) -> TaskPaths {
        let [task, progress, workers] = [POOL_TASKS, POOL_PROGRESS, POOL_WORKERS]
            .map(|directory| child_path(&self.subdirectory_path(directory), name));
        TaskPaths {
            name: name.to_owned(),
            task,
            progress,
            workers,
        }
    }

    /// Returns the election of a task's worker.
    pub(super) fn election(&self, directory: String, id: &str) -> LockQueue {
        LockQueue::new(&self.zk, directory, self.options.lock.clone().data(id))
            .for_resource(Resource::Task)
    }
}

/// Whether a stored task is paused, also if its other fields cannot be decoded.
fn has_pause(data: &[u8]) -> bool {
    let json = decode_json::<Value>(data);
    json.is_ok_and(|json| json.get("paused") == Some(&Value::Bool(true)))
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
    /// let options = TaskPoolOptions::default().settle(Duration::ZERO);
    /// let pool = TaskPool::with_options(&zk, "/copy", options);
    /// pool.publish("orders", &Task::new("from A to B")).await?;
    /// assert_eq!(pool.join("host-1").next().await.unwrap()?.name(), "orders");
    /// # Ok(()) });
    /// ```
    Tasks => TaskGuard
}
