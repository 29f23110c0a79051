//! Dead letters: moves an item that no consumer can process out of its queue, and back on request.
//!
//! One transaction deletes the item and creates its copy. A long item may not fit into such a
//! request, so the consumer copies it first and deletes it afterwards. If the consumer stops in
//! between, the next consumer finds the copy and finishes the move.

use std::time::SystemTime;

use bytes::Bytes;
use rand::RngExt;
use tracing::warn;
use zk_client::__private::AclRule;
use zk_client::{Acl, ErrorKind, Handle, Node};

use super::item_node::{ExpectedNode, commit_if_present, item_txn};
use super::state::{BATCH_BYTES_MAX, QueueState, is_missing};
use crate::error::{Error, Result, is_applied};
use crate::guard::held_nodes::HeldNodes;
use crate::layout::{Rank, child_path};
use crate::lock::lock_queue::list_children;
use crate::simulation::rng;
use crate::support::attempts::RetryExt;
use crate::support::clock::from_unix_ms;
use crate::support::stale_reads::sync_unless_read_only;

/// An item that the consumers have given up. See [`dead_letters`](crate::Queue::dead_letters).
///
/// ```
/// # use zk_recipes::*;
/// # zk_testkit::run_example(async |zk, _| {
/// let queue = Queue::new(&zk, "/jobs");
/// for letter in queue.dead_letters().await? {
///     println!("putting back {:?}", letter.items);
///     queue.requeue(&letter).await?;
/// }
/// # Ok(()) });
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeadLetter {
    /// The path of its znode.
    pub path: String,
    /// When it became a dead letter, according to the leader's clock.
    pub time: SystemTime,
    /// The bytes of the item, which the queue's codec may not be able to decode. Only Curator's
    /// `putMulti` writes several items into one znode.
    pub items: Vec<Bytes>,
    rank: Rank,
    node: Node,
}

impl DeadLetter {
    /// The name of its znode.
    #[must_use]
    pub fn name(&self) -> &str {
        self.path.rsplit('/').next().unwrap_or(&self.path)
    }
}

impl QueueState {
    /// Reads the dead letters in the order of the queue.
    pub(super) async fn dead_letters(&self) -> Result<Vec<DeadLetter>> {
        self.options.check(&self.path)?;
        let zk = self.zk.retrying();
        sync_unless_read_only(&zk, &self.path).await?;
        let mut paths = Vec::new();
        for directory in self.dead_directories() {
            for name in list_children(&zk, &directory).await? {
                let key = self.options.format.parse(&name);
                paths.extend(key.map(|key| (key, child_path(&directory, &name))));
            }
        }
        paths.sort();

        let mut letters = Vec::new();
        for (key, path) in paths {
            let Some(node) = zk.get(&path).optional().await? else {
                continue;
            };
            let items = self.options.format.decode(node.data.clone());
            letters.push(DeadLetter {
                path,
                time: from_unix_ms(node.stat.ctime),
                items: items.unwrap_or_else(|| vec![node.data.clone()]),
                rank: key.rank,
                node,
            });
        }
        Ok(letters)
    }

    /// Exchanges a dead letter for a new item. Returns `false` if the dead letter is gone.
    pub(super) async fn requeue(&self, letter: &DeadLetter) -> Result<bool> {
        self.options.check(&self.path)?;
        let zk = self.zk.retrying();
        zk.ensure(self.items_path()).await?;
        let acl = zk.read_acl_for_move(&letter.path).await?;
        let prefix = self.item_path(&self.name_prefix(letter.rank)?);
        let txn = item_txn(&zk)
            .op(zk.delete(&letter.path).version(letter.node.stat.version))
            .op(zk.create(prefix, &letter.node.data).acl(acl).sequential());
        let expected = ExpectedNode::new(&zk, letter.path.clone(), letter.node.stat.czxid);
        match commit_if_present(&zk, txn, &[expected]).await {
            Err(Error::Client(error)) if is_missing(&error) && error.txn_index() == Some(0) => {
                Ok(false)
            }
            result => result,
        }
    }

    /// Moves an item, and releases its `claim` in the same transaction.
    pub(super) async fn move_to_dead_items(
        &self,
        zk: &Handle,
        name: &str,
        item: Node,
        claim: Option<&HeldNodes>,
        cause: &str,
    ) -> Result<()> {
        let directory = self.ensure_dead_items(zk).await?;
        let copy = choose_copy(zk, &directory, name, &item).await?;

        let path = self.item_path(name);
        let acl = zk.read_acl_for_move(&path).await?;
        let create = zk.create(&copy.path, item.data.clone()).acl(acl);
        warn!(path, dead_letter = copy.path, cause, "giving up the item");
        let mut txn = item_txn(zk).op(zk.delete(&path).version(item.stat.version));
        if let Some(claim) = claim {
            txn = claim.add_release_to_txn(txn);
        }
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

    /// Creates the first directory for dead letters that the ACLs allow, and returns its path.
    async fn ensure_dead_items(&self, zk: &Handle) -> Result<String> {
        let zk = zk.for_recipe(&self.path, AclRule::DeadItems);
        let mut directories = self.dead_directories().into_iter();
        loop {
            let directory = directories
                .next()
                .expect("the last directory ends the loop");
            match zk.ensure(&directory).await {
                Ok(()) => return Ok(directory),
                Err(error) if error.kind() == ErrorKind::NoAuth && directories.len() > 0 => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// The possible directories of the dead letters. The one beside the queue comes first.
    fn dead_directories(&self) -> Vec<String> {
        let inner = child_path(&self.path, INNER_DEAD);
        match &self.options.dead {
            Some(directory) => vec![directory.clone()],
            None if self.path == "/" => vec![inner],
            None => vec![format!("{}-dead", self.path), inner],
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
