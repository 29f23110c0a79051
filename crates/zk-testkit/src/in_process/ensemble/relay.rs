//! Forwards connections to the members of an ensemble, and applies the faults of their networks.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::forwarding::{accept_connections, copy_with_faults};

/// The relays close the links of a member that is paused or disconnected for this time. So the
/// members can have long timeouts, which a busy machine does not exceed.
const LINK_TIMEOUT: Duration = Duration::from_secs(2);

/// The network of one member.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct MemberNetwork {
    /// `None` while the member does not run.
    pub(super) ports: Option<MemberPorts>,
    pub(super) is_disconnected: bool,
    pub(super) is_paused: bool,
    pub(super) delay: Duration,
}

/// The addresses on which a member listens. They change with each start.
#[derive(Debug, Clone, Copy)]
pub(super) struct MemberPorts {
    pub(super) client: SocketAddr,
    pub(super) secure_client: Option<SocketAddr>,
    pub(super) quorum: SocketAddr,
    pub(super) election: SocketAddr,
}

/// Forwards connections to one port of a member.
#[derive(Debug, Clone)]
pub(super) struct PortRelay {
    /// The network of the member that connects. `None` for clients.
    pub(super) from: Option<watch::Receiver<MemberNetwork>>,
    pub(super) to: watch::Receiver<MemberNetwork>,
    pub(super) port: fn(MemberPorts) -> SocketAddr,
}

impl PortRelay {
    /// Listens on a free port until the runtime ends, and returns the address.
    pub(super) async fn start(self, runtime: &Handle) -> io::Result<SocketAddr> {
        // A socket belongs to the runtime that opens it.
        let listener = runtime.spawn(TcpListener::bind((Ipv4Addr::LOCALHOST, 0)));
        let listener = listener.await??;
        let address = listener.local_addr()?;
        let forward = move |caller| self.clone().forward(caller);
        runtime.spawn(accept_connections(listener, forward));
        Ok(address)
    }

    async fn forward(self, caller: TcpStream) -> io::Result<()> {
        let Some(from) = self.from.clone() else {
            return self.copy_both_directions(caller).await;
        };
        tokio::select! {
            ended = self.copy_both_directions(caller) => ended,
            () = wait_for_link_timeout(from) => Ok(()),
            () = wait_for_link_timeout(self.to.clone()) => Ok(()),
        }
    }

    async fn copy_both_directions(&self, mut caller: TcpStream) -> io::Result<()> {
        self.wait_until_connected().await?;
        let ports = self.to.borrow().ports;
        let ports = ports.ok_or(io::ErrorKind::ConnectionRefused)?;
        let mut member = TcpStream::connect((self.port)(ports)).await?;
        caller.set_nodelay(true)?;
        member.set_nodelay(true)?;
        let ((from_caller, to_caller), (from_member, to_member)) = (caller.split(), member.split());
        let delay = || self.networks().map(|network| network.borrow().delay).sum();
        let wait_until_open = || self.wait_until_connected();
        tokio::try_join!(
            copy_with_faults(from_caller, to_member, delay, wait_until_open),
            copy_with_faults(from_member, to_caller, delay, wait_until_open)
        )?;
        Ok(())
    }

    /// Waits until both sides are connected to the network.
    async fn wait_until_connected(&self) -> io::Result<()> {
        while let Some(network) = self
            .networks()
            .find(|network| network.borrow().is_disconnected)
        {
            let mut network = network.clone();
            let connected = network.wait_for(|network| !network.is_disconnected).await;
            connected.map_err(io::Error::other)?;
        }
        Ok(())
    }

    fn networks(&self) -> impl Iterator<Item = &watch::Receiver<MemberNetwork>> {
        self.from.iter().chain([&self.to])
    }
}

async fn wait_for_link_timeout(mut network: watch::Receiver<MemberNetwork>) {
    let is_silent = |network: &MemberNetwork| network.is_paused || network.is_disconnected;
    while network.wait_for(is_silent).await.is_ok() {
        let recovered = network.wait_for(|network| !is_silent(network));
        if timeout(LINK_TIMEOUT, recovered).await.is_err() {
            return;
        }
    }
}
