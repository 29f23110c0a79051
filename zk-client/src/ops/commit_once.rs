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
use tracing::warn;
use zk_proto::path::parent_of;
use zk_proto::{Acl, MultiOp, OpCode, Stat};

use super::Node;
use super::owned::{DeleteOnDrop, NodeDeletedFlag};
use super::retry::{Retry, RetryPolicy};
use super::txn::{Txn, TxnOp, TxnResult, mismatched_results_error};
use crate::driver::key_pool::{IDLE_KEYS_MAX, IdleKey, KeyLoan};
use crate::driver::marker_refusals::MarkerRefusal;
use crate::error::{Error, ErrorKind, Outcome, Result};
use crate::handle::{Handle, SessionRef};
use crate::session::CleanupTarget;

impl Txn {
    /// Applies the transaction exactly once, and returns the results of its operations. The client
    /// retries the transaction after temporary errors, with the handle's [`RetryPolicy`] or the
    /// default one.
    ///
    /// After a lost reply, the client reads the results from the tree, including the names of
    /// sequential znodes. A result that the tree no longer shows is [`TxnResult::Unavailable`].
    ///
    /// This costs one more operation, on an ephemeral znode in the
    /// [marker directory](crate::ClientConfig::marker_directory) that serves as an idempotency key.
    /// The session reuses its keys, and keeps at most 64 idle ones. The servers may apply
    /// concurrent calls in any order. If a full quota refuses a further key, the call waits for one
    /// that another call of the session uses.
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
    /// As for any transaction. If the timeout passes after the transaction was sent, the client
    /// still waits for the outcome. The outcome is [`Outcome::Unknown`] only if the reply is lost
    /// and there is no key:
    ///
    /// - The session has ended, or another client has deleted the key.
    /// - The ACLs allow no key. The client then warns once, and never retries a transaction that
    ///   the servers may have applied.
    /// - A full quota has refused the key. A transaction that deletes znodes and creates none then
    ///   runs without a key, so that a client can always free space.
    ///
    /// # Cancel safety
    /// If you drop the future, the transaction may or may not be applied.
    pub async fn commit_once(self) -> Result<Vec<TxnResult>> {
        self.commit_once_by_ref().await
    }

    pub(super) async fn apply_once(&self) -> Result<AppliedTxn> {
        self.check_ops()?;
        if self.is_empty() {
            return Ok(AppliedTxn::without_key(Vec::new()));
        }
        let mut retry = Retry::new(self.handle(), self.timeout);
        if let Some(applied) = self.apply_with_key(&mut retry).await? {
            return Ok(applied);
        }

        // This handle retries a transaction only if the servers have not applied it.
        let zk = retry.retrying_handle().with_recovery(false);
        let written = self.clone().with_handle(zk.clone()).await;
        match &written {
            // The client may get the rights for this write and for its key together.
            Err(error) if error.kind() == ErrorKind::NoAuth => {
                zk.session().info().marker_refusals().clear();
            }
            _ => warn_about_missing_key(&zk),
        }
        written.map(AppliedTxn::without_key)
    }

    /// Returns `None` if the transaction was not applied, and may run without a key.
    pub(super) async fn apply_with_key(&self, retry: &mut Retry) -> Result<Option<AppliedTxn>> {
        let mut unusable_keys = 0;
        loop {
            let key = match IdempotencyKey::acquire(&retry.retrying_handle(), self.ops()).await {
                Ok(Some(key)) => key,
                Ok(None) => return Ok(None),
                Err(error) if error.kind() == ErrorKind::QuotaExceeded && self.frees_space() => {
                    return Ok(None);
                }
                Err(error) if error.kind() == ErrorKind::QuotaExceeded => {
                    let key = IdempotencyKey::wait_for_idle(self.handle());
                    let key = retry.deadline.run_with_timeout(key).await.flatten();
                    key.ok_or_else(|| error.with_outcome(Outcome::NotApplied))?
                }
                Err(error) => return Err(error.with_outcome(Outcome::NotApplied)),
            };
            match key.commit(self, retry).await {
                Ok(applied) => {
                    self.released.iter().for_each(NodeDeletedFlag::set);
                    return Ok(Some(applied));
                }
                Err(error) if is_key_unusable(&error) && unusable_keys <= IDLE_KEYS_MAX => {
                    unusable_keys += 1;
                }
                Err(error) => return Err(error.without_first_ops(1)),
            }
        }
    }
}

/// See [`Handle::read_clock_ms`].
pub(crate) async fn read_clock_ms(zk: &Handle) -> Result<i64> {
    match zk.txn().apply_with_key(&mut zk.retry()).await? {
        Some(applied) => Ok(applied.into_key_stat()?.mtime),
        // The ACLs have refused a key. This call returns that error, unless they have changed.
        None => Ok(zk.create_marker().await?.stat().ctime),
    }
}

fn warn_about_missing_key(zk: &Handle) {
    const TEXT: &str = "the servers refuse a marker, so a lost reply leaves the outcome of a write \
                        unknown; let the client create and write znodes in its marker_directory";
    let path = zk.marker_directory();
    if zk.shared_state().warnings.record(TEXT, path) {
        warn!(target: "zk_client", path, "{TEXT}");
    }
}

/// The deepest znode in which a transaction of the application can have its marker directory.
/// Other libraries may list the parent of a znode that comes and goes, as with items and locks.
fn find_deepest_marker_parent(ops: &[MultiOp]) -> &str {
    let parents = ops.iter().map(|op| match op {
        MultiOp::SetData { .. } | MultiOp::Extended(_) => parent_of(op.path()),
        _ => parent_of(parent_of(op.path())),
    });
    parents.max_by_key(|parent| parent.len()).unwrap_or("/")
}

/// The client's knowledge of a transaction that the servers have applied.
pub(super) enum AppliedTxn {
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
    /// The receipt of an `add` or `take` operation.
    pub(super) fn into_receipt(self) -> Result<Bytes> {
        match self {
            Self::WithReply { results, .. } => match results.as_slice() {
                [TxnResult::Extended(receipt)] => Ok(receipt.clone()),
                _ => Err(mismatched_results_error()),
            },
            Self::WithoutReply { key } => Ok(key?.data),
        }
    }

    /// The Stat of the key, whose `mzxid` and `mtime` are those of the transaction.
    pub(super) fn into_key_stat(self) -> Result<Stat> {
        match self {
            Self::WithReply { key_stat, .. } => key_stat.ok_or_else(mismatched_results_error),
            Self::WithoutReply { key } => Ok(key?.stat),
        }
    }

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
    acl: Vec<Acl>,
    /// Whether the session has created the key for this transaction.
    is_new: bool,
    delete_on_drop: DeleteOnDrop,
    loan: KeyLoan,
}

impl IdempotencyKey {
    /// Takes an idle key of the session that has the right ACL, or creates a key for `ops`.
    /// Returns `None` if the ACLs allow no key.
    async fn acquire(handle: &Handle, ops: &[MultiOp]) -> Result<Option<Self>> {
        let acl = handle.marker_acl();
        let session = handle.session();
        let idle_key = session.info().keys.take(&acl);
        if let Some((key, loan)) = idle_key.filter(|_| session.end().is_none()) {
            return Ok(Some(Self::new(session, key, loan)));
        }

        let refusal = MarkerRefusal::Acl(acl.clone());
        let should_try = session.info().marker_refusals().begin_attempt(&refusal);
        if !should_try {
            return Ok(None);
        }
        let parent = handle.deepest_marker_parent();
        let parent = parent.unwrap_or_else(|| find_deepest_marker_parent(ops));
        let zk = handle.with_deepest_marker_parent(parent);
        let Some(marker) = zk.try_create_marker().await? else {
            return Ok(None);
        };
        session.info().marker_refusals().remove(&refusal);

        let session = marker.session().clone();
        let path = handle.prepend_chroot_unchecked(marker.keep().path().to_owned());
        let version = 0;
        let loan = session.info().keys.lend_new_key();
        let mut key = Self::new(session, IdleKey { path, version, acl }, loan);
        key.is_new = true;
        Ok(Some(key))
    }

    /// Waits for a key that another transaction uses. A future that nobody polls keeps its key, so
    /// the wait ends after the session timeout.
    async fn wait_for_idle(handle: &Handle) -> Option<Self> {
        let acl = handle.marker_acl();
        let session = handle.session();
        let info = session.info();
        let idle_key = tokio::time::timeout(info.timeout, info.keys.wait_for_key(&acl));
        let (key, loan) = idle_key.await.ok()??;
        Some(Self::new(session, key, loan))
    }

    fn new(session: SessionRef, IdleKey { path, version, acl }: IdleKey, loan: KeyLoan) -> Self {
        let delete_on_drop = delete_on_drop(&session, path.clone());
        Self {
            session,
            path,
            version,
            acl,
            is_new: false,
            delete_on_drop,
            loan,
        }
    }

    /// Sends the transaction until its outcome is known. In an error, index 0 means the key.
    async fn commit(self, txn: &Txn, retry: &mut Retry) -> Result<AppliedTxn> {
        let mut outcome = Outcome::NotApplied;
        loop {
            let mut attempt = self.add_to_txn(txn.clone());
            attempt.timeout = retry.deadline.remaining();
            let error = match attempt.await {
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
                // The source of the receipt may have a new ACL, which only a new key can get.
                (Outcome::NotApplied, Some(1..), ErrorKind::InvalidAcl)
                    if txn.handle().receipt_acl().is_some() && !self.is_new =>
                {
                    return Err(error);
                }
                // The servers have rejected the writes, and no other attempt is on its way.
                (Outcome::NotApplied, Some(1..), _)
                | (Outcome::NotApplied, None, ErrorKind::Unimplemented) => {
                    self.return_to_session(0);
                    return Err(error);
                }
                // A full tree may refuse a new key, so the session keeps one. It deletes the
                // others, because they take the room of its claims and locks.
                (Outcome::NotApplied, _, ErrorKind::QuotaExceeded) => {
                    if self.loan.is_only_key() {
                        self.return_to_session(0);
                    }
                    return Err(error);
                }
                // The ACL of the handle excludes the client itself, so no other key would work.
                (Outcome::NotApplied, Some(0), ErrorKind::NoAuth) if self.is_new => {
                    let refusal = MarkerRefusal::Acl(self.acl);
                    self.session.info().marker_refusals().insert(refusal);
                    return Err(error);
                }
                (Outcome::NotApplied, ..) => outcome = error.outcome(),
                (Outcome::Unknown, ..) => {}
            }
            match retry.back_off_after(error.with_outcome(outcome)).await {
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
        let txn = txn.with_handle(pinned.without_retry().with_recovery(true));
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
                    let waited = retry.back_off_after(error).await;
                    waited.map_err(|error| self.unknown_outcome_error(&error))?;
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

    /// A handle for absolute paths that retries requests for as long as the session lives.
    fn handle_without_limits(&self) -> Handle {
        let policy = RetryPolicy::until_answered().max_connection_losses(u32::MAX);
        self.session
            .without_chroot()
            .with_retry(policy)
            .with_recovery(true)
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

    /// Lets the next transaction use the key. At the limit, this deletes the oldest idle key.
    fn return_to_session(mut self, applied_writes: i32) {
        if self.version >= KEY_VERSION_MAX {
            return;
        }
        self.delete_on_drop.disarm();
        let oldest = self.loan.give_back(IdleKey {
            path: self.path,
            version: self.version + applied_writes,
            acl: self.acl,
        });
        if let Some(oldest) = oldest {
            drop(delete_on_drop(&self.session, oldest.path));
        }
    }
}

fn delete_on_drop(session: &SessionRef, path: String) -> DeleteOnDrop {
    let mut guard = DeleteOnDrop::disarmed(session, true);
    guard.arm(CleanupTarget::Path(path));
    guard
}

/// Whether another key can help. The key has ended with its session, another client has changed it,
/// or it belongs to earlier credentials.
fn is_key_unusable(error: &Error) -> bool {
    match error.kind() {
        _ if error.outcome() == Outcome::Unknown => false,
        ErrorKind::SessionEnded(_) => true,
        ErrorKind::NoNode | ErrorKind::BadVersion | ErrorKind::NoAuth => {
            error.txn_index() == Some(0)
        }
        _ => false,
    }
}

/// The session replaces a key before an abort could make its version overflow.
const KEY_VERSION_MAX: i32 = i32::MAX - 2;
