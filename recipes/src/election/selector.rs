//! Leader election in which the leader does some work and then gives up the leadership.
//!
//! The candidates wait in a [`LockQueue`]. After its work, the leader deletes its znode and joins
//! the queue at its end, so the leadership rotates. The znodes have the label of a mutex, because
//! Curator's selector is a mutex.

use std::ops::ControlFlow;
use std::time::Duration;

use zk_client::AsHandle;

use crate::error::Result;
use crate::guard::lock_metrics::record_lock_times;
use crate::guard::term::Term;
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
/// use std::ops::ControlFlow;
/// let selector = LeaderSelector::new(&zk, "/election", "host-1");
/// selector.run(async |term| {
///     println!("leading with token {}", term.token());
///     ControlFlow::Break(()) // or Continue, to lead again after the others
/// }).await?;
/// # Ok(()) });
/// ```
#[derive(Debug, Clone)]
pub struct LeaderSelector {
    lock_queue: LockQueue,
    pause: Duration,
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
        }
    }

    /// Sets a pause between two terms of this client. During the pause, the client is not a
    /// candidate.
    #[must_use]
    pub const fn with_pause(mut self, pause: Duration) -> Self {
        self.pause = pause;
        self
    }

    /// Waits until this client is the leader, then calls `lead`. This repeats until `lead` returns
    /// [`ControlFlow::Break`]. If the leadership is lost, the work is dropped at its current await,
    /// and this client becomes a candidate again.
    ///
    /// # Errors
    /// As [`Mutex::lock`](crate::Mutex::lock).
    ///
    /// # Cancel safety
    /// If you drop the future, the work is also dropped, and the client gives up the leadership.
    pub async fn run<T, F: Future<Output = ControlFlow<T>>>(
        &self,
        mut lead: impl FnMut(Term) -> F,
    ) -> Result<T> {
        loop {
            let leading =
                record_lock_times("leader", self.lock_queue.acquire(LockKind::Lock)).await?;
            let term = leading.term();
            let led = term.run(lead(term.observe())).await;
            leading.release().await?;
            if let Ok(ControlFlow::Break(result)) = led {
                return Ok(result);
            }
            tokio::time::sleep(self.pause).await;
        }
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
