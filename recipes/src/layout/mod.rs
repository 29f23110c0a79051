//! The names and data of the znodes that recipes create and read, and [the table](table) that
//! recognises a recipe by them.
//!
//! This module writes nothing. Other modules decide which znodes to create and when.

mod barrier;
pub(crate) mod config;
mod contender;
mod election;
mod group;
mod holders;
mod instance;
mod item;
mod job;
pub(crate) mod json;
mod lease;
mod listing;
mod name;
pub(crate) mod payload;
mod recognizers;
mod semaphore;
mod table;
mod tasks;

pub use barrier::{ROUND_FLAG, is_member_name, parse_member_count};
pub(crate) use barrier::{is_barrier_node, is_own_member_name, member_label};
pub use contender::{
    Access, Contender, ContenderQueue, Family, Layout, LockKind, LockRecipe, Position,
    is_contender_name,
};
pub use election::{
    CandidateKind, StoredRank, control_directory_of_election, control_directory_of_lease,
    is_candidate_name, is_rank_name,
};
pub(crate) use election::{
    HANDOVER_LABEL, HandoverAcceptance, HandoverRecord, RANK_LABEL, RankRecord, StoredHandover,
    read_handovers, read_ranks,
};
pub(crate) use group::{
    FLEET_AGENTS, FLEET_EXIT_LOGS, TTL_CHILD, is_exit_log, is_ttl_child, parse_exit_line,
};
pub(crate) use holders::is_kazoo_semaphore_held;
pub use instance::{
    ServiceInstance, ServiceType, UriPart, UriSpec, format_instance, is_service_instance,
};
pub(crate) use instance::{
    check_service_instance, decode_instance, encode_instance, is_same_registration, patch_instance,
};
pub use item::{
    CLAIMS_SUFFIX, INNER_CLAIMS, ItemKey, KAZOO_CLAIMS, KAZOO_ITEMS, QUEUE_FORMATS, QueueFormat,
    Rank,
};
pub(crate) use item::{fits_among_claims, is_claim_kind, is_item_kind};
pub use job::{JOB_QUEUE_PAUSE, JobDirectory, is_job_pause, parse_job_time};
pub(crate) use job::{READY_JOB_PREFIX, is_generated_job_name, parse_job_id_text, timed_job_name};
pub(crate) use lease::{FIRST_LEASE, LEASE_COUNT_MAX, LEASE_HOLDER, LeaseRecord, LeaseWrite};
pub use lease::{StoredLease, parse_lease_number, read_lease_records};
pub(crate) use listing::{ChildKind, none_if_refused, read_child_kind, remove_persistent_children};
pub use listing::{
    ChildList, ChildLister, ListedZnode, NameFilter, list_or_empty, or_empty, read_if_allowed,
};
pub use name::{escape_name, unescape_name};
pub use semaphore::{SemaphoreDirectories, is_kazoo_lease_name};
pub(crate) use semaphore::{is_protected_lease_name, lease_label, parse_lease_limit};
pub use table::{LAYOUTS, RecipeKind, RecipeLayout};
pub(crate) use tasks::{
    COMMIT_INBOXES, COMMIT_PROPOSALS, COMMIT_SITES, POOL_PROGRESS, POOL_WORKERS, is_inbox_entry,
    is_task_node, is_worker_node,
};
pub use tasks::{PARTITIONER_LOCKS, PARTITIONER_MEMBERS, POOL_MEMBERS, POOL_TASKS};

/// Precedes the label of a client that waits for several permits of a semaphore.
pub(crate) const MANY_PERMITS_PREFIX: &str = "many-";

/// The child of a scheduled job's znode in which its instances elect a leader.
pub const CRON_ELECTION: &str = "cron-election";

/// Another client writes this data to the holder's znode to request a release. Curator's `Revoker`
/// uses the same data.
pub const REVOKE_REQUEST: &[u8] = b"__REVOKE__";

/// Returns the path of a child. The directory comes from the user, and may end with a slash.
pub(crate) fn child_path(directory: &str, name: &str) -> String {
    let separator = if directory.ends_with('/') { "" } else { "/" };
    [directory, separator, name].concat()
}

/// Whether the client or a recipe has created this child for its own bookkeeping. Such a child is
/// not an item, a member or a contender.
#[must_use]
pub fn is_reserved_name(name: &str) -> bool {
    name.starts_with(".zk-")
}
