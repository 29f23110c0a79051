//! Sends clients to another server or port. Their sessions stay open.

use std::sync::Arc;

use zk_server_core::Core;

use super::ConnectionHandle;
use crate::context::ServerContext;

/// The loop closes at most this many connections in one iteration, and serves other clients in
/// between.
const CONNECTIONS_PER_ITERATION: usize = 64;

/// Closes connections. Returns the number of those with a session, or `None` if the server stops.
pub(crate) async fn shed_connections(
    server: &ServerContext,
    handles: &[Arc<ConnectionHandle>],
) -> Option<usize> {
    let mut sessions = 0;
    for handles in handles.chunks(CONNECTIONS_PER_ITERATION) {
        let handles = handles.to_vec();
        sessions += server
            .update_core(move |core| shed_each(core, &handles))
            .await?;
    }
    Some(sessions)
}

fn shed_each(core: &mut Core, handles: &[Arc<ConnectionHandle>]) -> usize {
    let mut sessions = 0;
    for handle in handles {
        let has_session = core.shed_connection(handle.id);
        if has_session {
            sessions += 1;
        } else {
            handle.close();
        }
    }
    sessions
}
