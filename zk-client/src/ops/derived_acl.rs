//! The ACL of a znode that holds a copy of other data, or controls it.

use zk_proto::{Acl, Id, OpCode, Perms};

use crate::error::{Error, ErrorKind, Result};
use crate::handle::Handle;

impl Handle {
    /// Returns a handle whose znodes give nobody more than the znode `source` does.
    ///
    /// Its ACL allows what both this handle's ACL and that of `source` allow. So an open handle
    /// gets the ACL of `source`. If `source` does not exist, the ACL stays as it is.
    ///
    /// # Errors
    /// [`ErrorKind::NoAuth`] if the server hides the ACL, or a hash that the handle needs.
    pub async fn with_acl_of(&self, source: &str) -> Result<Self> {
        Ok(self.with_acl(self.read_derived_acl(source, |_| {}).await?))
    }

    /// Like [`with_acl_of`](Self::with_acl_of), for znodes below the
    /// [source](Self::with_acl_source) of this handle, if it has one.
    #[doc(hidden)]
    pub async fn with_derived_acl(&self) -> Result<Self> {
        let Some(source) = self.acl_source() else {
            return Ok(self.clone());
        };
        // A client that can replace a child gains nothing by the right to write it.
        let for_child = |entry: &mut Acl| {
            if entry.perms.contains(Perms::CREATE | Perms::DELETE) {
                entry.perms |= Perms::WRITE;
            }
        };
        Ok(self.with_acl(
            self.without_chroot()
                .read_derived_acl(source, for_child)
                .await?,
        ))
    }

    async fn read_derived_acl(&self, source: &str, adapt: fn(&mut Acl)) -> Result<Vec<Acl>> {
        let Some((mut acl, _)) = self.get_acl(source).into_future().optional().await? else {
            return Ok(self.acl().to_vec());
        };
        acl.iter_mut().for_each(adapt);
        derive_acl(self.acl(), &acl).ok_or_else(|| {
            let path = Some(source.to_owned());
            Error::not_applied(OpCode::GET_ACL, path, ErrorKind::NoAuth).with_hint(HIDDEN_HASH_HINT)
        })
    }
}

/// Returns what both ACLs allow, or `source` if they name different identities. Returns `None` if
/// the result needs a hidden hash.
pub(super) fn derive_acl(own: &[Acl], source: &[Acl]) -> Option<Vec<Acl>> {
    let mut common = Vec::new();
    for entry in own {
        let limit = |perms: Perms, id: &Id| Acl::new(Perms(perms.0 & entry.perms.0), id.clone());
        if entry.id == Id::anyone() {
            common.extend(source.iter().map(|other| limit(other.perms, &other.id)));
        } else {
            common.push(limit(granted_perms(&entry.id, source), &entry.id));
        }
    }
    common.retain(|entry| entry.perms != Perms(0));
    if common.is_empty() {
        common = source.to_vec();
    }

    // Recipes work without ADMIN, so a hidden entry that adds nothing else can be left out.
    let (visible, hidden): (Vec<_>, Vec<_>) = common
        .into_iter()
        .partition(|entry| user_with_hidden_hash(&entry.id).is_none());
    let public = granted_perms(&Id::anyone(), &visible) | Perms::ADMIN;
    hidden
        .iter()
        .all(|entry| public.contains(entry.perms))
        .then_some(visible)
}

/// The permissions that `acl` gives to an identity. The creator of a znode has its data anyway.
pub(super) fn granted_perms(id: &Id, acl: &[Acl]) -> Perms {
    if id.scheme == CREATOR_SCHEME {
        return Perms::ALL;
    }
    let entries = acl.iter().filter(|entry| covers(&entry.id, id));
    entries.fold(Perms(0), |perms, entry| perms | entry.perms)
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
        let public = acl(Perms::READ, "world", "anyone");
        let network = acl(Perms::ALL, "ip", "10.0.0.0/8");
        let creator = acl(Perms::ALL, "auth", "");
        for (own, source, expected) in [
            (&open, &app, Some(&app)),
            (&app, &open, Some(&app)),
            (&app, &reader, Some(&reader)),
            (&reader, &hidden, Some(&reader)),
            (&creator, &hidden, Some(&creator)),
            (&open, &hidden, None),
            (&app, &hidden, Some(&reader)),
            (&app, &public, Some(&reader)),
            (&app, &network, Some(&network)),
            (
                &open,
                &[public.clone(), hidden.clone()].concat(),
                Some(&public),
            ),
        ] {
            assert_eq!(derive_acl(own, source), expected.cloned());
        }
    }
}
