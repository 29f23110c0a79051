//! Counts the votes of an election. The count is a pure function: it knows no clock, and sends
//! nothing. Only votes that are [eligible](super::eligibility) count.
//!
//! The first row that applies gives the result:
//!
//! | Row | Ballots | Supporters needed in | Result |
//! |---|---|---|---|
//! | 1 | Another server reports LEADING | any known membership | `Join` |
//! | 2 | A voter follows this server with its present log | every membership | `Join` |
//! | 3 | Voters have this server's vote | every membership | `Elect` |
//! | 4 | All others | | `Pending` |
//!
//! Row 1 needs the leader's own report, because its followers still name a leader that has just
//! crashed. One membership is enough there: this server's memberships may be outdated, and the
//! leader may need this server for the quorum of another one. The leader checks its own quorums.
//!
//! "Every membership" means the active and the proposed one. In rows 2 and 3, only ballots of the
//! present round count, because others may be from before a restart of this server.

use alloc::collections::BTreeSet;

use zk_proto::ServerId;
use zk_proto::quorum::ServerState;

use super::eligibility::EligibilityRules;
use super::peers::ElectionPeers;
use super::vote::{Ballot, Vote};
use crate::quorum::Membership;

/// The result of a count.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Tally {
    /// No candidate has enough votes.
    Pending,
    /// A quorum has this server's vote. A higher vote may still arrive.
    Elect { supporters: BTreeSet<ServerId> },
    /// Other servers have decided, and this server takes over their vote and round.
    Join {
        vote: Vote,
        round: i64,
        supporters: BTreeSet<ServerId>,
    },
}

/// The input of a count.
#[derive(Debug, Clone, Copy)]
pub(super) struct BallotBox<'a> {
    pub(super) rules: EligibilityRules<'a>,
    /// The ballot that this server sends now.
    pub(super) own: Ballot,
    /// This server's vote for itself, or [`Vote::NONE`].
    pub(super) initial_vote: Vote,
    pub(super) peers: &'a ElectionPeers,
}

impl BallotBox<'_> {
    /// Counts the votes by the table of the [module](self).
    pub(super) fn tally(&self) -> Tally {
        let (me, quorums) = (self.rules.me, self.rules.quorums);
        let is_leading = |ballot: &Ballot| {
            ballot.state == ServerState::Leading && ballot.vote.leader == ballot.sender
        };
        for leader in self.eligible_ballots().filter(|ballot| is_leading(ballot)) {
            let mut supporters = self.senders_of(|ballot| ballot.agrees_with(leader));
            supporters.extend(quorums.is_voter(me).then_some(me));
            let can_elect = |voters| can_elect(voters, self.peers, &leader.vote, &supporters);
            if quorums.all().any(can_elect) {
                return join(leader, supporters);
            }
        }
        let mut ballots = self.eligible_ballots();
        if let Some(follower) = ballots.find(|ballot| self.follows_own_log(ballot)) {
            let mut supporters = self.senders_of(|ballot| ballot.agrees_in_round(follower));
            // This server may have adopted a higher vote since then.
            supporters.extend((self.own.vote.leader == me).then_some(me));
            if self.can_elect_in_every_membership(&follower.vote, &supporters) {
                supporters.insert(me);
                return join(follower, supporters);
            }
        }
        if self.rules.check(&self.own).is_ok() {
            let mut supporters = self.senders_of(|ballot| ballot.has_vote_of(&self.own));
            supporters.extend(quorums.is_voter(me).then_some(me));
            if self.can_elect_in_every_membership(&self.own.vote, &supporters) {
                return Tally::Elect { supporters };
            }
        }
        Tally::Pending
    }

    /// The ballots of the other voters whose votes count.
    fn eligible_ballots(&self) -> impl Iterator<Item = &Ballot> {
        let voters = self.rules.quorums.voters().iter();
        let ballots = voters.filter_map(|&id| self.peers.last_ballot(id));
        ballots.filter(|ballot| self.rules.check(ballot).is_ok())
    }

    fn senders_of(&self, is_supporter: impl Fn(&Ballot) -> bool) -> BTreeSet<ServerId> {
        let ballots = self
            .eligible_ballots()
            .filter(|ballot| is_supporter(ballot));
        ballots.map(|ballot| ballot.sender).collect()
    }

    /// Whether the sender has elected this server in this round, with the log that it has now.
    fn follows_own_log(&self, ballot: &Ballot) -> bool {
        let (theirs, own) = (&ballot.vote, &self.initial_vote);
        ballot.leads_or_follows()
            && ballot.round == self.own.round
            && (theirs.leader, theirs.zxid) == (own.leader, own.zxid)
            && (ballot.version == 0 || theirs.epoch == own.epoch)
    }

    fn can_elect_in_every_membership(&self, vote: &Vote, supporters: &BTreeSet<ServerId>) -> bool {
        let mut memberships = self.rules.quorums.active_and_proposed();
        memberships.all(|voters| can_elect(voters, self.peers, vote, supporters))
    }
}

/// Whether the supporters of `vote` can elect its candidate in one membership. Incomplete voters do
/// not vote, but they can complete a quorum, because they will copy the candidate's data. An empty
/// candidate may have lost its data too.
pub(super) fn can_elect(
    voters: &Membership,
    peers: &ElectionPeers,
    vote: &Vote,
    supporters: &BTreeSet<ServerId>,
) -> bool {
    let is_supporter = |id| supporters.contains(&id);
    let is_incomplete = |id| peers.last_ballot(id).is_some_and(Ballot::is_incomplete);
    let will_copy = |id| is_incomplete(id) && !vote.is_empty();
    voters.can_begin_epoch(|id| is_supporter(id) || will_copy(id), is_supporter)
}

fn join(decided: &Ballot, supporters: BTreeSet<ServerId>) -> Tally {
    Tally::Join {
        vote: decided.vote,
        round: decided.round,
        supporters,
    }
}
