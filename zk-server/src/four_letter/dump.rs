//! `dump`: sessions, ephemerals and connections (`DumpCommand`, 3.9.5).

use std::collections::BTreeMap;
use std::io::Write as _;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use zk_proto::SessionId;
use zk_proto::quorum::ServerState;
use zk_server_core::SessionInfo;

use super::report::JavaAddress;
use super::{AnswerError, ListWriter, query_if_serving};
use crate::clients::ConnectionHandle;
use crate::clock::{ServerClock, wall_ms};
use crate::stats::to_millis;

/// The data that `dump` shows.
pub(crate) struct SessionDump {
    pub(crate) sessions: Vec<SessionInfo>,
    pub(crate) ephemerals: BTreeMap<SessionId, Vec<String>>,
    /// The server's role, if it is in an ensemble.
    role: Option<ServerState>,
    /// Whether sessions start as local sessions.
    has_local_sessions: bool,
    handles: Vec<Arc<ConnectionHandle>>,
    clock: ServerClock,
    tick: Duration,
}

impl SessionDump {
    pub(crate) async fn query(list: &mut ListWriter<'_>) -> Result<Self, AnswerError> {
        let server = list.server;
        let (role, is_read_only) =
            query_if_serving(server, |core| (core.state(), core.is_read_only())).await?;
        let has_local_sessions = server.config.quorum.has_local_sessions || is_read_only;
        Ok(Self {
            sessions: list.collect_sessions().await?,
            ephemerals: list.collect_ephemerals().await?,
            role,
            has_local_sessions: role.is_some() && has_local_sessions,
            handles: server.registry.handles(),
            clock: server.clock,
            tick: server.config.core.tick,
        })
    }
}

/// The complete text.
pub(super) fn write(dump: &SessionDump, text: &mut ListWriter<'_>) {
    _ = writeln!(text, "SessionTracker dump:");
    render_sessions(text, dump);
    _ = writeln!(text, "ephemeral nodes dump:");
    let owners = dump.ephemerals.len();
    _ = writeln!(text, "Sessions with Ephemerals ({owners}):");
    for (owner, paths) in &dump.ephemerals {
        _ = writeln!(text, "{owner}:");
        for path in paths {
            _ = writeln!(text, "\t{path}");
        }
    }
    _ = write!(text, "Connections dump:\nConnections ");
    let now = dump.clock.elapsed();
    let mut sets: BTreeMap<Duration, Vec<String>> = BTreeMap::new();
    for handle in &dump.handles {
        let (session, timeout_ms) = handle.session();
        let timeout = Duration::from_millis(timeout_ms.try_into().unwrap_or(0));
        let due = sets.entry(round_to_next_tick(now + timeout, dump.tick));
        let line = format!(
            "ip: {} sessionId: {:#x}",
            JavaAddress(handle.peer),
            session.0
        );
        due.or_default().push(line);
    }
    render_expiry_sets(text, &sets, dump.clock);
}

/// Lists the sessions. If this server decides when a session expires, the list shows the expiry
/// time. Otherwise it shows the timeout (`LeaderSessionTracker`, `LearnerSessionTracker`).
fn render_sessions(text: &mut ListWriter<'_>, dump: &SessionDump) {
    if dump.has_local_sessions {
        _ = write!(text, "Local ");
        render_session_expiries(text, dump, |session| !session.is_global);
    }
    if matches!(dump.role, None | Some(ServerState::Leading)) {
        if dump.has_local_sessions {
            _ = write!(text, "Global ");
        }
        render_session_expiries(text, dump, |session| session.is_global);
        return;
    }
    let global = || dump.sessions.iter().filter(|session| session.is_global);
    _ = writeln!(text, "Global Sessions({}):", global().count());
    for session in global() {
        let timeout_ms = session.timeout.as_millis();
        _ = writeln!(text, "{}\t{timeout_ms}ms", session.id);
    }
}

fn render_session_expiries(
    text: &mut ListWriter<'_>,
    dump: &SessionDump,
    is_shown: fn(&SessionInfo) -> bool,
) {
    let mut sets: BTreeMap<Duration, Vec<String>> = BTreeMap::new();
    for session in dump.sessions.iter().filter(|session| is_shown(session)) {
        if let Some(expires) = session.expires {
            let due = sets.entry(expires).or_default();
            due.push(session.id.to_string());
        }
    }
    _ = write!(text, "Session ");
    render_expiry_sets(text, &sets, dump.clock);
}

/// The end of the tick that contains `at` (`ExpiryQueue.roundToNextInterval`).
fn round_to_next_tick(at: Duration, tick: Duration) -> Duration {
    let tick_ms = to_millis(tick).max(1);
    Duration::from_millis((to_millis(at) / tick_ms + 1) * tick_ms)
}

/// Lists sessions or connections by their expiry time (`ExpiryQueue.dump`).
fn render_expiry_sets(
    text: &mut ListWriter<'_>,
    sets: &BTreeMap<Duration, Vec<String>>,
    clock: ServerClock,
) {
    let count: usize = sets.values().map(Vec::len).sum();
    _ = writeln!(text, "Sets ({})/({count}):", sets.len());
    let (now, wall) = (clock.elapsed(), wall_ms());
    for (at, members) in sets {
        let ahead_ms = to_millis(*at).cast_signed() - to_millis(now).cast_signed();
        let date = java_date(wall.saturating_add(ahead_ms));
        _ = writeln!(text, "{} expire at {date}:", members.len());
        for member in members {
            _ = writeln!(text, "\t{member}");
        }
    }
}

/// A time in the notation of `java.util.Date`, in UTC: `Sun Nov 22 06:43:15 UTC 2026`. Times after
/// the year 9999 are shown in ms.
fn java_date(wall_ms: i64) -> String {
    match Timestamp::from_millisecond(wall_ms) {
        Ok(time) => time.strftime("%a %b %d %H:%M:%S UTC %Y").to_string(),
        Err(_) => format!("{wall_ms} ms"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_have_the_format_of_java() {
        for (wall_ms, text) in [
            (0, "Thu Jan 01 00:00:00 UTC 1970"),
            (1_795_329_795_000, "Sun Nov 22 06:43:15 UTC 2026"),
            (1_709_164_800_999, "Thu Feb 29 00:00:00 UTC 2024"),
            (4_107_542_399_000, "Sun Feb 28 23:59:59 UTC 2100"),
            (-1, "Wed Dec 31 23:59:59 UTC 1969"),
            (i64::MAX, "9223372036854775807 ms"),
        ] {
            assert_eq!(java_date(wall_ms), text);
        }
    }

    #[test]
    fn a_time_belongs_to_the_tick_that_ends_after_it() {
        let tick = Duration::from_secs(2);
        for (at, end) in [(0, 2), (1999, 2), (2000, 4), (30_001, 32)] {
            assert_eq!(
                round_to_next_tick(Duration::from_millis(at), tick),
                Duration::from_secs(end)
            );
        }
    }
}
