//! The state of the client and the end of its sessions.

use std::fmt;

/// The state of a client.
///
/// ```text
///  Connecting ──► Connected ◄──► Suspended
///      ▲           │               │ session over
///      └───────────┴───────────────┘       any ──► Closed
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum State {
    /// There is no session. The client is opening one.
    Connecting,
    /// The session is connected to a server that is part of a quorum.
    Connected,
    /// The session is connected to a server that has lost its quorum. Reads may return outdated
    /// data, and writes fail. Only a client with [`read_only`](crate::ClientConfig::read_only)
    /// uses such a server.
    ConnectedReadOnly,
    /// The client has lost its connection and tries to reconnect. The session may have expired.
    Suspended,
    /// The client was closed or detached.
    Closed,
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Connecting => "connecting",
            Self::Connected => "connected",
            Self::ConnectedReadOnly => "connected read-only",
            Self::Suspended => "suspended",
            Self::Closed => "closed",
        })
    }
}

/// Why a session has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum SessionEnd {
    /// The servers have expired the session because they received nothing from the client during
    /// the session timeout.
    Expired,
    /// The client had no connection for so long that the session must have expired.
    ExpiredLocally,
    /// The client closed the session.
    Closed,
    /// The client handed the session over. Another client may continue it.
    Detached,
    /// The ensemble has lost transactions that the client had seen. Its data was deleted or
    /// restored from a backup. A [`Client`](crate::Client) continues with a new session. Data that
    /// it read before may be wrong.
    HistoryLost,
    /// The client [connects in the background](crate::ClientBuilder::connect_in_background), and
    /// has not opened its first session yet.
    NotOpened,
}

impl fmt::Display for SessionEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Expired => "expired",
            Self::ExpiredLocally => "expired by the client's clock",
            Self::Closed => "closed",
            Self::Detached => "detached",
            Self::NotOpened => "not opened yet",
            Self::HistoryLost => "the ensemble has lost data that the client had seen",
        })
    }
}

/// The result of [`Client::close`](crate::Client::close).
///
/// ```
/// # use {std::time::Duration, zk_client::*};
/// # zk_testkit::run_example(async |zk, _| {
/// if !zk.close(Duration::from_secs(5)).await.session_closed {
///     println!("the ephemeral znodes stay until the session expires");
/// }
/// # Ok(()) });
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use = "reports whether any work is unfinished"]
#[non_exhaustive]
pub struct CloseReport {
    /// Whether a server confirmed the end of the session. If not, the session expires by itself.
    pub session_closed: bool,
    /// Number of requests that had no reply when the time for draining was over. They failed with
    /// [`ErrorKind::Closed`](crate::ErrorKind::Closed).
    pub requests_failed: usize,
    /// Number of znodes that the client had not deleted yet, or had not put back into their queue.
    /// Ephemeral znodes disappear with the session.
    pub cleanups_left: usize,
}
