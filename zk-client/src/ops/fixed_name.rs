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

use super::create::{Create, Parents};
use super::owned::OwnedNode;
use super::parents::{MissingParents, is_present};
use super::pending::Pending;
use super::retry::Deadline;
use super::txn::TxnOp;
use crate::error::{ErrorKind, Outcome, Result};
use crate::handle::SessionRef;
use crate::state::State;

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
    let mut retry = create.handle.retry();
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
            ErrorKind::NotReadOnly if create.handle.is_retry_enabled() => {
                retry.pause(error).await?
            }
            _ => return Err(error),
        }
        commit = spawn_commit(create, create.handle.live_session().await?);
    }
}

fn spawn_commit(create: &Create, session: SessionRef) -> JoinHandle<Result<OwnedNode>> {
    let runtime = create.handle.session_runtime();
    runtime.spawn(commit(create.clone(), session))
}

async fn commit(create: Create, session: SessionRef) -> Result<OwnedNode> {
    let written = write_znode(&create, &session).await;
    let Stat { mzxid, mtime, .. } = written.map_err(|error| {
        let outcome = error.outcome();
        let error = error.without_first_ops(1).with_root(session.root());
        error.for_outer_operation(OpCode::CREATE2, create.path.clone(), outcome)
    })?;
    let node = OwnedNode::with_fixed_name(session, create.path, &create.data, mzxid, mtime);
    Ok(node)
}

/// Returns a Stat whose `mzxid` and `mtime` are those of the create.
async fn write_znode(create: &Create, session: &SessionRef) -> Result<Stat> {
    let prepared = create.prepare(None)?;
    check_preconditions(create, session).await?;

    let mut txn = session.txn().op(TxnOp(Ok(prepared.into_op())));
    txn.timeout = create.timeout;
    txn.apply_once().await?.into_key_stat()
}

/// Returns the errors of a plain create that `commit_once` would hide. It waits for a quorum, and
/// it creates a missing root for its key.
async fn check_preconditions(create: &Create, session: &SessionRef) -> Result<()> {
    if matches!(session.state(), State::Connected { read_only: true }) {
        return Err(create.not_applied_error(ErrorKind::NotReadOnly));
    }
    let needs_root = create.parents == Parents::Require && session.root() != "/";
    if needs_root && !is_present(session.exists("/").await)? {
        return Err(create.not_applied_error(ErrorKind::NoNode));
    }
    Ok(())
}
