//! The TLS of a port on which this server accepts connections.

use std::io;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use tokio::net::TcpStream;
use zk_tls::{ClientAuth, MaybeTlsStream, TlsContext};

use super::HandshakeWorker;
use crate::log_limit::warn_limited;

/// The first byte of TLS. None of ZooKeeper's protocols begins with it, and neither does HTTP.
const HANDSHAKE_RECORD: u8 = 0x16;

#[derive(Debug, Clone)]
pub(crate) struct PortTls {
    pub(crate) context: Arc<TlsContext>,
    pub(super) client_auth: ClientAuth,
    /// Whether the port also accepts connections without TLS.
    pub(crate) accepts_plain: bool,
    pub(super) handshakes_max: Option<NonZeroU32>,
    /// Each handshake in progress holds a weak reference.
    pub(super) handshakes: Arc<()>,
    pub(super) worker: Arc<HandshakeWorker>,
    pub(super) stats: Arc<TlsStats>,
}

/// Counts since the start of the server, on all ports.
#[derive(Debug, Default)]
pub(crate) struct TlsStats {
    pub(crate) failed_handshakes: AtomicU64,
    /// Connections that the server closed because too many handshakes were in progress.
    pub(crate) excess_handshakes: AtomicU64,
    /// Connections without TLS to an admin server that has it.
    pub(crate) plain_admin_connections: AtomicU64,
}

impl PortTls {
    pub(crate) fn handshakes_in_progress(&self) -> usize {
        Arc::weak_count(&self.handshakes)
    }

    /// Counts a connection without TLS to the admin server.
    pub(crate) fn count_plain_http(&self) {
        self.stats.plain_admin_connections.fetch_add(1, Relaxed);
    }

    async fn accept(&self, stream: TcpStream, peer: IpAddr) -> io::Result<MaybeTlsStream> {
        let mut first = [0];
        // Health checks connect and send nothing.
        if stream.peek(&mut first).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if self.accepts_plain && first != [HANDSHAKE_RECORD] {
            return Ok(MaybeTlsStream::Plain(stream));
        }
        let _in_progress = Arc::downgrade(&self.handshakes);
        let is_excess = |max: NonZeroU32| self.handshakes_in_progress() > max.get() as usize;
        if self.handshakes_max.is_some_and(is_excess) {
            self.stats.excess_handshakes.fetch_add(1, Relaxed);
            return Err(io::Error::other("too many TLS handshakes are in progress"));
        }
        let (context, client_auth) = (Arc::clone(&self.context), self.client_auth);
        let handshake = async move { context.accept(client_auth, stream).await };
        let accepted = self.worker.run(peer, handshake).await.inspect_err(|error| {
            self.stats.failed_handshakes.fetch_add(1, Relaxed);
            warn_limited!(%peer, %error, "the TLS handshake has failed");
        });
        Ok(accepted?.into())
    }
}

/// Makes the handshake if the port has TLS, and logs its failure. The caller limits the time.
pub(crate) async fn accept_with(
    tls: Option<&PortTls>,
    stream: TcpStream,
    peer: IpAddr,
) -> io::Result<MaybeTlsStream> {
    match tls {
        Some(tls) => Box::pin(tls.accept(stream, peer)).await,
        None => Ok(MaybeTlsStream::Plain(stream)),
    }
}
