//! State that the loop and a connection's task share: replies, commands and statistics.

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicI64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::task::Context;

use futures::task::AtomicWaker;
use zk_proto::{ConnectResponse, ReplyHeader, Response, SessionId};
use zk_server_core::{ConnId, WatchNotification};

use crate::limits::memory::MemoryBudget;
use crate::mutex::lock;
use crate::stats::{ConnectionStats, ServerStats};

/// An item for a client.
#[derive(Debug)]
pub(crate) enum ToClient {
    /// The response to the handshake.
    Accept(ConnectResponse),
    /// The response to a request.
    Reply(ReplyHeader, Response),
    /// A watch event. All clients that receive the event share it.
    Event(Arc<WatchNotification>),
    /// The task reports to the loop when it has written all earlier items.
    Mark,
}

impl ToClient {
    /// Approximate size in memory until the item is written.
    pub(crate) fn size_bytes(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::Accept(_) | Self::Mark => 0,
                Self::Reply(_, response) => response.size_bytes(),
                Self::Event(notification) => notification.size_bytes(),
            }
    }
}

/// The loop's last command to the connection's task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConnectionCommand {
    /// Serve the client.
    Serve,
    /// Write all posted items, then close.
    Close,
    /// Close at once, because the client exceeds its share or the server has failed.
    Abort,
}

/// One connection. The loop, the registry and the connection's task share it.
#[derive(Debug)]
pub(crate) struct ConnectionHandle {
    pub(crate) id: ConnId,
    /// The client's address. IPv4 addresses have their IPv4 form even on a socket for both
    /// families.
    pub(crate) peer: SocketAddr,
    /// Time of the accept, in ms since the Unix epoch.
    pub(crate) established_ms: i64,
    /// It is set after a TLS handshake, to the subject of the client's certificate if there is one.
    pub(crate) tls_subject: OnceLock<Option<String>>,
    /// The server's address to which the client has connected.
    pub(crate) dialled: OnceLock<IpAddr>,
    is_on_secure_port: AtomicBool,
    session: AtomicI64,
    session_timeout_ms: AtomicI32,
    outstanding: AtomicUsize,
    /// The memory of the connection's requests, and of the posted items that are not written yet.
    retained_bytes: AtomicUsize,
    mailbox: Mutex<Mailbox>,
    waker: AtomicWaker,
    stats: Mutex<ConnectionStats>,
}

#[derive(Debug)]
struct Mailbox {
    items: Vec<ToClient>,
    command: ConnectionCommand,
}

impl ConnectionHandle {
    pub(crate) fn new(id: ConnId, peer: SocketAddr, established_ms: i64) -> Self {
        Self {
            id,
            peer,
            established_ms,
            tls_subject: OnceLock::new(),
            dialled: OnceLock::new(),
            is_on_secure_port: AtomicBool::new(false),
            session: AtomicI64::new(0),
            session_timeout_ms: AtomicI32::new(0),
            outstanding: AtomicUsize::new(0),
            retained_bytes: AtomicUsize::new(0),
            mailbox: Mutex::new(Mailbox {
                items: Vec::new(),
                command: ConnectionCommand::Serve,
            }),
            waker: AtomicWaker::new(),
            stats: Mutex::new(ConnectionStats::default()),
        }
    }

    /// Whether `secureClientPort` has accepted the connection.
    pub(crate) fn is_on_secure_port(&self) -> bool {
        self.is_on_secure_port.load(Ordering::Relaxed)
    }

    pub(crate) fn set_on_secure_port(&self, is_secure: bool) {
        self.is_on_secure_port.store(is_secure, Ordering::Relaxed);
    }

    /// Posts `items`, charges their [size](ToClient::size_bytes), and wakes the task.
    pub(crate) fn post(&self, items: Vec<ToClient>, memory: &MemoryBudget) {
        let bytes = items.iter().map(ToClient::size_bytes).sum();
        {
            let mut mailbox = lock(&self.mailbox);
            if mailbox.command == ConnectionCommand::Abort {
                return;
            }
            self.charge(bytes, memory);
            if mailbox.items.is_empty() {
                mailbox.items = items;
            } else {
                mailbox.items.extend(items);
            }
        }
        self.waker.wake();
    }

    /// Counts memory for this connection and in the server's budget.
    pub(crate) fn charge(&self, bytes: usize, memory: &MemoryBudget) {
        self.retained_bytes.fetch_add(bytes, Ordering::Relaxed);
        memory.charge(bytes);
    }

    pub(crate) fn release(&self, bytes: usize, memory: &MemoryBudget) {
        self.retained_bytes.fetch_sub(bytes, Ordering::Relaxed);
        memory.release(bytes);
    }

    /// Releases everything when the task ends. Later items are dropped.
    pub(crate) fn release_all(&self, memory: &MemoryBudget) {
        let mut mailbox = lock(&self.mailbox);
        (mailbox.command, mailbox.items) = (ConnectionCommand::Abort, Vec::new());
        self.release(self.retained_bytes(), memory);
    }

    pub(crate) fn retained_bytes(&self) -> usize {
        self.retained_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn is_aborted(&self) -> bool {
        lock(&self.mailbox).command == ConnectionCommand::Abort
    }

    /// Commands the task to close the connection after it has written all posted items.
    pub(crate) fn close(&self) {
        {
            let mut mailbox = lock(&self.mailbox);
            if mailbox.command == ConnectionCommand::Serve {
                mailbox.command = ConnectionCommand::Close;
            }
        }
        self.waker.wake();
    }

    /// Commands the task to close the connection at once.
    pub(crate) fn abort(&self) {
        lock(&self.mailbox).command = ConnectionCommand::Abort;
        self.waker.wake();
    }

    /// Takes the posted items. Only the connection's task calls this. Later items wake the task.
    pub(crate) fn take_replies(&self, context: &Context<'_>) -> (Vec<ToClient>, ConnectionCommand) {
        self.waker.register(context.waker());
        let mut mailbox = lock(&self.mailbox);
        (std::mem::take(&mut mailbox.items), mailbox.command)
    }

    /// Takes the last items of a connection that is closing.
    pub(crate) fn take_last_replies(&self) -> Vec<ToClient> {
        std::mem::take(&mut lock(&self.mailbox).items)
    }

    /// Returns the command and leaves the posted items. Later items wake the task.
    pub(crate) fn pending_command(&self, context: &Context<'_>) -> ConnectionCommand {
        self.waker.register(context.waker());
        lock(&self.mailbox).command
    }

    pub(crate) fn set_session(&self, session: SessionId, timeout_ms: i32) {
        self.session.store(session.0, Ordering::Relaxed);
        self.session_timeout_ms.store(timeout_ms, Ordering::Relaxed);
    }

    /// The session and its timeout. The session id is 0 before the session exists.
    pub(crate) fn session(&self) -> (SessionId, i32) {
        (
            SessionId(self.session.load(Ordering::Relaxed)),
            self.session_timeout_ms.load(Ordering::Relaxed),
        )
    }

    pub(crate) fn set_outstanding(&self, count: usize) {
        self.outstanding.store(count, Ordering::Relaxed);
    }

    /// Number of requests without a reply.
    pub(crate) fn outstanding_requests(&self) -> usize {
        self.outstanding.load(Ordering::Relaxed)
    }

    /// Counts received packets for this connection and for the whole server.
    pub(crate) fn count_received(&self, server: &ServerStats, count: usize, bytes: usize) {
        server
            .packets_received
            .fetch_add(count as u64, Ordering::Relaxed);
        server
            .bytes_received
            .fetch_add(bytes as u64, Ordering::Relaxed);
        self.stats().received += count as u64;
    }

    pub(crate) fn stats(&self) -> MutexGuard<'_, ConnectionStats> {
        lock(&self.stats)
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use zk_proto::{Acl, ErrorCode, Id, MultiResult, Perms, Stat, Xid, Zxid};

    use super::*;

    #[test]
    fn the_size_estimate_of_a_reply_is_at_least_its_encoded_length() {
        let long = || "x".repeat(1000);
        let id = || Id::new(long(), long());
        let names = || vec![long().into(), long().into()];
        let header = ReplyHeader {
            xid: Xid(1),
            zxid: Zxid::ZERO,
            err: ErrorCode::OK,
        };
        for response in [
            Response::Path(long()),
            Response::Acl(vec![Acl::new(Perms::ALL, id())], Stat::default()),
            Response::Identities(vec![id()]),
            Response::Children(names()),
            Response::ChildrenAndStat(names(), Stat::default()),
            Response::Ephemerals(vec![long()]),
            Response::Multi(vec![MultiResult::GetChildren(names())]),
        ] {
            let mut sent = BytesMut::new();
            response.encode(&mut sent);
            let size_bytes = ToClient::Reply(header, response).size_bytes();
            assert!(
                size_bytes >= sent.len(),
                "{size_bytes} for {} bytes",
                sent.len()
            );
        }
    }
}
