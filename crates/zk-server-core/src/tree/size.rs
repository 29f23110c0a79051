//! The memory of the tree, as `limits.treeBytes` counts it. The count depends only on the content,
//! so it is the same on all servers, and a delete reduces it at once.

use alloc::vec::Vec;
use core::cmp::Reverse;

use zk_proto::Acl;

use super::arena::NO_SLOT;
use super::{ROOT_ID, Tree};

/// The record of a znode, its entry in the index, and the overhead of its allocations.
pub(crate) const ZNODE_BYTES: usize = 128;
/// The memory of a distinct ACL, and of each of its entries, without the texts.
const ACL_PART_BYTES: usize = 80;

pub(super) fn acl_bytes(acl: &[Acl]) -> usize {
    let entries = acl
        .iter()
        .map(|entry| ACL_PART_BYTES + entry.id.scheme.len() + entry.id.id.len());
    ACL_PART_BYTES + entries.sum::<usize>()
}

impl Tree {
    /// The estimated memory of all znodes and ACLs.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        self.subtree_bytes(ROOT_ID) + (self.name_bytes + self.acls.memory_bytes()) as u64
    }

    /// The first `visited_max` children of the root with the memory of their subtrees, the largest
    /// first. Names and ACLs do not count here.
    #[must_use]
    pub fn largest_subtrees(&self, visited_max: usize) -> Vec<(&str, u64)> {
        let mut subtrees = Vec::new();
        let mut id = self.nodes.get(ROOT_ID).extras().first_child;
        while id != NO_SLOT && subtrees.len() < visited_max {
            let node = self.nodes.get(id);
            subtrees.push((node.name(), self.subtree_bytes(id)));
            id = node.next_sibling;
        }
        subtrees.sort_by_key(|&(_, bytes)| Reverse(bytes));
        subtrees
    }

    /// The most bytes by which the tree grows if a znode gets this ACL.
    pub(crate) fn acl_growth(&self, acl: &[Acl]) -> usize {
        if self.acls.contains(acl) {
            0
        } else {
            acl_bytes(acl)
        }
    }

    fn subtree_bytes(&self, id: u32) -> u64 {
        let top = self.nodes.get(id);
        let below = top.extras();
        let count = u64::from(below.descendant_count) + 1;
        count * ZNODE_BYTES as u64 + top.data_len() as u64 + below.descendant_bytes
    }
}
