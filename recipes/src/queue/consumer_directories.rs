//! A producer creates the directories of consumers that cannot create them.
//!
//! Apache's server hides the hashes of an ACL from a consumer without ADMIN, so that consumer
//! cannot copy the ACL to a new directory. A producer whose put has succeeded knows the hashes.

use std::sync::atomic::Ordering::Relaxed;

use futures::future::{join, try_join_all};
use tracing::debug;
use zk_client::{Acl, ErrorKind, Perms};
use zk_proto::inheritance::AclRole;
use zk_proto::path::parent_of;

use super::state::{QueueState, outer_claims_path};
use crate::error::Result;
use crate::layout::{INNER_CLAIMS, JobDirectory, child_path};
use crate::support::attempts::RetryExt;

impl QueueState {
    /// Creates all directories of a job queue, if this producer may.
    pub(super) async fn offer_worker_directories(&self) -> Result<()> {
        use ErrorKind::{NoAuth, QuotaExceeded};
        if !self.zk.copies_acls() {
            return Ok(());
        }
        let zk = self.zk.retrying();
        let path = parent_of(&self.path);
        let ensure = |directory: JobDirectory| zk.ensure(child_path(path, directory.name()));
        match try_join_all(JobDirectory::ALL.map(ensure)).await {
            Err(error) if !matches!(error.kind(), NoAuth | QuotaExceeded) => Err(error.into()),
            _ => Ok(()),
        }
    }

    pub(super) fn must_offer_claims(&self) -> bool {
        !self.has_offered_claims.load(Relaxed) && self.zk.copies_acls() && self.may_create_claims()
    }

    /// Runs a put, and then creates `<path>-claims` if a consumer could not.
    pub(super) async fn put_and_offer_claims(
        &self,
        put: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let zk = self.zk.retrying();
        let (acl, put) = join(zk.get_acl(&*self.path).into_future(), put).await;
        put?;
        self.has_offered_claims.store(true, Relaxed);
        let offer = async {
            let (acl, _) = match acl {
                // The put has created the queue.
                Err(error) if error.kind() == ErrorKind::NoNode => zk.get_acl(&*self.path).await?,
                acl => acl?,
            };
            let queue = &self.path;
            let inner = child_path(queue, INNER_CLAIMS);
            if !has_consumer_without_hashes(&acl) {
                return Ok(());
            }
            // As for a consumer, the version shows that nobody has created the inner directory.
            let version = zk.get(queue).await?.stat.version;
            if zk.exists(inner).await?.is_none()
                && zk.exists(outer_claims_path(queue)).await?.is_none()
            {
                let txn = zk.for_recipe(queue, AclRole::ClaimDirectory).txn();
                let txn = txn.check(queue, Some(version));
                txn.create(outer_claims_path(queue), "").await?;
            }
            Ok::<_, zk_client::Error>(())
        };
        // The put has succeeded. A consumer that then lacks the directory reports the remedy.
        if let Err(error) = offer.await {
            debug!(path = self.path, %error, "cannot create the directory of the claims");
        }
        Ok(())
    }
}

fn has_consumer_without_hashes(acl: &[Acl]) -> bool {
    let is_such_consumer =
        |entry: &Acl| entry.perms & (Perms::DELETE | Perms::ADMIN) == Perms::DELETE;
    let has_hashes = acl.iter().any(|entry| entry.id.scheme == "digest");
    has_hashes && acl.iter().any(is_such_consumer)
}
