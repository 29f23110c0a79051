//! Closes the session of a client whose task cannot continue, but only after its last lease.

use std::fmt;
use std::sync::{Mutex, PoisonError};

use bytes::BytesMut;

use crate::net::linger::write_and_close;
use crate::net::transport::ServerStream;

/// The client's task and all leases own this value together. If the process exits or the runtime
/// ends, the task leaves its connection here. The last owner then closes the session. So no other
/// client gets a lock early while a thread still works under its guard.
pub(crate) struct DeferredClose {
    connection: Mutex<Option<(ServerStream, BytesMut)>>,
    /// Whether the connection belongs to the library's runtime, which outlives the task.
    has_shared_runtime: bool,
}

impl DeferredClose {
    pub(super) fn new(has_shared_runtime: bool) -> Self {
        Self {
            connection: Mutex::default(),
            has_shared_runtime,
        }
    }

    /// Stores the connection, and the bytes that close its session.
    pub(super) fn arm(&self, stream: ServerStream, output: BytesMut) {
        let mut connection = self
            .connection
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        *connection = Some((stream, output));
    }
}

impl Drop for DeferredClose {
    fn drop(&mut self) {
        let armed = self
            .connection
            .get_mut()
            .unwrap_or_else(PoisonError::into_inner);
        let Some((stream, output)) = armed.take() else {
            return;
        };
        let written = write_and_close(stream, output.into(), self.has_shared_runtime);
        if let Err(error) = written {
            tracing::debug!(target: "zk_client", %error, "cannot close the session");
        }
    }
}

impl fmt::Debug for DeferredClose {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DeferredClose")
    }
}
