//! The parts that the relays of this crate share with those of the repository's own tests.
//!
//! This module knows no members and no protocol. The caller decides which faults apply.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

/// The number of chunks that can be on their way in one direction of a connection.
const QUEUED_CHUNKS_MAX: usize = 256;
const CHUNK_BYTES: usize = 64 << 10;

/// Runs `forward` for each connection. Dropping the future closes all connections.
///
/// # Panics
/// If the listener fails.
pub async fn accept_connections<F>(listener: TcpListener, forward: impl Fn(TcpStream) -> F)
where
    F: Future<Output = io::Result<()>> + Send + 'static,
{
    let mut connections = JoinSet::new();
    loop {
        let (caller, _) = match listener.accept().await {
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => continue,
            accepted => accepted.expect("the relay can accept"),
        };
        connections.spawn(forward(caller));
        // After an error, both sides notice that their connection is closed.
        while connections.try_join_next().is_some() {}
    }
}

/// Copies one direction of a connection, and then closes that direction.
///
/// Each chunk waits for `delay` and then for `wait_until_open`, and so does the end of the
/// connection. A queue keeps the delays of consecutive chunks from adding up.
///
/// # Errors
/// If a write or `wait_until_open` fails.
pub async fn copy_with_faults<F: Future<Output = io::Result<()>>>(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    delay: impl Fn() -> Duration,
    wait_until_open: impl Fn() -> F,
) -> io::Result<()> {
    let (queue, mut chunks) = mpsc::channel(QUEUED_CHUNKS_MAX);
    let read = async move {
        loop {
            let mut chunk = Vec::with_capacity(CHUNK_BYTES);
            // An empty chunk is the end. For the other side, a connection that breaks has ended.
            let count = from.read_buf(&mut chunk).await.unwrap_or(0);
            let sent = queue.send((Instant::now() + delay(), chunk)).await;
            sent.map_err(io::Error::other)?;
            if count == 0 {
                return Ok(());
            }
        }
    };
    let write = async move {
        while let Some((due, chunk)) = chunks.recv().await {
            if Instant::now() < due {
                sleep_until(due).await;
            }
            wait_until_open().await?;
            to.write_all(&chunk).await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(read, write).map(drop)
}
