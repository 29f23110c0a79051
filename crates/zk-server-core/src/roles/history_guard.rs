//! Keeps the votes of unsuitable servers out of an election, and detects that no quorum is left
//! (ADR 14).
//!
//! The guard reads each vote before the election does. It replaces the vote by one for nobody in
//! these cases:
//!
//! - The sender has another history id.
//! - The sender is *incomplete*: it may have lost transactions that it acknowledged.
//! - The candidate lacks transactions that this server knows as committed.
//!
//! If the remaining voters are no quorum, no leader can have this server's history. The server then
//! stops, because only an operator can decide which data to keep.

use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

use zk_proto::quorum::{HistoryId, HistoryStage, HistoryStatus, Notification, ServerState};
use zk_proto::{ServerId, Zxid};

use super::context::RoleContext;
use super::member_state::MemberState;
use crate::election::Vote;
use crate::{QuorumEffect, QuorumWarning};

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
        theirs: HistoryId,
        /// The id of this server's history.
        ours: HistoryId,
    },
    /// This server may have lost transactions that it acknowledged.
    #[error("the data of server {0} is lost or damaged")]
    LostData(ServerId),
    /// This candidate would win the election, although it lacks committed transactions.
    #[error("server {0} lacks committed transactions")]
    MissingTxns(ServerId),
    /// Epochs only grow while a quorum keeps its data, so most servers have gone back to old data.
    #[error("the other servers serve clients in epoch {0}, which is older than this server's data")]
    OlderEpoch(u32),
}

#[derive(Debug, Default)]
pub(super) struct HistoryGuard {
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
    pub(super) fn new(awaited_server: Option<ServerId>) -> Self {
        Self {
            awaited_server,
            ..Self::default()
        }
    }

    /// Whether this server is empty, and another one has the only copy of a history.
    pub(super) fn awaits_data(&self, member: &MemberState) -> bool {
        self.awaited_server.is_some() && member.is_empty()
    }

    /// Returns the vote as the election must see it.
    pub(super) fn filter_vote(
        &mut self,
        ctx: &mut RoleContext<'_>,
        from: ServerId,
        vote: Notification,
    ) -> Notification {
        let is_voter = ctx.member.membership.election_quorums().is_voter(from);
        if is_voter && reports_stage(&vote, HistoryStage::Unreplicated) {
            // A learner has the id before it has the data.
            let is_looking = vote.state == ServerState::Looking;
            self.awaited_server = Some(if is_looking { from } else { vote.leader });
        } else if vote.zxid == Zxid::ZERO {
            // The awaited server has returned without its data.
            self.awaited_server.take_if(|awaited| *awaited == from);
        }
        self.disconnected.remove(&from);
        let Some(conflict) = self.find_conflict(ctx.member, from, &vote) else {
            self.conflicts.remove(&from);
            return vote;
        };
        if is_voter && self.conflicts.insert(from, conflict) != Some(conflict) {
            ctx.push_effect(QuorumEffect::Warn(QuorumWarning::VoteIgnored(conflict)));
        }
        let has_other_history = matches!(conflict, HistoryConflict::OtherHistory { .. });
        Notification {
            // A LOOKING sender still gets an answer, which shows it the conflict or the leader.
            state: match vote.state {
                ServerState::Looking => ServerState::Looking,
                _ => ServerState::Observing,
            },
            leader: Vote::NONE.leader,
            zxid: Vote::NONE.zxid,
            peer_epoch: Vote::NONE.epoch,
            config: vote.config.filter(|_| !has_other_history),
            ..vote
        }
    }

    pub(super) fn on_disconnected(&mut self, peer: ServerId) {
        if self.conflicts.contains_key(&peer) {
            self.disconnected.insert(peer);
        }
    }

    /// Forgets the conflicts. Servers with a leader do not repeat their votes, so the conflicts
    /// would be outdated in the next election.
    pub(super) fn on_leader_known(&mut self, is_serving: bool) {
        self.conflicts.clear();
        self.stop_at = None;
        self.older_quorum_since.take_if(|_| is_serving);
    }

    pub(super) const fn next_deadline(&self) -> Option<Duration> {
        self.stop_at
    }

    /// Returns the reason to stop, once no quorum has been possible for [`CONFLICT_TIMEOUT`].
    pub(super) fn check_quorum(
        &mut self,
        member: &MemberState,
        now: Duration,
    ) -> Result<(), HistoryConflict> {
        if self.stop_at.is_none() {
            for peer in core::mem::take(&mut self.disconnected) {
                self.conflicts.remove(&peer);
            }
        }
        let Some(conflict) = self.blocking_conflict(member) else {
            self.stop_at = None;
            return Ok(());
        };
        self.stop_at.get_or_insert(now + CONFLICT_TIMEOUT);
        let due = self.stop_at.take_if(|at| *at <= now);
        due.map_or(Ok(()), |_| Err(conflict))
    }

    /// Handles a leader whose `epoch` is older than this server's history. Returns the reason to
    /// stop, once a quorum has reported that epoch for longer than a replaced leader can survive.
    pub(super) fn check_older_leader(
        &mut self,
        member: &MemberState,
        epoch: u32,
        has_quorum: bool,
        now: Duration,
    ) -> Result<(), HistoryConflict> {
        self.older_quorum_since = has_quorum.then(|| self.older_quorum_since.unwrap_or(now));
        let limit = member.settings.sync_timeout() + member.settings.tick;
        match self.older_quorum_since {
            Some(since) if now >= since + limit => Err(HistoryConflict::OlderEpoch(epoch)),
            _ => Ok(()),
        }
    }

    fn find_conflict(
        &self,
        member: &MemberState,
        server: ServerId,
        vote: &Notification,
    ) -> Option<HistoryConflict> {
        let history = vote.history.unwrap_or_default();
        if let Some(conflict) = member.conflict_with(server, history) {
            Some(conflict)
        } else if history.is_incomplete {
            Some(HistoryConflict::LostData(server))
        } else {
            let conflict = HistoryConflict::MissingTxns(vote.leader);
            self.lacks_txns(member, vote).then_some(conflict)
        }
    }

    /// Whether the candidate of a vote is known to lack committed transactions.
    fn lacks_txns(&self, member: &MemberState, vote: &Notification) -> bool {
        let has_no_id = |history: HistoryStatus| history.final_id().is_none();
        // A leader with a final id and Apache's leaders may already have acknowledged writes.
        if vote.state != ServerState::Looking && !vote.history.is_some_and(has_no_id) {
            return false;
        }
        if self.awaits_data(member) {
            return (vote.zxid, vote.peer_epoch) == (Zxid::ZERO, 0);
        }
        // A candidate of an older epoch or of the same one is only behind, and loses anyway. A zxid
        // with counter 0 is no transaction.
        let committed = member.committed_zxid;
        vote.peer_epoch > member.current_epoch.into()
            && vote.zxid < committed
            && committed.counter() != 0
    }

    /// One of the conflicts, if they leave no quorum in any known membership.
    fn blocking_conflict(&self, member: &MemberState) -> Option<HistoryConflict> {
        let own = member
            .history
            .is_incomplete
            .then_some(HistoryConflict::LostData(member.id));
        let conflict_of = |id| match self.conflicts.get(&id) {
            _ if id == member.id => own,
            conflict => conflict.copied().filter(needs_operator),
        };
        let first = self
            .conflicts
            .keys()
            .find_map(|&id| conflict_of(id))
            .or(own)?;
        let may_count = |id| conflict_of(id).is_none();
        let quorums = member.membership.election_quorums();
        let is_possible =
            quorums.is_either_quorum_by(may_count) || quorums.is_announced_quorum_by(may_count);
        (!is_possible).then_some(first)
    }
}

/// Whether the sender's history id has this stage.
pub(super) fn reports_stage(vote: &Notification, stage: HistoryStage) -> bool {
    let tag = vote.history.and_then(|history| history.tag);
    tag.is_some_and(|tag| tag.stage == stage)
}

/// Whether the conflict lasts as long as both servers run without a leader.
fn needs_operator(conflict: &HistoryConflict) -> bool {
    match conflict {
        // The operator is restoring one member after the other, and needs their admin ports.
        HistoryConflict::OtherHistory { theirs, ours, .. } => !ours.is_related_to(*theirs),
        // The sender can still vote for another candidate.
        HistoryConflict::MissingTxns(_) => false,
        HistoryConflict::LostData(_) | HistoryConflict::OlderEpoch(_) => true,
    }
}
