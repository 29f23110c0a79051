//! The roles of a server. The role determines which server prepares transactions, and when they are
//! committed.
//!
//! ```text
//! Core ── Replica       the tree, the sessions, connections and watches of this server's clients
//!   └──── CoreMode
//!         ├─ Standalone    makes transactions; its own disk commits them
//!         └─ Member        an Election, and one role after the other:
//!            ├─ AwaitingDisk  waits until everything of the last role is on disk
//!            ├─ Looking       looks for a leader
//!            ├─ Leading       makes transactions; a quorum of disks commits them
//!            └─ Learning      follows or observes a leader
//! ```

mod clients;
mod context;
mod failover;
mod leader;
mod learner;
mod member;
mod member_state;
mod read_only;
mod server_kinds;
mod standalone;
mod sync;
mod sync_times;

use crate::InputTime;
use crate::replica::connections::ClientConnection;
use crate::sequencer::TxnSequencer;
pub(crate) use context::RoleContext;
use leader::Leader;
use learner::ServingPhase;
pub(crate) use member::QuorumPeer;
pub use member_state::MemberSettings;
pub(crate) use member_state::MemberState;
use read_only::ReadOnlyRole;
pub(crate) use standalone::StandaloneRole;

/// Processes the requests of this server's clients.
pub(crate) enum RequestProcessor<'a> {
    /// The server serves no clients: it has no leader, or it is about to stop.
    None,
    /// The server is between two leaders. Its clients may read, and their writes wait.
    AwaitingLeader,
    /// The server has no leader, and serves read-only sessions.
    ReadOnly(&'a mut ReadOnlyRole),
    /// The server is standalone and makes the transactions.
    Standalone(&'a mut TxnSequencer),
    /// The server is the leader and makes the transactions.
    Leader(&'a mut Leader, &'a mut MemberState),
    /// The server is a learner and forwards writes to the leader.
    Learner(&'a mut ServingPhase, &'a mut MemberState),
}

impl RequestProcessor<'_> {
    /// The sequencer, if this server makes the transactions.
    pub(crate) fn sequencer(&mut self) -> Option<&mut TxnSequencer> {
        match self {
            Self::Standalone(sequencer) => Some(sequencer),
            Self::Leader(leader, _) => leader.sequencer_mut(),
            Self::None | Self::AwaitingLeader | Self::ReadOnly(_) | Self::Learner(..) => None,
        }
    }

    /// Notes that the client of a global session is alive.
    pub(crate) fn touch_session(&mut self, conn: &ClientConnection, now: InputTime) {
        if let Some(sequencer) = self.sequencer() {
            sequencer
                .tracker
                .touch(conn.session, conn.session_timeout, now.monotonic);
        } else if let Self::Learner(learner, _) = self {
            learner.touch_session(conn.session, conn.session_timeout_ms());
        }
    }
}
