//! The znodes of a fleet, and of a znode with a TTL.

use std::ops::RangeInclusive;

use zk_client::Node;

use super::barrier::is_default_data;

/// The child of a fleet that has an ephemeral znode for each agent.
pub(crate) const FLEET_AGENTS: &str = "agents";
/// The child of a fleet that has the exit logs.
pub(crate) const FLEET_EXIT_LOGS: &str = "left";

/// The child that keeps a znode with a TTL alive. Servers do not delete a znode that has children,
/// and a write to the child does not trigger the watches on its parent.
pub(crate) const TTL_CHILD: &str = "touch";

/// Whether a znode can be the child that keeps a znode with a TTL alive.
pub(crate) fn is_ttl_child(child: &Node) -> bool {
    child.stat.ephemeral_owner == 0 && child.stat.cversion == 0 && is_default_data(&child.data)
}

/// Returns the czxids of an agent's first and last znode, and its id.
pub(crate) fn parse_exit_line(line: &str) -> Option<(RangeInclusive<i64>, &str)> {
    let (first, rest) = line.split_once(' ')?;
    let (last, id) = rest.split_once(' ')?;
    let first = i64::from_str_radix(first, 16).ok()?;
    let last = i64::from_str_radix(last, 16).ok()?;
    Some((first..=last, id))
}

/// Whether each line of the data is the exit of an agent.
pub(crate) fn is_exit_log(data: &[u8]) -> bool {
    str::from_utf8(data).is_ok_and(|log| log.lines().all(|line| parse_exit_line(line).is_some()))
}
