//! `mntr`: all metrics, one per line (`MonitorCommand`, 3.9.5).

use std::fmt::Write as _;

use super::AnswerError::{self, NotServing};
use super::report::ServerMode;
use crate::context::ServerContext;
use crate::metrics::{MetricsSnapshot, mntr_values};
use crate::version::FULL_VERSION;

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
    for (name, value) in mntr_values(&view) {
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
