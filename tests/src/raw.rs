//! A simple client that shows everything: one socket, one frame at a time.

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use zk_proto::{
    ConnectRequest, ConnectResponse, ErrorCode, OpCode, PASSWORD_BYTES, Reader, Record,
    ReplyHeader, Request, RequestHeader, Response, SessionId, WatcherEvent, Xid, Zxid, write_frame,
};

const FRAME_BYTES_MAX: usize = 64 << 20;
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// A client that waits for a reply sends a ping after this time. Apache's server before 3.8.1 may
/// not answer until it receives something else (ZOOKEEPER-4537).
const PING_AFTER: Duration = Duration::from_secs(1);

/// One connection with a session.
#[derive(Debug)]
pub struct RawClient {
    socket: TcpStream,
    input: BytesMut,
    session: ConnectResponse,
    seen: Zxid,
    next_xid: i32,
    unanswered: VecDeque<(Xid, OpCode)>,
    /// The number of pings whose replies are ignored.
    pings: usize,
    answer_timeout: Duration,
    events: Vec<(Zxid, WatcherEvent)>,
}

/// A reply: its header, and its content unless the header contains an error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RawReply {
    /// The header.
    pub header: ReplyHeader,
    /// The content.
    pub response: Option<Response>,
}

impl RawClient {
    /// Opens a session.
    ///
    /// # Errors
    /// If the socket fails, or the server closes it.
    pub fn connect(address: SocketAddr, timeout: Duration) -> io::Result<Self> {
        Self::resume(
            address,
            timeout,
            SessionId(0),
            &Bytes::from_static(&[0; PASSWORD_BYTES]),
        )
    }

    /// Resumes a session. If the session is over, [`session`](Self::session) has the id zero.
    ///
    /// The xids begin at 1 again, and the handshake names no zxid. To send requests at another
    /// member of an ensemble, use [`reconnect`](Self::reconnect): an Apache learner that is behind
    /// takes an earlier write with the same xid for the new request, and can answer twice.
    ///
    /// # Errors
    /// If the socket fails, or the server closes it.
    pub fn resume(
        address: SocketAddr,
        timeout: Duration,
        session_id: SessionId,
        password: &Bytes,
    ) -> io::Result<Self> {
        let request = connect_request(timeout, (session_id, password), Zxid(0));
        Self::handshake(address, &request, READ_TIMEOUT)
    }

    /// Opens a session, or resumes the one of `before` and never shows an older state than `before`
    /// has seen. No wait for the server is longer than `answer_timeout`.
    ///
    /// # Errors
    /// As [`resume`](Self::resume). A server that is behind `before` closes the socket.
    pub fn reconnect(
        before: Option<&Self>,
        address: SocketAddr,
        timeout: Duration,
        answer_timeout: Duration,
    ) -> io::Result<Self> {
        let none = Bytes::from_static(&[0; PASSWORD_BYTES]);
        let (session, seen) = before.map_or(((SessionId(0), &none), Zxid(0)), |before| {
            let session = &before.session;
            ((session.session_id, &session.password), before.seen)
        });
        let request = connect_request(timeout, session, seen);
        let next_xid = before.map_or(1, |before| before.next_xid);
        let connected = Self::handshake(address, &request, answer_timeout)?;
        Ok(Self {
            next_xid,
            ..connected
        })
    }

    /// Opens or resumes a session with this handshake. No wait for the server is longer than
    /// `answer_timeout`.
    ///
    /// # Errors
    /// As [`resume`](Self::resume).
    pub fn handshake(
        address: SocketAddr,
        request: &ConnectRequest,
        answer_timeout: Duration,
    ) -> io::Result<Self> {
        let mut socket = TcpStream::connect_timeout(&address, answer_timeout)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(answer_timeout))?;
        let mut out = BytesMut::new();
        write_frame(&mut out, |out| request.encode(out));
        socket.write_all(&out)?;
        let mut input = BytesMut::new();
        let frame = read_frame(&mut socket, &mut input)?;
        let session = ConnectResponse::decode(&mut Reader::new(&frame)).map_err(invalid)?;
        socket.set_read_timeout(Some(answer_timeout.min(PING_AFTER)))?;
        Ok(Self {
            socket,
            input,
            session,
            seen: request.last_zxid_seen,
            next_xid: 1,
            unanswered: VecDeque::new(),
            pings: 0,
            answer_timeout,
            events: Vec::new(),
        })
    }

    /// Turns off the pings that the client sends while it waits for a slow reply, for tests that
    /// count packets.
    ///
    /// # Errors
    /// If the socket fails.
    pub fn without_pings(self) -> io::Result<Self> {
        self.socket.set_read_timeout(Some(self.answer_timeout))?;
        Ok(self)
    }

    /// The answer to the handshake.
    #[must_use]
    pub const fn session(&self) -> &ConnectResponse {
        &self.session
    }

    /// The highest zxid in the replies so far.
    pub(crate) const fn seen(&self) -> Zxid {
        self.seen
    }

    /// The events that were received so far, each with the zxid of its header.
    #[must_use]
    pub fn events(&self) -> &[(Zxid, WatcherEvent)] {
        &self.events
    }

    /// Sends requests in one write, without waiting for replies.
    ///
    /// # Errors
    /// If the socket fails.
    pub fn send(&mut self, requests: &[Request]) -> io::Result<()> {
        let mut out = BytesMut::new();
        for request in requests {
            let header = RequestHeader {
                xid: self.xid_of(request),
                op: request.op(),
            };
            write_frame(&mut out, |out| {
                header.encode(out);
                request.encode(out);
            });
            self.unanswered.push_back((header.xid, header.op));
        }
        self.socket.write_all(&out)
    }

    /// Reads the reply to the oldest unanswered request. Events that arrive before it are kept.
    ///
    /// # Errors
    /// If the socket fails or closes, or the reply belongs to another request.
    pub fn receive(&mut self) -> io::Result<RawReply> {
        let (expected, op) = self
            .unanswered
            .pop_front()
            .expect("a request waits for a reply");
        loop {
            let frame = self.next_frame(Self::ping)?;
            let mut reader = Reader::new(&frame);
            let header = ReplyHeader::decode(&mut reader).map_err(invalid)?;
            if header.xid == Xid::NOTIFICATION {
                let event = WatcherEvent::decode(&mut reader).map_err(invalid)?;
                self.events.push((header.zxid, event));
                continue;
            }
            if header.xid != expected {
                return Err(invalid(format!(
                    "reply to {:?}, expected {expected:?}",
                    header.xid
                )));
            }
            self.seen = self.seen.max(header.zxid);
            let response = match header.err {
                ErrorCode::OK => Some(Response::decode(op, &mut reader).map_err(invalid)?),
                _ => None,
            };
            return Ok(RawReply { header, response });
        }
    }

    /// Sends one request and reads its reply.
    ///
    /// # Errors
    /// As [`send`](Self::send) and [`receive`](Self::receive).
    pub fn call(&mut self, request: Request) -> io::Result<RawReply> {
        self.send(&[request])?;
        self.receive()
    }

    /// Sends one request and returns the content of its reply.
    ///
    /// # Errors
    /// As [`call`](Self::call), and if the reply contains an error.
    pub fn get(&mut self, request: Request) -> io::Result<Response> {
        let op = request.op();
        let reply = self.call(request)?;
        reply
            .response
            .ok_or_else(|| invalid(format!("{op}: {}", reply.header.err)))
    }

    /// Waits until the server closes the socket. The server must not send another frame before.
    ///
    /// # Errors
    /// If the socket fails, or if another frame arrives.
    pub fn wait_for_close(mut self) -> io::Result<()> {
        match self.next_frame(|_| Ok(())) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
            Err(error) => Err(error),
            Ok(frame) => Err(invalid(format!("a frame of {} bytes", frame.len()))),
        }
    }

    /// Waits for the next frame, and skips replies to pings that are ignored. Calls `in_silence`
    /// now and then while it waits.
    fn next_frame(&mut self, in_silence: fn(&mut Self) -> io::Result<()>) -> io::Result<Bytes> {
        let began = Instant::now();
        loop {
            match read_frame(&mut self.socket, &mut self.input) {
                Ok(frame) if self.pings > 0 && frame.starts_with(&Xid::PING.0.to_be_bytes()) => {
                    self.pings -= 1;
                }
                Err(error)
                    if error.kind() == io::ErrorKind::WouldBlock
                        && began.elapsed() < self.answer_timeout =>
                {
                    in_silence(self)?;
                }
                frame => return frame,
            }
        }
    }

    fn ping(&mut self) -> io::Result<()> {
        let (xid, op) = (Xid::PING, OpCode::PING);
        let mut out = BytesMut::new();
        write_frame(&mut out, |out| RequestHeader { xid, op }.encode(out));
        self.pings += 1;
        self.socket.write_all(&out)
    }

    fn xid_of(&mut self, request: &Request) -> Xid {
        match request {
            Request::Ping => Xid::PING,
            Request::Auth(_) => Xid::AUTH,
            Request::SetWatches(_) => Xid::SET_WATCHES,
            _ => {
                let xid = Xid(self.next_xid);
                self.next_xid += 1;
                xid
            }
        }
    }
}

fn connect_request(
    timeout: Duration,
    (session_id, password): (SessionId, &Bytes),
    seen: Zxid,
) -> ConnectRequest {
    ConnectRequest {
        protocol_version: 0,
        last_zxid_seen: seen,
        timeout_ms: i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX),
        session_id,
        password: password.clone(),
        read_only: Some(false),
        disconnect: None,
    }
}

/// Reads the next frame. `input` keeps the bytes after it for the next call.
pub(crate) fn read_frame(socket: &mut TcpStream, input: &mut BytesMut) -> io::Result<Bytes> {
    let mut chunk = [0; 16 << 10];
    loop {
        if let Some(frame) = zk_proto::split_frame(input, FRAME_BYTES_MAX).map_err(invalid)? {
            return Ok(frame);
        }
        match socket.read(&mut chunk) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(count) => input.extend_from_slice(chunk.get(..count).unwrap_or_default()),
            // A signal ends a read that has a timeout, for example when a child process ends.
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

fn invalid(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
