//! A simulated ensemble for tests of elections. Every server runs the production code of
//! [`Election`] and [`ElectionLinks`]. One seed determines the whole run. Connections can be slow,
//! break or lose packets. Servers can crash and start again.
//!
//! The world also contains a small model of Zab, so that elections have consequences. A leader is
//! *established* once a quorum has joined it and no log in this quorum is more recent than its own.
//! Then it begins a new epoch and writes transactions. A transaction is committed when a quorum has
//! it.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use zk_proto::quorum::{EnsembleConfig, Notification, ServerState};
use zk_proto::{ServerId, Zxid};

use crate::election::links::{
    AcceptDecision, DialDecision, ElectionLinks, LinkEffect, LinkId, LinksConfig,
};
use crate::election::{CandidateHistory, Election, ElectionConfig, ElectionEffect, ElectionResult};
use crate::membership::{KnownMemberships, MembershipState};
use crate::quorum::Quorums;
use crate::util::random::SplitMix64;

/// Higher than every epoch in the logs with which the servers begin.
const FIRST_EPOCH: i64 = 10;
const JOIN_INTERVAL: Duration = Duration::from_millis(20);
const JOIN_TIMEOUT: Duration = Duration::from_secs(1);
const QUORUM_TIMEOUT: Duration = Duration::from_millis(1_500);

pub(super) struct ElectionWorld {
    pub(super) now: Duration,
    pub(super) random: SplitMix64,
    pub(super) servers: BTreeMap<ServerId, ElectionServer>,
    /// The last committed zxid. Every later leader must have it in its log.
    pub(super) committed: Zxid,
    pub(super) trace: Option<Vec<String>>,
    ensemble: EnsembleConfig,
    pub(super) quorums: Quorums,
    events: BTreeMap<(Duration, u64), ElectionWorldEvent>,
    sequence: u64,
    connections: BTreeMap<LinkId, ElectionConnection>,
    /// Pairs of servers whose packets to each other are lost.
    partitioned_pairs: BTreeSet<(ServerId, ServerId)>,
    delay_ms_max: u64,
    last_epoch: i64,
}

pub(super) struct ElectionServer {
    pub(super) is_up: bool,
    pub(super) role: ElectedRole,
    pub(super) epoch: i64,
    pub(super) zxid: Zxid,
    /// The results of all its elections, including those before a crash.
    pub(super) results: Vec<ElectionResult>,
    election: Election,
    membership: MembershipState,
    links: ElectionLinks<Notification>,
    /// Changes with each crash, so that events for a server before its crash are ignored.
    /// `generation` also changes with each election.
    incarnation: u64,
    generation: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ElectedRole {
    Looking,
    Leading {
        joined: BTreeSet<ServerId>,
        is_established: bool,
    },
    Following {
        leader: ServerId,
        has_joined: bool,
    },
}

struct ElectionConnection {
    dialler: ServerId,
    acceptor: ServerId,
    acceptor_incarnation: u64,
    /// The dialler's end and the acceptor's end. Each records whether it is closed, and when the
    /// last frame that was sent from it arrives.
    ends: [ConnectionEnd; 2],
}

#[derive(Default)]
struct ConnectionEnd {
    is_closed: bool,
    last_arrival: Duration,
}

#[derive(Debug)]
struct DialAttempt {
    from: ServerId,
    to: ServerId,
    incarnation: u64,
    timeout: Duration,
}

#[derive(Debug)]
enum ElectionWorldEvent {
    Start(ServerId),
    Dialled(DialAttempt),
    DialTimeout(DialAttempt),
    InitialMessage(LinkId),
    Frame {
        link: LinkId,
        to: ServerId,
        frame: Notification,
    },
    Written {
        link: LinkId,
        by: ServerId,
    },
    Closed {
        link: LinkId,
        at: ServerId,
    },
    Join {
        server: ServerId,
        generation: u64,
        until: Duration,
    },
    QuorumTimeout {
        server: ServerId,
        generation: u64,
    },
    Heartbeat,
}

impl ElectionWorld {
    /// Creates a world whose servers have not started and have empty logs.
    pub(super) fn new(seed: u64, ensemble: EnsembleConfig, delay_ms_max: u64) -> Self {
        let mut world = Self {
            now: Duration::from_secs(1),
            random: SplitMix64::new(seed),
            servers: BTreeMap::new(),
            committed: Zxid::ZERO,
            trace: None,
            quorums: Quorums::new(&ensemble, None),
            ensemble,
            events: BTreeMap::new(),
            sequence: 0,
            connections: BTreeMap::new(),
            partitioned_pairs: BTreeSet::new(),
            delay_ms_max,
            last_epoch: FIRST_EPOCH,
        };
        let ids: Vec<ServerId> = world.ensemble.servers().keys().copied().collect();
        for id in ids {
            let server = world.new_server(id, 0, Zxid::ZERO);
            world.servers.insert(id, server);
        }
        world.schedule(Duration::ZERO, ElectionWorldEvent::Heartbeat);
        world
    }

    fn new_server(&mut self, id: ServerId, epoch: i64, zxid: Zxid) -> ElectionServer {
        ElectionServer {
            is_up: false,
            role: ElectedRole::Looking,
            epoch,
            zxid,
            results: Vec::new(),
            election: Election::new(ElectionConfig::new(id)),
            membership: MembershipState::new(
                KnownMemberships::new(self.ensemble.clone(), None),
                false,
            ),
            links: ElectionLinks::new(LinksConfig::new(id, self.random.next_u64())),
            incarnation: self.random.next_u64(),
            generation: self.random.next_u64(),
        }
    }

    pub(super) fn start_within(&mut self, id: ServerId, ms: u64) {
        let wait = Duration::from_micros(self.random.next_below(ms * 1_000 + 1));
        self.schedule(wait, ElectionWorldEvent::Start(id));
    }

    /// Runs until `is_done` returns true. Returns how long that took, or `None` if it took longer
    /// than `limit`.
    pub(super) fn run_until(
        &mut self,
        limit: Duration,
        is_done: impl Fn(&Self) -> bool,
    ) -> Option<Duration> {
        let (begin, until) = (self.now, self.now + limit);
        while !is_done(self) {
            let ticks = self.servers.iter().filter(|(_, server)| server.is_up);
            let tick = ticks
                .filter_map(|(&id, server)| Some((server.deadline()?, id)))
                .min();
            let event = self.events.first_key_value().map(|(&(at, _), _)| at);
            let next = [tick.map(|(at, _)| at), event].into_iter().flatten().min();
            let Some(next) = next.filter(|&at| at <= until) else {
                self.now = until;
                return None;
            };
            self.now = self.now.max(next);
            match tick.filter(|&(at, _)| at == next) {
                Some((_, id)) => self.tick(id),
                None => {
                    let (_, event) = self.events.pop_first().expect("an event is due");
                    self.on_event(event);
                }
            }
        }
        Some(self.now - begin)
    }

    pub(super) fn run_for(&mut self, time: Duration) {
        let done = self.run_until(time, |_| false);
        assert_eq!(done, None);
    }

    /// The leader that has begun its epoch, if there is one.
    pub(super) fn leader(&self) -> Option<ServerId> {
        let is_established = |role: &ElectedRole| {
            matches!(
                role,
                ElectedRole::Leading {
                    is_established: true,
                    ..
                }
            )
        };
        let mut leaders = self
            .servers
            .iter()
            .filter(|(_, it)| is_established(&it.role));
        Some(*leaders.next()?.0)
    }

    /// The leader that all other servers follow, if there is one.
    pub(super) fn common_leader(&self) -> Option<ServerId> {
        let leader = self.leader()?;
        let follows = |role: &ElectedRole| {
            *role
                == ElectedRole::Following {
                    leader,
                    has_joined: true,
                }
        };
        let all = self
            .servers
            .iter()
            .all(|(&id, it)| it.is_up && (id == leader || follows(&it.role)));
        all.then_some(leader)
    }

    pub(super) fn crash(&mut self, id: ServerId) {
        self.add_trace(|| format!("{id} crashes"));
        let (epoch, zxid) = (self.servers[&id].epoch, self.servers[&id].zxid);
        let server = self.new_server(id, epoch, zxid);
        let before = self.servers.insert(id, server).expect("it is a member");
        self.server(id).results = before.results;
        let links: Vec<LinkId> = self.connections.keys().copied().collect();
        for link in links {
            self.close_end(link, id);
        }
    }

    pub(super) fn partition(&mut self, a: ServerId, b: ServerId) {
        self.add_trace(|| format!("packets between {a} and {b} are lost"));
        self.partitioned_pairs.insert((a.min(b), a.max(b)));
    }

    pub(super) fn heal(&mut self) {
        self.add_trace(|| "all servers can reach each other".into());
        self.partitioned_pairs.clear();
    }

    /// Breaks a random open connection at both ends.
    pub(super) fn break_random_connection(&mut self) {
        let open = u64::try_from(self.connections.len()).expect("connections are few");
        let picked = self.random.next_below(open.max(1));
        let picked = usize::try_from(picked).expect("the index is below their number");
        if let Some((&link, connection)) = self.connections.iter().nth(picked) {
            for at in [connection.dialler, connection.acceptor] {
                self.schedule(Duration::ZERO, ElectionWorldEvent::Closed { link, at });
            }
        }
    }

    fn can_reach(&self, a: ServerId, b: ServerId) -> bool {
        self.servers[&a].is_up && self.servers[&b].is_up && !self.is_partitioned(a, b)
    }

    fn is_partitioned(&self, a: ServerId, b: ServerId) -> bool {
        self.partitioned_pairs.contains(&(a.min(b), a.max(b)))
    }

    fn schedule(&mut self, wait: Duration, event: ElectionWorldEvent) {
        self.sequence += 1;
        self.events.insert((self.now + wait, self.sequence), event);
    }

    fn random_delay(&mut self) -> Duration {
        let is_slow = self.random.next_below(20) == 0;
        let most = if is_slow { self.delay_ms_max } else { 2 };
        Duration::from_micros(100 + self.random.next_below(most * 1_000))
    }

    fn add_trace(&mut self, text: impl FnOnce() -> String) {
        let now = self.now;
        if let Some(trace) = &mut self.trace {
            trace.push(format!("{now:?} {}", text()));
        }
    }

    fn server(&mut self, id: ServerId) -> &mut ElectionServer {
        self.servers.get_mut(&id).expect("it is a member")
    }

    fn tick(&mut self, id: ServerId) {
        let now = self.now;
        let server = self.server(id);
        server.election.on_tick(&server.membership, now);
        server.links.on_tick(now);
        self.perform_effects(id);
    }

    fn on_event(&mut self, event: ElectionWorldEvent) {
        let now = self.now;
        match event {
            ElectionWorldEvent::Start(id) => self.start_server(id),
            ElectionWorldEvent::Dialled(dial) => self.on_dialled(dial),
            ElectionWorldEvent::DialTimeout(dial) => {
                if self.servers[&dial.from].incarnation == dial.incarnation {
                    self.fail_dial(dial.from, dial.to);
                }
            }
            ElectionWorldEvent::InitialMessage(link) => self.on_initial_message(link),
            ElectionWorldEvent::Frame { link, to, frame } => self.on_frame(link, to, &frame),
            ElectionWorldEvent::Written { link, by } => {
                let peer = self
                    .connections
                    .get(&link)
                    .map(|connection| connection.peer_of(by));
                if let Some(peer) = peer {
                    self.server(by).links.on_written(peer, link);
                    self.perform_effects(by);
                }
            }
            ElectionWorldEvent::Closed { link, at } => {
                let Some(connection) = self.connections.get(&link) else {
                    return;
                };
                let peer = connection.peer_of(at);
                self.close_end(link, at);
                self.server(at).links.on_closed(now, peer, link);
                self.perform_effects(at);
            }
            ElectionWorldEvent::Join {
                server,
                generation,
                until,
            } => self.join_leader(server, generation, until),
            ElectionWorldEvent::QuorumTimeout { server, generation } => {
                let it = self.server(server);
                let is_waiting = matches!(
                    it.role,
                    ElectedRole::Leading {
                        is_established: false,
                        ..
                    }
                );
                if it.is_up && it.generation == generation && is_waiting {
                    self.begin_election(server);
                }
            }
            ElectionWorldEvent::Heartbeat => self.heartbeat(),
        }
    }

    fn start_server(&mut self, id: ServerId) {
        if self.servers[&id].is_up {
            return;
        }
        let (now, voters) = (self.now, self.quorums.voters().clone());
        let server = self.server(id);
        server.is_up = true;
        server.links.set_members(now, voters);
        self.begin_election(id);
    }

    fn begin_election(&mut self, id: ServerId) {
        let now = self.now;
        let server = self.server(id);
        server.generation += 1;
        server.role = ElectedRole::Looking;
        let (zxid, epoch) = (server.zxid, server.epoch);
        let candidate = CandidateHistory { zxid, epoch };
        server.election.begin(&server.membership, now, candidate);
        self.add_trace(|| format!("{id} looks for a leader, with {zxid} and epoch {epoch}"));
        self.perform_effects(id);
    }

    /// Performs the effects of the server's election and links, as the real server does.
    fn perform_effects(&mut self, id: ServerId) {
        loop {
            let server = self.server(id);
            let effects: Vec<ElectionEffect> = server.election.drain_effects().collect();
            if !effects.is_empty() {
                for effect in effects {
                    self.perform_election_effect(id, effect);
                }
            } else if let Some(effect) = server.links.next_effect() {
                self.perform_link_effect(id, effect);
            } else {
                return;
            }
        }
    }

    fn perform_election_effect(&mut self, id: ServerId, effect: ElectionEffect) {
        match effect {
            ElectionEffect::Send { to, notification } => {
                self.server(id).links.send(to, notification);
            }
            ElectionEffect::Decided(decision) => self.on_decided(id, decision),
            ElectionEffect::SupportLost => {
                self.add_trace(|| format!("{id} loses the support of a quorum"));
                self.begin_election(id);
            }
            ElectionEffect::MembershipChanged(change) => panic!("{change:?}"),
        }
    }

    fn perform_link_effect(&mut self, id: ServerId, effect: LinkEffect<Notification>) {
        let now = self.now;
        let server = self.server(id);
        match effect {
            LinkEffect::Up { peer } => server.election.on_connected(&server.membership, now, peer),
            LinkEffect::Down { peer } => server.election.on_disconnected(&server.membership, peer),
            LinkEffect::Unreachable { peer } => {
                server
                    .election
                    .on_unreachable(&server.membership, now, peer)
            }
            LinkEffect::Close { link } => self.close_end(link, id),
            LinkEffect::Dial { peer, timeout, .. } => {
                let (from, to, incarnation) = (id, peer, server.incarnation);
                let wait = self.random_delay();
                let dial = DialAttempt {
                    from,
                    to,
                    incarnation,
                    timeout,
                };
                self.schedule(wait, ElectionWorldEvent::Dialled(dial));
            }
            LinkEffect::Write {
                peer,
                link,
                message,
            } => self.send_notification(id, peer, link, message),
        }
    }

    fn send_notification(
        &mut self,
        from: ServerId,
        to: ServerId,
        link: LinkId,
        frame: Notification,
    ) {
        self.add_trace(|| format!("{from} to {to}: {}", format_vote(&frame)));
        let (now, delay) = (self.now, self.random_delay());
        let Some(connection) = self.connections.get_mut(&link) else {
            return;
        };
        let end = connection.end_mut(from);
        end.last_arrival = end.last_arrival.max(now + delay);
        let wait = end.last_arrival - now;
        self.schedule(wait, ElectionWorldEvent::Frame { link, to, frame });
        self.schedule(
            Duration::from_micros(50),
            ElectionWorldEvent::Written { link, by: from },
        );
    }

    fn on_dialled(&mut self, dial: DialAttempt) {
        let DialAttempt { from, to, .. } = dial;
        if self.servers[&from].incarnation != dial.incarnation {
            return;
        }
        if self.is_partitioned(from, to) {
            return self.schedule(dial.timeout, ElectionWorldEvent::DialTimeout(dial));
        }
        if !self.servers[&to].is_up {
            return self.fail_dial(from, to);
        }
        let now = self.now;
        self.sequence += 1;
        let link = LinkId(self.sequence);
        let became = self.server(from).links.on_dialled(now, to, link);
        self.add_trace(|| format!("{from} dialled {to}: {became:?}"));
        if became != DialDecision::Drop {
            let delay = self.random_delay();
            let last_arrival = now + delay;
            let dialler = ConnectionEnd {
                last_arrival,
                ..ConnectionEnd::default()
            };
            let connection = ElectionConnection {
                dialler: from,
                acceptor: to,
                acceptor_incarnation: self.servers[&to].incarnation,
                ends: [dialler, ConnectionEnd::default()],
            };
            self.connections.insert(link, connection);
            self.schedule(delay, ElectionWorldEvent::InitialMessage(link));
        }
        if became == DialDecision::Announce {
            self.close_end(link, from);
        }
        self.perform_effects(from);
    }

    fn fail_dial(&mut self, from: ServerId, to: ServerId) {
        let now = self.now;
        self.server(from).links.on_dial_failed(now, to);
        self.perform_effects(from);
    }

    /// Handles the arrival of a connection's initial message.
    fn on_initial_message(&mut self, link: LinkId) {
        let Some(connection) = self.connections.get(&link) else {
            return;
        };
        let (from, to, now) = (connection.dialler, connection.acceptor, self.now);
        if self.servers[&to].incarnation != connection.acceptor_incarnation {
            return self.close_end(link, to);
        }
        if self.is_partitioned(from, to) {
            return self.lose_packet(link);
        }
        let became = self
            .server(to)
            .links
            .on_accepted(now, link, from, Vec::new());
        self.add_trace(|| format!("{to} accepts {from}: {became:?}"));
        if became != AcceptDecision::Keep(from) {
            self.close_end(link, to);
        }
        self.perform_effects(to);
    }

    fn on_frame(&mut self, link: LinkId, to: ServerId, frame: &Notification) {
        let Some(connection) = self.connections.get_mut(&link) else {
            return;
        };
        let from = connection.peer_of(to);
        if connection.end_mut(to).is_closed {
            return self.close_end(link, to);
        }
        if self.is_partitioned(from, to) {
            return self.lose_packet(link);
        }
        let now = self.now;
        let server = self.server(to);
        if server.links.is_current(from, link) {
            server
                .election
                .on_notification(&mut server.membership, now, from, frame);
            self.perform_effects(to);
        }
    }

    /// Handles a lost packet: both ends close the connection after a while.
    fn lose_packet(&mut self, link: LinkId) {
        let (a, b) = (
            self.connections[&link].dialler,
            self.connections[&link].acceptor,
        );
        for at in [a, b] {
            let wait = Duration::from_millis(500 + self.random.next_below(2_500));
            self.schedule(wait, ElectionWorldEvent::Closed { link, at });
        }
    }

    /// Closes one end of a connection. The other end notices, unless packets between the two
    /// servers are lost.
    fn close_end(&mut self, link: LinkId, by: ServerId) {
        let (now, delay) = (self.now, self.random_delay());
        let Some(connection) = self.connections.get_mut(&link) else {
            return;
        };
        let at = connection.peer_of(by);
        if by != connection.dialler && by != connection.acceptor {
            return;
        }
        let end = connection.end_mut(by);
        end.is_closed = true;
        end.last_arrival = end.last_arrival.max(now + delay);
        let wait = end.last_arrival - now;
        if connection.ends.iter().all(|end| end.is_closed) {
            self.connections.remove(&link);
        } else if !self.is_partitioned(by, at) {
            self.schedule(wait, ElectionWorldEvent::Closed { link, at });
        }
    }

    fn on_decided(&mut self, id: ServerId, decision: ElectionResult) {
        self.add_trace(|| format!("{id} decides {decision:?}"));
        let leader = decision.vote.leader;
        let server = self.server(id);
        let generation = server.generation;
        server.role = if decision.state == ServerState::Leading {
            ElectedRole::Leading {
                joined: BTreeSet::new(),
                is_established: false,
            }
        } else {
            ElectedRole::Following {
                leader,
                has_joined: false,
            }
        };
        let is_leader = decision.state == ServerState::Leading;
        assert_eq!(is_leader, leader == id);
        server.results.push(decision);
        if is_leader {
            self.schedule(
                QUORUM_TIMEOUT,
                ElectionWorldEvent::QuorumTimeout {
                    server: id,
                    generation,
                },
            );
            self.establish_epoch(id);
        } else {
            let until = self.now + JOIN_TIMEOUT;
            let join = ElectionWorldEvent::Join {
                server: id,
                generation,
                until,
            };
            self.schedule(Duration::from_millis(1), join);
        }
    }

    /// Lets a follower join its leader, or schedules the next attempt.
    fn join_leader(&mut self, id: ServerId, generation: u64, until: Duration) {
        let it = &self.servers[&id];
        let ElectedRole::Following {
            leader,
            has_joined: false,
        } = it.role
        else {
            return;
        };
        if !it.is_up || it.generation != generation {
            return;
        }
        let log = (it.epoch, it.zxid);
        let can_reach = self.can_reach(id, leader);
        let is_voter = self.quorums.is_voter(id);
        let ahead = self.server(leader);
        let leads = matches!(ahead.role, ElectedRole::Leading { .. });
        if !can_reach || !leads {
            if self.now >= until {
                self.begin_election(id);
            } else {
                self.schedule(
                    JOIN_INTERVAL,
                    ElectionWorldEvent::Join {
                        server: id,
                        generation,
                        until,
                    },
                );
            }
            return;
        }
        let is_ahead = is_voter && log > (ahead.epoch, ahead.zxid);
        if let ElectedRole::Leading {
            joined,
            is_established,
        } = &mut ahead.role
        {
            if is_ahead && !*is_established {
                return self.begin_election(leader);
            }
            joined.insert(id);
        }
        self.server(id).role = ElectedRole::Following {
            leader,
            has_joined: true,
        };
        self.establish_epoch(leader);
    }

    /// Begins the leader's epoch if a quorum has joined. Then synchronizes the servers that have
    /// joined.
    fn establish_epoch(&mut self, leader: ServerId) {
        let (next_epoch, committed) = (self.last_epoch + 1, self.committed);
        let quorums = self.quorums.clone();
        let it = self.server(leader);
        let ElectedRole::Leading {
            joined,
            is_established,
        } = &mut it.role
        else {
            return;
        };
        if !*is_established {
            if !quorums.is_joint_quorum_by(|id| id == leader || joined.contains(&id)) {
                return;
            }
            assert!(it.zxid >= committed, "{leader} lacks {committed}");
            *is_established = true;
            it.epoch = next_epoch;
            self.last_epoch = next_epoch;
        }
        let it = self.server(leader);
        let (epoch, zxid) = (it.epoch, it.zxid);
        it.election.on_synced(epoch);
        let ElectedRole::Leading { joined, .. } = &it.role else {
            return;
        };
        for id in joined.clone() {
            let follower = self.server(id);
            if follower.epoch != epoch {
                (follower.epoch, follower.zxid) = (epoch, zxid);
                follower.election.on_synced(epoch);
            }
        }
        self.add_trace(|| format!("{leader} begins epoch {epoch}"));
    }

    /// Lets each leader write a transaction. Leaders without a quorum and followers without a
    /// leader begin an election.
    fn heartbeat(&mut self) {
        let ids: Vec<ServerId> = self.servers.keys().copied().collect();
        for &id in &ids {
            match self.servers[&id].role.clone() {
                ElectedRole::Leading {
                    joined,
                    is_established: true,
                } => self.leader_heartbeat(id, joined),
                ElectedRole::Following {
                    leader,
                    has_joined: true,
                } => {
                    let is_joined = match &self.servers[&leader].role {
                        ElectedRole::Leading { joined, .. } => joined.contains(&id),
                        ElectedRole::Looking | ElectedRole::Following { .. } => false,
                    };
                    if !is_joined || !self.can_reach(id, leader) {
                        self.begin_election(id);
                    }
                }
                ElectedRole::Looking
                | ElectedRole::Leading { .. }
                | ElectedRole::Following { .. } => {}
            }
        }
        let wait = Duration::from_millis(20 + self.random.next_below(30));
        self.schedule(wait, ElectionWorldEvent::Heartbeat);
    }

    fn leader_heartbeat(&mut self, leader: ServerId, mut joined: BTreeSet<ServerId>) {
        let follows = ElectedRole::Following {
            leader,
            has_joined: true,
        };
        joined.retain(|&id| self.servers[&id].role == follows && self.can_reach(id, leader));
        if !self
            .quorums
            .is_joint_quorum_by(|id| id == leader || joined.contains(&id))
        {
            return self.begin_election(leader);
        }
        let it = self.server(leader);
        let first = Zxid::of_epoch(u32::try_from(it.epoch).expect("epochs are few"));
        it.zxid = it.zxid.max(first).next();
        let zxid = it.zxid;
        let mut acks = BTreeSet::from([leader]);
        for &id in &joined {
            if self.random.next_below(5) > 0 {
                self.server(id).zxid = zxid;
                acks.insert(id);
            }
        }
        if self.quorums.is_joint_quorum_by(|id| acks.contains(&id)) {
            self.committed = zxid;
        }
        if let ElectedRole::Leading { joined: before, .. } = &mut self.server(leader).role {
            *before = joined;
        }
    }
}

impl ElectionServer {
    fn deadline(&self) -> Option<Duration> {
        let (election, links) = (
            self.election.next_deadline(&self.membership),
            self.links.next_deadline(),
        );
        [election, links].into_iter().flatten().min()
    }
}

impl ElectionConnection {
    fn peer_of(&self, id: ServerId) -> ServerId {
        if id == self.dialler {
            self.acceptor
        } else {
            self.dialler
        }
    }

    fn end_mut(&mut self, id: ServerId) -> &mut ConnectionEnd {
        let [dialler, acceptor] = &mut self.ends;
        if id == self.dialler {
            dialler
        } else {
            acceptor
        }
    }
}

fn format_vote(vote: &Notification) -> String {
    let Notification {
        state,
        leader,
        zxid,
        round,
        peer_epoch,
        ..
    } = vote;
    format!("{state:?} {leader} at {zxid} epoch {peer_epoch} round {round}")
}
