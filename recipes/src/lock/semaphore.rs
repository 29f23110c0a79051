//! A semaphore: a limited number of permits.

use std::time::Duration;

use futures::future::{select_all, try_join_all};
use serde::{Deserialize, Serialize};
use tracing::Instrument;
use zk_client::layout::MANY_PERMITS_PREFIX;
use zk_client::{Handle, OneShot, OwnedNode};

use crate::core::arguments::{check_path, invalid_argument};
use crate::core::attempts::{RetryExt, wait_for_event, while_connected, with_timeout};
use crate::core::guard::guard;
use crate::core::held_nodes::{HeldNodes, delete_owned_node};
use crate::core::lock_metrics::record_lock_times;
use crate::core::lock_options::LockOptions;
use crate::core::lock_queue::{
    LockQueue, Participant, create_if_held, list_children, sort_contenders,
};
use crate::core::stale_reads::is_stale_method;
use crate::error::{Error, Result};
use crate::layout::{Layout, LockKind, child_path, is_reserved_name};
use crate::resource::Resource;

/// Where the number of permits of a [`Semaphore`] is defined.
///
/// ```
/// # use zk_recipes::{lock::*, *};
/// # zk_testkit::run_example(async |zk, _| {
/// SharedCount::new(&zk, "/limits/count").set(&5).await?;
/// let limit = Limit::Shared("/limits/count".to_owned());
/// let semaphore = Semaphore::new(&zk, "/limits/downloads", limit);
/// # Ok(()) });
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Limit {
    /// This number. All clients must use the same number.
    Fixed(u32),
    /// The data of the semaphore's own znode contains the number as text. kazoo stores it there.
    /// When the number changes, all clients use the new one.
    Stored,
    /// The znode at this path contains the number in four bytes, as Curator's `SharedCount` writes
    /// it. When the number changes, all clients use the new one.
    Shared(String),
}

impl From<u32> for Limit {
    fn from(limit: u32) -> Self {
        Self::Fixed(limit)
    }
}

/// A semaphore. At most as many clients as its limit have a permit at the same time. Clients get
/// permits in the order of their requests.
///
/// It is compatible with Curator's `InterProcessSemaphoreV2`. With
/// [`Layout::Kazoo`](crate::Layout::Kazoo), it is compatible with kazoo's `Semaphore`
/// instead. A client holds a lock while it waits for a free permit, so only one client at a time
/// watches the permits.
///
/// ```
/// # use zk_recipes::*;
/// # zk_testkit::run_example(async |zk, _| {
/// let permit = Semaphore::new(&zk, "/limits/downloads", 5).acquire().await?;
/// permit.run(async { /* at most five clients at a time do this */ }).await?;
/// permit.release().await?;
/// # Ok(()) });
/// ```
#[derive(Debug, Clone)]
pub struct Semaphore {
    queue: LockQueue,
    leases: LockQueue,
    limit: Limit,
    path: String,
}

impl Semaphore {
    /// Returns the semaphore of a directory. This sends no request.
    #[must_use]
    pub fn new(zk: &Handle, path: impl Into<String>, limit: impl Into<Limit>) -> Self {
        Self::with_options(zk, path, limit, LockOptions::default())
    }

    /// Like [`new`](Self::new), with options.
    #[must_use]
    pub fn with_options(
        zk: &Handle,
        path: impl Into<String>,
        limit: impl Into<Limit>,
        options: LockOptions,
    ) -> Self {
        let path = path.into();
        let (queue, leases) = match options.layout {
            Layout::Kazoo => (format!("{path}-__lock__"), path.clone()),
            _ => (child_path(&path, "locks"), child_path(&path, "leases")),
        };
        Self {
            queue: LockQueue::new(zk, queue, options.clone()),
            leases: LockQueue::new(zk, leases, options).for_resource(Resource::Permit),
            limit: limit.into(),
            path,
        }
    }

    /// Waits for a permit.
    ///
    /// # Errors
    /// [`Error::InvalidLimit`] if the znode that [`Limit`] names contains no valid limit. Otherwise
    /// as [`Mutex::lock`](crate::Mutex::lock).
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
    /// [`Error::InvalidArgument`] if `count` is zero or above a fixed limit. Otherwise as
    /// [`acquire`](Self::acquire).
    ///
    /// # Cancel safety
    /// As [`Mutex::lock`](crate::Mutex::lock).
    pub async fn acquire_many(&self, count: u32) -> Result<Permit> {
        self.check_arguments(count)?;
        let prefix = if count > 1 { MANY_PERMITS_PREFIX } else { "" };
        let name = [prefix, self.queue.options.layout.label(LockKind::Lock)].concat();
        let taking = async {
            loop {
                let candidate = self.queue.enqueue_as(&name).await?;
                let acquired = candidate.acquire_and_count_children(Some(&self.leases.directory));
                let Some((queue_lock, leases)) = acquired.await? else {
                    continue;
                };
                if let Some(taken) = self.take_permits(queue_lock, count, leases).await? {
                    return Ok(taken);
                }
            }
        };
        let taking = taking.instrument(self.queue.tracing_span());
        record_lock_times("semaphore", taking).await.map(Permit)
    }

    /// Takes a permit if one is free and no earlier client needs it. Otherwise returns `None`.
    ///
    /// # Errors
    /// [`Error::NotConnected`] without a connection. Otherwise as
    /// [`acquire`](Self::acquire).
    ///
    /// # Cancel safety
    /// As [`Mutex::lock`](crate::Mutex::lock).
    pub async fn try_acquire(&self) -> Result<Option<Permit>> {
        self.check_arguments(1)?;
        let attempts = async {
            loop {
                let place = self.queue.enqueue(LockKind::Lock).await?.into_node();
                if !self.has_spare_permit(&place).await? {
                    return delete_owned_node(place).await.map(|()| None);
                }
                if let Some(taken) = self.exchange_lock_for_permits(place, 1).await? {
                    return Ok(Some(Permit(taken.start_hold_timer("semaphore"))));
                }
            }
        };
        while_connected(&self.queue.zk, attempts).await
    }

    /// Waits for a permit, but at most for `timeout`. Returns `None` if that time has passed.
    ///
    /// # Errors
    /// As [`acquire`](Self::acquire).
    ///
    /// # Cancel safety
    /// As [`Mutex::lock`](crate::Mutex::lock).
    pub async fn acquire_timeout(&self, timeout: Duration) -> Result<Option<Permit>> {
        with_timeout(timeout, self.acquire()).await
    }

    /// Returns the clients that have a permit, and then the waiting clients. This reads the znode
    /// of each client.
    ///
    /// # Errors
    /// As [`Mutex::lock`](crate::Mutex::lock).
    pub async fn participants(&self) -> Result<Vec<Participant>> {
        let names = list_children(&self.leases.zk, &self.leases.directory).await?;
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

    is_stale_method!(queue.zk);

    /// Requests that all holders release their permits. See
    /// [`Mutex::revoke`](crate::Mutex::revoke).
    ///
    /// # Errors
    /// As [`Mutex::lock`](crate::Mutex::lock).
    pub async fn revoke(&self) -> Result<()> {
        self.leases.revoke_holders(self.participants().await?).await
    }

    fn check_arguments(&self, count: u32) -> Result<()> {
        match self.limit {
            Limit::Fixed(0) => Err(invalid_argument("limit", 0, "at least one permit")),
            Limit::Fixed(limit) if count > limit => Err(invalid_argument(
                "count",
                count,
                "at most the limit of the semaphore",
            )),
            _ if count == 0 => Err(invalid_argument("count", 0, "at least one permit")),
            _ => check_path(&self.path),
        }
    }

    /// Whether a permit remains after each client before `place` has taken one. This client can
    /// then take it out of turn.
    async fn has_spare_permit(&self, place: &OwnedNode) -> Result<bool> {
        let (zk, directory) = (place.session(), &self.queue.directory);
        let mut counted_waiters = usize::MAX;
        loop {
            let names = list_children(zk, directory).await?;
            let queue = sort_contenders(zk, directory, &names).await?;
            let names = queue.contenders().iter().map(|waiter| waiter.name());
            let earlier: Vec<_> = names
                .take_while(|name| *name != place.created().name())
                .collect();
            let needs_many = earlier
                .iter()
                .any(|name| name.contains(MANY_PERMITS_PREFIX));
            if needs_many || earlier.len() >= counted_waiters {
                return Ok(false);
            }
            if self.count_free_permits(false).await?.0 as usize > earlier.len() {
                return Ok(true);
            }
            // A waiter that has taken its permit between the two lists was counted twice.
            counted_waiters = earlier.len();
        }
    }

    /// Waits for free permits and takes them. Returns `None` if this client loses its turn
    /// meanwhile. `leases` is a number of taken permits that the client saw during its turn. Other
    /// clients have since taken only permits that this client does not need.
    async fn take_permits(
        &self,
        queue_lock: HeldNodes,
        count: u32,
        leases: Option<usize>,
    ) -> Result<Option<HeldNodes>> {
        let session = queue_lock.session().clone();
        let permits_free = async {
            match (&self.limit, leases) {
                (Limit::Fixed(limit), Some(leases))
                    if leases + count as usize <= *limit as usize =>
                {
                    Ok(())
                }
                _ => self.wait_for_free_permits(count).await,
            }
        };
        let taken = match queue_lock.term().run(permits_free).await {
            Ok(Ok(())) => {
                self.exchange_lock_for_permits(queue_lock.into_first_node(), count)
                    .await
            }
            Ok(Err(error)) => Err(error),
            Err(_lost) => Ok(None),
        };
        match taken {
            Err(_) if session.end().is_some() => Ok(None),
            taken => taken,
        }
    }

    /// Exchanges the turn for permits. One transaction ends the turn and creates the last permit.
    /// So the next client waits for only one write, and a lost turn gives no permits.
    async fn exchange_lock_for_permits(
        &self,
        queue_lock: OwnedNode,
        count: u32,
    ) -> Result<Option<HeldNodes>> {
        let (zk, _lease) = (
            queue_lock.session().until_answered(),
            queue_lock.session().lease(),
        );
        let create = || {
            self.leases
                .prepare_create(&zk, LEASE_PREFIX)
                .sequential()
                .owned()
        };
        let others = try_join_all((1..count).map(|_| create().into_future())).await?;
        let Some(last) = create_if_held(&zk, zk.txn().release(&queue_lock), create()).await? else {
            return Ok(None);
        };
        let hold = |node| self.leases.hold(node);
        let permits = others
            .into_iter()
            .map(hold)
            .fold(hold(last), HeldNodes::merge);
        Ok(permits.term().is_held().then_some(permits))
    }

    /// Waits until `count` permits are free.
    async fn wait_for_free_permits(&self, count: u32) -> Result<()> {
        if self.count_free_permits(false).await?.0 >= count {
            return Ok(());
        }
        loop {
            let (free, changes) = self.count_free_permits(true).await?;
            if free >= count {
                return Ok(());
            }
            wait_for_event(select_all(changes)).await;
        }
    }

    /// Returns the number of free permits. If `is_watching` is set, this also returns watches that
    /// end when the number may change.
    async fn count_free_permits(&self, is_watching: bool) -> Result<(u32, Vec<OneShot>)> {
        let zk = self.leases.zk.until_answered();
        let mut changes = Vec::new();
        let limit = match &self.limit {
            Limit::Fixed(limit) => *limit,
            stored => {
                type Decoder = fn(&[u8]) -> Option<u32>;
                let (path, decode): (_, Decoder) = match stored {
                    Limit::Shared(path) => (path, |data| {
                        i32::from_be_bytes(data.try_into().ok()?).try_into().ok()
                    }),
                    _ => (&self.path, |data| {
                        str::from_utf8(data).ok()?.trim().parse().ok()
                    }),
                };
                let node = if is_watching {
                    let (node, watch) = zk.get(path).watched().await?;
                    changes.push(watch);
                    node
                } else {
                    zk.get(path).await?
                };
                decode(&node.data).ok_or_else(|| Error::InvalidLimit(path.clone()))?
            }
        };
        let leases = zk.children(&*self.leases.directory);
        let (leases, watch) = if is_watching {
            leases.watched().optional().await?.unzip()
        } else {
            (leases.optional().await?, None)
        };
        changes.extend(watch);
        let names = leases.iter().flat_map(|leases| &leases.names);
        let taken = names.map(|name| u32::from(!is_reserved_name(name))).sum();
        Ok((limit.saturating_sub(taken), changes))
    }
}

/// The names of Curator's leases begin with this text. The sequence number follows.
const LEASE_PREFIX: &str = "lease-";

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
