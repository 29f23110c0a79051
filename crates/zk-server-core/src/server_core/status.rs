//! Queries about the state of a server, for its driver and for operators.

use alloc::vec::Vec;
use core::time::Duration;

use zk_proto::quorum::{EnsembleConfig, HistoryStatus, ServerState};
use zk_proto::{ServerId, SessionId, Zxid};

use super::{Core, CoreMode};
use crate::roles::QuorumPeer;
use crate::sequencer::TxnSequencer;
use crate::session::table::OpenSession;
use crate::session::tracker::SessionTracker;
use crate::tree::Tree;
use crate::{
    ChangeCounts, ClientLoad, ConnId, CoreCounters, DigestSample, LearnerStatus, QuorumLink,
    SessionInfo, TreeLimit, WatchSummary,
};

/// Information about the server.
impl Core {
    /// The data tree: its counters, znodes and ephemerals. It is a placeholder without the znodes
    /// unless the server [has its tree](Self::has_tree).
    #[must_use]
    pub const fn tree(&self) -> &Tree {
        &self.replica.tree
    }

    /// The limit that this server applies as the leader. A learner returns its own limit.
    #[must_use]
    pub const fn tree_limit(&self) -> TreeLimit {
        self.replica.memory.tree_limit()
    }

    /// Whether the server has its tree. A learner gives it to storage before a new load, and
    /// neither serves nor votes until storage has answered.
    #[must_use]
    pub const fn has_tree(&self) -> bool {
        self.replica.has_tree
    }

    /// The id of a member's history, and whether its data is incomplete. `None` for a standalone
    /// server.
    #[must_use]
    pub fn history_status(&self) -> Option<HistoryStatus> {
        Some(self.member()?.state.history.clone())
    }

    /// The newest epoch that a member has accepted. `None` for a standalone server.
    #[must_use]
    pub fn accepted_epoch(&self) -> Option<u32> {
        Some(self.member()?.state.accepted_epoch)
    }

    /// The zxid of the last applied transaction.
    #[must_use]
    pub fn last_zxid(&self) -> Zxid {
        self.replica.visible_zxid()
    }

    /// The newest transaction that this server knows as committed. The caller passes it to storage
    /// before the effects of the same inputs, so that no leader can make storage delete it.
    #[must_use]
    pub fn committed_zxid(&self) -> Zxid {
        match &self.mode {
            CoreMode::Standalone(_) => self.last_zxid(),
            CoreMode::Member(member) => member.committed_zxid(&self.replica),
        }
    }

    /// The number of transactions that are not applied yet, plus the inputs and connections that
    /// wait for a slice.
    #[must_use]
    pub fn outstanding_count(&self) -> usize {
        let waiting =
            usize::from(self.replica.is_applying_long_txn()) + self.replica.scheduler.ready_count();
        waiting
            + match &self.mode {
                CoreMode::Standalone(role) => role.sequencer.outstanding_txns(),
                CoreMode::Member(member) => member.outstanding_txns(),
            }
    }

    /// The number of operations that a server completes before it [shuts
    /// down](crate::Input::BeginShutdown): its transactions, or the requests of its own
    /// clients if another server makes them.
    #[must_use]
    pub fn pending_before_shutdown(&self) -> usize {
        match &self.mode {
            CoreMode::Member(member) if !member.is_leading() => {
                self.replica.sessions.unanswered_count() + self.replica.scheduler.ready_count()
            }
            CoreMode::Standalone(_) | CoreMode::Member(_) => self.outstanding_count(),
        }
    }

    /// The [awaited voters](crate::MemberSettings::awaited_voters) with which this server started.
    #[must_use]
    pub fn awaited_voters(&self) -> &[ServerId] {
        match &self.mode {
            CoreMode::Standalone(_) => &[],
            CoreMode::Member(member) => &member.state.settings.awaited_voters,
        }
    }

    /// The open sessions, in order of their ids, the local ones of this server among them.
    pub fn sessions(&self) -> impl Iterator<Item = SessionInfo> + '_ {
        let sessions = self.replica.sessions.iter();
        sessions.map(|session| self.session_info(session))
    }

    /// The open sessions from a cursor on, each after the next cursor, in no particular order. The
    /// first cursor is 0. All sessions that exist from the first call to the last are listed.
    pub fn sessions_from(&self, cursor: u32) -> impl Iterator<Item = (u32, SessionInfo)> + '_ {
        let sessions = self.replica.sessions.iter_from(cursor);
        sessions.map(|(slot, session)| (slot + 1, self.session_info(session)))
    }

    fn session_info(&self, session: &OpenSession) -> SessionInfo {
        let conn = session.conn.map(|slot| self.replica.conns.get(slot));
        let timeout_ms = u64::try_from(session.timeout_ms).unwrap_or(0);
        SessionInfo {
            id: session.id,
            is_global: session.is_global,
            timeout: conn.map_or(Duration::from_millis(timeout_ms), |conn| {
                conn.session_timeout
            }),
            expires: self.session_expiry(session.id),
            conn: conn.map(|conn| conn.id),
        }
    }

    fn session_expiry(&self, session: SessionId) -> Option<Duration> {
        let here = self.replica.local_tracker.expires_at(session);
        here.or_else(|| self.session_tracker()?.expires_at(session))
    }

    fn session_tracker(&self) -> Option<&SessionTracker> {
        Some(&self.sequencer()?.tracker)
    }

    pub(super) const fn member(&self) -> Option<&QuorumPeer> {
        match &self.mode {
            CoreMode::Standalone(_) => None,
            CoreMode::Member(member) => Some(member),
        }
    }

    fn sequencer(&self) -> Option<&TxnSequencer> {
        match &self.mode {
            CoreMode::Standalone(role) => Some(&role.sequencer),
            CoreMode::Member(member) => member.sequencer(),
        }
    }

    /// The changes of znodes that this server has prepared. `None` if it makes no transactions.
    #[must_use]
    pub fn change_counts(&self) -> Option<ChangeCounts> {
        self.sequencer().map(TxnSequencer::change_counts)
    }

    /// Whether this server has decided to end the session. No later request of the client changes
    /// that.
    #[must_use]
    pub fn is_session_closing(&self, session: SessionId) -> bool {
        self.session_tracker()
            .is_some_and(|tracker| tracker.is_closing(session))
    }

    /// The server's state in its ensemble; `None` if it is standalone.
    #[must_use]
    pub fn state(&self) -> Option<ServerState> {
        Some(self.member()?.server_state())
    }

    /// Whether the server serves read-only clients without a leader.
    #[must_use]
    pub const fn is_read_only(&self) -> bool {
        self.replica.is_read_only
    }

    /// The zxid that `srvr` shows. It is the last applied transaction. If this server is the leader
    /// and nothing is committed in its epoch, it is the beginning of that epoch.
    #[must_use]
    pub fn reported_zxid(&self) -> Zxid {
        let epoch = self
            .member()
            .map_or(Zxid::ZERO, QuorumPeer::epoch_start_zxid);
        self.last_zxid().max(epoch)
    }

    /// Whether the server accepts new clients. Connected clients may stay for longer.
    #[must_use]
    pub fn is_serving(&self) -> bool {
        self.delayed_until.is_none() && self.member().is_none_or(QuorumPeer::is_serving)
    }

    /// The current leader, which can be this server. `None` if the server is standalone or has no
    /// leader.
    #[must_use]
    pub fn leader(&self) -> Option<ServerId> {
        self.member()?.leader()
    }

    /// The server that this learner is connected to: the leader, or for some observers a follower.
    /// `None` if this server is not a learner.
    #[must_use]
    pub fn master(&self) -> Option<ServerId> {
        self.member()?.master()
    }

    /// This server's link on the quorum port to another server, if one of the two leads.
    #[must_use]
    pub fn link_to(&self, server: ServerId) -> Option<QuorumLink> {
        self.member()?.link_to(server)
    }

    /// The learners that are connected to this server, in the order in which they connected.
    #[must_use]
    pub fn learners(&self) -> Vec<LearnerStatus> {
        self.member().map_or_else(Vec::new, QuorumPeer::learners)
    }

    /// The number of client syncs that wait for a quorum, if this server is the leader.
    #[must_use]
    pub fn pending_sync_count(&self) -> usize {
        self.member().map_or(0, QuorumPeer::pending_sync_count)
    }

    /// The active membership. `None` if the server is standalone.
    #[must_use]
    pub fn ensemble_config(&self) -> Option<&EnsembleConfig> {
        Some(self.member()?.state.membership.active())
    }

    /// Number of open sessions that the whole ensemble knows.
    #[must_use]
    pub fn global_session_count(&self) -> usize {
        self.replica.sessions.global_count()
    }

    /// Number of open sessions that only this server knows.
    #[must_use]
    pub fn local_session_count(&self) -> usize {
        self.replica.local_tracker.len()
    }

    /// The session of a connection, even if the session is still being created.
    #[must_use]
    pub fn session_of(&self, conn: ConnId) -> Option<SessionInfo> {
        let conns = &self.replica.conns;
        let conn = conns.get(conns.slot_of(conn)?);
        Some(SessionInfo {
            id: conn.session,
            is_global: self.replica.sessions.is_global(conn.session),
            timeout: conn.session_timeout,
            expires: self.session_expiry(conn.session),
            conn: Some(conn.id),
        })
    }

    /// The load that a connection causes. `None` if the core does not know the connection.
    #[must_use]
    pub fn client_load(&self, conn: ConnId) -> Option<ClientLoad> {
        Some(self.replica.client_load(self.replica.conns.slot_of(conn)?))
    }

    /// The memory of all watches, unsent events and unfinished replies, in bytes.
    #[must_use]
    pub fn retained_bytes(&self) -> usize {
        self.replica.retained_bytes()
    }

    /// The bytes of the writes and syncs of this server's clients that have begun and have no
    /// result yet.
    #[must_use]
    pub fn in_flight_bytes(&self) -> usize {
        self.replica.in_flight_bytes.get()
    }

    /// The work of the core since its start. A step takes about 0.05 µs.
    #[must_use]
    pub const fn steps_done(&self) -> usize {
        self.replica.steps_done()
    }

    /// How many watches there are.
    #[must_use]
    pub const fn watch_summary(&self) -> WatchSummary {
        self.replica.watches.summary()
    }

    /// The data watches from a cursor on: the next cursor, a path, and the sessions that watch it.
    /// The first cursor is 0. All watches that exist from the first call to the last are listed.
    pub fn watches_from(
        &self,
        cursor: u32,
    ) -> impl Iterator<Item = (u32, &str, Vec<SessionId>)> + '_ {
        self.replica.watches_from(cursor)
    }

    /// The tree's digest at every 128th transaction since the start, oldest first, the last 1,024
    /// of them.
    pub fn digest_history(&self) -> impl Iterator<Item = DigestSample> + '_ {
        self.replica.history.digests()
    }

    /// Counters since the start.
    #[must_use]
    pub const fn counters(&self) -> CoreCounters {
        self.replica.total_counters()
    }
}
