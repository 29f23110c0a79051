//! A TCP connection with or without TLS.

use std::io::{self, IoSlice, Write as _};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use rustls::pki_types::CertificateDer;
use tokio::io::{AsyncBufRead as _, AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;

use crate::CertificateInfo;
use crate::trust_flag::{IoDirection, TrustFlag};

/// A TCP connection with or without TLS. With TLS, written bytes may stay in a buffer of up to
/// 64 KiB until the stream is flushed.
#[derive(Debug)]
pub enum MaybeTlsStream {
    /// Plain text.
    Plain(TcpStream),
    /// TLS, after the handshake.
    Tls(Box<TlsConnection>),
}

/// The TLS of a [`MaybeTlsStream`].
#[derive(Debug)]
pub struct TlsConnection {
    stream: TlsStream<TcpStream>,
    pub(crate) trust: Arc<TrustFlag>,
}

/// A certificate whose connections have ended, because the stores have changed.
#[derive(Debug)]
pub struct DistrustedPeer {
    /// The subject of the certificate.
    pub subject: String,
    /// A text that completes a sentence that begins with "the certificate".
    pub problem: String,
    /// The number of its connections.
    pub connections: usize,
}

impl MaybeTlsStream {
    /// The socket.
    #[must_use]
    pub fn socket(&self) -> &TcpStream {
        match self {
            Self::Plain(stream) => stream,
            Self::Tls(tls) => tls.stream.get_ref().0,
        }
    }

    /// Whether the connection has TLS.
    #[must_use]
    pub const fn is_tls(&self) -> bool {
        matches!(self, Self::Tls(_))
    }

    /// The verified certificate of the peer, and then the others that it has sent.
    #[must_use]
    pub fn peer_chain(&self) -> &[CertificateDer<'static>] {
        match self {
            Self::Plain(_) => &[],
            Self::Tls(tls) => tls.stream.get_ref().1.peer_certificates().unwrap_or(&[]),
        }
    }

    /// The verified certificate of the peer.
    #[must_use]
    pub fn peer_certificate(&self) -> Option<CertificateInfo> {
        CertificateInfo::parse(self.peer_chain().first()?)
    }

    /// Encrypts bytes into records of their own, which the next flush sends. Returns the number of
    /// bytes for which the buffer had room.
    ///
    /// # Errors
    /// If the connection has no TLS.
    pub fn queue_records(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Self::Tls(tls) = self else {
            return Err(io::ErrorKind::Unsupported.into());
        };
        match &mut tls.stream {
            TlsStream::Client(stream) => stream.get_mut().1.writer().write(bytes),
            TlsStream::Server(stream) => stream.get_mut().1.writer().write(bytes),
        }
    }

    /// Waits until a read may succeed, so that an idle connection needs no buffer for it.
    #[inline]
    pub fn poll_read_ready(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Self::Plain(stream) => stream.poll_read_ready(context),
            Self::Tls(tls) => tls
                .trust
                .poll_if_trusted(IoDirection::Read, context, |context| {
                    Pin::new(&mut tls.stream)
                        .poll_fill_buf(context)
                        .map_ok(drop)
                }),
        }
    }
}

impl From<TlsStream<TcpStream>> for MaybeTlsStream {
    fn from(stream: TlsStream<TcpStream>) -> Self {
        let trust = Arc::default();
        Self::Tls(Box::new(TlsConnection { stream, trust }))
    }
}

/// Calls a method of the inner stream.
macro_rules! delegate {
    ($direction:ident, $self:ident.$method:ident($context:ident $(, $argument:ident)*)) => {
        match $self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).$method($context $(, $argument)*),
            Self::Tls(tls) => {
                tls.trust.poll_if_trusted(IoDirection::$direction, $context, |context| {
                    Pin::new(&mut tls.stream).$method(context $(, $argument)*)
                })
            }
        }
    };
}

impl AsyncRead for MaybeTlsStream {
    #[inline]
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        delegate!(Read, self.poll_read(context, buffer))
    }
}

impl AsyncWrite for MaybeTlsStream {
    #[inline]
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        delegate!(Write, self.poll_write(context, bytes))
    }

    #[inline]
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        delegate!(Write, self.poll_write_vectored(context, slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    #[inline]
    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        delegate!(Write, self.poll_flush(context))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        delegate!(Write, self.poll_shutdown(context))
    }
}
