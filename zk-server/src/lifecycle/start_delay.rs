//! Logs the wait after a restore, and removes its file afterwards. The core enforces the wait, so
//! the loop and all ports keep answering probes.

use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::warn;
use zk_storage::StartDelay;

/// Returns whether the delay has passed before the server began to stop.
pub(super) async fn wait_for_end(delay: StartDelay, stop: &CancellationToken) -> bool {
    let remaining = delay.remaining();
    if !remaining.is_zero() {
        let seconds = (remaining + Duration::from_millis(999)).as_secs();
        warn!(
            "waiting {seconds} s after the restore before serving clients, because clients of the \
             old data may still rely on their locks; if there are none, stop the server, delete \
             version-2/start-delay.* in dataDir, and start it again"
        );
        if stop.run_until_cancelled(sleep(remaining)).await.is_none() {
            return false;
        }
    }
    if let Ok(Err(error)) = spawn_blocking(|| delay.finish()).await {
        warn!(%error, "cannot remove the start delay; a start after a reboot may wait again");
    }
    true
}
