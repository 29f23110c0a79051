//! The numbers of sequential znodes. No file marks a znode as sequential, so its name decides.

use std::ops::Range;

use zk_client::Stat;
use zk_proto::EphemeralOwner;
use zk_proto::path::parent_of;
use zk_server_core::tree::Tree;

/// The number of digits at the end of a sequential name.
const SEQUENCE_DIGITS: usize = 10;

/// Splits a name or a path into its prefix and its sequence number.
pub(super) fn split_number(path: &str) -> Option<(&str, i64)> {
    let (prefix, digits) = path.split_at_checked(path.len().checked_sub(SEQUENCE_DIGITS)?)?;
    if !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    Some((prefix, digits.parse().ok()?))
}

/// Whether a name has one of these sequence numbers.
pub(super) fn has_number_in(name: &str, numbers: Range<i64>) -> bool {
    split_number(name).is_some_and(|(_, number)| numbers.contains(&number))
}

/// The number of a sequential znode of the source. Its parent must have issued this number.
/// Ephemeral znodes do not count, because they are not restored.
pub(super) fn number_in_source(tree: &Tree, path: &str) -> Option<i64> {
    let (_, number) = split_number(path)?;
    let counter = tree.get(parent_of(path))?.persisted_stat().cversion;
    let can_be_sequential = matches!(
        tree.get(path)?.owner(),
        EphemeralOwner::Persistent | EphemeralOwner::Ttl(_)
    );
    (can_be_sequential && number < i64::from(counter)).then_some(number)
}

/// The number after that of the last sequential child, if a znode has such children.
pub(crate) fn find_sequence_end(parent: &Stat, names: &[String]) -> Option<i32> {
    let numbers = names.iter().filter_map(|name| Some(split_number(name)?.1));
    let highest = numbers
        .filter(|&number| number < counter_of(parent))
        .max()?;
    i32::try_from(highest + 1).ok()
}

/// The number that the next sequential child of a znode gets. This counter counts the creations of
/// children. The cversion that a client sees also counts their deletions.
pub(super) fn counter_of(parent: &Stat) -> i64 {
    let changes = parent.cversion.wrapping_add(parent.num_children);
    i64::from(changes.cast_unsigned() / 2)
}
