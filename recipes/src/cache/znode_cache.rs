//! A copy of a znode, its children or its tree, as its readers see it.
//!
//! A [task](super::updater) publishes immutable snapshots. A reader gets its changes by
//! comparing the newest snapshot with the last one that it has seen. So the cache needs no queue
//! for its readers, and a slow reader delays no other reader.

use std::sync::Arc;

use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, stream};
use tokio::task::coop::consume_budget;
use zk_client::{Handle, Zxid};

use crate::cache::index::SharedIndex;
use crate::cache::local_copy::LocalCopy;
pub use crate::cache::node_map::Change;
use crate::cache::node_map::{CachedNode, NodeMap};
use crate::cache::updater::{CacheSpec, update_cache};
use crate::error::Result;
use crate::support::options::options;
use crate::support::stream::named_stream;

/// Which znodes to copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CacheScope {
    /// The znode.
    Node,
    /// Its children, without the znode.
    Children,
    /// Its ephemeral children, which are the znodes of live clients.
    Members,
    /// The znode and two of its children. No other znode below it wakes the cache.
    NodeAndChildren {
        /// The cache follows this child.
        watched: &'static str,
        /// The cache reads this child together with the znode, and omits it if it is unreadable.
        unwatched: &'static str,
    },
    /// The znode and all znodes below it.
    Tree,
}

options! {
    /// Options of [`NodeCache`](crate::NodeCache), [`ChildrenCache`](crate::ChildrenCache) and
    /// [`TreeCache`](crate::TreeCache).
    CacheOptions {
        /// Sets the limit for the memory of the cache, in bytes. A cache that needs more fails with
        /// [`Error::CacheTooLarge`](crate::Error::CacheTooLarge), and retries after one second for
        /// each megabyte of this limit. Default: 256 MiB.
        max_bytes(usize): usize = 256 << 20;
    }
}

/// One version of a cache. Clones are cheap.
///
/// ```
/// # use zk_recipes::{cache::*, *};
/// # zk_testkit::run_example(async |zk, _| {
/// zk.ensure("/config/mode").await?;
/// let snapshot: Snapshot = TreeCache::new(&zk, "/config").ready().await?;
/// assert_eq!((snapshot.len(), snapshot.children("/config").count()), (2, 1));
/// # Ok(()) });
/// ```
#[derive(Debug, Clone, Default)]
pub struct Snapshot(Arc<CacheContents>);

#[derive(Debug, Default)]
struct CacheContents {
    nodes: NodeMap,
    zxid: Zxid,
    /// How many times the copy has become complete.
    sync_count: u64,
}

impl Snapshot {
    /// The znode at `path`, if it exists and belongs to the cache.
    #[must_use]
    pub fn get(&self, path: &str) -> Option<&Arc<CachedNode>> {
        self.0.nodes.get(path)
    }

    /// The children of `parent`, ordered by name.
    pub fn children<'a>(&'a self, parent: &'a str) -> impl Iterator<Item = &'a Arc<CachedNode>> {
        self.0.nodes.children(parent).map(|child| child.node)
    }

    /// All znodes. A parent comes directly before its descendants.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<CachedNode>> {
        self.0.nodes.subtree("/")
    }

    /// The number of znodes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.nodes.len()
    }

    /// Whether the snapshot contains no znodes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The snapshot contains every transaction up to this zxid. It contains later transactions only
    /// if the znodes change all the time. The zxid advances when a znode of the cache changes.
    #[must_use]
    pub fn zxid(&self) -> Zxid {
        self.0.zxid
    }

    /// The differences from an older version, in the order of their paths. The stream consumes
    /// Tokio's budget, so a loop over it lets other tasks run.
    pub(crate) fn changes_since(&self, older: &Self) -> BoxStream<'static, Change> {
        self.changes_by_path_since(older)
            .flat_map(stream::iter)
            .boxed()
    }

    /// Like [`changes_since`](Self::changes_since), with one item for each changed path.
    pub(super) fn changes_by_path_since(&self, older: &Self) -> BoxStream<'static, Vec<Change>> {
        let differences = stream::iter(older.0.nodes.differences(&self.0.nodes));
        let changed_paths = differences.filter_map(|changes| async move {
            consume_budget().await;
            if changes.is_empty() {
                None
            } else {
                Some(changes)
            }
        });
        changed_paths.boxed()
    }

    /// Returns the version that follows this one.
    pub(super) fn successor(&self, nodes: NodeMap, zxid: Zxid, has_become_complete: bool) -> Self {
        Self(Arc::new(CacheContents {
            nodes,
            zxid,
            sync_count: self.0.sync_count + u64::from(has_become_complete),
        }))
    }
}

named_stream! {
    /// The changes of a cache. The stream begins with a [`Change::Created`] for each existing
    /// znode. Several quick changes of one znode may appear as one change, so a slow reader costs
    /// no memory. A znode that was deleted and created again appears as a deletion and a creation.
    /// The stream returns an error only when the cache ends.
    Changes => Result<Change>
}

/// A local copy of znodes.
pub(crate) type ZnodeCache = LocalCopy<Snapshot>;

impl ZnodeCache {
    #[expect(
        clippy::needless_pass_by_value,
        reason = "each recipe takes its options by value"
    )]
    pub(crate) fn start(
        zk: &Handle,
        root: String,
        scope: CacheScope,
        options: CacheOptions,
    ) -> Self {
        let spec = CacheSpec {
            root,
            other_roots: Vec::new(),
            scope,
            max_bytes: options.max_bytes,
            index: None,
        };
        Self::spawn(zk, |states| update_cache(zk.clone(), spec, states))
    }

    /// Starts one cache for several roots, so that each snapshot shows them all at one moment.
    pub(crate) fn with_roots(
        zk: &Handle,
        root: String,
        other_roots: Vec<String>,
        scope: CacheScope,
    ) -> Self {
        let spec = CacheSpec {
            root,
            other_roots,
            scope,
            max_bytes: CacheOptions::default().max_bytes,
            index: None,
        };
        Self::spawn(zk, |states| update_cache(zk.clone(), spec, states))
    }

    /// Starts a cache with the default options that also keeps `index` up to date.
    pub(crate) fn with_index(
        zk: &Handle,
        root: String,
        scope: CacheScope,
        index: SharedIndex,
    ) -> Self {
        let spec = CacheSpec {
            root,
            other_roots: Vec::new(),
            scope,
            max_bytes: CacheOptions::default().max_bytes,
            index: Some(index),
        };
        Self::spawn(zk, |states| update_cache(zk.clone(), spec, states))
    }

    pub(crate) fn snapshot(&self) -> Snapshot {
        self.current()
    }

    /// Waits until the copy is up to date. Fails while the task fails.
    pub(crate) async fn wait_until_synced(&self) -> Result<Snapshot> {
        self.wait_for(|snapshot| Some(snapshot.clone())).await
    }

    /// Waits until the copy contains the transaction `zxid`.
    pub(crate) async fn wait_for_zxid(&self, zxid: Zxid) -> Result<Snapshot> {
        self.wait_for(|snapshot| (snapshot.zxid() >= zxid).then(|| snapshot.clone()))
            .await
    }

    /// Waits for a version that this clone has not seen. Fails only after the task has ended.
    pub(crate) async fn changed(&mut self) -> Result<()> {
        self.next_version().await.map(drop)
    }

    pub(crate) fn changes(&self) -> Changes {
        let mut old = Snapshot::default();
        let changes = self.versions().map_ok(move |new| {
            let changes = new.changes_since(&old);
            let has_become_complete = new.0.sync_count > old.0.sync_count;
            let synced = has_become_complete.then_some(Change::Synced { zxid: new.zxid() });
            old = new;
            changes.chain(stream::iter(synced)).map(Ok)
        });
        Changes::new(changes.try_flatten())
    }
}
