//! Authorizes changes of the znodes in `/zookeeper` (ADR 45).
//!
//! These znodes begin with the open ACL, and the tools create quotas with it. So that ACL shows no
//! decision of an operator, and a change that it allows needs a further permission:
//!
//! | The ACL of `/` | The change | Needs |
//! |---|---|---|
//! | gives ADMIN only to some clients | any | ADMIN on `/` |
//! | gives ADMIN to everybody | of a quota | ADMIN on the path that the quota limits |
//! | gives ADMIN to everybody | any other | nothing |
//!
//! A new quota inside another one also needs ADMIN on the path of that one. Any other ACL decides
//! alone about its znode, and its users may also change the open znodes below it.

use alloc::vec::Vec;
use core::iter::successors;

use zk_proto::path::parent_of;
use zk_proto::quota::{LIMITS_NODE_NAME, QUOTA_PATH, STATS_NODE_NAME};
use zk_proto::{Acl, CreateMode, ErrorCode, Id, Perms};

use super::{PrepProcessor, WriteContext};
use crate::scheduler::cost::lookup_steps;
use crate::tree::{QuotaNode, SharedAcl};

const SYSTEM_PATH: &str = "/zookeeper";

/// The search for an operator's ACL looks at this many ancestors, so a deep path costs little.
const ANCESTORS_SEARCHED_MAX: usize = 32;

/// A change of one znode.
#[derive(Debug, Clone, Copy)]
pub(super) enum NodeChange<'a> {
    /// With the ACL and the mode of the new znode.
    Create(&'a [Acl], CreateMode),
    /// With the ACL of the deleted znode.
    Delete(&'a [Acl]),
    SetData,
    SetAcl,
}

impl NodeChange<'_> {
    const fn permission(self) -> Perms {
        match self {
            Self::Create(..) => Perms::CREATE,
            Self::Delete(_) => Perms::DELETE,
            Self::SetData => Perms::WRITE,
            Self::SetAcl => Perms::ADMIN,
        }
    }

    /// The znode whose ACL must give the permission.
    fn deciding_path(self, path: &str) -> &str {
        match self {
            Self::Create(..) | Self::Delete(_) => parent_of(path),
            Self::SetData | Self::SetAcl => path,
        }
    }

    /// Whether the change adds or removes a znode that gives and takes no permission. The owner of
    /// `/apps/shop` needs that for the directory of `/apps`.
    fn is_of_open_directory(self) -> bool {
        match self {
            Self::Create(acl, mode) => is_open(acl) && !mode.is_ephemeral(),
            Self::Delete(acl) => is_open(acl),
            Self::SetData | Self::SetAcl => false,
        }
    }
}

impl PrepProcessor {
    /// Checks a change that the ordinary ACL has allowed.
    #[inline]
    pub(super) fn authorize_system_change(
        &mut self,
        context: &mut WriteContext<'_>,
        path: &str,
        change: NodeChange<'_>,
    ) -> Result<(), ErrorCode> {
        if strip_top(path, SYSTEM_PATH).is_none() || self.may_change(context, path, change) {
            Ok(())
        } else {
            Err(ErrorCode::NO_AUTH)
        }
    }

    #[cold]
    fn may_change(
        &mut self,
        context: &mut WriteContext<'_>,
        path: &str,
        change: NodeChange<'_>,
    ) -> bool {
        self.is_administrator(context, path, change) || self.has_grant(context, path, change)
    }

    /// Applies the table of this module.
    fn is_administrator(
        &mut self,
        context: &mut WriteContext<'_>,
        path: &str,
        change: NodeChange<'_>,
    ) -> bool {
        let root_acl = self.nearest_acl(context, "/");
        if context.check_permission(&root_acl, Perms::ADMIN).is_err() {
            return false;
        }
        if !lets_everybody_administer(&root_acl) {
            return true;
        }
        let Some(mirrored) = strip_top(path, QUOTA_PATH) else {
            return true;
        };
        let limited = match enclosing_quota(mirrored) {
            Some(limited) => limited,
            None if change.is_of_open_directory() => return true,
            None => mirrored,
        };
        // The two differ if a limited path has the name of a quota's znode in it.
        let innermost = QuotaNode::of(path).map_or(limited, |(limited, _)| limited);
        // Servers apply only the nearest quota, so a new one takes its subtree out of an outer one.
        let is_new = matches!(change, NodeChange::Create(..));
        *context.steps += lookup_steps(innermost);
        let outer = self.quotas.limits_for(context.tree, parent_of(innermost));
        let outer = outer.filter(|_| is_new).map(|(outer, _)| outer);
        [limited, innermost]
            .into_iter()
            .chain(outer)
            .all(|limited| {
                let acl = self.nearest_acl(context, limited);
                context.check_permission(&acl, Perms::ADMIN).is_ok()
            })
    }

    /// Whether the nearest ACL in `/zookeeper` that is not the open one allows the change.
    fn has_grant(
        &mut self,
        context: &mut WriteContext<'_>,
        path: &str,
        change: NodeChange<'_>,
    ) -> bool {
        let ancestors = successors(Some(change.deciding_path(path)), |path| {
            Some(parent_of(path))
        });
        let acl = ancestors
            .take_while(|path| path.len() >= SYSTEM_PATH.len())
            .take(ANCESTORS_SEARCHED_MAX)
            .filter_map(|path| self.find_acl(context, path))
            .find(|acl| !is_open(acl));
        acl.is_some_and(|acl| context.check_permission(&acl, change.permission()).is_ok())
    }

    /// The ACL of a znode, or of its nearest ancestor if it is missing: a quota outlasts its znode,
    /// and can precede it. The empty path is the root.
    fn nearest_acl(&mut self, context: &mut WriteContext<'_>, path: &str) -> SharedAcl {
        let ancestors = path
            .match_indices('/')
            .filter_map(|(end, _)| path.get(..end));
        let paths: Vec<_> = ancestors
            .chain([path])
            .filter(|path| path.len() > 1)
            .collect();
        let existing = paths.partition_point(|path| self.find_acl(context, path).is_some());
        let nearest = existing.checked_sub(1).and_then(|index| paths.get(index));
        let acl = self.find_acl(context, nearest.unwrap_or(&"/"));
        acl.expect("the search has found the znode, and each tree has a root")
    }

    fn find_acl(&mut self, context: &mut WriteContext<'_>, path: &str) -> Option<SharedAcl> {
        *context.steps += lookup_steps(path);
        Some(self.outstanding.node(context.tree, path)?.acl)
    }
}

/// The rest of a path that is `top` or below it.
fn strip_top<'a>(path: &'a str, top: &str) -> Option<&'a str> {
    let rest = path.strip_prefix(top)?;
    (rest.is_empty() || rest.starts_with('/')).then_some(rest)
}

/// The path before the first name of a quota's znode. A child of such a znode belongs to the quota
/// too, because it prevents the deletion.
fn enclosing_quota(mirrored: &str) -> Option<&str> {
    mirrored.match_indices('/').find_map(|(slash, _)| {
        let (limited, rest) = mirrored.split_at(slash);
        let name = rest.split('/').nth(1)?;
        [LIMITS_NODE_NAME, STATS_NODE_NAME]
            .contains(&name)
            .then_some(limited)
    })
}

/// Whether an ACL is the one of a new tree. The empty list of old files means the same.
fn is_open(acl: &[Acl]) -> bool {
    acl.iter()
        .all(|entry| entry.perms == Perms::ALL && is_anyone(&entry.id))
}

fn lets_everybody_administer(acl: &[Acl]) -> bool {
    let is_everybody = |id: &Id| is_anyone(id) || id.scheme == "ip" && id.id.ends_with("/0");
    let grants = |entry: &Acl| entry.perms.contains(Perms::ADMIN) && is_everybody(&entry.id);
    acl.is_empty() || acl.iter().any(grants)
}

fn is_anyone(id: &Id) -> bool {
    id.scheme == "world" && id.id == "anyone"
}
