//! Removes the items on which a consumer has finished its work.

use std::sync::Arc;

use zk_client::{ErrorKind, Outcome};
use zk_proto::inheritance::AclRole;

use super::claim::Claim;
use super::item_node::{CommitEnd, ExpectedNode, commit_if_present, item_txn};
use super::state::is_missing;
use crate::error::{Error, LossReason, Result};
use crate::guard::held_nodes::HeldNodes;
use crate::support::attempts::RetryExt;
use crate::support::task::on_task_failure;

/// Removes the items of these claims: all of them, or none.
pub(super) async fn acknowledge(claims: Vec<Arc<Claim>>) -> Result<()> {
    let mut held_claims = Vec::new();
    for claim in claims {
        // The claim may still exist although its lease has expired locally, so try anyway.
        let nodes = match claim.term.loss() {
            Some(lost) if lost.reason != LossReason::LeaseExpired => None,
            _ => claim.take_nodes(),
        };
        let nodes = nodes.ok_or_else(|| claim.term.rejected_write_loss())?;
        held_claims.push((claim, nodes));
    }

    // This ends the terms, which drops a caller inside `Term::run`. So a task sends the
    // transaction.
    let removal = async move { remove_claimed_items(&held_claims, RestWrite::Overwrite).await };
    tokio::spawn(removal).await.map_err(on_task_failure)?
}

/// How an acknowledgement keeps the other items of a znode from Curator's `putMulti`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RestWrite {
    /// This needs the right to write the item.
    Overwrite,
    /// This needs the right to add items.
    Recreate,
}

/// Deletes the items, their claims and their markers in one transaction.
async fn remove_claimed_items(
    claims: &[(Arc<Claim>, HeldNodes)],
    rest_write: RestWrite,
) -> Result<()> {
    let Some((first, nodes)) = claims.first() else {
        return Ok(());
    };
    let session = nodes.session();
    let zk = session.until_answered();
    let mut txn = item_txn(&zk);
    let mut items = Vec::new();
    // The claim to which each operation belongs.
    let mut owners = Vec::new();
    for (claim, nodes) in claims {
        // The term ends first, so that the deletion of the claim does not count as a loss.
        claim.term.end(LossReason::Released);
        let path = claim.item_path();
        txn = match (&claim.rest, rest_write) {
            (None, _) => txn.op(nodes.session().delete(&path)),
            (Some(rest), RestWrite::Overwrite) => txn.op(nodes.session().set(&path, rest)),
            (Some(rest), RestWrite::Recreate) => {
                let create = nodes.session().create(&path, rest);
                let create = create.acl_like(&path, AclRole::Move);
                txn.op(nodes.session().delete(&path)).op(create)
            }
        };
        // In the other order, idle consumers would see the item without a claim for a moment.
        txn = nodes.add_release_to_txn(txn);
        owners.resize(txn.len(), claim);
        let reader = nodes.session().until_answered();
        items.push(ExpectedNode::new(&reader, path, claim.item_czxid));
    }

    let error = match commit_if_present(&zk, txn, &items).await {
        Ok(CommitEnd::Applied(_)) => return Ok(()),
        Ok(CommitEnd::Gone(_)) => return Err(first.term.rejected_write_loss().into()),
        Err(Error::Client(error)) => error,
        Err(error) => return Err(error),
    };

    let owner = error.txn_index().and_then(|index| owners.get(index));
    let owner = owner.unwrap_or(&first);
    let may_recreate = owner.rest.is_some() && rest_write == RestWrite::Overwrite;
    if may_recreate && error.kind() == ErrorKind::NoAuth {
        return Box::pin(remove_claimed_items(claims, RestWrite::Recreate)).await;
    }
    let reason = match session.end() {
        Some(end) if error.outcome() == Outcome::NotApplied => LossReason::SessionEnded(end),
        _ if is_missing(&error) => LossReason::Removed,
        _ => {
            owner.queue.skip_item_with_backoff(&owner.name);
            return Err(error.into());
        }
    };
    Err(owner.term.to_lost(reason).into())
}
