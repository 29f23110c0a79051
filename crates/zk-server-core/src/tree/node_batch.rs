//! The part of loading a node that does not depend on other nodes: its memory and its digest. One
//! thread can do this part while another thread builds the tree.

use alloc::string::String;
use alloc::vec::Vec;

use zk_proto::SnapshotNode;

use super::node::NodeRecord;
use super::split_path;

/// A batch of this size still fits into the CPU's cache.
const NODES_MAX: usize = 1_024;
const PATH_BYTES_MAX: usize = 128 << 10;

/// Consecutive nodes of a snapshot, for [`TreeLoader::add_batch`](super::TreeLoader::add_batch).
#[derive(Debug, Default)]
pub struct NodeBatch {
    /// The paths of the nodes, one after the other.
    pub(super) paths: String,
    pub(super) nodes: Vec<UnlinkedNode>,
}

/// A node of a snapshot that is not part of a tree yet.
#[derive(Debug)]
pub(super) struct UnlinkedNode {
    pub(super) record: NodeRecord,
    /// The number of its ACL in the snapshot.
    pub(super) acl: i64,
    pub(super) path_len: usize,
}

impl NodeBatch {
    /// Adds the next node.
    pub fn push(&mut self, node: &SnapshotNode<'_>) {
        self.paths.push_str(node.path);
        self.nodes.push(UnlinkedNode::new(node));
    }

    /// Whether the caller should [take](Self::take) the nodes now.
    #[must_use]
    pub const fn is_full(&self) -> bool {
        self.nodes.len() >= NODES_MAX || self.paths.len() >= PATH_BYTES_MAX
    }

    /// Returns the nodes, and leaves an empty batch with room for as many.
    #[must_use]
    pub fn take(&mut self) -> Self {
        let empty = Self {
            paths: String::with_capacity(self.paths.len()),
            nodes: Vec::with_capacity(self.nodes.len()),
        };
        core::mem::replace(self, empty)
    }
}

impl UnlinkedNode {
    pub(super) fn new(node: &SnapshotNode<'_>) -> Self {
        let name = split_path(node.path).map_or("", |(_, name)| name);
        Self {
            record: NodeRecord::new(node.path, name, node.data, node.stat),
            acl: node.acl,
            path_len: node.path.len(),
        }
    }
}
