//! The ACL of a znode that holds a copy of other data, or controls it.

use zk_client::{Acl, ErrorKind, Handle, Id};

use super::arguments::invalid_argument;
use crate::error::Result;

/// Returns a handle whose znodes give nobody more than the znode `source` does.
///
/// The handle keeps its own ACL if that gives no more, or if `source` does not exist. Otherwise it
/// gets the ACL of `source`. This fails if the server hides a part of that ACL.
pub(crate) async fn with_acl_of(zk: &Handle, source: &str) -> Result<Handle> {
    let acl = match zk.get_acl(source).await {
        Ok((acl, _)) => acl,
        Err(error) if error.kind() == ErrorKind::NoNode => return Ok(zk.clone()),
        Err(error) => return Err(error.into()),
    };
    if zk.acl().iter().all(|entry| is_granted(entry, &acl)) {
        return Ok(zk.clone());
    }
    if acl.iter().any(has_hidden_hash) {
        let expected = "the permission ADMIN on it, without which its ACL cannot be copied";
        return Err(invalid_argument("path", source, expected));
    }
    Ok(zk.with_acl(acl))
}

/// Whether `acl` gives the identity of `wanted` all of its permissions.
fn is_granted(wanted: &Acl, acl: &[Acl]) -> bool {
    let applies = |entry: &&Acl| entry.id == wanted.id || entry.id == Id::anyone();
    let granted = acl
        .iter()
        .filter(applies)
        .fold(0, |perms, entry| perms | entry.perms.0);
    wanted.perms.0 & !granted == 0
}

/// A client without the permission ADMIN reads `user:x` in place of `user:hash`.
fn has_hidden_hash(entry: &Acl) -> bool {
    entry.id.scheme == "digest" && entry.id.id.ends_with(":x")
}
