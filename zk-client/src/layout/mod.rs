//! The names and data of the znodes of locks, elections and queues.
//!
//! The recipes create these znodes, and tools such as the web console read them. This module
//! contains only pure functions.

mod contender;
mod item;

pub use contender::Layout;
pub use item::QueueFormat;

// Only for the recipes and the console. These items can change in any release.
#[doc(hidden)]
pub use contender::{Access, Contender, ContenderQueue, Family, LEASE_HOLDER, LockKind, Position};
#[doc(hidden)]
pub use item::{ItemKey, Rank};

/// The default name of the [marker directory](crate::ClientConfig::marker_directory).
pub const MARKER_DIRECTORY: &str = ".zk-markers";

/// Precedes the label of a client that waits for several permits of a semaphore.
pub const MANY_PERMITS_PREFIX: &str = "many-";

/// The child that keeps the servers from deleting a container with a value.
pub const KEEP_NODE: &str = ".zk-keep";

/// Another client writes this data to the holder's znode to request a release. Curator's `Revoker`
/// uses the same data.
pub const REVOKE_REQUEST: &[u8] = b"__REVOKE__";
