//! A member of a [`TaskPool`]: which tasks it contends for, and when it gives one back.
//!
//! ```text
//!  members or tasks change ─► divide: assign a worker and the standby members to each task
//!                                ├─► the worker: be a candidate
//!                                ├─► standby: wait until the worker is a candidate, be the next
//!                                └─► all others: be no candidate
//!  elected ─► read task and progress ─► guard ─► recalled: the task has changed,
//!                                                          or the worker that should have it waits
//! ```
//!
//! A task stays with its worker as long as the division is even. The division is computed from a
//! copy that may be outdated. Only the election determines which member works on a task. A task
//! that keeps failing moves to another member; see [`declines`](super::declines).

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;

use futures::StreamExt;
use tokio::sync::watch;
use tokio::task::coop::consume_budget;
use tokio_util::task::AbortOnDropHandle;
use zk_client::Stat;

use super::TaskPool;
use super::assignment::{assign_evenly, assign_successors};
use super::declines::Declines;
use super::guard_stream::{GuardSender, Member, WorkEnd};
use super::task::{Standby, Task, TaskGuard, TaskPaths};
use super::worker_group::WorkerGroup;
use crate::cache::znode_cache::{CacheOptions, CacheScope, Change, Snapshot, ZnodeCache};
use crate::error::{Error, Result};
use crate::layout::LockKind;
use crate::lock::lock_queue::{LockQueue, wait_for_children};
use crate::support::arguments::check_path;
use crate::support::attempts::RetryExt;

/// A task for which a member is responsible, either as its worker or on standby.
#[derive(Debug, Clone, PartialEq)]
struct TaskAssignment {
    task: Task,
    stat: Stat,
    /// The id of the member that should work on the task.
    worker: String,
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
    active_tasks: BTreeMap<String, (Task, Stat)>,
    /// The candidates of this member, by the name of their task.
    candidates: BTreeMap<String, CandidateHandle>,
}

/// Controls a [`TaskCandidate`]. Dropping this value leaves the election, or recalls the guard.
struct CandidateHandle {
    assignments: watch::Sender<TaskAssignment>,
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

            self.decode_changed_tasks().await;
            if let Some(members) = self.group.members() {
                let declines = self.group.declines().await;
                let own_tasks = self.assign_tasks(&members, &declines).await;
                self.update_candidates(own_tasks, &declines, &sender).await;
            }
        }
    }
}

impl PoolMember {
    /// Joins the group, and begins to follow the tasks and their elections.
    pub(super) fn start(pool: &TaskPool, id: &str) -> Result<Self> {
        check_path(&pool.path)?;
        let members = pool.subdirectory_path("members");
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
            tasks: start_cache("tasks", CacheScope::Children),
            elections: start_cache("workers", CacheScope::Tree),
            decoded_snapshot: Snapshot::default(),
            active_tasks: BTreeMap::new(),
            candidates: BTreeMap::new(),
        })
    }

    async fn decode_changed_tasks(&mut self) {
        let older = std::mem::replace(&mut self.decoded_snapshot, self.tasks.snapshot());
        let mut changes = self.decoded_snapshot.changes_since(&older);
        while let Some(change) = changes.next().await {
            if let Change::Deleted(node) | Change::Changed { old: node, .. } = &change {
                self.active_tasks.remove(node.name());
            }
            if let Change::Created(node) | Change::Changed { new: node, .. } = change
                && let Some(task) = Task::from_json(node.path(), node.data())
                && !task.paused
            {
                self.active_tasks
                    .insert(node.name().to_owned(), (task, *node.stat()));
            }
        }
    }

    /// Returns the tasks for which this member is responsible.
    async fn assign_tasks(
        &self,
        members: &[String],
        declines: &Declines,
    ) -> BTreeMap<String, TaskAssignment> {
        let names: Vec<_> = self.active_tasks.keys().map(String::as_str).collect();
        let members: Vec<_> = members.iter().map(String::as_str).collect();
        let elections = self.elections.snapshot();
        let workers = self.current_workers(&elections).await;
        let owners = assign_evenly(&names, &members, &workers).await;

        let mut tasks = self.active_tasks.values();
        let successors = if tasks.any(|(task, _)| task.standby == Standby::Warm) {
            assign_successors(&owners, &members).await
        } else {
            BTreeMap::new()
        };

        // Declines apply after the even division, so that failing tasks displace no healthy ones.
        let own_id = self.group.id();
        let mut own_tasks = BTreeMap::new();
        for (name, (task, stat)) in &self.active_tasks {
            consume_budget().await;
            let owner = owners.get(name.as_str()).expect("each task has an owner");
            let worker = declines.choose_member(name, owner, members.iter().copied());
            let worker = worker.expect("this client is a member");
            let stands_by = match (task.standby, successors.get(name.as_str())) {
                (Standby::Hot, _) => true,
                (Standby::Warm, Some(successor)) => {
                    let others = members.iter().copied().filter(|member| *member != worker);
                    declines.choose_member(name, successor, others) == Some(own_id)
                }
                (Standby::Warm, None) | (Standby::Cold, _) => false,
            };
            if stands_by || worker == own_id {
                let assignment = TaskAssignment {
                    task: task.clone(),
                    stat: *stat,
                    worker: worker.to_owned(),
                };
                own_tasks.insert(name.clone(), assignment);
            }
        }
        own_tasks
    }

    /// Returns each running task with its worker, in the order in which the workers got them. So a
    /// member that has too many tasks gives back those that it got last.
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
                workers.insert((leader.stat().mzxid, name), (name.as_str(), id));
            }
        }
        workers.into_values().collect()
    }

    /// Takes part only in the elections of these tasks.
    async fn update_candidates(
        &mut self,
        own_tasks: BTreeMap<String, TaskAssignment>,
        declines: &Declines,
        sender: &Arc<GuardSender<TaskGuard>>,
    ) {
        self.candidates
            .retain(|name, _| own_tasks.contains_key(name));
        for (name, assignment) in own_tasks {
            match self.candidates.get(&name) {
                Some(candidate) if *candidate.assignments.borrow() == assignment => {}
                Some(candidate) => {
                    candidate.assignments.send_replace(assignment);
                }
                None => {
                    let candidate = self.spawn_candidate(&name, assignment, declines, sender);
                    self.candidates.insert(name, candidate);
                }
            }
            consume_budget().await;
        }
    }

    fn spawn_candidate(
        &self,
        name: &str,
        assignment: TaskAssignment,
        declines: &Declines,
        sender: &Arc<GuardSender<TaskGuard>>,
    ) -> CandidateHandle {
        let paths = self.pool.task_paths(name);
        let mut election = self.pool.election(paths.workers.clone(), self.group.id());
        election.zk = election.zk.until_answered();
        let assignments = watch::Sender::new(assignment);
        let candidate = TaskCandidate {
            own_id: self.group.id().to_owned(),
            election,
            paths,
            assignments: assignments.subscribe(),
        };

        let counter = self.group.failure_counter(name, declines);
        let sender = Arc::clone(sender);
        let background_task = tokio::spawn(async move {
            let attempt = || candidate.clone().offer_task(&sender);
            sender.repeat(&candidate.paths.task, counter, attempt).await;
        });
        CandidateHandle {
            assignments,
            _background_task: AbortOnDropHandle::new(background_task),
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
    async fn offer_task(mut self, sender: &GuardSender<TaskGuard>) -> Result<WorkEnd> {
        // Members on standby must queue behind the worker.
        let own_id = self.own_id.clone();
        self.wait_for_other_worker_or(|assignment| assignment.worker == own_id)
            .await?;

        let elected = self.election.acquire(LockKind::Latch).await?;
        if self.assignments.borrow().worker != self.own_id {
            // This member took over from standby. The write moves the mzxid of its znode to now, so
            // that `current_workers` sees this task as the member's newest. Otherwise a member with
            // too many tasks would keep a failing task, and give back a healthy one.
            let zk = elected.session().until_answered();
            zk.set(elected.term().path(), &self.own_id).await?;
        }

        let Some((guard, stat)) = TaskGuard::load_task(elected, &self.paths).await? else {
            wait_for_next_assignment(&mut self.assignments).await;
            return Ok(WorkEnd::Lost);
        };

        let task = guard.task().clone();
        let is_changed = |new: &TaskAssignment| {
            new.stat.mzxid > stat.mzxid && (new.task != task || new.stat.czxid != stat.czxid)
        };
        tokio::select! {
            biased;
            waited = self.wait_for_other_worker_or(is_changed) => {
                waited.map(|()| WorkEnd::Lost)
            }
            end = sender.offer_until_end(guard) => Ok(end),
        }
    }

    /// Waits until another member that should work on the task is a candidate, or until the
    /// assignment meets a condition.
    async fn wait_for_other_worker_or(
        &mut self,
        is_met: impl Fn(&TaskAssignment) -> bool,
    ) -> Result<()> {
        let election = &self.election;
        loop {
            let assignment = self.assignments.borrow_and_update().clone();
            if is_met(&assignment) {
                return Ok(());
            }

            let is_queued = || async {
                let candidates = election.participants().await?;
                Ok(candidates.iter().any(|other| other.id == assignment.worker))
            };
            let queued = wait_for_children(&election.zk, &election.directory, is_queued);
            tokio::select! {
                biased;
                () = wait_for_next_assignment(&mut self.assignments) => {}
                queued = queued, if assignment.worker != self.own_id => return queued,
            }
        }
    }
}

/// Waits for the next assignment. If the sender is gone, this task is about to be aborted.
async fn wait_for_next_assignment(assignments: &mut watch::Receiver<TaskAssignment>) {
    if assignments.changed().await.is_err() {
        pending().await
    }
}
