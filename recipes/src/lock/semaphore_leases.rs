//! Counts the leases of a semaphore against the lowest limit of its holders.
//!
//! The name of a lease shows the fixed limit of its holder. A client reads a page that leaves out
//! the leases with its own limit, so that page is short unless the clients disagree.
//!
//! The queue keeps clients with the same limit within that limit. A contender does not show its
//! limit, so two clients that disagree can both pass the queue. Each client therefore reads the
//! page again behind the create of its lease. The client whose lease is the newest sees all
//! holders, and gives its permits back if they are too many.

use futures::future::{try_join, try_join3};
use zk_client::__private::PageNames;
use zk_client::{ErrorKind, Handle, OneShot, Stat, Zxid};

use super::semaphore_limit::{Limit, Watching};
use crate::error::{Error, Result};
use crate::layout::{
    ChildList, Layout, ListedZnode, RecipeKind, SemaphoreDirectories, is_kazoo_lease_name,
    is_kazoo_semaphore_held, is_protected_lease_name, lease_label, none_if_refused,
    parse_lease_limit, remove_persistent_children,
};
use crate::support::clock::from_unix_ms;
use crate::support::other_recipes::refuse_other_holders;

/// The leases of one semaphore, as a client with one limit counts them.
#[derive(Debug, Clone)]
pub(super) struct LeaseCounter {
    pub(super) path: String,
    pub(super) limit: Limit,
    /// The layout that the application has chosen.
    layout: Option<Layout>,
    directory: String,
    /// The label of this client's leases.
    pub(super) label: String,
}

/// A lower bound for the free permits, and the state of the tree that it describes.
#[derive(Clone, Copy)]
pub(super) struct FreePermits {
    pub(super) count: u32,
    pub(super) zxid: Zxid,
}

/// The result of [`LeaseCounter::count`].
pub(super) struct LeaseCount {
    taken: u32,
    limit: u32,
    /// They fire when the count may have changed.
    pub(super) watches: Vec<OneShot>,
}

impl LeaseCount {
    pub(super) const fn free(&self) -> u32 {
        self.limit.saturating_sub(self.taken)
    }
}

/// The other users of the semaphore's path.
pub(super) struct OtherUsers {
    /// The leases of clients that may have another limit.
    leases: PageNames,
    /// The children of the semaphore's own znode.
    children: ChildList,
    has_kazoo_waiters: bool,
    /// The reads show at least this transaction.
    zxid: Zxid,
}

impl LeaseCounter {
    pub(super) fn new(path: String, limit: Limit, layout: Option<Layout>) -> Self {
        Self {
            directory: SemaphoreDirectories::new(&path, layout.unwrap_or_default()).leases,
            label: lease_label(limit.as_fixed()),
            path,
            limit,
            layout,
        }
    }

    /// Estimates the free permits from the number of children. A child that is not a lease counts
    /// as one, so the result can be too low, but never too high.
    pub(super) async fn estimate_free_permits(&self, zk: &Handle) -> Result<FreePermits> {
        let leases = self.read_page(zk, &self.directory);
        let limit = self.limit.read(zk, &self.path, Watching::No);
        let ((page, zxid), (limit, _)) = try_join(leases, limit).await?;
        let count = match page.is_complete {
            true => lowest_limit(limit, &page.names).saturating_sub(page.child_count),
            false => 0,
        };
        Ok(FreePermits { count, zxid })
    }

    /// Lists and counts all leases.
    pub(super) async fn count(&self, zk: &Handle, watching: Watching) -> Result<LeaseCount> {
        let (limit, mut watches) = self.limit.read(zk, &self.path, watching).await?;
        let list = zk.children(&*self.directory);
        let children = match watching {
            Watching::Yes => {
                let (children, watch) = list.watched().optional().await?.unzip();
                watches.extend(watch);
                children
            }
            Watching::No => list.optional().await?,
        };
        let names = children.map(|children| children.names).unwrap_or_default();
        let names = self.select_leases(zk, names).await?;
        Ok(LeaseCount {
            taken: u32::try_from(names.len()).unwrap_or(u32::MAX),
            limit: lowest_limit(limit, &names),
            watches,
        })
    }

    /// Returns those children of the directory that are leases.
    pub(super) async fn select_leases(
        &self,
        zk: &Handle,
        mut names: Vec<String>,
    ) -> Result<Vec<String>> {
        names.retain(|name| is_kazoo_lease_name(name));
        Ok(remove_persistent_children(zk, &self.directory, names, is_protected_lease_name).await?)
    }

    /// A client sends these reads behind the create of its lease, in the same round trip.
    pub(super) async fn read_other_users(&self, zk: &Handle) -> Result<OtherUsers> {
        let children = async {
            // A semaphore whose directories exist needs no permission on its own znode.
            match self.read_page(zk, &self.path).await {
                Err(error) if error.kind() == Some(&ErrorKind::NoAuth) => Ok(None),
                page => page.map(Some),
            }
        };
        let leases = self.read_page(zk, &self.directory);
        let ((leases, zxid), children, has_kazoo_waiters) =
            try_join3(leases, children, self.has_kazoo_waiters(zk)).await?;
        let (children, children_zxid) = children.unzip();
        Ok(OtherUsers {
            leases,
            children: children.map(|page| page.names.into()).unwrap_or_default(),
            has_kazoo_waiters,
            zxid: zxid.min(children_zxid.unwrap_or(zxid)),
        })
    }

    /// Whether the client may keep its permits. `newest` is the Stat of its last lease, and `early`
    /// the result of the reads that it has sent behind the create.
    ///
    /// # Errors
    /// [`Error::OtherRecipe`] or [`Error::OtherLayout`] if such a client holds the path too.
    pub(super) async fn may_keep_permits(
        &self,
        zk: &Handle,
        newest: &Stat,
        early: Result<OtherUsers>,
    ) -> Result<bool> {
        let others = match early {
            Ok(others) if newest.czxid <= others.zxid => others,
            // The create has needed a retry, or the reads have failed. They then fail again here.
            _ => self.read_other_users(zk).await?,
        };
        self.refuse_other_layout(zk, &others).await?;
        let own = [RecipeKind::Semaphore, RecipeKind::KazooSemaphore];
        let time = from_unix_ms(newest.ctime);
        refuse_other_holders(zk, &self.path, &others.children, &own, time).await?;

        let mut limits = others
            .leases
            .names
            .iter()
            .filter_map(|name| parse_lease_limit(name));
        let has_same_limit = limits.all(|limit| Some(limit) == self.limit.as_fixed());
        if has_same_limit && others.leases.is_complete {
            return Ok(true);
        }
        let count = self.count(zk, Watching::No).await?;
        Ok(count.taken <= count.limit)
    }

    async fn refuse_other_layout(&self, zk: &Handle, others: &OtherUsers) -> Result<()> {
        let znode = ListedZnode {
            zk: &zk,
            path: &self.path,
            children: &others.children,
        };
        let has_holders = self.layout.is_none() && is_kazoo_semaphore_held(znode).await?;
        if has_holders || others.has_kazoo_waiters {
            let path = self.path.clone();
            return Err(Error::OtherLayout { path });
        }
        Ok(())
    }

    /// A client that has chosen its layout does not look for them.
    async fn has_kazoo_waiters(&self, zk: &Handle) -> Result<bool> {
        if self.layout.is_some() {
            return Ok(false);
        }
        let queue = SemaphoreDirectories::new(&self.path, Layout::Kazoo).queue;
        let queue = none_if_refused(zk.exists(queue).await)?;
        Ok(queue.is_some_and(|queue| queue.num_children > 0))
    }

    /// Reads the children of a directory. `zk-server` leaves out the leases with this client's
    /// label. A missing directory has no children.
    async fn read_page(&self, zk: &Handle, directory: &str) -> Result<(PageNames, Zxid)> {
        let pages = zk.child_pages(directory).without(&self.label, "");
        let (page, zxid) = pages.first_page_names().optional().await_reply().await?;
        let empty = PageNames {
            names: Vec::new(),
            is_complete: true,
            child_count: 0,
        };
        Ok((page.unwrap_or(empty), zxid))
    }
}

/// The lowest of a limit and of the limits in the names of these leases.
fn lowest_limit(limit: u32, names: &[String]) -> u32 {
    let limits = names.iter().filter_map(|name| parse_lease_limit(name));
    limits.fold(limit, u32::min)
}
