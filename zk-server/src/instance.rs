//! One run of a server on its data directories, from start to stop.
//!
//! ```text
//! start: directories and state ──> listen ──> storage, links to other servers, loop
//! stop:  no more connections ──> no more requests ──> all appended transactions on disk
//!        ──> links to other servers closed ──> replies written, sockets closed
//!        ──> threads joined, directories free
//! ```

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{error, info, warn};
use zk_storage::FileSystem;

#[cfg(feature = "console")]
use crate::admin::console::console_routes;
use crate::audit::{AuditJoinHandle, AuditLog};
use crate::clients::eviction;
use crate::clock::ServerClock;
use crate::config::{ClientPortConfig, Config, ListenAddress};
use crate::context::ServerContext;
use crate::driver::ServerDriver;
use crate::error::ServerError;
use crate::messages::{MESSAGES_WAITING_MAX, QUERIES_WAITING_MAX};
use crate::metrics;
use crate::net;
use crate::peers::{PeerContext, PeerListeners};
use crate::recovery;
use crate::restore::RestoreRequest;
use crate::stats::ServerStats;
use crate::status::ServerStatus;
use crate::storage::{StorageJoinHandle, StorageThread};

/// Time for clients to receive their last replies when the server stops.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);

/// The values that all instances of one server share.
pub(crate) struct InstanceEnvironment {
    pub(crate) file_system: Arc<dyn FileSystem>,
    pub(crate) clock: ServerClock,
    pub(crate) status: watch::Sender<ServerStatus>,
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
    pub(crate) local_addr: SocketAddr,
    pub(crate) metrics_addr: Option<SocketAddr>,
    driver: ServerDriver,
    listeners: Vec<TcpListener>,
    /// The tasks that accept and serve client connections.
    connections: TaskTracker,
    peers: Option<Arc<PeerContext>>,
    storage_thread: StorageJoinHandle,
    audit_thread: Option<AuditJoinHandle>,
    metrics: JoinSet<()>,
}

impl ServerInstance {
    /// Recovers the state from disk and opens the ports.
    pub(crate) async fn start(
        config: Config,
        environment: &InstanceEnvironment,
        peer_listeners: Option<PeerListeners>,
    ) -> Result<Self, ServerError> {
        let (clock, file_system) = (environment.clock, Arc::clone(&environment.file_system));
        let stats = Arc::new(ServerStats::default());
        let start_stats = Arc::clone(&stats);
        let (config, opened) = tokio::task::spawn_blocking(move || {
            let opened = recovery::recover_server(&config, file_system, clock, &start_stats);
            (config, opened)
        })
        .await
        .map_err(|_| ServerError::UnexpectedExit("the start"))?;
        let opened = opened?;
        let listeners = net::bind_client_port(&config.client_port).await?;
        let local_addr = match listeners.first().map(TcpListener::local_addr) {
            Some(Ok(address)) => address,
            Some(Err(source)) => {
                let what = "cannot read the address of the client port";
                return Err(ServerError::System { what, source });
            }
            None => SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)),
        };
        let metrics = metrics::listen(&config.metrics).await?;
        let metrics_addr = metrics.first().and_then(|it| it.local_addr().ok());
        let (to_loop, from_storage) = mpsc::unbounded_channel();
        let membership = config.membership.clone();
        let peers =
            membership.map(|membership| PeerContext::new(&config, &membership, &stats, clock));
        let peer_ports = match &peers {
            Some((peers, _)) => Some(peers.bind(peer_listeners).await?),
            None => None,
        };
        let (storage, storage_thread) =
            StorageThread::start(opened.disk, &config, &stats, &to_loop)?;
        let (to_core, messages) = mpsc::channel(MESSAGES_WAITING_MAX);
        let (to_queries, queries) = mpsc::channel(QUERIES_WAITING_MAX);
        let mut server = ServerContext::new(config, clock, stats, to_core, to_queries);
        server.stop = environment.stop.child_token();
        server.status = environment.status.clone();
        server.client_port = local_addr.port().into();
        let server = Arc::new(server);
        let links = peers.as_ref().map(|(peers, _)| Arc::clone(peers));
        if let (Some(peers), Some(ports)) = (&links, peer_ports) {
            peers.serve(ports);
        }
        let metrics = metrics::serve(metrics, &server);
        let audit = (server.config.core.is_audited).then(|| AuditLog::start(&server));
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
        };
        Ok(Self {
            server,
            local_addr,
            metrics_addr,
            driver,
            listeners,
            connections: TaskTracker::new(),
            peers: links,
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
        log_start(&server, self.local_addr);
        let connections = self.connections;
        let accepting = accept_clients(self.listeners, Arc::clone(&server), connections.clone());
        let mut accepting = connections.spawn(accepting);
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
        if let Some(peers) = &self.peers {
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
        let config = current_config(&server, self.peers.as_deref(), self.metrics_addr);
        Ok(InstanceEnd::Restore(Box::new(request), Box::new(config)))
    }
}

fn log_start(server: &ServerContext, local_addr: SocketAddr) {
    match &server.config.membership {
        None => info!(address = %local_addr, "serving"),
        Some(membership) => {
            let server = membership.id.0;
            info!(
                server, address = %local_addr,
                "started; waiting for a leader before serving clients"
            );
        }
    }
}

async fn close_connections(server: &ServerContext, connections: &TaskTracker, sends_replies: bool) {
    for link in server.registry.links() {
        if sends_replies {
            link.close();
        } else {
            link.abort();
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
fn current_config(
    server: &ServerContext,
    peers: Option<&PeerContext>,
    metrics_addr: Option<SocketAddr>,
) -> Config {
    let mut config = server.config.clone();
    config.client_port.address = server.client_address.borrow().0.clone();
    config.client_port.port = server.client_port.load(Relaxed);
    if let Some(address) = metrics_addr {
        config.metrics.port = address.port();
    }
    if config.core.reconfig_enabled {
        config.membership = peers.map(PeerContext::membership);
    }
    config
}

/// Accepts clients until it is cancelled. If a new membership moves the client port, it opens the
/// new port and keeps the existing connections. If the new port cannot be opened, it opens the old
/// port again. Returns an error if that fails too.
async fn accept_clients(
    mut listeners: Vec<TcpListener>,
    server: Arc<ServerContext>,
    connections: TaskTracker,
) -> ServerError {
    let mut wanted = server.client_address.subscribe();
    let mut here = server.config.client_port.clone();
    loop {
        let mut acceptors = JoinSet::new();
        for listener in listeners {
            let server = Arc::clone(&server);
            let accepting = net::accept_connections(listener, server, connections.clone());
            acceptors.spawn(connections.track_future(accepting));
        }
        let is_elsewhere = |to: &(ListenAddress, u16)| (&to.0, to.1) != (&here.address, here.port);
        let moved = tokio::select! {
            // A server without a client port has no acceptors. It waits until it gets a port.
            Some(_) = acceptors.join_next() => None,
            moved = wanted.wait_for(is_elsewhere) => moved.ok().map(|to| to.clone()),
        };
        let Some((address, port)) = moved else {
            return ServerError::UnexpectedExit("the acceptor");
        };
        // The new address may use the same port, so the old socket must be closed first.
        acceptors.shutdown().await;
        let there = ClientPortConfig {
            address,
            port,
            ..here.clone()
        };
        listeners = match net::bind_client_port(&there).await {
            Ok(listeners) => {
                info!(address = %there.address, port, "listening for clients on a new port");
                here = there;
                listeners
            }
            Err(error) => {
                error!(%error, "cannot open the new client port; keeping the old one");
                let address = (here.address.clone(), here.port);
                server.client_address.send_replace(address);
                match net::bind_client_port(&here).await {
                    Ok(listeners) => listeners,
                    Err(error) => return error,
                }
            }
        };
        server.client_port.store(here.port, Relaxed);
    }
}
