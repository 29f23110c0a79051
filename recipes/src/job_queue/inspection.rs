//! What an operator sees of a job queue.

use std::collections::BTreeSet;
use std::fmt;
use std::time::{Duration, SystemTime};

use futures::TryStreamExt;
use futures::future::{try_join, try_join3};
use zk_client::__private::pipeline;
use zk_client::ops::ReadResult;
use zk_client::{ErrorKind, Handle};

use super::JobQueue;
use super::pause::{PauseState, find_pause};
use super::record::{JobRecord, parse_job_record};
use super::search::read_next_page;
use super::store::{JobStore, read_clock};
use crate::error::Result;
use crate::layout::{JobDirectory, QueueFormat, parse_job_time};
use crate::support::attempts::RetryExt;
use crate::support::clock::{from_unix_ms, wall_clock_now};
use crate::support::stale_reads::{is_stale, read_after_sync, sync_unless_read_only};

/// The longest directory that [`estimate_job_stats`] lists.
const ESTIMATE_LISTED_MAX: usize = 500;

/// A worker reads the time of a dead letter before it creates the znode, so the server's order can
/// differ a little from that of the times. A list therefore sorts this many more names.
const EXTRA_DEAD_NAMES: usize = 256;

/// The most jobs that a client tries to read for the age of the oldest one.
const JOBS_READ_FOR_AGE_MAX: usize = 32;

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
    /// client cannot write. `None` if no job is ready, or if this client can read none of the first
    /// 32.
    pub oldest_ready_age: Option<Duration>,
    /// The paths of the first ready jobs, if this client may not read them. They count as ready,
    /// but [`oldest_ready_age`](Self::oldest_ready_age) is that of the job behind them.
    pub unreadable_paths: Vec<String>,
    /// Whether the queue is [paused](crate::JobQueue::pause).
    pub is_paused: bool,
}

/// The first ready job that this client may read.
#[derive(Default)]
struct OldestReadyJob {
    ready_since: Option<SystemTime>,
    /// The jobs before it.
    unreadable_paths: Vec<String>,
}

/// Like [`JobQueue::stats`], at a cost that does not grow with the backlog. In a directory with
/// more than 500 children, foreign names count as jobs.
///
/// # Errors
/// As [`JobQueue::stats`].
pub async fn estimate_job_stats<T>(queue: &JobQueue<T>) -> Result<JobStats> {
    queue.store.read_stats(ESTIMATE_LISTED_MAX).await
}

impl JobStore {
    /// Lists each directory with at most `listed_max` children, to leave out its foreign names.
    pub(super) async fn read_stats(&self, listed_max: usize) -> Result<JobStats> {
        self.check()?;
        let zk = self.zk.retrying();
        let reads = zk
            .read_txn()
            .get(self.path_of(JobDirectory::Ready))
            .get(self.path_of(JobDirectory::Delayed))
            .get(self.path_of(JobDirectory::Dead))
            .children(self.path_of(JobDirectory::Running))
            .children(&self.path);
        let mut results = read_after_sync(&zk, &self.path, || reads.clone().into_future()).await?;
        let is_paused = match results.pop() {
            Some(Ok(ReadResult::Children(names))) => {
                find_pause(&zk, &self.path, &names).await? == PauseState::Paused
            }
            Some(Err(error)) if error.kind() != ErrorKind::NoNode => return Err(error.into()),
            _ => false,
        };
        let mut counts = [0; 4];
        for (count, result) in counts.iter_mut().zip(results) {
            *count = match result {
                Ok(ReadResult::Node(node)) => usize::try_from(node.stat.num_children).unwrap_or(0),
                Ok(ReadResult::Children(names)) => {
                    sort_job_names(JobDirectory::Running, names).len()
                }
                Err(error) if error.kind() != ErrorKind::NoNode => return Err(error.into()),
                _ => 0,
            };
        }

        let [ready_or_running, delayed, dead, running] = counts;
        let count_jobs = async |directory, children| {
            let foreign = match children {
                1.. if children <= listed_max => self.count_foreign_names(&zk, directory).await?,
                _ => 0,
            };
            Result::<_>::Ok(usize::saturating_sub(children, foreign))
        };
        let counts = try_join3(
            count_jobs(JobDirectory::Ready, ready_or_running),
            count_jobs(JobDirectory::Delayed, delayed),
            count_jobs(JobDirectory::Dead, dead),
        );
        let oldest = async {
            match ready_or_running > running {
                true => self.find_oldest_ready_job(&zk).await,
                false => Ok(OldestReadyJob::default()),
            }
        };
        let ((ready_or_running, delayed, dead), oldest) = try_join(counts, oldest).await?;
        let oldest_ready_age = match oldest.ready_since {
            Some(time) => Some(read_age(&zk, time).await),
            None => None,
        };
        Ok(JobStats {
            ready: ready_or_running.saturating_sub(running),
            running,
            delayed,
            dead,
            oldest_ready_age,
            unreadable_paths: oldest.unreadable_paths,
            is_paused,
        })
    }

    async fn count_foreign_names(&self, zk: &Handle, directory: JobDirectory) -> Result<usize> {
        let mut pages = zk.child_pages(self.path_of(directory));
        // The pages begin again if the client moves to Apache's server.
        let mut foreign = BTreeSet::new();
        while let Some(page) = read_next_page(&mut pages).await? {
            let names = page.children.into_iter().map(|child| child.name);
            foreign.extend(names.filter(|name| !directory.is_job_name(name)));
        }
        Ok(foreign.len())
    }

    async fn find_oldest_ready_job(&self, zk: &Handle) -> Result<OldestReadyJob> {
        let mut oldest = OldestReadyJob::default();
        loop {
            let names = self.list_ready_names(zk, JOBS_READ_FOR_AGE_MAX).await?;
            for name in &names {
                let path = self.job_path(JobDirectory::Ready, name);
                match zk.exists(&path).await {
                    Ok(Some(stat)) => {
                        oldest.ready_since = Some(from_unix_ms(stat.ctime));
                        return Ok(oldest);
                    }
                    Ok(None) => {}
                    Err(error) if error.kind() == ErrorKind::NoAuth => {
                        oldest.unreadable_paths.push(path);
                    }
                    Err(error) => return Err(error.into()),
                }
            }
            if names.is_empty() || !oldest.unreadable_paths.is_empty() {
                return Ok(oldest);
            }
        }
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
            JobState::Running => self.list_job_names(zk, JobDirectory::Running).await?,
            // The server orders its pages by age, and the youngest job can be due first.
            JobState::Delayed => self.list_job_names(zk, directory).await?,
            JobState::Dead => {
                let count = limit.saturating_add(EXTRA_DEAD_NAMES);
                self.list_oldest_names(zk, directory, count).await?
            }
        };
        names.truncate(limit);
        let read = move |name: String| async move {
            match zk.get(self.job_path(directory, &name)).optional().await {
                Ok(node) => Ok(node.map(|node| parse_job_record(name, &node))),
                Err(error) if error.kind() == ErrorKind::NoAuth => {
                    Ok(Some(JobRecord::for_unreadable_job(name)))
                }
                Err(error) => Err(error),
            }
        };
        let records: Vec<_> = pipeline(names.into_iter().map(read)).try_collect().await?;
        Ok(records.into_iter().flatten().collect())
    }

    /// Lists the first jobs without a claim.
    async fn list_ready_names(&self, zk: &Handle, limit: usize) -> Result<Vec<String>> {
        let running = BTreeSet::from_iter(self.list_job_names(zk, JobDirectory::Running).await?);
        let count = running.len().saturating_add(limit);
        let mut names = self
            .list_oldest_names(zk, JobDirectory::Ready, count)
            .await?;
        names.retain(|name| !running.contains(name));
        names.truncate(limit);
        Ok(names)
    }

    /// Lists at least the `count` jobs with the oldest znodes, in the order of the directory. With
    /// `zk-server`, the reply has only these names, and not the whole backlog.
    async fn list_oldest_names(
        &self,
        zk: &Handle,
        directory: JobDirectory,
        count: usize,
    ) -> Result<Vec<String>> {
        let mut page_length = u32::try_from(count).unwrap_or(u32::MAX);
        loop {
            let pages = zk.child_pages(self.path_of(directory));
            let page = pages.max_count(page_length).first_page_names();
            let Some(page) = page.optional().await? else {
                return Ok(Vec::new());
            };
            let is_full = page.names.len() >= page_length as usize;
            let names = sort_job_names(directory, page.names);
            if names.len() >= count || page.is_complete {
                return Ok(names);
            }
            if !is_full {
                // The names do not fit into the bytes of one page.
                return self.list_job_names(zk, directory).await;
            }
            // Foreign names have taken the places of jobs.
            page_length = page_length.saturating_mul(2);
        }
    }

    /// Lists all jobs of a directory, in [its order](sort_job_names).
    pub(super) async fn list_job_names(
        &self,
        zk: &Handle,
        directory: JobDirectory,
    ) -> Result<Vec<String>> {
        let children = zk.child_pages(self.path_of(directory)).names();
        let names = children.optional().await?.map(|children| children.names);
        Ok(sort_job_names(directory, names.unwrap_or_default()))
    }

    /// Updates the gauges of the queue until the client is closed.
    #[cfg(feature = "metrics")]
    pub(super) async fn export_stats(&self) -> Result<()> {
        use crate::handler::metrics::record_stats;
        use crate::support::attempts::TaskBackoff;
        /// The usual interval of Prometheus.
        const EXPORT_INTERVAL: Duration = Duration::from_secs(15);
        /// Each worker exports the numbers, so the cost must not grow with the backlog. A foreign
        /// name matters most in a state without jobs, where it would raise an alert.
        const LISTED_MAX: usize = 10;

        let mut backoff = TaskBackoff::new(&self.zk, &self.path);
        loop {
            match self.read_stats(LISTED_MAX).await {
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

/// The time since `start`, by the ensemble's clock.
async fn read_age(zk: &Handle, start: SystemTime) -> Duration {
    // A monitor that may only read, or that has a read-only server, needs the age too.
    let now = match is_stale(zk) {
        true => wall_clock_now(),
        false => read_clock(zk).await.unwrap_or_else(|_| wall_clock_now()),
    };
    now.duration_since(start).unwrap_or_default()
}

/// Leaves out the foreign names. `delayed` and `dead` are ordered by time, and the other
/// directories as the queue. All clients have the same order.
fn sort_job_names(directory: JobDirectory, mut names: Vec<String>) -> Vec<String> {
    names.retain(|name| directory.is_job_name(name));
    if matches!(directory, JobDirectory::Delayed | JobDirectory::Dead) {
        // The second sort is stable, so the name decides between equal times.
        names.sort_unstable();
        names.sort_by_cached_key(|name| parse_job_time(name));
    } else {
        names.sort_by_cached_key(|name| QueueFormat::Simple.parse(name));
    }
    names
}
