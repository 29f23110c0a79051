//! The names in a job queue.
//!
//! ```text
//!  ready/qn-0000000017                       as in ZooKeeper's DistributedQueue
//!  delayed/1767225600000-00c0ffee00c0ffee    ms since the Unix epoch, and 64 random bits
//! ```

/// The name of a ready job before its sequence number.
pub(crate) const READY_JOB_PREFIX: &str = "qn-";

/// The children of a job queue's znode.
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
}

/// The name of a delayed or dead job.
pub(crate) fn timed_job_name(time_ms: u64, random: u64) -> String {
    format!("{time_ms:013}-{random:016x}")
}

/// The time in the name of a delayed or dead job. `None` for a foreign name.
pub(crate) fn parse_job_time(name: &str) -> Option<u64> {
    let (time_ms, _) = name.split_once('-')?;
    // The limit of 14 digits keeps the time within the range of each platform's clock.
    time_ms.parse().ok().filter(|_| time_ms.len() <= 14)
}
