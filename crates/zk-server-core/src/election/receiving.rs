//! Records the votes of peers, and adopts higher ones.

use alloc::vec::Vec;
use core::time::Duration;

use zk_proto::quorum::{Notification, ServerState};
use zk_proto::{ServerId, Zxid};

use super::tally::Tally;
use super::vote::{Ballot, Vote};
use super::{Election, ElectionEffect, ElectionPhase};
use crate::HistoryConflict;
use crate::membership::{MembershipChange, MembershipEvent, MembershipState};

impl Election {
    /// Handles a notification from a peer. `conflict` is the result of the
    /// [history guard](super::history_guard).
    pub fn on_notification(
        &mut self,
        membership: &mut MembershipState,
        now: Duration,
        from: ServerId,
        notification: &Notification,
        conflict: Option<HistoryConflict>,
    ) {
        if from == self.config.me {
            return;
        }
        if notification.zxid == Zxid::ZERO {
            self.awaited_voters.remove(&from);
        }
        let received = Ballot::new(from, notification, conflict);
        let is_other_ensemble = conflict.is_some_and(HistoryConflict::is_other_ensemble);
        let config = notification.config.as_deref();
        match self.on_membership(membership, config.filter(|_| !is_other_ensemble)) {
            MembershipChange::Announced => self.broadcast_vote(membership, now),
            // The votes so far were counted against outdated quorums.
            MembershipChange::Active {
                has_other_members: true,
            } => {
                self.record_ballot(membership, now, received);
                return self.begin(membership, now, self.candidate);
            }
            _ => {}
        }
        let Some(is_fresh) = self.record_ballot(membership, now, received) else {
            return;
        };
        if !membership.election_quorums().is_voter(from) {
            // A removed voter gets no broadcasts, so it may lead with an outdated vote of this
            // server. Two servers in the same settled state would answer each other forever.
            let may_count_old_vote =
                received.state == ServerState::Leading && self.state() != ServerState::Leading;
            if received.is_looking() || may_count_old_vote {
                self.answer_vote(membership, now, from, is_fresh);
            }
            return;
        }
        match &mut self.phase {
            ElectionPhase::Idle => {}
            ElectionPhase::Settled(_) => {
                if received.is_looking() {
                    self.answer_vote(membership, now, from, is_fresh);
                }
                self.check_support(membership, now, &received);
            }
            ElectionPhase::Looking(looking) => {
                if is_fresh {
                    looking.resend_soon(now, self.config.resend_min);
                }
                if received.is_looking() {
                    self.on_looking_vote(membership, now, &received, is_fresh);
                }
                self.try_decide(membership, now);
            }
        }
    }

    /// Forgets the notifications that arrived before this election, except those that LOOKING peers
    /// may not repeat soon. Returns the kept notifications of voters. A notification is kept in two
    /// cases:
    ///
    /// - It arrived a moment ago.
    /// - It belongs to this round or a later one, and the peer is still linked. Apache's server
    ///   does not answer a lower vote of its own round.
    pub(super) fn forget_old_votes(
        &mut self,
        membership: &MembershipState,
        now: Duration,
    ) -> Vec<Ballot> {
        let quorums = membership.election_quorums();
        let oldest = now.saturating_sub(self.config.resend_min);
        let round = self.round;
        let mut kept = Vec::new();
        for (id, peer) in self.peers.iter_mut() {
            peer.answered_at = None;
            let is_ahead = |received: &Ballot| peer.is_linked && received.round >= round;
            let is_recent = peer.received_at >= oldest;
            peer.last_ballot = peer
                .last_ballot
                .filter(|received| received.is_looking() && (is_recent || is_ahead(received)));
            if quorums.is_voter(id) {
                kept.extend(peer.last_ballot);
            }
        }
        self.peers.remove_silent_non_voters(quorums.voters());
        kept
    }

    /// Handles the sender's active membership while this server is LOOKING. This server may have
    /// been away during a reconfig. A settled server receives memberships from its leader.
    fn on_membership(
        &mut self,
        membership: &mut MembershipState,
        config: Option<&str>,
    ) -> MembershipChange {
        let (ElectionPhase::Looking(_), Some(text)) = (&self.phase, config) else {
            return MembershipChange::None;
        };
        let change = membership.on(MembershipEvent::SeenInVote(text));
        if change != MembershipChange::None {
            self.effects.push(ElectionEffect::MembershipChanged(change));
        }
        change
    }

    /// Stores a peer's newest ballot. Returns whether it differs from the one before. Returns
    /// `None` without storing it if there are too many non-voters.
    fn record_ballot(
        &mut self,
        membership: &MembershipState,
        now: Duration,
        received: Ballot,
    ) -> Option<bool> {
        let (quorums, from) = (membership.election_quorums(), received.sender);
        let peer = if quorums.is_voter(from) {
            self.peers.voter_mut(from)
        } else {
            self.peers.non_voter_mut(from, quorums.voters())?
        };
        let is_fresh = peer.last_ballot != Some(received);
        peer.last_ballot = Some(received);
        peer.received_at = now;
        if is_fresh {
            peer.answered_at = None;
        }
        if !received.is_looking() {
            peer.knows_proposal = false;
        }
        Some(is_fresh)
    }

    /// Handles the vote of another voter that is LOOKING. Adopts a higher vote or a later round,
    /// and answers a vote of an earlier round. Answers another vote only if the peer may have
    /// missed this server's vote, because the peer was still settled or its link broke.
    fn on_looking_vote(
        &mut self,
        membership: &MembershipState,
        now: Duration,
        received: &Ballot,
        is_fresh: bool,
    ) {
        let from = received.sender;
        if self.adopt_if_higher(membership, now, received) {
            self.broadcast_vote(membership, now);
            return;
        }
        if received.round < self.round {
            self.answer_vote(membership, now, from, is_fresh);
            return;
        }
        let has_other_vote = self.vote() != Some(received.vote);
        let knows = self.peers.get(from).is_some_and(|peer| peer.knows_proposal);
        if has_other_vote && !knows {
            self.send_vote(membership, from);
        }
    }

    /// Adopts a vote if it is higher than the proposal. If the vote belongs to a later round, this
    /// server enters that round, where its proposal starts again from its first vote. Returns
    /// whether the proposal or the round changed, so that the caller must send it.
    pub(super) fn adopt_if_higher(
        &mut self,
        membership: &MembershipState,
        now: Duration,
        received: &Ballot,
    ) -> bool {
        let ElectionPhase::Looking(looking) = &self.phase else {
            return false;
        };
        if self.abstains_until.is_some() {
            return false;
        }
        let rules = self.eligibility_rules(membership);
        let is_ignored = rules
            .check(received)
            .is_err_and(|reason| !reason.has_valid_round());
        // Other servers do not adopt the round of a server that votes for nobody. So while this
        // server votes for nobody, it adopts their round, even an earlier one.
        let is_behind = received.round < self.round && looking.proposal != Vote::NONE;
        // A server that may have lost its data must not help to elect a leader.
        if is_ignored || is_behind || looking.initial_vote.is_void() {
            return false;
        }
        let is_other_round = received.round != self.round;
        let before = if is_other_round {
            looking.initial_vote
        } else {
            looking.proposal
        };
        let is_above = rules.supersedes(received, &self.own_ballot(before));
        if received.round <= self.round && !is_above {
            return false;
        }
        // Once a quorum agrees, only a higher vote ends the agreement. A later round alone does
        // not. Apache's server does the same.
        if matches!(self.tally(membership, looking), Tally::Elect { .. })
            && !rules.supersedes(received, &self.own_ballot(looking.proposal))
        {
            return false;
        }
        self.round = received.round;
        if let ElectionPhase::Looking(looking) = &mut self.phase {
            looking.proposal = if is_above { received.vote } else { before };
            looking.quorum_since = None;
            if is_other_round {
                looking.round_ends_at = now + looking.round_timeout;
            }
        }
        true
    }
}
