//! How a consumer reads the znode of an item, and writes to the same znode later.
//!
//! The names of items repeat after the directory of a queue was deleted, and a transaction cannot
//! check which znode has a name. So a consumer compares the czxid directly before each write.
//! Otherwise a late acknowledgement would delete a new item on which nobody has worked.

use std::sync::Arc;

use futures::future::try_join_all;
use tracing::warn;
use zk_client::{CodecError, Handle, Node, Outcome, RetryPolicy, Txn, Zxid};

use super::state::QueueState;
use crate::error::Result;
use crate::support::attempts::{Attempt, RetryExt, repeat};

/// The decoding half of a queue's codec.
pub(super) type ItemDecoder<T> = Arc<dyn Fn(&[u8]) -> Result<T, CodecError> + Send + Sync>;

/// A znode of a queue, as a consumer has read it.
pub(super) struct ItemNode<T> {
    pub(super) name: String,
    pub(super) node: Node,
    /// At least one item. Only Curator's `putMulti` writes several items into one znode.
    pub(super) items: Vec<T>,
}

impl QueueState {
    /// Reads and decodes a znode. Returns `None` if it has moved to the dead items instead.
    pub(super) async fn read_item_node<T>(
        &self,
        zk: &Handle,
        name: &str,
        decode: &ItemDecoder<T>,
    ) -> Result<Option<ItemNode<T>>> {
        let node = zk.get(self.item_path(name)).await?;
        let Some(items) = self.decode_items(name, &node, decode) else {
            self.move_to_dead_items(zk, name, node).await?;
            return Ok(None);
        };
        let name = name.to_owned();
        Ok(Some(ItemNode { name, node, items }))
    }

    /// Returns `None` if the znode belongs to the dead items. Data in another format counts as one
    /// item.
    pub(super) fn decode_items<T>(
        &self,
        name: &str,
        node: &Node,
        decode: &ItemDecoder<T>,
    ) -> Option<Vec<T>> {
        let options = &self.options;
        let deliveries = node.stat.version.cast_unsigned();
        if options.deliveries_max.is_some_and(|max| deliveries >= max) {
            warn!(
                path = self.item_path(name),
                "the item was delivered too often"
            );
            return None;
        }

        let encoded_items = match options.format.decode(node.data.clone()) {
            Some(items) if !items.is_empty() => items,
            _ => {
                warn!(
                    path = self.item_path(name),
                    "the item has another format than its queue"
                );
                vec![node.data.clone()]
            }
        };
        match encoded_items.iter().map(|item| decode(item)).collect() {
            Ok(items) => Some(items),
            Err(error) => {
                warn!(path = self.item_path(name), %error, "the item cannot be decoded");
                None
            }
        }
    }
}

/// The znode that a write is meant for.
pub(super) struct ExpectedNode {
    /// The items of one transaction can come from queues with different chroots.
    zk: Handle,
    path: String,
    czxid: Zxid,
}

impl ExpectedNode {
    pub(super) fn new(zk: &Handle, path: String, czxid: Zxid) -> Self {
        let zk = zk.until_answered();
        Self { zk, path, czxid }
    }

    async fn is_present(&self) -> zk_client::Result<bool> {
        match self.zk.exists(&self.path).await {
            Ok(stat) => Ok(stat.is_some_and(|stat| stat.czxid == self.czxid)),
            Err(error) => Err(error.with_outcome(Outcome::NotApplied)),
        }
    }
}

/// Starts a transaction for [`commit_if_present`]. After a lost connection, the client finds out
/// its outcome but does not send it again, because the comparison is outdated by then.
pub(super) fn item_txn(zk: &Handle) -> Txn {
    let policy = RetryPolicy::until_answered().connection_losses_max(1);
    zk.with_retry(policy).txn()
}

/// Commits an [`item_txn`] if these znodes still exist. Returns `false` if one of them was deleted
/// or replaced.
pub(super) async fn commit_if_present(
    zk: &Handle,
    txn: Txn,
    items: &[ExpectedNode],
) -> Result<bool> {
    let attempt = || async {
        let reads: Vec<_> = items.iter().map(ExpectedNode::is_present).collect();
        let are_present = try_join_all(reads).await?;
        if are_present.contains(&false) {
            return Ok(Attempt::Done(Ok(false)));
        }
        match txn.clone().commit_once().await {
            Ok(_) => Ok(Attempt::Done(Ok(true))),
            Err(error) if error.outcome() == Outcome::NotApplied => Err(error.into()),
            // Another attempt would take this consumer's deletion for that of another consumer.
            Err(error) => Ok(Attempt::Done(Err(error.into()))),
        }
    };
    repeat(zk, attempt).await?
}
