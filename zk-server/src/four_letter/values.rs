//! Values that four-letter words show as text and the admin server as JSON. The field names match
//! Apache's JSON (`Commands.java`, 3.9.5).

use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;

use serde::Serialize;

use super::report::{CoreStats, JavaAddress, ServerMode};
use crate::clients::ConnectionHandle;
use crate::context::ServerContext;
use crate::stats::{SizeStats, op_label, to_millis};

/// The values of a connection in `stat`.
#[derive(Debug, Serialize)]
pub(crate) struct ConnectionReport {
    /// The address without the slash that Java writes before it.
    pub(super) remote_socket_address: String,
    /// 1 for the connection of a session, which reads requests. 0 for a connection that sent a
    /// four-letter word.
    pub(super) interest_ops: u8,
    pub(super) outstanding_requests: usize,
    pub(super) packets_received: u64,
    pub(super) packets_sent: u64,
}

/// The additional values of a connection in `cons`.
#[derive(Debug, Serialize)]
pub(crate) struct SessionReport {
    pub(crate) session_id: i64,
    pub(super) last_operation: &'static str,
    /// In ms since the Unix epoch.
    pub(super) established: i64,
    pub(super) session_timeout: i32,
    pub(super) last_cxid: i32,
    pub(super) last_zxid: i64,
    /// In ms since the server's start.
    pub(super) last_response_time: u64,
    pub(super) last_latency: u64,
    pub(super) min_latency: u64,
    pub(super) avg_latency: u64,
    pub(super) max_latency: u64,
}

impl ConnectionReport {
    pub(crate) fn of(handle: &ConnectionHandle) -> Self {
        let address = JavaAddress(handle.peer).to_string();
        let stats = handle.stats();
        Self {
            remote_socket_address: address.trim_start_matches('/').to_owned(),
            interest_ops: u8::from(handle.session().0.0 != 0),
            outstanding_requests: handle.outstanding_requests(),
            packets_received: stats.received,
            packets_sent: stats.sent,
        }
    }
}

impl SessionReport {
    pub(crate) fn of(handle: &ConnectionHandle) -> Self {
        let (session, timeout_ms) = handle.session();
        let stats = handle.stats();
        Self {
            session_id: session.0,
            last_operation: op_label(stats.last_op),
            established: handle.established_ms,
            session_timeout: timeout_ms,
            last_cxid: stats.last_cxid,
            last_zxid: stats.last_zxid.0,
            last_response_time: stats.last_response_ms,
            last_latency: stats.last_latency_ms,
            min_latency: stats.min_latency_ms(),
            avg_latency: stats.mean_latency_ms(),
            max_latency: stats.max_latency_ms,
        }
    }
}

/// The values that `srvr` shows after the version (`ServerStats`, 3.9.5).
#[derive(Debug, Serialize)]
pub(crate) struct ServerStatsSnapshot {
    pub(super) packets_sent: u64,
    pub(super) packets_received: u64,
    fsync_threshold_exceed_count: u64,
    client_response_stats: SizeStatsSnapshot,
    pub(super) server_state: &'static str,
    pub(super) outstanding_requests: i64,
    pub(super) min_latency: u64,
    pub(super) avg_latency: f64,
    pub(super) max_latency: u64,
    pub(super) last_processed_zxid: i64,
    pub(super) num_alive_client_connections: usize,
    uptime: u64,
    auth_failed_count: u64,
}

impl ServerStatsSnapshot {
    pub(crate) fn of(server: &ServerContext, state: &CoreStats) -> Self {
        let stats = &server.stats;
        let latency = stats.latency();
        Self {
            packets_sent: stats.packets_sent.load(Relaxed),
            packets_received: stats.packets_received.load(Relaxed),
            fsync_threshold_exceed_count: stats.log.slow_flushes.load(Relaxed),
            client_response_stats: SizeStatsSnapshot::of(&stats.response_sizes),
            server_state: state.mode.as_str(),
            outstanding_requests: stats.outstanding.load(Relaxed),
            min_latency: latency.min(),
            avg_latency: latency.mean(),
            max_latency: latency.max(),
            last_processed_zxid: state.last_zxid.0,
            num_alive_client_connections: server.registry.len(),
            uptime: to_millis(server.clock.elapsed()),
            auth_failed_count: state.auth_failed,
        }
    }
}

/// Sizes in bytes. They are −1 before the first value.
#[derive(Debug, Serialize)]
pub(crate) struct SizeStatsSnapshot {
    #[serde(rename = "last_buffer_size")]
    pub(super) last: i64,
    #[serde(rename = "min_buffer_size")]
    pub(super) min: i64,
    #[serde(rename = "max_buffer_size")]
    pub(super) max: i64,
}

impl SizeStatsSnapshot {
    pub(crate) fn of(sizes: &SizeStats) -> Self {
        Self {
            last: sizes.last.load(Relaxed),
            min: sizes.min.load(Relaxed),
            max: sizes.max.load(Relaxed),
        }
    }

    /// The sizes of proposals. `None` unless this server leads.
    pub(crate) fn of_proposals(server: &ServerContext, state: &CoreStats) -> Option<Self> {
        let is_leader = matches!(state.mode, ServerMode::Leader { .. });
        is_leader.then(|| Self::of(&server.stats.quorum.proposal_sizes))
    }
}

/// The first settings in `conf` (`ZooKeeperServerConf`, 3.9.5). A backlog of −1 is the system's
/// default.
#[derive(Debug, Serialize)]
pub(crate) struct SettingsReport {
    pub(super) client_port: u16,
    pub(super) data_dir: PathBuf,
    pub(super) data_log_dir: PathBuf,
    pub(super) tick_time: u64,
    pub(super) max_client_cnxns: u32,
    pub(super) min_session_timeout: u64,
    pub(super) max_session_timeout: u64,
    pub(super) server_id: i64,
    pub(super) client_port_listen_backlog: i64,
}

impl SettingsReport {
    pub(crate) fn of(server: &ServerContext) -> Self {
        let config = &server.config;
        let backlog = config.client_port.backlog;
        let per_address = config.limits.connections_per_address_max;
        Self {
            client_port: server.client_ports.numbers()[0].unwrap_or(0),
            data_dir: version_dir(&config.data_dir),
            data_log_dir: version_dir(&config.data_log_dir),
            tick_time: to_millis(config.core.tick),
            max_client_cnxns: per_address.map_or(0, std::num::NonZeroU32::get),
            min_session_timeout: to_millis(config.core.session_timeout_min),
            max_session_timeout: to_millis(config.core.session_timeout_max),
            server_id: config.membership.as_ref().map_or(0, |member| member.id.0),
            client_port_listen_backlog: backlog.map_or(-1, |backlog| i64::from(backlog.get())),
        }
    }
}

pub(crate) fn version_dir(dir: &Path) -> PathBuf {
    let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    dir.join("version-2")
}
