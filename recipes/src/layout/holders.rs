//! The checks of [the table](super::table) for a live holder. The remains of a recipe are none.
//!
//! Two recipes at one path do not exclude each other. So a client first creates its own znode, and
//! then looks for the holders of other recipes. Of two such clients, at least one sees the other.

use std::time::SystemTime;

use zk_client::Result;

use super::lease::read_lease_records;
use super::listing::{ChildKind, ListedZnode, has_child_of_kind};
use super::recognizers::{is_kazoo_semaphore, is_semaphore};
use super::semaphore::{LEASES_NAME, is_kazoo_lease_name};
use super::{CRON_ELECTION, is_contender_name};

pub(super) async fn is_lock_held(znode: ListedZnode<'_>) -> Result<bool> {
    has_client(znode, is_contender_name).await
}

pub(super) async fn is_cron_job_held(znode: ListedZnode<'_>) -> Result<bool> {
    has_client_in(znode, CRON_ELECTION, is_contender_name).await
}

pub(super) async fn is_semaphore_held(znode: ListedZnode<'_>) -> Result<bool> {
    Ok(
        has_client_in(znode, LEASES_NAME, is_kazoo_lease_name).await?
            && is_semaphore(znode).await?,
    )
}

pub(crate) async fn is_kazoo_semaphore_held(znode: ListedZnode<'_>) -> Result<bool> {
    // The recognizer comes before the reads of the children: a directory can have any number of
    // other znodes whose names are UUIDs.
    Ok(znode.names().any(is_kazoo_lease_name)
        && is_kazoo_semaphore(znode).await?
        && has_client(znode, is_kazoo_lease_name).await?)
}

pub(super) async fn is_time_lease_held(znode: ListedZnode<'_>, time: SystemTime) -> Result<bool> {
    let leases = read_lease_records(znode).await?;
    Ok(leases.iter().any(|lease| lease.is_held_at(time)))
}

async fn has_client(znode: ListedZnode<'_>, is_name: fn(&str) -> bool) -> Result<bool> {
    let ListedZnode { zk, path, children } = znode;
    has_child_of_kind(zk, path, children, is_name, ChildKind::is_client).await
}

/// Like [`has_client`], for the znode's child `directory`.
async fn has_client_in(
    znode: ListedZnode<'_>,
    directory: &str,
    is_name: fn(&str) -> bool,
) -> Result<bool> {
    let directory = ListedZnode {
        zk: znode.zk,
        children: &znode.list_child(directory).await?,
        path: &znode.child_path(directory),
    };
    has_client(directory, is_name).await
}
