//! Replaces the directory `ready` before it runs out of sequence numbers.
//!
//! A directory numbers 2³¹ children, and refuses sequential creates afterwards. Running jobs stay
//! in `ready`, so a busy queue is never empty. One transaction therefore deletes the jobs and the
//! directory, and creates them again. It fails if a job has come or gone since the worker read
//! them, and the next attempt follows soon.
//!
//! Data in the directory, or a child that is no job, belongs to somebody else. It prevents the
//! renewal, and the workers log that.

use std::convert::Infallible;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use futures::future::try_join_all;
use tokio::time::sleep;
use tracing::{info, warn};
use zk_client::{Children, ErrorKind, Handle, Node, Stat, Txn};
use zk_proto::inheritance::AclRole;

use super::document::{JobUpdate, is_job_node};
use super::record::id_of_job;
use super::store::{JobStore, JobTarget};
use crate::error::{Error, Result, is_write_conflict};
use crate::layout::{JobDirectory, QueueFormat};
use crate::support::attempts::{Attempt, RetryExt, TaskBackoff, repeat};
use crate::support::environment::acl_poll_interval;

/// Half of the sequence numbers. At 100 jobs a second, the other half lasts for four months.
const RENEWAL_CREATES: u32 = 1 << 30;

/// With more jobs, a worker does not read them to find out whether they fit into a transaction.
const RENEWED_JOBS_MAX: i32 = 1000;

/// A worker warns each time that it has lost this many races. With the default backoff, that takes
/// 20 to 45 s.
const RACES_PER_WARNING: u32 = 12;

/// Runs until the client is closed.
pub(super) async fn renew_when_due(store: &JobStore) -> Result<Infallible> {
    let zk = store.zk.until_answered();
    let path = store.path_of(JobDirectory::Ready);
    let mut backoff = TaskBackoff::new(&zk, &path);
    loop {
        if let Err(error) = renew_if_due(store, &zk, &path).await {
            backoff.wait_after(error).await?;
        }
        sleep(acl_poll_interval()).await;
    }
}

async fn renew_if_due(store: &JobStore, zk: &Handle, path: &str) -> Result<()> {
    let lost_races = AtomicU32::new(0);
    let attempt = || async {
        match try_renew(store, zk, path).await {
            Err(Error::Client(error)) if is_race(&error) => {
                let attempts = lost_races.fetch_add(1, Relaxed) + 1;
                if attempts.is_multiple_of(RACES_PER_WARNING) {
                    warn!(path, attempts, "{RUNNING_OUT}, and {TOO_BUSY}");
                }
                Ok(Attempt::Conflict)
            }
            result => result.map(Attempt::Done),
        }
    };
    repeat(zk, attempt).await
}

/// Whether the jobs have changed since the worker read them.
fn is_race(error: &zk_client::Error) -> bool {
    is_write_conflict(error) || error.kind() == ErrorKind::NotEmpty
}

async fn try_renew(store: &JobStore, zk: &Handle, path: &str) -> Result<()> {
    let Some(directory) = zk.get(path).optional().await? else {
        return Ok(());
    };
    let creates = count_creates(&directory.stat);
    if creates < RENEWAL_CREATES {
        return Ok(());
    }
    if !directory.data.is_empty() {
        return Err(foreign_znode_error(
            path,
            "a directory without data, which a worker can renew",
        ));
    }
    let Some(jobs) = read_few_jobs(store, zk, &directory.stat).await? else {
        return Ok(());
    };

    let mut txn = zk.txn();
    for job in &jobs {
        txn = txn.op(zk.delete(&job.path).version(job.node.stat.version));
    }
    txn = txn.op(zk.delete(path).version(directory.stat.version));
    txn = txn.op(zk.create(path, "").acl_like(path, AclRole::Replacement));
    for job in jobs {
        txn = job.add_create(txn, store)?;
    }
    txn.await?;
    info!(
        path,
        creates, "renewed the directory, so that its sequence numbers begin again"
    );
    Ok(())
}

fn foreign_znode_error(path: &str, expected: &'static str) -> Error {
    let path = path.to_owned();
    Error::ForeignZnode { path, expected }
}

const RUNNING_OUT: &str = "the directory has used more than half of its sequence numbers";
const TOO_BUSY: &str = "its jobs change too fast to renew it; pause the queue and stop its \
                        producers for a minute";

/// A client's `cversion` counts creates and deletes, and wraps.
const fn count_creates(stat: &Stat) -> u32 {
    stat.cversion
        .wrapping_add(stat.num_children)
        .cast_unsigned()
        / 2
}

/// Reads the children of `ready` in their order. Returns `None` if one transaction cannot hold
/// them.
async fn read_few_jobs(
    store: &JobStore,
    zk: &Handle,
    directory: &Stat,
) -> Result<Option<Vec<ReadyJob>>> {
    let path = store.path_of(JobDirectory::Ready);
    let warn_of_backlog = || {
        warn!(
            path,
            "{RUNNING_OUT}; a worker renews it when it has fewer jobs"
        )
    };
    if directory.num_children > RENEWED_JOBS_MAX {
        warn_of_backlog();
        return Ok(None);
    }
    let Children {
        mut names, stat, ..
    } = zk.children(&path).await?;
    if stat.czxid != directory.czxid {
        // Another worker has renewed the directory. A second renewal could give a job the number of
        // another job.
        return Ok(None);
    }
    names.sort_by_cached_key(|name| QueueFormat::Simple.parse(name));
    // All reads share one round trip, because any change of a job until the commit fails it.
    let jobs = try_join_all(names.iter().map(|name| ReadyJob::read(store, zk, name))).await?;
    let mut batches = store.split_into_batches(jobs, |job| job.node.data.len());
    if batches.len() > 1 {
        warn_of_backlog();
        return Ok(None);
    }
    Ok(Some(batches.pop().unwrap_or_default()))
}

/// A child of `ready`.
struct ReadyJob {
    name: String,
    path: String,
    node: Node,
}

impl ReadyJob {
    async fn read(store: &JobStore, zk: &Handle, name: &str) -> Result<Self> {
        let path = store.job_path(JobDirectory::Ready, name);
        let node = zk.get(&path).await?;
        if !JobDirectory::Ready.is_job_name(name) || !is_job_node(&node) {
            return Err(foreign_znode_error(
                &path,
                "a job, so no worker can renew its directory",
            ));
        }
        Ok(Self {
            name: name.to_owned(),
            path,
            node,
        })
    }

    /// A job that has begun keeps its name and the version 1, so that its worker can record the
    /// result. The other jobs get new numbers, so that they stay ahead of later ones.
    fn add_create(self, txn: Txn, store: &JobStore) -> Result<Txn> {
        let Self { name, path, node } = self;
        let id = id_of_job(&name, Some(&node));
        let data = JobUpdate::new(id).apply_to(&node.data)?;
        if node.stat.version == 0 {
            let create = store.create_job(JobTarget::Ready, id, data);
            return Ok(txn.op(create.acl_like(&path, AclRole::Move)));
        }
        let create = store.zk.create(&path, "").acl_like(&path, AclRole::Move);
        Ok(txn.op(create).set(path, data))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_creates_follow_from_a_cversion_that_has_wrapped() {
        for (creates, num_children) in [(0, 0), (7, 2), (1 << 30, 0), (i32::MAX, 5)] {
            let stat = Stat {
                cversion: i32::wrapping_mul(creates, 2).wrapping_sub(num_children),
                num_children,
                ..Stat::default()
            };
            assert_eq!(count_creates(&stat), creates.cast_unsigned());
        }
    }
}
