//! A stored job as an operator sees it, and the rule that gives each stored job an id.

use std::time::SystemTime;

use zk_client::Node;

use super::JobId;
use super::document::{JobDocument, JobFailure, JobMeta};
use crate::layout::{parse_job_id_text, parse_job_time};
use crate::support::clock::from_unix_ms;

/// A stored job, from [`JobQueue::list`](crate::JobQueue::list).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobRecord {
    /// The id of the job.
    pub id: JobId,
    /// The name of its znode. A job gets a new name with each retry.
    pub name: String,
    /// When a ready or running job became ready, a delayed job is due, or a dead letter died.
    pub time: SystemTime,
    /// The arguments as JSON. If the znode contains no job, this is its data, and
    /// [`last_error`](Self::last_error) says so.
    pub args: String,
    /// The texts that the producer has [added](crate::JobQueue::with_meta) to the job.
    pub meta: JobMeta,
    /// The number of failed attempts.
    pub attempts: u32,
    /// Why the last attempt has failed.
    pub last_error: Option<JobFailure>,
    /// Whether this client may read the job. If not, the record has only what the name shows: the
    /// arguments are empty, the time of a ready job is 1970, and [`last_error`](Self::last_error)
    /// names the cause. The id may then differ from the one that a reader sees, but
    /// [`delete`](crate::JobQueue::delete) accepts it from this client.
    pub is_readable: bool,
}

impl JobRecord {
    pub(super) fn for_unreadable_job(name: String) -> Self {
        let last_error = JobFailure {
            message: "this client may not read the job".to_owned(),
            host: None,
            time: None,
        };
        Self {
            id: id_of_job(&name, None),
            time: from_unix_ms(parse_job_time(&name).unwrap_or(0)),
            name,
            args: String::new(),
            meta: JobMeta::new(),
            attempts: 0,
            last_error: Some(last_error),
            is_readable: false,
        }
    }
}

/// Reads the znode of a job in any state.
#[must_use]
pub fn parse_job_record(name: String, node: &Node) -> JobRecord {
    let document = JobDocument::parse(&node.data);
    let (id, time) = match parse_job_time(&name) {
        Some(time_ms) => (
            id_of_timed_job(&name, Some(&node.data)),
            from_unix_ms(time_ms),
        ),
        None => (
            id_of_ready_job(&name, node, document.as_ref().ok()),
            from_unix_ms(node.stat.ctime),
        ),
    };
    match document {
        Ok(document) => JobRecord {
            id,
            name,
            time,
            args: document.args.get().to_owned(),
            meta: document.meta,
            attempts: document.attempts,
            last_error: document.last_error,
            is_readable: true,
        },
        Err(error) => JobRecord {
            id,
            name,
            time,
            args: String::from_utf8_lossy(&node.data).into_owned(),
            meta: JobMeta::new(),
            attempts: 0,
            last_error: Some(JobFailure::new(error.to_string(), None, time)),
            is_readable: true,
        },
    }
}

/// The id of a job in any state. `node` is `None` if the client may not read the job.
pub(super) fn id_of_job(name: &str, node: Option<&Node>) -> JobId {
    match node {
        Some(node) if parse_job_time(name).is_none() => {
            id_of_ready_job(name, node, JobDocument::parse(&node.data).ok().as_ref())
        }
        _ => id_of_timed_job(name, node.map(|node| &*node.data)),
    }
}

/// The id in the document. Without one, the id follows from the znode, until a move stores it.
pub(super) fn id_of_ready_job(
    name: &str,
    node: &Node,
    document: Option<&JobDocument<'_>>,
) -> JobId {
    let stored = document.and_then(|document| document.id);
    stored.unwrap_or_else(|| {
        // A name repeats after a renewal, and the jobs of one transaction share their czxid.
        JobId::derive_from(&format!("{name} {} {}", node.stat.czxid.0, node.stat.ctime))
    })
}

/// The id of a delayed or dead job: the one in its name, or else the one in its document. Without
/// both, the id follows from the name. `data` is `None` if the client may not read the job.
pub(super) fn id_of_timed_job(name: &str, data: Option<&[u8]>) -> JobId {
    let stored = parse_id_in_name(name).or_else(|| JobDocument::parse(data?).ok()?.id);
    stored.unwrap_or_else(|| JobId::derive_from(name))
}

/// Returns `None` for a name of the first format, which has no id.
pub(super) fn parse_id_in_name(name: &str) -> Option<JobId> {
    parse_job_id_text(name)?.parse().ok()
}
