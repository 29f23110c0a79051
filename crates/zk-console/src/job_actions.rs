//! Retries and deletes jobs, and pauses job queues, with the rights of the user.
//!
//! `JobQueue::retry` and `JobQueue::purge` keep all names of a directory in memory, and a purge can
//! outlast the time of a request. So the console finds the names, and the recipes change the jobs.

use axum::Json;
use axum::http::StatusCode;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use serde::Deserialize;
use serde_json::{Value, json};
use zk_client::ErrorKind;
use zk_client::ops::{Child, ChildPage};
use zk_proto::Zxid;
use zk_proto::path::join;
use zk_recipes::__private::{
    JobAction, JobDirectory, change_listed_jobs, change_named_job, id_of_timed_job, parse_job_time,
};
use zk_recipes::job_queue::JobState;
use zk_recipes::{JobId, JobQueue};

use crate::acl::read_acl_to_copy;
use crate::browser_sessions::UserHandle;
use crate::error::{ApiError, Result};
use crate::recipes::READS_IN_FLIGHT_MAX;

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

/// Retries or deletes the delayed or dead job with an id.
pub(crate) async fn change_job(
    zk: UserHandle,
    Json(ChangeJobRequest { path, action, id }): Json<ChangeJobRequest>,
) -> Result<Json<Value>> {
    let id: JobId = id.parse()?;
    let action = JobAction::from(action);
    let queue = open_existing_queue(&zk, &path).await?;
    let has_id = |name: &str| parse_job_time(name).is_some() && id_of_timed_job(name) == id;
    for directory in [JobDirectory::Delayed, JobDirectory::Dead] {
        let parent = join(&path, directory.name());
        let mut names = match zk.list(&parent, 1, has_id).await {
            Err(error) if error.kind() == ErrorKind::NoNode => continue,
            children => children?.names,
        };
        check_acls(&zk, action, &parent, &names).await?;
        let Some(name) = names.pop() else { continue };
        let is_changed = change_named_job(&queue, action, directory, name).await?;
        if is_changed {
            return Ok(Json(Value::Null));
        }
    }
    let text = format!("No delayed or dead job has the id {id}. It may be ready, running or done.");
    Err(ApiError(StatusCode::NOT_FOUND, text))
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
/// retried jobs fail again, and a purge leaves the jobs that arrive after its confirmation.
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
    let (names, next) = list_chunk(&zk, &parent, cursor).await?;
    check_acls(&zk, action, &parent, &names).await?;
    let changed = change_listed_jobs(&queue, action, state, names).await?;
    let cursor = next.as_ref().map(JobCursor::to_text);
    Ok(Json(json!({ "changed": changed, "cursor": cursor })))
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

/// Fails if there is no job queue, because a pause would create its path.
async fn open_existing_queue(zk: &UserHandle, path: &str) -> Result<JobQueue<Value>> {
    zk.sync(path).await?;
    match zk.exists(join(path, JobDirectory::Ready.name())).await? {
        Some(_) => Ok(JobQueue::new(&**zk, path)),
        None => {
            let text = format!("There is no job queue at {path}. Load the page again.");
            Err(ApiError(StatusCode::NOT_FOUND, text))
        }
    }
}

/// Refuses a retry that would leave out the hidden users of a job's ACL. They may be the workers.
async fn check_acls(
    zk: &UserHandle,
    action: JobAction,
    parent: &str,
    names: &[String],
) -> Result<()> {
    if action == JobAction::Delete {
        return Ok(());
    }
    let check = async |name: &str| match read_acl_to_copy(zk, &join(parent, name)).await {
        // The job has moved, so the retry leaves it out.
        Ok(_) | Err(ApiError(StatusCode::NOT_FOUND, _)) => Ok(()),
        Err(error) => Err(error),
    };
    let checks = Vec::from_iter(names.iter().map(|name| check(name).boxed()));
    let checks = stream::iter(checks).buffered(READS_IN_FLIGHT_MAX).boxed();
    checks.try_collect().await
}

/// Lists the jobs after the cursor. Also returns the next cursor, unless the end is reached.
async fn list_chunk(
    zk: &UserHandle,
    parent: &str,
    mut cursor: Option<JobCursor>,
) -> Result<(Vec<String>, Option<JobCursor>)> {
    let Some(page) = read_page(zk, parent, cursor.as_ref()).await? else {
        return Ok((Vec::new(), None));
    };
    let end = cursor.take().map_or(page.stat.pzxid, |cursor| cursor.end);
    let mut names = Vec::new();
    for Child { name, node, .. } in page.children {
        let Some(node) = node else {
            let path = join(parent, &name);
            let text = format!("You may not read {path}. Log in as a user who may read the jobs.");
            return Err(ApiError(StatusCode::FORBIDDEN, text));
        };
        let czxid = node.stat.czxid;
        if czxid > end {
            return Ok((names, None));
        }
        names.push(name.clone());
        cursor = Some(JobCursor { end, czxid, name });
    }
    Ok((names, cursor))
}

/// Reads the next page that has children.
async fn read_page(
    zk: &UserHandle,
    parent: &str,
    cursor: Option<&JobCursor>,
) -> Result<Option<ChildPage>> {
    let after = cursor.map(|cursor| (cursor.czxid, &*cursor.name));
    let pages = zk.child_pages(parent).with_data().range(after, None);
    let mut pages = pages.max_count(JOBS_PER_CHUNK_MAX);
    loop {
        match pages.try_next().await {
            Ok(Some(page)) if page.children.is_empty() => {}
            Err(error) if error.kind() == ErrorKind::NoNode => return Ok(None),
            page => return Ok(page?),
        }
    }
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
