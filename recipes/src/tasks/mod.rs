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

pub use lease::{TimeLease, TimeLeaseGuard, TimeLeaseOptions};
pub use partitioner::{PartitionGuard, Partitioner, PartitionerOptions, Partitions};
pub use pool::{TaskPool, TaskPoolOptions, TaskStatus, Tasks};
pub use task::{Standby, Task, TaskGuard};
pub use two_phase_commit::{CommitOptions, Decision, Proposal, Proposals, TwoPhaseCommit};
