//! Queries for the admin commands that copy or replace the whole tree.

use core::net::IpAddr;

use zk_proto::{Acl, Auth, Id, Perms};

use super::Core;
use crate::auth::Identities;
use crate::tree::SharedAcl;
use crate::{ConnId, SnapshotView};

/// One check reads at most this many ACL entries. In a tree with more, only the super user has
/// [`AdminAccess::WholeTree`].
const CHECKED_ACL_ENTRIES_MAX: usize = 10_000;

/// The permissions of the caller of an admin command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AdminAccess {
    /// The server does not accept the credentials.
    Unauthenticated,
    /// The caller lacks a permission on `/`.
    Denied,
    /// The caller has all permissions on `/`, but every client can get them.
    OpenRoot,
    /// The caller has all permissions on `/`, and the ACL of `/` excludes other clients.
    ProtectedRoot,
    /// The caller has all permissions on `/`, and may also administer every other znode.
    WholeTree,
    /// Like `WholeTree`, but only because `/` is open to every client, as in an empty tree.
    OpenTree,
}

impl Core {
    /// The permissions of a caller that connects from `peer` with the certificate of `subject`, and
    /// presents `auth`.
    #[must_use]
    pub fn admin_access(&self, peer: IpAddr, subject: Option<&str>, auth: &Auth) -> AdminAccess {
        let policy = &self.replica.policy;
        let mut who = policy.identities_of(peer, subject.map(Into::into));
        // HTTP has no SASL. If clients need it, only the super user is accepted.
        let is_accepted = policy.authenticate(&mut who, auth).is_ok();
        if !is_accepted || !(who.is_super || policy.has_required_auth(&who)) {
            return AdminAccess::Unauthenticated;
        }
        self.admin_access_of(&who)
    }

    /// The permissions of the identities that a client has proved on its connection so far.
    #[must_use]
    pub fn admin_access_of_connection(&self, conn: ConnId) -> AdminAccess {
        let conns = &self.replica.conns;
        match conns.slot_of(conn).map(|slot| &conns.get(slot).identities) {
            Some(who) if self.replica.policy.has_required_auth(who) => self.admin_access_of(who),
            Some(_) | None => AdminAccess::Unauthenticated,
        }
    }

    fn admin_access_of(&self, who: &Identities) -> AdminAccess {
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
        let is_open =
            |entry: &Acl| entry.id == Id::anyone() && entry.perms.intersects(Perms::ADMIN);
        if !each_permission.into_iter().all(is_granted) {
            return AdminAccess::Denied;
        }
        let is_root_open = root.is_empty() || root.iter().any(is_open);
        match (self.administers_every_znode(who), is_root_open) {
            (true, true) if !policy.ignores_acls(who) => AdminAccess::OpenTree,
            (true, _) => AdminAccess::WholeTree,
            (false, true) => AdminAccess::OpenRoot,
            (false, false) => AdminAccess::ProtectedRoot,
        }
    }

    /// Whether the server serves clients from a tree that has only committed transactions. A
    /// read-only server may have applied transactions that no quorum has.
    #[must_use]
    pub fn serves_committed_state(&self) -> bool {
        self.is_serving() && !self.is_read_only()
    }

    /// A view of the current state. `None` while a long transaction is partly applied.
    #[must_use]
    pub fn view_between_txns(&self) -> Option<SnapshotView> {
        (!self.replica.is_applying_long_txn()).then(|| self.replica.snapshot_view())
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
        policy.ignores_acls(who) || self.replica.tree.acls().all(is_granted)
    }
}
