//! What an operator does with waiting jobs: retry them, or delete them.
//!
//! Each action deletes the znode of the job under the name that it has listed. A worker's move
//! deletes the same znode, so only one of the two succeeds, and no job is lost or doubled.
//!
//! A znode that only has the name of a job stays. The names in `ready` repeat if that directory is
//! created again, so a deletion there depends on the czxid of the directory.

use std::collections::{BTreeMap, BTreeSet};

use futures::StreamExt;
use futures::future::try_join;
use tracing::warn;
use zk_client::__private::{PIPELINE_DEPTH, pipeline};
use zk_client::ops::{Create, Delete};
use zk_client::{ErrorKind, Handle, Txn, Zxid};
use zk_proto::OpCode;
use zk_proto::inheritance::AclRole;

use super::document::{JobDocument, JobUpdate, is_job_node};
use super::record::id_of_timed_job;
use super::store::{JobStore, JobTarget};
use super::{JobQueue, JobState};
use crate::error::{Error, Result, is_write_conflict};
use crate::layout::{JobDirectory, is_generated_job_name, is_item_kind};
use crate::queue::item_node::{CommitEnd, ExpectedNode, commit_if_present};
use crate::queue::state::is_missing;
use crate::support::arguments::invalid_argument;
use crate::support::attempts::RetryExt;
use crate::support::early_read::EarlyRead;

/// The most jobs that an action changes together. Their reads take one round trip.
pub(super) const ACTION_JOBS_MAX: usize = PIPELINE_DEPTH;

/// What happens to a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JobAction {
    /// The job becomes ready.
    Retry,
    /// The job is deleted.
    Delete,
}

/// How far a call for all jobs of a state has come.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct JobProgress {
    /// The jobs in the call's listing.
    pub listed: usize,
    /// The listed jobs that the call has changed or left out.
    pub handled: usize,
    /// The jobs that the call has retried or deleted.
    pub changed: usize,
    /// The error of each job that this client may not read, or whose ACL it cannot copy.
    pub refusals: Vec<zk_client::Error>,
}

impl JobProgress {
    /// Returns the number of changed jobs, or the first refusal. Logs the other refusals.
    pub(super) fn into_result(self) -> Result<usize> {
        let mut refusals = self.refusals.into_iter();
        let first = refusals.next();
        for error in refusals {
            warn!(%error, "cannot change a job, so it stays where it is");
        }
        first.map_or(Ok(self.changed), |error| Err(error.into()))
    }
}

/// Does the work of [`JobQueue::retry_all`] or [`JobQueue::purge`], and calls `on_progress` after
/// the listing and after each batch.
///
/// # Errors
/// As these functions, except for the [errors of single jobs](JobProgress::refusals).
pub async fn change_all_jobs<T>(
    queue: &JobQueue<T>,
    action: JobAction,
    state: JobState,
    on_progress: impl FnMut(&JobProgress),
) -> Result<JobProgress> {
    let store = &queue.store;
    let directory = directory_for(action, state)?;
    let call = store.begin_action(action, JobSelection::All).await?;
    let mut names = store.list_job_names(&call.zk, directory).await?;
    if action == JobAction::Delete {
        // The workers take the first jobs, so a purge from the other end meets them only once.
        names.reverse();
    }
    store
        .change_in_batches(&call, directory, &names, on_progress)
        .await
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
) -> Result<JobProgress> {
    let directory = directory_for(action, state)?;
    names.retain(|name| directory.is_job_name(name));
    let store = &queue.store;
    let call = store.begin_action(action, JobSelection::All).await?;
    store
        .change_in_batches(&call, directory, &names, |_| {})
        .await
}

/// How the caller has chosen the jobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum JobSelection {
    All,
    /// The caller has named each znode, so a deletion need not recognize its data.
    ById,
}

/// One call of an operator.
pub(super) struct ActionCall {
    /// Its server has all jobs that were added before the call.
    pub(super) zk: Handle,
    action: JobAction,
    selection: JobSelection,
    /// The czxid of `ready` before a deletion has listed it.
    ready_czxid: Option<Zxid>,
}

/// The operations that change one job.
pub(super) struct JobChange {
    name: String,
    delete: Delete,
    /// The job in `ready`, for a retry.
    create: Option<Create>,
    /// The size of the created job.
    bytes: usize,
}

/// What has happened to the jobs of a batch, by their names. The other jobs were left out.
pub(super) struct BatchResult {
    pub(super) changed: BTreeSet<String>,
    pub(super) refusals: BTreeMap<String, zk_client::Error>,
}

impl JobStore {
    async fn change_in_batches(
        &self,
        call: &ActionCall,
        directory: JobDirectory,
        names: &[String],
        mut on_progress: impl FnMut(&JobProgress),
    ) -> Result<JobProgress> {
        let mut progress = JobProgress {
            listed: names.len(),
            ..JobProgress::default()
        };
        on_progress(&progress);
        for names in names.chunks(ACTION_JOBS_MAX) {
            let batch = self.change_batch(call, directory, names);
            let BatchResult { changed, refusals } = batch.await?;
            progress.changed += changed.len();
            progress.refusals.extend(refusals.into_values());
            progress.handled += names.len();
            on_progress(&progress);
        }
        Ok(progress)
    }

    /// Changes the jobs that no other client has changed first.
    pub(super) async fn change_batch(
        &self,
        call: &ActionCall,
        directory: JobDirectory,
        names: &[String],
    ) -> Result<BatchResult> {
        let ActionCall { zk, selection, .. } = call;
        let mut refusals = BTreeMap::new();
        let changes = match (call.action, directory) {
            (JobAction::Retry, _) => {
                // A job that was added for a later time stays, unless the caller has named it.
                let needs_failure =
                    *selection == JobSelection::All && directory == JobDirectory::Delayed;
                self.read_retries(zk, directory, names, needs_failure.into(), &mut refusals)
                    .await?
            }
            (JobAction::Delete, JobDirectory::Ready) => {
                self.read_ready_deletions(call, names).await?
            }
            (JobAction::Delete, _) if *selection == JobSelection::ById => {
                self.to_deletions(directory, names)
            }
            (JobAction::Delete, _) => {
                let names = self.select_timed_jobs(zk, directory, names, &mut refusals);
                self.to_deletions(directory, &names.await?)
            }
        };
        let czxid = call
            .ready_czxid
            .filter(|_| directory == JobDirectory::Ready);
        let expected = czxid.map(|czxid| ExpectedNode::new(zk, self.path_of(directory), czxid));
        let changed = self
            .commit_each_possible(zk, changes, expected.as_slice(), &mut refusals)
            .await?;
        Ok(BatchResult { changed, refusals })
    }

    pub(super) async fn begin_action(
        &self,
        action: JobAction,
        selection: JobSelection,
    ) -> Result<ActionCall> {
        self.check()?;
        let zk = self.zk.retrying();
        let sync = zk.sync(&self.path).into_future().with_zxid();
        let read_ready = || zk.exists(self.path_of(JobDirectory::Ready)).into_future();
        let ready = (action == JobAction::Delete).then(|| EarlyRead::send(read_ready));
        let (_, synced) = sync.await?;
        let mut ready_czxid = None;
        if let Some(ready) = ready {
            match ready.finish_after(synced).await {
                // Such a client cannot list the ready jobs either.
                Err(error) if error.kind() == Some(&ErrorKind::NoAuth) => {}
                read => ready_czxid = read?.0.map(|stat| stat.czxid),
            }
        }
        Ok(ActionCall {
            zk,
            action,
            selection,
            ready_czxid,
        })
    }

    /// Returns the names of `delayed` or `dead` that belong to jobs. Reads only the znodes whose
    /// names do not prove that. The error of an unreadable one goes into `refusals`.
    pub(super) async fn select_timed_jobs(
        &self,
        zk: &Handle,
        directory: JobDirectory,
        names: &[String],
        refusals: &mut BTreeMap<String, zk_client::Error>,
    ) -> Result<Vec<String>> {
        let unproven = Vec::from_iter(names.iter().filter(|name| !is_generated_job_name(name)));
        let mut proven = BTreeSet::new();
        for names in unproven.chunks(ACTION_JOBS_MAX) {
            let paths = Vec::from_iter(names.iter().map(|name| self.job_path(directory, name)));
            for (&name, read) in names.iter().zip(zk.get_all(&paths).await) {
                match read {
                    Ok((node, _)) => proven.extend(is_job_node(&node).then_some(name)),
                    Err(error) if error.kind() == ErrorKind::NoNode => {}
                    Err(error) if error.kind() == ErrorKind::NoAuth => {
                        refusals.insert(name.clone(), error);
                    }
                    Err(error) => return Err(error.into()),
                }
            }
        }
        let is_job = |name: &&String| is_generated_job_name(name) || proven.contains(*name);
        Ok(names.iter().filter(is_job).cloned().collect())
    }

    pub(super) fn to_deletions(&self, directory: JobDirectory, names: &[String]) -> Vec<JobChange> {
        let to_deletion = |name: &String| {
            JobChange::deletion(name, self.zk.delete(self.job_path(directory, name)))
        };
        names.iter().map(to_deletion).collect()
    }

    /// Leaves out the claimed jobs. A worker can still claim a job before the deletion, so the
    /// version makes sure that no attempt has begun.
    async fn read_ready_deletions(
        &self,
        call: &ActionCall,
        names: &[String],
    ) -> Result<Vec<JobChange>> {
        let zk = &call.zk;
        let paths = Vec::from_iter(
            names
                .iter()
                .map(|name| self.job_path(JobDirectory::Ready, name)),
        );
        let claimed = self.list_job_names(zk, JobDirectory::Running);
        let (claimed, reads) = try_join(claimed, async { Ok(zk.get_all(&paths).await) }).await?;
        let claimed = BTreeSet::from_iter(claimed);

        let mut deletions = Vec::new();
        for ((name, path), read) in names.iter().zip(paths).zip(reads) {
            let is_job = match read {
                Ok((node, _)) if call.selection == JobSelection::ById => is_item_kind(&node.stat),
                Ok((node, _)) => is_job_node(&node),
                Err(error) if error.kind() == ErrorKind::NoNode => false,
                // A producer may hide its jobs from the operator.
                Err(error) if error.kind() == ErrorKind::NoAuth => true,
                Err(error) => return Err(error.into()),
            };
            if is_job && !claimed.contains(name) {
                deletions.push(JobChange::deletion(name, zk.delete(path).version(0)));
            }
        }
        Ok(deletions)
    }

    /// Leaves out the jobs that are gone. A job with an ACL of its own must not stop the others, so
    /// its error goes into `refusals`.
    async fn read_retries(
        &self,
        zk: &Handle,
        directory: JobDirectory,
        names: &[String],
        failures_min: u32,
        refusals: &mut BTreeMap<String, zk_client::Error>,
    ) -> Result<Vec<JobChange>> {
        let reads = Vec::from_iter(
            names
                .iter()
                .map(|name| self.read_retry(zk, directory, name, failures_min)),
        );
        let reads: Vec<_> = pipeline(reads).collect().await;
        let mut retries = Vec::new();
        for (name, read) in names.iter().zip(reads) {
            match read {
                Err(Error::Client(error)) if error.kind() == ErrorKind::NoAuth => {
                    refusals.insert(name.clone(), error);
                }
                read => retries.extend(read?),
            }
        }
        Ok(retries)
    }

    async fn read_retry(
        &self,
        zk: &Handle,
        directory: JobDirectory,
        name: &str,
        failures_min: u32,
    ) -> Result<Option<JobChange>> {
        let path = self.job_path(directory, name);
        let Some(node) = zk.get(&path).optional().await?.filter(is_job_node) else {
            return Ok(None);
        };
        let failures = JobDocument::parse(&node.data).map_or(0, |document| document.attempts);
        if failures < failures_min {
            return Ok(None);
        }

        let id = id_of_timed_job(name, Some(&node.data));
        let mut update = JobUpdate::new(id);
        if directory == JobDirectory::Dead {
            update.attempts = Some(0);
        }
        let data = update.apply_to(&node.data)?;
        let bytes = data.len();
        let create = self.create_job(JobTarget::Ready, id, data);
        Ok(Some(JobChange {
            name: name.to_owned(),
            bytes,
            create: Some(create.acl_like(&path, AclRole::Replacement)),
            delete: zk.delete(path).version(node.stat.version),
        }))
    }

    /// Changes each job that no other client has changed first. Returns their names. A job whose
    /// ACL the client cannot copy goes into `refusals`.
    async fn commit_each_possible(
        &self,
        zk: &Handle,
        changes: Vec<JobChange>,
        expected: &[ExpectedNode<'_>],
        refusals: &mut BTreeMap<String, zk_client::Error>,
    ) -> Result<BTreeSet<String>> {
        let mut changed = BTreeSet::new();
        for batch in self.split_into_batches(changes, |change| change.bytes) {
            if batch.len() > 1 {
                match self.commit_changes(zk, &batch, expected).await {
                    Ok(true) => {
                        changed.extend(batch.into_iter().map(|change| change.name));
                        continue;
                    }
                    Ok(false) => {}
                    Err(Error::Client(error)) if is_copy_refused(&error) => {}
                    Err(error) => return Err(error),
                }
            }
            let commit = |one| self.commit_changes(zk, one, expected);
            let commits = Vec::from_iter(batch.chunks(1).map(commit));
            let results: Vec<_> = pipeline(commits).collect().await;
            for (change, result) in batch.into_iter().zip(results) {
                match result {
                    Ok(is_applied) => changed.extend(is_applied.then_some(change.name)),
                    Err(Error::Client(error)) if is_copy_refused(&error) => {
                        refusals.insert(change.name, error);
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(changed)
    }

    /// Changes all these jobs. Changes none and returns `false` if another client has changed one.
    pub(super) async fn commit_changes(
        &self,
        zk: &Handle,
        changes: &[JobChange],
        expected: &[ExpectedNode<'_>],
    ) -> Result<bool> {
        let deletes = changes.iter().map(|change| change.delete.clone());
        let creates = changes.iter().filter_map(|change| change.create.clone());
        let txn = creates.fold(deletes.fold(zk.txn(), Txn::op), Txn::op);
        loop {
            let committed = match expected {
                [] => txn
                    .commit_once_without_results()
                    .await
                    .map(|()| true)
                    .map_err(Error::from),
                _ => {
                    let end = commit_if_present(zk, txn.clone(), expected).await;
                    end.map(|end| matches!(end, CommitEnd::Applied(_)))
                }
            };
            let Err(Error::Client(error)) = committed else {
                return committed;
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
    fn deletion(name: &str, delete: Delete) -> Self {
        Self {
            name: name.to_owned(),
            delete,
            create: None,
            bytes: 0,
        }
    }
}

fn is_copy_refused(error: &zk_client::Error) -> bool {
    error.op() == OpCode::GET_ACL && error.kind() == ErrorKind::NoAuth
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
