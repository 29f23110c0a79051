//! The failed items that one consumer keeps apart from its fresh ones.
//!
//! They are ordered by the end of their backoff. So the consumer finds the next fresh item and the
//! next retry without passing all failed items, of which a rollback can leave thousands.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;

use super::watched_children::ItemKeyAndName;
use crate::support::environment::count_znode_visit;

#[derive(Debug, Default)]
pub(super) struct SkippedItems {
    ends: BTreeMap<ItemKeyAndName, Instant>,
    by_end: BTreeSet<(Instant, ItemKeyAndName)>,
}

impl SkippedItems {
    pub(super) fn insert(&mut self, item: ItemKeyAndName, end: Instant) {
        self.remove(&item);
        self.ends.insert(item.clone(), end);
        self.by_end.insert((end, item));
    }

    /// Returns whether the item was skipped.
    pub(super) fn remove(&mut self, item: &ItemKeyAndName) -> bool {
        let Some((item, end)) = self.ends.remove_entry(item) else {
            return false;
        };
        self.by_end.remove(&(end, item))
    }

    /// The items without a claim, each with the end of its backoff. The earliest end comes first.
    pub(super) fn unclaimed<'a>(
        &'a self,
        claimed: &'a BTreeSet<ItemKeyAndName>,
    ) -> impl Iterator<Item = &'a (Instant, ItemKeyAndName)> {
        let items = self.by_end.iter().inspect(|_| count_znode_visit());
        items.filter(|(_, item)| !claimed.contains(item))
    }
}
