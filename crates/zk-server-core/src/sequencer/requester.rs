//! The client that sends a write, and how the write reaches this server.

use zk_proto::{ErrorCode, SessionId, Xid};

use crate::auth::Identities;
use crate::prep::WriteContext;
use crate::replica::Replica;
use crate::sequencer::SessionScope;
use crate::session::ConnSlot;
use crate::session::tracker::SessionOwner;
use crate::{InputTime, QuorumLink};

/// The client that sends a write.
#[derive(Clone, Copy)]
pub(crate) struct Requester<'a> {
    pub(crate) session: SessionId,
    pub(crate) xid: Xid,
    pub(crate) origin: WriteOrigin<'a>,
}

/// How a write reaches this server.
#[derive(Clone, Copy)]
pub(crate) enum WriteOrigin<'a> {
    /// From a client of this server, whose connection has this slot.
    Connection(ConnSlot),
    /// From a learner that forwards the write of its client. The client has these identities.
    Learner(QuorumLink, &'a Identities),
}

impl<'a> Requester<'a> {
    /// The client of this server whose connection has this slot.
    pub(crate) fn of_connection(replica: &Replica, slot: ConnSlot, xid: Xid) -> Self {
        Self {
            session: replica.conns.get(slot).session,
            xid,
            origin: WriteOrigin::Connection(slot),
        }
    }

    /// The server to which the client is connected.
    pub(crate) const fn session_owner(self) -> SessionOwner {
        match self.origin {
            WriteOrigin::Connection(_) => SessionOwner::ThisServer,
            WriteOrigin::Learner(link, _) => SessionOwner::Learner(link),
        }
    }

    /// The context in which the write is checked.
    pub(crate) fn write_context(
        self,
        replica: &'a mut Replica,
        scope: SessionScope,
        now: InputTime,
    ) -> WriteContext<'a> {
        let (identities, refusal) = match self.origin {
            WriteOrigin::Connection(slot) => (
                &replica.conns.get(slot).identities,
                ErrorCode::EPHEMERAL_ON_LOCAL_SESSION,
            ),
            // The learner knows that the session is local, and answers its client with the other
            // error.
            WriteOrigin::Learner(_, identities) => (identities, ErrorCode::SESSION_EXPIRED),
        };
        WriteContext {
            tree: &replica.tree,
            memory: &replica.memory,
            policy: &replica.policy,
            counters: &mut replica.counters,
            effects: &mut replica.effects,
            steps: &mut replica.steps,
            identities,
            session: self.session,
            may_own_ephemerals: match scope {
                SessionScope::Global => Ok(()),
                SessionScope::Local => Err(refusal),
            },
            xid: self.xid,
            time_ms: now.wall_ms,
        }
    }
}
