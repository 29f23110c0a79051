//! Forwards connections to the members of an ensemble, and applies the faults of their networks.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

/// The number of chunks that can be on their way in one direction of a connection.
const QUEUED_CHUNKS_MAX: usize = 64;
const CHUNK_BYTES: usize = 64 << 10;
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
    /// Listens on a free port until `tasks` is dropped, and returns the address.
    pub(super) async fn start(self, tasks: &mut JoinSet<()>) -> io::Result<SocketAddr> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        tasks.spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                let (caller, _) = listener.accept().await.expect("the relay can accept");
                connections.spawn(self.clone().forward(caller));
                // After an error, both sides notice that their connection is closed.
                while connections.try_join_next().is_some() {}
            }
        });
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
        tokio::try_join!(
            self.copy_one_direction(from_caller, to_member),
            self.copy_one_direction(from_member, to_caller)
        )?;
        Ok(())
    }

    /// Copies one direction. The queue keeps the delays of consecutive chunks from adding up.
    async fn copy_one_direction(
        &self,
        mut from: ReadHalf<'_>,
        mut to: WriteHalf<'_>,
    ) -> io::Result<()> {
        let (queue, mut chunks) = mpsc::channel(QUEUED_CHUNKS_MAX);
        let read = async move {
            loop {
                let mut chunk = Vec::with_capacity(CHUNK_BYTES);
                if from.read_buf(&mut chunk).await? == 0 {
                    return Ok(());
                }
                let delay: Duration = self.networks().map(|it| it.borrow().delay).sum();
                let sent = queue.send((Instant::now() + delay, chunk)).await;
                sent.map_err(io::Error::other)?;
            }
        };
        let write = async {
            while let Some((due, chunk)) = chunks.recv().await {
                if Instant::now() < due {
                    sleep_until(due).await;
                }
                self.wait_until_connected().await?;
                to.write_all(&chunk).await?;
            }
            self.wait_until_connected().await?;
            to.shutdown().await
        };
        tokio::try_join!(read, write).map(drop)
    }

    /// Waits until both sides are connected to the network.
    async fn wait_until_connected(&self) -> io::Result<()> {
        while let Some(network) = self.networks().find(|it| it.borrow().is_disconnected) {
            let mut network = network.clone();
            let connected = network.wait_for(|it| !it.is_disconnected).await;
            connected.map_err(io::Error::other)?;
        }
        Ok(())
    }

    fn networks(&self) -> impl Iterator<Item = &watch::Receiver<MemberNetwork>> {
        self.from.iter().chain([&self.to])
    }
}

async fn wait_for_link_timeout(mut network: watch::Receiver<MemberNetwork>) {
    let is_silent = |it: &MemberNetwork| it.is_paused || it.is_disconnected;
    while network.wait_for(is_silent).await.is_ok() {
        let recovered = network.wait_for(|it| !is_silent(it));
        if timeout(LINK_TIMEOUT, recovered).await.is_err() {
            return;
        }
    }
}
