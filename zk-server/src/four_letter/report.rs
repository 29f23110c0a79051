//! The four-letter words that show lists and counters.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{Display, Write as _};
use std::io::Write as _;
use std::net::SocketAddr;

use zk_proto::quorum::{EnsembleConfig, EnsembleServer, ServerAddress, ServerRole, ServerState};
use zk_proto::{ServerId, SessionId, Zxid};
use zk_server_core::{Core, LearnerStatus};

use super::values::{
    ConnectionReport, ServerStatsSnapshot, SessionReport, SettingsReport, SizeStatsSnapshot,
};
use super::{AnswerError, ListWriter, extra_settings, query_if_serving};
use crate::clients::ConnectionHandle;
use crate::config::Config;
use crate::context::ServerContext;
use crate::monitoring::disk::DirSizes;
use crate::version::FULL_VERSION;

/// The core's state for `srvr`, `stat` and `mntr`.
pub(crate) struct CoreStats {
    pub(crate) last_zxid: Zxid,
    pub(crate) node_count: usize,
    pub(crate) data_bytes: u64,
    pub(crate) ephemerals: usize,
    pub(crate) tree_bytes: u64,
    pub(crate) tree_bytes_max: u64,
    pub(crate) snapshot_retained_bytes: usize,
    pub(crate) fragmentation_bytes: usize,
    pub(crate) global_sessions: usize,
    pub(crate) local_sessions: usize,
    pub(crate) watches: usize,
    /// Number of failed authentications since the start.
    pub(crate) auth_failed: u64,
    pub(crate) mode: ServerMode,
}

/// The server's mode, with its details.
pub(crate) enum ServerMode {
    Standalone,
    ReadOnly,
    Leader {
        learners: Vec<LearnerStatus>,
        pending_syncs: usize,
    },
    Follower {
        observers: Vec<LearnerStatus>,
    },
    Observer {
        master: ServerId,
    },
}

impl ServerMode {
    fn of(core: &Core) -> Self {
        match (core.state(), core.master()) {
            (None, _) => Self::Standalone,
            (Some(ServerState::Leading), _) => Self::Leader {
                learners: core.learners(),
                pending_syncs: core.pending_sync_count(),
            },
            (Some(ServerState::Following), _) => Self::Follower {
                observers: core.learners(),
            },
            (Some(ServerState::Observing), Some(master)) => Self::Observer { master },
            (Some(ServerState::Observing | ServerState::Looking), _) => Self::ReadOnly,
        }
    }

    /// The name of the mode in `srvr`.
    pub(crate) const fn as_str(&self) -> &'static str {
        match self {
            Self::Standalone => "standalone",
            Self::ReadOnly => "read-only",
            Self::Leader { .. } => "leader",
            Self::Follower { .. } => "follower",
            Self::Observer { .. } => "observer",
        }
    }
}

impl CoreStats {
    pub(crate) async fn query(server: &ServerContext) -> Result<Self, AnswerError> {
        query_if_serving(server, Self::of).await
    }

    pub(crate) fn of(core: &Core) -> Self {
        let watches = core.watch_summary();
        Self {
            last_zxid: core.reported_zxid(),
            node_count: core.tree().node_count(),
            data_bytes: core.tree().approximate_data_size(),
            ephemerals: core.tree().ephemeral_count(),
            tree_bytes: core.tree().memory_bytes(),
            tree_bytes_max: core.tree_limit().bytes,
            snapshot_retained_bytes: core.snapshot_retained_bytes(),
            fragmentation_bytes: core.fragmentation_bytes(),
            global_sessions: core.global_session_count(),
            local_sessions: core.local_session_count(),
            watches: watches.data_watches + watches.child_watches,
            auth_failed: core.counters().auth_failed,
            mode: ServerMode::of(core),
        }
    }
}

/// The first line of `srvr` and `stat`.
pub(super) fn render_version(state: &CoreStats) -> String {
    let note = match state.mode {
        ServerMode::ReadOnly => "READ-ONLY mode; serving only read-only clients\n",
        _ => "",
    };
    format!("Zookeeper version: {FULL_VERSION}\n{note}")
}

/// The lines of `srvr` after the version (`ServerStats.toString`).
pub(super) fn render_server_stats(server: &ServerContext, state: &CoreStats) -> String {
    let stats = ServerStatsSnapshot::of(server, state);
    let proposals = SizeStatsSnapshot::of_proposals(server, state).map(|sizes| {
        let SizeStatsSnapshot { last, min, max } = sizes;
        format!("Proposal sizes last/min/max: {last}/{min}/{max}\n")
    });
    format!(
        "Latency min/avg/max: {}/{:?}/{}\nReceived: {}\nSent: {}\nConnections: {}\n\
         Outstanding: {}\nZxid: {:#x}\nMode: {}\nNode count: {}\n{}",
        stats.min_latency,
        stats.avg_latency,
        stats.max_latency,
        stats.packets_received,
        stats.packets_sent,
        stats.num_alive_client_connections,
        stats.outstanding_requests,
        stats.last_processed_zxid,
        stats.server_state,
        state.node_count,
        proposals.unwrap_or_default(),
    )
}

/// The list of connections in `cons`, or the brief one in `stat`.
pub(super) fn write_connections(text: &mut ListWriter<'_>, is_brief: bool) {
    for handle in text.server.registry.handles() {
        write_connection_line(text, &handle, is_brief);
    }
    _ = writeln!(text);
}

/// One line of `cons` or `stat` (`ServerCnxn.dumpConnectionInfo`).
fn write_connection_line(text: &mut ListWriter<'_>, handle: &ConnectionHandle, is_brief: bool) {
    let stats = ConnectionReport::of(handle);
    _ = write!(
        text,
        " /{}[{}](queued={},recved={},sent={}",
        stats.remote_socket_address,
        stats.interest_ops,
        stats.outstanding_requests,
        stats.packets_received,
        stats.packets_sent,
    );
    let stats = SessionReport::of(handle);
    if !is_brief && stats.session_id != 0 {
        let cxid = match stats.last_cxid {
            ..0 => String::new(),
            cxid => format!(",lcxid={cxid:#x}"),
        };
        _ = write!(
            text,
            ",sid={},lop={},est={},to={}{cxid},lzxid={:#x},lresp={},llat={},minlat={},avglat={},\
             maxlat={}",
            SessionId(stats.session_id),
            stats.last_operation,
            stats.established,
            stats.session_timeout,
            stats.last_zxid,
            stats.last_response_time,
            stats.last_latency,
            stats.min_latency,
            stats.avg_latency,
            stats.max_latency,
        );
    }
    _ = writeln!(text, ")");
}

/// A socket address in the notation of `InetSocketAddress.toString`.
pub(super) struct JavaAddress(pub(super) SocketAddr);

impl Display for JavaAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let port = self.0.port();
        match self.0 {
            SocketAddr::V4(address) => write!(f, "/{}:{port}", address.ip()),
            SocketAddr::V6(address) => {
                let [first, rest @ ..] = address.ip().segments();
                write!(f, "/[{first:x}")?;
                for segment in rest {
                    write!(f, ":{segment:x}")?;
                }
                write!(f, "]:{port}")
            }
        }
    }
}

/// The answer to `conf` (`ZooKeeperServer.dumpConf`). A value of −1 means that the setting is not
/// configured.
pub(super) async fn render_configuration(server: &ServerContext) -> Result<String, AnswerError> {
    let query = |core: &Core| (core.ensemble_config().cloned(), core.history_status());
    let (ensemble, history) = query_if_serving(server, query).await?;
    let mut text = server_configuration(server).await;
    // Tools expect the membership at the end.
    text.push_str(&extra_settings::render(server, history));
    if let (Some(membership), Some(ensemble)) = (&server.config.membership, ensemble) {
        text.push_str(&ensemble_configuration(
            &server.config,
            membership.id,
            &ensemble,
        ));
    }
    Ok(text)
}

/// The lines that a member adds to `conf` (`QuorumZooKeeperServer.dumpConf`).
fn ensemble_configuration(config: &Config, id: ServerId, ensemble: &EnsembleConfig) -> String {
    let own = ensemble.servers().get(&id);
    let ports = |port: fn(&ServerAddress) -> u16| {
        let addresses = own.map(EnsembleServer::addresses).unwrap_or_default();
        let ports: BTreeSet<u16> = addresses.iter().map(port).collect();
        let ports: Vec<String> = ports.iter().map(u16::to_string).collect();
        ports.join("|")
    };
    let is_observer = own.is_some_and(|own| own.role() == ServerRole::Observer);
    format!(
        "initLimit={}\nsyncLimit={}\nelectionAlg=3\nelectionPort={}\nquorumPort={}\n\
         peerType={}\nmembership: \n{ensemble}",
        config.quorum.init_limit,
        config.quorum.sync_limit,
        ports(|address| address.election_port),
        ports(|address| address.quorum_port),
        u8::from(is_observer),
    )
}

async fn server_configuration(server: &ServerContext) -> String {
    let sizes = server.disk_monitor.measure_dirs().await;
    let settings = SettingsReport::of(server);
    format!(
        "clientPort={}\nsecureClientPort={}\ndataDir={}\ndataDirSize={}\ndataLogDir={}\n\
         dataLogSize={}\ntickTime={}\nmaxClientCnxns={}\nminSessionTimeout={}\n\
         maxSessionTimeout={}\nclientPortListenBacklog={}\nserverId={}\n",
        settings.client_port,
        server.client_ports.numbers()[1].map_or(-1, i32::from),
        settings.data_dir.display(),
        sizes.data,
        settings.data_log_dir.display(),
        sizes.log,
        settings.tick_time,
        settings.max_client_cnxns,
        settings.min_session_timeout,
        settings.max_session_timeout,
        settings.client_port_listen_backlog,
        settings.server_id,
    )
}

/// The answer to `dirs`.
pub(super) async fn render_dir_sizes(server: &ServerContext) -> String {
    let DirSizes { data, log } = server.disk_monitor.measure_dirs().await;
    format!("datadir_size: {data}\nlogdir_size: {log}\n")
}

/// The answer to `hash`: the tree's digest at every 128th transaction.
pub(super) fn render_digests(core: &Core) -> String {
    let mut text = String::new();
    for at in core.digest_history() {
        // Java prints the digest as a signed long.
        _ = writeln!(text, "{:x}: {}", at.zxid.0, at.digest.cast_signed());
    }
    text
}

/// The answer to `wchs`.
pub(super) fn watch_summary(core: &Core) -> String {
    let watches = core.watch_summary();
    format!(
        "{} connections watching {} paths\nTotal watches:{}\n",
        watches.connections, watches.paths, watches.data_watches
    )
}

/// The answer to `wchc` or `wchp`.
pub(super) fn write_groups(
    text: &mut ListWriter<'_>,
    groups: &BTreeMap<impl Display, Vec<impl Display>>,
) {
    for (group, members) in groups {
        _ = writeln!(text, "{group}");
        for member in members {
            _ = writeln!(text, "\t{member}");
        }
    }
    _ = writeln!(text);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_have_the_format_of_java() {
        for (address, text) in [
            ("127.0.0.1:54086", "/127.0.0.1:54086"),
            ("[::1]:2181", "/[0:0:0:0:0:0:0:1]:2181"),
            ("[fe80::a0b]:1", "/[fe80:0:0:0:0:0:0:a0b]:1"),
        ] {
            assert_eq!(JavaAddress(address.parse().unwrap()).to_string(), text);
        }
    }
}
