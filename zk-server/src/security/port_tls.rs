//! The TLS of a port on which this server accepts connections.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use rustix::io::ioctl_fionread;
use tokio::io::Interest;
use tokio::net::TcpStream;
use zk_tls::{ClientAuth, MaybeTlsStream, TlsContext};

use super::HandshakeWorker;
use crate::limits::log_limit::warn_limited;
use crate::limits::slots::{SlotOwner, SlotPool};

/// The first byte of TLS. None of ZooKeeper's protocols begins with it, and neither does HTTP.
const HANDSHAKE_RECORD: u8 = 0x16;
/// A record begins with its type, two bytes of version, and two bytes of length.
const RECORD_HEADER_BYTES: usize = 5;
/// The longest content of a record without encryption (RFC 8446 §5.1).
const RECORD_BYTES_MAX: usize = 1 << 14;

#[derive(Debug, Clone)]
pub(crate) struct PortTls {
    pub(crate) context: Arc<TlsContext>,
    pub(super) client_auth: ClientAuth,
    /// Whether the port also accepts connections without TLS.
    pub(crate) accepts_plain: bool,
    /// Each handshake has a slot from the arrival of its first record.
    pub(super) handshakes: Arc<SlotPool>,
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
        self.handshakes.size(None)
    }

    /// Counts a connection without TLS to the admin server.
    pub(crate) fn count_plain_http(&self) {
        self.stats.plain_admin_connections.fetch_add(1, Relaxed);
    }

    async fn accept(
        &self,
        stream: TcpStream,
        owner: &Arc<SlotOwner>,
    ) -> io::Result<MaybeTlsStream> {
        let mut first = [0];
        // Health checks connect and send nothing.
        if stream.peek(&mut first).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if self.accepts_plain && first != [HANDSHAKE_RECORD] {
            return Ok(MaybeTlsStream::Plain(stream));
        }
        if first == [HANDSHAKE_RECORD] {
            wait_for_record(&stream).await?;
        }
        if self.handshakes.is_full() {
            self.stats.excess_handshakes.fetch_add(1, Relaxed);
        }
        let _slot = self.handshakes.take(Arc::clone(owner), 1);
        let (context, client_auth) = (Arc::clone(&self.context), self.client_auth);
        let handshake = async move { context.accept_tracked(client_auth, stream).await };
        let accepted = self.worker.run(owner, handshake).await;
        accepted.inspect_err(|error| {
            self.stats.failed_handshakes.fetch_add(1, Relaxed);
            warn_limited!(peer = %owner.address, %error, "the TLS handshake has failed");
        })
    }
}

/// Makes the handshake if the port has TLS, and logs its failure. The caller limits the time, and
/// closes the connection if `owner` is displaced.
pub(crate) async fn accept_with(
    tls: Option<&PortTls>,
    stream: TcpStream,
    owner: &Arc<SlotOwner>,
) -> io::Result<MaybeTlsStream> {
    match tls {
        Some(tls) => Box::pin(tls.accept(stream, owner)).await,
        None => Ok(MaybeTlsStream::Plain(stream)),
    }
}

/// Waits until the first record is complete. Otherwise a client that sends single bytes would
/// occupy the handshake worker once for each byte.
async fn wait_for_record(stream: &TcpStream) -> io::Result<()> {
    let mut header = [0; RECORD_HEADER_BYTES];
    wait_for_bytes(stream, header.len()).await?;
    stream.peek(&mut header).await?;
    let [.., high, low] = header;
    let length = usize::from(u16::from_be_bytes([high, low]));
    wait_for_bytes(stream, header.len() + length.min(RECORD_BYTES_MAX)).await
}

/// Waits until the socket has `count` unread bytes, and leaves them there.
async fn wait_for_bytes(stream: &TcpStream, count: usize) -> io::Result<()> {
    loop {
        let is_closed = stream.ready(Interest::READABLE).await?.is_read_closed();
        // After `WouldBlock`, tokio waits for further bytes.
        let check = || match ioctl_fionread(stream)? {
            unread if unread >= count as u64 => Ok(()),
            _ if is_closed => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Err(io::ErrorKind::WouldBlock.into()),
        };
        match stream.try_io(Interest::READABLE, check) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            result => return result,
        }
    }
}
