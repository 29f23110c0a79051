//! Reads the first bytes of a connection: the handshake, or a four-letter word, which it answers.
//!
//! Clients send this first message in one piece. If only a part has arrived, the task removes the
//! socket from the poller for a while. Each further pause is much longer. So many sockets that send
//! single bytes cost almost nothing, and they do not all wake at once.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy, sink};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_util::io::InspectWriter;
use zk_proto::{ConnectRequest, Reader, Record, split_frame};
use zk_tls::MaybeTlsStream;

use super::connection::{DisconnectReason, LINGER_TIMEOUT};
use crate::access::{Credentials, Entrance};
use crate::clients::ConnectionHandle;
use crate::context::ServerContext;
use crate::four_letter::{self, FourLetterWord};
use crate::limits::slots::{SlotGuard, SlotOwner};
use crate::security::{PortTls, accept_with, check_client_certificate};

/// The longest frame of a connection without a session.
const FRAME_BYTES_MAX: usize = 4096;
/// The most that rustls buffers during a handshake.
const TLS_HANDSHAKE_BYTES: usize = 64 << 10;
/// The resident memory that the keys and buffers of TLS add to a connection.
const TLS_CONNECTION_BYTES: usize = 8 << 10;
/// The first pause after an incomplete first message. The connection's number adds up to the same
/// time again.
const INITIAL_POLL_PAUSE: Duration = Duration::from_millis(10);
const PAUSE_GROWTH_FACTOR: u32 = 8;
/// Number of consecutive connections with different pauses.
const JITTER_LEVELS: u32 = 256;

/// A connection with its handshake.
pub(super) struct FirstMessage {
    pub(super) stream: MaybeTlsStream,
    /// Bytes after the handshake.
    pub(super) rest: BytesMut,
    pub(super) request: ConnectRequest,
    /// The length of the frame without the length field.
    pub(super) bytes: usize,
}

enum FirstMessageKind {
    /// A four-letter word, with the mask of `stmk`.
    FourLetterWord(FourLetterWord, i64),
    /// A handshake, with the length of its frame without the length field.
    Handshake(ConnectRequest, usize),
}

/// Reads the handshake. Closes the connection if the first message is anything else or does not
/// arrive in time, if a newcomer needs its slot, or if the server stops.
pub(super) async fn read(
    stream: TcpStream,
    tls: Option<Arc<PortTls>>,
    slot: SlotGuard,
    handle: &ConnectionHandle,
    server: &Arc<ServerContext>,
) -> Result<FirstMessage, DisconnectReason> {
    let serve = async {
        let deadline = server.config.limits.handshake_deadline;
        let read = async {
            let stream = secure(stream, tls.as_deref(), &slot.owner, handle, server).await?;
            read_until_complete(stream, handle, server).await
        };
        let read = timeout(deadline, read).await;
        match read.or(Err(DisconnectReason::HandshakeDeadline))?? {
            (stream, rest, FirstMessageKind::Handshake(request, bytes)) => Ok(FirstMessage {
                stream,
                rest,
                request,
                bytes,
            }),
            (stream, _, FirstMessageKind::FourLetterWord(word, mask)) => {
                Box::pin(answer(stream, word, mask, &slot.owner, handle, server)).await?;
                Err(DisconnectReason::Closed)
            }
        }
    };
    let message = tokio::select! {
        biased;
        () = server.stop.cancelled() => Err(DisconnectReason::Stopped),
        message = serve => message,
        () = slot.owner.displaced.cancelled() => Err(DisconnectReason::Closed),
    };
    // A newcomer checks the limits again when `slot` is dropped.
    message.inspect_err(|_| server.registry.remove(handle))
}

/// Makes the TLS handshake if the connection has TLS, and records the client's certificate.
async fn secure(
    stream: TcpStream,
    tls: Option<&PortTls>,
    client: &Arc<SlotOwner>,
    handle: &ConnectionHandle,
    server: &ServerContext,
) -> Result<MaybeTlsStream, DisconnectReason> {
    let peer = handle.peer.ip();
    let _charge = tls.map(|_| server.charge_buffer(client, TLS_HANDSHAKE_BYTES));
    let stream = accept_with(tls, stream, client).await?;
    let certificate = stream.peer_certificate();
    if let Some(certificate) = &certificate {
        check_client_certificate(&server.config, certificate, peer)
            .map_err(DisconnectReason::BadCertificate)?;
    } else if server.security.clients.is_some() {
        let [remote, local] = &server.security.anonymous_connections;
        (if peer.is_loopback() { local } else { remote }).fetch_add(1, Relaxed);
    }
    if stream.is_tls() {
        handle.charge(TLS_CONNECTION_BYTES, &server.memory);
        handle
            .tls_subject
            .get_or_init(|| certificate.map(|certificate| certificate.subject));
    }
    Ok(stream)
}

async fn answer(
    mut stream: MaybeTlsStream,
    word: FourLetterWord,
    mask: i64,
    client: &Arc<SlotOwner>,
    handle: &ConnectionHandle,
    server: &Arc<ServerContext>,
) -> Result<(), DisconnectReason> {
    let deadline = server.config.limits.handshake_deadline;
    let caller = Credentials::of_connection(server, Entrance::FourLetterWords, handle);
    let text = four_letter::answer(word, mask, &caller, server);
    let text = timeout(deadline, text).await;
    let text = text.unwrap_or_else(|_| "The server is too busy to answer\n".to_owned());
    if !text.is_empty() {
        server.stats.packets_sent.fetch_add(1, Relaxed);
    }
    let charge = server.charge_buffer(client, text.len());
    let mut writer = InspectWriter::new(&mut stream, |_| client.touch());
    let write = async {
        writer.write_all(text.as_bytes()).await?;
        writer.flush().await
    };
    let written = timeout(deadline, write).await;
    written.or(Err(DisconnectReason::SlowReader))??;
    drop((text, charge));
    // When the client sees the end of the connection, the server must no longer list it.
    server.registry.mark_closing(handle);
    timeout(deadline, stream.shutdown())
        .await
        .or(Err(DisconnectReason::SlowReader))??;
    // Closing a socket with unread input would discard the answer.
    _ = timeout(LINGER_TIMEOUT, copy(&mut stream, &mut sink())).await;
    Ok(())
}

async fn read_until_complete(
    mut stream: MaybeTlsStream,
    handle: &ConnectionHandle,
    server: &Arc<ServerContext>,
) -> Result<(MaybeTlsStream, BytesMut, FirstMessageKind), DisconnectReason> {
    let mut input = BytesMut::new();
    let number = u32::try_from(handle.id.0 % u64::from(JITTER_LEVELS)).unwrap_or(0);
    let mut pause = INITIAL_POLL_PAUSE + INITIAL_POLL_PAUSE * number / JITTER_LEVELS;
    loop {
        if let Some((kind, bytes)) = parse(&mut input, server)? {
            handle.count_received(&server.stats, 1, bytes);
            return Ok((stream, input, kind));
        }
        if !input.is_empty() {
            stream = pause_polling(stream, pause).await?;
            pause *= PAUSE_GROWTH_FACTOR;
        }
        input.reserve(FRAME_BYTES_MAX + 4 - input.len().min(FRAME_BYTES_MAX));
        if stream.read_buf(&mut input).await? == 0 {
            return Err(DisconnectReason::ByClient);
        }
    }
}

/// Splits a complete first message off the input. Returns its kind and its length.
fn parse(
    input: &mut BytesMut,
    server: &ServerContext,
) -> Result<Option<(FirstMessageKind, usize)>, DisconnectReason> {
    if let Some(word) = input.first_chunk::<4>().and_then(FourLetterWord::parse) {
        let mask = four_letter::parse_trace_mask(word, input, server);
        return Ok(mask.map(|mask| (FirstMessageKind::FourLetterWord(word, mask), 4)));
    }
    let Some(frame) = split_frame(input, FRAME_BYTES_MAX)? else {
        return Ok(None);
    };
    let request =
        ConnectRequest::decode(&mut Reader::new(&frame)).map_err(DisconnectReason::BadHandshake)?;
    server.stats.connection_requests.fetch_add(1, Relaxed);
    let kind = FirstMessageKind::Handshake(request, frame.len());
    Ok(Some((kind, 4 + frame.len())))
}

/// Pauses. A socket without TLS leaves the poller for this time.
async fn pause_polling(stream: MaybeTlsStream, pause: Duration) -> io::Result<MaybeTlsStream> {
    let MaybeTlsStream::Plain(stream) = stream else {
        sleep(pause).await;
        return Ok(stream);
    };
    let socket = stream.into_std()?;
    sleep(pause).await;
    Ok(MaybeTlsStream::Plain(TcpStream::from_std(socket)?))
}
