//! Copies an ACL that the server may have shown only in part.
//!
//! A client without the permission ADMIN reads `user:x` in place of `user:hash`. It can copy such
//! an entry only if it knows the identity from elsewhere: from its own ACL, or from its login.

use tracing::warn;
use zk_proto::inheritance::{AclRole, readers};
use zk_proto::path::parent_of;
use zk_proto::{Acl, Id, OpCode, Perms, public_perms};

use super::inherited_acl::resolve_acl;
use crate::error::{ErrorKind, Result};
use crate::handle::Handle;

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
        let source = self.prepend_chroot(OpCode::GET_ACL, source.to_owned())?;
        let acl = self.without_chroot().acl_like(&source, AclRole::Copy);
        match resolve_acl(self, &acl, &source).await {
            Err(error) if error.kind() == ErrorKind::NoNode => Ok(self.clone()),
            acl => Ok(self.with_acl(acl?)),
        }
    }

    pub(super) async fn copy_acl(&self, source: &[Acl]) -> Result<AclCopy> {
        let logins = self.read_logins_for(source).await?;
        Ok(AclCopy::new(source, self.acl(), &logins))
    }

    pub(super) fn warn_about_hidden_acl(&self, path: &str, consequence: &'static str) {
        if self.shared_state().warnings.record(consequence, path) {
            warn!(target: "zk_client::security", path, "{consequence}: {HIDDEN_HASH_HINT}");
        }
    }
}

/// See [`Handle::read_acl_for_put_back`].
pub(crate) async fn read_acl_for_put_back(zk: &Handle, item: &str) -> Result<Vec<Acl>> {
    let (acl, _) = zk.get_acl(item).await?;
    let copy = zk.copy_acl(&acl).await?;
    let directory = parent_of(item);
    // The server can still copy the hidden hashes when the item is gone.
    if !copy.is_complete() && zk.get_acl(directory).await?.0 == acl {
        return Ok(zk.acl_like(directory, AclRole::Move));
    }
    if copy.lost_perms.contains(Perms::READ) {
        zk.warn_about_hidden_acl(directory, "items that are put back lose readers");
    }
    Ok(copy.into_private_acl())
}

/// The entries of an ACL that a client can give to another znode.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct AclCopy {
    pub(super) entries: Vec<Acl>,
    /// The permissions that some identity has in the source, but lacks in the copy. ADMIN does not
    /// count, because no recipe needs it.
    pub(super) lost_perms: Perms,
    /// Whether the entry for the creator also covers other logins of the client, although the ACL
    /// of the handle does not trust them.
    pub(super) has_other_logins: bool,
    /// The part of `lost_perms` that users without ADMIN lose.
    pub(super) lost_by_non_admins: Perms,
}

impl AclCopy {
    /// `own_acl` is the ACL of the handle. `logins` are its authenticated identities.
    pub(super) fn new(source: &[Acl], own_acl: &[Acl], logins: &[Id]) -> Self {
        let mut entries = Vec::new();
        let mut left_out = Vec::new();
        for entry in source {
            if !entry.id.has_hidden_hash() {
                entries.push(entry.clone());
                continue;
            }
            let ids = find_identities(&entry.id, own_acl, logins);
            // A user has two hashes while its password changes.
            let hash_count = source.iter().filter(|other| other.id == entry.id).count();
            if ids.len() < hash_count {
                left_out.push(entry.perms);
            }
            entries.extend(ids.into_iter().map(|id| Acl::new(entry.perms, id)));
        }
        let mut lost_perms: Perms = left_out.iter().copied().collect();
        lost_perms -= public_perms(&entries) | Perms::ADMIN;
        left_out.retain(|perms| !perms.contains(Perms::ADMIN));
        let has_creator = |acl: &[Acl]| acl.iter().any(|entry| entry.id == creator_id());
        Self {
            has_other_logins: logins.len() > 1 && has_creator(&entries) && !has_creator(own_acl),
            entries,
            lost_perms,
            lost_by_non_admins: lost_perms & left_out.into_iter().collect(),
        }
    }

    pub(super) const fn is_complete(&self) -> bool {
        self.lost_perms.is_empty() && !self.has_other_logins
    }

    /// Returns the entries, also if some are missing. Their creator can then add the others later.
    pub(super) fn into_private_acl(mut self) -> Vec<Acl> {
        if self.lost_perms.is_empty() {
            return self.entries;
        }
        for entry in &mut self.entries {
            if entry.id == creator_id() {
                entry.perms |= Perms::ADMIN;
            }
        }
        // The client has read the source, so it has a login that the server did not name.
        if readers(&self.entries).next().is_none() {
            self.entries.push(Acl::new(Perms::ALL, creator_id()));
        }
        self.entries
    }
}

/// The identities that a hidden hash can stand for, as far as this client knows them.
fn find_identities(hidden: &Id, own_acl: &[Acl], logins: &[Id]) -> Vec<Id> {
    let is_match = |id: &&Id| id.is_same_user(hidden);
    let own_ids = own_acl.iter().map(|entry| &entry.id);
    let mut ids: Vec<Id> = own_ids.filter(is_match).cloned().collect();
    if ids.is_empty() && logins.iter().any(|login| is_match(&login)) {
        ids.push(creator_id());
    }
    ids
}

/// Whether two ACLs let the same identities read, as far as their visible hashes show.
#[must_use]
pub fn has_same_readers(one: &[Acl], other: &[Acl]) -> bool {
    let is_public = |acl| public_perms(acl).contains(Perms::READ);
    if is_public(one) && is_public(other) {
        return true;
    }
    let count_entries = |acl, user: &Id| readers(acl).filter(|id| id.is_same_user(user)).count();
    let mut ids = one.iter().chain(other).map(|entry| &entry.id);
    ids.all(|id| count_entries(one, id) == count_entries(other, id))
}

/// Stands for the authenticated identities of the client that creates the znode.
pub(super) fn creator_id() -> Id {
    Id::new("auth", "")
}

pub(super) const HIDDEN_HASH_HINT: &str = "the client cannot copy this ACL, so give it the \
                                           permission ADMIN, or a default ACL that names the same \
                                           users (default_acl, or --default-acl for zk)";

#[cfg(test)]
mod tests {
    use super::*;

    fn reader(digest: &str) -> Acl {
        Acl::new(Perms::READ, Id::new("digest", digest))
    }

    #[test]
    fn a_hidden_hash_comes_from_the_own_acl_or_from_the_login() {
        let source = [reader("peer:x"), reader("app:x")];
        let own_acl = [Acl::new(Perms::ALL, Id::new("digest", "peer:hash"))];
        let copy = AclCopy::new(&source, &own_acl, &[Id::new("digest", "app")]);
        let creator = Acl::new(Perms::READ, creator_id());
        assert_eq!(copy.entries, [reader("peer:hash"), creator]);
        assert!(copy.lost_perms.is_empty());
    }

    #[test]
    fn an_unknown_hash_loses_only_the_permissions_that_are_not_public() {
        let public = Acl::new(Perms::READ, Id::anyone());
        let perms = Perms::READ | Perms::WRITE | Perms::ADMIN;
        let source = [Acl::new(perms, Id::new("digest", "app:x")), public.clone()];
        let copy = AclCopy::new(&source, &[Acl::open()], &[Id::new("sasl", "app")]);
        assert_eq!(copy.lost_perms, Perms::WRITE);
        assert_eq!(copy.into_private_acl(), [public]);
    }

    #[test]
    fn the_second_password_of_a_user_counts_as_lost() {
        let source = [reader("app:x"), reader("app:x")];
        let copy = AclCopy::new(&source, &[reader("app:new")], &[]);
        assert_eq!(copy.lost_perms, Perms::READ);
    }

    #[test]
    fn readers_are_compared_by_the_hashes_that_are_visible() {
        let copy = [reader("app:old")];
        assert!(has_same_readers(&copy, &[reader("app:x")]));
        assert!(!has_same_readers(
            &copy,
            &[reader("app:x"), reader("app:x")]
        ));
        assert!(!has_same_readers(&copy, &[reader("app:new")]));
        assert!(!has_same_readers(&copy, &[Acl::open()]));
    }
}
