//! Walks through a subtree. Each request handles one chunk.
//!
//! The server keeps no state between two chunks. Each chunk begins at a cursor, which is the
//! last visited path. So a walk ends when the page sends no more requests.
//!
//! Within a chunk, the server lists the next small directories together. The walk lists the others
//! one by one: the top, the ancestors of the cursor, and large directories.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;

use zk_client::Result;
use zk_inspect::{ChildList, or_empty};
use zk_proto::path::{join, split};

use crate::browser_sessions::UserHandle;
use crate::children::{DirectoryListing, LIST_BYTES_MAX};

/// The number of znodes that one chunk visits. It also ends when its names and paths have
/// [`LIST_BYTES_MAX`].
pub(crate) const NODES_PER_CHUNK_MAX: usize = 1000;

/// The length of the paths of the siblings that the walk passes to the server together.
const SIBLING_PATH_BYTES_MAX: usize = 16 << 10;

/// The znodes of the ensemble itself. A walk from the root leaves them out.
const SYSTEM_NAME: &str = "zookeeper";

/// One chunk of a walk. Parents come before their children, and siblings are ordered by name.
pub(crate) struct ChunkedWalk<'a> {
    zk: &'a UserHandle,
    top: &'a str,
    /// The last visited path. `None` before the top.
    cursor: Option<String>,
    /// Whether the children of the cursor may have children.
    has_subtrees: bool,
    /// The next siblings of the cursor and of its nearest ancestors, the next name last.
    levels: Vec<ChildList>,
    /// The next znodes by their paths, as far as the server has listed them.
    listed_ahead: BTreeMap<String, DirectoryListing>,
    visited_count: usize,
    is_over: bool,
    /// Whether this chunk has skipped a subtree that the user may not read.
    pub(crate) has_hidden: bool,
}

impl<'a> ChunkedWalk<'a> {
    /// Begins at `top`, or after the cursor of the last chunk.
    pub(crate) const fn new(zk: &'a UserHandle, top: &'a str, cursor: Option<String>) -> Self {
        Self {
            zk,
            top,
            cursor,
            has_subtrees: true,
            levels: Vec::new(),
            listed_ahead: BTreeMap::new(),
            visited_count: 0,
            is_over: false,
            has_hidden: false,
        }
    }

    /// Returns the next znode that has children, with at most `names_max` matching ones. Returns
    /// `None` at the end of the chunk.
    pub(crate) async fn next(
        &mut self,
        names_max: usize,
        matches: impl Fn(&str) -> bool + Sync,
    ) -> Result<Option<(String, ChildList)>> {
        let bytes = &self.zk.listed_bytes;
        while self.visited_count < NODES_PER_CHUNK_MAX && bytes.load(Relaxed) < LIST_BYTES_MAX {
            let Some(path) = self.find_next_path().await? else {
                self.is_over = true;
                break;
            };
            self.visited_count += 1;
            bytes.fetch_add(path.len(), Relaxed);
            if !self.listed_ahead.contains_key(&path) {
                self.list_ahead(&path).await;
            }
            let children = self.list(&path, names_max, &matches).await?;
            self.has_hidden |= children.is_hidden;
            self.has_subtrees = children.below > children.total;
            self.cursor = Some(path.clone());
            if children.total > 0 {
                return Ok(Some((path, children)));
            }
        }
        Ok(None)
    }

    /// Returns the cursor of the next chunk, or `None` if this was the last one.
    pub(crate) fn cursor(self) -> Option<String> {
        self.cursor.filter(|_| !self.is_over)
    }

    async fn find_next_path(&mut self) -> Result<Option<String>> {
        let Some(cursor) = &self.cursor else {
            return Ok(Some(self.top.to_owned()));
        };
        let (mut parent, mut after) = (cursor.as_str(), "");
        let mut level = (!self.has_subtrees).then(ChildList::default);
        loop {
            let mut siblings = match level {
                Some(level) if level.omitted == 0 || !level.names.is_empty() => level,
                _ => self.read_level(parent, after).await?,
            };
            if let Some(name) = siblings.names.pop() {
                self.levels.push(siblings);
                return Ok(Some(join(parent, &name)));
            }
            let Some(above) = split(parent).filter(|_| parent.len() > self.top.len()) else {
                return Ok(None);
            };
            (parent, after) = above;
            level = self.levels.pop();
        }
    }

    async fn read_level(&self, parent: &str, after: &str) -> Result<ChildList> {
        let is_unvisited = |name: &str| name > after && (parent, name) != ("/", SYSTEM_NAME);
        let mut level = self.list(parent, NODES_PER_CHUNK_MAX, is_unvisited).await?;
        level.names.reverse();
        // If all children are leaves, there may be a million of them. The walk does not visit them.
        Ok(Some(level)
            .filter(|level| level.below > level.total)
            .unwrap_or_default())
    }

    /// Lets the server list the subtrees of the next znode and of its later siblings.
    async fn list_ahead(&mut self, next: &str) {
        let (Some(siblings), Some((parent, _))) = (self.levels.last(), split(next)) else {
            return;
        };
        let mut paths = vec![next.to_owned()];
        let mut bytes = 0;
        for name in siblings.names.iter().rev() {
            bytes += parent.len() + name.len();
            if bytes > SIBLING_PATH_BYTES_MAX {
                break;
            }
            paths.push(join(parent, name));
        }
        let session = self.zk.session().id();
        let listings = self.zk.server.list_subtrees(session, paths).await;
        let by_path = |listing: DirectoryListing| (listing.path.clone(), listing);
        self.listed_ahead = listings.into_iter().map(by_path).collect();
    }

    /// Returns an empty list if the znode does not exist or the user may not read it.
    async fn list(
        &self,
        path: &str,
        names_max: usize,
        matches: impl FnMut(&str) -> bool + Send,
    ) -> Result<ChildList> {
        match self.listed_ahead.get(path) {
            Some(listing) => Ok(self.zk.select(listing, names_max, matches)),
            None => or_empty(self.zk.list(path, names_max, matches).await),
        }
    }
}
