//! The open client connections and the limits for their number.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU32;
use std::sync::{Arc, Mutex};

use tokio::sync::Notify;
use zk_server_core::ConnId;

use super::ConnectionHandle;
use crate::limits::log_limit::warn_limited;
use crate::limits::slots::{SMALL_SHARE_DIVISOR, SlotPool};
use crate::mutex::lock;

/// This many connections of one address are a small share on every server.
const SMALL_SHARE_MIN: usize = 4;

/// The reason why a connection is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ConnectionLimitError {
    /// The limit maxClientCnxns is reached.
    #[error("too many connections from one address: the limit maxClientCnxns is {0}")]
    PerAddress(NonZeroU32),
    /// The limit maxCnxns is reached.
    #[error("too many connections: the limit maxCnxns is {0}")]
    Total(NonZeroU32),
    /// The system's limit for open files is reached, except for the files that the server reserves.
    #[error("too many open files: a new client is refused above {0}")]
    OpenFiles(u64),
}

/// The open connections.
#[derive(Debug)]
pub(crate) struct ConnectionRegistry {
    /// The connections that have sent no handshake. They make room at each limit.
    pub(crate) sessionless: Arc<SlotPool>,
    per_address_max: Option<NonZeroU32>,
    total_max: Option<NonZeroU32>,
    connections: Mutex<OpenConnections>,
    removed: Notify,
}

#[derive(Debug, Default)]
struct OpenConnections {
    last_id: u64,
    handles: BTreeMap<ConnId, Arc<ConnectionHandle>>,
    /// Connections that are closing. They count only for the limits.
    closing: BTreeMap<ConnId, Arc<ConnectionHandle>>,
    per_address: BTreeMap<IpAddr, u32>,
}

impl ConnectionRegistry {
    pub(crate) fn new(per_address_max: Option<NonZeroU32>, total_max: Option<NonZeroU32>) -> Self {
        Self {
            sessionless: SlotPool::new("maxClientCnxns, maxCnxns or open files", usize::MAX),
            per_address_max,
            total_max,
            connections: Mutex::default(),
            removed: Notify::new(),
        }
    }

    /// Adds an accepted connection and gives it a number.
    pub(crate) fn admit(
        &self,
        peer: SocketAddr,
        established_ms: i64,
    ) -> Result<Arc<ConnectionHandle>, ConnectionLimitError> {
        let mut connections = lock(&self.connections);
        if let Some(max) = self.total_max
            && connections.handles.len() + connections.closing.len() >= max.get() as usize
        {
            return Err(ConnectionLimitError::Total(max));
        }
        let from_there = connections.per_address.entry(peer.ip()).or_default();
        if let Some(max) = self.per_address_max
            && *from_there >= max.get()
        {
            return Err(ConnectionLimitError::PerAddress(max));
        }
        *from_there += 1;
        connections.last_id += 1;
        let handle = Arc::new(ConnectionHandle::new(
            ConnId(connections.last_id),
            peer,
            established_ms,
        ));
        connections.handles.insert(handle.id, Arc::clone(&handle));
        Ok(handle)
    }

    /// Removes a closing connection from the list. It still counts for the limits until
    /// [`remove`](Self::remove).
    pub(crate) fn mark_closing(&self, handle: &ConnectionHandle) {
        let mut connections = lock(&self.connections);
        if let Some(handle) = connections.handles.remove(&handle.id) {
            connections.closing.insert(handle.id, handle);
        }
    }

    /// Removes a closed connection.
    pub(crate) fn remove(&self, handle: &ConnectionHandle) {
        let mut connections = lock(&self.connections);
        if connections.handles.remove(&handle.id).is_none()
            && connections.closing.remove(&handle.id).is_none()
        {
            return;
        }
        let address = handle.peer.ip();
        if let Some(count) = connections.per_address.get_mut(&address) {
            *count -= 1;
            if *count == 0 {
                connections.per_address.remove(&address);
            }
        }
        self.removed.notify_waiters();
    }

    /// Frees a connection for a newcomer that has met a limit, and waits until it is closed.
    /// Returns `false` if no connection has to make room.
    ///
    /// A connection without a session goes first. An address with a large share displaces only its
    /// own, or those of a larger address. Otherwise it could end each handshake of the others.
    pub(crate) async fn make_room(&self, newcomer: IpAddr, limit: ConnectionLimitError) -> bool {
        let removed = self.removed.notified();
        let (larger, has_large_share) = match limit {
            ConnectionLimitError::PerAddress(_) => (None, true),
            ConnectionLimitError::Total(_) | ConnectionLimitError::OpenFiles(_) => {
                let connections = lock(&self.connections);
                let larger = connections.larger_address(newcomer);
                (larger, connections.has_large_share(newcomer))
            }
        };
        let only_of = has_large_share.then(|| larger.unwrap_or(newcomer));
        if let Some(closed) = self.sessionless.displace(only_of) {
            _ = closed.await;
            return true;
        }
        let Some(handle) = larger.and_then(|address| self.newest_of(address)) else {
            return false;
        };
        let peer = handle.peer;
        warn_limited!(
            %peer, %newcomer,
            "the server is full; disconnecting a client of the address that has most connections"
        );
        handle.abort();
        removed.await;
        true
    }

    fn newest_of(&self, address: IpAddr) -> Option<Arc<ConnectionHandle>> {
        let connections = lock(&self.connections);
        let mut handles = connections.handles.values();
        handles.rfind(|handle| handle.peer.ip() == address).cloned()
    }

    /// All listed connections, the oldest first.
    pub(crate) fn handles(&self) -> Vec<Arc<ConnectionHandle>> {
        lock(&self.connections)
            .handles
            .values()
            .map(Arc::clone)
            .collect()
    }

    /// All connections, including those that are closing.
    pub(crate) fn handles_with_closing(&self) -> Vec<Arc<ConnectionHandle>> {
        let open = lock(&self.connections);
        let all = open.handles.values().chain(open.closing.values());
        all.map(Arc::clone).collect()
    }

    /// Number of listed connections.
    pub(crate) fn len(&self) -> usize {
        lock(&self.connections).handles.len()
    }
}

impl OpenConnections {
    fn count_of(&self, address: IpAddr) -> usize {
        let count = self.per_address.get(&address);
        count.map_or(0, |&count| count as usize)
    }

    /// Only such an address loses a session's connection. So a server that is full of ordinary
    /// clients disconnects none of them.
    fn has_large_share(&self, address: IpAddr) -> bool {
        let small_share = self.handles.len() / SMALL_SHARE_DIVISOR;
        self.count_of(address) > small_share.max(SMALL_SHARE_MIN)
    }

    /// The address that makes room for a newcomer. It keeps at least as many connections as the
    /// newcomer's, so two addresses never displace each other in turns.
    fn larger_address(&self, newcomer: IpAddr) -> Option<IpAddr> {
        let (&largest, _) = self.per_address.iter().max_by_key(|&(_, count)| count)?;
        let is_larger = self.count_of(largest) > self.count_of(newcomer) + 1;
        (is_larger && self.has_large_share(largest)).then_some(largest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer_address(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    #[test]
    fn the_limit_per_address_does_not_affect_other_addresses() {
        let registry = ConnectionRegistry::new(NonZeroU32::new(1), None);
        let first = registry.admit(peer_address("127.0.0.1:1"), 0).unwrap();
        let limit = NonZeroU32::MIN;
        let refusal = registry.admit(peer_address("127.0.0.1:2"), 0).unwrap_err();
        assert_eq!(refusal, ConnectionLimitError::PerAddress(limit));
        registry.admit(peer_address("127.0.0.2:1"), 0).unwrap();
        registry.remove(&first);
        registry.remove(&first);
        registry.admit(peer_address("127.0.0.1:3"), 0).unwrap();
        assert_eq!(registry.len(), 2);
    }

    #[test]
    fn a_closing_connection_is_hidden_but_counts_for_the_limits() {
        let registry = ConnectionRegistry::new(NonZeroU32::new(1), NonZeroU32::new(1));
        let first = registry.admit(peer_address("127.0.0.1:1"), 0).unwrap();
        registry.mark_closing(&first);
        assert_eq!(registry.len(), 0);
        assert!(registry.admit(peer_address("127.0.0.1:2"), 0).is_err());
        assert!(registry.admit(peer_address("127.0.0.2:2"), 0).is_err());
        registry.remove(&first);
        registry.admit(peer_address("127.0.0.1:3"), 0).unwrap();
    }

    #[test]
    fn only_an_address_with_a_large_share_makes_room_for_another_one() {
        let registry = ConnectionRegistry::new(None, None);
        let address = |host: u16| IpAddr::from([0, 0, 0, 0, 0, 0, 1, host]);
        let admit = |host| registry.admit((address(host), 1).into(), 0).unwrap();
        let larger = |host| lock(&registry.connections).larger_address(address(host));
        for host in [1, 1, 1, 1, 2, 2, 2, 2] {
            admit(host);
        }
        assert_eq!(larger(3), None);
        admit(1);
        assert_eq!([1, 2, 3].map(larger), [None, None, Some(address(1))]);
        for host in 10..400 {
            admit(host);
        }
        assert_eq!(larger(3), None);
    }

    #[test]
    fn the_total_limit_counts_all_addresses() {
        let registry = ConnectionRegistry::new(None, NonZeroU32::new(1));
        registry.admit(peer_address("127.0.0.1:1"), 0).unwrap();
        let refusal = registry.admit(peer_address("127.0.0.2:1"), 0).unwrap_err();
        assert_eq!(refusal, ConnectionLimitError::Total(NonZeroU32::MIN));
    }
}
