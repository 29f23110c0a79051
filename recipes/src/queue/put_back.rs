//! Returns an item that a consumer has removed, but whose stream was dropped.
//!
//! That needs the permission to add items. Without it, the queue value keeps the item for its next
//! stream, because no other copy exists.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;
use tracing::warn;
use zk_client::{Acl, ErrorKind, Node, Outcome};

use super::state::QueueState;
use crate::error::{Result, is_write_conflict};
use crate::layout::Rank;
use crate::support::attempts::{RetryExt, TaskBackoff};

/// A znode that this consumer has removed, with the items that the application has not received.
#[derive(Debug)]
pub(super) struct UndeliveredNode {
    pub(super) name: String,
    pub(super) node: Node,
    pub(super) acl: Vec<Acl>,
}

/// The znodes that the servers have refused to take back.
#[derive(Debug, Default)]
pub(super) struct KeptItems {
    /// Each znode with its former path.
    nodes: Mutex<VecDeque<(String, UndeliveredNode)>>,
    added: Notify,
}

impl KeptItems {
    /// Takes the oldest znode.
    pub(super) fn take(&self) -> Option<UndeliveredNode> {
        self.nodes().pop_front().map(|(_, node)| node)
    }

    /// Waits until there is a znode to take.
    pub(super) async fn wait_for_item(&self) {
        let added = self.added.notified();
        if self.nodes().is_empty() {
            added.await;
        }
    }

    fn add(&self, path: String, node: UndeliveredNode) {
        self.nodes().push_back((path, node));
        self.added.notify_waiters();
    }

    fn nodes(&self) -> MutexGuard<'_, VecDeque<(String, UndeliveredNode)>> {
        self.nodes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for KeptItems {
    fn drop(&mut self) {
        for (path, _) in self.nodes().iter() {
            warn!(
                path,
                "no stream has taken an item that cannot be put back, so it is lost"
            );
        }
    }
}

impl QueueState {
    /// Starts a task that the client waits for when it closes.
    pub(super) fn spawn_put_back(self: &Arc<Self>, undelivered: UndeliveredNode) {
        let queue = Arc::clone(self);
        self.zk.spawn_final_task(async move {
            let Err(error) = queue.put_back(&undelivered).await else {
                return;
            };
            let path = queue.item_path(&undelivered.name);
            if error.outcome() == Outcome::NotApplied {
                warn!(
                    path, %error,
                    "cannot put back an item that was removed; only this queue value can still \
                     return it"
                );
                queue.kept_items.add(path, undelivered);
            } else {
                warn!(path, %error, "cannot put back an item that was removed, so it may be lost");
            }
        });
    }

    /// If a quota is full, this waits for room.
    async fn put_back(self: &Arc<Self>, undelivered: &UndeliveredNode) -> Result<()> {
        let mut backoff = TaskBackoff::new(&self.zk, &self.item_path(&undelivered.name));
        loop {
            match self.try_put_back(undelivered).await {
                Err(error) if error.kind() == Some(&ErrorKind::QuotaExceeded) => {
                    backoff.wait_after(error).await?;
                }
                result => return result,
            }
        }
    }

    async fn try_put_back(self: &Arc<Self>, undelivered: &UndeliveredNode) -> Result<()> {
        let UndeliveredNode { name, node, acl } = undelivered;
        let zk = self.zk.until_answered();
        // Under its old name, the item keeps its position. But if the directory was created again,
        // a future item will need that name.
        let directory = zk.exists(self.items_path()).await?;
        if directory.is_some_and(|stat| stat.czxid <= node.stat.czxid) {
            let create = zk.create(self.item_path(name), &node.data).acl(acl.clone());
            match zk.txn().op(create).commit_once().await {
                Ok(_) => return Ok(()),
                Err(error) if is_write_conflict(&error) => {}
                Err(error) => return Err(error.into()),
            }
        }

        let key = self.options.format.parse(name);
        let rank = key.map_or(Rank::Arrival, |key| key.rank);
        self.put_with(acl, vec![(rank, node.data.clone())]).await
    }
}
