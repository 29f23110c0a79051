//! A semaphore: a limited number of permits.
//!
//! Each taken permit is an ephemeral znode, which Curator calls a lease. Counting the leases and
//! adding one are two requests, so two clients could both take the last permit. A client therefore
//! first joins a queue. It lists the earlier contenders, and then counts the leases. If a permit
//! remains after one for each earlier contender, it exchanges its contender for a lease in one
//! transaction. Otherwise it waits. The first contender holds the *queue lock*, and only it watches
//! the leases. No client overtakes a contender that needs several permits.
//!
//! # Why the limit holds
//!
//! Take the holders at any moment, and among them the client Z that joined the queue last. Each
//! other holder joined before Z. Either Z saw its contender, and left a permit for it. Or it had
//! left the queue, so its leases existed when Z counted. So Z has counted all these holders,
//! and has found room for itself. Curator and kazoo also create a lease before they leave the
//! queue, and they count only when they are first. The argument thus covers them too.
//! [`LeaseCounter`] extends it to clients with different limits.

use std::time::Duration;

use futures::future::{join, select_all, try_join_all};
use tracing::Instrument;
use zk_client::{AsHandle, Handle, OwnedNode};
use zk_proto::inheritance::AclRole;

use crate::error::Result;
use crate::guard::guard;
use crate::guard::held_nodes::{HeldNodes, delete_owned_node};
use crate::guard::lock_metrics::record_lock_times;
use crate::layout::{ContenderQueue, LockKind, MANY_PERMITS_PREFIX, SemaphoreDirectories};
use crate::lock::lock_queue::{
    LockQueue, LockWaiter, Participant, WaiterPosition, check_lock_path, create_if_held,
    list_children, sort_contenders,
};
use crate::lock::options::LockOptions;
use crate::lock::semaphore_leases::{FreePermits, LeaseCounter};
use crate::lock::semaphore_limit::{Limit, Watching};
use crate::resource::Resource;
use crate::support::arguments::invalid_argument;
use crate::support::attempts::{RetryExt, wait_for_event, wait_or_try_once, while_connected};

/// A semaphore. At most as many clients as its limit have a permit at the same time. The order of
/// the clients is not strict: a client can overtake earlier ones if enough permits remain for them
/// too.
///
/// ```
/// # use zk_recipes::*;
/// # zk_testkit::run_example(async |zk, _| {
/// let permit = Semaphore::new(&zk, "/limits/downloads", 5).acquire().await?;
/// permit.run(async { /* at most five clients at a time do this */ }).await?;
/// permit.release().await?;
/// # Ok(()) });
/// ```
///
/// [The guide](crate::guide::locks#limit-calls-across-the-fleet) shows how to limit calls with it.
///
/// # Failures
/// A permit is lost in the same cases as a [`Mutex`](crate::Mutex). A paused process notices that
/// late, and [no fence](crate::FencingToken#which-guards-can-fence) can enforce the limit then.
///
/// A client that crashes keeps its permits and its places in the queue until its session expires.
/// Later clients leave a permit for each of these places, or wait behind them. So a crash can stop
/// a busy semaphore for that long, as in Curator, even if some permits are free. A
/// [disconnect timeout](zk_client::ClientConfig::disconnect_timeout) shortens the gap.
///
/// # Znodes
/// ```text
/// <path>/locks/_c_<uuid>-lock-<sequence>              a client that waits
/// <path>/leases/_c_<uuid>-limit5-lease-<sequence>     a permit, with the limit of its holder
/// ```
///
/// # Cost
/// One permit costs three writes: the client joins the queue, exchanges its place for the permit,
/// and releases the permit.
///
/// A client does not wait for the earlier ones if there are enough free permits for the whole
/// queue. It checks that when it arrives, and again when its predecessor leaves. For this check it
/// lists the queue. With `zk-server`, it lists only the holders that have another limit. It does
/// wait for its turn if an earlier client needs several permits, or if more than 1,024 clients
/// wait.
///
/// While all permits are taken, only the first waiting client lists and watches the holders. Each
/// other client watches its predecessor, as for a lock.
///
/// # Compatibility
/// The semaphore is compatible with Curator's `InterProcessSemaphoreV2`. With
/// [`Layout::Kazoo`](crate::Layout::Kazoo), it is compatible with kazoo's `Semaphore` instead. The
/// two layouts keep their permits in different directories. If clients mix them, each layout gives
/// out the whole limit. So unless you have chosen a layout, a call fails with
/// [`Error::OtherLayout`](crate::Error::OtherLayout) while a client with kazoo's layout has a
/// permit or waits for one.
#[derive(Debug, Clone)]
pub struct Semaphore {
    /// The clients that wait for permits.
    queue: LockQueue,
    /// The taken permits. Their order has no meaning.
    leases: LockQueue,
    counter: LeaseCounter,
}

impl Semaphore {
    /// Returns the semaphore of a directory. This sends no request.
    #[must_use]
    pub fn new(zk: &impl AsHandle, path: impl Into<String>, limit: impl Into<Limit>) -> Self {
        Self::with_options(zk, path, limit, LockOptions::default())
    }

    /// Like [`new`](Self::new), with options.
    #[must_use]
    pub fn with_options(
        zk: &impl AsHandle,
        path: impl Into<String>,
        limit: impl Into<Limit>,
        options: LockOptions,
    ) -> Self {
        let zk = zk.as_handle();
        let path = path.into();
        let zk = &zk.for_recipe(&path, AclRole::Directory);
        let SemaphoreDirectories { queue, leases } =
            SemaphoreDirectories::new(&path, options.effective_layout());
        let options = options.or_process_name();
        let leases = LockQueue::new(zk, leases, options.clone()).at_depth(1);
        Self {
            counter: LeaseCounter::new(path, limit.into(), options.layout),
            queue: LockQueue::new(zk, queue, options).at_depth(1),
            leases: leases.for_resource(Resource::Permit),
        }
    }

    /// Waits for a permit.
    ///
    /// # Errors
    /// [`Error::InvalidLimit`](crate::Error::InvalidLimit) if the znode that [`Limit`] names
    /// contains no valid limit. Otherwise as [`Mutex::lock`](crate::Mutex::lock).
    ///
    /// # Cancel safety
    /// As [`Mutex::lock`](crate::Mutex::lock).
    pub async fn acquire(&self) -> Result<Permit> {
        self.acquire_many(1).await
    }

    /// Waits until `count` permits are free at the same time, and takes them together. If the limit
    /// in a znode is below `count`, this waits until it is raised.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`](crate::Error::InvalidArgument) if `count` is zero or above a
    /// fixed limit. Otherwise as [`acquire`](Self::acquire).
    ///
    /// # Cancel safety
    /// As [`Mutex::lock`](crate::Mutex::lock).
    pub async fn acquire_many(&self, count: u32) -> Result<Permit> {
        self.check_arguments(count)?;
        let prefix = if count > 1 { MANY_PERMITS_PREFIX } else { "" };
        let label = self.queue.options.effective_layout().label(LockKind::Lock);
        let name = [prefix, label].concat();

        let taking = async {
            loop {
                let waiter = self.queue.enqueue_as(&name).await?;
                let session = waiter.node().session().clone();
                match self.take_permits(waiter, count).await {
                    Ok(Some(taken)) => return Ok(taken),
                    Err(error) if session.end().is_none() => return Err(error),
                    Ok(None) | Err(_) => {}
                }
            }
        };
        let taking = taking.instrument(self.queue.tracing_span());
        record_lock_times("semaphore", taking).await.map(Permit)
    }

    /// Takes a permit if one is free and no earlier client needs it. Otherwise returns `None`.
    ///
    /// # Errors
    /// [`Error::NotConnected`](crate::Error::NotConnected) without a connection. Otherwise as
    /// [`acquire`](Self::acquire).
    ///
    /// # Cancel safety
    /// As [`Mutex::lock`](crate::Mutex::lock).
    pub async fn try_acquire(&self) -> Result<Option<Permit>> {
        self.check_arguments(1)?;
        let attempts = async {
            loop {
                let own_node = self.queue.enqueue(LockKind::Lock).await?.into_node();
                if !self.has_spare_permits(&own_node, 1).await? {
                    delete_owned_node(own_node).await?;
                    return Ok(None);
                }
                let taken = self.exchange_for_permits(own_node, 1).await?;
                if let Some(taken) = taken {
                    return Ok(Some(Permit(taken.start_hold_timer("semaphore"))));
                }
            }
        };
        while_connected(&self.queue.zk, attempts).await
    }

    /// Waits for a permit, but at most for `timeout`. Returns `None` if that time has passed.
    /// With a timeout of zero, this tries once.
    ///
    /// # Errors
    /// [`Error::NotConnected`](crate::Error::NotConnected) if the time passes and the client has no
    /// connection. Otherwise as [`acquire`](Self::acquire).
    ///
    /// # Cancel safety
    /// As [`Mutex::lock`](crate::Mutex::lock).
    pub async fn acquire_timeout(&self, timeout: Duration) -> Result<Option<Permit>> {
        wait_or_try_once(&self.leases.zk, timeout, self.acquire(), self.try_acquire()).await
    }

    /// Returns the clients that have a permit, and then the waiting clients. This reads the znode
    /// of each client.
    ///
    /// # Errors
    /// As [`Mutex::lock`](crate::Mutex::lock).
    pub async fn participants(&self) -> Result<Vec<Participant>> {
        let names = self.leases.list_synced_children().await?;
        let zk = self.leases.zk.retrying();
        let names = self.counter.select_leases(&zk, names).await?;
        let holders = self
            .leases
            .read_participants(names.iter().map(String::as_str), names.len());
        let mut participants = holders.await?;
        let waiting = self.queue.participants().await?;
        participants.extend(waiting.into_iter().map(|waiting| Participant {
            is_holder: false,
            ..waiting
        }));
        Ok(participants)
    }

    /// Requests that all holders release their permits. See
    /// [`Mutex::revoke`](crate::Mutex::revoke).
    ///
    /// # Errors
    /// As [`Mutex::lock`](crate::Mutex::lock).
    pub async fn revoke(&self) -> Result<()> {
        self.leases.revoke_holders(self.participants().await?).await
    }

    fn check_arguments(&self, count: u32) -> Result<()> {
        match self.counter.limit {
            Limit::Fixed(0) => Err(invalid_argument("limit", 0, "at least one permit")),
            Limit::Fixed(limit) if count > limit => Err(invalid_argument(
                "count",
                count,
                "at most the limit of the semaphore",
            )),
            _ if count == 0 => Err(invalid_argument("count", 0, "at least one permit")),
            _ => check_lock_path(&self.counter.path),
        }
    }

    /// Waits for free permits and takes them. Returns `None` if this client loses its position.
    async fn take_permits(
        &self,
        mut waiter: LockWaiter<'_>,
        count: u32,
    ) -> Result<Option<HeldNodes>> {
        let session = waiter.node().session().clone();
        let own_node = loop {
            // Both reads share a round trip.
            let (position, estimate) = join(
                waiter.read_confirmed_position(),
                self.estimate_free_permits(&session),
            )
            .await;
            match position? {
                WaiterPosition::NodeDeleted => return Ok(None),
                _ if self.may_proceed(&waiter, estimate?, count).await? => {
                    break waiter.into_node();
                }
                WaiterPosition::Behind(path) => waiter.wait_for_predecessor(&path).await?,
                WaiterPosition::First => {
                    let queue_lock = waiter.into_held_nodes();
                    let wait = self.wait_for_free_permits(&session, count);
                    match queue_lock.term().run(wait).await {
                        Ok(waited) => waited?,
                        Err(_lost) => return Ok(None),
                    }
                    break queue_lock.into_first_node();
                }
            }
        };
        self.exchange_for_permits(own_node, count).await
    }

    /// Like [`has_spare_permits`](Self::has_spare_permits), but decides from the page of contenders
    /// that the waiter has just read, if that is enough. So while the semaphore is full, passing a
    /// permit to the next client never lists the whole queue.
    async fn may_proceed(
        &self,
        waiter: &LockWaiter<'_>,
        estimate: FreePermits,
        count: u32,
    ) -> Result<bool> {
        let Some(((page, page_zxid), spare)) =
            waiter.last_page().zip(estimate.count.checked_sub(count))
        else {
            return Ok(false);
        };
        let queue = ContenderQueue::new(&page.names);
        let Some(earlier) = count_earlier_contenders(&queue, waiter.node()) else {
            return Ok(false);
        };
        // The leases must have been counted after the page was read. After a lost connection, the
        // two replies can be in the other order.
        if page.is_complete && queue.is_certain() && *page_zxid <= estimate.zxid {
            return Ok(earlier <= spare);
        }
        let others = page.child_count.saturating_sub(1);
        if others > spare.min(LISTED_CONTENDERS_MAX) {
            return Ok(false);
        }

        // Usually there are enough permits for all contenders, even the later ones. Their order
        // then does not matter, which saves parsing and sorting the names.
        let zk = waiter.node().session();
        let names = list_children(zk, &self.queue.directory).await?;
        let has_many = names.iter().any(|name| name.contains(MANY_PERMITS_PREFIX));
        let free = self.estimate_free_permits(zk).await?.count;
        if !has_many && names.len() <= free as usize {
            return Ok(true);
        }
        self.has_spare_permits(waiter.node(), count).await
    }

    /// Whether `count` permits remain after each client before `own_node` has taken one.
    async fn has_spare_permits(&self, own_node: &OwnedNode, count: u32) -> Result<bool> {
        let zk = &own_node.session().until_answered();
        let directory = &self.queue.directory;
        let mut counted_waiters = u32::MAX;
        loop {
            let names = list_children(zk, directory).await?;
            let queue = sort_contenders(zk, directory, &names).await?;
            let earlier = count_earlier_contenders(&queue, own_node);
            let Some(earlier) = earlier.filter(|earlier| *earlier < counted_waiters) else {
                return Ok(false);
            };

            let needed = earlier.saturating_add(count);
            if self.estimate_free_permits(zk).await?.count >= needed
                || self.counter.count(zk, Watching::No).await?.free() >= needed
            {
                return Ok(true);
            }
            // A waiter that has taken its permit between the two reads was counted twice.
            counted_waiters = earlier;
        }
    }

    /// Exchanges a contender for permits. One transaction deletes it and creates the last permit.
    /// So the next client waits for only one write, and a client whose contender znode is gone gets
    /// no permits. Returns `None` if the client must queue again.
    async fn exchange_for_permits(
        &self,
        contender: OwnedNode,
        count: u32,
    ) -> Result<Option<HeldNodes>> {
        let zk = contender.session().until_answered();
        // The session must still be valid when the term of the permits begins.
        let _lease = contender.session().lease();

        let create = || {
            self.leases
                .prepare_create(&zk, &self.counter.label)
                .sequential()
                .owned()
        };
        let others = try_join_all((1..count).map(|_| create().into_future())).await?;
        let release = zk.txn().release(&contender);
        let last = create_if_held(&zk, release, create());
        let (last, other_users) = join(last, self.counter.read_other_users(&zk)).await;
        let Some(last) = last? else {
            return Ok(None);
        };
        let may_keep = self.counter.may_keep_permits(&zk, last.stat(), other_users);
        let may_keep = match may_keep.await {
            Err(_) if contender.session().end().is_some() => return Ok(None),
            may_keep => may_keep?,
        };
        if !may_keep {
            try_join_all(others.into_iter().chain([last]).map(delete_owned_node)).await?;
            // The other client may have given its permit back too.
            zk.retry().back_off().await;
            return Ok(None);
        }

        let mut permits = self.leases.hold(last);
        for node in others {
            permits = permits.merge(self.leases.hold(node));
        }
        Ok(permits.term().is_held().then_some(permits))
    }

    /// Waits until `count` permits are free.
    async fn wait_for_free_permits(&self, zk: &Handle, count: u32) -> Result<()> {
        loop {
            let leases = self
                .counter
                .count(&zk.until_answered(), Watching::Yes)
                .await?;
            if leases.free() >= count {
                return Ok(());
            }
            wait_for_event(select_all(leases.watches)).await;
            if self.estimate_free_permits(zk).await?.count >= count {
                return Ok(());
            }
        }
    }

    async fn estimate_free_permits(&self, zk: &Handle) -> Result<FreePermits> {
        self.counter
            .estimate_free_permits(&zk.until_answered())
            .await
    }
}

/// Counts the contenders before `own_node`. Returns `None` if one of them needs several permits.
fn count_earlier_contenders(queue: &ContenderQueue<'_>, own_node: &OwnedNode) -> Option<u32> {
    let own_name = own_node.created().name();
    let names = queue.contenders().iter().map(|contender| contender.name());
    let mut count = 0;
    for name in names.take_while(|name| *name != own_name) {
        if name.contains(MANY_PERMITS_PREFIX) {
            return None;
        }
        count += 1;
    }
    Some(count)
}

/// If the queue is longer than this, a waiter does not try to overtake, because it would have to
/// list all contenders. At this length, the list has about 60 KB.
const LISTED_CONTENDERS_MAX: u32 = 1024;

guard! {
    /// One or more permits of a [`Semaphore`]. Its [`Term`](crate::Term) ends when the client loses
    /// one of them.
    ///
    /// ```
    /// # use zk_recipes::{lock::*, *};
    /// # zk_testkit::run_example(async |zk, _| {
    /// let semaphore = Semaphore::new(&zk, "/limits/downloads", 5);
    /// let permit: Permit = semaphore.acquire().await?;
    /// permit.release().await?;
    /// # Ok(()) });
    /// ```
    Permit()
}
