//! Ends an election, and checks its result until the new epoch has begun.
//!
//! # When a quorum decides without the wait
//!
//! Apache's server always waits, because a voter that has not sent its vote yet might have a higher
//! one. This server stops waiting as soon as every voter either has the same vote in this round or
//! is unreachable or excluded. Then a higher vote is not to be expected:
//!
//! - A voter with the same vote has no higher vote to send. It could still receive one from a
//!   server that this server cannot reach. Even then the chosen leader has the highest vote of a
//!   quorum.
//! - A peer is *unreachable* when a connection attempt fails: the host refuses it or does not
//!   answer in time. A broken link alone is not enough. A peer that was never linked may be
//!   starting at this moment, so it counts as unreachable only [`ElectionConfig::start_grace`]
//!   after the first failed attempt.
//! - If the chosen leader itself is unreachable, the server waits the full time, so that another
//!   candidate can send its vote.
//! - Two servers can decide on different leaders if one of them decides early. This can also happen
//!   after Apache's wait. [`ElectionEffect::SupportLost`] reports it at once, before a timeout
//!   does.
//!
//! An empty candidate waits longer for missing voters, because they may have the only data. It
//! cannot win while a voter may run standalone with data. A leader that has begun its epoch is not
//! empty, so this rule never keeps a server from joining it.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

use zk_proto::ServerId;
use zk_proto::quorum::ServerState;

use super::tally::{BallotBox, Tally, can_elect};
use super::vote::{Ballot, Vote};
use super::{Election, ElectionEffect, ElectionPhase, ElectionResult, LookingState, SettledState};
use crate::membership::MembershipState;

/// An elected leader that still reports LOOKING after this time is not receiving our messages.
const LEADER_LOOKING_TIMEOUT: Duration = Duration::from_secs(1);

impl Election {
    pub(super) fn tally(&self, membership: &MembershipState, looking: &LookingState) -> Tally {
        if self.abstains_until.is_some() {
            return Tally::Pending;
        }
        let ballot_box = BallotBox {
            rules: self.eligibility_rules(membership),
            own: self.own_ballot(looking.proposal),
            initial_vote: looking.initial_vote,
            peers: &self.peers,
        };
        let tally = ballot_box.tally();
        let winner = match &tally {
            Tally::Join { vote, .. } => vote,
            Tally::Elect { .. } | Tally::Pending => &looking.proposal,
        };
        if winner.is_empty() && self.has_awaited_voter(membership) {
            return Tally::Pending;
        }
        tally
    }

    /// Counts the votes, and ends the election if it need not wait any longer.
    pub(super) fn try_decide(&mut self, membership: &MembershipState, now: Duration) {
        let ElectionPhase::Looking(looking) = &self.phase else {
            return;
        };
        let quorum_since = match self.tally(membership, looking) {
            Tally::Pending => None,
            Tally::Elect { supporters } => {
                let since = looking.quorum_since.unwrap_or(now);
                if self.decision_deadline(membership, looking, since) <= now {
                    return self.decide_leader(membership, now, looking.proposal, supporters);
                }
                Some(since)
            }
            Tally::Join {
                vote,
                round,
                supporters,
            } => {
                self.round = round;
                return self.decide_leader(membership, now, vote, supporters);
            }
        };
        if let ElectionPhase::Looking(looking) = &mut self.phase {
            looking.quorum_since = quorum_since;
        }
    }

    /// When the election ends, if a quorum has had the same vote since `since`.
    ///
    /// The election ends as soon as all voters without this vote are unreachable or excluded, and
    /// at the latest after `finalize_wait`. If the chosen leader is unreachable, this server waits
    /// the full time.
    pub(super) fn decision_deadline(
        &self,
        membership: &MembershipState,
        looking: &LookingState,
        since: Duration,
    ) -> Duration {
        let absent_from = |id| self.peers.get(id).and_then(|peer| peer.unreachable_from());
        let proposal = &looking.proposal;
        if proposal.is_empty()
            && let Some(wait) = self.wait_for_voters_with_data(membership)
        {
            return since + wait;
        }
        let waited = since + self.config.finalize_wait;
        if absent_from(proposal.leader).is_some() {
            return waited;
        }
        let own = self.own_ballot(*proposal);
        let has_voted = |id| {
            self.peers
                .last_ballot(id)
                .is_some_and(|peer| peer.has_vote_of(&own))
        };
        let voters = membership.election_quorums().voters().iter().copied();
        let missing =
            voters.filter(|&id| id != own.sender && !has_voted(id) && !self.is_excluded(id));
        let all_absent = missing
            .map(absent_from)
            .try_fold(since, |latest, from| from.map(|from| from.max(latest)));
        all_absent.map_or(waited, |at| at.min(waited))
    }

    /// How long an empty candidate waits for the voters that have not voted, if there are any.
    fn wait_for_voters_with_data(&self, membership: &MembershipState) -> Option<Duration> {
        let voters = membership.election_quorums().voters().iter().copied();
        let missing =
            voters.filter(|&id| id != self.config.me && self.peers.last_ballot(id).is_none());
        let waits = missing.map(|id| match self.peers.get(id) {
            Some(peer) if peer.was_never_reachable() => self.config.empty_candidate_wait,
            _ => self.config.start_grace,
        });
        waits.max()
    }

    /// Ends the election and sends the decision to all peers that are still LOOKING.
    fn decide_leader(
        &mut self,
        membership: &MembershipState,
        now: Duration,
        vote: Vote,
        supporters: BTreeSet<ServerId>,
    ) {
        let state = self.state_under_leader(membership, vote.leader);
        assert!(
            state != ServerState::Leading || membership.election_quorums().can_lead(vote.leader),
            "a server of weight zero must not lead: {vote:?}"
        );
        let round = self.round;
        self.phase = ElectionPhase::Settled(SettledState {
            state,
            vote,
            round,
            decided_at: now,
            supporters: supporters.clone(),
            is_synced: false,
            has_lost_support: false,
        });
        self.effects.push(ElectionEffect::Decided(ElectionResult {
            state,
            vote,
            round,
            supporters,
        }));
        let is_looking = |received: &Ballot| received.is_looking();
        let looking = self.peers.iter();
        let looking = looking.filter(|(_, peer)| peer.last_ballot.as_ref().is_some_and(is_looking));
        let looking: Vec<ServerId> = looking.map(|(id, _)| id).collect();
        for id in looking {
            self.send_vote(membership, id);
        }
    }

    /// Checks whether the election's result still holds before the new epoch has begun. A leader
    /// needs the votes of a quorum. A follower needs a leader that does not look for another one.
    pub(super) fn check_support(
        &mut self,
        membership: &MembershipState,
        now: Duration,
        received: &Ballot,
    ) {
        let ElectionPhase::Settled(settled) = &mut self.phase else {
            return;
        };
        if settled.is_synced || settled.has_lost_support {
            return;
        }
        let from = received.sender;
        let names_leader =
            received.conflict.is_none() && received.vote.leader == settled.vote.leader;
        let has_lost_support = if settled.state == ServerState::Leading {
            if names_leader {
                settled.supporters.insert(from);
            } else {
                settled.supporters.remove(&from);
            }
            let mut memberships = membership.election_quorums().active_and_proposed();
            !memberships
                .all(|voters| can_elect(voters, &self.peers, &settled.vote, &settled.supporters))
        } else {
            // The leader may still be LOOKING for a moment, because it has not counted the quorum
            // of this round yet.
            let may_not_know = received.round == settled.round
                && now < settled.decided_at + LEADER_LOOKING_TIMEOUT;
            let leads_still =
                names_leader && (received.state == ServerState::Leading || may_not_know);
            from == settled.vote.leader && !leads_still
        };
        if has_lost_support {
            settled.has_lost_support = true;
            self.effects.push(ElectionEffect::SupportLost);
        }
    }
}
