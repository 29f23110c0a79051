//! The links between members, and their faults.
//!
//! ```text
//!            ┌──────────────── relay i → j, one a port ────────────────┐
//! member i ─►│ accept ─► (address sent) ─► queue ─► delay, block ─► … │─► member j
//!          ◄─│ …                ◄─ delay, block ◄─ queue ◄─            │◄─
//!            └──────────────────────────────────────────────────────────┘
//! ```
//!
//! A blocked direction keeps its bytes back and delivers them later, as TCP does. It also keeps
//! back the end of a connection. While either direction is blocked, no connection can be opened,
//! because a handshake needs both.
//!
//! A relay does not interpret the bytes, except for the first message on an election port. In this
//! message a member sends the address for connections back to it. That address must belong to a
//! relay, too.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio::time::Instant;
use zk_proto::quorum::{Address, InitialMessage};
use zk_testkit::forwarding::{accept_connections, copy_with_faults};

use super::subnet::{PeerPort, Subnet};

/// How long a relay tries to reach the quorum port of a member. A leader begins to listen a moment
/// after its election. The election port of a dead member refuses connections at once.
const QUORUM_DIAL_TIMEOUT: Duration = Duration::from_secs(1);
const REDIAL_INTERVAL: Duration = Duration::from_millis(10);

/// The faults of the links.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct LinkFaults {
    /// Directions (from, to) whose bytes are kept back.
    blocked_directions: BTreeSet<(u8, u8)>,
    /// Links whose connections are closed as soon as they are opened. The smaller number comes
    /// first.
    cut_links: BTreeSet<(u8, u8)>,
    delays: BTreeMap<(u8, u8), Duration>,
}

impl LinkFaults {
    fn is_blocked(&self, from: u8, to: u8) -> bool {
        self.blocked_directions.contains(&(from, to))
    }

    fn is_cut(&self, one: u8, other: u8) -> bool {
        self.cut_links.contains(&(one.min(other), one.max(other)))
    }

    fn delay(&self, from: u8, to: u8) -> Duration {
        self.delays.get(&(from, to)).copied().unwrap_or_default()
    }
}

/// Relays between all members. Dropping this closes every connection.
#[derive(Debug)]
pub struct FaultyLinks {
    faults: watch::Sender<LinkFaults>,
    _runtime: Runtime,
}

impl FaultyLinks {
    pub(super) fn start(subnet: &Subnet, sids: &[u8]) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .expect("a runtime starts");
        let faults = watch::Sender::default();
        for (from, to) in distinct_pairs(sids, sids) {
            for port in [PeerPort::Quorum, PeerPort::Election] {
                let relay = Relay {
                    from,
                    to,
                    port,
                    target_address: subnet.peer_address(to, port),
                    return_address: SocketAddr::new(subnet.relay_ip(to, from), port.number()),
                    faults: faults.subscribe(),
                };
                let at = SocketAddr::new(subnet.relay_ip(from, to), port.number());
                let listener = runtime
                    .block_on(TcpListener::bind(at))
                    .unwrap_or_else(|error| panic!("{at}: {error}"));
                let forward = move |dialler| relay.clone().forward(dialler);
                runtime.spawn(accept_connections(listener, forward));
            }
        }
        Self {
            faults,
            _runtime: runtime,
        }
    }

    /// Keeps back the bytes from one member to another.
    pub fn block(&self, from: u8, to: u8) {
        self.update_faults(|faults| _ = faults.blocked_directions.insert((from, to)));
    }

    /// Keeps back all bytes between two groups.
    pub fn partition(&self, some: &[u8], others: &[u8]) {
        self.update_faults(|faults| {
            faults
                .blocked_directions
                .extend(distinct_pairs(some, others));
            faults
                .blocked_directions
                .extend(distinct_pairs(others, some));
        });
    }

    /// Closes the connections between two groups, and all that are opened later.
    pub fn cut(&self, some: &[u8], others: &[u8]) {
        let links =
            distinct_pairs(some, others).map(|(one, other)| (one.min(other), one.max(other)));
        self.update_faults(|faults| faults.cut_links.extend(links));
    }

    /// Delays each byte from one member to another.
    pub fn delay(&self, from: u8, to: u8, delay: Duration) {
        self.update_faults(|faults| _ = faults.delays.insert((from, to), delay));
    }

    /// Ends all faults. The bytes that were kept back arrive.
    pub fn heal(&self) {
        self.update_faults(|faults| *faults = LinkFaults::default());
    }

    fn update_faults(&self, change: impl FnOnce(&mut LinkFaults)) {
        self.faults.send_modify(change);
    }
}

/// All pairs of one of `some` and one of `others`, except for pairs of the same member.
fn distinct_pairs(some: &[u8], others: &[u8]) -> impl Iterator<Item = (u8, u8)> {
    let pairs = some
        .iter()
        .flat_map(|&one| others.iter().map(move |&other| (one, other)));
    pairs.filter(|(one, other)| one != other)
}

/// Forwards connections from one member to one port of another.
#[derive(Debug, Clone)]
struct Relay {
    from: u8,
    to: u8,
    port: PeerPort,
    /// The member's own address.
    target_address: SocketAddr,
    /// The address at which the dialled member finds the dialling one.
    return_address: SocketAddr,
    faults: watch::Receiver<LinkFaults>,
}

impl Relay {
    /// Carries one connection until a member closes it or the link is cut. For both members, a
    /// failure looks like the end of the connection.
    async fn forward(self, dialler: TcpStream) -> io::Result<()> {
        tokio::select! {
            ended = self.copy_both_directions(dialler) => ended,
            cut = self.wait_for_faults(|faults| faults.is_cut(self.from, self.to)) => cut,
        }
    }

    async fn copy_both_directions(&self, mut dialler: TcpStream) -> io::Result<()> {
        let (from, to) = (self.from, self.to);
        self.wait_for_faults(|faults| !faults.is_blocked(from, to) && !faults.is_blocked(to, from))
            .await?;
        let mut member = self.dial().await?;
        dialler.set_nodelay(true)?;
        member.set_nodelay(true)?;
        let (mut from_dialler, to_dialler) = dialler.split();
        let (from_member, to_member) = member.split();
        let first_bytes = match self.port {
            PeerPort::Quorum => BytesMut::new(),
            PeerPort::Election => self.rewrite_initial_message(&mut from_dialler).await?,
        };
        let from_dialler = first_bytes.chain(from_dialler);
        tokio::select! {
            ended = self.copy_one_direction((from, to), from_dialler, to_member) => ended,
            ended = self.copy_one_direction((to, from), from_member, to_dialler) => ended,
        }
    }

    async fn dial(&self) -> io::Result<TcpStream> {
        let began = Instant::now();
        loop {
            match TcpStream::connect(self.target_address).await {
                Err(_)
                    if self.port == PeerPort::Quorum && began.elapsed() < QUORUM_DIAL_TIMEOUT =>
                {
                    tokio::time::sleep(REDIAL_INTERVAL).await;
                }
                dialled => return dialled,
            }
        }
    }

    /// Reads the first message on an election port, and replaces its address by that of the relay
    /// for the way back. Returns that message, and the bytes that were read after it.
    async fn rewrite_initial_message(&self, dialler: &mut ReadHalf<'_>) -> io::Result<BytesMut> {
        let mut input = BytesMut::new();
        let mut message = loop {
            if dialler.read_buf(&mut input).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            let decoded = InitialMessage::split_from(&mut input).map_err(io::Error::other)?;
            if let Some(message) = decoded {
                break message;
            }
        };
        message.addresses.fill(Address {
            host: self.return_address.ip().into(),
            port: self.return_address.port(),
        });
        let mut output = BytesMut::new();
        message.encode(&mut output);
        output.extend_from_slice(&input);
        Ok(output)
    }

    async fn copy_one_direction(
        &self,
        (from, to): (u8, u8),
        reader: impl AsyncRead + Unpin,
        writer: WriteHalf<'_>,
    ) -> io::Result<()> {
        let delay = || self.faults.borrow().delay(from, to);
        let wait_until_open = || self.wait_for_faults(|faults| !faults.is_blocked(from, to));
        copy_with_faults(reader, writer, delay, wait_until_open).await
    }

    async fn wait_for_faults(&self, condition: impl Fn(&LinkFaults) -> bool) -> io::Result<()> {
        let mut faults = self.faults.clone();
        faults.wait_for(condition).await.map_err(io::Error::other)?;
        Ok(())
    }
}
