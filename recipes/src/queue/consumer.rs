//! How a consumer finds its next items.
//!
//! Each watching consumer receives two events for each item. So a consumer watches as little as it
//! can without missing an item:
//!
//! | The consumer | watches |
//! |---|---|
//! | is idle | the items |
//! | is busy, and chooses its items | the items |
//! | is busy, and lets the server choose (a *take*) | nothing |
//! | has lost the race for the last item | nothing until it is first in a line |

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{Stream, StreamExt, stream};
use tokio::sync::oneshot;
use tokio::task::JoinError;
use tokio_util::task::AbortOnDropHandle;
use zk_client::{ErrorKind, Outcome};
use zk_proto::OpCode;

use super::item_node::ItemDecoder;
use super::state::QueueState;
use super::unclaimed_items::UnclaimedItems;
use crate::core::arguments::invalid_argument;
use crate::core::attempts::{RetryExt, TaskBackoff};
use crate::error::{Error, Result, is_write_conflict};
use crate::layout::Rank;

/// The most items that a consumer takes at once.
const BATCH_ITEMS_MAX: usize = 1000;

/// After this number of items without a wait, a consumer that can take stops watching.
const ITEMS_BEFORE_UNWATCH: usize = 100;

/// How long the first consumer of the line stays first after it has seen an item. If nobody
/// polls this consumer, the next one gets the item after this time.
const TAKE_ATTEMPT_TIME_MAX: Duration = Duration::from_millis(100);

/// One attempt to take a batch of at most this size. The result can be empty.
type TakeAttempt<T, B> =
    for<'a> fn(&'a mut Consumer, ItemDecoder<T>, usize) -> BoxFuture<'a, Result<Vec<B>>>;

/// The items for the next attempt of a consumer.
pub(super) struct ItemChoice {
    /// The prefix of the names, if the server may choose among the items.
    pub(super) prefix_for_take: Option<String>,
    /// The consumer's own choice. It is empty if the consumer has not listed the items.
    pub(super) names: Vec<String>,
}

/// Finds the items for one stream.
pub(super) struct Consumer {
    queue: Arc<QueueState>,
    /// `None` while the consumer does not watch.
    items: Option<UnclaimedItems>,
    /// The number of items that the queue had ready without a wait.
    consecutive_items: usize,
    /// Whether the server may choose the items.
    may_take: bool,
    /// Whether the last attempt got items without their names.
    is_taking: bool,
    /// Whether to look for items before the consumer begins to watch.
    should_look: bool,
    /// Whether another consumer was faster in the last attempt.
    has_lost_race: bool,
    /// The task that holds this consumer's position in the line.
    waiting_line_task: Option<AbortOnDropHandle<()>>,
}

impl Consumer {
    pub(super) fn new(queue: &Arc<QueueState>, may_take: bool) -> Self {
        Self {
            queue: Arc::clone(queue),
            items: None,
            consecutive_items: 0,
            may_take,
            is_taking: false,
            should_look: true,
            has_lost_race: false,
            waiting_line_task: None,
        }
    }

    /// Repeats `take`, after an error with a pause. The stream ends when no attempt can succeed.
    pub(super) fn into_stream<T: 'static, B>(
        self,
        decode: ItemDecoder<T>,
        count: usize,
        take: TakeAttempt<T, B>,
    ) -> impl Stream<Item = Result<Vec<B>>> {
        let queue = &self.queue;
        let backoff = TaskBackoff::new(&queue.zk, &queue.path);
        stream::unfold((self, decode, backoff, None), move |state| async move {
            let (mut consumer, decode, mut backoff, last_error) = state;
            if let Some(error) = last_error.filter(needs_pause) {
                // The application has received the error that ends the stream.
                backoff.pause(error).await.ok()?;
            }
            let batch = consumer
                .next_batch(&decode, count, take, &mut backoff)
                .await;
            let error = batch.as_ref().err().cloned();
            Some((batch, (consumer, decode, backoff, error)))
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
        let queue = &self.queue;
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

    /// Waits until the queue probably has items.
    pub(super) async fn wait_for_items(&mut self, count: usize) -> Result<ItemChoice> {
        let has_unlisted_items = self.find_unlisted_items().await?;
        let names = if has_unlisted_items {
            Vec::new()
        } else {
            self.next_due_items(count).await?
        };

        // The server knows only the order of arrival.
        let format = self.queue().options.format;
        let mut keys = names.iter().filter_map(|name| format.parse(name));
        let has_ranks = keys.any(|key| key.rank != Rank::Arrival);
        let prefix_for_take = self.prefix_for_take().filter(|_| !has_ranks);
        Ok(ItemChoice {
            prefix_for_take,
            names,
        })
    }

    /// Whether the queue probably has an item for a take. This lists nothing.
    async fn find_unlisted_items(&mut self) -> Result<bool> {
        if self.items.is_some() || self.prefix_for_take().is_none() {
            return Ok(false);
        }
        if self.is_taking {
            self.is_taking = false;
            return Ok(true);
        }

        if !self.should_look {
            return Ok(false);
        }
        self.should_look = false;
        let zk = self.queue.zk.until_answered();
        let stat = zk.exists(self.queue.items_path()).await?;
        Ok(stat.is_some_and(|stat| stat.num_children > 0))
    }

    /// Records that the server has chosen items for this consumer.
    pub(super) fn on_taken(&mut self, count: usize) {
        self.has_lost_race = false;
        self.waiting_line_task = None;
        if self.items.is_none() {
            self.consecutive_items += count;
        } else if self.consecutive_items < ITEMS_BEFORE_UNWATCH {
            // The queue may be empty again soon, and a new watch would cost a list.
            return;
        }

        self.items = None;
        self.is_taking = true;
        self.should_look = true;
    }

    fn prefix_for_take(&self) -> Option<String> {
        self.queue().prefix_for_take().filter(|_| self.may_take)
    }

    /// Waits for items that are due and returns at most `count` names.
    async fn next_due_items(&mut self, count: usize) -> Result<Vec<String>> {
        let items = self.items().await?;
        let due_names = items.choose_due_items(count).await?;
        if let Some(names) = due_names {
            let names = self.queue().limit_batch(names);
            self.consecutive_items += names.len();
            return Ok(names);
        }

        self.consecutive_items = 0;
        if self.has_lost_race {
            self.wait_in_line().await?;
        }
        let names = self.watch_items(count).await?;
        Ok(self.queue().limit_batch(names))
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

        let items = self.items().await?;
        items.adjust_choice_window(self.has_lost_race);
        for (name, error) in errors {
            items.on_item_error(name, error).await?;
        }
        Ok(())
    }

    /// Waits in the line, and then until an item is due. A task does this, because a consumer that
    /// nobody polls would otherwise delay the others.
    async fn wait_in_line(&mut self) -> Result<()> {
        self.items = None;
        let mut consumer = Self::new(&self.queue, self.may_take);
        let (sender, receiver) = oneshot::channel();
        let waiting_line_task = AbortOnDropHandle::new(tokio::spawn(async move {
            let _first_position = consumer.queue.wait_in_line("idle").await;
            let due = consumer.watch_items(1).await;
            let sent = sender.send(due.map(|_| consumer));
            if sent.is_ok() {
                tokio::time::sleep(TAKE_ATTEMPT_TIME_MAX).await;
            }
        }));

        // The consumer continues with the watches of the task.
        *self = receiver.await.map_err(|_| Error::Stopped)??;
        self.waiting_line_task = Some(waiting_line_task);
        Ok(())
    }

    pub(super) fn queue(&self) -> &Arc<QueueState> {
        &self.queue
    }

    /// Begins to watch the queue, unless it is watched already.
    async fn items(&mut self) -> Result<&mut UnclaimedItems> {
        let items = match self.items.take() {
            Some(items) => items,
            None => UnclaimedItems::open(&self.queue).await?,
        };
        Ok(self.items.insert(items))
    }

    async fn watch_items(&mut self, count: usize) -> Result<Vec<String>> {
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
