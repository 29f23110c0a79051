//! Makes random transactions, as a server's first stage would make them, and compares the tree with
//! a model.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;

use bytes::Bytes;
use proptest::prelude::*;
use zk_proto::{
    Acl, CreateTxn, EphemeralOwner, ErrorCode, Id, OpCode, Perms, SessionId, StatPersisted, Txn,
    TxnHeader, Xid, Zxid,
};

use crate::tree::{Tree, node_digest};

/// Number of open sessions.
const SESSION_COUNT: usize = 4;

/// The complete content of a znode.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ExpectedNode {
    pub(super) data: Option<Vec<u8>>,
    pub(super) acl: Vec<Acl>,
    pub(super) stat: StatPersisted,
}

/// The znodes by path. The path of the root is empty.
pub(super) type ExpectedNodes = BTreeMap<String, ExpectedNode>;

#[derive(Debug, Clone)]
pub(super) struct ExpectedTree {
    tree: zk_model::TreeModel,
    pub(super) zxid: i64,
    /// The open sessions. A new session replaces each closed one.
    pub(super) sessions: [i64; SESSION_COUNT],
}

/// A request of a client. The numbers choose among the existing nodes and sessions.
#[derive(Debug, Clone)]
pub(super) enum TreeAction {
    Create {
        parent: usize,
        name: u8,
        kind: u8,
        data: Option<Vec<u8>>,
        acl: u8,
    },
    Delete(usize),
    SetData(usize, Option<Vec<u8>>),
    SetAcl(usize, u8),
    Check(usize),
    Quota(usize),
    CloseSession(usize),
    Multi(Vec<Self>),
    FailedMulti(Vec<Self>),
    Refused,
}

pub(super) fn any_actions() -> impl Strategy<Value = Vec<TreeAction>> {
    let single = prop_oneof![
        8 => (any::<usize>(), 0..6_u8, 0..8_u8, any_data(), 0..4_u8).prop_map(
            |(parent, name, kind, data, acl)| TreeAction::Create { parent, name, kind, data, acl }
        ),
        4 => any::<usize>().prop_map(TreeAction::Delete),
        4 => (any::<usize>(), any_data()).prop_map(|(node, data)| TreeAction::SetData(node, data)),
        2 => (any::<usize>(), 0..4_u8).prop_map(|(node, acl)| TreeAction::SetAcl(node, acl)),
        1 => any::<usize>().prop_map(TreeAction::Check),
        1 => any::<usize>().prop_map(TreeAction::Quota),
    ];
    let parts = proptest::collection::vec(single.clone(), 1..6);
    let any_action = prop_oneof![
        12 => single,
        2 => parts.clone().prop_map(TreeAction::Multi),
        1 => parts.prop_map(TreeAction::FailedMulti),
        2 => (0..SESSION_COUNT).prop_map(TreeAction::CloseSession),
        1 => Just(TreeAction::Refused),
    ];
    proptest::collection::vec(any_action, 1..80)
}

fn any_data() -> impl Strategy<Value = Option<Vec<u8>>> {
    proptest::option::weighted(0.8, proptest::collection::vec(any::<u8>(), 0..20))
}

fn acl(choice: u8) -> Vec<Acl> {
    match choice {
        0 | 1 => [Acl::open()].into(),
        2 => [Acl::new(Perms::READ, Id::anyone())].into(),
        _ => [
            Acl::new(Perms::ALL, Id::new("digest", "user:hash")),
            Acl::new(Perms::READ, Id::anyone()),
        ]
        .into(),
    }
}

impl ExpectedTree {
    /// The tree of a new ensemble.
    pub(super) fn new() -> Self {
        Self {
            tree: zk_model::TreeModel::new(),
            zxid: 0,
            sessions: [1, 2, 3, 4],
        }
    }

    pub(super) fn nodes(&self) -> ExpectedNodes {
        let nodes = self.tree.nodes_at(Zxid(self.zxid)).map(|(path, state)| {
            let node = ExpectedNode {
                data: state.data.as_ref().map(|data| data.to_vec()),
                acl: state.acl.to_vec(),
                stat: state.persisted_stat(),
            };
            (path.trim_end_matches('/').into(), node)
        });
        nodes.collect()
    }

    /// The transaction for an action, or `None` if a server would refuse it. Without `quotas`, no
    /// transaction changes nodes below `/zookeeper`.
    pub(super) fn txn_for_action(
        &self,
        action: &TreeAction,
        quotas: bool,
    ) -> Option<(SessionId, OpCode, Txn)> {
        let session = self.next_session();
        Some(match action {
            TreeAction::CloseSession(position) => {
                let session = SessionId(self.sessions[*position]);
                let paths = self.ephemerals_of(session);
                let txn = Txn::CloseSession { paths: Some(paths) };
                (session, OpCode::CLOSE_SESSION, txn)
            }
            TreeAction::Multi(actions) => {
                let parts = self.multi_ops(actions, quotas);
                (session, OpCode::MULTI, Txn::Multi(parts))
            }
            TreeAction::FailedMulti(actions) => {
                let mut parts = self.multi_ops(actions, quotas);
                parts.push((OpCode::ERROR, Txn::Error(ErrorCode::NO_NODE)));
                let rest = Txn::Error(ErrorCode::RUNTIME_INCONSISTENCY);
                parts.push((OpCode::ERROR, rest));
                (session, OpCode::MULTI, Txn::Multi(parts))
            }
            TreeAction::Refused => {
                let txn = Txn::Error(ErrorCode::BAD_VERSION);
                (session, OpCode::ERROR, txn)
            }
            action => {
                let (op, txn) = self.single_op(action, quotas).into_iter().next()?;
                (session, op, txn)
            }
        })
    }

    /// The session of the next request.
    fn next_session(&self) -> SessionId {
        let round = usize::try_from(self.zxid).unwrap();
        SessionId(self.sessions[round % SESSION_COUNT])
    }

    fn multi_ops(&self, actions: &[TreeAction], quotas: bool) -> Vec<(OpCode, Txn)> {
        let mut pending = self.clone();
        let mut parts = Vec::new();
        for action in actions {
            if let Some((op, txn)) = pending.single_op(action, quotas) {
                let header = txn_header(self.zxid + 1, self.next_session(), op);
                pending.apply(&header, &txn);
                parts.push((op, txn));
            }
        }
        parts
    }

    fn single_op(&self, action: &TreeAction, quotas: bool) -> Option<(OpCode, Txn)> {
        let nodes = self.nodes();
        let ours = |path: &&String| quotas || !path.starts_with("/zookeeper");
        let paths: Vec<&String> = nodes.keys().filter(ours).collect();
        let choose = |choice: usize| paths[choice % paths.len()].as_str();
        match action {
            TreeAction::Create {
                parent,
                name,
                kind,
                data,
                acl: choice,
            } => {
                let parent = choose(*parent);
                let name = ["a", "b", "ü€😀", "a-name-that-is-rather-long-for-a-name"]
                    .get(usize::from(*name))
                    .copied()
                    .unwrap_or("c");
                self.create_txn(parent, name, *kind, data.clone(), acl(*choice))
            }
            TreeAction::Quota(node) => {
                // First creates the missing parents, then the limits node, and then the statistics
                // node.
                let node = choose(*node);
                let mut missing = String::from("/zookeeper/quota");
                for name in node.split('/').filter(|name| !name.is_empty()) {
                    if !nodes.contains_key(&format!("{missing}/{name}")) {
                        return self.create_txn(&missing, name, 0, None, acl(0));
                    }
                    missing = format!("{missing}/{name}");
                }
                let limits = Some(b"count=5,bytes=100=;byteHardLimit=200".to_vec());
                let name = if nodes.contains_key(&format!("{missing}/zookeeper_limits")) {
                    "zookeeper_stats"
                } else {
                    "zookeeper_limits"
                };
                let root = missing == "/zookeeper/quota";
                (quotas && !root)
                    .then(|| self.create_txn(&missing, name, 0, limits, acl(0)))
                    .flatten()
            }
            TreeAction::Delete(node) => {
                let path = choose(*node);
                let deletable = path.len() > 1
                    && !["/zookeeper", "/zookeeper/quota", "/zookeeper/config"].contains(&path)
                    && children(&nodes, path).is_empty();
                let path = path.to_string();
                deletable.then_some((OpCode::DELETE, Txn::Delete { path }))
            }
            TreeAction::SetData(node, data) => {
                let path = choose(*node);
                let version = nodes[path].stat.version + 1;
                let (path, data) = (txn_path(path), data.clone().map(Bytes::from));
                let txn = Txn::SetData {
                    path,
                    data,
                    version,
                };
                Some((OpCode::SET_DATA, txn))
            }
            TreeAction::SetAcl(node, choice) => {
                let path = choose(*node);
                let version = nodes[path].stat.aversion + 1;
                let (path, acl) = (txn_path(path), acl(*choice));
                Some((OpCode::SET_ACL, Txn::SetAcl { path, acl, version }))
            }
            TreeAction::Check(node) => {
                let (path, version) = (txn_path(choose(*node)), 1);
                Some((OpCode::CHECK, Txn::Check { path, version }))
            }
            TreeAction::CloseSession(_)
            | TreeAction::Multi(_)
            | TreeAction::FailedMulti(_)
            | TreeAction::Refused => None,
        }
    }

    fn create_txn(
        &self,
        parent: &str,
        name: &str,
        kind: u8,
        data: Option<Vec<u8>>,
        acl: Vec<Acl>,
    ) -> Option<(OpCode, Txn)> {
        let nodes = self.nodes();
        let parent_stat = nodes.get(parent)?.stat;
        let owner = EphemeralOwner::from_raw(parent_stat.ephemeral_owner, true);
        let path = format!("{parent}/{name}");
        if matches!(owner, EphemeralOwner::Session(_)) || nodes.contains_key(&path) {
            return None;
        }
        let (data, parent_cversion) = (data.map(Bytes::from), parent_stat.cversion + 1);
        Some(match kind {
            0 => (
                OpCode::CREATE_CONTAINER,
                Txn::CreateContainer {
                    path,
                    data,
                    acl,
                    parent_cversion,
                },
            ),
            1 => (
                OpCode::CREATE_TTL,
                Txn::CreateTtl {
                    path,
                    data,
                    acl,
                    parent_cversion,
                    ttl_ms: 1_000,
                },
            ),
            kind => (
                if kind < 5 {
                    OpCode::CREATE
                } else {
                    OpCode::CREATE2
                },
                Txn::Create(CreateTxn {
                    path,
                    data,
                    acl,
                    ephemeral: kind % 2 == 0,
                    parent_cversion,
                }),
            ),
        })
    }

    /// Applies a transaction.
    pub(super) fn apply(&mut self, header: &TxnHeader, txn: &Txn) {
        self.zxid = header.zxid.0;
        self.tree.apply(header, txn, true);
        if let Txn::CloseSession { .. } = txn {
            for session in &mut self.sessions {
                if *session == header.session.0 {
                    *session += SESSION_COUNT as i64;
                }
            }
        }
    }

    fn ephemerals_of(&self, session: SessionId) -> Vec<String> {
        let owned = self.tree.nodes_at(Zxid(self.zxid));
        let owned = owned.filter(|(_, state)| state.owner == session.0);
        owned.map(|(path, _)| path.into()).collect()
    }

    /// Asserts that all read access to the tree returns the content of the map.
    pub(super) fn assert_matches(&self, tree: &Tree) {
        assert_eq!(tree.last_zxid().0, self.zxid);
        let nodes = self.nodes();
        assert_eq!(tree.node_count(), nodes.len() + 1);
        for (path, expected) in &nodes {
            let node = tree.get(path).unwrap_or_else(|| panic!("no {path:?}"));
            let seen = ExpectedNode {
                data: node.data().map(Into::into),
                acl: node.acl()[..].into(),
                stat: node.persisted_stat(),
            };
            assert_eq!(&seen, expected, "{path:?}");
            assert_eq!(node.data_bytes().as_deref(), expected.data.as_deref());
            assert_eq!(node.path(), txn_path(path));
            let (names, children) = (children(&nodes, path), node.children().collect::<Vec<_>>());
            assert_eq!(children.iter().copied().collect::<BTreeSet<_>>(), names);
            assert_eq!(children.len(), names.len());
            let stat = node.stat();
            assert_eq!(stat.num_children as usize, names.len());
            let cversion = expected.stat.cversion * 2 - stat.num_children;
            assert_eq!(stat.cversion, cversion);
            let data_length = node.data().map_or(0, <[u8]>::len);
            assert_eq!(stat.data_length as usize, data_length);
            let digest = node_digest(path, expected.data.as_deref(), &expected.stat);
            assert_eq!(node.digest(), digest, "{path:?}");
            let below = descendants(&nodes, path);
            assert_eq!(tree.descendant_count(path), Some(below.clone().count()));
            let bytes = below.map(|(_, node)| data_len(&node.data)).sum::<i64>();
            let record = tree.nodes.get(tree.find(path).unwrap());
            assert_eq!(record.extras().descendant_bytes, bytes as u64, "{path:?}");
        }
        self.assert_totals_match(&nodes, tree);
    }

    fn assert_totals_match(&self, nodes: &ExpectedNodes, tree: &Tree) {
        let digests = nodes
            .iter()
            .map(|(path, node)| u64::from(node_digest(path, node.data.as_deref(), &node.stat)));
        assert_eq!(tree.digest(), digests.fold(0, u64::wrapping_add));
        let sizes = nodes
            .iter()
            .map(|(path, node)| path.encode_utf16().count() as i64 + data_len(&node.data));
        let size = i64::try_from(tree.approximate_data_size()).unwrap();
        assert_eq!(size, sizes.sum::<i64>() + 1);

        let owners = nodes.values().map(|node| node.stat.ephemeral_owner);
        let sessions: BTreeSet<i64> = owners.clone().filter(|&owner| owner > 0).collect();
        let listed = tree.sessions_with_ephemerals().map(|session| session.0);
        assert_eq!(listed.collect::<BTreeSet<_>>(), sessions);
        let mut position = (SessionId(i64::MIN), 0);
        let mut one_by_one = BTreeSet::new();
        while let Some((next, path)) = tree.ephemerals_from(position).next() {
            assert!(one_by_one.insert((next.0.0, path)), "each comes once");
            position = next;
        }
        let owned = sessions.iter().flat_map(|&session| {
            let paths = tree.ephemerals_of(SessionId(session));
            paths.map(move |path| (session, path))
        });
        assert_eq!(one_by_one, owned.collect());
        for session in sessions.into_iter().map(SessionId) {
            let mut paths: Vec<String> = tree.ephemerals_of(session).collect();
            paths.sort();
            assert_eq!(paths, self.ephemerals_of(session));
        }
        let ephemerals = owners.filter(|&owner| owner > 0).count();
        assert_eq!(tree.ephemeral_count(), ephemerals);
        let kept = |owner| {
            let kept = nodes
                .iter()
                .filter(move |(_, node)| node.stat.ephemeral_owner == owner);
            kept.map(|(path, _)| path.clone()).collect::<BTreeSet<_>>()
        };
        let containers = tree.containers().map(|node| node.path());
        assert_eq!(containers.collect::<BTreeSet<_>>(), kept(i64::MIN));
        let ttls = tree.ttl_nodes().map(|node| node.path());
        assert_eq!(ttls.collect::<BTreeSet<_>>(), kept((0xff << 56) | 1_000));
    }
}

/// The names of the children of a znode.
fn children<'a>(nodes: &'a ExpectedNodes, path: &str) -> BTreeSet<&'a str> {
    let prefix = format!("{path}/");
    let below = nodes.keys().filter_map(|other| other.strip_prefix(&prefix));
    below.filter(|rest| !rest.contains('/')).collect()
}

fn descendants<'a>(
    nodes: &'a ExpectedNodes,
    path: &str,
) -> impl Iterator<Item = (&'a String, &'a ExpectedNode)> + Clone {
    let below = format!("{path}/");
    nodes
        .iter()
        .filter(move |(other, _)| other.starts_with(&below))
}

pub(super) fn txn_header(zxid: i64, session: SessionId, op: OpCode) -> TxnHeader {
    TxnHeader {
        session,
        cxid: Xid(0),
        zxid: Zxid(zxid),
        time_ms: 1_000_000 + zxid,
        op,
    }
}

/// The path as transactions contain it. There the root is `/`.
fn txn_path(path: &str) -> String {
    if path.is_empty() { "/" } else { path }.into()
}

fn data_len(data: &Option<Vec<u8>>) -> i64 {
    data.as_ref().map_or(0, |data| data.len() as i64)
}
