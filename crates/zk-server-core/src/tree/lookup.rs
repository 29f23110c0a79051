//! Finds the child of a node by its name. One hash table for the whole tree has the keys (parent,
//! name).
//!
//! The table consists of many shards that grow separately. So no single insertion has to move all
//! entries. A clone is a view that shares each shard until the original changes it.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::ops::Range;

use hashbrown::HashTable;
use hashbrown::hash_table::Entry;
use triomphe::Arc;

use super::ROOT_ID;
use super::node::{self, NodePages, NodeRecord};
use crate::util::hash::HashKey;

/// Comparing the names of this many children costs less than hashing one name. The upper levels of
/// most trees are that narrow.
const COMPARED_CHILDREN_MAX: u32 = 4;
const SHARDS: u64 = 1024;
const MISSING_SHARD_MESSAGE: &str = "a hash chooses a shard below SHARDS";
/// Number of nodes that are sorted by shard before they are added.
const NODES_PER_BATCH: u32 = 1 << 16;
/// The shards reserve memory in advance if each gets at least this many nodes.
const PREALLOCATED_NODES_MIN: usize = 8;

#[derive(Debug, Clone)]
pub(crate) struct ChildIndex {
    key: HashKey,
    /// The numbers of the nodes. A growing shard hashes their names again, because storing the
    /// hashes would double the memory.
    shards: Box<[Arc<HashTable<u32>>]>,
}

impl ChildIndex {
    pub(super) fn new(key: HashKey) -> Self {
        let empty = Arc::new(HashTable::new());
        Self {
            key,
            shards: (0..SHARDS).map(|_| Arc::clone(&empty)).collect(),
        }
    }

    pub(super) const fn hash_key(&self) -> &HashKey {
        &self.key
    }

    /// The node at `path`. Both `"/"` and `""` name the root.
    pub(super) fn find_path(&self, nodes: &NodePages, path: &str) -> Option<u32> {
        if path.is_empty() || path == "/" {
            return Some(ROOT_ID);
        }
        let mut names = path
            .strip_prefix('/')?
            .as_bytes()
            .split(|&byte| byte == b'/');
        names.try_fold(ROOT_ID, |parent, name| self.find(nodes, parent, name))
    }

    #[inline(always)] // A call for each level costs a read 1 % more instructions.
    pub(super) fn find(&self, nodes: &NodePages, parent: u32, name: &[u8]) -> Option<u32> {
        let extras = nodes.get(parent).extras();
        if extras.child_count <= COMPARED_CHILDREN_MAX {
            let mut children = node::siblings(nodes, extras.first_child);
            return Some(children.find(|(_, child)| child.name_bytes() == name)?.0);
        }
        let hash = self.key.hash_child(parent, name);
        let shard = (self.shards.get(shard_of(hash))).expect(MISSING_SHARD_MESSAGE);
        let is_there = |&id: &u32| has_key(nodes.get(id), parent, name);
        shard.find(hash, is_there).copied()
    }

    /// Adds a node of `nodes`. Its parent must have no other child with the same name.
    pub(super) fn insert(&mut self, nodes: &NodePages, id: u32) {
        let hash_node = node_hasher(&self.key, nodes);
        let hash = hash_node(&id);
        shard_mut(&mut self.shards, hash).insert_unique(hash, id, hash_node);
    }

    /// Adds a range of nodes, which must already be in `nodes`. This is much faster than adding
    /// each node separately.
    ///
    /// # Errors
    /// The number of a node whose parent has another child with the same name.
    pub(super) fn extend(&mut self, nodes: &NodePages, ids: Range<u32>) -> Result<(), u32> {
        let hash_node = node_hasher(&self.key, nodes);
        let each = ids.len() / self.shards.len();
        if each >= PREALLOCATED_NODES_MIN {
            for shard in &mut self.shards {
                Arc::make_mut(shard).reserve(each + each / 8, hash_node);
            }
        }
        for start in ids.clone().step_by(NODES_PER_BATCH as usize) {
            let batch = start..ids.end.min(start.saturating_add(NODES_PER_BATCH));
            let mut batch: Vec<(u64, u32)> = batch.map(|id| (hash_node(&id), id)).collect();
            // In this order, the processor loads each shard once for a batch, and not once for each
            // node.
            batch.sort_unstable_by_key(|&(hash, _)| shard_of(hash));
            for (hash, id) in batch {
                let is_twin = |&other: &u32| {
                    let node = nodes.get(id);
                    has_key(nodes.get(other), node.parent, node.name_bytes())
                };
                match shard_mut(&mut self.shards, hash).entry(hash, is_twin, hash_node) {
                    Entry::Occupied(_) => return Err(id),
                    Entry::Vacant(vacant) => vacant.insert(id),
                };
            }
        }
        Ok(())
    }

    /// Bytes of the tables.
    #[cfg(test)]
    pub(super) fn allocated_bytes(&self) -> usize {
        let shards = self.shards.iter();
        shards
            .map(|shard| shard.allocation_size() + size_of_val(&**shard))
            .sum()
    }

    /// Removes a node, which must still be in `nodes`.
    ///
    /// # Panics
    /// If the node is not in the table.
    pub(super) fn remove(&mut self, nodes: &NodePages, id: u32) {
        let hash = node_hasher(&self.key, nodes)(&id);
        let found = shard_mut(&mut self.shards, hash).find_entry(hash, |&other| other == id);
        found
            .expect("every node but the root is in the table")
            .remove();
    }
}

fn has_key(node: &NodeRecord, parent: u32, name: &[u8]) -> bool {
    node.parent == parent && node.name_bytes() == name
}

/// Computes the hash of a node from its number.
fn node_hasher(key: &HashKey, nodes: &NodePages) -> impl Fn(&u32) -> u64 + Copy {
    |&id| {
        let node = nodes.get(id);
        key.hash_child(node.parent, node.name_bytes())
    }
}

/// Chooses a shard with the middle bits of a hash, because the tables use the lowest and highest.
const fn shard_of(hash: u64) -> usize {
    ((hash >> 32) % SHARDS) as usize
}

fn shard_mut(shards: &mut [Arc<HashTable<u32>>], hash: u64) -> &mut HashTable<u32> {
    Arc::make_mut(shards.get_mut(shard_of(hash)).expect(MISSING_SHARD_MESSAGE))
}
