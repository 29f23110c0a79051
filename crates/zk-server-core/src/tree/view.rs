//! Views of the tree, from which snapshots are written.

use alloc::string::String;
use core::fmt;

use zk_proto::{Acl, SnapshotNode, Zxid};

use super::acl::{self, AclPages};
use super::arena::NO_SLOT;
use super::node::NodePages;
use super::{ROOT_ID, Tree};

/// The tree after one transaction. A view is cheap to create, never changes, and can be read from
/// any thread. While a view exists, the tree copies each page before it first changes it.
#[derive(Clone)]
pub struct TreeView {
    nodes: NodePages,
    node_count: usize,
    acls: AclPages,
    acls_end: u32,
    zxid: Zxid,
    digest: u64,
    znode_bytes: usize,
    snapshot_bytes: u64,
}

impl Tree {
    /// A view of the current tree.
    #[must_use]
    pub fn view(&self) -> TreeView {
        let (acls, acls_end) = self.acls.view();
        TreeView {
            nodes: self.nodes.pages().clone(),
            node_count: self.nodes.len(),
            acls,
            acls_end,
            zxid: self.last_zxid,
            digest: self.digest,
            znode_bytes: self.znode_bytes,
            snapshot_bytes: self.snapshot_bytes(),
        }
    }

    /// Notes that a snapshot has a view of the current tree.
    pub(crate) fn on_view_taken(&mut self) {
        self.viewed_zxid = self.last_zxid;
        self.nodes.on_view_taken();
        self.acls.on_view_taken();
    }

    /// The memory of all pages, znodes and ACLs that the tree has replaced or removed while a
    /// snapshot had them. The count only grows.
    pub(crate) const fn superseded_bytes(&self) -> u64 {
        self.nodes.superseded_bytes() + self.superseded_body_bytes + self.acls.superseded_bytes()
    }
}

impl TreeView {
    /// The last transaction that is contained in the view.
    #[must_use]
    pub const fn zxid(&self) -> Zxid {
        self.zxid
    }

    /// The digest of the tree.
    #[must_use]
    pub const fn digest(&self) -> u64 {
        self.digest
    }

    /// Number of nodes that [`nodes`](Self::nodes) returns.
    #[must_use]
    pub const fn node_count(&self) -> usize {
        self.node_count
    }

    /// The memory of the nodes, in bytes.
    #[must_use]
    pub const fn znode_bytes(&self) -> usize {
        self.znode_bytes
    }

    /// The approximate length of a snapshot of the nodes.
    #[must_use]
    pub const fn snapshot_bytes(&self) -> u64 {
        self.snapshot_bytes
    }

    /// The ACLs in use with their numbers, in ascending order. The open ACL is not included. Nodes
    /// refer to it with the number −1.
    pub fn acls(&self) -> impl Iterator<Item = (i64, &[Acl])> {
        acl::with_snapshot_ids(&self.acls, self.acls_end)
    }

    /// The nodes in pre-order: each node comes directly before its descendants.
    #[must_use]
    pub fn nodes(&self) -> NodeWalk<'_> {
        NodeWalk {
            nodes: &self.nodes,
            remaining: self.node_count,
            current: None,
            path: String::new(),
            walked_bytes: 0,
        }
    }
}

/// Shows counts instead of all nodes.
impl fmt::Debug for TreeView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TreeView")
            .field("zxid", &self.zxid)
            .field("nodes", &self.node_count)
            .finish_non_exhaustive()
    }
}

/// Returns the nodes of a [`TreeView`] one by one.
pub struct NodeWalk<'a> {
    nodes: &'a NodePages,
    /// Number of remaining nodes.
    remaining: usize,
    /// The last returned node.
    current: Option<u32>,
    /// The path of the last returned node.
    path: String,
    walked_bytes: usize,
}

impl NodeWalk<'_> {
    /// The next node. The first one is the root, with the path `""`. `None` after the last one.
    pub fn next_node(&mut self) -> Option<SnapshotNode<'_>> {
        self.remaining = self.remaining.checked_sub(1)?;
        let next = self.current.map_or(ROOT_ID, |at| self.advance(at));
        self.current = Some(next);
        let record = self.nodes.get(next);
        self.walked_bytes += record.memory_bytes();
        Some(SnapshotNode {
            path: &self.path,
            data: record.data(),
            acl: record.acl.to_snapshot_id(),
            stat: record.persisted_stat(),
        })
    }

    /// The memory of the returned nodes. It ends at [`TreeView::znode_bytes`].
    #[must_use]
    pub const fn walked_bytes(&self) -> usize {
        self.walked_bytes
    }

    fn advance(&mut self, mut at: u32) -> u32 {
        let mut next = self.nodes.get(at).extras().first_child;
        while next == NO_SLOT {
            let record = self.nodes.get(at);
            self.path.truncate(self.path.len() - record.name_len() - 1);
            (at, next) = (record.parent, record.next_sibling);
        }
        self.path.push('/');
        self.path.push_str(self.nodes.get(next).name());
        next
    }
}

impl fmt::Debug for NodeWalk<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeWalk")
            .field("path", &self.path)
            .field("left", &self.remaining)
            .finish_non_exhaustive()
    }
}
