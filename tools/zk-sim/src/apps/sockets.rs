//! The sockets of an application. The client reads and writes them, and the simulation carries the
//! bytes.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use zk_client::{Connect, Transport, async_trait};

/// Number of a socket. Numbers are never used again.
pub(super) type SocketNumber = u32;

/// All sockets of one application. Clones share them.
#[derive(Debug, Clone, Default)]
pub(super) struct AppSockets(Arc<Mutex<SocketTable>>);

#[derive(Debug, Default)]
pub(super) struct SocketTable {
    pub(super) open: BTreeMap<SocketNumber, SimSocket>,
    last_number: SocketNumber,
}

#[derive(Debug)]
pub(super) struct SimSocket {
    pub(super) server: SocketAddr,
    pub(super) state: SocketState,
    pub(super) input: BytesMut,
    pub(super) output: BytesMut,
    /// The client has closed it.
    pub(super) is_closed: bool,
    waker: Option<Waker>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SocketState {
    Dialling,
    Connected,
    /// The server has refused or ended the connection.
    ClosedByServer,
}

impl AppSockets {
    pub(super) fn lock(&self) -> MutexGuard<'_, SocketTable> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes a socket, and wakes the client that waits for it.
    pub(super) fn update_socket(&self, no: SocketNumber, change: impl FnOnce(&mut SimSocket)) {
        let mut table = self.lock();
        let Some(socket) = table.open.get_mut(&no) else {
            return;
        };
        change(socket);
        let waker = socket.waker.take();
        drop(table);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    fn open_socket(&self, server: SocketAddr) -> SocketHandle {
        let mut table = self.lock();
        table.last_number += 1;
        let number = table.last_number;
        let socket = SimSocket {
            server,
            state: SocketState::Dialling,
            input: BytesMut::new(),
            output: BytesMut::new(),
            is_closed: false,
            waker: None,
        };
        table.open.insert(number, socket);
        SocketHandle {
            sockets: self.clone(),
            number,
        }
    }
}

#[async_trait]
impl Connect for AppSockets {
    async fn connect(&self, server: SocketAddr) -> io::Result<Box<dyn Transport>> {
        let end = self.open_socket(server);
        std::future::poll_fn(|context| end.poll_connected(context)).await?;
        Ok(Box::new(end))
    }
}

/// The client's end of a socket. Dropping it closes the socket.
#[derive(Debug)]
struct SocketHandle {
    sockets: AppSockets,
    number: SocketNumber,
}

impl Drop for SocketHandle {
    fn drop(&mut self) {
        if let Some(socket) = self.sockets.lock().open.get_mut(&self.number) {
            socket.is_closed = true;
        }
    }
}

impl SocketHandle {
    fn poll<T>(
        &self,
        context: &Context<'_>,
        poll: impl FnOnce(&mut SimSocket) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let mut table = self.sockets.lock();
        let Some(socket) = table.open.get_mut(&self.number) else {
            return Poll::Ready(Err(io::ErrorKind::NotConnected.into()));
        };
        let polled = poll(socket);
        if polled.is_pending() {
            socket.waker = Some(context.waker().clone());
        }
        polled
    }

    fn poll_connected(&self, context: &Context<'_>) -> Poll<io::Result<()>> {
        self.poll(context, |socket| match socket.state {
            SocketState::Dialling => Poll::Pending,
            SocketState::Connected => Poll::Ready(Ok(())),
            SocketState::ClosedByServer => {
                Poll::Ready(Err(io::ErrorKind::ConnectionRefused.into()))
            }
        })
    }
}

impl AsyncRead for SocketHandle {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.poll(context, |socket| {
            let length = socket.input.len().min(buffer.remaining());
            if length == 0 && socket.state != SocketState::ClosedByServer {
                return Poll::Pending;
            }
            buffer.put_slice(socket.input.get(..length).unwrap_or_default());
            socket.input.advance(length);
            Poll::Ready(Ok(()))
        })
    }
}

impl AsyncWrite for SocketHandle {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll(context, |socket| match socket.state {
            SocketState::ClosedByServer => Poll::Ready(Err(io::ErrorKind::BrokenPipe.into())),
            SocketState::Dialling | SocketState::Connected => {
                socket.output.extend_from_slice(bytes);
                Poll::Ready(Ok(bytes.len()))
            }
        })
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
