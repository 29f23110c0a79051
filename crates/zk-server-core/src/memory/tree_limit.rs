//! The limit of the tree. Data may fill nine tenths of it, and the rest is a reserve for locks.

use core::fmt;

use zk_proto::ServerId;

/// A limit for the [memory of the tree](crate::tree::Tree::memory_bytes), and its origin.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct TreeLimit {
    /// The limit, including the reserve.
    pub bytes: u64,
    /// The follower that sets the limit. `None` if this server does.
    pub follower: Option<ServerId>,
}

impl TreeLimit {
    /// A limit that this server sets.
    pub(crate) const fn own(bytes: u64) -> Self {
        Self {
            bytes,
            follower: None,
        }
    }
}

impl fmt::Display for TreeLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "limits.treeBytes, {} MiB on ", self.bytes >> 20)?;
        match self.follower {
            Some(follower) => write!(f, "server {follower}"),
            None => f.write_str("this server"),
        }
    }
}

/// The limit of which `data_bytes` fill all but the reserve.
pub(super) const fn limit_for_data(data_bytes: u64) -> u64 {
    data_bytes / 9 * 10
}
