//! Keeps the votes of unsuitable servers out of an election, and detects that no quorum is left
//! (ADR 14).
//!
//! The guard reads each vote before the election does. It reports a conflict, and the vote does not
//! count, in these cases:
//!
//! - The sender has another history: its id differs, or its lineage shows that it has diverged.
//! - The sender is *incomplete*: it may have lost transactions that it acknowledged.
//! - The candidate lacks transactions that this server knows as committed.
//!
//! If the remaining voters [cannot begin an epoch](crate::quorum::Membership::can_begin_epoch), no
//! leader can have this server's history. The server then stops, because only an operator can
//! decide which data to keep.

use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

use zk_proto::quorum::{ClusterId, HistoryReport, HistoryStage, Notification, ServerState};
use zk_proto::{ServerId, Zxid};

use crate::membership::MembershipState;

/// How long a conflict lasts before the server stops. In this time newer votes replace outdated
/// ones, and the other servers detect the conflict too.
const CONFLICT_TIMEOUT: Duration = Duration::from_secs(5);

/// The reason why a server cannot form a quorum with another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum HistoryConflict {
    /// The data of the two servers has different ids.
    #[error("server {server} has history {theirs}, and this server has history {ours}")]
    OtherHistory {
        /// The other server.
        server: ServerId,
        /// The id of the other server's history.
        theirs: ClusterId,
        /// The id of this server's history.
        ours: ClusterId,
    },
    /// The data of the two servers has the same id, but two ensembles have continued it.
    #[error(
        "the histories of server {server} and of this server began as copies, and differ from \
         epoch {epoch} on"
    )]
    Diverged {
        /// The other server.
        server: ServerId,
        /// The first epoch that only one of the histories can contain.
        epoch: u32,
    },
    /// This server may have lost transactions that it acknowledged. A new member looks the same.
    #[error("server {0} is new or has lost data, so it must first copy the data of a leader")]
    LostData(ServerId),
    /// This candidate would win the election, although it lacks committed transactions.
    #[error("server {0} lacks committed transactions")]
    MissingTxns(ServerId),
    /// Epochs only grow while a quorum keeps its data, so most servers have gone back to old data.
    #[error("the other servers serve clients in epoch {0}, which is older than this server's data")]
    OlderEpoch(u32),
}

impl HistoryConflict {
    /// Whether the other server belongs to another ensemble, so that its membership means nothing.
    pub(super) const fn is_other_ensemble(self) -> bool {
        matches!(self, Self::OtherHistory { .. } | Self::Diverged { .. })
    }
}

/// A server's own data, with which it compares the reports of other servers.
#[derive(Debug, Clone)]
pub struct OwnHistory {
    /// This server.
    pub id: ServerId,
    /// The report that this server sends.
    pub report: HistoryReport,
    /// The epoch of the last leader whose history this server has.
    pub current_epoch: u32,
    /// Whether this server has no transaction, and has never synchronized with a leader.
    pub is_empty: bool,
}

impl OwnHistory {
    /// The conflict with a server that sends `theirs`, if the two servers have different histories.
    #[must_use]
    pub fn conflict_with(
        &self,
        server: ServerId,
        theirs: &HistoryReport,
    ) -> Option<HistoryConflict> {
        if let Some(ours) = self.report.status.final_id()
            && let Some(theirs) = theirs.status.final_id()
            && ours != theirs
        {
            return Some(HistoryConflict::OtherHistory {
                server,
                theirs,
                ours,
            });
        }
        let epoch = self.report.diverged_epoch(theirs)?;
        Some(HistoryConflict::Diverged { server, epoch })
    }

    /// Whether a voter's vote shows that this server must mark itself as incomplete. The server is
    /// empty, and a quorum has had a history. So the server may have lost its disk.
    #[must_use]
    pub fn may_be_lost(&self, vote: &Notification) -> bool {
        self.is_empty
            && !self.report.status.is_incomplete
            && reports_stage(vote, HistoryStage::Established)
    }
}

/// The guard's result for a vote.
#[derive(Debug, Clone, Copy)]
pub struct VoteVerdict {
    /// Why the vote does not count.
    pub conflict: Option<HistoryConflict>,
    /// Whether the sender is a voter whose previous vote did not have this conflict.
    pub is_new: bool,
}

/// The conflicts of one server with the voters. The [module](self) explains them.
#[derive(Debug, Default)]
pub struct HistoryGuard {
    /// The voters whose last vote did not count in this election.
    conflicts: BTreeMap<ServerId, HistoryConflict>,
    /// The voters in `conflicts` whose link has ended. They may have stopped for the same reason as
    /// this server will, so they count until `stop_at` is cancelled.
    disconnected: BTreeSet<ServerId>,
    stop_at: Option<Duration>,
    /// Since when a quorum has reported an epoch that is older than this server's history.
    older_quorum_since: Option<Duration>,
    /// The voter that has the only copy of a history.
    awaited_server: Option<ServerId>,
}

impl HistoryGuard {
    /// Whether this server is empty, and another one has the only copy of a history.
    pub(crate) fn awaits_data(&self, own: &OwnHistory) -> bool {
        self.awaited_server.is_some() && own.is_empty
    }

    /// Reads a vote before the election does.
    pub fn check_vote(
        &mut self,
        own: &OwnHistory,
        membership: &MembershipState,
        from: ServerId,
        vote: &Notification,
    ) -> VoteVerdict {
        let is_voter = membership.election_quorums().is_voter(from);
        if is_voter && reports_stage(vote, HistoryStage::Unreplicated) {
            // A learner has the id before it has the data.
            let is_looking = vote.state == ServerState::Looking;
            self.awaited_server = Some(if is_looking { from } else { vote.leader });
        } else if vote.zxid == Zxid::ZERO {
            // The awaited server has returned without its data.
            self.awaited_server.take_if(|awaited| *awaited == from);
        }
        self.disconnected.remove(&from);
        let conflict = self.find_conflict(own, from, vote);
        let previous = self.conflicts.remove(&from);
        if is_voter && let Some(conflict) = conflict {
            self.conflicts.insert(from, conflict);
        }
        let is_new = is_voter && conflict != previous;
        VoteVerdict { conflict, is_new }
    }

    pub(crate) fn on_disconnected(&mut self, peer: ServerId) {
        if self.conflicts.contains_key(&peer) {
            self.disconnected.insert(peer);
        }
    }

    /// Forgets the conflicts. Servers with a leader do not repeat their votes, so the conflicts
    /// would be outdated in the next election.
    pub(crate) fn on_leader_known(&mut self, is_serving: bool) {
        self.conflicts.clear();
        self.stop_at = None;
        self.older_quorum_since.take_if(|_| is_serving);
    }

    pub(crate) const fn next_deadline(&self) -> Option<Duration> {
        self.stop_at
    }

    /// Returns the reason to stop, once no quorum has been possible for [`CONFLICT_TIMEOUT`].
    pub(crate) fn check_quorum(
        &mut self,
        own: &OwnHistory,
        membership: &MembershipState,
        now: Duration,
    ) -> Result<(), HistoryConflict> {
        if self.stop_at.is_none() {
            for peer in core::mem::take(&mut self.disconnected) {
                self.conflicts.remove(&peer);
            }
        }
        let Some(conflict) = self.blocking_conflict(own, membership) else {
            self.stop_at = None;
            return Ok(());
        };
        self.stop_at.get_or_insert(now + CONFLICT_TIMEOUT);
        let due = self.stop_at.take_if(|at| *at <= now);
        due.map_or(Ok(()), |_| Err(conflict))
    }

    /// Handles a leader whose `epoch` is older than this server's history. Returns the reason to
    /// stop, once a quorum has reported that epoch for longer than a replaced leader can survive,
    /// which is `limit`.
    pub(crate) fn check_older_leader(
        &mut self,
        epoch: u32,
        has_quorum: bool,
        limit: Duration,
        now: Duration,
    ) -> Result<(), HistoryConflict> {
        self.older_quorum_since = has_quorum.then(|| self.older_quorum_since.unwrap_or(now));
        match self.older_quorum_since {
            Some(since) if now >= since + limit => Err(HistoryConflict::OlderEpoch(epoch)),
            _ => Ok(()),
        }
    }

    fn find_conflict(
        &self,
        own: &OwnHistory,
        server: ServerId,
        vote: &Notification,
    ) -> Option<HistoryConflict> {
        if let Some(report) = &vote.history {
            if let Some(conflict) = own.conflict_with(server, report) {
                return Some(conflict);
            }
            if report.status.is_incomplete {
                return Some(HistoryConflict::LostData(server));
            }
        }
        let conflict = HistoryConflict::MissingTxns(vote.leader);
        self.lacks_txns(own, vote).then_some(conflict)
    }

    /// Whether the candidate of a vote is known to lack committed transactions.
    fn lacks_txns(&self, own: &OwnHistory, vote: &Notification) -> bool {
        let has_no_id = |report: &HistoryReport| report.status.final_id().is_none();
        // A leader with a final id and Apache's leaders may already have acknowledged writes.
        if vote.state != ServerState::Looking && !vote.history.as_ref().is_some_and(has_no_id) {
            return false;
        }
        if self.awaits_data(own) {
            return (vote.zxid, vote.peer_epoch) == (Zxid::ZERO, 0);
        }
        // A candidate of an older epoch or of the same one is only behind, and loses anyway. A zxid
        // with counter 0 is no transaction.
        let committed = own.report.committed_zxid;
        vote.peer_epoch > own.current_epoch.into()
            && vote.zxid < committed
            && committed.counter() != 0
    }

    /// One of the conflicts, if they leave no quorum in any known membership.
    fn blocking_conflict(
        &self,
        own: &OwnHistory,
        membership: &MembershipState,
    ) -> Option<HistoryConflict> {
        let is_incomplete = own.report.status.is_incomplete;
        let own_conflict = is_incomplete.then_some(HistoryConflict::LostData(own.id));
        let conflict_of = |id| match self.conflicts.get(&id) {
            _ if id == own.id => own_conflict,
            conflict => conflict.copied().filter(needs_operator),
        };
        let first = self
            .conflicts
            .keys()
            .find_map(|&id| conflict_of(id))
            .or(own_conflict)?;
        let is_intact = |id| conflict_of(id).is_none();
        // Nobody copies from an empty server, because it may have lost its data too.
        let will_copy = |id| {
            let has_lost_data = matches!(conflict_of(id), Some(HistoryConflict::LostData(_)));
            has_lost_data && (is_incomplete || !own.is_empty)
        };
        let takes_part = |id| is_intact(id) || will_copy(id);
        let mut memberships = membership.election_quorums().all();
        let is_possible = memberships.any(|voters| voters.can_begin_epoch(takes_part, is_intact));
        (!is_possible).then_some(first)
    }
}

/// Whether the sender's cluster id has this stage.
fn reports_stage(vote: &Notification, stage: HistoryStage) -> bool {
    let report = vote.history.as_ref();
    report.is_some_and(|report| report.status.stage() == Some(stage))
}

/// Whether the conflict lasts as long as both servers run without a leader.
fn needs_operator(conflict: &HistoryConflict) -> bool {
    match conflict {
        // The operator is restoring one member after the other, and needs their admin ports.
        HistoryConflict::OtherHistory { theirs, ours, .. } => !ours.is_related_to(*theirs),
        // The sender can still vote for another candidate.
        HistoryConflict::MissingTxns(_) => false,
        HistoryConflict::Diverged { .. }
        | HistoryConflict::LostData(_)
        | HistoryConflict::OlderEpoch(_) => true,
    }
}
