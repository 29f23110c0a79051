//! The task that serves one connection.
//!
//! ```text
//! first 4 bytes ── four-letter word ──> answer ──> close
//!      └─ length ──> handshake ──> Connect ──> Accept ──> requests, replies, events ──> close
//! ```
//!
//! One task reads and writes. It sends the requests of one read to the loop as one message, and
//! writes the waiting replies together. When no request is outstanding, it releases the buffers, so
//! an idle session needs little memory.

use std::cell::Cell;
use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::FutureExt;
use futures::future::poll_fn;
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::yield_now;
use tokio::time::{Sleep, sleep, timeout};
use tokio_util::io::poll_read_buf;
use tracing::{debug, error};
use zk_proto::{
    ChunkedBuffer, ConnectRequest, Create, DecodeError, ErrorCode, ExtendedOp, FrameError, MultiOp,
    OpCode, Reader, Record, ReplyHeader, Request, RequestHeader, Response, Take, Xid, split_frame,
};
use zk_server_core::IncomingRequest;
use zk_tls::MaybeTlsStream;

use super::first_message::{self, FirstMessage};
use super::login::ConnectionLogin;
use super::read_buffer::reserve_exact;
use super::snapshot_download::{self, ConnectionDownload};
use super::tls_records::RecordWriter;
use crate::clients::ConnectionHandle;
use crate::clients::blocking_worker::{LONG_MESSAGE_BYTES, encode_long_replies, has_long_reply};
use crate::clients::handle::{ConnectionCommand, ToClient};
use crate::context::ServerContext;
use crate::limits::log_limit::warn_limited;
use crate::limits::slots::SlotGuard;
use crate::messages::ToCore;
use crate::security::PortTls;
use crate::stats::{LatencyClass, to_millis};

/// Size of a read, unless the rest of a long frame is expected.
const READ_BUFFER_BYTES: usize = 16 * 1024;
/// The resident memory of an idle connection without TLS: its task, its socket and its session.
const CONNECTION_BYTES: usize = 4 << 10;
/// The buffer of a long frame grows to at most 8 times its size, so it reaches 1 MiB in two steps.
const RESERVED_PER_RECEIVED_BYTE: usize = 7;
/// Number of bytes that a connection writes before other tasks run.
const WRITE_BYTES_PER_YIELD: usize = 128 * 1024;
/// Maximum number of buffers in one write.
const SLICES_PER_WRITE: usize = 16;
/// Smaller replies are copied into one buffer. The data of larger replies is written without a
/// copy.
const COPIED_REPLY_BYTES_MAX: usize = 16 * 1024;
/// Maximum number of requests in one message to the loop. More requests follow in the next message.
const REQUESTS_PER_MESSAGE: usize = 64;
/// The bytes of unanswered requests at which a connection gets backpressure.
const OUTSTANDING_BYTES_MAX: usize = 4 << 20;
/// Time for a client to read the end of a closed connection. It starts when everything is written
/// or the server stops.
pub(super) const LINGER_TIMEOUT: Duration = Duration::from_secs(1);
/// Time after which a closing connection is dropped if the client accepts no data. A socket reports
/// free space only when a good part of its buffer is free, which takes seconds on a slow network.
const WRITE_STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for the remaining replies of a client that has closed its session. Other clients get
/// only [`LINGER_TIMEOUT`]: they can resume the session elsewhere, and the server ignores their
/// pings here.
const LAST_REPLIES_TIMEOUT: Duration = Duration::from_mins(5);

thread_local! {
    /// The empty buffer of the last connection that has written all its output. An idle connection
    /// keeps no buffer, and the next reply needs no allocation.
    static SPARE_OUTPUT: Cell<Option<ChunkedBuffer>> = const { Cell::new(None) };
}

/// Serves a connection until it ends, then removes it from the registry.
pub(crate) async fn serve(
    stream: TcpStream,
    tls: Option<Arc<PortTls>>,
    slot: SlotGuard,
    handle: Arc<ConnectionHandle>,
    server: Arc<ServerContext>,
) {
    // The first message is boxed because it ends soon. An idle session then keeps no memory for it.
    let first_message = Box::pin(first_message::read(stream, tls, slot, &handle, &server));
    match AssertUnwindSafe(first_message).catch_unwind().await {
        Ok(Ok(FirstMessage {
            stream,
            rest,
            request,
            bytes,
        })) => {
            handle.charge(CONNECTION_BYTES, &server.memory);
            let mut connection = ConnectionTask::new(stream, rest, &handle, &server);
            connection.serve(Box::new(request), bytes).await;
        }
        Ok(Err(ended)) => _ = ended.log(handle.peer, &server),
        Err(_) => log_task_panic(&handle, &server),
    }
    handle.release_all(&server.memory);
    server.registry.remove(&handle);
}

fn log_task_panic(handle: &ConnectionHandle, server: &ServerContext) {
    server.stats.connection_panics.fetch_add(1, Relaxed);
    error!(peer = %handle.peer, "bug: the connection's task panicked; closing the connection");
}

/// The reason why a connection ended.
#[derive(Debug)]
pub(super) enum DisconnectReason {
    /// The loop closed the connection, or a four-letter word was answered. The task still writes
    /// the remaining output.
    Closed,
    /// The client closed the connection.
    ByClient,
    /// The client does not read its replies.
    SlowReader,
    /// The client uses too much memory or too many connections, which is already logged.
    Evicted,
    /// The handshake did not arrive in time.
    HandshakeDeadline,
    /// The client's certificate is trusted, but unsuitable for this reason.
    BadCertificate(&'static str),
    /// The first frame is not a handshake.
    BadHandshake(DecodeError),
    /// The length of a frame exceeds the limit.
    BadFrame(FrameError),
    /// A frame is too short for a request header.
    NoHeader(DecodeError),
    /// A read or a write failed.
    Io(io::Error),
    /// The server is stopping.
    Stopped,
}

impl From<io::Error> for DisconnectReason {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

impl From<FrameError> for DisconnectReason {
    fn from(error: FrameError) -> Self {
        Self::BadFrame(error)
    }
}

impl DisconnectReason {
    /// Whether the client closed the connection. The client's kernel also does this when the
    /// process dies.
    fn is_by_client(&self) -> bool {
        use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
        match self {
            Self::Io(error) => matches!(error.kind(), ConnectionReset | BrokenPipe | UnexpectedEof),
            other => matches!(other, Self::ByClient),
        }
    }

    /// Logs the reason. Returns whether the task should still write the remaining output.
    fn log(self, peer: SocketAddr, server: &ServerContext) -> bool {
        match self {
            Self::Closed => return true,
            Self::ByClient => {
                server.stats.connections_dropped.fetch_add(1, Relaxed);
                debug!(%peer, "the client closed its connection");
            }
            Self::Io(error) => {
                debug!(%peer, %error, "connection lost");
            }
            Self::HandshakeDeadline => {
                server.stats.sessionless_expired.fetch_add(1, Relaxed);
                warn_limited!(%peer, "no handshake in time; closing the connection");
            }
            Self::SlowReader => {
                warn_limited!(
                    %peer,
                    "the client does not read its replies; closing the connection"
                );
            }
            Self::BadCertificate(reason) => {
                warn_limited!(%peer, reason, "refusing the certificate of a client");
            }
            Self::BadHandshake(error) => {
                warn_limited!(%peer, %error, "not a handshake; closing the connection");
            }
            Self::BadFrame(error) => {
                warn_limited!(
                    %peer, %error,
                    "length out of bounds (jute.maxbuffer); closing the connection"
                );
            }
            Self::NoHeader(error) => {
                warn_limited!(%peer, %error, "not a request; closing the connection");
            }
            Self::Evicted | Self::Stopped => {}
        }
        false
    }
}

/// The next action of the connection's task, after it has read and written all it can.
enum NextAction {
    /// Send requests to the loop.
    SendRequests(Vec<IncomingRequest>),
    /// Decode a long request.
    Decode(Bytes),
    /// Encode replies. At least one of them is long.
    Encode(Vec<ToClient>),
    /// Report to the loop that the output up to a mark is written.
    ReportWritten,
    /// Let other tasks run, because this task has written a lot.
    Yield,
}

/// A request without a reply.
#[derive(Debug)]
struct UnansweredRequest {
    received_ms: u64,
    bytes: usize,
    xid: Xid,
    op: OpCode,
    latency_class: LatencyClass,
}

struct ConnectionTask {
    stream: MaybeTlsStream,
    /// `None` without TLS, and for a client with the extensions, which reads packed records.
    record_writer: Option<RecordWriter>,
    login: ConnectionLogin,
    download: ConnectionDownload,
    handle: Arc<ConnectionHandle>,
    server: Arc<ServerContext>,
    /// Received bytes that are not split into frames yet.
    input: BytesMut,
    /// Encoded bytes that are not written yet.
    output: ChunkedBuffer,
    /// The requests without a reply, in the order of their arrival. The handshake counts as a
    /// request.
    requests: VecDeque<UnansweredRequest>,
    /// Their size in memory.
    request_bytes: usize,
    /// The memory of `input` and of the requests, as last charged to the budget.
    charged_bytes: usize,
    /// Bytes of the identities from addauth and from TLS. A follower sends them to
    /// the leader with each write, so they count as part of each request.
    identity_bytes: usize,
    /// Size of the replies in `output`.
    reply_bytes: usize,
    is_known_to_core: bool,
    is_accepted: bool,
    /// Whether the client has sent a request to close its session.
    is_closing_session: bool,
    /// Whether a [`ToClient::Mark`] is in `output`.
    has_mark: bool,
    /// Ends a pause of [`poll_throttle`](Self::poll_throttle) if no reply does.
    throttle_timer: Option<Pin<Box<Sleep>>>,
}

impl ConnectionTask {
    fn new(
        stream: MaybeTlsStream,
        input: BytesMut,
        handle: &Arc<ConnectionHandle>,
        server: &Arc<ServerContext>,
    ) -> Self {
        Self {
            stream,
            record_writer: None,
            login: ConnectionLogin::default(),
            download: ConnectionDownload::default(),
            handle: Arc::clone(handle),
            server: Arc::clone(server),
            input,
            output: ChunkedBuffer::default(),
            requests: VecDeque::new(),
            request_bytes: 0,
            charged_bytes: 0,
            identity_bytes: handle
                .tls_subject
                .get()
                .into_iter()
                .flatten()
                .map(String::len)
                .sum(),
            reply_bytes: 0,
            is_known_to_core: false,
            is_accepted: false,
            is_closing_session: false,
            has_mark: false,
            throttle_timer: None,
        }
    }

    async fn serve(&mut self, request: Box<ConnectRequest>, bytes: usize) {
        let ended = AssertUnwindSafe(self.run(request, bytes))
            .catch_unwind()
            .await;
        let unanswered = self.requests.len().cast_signed() as i64;
        self.server.stats.outstanding.fetch_sub(unanswered, Relaxed);
        if self.is_known_to_core {
            // If the core has ended, it needs no message.
            let gone = ToCore::Disconnected {
                conn: self.handle.id,
                by_client: ended.as_ref().is_ok_and(DisconnectReason::is_by_client),
            };
            _ = self.send_to_loop(gone).await;
        }
        match ended {
            Ok(ended) => {
                if ended.log(self.handle.peer, &self.server) {
                    Box::pin(self.close_gracefully()).await;
                }
            }
            Err(_) => log_task_panic(&self.handle, &self.server),
        }
    }

    async fn run(&mut self, request: Box<ConnectRequest>, bytes: usize) -> DisconnectReason {
        if self.stream.is_tls() && !request.has_extensions {
            self.record_writer = Some(RecordWriter::default());
        }
        let latency_class = match request.session_id.0 {
            0 => LatencyClass::Update,
            _ => LatencyClass::Untimed,
        };
        if latency_class == LatencyClass::Update {
            self.server.stats.prep.requests.fetch_add(1, Relaxed);
        }
        self.push_unanswered(
            OpCode::CREATE_SESSION,
            Xid(0),
            latency_class,
            bytes,
            self.now_ms(),
        );
        self.is_known_to_core = true;
        let connect = ToCore::Connect {
            handle: Arc::clone(&self.handle),
            request: *request,
        };
        if self.send_to_loop(connect).await.is_err() {
            return DisconnectReason::Stopped;
        }
        self.serve_session().await
    }

    async fn serve_session(&mut self) -> DisconnectReason {
        loop {
            let next = poll_fn(|context| {
                let next = self.poll_session(context);
                self.charge_input();
                next
            });
            let next = next.await;
            let done = match next {
                Ok(NextAction::Yield) => {
                    yield_now().await;
                    Ok(())
                }
                Ok(NextAction::ReportWritten) => {
                    self.send_to_loop(ToCore::Written(self.handle.id)).await
                }
                Ok(NextAction::SendRequests(requests)) => self.send_requests(requests).await,
                // Long work is boxed, so that an idle session keeps no memory for it.
                Ok(NextAction::Decode(frame)) => Box::pin(self.decode_long_request(frame)).await,
                Ok(NextAction::Encode(replies)) => {
                    let blocking_worker = &self.server.blocking_worker;
                    let replies =
                        Box::pin(blocking_worker.run(move || encode_long_replies(replies))).await;
                    self.encode_replies(replies);
                    Ok(())
                }
                Err(ended) => Err(ended),
            };
            if let Err(ended) = done {
                return ended;
            }
        }
    }

    fn charge_input(&mut self) {
        let bytes = self.input.capacity() + self.request_bytes;
        let before = std::mem::replace(&mut self.charged_bytes, bytes);
        if bytes > before {
            self.handle.charge(bytes - before, &self.server.memory);
        } else if bytes < before {
            self.handle.release(before - bytes, &self.server.memory);
        }
    }

    async fn decode_long_request(&mut self, frame: Bytes) -> Result<(), DisconnectReason> {
        let frame_bytes = frame.len();
        let decode = move || decode_request(&frame);
        let decoded = self.server.blocking_worker.run(decode).await;
        let incoming = decoded.map_err(DisconnectReason::NoHeader)?;
        self.record_request(frame_bytes, &incoming, self.now_ms());
        self.handle
            .count_received(&self.server.stats, 1, 4 + frame_bytes);
        self.send_requests(vec![incoming]).await
    }

    /// Sends requests to the loop.
    async fn send_requests(
        &mut self,
        mut requests: Vec<IncomingRequest>,
    ) -> Result<(), DisconnectReason> {
        if let Some(login) = &self.server.config.sasl.clients
            && requests
                .iter()
                .any(|request| request.header.op == OpCode::SASL)
        {
            Box::pin(
                self.login
                    .check_tokens(&mut requests, login, &self.handle, &self.server),
            )
            .await;
        }
        let is_snapshot = |incoming: &IncomingRequest| incoming.header.op == OpCode::SNAPSHOT;
        if requests.iter().any(is_snapshot) {
            let download = &mut self.download;
            Box::pin(download.prepare_answers(&mut requests, &self.handle, &self.server)).await;
        }
        self.handle.set_outstanding(self.requests.len());
        let message = ToCore::Requests {
            conn: self.handle.id,
            requests,
            sent_ms: self.requests.back().map_or(0, |last| last.received_ms),
        };
        self.send_to_loop(message).await
    }

    /// Sends a message at once if the queue has room. The rare wait is boxed, so that an idle
    /// session keeps no memory for it.
    fn send_to_loop(&self, message: ToCore) -> impl Future<Output = Result<(), DisconnectReason>> {
        let core = &self.server.core;
        let refused = core.try_send(message).err();
        let waiting = refused.map(|refused| Box::pin(core.send(refused.into_inner())));
        async move {
            match waiting {
                Some(waiting) => waiting.await.map_err(|_| DisconnectReason::Stopped),
                None => Ok(()),
            }
        }
    }

    /// Writes and reads until the task must do something else, or the connection ends.
    fn poll_session(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Result<NextAction, DisconnectReason>> {
        let mut written = 0;
        loop {
            if written >= WRITE_BYTES_PER_YIELD {
                return Poll::Ready(Ok(NextAction::Yield));
            }
            let takes_replies = self.output.is_empty();
            let (replies, command) = self.take_replies(context);
            if command == ConnectionCommand::Abort {
                return Poll::Ready(Err(if self.server.stop.is_cancelled() {
                    DisconnectReason::Stopped
                } else {
                    DisconnectReason::Evicted
                }));
            }
            if has_long_reply(&replies) {
                return Poll::Ready(Ok(NextAction::Encode(replies)));
            }
            if !replies.is_empty() {
                self.encode_replies(replies);
            }
            if !self.output.is_empty()
                && let Poll::Ready(bytes) = self.poll_write(context)
            {
                written += bytes?;
                // Replies that were posted after the last look wake the task again.
                if !takes_replies || !self.output.is_empty() {
                    continue;
                }
            }
            // TLS keeps bytes that the socket has not taken. It wakes the task to continue.
            _ = Pin::new(&mut self.stream).poll_flush(context)?;
            if command == ConnectionCommand::Close {
                // These are the last replies. All other requests stay without a reply.
                let rest = self.handle.take_last_replies();
                self.encode_replies(rest);
                return Poll::Ready(Err(DisconnectReason::Closed));
            }
            if self.output.is_empty() && std::mem::take(&mut self.has_mark) {
                return Poll::Ready(Ok(NextAction::ReportWritten));
            }
            if !self.may_read(context) {
                return Poll::Pending;
            }
            if !self.has_complete_frame() {
                if self.input.is_empty() && self.requests.is_empty() && self.output.is_empty() {
                    self.release_buffers();
                }
                ready!(self.stream.poll_read_ready(context))?;
            }
            let requests = self.take_requests()?;
            if !requests.is_empty() {
                return Poll::Ready(Ok(NextAction::SendRequests(requests)));
            }
            if self.has_long_frame()
                && let Some(frame) = self.take_frame()?
            {
                return Poll::Ready(Ok(NextAction::Decode(frame)));
            }
            self.reserve_input();
            let stream = Pin::new(&mut self.stream);
            if ready!(poll_read_buf(stream, context, &mut self.input))? == 0 {
                return Poll::Ready(Err(DisconnectReason::ByClient));
            }
        }
    }

    /// Takes the posted replies, if all earlier output is written.
    fn take_replies(&mut self, context: &Context<'_>) -> (Vec<ToClient>, ConnectionCommand) {
        if !self.output.is_empty() {
            return (Vec::new(), self.handle.pending_command(context));
        }
        let (replies, command) = self.handle.take_replies(context);
        self.reply_bytes += replies.iter().map(ToClient::size_bytes).sum::<usize>();
        (replies, command)
    }

    fn encode_replies(&mut self, replies: Vec<ToClient>) {
        let now_ms = if self.requests.is_empty() {
            0
        } else {
            self.now_ms()
        };
        if self.output.is_empty()
            && let Some(spare) = SPARE_OUTPUT.take()
        {
            self.output = spare;
        }
        let server_stats = &self.server.stats;
        let mut reads = server_stats.read_latency.batch();
        let mut updates = server_stats.update_latency.batch();
        let (mut answered, mut event_bytes, mut reply_bytes) = (0, 0, 0);
        let (mut size_min, mut size_max, mut size_last) = (usize::MAX, 0, 0);
        let sizes = replies.iter().map(ToClient::size_bytes);
        let copied = sizes.filter(|&size_bytes| size_bytes < COPIED_REPLY_BYTES_MAX);
        self.output
            .reserve(copied.sum::<usize>().min(WRITE_BYTES_PER_YIELD));
        let mut count = replies.len();
        {
            let mut stats = self.handle.stats();
            for reply in replies {
                let start = self.output.len();
                let size_bytes = reply.size_bytes();
                let zxid = match reply {
                    ToClient::Mark => {
                        (self.has_mark, count) = (true, count - 1);
                        continue;
                    }
                    ToClient::Event(notification) => {
                        let (xid, zxid, err) =
                            (Xid::NOTIFICATION, notification.zxid, ErrorCode::OK);
                        self.output.write_frame(|out| {
                            ReplyHeader { xid, zxid, err }.encode(out);
                            notification.event.encode(out);
                        });
                        event_bytes += self.output.len() - start - 4;
                        continue;
                    }
                    ToClient::Accept(response) => {
                        self.is_accepted = true;
                        self.handle
                            .set_session(response.session_id, response.timeout_ms);
                        self.output.write_frame(|out| response.encode(out));
                        None
                    }
                    ToClient::Reply(header, response) => {
                        if size_bytes < COPIED_REPLY_BYTES_MAX {
                            self.output.write_frame(|out| {
                                header.encode(out);
                                if header.err.is_ok() {
                                    response.encode(out);
                                } else if self
                                    .requests
                                    .front()
                                    .is_some_and(|request| request.op == OpCode::SASL)
                                {
                                    // Java's client reads a token before it looks at the error.
                                    Response::Token(None).encode(out);
                                }
                            });
                        } else {
                            let mut content = ChunkedBuffer::default();
                            header.encode(&mut content);
                            if header.err.is_ok() {
                                response.encode(&mut content);
                            }
                            self.output.append_frame(content);
                        }
                        Some(header.zxid)
                    }
                };
                let request = self
                    .requests
                    .pop_front()
                    .expect("the core answers each request once");
                self.request_bytes -= request.bytes;
                let latency_ms = now_ms.saturating_sub(request.received_ms);
                match request.latency_class {
                    LatencyClass::Read => reads.add(latency_ms),
                    LatencyClass::Update => updates.add(latency_ms),
                    LatencyClass::Untimed => {}
                }
                answered += 1;
                stats.record_reply(request.op, request.xid, zxid, now_ms, latency_ms);
                let size = self.output.len() - start - 4;
                if counts_in_response_bytes(request.op) {
                    reply_bytes += size;
                }
                size_last = size;
                size_min = size_min.min(size);
                size_max = size_max.max(size);
            }
            stats.sent += count as u64;
        }
        reads.finish();
        updates.finish();
        let stats = server_stats;
        stats.packets_sent.fetch_add(count as u64, Relaxed);
        if event_bytes > 0 {
            stats.event_bytes.fetch_add(event_bytes as u64, Relaxed);
        }
        if answered > 0 {
            stats.reply_bytes.fetch_add(reply_bytes as u64, Relaxed);
            stats.response_sizes.add(size_last, size_min, size_max);
            stats.outstanding.fetch_sub(answered, Relaxed);
            self.handle.set_outstanding(self.requests.len());
        }
    }

    fn poll_write(&mut self, context: &mut Context<'_>) -> Poll<Result<usize, DisconnectReason>> {
        let written = ready!(self.poll_write_some(context))?;
        if written == 0 {
            return Poll::Ready(Err(DisconnectReason::ByClient));
        }
        if self.output.is_empty() {
            self.handle
                .release(std::mem::take(&mut self.reply_bytes), &self.server.memory);
            SPARE_OUTPUT.set(Some(std::mem::take(&mut self.output)));
        }
        Poll::Ready(Ok(written))
    }

    /// Writes up to [`WRITE_BYTES_PER_YIELD`] of the output.
    fn poll_write_some(&mut self, context: &mut Context<'_>) -> Poll<io::Result<usize>> {
        if let Some(writer) = &mut self.record_writer {
            return writer.poll_write(context, &mut self.stream, &mut self.output);
        }
        let mut slices = [IoSlice::new(&[]); SLICES_PER_WRITE];
        let (mut count, mut left) = (0, WRITE_BYTES_PER_YIELD);
        for (slice, piece) in slices.iter_mut().zip(self.output.iter()) {
            let part = piece.get(..left).unwrap_or(piece);
            *slice = IoSlice::new(part);
            (count, left) = (count + 1, left - part.len());
            if left == 0 {
                break;
            }
        }
        let stream = Pin::new(&mut self.stream);
        let written = ready!(match slices.get(..count).unwrap_or_default() {
            // `send` needs less CPU time in the kernel than `writev`.
            [only] => stream.poll_write(context, only),
            slices => stream.poll_write_vectored(context, slices),
        })?;
        self.output.advance(written);
        Poll::Ready(Ok(written))
    }

    /// Whether the input starts with a complete frame, or with one that exceeds the limit.
    fn has_complete_frame(&self) -> bool {
        let frame_max = self.server.config.limits.frame_bytes_max.get();
        let length = self.next_frame_length();
        length.is_some_and(|length| length > frame_max || self.input.len() - 4 >= length)
    }

    fn has_long_frame(&self) -> bool {
        self.next_frame_length()
            .is_some_and(|length| length >= LONG_MESSAGE_BYTES)
    }

    /// The length of the first frame in the input.
    fn next_frame_length(&self) -> Option<usize> {
        let length = self.input.first_chunk::<4>();
        length.map(|&length| u32::from_be_bytes(length) as usize)
    }

    fn take_frame(&mut self) -> Result<Option<Bytes>, FrameError> {
        let bytes_max = self.server.config.limits.frame_bytes_max.get();
        split_frame(&mut self.input, bytes_max)
    }

    /// Whether the connection may read another request. It must wait if a limit for outstanding
    /// work is reached. The next reply wakes the task.
    fn may_read(&mut self, context: &mut Context<'_>) -> bool {
        let is_full = self.request_bytes >= OUTSTANDING_BYTES_MAX
            || self.request_bytes >= READ_BUFFER_BYTES && self.server.memory.is_half_used();
        self.is_accepted && !is_full && self.poll_throttle(context).is_ready()
    }

    /// Waits while the server is overloaded, but only for a part of the session timeout. Only
    /// requests that the server reads keep a session alive.
    fn poll_throttle(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let Some(last) = self
            .requests
            .back()
            .filter(|_| self.server.should_throttle())
        else {
            return Poll::Ready(());
        };
        let end_ms = last.received_ms + u64::from(self.handle.session().1.unsigned_abs()) / 4;
        let Some(pause_ms) = end_ms.checked_sub(self.now_ms()) else {
            return Poll::Ready(());
        };
        let timer = Box::pin(sleep(Duration::from_millis(pause_ms)));
        self.throttle_timer.insert(timer).as_mut().poll(context)
    }

    /// Splits complete frames off the input. Stops before a long frame.
    fn take_requests(&mut self) -> Result<Vec<IncomingRequest>, DisconnectReason> {
        let (mut requests, mut frame_bytes) = (Vec::new(), 0);
        let mut received_ms = None;
        while requests.len() < REQUESTS_PER_MESSAGE
            && self.request_bytes < OUTSTANDING_BYTES_MAX
            && !self.has_long_frame()
        {
            let Some(frame) = self.take_frame()? else {
                break;
            };
            let incoming = decode_request(&frame).map_err(DisconnectReason::NoHeader)?;
            let received_ms = *received_ms.get_or_insert_with(|| self.now_ms());
            self.record_request(frame.len(), &incoming, received_ms);
            frame_bytes += 4 + frame.len();
            requests.push(incoming);
        }
        if !requests.is_empty() {
            self.handle
                .count_received(&self.server.stats, requests.len(), frame_bytes);
        }
        Ok(requests)
    }

    fn record_request(&mut self, frame_bytes: usize, incoming: &IncomingRequest, received_ms: u64) {
        let IncomingRequest {
            header, request, ..
        } = incoming;
        if let Ok(Request::Auth(auth)) = request {
            let identities_max = self.server.config.core.limits.identity_bytes_max;
            let bytes = self.identity_bytes + auth.auth.len();
            self.identity_bytes = bytes.min(identities_max);
        }
        let latency_class = LatencyClass::of(header.op);
        let items = request.as_ref().map_or(1, item_count);
        let mut bytes = frame_bytes + items * size_of::<IncomingRequest>() + self.identity_bytes;
        if header.op == OpCode::SNAPSHOT {
            // This request takes its answer to the loop.
            bytes += snapshot_download::REPLY_BYTES_MAX;
        }
        self.push_unanswered(header.op, header.xid, latency_class, bytes, received_ms);
    }

    fn push_unanswered(
        &mut self,
        op: OpCode,
        xid: Xid,
        latency_class: LatencyClass,
        bytes: usize,
        received_ms: u64,
    ) {
        self.request_bytes += bytes;
        self.is_closing_session |= op == OpCode::CLOSE_SESSION;
        self.requests.push_back(UnansweredRequest {
            received_ms,
            bytes,
            xid,
            op,
            latency_class,
        });
        self.server.stats.outstanding.fetch_add(1, Relaxed);
    }

    /// Makes room for the next read. A long frame gets its memory step by step, so that a client
    /// cannot reserve much memory with a few bytes.
    fn reserve_input(&mut self) {
        let frame_bytes = 4 + self.next_frame_length().unwrap_or(0);
        let received = self.input.len();
        if frame_bytes <= READ_BUFFER_BYTES {
            self.input.reserve(READ_BUFFER_BYTES);
        } else if received == self.input.capacity() {
            let missing = frame_bytes.saturating_sub(received);
            let room = missing.min(received * RESERVED_PER_RECEIVED_BYTE);
            reserve_exact(&mut self.input, room.max(READ_BUFFER_BYTES));
        }
    }

    fn release_buffers(&mut self) {
        if self.input.capacity() > 0 {
            self.input = BytesMut::new();
        }
        if self.requests.capacity() > 0 {
            self.requests = VecDeque::new();
        }
    }

    fn now_ms(&self) -> u64 {
        to_millis(self.server.clock.elapsed())
    }

    /// Gives the client time to receive the remaining output.
    async fn close_gracefully(&mut self) {
        let peer = self.handle.peer;
        // When the client sees the end of the connection, the server must no longer list it.
        self.server.registry.mark_closing(&self.handle);
        let stop = self.server.stop.clone();
        let wait_max = if self.is_closing_session {
            LAST_REPLIES_TIMEOUT
        } else {
            Duration::ZERO
        };
        let time_is_up = async {
            _ = timeout(wait_max, stop.cancelled()).await;
            sleep(LINGER_TIMEOUT).await;
        };
        let handle = Arc::clone(&self.handle);
        let evicted = poll_fn(|context| match handle.pending_command(context) {
            ConnectionCommand::Abort => Poll::Ready(()),
            ConnectionCommand::Serve | ConnectionCommand::Close => Poll::Pending,
        });
        tokio::select! {
            () = evicted => {}
            finished = self.flush_and_shut_down() => if let Err(error) = finished {
                debug!(%peer, %error, "connection lost while closing");
            },
            () = time_is_up => {}
        }
    }

    /// Writes the remaining output, then shuts down the connection and drains the input for a
    /// limited time. If a socket is closed with unread input, the system resets the connection, and
    /// the client may lose replies.
    async fn flush_and_shut_down(&mut self) -> io::Result<()> {
        while !self.output.is_empty() {
            timeout(
                WRITE_STALL_TIMEOUT,
                poll_fn(|context| self.poll_write_some(context)),
            )
            .await??;
            yield_now().await;
        }
        timeout(WRITE_STALL_TIMEOUT, self.stream.shutdown()).await??;
        self.release_buffers();
        if self.server.stop.is_cancelled() {
            return Ok(());
        }
        let mut rest = [0; 512];
        let drained = async {
            while self.stream.read(&mut rest).await? > 0 {}
            Ok(())
        };
        timeout(LINGER_TIMEOUT, drained).await.unwrap_or(Ok(()))
    }
}

/// Decodes a request.
///
/// # Errors
/// If the frame has no complete header. The loop answers errors in the rest of the request.
fn decode_request(frame: &Bytes) -> Result<IncomingRequest, DecodeError> {
    let mut reader = Reader::new(frame);
    let header = RequestHeader::decode(&mut reader)?;
    let request = Request::decode(header.op, &mut reader, usize::MAX);
    Ok(IncomingRequest {
        header,
        request,
        prepared: None,
    })
}

/// The number of operations, paths and ACL entries in a request. Each takes more memory than it
/// takes bytes in the frame.
fn item_count(request: &Request) -> usize {
    let extended_items = |op: &ExtendedOp| match op {
        ExtendedOp::CreateIfNotExists(Create { acl, .. })
        | ExtendedOp::Take(Take {
            claim_acl: Some(acl),
            ..
        }) => 3 + acl.len(),
        _ => 3,
    };
    let op_items = |op: &MultiOp| match op {
        MultiOp::Create(create) => 1 + create.acl.len(),
        MultiOp::Extended(op) => extended_items(op),
        _ => 1,
    };
    1 + match request {
        Request::Create(Create { acl, .. }) | Request::SetAcl { acl, .. } => acl.len(),
        Request::Multi(ops) => ops.iter().map(op_items).sum(),
        Request::Extended(op) => extended_items(op),
        Request::MultiRead(ops) => 2 * ops.len(),
        Request::SetWatches(watches) => {
            let persistent = watches.persistent.iter().flat_map(|(a, b)| [a, b]);
            let lists = [&watches.data, &watches.exist, &watches.child];
            lists.into_iter().chain(persistent).map(Vec::len).sum()
        }
        _ => 0,
    }
}

/// Whether a reply counts for `response_bytes`. In Apache's server, only replies of the complete
/// request pipeline count (`FinalRequestProcessor`, 3.9.5).
const fn counts_in_response_bytes(op: OpCode) -> bool {
    !matches!(
        op,
        OpCode::CREATE_SESSION | OpCode::PING | OpCode::AUTH | OpCode::SASL
    )
}
