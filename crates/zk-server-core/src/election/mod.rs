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
//! - A vote with the zxid −1 is *void*. Its sender may have lost its data, so the vote never
//!   counts. The sender can only join a leader that the other servers have elected. If it is our
//!   server, and the others provably have every commit, they count on it to complete their quorum.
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
//! restart. The others answer with the leader that they follow. The server joins this leader if the
//! leader itself reports LEADING, and if a quorum follows it when this server is included.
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
//! is unreachable. Then a higher vote is not to be expected:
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
//! # Other differences from Apache's server
//!
//! To its peers, this server looks like Apache's server with fortunate timing. These rules make
//! elections faster or prevent a useless leader:
//!
//! - The server sends its current vote as soon as a link is connected.
//! - The server sends its decision to every peer that it knows to be LOOKING. Such a peer might
//!   repeat its own vote only a minute later.
//! - A vote that arrived shortly before the election began counts in it, because its sender does
//!   not repeat it soon.
//! - The server repeats its vote after ever longer waits. The wait is short again whenever a peer
//!   sends something different.
//! - A settled peer may vote for this server because this server led before a restart. The vote
//!   counts only if it names the end of this server's current log.
//! - A settled peer that becomes LOOKING withdraws its earlier vote.
//! - An empty candidate waits for missing voters, which may have the only data: for
//!   [`ElectionConfig::empty_candidate_wait`], or for [`ElectionConfig::start_grace`] if such a
//!   voter accepts connections.
//! - A server of weight zero cannot lead. No server votes for it, not even the server itself.
//! - To join a leader whose epoch is later than a proposed membership, the server needs no
//!   quorum of that membership.
//! - If this server could not follow an elected leader, it does not vote for that leader for
//!   [`ElectionConfig::exclusion_time`]. Otherwise an unreachable server with the highest vote
//!   would win every election.
//! - A notification also contains the sender's membership. If this membership is newer, the server
//!   uses it only to find the leader. Anyone who can connect to the election port can send one, so
//!   it never makes a server the leader. It becomes active only with the leader's history. If
//!   this server has already logged the same membership, the notification shows that it is
//!   committed.
//! - The server votes for another server that can lead in its own membership or in the newer one.
//!   If one of the two gives the candidate no weight and the election stalls, the server begins the
//!   next round.
//! - The server enters the later round of a voter even if that voter's candidate is no voter.
//! - A *non-voter* is a server that votes in no known membership, such as an observer. The server
//!   answers a non-voter only while the non-voter is LOOKING, and answers repeated notifications at
//!   a limited rate. Otherwise two servers that are non-voters to each other would answer each
//!   other forever.

pub mod history_guard;
pub mod links;
mod peers;
mod vote;

#[cfg(test)]
mod tests;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::ToString as _;
use alloc::vec::Vec;
use core::time::Duration;

use zk_proto::quorum::{NOTIFICATION_VERSION, Notification, ServerRole, ServerState};
use zk_proto::{ServerId, Zxid};

use crate::membership::{MembershipChange, MembershipEvent, MembershipState};
use crate::quorum::Membership;
use peers::ElectionPeers;
use vote::ReceivedVote;
pub use vote::Vote;

/// An elected leader that still reports LOOKING after this time is not receiving our messages.
const LEADER_LOOKING_TIMEOUT: Duration = Duration::from_secs(1);
/// An election makes no progress if the wait before a repeated vote has grown to this time.
const STALLED_RESEND_WAIT: Duration = Duration::from_secs(3);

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
        let serves = |received: &ReceivedVote| {
            // The leader's vote contains its new epoch only once it serves in it.
            received.leads_or_follows()
                && received.vote.leader == leader
                && received.vote.epoch == i64::from(epoch)
        };
        let me = self.config.me;
        membership
            .election_quorums()
            .is_joint_quorum_by(|id| id != me && self.peers.last_vote(id).is_some_and(serves))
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
        self.excluded_leaders.retain(|_, until| now < *until);
        self.round = self.round.saturating_add(1);
        let initial_vote = self.initial_vote(membership);
        self.phase = ElectionPhase::Looking(LookingState {
            initial_vote,
            proposal: initial_vote,
            resend_wait: self.config.resend_min,
            resend_at: now,
            quorum_since: None,
        });
        for kept in self.forget_old_votes(membership, now) {
            self.adopt_if_higher(membership, &kept);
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

    /// Handles a notification from a peer.
    pub fn on_notification(
        &mut self,
        membership: &mut MembershipState,
        now: Duration,
        from: ServerId,
        notification: &Notification,
    ) {
        let received = ReceivedVote::new(now, notification);
        if from == self.config.me {
            return;
        }
        match self.on_membership(membership, notification) {
            MembershipChange::Announced => self.broadcast_vote(membership, now),
            // The votes so far were counted against outdated quorums.
            MembershipChange::Active {
                has_other_members: true,
            } => {
                self.record_vote(membership, from, received);
                return self.begin(membership, now, self.candidate);
            }
            _ => {}
        }
        let Some(is_fresh) = self.record_vote(membership, from, received) else {
            return;
        };
        if !membership.election_quorums().is_voter(from) {
            if received.is_looking() {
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
                self.check_support(membership, from, &received);
            }
            ElectionPhase::Looking(looking) => {
                if is_fresh {
                    looking.resend_soon(now, self.config.resend_min);
                }
                if received.is_looking() {
                    self.on_looking_vote(membership, now, from, &received, is_fresh);
                } else if received.leads_or_follows() {
                    self.on_settled_vote(membership, &received);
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

    /// Does what is due: repeats the vote or ends the election. If an exclusion ends during an
    /// election, begins the next round, so that the excluded server can win again.
    pub fn on_tick(&mut self, membership: &MembershipState, now: Duration) {
        let is_over = self.excluded_leaders.values().any(|&until| until <= now);
        if matches!(self.phase, ElectionPhase::Looking(_)) && is_over {
            self.begin(membership, now, self.candidate);
        }
        self.try_decide(membership, now);
        let ElectionPhase::Looking(looking) = &mut self.phase else {
            return;
        };
        if looking.resend_at <= now {
            let wait = (looking.resend_wait * 2).min(self.config.resend_max);
            // Other voters may never adopt a vote for a server that cannot lead in some membership.
            // Only the next round frees this server from such a vote.
            let (quorums, leader) = (membership.election_quorums(), looking.proposal.leader);
            let is_disputed = !quorums.active().can_lead(leader)
                || quorums.announced().is_some_and(|it| !it.can_lead(leader));
            let is_stalled = wait >= STALLED_RESEND_WAIT.min(self.config.resend_max);
            if is_disputed && is_stalled && looking.proposal != looking.initial_vote {
                return self.begin(membership, now, self.candidate);
            }
            looking.resend_wait = wait;
            looking.resend_at = now + wait;
            self.send_to_voters(membership);
        }
    }

    /// When the caller must call [`Election::on_tick`] next.
    #[must_use]
    pub fn next_deadline(&self, membership: &MembershipState) -> Option<Duration> {
        let ElectionPhase::Looking(looking) = &self.phase else {
            return None;
        };
        let decided = looking
            .quorum_since
            .map(|since| self.decision_deadline(membership, looking, since));
        let excluded = self.excluded_leaders.values().min().copied();
        let due = [Some(looking.resend_at), decided, excluded];
        due.into_iter().flatten().min()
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
    fn forget_old_votes(
        &mut self,
        membership: &MembershipState,
        now: Duration,
    ) -> Vec<ReceivedVote> {
        let quorums = membership.election_quorums();
        let oldest = now.saturating_sub(self.config.resend_min);
        let round = self.round;
        let mut kept = Vec::new();
        for (id, peer) in self.peers.iter_mut() {
            peer.answered_at = None;
            let is_ahead = |received: &ReceivedVote| peer.is_linked && received.round >= round;
            peer.last_vote = (peer.last_vote).filter(|received| {
                received.is_looking() && (received.received_at >= oldest || is_ahead(received))
            });
            if quorums.is_voter(id) {
                kept.extend(peer.last_vote);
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
        notification: &Notification,
    ) -> MembershipChange {
        let (ElectionPhase::Looking(_), Some(text)) = (&self.phase, &notification.config) else {
            return MembershipChange::None;
        };
        let change = membership.on(MembershipEvent::SeenInVote(text));
        if change != MembershipChange::None {
            self.effects.push(ElectionEffect::MembershipChanged(change));
        }
        change
    }

    /// Whether the voters for which `is_in` holds let this server join a leader, although this
    /// server's memberships may be outdated. Such a quorum counts only once that leader reports
    /// LEADING. A follower excludes a candidate that stays LOOKING, even if the candidate only
    /// waits for other voters.
    ///
    /// A quorum of the announced membership is enough. So is a quorum of the active one, if the
    /// leader has a later epoch than the proposal: its history may have dropped the proposal.
    /// Incomplete voters can complete each quorum, as they do for the leader.
    fn has_quorum_to_join(
        &self,
        membership: &MembershipState,
        vote: &Vote,
        is_in: impl Fn(ServerId) -> bool,
    ) -> bool {
        let quorums = membership.election_quorums();
        let is_later = |reconfig: Zxid| vote.epoch > i64::from(reconfig.epoch());
        let may_be_dropped = membership.proposed_reconfig().is_some_and(is_later);
        let can_elect = |voters: &Membership| self.peers.can_elect_in(voters, vote, &is_in);
        vote.leader != self.config.me
            && (self.peers.can_elect(quorums, vote, &is_in)
                || quorums.announced().is_some_and(can_elect)
                || may_be_dropped && can_elect(quorums.active()))
    }

    /// Whether this server may vote for `leader`. For another server, the announced membership is
    /// enough, because this server's own membership may be outdated.
    fn is_candidate(&self, membership: &MembershipState, leader: ServerId) -> bool {
        let quorums = membership.election_quorums();
        let announced = quorums.announced().filter(|_| leader != self.config.me);
        quorums.can_lead(leader) || announced.is_some_and(|it| it.can_lead(leader))
    }

    /// Stores a peer's newest notification. Returns whether it differs from the one before. Returns
    /// `None` without storing it if there are too many non-voters.
    fn record_vote(
        &mut self,
        membership: &MembershipState,
        from: ServerId,
        received: ReceivedVote,
    ) -> Option<bool> {
        let quorums = membership.election_quorums();
        let peer = if quorums.is_voter(from) {
            self.peers.voter_mut(from)
        } else {
            self.peers.non_voter_mut(from, quorums.voters())?
        };
        let before = peer.last_vote.replace(received);
        let is_fresh = before.is_none_or(|before| !before.has_same_content(&received));
        if is_fresh {
            peer.answered_at = None;
        }
        if !received.is_looking() {
            peer.knows_proposal = false;
        }
        Some(is_fresh)
    }

    /// Handles the vote of another voter that is LOOKING. Adopts a higher vote or a later round,
    /// and answers a vote of an earlier round. Answers a lower vote only if the peer may have
    /// missed this server's vote, because the peer was still settled or its link broke.
    fn on_looking_vote(
        &mut self,
        membership: &MembershipState,
        now: Duration,
        from: ServerId,
        received: &ReceivedVote,
        is_fresh: bool,
    ) {
        if self.adopt_if_higher(membership, received) {
            self.broadcast_vote(membership, now);
            return;
        }
        if received.round < self.round {
            self.answer_vote(membership, now, from, is_fresh);
            return;
        }
        let ElectionPhase::Looking(looking) = &self.phase else {
            return;
        };
        let is_below = self.supersedes(membership, &looking.proposal, &received.vote);
        let knows = self.peers.get(from).is_some_and(|peer| peer.knows_proposal);
        if is_below && !knows {
            self.send_vote(membership, from);
        }
    }

    /// Adopts a vote if it is higher than the proposal. If the vote belongs to a later round, this
    /// server enters that round, where its proposal starts again from its first vote. Returns
    /// whether the proposal or the round changed, so that the caller must send it.
    fn adopt_if_higher(&mut self, membership: &MembershipState, received: &ReceivedVote) -> bool {
        let ElectionPhase::Looking(looking) = &self.phase else {
            return false;
        };
        // A server whose vote is void may have lost its data, and must not help to elect a leader.
        // So other servers do not adopt its vote, and it does not adopt theirs.
        let is_void = received.vote.is_void() || looking.initial_vote.is_void();
        // Other servers do not adopt the round of a server that votes for nobody. So while this
        // server votes for nobody, it adopts their round, even an earlier one.
        let is_behind = received.round < self.round && looking.proposal != Vote::NONE;
        // A voter that has missed a reconfig may vote for a removed server. That vote never wins,
        // but its round counts. Otherwise the voter would ignore all votes of this server.
        if is_void || is_behind || received.vote == Vote::NONE {
            return false;
        }
        let before = if received.round == self.round {
            looking.proposal
        } else {
            looking.initial_vote
        };
        let is_above = self.supersedes(membership, &received.vote, &before);
        if received.round <= self.round && !is_above {
            return false;
        }
        // Once a quorum agrees, only a higher vote ends the agreement. A later round alone does
        // not. Apache's server does the same.
        if self.has_quorum_for_proposal(membership, looking)
            && !self.supersedes(membership, &received.vote, &looking.proposal)
        {
            return false;
        }
        self.round = received.round;
        if let ElectionPhase::Looking(looking) = &mut self.phase {
            looking.proposal = if is_above { received.vote } else { before };
            looking.quorum_since = None;
        }
        true
    }

    /// Whether `vote` wins against `before` (`totalOrderPredicate`). A vote for a server that is
    /// excluded or has weight zero never wins.
    fn supersedes(&self, membership: &MembershipState, vote: &Vote, before: &Vote) -> bool {
        let may_win = |vote: &Vote| {
            self.is_candidate(membership, vote.leader) && !self.is_excluded(vote.leader)
        };
        may_win(vote) && (!may_win(before) || vote.is_higher_than(before))
    }

    fn is_excluded(&self, leader: ServerId) -> bool {
        self.excluded_leaders.contains_key(&leader)
    }

    /// Handles the vote of a settled voter. This server joins that voter's leader if a quorum
    /// follows the leader, this server included.
    ///
    /// The server tries two counts. The first counts LOOKING and settled servers of the current
    /// round, and needs a quorum of both memberships during a reconfig. If that fails, the second
    /// counts settled servers of any round, and needs a quorum of either membership. The other
    /// membership may lack a quorum until this server joins.
    fn on_settled_vote(&mut self, membership: &MembershipState, received: &ReceivedVote) {
        let quorums = membership.election_quorums();
        let ElectionPhase::Looking(looking) = &self.phase else {
            return;
        };
        if !quorums.is_voter(received.vote.leader) || self.is_excluded(received.vote.leader) {
            return;
        }
        let in_round = |id: ServerId| match self.peers.last_vote(id) {
            _ if id == self.config.me => looking.proposal == received.vote,
            other => other.is_some_and(|other| other.agrees_in_round(received)),
        };
        let settled = |id: ServerId| match self.peers.last_vote(id) {
            _ if id == self.config.me => received.vote.leader != id,
            other => other.is_some_and(|other| other.agrees_in_any_round(received)),
        };
        let supporters: BTreeSet<ServerId> = if received.round == self.round
            && (quorums.is_joint_quorum_by(in_round)
                || self.has_quorum_to_join(membership, &received.vote, in_round))
            && self.is_leader_confirmed(looking, received, |leader| leader.round == self.round)
        {
            filter_voters(membership, in_round)
        } else if (quorums.is_either_quorum_by(settled)
            || self.has_quorum_to_join(membership, &received.vote, settled))
            && self.is_leader_confirmed(looking, received, |_| true)
        {
            filter_voters(membership, settled)
        } else {
            return;
        };
        self.round = received.round;
        self.decide_leader(membership, received.received_at, received.vote, supporters);
    }

    /// Whether the leader that the settled peer's vote `received` names really leads
    /// (`checkLeader`). The votes of its followers do not prove that: they still name a leader that
    /// has just crashed.
    ///
    /// - If the leader is another server, its own last notification must report LEADING, and
    ///   `counts` must accept that notification.
    /// - If the leader is this server, it must be able to lead. The vote must also belong to this
    ///   round and name the end of this server's log. Any other vote is left from an earlier
    ///   election, for example from before a restart of this server.
    fn is_leader_confirmed(
        &self,
        looking: &LookingState,
        received: &ReceivedVote,
        counts: impl Fn(&ReceivedVote) -> bool,
    ) -> bool {
        if received.vote.leader != self.config.me {
            let leader = self.peers.last_vote(received.vote.leader);
            return leader
                .is_some_and(|leader| leader.state == ServerState::Leading && counts(leader));
        }
        let own = &looking.initial_vote;
        let is_own_log = received.vote.zxid == own.zxid
            && (received.version == 0 || received.vote.epoch == own.epoch);
        own.leader == self.config.me && is_own_log && received.round == self.round
    }

    /// Ends the election if a quorum agrees and need not wait any longer.
    fn try_decide(&mut self, membership: &MembershipState, now: Duration) {
        let ElectionPhase::Looking(looking) = &self.phase else {
            return;
        };
        let proposal = looking.proposal;
        let is_agreed_on = self.has_quorum_for_proposal(membership, looking);
        let since = is_agreed_on.then(|| looking.quorum_since.unwrap_or(now));
        if since.is_some_and(|since| self.decision_deadline(membership, looking, since) <= now) {
            let supporters = filter_voters(membership, |id| {
                self.supports_proposal(membership, id, &proposal)
            });
            self.decide_leader(membership, now, proposal, supporters);
        } else if let ElectionPhase::Looking(looking) = &mut self.phase {
            looking.quorum_since = since;
        }
    }

    /// Whether a quorum has the same vote as this server. Never true if this server's first vote is
    /// void, because the quorum would include this server.
    fn has_quorum_for_proposal(
        &self,
        membership: &MembershipState,
        looking: &LookingState,
    ) -> bool {
        let quorums = membership.election_quorums();
        let proposal = &looking.proposal;
        let is_supporter = |id| self.supports_proposal(membership, id, proposal);
        !looking.initial_vote.is_void()
            && self.is_candidate(membership, proposal.leader)
            && self.peers.can_elect(quorums, proposal, is_supporter)
    }

    /// Whether server `id` votes for `proposal` in the current round. `proposal` must be this
    /// server's vote, so this server always counts.
    ///
    /// An OBSERVING server counts only if it is a future voter. It may have missed the reconfig,
    /// and the future voters may have no quorum without it.
    fn supports_proposal(
        &self,
        membership: &MembershipState,
        id: ServerId,
        proposal: &Vote,
    ) -> bool {
        let received = self.peers.last_vote(id).filter(|received| {
            received.state != ServerState::Observing
                || !membership.election_quorums().active().is_voter(id)
        });
        id == self.config.me
            || received.is_some_and(|received| received.supports(proposal, self.round))
    }

    /// When the election ends, if a quorum has had the same vote since `since`.
    ///
    /// The election ends as soon as all voters without this vote are unreachable, and at the latest
    /// after `finalize_wait`. If the chosen leader is unreachable, this server waits the full time.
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
        let missing = membership.election_quorums().voters().iter().copied();
        let missing = missing.filter(|&id| !self.supports_proposal(membership, id, proposal));
        let all_absent = missing
            .map(absent_from)
            .try_fold(since, |latest, from| from.map(|from| from.max(latest)));
        all_absent.map_or(waited, |at| at.min(waited))
    }

    /// How long an empty candidate waits for the voters that have not voted, if there are any.
    fn wait_for_voters_with_data(&self, membership: &MembershipState) -> Option<Duration> {
        let voters = membership.election_quorums().voters().iter().copied();
        let missing =
            voters.filter(|&id| id != self.config.me && self.peers.last_vote(id).is_none());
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
            state != ServerState::Leading || self.is_candidate(membership, self.config.me),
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
        let is_looking = |received: &ReceivedVote| received.is_looking();
        let looking = self.peers.iter();
        let looking = looking.filter(|(_, peer)| peer.last_vote.as_ref().is_some_and(is_looking));
        let looking: Vec<ServerId> = looking.map(|(id, _)| id).collect();
        for id in looking {
            self.send_vote(membership, id);
        }
    }

    /// Checks whether the election's result still holds before the new epoch has begun. A leader
    /// needs the votes of a quorum. A follower needs a leader that does not look for another one.
    fn check_support(
        &mut self,
        membership: &MembershipState,
        from: ServerId,
        received: &ReceivedVote,
    ) {
        let ElectionPhase::Settled(settled) = &mut self.phase else {
            return;
        };
        if settled.is_synced || settled.has_lost_support {
            return;
        }
        let me = self.config.me;
        let has_lost_support = if settled.state == ServerState::Leading {
            if received.vote.leader == me {
                settled.supporters.insert(from);
            } else {
                settled.supporters.remove(&from);
            }
            let is_supporter = |id| id == me || settled.supporters.contains(&id);
            let quorums = membership.election_quorums();
            !self.peers.can_elect(quorums, &settled.vote, is_supporter)
        } else {
            // The leader may still be LOOKING for a moment, because it has not counted the quorum
            // of this round yet.
            let may_not_know = received.round == settled.round
                && received.received_at < settled.decided_at + LEADER_LOOKING_TIMEOUT;
            let leads_still = received.vote.leader == from
                && (received.state == ServerState::Leading || may_not_know);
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

fn filter_voters(
    membership: &MembershipState,
    is_in: impl Fn(ServerId) -> bool,
) -> BTreeSet<ServerId> {
    let voters = membership.election_quorums().voters().iter().copied();
    voters.filter(|&id| is_in(id)).collect()
}
