//! The state of the tree after all outstanding transactions (`outstandingChanges` of
//! `ZooKeeperServer`, 3.9.5). A transaction is outstanding from the time it is made until it is
//! applied.
//!
//! For each path, only the newest outstanding change is kept. It is removed when its transaction is
//! applied. If a request fails, its changes are undone. This also happens to the first operations
//! of a multi if a later one fails.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Bound;

use bytes::Bytes;
use hashbrown::HashTable;
use hashbrown::hash_table::Entry;
use smol_str::SmolStr;
use zk_proto::{SessionId, StatPersisted, Zxid};

use crate::ChangeCounts;
use crate::scheduler::cost::{change_steps, lookup_steps};
use crate::tree::{self, NodeDigest, PathBuilder, SharedAcl, Tree};
use crate::util::hash::PathHasher;

/// A znode after the outstanding changes.
#[derive(Debug, Clone)]
pub(super) struct PendingNode {
    pub(super) stat: StatPersisted,
    pub(super) child_count: usize,
    pub(super) acl: SharedAcl,
    pub(super) path_hash: PathHash,
    pub(super) digest: NodeDigest,
    pub(super) data_bytes: usize,
    /// The data of an outstanding write. `None` if the tree has the data.
    pub(super) written_data: Option<Bytes>,
}

/// The hash of a path in the table of changes. It is computed once, because a path can be long.
#[derive(Debug, Clone, Copy)]
pub(super) struct PathHash(u64);

#[derive(Debug)]
struct ChangeRecord {
    zxid: Zxid,
    /// `None` if the transaction deletes the znode.
    node: Option<PendingNode>,
}

/// The newest change of a path.
#[derive(Debug)]
struct LatestChange {
    path: SmolStr,
    /// The table grows without hashing the path again, because a path can be long.
    hash: u64,
    change: ChangeRecord,
}

/// One change, in the order in which the changes were made.
#[derive(Debug)]
struct QueuedChange {
    zxid: Zxid,
    path: SmolStr,
    hash: u64,
    /// The owner of the ephemeral, if the change creates one.
    ephemeral_owner: Option<SessionId>,
}

#[derive(Debug)]
pub(super) struct OutstandingChanges {
    changes: HashTable<LatestChange>,
    hasher: PathHasher,
    queue: VecDeque<QueuedChange>,
    /// The number of changes that were ever added.
    queued_total: u64,
    /// The number of outstanding creations of each ephemeral. A path can be created, deleted and
    /// created again.
    created_ephemerals: BTreeMap<(SessionId, SmolStr), usize>,
    /// Length of the paths of these creations for each session.
    ephemeral_bytes: BTreeMap<SessionId, usize>,
    has_digest: bool,
    digest: u64,
    undo: ChangeUndoLog,
}

/// The remaining ephemerals of a session that are still to be read, in the tree and in the
/// outstanding changes.
#[derive(Debug)]
pub(super) struct EphemeralCursor {
    session: SessionId,
    next: CursorPosition,
    paths: PathBuilder,
}

#[derive(Debug)]
enum CursorPosition {
    /// The next ephemeral is in the tree, with this number or a higher one. The outstanding ones
    /// follow later.
    InTree(u32),
    /// The next ephemeral is one whose creation is outstanding, with a path after this one.
    InOutstanding(SmolStr),
    End,
}

impl EphemeralCursor {
    pub(super) fn new(session: SessionId) -> Self {
        Self {
            session,
            next: CursorPosition::InTree(0),
            paths: PathBuilder::default(),
        }
    }

    pub(super) const fn session(&self) -> SessionId {
        self.session
    }

    pub(super) const fn has_next(&self) -> bool {
        !matches!(self.next, CursorPosition::End)
    }
}

/// The information to undo the changes of the current request: the changes that it has replaced,
/// and the digest before it.
#[derive(Debug, Default)]
struct ChangeUndoLog {
    is_recording: bool,
    digest: u64,
    replaced: Vec<Option<ChangeRecord>>,
}

impl OutstandingChanges {
    /// Begins without outstanding changes.
    pub(super) fn new(tree: &Tree, has_digest: bool) -> Self {
        Self {
            changes: HashTable::new(),
            hasher: PathHasher::new(tree.hash_key().clone()),
            queue: VecDeque::new(),
            queued_total: 0,
            created_ephemerals: BTreeMap::new(),
            ephemeral_bytes: BTreeMap::new(),
            has_digest,
            digest: tree.digest(),
            undo: ChangeUndoLog::default(),
        }
    }

    pub(super) fn counts(&self) -> ChangeCounts {
        ChangeCounts {
            prepared: self.queued_total,
            outstanding: self.queue.len() as u64,
        }
    }

    /// The digest of the whole tree after the outstanding changes, unless digests are off.
    pub(super) fn digest(&self) -> Option<u64> {
        self.has_digest.then_some(self.digest)
    }

    /// The znode at `path` after the outstanding changes. The path of the root is `/`.
    pub(super) fn node(&mut self, tree: &Tree, path: &str) -> Option<PendingNode> {
        let hash = self.hash_path(path);
        match self.latest_change(hash, path) {
            Some(change) => change.node.clone(),
            None => Some(PendingNode::new(tree.get(path)?, hash)),
        }
    }

    /// The hash for a new znode at `path`. `None` if a znode is there after the outstanding
    /// changes.
    pub(super) fn hash_if_vacant(&mut self, tree: &Tree, path: &str) -> Option<PathHash> {
        let hash = self.hash_path(path);
        let is_vacant = match self.latest_change(hash, path) {
            Some(change) => change.node.is_none(),
            None => tree.get(path).is_none(),
        };
        is_vacant.then_some(hash)
    }

    /// The zxid and the path of an outstanding change. The oldest one has the index 0.
    pub(super) fn change_at(&self, index: usize) -> Option<(Zxid, &SmolStr)> {
        let queued = self.queue.get(index)?;
        Some((queued.zxid, &queued.path))
    }

    fn hash_path(&mut self, path: &str) -> PathHash {
        PathHash(self.hasher.hash(path))
    }

    fn latest_change(&self, PathHash(hash): PathHash, path: &str) -> Option<&ChangeRecord> {
        let newest = self
            .changes
            .find(hash, |newest| newest.has_path(hash, path))?;
        Some(&newest.change)
    }

    /// Creates a znode. `owner` is the session of an ephemeral.
    pub(super) fn create(
        &mut self,
        zxid: Zxid,
        path: &str,
        node: PendingNode,
        owner: Option<SessionId>,
    ) {
        self.digest = self.digest.wrapping_add(node.digest.value().into());
        if let Some(session) = owner {
            *self.ephemeral_bytes.entry(session).or_default() += path.len();
            let key = (session, SmolStr::new(path));
            *self.created_ephemerals.entry(key).or_default() += 1;
        }
        self.record_change(zxid, path, node.path_hash, Some(node), owner);
    }

    /// Changes anything but the data of a znode. `node` is its state before, as returned by
    /// [`node`](Self::node).
    pub(super) fn update(
        &mut self,
        zxid: Zxid,
        path: &str,
        mut node: PendingNode,
        change: impl FnOnce(&mut PendingNode),
    ) {
        let before = node.stat;
        change(&mut node);
        let digest = node.digest.with_changed_stat(&before, &node.stat);
        self.replace(zxid, path, node, digest);
    }

    /// Replaces the data of a znode. `node` is its state before, as returned by
    /// [`node`](Self::node).
    pub(super) fn set_data(
        &mut self,
        (zxid, time_ms): (Zxid, i64),
        path: &str,
        mut node: PendingNode,
        data: Option<&Bytes>,
        version: i32,
    ) {
        node.stat.version = version;
        node.stat.mtime = time_ms;
        node.stat.mzxid = zxid;
        node.data_bytes = data.map_or(0, Bytes::len);
        node.written_data = Some(data.cloned().unwrap_or_default());
        let digest = self.node_digest(path, data, &node.stat);
        self.replace(zxid, path, node, digest);
    }

    /// The digest of a znode, unless digests are off.
    pub(super) fn node_digest(
        &self,
        path: &str,
        data: Option<&Bytes>,
        stat: &StatPersisted,
    ) -> NodeDigest {
        if self.has_digest {
            NodeDigest::of(path, data.map(Bytes::as_ref), stat)
        } else {
            NodeDigest::default()
        }
    }

    fn replace(&mut self, zxid: Zxid, path: &str, mut node: PendingNode, digest: NodeDigest) {
        self.digest = self.digest.wrapping_sub(node.digest.value().into());
        node.digest = digest;
        self.digest = self.digest.wrapping_add(node.digest.value().into());
        self.record_change(zxid, path, node.path_hash, Some(node), None);
    }

    /// Deletes a znode. `node` is its state before, as returned by [`node`](Self::node).
    pub(super) fn delete(&mut self, zxid: Zxid, path: &str, node: &PendingNode) {
        self.digest = self.digest.wrapping_sub(node.digest.value().into());
        self.record_change(zxid, path, node.path_hash, None, None);
    }

    fn record_change(
        &mut self,
        zxid: Zxid,
        path: &str,
        PathHash(hash): PathHash,
        node: Option<PendingNode>,
        ephemeral_owner: Option<SessionId>,
    ) {
        let change = ChangeRecord { zxid, node };
        let is_of_path = |newest: &LatestChange| newest.has_path(hash, path);
        let (path, replaced) = match self.changes.entry(hash, is_of_path, |newest| newest.hash) {
            Entry::Occupied(entry) => {
                let newest = entry.into_mut();
                let replaced = core::mem::replace(&mut newest.change, change);
                // If a transaction changes the same path several times, these changes are one
                // entry, and are undone together.
                if ephemeral_owner.is_none() && replaced.zxid == zxid {
                    return;
                }
                (newest.path.clone(), Some(replaced))
            }
            Entry::Vacant(entry) => {
                let path = SmolStr::new(path);
                entry.insert(LatestChange {
                    path: path.clone(),
                    hash,
                    change,
                });
                (path, None)
            }
        };
        self.queued_total += 1;
        self.queue.push_back(QueuedChange {
            zxid,
            path,
            hash,
            ephemeral_owner,
        });
        if self.undo.is_recording {
            self.undo.replaced.push(replaced);
        }
    }

    /// Removes the changes of this transaction and of all earlier ones, because they are applied to
    /// the tree. Returns `false` if it stopped after about `steps_max` steps and some changes are
    /// left.
    pub(super) fn on_applied(&mut self, zxid: Zxid, steps_max: usize) -> bool {
        let mut steps = 0;
        while steps < steps_max {
            let Some(queued) = self.queue.pop_front_if(|queued| queued.zxid <= zxid) else {
                return true;
            };
            steps += lookup_steps(&queued.path);
            if let Ok(entry) = self
                .changes
                .find_entry(queued.hash, |newest| queued.has_same_path(newest))
                && entry.get().change.zxid == queued.zxid
            {
                entry.remove();
            }
            self.untrack_ephemeral(queued);
        }
        false
    }

    /// Begins a request whose changes can be undone.
    pub(super) fn begin_request(&mut self) {
        self.undo.is_recording = true;
        self.undo.digest = self.digest;
    }

    /// Ends the request that [`begin_request`](Self::begin_request) began, and keeps its changes.
    pub(super) fn finish_request(&mut self) {
        self.undo.is_recording = false;
        self.undo.replaced.clear();
    }

    /// Undoes the changes since [`begin_request`](Self::begin_request).
    pub(super) fn roll_back(&mut self) {
        self.digest = self.undo.digest;
        while let Some(replaced) = self.undo.replaced.pop() {
            let queued = self.queue.pop_back().expect("each change is queued");
            let entry = self
                .changes
                .find_entry(queued.hash, |newest| queued.has_same_path(newest));
            let entry = entry.expect("a change stays until its transaction is applied");
            match replaced {
                Some(change) => entry.into_mut().change = change,
                None => drop(entry.remove()),
            }
            self.untrack_ephemeral(queued);
        }
    }

    fn untrack_ephemeral(&mut self, queued: QueuedChange) {
        let Some(session) = queued.ephemeral_owner else {
            return;
        };
        let bytes = self.ephemeral_bytes.get_mut(&session);
        let bytes = bytes.expect("queued changes are counted");
        *bytes -= queued.path.len();
        if *bytes == 0 {
            self.ephemeral_bytes.remove(&session);
        }
        let key = (session, queued.path);
        let count = self
            .created_ephemerals
            .get_mut(&key)
            .expect("queued changes are counted");
        *count -= 1;
        if *count == 0 {
            self.created_ephemerals.remove(&key);
        }
    }

    /// Length of the paths of the session's ephemerals, in the tree and in outstanding creations.
    /// Outstanding deletions are not subtracted.
    pub(super) fn ephemeral_path_bytes(&self, tree: &Tree, session: SessionId) -> usize {
        let pending = self.ephemeral_bytes.get(&session).copied();
        tree.ephemeral_path_bytes(session) + pending.unwrap_or_default()
    }

    /// The next ephemerals of the session, with their paths. Returns as many as about `steps_max`
    /// steps can read.
    pub(super) fn next_ephemerals(
        &mut self,
        tree: &Tree,
        owned: &mut EphemeralCursor,
        steps_max: usize,
    ) -> Vec<(String, PendingNode)> {
        let (mut found, mut steps) = (Vec::new(), 0);
        while steps < steps_max
            && let Some((path, node)) = self.next_ephemeral_candidate(tree, owned)
        {
            steps += change_steps(&path);
            let node = node.filter(|node| node.stat.ephemeral_owner == owned.session.0);
            found.extend(node.map(|node| (path, node)));
        }
        found
    }

    /// The next path at which the session owns a znode or has created one, with the znode after the
    /// outstanding changes. These can also have deleted the znode, or replaced it with one of
    /// another owner.
    fn next_ephemeral_candidate(
        &mut self,
        tree: &Tree,
        owned: &mut EphemeralCursor,
    ) -> Option<(String, Option<PendingNode>)> {
        let session = owned.session;
        if let CursorPosition::InTree(from) = owned.next {
            if let Some((id, node)) = tree.first_ephemeral_from(session, from) {
                owned.next = CursorPosition::InTree(id + 1);
                let path = owned.paths.path_of(node);
                let hash = self.hash_path(&path);
                let node = match self.latest_change(hash, &path) {
                    Some(change) => change.node.clone(),
                    None => Some(PendingNode::new(node, hash)),
                };
                return Some((path, node));
            }
            owned.next = CursorPosition::InOutstanding(SmolStr::default());
        }
        let CursorPosition::InOutstanding(last) = &owned.next else {
            return None;
        };
        let after = (Bound::Excluded((session, last.clone())), Bound::Unbounded);
        let created = self
            .created_ephemerals
            .range(after)
            .map(|(created, _)| created);
        let mut created = created.take_while(|(owner, _)| *owner == session);
        let Some((_, path)) = created.next() else {
            owned.next = CursorPosition::End;
            return None;
        };
        let path = path.clone();
        owned.next = CursorPosition::InOutstanding(path.clone());
        let in_tree = tree.get(&path);
        let is_in_tree =
            in_tree.is_some_and(|node| node.persisted_stat().ephemeral_owner == session.0);
        let hash = self.hash_path(&path);
        let change = self.latest_change(hash, &path).filter(|_| !is_in_tree);
        let node = change.and_then(|change| change.node.clone());
        Some((path.as_str().into(), node))
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.changes.is_empty()
            && self.queue.is_empty()
            && self.created_ephemerals.is_empty()
            && self.ephemeral_bytes.is_empty()
    }
}

impl LatestChange {
    fn has_path(&self, hash: u64, path: &str) -> bool {
        self.hash == hash && self.path == path
    }
}

impl QueuedChange {
    /// Whether `newest` is a change of the same path. A queued change usually shares the memory of
    /// a long path with the table, so comparing the addresses is enough.
    fn has_same_path(&self, newest: &LatestChange) -> bool {
        core::ptr::eq(self.path.as_str(), newest.path.as_str())
            || newest.has_path(self.hash, &self.path)
    }
}

impl PendingNode {
    fn new(node: tree::NodeRef<'_>, path_hash: PathHash) -> Self {
        Self {
            stat: node.persisted_stat(),
            child_count: node.num_children(),
            acl: node.acl().clone(),
            path_hash,
            digest: node.node_digest(),
            data_bytes: node.data().map_or(0, <[u8]>::len),
            written_data: None,
        }
    }
}
