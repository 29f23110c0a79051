//! Members that share work and take over from each other.

mod assignment;
mod declines;
mod guard_stream;
mod lease;
mod member_handlers;
mod member_record;
mod partition_view;
mod partitioner;
mod pool;
mod pool_division;
mod pool_member;
mod pool_status;
mod task;
mod two_phase_commit;
mod worker_group;

pub use lease::{TimeLease, TimeLeaseGuard, TimeLeaseOptions};
pub use partition_view::{PartitionOwner, PartitionView};
pub use partitioner::{PartitionGuard, Partitioner, PartitionerOptions, Partitions};
pub use pool::{TaskPool, TaskPoolOptions, Tasks};
pub use pool_status::TaskStatus;
pub use task::{Standby, Task, TaskGuard};
pub use two_phase_commit::{CommitOptions, Decision, Proposal, Proposals, TwoPhaseCommit};
