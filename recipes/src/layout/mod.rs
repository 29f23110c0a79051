//! The names and data of the znodes that recipes create and read.
//!
//! This module contains only pure functions. Other modules decide which znodes to create and when.

pub(crate) mod config;
mod contender;
mod instance;
mod item;
mod job;
pub(crate) mod json;
mod name;
pub(crate) mod payload;
mod semaphore;

pub(crate) use contender::LEASE_HOLDER;
pub use contender::{
    Access, Contender, ContenderQueue, Family, Layout, LockKind, LockRecipe, Position,
};
pub use instance::{
    ServiceInstance, ServiceType, UriPart, UriSpec, format_instance, is_service_instance,
};
pub(crate) use instance::{
    check_service_instance, decode_instance, encode_instance, is_same_registration,
};
pub(crate) use item::{
    CLAIMS_SUFFIX, INNER_CLAIMS, KAZOO_CLAIMS, KAZOO_ITEMS, fits_among_claims, is_claim_kind,
    is_item_kind,
};
pub use item::{ItemKey, QueueFormat, Rank};
pub use job::{JOB_QUEUE_PAUSE, JobDirectory, is_job_pause, parse_job_time};
pub(crate) use job::{READY_JOB_PREFIX, is_generated_job_name, parse_job_id_text, timed_job_name};
pub use name::{escape_name, unescape_name};
pub(crate) use semaphore::LEASE_PREFIX;
pub use semaphore::{SemaphoreDirectories, is_kazoo_lease_name, is_lease_name};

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
