//! A copy of a znode, its children or its tree. The copy follows all changes.
//!
//! ```text
//!  watch ──► events ──► outdated paths ──► read them all ──► nothing outdated? ──► publish
//!                              ▲                                   │ no
//!                              └───────────────────────────────────┘
//!  gap (reconnect, next session, overflow) ──► the root and all below it are outdated
//! ```
//!
//! An event only marks a path as outdated. Only replies to reads change the copy. So an event that
//! arrives twice, late or without its transaction does no harm.
//!
//! The server sends an event before any reply that shows the change. So if nothing is outdated
//! after the last reply of a round, the copy equals the tree at that reply. Such a copy never shows
//! a part of a transaction.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};
use tracing::warn;
use zk_client::{ErrorKind, Handle, Node, RetryPolicy, WatchEvent, Zxid};
use zk_proto::path::parent_of;

use crate::core::arguments::check_path;
use crate::core::attempts::TaskBackoff;
use crate::core::child_listing::{ChildListing, ChildReader};
use crate::core::clock::now;
use crate::core::local_copy::{CopyState, CopyStatus, LocalCopy, is_connected};
pub use crate::core::node_map::Change;
use crate::core::node_map::{CachedNode, NodeMap, is_in_subtree};
use crate::core::options::options;
use crate::core::stream::named_stream;
use crate::error::{Error, Result};
use crate::layout::{child_path, is_reserved_name};
use crate::simulation::acl_poll_interval;

/// Number of reads that are in flight at the same time.
const CONCURRENT_READS_MAX: usize = 512;

/// Number of consecutive rounds that may end with another change. After that, the copy is published
/// anyway. Otherwise a tree that changes all the time would never be published. Rounds that
/// discover more znodes to read do not count.
const UNPUBLISHED_ROUNDS_MAX: u32 = 4;

/// A read that loses this many connections is logged as a failure. The read itself may be the
/// cause, because the client closes the connection if a reply is too long.
const CONNECTION_LOSSES_MAX: u32 = 8;

/// The pause between two checks of the ACLs. It is short after a refused read, and then doubles.
const ACL_PAUSE_MIN: Duration = Duration::from_millis(250);

/// Estimated memory of a znode in bytes, without its path and data.
const NODE_OVERHEAD_BYTES: usize = 200;

/// Which znodes to copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CacheScope {
    /// The znode.
    Node,
    /// Its children, without the znode.
    Children,
    /// The znode and its child with this name.
    NodeAndChild(&'static str),
    /// The znode and all znodes below it.
    Tree,
}

options! {
    /// Options of [`NodeCache`](crate::NodeCache), [`ChildrenCache`](crate::ChildrenCache) and
    /// [`TreeCache`](crate::TreeCache).
    ///
    /// ```
    /// # use zk_recipes::{cache::*, *};
    /// # zk_testkit::run_example(async |zk, _| {
    /// let options = CacheOptions::default().bytes_max(1 << 20);
    /// let cache = TreeCache::with_options(&zk, "/config", options);
    /// # Ok(()) });
    /// ```
    #[derive(Copy)]
    CacheOptions {
        /// Sets the limit for the memory of the cache, in bytes. A cache that needs more fails with
        /// [`Error::CacheTooLarge`](crate::Error::CacheTooLarge), and tries again after a second
        /// for each megabyte. Default: 256 MiB.
        bytes_max(usize): usize = 256 << 20;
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
        self.0.nodes.children(parent)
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

    /// The znodes that differ from an older version, in the order of their paths.
    pub(crate) fn changes_since(&self, older: &Self) -> Vec<Change> {
        older.0.nodes.differences(&self.0.nodes)
    }

    pub(crate) fn is_same_version(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

named_stream! {
    /// The changes of a cache. The stream begins with a [`Change::Created`] for each existing
    /// znode. Several quick changes of one znode may appear as one change, so a slow reader costs
    /// no memory. A znode that was deleted and created again appears as a deletion and a creation.
    /// The stream returns an error only when the cache ends.
    ///
    /// ```
    /// # use zk_recipes::{cache::*, *};
    /// # zk_testkit::run_example(async |zk, _| {
    /// let mut changes: Changes = TreeCache::new(&zk, "/config").changes();
    /// while let Some(change) = changes.next().await {
    ///     match change? {
    ///         Change::Synced { .. } => break,
    ///         change => println!("{change:?}"),
    ///     }
    /// }
    /// # Ok(()) });
    /// ```
    Changes => Result<Change>
}

/// A local copy of znodes.
pub(crate) type ZnodeCache = LocalCopy<Snapshot>;

impl ZnodeCache {
    pub(crate) fn start(
        zk: &Handle,
        root: String,
        scope: CacheScope,
        options: CacheOptions,
    ) -> Self {
        let policy = RetryPolicy::until_answered().connection_losses_max(CONNECTION_LOSSES_MAX);
        Self::spawn(|states| {
            let updater = CacheUpdater {
                zk: zk.with_retry(policy),
                root,
                scope,
                options,
                states,
                nodes: NodeMap::default(),
                used_bytes: 0,
                outdated_paths: BTreeMap::new(),
                unreadable_paths: BTreeSet::new(),
                root_acl_version: None,
                uncached_children: 0,
                acl_pause: acl_poll_interval(),
                acl_checked_at: now(),
                is_complete: false,
                has_changed: false,
                last_read_zxid: Zxid::ZERO,
                zxid: Zxid::ZERO,
            };
            updater.run()
        })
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
            let mut changes = new.changes_since(&old);
            if new.0.sync_count > old.0.sync_count {
                changes.push(Change::Synced { zxid: new.zxid() });
            }
            old = new;
            stream::iter(changes).map(Ok)
        });
        Changes::new(changes.try_flatten())
    }
}

enum CacheEvent {
    Watch(WatchEvent),
    Disconnected,
}

type CacheEvents = BoxStream<'static, Result<CacheEvent>>;

/// How much of an outdated path must be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ReadDepth {
    /// Only the znode. Events report changes below it.
    Node,
    /// The znode and everything below it.
    Tree,
}

/// The result of a read: the znode and, if the read has listed them, its children. `None` if the
/// znode does not exist.
type NodeWithChildren = Option<(Node, Option<ChildListing>)>;

/// The state of the task.
struct CacheUpdater {
    zk: Handle,
    root: String,
    scope: CacheScope,
    options: CacheOptions,
    states: watch::Sender<CopyState<Snapshot>>,
    nodes: NodeMap,
    used_bytes: usize,
    outdated_paths: BTreeMap<String, ReadDepth>,
    unreadable_paths: BTreeSet<String>,
    /// The `aversion` of the root before the znodes below it were read, if the root exists.
    root_acl_version: Option<i32>,
    /// How many more children the root had than the copy, at the last check.
    uncached_children: i64,
    acl_pause: Duration,
    acl_checked_at: Instant,
    /// Whether the next snapshot is a change for the readers.
    has_changed: bool,
    /// Whether the copy has missed no event since it became complete.
    is_complete: bool,
    /// The newest zxid in the replies of the last round of reads.
    last_read_zxid: Zxid,
    /// The copy contains every transaction up to this zxid.
    zxid: Zxid,
}

impl CacheUpdater {
    async fn run(mut self) -> Error {
        let mut backoff = TaskBackoff::new(&self.zk, &self.root);
        loop {
            let Err(error) = self.follow_changes().await;
            let is_too_large = matches!(error, Error::CacheTooLarge { .. });
            self.set_status(if error.is_transient() || error.session_end().is_some() {
                CopyStatus::Loading
            } else {
                CopyStatus::Failed(error.clone())
            });
            (self.nodes, self.used_bytes, self.is_complete) = Default::default();
            self.outdated_paths.clear();
            if let Err(end) = backoff.pause(error).await {
                return end;
            }
            if is_too_large {
                // Each attempt reads up to the limit. This keeps the load below 1 MB per second.
                let pause = Duration::from_micros(self.options.bytes_max as u64);
                let _has_elapsed = timeout(pause, self.zk.session().ended()).await;
            }
        }
    }

    async fn follow_changes(&mut self) -> Result<Infallible> {
        check_path(&self.root)?;
        let mut events = self.add_watch().await?;
        self.on_gap();
        let mut rounds = 0;
        loop {
            self.read_outdated_paths(&mut events).await?;
            let is_walking = self
                .outdated_paths
                .values()
                .any(|depth| *depth == ReadDepth::Tree);
            rounds = if is_walking { 0 } else { rounds + 1 };
            if self.outdated_paths.is_empty() || rounds >= UNPUBLISHED_ROUNDS_MAX {
                self.publish_snapshot();
                rounds = 0;
            }
            loop {
                let check_at = self.acl_checked_at + self.acl_pause;
                if !is_walking && now() >= check_at {
                    self.check_acls(&mut events).await?;
                } else if !self.outdated_paths.is_empty() {
                    break;
                } else if let Ok(event) = timeout_at(check_at, events.next()).await {
                    self.on_event(event)?;
                    self.drain_events(&mut events)?;
                }
            }
        }
    }

    async fn add_watch(&self) -> Result<CacheEvents> {
        let disconnects = self
            .zk
            .states()
            .filter(|change| ready(!is_connected(change.to)));
        let watch = self.zk.watch(&*self.root);
        let events = match self.scope {
            CacheScope::Node => watch.data().await?,
            _ => watch.recursive().await?,
        };
        let events = events.map(|event| Ok(CacheEvent::Watch(event?)));
        let events = stream::select(disconnects.map(|_| Ok(CacheEvent::Disconnected)), events);
        Ok(events.boxed())
    }

    /// A change of an ACL fires no watch, and servers drop the events of unreadable znodes.
    async fn check_acls(&mut self, events: &mut CacheEvents) -> Result<()> {
        let root = self.zk.exists(&*self.root).into_future();
        let root = self.wait_for_reply(root, events).await??;
        self.drain_events(events)?;
        if root.map(|stat| stat.aversion) != self.root_acl_version {
            self.mark_root_outdated(ReadDepth::Tree);
        } else if let (Some(root), CacheScope::Children | CacheScope::Tree) = (root, self.scope)
            && self.outdated_paths.is_empty()
        {
            let cached = self.nodes.children(&self.root).count() as i64;
            let uncached = i64::from(root.num_children) - cached;
            if std::mem::replace(&mut self.uncached_children, uncached) != uncached {
                self.mark_root_outdated(ReadDepth::Tree);
            }
        }
        let unreadable = self.unreadable_paths.iter().cloned();
        self.outdated_paths
            .extend(unreadable.map(|path| (path, ReadDepth::Tree)));
        (self.acl_checked_at, self.acl_pause) =
            (now(), acl_poll_interval().min(self.acl_pause * 2));
        Ok(())
    }

    /// Handles events during the wait, because their queue is short.
    async fn wait_for_reply<T>(
        &mut self,
        reply: impl Future<Output = T>,
        events: &mut CacheEvents,
    ) -> Result<T> {
        let mut reply = std::pin::pin!(reply);
        loop {
            tokio::select! {
                biased;
                event = events.next() => self.on_event(event)?,
                reply = &mut reply => return Ok(reply),
            }
        }
    }

    /// Reads all outdated paths. Paths that change meanwhile are outdated again afterwards.
    async fn read_outdated_paths(&mut self, events: &mut CacheEvents) -> Result<()> {
        let outdated_paths = std::mem::take(&mut self.outdated_paths);
        let (zk, scope, root) = (&self.zk.clone(), self.scope, &self.root.clone());
        let has_lists = outdated_paths
            .values()
            .any(|depth| *depth == ReadDepth::Tree);
        let reader = &ChildReader {
            zk,
            copy: &if has_lists {
                self.nodes.clone()
            } else {
                NodeMap::default()
            },
            follows_tree: scope == CacheScope::Tree,
            bytes_left: &AtomicUsize::new(self.options.bytes_max),
        };
        let too_large = &self.too_large_error();
        let mut reads = stream::iter(outdated_paths)
            .map(|(path, depth)| async move {
                let lists =
                    scope == CacheScope::Tree || scope == CacheScope::Children && path == *root;
                let found = read_node(reader, &path, lists && depth > ReadDepth::Node).await;
                (path, depth, found)
            })
            .buffered(CONCURRENT_READS_MAX);
        let mut newest = Zxid::ZERO;
        // The replies are handled in the order of the paths. So children that a parent no longer
        // has are removed before the parent's other children are replaced.
        while let Some((path, depth, found)) = self.wait_for_reply(reads.next(), events).await? {
            let (found, zxid) = match found {
                Ok(None) => return Err(too_large.clone()),
                Ok(Some(found)) => {
                    if self.unreadable_paths.remove(&path) && depth == ReadDepth::Node {
                        self.outdated_paths.insert(path.clone(), ReadDepth::Tree);
                    }
                    found
                }
                Err(error) if error.kind() == ErrorKind::NoAuth && path != self.root => {
                    self.on_unreadable(&path);
                    (None, error.zxid())
                }
                Err(error) => return Err(error.into()),
            };
            newest = newest.max(zxid);
            if path == self.root {
                self.root_acl_version = found.as_ref().map(|(node, _)| match depth {
                    ReadDepth::Tree => node.stat.aversion,
                    // A root that an event has revealed may have been unreadable since its
                    // creation.
                    ReadDepth::Node => self.root_acl_version.unwrap_or(0),
                });
            }
            match found {
                Some((node, children)) if self.has_parent(&path) => {
                    self.on_node_read(&path, depth, node, children)?;
                }
                _ => self.remove(&path),
            }
        }
        self.drain_events(events)?;
        // If paths are outdated again, another client has changed them since the previous round. So
        // the copy contains every transaction up to that round.
        let before = std::mem::replace(&mut self.last_read_zxid, newest);
        self.zxid = if self.outdated_paths.is_empty() {
            newest
        } else {
            before
        };
        Ok(())
    }

    fn drain_events(&mut self, events: &mut CacheEvents) -> Result<()> {
        while let Some(event) = events.next().now_or_never() {
            self.on_event(event)?;
        }
        Ok(())
    }

    fn on_event(&mut self, event: Option<Result<CacheEvent>>) -> Result<()> {
        match event.ok_or(Error::Stopped)?? {
            // Servers without persistent watches cause no gap. The reply to this read ends the
            // wait.
            CacheEvent::Disconnected => {
                self.set_status(CopyStatus::Loading);
                self.mark_root_outdated(ReadDepth::Node);
            }
            CacheEvent::Watch(event) => match event.path() {
                None => self.on_gap(),
                Some(path) if self.is_in_scope(path) => {
                    self.has_changed = true;
                    self.outdated_paths
                        .entry(path.to_owned())
                        .or_insert(ReadDepth::Node);
                }
                Some(_) => {}
            },
        }
        Ok(())
    }

    fn on_gap(&mut self) {
        if std::mem::take(&mut self.is_complete) {
            self.set_status(CopyStatus::Loading);
        }
        self.mark_root_outdated(ReadDepth::Tree);
    }

    fn mark_root_outdated(&mut self, depth: ReadDepth) {
        let entry = self.outdated_paths.entry(self.root.clone());
        let marked = entry.or_insert(depth);
        *marked = depth.max(*marked);
    }

    fn set_status(&self, status: CopyStatus) {
        self.states.send_modify(|state| state.status = status);
    }

    fn is_in_scope(&self, path: &str) -> bool {
        let below_root = path
            .strip_prefix(&self.root)
            .unwrap_or(path)
            .trim_start_matches('/');
        let is_selected = match self.scope {
            CacheScope::Node => below_root.is_empty(),
            CacheScope::Children => !below_root.contains('/'),
            CacheScope::NodeAndChild(name) => below_root.is_empty() || below_root == name,
            CacheScope::Tree => true,
        };
        is_selected
            && is_in_subtree(path, &self.root)
            && !below_root.split('/').any(is_reserved_name)
    }

    /// Whether the copy contains the parent of a znode. The connection can be lost between the read
    /// of a znode and the read of its parent. If the parent is gone by then, the znode is gone as
    /// well.
    fn has_parent(&self, path: &str) -> bool {
        self.scope != CacheScope::Tree
            || path == self.root
            || self.nodes.get(parent_of(path)).is_some()
    }

    fn on_node_read(
        &mut self,
        path: &str,
        depth: ReadDepth,
        node: Node,
        children: Option<ChildListing>,
    ) -> Result<()> {
        if self.scope != CacheScope::Children || path != self.root {
            self.insert(path, node)?;
        }
        if let (CacheScope::NodeAndChild(name), ReadDepth::Tree) = (self.scope, depth)
            && path == self.root
        {
            self.outdated_paths.insert(child_path(path, name), depth);
        }
        children.map_or(Ok(()), |children| self.on_children_read(path, children))
    }

    fn on_children_read(&mut self, parent: &str, children: ChildListing) -> Result<()> {
        children.gone.iter().for_each(|path| self.remove(path));
        // Each parent in the copy is read again, because it may have lost all its children.
        let known = self.nodes.children(parent).map(|child| child.path());
        let parents = known.filter(|path| self.nodes.subtree(path).nth(1).is_some());
        (self.outdated_paths).extend(parents.map(|path| (path.to_owned(), ReadDepth::Tree)));
        for child in children.changed {
            let path = child_path(parent, &child.name);
            match child.node {
                _ if !self.is_in_scope(&path) => {}
                Some(node) => {
                    self.unreadable_paths.remove(&path);
                    let is_parent = node.stat.num_children > 0 && self.scope == CacheScope::Tree;
                    self.insert(&path, node)?;
                    self.outdated_paths
                        .extend(is_parent.then_some((path, ReadDepth::Tree)));
                }
                None => {
                    self.on_unreadable(&path);
                    self.remove(&path);
                }
            }
        }
        Ok(())
    }

    fn on_unreadable(&mut self, path: &str) {
        if self.unreadable_paths.insert(path.to_owned()) {
            warn!(
                path,
                "the cache leaves out a znode until this client may read it"
            );
            self.acl_pause = ACL_PAUSE_MIN;
        }
    }

    fn too_large_error(&self) -> Error {
        let (path, bytes_max) = (self.root.clone(), self.options.bytes_max);
        Error::CacheTooLarge { path, bytes_max }
    }

    fn insert(&mut self, path: &str, node: Node) -> Result<()> {
        let node = CachedNode::new(path, node);
        if self.nodes.get(path).is_some_and(|known| **known == node) {
            return Ok(());
        }
        self.has_changed = true;
        self.used_bytes += estimate_node_bytes(&node);
        if let Some(old) = self.nodes.insert(Arc::new(node)) {
            self.used_bytes -= estimate_node_bytes(&old);
        }
        if self.used_bytes > self.options.bytes_max {
            return Err(self.too_large_error());
        }
        Ok(())
    }

    /// Removes a znode and all znodes below it.
    fn remove(&mut self, path: &str) {
        let paths = self.nodes.subtree(path).map(|node| node.path().to_owned());
        for path in paths.collect::<Vec<_>>() {
            if let Some(old) = self.nodes.remove(&path) {
                self.has_changed = true;
                self.used_bytes -= estimate_node_bytes(&old);
            }
        }
    }

    fn publish_snapshot(&mut self) {
        let has_become_complete = !std::mem::replace(&mut self.is_complete, true);
        let has_changed = std::mem::take(&mut self.has_changed) || has_become_complete;
        self.states.send_modify(|state| {
            state.value = Snapshot(Arc::new(CacheContents {
                nodes: self.nodes.clone(),
                zxid: self.zxid,
                sync_count: state.value.0.sync_count + u64::from(has_become_complete),
            }));
            state.version += u64::from(has_changed);
            let (zk, is_partial) = (self.zk.clone(), !self.unreadable_paths.is_empty());
            state.status = CopyStatus::Synced { zk, is_partial };
        });
    }
}

fn estimate_node_bytes(node: &CachedNode) -> usize {
    NODE_OVERHEAD_BYTES + node.path().len() + node.data().len()
}

/// Reads a znode. Also returns the zxid of the last reply. Returns `None` if the children are too
/// large for the cache.
async fn read_node(
    reader: &ChildReader<'_>,
    path: &str,
    lists_children: bool,
) -> zk_client::Result<Option<(NodeWithChildren, Zxid)>> {
    let (node, zxid) = reader.zk.get(path).optional().with_zxid().await?;
    let Some(stat) = node
        .as_ref()
        .map(|node| node.stat)
        .filter(|_| lists_children)
    else {
        return Ok(Some((node.map(|node| (node, None)), zxid)));
    };
    if stat.num_children == 0 {
        let listing = reader.without_children(path);
        return Ok(Some((node.map(|node| (node, Some(listing))), zxid)));
    }
    match reader.read(path).await {
        Ok(listing) => Ok(listing.map(|listing| {
            let zxid = listing.zxid;
            (node.map(|node| (node, Some(listing))), zxid)
        })),
        Err(error) if error.kind() == ErrorKind::NoNode => Ok(Some((None, error.zxid()))),
        Err(error) => Err(error),
    }
}
