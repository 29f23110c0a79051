//! The JSON responses of commands about this server and its clients.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::time::UNIX_EPOCH;

use serde::{Serialize, Serializer};
use zk_proto::SessionId;
use zk_server_core::{Core, SessionInfo};

use crate::clients::ConnectionHandle;
use crate::context::ServerContext;
use crate::four_letter::dump::SessionDump;
use crate::four_letter::report::{CoreStats, ServerMode};
use crate::four_letter::values::{
    ConnectionReport, ServerStatsSnapshot, SessionReport, SizeStatsSnapshot,
};
use crate::four_letter::{environment, lists};
use crate::stats::to_millis;
use crate::version::FULL_VERSION;

/// `server_stats`.
#[derive(Debug, Serialize)]
pub(super) struct ServerStatsResponse {
    version: &'static str,
    read_only: bool,
    server_stats: ExtendedServerStats,
    client_response: SizeStatsSnapshot,
    #[serde(skip_serializing_if = "Option::is_none")]
    proposal_stats: Option<SizeStatsSnapshot>,
    node_count: usize,
}

#[derive(Debug, Serialize)]
struct ExtendedServerStats {
    #[serde(flatten)]
    values: ServerStatsSnapshot,
    data_dir_size: i64,
    log_dir_size: i64,
    provider_null: bool,
    /// Connections without TLS are counted only by a server that has TLS.
    non_mtlsremote_conn_count: u64,
    non_mtlslocal_conn_count: u64,
}

impl ServerStatsResponse {
    pub(super) async fn of(server: &ServerContext, state: &CoreStats) -> Self {
        let sizes = server.disk_monitor.measure_dirs().await;
        let [remote, local] = &server.security.anonymous_connections;
        Self {
            version: FULL_VERSION,
            read_only: matches!(state.mode, ServerMode::ReadOnly),
            server_stats: ExtendedServerStats {
                values: ServerStatsSnapshot::of(server, state),
                data_dir_size: sizes.data,
                log_dir_size: sizes.log,
                provider_null: false,
                non_mtlsremote_conn_count: remote.load(Relaxed),
                non_mtlslocal_conn_count: local.load(Relaxed),
            },
            client_response: SizeStatsSnapshot::of(&server.stats.response_sizes),
            proposal_stats: SizeStatsSnapshot::of_proposals(server, state),
            node_count: state.node_count,
        }
    }
}

/// `stats`.
#[derive(Debug, Serialize)]
pub(super) struct StatsResponse {
    #[serde(flatten)]
    pub(super) stats: ServerStatsResponse,
    #[serde(flatten)]
    pub(super) connections: ConnectionsResponse<ConnectionReport>,
}

/// `connections`.
#[derive(Debug, Serialize)]
pub(super) struct ConnectionsResponse<T> {
    connections: Vec<T>,
    /// Those with TLS.
    secure_connections: Vec<T>,
}

/// Returns the part of a session id that the caller may see.
pub(super) type ShowId = fn(SessionId) -> i64;

#[derive(Debug, Serialize)]
pub(super) struct ConnectionWithSession {
    #[serde(flatten)]
    connection: ConnectionReport,
    #[serde(flatten)]
    session: SessionReport,
}

impl ConnectionWithSession {
    pub(super) fn of(handle: &ConnectionHandle, show_id: ShowId) -> Self {
        let mut session = SessionReport::of(handle);
        session.session_id = show_id(SessionId(session.session_id));
        Self {
            connection: ConnectionReport::of(handle),
            session,
        }
    }
}

impl<T> ConnectionsResponse<T> {
    pub(super) fn of(server: &ServerContext, values: impl Fn(&ConnectionHandle) -> T) -> Self {
        let handles = server.registry.handles();
        let select = |has_tls| {
            let selected = handles
                .iter()
                .filter(|handle| handle.tls_subject.get().is_some() == has_tls);
            selected.map(|handle| values(handle)).collect()
        };
        Self {
            connections: select(false),
            secure_connections: select(true),
        }
    }
}

/// Sessions can have the same visible part of their ids.
fn group_paths<T>(
    sessions: impl Iterator<Item = (SessionId, Vec<T>)>,
    show_id: ShowId,
) -> BTreeMap<i64, Vec<T>> {
    let mut groups = BTreeMap::<_, Vec<T>>::new();
    for (id, paths) in sessions {
        groups.entry(show_id(id)).or_default().extend(paths);
    }
    groups
}

/// `dump`.
#[derive(Debug, Serialize)]
pub(super) struct DumpResponse {
    /// In ms since the server's start. Empty on a server that does not decide on the end of
    /// sessions.
    expiry_time_to_session_ids: BTreeMap<u64, Vec<i64>>,
    session_id_to_ephemeral_paths: BTreeMap<i64, Vec<String>>,
}

impl DumpResponse {
    pub(super) fn of(dump: SessionDump, show_id: ShowId) -> Self {
        let mut expiries: BTreeMap<u64, Vec<i64>> = BTreeMap::new();
        for SessionInfo { id, expires, .. } in dump.sessions {
            if let Some(expires) = expires {
                expiries
                    .entry(to_millis(expires))
                    .or_default()
                    .push(show_id(id));
            }
        }
        let ephemerals = dump.ephemerals.into_iter();
        Self {
            expiry_time_to_session_ids: expiries,
            session_id_to_ephemeral_paths: group_paths(ephemerals, show_id),
        }
    }
}

/// `watches`.
#[derive(Debug, Serialize)]
pub(super) struct WatchesBySession<'a> {
    session_id_to_watched_paths: BTreeMap<i64, Vec<&'a str>>,
}

impl<'a> WatchesBySession<'a> {
    pub(super) fn of(watches: &'a BTreeMap<String, Vec<SessionId>>, show_id: ShowId) -> Self {
        let by_session = lists::group_by_session(watches).into_iter();
        Self {
            session_id_to_watched_paths: group_paths(by_session, show_id),
        }
    }
}

/// `watches_by_path`.
#[derive(Debug, Serialize)]
pub(super) struct WatchesByPath<'a> {
    path_to_session_ids: BTreeMap<&'a str, Vec<i64>>,
}

impl<'a> WatchesByPath<'a> {
    pub(super) fn of(watches: &'a BTreeMap<String, Vec<SessionId>>, show_id: ShowId) -> Self {
        let ids = |sessions: &Vec<SessionId>| sessions.iter().map(|&id| show_id(id)).collect();
        Self {
            path_to_session_ids: watches
                .iter()
                .map(|(path, sessions)| (&**path, ids(sessions)))
                .collect(),
        }
    }
}

/// `watch_summary`.
#[derive(Debug, Serialize)]
pub(super) struct WatchSummaryResponse {
    num_connections: usize,
    num_paths: usize,
    num_total_watches: usize,
}

impl WatchSummaryResponse {
    pub(super) fn of(core: &Core) -> Self {
        let watches = core.watch_summary();
        Self {
            num_connections: watches.connections,
            num_paths: watches.paths,
            num_total_watches: watches.data_watches,
        }
    }
}

/// `hash`.
#[derive(Debug, Serialize)]
pub(super) struct HashResponse {
    digests: Vec<ZxidDigest>,
}

#[derive(Debug, Serialize)]
struct ZxidDigest {
    zxid: i64,
    /// Java's long is signed.
    digest: i64,
    digest_version: u32,
}

impl HashResponse {
    pub(super) fn of(core: &Core) -> Self {
        let digests = core.digest_history().map(|at| ZxidDigest {
            zxid: at.zxid.0,
            digest: at.digest.cast_signed(),
            digest_version: 2,
        });
        Self {
            digests: digests.collect(),
        }
    }
}

/// `last_snapshot`: the newest in the directory, −1 where there is none.
#[derive(Debug, Serialize)]
pub(super) struct LastSnapshot {
    /// Hexadecimal.
    zxid: String,
    /// In seconds since the Unix epoch.
    timestamp: i64,
}

impl LastSnapshot {
    pub(super) fn read(dir: &Path) -> Self {
        let entries = fs::read_dir(dir).into_iter().flatten().flatten();
        let snapshots = entries.filter_map(|entry| {
            let name = entry.file_name().into_string().ok()?;
            let number = name.strip_prefix("snapshot.")?.split('.').next()?;
            let zxid = u64::from_str_radix(number, 16).ok()?;
            let written = entry.metadata().ok()?.modified().ok()?;
            let since_epoch = written.duration_since(UNIX_EPOCH).ok()?;
            Some((zxid, i64::try_from(since_epoch.as_secs()).ok()?))
        });
        let (zxid, timestamp) = snapshots.max().unwrap_or((u64::MAX, -1));
        Self {
            zxid: format!("{zxid:x}"),
            timestamp,
        }
    }
}

/// Names and values in a given order.
#[derive(Debug)]
pub(super) struct OrderedMap<K, V>(pub(super) Vec<(K, V)>);

impl<K: Serialize, V: Serialize> Serialize for OrderedMap<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(key, value)| (key, value)))
    }
}

/// `monitor`: the names of `mntr` without their prefix.
pub(super) fn parse_mntr(mntr: &str) -> OrderedMap<&str, serde_json::Value> {
    let lines = mntr.lines().filter_map(|line| line.split_once('\t'));
    let value = |text: &str| match text.parse::<serde_json::Number>() {
        Ok(number) => number.into(),
        Err(_) => text.into(),
    };
    let pairs = lines.map(|(name, text)| (name.strip_prefix("zk_").unwrap_or(name), value(text)));
    OrderedMap(pairs.collect())
}

/// `system_properties`: those that Java would have, and the configuration without its secrets.
pub(super) fn system_properties(server: &ServerContext) -> OrderedMap<String, String> {
    let is_property = |(name, _): &(&str, String)| {
        !matches!(*name, "zookeeper.version" | "host.name") && !name.starts_with("os.memory.")
    };
    let system = environment::entries().into_iter().filter(is_property);
    let system = system.map(|(name, value)| (name.to_owned(), value));
    let given = server.config.explicit_settings.iter();
    let given = given.map(|(name, value)| (format!("zookeeper.{name}"), value.clone()));
    OrderedMap(system.chain(given).collect())
}
