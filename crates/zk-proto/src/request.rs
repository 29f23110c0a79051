//! The requests of clients.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use crate::acl::decode_acls;
use crate::inheritance::AclInheritance;
use crate::{
    Acl, DecodeError, ExtendedOp, List, OpCode, PageRequest, Reader, Record, Writer, Xid, Zxid,
};

/// The header of every request except the handshake. Layout: int xid, int type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestHeader {
    /// The number that the client gives to the request.
    pub xid: Xid,
    /// The operation.
    pub op: OpCode,
}

impl Record for RequestHeader {
    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            xid: Xid(reader.i32()?),
            op: OpCode(reader.i32()?),
        })
    }

    fn encode(&self, out: &mut impl Writer) {
        out.put_int(self.xid.0);
        out.put_int(self.op.0);
    }
}

/// The content of a request. Paths are plain text. The server checks them when it processes the
/// request.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(
    missing_docs,
    reason = "the fields are those of zookeeper.jute, named in OpCode"
)]
pub enum Request {
    Create(Create),
    Delete {
        path: String,
        version: i32,
    },
    Exists {
        path: String,
        watch: bool,
    },
    GetData {
        path: String,
        watch: bool,
    },
    SetData {
        path: String,
        data: Option<Bytes>,
        version: i32,
    },
    GetAcl {
        path: String,
    },
    SetAcl {
        path: String,
        acl: Vec<Acl>,
        version: i32,
    },
    GetChildren {
        path: String,
        watch: bool,
    },
    Sync {
        path: String,
    },
    Ping,
    GetChildren2 {
        path: String,
        watch: bool,
    },
    Multi(Vec<MultiOp>),
    Reconfig(Reconfig),
    CheckWatches {
        path: String,
        kind: i32,
    },
    RemoveWatches {
        path: String,
        kind: i32,
    },
    MultiRead(Vec<ReadOp>),
    Auth(Auth),
    /// setWatches (101) if both lists of persistent watches are `None`, otherwise setWatches2
    /// (105).
    SetWatches(SetWatches),
    Sasl {
        token: Option<Bytes>,
    },
    GetEphemerals {
        prefix: String,
    },
    GetAllChildrenNumber {
        path: String,
    },
    AddWatch(AddWatch),
    WhoAmI,
    CloseSession,
    Extended(Box<ExtendedOp>),
    List(List),
    Page(Box<PageRequest>),
    /// A sync that a quorum confirms, so a replaced leader cannot answer it.
    QuorumSync {
        path: String,
    },
    /// The bytes of a snapshot file from `offset` on. Zero begins a snapshot. Every other offset
    /// must continue the last reply on the same connection.
    Snapshot {
        offset: u64,
    },
    /// An operation that does not exist or that clients cannot request. Its content is not decoded.
    Unsupported(OpCode),
}

/// The content of the four operations that create a znode. Layout: string path, buffer data, vector
/// ACL, int flags and, for createTTL, long ttl in ms.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Create {
    /// The operation: create, create2, createContainer or createTTL.
    pub op: OpCode,
    /// The path. For a sequential znode, it is the path without the sequence number.
    pub path: String,
    /// The data. Null and empty data are different.
    pub data: Option<Bytes>,
    /// The ACL.
    pub acl: Vec<Acl>,
    /// The mode as sent by the client. See [`Create::mode`].
    pub flags: i32,
    /// Time to live in ms. It is encoded only for createTTL, and zero for the other operations.
    pub ttl_ms: i64,
}

impl Create {
    /// Decodes the flags. Returns `None` if they are invalid.
    #[must_use]
    pub const fn mode(&self) -> Option<CreateMode> {
        CreateMode::from_flags(self.flags)
    }
}

/// The kind of a created znode (`CreateMode`, 3.9.5). The discriminants are the flags in the
/// protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum CreateMode {
    /// The znode exists until a client deletes it.
    Persistent = 0,
    /// The server deletes the znode when its session ends.
    Ephemeral = 1,
    /// Persistent, and the server appends a sequence number to the name.
    PersistentSequential = 2,
    /// Ephemeral, and the server appends a sequence number to the name.
    EphemeralSequential = 3,
    /// The server deletes the znode some time after its last child was deleted.
    Container = 4,
    /// The server deletes the znode when it has no children and was unchanged for its time to live.
    PersistentWithTtl = 5,
    /// With a time to live, and the server appends a sequence number to the name.
    PersistentSequentialWithTtl = 6,
}

impl CreateMode {
    /// Decodes flags. Returns `None` if they are invalid.
    #[must_use]
    pub const fn from_flags(flags: i32) -> Option<Self> {
        Some(match flags {
            0 => Self::Persistent,
            1 => Self::Ephemeral,
            2 => Self::PersistentSequential,
            3 => Self::EphemeralSequential,
            4 => Self::Container,
            5 => Self::PersistentWithTtl,
            6 => Self::PersistentSequentialWithTtl,
            _ => return None,
        })
    }

    /// The flags in the protocol.
    #[must_use]
    pub const fn to_flags(self) -> i32 {
        self as i32
    }

    /// Whether the server deletes the znode when its session ends.
    #[must_use]
    pub const fn is_ephemeral(self) -> bool {
        matches!(self, Self::Ephemeral | Self::EphemeralSequential)
    }

    /// Whether the server appends a sequence number to the name.
    #[must_use]
    pub const fn is_sequential(self) -> bool {
        matches!(
            self,
            Self::PersistentSequential
                | Self::EphemeralSequential
                | Self::PersistentSequentialWithTtl
        )
    }

    /// Whether the znode is a container.
    #[must_use]
    pub const fn is_container(self) -> bool {
        matches!(self, Self::Container)
    }

    /// Whether the znode has a time to live.
    #[must_use]
    pub const fn is_ttl(self) -> bool {
        matches!(
            self,
            Self::PersistentWithTtl | Self::PersistentSequentialWithTtl
        )
    }
}

/// An operation of a multi.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(
    missing_docs,
    reason = "the fields are those of the operations outside multi"
)]
pub enum MultiOp {
    Create(Create),
    Delete {
        path: String,
        version: i32,
    },
    SetData {
        path: String,
        data: Option<Bytes>,
        version: i32,
    },
    Check {
        path: String,
        version: i32,
    },
    Extended(Box<ExtendedOp>),
}

impl From<ExtendedOp> for MultiOp {
    fn from(op: ExtendedOp) -> Self {
        Self::Extended(Box::new(op))
    }
}

impl MultiOp {
    /// The ACL of an ordinary create, if it follows another znode.
    #[must_use]
    pub fn inheritance(&self) -> Option<AclInheritance<'_>> {
        match self {
            Self::Create(create) => AclInheritance::parse(&create.acl),
            _ => None,
        }
    }

    /// The operation.
    #[must_use]
    pub const fn op_code(&self) -> OpCode {
        match self {
            Self::Create(create) => create.op,
            Self::Delete { .. } => OpCode::DELETE,
            Self::SetData { .. } => OpCode::SET_DATA,
            Self::Check { .. } => OpCode::CHECK,
            Self::Extended(op) => op.op_code(),
        }
    }

    /// The path of the znode to change or to check.
    #[must_use]
    pub fn path(&self) -> &str {
        match self {
            Self::Create(Create { path, .. })
            | Self::Delete { path, .. }
            | Self::SetData { path, .. }
            | Self::Check { path, .. } => path,
            Self::Extended(op) => op.path(),
        }
    }
}

/// An operation of a multiRead. Only ClickHouse Keeper's form of multiRead sets watches.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(
    missing_docs,
    reason = "the fields are those of the operations outside multiRead"
)]
pub enum ReadOp {
    GetData {
        path: String,
        watch: bool,
    },
    GetChildren {
        path: String,
        watch: bool,
    },
    /// An exists, a getChildren2 or a [`List`]. Only ClickHouse Keeper's form allows them.
    Keeper(Box<Request>),
}

impl ReadOp {
    /// The path of the znode to read.
    #[must_use]
    pub fn path(&self) -> &str {
        match self {
            Self::GetData { path, .. } | Self::GetChildren { path, .. } => path,
            Self::Keeper(request) => request.path().unwrap_or_default(),
        }
    }

    /// The same read outside a multiRead.
    #[must_use]
    pub fn into_request(self) -> Request {
        match self {
            Self::GetData { path, watch } => Request::GetData { path, watch },
            Self::GetChildren { path, watch } => Request::GetChildren { path, watch },
            Self::Keeper(request) => *request,
        }
    }
}

/// A change of the membership. It contains either the differences (joining and leaving) or the
/// whole list (newMembers), and the other strings are null. Layout: string joining, leaving,
/// newMembers, long curConfigId.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are those of ReconfigRequest")]
pub struct Reconfig {
    pub joining: Option<String>,
    pub leaving: Option<String>,
    pub new_members: Option<String>,
    pub current_config: Zxid,
}

/// An identity that the client wants to prove. Layout: int type, string scheme, buffer auth.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Auth {
    /// Always zero.
    pub kind: i32,
    /// The scheme, for example `digest`.
    pub scheme: String,
    /// The proof, in the form that the scheme defines.
    pub auth: Bytes,
}

/// Watches to resend after a reconnect. Layout: long relativeZxid, vectors of strings data, exist,
/// child and, for setWatches2, persistent and persistentRecursive.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SetWatches {
    /// The server sends events at once for changes after this transaction.
    pub relative_zxid: Zxid,
    /// Paths with a watch from getData, or from exists if the znode existed.
    pub data: Vec<String>,
    /// Paths with a watch from exists if the znode did not exist.
    pub exist: Vec<String>,
    /// Paths with a watch from getChildren.
    pub child: Vec<String>,
    /// Paths with persistent watches, and paths with persistent recursive watches. `None` for
    /// setWatches.
    pub persistent: Option<(Vec<String>, Vec<String>)>,
}

/// A persistent watch to add. Layout: string path, int mode.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddWatch {
    /// The path of the znode.
    pub path: String,
    /// The mode as sent by the client. See [`AddWatchMode`](crate::AddWatchMode).
    pub mode: i32,
}

impl Request {
    /// Decodes the content of a request for `op`. A multi can have up to `multi_ops_max`
    /// operations.
    ///
    /// # Errors
    /// [`DecodeError`] if the content is invalid. An operation that clients cannot request is not
    /// an error: the result is [`Request::Unsupported`].
    pub fn decode(
        op: OpCode,
        reader: &mut Reader<'_>,
        multi_ops_max: usize,
    ) -> Result<Self, DecodeError> {
        Ok(match op {
            OpCode::CREATE | OpCode::CREATE2 | OpCode::CREATE_CONTAINER | OpCode::CREATE_TTL => {
                Self::Create(decode_create(op, reader)?)
            }
            OpCode::DELETE => Self::Delete {
                path: reader.string()?,
                version: reader.i32()?,
            },
            OpCode::EXISTS => Self::Exists {
                path: reader.string()?,
                watch: reader.bool()?,
            },
            OpCode::GET_DATA => Self::GetData {
                path: reader.string()?,
                watch: reader.bool()?,
            },
            OpCode::SET_DATA => Self::SetData {
                path: reader.string()?,
                data: reader.buffer()?,
                version: reader.i32()?,
            },
            OpCode::GET_ACL => Self::GetAcl {
                path: reader.string()?,
            },
            OpCode::SET_ACL => Self::SetAcl {
                path: reader.string()?,
                acl: decode_acls(reader)?,
                version: reader.i32()?,
            },
            OpCode::GET_CHILDREN => Self::GetChildren {
                path: reader.string()?,
                watch: reader.bool()?,
            },
            OpCode::SYNC => Self::Sync {
                path: reader.string()?,
            },
            OpCode::PING => Self::Ping,
            OpCode::GET_CHILDREN2 => Self::GetChildren2 {
                path: reader.string()?,
                watch: reader.bool()?,
            },
            OpCode::MULTI => Self::Multi(decode_multi(reader, multi_ops_max, decode_multi_op)?),
            OpCode::RECONFIG => Self::Reconfig(Reconfig {
                joining: reader.nullable_string()?,
                leaving: reader.nullable_string()?,
                new_members: reader.nullable_string()?,
                current_config: Zxid(reader.i64()?),
            }),
            OpCode::CHECK_WATCHES => Self::CheckWatches {
                path: reader.string()?,
                kind: reader.i32()?,
            },
            OpCode::REMOVE_WATCHES => Self::RemoveWatches {
                path: reader.string()?,
                kind: reader.i32()?,
            },
            OpCode::MULTI_READ => {
                Self::MultiRead(decode_multi(reader, usize::MAX, decode_read_op)?)
            }
            OpCode::AUTH => Self::Auth(Auth {
                kind: reader.i32()?,
                scheme: reader.string()?,
                auth: reader.buffer()?.unwrap_or_default(),
            }),
            OpCode::SET_WATCHES | OpCode::SET_WATCHES2 => {
                Self::SetWatches(decode_set_watches(op, reader)?)
            }
            OpCode::SASL => Self::Sasl {
                token: reader.buffer()?,
            },
            OpCode::GET_EPHEMERALS => Self::GetEphemerals {
                prefix: reader.string()?,
            },
            OpCode::GET_ALL_CHILDREN_NUMBER => Self::GetAllChildrenNumber {
                path: reader.string()?,
            },
            OpCode::ADD_WATCH => Self::AddWatch(AddWatch {
                path: reader.string()?,
                mode: reader.i32()?,
            }),
            OpCode::WHO_AM_I => Self::WhoAmI,
            OpCode::CLOSE_SESSION => Self::CloseSession,
            OpCode::FILTERED_LIST | OpCode::LIST_WITH_DATA => Self::List(List::decode(op, reader)?),
            OpCode::PAGE => Self::Page(Box::new(PageRequest::decode(reader)?)),
            OpCode::QUORUM_SYNC => Self::QuorumSync {
                path: reader.string()?,
            },
            OpCode::SNAPSHOT => Self::Snapshot {
                offset: reader.i64()?.cast_unsigned(),
            },
            op if ExtendedOp::has_op_code(op) => {
                Self::Extended(Box::new(ExtendedOp::decode(op, reader)?))
            }
            _ => Self::Unsupported(op),
        })
    }

    /// The path of the znode that this request reads or changes. `None` if it has several or none.
    #[must_use]
    pub fn path(&self) -> Option<&str> {
        match self {
            Self::Create(create) => Some(&create.path),
            Self::Delete { path, .. }
            | Self::Exists { path, .. }
            | Self::GetData { path, .. }
            | Self::SetData { path, .. }
            | Self::GetAcl { path }
            | Self::SetAcl { path, .. }
            | Self::GetChildren { path, .. }
            | Self::Sync { path }
            | Self::QuorumSync { path }
            | Self::List(List { path, .. })
            | Self::GetChildren2 { path, .. }
            | Self::CheckWatches { path, .. }
            | Self::RemoveWatches { path, .. }
            | Self::GetEphemerals { prefix: path }
            | Self::GetAllChildrenNumber { path } => Some(path),
            Self::AddWatch(watch) => Some(&watch.path),
            Self::Extended(op) => Some(op.path()),
            Self::Page(page) => Some(&page.path),
            Self::Ping
            | Self::Multi(_)
            | Self::Reconfig(_)
            | Self::MultiRead(_)
            | Self::Auth(_)
            | Self::SetWatches(_)
            | Self::Sasl { .. }
            | Self::WhoAmI
            | Self::Snapshot { .. }
            | Self::CloseSession
            | Self::Unsupported(_) => None,
        }
    }

    /// Whether the request becomes a transaction.
    #[must_use]
    pub const fn is_write(&self) -> bool {
        matches!(
            self,
            Self::Create(_)
                | Self::Delete { .. }
                | Self::SetData { .. }
                | Self::SetAcl { .. }
                | Self::Multi(_)
                | Self::Reconfig(_)
                | Self::CloseSession
                | Self::Extended(_)
        )
    }

    /// Whether the leader answers the request without a transaction.
    #[must_use]
    pub const fn is_sync(&self) -> bool {
        matches!(self, Self::Sync { .. } | Self::QuorumSync { .. })
    }

    /// The extended operation, or those of the multi.
    pub fn extended_ops(&self) -> impl Iterator<Item = &ExtendedOp> {
        let (single, ops) = match self {
            Self::Extended(op) => (Some(&**op), &[][..]),
            Self::Multi(ops) => (None, &ops[..]),
            _ => (None, &[][..]),
        };
        single
            .into_iter()
            .chain(ops.iter().filter_map(|op| match op {
                MultiOp::Extended(op) => Some(&**op),
                _ => None,
            }))
    }

    /// Whether the request, or an operation of the multi, needs the extensions in the handshake.
    /// A snapshot does not, because our follower also sends one while Apache's server leads.
    #[must_use]
    pub fn is_extension(&self) -> bool {
        match self {
            Self::Multi(ops) if ops.iter().any(|op| matches!(op, MultiOp::Extended(_))) => true,
            Self::Extended(_) | Self::List(_) | Self::Page(_) | Self::QuorumSync { .. } => true,
            _ => self.inherits_acl(),
        }
    }

    /// Whether a create or a setACL of this request has an [`AclInheritance`].
    #[must_use]
    pub fn inherits_acl(&self) -> bool {
        match self {
            Self::Create(Create { acl, .. }) | Self::SetAcl { acl, .. } => {
                AclInheritance::parse(acl).is_some()
            }
            Self::Multi(ops) => ops.iter().any(|op| op.inheritance().is_some()),
            _ => false,
        }
    }

    /// The operation of this request.
    #[must_use]
    pub const fn op(&self) -> OpCode {
        match self {
            Self::Create(create) => create.op,
            Self::Delete { .. } => OpCode::DELETE,
            Self::Exists { .. } => OpCode::EXISTS,
            Self::GetData { .. } => OpCode::GET_DATA,
            Self::SetData { .. } => OpCode::SET_DATA,
            Self::GetAcl { .. } => OpCode::GET_ACL,
            Self::SetAcl { .. } => OpCode::SET_ACL,
            Self::GetChildren { .. } => OpCode::GET_CHILDREN,
            Self::Sync { .. } => OpCode::SYNC,
            Self::Ping => OpCode::PING,
            Self::GetChildren2 { .. } => OpCode::GET_CHILDREN2,
            Self::Multi(_) => OpCode::MULTI,
            Self::Reconfig(_) => OpCode::RECONFIG,
            Self::CheckWatches { .. } => OpCode::CHECK_WATCHES,
            Self::RemoveWatches { .. } => OpCode::REMOVE_WATCHES,
            Self::MultiRead(_) => OpCode::MULTI_READ,
            Self::Auth(_) => OpCode::AUTH,
            Self::SetWatches(watches) if watches.persistent.is_some() => OpCode::SET_WATCHES2,
            Self::SetWatches(_) => OpCode::SET_WATCHES,
            Self::Sasl { .. } => OpCode::SASL,
            Self::GetEphemerals { .. } => OpCode::GET_EPHEMERALS,
            Self::GetAllChildrenNumber { .. } => OpCode::GET_ALL_CHILDREN_NUMBER,
            Self::AddWatch(_) => OpCode::ADD_WATCH,
            Self::WhoAmI => OpCode::WHO_AM_I,
            Self::CloseSession => OpCode::CLOSE_SESSION,
            Self::Extended(op) => op.op_code(),
            Self::List(list) => list.op(),
            Self::Page(_) => OpCode::PAGE,
            Self::QuorumSync { .. } => OpCode::QUORUM_SYNC,
            Self::Snapshot { .. } => OpCode::SNAPSHOT,
            Self::Unsupported(op) => *op,
        }
    }

    /// Appends the content without the header.
    pub fn encode(&self, out: &mut impl Writer) {
        match self {
            Self::Create(create) => encode_create(create, out),
            Self::Delete { path, version } => encode_path_and_version(path, *version, out),
            Self::Exists { path, watch }
            | Self::GetData { path, watch }
            | Self::GetChildren { path, watch }
            | Self::GetChildren2 { path, watch } => encode_path_and_watch(path, *watch, out),
            Self::SetData {
                path,
                data,
                version,
            } => {
                encode_set_data(path, data.as_ref(), *version, out);
            }
            Self::GetAcl { path }
            | Self::Sync { path }
            | Self::QuorumSync { path }
            | Self::GetEphemerals { prefix: path }
            | Self::GetAllChildrenNumber { path } => out.put_string(path),
            Self::SetAcl { path, acl, version } => {
                out.put_string(path);
                out.put_records(acl);
                out.put_int(*version);
            }
            Self::Ping | Self::WhoAmI | Self::CloseSession | Self::Unsupported(_) => {}
            Self::Multi(ops) => encode_multi(ops, encode_multi_op, out),
            Self::Reconfig(reconfig) => {
                for servers in [&reconfig.joining, &reconfig.leaving, &reconfig.new_members] {
                    out.put_buffer(servers.as_ref().map(String::as_bytes));
                }
                out.put_long(reconfig.current_config.0);
            }
            Self::CheckWatches { path, kind } | Self::RemoveWatches { path, kind } => {
                encode_path_and_version(path, *kind, out);
            }
            Self::MultiRead(ops) => encode_multi(ops, encode_read_op, out),
            Self::Auth(auth) => {
                out.put_int(auth.kind);
                out.put_string(&auth.scheme);
                out.put_buffer(Some(&auth.auth));
            }
            Self::SetWatches(watches) => encode_set_watches(watches, out),
            Self::Sasl { token } => out.put_buffer(token.as_deref()),
            Self::AddWatch(add) => encode_path_and_version(&add.path, add.mode, out),
            Self::Extended(op) => op.encode(out),
            Self::List(list) => list.encode(out),
            Self::Page(page) => page.encode(out),
            Self::Snapshot { offset } => out.put_long(offset.cast_signed()),
        }
    }
}

pub(crate) fn decode_create(op: OpCode, reader: &mut Reader<'_>) -> Result<Create, DecodeError> {
    Ok(Create {
        op,
        path: reader.string()?,
        data: reader.buffer()?,
        acl: decode_acls(reader)?,
        flags: reader.i32()?,
        ttl_ms: if op == OpCode::CREATE_TTL {
            reader.i64()?
        } else {
            0
        },
    })
}

pub(crate) fn encode_create(create: &Create, out: &mut impl Writer) {
    out.put_string(&create.path);
    out.put_buffer(create.data.as_deref());
    out.put_records(&create.acl);
    out.put_int(create.flags);
    if create.op == OpCode::CREATE_TTL {
        out.put_long(create.ttl_ms);
    }
}

fn encode_path_and_version(path: &str, version: i32, out: &mut impl Writer) {
    out.put_string(path);
    out.put_int(version);
}

fn encode_path_and_watch(path: &str, watch: bool, out: &mut impl Writer) {
    out.put_string(path);
    out.put_bool(watch);
}

fn encode_set_data(path: &str, data: Option<&Bytes>, version: i32, out: &mut impl Writer) {
    out.put_string(path);
    out.put_buffer(data.map(AsRef::as_ref));
    out.put_int(version);
}

fn decode_set_watches(op: OpCode, reader: &mut Reader<'_>) -> Result<SetWatches, DecodeError> {
    Ok(SetWatches {
        relative_zxid: Zxid(reader.i64()?),
        data: reader.strings()?,
        exist: reader.strings()?,
        child: reader.strings()?,
        persistent: if op == OpCode::SET_WATCHES2 {
            Some((reader.strings()?, reader.strings()?))
        } else {
            None
        },
    })
}

fn encode_set_watches(watches: &SetWatches, out: &mut impl Writer) {
    out.put_long(watches.relative_zxid.0);
    out.put_strings(&watches.data);
    out.put_strings(&watches.exist);
    out.put_strings(&watches.child);
    if let Some((persistent, recursive)) = &watches.persistent {
        out.put_strings(persistent);
        out.put_strings(recursive);
    }
}

/// The header of every operation and result of a multi. Layout: int type, bool done, int err.
pub(crate) struct MultiHeader {
    pub(crate) op: OpCode,
    pub(crate) done: bool,
    pub(crate) err: i32,
}

impl MultiHeader {
    pub(crate) const END: Self = Self {
        op: OpCode(-1),
        done: true,
        err: -1,
    };
}

impl Record for MultiHeader {
    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            op: OpCode(reader.i32()?),
            done: reader.bool()?,
            err: reader.i32()?,
        })
    }

    fn encode(&self, out: &mut impl Writer) {
        out.put_int(self.op.0);
        out.put_bool(self.done);
        out.put_int(self.err);
    }
}

/// Reads headers with their content, up to the header that marks the end.
fn decode_multi<T>(
    reader: &mut Reader<'_>,
    ops_max: usize,
    decode_op: impl Fn(OpCode, &mut Reader<'_>) -> Result<T, DecodeError>,
) -> Result<Vec<T>, DecodeError> {
    let mut ops = Vec::new();
    loop {
        let header = MultiHeader::decode(reader)?;
        if header.done {
            return Ok(ops);
        }
        if ops.len() == ops_max {
            return Err(DecodeError::TooMany {
                what: "multi",
                limit: ops_max,
            });
        }
        ops.push(decode_op(header.op, reader)?);
    }
}

fn encode_multi<T, W: Writer>(ops: &[T], encode_op: impl Fn(&T, &mut W), out: &mut W) {
    for op in ops {
        encode_op(op, out);
    }
    MultiHeader::END.encode(out);
}

fn decode_multi_op(op: OpCode, reader: &mut Reader<'_>) -> Result<MultiOp, DecodeError> {
    Ok(match op {
        OpCode::CREATE | OpCode::CREATE2 | OpCode::CREATE_CONTAINER | OpCode::CREATE_TTL => {
            MultiOp::Create(decode_create(op, reader)?)
        }
        OpCode::DELETE => MultiOp::Delete {
            path: reader.string()?,
            version: reader.i32()?,
        },
        OpCode::SET_DATA => MultiOp::SetData {
            path: reader.string()?,
            data: reader.buffer()?,
            version: reader.i32()?,
        },
        OpCode::CHECK => MultiOp::Check {
            path: reader.string()?,
            version: reader.i32()?,
        },
        op if ExtendedOp::has_op_code(op) => ExtendedOp::decode(op, reader)?.into(),
        OpCode(seen) => return Err(invalid_multi_op_error(seen)),
    })
}

fn encode_multi_op<W: Writer>(op: &MultiOp, out: &mut W) {
    encode_op_header(op.op_code(), out);
    match op {
        MultiOp::Create(create) => encode_create(create, out),
        MultiOp::Delete { path, version } | MultiOp::Check { path, version } => {
            encode_path_and_version(path, *version, out);
        }
        MultiOp::SetData {
            path,
            data,
            version,
        } => encode_set_data(path, data.as_ref(), *version, out),
        MultiOp::Extended(op) => op.encode(out),
    }
}

fn encode_op_header(op: OpCode, out: &mut impl Writer) {
    let (done, err) = (false, -1);
    MultiHeader { op, done, err }.encode(out);
}

fn decode_read_op(op: OpCode, reader: &mut Reader<'_>) -> Result<ReadOp, DecodeError> {
    Ok(match op {
        OpCode::GET_DATA => ReadOp::GetData {
            path: reader.string()?,
            watch: reader.bool()?,
        },
        OpCode::GET_CHILDREN => ReadOp::GetChildren {
            path: reader.string()?,
            watch: reader.bool()?,
        },
        OpCode::EXISTS | OpCode::GET_CHILDREN2 | OpCode::FILTERED_LIST | OpCode::LIST_WITH_DATA => {
            ReadOp::Keeper(Box::new(Request::decode(op, reader, 0)?))
        }
        OpCode(seen) => return Err(invalid_multi_op_error(seen)),
    })
}

fn encode_read_op<W: Writer>(op: &ReadOp, out: &mut W) {
    let (code, path, watch) = match op {
        ReadOp::GetData { path, watch } => (OpCode::GET_DATA, path, *watch),
        ReadOp::GetChildren { path, watch } => (OpCode::GET_CHILDREN, path, *watch),
        ReadOp::Keeper(request) => {
            encode_op_header(request.op(), out);
            return request.encode(out);
        }
    };
    encode_op_header(code, out);
    encode_path_and_watch(path, watch, out);
}

fn invalid_multi_op_error(seen: i32) -> DecodeError {
    DecodeError::BadValue {
        what: "operation in multi",
        seen: i64::from(seen),
    }
}
