//! Creating znodes.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use zk_proto::inheritance::AclRole;
use zk_proto::path::join;
use zk_proto::{Acl, CreateMode, MultiOp, OpCode, Path, Request, Response, Stat};

use super::{create_loop, fixed_name, impl_operation};
use crate::codec::IntoData;
use crate::error::{Error, ErrorKind, Result};
use crate::handle::Handle;
use crate::ops::owned::OwnedNode;
use crate::ops::parents::resolve_with_parent;
use crate::ops::pending::{OutgoingRequest, OverloadPolicy, Pending};
use crate::ops::txn::Txn;

/// The bytes that a create can add to its path: 40 for the prefix of a protected name (`_c_`, a
/// UUID and `-`), and one for the digit with which the client validates a sequential path.
const PATH_ADDITIONS_BYTES: usize = 41;

/// The behavior of a create if parents of the znode are missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Parents {
    /// The create fails with [`ErrorKind::NoNode`].
    #[default]
    Require,
    /// The client creates the parents as persistent znodes.
    Persistent,
    /// The client creates the parents as containers, which the server deletes some time after their
    /// last child.
    Container,
}

/// A created znode.
///
/// ```
/// # zk_testkit::run_example(async |zk, _| {
/// zk.ensure("/jobs").await?;
/// let job = zk.create("/jobs/job-", "resize").sequential().await?;
/// assert_eq!((job.name(), job.seq()), ("job-0000000000", Some(0)));
/// # Ok(()) });
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Created {
    path: String,
    stat: Stat,
    seq: Option<i32>,
}

impl Created {
    /// Creates the result from the length of the requested path, and the path in the reply.
    pub(crate) fn new(handle: &Handle, requested_length: usize, path: String, stat: Stat) -> Self {
        Self {
            seq: path.get(requested_length..).and_then(parse_sequence_suffix),
            path: handle.strip_chroot(path),
            stat,
        }
    }

    /// The path, including the sequence number.
    #[must_use]
    pub fn path(&self) -> &str {
        &self.path
    }

    /// The last part of the path.
    #[must_use]
    pub fn name(&self) -> &str {
        self.path.rsplit('/').next().unwrap_or("")
    }

    /// The znode's Stat. Its `czxid` is unique and grows with every transaction, so you can use it
    /// as a fencing token.
    #[must_use]
    pub const fn stat(&self) -> &Stat {
        &self.stat
    }

    /// The sequence number of a sequential znode. After `i32::MAX` znodes, it can overflow, and
    /// then remain the same or become negative. It starts again at zero if the parent was deleted
    /// and created again.
    #[must_use]
    pub const fn seq(&self) -> Option<i32> {
        self.seq
    }
}

/// The number that the server has appended to a name.
pub(crate) fn parse_sequence_number(requested_path: &str, created: &str) -> Option<i32> {
    parse_sequence_suffix(created.strip_prefix(requested_path)?)
}

/// Servers pad the number with zeros to ten characters. Only a negative number can be longer.
fn parse_sequence_suffix(suffix: &str) -> Option<i32> {
    let number: i32 = suffix.parse().ok()?;
    let length = if number <= -1_000_000_000 { 11 } else { 10 };
    let has_right_sign = suffix.starts_with(['+', '-']) == (number < 0);
    (suffix.len() == length && has_right_sign).then_some(number)
}

/// Creates a znode. By default it is persistent and gets the client's default ACL.
///
/// ```
/// # use zk_client::*;
/// # zk_testkit::run_example(async |zk, _| {
/// zk.create("/version", "7").acl([Acl::new(Perms::READ, Id::anyone())]).await?;
/// zk.create("/workers", "").container().await?;
/// let worker = zk.create("/workers/w-", "").ephemeral().sequential().protected().await?;
/// assert!(worker.name().starts_with("_c_"));
/// # Ok(()) });
/// ```
#[derive(Debug, Clone)]
#[must_use = "a request is sent by .await or .submit()"]
pub struct Create {
    pub(crate) handle: Handle,
    pub(crate) path: String,
    pub(crate) data: Bytes,
    has_null_data: bool,
    mode: CreateMode,
    sequential: bool,
    ttl: Option<Duration>,
    acl: Option<Vec<Acl>>,
    /// See [`Create::role`].
    pub(crate) role: Option<AclRole>,
    /// The ACL for the parent, if the client has found that missing.
    pub(crate) parent_acl: Option<Vec<Acl>>,
    /// Creates the prefix by which the client finds the znode again.
    protection_prefix: Option<fn(&mut String, &Uuid)>,
    pub(crate) parents: Parents,
    /// With [`Parents::Container`], only this many of the innermost parents are containers.
    pub(crate) container_levels: usize,
    pub(crate) timeout: Option<Duration>,
}

impl Create {
    /// The servers delete the znode when the session ends.
    pub fn ephemeral(mut self) -> Self {
        self.mode = CreateMode::Ephemeral;
        self
    }

    /// The server appends a sequence number to the name. The path can then end with a slash.
    pub fn sequential(mut self) -> Self {
        self.sequential = true;
        self
    }

    /// The server deletes the znode some time after its last child was deleted.
    pub fn container(mut self) -> Self {
        self.mode = CreateMode::Container;
        self
    }

    /// The server deletes the znode when it has no children and was unchanged for this time.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.mode = CreateMode::PersistentWithTtl;
        self.ttl = Some(ttl);
        self
    }

    /// Sets the ACL, instead of the client's default.
    pub fn acl(mut self, acl: impl Into<Vec<Acl>>) -> Self {
        self.acl = Some(acl.into());
        self
    }

    /// Sets what the create does if parents of the znode are missing.
    pub fn parents(mut self, parents: Parents) -> Self {
        self.parents = parents;
        self
    }

    /// Makes sure that the client finds its znode after a lost reply, like Curator's protection.
    /// The client adds a prefix to the name, which consists of `_c_`, a UUID and `-`. After it has
    /// reconnected, it searches for this name. If it finds an ephemeral znode of another session,
    /// it deletes that znode and creates a new one. The search for a sequential znode needs the
    /// permission to read its parent.
    ///
    /// If the client does not find a persistent znode, another client may have deleted it already,
    /// as the consumers of a queue do. The create then fails with
    /// [`Outcome::Unknown`](crate::Outcome::Unknown). [`Txn::commit_once`](crate::Txn::commit_once)
    /// avoids this.
    ///
    /// If you drop the future, or the request times out, the client deletes the znode in the
    /// background. If the connection is lost during several attempts, the create fails with
    /// [`ErrorKind::ConnectionLoss`].
    pub fn protected(self) -> Self {
        self.protected_as(|path, uuid| {
            let mut buffer = Uuid::encode_buffer();
            path.extend(["_c_", uuid.hyphenated().encode_lower(&mut buffer), "-"]);
        })
    }

    /// Returns an [`OwnedNode`](crate::OwnedNode), which deletes the znode when it is dropped. If
    /// you drop the future, no znode remains. The client never deletes a znode that another create
    /// has made at the same path.
    ///
    /// The client must learn after a lost reply whether it has made the znode. A sequential znode
    /// is therefore always [`protected`](Self::protected). Any other znode must be protected or
    /// ephemeral. The client creates an ephemeral znode with a fixed name through
    /// [`Txn::commit_once`](crate::Txn::commit_once), so later requests can overtake that create,
    /// and `submit()` waits if there are too many requests.
    pub fn owned(self) -> CreateOwned {
        let create = if self.sequential && !self.is_protected() {
            self.protected()
        } else {
            self
        };
        CreateOwned {
            timeout: create.timeout,
            create,
        }
    }

    fn start(self, on_overload: OverloadPolicy) -> Pending<Created> {
        if self.is_protected() || self.parents != Parents::Require {
            let node = create_loop::start(self, None, on_overload);
            return node.and_then(|node| Ok(node.keep()));
        }
        match self.prepare(None) {
            Ok(prepared) => prepared.send(self.handle, on_overload, self.timeout),
            Err(error) => Pending::failed(error),
        }
    }

    /// With a `txn`, the create is the last operation of that transaction.
    pub(super) fn start_owned(
        self,
        txn: Option<Txn>,
        on_overload: OverloadPolicy,
    ) -> Pending<OwnedNode> {
        if self.is_protected() {
            create_loop::start(self, txn, on_overload)
        } else if self.is_ephemeral() {
            fixed_name::start(self, txn)
        } else {
            let kind = ErrorKind::BadArguments("an owned znode is protected or ephemeral");
            Pending::failed(self.not_applied_error(kind))
        }
    }

    pub(crate) fn is_ephemeral(&self) -> bool {
        self.mode.is_ephemeral()
    }

    pub(crate) fn is_sequential(&self) -> bool {
        self.sequential
    }

    pub(crate) fn is_protected(&self) -> bool {
        self.protection_prefix.is_some()
    }

    /// Returns another UUID for the name, if the name is protected.
    pub(crate) fn draw_uuid(&self) -> Option<Uuid> {
        if !self.is_protected() {
            return None;
        }
        Some(self.handle.shared_state().random.uuid())
    }

    pub(crate) fn not_applied_error(&self, kind: ErrorKind) -> Error {
        Error::not_applied(OpCode::CREATE2, Some(self.path.clone()), kind)
    }

    /// Creates the request. `uuid` makes the name of a protected znode unique.
    pub(crate) fn prepare(&self, uuid: Option<&Uuid>) -> Result<PreparedCreate> {
        let mode = self.create_mode()?;
        let path = self.checked_path(uuid)?;
        let ttl_ms = match self.ttl {
            None => 0,
            Some(ttl) => i64::try_from(ttl.as_millis())
                .ok()
                .filter(|ttl_ms| (1..=zk_proto::TTL_MS_MAX).contains(ttl_ms))
                .ok_or_else(|| {
                    self.not_applied_error(ErrorKind::BadArguments("time to live out of range"))
                })?,
        };
        let op = match mode {
            CreateMode::Container => OpCode::CREATE_CONTAINER,
            CreateMode::PersistentWithTtl | CreateMode::PersistentSequentialWithTtl => {
                OpCode::CREATE_TTL
            }
            CreateMode::Persistent
            | CreateMode::Ephemeral
            | CreateMode::PersistentSequential
            | CreateMode::EphemeralSequential => OpCode::CREATE2,
        };
        let path = self.prepend_chroot(path);
        Ok(PreparedCreate(zk_proto::Create {
            op,
            acl: self.acl_at(&path),
            path,
            data: (!self.has_null_data).then(|| self.data.clone()),
            flags: mode.to_flags(),
            ttl_ms,
        }))
    }

    /// The ACL of the request. `path` is absolute.
    pub(super) fn acl_at(&self, path: &str) -> Vec<Acl> {
        if let Some(acl) = &self.acl {
            return acl.clone();
        }
        match self.role.or_else(|| self.handle.role_at(path)) {
            Some(role) => self.handle.acl_for(role),
            None => self.handle.acl().to_vec(),
        }
    }

    /// Converts the path of this create into an absolute one.
    ///
    /// With a number or a UUID, `/` names a child of the handle's root. The slash must then stay.
    /// Otherwise the server would append the number to the name of the root, outside the chroot.
    pub(crate) fn prepend_chroot(&self, path: String) -> String {
        if path == "/" && (self.sequential || self.is_protected()) {
            join(self.handle.root(), "")
        } else {
            self.handle.prepend_chroot_unchecked(path)
        }
    }

    /// Validates the path and returns it. The name of a protected znode gets its prefix.
    fn checked_path(&self, uuid: Option<&Uuid>) -> Result<String> {
        let name_start = self.path.rfind('/').map_or(0, |slash| slash + 1);
        let (directory, name) = self.path.split_at(name_start);
        let mut path = String::with_capacity(self.path.len() + PATH_ADDITIONS_BYTES);
        path.push_str(directory);
        if let Some((push_prefix, uuid)) = self.protection_prefix.zip(uuid) {
            push_prefix(&mut path, uuid);
        }
        path.push_str(name);

        // The server checks the path of a sequential znode together with a number, so do the same
        // here.
        let length = path.len();
        path.extend(self.sequential.then_some('1'));
        Path::parse(&path)
            .map_err(|error| self.not_applied_error(ErrorKind::InvalidPath(error)))?;
        path.truncate(length);
        Ok(path)
    }

    fn create_mode(&self) -> Result<CreateMode> {
        if self.ttl.is_some() && self.mode != CreateMode::PersistentWithTtl {
            return Err(
                self.not_applied_error(ErrorKind::BadArguments("a time to live with another mode"))
            );
        }
        Ok(match (self.mode, self.sequential) {
            (mode, false) => mode,
            (CreateMode::Ephemeral, true) => CreateMode::EphemeralSequential,
            (CreateMode::PersistentWithTtl, true) => CreateMode::PersistentSequentialWithTtl,
            (CreateMode::Container, true) => {
                return Err(self.not_applied_error(ErrorKind::BadArguments(
                    "a container cannot be sequential",
                )));
            }
            (_, true) => CreateMode::PersistentSequential,
        })
    }

    pub(crate) fn into_multi_op(self) -> Result<MultiOp> {
        if self.is_protected() || self.parents != Parents::Require {
            let kind = "a transaction has no protected creates and makes no parents";
            return Err(self.not_applied_error(ErrorKind::BadArguments(kind)));
        }
        self.prepare(None).map(PreparedCreate::into_op)
    }
}

#[doc(hidden)]
impl Create {
    /// Stores Java's `null` in place of the data.
    pub fn with_null_data(mut self) -> Self {
        self.has_null_data = true;
        self
    }

    /// Like [`protected`](Self::protected), but with another prefix, for znodes that other
    /// libraries must recognize. The function appends the prefix, with the whole UUID, to a path.
    pub fn protected_as(mut self, prefix: fn(&mut String, &Uuid)) -> Self {
        self.protection_prefix = Some(prefix);
        self
    }

    /// Lets the znode and its missing parents inherit their ACLs. If the handle has no
    /// [recipe](Handle::with_acl_source), the recipe's path is the znode itself or its directory.
    pub fn role(mut self, role: AclRole) -> Self {
        self.role = Some(role);
        self
    }

    /// Gives the znode the ACL of `original`, which the same transaction may delete first.
    pub fn acl_like(self, original: &str, role: AclRole) -> Self {
        let acl = self.handle.acl_like(original, role);
        self.acl(acl)
    }

    /// Reads an inherited ACL now if the server cannot copy it. The create then takes its position
    /// in the session's order at once, so that a read behind it shares its round trip.
    ///
    /// # Errors
    /// As the create.
    pub async fn read_acl_first(self) -> Result<Self> {
        if !self.handle.session().info().lacks_extensions() {
            return Ok(self);
        }
        // The reads are a large future, which most calls do not need.
        Box::pin(resolve_with_parent(self)).await
    }

    /// Creates the innermost `levels` of missing parents as containers, and those above them as
    /// persistent znodes. The containers refuse data, because their ACL lacks WRITE.
    pub fn innermost_containers(mut self, levels: usize) -> Self {
        self.parents = match levels {
            0 => Parents::Persistent,
            _ => Parents::Container,
        };
        self.container_levels = levels;
        self
    }
}

impl_operation!(Create => Created);

/// A create with its request.
#[derive(Clone)]
pub(crate) struct PreparedCreate(zk_proto::Create);

impl PreparedCreate {
    pub(crate) fn send(
        self,
        handle: Handle,
        on_overload: OverloadPolicy,
        timeout: Option<Duration>,
    ) -> Pending<Created> {
        let requested_length = self.0.path.len();
        let outgoing = self.into_request(timeout);
        let reply = outgoing.send(handle.clone(), on_overload, convert_create_reply);
        reply.and_then(move |(path, stat)| Ok(Created::new(&handle, requested_length, path, stat)))
    }

    pub(crate) fn into_request(self, timeout: Option<Duration>) -> OutgoingRequest {
        OutgoingRequest::new(Request::Create(self.0), timeout)
    }

    pub(crate) fn path(&self) -> &str {
        &self.0.path
    }

    /// A multi gets a create instead of a create2, as in Apache's client. Apache's followers omit
    /// the Stat of a create2 there.
    pub(crate) fn into_op(mut self) -> MultiOp {
        if self.0.op == OpCode::CREATE2 {
            self.0.op = OpCode::CREATE;
        }
        MultiOp::Create(self.0)
    }
}

/// Returns the absolute path and the Stat of the new znode.
pub(super) fn convert_create_reply(_: &Handle, response: Response) -> Option<(String, Stat)> {
    match response {
        Response::PathAndStat(path, stat) => Some((path, stat)),
        _ => None,
    }
}

/// Creates a znode that is deleted when its [`OwnedNode`] is dropped; see
/// [`Create::owned`].
///
/// ```
/// # zk_testkit::run_example(async |zk, _| {
/// let worker = zk.create("/worker", "").ephemeral().owned().await?;
/// drop(worker);
/// zk.wait_until_deleted("/worker").await?;
/// # Ok(()) });
/// ```
#[derive(Debug, Clone)]
#[must_use = "a request is sent by .await or .submit()"]
pub struct CreateOwned {
    create: Create,
    timeout: Option<Duration>,
}

impl CreateOwned {
    fn start(self, on_overload: OverloadPolicy) -> Pending<OwnedNode> {
        self.into_create().start_owned(None, on_overload)
    }

    pub(crate) fn into_create(mut self) -> Create {
        self.create.timeout = self.timeout;
        self.create
    }
}

impl_operation!(CreateOwned => OwnedNode);

impl Handle {
    /// Creates a znode with this data. `""` means no data.
    pub fn create(&self, path: impl Into<String>, data: impl IntoData) -> Create {
        Create {
            handle: self.clone(),
            path: path.into(),
            data: data.into_data(),
            has_null_data: false,
            mode: CreateMode::Persistent,
            sequential: false,
            ttl: None,
            acl: None,
            role: None,
            parent_acl: None,
            protection_prefix: None,
            parents: Parents::default(),
            container_levels: usize::MAX,
            timeout: None,
        }
    }
}
