//! What an operator sees of a job queue, and does with its dead letters.

use std::collections::BTreeSet;
use std::fmt;
use std::time::{Duration, SystemTime};

use futures::{StreamExt, TryStreamExt, stream};
use zk_client::ops::ReadResult;
use zk_client::{ErrorKind, Handle, Node};

use super::document::{JobDocument, JobFailure, set_attempts};
use super::store::{JobStore, JobTarget, read_clock};
use crate::error::Result;
use crate::layout::{JobDirectory, QueueFormat, parse_job_time};
use crate::queue::state::is_missing;
use crate::support::arguments::check_name;
use crate::support::attempts::RetryExt;
use crate::support::clock::{from_unix_ms, wall_clock_now};
use crate::support::stale_reads::{is_stale, sync_unless_read_only};

/// The most jobs that a list reads at the same time.
const CONCURRENT_READS_MAX: usize = 32;

/// The state of a job that is not done.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum JobState {
    /// The job waits for a worker.
    Ready,
    /// A worker has claimed the job.
    Running,
    /// The job waits for its time, or for its retry.
    Delayed,
    /// The job gets no further attempt, unless an operator retries it.
    Dead,
}

/// Shows the state in lower case.
impl fmt::Display for JobState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Ready => "ready",
            Self::Running => "running",
            Self::Delayed => "delayed",
            Self::Dead => "dead",
        })
    }
}

/// The numbers of jobs in each [`JobState`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobStats {
    /// The jobs that wait for a worker.
    pub ready: usize,
    /// The jobs that a worker has claimed.
    pub running: usize,
    /// The jobs that wait for their time, or for their retry.
    pub delayed: usize,
    /// The dead letters.
    pub dead: usize,
    /// For how long the first ready job has been ready. The ensemble's clock decides, unless this
    /// client cannot write. `None` if no job is ready.
    pub oldest_ready_age: Option<Duration>,
}

/// A stored job, from [`JobQueue::list`](crate::JobQueue::list).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobRecord {
    /// The name of its znode. A job gets a new name with each retry.
    pub name: String,
    /// When a ready or running job became ready, a delayed job is due, or a dead letter died.
    pub time: SystemTime,
    /// The arguments as JSON. If the znode contains no job, this is its data, and
    /// [`last_error`](Self::last_error) says so.
    pub args: String,
    /// The number of failed attempts.
    pub attempts: u32,
    /// Why the last attempt has failed.
    pub last_error: Option<JobFailure>,
}

impl JobRecord {
    fn new(name: String, node: &Node) -> Self {
        let time = parse_job_time(&name).map_or(from_unix_ms(node.stat.ctime), from_unix_ms);
        match JobDocument::parse(&node.data) {
            Ok(JobDocument {
                args,
                attempts,
                last_error,
            }) => Self {
                name,
                time,
                args: args.get().to_owned(),
                attempts,
                last_error,
            },
            Err(error) => Self {
                name,
                time,
                args: String::from_utf8_lossy(&node.data).into_owned(),
                attempts: 0,
                last_error: Some(JobFailure::new(error.to_string(), None, time)),
            },
        }
    }
}

impl JobStore {
    pub(super) async fn read_stats(&self) -> Result<JobStats> {
        self.check()?;
        let zk = self.zk.retrying();
        sync_unless_read_only(&zk, &self.path).await?;
        let reads = zk
            .read_txn()
            .get(self.path_of(JobDirectory::Ready))
            .get(self.path_of(JobDirectory::Delayed))
            .get(self.path_of(JobDirectory::Dead))
            .children(self.path_of(JobDirectory::Running));
        let mut counts = [0; 4];
        for (count, result) in counts.iter_mut().zip(reads.await?) {
            *count = match result {
                Ok(ReadResult::Node(node)) => usize::try_from(node.stat.num_children).unwrap_or(0),
                Ok(ReadResult::Children(names)) => sort_ready_names(names).len(),
                Err(error) if error.kind() != ErrorKind::NoNode => return Err(error.into()),
                _ => 0,
            };
        }

        let [ready_or_running, delayed, dead, running] = counts;
        let ready = ready_or_running.saturating_sub(running);
        let oldest_ready_age = match ready {
            0 => None,
            _ => self.read_oldest_ready_age(&zk).await?,
        };
        Ok(JobStats {
            ready,
            running,
            delayed,
            dead,
            oldest_ready_age,
        })
    }

    async fn read_oldest_ready_age(&self, zk: &Handle) -> Result<Option<Duration>> {
        let ready_since = loop {
            let Some(name) = self.list_ready_names(zk, 1).await?.pop() else {
                return Ok(None);
            };
            if let Some(stat) = zk.exists(self.job_path(JobDirectory::Ready, &name)).await? {
                break from_unix_ms(stat.ctime);
            }
        };
        // A monitor that may only read, or that has a read-only server, needs the age too.
        let now = match is_stale(zk) {
            true => wall_clock_now(),
            false => read_clock(zk).await.unwrap_or_else(|_| wall_clock_now()),
        };
        Ok(Some(now.duration_since(ready_since).unwrap_or_default()))
    }

    pub(super) async fn list_jobs(&self, state: JobState, limit: usize) -> Result<Vec<JobRecord>> {
        self.check()?;
        let zk = &self.zk.retrying();
        sync_unless_read_only(zk, &self.path).await?;
        let (directory, mut names) = match state {
            JobState::Ready => (JobDirectory::Ready, self.list_ready_names(zk, limit).await?),
            JobState::Running => (JobDirectory::Ready, self.list_running_names(zk).await?),
            JobState::Delayed => self.list_timed_names(zk, JobDirectory::Delayed).await?,
            JobState::Dead => self.list_timed_names(zk, JobDirectory::Dead).await?,
        };
        names.truncate(limit);
        let read = move |name: String| async move {
            let node = zk.get(self.job_path(directory, &name)).optional().await?;
            Result::<_>::Ok(node.map(|node| JobRecord::new(name, &node)))
        };
        let records = stream::iter(names).map(read).buffered(CONCURRENT_READS_MAX);
        let records: Vec<_> = records.try_collect().await?;
        Ok(records.into_iter().flatten().collect())
    }

    /// Lists the first jobs without a claim. With `zk-server`, the reply has only these names and
    /// those of the claimed jobs, and not the whole backlog.
    async fn list_ready_names(&self, zk: &Handle, limit: usize) -> Result<Vec<String>> {
        let running = BTreeSet::from_iter(self.list_running_names(zk).await?);
        let count = u32::try_from(running.len().saturating_add(limit)).unwrap_or(u32::MAX);
        let pages = zk
            .child_pages(self.path_of(JobDirectory::Ready))
            .max_count(count);
        let page = pages.first_page_names().optional().await?;
        let mut names = sort_ready_names(page.map(|page| page.names).unwrap_or_default());
        names.retain(|name| !running.contains(name));
        names.truncate(limit);
        Ok(names)
    }

    async fn list_running_names(&self, zk: &Handle) -> Result<Vec<String>> {
        Ok(sort_ready_names(
            self.list_names(zk, JobDirectory::Running).await?,
        ))
    }

    async fn list_timed_names(
        &self,
        zk: &Handle,
        directory: JobDirectory,
    ) -> Result<(JobDirectory, Vec<String>)> {
        let mut names = self.list_names(zk, directory).await?;
        names.retain(|name| parse_job_time(name).is_some());
        names.sort_by_cached_key(|name| parse_job_time(name));
        Ok((directory, names))
    }

    async fn list_names(&self, zk: &Handle, directory: JobDirectory) -> Result<Vec<String>> {
        let children = zk.child_pages(self.path_of(directory)).names();
        Ok(children
            .optional()
            .await?
            .map(|children| children.names)
            .unwrap_or_default())
    }

    pub(super) async fn retry_dead(&self, name: &str) -> Result<bool> {
        let path = self.dead_path(name)?;
        let zk = self.zk.retrying();
        let Some(node) = zk.get(&path).optional().await? else {
            return Ok(false);
        };
        zk.ensure(self.path_of(JobDirectory::Ready)).await?;
        // The server may hide the password hashes in the ACL. A copy without those entries could
        // lock out the workers, so this call fails instead.
        let acl = zk.with_acl_of(&path).await?.acl().to_vec();
        let create = self.create_job(JobTarget::Ready, set_attempts(&node.data, 0, None)?);
        let delete = zk.delete(path).version(node.stat.version);
        commit_unless_gone(zk.txn().op(delete).op(create.acl(acl))).await
    }

    pub(super) async fn delete_dead(&self, name: &str) -> Result<bool> {
        commit_unless_gone(self.zk.retrying().txn().delete(self.dead_path(name)?)).await
    }

    fn dead_path(&self, name: &str) -> Result<String> {
        self.check()?;
        check_name("name", name)?;
        Ok(self.job_path(JobDirectory::Dead, name))
    }

    /// Updates the gauges of the queue until the client is closed.
    #[cfg(feature = "metrics")]
    pub(super) async fn export_stats(&self) -> Result<()> {
        use crate::handler::metrics::record_stats;
        use crate::support::attempts::TaskBackoff;
        /// The usual interval of Prometheus.
        const EXPORT_INTERVAL: Duration = Duration::from_secs(15);

        let mut backoff = TaskBackoff::new(&self.zk, &self.path);
        loop {
            match self.read_stats().await {
                Ok(stats) => record_stats(&self.path, &stats),
                Err(error) => backoff.wait_after(error).await?,
            }
            tokio::time::sleep(EXPORT_INTERVAL).await;
        }
    }

    #[cfg(not(feature = "metrics"))]
    pub(super) async fn export_stats(&self) -> Result<()> {
        Ok(())
    }
}

/// Returns the names of jobs in the order of the queue, without foreign names.
fn sort_ready_names(mut names: Vec<String>) -> Vec<String> {
    names.retain(|name| QueueFormat::Simple.parse(name).is_some());
    names.sort_by_cached_key(|name| QueueFormat::Simple.parse(name));
    names
}

/// Returns `false` if the znode that the transaction deletes first does not exist.
async fn commit_unless_gone(txn: zk_client::Txn) -> Result<bool> {
    match txn.commit_once_without_results().await {
        Ok(()) => Ok(true),
        Err(error) if is_missing(&error) && error.txn_index() == Some(0) => Ok(false),
        Err(error) => Err(error.into()),
    }
}
