//! Remembers the items that have failed in the consumers of one queue value.
//!
//! - **The item waits.** The consumer keeps the claim for the item's pause, so the pause holds for
//!   the whole fleet and needs no further write. Afterwards the item comes in a batch of its own,
//!   and takes turns with fresh items.
//! - **The consumer backs off.** A host that fails each job at once is always free, so it would use
//!   up the attempts of all jobs. It therefore waits before its next claim, but only while other
//!   consumers are working.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use zk_client::OwnedNode;

use super::state::QueueState;
use super::watched_children::ItemKeyAndName;
use crate::support::arguments::DURATION_MAX;
use crate::support::attempts::doubled_pause;
use crate::support::clock::now;

/// The pause of a failed item grows within these limits, unless the option is longer.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// The backoff of a consumer doubles with each consecutive failure, within these limits.
const BACKOFF_MIN: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_secs(2);

/// Consumers that keep this many claims for pauses claim no further item.
const PAUSED_CLAIMS_MAX: usize = 1000;

/// The items that the local consumers have failed on, or could not read.
#[derive(Debug, Default)]
pub(super) struct FailedItems {
    pauses: BTreeMap<ItemKeyAndName, ItemPause>,
    /// Each task keeps a claim until its pause ends.
    paused_claims: JoinSet<()>,
    /// Whether a fresh item goes next. Otherwise, slow failures could take all of a consumer's
    /// time.
    is_fresh_next: bool,
    /// The number of failed jobs since the last successful one, and the end of their backoff.
    backoff: Option<(u32, Instant)>,
}

#[derive(Debug)]
struct ItemPause {
    failures: u32,
    end: Instant,
}

impl FailedItems {
    pub(super) fn is_empty(&self) -> bool {
        self.pauses.is_empty()
    }

    /// Returns `None` for a fresh item.
    pub(super) fn pause_end(&self, item: &ItemKeyAndName) -> Option<Instant> {
        Some(self.pauses.get(item)?.end)
    }

    /// Forgets the items that have left the queue.
    pub(super) fn retain_items(&mut self, items: &BTreeSet<ItemKeyAndName>) {
        self.pauses.retain(|item, _| items.contains(item));
    }

    /// Returns a failed item whose pause is over, unless the first fresh item goes before it.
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
            .pauses
            .iter()
            .filter(|(item, pause)| pause.end <= now() && !claimed.contains(item))
            .filter(|(item, _)| first_fresh.is_none_or(|fresh| *item < fresh))
            .min_by_key(|(_, pause)| pause.end)?;
        Some(name.clone())
    }

    pub(super) fn holds_too_many_claims(&mut self) -> bool {
        while self.paused_claims.try_join_next().is_some() {}
        self.paused_claims.len() >= PAUSED_CLAIMS_MAX
    }

    pub(super) fn on_job_failed(&mut self) {
        let failures = self.backoff.map_or(0, |(failures, _)| failures);
        let end = now() + doubled_pause(BACKOFF_MIN, failures, BACKOFF_MAX);
        self.backoff = Some((failures.saturating_add(1), end));
    }

    pub(super) fn on_job_done(&mut self) {
        self.backoff = None;
    }

    pub(super) const fn has_last_job_failed(&self) -> bool {
        self.backoff.is_some()
    }

    pub(super) fn remaining_backoff(&self) -> Duration {
        self.backoff.map_or(Duration::ZERO, |(_, end)| end - now())
    }
}

impl QueueState {
    pub(super) fn failed_items(&self) -> MutexGuard<'_, FailedItems> {
        self.failed_items
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// The pause after the next failure of an item. The fleet has counted `earlier_deliveries`
    /// only if their number has a limit.
    pub(super) fn next_pause(&self, name: &str, earlier_deliveries: u32) -> Duration {
        let failed = self.failed_items();
        let last = self
            .item_key(name)
            .and_then(|item| failed.pauses.get(&item));
        let failures = last.map_or(0, |pause| pause.failures);
        let first = self.options.redelivery_pause.max(PAUSE_MIN);
        doubled_pause(first, failures.max(earlier_deliveries), PAUSE_MAX)
    }

    /// Makes the local consumers skip an item that they could not take, for a growing pause.
    pub(super) fn pause_item(&self, name: &str) {
        self.skip_item(name, self.next_pause(name, 0));
    }

    /// Makes the local consumers skip an item for this time.
    pub(super) fn skip_item(&self, name: &str, time: Duration) {
        let Some(item) = self.item_key(name) else {
            return;
        };
        let end = now() + time.min(DURATION_MAX);
        let mut failed = self.failed_items();
        let failures = failed.pauses.get(&item).map_or(0, |last| last.failures);
        let failures = failures.saturating_add(1);
        failed.pauses.insert(item, ItemPause { failures, end });
        failed.is_fresh_next = true;
    }

    /// Keeps all consumers from an item for this time, or until this value is dropped.
    pub(super) fn pause_claim(&self, name: &str, claim: OwnedNode, time: Duration) {
        self.skip_item(name, time);
        let counted = Arc::clone(&self.local_claims);
        let end = now() + time.min(DURATION_MAX);
        let pause = async move {
            sleep_until(end).await;
            drop((claim, counted));
        };
        let runtime = self.zk.session_runtime();
        self.failed_items().paused_claims.spawn_on(pause, runtime);
    }

    fn item_key(&self, name: &str) -> Option<ItemKeyAndName> {
        Some((self.options.format.parse(name)?, name.to_owned()))
    }
}
