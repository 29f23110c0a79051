//! Remembers the items that have failed in the consumers of one queue value.
//!
//! The consumers skip such an item with exponential backoff, so they neither spin on it nor let it
//! block the others. Afterwards the item comes in a batch of its own, and takes turns with fresh
//! items.

use std::collections::BTreeMap;
use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use zk_client::{SessionId, Zxid};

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
    /// The number of each item's last failure.
    numbers: BTreeMap<ItemKeyAndName, u64>,
    /// The last failure of each item, by its number. So a consumer reads only the new failures.
    failures: BTreeMap<u64, ItemFailure>,
    next_number: u64,
    /// Whether a fresh item goes next. Otherwise, slow failures could take all of a consumer's
    /// time.
    pub(super) is_fresh_next: bool,
}

/// The last failure of an item.
#[derive(Debug, Clone)]
pub(super) struct ItemFailure {
    pub(super) item: ItemKeyAndName,
    pub(super) backoff_end: Instant,
    /// Only a long backoff has it. A short one does little harm to a new item with the same name.
    origin: Option<ItemOrigin>,
    /// How often the item has failed.
    count: u32,
}

/// The czxid of a znode, and the session that has read it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ItemOrigin {
    pub(crate) session: SessionId,
    pub(crate) czxid: Zxid,
}

impl ItemFailure {
    /// Whether the item's name may belong to a new item in this directory. The sequence numbers
    /// repeat in a new directory, and after a restore from a backup, which ends all sessions.
    pub(super) fn is_older_than(&self, directory: ItemOrigin) -> bool {
        self.origin
            .is_some_and(|item| item.session != directory.session || item.czxid < directory.czxid)
    }
}

impl FailedItems {
    pub(super) fn is_empty(&self) -> bool {
        self.numbers.is_empty()
    }

    /// Returns the failures from this number on, and the number of the next one.
    pub(super) fn failures_from(&self, number: u64) -> (Vec<ItemFailure>, u64) {
        let failures = self.failures.range(number..).map(|(_, failure)| failure);
        (failures.cloned().collect(), self.next_number)
    }

    /// Forgets an item, and returns its last failure.
    pub(super) fn remove(&mut self, item: &ItemKeyAndName) -> Option<ItemFailure> {
        self.failures.remove(&self.numbers.remove(item)?)
    }

    /// `backoff` gets the number of the item's earlier failures.
    fn add_failure(
        &mut self,
        item: ItemKeyAndName,
        origin: Option<ItemOrigin>,
        backoff: impl FnOnce(u32) -> Duration,
    ) {
        let earlier_count = self.remove(&item).map_or(0, |last| last.count);
        let failure = ItemFailure {
            item: item.clone(),
            backoff_end: now() + backoff(earlier_count).min(DURATION_MAX),
            origin,
            count: earlier_count.saturating_add(1),
        };
        self.numbers.insert(item, self.next_number);
        self.failures.insert(self.next_number, failure);
        self.next_number += 1;
        self.is_fresh_next = true;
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
        let first = self.options.backoff.max(BACKOFF_MIN);
        let backoff = |failures| exponential_backoff(first, failures, BACKOFF_MAX);
        if let Some(item) = self.item_key(name) {
            self.failed_items().add_failure(item, None, backoff);
        }
    }

    /// Makes the local consumers skip an item for this time, but no new item with the same name.
    pub(crate) fn skip_item(&self, name: &str, origin: ItemOrigin, time: Duration) {
        if let Some(item) = self.item_key(name) {
            self.failed_items()
                .add_failure(item, Some(origin), |_| time);
        }
    }

    fn item_key(&self, name: &str) -> Option<ItemKeyAndName> {
        Some((self.options.format.parse(name)?, name.to_owned()))
    }
}
