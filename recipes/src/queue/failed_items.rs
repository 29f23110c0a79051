//! Remembers the items that have failed in the consumers of one queue value.
//!
//! The consumers skip such an item with exponential backoff, so they neither spin on it nor let it
//! block the others. Afterwards the item comes in a batch of its own, and takes turns with fresh
//! items.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use super::state::QueueState;
use super::watched_children::ItemKeyAndName;
use crate::support::arguments::DURATION_MAX;
use crate::support::attempts::exponential_backoff;
use crate::support::clock::now;

/// The backoff of a failed item grows within these limits, unless the option `backoff` is longer.
const BACKOFF_MIN: Duration = Duration::from_millis(1);
const BACKOFF_MAX: Duration = Duration::from_secs(60);

/// The items that the local consumers have failed on, or could not read.
#[derive(Debug, Default)]
pub(super) struct FailedItems {
    backoffs: BTreeMap<ItemKeyAndName, ItemBackoff>,
    /// Whether a fresh item goes next. Otherwise, slow failures could take all of a consumer's
    /// time.
    is_fresh_next: bool,
}

#[derive(Debug)]
struct ItemBackoff {
    failures: u32,
    end: Instant,
}

impl FailedItems {
    pub(super) fn is_empty(&self) -> bool {
        self.backoffs.is_empty()
    }

    /// Returns `None` for a fresh item.
    pub(super) fn backoff_end(&self, item: &ItemKeyAndName) -> Option<Instant> {
        Some(self.backoffs.get(item)?.end)
    }

    /// Forgets the items that have left the queue.
    pub(super) fn retain_items(&mut self, items: &BTreeSet<ItemKeyAndName>) {
        self.backoffs.retain(|item, _| items.contains(item));
    }

    /// Returns a failed item whose backoff is over, unless the first fresh item goes before it.
    pub(super) fn choose_retry(
        &mut self,
        claimed: &BTreeSet<ItemKeyAndName>,
        first_fresh: Option<&ItemKeyAndName>,
    ) -> Option<String> {
        let is_fresh_next = std::mem::take(&mut self.is_fresh_next);
        if is_fresh_next && first_fresh.is_some() {
            return None;
        }
        let ((_, name), _) = self
            .backoffs
            .iter()
            .filter(|(item, backoff)| backoff.end <= now() && !claimed.contains(item))
            .filter(|(item, _)| first_fresh.is_none_or(|fresh| *item < fresh))
            .min_by_key(|(_, backoff)| backoff.end)?;
        Some(name.clone())
    }
}

impl QueueState {
    pub(super) fn failed_items(&self) -> MutexGuard<'_, FailedItems> {
        self.failed_items
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes the local consumers skip an item for a backoff that doubles with each call.
    pub(crate) fn skip_item_with_backoff(&self, name: &str) {
        let item = self.item_key(name);
        let failures =
            item.and_then(|item| Some(self.failed_items().backoffs.get(&item)?.failures));
        let first = self.options.backoff.max(BACKOFF_MIN);
        self.skip_item(
            name,
            exponential_backoff(first, failures.unwrap_or(0), BACKOFF_MAX),
        );
    }

    /// Makes the local consumers skip an item for this time.
    pub(crate) fn skip_item(&self, name: &str, time: Duration) {
        let Some(item) = self.item_key(name) else {
            return;
        };
        let end = now() + time.min(DURATION_MAX);
        let mut failed = self.failed_items();
        let failures = failed.backoffs.get(&item).map_or(0, |last| last.failures);
        let failures = failures.saturating_add(1);
        failed.backoffs.insert(item, ItemBackoff { failures, end });
        failed.is_fresh_next = true;
    }

    fn item_key(&self, name: &str) -> Option<ItemKeyAndName> {
        Some((self.options.format.parse(name)?, name.to_owned()))
    }
}
