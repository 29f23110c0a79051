//! Consumers that remove an item from the queue before they work on it.
//!
//! Only one deletion of a znode succeeds, so each item goes to one consumer. `zk-server` chooses
//! and deletes the oldest items in one request. Otherwise the consumer chooses names, reads the
//! items, and deletes them in one transaction. It chooses again if another consumer was faster.
//!
//! The application can drop the stream at any await. So a task sends each deletion, and its result
//! puts the items back unless the stream has returned them. See `removal_task.rs`.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::{join, join_all, ready};
use futures::{StreamExt, TryStreamExt, stream};
use tracing::warn;
use zk_client::__private::LeafKind;
use zk_client::{Acl, ErrorKind, Handle, Outcome, Zxid};

use super::consumer::{FetchedItems, ItemChoice, ItemSource, consume};
use super::item_node::{ExpectedNode, ItemDecoder, ItemNode, commit_if_present, item_txn};
use super::removal_task::{RevocableItems, run_removal};
use super::state::QueueState;
use crate::error::{Error, Result, is_write_conflict};
use crate::layout::Rank;
use crate::support::attempts::{RetryExt, TaskBackoff};
use crate::support::stream::named_stream;

named_stream! {
    /// The items of a [`Queue`](crate::Queue). Each item is removed from the queue before the
    /// stream returns it. After an error, the stream retries with a backoff, unless an argument is
    /// invalid or the client is closed. If you drop it, close the client or exit the process, a
    /// task puts back the items that the stream has removed but not returned. That needs the
    /// permission to add items. Without it, these items are lost, as they are when a consumer
    /// crashes.
    ///
    /// If you drop the future of `next` and keep the stream, as in a `select!`, an item that the
    /// stream has just removed waits until you call `next` again or drop the stream. No other
    /// consumer can get it meanwhile, so use [`Deliveries`](super::Deliveries) to read several
    /// queues.
    Items<T = Bytes> => Result<T>
}

named_stream! {
    /// The items of a [`Queue`](crate::Queue), in batches. One transaction removes a batch from the
    /// queue before the stream returns it. A batch has 1 to 1,000 znodes with the same priority.
    /// The stream does not wait for a full batch. In other respects, it behaves like [`Items`].
    ItemBatches<T = Bytes> => Result<Vec<T>>
}

pub(super) fn stream_items<T: Send + 'static>(source: RemovalSource<T>) -> Items<T> {
    let batches = consume(&Arc::clone(&source.queue), source, 1);
    let items = batches.map_ok(|nodes| stream::iter(nodes.into_iter().flatten()).map(Ok));
    Items::new(items.try_flatten())
}

pub(super) fn stream_batches<T: Send + 'static>(
    source: RemovalSource<T>,
    count: usize,
) -> ItemBatches<T> {
    let batches = consume(&Arc::clone(&source.queue), source, count);
    let batches = batches.map_ok(|nodes| Vec::from_iter(nodes.into_iter().flatten()));
    // A client that closes may have put back the whole batch.
    ItemBatches::new(batches.try_filter(|batch| ready(!batch.is_empty())))
}

/// Removes the items that a consumer has chosen.
pub(super) struct RemovalSource<T> {
    pub(super) queue: Arc<QueueState>,
    pub(super) decode: ItemDecoder<T>,
    /// Whether the codec can decode every item.
    pub(super) is_raw: bool,
}

impl<T: Send + 'static> ItemSource for RemovalSource<T> {
    type Item = RevocableItems<RemovedNode<T>>;

    /// The server removes the items that it chooses before the consumer sees them. That is safe
    /// only if the consumer can decode every item.
    fn may_take(&self) -> bool {
        self.is_raw
    }

    async fn prepare(&self) -> Result<()> {
        Ok(())
    }

    async fn fetch(&self, choice: ItemChoice) -> Result<FetchedItems<Self::Item>> {
        match choice {
            ItemChoice::Take { prefix, count } => {
                let take = Arc::clone(&self.queue).take(prefix, Arc::clone(&self.decode), count);
                Ok(FetchedItems::new(run_removal(&self.queue.zk, take).await?))
            }
            ItemChoice::Names(names) => self.remove_named_items(names).await,
        }
    }
}

impl<T: Send + 'static> RemovalSource<T> {
    /// Reads the znodes with these names, and deletes the readable ones together.
    async fn remove_named_items(
        &self,
        names: Vec<String>,
    ) -> Result<FetchedItems<RevocableItems<RemovedNode<T>>>> {
        let queue = Arc::clone(&self.queue);
        let session = queue.zk.until_answered().live_session().await?;
        let reads = names
            .iter()
            .map(|name| queue.read_with_acl(&session, name, &self.decode));
        let reads = join_all(reads).await;

        let mut nodes = Vec::new();
        let mut fetched = FetchedItems::new(Vec::new());
        for (name, read) in names.into_iter().zip(reads) {
            match read {
                Ok(node) => nodes.extend(node),
                Err(Error::Client(error)) => fetched.errors.push((name, error)),
                Err(error) => return Err(error),
            }
        }

        let read_names: Vec<_> = nodes.iter().map(|(node, _)| node.name.clone()).collect();
        let deletion = async move { queue.delete_items(&session, nodes).await };
        match run_removal(&self.queue.zk, deletion).await {
            Ok(nodes) if nodes.len() < read_names.len() => fetched.is_item_gone = true,
            Ok(nodes) => fetched.items = nodes,
            Err(Error::Client(error)) => match find_rejected_item(&read_names, &error) {
                Some(name) => fetched.errors.push((name.clone(), error)),
                None => return Err(error.into()),
            },
            Err(error) => return Err(error),
        }
        Ok(fetched)
    }
}

/// Returns the item that has made a deletion fail. Returns `None` if the application must see the
/// error.
fn find_rejected_item<'a>(names: &'a [String], error: &zk_client::Error) -> Option<&'a String> {
    // The right to delete depends on the directory, so no other item would succeed.
    if error.kind() == ErrorKind::NoAuth || error.outcome() == Outcome::Unknown {
        return None;
    }
    names.get(error.txn_index()?)
}

impl QueueState {
    /// Reads an item, and the ACL with which it would be put back.
    async fn read_with_acl<T>(
        &self,
        zk: &Handle,
        name: &str,
        decode: &ItemDecoder<T>,
    ) -> Result<Option<(ItemNode<T>, Vec<Acl>)>> {
        let path = self.item_path(name);
        let (node, acl) = join(zk.get(&path).into_future(), zk.read_acl_for_move(&path)).await;
        let item_node = self.decode_item_node(name.to_owned(), node?, decode);
        Ok(item_node.zip(Some(acl?)))
    }

    /// Lets the server remove the oldest items. The result is empty if it cannot.
    async fn take<T>(
        self: Arc<Self>,
        prefix: String,
        decode: ItemDecoder<T>,
        count: usize,
    ) -> Result<Vec<RemovedNode<T>>> {
        let zk = self.zk.until_answered();
        let directory = self.items_path();
        let acl = match zk.read_leaf_acl(&directory, LeafKind::Item).await {
            // The consumer does not need that ACL. Without it, the server may refuse to choose.
            Err(error) if error.kind() == ErrorKind::NoAuth => zk.acl().into(),
            acl => acl?,
        };
        let take = zk
            .take(directory, prefix)
            .acl(&*acl)
            .skip_claimed(self.claims_path())
            .max_count(u32::try_from(count).unwrap_or(u32::MAX));
        let taken = take.in_one_request().await?;

        let mut removed = Vec::new();
        for (name, node) in taken.unwrap_or_default() {
            let item_node = self.decode_item_node(name, node, &decode);
            let item_node = item_node.expect("only a consumer of raw bytes lets the server choose");
            // The server removes only items that have the same readers as this ACL.
            removed.push(RemovedNode::new(&self, item_node, acl.to_vec()));
        }
        Ok(removed)
    }

    /// Deletes all these znodes, or none if one of them is gone.
    async fn delete_items<T>(
        self: &Arc<Self>,
        zk: &Handle,
        nodes: Vec<(ItemNode<T>, Vec<Acl>)>,
    ) -> Result<Vec<RemovedNode<T>>> {
        let mut txn = item_txn(zk);
        let mut items = Vec::new();
        for (ItemNode { name, node, .. }, _) in &nodes {
            let path = self.item_path(name);
            txn = txn.op(zk.delete(&path).version(node.stat.version));
            items.push(ExpectedNode::new(zk, path, node.stat.czxid));
        }

        let results = commit_if_present(zk, &txn, &items).await?;
        if results.is_none() {
            return Ok(Vec::new());
        }
        let removed = nodes
            .into_iter()
            .map(|(node, acl)| RemovedNode::new(self, node, acl));
        Ok(removed.collect())
    }

    /// Returns a removed item to the queue. If a quota is full, this waits for room, because no
    /// other copy of the item exists.
    async fn put_back(
        self: &Arc<Self>,
        name: &str,
        czxid: Zxid,
        data: &Bytes,
        acl: &[Acl],
    ) -> Result<()> {
        let mut backoff = TaskBackoff::new(&self.zk, &self.item_path(name));
        loop {
            match self.try_put_back(name, czxid, data, acl).await {
                Err(error) if error.kind() == Some(&ErrorKind::QuotaExceeded) => {
                    backoff.wait_after(error).await?;
                }
                result => return result,
            }
        }
    }

    async fn try_put_back(
        self: &Arc<Self>,
        name: &str,
        czxid: Zxid,
        data: &Bytes,
        acl: &[Acl],
    ) -> Result<()> {
        let zk = self.zk.until_answered();
        // Under its old name, the item keeps its position. But if the directory was created again,
        // a future item will need that name.
        let directory = zk.exists(self.items_path()).await?;
        if directory.is_some_and(|stat| stat.czxid <= czxid) {
            let txn = zk
                .txn()
                .op(zk.create(self.item_path(name), data).acl(acl.to_vec()));
            match txn.commit_once().await {
                Ok(_) => return Ok(()),
                Err(error) if is_write_conflict(&error) => {}
                Err(error) => return Err(error.into()),
            }
        }

        let key = self.options.format.parse(name);
        let rank = key.map_or(Rank::Arrival, |key| key.rank);
        self.put_with(acl, vec![(rank, data.clone())]).await
    }
}

/// The items of a znode that this consumer has removed. Curator's `putMulti` writes several items
/// into one znode. Dropping this value puts the remaining items back.
pub(super) struct RemovedNode<T> {
    queue: Arc<QueueState>,
    name: String,
    czxid: Zxid,
    data: Bytes,
    acl: Vec<Acl>,
    items: std::vec::IntoIter<T>,
}

impl<T> RemovedNode<T> {
    fn new(queue: &Arc<QueueState>, item_node: ItemNode<T>, acl: Vec<Acl>) -> Self {
        let ItemNode { name, node, items } = item_node;
        Self {
            queue: Arc::clone(queue),
            name,
            czxid: node.stat.czxid,
            data: node.data,
            acl,
            items: items.into_iter(),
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

        let queue = Arc::clone(&self.queue);
        let name = std::mem::take(&mut self.name);
        let acl = std::mem::take(&mut self.acl);
        let czxid = self.czxid;
        let format = queue.options.format;
        let data = format.keep_last_items(self.data.clone(), self.items.len());
        self.queue.zk.spawn_final_task(async move {
            let result = queue.put_back(&name, czxid, &data, &acl).await;
            if let Err(error) = result {
                let path = queue.item_path(&name);
                warn!(path, %error, "cannot put back an item that was removed, so it is lost");
            }
        });
    }
}
