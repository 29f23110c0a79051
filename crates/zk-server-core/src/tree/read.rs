//! Read access to the tree.

use alloc::borrow::Cow;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;
use zk_proto::{EphemeralOwner, SessionId, Stat, StatPersisted, Zxid};

use super::acl::{AclLists, SharedAcl};
use super::arena::NO_SLOT;
use super::digest::NodeDigest;
use super::lookup::ChildIndex;
use super::node::{self, NodePages, NodeRecord};
use super::{ROOT_ID, Tree};

/// The position of a walk over containers and znodes with a time to live. The default is the
/// beginning.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ReaperCursor {
    is_in_ttls: bool,
    next: u32,
}

impl Tree {
    /// The znode at `path`. Both `"/"` and `""` name the root. `None` if there is no such znode or
    /// `path` is not valid.
    #[must_use]
    pub fn get(&self, path: &str) -> Option<NodeRef<'_>> {
        self.find(path).map(|id| self.node(id))
    }

    /// The znode at `path`, or else its nearest ancestor that exists.
    pub(crate) fn nearest_node(&self, path: &str) -> NodeRef<'_> {
        let mut node = self.node(ROOT_ID);
        for name in path.split('/').skip(1) {
            let Some(child) = node.child(name) else {
                break;
            };
            node = child;
        }
        node
    }

    /// The zxid of the last applied transaction.
    #[must_use]
    pub const fn last_zxid(&self) -> Zxid {
        self.last_zxid
    }

    /// The digest of the whole tree, in digest version 2.
    #[must_use]
    pub const fn digest(&self) -> u64 {
        self.digest
    }

    /// Number of znodes as Apache's server counts them. The root counts twice, because it has two
    /// paths.
    #[must_use]
    pub fn node_count(&self) -> usize {
        self.nodes.len() + 1
    }

    /// Sum of the lengths of all paths, in UTF-16 units, and of all data, in bytes.
    #[must_use]
    pub const fn approximate_data_size(&self) -> u64 {
        self.content_size + 1
    }

    /// The approximate length of a snapshot of this tree.
    pub(crate) fn snapshot_bytes(&self) -> u64 {
        /// Two lengths, the number of the ACL, and the stat.
        const ZNODE_OVERHEAD_BYTES: u64 = 76;
        self.content_size + self.nodes.len() as u64 * ZNODE_OVERHEAD_BYTES
    }

    /// Number of znodes below `path`. `None` if there is no znode at `path`.
    #[must_use]
    pub fn descendant_count(&self, path: &str) -> Option<usize> {
        let top = self.find(path)?;
        Some(self.nodes.get(top).extras().descendant_count as usize)
    }

    /// Number of ephemeral znodes.
    #[must_use]
    pub const fn ephemeral_count(&self) -> usize {
        self.ephemeral_count
    }

    /// The sessions that own ephemeral znodes, in order of their ids.
    pub fn sessions_with_ephemerals(&self) -> impl Iterator<Item = SessionId> {
        self.ephemerals.keys().copied()
    }

    /// Paths of the session's ephemeral znodes. Their order depends only on the history of the
    /// tree.
    pub fn ephemerals_of(&self, session: SessionId) -> impl Iterator<Item = String> {
        self.ephemeral_ids(session).map(|id| self.path(id))
    }

    /// The ephemeral znodes from a cursor on, in order of their owners: the next cursor, and the
    /// path. A cursor is an owner and the number of a znode.
    pub fn ephemerals_from(
        &self,
        (owner, id): (SessionId, u32),
    ) -> impl Iterator<Item = ((SessionId, u32), String)> {
        self.ephemerals
            .range(owner..)
            .flat_map(move |(&of, owned)| {
                let first = if of == owner { id } else { 0 };
                let ids = owned.ids.range(first..);
                ids.map(move |&id| ((of, id + 1), self.path(id)))
            })
    }

    pub(crate) fn ephemeral_count_of(&self, session: SessionId) -> usize {
        self.ephemerals
            .get(&session)
            .map_or(0, |owned| owned.ids.len())
    }

    /// The numbers of the session's ephemeral znodes, for [`NodeView::path`].
    pub(crate) fn ephemeral_ids(&self, session: SessionId) -> impl Iterator<Item = u32> {
        let owned = self.ephemerals.get(&session);
        owned.into_iter().flat_map(|owned| &owned.ids).copied()
    }

    /// Length of the paths of the session's ephemeral znodes.
    pub(crate) fn ephemeral_path_bytes(&self, session: SessionId) -> usize {
        self.ephemerals
            .get(&session)
            .map_or(0, |owned| owned.path_bytes)
    }

    /// The first ephemeral znode of the session with the number `from` or a higher one, and its
    /// number.
    pub(crate) fn first_ephemeral_from(
        &self,
        session: SessionId,
        from: u32,
    ) -> Option<(u32, NodeRef<'_>)> {
        let &id = self.ephemerals.get(&session)?.ids.range(from..).next()?;
        Some((id, self.node(id)))
    }

    /// The containers and znodes with a time to live from a position on, each with the position
    /// after it. A walk can continue at a position even if the tree has changed.
    pub(crate) fn reapable_from(
        &self,
        from: ReaperCursor,
    ) -> impl Iterator<Item = (ReaperCursor, NodeRef<'_>)> {
        let ReaperCursor { is_in_ttls, next } = from;
        let containers = (!is_in_ttls).then(|| self.containers.range(next..));
        let containers = containers.into_iter().flatten().map(|&id| (false, id));
        let first_ttl = if is_in_ttls { next } else { 0 };
        let ttls = self.ttl_nodes.range(first_ttl..).map(|&id| (true, id));
        containers.chain(ttls).map(|(is_in_ttls, id)| {
            let next = id + 1;
            (ReaperCursor { is_in_ttls, next }, self.node(id))
        })
    }

    /// The number of containers and znodes with a time to live.
    pub(crate) fn reapable_count(&self) -> usize {
        self.containers.len() + self.ttl_nodes.len()
    }

    /// The containers, in a stable order.
    pub fn containers(&self) -> impl Iterator<Item = NodeRef<'_>> {
        self.containers.iter().map(|&id| self.node(id))
    }

    /// The znodes with a time to live, in a stable order.
    pub fn ttl_nodes(&self) -> impl Iterator<Item = NodeRef<'_>> {
        self.ttl_nodes.iter().map(|&id| self.node(id))
    }

    /// The numbers of `top` and all its descendants, in pre-order.
    pub(super) fn subtree(&self, top: u32) -> impl Iterator<Item = u32> {
        core::iter::successors(Some(top), move |&id| {
            node::next_in_subtree(self.nodes.pages(), top, id)
        })
    }

    pub(crate) const fn node_view(&self) -> NodeView<'_> {
        NodeView {
            nodes: Cow::Borrowed(self.nodes.pages()),
            acls: self.acls.lists(),
            extended_types: self.options.extended_types,
        }
    }

    pub(crate) const fn child_index(&self) -> &ChildIndex {
        &self.child_index
    }

    pub(super) fn path(&self, id: u32) -> String {
        self.node_view().path(id)
    }

    pub(super) fn stat(&self, id: u32) -> Stat {
        self.nodes.get(id).client_stat(self.options.extended_types)
    }

    pub(super) fn node(&self, id: u32) -> NodeRef<'_> {
        NodeRef {
            tree: self,
            id,
            record: self.nodes.get(id),
        }
    }
}

/// A znode, borrowed from its [`Tree`].
#[derive(Clone, Copy)]
pub struct NodeRef<'a> {
    pub(super) tree: &'a Tree,
    pub(super) id: u32,
    record: &'a NodeRecord,
}

impl<'a> NodeRef<'a> {
    /// The path, which is built from the names of the ancestors.
    #[must_use]
    pub fn path(&self) -> String {
        self.tree.path(self.id)
    }

    /// The stat as clients see it.
    #[must_use]
    pub fn stat(&self) -> Stat {
        self.tree.stat(self.id)
    }

    /// The stat that snapshots contain.
    #[must_use]
    pub fn persisted_stat(&self) -> StatPersisted {
        self.record.persisted_stat()
    }

    /// The data. `None` is null, which is not the same as empty.
    #[must_use]
    pub fn data(&self) -> Option<&'a [u8]> {
        self.record.data()
    }

    /// The data for a reply. Small data is copied, and large data is shared.
    #[must_use]
    pub fn data_bytes(&self) -> Option<Bytes> {
        self.record.data_bytes()
    }

    /// The access control list.
    #[must_use]
    pub fn acl(&self) -> &'a SharedAcl {
        self.tree.acls.get(self.record.acl)
    }

    /// Names of the children, in the order of czxid and then name.
    pub fn children(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        let first = self.record.extras().first_child;
        node::siblings(self.tree.nodes.pages(), first).map(|(_, child)| child.name())
    }

    /// The children, in the order of [`children`](Self::children).
    pub fn child_nodes(&self) -> impl Iterator<Item = Self> + use<'a> {
        let tree = self.tree;
        let first = self.record.extras().first_child;
        node::siblings(tree.nodes.pages(), first).map(move |(id, _)| tree.node(id))
    }

    /// The key by which siblings are ordered.
    pub(crate) fn order_key(&self) -> (Zxid, &'a [u8]) {
        (self.record.czxid, self.record.name_bytes())
    }

    pub(crate) fn child(&self, name: &str) -> Option<Self> {
        Some(self.tree.node(self.tree.child(self.id, name)?))
    }

    /// The last child, in the order of [`children`](Self::children).
    pub(crate) fn last_child(&self) -> Option<Self> {
        let first = self.record.extras().first_child;
        (first != NO_SLOT).then(|| self.tree.node(self.tree.nodes.get(first).prev_sibling))
    }

    /// The sibling before this znode, which must not be the root. `None` for the first child.
    pub(crate) fn previous_sibling(&self) -> Option<Self> {
        let previous = self.tree.node(self.record.prev_sibling);
        (previous.record.next_sibling == self.id).then_some(previous)
    }

    /// The position before this znode among its siblings, for [`NodeView::next_child`].
    pub(crate) const fn cursor(&self) -> ChildCursor {
        ChildCursor(self.id)
    }

    /// The current names of the children, to be read in chunks.
    #[must_use]
    pub fn child_names(&self) -> ChildNames {
        ChildNames(self.tree.node_view().to_view(), self.child_cursor())
    }

    /// The position before the first child, for [`NodeView::next_child`].
    pub(crate) fn child_cursor(&self) -> ChildCursor {
        ChildCursor(self.record.extras().first_child)
    }

    /// Number of children.
    #[must_use]
    pub fn num_children(&self) -> usize {
        self.record.extras().child_count as usize
    }

    /// The kind of znode.
    #[must_use]
    pub fn owner(&self) -> EphemeralOwner {
        self.tree.ephemeral_owner(self.id)
    }

    pub(crate) fn node_digest(&self) -> NodeDigest {
        self.record.digest()
    }

    /// The znode's digest, which is part of the sum that is the tree's digest.
    #[must_use]
    pub fn digest(&self) -> u32 {
        self.record.digest().value()
    }
}

/// Builds the paths of many znodes. Consecutive siblings reuse the path of their parent, because
/// building a path with a thousand levels is slow.
///
/// The tree must not create a znode while this value is in use. That znode could take the number of
/// a deleted parent.
#[derive(Debug)]
pub(crate) struct PathBuilder {
    parent: u32,
    /// Empty for the root.
    parent_path: String,
}

impl Default for PathBuilder {
    fn default() -> Self {
        Self {
            parent: ROOT_ID,
            parent_path: String::new(),
        }
    }
}

impl PathBuilder {
    /// The path of a znode below the root.
    pub(crate) fn path_of(&mut self, node: NodeRef<'_>) -> String {
        let parent = node.record.parent;
        if parent != self.parent {
            self.parent = parent;
            self.parent_path = match parent {
                ROOT_ID => String::new(),
                _ => node.tree.path(parent),
            };
        }
        [&self.parent_path, "/", node.record.name()].concat()
    }
}

/// The names of a znode's children at one moment. Later changes of the tree have no effect on them.
#[derive(Debug)]
pub struct ChildNames(NodeView<'static>, ChildCursor);

impl ChildNames {
    /// The next name, in the order of [`NodeRef::children`].
    #[expect(
        clippy::should_implement_trait,
        reason = "the name borrows from this value"
    )]
    pub fn next(&mut self) -> Option<&str> {
        Some(self.0.next_child(&mut self.1)?.name())
    }
}

/// A position in a list of children. It is valid for the state of the tree at which it was taken.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ChildCursor(u32);

impl ChildCursor {
    pub(crate) const END: Self = Self(NO_SLOT);
}

/// All znodes by their numbers, in the tree itself or as they were at one moment.
pub(crate) struct NodeView<'a> {
    nodes: Cow<'a, NodePages>,
    acls: AclLists<'a>,
    extended_types: bool,
}

/// A znode in a [`NodeView`].
pub(crate) struct ViewedNode<'a>(&'a NodeView<'a>, &'a NodeRecord);

impl<'a> ViewedNode<'a> {
    pub(crate) fn name(&self) -> &'a str {
        self.1.name()
    }

    /// The key by which siblings are ordered.
    pub(crate) fn order_key(&self) -> (Zxid, &'a [u8]) {
        (self.1.czxid, self.1.name_bytes())
    }

    pub(crate) fn child_cursor(&self) -> ChildCursor {
        ChildCursor(self.1.extras().first_child)
    }

    pub(crate) fn stat(&self) -> Stat {
        self.1.client_stat(self.0.extended_types)
    }

    pub(crate) fn data_bytes(&self) -> Option<Bytes> {
        self.1.data_bytes()
    }

    pub(crate) fn acl(&self) -> &'a SharedAcl {
        self.0.acls.get(self.1.acl)
    }
}

impl NodeView<'_> {
    /// A view that later changes do not affect. While it exists, the tree copies each page of
    /// znodes before it changes it.
    pub(crate) fn to_view(&self) -> NodeView<'static> {
        NodeView {
            nodes: Cow::Owned(NodePages::clone(&self.nodes)),
            acls: self.acls.to_view(),
            extended_types: self.extended_types,
        }
    }

    /// The znode at `path`. The index must be from the same moment as this view.
    pub(crate) fn get(&self, index: &ChildIndex, path: &str) -> Option<ViewedNode<'_>> {
        let id = index.find_path(&self.nodes, path)?;
        Some(ViewedNode(self, self.nodes.get(id)))
    }

    pub(crate) fn next_child(&self, cursor: &mut ChildCursor) -> Option<ViewedNode<'_>> {
        let child = (cursor.0 != NO_SLOT).then(|| self.nodes.get(cursor.0))?;
        cursor.0 = child.next_sibling;
        Some(ViewedNode(self, child))
    }

    pub(crate) fn path(&self, id: u32) -> String {
        if id == ROOT_ID {
            return "/".into();
        }
        let mut names = Vec::new();
        let mut at = id;
        while at != ROOT_ID {
            let record = self.nodes.get(at);
            names.push(record.name());
            at = record.parent;
        }
        let mut path = String::with_capacity(names.iter().map(|name| name.len() + 1).sum());
        for name in names.iter().rev() {
            path.push('/');
            path.push_str(name);
        }
        path
    }
}

impl fmt::Debug for NodeView<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeView").finish_non_exhaustive()
    }
}

impl fmt::Debug for NodeRef<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node")
            .field("path", &self.path())
            .field("stat", &self.stat())
            .finish_non_exhaustive()
    }
}
