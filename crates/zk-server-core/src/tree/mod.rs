//! The data tree: znodes with their ACLs, ephemerals, quotas and the digest, and the effects of
//! transactions on them (`DataTree`, 3.9.5).
//!
//! The tree does not know sessions, watches or permissions. Transactions are checked before they
//! are applied here. The tree returns their changes, so that the caller can send watch events.
//!
//! ```text
//! Tree ── nodes ──> pages of NodeRecords, linked parent, first child, siblings
//!  ├── child_index ─> (parent, name) → node
//!  ├── acls ──────> number → list
//!  └── ephemerals, containers, ttl_nodes: numbers of nodes
//! TreeView = the pages at one moment; the tree copies a shared page before it changes it
//! ```

mod acl;
mod apply;
mod arena;
mod digest;
mod fuzzy;
mod load;
mod log_tail;
mod lookup;
mod node;
mod node_batch;
mod order;
mod quota;
mod read;
mod recent_directories;
mod restore;
pub(crate) mod size;
mod view;

use alloc::collections::{BTreeMap, BTreeSet};
use core::fmt;

use zk_proto::quota::{QUOTA_PATH, QuotaText};
use zk_proto::{Acl, EphemeralOwner, Id, Perms, SessionId, StatPersisted, Zxid};

use crate::util::hash::HashKey;
use acl::{AclCache, AclId};
use arena::NO_SLOT;
use node::{DataVersion, NAME_BYTES_MAX, NodeArena, NodeExtras, NodeRecord};
use recent_directories::RecentDirectories;

pub use acl::SharedAcl;
pub(crate) use acl::WeakAcl;
pub(crate) use apply::ApplyProgress;
pub use apply::{ApplyResult, TxnOutcome, ZnodeChange, ZnodeChangeKind};
pub(crate) use digest::NodeDigest;
pub use digest::node_digest;
pub(crate) use fuzzy::FuzzyDigestCheck;
pub use fuzzy::FuzzyRange;
pub use load::{LogReplay, RecoveredState, RecoveryError, TreeLoader};
pub use log_tail::LogTail;
pub(crate) use lookup::ChildIndex;
pub(crate) use node::client_stat;
pub use node_batch::NodeBatch;
pub use quota::Quota;
pub(crate) use quota::QuotaNode;
pub(crate) use read::{ChildCursor, NodeView, PathBuilder, ReaperCursor, ViewedNode};
pub use read::{ChildNames, NodeRef};
pub use view::{NodeWalk, TreeView};

/// The znode that shows the membership of the ensemble to clients.
pub(crate) const CONFIG_PATH: &str = "/zookeeper/config";

/// The number of the root, which is always the first node of a tree.
const ROOT_ID: u32 = 0;

/// The settings of a tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct TreeOptions {
    /// Whether znodes with a time to live exist (`zookeeper.extendedTypesEnabled`).
    pub extended_types: bool,
    /// Seed of the secret key of the hash tables. Clients must not be able to guess it. Otherwise
    /// they could choose names that all have the same hash.
    pub hash_seed: u64,
}

/// The data tree.
pub struct Tree {
    options: TreeOptions,
    nodes: NodeArena,
    child_index: ChildIndex,
    recent_directories: RecentDirectories,
    acls: AclCache,
    ephemerals: BTreeMap<SessionId, SessionEphemerals>,
    ephemeral_count: usize,
    containers: BTreeSet<u32>,
    ttl_nodes: BTreeSet<u32>,
    /// The parents whose children are out of order, with the oldest czxid that is out of place.
    /// It is empty between two transactions.
    unsorted: BTreeMap<u32, Zxid>,
    /// The nodes with a lower sequence number than their predecessor, each after its parent.
    out_of_sequence: BTreeSet<(u32, u32)>,
    /// The znodes with a time to live that transactions have created and deleted in this tree.
    pub(crate) ttl_nodes_created: u64,
    pub(crate) ttl_nodes_deleted: u64,
    /// The number of `/zookeeper/quota`, if that node exists.
    quota_root: Option<u32>,
    /// The parsed content of the limits and statistics nodes of quotas.
    quota_texts: BTreeMap<u32, QuotaText>,
    digest: u64,
    /// Sum of the lengths of all paths, in UTF-16 units, and of all data, in bytes.
    content_size: u64,
    /// The memory of all znodes.
    znode_bytes: usize,
    /// The last transaction in the newest view of a snapshot.
    viewed_zxid: Zxid,
    /// The names and data in [`superseded_bytes`](Self::superseded_bytes).
    superseded_body_bytes: u64,
    last_zxid: Zxid,
}

/// The ephemerals of one session.
#[derive(Default)]
struct SessionEphemerals {
    ids: BTreeSet<u32>,
    /// Length of the paths of these ephemerals.
    path_bytes: usize,
}

impl Tree {
    /// The tree of a new ensemble: the root, `/zookeeper`, `/zookeeper/quota` and
    /// `/zookeeper/config`.
    #[must_use]
    pub fn new(options: TreeOptions) -> Self {
        let stat = StatPersisted::default();
        let mut tree = Self::without_nodes(options);
        tree.insert_root(NodeRecord::new("", "", Some(&[]), stat), AclId::OPEN);
        for path in ["/zookeeper", "/zookeeper/quota"] {
            let child_key =
                split_path(path).and_then(|(parent, name)| Some((tree.find(parent)?, name)));
            let (parent, name) = child_key.expect("parents come first");
            tree.insert(path, parent, name, Some(&[]), AclId::OPEN, stat);
        }
        tree.insert_config().expect("its parent was inserted above");
        tree
    }

    /// Inserts `/zookeeper/config`, which every client may read. Returns `None` if its parent does
    /// not exist.
    fn insert_config(&mut self) -> Option<u32> {
        let (parent, name) = split_path(CONFIG_PATH)?;
        let parent = self.find(parent)?;
        let acl = self.acls.acquire(&[Acl::new(Perms::READ, Id::anyone())]);
        let stat = StatPersisted {
            aversion: -1,
            ..StatPersisted::default()
        };
        let id = self.insert(CONFIG_PATH, parent, name, Some(&[]), acl, stat);
        self.repair_order();
        Some(id)
    }

    /// The key of the tree's hash tables, for other tables whose keys are chosen by clients.
    pub(crate) const fn hash_key(&self) -> &HashKey {
        self.child_index.hash_key()
    }

    /// The distinct ACLs of all nodes, except the open ACL.
    pub(crate) fn acls(&self) -> impl Iterator<Item = &SharedAcl> {
        self.acls.iter()
    }

    /// Returns the tree, and leaves a placeholder that has only the root's ACL, the last zxid and
    /// the counters of TTL nodes.
    pub(crate) fn take(&mut self) -> Self {
        let mut placeholder = Self::without_nodes(self.options);
        let root = self.get("/").expect("every tree has a root");
        let acl = placeholder.acls.acquire(root.acl());
        let record = NodeRecord::new("", "", None, StatPersisted::default());
        placeholder.insert_root(record, acl);
        placeholder.last_zxid = self.last_zxid;
        placeholder.ttl_nodes_created = self.ttl_nodes_created;
        placeholder.ttl_nodes_deleted = self.ttl_nodes_deleted;
        core::mem::replace(self, placeholder)
    }

    /// A tree without any node.
    fn without_nodes(options: TreeOptions) -> Self {
        let key = HashKey::new(options.hash_seed);
        Self {
            options,
            nodes: NodeArena::new(),
            child_index: ChildIndex::new(key.clone()),
            recent_directories: RecentDirectories::new(),
            acls: AclCache::new(key),
            ephemerals: BTreeMap::new(),
            ephemeral_count: 0,
            containers: BTreeSet::new(),
            ttl_nodes: BTreeSet::new(),
            unsorted: BTreeMap::new(),
            out_of_sequence: BTreeSet::new(),
            ttl_nodes_created: 0,
            ttl_nodes_deleted: 0,
            quota_root: None,
            quota_texts: BTreeMap::new(),
            digest: 0,
            content_size: 0,
            znode_bytes: 0,
            viewed_zxid: Zxid::ZERO,
            superseded_body_bytes: 0,
            last_zxid: Zxid::ZERO,
        }
    }

    /// The number of the node at `path`. Both `"/"` and `""` name the root.
    fn find(&self, path: &str) -> Option<u32> {
        match split_path(path) {
            // The parent of `//a` is not the root.
            None | Some(("/", _)) => self.child_index.find_path(self.nodes.pages(), path),
            Some((parent, name)) => self.child(self.find_directory(parent)?, name),
        }
    }

    /// Like [`find`](Self::find), for the parent of a node.
    #[inline]
    fn find_directory(&self, path: &str) -> Option<u32> {
        if path.is_empty() {
            return Some(ROOT_ID);
        }
        let look_up = || self.child_index.find_path(self.nodes.pages(), path);
        self.recent_directories.find(path, look_up)
    }

    #[inline]
    fn child(&self, parent: u32, name: impl AsRef<[u8]>) -> Option<u32> {
        self.child_index
            .find(self.nodes.pages(), parent, name.as_ref())
    }

    fn insert_root(&mut self, mut record: NodeRecord, acl: AclId) {
        record.acl = acl;
        let root = self.nodes.insert(record);
        assert_eq!(root, ROOT_ID, "the root is the first node");
        self.add_to_totals("", root);
    }

    /// Adds a node at a position where there is none. The caller has acquired `acl` for it.
    fn insert(
        &mut self,
        path: &str,
        parent: u32,
        name: &str,
        data: Option<&[u8]>,
        acl: AclId,
        stat: StatPersisted,
    ) -> u32 {
        let id = self.insert_unindexed(path, parent, NodeRecord::new(path, name, data, stat), acl);
        self.child_index.insert(self.nodes.pages(), id);
        let bytes = self.nodes.get(id).data_len() as i64;
        self.update_ancestor_counts(id, 1, bytes);
        id
    }

    /// Adds a node without counting it in its ancestors and without adding it to `child_index`.
    fn insert_unindexed(
        &mut self,
        path: &str,
        parent: u32,
        mut record: NodeRecord,
        acl: AclId,
    ) -> u32 {
        record.parent = parent;
        record.acl = acl;
        let id = node::insert(&mut self.nodes, record);
        self.check_order(id);
        match self.ephemeral_owner(id) {
            EphemeralOwner::Persistent => {}
            EphemeralOwner::Container => {
                self.containers.insert(id);
            }
            EphemeralOwner::Ttl(_) => {
                self.ttl_nodes.insert(id);
            }
            EphemeralOwner::Session(session) => {
                let owned = self.ephemerals.entry(session).or_default();
                owned.ids.insert(id);
                owned.path_bytes += path.len();
                self.ephemeral_count += 1;
            }
        }
        self.add_to_totals(path, id);
        self.read_quota_text(path, id);
        id
    }

    fn add_to_totals(&mut self, path: &str, id: u32) {
        if path == QUOTA_PATH {
            self.quota_root = Some(id);
        }
        let record = self.nodes.get(id);
        self.digest = self.digest.wrapping_add(record.digest().value().into());
        self.znode_bytes += record.memory_bytes();
        self.content_size += (utf16_len(path) + record.data_len()) as u64;
    }

    /// Updates the counts of the ancestors after a change of a node.
    fn update_ancestor_counts(&mut self, id: u32, nodes: i32, bytes: i64) {
        let mut at = self.nodes.get(id).parent;
        while at != NO_SLOT {
            let ancestor = self.nodes.get_mut(at);
            at = ancestor.parent;
            let extras = ancestor.extras_mut();
            extras.descendant_count = extras.descendant_count.wrapping_add_signed(nodes);
            extras.descendant_bytes = extras.descendant_bytes.wrapping_add_signed(bytes);
        }
    }

    /// Removes a node without children.
    fn remove(&mut self, path: &str, id: u32) {
        let bytes = self.nodes.get(id).data_len() as i64;
        self.update_ancestor_counts(id, -1, -bytes);
        let record = self.nodes.get(id);
        assert_eq!(
            record.extras().child_count,
            0,
            "a node with children cannot be removed"
        );
        self.digest = self.digest.wrapping_sub(record.digest().value().into());
        self.znode_bytes -= record.memory_bytes();
        self.content_size -= (utf16_len(path) + record.data_len()) as u64;
        self.child_index.remove(self.nodes.pages(), id);
        match self.ephemeral_owner(id) {
            EphemeralOwner::Persistent => {}
            EphemeralOwner::Container => {
                self.containers.remove(&id);
            }
            EphemeralOwner::Ttl(_) => {
                self.ttl_nodes.remove(&id);
                self.ttl_nodes_deleted += 1;
            }
            EphemeralOwner::Session(session) => {
                let owned = self.ephemerals.get_mut(&session);
                let owned = owned.expect("the index contains the owner of every ephemeral");
                owned.ids.remove(&id);
                owned.path_bytes -= path.len();
                if owned.ids.is_empty() {
                    self.ephemerals.remove(&session);
                }
                self.ephemeral_count -= 1;
            }
        }
        if self.quota_root == Some(id) {
            self.quota_root = None;
        }
        self.quota_texts.remove(&id);
        self.unsorted.remove(&id);
        let removed = node::remove(&mut self.nodes, id);
        self.superseded_body_bytes += removed.viewed_body_bytes(self.viewed_zxid);
        self.recent_directories.forget(path, id);
        self.acls.release(removed.acl);
        if !self.out_of_sequence.is_empty() {
            self.out_of_sequence.remove(&(removed.parent, id));
            if removed.next_sibling != NO_SLOT {
                self.check_sequence(removed.next_sibling);
            }
        }
    }

    /// Changes a node's data, and the totals that depend on it.
    fn set_node_data(&mut self, path: &str, id: u32, data: Option<&[u8]>, version: DataVersion) {
        let record = self.nodes.get_mut(id);
        let old_length = record.shared_bytes().len();
        self.superseded_body_bytes += record.viewed_body_bytes(self.viewed_zxid);
        self.digest = self.digest.wrapping_sub(record.digest().value().into());
        record.set_data(path, data, version);
        self.digest = self.digest.wrapping_add(record.digest().value().into());
        let length = record.shared_bytes().len();
        if length != old_length {
            self.znode_bytes += size::body_bytes(length);
            self.znode_bytes -= size::body_bytes(old_length);
            let growth = length as i64 - old_length as i64;
            self.content_size = self.content_size.wrapping_add_signed(growth);
            self.update_ancestor_counts(id, 0, growth);
        }
    }

    /// Changes a node's stat, and the totals that depend on it.
    fn change_stat(&mut self, id: u32, change: impl FnOnce(&mut NodeExtras)) {
        let record = self.nodes.get_mut(id);
        self.znode_bytes += size::extras_growth(&record.persisted_stat());
        self.digest = self.digest.wrapping_sub(record.digest().value().into());
        record.change_stat(change);
        self.digest = self.digest.wrapping_add(record.digest().value().into());
        self.znode_bytes -= size::extras_growth(&record.persisted_stat());
    }

    fn ephemeral_owner(&self, id: u32) -> EphemeralOwner {
        let raw = self.nodes.get(id).extras().ephemeral_owner;
        EphemeralOwner::from_raw(raw, self.options.extended_types)
    }
}

/// Shows counts and the digest instead of all nodes.
impl fmt::Debug for Tree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tree")
            .field("last_zxid", &self.last_zxid)
            .field("nodes", &self.nodes.len())
            .field("digest", &format_args!("{:#x}", self.digest))
            .finish_non_exhaustive()
    }
}

/// Splits a path into the parent's path and the name. `None` for the root and for text that cannot
/// be the path of a node.
fn split_path(path: &str) -> Option<(&str, &str)> {
    let slash = memchr::memrchr(b'/', path.as_bytes())?;
    let (parent, name) = (path.get(..slash)?, path.get(slash + 1..)?);
    (1..=NAME_BYTES_MAX)
        .contains(&name.len())
        .then_some((parent, name))
}

/// The length of a text as Java counts it, in UTF-16 units.
fn utf16_len(text: &str) -> usize {
    // `str::is_ascii` checks the last 31 bytes one by one, and takes four times as long for a path.
    let (words, rest) = text.as_bytes().as_chunks();
    let is_ascii = |word: &[u8; 8]| u64::from_ne_bytes(*word) & 0x8080_8080_8080_8080 == 0;
    if words.iter().all(is_ascii) && rest.is_ascii() {
        text.len()
    } else {
        text.encode_utf16().count()
    }
}

#[cfg(test)]
mod tests;
