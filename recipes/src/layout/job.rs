//! The names in a job queue.
//!
//! ```text
//!  ready/qn-0000000017                            as in ZooKeeper's DistributedQueue
//!  delayed/1767225600000-00c0ffee00c0ffee-<id>    ms since the Unix epoch, 64 random bits, the id
//! ```

use std::fmt::Display;

use zk_client::Stat;

use super::QueueFormat;

/// A job queue is paused while its znode has a child with this name, if it [fits](is_job_pause).
pub const JOB_QUEUE_PAUSE: &str = "paused";

/// Whether a znode with the name of the pause is one: it is persistent and empty, and has never had
/// a child.
#[must_use]
pub const fn is_job_pause(stat: &Stat) -> bool {
    stat.ephemeral_owner == 0 && stat.data_length == 0 && stat.cversion == 0
}

/// The name of a ready job before its sequence number.
pub(crate) const READY_JOB_PREFIX: &str = "qn-";

/// The directories below a job queue's znode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JobDirectory {
    /// The jobs that can run, or that are running.
    Ready,
    /// The claims of the workers.
    Running,
    /// The jobs that wait for their time.
    Delayed,
    /// The dead letters.
    Dead,
    /// It has no children. Its version counts the finished jobs.
    Done,
}

impl JobDirectory {
    /// All directories.
    pub const ALL: [Self; 5] = [
        Self::Ready,
        Self::Running,
        Self::Delayed,
        Self::Dead,
        Self::Done,
    ];

    /// The name of the znode.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ready => "ready",
            Self::Running => "running",
            Self::Delayed => "delayed",
            Self::Dead => "dead",
            Self::Done => "done",
        }
    }

    /// Whether a child of this directory is a job, or the claim of one. Other names are foreign.
    #[must_use]
    pub fn is_job_name(self, name: &str) -> bool {
        match self {
            Self::Ready | Self::Running => QueueFormat::Simple.parse(name).is_some(),
            Self::Delayed | Self::Dead => parse_job_time(name).is_some(),
            Self::Done => false,
        }
    }
}

/// The name of a delayed or dead job. The random bits keep a name from repeating if a job gets the
/// same time twice, so a late move cannot delete the job's next znode.
pub(crate) fn timed_job_name(time_ms: u64, random: u64, id: impl Display) -> String {
    format!("{time_ms:013}-{random:016x}-{id}")
}

/// Whether a name has the form of [`timed_job_name`], with or without the id. Other producers may
/// choose any text after the time, so only the data shows whether their znode is a job.
pub(crate) fn is_generated_job_name(name: &str) -> bool {
    let mut parts = name.splitn(3, '-');
    let (Some(time), Some(random)) = (parts.next(), parts.next()) else {
        return false;
    };
    let has_time = time.len() >= 13 && parse_job_time(name).is_some();
    let has_random = random.len() == 16 && random.bytes().all(|byte| byte.is_ascii_hexdigit());
    has_time
        && has_random
        && parts
            .next()
            .is_none_or(|id| uuid::Uuid::try_parse(id).is_ok())
}

/// The part of the name of a delayed or dead job in which the id belongs.
pub(crate) fn parse_job_id_text(name: &str) -> Option<&str> {
    name.splitn(3, '-').nth(2)
}

/// The time in the name of a delayed or dead job, in ms since 1970. `None` for a foreign name.
#[must_use]
pub fn parse_job_time(name: &str) -> Option<u64> {
    let (time_ms, _) = name.split_once('-')?;
    // The limit of 14 digits keeps the time within the range of each platform's clock.
    time_ms.parse().ok().filter(|_| time_ms.len() <= 14)
}
