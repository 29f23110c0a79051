//! Connections between the servers of an ensemble.
//!
//! ```text
//! quorum port    accepted, dialled ──> one task per link: packets in batches ──> loop
//!                                  <── a queue with a limit in bytes ─────────── loop
//! election port  accepted, dialled ──> one task per connection: votes ─────────> loop
//!                                  <── one message at a time ─────────────────── loop
//! ```
//!
//! This module handles names, sockets, frames and limits. zk-server-core decides which server
//! connects to which, which connection is kept, and what a packet means.

mod address_check;
mod authentication;
mod election;
pub(crate) mod growth;
mod link_check;
pub(crate) mod loopback;
mod quorum;
mod reconfig_hosts;
mod resolver;
mod send_queue;
mod socket;
mod traffic;
mod unreachable;

use std::net::{IpAddr, TcpListener as StdTcpListener};
use std::num::NonZeroU16;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures::future::join_all;
use hashbrown::HashSet;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::info;
use zk_proto::quorum::{Address, EnsembleConfig, EnsembleServer, ServerAddress, ServerRole};
use zk_proto::{ServerId, Zxid};
use zk_server_core::membership::KnownMemberships;
use zk_server_core::{LearnerPort, ResolvedHosts};

use crate::clock::ServerClock;
use crate::config::{Config, Membership, QuorumConfig, SaslConfig};
use crate::error::ServerError;
use crate::mutex::lock;
use crate::security::Security;
use crate::stats::ServerStats;
pub(crate) use election::{ElectionConnections, ElectionEvent};
pub(crate) use quorum::{SnapshotStream, dial_master};
use resolver::MemberResolver;
pub(crate) use send_queue::{ChunkStream, SendQueue, ToPeer};
pub(crate) use traffic::LinkTraffic;

/// Maximum number of election messages that wait for the loop. When it is reached, senders wait.
const ELECTION_MESSAGES_MAX: usize = 256;
/// Room for the fields of a packet besides the longest record.
const PACKET_OVERHEAD_BYTES: usize = 1024;

/// A port on which a member accepts other servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PeerPort {
    Quorum,
    Election,
    /// The port on which a follower accepts observers.
    Observers(NonZeroU16),
}

impl PeerPort {
    /// The addresses of this port at a member.
    fn addresses_of(self, member: &EnsembleServer) -> Vec<Address> {
        let addresses = member.addresses().iter();
        match self {
            Self::Quorum => addresses.map(ServerAddress::quorum_address).collect(),
            Self::Election => addresses.map(ServerAddress::election_address).collect(),
            Self::Observers(_) if member.role() == ServerRole::Observer => Vec::new(),
            Self::Observers(port) => {
                let at = |address: &ServerAddress| Address {
                    host: address.host.clone(),
                    port: port.get(),
                };
                addresses.map(at).collect()
            }
        }
    }
}

/// Whether a membership comes from a leader. An operator writes one without a version.
fn has_version(config: &EnsembleConfig) -> bool {
    config.version() != Zxid::ZERO
}

fn hosts_of(config: &EnsembleConfig) -> impl Iterator<Item = String> {
    let addresses = config
        .servers()
        .values()
        .flat_map(EnsembleServer::addresses);
    addresses.map(|address| address.host.as_str().to_owned())
}

/// Formats addresses for a log line.
fn format_addresses(addresses: &[Address]) -> String {
    let addresses: Vec<_> = addresses.iter().map(ToString::to_string).collect();
    addresses.join(", ")
}

/// A message to the loop about other servers.
#[derive(Debug)]
pub(crate) enum FromPeer {
    /// An event of the election port.
    Election(ElectionEvent),
    /// An event of a link of the quorum port.
    Quorum(QuorumEvent),
    /// The addresses of the hosts in a reconfig.
    HostsResolved(ResolvedHosts),
    /// The probe of this voter has found no standalone server with data.
    NoDataFound(ServerId),
    /// The membership has moved a port of this server, and the new port cannot be opened.
    PortFailed(ServerError),
}

pub(crate) use quorum::QuorumEvent;

/// State that the tasks of all links share.
#[derive(Debug)]
pub(crate) struct PeerContext {
    own_id: ServerId,
    /// The memberships that the core has last reported.
    members: Mutex<KnownMemberships>,
    /// The hosts that an operator has written into this server's file, and that no membership of a
    /// leader has listed since the start. They may connect even if the data overrides the file, so
    /// that a reconfig can add them.
    configured_hosts: Mutex<HashSet<String>>,
    /// The addresses of this server. It keeps them after it has been removed from the ensemble.
    own_server: watch::Sender<EnsembleServer>,
    pub(crate) config: QuorumConfig,
    sasl: SaslConfig,
    security: Arc<Security>,
    /// Whether a reconfig can add servers to the ensemble.
    is_reconfig_enabled: bool,
    /// Time limit for an attempt to connect to the leader.
    leader_connect_timeout: Duration,
    /// Maximum pause while a leader's snapshot arrives. Also the time limit for a learner's first
    /// packet.
    snapshot_stall_timeout: Duration,
    packet_bytes_max: usize,
    /// The configured limit of each link's queue.
    queue_bytes_max: usize,
    last_link_id: AtomicU64,
    resolver: MemberResolver,
    link_report: link_check::LinkReport,
    lookup_budget: Mutex<reconfig_hosts::LookupBudget>,
    /// The learners with foreign addresses that have been logged.
    logged_learners: Mutex<HashSet<(Option<ServerId>, IpAddr)>>,
    stats: Arc<ServerStats>,
    clock: ServerClock,
    /// Sends messages about learners and ports to the loop.
    to_loop: mpsc::Sender<FromPeer>,
    /// Sends the events of the election port to the loop. The loop always takes them, so that
    /// heartbeats wait for nothing.
    from_election: mpsc::Sender<FromPeer>,
    /// Sends messages from the leader to the loop. The loop takes none of them while the disk is
    /// behind.
    from_leader: mpsc::Sender<FromPeer>,
    /// Cancelled to close all links.
    stop: CancellationToken,
    tasks: TaskTracker,
}

/// The queues of messages from other servers to the loop.
#[derive(Debug)]
pub(crate) struct PeerReceivers {
    /// Events of the election port.
    pub(crate) from_election: mpsc::Receiver<FromPeer>,
    /// Messages about learners and ports.
    pub(crate) from_others: mpsc::Receiver<FromPeer>,
    /// Messages from the leader.
    pub(crate) from_leader: mpsc::Receiver<FromPeer>,
}

impl PeerReceivers {
    /// The queues of a standalone server. They are always empty.
    pub(crate) fn for_standalone() -> Self {
        let (_, all) = mpsc::channel(1);
        let (_, leader) = mpsc::channel(1);
        let (_, election) = mpsc::channel(1);
        Self {
            from_election: election,
            from_others: all,
            from_leader: leader,
        }
    }
}

/// Sockets for the quorum port and the election port that were opened before the server starts.
#[derive(Debug)]
pub struct PeerListeners {
    /// The quorum port.
    pub quorum: StdTcpListener,
    /// The election port.
    pub election: StdTcpListener,
}

/// The listening sockets of a member.
#[derive(Debug)]
pub(crate) struct BoundPorts {
    quorum: Vec<TcpListener>,
    election: Vec<TcpListener>,
    observers: Vec<TcpListener>,
}

impl PeerContext {
    /// Creates the state for the member that `config` describes.
    pub(crate) fn new(
        config: &Config,
        membership: &Membership,
        security: &Arc<Security>,
        stats: &Arc<ServerStats>,
        clock: ServerClock,
    ) -> (Arc<Self>, PeerReceivers) {
        // Each message of a quorum link can be as long as the longest transaction.
        let peer_bytes = config.core.memory.smallest_shares().peer_bytes();
        let messages_max = (peer_bytes / config.core.limits.txn_bytes_max).clamp(8, 256);
        let (to_loop, all) = mpsc::channel(messages_max);
        let (from_leader, leader) = mpsc::channel(messages_max);
        let (from_election, election) = mpsc::channel(ELECTION_MESSAGES_MAX);
        let quorum = &config.quorum;
        let connect_limit = quorum.connect_limit.map_or(quorum.init_limit, u32::from);
        let configured = Some(&membership.ensemble).filter(|config| !has_version(config));
        let peers = Self {
            configured_hosts: Mutex::new(configured.into_iter().flat_map(hosts_of).collect()),
            own_id: membership.id,
            own_server: watch::Sender::new(membership.own_server().clone()),
            members: Mutex::new(membership.to_known()),
            leader_connect_timeout: config.core.tick * connect_limit.min(quorum.sync_limit),
            snapshot_stall_timeout: config.core.tick * quorum.init_limit,
            packet_bytes_max: config.core.limits.txn_bytes_max + PACKET_OVERHEAD_BYTES,
            queue_bytes_max: config.core.memory.peer_bytes.unwrap_or(usize::MAX),
            config: quorum.clone(),
            sasl: config.sasl.clone(),
            security: Arc::clone(security),
            resolver: MemberResolver::default(),
            link_report: link_check::LinkReport::default(),
            lookup_budget: Mutex::default(),
            logged_learners: Mutex::default(),
            stats: Arc::clone(stats),
            clock,
            is_reconfig_enabled: config.core.reconfig_enabled,
            last_link_id: AtomicU64::new(0),
            to_loop,
            from_election,
            from_leader,
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
        };
        (
            Arc::new(peers),
            PeerReceivers {
                from_election: election,
                from_others: all,
                from_leader: leader,
            },
        )
    }

    /// Returns a number that no earlier connection has.
    fn next_link_id(&self) -> u64 {
        self.last_link_id.fetch_add(1, Relaxed) + 1
    }

    /// The addresses of another server. While the membership changes, these are its old and its new
    /// addresses.
    fn addresses(&self, id: ServerId, port: PeerPort) -> Vec<Address> {
        let members = self.members();
        let servers = members.all().filter_map(|config| config.servers().get(&id));
        let mut all = Vec::new();
        for address in servers.flat_map(|server| port.addresses_of(server)) {
            if !all.contains(&address) {
                all.push(address);
            }
        }
        all
    }

    /// Whether a server is in the current membership or in one that may replace it.
    fn is_member(&self, id: ServerId) -> bool {
        !self.addresses(id, PeerPort::Quorum).is_empty()
    }

    /// The hosts of all members, and of the servers that only this server's file lists.
    fn hosts(&self) -> HashSet<String> {
        let mut hosts = lock(&self.configured_hosts).clone();
        hosts.extend(self.members().all().flat_map(hosts_of));
        hosts
    }

    /// The servers in this server's file that have been no members since the start.
    pub(crate) fn ignored_servers(&self, in_file: &EnsembleConfig) -> Vec<ServerId> {
        let hosts = lock(&self.configured_hosts).clone();
        let is_unlisted = |address: &ServerAddress| hosts.contains(address.host.as_str());
        let ignored = in_file
            .servers()
            .iter()
            .filter(|&(&id, line)| !self.is_member(id) && line.addresses().iter().any(is_unlisted));
        ignored.map(|(&id, _)| id).collect()
    }

    /// The addresses on which this server listens.
    fn own_addresses(&self, port: PeerPort) -> Vec<Address> {
        port.addresses_of(&self.own_server.borrow())
    }

    /// The servers that vote in the current membership or in one that may replace it.
    fn voters(&self) -> Vec<ServerId> {
        self.members().voters().collect()
    }

    /// Applies a changed or proposed membership. If it moves this server's ports, the server opens
    /// the new ones.
    pub(crate) fn set_membership(&self, known: KnownMemberships) {
        if let Some(line) = known.active().servers().get(&self.own_id) {
            self.own_server.send_if_modified(|own| {
                let before = std::mem::replace(own, line.clone());
                before != *own
            });
        }
        // From now on, the membership alone decides about these hosts. So a removal excludes them.
        for config in known.all().filter(|config| has_version(config)) {
            for host in hosts_of(config) {
                lock(&self.configured_hosts).remove(&host);
            }
        }
        *self.members() = known;
        self.resolver.refresh(self.hosts());
    }

    /// This server's line in the last active membership that had one.
    pub(crate) fn own_line(&self) -> EnsembleServer {
        self.own_server.borrow().clone()
    }

    /// The membership with which this server would start now.
    pub(crate) fn membership(&self) -> Membership {
        let own = Some(self.own_line());
        let known = self.members();
        Membership::from_files(
            self.own_id,
            known.active().clone(),
            known.proposed().cloned(),
            own,
        )
        .expect("the server has its own line")
    }

    fn members(&self) -> MutexGuard<'_, KnownMemberships> {
        lock(&self.members)
    }

    /// Opens all ports for other servers. Uses the sockets in `open` for the quorum port and the
    /// election port, if there are any.
    ///
    /// # Errors
    /// [`ServerError::QuorumPort`] if the last attempt fails.
    pub(crate) async fn bind(
        &self,
        open: Option<PeerListeners>,
    ) -> Result<BoundPorts, ServerError> {
        self.resolver.refresh(self.hosts());
        let observers = match self.observer_port() {
            Some(port) => self.bind_port(port).await?,
            None => Vec::new(),
        };
        if let Some(PeerListeners { quorum, election }) = open {
            let [quorum, election] = [quorum, election].map(socket::to_tokio_listener);
            return Ok(BoundPorts {
                quorum: vec![quorum?],
                election: vec![election?],
                observers,
            });
        }
        Ok(BoundPorts {
            quorum: self.bind_port(PeerPort::Quorum).await?,
            election: self.bind_port(PeerPort::Election).await?,
            observers,
        })
    }

    fn observer_port(&self) -> Option<PeerPort> {
        self.config.observer_master_port.map(PeerPort::Observers)
    }

    async fn bind_port(&self, port: PeerPort) -> Result<Vec<TcpListener>, ServerError> {
        let (all, attempts) = (self.config.listens_on_all, self.config.bind_attempts);
        socket::bind(&self.own_addresses(port), all, attempts).await
    }

    /// Accepts connections on all ports until the server stops.
    pub(crate) fn serve(self: &Arc<Self>, ports: BoundPorts) {
        let BoundPorts {
            quorum,
            election,
            observers,
        } = ports;
        let peers = Arc::clone(self);
        self.spawn(async move {
            let accept = |open, peers| quorum::accept(open, peers, LearnerPort::Quorum);
            peers.listen(quorum, PeerPort::Quorum, accept).await;
        });
        let peers = Arc::clone(self);
        self.spawn(async move {
            let accept = election::accept_connections;
            peers.listen(election, PeerPort::Election, accept).await;
        });
        if let Some(port) = self.observer_port() {
            let peers = Arc::clone(self);
            self.spawn(async move {
                let accept = |open, peers| quorum::accept(open, peers, LearnerPort::Observers);
                peers.listen(observers, port, accept).await;
            });
        }
    }

    /// Accepts connections on one port. If the port moves, existing connections stay open.
    async fn listen<F>(
        self: &Arc<Self>,
        mut listeners: Vec<TcpListener>,
        port: PeerPort,
        accept: fn(TcpListener, Arc<Self>) -> F,
    ) where
        F: Future<Output = ()>,
    {
        let mut own = self.own_server.subscribe();
        let mut addresses = self.own_addresses(port);
        loop {
            let accepting = listeners.into_iter();
            let accepting = join_all(accepting.map(|open| accept(open, Arc::clone(self))));
            let has_moved = |own: &EnsembleServer| port.addresses_of(own) != addresses;
            tokio::select! {
                // Without an address there is no listener, and `accepting` ends at once. A later
                // membership may contain an address.
                _ = accepting, if !addresses.is_empty() => return,
                _ = own.wait_for(has_moved) => {}
            }
            let bound = loop {
                addresses = self.own_addresses(port);
                let has_moved = |own: &EnsembleServer| port.addresses_of(own) != addresses;
                tokio::select! {
                    bound = self.bind_port(port) => break bound,
                    // If the new address cannot be opened, the next membership may correct it.
                    _ = own.wait_for(has_moved) => {}
                }
            };
            listeners = match bound {
                Ok(listeners) => listeners,
                Err(error) => {
                    // If the loop has ended, nobody needs the error.
                    _ = self.to_loop.send(FromPeer::PortFailed(error)).await;
                    return;
                }
            };
            info!(?addresses, "listening for other servers on new addresses");
        }
    }

    /// Runs a task until it ends or the server stops.
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let stop = self.stop.clone();
        self.tasks
            .spawn(async move { stop.run_until_cancelled(task).await });
    }

    /// Closes all links and all ports for other servers.
    pub(crate) async fn close(&self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The servers from 1 to `count`, on the hosts `zk1`, `zk2` and so on.
    fn members(count: i64, version: i64) -> EnsembleConfig {
        let lines: Vec<_> = (1..=count)
            .map(|id| format!("server.{id}=zk{id}:1:2"))
            .collect();
        let config: EnsembleConfig = lines.join("\n").parse().unwrap();
        config.with_version(Zxid(version))
    }

    fn start_with_file(file: EnsembleConfig) -> Arc<PeerContext> {
        let membership = Membership::new(ServerId(1), file).unwrap();
        let (peers, _) = PeerContext::new(
            &Config::default(),
            &membership,
            &Arc::default(),
            &Arc::default(),
            ServerClock::start(),
        );
        peers
    }

    fn admits_zk3_under(peers: &PeerContext, active: EnsembleConfig) -> bool {
        peers.set_membership(KnownMemberships::new(active, None));
        peers.hosts().contains("zk3")
    }

    #[tokio::test]
    async fn a_host_in_the_operators_file_may_connect_until_a_reconfig_removes_it() {
        let peers = start_with_file(members(3, 0));
        assert!(admits_zk3_under(&peers, members(2, 5)));
        assert!(admits_zk3_under(&peers, members(3, 6)));
        assert!(!admits_zk3_under(&peers, members(2, 7)));
    }

    #[tokio::test]
    async fn a_server_that_has_missed_a_removal_does_not_keep_the_host() {
        let peers = start_with_file(members(3, 4));
        assert!(!admits_zk3_under(&peers, members(2, 5)));
    }
}
