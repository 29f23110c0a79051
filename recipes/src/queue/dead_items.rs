//! Moves an item that no consumer can process out of its queue, so that it stops coming back.
//!
//! One transaction deletes the item and creates its copy. A long item may not fit into such a
//! request, so the consumer copies it first and deletes it afterwards. If the consumer stops in
//! between, the next consumer finds the copy and finishes the move.

use bytes::Bytes;
use rand::RngExt;
use tracing::warn;
use zk_client::__private::AclRule;
use zk_client::{Acl, ErrorKind, Handle, Node};

use super::item_node::{ExpectedNode, commit_if_present, item_txn};
use super::state::{BATCH_BYTES_MAX, QueueState};
use crate::error::{Result, is_applied};
use crate::layout::child_path;
use crate::simulation::rng;
use crate::support::attempts::RetryExt;

impl QueueState {
    pub(super) async fn move_to_dead_items(
        &self,
        zk: &Handle,
        name: &str,
        item: Node,
    ) -> Result<()> {
        let directory = self.ensure_dead_items(zk).await?;
        let copy = choose_copy(zk, &directory, name, &item).await?;

        let path = self.item_path(name);
        let acl = zk.read_acl_for_move(&path).await?;
        let create = zk.create(&copy.path, item.data.clone()).acl(acl);
        warn!(path, "moving the item to {}", copy.path);
        let mut txn = item_txn(zk).op(zk.delete(&path).version(item.stat.version));
        if !is_long(&item) {
            txn = txn.op(create);
        } else if !copy.exists {
            create.await?;
        }
        let expected = ExpectedNode::new(zk, path, item.stat.czxid);
        // An item that is no longer present has left the queue too.
        commit_if_present(zk, txn, &[expected]).await?;
        Ok(())
    }

    /// Keeps an item that this consumer has removed and may not put back.
    pub(super) async fn add_dead_item(&self, name: &str, data: &Bytes, acl: &[Acl]) -> Result<()> {
        let zk = self.zk.until_answered();
        let (prefix, _) = name.split_at(name.len() - SEQUENCE_DIGITS);
        let mut dead_name = name.to_owned();
        loop {
            let copy = child_path(&self.ensure_dead_items(&zk).await?, &dead_name);
            let txn = zk.txn().op(zk.create(&copy, data).acl(acl));
            let is_added = is_applied(txn.commit_once().await)?;
            if is_added {
                let path = self.item_path(name);
                warn!(path, "may not put back the item; moved it to {copy}");
                return Ok(());
            }
            let number = rng().random_range(0..i32::MAX);
            dead_name = format!("{prefix}{number:0SEQUENCE_DIGITS$}");
        }
    }

    /// Creates the directory of the dead items if it is missing, and returns its path.
    async fn ensure_dead_items(&self, zk: &Handle) -> Result<String> {
        let zk = zk.for_recipe(&self.path, AclRule::DeadItems);
        let directory = self.locate_dead_items(&zk).await?;
        zk.ensure(&directory).await?;
        Ok(directory)
    }

    /// Returns the directory of the dead items. It is beside the queue, if the ACLs and the chroot
    /// allow that.
    async fn locate_dead_items(&self, zk: &Handle) -> Result<String> {
        if let Some(directory) = &self.options.dead {
            return Ok(directory.clone());
        }
        let path = &self.path;
        let inner = child_path(path, INNER_DEAD);
        if path == "/" {
            return Ok(inner);
        }

        let outer = format!("{path}-dead");
        match zk.ensure(&outer).await {
            Ok(()) => Ok(outer),
            Err(error) if error.kind() == ErrorKind::NoAuth => Ok(inner),
            Err(error) => Err(error.into()),
        }
    }
}

/// The znode that keeps a dead item.
struct ItemCopy {
    path: String,
    /// Whether an interrupted move has created the znode already.
    exists: bool,
}

/// Prefers the name of the item. Names repeat after the queue was deleted, so the copy may need
/// another number. The name stays that of an item, so that a queue can consume the dead items.
async fn choose_copy(zk: &Handle, directory: &str, name: &str, item: &Node) -> Result<ItemCopy> {
    let (prefix, _) = name.split_at(name.len() - SEQUENCE_DIGITS);
    let mut path = child_path(directory, name);
    let mut number = item.stat.czxid.0;

    while let Some(other) = zk.get(&path).optional().await? {
        if is_long(item) && other.stat.czxid > item.stat.czxid && other.data == item.data {
            return Ok(ItemCopy { path, exists: true });
        }
        number = (number + 1) % i64::from(i32::MAX);
        path = child_path(directory, &format!("{prefix}{number:0SEQUENCE_DIGITS$}"));
    }
    Ok(ItemCopy {
        path,
        exists: false,
    })
}

const fn is_long(item: &Node) -> bool {
    item.data.len() > BATCH_BYTES_MAX
}

const INNER_DEAD: &str = ".zk-dead";
const SEQUENCE_DIGITS: usize = 10;
