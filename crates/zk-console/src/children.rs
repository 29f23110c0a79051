//! Lists children in bounded memory. A znode can have millions of them.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use zk_client::Result;
use zk_inspect::{ChildList, ChildLister, NameFilter, ReadLimits, TreeReader};

use crate::browser_sessions::UserHandle;

/// The memory for the names of one list.
pub(crate) const LIST_BYTES_MAX: usize = 4 << 20;
/// The memory for one name, without its text.
const NAME_OVERHEAD_BYTES: usize = 48;

/// Limits the znodes that the console reads for each list of a recipe.
const READ_LIMITS: ReadLimits = ReadLimits {
    shown_max: 50,
    in_flight_max: 4,
};

/// All children of a znode, from [`HostServer::list_subtrees`](crate::HostServer::list_subtrees).
#[derive(Debug, Default)]
pub struct DirectoryListing {
    /// The path of the znode.
    pub path: String,
    /// The names of the children, in any order.
    pub names: Vec<String>,
    /// The number of all znodes below the znode.
    pub below: usize,
    /// Whether a child belongs to a session.
    pub has_ephemeral_child: bool,
    /// Whether the listing is empty because the user may not read the znode.
    pub is_hidden: bool,
}

impl DirectoryListing {
    /// The listing of a znode that the user may not read.
    #[must_use]
    pub fn hidden(path: String) -> Self {
        Self {
            path,
            is_hidden: true,
            ..Self::default()
        }
    }
}

impl UserHandle {
    /// Lists at most `names_max` matching children.
    pub(crate) async fn list(
        &self,
        path: &str,
        names_max: usize,
        matches: impl FnMut(&str) -> bool + Send,
    ) -> Result<ChildList> {
        let mut selection = NameSelection::new(names_max, matches);
        let mut visit = |name: &str| selection.visit(name);
        // These requests need the same permission as `getChildren`.
        let below = loop {
            let stat = self.exists(path).submit();
            let below = self.all_children_number(path).await?;
            if let Some(stat) = stat.await?
                && (below == 0
                    || self
                        .server
                        .visit_children(path.into(), stat, &mut visit)
                        .await)
            {
                break below;
            }
        };
        Ok(selection.finish(self, below))
    }

    /// Like [`list`](Self::list), for a znode that the server has listed already.
    pub(crate) fn select(
        &self,
        listing: &DirectoryListing,
        names_max: usize,
        matches: impl FnMut(&str) -> bool,
    ) -> ChildList {
        let mut selection = NameSelection::new(names_max, matches);
        for name in &listing.names {
            selection.visit(name);
        }
        ChildList {
            is_hidden: listing.is_hidden,
            is_without_ephemerals: !listing.has_ephemeral_child,
            ..selection.finish(self, listing.below)
        }
    }
}

impl ChildLister for UserHandle {
    fn list_children<'a>(
        &'a self,
        path: &'a str,
        names_max: usize,
        matches: &'a NameFilter<'a>,
    ) -> BoxFuture<'a, Result<ChildList>> {
        self.list(path, names_max, matches).boxed()
    }
}

impl TreeReader for UserHandle {
    fn limits(&self) -> ReadLimits {
        READ_LIMITS
    }
}

/// Keeps the first matching names of a directory.
struct NameSelection<M> {
    names_max: usize,
    matches: M,
    names: BTreeSet<String>,
    bytes: usize,
    first_omitted: Option<String>,
    omitted: usize,
    total: usize,
}

impl<M: FnMut(&str) -> bool> NameSelection<M> {
    const fn new(names_max: usize, matches: M) -> Self {
        Self {
            names_max,
            matches,
            names: BTreeSet::new(),
            bytes: 0,
            first_omitted: None,
            omitted: 0,
            total: 0,
        }
    }

    fn visit(&mut self, name: &str) {
        self.total += 1;
        if !(self.matches)(name) {
            return;
        }
        if self
            .first_omitted
            .as_deref()
            .is_some_and(|first| name > first)
        {
            self.omitted += 1;
            return;
        }
        self.names.insert(name.to_owned());
        self.bytes += NAME_OVERHEAD_BYTES + name.len();
        while self.is_overfull()
            && let Some(last) = self.names.pop_last()
        {
            self.bytes -= NAME_OVERHEAD_BYTES + last.len();
            self.omitted += 1;
            self.first_omitted = Some(last);
        }
    }

    fn is_overfull(&self) -> bool {
        self.names.len() > self.names_max || (self.bytes > LIST_BYTES_MAX && self.names.len() > 1)
    }

    /// Returns the list, and counts its memory for the request.
    fn finish(self, zk: &UserHandle, below: usize) -> ChildList {
        zk.listed_bytes.fetch_add(self.bytes, Relaxed);
        ChildList {
            names: self.names.into_iter().collect(),
            omitted: self.omitted,
            total: self.total,
            below,
            ..ChildList::default()
        }
    }
}
