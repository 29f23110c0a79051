//! Applies transactions to the tree (`DataTree.processTxn`, 3.9.5).
//!
//! Apache's server writes *fuzzy* snapshots: they can already contain changes of transactions after
//! their zxid. Applying these transactions again must end in the same tree. So a creation still
//! raises the parent's cversion and pzxid if the node already exists, and a deletion still raises
//! the pzxid if the node is missing. Neither ever lowers them.

use alloc::borrow::ToOwned as _;
use alloc::string::String;
use alloc::vec::Vec;

use zk_proto::quorum::EnsembleConfig;
use zk_proto::{
    Acl, EphemeralOwner, ErrorCode, OpCode, SessionId, Stat, StatPersisted, TTL_MS_MAX, Txn,
    TxnHeader, Zxid,
};

use crate::scheduler::cost::{change_steps, txn_part_steps};

use super::acl::{AclId, SharedAcl};
use super::node::DataVersion;
use super::{CONFIG_PATH, PathBuilder, ROOT_ID, Tree, split_path};

/// The result of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApplyResult {
    /// The result for the reply.
    pub outcome: TxnOutcome,
    /// The changes for watches, in order.
    pub changes: Vec<ZnodeChange>,
    /// Whether a deleted znode still had children, which were deleted with it. The server that made
    /// the transaction had no such children, so its tree is different.
    pub had_children: bool,
}

/// The result of a transaction, as the reply contains it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TxnOutcome {
    /// create, create2, createContainer, createTTL.
    Created {
        /// The path of the znode, including the sequence number.
        path: String,
        /// The stat after the creation.
        stat: Stat,
    },
    /// delete and deleteContainer.
    Deleted,
    /// setData, reconfig and setACL, with the stat after the change.
    Changed(Stat),
    /// check, which is always part of a multi.
    Checked,
    /// createSession and closeSession.
    Session,
    /// multi, with one outcome for each part. In a refused multi every part is an error:
    /// [`ErrorCode::OK`] before the part that failed, and RUNTIMEINCONSISTENCY after it.
    Multi(Vec<Self>),
    /// The transaction is an error, or the tree rejects it. The tree only rejects a transaction
    /// while the log after a fuzzy snapshot is replayed.
    Error(ErrorCode),
}

/// A change that can trigger watches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ZnodeChange {
    /// The kind of the change. Creations and deletions also change the children of the parent.
    pub kind: ZnodeChangeKind,
    /// The path of the changed node.
    pub path: String,
    /// The node's ACL at the time of the change.
    pub acl: SharedAcl,
    /// The parent's ACL at the time of the change. For the root, this is its own ACL.
    pub parent_acl: SharedAcl,
}

/// The kind of a change of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum ZnodeChangeKind {
    Created,
    Deleted,
    DataChanged,
}

/// The progress of a long transaction that is applied in chunks.
#[derive(Debug, Default)]
pub(crate) struct ApplyProgress {
    /// Number of applied parts: operations of a multi, or deleted ephemerals of a closing session.
    parts: usize,
    /// Builds the paths of the ephemerals of a closing session.
    paths: PathBuilder,
    outcomes: Vec<TxnOutcome>,
    /// The changes that the caller has not taken yet.
    pub(crate) changes: Vec<ZnodeChange>,
    had_children: bool,
}

/// Receives the changes. `None` during a replay, because there are no watches yet.
type OptionalCollector<'a, 'w> = Option<&'a mut ChangeCollector<'w>>;

pub(super) struct ChangeCollector<'w> {
    /// Whether a change of the node at this path can trigger a watch.
    is_watched: &'w dyn Fn(&str) -> bool,
    changes: Vec<ZnodeChange>,
    had_children: bool,
}

impl Tree {
    /// Applies the next transaction, and returns all its changes. The transaction was checked
    /// before.
    ///
    /// # Panics
    /// If the zxid is not higher than [`last_zxid`](Self::last_zxid).
    pub fn apply(&mut self, header: &TxnHeader, txn: &Txn) -> ApplyResult {
        self.apply_with_watch_filter(header, txn, &|_| true)
    }

    /// Applies the next transaction, and returns the changes of nodes for which `is_watched`
    /// returns `true`. All changes could take much memory, because one transaction can delete
    /// thousands of nodes with long paths.
    pub(crate) fn apply_with_watch_filter(
        &mut self,
        header: &TxnHeader,
        txn: &Txn,
        is_watched: &dyn Fn(&str) -> bool,
    ) -> ApplyResult {
        let mut collector = ChangeCollector {
            is_watched,
            changes: Vec::new(),
            had_children: false,
        };
        let outcome = self.process_txn(header, txn, Some(&mut collector));
        ApplyResult {
            outcome,
            changes: collector.changes,
            had_children: collector.had_children,
        }
    }

    /// Applies the next parts of a long transaction, up to about `steps_max` steps, and adds their
    /// results to `applied`. Returns whether all parts are applied.
    ///
    /// Until [`finish_long_txn`](Self::finish_long_txn), [`last_zxid`](Self::last_zxid) is still
    /// that of the transaction before. Clients must not see the znodes that the transaction
    /// changes.
    ///
    /// # Panics
    /// If the transaction cannot be applied in parts.
    pub(crate) fn apply_parts(
        &mut self,
        header: &TxnHeader,
        txn: &Txn,
        steps_max: usize,
        applied: &mut ApplyProgress,
        is_watched: &dyn Fn(&str) -> bool,
    ) -> bool {
        let mut collector = ChangeCollector {
            is_watched,
            changes: core::mem::take(&mut applied.changes),
            had_children: applied.had_children,
        };
        let mut steps = 0;
        let mut is_done = false;
        while steps < steps_max && !is_done {
            let done = self.apply_part(header, txn, applied, &mut Some(&mut collector));
            steps += done.unwrap_or_default();
            is_done = done.is_none();
        }
        applied.changes = collector.changes;
        applied.had_children = collector.had_children;
        is_done
    }

    /// Applies one part of a long transaction. Returns its steps, or `None` if no part is left.
    fn apply_part(
        &mut self,
        header: &TxnHeader,
        txn: &Txn,
        applied: &mut ApplyProgress,
        collector: &mut OptionalCollector<'_, '_>,
    ) -> Option<usize> {
        let next = applied.parts;
        applied.parts += 1;
        match txn {
            Txn::Multi(parts) => {
                let (_, part) = parts.get(next)?;
                applied.outcomes.reserve_exact(parts.len() - next);
                applied
                    .outcomes
                    .push(self.process_op(header, part, collector));
                Some(txn_part_steps(part))
            }
            Txn::CloseSession { paths } => match paths.as_deref().unwrap_or_default().get(next) {
                Some(path) => {
                    let _missing_in_a_replay = self.delete(path, header.zxid, collector);
                    Some(change_steps(path))
                }
                None => self.delete_next_ephemeral(
                    header.session,
                    header.zxid,
                    &mut applied.paths,
                    collector,
                ),
            },
            _ => unreachable!("only a multi or a closeSession can be long"),
        }
    }

    /// Ends a long transaction after its last part.
    pub(crate) fn finish_long_txn(
        &mut self,
        header: &TxnHeader,
        txn: &Txn,
        applied: ApplyProgress,
    ) -> ApplyResult {
        self.repair_order();
        self.last_zxid = header.zxid;
        ApplyResult {
            outcome: match txn {
                Txn::Multi(_) => TxnOutcome::Multi(applied.outcomes),
                _ => TxnOutcome::Session,
            },
            changes: applied.changes,
            had_children: applied.had_children,
        }
    }

    /// Applies a transaction whose changes the tree may already contain, in part or completely.
    pub(crate) fn replay(&mut self, header: &TxnHeader, txn: &Txn) -> TxnOutcome {
        self.process_txn(header, txn, None)
    }

    /// Deletes the ephemerals of sessions that are not open. A fuzzy snapshot can contain such
    /// ephemerals although the closeSession was before it.
    pub(super) fn delete_orphaned_ephemerals(&mut self, is_open: impl Fn(SessionId) -> bool) {
        let zxid = self.last_zxid;
        let orphaned: Vec<SessionId> = self
            .sessions_with_ephemerals()
            .filter(|&session| !is_open(session))
            .collect();
        for session in orphaned {
            self.close_session(session, &[], zxid, &mut None);
        }
    }

    fn process_txn(
        &mut self,
        header: &TxnHeader,
        txn: &Txn,
        mut collector: OptionalCollector<'_, '_>,
    ) -> TxnOutcome {
        assert!(
            header.zxid > self.last_zxid,
            "zxid {} applied after {}",
            header.zxid,
            self.last_zxid
        );
        let outcome = match txn {
            Txn::Multi(parts) => {
                TxnOutcome::Multi(self.process_multi(header, parts, &mut collector))
            }
            txn => self.process_op(header, txn, &mut collector),
        };
        self.repair_order();
        self.last_zxid = header.zxid;
        outcome
    }

    fn process_multi(
        &mut self,
        header: &TxnHeader,
        parts: &[(OpCode, Txn)],
        collector: &mut OptionalCollector<'_, '_>,
    ) -> Vec<TxnOutcome> {
        let failed = parts
            .iter()
            .position(|(_, part)| matches!(part, Txn::Error(_)));
        let refusal = |(at, (_, part)): (usize, &(OpCode, Txn))| {
            TxnOutcome::Error(match part {
                Txn::Error(code) => *code,
                _ if Some(at) < failed => ErrorCode::OK,
                _ => ErrorCode::RUNTIME_INCONSISTENCY,
            })
        };
        if failed.is_some() {
            parts.iter().enumerate().map(refusal).collect()
        } else {
            parts
                .iter()
                .map(|(_, part)| self.process_op(header, part, collector))
                .collect()
        }
    }

    pub(super) fn process_op(
        &mut self,
        header: &TxnHeader,
        txn: &Txn,
        collector: &mut OptionalCollector<'_, '_>,
    ) -> TxnOutcome {
        let done = match txn {
            Txn::Create(create) => {
                let owner = if create.ephemeral {
                    header.session.0
                } else {
                    0
                };
                let cversion = create.parent_cversion;
                let new = NewNode::new(&create.path, &create.data, &create.acl, owner, cversion);
                self.create(header, &new, collector)
            }
            Txn::CreateContainer {
                path,
                data,
                acl,
                parent_cversion,
            } => {
                let owner = EphemeralOwner::Container.to_raw();
                let new = NewNode::new(path, data, acl, owner, *parent_cversion);
                self.create(header, &new, collector)
            }
            Txn::CreateTtl {
                path,
                data,
                acl,
                parent_cversion,
                ttl_ms,
            } => {
                if (1..=TTL_MS_MAX).contains(ttl_ms) {
                    let owner = EphemeralOwner::Ttl(*ttl_ms).to_raw();
                    let new = NewNode::new(path, data, acl, owner, *parent_cversion);
                    self.create(header, &new, collector)
                        .inspect(|_| self.ttl_nodes_created += 1)
                } else {
                    Err(ErrorCode::BAD_ARGUMENTS)
                }
            }
            Txn::Delete { path } => self.delete(path, header.zxid, collector),
            Txn::SetData {
                path,
                data,
                version,
            } => self.set_data(header, path, data.as_deref(), *version, collector),
            Txn::SetAcl { path, acl, version } => self.set_acl(path, acl, *version),
            Txn::Check { .. } => Ok(TxnOutcome::Checked),
            Txn::CreateSession { .. } => Ok(TxnOutcome::Session),
            Txn::CloseSession { paths } => {
                let paths = paths.as_deref().unwrap_or_default();
                self.close_session(header.session, paths, header.zxid, collector);
                Ok(TxnOutcome::Session)
            }
            Txn::Error(code) => Err(*code),
            Txn::Multi(_) => panic!("a multi cannot contain a multi"),
        };
        done.unwrap_or_else(TxnOutcome::Error)
    }

    fn create(
        &mut self,
        header: &TxnHeader,
        new: &NewNode<'_>,
        collector: &mut OptionalCollector<'_, '_>,
    ) -> Result<TxnOutcome, ErrorCode> {
        let path = new.path;
        let (parent_path, name) = split_path(path).ok_or(ErrorCode::NO_NODE)?;
        let parent = self.find_directory(parent_path).ok_or(ErrorCode::NO_NODE)?;
        let acl = self.acls.acquire(new.acl);
        self.raise_cversion(parent, new.parent_cversion, header.zxid);
        if let Some(existing) = self.child(parent, name) {
            // The ACLs of a fuzzy snapshot are older than its nodes. So the snapshot may not
            // contain the ACL of this node.
            self.replace_acl(existing, acl);
            return Err(ErrorCode::NODE_EXISTS);
        }
        let stat = StatPersisted {
            czxid: header.zxid,
            mzxid: header.zxid,
            ctime: header.time_ms,
            mtime: header.time_ms,
            version: 0,
            cversion: 0,
            aversion: 0,
            ephemeral_owner: new.owner,
            pzxid: header.zxid,
        };
        let id = self.insert(path, parent, name, new.data, acl, stat);
        let stat = self.stat(id);
        self.on_created_in_quota(parent_path, name, id);
        self.add_quota_usage(path, 1, i64::from(stat.data_length));
        self.collect_change(collector, ZnodeChangeKind::Created, path, id);
        let path = path.to_owned();
        Ok(TxnOutcome::Created { path, stat })
    }

    /// Deletes a node and all its descendants.
    ///
    /// Normally a deleted node has no children. During the replay of a log, the snapshot can
    /// already contain children that were created later, after the node was created again. The
    /// replay will create them again too. In any other case, the tree differs from that of the
    /// server that made the transaction.
    fn delete(
        &mut self,
        path: &str,
        zxid: Zxid,
        collector: &mut OptionalCollector<'_, '_>,
    ) -> Result<TxnOutcome, ErrorCode> {
        let (parent_path, name) = split_path(path).ok_or(ErrorCode::NO_NODE)?;
        let parent = self.find_directory(parent_path).ok_or(ErrorCode::NO_NODE)?;
        self.raise_pzxid(parent, zxid);
        let id = self.child(parent, name).ok_or(ErrorCode::NO_NODE)?;
        self.delete_subtree(path, id, collector);
        Ok(TxnOutcome::Deleted)
    }

    fn delete_subtree(&mut self, path: &str, id: u32, collector: &mut OptionalCollector<'_, '_>) {
        if self.nodes.get(id).extras().child_count > 0 {
            self.delete_descendants(id, collector);
        }
        self.collect_change(collector, ZnodeChangeKind::Deleted, path, id);
        self.delete_leaf(path, id);
    }

    fn delete_descendants(&mut self, top: u32, collector: &mut OptionalCollector<'_, '_>) {
        if let Some(collector) = collector {
            collector.had_children = true;
        }
        let below: Vec<u32> = self.subtree(top).skip(1).collect();
        for &id in below.iter().rev() {
            let path = self.path(id);
            self.collect_change(collector, ZnodeChangeKind::Deleted, &path, id);
            self.delete_leaf(&path, id);
        }
    }

    fn delete_leaf(&mut self, path: &str, id: u32) {
        let bytes = self.nodes.get(id).data_len();
        self.remove(path, id);
        self.add_quota_usage(path, -1, -i64::try_from(bytes).unwrap_or(i64::MAX));
    }

    /// Writes the configured membership to `/zookeeper/config`. Servers do this without a
    /// transaction as long as no reconfig has changed the membership
    /// (`ZKDatabase.initConfigInZKDatabase`, 3.9.5). It triggers no watch.
    pub fn set_config(&mut self, config: &str, version: Zxid, time_ms: i64) {
        // Servers before ZooKeeper 3.5 had no such node.
        let found = self.find(CONFIG_PATH);
        let Some(id) = found.or_else(|| self.insert_config()) else {
            return;
        };
        let version = DataVersion {
            mzxid: version,
            mtime: time_ms,
            version: -1,
        };
        self.set_node_data(CONFIG_PATH, id, Some(config.as_bytes()), version);
    }

    /// The membership in `/zookeeper/config`, if there is one.
    #[must_use]
    pub fn config(&self) -> Option<EnsembleConfig> {
        let node = self.nodes.get(self.find(CONFIG_PATH)?);
        core::str::from_utf8(node.data()?).ok()?.parse().ok()
    }

    fn set_data(
        &mut self,
        header: &TxnHeader,
        path: &str,
        data: Option<&[u8]>,
        version: i32,
        collector: &mut OptionalCollector<'_, '_>,
    ) -> Result<TxnOutcome, ErrorCode> {
        let id = self.find(path).ok_or(ErrorCode::NO_NODE)?;
        let old_len = self.nodes.get(id).data_len();
        let version = DataVersion {
            mzxid: header.zxid,
            mtime: header.time_ms,
            version,
        };
        self.set_node_data(path, id, data, version);
        self.read_quota_text(path, id);
        let stat = self.stat(id);
        let old_len = i64::try_from(old_len).unwrap_or(i64::MAX);
        self.add_quota_usage(path, 0, i64::from(stat.data_length) - old_len);
        self.collect_change(collector, ZnodeChangeKind::DataChanged, path, id);
        Ok(TxnOutcome::Changed(stat))
    }

    fn set_acl(&mut self, path: &str, acl: &[Acl], version: i32) -> Result<TxnOutcome, ErrorCode> {
        let id = self.find(path).ok_or(ErrorCode::NO_NODE)?;
        let acl = self.acls.acquire(acl);
        self.replace_acl(id, acl);
        self.change_stat(id, |stat| stat.aversion = version);
        Ok(TxnOutcome::Changed(self.stat(id)))
    }

    /// Deletes the paths that the transaction lists, and then all other ephemerals of the session.
    fn close_session(
        &mut self,
        session: SessionId,
        listed: &[String],
        zxid: Zxid,
        collector: &mut OptionalCollector<'_, '_>,
    ) {
        for path in listed {
            let _missing_in_a_replay = self.delete(path, zxid, collector);
        }
        let mut paths = PathBuilder::default();
        while self
            .delete_next_ephemeral(session, zxid, &mut paths, collector)
            .is_some()
        {}
    }

    /// Deletes one ephemeral of the session. Returns its steps, or `None` if none is left. Only one
    /// path at a time is in memory, because there can be many long ones.
    fn delete_next_ephemeral(
        &mut self,
        session: SessionId,
        zxid: Zxid,
        paths: &mut PathBuilder,
        collector: &mut OptionalCollector<'_, '_>,
    ) -> Option<usize> {
        let id = self.ephemeral_ids(session).next()?;
        let path = paths.path_of(self.node(id));
        self.raise_pzxid(self.nodes.get(id).parent, zxid);
        self.delete_subtree(&path, id, collector);
        Some(change_steps(&path))
    }

    fn raise_pzxid(&mut self, id: u32, zxid: Zxid) {
        let pzxid = self.nodes.get(id).extras().pzxid;
        if zxid > pzxid {
            self.change_stat(id, |stat| stat.pzxid = zxid);
        }
    }

    /// Raises the cversion of the parent after a creation. The transaction contains the new value,
    /// or −1 for one more than now. A lower value has no effect.
    fn raise_cversion(&mut self, parent: u32, cversion: i32, zxid: Zxid) {
        let present = self.nodes.get(parent).extras().cversion;
        let cversion = match cversion {
            -1 => present.wrapping_add(1),
            cversion => cversion,
        };
        if cversion > present {
            self.change_stat(parent, |stat| {
                stat.cversion = cversion;
                stat.pzxid = zxid;
            });
        }
    }

    fn replace_acl(&mut self, id: u32, acl: AclId) {
        let old = core::mem::replace(&mut self.nodes.get_mut(id).acl, acl);
        self.acls.release(old);
    }

    fn collect_change(
        &self,
        collector: &mut OptionalCollector<'_, '_>,
        kind: ZnodeChangeKind,
        path: &str,
        id: u32,
    ) {
        let Some(collector) = collector
            .as_mut()
            .filter(|collector| (collector.is_watched)(path))
        else {
            return;
        };
        let acl_of = |id| self.acls.get(self.nodes.get(id).acl).clone();
        let parent = if id == ROOT_ID {
            ROOT_ID
        } else {
            self.nodes.get(id).parent
        };
        collector.changes.push(ZnodeChange {
            kind,
            path: path.to_owned(),
            acl: acl_of(id),
            parent_acl: acl_of(parent),
        });
    }
}

/// The common fields of all transactions that create a node.
struct NewNode<'a> {
    path: &'a str,
    data: Option<&'a [u8]>,
    acl: &'a [Acl],
    owner: i64,
    parent_cversion: i32,
}

impl<'a> NewNode<'a> {
    fn new(
        path: &'a str,
        data: &'a Option<bytes::Bytes>,
        acl: &'a [Acl],
        owner: i64,
        parent_cversion: i32,
    ) -> Self {
        Self {
            path,
            data: data.as_deref(),
            acl,
            owner,
            parent_cversion,
        }
    }
}
