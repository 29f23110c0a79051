//! Whole ensembles in memory. [`CoreEnsemble`] connects several cores with disks, links and
//! clients. [`InjectedFaults`] makes the links and the disks fail. There is one module of tests for
//! each topic.

// The harness.
mod clients;
mod disk;
mod effects;
mod faults;
mod limits;
mod logins;
mod membership;
mod network;

// The tests.
mod broadcast;
mod cluster_ids;
mod deadlines;
mod disconnects;
mod election;
mod epochs;
mod failover;
mod future_voters;
mod histories;
mod leader_changes;
mod local_sessions;
mod next_voters;
mod observer_masters;
mod old_files;
mod passwords;
mod read_only;
mod reconfig;
mod reconfig_in_progress;
mod sessions;
mod slowness;
mod start_delay;
mod synchronization;
mod unknown_servers;

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use alloc::{format, vec};
use core::time::Duration;

use bytes::{Bytes, BytesMut};
use zk_proto::quorum::{
    ClusterId, ElectionMessage, EnsembleConfig, FromLeader, FromLearner, HistoryStatus,
    Notification, ServerState,
};
use zk_proto::{
    ConnectRequest, CreateMode, ErrorCode, OpCode, Reader, Record as _, ReplyHeader, Request,
    Response, ServerId, SessionId, Txn, TxnRecord, Xid, Zxid,
};

use self::clients::{EnsembleClient, resume_request};
use self::disk::{FakeDisk, LoggedTxn};
use self::faults::InjectedFaults;
use self::membership::{
    add_voter_request, learner_info, observer_line, own_line, participant_line,
    remove_server_request, with_reconfig_enabled,
};
use self::network::{LinkData, split_packets};
use super::standalone::connect_request;
use super::{
    create_ephemeral_request, create_op, create_request, delete_request, get_data_request,
    reconfig_request, set_data_request, sync_request,
};
use crate::election::ElectionConfig;
use crate::membership::KnownMemberships;
use crate::{
    ConnId, Core, CoreConfig, DisconnectCause, HistoryConflict, Input, InputTime,
    LearnerDropReason, LearnerPort, LeaveReason, MemberSettings, QuorumInput, QuorumLink,
    QuorumWarning, ViewId,
};

const TICK: Duration = Duration::from_millis(100);
/// No input causes so many packets and writes.
const ROUNDS_MAX: u32 = 100_000;

/// Servers with their disks, the links between them, and a clock that only the test advances.
struct CoreEnsemble {
    servers: BTreeMap<ServerId, CoreServer>,
    /// The membership with which a server starts if its disk has none.
    config: EnsembleConfig,
    /// The settings of all servers. A server reads them when it starts.
    core_config: CoreConfig,
    settings: MemberSettings,
    faults: InjectedFaults,
    now: InputTime,
    /// The learner and the leader of each link.
    links: BTreeMap<QuorumLink, (ServerId, ServerId)>,
    /// The votes and heartbeats in flight, with their senders and receivers.
    votes: VecDeque<(ServerId, ServerId, ElectionMessage)>,
    /// The data in flight on links, with its receivers.
    in_flight: VecDeque<(QuorumLink, ServerId, LinkData)>,
    /// The snapshots that [`InjectedFaults::delays_snapshots`] has stopped.
    delayed_snapshots: Vec<(QuorumLink, ServerId, LinkData)>,
    /// The view of each snapshot that a leader has sent.
    transferred_views: BTreeMap<QuorumLink, ViewId>,
    /// The searches that [`InjectedFaults::delays_log_reads`] has stopped: the server that searches
    /// its log, and the link to the learner.
    delayed_log_reads: Vec<(ServerId, QuorumLink)>,
    /// The transactions that were proposed on each link since NEWLEADER, until UPTODATE.
    proposed: BTreeMap<QuorumLink, BTreeSet<Zxid>>,
    /// The number of the newest link, connection or history.
    last_id: u64,
    /// The servers that left their roles, with the time and the reason.
    roles_left: Vec<(ServerId, Duration, LeaveReason)>,
    /// The servers that stopped because no quorum has their history.
    stopped: BTreeMap<ServerId, HistoryConflict>,
    /// For each expired session, the server that has reported it.
    expiry_reporters: Vec<ServerId>,
    /// The warnings of each server.
    warnings: Vec<(ServerId, QuorumWarning)>,
}

#[derive(Default)]
struct CoreServer {
    /// `None` while the server is down.
    core: Option<Core>,
    disk: FakeDisk,
    replies: Vec<(ConnId, ReplyHeader, Response)>,
    /// The session of each connection that the server has accepted.
    sessions: BTreeMap<ConnId, SessionId>,
    /// The connection and the path of each watch event.
    events: Vec<(ConnId, String)>,
    closed_conns: BTreeSet<ConnId>,
    disconnect_causes: Vec<DisconnectCause>,
    /// Connections for which the server has cancelled the disconnect timeout.
    cancelled_disconnect_timeouts: BTreeSet<ConnId>,
}

impl CoreEnsemble {
    /// Starts servers that have no data. The voters have the lowest ids.
    fn new(voters: i64, observers: i64) -> Self {
        let ids = (1..=voters + observers).map(ServerId);
        let members: Vec<_> = ids
            .clone()
            .map(|id| {
                if id.0 <= voters {
                    participant_line(id)
                } else {
                    observer_line(id)
                }
            })
            .collect();
        let entries = members.iter().map(|line| line.split_once('=').unwrap());
        let mut ensemble = Self {
            servers: ids.map(|id| (id, CoreServer::default())).collect(),
            config: EnsembleConfig::from_entries(entries).unwrap(),
            core_config: CoreConfig {
                tick: TICK,
                session_timeout_min: TICK * 2,
                session_timeout_max: TICK * 200,
                turn_steps: 4,
                // `resume_request` computes the password from the id.
                session_passwords: crate::SessionPasswords::APACHE_FOR_ALL,
                ..CoreConfig::default()
            },
            settings: MemberSettings {
                id: ServerId(0),
                own_line: own_line(ServerId(0)),
                tick: TICK,
                init_limit: 10,
                sync_limit: 5,
                leader_serves: true,
                recent_txns: 500,
                failover_timeout: Duration::from_millis(500),
                voters_min: 2,
                has_observer_masters: false,
                read_only_after: None,
                dial_delay: Duration::from_millis(10),
                force_snapshot_sync: false,
                epoch_txns_max: MemberSettings::EPOCH_TXNS_MAX,
                history: HistoryStatus::default(),
                presumes_our_members: false,
                unused_cluster_id: ClusterId(0),
                awaited_voters: Vec::new(),
            },
            faults: InjectedFaults::default(),
            now: InputTime {
                monotonic: Duration::from_secs(1_000),
                wall_ms: 1_700_000_000_000,
            },
            links: BTreeMap::new(),
            votes: VecDeque::new(),
            in_flight: VecDeque::new(),
            delayed_snapshots: Vec::new(),
            transferred_views: BTreeMap::new(),
            delayed_log_reads: Vec::new(),
            proposed: BTreeMap::new(),
            last_id: 0,
            roles_left: Vec::new(),
            stopped: BTreeMap::new(),
            expiry_reporters: Vec::new(),
            warnings: Vec::new(),
        };
        ensemble.start_all(ensemble.ids());
        ensemble
    }

    /// Starts servers that have no data, and waits until one of them leads.
    fn with_leader(voters: i64, observers: i64) -> Self {
        let mut ensemble = Self::new(voters, observers);
        ensemble.run_for(Duration::from_millis(600));
        ensemble
    }

    /// Starts servers with a change to their settings, and waits until one of them leads.
    fn with_settings(
        voters: i64,
        observers: i64,
        change: impl FnOnce(&mut MemberSettings),
    ) -> Self {
        let mut ensemble = Self::new(voters, observers);
        change(&mut ensemble.settings);
        ensemble.restart_all();
        ensemble
    }

    fn start(&mut self, id: ServerId) {
        let core_config = CoreConfig {
            server_id: u8::try_from(id.0).unwrap(),
            ..self.core_config.clone()
        };
        self.last_id += 1;
        let disk = &self.servers[&id].disk;
        let settings = MemberSettings {
            id,
            own_line: own_line(id),
            history: disk.status.clone(),
            presumes_our_members: disk.presumes_our_members,
            unused_cluster_id: ClusterId(u128::from(self.last_id) << 64),
            ..self.settings.clone()
        };
        let election = ElectionConfig {
            empty_candidate_wait: TICK * 2,
            ..ElectionConfig::new(id)
        };
        let active = disk.config.as_ref().unwrap_or(&self.config).clone();
        let core = Core::ensemble_member(
            core_config,
            settings,
            election,
            KnownMemberships::new(active, disk.next_config.clone()),
            (disk.accepted_epoch, disk.current_epoch),
            disk.recover(),
            self.now,
        );
        self.servers.get_mut(&id).unwrap().core = Some(core);
        self.faults.isolated.remove(&id);
        self.connect_election_links(id);
        for other in self.ids_except(id) {
            if !self.can_reach(id, other) {
                self.handle_quorum_input(id, QuorumInput::VoterUnreachable(other));
            }
        }
        self.perform_effects(id);
    }

    fn start_and_run(&mut self, id: ServerId, time: Duration) {
        self.start(id);
        self.run_for(time);
    }

    fn restart(&mut self, id: ServerId) {
        self.kill(id);
        self.start(id);
    }

    fn start_all(&mut self, ids: impl IntoIterator<Item = ServerId>) {
        for id in ids {
            self.start(id);
        }
    }

    /// Cuts the power of a server. Everything that is not flushed is lost.
    fn kill(&mut self, id: ServerId) {
        let server = self.servers.get_mut(&id).unwrap();
        server.core = None;
        server.disk.unflushed.clear();
        self.break_links(id);
    }

    fn kill_all(&mut self, ids: impl IntoIterator<Item = ServerId>) {
        for id in ids {
            self.kill(id);
        }
    }

    /// Stops the process of a server. Its connections stay open.
    fn freeze(&mut self, id: ServerId) {
        self.faults.frozen.insert(id, Vec::new());
    }

    /// Continues a frozen process. Its timers fire before it reads its connections.
    fn thaw(&mut self, id: ServerId) {
        let inputs = self.faults.frozen.remove(&id).unwrap();
        for input in [Input::Tick].into_iter().chain(inputs) {
            self.handle_input(id, input);
        }
    }

    /// Cuts the power of all servers, and ends the faults that come with it.
    fn lose_power(&mut self) {
        self.kill_all(self.ids());
        self.faults.silent.clear();
        self.faults.slow_disks = false;
        self.roles_left.clear();
    }

    /// Restarts all servers, so that changed settings apply, and waits until one of them leads.
    fn restart_all(&mut self) {
        self.kill_all(self.ids());
        self.start_all(self.ids());
        self.run_for(Duration::from_millis(600));
    }

    /// Passes an input to a server, if it is running.
    fn handle_input(&mut self, id: ServerId, input: Input) {
        if let Some(inputs) = self.faults.frozen.get_mut(&id) {
            return inputs.extend((!matches!(input, Input::Tick)).then_some(input));
        }
        let now = self.now;
        let server = self.servers.get_mut(&id);
        if let Some(core) = server.and_then(|server| server.core.as_mut()) {
            core.handle(now, input);
            while core.next_deadline() == Some(Duration::ZERO) {
                core.handle(now, Input::Tick);
            }
            self.perform_effects(id);
        }
    }

    fn handle_quorum_input(&mut self, id: ServerId, input: QuorumInput) {
        self.handle_input(id, Input::Quorum(input));
    }

    /// Delivers packets and flushes disks until nothing changes any more.
    fn run_until_idle(&mut self) {
        for _ in 0..ROUNDS_MAX {
            let mut has_changed = self.deliver_next();
            if !self.faults.slow_disks {
                has_changed |= self.flush_all(self.ids());
            }
            if !has_changed {
                return;
            }
        }
        let newest: Vec<_> = self.roles_left.iter().rev().take(10).collect();
        panic!("the servers do not come to rest, last role changes: {newest:?}");
    }

    /// Ends [`InjectedFaults::slow_disks`], and runs the servers until they are idle.
    fn resume_disks(&mut self) {
        self.faults.slow_disks = false;
        self.run_until_idle();
    }

    /// Flushes the disks of these servers, and runs all servers until they are idle.
    fn flush_and_deliver(&mut self, ids: impl IntoIterator<Item = ServerId>) {
        self.flush_all(ids);
        self.run_until_idle();
    }

    /// Lets time pass.
    fn run_for(&mut self, time: Duration) {
        let end = self.now.monotonic + time;
        self.run_until_idle();
        while self.now.monotonic < end {
            self.now.monotonic += Duration::from_millis(5);
            self.now.wall_ms += 5;
            for id in self.ids() {
                let core = self.servers[&id].core.as_ref();
                let deadline = core.and_then(Core::next_deadline);
                if deadline.is_some_and(|at| at <= self.now.monotonic) {
                    self.handle_input(id, Input::Tick);
                }
            }
            self.run_until_idle();
        }
    }

    fn ids(&self) -> Vec<ServerId> {
        self.servers.keys().copied().collect()
    }

    fn ids_except(&self, excluded: ServerId) -> Vec<ServerId> {
        let mut ids = self.ids();
        ids.retain(|&id| id != excluded);
        ids
    }

    fn is_up(&self, id: ServerId) -> bool {
        self.servers[&id].core.is_some() && !self.faults.isolated.contains(&id)
    }

    fn core(&self, id: ServerId) -> &Core {
        self.servers[&id].core.as_ref().unwrap()
    }

    /// The only server that leads and serves.
    fn leader(&self) -> ServerId {
        let leads = |id: &ServerId| {
            let core = self.servers[id].core.as_ref();
            let core = core.filter(|_| !self.faults.frozen.contains_key(id));
            core.is_some_and(|core| core.state() == Some(ServerState::Leading) && core.is_serving())
        };
        let leaders: Vec<_> = self.ids().into_iter().filter(leads).collect();
        assert_eq!(leaders.len(), 1, "leaders: {leaders:?}");
        leaders[0]
    }

    fn followers(&self) -> Vec<ServerId> {
        let mut ids = self.ids_except(self.leader());
        ids.retain(|&id| self.is_up(id) && self.core(id).state() == Some(ServerState::Following));
        ids
    }

    fn follower_array<const N: usize>(&self) -> [ServerId; N] {
        self.followers().try_into().unwrap()
    }

    /// Checks that only this server has left its role, once, and for this reason.
    #[track_caller]
    fn assert_only_role_left(&self, id: ServerId, reason: &LeaveReason) {
        let left = self.roles_left.iter().map(|(id, _, reason)| (*id, reason));
        assert_eq!(left.collect::<Vec<_>>(), [(id, reason)]);
    }

    #[track_caller]
    fn assert_state(&self, id: ServerId, state: ServerState) {
        assert_eq!(self.core(id).state(), Some(state), "{id}");
    }

    fn has_node(&self, id: ServerId, path: &str) -> bool {
        self.core(id).tree().get(path).is_some()
    }

    /// Whether the server has each of these znodes.
    fn has_nodes<const N: usize>(&self, id: ServerId, paths: [&str; N]) -> [bool; N] {
        paths.map(|path| self.has_node(id, path))
    }

    /// Checks that all running servers have the same tree and the same log.
    fn assert_converged(&self) {
        let mut up = self.ids();
        up.retain(|&id| self.is_up(id));
        let state = |id: ServerId| {
            let core = self.core(id);
            (
                core.last_zxid(),
                core.tree().digest(),
                core.global_session_count(),
            )
        };
        for &id in &up {
            assert_eq!(state(id), state(up[0]), "{id} and {}", up[0]);
            assert_eq!(self.core(id).counters().digest_mismatches, 0);
            let (ours, theirs) = (self.disk(id), self.disk(up[0]));
            assert_eq!(ours.history(), theirs.history(), "{id} and {}", up[0]);
        }
    }
}
