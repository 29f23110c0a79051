//! Transactions whose outcome is certain even if a reply is lost.
//!
//! ```text
//!   multi { set the key, if it has version v; the writes }  ──► reply: applied, or rejected
//!     ▲                                                     └─► no reply: send the same again
//!     └── rejected because the key has another version: an earlier attempt was applied
//! ```
//!
//! The idempotency key is an ephemeral znode that only its session changes. Its version therefore
//! changes exactly when the writes are applied. A client that gives up writes the key alone, with
//! the same condition. The servers apply either that write or the transaction.
//!
//! For an add or a take, the leader writes the key, and stores the reply there.

use bytes::Bytes;
use zk_proto::OpCode;
use zk_proto::path::join;

use super::create::Parents;
use super::owned::{DeleteOnDrop, NodeDeletedFlag, OwnedNode};
use super::retry::{Retry, RetryPolicy};
use super::txn::{Txn, TxnOp, TxnResult, mismatched_results_error};
use crate::error::{Error, ErrorKind, Outcome, Result};
use crate::handle::{Handle, SessionRef};
use crate::layout::MARKER_DIRECTORY;
use crate::session::CleanupTarget;

impl Txn {
    /// Applies the transaction exactly once, and returns the results of its operations. They are
    /// `None` if the transaction was applied but its reply was lost. The client repeats the
    /// transaction after temporary errors, with the handle's [`RetryPolicy`] or the default one.
    ///
    /// This costs one more operation, on a [marker](Handle::create_marker) that serves as an
    /// idempotency key. The session reuses its keys, and keeps at most 64 idle ones. The servers
    /// may apply concurrent calls in any order.
    ///
    /// ```
    /// # zk_testkit::run_example(async |zk, _| {
    /// let put = zk.create("/job-", "resize").sequential();
    /// zk.txn().op(put).commit_once().await?; // exactly one job, also after a lost reply
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// As for any transaction. The outcome is [`Outcome::Unknown`] only if the session has ended or
    /// another client has deleted the key. If the time limit passes after the transaction was sent,
    /// the client therefore still waits for the outcome.
    ///
    /// # Cancel safety
    /// If you drop the future, the transaction may or may not be applied.
    pub async fn commit_once(self) -> Result<Option<Vec<TxnResult>>> {
        self.commit_with_key(&self.marker_bases()?).await
    }

    /// Like [`commit_once`](Self::commit_once), but a missing key is created as a
    /// [marker](Handle::create_marker) of `own_path`, and not of the paths in the transaction. Use
    /// this if those znodes must not get other children.
    ///
    /// # Errors
    /// As [`commit_once`](Self::commit_once).
    pub async fn commit_once_near(self, own_path: &str) -> Result<Option<Vec<TxnResult>>> {
        let base = self
            .handle()
            .prepend_chroot(OpCode::MULTI, own_path.to_owned())?;
        self.commit_with_key(&[&base]).await
    }

    /// Applies an add or a take exactly once, and returns its reply, even if that was lost.
    pub(crate) async fn commit_with_receipt(self) -> Result<Bytes> {
        match self.commit_once().await?.as_deref() {
            Some([TxnResult::Extended(receipt)]) => Ok(receipt.clone()),
            _ => Err(mismatched_results_error()),
        }
    }

    async fn commit_with_key(&self, bases: &[&str]) -> Result<Option<Vec<TxnResult>>> {
        let Some((base, other_bases)) = bases.split_first() else {
            return Ok(Some(Vec::new()));
        };
        let mut retry = Retry::new(self.handle(), self.timeout);
        loop {
            let mut handle = self.handle().with_retry(self.handle().retry_policy());
            if let Some(remaining) = retry.deadline.remaining() {
                handle = handle.with_timeout(remaining);
            }
            let mut key = IdempotencyKey::take(&handle, base).await;
            for base in other_bases {
                if key.as_ref().is_err_and(is_place_refused) {
                    key = IdempotencyKey::take(&handle, base).await;
                }
            }
            let key = key.map_err(|error| error.with_outcome(Outcome::NotApplied))?;
            let error = match key.commit(self.clone(), &mut retry).await {
                Ok(results) => {
                    self.released.iter().for_each(NodeDeletedFlag::set);
                    return Ok(results);
                }
                Err(error) => error,
            };
            let is_key_gone = matches!(error.kind(), ErrorKind::SessionEnded(_))
                || error.txn_index() == Some(0)
                    && matches!(error.kind(), ErrorKind::NoNode | ErrorKind::BadVersion);
            if !is_key_gone || error.outcome() == Outcome::Unknown {
                return Err(error.without_first_ops(1));
            }
        }
    }
}

/// A key that one transaction uses. Dropping it deletes the znode, whose version is then unknown.
struct IdempotencyKey {
    session: SessionRef,
    /// The absolute path.
    path: String,
    version: i32,
    delete_on_drop: DeleteOnDrop,
}

impl IdempotencyKey {
    /// Takes an idle key of the session, or creates one on the way to this absolute path.
    async fn take(handle: &Handle, base: &str) -> Result<Self> {
        let mut session = handle.session();
        let idle = session.info().markers().idle_keys.pop();
        let (path, version) = match idle.filter(|_| session.end().is_none()) {
            Some(idle) => idle,
            None => {
                let base = handle.strip_chroot(base.to_owned());
                let marker = handle.create_marker(&base).await?;
                session = marker.session().clone();
                (
                    handle.prepend_chroot_unchecked(marker.keep().path().to_owned()),
                    0,
                )
            }
        };
        let mut delete_on_drop = DeleteOnDrop::disarmed(handle, &session, true);
        delete_on_drop.target = Some(CleanupTarget::Path(path.clone()));
        Ok(Self {
            session,
            path,
            version,
            delete_on_drop,
        })
    }

    async fn commit(self, mut txn: Txn, retry: &mut Retry) -> Result<Option<Vec<TxnResult>>> {
        let (zk, has_receipt) = (self.session.without_chroot(), txn.set_receipt(&self.path));
        let condition: TxnOp = if has_receipt {
            zk.check(&self.path).version(self.version).into()
        } else {
            zk.set(&self.path, "").version(self.version).into()
        };
        let to_results = |key| has_receipt.then(|| vec![TxnResult::Extended(key)]);
        let handle = txn
            .handle()
            .pinned_to_session(&self.session)
            .without_retry();
        let mut txn = txn.with_handle(handle).prepend_op(condition);
        let mut outcome = Outcome::NotApplied;
        loop {
            txn.timeout = retry.deadline.remaining();
            let error = match txn.clone().await {
                Ok(mut results) => {
                    self.return_to_session(1);
                    return Ok(Some(results.split_off(1)));
                }
                Err(error) => error,
            };
            match (error.txn_index(), error.kind()) {
                (Some(0), ErrorKind::BadVersion) if outcome == Outcome::Unknown && !has_receipt => {
                    self.return_to_session(1);
                    return Ok(None);
                }
                (Some(1..), _) | (None, ErrorKind::Unimplemented)
                    if outcome == Outcome::NotApplied =>
                {
                    self.return_to_session(0);
                    return Err(error);
                }
                _ if error.outcome() == Outcome::Unknown => outcome = Outcome::Unknown,
                _ => {}
            }
            match retry.pause(error.with_outcome(outcome)).await {
                Ok(()) => {}
                Err(error) if outcome == Outcome::NotApplied => return Err(error),
                Err(error) => return self.give_up(error).await.map(to_results),
            }
        }
    }

    /// Stops the attempts that may still arrive. Returns the data of the key if one of them was
    /// applied, and otherwise `error`.
    async fn give_up(self, error: Error) -> Result<Bytes> {
        let policy = RetryPolicy::until_answered().connection_losses_max(u32::MAX);
        let zk = self.session.without_chroot().with_retry(policy);
        let mut retry = zk.retry();
        let unknown = |failed: Error| match failed.kind() {
            kind @ ErrorKind::SessionEnded(_) => {
                Error::not_applied(OpCode::MULTI, None, kind.clone())
                    .with_session(self.session.id())
                    .with_outcome(Outcome::Unknown)
            }
            _ => error.clone(),
        };
        while let Err(failed) = zk.set(&self.path, ABORTED).version(self.version).await
            && failed.kind() != ErrorKind::BadVersion
        {
            retry.pause(failed).await.map_err(unknown)?;
        }
        match zk.get(&self.path).await {
            Ok(key) if key.data == ABORTED => Err(error.with_outcome(Outcome::NotApplied)),
            Ok(key) => Ok(key.data),
            Err(failed) => Err(unknown(failed)),
        }
    }

    fn return_to_session(mut self, applied_writes: i32) {
        let idle_keys = &mut self.session.info().markers().idle_keys;
        if idle_keys.len() < IDLE_KEYS_MAX && self.version < i32::MAX {
            self.delete_on_drop.disarm();
            idle_keys.push((self.path, self.version + applied_writes));
        }
    }
}

impl Handle {
    /// Creates a marker: an ephemeral znode with a unique name, which transactions can check.
    ///
    /// Markers are in the container `/.zk-markers` below the root of the handle. If the ACLs forbid
    /// that, the container is in the highest znode on the way to `own_path` that allows it. If the
    /// ACL of a container excludes this client, it tries `.zk-markers-1` to `-7` beside it. If
    /// other clients own all these containers, the marker is a child `.zk-*` of `own_path`.
    ///
    /// The marker and a missing container get the ACL of the handle, which must allow the client to
    /// read and write. The ACL of an existing container decides who can delete the marker.
    ///
    /// # Errors
    /// As [`create`](Self::create).
    pub async fn create_marker(&self, own_path: &str) -> Result<OwnedNode> {
        self.prepend_chroot(OpCode::CREATE2, own_path.to_owned())?;
        let slashes = own_path.match_indices('/');
        let ancestors = slashes.filter_map(|(end, _)| own_path.get(..end.max(1)));
        let mut bases = ancestors.chain([own_path]).collect::<Vec<_>>();
        // Starting with the last base saves a tenant the requests that the servers reject.
        let last_base = self.session().info().markers().last_base.clone();
        bases.sort_by_key(|&base| Some(self.prepend_chroot_unchecked(base.into())) != last_base);
        for base in bases {
            match self.create_marker_below(base).await {
                Err(error) if is_place_refused(&error) => {}
                created => return created,
            }
        }
        self.ensure(own_path).await?;
        let create = self.create(join(own_path, "marker"), "").ephemeral();
        create
            .protected_as(|uuid| format!(".zk-{uuid}-"))
            .owned()
            .await
    }

    async fn create_marker_below(&self, base: &str) -> Result<OwnedNode> {
        let mut number = self.session().info().markers().last_directory;
        let marker = loop {
            let directory = match number {
                0 => join(base, MARKER_DIRECTORY),
                _ => join(base, &format!("{MARKER_DIRECTORY}-{number}")),
            };
            let create = self
                .create(join(&directory, "marker"), "")
                .ephemeral()
                .protected();
            match create.clone().owned().await {
                Err(error) if error.kind() == ErrorKind::NoNode => {
                    // The base belongs to the application, so it must not become a container.
                    self.ensure(base).await?;
                    break create.parents(Parents::Container).owned().await?;
                }
                Err(error) if is_place_refused(&error) && number < DIRECTORY_NUMBER_MAX => {
                    number += 1
                }
                created => break created?,
            }
        };
        let mut markers = marker.session().info().markers();
        markers.last_base = Some(self.prepend_chroot_unchecked(base.to_owned()));
        markers.last_directory = number;
        drop(markers);
        Ok(marker)
    }
}

/// Whether a marker may still be possible below another znode.
fn is_place_refused(error: &Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::NoAuth | ErrorKind::NoChildrenForEphemerals
    )
}

const DIRECTORY_NUMBER_MAX: u32 = 7;
const IDLE_KEYS_MAX: usize = 64;

/// The data of a key whose transaction was given up.
const ABORTED: &str = "aborted";
