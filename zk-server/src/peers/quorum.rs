//! The quorum port: links between a leader and its learners.
//!
//! One task serves each link. It sends the packets that it reads together to the loop as one
//! message. It writes the packets of one iteration of the loop together.
//!
//! After a SNAP packet, the stream contains a snapshot. The task passes the bytes to storage until
//! storage has found the end of the snapshot. Then packets follow again.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io::{self, IoSlice, Write};
use std::marker::PhantomData;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use futures::future::join3;
use tokio::io::{AsyncReadExt, AsyncWriteExt, split};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::error::SendError;
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tracing::{debug, info, warn};
use zk_proto::quorum::{
    FromLeader, FromLearner, HistoryReport, Packet, missing_data_bytes, split_packet,
};
use zk_proto::{DecodeError, Record as _, ServerId};
use zk_server_core::{LearnerPort, QuorumLink};
use zk_startup::SnapshotViewSource;
use zk_storage::send_snapshot;
use zk_tls::MaybeTlsStream;

use super::send_queue::DRAIN_TIMEOUT;
use super::{
    ChunkStream, FromPeer, LinkTraffic, PeerContext, PeerPort, SendQueue, ToPeer, format_addresses,
    socket,
};
use crate::limits::log_limit::warn_limited;
use crate::limits::slots::{SlotGuard, SlotOwner, SlotPool};
use crate::net;
use crate::net::read_buffer::reserve_exact;
use crate::stats::LearnerStats;

/// Maximum number of connected learners. Members and other servers are counted separately.
const LEARNERS_MAX: usize = 1024;
/// Maximum length of a learner's first packet, which has its id and its `server.N` line.
const FIRST_PACKET_BYTES_MAX: usize = 4096 + HistoryReport::ENCODED_BYTES_MAX;
/// Size of a read buffer, and the free space below which the task allocates another one.
const READ_BUFFER_BYTES: usize = 128 << 10;
const READ_SPACE_BYTES_MIN: usize = 4 << 10;
/// Maximum number of packets in one message to the loop. More packets follow in the next message.
const PACKETS_PER_MESSAGE: usize = 1024;
/// A message has room for this many packets from the start, because growing would copy them.
const PACKETS_RESERVED_MAX: usize = 32;
/// Maximum number of buffers in one write.
const SLICES_PER_WRITE: usize = 256;
/// Maximum number of chunks of a snapshot that wait for storage or for the socket.
const CHUNKS_WAITING_MAX: usize = 8;

type ReadHalf<'a> = tokio::io::ReadHalf<&'a mut MaybeTlsStream>;
type WriteHalf<'a> = tokio::io::WriteHalf<&'a mut MaybeTlsStream>;

/// Events of a link, for the loop.
#[derive(Debug)]
pub(crate) enum QuorumEvent {
    /// A learner connected.
    Accepted {
        /// The link.
        link: QuorumLink,
        /// The port on which the learner connected.
        port: LearnerPort,
        /// The address of the learner.
        peer: SocketAddr,
        /// The queue of packets for the learner.
        outgoing: Arc<SendQueue>,
    },
    /// Packets from a learner, at least one.
    FromLearner {
        /// The link.
        link: QuorumLink,
        /// The packets, in order.
        packets: Vec<FromLearner>,
    },
    /// This server has connected to the leader.
    Dialled {
        /// The number of the attempt, from the core's request.
        attempt: u64,
        /// The link.
        link: QuorumLink,
        /// The address of the leader.
        peer: SocketAddr,
        /// The queue of packets for the leader.
        outgoing: Arc<SendQueue>,
    },
    /// This server cannot connect to the leader.
    DialFailed {
        /// The number of the attempt, from the core's request.
        attempt: u64,
    },
    /// Packets from the leader, at least one.
    FromLeader {
        /// The link.
        link: QuorumLink,
        /// The packets, in order.
        packets: Vec<FromLeader>,
        /// The snapshot that follows, if the last packet is SNAP.
        snapshot: Option<SnapshotStream>,
    },
    /// Another part of a snapshot or of the log was written to a learner.
    TransferProgress(QuorumLink),
    /// The link has closed.
    Closed(QuorumLink),
}

/// The snapshot that follows a SNAP packet.
#[derive(Debug)]
pub(crate) struct SnapshotStream {
    /// The bytes after the SNAP packet. The last chunks can also contain the packets after the
    /// snapshot. The channel closes if the link breaks.
    pub(crate) chunks: mpsc::Receiver<Bytes>,
    /// Returns the bytes after the snapshot to the link, which then reads packets again.
    pub(crate) trailing_bytes: oneshot::Sender<Bytes>,
}

impl SnapshotStream {
    /// The stream of a link that has already closed.
    pub(crate) fn already_closed() -> Self {
        let (_, chunks) = mpsc::channel(1);
        let (trailing_bytes, _) = oneshot::channel();
        Self {
            chunks,
            trailing_bytes,
        }
    }
}

/// Accepts learners, even if this server cannot serve them. The core decides about each one.
pub(super) async fn accept(listener: TcpListener, peers: Arc<PeerContext>, port: LearnerPort) {
    let unidentified = SlotPool::new("connections without a server id", socket::UNIDENTIFIED_MAX);
    // Members have their own limit, so that unknown servers cannot take their slots.
    let slots = ["members", "other learners"].map(|name| SlotPool::new(name, LEARNERS_MAX));
    loop {
        let is_member = |address| peers.resolver.is_known(address);
        let (stream, peer, slot) = net::accept(&listener, &unidentified, is_member).await;
        socket::set_options(&stream, peers.config.has_keep_alive);
        let (serving, slots) = (Arc::clone(&peers), slots.clone());
        peers.spawn(async move {
            serve_accepted(&serving, &slots, stream, peer, port, slot).await;
        });
    }
}

/// Waits for the learner's first packet, then serves the link. Closes the connection if newer
/// connections need its slot first.
async fn serve_accepted(
    peers: &PeerContext,
    [members, others]: &[Arc<SlotPool>; 2],
    stream: TcpStream,
    peer: SocketAddr,
    port: LearnerPort,
    slot: SlotGuard,
) {
    let mut input = BytesMut::new();
    let introduced = read_peer_identity(peers, stream, peer, &slot.owner, &mut input);
    let introduced = slot.owner.displaced.run_until_cancelled(introduced);
    let Some((stream, introduced)) = introduced.await.flatten() else {
        return;
    };
    drop(slot);
    let server = match &introduced {
        FromLearner::FollowerInfo { info, .. } | FromLearner::ObserverInfo { info, .. } => {
            info.as_ref().map(|info| info.server)
        }
        _ => None,
    };
    let member = server.filter(|&server| peers.is_member(server));
    let slots = if member.is_some() { members } else { others };
    let slot = slots.take(SlotOwner::new(peer.ip()), 1);
    let link = QuorumLink(peers.next_link_id());
    let learner = LearnerStats::register(&peers.stats, peers.clock, link, peer, member);
    let outgoing = SendQueue::new(peers.queue_bytes_max).with_server(server);
    let outgoing = Arc::new(outgoing.with_learner_stats(learner));
    outgoing.traffic.count_received(introduced.to_bytes().len());
    let to_loop = &peers.to_loop;
    let accepted = QuorumEvent::Accepted {
        link,
        port,
        peer,
        outgoing: Arc::clone(&outgoing),
    };
    let introduced = QuorumEvent::FromLearner {
        link,
        packets: vec![introduced],
    };
    let reader = PacketReader::<FromLearner>::new(peers, to_loop, link, &outgoing.traffic);
    let serving = serve(
        peer,
        stream,
        &outgoing,
        [accepted, introduced],
        reader,
        input,
    );
    let make_room = async {
        let displaced = &slot.owner.displaced;
        let closed = displaced.run_until_cancelled(outgoing.closed()).await;
        if closed.is_none() {
            warn_limited!(
                server = outgoing.server, %peer,
                "closing the link to a learner, because the quorum port has too many; check who \
                 can reach that port"
            );
        }
        outgoing.close();
    };
    // The address check may take long. The learner does not wait for it.
    let check = peers.warn_if_unknown_address(server, peer);
    join3(serving, make_room, check).await;
}

/// Authenticates the connection, and reads the first packet, which must identify the learner.
async fn read_peer_identity(
    peers: &PeerContext,
    stream: TcpStream,
    peer: SocketAddr,
    owner: &Arc<SlotOwner>,
    input: &mut BytesMut,
) -> Option<(MaybeTlsStream, FromLearner)> {
    if !peers.admits_address(peer).await {
        return None;
    }
    let mut stream = peers.accept_tls(stream, peer, owner).await?;
    peers.accept_login(&mut stream, input, peer, owner).await?;
    let read = async {
        loop {
            if let Some(packet) = split_packet::<FromLearner>(input, FIRST_PACKET_BYTES_MAX)? {
                return Ok(packet);
            }
            input.reserve(FIRST_PACKET_BYTES_MAX);
            if stream.read_buf(input).await? == 0 {
                return Err(QuorumLinkError::ClosedByPeer);
            }
        }
    };
    let ended = match timeout(peers.snapshot_stall_timeout, read).await {
        Ok(Ok(packet @ (FromLearner::FollowerInfo { .. } | FromLearner::ObserverInfo { .. }))) => {
            return Some((stream, packet));
        }
        Ok(Ok(_)) => QuorumLinkError::MissingId,
        Ok(Err(ended)) => ended,
        Err(_) => QuorumLinkError::IdTimeout,
    };
    match ended {
        QuorumLinkError::BadPacket(_) | QuorumLinkError::MissingId => {
            warn_limited!(
                %peer, %ended,
                "invalid learner handshake on the quorum port; closing the connection"
            );
        }
        _ => debug!(%peer, %ended, "invalid learner handshake on the quorum port"),
    }
    None
}

/// Connects to the leader, or to a follower that accepts observers.
pub(crate) fn dial_master(peers: &Arc<PeerContext>, to: ServerId, port: LearnerPort, attempt: u64) {
    let dialling = Arc::clone(peers);
    peers.spawn(async move {
        let to_loop = &dialling.from_leader;
        let port = match port {
            LearnerPort::Quorum => Some(PeerPort::Quorum),
            LearnerPort::Observers => dialling.observer_port(),
        };
        let addresses = port.map_or_else(Vec::new, |port| dialling.addresses(to, port));
        let within = dialling.leader_connect_timeout;
        let mut input = BytesMut::new();
        let connecting = async {
            let (stream, host) = socket::dial(
                &dialling.resolver,
                &addresses,
                within,
                dialling.config.has_keep_alive,
            )
            .await?;
            let peer = stream.peer_addr()?;
            let mut stream = dialling.connect_tls(stream, &host).await?;
            dialling
                .authenticate(&mut stream, &mut input, &host)
                .await?;
            io::Result::Ok((stream, peer))
        };
        let (stream, peer) = match connecting.await {
            Ok(connected) => connected,
            Err(error) => {
                let (server, address) = (to.0, format_addresses(&addresses));
                info!(server, %address, %error, "cannot connect to the quorum port of the leader");
                send_to_loop(to_loop, QuorumEvent::DialFailed { attempt }).await;
                return;
            }
        };
        let link = QuorumLink(dialling.next_link_id());
        let outgoing = Arc::new(SendQueue::new(dialling.queue_bytes_max).with_server(Some(to)));
        let begin = QuorumEvent::Dialled {
            attempt,
            link,
            peer,
            outgoing: Arc::clone(&outgoing),
        };
        let reader = PacketReader::<FromLeader>::new(&dialling, to_loop, link, &outgoing.traffic);
        serve(peer, stream, &outgoing, [begin], reader, input).await;
    });
}

/// Sends an event to the loop. If the loop has ended, the event is dropped.
async fn send_to_loop(to_loop: &mpsc::Sender<FromPeer>, event: QuorumEvent) {
    _ = to_loop.send(FromPeer::Quorum(event)).await;
}

/// The reason why a link ended.
#[derive(Debug, thiserror::Error)]
enum QuorumLinkError {
    #[error("closed by this server")]
    ClosedLocally,
    #[error("closed by the other server")]
    ClosedByPeer,
    #[error("the other server sent no id in time")]
    IdTimeout,
    #[error("the first packet contains no server id")]
    MissingId,
    #[error("the server stops")]
    Stopped,
    #[error("not a packet: {0}")]
    BadPacket(#[from] DecodeError),
    #[error("the other server did not read the snapshot")]
    SnapshotNotRead,
    #[error("cannot read the snapshot or the log to send")]
    HistoryNotSent,
    #[error("the rest of the snapshot did not arrive")]
    SnapshotIncomplete,
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Serves a link until it ends, and reports the end to the loop.
async fn serve<P: IncomingPacket>(
    peer: SocketAddr,
    mut stream: MaybeTlsStream,
    outgoing: &SendQueue,
    begin: impl IntoIterator<Item = QuorumEvent>,
    reader: PacketReader<'_, P>,
    read_already: BytesMut,
) {
    let (to_loop, link) = (reader.to_loop, reader.link);
    for event in begin {
        send_to_loop(to_loop, event).await;
    }
    outgoing.traffic.count_received(read_already.len());
    let (input, output) = split(&mut stream);
    let ended = tokio::select! {
        biased;
        () = outgoing.wait_for_close_deadline() => QuorumLinkError::ClosedLocally,
        ended = write_queued_items(outgoing, output, to_loop, link) => ended,
        ended = reader.read_all(input, read_already) => ended,
    };
    if matches!(ended, QuorumLinkError::ClosedLocally) && outgoing.is_draining() {
        // Without this, the last packets could be lost, and only the next leader would send them
        // again.
        _ = timeout(DRAIN_TIMEOUT, shut_down_and_drain(&mut stream)).await;
    }
    outgoing.close();
    drop(stream);
    let server = outgoing.server;
    match ended {
        QuorumLinkError::BadPacket(_) => {
            warn_limited!(server, %peer, %ended, "link between servers lost");
        }
        QuorumLinkError::HistoryNotSent => {
            warn!(server, %peer, %ended, "link between servers lost")
        }
        _ => debug!(server, ?link, %peer, %ended, "disconnected from another server"),
    }
    send_to_loop(to_loop, QuorumEvent::Closed(link)).await;
}

/// Closes the link so that the other server can still read everything. If a socket is closed while
/// it has unread input, the system resets the connection.
async fn shut_down_and_drain(stream: &mut MaybeTlsStream) -> io::Result<()> {
    stream.shutdown().await?;
    let mut trailing_bytes = [0; 512];
    while stream.read(&mut trailing_bytes).await? > 0 {}
    Ok(())
}

/// Packets that arrive from a leader or from a learner.
trait IncomingPacket: Packet {
    /// Whether a snapshot follows this packet.
    fn is_snap(&self) -> bool;

    fn to_event(
        link: QuorumLink,
        packets: Vec<Self>,
        snapshot: Option<SnapshotStream>,
    ) -> QuorumEvent;
}

impl IncomingPacket for FromLearner {
    fn is_snap(&self) -> bool {
        false
    }

    fn to_event(link: QuorumLink, packets: Vec<Self>, _: Option<SnapshotStream>) -> QuorumEvent {
        QuorumEvent::FromLearner { link, packets }
    }
}

impl IncomingPacket for FromLeader {
    fn is_snap(&self) -> bool {
        matches!(self, Self::Snap { .. })
    }

    fn to_event(
        link: QuorumLink,
        packets: Vec<Self>,
        snapshot: Option<SnapshotStream>,
    ) -> QuorumEvent {
        QuorumEvent::FromLeader {
            link,
            packets,
            snapshot,
        }
    }
}

/// Reads the packets of one link and sends them to the loop.
struct PacketReader<'a, P> {
    to_loop: &'a mpsc::Sender<FromPeer>,
    link: QuorumLink,
    traffic: &'a LinkTraffic,
    packet_bytes_max: usize,
    /// Maximum pause while a snapshot arrives. The core has no time limit for the leader during a
    /// snapshot.
    snapshot_stall_timeout: Duration,
    packets: PhantomData<P>,
}

impl<'a, P: IncomingPacket> PacketReader<'a, P> {
    fn new(
        peers: &PeerContext,
        to_loop: &'a mpsc::Sender<FromPeer>,
        link: QuorumLink,
        traffic: &'a LinkTraffic,
    ) -> Self {
        Self {
            to_loop,
            link,
            traffic,
            packet_bytes_max: peers.packet_bytes_max,
            snapshot_stall_timeout: peers.snapshot_stall_timeout,
            packets: PhantomData,
        }
    }

    async fn read_all(&self, mut socket: ReadHalf<'_>, input: BytesMut) -> QuorumLinkError {
        match self.try_read_all(&mut socket, input).await {
            Ok(never) => match never {},
            Err(ended) => ended,
        }
    }

    async fn try_read_all(
        &self,
        socket: &mut ReadHalf<'_>,
        mut input: BytesMut,
    ) -> Result<Infallible, QuorumLinkError> {
        loop {
            let (packets, ends_with_snap) = self.split_packets(&mut input)?;
            if packets.is_empty() {
                read_more(socket, &mut input, self.traffic).await?;
                continue;
            }
            let chunks = ends_with_snap.then(|| mpsc::channel(CHUNKS_WAITING_MAX));
            let (chunks, snapshot) = match chunks {
                None => (None, None),
                Some((to_storage, chunks)) => {
                    let (trailing_bytes, after) = oneshot::channel();
                    (
                        Some((to_storage, after)),
                        Some(SnapshotStream {
                            chunks,
                            trailing_bytes,
                        }),
                    )
                }
            };
            let event = P::to_event(self.link, packets, snapshot);
            if self.to_loop.send(FromPeer::Quorum(event)).await.is_err() {
                return Err(QuorumLinkError::Stopped);
            }
            if let Some((to_storage, after)) = chunks {
                let pause_max = self.snapshot_stall_timeout;
                input = read_snapshot(socket, input, self.traffic, &to_storage, after, pause_max)
                    .await?;
            }
        }
    }

    /// Splits complete packets off the input. Stops after a SNAP packet.
    fn split_packets(&self, input: &mut BytesMut) -> Result<(Vec<P>, bool), DecodeError> {
        let mut packets = Vec::with_capacity(PACKETS_RESERVED_MAX.min(input.len()));
        while packets.len() < PACKETS_PER_MESSAGE {
            let Some(packet) = split_packet::<P>(input, self.packet_bytes_max)? else {
                break;
            };
            let is_snap = packet.is_snap();
            packets.push(packet);
            if is_snap {
                return Ok((packets, true));
            }
        }
        Ok((packets, false))
    }
}

/// Reads the bytes that have arrived. Packets share the memory of the buffer from which they were
/// split. The buffers are short, so a long-lived packet keeps few other bytes in memory.
async fn read_more(
    socket: &mut ReadHalf<'_>,
    input: &mut BytesMut,
    traffic: &LinkTraffic,
) -> Result<(), QuorumLinkError> {
    if input.capacity() - input.len() < READ_SPACE_BYTES_MIN {
        let room = match missing_data_bytes(input) {
            // The ids after the data have an unknown length.
            0 => input.len(),
            missing => missing + 2 * READ_SPACE_BYTES_MIN,
        };
        reserve_exact(input, room.max(READ_BUFFER_BYTES));
    }
    let _reading = traffic.begin_read();
    let bytes = socket.read_buf(input).await?;
    if bytes == 0 {
        return Err(QuorumLinkError::ClosedByPeer);
    }
    traffic.count_received(bytes);
    Ok(())
}

/// Passes the snapshot to storage until storage has found its end. Returns the bytes that follow
/// the snapshot and have already been read.
async fn read_snapshot(
    socket: &mut ReadHalf<'_>,
    mut input: BytesMut,
    traffic: &LinkTraffic,
    to_storage: &mpsc::Sender<Bytes>,
    mut trailing_bytes: oneshot::Receiver<Bytes>,
    pause_max: Duration,
) -> Result<BytesMut, QuorumLinkError> {
    // A chunk that arrived after storage had found the end.
    let mut late = Bytes::new();
    let trailing_bytes = loop {
        if !input.is_empty()
            && let Err(SendError(chunk)) = to_storage.send(input.split().freeze()).await
        {
            late = chunk;
            break trailing_bytes.await;
        }
        tokio::select! {
            biased;
            trailing_bytes = &mut trailing_bytes => break trailing_bytes,
            read = timeout(pause_max, read_more(socket, &mut input, traffic)) => match read {
                Ok(read) => read?,
                // Storage has found the end, but is still writing the snapshot to disk.
                Err(_) if to_storage.is_closed() => {}
                Err(_) => return Err(QuorumLinkError::SnapshotIncomplete),
            },
        }
    };
    let trailing_bytes = trailing_bytes.map_err(|_| QuorumLinkError::SnapshotNotRead)?;
    let mut following = BytesMut::with_capacity(trailing_bytes.len() + late.len() + input.len());
    for part in [&trailing_bytes[..], &late, &input] {
        following.extend_from_slice(part);
    }
    Ok(following)
}

/// Writes all packets and snapshots that the loop posts.
async fn write_queued_items(
    outgoing: &SendQueue,
    mut socket: WriteHalf<'_>,
    to_loop: &mpsc::Sender<FromPeer>,
    link: QuorumLink,
) -> QuorumLinkError {
    let mut packets = VecDeque::new();
    while let Some(items) = outgoing.take().await {
        for item in items {
            let stream = match item {
                ToPeer::Packets(bytes) => {
                    packets.push_back(bytes);
                    continue;
                }
                ToPeer::Snapshot(source) => encode_snapshot(source),
                ToPeer::Log(stream) => stream,
            };
            if let Err(error) = write_packets(outgoing, &mut packets, &mut socket).await {
                return error.into();
            }
            if let Err(ended) = write_chunks(outgoing, stream, &mut socket, to_loop, link).await {
                return ended;
            }
        }
        if let Err(error) = write_packets(outgoing, &mut packets, &mut socket).await {
            return error.into();
        }
        if let Some(learner) = outgoing.learner_stats() {
            learner.on_written();
        }
    }
    QuorumLinkError::ClosedLocally
}

async fn write_packets(
    outgoing: &SendQueue,
    packets: &mut VecDeque<Bytes>,
    socket: &mut WriteHalf<'_>,
) -> io::Result<()> {
    outgoing
        .traffic
        .count_sent(packets.iter().map(Bytes::len).sum());
    while !packets.is_empty() {
        let first = packets.iter().take(SLICES_PER_WRITE);
        let slices: Vec<_> = first.map(|packet| IoSlice::new(packet)).collect();
        let written = socket.write_vectored(&slices).await?;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        outgoing.on_written(written);
        drop_written_bytes(packets, written);
    }
    socket.flush().await
}

/// Removes the first `bytes` bytes from the packets.
fn drop_written_bytes(packets: &mut VecDeque<Bytes>, mut bytes: usize) {
    while let Some(first) = packets.front_mut() {
        if first.len() > bytes {
            first.advance(bytes);
            return;
        }
        bytes -= first.len();
        packets.pop_front();
    }
}

/// Encodes a snapshot on another thread.
fn encode_snapshot(source: SnapshotViewSource) -> ChunkStream {
    let zxid = source.zxid();
    let (to_socket, chunks) = mpsc::channel(CHUNKS_WAITING_MAX);
    let producer = spawn_blocking(move || {
        // If the link breaks, encoding fails. The link's task then reports the reason.
        let sent = send_snapshot(&source, &mut ChannelWriter(to_socket));
        if let Ok(bytes) = sent {
            info!(%zxid, bytes, "sent a snapshot to a learner");
        }
        sent.is_ok()
    });
    ChunkStream { chunks, producer }
}

/// Sends a snapshot, or a part of the log.
async fn write_chunks(
    outgoing: &SendQueue,
    mut stream: ChunkStream,
    socket: &mut WriteHalf<'_>,
    to_loop: &mpsc::Sender<FromPeer>,
    link: QuorumLink,
) -> Result<(), QuorumLinkError> {
    while let Some(chunk) = stream.chunks.recv().await {
        outgoing.traffic.count_sent(chunk.len());
        socket.write_all(&chunk).await?;
        socket.flush().await?;
        outgoing.on_chunk_written(chunk.len());
        send_to_loop(to_loop, QuorumEvent::TransferProgress(link)).await;
    }
    match stream.producer.await {
        Ok(true) => Ok(()),
        Ok(false) | Err(_) => Err(QuorumLinkError::HistoryNotSent),
    }
}

struct ChannelWriter(mpsc::Sender<Bytes>);

impl Write for ChannelWriter {
    fn write(&mut self, chunk: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(Bytes::copy_from_slice(chunk));
        sent.map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))?;
        Ok(chunk.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// If a machine disappears, the connection stays open. A server that only reads does not notice
    /// it.
    #[tokio::test]
    #[expect(clippy::disallowed_methods, reason = "it is about a socket")]
    async fn an_interrupted_snapshot_ends_the_link() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut leader = TcpStream::connect(listener.local_addr().unwrap())
            .await
            .unwrap();
        let (stream, _) = listener.accept().await.unwrap();
        leader.write_all(b"the beginning").await.unwrap();
        stream.readable().await.unwrap();
        let (to_storage, mut chunks) = mpsc::channel(CHUNKS_WAITING_MAX);
        let (_rest, after) = oneshot::channel();
        let mut stream = MaybeTlsStream::Plain(stream);
        let (mut input, _) = split(&mut stream);
        let pause_max = Duration::from_millis(50);
        let traffic = LinkTraffic::default();
        let ended = read_snapshot(
            &mut input,
            BytesMut::new(),
            &traffic,
            &to_storage,
            after,
            pause_max,
        )
        .await;
        assert!(
            matches!(ended, Err(QuorumLinkError::SnapshotIncomplete)),
            "{ended:?}"
        );
        assert_eq!(chunks.recv().await.unwrap(), "the beginning");
    }
}
