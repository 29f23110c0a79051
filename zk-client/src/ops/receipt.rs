//! Chooses the ACL of the idempotency key in which the leader stores a receipt (ADR 22).
//!
//! The leader refuses a key that is less protected than the receipt's source. The client then
//! creates a key with the ACL of that source, and uses it until the leader refuses that one too.

use zk_proto::Acl;
use zk_proto::inheritance::AclRole;

use super::txn::Txn;
use crate::error::{ErrorKind, Outcome, Result};

impl Txn {
    /// Lets `apply` commit the transaction with a key that may hold the data of `source`, or of its
    /// children. Also returns the ACL of that key.
    pub(super) async fn apply_with_receipt<T, F: Future<Output = Result<T>>>(
        &self,
        source: &str,
        apply: impl Fn(Self) -> F,
    ) -> Result<(T, Vec<Acl>)> {
        let zk = self.handle();
        let acl = zk.acl_like(source, AclRole::Move);
        let mut refusal = None;
        if !zk.session().info().keys.has_idle_key(&acl) {
            match apply(self.clone()).await {
                Err(error) if error.kind() == ErrorKind::InvalidAcl => refusal = Some(error),
                applied => return Ok((applied?, zk.acl().to_vec())),
            }
        }
        let with_source_acl = self.clone().with_handle(zk.with_receipt_acl(&acl));
        match (apply(with_source_acl).await, refusal) {
            // The client may not read the source's ACL, or the source is gone.
            (Err(error), Some(refusal))
                if matches!(error.kind(), ErrorKind::NoAuth | ErrorKind::NoNode)
                    && error.outcome() == Outcome::NotApplied =>
            {
                Err(refusal)
            }
            (applied, _) => Ok((applied?, acl)),
        }
    }
}
