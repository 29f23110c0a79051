//! Creates that can need several requests. The client creates missing parents. If the name is
//! protected, the client also searches for the znode after a lost reply, and deletes the znode if
//! the caller has stopped waiting.
//!
//! ```text
//!            ┌─────────── create the parents ◄───────────┐
//!            ▼                                           │ no parent
//!   create (session S, uuid) ──► reply ──► ok            │
//!            ▲                     ├─────────────────────┘
//!            │ none                ▼ lost
//!            └── sync, search ◄────┘
//!                  └──► found: of session S ──► ok; of another ──► discard, create
//!   session ended: pinned handle ──► error; otherwise: next session, another uuid
//! ```
//!
//! A protected name contains a UUID, so only this create can have made a znode with that name.
//!
//! If the client finds nothing, either the create was not applied, or another client has deleted
//! the znode since. The client creates an ephemeral znode again in both cases. For other znodes,
//! the write could then take effect twice, so the outcome remains unknown.

use uuid::Uuid;
use zk_proto::path::parent_of;
use zk_proto::{OpCode, Stat, Zxid};

use super::create::{Create, Created, PreparedCreate, convert_create_reply};
use super::inherited_acl::is_refusal;
use super::listing::DirectorySearch;
use super::owned::{DeleteOnDrop, OwnedNode};
use super::parents::{EarlyDirectory, MissingParents};
use super::pending::{OverloadPolicy, Pending};
use super::retry::Retry;
use super::txn::{Txn, TxnOp, TxnResult, mismatched_results_error};
use crate::error::{Error, ErrorKind, Outcome, Result};
use crate::handle::{Handle, SessionRef};
use crate::session::CleanupTarget;

/// The absolute path and the Stat of a new znode.
type NewNode = (String, Stat);

/// Sends the first request at once, and the others when the future is polled. With a `txn`, the
/// create is the last operation of that transaction.
pub(super) fn start(
    create: Create,
    txn: Option<Txn>,
    on_overload: OverloadPolicy,
) -> Pending<OwnedNode> {
    let mut create_loop = CreateLoop::new(create, txn);
    // A transaction can fail for another reason, and would then leave an unused directory.
    let early_directory = match create_loop.txn {
        None => EarlyDirectory::send(&create_loop.create),
        Some(_) => None,
    };
    let first_reply = match create_loop.send(on_overload) {
        Ok(reply) => reply,
        Err(error) => return Pending::failed(error),
    };
    Pending::from_future(async move {
        if let Some(directory) = early_directory {
            directory.finish(&create_loop.create).await;
        }
        let deadline = create_loop.retry.deadline;
        let created = create_loop.run_until_created(first_reply);
        let Some((created, zxid)) = deadline.run_with_timeout(created).await.transpose()? else {
            let error = create_loop.create.not_applied_error(ErrorKind::Timeout);
            return Err(error.with_outcome(Outcome::Unknown));
        };
        Ok((create_loop.into_owned(created), zxid))
    })
}

/// A create in progress.
struct CreateLoop {
    create: Create,
    /// The transaction that contains the create.
    txn: Option<Txn>,
    /// The session in which the client creates an ephemeral znode.
    session: SessionRef,
    /// Makes the name of a protected znode unique.
    uuid: Option<Uuid>,
    /// Whether a reply was lost, so that there may be several znodes with this UUID.
    has_lost_reply: bool,
    /// Whether the last request has left an inherited ACL to the server.
    has_sent_inheritance: bool,
    /// Armed while a protected znode may exist.
    delete_on_drop: DeleteOnDrop,
    retry: Retry,
    /// The length of the absolute path in the request. The sequence number follows it.
    requested_length: usize,
}

impl CreateLoop {
    fn new(create: Create, txn: Option<Txn>) -> Self {
        let session = create.handle.session();
        Self {
            uuid: create.draw_uuid(),
            delete_on_drop: DeleteOnDrop::disarmed(&session, create.is_ephemeral()),
            retry: Retry::new(&create.handle, create.timeout),
            create,
            txn,
            session,
            has_lost_reply: false,
            has_sent_inheritance: false,
            requested_length: 0,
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

    /// Prepares the deletion, then sends the create once. The session sends a deletion after all
    /// earlier requests, so the deletion sees the znode.
    fn send(&mut self, on_overload: OverloadPolicy) -> Result<Pending<NewNode>> {
        let prepared = self.create.prepare(self.uuid.as_ref())?;
        let is_first_attempt = self.requested_length == 0;
        self.requested_length = prepared.path().len();
        if self.uuid.is_some() {
            let path = prepared.path().to_owned();
            let target = if self.create.is_sequential() {
                CleanupTarget::Prefix(path)
            } else {
                CleanupTarget::Path(path)
            };
            self.delete_on_drop.arm(target);
        }
        Ok(match self.txn.clone() {
            Some(txn) => send_in_txn(txn, prepared, &self.session, on_overload),
            None => {
                let mut outgoing = prepared.into_request(self.retry.deadline.remaining());
                outgoing.has_recovery = self.uuid.is_some() && self.is_safe_to_recreate();
                // `recover` handles a refused inheritance, so the first attempt needs no fallback.
                let zk = self.handle().clone();
                self.has_sent_inheritance = is_first_attempt && outgoing.request.inherits_acl();
                if is_first_attempt {
                    outgoing.send_unchanged(zk, on_overload, convert_create_reply)
                } else {
                    outgoing.send_once(zk, on_overload, convert_create_reply)
                }
            }
        })
    }

    async fn run_until_created(&mut self, reply: Pending<NewNode>) -> Result<(NewNode, Zxid)> {
        match reply.await_reply().await {
            Ok(created) => Ok(created),
            // The recovery is a large future, which most creates do not need.
            Err(error) => Box::pin(self.recover(error)).await,
        }
    }

    /// Removes the cause of each error and sends the create again, until the znode exists.
    async fn recover(&mut self, mut error: Error) -> Result<(NewNode, Zxid)> {
        let mut missing_parents = MissingParents::default();
        loop {
            if self.can_continue_in_next_session(&error) {
                self.switch_to_next_session().await?;
            } else if error.outcome() == Outcome::Unknown {
                let found = self.on_lost_reply(error).await?;
                if let Some(created) = found {
                    return Ok(created);
                }
            } else {
                self.delete_on_drop.disarm();
                if self.is_parent_missing(&error) {
                    missing_parents.create(&self.create, error).await?;
                } else if self.has_sent_inheritance && is_refusal(&error) {
                    // The next attempt can copy the ACL itself.
                } else if self.create.handle.is_retry_enabled() {
                    self.retry.back_off_after(error).await?;
                } else {
                    return Err(error);
                }
            }
            error = match self.send(OverloadPolicy::Wait)?.await_reply().await {
                Ok(created) => return Ok(created),
                Err(error) => error,
            };
        }
    }

    /// Returns the znode if the create has made one, or `None` if the client must send the create
    /// again.
    async fn on_lost_reply(&mut self, error: Error) -> Result<Option<(NewNode, Zxid)>> {
        if self.uuid.is_none() || !error.is_transient() {
            return Err(error);
        }
        self.has_lost_reply = true;
        match self.find_created_node().await {
            Ok(Some(created)) => return Ok(Some(created)),
            Ok(None) => {
                self.delete_on_drop.disarm();
                if !self.is_safe_to_recreate() {
                    return Err(error);
                }
                let error = error.with_outcome(Outcome::NotApplied);
                self.retry.back_off_after(error).await?;
            }
            Err(error) if self.can_continue_in_next_session(&error) => {
                self.switch_to_next_session().await?;
            }
            Err(error) => {
                let path = self.create.path.clone();
                return Err(error.for_outer_operation(OpCode::CREATE2, path, Outcome::Unknown));
            }
        }
        Ok(None)
    }

    fn is_parent_missing(&self, error: &Error) -> bool {
        let index_of_create = self.txn.as_ref().map(Txn::len);
        error.kind() == ErrorKind::NoNode && error.txn_index() == index_of_create
    }

    /// Whether the client may create the znode again after another client has deleted it.
    fn is_safe_to_recreate(&self) -> bool {
        self.create.is_ephemeral() && self.txn.is_none()
    }

    fn can_continue_in_next_session(&self, error: &Error) -> bool {
        matches!(error.kind(), ErrorKind::SessionEnded(_))
            && self.create.handle.pinned_session().is_none()
            && self.is_safe_to_recreate()
    }

    /// Continues with another name, because the servers may not have deleted the old znode yet.
    async fn switch_to_next_session(&mut self) -> Result<()> {
        self.session = self.create.handle.live_session().await?;
        self.uuid = self.create.draw_uuid();
        self.has_lost_reply = false;
        self.delete_on_drop = DeleteOnDrop::disarmed(&self.session, self.create.is_ephemeral());
        Ok(())
    }

    /// Returns the znode that a create without a reply has made, if there is one.
    async fn find_created_node(&self) -> Result<Option<(NewNode, Zxid)>> {
        let prepared = self.create.prepare(self.uuid.as_ref())?;
        let requested_path = prepared.path();
        let policy = self.handle().retry_policy();
        let zk = self.handle().without_chroot().with_retry(policy);

        let search = DirectorySearch::begin(&zk, parent_of(requested_path));
        // The present server may be behind the one that received the create.
        let (_, synced) = zk
            .sync(parent_of(requested_path))
            .into_future()
            .await_reply()
            .await?;
        let candidates = if self.create.is_sequential() {
            search
                .list_after(synced)
                .await?
                .paths_with_prefix(requested_path)
        } else {
            vec![requested_path.to_owned()]
        };
        for path in candidates {
            let (Some(stat), zxid) = zk.exists(&path).into_future().with_zxid().await? else {
                continue;
            };
            if self.create.is_ephemeral() && stat.ephemeral_owner != self.session.id().0 {
                zk.discard(&path)?;
                continue;
            }
            return Ok(Some(((path, stat), zxid)));
        }
        Ok(None)
    }

    fn into_owned(mut self, (path, stat): NewNode) -> OwnedNode {
        // The path is known now, so the deletion needs no search.
        if self.uuid.is_some() && !self.has_lost_reply {
            self.delete_on_drop.arm(CleanupTarget::Path(path.clone()));
        }
        let created = Created::new(&self.create.handle, self.requested_length, path, stat);
        OwnedNode::new(created, self.session, self.delete_on_drop)
    }
}

/// Sends the create as the last operation of a transaction. Servers return no Stat for it, so the
/// client reads the Stat afterwards.
fn send_in_txn(
    txn: Txn,
    create: PreparedCreate,
    session: &SessionRef,
    on_overload: OverloadPolicy,
) -> Pending<NewNode> {
    let txn_handle = txn.handle().pinned_to_session(session).without_retry();
    let txn = txn.with_handle(txn_handle.clone());
    let reply = txn.op(TxnOp(Ok(create.into_op()))).start(on_overload);
    let session = session.clone();
    Pending::from_future(async move {
        let (mut results, zxid) = reply.await_reply().await?;
        let path = match results.pop() {
            Some(TxnResult::Created { path, .. }) => txn_handle.prepend_chroot_unchecked(path),
            _ => return Err(mismatched_results_error()),
        };

        // The transaction was applied, even if this read fails.
        let zk = session.without_chroot().with_retry(session.retry_policy());
        let error = match zk.exists(&path).await {
            Ok(Some(stat)) => return Ok(((path, stat), zxid)),
            Ok(None) => Error::not_applied(OpCode::MULTI, None, ErrorKind::NoNode),
            Err(error) => error,
        };
        Err(error.with_outcome(Outcome::Unknown))
    })
}
