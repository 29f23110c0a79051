//! Groups: which members are alive.

use bytes::Bytes;
use zk_client::Handle;

use super::PersistentNode;
use crate::cache::ChildrenCache;
use crate::layout::child;

/// A group of live members. Each member has an ephemeral znode `<path>/<id>`, as in Curator's
/// `GroupMember`.
///
/// ```no_run
/// # async fn doc(zk: zk_client::Client) -> zk_recipes::Result<()> {
/// use zk_recipes::Group;
/// let group = Group::new(&zk, "/workers");
/// let member = group.join("host-1", "10.0.0.1:80");
/// member.present().await?;
/// let mut members = group.members();
/// loop {
///     members.changed().await?;
///     println!("{} members", members.borrow().len());
/// }
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Group {
    zk: Handle,
    path: String,
}

/// The membership of a client in a [`Group`]. It ends when this value is dropped.
///
/// ```no_run
/// # use zk_recipes::*;
/// # async fn doc(group: Group) -> Result<()> {
/// let member: Member = group.join("host-1", "10.0.0.1:80");
/// member.leave().await?;
/// # Ok(()) }
/// ```
pub type Member = PersistentNode;

impl Group {
    /// Returns the group at `path`. This sends no request.
    #[must_use]
    pub fn new(zk: &Handle, path: impl Into<String>) -> Self {
        Self {
            zk: zk.clone(),
            path: path.into(),
        }
    }

    /// Joins the group. The id must be unique. If two clients use the same id, the newest client
    /// replaces the other one.
    ///
    /// ```no_run
    /// # use zk_recipes::*;
    /// # async fn doc(group: Group) -> Result<()> {
    /// let member = group.join("host-1", "10.0.0.1:80");
    /// member.present().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Panics
    /// If this is called outside of a Tokio runtime.
    pub fn join(&self, id: &str, data: impl Into<Bytes>) -> Member {
        PersistentNode::new(&self.zk, child(&self.path, id), data)
    }

    /// Follows the members of the group.
    ///
    /// ```no_run
    /// # use zk_recipes::*;
    /// # async fn doc(group: Group) -> Result<()> {
    /// for member in group.members().synced().await?.iter() {
    ///     println!("{} is at {:?}", member.name(), member.data());
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Panics
    /// If this is called outside of a Tokio runtime.
    #[must_use]
    pub fn members(&self) -> ChildrenCache {
        ChildrenCache::new(&self.zk, &*self.path)
    }
}
