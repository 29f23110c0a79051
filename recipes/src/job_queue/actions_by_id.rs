//! Retries or deletes the jobs with given ids. One search serves any number of ids.

use std::collections::{BTreeMap, BTreeSet};

use zk_client::ErrorKind;

use super::actions::{ACTION_JOBS_MAX, JobAction, JobSelection};
use super::{JobId, JobQueue};
use crate::error::Result;
use crate::layout::JobDirectory;

/// What has happened to a job that a call has found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JobOutcome {
    /// The call has retried or deleted the job.
    Changed,
    /// The job was in `ready`, but a worker has claimed it or has begun it, or another client has
    /// deleted it during the call.
    Claimed,
    /// This client may not read the job, or cannot copy its ACL.
    Refused(zk_client::Error),
}

/// The result of [`change_jobs_by_id`]. After an error, it shows the jobs that were handled before.
#[derive(Debug, Clone, Default)]
pub struct JobOutcomes {
    /// The call has found no job for the other ids.
    pub by_id: BTreeMap<JobId, JobOutcome>,
    /// Whether such an id may belong to a job that this client may not read.
    pub has_hidden_ids: bool,
}

/// Does the work of [`JobQueue::retry`] or [`JobQueue::delete`] for several jobs.
///
/// # Errors
/// As these functions, except for the errors of single jobs.
pub async fn change_jobs_by_id<T>(
    queue: &JobQueue<T>,
    action: JobAction,
    ids: &[JobId],
    outcomes: &mut JobOutcomes,
) -> Result<()> {
    use JobDirectory::{Dead, Delayed, Ready};
    let store = &queue.store;
    let call = store.begin_action(action, JobSelection::ById).await?;
    // A delayed or dead job can only move to `ready`, and leaves that only with a claim. So in this
    // order, the search misses no job that stays without a claim.
    let directories: &[_] = match action {
        JobAction::Retry => &[Delayed, Dead],
        JobAction::Delete => &[Delayed, Dead, Ready],
    };
    for &directory in directories {
        let open_ids = ids.iter().filter(|id| !outcomes.by_id.contains_key(id));
        let open_ids = BTreeSet::from_iter(open_ids.copied());
        let search = match store.find_jobs(&call.zk, directory, open_ids).await {
            // A producer that cancels its delayed jobs needs no right to list `ready`.
            Err(error) if directory == Ready && error.kind() == Some(&ErrorKind::NoAuth) => {
                outcomes.has_hidden_ids = true;
                continue;
            }
            search => search?,
        };
        outcomes.has_hidden_ids |= search.has_hidden_ids;

        let names = Vec::from_iter(search.found.keys().cloned());
        for names in names.chunks(ACTION_JOBS_MAX) {
            let mut batch = store.change_batch(&call, directory, names).await?;
            for (name, id) in names
                .iter()
                .filter_map(|name| search.found.get_key_value(name))
            {
                let outcome = match batch.refusals.remove(name) {
                    Some(error) => JobOutcome::Refused(error),
                    None if batch.changed.contains(name) => JobOutcome::Changed,
                    None if directory == Ready => JobOutcome::Claimed,
                    // The job has moved.
                    None => continue,
                };
                outcomes.by_id.insert(*id, outcome);
            }
        }
    }
    Ok(())
}

/// Returns whether the job has changed.
pub(super) async fn change_one_job<T>(
    queue: &JobQueue<T>,
    action: JobAction,
    id: JobId,
) -> Result<bool> {
    let mut outcomes = JobOutcomes::default();
    change_jobs_by_id(queue, action, &[id], &mut outcomes).await?;
    match outcomes.by_id.remove(&id) {
        Some(JobOutcome::Changed) => Ok(true),
        Some(JobOutcome::Refused(error)) => Err(error.into()),
        Some(JobOutcome::Claimed) | None => Ok(false),
    }
}
