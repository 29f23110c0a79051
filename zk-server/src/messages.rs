//! Messages to the loop that owns the core.

use std::sync::Arc;

use zk_proto::ConnectRequest;
use zk_server_core::{ConnId, Core, IncomingRequest};

use crate::clients::ConnectionHandle;

/// Maximum number of messages that wait for the loop. When it is reached, senders wait.
pub(crate) const MESSAGES_WAITING_MAX: usize = 4096;
/// Maximum number of queries that wait for the loop. Each iteration answers one.
pub(crate) const QUERIES_WAITING_MAX: usize = 16;

/// A message from a connection to the loop.
#[derive(Debug)]
pub(crate) enum ToCore {
    /// A handshake. This is the first message of a connection.
    Connect {
        /// The connection.
        handle: Arc<ConnectionHandle>,
        /// The handshake.
        request: ConnectRequest,
    },
    /// Requests of one connection, in the order sent.
    Requests {
        /// The connection.
        conn: ConnId,
        /// At least one request.
        requests: Vec<IncomingRequest>,
        /// When the connection sent them to the loop, in ms since the server's start.
        sent_ms: u64,
    },
    /// The connection has written everything up to its last [mark](crate::clients::ToClient::Mark).
    Written(ConnId),
    /// The connection has ended. This is its last message.
    Disconnected {
        /// The connection.
        conn: ConnId,
        /// Whether the client closed it.
        by_client: bool,
    },
}

/// A query about the core's state. The loop answers it even while clients wait for the disk.
pub(crate) type CoreQuery = Box<dyn FnOnce(&mut Core) + Send>;
