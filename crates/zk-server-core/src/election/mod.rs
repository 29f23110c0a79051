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
//! The work has three parts. `eligibility.rs` decides whether a vote counts, and `tally.rs` counts
//! the votes. This file has the rounds, the timers and the sending.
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
//! An empty candidate waits longer for missing voters, because they may have the only data.
//!
//! # When a server sends its vote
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
//!
//! A notification also contains the sender's membership. ADR 11 says what a server does with it.

mod eligibility;
pub mod history_guard;
pub mod links;
mod peers;
mod tally;
mod vote;

#[cfg(test)]
mod tests;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::ToString as _;
use alloc::vec::Vec;
use core::time::Duration;

use zk_proto::quorum::{NOTIFICATION_VERSION, Notification, ServerRole, ServerState};
use zk_proto::{ServerId, Zxid};

use crate::HistoryConflict;
use crate::membership::{MembershipChange, MembershipEvent, MembershipState};
use eligibility::EligibilityRules;
use peers::ElectionPeers;
use tally::{BallotBox, Tally, can_elect};
use vote::Ballot;
pub use vote::Vote;

/// An elected leader that still reports LOOKING after this time is not receiving our messages.
const LEADER_LOOKING_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the first round of an election may be without a quorum. The time doubles with each
/// round that ends so, up to [`ElectionConfig::resend_max`].
const ROUND_TIMEOUT_MIN: Duration = Duration::from_secs(3);

/// Settings of an [`Election`].
#[derive(Debug, Clone)]
pub struct ElectionConfig {
    /// This server.
    pub me: ServerId,
    /// How long this server waits for a higher vote once a quorum has the same vote. The module's
    /// documentation lists when the wait ends early.
    pub finalize_wait: Duration,
    /// How long a peer that was never linked may take to start. After this time since the first
    /// failed connection attempt, the peer counts as unreachable.
    pub start_grace: Duration,
    /// How long an empty candidate waits for a voter that refuses connections.
    pub empty_candidate_wait: Duration,
    /// How long this server waits before it first repeats its vote
    /// (`fastleader.minNotificationInterval`). The wait doubles with each repetition. A vote that
    /// arrived at most this long before an election counts in it.
    pub resend_min: Duration,
    /// The longest wait between two repetitions (`fastleader.maxNotificationInterval`).
    pub resend_max: Duration,
    /// How long this server does not vote for a leader that it could not follow. The other servers
    /// notice the same failure at about the same time. They must agree on another leader within
    /// this time.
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
            effects: Vec::new(),
        }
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
    /// history may differ from the committed one.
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

    /// Handles a notification from a peer. `conflict` is the result of the [`history_guard`].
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
        let exclusion_ends_at = self.excluded_leaders.values().min().copied();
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
        let exclusion_ends = self.excluded_leaders.values().copied();
        exclusion_ends
            .chain([looking.resend_at, round_ends_at])
            .min()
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
        if !membership.election_quorums().active().can_lead(me) || self.is_excluded(me) {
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

    /// Forgets the notifications that arrived before this election, except those that LOOKING peers
    /// may not repeat soon. Returns the kept notifications of voters. A notification is kept in two
    /// cases:
    ///
    /// - It arrived a moment ago.
    /// - It belongs to this round or a later one, and the peer is still linked. Apache's server
    ///   does not answer a lower vote of its own round.
    fn forget_old_votes(&mut self, membership: &MembershipState, now: Duration) -> Vec<Ballot> {
        let quorums = membership.election_quorums();
        let oldest = now.saturating_sub(self.config.resend_min);
        let round = self.round;
        let mut kept = Vec::new();
        for (id, peer) in self.peers.iter_mut() {
            peer.answered_at = None;
            let is_ahead = |received: &Ballot| peer.is_linked && received.round >= round;
            let is_recent = peer.received_at >= oldest;
            peer.last_ballot = (peer.last_ballot)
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
    fn adopt_if_higher(
        &mut self,
        membership: &MembershipState,
        now: Duration,
        received: &Ballot,
    ) -> bool {
        let ElectionPhase::Looking(looking) = &self.phase else {
            return false;
        };
        let rules = self.eligibility_rules(membership);
        let is_ignored = (rules.check(received)).is_err_and(|reason| !reason.has_valid_round());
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

    fn is_excluded(&self, leader: ServerId) -> bool {
        self.excluded_leaders.contains_key(&leader)
    }

    fn tally(&self, membership: &MembershipState, looking: &LookingState) -> Tally {
        let ballot_box = BallotBox {
            rules: self.eligibility_rules(membership),
            own: self.own_ballot(looking.proposal),
            initial_vote: looking.initial_vote,
            peers: &self.peers,
        };
        ballot_box.tally()
    }

    /// Counts the votes, and ends the election if it need not wait any longer.
    fn try_decide(&mut self, membership: &MembershipState, now: Duration) {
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
    fn decision_deadline(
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
        let has_voted =
            |id| (self.peers.last_ballot(id)).is_some_and(|peer| peer.has_vote_of(&own));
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
    fn check_support(&mut self, membership: &MembershipState, now: Duration, received: &Ballot) {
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

    /// Sends a changed proposal to all voters, and makes the wait for its repetition short.
    fn broadcast_vote(&mut self, membership: &MembershipState, now: Duration) {
        if let ElectionPhase::Looking(looking) = &mut self.phase {
            looking.resend_wait = self.config.resend_min;
            looking.resend_at = now + self.config.resend_min;
        }
        self.send_to_voters(membership);
    }

    fn send_to_voters(&mut self, membership: &MembershipState) {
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
    fn answer_vote(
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
    fn send_vote(&mut self, membership: &MembershipState, to: ServerId) {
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
    fn resend_soon(&mut self, now: Duration, wait: Duration) {
        self.resend_wait = wait;
        self.resend_at = self.resend_at.min(now + wait);
    }
}
