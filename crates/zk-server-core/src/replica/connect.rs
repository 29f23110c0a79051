//! Handshakes: clients begin and resume sessions (`ZooKeeperServer.processConnectRequest`, 3.9.5).

use core::time::Duration;

use bytes::Bytes;
use zk_proto::{
    ConnectRequest, ConnectResponse, DisconnectTimeout, PASSWORD_BYTES, SessionId, Zxid,
};

use super::Replica;
use super::connections::{ClientConnection, ResumeStage};
use super::queue::ConnectionQueue;
use crate::auth::Identities;
use crate::session::activity::ClientActivity;
use crate::session::{ConnSlot, SessionSlot};
use crate::{CloseReason, ConnId, Effect, SessionPasswords};

/// The session that a client requests in its handshake. The server that makes transactions decides
/// whether the client gets it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestedSession {
    /// A new session.
    New {
        session: SessionId,
        slot: ConnSlot,
        timeout_ms: i32,
    },
    /// An earlier session of the client, if that is still open.
    Existing { session: SessionId, slot: ConnSlot },
    /// The same, [after the login](super::deferred_resume).
    Deferred { session: SessionId },
}

impl Replica {
    /// Handles the handshake of a client. Returns the requested session, or `None` if the client
    /// was refused. The connection then waits for [`attach_session`](Self::attach_session).
    ///
    /// The current epoch begins with the zxid `epoch`. The client gets a disconnect timeout and
    /// the extensions only if the server that makes transactions `has_extensions`.
    pub(crate) fn on_connect(
        &mut self,
        conn: ConnId,
        identities: Identities,
        request: &ConnectRequest,
        epoch: Zxid,
        has_extensions: bool,
        has_only_our_members: bool,
    ) -> Option<RequestedSession> {
        let ours = self.tree.last_zxid().max(epoch);
        let known_epoch = request.disconnect.map_or(0, |disconnect| disconnect.epoch);
        let seen = request.last_zxid_seen.max(Zxid::of_epoch(known_epoch));
        if seen > ours {
            self.refuse_connection(conn, CloseReason::ClientAhead { seen, ours });
            return None;
        }
        let is_resuming = request.session_id != SessionId(0);
        let (session, password) = if is_resuming {
            self.counters.resume_attempts += 1;
            let passwords = self.config.session_passwords;
            let Some(password) = passwords.check(request.session_id, &request.password) else {
                self.refuse_session(conn, request.read_only.is_some());
                return None;
            };
            (request.session_id, password)
        } else if self.has_room_for_session() {
            self.choose_id_and_password(has_only_our_members)
        } else {
            self.refuse_connection(conn, CloseReason::TooManySessions);
            return None;
        };
        // Apache's leader records no resume, so it could not protect the order of the requests.
        let is_deferred =
            is_resuming && has_extensions && !self.policy.has_required_auth(&identities);
        let session_timeout = self.granted_timeout(request.timeout_ms);
        let connection = ClientConnection {
            id: conn,
            session,
            is_resuming,
            resume_stage: None,
            session_slot: None,
            session_timeout,
            disconnect_timeout: self
                .granted_disconnect_timeout(request, session_timeout)
                .filter(|_| has_extensions)
                .map(|timeout_ms| DisconnectTimeout {
                    timeout_ms,
                    epoch: epoch.epoch(),
                }),
            has_sent_request: false,
            activity: ClientActivity::new(
                self.shortest_timeout(session, session_timeout),
                self.scheduler.now(),
            ),
            share: self.scheduler.add_connection(identities.peer()),
            identities,
            password,
            has_read_only_byte: request.read_only.is_some(),
            has_extensions,
            wants_extensions: request.has_extensions,
            is_keeper_client: false,
            queue: ConnectionQueue::default(),
            is_closing: false,
        };
        let timeout_ms = connection.session_timeout_ms();
        let slot = self.conns.insert(connection);
        if is_deferred {
            self.conns
                .set_resume_stage(slot, Some(ResumeStage::Syncing));
            return Some(RequestedSession::Deferred { session });
        }
        self.wait_for_session(slot);
        Some(if is_resuming {
            RequestedSession::Existing { session, slot }
        } else {
            RequestedSession::New {
                session,
                slot,
                timeout_ms,
            }
        })
    }

    fn has_room_for_session(&self) -> bool {
        self.sessions.len() + self.conns.handshake_count() < self.config.limits.sessions_max
    }

    fn choose_id_and_password(
        &mut self,
        has_only_our_members: bool,
    ) -> (SessionId, [u8; PASSWORD_BYTES]) {
        let is_taken = |id| self.sessions.slot_of(id).is_some() || self.conns.has_handshake(id);
        let passwords = self.config.session_passwords;
        if passwords == SessionPasswords::RANDOM && has_only_our_members {
            self.session_ids.next_id_with_password(is_taken)
        } else {
            let session = self.session_ids.next_id(is_taken);
            (session, passwords.password_of(session))
        }
    }

    /// Closes the connection that the session's client has left. Requests that still arrive on it
    /// must not be executed after newer ones that the client has sent on its next connection.
    pub(crate) fn close_old_connection(&mut self, id: SessionId) {
        self.on_resume_seen(id);
        let session = self.sessions.slot_of(id);
        if let Some(old) = session.and_then(|session| self.sessions.get(session).conn) {
            self.close_connection(old, CloseReason::SessionMoved);
        }
    }

    /// Closes a connection that still waits for this session, because the client has connected
    /// again.
    pub(crate) fn close_pending_handshake(&mut self, id: SessionId) {
        if let Some(slot) = self.conns.take_handshake(id) {
            self.close_connection(slot, CloseReason::SessionMoved);
        }
    }

    /// Makes this connection the only one of its session on this server.
    pub(super) fn wait_for_session(&mut self, slot: ConnSlot) {
        let session = self.conns.get(slot).session;
        self.close_old_connection(session);
        self.close_pending_handshake(session);
        self.conns.add_handshake(slot);
    }

    /// Accepts the waiting connection of a session if the session is open, and refuses it
    /// otherwise.
    pub(crate) fn resume_session(&mut self, id: SessionId, is_open: bool) {
        let Some(slot) = self.conns.take_handshake(id) else {
            return;
        };
        match self.sessions.slot_of(id) {
            Some(session) if is_open => {
                let old = self.sessions.get(session).conn;
                assert!(
                    old.is_none(),
                    "the old connection was closed at the handshake"
                );
                self.attach_session(slot, session);
            }
            // The client's next handshake shows that the session has ended.
            _ if self.conns.get(slot).resume_stage.is_some() => {
                self.close_connection(slot, CloseReason::SessionRefused)
            }
            _ => self.refuse_handshake(slot),
        }
    }

    pub(super) fn refuse_handshake(&mut self, slot: ConnSlot) {
        let conn = self.conns.get(slot);
        let (id, has_read_only_byte) = (conn.id, conn.has_read_only_byte);
        self.remove_connection(slot);
        self.refuse_session(id, has_read_only_byte);
    }

    /// Opens a global session, and accepts the connection that requested it, if it is on this
    /// server.
    ///
    /// A client that resumes its session waits for the leader's answer instead, even if the session
    /// is open now. With its answer, the leader notes that the client is connected to this server.
    /// Without that, the leader could execute requests of this connection after those of the
    /// client's next one.
    pub(crate) fn open_session(&mut self, id: SessionId, timeout_ms: i32) {
        self.local_tracker.remove(id);
        let session = self.sessions.open_global(id, timeout_ms);
        if let Some(slot) = self.conns.take_new_session_handshake(id) {
            self.attach_session(slot, session);
        }
    }

    /// Ends a session without a transaction, such as a local one.
    pub(crate) fn drop_session(&mut self, id: SessionId, reason: CloseReason) {
        if let Some(session) = self.sessions.slot_of(id) {
            if let Some(slot) = self.sessions.get(session).conn {
                self.close_connection(slot, reason);
            }
            self.remove_session(session);
        }
    }

    pub(super) fn remove_session(&mut self, slot: SessionSlot) {
        let mut session = self.sessions.remove(slot);
        session.clear_submitted(&mut self.effects);
        self.local_tracker.remove(session.id);
        for slot in self.conns.deferred_resumes(session.id) {
            self.close_connection(slot, CloseReason::SessionRefused);
        }
    }

    pub(crate) fn refuse_connection(&mut self, conn: ConnId, reason: CloseReason) {
        self.effects.push(Effect::Close { conn, reason });
    }

    fn refuse_session(&mut self, conn: ConnId, has_read_only_byte: bool) {
        let response = ConnectResponse::expired(has_read_only_byte.then_some(self.is_read_only));
        self.effects.push(Effect::Accept { conn, response });
        self.refuse_connection(conn, CloseReason::SessionRefused);
    }

    fn granted_timeout(&self, asked_ms: i32) -> Duration {
        let asked = Duration::from_millis(u64::try_from(asked_ms).unwrap_or(0));
        let (min, max) = (
            self.config.session_timeout_min,
            self.config.session_timeout_max,
        );
        asked.max(min).min(max)
    }

    /// A resume can get a longer timeout, but the next leader begins with that of createSession.
    fn shortest_timeout(&self, id: SessionId, granted: Duration) -> Duration {
        let Some(slot) = self.sessions.slot_of(id) else {
            return granted;
        };
        let created_ms = self.sessions.get(slot).timeout_ms.unsigned_abs();
        granted.min(Duration::from_millis(created_ms.into()))
    }

    /// The disconnect timeout for the client, in ms. It is at least a quarter of a tick, so that
    /// the client has time to connect to another server. `None` if the client requests none, or if
    /// it would not be shorter than the session timeout.
    fn granted_disconnect_timeout(
        &self,
        request: &ConnectRequest,
        session_timeout: Duration,
    ) -> Option<i32> {
        let asked_ms = u64::try_from(request.disconnect?.timeout_ms).ok()?;
        let granted = Duration::from_millis(asked_ms).max(self.config.tick / 4);
        let is_shorter = granted < session_timeout;
        i32::try_from(granted.as_millis())
            .ok()
            .filter(|_| is_shorter)
    }

    /// Connects the session with its connection, and answers the handshake or the login.
    pub(super) fn attach_session(&mut self, slot: ConnSlot, session: SessionSlot) {
        self.sessions.get_mut(session).conn = Some(slot);
        let conn = self.conns.get_mut(slot);
        conn.session_slot = Some(session);
        if conn.resume_stage.is_some() {
            self.conns.set_resume_stage(slot, None);
            self.wake(slot);
        } else {
            self.accept_handshake(slot);
        }
    }

    pub(super) fn accept_handshake(&mut self, slot: ConnSlot) {
        let conn = self.conns.get(slot);
        let response = ConnectResponse {
            protocol_version: 0,
            timeout_ms: conn.session_timeout_ms(),
            session_id: conn.session,
            password: Bytes::copy_from_slice(&conn.password),
            read_only: conn.has_read_only_byte.then_some(self.is_read_only),
            disconnect: conn.disconnect_timeout,
            has_extensions: conn.has_extensions && conn.wants_extensions,
        };
        let conn = conn.id;
        self.effects.push(Effect::Accept { conn, response });
    }
}
