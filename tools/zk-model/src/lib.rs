//! A second, simple implementation of the znode tree, with which tests compare servers. It follows
//! ZooKeeper's guide, and shares no code with the server's tree. It keeps the whole history of each
//! znode.
//!
//! A test applies writes to the model in the order of their zxids, and the model returns the result
//! that each must have. The model answers reads for the state after any transaction.

mod apply;
mod choose;
mod extended;
mod inherited_acl;
mod quota;
mod read;
mod replies;
mod write;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;
use zk_proto::{Acl, Id, Perms, SessionId, Stat, StatPersisted, Zxid};

pub use choose::{choose_extended_op, choose_extended_read};
pub use read::{normalize_error, normalize_response};
pub use replies::ExpectedReplies;
pub use write::{TxnContext, failed_multi_results};

/// The tree, and the open sessions.
#[derive(Debug, Clone)]
pub struct TreeModel {
    nodes: BTreeMap<String, NodeHistory>,
    /// The open sessions, with their timeouts in milliseconds. The caller adds each new session.
    pub sessions: BTreeMap<SessionId, i32>,
    /// The ephemerals of the open sessions.
    ephemerals: BTreeMap<SessionId, BTreeSet<String>>,
    /// All changes, in the order of their transactions.
    pub changes: Vec<NodeChange>,
}

/// The znode in which clients read the membership.
pub const CONFIG_NODE: &str = "/zookeeper/config";
/// The znodes that the server makes itself. Clients cannot delete them.
const SYSTEM_NODES: [&str; 4] = ["/", "/zookeeper", "/zookeeper/config", "/zookeeper/quota"];
/// The `owner` value that marks a container.
const CONTAINER_OWNER: i64 = i64::MIN;

/// The history of a path.
#[derive(Debug, Default, Clone)]
struct NodeHistory {
    /// Each state, with the transaction that made it. `None` after a deletion.
    states: Vec<(Zxid, Option<NodeState>)>,
    /// Names of the children as of the last transaction.
    children: BTreeSet<String>,
    /// Creations (`true`) and deletions of children, with their transactions.
    child_changes: Vec<(Zxid, bool, String)>,
}

/// A znode.
#[derive(Debug, Clone)]
#[expect(missing_docs, reason = "most fields are those of Stat")]
pub struct NodeState {
    pub data: Option<Bytes>,
    pub acl: Rc<[Acl]>,
    pub czxid: Zxid,
    pub mzxid: Zxid,
    pub pzxid: Zxid,
    pub ctime: i64,
    pub mtime: i64,
    pub version: i32,
    /// The number of children that were ever created.
    pub children_created: i32,
    pub aversion: i32,
    /// The session that owns an ephemeral, or a value that marks a container or a time to live.
    pub owner: i64,
    /// The number of children.
    pub children: i32,
}

/// A change that a watch may report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeChange {
    /// The transaction that made the change.
    pub zxid: Zxid,
    /// The kind of the change.
    pub kind: NodeChangeKind,
    /// The path of the znode.
    pub path: String,
    /// Whether every client may read the znode.
    pub is_readable: bool,
    /// Whether every client may read the parent of the znode.
    pub is_parent_readable: bool,
}

/// The kind of a [`NodeChange`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeChangeKind {
    /// The znode was created.
    Created,
    /// The znode was deleted.
    Deleted,
    /// The data of the znode was written, or the membership has changed.
    DataChanged,
}

impl NodeState {
    fn new(zxid: Zxid, time_ms: i64, owner: i64, data: Option<Bytes>, acl: Rc<[Acl]>) -> Self {
        Self {
            data,
            acl,
            czxid: zxid,
            mzxid: zxid,
            pzxid: zxid,
            ctime: time_ms,
            mtime: time_ms,
            version: 0,
            children_created: 0,
            aversion: 0,
            owner,
            children: 0,
        }
    }

    /// The Stat as clients see it.
    ///
    /// # Panics
    /// Panics if the data is longer than 2 GiB.
    #[must_use]
    pub fn stat(&self) -> Stat {
        let data_bytes = self.data.as_ref().map_or(0, Bytes::len);
        Stat {
            czxid: self.czxid,
            mzxid: self.mzxid,
            ctime: self.ctime,
            mtime: self.mtime,
            version: self.version,
            cversion: self.children_created * 2 - self.children,
            aversion: self.aversion,
            // Clients do not see the owner values that mark containers and znodes with a time to
            // live.
            ephemeral_owner: if self.is_ephemeral(true) {
                self.owner
            } else {
                0
            },
            data_length: i32::try_from(data_bytes).expect("data is short"),
            num_children: self.children,
            pzxid: self.pzxid,
        }
    }

    /// The metadata as a snapshot contains it.
    #[must_use]
    pub fn persisted_stat(&self) -> StatPersisted {
        StatPersisted {
            czxid: self.czxid,
            mzxid: self.mzxid,
            ctime: self.ctime,
            mtime: self.mtime,
            version: self.version,
            cversion: self.children_created,
            aversion: self.aversion,
            ephemeral_owner: self.owner,
            pzxid: self.pzxid,
        }
    }

    /// Whether every client has one of these permissions.
    #[must_use]
    pub fn permits(&self, perms: Perms) -> bool {
        self.acl
            .iter()
            .any(|entry| entry.id.scheme == "world" && entry.perms.intersects(perms))
    }

    fn is_ephemeral(&self, extended_types: bool) -> bool {
        let owner = zk_proto::EphemeralOwner::from_raw(self.owner, extended_types);
        matches!(owner, zk_proto::EphemeralOwner::Session(_))
    }
}

impl Default for TreeModel {
    fn default() -> Self {
        Self::new()
    }
}

impl TreeModel {
    /// The tree before the first transaction.
    #[must_use]
    pub fn new() -> Self {
        let open: Rc<[Acl]> = Rc::new([Acl::open()]);
        let readable: Rc<[Acl]> = Rc::new([Acl::new(Perms::READ, Id::anyone())]);
        let mut nodes = BTreeMap::new();
        for (path, children) in [
            ("/", ["zookeeper"].as_slice()),
            ("/zookeeper", &["config", "quota"]),
            ("/zookeeper/config", &[]),
            ("/zookeeper/quota", &[]),
        ] {
            let data = Some(Bytes::new());
            let mut state = NodeState::new(Zxid::ZERO, 0, 0, data, Rc::clone(&open));
            if path == CONFIG_NODE {
                (state.acl, state.aversion) = (Rc::clone(&readable), -1);
            }
            state.children = i32::try_from(children.len()).expect("few children");
            let history = NodeHistory {
                states: vec![(Zxid::ZERO, Some(state))],
                children: children.iter().map(|&name| name.to_owned()).collect(),
                child_changes: Vec::new(),
            };
            nodes.insert(path.to_owned(), history);
        }
        Self {
            nodes,
            sessions: BTreeMap::new(),
            ephemerals: BTreeMap::new(),
            changes: Vec::new(),
        }
    }

    /// The znode after the last transaction.
    #[must_use]
    pub fn latest_node(&self, path: &str) -> Option<&NodeState> {
        self.nodes.get(path)?.states.last()?.1.as_ref()
    }

    /// The znode as it was after a transaction.
    #[must_use]
    pub fn node_at(&self, path: &str, zxid: Zxid) -> Option<&NodeState> {
        let states = &self.nodes.get(path)?.states;
        let after = states.partition_point(|&(since, _)| since <= zxid);
        states.get(after.checked_sub(1)?)?.1.as_ref()
    }

    /// All states of a znode, each with the transaction that made it. `None` while the znode did
    /// not exist.
    pub fn node_history(&self, path: &str) -> impl Iterator<Item = (Zxid, Option<&NodeState>)> {
        let history = self.nodes.get(path).into_iter();
        let states = history.flat_map(|history| &history.states);
        states.map(|(zxid, state)| (*zxid, state.as_ref()))
    }

    /// The znodes that existed after a transaction.
    pub fn nodes_at(&self, zxid: Zxid) -> impl Iterator<Item = (&str, &NodeState)> {
        let paths = self.nodes.keys();
        paths.filter_map(move |path| Some((path.as_str(), self.node_at(path, zxid)?)))
    }

    /// The znodes that exist after the last transaction, except those that the server makes itself.
    pub fn client_nodes(&self) -> impl Iterator<Item = (&str, &NodeState)> {
        self.nodes.iter().filter_map(|(path, history)| {
            let (_, state) = history.states.last()?;
            let is_own =
                SYSTEM_NODES.contains(&path.as_str()) || path.starts_with("/zookeeper/quota/");
            Some((path.as_str(), state.as_ref().filter(|_| !is_own)?))
        })
    }
}

/// The path of the parent.
#[must_use]
pub fn parent_of(path: &str) -> &str {
    match path.rfind('/') {
        Some(0) | None => "/",
        Some(slash) => path.get(..slash).unwrap_or("/"),
    }
}

/// Whether a path is `top` or below it.
#[must_use]
pub fn is_at_or_below(path: &str, top: &str) -> bool {
    match path.strip_prefix(top) {
        Some(rest) => rest.is_empty() || rest.starts_with('/') || top == "/",
        None => false,
    }
}

fn name_of(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or_default()
}
