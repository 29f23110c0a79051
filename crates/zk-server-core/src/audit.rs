//! The facts about a write that the audit log needs. The server that the client is connected to
//! reports them when it knows the result, even if the client has left by then.

use alloc::string::String;
use alloc::vec::Vec;

use zk_proto::{
    Acl, Create, CreateMode, ErrorCode, ExtendedOp, Id, MultiOp, MultiResult, OpCode, Request,
    Response, SessionId, Txn,
};

use crate::auth::Identities;
use crate::tree::CONFIG_PATH;

/// A write that a client of this server has requested.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditedWrite {
    /// The client's session.
    pub session: SessionId,
    /// The client's address, and then its other identities without their secrets.
    pub users: Vec<Id>,
    /// Whether the write is a multi.
    pub is_multi: bool,
    /// The changes. The checks of a multi are left out.
    pub changes: Vec<AuditedChange>,
    /// Whether the changes are applied. `None` if this server has lost its leader or the session
    /// before it knew that.
    pub is_applied: Option<bool>,
}

/// One change of an [`AuditedWrite`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditedChange {
    /// The operation. All kinds of creation are [`OpCode::CREATE`].
    pub op: OpCode,
    /// The znode. After a creation, the path includes the sequence number.
    pub path: String,
    /// The kind of a new znode.
    pub mode: Option<CreateMode>,
    /// The ACL of a setACL.
    pub acl: Vec<Acl>,
}

impl AuditedWrite {
    /// Returns `None` if the request changes no znode.
    pub(crate) fn new(session: SessionId, who: &Identities, request: &Request) -> Option<Self> {
        let changes = match request {
            Request::Create(create) => [AuditedChange::of_create(create)].into(),
            Request::Delete { path, .. } | Request::SetData { path, .. } => {
                [AuditedChange::new(request.op(), path)].into()
            }
            Request::SetAcl { path, acl, .. } => [AuditedChange {
                acl: acl.clone(),
                ..AuditedChange::new(OpCode::SET_ACL, path)
            }]
            .into(),
            Request::Reconfig(_) => [AuditedChange::new(OpCode::RECONFIG, CONFIG_PATH)].into(),
            Request::Multi(ops) => ops.iter().filter_map(AuditedChange::of_multi_op).collect(),
            Request::Extended(op) => [AuditedChange::of_extended_op(op)?].into(),
            _ => return None,
        };
        Some(Self {
            session,
            users: who.user_names(),
            is_multi: matches!(request, Request::Multi(_)),
            changes,
            is_applied: None,
        })
    }

    pub(crate) fn set_result(&mut self, result: &Result<Response, ErrorCode>) {
        self.is_applied = Some(result.is_ok());
        let mut creations = self
            .changes
            .iter_mut()
            .filter(|change| change.op == OpCode::CREATE);
        let mut set_path = |path: &String| {
            if let Some(creation) = creations.next() {
                creation.path.clone_from(path);
            }
        };
        match result {
            Ok(Response::Path(path) | Response::PathAndStat(path, _)) => set_path(path),
            Ok(Response::Multi(parts)) => {
                for part in parts {
                    match part {
                        MultiResult::Create(path) | MultiResult::Create2(path, _) => set_path(path),
                        MultiResult::Error(_) => self.is_applied = Some(false),
                        _ => {}
                    }
                }
            }
            _ => {}
        }
    }

    /// Replaces the requested changes by the applied ones, which only the leader could know.
    pub(crate) fn set_expansion(&mut self, txn: &Txn) {
        if let (Some(true), Txn::Multi(parts)) = (self.is_applied, txn) {
            let parts = parts.iter().map(|(_, part)| part);
            self.changes = parts.filter_map(AuditedChange::of_part).collect();
        }
    }
}

impl AuditedChange {
    fn new(op: OpCode, path: &str) -> Self {
        Self {
            op,
            path: path.into(),
            mode: None,
            acl: Vec::new(),
        }
    }

    fn of_create(create: &Create) -> Self {
        Self {
            mode: create.mode(),
            ..Self::new(OpCode::CREATE, &create.path)
        }
    }

    fn of_multi_op(op: &MultiOp) -> Option<Self> {
        match op {
            MultiOp::Create(create) => Some(Self::of_create(create)),
            MultiOp::Delete { path, .. } => Some(Self::new(OpCode::DELETE, path)),
            MultiOp::SetData { path, .. } => Some(Self::new(OpCode::SET_DATA, path)),
            MultiOp::Check { .. } => None,
            MultiOp::Extended(op) => Self::of_extended_op(op),
        }
    }

    fn of_extended_op(op: &ExtendedOp) -> Option<Self> {
        Some(match op {
            ExtendedOp::CheckNotExists { .. } | ExtendedOp::CheckStat { .. } => return None,
            ExtendedOp::CreateIfNotExists(create) => Self::of_create(create),
            ExtendedOp::Add(add) => Self::new(OpCode::SET_DATA, &add.path),
            _ => Self::new(OpCode::DELETE, op.path()),
        })
    }

    fn of_part(part: &Txn) -> Option<Self> {
        let (path, mode) = match part {
            Txn::Create(create) if create.ephemeral => (&create.path, CreateMode::Ephemeral),
            Txn::Create(create) => (&create.path, CreateMode::Persistent),
            Txn::CreateContainer { path, .. } => (path, CreateMode::Container),
            Txn::CreateTtl { path, .. } => (path, CreateMode::PersistentWithTtl),
            Txn::Delete { path } => return Some(Self::new(OpCode::DELETE, path)),
            Txn::SetData { path, .. } => return Some(Self::new(OpCode::SET_DATA, path)),
            _ => return None,
        };
        Some(Self {
            mode: Some(mode),
            ..Self::new(OpCode::CREATE, path)
        })
    }
}
