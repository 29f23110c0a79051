//! Sends the vote of this server.
//!
//! Apache's server may repeat its own vote only after a minute. So this server never waits for a
//! repetition. To its peers, it looks like Apache's server with fortunate timing.
//!
//! | Event | The vote goes to |
//! |---|---|
//! | The vote or the round changes, or a wait ends. Each wait is twice as long | all voters |
//! | A link is connected | that voter |
//! | A LOOKING peer may not know the vote | that peer, at a limited rate |
//! | A peer that is no voter reports LEADING | that peer, at a limited rate |
//! | The election ends | all peers that are LOOKING |
//!
//! For the same reason, a vote that arrived shortly before an election counts in it.

use alloc::string::ToString as _;
use alloc::vec::Vec;
use core::time::Duration;

use zk_proto::ServerId;
use zk_proto::quorum::{NOTIFICATION_VERSION, Notification, ServerState};

use super::{Election, ElectionEffect, ElectionPhase, LookingState, Vote};
use crate::membership::MembershipState;

impl Election {
    /// Sends a changed proposal to all voters, and makes the wait for its repetition short.
    pub(super) fn broadcast_vote(&mut self, membership: &MembershipState, now: Duration) {
        if let ElectionPhase::Looking(looking) = &mut self.phase {
            looking.resend_wait = self.config.resend_min;
            looking.resend_at = now + self.config.resend_min;
        }
        self.send_to_voters(membership);
    }

    pub(super) fn send_to_voters(&mut self, membership: &MembershipState) {
        let voters: Vec<ServerId> = membership
            .election_quorums()
            .voters()
            .iter()
            .copied()
            .collect();
        for id in voters {
            if id != self.config.me {
                // Creates the entry in which `send_vote` records that the peer knows the vote.
                self.peers.voter_mut(id);
                self.send_vote(membership, id);
            }
        }
    }

    /// Sends the current vote to a peer, unless this server answered the same notification a moment
    /// ago.
    pub(super) fn answer_vote(
        &mut self,
        membership: &MembershipState,
        now: Duration,
        to: ServerId,
        is_fresh: bool,
    ) {
        if matches!(self.phase, ElectionPhase::Idle) {
            return;
        }
        let Some(peer) = self.peers.get_mut(to) else {
            return;
        };
        let resend_min = self.config.resend_min;
        let is_repeated = peer.answered_at.is_some_and(|at| now < at + resend_min);
        if is_fresh || !is_repeated {
            peer.answered_at = Some(now);
            self.send_vote(membership, to);
        }
    }

    /// Sends this server's state, vote and round to a peer.
    pub(super) fn send_vote(&mut self, membership: &MembershipState, to: ServerId) {
        let (state, vote, round) = match &self.phase {
            ElectionPhase::Idle => (ServerState::Looking, Vote::NONE, self.round),
            ElectionPhase::Looking(looking) => (ServerState::Looking, looking.proposal, self.round),
            ElectionPhase::Settled(settled) => (settled.state, settled.vote, settled.round),
        };
        if let Some(peer) = self.peers.get_mut(to) {
            peer.knows_proposal = true;
        }
        let notification = Notification {
            state,
            leader: vote.leader,
            zxid: vote.zxid,
            round,
            peer_epoch: vote.epoch,
            version: NOTIFICATION_VERSION,
            config: Some(membership.active().to_string()),
            history: None,
        };
        self.effects.push(ElectionEffect::Send { to, notification });
    }
}

impl LookingState {
    /// Shortens the wait before the vote is repeated. A peer connected or sent something different,
    /// so the peers may need the vote.
    pub(super) fn resend_soon(&mut self, now: Duration, wait: Duration) {
        self.resend_wait = wait;
        self.resend_at = self.resend_at.min(now + wait);
    }
}
