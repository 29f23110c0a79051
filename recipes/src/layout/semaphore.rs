//! The directories of a semaphore, and the names of its permits.

use super::{Layout, child_path};

/// The label of Curator's leases. The sequence number follows.
pub(crate) const LEASE_PREFIX: &str = "lease-";

/// The children of a semaphore in Curator's layout.
const QUEUE_NAME: &str = "locks";
const LEASES_NAME: &str = "leases";
/// kazoo keeps the queue next to the semaphore.
const KAZOO_QUEUE_SUFFIX: &str = "-__lock__";

/// The paths of the two directories of a semaphore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SemaphoreDirectories {
    /// Contains a contender for each client that waits.
    pub queue: String,
    /// Contains a lease for each permit that is taken.
    pub leases: String,
}

impl SemaphoreDirectories {
    /// Returns the directories of the semaphore at `path`.
    #[must_use]
    pub fn new(path: &str, layout: Layout) -> Self {
        match layout {
            Layout::Curator => Self {
                queue: child_path(path, QUEUE_NAME),
                leases: child_path(path, LEASES_NAME),
            },
            Layout::Kazoo => Self {
                queue: format!("{path}{KAZOO_QUEUE_SUFFIX}"),
                leases: path.to_owned(),
            },
        }
    }

    /// Whether the leases of Curator's layout are among these children.
    #[must_use]
    pub fn has_leases(names: &[String]) -> bool {
        names.iter().any(|name| name == LEASES_NAME)
    }

    /// Returns the path and the layout of the semaphore that would have `path` as a directory.
    /// The name alone does not prove that the semaphore exists.
    #[must_use]
    pub fn owner_of(path: &str) -> Option<(&str, Layout)> {
        match zk_proto::path::split(path)? {
            (parent, QUEUE_NAME | LEASES_NAME) => Some((parent, Layout::Curator)),
            (_, KAZOO_QUEUE_SUFFIX) => None,
            _ => Some((path.strip_suffix(KAZOO_QUEUE_SUFFIX)?, Layout::Kazoo)),
        }
    }
}

/// Whether a child of the semaphore's own znode has the name of a lease in kazoo's layout. kazoo
/// names it with a UUID, and this crate as Curator does.
#[must_use]
pub fn is_kazoo_lease_name(name: &str) -> bool {
    let is_uuid = name.len() == 32 && name.bytes().all(|digit| digit.is_ascii_hexdigit());
    is_uuid || is_lease_name(name)
}

/// Whether this is the name of a lease of Curator or of this crate. kazoo's leases have no label.
#[must_use]
pub fn is_lease_name(name: &str) -> bool {
    name.rsplit_once(LEASE_PREFIX)
        .is_some_and(|(_, sequence)| sequence.len() >= 10 && sequence.parse::<i32>().is_ok())
}
