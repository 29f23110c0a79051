//! Consumers that remove an item from the queue before they work on it.
//!
//! Only one deletion of a znode succeeds, so each item goes to one consumer. `zk-server` chooses
//! and deletes the oldest items in one request. Otherwise the consumer chooses names, reads the
//! items, and deletes them in one transaction. It chooses again if another consumer was faster.
//!
//! The application can drop the stream at any await. So a task sends each deletion, and its result
//! puts the items back unless the stream has returned them. See `removal_task.rs` and
//! `put_back.rs`.
//!
//! [`Items`] returns the items of a znode from Curator's `putMulti` one by one. It removes such a
//! znode only if it may put the rest back. Otherwise it takes just the first item out of it.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::{join, join_all, ready};
use futures::{StreamExt, TryStreamExt, stream};
use zk_client::{Acl, ErrorKind, Handle, Node, Outcome};

use super::consumer::{FetchedItems, ItemChoice, ItemSource, consume};
use super::item_node::{
    CommitEnd, ExpectedNode, ItemDecoder, ItemNode, commit_if_present, item_txn,
};
use super::put_back::UndeliveredNode;
use super::removal_task::{RevocableItems, run_removal};
use super::state::QueueState;
use crate::error::{Error, Result};
use crate::support::attempts::RetryExt;
use crate::support::stream::named_stream;

named_stream! {
    /// The items of a [`Queue`](crate::Queue). Each item is removed from the queue before the
    /// stream returns it. After an error, the stream retries with a backoff, unless an argument is
    /// invalid or the client is closed. If you drop it, close the client or exit the process, a
    /// task puts back the items that the stream has removed but not returned. That needs the
    /// permission to add items. Without it, the stream removes only one item ahead, while you wait
    /// for it. If you drop the stream during that wait, the queue value and its clones keep the
    /// item for their next stream. If none follows, the item is lost, as it is when a consumer
    /// crashes.
    ///
    /// Curator's `putMulti` writes several items into one znode. For such a znode, the stream needs
    /// the permission to add items or to write the znode. [`ItemBatches`] needs neither.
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
    let source = RemovalSource {
        returns_single_items: true,
        ..source
    };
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
    /// Whether the stream can end between the items of one znode.
    pub(super) returns_single_items: bool,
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

    async fn take_kept_items(&self) -> Result<Vec<Self::Item>> {
        let queue = &self.queue;
        let Some(UndeliveredNode { name, node, acl }) = queue.kept_items.take() else {
            return Ok(Vec::new());
        };
        let item_node = queue.decode_item_node(name, node, &self.decode);
        let removed = item_node.map(|item_node| RemovedNode::new(queue, item_node, acl));
        run_removal(&queue.zk, ready(Ok(Vec::from_iter(removed)))).await
    }

    async fn wait_for_kept_item(&self) {
        self.queue.kept_items.wait_for_item().await;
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
        let returns_single_items = self.returns_single_items;
        let deletion = async move {
            match nodes.pop_if(|(node, _)| returns_single_items && node.items.len() > 1) {
                Some((node, acl)) => Box::pin(queue.remove_some_items(&session, node, acl)).await,
                None => queue.delete_items(&session, nodes).await,
            }
        };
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
        let (node, acl) = join(zk.get(&path).into_future(), zk.read_acl_for_put_back(&path)).await;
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
        let take = zk
            .take(directory, prefix)
            .skip_claimed(self.claims_path())
            .max_count(u32::try_from(count).unwrap_or(u32::MAX));
        let (taken, acl) = take.in_one_request().await?.unwrap_or_default();

        let mut removed = Vec::new();
        for (name, node) in taken {
            // The server removes only items that have the same readers as this ACL.
            let acl = acl.clone();
            match self.decode_item_node(name.clone(), node.clone(), &decode) {
                Some(item_node) => removed.push(RemovedNode::new(&self, item_node, acl)),
                // Servers before release 0.3.0 choose by the name alone.
                None if node.stat.ephemeral_owner == 0 => {
                    self.spawn_put_back(UndeliveredNode { name, node, acl });
                }
                None => {}
            }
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

        if let CommitEnd::Gone(_) = commit_if_present(zk, txn, &items).await? {
            return Ok(Vec::new());
        }
        let removed = nodes
            .into_iter()
            .map(|(node, acl)| RemovedNode::new(self, node, acl));
        Ok(removed.collect())
    }

    /// Removes a znode with several items if this consumer may put them back, and otherwise only
    /// its first item. The result is empty if the znode is gone.
    async fn remove_some_items<T>(
        self: &Arc<Self>,
        zk: &Handle,
        mut item_node: ItemNode<T>,
        acl: Vec<Acl>,
    ) -> Result<Vec<RemovedNode<T>>> {
        let path = self.item_path(&item_node.name);
        let Node { data, stat, .. } = item_node.node.clone();
        let expected = [ExpectedNode::new(zk, path.clone(), stat.czxid)];

        // The create proves the permission, and leaves nothing behind.
        let delete = item_txn(zk).op(zk.delete(&path).version(stat.version));
        let proof = delete.op(zk.create(&path, "").acl(acl.clone()));
        let end = match commit_if_present(zk, proof.delete(&path), &expected).await {
            // An item that is put back waits for room.
            Err(error) if error.kind() == Some(&ErrorKind::QuotaExceeded) => {
                return self.delete_items(zk, vec![(item_node, acl)]).await;
            }
            Err(Error::Client(error))
                if error.kind() == ErrorKind::NoAuth && error.txn_index() == Some(1) =>
            {
                let format = self.options.format;
                let rest = format.keep_last_items(data.clone(), item_node.items.len() - 1);
                item_node.items.truncate(1);
                item_node.node.data = format.keep_first_item(data);
                let write = item_txn(zk).op(zk.set(&path, rest).version(stat.version));
                let end = commit_if_present(zk, write, &expected).await;
                end.map_err(explain_refused_write)?
            }
            end => end?,
        };
        Ok(match end {
            CommitEnd::Applied(_) => vec![RemovedNode::new(self, item_node, acl)],
            CommitEnd::Gone(_) => Vec::new(),
        })
    }
}

fn explain_refused_write(error: Error) -> Error {
    const REMEDY: &str = "the znode has several items, so use item_batches, or give the consumer \
                          the permission to add items";
    match error {
        Error::Client(cause) if cause.kind() == ErrorKind::NoAuth => cause.with_hint(REMEDY).into(),
        error => error,
    }
}

/// The items of a znode that this consumer has removed. Curator's `putMulti` writes several items
/// into one znode. Dropping this value puts the remaining items back.
pub(super) struct RemovedNode<T> {
    queue: Arc<QueueState>,
    name: String,
    node: Node,
    acl: Vec<Acl>,
    items: std::vec::IntoIter<T>,
}

impl<T> RemovedNode<T> {
    fn new(queue: &Arc<QueueState>, item_node: ItemNode<T>, acl: Vec<Acl>) -> Self {
        let ItemNode { name, node, items } = item_node;
        Self {
            queue: Arc::clone(queue),
            name,
            node,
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

        let name = std::mem::take(&mut self.name);
        let acl = std::mem::take(&mut self.acl);
        let mut node = self.node.clone();
        let format = self.queue.options.format;
        node.data = format.keep_last_items(node.data, self.items.len());
        self.queue
            .spawn_put_back(UndeliveredNode { name, node, acl });
    }
}
