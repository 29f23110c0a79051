//! Immutable maps of znodes. Copying a map is cheap, because the copy shares all unchanged parts
//! with the original.
//!
//! ```text
//!    map ── chunk ── /a, /a/b, /a/c      at most 128 znodes in a chunk, in order of path:
//!        ├─ chunk ── /a-b, /b            a parent comes right before all that is below it
//!        └─ chunk ── /c, /d/e, /f
//! ```
//!
//! A change copies one chunk and the list of chunks. Two versions of a map differ only in the
//! chunks that they do not share, so comparing them is cheap.

use std::cmp::Ordering;
use std::sync::Arc;

use bytes::Bytes;
use zk_client::{Stat, Zxid};

use crate::layout::child_path;
use crate::support::environment::count_znode_visit;

const CHUNK_NODES_MAX: usize = 128;

/// A znode in a cache.
///
/// ```
/// # use zk_recipes::*;
/// # zk_testkit::run_example(async |zk, _| {
/// zk.ensure("/config/mode").await?;
/// let node = NodeCache::new(&zk, "/config/mode").ready().await?.unwrap();
/// assert_eq!((node.name(), node.stat().version), ("mode", 0));
/// # Ok(()) });
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CachedNode {
    path: Box<str>,
    data: Bytes,
    stat: Stat,
}

impl CachedNode {
    pub(crate) fn new(path: &str, data: Bytes, stat: Stat) -> Self {
        let path = path.into();
        Self { path, data, stat }
    }

    /// The path.
    #[must_use]
    pub fn path(&self) -> &str {
        &self.path
    }

    /// The last component of the path.
    #[must_use]
    pub fn name(&self) -> &str {
        self.path.rsplit('/').next().unwrap_or("")
    }

    /// The data.
    #[must_use]
    pub const fn data(&self) -> &Bytes {
        &self.data
    }

    /// The Stat. Its fields about children, such as `num_children`, can be outdated, because the
    /// cache does not read a znode again when only its children change.
    #[must_use]
    pub const fn stat(&self) -> &Stat {
        &self.stat
    }
}

/// A change of a cache.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Change {
    /// The znode was created.
    Created(Arc<CachedNode>),
    /// The data of the znode was replaced.
    #[non_exhaustive]
    Changed {
        /// The znode before the change.
        old: Arc<CachedNode>,
        /// The znode after the change.
        new: Arc<CachedNode>,
    },
    /// The znode was deleted.
    Deleted(Arc<CachedNode>),
    /// The cache is complete. This happens at the start and again after each lost connection or
    /// failure. The cache contains every transaction up to `zxid`.
    #[non_exhaustive]
    Synced {
        /// The zxid of the last transaction that the cache certainly contains.
        zxid: Zxid,
    },
}

/// A child in a [`NodeMap`].
pub(crate) struct CachedChild<'a> {
    pub(crate) name: &'a str,
    pub(crate) node: &'a Arc<CachedNode>,
    /// Whether the map contains znodes below this child.
    pub(crate) has_children: bool,
}

type NodeChunk = Arc<Vec<Arc<CachedNode>>>;

/// Znodes in the order of their paths.
#[derive(Debug, Clone, Default)]
pub(crate) struct NodeMap {
    /// No chunk is empty.
    chunks: Vec<NodeChunk>,
    len: usize,
}

impl NodeMap {
    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn get(&self, path: &str) -> Option<&Arc<CachedNode>> {
        let node = self.node_at(self.find_path(path))?;
        (node.path() == path).then_some(node)
    }

    /// Returns the znode `root`, if it exists, and all znodes below it.
    pub(crate) fn subtree<'a>(
        &'a self,
        root: &'a str,
    ) -> impl Iterator<Item = &'a Arc<CachedNode>> {
        let start = self.find_path(root);
        let chunks = self.chunks.iter().skip(start.chunk);
        let nodes = chunks.flat_map(|chunk| chunk.iter()).skip(start.offset);
        nodes.take_while(move |node| is_in_subtree(node.path(), root))
    }

    /// Returns the children of `parent` in the order of their names.
    pub(crate) fn children<'a>(&'a self, parent: &'a str) -> impl Iterator<Item = CachedChild<'a>> {
        let prefix = child_path(parent, "");
        let mut index = self.find_first(|other| compare_paths(other, parent).is_le());
        std::iter::from_fn(move || {
            loop {
                count_znode_visit();
                let node = self.node_at(index)?;
                let path = node.path();
                let name = path.strip_prefix(&prefix)?;

                index = self.index_after(index);
                let next = self.node_at(index);
                let has_children = next.is_some_and(|next| is_in_subtree(next.path(), path));
                if has_children {
                    index = self.find_first(|other| {
                        compare_paths(other, path).is_lt() || is_in_subtree(other, path)
                    });
                }
                // A deeper znode appears here if the map lacks its parent.
                if !name.contains('/') {
                    return Some(CachedChild {
                        name,
                        node,
                        has_children,
                    });
                }
            }
        })
    }

    /// Inserts a znode. Returns the znode that it replaces.
    pub(crate) fn insert(&mut self, node: Arc<CachedNode>) -> Option<Arc<CachedNode>> {
        count_znode_visit();
        let NodeIndex {
            mut chunk,
            mut offset,
        } = self.find_path(node.path());
        if chunk == self.chunks.len() {
            // The znode goes to the end of the last chunk.
            match self.chunks.last() {
                Some(last) => {
                    chunk -= 1;
                    offset = last.len();
                }
                None => self.chunks.push(Arc::default()),
            }
        }

        let nodes = Arc::make_mut(self.chunks.get_mut(chunk).expect("the chunk exists"));
        if let Some(old) = nodes.get_mut(offset)
            && old.path() == node.path()
        {
            return Some(std::mem::replace(old, node));
        }
        nodes.insert(offset, node);
        self.len += 1;

        if nodes.len() > CHUNK_NODES_MAX {
            let right = nodes.split_off(CHUNK_NODES_MAX / 2);
            self.chunks.insert(chunk + 1, Arc::new(right));
        }
        None
    }

    /// Removes and returns one znode. The znodes below it stay.
    pub(crate) fn remove(&mut self, path: &str) -> Option<Arc<CachedNode>> {
        count_znode_visit();
        let NodeIndex { chunk, offset } = self.find_path(path);
        let nodes = self.chunks.get_mut(chunk)?;
        if nodes.get(offset)?.path() != path {
            return None;
        }
        let removed = Arc::make_mut(nodes).remove(offset);
        if nodes.is_empty() {
            self.chunks.remove(chunk);
        }
        self.len -= 1;
        Some(removed)
    }

    /// Compares this version with `newer`.
    pub(crate) fn differences(&self, newer: &Self) -> Differences {
        Differences {
            old: self.clone(),
            old_index: NodeIndex::default(),
            new: newer.clone(),
            new_index: NodeIndex::default(),
        }
    }

    /// Finds the znode with this path, or the index at which it belongs.
    fn find_path(&self, path: &str) -> NodeIndex {
        self.find_first(|other| compare_paths(other, path).is_lt())
    }

    /// Finds the first znode for which `is_before` is false. All znodes for which `is_before` is
    /// true must come first.
    fn find_first(&self, is_before: impl Fn(&str) -> bool) -> NodeIndex {
        let ends_before =
            |chunk: &NodeChunk| chunk.last().is_some_and(|node| is_before(node.path()));
        let chunk = self.chunks.partition_point(ends_before);
        let offset = match self.chunks.get(chunk) {
            Some(nodes) => nodes.partition_point(|node| is_before(node.path())),
            None => 0,
        };
        NodeIndex { chunk, offset }
    }

    fn node_at(&self, index: NodeIndex) -> Option<&Arc<CachedNode>> {
        self.chunks.get(index.chunk)?.get(index.offset)
    }

    fn index_after(&self, index: NodeIndex) -> NodeIndex {
        let next = NodeIndex {
            offset: index.offset + 1,
            ..index
        };
        match self.node_at(next) {
            Some(_) => next,
            None => index.next_chunk(),
        }
    }
}

/// Where a znode is in a [`NodeMap`].
#[derive(Debug, Clone, Copy, Default)]
struct NodeIndex {
    chunk: usize,
    /// The index in the chunk.
    offset: usize,
}

impl NodeIndex {
    const fn next_chunk(self) -> Self {
        Self {
            chunk: self.chunk + 1,
            offset: 0,
        }
    }
}

/// Compares two versions of a map. Each item has the changes of one path. An item can be empty, so
/// that the caller can yield during a long series of equal znodes.
pub(crate) struct Differences {
    old: NodeMap,
    old_index: NodeIndex,
    new: NodeMap,
    new_index: NodeIndex,
}

impl Differences {
    fn skip_shared_chunks(&mut self) {
        while let Some(old) = self.old.chunks.get(self.old_index.chunk)
            && let Some(new) = self.new.chunks.get(self.new_index.chunk)
            && Arc::ptr_eq(old, new)
        {
            self.old_index = self.old_index.next_chunk();
            self.new_index = self.new_index.next_chunk();
        }
    }
}

impl Iterator for Differences {
    type Item = Vec<Change>;

    fn next(&mut self) -> Option<Vec<Change>> {
        count_znode_visit();
        self.skip_shared_chunks();
        let mut old = self.old.node_at(self.old_index);
        let mut new = self.new.node_at(self.new_index);
        match (old, new) {
            (None, None) => return None,
            // If the paths differ, handle the smaller one now, and the other in a later call.
            (Some(before), Some(after)) => match compare_paths(before.path(), after.path()) {
                Ordering::Less => new = None,
                Ordering::Equal => {}
                Ordering::Greater => old = None,
            },
            _ => {}
        }

        if old.is_some() {
            self.old_index = self.old.index_after(self.old_index);
        }
        if new.is_some() {
            self.new_index = self.new.index_after(self.new_index);
        }
        Some(changes_of_path(old.cloned(), new.cloned()))
    }
}

/// Compares two versions of one path. A recreated znode appears as a deletion and a creation.
fn changes_of_path(old: Option<Arc<CachedNode>>, new: Option<Arc<CachedNode>>) -> Vec<Change> {
    match (old, new) {
        (None, None) => Vec::new(),
        (Some(old), None) => vec![Change::Deleted(old)],
        (None, Some(new)) => vec![Change::Created(new)],
        (Some(old), Some(new)) if Arc::ptr_eq(&old, &new) => Vec::new(),
        (Some(old), Some(new)) if old.stat().czxid != new.stat().czxid => {
            vec![Change::Deleted(old), Change::Created(new)]
        }
        // After a backup was restored, another transaction can have the same zxid. So the data must
        // be compared as well.
        (Some(old), Some(new))
            if old.stat().mzxid != new.stat().mzxid || old.data() != new.data() =>
        {
            vec![Change::Changed { old, new }]
        }
        (Some(_), Some(_)) => Vec::new(),
    }
}

/// Compares paths as if the slash were the smallest byte. So a parent comes directly before its
/// descendants.
fn compare_paths(left: &str, right: &str) -> Ordering {
    let mut left = left.as_bytes();
    let mut right = right.as_bytes();
    while let [left_byte, left_rest @ ..] = left
        && let [right_byte, right_rest @ ..] = right
        && *left_byte == *right_byte
    {
        left = left_rest;
        right = right_rest;
    }
    match (left, right) {
        ([b'/', ..], [_, ..]) => Ordering::Less,
        ([_, ..], [b'/', ..]) => Ordering::Greater,
        _ => left.cmp(right),
    }
}

/// Whether `path` is `root` or below it.
pub(crate) fn is_in_subtree(path: &str, root: &str) -> bool {
    let rest = path.strip_prefix(root);
    root == "/" || rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;
    use zk_proto::path::parent_of;

    use super::*;

    fn cached_node(path: &str, czxid: i64, mzxid: i64) -> Arc<CachedNode> {
        let stat = Stat {
            czxid: Zxid(czxid),
            mzxid: Zxid(mzxid),
            ..Stat::default()
        };
        let data = Bytes::new();
        Arc::new(CachedNode::new(path, data, stat))
    }

    fn any_path() -> impl Strategy<Value = String> {
        let part = prop::sample::select(vec!["a", "a-b", "a!", "b", "b0", "c"]);
        prop::collection::vec(part, 0..5).prop_map(|parts| format!("/{}", parts.join("/")))
    }

    #[test]
    fn a_parent_sorts_directly_before_its_descendants() {
        let mut paths = ["/b", "/a-b", "/a/b/c", "/a", "/", "/a/b", "/a!", "/a/b-c"];
        paths.sort_by(|a, b| compare_paths(a, b));
        let expected = ["/", "/a", "/a/b", "/a/b/c", "/a/b-c", "/a!", "/a-b", "/b"];
        assert_eq!(paths, expected);
    }

    #[test]
    fn nodes_behave_like_a_map_with_immutable_versions() {
        compare_with_btree_map(24);
    }

    #[test]
    #[ignore = "long: cargo xtask test slow"]
    fn nodes_behave_like_a_map_in_more_cases() {
        compare_with_btree_map(256);
    }

    fn compare_with_btree_map(cases: u32) {
        proptest!(ProptestConfig::with_cases(cases), |(
            ops in prop::collection::vec((any_path(), 0..4_i64), 0..2_000),
            at in 0..2_000_usize,
            root in any_path(),
        )| {
            let mut nodes = NodeMap::default();
            let mut model = BTreeMap::new();
            let mut early = (nodes.clone(), model.clone());
            for (number, (path, czxid)) in ops.iter().enumerate() {
                if number == at {
                    early = (nodes.clone(), model.clone());
                }
                // Spreads the paths over more than one chunk.
                let path = format!("{path}/{}", number % 300).replace("//", "/");
                let (removed, expected) = if *czxid == 0 {
                    (nodes.remove(&path), model.remove(&path))
                } else {
                    let new = cached_node(&path, *czxid, *czxid);
                    (nodes.insert(Arc::clone(&new)), model.insert(path, new))
                };
                prop_assert_eq!(removed, expected);
            }
            prop_assert_eq!(nodes.len(), model.len());
            for (nodes, model) in [(&nodes, &model), (&early.0, &early.1)] {
                let mut expected = model.values().collect::<Vec<_>>();
                expected.sort_by(|a, b| compare_paths(a.path(), b.path()));
                prop_assert!(nodes.subtree("/").eq(expected.iter().copied()));
                let below = expected.iter().filter(|node| is_in_subtree(node.path(), &root));
                prop_assert!(nodes.subtree(&root).eq(below.copied()));
                let is_child = |node: &&Arc<CachedNode>| {
                    node.path() != "/" && parent_of(node.path()) == root
                };
                let children = nodes.children(&root).map(|child| child.node);
                prop_assert!(children.eq(expected.iter().copied().filter(is_child)));
                prop_assert!(model.iter().all(|(path, node)| nodes.get(path) == Some(node)));
            }

            let mut rebuilt = early.1;
            for difference in early.0.differences(&nodes).flatten() {
                match difference {
                    Change::Deleted(old) => {
                        prop_assert_eq!(rebuilt.remove(old.path()), Some(old));
                    }
                    Change::Created(new) => {
                        prop_assert_eq!(rebuilt.insert(new.path().to_owned(), new), None);
                    }
                    _ => prop_assert!(false, "the data never changes"),
                }
            }
            prop_assert_eq!(rebuilt, model);
        });
    }
}
