//! Compares the configuration and the data with the memory of the container or the machine.

use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use tokio::time::sleep;
use tracing::{error, info};
use zk_server_core::MemoryPlan;
use zk_server_core::tree::Tree;

use super::process_limit::memory_limit_bytes;
use crate::metrics::resident_bytes;

/// A loaded tree causes a warning from this part of its limit on, as in `zk doctor`.
const TREE_WARNING_PERCENT: u64 = 70;
/// A start fills a few megabytes in this time.
const CHECK_INTERVAL: Duration = Duration::from_millis(5);
/// A leak cannot fragment much memory in this time.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// Reading the limit opens several files.
const LIMIT_INTERVAL: Duration = Duration::from_secs(2);

/// Reads the resident memory for the core.
#[derive(Debug)]
pub(crate) struct ResidentSampler {
    /// A tree and clients that have never had this size have fragmented too little to matter.
    estimated_bytes_min: u64,
    next_sample_at: Duration,
}

impl ResidentSampler {
    /// Takes no samples if `configured_bytes` is only a part of the process, as in an embedded
    /// server.
    pub(crate) fn new(configured_bytes: usize) -> Self {
        let process_bytes = memory_limit_bytes().filter(|&bytes| bytes <= configured_bytes as u64);
        let bytes_min = process_bytes.map_or(u64::MAX, |bytes| bytes / 16);
        // The replay of the log may have built a large tree, and deleted it.
        let has_been_large = resident_bytes().is_some_and(|bytes| bytes >= bytes_min);
        Self {
            estimated_bytes_min: if has_been_large { 0 } else { bytes_min },
            next_sample_at: Duration::ZERO,
        }
    }

    pub(crate) fn sample_if_due(&mut self, estimated_bytes: u64, now: Duration) -> Option<usize> {
        if estimated_bytes < self.estimated_bytes_min || now < self.next_sample_at {
            return None;
        }
        self.estimated_bytes_min = 0;
        self.next_sample_at = now + SAMPLE_INTERVAL;
        resident_bytes()?.try_into().ok()
    }
}

/// Follows the limit of the process, which Docker, systemd and Kubernetes can change.
#[derive(Debug)]
pub(crate) struct LimitFollower {
    /// The memory in the configuration, which is a limit too.
    configured_bytes: usize,
    memory_bytes: usize,
    next_check_at: Duration,
}

impl LimitFollower {
    pub(crate) const fn new(plan: &MemoryPlan, configured_bytes: usize) -> Self {
        Self {
            configured_bytes,
            memory_bytes: plan.memory_bytes,
            next_check_at: Duration::ZERO,
        }
    }

    /// Returns the limit if it has changed.
    pub(crate) fn check_if_due(&mut self, now: Duration) -> Option<usize> {
        if now < self.next_check_at {
            return None;
        }
        self.next_check_at = now + LIMIT_INTERVAL;
        let memory_bytes = limit_to_process(self.configured_bytes);
        let old_bytes = std::mem::replace(&mut self.memory_bytes, memory_bytes);
        if memory_bytes == old_bytes {
            return None;
        }
        info!(old_bytes, memory_bytes, "the memory limit has changed");
        Some(memory_bytes)
    }
}

/// Reduces the plan to the memory that this process may use.
pub(crate) fn fit_to_process(plan: &mut MemoryPlan) {
    plan.memory_bytes = limit_to_process(plan.memory_bytes);
}

fn limit_to_process(bytes: usize) -> usize {
    let process_bytes = memory_limit_bytes().and_then(|limit| limit.try_into().ok());
    process_bytes.map_or(bytes, |limit| bytes.min(limit))
}

/// Returns a warning if the tree is near its limit, or above it.
pub(crate) fn check_tree_size(tree: &Tree, plan: &MemoryPlan) -> Option<String> {
    let used = tree.memory_bytes();
    let limit = plan.tree_bytes_max();
    let percent = used * 100 / limit.max(1);
    let remedy = match plan.tree_bytes {
        Some(_) => "raise the limit",
        None => "give this server more memory",
    };
    (percent >= TREE_WARNING_PERCENT).then(|| {
        format!(
            "the tree needs {} MiB, which is {percent} % of limits.treeBytes, {} MiB: from 90 %, \
             writes that add data fail while this server leads; {remedy}, or delete znodes",
            used >> 20,
            limit >> 20
        )
    })
}

/// Logs an error before a start runs out of memory, because the kernel ends it without a message.
/// The start continues, since the rest of the data may fit.
pub(crate) async fn report_low_memory() -> Infallible {
    if let Some(memory_bytes) = memory_limit_bytes() {
        while resident_bytes().is_none_or(|used| used < memory_bytes / 5 * 4) {
            sleep(CHECK_INTERVAL).await;
        }
        error!(
            memory_bytes,
            "the data may not fit into the memory: loading it has used four fifths; if the \
             server is killed, give it more memory, and then delete znodes"
        );
    }
    pending().await
}
