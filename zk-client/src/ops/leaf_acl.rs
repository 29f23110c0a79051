//! The ACL of a *leaf*: an item, a job, a claim, a contender, a member or an instance (ADR 31).
//!
//! The first line that applies decides:
//!
//! | Condition | The leaf gets |
//! |---|---|
//! | The application has chosen an ACL | that ACL |
//! | Its directory is protected, and has no reader that the recipe's path lacks | a copy |
//! | The recipe's path is protected, and has a reader | a copy of the path's ACL |
//! | The client may not read one of the two ACLs | an error |
//! | Both are open or missing | the open ACL |

use std::borrow::Cow;
use std::sync::Arc;

use futures::future::try_join;
use zk_proto::{Acl, Perms};

use super::acl_cache::{Protection, VisibleAcl};
use super::acl_copy::{AclCopy, has_further_readers, is_reader};
use super::derived_acl::{hidden_hash_error, unreadable_acl_error};
use crate::error::Result;
use crate::handle::Handle;

/// The kinds of leaves. They differ in what the other users of the recipe do with them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeafKind {
    /// Consumers read it.
    Item,
    /// Workers read and write it.
    Job,
    /// The other consumers read it. It has the ACL of the items, which the request `take` requires.
    Claim,
    /// A contender, a member or an instance. Its creator writes it, and the other users read it.
    Member,
}

impl LeafKind {
    /// The permissions on the leaf, for an identity that has `perms` on the source.
    fn extend_perms(self, perms: Perms) -> Perms {
        match self {
            Self::Member if perms.contains(Perms::CREATE) => perms | Perms::WRITE,
            _ => perms,
        }
    }

    /// Whether a user that needs the leaf is missing in the copy.
    fn is_unusable_with(self, copy: &AclCopy) -> bool {
        let is_consumer = |perms: Perms| perms.contains(Perms::READ | Perms::DELETE);
        let needed = match self {
            Self::Job => Perms::READ | Perms::WRITE,
            Self::Item | Self::Claim | Self::Member => Perms::READ,
        };
        let has_consumer = copy.entries.iter().any(|entry| is_consumer(entry.perms));
        copy.users_that_lose(needed).any(|perms| {
            let is_administrator = perms.contains(Perms::ADMIN);
            match self {
                // An administrator can be the only consumer.
                Self::Item | Self::Job => !is_administrator || is_consumer(perms) && !has_consumer,
                Self::Claim => !is_administrator && is_consumer(perms),
                Self::Member => !is_administrator,
            }
        })
    }
}

/// See [`Handle::read_leaf_acl`].
pub(crate) async fn read_leaf_acl(
    zk: &Handle,
    directory: &str,
    kind: LeafKind,
) -> Result<Arc<[Acl]>> {
    if zk.has_chosen_acl() {
        return Ok(zk.shared_acl());
    }
    let directory = absolute_path(zk, directory);
    let sources = LeafSources::new(zk, &directory);
    let protections = match sources.cached_protections() {
        Some(protections) => protections,
        // The reads are a large future, which most calls do not need.
        None => Box::pin(sources.read_protections()).await?,
    };
    sources.derive_acl(&protections, kind).inspect_err(|_| {
        // The next call must notice that an operator has applied the remedy.
        zk.acl_cache().remove(sources.path);
        zk.acl_cache().remove(sources.directory);
    })
}

/// See [`Handle::guess_leaf_acl`].
pub(crate) fn guess_leaf_acl(zk: &Handle, directory: &str, kind: LeafKind) -> Option<Arc<[Acl]>> {
    if zk.has_chosen_acl() {
        return Some(zk.shared_acl());
    }
    let directory = absolute_path(zk, directory);
    let sources = LeafSources::new(zk, &directory);
    let path = zk.acl_cache().guess(sources.path)?;
    let directory = zk.acl_cache().guess(sources.directory);
    let directory = directory.unwrap_or(Protection::Missing);
    sources.derive_acl(&(path, directory), kind).ok()
}

fn absolute_path<'a>(zk: &Handle, path: &'a str) -> Cow<'a, str> {
    match zk.root() {
        "/" => path.into(),
        _ => zk.prepend_chroot_unchecked(path.to_owned()).into(),
    }
}

/// The absolute paths of the two znodes that decide. They can be the same.
struct LeafSources<'a> {
    zk: &'a Handle,
    path: &'a str,
    directory: &'a str,
}

/// The protection of the recipe's path, and that of the leaf's directory.
type Protections = (Protection, Protection);

impl<'a> LeafSources<'a> {
    fn new(zk: &'a Handle, directory: &'a str) -> Self {
        Self {
            zk,
            path: zk.acl_source().map_or(directory, |(path, _)| path),
            directory,
        }
    }

    fn cached_protections(&self) -> Option<Protections> {
        match self.zk.cached_protection(self.path)? {
            // An operator may have created the path since, with its ACL.
            Protection::Missing => None,
            path if self.path == self.directory => Some((path.clone(), path)),
            path => Some((path, self.zk.cached_protection(self.directory)?)),
        }
    }

    async fn read_protections(&self) -> Result<Protections> {
        let path = self.zk.read_protection(self.path);
        if self.path == self.directory {
            return path.await.map(|path| (path.clone(), path));
        }
        try_join(path, self.zk.read_protection(self.directory)).await
    }

    fn derive_acl(&self, protections: &Protections, kind: LeafKind) -> Result<Arc<[Acl]>> {
        use Protection::{Missing, Open, Restricted, Unreadable};
        let has_reader = |acl: &VisibleAcl| acl.entries.iter().any(is_reader);
        let path = match &protections.0 {
            // Such a path only keeps tenants apart. A copy would be of no use to anybody.
            Restricted(path) if !has_reader(path) => &Open,
            path => path,
        };
        match (path, &protections.1) {
            (_, Restricted(directory)) if !has_reader(directory) => {
                Err(unreadable_acl_error(self.zk, self.directory))
            }
            (Restricted(path), Restricted(directory))
                if has_further_readers(&directory.entries, &path.entries) =>
            {
                self.copy_acl(self.path, path, kind)
            }
            (_, Restricted(directory)) => self.copy_acl(self.directory, directory, kind),
            (Restricted(path), _) => self.copy_acl(self.path, path, kind),
            (Unreadable, _) => Err(unreadable_acl_error(self.zk, self.path)),
            (_, Unreadable) => Err(unreadable_acl_error(self.zk, self.directory)),
            (Missing | Open, Missing | Open) => Ok(self.zk.shared_acl()),
        }
    }

    fn copy_acl(&self, source: &str, acl: &VisibleAcl, kind: LeafKind) -> Result<Arc<[Acl]>> {
        let mut entries = acl.entries.clone();
        for entry in &mut entries {
            entry.perms = kind.extend_perms(entry.perms);
        }
        let copy = AclCopy::new(&entries, self.zk.acl(), &acl.logins);
        if copy.has_other_logins || kind.is_unusable_with(&copy) {
            return Err(hidden_hash_error(self.zk, source));
        }
        if copy.lost_perms.intersects(Perms::READ | Perms::WRITE) {
            self.zk.warn_about_left_out_users(source);
        }
        Ok(copy.into_private_acl().into())
    }
}
