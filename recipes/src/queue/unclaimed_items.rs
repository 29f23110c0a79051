//! The items that a consumer can take next, and the moment at which it tries.
//!
//! The consumer lists the items and the claims once, and then follows their events. A list for
//! each item would make the work grow with the square of the queue's length.
//!
//! All idle consumers see a new item at the same time. Each waits for its [`ClaimDelay`], and tries
//! only if the item is still free then. So no consumer depends on another one.
//!
//! The consumer prefers the first item without a claim. After lost races, it chooses at random
//! among the first few items. It skips the items in [`FailedItems`](super::failed_items) during
//! their backoff. A *fresh* item is one that is not among those.

use std::mem::take;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use rand::seq::IteratorRandom;
use tokio::time::{sleep, sleep_until};
use tracing::warn;
use zk_client::ErrorKind;

use super::claim_check::ClaimCheck;
use super::claim_delay::ClaimDelay;
use super::due_clock::DueClock;
use super::failed_items::ItemOrigin;
use super::skipped_items::SkippedItems;
use super::state::QueueState;
use super::watched_children::{ItemKeyAndName, NameChange, WatchedChildren};
use crate::error::{Result, is_write_conflict};
use crate::layout::{ItemKey, Rank};
use crate::support::attempts::{RetryExt, wait_for_event};
use crate::support::clock::now;
use crate::support::environment::{count_znode_visit, rng};

/// Consumers that compete choose among at most this number of items, or of batches.
const CANDIDATE_ITEMS_MAX: usize = 16;

/// This many due items are a backlog.
const BACKLOG_ITEMS: usize = 100;

/// How often a consumer that waits for a delayed item reads the time of day, which can jump.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The items of a queue that no consumer has claimed.
pub(super) struct UnclaimedItems {
    queue: Arc<QueueState>,
    /// Has the names of the fresh items only.
    items: WatchedChildren<ItemKey>,
    skipped: SkippedItems,
    /// The number of the first failure that `skipped` does not show yet.
    next_failure: u64,
    /// The directory of the items at the last list. `None` if it did not exist.
    directory: Option<ItemOrigin>,
    claims: WatchedChildren<ItemKey>,
    claim_check: ClaimCheck,
    clock: DueClock,
    /// The number of items among which this consumer chooses. If several consumers all chose the
    /// first item, most of them would fail.
    choice_window: usize,
}

impl UnclaimedItems {
    pub(super) async fn open(queue: &Arc<QueueState>) -> Result<Self> {
        let zk = queue.zk.until_answered();
        let format = queue.options.format;
        let parse = move |name: &str| format.parse(name);
        let mut items = WatchedChildren::start_watching(&zk, &queue.items_path(), parse).await?;
        items.record_changes();
        if queue.has_jobs() {
            items.warn_about_other_names("a sequential znode with the prefix qn-");
        }
        Ok(Self {
            queue: Arc::clone(queue),
            items,
            skipped: SkippedItems::default(),
            next_failure: 0,
            directory: None,
            claims: WatchedChildren::start_watching(&zk, &queue.claims_path(), parse).await?,
            claim_check: ClaimCheck::default(),
            clock: DueClock::default(),
            choice_window: 1,
        })
    }

    /// Waits until an item is due, and no other consumer has claimed it during the delay. A
    /// consumer that finds an item at once needs no delay.
    pub(super) async fn wait_for_item(&mut self, delay: &mut ClaimDelay) -> Result<()> {
        let mut wait = self.read_time_until_next_item().await?;
        if !self.claims.names.is_empty() {
            delay.on_claims_found();
        }
        while wait != Some(Duration::ZERO) {
            self.wait_for_change(wait).await?;
            wait = self.read_time_until_next_item().await?;
            if wait != Some(Duration::ZERO) {
                continue;
            }
            if self.queue.has_failed_job.swap(false, Relaxed) {
                delay.on_job_failed();
            }
            let delay_time = delay.draw(self.count_due_items(), &mut rng());
            if !delay_time.is_zero() {
                sleep(delay_time).await;
                wait = self.read_time_until_next_item().await?;
            }
            if wait != Some(Duration::ZERO) {
                delay.on_item_missed();
            }
        }
        Ok(())
    }

    async fn read_time_until_next_item(&mut self) -> Result<Option<Duration>> {
        self.refresh().await?;
        Ok(self.time_until_next_item())
    }

    /// Whether the next item is a fresh one without a priority or a delay.
    pub(super) fn is_next_item_plain(&self) -> bool {
        let next = self.fresh_due_items().next();
        next.is_some_and(|(key, _)| key.rank == Rank::Arrival)
    }

    pub(super) fn has_backlog(&self) -> bool {
        self.count_due_items() == BACKLOG_ITEMS
    }

    /// Returns the names of at most `count` neighboring items that are due.
    pub(super) async fn choose_due_items(&mut self, count: usize) -> Result<Vec<String>> {
        self.refresh().await?;
        let fresh = self.fresh_due_items().take(self.choice_window * count);
        let mut fresh: Vec<_> = fresh.collect();
        let first_fresh = fresh.first().copied();

        // A failed item comes alone, so that it cannot make another batch fail.
        if let Some(name) = self.choose_retry(first_fresh) {
            return Ok(vec![name]);
        }

        // The random choice must not prefer a less urgent priority.
        let first_rank = first_fresh.map(|(key, _)| key.rank);
        let first_less_urgent = fresh.iter().position(|(key, _)| {
            matches!(key.rank, Rank::Priority(_)) && Some(key.rank) != first_rank
        });
        fresh.truncate(first_less_urgent.unwrap_or(fresh.len()));

        let batch = fresh.chunks(count).choose(&mut rng()).unwrap_or_default();
        Ok(batch.iter().map(|(_, name)| name.clone()).collect())
    }

    /// Returns a failed item whose backoff is over, unless the first fresh item goes before it.
    fn choose_retry(&self, first_fresh: Option<&ItemKeyAndName>) -> Option<String> {
        let is_fresh_next = take(&mut self.queue.failed_items().is_fresh_next);
        if is_fresh_next && first_fresh.is_some() {
            return None;
        }
        let (_, (_, name)) = self
            .skipped
            .unclaimed(&self.claims.names)
            .take_while(|(end, _)| *end <= now())
            .find(|(_, item)| first_fresh.is_none_or(|fresh| item < fresh))?;
        Some(name.clone())
    }

    /// Widens the choice quickly while consumers compete, and narrows it slowly afterwards.
    pub(super) fn adjust_choice_window(&mut self, has_lost_race: bool) {
        let old = self.choice_window;
        let new = if has_lost_race { old * 2 } else { old - 1 };
        self.choice_window = new.clamp(1, CANDIDATE_ITEMS_MAX);
    }

    /// Records why this consumer did not get an item, so that the item does not block the others.
    pub(super) async fn on_item_error(
        &mut self,
        name: &str,
        error: &zk_client::Error,
    ) -> Result<()> {
        let Some(key) = self.queue.options.format.parse(name) else {
            return Ok(());
        };
        let item = (key, name.to_owned());
        let path = self.queue.item_path(name);

        match error.kind() {
            ErrorKind::NoNode if error.path() == Some(&path) => {
                self.items.remove(name.to_owned());
            }
            ErrorKind::NodeExists => {
                // An ACL can hide a claim and its deletion from the watch.
                self.refresh().await?;
                if !self.claims.names.contains(&item) {
                    self.queue.skip_item_with_backoff(name);
                }
            }
            ErrorKind::SessionEnded(_) => {}
            _ if is_write_conflict(error) => self.queue.skip_item_with_backoff(name),
            _ => {
                warn!(path, %error, "cannot take the item; retrying after a backoff");
                self.queue.skip_item_with_backoff(name);
            }
        }
        Ok(())
    }

    /// Applies all events that have already arrived. An item is deleted before its claim, so in
    /// this order a finished item never looks free.
    async fn refresh(&mut self) -> Result<()> {
        self.claims.refresh_names().await?;
        self.items.refresh_names().await?;
        for change in self.items.take_changes() {
            self.on_name_change(change);
        }
        self.skip_failed_items();
        let next = self.fresh_items().next().map(|(key, _)| key.rank);
        if let Some(next @ Rank::At(_)) = next {
            let zk = self.queue.zk.until_answered();
            // This is a large future, which the other queues do not need.
            Box::pin(self.clock.update(&zk, &self.queue.path, next)).await?;
        }
        Ok(())
    }

    fn on_name_change(&mut self, change: NameChange<ItemKey>) {
        match change {
            // All names count as fresh again, so the consumer reads all failures again.
            NameChange::Listed(czxid) => {
                let session = self.queue.zk.session().id();
                self.directory = czxid.map(|czxid| ItemOrigin { session, czxid });
                self.skipped = SkippedItems::default();
                self.next_failure = 0;
            }
            NameChange::Deleted(item) => {
                self.skipped.remove(&item);
                self.queue.failed_items().remove(&item);
            }
        }
    }

    /// Moves the items that have failed since the last call from the fresh ones to the skipped
    /// ones. Forgets the failures of items that have left the queue.
    fn skip_failed_items(&mut self) {
        let mut failed = self.queue.failed_items();
        let (failures, next_failure) = failed.failures_from(self.next_failure);
        self.next_failure = next_failure;
        for failure in failures {
            count_znode_visit();
            let item = &failure.item;
            let is_current = self
                .directory
                .is_some_and(|directory| !failure.is_older_than(directory));
            if is_current && (self.items.names.remove(item) || self.skipped.remove(item)) {
                self.skipped.insert(failure.item, failure.backoff_end);
            } else {
                failed.remove(item);
            }
        }
    }

    /// Counts the fresh items that are due, up to a backlog.
    fn count_due_items(&self) -> usize {
        self.fresh_due_items().take(BACKLOG_ITEMS).count()
    }

    fn fresh_due_items(&self) -> impl Iterator<Item = &ItemKeyAndName> {
        self.fresh_items()
            .take_while(|(key, _)| self.clock.is_due(key.rank))
    }

    fn fresh_items(&self) -> impl Iterator<Item = &ItemKeyAndName> {
        let unclaimed = self.items.names.difference(&self.claims.names);
        unclaimed.inspect(|_| count_znode_visit())
    }

    /// The time until this consumer may take an item. `None` if only an event can bring one.
    fn time_until_next_item(&self) -> Option<Duration> {
        let fresh = self.fresh_items().next();
        let fresh = fresh.map(|(key, _)| self.clock.time_until_due(key.rank));
        let retry = self.skipped.unclaimed(&self.claims.names).next();
        let retry = retry.map(|(end, _)| *end - now());
        fresh.into_iter().chain(retry).min()
    }

    /// Waits for an event, but at most for `wait`.
    async fn wait_for_change(&mut self, wait: Option<Duration>) -> Result<()> {
        let due = async {
            match wait {
                Some(wait) => sleep(wait.min(CLOCK_CHECK_INTERVAL)).await,
                None => std::future::pending().await,
            }
        };
        let check_at = self.claim_check.plan(&self.claims.names);
        tokio::select! {
            biased;
            () = sleep_until(check_at.unwrap_or_else(now)), if check_at.is_some() => {
                let (zk, directory) = (self.queue.zk.until_answered(), self.queue.claims_path());
                if self.claim_check.has_lasting_claim(&self.claims.names) {
                    Box::pin(self.queue.protect_claims(&zk, &directory)).await?;
                }
                Box::pin(self.claim_check.run(&zk, &directory, &self.claims.names)).await?;
            }
            changed = self.items.wait_for_event() => changed?,
            changed = self.claims.wait_for_event() => changed?,
            due = wait_for_event(due) => if due.is_none() {
                // A changed ACL may have hidden the events.
                self.items.is_outdated = true;
                self.claims.is_outdated = true;
                let zk = self.queue.zk.until_answered();
                let directory = self.queue.claims_path();
                Box::pin(self.queue.protect_claims(&zk, &directory)).await?;
            }
        }
        Ok(())
    }
}
