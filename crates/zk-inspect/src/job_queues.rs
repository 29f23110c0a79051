//! Reads the state of a job queue.
//!
//! `JobQueue::stats` and `JobQueue::list` do not suit a search. The first writes a znode to read
//! the ensemble's clock, which a read-only console must not do. The second keeps all names and
//! whole jobs in memory.

use std::time::UNIX_EPOCH;

use futures::{FutureExt as _, StreamExt as _, stream};
use serde::Serialize;
use zk_client::{ErrorKind, Handle, Node, Result};
use zk_proto::path::join;
use zk_recipes::__private::{
    JOB_QUEUE_PAUSE, JobDirectory, is_job_pause, parse_job_record, parse_job_time,
};
use zk_recipes::JobId;
use zk_recipes::queue::QueueFormat;

use crate::nodes::text_preview;
use crate::{ChildList, ItemCount, TreeReader, or_empty};

/// The number of jobs that are shown for each state.
const JOBS_SHOWN_MAX: usize = 20;

/// The jobs in each state. The states are read one after the other, so a job that moves meanwhile
/// can be missing or appear twice.
#[derive(Debug, Serialize)]
pub struct JobQueueReport {
    /// Whether no worker begins a job.
    pub is_paused: bool,
    /// The jobs that wait for a worker.
    pub ready: JobList,
    /// The jobs that a worker has claimed.
    pub running: JobList,
    /// The jobs that wait for their time.
    pub delayed: JobList,
    /// The dead letters.
    pub dead: JobList,
}

/// The jobs in one state.
#[derive(Debug, Serialize)]
pub struct JobList {
    /// The number of all jobs.
    pub count: ItemCount,
    /// The first jobs that the user may read, ordered by their time.
    pub jobs: Vec<JobReport>,
    /// The paths of the other jobs among the first ones.
    pub unreadable: Vec<String>,
}

/// A job, with the beginnings of its texts.
#[derive(Debug, Serialize)]
pub struct JobReport {
    id: JobId,
    name: String,
    path: String,
    /// When a ready or running job became ready, a delayed job is due, or a dead letter died.
    time_ms: u64,
    /// The beginning of the arguments, or of the data if the znode contains no job.
    args: String,
    /// The number of failed attempts.
    attempts: u32,
    error: Option<String>,
    /// The host of the last failed attempt.
    host: Option<String>,
}

/// Whether there is a job queue at `path`. Check that before an action, because a mistyped path
/// would look like an empty queue, and a pause would create it.
///
/// # Errors
/// The error of a request.
pub async fn has_job_queue(zk: &Handle, path: &str) -> Result<bool> {
    zk.sync(path).await?;
    let ready = zk.exists(join(path, JobDirectory::Ready.name())).await?;
    Ok(ready.is_some())
}

/// `names` are the children of the queue.
pub(crate) async fn read_job_queue(
    zk: &dyn TreeReader,
    path: &str,
    names: &[String],
) -> Result<JobQueueReport> {
    let path_of = |directory: JobDirectory| join(path, directory.name());
    let (ready, running) = (path_of(JobDirectory::Ready), path_of(JobDirectory::Running));
    // A running job stays in `ready`, and its claim has the same name.
    let claims = or_empty(zk.list_children(&running, usize::MAX, &is_ready_name).await)?;
    let is_claimed = |name: &str| {
        let position = claims.names.binary_search_by_key(&name, String::as_str);
        position.is_ok()
    };
    let is_waiting = |name: &str| is_ready_name(name) && !is_claimed(name);
    let waiting = or_empty(zk.list_children(&ready, JOBS_SHOWN_MAX, &is_waiting).await)?;
    Ok(JobQueueReport {
        is_paused: has_pause(zk, path, names).await?,
        ready: read_jobs(zk, &ready, &waiting).await,
        running: read_jobs(zk, &ready, &claims).await,
        delayed: read_timed_jobs(zk, &path_of(JobDirectory::Delayed)).await?,
        dead: read_timed_jobs(zk, &path_of(JobDirectory::Dead)).await?,
    })
}

async fn read_timed_jobs(zk: &dyn TreeReader, directory: &str) -> Result<JobList> {
    let is_job = |name: &str| parse_job_time(name).is_some();
    let children = or_empty(zk.list_children(directory, JOBS_SHOWN_MAX, &is_job).await)?;
    Ok(read_jobs(zk, directory, &children).await)
}

/// Reads the first of these jobs. Leaves out jobs that have moved.
async fn read_jobs(zk: &dyn TreeReader, directory: &str, children: &ChildList) -> JobList {
    let read = async |name: &str| {
        let path = join(directory, name);
        match zk.get(&path).await {
            Ok(node) => Some(Ok(to_job_report(name, path, &node))),
            Err(error) => (error.kind() == ErrorKind::NoAuth).then_some(Err(path)),
        }
    };
    let limits = zk.limits();
    let names = children
        .names
        .iter()
        .take(JOBS_SHOWN_MAX.min(limits.shown_max));
    let reads = Vec::from_iter(names.map(|name| read(name).boxed()));
    let jobs = stream::iter(reads).buffered(limits.in_flight_max).boxed();
    let reads: Vec<_> = jobs.collect().await;
    let mut list = JobList {
        count: ItemCount::of(children),
        jobs: Vec::new(),
        unreadable: Vec::new(),
    };
    for read in reads.into_iter().flatten() {
        match read {
            Ok(job) => list.jobs.push(job),
            Err(path) => list.unreadable.push(path),
        }
    }
    list
}

fn to_job_report(name: &str, path: String, node: &Node) -> JobReport {
    let job = parse_job_record(name.to_owned(), node);
    let time = job.time.duration_since(UNIX_EPOCH).unwrap_or_default();
    let failure = job
        .last_error
        .map(|failure| (failure.message, failure.host));
    let (error, host) = failure.unzip();
    JobReport {
        id: job.id,
        name: job.name,
        path,
        time_ms: time.as_millis().try_into().unwrap_or(u64::MAX),
        args: text_preview(job.args.as_bytes()),
        attempts: job.attempts,
        error,
        host: host.flatten().map(|host| text_preview(host.as_bytes())),
    }
}

/// If the user may not read the znode, its name decides.
async fn has_pause(zk: &dyn TreeReader, path: &str, names: &[String]) -> Result<bool> {
    if !names.iter().any(|name| name == JOB_QUEUE_PAUSE) {
        return Ok(false);
    }
    match zk.exists(join(path, JOB_QUEUE_PAUSE)).await {
        Err(error) if error.kind() == ErrorKind::NoAuth => Ok(true),
        stat => Ok(stat?.as_ref().is_some_and(is_job_pause)),
    }
}

fn is_ready_name(name: &str) -> bool {
    QueueFormat::Simple.parse(name).is_some()
}
