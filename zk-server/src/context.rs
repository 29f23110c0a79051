//! State that all tasks of one server share.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicI64};
use std::sync::{Arc, Mutex};

use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use zk_proto::Zxid;
use zk_server_core::{Core, CoreCounters};

use crate::admin::{RateLimiter, snapshot};
use crate::clients::{BlockingWorker, ConnectionRegistry};
use crate::clock::ServerClock;
use crate::config::Config;
use crate::lifecycle::status::ServerStatus;
use crate::limits::fair_mutex::FairMutex;
use crate::limits::memory::{MemoryBudget, MemoryReservation};
use crate::limits::slots::{SlotGuard, SlotOwner, SlotPool};
use crate::messages::{CoreQuery, ToCore};
use crate::metrics::recent::RecentMetrics;
use crate::monitoring::disk::DiskMonitor;
use crate::monitoring::quota_log::QuotaRefusals;
use crate::mutex::lock;
use crate::net::ClientPorts;
use crate::peers::PeerContext;
use crate::security::Security;
use crate::stats::ServerStats;
use crate::storage::FromStorage;

/// The initial trace mask: requests, packets, sessions and warnings (`ZooTrace`, 3.9.5).
const INITIAL_TRACE_MASK: i64 = 306;

/// State that all tasks of one server share.
#[derive(Debug)]
pub(crate) struct ServerContext {
    pub(crate) config: Config,
    /// A random number, by which `zk doctor` recognizes this server under another name.
    pub(crate) instance_id: u64,
    pub(crate) clock: ServerClock,
    pub(crate) stats: Arc<ServerStats>,
    /// The core's counters at the last `srst`. Reports show the difference.
    counters_at_reset: Mutex<CoreCounters>,
    /// The mask that `stmk` sets and `gtmk` shows. It has no effect: `--log` chooses the log lines.
    pub(crate) trace_mask: AtomicI64,
    pub(crate) recent_metrics: RecentMetrics,
    pub(crate) disk_monitor: Arc<DiskMonitor>,
    pub(crate) quota_refusals: QuotaRefusals,
    pub(crate) memory: Arc<MemoryBudget>,
    pub(crate) registry: ConnectionRegistry,
    pub(crate) blocking_worker: BlockingWorker,
    /// The server prepares one list of sessions or watches at a time.
    pub(crate) long_lists: FairMutex,
    /// The same for lists of connections and metrics, which are much shorter.
    pub(crate) short_lists: FairMutex,
    /// One check of a caller waits for the loop at a time, because it may read many ACLs.
    pub(crate) acl_checks: FairMutex,
    pub(crate) snapshot_limiter: RateLimiter,
    /// HTTP bodies and answers to four-letter words, by their bytes.
    buffers: Arc<SlotPool>,
    pub(crate) client_ports: ClientPorts,
    pub(crate) security: Arc<Security>,
    /// Further threads for the connections of clients.
    pub(crate) connection_runtime: Option<tokio::runtime::Handle>,
    /// `None` for a standalone server.
    pub(crate) peers: Option<Arc<PeerContext>>,
    /// The status that the loop reported last.
    pub(crate) status: watch::Sender<ServerStatus>,
    /// The zxid and the length of the last snapshot. It has no length if it did not fit on disk.
    pub(crate) newest_snapshot: watch::Sender<(Zxid, Option<u64>)>,
    /// Cancelled to stop the server.
    pub(crate) stop: CancellationToken,
    /// Whether the server stops only to start again with restored data.
    pub(crate) is_restoring: AtomicBool,
    /// The last result of [`Core::is_disk_behind`].
    pub(crate) is_disk_behind: AtomicBool,
    /// The loop cancels this token to end the newest backup.
    pub(crate) backup_abandoned: Mutex<CancellationToken>,
    /// Sends messages to the loop that owns the core.
    pub(crate) core: mpsc::Sender<ToCore>,
    queries: mpsc::Sender<CoreQuery>,
    /// Takes the progress of transfers and backups.
    pub(crate) snapshot_progress: mpsc::UnboundedSender<FromStorage>,
}

impl ServerContext {
    pub(crate) fn new(
        config: Config,
        clock: ServerClock,
        stats: Arc<ServerStats>,
        disk_monitor: Arc<DiskMonitor>,
        core: mpsc::Sender<ToCore>,
        queries: mpsc::Sender<CoreQuery>,
        snapshot_progress: mpsc::UnboundedSender<FromStorage>,
    ) -> Self {
        let limits = &config.limits;
        let registry =
            ConnectionRegistry::new(limits.connections_per_address_max, limits.connections_max);
        let client_bytes_min = config.core.memory.smallest_shares().client_bytes(0);
        let memory = MemoryBudget::new(config.core.memory.shares(0).client_bytes(0));
        Self {
            buffers: SlotPool::new("a quarter of limits.memoryBytes", client_bytes_min / 4),
            memory,
            client_ports: ClientPorts::new(&config.client_port),
            security: Arc::default(),
            connection_runtime: None,
            peers: None,
            acl_checks: FairMutex::default(),
            snapshot_limiter: snapshot::rate_limiter(&config.admin),
            config,
            stats,
            counters_at_reset: Mutex::default(),
            trace_mask: AtomicI64::new(INITIAL_TRACE_MASK),
            recent_metrics: RecentMetrics::default(),
            disk_monitor,
            quota_refusals: QuotaRefusals::default(),
            instance_id: rand::random(),
            clock,
            registry,
            blocking_worker: BlockingWorker::new(),
            long_lists: FairMutex::default(),
            short_lists: FairMutex::default(),
            status: watch::Sender::default(),
            newest_snapshot: watch::Sender::default(),
            stop: CancellationToken::new(),
            is_restoring: AtomicBool::new(false),
            is_disk_behind: AtomicBool::new(false),
            backup_abandoned: Mutex::default(),
            core,
            queries,
            snapshot_progress,
        }
    }

    /// Runs `query` in the loop, with access to the core. Returns `None` if the loop has ended.
    pub(crate) async fn query_core<T: Send + 'static>(
        &self,
        query: impl FnOnce(&Core) -> T + Send + 'static,
    ) -> Option<T> {
        self.update_core(|core| query(core)).await
    }

    /// Like [`query_core`](Self::query_core), for a query that causes effects.
    pub(crate) async fn update_core<T: Send + 'static>(
        &self,
        query: impl FnOnce(&mut Core) -> T + Send + 'static,
    ) -> Option<T> {
        let (reply, answer) = oneshot::channel();
        let query = move |core: &mut Core| {
            // If the client has disconnected, nobody needs the answer.
            _ = reply.send(query(core));
        };
        self.queries.send(Box::new(query)).await.ok()?;
        answer.await.ok()
    }

    /// Charges an HTTP body or the answer to a four-letter word until the result is dropped.
    pub(crate) fn charge_buffer(
        &self,
        client: &Arc<SlotOwner>,
        bytes: usize,
    ) -> (SlotGuard, MemoryReservation) {
        let slot = self.buffers.take(Arc::clone(client), bytes);
        (slot, self.memory.reserve(bytes))
    }

    /// Resets all counters. `counters` are the core's current counters, because the core never
    /// resets its own.
    pub(crate) fn reset_stats(&self, counters: CoreCounters) {
        crate::metrics::reset(&self.stats);
        self.quota_refusals.counts().clear();
        *lock(&self.counters_at_reset) = counters;
    }

    pub(crate) fn reset_connection_stats(&self) {
        for handle in self.registry.handles() {
            *handle.stats() = crate::stats::ConnectionStats::default();
        }
    }

    /// The core's counters at the last reset.
    pub(crate) fn counters_at_reset(&self) -> CoreCounters {
        *lock(&self.counters_at_reset)
    }

    /// Whether the server has more outstanding requests than globalOutstandingLimit, or the disk is
    /// behind. In that case, a connection reads no further requests while it has outstanding ones
    /// (`ZooKeeperServer.shouldThrottle`, 3.9.5).
    pub(crate) fn should_throttle(&self) -> bool {
        let max = self.config.limits.outstanding_requests_max;
        self.stats.outstanding.load(Relaxed) > i64::from(max.get())
            || self.is_disk_behind.load(Relaxed)
    }
}
