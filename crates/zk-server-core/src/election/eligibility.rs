//! Decides whether a vote counts. No other part of the election rejects a vote.
//!
//! The decision needs only the vote, the memberships and the excluded servers. The
//! [guard](super::history_guard) has compared the sender's history with this server's before.

use alloc::collections::BTreeMap;
use core::time::Duration;

use zk_proto::ServerId;
use zk_proto::quorum::ServerState;

use super::vote::{Ballot, Vote};
use crate::HistoryConflict;
use crate::quorum::Quorums;

/// The reason why a vote does not count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Disqualification {
    /// The sender has another history or has lost its data, or its candidate lacks commits.
    History(HistoryConflict),
    /// The sender has marked its own vote as void, because it may have lost its data.
    Void,
    /// The sender votes for nobody.
    NoCandidate,
    /// The sender is a voter in the active membership, but reports OBSERVING. Its leader does not
    /// count its acknowledgements, so the sender is no part of that leader's quorum.
    ///
    /// This does not apply to an observer that a pending reconfig makes a voter. Its vote counts,
    /// because the new voters may need it for their quorum.
    Observing,
    /// This server could not follow the candidate, or is the candidate and distrusts its own data.
    Excluded,
    /// The candidate has no weight, or is no voter.
    CannotLead,
}

impl Disqualification {
    /// Whether this server still enters the later round of such a vote. It does if only the
    /// candidate is wrong. Otherwise the sender would ignore all votes of this server as old ones.
    pub(super) const fn has_valid_round(self) -> bool {
        matches!(self, Self::Excluded | Self::CannotLead)
    }
}

/// The facts by which a server judges votes.
#[derive(Debug, Clone, Copy)]
pub(super) struct EligibilityRules<'a> {
    pub(super) me: ServerId,
    pub(super) quorums: &'a Quorums,
    /// The servers that this server does not vote for, and when each exclusion ends.
    pub(super) excluded: &'a BTreeMap<ServerId, Duration>,
}

impl EligibilityRules<'_> {
    /// Whether the vote in a ballot counts.
    pub(super) fn check(&self, ballot: &Ballot) -> Result<(), Disqualification> {
        if let Some(conflict) = ballot.conflict {
            return Err(Disqualification::History(conflict));
        }
        if ballot.vote.is_void() {
            return Err(Disqualification::Void);
        }
        if ballot.vote == Vote::NONE {
            return Err(Disqualification::NoCandidate);
        }
        if ballot.state == ServerState::Observing && self.quorums.active().is_voter(ballot.sender) {
            return Err(Disqualification::Observing);
        }
        let candidate = ballot.vote.leader;
        if self.excluded.contains_key(&candidate) {
            return Err(Disqualification::Excluded);
        }
        // Apache's leader stays in its role when a reconfig takes its weight.
        let is_elected_voter = !ballot.is_looking() && self.quorums.is_voter(candidate);
        if !is_elected_voter && !self.can_lead(candidate) {
            return Err(Disqualification::CannotLead);
        }
        Ok(())
    }

    /// Whether `ballot` wins against `other` (`totalOrderPredicate`).
    pub(super) fn supersedes(&self, ballot: &Ballot, other: &Ballot) -> bool {
        self.check(ballot).is_ok()
            && (self.check(other).is_err() || ballot.vote.is_higher_than(&other.vote))
    }

    /// For another server, weight in the announced membership is enough, because this server's own
    /// membership may be outdated. Anyone can announce one, so it never makes this server a leader.
    fn can_lead(&self, candidate: ServerId) -> bool {
        let announced = self.quorums.announced().filter(|_| candidate != self.me);
        self.quorums.can_lead(candidate)
            || announced.is_some_and(|voters| voters.can_lead(candidate))
    }
}
