//! The current state of a server.

use zk_proto::ServerId;
use zk_proto::quorum::ServerState;

/// The current state of a server.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServerStatus {
    /// Whether the server serves clients.
    pub is_serving: bool,
    /// The server's state in its ensemble. `None` for a standalone server.
    pub role: Option<ServerState>,
    /// The leader, which can be this server. `None` if the server has no leader, or is standalone.
    pub leader: Option<ServerId>,
}
