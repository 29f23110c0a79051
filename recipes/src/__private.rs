//! The parsers of names and of jobs, for tools that show what the recipes have created, such as the
//! web console. These items can change in any release.

pub use crate::job_queue::actions::{
    JobAction, JobProgress, change_all_jobs, change_listed_jobs, change_named_job,
};
pub use crate::job_queue::document::is_job_document;
pub use crate::job_queue::record::{id_of_timed_job, parse_job_record};
pub use crate::layout::{
    Access, CRON_ELECTION, Contender, ContenderQueue, Family, ItemKey, JOB_QUEUE_PAUSE,
    JobDirectory, LockKind, LockRecipe, Position, REVOKE_REQUEST, Rank, SemaphoreDirectories,
    is_lease_name, is_reserved_name, parse_job_time,
};
