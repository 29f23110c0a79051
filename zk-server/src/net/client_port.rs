//! The two ports for clients. A reconfig can move and close the plain one.
//!
//! [`PortSettings`] decides where it listens. This module makes the sockets and the connections
//! follow that decision.

use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU32;
use std::sync::{Arc, Mutex};

use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::task::TaskTracker;
use tracing::{error, info};
use zk_proto::quorum::EnsembleServer;

use super::listener::{accept_connections, bind};
use crate::clients::shed_connections;
use crate::config::{ClientEndpoint, ClientPortConfig, ListenAddress, PortSettings};
use crate::context::ServerContext;
use crate::error::ServerError;
use crate::mutex::lock;
use crate::security::PortTls;

/// `clientPort` and `secureClientPort`. Each array has them in this order.
#[derive(Debug)]
pub(crate) struct ClientPorts {
    settings: Mutex<PortSettings>,
    /// Where the plain port is to listen.
    wanted: watch::Sender<ClientEndpoint>,
    secure: ClientEndpoint,
    /// The addresses of the listening sockets, while the ports are open.
    local_addrs: Mutex<[Option<SocketAddr>; 2]>,
    backlog: Option<NonZeroU32>,
}

impl ClientPorts {
    pub(crate) fn new(config: &ClientPortConfig) -> Self {
        let [plain, secure] = config.endpoints();
        Self {
            settings: Mutex::new(config.port_settings.clone()),
            wanted: watch::Sender::new(plain),
            secure,
            local_addrs: Mutex::default(),
            backlog: config.backlog,
        }
    }

    /// The numbers of the open ports.
    pub(crate) fn numbers(&self) -> [Option<u16>; 2] {
        self.local_addrs().map(|address| Some(address?.port()))
    }

    pub(crate) fn local_addrs(&self) -> [Option<SocketAddr>; 2] {
        *lock(&self.local_addrs)
    }

    /// Makes `config` describe the open ports, with the numbers that the system has chosen.
    pub(crate) fn update_config(&self, config: &mut ClientPortConfig) {
        let mut endpoints = self.endpoints();
        for (endpoint, number) in endpoints.iter_mut().zip(self.numbers()) {
            match number {
                Some(number) => endpoint.1 = number,
                None => *endpoint = CLOSED,
            }
        }
        config.set_endpoints(endpoints);
        config.port_settings = lock(&self.settings).clone();
    }

    /// Opens both ports.
    pub(crate) async fn bind(&self) -> Result<[BoundClientPort; 2], ServerError> {
        let [ordinary, secure] = self.endpoints();
        let ports = [self.bind_at(ordinary).await?, self.bind_at(secure).await?];
        *lock(&self.local_addrs) = ports.each_ref().map(BoundClientPort::local_addr);
        Ok(ports)
    }

    /// Moves, opens or closes the plain port, if the change of this server's line affects it.
    pub(crate) fn follow_server_line(&self, old: &EnsembleServer, new: &EnsembleServer) {
        let mut settings = lock(&self.settings);
        let before = settings.plain_endpoint(Some(old));
        settings.remove_replaced([old, new]);
        let after = settings.plain_endpoint(Some(new));
        if before != after {
            self.wanted.send_replace(after);
        }
    }

    fn endpoints(&self) -> [ClientEndpoint; 2] {
        [self.wanted.borrow().clone(), self.secure.clone()]
    }

    async fn bind_at(&self, endpoint: ClientEndpoint) -> Result<BoundClientPort, ServerError> {
        let (address, port) = &endpoint;
        let failed = |source| ServerError::Listen {
            address: format!("{address}, port {port}"),
            source,
        };
        let listeners = bind(address, *port, self.backlog).await.map_err(failed)?;
        let local_addrs = listeners.iter().map(TcpListener::local_addr);
        let local_addrs = local_addrs.collect::<Result<_, _>>().map_err(failed)?;
        Ok(BoundClientPort {
            listeners,
            local_addrs,
            endpoint,
        })
    }
}

/// The listening sockets of a client port. A closed port has none.
#[derive(Debug)]
pub(crate) struct BoundClientPort {
    listeners: Vec<TcpListener>,
    local_addrs: Vec<SocketAddr>,
    endpoint: ClientEndpoint,
}

impl BoundClientPort {
    fn local_addr(&self) -> Option<SocketAddr> {
        self.local_addrs.first().copied()
    }

    fn listens_on(&self, address: IpAddr) -> bool {
        let mut own = self.local_addrs.iter().map(SocketAddr::ip);
        own.any(|own| own.is_unspecified() || own.to_canonical() == address)
    }
}

/// Accepts clients on both ports until it is cancelled, and follows the changes of the membership.
/// Returns an error if a port can be opened neither at its new address nor at its old one.
pub(crate) async fn accept_clients(
    ports: [BoundClientPort; 2],
    server: Arc<ServerContext>,
    connections: TaskTracker,
) -> ServerError {
    let mut acceptors = [false, true].map(|is_secure| PortAcceptor {
        is_secure,
        endpoint: CLOSED,
        tasks: JoinSet::new(),
        server: Arc::clone(&server),
        connections: connections.clone(),
    });
    for (acceptor, port) in acceptors.iter_mut().zip(ports) {
        acceptor.start(port);
    }
    let mut wanted = server.client_ports.wanted.subscribe();
    let [ordinary, secure] = &mut acceptors;
    loop {
        let endpoint = wanted.borrow_and_update().clone();
        if let Err(error) = ordinary.move_plain_port(endpoint).await {
            return error;
        }
        tokio::select! {
            // A closed port has no tasks.
            Some(_) = ordinary.tasks.join_next() => break,
            Some(_) = secure.tasks.join_next() => break,
            _ = wanted.changed() => {}
        }
    }
    ServerError::UnexpectedExit("the acceptor")
}

/// The tasks that accept the clients of one port.
struct PortAcceptor {
    is_secure: bool,
    endpoint: ClientEndpoint,
    tasks: JoinSet<()>,
    server: Arc<ServerContext>,
    connections: TaskTracker,
}

impl PortAcceptor {
    fn start(&mut self, port: BoundClientPort) {
        self.endpoint = port.endpoint;
        let tls = self.tls().map(Arc::new);
        for listener in port.listeners {
            let server = Arc::clone(&self.server);
            let tasks = self.connections.clone();
            let accepting = accept_connections(listener, tls.clone(), server, tasks);
            self.tasks.spawn(self.connections.track_future(accepting));
        }
    }

    /// Listens at `endpoint`, or else at the old address. Closes each connection to an address on
    /// which the port no longer listens. A change of the port's number alone keeps the connections.
    async fn move_plain_port(&mut self, endpoint: ClientEndpoint) -> Result<(), ServerError> {
        if self.endpoint == endpoint {
            return Ok(());
        }
        // The new socket may need the same number.
        self.tasks.shutdown().await;
        let ports = &self.server.client_ports;
        let port = match ports.bind_at(endpoint.clone()).await {
            Ok(port) => port,
            Err(error) => {
                error!(
                    %error,
                    "cannot open the new client port; keeping the old one until a restart"
                );
                ports.wanted.send_modify(|wanted| {
                    // Another reconfig may have corrected the line in the meantime.
                    if *wanted == endpoint {
                        wanted.clone_from(&self.endpoint);
                    }
                });
                ports.bind_at(self.endpoint.clone()).await?
            }
        };
        let [_, secure] = ports.local_addrs();
        *lock(&ports.local_addrs) = [port.local_addr(), secure];
        let mut excluded = self.server.registry.handles();
        excluded.retain(|handle| {
            let is_gone = |&dialled: &IpAddr| !port.listens_on(dialled);
            !handle.is_on_secure_port() && handle.dialled.get().is_some_and(is_gone)
        });
        let (address, number) = port.endpoint.clone();
        let old_number = self.endpoint.1;
        self.start(port);
        let closed_sessions = shed_connections(&self.server, &excluded).await;
        if address == ListenAddress::Nowhere {
            info!(
                port = old_number,
                closed_sessions, "closed a client port and its connections"
            );
        } else {
            info!(%address, port = number, closed_sessions, "listening for clients on a new port");
        }
        Ok(())
    }

    fn tls(&self) -> Option<PortTls> {
        let has_tls = self.is_secure || self.server.config.client_port.accepts_tls;
        let mut tls = self.server.security.clients.clone().filter(|_| has_tls)?;
        tls.accepts_plain = !self.is_secure;
        Some(tls)
    }
}

const CLOSED: ClientEndpoint = (ListenAddress::Nowhere, 0);
