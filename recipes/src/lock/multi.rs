//! Takes several locks together, or none of them.
//!
//! The client takes one lock after the other, in the order of their paths. All clients use this
//! order, so no two of them wait for each other. If the client loses a lock while it waits for a
//! later one, it releases all locks and begins again. Taking only the lost lock again would break
//! the order.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::try_join_all;
use zk_client::AsHandle;

use crate::error::Result;
use crate::fencing_token::FencingToken;
use crate::guard::guard;
use crate::guard::held_nodes::HeldNodes;
use crate::guard::lock_metrics::record_lock_times;
use crate::layout::LockKind;
use crate::lock::lock_queue::{LockQueue, Participant};
use crate::lock::options::LockOptions;
use crate::support::arguments::invalid_argument;
use crate::support::attempts::{wait_or_try_once, while_connected};

/// Several [`Mutex`](crate::Mutex)es that a client holds together. The client takes them in the
/// order of their paths. So clients that need some of the same locks cannot deadlock.
///
/// ```
/// # use zk_recipes::*;
/// # zk_testkit::run_example(async |zk, _| {
/// let guard = MultiLock::new(&zk, ["/accounts/7", "/accounts/3"]).lock().await?;
/// guard.run(async { /* move money from one account to the other */ }).await?;
/// guard.release().await?;
/// # Ok(()) });
/// ```
///
/// [The guide](crate::guide::locks#lock-several-things-at-once) shows when to use it.
///
/// # Guarantees
/// A call returns with all of the locks or with none, and the guard reports a loss as soon as one
/// of them is lost. Each lock is an ordinary [`Mutex`](crate::Mutex), with the same znodes, cost
/// and compatibility. Each has [its own fencing token](MultiLockGuard::token_of).
#[derive(Debug, Clone)]
pub struct MultiLock(Vec<LockQueue>);

impl MultiLock {
    /// Returns the locks of several directories. This sends no request.
    #[must_use]
    pub fn new<P: Into<String>>(zk: &impl AsHandle, paths: impl IntoIterator<Item = P>) -> Self {
        Self::with_options(zk, paths, LockOptions::default())
    }

    /// Like [`new`](Self::new), with options.
    #[must_use]
    pub fn with_options<P: Into<String>>(
        zk: &impl AsHandle,
        paths: impl IntoIterator<Item = P>,
        options: LockOptions,
    ) -> Self {
        let paths: BTreeSet<String> = paths.into_iter().map(P::into).collect();
        let lock_queues = paths
            .into_iter()
            .map(move |path| LockQueue::of_lock(zk.as_handle(), path, options.clone()));
        Self(lock_queues.collect())
    }

    /// Waits for all locks. If the client loses one of them meanwhile, it starts again.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`](crate::Error::InvalidArgument) if there are no locks. Otherwise
    /// as [`Mutex::lock`](crate::Mutex::lock).
    ///
    /// # Cancel safety
    /// As [`Mutex::lock`](crate::Mutex::lock).
    pub async fn lock(&self) -> Result<MultiLockGuard> {
        let (first, others) = self.split_first()?;
        let acquiring = async {
            loop {
                let held = first.acquire(LockKind::Lock).await?;
                let all = acquire_remaining(held, others).await?;
                if let Some(held) = all {
                    return Ok(held);
                }
            }
        };
        record_lock_times("multi", acquiring)
            .await
            .map(MultiLockGuard)
    }

    /// Takes all locks if they are free and no client waits for them. Otherwise returns `None`.
    ///
    /// # Errors
    /// [`Error::NotConnected`](crate::Error::NotConnected) without a connection. Otherwise as
    /// [`lock`](Self::lock).
    ///
    /// # Cancel safety
    /// As [`lock`](Self::lock).
    pub async fn try_lock(&self) -> Result<Option<MultiLockGuard>> {
        let (first, others) = self.split_first()?;
        let Some(mut held) = first.try_acquire(LockKind::Lock).await? else {
            return Ok(None);
        };
        for lock_queue in others {
            match lock_queue.try_acquire(LockKind::Lock).await? {
                Some(next) if held.term().is_held() => held = held.merge(next),
                _ => {
                    while_connected(&first.zk, held.release()).await?;
                    return Ok(None);
                }
            }
        }
        Ok(Some(MultiLockGuard(held.start_hold_timer("multi"))))
    }

    /// Returns the first lock and the others. Fails if there are no locks.
    fn split_first(&self) -> Result<(&LockQueue, &[LockQueue])> {
        self.0
            .split_first()
            .ok_or_else(|| invalid_argument("paths", &self.0, "at least one path"))
    }

    /// Waits for all locks, but at most for `timeout`. Returns `None` if that time has passed.
    /// With a timeout of zero, this tries once.
    ///
    /// # Errors
    /// [`Error::NotConnected`](crate::Error::NotConnected) if the time passes and the client has no
    /// connection. Otherwise as [`lock`](Self::lock).
    ///
    /// # Cancel safety
    /// As [`lock`](Self::lock).
    pub async fn lock_timeout(&self, timeout: Duration) -> Result<Option<MultiLockGuard>> {
        let (first, _) = self.split_first()?;
        wait_or_try_once(&first.zk, timeout, self.lock(), self.try_lock()).await
    }

    /// Returns the holder and the waiting clients of each lock, in the order of the paths.
    ///
    /// # Errors
    /// As [`Mutex::lock`](crate::Mutex::lock).
    pub async fn participants(&self) -> Result<Vec<Participant>> {
        let locks = try_join_all(self.0.iter().map(LockQueue::participants)).await?;
        Ok(locks.concat())
    }

    /// Requests that the holders release the locks. See [`Mutex::revoke`](crate::Mutex::revoke).
    ///
    /// # Errors
    /// As [`Mutex::lock`](crate::Mutex::lock).
    pub async fn revoke(&self) -> Result<()> {
        try_join_all(self.0.iter().map(LockQueue::revoke)).await?;
        Ok(())
    }
}

/// Takes the other locks. Returns `None` if the client loses one of the locks before it holds all
/// of them.
async fn acquire_remaining(mut held: HeldNodes, others: &[LockQueue]) -> Result<Option<HeldNodes>> {
    for lock_queue in others {
        let Ok(next) = held.term().run(lock_queue.acquire(LockKind::Lock)).await else {
            return Ok(None);
        };
        held = held.merge(next?);
    }
    Ok(Some(held))
}

guard! {
    /// A held [`MultiLock`]. Its [`Term`](crate::Term) ends when the client loses one of the locks.
    ///
    /// ```
    /// # use zk_recipes::{lock::*, *};
    /// # zk_testkit::run_example(async |zk, _| {
    /// let guard: MultiLockGuard = MultiLock::new(&zk, ["/locks/a", "/locks/b"]).lock().await?;
    /// guard.release().await?;
    /// # Ok(()) });
    /// ```
    MultiLockGuard()
}

impl MultiLockGuard {
    /// The fencing token of the lock at `path`. `None` if the guard does not hold that lock.
    ///
    /// Each lock has its own token. A common token could be higher than the token of the next
    /// holder of one lock. The token of the guard's [`Term`](crate::Term) is valid only for the
    /// path that sorts last.
    #[must_use]
    pub fn token_of(&self, path: &str) -> Option<FencingToken> {
        self.token_in_directory(path)
    }
}
