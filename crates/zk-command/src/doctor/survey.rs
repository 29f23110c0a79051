//! Collects what the servers report, and searches the tree for huge directories.
#![expect(
    clippy::disallowed_methods,
    reason = "it probes ports and reads the time"
)]

use std::time::Duration;

use futures::future::join_all;
use jiff::Timestamp;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use zk_client::{Client, ErrorKind, HostPort};
use zk_proto::quorum::{EnsembleConfig, EnsembleServer};

use crate::args::GlobalOptions;
use crate::ensemble::{QUERY_TIMEOUT_MAX, query_word};
use crate::error::Result;
use crate::member::read_membership;
use crate::security::Connector;
use crate::session::CliSession;

/// A member lags if it lacks a transaction that another one had this long before.
const LAG_MAX: Duration = Duration::from_secs(1);
/// With names of usual length, a list of this many children approaches the limit of Java's client.
const HUGE_CHILDREN: i32 = 10_000;
/// The search ends after this many znodes, to limit the load on the server.
pub(super) const SEARCHED_NODES_MAX: usize = 200_000;

/// Everything that the checks need.
#[derive(Debug, Default)]
pub(super) struct EnsembleSurvey {
    pub(super) servers: Vec<ServerSurvey>,
    /// `None` for a standalone server, and without a session.
    pub(super) membership: Option<EnsembleConfig>,
    /// The election ports that accept connections from this machine.
    pub(super) reachable_ports: Vec<String>,
    /// Paths, with the numbers of their children.
    pub(super) huge_directories: Vec<(String, i32)>,
    pub(super) is_search_cut: bool,
    /// Why the membership or the tree could not be read.
    pub(super) session_error: Option<String>,
    /// Seconds since the Unix epoch.
    pub(super) now_s: i64,
}

/// The answers of one server to four-letter words. An error replaces a missing answer.
#[derive(Debug, Default)]
pub(super) struct ServerSurvey {
    pub(super) address: String,
    pub(super) srvr: String,
    /// The answer to `srvr` from [`LAG_MAX`] before.
    pub(super) earlier_srvr: String,
    pub(super) mntr: String,
    pub(super) conf: String,
    /// When the certificate of the client port expires, in seconds since the Unix epoch.
    pub(super) certificate_end_s: Option<i64>,
}

pub(super) async fn survey_ensemble(options: &GlobalOptions) -> Result<EnsembleSurvey> {
    let (connector, listed) = (options.connector()?, options.servers()?);
    let wait_max = options.timeout.min(QUERY_TIMEOUT_MAX);
    let mut survey = EnsembleSurvey::default();
    if let Err(error) = read_tree(options, &mut survey).await {
        survey.session_error = Some(error.to_string());
    }
    let members = survey
        .membership
        .iter()
        .flat_map(|it| it.servers().values());
    let members: Vec<_> = members.collect();
    let addresses = client_addresses(listed.hosts(), &members, connector.has_tls());
    let servers = survey_servers(&connector, &addresses, wait_max);
    let ports = members
        .iter()
        .flat_map(|it| it.addresses())
        .map(async |it| {
            let connecting = TcpStream::connect((it.host.as_str(), it.election_port));
            timeout(LAG_MAX, connecting).await.ok()?.ok()?;
            Some(it.election_address().to_string())
        });
    let (servers, ports) = futures::join!(servers, join_all(ports));
    survey.servers = servers;
    survey.reachable_ports = ports.into_iter().flatten().collect();
    survey.now_s = Timestamp::now().as_second();
    Ok(survey)
}

/// The addresses of all members. A complete `--server` wins, because the names of the membership
/// may be unknown on this machine.
fn client_addresses(
    listed: &[HostPort],
    members: &[&EnsembleServer],
    has_tls: bool,
) -> Vec<(String, u16)> {
    let listed_port = listed.first().map_or(0, |it| it.port);
    let of_member = |member: &&EnsembleServer| {
        // The ordinary port of a line may have no TLS.
        let in_line = member.reachable_client_address(has_tls);
        match in_line.filter(|_| !has_tls || member.secure_client_address().is_some()) {
            Some(address) => Some((address.host.to_string(), address.port)),
            None => Some((member.addresses().first()?.host.to_string(), listed_port)),
        }
    };
    if listed.len() >= members.len() {
        listed.iter().map(|it| (it.host.clone(), it.port)).collect()
    } else {
        members.iter().filter_map(of_member).collect()
    }
}

/// All earlier zxids are read before all later ones, so a slow answer makes no other server lag.
async fn survey_servers(
    connector: &Connector,
    addresses: &[(String, u16)],
    wait_max: Duration,
) -> Vec<ServerSurvey> {
    let send = async |address, word| {
        let answer = query_word(connector, address, word, wait_max).await;
        answer.unwrap_or_else(|reason| reason)
    };
    let earlier = join_all(addresses.iter().map(|address| send(address, b"srvr"))).await;
    sleep(LAG_MAX).await;
    let surveys = addresses
        .iter()
        .zip(earlier)
        .map(async |(address, earlier_srvr)| {
            let handshake = async {
                let stream = timeout(wait_max, connector.connect(&address.0, address.1)).await;
                Some(stream.ok()?.ok()?.peer_certificate()?.not_after_s)
            };
            let words = futures::future::join3(
                send(address, b"srvr"),
                send(address, b"mntr"),
                send(address, b"conf"),
            );
            let ((srvr, mntr, conf), certificate_end_s) = futures::join!(words, handshake);
            ServerSurvey {
                address: format!("{}:{}", address.0, address.1),
                srvr,
                earlier_srvr,
                mntr,
                conf,
                certificate_end_s,
            }
        });
    join_all(surveys).await
}

async fn read_tree(options: &GlobalOptions, survey: &mut EnsembleSurvey) -> Result {
    // An ensemble without a leader is a finding, and no reason to wait.
    let options = GlobalOptions {
        timeout: options.timeout.min(QUERY_TIMEOUT_MAX),
        ..options.clone()
    };
    let session = CliSession::open(&options, mpsc::channel(1).0).await?;
    let read = async {
        let membership = read_membership(session.root_handle()).await?;
        survey.membership = Some(membership).filter(|it| !it.servers().is_empty());
        find_huge_directories(session.root_handle(), survey).await
    };
    let result = read.await;
    session.close().await;
    result
}

/// Never lists a huge directory, and skips the znodes that the user may not read.
async fn find_huge_directories(zk: &Client, survey: &mut EnsembleSurvey) -> Result {
    let mut walk = zk.walk_with("/", |zk, path| {
        let (stat, children) = (zk.exists(path).submit(), zk.children(path));
        async move {
            let read = async {
                let count = stat.await?.map_or(0, |stat| stat.num_children);
                if (1..HUGE_CHILDREN).contains(&count) {
                    return Ok::<_, zk_client::Error>((count, children.await?.names));
                }
                Ok((count, Vec::new()))
            };
            match read.await {
                Err(error) if error.kind() == ErrorKind::NoAuth => Ok((0, Vec::new())),
                result => result,
            }
        }
    });
    for _ in 0..SEARCHED_NODES_MAX {
        let Some(visited) = walk.try_next().await? else {
            return Ok(());
        };
        if visited.content >= HUGE_CHILDREN {
            (survey.huge_directories).push((visited.path, visited.content));
        }
    }
    survey.is_search_cut = true;
    Ok(())
}
