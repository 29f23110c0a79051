//! Logs the holder of a lock after a long wait, so that a deadlock explains itself.

use std::convert::Infallible;
use std::future::pending;
use std::pin::Pin;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tracing::warn;
use zk_client::__private::READS_PER_REQUEST_MAX;
use zk_client::Node;

use super::lock_queue::{LockQueue, list_children, sort_contenders};
use crate::error::Result;
use crate::layout::child_path;
use crate::support::attempts::RetryExt;

const LONG_WAIT: Duration = Duration::from_secs(60);

/// The warning of one wait. A free lock pays nothing for it.
pub(super) struct LongWaitReport<'a> {
    lock_queue: &'a LockQueue,
    /// The znode of the reader that waits for its upgrade.
    own_reader: Option<&'a str>,
    /// `None` until the client has to wait.
    report: Option<BoxFuture<'a, Infallible>>,
}

impl<'a> LongWaitReport<'a> {
    pub(super) const fn new(lock_queue: &'a LockQueue, own_reader: Option<&'a str>) -> Self {
        Self {
            lock_queue,
            own_reader,
            report: None,
        }
    }

    /// Runs one step of the wait, and logs the warning if it becomes due meanwhile.
    pub(super) async fn run_beside<T>(&mut self, wait: Pin<&mut impl Future<Output = T>>) -> T {
        let report = self
            .report
            .get_or_insert_with(|| report_once(self.lock_queue, self.own_reader).boxed());
        tokio::select! {
            biased;
            output = wait => output,
            never = report, if self.lock_queue.is_lock() => match never {},
        }
    }
}

async fn report_once(lock_queue: &LockQueue, own_reader: Option<&str>) -> Infallible {
    tokio::time::sleep(LONG_WAIT).await;
    let path = &lock_queue.directory;
    // This is a large future, which most waits do not need.
    match Box::pin(read_holder(lock_queue, own_reader)).await {
        Ok(None) => {}
        Ok(Some(node)) => {
            let holder = String::from_utf8_lossy(&node.data);
            let session = zk_client::SessionId(node.stat.ephemeral_owner);
            if session == lock_queue.zk.session().id() {
                warn!(
                    path, ?holder, %session,
                    "waiting for a lock for a minute; this client holds it, so the task may be \
                     waiting for itself"
                );
            } else {
                warn!(path, ?holder, %session, "waiting for a lock for a minute");
            }
        }
        Err(error) => warn!(path, %error, "waiting for a lock for a minute; its holder is unknown"),
    }
    pending().await
}

/// Returns the znode of a holder. Among several readers, one of this client comes first.
async fn read_holder(lock_queue: &LockQueue, own_reader: Option<&str>) -> Result<Option<Node>> {
    let zk = lock_queue.zk.until_answered();
    let directory = &lock_queue.directory;
    let names = list_children(&zk, directory).await?;
    let queue = sort_contenders(&zk, directory, &names).await?;
    let holders = queue.contenders().iter().take(queue.holder_count());
    let others = holders.filter(|holder| Some(holder.name()) != own_reader);

    let mut reads = Vec::new();
    for holder in others.take(READS_PER_REQUEST_MAX) {
        reads.push(zk.get(child_path(directory, holder.name())).optional());
    }
    let mut nodes = Vec::new();
    for read in reads {
        nodes.extend(read.await?);
    }
    let own_session = zk.session().id().0;
    let is_foreign = |node: &Node| node.stat.ephemeral_owner != own_session;
    Ok(nodes.into_iter().min_by_key(is_foreign))
}
