//! The items that a consumer can take next.
//! Events keep their names current.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use futures::FutureExt;
use rand::seq::IteratorRandom;
use tokio::time::Instant;
use tracing::warn;
use zk_client::{ErrorKind, Handle, WatchEvent, WatchItem, WatchStream};
use zk_proto::path::parent_of;

use super::shard::QueueShard;
use crate::core::arguments::DURATION_MAX;
use crate::core::attempts::{RetryExt, wait_for_event};
use crate::core::clock::{now, to_unix_ms, wall_clock_now};
use crate::error::{Error, Result, is_write_conflict};
use crate::layout::{ItemKey, QueueFormat, Rank};
use crate::simulation::rng;

/// Consumers that compete choose among at most this number of items, or of batches.
const CANDIDATE_ITEMS_MAX: usize = 16;

/// The pause of a failed item grows within these limits.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// How often a consumer that waits for a delayed item reads the time of day, which can jump.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(10);

type ItemKeyAndName = (ItemKey, String);

/// The items of a shard on which its local consumers have failed.
#[derive(Debug, Default)]
pub(super) struct FailedItems {
    /// The end and the length of each item's last pause.
    pauses: BTreeMap<ItemKeyAndName, (Instant, Duration)>,
    /// Whether a fresh item goes next. Otherwise, slow failures could take all of a consumer's
    /// time.
    is_fresh_next: bool,
}

impl QueueShard {
    /// Makes the local consumers skip an item, for twice as long as the last time.
    pub(super) fn pause_item(&self, name: &str) {
        let options = &self.queue.options;
        let Some(key) = options.format.parse(name) else {
            return;
        };
        let (mut failed, item) = (self.failed_items(), (key, name.to_owned()));
        let doubled = failed
            .pauses
            .get(&item)
            .map_or(PAUSE_MIN, |last| last.1 * 2);
        let pause = (options.redelivery_pause).clamp(doubled.min(PAUSE_MAX), DURATION_MAX);
        failed.pauses.insert(item, (now() + pause, pause));
        failed.is_fresh_next = true;
    }

    /// The prefix of the items that come first, unless the consumer has to choose among the items.
    pub(super) fn prefix_for_take(&self) -> Option<String> {
        let options = &self.queue.options;
        let is_in_order = matches!(options.format, QueueFormat::Curator | QueueFormat::Simple)
            && self.failed_items().pauses.is_empty();
        options.format.prefix(Rank::Arrival).filter(|_| is_in_order)
    }

    fn failed_items(&self) -> MutexGuard<'_, FailedItems> {
        (self.failed_items.lock()).unwrap_or_else(PoisonError::into_inner)
    }
}

/// The names of the znodes below one path.
struct WatchedChildren {
    zk: Handle,
    path: String,
    format: QueueFormat,
    events: WatchStream,
    names: BTreeSet<ItemKeyAndName>,
    is_outdated: bool,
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
        })
    }

    /// Returns the names after all events that have already arrived.
    async fn refresh_names(&mut self) -> Result<&BTreeSet<ItemKeyAndName>> {
        loop {
            while let Some(event) = self.events.next().now_or_never() {
                self.on_event(event)?;
            }
            if !self.is_outdated {
                return Ok(&self.names);
            }
            // Events that are older than the list do no harm. All events up to the state of the
            // list follow, so the names end up correct.
            let children = self.zk.children(&*self.path).optional().await?;
            let names = children.into_iter().flat_map(|children| children.names);
            self.names = names
                .filter_map(|name| Some((self.format.parse(&name)?, name)))
                .collect();
            self.is_outdated = false;
        }
    }

    async fn wait_for_event(&mut self) -> Result<()> {
        let event = self.events.next().await;
        self.on_event(event)
    }

    fn on_event(&mut self, event: Option<WatchItem>) -> Result<()> {
        let event = event.ok_or(Error::Stopped)??;
        let path = event.path().filter(|path| parent_of(path) == self.path);
        let name = path.and_then(|path| path.rsplit('/').next());
        let name = name.and_then(|name| Some((self.format.parse(name)?, name.to_owned())));
        match (event, name) {
            (WatchEvent::Gap { .. }, _) => self.is_outdated = true,
            (WatchEvent::Created { .. }, Some(name)) => drop(self.names.insert(name)),
            (WatchEvent::Deleted { .. }, Some(name)) => drop(self.names.remove(&name)),
            _ => {}
        }
        Ok(())
    }
}

/// The items of a queue that no consumer has claimed.
pub(super) struct UnclaimedItems {
    shard: Arc<QueueShard>,
    items: WatchedChildren,
    claims: WatchedChildren,
    /// The number of items among which this consumer chooses. If several consumers all chose the
    /// first item, most of them would fail.
    choice_window: usize,
}

impl UnclaimedItems {
    pub(super) async fn open(shard: &Arc<QueueShard>) -> Result<Self> {
        let (zk, format) = (shard.queue.zk.until_answered(), shard.queue.options.format);
        Ok(Self {
            shard: Arc::clone(shard),
            items: WatchedChildren::start_watching(&zk, &shard.items_path(), format).await?,
            claims: WatchedChildren::start_watching(&zk, &shard.claims_path(), format).await?,
            choice_window: 1,
        })
    }

    /// Returns the names of at most `count` neighboring items that are due, or `None` if no item is
    /// due.
    ///
    /// # Cancel safety
    /// Yes.
    pub(super) async fn choose_due_items(&mut self, count: usize) -> Result<Option<Vec<String>>> {
        let claimed = self.claims.refresh_names().await?;
        let items = self.items.refresh_names().await?;
        let (mut failed, now_ms) = (self.shard.failed_items(), to_unix_ms(wall_clock_now()));
        let FailedItems {
            pauses,
            is_fresh_next,
        } = &mut *failed;
        pauses.retain(|item, _| items.contains(item));
        let is_fresh = |item: &&_| !claimed.contains(*item) && !pauses.contains_key(*item);
        let fresh = items.iter().filter(is_fresh);
        let due = fresh.take_while(|(key, _)| time_until_due(*key, now_ms).is_zero());
        let mut due = due.peekable();
        let (fresh, is_fresh_next) = (due.peek(), std::mem::take(is_fresh_next));
        let retries = pauses.iter().filter(|(item, _)| {
            !claimed.contains(item) && fresh.is_none_or(|fresh| !is_fresh_next && item < fresh)
        });
        // A failed item comes alone, so that it cannot make another batch fail.
        if let Some(((_, name), (end, _))) = retries.min_by_key(|(_, (end, _))| end)
            && *end <= now()
        {
            return Ok(Some(vec![name.clone()]));
        }
        let first = due.peek().map(|(key, _)| key.rank);
        let urgent = due.take_while(|(key, _)| match key.rank {
            Rank::Priority(_) => Some(key.rank) == first,
            Rank::Arrival | Rank::At(_) => true,
        });
        let names = urgent
            .take(self.choice_window * count)
            .map(|(_, name)| name);
        let names = names.collect::<Vec<_>>();
        let chosen = names.chunks(count).choose(&mut rng());
        Ok(chosen.map(|names| names.iter().copied().cloned().collect()))
    }

    /// Waits until an item is due, and then acts as [`choose_due_items`](Self::choose_due_items).
    ///
    /// # Cancel safety
    /// Yes.
    pub(super) async fn next_due_items(&mut self, count: usize) -> Result<Vec<String>> {
        loop {
            if let Some(names) = self.choose_due_items(count).await? {
                return Ok(names);
            }
            let wait = self.time_until_next_item();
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
                    (self.items.is_outdated, self.claims.is_outdated) = (true, true);
                }
            }
        }
    }

    fn time_until_next_item(&self) -> Option<Duration> {
        let (failed, mut wait) = (self.shard.failed_items(), None::<Duration>);
        for item in self.items.names.difference(&self.claims.names) {
            let pause = failed.pauses.get(item).map(|(end, _)| *end - now());
            let own = pause.unwrap_or_else(|| time_until_due(item.0, to_unix_ms(wall_clock_now())));
            wait = Some(wait.map_or(own, |wait| wait.min(own)));
            if pause.is_none() {
                break;
            }
        }
        wait
    }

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
        let (item, path) = ((key, name.to_owned()), self.shard.item_path(name));
        match error.kind() {
            ErrorKind::NoNode if error.path() == Some(&path) => {
                self.items.names.remove(&item);
            }
            // ACLs and older servers can hide a claim and its deletion from the watch.
            ErrorKind::NodeExists if self.claims.refresh_names().await?.contains(&item) => {}
            ErrorKind::SessionEnded(_) => {}
            _ if is_write_conflict(error) => self.shard.pause_item(name),
            _ => {
                warn!(path, %error, "cannot take the item; trying again after a pause");
                self.shard.pause_item(name);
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
