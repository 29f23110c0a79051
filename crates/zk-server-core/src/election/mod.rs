//! Leader election: how the servers of an ensemble agree on a leader (`FastLeaderElection`, 3.9.5).
//!
//! Each server runs one [`Election`]. The servers exchange *notifications*. A notification contains
//! the sender's state, its vote and its round:
//!
//! - The *state* is LOOKING while the server has no leader. Afterwards it is LEADING, FOLLOWING or
//!   OBSERVING, and the server is called *settled*.
//! - A *vote* names a server, its current epoch and the last zxid in its log. Votes are ordered by
//!   epoch, then zxid, then server id. So the server with the most recent log wins.
//! - The *round* numbers the elections. It keeps votes of an earlier election out of the current
//!   one.
//!
//! This file has the rounds and the timers. A vote passes through `receiving.rs`, `eligibility.rs`,
//! `tally.rs` and `decision.rs`. `sending.rs` says when this server sends its own.
//!
//! ```text
//!              begin                        Decided
//!   idle ───────────────► looking ───────────────────────► settled: leading, following, observing
//!    ▲                     ▲   │ begin                        │
//!    │                     └───┴──────────────────────────────┤ begin
//!    └────────────────────────────────────────────────────────┘ withdraw
//!
//!              appoint
//!   idle ────────────────────────────────────────────────► settled
//! ```
//!
//! # An election, step by step
//!
//! 1. The server has no leader, so its caller calls [`Election::begin`]. The server enters the next
//!    round, votes for itself and sends this vote to all voters.
//! 2. Notifications of the other voters arrive in [`Election::on_notification`]. If a vote is
//!    higher than its own, the server adopts that vote and sends it to all voters. If a vote
//!    belongs to a later round, the server enters that round, where no earlier vote counts. If a
//!    vote belongs to an earlier round, the server sends its own vote back, so that the sender
//!    catches up.
//! 3. Once a quorum has the same vote, the server waits a moment for a higher vote
//!    ([`ElectionConfig::finalize_wait`]). Then [`ElectionEffect::Decided`] names the leader, and
//!    the caller starts to lead or to follow.
//! 4. When the server serves clients in its new role, the caller calls [`Election::on_synced`].
//!    When the role ends, the caller calls [`Election::withdraw_vote`], and `begin` as soon as it
//!    can. If the next leader is already known, the caller calls [`Election::appoint_leader`]
//!    instead.
//!
//! A server can also look for a leader while the others already have one, for example after a
//! restart. The others answer with the leader that they follow, and the server joins this leader.
//!
//! A round without a quorum ends after a timeout, and the next round begins from this server's own
//! vote. So a vote that the others never adopt cannot block an election.
//!
//! The caller reports connections with [`Election::on_connected`], [`Election::on_disconnected`]
//! and [`Election::on_unreachable`]. They show which votes can still arrive. [`links`] decides
//! which servers connect to each other.
//!
//! The election keeps no membership. Each call borrows the server's [`MembershipState`].
//!
//! An observer finds the leader in the same way, but its vote does not count.
//!
//! Elections provide progress, not safety. Zab provides safety: a leader can begin its epoch only
//! if a quorum accepts the epoch, and if no log in this quorum is more recent than the leader's. So
//! a wrong choice in an election costs time, never data.
//!
//! A notification also contains the sender's membership. ADR 11 says what a server does with it.

mod decision;
mod eligibility;
pub mod history_guard;
pub mod links;
mod peers;
mod receiving;
mod sending;
mod tally;
mod vote;

#[cfg(test)]
mod tests;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use zk_proto::quorum::{Notification, ServerRole, ServerState};
use zk_proto::{ServerId, Zxid};

use crate::membership::{MembershipChange, MembershipState};
use eligibility::EligibilityRules;
use peers::ElectionPeers;
use vote::Ballot;
pub use vote::Vote;

/// How long the first round of an election may be without a quorum. The time doubles with each
/// round that ends so, up to [`ElectionConfig::resend_max`]. The first round covers the votes of
/// distant voters whose syncs take 1 s.
const ROUND_TIMEOUT_MIN: Duration = Duration::from_secs(3);

/// Settings of an [`Election`].
#[derive(Debug, Clone)]
pub struct ElectionConfig {
    /// This server.
    pub me: ServerId,
    /// How long this server waits for a higher vote once a quorum has the same vote. `decision.rs`
    /// lists when the wait ends early.
    pub finalize_wait: Duration,
    /// How long a peer that was never linked may take to start. After this time since the first
    /// failed connection attempt, the peer counts as unreachable.
    pub start_grace: Duration,
    /// How long an empty candidate waits for a voter that refuses connections. The election then
    /// ends without that voter.
    pub empty_candidate_wait: Duration,
    /// How long this server waits before it first repeats its vote
    /// (`fastleader.minNotificationInterval`). The wait doubles with each repetition. A vote that
    /// arrived at most this long before an election counts in it.
    pub resend_min: Duration,
    /// The longest wait between two repetitions (`fastleader.maxNotificationInterval`).
    pub resend_max: Duration,
    /// How long this server does not vote for a leader that it could not follow. The other servers
    /// notice the same failure at about the same time. They must agree on another leader within
    /// this time. Otherwise the old leader can win if it answers again.
    pub exclusion_time: Duration,
}

impl ElectionConfig {
    /// The default settings. A setting that Apache's server also has gets the same default.
    #[must_use]
    pub fn new(me: ServerId) -> Self {
        Self {
            me,
            finalize_wait: Duration::from_millis(200),
            start_grace: Duration::from_secs(10),
            empty_candidate_wait: Duration::from_secs(2),
            resend_min: Duration::from_millis(200),
            resend_max: Duration::from_secs(60),
            exclusion_time: Duration::from_secs(2),
        }
    }
}

/// The end of this server's history. The server's vote for itself is made from it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CandidateHistory {
    /// The last zxid in its log.
    pub zxid: Zxid,
    /// Its current epoch.
    pub epoch: i64,
}

/// The result of an election.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ElectionResult {
    /// The role of this server: leading, following or observing.
    pub state: ServerState,
    /// The vote that won. It names the leader.
    pub vote: Vote,
    /// The round of the election.
    pub round: i64,
    /// The voters whose votes counted.
    pub supporters: BTreeSet<ServerId>,
}

/// An action for the caller. The caller performs the actions in the given order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ElectionEffect {
    /// Send a notification to a peer. It replaces an earlier notification that was not sent yet.
    Send {
        /// The peer.
        to: ServerId,
        /// The notification.
        notification: Notification,
    },
    /// The election is over. Begin the role that the decision contains.
    Decided(ElectionResult),
    /// A notification has changed the memberships. Update the disk and the links.
    MembershipChanged(MembershipChange),
    /// The elected leader cannot succeed. Either this server leads and no longer has the votes of a
    /// quorum, or this server follows and its leader is looking for a leader again. Leave the role
    /// and begin another election instead of waiting for a timeout. This happens only before
    /// [`Election::on_synced`].
    SupportLost,
}

/// One server's part in the elections of its ensemble. The [module](self) explains the protocol.
#[derive(Debug)]
pub struct Election {
    config: ElectionConfig,
    candidate: CandidateHistory,
    round: i64,
    phase: ElectionPhase,
    peers: ElectionPeers,
    /// The servers that this server does not vote for, and when it may vote for them again.
    excluded_leaders: BTreeMap<ServerId, Duration>,
    /// The voters that may run standalone with data. No empty candidate wins while there is one.
    awaited_voters: BTreeSet<ServerId>,
    /// See [`Election::abstain_until`].
    abstains_until: Option<Duration>,
    effects: Vec<ElectionEffect>,
}

#[derive(Debug)]
enum ElectionPhase {
    Idle,
    Looking(LookingState),
    Settled(SettledState),
}

#[derive(Debug)]
struct LookingState {
    /// The first vote in each round: for this server, or [`Vote::NONE`] if it cannot lead.
    initial_vote: Vote,
    /// The vote that this server sends now. It has nothing to do with a proposed membership.
    proposal: Vote,
    resend_wait: Duration,
    resend_at: Duration,
    round_timeout: Duration,
    /// When the next round begins, unless a quorum has the same vote as this server.
    round_ends_at: Duration,
    /// Since when a quorum has had the same vote as this server.
    quorum_since: Option<Duration>,
}

#[derive(Debug)]
struct SettledState {
    state: ServerState,
    vote: Vote,
    round: i64,
    decided_at: Duration,
    /// The voters that vote for this server. Used only while it leads and is not synced.
    supporters: BTreeSet<ServerId>,
    is_synced: bool,
    /// Whether [`ElectionEffect::SupportLost`] was reported.
    has_lost_support: bool,
}

impl Election {
    /// Creates an election that has not begun.
    #[must_use]
    pub fn new(config: ElectionConfig) -> Self {
        Self {
            config,
            candidate: CandidateHistory {
                zxid: Zxid::ZERO,
                epoch: 0,
            },
            round: 0,
            phase: ElectionPhase::Idle,
            peers: ElectionPeers::default(),
            excluded_leaders: BTreeMap::new(),
            awaited_voters: BTreeSet::new(),
            abstains_until: None,
            effects: Vec::new(),
        }
    }

    /// Prevents the election of an empty candidate, because these voters may have data. The wait
    /// for a voter ends with [`Election::on_no_data_found`], or with its vote for an empty log.
    pub(crate) fn await_voters(&mut self, voters: &[ServerId]) {
        self.awaited_voters.extend(voters);
    }

    /// Ends the wait for a voter of [`Election::await_voters`].
    pub(crate) fn on_no_data_found(
        &mut self,
        membership: &MembershipState,
        now: Duration,
        voter: ServerId,
    ) {
        self.awaited_voters.remove(&voter);
        self.try_decide(membership, now);
    }

    /// Whether a voter may still run standalone with data.
    pub(crate) fn has_awaited_voter(&self, membership: &MembershipState) -> bool {
        let voters = membership.election_quorums().voters();
        !self.awaited_voters.is_disjoint(voters)
    }

    /// Makes this server vote for nobody and join no leader before this time. So it is part of no
    /// quorum. It still sends notifications, because they keep empty servers from beginning another
    /// history. Call this before the first election.
    pub(crate) const fn abstain_until(&mut self, until: Duration) {
        self.abstains_until = Some(until);
    }

    /// Prevents votes for `leader` during the next
    /// [`exclusion_time`](ElectionConfig::exclusion_time). The caller uses this after it could not
    /// follow that leader. Otherwise the same server could win again.
    pub fn exclude_leader(&mut self, now: Duration, leader: ServerId) {
        self.excluded_leaders
            .insert(leader, now + self.config.exclusion_time);
    }

    /// Ends the exclusion of `leader` early.
    pub fn end_exclusion(&mut self, now: Duration, leader: ServerId) {
        if let Some(until) = self.excluded_leaders.get_mut(&leader) {
            *until = now;
        }
    }

    /// Prevents votes for this server itself, so that another server leads if possible. This lasts
    /// twice as long as an exclusion. So this server first tries again to follow the leaders that
    /// it has excluded, and only then votes for itself. The caller uses this if this server's
    /// history may differ from the committed one, or if it could commit nothing.
    pub fn exclude_self(&mut self, now: Duration) {
        let until = now + self.config.exclusion_time * 2;
        self.excluded_leaders.insert(self.config.me, until);
    }

    /// Whether a quorum serves clients under `leader` in `epoch`, according to the last
    /// notifications of the other servers. This server does not count. If `epoch` is older than
    /// this server's history, the quorum may have lost data. This is no proof: notifications can be
    /// outdated, and a server that is just joining the leader repeats the leader's vote.
    #[must_use]
    pub fn has_serving_quorum(
        &self,
        membership: &MembershipState,
        leader: ServerId,
        epoch: u32,
    ) -> bool {
        let serves = |received: &Ballot| {
            // The leader's vote contains its new epoch only once it serves in it.
            received.leads_or_follows()
                && received.conflict.is_none()
                && received.vote.leader == leader
                && received.vote.epoch == i64::from(epoch)
        };
        let me = self.config.me;
        membership
            .election_quorums()
            .is_joint_quorum_by(|id| id != me && self.peers.last_ballot(id).is_some_and(serves))
    }

    /// Begins an election in the next round. If an election is already in progress, it starts
    /// again.
    pub fn begin(
        &mut self,
        membership: &MembershipState,
        now: Duration,
        candidate: CandidateHistory,
    ) {
        self.candidate = candidate;
        self.begin_round(membership, now, ROUND_TIMEOUT_MIN);
    }

    fn begin_round(&mut self, membership: &MembershipState, now: Duration, timeout: Duration) {
        self.excluded_leaders.retain(|_, until| now < *until);
        self.abstains_until.take_if(|until| *until <= now);
        self.round = self.round.saturating_add(1);
        let initial_vote = self.initial_vote(membership);
        self.phase = ElectionPhase::Looking(LookingState {
            initial_vote,
            proposal: initial_vote,
            resend_wait: self.config.resend_min,
            resend_at: now,
            round_timeout: timeout,
            round_ends_at: now + timeout,
            quorum_since: None,
        });
        for kept in self.forget_old_votes(membership, now) {
            self.adopt_if_higher(membership, now, &kept);
        }
        self.broadcast_vote(membership, now);
        self.try_decide(membership, now);
    }

    /// Withdraws this server's vote, because its role is over and the next election cannot begin
    /// yet. Otherwise a server could join this one as its leader and would wait in vain.
    pub fn withdraw_vote(&mut self) {
        self.phase = ElectionPhase::Idle;
    }

    /// Reports this settled server as OBSERVING. A voter that has accepted a later epoch than the
    /// leader's follows without a vote: the leader does not count its acknowledgements. So peers
    /// must not count it as part of the quorum that follows the leader.
    pub fn become_observer(&mut self) {
        if let ElectionPhase::Settled(settled) = &mut self.phase {
            settled.state = ServerState::Observing;
        }
    }

    /// Notes that this server now serves clients in the role that the election gave it. From now on
    /// its vote contains the new `epoch` (`updateElectionVote`).
    pub fn on_synced(&mut self, epoch: i64) {
        if let ElectionPhase::Settled(settled) = &mut self.phase {
            settled.vote.epoch = epoch;
            settled.is_synced = true;
        }
    }

    /// Settles on a leader without an election. A reconfig can designate the next leader, and a
    /// leader that leaves can name its successor.
    pub fn appoint_leader(&mut self, membership: &MembershipState, leader: ServerId, zxid: Zxid) {
        // No election chose this leader, so the vote has no epoch and no round. Apache's server
        // also sends −1 for both.
        let epoch = -1;
        let vote = Vote {
            leader,
            zxid,
            epoch,
        };
        self.phase = ElectionPhase::Settled(SettledState {
            state: self.state_under_leader(membership, leader),
            vote,
            round: -1,
            decided_at: Duration::ZERO,
            supporters: membership.election_quorums().voters().clone(),
            is_synced: false,
            has_lost_support: false,
        });
    }

    /// Handles a new link to a peer: sends the current vote on it.
    pub fn on_connected(&mut self, membership: &MembershipState, now: Duration, peer: ServerId) {
        let quorums = membership.election_quorums();
        if !quorums.is_voter(peer) {
            return;
        }
        self.peers.voter_mut(peer).on_connected();
        match &mut self.phase {
            ElectionPhase::Idle if self.round == 0 => return,
            // Without a new notification, the link would repeat the last one, whose vote is
            // withdrawn.
            ElectionPhase::Idle => {}
            ElectionPhase::Looking(looking) => looking.resend_soon(now, self.config.resend_min),
            // The peer does not need the vote of a server that is no voter. This server has a
            // leader, so it does not need the peer's vote either.
            ElectionPhase::Settled(_) if !quorums.is_voter(self.config.me) => return,
            ElectionPhase::Settled(_) => {}
        }
        self.send_vote(membership, peer);
    }

    /// Handles the end of the link to a peer.
    pub fn on_disconnected(&mut self, membership: &MembershipState, peer: ServerId) {
        if membership.election_quorums().is_voter(peer) {
            self.peers.voter_mut(peer).on_disconnected();
        } else {
            self.peers.remove(peer);
        }
    }

    /// Handles a failed connection attempt to a peer. An election may end now, as it need not wait
    /// for this peer's vote.
    pub fn on_unreachable(&mut self, membership: &MembershipState, now: Duration, peer: ServerId) {
        if membership.election_quorums().is_voter(peer) {
            let grace = self.config.start_grace;
            self.peers.voter_mut(peer).on_unreachable(now, grace);
            self.try_decide(membership, now);
        }
    }

    /// Does what is due: ends the election, begins the next round, or repeats the vote.
    pub fn on_tick(&mut self, membership: &MembershipState, now: Duration) {
        self.try_decide(membership, now);
        let exclusion_ends_at = self.next_exclusion_end();
        let ElectionPhase::Looking(looking) = &mut self.phase else {
            return;
        };
        let wait_max = self.config.resend_max;
        if exclusion_ends_at.is_some_and(|at| at <= now) {
            // This server has ignored votes that count from now on.
            self.begin_round(membership, now, ROUND_TIMEOUT_MIN);
        } else if looking.quorum_since.is_none() && looking.round_ends_at <= now {
            let timeout = (looking.round_timeout * 2).min(wait_max.max(ROUND_TIMEOUT_MIN));
            self.begin_round(membership, now, timeout);
        } else if looking.resend_at <= now {
            looking.resend_wait = (looking.resend_wait * 2).min(wait_max);
            looking.resend_at = now + looking.resend_wait;
            self.send_to_voters(membership);
        }
    }

    /// When the caller must call [`Election::on_tick`] next.
    #[must_use]
    pub fn next_deadline(&self, membership: &MembershipState) -> Option<Duration> {
        let ElectionPhase::Looking(looking) = &self.phase else {
            return None;
        };
        let round_ends_at = match looking.quorum_since {
            Some(since) => self.decision_deadline(membership, looking, since),
            None => looking.round_ends_at,
        };
        let deadlines = [looking.resend_at, round_ends_at].into_iter();
        deadlines.chain(self.next_exclusion_end()).min()
    }

    /// The next time from which this server may vote for a server that it ignores now.
    fn next_exclusion_end(&self) -> Option<Duration> {
        let ends = self.excluded_leaders.values().copied();
        ends.chain(self.abstains_until).min()
    }

    /// Takes the actions that have accumulated since the last call.
    pub fn drain_effects(&mut self) -> impl Iterator<Item = ElectionEffect> + '_ {
        self.effects.drain(..)
    }

    /// The state that this server reports to its peers.
    #[must_use]
    pub fn state(&self) -> ServerState {
        match &self.phase {
            ElectionPhase::Idle | ElectionPhase::Looking(_) => ServerState::Looking,
            ElectionPhase::Settled(settled) => settled.state,
        }
    }

    /// The vote that this server sends to its peers. `None` before the first election and after
    /// [`Election::withdraw_vote`].
    #[must_use]
    pub fn vote(&self) -> Option<Vote> {
        match &self.phase {
            ElectionPhase::Idle => None,
            ElectionPhase::Looking(looking) => Some(looking.proposal),
            ElectionPhase::Settled(settled) => Some(settled.vote),
        }
    }

    /// The round of the last election.
    #[must_use]
    pub fn round(&self) -> i64 {
        self.round
    }

    /// The first vote of this server in a round. It is [`Vote::NONE`] if this server cannot lead or
    /// abstains.
    fn initial_vote(&self, membership: &MembershipState) -> Vote {
        let me = self.config.me;
        let abstains = self.is_excluded(me) || self.abstains_until.is_some();
        if abstains || !membership.election_quorums().active().can_lead(me) {
            return Vote::NONE;
        }
        Vote {
            leader: me,
            zxid: self.candidate.zxid,
            epoch: self.candidate.epoch,
        }
    }

    /// The state that this server has if `leader` leads. A newer membership that peers report
    /// decides whether this server follows or observes.
    fn state_under_leader(&self, membership: &MembershipState, leader: ServerId) -> ServerState {
        let me = self.config.me;
        let known = membership.known();
        let ensemble = known.announced().unwrap_or(known.active());
        let role = ensemble.servers().get(&me).map(|server| server.role());
        match role {
            _ if leader == me => ServerState::Leading,
            Some(ServerRole::Observer) => ServerState::Observing,
            Some(ServerRole::Participant) | None => ServerState::Following,
        }
    }

    fn eligibility_rules<'a>(&'a self, membership: &'a MembershipState) -> EligibilityRules<'a> {
        EligibilityRules {
            me: self.config.me,
            quorums: membership.election_quorums(),
            excluded: &self.excluded_leaders,
        }
    }

    /// The ballot of this server with this vote, in the present round.
    const fn own_ballot(&self, vote: Vote) -> Ballot {
        Ballot::looking(self.config.me, vote, self.round)
    }

    fn is_excluded(&self, leader: ServerId) -> bool {
        self.excluded_leaders.contains_key(&leader)
    }
}
