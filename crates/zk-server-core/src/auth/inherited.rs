//! Replaces the scheme `inherit` with a copy of another znode's ACL (ADR 31).

use alloc::vec::Vec;

use zk_proto::inheritance::AclInheritance;
use zk_proto::{Acl, Perms};

use super::{AccessPolicy, AuthError, Identities, PERMS_BYTES, id_bytes};
use crate::tree::SharedAcl;

/// The longest ACL that a znode can inherit. The client does not send these bytes, but each server
/// logs them. A client copies a longer ACL itself.
const INHERITED_BYTES_MAX: usize = 8 << 10;

/// The most entries of such an ACL. The rule compares the readers of two ACLs in pairs.
const INHERITED_ENTRIES_MAX: usize = 128;

impl AccessPolicy {
    /// The ACL that a request means. `source` is `None` if the request names no znode, or a missing
    /// one.
    ///
    /// # Errors
    /// [`AuthError::Invalid`] if the deciding ACL is too long, or if getACL would not show it to
    /// the client. Otherwise as [`resolve_acl`](Self::resolve_acl).
    pub(crate) fn inherit_acl(
        &self,
        who: &Identities,
        inheritance: &AclInheritance<'_>,
        source: Option<&SharedAcl>,
        parent: &SharedAcl,
    ) -> Result<Vec<Acl>, AuthError> {
        let source = source.unwrap_or(parent);
        if !is_inheritable(source) || !is_inheritable(parent) {
            return Err(AuthError::Invalid);
        }
        let compared = self.acl_entries_compared.get();
        let pairs = source.len() * parent.len();
        self.acl_entries_compared.set(compared + pairs);

        let is_shown = |acl: &&SharedAcl| self.authorize(who, acl, Perms::READ | Perms::ADMIN);
        let source = Some(source).filter(is_shown).map(|acl| &**acl);
        let parent = Some(parent).filter(is_shown).map(|acl| &**acl);
        let acl = inheritance.resolve(source, parent);
        self.resolve_acl(who, acl.ok_or(AuthError::Invalid)?)
    }
}

fn is_inheritable(acl: &[Acl]) -> bool {
    let bytes = acl.iter().map(|entry| PERMS_BYTES + id_bytes(&entry.id));
    acl.len() <= INHERITED_ENTRIES_MAX && bytes.sum::<usize>() <= INHERITED_BYTES_MAX
}
