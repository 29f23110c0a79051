//! The parsers of names and of jobs, for tools that show what the recipes have created, such as the
//! web console. These items can change in any release.

pub use crate::config::local_file::FileReplacement;
pub use crate::config::merge::{MergedValue, find_repeated_key, merge_layers, parse_fields};
pub use crate::config::notes::{StoredNote, read_note};
pub use crate::config::report::read_config_reports;
pub use crate::job_queue::actions::{JobAction, JobProgress, change_all_jobs, change_listed_jobs};
pub use crate::job_queue::actions_by_id::{JobOutcome, JobOutcomes, change_jobs_by_id};
pub use crate::job_queue::inspection::estimate_job_stats;
pub use crate::job_queue::record::parse_job_record;
pub use crate::layout::config::{
    CONFIG_HISTORY, CONFIG_NOTES, CONFIG_REPORTS, CONFIG_ROSTER, CONFIG_STAGED, ChangeNote,
    StagedSummary, describe_staged_value, is_config_history, is_config_report,
    is_config_report_node, is_config_revision, is_staged_value, parse_revision_name,
};
pub use crate::layout::{
    Access, CLAIMS_SUFFIX, CRON_ELECTION, CandidateKind, ChildList, ChildLister, Contender,
    ContenderQueue, Family, INNER_CLAIMS, ItemKey, JOB_QUEUE_PAUSE, JobDirectory, KAZOO_CLAIMS,
    KAZOO_ITEMS, LAYOUTS, ListedZnode, LockKind, LockRecipe, NameFilter, PARTITIONER_LOCKS,
    PARTITIONER_MEMBERS, POOL_MEMBERS, POOL_TASKS, Position, QUEUE_FORMATS, REVOKE_REQUEST,
    ROUND_FLAG, Rank, RecipeKind, RecipeLayout, SemaphoreDirectories, StoredLease, StoredRank,
    control_directory_of_election, control_directory_of_lease, format_instance, is_candidate_name,
    is_contender_name, is_job_pause, is_kazoo_lease_name, is_member_name, is_rank_name,
    is_reserved_name, is_service_instance, list_or_empty, or_empty, parse_job_time,
    parse_lease_number, parse_member_count, read_if_allowed, read_lease_records,
};
pub use crate::support::environment::process_name;
