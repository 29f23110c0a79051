//! Deletes the oldest dead letters of a queue with `max_dead_letters`. Each worker does this.
//!
//! A worker deletes a dead letter only if its listing has enough newer ones. So no worker deletes
//! one of the newest, however many workers act at once and however old their listings are.

use std::collections::BTreeMap;

use futures::TryStreamExt;
use tracing::warn;
use zk_client::__private::pipeline;
use zk_client::{ErrorKind, Handle};

use super::JobId;
use super::record::{id_of_timed_job, parse_id_in_name};
use super::store::{BATCH_JOBS_MAX, JobStore};
use crate::error::Result;
use crate::handler::metrics::add_deleted_dead_letters;
use crate::layout::JobDirectory;
use crate::queue::state::count_children;
use crate::support::attempts::{RetryExt, TaskBackoff, wait_for_event};

/// The dead letters may exceed their limit by this fraction. So each of them costs a worker at most
/// about this many listed names, whatever the limit is.
const EXCESS_DIVISOR: usize = 10;

/// Runs until the client is closed. Without the option, it returns at once.
pub(super) async fn limit_dead_letters(store: &JobStore) -> Result<()> {
    let Some(limit) = store.options.max_dead_letters else {
        return Ok(());
    };
    let zk = store.zk.until_answered();
    let mut backoff = TaskBackoff::new(&zk, &store.path_of(JobDirectory::Dead));
    // An alert needs the zero to see the first increase.
    add_deleted_dead_letters(&store.path, 0);
    loop {
        match delete_excess(store, &zk, limit as usize).await {
            Ok(()) => drop(wait_for_event(store.job_has_died.notified()).await),
            Err(error) => backoff.wait_after(error).await?,
        }
    }
}

async fn delete_excess(store: &JobStore, zk: &Handle, limit: usize) -> Result<()> {
    let path = store.path_of(JobDirectory::Dead);
    while count_children(zk, &path).await? > limit + limit / EXCESS_DIVISOR {
        let names = store.list_job_names(zk, JobDirectory::Dead).await?;
        // A znode that this worker cannot recognize stays, and does not count.
        let mut unreadable = BTreeMap::new();
        let jobs = store.select_timed_jobs(zk, JobDirectory::Dead, &names, &mut unreadable);
        let mut oldest = jobs.await?;
        oldest.truncate(oldest.len().saturating_sub(limit));
        if oldest.is_empty() {
            // The other children are no jobs.
            break;
        }
        delete_until_conflict(store, zk, &oldest).await?;
    }
    Ok(())
}

/// After a conflict, another worker is deleting the same dead letters.
async fn delete_until_conflict(store: &JobStore, zk: &Handle, names: &[String]) -> Result<()> {
    for batch in names.chunks(BATCH_JOBS_MAX) {
        let reads = Vec::from_iter(batch.iter().map(|name| read_id(store, zk, name)));
        let ids: Vec<_> = pipeline(reads).try_collect().await?;
        let deletions = store.to_deletions(JobDirectory::Dead, batch);
        if !store.commit_changes(zk, &deletions, &[]).await? {
            break;
        }
        add_deleted_dead_letters(&store.path, batch.len() as u64);
        for id in ids {
            warn!(
                path = store.path, %id,
                "deleted the oldest dead letter, because the queue has more than max_dead_letters"
            );
        }
    }
    Ok(())
}

/// Reads the dead letter only if its name has no id.
async fn read_id(store: &JobStore, zk: &Handle, name: &str) -> Result<JobId> {
    if let Some(id) = parse_id_in_name(name) {
        return Ok(id);
    }
    match zk.get(store.job_path(JobDirectory::Dead, name)).await {
        Ok(node) => Ok(id_of_timed_job(name, Some(&node.data))),
        Err(error) if matches!(error.kind(), ErrorKind::NoNode | ErrorKind::NoAuth) => {
            Ok(id_of_timed_job(name, None))
        }
        Err(error) => Err(error.into()),
    }
}
