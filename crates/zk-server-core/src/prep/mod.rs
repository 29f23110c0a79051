//! Turns write requests into transactions (`PrepRequestProcessor`, 3.9.5).
//!
//! A request is checked against the tree and all outstanding changes, in the same order as in
//! Apache's server. It becomes a transaction with a zxid and the wall time. A refused request
//! becomes an error transaction, which also gets a zxid and is logged.
//!
//! Each operation of a multi sees the changes of the operations before it. If one operation fails,
//! all changes of the multi are undone.
//!
//! The limit on the length applies to the transaction, not to the request, because every server has
//! to read the transaction from its log.

mod close_session;
mod extended;
mod multi;
mod new_acl;
mod outstanding_changes;
mod pending_children;
mod quotas;
mod remove_recursive;
mod search_budget;
mod system_tree;
mod take;
mod tree_growth;

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt::Write as _;

use zk_proto::quota::QUOTA_TEXT_BYTES_MAX;
use zk_proto::{
    Acl, Create, CreateMode, EphemeralOwner, ErrorCode, MultiOp, OpCode, Path, Perms, Request,
    SessionId, StatPersisted, TTL_MS_MAX, Txn, TxnHeader, Xid, Zxid,
};

use crate::auth::{AccessPolicy, Identities};
use crate::memory::MemoryState;
use crate::scheduler::chunk_steps;
use crate::scheduler::cost::{ITEM_STEPS, encoded_bytes};
use crate::tree::{CONFIG_PATH, QuotaNode, SharedAcl, Tree, size};
use crate::{
    ChangeCounts, CoreConfig, CoreCounters, Effect, Limit, Limits, QuotaExceeded, QuotaResource,
};
use close_session::ClosingSession;
use multi::PartialMulti;
use new_acl::DeletedAcls;
use outstanding_changes::{OutstandingChanges, PendingNode};
use quotas::OutstandingQuotas;
use search_budget::SearchBudget;
use system_tree::NodeChange;
use tree_growth::{GrowthKind, NodeGrowth, TreeGrowth};

/// Znodes that clients cannot delete.
const UNDELETABLE_PATHS: [&str; 4] = ["/", "/zookeeper", "/zookeeper/quota", "/zookeeper/config"];

/// Bytes of a transaction's header and of the digest after it.
const TXN_OVERHEAD_BYTES: usize = 32 + 12;

/// The first stage of the request pipeline.
#[derive(Debug)]
pub(crate) struct PrepProcessor {
    outstanding: OutstandingChanges,
    quotas: OutstandingQuotas,
    growth: TreeGrowth,
    last_zxid: Zxid,
    /// The long multi that is checked in chunks, if there is one.
    multi: Option<PartialMulti>,
    /// The closing session whose ephemerals are deleted in chunks, if there is one.
    closing_session: Option<ClosingSession>,
    search_budget: SearchBudget,
    deleted_acls: DeletedAcls,
    config: PrepConfig,
}

#[derive(Debug)]
struct PrepConfig {
    enforce_quota: bool,
    extended_types: bool,
    reconfig_enabled: bool,
    close_session_paths: bool,
    limits: Limits,
    chunk_steps: usize,
}

/// A transaction to be logged.
#[derive(Debug)]
pub(crate) struct PreparedTxn {
    pub(crate) header: TxnHeader,
    pub(crate) txn: Txn,
    /// The tree's digest after the transaction. `None` if digests are off.
    pub(crate) digest: Option<u64>,
}

/// A request's client, and the state against which the request is checked.
pub(crate) struct WriteContext<'a> {
    pub(crate) tree: &'a Tree,
    pub(crate) memory: &'a MemoryState,
    pub(crate) policy: &'a AccessPolicy,
    pub(crate) counters: &'a mut CoreCounters,
    /// Receives the effects that report an exceeded quota or limit.
    pub(crate) effects: &'a mut Vec<Effect>,
    /// Receives the steps of searches in the tree, which the request does not show.
    pub(crate) steps: &'a mut usize,
    pub(crate) identities: &'a Identities,
    pub(crate) session: SessionId,
    /// Whether the session can own ephemerals, and otherwise the error for their creation. The
    /// whole ensemble must know the session.
    pub(crate) may_own_ephemerals: Result<(), ErrorCode>,
    pub(crate) xid: Xid,
    pub(crate) time_ms: i64,
}

impl PrepProcessor {
    /// Begins on top of `tree` without outstanding changes. The first transaction follows `after`.
    pub(crate) fn new(config: &CoreConfig, tree: &Tree, after: Zxid) -> Self {
        Self {
            outstanding: OutstandingChanges::new(tree, config.digest),
            quotas: OutstandingQuotas::new(tree),
            growth: TreeGrowth::default(),
            last_zxid: after,
            multi: None,
            closing_session: None,
            search_budget: SearchBudget::default(),
            deleted_acls: DeletedAcls::default(),
            config: PrepConfig {
                enforce_quota: config.enforce_quota,
                extended_types: config.extended_types,
                reconfig_enabled: config.reconfig_enabled,
                close_session_paths: config.close_session_paths,
                limits: config.limits,
                chunk_steps: chunk_steps(config.turn_steps),
            },
        }
    }

    pub(crate) fn change_counts(&self) -> ChangeCounts {
        self.outstanding.counts()
    }

    /// The zxid of the newest transaction made.
    pub(crate) const fn last_zxid(&self) -> Zxid {
        self.last_zxid
    }

    /// Removes the outstanding changes up to this transaction, because it is applied to the tree.
    /// Returns whether all are removed. After a long transaction, this takes several calls.
    pub(crate) fn on_applied(&mut self, zxid: Zxid) -> bool {
        self.growth.on_applied(zxid);
        let steps_max = self.config.chunk_steps;
        self.outstanding.on_applied(zxid, steps_max)
            && self.quotas.on_applied(zxid, steps_max.div_ceil(ITEM_STEPS))
    }

    /// Makes the transaction of a client's write.
    ///
    /// Returns `None` for a long multi. The caller then has to call
    /// [`resume_multi`](Self::resume_multi) until it returns the transaction. No other transaction
    /// may be prepared or applied before.
    ///
    /// # Panics
    /// If the request is not a write.
    pub(crate) fn prepare_write(
        &mut self,
        context: &mut WriteContext<'_>,
        request: Request,
    ) -> Option<PreparedTxn> {
        let zxid = self.last_zxid.next();
        self.begin_request();
        let result = match request {
            Request::Create(create) => self.prepare_op(context, zxid, MultiOp::Create(create)),
            Request::Delete { path, version } => {
                self.prepare_op(context, zxid, MultiOp::Delete { path, version })
            }
            Request::SetData {
                path,
                data,
                version,
            } => {
                let op = MultiOp::SetData {
                    path,
                    data,
                    version,
                };
                self.prepare_op(context, zxid, op)
            }
            Request::SetAcl { path, acl, version } => {
                self.prepare_set_acl(context, zxid, path, acl, version)
            }
            Request::Multi(ops) => return self.begin_multi(context, ops),
            Request::Extended(op) => {
                return self.begin_multi(context, [MultiOp::Extended(op)].into());
            }
            Request::Reconfig(_) if self.config.reconfig_enabled => Err(ErrorCode::UNIMPLEMENTED),
            Request::Reconfig(_) => Err(ErrorCode::RECONFIG_DISABLED),
            other => unreachable!("{} is no write", other.op()),
        };
        let result = match result {
            Ok((_, txn)) if self.is_too_long(&txn) => {
                Err(context.reject_over_limit(Limit::TxnBytes))
            }
            result => result,
        };
        Some(self.finish_request(context, result))
    }

    fn begin_multi(
        &mut self,
        context: &mut WriteContext<'_>,
        ops: Vec<MultiOp>,
    ) -> Option<PreparedTxn> {
        self.search_budget = SearchBudget::default();
        self.deleted_acls = DeletedAcls::for_multi(&ops);
        self.multi = Some(PartialMulti::new(ops));
        self.resume_multi(context)
    }

    /// Prepares the next chunk of a long multi. Returns the transaction after its last chunk.
    ///
    /// # Panics
    /// If no multi is being prepared.
    pub(crate) fn resume_multi(&mut self, context: &mut WriteContext<'_>) -> Option<PreparedTxn> {
        let mut multi = self.multi.take().expect("a multi is in progress");
        let result = self.prepare_multi_chunk(context, &mut multi);
        if result.is_none() {
            self.multi = Some(multi);
        }
        result.map(|result| self.finish_request(context, result))
    }

    /// Ends the request that [`begin_request`](Self::begin_request) began. Its changes stay, unless
    /// it is refused.
    fn finish_request(
        &mut self,
        context: &mut WriteContext<'_>,
        mut result: Result<(OpCode, Txn), ErrorCode>,
    ) -> PreparedTxn {
        if self.growth.is_growing() && result.is_ok() && !self.has_room(context) {
            result = Err(context.reject_over_limit(Limit::TreeBytes(context.memory.tree_limit())));
        }
        if result.is_err() {
            self.roll_back();
        }
        self.deleted_acls = DeletedAcls::default();
        self.outstanding.finish_request();
        self.quotas.finish_request();
        let (op, txn) = result.unwrap_or_else(|code| (OpCode::ERROR, Txn::Error(code)));
        self.assign_zxid(context.session, context.xid, context.time_ms, op, txn)
    }

    fn has_room(&self, context: &WriteContext<'_>) -> bool {
        let WriteContext { tree, session, .. } = *context;
        let ephemerals = || {
            (
                tree.ephemeral_count_of(session),
                self.outstanding.ephemeral_path_bytes(tree, session),
            )
        };
        self.growth.fits(
            tree.memory_bytes(),
            context.memory.tree_limit().bytes,
            ephemerals,
        )
    }

    /// Makes an error transaction for a request that is refused without further checks.
    pub(crate) fn prepare_error(
        &mut self,
        session: SessionId,
        xid: Xid,
        time_ms: i64,
        code: ErrorCode,
    ) -> PreparedTxn {
        self.assign_zxid(session, xid, time_ms, OpCode::ERROR, Txn::Error(code))
    }

    /// Checks that the client may change the membership.
    pub(crate) fn authorize_reconfig(
        &mut self,
        context: &WriteContext<'_>,
    ) -> Result<(), ErrorCode> {
        let node = self.pending_node(context.tree, CONFIG_PATH)?;
        context.check_permission(&node.acl, Perms::WRITE)
    }

    /// Makes the transaction that changes the membership. No other transaction may have been made
    /// since [`authorize_reconfig`](Self::authorize_reconfig).
    pub(crate) fn prepare_reconfig(
        &mut self,
        tree: &Tree,
        session: SessionId,
        xid: Xid,
        time_ms: i64,
        config: String,
    ) -> PreparedTxn {
        let node = self.pending_node(tree, CONFIG_PATH);
        let node = node.expect("the authorization has found the znode");
        let data = Some(bytes::Bytes::from(config));
        let when = (self.last_zxid.next(), time_ms);
        self.outstanding
            .set_data(when, CONFIG_PATH, node, data.as_ref(), -1);
        let txn = Txn::SetData {
            path: CONFIG_PATH.into(),
            data,
            version: -1,
        };
        self.assign_zxid(session, xid, time_ms, OpCode::RECONFIG, txn)
    }

    /// Makes the transaction that opens a session.
    pub(crate) fn prepare_create_session(
        &mut self,
        session: SessionId,
        xid: Xid,
        timeout_ms: i32,
        time_ms: i64,
    ) -> PreparedTxn {
        let txn = Txn::CreateSession { timeout_ms };
        self.assign_zxid(session, xid, time_ms, OpCode::CREATE_SESSION, txn)
    }

    /// Makes the transaction that deletes a container or a znode with a time to live.
    ///
    /// Returns `None` if the outstanding changes leave no such znode at `path`, if it has children,
    /// or if `is_due` returns `false` for it.
    pub(crate) fn prepare_delete_container(
        &mut self,
        tree: &Tree,
        path: String,
        time_ms: i64,
        is_due: impl FnOnce(&StatPersisted) -> bool,
    ) -> Option<PreparedTxn> {
        let zxid = self.last_zxid.next();
        let node = self.outstanding.node(tree, &path)?;
        let is_reaped = matches!(
            self.ephemeral_owner(&node),
            EphemeralOwner::Container | EphemeralOwner::Ttl(_)
        );
        if !is_reaped || node.child_count > 0 || !is_due(&node.stat) {
            return None;
        }
        let parent_path = requested_parent(&path)?;
        let parent = self.outstanding.node(tree, parent_path)?;
        self.delete_nodes(tree, zxid, &[(&path, node)], parent_path, parent);
        let op = OpCode::DELETE_CONTAINER;
        Some(self.assign_zxid(SessionId(0), Xid(0), time_ms, op, Txn::Delete { path }))
    }

    /// Begins a request whose changes can be undone.
    fn begin_request(&mut self) {
        self.outstanding.begin_request();
        self.quotas.begin_request();
    }

    /// Undoes the changes since [`begin_request`](Self::begin_request).
    fn roll_back(&mut self) {
        self.outstanding.roll_back();
        self.quotas.roll_back();
        self.growth.reset_request();
    }

    fn is_too_long(&self, txn: &Txn) -> bool {
        TXN_OVERHEAD_BYTES + encoded_bytes(|out| txn.encode(out)) > self.config.limits.txn_bytes_max
    }

    fn assign_zxid(
        &mut self,
        session: SessionId,
        cxid: Xid,
        time_ms: i64,
        op: OpCode,
        txn: Txn,
    ) -> PreparedTxn {
        self.last_zxid = self.last_zxid.next();
        self.growth.finish_txn(self.last_zxid);
        let header = TxnHeader {
            session,
            cxid,
            zxid: self.last_zxid,
            time_ms,
            op,
        };
        PreparedTxn {
            header,
            txn,
            digest: self.outstanding.digest(),
        }
    }

    /// Makes the transaction of an operation that can be part of a multi. All checks come before
    /// the first change.
    fn prepare_op(
        &mut self,
        context: &mut WriteContext<'_>,
        zxid: Zxid,
        op: MultiOp,
    ) -> Result<(OpCode, Txn), ErrorCode> {
        match op {
            MultiOp::Create(create) => self.prepare_create(context, zxid, create),
            MultiOp::Delete { path, version } => self.prepare_delete(context, zxid, path, version),
            MultiOp::SetData {
                path,
                data,
                version,
            } => {
                validate_path(&path)?;
                let node = self.pending_node(context.tree, &path)?;
                context.check_permission(&node.acl, Perms::WRITE)?;
                self.authorize_system_change(context, &path, NodeChange::SetData)?;
                let data_bytes = data.as_ref().map_or(0, bytes::Bytes::len);
                context.check_quota_text(&path, data_bytes)?;
                let bytes = size_change(node.data_bytes, data_bytes);
                self.check_quota(context, &path, bytes, 0)?;
                let version = next_version(node.stat.version, version)?;
                if bytes != 0 {
                    let name_bytes = name_length(&path);
                    let before = size::body_bytes(name_bytes + node.data_bytes);
                    let after = size::body_bytes(name_bytes + data_bytes);
                    self.growth.record(NodeGrowth {
                        count: 0,
                        bytes: size_change(before, after),
                        length: bytes,
                        kind: GrowthKind::of(self.ephemeral_owner(&node), false),
                    });
                }
                let when = (zxid, context.time_ms);
                self.outstanding
                    .set_data(when, &path, node, data.as_ref(), version);
                let content = data.as_deref().unwrap_or_default();
                self.quotas
                    .record_change(context.tree, zxid, &path, (0, bytes), Some(content));
                let txn = Txn::SetData {
                    path,
                    data,
                    version,
                };
                Ok((OpCode::SET_DATA, txn))
            }
            MultiOp::Check { path, version } => {
                validate_path(&path)?;
                let node = self.pending_node(context.tree, &path)?;
                context.check_permission(&node.acl, Perms::READ)?;
                let version = next_version(node.stat.version, version)?;
                Ok((OpCode::CHECK, Txn::Check { path, version }))
            }
            MultiOp::Extended(_) => unreachable!("a multi expands these operations first"),
        }
    }

    fn prepare_create(
        &mut self,
        context: &mut WriteContext<'_>,
        zxid: Zxid,
        create: Create,
    ) -> Result<(OpCode, Txn), ErrorCode> {
        let mode = create.mode().ok_or(ErrorCode::BAD_ARGUMENTS)?;
        let is_ttl = create.op == OpCode::CREATE_TTL;
        if mode.is_ttl() && !self.config.extended_types {
            return Err(ErrorCode::UNIMPLEMENTED);
        }
        if mode.is_ttl() != is_ttl || is_ttl && !(1..=TTL_MS_MAX).contains(&create.ttl_ms) {
            return Err(ErrorCode::BAD_ARGUMENTS);
        }
        if mode.is_ephemeral() {
            context.may_own_ephemerals?;
        }
        let Create { mut path, data, .. } = create;
        let parent_end = requested_parent(&path)
            .ok_or(ErrorCode::BAD_ARGUMENTS)?
            .len();
        let parent = path.get(..parent_end).unwrap_or("/");
        let acl = self.resolve_acl(context, create.acl, parent)?;
        let parent = self.pending_node(context.tree, parent)?;
        context.check_permission(&parent.acl, Perms::CREATE)?;
        let cversion = parent.stat.cversion;
        if mode.is_sequential() {
            write!(path, "{cversion:010}").expect("a string takes any text");
        }
        validate_path(&path)?;
        if !self.config.limits.allows_path(&path) {
            return Err(context.reject_over_limit(Limit::Path));
        }
        let path_hash = self.outstanding.hash_if_vacant(context.tree, &path);
        let path_hash = path_hash.ok_or(ErrorCode::NODE_EXISTS)?;
        if matches!(self.ephemeral_owner(&parent), EphemeralOwner::Session(_)) {
            return Err(ErrorCode::NO_CHILDREN_FOR_EPHEMERALS);
        }
        self.authorize_system_change(context, &path, NodeChange::Create(&acl, mode))?;
        let data_bytes = data.as_ref().map_or(0, bytes::Bytes::len);
        context.check_quota_text(&path, data_bytes)?;
        let bytes = size_change(0, data_bytes);
        self.check_quota(context, &path, bytes, 1)?;
        if mode.is_ephemeral() {
            let owned = self
                .outstanding
                .ephemeral_path_bytes(context.tree, context.session);
            if owned + path.len() > self.config.limits.ephemeral_bytes_max {
                return Err(context.reject_over_limit(Limit::EphemeralBytes));
            }
        }

        // The operation determines the type of the transaction, and that determines the type of the
        // znode. Outside a multi, the flags alone do not create a container.
        let is_container = create.op == OpCode::CREATE_CONTAINER;
        let owner = (mode.is_ephemeral() && !is_container).then_some(context.session);
        let kind = match owner {
            Some(session) => EphemeralOwner::Session(session),
            None if is_container => EphemeralOwner::Container,
            None if is_ttl => EphemeralOwner::Ttl(create.ttl_ms),
            None => EphemeralOwner::Persistent,
        };
        let has_extras = kind != EphemeralOwner::Persistent;
        let length = name_length(&path) + data_bytes;
        let node_bytes = size::znode_bytes(length, has_extras) + size::extras_growth(&parent.stat);
        let (shared_acl, acl_bytes) = if *parent.acl == *acl {
            (parent.acl.clone(), 0)
        } else {
            (acl.as_slice().into(), context.tree.acl_growth(&acl))
        };
        let is_directory = data_bytes == 0 && !mode.is_sequential();
        self.growth.record(NodeGrowth {
            count: 1,
            bytes: size_change(0, node_bytes + acl_bytes),
            length: size_change(0, length + acl_bytes),
            kind: GrowthKind::of(kind, is_directory),
        });
        let parent_cversion = cversion.wrapping_add(1);
        let parent_path = path.get(..parent_end).unwrap_or("/");
        self.outstanding
            .update(zxid, parent_path, parent, |parent| {
                parent.child_count += 1;
                // Like `Tree::apply`, this never decreases the cversion, not even after an
                // overflow.
                if parent_cversion > cversion {
                    parent.stat.cversion = parent_cversion;
                    parent.stat.pzxid = zxid;
                }
            });
        let stat = StatPersisted {
            czxid: zxid,
            mzxid: zxid,
            pzxid: zxid,
            ctime: context.time_ms,
            mtime: context.time_ms,
            ephemeral_owner: kind.to_raw(),
            ..StatPersisted::default()
        };
        let node = PendingNode {
            stat,
            child_count: 0,
            acl: shared_acl,
            path_hash,
            digest: self.outstanding.node_digest(&path, data.as_ref(), &stat),
            data_bytes,
            written_data: Some(data.clone().unwrap_or_default()),
        };
        self.outstanding.create(zxid, &path, node, owner);
        let content = data.as_deref().unwrap_or_default();
        self.quotas
            .record_change(context.tree, zxid, &path, (1, bytes), Some(content));
        let txn = match kind {
            EphemeralOwner::Container => Txn::CreateContainer {
                path,
                data,
                acl,
                parent_cversion,
            },
            EphemeralOwner::Ttl(ttl_ms) => Txn::CreateTtl {
                path,
                data,
                acl,
                parent_cversion,
                ttl_ms,
            },
            EphemeralOwner::Persistent | EphemeralOwner::Session(_) => {
                Txn::Create(zk_proto::CreateTxn {
                    path,
                    data,
                    acl,
                    ephemeral: owner.is_some(),
                    parent_cversion,
                })
            }
        };
        Ok((create.op, txn))
    }

    fn prepare_delete(
        &mut self,
        context: &mut WriteContext<'_>,
        zxid: Zxid,
        path: String,
        version: i32,
    ) -> Result<(OpCode, Txn), ErrorCode> {
        let parent_path = requested_parent(&path).ok_or(ErrorCode::BAD_ARGUMENTS)?;
        if UNDELETABLE_PATHS.contains(&path.as_str()) {
            return Err(ErrorCode::BAD_ARGUMENTS);
        }
        let parent = self.pending_node(context.tree, parent_path)?;
        context.check_permission(&parent.acl, Perms::DELETE)?;
        let node = self.pending_node(context.tree, &path)?;
        next_version(node.stat.version, version)?;
        if node.child_count > 0 {
            return Err(ErrorCode::NOT_EMPTY);
        }
        self.authorize_system_change(context, &path, NodeChange::Delete(&node.acl))?;
        self.deleted_acls.record(&path, &node.acl);
        self.delete_nodes(context.tree, zxid, &[(&path, node)], parent_path, parent);
        Ok((OpCode::DELETE, Txn::Delete { path }))
    }

    /// Deletes several children of one parent.
    fn delete_nodes(
        &mut self,
        tree: &Tree,
        zxid: Zxid,
        siblings: &[(impl AsRef<str>, PendingNode)],
        parent_path: &str,
        parent: PendingNode,
    ) {
        self.outstanding
            .update(zxid, parent_path, parent, |parent| {
                parent.child_count -= siblings.len();
                // A snapshot of Apache's server can contain changes of newer transactions than its
                // logs. So the parent's pzxid may already be higher.
                parent.stat.pzxid = parent.stat.pzxid.max(zxid);
            });
        for (path, node) in siblings {
            let (path, bytes) = (path.as_ref(), size_change(node.data_bytes, 0));
            let has_extras = size::needs_extras(&node.stat);
            let length = name_length(path) + node.data_bytes;
            self.growth.record(NodeGrowth {
                count: -1,
                bytes: size_change(size::znode_bytes(length, has_extras), 0),
                length: size_change(length, 0),
                kind: GrowthKind::of(self.ephemeral_owner(node), false),
            });
            self.outstanding.delete(zxid, path, node);
            self.quotas
                .record_change(tree, zxid, path, (-1, bytes), None);
        }
    }

    fn prepare_set_acl(
        &mut self,
        context: &mut WriteContext<'_>,
        zxid: Zxid,
        path: String,
        acl: Vec<Acl>,
        version: i32,
    ) -> Result<(OpCode, Txn), ErrorCode> {
        validate_path(&path)?;
        let acl = self.resolve_acl(context, acl, &path)?;
        let node = self.pending_node(context.tree, &path)?;
        context.check_permission(&node.acl, Perms::ADMIN)?;
        self.authorize_system_change(context, &path, NodeChange::SetAcl)?;
        let version = next_version(node.stat.aversion, version)?;
        let added_bytes = context.tree.acl_growth(&acl) + size::extras_growth(&node.stat);
        let bytes = size_change(0, added_bytes);
        self.growth.record(NodeGrowth {
            count: 0,
            bytes,
            length: bytes,
            kind: GrowthKind::Metadata,
        });
        self.outstanding.update(zxid, &path, node, |node| {
            node.stat.aversion = version;
            node.acl = acl.as_slice().into();
        });
        Ok((OpCode::SET_ACL, Txn::SetAcl { path, acl, version }))
    }

    fn pending_node(&mut self, tree: &Tree, path: &str) -> Result<PendingNode, ErrorCode> {
        self.outstanding.node(tree, path).ok_or(ErrorCode::NO_NODE)
    }

    fn ephemeral_owner(&self, node: &PendingNode) -> EphemeralOwner {
        EphemeralOwner::from_raw(node.stat.ephemeral_owner, self.config.extended_types)
    }

    /// Checks a change against the quota of the path (`ZooKeeperServer.checkQuota`). Apache's
    /// server only knows the applied usage. This one also counts outstanding changes.
    fn check_quota(
        &self,
        context: &mut WriteContext<'_>,
        path: &str,
        bytes: i64,
        count: i64,
    ) -> Result<(), ErrorCode> {
        let Some((quota, limits)) = self.quotas.limits_for(context.tree, path) else {
            return Ok(());
        };
        let Some((nodes_used, bytes_used)) = self.quotas.usage(context.tree, quota) else {
            return Ok(());
        };
        for (resource, change, used, hard, soft) in [
            (
                QuotaResource::Nodes,
                count,
                nodes_used,
                limits.count_hard,
                limits.count,
            ),
            (
                QuotaResource::Bytes,
                bytes,
                bytes_used,
                limits.bytes_hard,
                limits.bytes,
            ),
        ] {
            let limit = if hard > -1 { hard } else { soft };
            let usage = used.saturating_add(change);
            if change == 0 || limit <= -1 || usage <= limit {
                continue;
            }
            let is_refused = hard > -1 && self.config.enforce_quota;
            context.effects.push(Effect::QuotaExceeded(QuotaExceeded {
                path: String::from(quota),
                resource,
                usage,
                limit,
                is_refused,
            }));
            if is_refused {
                context.counters.quota_refused += 1;
                return Err(ErrorCode::QUOTA_EXCEEDED);
            }
            context.counters.quota_warnings += 1;
        }
        Ok(())
    }

    #[cfg(test)]
    pub(crate) fn is_idle(&self) -> bool {
        self.outstanding.is_empty() && self.quotas.is_empty()
    }
}

impl WriteContext<'_> {
    fn check_permission(&self, acl: &SharedAcl, perms: Perms) -> Result<(), ErrorCode> {
        if self.policy.authorize(self.identities, acl, perms) {
            Ok(())
        } else {
            Err(ErrorCode::NO_AUTH)
        }
    }

    /// Refuses a long text in the limits or statistics node of a quota. Any client may be able to
    /// write such a node, and every server parses the text.
    fn check_quota_text(&mut self, path: &str, data_bytes: usize) -> Result<(), ErrorCode> {
        if data_bytes > QUOTA_TEXT_BYTES_MAX && QuotaNode::of(path).is_some() {
            return Err(self.reject_over_limit(Limit::QuotaTextBytes));
        }
        Ok(())
    }

    /// Reports that the request exceeds a limit, so that it is logged. Returns the error code for
    /// the answer.
    fn reject_over_limit(&mut self, limit: Limit) -> ErrorCode {
        let session = self.session;
        self.effects.push(Effect::LimitReached { limit, session });
        limit.code()
    }
}

/// The path of the parent: everything before the last slash. It is `/` for the root. `None` for
/// text without a slash or with NUL.
///
/// The text does not have to be a valid path. Apache's server answers NONODE for an unknown parent
/// before it checks the path.
fn requested_parent(path: &str) -> Option<&str> {
    if memchr::memchr(0, path.as_bytes()).is_some() {
        return None;
    }
    let last_slash = memchr::memrchr(b'/', path.as_bytes())?;
    path.get(..last_slash.max(1))
}

fn validate_path(path: &str) -> Result<(), ErrorCode> {
    match Path::parse(path) {
        Ok(_) => Ok(()),
        Err(_) => Err(ErrorCode::BAD_ARGUMENTS),
    }
}

/// Chooses the type of a creation in a multi. There the flags decide, as in `Op.Create`, 3.9.5.
fn with_op_code_from_flags(op: MultiOp) -> MultiOp {
    let MultiOp::Create(create) = op else {
        return op;
    };
    let op = match (create.op, create.mode()) {
        (_, Some(CreateMode::Container)) => OpCode::CREATE_CONTAINER,
        (OpCode::CREATE_TTL, Some(mode)) if !mode.is_ttl() => OpCode::CREATE,
        (op, _) => op,
    };
    MultiOp::Create(Create { op, ..create })
}

fn next_version(present: i32, expected: i32) -> Result<i32, ErrorCode> {
    if expected != -1 && expected != present {
        return Err(ErrorCode::BAD_VERSION);
    }
    // A version is never −1, which stands for any version (ZOOKEEPER-4743).
    Ok(if present == -2 {
        0
    } else {
        present.wrapping_add(1)
    })
}

/// The length of the last part of a path.
fn name_length(path: &str) -> usize {
    let slash = memchr::memrchr(b'/', path.as_bytes());
    path.len() - slash.map_or(0, |index| index + 1)
}

fn size_change(before: usize, after: usize) -> i64 {
    let signed = |bytes| i64::try_from(bytes).unwrap_or(i64::MAX);
    signed(after) - signed(before)
}
