//! Disconnects clients when the [memory budget](crate::limits::memory) is exceeded. The address
//! that uses the most memory loses its largest connection. So many small connections of one address
//! never displace a larger client at another one.

use std::collections::{BTreeMap, BinaryHeap};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::time::sleep;
use tracing::warn;
use zk_server_core::Core;

use super::ConnectionHandle;
use crate::context::ServerContext;

/// Pause after a search that has found no client to blame.
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// The connections of one address, each with the bytes that it holds.
type ConnectionSizes = Vec<(usize, Arc<ConnectionHandle>)>;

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

/// Disconnects clients until an eighth of the budget will be free. Returns whether it has
/// disconnected any.
fn evict(server: &ServerContext, core: &mut Core) -> bool {
    let (used, limit) = (server.memory.used_bytes(), server.memory.limit_bytes());
    if used <= limit {
        return false;
    }
    let mut excess = used - (limit - limit / 8);
    let mut addresses: BTreeMap<IpAddr, ConnectionSizes> = BTreeMap::new();
    for handle in server.registry.handles_with_closing() {
        if handle.is_aborted() {
            excess = excess.saturating_sub(handle.retained_bytes());
        } else {
            let load = core.client_load(handle.id);
            let bytes = handle.retained_bytes() + load.map_or(0, |load| load.retained_bytes);
            let connections = addresses.entry(handle.peer.ip()).or_default();
            connections.push((bytes, handle));
        }
    }
    let chosen = choose_connections(addresses, excess, limit);
    for (bytes, handle) in &chosen {
        warn!(
            peer = %handle.peer, session = %handle.session().0, bytes, limit,
            "limits.memoryBytes is reached; disconnecting a client of the address that uses the \
             most memory"
        );
        server.stats.clients_evicted.fetch_add(1, Relaxed);
        handle.abort();
        core.drop_connection(handle.id);
    }
    !chosen.is_empty()
}

/// Chooses connections that hold `excess` bytes together.
fn choose_connections(
    mut addresses: BTreeMap<IpAddr, ConnectionSizes>,
    mut excess: usize,
    limit: usize,
) -> ConnectionSizes {
    // If every address uses less, most of the memory is elsewhere, and a disconnect does not help.
    let total_min = limit / 2 / addresses.len().max(1);
    let mut totals = BinaryHeap::new();
    for (&address, connections) in &mut addresses {
        connections.sort_by_key(|&(bytes, _)| bytes);
        let total: usize = connections.iter().map(|(bytes, _)| bytes).sum();
        totals.push((total, address));
    }
    let mut chosen = Vec::new();
    while excess > 0 {
        let Some((total, address)) = totals.pop().filter(|&(total, _)| total >= total_min) else {
            break;
        };
        if let Some((bytes, handle)) = addresses.get_mut(&address).and_then(Vec::pop) {
            excess = excess.saturating_sub(bytes);
            totals.push((total - bytes, address));
            chosen.push((bytes, handle));
        }
    }
    chosen
}
