//! The ACL of a container that a recipe creates for its clients' znodes.
//!
//! The servers delete an empty container with its data, and a Stat does not show that a znode is
//! one. So the users of the recipe lack WRITE there, and each server refuses their writes. A znode
//! that [inherits](zk_proto::inheritance) the ACL gives them WRITE again.

use zk_proto::inheritance::{AclRole, withhold_write};
use zk_proto::path::join;
use zk_proto::{EphemeralOwner, Perms, Stat};

use super::value_node::KEEP_NODE;
use crate::{ErrorKind, Handle, Result, RetryPolicy};

/// See [`Handle::allow_data`].
pub(crate) async fn allow_data(zk: &Handle, path: &str, seen: &Stat) -> Result<bool> {
    let is_unwritten_parent = seen.version == 0 && seen.data_length == 0 && seen.cversion != 0;
    if !is_unwritten_parent || seen.aversion != 0 {
        return Ok(false);
    }
    match restore_write(&zk.with_retry(RetryPolicy::until_answered()), path).await {
        // Another client was faster, or the servers have deleted the container.
        Err(error) if matches!(error.kind(), ErrorKind::BadVersion | ErrorKind::NoNode) => Ok(true),
        Err(error) if error.kind() == ErrorKind::NoAuth => Ok(false),
        restored => restored,
    }
}

/// Undoes [`withhold_write`] for the administrators, which could give themselves WRITE anyway.
async fn restore_write(zk: &Handle, path: &str) -> Result<bool> {
    let (acl, stat) = zk.get_acl(path).await?;
    if stat.aversion != 0 {
        return Ok(true);
    }
    let mut restored = acl.clone();
    for entry in &mut restored {
        if entry.perms.contains(Perms::CREATE | Perms::ADMIN) {
            entry.perms.insert(Perms::WRITE);
        }
    }
    if restored == acl || withhold_write(acl.clone()) != acl {
        return Ok(false);
    }
    let (_, owner) = zk.child_pages(path).names_and_owner().await?;
    if !matches!(owner, None | Some(EphemeralOwner::Container)) {
        return Ok(false);
    }
    let private = zk.for_recipe(path, AclRole::Revision);
    private.ensure(join(path, KEEP_NODE)).await?;
    zk.set_acl(path, restored).version(0).await?;
    Ok(true)
}
