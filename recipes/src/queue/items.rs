//! Consumers that remove an item from the queue before they work on it.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::join_all;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use tracing::warn;
use zk_client::{ErrorKind, Node, Outcome, Zxid};

use super::cursor::{ShardCursor, on_task_failure};
use super::identity::{commit_if_same, item_txn};
use super::shard::{ItemDecoder, QueueShard};
use crate::core::attempts::RetryExt;
use crate::core::stream::named_stream;
use crate::error::{Result, is_write_conflict};
use crate::layout::Rank;

named_stream! {
    /// The items of a [`Queue`](crate::Queue). Each item is removed from the queue before the
    /// stream returns it. After an error, the stream pauses and continues, unless an argument is
    /// invalid or the client is closed. If you drop it, a task puts back the items that it has
    /// removed but not returned.
    ///
    /// ```
    /// # use zk_recipes::*;
    /// # zk_testkit::run_example(async |zk, _| {
    /// let queue = Queue::new(&zk, "/jobs");
    /// queue.put("resize 17").await?;
    /// assert_eq!(queue.items().next().await.unwrap()?, "resize 17");
    /// # Ok(()) });
    /// ```
    Items<T = Bytes> => Result<T>
}

named_stream! {
    /// The items of a [`Queue`](crate::Queue), in batches. One transaction removes a batch from the
    /// queue before the stream returns it. A batch has 1 to 1,000 znodes with the same priority.
    /// The stream does not wait for a full batch. In other respects, it behaves like [`Items`].
    ///
    /// ```
    /// # use zk_recipes::*;
    /// # zk_testkit::run_example(async |zk, _| {
    /// let queue = Queue::new(&zk, "/jobs");
    /// queue.put_all(["resize 17", "resize 18"]).await?;
    /// assert_eq!(queue.item_batches(100).next().await.unwrap()?, ["resize 17", "resize 18"]);
    /// # Ok(()) });
    /// ```
    ItemBatches<T = Bytes> => Result<Vec<T>>
}

pub(super) fn stream_items<T: Send + 'static>(
    shards: ShardCursor,
    decode: ItemDecoder<T>,
) -> Items<T> {
    let batches = shards.into_stream(decode, 1, |shards, decode, count| {
        remove_batch(shards, decode, count).boxed()
    });
    let items = batches.map_ok(|nodes| stream::iter(nodes.into_iter().flatten()).map(Ok));
    Items::new(items.try_flatten())
}

pub(super) fn stream_batches<T: Send + 'static>(
    shards: ShardCursor,
    decode: ItemDecoder<T>,
    count: usize,
) -> ItemBatches<T> {
    let batches = shards.into_stream(decode, count, |shards, decode, count| {
        remove_batch(shards, decode, count).boxed()
    });
    ItemBatches::new(batches.map_ok(|nodes| nodes.into_iter().flatten().collect()))
}

async fn remove_batch<T: Send + 'static>(
    shards: &mut ShardCursor,
    decode: ItemDecoder<T>,
    count: usize,
) -> Result<Vec<RemovedNode<T>>> {
    let (names, prefix) = shards.wait_for_items(count).await?;
    let shard = Arc::clone(shards.current_shard());
    if let Some(prefix) = prefix {
        // The task learns the outcome even if the stream is dropped.
        let take = tokio::spawn(Arc::clone(&shard).take(prefix, Arc::clone(&decode), count));
        if let Some(taken) = take.await.map_err(on_task_failure)?? {
            shards.on_taken(taken.len());
            return Ok(taken);
        }
    }
    if names.is_empty() {
        return Ok(Vec::new());
    }
    remove_named_items(shards, decode, names).await
}

impl QueueShard {
    /// Lets the server remove the oldest items. Returns `None` if it has removed none.
    async fn take<T>(
        self: Arc<Self>,
        prefix: String,
        decode: ItemDecoder<T>,
        count: usize,
    ) -> Result<Option<Vec<RemovedNode<T>>>> {
        let zk = self.queue.zk.until_answered();
        let take = zk
            .take(self.items_path(), prefix)
            .skip_claimed(self.claims_path());
        let take = take.count_max(u32::try_from(count).unwrap_or(u32::MAX));
        let Some(taken) = take.in_one_request().await?.filter(|it| !it.is_empty()) else {
            return Ok(None);
        };
        let removed = taken.into_iter().map(|(name, node)| {
            let items = self.decode_items(&name, &node, &decode);
            let items = items.expect("a queue that can have dead items does not take");
            RemovedNode::new(&self, name, node, items)
        });
        Ok(Some(removed.collect()))
    }

    async fn put_back(self: &Arc<Self>, name: &str, czxid: Zxid, data: Bytes) {
        let (zk, path) = (self.queue.zk.until_answered(), self.item_path(name));
        let put_back = async {
            // The name keeps the item's place. But a newer directory needs it for a new item.
            let directory = zk.exists(self.items_path()).await?;
            if directory.is_some_and(|stat| stat.czxid <= czxid) {
                match zk.txn().op(zk.create(&path, &data)).commit_once().await {
                    Err(error) if is_write_conflict(&error) => {}
                    result => return Ok(result.map(drop)?),
                }
            }
            let key = self.queue.options.format.parse(name);
            let rank = key.map_or(Rank::Arrival, |key| key.rank);
            self.put(vec![(rank, data)]).await
        };
        if let Err(error) = put_back.await {
            warn!(path, %error, "cannot put back an item that was removed");
        }
    }
}

async fn remove_named_items<T: Send + 'static>(
    shards: &mut ShardCursor,
    decode: ItemDecoder<T>,
    names: Vec<String>,
) -> Result<Vec<RemovedNode<T>>> {
    let shard = Arc::clone(shards.current_shard());
    let zk = shard.queue.zk.until_answered().live_session().await?;
    let reads = (names.iter()).map(|name| shard.read_items(&zk, name, &decode));
    let (mut txn, mut nodes, mut errors) = (item_txn(&zk), Vec::new(), Vec::new());
    for (name, read) in names.iter().zip(join_all(reads).await) {
        match read {
            Ok(Some((node, identity, items))) => {
                txn = txn.op(zk.delete(shard.item_path(name)).version(node.stat.version));
                nodes.push((name.clone(), node, identity, items));
            }
            Ok(None) => {}
            Err(error) => errors.push((name, error)),
        }
    }
    let deleted = Vec::from_iter(nodes.iter().map(|(name, ..)| name.clone()));
    // The task learns the outcome even if the stream is dropped.
    let removal = tokio::spawn(async move {
        let read = Vec::from_iter(nodes.iter().map(|(.., identity, _)| identity));
        if !commit_if_same(&zk, txn, &read).await? {
            return Ok(Vec::new());
        }
        let nodes = nodes.into_iter();
        let nodes = nodes.map(|(name, node, _, items)| RemovedNode::new(&shard, name, node, items));
        Ok::<_, zk_client::Error>(Vec::from_iter(nodes))
    });
    let removed = removal.await.map_err(on_task_failure)?.or_else(|error| {
        // The right to delete depends on the directory, so no other item would succeed.
        let is_fatal = error.kind() == ErrorKind::NoAuth || error.outcome() == Outcome::Unknown;
        let path = error.path().unwrap_or_default();
        let index =
            (error.txn_index()).or_else(|| deleted.iter().position(|name| path.ends_with(name)));
        match index.and_then(|index| deleted.get(index)) {
            Some(name) if !is_fatal => errors.push((name, error)),
            _ => return Err(error),
        }
        Ok(Vec::new())
    })?;
    shards.on_take_attempt(&errors).await?;
    Ok(removed)
}

/// The items of a znode that this consumer has removed. Curator's `putMulti` writes several items
/// into one znode. Dropping this value puts the remaining items back.
struct RemovedNode<T> {
    shard: Arc<QueueShard>,
    name: String,
    czxid: Zxid,
    data: Bytes,
    items: std::vec::IntoIter<T>,
    runtime: tokio::runtime::Handle,
}

impl<T> RemovedNode<T> {
    fn new(shard: &Arc<QueueShard>, name: String, node: Node, items: Vec<T>) -> Self {
        Self {
            shard: Arc::clone(shard),
            name,
            czxid: node.stat.czxid,
            data: node.data,
            items: items.into_iter(),
            runtime: tokio::runtime::Handle::current(),
        }
    }
}

impl<T> Iterator for RemovedNode<T> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        self.items.next()
    }
}

impl<T> Drop for RemovedNode<T> {
    fn drop(&mut self) {
        if self.items.len() == 0 {
            return;
        }
        let (shard, name) = (Arc::clone(&self.shard), std::mem::take(&mut self.name));
        let (format, czxid) = (shard.queue.options.format, self.czxid);
        let data = format.keep_last_items(self.data.clone(), self.items.len());
        (self.runtime).spawn(async move { shard.put_back(&name, czxid, data).await });
    }
}
