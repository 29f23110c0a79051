//! One list of children for all creates that have lost their replies together.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared, WeakShared};
use zk_proto::Zxid;
use zk_proto::path::{join, parent_of};

use crate::error::Result;
use crate::handle::Handle;

/// The paths of a directory's children, and the zxid at which the server has listed them.
type Listing = Result<(Arc<BTreeSet<String>>, Zxid)>;
type ListingFuture = BoxFuture<'static, Listing>;

/// The lists for which a create waits, by their directory.
#[derive(Default)]
pub(crate) struct SharedListings(Mutex<BTreeMap<String, WeakShared<ListingFuture>>>);

impl SharedListings {
    fn join_or_begin(&self, zk: &Handle, directory: &str) -> Shared<ListingFuture> {
        let mut listings = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(listing) = listings.get(directory).and_then(WeakShared::upgrade) {
            return listing;
        }
        listings.retain(|_, listing| listing.upgrade().is_some());
        // Each caller has its own policy for retries.
        let listing = list(zk.without_retry(), directory.to_owned())
            .boxed()
            .shared();
        listings.extend(listing.downgrade().map(|weak| (directory.to_owned(), weak)));
        listing
    }
}

/// The paths that begin with `prefix`, at `zxid_min` or later. `zk` has no chroot.
pub(super) async fn list_paths_with_prefix(
    zk: &Handle,
    prefix: &str,
    zxid_min: Zxid,
) -> Result<Vec<String>> {
    let directory = parent_of(prefix);
    let shared = zk.shared_state().listings.join_or_begin(zk, directory);
    let paths = match shared.await {
        Ok((paths, zxid)) if zxid >= zxid_min => paths,
        Ok(_) | Err(_) => list(zk.clone(), directory.to_owned()).await?.0,
    };
    let later = paths.range(prefix.to_owned()..);
    Ok(later
        .take_while(|path| path.starts_with(prefix))
        .cloned()
        .collect())
}

async fn list(zk: Handle, directory: String) -> Listing {
    let (children, zxid) = zk.children(&directory).optional().with_zxid().await?;
    let names = children.iter().flat_map(|children| &children.names);
    let paths = names.map(|name| join(&directory, name));
    Ok((Arc::new(paths.collect()), zxid))
}
