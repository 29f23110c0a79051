//! Runs the production election and history guard on servers that reach only each other.
//!
//! Votes arrive in one fixed order, and none is lost. The model gets its other results from other
//! sets of servers: each candidate that a quorum accepts is the best one in that quorum.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use zk_proto::quorum::{EnsembleConfig, Notification, ServerState};
use zk_proto::{ServerId, Zxid};
use zk_server_core::election::history_guard::HistoryGuard;
use zk_server_core::election::{CandidateHistory, Election, ElectionConfig, ElectionEffect};

use crate::model::EnsembleModel;
use crate::scenario::Rule;
use crate::server::{Server, SharedMemberships};

/// An election without a leader after this time has failed. A stalled round ends after 3 seconds.
const ELECTION_TIME_MAX: Duration = Duration::from_secs(6);
/// The time that the other servers get to join a leader.
const JOIN_TIME: Duration = Duration::from_millis(300);
/// The time from the end of a role to the next election.
const ROLE_CHANGE_TIME: Duration = Duration::from_millis(500);

/// The end of an election.
#[derive(Debug)]
pub(crate) struct ElectionOutcome {
    /// For each server, its memberships and whether it is incomplete. Votes can change both.
    pub(crate) servers: Vec<(SharedMemberships, bool)>,
    /// The server that leads, and the other servers that have chosen it.
    pub(crate) winner: Option<(ServerId, Vec<ServerId>)>,
}

struct Voter {
    server: Server,
    election: Election,
    guard: HistoryGuard,
    /// When a server that has left its role begins the next election.
    begins_at: Option<Duration>,
}

/// A hash of everything on which the outcome of an election depends. Lineages and commits count
/// only through their comparison between two servers.
pub(crate) fn hash_of_inputs(model: &EnsembleModel, servers: &[&Server]) -> u64 {
    let mut hasher = DefaultHasher::new();
    let reports: Vec<_> = servers
        .iter()
        .map(|server| server.sent_report(model))
        .collect();
    for server in servers {
        (server.id, server.current_epoch, server.last_zxid()).hash(&mut hasher);
        (server.history.stage(), server.history.is_incomplete).hash(&mut hasher);
        server.memberships.hash(&mut hasher);
        let own = server.own_history();
        for (other, report) in servers.iter().zip(&reports) {
            let has_conflict = own.conflict_with(other.id, report).is_some();
            let lacks_commits = other.current_epoch > server.current_epoch
                && other.last_zxid() < server.committed_zxid;
            (has_conflict, lacks_commits).hash(&mut hasher);
        }
    }
    hasher.finish()
}

pub(crate) fn run_election(model: &EnsembleModel, servers: &[&Server]) -> ElectionOutcome {
    let ids: Vec<_> = servers.iter().map(|server| server.id).collect();
    let mut voters: BTreeMap<_, _> = servers
        .iter()
        .map(|&server| (server.id, Voter::start(model, server.clone(), &ids)))
        .collect();
    let mut now = Duration::ZERO;
    let mut leads_since = None;
    loop {
        exchange_votes(model, &mut voters, now);
        let has_leader = voters.values().any(Voter::is_leading);
        leads_since = has_leader.then(|| leads_since.unwrap_or(now));
        let end = leads_since.map_or(ELECTION_TIME_MAX, |since| since + JOIN_TIME);
        match voters.values().filter_map(Voter::next_deadline).min() {
            Some(deadline) if deadline <= end => now = now.max(deadline),
            _ => break,
        }
        for voter in voters.values_mut() {
            voter.on_tick(now);
        }
    }
    let leader = voters.values().find(|voter| voter.is_leading());
    let winner = leader.map(|leader| {
        let leader = leader.server.id;
        let followers = voters.values().filter(|voter| voter.follows(leader));
        (leader, followers.map(|voter| voter.server.id).collect())
    });
    let servers = voters
        .into_values()
        .map(|Voter { server, .. }| (server.memberships, server.history.is_incomplete))
        .collect();
    ElectionOutcome { servers, winner }
}

/// Delivers votes until no server sends another one.
fn exchange_votes(model: &EnsembleModel, voters: &mut BTreeMap<ServerId, Voter>, now: Duration) {
    let mut in_flight = VecDeque::new();
    for voter in voters.values_mut() {
        voter.perform_effects(model, now, &mut in_flight);
    }
    while let Some((from, to, vote)) = in_flight.pop_front() {
        if let Some(voter) = voters.get_mut(&to) {
            voter.on_vote(model, now, from, vote);
            voter.perform_effects(model, now, &mut in_flight);
        }
    }
}

impl Voter {
    fn start(model: &EnsembleModel, server: Server, reachable: &[ServerId]) -> Self {
        let mut voter = Self {
            election: Election::new(ElectionConfig::new(server.id)),
            guard: HistoryGuard::default(),
            begins_at: None,
            server,
        };
        let now = Duration::ZERO;
        let memberships = &voter.server.memberships;
        for peer in model.server_ids().filter(|&id| id != voter.server.id) {
            voter.election.on_connected(memberships, now, peer);
            if !reachable.contains(&peer) {
                voter.election.on_disconnected(memberships, peer);
                voter.election.on_unreachable(memberships, now, peer);
            }
        }
        voter.begin(now);
        voter
    }

    fn begin(&mut self, now: Duration) {
        self.begins_at = None;
        let server = &self.server;
        let void = server.history.is_incomplete.then_some(Zxid(-1));
        let candidate = CandidateHistory {
            zxid: void.unwrap_or(server.last_zxid()),
            epoch: server.current_epoch.into(),
        };
        self.election.begin(&server.memberships, now, candidate);
    }

    fn on_vote(
        &mut self,
        model: &EnsembleModel,
        now: Duration,
        from: ServerId,
        vote: Notification,
    ) {
        let Some(vote) = self.withhold_input_of_removed_rule(model, vote) else {
            return;
        };
        if model.has(Rule::EmptyBecomesIncomplete)
            && self.server.memberships.election_quorums().is_voter(from)
            && self.server.own_history().may_be_lost(&vote)
        {
            self.server.history.is_incomplete = true;
            self.begin(now);
        }
        let own = self.server.own_history();
        let memberships = self.server.memberships.to_mut();
        let verdict = self.guard.check_vote(&own, memberships, from, &vote);
        self.election
            .on_notification(memberships, now, from, &vote, verdict.conflict);
    }

    fn withhold_input_of_removed_rule(
        &self,
        model: &EnsembleModel,
        mut vote: Notification,
    ) -> Option<Notification> {
        let memberships = &self.server.memberships;
        let has_proposal = || vote.config == memberships.proposed().map(EnsembleConfig::to_string);
        let active = memberships.quorums().active();
        match model.removed_rule() {
            Some(Rule::VoteActivatesProposal) if has_proposal() => vote.config = None,
            Some(Rule::VoteAnnounces) if !has_proposal() => vote.config = None,
            Some(Rule::VoteForAnnouncedWeight)
                if !has_proposal()
                    && active.is_voter(vote.leader)
                    && !active.can_lead(vote.leader) =>
            {
                return None;
            }
            _ => {}
        }
        Some(vote)
    }

    fn perform_effects(
        &mut self,
        model: &EnsembleModel,
        now: Duration,
        in_flight: &mut VecDeque<(ServerId, ServerId, Notification)>,
    ) {
        let effects: Vec<_> = self.election.drain_effects().collect();
        for effect in effects {
            match effect {
                ElectionEffect::Send {
                    to,
                    mut notification,
                } => {
                    notification.history = Some(self.server.sent_report(model));
                    in_flight.push_back((self.server.id, to, notification));
                }
                ElectionEffect::SupportLost => {
                    self.election.withdraw_vote();
                    self.begins_at = Some(now + ROLE_CHANGE_TIME);
                }
                ElectionEffect::Decided(_) | ElectionEffect::MembershipChanged(_) => {}
            }
        }
    }

    fn next_deadline(&self) -> Option<Duration> {
        let deadline = self.election.next_deadline(&self.server.memberships);
        deadline.or(self.begins_at)
    }

    fn on_tick(&mut self, now: Duration) {
        if self.begins_at.is_some_and(|at| at <= now) {
            self.begin(now);
        }
        self.election.on_tick(&self.server.memberships, now);
    }

    fn is_leading(&self) -> bool {
        self.election.state() == ServerState::Leading
    }

    fn follows(&self, leader: ServerId) -> bool {
        let chosen = self.election.vote().map(|vote| vote.leader);
        self.election.state() == ServerState::Following && chosen == Some(leader)
    }
}
