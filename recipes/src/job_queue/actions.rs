//! What an operator does with waiting jobs: retry them, or delete them.
//!
//! Each action deletes the znode of the job under the name that it has listed. A worker's move
//! deletes the same znode, so only one of the two succeeds, and no job is lost or doubled.

use std::collections::BTreeSet;

use futures::{StreamExt, TryStreamExt, stream};
use zk_client::ops::{Create, Delete};
use zk_client::{Handle, Txn};

use super::document::{JobDocument, JobUpdate};
use super::inspection::CONCURRENT_REQUESTS_MAX;
use super::record::id_of_timed_job;
use super::store::{BATCH_JOBS_MAX, JobStore, JobTarget};
use super::{JobId, JobQueue, JobState};
use crate::error::{Result, is_write_conflict};
use crate::layout::{JobDirectory, QueueFormat, parse_job_time};
use crate::queue::state::is_missing;
use crate::support::arguments::invalid_argument;
use crate::support::attempts::RetryExt;

/// What happens to a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JobAction {
    /// The job becomes ready.
    Retry,
    /// The job is deleted.
    Delete,
}

/// How far a call for all jobs of a state has come.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct JobProgress {
    /// The jobs in the call's listing.
    pub listed: usize,
    /// The listed jobs that the call has changed or left out.
    pub handled: usize,
    /// The jobs that the call has retried or deleted.
    pub changed: usize,
}

/// Does the work of [`JobQueue::retry_all`] or [`JobQueue::purge`], and calls `on_progress` after
/// the listing and after each batch.
///
/// # Errors
/// As these functions.
pub async fn change_all_jobs<T>(
    queue: &JobQueue<T>,
    action: JobAction,
    state: JobState,
    on_progress: impl FnMut(JobProgress),
) -> Result<usize> {
    queue.store.change_all(action, state, on_progress).await
}

/// Like [`change_all_jobs`], for a tool that lists the directory itself to bound its memory. Leaves
/// out the names that belong to no job.
///
/// # Errors
/// As [`change_all_jobs`].
pub async fn change_listed_jobs<T>(
    queue: &JobQueue<T>,
    action: JobAction,
    state: JobState,
    mut names: Vec<String>,
) -> Result<usize> {
    let directory = directory_for(action, state)?;
    names.retain(|name| match directory {
        JobDirectory::Ready => QueueFormat::Simple.parse(name).is_some(),
        _ => parse_job_time(name).is_some(),
    });
    let store = &queue.store;
    let zk = store.begin_action().await?;
    store
        .change_in_batches(&zk, action, directory, &names, drop)
        .await
}

/// Does the work of [`JobQueue::retry`] or [`JobQueue::delete`], for a tool that has found the name
/// of the delayed or dead job itself.
///
/// # Errors
/// As these functions.
pub async fn change_named_job<T>(
    queue: &JobQueue<T>,
    action: JobAction,
    directory: JobDirectory,
    name: String,
) -> Result<bool> {
    let store = &queue.store;
    let zk = store.begin_action().await?;
    store.change_by_names(&zk, action, directory, &[name]).await
}

/// The operations that change one job.
pub(super) struct JobChange {
    delete: Delete,
    /// The job in `ready`, for a retry.
    create: Option<Create>,
    /// The size of the created job.
    bytes: usize,
}

impl JobStore {
    /// Returns `false` if no delayed or dead job has this id.
    pub(super) async fn change_by_id(&self, action: JobAction, id: JobId) -> Result<bool> {
        let zk = self.begin_action().await?;
        // A job passes through `ready` between these two directories. So if both listings miss
        // it, there was a moment at which it was in neither.
        for directory in [JobDirectory::Delayed, JobDirectory::Dead] {
            let mut names = self.list_timed_names(&zk, directory).await?;
            names.retain(|name| id_of_timed_job(name) == id);
            let is_changed = self.change_by_names(&zk, action, directory, &names).await?;
            if is_changed {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn change_by_names(
        &self,
        zk: &Handle,
        action: JobAction,
        directory: JobDirectory,
        names: &[String],
    ) -> Result<bool> {
        let changes = match action {
            JobAction::Retry => self.read_retries(zk, directory, names, 0).await?,
            JobAction::Delete => self.to_deletions(directory, names),
        };
        Ok(self.commit_each_possible(zk, changes).await? > 0)
    }

    async fn change_all(
        &self,
        action: JobAction,
        state: JobState,
        on_progress: impl FnMut(JobProgress),
    ) -> Result<usize> {
        let directory = directory_for(action, state)?;
        let zk = self.begin_action().await?;
        let mut names = match directory {
            JobDirectory::Ready => self.list_queued_names(&zk, directory).await?,
            _ => self.list_timed_names(&zk, directory).await?,
        };
        if action == JobAction::Delete {
            // The workers take the first jobs, so a purge from the other end meets them only once.
            names.reverse();
        }
        self.change_in_batches(&zk, action, directory, &names, on_progress)
            .await
    }

    async fn change_in_batches(
        &self,
        zk: &Handle,
        action: JobAction,
        directory: JobDirectory,
        names: &[String],
        mut on_progress: impl FnMut(JobProgress),
    ) -> Result<usize> {
        let mut progress = JobProgress {
            listed: names.len(),
            ..JobProgress::default()
        };
        on_progress(progress);
        for names in names.chunks(BATCH_JOBS_MAX) {
            let changes = match (action, directory) {
                (JobAction::Retry, JobDirectory::Delayed) => {
                    self.read_retries(zk, directory, names, 1).await?
                }
                (JobAction::Retry, _) => self.read_retries(zk, directory, names, 0).await?,
                (JobAction::Delete, JobDirectory::Ready) => {
                    self.read_ready_deletions(zk, names).await?
                }
                (JobAction::Delete, _) => self.to_deletions(directory, names),
            };
            progress.changed += self.commit_each_possible(zk, changes).await?;
            progress.handled += names.len();
            on_progress(progress);
        }
        Ok(progress.changed)
    }

    /// Returns the handle for an action. Its server has all jobs that were added before the call.
    async fn begin_action(&self) -> Result<Handle> {
        self.check()?;
        let zk = self.zk.retrying();
        zk.sync(&self.path).await?;
        Ok(zk)
    }

    pub(super) fn to_deletions(&self, directory: JobDirectory, names: &[String]) -> Vec<JobChange> {
        let deletes = names
            .iter()
            .map(|name| self.zk.delete(self.job_path(directory, name)));
        deletes.map(JobChange::deletion).collect()
    }

    /// Leaves out the claimed jobs. A worker can still claim a job before the deletion, so the
    /// version makes sure that no attempt has begun.
    async fn read_ready_deletions(&self, zk: &Handle, names: &[String]) -> Result<Vec<JobChange>> {
        let claimed = BTreeSet::from_iter(self.list_queued_names(zk, JobDirectory::Running).await?);
        let unclaimed = names.iter().filter(|name| !claimed.contains(*name));
        let paths = unclaimed.map(|name| self.job_path(JobDirectory::Ready, name));
        let deletes = paths.map(|path| zk.delete(path).version(0));
        Ok(deletes.map(JobChange::deletion).collect())
    }

    /// Leaves out the jobs that are gone, and those with fewer than `failures_min` failed attempts.
    async fn read_retries(
        &self,
        zk: &Handle,
        directory: JobDirectory,
        names: &[String],
        failures_min: u32,
    ) -> Result<Vec<JobChange>> {
        let reads = Vec::from_iter(
            names
                .iter()
                .map(|name| self.read_retry(zk, directory, name, failures_min)),
        );
        let retries = stream::iter(reads).buffered(CONCURRENT_REQUESTS_MAX);
        let retries: Vec<_> = retries.try_collect().await?;
        Ok(retries.into_iter().flatten().collect())
    }

    async fn read_retry(
        &self,
        zk: &Handle,
        directory: JobDirectory,
        name: &str,
        failures_min: u32,
    ) -> Result<Option<JobChange>> {
        let path = self.job_path(directory, name);
        let Some(node) = zk.get(&path).optional().await? else {
            return Ok(None);
        };
        let failures = JobDocument::parse(&node.data).map_or(0, |document| document.attempts);
        if failures < failures_min {
            return Ok(None);
        }
        // The server may hide the password hashes in the ACL. A copy without those entries could
        // lock out the workers, so this call fails instead.
        let acl = zk.read_complete_acl(&path).await?;

        let id = id_of_timed_job(name);
        let mut update = JobUpdate::new(id);
        if directory == JobDirectory::Dead {
            update.attempts = Some(0);
        }
        let data = update.apply_to(&node.data)?;
        Ok(Some(JobChange {
            bytes: data.len(),
            delete: zk.delete(path).version(node.stat.version),
            create: Some(self.create_job(JobTarget::Ready, id, data).acl(acl)),
        }))
    }

    /// Changes each job that no other client has changed first. Returns their number.
    async fn commit_each_possible(&self, zk: &Handle, changes: Vec<JobChange>) -> Result<usize> {
        let mut changed = 0;
        for batch in self.split_into_batches(changes, |change| change.bytes) {
            if self.commit_changes(zk, &batch).await? {
                changed += batch.len();
            } else if batch.len() > 1 {
                let commits =
                    Vec::from_iter(batch.chunks(1).map(|one| self.commit_changes(zk, one)));
                let commits = stream::iter(commits).buffered(CONCURRENT_REQUESTS_MAX);
                let are_applied: Vec<_> = commits.try_collect().await?;
                changed += are_applied
                    .into_iter()
                    .filter(|is_applied| *is_applied)
                    .count();
            }
        }
        Ok(changed)
    }

    /// Changes all these jobs. Changes none and returns `false` if another client has changed one.
    pub(super) async fn commit_changes(&self, zk: &Handle, changes: &[JobChange]) -> Result<bool> {
        let deletes = changes.iter().map(|change| change.delete.clone());
        let creates = changes.iter().filter_map(|change| change.create.clone());
        let txn = creates.fold(deletes.fold(zk.txn(), Txn::op), Txn::op);
        loop {
            let Err(error) = txn.commit_once_without_results().await else {
                return Ok(true);
            };
            let is_in_delete = error.txn_index().is_some_and(|index| index < changes.len());
            if is_in_delete && is_write_conflict(&error) {
                return Ok(false);
            }
            if !is_missing(&error) {
                return Err(error.into());
            }
            zk.ensure(self.path_of(JobDirectory::Ready)).await?;
        }
    }
}

impl JobChange {
    const fn deletion(delete: Delete) -> Self {
        Self {
            delete,
            create: None,
            bytes: 0,
        }
    }
}

fn directory_for(action: JobAction, state: JobState) -> Result<JobDirectory> {
    match (action, state) {
        (_, JobState::Delayed) => Ok(JobDirectory::Delayed),
        (_, JobState::Dead) => Ok(JobDirectory::Dead),
        (JobAction::Delete, JobState::Ready) => Ok(JobDirectory::Ready),
        (JobAction::Delete, _) => Err(invalid_argument("state", state, "Ready, Delayed or Dead")),
        (JobAction::Retry, _) => Err(invalid_argument("state", state, "Delayed or Dead")),
    }
}
