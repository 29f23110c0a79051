//! The directories of a queue, and the requests that producers and consumers have in common.

use std::sync::{Arc, Mutex, OnceLock};

use bytes::Bytes;
use futures::future::{FutureExt, try_join_all};
use rand::RngExt;
use tokio_util::task::AbortOnDropHandle;
use tracing::{debug, warn};
use zk_client::{CodecError, ErrorKind, Handle, Node, Outcome, Txn};
use zk_proto::path::parent_of;

use super::QueueOptions;
use super::cursor::on_task_failure;
use super::identity::{Identity, commit_if_same, item_txn};
use super::unclaimed_items::FailedItems;
use crate::core::arguments::invalid_argument;
use crate::core::attempts::{RetryExt, with_timeout};
use crate::core::held_nodes::HeldNodes;
use crate::core::lock_options::LockOptions;
use crate::core::lock_queue::{LockQueue, wait_for_children};
use crate::error::{Result, is_write_conflict};
use crate::layout::{LockKind, QueueFormat, Rank, child_path};
use crate::simulation::rng;

pub(super) type ItemDecoder<T> = Arc<dyn Fn(&[u8]) -> Result<T, CodecError> + Send + Sync>;

#[derive(Debug, Clone)]
pub(super) struct Shards {
    /// The shard into which this producer puts its items.
    pub(super) own: Arc<QueueShard>,
    pub(super) others: Arc<[Arc<QueueShard>]>,
}

/// The state that all shards share.
#[derive(Debug)]
pub(super) struct QueueState {
    pub(super) zk: Handle,
    pub(super) path: String,
    pub(super) options: QueueOptions,
    claims_path: OnceLock<String>,
    markers_path: OnceLock<String>,
}

#[derive(Debug)]
pub(super) struct QueueShard {
    pub(super) queue: Arc<QueueState>,
    number: u16,
    /// Held from counting the items until adding more.
    put_lock: tokio::sync::Mutex<()>,
    pub(super) failed_items: Mutex<FailedItems>,
}

impl Shards {
    pub(super) fn new(zk: &Handle, path: String, options: QueueOptions) -> Self {
        let claims = options.claims.clone().or_else(|| match options.format {
            QueueFormat::KazooLocking => Some(child_path(&path, "taken")),
            _ => (path == "/" && zk.root() == "/").then(|| child_path(&path, INNER_CLAIMS)),
        });
        let numbers = 0..options.shards.max(1);
        let queue = Arc::new(QueueState {
            zk: zk.clone(),
            path,
            options,
            claims_path: claims.map(OnceLock::from).unwrap_or_default(),
            markers_path: OnceLock::new(),
        });
        let shard = |number| {
            Arc::new(QueueShard {
                queue: Arc::clone(&queue),
                number,
                put_lock: ().into(),
                failed_items: Mutex::default(),
            })
        };
        let own = rng().random_range(numbers.clone());
        Self {
            own: shard(own),
            others: numbers.filter(|number| *number != own).map(shard).collect(),
        }
    }

    pub(super) async fn count_items(&self) -> Result<usize> {
        let queue = &self.own.queue;
        queue.options.check(&queue.path)?;
        let zk = queue.zk.retrying();
        let shards = std::iter::once(&self.own).chain(&*self.others);
        let counts = shards.map(|shard| shard.count_items(&zk, LISTED_FOR_LEN_MAX));
        Ok(try_join_all(counts).await?.into_iter().sum())
    }
}

impl QueueState {
    /// Finds or creates the directory of the claims. Consumers with different rights must choose
    /// the same directory, or two of them could claim an item.
    ///
    /// The outer directory counts if it exists. It cannot appear after the inner one, whose
    /// creation changes the version of the queue's znode.
    pub(super) async fn locate_claims(&self) -> Result<()> {
        let (zk, path) = (self.zk.until_answered(), &*self.path);
        let mut retry = zk.retry();
        while self.claims_path.get().is_none() {
            let (outer, inner) = (format!("{path}-claims"), child_path(path, INNER_CLAIMS));
            let queue = zk.get(path).optional().await?;
            let found = zk.exists(&inner).await?.map(|_| &inner);
            let has_outer = match path {
                "/" => zk.without_chroot().exists(format!("{}-claims", zk.root())),
                _ => zk.exists(&outer),
            };
            if let Some(found) = has_outer.await?.map(|_| &outer).or(found) {
                if found == "/-claims" {
                    return Err(invalid_argument("path", path, CLAIMS_IN_CHROOT));
                }
                self.claims_path.get_or_init(|| found.clone());
                break;
            }
            let Some(Node { data, stat, .. }) = queue else {
                zk.ensure(path).await?;
                continue;
            };
            let check = zk.check(path).version(stat.version);
            let mut created = Ok(Vec::new());
            if path != "/" {
                created = zk.txn().op(check).op(zk.create(outer, "")).await;
            }
            if path == "/" || matches!(&created, Err(error) if error.kind() == ErrorKind::NoAuth) {
                let change = zk.set(path, data).version(stat.version);
                created = zk.txn().op(change).op(zk.create(inner, "")).await;
            }
            if let Err(error) = created
                && !is_write_conflict(&error)
                && !matches!(error.kind(), ErrorKind::SessionEnded(_))
            {
                retry.pause(error).await?;
            }
        }
        Ok(())
    }

    /// Waits for the first place in a line. Returns `None` after
    /// [`line_wait_max`](QueueOptions::line_wait_max) or an error.
    ///
    /// A line is a lock. Only its holder watches the items, so a change wakes one client instead of
    /// all. A line only saves work: a client without a place watches the items itself.
    pub(super) async fn wait_in_line(&self, name: &str) -> Option<HeldNodes> {
        let (zk, path) = (self.zk.until_answered(), &self.path);
        let first = with_timeout(self.options.line_wait_max, async {
            let markers = match self.markers_path.get() {
                Some(markers) => markers,
                None => {
                    let marker = zk.create_marker(path).await?;
                    (self.markers_path).get_or_init(|| parent_of(marker.path()).to_owned())
                }
            };
            let line = child_path(markers, &format!("{name}{}", path.replace('/', "|")));
            let line = LockQueue::new(&zk, line, LockOptions::default());
            line.acquire(LockKind::Lock).await
        });
        let log = |error: &_| debug!(path, %error, "cannot wait in the line");
        first.await.inspect_err(log).ok().flatten()
    }
}

impl QueueShard {
    fn path_in(&self, directory: &str) -> String {
        match self.queue.options.shards {
            1 => directory.to_owned(),
            _ => child_path(directory, &self.number.to_string()),
        }
    }

    pub(super) fn items_path(&self) -> String {
        match self.queue.options.format {
            QueueFormat::KazooLocking => self.path_in(&child_path(&self.queue.path, "entries")),
            _ => self.path_in(&self.queue.path),
        }
    }

    pub(super) fn item_path(&self, name: &str) -> String {
        child_path(&self.items_path(), name)
    }

    /// The result is final after [`QueueState::locate_claims`].
    pub(super) fn claims_path(&self) -> String {
        let located = self.queue.claims_path.get().cloned();
        self.path_in(&located.unwrap_or_else(|| format!("{}-claims", self.queue.path)))
    }

    pub(super) async fn put(self: &Arc<Self>, nodes: Vec<(Rank, Bytes)>) -> Result<()> {
        let (zk, options) = (self.queue.zk.retrying(), &self.queue.options);
        options.check(&self.queue.path)?;
        let mut txn = zk.txn();
        for (rank, data) in nodes {
            let prefix = options.format.prefix(rank).ok_or_else(|| match rank {
                Rank::Priority(priority) => invalid_argument("priority", priority, PRIORITIES),
                _ => invalid_argument("format", options.format, "Curator for a delay queue"),
            })?;
            txn = txn.op(zk.create(self.item_path(&prefix), data).sequential());
        }
        let count = txn.len();
        let Some(items_max) = options.items_max.filter(|_| count > 0) else {
            return self.add_items(txn).await;
        };
        let others_max = (items_max as usize).checked_sub(count);
        let others_max =
            others_max.ok_or_else(|| invalid_argument("items", count, "at most items_max"))?;
        let mut turn = None;
        loop {
            // A task holds the lock, so that a put that nobody polls does not block the others.
            let attempt = tokio::spawn(Arc::clone(self).try_add_items(txn.clone(), others_max));
            let added = AbortOnDropHandle::new(attempt).await;
            if added.map_err(on_task_failure)?? {
                return Ok(());
            }
            if turn.is_none() {
                let line = format!("full-{}", self.number);
                turn = Some(self.queue.wait_in_line(&line).await);
            }
            let zk = zk.until_answered();
            wait_for_children(&zk, &self.items_path(), || {
                self.has_at_most(&zk, others_max)
            })
            .await?;
        }
    }

    async fn try_add_items(self: Arc<Self>, txn: Txn, others_max: usize) -> Result<bool> {
        let zk = self.queue.zk.retrying();
        let _lock = match self.put_lock.try_lock() {
            Ok(lock) => lock,
            // Without this request, the time limits of the waiting puts would add up.
            Err(_) if !self.has_at_most(&zk, others_max).await? => return Ok(false),
            Err(_) => self.put_lock.lock().await,
        };
        Ok(self.has_at_most(&zk, others_max).await? && self.add_items(txn).await.map(|()| true)?)
    }

    async fn add_items(&self, txn: Txn) -> Result<()> {
        let zk = self.queue.zk.retrying();
        loop {
            match txn.clone().commit_once().await {
                Err(error) if is_missing(&error) => zk.ensure(self.items_path()).await?,
                result => return Ok(result.map(drop)?),
            }
        }
    }

    async fn has_at_most(&self, zk: &Handle, items: usize) -> Result<bool> {
        Ok(self.count_items(zk, LISTED_FOR_PUT_MAX).await? <= items)
    }

    /// Takes all children for items if there are more than `listed_max`.
    async fn count_items(&self, zk: &Handle, listed_max: usize) -> Result<usize> {
        let stat = zk.exists(self.items_path()).await?;
        let count = stat.map_or(0, |stat| usize::try_from(stat.num_children).unwrap_or(0));
        if count == 0 || count > listed_max {
            return Ok(count);
        }
        let children = zk.children(self.items_path()).optional().await?;
        let names = children.iter().flat_map(|children| &children.names);
        let format = self.queue.options.format;
        Ok(names.filter_map(|name| format.parse(name)).count())
    }

    /// Shortens a batch until one request can remove it. Keeps at least one item.
    pub(super) fn limit_batch(&self, mut names: Vec<String>) -> Vec<String> {
        names.truncate(self.batch_items_max(names.iter().map(String::len).max().unwrap_or(0)));
        names
    }

    /// How many items with names of this length one request can remove.
    pub(super) fn batch_items_max(&self, name_bytes: usize) -> usize {
        // An acknowledgement deletes the item, its claim and a marker. The overhead covers the
        // encoding and the name of the marker.
        const ITEM_OVERHEAD_BYTES: usize = 128;
        let root = self.queue.zk.root().len();
        let directories = 3 * root + 2 * self.items_path().len() + self.claims_path().len();
        (BATCH_BYTES_MAX / (directories + 2 * name_bytes + ITEM_OVERHEAD_BYTES)).max(1)
    }

    /// Reads a znode and its items, of which there is at least one. Data in another format counts
    /// as one item. Returns `None` if the znode has moved to the dead items instead.
    pub(super) async fn read_items<T>(
        &self,
        zk: &Handle,
        name: &str,
        decode: &ItemDecoder<T>,
    ) -> zk_client::Result<Option<(Node, Identity, Vec<T>)>> {
        let path = self.item_path(name);
        let (node, watch) = zk.get(&path).watched().await?;
        let identity = Identity {
            zk: zk.clone(),
            path,
            czxid: node.stat.czxid,
            watch: watch.shared(),
        };
        if let Some(items) = self.decode_items(name, &node, decode) {
            return Ok(Some((node, identity, items)));
        }
        self.move_to_dead_items(&identity, name, node).await?;
        Ok(None)
    }

    /// Returns `None` if the znode belongs to the dead items.
    pub(super) fn decode_items<T>(
        &self,
        name: &str,
        node: &Node,
        decode: &ItemDecoder<T>,
    ) -> Option<Vec<T>> {
        let (path, options) = (|| self.item_path(name), &self.queue.options);
        let items = options.format.decode(node.data.clone());
        let items = items.filter(|items| !items.is_empty()).unwrap_or_else(|| {
            warn!(path = path(), "the item has another format than its queue");
            vec![node.data.clone()]
        });
        let deliveries = node.stat.version.cast_unsigned();
        match items.iter().map(|item| decode(item)).collect() {
            Ok(items) if options.deliveries_max.is_none_or(|max| deliveries < max) => {
                return Some(items);
            }
            Ok(_) => warn!(path = path(), "the item was delivered too often"),
            Err(error) => warn!(path = path(), %error, "the item cannot be decoded"),
        }
        None
    }

    async fn move_to_dead_items(
        &self,
        identity: &Identity,
        name: &str,
        item: Node,
    ) -> zk_client::Result<bool> {
        let (zk, path) = (&identity.zk, self.item_path(name));
        let (copy, is_copied) = self.dead_item_path(zk, name, &item).await?;
        let mut txn = item_txn(zk).op(zk.delete(path).version(item.stat.version));
        // Long data may not fit into the transaction. Any consumer can finish such a move.
        if item.data.len() <= BATCH_BYTES_MAX {
            txn = txn.create(copy, item.data);
        } else if !is_copied {
            zk.create(copy, item.data).await?;
        }
        commit_if_same(zk, txn, &[identity]).await
    }

    /// Finds the path for a dead item. Also returns whether a long item is there already.
    async fn dead_item_path(
        &self,
        zk: &Handle,
        name: &str,
        item: &Node,
    ) -> zk_client::Result<(String, bool)> {
        let QueueState { path, options, .. } = &*self.queue;
        let (outer, inner) = (format!("{path}-dead"), child_path(path, INNER_DEAD));
        let directory = self.path_in(match &options.dead {
            Some(dead) => dead,
            None if path == "/" => &inner,
            None => match zk.ensure(&outer).await {
                Err(error) if error.kind() == ErrorKind::NoAuth => &inner,
                created => created.map(|()| &outer)?,
            },
        });
        zk.ensure(&directory).await?;
        let (path, mut copy) = (self.item_path(name), child_path(&directory, name));
        let (is_long, mut is_copied) = (item.data.len() > BATCH_BYTES_MAX, false);
        let (prefix, mut number) = (name.split_at(name.len() - 10).0, item.stat.czxid.0);
        while let Some(other) = zk.get(&copy).optional().await? {
            is_copied = is_long && other.stat.czxid > item.stat.czxid && other.data == item.data;
            if is_copied {
                break;
            }
            // Names repeat after the queue was deleted. The copy needs another name of an item.
            number = (number + 1) % i64::from(i32::MAX);
            copy = child_path(&directory, &format!("{prefix}{number:010}"));
        }
        warn!(path, "moving the item to {copy}");
        Ok((copy, is_copied))
    }
}

/// Whether the servers rejected a request because a znode does not exist.
pub(super) fn is_missing(error: &zk_client::Error) -> bool {
    error.kind() == ErrorKind::NoNode && error.outcome() == Outcome::NotApplied
}

const INNER_CLAIMS: &str = ".zk-claims";
const INNER_DEAD: &str = ".zk-dead";
const CLAIMS_IN_CHROOT: &str = "a queue whose claims are inside the chroot";
const PRIORITIES: &str = "the format Curator, or 0 to 999 in a format of kazoo";

/// The longest lists that clients read to distinguish items from other children.
const LISTED_FOR_LEN_MAX: usize = 10_000;
const LISTED_FOR_PUT_MAX: usize = 100;

/// The size limit for the request that removes a batch. It is half of the default request limit.
const BATCH_BYTES_MAX: usize = 512 * 1024;
