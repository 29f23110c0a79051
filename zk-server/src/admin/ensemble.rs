//! Answers about the ensemble.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use zk_proto::ServerId;
use zk_proto::quorum::{Address, EnsembleServer, ServerAddress, ServerRole, ServerState};
use zk_server_core::{Core, LearnerStatus};

use crate::stats::LearnerStatsRegistry;

/// `leader`.
#[derive(Debug, Serialize)]
pub(super) struct LeaderResponse {
    is_leader: bool,
    leader_id: i64,
    /// The host of the leader's `server.N` line.
    leader_ip: String,
}

impl LeaderResponse {
    /// `None` when the server runs alone.
    pub(super) fn of(core: &Core) -> Option<Self> {
        let leader = core.leader()?;
        let server = core.ensemble_config()?.servers().get(&leader)?;
        Some(Self {
            is_leader: core.state() == Some(ServerState::Leading),
            leader_id: leader.0,
            leader_ip: server.addresses().first()?.host.to_string(),
        })
    }
}

/// `voting_view`: the participants.
#[derive(Debug, Serialize)]
pub(super) struct VotingViewResponse {
    current_config: BTreeMap<i64, VoterAddresses>,
}

#[derive(Debug, Serialize)]
struct VoterAddresses {
    server_addresses: Vec<String>,
    election_addresses: Vec<String>,
    client_address: String,
    learner_type: &'static str,
}

impl VotingViewResponse {
    pub(super) fn of(core: &Core) -> Self {
        let participants = core
            .ensemble_config()
            .into_iter()
            .flat_map(|all| all.participants());
        let members = participants.map(|(id, server)| (id.0, VoterAddresses::of(server)));
        Self {
            current_config: members.collect(),
        }
    }
}

impl VoterAddresses {
    fn of(server: &EnsembleServer) -> Self {
        Self {
            server_addresses: format_addresses(server, ServerAddress::quorum_address),
            election_addresses: format_addresses(server, ServerAddress::election_address),
            client_address: client_address(server),
            learner_type: server.role().as_str(),
        }
    }
}

fn format_addresses(
    server: &EnsembleServer,
    address: fn(&ServerAddress) -> Address,
) -> Vec<String> {
    let addresses = server.addresses().iter();
    addresses.map(|one| address(one).to_string()).collect()
}

fn client_address(server: &EnsembleServer) -> String {
    server
        .client_address()
        .map(Address::to_string)
        .unwrap_or_default()
}

/// `observers`: the synchronized observers that are connected to this server.
#[derive(Debug, Serialize)]
pub(super) struct ObserversResponse {
    synced_observers: usize,
    observers: Vec<ObserverReport>,
}

/// The link to one observer (`LearnerHandler.getLearnerHandlerInfo`, 3.9.5).
#[derive(Debug, Serialize)]
struct ObserverReport {
    remote_socket_address: String,
    sid: i64,
    /// The time at which the observer connected, in ms since the Unix epoch.
    established: i64,
    queued_packets: u64,
    /// The bytes of the queued packets.
    queued_packets_size: u64,
    packets_received: u64,
    packets_sent: u64,
    requests: u64,
    /// The last zxid that this server has sent, or −1.
    last_zxid: i64,
}

impl ObserverReport {
    /// Returns `None` if the link has closed.
    fn of(learner: &LearnerStatus, links: &LearnerStatsRegistry) -> Option<Self> {
        let traffic = links.traffic(learner.link)?;
        let queued = traffic.queued_packets();
        Some(Self {
            remote_socket_address: format!("/{}", traffic.peer),
            sid: learner.server.0,
            established: traffic.established_ms,
            queued_packets: queued.count,
            queued_packets_size: queued.bytes,
            packets_received: traffic.packets_received,
            packets_sent: traffic.sent.count,
            requests: traffic.requests,
            last_zxid: traffic.sent.last_zxid.map_or(-1, |zxid| zxid.0),
        })
    }
}

impl ObserversResponse {
    pub(super) fn of(learners: &[LearnerStatus], links: &LearnerStatsRegistry) -> Self {
        let observers = learners
            .iter()
            .filter(|learner| learner.is_synced && learner.is_observer);
        let observers: Vec<_> = observers
            .filter_map(|learner| ObserverReport::of(learner, links))
            .collect();
        Self {
            synced_observers: observers.len(),
            observers,
        }
    }
}

/// `zabstate`.
#[derive(Debug, Serialize)]
pub(super) struct ZabStateResponse {
    #[serde(flatten)]
    member: Option<OwnServerInfo>,
    voting: bool,
    #[serde(flatten)]
    progress: Option<ZabProgress>,
    zabstate: &'static str,
}

#[derive(Debug, Serialize)]
struct OwnServerInfo {
    myid: i64,
    is_leader: bool,
    quorum_address: MultipleAddresses,
    election_address: MultipleAddresses,
    client_address: String,
}

#[derive(Debug, Serialize)]
struct ZabProgress {
    last_zxid: String,
    zab_epoch: u32,
    zab_counter: u32,
}

impl ZabStateResponse {
    pub(super) fn of(core: &Core, id: Option<ServerId>) -> Self {
        let own = id.and_then(|id| Some((id, core.ensemble_config()?.servers().get(&id)?)));
        let (state, zxid) = (core.state(), core.reported_zxid());
        Self {
            member: own.map(|(id, server)| OwnServerInfo {
                myid: id.0,
                is_leader: state == Some(ServerState::Leading),
                quorum_address: MultipleAddresses::of(server, ServerAddress::quorum_address),
                election_address: MultipleAddresses::of(server, ServerAddress::election_address),
                client_address: client_address(server),
            }),
            voting: own.is_some_and(|(_, server)| server.role() == ServerRole::Participant),
            progress: state.map(|_| ZabProgress {
                last_zxid: format!("{:#x}", zxid.0),
                zab_epoch: zxid.epoch(),
                zab_counter: zxid.counter(),
            }),
            zabstate: match state {
                None => "",
                Some(ServerState::Looking) => "election",
                Some(_) if core.is_serving() => "broadcast",
                Some(_) => "synchronization",
            },
        }
    }
}

/// Addresses of this server (`MultipleAddresses`, 3.9.5). It listens on all of them, so that all
/// are reachable.
#[derive(Debug, Serialize)]
struct MultipleAddresses {
    empty: bool,
    all_addresses: Vec<String>,
    all_reachable_addresses: Vec<String>,
    one: Option<String>,
    reachable_address: Option<String>,
    wildcard_addresses: Vec<String>,
    all_ports: BTreeSet<u16>,
    all_host_strings: Vec<String>,
    all_reachable_addresses_or_all: Vec<String>,
    reachable_or_one: Option<String>,
}

impl MultipleAddresses {
    fn of(server: &EnsembleServer, address: fn(&ServerAddress) -> Address) -> Self {
        let all = format_addresses(server, address);
        let ports: BTreeSet<u16> = server
            .addresses()
            .iter()
            .map(|one| address(one).port)
            .collect();
        let hosts = server.addresses().iter().map(|one| one.host.to_string());
        Self {
            empty: all.is_empty(),
            one: all.first().cloned(),
            reachable_address: all.first().cloned(),
            reachable_or_one: all.first().cloned(),
            wildcard_addresses: ports.iter().map(|port| format!("0.0.0.0:{port}")).collect(),
            all_ports: ports,
            all_host_strings: hosts.collect(),
            all_reachable_addresses: all.clone(),
            all_reachable_addresses_or_all: all.clone(),
            all_addresses: all,
        }
    }
}
