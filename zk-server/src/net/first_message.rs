//! Reads the first bytes of a connection: the handshake, or a four-letter word, which it answers.
//!
//! Clients send this first message in one piece. If only a part has arrived, the task removes the
//! socket from the poller for a while. Each further pause is much longer. So many sockets that send
//! single bytes cost almost nothing, and they do not all wake at once.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy, sink};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_util::io::InspectWriter;
use zk_proto::{ConnectRequest, Reader, Record, split_frame};

use super::connection::{DisconnectReason, LINGER_TIMEOUT};
use crate::clients::ClientLink;
use crate::context::ServerContext;
use crate::four_letter::{self, FourLetterWord};
use crate::places::{PlaceGuard, PlaceOwner};

/// The longest frame of a connection without a session.
const FRAME_BYTES_MAX: usize = 4096;
/// The first pause after an incomplete first message. The connection's number adds up to the same
/// time again.
const INITIAL_POLL_PAUSE: Duration = Duration::from_millis(10);
const PAUSE_GROWTH_FACTOR: u32 = 8;
/// Number of consecutive connections with different pauses.
const JITTER_STEPS: u32 = 256;

/// A connection with its handshake.
pub(super) struct FirstMessage {
    pub(super) stream: TcpStream,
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
/// arrive in time, if a newcomer needs its place, or if the server stops.
pub(super) async fn read(
    stream: TcpStream,
    place: PlaceGuard,
    link: &ClientLink,
    server: &Arc<ServerContext>,
) -> Result<FirstMessage, DisconnectReason> {
    let serve = async {
        let deadline = server.config.limits.handshake_deadline;
        let read = timeout(deadline, read_until_complete(stream, link, server)).await;
        match read.or(Err(DisconnectReason::HandshakeDeadline))?? {
            (stream, rest, FirstMessageKind::Handshake(request, bytes)) => Ok(FirstMessage {
                stream,
                rest,
                request,
                bytes,
            }),
            (stream, _, FirstMessageKind::FourLetterWord(word, mask)) => {
                Box::pin(answer(stream, word, mask, &place.owner, link, server)).await?;
                Err(DisconnectReason::Closed)
            }
        }
    };
    let message = tokio::select! {
        biased;
        () = server.stop.cancelled() => Err(DisconnectReason::Stopped),
        message = serve => message,
        () = place.owner.displaced.cancelled() => Err(DisconnectReason::Closed),
    };
    // A newcomer checks the limits again when `place` is dropped.
    message.inspect_err(|_| server.registry.remove(link))
}

async fn answer(
    mut stream: TcpStream,
    word: FourLetterWord,
    mask: i64,
    client: &Arc<PlaceOwner>,
    link: &ClientLink,
    server: &Arc<ServerContext>,
) -> Result<(), DisconnectReason> {
    let deadline = server.config.limits.handshake_deadline;
    let text = four_letter::answer(word, mask, client.address, server);
    let text = timeout(deadline, text).await;
    let text = text.unwrap_or_else(|_| "The server is too busy to answer\n".to_owned());
    if !text.is_empty() {
        server.stats.packets_sent.fetch_add(1, Relaxed);
    }
    let charge = server.charge_buffer(client, text.len());
    let mut writer = InspectWriter::new(&mut stream, |_| client.touch());
    let written = timeout(deadline, writer.write_all(text.as_bytes())).await;
    written.or(Err(DisconnectReason::SlowReader))??;
    drop((text, charge));
    // When the client sees the end of the connection, the server must no longer list it.
    server.registry.mark_closing(link);
    stream.shutdown().await?;
    // Closing a socket with unread input would discard the answer.
    _ = timeout(LINGER_TIMEOUT, copy(&mut stream, &mut sink())).await;
    Ok(())
}

async fn read_until_complete(
    mut stream: TcpStream,
    link: &ClientLink,
    server: &Arc<ServerContext>,
) -> Result<(TcpStream, BytesMut, FirstMessageKind), DisconnectReason> {
    let mut input = BytesMut::new();
    let number = u32::try_from(link.id.0 % u64::from(JITTER_STEPS)).unwrap_or(0);
    let mut pause = INITIAL_POLL_PAUSE + INITIAL_POLL_PAUSE * number / JITTER_STEPS;
    loop {
        if let Some((kind, bytes)) = parse(&mut input, server)? {
            link.count_received(&server.stats, 1, bytes);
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

/// Removes the socket from the poller for a pause.
async fn pause_polling(stream: TcpStream, pause: Duration) -> Result<TcpStream, DisconnectReason> {
    let socket = stream.into_std()?;
    sleep(pause).await;
    Ok(TcpStream::from_std(socket)?)
}
