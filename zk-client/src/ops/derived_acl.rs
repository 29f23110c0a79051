//! The ACL of a znode that a recipe derives from another znode, its *source* (ADR 31).
//!
//! | Derived znode | Open source | Protected source | Unknown hashes in the source |
//! |---|---|---|---|
//! | A directory or a flag | the handle's ACL | a copy | the chosen ACL, or an error |
//! | [`AclRule::Records`] | the handle's ACL | a copy | private with a chosen ACL, or an error |
//! | [`AclRule::Private`] | the handle's ACL | a copy | private |
//! | [A moved item](Handle::read_acl_for_move) | a copy | a copy | private |
//! | [A staged value](Handle::with_acl_of) | a copy | a copy | an error if a reader is lost |
//!
//! A *private* ACL is a copy without the unknown entries. The first two lines also get one instead
//! of the error, if all unknown entries have ADMIN. Each rule adds to its copy what the users of
//! the recipe need: see [`AclRule::extend_perms`]. [`super::leaf_acl`] has the rules for new items,
//! contenders and members.

use tracing::warn;
use zk_proto::path::parent_of;
use zk_proto::{Acl, Id, OpCode, Perms};

use super::acl_copy::{AclCopy, has_hidden_hash, public_perms};
use crate::error::{Error, ErrorKind, Result};
use crate::handle::Handle;

/// How the znodes of a recipe get their ACL from the recipe's path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AclRule {
    /// Directories and flags, as Curator and kazoo create them. They reveal no protected data.
    Directory,
    /// A directory in which the clients of a queue coordinate.
    Claims,
    /// The directories of a job queue.
    Jobs,
    /// Znodes with the application's data that users share, such as tasks, and their directories.
    Records,
    /// Znodes without which the other users can still work, such as revisions.
    Private,
}

impl AclRule {
    /// Whether a source with this ACL leaves the protection to the handle.
    fn yields_to_handle(self, zk: &Handle, source: &[Acl]) -> bool {
        let is_subdirectory = matches!(self, Self::Directory | Self::Jobs);
        // Any client could have created such a directory first, with any ACL.
        let may_all_create = is_subdirectory && public_perms(source).contains(Perms::CREATE);
        is_open(source) || may_all_create && zk.has_chosen_acl()
    }

    /// The permissions on the derived znode, for an identity that has `perms` on the source. No
    /// identity gains READ on the application's data.
    fn extend_perms(self, perms: Perms) -> Perms {
        let changes = Perms::WRITE | Perms::DELETE;
        let is_creator = perms.contains(Perms::CREATE);
        match self {
            // This identity could have created the directory itself, with any ACL. In a queue, it
            // can wait in the producers' line, and in kazoo's `LockingQueue` it can also consume.
            Self::Directory | Self::Claims if is_creator && perms.contains(Perms::READ) => {
                perms | USER_PERMS
            }
            // An identity that may delete items is a consumer.
            Self::Claims if perms.contains(Perms::DELETE) => perms | USER_PERMS,
            // This identity can replace the data anyway.
            Self::Jobs | Self::Records | Self::Private
                if is_creator && perms.intersects(changes) =>
            {
                perms | changes
            }
            _ => perms,
        }
    }

    /// Whether the znodes contain data of the source, so that not even a chosen ACL may reveal it.
    const fn protects_data(self) -> bool {
        matches!(self, Self::Records | Self::Private)
    }
}

impl Handle {
    /// Returns a handle for copies of the znode `source`. They have the same readers as `source`,
    /// and give nobody more. If `source` does not exist, the handle keeps its ACL.
    ///
    /// Servers show the hashes of `digest` entries only to a client with the permission ADMIN.
    /// Another client knows its login if it has only one, and the identities in the ACL of its
    /// handle.
    ///
    /// # Errors
    /// [`ErrorKind::NoAuth`] if the server hides the ACL, or the hash of an unknown reader.
    pub async fn with_acl_of(&self, source: &str) -> Result<Self> {
        let Some(acl) = self.read_acl(source).await? else {
            return Ok(self.clone());
        };
        let copy = self.copy_acl(&acl).await?;
        if copy.lost_perms.contains(Perms::READ) || copy.has_other_logins {
            return Err(copy_error(source.to_owned(), HIDDEN_HASH_HINT));
        }
        Ok(self.with_acl(copy.entries))
    }

    /// Returns `None` if the znode does not exist.
    async fn read_acl(&self, path: &str) -> Result<Option<Vec<Acl>>> {
        let reply = self.get_acl(path).into_future().optional().await?;
        Ok(reply.map(|(acl, _)| acl))
    }

    /// Sends a request only if a hash is hidden.
    pub(super) async fn copy_acl(&self, source: &[Acl]) -> Result<AclCopy> {
        let logins = self.read_logins_to_copy(source).await?;
        Ok(AclCopy::new(source, self.acl(), &logins))
    }

    /// Returns the logins of the client if a copy of this ACL depends on them.
    pub(super) async fn read_logins_to_copy(&self, source: &[Acl]) -> Result<Vec<Id>> {
        if source.iter().any(has_hidden_hash) {
            return self.read_logins().await;
        }
        Ok(Vec::new())
    }

    pub(super) fn warn_about_left_out_users(&self, source: &str) {
        self.warn_about_hidden_acl(source, "other users cannot access the recipe's data");
    }

    fn warn_about_hidden_acl(&self, path: &str, consequence: &'static str) {
        if self.shared_state().warnings.record(consequence, path) {
            warn!(target: "zk_client::security", path, "{consequence}: {HIDDEN_HASH_HINT}");
        }
    }
}

/// See [`Handle::read_acl_for_move`].
pub(crate) async fn read_acl_for_move(zk: &Handle, item: &str) -> Result<Vec<Acl>> {
    let Some(acl) = zk.read_acl(item).await? else {
        return Ok(zk.acl().to_vec());
    };
    let copy = zk.copy_acl(&acl).await?;
    if copy.lost_perms.contains(Perms::READ) {
        zk.warn_about_hidden_acl(parent_of(item), "items that move lose readers");
    }
    Ok(copy.into_private_acl())
}

/// See [`Handle::read_complete_acl`].
pub(crate) async fn read_complete_acl(zk: &Handle, item: &str) -> Result<Vec<Acl>> {
    let Some(acl) = zk.read_acl(item).await? else {
        return Ok(zk.acl().to_vec());
    };
    let copy = zk.copy_acl(&acl).await?;
    if !copy.lost_perms.is_empty() || copy.has_other_logins {
        return Err(copy_error(item.to_owned(), HIDDEN_HASH_HINT));
    }
    Ok(copy.entries)
}

/// See [`Handle::with_derived_acl`].
pub(crate) async fn with_derived_acl(zk: &Handle) -> Result<Handle> {
    let Some((source, rule)) = zk.acl_source() else {
        return Ok(zk.clone());
    };
    let may_use_handle_acl = zk.has_chosen_acl() && !rule.protects_data();
    let mut acl = match zk.without_chroot().read_acl(source).await {
        Ok(Some(acl)) if !rule.yields_to_handle(zk, &acl) => acl,
        Ok(_) => return Ok(zk.clone()),
        Err(error) if error.kind() != ErrorKind::NoAuth || rule.protects_data() => {
            return Err(error);
        }
        Err(_) if may_use_handle_acl => {
            zk.warn_about_hidden_acl(source, DEFAULT_ACL_WARNING);
            return Ok(zk.clone());
        }
        Err(_) => return Err(unreadable_acl_error(zk, source)),
    };
    for entry in &mut acl {
        entry.perms = rule.extend_perms(entry.perms);
    }

    let copy = zk.copy_acl(&acl).await?;
    let is_exact = copy.lost_perms.is_empty() && !copy.has_other_logins;
    if is_exact {
        return Ok(zk.with_acl(copy.entries));
    }
    if may_use_handle_acl {
        zk.warn_about_hidden_acl(source, DEFAULT_ACL_WARNING);
        return Ok(zk.clone());
    }
    let is_user = |perms: Perms| !perms.contains(Perms::ADMIN);
    let locks_out_user = copy.users_that_lose(USER_PERMS).any(is_user);
    let may_lock_out = rule == AclRule::Private || zk.has_chosen_acl();
    if copy.has_other_logins || locks_out_user && !may_lock_out {
        return Err(hidden_hash_error(zk, source));
    }
    zk.warn_about_left_out_users(source);
    Ok(zk.with_acl(copy.into_private_acl()))
}

/// Whether everybody has all permissions that a recipe can need, or the ACL is that of an open
/// [container](super::container_acl).
pub(super) fn is_open(acl: &[Acl]) -> bool {
    let perms = public_perms(acl);
    perms.contains(USER_PERMS) || perms == Perms::ALL.difference(Perms::WRITE)
}

/// `source` is an absolute path.
pub(super) fn hidden_hash_error(zk: &Handle, source: &str) -> Error {
    copy_error(zk.strip_chroot(source.to_owned()), HIDDEN_HASH_HINT)
}

/// `source` is an absolute path.
pub(super) fn unreadable_acl_error(zk: &Handle, source: &str) -> Error {
    copy_error(zk.strip_chroot(source.to_owned()), UNREADABLE_ACL_HINT)
}

fn copy_error(source: String, hint: &'static str) -> Error {
    Error::not_applied(OpCode::GET_ACL, Some(source), ErrorKind::NoAuth).with_hint(hint)
}

/// All permissions that a recipe can need.
pub(super) const USER_PERMS: Perms = Perms::ALL.difference(Perms::ADMIN);

const DEFAULT_ACL_WARNING: &str = "the recipe's directories get the client's default ACL";

const HIDDEN_HASH_HINT: &str = "the client cannot copy this ACL, so give it the permission ADMIN, \
                                or a default ACL that names the same users (default_acl, or \
                                --default-acl for zk)";

const UNREADABLE_ACL_HINT: &str = "the client must read this ACL to protect its znodes, so give \
                                   it the permission READ, or a default ACL that names the same \
                                   users (default_acl, or --default-acl for zk)";
