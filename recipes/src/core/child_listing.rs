//! Reads the children of a znode for a cache, and only those that differ from its copy.
//!
//! The server leaves out the children that are not newer than the newest one in the copy, and
//! returns their digest. So the copy is checked too: it can be wrong after a restore from a backup.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use zk_client::ops::Child;
use zk_client::{Handle, Result, Zxid};
use zk_proto::unchanged_child_digest;

use super::node_map::{CachedNode, NodeMap};
use crate::layout::{child_path, is_reserved_name};

/// The differences between the children of a znode and their copies.
#[derive(Debug, Default)]
pub(super) struct ChildListing {
    /// The children that may differ. If the cache follows the tree, all parents are among them.
    pub(super) changed: Vec<Child>,
    /// The paths of the copies whose znodes are gone.
    pub(super) gone: Vec<String>,
    /// The zxid of the last reply.
    pub(super) zxid: Zxid,
    /// The length of the data in `changed`.
    bytes: usize,
}

/// Reads listings for one version of a cache.
pub(super) struct ChildReader<'a> {
    pub(super) zk: &'a Handle,
    pub(super) copy: &'a NodeMap,
    pub(super) follows_tree: bool,
    /// The data that all listings together may still have, in bytes.
    pub(super) bytes_left: &'a AtomicUsize,
}

impl ChildReader<'_> {
    /// The listing of a znode that has no children.
    pub(super) fn without_children(&self, path: &str) -> ChildListing {
        let gone = self
            .copy
            .children(path)
            .map(|it| it.path().to_owned())
            .collect();
        ChildListing {
            gone,
            ..ChildListing::default()
        }
    }

    /// Returns `None` if the data exceeds the limit.
    pub(super) async fn read(&self, path: &str) -> Result<Option<ChildListing>> {
        let mut since = self.copy.children(path).map(|it| it.stat().mzxid).max();
        loop {
            let Some((mut listing, mut digest)) = self.read_pages(path, since).await? else {
                return Ok(None);
            };
            let changed = BTreeSet::from_iter(listing.changed.iter().map(|child| &*child.name));
            let others = self.copy.children(path).map(|node| &**node);
            let mut others = Vec::from_iter(others.filter(|it| !changed.contains(it.name())));
            let mut names = Vec::new();
            if digest_of(&others) == digest {
                return Ok(Some(listing));
            } else if digest != 0 {
                let (children, zxid) = self.zk.child_pages(path).names().with_zxid().await?;
                (names, listing.zxid) = (children.names, zxid);
                // The server's digest includes the children that no cache keeps.
                for name in names
                    .iter()
                    .filter(|it| is_reserved_name(it) && !changed.contains(it.as_str()))
                {
                    if let Some(stat) = self.zk.exists(child_path(path, name)).await? {
                        digest =
                            digest.wrapping_sub(unchanged_child_digest(stat.mzxid, stat.mtime));
                    }
                }
            }
            let is_gone = |it: &mut &CachedNode| {
                names
                    .binary_search_by(|name| (**name).cmp(it.name()))
                    .is_err()
            };
            listing.gone = others
                .extract_if(.., is_gone)
                .map(|it| it.path().to_owned())
                .collect();
            if digest_of(&others) == digest {
                return Ok(Some(listing));
            }
            self.bytes_left.fetch_add(listing.bytes, Relaxed);
            since = None;
        }
    }

    /// Also returns the digest of the children that the server has left out.
    async fn read_pages(
        &self,
        path: &str,
        since: Option<Zxid>,
    ) -> Result<Option<(ChildListing, u64)>> {
        let mut pages = self.zk.child_pages(path).with_data();
        if let Some(since) = since {
            pages = pages.changed_since(since);
        }
        if self.follows_tree {
            pages = pages.keep_parents();
        }
        let (mut listing, mut digest) = (ChildListing::default(), 0_u64);
        while let Some(page) = pages.try_next().await? {
            let nodes = page.children.iter().filter_map(|child| child.node.as_ref());
            let bytes: usize = nodes.map(|node| node.data.len()).sum();
            let spend = |left: usize| left.checked_sub(bytes);
            if self
                .bytes_left
                .fetch_update(Relaxed, Relaxed, spend)
                .is_err()
            {
                return Ok(None);
            }
            (listing.zxid, listing.bytes) = (page.zxid, listing.bytes + bytes);
            listing.changed.extend(page.children);
            digest = digest.wrapping_add(page.unchanged_digest);
        }
        Ok(Some((listing, digest)))
    }
}

fn digest_of(nodes: &[&CachedNode]) -> u64 {
    let digest = |node: &&CachedNode| unchanged_child_digest(node.stat().mzxid, node.stat().mtime);
    nodes.iter().map(digest).fold(0, u64::wrapping_add)
}
