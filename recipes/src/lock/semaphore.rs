//! A semaphore: a limited number of permits.
//!
//! Each taken permit is an ephemeral znode, which Curator calls a lease. Counting the leases and
//! adding one are two requests, so two clients could both take the last permit. A client therefore
//! first gets a lock, the queue lock. Its holder waits until enough permits are free, and exchanges
//! the lock for leases in one transaction. The lock also makes the semaphore fair, and only its
//! holder watches the leases.
//!
//! `try_acquire` must not wait for the queue lock. It joins the queue, and takes a permit only if
//! one remains for each earlier client.

use std::time::Duration;

use futures::future::{select_all, try_join_all};
use serde::{Deserialize, Serialize};
use tracing::Instrument;
use zk_client::layout::MANY_PERMITS_PREFIX;
use zk_client::ops::AclRule;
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
    /// The clients that wait for permits.
    queue: LockQueue,
    /// The taken permits. Their order has no meaning.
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
        let zk = &zk.for_recipe(&path, AclRule::Directory);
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
                let taken = self.take_permits(queue_lock, count, leases).await?;
                if let Some(taken) = taken {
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
                let own_node = self.queue.enqueue(LockKind::Lock).await?.into_node();
                if !self.has_spare_permit(&own_node).await? {
                    delete_owned_node(own_node).await?;
                    return Ok(None);
                }
                let taken = self.exchange_lock_for_permits(own_node, 1).await?;
                if let Some(taken) = taken {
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

    /// Whether a permit remains after each client before `own_node` has taken one. This client can
    /// then take it without the queue lock.
    async fn has_spare_permit(&self, own_node: &OwnedNode) -> Result<bool> {
        let zk = own_node.session();
        let directory = &self.queue.directory;
        let mut counted_waiters = usize::MAX;
        loop {
            let names = list_children(zk, directory).await?;
            let queue = sort_contenders(zk, directory, &names).await?;
            let names = queue.contenders().iter().map(|waiter| waiter.name());
            let earlier: Vec<_> = names
                .take_while(|name| *name != own_node.created().name())
                .collect();
            let needs_many = earlier
                .iter()
                .any(|name| name.contains(MANY_PERMITS_PREFIX));
            if needs_many || earlier.len() >= counted_waiters {
                return Ok(false);
            }

            let free = self.count_free_permits(None).await?;
            if free as usize > earlier.len() {
                return Ok(true);
            }
            // A waiter that has taken its permit between the two lists was counted twice.
            counted_waiters = earlier.len();
        }
    }

    /// Waits for free permits and takes them. Returns `None` if this client loses the queue lock
    /// meanwhile. `leases` is a number of taken permits that the client saw while it held that
    /// lock. Other clients have since taken only permits that this client does not need.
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

    /// Exchanges the queue lock for permits. One transaction releases the lock and creates the last
    /// permit. So the next client waits for only one write, and a lost lock gives no permits.
    async fn exchange_lock_for_permits(
        &self,
        queue_lock: OwnedNode,
        count: u32,
    ) -> Result<Option<HeldNodes>> {
        let zk = queue_lock.session().until_answered();
        // The session must still be valid when the term of the permits begins.
        let _lease = queue_lock.session().lease();

        let create = || {
            self.leases
                .prepare_create(&zk, LEASE_PREFIX)
                .sequential()
                .owned()
        };
        let others = try_join_all((1..count).map(|_| create().into_future())).await?;
        let release = zk.txn().release(&queue_lock);
        let last = create_if_held(&zk, release, create()).await?;
        let Some(last) = last else {
            return Ok(None);
        };

        let mut permits = self.leases.hold(last);
        for node in others {
            permits = permits.merge(self.leases.hold(node));
        }
        Ok(permits.term().is_held().then_some(permits))
    }

    /// Waits until `count` permits are free.
    async fn wait_for_free_permits(&self, count: u32) -> Result<()> {
        // The first count sets no watch, because the permits are usually free.
        if self.count_free_permits(None).await? >= count {
            return Ok(());
        }
        loop {
            let mut watches = Vec::new();
            let free = self.count_free_permits(Some(&mut watches)).await?;
            if free >= count {
                return Ok(());
            }
            wait_for_event(select_all(watches)).await;
        }
    }

    /// Returns the number of free permits. Adds watches that end when the number may change to
    /// `watches`, if the caller passes them.
    async fn count_free_permits(&self, mut watches: Option<&mut Vec<OneShot>>) -> Result<u32> {
        let limit = self.read_limit(watches.as_deref_mut()).await?;

        let list = self
            .leases
            .zk
            .until_answered()
            .children(&*self.leases.directory);
        let leases = match watches {
            Some(watches) => {
                let (leases, watch) = list.watched().optional().await?.unzip();
                watches.extend(watch);
                leases
            }
            None => list.optional().await?,
        };

        let names = leases.iter().flat_map(|leases| &leases.names);
        let taken = names.filter(|name| !is_reserved_name(name)).count();
        Ok(limit.saturating_sub(u32::try_from(taken).unwrap_or(u32::MAX)))
    }

    /// Returns the number of all permits. Adds a watch of its znode to `watches`, if both exist.
    async fn read_limit(&self, watches: Option<&mut Vec<OneShot>>) -> Result<u32> {
        let path = match &self.limit {
            Limit::Fixed(limit) => return Ok(*limit),
            Limit::Stored => &self.path,
            Limit::Shared(path) => path,
        };

        let read = self.leases.zk.until_answered().get(path);
        let node = match watches {
            Some(watches) => {
                let (node, watch) = read.watched().await?;
                watches.push(watch);
                node
            }
            None => read.await?,
        };

        let limit = if self.limit == Limit::Stored {
            parse_text_limit(&node.data)
        } else {
            parse_binary_limit(&node.data)
        };
        limit.ok_or_else(|| Error::InvalidLimit(path.clone()))
    }
}

fn parse_text_limit(data: &[u8]) -> Option<u32> {
    let text = str::from_utf8(data).ok()?;
    text.trim().parse().ok()
}

fn parse_binary_limit(data: &[u8]) -> Option<u32> {
    let bytes = data.try_into().ok()?;
    u32::try_from(i32::from_be_bytes(bytes)).ok()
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
