//! The two ports for clients. A reconfig can move and close them.

use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::sync::{Arc, Mutex};

use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::task::TaskTracker;
use tracing::{error, info, warn};
use zk_proto::quorum::{Address, EnsembleServer};

use super::listener::{accept_connections, bind};
use crate::clients::shed_connections;
use crate::config::{ClientPortConfig, ListenAddress};
use crate::context::ServerContext;
use crate::error::ServerError;
use crate::mutex::lock;
use crate::security::PortTls;

/// `clientPort` or `secureClientPort`.
#[derive(Debug)]
pub(crate) struct ClientPort {
    /// The configured address. It is [`ListenAddress::Nowhere`] if the server lacks this port.
    address: watch::Sender<(ListenAddress, u16)>,
    /// The address of the listening socket, while the port is open.
    local_addr: Mutex<Option<SocketAddr>>,
    backlog: Option<NonZeroU32>,
    is_secure: bool,
}

impl ClientPort {
    /// The ordinary port and the secure one.
    pub(crate) fn both(config: &ClientPortConfig) -> [Arc<Self>; 2] {
        let secure = config.secure.clone().map(|it| (it.address, it.port));
        let secure = secure.unwrap_or((ListenAddress::Nowhere, 0));
        let ordinary = (config.address.clone(), config.port);
        [(ordinary, false), (secure, true)].map(|(address, is_secure)| {
            Arc::new(Self {
                address: watch::Sender::new(address),
                local_addr: Mutex::default(),
                backlog: config.backlog,
                is_secure,
            })
        })
    }

    /// The port on which clients connect, if it is open.
    pub(crate) fn number(&self) -> Option<u16> {
        self.local_addr().map(|address| address.port())
    }

    pub(crate) fn local_addr(&self) -> Option<SocketAddr> {
        *lock(&self.local_addr)
    }

    pub(crate) fn address(&self) -> ListenAddress {
        self.address.borrow().0.clone()
    }

    /// Opens the port at its configured address.
    pub(crate) async fn bind(&self) -> Result<BoundClientPort, ServerError> {
        let (address, port) = self.address.borrow().clone();
        let failed = |source| ServerError::Listen {
            address: format!("{address}, port {port}"),
            source,
        };
        let listeners = bind(&address, port, self.backlog).await.map_err(failed)?;
        let local = listeners.first().map(TcpListener::local_addr).transpose();
        let local_addr = local.map_err(failed)?;
        *lock(&self.local_addr) = local_addr;
        Ok(BoundClientPort {
            listeners,
            local_addr,
            configured: (address, port),
        })
    }

    /// Moves or closes the port, if this server's line in the membership has changed it.
    pub(crate) fn follow_server_line(
        &self,
        old: &EnsembleServer,
        new: &EnsembleServer,
        server: &ServerContext,
    ) {
        match (self.address_in(old), self.address_in(new)) {
            (before, Some(there)) if before != Some(there) => self.move_to(there),
            (Some(_), None) if self.may_close(new, server) => {
                self.address.send_replace((ListenAddress::Nowhere, 0));
            }
            (Some(before), None) => warn!(
                port = before.port,
                "the new server.N line lacks this client port, but it stays open: to close it, \
                 restart the server without the setting {}",
                self.key()
            ),
            _ => {}
        }
    }

    /// The last port stays open. Otherwise nobody could undo a reconfig that has left it out.
    fn may_close(&self, line: &EnsembleServer, server: &ServerContext) -> bool {
        let is_configured = |port: &Self| {
            let mut settings = server.config.explicit_settings.iter();
            port.address_in(line).is_some() || settings.any(|(key, _)| key == port.key())
        };
        let mut ports = server.client_ports.iter();
        !is_configured(self) && ports.any(|port| is_configured(port) && port.number().is_some())
    }

    fn address_in<'a>(&self, line: &'a EnsembleServer) -> Option<&'a Address> {
        if self.is_secure {
            line.secure_client_address()
        } else {
            line.client_address()
        }
    }

    const fn key(&self) -> &'static str {
        if self.is_secure {
            "secureClientPort"
        } else {
            "clientPort"
        }
    }

    fn move_to(&self, there: &Address) {
        let to = (ListenAddress::from(&there.host), there.port);
        self.address.send_if_modified(|address| {
            // A server without IPv6 listens on all IPv4 addresses.
            let is_everywhere = to.0 == ListenAddress::Any && address.0 == ListenAddress::AnyIpv4;
            let has_moved = to.1 != address.1 || (to.0 != address.0 && !is_everywhere);
            if has_moved {
                *address = to;
            }
            has_moved
        });
    }

    /// Accepts clients until it is cancelled. If a new membership moves the port, it opens the new
    /// port and keeps the existing connections. If the new port cannot be opened, it opens the old
    /// port again. Returns an error if that fails too.
    pub(crate) async fn accept_clients(
        self: Arc<Self>,
        mut bound: BoundClientPort,
        server: Arc<ServerContext>,
        connections: TaskTracker,
    ) -> ServerError {
        let tls = self.tls(&server).map(Arc::new);
        if self.is_secure && tls.is_none() {
            self.report_moves_without_tls().await;
        }
        let mut wanted = self.address.subscribe();
        loop {
            let mut acceptors = JoinSet::new();
            for listener in bound.listeners {
                let (server, tasks) = (Arc::clone(&server), connections.clone());
                let accepting = accept_connections(listener, tls.clone(), server, tasks);
                acceptors.spawn(connections.track_future(accepting));
            }
            tokio::select! {
                // A server without this port has no acceptors. It waits until it gets the port.
                Some(_) = acceptors.join_next() => {
                    return ServerError::UnexpectedExit("the acceptor");
                }
                _ = wanted.wait_for(|to| *to != bound.configured) => {}
            }
            // The new address may use the same port, so the old socket must be closed first.
            acceptors.shutdown().await;
            let moved = match self.bind().await {
                Ok(closed) if closed.local_addr.is_none() => {
                    let mut handles = server.registry.handles();
                    handles.retain(|handle| handle.is_on_secure_port() == self.is_secure);
                    let sessions = shed_connections(&server, &handles).await;
                    let port = bound.configured.1;
                    info!(port, sessions, "closed a client port and its connections");
                    Ok(closed)
                }
                Ok(moved) => {
                    let (address, port) = &moved.configured;
                    info!(%address, port, "listening for clients on a new port");
                    Ok(moved)
                }
                Err(error) => {
                    error!(%error, "cannot open the new client port; keeping the old one");
                    self.address.send_replace(bound.configured);
                    self.bind().await
                }
            };
            match moved {
                Ok(moved) => bound = moved,
                Err(error) => return error,
            }
        }
    }

    fn tls(&self, server: &ServerContext) -> Option<PortTls> {
        let has_tls = self.is_secure || server.config.client_port.accepts_tls;
        let mut tls = server.security.clients.clone().filter(|_| has_tls)?;
        tls.accepts_plain = !self.is_secure;
        Some(tls)
    }

    /// Never ends, so that a secure port never opens without TLS.
    async fn report_moves_without_tls(&self) {
        let mut wanted = self.address.subscribe();
        loop {
            _ = wanted.changed().await;
            error!("the new server.N line has a secure client port: restart the server to open it");
        }
    }
}

/// The listening sockets of a client port.
#[derive(Debug)]
pub(crate) struct BoundClientPort {
    listeners: Vec<TcpListener>,
    /// `None` if the server lacks this port.
    pub(crate) local_addr: Option<SocketAddr>,
    configured: (ListenAddress, u16),
}
