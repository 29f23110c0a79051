//! The items that a consumer can take next.
//!
//! The consumer lists the items and the claims once, and then follows their events. A list for
//! each item would make the work grow with the square of the queue's length.
//!
//! The consumer prefers the first item without a claim, with two exceptions. After lost races, it
//! chooses at random among the first few items. And it skips an item on which it has failed for a
//! growing pause, in which other items and other consumers go first. A *fresh* item is one on
//! which it has not failed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use futures::FutureExt;
use rand::seq::IteratorRandom;
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, timeout};
use tracing::warn;
use zk_client::{ErrorKind, Handle, WatchEvent, WatchItem, WatchStream};
use zk_proto::path::parent_of;

use super::state::QueueState;
use crate::error::{Error, Result, is_write_conflict};
use crate::layout::{ItemKey, QueueFormat, Rank};
use crate::simulation::rng;
use crate::support::arguments::DURATION_MAX;
use crate::support::attempts::{RetryExt, wait_for_event};
use crate::support::clock::{now, to_unix_ms, wall_clock_now};

/// Consumers that compete choose among at most this number of items, or of batches.
const CANDIDATE_ITEMS_MAX: usize = 16;

/// The pause of a failed item grows within these limits.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// How often a consumer that waits for a delayed item reads the time of day, which can jump.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The parts of [`UnclaimedItems::head_start`].
const HEAD_START_MIN: Duration = Duration::from_millis(10);
const HEAD_START_PER_NAME: Duration = Duration::from_micros(5);

/// Sorts in the order of the queue.
type ItemKeyAndName = (ItemKey, String);

/// The items of a queue on which its local consumers have failed.
#[derive(Debug, Default)]
pub(super) struct FailedItems {
    /// The last pause of each item.
    pauses: BTreeMap<ItemKeyAndName, Pause>,
    /// Whether a fresh item goes next. Otherwise, slow failures could take all of a consumer's
    /// time.
    is_fresh_next: bool,
}

#[derive(Debug)]
struct Pause {
    length: Duration,
    end: Instant,
}

impl FailedItems {
    /// Returns a failed item whose pause is over, unless the first fresh item goes before it.
    fn choose_retry(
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
}

impl QueueState {
    /// Makes the local consumers skip an item, for twice as long as the last time.
    pub(super) fn pause_item(&self, name: &str) {
        let options = &self.options;
        let Some(key) = options.format.parse(name) else {
            return;
        };
        let item = (key, name.to_owned());

        let mut failed = self.failed_items();
        let length_min = match failed.pauses.get(&item) {
            Some(last) => PAUSE_MAX.min(last.length * 2),
            None => PAUSE_MIN,
        };
        let length = options.redelivery_pause.clamp(length_min, DURATION_MAX);
        let end = now() + length;
        failed.pauses.insert(item, Pause { length, end });
        failed.is_fresh_next = true;
    }

    /// The prefix of the items that come first, unless the consumer has to choose among the items.
    pub(super) fn prefix_for_take(&self) -> Option<String> {
        let options = &self.options;
        let is_in_order = matches!(options.format, QueueFormat::Curator | QueueFormat::Simple)
            && self.failed_items().pauses.is_empty();
        options.format.prefix(Rank::Arrival).filter(|_| is_in_order)
    }

    fn failed_items(&self) -> MutexGuard<'_, FailedItems> {
        self.failed_items
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

/// The names of the znodes below one path.
struct WatchedChildren {
    zk: Handle,
    path: String,
    format: QueueFormat,
    events: WatchStream,
    names: BTreeSet<ItemKeyAndName>,
    /// Whether events may be missing, so that the names need a new list.
    is_outdated: bool,
    /// Why the events have ended. The stream reports that only once.
    end: Error,
}

impl WatchedChildren {
    async fn start_watching(zk: &Handle, path: &str, format: QueueFormat) -> Result<Self> {
        Ok(Self {
            events: zk.watch(path).recursive().await?,
            zk: zk.clone(),
            path: path.to_owned(),
            format,
            names: BTreeSet::new(),
            is_outdated: true,
            end: Error::Stopped,
        })
    }

    /// Returns the names after all events that have already arrived.
    async fn refresh_names(&mut self) -> Result<&BTreeSet<ItemKeyAndName>> {
        loop {
            self.apply_events()?;
            if !self.is_outdated {
                return Ok(&self.names);
            }
            // Events that are older than the list do no harm. All events up to the state of the
            // list follow, so the names end up correct.
            let children = self.zk.children(&*self.path).optional().await?;
            let listed = children.map_or_else(Vec::new, |children| children.names);
            self.names.clear();
            for name in listed {
                if let Some(key) = self.format.parse(&name) {
                    self.names.insert((key, name));
                }
                consume_budget().await;
            }
            self.is_outdated = false;
        }
    }

    fn apply_events(&mut self) -> Result<()> {
        while let Some(event) = self.events.next().now_or_never() {
            self.on_event(event)?;
        }
        Ok(())
    }

    async fn wait_for_event(&mut self) -> Result<()> {
        let event = self.events.next().await;
        self.on_event(event)
    }

    fn on_event(&mut self, event: Option<WatchItem>) -> Result<()> {
        if let Some(Err(end)) = event {
            self.end = end.into();
        }
        let Some(Ok(event)) = event else {
            return Err(self.end.clone());
        };
        let child = event.path().and_then(|path| self.parse_child(path));
        match (event, child) {
            (WatchEvent::Gap { .. }, _) => self.is_outdated = true,
            (WatchEvent::Created { .. }, Some(child)) => {
                self.names.insert(child);
            }
            (WatchEvent::Deleted { .. }, Some(child)) => {
                self.names.remove(&child);
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns `None` unless the path is that of a direct child with the name of an item.
    fn parse_child(&self, path: &str) -> Option<ItemKeyAndName> {
        if parent_of(path) != self.path {
            return None;
        }
        let (_, name) = path.rsplit_once('/')?;
        Some((self.format.parse(name)?, name.to_owned()))
    }
}

/// The items of a queue that no consumer has claimed.
pub(super) struct UnclaimedItems {
    queue: Arc<QueueState>,
    items: WatchedChildren,
    claims: WatchedChildren,
    /// The number of items among which this consumer chooses. If several consumers all chose the
    /// first item, most of them would fail.
    choice_window: usize,
    /// Since when some item has been due without interruption.
    due_since: Option<Instant>,
}

impl UnclaimedItems {
    pub(super) async fn open(queue: &Arc<QueueState>) -> Result<Self> {
        let zk = queue.zk.until_answered();
        let format = queue.options.format;
        let mut items = Self {
            queue: Arc::clone(queue),
            items: WatchedChildren::start_watching(&zk, &queue.items_path(), format).await?,
            claims: WatchedChildren::start_watching(&zk, &queue.claims_path(), format).await?,
            choice_window: 1,
            due_since: None,
        };
        items.refresh().await?;
        Ok(items)
    }

    /// Returns the names of at most `count` neighboring items that are due, or `None` if no item is
    /// due.
    ///
    /// # Cancel safety
    /// Yes.
    pub(super) async fn choose_due_items(&mut self, count: usize) -> Result<Option<Vec<String>>> {
        self.refresh().await?;
        let claimed = &self.claims.names;
        let items = &self.items.names;
        let mut failed = self.queue.failed_items();

        let now_ms = to_unix_ms(wall_clock_now());
        let mut fresh: Vec<_> = items
            .iter()
            .filter(|item| !claimed.contains(item) && !failed.pauses.contains_key(item))
            .take_while(|(key, _)| time_until_due(*key, now_ms).is_zero())
            .take(self.choice_window * count)
            .collect();
        let first_fresh = fresh.first().copied();

        // A failed item comes alone, so that it cannot make another batch fail.
        let retry = failed.choose_retry(claimed, first_fresh);
        if let Some(name) = retry {
            return Ok(Some(vec![name]));
        }

        // The random choice must not prefer a less urgent priority.
        let first_rank = first_fresh.map(|(key, _)| key.rank);
        let first_less_urgent = fresh.iter().position(|(key, _)| {
            matches!(key.rank, Rank::Priority(_)) && Some(key.rank) != first_rank
        });
        fresh.truncate(first_less_urgent.unwrap_or(fresh.len()));

        let Some(batch) = fresh.chunks(count).choose(&mut rng()) else {
            return Ok(None);
        };
        Ok(Some(batch.iter().map(|(_, name)| name.clone()).collect()))
    }

    /// The number of names that another list would have.
    pub(super) fn name_count(&self) -> usize {
        self.items.names.len()
    }

    /// Counts the claims after the events that have already arrived. This sends no request.
    pub(super) fn count_claims(&mut self) -> usize {
        // The next wait finds the watch ended too.
        let _ended = self.claims.apply_events();
        self.claims.names.len()
    }

    /// How long the line leaves an item to the consumers outside it. When a consumer leaves the
    /// line, another one lists the items. So the time grows with the cost of that list.
    pub(super) fn head_start(&self) -> Duration {
        let names = u32::try_from(self.name_count()).unwrap_or(u32::MAX);
        let head_start = HEAD_START_MIN + HEAD_START_PER_NAME * names;
        head_start.min(self.queue.options.line_wait_max / 8)
    }

    /// Waits until an item is due. Returns for how long items have been due.
    ///
    /// # Cancel safety
    /// Yes.
    pub(super) async fn wait_until_due(&mut self) -> Result<Duration> {
        loop {
            self.refresh().await?;
            if let Some(due_since) = self.due_since {
                return Ok(now() - due_since);
            }
            self.wait_for_change(self.time_until_next_item()).await?;
        }
    }

    /// Leaves the items to other consumers for `time`, and counts those that are still due. Returns
    /// zero as soon as no item is due.
    ///
    /// # Cancel safety
    /// Yes.
    pub(super) async fn count_due_after(&mut self, time: Duration) -> Result<usize> {
        let waited = timeout(time, self.wait_until_none_due()).await;
        if let Ok(result) = waited {
            return result.map(|()| 0);
        }
        // The write of another consumer may still wait for a slow disk.
        self.items.zk.sync(&self.items.path).await?;
        self.refresh().await?;

        let now_ms = to_unix_ms(wall_clock_now());
        let pauses = &self.queue.failed_items().pauses;
        let unclaimed = self.items.names.difference(&self.claims.names);
        let due = unclaimed
            .filter(|item| pauses.get(item).is_none_or(|pause| pause.end <= now()))
            .take_while(|item| {
                pauses.contains_key(item) || time_until_due(item.0, now_ms).is_zero()
            });
        Ok(due.count())
    }

    async fn wait_until_none_due(&mut self) -> Result<()> {
        loop {
            self.refresh().await?;
            if self.due_since.is_none() {
                return Ok(());
            }
            self.wait_for_change(None).await?;
        }
    }

    /// Applies all events that have already arrived.
    async fn refresh(&mut self) -> Result<()> {
        self.claims.refresh_names().await?;
        let items = self.items.refresh_names().await?;
        self.queue
            .failed_items()
            .pauses
            .retain(|item, _| items.contains(item));
        if self.time_until_next_item() == Some(Duration::ZERO) {
            self.due_since.get_or_insert_with(now);
        } else {
            self.due_since = None;
        }
        Ok(())
    }

    /// Waits for an event, but at most for `wait`.
    async fn wait_for_change(&mut self, wait: Option<Duration>) -> Result<()> {
        let due = async {
            match wait {
                Some(wait) => tokio::time::sleep(wait.min(CLOCK_CHECK_INTERVAL)).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            changed = self.items.wait_for_event() => changed?,
            changed = self.claims.wait_for_event() => changed?,
            due = wait_for_event(due) => if due.is_none() {
                // A changed ACL may have hidden the events.
                self.items.is_outdated = true;
                self.claims.is_outdated = true;
            }
        }
        Ok(())
    }

    /// The time until a pause ends or the first fresh item is due. `None` if no item is unclaimed.
    fn time_until_next_item(&self) -> Option<Duration> {
        let failed = self.queue.failed_items();
        let mut waits = Vec::new();
        for item in self.items.names.difference(&self.claims.names) {
            let Some(pause) = failed.pauses.get(item) else {
                let (key, _) = item;
                waits.push(time_until_due(*key, to_unix_ms(wall_clock_now())));
                break;
            };
            waits.push(pause.end - now());
        }
        waits.into_iter().min()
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
        let Some(key) = self.items.format.parse(name) else {
            return Ok(());
        };
        let item = (key, name.to_owned());
        let path = self.queue.item_path(name);

        match error.kind() {
            ErrorKind::NoNode if error.path() == Some(&path) => {
                self.items.names.remove(&item);
            }
            ErrorKind::NodeExists => {
                // An ACL can hide a claim and its deletion from the watch.
                let claimed = self.claims.refresh_names().await?;
                if !claimed.contains(&item) {
                    self.queue.pause_item(name);
                }
            }
            ErrorKind::SessionEnded(_) => {}
            _ if is_write_conflict(error) => self.queue.pause_item(name),
            _ => {
                warn!(path, %error, "cannot take the item; trying again after a pause");
                self.queue.pause_item(name);
            }
        }
        Ok(())
    }
}

/// The time until an item is due.
fn time_until_due(key: ItemKey, now_ms: u64) -> Duration {
    match key.rank {
        Rank::At(ms) => Duration::from_millis(ms.saturating_sub(now_ms)),
        Rank::Arrival | Rank::Priority(_) => Duration::ZERO,
    }
}
