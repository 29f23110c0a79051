//! How a consumer finds its next items (ADR 32).
//!
//! ```text
//!          ┌──────────┐  the server finds no item, or cannot choose  ┌──────────┐
//!  start ─►│ Draining │─────────────────────────────────────────────►│ Watching │
//!          │          │◄─────────────────────────────────────────────│          │
//!          └──────────┘       the server can choose from a backlog   └──────────┘
//! ```
//!
//! A *draining* consumer lets `zk-server` choose the oldest items, and watches nothing. A
//! *watching* consumer follows the queue in [`UnclaimedItems`], and waits there for an item.

use std::sync::Arc;

use futures::{Stream, StreamExt, stream};
use zk_client::{ErrorKind, Outcome};
use zk_proto::OpCode;

use super::claim_delay::ClaimDelay;
use super::state::QueueState;
use super::unclaimed_items::UnclaimedItems;
use crate::error::{Error, Result, is_write_conflict};
use crate::layout::{QueueFormat, Rank};
use crate::support::arguments::invalid_argument;
use crate::support::attempts::TaskBackoff;

/// The most items that a consumer takes at once.
const BATCH_ITEMS_MAX: usize = 1000;

/// One of the two ways to get items: a consumer claims them, or it removes them.
pub(crate) trait ItemSource: Send + Sync {
    type Item: Send;

    /// Whether the server may choose the items.
    fn may_take(&self) -> bool;

    /// Prepares the directories, before the consumer watches them.
    fn prepare(&self) -> impl Future<Output = Result<()>> + Send;

    /// Returns items that an earlier stream has removed, and could not put back.
    fn take_kept_items(&self) -> impl Future<Output = Result<Vec<Self::Item>>> + Send {
        async { Ok(Vec::new()) }
    }

    /// Waits until there is such an item.
    fn wait_for_kept_item(&self) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }

    /// Makes one attempt to get the items.
    fn fetch(
        &self,
        choice: ItemChoice,
    ) -> impl Future<Output = Result<FetchedItems<Self::Item>>> + Send;
}

/// The items for the next attempt of a consumer.
pub(crate) enum ItemChoice {
    /// The server chooses at most `count` items among the names with this prefix.
    Take { prefix: String, count: usize },
    /// The consumer's own choice.
    Names(Vec<String>),
}

/// The result of one attempt.
pub(crate) struct FetchedItems<I> {
    pub(super) items: Vec<I>,
    /// The names of the items that the consumer did not get, with the reasons.
    pub(super) errors: Vec<(String, zk_client::Error)>,
    /// Whether an item has disappeared after the consumer had read it.
    pub(super) is_item_gone: bool,
}

impl<I> FetchedItems<I> {
    pub(super) const fn new(items: Vec<I>) -> Self {
        Self {
            items,
            errors: Vec::new(),
            is_item_gone: false,
        }
    }

    pub(super) fn filter_map<J>(self, convert: impl Fn(I) -> Option<J>) -> FetchedItems<J> {
        FetchedItems {
            items: self.items.into_iter().filter_map(convert).collect(),
            errors: self.errors,
            is_item_gone: self.is_item_gone,
        }
    }
}

/// Returns batches of at most `count` items. The stream backs off after an error, and ends if no
/// retry can succeed.
pub(super) fn consume<S: ItemSource>(
    queue: &Arc<QueueState>,
    source: S,
    count: usize,
) -> impl Stream<Item = Result<Vec<S::Item>>> + use<S> {
    let consumer = Consumer::new(queue, source);
    stream::unfold(
        (consumer, None),
        move |(mut consumer, last_error)| async move {
            if let Some(error) = last_error {
                // The application has received the error that ends the stream.
                consumer.back_off_after(error).await.ok()?;
            }
            let batch = consumer.next_batch(count).await;
            let error = batch.as_ref().err().cloned();
            Some((batch, (consumer, error)))
        },
    )
    .fuse()
}

/// Finds the items for one stream, or for one worker of a job queue.
pub(crate) struct Consumer<S> {
    queue: Arc<QueueState>,
    source: S,
    backoff: TaskBackoff,
    delay: ClaimDelay,
    /// `None` while the consumer is draining.
    watched_items: Option<UnclaimedItems>,
}

impl<S: ItemSource> Consumer<S> {
    pub(crate) fn new(queue: &Arc<QueueState>, source: S) -> Self {
        Self {
            queue: Arc::clone(queue),
            source,
            backoff: TaskBackoff::new(&queue.zk, &queue.path),
            delay: ClaimDelay::default(),
            watched_items: None,
        }
    }

    /// Waits after an error of [`next_batch`](Self::next_batch). Fails if no attempt can succeed.
    pub(crate) async fn back_off_after(&mut self, error: Error) -> Result<()> {
        if needs_backoff(&error) {
            self.backoff.wait_after(error).await?;
        }
        Ok(())
    }

    /// Retries until it gets items, or an error that the application must see.
    pub(crate) async fn next_batch(&mut self, count: usize) -> Result<Vec<S::Item>> {
        self.retry_next_batch(count, |_| true).await
    }

    /// Like [`next_batch`](Self::next_batch), but returns no items once the consumer has stopped
    /// [draining](Self::is_draining).
    pub(crate) async fn next_batch_of_backlog(&mut self, count: usize) -> Result<Vec<S::Item>> {
        self.retry_next_batch(count, Self::is_draining).await
    }

    /// Whether the server chooses the items from a backlog.
    pub(crate) const fn is_draining(&self) -> bool {
        self.watched_items.is_none()
    }

    async fn retry_next_batch(
        &mut self,
        count: usize,
        may_continue: fn(&Self) -> bool,
    ) -> Result<Vec<S::Item>> {
        self.queue.options.check(&self.queue.path)?;
        if count == 0 {
            return Err(invalid_argument("count", count, "more than zero"));
        }

        let mut count = count.min(BATCH_ITEMS_MAX);
        loop {
            let batch = self.try_next_batch(count).await;
            if batch.is_err() {
                self.watched_items = None;
            }
            match batch {
                Ok(batch) if batch.is_empty() && may_continue(self) => {}
                // The quota may have room for a single claim, although it has refused the batch.
                Err(error) if count > 1 && error.kind() == Some(&ErrorKind::QuotaExceeded) => {
                    count = 1;
                }
                Err(error) if is_harmless(&error) => self.backoff.wait_after(error).await?,
                result => return result,
            }
        }
    }

    /// The result is empty if other consumers were faster.
    async fn try_next_batch(&mut self, count: usize) -> Result<Vec<S::Item>> {
        self.source.prepare().await?;
        let kept = self.source.take_kept_items().await?;
        if !kept.is_empty() {
            return Ok(kept);
        }
        let Some(items) = &mut self.watched_items else {
            let batch = self.choose_and_fetch(count, true).await?;
            if !batch.is_empty() {
                self.delay.on_item_drained();
            }
            return Ok(batch);
        };
        tokio::select! {
            biased;
            () = self.source.wait_for_kept_item() => return Ok(Vec::new()),
            found = items.wait_for_item(&mut self.delay) => found?,
        }
        // The server knows only the order of arrival.
        let may_take = items.is_next_item_plain();
        let batch = self.choose_and_fetch(count, may_take).await?;
        if batch.is_empty() {
            self.delay.on_item_missed();
        } else {
            self.delay.on_item_won();
        }
        Ok(batch)
    }

    /// Lets the server choose the items if it `may_take` them, and otherwise chooses them here.
    async fn choose_and_fetch(&mut self, count: usize, may_take: bool) -> Result<Vec<S::Item>> {
        if may_take && let Some(prefix) = self.prefix_for_take() {
            let batch = self.fetch(ItemChoice::Take { prefix, count }).await?;
            if !batch.is_empty() {
                // With a backlog, each consumer would receive the events of all others for nothing.
                self.watched_items.take_if(|items| items.has_backlog());
                return Ok(batch);
            }
        }

        let Some(items) = &mut self.watched_items else {
            self.watch().await?;
            return Ok(Vec::new());
        };
        let names = items.choose_due_items(count).await?;
        if names.is_empty() {
            return Ok(Vec::new());
        }
        self.fetch(ItemChoice::Names(self.queue.limit_batch(names)))
            .await
    }

    /// Makes an attempt, and learns from the items that it did not get.
    async fn fetch(&mut self, choice: ItemChoice) -> Result<Vec<S::Item>> {
        let is_own_choice = matches!(choice, ItemChoice::Names(_));
        let fetched = self.source.fetch(choice).await?;
        if is_own_choice {
            let has_conflict = fetched
                .errors
                .iter()
                .any(|(_, error)| is_write_conflict(error));
            let has_lost_race = fetched.is_item_gone || has_conflict;
            self.watch().await?.adjust_choice_window(has_lost_race);
        }
        for (name, error) in &fetched.errors {
            self.watch().await?.on_item_error(name, error).await?;
        }
        Ok(fetched.items)
    }

    /// Begins to watch, unless the consumer already does.
    async fn watch(&mut self) -> Result<&mut UnclaimedItems> {
        let items = match self.watched_items.take() {
            Some(items) => items,
            None => UnclaimedItems::open(&self.queue).await?,
        };
        Ok(self.watched_items.insert(items))
    }

    /// The prefix of the items that come first, unless the consumer has to choose among the items.
    fn prefix_for_take(&self) -> Option<String> {
        let format = self.queue.options.format;
        let is_in_order = matches!(format, QueueFormat::Curator | QueueFormat::Simple)
            && self.queue.failed_items().is_empty();
        let prefix = format.prefix(Rank::Arrival);
        prefix.filter(|_| is_in_order && self.source.may_take())
    }
}

/// Whether the stream may try again without reporting the error. The application must see the
/// error of a transaction that may have removed items.
fn is_harmless(error: &Error) -> bool {
    let Error::Client(cause) = error else {
        return false;
    };
    let is_temporary = error.is_transient() || error.session_end().is_some();
    let may_have_removed = cause.op() == OpCode::MULTI && cause.outcome() != Outcome::NotApplied;
    is_temporary && !may_have_removed
}

/// Whether the consumer backs off after this error. A removal without an idempotency key fails
/// after a single lost reply. The backoff would mistake that for a request that keeps breaking the
/// connection, and would stop the consumer for a minute.
fn needs_backoff(error: &Error) -> bool {
    !matches!(error, Error::Client(cause)
        if cause.op() == OpCode::MULTI && cause.kind() == ErrorKind::ConnectionLoss)
}
