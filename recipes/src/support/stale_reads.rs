//! Reads on a read-only server.
//!
//! Such a server has lost its quorum. It answers reads from its last state, and rejects writes and
//! syncs. A client uses it only if the application prefers old data to no data. So a call that only
//! reads omits its sync there. The state of the client shows that the result may be stale.
//!
//! A call that decides something by a read, such as the wait at a barrier, sends a plain sync. It
//! waits until the ensemble has a quorum again.

use zk_client::ops::Pending;
use zk_client::{Handle, State, Zxid};

use crate::error::Result;
use crate::support::early_read::EarlyRead;

/// Waits until the server has caught up with the leader, or until the server is a read-only one.
pub(crate) async fn sync_unless_read_only(zk: &Handle, path: &str) -> Result<()> {
    send_sync(zk, path).await.map(drop)
}

/// Like [`sync_unless_read_only`] and then the read, but both share one round trip.
pub(crate) async fn read_after_sync<T: Send + 'static>(
    zk: &Handle,
    path: &str,
    send_read: impl Fn() -> Pending<T>,
) -> Result<T> {
    let sync = send_sync(zk, path);
    let read = EarlyRead::send(send_read);
    Ok(read.finish_after(sync.await?).await?.0)
}

/// Sends the sync at once, so that an [`EarlyRead`] can follow it. The future returns the zxid that
/// the read must show, which is zero on a read-only server.
pub(crate) fn send_sync(zk: &Handle, path: &str) -> impl Future<Output = Result<Zxid>> {
    let is_read_only = zk.state() == State::ConnectedReadOnly;
    let sync = (!is_read_only).then(|| zk.sync(path).into_future().with_zxid());
    async move {
        let Some(sync) = sync else {
            return Ok(Zxid::ZERO);
        };
        tokio::select! {
            biased;
            () = wait_for_read_only_server(zk) => Ok(Zxid::ZERO),
            synced = sync => Ok(synced?.1),
        }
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
