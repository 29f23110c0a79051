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
//! lock determines which member has the item. So two members that disagree about the list only
//! delay an item. An item that keeps failing moves to another member; see
//! [`declines`](super::declines).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::task::coop::consume_budget;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;
use tracing::field::Empty;
use tracing::{Span, info_span, warn};
use zk_client::{AsHandle, Handle, IntoData};
use zk_proto::inheritance::AclRole;

use super::assignment::{assign_evenly, assign_round_robin};
use super::declines::DeclineSender;
use super::guard_stream::{GuardSender, Member, guard_stream, stream_guards};
use super::member_handlers::run_handlers;
use super::member_record::ItemsDigest;
use super::worker_group::WorkerGroup;
use crate::error::{Error, Result};
use crate::guard::guard;
use crate::guard::held_nodes::HeldNodes;
use crate::handler::{HandlerGuard, JobError};
use crate::layout::{Layout, LockKind, PARTITIONER_LOCKS, PARTITIONER_MEMBERS, child_path};
use crate::lock::lock_queue::LockQueue;
use crate::lock::options::LockOptions;
use crate::resource::Resource;
use crate::support::arguments::{check_name, check_path};
use crate::support::options::options;

/// How often a member repeats its warning about different items.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

options! {
    /// Options of a [`Partitioner`]. All members must use the same options.
    PartitionerOptions {
        /// Sets the options of the locks on the items. Their ACL protects all znodes. With
        /// [`Layout::Kazoo`], the partitioner is compatible with kazoo's `SetPartitioner`. Default:
        /// the options of a [`Mutex`](crate::Mutex).
        lock(LockOptions): LockOptions = LockOptions::default();
        /// Sets how long a member waits after a change of the members before it takes or gives back
        /// items. So several changes within a short time move an item only once. Default: `1s`.
        settle(Duration): Duration = Duration::from_secs(1), as "humantime_serde";
        /// Sets how long a handler of [`run`](Partitioner::run) may continue after a shutdown or a
        /// rebalance has begun. It keeps its item meanwhile. Default: zero, so items move at once.
        shutdown_grace(Duration): Duration = Duration::ZERO, as "humantime_serde";
    }
}

/// Divides a set of items, such as queues or the partitions of a stream, among all live members.
/// Each item belongs to one member at a time, and the numbers of items of two members differ by at
/// most one. If a member is added or removed, most items stay with their member.
///
/// The set is fixed. For a set that changes, use a [`TaskPool`](crate::TaskPool).
/// A [`PartitionView`](crate::PartitionView) shows which member has an item.
/// [The guide](crate::guide::tasks#partitions) shows how to use a partitioner.
///
/// ```
/// # use zk_recipes::{tasks::*, *};
/// # zk_testkit::run_example(async |zk, _| {
/// # let shutdown = async {};
/// async fn import(partition: PartitionGuard) -> Result<(), JobError> {
///     loop {
///         println!("importing new {}", partition.item());
///         tokio::time::sleep(std::time::Duration::from_secs(1)).await;
///     }
/// }
///
/// let partitioner = Partitioner::new(&zk, "/import", ["orders", "customers"]);
/// partitioner.run("host-1", shutdown, import).await?;
/// # Ok(()) });
/// ```
///
/// # Guarantees
/// A [`PartitionGuard`] is a lock on its item, so an item never has two owners. In a rebalance, the
/// new owner begins only after the handler of the old owner has ended. Items move
/// [`settle`](PartitionerOptions::settle) after a change of the members.
///
/// A member that loses its connection keeps its items until
/// [`valid_until`](crate::Term::valid_until), as the holder of a lock does. If its session expires,
/// all its guards are lost, and other members get the items. The member joins again in its next
/// session.
///
/// All members must pass the same items. While a deployment changes the items, each version
/// computes a different division, so some items have no owner until the last old member has left.
/// The members then log a warning after each change of the members, and once a minute.
///
/// # Failures
/// The work on an item fails if its handler returns an error or panics, or if you drop a guard from
/// [`join`](Self::join) before it is recalled. The cause may be local, such as a full disk. So
/// after three failures, the member *declines* the item for 90 s: it notes that in the data of its
/// own znode, and logs a warning. The item goes to a member that has not declined it, even if the
/// division becomes uneven. If the item returns and fails again within an hour, the next decline
/// lasts twice as long, up to a day. If all members have declined an item, they take turns, with
/// exponential backoff.
///
/// The count begins again when a handler has run for a minute. The wait for the item, and a delay
/// that the handler has asked for, are no part of that minute. So only work that keeps failing
/// within a minute leaves its member.
///
/// An outage that affects all members, such as one of a shared database, makes all of them decline
/// their items. If the outage lasts up to a minute, the division is even again within two minutes
/// after its end. After a longer outage, that can take as long as the outage plus 90 s. Each
/// further outage within an hour can double this time.
///
/// A crash is not counted as a failure. A process that crashes and joins again within its session
/// timeout keeps its items, even if it never gets to work on them. So join after your startup
/// checks, and make the delay of a restart longer than the session timeout, or than the disconnect
/// timeout if you have set one.
///
/// If a quota is full, a member cannot create the znode of a lock. It logs a warning, and retries
/// until there is room.
///
/// # Permissions
/// If an ACL does not allow a member to take the lock of an item, that counts as a failure of the
/// work, so the member declines the item.
///
/// # Znodes
/// ```text
/// <path>/party/<id>     ephemeral; a member, with its data
/// <path>/locks/<item>   the Mutex of an item; by default, the data of a contender is its id
/// ```
///
/// # Cost
/// Every member watches the list of members. For each of its items, a member watches only the znode
/// before its own in the queue of the lock.
///
/// # Compatibility
/// With [`Layout::Kazoo`] and [`Parents::Persistent`](zk_client::Parents::Persistent) in
/// [`PartitionerOptions::lock`], the znodes and the division are those of kazoo's `SetPartitioner`.
/// In that layout, failing work stays with its member, because kazoo's members would ignore a
/// decline. Members also do not publish their items, so no member warns about different items.
#[derive(Debug, Clone)]
pub struct Partitioner {
    zk: Handle,
    path: String,
    items: Arc<BTreeSet<String>>,
    options: PartitionerOptions,
    member_data: Option<Bytes>,
}

impl Partitioner {
    /// Returns the partitioner at `path`. All members must pass the same items, in any order. This
    /// sends no request.
    #[must_use]
    pub fn new<I: Into<String>>(
        zk: &impl AsHandle,
        path: impl Into<String>,
        items: impl IntoIterator<Item = I>,
    ) -> Self {
        Self::with_options(zk, path, items, PartitionerOptions::default())
    }

    /// Like [`new`](Self::new), with options.
    #[must_use]
    pub fn with_options<I: Into<String>>(
        zk: &impl AsHandle,
        path: impl Into<String>,
        items: impl IntoIterator<Item = I>,
        options: PartitionerOptions,
    ) -> Self {
        let path = path.into();
        Self {
            zk: zk.as_handle().for_recipe(&path, AclRole::Directory),
            path,
            items: Arc::new(items.into_iter().map(I::into).collect()),
            options,
            member_data: None,
        }
    }

    /// Returns a partitioner whose members publish `data` beside their id, such as an address.
    /// [`PartitionView::owner_with_data`](crate::PartitionView::owner_with_data) returns it. Only
    /// the ids decide the division, so a member that restarts with other data keeps its items.
    /// This replaces [`LockOptions::data`].
    #[must_use]
    pub fn with_member_data(&self, data: impl IntoData) -> Self {
        Self {
            member_data: Some(data.into_data()),
            ..self.clone()
        }
    }

    /// Joins as a member until the future `shutdown` completes, and runs `handler` for each item of
    /// this member. Each call is a task with the tracing span `partition`. The next member gets the
    /// item only after that task has ended.
    ///
    /// The id must be unique. If two clients use the same id, the newest replaces the other one.
    ///
    /// | The handler | Then the item |
    /// |---|---|
    /// | returns `Ok` | restarts after a backoff of 50 ms to 10 s |
    /// | returns an error, or panics | does the same, and goes to another member after 3 failures |
    /// | returns [`JobError::retry_after`] | also waits for that delay, unless it is rebalanced |
    /// | returns [`JobError::snooze`] | waits in the same way, but no failure is counted |
    /// | loses the item | restarts on one of the members, and the handler is dropped |
    ///
    /// For a shutdown or a rebalance, the handler can await [`stopping`](crate::Term::stopping),
    /// and gets [`shutdown_grace`](PartitionerOptions::shutdown_grace). After a shutdown, this call
    /// returns at most 3 s after the grace, even without a connection. It waits longer only for a
    /// handler that blocks its thread.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] for an invalid path, id, item or option. [`Error::Client`] if the
    /// client is closed. [`Error::Replaced`] if a newer client has the same id; the handlers first
    /// stop as for a shutdown. After any other error, this logs a warning and retries.
    ///
    /// # Cancel safety
    /// Dropping the future drops the handlers without a grace, and then gives back their items.
    pub async fn run<F>(
        &self,
        id: &str,
        shutdown: impl Future,
        handler: impl FnMut(PartitionGuard) -> F,
    ) -> Result<()>
    where
        F: Future<Output = Result<(), JobError>> + Send + 'static,
    {
        let member = self.start_member(id);
        run_handlers(
            &self.zk,
            &self.path,
            member,
            self.options.shutdown_grace,
            shutdown,
            handler,
        )
        .await
    }

    /// The lower level of [`run`](Self::run): joins as a member until the returned value is
    /// dropped. If the path, the id or an item is invalid, the stream returns an error.
    pub fn join(&self, id: &str) -> Partitions {
        let (guards, health) = stream_guards(&self.zk, self.start_member(id));
        Partitions::new(guards, health)
    }

    fn start_member(&self, id: &str) -> Result<PartitionerMember> {
        check_path(&self.path)?;
        for item in self.items.iter() {
            check_name("item", item)?;
        }
        let digest = ItemsDigest::new(&self.items);
        let party = child_path(&self.path, PARTITIONER_MEMBERS);
        let mut lock = self.options.lock.clone();
        if let Some(data) = &self.member_data {
            lock.data = data.clone();
        }
        Ok(PartitionerMember {
            partitioner: self.clone(),
            digest,
            group: WorkerGroup::join(
                &self.zk,
                party,
                id,
                Some(digest),
                &lock,
                self.options.settle,
            )?,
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
    /// let options = PartitionerOptions::default().settle(Duration::ZERO);
    /// let partitioner = Partitioner::with_options(&zk, "/import", ["orders"], options);
    /// let mut partitions = partitioner.join("host-1");
    /// assert_eq!(partitions.next().await.unwrap()?.item(), "orders");
    /// # Ok(()) });
    /// ```
    Partitions => PartitionGuard
}

guard! {
    /// An item of a [`Partitioner`] that belongs to this member. In a handler of
    /// [`run`](Partitioner::run), dropping it has no effect, and releasing it fails the handler.
    ///
    /// If it comes from [`join`](Partitioner::join), its [`Term`](crate::Term) ends with
    /// [`LossReason::Recalled`](crate::LossReason::Recalled) when another member should have the
    /// item. The other member gets the item when this value is dropped, so first stop the work and
    /// save its state. Until then, [`Term::commit`](crate::Term::commit) still succeeds.
    ///
    /// If you drop that guard before it is recalled, the work counts as failed. See [`Partitions`].
    ///
    /// ```
    /// # use {std::time::Duration, zk_recipes::{tasks::*, *}};
    /// # zk_testkit::run_example(async |zk, _| {
    /// let options = PartitionerOptions::default().settle(Duration::ZERO);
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

impl HandlerGuard for PartitionGuard {
    type Held = HeldNodes;

    fn tracing_span(&self) -> Span {
        info_span!(
            target: "zk_recipes", "partition",
            zk.path = self.path(), zk.token = %self.token(), item = self.item(),
            otel.status_code = Empty,
        )
    }

    fn take_held(&mut self) -> HeldNodes {
        self.0.take_nodes()
    }
}

/// The state of a member's background task.
struct PartitionerMember {
    partitioner: Partitioner,
    digest: ItemsDigest,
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
            if let Err(end) = self.wait_for_change().await {
                return end;
            }
            tokio::time::sleep(self.partitioner.options.settle).await;
            if let Some(members) = self.group.members() {
                self.rebalance(&members, &sender).await;
            }
        }
    }
}

impl PartitionerMember {
    /// Waits until the members change. Meanwhile logs a warning if another member was given a
    /// different set of items.
    async fn wait_for_change(&mut self) -> Result<()> {
        while let Some((member, items)) = self.group.find_other_items(self.digest) {
            warn!(
                path = self.partitioner.path,
                member,
                own_items = self.digest.count,
                other_items = items.count,
                "another member has other items, so some items may have no owner; give all \
                     members the same items, or use a TaskPool for a set that changes"
            );
            if let Ok(changed) = timeout(WARNING_INTERVAL, self.group.changed()).await {
                return changed;
            }
        }
        self.group.changed().await
    }

    /// Queues for this member's items and gives back all others.
    async fn rebalance(&mut self, members: &[String], sender: &Arc<GuardSender<PartitionGuard>>) {
        let recipe = &self.partitioner;
        let items: Vec<_> = recipe.items.iter().map(String::as_str).collect();
        let members: Vec<_> = members.iter().map(String::as_str).collect();
        let declines = self.group.declines().await;
        let owners = if recipe.options.lock.effective_layout() == Layout::Kazoo {
            assign_round_robin(&items, &members)
        } else {
            assign_evenly(&items, &members, &[]).await
        };

        for (item, owner) in owners {
            let worker = declines.choose_member(item, owner, members.iter().copied());
            if worker != Some(self.group.id()) {
                self.contenders.remove(item);
            } else if !self.contenders.contains_key(item) {
                let directory = child_path(&child_path(&recipe.path, PARTITIONER_LOCKS), item);
                let queue = LockQueue::new(&recipe.zk, directory, self.lock_options())
                    .at_depth(2)
                    .for_resource(Resource::Item);
                let decline_sender = self.group.decline_sender(item, &declines);
                let contender =
                    contend_for_item(queue, item.into(), decline_sender, Arc::clone(sender));
                let task = AbortOnDropHandle::new(tokio::spawn(contender));
                self.contenders.insert(item.to_owned(), task);
            }
            consume_budget().await;
        }
    }

    /// The member's id in its contenders tells apart the members that share a session.
    fn lock_options(&self) -> LockOptions {
        let options = self.partitioner.options.lock.clone();
        match options.data.is_empty() || self.partitioner.member_data.is_some() {
            true => options.data(self.group.id()),
            false => options,
        }
    }
}

/// Offers an item each time this member gets it. Dropping the future recalls the guard.
async fn contend_for_item(
    queue: LockQueue,
    item: String,
    declines: Option<DeclineSender>,
    sender: Arc<GuardSender<PartitionGuard>>,
) {
    let attempt = || async {
        let lock = queue.acquire(LockKind::Lock).await?;
        let guard = PartitionGuard(lock, item.clone());
        Ok(sender.offer_until_end(guard).await)
    };
    sender.repeat(&queue.directory, declines, attempt).await;
}
