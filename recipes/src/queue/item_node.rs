//! How a consumer reads the znode of an item, and writes to the same znode later.
//!
//! The names of items repeat after the directory of a queue was deleted, so a late acknowledgement
//! could delete a new item on which nobody has worked. Each write therefore depends on the czxid.
//! `zk-server` checks it in the transaction. Apache's server cannot, so there the consumer compares
//! it directly before the write.

use std::borrow::Cow;
use std::sync::Arc;

use futures::future::try_join_all;
use tracing::warn;
use zk_client::__private::StatCondition;
use zk_client::{CodecError, ErrorKind, Handle, Node, Outcome, RetryPolicy, Txn, TxnResult, Zxid};

use super::state::QueueState;
use crate::error::{Result, is_write_conflict};
use crate::layout::is_claim_kind;
use crate::support::attempts::{Attempt, repeat};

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
        let Some(encoded_items) = self.options.format.items_in(&node) else {
            // The claims of a queue beside this one are expected, and soon gone.
            if !is_claim_kind(&node.stat) {
                warn!(
                    path = self.item_path(&name),
                    "ignoring a znode that is no item; an item is persistent, has no children, and \
                     has the format of its queue"
                );
            }
            self.skip_item_with_backoff(&name);
            return None;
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
pub(crate) struct ExpectedNode<'a> {
    /// The items of one transaction can come from queues with different chroots.
    zk: Handle,
    path: Cow<'a, str>,
    condition: StatCondition,
}

impl<'a> ExpectedNode<'a> {
    pub(crate) fn new(zk: &Handle, path: impl Into<Cow<'a, str>>, czxid: Zxid) -> Self {
        Self::with_condition(zk, path, StatCondition::Czxid(czxid))
    }

    pub(crate) fn with_condition(
        zk: &Handle,
        path: impl Into<Cow<'a, str>>,
        condition: StatCondition,
    ) -> Self {
        let zk = zk.clone();
        Self {
            zk,
            path: path.into(),
            condition,
        }
    }

    async fn is_present(&self) -> zk_client::Result<bool> {
        match self.zk.exists(&*self.path).await {
            Ok(stat) => Ok(stat.is_some_and(|stat| self.condition.is_met_by(&stat))),
            Err(error) => Err(error.with_outcome(Outcome::NotApplied)),
        }
    }
}

/// How a [`commit_if_present`] has ended, unless it has failed.
#[derive(Debug)]
pub(crate) enum CommitEnd {
    Applied(Vec<TxnResult>),
    /// The expected znode with this index was deleted or replaced, so nothing was applied.
    Gone(usize),
}

/// Starts a transaction for [`commit_if_present`]. After a lost connection, the client finds out
/// its outcome but does not send it again, because the comparison is outdated by then.
pub(crate) fn item_txn(zk: &Handle) -> Txn {
    let policy = RetryPolicy::until_answered().max_connection_losses(1);
    zk.with_retry(policy).txn()
}

/// Commits an [`item_txn`] if these znodes still exist.
pub(crate) async fn commit_if_present(
    zk: &Handle,
    txn: Txn,
    items: &[ExpectedNode<'_>],
) -> Result<CommitEnd> {
    let check = |item: &ExpectedNode<'_>| item.zk.check_stat(&item.path, item.condition);
    let txn = txn.prepend_ops(items.iter().map(check));
    let attempt = || async {
        let committed = match commit_with_checks(&txn, items).await {
            Err(error) if needs_reads(&error) => {
                commit_after_reads(txn.clone().without_first_ops(items.len()), items).await
            }
            committed => committed,
        };
        match committed {
            Err(error) if error.outcome() == Outcome::NotApplied => Err(error.into()),
            // Do not retry. If the deletion was applied, a retry would find the item gone, and
            // would conclude that another consumer has removed it.
            committed => Ok(Attempt::Done(committed.map_err(Into::into))),
        }
    };
    repeat(zk, attempt).await?
}

type CommitResult = zk_client::Result<CommitEnd>;

/// The transaction begins with a check of each item.
async fn commit_with_checks(txn: &Txn, items: &[ExpectedNode<'_>]) -> CommitResult {
    match txn.commit_once_by_ref().await {
        Ok(mut results) => Ok(CommitEnd::Applied(results.split_off(items.len()))),
        Err(error) => match error.txn_index() {
            Some(index) if index < items.len() && is_write_conflict(&error) => {
                Ok(CommitEnd::Gone(index))
            }
            _ => Err(error.without_first_ops(items.len())),
        },
    }
}

/// Whether the server lacks the checks, or they make the request too long.
fn needs_reads(error: &zk_client::Error) -> bool {
    let is_refused = matches!(
        error.kind(),
        ErrorKind::Unimplemented | ErrorKind::RequestTooLong { .. }
    );
    is_refused && error.outcome() == Outcome::NotApplied
}

async fn commit_after_reads(txn: Txn, items: &[ExpectedNode<'_>]) -> CommitResult {
    let mut reads = Vec::new();
    for item in items {
        reads.push(item.is_present());
    }
    let are_present = try_join_all(reads).await?;
    match are_present.iter().position(|is_present| !is_present) {
        Some(index) => Ok(CommitEnd::Gone(index)),
        None => txn.commit_once().await.map(CommitEnd::Applied),
    }
}
