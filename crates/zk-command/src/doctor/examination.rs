//! Collects everything that the checks need.
#![expect(
    clippy::disallowed_methods,
    reason = "it probes ports and reads the time"
)]

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use futures::future::join_all;
use jiff::Timestamp;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{Instant, timeout, timeout_at};
use zk_client::{Client, ErrorKind};
use zk_proto::quorum::{Address, EnsembleServer, ServerAddress};
use zk_proto::{Acl, Stat};
use zk_survey::{
    EnsembleSurvey, ReportedValues, ServerMode, ServerSurvey, SurveyResult, UnknownReason,
};

use crate::ensemble::{EnsembleAccess, describe_session_error};
use crate::session::CONFIG_PATH;

/// With names of usual length, a list of this many children approaches the limit of Java's client.
pub(super) const HUGE_CHILDREN: i32 = 10_000;
/// The search ends after this many znodes, to limit the load on the server.
const SEARCHED_NODES_MAX: usize = 200_000;
/// The search also ends after this time, so that a slow server does not hold back the report.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(30);
/// The search keeps this many of the largest znodes, and of the huge directories.
const KEPT_NODES_MAX: usize = 10;
/// An election or a moment of lag ends within this many further surveys.
const FURTHER_SURVEYS_MAX: usize = 3;
/// It covers the one round trip of DNS or TCP. After it, the port counts as closed.
const PORT_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct EnsembleExamination {
    pub(super) survey: EnsembleSurvey,
    /// A survey that ended at least a second before the other one began.
    pub(super) earlier_survey: EnsembleSurvey,
    pub(super) tree: SurveyResult<TreeSearch>,
    pub(super) member_ports: PortProbes,
    /// When the certificate of a server's client port expires, by the name of the server.
    pub(super) certificate_ends_s: BTreeMap<String, i64>,
    /// The subject of the certificate with which zk connects, and when the certificate expires.
    pub(super) own_certificate_end_s: Option<(String, i64)>,
    /// How far the clock of each named server is at least ahead of this machine's.
    pub(super) clock_offsets_ms: BTreeMap<String, SurveyResult<i64>>,
    /// The answer of each named server to `link`.
    pub(super) links: BTreeMap<String, SurveyResult<ReportedValues>>,
    /// Seconds since the Unix epoch.
    pub(super) now_s: i64,
}

/// The result of connecting to the election ports and quorum ports.
#[derive(Debug, Default)]
pub(super) struct PortProbes {
    /// For each address of a member, one port that accepts connections from this machine.
    pub(super) open_ports: Vec<String>,
    /// The ports of these hosts may be open too.
    pub(super) unresolved_hosts: Vec<String>,
}

/// The result of a walk through the tree.
#[derive(Debug, Default)]
pub(super) struct TreeSearch {
    /// `None` if the user may not read it.
    pub(super) root_acl: Option<Vec<Acl>>,
    /// `None` if the user may not read it.
    pub(super) config_acl: Option<Vec<Acl>>,
    /// By their bytes of data.
    pub(super) largest_nodes: NodeRanking,
    /// By their numbers of children. The walk does not enter them.
    pub(super) huge_directories: NodeRanking,
    /// The number of znodes that the user may not read.
    pub(super) hidden_count: usize,
    /// Whether the walk has reached [`SEARCHED_NODES_MAX`] or [`SEARCH_TIME_MAX`].
    pub(super) is_cut: bool,
}

/// Paths with their sizes, the largest first.
#[derive(Debug, Default)]
pub(super) struct NodeRanking(pub(super) Vec<(String, i32)>);

impl NodeRanking {
    pub(super) fn insert(&mut self, path: &str, size: i32) {
        self.0.push((path.to_owned(), size));
        self.0.sort_by_key(|&(_, size)| Reverse(size));
        self.0.truncate(KEPT_NODES_MAX);
    }
}

pub(super) async fn examine_ensemble(access: &EnsembleAccess) -> EnsembleExamination {
    let plan = access.plan_survey();
    let mut earlier_survey = plan.survey().await;
    let mut survey = plan.survey_again(&earlier_survey).await;
    for _ in 0..FURTHER_SURVEYS_MAX {
        if !may_be_changing(&earlier_survey, &survey) {
            break;
        }
        earlier_survey = survey;
        survey = plan.survey_again(&earlier_survey).await;
    }
    let (tree, member_ports, certificate_ends_s, clock_offsets_ms, links) = futures::join!(
        search_tree(access, &survey),
        probe_member_ports(&survey),
        read_certificate_ends(access, &survey),
        read_clock_offsets(access, &survey),
        read_links(access, &survey),
    );
    let own_certificate = access.connector.own_certificate();
    EnsembleExamination {
        own_certificate_end_s: own_certificate.map(|own| (own.subject, own.not_after_s)),
        survey,
        earlier_survey,
        tree,
        member_ports,
        certificate_ends_s,
        clock_offsets_ms,
        links,
        now_s: Timestamp::now().as_second(),
    }
}

/// Whether the survey shows something that an election or a moment of load also causes.
fn may_be_changing(earlier: &EnsembleSurvey, survey: &EnsembleSurvey) -> bool {
    let is_changing = |server: &ServerSurvey| match &server.status {
        Ok(status) => status.zxid < earlier.newest_zxid(),
        Err(reason) => *reason == UnknownReason::NotServing,
    };
    survey.find_splits().is_empty() && survey.servers.iter().any(is_changing)
}

/// Whether the server has answered, even if it does not serve.
pub(super) const fn is_reached(server: &ServerSurvey) -> bool {
    matches!(server.status, Ok(_) | Err(UnknownReason::NotServing))
}

async fn read_links(
    access: &EnsembleAccess,
    survey: &EnsembleSurvey,
) -> BTreeMap<String, SurveyResult<ReportedValues>> {
    let read = async |server: &ServerSurvey| {
        // Only our members have this line and the word `link`.
        server.setting::<String>("lineAtStart")?;
        let answer = access.send_word_to(&server.target.address, "link").await?;
        Ok(ReportedValues::parse_conf(&answer))
    };
    let readings = survey
        .servers
        .iter()
        .map(async |server| (server.name(), read(server).await));
    join_all(readings).await.into_iter().collect()
}

async fn probe_member_ports(survey: &EnsembleSurvey) -> PortProbes {
    // The servers would log each probe as a failed login.
    let needs_login =
        |server: &ServerSurvey| server.metric("quorum_authentication_required") == Ok(1);
    if survey.servers.iter().all(needs_login) {
        return PortProbes::default();
    }
    let members = survey.membership().into_iter();
    let members = members.flat_map(|membership| membership.servers().values());
    let addresses = members.flat_map(EnsembleServer::addresses);
    let attempts = addresses.map(async |address| (address, find_open_port(address).await));
    let mut probes = PortProbes::default();
    for (address, result) in join_all(attempts).await {
        match result {
            Ok(port) => probes.open_ports.extend(port),
            Err(_) => probes.unresolved_hosts.push(address.host.to_string()),
        }
    }
    probes
}

/// Fails if this machine cannot resolve the host, which says nothing about a firewall.
async fn find_open_port(address: &ServerAddress) -> io::Result<Option<String>> {
    for port in [address.election_port, address.quorum_port] {
        let resolving = lookup_host((address.host.as_str(), port));
        for socket_address in timeout(PORT_TIMEOUT, resolving).await?? {
            if let Ok(Ok(_)) = timeout(PORT_TIMEOUT, TcpStream::connect(socket_address)).await {
                let host = address.host.clone();
                return Ok(Some(Address { host, port }.to_string()));
            }
        }
    }
    Ok(None)
}

async fn read_certificate_ends(
    access: &EnsembleAccess,
    survey: &EnsembleSurvey,
) -> BTreeMap<String, i64> {
    let servers = survey
        .writable_servers()
        .filter(|_| access.connector.has_tls());
    let handshakes = servers.map(async |server| {
        let address = &server.target.address;
        let connecting = access
            .connector
            .connect(address.host.as_str(), address.port);
        let stream = timeout(access.wait_max, connecting).await.ok()?.ok()?;
        Some((server.name(), stream.peer_certificate()?.not_after_s))
    });
    join_all(handshakes).await.into_iter().flatten().collect()
}

async fn read_clock_offsets(
    access: &EnsembleAccess,
    survey: &EnsembleSurvey,
) -> BTreeMap<String, SurveyResult<i64>> {
    let readings = survey
        .servers
        .iter()
        .map(async |server| (server.name(), read_clock_offset(access, server).await));
    join_all(readings).await.into_iter().collect()
}

/// A time between the request and the answer gives 0, so a slow answer causes no offset.
async fn read_clock_offset(access: &EnsembleAccess, server: &ServerSurvey) -> SurveyResult<i64> {
    // The survey shows whether the server reports its time.
    server.setting::<i64>("timeMs")?;
    let before_ms = Timestamp::now().as_millisecond();
    let conf = access.send_word_to(&server.target.address, "conf").await?;
    let after_ms = Timestamp::now().as_millisecond();
    let time_ms: i64 = ReportedValues::parse_conf(&conf).value("timeMs")?;
    Ok(time_ms.saturating_sub(time_ms.max(before_ms).min(after_ms)))
}

async fn search_tree(access: &EnsembleAccess, survey: &EnsembleSurvey) -> SurveyResult<TreeSearch> {
    // The walk causes load, which a follower bears better than the leader.
    let mut servers = survey
        .servers_in(ServerMode::Follower)
        .chain(survey.writable_servers());
    let server = servers.next().ok_or(UnknownReason::NotServing)?;
    let zk = access.open_session(&server.target.address).await?;
    let search = walk_tree(&zk, Instant::now() + SEARCH_TIME_MAX).await;
    // A session that stays open expires on its own.
    _ = zk.close(access.wait_max).await;
    search.map_err(describe_session_error)
}

async fn walk_tree(zk: &Client, deadline: Instant) -> zk_client::Result<TreeSearch> {
    let config_acl = match zk.get_acl(CONFIG_PATH).await {
        // ZooKeeper 3.4 lacks this znode, so nobody can change it.
        Err(error) if error.kind() == ErrorKind::NoNode => Some(Vec::new()),
        result => unless_hidden(result)?.map(|(acl, _)| acl),
    };
    let mut search = TreeSearch {
        root_acl: unless_hidden(zk.get_acl("/").await)?.map(|(acl, _)| acl),
        config_acl,
        ..TreeSearch::default()
    };
    let mut walk = zk.walk_with("/", |zk, path| {
        let stat = zk.exists(path).submit();
        let children = zk.children(path);
        async move {
            let read = async {
                // A znode that was deleted during the walk counts as empty.
                let stat: Stat = stat.await?.unwrap_or_default();
                if (1..HUGE_CHILDREN).contains(&stat.num_children) {
                    return Ok::<_, zk_client::Error>((Some(stat), children.await?.names));
                }
                Ok((Some(stat), Vec::new()))
            };
            Ok(unless_hidden(read.await)?.unwrap_or_default())
        }
    });
    for _ in 0..SEARCHED_NODES_MAX {
        let Ok(next) = timeout_at(deadline, walk.try_next()).await else {
            break;
        };
        let Some(visited) = next? else {
            return Ok(search);
        };
        let Some(stat) = visited.content else {
            search.hidden_count += 1;
            continue;
        };
        search.largest_nodes.insert(&visited.path, stat.data_length);
        if stat.num_children >= HUGE_CHILDREN {
            search
                .huge_directories
                .insert(&visited.path, stat.num_children);
        }
    }
    search.is_cut = true;
    Ok(search)
}

/// Returns `None` if an ACL forbids the request.
fn unless_hidden<T>(result: zk_client::Result<T>) -> zk_client::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NoAuth => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use zk_testkit::TestServer;

    use super::*;

    #[tokio::test]
    async fn an_open_quorum_port_is_found_beside_a_closed_election_port() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let open = listener.local_addr().unwrap().to_string();
        let Address { host, port } = Address::parse(&open).unwrap();
        let address = ServerAddress {
            host,
            quorum_port: port,
            election_port: 1,
        };
        assert_eq!(find_open_port(&address).await.unwrap(), Some(open));
    }

    #[tokio::test]
    async fn a_walk_that_reaches_its_deadline_is_cut_and_keeps_the_acls() {
        let server = TestServer::start().await.unwrap();
        let zk = server.client().await.unwrap();
        let deadline = Instant::now() - Duration::from_secs(1);
        let search = walk_tree(&zk, deadline).await.unwrap();
        assert!(search.is_cut && search.root_acl.is_some(), "{search:?}");
    }
}
