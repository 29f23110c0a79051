//! The names and data of the znodes that recipes create and read.
//!
//! This module contains only pure functions. Other modules decide which znodes to create and when.

mod instance;
pub(crate) mod json;

pub(crate) use instance::is_same_registration;
pub use instance::{ServiceInstance, ServiceType, UriPart, UriSpec};
pub(crate) use zk_client::layout::LEASE_HOLDER;
pub(crate) use zk_client::layout::{
    Access, Contender, ContenderQueue, ItemKey, Layout, LockKind, Position, QueueFormat, Rank,
};

/// Returns the path of a child. The directory comes from the user, and may end with a slash.
pub(crate) fn child_path(directory: &str, name: &str) -> String {
    let separator = if directory.ends_with('/') { "" } else { "/" };
    format!("{directory}{separator}{name}")
}

/// Whether a child is bookkeeping of client or recipes, and so no item, member or contender.
pub(crate) fn is_reserved_name(name: &str) -> bool {
    name.starts_with(".zk-")
}
