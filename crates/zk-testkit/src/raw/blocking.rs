//! The raw client on a blocking socket.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use bytes::Bytes;
use zk_proto::{
    ClientCodec, ConnectRequest, ConnectResponse, RawReply, Record, ReplyHeader, Request, Response,
    ServerMessage, SessionId, WatcherEvent, Xid, Zxid,
};

use super::{DecodeNextFn, expect_session, expect_success, invalid_data, is_disconnect};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// A client that waits for a reply sends a ping after this time. Apache's server before 3.8.1 may
/// not answer until it receives something else (ZOOKEEPER-4537).
const PING_INTERVAL: Duration = Duration::from_secs(1);

/// One blocking connection to a server.
///
/// ```
/// # let runtime = tokio::runtime::Runtime::new()?;
/// # let server = runtime.block_on(zk_testkit::TestServer::start())?;
/// use zk_testkit::raw::{RawClient, get_data};
/// let mut client = RawClient::connect(server.address(), std::time::Duration::from_secs(30))?;
/// client.send(&[get_data("/"), get_data("no slash")])?;
/// assert!(client.receive()?.header.err.is_ok());
/// assert!(!client.receive()?.header.err.is_ok());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct RawClient {
    socket: TcpStream,
    codec: ClientCodec,
    session: ConnectResponse,
    last_zxid_seen: Zxid,
    answer_timeout: Duration,
    sends_pings: bool,
}

impl RawClient {
    /// Opens a connection and sends nothing, not even pings. No read or write waits longer than
    /// `answer_timeout`.
    pub fn open(address: SocketAddr, answer_timeout: Duration) -> io::Result<Self> {
        let socket = TcpStream::connect_timeout(&address, answer_timeout)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(answer_timeout.min(PING_INTERVAL)))?;
        socket.set_write_timeout(Some(answer_timeout))?;
        Ok(Self {
            socket,
            codec: ClientCodec::default(),
            session: ConnectResponse::expired(None),
            last_zxid_seen: Zxid::ZERO,
            answer_timeout,
            sends_pings: false,
        })
    }

    /// Opens or resumes a session with this handshake.
    pub fn handshake(
        address: SocketAddr,
        request: &ConnectRequest,
        answer_timeout: Duration,
    ) -> io::Result<Self> {
        let mut client = Self::open(address, answer_timeout)?;
        client.send_frame(&request.to_bytes())?;
        let frame = client.read_until(ClientCodec::next_frame)?;
        client.session = expect_session(client.codec.decode(&frame))?;
        client.last_zxid_seen = request.last_zxid_seen;
        client.sends_pings = true;
        Ok(client)
    }

    /// Opens a session.
    pub fn connect(address: SocketAddr, session_timeout: Duration) -> io::Result<Self> {
        Self::open_or_resume(None, address, session_timeout, ANSWER_TIMEOUT)
    }

    /// Resumes a session.
    ///
    /// The xids begin at 1 again, and the handshake names no zxid. To send requests at another
    /// member of an ensemble, use [`open_or_resume`](Self::open_or_resume): an Apache learner that
    /// is behind takes an earlier write with the same xid for the new request, and can answer
    /// twice.
    pub fn resume(
        address: SocketAddr,
        session_timeout: Duration,
        session_id: SessionId,
        password: &Bytes,
    ) -> io::Result<Self> {
        let request = ConnectRequest::new(session_timeout).with_session(session_id, password);
        Self::handshake(address, &request, ANSWER_TIMEOUT)
    }

    /// Opens a session, or resumes the one of `before`. A server that has an older state than
    /// `before` has seen closes the connection.
    pub fn open_or_resume(
        before: Option<&Self>,
        address: SocketAddr,
        session_timeout: Duration,
        answer_timeout: Duration,
    ) -> io::Result<Self> {
        let mut request = ConnectRequest::new(session_timeout);
        if let Some(before) = before {
            request = request.with_session(before.session.session_id, &before.session.password);
            request.last_zxid_seen = before.last_zxid_seen;
        }
        let mut client = Self::handshake(address, &request, answer_timeout)?;
        client.codec.last_xid = before.map_or(0, |before| before.codec.last_xid);
        Ok(client)
    }

    /// Turns off the pings that the client sends while it waits for a slow reply.
    #[must_use]
    pub const fn without_pings(mut self) -> Self {
        self.sends_pings = false;
        self
    }

    /// The response to the handshake. Its id is zero if the server has granted no session.
    #[must_use]
    pub const fn session(&self) -> &ConnectResponse {
        &self.session
    }

    /// The highest zxid that [`receive`](Self::receive) has returned.
    #[must_use]
    pub const fn last_zxid_seen(&self) -> Zxid {
        self.last_zxid_seen
    }

    /// The events that [`receive`](Self::receive) has passed, each with the zxid of its header.
    #[must_use]
    pub fn events(&self) -> &[(Zxid, WatcherEvent)] {
        &self.codec.events
    }

    /// The socket, for example to close one direction or to discard bytes.
    #[must_use]
    pub const fn socket(&self) -> &TcpStream {
        &self.socket
    }

    /// Sends requests in one write, without waiting for replies.
    pub fn send(&mut self, requests: &[Request]) -> io::Result<()> {
        for request in requests {
            self.codec.push_request(request);
        }
        self.flush()
    }

    /// Sends requests in one write. All their xids count up from `first_xid`.
    pub fn send_from_xid(&mut self, first_xid: i32, requests: &[Request]) -> io::Result<()> {
        for (request, xid) in requests.iter().zip(first_xid..) {
            self.codec.push_with_xid(Xid(xid), request);
        }
        self.flush()
    }

    /// Sends a frame with any content. The first frame of a connection counts as the handshake.
    pub fn send_frame(&mut self, content: &Bytes) -> io::Result<()> {
        self.codec.push_frame(content);
        self.flush()
    }

    /// Sends any bytes, such as those of [`write_request`](zk_proto::write_request). The client
    /// keeps no record of them, so only [`receive_header`](Self::receive_header) accepts replies.
    pub fn send_bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.socket.write_all(bytes)
    }

    /// Reads the reply to the oldest unanswered request. Events that arrive before it are kept.
    pub fn receive(&mut self) -> io::Result<RawReply> {
        let reply = self.read_until(ClientCodec::next_reply)?;
        self.last_zxid_seen = self.last_zxid_seen.max(reply.header.zxid);
        Ok(reply)
    }

    /// Reads the next reply or event, and decodes only its header.
    pub fn receive_header(&mut self) -> io::Result<ReplyHeader> {
        self.read_until(ClientCodec::next_header)
    }

    /// Reads the next frame of any kind, or the end of the connection.
    pub fn receive_message(&mut self) -> io::Result<ServerMessage> {
        match self.read_until(ClientCodec::next_frame) {
            Err(error) if is_disconnect(&error) => Ok(ServerMessage::Closed),
            frame => Ok(self.codec.decode(&frame?)),
        }
    }

    /// Sends one request and reads its reply.
    pub fn call(&mut self, request: Request) -> io::Result<RawReply> {
        self.send(&[request])?;
        self.receive()
    }

    /// Sends one request and returns the content of its reply. An error code is `InvalidData`.
    pub fn call_ok(&mut self, request: Request) -> io::Result<Response> {
        expect_success(request.op(), self.call(request)?)
    }

    /// Sends requests in one write and reads all their replies.
    pub fn call_all(&mut self, requests: &[Request]) -> io::Result<Vec<RawReply>> {
        self.send(requests)?;
        requests.iter().map(|_| self.receive()).collect()
    }

    /// Like [`call_all`](Self::call_all), but an error code in any reply is `InvalidData`.
    pub fn call_all_ok(&mut self, requests: &[Request]) -> io::Result<()> {
        for (request, reply) in requests.iter().zip(self.call_all(requests)?) {
            expect_success(request.op(), reply)?;
        }
        Ok(())
    }

    /// Waits until the server closes the socket. The server must not send another frame before.
    pub fn wait_for_close(self) -> io::Result<()> {
        match self.without_pings().read_until(ClientCodec::next_frame) {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(()),
            frame => Err(invalid_data(format!("a frame of {} bytes", frame?.len()))),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.socket.write_all(&self.codec.output.split())
    }

    fn read_until<T>(&mut self, take: DecodeNextFn<T>) -> io::Result<T> {
        let began = Instant::now();
        loop {
            if let Some(item) = take(&mut self.codec).map_err(invalid_data)? {
                return Ok(item);
            }
            let mut chunk = [0; 16 << 10];
            match self.socket.read(&mut chunk) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(count) => self.codec.input.extend_from_slice(chunk.split_at(count).0),
                // A signal ends a read that has a timeout, for example when a child process ends.
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
                Err(_) if began.elapsed() >= self.answer_timeout => {
                    return Err(ErrorKind::TimedOut.into());
                }
                Err(_) if self.sends_pings => {
                    self.codec.push_keepalive();
                    self.flush()?;
                }
                Err(_) => {}
            }
        }
    }
}
