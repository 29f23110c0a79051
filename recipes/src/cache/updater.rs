//! The task that keeps a cache up to date.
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
//!
//! Every loop over znodes consumes Tokio's budget, so the task yields after about a hundred znodes.
//! A large cache would otherwise delay the pings of its thread until sessions expire.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use futures::future::{join_all, try_join, try_join_all};
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt, stream};
use tokio::sync::watch;
use tokio::task::coop::{consume_budget, unconstrained};
use tokio::time::{Instant, timeout, timeout_at};
use tracing::warn;
use zk_client::__private::{NodeReply, READS_PER_REQUEST_MAX};
use zk_client::ops::Child;
use zk_client::{ErrorKind, Handle, Node, RetryPolicy, State, WatchEnd, WatchEvent, Zxid};
use zk_proto::path::parent_of;

use crate::cache::child_listing::{ChildListing, ChildReader};
use crate::cache::index::{SharedIndex, update_index};
use crate::cache::local_copy::{CopyState, CopyStatus};
use crate::cache::node_map::{CachedNode, NodeMap, is_in_subtree};
use crate::cache::znode_cache::{CacheScope, Snapshot};
use crate::error::{Error, Result};
use crate::layout::{child_path, is_reserved_name};
use crate::support::arguments::check_path;
use crate::support::attempts::TaskBackoff;
use crate::support::clock::now;
use crate::support::environment::acl_poll_interval;
use crate::support::stale_reads::sync_unless_read_only;

/// Number of batches that are in flight at the same time. A batch holds the data of many znodes, so
/// the depth of the client's pipeline would need too much memory.
const CONCURRENT_BATCHES_MAX: usize = 16;

/// Number of consecutive rounds that may end with another change. After that, the copy is published
/// anyway. Otherwise a tree that changes all the time would never be published. Rounds that
/// discover more znodes to read do not count.
const UNPUBLISHED_ROUNDS_MAX: u32 = 4;

/// A read that loses this many connections is logged as a failure. The read itself may be the
/// cause, because the client closes the connection if a reply is too long.
const CONNECTION_LOSSES_MAX: u32 = 8;

/// The interval between two checks of the ACLs after a refused read. It doubles with each check, up
/// to the normal interval.
const ACL_BACKOFF_MIN: Duration = Duration::from_millis(250);

/// Estimated memory of a znode in bytes, without its path and data.
const NODE_OVERHEAD_BYTES: usize = 200;

/// The settings of a cache.
pub(super) struct CacheSpec {
    pub(super) root: String,
    /// Further roots in the same snapshots, for a scope that lists no children.
    pub(super) other_roots: Vec<String>,
    pub(super) scope: CacheScope,
    pub(super) max_bytes: usize,
    pub(super) index: Option<SharedIndex>,
}

/// Keeps a cache up to date. After a failure, it begins again with an empty copy, while the readers
/// keep the last snapshot. Returns the reason why no attempt can succeed any more.
pub(super) async fn update_cache(
    zk: Handle,
    spec: CacheSpec,
    states: watch::Sender<CopyState<Snapshot>>,
) -> Error {
    let policy = RetryPolicy::until_answered().max_connection_losses(CONNECTION_LOSSES_MAX);
    let zk = zk.with_retry(policy);
    let mut backoff = TaskBackoff::new(&zk, &spec.root);
    let mut has_synced = false;
    loop {
        let Err(error) = CacheUpdater::run(&zk, &spec, &states, &mut has_synced).await;
        let status = if error.is_transient() || error.session_end().is_some() {
            CopyStatus::Loading
        } else {
            CopyStatus::Failed(error.clone())
        };
        states.send_modify(|state| state.status = status);

        let is_too_large = matches!(error, Error::CacheTooLarge { .. });
        let waited = backoff.wait_after(error).await;
        if let Err(end) = waited {
            return end;
        }
        if is_too_large {
            // Each attempt reads up to the limit. This keeps the load below 1 MB per second.
            let delay = Duration::from_micros(spec.max_bytes as u64);
            let _has_elapsed = timeout(delay, zk.session().ended()).await;
        }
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

/// The result of reading an outdated path.
struct NodeRead {
    /// `None` if the znode does not exist.
    node: Option<Node>,
    /// Empty unless the read has listed the children.
    children: ChildListing,
    /// The zxid of the last reply.
    zxid: Zxid,
}

impl NodeRead {
    fn without_children(node: Option<Node>, zxid: Zxid) -> Self {
        Self {
            node,
            children: ChildListing::default(),
            zxid,
        }
    }
}

/// The state of the task from its start or its last failure on.
struct CacheUpdater<'a> {
    zk: &'a Handle,
    spec: &'a CacheSpec,
    states: &'a watch::Sender<CopyState<Snapshot>>,
    events: CacheEvents,

    /// The copy, which can be ahead of the published snapshot.
    nodes: NodeMap,
    used_bytes: usize,
    outdated_paths: BTreeMap<String, ReadDepth>,
    /// Whether the next snapshot is a change for the readers.
    has_changed: bool,
    /// Whether the copy has missed no event since it became complete.
    is_complete: bool,
    /// The newest zxid in the replies of the last round of reads.
    last_read_zxid: Zxid,
    /// The copy contains every transaction up to this zxid.
    zxid: Zxid,

    unreadable_paths: BTreeSet<String>,
    /// The `aversion` of each existing root before the znodes below it were read.
    acl_versions: BTreeMap<String, i32>,
    /// How many more children the root had than the copy, at the last check.
    uncached_children: i64,
    /// The time between the last check of the ACLs and the next check.
    acl_backoff: Duration,
    acl_checked_at: Instant,
}

impl<'a> CacheUpdater<'a> {
    /// Reads the znodes and follows their changes until a failure.
    async fn run(
        zk: &'a Handle,
        spec: &'a CacheSpec,
        states: &'a watch::Sender<CopyState<Snapshot>>,
        has_synced: &mut bool,
    ) -> Result<Infallible> {
        spec.roots().try_for_each(check_path)?;
        // The first read must see all finished writes. The watch reports the later ones.
        let sync = async {
            if !*has_synced {
                sync_unless_read_only(zk, &spec.root).await?;
                *has_synced = true;
            }
            Ok(())
        };
        let (events, ()) = try_join(add_watch(zk, spec), sync).await?;
        let mut updater = Self {
            zk,
            spec,
            states,
            events,
            nodes: NodeMap::default(),
            used_bytes: 0,
            outdated_paths: BTreeMap::new(),
            has_changed: false,
            is_complete: false,
            last_read_zxid: Zxid::ZERO,
            zxid: Zxid::ZERO,
            unreadable_paths: BTreeSet::new(),
            acl_versions: BTreeMap::new(),
            uncached_children: 0,
            acl_backoff: acl_poll_interval(),
            acl_checked_at: now(),
        };
        updater.mark_roots_outdated(ReadDepth::Tree);
        updater.follow_changes().await
    }

    async fn follow_changes(&mut self) -> Result<Infallible> {
        let mut unpublished_rounds = 0;
        loop {
            self.read_outdated_paths().await?;
            if self.has_outdated_tree() {
                unpublished_rounds = 0;
                continue;
            }
            unpublished_rounds += 1;
            if self.outdated_paths.is_empty() || unpublished_rounds >= UNPUBLISHED_ROUNDS_MAX {
                self.publish_snapshot().await;
                unpublished_rounds = 0;
            }
            self.wait_for_outdated_path().await?;
        }
    }

    fn has_outdated_tree(&self) -> bool {
        self.outdated_paths
            .values()
            .any(|depth| *depth == ReadDepth::Tree)
    }

    /// Handles events and checks the ACLs until there is a path to read.
    async fn wait_for_outdated_path(&mut self) -> Result<()> {
        loop {
            let check_at = self.acl_checked_at + self.acl_backoff;
            if now() >= check_at {
                self.check_acls().await?;
                continue;
            }
            if !self.outdated_paths.is_empty() {
                return Ok(());
            }
            let event = timeout_at(check_at, self.events.next()).await;
            if let Ok(event) = event {
                self.on_event(event)?;
                self.drain_events()?;
            }
        }
    }

    /// Looks for changes that no event reports. A change of an ACL fires no watch, and servers drop
    /// the events of unreadable znodes.
    async fn check_acls(&mut self) -> Result<()> {
        for root in self.spec.roots() {
            self.check_root(root).await?;
        }
        for path in &self.unreadable_paths {
            consume_budget().await;
            self.outdated_paths.insert(path.clone(), ReadDepth::Tree);
        }

        self.acl_checked_at = now();
        self.acl_backoff = acl_poll_interval().min(self.acl_backoff * 2);
        Ok(())
    }

    async fn check_root(&mut self, root: &str) -> Result<()> {
        let stat = self.zk.exists(root).into_future();
        let stat = self.wait_for_reply(stat).await??;
        self.drain_events()?;

        if stat.map(|stat| stat.aversion) != self.acl_versions.get(root).copied() {
            self.mark_roots_outdated(ReadDepth::Tree);
        } else if let Some(stat) = stat
            && self.spec.follows_children_of(root)
            && self.outdated_paths.is_empty()
        {
            let mut uncached_children = i64::from(stat.num_children);
            for _child in self.nodes.children(root) {
                consume_budget().await;
                uncached_children -= 1;
            }
            if uncached_children != self.uncached_children {
                self.uncached_children = uncached_children;
                self.mark_roots_outdated(ReadDepth::Tree);
            }
        }
        Ok(())
    }

    /// Reads all outdated paths. Paths that change meanwhile are outdated again afterwards.
    async fn read_outdated_paths(&mut self) -> Result<()> {
        let spec = self.spec;
        self.mark_named_children_outdated();
        // Only listings need the copy.
        let copy = if self.has_outdated_tree() {
            self.nodes.clone()
        } else {
            NodeMap::default()
        };
        let reader = &ChildReader {
            zk: self.zk,
            copy,
            follows_tree: spec.scope == CacheScope::Tree,
            bytes_left: AtomicUsize::new(spec.max_bytes),
            too_large_error: spec.too_large_error(),
        };
        let outdated_paths = std::mem::take(&mut self.outdated_paths);
        let mut reads = stream::iter(outdated_paths)
            .chunks(READS_PER_REQUEST_MAX)
            .map(|batch| read_batch(reader, spec, batch))
            .buffered(CONCURRENT_BATCHES_MAX)
            .flat_map(stream::iter);

        // The replies are handled in the order of the paths. So children that a parent no longer
        // has are removed before the parent's other children are replaced.
        let mut newest_zxid = Zxid::ZERO;
        while let Some((path, depth, read)) = self.wait_for_reply(reads.next()).await? {
            self.share_thread().await?;
            let read = self.record_readability(&path, depth, read)?;
            newest_zxid = newest_zxid.max(read.zxid);
            self.on_node_read(&path, depth, read).await?;
        }
        self.drain_events()?;

        // If paths are outdated again, another client has changed them since the previous round. So
        // the copy contains every transaction up to that round.
        self.zxid = if self.outdated_paths.is_empty() {
            newest_zxid
        } else {
            self.last_read_zxid
        };
        self.last_read_zxid = newest_zxid;
        Ok(())
    }

    /// Lets the children that the scope names share the request that reads the root.
    fn mark_named_children_outdated(&mut self) {
        let CacheScope::NodeAndChildren { watched, unwatched } = self.spec.scope else {
            return;
        };
        for root in self.spec.roots() {
            let Some(&depth) = self.outdated_paths.get(root) else {
                continue;
            };
            self.mark_outdated(child_path(root, unwatched), ReadDepth::Node);
            if depth == ReadDepth::Tree {
                self.mark_outdated(child_path(root, watched), depth);
            }
        }
    }

    /// Waits for a reply, and handles events meanwhile, because their queue could overflow.
    async fn wait_for_reply<T>(&mut self, reply: impl Future<Output = T>) -> Result<T> {
        let mut reply = std::pin::pin!(reply);
        loop {
            tokio::select! {
                biased;
                event = self.events.next() => self.on_event(event)?,
                reply = &mut reply => return Ok(reply),
            }
        }
    }

    /// Yields if Tokio's budget is used up, and then handles the events that have arrived.
    async fn share_thread(&mut self) -> Result<()> {
        consume_budget().await;
        self.drain_events()
    }

    /// Handles every event that has arrived, even if the budget is used up.
    fn drain_events(&mut self) -> Result<()> {
        while let Some(event) = unconstrained(self.events.next()).now_or_never() {
            self.on_event(event)?;
        }
        Ok(())
    }

    fn on_event(&mut self, event: Option<Result<CacheEvent>>) -> Result<()> {
        match event.ok_or(Error::Stopped)?? {
            // Read the root again, so that the status stays `Loading` until a server answers.
            CacheEvent::Disconnected => {
                self.report_loading();
                self.mark_roots_outdated(ReadDepth::Node);
            }
            CacheEvent::Watch(event) => match event.path() {
                None => self.on_gap(),
                Some(path) if self.spec.is_in_scope(path) => {
                    self.has_changed = true;
                    self.mark_outdated(path.to_owned(), ReadDepth::Node);
                }
                Some(_) => {}
            },
        }
        Ok(())
    }

    /// Marks everything as outdated, because the watch may have missed events.
    fn on_gap(&mut self) {
        if self.is_complete {
            self.is_complete = false;
            self.report_loading();
        }
        self.mark_roots_outdated(ReadDepth::Tree);
    }

    fn mark_roots_outdated(&mut self, depth: ReadDepth) {
        for root in self.spec.roots() {
            self.mark_outdated(root.to_owned(), depth);
        }
    }

    fn mark_outdated(&mut self, path: String, depth: ReadDepth) {
        let marked = self.outdated_paths.entry(path).or_insert(depth);
        *marked = depth.max(*marked);
    }

    fn report_loading(&self) {
        self.states
            .send_modify(|state| state.status = CopyStatus::Loading);
    }

    /// Records whether the client may read a znode. An unreadable znode below the root counts as
    /// missing.
    fn record_readability(
        &mut self,
        path: &str,
        depth: ReadDepth,
        read: Result<NodeRead>,
    ) -> Result<NodeRead> {
        match read {
            Ok(read) => {
                let was_unreadable = self.unreadable_paths.remove(path);
                if was_unreadable && depth == ReadDepth::Node {
                    self.mark_outdated(path.to_owned(), ReadDepth::Tree);
                }
                Ok(read)
            }
            Err(Error::Client(error))
                if error.kind() == ErrorKind::NoAuth && !self.spec.is_root(path) =>
            {
                if self.spec.is_in_scope(path) {
                    self.on_unreadable(path);
                }
                Ok(NodeRead::without_children(None, error.zxid()))
            }
            Err(error) => Err(error),
        }
    }

    fn on_unreadable(&mut self, path: &str) {
        let is_new = self.unreadable_paths.insert(path.to_owned());
        if is_new {
            warn!(
                path,
                "the cache leaves out a znode until this client may read it"
            );
            self.acl_backoff = ACL_BACKOFF_MIN;
        }
    }

    async fn on_node_read(&mut self, path: &str, depth: ReadDepth, read: NodeRead) -> Result<()> {
        let is_root = self.spec.is_root(path);
        if is_root {
            let old_version = self.acl_versions.remove(path);
            let version = read.node.as_ref().map(|node| match depth {
                ReadDepth::Tree => node.stat.aversion,
                // Only the root was read, so keep the old version. For a new root, assume 0: if its
                // ACL has changed since its creation, the next check reads the whole tree.
                ReadDepth::Node => old_version.unwrap_or(0),
            });
            self.acl_versions
                .extend(version.map(|version| (path.to_owned(), version)));
        }
        let Some(node) = read.node.filter(|_| self.has_parent(path)) else {
            return self.remove_subtree(path).await;
        };

        let has_root = !matches!(self.spec.scope, CacheScope::Children | CacheScope::Members);
        if !is_root || has_root {
            self.insert(path, node).await?;
        }
        self.on_children_read(path, read.children).await
    }

    /// Whether the copy contains the parent of a znode. The connection can be lost between the read
    /// of a znode and the read of its parent. If the parent is gone by then, the znode is gone as
    /// well.
    fn has_parent(&self, path: &str) -> bool {
        self.spec.scope != CacheScope::Tree
            || path == self.spec.root
            || self.nodes.get(parent_of(path)).is_some()
    }

    async fn on_children_read(&mut self, parent: &str, children: ChildListing) -> Result<()> {
        for path in children.gone {
            self.remove_subtree(&path).await?;
        }
        // Each parent in the copy is read again, because it may have lost all its children.
        for path in children.copied_parents {
            self.share_thread().await?;
            if self.nodes.get(&path).is_some() {
                self.mark_outdated(path, ReadDepth::Tree);
            }
        }
        for child in children.changed {
            self.share_thread().await?;
            self.on_child_read(parent, child).await?;
        }
        Ok(())
    }

    async fn on_child_read(&mut self, parent: &str, child: Child) -> Result<()> {
        if is_reserved_name(&child.name) {
            return Ok(());
        }
        let path = child_path(parent, &child.name);
        let Some(node) = child.node else {
            self.on_unreadable(&path);
            return self.remove_subtree(&path).await;
        };
        self.unreadable_paths.remove(&path);
        if node.stat.num_children > 0 && self.spec.follows_children_of(&path) {
            self.mark_outdated(path.clone(), ReadDepth::Tree);
        }
        self.insert(&path, node).await
    }

    /// Stores a znode. An equal copy stays, so that snapshots keep sharing it.
    async fn insert(&mut self, path: &str, node: Node) -> Result<()> {
        if self.spec.scope == CacheScope::Members && node.stat.ephemeral_owner == 0 {
            return self.remove_subtree(path).await;
        }
        let node = CachedNode::new(path, node.data, node.stat);
        if self.nodes.get(path).is_some_and(|known| **known == node) {
            return Ok(());
        }
        self.has_changed = true;
        self.used_bytes += estimate_node_bytes(&node);
        let replaced = self.nodes.insert(Arc::new(node));
        if let Some(replaced) = replaced {
            self.used_bytes -= estimate_node_bytes(&replaced);
        }
        if self.used_bytes > self.spec.max_bytes {
            return Err(self.spec.too_large_error());
        }
        Ok(())
    }

    /// Removes a znode and all znodes below it.
    async fn remove_subtree(&mut self, path: &str) -> Result<()> {
        loop {
            self.share_thread().await?;
            let Some(node) = self.nodes.subtree(path).next().cloned() else {
                return Ok(());
            };
            self.nodes.remove(node.path());
            self.used_bytes -= estimate_node_bytes(&node);
            self.has_changed = true;
        }
    }

    async fn publish_snapshot(&mut self) {
        let has_become_complete = !self.is_complete;
        let has_changed = self.has_changed || has_become_complete;
        self.is_complete = true;
        self.has_changed = false;

        let old = self.states.borrow().value.clone();
        let new = old.successor(self.nodes.clone(), self.zxid, has_become_complete);
        if let Some(index) = &self.spec.index {
            update_index(index, &old, &new).await;
        }
        self.states.send_modify(|state| {
            state.value = new;
            state.version += u64::from(has_changed);
            state.status = CopyStatus::Synced {
                zk: self.zk.clone(),
                is_partial: !self.unreadable_paths.is_empty(),
            };
        });
    }
}

impl CacheSpec {
    fn roots(&self) -> impl Iterator<Item = &str> {
        let roots = std::iter::once(&self.root).chain(&self.other_roots);
        roots.map(String::as_str)
    }

    fn is_root(&self, path: &str) -> bool {
        self.roots().any(|root| root == path)
    }

    /// Whether an event at `path` concerns the cache.
    fn is_in_scope(&self, path: &str) -> bool {
        self.roots().any(|root| self.is_in_scope_of(root, path))
    }

    fn is_in_scope_of(&self, root: &str, path: &str) -> bool {
        let below_root = path.strip_prefix(root).unwrap_or(path);
        let below_root = below_root.trim_start_matches('/');
        let is_selected = match self.scope {
            CacheScope::Node => below_root.is_empty(),
            CacheScope::Children | CacheScope::Members => !below_root.contains('/'),
            CacheScope::NodeAndChildren { watched, .. } => ["", watched].contains(&below_root),
            CacheScope::Tree => true,
        };
        is_selected && is_in_subtree(path, root) && !below_root.split('/').any(is_reserved_name)
    }

    /// Whether the cache contains all children of the znode at `path`.
    fn follows_children_of(&self, path: &str) -> bool {
        match self.scope {
            CacheScope::Node | CacheScope::NodeAndChildren { .. } => false,
            CacheScope::Children | CacheScope::Members => path == self.root,
            CacheScope::Tree => true,
        }
    }

    fn too_large_error(&self) -> Error {
        Error::CacheTooLarge {
            path: self.root.clone(),
            max_bytes: self.max_bytes,
        }
    }
}

/// Sets the watch of a cache. Returns its events together with the losses of the connection.
async fn add_watch(zk: &Handle, spec: &CacheSpec) -> Result<CacheEvents> {
    let disconnects = zk
        .states()
        .filter(|change| {
            ready(!matches!(
                change.to,
                State::Connected | State::ConnectedReadOnly
            ))
        })
        .map(|_| Ok(CacheEvent::Disconnected));
    let watches = spec.roots().map(|root| watch_root(zk, root, spec.scope));
    let events = stream::select_all(try_join_all(Vec::from_iter(watches)).await?);
    let events = events.map(|event| Ok(CacheEvent::Watch(event?)));
    Ok(stream::select(disconnects, events).boxed())
}

async fn watch_root(
    zk: &Handle,
    root: &str,
    scope: CacheScope,
) -> Result<BoxStream<'static, Result<WatchEvent, WatchEnd>>> {
    let watch = zk.watch(root);
    Ok(match scope {
        CacheScope::Node => watch.data().await?.boxed(),
        CacheScope::NodeAndChildren { watched, .. } => {
            // The child's own children count too, because its Stat shows their number.
            let child = zk.watch(child_path(root, watched));
            let (root, child) = try_join(watch.data().into_future(), child.into_future()).await?;
            stream::select(root, child).boxed()
        }
        CacheScope::Children | CacheScope::Members | CacheScope::Tree => {
            watch.recursive().await?.boxed()
        }
    })
}

async fn read_batch(
    reader: &ChildReader<'_>,
    spec: &CacheSpec,
    batch: Vec<(String, ReadDepth)>,
) -> Vec<(String, ReadDepth, Result<NodeRead>)> {
    let paths = Vec::from_iter(batch.iter().map(|(path, _)| path.clone()));
    let replies = reader.zk.get_all(&paths).await;
    let mut reads = Vec::new();
    for ((path, depth), reply) in batch.into_iter().zip(replies) {
        reads.push(async move {
            let lists_children = depth == ReadDepth::Tree && spec.follows_children_of(&path);
            let read = finish_read(reader, &path, reply, lists_children).await;
            (path, depth, read)
        });
    }
    join_all(reads).await
}

async fn finish_read(
    reader: &ChildReader<'_>,
    path: &str,
    reply: NodeReply,
    lists_children: bool,
) -> Result<NodeRead> {
    let (node, zxid) = match reply {
        Ok((node, zxid)) => (Some(node), zxid),
        Err(error) if error.kind() == ErrorKind::NoNode => (None, error.zxid()),
        Err(error) => return Err(error.into()),
    };
    let listing = match &node {
        // Most reads list nothing. The box keeps their futures small.
        Some(node) if lists_children => Box::pin(reader.read(path, &node.stat)).await,
        _ => return Ok(NodeRead::without_children(node, zxid)),
    };
    match listing {
        Ok(children) => Ok(NodeRead {
            node,
            zxid: zxid.max(children.zxid),
            children,
        }),
        Err(Error::Client(error)) if error.kind() == ErrorKind::NoNode => {
            Ok(NodeRead::without_children(None, error.zxid()))
        }
        Err(error) => Err(error),
    }
}

fn estimate_node_bytes(node: &CachedNode) -> usize {
    NODE_OVERHEAD_BYTES + node.path().len() + node.data().len()
}
