//! How a consumer finds its next items among the shards of a queue.
//!
//! Each watching consumer receives two events for each item. So a consumer watches as little as it
//! can without missing an item:
//!
//! | The consumer | watches |
//! |---|---|
//! | is idle | all shards |
//! | is busy, and chooses its items | only its current shard |
//! | is busy, and lets the server choose (a *take*) | nothing |
//! | has lost the race for the last item | nothing until it is first in a line |
//!
//! A busy consumer moves on to the next shard from time to time, so that no shard is neglected.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, select_all, try_join_all};
use futures::{Stream, StreamExt, stream};
use rand::RngExt;
use tokio::sync::oneshot;
use tokio::task::JoinError;
use tokio_util::task::AbortOnDropHandle;
use zk_client::{ErrorKind, Outcome};
use zk_proto::OpCode;

use super::item_node::ItemDecoder;
use super::shard::{QueueShard, Shards};
use super::unclaimed_items::UnclaimedItems;
use crate::core::arguments::invalid_argument;
use crate::core::attempts::{RetryExt, TaskBackoff};
use crate::error::{Error, Result, is_write_conflict};
use crate::layout::Rank;
use crate::simulation::rng;

/// The most items that a consumer takes at once.
const BATCH_ITEMS_MAX: usize = 1000;

/// After this number of items without a wait, a consumer stops watching the other shards.
const ITEMS_BEFORE_UNWATCH: usize = 100;

/// After this number of items without a wait, a consumer switches to the next shard.
const ITEMS_BEFORE_ROTATION: usize = 200;

/// How long the first consumer of the line stays first after it has seen an item. If nobody
/// polls this consumer, the next one gets the item after this time.
const TAKE_ATTEMPT_TIME_MAX: Duration = Duration::from_millis(100);

/// One attempt to take a batch of at most this size. The result can be empty.
type TakeAttempt<T, B> =
    for<'a> fn(&'a mut ShardCursor, ItemDecoder<T>, usize) -> BoxFuture<'a, Result<Vec<B>>>;

/// The items for the next attempt of a consumer.
pub(super) struct ItemChoice {
    /// The prefix of the names, if the server may choose among the items.
    pub(super) prefix_for_take: Option<String>,
    /// The consumer's own choice. It is empty if the consumer has not listed the items.
    pub(super) names: Vec<String>,
}

/// The shard from which one consumer takes items, and the shards that follow.
pub(super) struct ShardCursor {
    all: Shards,
    current: WatchedShard,
    others: VecDeque<WatchedShard>,
    /// The number of items that the current shard had ready without a wait.
    consecutive_items: usize,
    /// Whether the server may choose the items.
    may_take: bool,
    /// Whether the last attempt got items without their names.
    is_taking: bool,
    /// The number of shards at which to look for items before the consumer begins to watch.
    looks_left: usize,
    /// Whether another consumer was faster in the last attempt.
    has_lost_race: bool,
    /// The task that holds this consumer's position in the line.
    waiting_line_task: Option<AbortOnDropHandle<()>>,
}

struct WatchedShard {
    shard: Arc<QueueShard>,
    /// `None` while the shard is not watched.
    items: Option<UnclaimedItems>,
}

impl ShardCursor {
    /// Begins with a random shard.
    pub(super) fn new(all: &Shards, may_take: bool) -> Self {
        let shard = |shard: &Arc<QueueShard>| WatchedShard {
            shard: Arc::clone(shard),
            items: None,
        };
        let mut cursor = Self {
            all: all.clone(),
            current: shard(&all.own),
            others: all.others.iter().map(shard).collect(),
            consecutive_items: 0,
            may_take,
            is_taking: false,
            looks_left: all.others.len() + 1,
            has_lost_race: false,
            waiting_line_task: None,
        };
        for _ in 0..rng().random_range(0..=all.others.len()) {
            cursor.rotate_to_next_shard();
        }
        cursor
    }

    /// Repeats `take`, after an error with a pause. The stream ends when no attempt can succeed.
    pub(super) fn into_stream<T: 'static, B>(
        self,
        decode: ItemDecoder<T>,
        count: usize,
        take: TakeAttempt<T, B>,
    ) -> impl Stream<Item = Result<Vec<B>>> {
        let queue = &self.all.own.queue;
        let backoff = TaskBackoff::new(&queue.zk, &queue.path);
        stream::unfold((self, decode, backoff, None), move |state| async move {
            let (mut cursor, decode, mut backoff, last_error) = state;
            if let Some(error) = last_error.filter(needs_pause) {
                // The application has received the error that ends the stream.
                backoff.pause(error).await.ok()?;
            }
            let batch = cursor.next_batch(&decode, count, take, &mut backoff).await;
            let error = batch.as_ref().err().cloned();
            Some((batch, (cursor, decode, backoff, error)))
        })
        .fuse()
    }

    /// Repeats `take` until it returns items, or an error that the application must see.
    async fn next_batch<T, B>(
        &mut self,
        decode: &ItemDecoder<T>,
        count: usize,
        take: TakeAttempt<T, B>,
        backoff: &mut TaskBackoff,
    ) -> Result<Vec<B>> {
        let queue = &self.all.own.queue;
        queue.options.check(&queue.path)?;
        if count == 0 {
            return Err(invalid_argument("count", count, "more than zero"));
        }

        let mut count = count.min(BATCH_ITEMS_MAX);
        loop {
            match take(self, Arc::clone(decode), count).await {
                Ok(batch) if batch.is_empty() => {}
                // The claims of a batch compete for the room that may suffice for one of them.
                Err(error) if count > 1 && error.kind() == Some(&ErrorKind::QuotaExceeded) => {
                    count = 1;
                }
                Err(error) if is_harmless(&error) => backoff.pause(error).await?,
                result => return result,
            }
        }
    }

    /// Waits until the current shard probably has items.
    pub(super) async fn wait_for_items(&mut self, count: usize) -> Result<ItemChoice> {
        let has_unlisted_items = self.find_unlisted_items().await?;
        let names = if has_unlisted_items {
            Vec::new()
        } else {
            self.next_due_items(count).await?
        };

        // The server knows only the order of arrival.
        let format = self.current_shard().queue.options.format;
        let mut keys = names.iter().filter_map(|name| format.parse(name));
        let has_ranks = keys.any(|key| key.rank != Rank::Arrival);
        let prefix_for_take = self.prefix_for_take().filter(|_| !has_ranks);
        Ok(ItemChoice {
            prefix_for_take,
            names,
        })
    }

    /// Moves to a shard that probably has an item for a take, and returns whether there is one.
    /// This lists nothing.
    async fn find_unlisted_items(&mut self) -> Result<bool> {
        if self.current.items.is_some() || self.prefix_for_take().is_none() {
            return Ok(false);
        }
        if self.is_taking {
            self.is_taking = false;
            return Ok(true);
        }

        while self.looks_left > 0 {
            self.looks_left -= 1;
            let shard = self.current_shard();
            let zk = shard.queue.zk.until_answered();
            let stat = zk.exists(shard.items_path()).await?;
            if stat.is_some_and(|stat| stat.num_children > 0) {
                return Ok(true);
            }
            self.rotate_to_next_shard();
        }
        Ok(false)
    }

    /// Records that the server has chosen items for this consumer.
    pub(super) fn on_taken(&mut self, count: usize) {
        self.has_lost_race = false;
        self.waiting_line_task = None;
        if self.current.items.is_none() {
            self.consecutive_items += count;
        } else if self.consecutive_items < ITEMS_BEFORE_UNWATCH {
            // The queue may be empty again soon, and a new watch would cost a list.
            return;
        }

        self.unwatch_all_shards();
        self.is_taking = true;
        self.looks_left = self.others.len() + 1;
        if self.consecutive_items >= ITEMS_BEFORE_ROTATION {
            self.rotate_to_next_shard();
        }
    }

    fn prefix_for_take(&self) -> Option<String> {
        self.current_shard()
            .prefix_for_take()
            .filter(|_| self.may_take)
    }

    fn unwatch_all_shards(&mut self) {
        self.current.items = None;
        self.unwatch_other_shards();
    }

    fn unwatch_other_shards(&mut self) {
        for other in &mut self.others {
            other.items = None;
        }
    }

    /// Waits for items that are due and returns at most `count` names. Their shard becomes the
    /// current shard.
    async fn next_due_items(&mut self, count: usize) -> Result<Vec<String>> {
        if self.consecutive_items >= ITEMS_BEFORE_ROTATION {
            self.rotate_to_next_shard();
        }

        let items = self.current.items().await?;
        let due_names = items.choose_due_items(count).await?;
        if let Some(names) = due_names {
            let names = self.current_shard().limit_batch(names);
            self.consecutive_items += names.len();
            if self.consecutive_items >= ITEMS_BEFORE_UNWATCH {
                self.unwatch_other_shards();
            }
            return Ok(names);
        }

        self.consecutive_items = 0;
        if self.has_lost_race {
            self.wait_in_line().await?;
        }
        let names = self.watch_all_shards(count).await?;
        Ok(self.current_shard().limit_batch(names))
    }

    /// Records the items that this consumer chose but did not get, and leaves the line.
    /// `is_item_gone` means that an item has disappeared after the consumer had read it.
    pub(super) async fn on_named_attempt(
        &mut self,
        errors: &[(String, zk_client::Error)],
        is_item_gone: bool,
    ) -> Result<()> {
        let has_conflict = errors.iter().any(|(_, error)| is_write_conflict(error));
        self.has_lost_race = is_item_gone || has_conflict;
        self.waiting_line_task = None;

        let items = self.current.items().await?;
        items.adjust_choice_window(self.has_lost_race);
        for (name, error) in errors {
            items.on_item_error(name, error).await?;
        }
        Ok(())
    }

    /// Waits in the line, and then until an item is due. A task does this, because a consumer that
    /// nobody polls would otherwise delay the others.
    async fn wait_in_line(&mut self) -> Result<()> {
        self.unwatch_all_shards();
        let mut cursor = Self::new(&self.all, self.may_take);
        let (sender, receiver) = oneshot::channel();
        let waiting_line_task = AbortOnDropHandle::new(tokio::spawn(async move {
            let _first_position = cursor.all.own.queue.wait_in_line("idle").await;
            let due = cursor.watch_all_shards(1).await;
            let sent = sender.send(due.map(|_| cursor));
            if sent.is_ok() {
                tokio::time::sleep(TAKE_ATTEMPT_TIME_MAX).await;
            }
        }));

        // The consumer continues with the watches of the task.
        *self = receiver.await.map_err(|_| Error::Stopped)??;
        self.waiting_line_task = Some(waiting_line_task);
        Ok(())
    }

    /// Waits until any shard has an item that is due.
    async fn watch_all_shards(&mut self, count: usize) -> Result<Vec<String>> {
        // Open the other shards before the wait. Otherwise each arriving item would interrupt this
        // work.
        try_join_all(self.others.iter_mut().map(WatchedShard::items)).await?;
        let shards = std::iter::once(&mut self.current).chain(&mut self.others);
        let waits = shards.map(|shard| Box::pin(shard.next_due_items(count)));
        let (names, index, _) = select_all(waits).await;

        let other = index
            .checked_sub(1)
            .and_then(|index| self.others.get_mut(index));
        if let Some(other) = other {
            std::mem::swap(&mut self.current, other);
        }
        names
    }

    fn rotate_to_next_shard(&mut self) {
        self.consecutive_items = 0;
        if let Some(next) = self.others.pop_front() {
            let last = std::mem::replace(&mut self.current, next);
            self.others.push_back(last);
        }
    }

    pub(super) fn current_shard(&self) -> &Arc<QueueShard> {
        &self.current.shard
    }
}

impl WatchedShard {
    /// Begins to watch the shard, unless it is watched already.
    async fn items(&mut self) -> Result<&mut UnclaimedItems> {
        let items = match self.items.take() {
            Some(items) => items,
            None => UnclaimedItems::open(&self.shard).await?,
        };
        Ok(self.items.insert(items))
    }

    async fn next_due_items(&mut self, count: usize) -> Result<Vec<String>> {
        self.items().await?.next_due_items(count).await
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

/// A removal without an idempotency key fails after a single lost reply. The backoff would take it
/// for the cause of many lost connections, and would stop the consumer for a minute.
fn needs_pause(error: &Error) -> bool {
    !matches!(error, Error::Client(cause)
        if cause.op() == OpCode::MULTI && cause.kind() == ErrorKind::ConnectionLoss)
}

/// Continues the panic of a task, or returns the error for a task that its runtime has dropped.
pub(super) fn on_task_failure(error: JoinError) -> Error {
    match error.try_into_panic() {
        Ok(panic) => std::panic::resume_unwind(panic),
        Err(_) => Error::Stopped,
    }
}
