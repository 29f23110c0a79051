//! The znodes of barriers.
//!
//! ```text
//!  _c_<uuid>-of3-member    a member of a double barrier that waits for three members
//!  _c_<uuid>-member        the same, from a client that does not show its count
//!  <uuid>, <hex32>         a member of Curator, and one of kazoo
//! ```

use std::net::IpAddr;

use uuid::Uuid;
use zk_client::{Handle, Result, Stat};

use super::contender::strip_own_protection;
use super::listing::read_if_allowed;

/// The child of a double barrier that exists while a round is in progress.
pub const ROUND_FLAG: &str = "ready";

const MEMBER_LABEL: &str = "member";

/// The longest text of an IPv6 address.
const ADDRESS_BYTES_MAX: i32 = 45;

/// The name of a member after its protection.
pub(crate) fn member_label(count: usize) -> String {
    format!("of{count}-{MEMBER_LABEL}")
}

/// Returns the number of members that this member waits for, if its name shows it.
#[must_use]
pub fn parse_member_count(name: &str) -> Option<usize> {
    let label = strip_own_protection(name)?.strip_suffix(MEMBER_LABEL)?;
    label.strip_prefix("of")?.strip_suffix('-')?.parse().ok()
}

/// Whether this crate gives such names to the members of a double barrier.
pub(crate) fn is_own_member_name(name: &str) -> bool {
    strip_own_protection(name) == Some(MEMBER_LABEL) || parse_member_count(name).is_some()
}

/// Whether any library gives such names to the members of a double barrier.
#[must_use]
pub fn is_member_name(name: &str) -> bool {
    is_own_member_name(name) || Uuid::try_parse(name).is_ok()
}

/// Whether a znode that needs no data has none. Curator then stores the address of its host.
pub(crate) fn is_default_data(data: &[u8]) -> bool {
    data.is_empty() || str::from_utf8(data).is_ok_and(|text| text.parse::<IpAddr>().is_ok())
}

/// Whether a znode is only a flag, as a barrier is: it is persistent, and nobody has given it data.
pub(crate) async fn is_barrier_node(zk: &Handle, path: &str, stat: &Stat) -> Result<bool> {
    if stat.ephemeral_owner != 0 || stat.version != 0 || stat.data_length > ADDRESS_BYTES_MAX {
        return Ok(false);
    }
    if stat.data_length == 0 {
        return Ok(true);
    }
    let node = read_if_allowed(zk, path).await?;
    match node {
        Some(node) => Ok(is_default_data(&node.data)),
        // A znode that is gone was nobody's data.
        None => Ok(zk.exists(path).await?.is_none()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UUID: &str = "0d31d2f4-3f43-4d0b-8f07-1e5b41a1d0a7";

    #[test]
    fn a_member_has_a_label_or_only_a_uuid() {
        let counted = format!("_c_{UUID}-{}", member_label(12));
        assert_eq!(parse_member_count(&counted), Some(12));
        let uncounted = format!("_c_{UUID}-member");
        for name in [&uncounted, UUID, &UUID.replace('-', "")] {
            assert!(is_member_name(name), "{name}");
            assert_eq!(parse_member_count(name), None);
        }
        let contender = format!("_c_{UUID}-lock-0000000001");
        for name in ["ready", "member", "of3-member", "settings", &contender] {
            assert!(!is_member_name(name), "{name}");
        }
    }
}
