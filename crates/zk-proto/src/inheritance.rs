//! The one rule for the ACL of a recipe's znode (ADR 31).
//!
//! A request names no users, but has an entry of the scheme `inherit`. Our leader replaces that
//! entry, as it replaces `auth`. For Apache's server, the client does so. Both call this module.

use alloc::vec::Vec;

use crate::acl::public_perms;
use crate::{Acl, Id, Perms};

/// The purpose of a new znode in its recipe. A request carries the number of the role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AclRole {
    /// A recipe's path, or one of its parents.
    Path = 1,
    /// A recipe's path that a lock or a group creates for its members.
    MemberPath = 2,
    /// A directory or a flag. It reveals no protected data.
    Directory = 3,
    /// The directory of a queue's items, if that is not the recipe's path.
    ItemDirectory = 4,
    /// A directory in which the clients of a queue coordinate.
    ClaimDirectory = 5,
    /// A directory or a flag of a job queue.
    JobDirectory = 6,
    /// A znode with data that the users share, such as a task, or its directory.
    Record = 7,
    /// A znode without which the other users can still work, or its directory.
    Revision = 8,
    /// An item of a queue.
    Item = 9,
    /// A job. Workers also write it.
    Job = 10,
    /// A contender, a member, an instance or a claim.
    Member = 11,
    /// A copy of a znode for the same readers, such as a staged value.
    Copy = 12,
    /// An item or a job that a consumer moves.
    Move = 13,
    /// A job that an operator moves, or a directory that is created again.
    Replacement = 14,
}

impl AclRole {
    /// All roles.
    pub const ALL: [Self; 14] = [
        Self::Path,
        Self::MemberPath,
        Self::Directory,
        Self::ItemDirectory,
        Self::ClaimDirectory,
        Self::JobDirectory,
        Self::Record,
        Self::Revision,
        Self::Item,
        Self::Job,
        Self::Member,
        Self::Copy,
        Self::Move,
        Self::Replacement,
    ];

    /// Whether the znode follows its directory, unless the recipe's path is stricter.
    #[must_use]
    pub const fn is_leaf(self) -> bool {
        matches!(self, Self::Item | Self::Job | Self::Member)
    }

    /// Whether the znode gets the unchanged ACL of an original, even an open one.
    #[must_use]
    pub const fn is_copy(self) -> bool {
        matches!(self, Self::Copy | Self::Move | Self::Replacement)
    }

    /// The permissions on the new znode, for a user that has `perms` on the source.
    fn extend_perms(self, perms: Perms) -> Perms {
        let changes = Perms::WRITE | Perms::DELETE;
        let is_creator = perms.contains(Perms::CREATE);
        match self {
            // This user could have created the directory itself, with any ACL.
            Self::MemberPath | Self::Directory | Self::ItemDirectory | Self::ClaimDirectory
                if is_creator && perms.contains(Perms::READ) =>
            {
                perms | USER_PERMS
            }
            // A user that may delete items is a consumer.
            Self::ClaimDirectory if perms.contains(Perms::DELETE) => perms | USER_PERMS,
            // This user can replace the data anyway.
            Self::Path | Self::JobDirectory | Self::Record | Self::Revision
                if is_creator && perms.intersects(changes) =>
            {
                perms | changes
            }
            Self::Member if is_creator => perms | Perms::WRITE,
            _ => perms,
        }
    }
}

/// An ACL that follows another znode. Layout: an entry with the scheme `inherit`, the role as its
/// permissions and the source as its id, and then the entries of the chosen ACL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AclInheritance<'a> {
    /// Decides how the znode follows its source.
    pub role: AclRole,
    /// The absolute path of the recipe or of the original. Empty if only the parent counts.
    pub source: &'a str,
    /// The ACL for an open source. Empty stands for the open ACL.
    pub chosen: &'a [Acl],
    /// Whether the users that may create children lack WRITE, as in a recipe's container.
    pub withholds_write: bool,
}

impl<'a> AclInheritance<'a> {
    /// Returns `None` for an ordinary ACL, and for an unknown role.
    #[must_use]
    pub fn parse(acl: &'a [Acl]) -> Option<Self> {
        let (first, chosen) = acl.split_first()?;
        if first.id.scheme != SCHEME {
            return None;
        }
        let number = first.perms.0 & !WITHHOLDS_WRITE;
        let mut roles = AclRole::ALL.into_iter();
        Some(Self {
            role: roles.find(|role| *role as i32 == number)?,
            source: &first.id.id,
            chosen,
            withholds_write: first.perms.0 & WITHHOLDS_WRITE != 0,
        })
    }

    /// The entries for a request.
    #[must_use]
    pub fn to_acl(&self) -> Vec<Acl> {
        let flag = i32::from(self.withholds_write) * WITHHOLDS_WRITE;
        let first = Acl::new(Perms(self.role as i32 | flag), Id::new(SCHEME, self.source));
        [first].into_iter().chain(self.chosen.to_vec()).collect()
    }

    /// Applies the rule to the ACLs of the source and the parent. Without a source, pass the
    /// parent's twice. `None` stands for an ACL that the client may not read. Returns `None` if
    /// such an ACL decides, or if nobody could read the new znode.
    #[must_use]
    pub fn resolve(&self, source: Option<&[Acl]>, parent: Option<&[Acl]>) -> Option<Vec<Acl>> {
        let follows_parent = self.role.is_leaf() && !is_stricter(source, parent?);
        let deciding = if follows_parent { parent } else { source }?;
        let extend = |entry: &Acl| Acl::new(self.role.extend_perms(entry.perms), entry.id.clone());
        let mut acl = match (self.is_exempt(deciding), self.chosen) {
            (true, []) => [Acl::open()].into(),
            (true, chosen) => chosen.to_vec(),
            (false, _) if self.role.is_copy() || has_reader(deciding) => {
                deciding.iter().map(extend).collect()
            }
            (false, _) => return None,
        };
        if self.withholds_write {
            acl = withhold_write(acl);
        }
        Some(acl)
    }

    /// Whether the znode gets the chosen or the open ACL instead of a copy of `acl`.
    fn is_exempt(&self, acl: &[Acl]) -> bool {
        // Any client could have created such a znode first, with any ACL.
        let is_free = |perms| public_perms(acl).contains(perms);
        match self.role {
            role if role.is_copy() => acl.is_empty(),
            _ if is_open(acl) => true,
            AclRole::Path | AclRole::MemberPath => is_free(Perms::CREATE | Perms::READ),
            AclRole::Directory | AclRole::ItemDirectory | AclRole::JobDirectory => {
                is_free(Perms::CREATE) && !self.chosen.is_empty()
            }
            _ => false,
        }
    }
}

/// Returns the ACL without WRITE for the users that may create children. The servers delete an
/// empty container with its data, so a recipe's container refuses data.
#[must_use]
pub fn withhold_write(mut acl: Vec<Acl>) -> Vec<Acl> {
    for entry in &mut acl {
        if entry.perms.contains(Perms::CREATE) {
            entry.perms.remove(Perms::WRITE);
        }
    }
    acl
}

/// Whether everybody has all permissions that a recipe can need, or the ACL is that of an open
/// container. An empty ACL binds nobody.
#[must_use]
pub fn is_open(acl: &[Acl]) -> bool {
    let perms = public_perms(acl);
    acl.is_empty() || perms.contains(USER_PERMS) || perms == Perms::ALL.difference(Perms::WRITE)
}

/// Whether the recipe's path decides for a leaf. An operator may have protected only the path, or
/// only the directory. A path without a reader only keeps tenants apart.
fn is_stricter(path: Option<&[Acl]>, directory: &[Acl]) -> bool {
    let Some(path) = path else {
        return is_open(directory);
    };
    let may_read_path = |user: &Id| readers(path).any(|id| id.is_anyone() || id.is_same_user(user));
    let has_further_readers = || path != directory && !readers(directory).all(may_read_path);
    !is_open(path) && has_reader(path) && (is_open(directory) || has_further_readers())
}

/// The users that may read.
pub fn readers(acl: &[Acl]) -> impl Iterator<Item = &Id> {
    let entries = acl.iter().filter(|entry| entry.perms.contains(Perms::READ));
    entries.map(|entry| &entry.id)
}

fn has_reader(acl: &[Acl]) -> bool {
    readers(acl).next().is_some()
}

/// All permissions that a recipe can need.
pub const USER_PERMS: Perms = Perms::ALL.difference(Perms::ADMIN);

const SCHEME: &str = "inherit";
const WITHHOLDS_WRITE: i32 = 1 << 8;
