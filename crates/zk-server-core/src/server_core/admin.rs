//! Queries for the admin commands that copy or replace the whole tree, and for the console.

use core::net::IpAddr;

use zk_proto::{Acl, Auth, Id, Perms, SessionId};

use super::Core;
use crate::auth::Identities;
use crate::tree::{NodeRef, SharedAcl};
use crate::{ConnId, SnapshotView};

/// One check reads at most this many ACL entries. In a tree with more, only the super user counts
/// as the administrator of every znode.
const CHECKED_ACL_ENTRIES_MAX: usize = 10_000;

/// The rights that the ACLs give a caller over the whole tree. The default has none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TreePermissions {
    /// The caller has proved that it is a super user.
    pub is_super: bool,
    /// The caller has all permissions on `/`, and nobody administers `/` without credentials.
    pub owns_root: bool,
    /// The caller has all permissions on `/`, and may change the ACL of every other znode.
    pub administers_every_znode: bool,
}

impl Core {
    /// The rights of a caller that connects from `peer` with the certificate of `subject`, and
    /// presents `auth`. Returns `None` if the server does not accept `auth`.
    #[must_use]
    pub fn tree_permissions(
        &self,
        peer: IpAddr,
        subject: Option<&str>,
        auth: Option<&Auth>,
    ) -> Option<TreePermissions> {
        let policy = &self.replica.policy;
        let mut who = policy.identities_of(peer, subject.map(Into::into));
        if let Some(auth) = auth {
            policy.authenticate(&mut who, auth).ok()?;
        }
        Some(self.tree_permissions_of(&who))
    }

    /// The rights of the identities that a client has proved on its connection so far. Returns
    /// `None` if the connection is closed, or lacks a required login.
    #[must_use]
    pub fn tree_permissions_of_connection(&self, conn: ConnId) -> Option<TreePermissions> {
        let conns = &self.replica.conns;
        let who = &conns.get(conns.slot_of(conn)?).identities;
        let is_served = self.replica.policy.has_required_auth(who);
        is_served.then(|| self.tree_permissions_of(who))
    }

    /// Returns the check whether the client of a session may read a znode of [`tree`](Self::tree).
    /// Returns `None` if the server would not answer a read of that client now.
    #[must_use]
    pub fn read_permission_check(
        &self,
        session: SessionId,
    ) -> Option<impl Fn(NodeRef<'_>) -> bool> {
        let replica = &self.replica;
        let conn = replica
            .sessions
            .get(replica.sessions.slot_of(session)?)
            .conn?;
        let who = &replica.conns.get(conn).identities;
        let is_served = self.is_serving()
            && replica.has_consistent_tree()
            && replica.policy.has_required_auth(who);
        let may_read = |node: NodeRef<'_>| replica.policy.authorize(who, node.acl(), Perms::READ);
        is_served.then_some(may_read)
    }

    fn tree_permissions_of(&self, who: &Identities) -> TreePermissions {
        let policy = &self.replica.policy;
        let root = self.replica.tree.get("/");
        let root = root.expect("every tree has a root").acl();
        let each_permission = [
            Perms::READ,
            Perms::WRITE,
            Perms::CREATE,
            Perms::DELETE,
            Perms::ADMIN,
        ];
        let is_granted = |perms| policy.authorize(who, root, perms);
        let has_all_permissions = each_permission.into_iter().all(is_granted);
        let is_open = |entry: &Acl| {
            matches!(&*entry.id.scheme, "world" | "ip") && entry.perms.intersects(Perms::ADMIN)
        };
        let is_root_open = policy.ignores_acls(who) || root.is_empty() || root.iter().any(is_open);
        TreePermissions {
            is_super: who.is_super,
            owns_root: has_all_permissions && !is_root_open,
            administers_every_znode: has_all_permissions && self.administers_every_znode(who),
        }
    }

    /// Whether the server serves clients from a tree that has only committed transactions. A
    /// read-only server may have applied transactions that no quorum has.
    #[must_use]
    pub fn serves_committed_state(&self) -> bool {
        self.is_serving() && !self.is_read_only()
    }

    /// A view of the current state. `None` while a long transaction is partly applied, and while
    /// the server [has no tree](Self::has_tree).
    #[must_use]
    pub fn view_between_txns(&self) -> Option<SnapshotView> {
        self.replica
            .has_consistent_tree()
            .then(|| self.replica.snapshot_view())
    }

    fn administers_every_znode(&self, who: &Identities) -> bool {
        let policy = &self.replica.policy;
        // Every tree has this ACL, on `/zookeeper/config`. It hides nothing.
        let public = [Acl::new(Perms::READ, Id::anyone())];
        let mut entries = 0;
        let is_granted = |acl: &SharedAcl| {
            entries += acl.len();
            entries <= CHECKED_ACL_ENTRIES_MAX
                && (**acl == public || policy.authorize(who, acl, Perms::ADMIN))
        };
        // A placeholder lacks the ACLs below the root.
        policy.ignores_acls(who) || self.has_tree() && self.replica.tree.acls().all(is_granted)
    }
}
