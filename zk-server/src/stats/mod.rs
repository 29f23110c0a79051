//! Statistics of the server and of each connection. Four-letter words and metrics show them.
//!
//! The server's counters are atomics. Only values with a key need a lock. Code that counts many
//! values adds them in batches.

mod connection;
mod keyed;
mod learner;
mod namespaces;
mod op_counts;
mod phases;
mod quorum;
mod summary;

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use zk_proto::{EventType, OpCode};

pub(crate) use connection::{ConnectionStats, op_label};
pub(crate) use keyed::{KeyedDistributions, KeyedValueBatch};
pub(crate) use learner::{LearnerStats, LearnerStatsRegistry};
pub(crate) use namespaces::{NamespaceRead, count_writes};
pub(crate) use op_counts::OpCounts;
pub(crate) use phases::{PhaseStats, SessionQueueStats};
pub(crate) use quorum::QuorumStats;
pub(crate) use summary::{BucketCounts, CountSumMinMax, Distribution};

/// Statistics of one server since its start or the last `srst` (`ServerStats` and `ServerMetrics`,
/// 3.9.5). Times are in whole milliseconds.
#[derive(Debug, Default)]
pub(crate) struct ServerStats {
    pub(crate) packets_received: AtomicU64,
    pub(crate) packets_sent: AtomicU64,
    pub(crate) bytes_received: AtomicU64,
    pub(crate) reply_bytes: AtomicU64,
    pub(crate) event_bytes: AtomicU64,
    pub(crate) op_counts: OpCounts,
    pub(crate) response_sizes: SizeStats,
    /// Number of requests without a reply.
    pub(crate) outstanding: AtomicI64,
    /// Time from receiving a request to its reply, for requests that change nothing.
    pub(crate) read_latency: Distribution,
    /// The same time for requests that become a transaction.
    pub(crate) update_latency: Distribution,
    pub(crate) connection_requests: AtomicU64,
    pub(crate) connections_rejected: AtomicU64,
    /// Connections that the client closed.
    pub(crate) connections_dropped: AtomicU64,
    pub(crate) sessionless_expired: AtomicU64,
    pub(crate) connection_panics: AtomicU64,
    /// Clients that were disconnected at the memory budget.
    pub(crate) clients_evicted: AtomicU64,
    /// Number of clients that receive an event, by event type.
    pub(crate) watch_triggers: WatchTriggerStats,
    /// Bytes of each read and each write, by the first name in its path.
    pub(crate) read_per_namespace: KeyedDistributions,
    pub(crate) write_per_namespace: KeyedDistributions,
    pub(crate) prep: PrepStats,
    pub(crate) phases: PhaseStats,
    pub(crate) session_queues: SessionQueueStats,
    pub(crate) log: LogStats,
    pub(crate) snapshot_time: Distribution,
    /// Calls of the admin command `snapshot` that failed, and calls that came too early.
    pub(crate) snapshot_errors: AtomicU64,
    pub(crate) snapshots_rate_limited: AtomicU64,
    /// The same for the admin command `restore`.
    pub(crate) restore_errors: AtomicU64,
    pub(crate) restores_rate_limited: AtomicU64,
    pub(crate) exceeded_limits: AtomicU64,
    pub(crate) restore_time: Distribution,
    pub(crate) startup: StartupStats,
    pub(crate) quarantine: QuarantineStats,
    pub(crate) disk_space: DiskSpaceStats,
    pub(crate) quorum: QuorumStats,
}

/// Requests on their way to the loop.
#[derive(Debug, Default)]
pub(crate) struct PrepStats {
    pub(crate) requests: AtomicU64,
    /// Number of messages that the loop takes at once.
    pub(crate) queue_size: Distribution,
    pub(crate) queue_time: Distribution,
}

/// Transactions on their way to disk.
#[derive(Debug, Default)]
pub(crate) struct LogStats {
    pub(crate) txns: AtomicU64,
    /// Transactions that the loop has sent and the log thread has not taken yet.
    pub(crate) queued_txns: AtomicU64,
    /// Length of the log thread's queue.
    pub(crate) queue_size: Distribution,
    pub(crate) queue_time: Distribution,
    /// Number of transactions in one flush.
    pub(crate) batch_size: Distribution,
    /// Time from taking transactions from the queue until they are on disk.
    pub(crate) process_time: Distribution,
    /// Time for a write and its sync. The sync takes nearly all of it.
    pub(crate) flush_time: Distribution,
    /// Flushes that took longer than `fsync.warningthresholdms`.
    pub(crate) slow_flushes: AtomicU64,
    /// Time from sending a transaction to the log thread until it is on disk.
    pub(crate) queue_and_flush_time: Distribution,
    /// Time from the leader's timestamp in a transaction until this server applies it.
    pub(crate) propagation_latency: Distribution,
}

/// The quarantined copies on disk.
#[derive(Debug, Default)]
pub(crate) struct QuarantineStats {
    pub(crate) committed_copies: AtomicU64,
    /// Copies of corrupt files, and of the memory after a loss of files.
    pub(crate) corrupt_copies: AtomicU64,
    pub(crate) bytes: AtomicU64,
}

/// The space on the volumes of the data directories.
#[derive(Debug, Default)]
pub(crate) struct DiskSpaceStats {
    /// The space that is free or that the server can free, on the volume that has less.
    pub(crate) available_bytes: AtomicU64,
    pub(crate) is_low: AtomicBool,
    /// The space that the disks lack for the snapshots and logs that the settings allow.
    pub(crate) shortfall_bytes: AtomicU64,
}

/// Statistics of the recovery at the start.
#[derive(Debug, Default)]
pub(crate) struct StartupStats {
    pub(crate) total_time: Distribution,
    pub(crate) snapshot_time: Distribution,
    pub(crate) txns_time: Distribution,
    pub(crate) txns: Distribution,
    /// Number of digests on disk that differ from the digest of the tree.
    pub(crate) digest_mismatches: AtomicU64,
}

/// Number of clients that receive an event, by event type.
#[derive(Debug, Default)]
pub(crate) struct WatchTriggerStats {
    pub(crate) created: Distribution,
    pub(crate) deleted: Distribution,
    pub(crate) changed: Distribution,
    pub(crate) children: Distribution,
}

impl WatchTriggerStats {
    /// Counts an event and the connections that receive it.
    pub(crate) fn add(&self, event: EventType, connections: usize) {
        let watch_triggers = match event {
            EventType::None => return,
            EventType::NodeCreated => &self.created,
            EventType::NodeDeleted => &self.deleted,
            EventType::NodeDataChanged => &self.changed,
            EventType::NodeChildrenChanged => &self.children,
        };
        watch_triggers.add(connections as u64);
    }
}

impl ServerStats {
    /// The latencies of all requests.
    pub(crate) fn latency(&self) -> CountSumMinMax {
        let mut all = self.read_latency.totals();
        all.merge(&self.update_latency.totals());
        all
    }
}

/// The latency statistics to which a request belongs (`ServerStats.updateLatency`, 3.9.5).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LatencyClass {
    /// A read.
    Read,
    /// An update.
    Update,
    /// Neither: authentication, and the resumption of a session.
    Untimed,
}

impl LatencyClass {
    /// The kind of a request in an open session.
    pub(crate) const fn of(op: OpCode) -> Self {
        match op {
            OpCode::AUTH | OpCode::SASL => Self::Untimed,
            OpCode::CREATE
            | OpCode::CREATE2
            | OpCode::CREATE_CONTAINER
            | OpCode::CREATE_TTL
            | OpCode::DELETE
            | OpCode::SET_DATA
            | OpCode::SET_ACL
            | OpCode::MULTI
            | OpCode::RECONFIG
            | OpCode::CLOSE_SESSION => Self::Update,
            _ => Self::Read,
        }
    }
}

/// Sizes in bytes. They are −1 before the first value (`BufferStats`, 3.9.5).
#[derive(Debug)]
pub(crate) struct SizeStats {
    pub(crate) last: AtomicI64,
    pub(crate) min: AtomicI64,
    pub(crate) max: AtomicI64,
}

impl Default for SizeStats {
    fn default() -> Self {
        Self {
            last: AtomicI64::new(-1),
            min: AtomicI64::new(-1),
            max: AtomicI64::new(-1),
        }
    }
}

impl SizeStats {
    /// Adds a batch of sizes, given by its last, smallest and largest value.
    pub(crate) fn add(&self, last: usize, min: usize, max: usize) {
        let [last, min, max] = [last, min, max].map(|size| i64::try_from(size).unwrap_or(i64::MAX));
        self.last.store(last, Relaxed);
        self.max.fetch_max(max, Relaxed);
        if self.min.load(Relaxed) < 0 {
            self.min.store(min, Relaxed);
        } else {
            self.min.fetch_min(min, Relaxed);
        }
    }

    pub(crate) fn reset(&self) {
        for size in [&self.last, &self.min, &self.max] {
            size.store(-1, Relaxed);
        }
    }
}

/// Converts to whole milliseconds. The largest value is far beyond any uptime.
pub(crate) fn to_millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
