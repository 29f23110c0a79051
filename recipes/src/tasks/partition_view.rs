//! Shows the owners of a partitioner's items to any client.
//!
//! One cache follows the locks, and one follows the members. The owner of an item is the member
//! whose session holds the item's lock. So the view also works with members that write other data
//! into their contenders, or none.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures::future::try_join;
use zk_client::AsHandle;

use super::member_record::MemberRecord;
use super::worker_group::member_id;
use crate::cache::index::{CacheIndex, lock_index};
use crate::cache::znode_cache::{CacheOptions, CacheScope, Snapshot, ZnodeCache};
use crate::cache::{CachedNode, Change};
use crate::error::Result;
use crate::layout::{
    ContenderQueue, Layout, LockKind, PARTITIONER_LOCKS, PARTITIONER_MEMBERS, child_path,
};

/// Follows which member has each item of a [`Partitioner`](crate::Partitioner), so that a request
/// can go to the owner of its item. The view creates no znode, and its client need not be a member.
/// [The guide](crate::guide::tasks#send-a-request-to-the-owner) shows how to forward a request.
///
/// ```
/// # use {std::time::Duration, zk_recipes::{tasks::*, *}};
/// # zk_testkit::run_example(async |zk, _| {
/// # let options = PartitionerOptions::default().settle(Duration::ZERO);
/// let partitioner = Partitioner::with_options(&zk, "/import", ["orders"], options);
/// let _partitions = partitioner.join("host-1");
///
/// let mut view = PartitionView::new(&zk, "/import");
/// while view.owner("orders").is_none() {
///     view.changed().await?;
/// }
/// assert_eq!(view.owner("orders").unwrap(), "host-1");
/// # Ok(()) });
/// ```
///
/// # Guarantees
/// The view is a hint. It can name a member that has just lost the item, and it names a crashed
/// member until that session expires. So the member that gets a request must check its own guard.
/// An item has no owner while it moves, and while its holder leaves the partitioner. Without a
/// connection, the view keeps the last known owners.
///
/// # Cost
/// The view keeps two watches, and a copy of the znodes of the locks and of the members. It then
/// reads only the znodes that change. Clones share the copy.
#[derive(Debug, Clone)]
pub struct PartitionView {
    locks_path: String,
    locks: ZnodeCache,
    party: ZnodeCache,
    members: Arc<Mutex<MembersBySession>>,
}

impl PartitionView {
    /// Starts to follow the partitioner at `path`. If the path is invalid, the first wait returns
    /// an error.
    #[must_use]
    pub fn new(zk: &impl AsHandle, path: impl Into<String>) -> Self {
        let zk = zk.as_handle();
        let path = path.into();
        let locks_path = child_path(&path, PARTITIONER_LOCKS);
        let party_path = child_path(&path, PARTITIONER_MEMBERS);
        let members = Arc::<Mutex<MembersBySession>>::default();
        let options = CacheOptions::default();
        Self {
            locks: ZnodeCache::start(zk, locks_path.clone(), CacheScope::Tree, options),
            party: ZnodeCache::with_index(zk, party_path, CacheScope::Children, members.clone()),
            locks_path,
            members,
        }
    }

    /// Waits until the view has read the owners.
    ///
    /// # Errors
    /// As [`TreeCache::ready`](crate::TreeCache::ready).
    ///
    /// # Cancel safety
    /// Yes.
    pub async fn ready(&self) -> Result<()> {
        let locks = self.locks.wait_until_synced();
        try_join(locks, self.party.wait_until_synced()).await?;
        Ok(())
    }

    /// The id of the member that has the item. This never waits.
    #[must_use]
    pub fn owner(&self, item: &str) -> Option<String> {
        Some(self.owner_with_data(item)?.id)
    }

    /// The member that has the item, with the data that it has published. This never waits.
    #[must_use]
    pub fn owner_with_data(&self, item: &str) -> Option<PartitionOwner> {
        let locks = self.locks.snapshot();
        let holder = find_holder(&locks, &child_path(&self.locks_path, item))?;
        lock_index(&self.members).find_owner(&holder)
    }

    /// The ids of the owners, by item. It lacks the items that have no owner.
    #[must_use]
    pub fn owners(&self) -> BTreeMap<String, String> {
        let holders = self.holders().into_iter();
        let owners = holders.filter_map(|(item, id, _)| Some((item, id?)));
        owners.collect()
    }

    /// Waits until an owner may have changed.
    ///
    /// # Errors
    /// The reason why the view has ended: its path is invalid, or its client has ended.
    ///
    /// # Cancel safety
    /// If you drop the future, the next call reports the change.
    pub async fn changed(&mut self) -> Result<()> {
        tokio::select! {
            biased;
            changed = self.locks.changed() => changed,
            changed = self.party.changed() => changed,
        }
    }

    /// Whether the owners may be outdated. See [`TreeCache::is_stale`](crate::TreeCache::is_stale).
    #[must_use]
    pub fn is_stale(&self) -> bool {
        self.locks.is_stale() || self.party.is_stale()
    }
}

/// The member of a [`Partitioner`](crate::Partitioner) that has an item.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionOwner {
    /// The id with which the member has joined.
    pub id: String,
    /// The data from [`with_member_data`](crate::Partitioner::with_member_data). It is empty for a
    /// member without data.
    pub data: Bytes,
}

#[doc(hidden)]
impl PartitionView {
    /// The number of members.
    #[must_use]
    pub fn member_count(&self) -> usize {
        let members = lock_index(&self.members);
        members.0.values().map(BTreeMap::len).sum()
    }

    /// Each item whose lock has a holder, with the id of its owner and the znode of the holder.
    #[must_use]
    pub fn holders(&self) -> Vec<(String, Option<String>, Arc<CachedNode>)> {
        let locks = self.locks.snapshot();
        let holders = locks.children(&self.locks_path).filter_map(|lock| {
            let holder = find_holder(&locks, lock.path())?;
            let owner = lock_index(&self.members).find_owner(&holder);
            let id = owner.map(|owner| owner.id);
            Some((lock.name().to_owned(), id, holder))
        });
        holders.collect()
    }
}

fn find_holder(locks: &Snapshot, directory: &str) -> Option<Arc<CachedNode>> {
    let node = |name: &str| locks.get(&child_path(directory, name));
    let mut queue = ContenderQueue::new(locks.children(directory).map(|child| child.name()));
    if !queue.is_certain() {
        queue.sort_by_zxid(|name| Some(node(name)?.stat().czxid));
    }
    node(queue.first()?).cloned()
}

/// The members of each session, by the names of their znodes.
#[derive(Debug, Default)]
struct MembersBySession(BTreeMap<i64, BTreeMap<String, MemberData>>);

/// The data that the application has given to a member. Only a contender shows the layout.
#[derive(Debug)]
struct MemberData {
    in_own_layout: Bytes,
    in_kazoo_layout: Bytes,
}

impl MembersBySession {
    /// Finds the member of a contender. Its data decides among the members of one session.
    fn find_owner(&self, contender: &CachedNode) -> Option<PartitionOwner> {
        let has_kazoo_layout = contender
            .name()
            .contains(Layout::Kazoo.label(LockKind::Lock));
        let members = self.0.get(&contender.stat().ephemeral_owner)?;
        let mut owners = members.iter().filter_map(|(name, data)| {
            let id = member_id(name, has_kazoo_layout);
            let data = if has_kazoo_layout {
                &data.in_kazoo_layout
            } else {
                &data.in_own_layout
            };
            let is_match = contender.data() == id || (!data.is_empty() && contender.data() == data);
            (is_match || members.len() == 1).then(|| PartitionOwner {
                id: id.to_owned(),
                data: data.clone(),
            })
        });
        let owner = owners.next()?;
        owners.next().is_none().then_some(owner)
    }

    fn insert(&mut self, node: &CachedNode) {
        // A persistent znode belongs to no running process.
        let session = node.stat().ephemeral_owner;
        if session != 0 {
            let data = MemberData {
                in_own_layout: MemberRecord::decode(node.data()).data,
                in_kazoo_layout: node.data().clone(),
            };
            let members = self.0.entry(session).or_default();
            members.insert(node.name().to_owned(), data);
        }
    }

    fn remove(&mut self, node: &CachedNode) {
        let session = node.stat().ephemeral_owner;
        if let Some(members) = self.0.get_mut(&session) {
            members.remove(node.name());
            if members.is_empty() {
                self.0.remove(&session);
            }
        }
    }
}

impl CacheIndex for MembersBySession {
    fn on_change(&mut self, change: &Change) {
        match change {
            Change::Created(node) => self.insert(node),
            Change::Changed { old, new } => {
                self.remove(old);
                self.insert(new);
            }
            Change::Deleted(node) => self.remove(node),
            Change::Synced { .. } => {}
        }
    }
}
