//! Connections to servers: TCP, or the streams that a [`Connect`] opens.

use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::{fmt, io};

use async_trait::async_trait;
use bytes::BytesMut;
use futures::future::poll_fn;
use futures::task::AtomicWaker;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, Interest};
use tokio::net::TcpStream;

/// A connection to a server. This trait is implemented for every stream that can be read and
/// written.
///
/// ```
/// # use zk_client::*;
/// let (client_side, server_side) = tokio::io::duplex(4096);
/// let transport: Box<dyn Transport> = Box::new(client_side);
/// ```
pub trait Transport: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Transport for T {}

/// Opens the connections of a client, for example through a tunnel, or in a simulated network.
///
/// The client uses TCP unless [`ClientBuilder::connector`](crate::ClientBuilder::connector) sets
/// something else.
///
/// ```
/// use std::{io, net::SocketAddr};
/// use zk_client::{Client, Connect, Transport, async_trait};
///
/// /// Connects to the server's Unix socket.
/// #[derive(Debug)]
/// struct Local;
///
/// #[async_trait]
/// impl Connect for Local {
///     async fn connect(&self, server: SocketAddr) -> io::Result<Box<dyn Transport>> {
///         let path = format!("/run/zookeeper/{}.sock", server.port());
///         Ok(Box::new(tokio::net::UnixStream::connect(path).await?))
///     }
/// }
///
/// let builder = Client::builder().connector(Local);
/// ```
#[async_trait]
pub trait Connect: fmt::Debug + Send + Sync + 'static {
    /// Connects to a server. The client drops the future if this takes too long. After an error,
    /// the client tries the next server.
    async fn connect(&self, server: SocketAddr) -> io::Result<Box<dyn Transport>>;
}

/// A connection without futures: its owner tries to read and write when it may be ready.
pub(crate) enum ServerStream {
    Tcp(TcpStream),
    #[cfg(feature = "tls")]
    Tls(PolledTransport<zk_tls::TlsStream<TcpStream>>),
    /// A stream from a [`Connect`], with or without TLS.
    Custom(PolledTransport<dyn Transport>),
}

impl ServerStream {
    /// Appends the received bytes to the buffer. Returns 0 at the end of the stream. Returns an
    /// error of the kind `WouldBlock` if no bytes have arrived.
    pub(crate) fn try_read(&mut self, input: &mut BytesMut) -> io::Result<usize> {
        match self {
            Self::Tcp(stream) => stream.try_read_buf(input),
            #[cfg(feature = "tls")]
            Self::Tls(stream) => stream.try_read(input),
            Self::Custom(stream) => stream.try_read(input),
        }
    }

    /// Writes as many bytes as possible. Returns an error of the kind `WouldBlock` if the stream
    /// cannot take any.
    pub(crate) fn try_write(&mut self, output: &[u8]) -> io::Result<usize> {
        match self {
            Self::Tcp(stream) => stream.try_write(output),
            #[cfg(feature = "tls")]
            Self::Tls(stream) => stream.try_write(output),
            Self::Custom(stream) => stream.try_write(output),
        }
    }

    /// Waits until the stream may be readable or, if `writing` is set, writable. The next read or
    /// write reports an error of the stream.
    pub(crate) async fn ready(&mut self, writing: bool) {
        match self {
            Self::Tcp(stream) => {
                let interest = if writing {
                    Interest::READABLE | Interest::WRITABLE
                } else {
                    Interest::READABLE
                };
                let _ready = stream.ready(interest).await;
            }
            #[cfg(feature = "tls")]
            Self::Tls(stream) => stream.ready().await,
            Self::Custom(stream) => stream.ready().await,
        }
    }

    pub(crate) fn into_transport(self) -> Box<dyn Transport> {
        match self {
            Self::Tcp(stream) => Box::new(stream),
            #[cfg(feature = "tls")]
            Self::Tls(stream) => stream.stream,
            Self::Custom(stream) => stream.stream,
        }
    }
}

/// A stream that is polled without a task. It remembers whether it was woken since the last poll.
pub(crate) struct PolledTransport<S: ?Sized> {
    pub(super) stream: Box<S>,
    wake_flag: Arc<WakeFlag>,
    /// The waker for these polls.
    waker: Waker,
    /// Whether the stream has passed on all written bytes. TLS keeps them in a buffer.
    is_flushed: bool,
}

/// Records that the stream may be ready, and passes the wake-up on to the task that owns it.
struct WakeFlag {
    is_woken: AtomicBool,
    owner_waker: AtomicWaker,
}

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.owner_waker.wake();
    }
}

impl<S: Transport + ?Sized> PolledTransport<S> {
    pub(crate) fn new(stream: Box<S>) -> Self {
        let wake_flag = Arc::new(WakeFlag {
            is_woken: AtomicBool::new(true),
            owner_waker: AtomicWaker::new(),
        });
        Self {
            stream,
            waker: Arc::clone(&wake_flag).into(),
            wake_flag,
            is_flushed: true,
        }
    }

    fn try_read(&mut self, input: &mut BytesMut) -> io::Result<usize> {
        let read = pin!(self.stream.read_buf(input));
        let read = read.poll(&mut Context::from_waker(&self.waker));
        if read.is_ready() {
            // There may be more bytes, and the waker does not report them.
            self.wake_flag.is_woken.store(true, Ordering::Release);
        }
        pending_to_would_block(read)
    }

    fn try_write(&mut self, output: &[u8]) -> io::Result<usize> {
        let mut context = Context::from_waker(&self.waker);
        let written = Pin::new(&mut self.stream).poll_write(&mut context, output);
        self.is_flushed = false;
        self.flush();
        pending_to_would_block(written)
    }

    /// Continues to send buffered bytes.
    fn flush(&mut self) {
        if !self.is_flushed {
            let mut context = Context::from_waker(&self.waker);
            // The next read reports an error of the stream.
            let flushed = Pin::new(&mut self.stream).poll_flush(&mut context);
            self.is_flushed = flushed.is_ready();
        }
    }

    /// Waits until the stream has woken its waker.
    async fn ready(&mut self) {
        poll_fn(|context| {
            self.wake_flag.owner_waker.register(context.waker());
            let was_woken = self.wake_flag.is_woken.swap(false, Ordering::Acquire);
            if was_woken {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
        self.flush();
    }
}

fn pending_to_would_block<T>(polled: Poll<io::Result<T>>) -> io::Result<T> {
    match polled {
        Poll::Ready(result) => result,
        Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
    }
}
