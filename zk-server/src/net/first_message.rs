//! Reads the first bytes of a connection: a four-letter word or the handshake.
//!
//! Clients send this first message in one piece. If only a part has arrived, the task removes the
//! socket from the poller for a while. Each further pause is much longer. So many sockets that send
//! single bytes cost almost nothing, and they do not all wake at once.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use zk_proto::{ConnectRequest, Reader, Record, split_frame};

use super::connection::DisconnectReason;
use crate::clients::ClientLink;
use crate::context::ServerContext;
use crate::four_letter::{self, FourLetterWord};

/// The longest frame of a connection without a session.
const FRAME_BYTES_MAX: usize = 4096;
/// The first pause after an incomplete first message. The connection's number adds up to the same
/// time again.
const INITIAL_POLL_PAUSE: Duration = Duration::from_millis(10);
const PAUSE_GROWTH_FACTOR: u32 = 8;
/// Number of consecutive connections with different pauses.
const JITTER_STEPS: u32 = 256;

/// A connection with its first message.
pub(super) struct FirstMessage {
    pub(super) stream: TcpStream,
    /// Bytes after the first message.
    pub(super) rest: BytesMut,
    pub(super) kind: FirstMessageKind,
}

pub(super) enum FirstMessageKind {
    /// A four-letter word, with the mask of `stmk`.
    FourLetterWord(FourLetterWord, i64),
    /// A handshake, with the length of its frame without the length field.
    Handshake(ConnectRequest, usize),
}

/// Reads the first message. Closes the connection if the first message is invalid or does not
/// arrive in time, or if the server stops.
pub(super) async fn read(
    stream: TcpStream,
    link: &ClientLink,
    server: &Arc<ServerContext>,
) -> Result<FirstMessage, DisconnectReason> {
    let deadline = server.config.limits.handshake_deadline;
    let in_time = timeout(deadline, read_until_complete(stream, link, server));
    tokio::select! {
        message = in_time => message.unwrap_or(Err(DisconnectReason::HandshakeDeadline)),
        () = server.stop.cancelled() => Err(DisconnectReason::Stopped),
    }
}

async fn read_until_complete(
    mut stream: TcpStream,
    link: &ClientLink,
    server: &Arc<ServerContext>,
) -> Result<FirstMessage, DisconnectReason> {
    let mut input = BytesMut::new();
    let number = u32::try_from(link.id.0 % u64::from(JITTER_STEPS)).unwrap_or(0);
    let mut pause = INITIAL_POLL_PAUSE + INITIAL_POLL_PAUSE * number / JITTER_STEPS;
    loop {
        if let Some((kind, bytes)) = parse(&mut input, server)? {
            link.count_received(&server.stats, 1, bytes);
            let rest = input;
            return Ok(FirstMessage { stream, rest, kind });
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
