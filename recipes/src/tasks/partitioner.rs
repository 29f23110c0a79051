//! Divides a set of items among members.
//!
//! ```text
//!  <path>/party/<id>     ephemeral; a member
//!  <path>/locks/<item>   a lock; its holder has the item
//!
//!  members change ─► wait for more changes ─► compute this member's items
//!                        ├─► new ones: queue for the lock ─► won ─► guard ─► dropped: queue again
//!                        └─► others: leave the queue, or recall the guard
//! ```
//!
//! The list of members determines which member should have an item, and it may be outdated. The
//! lock determines which member has the item.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio_util::task::AbortOnDropHandle;
use zk_client::Handle;

use super::WorkOptions;
use super::assignment::{assign_evenly, assign_round_robin};
use super::guard_stream::{GuardSender, Member, guard_stream, spawn_member};
use super::worker_group::WorkerGroup;
use crate::core::arguments::{check_name, check_path};
use crate::core::guard::guard;
use crate::core::lock_queue::LockQueue;
use crate::error::{Error, Result};
use crate::layout::{Layout, LockKind, child_path};
use crate::resource::Resource;

/// Divides a set of items, such as queues or the partitions of a stream, among all live members.
/// Each item belongs to one member at a time, and the numbers of items of two members differ by at
/// most one. If a member is added or removed, most items stay with their member.
///
/// ```
/// # use {std::time::Duration, zk_recipes::{tasks::*, *}};
/// # zk_testkit::run_example(async |zk, _| {
/// let options = WorkOptions::default().settle(Duration::ZERO);
/// let partitioner = Partitioner::with_options(&zk, "/import", ["orders", "customers"], options);
/// let mut partitions = partitioner.join("host-1");
/// while let Some(partition) = partitions.next().await.transpose()? {
///     // Another member can begin when the partition is dropped.
///     tokio::spawn(async move { partition.run(async { /* work on its item */ }).await });
/// #   break;
/// }
/// # Ok(()) });
/// ```
#[derive(Debug, Clone)]
pub struct Partitioner {
    zk: Handle,
    path: String,
    items: Arc<BTreeSet<String>>,
    options: WorkOptions,
}

impl Partitioner {
    /// Returns the partitioner at `path`. All members must pass the same items, in any order. This
    /// sends no request.
    #[must_use]
    pub fn new<I: Into<String>>(
        zk: &Handle,
        path: impl Into<String>,
        items: impl IntoIterator<Item = I>,
    ) -> Self {
        Self::with_options(zk, path, items, WorkOptions::default())
    }

    /// Like [`new`](Self::new), with options.
    #[must_use]
    pub fn with_options<I: Into<String>>(
        zk: &Handle,
        path: impl Into<String>,
        items: impl IntoIterator<Item = I>,
        options: WorkOptions,
    ) -> Self {
        Self {
            zk: zk.clone(),
            path: path.into(),
            items: Arc::new(items.into_iter().map(I::into).collect()),
            options,
        }
    }

    /// Joins as a member until the returned value is dropped. The id must be unique. If two clients
    /// use the same id, the newest client replaces the other one. If the path, the id or an item is
    /// invalid, the stream returns an error.
    ///
    /// # Panics
    /// Outside of a Tokio runtime.
    pub fn join(&self, id: &str) -> Partitions {
        let (guards, health) = spawn_member(&self.zk, self.start_member(id));
        Partitions::new(guards, health)
    }

    fn start_member(&self, id: &str) -> Result<PartitionerMember> {
        check_path(&self.path)?;
        (self.items.iter()).try_for_each(|item| check_name("item", item))?;
        Ok(PartitionerMember {
            partitioner: self.clone(),
            group: WorkerGroup::join(&self.zk, child_path(&self.path, "party"), id, &self.options)?,
            contenders: BTreeMap::new(),
        })
    }
}

guard_stream! {
    /// The items of a member of a [`Partitioner`]. The stream returns an item only after any
    /// earlier member has released it.
    ///
    /// If you drop the stream, the client is no longer a member, and all its partitions are
    /// recalled.
    ///
    /// ```
    /// # use {std::time::Duration, zk_recipes::{tasks::*, *}};
    /// # zk_testkit::run_example(async |zk, _| {
    /// let options = WorkOptions::default().settle(Duration::ZERO);
    /// let partitioner = Partitioner::with_options(&zk, "/import", ["orders"], options);
    /// let mut partitions = partitioner.join("host-1");
    /// assert_eq!(partitions.next().await.unwrap()?.item(), "orders");
    /// # Ok(()) });
    /// ```
    Partitions => PartitionGuard
}

guard! {
    /// An item of a [`Partitioner`] that belongs to this member. Its [`Term`](crate::Term) ends
    /// with [`LossReason::Recalled`](crate::LossReason::Recalled) when another member should have
    /// the item. The other member gets the item when this value is dropped, so first stop the work
    /// and save its state. Until then, [`Term::commit`](crate::Term::commit) still succeeds.
    ///
    /// If you drop the guard before it is recalled, this member gets the item again.
    ///
    /// ```
    /// # use {std::time::Duration, zk_recipes::{tasks::*, *}};
    /// # zk_testkit::run_example(async |zk, _| {
    /// let options = WorkOptions::default().settle(Duration::ZERO);
    /// let partitioner = Partitioner::with_options(&zk, "/import", ["orders"], options);
    /// let mut partitions = partitioner.join("host-1");
    /// let partition: PartitionGuard = partitions.next().await.unwrap()?;
    /// drop(partitions);
    /// assert_eq!(partition.lost().await.reason, LossReason::Recalled);
    /// # Ok(()) });
    /// ```
    PartitionGuard(String)
}

impl PartitionGuard {
    /// The item that this member holds.
    #[must_use]
    pub fn item(&self) -> &str {
        &self.1
    }
}

/// The state of a member's background task.
struct PartitionerMember {
    partitioner: Partitioner,
    group: WorkerGroup,
    /// The background tasks that queue for this member's items.
    contenders: BTreeMap<String, AbortOnDropHandle<()>>,
}

impl Member for PartitionerMember {
    type Guard = PartitionGuard;

    fn staleness_check(&self) -> impl Fn() -> bool + Send + Sync + 'static {
        let group = self.group.clone();
        move || group.is_stale()
    }

    async fn run(mut self, sender: Arc<GuardSender<PartitionGuard>>) -> Error {
        loop {
            if let Err(end) = self.group.changed().await {
                return end;
            }
            tokio::time::sleep(self.partitioner.options.settle).await;
            if let Some(members) = self.group.members() {
                self.rebalance(&members, &sender);
            }
        }
    }
}

impl PartitionerMember {
    /// Queues for this member's items and gives back all others.
    fn rebalance(&mut self, members: &[String], sender: &Arc<GuardSender<PartitionGuard>>) {
        let (recipe, lock) = (&self.partitioner, &self.partitioner.options.lock);
        let items = Vec::from_iter(recipe.items.iter().map(String::as_str));
        let members = Vec::from_iter(members.iter().map(String::as_str));
        let mut own = if lock.layout == Layout::Kazoo {
            assign_round_robin(&items, &members)
        } else {
            assign_evenly(&items, &members, &[])
        };
        own.retain(|_, owner| *owner == self.group.id());
        self.contenders.retain(|item, _| own.contains_key(&**item));
        for item in own.into_keys() {
            self.contenders.entry(item.to_owned()).or_insert_with(|| {
                let directory = child_path(&child_path(&recipe.path, "locks"), item);
                let queue = LockQueue::new(&recipe.zk, directory, lock.clone())
                    .for_resource(Resource::Item);
                let contender = contend_for_item(queue, item.to_owned(), Arc::clone(sender));
                AbortOnDropHandle::new(tokio::spawn(contender))
            });
        }
    }
}

/// Offers an item each time this member gets it. Dropping the future recalls the guard.
async fn contend_for_item(
    queue: LockQueue,
    item: String,
    sender: Arc<GuardSender<PartitionGuard>>,
) {
    let attempt = || async {
        let guard = PartitionGuard(queue.acquire(LockKind::Lock).await?, item.clone());
        Ok(sender.offer_until_end(guard).await)
    };
    sender.repeat(&queue.directory, attempt).await;
}
