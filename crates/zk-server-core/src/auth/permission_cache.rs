//! The permissions that long ACLs grant to a client. Comparing all entries of an ACL with all
//! identities of a client takes long when both are many, so the result is kept until the client
//! proves another identity.

use alloc::vec::Vec;

use zk_proto::Perms;

use crate::tree::{SharedAcl, WeakAcl};

/// ACLs remembered for one client; beyond that the oldest one is forgotten.
const ACLS_MAX: usize = 64;

/// The permissions that ACLs grant to one client.
#[derive(Debug, Clone, Default)]
pub(super) struct PermissionCache {
    acls: Vec<(WeakAcl, Perms)>,
    /// The position of the oldest one, when there are as many as there may be.
    oldest: usize,
}

impl PermissionCache {
    pub(super) fn get(&self, acl: &SharedAcl) -> Option<Perms> {
        let is_it = |known: &&(WeakAcl, Perms)| known.0.points_to(acl);
        self.acls.iter().find(is_it).map(|&(_, perms)| perms)
    }

    pub(super) fn insert(&mut self, acl: &SharedAcl, perms: Perms) {
        let known = (acl.downgrade(), perms);
        if self.acls.len() < ACLS_MAX {
            self.acls.push(known);
        } else if let Some(oldest) = self.acls.get_mut(self.oldest) {
            *oldest = known;
            self.oldest = (self.oldest + 1) % ACLS_MAX;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zk_proto::{Acl, Id};

    fn acl() -> SharedAcl {
        SharedAcl::from(&[Acl::new(Perms::READ, Id::anyone())][..])
    }

    #[test]
    fn the_newest_acls_are_remembered() {
        let acls: Vec<_> = (0..=ACLS_MAX).map(|_| acl()).collect();
        let mut granted = PermissionCache::default();
        for acl in &acls {
            granted.insert(acl, Perms::READ);
        }
        assert_eq!(granted.get(&acls[0]), None);
        assert!(
            acls[1..]
                .iter()
                .all(|acl| granted.get(acl) == Some(Perms::READ))
        );
    }

    #[test]
    fn a_dropped_acl_does_not_match_a_new_equal_one() {
        let mut granted = PermissionCache::default();
        for _ in 0..10 {
            let acl = acl();
            assert_eq!(granted.get(&acl), None);
            granted.insert(&acl, Perms::READ);
        }
    }
}
