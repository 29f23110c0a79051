//! Recovers the tree, and compares trees.

use std::collections::BTreeMap;

use zk_proto::{Acl, SessionId, SnapshotNode, SnapshotSession, StatPersisted, TxnRecord, Zxid};
use zk_server_core::SnapshotView;
use zk_server_core::tree::{LogReplay, RecoveredState, TreeLoader, TreeOptions, node_digest};
use zk_startup::SnapshotViewSource;
use zk_storage::{RecoverySink, SinkError, SnapshotTrailer};

const TREE_OPTIONS: TreeOptions = TreeOptions {
    extended_types: true,
    hash_seed: 5,
};

/// Receives the state from recovery. Unlike the sink of the server, it leaves gaps in the zxids to
/// storage, and checks that storage passes none.
#[derive(Debug, Default)]
pub struct TreeRecovery {
    loader: Option<TreeLoader>,
    replay: Option<LogReplay>,
    last_zxid: Zxid,
}

/// The complete content of a state.
#[derive(Debug, PartialEq, Eq)]
pub struct TreeContents {
    /// Data, ACL and stat by path.
    pub nodes: BTreeMap<String, (Option<Vec<u8>>, Vec<Acl>, StatPersisted)>,
    /// Timeouts of the open sessions.
    pub sessions: BTreeMap<SessionId, i32>,
    /// The newest transaction.
    pub last_zxid: Zxid,
}

impl TreeRecovery {
    /// The recovered tree.
    #[must_use]
    pub fn finish(self) -> RecoveredState {
        self.replay
            .unwrap_or_else(|| LogReplay::empty(TREE_OPTIONS))
            .finish()
    }
}

impl RecoverySink for TreeRecovery {
    fn begin(&mut self) {
        *self = Self {
            loader: Some(TreeLoader::new(TREE_OPTIONS)),
            ..Self::default()
        };
    }

    fn add_session(&mut self, session: SnapshotSession) -> Result<(), SinkError> {
        self.loader.as_mut().expect("it began").add_session(session);
        Ok(())
    }

    fn add_acl(&mut self, id: i64, acl: Vec<Acl>) -> Result<(), SinkError> {
        self.loader.as_mut().expect("it began").add_acl(id, &acl);
        Ok(())
    }

    fn add_node(&mut self, node: SnapshotNode<'_>) -> Result<(), SinkError> {
        Ok(self.loader.as_mut().expect("it began").add_node(&node)?)
    }

    fn snapshot_done(&mut self, zxid: Zxid, trailer: SnapshotTrailer) -> Result<(), SinkError> {
        let loader = self.loader.take().expect("it began, and ends once");
        self.replay = Some(loader.finish_snapshot(zxid, trailer.digest)?);
        self.last_zxid = zxid;
        Ok(())
    }

    fn replay_txn(&mut self, record: &TxnRecord) -> Result<(), SinkError> {
        let zxid = record.header.zxid;
        let opens_epoch = zxid.epoch() > self.last_zxid.epoch() && zxid.counter() == 1;
        assert!(
            zxid == self.last_zxid.next() || opens_epoch,
            "{zxid} comes after {}",
            self.last_zxid
        );
        self.last_zxid = zxid;
        let replay = self
            .replay
            .get_or_insert_with(|| LogReplay::empty(TREE_OPTIONS));
        Ok(replay.replay(record)?)
    }
}

impl TreeContents {
    /// Reads the complete tree and checks that it is consistent.
    ///
    /// # Panics
    /// Panics if the tree is not consistent.
    #[must_use]
    pub fn from_recovered(recovered: &RecoveredState) -> Self {
        let tree = &recovered.tree;
        let view = tree.view();
        let acls: BTreeMap<i64, Vec<Acl>> = view
            .acls()
            .map(|(number, acl)| (number, acl.to_vec()))
            .collect();
        let mut nodes = BTreeMap::new();
        let mut digest = 0_u64;
        let mut walk = view.nodes();
        while let Some(node) = walk.next_node() {
            let acl = if node.acl == -1 {
                vec![Acl::open()]
            } else {
                acls[&node.acl].clone()
            };
            digest = digest.wrapping_add(node_digest(node.path, node.data, &node.stat).into());
            let seen = tree
                .get(node.path)
                .expect("every node in the list can be found by its path");
            assert_eq!(seen.data(), node.data);
            assert_eq!(
                (seen.persisted_stat(), &seen.acl()[..]),
                (node.stat, &acl[..])
            );
            let twice = nodes.insert(
                node.path.to_owned(),
                (node.data.map(Into::into), acl, node.stat),
            );
            assert_eq!(twice, None);
        }
        assert_eq!(digest, tree.digest());
        assert_eq!(nodes.len(), view.node_count());
        for session in tree.sessions_with_ephemerals() {
            assert!(
                recovered.sessions.contains_key(&session),
                "ephemeral nodes of the unknown session {session:?}"
            );
        }
        let (sessions, last_zxid) = (recovered.sessions.clone(), recovered.last_zxid);
        Self {
            nodes,
            sessions,
            last_zxid,
        }
    }
}

/// Returns the source for a snapshot of a recovered state.
#[must_use]
pub fn snapshot_source(recovered: &RecoveredState) -> SnapshotViewSource {
    let session = |(&id, &timeout_ms)| SnapshotSession { id, timeout_ms };
    SnapshotViewSource::new(SnapshotView {
        id: None,
        zxid: recovered.last_zxid,
        sessions: recovered.sessions.iter().map(session).collect(),
        tree: recovered.tree.view(),
    })
}
