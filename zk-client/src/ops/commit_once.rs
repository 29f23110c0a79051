//! Transactions whose outcome is certain even if a reply is lost (ADR 15).
//!
//! ```text
//!   multi { set the key, if it has version v; the writes }  ──► reply: applied, or rejected
//!     ▲                                                     └─► no reply: send the same again
//!     └── rejected because the key has another version: an earlier attempt was applied
//! ```
//!
//! The idempotency key is a marker that only its session changes. So its version becomes v + 1
//! exactly when the writes are applied, and its Stat then names their transaction.
//!
//! A client that gives up must stop the attempts that are still on their way. It sets the key
//! twice in one multi, with the same condition. The version v + 2 thus means "aborted".
//!
//! For an add or a take, the leader writes the key, and stores the reply there: the *receipt*.

use bytes::Bytes;
use zk_proto::{OpCode, Stat};

use super::Node;
use super::lost_results::read_lost_results;
use super::marker::is_parent_refused;
use super::owned::{DeleteOnDrop, NodeDeletedFlag};
use super::retry::{Retry, RetryPolicy};
use super::txn::{Txn, TxnOp, TxnResult, mismatched_results_error};
use crate::error::{Error, ErrorKind, Outcome, Result};
use crate::handle::{Handle, SessionRef};
use crate::session::CleanupTarget;

impl Txn {
    /// Applies the transaction exactly once, and returns the results of its operations. The client
    /// repeats the transaction after temporary errors, with the handle's [`RetryPolicy`] or the
    /// default one.
    ///
    /// After a lost reply, the client reads the results from the tree, including the names of
    /// sequential znodes. A result that the tree no longer shows is [`TxnResult::Unavailable`].
    ///
    /// This costs one more operation, on an ephemeral znode in `/.zk-markers` that serves as an
    /// idempotency key. The key gets the ACL of the handle, which must allow the client to read and
    /// write. The session reuses its keys, and keeps at most 64 idle ones. The servers may apply
    /// concurrent calls in any order.
    ///
    /// ```
    /// # use zk_client::*;
    /// # zk_testkit::run_example(async |zk, _| {
    /// let put = zk.create("/job-", "resize").sequential();
    /// // There is exactly one job, also after a lost reply.
    /// let results = zk.txn().op(put).commit_once().await?;
    /// if let [TxnResult::Created { path, .. }] = &results[..] {
    ///     println!("the job is {path}");
    /// }
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// As for any transaction. If the time limit passes after the transaction was sent, the client
    /// still waits for the outcome. The outcome is [`Outcome::Unknown`] only if the reply is lost
    /// and there is no key:
    ///
    /// - The session has ended, or another client has deleted the key.
    /// - A full quota has refused the key. A transaction that deletes znodes and creates none then
    ///   runs without a key, so that a client can always free space.
    ///
    /// # Cancel safety
    /// If you drop the future, the transaction may or may not be applied.
    pub async fn commit_once(self) -> Result<Vec<TxnResult>> {
        match self.apply_once(&self.marker_parents()).await? {
            AppliedTxn::WithReply { results, .. } => Ok(results),
            AppliedTxn::WithoutReply { key } => {
                let zxid = key.ok().map(|key| key.stat.mzxid);
                Ok(read_lost_results(&self, zxid).await)
            }
        }
    }

    /// Like [`commit_once`](Self::commit_once), for a recipe that needs no results. A missing key
    /// is created for `own_path`, and not for the paths in the transaction.
    ///
    /// # Errors
    /// As [`commit_once`](Self::commit_once).
    #[doc(hidden)]
    pub async fn commit_once_near(self, own_path: &str) -> Result<()> {
        let handle = self.handle();
        let own_path = handle.prepend_chroot(OpCode::MULTI, own_path.to_owned())?;
        self.apply_once(&[&own_path]).await?;
        Ok(())
    }

    /// Applies an add or a take exactly once, and returns its receipt.
    pub(super) async fn commit_with_receipt(self) -> Result<Bytes> {
        match self.apply_once(&self.marker_parents()).await? {
            AppliedTxn::WithReply { results, .. } => match results.as_slice() {
                [TxnResult::Extended(receipt)] => Ok(receipt.clone()),
                _ => Err(mismatched_results_error()),
            },
            AppliedTxn::WithoutReply { key } => Ok(key?.data),
        }
    }

    /// Applies the transaction exactly once, and returns the Stat of its key. The `mzxid` and the
    /// `mtime` in that Stat are those of the transaction. A missing key is created for `own_path`.
    pub(super) async fn commit_with_key_stat(self, own_path: &str) -> Result<Stat> {
        let own_path = self.handle().prepend_chroot_unchecked(own_path.to_owned());
        match self.apply_once(&[&own_path]).await? {
            AppliedTxn::WithReply { key_stat, .. } => key_stat.ok_or_else(mismatched_results_error),
            AppliedTxn::WithoutReply { key } => Ok(key?.stat),
        }
    }

    /// A missing key is created for the first of the absolute `own_paths` that allows it.
    async fn apply_once(&self, own_paths: &[&str]) -> Result<AppliedTxn> {
        self.check_ops()?;
        let mut retry = Retry::new(self.handle(), self.timeout);
        let results = match self.apply_with_key(own_paths, &mut retry).await {
            Err(error)
                if is_key_refused(&error)
                    && error.kind() == ErrorKind::QuotaExceeded
                    && self.frees_space() =>
            {
                self.clone().with_handle(retry.retrying_handle()).await?
            }
            applied => return applied,
        };
        Ok(AppliedTxn::without_key(results))
    }

    /// Continues with another key if a key is gone before the transaction was applied.
    async fn apply_with_key(&self, own_paths: &[&str], retry: &mut Retry) -> Result<AppliedTxn> {
        if self.is_empty() {
            return Ok(AppliedTxn::without_key(Vec::new()));
        }
        loop {
            let key = IdempotencyKey::acquire(&retry.retrying_handle(), own_paths).await;
            let key = key.map_err(|error| error.with_outcome(Outcome::NotApplied))?;
            match key.commit(self.clone(), retry).await {
                Ok(applied) => {
                    self.released.iter().for_each(NodeDeletedFlag::set);
                    return Ok(applied);
                }
                Err(error) if is_key_gone(&error) && error.outcome() == Outcome::NotApplied => {}
                Err(error) => return Err(error.without_first_ops(1)),
            }
        }
    }
}

/// The client's knowledge of a transaction that the servers have applied.
enum AppliedTxn {
    WithReply {
        /// `None` if the transaction had no key, or if the leader has written the key.
        key_stat: Option<Stat>,
        results: Vec<TxnResult>,
    },
    WithoutReply {
        /// The key as the transaction has left it, or why the client cannot read it.
        key: Result<Node>,
    },
}

impl AppliedTxn {
    /// Takes the results of a transaction whose first operation was on its key.
    fn with_key(mut results: Vec<TxnResult>) -> Self {
        let key_stat = match results.remove(0) {
            TxnResult::Set(stat) => Some(stat),
            _ => None,
        };
        Self::WithReply { key_stat, results }
    }

    fn without_key(results: Vec<TxnResult>) -> Self {
        Self::WithReply {
            key_stat: None,
            results,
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
    /// Takes an idle key of the session, or creates one. `own_paths` must not be empty.
    async fn acquire(handle: &Handle, own_paths: &[&str]) -> Result<Self> {
        let session = handle.session();
        let idle_key = session.info().markers().idle_keys.pop();
        if let Some((path, version)) = idle_key
            && session.end().is_none()
        {
            return Ok(Self::new(session, path, version));
        }

        let (last_path, other_paths) = own_paths.split_last().expect("the caller has a path");
        for own_path in other_paths {
            match Self::create(handle, own_path).await {
                Err(error) if is_parent_refused(&error) => {}
                created => return created,
            }
        }
        Self::create(handle, last_path).await
    }

    async fn create(handle: &Handle, own_path: &str) -> Result<Self> {
        let own_path = handle.strip_chroot(own_path.to_owned());
        let marker = handle.create_marker(&own_path).await?;
        let session = marker.session().clone();
        let path = handle.prepend_chroot_unchecked(marker.keep().into_path());
        Ok(Self::new(session, path, 0))
    }

    fn new(session: SessionRef, path: String, version: i32) -> Self {
        let mut delete_on_drop = DeleteOnDrop::disarmed(&session, true);
        delete_on_drop.arm(CleanupTarget::Path(path.clone()));
        Self {
            session,
            path,
            version,
            delete_on_drop,
        }
    }

    /// Sends the transaction until its outcome is known. In an error, index 0 means the key.
    async fn commit(self, txn: Txn, retry: &mut Retry) -> Result<AppliedTxn> {
        let mut txn = self.add_to_txn(txn);
        let mut outcome = Outcome::NotApplied;
        loop {
            txn.timeout = retry.deadline.remaining();
            let error = match txn.clone().await {
                Ok(results) => {
                    self.return_to_session(1);
                    return Ok(AppliedTxn::with_key(results));
                }
                Err(error) => error,
            };
            match (outcome, error.txn_index(), error.kind()) {
                // An earlier attempt was applied.
                (Outcome::Unknown, Some(0), ErrorKind::BadVersion) => {
                    let key = self.read().await;
                    self.return_to_session(1);
                    return Ok(AppliedTxn::WithoutReply { key });
                }
                // The servers have rejected the writes, and no other attempt is on its way.
                (Outcome::NotApplied, Some(1..), _)
                | (Outcome::NotApplied, None, ErrorKind::Unimplemented) => {
                    self.return_to_session(0);
                    return Err(error);
                }
                (Outcome::NotApplied, ..) => outcome = error.outcome(),
                (Outcome::Unknown, ..) => {}
            }
            match retry.pause(error.with_outcome(outcome)).await {
                Ok(()) => {}
                Err(error) if outcome == Outcome::NotApplied => return Err(error),
                Err(error) => return self.abort(error).await,
            }
        }
    }

    /// Makes the transaction depend on this key and on its session.
    fn add_to_txn(&self, mut txn: Txn) -> Txn {
        let zk = self.session.without_chroot();
        let has_receipt = txn.set_receipt(&self.path);
        let condition: TxnOp = if has_receipt {
            zk.check(&self.path).version(self.version).into()
        } else {
            zk.set(&self.path, "").version(self.version).into()
        };
        let pinned = txn.handle().pinned_to_session(&self.session);
        let txn = txn.with_handle(pinned.without_retry());
        txn.prepend_op(condition)
    }

    /// Stops the attempts that may still arrive. Returns `cause` unless one of them was applied.
    async fn abort(self, cause: Error) -> Result<AppliedTxn> {
        let zk = self.handle_without_limits();
        let condition = zk.set(&self.path, "").version(self.version);
        let abort = zk.txn().op(condition).set(&self.path, "");
        let mut retry = zk.retry();
        loop {
            match abort.clone().await {
                Ok(_) => return Err(cause.with_outcome(Outcome::NotApplied)),
                Err(error) if error.kind() == ErrorKind::BadVersion => break,
                Err(error) => {
                    let paused = retry.pause(error).await;
                    paused.map_err(|error| self.unknown_outcome_error(&error))?;
                }
            }
        }

        // Either the transaction was applied, or an abort whose reply was lost.
        let key = self.read().await?;
        if key.stat.version == self.version + 1 {
            Ok(AppliedTxn::WithoutReply { key: Ok(key) })
        } else {
            Err(cause.with_outcome(Outcome::NotApplied))
        }
    }

    async fn read(&self) -> Result<Node> {
        let key = self.handle_without_limits().get(&self.path).await;
        key.map_err(|error| self.unknown_outcome_error(&error))
    }

    /// A handle for absolute paths that repeats requests for as long as the session lives.
    fn handle_without_limits(&self) -> Handle {
        let policy = RetryPolicy::until_answered().connection_losses_max(u32::MAX);
        self.session.without_chroot().with_retry(policy)
    }

    /// The error of the transaction after a request for its key has failed. A missing key must not
    /// look like a missing znode of the transaction, so the error names the lost reply instead.
    fn unknown_outcome_error(&self, key_error: &Error) -> Error {
        let kind = match key_error.kind() {
            ended @ (ErrorKind::SessionEnded(_) | ErrorKind::Closed) => ended.clone(),
            _ => ErrorKind::ConnectionLoss,
        };
        Error::new(OpCode::MULTI, None, kind, Outcome::Unknown).with_session(self.session.id())
    }

    /// Lets the next transaction use the key, unless the session has enough idle keys.
    fn return_to_session(mut self, applied_writes: i32) {
        let idle_keys = &mut self.session.info().markers().idle_keys;
        if idle_keys.len() < IDLE_KEYS_MAX && self.version < KEY_VERSION_MAX {
            self.delete_on_drop.disarm();
            idle_keys.push((self.path, self.version + applied_writes));
        }
    }
}

/// Whether the key has ended with its session, or another client has deleted or changed it.
fn is_key_gone(error: &Error) -> bool {
    match error.kind() {
        ErrorKind::SessionEnded(_) => true,
        ErrorKind::NoNode | ErrorKind::BadVersion => error.txn_index() == Some(0),
        _ => false,
    }
}

/// Whether ACLs or a quota have refused the key, and not an operation of the transaction.
pub(super) fn is_key_refused(error: &Error) -> bool {
    let is_refusal = is_parent_refused(error) || error.kind() == ErrorKind::QuotaExceeded;
    is_refusal && error.txn_index().is_none() && error.outcome() == Outcome::NotApplied
}

const IDLE_KEYS_MAX: usize = 64;

/// The session replaces a key before an abort could make its version overflow.
const KEY_VERSION_MAX: i32 = i32::MAX - 2;
