//! The facts about a write that the audit log needs. The server that the client is connected to
//! reports them when it knows the result, even if the client has left by then.

use alloc::string::String;
use alloc::vec::Vec;

use zk_proto::{
    Acl, Create, CreateMode, ErrorCode, Id, MultiOp, MultiResult, OpCode, Request, Response,
    SessionId,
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
        let mut creations = (self.changes.iter_mut()).filter(|it| it.op == OpCode::CREATE);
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
        }
    }
}
