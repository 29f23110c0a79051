//! The znodes of partitioners, task pools and two-phase commits.

use zk_client::Stat;

use super::contender::is_hex_uuid;
use super::json::parse_object;

/// The child of a partitioner that has an ephemeral znode for each member.
pub const PARTITIONER_MEMBERS: &str = "party";
/// The child of a partitioner that has a lock for each item.
pub const PARTITIONER_LOCKS: &str = "locks";

/// The child of a pool that has a znode for each task. Its version counts the removals.
pub const POOL_TASKS: &str = "tasks";
/// The child of a pool that has the position of each task.
pub(crate) const POOL_PROGRESS: &str = "progress";
/// The child of a pool that has an election for each task.
pub(crate) const POOL_WORKERS: &str = "workers";
/// The child of a pool that has an ephemeral znode for each member.
pub const POOL_MEMBERS: &str = "members";

/// The child of a two-phase commit that has the proposals and their votes.
pub(crate) const COMMIT_PROPOSALS: &str = "txns";
/// The child of a two-phase commit that announces the proposals to each site.
pub(crate) const COMMIT_INBOXES: &str = "inbox";
/// The child of a two-phase commit that has an election for each site.
pub(crate) const COMMIT_SITES: &str = "sites";

/// Whether the data of a member names the items of a partitioner.
pub(super) fn is_partitioner_member(data: &[u8]) -> bool {
    let items = parse_object(data).and_then(|mut record| record.remove("items"));
    items.is_some_and(|items| items.get("count").is_some() && items.get("hash").is_some())
}

/// Whether this is the name of a member in kazoo's layout: a UUID, a hyphen and the id.
pub(super) fn is_kazoo_member_name(name: &str) -> bool {
    name.split_once('-')
        .is_some_and(|(uuid, _)| is_hex_uuid(uuid))
}

/// Whether a znode is a member of a partitioner or a pool. A persistent znode belongs to no running
/// process, and nor does the client of another recipe do the work that it would get.
pub(crate) fn is_worker_node(name: &str, data: &[u8], stat: &Stat, has_kazoo_layout: bool) -> bool {
    let fits = match has_kazoo_layout {
        true => is_kazoo_member_name(name),
        false => parse_object(data).is_some(),
    };
    fits && stat.ephemeral_owner != 0
}

/// Whether a znode is a task. Each of its fields is optional, so that a person can write one. An
/// object with only other fields is the data of somebody else.
pub(crate) fn is_task_node(data: &[u8], stat: &Stat) -> bool {
    let is_field = |name: &String| matches!(name.as_str(), "data" | "standby" | "paused");
    let fits = parse_object(data).is_some_and(|task| task.is_empty() || task.keys().any(is_field));
    fits && stat.ephemeral_owner == 0
}

/// Whether the data has the fields that a pool always writes.
pub(super) fn is_published_task(data: &[u8]) -> bool {
    parse_object(data).is_some_and(|task| task.contains_key("standby") && task.contains_key("data"))
}

/// Whether a child of an inbox announces a proposal.
pub(crate) fn is_inbox_entry(name: &str, stat: &Stat) -> bool {
    is_proposal_id(name) && stat.ephemeral_owner == 0 && stat.data_length == 0 && stat.cversion == 0
}

pub(super) fn is_proposal_id(name: &str) -> bool {
    is_hex_uuid(name)
}
