//! The connections of clients that have a session, or wait for one.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use hashbrown::HashMap;
use zk_proto::{DisconnectTimeout, SessionId};

use super::queue::ConnectionQueue;
use crate::ConnId;
use crate::auth::Identities;
use crate::scheduler::fair_queue::ConnectionShare;
use crate::session::activity::ClientActivity;
use crate::session::{ConnSlot, SessionSlot};
use crate::util::slab::Slab;

#[derive(Debug)]
pub(crate) struct ClientConnection {
    pub(crate) id: ConnId,
    pub(crate) session: SessionId,
    /// Whether the client wants to resume a session that began on an earlier connection.
    pub(crate) is_resuming: bool,
    /// Set while a resume is deferred for the login.
    pub(crate) resume_stage: Option<ResumeStage>,
    /// The slot of the session, after the server has accepted the handshake.
    pub(crate) session_slot: Option<SessionSlot>,
    /// The session timeout that the server granted.
    pub(crate) session_timeout: Duration,
    /// The disconnect timeout that the server granted.
    pub(crate) disconnect_timeout: Option<DisconnectTimeout>,
    /// Whether the client has sent a request after its SASL login. Then it has accepted the answer
    /// to its handshake.
    pub(crate) has_sent_request: bool,
    pub(crate) activity: ClientActivity,
    pub(crate) identities: Identities,
    /// The password that the answer to the handshake contains.
    pub(crate) password: [u8; zk_proto::PASSWORD_BYTES],
    /// Whether the client uses the handshake with the byte for read-only servers.
    pub(crate) has_read_only_byte: bool,
    /// Whether the server that makes transactions accepts extensions.
    pub(crate) has_extensions: bool,
    /// Whether the handshake has requested the extensions.
    pub(crate) wants_extensions: bool,
    /// Whether the client has read the feature flags of ClickHouse Keeper.
    pub(crate) is_keeper_client: bool,
    pub(crate) queue: ConnectionQueue,
    pub(crate) share: ConnectionShare,
    /// Whether the server closes the connection after answering the waiting requests. It accepts no
    /// more requests.
    pub(crate) is_closing: bool,
}

/// The progress of a resume whose client has to authenticate first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ResumeStage {
    /// The server catches up with the leader, to know whether the session is open.
    Syncing,
    /// The server has answered the handshake.
    Authenticating,
    /// The client has authenticated, and the server has requested the session.
    Requested,
    /// The server has since applied one transaction that records a resume.
    Recorded,
}

impl ClientConnection {
    /// The session timeout that the server granted, in ms.
    pub(crate) fn session_timeout_ms(&self) -> i32 {
        i32::try_from(self.session_timeout.as_millis()).unwrap_or(i32::MAX)
    }

    /// The time after which the session ends if the client closes this connection now, in ms.
    ///
    /// A client that has sent no request may have given up this connection before the answer to its
    /// handshake, and may have resumed the session at another server. The leader can receive the
    /// two handshakes in the wrong order, so it would not recognize a report from here as a late
    /// one.
    pub(crate) fn disconnect_timeout_ms(&self) -> Option<i32> {
        let is_in_use = self.session_slot.is_some() && self.has_sent_request;
        let disconnect = self.disconnect_timeout.filter(|_| is_in_use);
        disconnect.map(|disconnect| disconnect.timeout_ms)
    }
}

/// All connections, in slots that stay valid until they are removed.
#[derive(Debug, Default)]
pub(crate) struct ConnectionTable {
    slots: Slab<ClientConnection>,
    by_id: HashMap<ConnId, ConnSlot>,
    /// Connections that wait until their session begins, or until the leader confirms that it is
    /// open.
    handshakes: BTreeMap<SessionId, ConnSlot>,
    /// The connections that have a [`ResumeStage`].
    deferred_resumes: BTreeSet<(SessionId, ConnSlot)>,
    /// The number of connections with each session timeout.
    timeout_counts: BTreeMap<Duration, usize>,
}

impl ConnectionTable {
    pub(crate) fn insert(&mut self, connection: ClientConnection) -> ConnSlot {
        let id = connection.id;
        *self
            .timeout_counts
            .entry(connection.activity.timeout)
            .or_default() += 1;
        let slot = ConnSlot(self.slots.insert(connection));
        let before = self.by_id.insert(id, slot);
        assert!(
            before.is_none(),
            "two open connections have the number {id:?}"
        );
        slot
    }

    /// Notes that the connection waits for its session. No other connection may wait for the same
    /// one.
    pub(crate) fn add_handshake(&mut self, slot: ConnSlot) {
        let session = self.get(slot).session;
        self.handshakes.insert(session, slot);
    }

    /// Takes the connection that waits for the session.
    pub(crate) fn take_handshake(&mut self, session: SessionId) -> Option<ConnSlot> {
        self.handshakes.remove(&session)
    }

    /// Takes the connection that waits for the session, if the session is a new one.
    pub(crate) fn take_new_session_handshake(&mut self, session: SessionId) -> Option<ConnSlot> {
        let &slot = self.handshakes.get(&session)?;
        if self.get(slot).is_resuming {
            None
        } else {
            self.take_handshake(session)
        }
    }

    /// Whether a connection waits for the session.
    pub(crate) fn has_handshake(&self, session: SessionId) -> bool {
        self.handshakes.contains_key(&session)
    }

    /// Number of connections that wait for their session.
    pub(crate) fn handshake_count(&self) -> usize {
        self.handshakes.len()
    }

    pub(crate) fn set_resume_stage(&mut self, slot: ConnSlot, stage: Option<ResumeStage>) {
        let connection = self.get_mut(slot);
        connection.resume_stage = stage;
        let key = (connection.session, slot);
        if stage.is_some() {
            self.deferred_resumes.insert(key);
        } else {
            self.deferred_resumes.remove(&key);
        }
    }

    /// The connections for this session that have a [`ResumeStage`].
    pub(crate) fn deferred_resumes(&self, session: SessionId) -> Vec<ConnSlot> {
        let keys = (session, ConnSlot(0))..=(session, ConnSlot(u32::MAX));
        self.deferred_resumes
            .range(keys)
            .map(|&(_, slot)| slot)
            .collect()
    }

    pub(crate) fn remove(&mut self, slot: ConnSlot) -> ClientConnection {
        self.set_resume_stage(slot, None);
        let connection = self.slots.remove(slot.0);
        self.by_id.remove(&connection.id);
        let count = self
            .timeout_counts
            .entry(connection.activity.timeout)
            .or_default();
        *count -= 1;
        if *count == 0 {
            self.timeout_counts.remove(&connection.activity.timeout);
        }
        if self.handshakes.get(&connection.session) == Some(&slot) {
            self.handshakes.remove(&connection.session);
        }
        connection
    }

    /// The slots of all connections, in the order of [`ConnId`].
    pub(crate) fn slots(&self) -> Vec<ConnSlot> {
        let mut slots: Vec<_> = self.by_id.iter().map(|(&id, &slot)| (id, slot)).collect();
        slots.sort_unstable();
        slots.into_iter().map(|(_, slot)| slot).collect()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (ConnSlot, &ClientConnection)> {
        let connections = self.slots.iter_from(0);
        connections.map(|(index, connection)| (ConnSlot(index), connection))
    }

    pub(crate) fn shortest_session_timeout(&self) -> Option<Duration> {
        self.timeout_counts.keys().next().copied()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    pub(crate) fn slot_of(&self, id: ConnId) -> Option<ConnSlot> {
        self.by_id.get(&id).copied()
    }

    pub(crate) fn try_get(&self, slot: ConnSlot) -> Option<&ClientConnection> {
        self.slots.try_get(slot.0)
    }

    pub(crate) fn try_get_mut(&mut self, slot: ConnSlot) -> Option<&mut ClientConnection> {
        self.slots.try_get_mut(slot.0)
    }

    pub(crate) fn get(&self, slot: ConnSlot) -> &ClientConnection {
        self.slots.get(slot.0)
    }

    pub(crate) fn get_mut(&mut self, slot: ConnSlot) -> &mut ClientConnection {
        self.slots.get_mut(slot.0)
    }
}
