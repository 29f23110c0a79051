//! Reads on a read-only server.
//!
//! Such a server has lost its quorum. It answers reads from its last state, and rejects writes and
//! syncs. A client uses it only if the application prefers old data to no data. So a call that only
//! reads omits its sync there. The state of the client shows that the result may be stale.
//!
//! A call that decides something by a read, such as the wait at a barrier, sends a plain sync. It
//! waits until the ensemble has a quorum again.

use zk_client::{Handle, State};

use crate::error::Result;

/// Waits until the server has caught up with the leader, or until the server is a read-only one.
pub(crate) async fn sync_unless_read_only(zk: &Handle, path: &str) -> Result<()> {
    let sync = async {
        zk.sync(path).await?;
        Ok(())
    };
    tokio::select! {
        biased;
        () = wait_for_read_only_server(zk) => Ok(()),
        synced = sync => synced,
    }
}

async fn wait_for_read_only_server(zk: &Handle) {
    let mut changes = zk.states();
    while zk.state() != State::ConnectedReadOnly {
        if changes.next().await.is_none() {
            // The client has stopped, so the sync fails with the reason.
            return std::future::pending().await;
        }
    }
}

/// Whether the client lacks a connection to a server that is part of a quorum.
pub(crate) fn is_stale(zk: &Handle) -> bool {
    zk.state() != State::Connected || zk.session().end().is_some()
}
