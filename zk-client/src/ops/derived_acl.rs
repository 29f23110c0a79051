//! The ACL of a znode that a recipe derives from another znode, its *source* (ADR 31).
//!
//! | Derived znode | Open source | Protected source | Unknown hashes in the source |
//! |---|---|---|---|
//! | [`AclRule::Directory`] | the handle's ACL | a copy | the handle's ACL |
//! | [`AclRule::Claims`] | the handle's ACL | a copy | the handle's ACL |
//! | [`AclRule::Records`] | the handle's ACL | a copy | private |
//! | [A moved item](Handle::read_acl_for_move) | a copy | a copy | private |
//! | [A staged value](Handle::with_acl_of) | a copy | a copy | an error if a reader is lost |
//!
//! A *private* ACL is a copy without the unknown entries. Each rule adds to its copy what the users
//! of the recipe need: see [`AclRule::extend_perms`].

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
    /// Znodes with the application's data, such as revisions and tasks, and their directories.
    Records,
}

impl AclRule {
    /// Whether a source with this ACL leaves the protection to the handle.
    fn is_open(self, source: &[Acl]) -> bool {
        let perms = match self {
            // The extended copy would be open, and would discard the protection of the handle.
            Self::Directory => Perms::CREATE,
            Self::Claims | Self::Records => USER_PERMS,
        };
        public_perms(source).contains(perms)
    }

    /// The permissions on the derived znode, for an identity that has `perms` on the source.
    fn extend_perms(self, perms: Perms) -> Perms {
        let changes = Perms::WRITE | Perms::DELETE;
        let is_creator = perms.contains(Perms::CREATE);
        match self {
            // This identity could have created the directory itself, with any ACL.
            Self::Directory if is_creator => perms | USER_PERMS,
            // An identity that may delete items is a consumer.
            Self::Claims if perms.contains(Perms::DELETE) => perms | USER_PERMS,
            // Such a producer can wait in a line. In kazoo's `LockingQueue`, it can also consume.
            Self::Claims if is_creator && perms.contains(Perms::READ) => perms | USER_PERMS,
            // This identity can replace the data anyway. No identity gains READ.
            Self::Records if is_creator && perms.intersects(changes) => perms | changes,
            _ => perms,
        }
    }

    const fn protects_data(self) -> bool {
        matches!(self, Self::Records)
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
            return Err(hidden_hash_error(source));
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
        let mut logins = Vec::new();
        if source.iter().any(has_hidden_hash) {
            logins = self.read_logins().await?;
        }
        Ok(AclCopy::new(source, self.acl(), &logins))
    }

    /// Returns the identities that the client has proved, without their hashes.
    pub(super) async fn read_logins(&self) -> Result<Vec<Id>> {
        match self.who_am_i().await {
            Ok(ids) => Ok(ids.into_iter().filter(|id| id.scheme != "ip").collect()),
            // Apache's server has this request since version 3.7.
            Err(error) if error.kind() == ErrorKind::Unimplemented => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    fn warn_about_hidden_acl(&self, path: &str, consequence: &'static str) {
        if self.shared_state().warnings.record(consequence, path) {
            warn!(target: "zk_client", path, "{consequence}: {HIDDEN_HASH_HINT}");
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
        return Err(hidden_hash_error(item));
    }
    Ok(copy.entries)
}

/// See [`Handle::with_derived_acl`].
pub(crate) async fn with_derived_acl(zk: &Handle) -> Result<Handle> {
    let Some((source, rule)) = zk.acl_source() else {
        return Ok(zk.clone());
    };
    let mut acl = match zk.without_chroot().read_acl(source).await {
        Ok(Some(acl)) if !rule.is_open(&acl) => acl,
        Ok(_) => return Ok(zk.clone()),
        Err(error) if error.kind() == ErrorKind::NoAuth && !rule.protects_data() => {
            zk.warn_about_hidden_acl(source, DEFAULT_ACL_WARNING);
            return Ok(zk.clone());
        }
        Err(error) => return Err(error),
    };
    for entry in &mut acl {
        entry.perms = rule.extend_perms(entry.perms);
    }

    let copy = zk.copy_acl(&acl).await?;
    if copy.has_other_logins && rule == AclRule::Records {
        Err(hidden_hash_error(source))
    } else if copy.lost_perms.is_empty() {
        Ok(zk.with_acl(copy.entries))
    } else if rule.protects_data() {
        zk.warn_about_hidden_acl(source, "other users cannot access the recipe's data");
        Ok(zk.with_acl(copy.into_private_acl()))
    } else {
        zk.warn_about_hidden_acl(source, DEFAULT_ACL_WARNING);
        Ok(zk.clone())
    }
}

fn hidden_hash_error(source: &str) -> Error {
    let path = Some(source.to_owned());
    Error::not_applied(OpCode::GET_ACL, path, ErrorKind::NoAuth).with_hint(HIDDEN_HASH_HINT)
}

/// All permissions that a recipe can need.
pub(super) const USER_PERMS: Perms = Perms::ALL.difference(Perms::ADMIN);

const DEFAULT_ACL_WARNING: &str = "the recipe's directories get the client's default ACL";

const HIDDEN_HASH_HINT: &str = "the client cannot copy this ACL, so give it the permission ADMIN, \
                                or a default ACL that names the same users";
