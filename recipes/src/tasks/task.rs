//! Tasks, and the guard that a member gets for a task.
//!
//! A worker reads the position after it has won the election, and each write of a position checks
//! the worker's znode in that election. So a former worker cannot change the position after the
//! next worker has read it.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use tracing::field::Empty;
use tracing::{Span, info_span, warn};
use zk_client::__private::decode_json;
use zk_client::{Handle, IntoData, Stat, Txn};
use zk_proto::path::parent_of;

use crate::error::{Error, LossReason, Result, is_write_conflict};
use crate::guard::guard;
use crate::guard::held_nodes::HeldNodes;
use crate::guard::term::Term;
use crate::handler::HandlerGuard;
use crate::layout::is_task_node;
use crate::support::attempts::{Attempt, RetryExt, repeat};

/// Determines which members of a [`TaskPool`](crate::TaskPool) stand by for a task, so that they
/// can take it over. A standby takes over only when the worker is no longer a member. A handler
/// that fails, snoozes or returns restarts on its own member, as without a standby.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Standby {
    /// No member. When the worker fails, the remaining members divide its tasks. They first wait
    /// for [`settle`](crate::tasks::TaskPoolOptions::settle).
    #[default]
    Cold,
    /// At least one member. It takes over as soon as the worker is gone.
    Warm,
    /// All members. One of them takes over as soon as the worker is gone, even if several members
    /// fail at the same time.
    Hot,
}

/// A long-running task of a [`TaskPool`](crate::TaskPool).
///
/// ```
/// use zk_recipes::tasks::{Standby, Task};
/// let task = Task::new(r#"{"from": "orders", "to": "archive"}"#).standby(Standby::Warm);
/// assert!(!task.paused);
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Task {
    /// Describes the work. The application defines the content.
    ///
    /// The task's JSON has these bytes as a string if they are UTF-8, and otherwise as
    /// `{"base64": "…"}`.
    #[serde(with = "crate::layout::payload")]
    pub data: Bytes,
    /// Which other members stand by to take over the task. A mode that only a later release knows
    /// is read as [`Standby::Cold`].
    #[serde(deserialize_with = "crate::layout::json::read_variant_or_default")]
    pub standby: Standby,
    /// Whether the task is paused. No member works on a paused task.
    pub paused: bool,
}

impl Task {
    /// Returns a task that is not paused and has no standby members.
    #[must_use]
    pub fn new(data: impl IntoData) -> Self {
        let data = data.into_data();
        Self {
            data,
            ..Self::default()
        }
    }

    /// Sets which members stand by.
    #[must_use]
    pub const fn standby(mut self, standby: Standby) -> Self {
        self.standby = standby;
        self
    }

    /// Sets whether [`publish`](crate::TaskPool::publish) pauses the task. With `false`, a stored
    /// task keeps its state.
    #[must_use]
    pub const fn paused(mut self, paused: bool) -> Self {
        self.paused = paused;
        self
    }

    /// Decodes the data of a task's znode.
    pub(super) fn from_node(path: &str, data: &[u8], stat: &Stat) -> Option<Self> {
        match decode_json(data) {
            Ok(task) if is_task_node(data, stat) => Some(task),
            Ok(_) => {
                warn!(path, "ignoring a znode that is no task");
                None
            }
            Err(error) => {
                warn!(path, %error, "ignoring a task that cannot be read");
                None
            }
        }
    }
}

/// The paths of a task's znodes.
#[derive(Debug, Clone)]
pub(super) struct TaskPaths {
    pub(super) name: String,
    pub(super) task: String,
    pub(super) progress: String,
    pub(super) workers: String,
}

guard! {
    /// A task on which this member works. In a handler of [`run`](crate::TaskPool::run), dropping
    /// it has no effect, and releasing it fails the handler.
    ///
    /// If it comes from [`join`](crate::TaskPool::join), its [`Term`] ends with
    /// [`LossReason::Recalled`](crate::LossReason::Recalled) when another member should work on the
    /// task, or when the task is changed, paused or removed. The next worker begins when this value
    /// is dropped, so stop the work first. Until then, [`save`](Self::save) still succeeds.
    ///
    /// If you drop that guard before it is recalled, the work counts as failed. See
    /// [`Tasks`](super::Tasks).
    ///
    /// ```
    /// # use {std::time::Duration, zk_recipes::{tasks::*, *}};
    /// # zk_testkit::run_example(async |zk, _| {
    /// let options = TaskPoolOptions::default().settle(Duration::ZERO);
    /// let pool = TaskPool::with_options(&zk, "/copy", options);
    /// pool.publish("orders", &Task::new("from A to B")).await?;
    /// let mut tasks = pool.join("host-1");
    /// let task: TaskGuard = tasks.next().await.unwrap()?;
    /// // The servers apply the write and save its position together.
    /// task.record(zk.txn().create("/row-41", ""), "41").await?;
    /// # Ok(()) });
    /// ```
    TaskGuard(RunningTask)
}

/// A task and its position, as the worker has read them after its election.
#[derive(Debug)]
struct RunningTask {
    paths: TaskPaths,
    task: Task,
    position: Bytes,
    /// Ensures that positions are written in the order of the calls.
    save_lock: Mutex<()>,
}

impl RunningTask {
    /// One attempt of [`TaskGuard::load_task`]. The first worker creates the position.
    async fn try_load(
        zk: &Handle,
        term: &Term,
        paths: &TaskPaths,
    ) -> Result<Attempt<Option<(Self, Stat)>>> {
        let Some(node) = zk.get(&paths.task).optional().await? else {
            return Ok(Attempt::Done(None));
        };
        let task = match Task::from_node(&paths.task, &node.data, &node.stat) {
            Some(task) if !task.paused => task,
            _ => return Ok(Attempt::Done(None)),
        };

        // Removing a task deletes its position, and only a worker creates one. So this position
        // cannot be left over from an earlier task with the same name.
        if let Some(progress) = zk.get(&paths.progress).optional().await? {
            let running = Self {
                paths: paths.clone(),
                task,
                position: progress.data,
                save_lock: Mutex::default(),
            };
            return Ok(Attempt::Done(Some((running, node.stat))));
        }

        zk.ensure(parent_of(&paths.progress)).await?;
        let txn = term.fence(zk.txn()).check(&paths.task, None);
        match txn.create(&paths.progress, "").await {
            // The task may have been replaced before the write, so read both znodes again.
            Ok(_) => Ok(Attempt::Conflict),
            // The fence has failed.
            Err(error) if error.txn_index() == Some(0) => Err(error.into()),
            Err(error) if is_write_conflict(&error) => Ok(Attempt::Conflict),
            Err(error) => Err(error.into()),
        }
    }
}

impl HandlerGuard for TaskGuard {
    type Held = HeldNodes;

    fn tracing_span(&self) -> Span {
        info_span!(
            target: "zk_recipes", "task",
            zk.path = self.path(), zk.token = %self.token(), name = self.name(),
            otel.status_code = Empty,
        )
    }

    fn take_held(&mut self) -> HeldNodes {
        self.0.take_nodes()
    }
}

impl TaskGuard {
    /// Reads the task, its Stat and the last saved position. Returns `None` if the task is paused
    /// or removed.
    pub(super) async fn load_task(
        held: HeldNodes,
        paths: &TaskPaths,
    ) -> Result<Option<(Self, Stat)>> {
        let zk = held.session().until_answered();
        let loaded = repeat(&zk, || RunningTask::try_load(&zk, held.term(), paths)).await?;
        let Some((running, stat)) = loaded else {
            held.release().await?;
            return Ok(None);
        };
        Ok(Some((Self(held, running), stat)))
    }

    /// The name of the task.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.1.paths.name
    }

    /// The task. If it changes, this guard is recalled, and the next guard contains the changed
    /// task.
    #[must_use]
    pub const fn task(&self) -> &Task {
        &self.1.task
    }

    /// The last position that was [saved](Self::save) before this member began. It is empty if no
    /// position was saved. An earlier worker cannot save a later position any more.
    #[must_use]
    pub const fn position(&self) -> &Bytes {
        &self.1.position
    }

    /// Saves the position of the work. The next worker continues from there.
    ///
    /// If the worker fails, the next worker does the work after the last saved position again, so
    /// that work runs at least once. For exactly once, use [`record`](Self::record) if the effects
    /// are in ZooKeeper. If they are in a database, store the position there, in the same
    /// transaction.
    ///
    /// # Errors
    /// [`Error::Lost`] if another member may work on the task, or if the task was removed. The
    /// position may still have been saved before the loss. [`Error::Client`] if a request fails.
    ///
    /// # Cancel safety
    /// If you drop the future, the position may have been saved.
    pub async fn save(&self, position: impl IntoData + Send) -> Result<()> {
        let session = self.0.session();
        match self.record(session.retrying().txn(), position).await {
            Err(error) if session.end().is_some() => {
                let mut lost = self.rejected_write_loss();
                lost.outcome = error.outcome();
                Err(lost.into())
            }
            saved => saved,
        }
    }

    /// Applies a transaction with the effects of some work, and saves the position in the same
    /// transaction. So the work takes effect exactly once, even if replies are lost or the worker
    /// fails.
    ///
    /// # Errors
    /// [`Error::Lost`] if another member may work on the task, or if the task was removed. The
    /// transaction was then not applied. Otherwise as [`Txn::commit_once`].
    ///
    /// # Cancel safety
    /// If you drop the future, the transaction may have been applied. So do not
    /// [`save`](Self::save) an older position afterwards, or the next worker applies the effects a
    /// second time.
    pub async fn record(&self, txn: Txn, position: impl IntoData + Send) -> Result<()> {
        let zk = self.0.session();
        let paths = &self.1.paths;
        let effects = txn.len();
        let txn = txn.op(zk.check(&paths.task));
        let txn = txn.op(zk.set(&paths.progress, position));

        let _lock = self.1.save_lock.lock().await;
        match self.commit(txn).await {
            Err(Error::Client(error))
                if is_write_conflict(&error) && error.txn_index() >= Some(effects) =>
            {
                // The task was removed.
                self.end(LossReason::Recalled);
                Err(self.rejected_write_loss().into())
            }
            recorded => recorded.map(drop),
        }
    }
}
