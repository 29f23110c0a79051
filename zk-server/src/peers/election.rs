//! The election port: connections on which servers exchange votes and heartbeats.
//!
//! One task serves each connection. [`ElectionLinks`] decides which connections are kept. A peer
//! that does not answer delays only its own task.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadHalf, WriteHalf, split};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tracing::debug;
use zk_proto::quorum::{
    Address, ElectionMessage, InitialMessage, InitialMessageError, InitialMessageFormat,
    NOTIFICATION_BYTES_MAX,
};
use zk_proto::{FrameError, ServerId, split_frame};
use zk_server_core::QuorumInput;
use zk_server_core::election::links::{
    AcceptDecision, DialDecision, ElectionLinks, LinkEffect, LinkId, LinkRefusal, LinksConfig,
};
use zk_tls::MaybeTlsStream;

use super::unreachable::UnreachableVoters;
use super::{FromPeer, PeerContext, PeerPort, socket};
use crate::limits::log_limit::warn_limited;
use crate::limits::slots::{SlotGuard, SlotOwner, SlotPool};
use crate::net;

/// Maximum size of one read.
const READ_BUFFER_BYTES: usize = 4 << 10;

/// Events of the election port, for the loop.
#[derive(Debug)]
pub(crate) enum ElectionEvent {
    /// Another server connected and identified itself.
    Accepted {
        /// The connection.
        link: LinkId,
        /// The server that connected.
        from: ServerId,
        /// Where to connect back to that server, if no `server.N` line contains its id.
        listens_at: Vec<Address>,
        /// The address from which it connected.
        peer: SocketAddr,
        /// Sends to the connection's task. When this is dropped, the task closes the connection.
        to_task: VoterSender,
    },
    /// This server connected to another server.
    Dialled {
        /// The connection.
        link: LinkId,
        /// The other server.
        to: ServerId,
        /// Sends to the connection's task.
        to_task: VoterSender,
    },
    /// This server could not connect to another server.
    DialFailed {
        /// The other server.
        to: ServerId,
        /// The reason.
        error: io::Error,
    },
    /// A vote or a heartbeat arrived.
    Received {
        /// The connection.
        link: LinkId,
        /// The message.
        message: ElectionMessage,
    },
    /// The last message has been written to the socket.
    Written {
        /// The connection.
        link: LinkId,
    },
    /// The connection has closed.
    Closed {
        /// The connection.
        link: LinkId,
    },
}

/// Sends messages to a connection's task. When it is dropped, the task writes the remaining
/// messages and closes the connection. If this server has opened the connection, the first message
/// is the initial message. All others are frames, and the task reports when each is written.
type VoterSender = mpsc::UnboundedSender<Bytes>;

/// The loop's view of the connections on the election port.
#[derive(Debug)]
pub(crate) struct ElectionConnections {
    links: ElectionLinks<Bytes>,
    peers: Arc<PeerContext>,
    initial_bytes: Bytes,
    /// The connections that [`ElectionLinks`] keeps.
    open_links: BTreeMap<LinkId, OpenLink>,
    unreachable: UnreachableVoters,
}

#[derive(Debug)]
struct OpenLink {
    peer: ServerId,
    to_task: VoterSender,
}

impl ElectionConnections {
    /// Starts to connect to the voters.
    pub(crate) fn new(peers: Arc<PeerContext>, now: Duration) -> Self {
        let own_id = peers.own_id;
        let config = LinksConfig {
            dial_timeout: peers.config.election_connect_timeout,
            ..LinksConfig::new(own_id, rand::random())
        };
        let (mut links, mut unreachable) =
            (ElectionLinks::new(config), UnreachableVoters::default());
        let voters = peers.voters();
        unreachable.set_voters(&voters);
        links.set_members(now, voters);
        Self {
            links,
            initial_bytes: initial_message(&peers),
            peers,
            open_links: BTreeMap::new(),
            unreachable,
        }
    }

    /// Updates the voters and all addresses after a change of the membership.
    pub(crate) fn set_members(&mut self, now: Duration) {
        self.initial_bytes = initial_message(&self.peers);
        let voters = self.peers.voters();
        self.unreachable.set_voters(&voters);
        self.links.set_members(now, voters);
    }

    /// The time at which [`on_tick`](Self::on_tick) is due.
    pub(crate) fn next_deadline(&self) -> Option<Duration> {
        self.links.next_deadline()
    }

    pub(crate) fn on_tick(&mut self, now: Duration) {
        self.links.on_tick(now);
    }

    /// Sends a message. It replaces one of the same kind that still waits for the same server.
    pub(crate) fn send(&mut self, to: ServerId, message: &ElectionMessage) {
        let mut frame = BytesMut::new();
        message.encode_frame(&mut frame);
        match message {
            ElectionMessage::Vote(_) => self.links.send(to, frame.freeze()),
            ElectionMessage::Heartbeat(_) => self.links.send_heartbeat(to, frame.freeze()),
        }
    }

    /// Handles an event. Returns a message that has arrived on a current connection, with its
    /// sender.
    pub(crate) fn on_event(
        &mut self,
        now: Duration,
        event: ElectionEvent,
    ) -> Option<(ServerId, ElectionMessage)> {
        match event {
            ElectionEvent::Accepted {
                link,
                from,
                listens_at,
                peer,
                to_task,
            } => match self.links.on_accepted(now, link, from, listens_at) {
                AcceptDecision::Keep(peer) => self.add_open_link(link, peer, to_task),
                AcceptDecision::CallBack => {
                    debug!(%from, "a server with a smaller id connected; connecting back")
                }
                AcceptDecision::Refuse(reason) => {
                    let reason = describe_refusal(reason);
                    warn_limited!(
                        %from, %peer, %reason,
                        "refusing a connection to the election port"
                    );
                }
            },
            ElectionEvent::Dialled { link, to, to_task } => {
                self.unreachable.record_dial_result(to, None);
                match self.links.on_dialled(now, to, link) {
                    DialDecision::Keep => {
                        send_to_task(&to_task, self.initial_bytes.clone());
                        self.add_open_link(link, to, to_task);
                    }
                    DialDecision::Announce => send_to_task(&to_task, self.initial_bytes.clone()),
                    DialDecision::Drop => {}
                }
            }
            ElectionEvent::DialFailed { to, error } => {
                self.unreachable.record_dial_result(to, Some(error));
                self.links.on_dial_failed(now, to);
            }
            ElectionEvent::Received { link, message } => {
                let from = self.open_links.get(&link)?.peer;
                let counts = self.links.is_current(from, link);
                return counts.then_some((from, message));
            }
            ElectionEvent::Written { link } => {
                if let Some(open) = self.open_links.get(&link) {
                    self.links.on_written(open.peer, link);
                }
            }
            ElectionEvent::Closed { link } => {
                if let Some(open) = self.open_links.remove(&link) {
                    self.links.on_closed(now, open.peer, link);
                }
            }
        }
        None
    }

    fn add_open_link(&mut self, link: LinkId, peer: ServerId, to_task: VoterSender) {
        self.open_links.insert(link, OpenLink { peer, to_task });
    }

    /// Executes the effects of [`ElectionLinks`]. Returns at the first one that the core must
    /// process.
    pub(crate) fn next_input(&mut self, now: Duration) -> Option<QuorumInput> {
        while let Some(effect) = self.links.next_effect() {
            match effect {
                LinkEffect::Dial {
                    peer,
                    announced_addresses: called_from,
                    timeout,
                } => dial(&self.peers, peer, called_from, timeout),
                LinkEffect::Write { link, message, .. } => {
                    if let Some(open) = self.open_links.get(&link) {
                        send_to_task(&open.to_task, message);
                    }
                }
                LinkEffect::Close { link } => {
                    self.open_links.remove(&link);
                }
                LinkEffect::Up { peer } => {
                    self.unreachable.on_reachable(peer);
                    return Some(QuorumInput::VoterConnected(peer));
                }
                LinkEffect::Down { peer } => return Some(QuorumInput::VoterDisconnected(peer)),
                LinkEffect::Unreachable { peer } => {
                    let addresses = self.peers.addresses(peer, PeerPort::Election);
                    self.unreachable.on_unreachable(now, peer, &addresses);
                    return Some(QuorumInput::VoterUnreachable(peer));
                }
            }
        }
        None
    }
}

/// The text of a refusal in the log.
fn describe_refusal(refusal: LinkRefusal) -> &'static str {
    match refusal {
        LinkRefusal::OwnId => "the peer has this server's id; check the myid of both servers",
        LinkRefusal::BadId => "the peer's server id is negative",
        LinkRefusal::TooManyNonVoters => "too many connections from servers that are not members",
    }
}

/// The first message that this server sends on a connection that it opened.
fn initial_message(peers: &PeerContext) -> Bytes {
    let message = InitialMessage {
        form: if peers.config.allows_many_addresses {
            InitialMessageFormat::V2
        } else {
            InitialMessageFormat::V1
        },
        server: peers.own_id,
        addresses: peers.own_addresses(PeerPort::Election),
    };
    let mut initial_bytes = BytesMut::new();
    message.encode(&mut initial_bytes);
    initial_bytes.freeze()
}

/// Sends a message to a task. If the task has ended, it has already reported that.
fn send_to_task(to_task: &VoterSender, message: Bytes) {
    _ = to_task.send(message);
}

/// Accepts connections. [`ElectionLinks`] limits the number of those that have identified
/// themselves.
pub(super) async fn accept_connections(listener: TcpListener, peers: Arc<PeerContext>) {
    let slots = SlotPool::new("connections without a server id", socket::UNIDENTIFIED_MAX);
    loop {
        let is_member = |address| peers.resolver.is_known(address);
        let (stream, peer, slot) = net::accept(&listener, &slots, is_member).await;
        socket::set_options(&stream, peers.config.has_keep_alive);
        let serving = Arc::clone(&peers);
        peers.spawn(async move { serve_accepted(&serving, stream, peer, slot).await });
    }
}

/// Waits until the caller identifies itself, then serves the connection. Closes the connection if
/// newer connections need its slot first.
async fn serve_accepted(peers: &PeerContext, stream: TcpStream, peer: SocketAddr, slot: SlotGuard) {
    let introduced = read_peer_identity(peers, stream, peer, &slot.owner);
    let introduced = slot.owner.displaced.run_until_cancelled(introduced);
    if let Some((link, stream, input, orders)) = introduced.await.flatten() {
        drop(slot);
        serve(peers, link, stream, input, orders).await;
    }
}

/// Reads the caller's id and reports the caller to the loop. Returns `None` if the caller is not a
/// server.
async fn read_peer_identity(
    peers: &PeerContext,
    stream: TcpStream,
    peer: SocketAddr,
    owner: &Arc<SlotOwner>,
) -> Option<(
    LinkId,
    MaybeTlsStream,
    BytesMut,
    mpsc::UnboundedReceiver<Bytes>,
)> {
    if !peers.admits_address(peer).await {
        return None;
    }
    let mut stream = peers.accept_tls(stream, peer, owner).await?;
    let mut input = BytesMut::new();
    let within = peers.config.election_connect_timeout;
    let initial_bytes = timeout(within, read_initial_message(&mut stream, &mut input)).await;
    let message = match initial_bytes {
        Ok(Ok(message)) => message,
        Ok(Err(ended)) => {
            debug!(%peer, %ended, "a connection to the election port did not come from a server");
            return None;
        }
        Err(_) => {
            debug!(%peer, "a connection to the election port sent nothing");
            return None;
        }
    };
    peers
        .accept_login(&mut stream, &mut input, peer, owner)
        .await?;
    let link = peers.next_election_link_id();
    let (to_task, orders) = mpsc::unbounded_channel();
    let event = ElectionEvent::Accepted {
        link,
        from: message.server,
        listens_at: peers.dial_back_addresses(&message, peer),
        peer,
        to_task,
    };
    send_to_loop(peers, event).await;
    Some((link, stream, input, orders))
}

async fn read_initial_message(
    stream: &mut MaybeTlsStream,
    input: &mut BytesMut,
) -> Result<InitialMessage, ElectionLinkError> {
    loop {
        if let Some(message) = InitialMessage::split_from(input)? {
            return Ok(message);
        }
        input.reserve(READ_BUFFER_BYTES);
        if stream.read_buf(input).await? == 0 {
            return Err(ElectionLinkError::ClosedByPeer);
        }
    }
}

/// Connects to a server at its configured addresses. If there are none, connects back to
/// `called_from`.
fn dial(peers: &Arc<PeerContext>, to: ServerId, called_from: Vec<Address>, within: Duration) {
    let dialling = Arc::clone(peers);
    peers.spawn(async move {
        let mut addresses = dialling.addresses(to, PeerPort::Election);
        if addresses.is_empty() {
            addresses = called_from;
        }
        let has_keep_alive = dialling.config.has_keep_alive;
        match socket::dial(&dialling.resolver, &addresses, within, has_keep_alive).await {
            // A server that is loading its data accepts connections, but makes no handshake. The
            // election must know that it is there (ADR 14), so the link counts from here.
            Ok((stream, host)) => {
                let link = dialling.next_election_link_id();
                let (to_task, mut orders) = mpsc::unbounded_channel();
                send_to_loop(&dialling, ElectionEvent::Dialled { link, to, to_task }).await;
                match introduce(&dialling, stream, &host, &mut orders).await {
                    Some((stream, input)) => serve(&dialling, link, stream, input, orders).await,
                    None => send_to_loop(&dialling, ElectionEvent::Closed { link }).await,
                }
            }
            Err(error) => {
                debug!(%to, %error, "cannot connect to an election port");
                send_to_loop(&dialling, ElectionEvent::DialFailed { to, error }).await;
            }
        }
    });
}

/// Authenticates a connection that this server has opened, and sends the initial message. Returns
/// `None` if that fails, or if the loop does not want the connection.
async fn introduce(
    peers: &PeerContext,
    stream: TcpStream,
    host: &str,
    orders: &mut mpsc::UnboundedReceiver<Bytes>,
) -> Option<(MaybeTlsStream, BytesMut)> {
    let initial_message = orders.recv().await?;
    let (mut stream, mut input) = (peers.connect_tls(stream, host).await.ok()?, BytesMut::new());
    write_message(peers, &mut stream, &initial_message)
        .await
        .ok()?;
    peers
        .authenticate(&mut stream, &mut input, host)
        .await
        .ok()?;
    Some((stream, input))
}

impl PeerContext {
    fn next_election_link_id(&self) -> LinkId {
        LinkId(self.next_link_id())
    }

    /// Returns the addresses for a connection back to a caller that is in no `server.N` line.
    ///
    /// A caller can claim any address, and this server would connect to it from inside its network.
    /// So only the claimed ports are used, with the address from which the caller connects. If no
    /// reconfig can add the caller to the ensemble, there is no connection back.
    fn dial_back_addresses(&self, caller: &InitialMessage, peer: SocketAddr) -> Vec<Address> {
        if !self.is_reconfig_enabled || self.is_member(caller.server) {
            return Vec::new();
        }
        let listens_at = |named: &Address| {
            // A caller on the loopback interface runs on this machine, so any loopback address that
            // it claims is safe.
            let is_local = |ip: &IpAddr| ip.is_loopback() && peer.ip().is_loopback();
            let named_ip = named.host.as_str().parse().ok().filter(is_local);
            SocketAddr::new(named_ip.unwrap_or(peer.ip()), named.port)
        };
        let addresses: BTreeSet<_> = caller.addresses.iter().map(listens_at).collect();
        let parse = |address: SocketAddr| Address::parse(&address.to_string());
        addresses.into_iter().filter_map(parse).collect()
    }
}

/// Sends an event to the loop. If the loop has ended, the event is dropped.
async fn send_to_loop(peers: &PeerContext, event: ElectionEvent) {
    _ = peers.from_election.send(FromPeer::Election(event)).await;
}

/// The reason why a connection ended.
#[derive(Debug, thiserror::Error)]
enum ElectionLinkError {
    #[error("closed by this server")]
    ClosedLocally,
    #[error("closed by the other server")]
    ClosedByPeer,
    #[error("the other server does not read")]
    WriteTimeout,
    #[error(transparent)]
    BadInitialMessage(#[from] InitialMessageError),
    #[error("not a frame: {0}")]
    BadFrame(#[from] FrameError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Serves a connection until it ends, and reports the end to the loop.
async fn serve(
    peers: &PeerContext,
    link: LinkId,
    stream: MaybeTlsStream,
    input: BytesMut,
    orders: mpsc::UnboundedReceiver<Bytes>,
) {
    socket::set_tcp_user_timeout(stream.socket(), peers.config.election_connect_timeout);
    let (reader, writer) = split(stream);
    let ended = tokio::select! {
        biased;
        ended = write_frames(peers, link, writer, orders) => ended,
        ended = read_frames(peers, link, reader, input) => ended,
    };
    debug!(?link, %ended, "connection on the election port ended");
    send_to_loop(peers, ElectionEvent::Closed { link }).await;
}

async fn write_frames(
    peers: &PeerContext,
    link: LinkId,
    mut socket: WriteHalf<MaybeTlsStream>,
    mut orders: mpsc::UnboundedReceiver<Bytes>,
) -> ElectionLinkError {
    while let Some(frame) = orders.recv().await {
        if let Err(ended) = write_message(peers, &mut socket, &frame).await {
            return ended;
        }
        send_to_loop(peers, ElectionEvent::Written { link }).await;
    }
    ElectionLinkError::ClosedLocally
}

async fn write_message(
    peers: &PeerContext,
    socket: &mut (impl AsyncWrite + Unpin),
    message: &[u8],
) -> Result<(), ElectionLinkError> {
    let write = async {
        socket.write_all(message).await?;
        socket.flush().await
    };
    let written = timeout(peers.config.election_connect_timeout, write).await;
    Ok(written.or(Err(ElectionLinkError::WriteTimeout))??)
}

async fn read_frames(
    peers: &PeerContext,
    link: LinkId,
    mut socket: ReadHalf<MaybeTlsStream>,
    mut input: BytesMut,
) -> ElectionLinkError {
    loop {
        match split_frame(&mut input, NOTIFICATION_BYTES_MAX) {
            Ok(Some(frame)) => match ElectionMessage::decode(&frame) {
                Ok(message) => {
                    send_to_loop(peers, ElectionEvent::Received { link, message }).await;
                }
                Err(error) => {
                    warn_limited!(?link, %error, "ignoring an invalid vote");
                }
            },
            Ok(None) => {
                input.reserve(READ_BUFFER_BYTES);
                match socket.read_buf(&mut input).await {
                    Ok(0) => return ElectionLinkError::ClosedByPeer,
                    Ok(_) => {}
                    Err(error) => return error.into(),
                }
            }
            Err(error) => return error.into(),
        }
    }
}
