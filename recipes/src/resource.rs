//! The things that a client can hold and lose.

use std::fmt;

/// The kind of resource that a client holds during a [`Term`](crate::Term).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Resource {
    /// A [`Mutex`](crate::Mutex), an [`RwLock`](crate::RwLock), or one lock of a
    /// [`MultiLock`](crate::MultiLock).
    Lock,
    /// The leadership of an election.
    Leadership,
    /// A permit of a [`Semaphore`](crate::Semaphore).
    Permit,
    /// The membership in a round of a [`DoubleBarrier`](crate::DoubleBarrier).
    Membership,
    /// A number of [`WorkerIds`](crate::WorkerIds).
    WorkerId,
    /// A job, or an item of a queue or of a [`Partitioner`](crate::Partitioner).
    Item,
    /// A task of a [`TaskPool`](crate::TaskPool).
    Task,
    /// A [`TimeLease`](crate::TimeLease).
    Lease,
    /// The right to vote for a site of a [`TwoPhaseCommit`](crate::TwoPhaseCommit).
    Site,
    /// An attempt of a [`CronJob`](crate::CronJob).
    Run,
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Lock => "lock",
            Self::Leadership => "leadership",
            Self::Permit => "permit",
            Self::Membership => "membership",
            Self::WorkerId => "worker id",
            Self::Item => "item",
            Self::Task => "task",
            Self::Lease => "lease",
            Self::Site => "site",
            Self::Run => "run",
        })
    }
}
