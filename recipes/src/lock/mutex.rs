//! A lock that only one client can hold at a time.
//!
//! Each client creates an ephemeral sequential znode, and the lowest number holds the lock. The
//! numbers make the lock fair. The servers delete the znode of a client that fails, so the lock
//! cannot stay taken. Each waiting client watches only its predecessor, so a release wakes one
//! client. [`LockQueue`] has the algorithm.

use std::time::Duration;

use zk_client::AsHandle;

use crate::error::Result;
use crate::guard::guard;
use crate::guard::lock_metrics::record_lock_times;
use crate::layout::LockKind;
use crate::lock::lock_queue::{LockQueue, Participant};
use crate::lock::options::LockOptions;
use crate::support::attempts::wait_or_try_once;

/// A fair lock. Each client creates an ephemeral sequential znode in a directory. The oldest znode
/// holds the lock, and every other client watches the znode before its own.
///
/// The lock is not reentrant: a second `lock()` waits for the first guard, also in the same task.
/// After a wait of a minute, the client logs a warning with the holder.
///
/// ```
/// # use zk_recipes::*;
/// # zk_testkit::run_example(async |zk, _| {
/// let guard = Mutex::new(&zk, "/locks/report").lock().await?;
/// guard.run(async { /* work that stops when the lock is lost */ }).await?;
/// guard.commit(zk.txn().create("/report", "done")).await?;
/// guard.release().await?;
/// # Ok(()) });
/// ```
///
/// [The guide](crate::guide::locks) shows how to use locks.
///
/// # Guarantees
/// The lock has one holder at a time, and clients get it in the order of their requests.
/// [`Term`](crate::Term) says exactly when a holder has lost it.
///
/// # Failures
/// If the connection is lost, the holder keeps the lock until
/// [`valid_until`](crate::Term::valid_until), and waiting clients keep their positions. If the
/// session expires or somebody deletes the client's znode, a holder has lost the lock, and a
/// waiting client queues again at the end.
///
/// A wait survives an expired session only if you have created the lock with a
/// [`Client`](zk_client::Client). With a [`SessionRef`](zk_client::SessionRef), it fails when that
/// session ends.
///
/// # Znodes
/// ```text
/// <path>/_c_<uuid>-lock-<sequence>    ephemeral; one for each holder or waiting client
/// ```
///
/// The client creates a missing `<path>` as a container, which the servers delete once it is empty.
/// The servers would delete its data with it, so its ACL lacks WRITE. Its missing parents are
/// persistent. [`LockOptions::parents`] changes that.
///
/// # Cost
/// Taking a free lock is one write and one round trip, and so is its release. A release wakes only
/// the next client.
///
/// # One lock for each key
/// The lock of a new key costs two more writes: the client creates the directory, and the
/// ensemble's leader deletes it later. As long as the keys below one parent keep being new, the
/// client creates the directory and its own znode in one round trip. Put the key at the end of the
/// path, because the directories above the lock stay.
///
/// `zk-server` deletes empty directories as fast as they appear. Apache's server deletes at most
/// 10,000 per minute, so more new keys than that fill its tree. There, raise the system property
/// `znode.container.maxPerMinute` and lower `znode.container.checkIntervalMs`, or hash the keys to
/// a fixed number of locks.
///
/// A call that is cancelled on a new key can leave an empty directory for ever, because the servers
/// delete only containers that have had a child. To delete such directories too, set the system
/// property `znode.container.maxNeverUsedIntervalMs` on all servers, for example to an hour. It is
/// off by default, as in Apache's server, because it affects all applications: one that has created
/// a container in advance, perhaps with an ACL, would lose that container.
///
/// # Compatibility
/// The lock is compatible with Curator's `InterProcessMutex`, `LeaderSelector` and read-write
/// locks, with the locks of go-zookeeper, and with ZooKeeper's `WriteLock`. With
/// [`Layout::Kazoo`](crate::Layout::Kazoo), it is compatible with kazoo's `Lock` and `Election`
/// instead.
#[derive(Debug, Clone)]
pub struct Mutex(LockQueue);

impl Mutex {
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

    /// Waits for the lock. A free lock takes one round trip.
    ///
    /// # Errors
    /// [`Error::Client`](crate::Error::Client) if the client or its session has ended, or if a
    /// server refuses a request permanently. The wait continues after a lost connection and after
    /// an expired session of a client. It also continues if another client deletes the directory or
    /// this client's znode.
    ///
    /// [`Error::OtherRecipe`](crate::Error::OtherRecipe) if a client holds the same path as a
    /// semaphore, a time lease or a scheduled job.
    /// [`Error::ForeignZnode`](crate::Error::ForeignZnode) if the client would wait for a
    /// persistent znode with the name of a contender.
    /// [`Error::InvalidArgument`](crate::Error::InvalidArgument) if a parent of the path has such a
    /// name.
    ///
    /// # Cancel safety
    /// If you drop the future, the client leaves the queue and deletes its znode.
    pub async fn lock(&self) -> Result<MutexGuard> {
        record_lock_times("mutex", self.0.acquire(LockKind::Lock))
            .await
            .map(MutexGuard)
    }

    /// Takes the lock if it is free and no client waits for it. Otherwise returns `None`.
    ///
    /// # Errors
    /// [`Error::NotConnected`](crate::Error::NotConnected) without a connection. Otherwise as
    /// [`lock`](Self::lock).
    ///
    /// # Cancel safety
    /// As [`lock`](Self::lock).
    pub async fn try_lock(&self) -> Result<Option<MutexGuard>> {
        let acquired = self.0.try_acquire(LockKind::Lock).await?;
        Ok(acquired.map(|acquired| MutexGuard(acquired.start_hold_timer("mutex"))))
    }

    /// Waits for the lock, but at most for `timeout`. Returns `None` if that time has passed.
    ///
    /// If the server has become silent, the client needs up to two thirds of the session timeout to
    /// notice. Until then it counts as connected, so this returns `None` and not an error. The same
    /// holds for the `*_timeout` functions of all other recipes.
    /// With a timeout of zero, this tries once.
    ///
    /// # Errors
    /// [`Error::NotConnected`](crate::Error::NotConnected) if the time passes and the client has no
    /// connection. Otherwise as [`lock`](Self::lock).
    ///
    /// # Cancel safety
    /// As [`lock`](Self::lock).
    pub async fn lock_timeout(&self, timeout: Duration) -> Result<Option<MutexGuard>> {
        wait_or_try_once(&self.0.zk, timeout, self.lock(), self.try_lock()).await
    }

    /// Returns the holder and all waiting clients, in order. This reads the znode of each client.
    ///
    /// # Errors
    /// As [`lock`](Self::lock).
    pub async fn participants(&self) -> Result<Vec<Participant>> {
        self.0.participants().await
    }

    /// Requests that the holder releases the lock. The holder notices this if it waits for
    /// [`Term::revoked`](crate::Term::revoked), or if it is a revocable `InterProcessMutex` of
    /// Curator.
    ///
    /// At the path of an election, this is a [handover](crate::LeaderView::hand_over) to the next
    /// candidate, with a timeout of 10 s.
    ///
    /// # Errors
    /// As [`lock`](Self::lock), or as that handover.
    pub async fn revoke(&self) -> Result<()> {
        self.0.revoke().await
    }
}

guard! {
    /// A held [`Mutex`]. Its [`Term`](crate::Term) contains the fencing token and reports a loss.
    ///
    /// ```
    /// # use zk_recipes::{lock::*, *};
    /// # zk_testkit::run_example(async |zk, _| {
    /// let mutex = Mutex::new(&zk, "/locks/report");
    /// let guard: MutexGuard = mutex.lock().await?;
    /// println!("token {}", guard.token());
    /// guard.release().await?;
    /// # Ok(()) });
    /// ```
    MutexGuard()
}
