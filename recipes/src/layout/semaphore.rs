//! The directories of a semaphore, and the names of its permits.
//!
//! ```text
//!  _c_<uuid>-limit5-lease-0000000017   a permit of a client whose limit is 5
//!  _c_<uuid>-stored-lease-0000000017   the same, with the limit in a znode
//!  _c_<uuid>-lease-0000000017          Curator's permit
//!  <hex32>                             kazoo's permit
//! ```

use super::contender::{is_hex_uuid, split_sequence, strip_own_protection};
use super::{Layout, child_path};

/// The label of Curator's leases. The sequence number follows.
const LEASE_PREFIX: &str = "lease-";
const LIMIT_PREFIX: &str = "limit";
const STORED_LIMIT: &str = "stored-";

/// The children of a semaphore in Curator's layout.
pub(super) const QUEUE_NAME: &str = "locks";
pub(super) const LEASES_NAME: &str = "leases";
/// kazoo keeps the queue next to the semaphore.
pub(super) const KAZOO_QUEUE_SUFFIX: &str = "-__lock__";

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
}

/// The name of a lease between its protection and its sequence number. A limit that comes from a
/// znode is not in the name, because the holder follows its changes.
pub(crate) fn lease_label(fixed_limit: Option<u32>) -> String {
    match fixed_limit {
        Some(limit) => format!("{LIMIT_PREFIX}{limit}-{LEASE_PREFIX}"),
        None => format!("{STORED_LIMIT}{LEASE_PREFIX}"),
    }
}

/// Returns the fixed limit of a lease's holder, if the name shows it.
pub(crate) fn parse_lease_limit(name: &str) -> Option<u32> {
    parse_limit(strip_lease_name(name)?)
}

/// Whether any library gives such names to its leases. kazoo uses a bare UUID.
#[must_use]
pub fn is_kazoo_lease_name(name: &str) -> bool {
    is_hex_uuid(name) || is_lease_name(name)
}

/// Whether this is the name of a lease of Curator or of this crate. kazoo's leases have no label.
pub(crate) fn is_lease_name(name: &str) -> bool {
    strip_lease_name(name)
        .is_some_and(|limit| matches!(limit, "" | STORED_LIMIT) || parse_limit(limit).is_some())
}

/// Whether this is the name of a lease with a protection, which no application would choose.
pub(crate) fn is_protected_lease_name(name: &str) -> bool {
    strip_own_protection(name).is_some() && is_lease_name(name)
}

/// Returns the part of a lease's name that shows the limit.
fn strip_lease_name(name: &str) -> Option<&str> {
    let name = strip_own_protection(name).unwrap_or(name);
    [10, 11].into_iter().find_map(|length| {
        let (head, _) = split_sequence(name, length)?;
        head.strip_suffix(LEASE_PREFIX)
    })
}

fn parse_limit(text: &str) -> Option<u32> {
    let digits = text.strip_prefix(LIMIT_PREFIX)?.strip_suffix('-')?;
    digits.parse().ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PROTECTION: &str = "_c_0d31d2f4-3f43-4d0b-8f07-1e5b41a1d0a7-";

    proptest! {
        #[test]
        fn the_name_of_a_lease_shows_its_limit(limit: Option<u32>, seq: i32) {
            let name = format!("{PROTECTION}{}{seq:010}", lease_label(limit));
            prop_assert!(is_protected_lease_name(&name));
            prop_assert_eq!(parse_lease_limit(&name), limit);
        }
    }

    #[test]
    fn a_name_that_only_ends_like_a_lease_is_none() {
        assert!(is_lease_name(&format!("{PROTECTION}lease-0000000001")));
        for name in ["release-2027010800", "lease-1", "limit-lease-0000000001"] {
            assert!(!is_kazoo_lease_name(name), "{name}");
        }
    }
}
