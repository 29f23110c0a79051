//! Leader election in which the leader does some work and then gives up the leadership.
//!
//! The candidates wait in a [`LockQueue`]. After its work, the leader deletes its znode and joins
//! the queue at its end, so the leadership rotates. The znodes have the label of a mutex, because
//! Curator's selector is a mutex.

use std::time::Duration;

use zk_client::AsHandle;

use super::LeaderGuard;
use super::candidate::Candidate;
use crate::error::Result;
use crate::job::{JobError, Shutdown};
use crate::layout::LockKind;
use crate::lock::lock_queue::{LockQueue, Participant};
use crate::lock::options::LockOptions;
use crate::resource::Resource;
use crate::support::stale_reads::is_stale_method;

/// Runs some work each time this client becomes the leader.
///
/// It is compatible with Curator's `LeaderSelector` and `InterProcessMutex`. With
/// [`Layout::Kazoo`](crate::Layout::Kazoo), it is compatible with kazoo's `Election`
/// instead.
///
/// ```
/// # use zk_recipes::*;
/// # zk_testkit::run_example(async |zk, _| {
/// # let shutdown = async {};
/// let selector = LeaderSelector::new(&zk, "/election", "host-1");
/// let selector = selector.with_pause(std::time::Duration::from_secs(60));
/// selector.run(shutdown, async |leader| {
///     println!("leading with token {}", leader.token());
///     Ok(()) // The other candidates lead before this one leads again.
/// }).await?;
/// # Ok(()) });
/// ```
#[derive(Debug, Clone)]
pub struct LeaderSelector {
    lock_queue: LockQueue,
    pause: Duration,
    shutdown_grace: Duration,
}

impl LeaderSelector {
    /// Returns a candidate with an id. This sends no request. If the path is invalid,
    /// [`run`](Self::run) returns an error.
    #[must_use]
    pub fn new(zk: &impl AsHandle, path: impl Into<String>, id: impl Into<String>) -> Self {
        Self::with_options(zk, path, id, LockOptions::default())
    }

    /// Like [`new`](Self::new), with options. The id replaces [`LockOptions::data`].
    #[must_use]
    pub fn with_options(
        zk: &impl AsHandle,
        path: impl Into<String>,
        id: impl Into<String>,
        options: LockOptions,
    ) -> Self {
        Self {
            lock_queue: LockQueue::new(zk.as_handle(), path, options.data(id))
                .for_resource(Resource::Leadership),
            pause: Duration::ZERO,
            shutdown_grace: Duration::ZERO,
        }
    }

    /// Sets a pause between two terms of this client. During the pause, the client is not a
    /// candidate.
    #[must_use]
    pub const fn with_pause(mut self, pause: Duration) -> Self {
        self.pause = pause;
        self
    }

    /// Sets how long the handler of [`run`](Self::run) may continue after a shutdown has begun. It
    /// leads meanwhile. Default: zero, so the next candidate leads at once.
    #[must_use]
    pub const fn with_shutdown_grace(mut self, grace: Duration) -> Self {
        self.shutdown_grace = grace;
        self
    }

    /// Takes part in the election until the future `shutdown` completes, and runs `handler` each
    /// time that this candidate leads. See [`LeaderLatch::run`](crate::LeaderLatch::run).
    ///
    /// # Errors
    /// As [`LeaderLatch::run`](crate::LeaderLatch::run).
    ///
    /// # Cancel safety
    /// Dropping the future drops the handler without a grace, and then gives up the leadership.
    pub async fn run<F>(
        &self,
        shutdown: impl Future,
        handler: impl FnMut(LeaderGuard) -> F,
    ) -> Result<()>
    where
        F: Future<Output = Result<(), JobError>> + Send + 'static,
    {
        let candidate = Candidate {
            lock_queue: &self.lock_queue,
            kind: LockKind::Lock,
            pause: self.pause,
            shutdown: Shutdown::new(self.shutdown_grace),
        };
        candidate.run(shutdown, handler).await
    }

    /// Returns all candidates in order. The first one leads. This reads the znode of each
    /// candidate.
    ///
    /// # Errors
    /// As [`Mutex::lock`](crate::Mutex::lock).
    pub async fn participants(&self) -> Result<Vec<Participant>> {
        self.lock_queue.participants().await
    }

    is_stale_method!(lock_queue.zk);
}
