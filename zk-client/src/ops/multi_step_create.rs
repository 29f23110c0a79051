//! Creates that need several requests. The client creates missing parents, searches for the znode
//! after a lost reply, and deletes the znode if the caller has stopped waiting.
//!
//! ```text
//!            ┌────────────── parents made ◄──────────────┐
//!            ▼                                           │ no parent
//!   create (session S, uuid) ──► reply ──► ok            │
//!            ▲                     ├─────────────────────┘
//!            │ none                ▼ lost
//!            └── sync, look ◄──────┘
//!                  └──► found: of session S ──► ok; of another ──► discard, create
//!   session ended: pinned handle ──► error; otherwise: next session, another uuid
//! ```
//!
//! If the name is not protected, the client searches at the path itself. The session of the znode
//! there shows whether this create has made it ([`CreateAttempt`]). Otherwise the client sends the
//! create again, and the server reports what is there.
//!
//! If the client finds nothing, either the create was not applied, or another client has deleted
//! the znode since. The client creates an ephemeral znode again in both cases. For other znodes,
//! the write could then take effect twice, so the outcome remains unknown.

use tokio::sync::oneshot;
use uuid::Uuid;
use zk_proto::path::{join, parent_of};
use zk_proto::{OpCode, Path, Stat, Zxid};

use super::create::{Create, Created, Parents, PreparedCreate};
use super::txn::{Txn, TxnOp, TxnResult, mismatched_results_error};
use crate::command::DriverCommand;
use crate::error::{Error, ErrorKind, Outcome, Result};
use crate::handle::{Handle, SessionRef};
use crate::ops::owned::{DeleteOnDrop, OwnedNode};
use crate::ops::pending::{OverloadPolicy, Pending};
use crate::ops::retry::Retry;
use crate::session::{CleanupTarget, CreateAttempt};

/// How often the client creates missing parents again if they disappear before the znode is
/// created.
const PARENT_CREATE_TRIES_MAX: u32 = 8;

/// The results of the other operations in the transaction. `None` if the reply was lost.
pub(crate) type OtherTxnResults = Option<Vec<TxnResult>>;

/// A create in progress.
pub(crate) struct MultiStepCreate {
    create: Create,
    /// The transaction that contains the create.
    txn: Option<Txn>,
    /// The session in which the client creates an ephemeral znode.
    session: SessionRef,
    /// Makes the name of a protected znode unique.
    uuid: Option<Uuid>,
    is_owned: bool,
    /// Whether a reply was lost, so that there may be several znodes with this name.
    has_lost_reply: bool,
    delete_on_drop: DeleteOnDrop,
    retry: Retry,
}

/// Creates the result of the operation from the created znode.
pub(crate) type IntoOutputFn<T> = fn(MultiStepCreate, Created, OtherTxnResults) -> T;

/// Sends the first request at once, and the others when the future is polled.
pub(crate) fn start<T: Send + 'static>(
    create: Create,
    txn: Option<Txn>,
    is_owned: bool,
    on_overload: OverloadPolicy,
    into_output: IntoOutputFn<T>,
) -> Pending<T> {
    let late = create
        .not_applied_error(ErrorKind::Timeout)
        .with_outcome(Outcome::Unknown);
    let mut run = MultiStepCreate::new(create, txn, is_owned);
    let first = match run.send(on_overload) {
        Ok(first) => first,
        Err(error) => return Pending::failed(error),
    };
    let deadline = run.retry.deadline;
    let steps = async move {
        let ((created, others), zxid) = run.run_until_created(first).await?;
        Ok((into_output(run, created, others), zxid))
    };
    Pending::from_future(async move { deadline.run_with_timeout(steps).await.unwrap_or(Err(late)) })
}

impl MultiStepCreate {
    fn new(create: Create, txn: Option<Txn>, is_owned: bool) -> Self {
        let session = create.handle.session();
        Self {
            uuid: create
                .protection_prefix
                .map(|_| create.handle.shared_state().random.uuid()),
            delete_on_drop: DeleteOnDrop::disarmed(&create.handle, &session, create.is_ephemeral()),
            retry: Retry::new(&create.handle, create.timeout),
            create,
            txn,
            session,
            is_owned,
            has_lost_reply: false,
        }
    }

    /// The handle for requests about the znode. A persistent znode outlives the session, so its
    /// handle does not depend on it.
    fn handle(&self) -> &Handle {
        if self.create.is_ephemeral() {
            &self.session
        } else {
            &self.create.handle
        }
    }

    /// Prepares the undo, then sends the create. Each try is an attempt of its own, so the handle
    /// must not repeat the request itself.
    fn send(&mut self, on_overload: OverloadPolicy) -> Result<Pending<(Created, OtherTxnResults)>> {
        let prepared = self.create.prepare(self.uuid.as_ref())?;
        let timeout = self.retry.deadline.remaining();
        let handle = self.handle().without_retry();
        if let Some(txn) = &self.txn {
            self.delete_on_drop.target = Some(CleanupTarget::from_path_prefix(prepared.path()));
            return Ok(send_in_txn(
                txn.clone(),
                prepared,
                &self.session,
                on_overload,
            ));
        }
        let attempt = (self.uuid.is_some() || self.is_owned).then(|| {
            let attempt =
                CreateAttempt::new(prepared.path(), self.uuid.is_some(), self.create.data.len());
            self.delete_on_drop.target = Some(CleanupTarget::CreatedBy(attempt.clone()));
            attempt
        });
        let reply = prepared.send(handle, on_overload, timeout, attempt);
        Ok(reply.and_then(|created| Ok((created, None))))
    }

    async fn run_until_created(
        &mut self,
        mut reply: Pending<(Created, OtherTxnResults)>,
    ) -> Result<((Created, OtherTxnResults), Zxid)> {
        let mut parent_rounds = 0;
        loop {
            let error = match reply.await_reply().await {
                Ok(created) => return Ok(created),
                Err(error) => error,
            };
            match error.kind() {
                ErrorKind::NoNode
                    if self.is_parent_missing(&error)
                        && parent_rounds < PARENT_CREATE_TRIES_MAX =>
                {
                    parent_rounds += 1;
                    self.delete_on_drop.disarm();
                    create_parents(&self.create, self.create.parents).await?;
                }
                ErrorKind::SessionEnded(_) if self.may_change_session() => {
                    self.switch_to_next_session().await?
                }
                _ if self.can_search_for_node(&error) => {
                    self.has_lost_reply = true;
                    match self.find_created_node().await {
                        Ok(Some((created, zxid))) => return Ok(((created, None), zxid)),
                        Ok(None) if self.is_safe_to_recreate() => {
                            self.wait_before_retry(error).await?
                        }
                        Ok(None) => {
                            self.delete_on_drop.disarm();
                            return Err(error);
                        }
                        Err(error) => match error.kind() {
                            ErrorKind::SessionEnded(_) if self.may_change_session() => {
                                self.switch_to_next_session().await?;
                            }
                            _ => return Err(error),
                        },
                    }
                }
                _ if error.outcome() == Outcome::Unknown => return Err(error),
                _ if self.create.handle.is_retry_enabled() => self.wait_before_retry(error).await?,
                _ => {
                    self.delete_on_drop.disarm();
                    return Err(error);
                }
            }
            reply = self.send(OverloadPolicy::Wait)?;
        }
    }

    /// Waits before the client sends a create again that has made nothing.
    async fn wait_before_retry(&mut self, error: Error) -> Result<()> {
        self.delete_on_drop.disarm();
        let error = error.with_outcome(Outcome::NotApplied);
        self.retry.pause(error).await
    }

    /// Whether the create failed because a parent is missing that the client must create.
    fn is_parent_missing(&self, error: &Error) -> bool {
        let place = self.txn.as_ref().map(Txn::len);
        self.create.parents != Parents::Require && error.txn_index() == place
    }

    /// Whether the error leaves the outcome open and the client can find it out by reading the
    /// tree.
    fn can_search_for_node(&self, error: &Error) -> bool {
        let is_marked = self.uuid.is_some() || self.is_owned;
        is_marked && error.is_transient() && error.outcome() == Outcome::Unknown
    }

    /// Whether the client may create the znode again after another client has deleted it.
    fn is_safe_to_recreate(&self) -> bool {
        self.create.is_ephemeral() && self.txn.is_none()
    }

    fn may_change_session(&self) -> bool {
        self.create.handle.pinned_session().is_none() && self.is_safe_to_recreate()
    }

    /// Continues in the next session with another name. The undo of the earlier attempt deletes a
    /// znode that it may have created.
    async fn switch_to_next_session(&mut self) -> Result<()> {
        self.session = self.create.handle.live_session().await?;
        let random = &self.create.handle.shared_state().random;
        self.uuid = self.uuid.map(|_| random.uuid());
        self.has_lost_reply = false;
        self.delete_on_drop = DeleteOnDrop::disarmed(
            &self.create.handle,
            &self.session,
            self.create.is_ephemeral(),
        );
        Ok(())
    }

    /// Returns the znode that a create without a reply has made, if there is one. The client sends
    /// a sync first, because the present server may be behind the one that received the create.
    async fn find_created_node(&self) -> Result<Option<(Created, Zxid)>> {
        let requested_path = self.create.prepare(self.uuid.as_ref())?.into_path();
        let handle = self
            .handle()
            .without_chroot()
            .with_retry(self.handle().retry_policy());
        let found = match self.uuid {
            Some(_) => self.find_by_prefix(&handle, &requested_path).await,
            None => self.find_at_path(&handle, &requested_path).await,
        };
        found.map_err(|error| {
            let path = self.create.path.clone();
            error.for_outer_operation(OpCode::CREATE2, path, Outcome::Unknown)
        })
    }

    async fn find_by_prefix(
        &self,
        handle: &Handle,
        requested_path: &str,
    ) -> Result<Option<(Created, Zxid)>> {
        let (_, prefix) = requested_path
            .rsplit_once('/')
            .unwrap_or(("", requested_path));
        let parent = parent_of(requested_path);
        handle.sync(parent).await?;
        let Some(children) = handle.children(parent).optional().await? else {
            return Ok(None);
        };
        for name in children.names {
            let path = join(parent, &name);
            if !name.starts_with(prefix) {
                continue;
            }
            let (Some(stat), zxid) = handle.exists(path.clone()).with_zxid().await? else {
                continue;
            };
            if self.create.is_ephemeral() && stat.ephemeral_owner != self.session.id().0 {
                handle.discard(&path)?;
                continue;
            }
            let created = Created::new(&self.create.handle, requested_path, path, stat);
            return Ok(Some((created, zxid)));
        }
        Ok(None)
    }

    /// Returns the ephemeral znode at this path if the attempt has made it.
    async fn find_at_path(&self, handle: &Handle, path: &str) -> Result<Option<(Created, Zxid)>> {
        handle.sync(path).await?;
        let (Some(stat), zxid) = handle.exists(path).with_zxid().await? else {
            return Ok(None);
        };
        let Some(CleanupTarget::CreatedBy(attempt)) = self.delete_on_drop.target.clone() else {
            return Ok(None);
        };
        let (result_sender, is_own) = oneshot::channel();
        let claim = DriverCommand::ClaimEphemeral {
            attempt,
            stat,
            result_sender,
        };
        handle.send(claim);
        // A closed client owns no znodes.
        if !is_own.await.unwrap_or(false) {
            return Ok(None);
        }
        let created = Created::new(&self.create.handle, "", path.to_owned(), stat);
        Ok(Some((created, zxid)))
    }

    /// Keeps the znode.
    pub(crate) fn into_created(mut self, created: Created, _: OtherTxnResults) -> Created {
        self.delete_on_drop.disarm();
        created
    }

    /// Returns the value that deletes the znode when it is dropped.
    pub(crate) fn into_owned(self, created: Created, _: OtherTxnResults) -> OwnedNode {
        self.into_owned_with_results(created, None).0
    }

    pub(crate) fn into_owned_with_results(
        mut self,
        created: Created,
        others: OtherTxnResults,
    ) -> (OwnedNode, OtherTxnResults) {
        if self.uuid.is_some() && !self.has_lost_reply {
            let path = created.path().to_owned();
            let path = self.create.handle.prepend_chroot_unchecked(path);
            self.delete_on_drop.target = Some(CleanupTarget::Path(path));
        }
        (
            OwnedNode::new(created, self.session, self.delete_on_drop),
            others,
        )
    }
}

/// Sends the create as the last operation of a transaction. Servers return no Stat for it, so the
/// client reads the Stat afterwards.
fn send_in_txn(
    txn: Txn,
    create: PreparedCreate,
    session: &SessionRef,
    on_overload: OverloadPolicy,
) -> Pending<(Created, OtherTxnResults)> {
    let requested_path = create.path().to_owned();
    let local = txn.handle().pinned_to_session(session).without_retry();
    let txn = txn
        .with_handle(local.clone())
        .op(TxnOp(Ok(create.into_op())));
    let (reply, session) = (txn.start(on_overload), session.clone());
    Pending::from_future(async move {
        let (mut results, zxid) = reply.await_reply().await?;
        let path = match results.pop() {
            Some(TxnResult::Created { path, .. }) => local.prepend_chroot_unchecked(path),
            _ => return Err(mismatched_results_error()),
        };
        let stat = session
            .without_chroot()
            .with_retry(session.retry_policy())
            .exists(path.clone())
            .await;
        // The transaction was applied, even if this read fails.
        let stat = stat.map_err(|error| error.with_outcome(Outcome::Unknown))?;
        let gone = || Error::new(OpCode::MULTI, None, ErrorKind::NoNode, Outcome::Unknown);
        let created = Created::new(&session, &requested_path, path, stat.ok_or_else(gone)?);
        Ok(((created, Some(results)), zxid))
    })
}

/// Interprets the reply to `exists`. Only a znode that exists has an ACL that can refuse it.
pub(super) fn is_present(reply: Result<Option<Stat>>) -> Result<bool> {
    match reply {
        Err(error) if error.kind() == ErrorKind::NoAuth => Ok(true),
        reply => Ok(reply?.is_some()),
    }
}

/// Creates all missing ancestors, including the handle's root. It first checks which ones exist.
/// This costs one round trip, but avoids a transaction for each existing ancestor.
async fn create_parents(create: &Create, parents: Parents) -> Result<()> {
    let top = create.handle.without_chroot();
    let wrap = |error: Error| {
        let path = create.path.clone();
        error.for_outer_operation(OpCode::CREATE2, path, Outcome::NotApplied)
    };
    let absolute = create.handle.prepend_chroot_unchecked(create.path.clone());
    let ancestors = absolute
        .match_indices('/')
        .map(|(slash, _)| absolute.split_at(slash).0.to_owned())
        .filter(|ancestor| Path::parse(ancestor).is_ok());
    let requested_path = ancestors
        .map(|ancestor| (top.exists(ancestor.clone()).into_future(), ancestor))
        .collect::<Vec<_>>();
    let mut missing = Vec::new();
    for (exists, ancestor) in requested_path {
        if is_present(exists.await).map_err(wrap)? {
            missing.clear();
        } else {
            missing.push(ancestor);
        }
    }
    let made = missing
        .into_iter()
        .map(|ancestor| {
            let parent = top.create(ancestor, "");
            match parents {
                Parents::Container => parent.container(),
                Parents::Persistent | Parents::Require => parent,
            }
            .into_future()
        })
        .collect::<Vec<_>>();
    for made in made {
        match made.await {
            Ok(_) => {}
            Err(error)
                if error.kind() == ErrorKind::Unimplemented && parents == Parents::Container =>
            {
                return Box::pin(create_parents(create, Parents::Persistent)).await;
            }
            // The next create shows whether the parent exists.
            Err(error)
                if matches!(error.kind(), ErrorKind::NodeExists | ErrorKind::NoNode)
                    || error.outcome() == Outcome::Unknown => {}
            Err(error) => return Err(wrap(error)),
        }
    }
    Ok(())
}
