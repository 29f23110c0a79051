//! The API that starts and stops a server.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use tokio::sync::{mpsc, watch};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio_util::sync::CancellationToken;
use zk_storage::{FileSystem, RealFileSystem};

use crate::admin::AdminServer;
use crate::clock::ServerClock;
use crate::config::{Config, Membership};
use crate::error::ServerError;
use crate::lifecycle::instance::{InstanceEnvironment, ServerInstance};
use crate::lifecycle::liveness::LivenessCheck;
use crate::lifecycle::status::ServerStatus;
use crate::lifecycle::supervisor::Supervisor;
use crate::peers::PeerListeners;
use crate::security::Security;

/// A ZooKeeper server within this process.
///
/// ```
/// # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let dir = tempfile::tempdir()?;
/// let server = zk_server::Server::builder().data_dir(dir.path()).start().await?;
/// println!("connect to {}", server.local_addr());
/// server.shutdown().await?;
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct Server;

impl Server {
    /// Starts from the settings of [`Config::dev`]: data in `./zk-data` and a free port on
    /// loopback.
    #[must_use]
    pub fn builder() -> ServerBuilder {
        ServerBuilder {
            config: Config::dev(Path::new("zk-data"), 0),
            file_system: Arc::new(RealFileSystem),
            peer_listeners: None,
            connection_runtime: None,
        }
    }
}

/// The settings of a server that is not started yet.
#[derive(Debug)]
pub struct ServerBuilder {
    config: Config,
    file_system: Arc<dyn FileSystem>,
    peer_listeners: Option<PeerListeners>,
    connection_runtime: Option<tokio::runtime::Handle>,
}

#[doc(hidden)]
impl ServerBuilder {
    /// Sets a runtime that serves further clients once the server's own runtime has many.
    #[must_use]
    pub fn connection_runtime(mut self, runtime: Option<tokio::runtime::Handle>) -> Self {
        self.connection_runtime = runtime;
        self
    }
}

impl ServerBuilder {
    /// Replaces all settings.
    #[must_use]
    pub fn config(mut self, config: Config) -> Self {
        self.config = config;
        self
    }

    /// Keeps snapshots and logs in `dir`. No other server may use `dir` at the same time.
    #[must_use]
    pub fn data_dir(mut self, dir: &Path) -> Self {
        dir.clone_into(&mut self.config.data_dir);
        dir.clone_into(&mut self.config.data_log_dir);
        self
    }

    /// Listens on `port`. With 0, the system chooses a free port.
    #[must_use]
    pub fn port(mut self, port: u16) -> Self {
        self.config.client_port.port = port;
        self
    }

    /// Uses this file system instead of the machine's. Tests pass one that can fail on purpose.
    #[must_use]
    pub fn file_system(mut self, file_system: Arc<dyn FileSystem>) -> Self {
        self.file_system = file_system;
        self
    }

    /// Makes the server a member of an ensemble. The configuration must contain `initLimit` and
    /// `syncLimit`, as [`Config::dev`] does.
    #[must_use]
    pub fn member(mut self, membership: Membership) -> Self {
        self.config.my_id = Some(membership.id);
        self.config.membership = Some(membership);
        self
    }

    /// Uses these open sockets as quorum port and election port. A test can then let the system
    /// choose the ports and pass them to the other members. A server outside an ensemble closes the
    /// sockets.
    #[must_use]
    pub fn peer_listeners(mut self, listeners: PeerListeners) -> Self {
        self.peer_listeners = Some(listeners);
        self
    }

    /// Recovers the state from disk, then listens for clients. A standalone server serves clients
    /// when this returns. A member of an ensemble serves them once it leads or follows a leader.
    /// After a restore, both first wait for the old sessions to end.
    ///
    /// # Errors
    /// [`ServerError`] if a store or a directory cannot be used, the data cannot be read
    /// completely, or a port is taken.
    ///
    /// # Panics
    /// If it runs outside a tokio runtime with I/O and time.
    ///
    /// Cancel safety: if the future is dropped, the start ends by itself and frees the directories
    /// soon afterwards.
    pub async fn start(self) -> Result<RunningServer, ServerError> {
        let config = self.config.clone();
        let security = spawn_blocking(move || Security::load(&config)).await;
        let security = security.or(Err(ServerError::UnexpectedExit("the start")))??;
        let environment = InstanceEnvironment {
            security: Arc::new(security),
            file_system: self.file_system,
            connection_runtime: self.connection_runtime,
            clock: ServerClock::start(),
            status: watch::Sender::default(),
            memory_bytes_max: self.config.core.memory.memory_bytes,
            stop: CancellationToken::new(),
        };
        let instance =
            ServerInstance::start(self.config, &environment, self.peer_listeners).await?;
        let (to_restores, restores) = mpsc::channel(1);
        let admin = AdminServer::start(&instance.server, instance.console_routes(), to_restores);
        let supervisor = Supervisor {
            environment,
            admin: admin.await,
            restores,
            current: watch::Sender::new(Arc::downgrade(&instance.server)),
        };
        let [local_addr, secure_addr] = instance.local_addrs;
        Ok(RunningServer {
            local_addr: local_addr.unwrap_or((Ipv4Addr::UNSPECIFIED, 0).into()),
            secure_addr,
            admin_addr: supervisor.admin.address,
            metrics_addr: instance.metrics_addr,
            status: supervisor.environment.status.subscribe(),
            liveness_check: LivenessCheck(supervisor.current.subscribe()),
            stop: supervisor.environment.stop.clone(),
            task: Some(supervisor.spawn(instance)),
        })
    }
}

/// A running server. Dropping this value stops the server, but does not wait until it has stopped.
#[derive(Debug)]
pub struct RunningServer {
    local_addr: SocketAddr,
    secure_addr: Option<SocketAddr>,
    admin_addr: Option<SocketAddr>,
    metrics_addr: Option<SocketAddr>,
    status: watch::Receiver<ServerStatus>,
    liveness_check: LivenessCheck,
    stop: CancellationToken,
    task: Option<JoinHandle<Result<(), ServerError>>>,
}

impl RunningServer {
    /// The address of the client port at the start. A server that listens on all addresses returns
    /// the unspecified address. A member without a client port returns port 0.
    #[must_use]
    pub const fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    /// The address of the client port for TLS at the start, if there is one.
    #[must_use]
    pub const fn secure_addr(&self) -> Option<SocketAddr> {
        self.secure_addr
    }

    /// The address of the admin server. `None` if it is disabled or its port was taken.
    #[must_use]
    pub const fn admin_addr(&self) -> Option<SocketAddr> {
        self.admin_addr
    }

    /// The address of the Prometheus exporter, if it is enabled.
    #[must_use]
    pub const fn metrics_addr(&self) -> Option<SocketAddr> {
        self.metrics_addr
    }

    /// The current status of the server.
    #[must_use]
    pub fn status(&self) -> ServerStatus {
        *self.status.borrow()
    }

    /// Waits until `matches` accepts the status, and returns that status. Returns `None` if the
    /// server ends first.
    ///
    /// Cancel safe.
    pub async fn wait_until(
        &self,
        matches: impl FnMut(&ServerStatus) -> bool,
    ) -> Option<ServerStatus> {
        let mut status = self.status.clone();
        let reached = status.wait_for(matches).await;
        reached.ok().map(|status| *status)
    }

    /// Waits until the server has stopped, after [`shutdown`](Self::shutdown) or because of an
    /// error. Returns at once if the server has already stopped.
    ///
    /// # Errors
    /// The error that stopped the server.
    ///
    /// Cancel safe.
    pub async fn wait(&mut self) -> Result<(), ServerError> {
        let Some(task) = &mut self.task else {
            return Ok(());
        };
        let ended = task.await;
        self.task = None;
        ended.unwrap_or(Err(ServerError::UnexpectedExit("the server")))
    }

    /// Stops the server. It answers the requests that it has received, and writes all appended
    /// transactions to disk. Sessions and their ephemerals survive until the next start. Afterwards
    /// the directories are free.
    ///
    /// # Errors
    /// The error that had already stopped the server, or that prevented an orderly stop.
    ///
    /// Cancel safety: if the future is dropped, the server still stops.
    pub async fn shutdown(mut self) -> Result<(), ServerError> {
        self.stop.cancel();
        self.wait().await
    }
}

#[doc(hidden)]
impl RunningServer {
    /// Shows whether the server's main loop runs.
    #[must_use]
    pub fn liveness_check(&self) -> LivenessCheck {
        self.liveness_check.clone()
    }
}

impl Drop for RunningServer {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}
