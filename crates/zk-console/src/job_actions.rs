//! Retries and deletes jobs, and pauses job queues, with the rights of the user.
//!
//! `JobQueue::retry_all` and `JobQueue::purge` keep all names of a directory in memory, and can
//! outlast the time of a request. So the console finds the names, and the recipes change the jobs.

use axum::Json;
use axum::http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};
use zk_client::ErrorKind;
use zk_client::ops::Child;
use zk_inspect::has_job_queue;
use zk_proto::Zxid;
use zk_proto::path::join;
use zk_recipes::__private::{
    JobAction, JobDirectory, JobOutcome, JobOutcomes, change_jobs_by_id, change_listed_jobs,
};
use zk_recipes::job_queue::JobState;
use zk_recipes::{JobId, JobQueue};

use crate::browser_sessions::UserHandle;
use crate::error::{ApiError, Result};

/// The number of jobs that one request changes. A chunk also ends at 1 MiB of data.
const JOBS_PER_CHUNK_MAX: u32 = 500;

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
enum ActionName {
    Retry,
    Delete,
}

impl From<ActionName> for JobAction {
    fn from(name: ActionName) -> Self {
        match name {
            ActionName::Retry => Self::Retry,
            ActionName::Delete => Self::Delete,
        }
    }
}

#[derive(Deserialize)]
pub(crate) struct ChangeJobRequest {
    /// The job queue.
    path: String,
    action: ActionName,
    id: String,
}

/// Retries or deletes the job with an id.
pub(crate) async fn change_job(
    zk: UserHandle,
    Json(ChangeJobRequest { path, action, id }): Json<ChangeJobRequest>,
) -> Result<Json<Value>> {
    let id: JobId = id.parse()?;
    let queue = open_existing_queue(&zk, &path).await?;
    let mut outcomes = JobOutcomes::default();
    change_jobs_by_id(&queue, action.into(), &[id], &mut outcomes).await?;
    let (status, text) = match (outcomes.by_id.remove(&id), action) {
        (Some(JobOutcome::Changed), _) => return Ok(Json(Value::Null)),
        (Some(JobOutcome::Refused(error)), _) => (StatusCode::FORBIDDEN, error.to_string()),
        (Some(JobOutcome::Claimed), _) => (
            StatusCode::CONFLICT,
            format!("A worker has claimed the job {id}, or has begun it."),
        ),
        (None, _) if outcomes.has_hidden_ids => (
            StatusCode::NOT_FOUND,
            format!(
                "No waiting job that you may read has the id {id}. Log in to search the others."
            ),
        ),
        (None, ActionName::Retry) => (
            StatusCode::NOT_FOUND,
            format!("No delayed or dead job has the id {id}. It may be ready, running or done."),
        ),
        (None, ActionName::Delete) => (
            StatusCode::NOT_FOUND,
            format!("No waiting job has the id {id}. It may be done."),
        ),
    };
    Err(ApiError(status, text))
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
enum StateName {
    Ready,
    Delayed,
    Dead,
}

#[derive(Deserialize)]
pub(crate) struct ChangeJobsRequest {
    /// The job queue.
    path: String,
    action: ActionName,
    state: StateName,
    /// The cursor in the previous answer.
    cursor: Option<String>,
}

/// Retries or deletes one chunk of the jobs in a state, the oldest znodes first. The page repeats
/// the request until the answer has no cursor.
///
/// Only the jobs that were in the state at the first request change. So the requests end even if
/// retried jobs fail again, and a purge leaves the jobs that arrive after its confirmation. The
/// answer also counts the jobs that stay because of their ACLs.
pub(crate) async fn change_jobs(
    zk: UserHandle,
    Json(request): Json<ChangeJobsRequest>,
) -> Result<Json<Value>> {
    let action = JobAction::from(request.action);
    let (state, directory) = match request.state {
        StateName::Ready => (JobState::Ready, JobDirectory::Ready),
        StateName::Delayed => (JobState::Delayed, JobDirectory::Delayed),
        StateName::Dead => (JobState::Dead, JobDirectory::Dead),
    };
    let cursor = request
        .cursor
        .as_deref()
        .map(JobCursor::parse)
        .transpose()?;
    let queue = open_existing_queue(&zk, &request.path).await?;
    let parent = join(&request.path, directory.name());
    let mut chunk = list_chunk(&zk, &parent, directory, cursor).await?;
    let progress = change_listed_jobs(&queue, action, state, chunk.names).await?;
    for error in progress.refusals {
        chunk.refusals.add(|| error.to_string());
    }
    Ok(Json(json!({
        "changed": progress.changed,
        "refused": chunk.refusals.count,
        "first_refusal": chunk.refusals.first,
        "cursor": chunk.next.as_ref().map(JobCursor::to_text),
    })))
}

#[derive(Deserialize)]
pub(crate) struct PauseRequest {
    /// The job queue.
    path: String,
    is_paused: bool,
}

/// Pauses or resumes a queue.
pub(crate) async fn set_paused(
    zk: UserHandle,
    Json(PauseRequest { path, is_paused }): Json<PauseRequest>,
) -> Result<Json<Value>> {
    let queue = open_existing_queue(&zk, &path).await?;
    match is_paused {
        true => queue.pause().await?,
        false => queue.resume().await?,
    }
    Ok(Json(Value::Null))
}

async fn open_existing_queue(zk: &UserHandle, path: &str) -> Result<JobQueue<Value>> {
    match has_job_queue(zk, path).await? {
        true => Ok(JobQueue::new(&**zk, path)),
        false => {
            let text = format!("There is no job queue at {path}. Load the page again.");
            Err(ApiError(StatusCode::NOT_FOUND, text))
        }
    }
}

/// The jobs of one request.
#[derive(Default)]
struct JobChunk {
    names: Vec<String>,
    refusals: Refusals,
    /// `None` if the end is reached.
    next: Option<JobCursor>,
}

/// The jobs that stay because the user lacks a right on them.
#[derive(Default, Clone)]
struct Refusals {
    count: usize,
    /// The reason for the first one.
    first: Option<String>,
}

impl Refusals {
    fn add(&mut self, reason: impl FnOnce() -> String) {
        self.count += 1;
        self.first.get_or_insert_with(reason);
    }
}

/// Lists the jobs after the cursor. A job that the user may not read has no czxid, so the chunk
/// ends with the last readable child, and the next chunk counts the jobs behind that.
async fn list_chunk(
    zk: &UserHandle,
    parent: &str,
    directory: JobDirectory,
    cursor: Option<JobCursor>,
) -> Result<JobChunk> {
    let after = cursor.as_ref().map(|cursor| (cursor.czxid, &*cursor.name));
    let pages = zk.child_pages(parent).with_data().range(after, None);
    let mut pages = pages.max_count(JOBS_PER_CHUNK_MAX);
    let mut first_end = cursor.map(|cursor| cursor.end);
    let mut chunk = JobChunk::default();
    let mut refusals = Refusals::default();
    while chunk.next.is_none() {
        let page = match pages.try_next().await {
            Err(error) if error.kind() == ErrorKind::NoNode => None,
            page => page?,
        };
        let Some(page) = page else {
            return Ok(JobChunk { refusals, ..chunk });
        };
        let end = *first_end.get_or_insert(page.stat.pzxid);
        for Child { name, node, .. } in page.children {
            let Some(node) = node else {
                if directory.is_job_name(&name) {
                    refusals.add(|| format!("You may not read {}.", join(parent, &name)));
                }
                continue;
            };
            chunk.refusals.clone_from(&refusals);
            let czxid = node.stat.czxid;
            if czxid > end {
                chunk.next = None;
                return Ok(chunk);
            }
            chunk.names.push(name.clone());
            chunk.next = Some(JobCursor { end, czxid, name });
        }
    }
    Ok(chunk)
}

/// Where the next chunk begins. It travels as text, because JavaScript would round a zxid.
struct JobCursor {
    /// The last change of the directory before the first chunk. Younger jobs stay.
    end: Zxid,
    /// The czxid and the name of the last job of the previous chunk.
    czxid: Zxid,
    name: String,
}

impl JobCursor {
    fn parse(text: &str) -> Result<Self> {
        let mut parts = text.splitn(3, '/');
        let mut parse_zxid = || parts.next()?.parse().ok().map(Zxid);
        match (parse_zxid(), parse_zxid(), parts.next().map(str::to_owned)) {
            (Some(end), Some(czxid), Some(name)) => Ok(Self { end, czxid, name }),
            _ => {
                let text = "The cursor is not valid. Load the page again.";
                Err(ApiError(StatusCode::BAD_REQUEST, text.to_owned()))
            }
        }
    }

    fn to_text(&self) -> String {
        format!("{}/{}/{}", self.end.0, self.czxid.0, self.name)
    }
}
