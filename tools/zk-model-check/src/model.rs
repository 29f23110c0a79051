//! The states of an ensemble, the actions between them, and the properties.

use std::collections::BTreeMap;
use std::fmt;
use std::num::NonZero;
use std::sync::{Arc, Mutex};

use stateright::{Checker as _, Model, Property};
use zk_proto::quorum::{ClusterId, EnsembleConfig, HistoryStage, HistoryTag};
use zk_proto::{ServerId, Zxid};
use zk_server_core::quorum::Membership;

use crate::election::{ElectionOutcome, hash_of_inputs, run_election};
use crate::epoch::{EpochStage, RunningEpoch};
use crate::mistakes::{Mistake, Promise};
use crate::scenario::{Bounds, Rule, Scenario};
use crate::server::{Server, Txn};
use crate::transfer::{Transfer, TransferMode};

const PROPERTY: &str = "no violation";
const FIRST_LEADER: ServerId = ServerId(2);

#[derive(Debug)]
pub(crate) struct EnsembleModel {
    scenario: Scenario,
    memberships: Vec<EnsembleConfig>,
    bounds: Bounds,
    removed_rule: Option<Rule>,
    /// The promise before any mistake.
    promise: Promise,
    /// The same servers meet in many states. The key is the hash of an election's inputs.
    elections: Mutex<BTreeMap<u64, Arc<ElectionOutcome>>>,
}

#[derive(Debug, Clone, PartialEq, Hash)]
pub(crate) struct EnsembleState {
    servers: BTreeMap<ServerId, Arc<Server>>,
    pub(crate) epoch: Option<RunningEpoch>,
    /// Everything that leaders have committed.
    committed: Vec<Txn>,
    promise: Promise,
    /// The server that has data of another ensemble.
    attacker: Option<ServerId>,
    remaining: Bounds,
    pub(crate) violation: Option<Violation>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Violation {
    /// A leader lacks a committed transaction, so two servers commit different ones.
    CommitLost,
    /// A server replaces a transaction that it knows to be committed, and raises no alert.
    CommitReplacedInSilence,
    /// A connected quorum with intact data gets no leader that serves.
    NoLeader,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Action {
    /// These servers reach each other, hold an election, and accept the winner's epoch.
    Elect(Vec<ServerId>),
    /// Like `Elect`, but nothing fails until the leader serves. The run ends there.
    ElectWithoutFaults(Vec<ServerId>),
    Synchronize(ServerId, TransferMode),
    CrashAfterSyncActions(ServerId, TransferMode, usize),
    BeginBroadcast,
    ProposeWrite,
    ProposeReconfig(usize),
    Commit,
    ReceivePacket(ServerId),
    CrashBeforeLoggingReconfig(ServerId),
    LoseLink(ServerId),
    EndEpoch,
    MakeMistake(ServerId, Mistake),
}

/// The result of a check.
#[derive(Debug)]
pub(crate) struct CheckResult {
    pub(crate) state_count: usize,
    /// A shortest way to a violation.
    pub(crate) counterexample: Option<(Violation, Vec<Action>)>,
}

impl EnsembleModel {
    pub(crate) fn new(scenario: Scenario, bounds: Bounds, removed_rule: Option<Rule>) -> Self {
        Self {
            scenario,
            memberships: scenario.memberships(),
            bounds,
            removed_rule,
            promise: Promise::Progress,
            elections: Mutex::default(),
        }
    }

    /// Does not demand progress, so that the check reaches the faults of safety behind it.
    pub(crate) fn only_safety(self) -> Self {
        let promise = Promise::OneHistory;
        Self { promise, ..self }
    }

    /// Explores all states, or those up to the first violation.
    pub(crate) fn check(self) -> CheckResult {
        let threads = std::thread::available_parallelism().map_or(1, NonZero::get);
        let checker = self.checker().threads(threads).spawn_bfs().join();
        let counterexample = checker.discovery(PROPERTY).map(|path| {
            let violation = path
                .last_state()
                .violation
                .expect("the property has failed");
            (violation, path.into_actions())
        });
        CheckResult {
            state_count: checker.unique_state_count(),
            counterexample,
        }
    }

    pub(crate) const fn removed_rule(&self) -> Option<Rule> {
        self.removed_rule
    }

    pub(crate) fn has(&self, rule: Rule) -> bool {
        self.removed_rule != Some(rule)
    }

    pub(crate) fn server_ids(&self) -> impl Iterator<Item = ServerId> {
        self.scenario.server_ids()
    }

    /// The membership that a transaction proposes, if it is a reconfig.
    pub(crate) fn membership_of(&self, txn: Txn) -> Option<EnsembleConfig> {
        let config = self.memberships.get(txn.membership?)?;
        Some(config.clone().with_version(txn.zxid))
    }

    /// The first configuration file of a server. It lists the first members, and the server itself.
    pub(crate) fn first_file(&self, id: ServerId) -> EnsembleConfig {
        let first = self.memberships.first().expect("a scenario has one");
        if first.servers().contains_key(&id) {
            return first.clone();
        }
        let text = format!("server.{id}=h{id}:1:2\n{first}");
        text.parse().expect("the lines are valid")
    }

    /// A server at the start of the run. The first members have committed a write in epoch 1. The
    /// other servers are empty, and wait for data.
    pub(crate) fn first_server(&self, id: ServerId) -> Server {
        let file = self.first_file(id);
        if Some(&file) != self.memberships.first() {
            let mut server = Server::empty(id, file);
            server.history.is_incomplete = true;
            return server;
        }
        let mut server = Server::empty(id, file.with_version(Zxid::of_epoch(1)));
        server.log.push(Txn {
            zxid: Zxid::of_epoch(1).next(),
            leader: FIRST_LEADER,
            membership: None,
        });
        server.committed_zxid = server.last_zxid();
        server.accepted_epoch = 1;
        server.current_epoch = 1;
        server.history.tag = Some(HistoryTag::new(ClusterId(1), HistoryStage::Established));
        server
    }

    fn elect(&self, state: &EnsembleState, ids: &[ServerId]) -> Arc<ElectionOutcome> {
        let servers: Vec<_> = ids.iter().map(|&id| state.server(id)).collect();
        let key = hash_of_inputs(self, &servers);
        let elections = || self.elections.lock().expect("no thread has panicked");
        if let Some(outcome) = elections().get(&key) {
            return Arc::clone(outcome);
        }
        let outcome = Arc::new(run_election(self, &servers));
        elections().insert(key, Arc::clone(&outcome));
        outcome
    }

    fn push_actions_between_epochs(&self, state: &EnsembleState, actions: &mut Vec<Action>) {
        for ids in self.server_sets() {
            if state.is_worth_an_election(&ids) {
                actions.push(Action::Elect(ids.clone()));
                actions.push(Action::ElectWithoutFaults(ids));
            }
        }
        for id in self.server_ids() {
            if state.remaining.mistakes > 0 && !state.server(id).is_empty() {
                let mistakes = Mistake::all(self, state, id).into_iter();
                actions.extend(mistakes.map(|mistake| Action::MakeMistake(id, mistake)));
            }
        }
    }

    /// Packets arrive at once, in the order of the ids. Every other order needs a lost link.
    fn push_actions_in_epoch(&self, state: &EnsembleState, actions: &mut Vec<Action>) {
        actions.push(Action::EndEpoch);
        let mut ids = self.server_ids();
        if let Some(id) = ids.find(|&id| state.next_packet_index(self, id).is_some()) {
            actions.push(Action::ReceivePacket(id));
            actions.push(Action::CrashBeforeLoggingReconfig(id));
            actions.push(Action::LoseLink(id));
            return;
        }
        actions.extend([Action::BeginBroadcast, Action::Commit, Action::ProposeWrite]);
        actions.extend((0..self.memberships.len()).map(Action::ProposeReconfig));
        for id in self.server_ids() {
            let Some((leader, history)) = state.history_for(self, id) else {
                continue;
            };
            let modes = TransferMode::choices(history, state.server(id));
            for (index, &mode) in modes.iter().enumerate() {
                // After a complete transfer, the mode matters only if a file is replaced later.
                if index == 0 || state.remaining.mistakes > 0 {
                    actions.push(Action::Synchronize(id, mode));
                }
                let action_count =
                    Transfer::new(leader, history, state.server(id), mode).action_count();
                let crash = |count| Action::CrashAfterSyncActions(id, mode, count);
                actions.extend((1..action_count).map(crash));
            }
        }
    }

    /// Every set of servers.
    fn server_sets(&self) -> Vec<Vec<ServerId>> {
        let mut sets = vec![Vec::new()];
        for id in self.server_ids() {
            let with_id = |set: &Vec<ServerId>| [set.as_slice(), &[id]].concat();
            sets.extend(sets.iter().map(with_id).collect::<Vec<_>>());
        }
        sets
    }
}

impl Model for EnsembleModel {
    type State = EnsembleState;
    type Action = Action;

    fn init_states(&self) -> Vec<EnsembleState> {
        let servers = self.server_ids().map(|id| self.first_server(id));
        let servers = servers
            .map(|server| (server.id, Arc::new(server)))
            .collect();
        let epoch = RunningEpoch {
            leader: FIRST_LEADER,
            stage: EpochStage::Broadcast { committed_count: 1 },
            inboxes: BTreeMap::new(),
        };
        let mut state = EnsembleState {
            servers,
            epoch: Some(epoch),
            committed: self.first_server(FIRST_LEADER).log,
            promise: self.promise,
            attacker: None,
            remaining: self.bounds,
            violation: None,
        };
        let learners = self.scenario.opening_learners();
        if !learners.is_empty() {
            let opened = state.commit_second_membership(self, learners);
            opened.expect("the learners and the leader are a quorum");
        }
        vec![state]
    }

    fn actions(&self, state: &EnsembleState, actions: &mut Vec<Action>) {
        match state.epoch {
            None => self.push_actions_between_epochs(state, actions),
            Some(_) => self.push_actions_in_epoch(state, actions),
        }
    }

    fn next_state(&self, state: &EnsembleState, action: Action) -> Option<EnsembleState> {
        let remaining = action.spend(state.remaining)?;
        let mut next = state.clone();
        next.perform(self, action)?;
        // An action that only spends a bound leads to nothing new.
        (next != *state).then_some(EnsembleState { remaining, ..next })
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let holds = |_: &Self, state: &EnsembleState| state.violation.is_none();
        vec![Property::always(PROPERTY, holds)]
    }
}

impl Action {
    /// The bounds that remain after this action. `None` if it exceeds one.
    fn spend(&self, mut remaining: Bounds) -> Option<Bounds> {
        let count = match self {
            Self::Elect(_) => &mut remaining.elections,
            Self::ProposeWrite => &mut remaining.writes,
            Self::ProposeReconfig(_) => &mut remaining.reconfigs,
            Self::MakeMistake(..) => &mut remaining.mistakes,
            Self::CrashAfterSyncActions(..)
            | Self::CrashBeforeLoggingReconfig(_)
            | Self::LoseLink(_) => &mut remaining.crashes,
            Self::ElectWithoutFaults(_)
            | Self::Synchronize(..)
            | Self::BeginBroadcast
            | Self::Commit
            | Self::ReceivePacket(_)
            | Self::EndEpoch => return Some(remaining),
        };
        *count = count.checked_sub(1)?;
        Some(remaining)
    }
}

impl EnsembleState {
    pub(crate) fn server(&self, id: ServerId) -> &Server {
        self.servers.get(&id).expect("the scenario has this id")
    }

    pub(crate) fn server_mut(&mut self, id: ServerId) -> &mut Server {
        Arc::make_mut(self.servers.get_mut(&id).expect("the scenario has this id"))
    }

    /// Checks that a leader's committed transactions continue those of all earlier leaders.
    pub(crate) fn record_commits(&mut self, txns: Vec<Txn>) {
        if self.promise >= Promise::OneHistory && !txns.starts_with(&self.committed) {
            self.violation = Some(Violation::CommitLost);
        }
        self.committed = txns;
    }

    fn perform(&mut self, model: &EnsembleModel, action: Action) -> Option<()> {
        match action {
            Action::Elect(ids) => self.elect(model, &ids),
            Action::ElectWithoutFaults(ids) => {
                let must_serve = self.is_intact_quorum(&ids);
                if self.elect_without_faults(model, &ids).is_none() && must_serve {
                    self.violation = Some(Violation::NoLeader);
                }
                self.violation.map(drop)
            }
            Action::Synchronize(id, mode) => self.synchronize(model, id, mode, None),
            Action::CrashAfterSyncActions(id, mode, count) => {
                self.synchronize(model, id, mode, Some(count))
            }
            Action::BeginBroadcast => self.begin_broadcast(),
            Action::ProposeWrite => self.propose(model, None),
            Action::ProposeReconfig(index) => self.propose(model, Some(index)),
            Action::Commit => self.commit(model),
            Action::ReceivePacket(id) => self.receive(model, id, false),
            Action::CrashBeforeLoggingReconfig(id) => self.receive(model, id, true),
            Action::LoseLink(id) => self.epoch.as_mut()?.inboxes.remove(&id).map(drop),
            Action::EndEpoch => {
                self.end_epoch(model);
                Some(())
            }
            Action::MakeMistake(id, mistake) => {
                let server = mistake.apply(model, self, id);
                let promise = mistake.remaining_promise(self.server(id), &server);
                self.promise = self.promise.min(promise);
                self.attacker = (mistake == Mistake::OtherEnsemble).then_some(id);
                *self.server_mut(id) = server;
                Some(())
            }
        }
    }

    fn commit_second_membership(
        &mut self,
        model: &EnsembleModel,
        learners: &[ServerId],
    ) -> Option<()> {
        let connect = |&id| Action::Synchronize(id, TransferMode::Diff);
        let reconfig = [Action::ProposeReconfig(1), Action::Commit];
        for action in learners.iter().map(connect).chain(reconfig) {
            self.perform(model, action)?;
            for &id in learners {
                while self.receive(model, id, false).is_some() {}
            }
        }
        Some(())
    }

    fn elect(&mut self, model: &EnsembleModel, ids: &[ServerId]) -> Option<()> {
        let outcome = model.elect(self, ids);
        for (&id, (memberships, is_incomplete)) in ids.iter().zip(&outcome.servers) {
            let server = self.server_mut(id);
            server.memberships = memberships.clone();
            server.history.is_incomplete = *is_incomplete;
        }
        let (leader, followers) = outcome.winner.as_ref()?;
        self.discover(model, *leader, followers)
    }

    /// Returns `None` if no leader begins to serve.
    fn elect_without_faults(&mut self, model: &EnsembleModel, ids: &[ServerId]) -> Option<()> {
        self.elect(model, ids)?;
        // The future voters may have to wait for the current voters.
        for &id in ids.iter().chain(ids) {
            if let Some((_, history)) = self.history_for(model, id) {
                let mode = *TransferMode::choices(history, self.server(id)).first()?;
                self.synchronize(model, id, mode, None)?;
            }
        }
        self.begin_broadcast()
    }

    /// Whether the servers may get a leader, and each of them can influence that. Most of the time
    /// goes into elections, so the model leaves out the others.
    fn is_worth_an_election(&self, ids: &[ServerId]) -> bool {
        let intact = || {
            let servers = ids.iter().map(|&id| self.server(id));
            servers.filter(|server| server.is_intact())
        };
        let quorums = || intact().map(|server| server.memberships.quorums());
        let has_influence =
            |id| !self.server(id).is_empty() || quorums().any(|known| known.is_voter(id));
        let is_quorum = quorums().any(|known| known.is_joint_quorum_by(|id| ids.contains(&id)));
        ids.iter().copied().all(has_influence) && (is_quorum || self.is_intact_quorum(ids))
    }

    /// Whether the servers must get a leader. They must be a quorum of the newest active membership
    /// and of each newer proposal, and their intact voters must overlap every quorum.
    fn is_intact_quorum(&self, ids: &[ServerId]) -> bool {
        let takes_part = |id| ids.contains(&id) && self.attacker != Some(id);
        let is_intact = |id| takes_part(id) && self.server(id).is_intact();
        let intact = || {
            let servers = self.servers.values();
            servers.filter(|server| is_intact(server.id))
        };
        let actives = intact().map(|server| server.memberships.active());
        let Some(active) = actives.max_by_key(|config| config.version()) else {
            return false;
        };
        let proposals = intact().filter_map(|server| server.memberships.proposed());
        let mut required = proposals
            .filter(|config| config.version() > active.version())
            .chain([active]);
        self.promise == Promise::Progress
            && intact().any(|server| server.history.tag.is_some())
            && required.all(|config| {
                Membership::from_config(config).can_begin_epoch(takes_part, is_intact)
            })
    }
}

impl fmt::Display for CheckResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some((violation, actions)) = &self.counterexample else {
            return write!(f, "  {} states, no violation", self.state_count);
        };
        write!(f, "  {violation:?} after {} states:", self.state_count)?;
        actions
            .iter()
            .try_for_each(|action| write!(f, "\n    {action:?}"))
    }
}
