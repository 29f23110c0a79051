//! Groups: which members are alive.
//!
//! Each member keeps a [`PersistentNode`] in the group's directory, and readers keep a cache of the
//! children. The servers delete the znode of a member whose session expires, so the members need no
//! heartbeats of their own.

use zk_client::{AsHandle, Handle, IntoData};

use super::PersistentNode;
use crate::cache::ChildrenCache;

/// A group of live members. Each member has an ephemeral znode `<path>/<id>`, as in Curator's
/// `GroupMember`. [The guide](crate::guide::groups) shows how to use a group.
///
/// ```
/// # use zk_recipes::*;
/// # zk_testkit::run_example(async |zk, _| {
/// let group = Group::new(&zk, "/workers");
/// let member = group.join("host-1", "10.0.0.1:80");
/// member.ready().await?;
/// assert_eq!(group.members().ready().await?.len(), 1);
/// # Ok(()) });
/// ```
///
/// # Guarantees
/// Each member has [the guarantees of a `PersistentNode`](PersistentNode#guarantees), and the list
/// of members has [those of a cache](crate::cache#guarantees).
///
/// # Compatibility
/// kazoo's `ShallowParty` counts the members of a `Group` correctly, but it names the znodes of its
/// own members differently.
#[derive(Debug, Clone)]
pub struct Group {
    zk: Handle,
    path: String,
}

impl Group {
    /// Returns the group at `path`. This sends no request.
    #[must_use]
    pub fn new(zk: &impl AsHandle, path: impl Into<String>) -> Self {
        Self {
            zk: zk.as_handle().clone(),
            path: path.into(),
        }
    }

    /// Joins the group. The id must be unique. If two clients use the same id, the newest client
    /// replaces the other one. If the id is not the name of a znode, every wait returns an error.
    /// The membership ends when you drop the returned value.
    pub fn join(&self, id: &str, data: impl IntoData) -> PersistentNode {
        PersistentNode::join(&self.zk, &self.path, id, data)
    }

    /// Follows the members of the group. A persistent child is no member.
    #[must_use]
    pub fn members(&self) -> ChildrenCache {
        ChildrenCache::of_members(&self.zk, self.path.clone())
    }
}
