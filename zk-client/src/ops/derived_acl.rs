//! The ACL of a znode that holds a copy of other data, or controls it.

use zk_proto::{Acl, Id, OpCode, Perms};

use crate::error::{Error, ErrorKind, Result};
use crate::handle::Handle;

impl Handle {
    /// Returns a handle whose znodes give nobody more than the znode `source` does.
    ///
    /// The handle keeps its own ACL if that gives no more, or if `source` does not exist. Otherwise
    /// it gets the ACL of `source`.
    ///
    /// # Errors
    /// [`ErrorKind::NoAuth`] if the server hides the ACL, or a hash that the handle needs.
    pub async fn with_acl_of(&self, source: &str) -> Result<Self> {
        let Some((acl, _)) = self.get_acl(source).into_future().optional().await? else {
            return Ok(self.clone());
        };
        match derive_acl(self.acl(), &acl) {
            Some(acl) => Ok(self.with_acl(acl)),
            None => {
                let path = Some(source.to_owned());
                let error = Error::not_applied(OpCode::GET_ACL, path, ErrorKind::NoAuth);
                Err(error.with_hint(HIDDEN_HASH_HINT))
            }
        }
    }

    /// Applies [`with_acl_of`](Self::with_acl_of) to the [source](Self::with_acl_source) of this
    /// handle, if it has one.
    #[doc(hidden)]
    pub async fn with_derived_acl(&self) -> Result<Self> {
        let Some(source) = self.acl_source() else {
            return Ok(self.clone());
        };
        let derived = self.without_chroot().with_acl_of(source).await?;
        Ok(self.with_acl(derived.acl()))
    }
}

/// Chooses `own` if it gives no more than `source`. Returns `None` if `source` cannot be copied.
pub(super) fn derive_acl<'a>(own: &'a [Acl], source: &'a [Acl]) -> Option<&'a [Acl]> {
    if own.iter().all(|entry| is_granted(entry, source)) {
        return Some(own);
    }
    let is_complete = source
        .iter()
        .all(|entry| user_with_hidden_hash(&entry.id).is_none());
    is_complete.then_some(source)
}

/// Whether `acl` gives the identity of `wanted` all of its permissions. The creator of a znode has
/// its data anyway.
pub(super) fn is_granted(wanted: &Acl, acl: &[Acl]) -> bool {
    let entries = acl.iter().filter(|entry| covers(&entry.id, &wanted.id));
    let granted = entries.fold(Perms(0), |perms, entry| perms | entry.perms);
    wanted.id.scheme == CREATOR_SCHEME || granted.contains(wanted.perms)
}

fn covers(granted: &Id, wanted: &Id) -> bool {
    match user_with_hidden_hash(granted) {
        Some(user) => wanted.scheme == granted.scheme && wanted.id.split(':').next() == Some(user),
        None => granted == wanted || *granted == Id::anyone(),
    }
}

/// A client without the permission ADMIN reads `user:x` in place of `user:hash`.
pub(super) fn user_with_hidden_hash(id: &Id) -> Option<&str> {
    id.id.strip_suffix(":x").filter(|_| id.scheme == "digest")
}

/// Stands for the authenticated identities of the client that creates the znode.
pub(super) const CREATOR_SCHEME: &str = "auth";

const HIDDEN_HASH_HINT: &str = "a derived znode needs this ACL, so give the client the permission \
                                ADMIN, or a default ACL that allows no more";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_derived_acl_never_gives_more_than_its_source() {
        let acl = |perms, scheme, id| vec![Acl::new(perms, Id::new(scheme, id))];
        let open = vec![Acl::open()];
        let app = acl(Perms::ALL, "digest", "app:hash");
        let reader = acl(Perms::READ, "digest", "app:hash");
        let hidden = acl(Perms::READ, "digest", "app:x");
        let creator = acl(Perms::ALL, "auth", "");
        for (own, source, expected) in [
            (&open, &app, Some(&app)),
            (&app, &open, Some(&app)),
            (&app, &reader, Some(&reader)),
            (&reader, &hidden, Some(&reader)),
            (&creator, &hidden, Some(&creator)),
            (&open, &hidden, None),
            (&app, &hidden, None),
        ] {
            assert_eq!(derive_acl(own, source), expected.map(Vec::as_slice));
        }
    }
}
