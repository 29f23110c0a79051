//! Shares the search for sequential znodes after lost replies.
//!
//! One lost connection can leave thousands of creates in one directory without a reply. If each of
//! them listed the directory, the cost would grow with the square of their number.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use zk_proto::path::join;
use zk_proto::{Stat, Zxid};

use super::pending::Pending;
use crate::error::{ErrorKind, Result};
use crate::handle::Handle;

/// The listings of a client that a search needs, by generation of the session and directory.
#[derive(Default)]
pub(crate) struct SharedListings(Mutex<BTreeMap<(u64, String), ListingSlot>>);

#[derive(Default)]
struct ListingSlot {
    searches: usize,
    newest: Option<SharedListing>,
}

type SharedListing = Shared<BoxFuture<'static, Result<Arc<DirectoryListing>>>>;

/// The search of one caller. A listing is kept while any search in its directory exists.
pub(super) struct DirectorySearch {
    zk: Handle,
    key: (u64, String),
}

impl DirectorySearch {
    /// `zk` must have no chroot.
    pub(super) fn begin(zk: &Handle, directory: &str) -> Self {
        let key = (zk.session().generation(), directory.to_owned());
        lock(&zk.shared_state().listings.0)
            .entry(key.clone())
            .or_default()
            .searches += 1;
        Self {
            zk: zk.clone(),
            key,
        }
    }

    /// Returns a listing that includes the transaction `zxid`, which the client must have seen.
    pub(super) async fn list_after(&self, zxid: Zxid) -> Result<Arc<DirectoryListing>> {
        let mut unusable = None;
        loop {
            let (listing, is_own) = self.join_or_start(unusable.as_ref());
            match listing.clone().await {
                result if is_own => return result,
                Ok(listing) if listing.zxid >= zxid => return Ok(listing),
                // An error may come from the limits of another caller.
                _ => unusable = Some(listing),
            }
        }
    }

    /// Returns the newest listing, and whether this call has started it.
    fn join_or_start(&self, unusable: Option<&SharedListing>) -> (SharedListing, bool) {
        let mut slots = lock(&self.zk.shared_state().listings.0);
        let slot = slots
            .get_mut(&self.key)
            .expect("`begin` has added the slot");
        if let Some(newest) = &slot.newest
            && unusable.is_none_or(|unusable| !unusable.ptr_eq(newest))
        {
            return (newest.clone(), false);
        }
        let listing = DirectoryListing::read(self.zk.clone(), self.key.1.clone())
            .boxed()
            .shared();
        slot.newest = Some(listing.clone());
        (listing, true)
    }
}

impl Drop for DirectorySearch {
    fn drop(&mut self) {
        let mut slots = lock(&self.zk.shared_state().listings.0);
        let slot = slots
            .get_mut(&self.key)
            .expect("`begin` has added the slot");
        slot.searches -= 1;
        if slot.searches == 0 {
            slots.remove(&self.key);
        }
    }
}

/// The children of a directory, as absolute paths.
pub(super) struct DirectoryListing {
    /// The listing includes all transactions up to this one.
    zxid: Zxid,
    paths: BTreeSet<String>,
    stats: Mutex<BTreeMap<String, SharedStat>>,
}

type SharedStat = Shared<Pending<Option<Stat>>>;

impl DirectoryListing {
    async fn read(zk: Handle, directory: String) -> Result<Arc<Self>> {
        let mut pages = zk.child_pages(&directory).max_count(NAMES_PER_PAGE);
        let mut listing = Self {
            zxid: Zxid(i64::MAX),
            paths: BTreeSet::new(),
            stats: Mutex::default(),
        };
        loop {
            match pages.try_next().await {
                Ok(Some(page)) => {
                    listing.zxid = listing.zxid.min(page.zxid);
                    let children = page.children.iter();
                    listing
                        .paths
                        .extend(children.map(|child| join(&directory, &child.name)));
                }
                Ok(None) => break,
                Err(error) if error.kind() == ErrorKind::NoNode => {
                    listing.zxid = listing.zxid.min(error.zxid());
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(Arc::new(listing))
    }

    pub(super) fn paths_with_prefix(&self, prefix: &str) -> Vec<String> {
        let paths = self.paths.range(prefix.to_owned()..);
        paths
            .take_while(|path| path.starts_with(prefix))
            .cloned()
            .collect()
    }

    /// Reads the Stat of a child once for all searches.
    pub(super) fn stat(&self, zk: &Handle, path: &str) -> SharedStat {
        let read = || zk.exists(path).into_future().shared();
        lock(&self.stats)
            .entry(path.to_owned())
            .or_insert_with(read)
            .clone()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

const NAMES_PER_PAGE: u32 = 4096;
