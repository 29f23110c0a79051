//! Disconnects the clients that hold most when the [memory budget](crate::limits::memory) is
//! exceeded.

use std::cmp::Reverse;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::time::sleep;
use tracing::warn;
use zk_server_core::Core;

use crate::context::ServerContext;

/// Pause after a search that has found no client to blame.
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// Keeps the memory of clients within the budget until the loop ends.
pub(crate) async fn enforce_budget(server: Arc<ServerContext>) {
    loop {
        tokio::select! {
            () = server.memory.exceeded() => {}
            () = server.stop.cancelled() => return,
        }
        let context = Arc::clone(&server);
        match server.update_core(move |core| evict(&context, core)).await {
            Some(true) => {}
            Some(false) => sleep(RETRY_DELAY).await,
            None => return,
        }
    }
}

/// Disconnects clients, the largest first, until an eighth of the budget will be free. Returns
/// whether it has disconnected any.
fn evict(server: &ServerContext, core: &mut Core) -> bool {
    let (used, limit) = (server.memory.used_bytes(), server.memory.limit_bytes());
    if used <= limit {
        return false;
    }
    let mut excess = used - (limit - limit / 8);
    let mut holders = Vec::new();
    for handle in server.registry.handles_with_closing() {
        if handle.is_aborted() {
            excess = excess.saturating_sub(handle.held_bytes());
        } else {
            let in_core = core
                .client_load(handle.id)
                .map_or(0, |load| load.held_bytes);
            holders.push((handle.held_bytes() + in_core, handle));
        }
    }
    // If every client holds less, most of the memory is elsewhere, and a disconnect does not help.
    let bytes_min = limit / 2 / holders.len().max(1);
    holders.retain(|&(bytes, _)| bytes >= bytes_min);
    holders.sort_by_key(|&(bytes, _)| Reverse(bytes));
    let mut has_evicted = false;
    for (bytes, handle) in holders {
        if excess == 0 {
            break;
        }
        warn!(
            peer = %handle.peer, session = %handle.session().0, bytes, limit,
            "limits.memoryBytes is reached; disconnecting the client that holds most"
        );
        server.stats.clients_evicted.fetch_add(1, Relaxed);
        handle.abort();
        core.drop_connection(handle.id);
        (excess, has_evicted) = (excess.saturating_sub(bytes), true);
    }
    has_evicted
}
