//! Builds the tree from the files on disk: first from a snapshot, then from the log after it.

use alloc::borrow::ToOwned as _;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use zk_proto::quorum::EnsembleConfig;
use zk_proto::{
    Acl, EphemeralOwner, Id, OpCode, Perms, Record as _, SessionId, SnapshotNode, SnapshotSession,
    Txn, TxnDigest, TxnHeader, TxnRecord, Zxid,
};

use super::acl::AclId;
use super::lookup::UnindexedNodes;
use super::node_batch::{NodeBatch, UnlinkedNode};
use super::{FuzzyDigestCheck, FuzzyRange, LogTail, ROOT_ID, Tree, TreeOptions, split_path};
use crate::RecoverySize;
use crate::history::unapplied_txn::UnappliedTxn;

/// The reason why the files on disk do not give a valid tree.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RecoveryError {
    /// The first node of a snapshot is not the root.
    #[error("snapshot starts with {path:?}, expected the root")]
    NoRoot {
        /// The path of the first node. `None` if there are no nodes.
        path: Option<String>,
    },
    /// The snapshot does not contain a node's parent, or contains it after the node.
    #[error("snapshot has {path:?} before its parent")]
    NoParent {
        /// The node's path.
        path: String,
    },
    /// The snapshot contains a path twice.
    #[error("snapshot has {path:?} twice")]
    Duplicate {
        /// The path.
        path: String,
    },
    /// Transactions may be missing in the log. Either the zxids have a gap, and no digest proves
    /// that nothing is missing, or the zxids go back.
    #[error("the log skips from {after} to {seen}")]
    Gap {
        /// The transaction before.
        after: Zxid,
        /// The transaction that follows in the log.
        seen: Zxid,
    },
    /// Transactions are missing in the log. The zxids have a gap, and the digest after it is the
    /// first one that differs from the tree's.
    #[error(
        "the log skips from {after} to {seen}, and the digest shows that transactions in between \
         are missing"
    )]
    LostTxns {
        /// The transaction before.
        after: Zxid,
        /// The transaction that follows in the log.
        seen: Zxid,
    },
}

/// Builds a tree from a snapshot. The caller adds its parts in the order of the file: sessions,
/// ACLs, nodes.
#[derive(Debug)]
pub struct TreeLoader {
    tree: Tree,
    sessions: BTreeMap<SessionId, i32>,
    /// The ACLs by their numbers in the snapshot. The loader counts as one user of each ACL.
    /// Otherwise an ACL would be removed before the nodes that use it are loaded.
    acls: BTreeMap<i64, AclId>,
    /// The ACL for nodes whose own ACL is missing in the snapshot. The loader counts as one user of
    /// it.
    deny_all_acl: Option<AclId>,
    /// The path of the last added node.
    path: String,
    /// The last added node and its ancestors, beginning with the root.
    ancestors: Vec<AncestorNode>,
    unindexed: UnindexedNodes,
}

/// A node on the path from the root to the last added node.
#[derive(Debug)]
struct AncestorNode {
    /// The length of the node's path, which is the beginning of [`TreeLoader::path`].
    path_len: usize,
    id: u32,
    /// The added descendants that are not counted in the node's record yet. Those in the subtree of
    /// its child on the stack are not included yet.
    descendants: DescendantCounts,
}

#[derive(Debug, Default)]
struct DescendantCounts {
    nodes: u32,
    bytes: u64,
}

impl AncestorNode {
    fn new(path_len: usize, id: u32) -> Self {
        let descendants = DescendantCounts::default();
        Self {
            path_len,
            id,
            descendants,
        }
    }
}

/// Replays a log on top of a snapshot.
#[derive(Debug)]
pub struct LogReplay {
    recovered: RecoveredState,
    deny_all_acl: Option<AclId>,
    snapshot_zxid: Zxid,
    /// Set while the tree may contain changes of later transactions.
    fuzzy: Option<FuzzyRange>,
    accepts_zxid_gaps: bool,
    /// Set if transactions may be missing before the next one.
    has_possible_gap: bool,
    /// The transactions after this one form the tail. `None` applies the whole log.
    committed_zxid: Option<Zxid>,
    tail_bytes_max: usize,
}

/// The result of comparing digests after a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DigestCheck {
    /// There is no digest to compare with.
    Unknown,
    Match,
    Mismatch,
}

/// The state that recovery has found on disk.
#[derive(Debug)]
pub struct RecoveredState {
    /// The tree before the tail. All ephemerals of sessions that are not open are deleted.
    pub tree: Tree,
    /// The transactions that are not applied: see [`LogReplay::keep_tail_after`].
    pub tail: LogTail,
    /// The open sessions with their timeouts in ms.
    pub sessions: BTreeMap<SessionId, i32>,
    /// The last transaction in the log, which may be in the tail.
    pub last_zxid: Zxid,
    /// The header of the last applied transaction. If the snapshot contains that transaction, the
    /// code that reads the files sets this field.
    pub last_txn: Option<TxnHeader>,
    /// The membership before the last applied reconfig. It is still the active one if that
    /// reconfig is not committed.
    pub previous_config: Option<EnsembleConfig>,
    /// Number of nodes without an ACL, because neither the snapshot nor the log contains it. This
    /// can happen with a fuzzy snapshot. Nobody has any permission on such a node.
    pub nodes_without_acl: usize,
    /// The path of a deleted node with a time to live. This happens if extended types are off: such
    /// a node then looks like the ephemeral of a session that is not open.
    pub deleted_ttl_path: Option<String>,
    /// The path of a deleted node whose owner is a time to live in the layout of 3.5.3. A closed
    /// session of the servers 128 to 143 looks the same.
    pub deleted_353_ttl_path: Option<String>,
    /// Number of digests on disk that differ from the tree's.
    pub digest_mismatches: u64,
    /// The transaction after which the first digest differed.
    pub first_digest_mismatch: Option<Zxid>,
    /// Whether the digests show that transactions are missing that the log of this server once
    /// contained.
    pub lacks_txns: bool,
    /// Number of gaps in the zxids of the log that were accepted.
    pub zxid_gaps: u64,
    /// The transactions before and after the first gap.
    pub first_zxid_gap: Option<(Zxid, Zxid)>,
    /// Set if the tree may contain changes of transactions after the last one.
    pub fuzzy: Option<FuzzyRange>,
    /// The size of the files. [`LogReplay`] does not know it, so the code that reads the files sets
    /// this field.
    pub recovery_size: RecoverySize,
    /// The newest transaction that is known to be committed. The code that reads the files sets
    /// this field too.
    pub committed_zxid: Zxid,
}

impl TreeLoader {
    /// Creates a loader without sessions, ACLs and nodes.
    #[must_use]
    pub fn new(options: TreeOptions) -> Self {
        Self {
            tree: Tree::without_nodes(options),
            sessions: BTreeMap::new(),
            acls: BTreeMap::new(),
            deny_all_acl: None,
            path: String::new(),
            ancestors: Vec::new(),
            unindexed: UnindexedNodes::new(),
        }
    }

    /// Adds an open session.
    pub fn add_session(&mut self, session: SnapshotSession) {
        self.sessions.insert(session.id, session.timeout_ms);
    }

    /// Adds an ACL under its number in the snapshot.
    pub fn add_acl(&mut self, number: i64, list: &[Acl]) {
        let id = self.tree.acls.acquire(list);
        if let Some(replaced) = self.acls.insert(number, id) {
            self.tree.acls.release(replaced);
        }
    }

    /// Adds a node. This is fast if the nodes are in pre-order, as in all snapshots. Any other
    /// order with parents before children also works.
    ///
    /// # Errors
    /// [`RecoveryError`] if the tree cannot contain the node at its path.
    pub fn add_node(&mut self, node: &SnapshotNode<'_>) -> Result<(), RecoveryError> {
        self.link_node(node.path, UnlinkedNode::new(node))
    }

    /// Adds each node of a batch like [`add_node`](Self::add_node).
    ///
    /// # Errors
    /// [`RecoveryError`] if the tree cannot contain a node at its path.
    pub fn add_batch(&mut self, batch: NodeBatch) -> Result<(), RecoveryError> {
        let mut paths = batch.paths.as_str();
        for node in batch.nodes {
            let (path, later_paths) = paths.split_at(node.path_len);
            self.link_node(path, node)?;
            paths = later_paths;
        }
        Ok(())
    }

    fn link_node(&mut self, path: &str, node: UnlinkedNode) -> Result<(), RecoveryError> {
        if self.ancestors.is_empty() {
            return self.add_root(path, node);
        }
        let (parent, name) = match split_path(path) {
            Some((parent_path, name)) => (self.seek_parent(parent_path)?, name),
            None => (None, ""),
        };
        let parent = parent.ok_or_else(|| RecoveryError::NoParent {
            path: path.to_owned(),
        })?;
        let acl = self.node_acl(node.acl);
        let id = self.tree.insert_unindexed(path, parent, node.record, acl);
        let record = self.tree.nodes.get(id);
        self.unindexed.push(self.tree.hash_key(), id, record);
        self.path.truncate(path.len() - name.len() - 1);
        self.path.push('/');
        self.path.push_str(name);
        let above = self.ancestors.last_mut();
        let above = above.expect("the parent is on the stack");
        above.descendants.nodes += 1;
        above.descendants.bytes += record.data_len() as u64;
        self.ancestors.push(AncestorNode::new(path.len(), id));
        Ok(())
    }

    fn add_root(&mut self, path: &str, node: UnlinkedNode) -> Result<(), RecoveryError> {
        if !path.is_empty() {
            let path = Some(path.to_owned());
            return Err(RecoveryError::NoRoot { path });
        }
        let acl = self.node_acl(node.acl);
        self.tree.insert_root(node.record, acl);
        self.ancestors.push(AncestorNode::new(0, ROOT_ID));
        Ok(())
    }

    /// Finds the node at `path`, and sets `self.path` and `self.ancestors` to it.
    fn seek_parent(&mut self, path: &str) -> Result<Option<u32>, RecoveryError> {
        while let Some(&AncestorNode { path_len, id, .. }) = self.ancestors.last()
            && path_len >= path.len()
        {
            if self.path.get(..path_len) == Some(path) {
                return Ok(Some(id));
            }
            self.pop_ancestor();
        }
        self.index_nodes()?;
        let found = self.tree.find(path);
        if let Some(id) = found {
            while self.pop_ancestor() {}
            path.clone_into(&mut self.path);
            let (mut at, mut path_len) = (id, path.len());
            while at != ROOT_ID {
                self.ancestors.push(AncestorNode::new(path_len, at));
                let record = self.tree.nodes.get(at);
                path_len -= 1 + record.name_len();
                at = record.parent;
            }
            self.ancestors.push(AncestorNode::new(0, ROOT_ID));
            self.ancestors.reverse();
        }
        Ok(found)
    }

    /// Adds all loaded nodes to the lookup table. In pre-order this happens only once, at the end,
    /// because each parent is on the stack.
    fn index_nodes(&mut self) -> Result<(), RecoveryError> {
        let nodes = self.tree.nodes.pages();
        let extended = self.tree.child_index.extend(nodes, &mut self.unindexed);
        extended.map_err(|twice| RecoveryError::Duplicate {
            path: self.tree.path(twice),
        })
    }

    /// Removes the last node from the stack. Counts its added descendants in its record, and passes
    /// the counts on to its parent. Returns `false` if the stack is empty.
    fn pop_ancestor(&mut self) -> bool {
        let Some(AncestorNode {
            id, descendants, ..
        }) = self.ancestors.pop()
        else {
            return false;
        };
        if descendants.nodes > 0 {
            let extras = self.tree.nodes.get_mut(id).extras_mut();
            extras.descendant_count += descendants.nodes;
            extras.descendant_bytes += descendants.bytes;
            if let Some(above) = self.ancestors.last_mut() {
                above.descendants.nodes += descendants.nodes;
                above.descendants.bytes += descendants.bytes;
            }
        }
        true
    }

    fn node_acl(&mut self, number: i64) -> AclId {
        if number == AclId::OPEN.to_snapshot_id() {
            return AclId::OPEN;
        }
        if let Some(&id) = self.acls.get(&number) {
            self.tree.acls.add_ref(id);
            return id;
        }
        let nobody = [Acl::new(Perms::default(), Id::anyone())];
        let acls = &mut self.tree.acls;
        let denied = *self
            .deny_all_acl
            .get_or_insert_with(|| acls.acquire(&nobody));
        acls.add_ref(denied);
        denied
    }

    /// Ends the snapshot. The log is replayed from the transaction after `zxid`.
    ///
    /// `digest` comes from the end of the snapshot: a transaction, and the tree's digest after it.
    /// Zxid 0 there means that there is no digest, as in Apache's snapshots of an empty tree.
    ///
    /// # Errors
    /// [`RecoveryError::NoRoot`] if the snapshot contains no nodes, and
    /// [`RecoveryError::Duplicate`] if it contains a node twice.
    pub fn finish_snapshot(
        mut self,
        zxid: Zxid,
        digest: Option<(Zxid, TxnDigest)>,
    ) -> Result<LogReplay, RecoveryError> {
        if self.ancestors.is_empty() {
            return Err(RecoveryError::NoRoot { path: None });
        }
        self.index_nodes()?;
        for &id in self.acls.values() {
            self.tree.acls.release(id);
        }
        while self.pop_ancestor() {}
        self.tree.repair_order();
        self.tree.recount_quotas();
        self.tree.last_zxid = zxid;
        let mut replay = LogReplay::from_tree(self.tree, zxid);
        replay.recovered.sessions = self.sessions;
        replay.deny_all_acl = self.deny_all_acl;
        replay.fuzzy = Some(FuzzyRange::new(digest));
        replay.check_digest(zxid, None);
        Ok(replay)
    }
}

impl LogReplay {
    /// Begins with the tree of a new ensemble, if there is no snapshot.
    #[must_use]
    pub fn empty(options: TreeOptions) -> Self {
        Self::from_tree(Tree::new(options), Zxid::ZERO)
    }

    fn from_tree(tree: Tree, zxid: Zxid) -> Self {
        Self {
            recovered: RecoveredState {
                tree,
                tail: LogTail::default(),
                sessions: BTreeMap::new(),
                last_zxid: zxid,
                last_txn: None,
                previous_config: None,
                nodes_without_acl: 0,
                deleted_ttl_path: None,
                deleted_353_ttl_path: None,
                digest_mismatches: 0,
                first_digest_mismatch: None,
                lacks_txns: false,
                zxid_gaps: 0,
                first_zxid_gap: None,
                fuzzy: None,
                recovery_size: RecoverySize::default(),
                committed_zxid: Zxid::ZERO,
            },
            deny_all_acl: None,
            snapshot_zxid: zxid,
            fuzzy: None,
            accepts_zxid_gaps: false,
            has_possible_gap: false,
            committed_zxid: None,
            tail_bytes_max: 0,
        }
    }

    /// Also accepts gaps in the zxids of the log if no digest proves that nothing is missing.
    pub const fn accept_zxid_gaps(&mut self) {
        self.accepts_zxid_gaps = true;
    }

    /// Keeps the transactions after `committed_zxid` out of the tree. They are still applied if
    /// only their digests can verify the log, or if the tail needs more than `bytes_max`.
    pub const fn keep_tail_after(&mut self, committed_zxid: Zxid, bytes_max: usize) {
        self.tail_bytes_max = bytes_max;
        self.committed_zxid = Some(committed_zxid);
    }

    /// Notes that transactions may be missing here, at the end of an epoch. The next digest shows
    /// whether they are.
    pub fn mark_possible_gap(&mut self) {
        self.apply_tail(LogTail::pop);
        self.has_possible_gap = true;
    }

    /// See [`RecoveredState::lacks_txns`].
    #[must_use]
    pub fn lacks_txns(&self) -> bool {
        // After a snapshot without a digest, a mismatch stays a suspicion up to the end of the log.
        let suspected = self.fuzzy.and_then(|fuzzy| fuzzy.digest_mismatch_at());
        self.recovered.lacks_txns || self.has_possible_gap && suspected.is_some()
    }

    /// The last transaction so far.
    #[must_use]
    pub const fn last_zxid(&self) -> Zxid {
        self.recovered.last_zxid
    }

    /// Applies the next record of the log. Records up to the snapshot's zxid have no effect.
    ///
    /// Apache's server sometimes uses a zxid without logging a transaction. Such a gap is accepted
    /// if the next record contains a digest that matches the tree. Without a digest it is accepted
    /// only after [`accept_zxid_gaps`](Self::accept_zxid_gaps).
    ///
    /// # Errors
    /// [`RecoveryError::Gap`] if transactions may be missing before this one, and
    /// [`RecoveryError::LostTxns`] if they are missing. The tree cannot be used after an error.
    pub fn replay(&mut self, record: &TxnRecord) -> Result<(), RecoveryError> {
        let header = &record.header;
        let (after, seen) = (self.last_zxid(), header.zxid);
        if seen <= self.snapshot_zxid {
            return Ok(());
        }
        if seen <= after {
            return Err(RecoveryError::Gap { after, seen });
        }
        let begins_epoch = seen.epoch() > after.epoch() && seen.counter() == 1;
        let follows = seen == after.next() || begins_epoch;
        self.recovered.last_zxid = seen;
        // The copy shares no memory with the buffer of the log.
        if follows
            && self.belongs_to_tail(seen)
            && let Ok(copy) = UnappliedTxn::decode(record.to_bytes())
        {
            self.recovered.tail.push(copy);
            let bytes_max = self.tail_bytes_max;
            self.apply_tail(|tail| tail.pop_excess(bytes_max));
            return Ok(());
        }
        self.apply_tail(LogTail::pop);
        let differed = self.recovered.digest_mismatches > 0;
        let digest = record
            .digest
            .filter(|digest| digest.version == TxnDigest::VERSION);
        let checked = self.apply(header, &record.txn, digest.map(|digest| digest.tree_digest));
        if checked != DigestCheck::Unknown && core::mem::take(&mut self.has_possible_gap) {
            self.recovered.lacks_txns |= checked == DigestCheck::Mismatch && !differed;
        }
        if follows {
            return Ok(());
        }
        match checked {
            // All digests before the gap matched, so the gap is the reason for the difference.
            DigestCheck::Mismatch if !differed => {
                return Err(RecoveryError::LostTxns { after, seen });
            }
            DigestCheck::Unknown | DigestCheck::Mismatch if !self.accepts_zxid_gaps => {
                return Err(RecoveryError::Gap { after, seen });
            }
            _ => {}
        }
        self.recovered.zxid_gaps += 1;
        self.recovered.first_zxid_gap.get_or_insert((after, seen));
        Ok(())
    }

    /// Whether the next transaction can wait in the tail. The tree must be exact without it.
    fn belongs_to_tail(&self, zxid: Zxid) -> bool {
        self.committed_zxid.is_some_and(|committed| {
            let is_exact = self.fuzzy.is_none() || self.recovered.tree.last_zxid() == committed;
            zxid > committed && is_exact && !self.has_possible_gap
        })
    }

    /// Applies the transactions that `pop` takes from the tail.
    fn apply_tail(&mut self, pop: impl Fn(&mut LogTail) -> Option<UnappliedTxn>) {
        while let Some(oldest) = pop(&mut self.recovered.tail) {
            self.apply(&oldest.header, &oldest.txn, oldest.digest);
        }
    }

    fn apply(&mut self, header: &TxnHeader, txn: &Txn, digest: Option<u64>) -> DigestCheck {
        match *txn {
            Txn::CreateSession { timeout_ms } => {
                self.recovered.sessions.insert(header.session, timeout_ms);
            }
            Txn::CloseSession { .. } => {
                self.recovered.sessions.remove(&header.session);
            }
            Txn::SetData { .. } if header.op == OpCode::RECONFIG => {
                self.recovered.previous_config = self.recovered.tree.config();
            }
            _ => {}
        }
        self.recovered.last_txn = Some(*header);
        self.recovered.tree.replay(header, txn);
        self.check_digest(header.zxid, digest)
    }

    /// Ends the recovery, and returns its result.
    #[must_use]
    pub fn finish(mut self) -> RecoveredState {
        self.recovered.lacks_txns = self.lacks_txns();
        let recovered = &mut self.recovered;
        let is_open = |session| recovered.sessions.contains_key(&session);
        let tree = &mut recovered.tree;
        let is_ttl = |session: &SessionId| {
            let owner = EphemeralOwner::from_raw(session.0, true);
            matches!(owner, EphemeralOwner::Ttl(_)) && !is_open(*session)
        };
        let lost = tree.sessions_with_ephemerals().find(is_ttl);
        recovered.deleted_ttl_path = lost.and_then(|owner| tree.ephemerals_of(owner).next());
        // The highest bit is set, and the time has 60 bits (`EphemeralTypeEmulate353`, 3.9.5).
        let is_353_ttl =
            |session: &SessionId| session.0.cast_unsigned() >> 60 == 0b1000 && !is_open(*session);
        let lost = tree.sessions_with_ephemerals().find(is_353_ttl);
        recovered.deleted_353_ttl_path = lost.and_then(|owner| tree.ephemerals_of(owner).next());
        tree.delete_orphaned_ephemerals(is_open);
        if let Some(denied) = self.deny_all_acl {
            recovered.tree.acls.release(denied);
            recovered.nodes_without_acl = recovered.tree.acls.ref_count(denied);
        }
        recovered.fuzzy = self.fuzzy;
        self.recovered
    }

    /// Compares the tree's digest with those on disk, unless the tree may still be fuzzy.
    fn check_digest(&mut self, zxid: Zxid, of_record: Option<u64>) -> DigestCheck {
        let found = self.recovered.tree.digest();
        let differs_at = match self.fuzzy.take() {
            Some(fuzzy) => match fuzzy.check_digest(zxid, found, of_record) {
                FuzzyDigestCheck::StillFuzzy(still) => {
                    self.fuzzy = Some(still);
                    return DigestCheck::Unknown;
                }
                FuzzyDigestCheck::Match => return DigestCheck::Match,
                FuzzyDigestCheck::Mismatch(at) => at,
            },
            None => match of_record {
                None => return DigestCheck::Unknown,
                Some(expected) if expected == found => return DigestCheck::Match,
                Some(_) => zxid,
            },
        };
        let recovered = &mut self.recovered;
        recovered.digest_mismatches += 1;
        recovered.first_digest_mismatch.get_or_insert(differs_at);
        DigestCheck::Mismatch
    }
}

impl RecoveredState {
    /// The transaction after which the tree's digest differed from the one on disk. If the tree may
    /// still be fuzzy, later transactions can show that it is correct.
    #[must_use]
    pub fn digest_mismatch_at(&self) -> Option<Zxid> {
        let suspected = self.fuzzy.and_then(|fuzzy| fuzzy.digest_mismatch_at());
        self.first_digest_mismatch.or(suspected)
    }
}
