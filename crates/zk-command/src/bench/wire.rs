//! A [`ClientCodec`] on a socket that sends and receives at the same time.
#![expect(clippy::disallowed_methods, reason = "a load generator opens sockets")]

use std::future::poll_fn;
use std::io::ErrorKind;
use std::pin::{Pin, pin};
use std::task::{self, Poll};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use bytes::{Buf, Bytes};
use tokio::io::{AsyncReadExt as _, AsyncWrite as _};
use tokio::net::TcpStream;
use zk_proto::{
    Auth, ClientCodec, ConnectRequest, ErrorCode, EventType, Record, Request, Response,
    ServerMessage, WatcherEvent,
};
use zk_sasl::{ClientLogin, SaslService};
use zk_tls::{MaybeTlsStream, explain};

use super::BenchTarget;

const READ_BUFFER_BYTES: usize = 64 << 10;

/// A session.
#[derive(Debug)]
pub(crate) struct BenchConnection {
    stream: MaybeTlsStream,
    /// The next [`send_and_receive`](Self::send_and_receive) sends its output.
    pub(crate) codec: ClientCodec,
    timeout: Duration,
}

impl BenchConnection {
    /// Opens the session with the number `index`, and authenticates with all identities.
    pub(crate) async fn open(target: &BenchTarget, index: usize) -> anyhow::Result<Self> {
        let server = target.servers.get(index % target.servers.len().max(1));
        let (host, server) = server.context("there is no server")?;
        let timeout = target.session_timeout;
        let connecting = async {
            target
                .connector
                .secure(TcpStream::connect(server).await?, host)
                .await
        };
        let stream = connecting
            .await
            .with_context(|| format!("cannot connect to {server}"))?;
        let mut connection = Self {
            stream,
            codec: ClientCodec::default(),
            timeout,
        };
        i32::try_from(timeout.as_millis()).context("the session timeout")?;
        let mut request = ConnectRequest::new(timeout);
        request.read_only = Some(target.read_only);
        connection.codec.push_frame(&request.to_bytes());
        let frame = connection
            .read_frame()
            .await
            .with_context(|| format!("{server} did not open a session (see maxClientCnxns)"))?;
        let ServerMessage::Session(response) = connection.codec.decode(&frame) else {
            bail!("{server} sent an invalid handshake");
        };
        ensure!(response.timeout_ms > 0, "{server} did not open a session");
        let granted = u64::try_from(response.timeout_ms).context("the granted timeout")?;
        connection.timeout = Duration::from_millis(granted);
        if let Some(login) = &target.sasl {
            connection.authenticate(login, host).await?;
        }
        for (scheme, auth) in &target.auth {
            connection.add_auth(scheme, auth).await?;
        }
        Ok(connection)
    }

    async fn authenticate(&mut self, login: &ClientLogin, host: &str) -> anyhow::Result<()> {
        let (mut exchange, first) = login.begin(SaslService::Clients, host)?;
        let mut next = Some(first);
        while let Some(token) = next {
            let token = Some(token.into());
            let answer = require_success(self.call(&Request::Sasl { token }).await?, "the login")?;
            let Response::Token(token) = answer else {
                bail!("the server sent {answer:?}, expected a token");
            };
            next = exchange.evaluate(token.as_deref())?;
        }
        Ok(())
    }

    async fn add_auth(&mut self, scheme: &str, auth: &str) -> anyhow::Result<()> {
        let request = Request::Auth(Auth {
            kind: 0,
            scheme: scheme.to_owned(),
            auth: Bytes::copy_from_slice(auth.as_bytes()),
        });
        let what = format!("the identity of {scheme}");
        require_success(self.call(&request).await?, &what).map(drop)
    }

    /// The session timeout that the server granted.
    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Sends as many bytes as the socket accepts, and reads all available bytes. It waits until it
    /// can do one of the two. Cancel-safe, because it waits only for readiness.
    pub(crate) async fn send_and_receive(&mut self) -> anyhow::Result<()> {
        // Bytes that are sent at once are no reason to return, because the caller waits for
        // replies.
        let mut is_first = true;
        poll_fn(|context| {
            let has_sent = self.send_some(context)? && !is_first;
            is_first = false;
            self.codec.input.reserve(READ_BUFFER_BYTES);
            let read = pin!(self.stream.read_buf(&mut self.codec.input)).poll(context);
            match read.map_err(explain) {
                Poll::Ready(Ok(0)) => Poll::Ready(Err(connection_closed_error())),
                Poll::Ready(read) => Poll::Ready(read.map(drop).context("cannot receive")),
                Poll::Pending if has_sent => Poll::Ready(Ok(())),
                Poll::Pending => Poll::Pending,
            }
        })
        .await
    }

    fn send_some(&mut self, context: &mut task::Context<'_>) -> anyhow::Result<bool> {
        let (mut stream, mut sent) = (Pin::new(&mut self.stream), false);
        while !self.codec.output.is_empty()
            && let Poll::Ready(count) = stream.as_mut().poll_write(context, &self.codec.output)
        {
            match count.context("cannot send")? {
                0 => return Err(connection_closed_error()),
                count => self.codec.output.advance(count),
            }
            sent = true;
        }
        if let Poll::Ready(flushed) = stream.poll_flush(context) {
            flushed.context("cannot send")?;
        }
        Ok(sent)
    }

    async fn read_frame(&mut self) -> anyhow::Result<Bytes> {
        loop {
            match self.codec.next_frame()? {
                Some(frame) => return Ok(frame),
                None => self.send_and_receive().await?,
            }
        }
    }

    /// Sends a request and waits for its reply. Events that arrive before the reply are kept.
    pub(crate) async fn call(&mut self, request: &Request) -> anyhow::Result<ServerReply> {
        self.codec.push_request(request);
        loop {
            match self.codec.next_reply()? {
                Some(reply) => return Ok(reply.into_result()),
                None => self.send_and_receive().await?,
            }
        }
    }

    /// Closes the session. The server closes the connection after its reply.
    pub(crate) async fn close(&mut self) -> anyhow::Result<()> {
        self.call(&Request::CloseSession).await.map(drop)
    }

    /// Waits for the next event about a znode.
    pub(crate) async fn next_event(&mut self) -> anyhow::Result<WatcherEvent> {
        if !self.codec.events.is_empty() {
            return Ok(self.codec.events.remove(0).1);
        }
        loop {
            let frame = self.read_frame().await?;
            match self.codec.decode(&frame) {
                ServerMessage::Event(_, event) if event.event == EventType::None => {}
                ServerMessage::Event(_, event) => return Ok(event),
                other => bail!("the server sent {other:?}, expected an event"),
            }
        }
    }
}

/// The response or the error code of a server.
pub(crate) type ServerReply = Result<Response, ErrorCode>;

/// Returns the response, or an error if the request failed.
pub(crate) fn require_success(answer: ServerReply, what: &str) -> anyhow::Result<Response> {
    answer.map_err(|code| anyhow::anyhow!("{what}: the server returned {code}"))
}

fn connection_closed_error() -> anyhow::Error {
    let what = "the server closed the connection";
    std::io::Error::new(ErrorKind::UnexpectedEof, what).into()
}
