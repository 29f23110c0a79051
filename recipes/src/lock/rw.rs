//! A lock that either many readers or one writer can hold.
//!
//! Readers and writers wait in one [`LockQueue`], and the label in a znode's name shows its kind. A
//! writer waits for all earlier znodes, and a reader only for earlier writers. So a steady flow of
//! readers cannot starve a writer.
//!
//! A holder upgrades or downgrades by creating a second znode with the same sequence number. It
//! keeps its position, so no writer comes in between. An upgradable reader begins as a writer. So
//! there is never a second upgradable reader: two of them would deadlock, each waiting for the
//! other to stop reading.

use std::time::Duration;

use zk_client::AsHandle;

use crate::error::Result;
use crate::guard::guard;
use crate::guard::lock_metrics::record_lock_times;
use crate::layout::LockKind;
use crate::lock::lock_queue::{LockQueue, Participant};
use crate::lock::options::LockOptions;
use crate::support::attempts::{wait_or_try_once, while_connected};

/// A fair lock that either many readers or one writer can hold. Readers that arrive after a waiting
/// writer wait behind it. Fencing tokens grow from writer to writer. A reader [must not raise a
/// fence](crate::FencingToken#which-guards-can-fence).
///
/// The lock is not reentrant: a second call can wait for the first guard, also in the same task.
///
/// ```
/// # use zk_recipes::*;
/// # zk_testkit::run_example(async |zk, _| {
/// let lock = RwLock::new(&zk, "/locks/catalogue");
/// let reader = lock.read().await?;
/// reader.release().await?;
///
/// let writer = lock.write().await?;
/// let reader = writer.downgrade().await?; // no other writer comes in between
/// reader.release().await?;
///
/// let reader = lock.upgradable().await?; // readers can read beside this one
/// let writer = reader.upgrade().await?;
/// writer.release().await?;
/// # Ok(()) });
/// ```
///
/// [The guide](crate::guide::locks#let-many-read-while-one-writes) shows when to use it. It behaves
/// as a [`Mutex`](crate::Mutex) does after a lost connection or an expired session.
///
/// # Znodes
/// ```text
/// <path>/_c_<uuid>-__READ__<sequence>    a reader
/// <path>/_c_<uuid>-__WRIT__<sequence>    a writer
/// ```
///
/// # Cost
/// A free lock takes one round trip, and its release another one. A waiting client watches only the
/// last znode before its own that excludes it. So a release wakes one writer, or all readers that
/// the writer has kept waiting. A reader lists all writers. `zk-server` leaves the other readers
/// out of that list, while Apache's server returns them too. An upgrade lists all contenders.
///
/// # Compatibility
/// The lock is compatible with Curator's `InterProcessReadWriteLock`. With
/// [`Layout::Kazoo`](crate::Layout::Kazoo), it is compatible with kazoo's `ReadLock` and
/// `WriteLock` instead.
#[derive(Debug, Clone)]
pub struct RwLock(LockQueue);

impl RwLock {
    /// Returns the lock of a directory. This sends no request.
    #[must_use]
    pub fn new(zk: &impl AsHandle, path: impl Into<String>) -> Self {
        Self::with_options(zk, path, LockOptions::default())
    }

    /// Like [`new`](Self::new), with options.
    #[must_use]
    pub fn with_options(zk: &impl AsHandle, path: impl Into<String>, options: LockOptions) -> Self {
        Self(LockQueue::of_lock(zk.as_handle(), path, options))
    }

    /// Waits until no writer holds the lock or waits before this client.
    ///
    /// # Errors
    /// As [`Mutex::lock`](crate::Mutex::lock).
    ///
    /// # Cancel safety
    /// As [`Mutex::lock`](crate::Mutex::lock).
    pub async fn read(&self) -> Result<ReadGuard> {
        record_lock_times("read", self.0.acquire(LockKind::Read))
            .await
            .map(ReadGuard)
    }

    /// Takes the lock for reading if no writer holds it or waits for it. Otherwise returns `None`.
    ///
    /// # Errors
    /// [`Error::NotConnected`](crate::Error::NotConnected) without a connection. Otherwise as
    /// [`Mutex::lock`](crate::Mutex::lock).
    ///
    /// # Cancel safety
    /// As [`Mutex::lock`](crate::Mutex::lock).
    pub async fn try_read(&self) -> Result<Option<ReadGuard>> {
        let acquired = self.0.try_acquire(LockKind::Read).await?;
        Ok(acquired.map(|acquired| ReadGuard(acquired.start_hold_timer("read"))))
    }

    /// Waits to read, but at most for `timeout`. Returns `None` if that time has passed.
    /// With a timeout of zero, this tries once.
    ///
    /// # Errors
    /// [`Error::NotConnected`](crate::Error::NotConnected) if the time passes and the client has no
    /// connection. Otherwise as [`Mutex::lock`](crate::Mutex::lock).
    ///
    /// # Cancel safety
    /// As [`Mutex::lock`](crate::Mutex::lock).
    pub async fn read_timeout(&self, timeout: Duration) -> Result<Option<ReadGuard>> {
        wait_or_try_once(&self.0.zk, timeout, self.read(), self.try_read()).await
    }

    /// Waits until this client is the only one that holds the lock.
    ///
    /// # Errors
    /// As [`Mutex::lock`](crate::Mutex::lock).
    ///
    /// # Cancel safety
    /// As [`Mutex::lock`](crate::Mutex::lock).
    pub async fn write(&self) -> Result<WriteGuard> {
        let acquired = record_lock_times("write", self.0.acquire(LockKind::Write)).await?;
        Ok(WriteGuard(acquired, self.0.clone()))
    }

    /// Takes the lock for writing if it is free. Otherwise returns `None`.
    ///
    /// # Errors
    /// [`Error::NotConnected`](crate::Error::NotConnected) without a connection. Otherwise as
    /// [`Mutex::lock`](crate::Mutex::lock).
    ///
    /// # Cancel safety
    /// As [`Mutex::lock`](crate::Mutex::lock).
    pub async fn try_write(&self) -> Result<Option<WriteGuard>> {
        let acquired = self.0.try_acquire(LockKind::Write).await?;
        Ok(acquired.map(|acquired| WriteGuard(acquired.start_hold_timer("write"), self.0.clone())))
    }

    /// Waits to write, but at most for `timeout`. Returns `None` if that time has passed.
    /// With a timeout of zero, this tries once.
    ///
    /// # Errors
    /// [`Error::NotConnected`](crate::Error::NotConnected) if the time passes and the client has no
    /// connection. Otherwise as [`Mutex::lock`](crate::Mutex::lock).
    ///
    /// # Cancel safety
    /// As [`Mutex::lock`](crate::Mutex::lock).
    pub async fn write_timeout(&self, timeout: Duration) -> Result<Option<WriteGuard>> {
        wait_or_try_once(&self.0.zk, timeout, self.write(), self.try_write()).await
    }

    /// Takes the lock for reading, with the right to write later. Other clients can read at the
    /// same time, but only one client can have this right. The client waits like a writer until all
    /// earlier readers have released the lock.
    ///
    /// # Errors
    /// As [`Mutex::lock`](crate::Mutex::lock).
    ///
    /// # Cancel safety
    /// As [`Mutex::lock`](crate::Mutex::lock).
    pub async fn upgradable(&self) -> Result<UpgradableGuard> {
        loop {
            let writer = self.write().await?;
            match writer.into_upgradable().await {
                Err(crate::Error::Lost(_)) => {}
                acquired => return acquired,
            }
        }
    }

    /// Like [`upgradable`](Self::upgradable) if the lock is free. Otherwise returns `None`.
    ///
    /// # Errors
    /// [`Error::NotConnected`](crate::Error::NotConnected) without a connection. Otherwise as
    /// [`Mutex::lock`](crate::Mutex::lock).
    ///
    /// # Cancel safety
    /// As [`Mutex::lock`](crate::Mutex::lock).
    pub async fn try_upgradable(&self) -> Result<Option<UpgradableGuard>> {
        let Some(writer) = self.try_write().await? else {
            return Ok(None);
        };
        let reader = while_connected(&self.0.zk, writer.into_upgradable()).await?;
        Ok(Some(reader))
    }

    /// Like [`upgradable`](Self::upgradable), but waits at most for `timeout`. Returns `None` if
    /// that time has passed.
    /// With a timeout of zero, this tries once.
    ///
    /// # Errors
    /// [`Error::NotConnected`](crate::Error::NotConnected) if the time passes and the client has no
    /// connection. Otherwise as [`Mutex::lock`](crate::Mutex::lock).
    ///
    /// # Cancel safety
    /// As [`Mutex::lock`](crate::Mutex::lock).
    pub async fn upgradable_timeout(&self, timeout: Duration) -> Result<Option<UpgradableGuard>> {
        wait_or_try_once(
            &self.0.zk,
            timeout,
            self.upgradable(),
            self.try_upgradable(),
        )
        .await
    }

    /// Returns the holders and all waiting clients, in order. This reads the znode of each client.
    ///
    /// # Errors
    /// As [`Mutex::lock`](crate::Mutex::lock).
    pub async fn participants(&self) -> Result<Vec<Participant>> {
        self.0.participants().await
    }

    /// Requests that all holders release the lock. See [`Mutex::revoke`](crate::Mutex::revoke).
    ///
    /// # Errors
    /// As [`Mutex::lock`](crate::Mutex::lock).
    pub async fn revoke(&self) -> Result<()> {
        self.0.revoke().await
    }
}

guard! {
    /// An [`RwLock`] held for reading.
    ///
    /// ```
    /// # use zk_recipes::{lock::*, *};
    /// # zk_testkit::run_example(async |zk, _| {
    /// let lock = RwLock::new(&zk, "/locks/catalogue");
    /// let reader: ReadGuard = lock.read().await?;
    /// reader.release().await?;
    /// # Ok(()) });
    /// ```
    ReadGuard()
}

guard! {
    /// An [`RwLock`] held for writing.
    ///
    /// ```
    /// # use zk_recipes::{lock::*, *};
    /// # zk_testkit::run_example(async |zk, _| {
    /// let lock = RwLock::new(&zk, "/locks/catalogue");
    /// let writer: WriteGuard = lock.write().await?;
    /// writer.fence(zk.txn()).create("/catalogue", "2").await?;
    /// # Ok(()) });
    /// ```
    WriteGuard(LockQueue)
}

guard! {
    /// An [`RwLock`] held for reading, with the right to write later.
    ///
    /// ```
    /// # use zk_recipes::{lock::*, *};
    /// # zk_testkit::run_example(async |zk, _| {
    /// let reader: UpgradableGuard = RwLock::new(&zk, "/locks/catalogue").upgradable().await?;
    /// if zk.exists("/catalogue").await?.is_none() {
    ///     reader.upgrade().await?.run(async { /* write */ }).await?;
    /// }
    /// # Ok(()) });
    /// ```
    UpgradableGuard(LockQueue)
}

impl WriteGuard {
    /// Continues as a reader. Other readers can get the lock, but no writer gets it in between. The
    /// token stays the same.
    ///
    /// # Errors
    /// [`Error::Lost`](crate::Error::Lost) if another client has deleted the writer's znode.
    /// [`Error::Client`](crate::Error::Client) if the session has ended, or if a server refuses a
    /// request permanently. The lock is then released.
    ///
    /// # Cancel safety
    /// If you drop the future, the lock is released.
    pub async fn downgrade(self) -> Result<ReadGuard> {
        self.into_upgradable().await.map(|guard| ReadGuard(guard.0))
    }

    /// Replaces the writer's znode with a reader's znode at the same position in the queue.
    async fn into_upgradable(self) -> Result<UpgradableGuard> {
        let Self(writer, lock_queue) = self;
        let reader = lock_queue
            .create_at_same_position(&writer, LockKind::Read)
            .await?;
        let reader = reader.map(|reader| reader.start_hold_timer("read"));
        // Near the overflow of the sequence numbers, no znode can be created at the same position.
        // The writer's znode then stays. It excludes all other clients, which is also safe.
        Ok(UpgradableGuard(reader.unwrap_or(writer), lock_queue))
    }
}

impl UpgradableGuard {
    /// Waits until the other readers have released the lock. Later readers wait behind this client,
    /// and no other writer gets the lock in between. The token stays the same.
    ///
    /// # Errors
    /// [`Error::Lost`](crate::Error::Lost) if the client loses the lock while it waits.
    /// [`Error::Client`](crate::Error::Client) if a server refuses a request permanently. The lock
    /// is then released.
    ///
    /// # Cancel safety
    /// If you drop the future, the lock is released.
    pub async fn upgrade(self) -> Result<WriteGuard> {
        let Self(reader, lock_queue) = self;
        let writer = reader
            .term()
            .try_run(lock_queue.upgrade_reader(&reader))
            .await?;
        let held_nodes = match writer {
            Some(writer) => writer.merge(reader),
            None => reader,
        };
        Ok(WriteGuard(held_nodes.start_hold_timer("write"), lock_queue))
    }

    /// Gives up the right to write and continues as a reader.
    pub fn downgrade(self) -> ReadGuard {
        ReadGuard(self.0)
    }
}
