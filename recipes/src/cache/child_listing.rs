//! Reads the children of a znode for a cache, and only those that differ from its copy.
//!
//! 1. The reader requests the children that are newer than the newest one in the copy. The server
//!    returns a digest of the others. If the copy has the same digest, the listing is complete.
//! 2. Otherwise children were deleted. The server keeps no history, so the reader searches for
//!    them. It splits the children into ranges, and lists the names of the ranges whose digests
//!    differ. So the traffic grows with the deletions, and hardly with the number of children.
//! 3. The reader compares the digests again. If they still differ, it reads all children. This
//!    happens after a restore from a backup, or after a deletion during the search.
//!
//! Apache's server has no digests, and returns all children at first.

use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use tokio::task::coop::consume_budget;
use zk_client::ops::{Child, ChildPages};
use zk_client::{ErrorKind, Handle, Stat, Zxid};
use zk_proto::unchanged_child_digest;

use super::node_map::NodeMap;
use crate::error::{Error, Result};
use crate::layout::{child_path, is_reserved_name};

/// The client decodes a page without yielding, so a long page would block its thread.
pub(crate) const PAGE_CHILDREN_MAX: u32 = 1000;

/// The search lists the names of a range of this length instead of splitting it.
const SHORT_RANGE_CHILDREN: usize = 256;

/// Each split makes the server iterate over the children. After this many splits, the search lists
/// the remaining ranges, whatever their length.
const SPLITS_MAX: usize = 32;

/// The differences between the children of a znode and their copies.
#[derive(Debug, Default)]
pub(super) struct ChildListing {
    /// The children that may differ. If the cache follows the tree, all parents are among them.
    pub(super) changed: Vec<Child>,
    /// The paths of the copies whose znodes are gone.
    pub(super) gone: Vec<String>,
    /// The paths of the children that have children in the copy.
    pub(super) copied_parents: Vec<String>,
    /// The zxid of the last reply.
    pub(super) zxid: Zxid,
}

/// Reads listings for one version of a cache.
pub(super) struct ChildReader<'a> {
    pub(super) zk: &'a Handle,
    pub(super) copy: NodeMap,
    pub(super) follows_tree: bool,
    /// How many more bytes of data all listings together may read.
    pub(super) bytes_left: AtomicUsize,
    /// The error to return if the listings exceed `bytes_left`.
    pub(super) too_large_error: Error,
}

impl ChildReader<'_> {
    /// Compares the children of the znode that has this path and this Stat with their copies.
    pub(super) async fn read(&self, path: &str, stat: &Stat) -> Result<ChildListing> {
        let mut copies = Vec::new();
        let mut copied_parents = Vec::new();
        let mut since = None;
        for child in self.copy.children(path) {
            consume_budget().await;
            copies.push(KnownChild::new(child.name, child.node.stat()));
            since = since.max(Some(child.node.stat().mzxid));
            if child.has_children {
                copied_parents.push(child.node.path().to_owned());
            }
        }

        loop {
            let mut pages = match stat.num_children {
                0 => PageContents::default(),
                _ => self.read_changed_children(path, since).await?,
            };
            if let Some(gone) = self.find_gone(path, &copies, &mut pages).await? {
                return Ok(ChildListing {
                    changed: pages.children,
                    gone,
                    copied_parents,
                    zxid: pages.zxid,
                });
            }
            self.bytes_left.fetch_add(pages.data_bytes, Relaxed);
            since = None;
        }
    }

    /// Reads the children that are newer than `since`, or all children.
    async fn read_changed_children(&self, path: &str, since: Option<Zxid>) -> Result<PageContents> {
        let mut pages = self.zk.child_pages(path).with_data();
        if let Some(since) = since {
            pages = pages.changed_since(since);
        }
        if self.follows_tree {
            pages = pages.keep_parents();
        }
        self.read_pages(pages).await
    }

    /// Reads all pages, and charges their data to the limit.
    async fn read_pages(&self, pages: ChildPages) -> Result<PageContents> {
        let mut pages = pages.max_count(PAGE_CHILDREN_MAX);
        let mut contents = PageContents::default();
        while let Some(page) = pages.try_next().await? {
            let nodes = page.children.iter().filter_map(|child| child.node.as_ref());
            let bytes: usize = nodes.map(|node| node.data.len()).sum();
            let spend = |left: usize| left.checked_sub(bytes);
            let spent = self.bytes_left.try_update(Relaxed, Relaxed, spend);
            if spent.is_err() {
                return Err(self.too_large_error.clone());
            }
            contents.children.extend(page.children);
            contents.digest = contents.digest.wrapping_add(page.unchanged_digest);
            contents.data_bytes += bytes;
            contents.zxid = page.zxid;
        }
        Ok(contents)
    }

    /// Returns the paths of the deleted children, and advances the zxid of `pages` to the last
    /// reply. Returns `None` if deletions do not explain the digest.
    async fn find_gone(
        &self,
        path: &str,
        copies: &[KnownChild<'_>],
        pages: &mut PageContents,
    ) -> Result<Option<Vec<String>>> {
        let mut known = split_by_listing(copies, &pages.children).await.missing;
        if known.digest == pages.digest {
            return Ok(Some(Vec::new()));
        }
        if pages.digest == 0 {
            // The server has left out no child.
            return Ok(Some(known.paths(path).await));
        }

        // The search also counts the changed children as known, so no reply repeats their data.
        let mut server_digest = pages.digest;
        for child in &pages.children {
            consume_budget().await;
            if let Some(node) = &child.node {
                let child = KnownChild::new(&child.name, &node.stat);
                server_digest = server_digest.wrapping_add(child.digest);
                if !is_reserved_name(child.name) {
                    known.push(child);
                }
            }
        }
        let search = DeletionSearch {
            reader: self,
            path,
            since: pages.zxid,
        };
        let Some((gone, zxid)) = search.run(known, server_digest).await? else {
            return Ok(None);
        };
        pages.zxid = zxid;
        Ok(Some(gone))
    }
}

/// The combined contents of several pages.
#[derive(Default)]
struct PageContents {
    children: Vec<Child>,
    /// The digest of the children that the server has left out.
    digest: u64,
    data_bytes: usize,
    /// The zxid of the last reply.
    zxid: Zxid,
}

/// Finds the deleted children of one znode.
struct DeletionSearch<'a> {
    reader: &'a ChildReader<'a>,
    path: &'a str,
    /// The digests cover the children up to this zxid. Events report all later changes.
    since: Zxid,
}

impl DeletionSearch<'_> {
    /// Returns the paths of the deleted children and the zxid of the last reply. Returns `None` if
    /// the digest of the remaining children differs from that of the server.
    async fn run(
        &self,
        known: ChildSet<'_>,
        server_digest: u64,
    ) -> Result<Option<(Vec<String>, Zxid)>> {
        let mut gone = Vec::new();
        let mut remaining = Vec::new();
        let mut reserved_names = BTreeSet::new();
        for range in self.split_into_ranges(known, server_digest).await? {
            if range.matches_server() {
                remaining.push(range.known);
                continue;
            }
            let pages = self.pages().range(range.after, range.last);
            let listed = list_range(pages, range.known.children.len()).await?;
            let split = split_by_listing(&range.known.children, &listed).await;
            gone.extend(split.missing.paths(self.path).await);
            remaining.push(split.listed);
            for child in listed {
                consume_budget().await;
                if is_reserved_name(&child.name) {
                    reserved_names.insert(child.name);
                }
            }
        }

        // The server's digest includes the children that no cache keeps.
        let mut reserved = ChildSet::default();
        for name in &reserved_names {
            match self.reader.zk.exists(child_path(self.path, name)).await {
                Ok(Some(stat)) => reserved.push(KnownChild::new(name, &stat)),
                Ok(None) => {}
                // The digest leaves out a child that the client may not read.
                Err(error) if error.kind() == ErrorKind::NoAuth => {}
                Err(error) => return Err(error.into()),
            }
        }
        remaining.push(reserved);

        // The server computed the digests of the ranges at different moments, so verify the result
        // with one digest of all children.
        let server = self.read_digest(None).await?;
        let mut digest = 0_u64;
        for set in remaining {
            let unchanged = match server.children.as_slice() {
                [] => set,
                changed => split_by_listing(&set.children, changed).await.missing,
            };
            digest = digest.wrapping_add(unchanged.digest);
        }
        Ok((digest == server.digest).then_some((gone, server.zxid)))
    }

    /// Splits the ranges that differ from the server until they are short.
    async fn split_into_ranges<'a>(
        &self,
        known: ChildSet<'a>,
        server_digest: u64,
    ) -> Result<Vec<ChildRange<'a>>> {
        let mut open_ranges = VecDeque::from([ChildRange {
            after: None,
            last: None,
            known,
            digest_from_start: server_digest,
            digest_after_end: 0,
        }]);
        let mut ranges = Vec::new();
        let mut splits_left = SPLITS_MAX;
        while let Some(range) = open_ranges.pop_front() {
            let Some(pivot) = range.pivot().filter(|_| splits_left > 0) else {
                ranges.push(range);
                continue;
            };
            let after_pivot = self.read_digest(Some(pivot)).await?;
            open_ranges.extend(range.split(pivot, after_pivot.digest).await);
            splits_left -= 1;
            if after_pivot.children.len() > SHORT_RANGE_CHILDREN {
                // The children change quickly, or the client has moved to Apache's server.
                splits_left = 0;
            }
        }
        Ok(ranges)
    }

    /// Reads the digest of the children that follow `after`, or of all children.
    async fn read_digest(&self, after: Option<OrderKey<'_>>) -> Result<PageContents> {
        let pages = self.pages().changed_since(self.since).range(after, None);
        let contents = self.reader.read_pages(pages).await?;
        // The search keeps none of the data.
        self.reader
            .bytes_left
            .fetch_add(contents.data_bytes, Relaxed);
        Ok(contents)
    }

    fn pages(&self) -> ChildPages {
        self.reader.zk.child_pages(self.path)
    }
}

/// Reads the names of a range with about `length` children. The last page reaches beyond the range,
/// so a short range gets short pages.
async fn list_range(pages: ChildPages, length: usize) -> Result<Vec<Child>> {
    let count = u32::try_from(length.max(SHORT_RANGE_CHILDREN)).unwrap_or(u32::MAX);
    let mut pages = pages.max_count(count.min(PAGE_CHILDREN_MAX));
    let mut children = Vec::new();
    while let Some(page) = pages.try_next().await? {
        children.extend(page.children);
    }
    Ok(children)
}

/// The czxid and the name of a child. The server orders the children by this key.
type OrderKey<'a> = (Zxid, &'a str);

/// Children that are adjacent in the server's order.
struct ChildRange<'a> {
    /// The key before the range. `None` for the first range.
    after: Option<OrderKey<'a>>,
    /// The last key in the range. `None` for the last range.
    last: Option<OrderKey<'a>>,
    known: ChildSet<'a>,
    /// The server's digest of this range and all later ranges.
    digest_from_start: u64,
    /// The server's digest of all later ranges.
    digest_after_end: u64,
}

impl<'a> ChildRange<'a> {
    fn matches_server(&self) -> bool {
        self.digest_from_start.wrapping_sub(self.digest_after_end) == self.known.digest
    }

    /// The key at which to split the range, or `None` if it needs no split. The key is the median
    /// of a sample, because sorting all children would block the thread.
    fn pivot(&self) -> Option<OrderKey<'a>> {
        let children = &self.known.children;
        if self.matches_server() || children.len() <= SHORT_RANGE_CHILDREN {
            return None;
        }
        let sample = children
            .iter()
            .step_by(children.len() / SHORT_RANGE_CHILDREN);
        let mut keys: Vec<_> = sample.map(KnownChild::order_key).collect();
        keys.sort_unstable();
        keys.get(keys.len() / 2).copied()
    }

    async fn split(self, pivot: OrderKey<'a>, digest_after_pivot: u64) -> [Self; 2] {
        let mut first = Self {
            last: Some(pivot),
            known: ChildSet::default(),
            digest_after_end: digest_after_pivot,
            ..self
        };
        let mut second = Self {
            after: Some(pivot),
            known: ChildSet::default(),
            digest_from_start: digest_after_pivot,
            ..self
        };
        for child in self.known.children {
            consume_budget().await;
            if child.order_key() <= pivot {
                first.known.push(child);
            } else {
                second.known.push(child);
            }
        }
        [first, second]
    }
}

/// A child as the client has last seen it.
#[derive(Clone, Copy)]
struct KnownChild<'a> {
    czxid: Zxid,
    name: &'a str,
    digest: u64,
}

impl<'a> KnownChild<'a> {
    const fn new(name: &'a str, stat: &Stat) -> Self {
        Self {
            czxid: stat.czxid,
            name,
            digest: unchanged_child_digest(stat.mzxid, stat.mtime),
        }
    }

    const fn order_key(&self) -> OrderKey<'a> {
        (self.czxid, self.name)
    }
}

/// Children in any order, and the sum of their digests.
#[derive(Default)]
struct ChildSet<'a> {
    children: Vec<KnownChild<'a>>,
    digest: u64,
}

impl<'a> ChildSet<'a> {
    fn push(&mut self, child: KnownChild<'a>) {
        self.digest = self.digest.wrapping_add(child.digest);
        self.children.push(child);
    }

    async fn paths(&self, parent: &str) -> Vec<String> {
        let mut paths = Vec::new();
        for child in &self.children {
            consume_budget().await;
            paths.push(child_path(parent, child.name));
        }
        paths
    }
}

/// Known children, divided by whether a reply has their names.
#[derive(Default)]
struct ListingSplit<'a> {
    listed: ChildSet<'a>,
    missing: ChildSet<'a>,
}

async fn split_by_listing<'a>(known: &[KnownChild<'a>], listed: &[Child]) -> ListingSplit<'a> {
    let mut split = ListingSplit::default();
    if known.is_empty() {
        return split;
    }
    let mut names = BTreeSet::new();
    for child in listed {
        consume_budget().await;
        names.insert(child.name.as_str());
    }
    for child in known {
        consume_budget().await;
        if names.contains(child.name) {
            split.listed.push(*child);
        } else {
            split.missing.push(*child);
        }
    }
    split
}
