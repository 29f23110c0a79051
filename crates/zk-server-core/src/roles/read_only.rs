//! A server without a leader that serves read-only clients (`ReadOnlyZooKeeperServer`, 3.9.5).
//!
//! Its sessions are local, and end when read-only service ends. If a client has a session of the
//! ensemble, this server closes the connection: only a leader knows whether that session is still
//! open. Any other session that this server does not know has expired.

use zk_proto::{ErrorCode, Xid};

use crate::replica::{Replica, RequestedSession};
use crate::session::ConnSlot;
use crate::{CloseReason, InputTime};

#[derive(Debug)]
pub(crate) struct ReadOnlyRole;

impl ReadOnlyRole {
    /// Begins read-only service. No client may be connected.
    pub(crate) fn begin(replica: &mut Replica) -> Self {
        replica.forget_clients();
        replica.is_read_only = true;
        Self
    }

    /// Handles a client that accepts read-only service.
    pub(crate) fn on_connect(
        &self,
        replica: &mut Replica,
        wanted: RequestedSession,
        now: InputTime,
    ) {
        match wanted {
            RequestedSession::New {
                session,
                timeout_ms,
                ..
            } => replica.open_local_session(session, timeout_ms, now),
            RequestedSession::Deferred { .. } => unreachable!("only a leader defers a resume"),
            RequestedSession::Existing { session, slot } if replica.sessions.is_global(session) => {
                replica.close_connection(slot, CloseReason::NotServing);
            }
            RequestedSession::Existing { session, slot } => {
                if !replica.resume_local_session(session, slot, now) {
                    replica.resume_session(session, false);
                }
            }
        }
    }

    /// Refuses a write.
    pub(crate) fn refuse_write(&self, replica: &mut Replica, slot: ConnSlot, xid: Xid) {
        replica.refuse_request(slot, xid, ErrorCode::NOT_READ_ONLY);
    }

    /// Ends read-only service and all its sessions.
    pub(crate) fn leave_role(self, replica: &mut Replica) {
        for slot in replica.conns.slots() {
            replica.close_connection(slot, CloseReason::NotServing);
        }
        replica.close_local_sessions();
        replica.is_read_only = false;
    }
}
