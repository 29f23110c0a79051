//! How a consumer takes items from the shards of a queue.
//!
//! An idle consumer watches all shards, and a busy one only its own. One that loses the race for
//! the last item waits in a line instead; see `QueueState::wait_in_line`.
//!
//! A consumer that lets the server choose the item needs no names. It watches only while it is
//! idle.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, select_all, try_join_all};
use futures::{Stream, StreamExt, stream};
use rand::RngExt;
use tokio::sync::oneshot;
use tokio::task::JoinError;
use tokio_util::task::AbortOnDropHandle;
use zk_client::Outcome;
use zk_proto::OpCode;

use super::shard::{ItemDecoder, QueueShard, Shards};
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

/// How long the first consumer of the line keeps its place after it has seen an item. If nobody
/// polls this consumer, the next one gets the item after this time.
const TAKE_ATTEMPT_TIME_MAX: Duration = Duration::from_millis(100);

/// One attempt to take a batch of at most this size. The result can be empty.
type TakeAttempt<T, B> =
    for<'a> fn(&'a mut ShardCursor, ItemDecoder<T>, usize) -> BoxFuture<'a, Result<Vec<B>>>;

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
    /// The task that holds this consumer's place in the line.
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
        let mut shards = Self {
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
            shards.rotate_to_next_shard();
        }
        shards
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
            if let Some(error) = last_error {
                backoff.pause(error).await.ok()?;
            }
            let batch = async {
                let queue = &cursor.all.own.queue;
                queue.options.check(&queue.path)?;
                if count == 0 {
                    return Err(invalid_argument("count", count, "more than zero"));
                }
                loop {
                    match take(&mut cursor, Arc::clone(&decode), count.min(BATCH_ITEMS_MAX)).await {
                        Ok(batch) if batch.is_empty() => {}
                        Err(error) if is_harmless(&error) => backoff.pause(error).await?,
                        result => return result,
                    }
                }
            }
            .await;
            let error = batch.as_ref().err().cloned();
            Some((batch, (cursor, decode, backoff, error)))
        })
        .fuse()
    }

    /// Waits for items. Returns their names, if they are known, and their prefix, if the server can
    /// choose among them.
    pub(super) async fn wait_for_items(
        &mut self,
        count: usize,
    ) -> Result<(Vec<String>, Option<String>)> {
        let mut names = Vec::new();
        if !self.has_unlisted_items().await? {
            names = self.next_due_items(count).await?;
        }
        let shard = self.current_shard();
        let has_rank = |name: &String| {
            let key = shard.queue.options.format.parse(name);
            key.is_some_and(|key| key.rank != Rank::Arrival)
        };
        let prefix = self
            .prefix_for_take()
            .filter(|_| !names.iter().any(has_rank));
        Ok((names, prefix))
    }

    /// Whether the current shard probably has an item that the server can choose. This lists
    /// nothing.
    async fn has_unlisted_items(&mut self) -> Result<bool> {
        if self.current.items.is_some() || self.prefix_for_take().is_none() {
            return Ok(false);
        }
        if std::mem::take(&mut self.is_taking) {
            return Ok(true);
        }
        while self.looks_left > 0 {
            self.looks_left -= 1;
            let shard = self.current_shard();
            let stat = shard
                .queue
                .zk
                .until_answered()
                .exists(shard.items_path())
                .await?;
            if stat.is_some_and(|stat| stat.num_children > 0) {
                return Ok(true);
            }
            self.rotate_to_next_shard();
        }
        Ok(false)
    }

    /// Records that the server has chosen items for this consumer.
    pub(super) fn on_taken(&mut self, count: usize) {
        (self.has_lost_race, self.waiting_line_task) = (false, None);
        if self.current.items.is_none() {
            self.consecutive_items += count;
        } else if self.consecutive_items < ITEMS_BEFORE_UNWATCH {
            return;
        }
        self.unwatch_all_shards();
        (self.is_taking, self.looks_left) = (true, self.others.len() + 1);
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
        self.others.iter_mut().for_each(|other| other.items = None);
    }

    /// Waits for items that are due and returns at most `count` names. Their shard becomes the
    /// current shard.
    pub(super) async fn next_due_items(&mut self, count: usize) -> Result<Vec<String>> {
        if self.consecutive_items >= ITEMS_BEFORE_ROTATION {
            self.rotate_to_next_shard();
        }
        if let Some(names) = self.current.items().await?.choose_due_items(count).await? {
            let names = self.current_shard().limit_batch(names);
            self.consecutive_items += names.len();
            if self.consecutive_items >= ITEMS_BEFORE_UNWATCH {
                self.others.iter_mut().for_each(|other| other.items = None);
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
    pub(super) async fn on_take_attempt(
        &mut self,
        errors: &[(impl AsRef<str>, zk_client::Error)],
    ) -> Result<()> {
        self.has_lost_race = errors.iter().any(|(_, error)| is_write_conflict(error));
        self.waiting_line_task = None;
        let items = self.current.items().await?;
        items.adjust_choice_window(self.has_lost_race);
        for (name, error) in errors {
            items.on_item_error(name.as_ref(), error).await?;
        }
        Ok(())
    }

    /// Waits in the line, and then until an item is due. A task does this, because a consumer that
    /// nobody polls would otherwise delay the others.
    async fn wait_in_line(&mut self) -> Result<()> {
        self.unwatch_all_shards();
        let mut shards = Self::new(&self.all, self.may_take);
        let (wake, woken) = oneshot::channel();
        let waiting_line_task = AbortOnDropHandle::new(tokio::spawn(async move {
            let _first = shards.all.own.queue.wait_in_line("idle").await;
            let due = shards.watch_all_shards(1).await;
            if wake.send(due.map(|_| shards)).is_ok() {
                tokio::time::sleep(TAKE_ATTEMPT_TIME_MAX).await;
            }
        }));
        *self = woken.await.map_err(|_| Error::Stopped)??;
        self.waiting_line_task = Some(waiting_line_task);
        Ok(())
    }

    /// Waits until any shard has an item that is due.
    async fn watch_all_shards(&mut self, count: usize) -> Result<Vec<String>> {
        // Open the other shards before the wait. Otherwise each arriving item would interrupt this
        // work.
        try_join_all(self.others.iter_mut().map(WatchedShard::items)).await?;
        let shards = std::iter::once(&mut self.current).chain(&mut self.others);
        let (names, at, _) =
            select_all(shards.map(|shard| Box::pin(shard.next_due_items(count)))).await;
        let other = at.checked_sub(1).and_then(|at| self.others.get_mut(at));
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

/// The application must see the error of a transaction that may have removed items.
fn is_harmless(error: &Error) -> bool {
    (error.is_transient() || error.session_end().is_some())
        && matches!(error, Error::Client(error)
            if error.outcome() == Outcome::NotApplied || error.op() != OpCode::MULTI)
}

/// Continues the panic of a task, or returns the error for a task that its runtime has dropped.
pub(super) fn on_task_failure(error: JoinError) -> Error {
    match error.try_into_panic() {
        Ok(panic) => std::panic::resume_unwind(panic),
        Err(_) => Error::Stopped,
    }
}
