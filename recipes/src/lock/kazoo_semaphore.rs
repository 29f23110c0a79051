//! Finds the clients that use a semaphore with kazoo's layout.

use futures::future::{join, join_all};
use zk_client::{ErrorKind, Handle};

use crate::error::Result;
use crate::layout::{Layout, SemaphoreDirectories, child_path, is_kazoo_lease_name};
use crate::support::attempts::RetryExt;

/// Whether such a client has a permit of the semaphore at `path`, or waits for one.
pub(super) async fn has_kazoo_clients(zk: &Handle, path: &str) -> Result<bool> {
    let zk = zk.until_answered();
    let SemaphoreDirectories { queue, leases } = SemaphoreDirectories::new(path, Layout::Kazoo);
    let children = zk.child_pages(&leases).first_page_names().optional();
    let (children, queue) = join(children, zk.exists(queue).into_future()).await;
    if if_readable(queue)?.is_some_and(|queue| queue.num_children > 0) {
        return Ok(true);
    }

    let mut reads = Vec::new();
    for name in if_readable(children)?.iter().flat_map(|list| &list.names) {
        if is_kazoo_lease_name(name) {
            reads.push(zk.exists(child_path(&leases, name)).into_future());
        }
    }
    for read in join_all(reads).await {
        // The directory of another recipe can have such a name too, but it is not ephemeral.
        let is_lease = match read {
            Err(error) if error.kind() == ErrorKind::NoAuth => true,
            stat => stat?.is_some_and(|stat| stat.ephemeral_owner != 0),
        };
        if is_lease {
            return Ok(true);
        }
    }
    Ok(false)
}

/// A semaphore needs no permission on kazoo's directories.
fn if_readable<T>(reply: zk_client::Result<Option<T>>) -> Result<Option<T>> {
    match reply {
        Err(error) if error.kind() == ErrorKind::NoAuth => Ok(None),
        reply => Ok(reply?),
    }
}
