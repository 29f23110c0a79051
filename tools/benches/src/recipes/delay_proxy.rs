//! A proxy that lengthens the round trip between clients and servers to about 1 ms.
//!
//! Only the requests wait. Each path from a client to itself or to another client has one request,
//! so it takes as long as with half of the delay in each direction. The proxy uses threads, because
//! tokio's timer counts whole milliseconds, and many kernels lack `netem`.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

/// The kernel, the proxy and the server need the rest of the millisecond.
const REQUEST_DELAY: Duration = Duration::from_micros(850);
const CHUNK_BYTES_MAX: usize = 16 << 10;
const WAITING_CHUNKS_MAX: usize = 4096;

/// Forwards one port to each server. Dropping this closes the ports. The threads of a connection
/// end when one side closes it.
pub(super) struct DelayProxy {
    addresses: Vec<SocketAddr>,
    is_closed: Arc<AtomicBool>,
}

/// Bytes on their way to a server. A chunk without bytes is the end of its connection.
struct DelayedChunk {
    due_at: Instant,
    server: Arc<TcpStream>,
    bytes: Vec<u8>,
}

type ChunkSender = mpsc::SyncSender<DelayedChunk>;

impl DelayProxy {
    pub(super) fn start(servers: &[SocketAddr]) -> io::Result<Self> {
        // All chunks have the same delay, so the channel keeps them in the order of their times.
        let (sender, chunks) = mpsc::sync_channel(WAITING_CHUNKS_MAX);
        thread::spawn(move || chunks.into_iter().for_each(DelayedChunk::send_when_due));
        let mut proxy = Self {
            addresses: Vec::new(),
            is_closed: Arc::default(),
        };
        for &server in servers {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
            proxy.addresses.push(listener.local_addr()?);
            let sender = sender.clone();
            let is_closed = Arc::clone(&proxy.is_closed);
            thread::spawn(move || {
                let clients = listener.incoming().flatten();
                for client in clients.take_while(|_| !is_closed.load(Ordering::SeqCst)) {
                    // After an error, the client sees a closed connection and connects again.
                    _ = forward_connection(client, server, sender.clone());
                }
            });
        }
        Ok(proxy)
    }

    pub(super) fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }
}

impl Drop for DelayProxy {
    fn drop(&mut self) {
        self.is_closed.store(true, Ordering::SeqCst);
        for address in &self.addresses {
            // A connection wakes the thread that waits in `accept`.
            _ = TcpStream::connect(address);
        }
    }
}

fn forward_connection(
    client: TcpStream,
    server: SocketAddr,
    sender: ChunkSender,
) -> io::Result<()> {
    let server = TcpStream::connect(server)?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let client = Arc::new(client);
    let server = Arc::new(server);
    let sockets = (Arc::clone(&client), Arc::clone(&server));
    thread::spawn(move || forward_replies(&sockets.0, &sockets.1));
    thread::spawn(move || delay_requests(&client, &server, &sender));
    Ok(())
}

fn forward_replies(mut client: &TcpStream, mut server: &TcpStream) {
    let mut buffer = [0; CHUNK_BYTES_MAX];
    while let Ok(length @ 1..) = server.read(&mut buffer) {
        if client.write_all(buffer.split_at(length).0).is_err() {
            break;
        }
    }
    _ = client.shutdown(Shutdown::Both);
}

fn delay_requests(mut client: &TcpStream, server: &Arc<TcpStream>, sender: &ChunkSender) {
    let mut buffer = [0; CHUNK_BYTES_MAX];
    loop {
        let length = client.read(&mut buffer).unwrap_or(0);
        let sent = sender.send(DelayedChunk {
            due_at: Instant::now() + REQUEST_DELAY,
            server: Arc::clone(server),
            bytes: buffer.split_at(length).0.to_vec(),
        });
        if length == 0 || sent.is_err() {
            return;
        }
    }
}

impl DelayedChunk {
    fn send_when_due(self) {
        thread::sleep(self.due_at.saturating_duration_since(Instant::now()));
        let written = (&*self.server).write_all(&self.bytes);
        if self.bytes.is_empty() || written.is_err() {
            _ = self.server.shutdown(Shutdown::Both);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_receives_the_bytes_late_and_then_the_end_of_the_connection() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let proxy = DelayProxy::start(&[listener.local_addr().unwrap()]).unwrap();
        let mut client = TcpStream::connect(proxy.addresses()).unwrap();
        let (server, _) = listener.accept().unwrap();
        let sent_at = Instant::now();
        client.write_all(b"request").unwrap();
        drop(client);
        assert_eq!(io::read_to_string(server).unwrap(), "request");
        assert!(sent_at.elapsed() >= REQUEST_DELAY);
    }
}
