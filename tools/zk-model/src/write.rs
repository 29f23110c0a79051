//! The results of writes.

use std::collections::BTreeMap;

use zk_proto::{
    Acl, Create, EphemeralOwner, ErrorCode, MultiOp, MultiResult, OpCode, Path, Perms, Request,
    Response, SessionId, TTL_MS_MAX, Zxid,
};

use bytes::Bytes;

use super::{
    CONFIG_NODE, CONTAINER_OWNER, NodeChange, NodeChangeKind, NodeHistory, NodeState, SYSTEM_NODES,
    TreeModel, name_of, parent_of,
};

/// Changes to a model. The model takes over all of them or none.
pub(super) struct TxnDraft<'a> {
    pub(super) model: &'a TreeModel,
    extended_types: bool,
    pub(super) zxid: Zxid,
    time_ms: i64,
    pub(super) session: SessionId,
    is_local: bool,
    pub(super) states: BTreeMap<String, Option<NodeState>>,
    /// Creations (`true`) and deletions of children: path of the parent, and name.
    child_changes: Vec<(bool, String, String)>,
    changes: Vec<NodeChange>,
}

/// The changes of a finished draft.
pub(super) struct DraftChanges {
    states: BTreeMap<String, Option<NodeState>>,
    child_changes: Vec<(bool, String, String)>,
    changes: Vec<NodeChange>,
}

/// The transaction of a write: its zxid, time and session.
#[derive(Debug, Clone, Copy)]
pub struct TxnContext {
    /// The transaction's zxid.
    pub zxid: Zxid,
    /// The transaction's time.
    pub time_ms: i64,
    /// The session of the client that sent the request.
    pub session: SessionId,
    /// Whether znodes with a time to live exist.
    pub extended_types: bool,
    /// Only one server knows the session. Such a session may not own ephemerals.
    pub is_local: bool,
}

impl TreeModel {
    /// Applies a write of an open session as the next transaction, and returns its result.
    ///
    /// # Errors
    /// The error that the client receives. The tree is unchanged.
    ///
    /// # Panics
    /// Panics if the request is not a write, or is a reconfig or the end of a session.
    pub fn write(&mut self, request: &Request, context: TxnContext) -> Result<Response, ErrorCode> {
        let mut draft = TxnDraft::new(self, context);
        let response = draft.execute_request(request);
        let draft_changes = draft.into_changes();
        if response.is_ok() {
            self.commit_draft(context, draft_changes);
        }
        response
    }

    /// Closes a session as the next transaction. Deletes its ephemerals, and returns their paths.
    pub fn close_session(&mut self, context: TxnContext) -> Vec<String> {
        self.sessions.remove(&context.session);
        let owned: Vec<String> = self
            .ephemerals
            .remove(&context.session)
            .unwrap_or_default()
            .into_iter()
            .collect();
        let mut draft = TxnDraft::new(self, context);
        for path in &owned {
            draft.remove_node(path);
        }
        let draft_changes = draft.into_changes();
        self.commit_draft(context, draft_changes);
        owned
    }

    /// Changes the membership that clients read.
    pub fn reconfigure(&mut self, text: &Bytes, context: TxnContext) {
        let mut draft = TxnDraft::new(self, context);
        draft.update_node(CONFIG_NODE, |state| {
            state.data = Some(text.clone());
            state.mzxid = context.zxid;
        });
        draft.record_change(NodeChangeKind::DataChanged, CONFIG_NODE);
        let draft_changes = draft.into_changes();
        self.commit_draft(context, draft_changes);
    }

    /// Deletes a container, or a znode whose time to live has passed, as the server does.
    ///
    /// # Errors
    /// The reason why the server may not delete the znode.
    pub fn delete_expired(&mut self, path: &str, context: TxnContext) -> Result<(), &'static str> {
        let state = self.latest_node(path).ok_or("the znode does not exist")?;
        match EphemeralOwner::from_raw(state.owner, context.extended_types) {
            EphemeralOwner::Container => {}
            EphemeralOwner::Ttl(ttl_ms) if context.time_ms - state.mtime > ttl_ms => {}
            EphemeralOwner::Ttl(_) => return Err("the time to live of the znode has not passed"),
            _ => return Err("the znode is neither a container nor has a time to live"),
        }
        if state.children > 0 {
            return Err("the znode has children");
        }
        let mut draft = TxnDraft::new(self, context);
        draft.remove_node(path);
        let draft_changes = draft.into_changes();
        self.commit_draft(context, draft_changes);
        Ok(())
    }

    pub(super) fn commit_draft(&mut self, context: TxnContext, draft_changes: DraftChanges) {
        let zxid = context.zxid;
        for (path, state) in draft_changes.states {
            let owner_of = |state: &NodeState| {
                let is_ephemeral = state.is_ephemeral(context.extended_types);
                is_ephemeral.then_some(SessionId(state.owner))
            };
            if let Some(owner) = self.latest_node(&path).and_then(owner_of)
                && let Some(owned) = self.ephemerals.get_mut(&owner)
            {
                owned.remove(&path);
            }
            if let Some(owner) = state.as_ref().and_then(owner_of) {
                self.ephemerals
                    .entry(owner)
                    .or_default()
                    .insert(path.clone());
            }
            let history = self.nodes.entry(path).or_default();
            history.states.push((zxid, state));
        }
        for (is_created, parent, name) in draft_changes.child_changes {
            let history: &mut NodeHistory = self.nodes.entry(parent).or_default();
            if is_created {
                history.children.insert(name.clone());
            } else {
                history.children.remove(&name);
            }
            history.child_changes.push((zxid, is_created, name));
        }
        self.changes.extend(draft_changes.changes);
    }
}

/// The results of a multi whose operation with this index has failed.
#[must_use]
pub fn failed_multi_results(op_count: usize, index: usize, code: ErrorCode) -> Vec<MultiResult> {
    let error = MultiResult::Error;
    let mut results = vec![error(ErrorCode::OK); index];
    results.push(error(code));
    results.resize(op_count, error(ErrorCode::RUNTIME_INCONSISTENCY));
    results
}

impl<'a> TxnDraft<'a> {
    pub(super) fn new(model: &'a TreeModel, context: TxnContext) -> Self {
        Self {
            model,
            extended_types: context.extended_types,
            zxid: context.zxid,
            time_ms: context.time_ms,
            session: context.session,
            is_local: context.is_local,
            states: BTreeMap::new(),
            child_changes: Vec::new(),
            changes: Vec::new(),
        }
    }

    pub(super) fn into_changes(self) -> DraftChanges {
        DraftChanges {
            states: self.states,
            child_changes: self.child_changes,
            changes: self.changes,
        }
    }

    pub(super) fn existing_node(&self, path: &str) -> Result<&NodeState, ErrorCode> {
        let state = match self.states.get(path) {
            Some(state) => state.as_ref(),
            None => self.model.latest_node(path),
        };
        state.ok_or(ErrorCode::NO_NODE)
    }

    /// Changes a znode within the draft.
    pub(super) fn update_node(&mut self, path: &str, change: impl FnOnce(&mut NodeState)) {
        let mut state = self.existing_node(path).expect("the znode exists").clone();
        change(&mut state);
        self.states.insert(path.to_owned(), Some(state));
    }

    fn record_change(&mut self, kind: NodeChangeKind, path: &str) {
        let is_readable = |path: &str| {
            self.existing_node(path)
                .is_ok_and(|node| node.permits(Perms::READ))
        };
        let change = NodeChange {
            zxid: self.zxid,
            kind,
            path: path.to_owned(),
            is_readable: is_readable(path),
            is_parent_readable: is_readable(parent_of(path)),
        };
        self.changes.push(change);
    }

    fn execute_request(&mut self, request: &Request) -> Result<Response, ErrorCode> {
        match request {
            Request::Create(create) => {
                let path = self.create(create)?;
                if create.op == OpCode::CREATE {
                    return Ok(Response::Path(path));
                }
                let stat = self.existing_node(&path)?.stat();
                Ok(Response::PathAndStat(path, stat))
            }
            Request::Delete { path, version } => {
                self.delete(path, *version)?;
                Ok(Response::Empty)
            }
            Request::SetData {
                path,
                data,
                version,
            } => {
                self.set_data(path, data.as_ref(), *version)?;
                Ok(Response::Stat(self.existing_node(path)?.stat()))
            }
            Request::SetAcl { path, acl, version } => {
                check_path(path)?;
                let acl = &self.resolve_acl(acl, path)?;
                let state = self.existing_node(path)?;
                check_permission(state, Perms::ADMIN)?;
                check_version(state.aversion, *version)?;
                let next = state.aversion + 1;
                self.set_acl_unchecked(path, acl, next);
                Ok(Response::Stat(self.existing_node(path)?.stat()))
            }
            Request::Multi(ops) => Ok(Response::Multi(self.execute_multi(ops))),
            Request::Extended(op) => self.execute_extended(op),
            other => panic!("the model does not support the write {}", other.op()),
        }
    }

    fn execute_multi(&mut self, ops: &[MultiOp]) -> Vec<MultiResult> {
        let mut results = Vec::new();
        for op in ops {
            match self.execute_op(op) {
                Ok(result) => results.push(result),
                Err(code) => {
                    self.states.clear();
                    self.child_changes.clear();
                    self.changes.clear();
                    return failed_multi_results(ops.len(), results.len(), code);
                }
            }
        }
        results
    }

    fn execute_op(&mut self, op: &MultiOp) -> Result<MultiResult, ErrorCode> {
        Ok(match op {
            MultiOp::Create(create) => {
                // In a multi, the flags choose between a container, a TTL znode and another one.
                let mut create = create.clone();
                match create.mode() {
                    Some(mode) if mode.is_container() => create.op = OpCode::CREATE_CONTAINER,
                    Some(mode) if create.op == OpCode::CREATE_TTL && !mode.is_ttl() => {
                        create.op = OpCode::CREATE;
                    }
                    _ => {}
                }
                let path = self.create(&create)?;
                if create.op == OpCode::CREATE {
                    return Ok(MultiResult::Create(path));
                }
                let stat = self.existing_node(&path)?.stat();
                MultiResult::Create2(path, stat)
            }
            MultiOp::Delete { path, version } => {
                self.delete(path, *version)?;
                MultiResult::Delete
            }
            MultiOp::SetData {
                path,
                data,
                version,
            } => {
                self.set_data(path, data.as_ref(), *version)?;
                MultiResult::SetData(self.existing_node(path)?.stat())
            }
            MultiOp::Check { path, version } => {
                check_path(path)?;
                let state = self.existing_node(path)?;
                check_permission(state, Perms::READ)?;
                check_version(state.version, *version)?;
                MultiResult::Check
            }
            MultiOp::Extended(op) => {
                MultiResult::Extended(op.op_code(), Ok(Box::new(self.execute_extended(op)?)))
            }
        })
    }

    pub(super) fn create(&mut self, create: &Create) -> Result<String, ErrorCode> {
        let mode = create.mode().ok_or(ErrorCode::BAD_ARGUMENTS)?;
        if mode.is_ttl() && !self.extended_types {
            return Err(ErrorCode::UNIMPLEMENTED);
        }
        let has_ttl = create.op == OpCode::CREATE_TTL;
        let is_ttl_valid = !has_ttl || (1..=TTL_MS_MAX).contains(&create.ttl_ms);
        if mode.is_ttl() != has_ttl || !is_ttl_valid || !create.path.contains('/') {
            return Err(ErrorCode::BAD_ARGUMENTS);
        }
        if mode.is_ephemeral() && self.is_local {
            return Err(ErrorCode::SESSION_EXPIRED);
        }
        let parent_path = parent_of(&create.path);
        let acl = self.resolve_acl(&create.acl, parent_path)?;
        let parent = self.existing_node(parent_path)?;
        check_permission(parent, Perms::CREATE)?;
        let path = if mode.is_sequential() {
            format!("{}{:010}", create.path, parent.children_created)
        } else {
            create.path.clone()
        };
        check_path(&path)?;
        let has_ephemeral_parent = parent.is_ephemeral(self.extended_types);
        if self.existing_node(&path).is_ok() {
            return Err(ErrorCode::NODE_EXISTS);
        }
        if has_ephemeral_parent {
            return Err(ErrorCode::NO_CHILDREN_FOR_EPHEMERALS);
        }
        let owner = match create.op {
            OpCode::CREATE_CONTAINER => CONTAINER_OWNER,
            OpCode::CREATE_TTL => EphemeralOwner::Ttl(create.ttl_ms).to_raw(),
            _ if mode.is_ephemeral() => self.session.0,
            _ => 0,
        };
        self.insert_node(&path, create.data.as_ref(), &acl, owner);
        Ok(path)
    }

    /// Creates a znode without a check.
    pub(super) fn insert_node(
        &mut self,
        path: &str,
        data: Option<&Bytes>,
        acl: &[Acl],
        owner: i64,
    ) {
        let zxid = self.zxid;
        let parent_path = parent_of(path);
        self.update_node(parent_path, |parent| {
            parent.children += 1;
            parent.children_created += 1;
            parent.pzxid = zxid;
        });
        let state = NodeState::new(zxid, self.time_ms, owner, data.cloned(), acl.into());
        self.states.insert(path.to_owned(), Some(state));
        let name = name_of(path).to_owned();
        self.child_changes
            .push((true, parent_path.to_owned(), name));
        self.record_change(NodeChangeKind::Created, path);
        self.init_quota_stats(path);
        self.update_quota_stats(path, 1, data_length(data));
    }

    pub(super) fn delete(&mut self, path: &str, version: i32) -> Result<(), ErrorCode> {
        if !path.contains('/') || SYSTEM_NODES.contains(&path) {
            return Err(ErrorCode::BAD_ARGUMENTS);
        }
        check_permission(self.existing_node(parent_of(path))?, Perms::DELETE)?;
        let state = self.existing_node(path)?;
        check_version(state.version, version)?;
        if state.children > 0 {
            return Err(ErrorCode::NOT_EMPTY);
        }
        self.remove_node(path);
        Ok(())
    }

    /// Deletes a znode without a check.
    pub(super) fn remove_node(&mut self, path: &str) {
        self.record_change(NodeChangeKind::Deleted, path);
        let data_bytes = self.data_bytes(path);
        let zxid = self.zxid;
        let parent_path = parent_of(path);
        self.update_node(parent_path, |parent| {
            parent.children -= 1;
            parent.pzxid = zxid;
        });
        self.states.insert(path.to_owned(), None);
        let name = name_of(path).to_owned();
        self.child_changes
            .push((false, parent_path.to_owned(), name));
        self.update_quota_stats(path, -1, -data_bytes);
    }

    pub(super) fn set_data(
        &mut self,
        path: &str,
        data: Option<&Bytes>,
        version: i32,
    ) -> Result<(), ErrorCode> {
        check_path(path)?;
        let state = self.existing_node(path)?;
        check_permission(state, Perms::WRITE)?;
        check_version(state.version, version)?;
        let next = if state.version == -2 {
            0
        } else {
            state.version.wrapping_add(1)
        };
        self.set_data_unchecked(path, data, next);
        Ok(())
    }

    /// Writes the ACL and the ACL's version without a check.
    pub(super) fn set_acl_unchecked(&mut self, path: &str, acl: &[Acl], version: i32) {
        self.update_node(path, |state| {
            state.acl = acl.into();
            state.aversion = version;
        });
    }

    /// Writes the data and the version of a znode without a check.
    pub(super) fn set_data_unchecked(&mut self, path: &str, data: Option<&Bytes>, version: i32) {
        let (zxid, time_ms) = (self.zxid, self.time_ms);
        let bytes_before = self.data_bytes(path);
        self.update_node(path, |state| {
            state.data = data.cloned();
            state.version = version;
            state.mzxid = zxid;
            state.mtime = time_ms;
        });
        self.record_change(NodeChangeKind::DataChanged, path);
        self.update_quota_stats(path, 0, data_length(data) - bytes_before);
    }
}

/// The length of data.
pub(super) fn data_length(data: Option<&Bytes>) -> i64 {
    let bytes = data.map_or(0, Bytes::len);
    i64::try_from(bytes).expect("data is short")
}

pub(super) fn check_path(path: &str) -> Result<(), ErrorCode> {
    match Path::parse(path) {
        Ok(_) => Ok(()),
        Err(_) => Err(ErrorCode::BAD_ARGUMENTS),
    }
}

pub(super) fn check_permission(state: &NodeState, perms: Perms) -> Result<(), ErrorCode> {
    if state.permits(perms) {
        Ok(())
    } else {
        Err(ErrorCode::NO_AUTH)
    }
}

pub(super) fn check_version(present: i32, expected: i32) -> Result<(), ErrorCode> {
    if expected == -1 || expected == present {
        Ok(())
    } else {
        Err(ErrorCode::BAD_VERSION)
    }
}
