//! The tasks that a client finishes before it ends, because their data would otherwise be lost.

use std::time::Duration;

use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// These tasks need further requests, so the session begins to close only after them.
#[derive(Debug, Clone, Default)]
pub(crate) struct FinalTasks {
    pub(crate) tracker: TaskTracker,
    /// Cancelled before the client checks the tracker. So the client waits for each tracked task
    /// that has found the token not cancelled.
    pub(crate) closing: CancellationToken,
}

impl FinalTasks {
    /// Signals the end to the tasks, and waits at most `limit` for them.
    pub(super) async fn finish(self, limit: Duration) {
        self.closing.cancel();
        self.tracker.close();
        // A task that is late ends with the client.
        let _timed_out = tokio::time::timeout(limit, self.tracker.wait()).await;
    }

    /// Returns the number of tasks that end with the client, and warns about them.
    pub(super) fn report_unfinished(&self) -> usize {
        let count = self.tracker.len();
        if count > 0 {
            tracing::warn!(
                target: "zk_client",
                count,
                "the client ends before its queues have put back their removed items, which may be \
                 lost; call close() with more time"
            );
        }
        count
    }
}
