//! What an operator sees of a job queue.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use zk_client::ops::ReadResult;
use zk_client::{ErrorKind, Handle};

use super::pause::has_pause;
use super::record::{JobRecord, parse_job_record};
use super::store::{JobStore, read_clock};
use crate::error::Result;
use crate::layout::{JobDirectory, QueueFormat, parse_job_time};
use crate::support::attempts::RetryExt;
use crate::support::clock::{from_unix_ms, wall_clock_now};
use crate::support::stale_reads::{is_stale, sync_unless_read_only};

/// The most jobs that one call reads or changes at the same time.
pub(super) const CONCURRENT_REQUESTS_MAX: usize = 32;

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
    /// Whether the queue is [paused](crate::JobQueue::pause).
    pub is_paused: bool,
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
            .children(self.path_of(JobDirectory::Running))
            .children(&self.path);
        let mut results = reads.await?;
        let is_paused = match results.pop() {
            Some(Ok(ReadResult::Children(names))) => has_pause(&names),
            Some(Err(error)) if error.kind() != ErrorKind::NoNode => return Err(error.into()),
            _ => false,
        };
        let mut counts = [0; 4];
        for (count, result) in counts.iter_mut().zip(results) {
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
            is_paused,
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
        let directory = match state {
            JobState::Ready | JobState::Running => JobDirectory::Ready,
            JobState::Delayed => JobDirectory::Delayed,
            JobState::Dead => JobDirectory::Dead,
        };
        let mut names = match state {
            JobState::Ready => self.list_ready_names(zk, limit).await?,
            JobState::Running => self.list_queued_names(zk, JobDirectory::Running).await?,
            JobState::Delayed | JobState::Dead => self.list_timed_names(zk, directory).await?,
        };
        names.truncate(limit);
        let read = move |name: String| async move {
            let node = zk.get(self.job_path(directory, &name)).optional().await?;
            Result::<_>::Ok(node.map(|node| parse_job_record(name, &node)))
        };
        let records = stream::iter(names)
            .map(read)
            .buffered(CONCURRENT_REQUESTS_MAX);
        let records: Vec<_> = records.try_collect().await?;
        Ok(records.into_iter().flatten().collect())
    }

    /// Lists the first jobs without a claim. With `zk-server`, the reply has only these names and
    /// those of the claimed jobs, and not the whole backlog.
    async fn list_ready_names(&self, zk: &Handle, limit: usize) -> Result<Vec<String>> {
        let running = BTreeSet::from_iter(self.list_queued_names(zk, JobDirectory::Running).await?);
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

    /// Lists `ready` or `running`, in the order of the queue.
    pub(super) async fn list_queued_names(
        &self,
        zk: &Handle,
        directory: JobDirectory,
    ) -> Result<Vec<String>> {
        Ok(sort_ready_names(self.list_names(zk, directory).await?))
    }

    /// Lists `delayed` or `dead`. The earliest job comes first, and all clients have one order.
    pub(super) async fn list_timed_names(
        &self,
        zk: &Handle,
        directory: JobDirectory,
    ) -> Result<Vec<String>> {
        let mut names = self.list_names(zk, directory).await?;
        names.retain(|name| parse_job_time(name).is_some());
        // The list is sorted by name, and this sort is stable.
        names.sort_by_cached_key(|name| parse_job_time(name));
        Ok(names)
    }

    async fn list_names(&self, zk: &Handle, directory: JobDirectory) -> Result<Vec<String>> {
        let children = zk.child_pages(self.path_of(directory)).names();
        Ok(children
            .optional()
            .await?
            .map(|children| children.names)
            .unwrap_or_default())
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
