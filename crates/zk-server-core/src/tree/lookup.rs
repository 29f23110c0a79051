//! Finds the child of a node by its name. One hash table for the whole tree has the keys (parent,
//! name).
//!
//! The table consists of many shards that grow separately. So no single insertion has to move all
//! entries. A clone is a view that shares each shard until the original changes it.

use alloc::boxed::Box;
use alloc::vec::Vec;

use hashbrown::HashTable;
use hashbrown::hash_table::Entry;
use triomphe::Arc;

use super::ROOT_ID;
use super::node::{self, NodePages, NodeRecord};
use crate::util::hash::{HashKey, is_sparse};

/// Comparing the names of this many children costs less than hashing one name. The upper levels of
/// most trees are that narrow.
const COMPARED_CHILDREN_MAX: u32 = 4;
const SHARDS: usize = 1024;
const UNDISTRIBUTED_NODES_MAX: usize = 1 << 14;
const MISSING_SHARD_MESSAGE: &str = "a hash chooses a shard below SHARDS";

#[derive(Debug, Clone)]
pub(crate) struct ChildIndex {
    key: HashKey,
    /// The numbers of the nodes. A growing shard hashes their names again, because storing the
    /// hashes would double the memory.
    shards: Box<[Arc<HashTable<u32>>]>,
}

/// Nodes that are added to a [`ChildIndex`] together. The CPU then loads each shard once, and
/// no shard has to grow step by step.
#[derive(Debug)]
pub(super) struct UnindexedNodes {
    /// The nodes that are not in `by_shard` yet. Distributing one node misses the CPU's
    /// caches. In a short loop, the CPU waits for many such misses at once.
    undistributed: Vec<(ChildHash, u32)>,
    /// For each shard, the [`ChildHash::in_shard`] and the number of each node.
    by_shard: Vec<Vec<(u32, u32)>>,
    used_shards: Vec<usize>,
}

/// The hash of a parent and a name.
#[derive(Debug, Clone, Copy)]
struct ChildHash {
    shard: usize,
    in_shard: u32,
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
        let mut rest = path.strip_prefix('/')?.as_bytes();
        let mut parent = ROOT_ID;
        while let Some(slash) = memchr::memchr(b'/', rest) {
            parent = self.find(nodes, parent, rest.get(..slash)?)?;
            rest = rest.get(slash + 1..)?;
        }
        self.find(nodes, parent, rest)
    }

    #[inline(always)] // A call for each level costs a read 1 % more instructions.
    pub(super) fn find(&self, nodes: &NodePages, parent: u32, name: &[u8]) -> Option<u32> {
        let extras = nodes.get(parent).extras();
        if extras.child_count <= COMPARED_CHILDREN_MAX {
            let mut children = node::siblings(nodes, extras.first_child);
            return Some(children.find(|(_, child)| child.name_bytes() == name)?.0);
        }
        let hash = ChildHash::new(&self.key, parent, name);
        let shard = self.shards.get(hash.shard).expect(MISSING_SHARD_MESSAGE);
        let is_there = |&id: &u32| has_key(nodes.get(id), parent, name);
        shard.find(table_hash(hash.in_shard), is_there).copied()
    }

    /// Adds a node of `nodes`. Its parent must have no other child with the same name.
    pub(super) fn insert(&mut self, nodes: &NodePages, id: u32) {
        let hash = ChildHash::of_node(&self.key, nodes.get(id));
        let shard = shard_mut(&mut self.shards, hash.shard);
        shard.insert_unique(table_hash(hash.in_shard), id, node_hasher(&self.key, nodes));
    }

    /// Moves all `unindexed` nodes into the index. They must be in `nodes`.
    ///
    /// # Errors
    /// The number of a node whose parent has another child with the same name.
    pub(super) fn extend(
        &mut self,
        nodes: &NodePages,
        unindexed: &mut UnindexedNodes,
    ) -> Result<(), u32> {
        let hash_node = node_hasher(&self.key, nodes);
        unindexed.distribute();
        for shard in unindexed.used_shards.drain(..) {
            let added = unindexed.by_shard.get_mut(shard).map(core::mem::take);
            let added = added.expect(MISSING_SHARD_MESSAGE);
            let shard = shard_mut(&mut self.shards, shard);
            shard.reserve(added.len(), hash_node);
            for (hash, id) in added {
                let is_twin = |&other: &u32| {
                    let node = nodes.get(id);
                    has_key(nodes.get(other), node.parent, node.name_bytes())
                };
                match shard.entry(table_hash(hash), is_twin, hash_node) {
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
        let hash = ChildHash::of_node(&self.key, nodes.get(id));
        let shard = shard_mut(&mut self.shards, hash.shard);
        let found = shard.find_entry(table_hash(hash.in_shard), |&other| other == id);
        found
            .expect("every node but the root is in the table")
            .remove();
        if is_sparse(shard) {
            shard.shrink_to_fit(node_hasher(&self.key, nodes));
        }
    }
}

impl UnindexedNodes {
    pub(super) fn new() -> Self {
        Self {
            undistributed: Vec::new(),
            by_shard: alloc::vec![Vec::new(); SHARDS],
            used_shards: Vec::new(),
        }
    }

    pub(super) fn push(&mut self, key: &HashKey, id: u32, node: &NodeRecord) {
        self.undistributed.push((ChildHash::of_node(key, node), id));
        if self.undistributed.len() == UNDISTRIBUTED_NODES_MAX {
            self.distribute();
        }
    }

    fn distribute(&mut self) {
        for (hash, id) in self.undistributed.drain(..) {
            let shard = self.by_shard.get_mut(hash.shard);
            let shard = shard.expect(MISSING_SHARD_MESSAGE);
            if shard.is_empty() {
                self.used_shards.push(hash.shard);
            }
            shard.push((hash.in_shard, id));
        }
    }
}

impl ChildHash {
    #[expect(clippy::cast_possible_truncation, reason = "takes parts of the hash")]
    #[inline]
    fn new(key: &HashKey, parent: u32, name: &[u8]) -> Self {
        let hash = key.hash_child(parent, name);
        Self {
            shard: choose_shard((hash >> 48) as u16),
            in_shard: hash as u32,
        }
    }

    fn of_node(key: &HashKey, node: &NodeRecord) -> Self {
        Self::new(key, node.parent, node.name_bytes())
    }
}

fn has_key(node: &NodeRecord, parent: u32, name: &[u8]) -> bool {
    node.parent == parent && node.name_bytes() == name
}

/// Computes the hash of a node from its number.
fn node_hasher(key: &HashKey, nodes: &NodePages) -> impl Fn(&u32) -> u64 + Copy {
    |&id| table_hash(ChildHash::of_node(key, nodes.get(id)).in_shard)
}

/// The first shard gets twice as many hashes as the last one. Equal shards would all have to grow
/// at about the same time.
#[expect(clippy::cast_possible_truncation, reason = "it is below SHARDS")]
const fn choose_shard(hash: u16) -> usize {
    // The slope of x² + 2x doubles between 0 and 1, where the value reaches 3.
    const ONE: u64 = 1 << u16::BITS;
    let x = hash as u64;
    ((x * x + 2 * x * ONE) / (3 * ONE * ONE / SHARDS as u64)) as usize
}

/// A table uses the lowest and the highest bits of its hash.
const fn table_hash(in_shard: u32) -> u64 {
    (in_shard as u64) << 32 | in_shard as u64
}

fn shard_mut(shards: &mut [Arc<HashTable<u32>>], shard: usize) -> &mut HashTable<u32> {
    Arc::make_mut(shards.get_mut(shard).expect(MISSING_SHARD_MESSAGE))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shares_of_the_shards_differ_by_a_factor_of_two() {
        let mut hashes = [0; SHARDS];
        for hash in 0..=u16::MAX {
            hashes[choose_shard(hash)] += 1;
        }
        assert!(hashes.iter().all(|count| (48..=97).contains(count)));
        assert!(hashes[0] >= 95 && hashes[SHARDS - 1] <= 49);
    }
}
