//! A stored job as an operator sees it, and the rule that gives each stored job an id.

use std::time::SystemTime;

use zk_client::Node;

use super::JobId;
use super::document::{JobDocument, JobFailure};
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
    /// The number of failed attempts.
    pub attempts: u32,
    /// Why the last attempt has failed.
    pub last_error: Option<JobFailure>,
}

/// Reads the znode of a job in any state.
#[must_use]
pub fn parse_job_record(name: String, node: &Node) -> JobRecord {
    let document = JobDocument::parse(&node.data);
    let (id, time) = match parse_job_time(&name) {
        Some(time_ms) => (id_of_timed_job(&name), from_unix_ms(time_ms)),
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
            attempts: document.attempts,
            last_error: document.last_error,
        },
        Err(error) => JobRecord {
            id,
            name,
            time,
            args: String::from_utf8_lossy(&node.data).into_owned(),
            attempts: 0,
            last_error: Some(JobFailure::new(error.to_string(), None, time)),
        },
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

/// The id of a delayed or dead job. Only its name decides, so a search by id reads no job.
#[must_use]
pub fn id_of_timed_job(name: &str) -> JobId {
    let stored = parse_job_id_text(name).and_then(|text| text.parse().ok());
    stored.unwrap_or_else(|| JobId::derive_from(name))
}
