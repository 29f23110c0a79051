//! The znodes of a snapshot with the sizes of their subtrees. Hashes stand for the data and the
//! ACLs, so that the memory does not grow with the data.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;

use serde::Serialize;
use zk_proto::path::parent_of;
use zk_proto::{Acl, SnapshotNode, StatPersisted};
use zk_storage::{RealFileSystem, SinkError, SnapshotPart, read_snapshot};

use super::snapshot::{OPEN_ACL_ID, to_cli_error};
use crate::output::start_spinner;

/// The znodes of a snapshot, by path.
pub(super) type TreeSummary = BTreeMap<String, NodeSummary>;

/// One znode.
#[derive(Debug)]
pub(super) struct NodeSummary {
    pub(super) data_hash: u64,
    pub(super) acl_hash: u64,
    pub(super) stat: StatPersisted,
    pub(super) subtree: SubtreeSize,
}

/// The size of a znode and everything below it, or the difference between two such sizes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub(super) struct SubtreeSize {
    pub(super) znodes: i64,
    pub(super) data_bytes: i64,
}

/// Reads and verifies a snapshot.
pub(super) fn read_tree_summary(file: &Path) -> crate::error::Result<TreeSummary> {
    let _spinner = start_spinner(format!("reading {}", file.display()));
    let mut tree = TreeSummary::new();
    let mut acl_hashes = BTreeMap::from([(OPEN_ACL_ID, hash(vec![Acl::open()]))]);
    let read = read_snapshot(&RealFileSystem, file, |_, part| {
        match part {
            SnapshotPart::Session(_) => {}
            SnapshotPart::Acl(id, acl) => _ = acl_hashes.insert(id, hash(acl)),
            SnapshotPart::Node(node) => {
                let unknown = || format!("{:?} has the unknown ACL {}", node.path, node.acl);
                add_node(
                    &mut tree,
                    &node,
                    *acl_hashes.get(&node.acl).ok_or_else(unknown)?,
                )?;
            }
        }
        Ok(())
    });
    read.map_err(|error| to_cli_error(file, error))?;
    Ok(tree)
}

/// The number of names in a path. The root has none.
pub(super) fn depth_of(path: &str) -> usize {
    path.split('/').filter(|name| !name.is_empty()).count()
}

fn add_node(
    tree: &mut TreeSummary,
    node: &SnapshotNode<'_>,
    acl_hash: u64,
) -> Result<(), SinkError> {
    let mut path = if node.path.is_empty() { "/" } else { node.path };
    let data_bytes = i64::try_from(node.data.unwrap_or_default().len())?;
    let summary = NodeSummary {
        data_hash: hash(node.data),
        acl_hash,
        stat: node.stat,
        subtree: SubtreeSize::default(),
    };
    tree.insert(path.to_owned(), summary);
    for _ in 0..=depth_of(path) {
        let missing = || format!("{:?} has no parent", node.path);
        let subtree = &mut tree.get_mut(path).ok_or_else(missing)?.subtree;
        subtree.znodes += 1;
        subtree.data_bytes += data_bytes;
        path = parent_of(path);
    }
    Ok(())
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
