//! The part of the memory that the tree may use.

use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use tokio::time::sleep;
use tracing::error;

use super::memory::MemoryBudget;
use crate::config::Config;
use crate::metrics::{container_and_machine_bytes, resident_bytes};

/// The memory of the binary, the recent transactions and the buffers for disks and peers.
const SERVER_BYTES: u64 = 48 << 20;
/// A start fills a few megabytes in this time.
const CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// The value of `limits.treeBytes`.
pub(crate) fn tree_bytes_max(config: &Config) -> u64 {
    let client_bytes = MemoryBudget::new(config.limits.memory_bytes_max).limit_bytes();
    match (config.limits.tree_bytes_max, container_and_machine_bytes()) {
        (Some(bytes), _) => bytes.get() as u64,
        (None, Some((memory_bytes, _))) => default_limit(memory_bytes, client_bytes as u64),
        (None, None) => u64::MAX,
    }
}

/// During a snapshot, the server can need a second copy of each znode.
fn default_limit(memory_bytes: u64, client_bytes: u64) -> u64 {
    let rest = memory_bytes.saturating_sub(client_bytes + SERVER_BYTES);
    (rest / 2).max(memory_bytes / 8)
}

/// Logs an error before a start runs out of memory, because the kernel ends it without a message.
/// The start continues, since the rest of the data may fit.
pub(crate) async fn report_low_memory() -> Infallible {
    if let Some((memory_bytes, _)) = container_and_machine_bytes() {
        while resident_bytes().is_none_or(|used| used < memory_bytes / 4 * 3) {
            sleep(CHECK_INTERVAL).await;
        }
        error!(
            memory_bytes,
            "the data may not fit into the memory: loading it has used three quarters; if the \
             server is killed, give it more memory, and then delete znodes"
        );
    }
    pending().await
}
