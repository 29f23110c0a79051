//! How a consumer reads the znode of an item, and writes to the same znode later.
//!
//! The names of items repeat after the directory of a queue was deleted, and a transaction cannot
//! check which znode has a name. So a consumer compares the czxid directly before each write.
//! Otherwise a late acknowledgement would delete a new item on which nobody has worked.

use std::sync::Arc;

use futures::future::try_join_all;
use tracing::warn;
use zk_client::{CodecError, Handle, Node, Outcome, RetryPolicy, Txn, TxnResult, Zxid};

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
    /// Decodes a znode. Returns `None` if this consumer cannot, and leaves it to the others.
    pub(super) fn decode_item_node<T>(
        &self,
        name: String,
        node: Node,
        decode: &ItemDecoder<T>,
    ) -> Option<ItemNode<T>> {
        let encoded_items = match self.options.format.decode(node.data.clone()) {
            Some(items) if !items.is_empty() => items,
            // Data in another format counts as one item.
            _ => {
                let path = self.item_path(&name);
                warn!(path, "the item has another format than its queue");
                vec![node.data.clone()]
            }
        };
        match encoded_items.iter().map(|item| decode(item)).collect() {
            Ok(items) => Some(ItemNode { name, node, items }),
            Err(error) => {
                let path = self.item_path(&name);
                warn!(path, %error, "cannot decode the item; leaving it to other consumers");
                self.skip_item_with_backoff(&name);
                None
            }
        }
    }
}

/// The znode that a write is meant for.
pub(crate) struct ExpectedNode {
    /// The items of one transaction can come from queues with different chroots.
    zk: Handle,
    path: String,
    czxid: Zxid,
}

impl ExpectedNode {
    pub(crate) fn new(zk: &Handle, path: String, czxid: Zxid) -> Self {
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
pub(crate) fn item_txn(zk: &Handle) -> Txn {
    let policy = RetryPolicy::until_answered().max_connection_losses(1);
    zk.with_retry(policy).txn()
}

/// Commits an [`item_txn`] if these znodes still exist. Returns `None` if one of them was deleted
/// or replaced.
pub(crate) async fn commit_if_present(
    zk: &Handle,
    txn: Txn,
    items: &[ExpectedNode],
) -> Result<Option<Vec<TxnResult>>> {
    let attempt = || async {
        let reads: Vec<_> = items.iter().map(ExpectedNode::is_present).collect();
        let are_present = try_join_all(reads).await?;
        if are_present.contains(&false) {
            return Ok(Attempt::Done(Ok(None)));
        }
        match txn.clone().commit_once().await {
            Ok(results) => Ok(Attempt::Done(Ok(Some(results)))),
            Err(error) if error.outcome() == Outcome::NotApplied => Err(error.into()),
            // Do not retry. If the deletion was applied, a retry would find the item gone, and
            // would conclude that another consumer has removed it.
            Err(error) => Ok(Attempt::Done(Err(error.into()))),
        }
    };
    repeat(zk, attempt).await?
}
