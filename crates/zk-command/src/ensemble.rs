//! `zk ensemble`, and the way of all commands to a survey of the servers.

use std::io::{self, Write};
use std::time::Duration;

use anyhow::anyhow;
use futures::future::{BoxFuture, FutureExt as _};
use serde::Serialize;
use tokio::time::timeout;
use zk_client::{Client, ClientBuilder, ClientConfig, ErrorKind};
use zk_proto::quorum::{Address, Host};
use zk_proto::{ServerId, Zxid};
use zk_survey::{
    EnsembleSurvey, MemberIdentity, ServerAccess, ServerMode, ServerStatus, ServerSurvey,
    SurveyDepth, SurveyPlan, SurveyResult, SurveyTarget, UnknownReason, parse_membership,
    send_word,
};

use crate::error::{CliError, Result, print_notice};
use crate::options::GlobalOptions;
use crate::output::{HexId, Printable, Printer};
use crate::security::Connector;
use crate::session::CONFIG_PATH;

/// The highest time limit for a server. A working server answers at once, and the user wants to
/// know soon which server does not.
pub(crate) const QUERY_TIMEOUT_MAX: Duration = Duration::from_secs(5);
/// The highest time limit for opening a session. This needs TLS, a write of a quorum, and SASL.
/// After it, the facts that need a session are unknown.
const SESSION_WAIT_MAX: Duration = Duration::from_secs(10);

/// Prints a row for each member. Fails unless the servers are one ensemble that accepts writes.
pub(crate) async fn print_status(options: &GlobalOptions) -> Result {
    let access = EnsembleAccess::new(options)?;
    let survey = access.plan_survey().survey().await;
    let rows = survey.servers.iter();
    let members = rows.map(|server| MemberRow::new(&survey, server)).collect();
    Printer::new(options.json).print(&EnsembleTable { members })?;
    for server in survey.writable_servers() {
        let name = server.name();
        if let Err(reason) = &server.metrics {
            let what = "sessions and learners are unknown";
            print_notice(options.json, format_args!("{name}: {what}: {reason}"));
        }
        if let Err(reason) = &server.digests
            && survey.servers.len() > 1
        {
            let what = "its tree is not compared with the others";
            print_notice(options.json, format_args!("{name}: {what}: {reason}"));
        }
        if let Ok(1..) = server.metric::<u64>("digest_mismatches_count") {
            let what = "its tree has differed from the leader's: run zk doctor";
            print_notice(options.json, format_args!("{name}: {what}"));
        }
        if let Err(reason) = &server.identity
            && server.mode() != Some(ServerMode::Standalone)
        {
            let what = "the membership is unknown, so list all servers in --server or ZK_SERVER";
            print_notice(options.json, format_args!("{name}: {what}: {reason}"));
        }
    }
    let splits: Vec<_> = survey
        .find_splits()
        .iter()
        .map(ToString::to_string)
        .collect();
    if !splits.is_empty() {
        Err(anyhow!("the servers are not one ensemble: {}", splits.join("; ")).into())
    } else if survey.servers.iter().all(|server| server.status.is_err()) {
        Err(CliError::NoServingServer)
    } else if survey.writable_servers().next().is_none() {
        Err(anyhow!("none of the servers that answer accepts writes").into())
    } else {
        Ok(())
    }
}

/// Reaches single servers with the TLS and the logins of the options.
pub(crate) struct EnsembleAccess {
    named_addresses: Vec<Address>,
    pub(crate) connector: Connector,
    client_config: ClientConfig,
    logins: Vec<(String, String)>,
    pub(crate) wait_max: Duration,
}

impl EnsembleAccess {
    pub(crate) fn new(options: &GlobalOptions) -> Result<Self> {
        let mut named_addresses = Vec::new();
        for server in options.servers()?.hosts() {
            let invalid = || CliError::Usage(format!("--server: {server} has an invalid host"));
            let address = Address {
                host: Host::parse(&server.host).ok_or_else(invalid)?,
                port: server.port,
            };
            if !named_addresses.contains(&address) {
                named_addresses.push(address);
            }
        }
        Ok(Self {
            named_addresses,
            connector: options.connector()?,
            client_config: options.client_config()?,
            logins: options.logins()?,
            wait_max: options.timeout.min(QUERY_TIMEOUT_MAX),
        })
    }

    /// The servers in `--server`.
    pub(crate) fn named_addresses(&self) -> &[Address] {
        &self.named_addresses
    }

    /// A survey of the servers in `--server`, and of all members that they list.
    pub(crate) fn plan_survey(&self) -> SurveyPlan<'_> {
        let addresses = self.named_addresses.iter().cloned();
        SurveyPlan {
            access: self,
            targets: addresses.map(SurveyTarget::at).collect(),
            depth: SurveyDepth::Complete {
                uses_tls: self.connector.has_tls(),
            },
        }
    }

    pub(crate) async fn send_word_to(&self, address: &Address, word: &str) -> SurveyResult<String> {
        let connecting = self.connector.connect(address.host.as_str(), address.port);
        send_word(connecting, word, self.wait_max).await
    }

    /// Opens a session at this server.
    pub(crate) async fn open_session(&self, address: &Address) -> SurveyResult<Client> {
        let mut builder = ClientBuilder::from_config(self.client_config.clone())
            .servers(address.to_string())
            .connect_timeout(self.client_config.connect_timeout.min(SESSION_WAIT_MAX));
        for (scheme, auth) in self.logins.clone() {
            builder = builder.auth(scheme, auth);
        }
        builder.connect().await.map_err(describe_session_error)
    }

    pub(crate) async fn read_identity_in_session(
        &self,
        address: &Address,
    ) -> SurveyResult<MemberIdentity> {
        let zk = self.open_session(address).await?;
        let session_id = zk.session().id();
        let node = timeout(self.wait_max, zk.get(CONFIG_PATH)).await;
        // A session that stays open expires on its own.
        _ = zk.close(self.wait_max).await;
        let node = node.map_err(|_| UnknownReason::Timeout(self.wait_max))?;
        let node = match node {
            // ZooKeeper 3.4 lacks this znode.
            Err(error) if error.kind() == ErrorKind::NoNode => Err(UnknownReason::NoMembership),
            node => node.map_err(describe_session_error),
        };
        let membership = parse_membership(&String::from_utf8_lossy(&node?.data))?;
        // The highest byte of a session id is the lowest byte of the id of its server.
        let [low_byte, ..] = session_id.0.to_be_bytes();
        let mut ids = membership.servers().keys().copied();
        let id = ids.find(|id| id.0.to_le_bytes().starts_with(&[low_byte]));
        let id = id.unwrap_or(ServerId(low_byte.into()));
        Ok(MemberIdentity { id, membership })
    }
}

impl ServerAccess for EnsembleAccess {
    fn send_word<'a>(
        &'a self,
        target: &'a SurveyTarget,
        word: &'static str,
    ) -> BoxFuture<'a, SurveyResult<String>> {
        self.send_word_to(&target.address, word).boxed()
    }

    fn read_identity<'a>(
        &'a self,
        address: &'a Address,
    ) -> Option<BoxFuture<'a, SurveyResult<MemberIdentity>>> {
        Some(self.read_identity_in_session(address).boxed())
    }
}

pub(crate) fn describe_session_error(error: zk_client::Error) -> UnknownReason {
    UnknownReason::NoSession(CliError::from(error).to_string())
}

/// Queries a server. The error is the reason why it accepts no writes.
pub(crate) async fn query_serving_server(
    options: &GlobalOptions,
    address: &Address,
) -> std::result::Result<ServerStatus, String> {
    let access = EnsembleAccess::new(options).map_err(|error| error.to_string())?;
    let answer = access.send_word_to(address, "srvr").await;
    match answer.and_then(|answer| ServerStatus::parse(&answer)) {
        Ok(status) if status.mode == ServerMode::ReadOnly => Err(status.mode.to_string()),
        Ok(status) => Ok(status),
        Err(reason) => Err(reason.to_string()),
    }
}

/// The state that a server reports. Unknown values are `None`.
#[derive(Debug, Serialize)]
struct MemberRow {
    server: String,
    /// `leader`, `follower`, `observer`, `standalone` or `read-only`. If the server does not serve
    /// clients, this is the reason.
    role: String,
    version: Option<String>,
    #[serde(serialize_with = "serialize_zxid")]
    zxid: Option<Zxid>,
    epoch: Option<u32>,
    /// The number of transactions that the server lacks.
    behind: Option<i64>,
    connections: Option<u64>,
    sessions: Option<u64>,
    /// Always `true` for a learner, because a learner serves clients only after it has the leader's
    /// history.
    synced: Option<bool>,
    /// The number of synced followers of a leader.
    synced_followers: Option<u64>,
    /// The number of those that are no voters.
    synced_non_voters: Option<u64>,
    /// The number of synced observers that learn from this server.
    synced_observers: Option<u64>,
}

impl MemberRow {
    fn new(survey: &EnsembleSurvey, server: &ServerSurvey) -> Self {
        let status = server.status.as_ref().ok();
        Self {
            server: server.name(),
            role: match &server.status {
                Ok(status) => status.mode.to_string(),
                Err(reason) => reason.to_string(),
            },
            version: status.and_then(|status| status.version.clone()),
            zxid: server.zxid(),
            epoch: server.zxid().map(Zxid::epoch),
            behind: survey.count_missing_txns(server),
            connections: status.and_then(|status| status.connections),
            sessions: server.metric("global_sessions").ok(),
            synced: server
                .mode()
                .is_some_and(ServerMode::is_learner)
                .then_some(true),
            synced_followers: server.metric("synced_followers").ok(),
            synced_non_voters: server.metric("synced_non_voting_followers").ok(),
            synced_observers: server.metric("synced_observers").ok(),
        }
    }
}

fn serialize_zxid<S: serde::Serializer>(
    zxid: &Option<Zxid>,
    serializer: S,
) -> std::result::Result<S::Ok, S::Error> {
    zxid.map(|zxid| HexId(zxid.0)).serialize(serializer)
}

#[derive(Debug, Serialize)]
struct EnsembleTable {
    members: Vec<MemberRow>,
}

impl Printable for EnsembleTable {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        let width = |of: fn(&MemberRow) -> usize, least| {
            self.members.iter().map(of).max().unwrap_or(0).max(least)
        };
        let server = width(|member| member.server.len(), "server".len());
        let role = width(|member| member.role.len(), "role".len());
        writeln!(
            out,
            "{:server$}  {:role$}  {:>5}  {:>18}  {:>8}  {:>11}  {:>8}  synced",
            "server", "role", "epoch", "zxid", "behind", "connections", "sessions"
        )?;
        for member in &self.members {
            let counts = [
                (member.synced_followers, "followers"),
                (
                    member.synced_non_voters.filter(|&count| count > 0),
                    "of them without a vote",
                ),
                (
                    member.synced_observers.filter(|&count| count > 0),
                    "observers",
                ),
            ];
            let counts = counts.into_iter();
            let counts = counts.filter_map(|(count, of)| Some(format!("{} {of}", count?)));
            let itself = member.synced.map(|_| "yes".to_owned()).into_iter();
            let synced = itself.chain(counts).collect::<Vec<_>>().join(", ");
            let line = format!(
                "{:server$}  {:role$}  {:>5}  {:>18}  {:>8}  {:>11}  {:>8}  {synced}",
                member.server,
                member.role,
                format_or_dash(member.epoch),
                format_or_dash(member.zxid),
                format_or_dash(member.behind),
                format_or_dash(member.connections),
                format_or_dash(member.sessions),
            );
            writeln!(out, "{}", line.trim_end())?;
        }
        Ok(())
    }
}

fn format_or_dash<T: ToString>(value: Option<T>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}
