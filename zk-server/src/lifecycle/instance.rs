//! One run of a server on its data directories, from start to stop.
//!
//! ```text
//! start: directories and state ──> listen ──> storage, links to other servers, loop
//! stop:  no more connections ──> no more requests ──> all appended transactions on disk
//!        ──> links to other servers closed ──> replies written, sockets closed
//!        ──> threads joined, directories free
//! ```

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::field::display;
use tracing::{info, warn};
use zk_storage::{FileSystem, StartDelay};

#[cfg(feature = "console")]
use crate::admin::console::console_routes;
use crate::clients::eviction;
use crate::clock::ServerClock;
use crate::config::Config;
use crate::context::ServerContext;
use crate::driver::ServerDriver;
use crate::error::ServerError;
use crate::lifecycle::restore::RestoreRequest;
use crate::lifecycle::status::ServerStatus;
use crate::lifecycle::{recovery, start_delay};
use crate::limits::available_memory::{fit_to_process, report_low_memory};
use crate::messages::{MESSAGES_WAITING_MAX, QUERIES_WAITING_MAX};
use crate::metrics;
use crate::monitoring::audit::{AuditJoinHandle, AuditLog};
use crate::monitoring::disk::DiskMonitor;
use crate::net::{BoundClientPort, ClientPorts, accept_clients};
use crate::peers::loopback::find_loopback_name;
use crate::peers::{PeerContext, PeerListeners};
use crate::security::Security;
use crate::stats::ServerStats;
use crate::storage::{StorageJoinHandle, StorageThread};

/// Time for clients to receive their last replies when the server stops. After this time, the
/// server logs a warning and stops.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);

/// The values that all instances of one server share.
pub(crate) struct InstanceEnvironment {
    pub(crate) file_system: Arc<dyn FileSystem>,
    pub(crate) clock: ServerClock,
    pub(crate) status: watch::Sender<ServerStatus>,
    pub(crate) security: Arc<Security>,
    pub(crate) connection_runtime: Option<tokio::runtime::Handle>,
    /// The memory in the configuration. An embedded server can have only a part of its process.
    pub(crate) memory_bytes_max: usize,
    /// Cancelled to stop the server for good.
    pub(crate) stop: CancellationToken,
}

/// Why an instance has ended without an error.
pub(crate) enum InstanceEnd {
    Shutdown,
    /// A restore needs the directories. The next instance starts with this configuration.
    Restore(Box<RestoreRequest>, Box<Config>),
}

/// All parts of a running server except the admin server.
pub(crate) struct ServerInstance {
    pub(crate) server: Arc<ServerContext>,
    /// The addresses of the ordinary client port and of the secure one.
    pub(crate) local_addrs: [Option<SocketAddr>; 2],
    pub(crate) metrics_addr: Option<SocketAddr>,
    driver: ServerDriver,
    start_delay: Option<StartDelay>,
    listeners: [BoundClientPort; 2],
    /// The tasks that accept and serve client connections.
    connections: TaskTracker,
    storage_thread: StorageJoinHandle,
    audit_thread: Option<AuditJoinHandle>,
    metrics: JoinSet<()>,
}

impl ServerInstance {
    /// Recovers the state from disk and opens the ports.
    pub(crate) async fn start(
        mut config: Config,
        environment: &InstanceEnvironment,
        peer_listeners: Option<PeerListeners>,
    ) -> Result<Self, ServerError> {
        let (clock, file_system) = (environment.clock, Arc::clone(&environment.file_system));
        let stats = Arc::new(ServerStats::default());
        let start_stats = Arc::clone(&stats);
        // After a restore, `config` is fitted to the limit of an earlier time.
        config.core.memory.memory_bytes = environment.memory_bytes_max;
        fit_to_process(&mut config.core.memory);
        let recovery = tokio::task::spawn_blocking(move || {
            let opened =
                recovery::recover_server(&config, Arc::clone(&file_system), clock, &start_stats)?;
            let disk_monitor = DiskMonitor::open(&config, file_system);
            Ok::<_, ServerError>((config, disk_monitor, opened))
        });
        let (config, disk_monitor, (opened, start_delay)) = tokio::select! {
            result = recovery => result.map_err(|_| ServerError::UnexpectedExit("the start"))??,
            never = report_low_memory() => match never {},
        };
        let client_ports = ClientPorts::new(&config.client_port);
        let listeners = client_ports.bind().await?;
        let local_addrs = client_ports.local_addrs();
        let security = &environment.security;
        let metrics = metrics::listen(&config.metrics, security).await?;
        let metrics_addr = metrics
            .first()
            .and_then(|listener| listener.0.local_addr().ok());
        let (to_loop, from_storage) = mpsc::unbounded_channel();
        let membership = config.membership.clone();
        let peers = membership
            .map(|membership| PeerContext::new(&config, &membership, security, &stats, clock));
        let peer_ports = match &peers {
            Some((peers, _)) => Some(peers.bind(peer_listeners).await?),
            None => None,
        };
        let (storage, storage_thread) =
            StorageThread::start(opened.storage, &config, &stats, &to_loop)?;
        let (to_core, messages) = mpsc::channel(MESSAGES_WAITING_MAX);
        let (to_queries, queries) = mpsc::channel(QUERIES_WAITING_MAX);
        let mut server = ServerContext::new(
            config,
            clock,
            stats,
            disk_monitor,
            to_core,
            to_queries,
            to_loop,
        );
        server.stop = environment.stop.child_token();
        server.status = environment.status.clone();
        (server.client_ports, server.security) = (client_ports, Arc::clone(security));
        server.connection_runtime = environment.connection_runtime.clone();
        server.peers = peers.as_ref().map(|(peers, _)| Arc::clone(peers));
        let server = Arc::new(server);
        if let (Some(peers), Some(ports)) = (&server.peers, peer_ports) {
            peers.serve(ports);
            peers.probe_voters(&server, opened.core.awaited_voters());
        }
        let mut metrics = metrics::serve(metrics, &server);
        if server.config.admin.is_enabled {
            metrics.spawn(metrics::recent::sample_forever(Arc::clone(&server)));
        }
        let audit = server
            .config
            .core
            .is_audited
            .then(|| AuditLog::start(&server));
        let what = "cannot start the thread of the audit log";
        let audit = audit
            .transpose()
            .map_err(|source| ServerError::System { what, source })?;
        let (audit, audit_thread) = audit.unzip();
        let driver = ServerDriver {
            core: opened.core,
            server: Arc::clone(&server),
            messages,
            queries,
            storage,
            from_storage,
            audit,
            peers,
            memory_bytes_max: environment.memory_bytes_max,
        };
        Ok(Self {
            server,
            local_addrs,
            metrics_addr,
            driver,
            start_delay,
            listeners,
            connections: TaskTracker::new(),
            storage_thread,
            audit_thread,
            metrics,
        })
    }

    /// The routes of the web console, which is a client of this instance.
    pub(crate) fn console_routes(&self) -> axum::Router {
        #[cfg(feature = "console")]
        return console_routes(Arc::clone(&self.server), self.connections.clone());
        #[cfg(not(feature = "console"))]
        axum::Router::new()
    }

    /// Serves until the server stops or a restore arrives. Afterwards the directories are free.
    pub(crate) async fn run(
        mut self,
        restores: &mut mpsc::Receiver<RestoreRequest>,
    ) -> Result<InstanceEnd, ServerError> {
        let server = self.server;
        let connections = self.connections;
        match self.start_delay {
            Some(delay) => {
                let server = Arc::clone(&server);
                connections.spawn(log_start_after(delay, server, self.local_addrs));
            }
            None => log_start(&server, self.local_addrs),
        }
        let accepting = accept_clients(self.listeners, Arc::clone(&server), connections.clone());
        let mut accepting = connections.spawn(accepting);
        connections.spawn(warn_about_loopback(Arc::clone(&server)));
        connections.spawn(eviction::enforce_budget(Arc::clone(&server)));
        let mut driver = tokio::spawn(self.driver.run());
        let mut restore = None;
        let stop_requested = async {
            tokio::select! {
                () = server.stop.cancelled() => {}
                Some(request) = restores.recv() => restore = Some(request),
            }
            server.is_restoring.store(restore.is_some(), Relaxed);
            server.stop.cancel();
        };
        let result = tokio::select! {
            ended = &mut driver => ended.unwrap_or(Err(ServerError::UnexpectedExit("the loop"))),
            failed = &mut accepting => {
                server.stop.cancel();
                _ = driver.await;
                Err(failed.unwrap_or(ServerError::UnexpectedExit("the acceptor")))
            }
            () = stop_requested => {
                accepting.abort();
                driver.await.unwrap_or(Err(ServerError::UnexpectedExit("the loop")))
            }
        };
        accepting.abort();
        // After a failure, this token is not cancelled yet.
        server.stop.cancel();
        if let Some(peers) = &server.peers {
            peers.close().await;
        }
        close_connections(&server, &connections, result.is_ok()).await;
        self.metrics.shutdown().await;
        if let Some(audit_thread) = self.audit_thread {
            audit_thread.join().await;
        }
        let result = result.and(self.storage_thread.join().await);
        let Some(request) = restore else {
            return result.map(|()| InstanceEnd::Shutdown);
        };
        if let Err(error) = result {
            // Apache's procedure moves the files away before the restore.
            warn!(%error, "cannot close the old data; continuing with the restore");
        }
        let config = current_config(&server, self.metrics_addr);
        Ok(InstanceEnd::Restore(Box::new(request), Box::new(config)))
    }
}

async fn log_start_after(
    delay: StartDelay,
    server: Arc<ServerContext>,
    local_addrs: [Option<SocketAddr>; 2],
) {
    if start_delay::wait_for_end(delay, &server.stop).await {
        log_start(&server, local_addrs);
    }
}

fn log_start(server: &ServerContext, local_addrs: [Option<SocketAddr>; 2]) {
    let [address, secure_address] = local_addrs.map(|address| address.map(display));
    match &server.config.membership {
        None => {
            info!(address, secure_address, "serving");
            info!("{}", super::READY_TEXT);
        }
        Some(membership) => {
            let server = membership.id.0;
            info!(
                server,
                address, secure_address, "started; waiting for a leader before serving clients"
            );
        }
    }
}

/// The start does not wait for this, because DNS may be slow.
async fn warn_about_loopback(server: Arc<ServerContext>) {
    let search = server
        .stop
        .run_until_cancelled(find_loopback_name(&server.config));
    if let Some(warning) = search.await.flatten() {
        warn!("{warning}");
    }
}

async fn close_connections(server: &ServerContext, connections: &TaskTracker, sends_replies: bool) {
    for handle in server.registry.handles() {
        if sends_replies {
            handle.close();
        } else {
            handle.abort();
        }
    }
    connections.close();
    if timeout(DRAIN_TIMEOUT, connections.wait()).await.is_err() {
        warn!(
            open = connections.len(),
            "some connections did not close in time"
        );
    }
}

/// The configuration, with the results of reconfigs and with the ports that the system has chosen.
fn current_config(server: &ServerContext, metrics_addr: Option<SocketAddr>) -> Config {
    let mut config = server.config.clone();
    server.client_ports.update_config(&mut config.client_port);
    if let Some(address) = metrics_addr.filter(|_| config.metrics.has_plain_port) {
        config.metrics.port = address.port();
    }
    if config.core.reconfig_enabled {
        config.membership = server.peers.as_deref().map(PeerContext::membership);
    }
    config
}
