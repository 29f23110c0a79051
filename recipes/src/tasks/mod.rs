//! Members that share work and take over from each other.

mod assignment;
mod declines;
mod guard_stream;
mod lease;
mod member_handlers;
mod member_record;
mod partitioner;
mod pool;
mod pool_member;
mod task;
mod two_phase_commit;
mod worker_group;

use std::time::Duration;

pub use lease::{TimeLease, TimeLeaseGuard, TimeLeaseOptions};
pub use partitioner::{PartitionGuard, Partitioner, Partitions};
pub use pool::{TaskPool, TaskStatus, Tasks};
pub use task::{Standby, Task, TaskGuard};
pub use two_phase_commit::{CommitOptions, Decision, Proposal, Proposals, TwoPhaseCommit};

use crate::lock::options::LockOptions;
use crate::support::options::options;

options! {
    /// Options of a [`Partitioner`] or [`TaskPool`]. All members must use the same options.
    WorkOptions {
        /// Sets the options of the locks on items and tasks. Their ACL protects all znodes. With
        /// [`Layout::Kazoo`](crate::Layout::Kazoo), a `Partitioner` is compatible with
        /// kazoo's `SetPartitioner`. Default: the options of a [`Mutex`](crate::Mutex).
        lock(LockOptions): LockOptions = LockOptions::default();
        /// Sets how long a member waits after a change before it takes or gives back work. So
        /// several changes within a short time move the work only once. Default: `1s`.
        settle(Duration): Duration = Duration::from_secs(1), as "humantime_serde";
        /// Sets how long a handler of `run` may continue after a shutdown or a rebalance has
        /// begun. It keeps its work meanwhile. Default: zero, so the work moves at once.
        shutdown_grace(Duration): Duration = Duration::ZERO, as "humantime_serde";
    }
}
