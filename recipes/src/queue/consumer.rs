//! How a consumer finds its next items.
//!
//! ```text
//!    start
//!      │     the queue has children
//!      ▼     and the server may choose
//!   Checking ─────────────────────────► Taking ◄──┐ the take
//!    ▲   │                               │ ▲ └────┘ gets items
//!    │   │ otherwise    the take is empty│ │
//!    │   ▼                               │ │ 100 items without a wait,
//!    │  Listing ◄────────────────────────┘ │ or many claims
//!    │   └───────────► Watching ───────────┘
//!    │                   │  ▲
//!    │   no item is due, │  │ woken with
//!    │   and the consumer│  │ its list
//!    │   is not needed   ▼  │
//!    └────────────────── InLine
//!     woken without a list
//! ```
//!
//! A watching consumer receives events for each item. So a consumer that is not needed waits in a
//! line (`idle_line.rs`). That is a consumer that finds no item at its start or after `Taking`,
//! or that has missed several items in a row. The consumer that got the last item tries first. So
//! the same few consumers do the work and keep their lists, and the line does not move.

use std::sync::Arc;

use futures::future::BoxFuture;
use futures::{Stream, StreamExt, stream};
use tokio::task::JoinError;
use zk_client::{ErrorKind, Outcome};
use zk_proto::OpCode;

use super::idle_line::wait_in_idle_line;
use super::item_node::ItemDecoder;
use super::state::QueueState;
use super::unclaimed_items::UnclaimedItems;
use crate::error::{Error, Result, is_write_conflict};
use crate::layout::Rank;
use crate::support::arguments::invalid_argument;
use crate::support::attempts::{RetryExt, TaskBackoff};

/// The most items that a consumer takes at once.
const BATCH_ITEMS_MAX: usize = 1000;

/// After this number of items without a wait, a consumer that can take stops watching.
const ITEMS_BEFORE_UNWATCH: usize = 100;

/// A consumer with a short list joins the line after it has missed this many items in a row.
const MISSES_BEFORE_LINE: usize = 3;

/// A missed item costs about as many bytes as this number of names in a list. A consumer gives up
/// its list only when the misses have cost as much as another list.
const NAMES_PER_MISS: usize = 32;

/// With more claims, many consumers work at once, and each would receive the events of all others.
/// A consumer that can take then watches neither during its work nor afterwards.
const WATCHED_CLAIMS_MAX: usize = 16;

/// One attempt to take a batch of at most this size. The result can be empty.
type TakeAttempt<T, B> =
    for<'a> fn(&'a mut Consumer, ItemDecoder<T>, usize) -> BoxFuture<'a, Result<Vec<B>>>;

/// The items for the next attempt of a consumer.
pub(super) enum ItemChoice {
    /// The server chooses among the names with this prefix.
    Take(String),
    /// The consumer's own choice.
    Names(Vec<String>),
}

/// Finds the items for one stream.
pub(super) struct Consumer {
    queue: Arc<QueueState>,
    /// Whether the server may choose the items.
    may_take: bool,
    state: ConsumerState,
    /// The number of items that the queue had ready without a wait.
    consecutive_items: usize,
    /// How often in a row other consumers were faster. With `None`, the consumer joins the line as
    /// soon as no item is due.
    misses: Option<usize>,
    /// Whether the last attempt was a take without items. The server may lack or refuse takes.
    has_take_failed: bool,
}

enum ConsumerState {
    /// Reads the number of children, because a take from an empty queue is a useless write.
    Checking,
    /// Lets the server choose the items, and watches nothing.
    Taking,
    /// Lists the items and the claims.
    Listing,
    /// Follows the events, and competes for the items that are due.
    Watching(Box<UnclaimedItems>),
    /// Waits until the other consumers leave items.
    InLine(Box<UnclaimedItems>),
}

impl Consumer {
    pub(super) fn new(queue: &Arc<QueueState>, may_take: bool) -> Self {
        Self {
            queue: Arc::clone(queue),
            may_take,
            state: ConsumerState::Checking,
            consecutive_items: 0,
            misses: None,
            has_take_failed: false,
        }
    }

    pub(super) const fn queue(&self) -> &Arc<QueueState> {
        &self.queue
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

    /// Changes the state until the queue probably has items for this consumer.
    pub(super) async fn wait_for_items(&mut self, count: usize) -> Result<ItemChoice> {
        use ConsumerState::{Checking, InLine, Listing, Taking, Watching};
        loop {
            // After an error, the consumer begins again.
            let state = std::mem::replace(&mut self.state, Checking);
            self.state = match state {
                Checking if self.prefix_for_take().is_none() => Listing,
                Checking => {
                    if self.has_children().await? {
                        Taking
                    } else {
                        Listing
                    }
                }
                Taking => match self.prefix_for_take() {
                    Some(prefix) => {
                        self.state = Taking;
                        return Ok(ItemChoice::Take(prefix));
                    }
                    None => Listing,
                },
                Listing => Watching(Box::new(UnclaimedItems::open(&self.queue).await?)),
                Watching(mut items) => match self.watch_items(&mut items, count).await? {
                    Some(names) => {
                        self.state = Watching(items);
                        return Ok(self.to_choice(names));
                    }
                    None => InLine(items),
                },
                InLine(items) => {
                    self.misses = Some(0);
                    match wait_in_idle_line(&self.queue, *items, count).await? {
                        Some(items) => Watching(Box::new(items)),
                        None => Checking,
                    }
                }
            };
        }
    }

    /// Records that the server has chosen items for this consumer.
    pub(super) fn on_taken(&mut self) {
        if let ConsumerState::Watching(items) = &mut self.state {
            // The queue may be empty again soon, and a new watch would cost a list.
            let claims = items.count_claims();
            if self.consecutive_items < ITEMS_BEFORE_UNWATCH && claims <= WATCHED_CLAIMS_MAX {
                self.misses = Some(0);
                return;
            }
        }
        self.state = ConsumerState::Taking;
        self.misses = None;
    }

    /// Records that the server has found no item, or cannot choose.
    pub(super) fn on_empty_take(&mut self) {
        match self.state {
            ConsumerState::Watching(_) => self.has_take_failed = true,
            _ => self.state = ConsumerState::Listing,
        }
    }

    /// Records the items that this consumer chose but did not get.
    /// `is_item_gone` means that an item has disappeared after the consumer had read it.
    pub(super) async fn on_named_attempt(
        &mut self,
        errors: &[(String, zk_client::Error)],
        is_item_gone: bool,
    ) -> Result<()> {
        self.has_take_failed = false;
        let has_conflict = errors.iter().any(|(_, error)| is_write_conflict(error));
        let has_lost_race = is_item_gone || has_conflict;
        if has_lost_race {
            self.count_miss();
        } else {
            self.misses = Some(0);
        }

        let mut items = match std::mem::replace(&mut self.state, ConsumerState::Checking) {
            ConsumerState::Watching(items) => items,
            _ => Box::new(UnclaimedItems::open(&self.queue).await?),
        };
        items.adjust_choice_window(has_lost_race);
        for (name, error) in errors {
            items.on_item_error(name, error).await?;
        }
        self.state = ConsumerState::Watching(items);
        Ok(())
    }

    /// Waits for at most `count` items that are due. Returns `None` if this consumer is not needed.
    async fn watch_items(
        &mut self,
        items: &mut UnclaimedItems,
        count: usize,
    ) -> Result<Option<Vec<String>>> {
        loop {
            if let Some(names) = items.choose_due_items(count).await? {
                let names = self.queue.limit_batch(names);
                self.consecutive_items += names.len();
                return Ok(Some(names));
            }
            self.consecutive_items = 0;
            if self.has_take_failed {
                self.has_take_failed = false;
                self.count_miss();
            }
            let misses_max = MISSES_BEFORE_LINE + items.name_count() / NAMES_PER_MISS;
            if self.misses.is_none_or(|misses| misses >= misses_max) {
                return Ok(None);
            }

            // After a miss, the consumer lets the winner go first, but still precedes the line.
            let head_start = items.head_start() / 2;
            items.wait_until_due().await?;
            if self.misses != Some(0) && items.count_due_after(head_start).await? == 0 {
                self.count_miss();
            }
        }
    }

    fn count_miss(&mut self) {
        self.misses = self.misses.map(|misses| misses + 1);
    }

    async fn has_children(&self) -> Result<bool> {
        let zk = self.queue.zk.until_answered();
        let stat = zk.exists(self.queue.items_path()).await?;
        Ok(stat.is_some_and(|stat| stat.num_children > 0))
    }

    /// Uses the names only once after each failed take, because they lose against other takes.
    fn to_choice(&self, names: Vec<String>) -> ItemChoice {
        // The server knows only the order of arrival.
        let format = self.queue.options.format;
        let mut keys = names.iter().filter_map(|name| format.parse(name));
        let has_ranks = keys.any(|key| key.rank != Rank::Arrival);
        match self.prefix_for_take() {
            Some(prefix) if !has_ranks && !self.has_take_failed => ItemChoice::Take(prefix),
            _ => ItemChoice::Names(names),
        }
    }

    fn prefix_for_take(&self) -> Option<String> {
        self.queue.prefix_for_take().filter(|_| self.may_take)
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
