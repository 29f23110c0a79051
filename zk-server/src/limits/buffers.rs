//! The limits of the buffers that grow while a disk or another server hangs.

use std::num::NonZeroUsize;

use crate::config::Config;
use crate::metrics::container_and_machine_bytes;

/// The value of `limits.bytesPerPeer`.
pub(crate) fn bytes_per_peer_max(config: &Config) -> usize {
    let configured = config.limits.bytes_per_peer_max;
    configured.map_or_else(|| (memory_bytes() / 6).min(128 << 20), NonZeroUsize::get)
}

/// The capacity of a queue from the quorum links to the loop. Each message can be as long as the
/// longest transaction.
pub(crate) fn received_messages_max(config: &Config) -> usize {
    (bytes_per_peer_max(config) / config.core.limits.txn_bytes_max).clamp(8, 256)
}

/// When this many bytes of transactions are not on disk yet, the loop takes no more packets from
/// the leader. Connections with outstanding requests get backpressure.
pub(crate) fn unflushed_bytes_max(config: &Config) -> usize {
    (memory_bytes() / 16).min(config.core.limits.unflushed_bytes_max)
}

fn memory_bytes() -> usize {
    let bytes = container_and_machine_bytes().and_then(|(bytes, _)| bytes.try_into().ok());
    bytes.unwrap_or(usize::MAX)
}
