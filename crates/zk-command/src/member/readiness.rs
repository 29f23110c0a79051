//! Finds out whether servers are ready to vote.
#![expect(clippy::disallowed_methods, reason = "it opens sockets")]

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::anyhow;
use futures::future::join_all;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use zk_client::HostPort;
use zk_proto::ServerId;
use zk_proto::quorum::{Address, EnsembleConfig, EnsembleServer, ServerRole};
use zk_survey::{ReportedValues, ServerMode, ServerStatus};

use super::change::JoiningServer;
use super::read_membership;
use crate::ensemble::{EnsembleAccess, QUERY_TIMEOUT_MAX, query_serving_server};
use crate::error::{Result, print_notice};
use crate::options::GlobalOptions;
use crate::output::start_spinner;
use crate::session::CliSession;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long the voters may take to serve again after a change. It can cause an election, which
/// needs up to 13 s. After this time, the command reports the missing voters.
const SETTLE_TIME_MAX: Duration = Duration::from_secs(30);

/// The answer of each voter, or the reason why it does not serve.
pub(super) type VoterStates = BTreeMap<ServerId, std::result::Result<ServerStatus, String>>;

/// Waits until a joining server has all committed transactions of its leader. Returns the
/// membership that the server has received.
pub(super) async fn wait_until_caught_up(
    options: &GlobalOptions,
    joining: &JoiningServer,
    wait_max: Duration,
) -> Result<EnsembleConfig> {
    let (id, address) = (joining.id, &find_client_address(options, &joining.line)?);
    let Ok(server) = timeout(wait_max, wait_until_serving(options, id, address)).await else {
        return Err(anyhow!(
            "server {id} at {address} has not caught up within {}, so the membership is \
             unchanged; read the server's log, or raise --wait. With TLS or Kerberos between the \
             servers, first list it as an observer with zk reconfig -add",
            humantime::format_duration(wait_max)
        )
        .into());
    };
    let role = server.mode;
    if !role.is_learner() {
        return Err(anyhow!(
            "the server at {address} is {role}, expected follower or observer; check the \
             address, and the server.N lines in its zoo.cfg"
        )
        .into());
    }
    let options = GlobalOptions {
        server: address.to_string(),
        ..options.clone()
    };
    let session = CliSession::open(&options, mpsc::channel(1).0).await?;
    let membership = read_membership(session.root_handle()).await;
    let session_id = session.root_handle().session().id();
    session.close().await;
    let membership = membership?;
    // The highest byte of a session id is the lowest byte of the id of its server.
    let [myid, ..] = session_id.0.to_be_bytes();
    if myid != id.0.to_le_bytes()[0] {
        return Err(anyhow!(
            "the server at {address} has the id {myid}, expected {id}; check the address and the \
             server's file myid"
        )
        .into());
    }
    Ok(membership)
}

/// Polls until the server serves clients, and prints each new reason why it does not.
async fn wait_until_serving(
    options: &GlobalOptions,
    id: ServerId,
    address: &Address,
) -> ServerStatus {
    let what = format!("waiting for server {id} at {address} to catch up");
    let spinner = start_spinner(what.clone());
    let mut last_reason = None;
    loop {
        let reason = match query_serving_server(options, address).await {
            Ok(server) => return server,
            Err(reason) => reason,
        };
        if last_reason.as_ref() != Some(&reason) {
            spinner.suspend(|| print_notice(options.json, format_args!("{what}: {reason}")));
            last_reason = Some(reason);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Checks that a joining server has started with the requested line. Apache's server does not
/// report its line, and neither does a server without `conf` in its whitelist.
pub(super) async fn check_line(options: &GlobalOptions, joining: &JoiningServer) -> Result {
    let JoiningServer { id, line } = joining;
    if line
        .addresses()
        .iter()
        .any(|address| address.host.is_wildcard())
    {
        return Err(anyhow!(
            "the other servers cannot reach server {id} at a wildcard: name its host"
        )
        .into());
    }
    let address = find_client_address(options, line)?;
    let answer = EnsembleAccess::new(options)?
        .send_word_to(&address, "conf")
        .await;
    let settings = answer.map(|answer| ReportedValues::parse_conf(&answer));
    let own_line = settings.and_then(|settings| settings.value::<EnsembleServer>("lineAtStart"));
    let Ok(own_line) = own_line else {
        return check_election_port(joining).await;
    };
    // A client port that the server's own line lacks comes from its other settings.
    let own_port = own_line.client_address().or(line.client_address());
    if own_line.addresses() != line.addresses() || own_port != line.client_address() {
        return Err(anyhow!(
            "server {id} has started with another line, {own_line}; correct the command, or \
             restart the server with the right line"
        )
        .into());
    }
    Ok(())
}

/// Checks that a server accepts connections at the election addresses of a line. Apache's server
/// opens its quorum port only while it leads, so that port proves nothing.
async fn check_election_port(joining: &JoiningServer) -> Result {
    for address in joining.line.addresses() {
        let address = address.election_address();
        let connecting = TcpStream::connect((address.host.as_str(), address.port));
        let connected = timeout(QUERY_TIMEOUT_MAX, connecting).await;
        if let Err(error) = connected.unwrap_or_else(|late| Err(late.into())) {
            return Err(anyhow!(
                "cannot connect to the election port of server {} at {address}: {error}; compare \
                 the line with the server's zoo.cfg, or run zk on a machine that reaches this port",
                joining.id
            )
            .into());
        }
    }
    Ok(())
}

/// Polls the voters of a committed membership until all `expected` ones vote, or the time is over.
/// Returns their last answers.
pub(super) async fn wait_until_voting(
    options: &GlobalOptions,
    config: &EnsembleConfig,
    expected: &[ServerId],
) -> Result<VoterStates> {
    let deadline = Instant::now() + SETTLE_TIME_MAX;
    loop {
        let states = query_voters(options, config).await?;
        let outages = find_outages(&states, None);
        if !expected.iter().any(|id| outages.contains_key(id)) || Instant::now() >= deadline {
            return Ok(states);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns the reason for each voter that does not vote. The `joining` server may still observe.
pub(super) fn find_outages(
    states: &VoterStates,
    joining: Option<ServerId>,
) -> BTreeMap<ServerId, String> {
    let mut outages = BTreeMap::new();
    for (&id, state) in states {
        let reason = match state.as_ref().map(|server| server.mode) {
            Ok(ServerMode::Leader | ServerMode::Follower) => continue,
            Ok(ServerMode::Observer) if joining == Some(id) => continue,
            Ok(role) => format!("its mode is {role}"),
            Err(reason) => reason.clone(),
        };
        outages.insert(id, reason);
    }
    outages
}

/// Queries all voters at the same time.
pub(super) async fn query_voters(
    options: &GlobalOptions,
    config: &EnsembleConfig,
) -> Result<VoterStates> {
    let addresses = find_voter_addresses(options, config).await?;
    let queries = addresses.into_iter().map(async |(id, address)| {
        let Some(address) = address else {
            let reason = "none of the servers in --server that answer has this id";
            return (id, Err(reason.to_owned()));
        };
        let state = query_serving_server(options, &address).await;
        (id, state.map_err(|reason| format!("{address}: {reason}")))
    });
    Ok(join_all(queries).await.into_iter().collect())
}

/// If members share a host and their lines do not tell them apart, the servers in `--server` show
/// their ids. A voter has no address if none of them has its id.
async fn find_voter_addresses(
    options: &GlobalOptions,
    config: &EnsembleConfig,
) -> Result<BTreeMap<ServerId, Option<Address>>> {
    let access = EnsembleAccess::new(options)?;
    let named = access.named_addresses();
    let mut members = Vec::new();
    for (&id, server) in config.servers() {
        members.push((id, server, find_client_address(options, server)?));
    }

    let mut addresses = BTreeMap::new();
    let mut ambiguous_ids = Vec::new();
    for (id, server, address) in &members {
        if server.role() != ServerRole::Participant {
            continue;
        }
        let sharing = members.iter().filter(|(_, _, other)| other == address);
        let sharing_count = sharing.count();
        let is_in_line = server.reachable_client_address().as_ref() == Some(address);
        let on_host = named.iter().filter(|named| named.host == address.host);
        if sharing_count == 1 && (is_in_line || on_host.count() <= 1) {
            addresses.insert(*id, Some(address.clone()));
        } else if named.len() >= sharing_count {
            ambiguous_ids.push(*id);
        } else {
            return Err(anyhow!(
                "{sharing_count} members share the host {}, and their lines lack their client \
                 ports: list the client ports of all members in --server",
                address.host
            )
            .into());
        }
    }
    if !ambiguous_ids.is_empty() {
        let mut identified = identify_named_servers(&access).await;
        for id in ambiguous_ids {
            addresses.insert(id, identified.remove(&id));
        }
    }
    Ok(addresses)
}

/// The servers in `--server` that answer, by their ids.
async fn identify_named_servers(access: &EnsembleAccess) -> BTreeMap<ServerId, Address> {
    let identify = async |address: &Address| {
        let identity = access.read_identity_in_session(address).await.ok()?;
        Some((identity.id, address.clone()))
    };
    let answers = join_all(access.named_addresses().iter().map(identify)).await;
    answers.into_iter().flatten().collect()
}

/// The client port of a member. A line contains no TLS port, and may contain no port at all. The
/// port is then that of the member's host in `--server`, or that of the first server there.
fn find_client_address(options: &GlobalOptions, server: &EnsembleServer) -> Result<Address> {
    let servers = options.servers()?;
    let listed = servers.hosts();
    let has_tls = options.connector()?.has_tls();
    if let Some(address) = server.reachable_client_address()
        && (!has_tls || listed.iter().any(|entry| entry.port == address.port))
    {
        return Ok(address);
    }
    let is_member = |entry: &&HostPort| {
        let mut addresses = server.addresses().iter();
        addresses.any(|address| address.host.as_str() == entry.host)
    };
    let entry = listed.iter().find(is_member).or(listed.first());
    let entry = entry.ok_or_else(|| anyhow!("--server lists no host"))?;
    Ok(server.address_with_port(entry.port))
}
