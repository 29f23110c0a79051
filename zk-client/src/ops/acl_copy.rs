//! Copies an ACL that the server may have shown only in part. This module sends no request.
//!
//! A client without the permission ADMIN reads `user:x` in place of `user:hash`. It can copy such
//! an entry only if it knows the identity from elsewhere: from its own ACL, or from its login.

use zk_proto::{Acl, Id, Perms};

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
    /// The permissions of each entry of the source that the copy lacks.
    left_out: Vec<Perms>,
}

impl AclCopy {
    /// `own_acl` is the ACL of the handle. `logins` are its authenticated identities.
    pub(super) fn new(source: &[Acl], own_acl: &[Acl], logins: &[Id]) -> Self {
        let mut entries = Vec::new();
        let mut left_out = Vec::new();
        for entry in source {
            if !has_hidden_hash(entry) {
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
        let has_creator = |acl: &[Acl]| acl.iter().any(|entry| entry.id == creator_id());
        Self {
            has_other_logins: logins.len() > 1 && has_creator(&entries) && !has_creator(own_acl),
            entries,
            lost_perms,
            left_out,
        }
    }

    /// The permissions in the source of each user that the copy denies some of `needed`.
    pub(super) fn users_that_lose(&self, needed: Perms) -> impl Iterator<Item = Perms> {
        let lost = self.lost_perms & needed;
        let users = self.left_out.iter().copied();
        users.filter(move |perms| perms.intersects(lost))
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
        if !self.entries.iter().any(is_reader) {
            self.entries.push(Acl::new(Perms::ALL, creator_id()));
        }
        self.entries
    }
}

/// The identities that a hidden hash can stand for, as far as this client knows them.
fn find_identities(hidden: &Id, own_acl: &[Acl], logins: &[Id]) -> Vec<Id> {
    let is_match = |id: &&Id| is_same_user(id, hidden);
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
    let count_entries = |acl: &[Acl], id: &Id| {
        let readers = acl.iter().filter(|entry| is_reader(entry));
        readers.filter(|entry| is_same_user(&entry.id, id)).count()
    };
    let mut ids = one.iter().chain(other).map(|entry| &entry.id);
    ids.all(|id| count_entries(one, id) == count_entries(other, id))
}

/// Whether `acl` lets an identity read that `other` does not.
pub(super) fn has_further_readers(acl: &[Acl], other: &[Acl]) -> bool {
    let may_read_other = |id: &Id| {
        let mut readers = other.iter().filter(|entry| is_reader(entry));
        readers.any(|entry| entry.id == Id::anyone() || is_same_user(&entry.id, id))
    };
    let mut readers = acl.iter().filter(|entry| is_reader(entry));
    readers.any(|entry| !may_read_other(&entry.id))
}

/// Compares two identities. A hash that is hidden or missing matches each hash of its user.
fn is_same_user(one: &Id, other: &Id) -> bool {
    match (split_digest(one), split_digest(other)) {
        (Some((user, None)), Some((other_user, _)))
        | (Some((user, _)), Some((other_user, None))) => user == other_user,
        _ => one == other,
    }
}

/// The user of a `digest` identity, and its hash if the server has shown it.
fn split_digest(id: &Id) -> Option<(&str, Option<&str>)> {
    let (user, hash) = id.id.split_once(':').unwrap_or((&id.id, HIDDEN_HASH));
    (id.scheme == "digest").then_some((user, (hash != HIDDEN_HASH).then_some(hash)))
}

/// Whether the server has replaced the hash of a `digest` entry, for a client without ADMIN.
#[must_use]
pub fn has_hidden_hash(entry: &Acl) -> bool {
    matches!(split_digest(&entry.id), Some((_, None)))
}

pub(super) fn is_reader(entry: &Acl) -> bool {
    entry.perms.contains(Perms::READ)
}

/// The permissions that `acl` gives to every client.
pub(super) fn public_perms(acl: &[Acl]) -> Perms {
    let public = acl.iter().filter(|entry| entry.id == Id::anyone());
    public.map(|entry| entry.perms).collect()
}

/// Stands for the authenticated identities of the client that creates the znode.
pub(super) fn creator_id() -> Id {
    Id::new("auth", "")
}

const HIDDEN_HASH: &str = "x";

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
