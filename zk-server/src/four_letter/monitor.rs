//! `mntr`: all metrics, one per line (`MonitorCommand`, 3.9.5).

use std::fmt::Write as _;

use super::AnswerError::{self, NotServing};
use super::report::ServerMode;
use crate::context::ServerContext;
use crate::metrics::{MetricsSnapshot, mntr_values};
use crate::version::FULL_VERSION;

/// Apache's server prints these values first, in this order. collectd reads only 4,096 bytes.
#[rustfmt::skip]
const CLASSIC_NAMES: &[&str] = &[
    "ephemerals_count", "num_alive_connections", "avg_latency", "min_proposal_size",
    "outstanding_requests", "znode_count", "global_sessions", "non_mtls_remote_conn_count",
    "last_client_response_size", "packets_sent", "packets_received", "max_proposal_size",
    "max_client_response_size", "synced_followers", "connection_drop_probability", "watch_count",
    "synced_non_voting_followers", "synced_observers", "auth_failed_count", "min_latency",
    "max_file_descriptor_count", "approximate_data_size", "open_file_descriptor_count",
    "last_proposal_size", "pending_syncs", "leader_uptime", "local_sessions", "uptime",
    "max_latency", "outstanding_tls_handshake", "learners", "min_client_response_size",
    "non_mtls_local_conn_count", "quorum_size",
];

/// See [`MetricsSnapshot::of`] for `shows_names`.
pub(crate) async fn render_mntr(
    server: &ServerContext,
    shows_names: bool,
) -> Result<String, AnswerError> {
    let view = MetricsSnapshot::of(server, shows_names)
        .await
        .ok_or(NotServing)?;
    let mode = &view.serving.as_ref().ok_or(NotServing)?.core.mode;
    let mut text = format!(
        "zk_version\t{FULL_VERSION}\nzk_server_state\t{}\n",
        mode.as_str()
    );
    if server.config.membership.is_some() {
        _ = writeln!(text, "zk_peer_state\t{}", peer_state(mode));
    }
    if let ServerMode::Observer { master } = mode {
        _ = writeln!(text, "zk_observer_master_id\t{master}");
    }
    let mut values = mntr_values(&view);
    values.sort_by_cached_key(|(name, _)| {
        let position = CLASSIC_NAMES.iter().position(|classic| classic == name);
        position.unwrap_or(usize::MAX)
    });
    for (name, value) in values {
        _ = writeln!(text, "zk_{name}\t{value}");
    }
    Ok(text)
}

const fn peer_state(mode: &ServerMode) -> &'static str {
    match mode {
        ServerMode::Leader { .. } => "leading - broadcast",
        ServerMode::Follower { .. } => "following - broadcast",
        ServerMode::Observer { .. } => "observing - broadcast",
        ServerMode::ReadOnly | ServerMode::Standalone => "looking",
    }
}
