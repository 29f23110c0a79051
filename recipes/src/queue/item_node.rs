//! How a consumer reads the znode of an item, and writes to the same znode later.
//!
//! The names of items repeat after the directory of a queue was deleted, and a transaction cannot
//! check which znode has a name. So a consumer compares the czxid directly before each write.
//! Otherwise a late acknowledgement would delete a new item on which nobody has worked.

use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use tracing::warn;
use zk_client::{CodecError, Handle, Node, Outcome, RetryPolicy, Stat, Txn, Zxid};

use super::state::QueueState;
use crate::error::Result;
use crate::layout::{ItemKey, Rank};
use crate::support::attempts::{Attempt, RetryExt, repeat};
use crate::support::clock::{from_unix_ms, wall_clock_now};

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
    /// Reads and decodes a znode. Returns `None` if it has become a dead letter instead, or if this
    /// consumer leaves it to the others.
    pub(super) async fn read_item_node<T>(
        &self,
        zk: &Handle,
        name: &str,
        decode: &ItemDecoder<T>,
    ) -> Result<Option<ItemNode<T>>> {
        let node = zk.get(self.item_path(name)).await?;
        if self.has_no_delivery_left(node.stat.version.cast_unsigned()) {
            // The consumer of the last delivery has crashed, or could not move the item.
            let cause = "the item was delivered too often";
            self.move_to_dead_items(zk, name, node, None, cause).await?;
            return Ok(None);
        }
        match self.decode_items(name, &node, decode) {
            Ok(items) => {
                let name = name.to_owned();
                Ok(Some(ItemNode { name, node, items }))
            }
            Err(error) => {
                self.on_undecodable_item(zk, name, node, &error).await?;
                Ok(None)
            }
        }
    }

    pub(super) fn has_no_delivery_left(&self, deliveries: u32) -> bool {
        self.options
            .deliveries_max
            .is_some_and(|max| deliveries >= max)
    }

    /// Data in another format counts as one item.
    pub(super) fn decode_items<T>(
        &self,
        name: &str,
        node: &Node,
        decode: &ItemDecoder<T>,
    ) -> Result<Vec<T>, CodecError> {
        let encoded_items = match self.options.format.decode(node.data.clone()) {
            Some(items) if !items.is_empty() => items,
            _ => {
                warn!(
                    path = self.item_path(name),
                    "the item has another format than its queue"
                );
                vec![node.data.clone()]
            }
        };
        encoded_items.iter().map(|item| decode(item)).collect()
    }

    /// How long ago an item was added or, if it has a delay, became due.
    pub(super) fn item_age(&self, name: &str, stat: &Stat) -> Duration {
        let mut due = from_unix_ms(stat.ctime);
        if let Some(ItemKey {
            rank: Rank::At(ms), ..
        }) = self.options.format.parse(name)
        {
            due = due.max(from_unix_ms(ms));
        }
        wall_clock_now().duration_since(due).unwrap_or_default()
    }

    /// Leaves the item to another version of the program, unless it has waited for too long.
    async fn on_undecodable_item(
        &self,
        zk: &Handle,
        name: &str,
        node: Node,
        error: &CodecError,
    ) -> Result<()> {
        let age = self.item_age(name, &node.stat);
        let time_left = self.options.undecodable_age_max.saturating_sub(age);
        if time_left.is_zero() {
            let cause = format!("cannot decode the item: {error}");
            return self.move_to_dead_items(zk, name, node, None, &cause).await;
        }
        warn!(
            path = self.item_path(name),
            %error,
            "cannot decode the item; leaving it to other consumers until undecodable_age_max"
        );
        self.skip_item(name, time_left);
        Ok(())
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
