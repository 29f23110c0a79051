//! A member of a [`TaskPool`]: which tasks it contends for, and when it gives one back.
//!
//! ```text
//!  members or tasks change ─► wait for `settle` ─► divide ─┬─► own task: be its candidate
//!                                   │                      └─► other task: leave, or recall it
//!                       a member leaves: divide at once, and add the own tasks that have a standby
//!
//!  elected ─► read task and progress ─► guard ─► recalled if the task changes
//! ```
//!
//! Only the member that should work on a task is its candidate. The division keeps each task with
//! the winner of its election, so any other candidate could change the division by winning, and the
//! tasks would never come to rest (`docs/adr/0041-standby.md`).
//!
//! A task stays with its worker as long as the division is even. The division is computed from a
//! copy that may be outdated. Only the election determines which member works on a task. A task
//! that keeps failing moves to another member; see [`declines`](super::declines).

use std::collections::BTreeMap;
use std::future::pending;
use std::pin::pin;
use std::sync::Arc;

use futures::StreamExt;
use tokio::sync::{Mutex, watch};
use tokio::task::coop::consume_budget;
use tokio_util::task::AbortOnDropHandle;
use zk_client::Stat;

use super::TaskPool;
use super::declines::Declines;
use super::guard_stream::{GuardSender, Member, WorkReport};
use super::pool_division::PoolDivision;
use super::task::{Standby, Task, TaskGuard, TaskPaths};
use super::worker_group::WorkerGroup;
use crate::cache::znode_cache::{CacheOptions, CacheScope, Change, Snapshot, ZnodeCache};
use crate::error::{Error, LossReason, Result};
use crate::handler::{RestartPolicy, WorkKind};
use crate::layout::{LockKind, POOL_MEMBERS, POOL_TASKS, POOL_WORKERS};
use crate::lock::lock_queue::LockQueue;
use crate::support::arguments::check_path;
use crate::support::attempts::RetryExt;
use crate::support::clock::now;

/// A task as its znode has it.
#[derive(Debug, Clone, PartialEq)]
struct StoredTask {
    task: Task,
    stat: Stat,
}

/// The state of a member's background task.
pub(super) struct PoolMember {
    pool: TaskPool,
    group: WorkerGroup,
    tasks: ZnodeCache,
    elections: ZnodeCache,
    /// The snapshot of `tasks` from which `active_tasks` is decoded.
    decoded_snapshot: Snapshot,
    /// The tasks that are not paused, by name.
    active_tasks: BTreeMap<String, StoredTask>,
    /// The ids of the members when this member last looked, in order.
    known_members: Vec<String>,
    /// The candidates of this member, by the name of their task.
    candidates: BTreeMap<String, CandidateHandle>,
    /// The backoff of each active task that this member has had. A task has no worker during its
    /// backoff, so a division can move it away and back. That must not end the backoff.
    restarts: BTreeMap<String, Arc<Mutex<RestartPolicy>>>,
}

/// Controls a [`TaskCandidate`]. Dropping this value leaves the election, or recalls the guard.
struct CandidateHandle {
    versions: watch::Sender<StoredTask>,
    _background_task: AbortOnDropHandle<()>,
}

impl Member for PoolMember {
    type Guard = TaskGuard;

    fn staleness_check(&self) -> impl Fn() -> bool + Send + Sync + 'static {
        let group = self.group.clone();
        let caches = [self.tasks.clone(), self.elections.clone()];
        move || group.is_stale() || caches.iter().any(ZnodeCache::is_stale)
    }

    async fn run(mut self, sender: Arc<GuardSender<TaskGuard>>) -> Error {
        loop {
            if let Err(end) = self.rebalance_after_next_change(&sender).await {
                return end;
            }
        }
    }
}

impl PoolMember {
    /// Joins the group, and begins to follow the tasks and their elections.
    pub(super) fn start(pool: &TaskPool, id: &str) -> Result<Self> {
        check_path(&pool.path)?;
        let members = pool.subdirectory_path(POOL_MEMBERS);
        let start_cache = |directory, scope| {
            let path = pool.subdirectory_path(directory);
            ZnodeCache::start(&pool.zk, path, scope, CacheOptions::default())
        };
        Ok(Self {
            pool: pool.clone(),
            group: WorkerGroup::join(
                &pool.zk,
                members,
                id,
                None,
                &pool.options.lock,
                pool.options.settle,
            )?,
            tasks: start_cache(POOL_TASKS, CacheScope::Children),
            elections: start_cache(POOL_WORKERS, CacheScope::Tree),
            decoded_snapshot: Snapshot::default(),
            active_tasks: BTreeMap::new(),
            known_members: Vec::new(),
            candidates: BTreeMap::new(),
            restarts: BTreeMap::new(),
        })
    }

    async fn rebalance_after_next_change(
        &mut self,
        sender: &Arc<GuardSender<TaskGuard>>,
    ) -> Result<()> {
        tokio::select! {
            biased;
            changed = self.group.changed() => changed?,
            changed = self.tasks.changed() => changed?,
            changed = self.elections.changed() => changed?,
        }
        let mut settled = pin!(tokio::time::sleep(self.pool.options.settle));
        loop {
            self.take_over_if_member_left(sender).await;
            tokio::select! {
                biased;
                () = &mut settled => break,
                changed = self.group.changed() => changed?,
            }
        }
        if let Some(members) = self.group.members() {
            let declines = self.group.declines().await;
            let own_tasks = self.assign_own_tasks(&members, &declines).await;
            self.candidates
                .retain(|name, _| own_tasks.contains_key(name));
            self.update_candidates(own_tasks, &declines, sender).await;
        }
        Ok(())
    }

    /// Begins the part of the next rebalance that must not wait: the tasks with a standby.
    async fn take_over_if_member_left(&mut self, sender: &Arc<GuardSender<TaskGuard>>) {
        let Some(members) = self.group.members() else {
            return;
        };
        let mut known = self.known_members.iter();
        if known.any(|member| members.binary_search(member).is_err()) {
            let declines = self.group.declines().await;
            let mut own_tasks = self.assign_own_tasks(&members, &declines).await;
            own_tasks.retain(|_, stored| stored.task.standby != Standby::Cold);
            self.update_candidates(own_tasks, &declines, sender).await;
        }
        self.known_members = members;
    }

    async fn decode_changed_tasks(&mut self) {
        let older = std::mem::replace(&mut self.decoded_snapshot, self.tasks.snapshot());
        let mut changes = self.decoded_snapshot.changes_since(&older);
        while let Some(change) = changes.next().await {
            if let Change::Deleted(node) | Change::Changed { old: node, .. } = &change {
                self.active_tasks.remove(node.name());
                self.restarts.remove(node.name());
            }
            if let Change::Created(node) | Change::Changed { new: node, .. } = change
                && let Some(task) = Task::from_node(node.path(), node.data(), node.stat())
                && !task.paused
            {
                let stat = *node.stat();
                self.active_tasks
                    .insert(node.name().to_owned(), StoredTask { task, stat });
            }
        }
    }

    /// Returns the tasks on which this member should work.
    async fn assign_own_tasks(
        &mut self,
        members: &[String],
        declines: &Declines,
    ) -> BTreeMap<String, StoredTask> {
        self.decode_changed_tasks().await;
        let elections = self.elections.snapshot();
        let division = PoolDivision {
            tasks: self.active_tasks.keys().map(String::as_str).collect(),
            workers: self.current_workers(&elections).await,
            declines,
        };
        let members: Vec<_> = members.iter().map(String::as_str).collect();
        let workers = division.assign(&members).await;

        let mut own_tasks = BTreeMap::new();
        for (name, stored) in &self.active_tasks {
            let is_own = workers.get(name.as_str()) == Some(&self.group.id());
            if is_own && !self.is_giving_back(name, &elections) {
                own_tasks.insert(name.clone(), stored.clone());
            }
            consume_budget().await;
        }
        own_tasks
    }

    /// Whether this member has recalled a task, and the old guard still exists. The member then
    /// waits for the division that follows the guard's end. If it queued behind the guard, the task
    /// would become its newest one. So it would recall that task again, and keep another recalled
    /// task in the same way, without end.
    fn is_giving_back(&self, name: &str, elections: &Snapshot) -> bool {
        if self.candidates.contains_key(name) {
            return false;
        }
        let session = self.pool.zk.session().id();
        let election = self.pool.task_paths(name).workers;
        elections.children(&election).any(|node| {
            node.stat().ephemeral_owner == session.0 && node.data() == self.group.id().as_bytes()
        })
    }

    /// See [`PoolDivision::workers`].
    async fn current_workers<'a>(&'a self, elections: &'a Snapshot) -> Vec<(&'a str, &'a str)> {
        let mut workers = BTreeMap::new();
        for name in self.active_tasks.keys() {
            consume_budget().await;
            let Some(election) = elections.get(&self.pool.task_paths(name).workers) else {
                continue;
            };
            let candidates = elections.children(election.path());
            if let Some(leader) = candidates.min_by_key(|node| node.stat().czxid)
                && let Ok(id) = str::from_utf8(leader.data())
            {
                workers.insert((leader.stat().czxid, name), (name.as_str(), id));
            }
        }
        workers.into_values().collect()
    }

    /// Takes part in the elections of these tasks, and passes changed tasks to their candidates.
    async fn update_candidates(
        &mut self,
        own_tasks: BTreeMap<String, StoredTask>,
        declines: &Declines,
        sender: &Arc<GuardSender<TaskGuard>>,
    ) {
        for (name, stored) in own_tasks {
            match self.candidates.get(&name) {
                Some(candidate) if *candidate.versions.borrow() == stored => {}
                Some(candidate) => {
                    candidate.versions.send_replace(stored);
                }
                None => {
                    let candidate = self.spawn_candidate(&name, stored, declines, sender);
                    self.candidates.insert(name, candidate);
                }
            }
            consume_budget().await;
        }
    }

    fn spawn_candidate(
        &mut self,
        name: &str,
        stored: StoredTask,
        declines: &Declines,
        sender: &Arc<GuardSender<TaskGuard>>,
    ) -> CandidateHandle {
        let paths = self.pool.task_paths(name);
        let mut election = self.pool.election(paths.workers.clone(), self.group.id());
        election.zk = election.zk.until_answered();
        let versions = watch::Sender::new(stored);
        let candidate = TaskCandidate {
            election,
            paths,
            versions: versions.subscribe(),
        };

        let declines = self.group.decline_sender(name, declines);
        let new_policy = || Arc::new(Mutex::new(RestartPolicy::new(WorkKind::Assigned)));
        let policy = Arc::clone(
            self.restarts
                .entry(name.to_owned())
                .or_insert_with(new_policy),
        );
        let sender = Arc::clone(sender);
        let background_task = tokio::spawn(async move {
            let attempt = || candidate.clone().offer_task(&sender);
            let mut policy = policy.lock().await;
            let path = &candidate.paths.task;
            sender
                .repeat_with(&mut policy, path, declines, attempt)
                .await;
        });
        CandidateHandle {
            versions,
            _background_task: AbortOnDropHandle::new(background_task),
        }
    }
}

/// A candidate for one task.
#[derive(Clone)]
struct TaskCandidate {
    election: LockQueue,
    paths: TaskPaths,
    /// The task as the member has last seen it.
    versions: watch::Receiver<StoredTask>,
}

impl TaskCandidate {
    /// Wins the election, and offers the task for one term.
    async fn offer_task(mut self, sender: &GuardSender<TaskGuard>) -> Result<WorkReport> {
        self.versions.mark_unchanged();
        let elected = self.election.acquire(LockKind::Latch).await?;
        let Some((guard, stat)) = TaskGuard::load_task(elected, &self.paths).await? else {
            self.wait_for_next_version().await;
            return Ok(WorkReport::of_term(&LossReason::Recalled, now()));
        };

        let offered_at = now();
        let task = guard.task().clone();
        let is_changed = |new: &StoredTask| {
            new.stat.mzxid > stat.mzxid && (new.task != task || new.stat.czxid != stat.czxid)
        };
        let change = async {
            while !is_changed(&self.versions.borrow_and_update()) {
                self.wait_for_next_version().await;
            }
        };
        tokio::select! {
            biased;
            () = change => Ok(WorkReport::of_term(&LossReason::Recalled, offered_at)),
            end = sender.offer_until_end(guard) => Ok(end),
        }
    }

    /// If the sender is gone, this task is about to be aborted.
    async fn wait_for_next_version(&mut self) {
        if self.versions.changed().await.is_err() {
            pending().await
        }
    }
}
