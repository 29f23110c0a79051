//! Owned ephemeral znodes whose name is fixed, such as the znode of a group's member.
//!
//! Other clients, and other tasks of this client, use the same name. So after a lost reply, the
//! znode itself does not show which create has made it. The create is therefore a
//! [`commit_once`](crate::Txn::commit_once), whose key shows the outcome and the czxid.
//!
//! A task runs each commit to its end. If the caller has stopped waiting, the task drops the
//! [`OwnedNode`], which deletes the znode.

use tokio::task::JoinHandle;
use zk_proto::{OpCode, Stat};

use super::create::Create;
use super::owned::OwnedNode;
use super::parents::MissingParents;
use super::pending::Pending;
use super::retry::Deadline;
use super::txn::TxnOp;
use crate::error::{ErrorKind, Outcome, Result};
use crate::handle::SessionRef;

/// Starts the first commit at once, and the others when the future is polled.
pub(super) fn start(create: Create) -> Pending<OwnedNode> {
    let deadline = Deadline::after(create.timeout.or(create.handle.timeout()));
    let first_commit = spawn_commit(&create, create.handle.session());
    Pending::from_future(async move {
        let node = run_until_created(&create, first_commit);
        let Some(node) = deadline.run_with_timeout(node).await.transpose()? else {
            let error = create.not_applied_error(ErrorKind::Timeout);
            return Err(error.with_outcome(Outcome::Unknown));
        };
        let czxid = node.stat().czxid;
        Ok((node, czxid))
    })
}

async fn run_until_created(
    create: &Create,
    mut commit: JoinHandle<Result<OwnedNode>>,
) -> Result<OwnedNode> {
    let mut missing_parents = MissingParents::default();
    loop {
        let error = match commit.await {
            Ok(Ok(node)) => return Ok(node),
            Ok(Err(error)) => error,
            // The client's runtime has shut down.
            Err(_) => {
                let error = create.not_applied_error(ErrorKind::Closed);
                return Err(error.with_outcome(Outcome::Unknown));
            }
        };
        match error.kind() {
            ErrorKind::NoNode => missing_parents.create(create, error).await?,
            ErrorKind::SessionEnded(_) if create.handle.pinned_session().is_none() => {}
            _ => return Err(error),
        }
        commit = spawn_commit(create, create.handle.live_session().await?);
    }
}

fn spawn_commit(create: &Create, session: SessionRef) -> JoinHandle<Result<OwnedNode>> {
    let runtime = &create.handle.shared_state().runtime;
    runtime.spawn(commit(create.clone(), session))
}

async fn commit(create: Create, session: SessionRef) -> Result<OwnedNode> {
    let op = create.prepare(None)?.into_op();
    let mut txn = session.txn().op(TxnOp(Ok(op)));
    txn.timeout = create.timeout;
    let Stat { mzxid, mtime, .. } = txn.commit_with_key_stat().await.map_err(|error| {
        let outcome = error.outcome();
        let error = error.without_first_ops(1).with_root(session.root());
        error.for_outer_operation(OpCode::CREATE2, create.path.clone(), outcome)
    })?;
    let node = OwnedNode::with_fixed_name(session, create.path, &create.data, mzxid, mtime);
    Ok(node)
}
