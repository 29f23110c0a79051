//! Votes: how they are ordered, and when two of them support the same leader (`Vote.java`,
//! `totalOrderPredicate`).

use zk_proto::quorum::{NOTIFICATION_VERSION, Notification, ServerState};
use zk_proto::{ServerId, Zxid};

use crate::HistoryConflict;

/// A vote: the server that should lead, and the end of its log.
///
/// Votes are ordered by epoch, then zxid, then server id. This order ignores weights: a vote for a
/// server of weight zero never wins, see [`can_lead`](crate::quorum::Quorums::can_lead).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Vote {
    /// The server that should lead.
    pub leader: ServerId,
    /// The last zxid in that server's log.
    pub zxid: Zxid,
    /// That server's current epoch.
    pub epoch: i64,
}

impl Vote {
    /// The vote for nobody. Every other vote is higher.
    pub const NONE: Self = Self {
        leader: ServerId(i64::MIN),
        zxid: Zxid(i64::MIN),
        epoch: i64::MIN,
    };

    /// Whether this vote is *void*: its zxid is −1. Apache's server sends such a vote if it
    /// expects data on its disk and finds none (`db.autocreate=false`). That server may have lost
    /// committed transactions, so no server adopts or counts its vote. [`Vote::NONE`] is not void.
    pub(super) fn is_void(&self) -> bool {
        self.zxid == Zxid(-1)
    }

    /// Whether the candidate has no transaction, and has never synchronized with a leader.
    pub(super) fn is_empty(&self) -> bool {
        self.zxid == Zxid::ZERO && self.epoch == 0
    }

    pub(super) fn is_higher_than(&self, other: &Self) -> bool {
        let rank = |vote: &Self| (vote.epoch, vote.zxid, vote.leader);
        rank(self) > rank(other)
    }
}

/// A server's vote with its state and its round: a notification without its membership.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Ballot {
    pub(super) sender: ServerId,
    pub(super) state: ServerState,
    pub(super) vote: Vote,
    pub(super) round: i64,
    pub(super) version: i32,
    /// The result of the [guard](super::history_guard) for this vote.
    pub(super) conflict: Option<HistoryConflict>,
}

impl Ballot {
    pub(super) fn new(
        sender: ServerId,
        notification: &Notification,
        conflict: Option<HistoryConflict>,
    ) -> Self {
        Self {
            sender,
            state: notification.state,
            vote: Vote {
                leader: notification.leader,
                zxid: notification.zxid,
                epoch: notification.peer_epoch,
            },
            round: notification.round,
            version: notification.version,
            conflict,
        }
    }

    /// The ballot of one of our servers that is LOOKING.
    pub(super) const fn looking(sender: ServerId, vote: Vote, round: i64) -> Self {
        Self {
            sender,
            state: ServerState::Looking,
            vote,
            round,
            version: NOTIFICATION_VERSION,
            conflict: None,
        }
    }

    /// Whether the sender may have lost its data, and waits to copy it from a leader.
    pub(super) fn is_incomplete(&self) -> bool {
        matches!(self.conflict, Some(HistoryConflict::LostData(_)))
    }

    pub(super) fn is_looking(&self) -> bool {
        self.state == ServerState::Looking
    }

    /// Whether the sender is LEADING or FOLLOWING. An observer is settled too, but its vote does
    /// not count.
    pub(super) fn leads_or_follows(&self) -> bool {
        matches!(self.state, ServerState::Following | ServerState::Leading)
    }

    /// Whether both ballots have the same vote in the same round.
    pub(super) fn has_vote_of(&self, other: &Self) -> bool {
        (self.vote, self.round) == (other.vote, other.round)
    }

    /// Whether this ballot supports the leader that a settled peer names.
    pub(super) fn agrees_with(&self, settled: &Self) -> bool {
        self.agrees_in_round(settled) || self.agrees_in_any_round(settled)
    }

    /// Whether this ballot supports the leader that a settled peer names, in the same round
    /// (`recvset`).
    ///
    /// The vote of a LOOKING server must be equal in all parts. Votes of settled servers must name
    /// the same leader. They must also have the same epoch if the settled peer's notification has
    /// no version.
    pub(super) fn agrees_in_round(&self, settled: &Self) -> bool {
        if self.round != settled.round || self.state == ServerState::Observing {
            return false;
        }
        if self.is_looking() {
            return self.vote == settled.vote;
        }
        self.vote.leader == settled.vote.leader
            && (settled.version > 0 || self.vote.epoch == settled.vote.epoch)
    }

    /// Whether this ballot supports the leader that a settled peer names, in any round
    /// (`outofelection`). The leader and the epoch must be equal. Zxid and round do not matter:
    /// they depend on when a server joined the leader (ZOOKEEPER-1805). The epoch does not matter
    /// either if only one of the two notifications has a version (ZOOKEEPER-1732).
    fn agrees_in_any_round(&self, settled: &Self) -> bool {
        self.leads_or_follows()
            && self.vote.leader == settled.vote.leader
            && ((self.version > 0) != (settled.version > 0)
                || self.vote.epoch == settled.vote.epoch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn vote(leader: i64, zxid: i64, epoch: i64) -> Vote {
        Vote {
            leader: ServerId(leader),
            zxid: Zxid(zxid),
            epoch,
        }
    }

    fn ballot(state: ServerState, vote: Vote, round: i64, version: i32) -> Ballot {
        Ballot {
            sender: ServerId(2),
            state,
            vote,
            round,
            version,
            conflict: None,
        }
    }

    #[test]
    fn votes_are_ordered_by_epoch_then_zxid_then_id() {
        let ascending = [
            Vote::NONE,
            vote(9, 9, 1),
            vote(1, 8, 2),
            vote(1, 9, 2),
            vote(2, 9, 2),
        ];
        for (low, lower) in ascending.iter().enumerate() {
            for (high, higher) in ascending.iter().enumerate() {
                assert_eq!(
                    higher.is_higher_than(lower),
                    high > low,
                    "{higher:?} {lower:?}"
                );
            }
        }
    }

    #[test]
    fn a_candidate_is_supported_by_the_same_vote_of_the_same_round() {
        let candidate = vote(3, 5, 2);
        for (state, vote, round, supports) in [
            (ServerState::Looking, candidate, 7, true),
            (ServerState::Leading, candidate, 7, true),
            (ServerState::Looking, candidate, 6, false),
            (ServerState::Looking, vote(3, 5, 1), 7, false),
        ] {
            let other = ballot(state, vote, round, 2);
            let own = Ballot::looking(ServerId(1), candidate, 7);
            assert_eq!(other.has_vote_of(&own), supports, "{other:?}");
        }
    }

    #[test]
    fn votes_of_settled_peers_agree_whatever_their_zxid_and_round() {
        let leading = ballot(ServerState::Leading, vote(3, 5, 2), 7, 2);
        for (state, vote, round, version, agrees) in [
            (ServerState::Following, vote(3, 5, 2), 7, 2, true),
            (ServerState::Following, vote(3, 4, 2), 9, 2, true),
            (ServerState::Following, vote(3, 5, 1), 7, 2, false),
            (ServerState::Following, vote(2, 5, 2), 7, 2, false),
            (ServerState::Following, vote(3, 5, 1), 7, 0, true),
            (ServerState::Looking, vote(3, 5, 2), 7, 2, false),
            (ServerState::Observing, vote(3, 5, 2), 7, 2, false),
        ] {
            let other = ballot(state, vote, round, version);
            assert_eq!(other.agrees_in_any_round(&leading), agrees, "{other:?}");
        }
        let old = ballot(ServerState::Leading, vote(3, 5, 2), 7, 0);
        let older = ballot(ServerState::Following, vote(3, 5, 1), 7, 0);
        assert!(!older.agrees_in_any_round(&old));
    }

    #[test]
    fn a_looking_vote_of_the_same_round_must_match_in_all_fields() {
        let leading = ballot(ServerState::Leading, vote(3, 5, 2), 7, 2);
        for (state, vote, round, agrees) in [
            (ServerState::Looking, vote(3, 5, 2), 7, true),
            (ServerState::Looking, vote(3, 4, 2), 7, false),
            (ServerState::Looking, vote(3, 5, 2), 6, false),
            (ServerState::Following, vote(3, 4, 1), 7, true),
            (ServerState::Following, vote(3, 5, 2), 6, false),
            (ServerState::Following, vote(2, 5, 2), 7, false),
            (ServerState::Observing, vote(3, 5, 2), 7, false),
        ] {
            let other = ballot(state, vote, round, 2);
            assert_eq!(other.agrees_in_round(&leading), agrees, "{other:?}");
        }
        let unversioned = ballot(ServerState::Leading, vote(3, 5, 2), 7, 0);
        let follower = ballot(ServerState::Following, vote(3, 5, 1), 7, 2);
        assert!(!follower.agrees_in_round(&unversioned));
    }
}
