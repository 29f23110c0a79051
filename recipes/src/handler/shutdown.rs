//! The graceful shutdown of a recipe's `run`.
//!
//! ```text
//!  signal ─► grace: handlers may finish ─► the others are dropped ─► 3 s to record the results
//! ```

use std::time::Duration;

use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;
use tracing::warn;

use crate::error::Result;

/// The default time for which running jobs may continue after a shutdown has begun.
pub(crate) const SHUTDOWN_GRACE_DEFAULT: Duration = Duration::from_secs(10);

/// How long a shutdown waits, after its grace period, for the servers to record the results.
/// It covers one write on a slow ensemble. After it, a finished job may run again.
pub(crate) const RECORD_TIMEOUT: Duration = Duration::from_secs(3);

/// The signal to stop, and the time that running handlers get after it.
#[derive(Debug, Clone)]
pub(crate) struct Shutdown {
    pub(crate) token: CancellationToken,
    pub(crate) grace: Duration,
    handlers: TaskTracker,
}

impl Shutdown {
    pub(crate) fn new(grace: Duration) -> Self {
        let handlers = TaskTracker::new();
        // A closed tracker still counts. Closing only lets a wait end when the count is zero.
        handlers.close();
        Self {
            token: CancellationToken::new(),
            grace,
            handlers,
        }
    }

    /// Runs the `work` of the recipe at `path`, and begins the shutdown when `signal` completes.
    /// The work can also begin it, by cancelling the token. The work should then record its results
    /// and return. Without a connection it cannot record them, so it is dropped at a deadline.
    pub(crate) async fn supervise(
        &self,
        path: &str,
        signal: impl Future,
        work: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let deadline = async {
            self.token.run_until_cancelled(signal).await;
            self.token.cancel();
            sleep(self.grace).await;
            // The caller may close the client next, which would release a blocked handler's guard.
            self.handlers.wait().await;
            sleep(RECORD_TIMEOUT).await;
        };
        tokio::select! {
            biased;
            () = deadline => {
                warn!(path, "stopping before the servers have confirmed the last writes");
                Ok(())
            }
            result = work => result,
        }
    }

    /// Registers a running handler. The deadline of the shutdown waits until the returned token is
    /// dropped.
    pub(super) fn track_handler(&self) -> TaskTrackerToken {
        self.handlers.token()
    }
}
