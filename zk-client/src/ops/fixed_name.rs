//! Owned ephemeral znodes whose name is fixed, such as the znode of a group's member.
//!
//! Other clients, and other tasks of this client, use the same name. So after a lost reply, the
//! znode itself does not show which create has made it. The create is therefore a
//! [`commit_once`](crate::Txn::commit_once), whose key shows the outcome and the czxid.
//!
//! If the ACLs allow no key, the client reads the znode before the create and after a lost reply.
//! The tasks of a session take turns for each name. So a new znode that the session owns comes from
//! this create.
//!
//! A task runs each commit to its end. If the caller has stopped waiting, the task drops the
//! [`OwnedNode`], which deletes the znode.

use tokio::task::JoinHandle;
use zk_proto::{OpCode, Stat, Zxid};

use super::create::{Create, Parents};
use super::owned::OwnedNode;
use super::parents::{MissingParents, is_present};
use super::pending::{OverloadPolicy, Pending};
use super::retry::{Deadline, Retry, RetryPolicy};
use super::txn::{Txn, TxnOp};
use crate::error::{ErrorKind, Outcome, Result};
use crate::handle::{Handle, SessionRef};
use crate::state::State;

/// Starts the first commit at once, and the others when the future is polled. With a `txn`, the
/// create is the last operation of that transaction.
pub(super) fn start(create: Create, txn: Option<Txn>) -> Pending<OwnedNode> {
    let deadline = Deadline::after(create.timeout.or(create.handle.timeout()));
    let first_commit = spawn_commit(&create, txn.as_ref(), create.handle.session());
    Pending::from_future(async move {
        let node = run_until_created(&create, txn.as_ref(), first_commit);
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
    txn: Option<&Txn>,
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
                let error = error.with_outcome(Outcome::Unknown);
                return Err(create.handle.explain_if_closed(error));
            }
        };
        match error.kind() {
            ErrorKind::NoNode if txn.is_none() => missing_parents.create(create, error).await?,
            ErrorKind::SessionEnded(_) if create.handle.pinned_session().is_none() => {}
            ErrorKind::NotReadOnly if create.handle.is_retry_enabled() => {
                retry.back_off_after(error).await?
            }
            _ => return Err(error),
        }
        commit = spawn_commit(create, txn, create.handle.live_session().await?);
    }
}

fn spawn_commit(
    create: &Create,
    txn: Option<&Txn>,
    session: SessionRef,
) -> JoinHandle<Result<OwnedNode>> {
    let runtime = create.handle.session_runtime();
    let txn = txn.map_or_else(|| session.txn(), Txn::clone);
    runtime.spawn(commit(create.clone(), txn, session))
}

/// `txn` has the operations that precede the create.
async fn commit(create: Create, txn: Txn, session: SessionRef) -> Result<OwnedNode> {
    let path = create.prepend_chroot(create.path.clone());
    let Some(_in_progress) = session.info().recipe_nodes.begin_create() else {
        return Err(create.not_applied_error(ErrorKind::Closed));
    };
    let locks = &session.info().fixed_name_locks;
    let op_count = txn.len() + 1;
    let written = locks.run(&path, write_znode(&create, txn, &session)).await;
    let (czxid, ctime_ms) = written.map_err(|error| {
        let outcome = error.outcome();
        let error = error.without_first_ops(op_count).with_root(session.root());
        error.for_outer_operation(OpCode::CREATE2, create.path.clone(), outcome)
    })?;
    let node = OwnedNode::with_fixed_name(session, create.path, &create.data, czxid, ctime_ms);
    Ok(node)
}

/// Returns the zxid of the create, and its time in milliseconds since 1970.
async fn write_znode(create: &Create, txn: Txn, session: &SessionRef) -> Result<(Zxid, i64)> {
    let prepared = create.prepare(None)?;
    check_preconditions(create, session).await?;

    let txn = txn.with_handle(Handle::clone(session));
    let txn = txn.op(TxnOp(Ok(prepared.into_op())));
    // This create can do without a key, so it does not guess which ancestor no library lists.
    let zk = session.with_deepest_marker_parent(session.deepest_marker_parent().unwrap_or("/"));
    let mut retry = Retry::new(&zk, create.timeout);
    if let Some(applied) = txn.apply_with_key(&mut retry).await? {
        let key = applied.into_key_stat()?;
        return Ok((key.mzxid, key.mtime));
    }
    let stat = create_without_key(create, &txn, session, &mut retry).await?;
    Ok((stat.czxid, stat.ctime))
}

/// The last operation of `txn` is the create.
async fn create_without_key(
    create: &Create,
    txn: &Txn,
    session: &SessionRef,
    retry: &mut Retry,
) -> Result<Stat> {
    let zk = session.without_retry().with_recovery(true);
    // No timeout may end the search, or the znode could stay without an owner.
    let reader = zk.with_retry(RetryPolicy::until_answered());
    let old_czxid = match reader.exists(&create.path).await {
        Err(error) if error.kind() == ErrorKind::NoAuth => {
            return Err(create.not_applied_error(ErrorKind::NodeExists));
        }
        stat => stat?.map(|stat| stat.czxid),
    };
    let is_own =
        |stat: &Stat| stat.ephemeral_owner == session.id().0 && Some(stat.czxid) != old_czxid;

    loop {
        let timeout = retry.deadline.remaining();
        let sent = match txn.len() {
            1 => {
                let reply = create
                    .prepare(None)?
                    .send(zk.clone(), OverloadPolicy::Wait, timeout);
                reply.await.map(|created| *created.stat())
            }
            _ => {
                let mut txn = txn.clone().with_handle(zk.clone());
                txn.timeout = timeout;
                commit_and_read(txn, &reader, create, is_own).await
            }
        };
        let error = match sent {
            Ok(stat) => return Ok(stat),
            Err(error) => error,
        };
        if error.outcome() == Outcome::Unknown {
            match read_created_node(&reader, &create.path).await {
                Ok(Some(stat)) if is_own(&stat) => return Ok(stat),
                Ok(_) => {}
                Err(error) => return Err(error.with_outcome(Outcome::Unknown)),
            }
        }
        retry
            .back_off_after(error.with_outcome(Outcome::NotApplied))
            .await?;
    }
}

/// Servers return no Stat for a create in a transaction.
async fn commit_and_read(
    txn: Txn,
    reader: &Handle,
    create: &Create,
    is_own: impl Fn(&Stat) -> bool,
) -> Result<Stat> {
    txn.await?;
    let stat = read_created_node(reader, &create.path).await?;
    stat.filter(is_own)
        .ok_or_else(|| create.not_applied_error(ErrorKind::NoNode))
}

/// An owner needs the czxid of its znode. So this deletes an own znode that it may not read.
async fn read_created_node(zk: &Handle, path: &str) -> Result<Option<Stat>> {
    // The present server may be behind the one that received the create.
    zk.sync(path).await?;
    match zk.exists(path).await {
        Err(error) if error.kind() == ErrorKind::NoAuth => {
            if zk.get_ephemerals(path).await?.iter().any(|own| own == path) {
                zk.without_retry().delete(path).await?;
            }
            Ok(None)
        }
        stat => stat,
    }
}

/// Returns the errors of a plain create that `commit_once` would hide. It waits for a quorum, and
/// it creates a missing root for its key.
async fn check_preconditions(create: &Create, session: &SessionRef) -> Result<()> {
    if session.state() == State::ConnectedReadOnly {
        return Err(create.not_applied_error(ErrorKind::NotReadOnly));
    }
    let needs_root = create.parents == Parents::Require && session.root() != "/";
    if needs_root && !is_present(session.exists("/").await)? {
        return Err(create.not_applied_error(ErrorKind::NoNode));
    }
    Ok(())
}
