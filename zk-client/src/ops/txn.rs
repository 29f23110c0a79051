//! Transactions of several writes, and requests of several reads.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use zk_proto::{
    CreateMode, ErrorCode, ExtendedOp, MultiOp, MultiResult, OpCode, ReadOp, Request, Response,
    Stat,
};

use super::commit_once::AppliedTxn;
use super::create::{Create, CreateOwned, parse_sequence_number};
use super::impl_operation;
use super::inherited_acl::multi_ops;
use super::lost_results::read_lost_results;
use super::read::{Check, Node, copy_if_small};
use super::stat_condition::StatCondition;
use super::write::{Delete, Set};
use crate::codec::IntoData;
use crate::error::{Error, ErrorKind, Outcome, Result};
use crate::handle::Handle;
use crate::ops::owned::{NodeDeletedFlag, OwnedNode};
use crate::ops::pending::{OutgoingRequest, OverloadPolicy, Pending};
use crate::session::ANY_VERSION;

/// An operation of a transaction. You can create it from the builder of the same operation.
///
/// ```
/// # use zk_client::{ops::*, *};
/// # zk_testkit::run_example(async |zk, _| {
/// let ops: [TxnOp; 2] = [zk.create("/job", "").into(), zk.set("/job", "1").version(0).into()];
/// ops.into_iter().fold(zk.txn(), Txn::op).await?;
/// # Ok(()) });
/// ```
#[derive(Debug, Clone)]
pub struct TxnOp(pub(crate) Result<MultiOp>);

#[doc(hidden)]
impl TxnOp {
    /// Checks that a znode exists. The path is valid, and includes the chroot.
    #[must_use]
    pub fn check_absolute_path(path: String) -> Self {
        let version = ANY_VERSION;
        Self(Ok(MultiOp::Check { path, version }))
    }
}

impl From<Create> for TxnOp {
    fn from(create: Create) -> Self {
        Self(create.into_multi_op())
    }
}

impl From<Set> for TxnOp {
    fn from(set: Set) -> Self {
        Self(
            set.handle
                .prepend_chroot(OpCode::SET_DATA, set.path)
                .map(|path| MultiOp::SetData {
                    path,
                    data: Some(set.data),
                    version: set.version.unwrap_or(ANY_VERSION),
                }),
        )
    }
}

impl From<Check> for TxnOp {
    fn from(check: Check) -> Self {
        let path = check.handle.prepend_chroot(OpCode::CHECK, check.path);
        Self(path.map(|path| MultiOp::Check {
            path,
            version: check.version.unwrap_or(ANY_VERSION),
        }))
    }
}

impl From<Delete> for TxnOp {
    fn from(delete: Delete) -> Self {
        Self(
            delete
                .handle
                .prepend_chroot(OpCode::DELETE, delete.path)
                .map(|path| MultiOp::Delete {
                    path,
                    version: delete.version.unwrap_or(ANY_VERSION),
                }),
        )
    }
}

/// See [`Handle::check_stat`].
pub(crate) fn check_stat(zk: &Handle, path: &str, condition: StatCondition) -> TxnOp {
    let stat = condition.to_stat();
    let version = ANY_VERSION;
    let path = zk.prepend_chroot(OpCode::CHECK_STAT, path.to_owned());
    TxnOp(path.map(|path| {
        ExtendedOp::CheckStat {
            path,
            version,
            stat,
        }
        .into()
    }))
}

/// The result of one operation of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum TxnResult {
    /// The result of a create.
    #[non_exhaustive]
    Created {
        /// The path, including the sequence number.
        path: String,
        /// The sequence number of a sequential znode.
        seq: Option<i32>,
    },
    /// The result of a set. After a lost reply, the Stat can show later changes of the children
    /// and of the ACL.
    Set(Stat),
    /// The result of a delete.
    Deleted,
    /// The result of a check.
    Checked,
    /// A set or a sequential create was applied, but [`Txn::commit_once`] has lost the reply and
    /// cannot read the result from the tree. That has one of these reasons:
    ///
    /// - A later write has set the znode again, or has deleted it. If the transaction has created
    ///   several sequential znodes with one prefix, one missing znode affects all their results.
    /// - The client may not read the znode or its parent, or its session has ended.
    Unavailable,
    /// The reply to an extended operation, if it has one. Only this crate sends them.
    #[doc(hidden)]
    Extended(Bytes),
}

impl TxnResult {
    /// The result of a create, from the absolute paths in its request and in its reply.
    pub(super) fn created(handle: &Handle, requested_path: &str, path: String) -> Self {
        Self::Created {
            seq: parse_sequence_number(requested_path, &path),
            path: handle.strip_chroot(path),
        }
    }
}

/// Several writes. The servers apply all of them in order, or none.
///
/// ```
/// # zk_testkit::run_example(async |zk, _| {
/// let error = zk.txn().create("/done", "").delete("/todo").await.unwrap_err();
/// assert_eq!(error.txn_index(), Some(1));
/// assert_eq!(zk.exists("/done").await?, None);
/// # Ok(()) });
/// ```
///
/// If an operation fails, the error contains its reason, path and [index](Error::txn_index).
#[derive(Debug, Clone)]
#[must_use = "a request is sent by .await or .submit()"]
pub struct Txn {
    handle: Handle,
    ops: Vec<MultiOp>,
    first_error: Option<Error>,
    pub(super) timeout: Option<Duration>,
    /// The owners of znodes that this transaction deletes. They are released when the transaction
    /// is applied.
    pub(super) released: Vec<NodeDeletedFlag>,
}

impl Txn {
    /// Adds any operation, with all its options.
    pub fn op(mut self, op: impl Into<TxnOp>) -> Self {
        match op.into().0 {
            Ok(op) => self.ops.push(op),
            Err(error) => {
                let index = self.ops.len();
                self.first_error.get_or_insert(error.with_txn_index(index));
            }
        }
        self
    }

    /// Adds a condition. The transaction fails if the znode does not exist or has another version
    /// than the given one.
    pub fn check(self, path: impl Into<String>, version: Option<i32>) -> Self {
        let check = Check {
            version,
            ..self.handle.check(path)
        };
        self.op(check)
    }

    /// Creates a persistent znode.
    pub fn create(self, path: impl Into<String>, data: impl IntoData) -> Self {
        let create = self.handle.create(path, data);
        self.op(create)
    }

    /// Replaces the data of a znode with any version.
    pub fn set(self, path: impl Into<String>, data: impl IntoData) -> Self {
        let set = self.handle.set(path, data);
        self.op(set)
    }

    /// Deletes a znode with any version.
    pub fn delete(self, path: impl Into<String>) -> Self {
        let delete = self.handle.delete(path);
        self.op(delete)
    }

    /// The number of operations.
    #[must_use]
    pub fn len(&self) -> usize {
        self.ops.len()
    }

    /// Whether the transaction has no operations.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.ops.is_empty()
    }

    /// The operations, with absolute paths.
    pub(super) fn ops(&self) -> &[MultiOp] {
        &self.ops
    }

    /// Returns the error of the first invalid operation.
    pub(super) fn check_ops(&self) -> Result<()> {
        self.first_error.clone().map_or(Ok(()), Err)
    }

    /// Whether the transaction deletes a znode and creates none.
    pub(super) fn frees_space(&self) -> bool {
        let is_delete = |op| matches!(op, &MultiOp::Delete { .. });
        let is_create = |op| matches!(op, &MultiOp::Create(_));
        self.ops.iter().any(is_delete) && !self.ops.iter().any(is_create)
    }

    /// Adds an extended operation, whose paths are absolute.
    pub(crate) fn extended(self, op: ExtendedOp) -> Self {
        self.op(TxnOp(Ok(op.into())))
    }

    /// Makes the last operation copy its reply to this absolute path. Returns whether it can.
    pub(crate) fn set_receipt(&mut self, path: &str) -> bool {
        let Some(MultiOp::Extended(op)) = self.ops.last_mut() else {
            return false;
        };
        match &mut **op {
            ExtendedOp::Add(add) => add.receipt = Some(path.to_owned()),
            ExtendedOp::Take(take) => path.clone_into(&mut take.receipt),
            _ => return false,
        }
        true
    }

    pub(crate) fn handle(&self) -> &Handle {
        &self.handle
    }

    /// The same transaction for another handle.
    pub(crate) fn with_handle(mut self, handle: Handle) -> Self {
        self.handle = handle;
        self
    }

    pub(crate) fn start(self, on_overload: OverloadPolicy) -> Pending<Vec<TxnResult>> {
        if let Some(first_error) = self.first_error {
            return Pending::failed(first_error);
        }
        let request = Arc::new(Request::Multi(self.ops));
        let handle = self.handle.clone();
        let reply = OutgoingRequest::new(Arc::clone(&request), self.timeout).send(
            self.handle,
            on_overload,
            |_, response| match response {
                Response::Multi(results) => Some(results),
                _ => None,
            },
        );
        let released = self.released;
        reply.and_then(move |results| {
            let results = to_results(&handle, multi_ops(&request), results)?;
            released.iter().for_each(NodeDeletedFlag::set);
            Ok(results)
        })
    }
}

#[doc(hidden)]
impl Txn {
    /// Undoes [`prepend_ops`](Self::prepend_ops) of valid operations.
    pub fn without_first_ops(mut self, count: usize) -> Self {
        self.ops.drain(..count);
        self
    }

    /// Like [`commit_once`](Self::commit_once), for a caller that may commit the writes again.
    ///
    /// # Errors
    /// As [`commit_once`](Self::commit_once).
    pub async fn commit_once_by_ref(&self) -> Result<Vec<TxnResult>> {
        match self.apply_once().await? {
            AppliedTxn::WithReply { results, .. } => Ok(results),
            AppliedTxn::WithoutReply { key } => {
                let zxid = key.ok().map(|key| key.stat.mzxid);
                Ok(read_lost_results(self, zxid).await)
            }
        }
    }

    /// Deletes an owned znode. If the transaction is applied, dropping or releasing the
    /// [`OwnedNode`] has no further effect. If it fails, the node remains owned.
    pub fn release(mut self, node: &OwnedNode) -> Self {
        self.released.push(node.deleted_flag());
        let path = node
            .session()
            .prepend_chroot_unchecked(node.path().to_owned());
        let version = ANY_VERSION;
        self.op(TxnOp(Ok(MultiOp::Delete { path, version })))
    }

    /// Also creates a znode that is deleted when its owner is dropped. Its parent must exist if it
    /// is ephemeral with a fixed name. Any other znode must be sequential or
    /// [protected](Create::protected).
    ///
    /// If the reply is lost, the client searches for a protected znode. If it finds the znode, the
    /// transaction was applied. Otherwise the outcome is [unknown](Outcome::Unknown), because
    /// another client may have deleted the znode.
    pub fn own(self, create: CreateOwned) -> TxnOwned {
        TxnOwned {
            timeout: self.timeout,
            txn: self,
            create,
        }
    }

    /// Inserts an operation before all others.
    pub fn prepend_op(self, op: impl Into<TxnOp>) -> Self {
        self.prepend_ops([op.into()])
    }

    /// Inserts operations before all others.
    pub fn prepend_ops(mut self, ops: impl IntoIterator<Item = TxnOp>) -> Self {
        let later_ops = std::mem::take(&mut self.ops);
        let later_error = self.first_error.take();
        let ops = ops.into_iter();
        self.ops.reserve(ops.size_hint().0 + later_ops.len());
        let mut txn = ops.fold(self, Self::op);
        if let Some(error) = later_error {
            let index = txn.ops.len() + error.txn_index().unwrap_or(0);
            txn.first_error.get_or_insert(error.with_txn_index(index));
        }
        txn.ops.extend(later_ops);
        txn
    }

    /// Like [`commit_once`](Self::commit_once), but reads no results after a lost reply.
    pub async fn commit_once_without_results(&self) -> Result<()> {
        self.apply_once().await.map(drop)
    }
}

impl_operation!(Txn => Vec<TxnResult>);

/// A transaction that also creates an owned znode; see [`Txn::own`].
///
/// ```
/// # zk_testkit::run_example(async |zk, _| {
/// let write = zk.create("/write-", "").ephemeral().sequential().owned().await?;
/// // A writer becomes a reader. No other client can write in between.
/// let read = write.session().create("/read-", "").ephemeral().sequential().owned();
/// let read = zk.txn().release(&write).own(read).await?;
/// # Ok(()) });
/// ```
#[derive(Debug, Clone)]
#[must_use = "a request is sent by .await or .submit()"]
pub struct TxnOwned {
    txn: Txn,
    create: CreateOwned,
    timeout: Option<Duration>,
}

impl TxnOwned {
    fn start(self, on_overload: OverloadPolicy) -> Pending<OwnedNode> {
        let mut create = self.create.into_create();
        create.timeout = self.timeout.or(create.timeout);
        create.start_owned(Some(self.txn), on_overload)
    }
}

impl_operation!(TxnOwned => OwnedNode);

/// Whether the server lacks an extended operation, or has refused it or its key. Apache's requests
/// may still succeed, or they show the exact error.
pub(super) fn is_extension_refused(error: &Error) -> bool {
    let is_refused = error.txn_index().is_some()
        || matches!(
            error.kind().code(),
            ErrorCode::UNIMPLEMENTED | ErrorCode::QUOTA_EXCEEDED | ErrorCode::MARSHALLING_ERROR
        );
    is_refused && error.outcome() == Outcome::NotApplied
}

/// The error for a reply whose results do not match the operations.
pub(crate) fn mismatched_results_error() -> Error {
    let kind = ErrorKind::Server(ErrorCode::RUNTIME_INCONSISTENCY);
    Error::new(OpCode::MULTI, None, kind, Outcome::Unknown)
}

fn is_sequential_create(op: &MultiOp) -> bool {
    matches!(op, MultiOp::Create(create) if create.mode().is_some_and(CreateMode::is_sequential))
}

/// After its last number, a directory gives each sequential znode the same name.
const LAST_NUMBER_HINT: &str = "the directory has probably used all its 2^31 sequence numbers, so \
                                empty it, delete it and create it again; the workers of a job \
                                queue do that once it is paused and has few ready jobs";

/// The reply to a failed multi has one error for each operation: success before the failed
/// operation, and "runtime inconsistency" after it.
fn to_results(
    handle: &Handle,
    ops: &[MultiOp],
    results: Vec<MultiResult>,
) -> Result<Vec<TxnResult>> {
    for (index, result) in results.iter().enumerate() {
        if let MultiResult::Error(code) = *result
            && !matches!(code, ErrorCode::OK | ErrorCode::RUNTIME_INCONSISTENCY)
        {
            let op = ops.get(index);
            let path = op.map(|op| op.path().to_owned());
            let mut error = Error::not_applied(OpCode::MULTI, path, ErrorKind::from_code(code));
            if code == ErrorCode::NODE_EXISTS && op.is_some_and(is_sequential_create) {
                error = error.with_hint(LAST_NUMBER_HINT);
            }
            let error = error.map_path(|path| handle.strip_chroot(path));
            return Err(error.with_txn_index(index));
        }
    }
    if results.len() != ops.len() {
        return Err(mismatched_results_error());
    }
    let mut converted = Vec::with_capacity(ops.len());
    for (op, result) in ops.iter().zip(results) {
        converted.push(to_result(handle, op.path(), result)?);
    }
    Ok(converted)
}

fn to_result(handle: &Handle, requested_path: &str, result: MultiResult) -> Result<TxnResult> {
    Ok(match result {
        MultiResult::Create(path) | MultiResult::Create2(path, _) => {
            TxnResult::created(handle, requested_path, path)
        }
        MultiResult::SetData(stat) => TxnResult::Set(stat),
        MultiResult::Delete => TxnResult::Deleted,
        MultiResult::Check => TxnResult::Checked,
        MultiResult::Extended(_, Ok(response)) => match *response {
            Response::Receipt(receipt) => TxnResult::Extended(receipt),
            _ => TxnResult::Extended(Bytes::new()),
        },
        _ => return Err(mismatched_results_error()),
    })
}

/// The result of one read in a [`ReadTxn`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReadResult {
    /// The result of a get.
    Node(Node),
    /// The names of the children.
    Children(Vec<String>),
}

/// Several reads in one request. Each read can fail separately. All of them reflect the same state
/// of the tree.
///
/// ```
/// # use zk_client::{ops::*, *};
/// # zk_testkit::run_example(async |zk, _| {
/// zk.create("/config", "on").await?;
/// let results = zk.read_txn().get("/config").children("/missing").await?;
/// assert!(matches!(results[..], [Ok(ReadResult::Node(_)), Err(_)]));
/// # Ok(()) });
/// ```
#[derive(Debug, Clone)]
#[must_use = "a request is sent by .await or .submit()"]
pub struct ReadTxn {
    handle: Handle,
    ops: Vec<ReadOp>,
    first_error: Option<Error>,
    timeout: Option<Duration>,
}

impl ReadTxn {
    /// Adds a read of a znode's data.
    pub fn get(self, path: impl Into<String>) -> Self {
        self.add_read(OpCode::GET_DATA, path.into(), |path| ReadOp::GetData {
            path,
            watch: false,
        })
    }

    /// Adds a read of the names of a znode's children.
    pub fn children(self, path: impl Into<String>) -> Self {
        self.add_read(OpCode::GET_CHILDREN, path.into(), |path| {
            ReadOp::GetChildren { path, watch: false }
        })
    }

    fn add_read(mut self, op: OpCode, path: String, read: impl FnOnce(String) -> ReadOp) -> Self {
        match self.handle.prepend_chroot(op, path) {
            Ok(path) => self.ops.push(read(path)),
            Err(error) => {
                self.first_error.get_or_insert(error);
            }
        }
        self
    }

    fn start(self, on_overload: OverloadPolicy) -> Pending<Vec<Result<ReadResult>>> {
        if let Some(first_error) = self.first_error {
            return Pending::failed(first_error);
        }
        let request = Arc::new(Request::MultiRead(self.ops));
        let handle = self.handle.clone();
        let reply = OutgoingRequest::new(Arc::clone(&request), self.timeout).send(
            self.handle,
            on_overload,
            |_, response| match response {
                Response::Multi(results) => Some(results),
                _ => None,
            },
        );
        reply.and_then(move |results| {
            let Request::MultiRead(ops) = &*request else {
                unreachable!("the request is built above");
            };
            let convert = |(op, result)| to_read_result(&handle, op, result);
            Ok(ops.iter().zip(results).map(convert).collect())
        })
    }
}

impl_operation!(ReadTxn => Vec<Result<ReadResult>>);

fn to_read_result(handle: &Handle, op: &ReadOp, result: MultiResult) -> Result<ReadResult> {
    let code = match result {
        MultiResult::GetData(data, stat) => {
            let data = copy_if_small(data);
            return Ok(ReadResult::Node(Node { data, stat }));
        }
        MultiResult::GetChildren(names) => {
            let names = names.into_iter().map(String::from).collect();
            return Ok(ReadResult::Children(names));
        }
        MultiResult::Error(code) => code,
        _ => ErrorCode::RUNTIME_INCONSISTENCY,
    };
    let path = Some(handle.strip_chroot(op.path().to_owned()));
    let op = match op {
        ReadOp::GetData { .. } => OpCode::GET_DATA,
        _ => OpCode::GET_CHILDREN,
    };
    Err(Error::not_applied(op, path, ErrorKind::from_code(code)))
}

impl Handle {
    /// Starts a transaction of writes.
    pub fn txn(&self) -> Txn {
        Txn {
            handle: self.clone(),
            ops: Vec::new(),
            first_error: None,
            timeout: None,
            released: Vec::new(),
        }
    }

    /// Starts a request with several reads.
    pub fn read_txn(&self) -> ReadTxn {
        ReadTxn {
            handle: self.clone(),
            ops: Vec::new(),
            first_error: None,
            timeout: None,
        }
    }
}
