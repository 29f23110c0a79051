//! The raw client on a socket of tokio.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use zk_proto::{
    ClientCodec, ConnectRequest, ConnectResponse, RawReply, Record, ReplyHeader, Request, Response,
    SessionId, WatcherEvent, Zxid, session_password,
};

use super::{DecodeNextFn, expect_session, expect_success, invalid_data, is_disconnect};

const SESSION_TIMEOUT: Duration = Duration::from_secs(60);
/// Shorter than a session, so that an expiry cannot pass for the disconnect that a test expects.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// One async connection to a server. It sends no pings. No read or write waits longer than 30 s.
///
/// ```
/// # zk_testkit::run_example(async |_, server| {
/// use zk_testkit::raw::{AsyncRawClient, get_data};
/// let mut client = AsyncRawClient::connect(server.address()).await?;
/// assert!(client.call(get_data("no slash")).await?.response.is_none());
/// client.close().await?;
/// # Ok(()) });
/// ```
#[derive(Debug)]
pub struct AsyncRawClient {
    socket: TcpStream,
    codec: ClientCodec,
    session: ConnectResponse,
}

impl AsyncRawClient {
    /// Opens a connection and sends nothing.
    pub async fn open(address: SocketAddr) -> io::Result<Self> {
        let socket = timeout(ANSWER_TIMEOUT, TcpStream::connect(address)).await??;
        Ok(Self::new(socket))
    }

    fn new(socket: TcpStream) -> Self {
        Self {
            socket,
            codec: ClientCodec::default(),
            session: ConnectResponse::expired(None),
        }
    }

    /// Opens or resumes a session with this handshake.
    pub async fn handshake(address: SocketAddr, request: &ConnectRequest) -> io::Result<Self> {
        Self::open(address).await?.send_handshake(request).await
    }

    async fn send_handshake(mut self, request: &ConnectRequest) -> io::Result<Self> {
        self.codec.push_frame(&request.to_bytes());
        self.flush().await?;
        let frame = self.read_until(ClientCodec::next_frame).await?;
        self.session = expect_session(self.codec.decode(&frame))?;
        Ok(self)
    }

    /// Opens a session, and requests a timeout of a minute.
    pub async fn connect(address: SocketAddr) -> io::Result<Self> {
        Self::handshake(address, &ConnectRequest::new(SESSION_TIMEOUT)).await
    }

    /// Like [`connect`](Self::connect), on a socket that the caller has connected, for example from
    /// another address.
    pub async fn connect_on(socket: TcpStream) -> io::Result<Self> {
        let request = ConnectRequest::new(SESSION_TIMEOUT);
        Self::new(socket).send_handshake(&request).await
    }

    /// Resumes a session. Apache's servers derive the password from the session id, and so does
    /// this function. `zk-server` accepts that only with `sessionPasswords.apacheCompatible=true`,
    /// which the servers in the test process have. Returns `None` if the server refuses.
    pub async fn resume(address: SocketAddr, id: SessionId) -> io::Result<Option<Self>> {
        let request = ConnectRequest::new(SESSION_TIMEOUT).with_session(id, &session_password(id));
        let client = Self::handshake(address, &request).await?;
        Ok((client.session.timeout_ms > 0).then_some(client))
    }

    /// The response to the handshake. Its id is zero if the server has granted no session.
    #[must_use]
    pub const fn session(&self) -> &ConnectResponse {
        &self.session
    }

    /// The events that [`receive`](Self::receive) has passed, each with the zxid of its header.
    #[must_use]
    pub fn events(&self) -> &[(Zxid, WatcherEvent)] {
        &self.codec.events
    }

    /// The socket, for example to close one direction.
    pub const fn socket(&mut self) -> &mut TcpStream {
        &mut self.socket
    }

    /// Sends requests in one write, without waiting for replies.
    pub async fn send(&mut self, requests: &[Request]) -> io::Result<()> {
        for request in requests {
            self.codec.push_request(request);
        }
        self.flush().await
    }

    /// Sends any bytes. The client keeps no record of them.
    pub async fn send_bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        timeout(ANSWER_TIMEOUT, self.socket.write_all(bytes)).await?
    }

    /// Reads the reply to the oldest unanswered request. Events that arrive before it are kept.
    /// Cancel-safe, like all reads.
    pub async fn receive(&mut self) -> io::Result<RawReply> {
        self.read_until(ClientCodec::next_reply).await
    }

    /// Reads the next reply or event, and decodes only its header.
    pub async fn receive_header(&mut self) -> io::Result<ReplyHeader> {
        self.read_until(ClientCodec::next_header).await
    }

    /// Reads the next frame without decoding it. Returns `None` at the end of the connection.
    pub async fn receive_frame(&mut self) -> io::Result<Option<Bytes>> {
        match self.read_until(ClientCodec::next_frame).await {
            Err(error) if is_disconnect(&error) => Ok(None),
            frame => frame.map(Some),
        }
    }

    /// Sends one request and reads its reply.
    pub async fn call(&mut self, request: Request) -> io::Result<RawReply> {
        self.send(&[request]).await?;
        self.receive().await
    }

    /// Sends one request and returns the content of its reply. An error code is `InvalidData`.
    pub async fn call_ok(&mut self, request: Request) -> io::Result<Response> {
        expect_success(request.op(), self.call(request).await?)
    }

    /// Closes the session. The server then deletes its ephemeral znodes.
    pub async fn close(mut self) -> io::Result<()> {
        self.call_ok(Request::CloseSession).await.map(drop)
    }

    /// Waits until the server closes the socket. The server must not send another byte before.
    pub async fn wait_for_close(mut self) -> io::Result<()> {
        match self.receive_frame().await? {
            None if self.codec.input.is_empty() => Ok(()),
            _ => Err(invalid_data("more bytes, expected the end")),
        }
    }

    async fn flush(&mut self) -> io::Result<()> {
        let output = self.codec.output.split();
        self.send_bytes(&output).await
    }

    async fn read_until<T>(&mut self, take: DecodeNextFn<T>) -> io::Result<T> {
        loop {
            if let Some(item) = take(&mut self.codec).map_err(invalid_data)? {
                return Ok(item);
            }
            if timeout(ANSWER_TIMEOUT, self.socket.read_buf(&mut self.codec.input)).await?? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }
}
