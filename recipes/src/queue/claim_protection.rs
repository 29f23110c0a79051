//! Protects `<path>-claims` after an operator has protected its queue.
//!
//! That directory lies beside the queue, so a recursive change of the queue's ACL misses it. While
//! it stays open, any client can keep items from the consumers.

use futures::future::try_join;
use tracing::warn;
use zk_client::{Acl, ErrorKind, Handle};
use zk_proto::inheritance::{AclRole, is_open};

use super::state::{QueueState, outer_claims_path};
use crate::error::Result;

impl QueueState {
    /// Gives an open `<path>-claims` the ACL that it would get now. Any other ACL is an operator's
    /// choice, and stays.
    pub(super) async fn protect_claims(&self, zk: &Handle, directory: &str) -> Result<()> {
        if self.options.claims.is_some() || directory != outer_claims_path(&self.path) {
            return Ok(());
        }
        match inherit_if_open(zk, &self.path, directory).await {
            // Another consumer was faster, or the queue is gone.
            Err(error) if matches!(error.kind(), ErrorKind::BadVersion | ErrorKind::NoNode) => {}
            // The consumer still works, and so do those whose hashes it does not know.
            Err(error) if error.kind() == ErrorKind::NoAuth => {
                if error.hint().is_some() {
                    warn!(path = directory, %error, "any client can claim the items of this queue");
                }
            }
            result => result?,
        }
        Ok(())
    }
}

async fn inherit_if_open(zk: &Handle, queue: &str, directory: &str) -> zk_client::Result<()> {
    let read_queue = zk.get_acl(queue).into_future();
    let read_directory = zk.get_acl(directory).into_future();
    let ((queue_acl, _), (acl, stat)) = try_join(read_queue, read_directory).await?;
    if is_open(&queue_acl) || acl != [Acl::open()] {
        return Ok(());
    }
    let acl = zk.acl_like(queue, AclRole::ClaimDirectory);
    zk.set_acl(directory, acl).version(stat.aversion).await?;
    Ok(())
}
