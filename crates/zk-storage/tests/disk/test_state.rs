//! A small state with a history. The targets in `tools/fuzz` also use this file.

use std::ops::ControlFlow;

use zk_proto::{
    Acl, CreateTxn, OpCode, SessionId, SnapshotNode, SnapshotSession, StatPersisted, Txn,
    TxnHeader, TxnRecord, Xid, Zxid,
};
use zk_storage::{RecoverySink, SinkError, SnapshotSource, SnapshotTrailer};

/// A transaction that creates one znode with `data_bytes` bytes of data, none of them zero.
pub fn txn_record(zxid: i64, data_bytes: usize) -> TxnRecord {
    let fill = u8::try_from(zxid % 251).unwrap() + 1;
    TxnRecord {
        header: TxnHeader {
            session: SessionId(7),
            cxid: Xid(1),
            zxid: Zxid(zxid),
            time_ms: 1_700_000_000_000,
            op: OpCode::CREATE,
        },
        txn: Txn::Create(CreateTxn {
            path: format!("/{zxid:x}"),
            data: Some(vec![fill; data_bytes].into()),
            acl: vec![],
            ephemeral: false,
            parent_cversion: 1,
        }),
        digest: None,
    }
}

/// The state of a server: one znode for every transaction.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TestState {
    pub sessions: Vec<SnapshotSession>,
    pub acls: Vec<(i64, Vec<Acl>)>,
    /// The path, the data and the zxid of each znode.
    pub nodes: Vec<(String, Vec<u8>, i64)>,
    pub snapshot: Option<(Zxid, SnapshotTrailer)>,
    pub txns: Vec<i64>,
    /// The last transaction after which transactions may be missing.
    pub possible_gap_after: Option<i64>,
    /// Whether recovery leaves gaps in the zxids to this state, which accepts them all.
    pub accepts_gaps: bool,
}

impl TestState {
    pub fn sample() -> Self {
        Self {
            sessions: vec![SnapshotSession {
                id: SessionId(7),
                timeout_ms: 4000,
            }],
            acls: vec![(1, vec![Acl::open()])],
            nodes: vec![(String::new(), vec![], 0)],
            ..Self::default()
        }
    }

    pub fn apply(&mut self, record: &TxnRecord) {
        let Txn::Create(create) = &record.txn else {
            panic!("only creations are made here, seen {record:?}");
        };
        self.nodes.push((
            create.path.clone(),
            create.data.as_deref().unwrap_or_default().to_vec(),
            record.header.zxid.0,
        ));
        self.txns.push(record.header.zxid.0);
    }

    /// The zxids of all transactions in the state, from the snapshot and from the logs.
    pub fn history(&self) -> Vec<i64> {
        self.nodes.iter().skip(1).map(|node| node.2).collect()
    }

    pub fn last_zxid(&self) -> Zxid {
        self.history().last().copied().map_or(Zxid::ZERO, Zxid)
    }
}

impl RecoverySink for TestState {
    fn begin(&mut self) {
        *self = Self {
            accepts_gaps: self.accepts_gaps,
            ..Self::default()
        };
    }

    fn add_session(&mut self, session: SnapshotSession) -> Result<(), SinkError> {
        self.sessions.push(session);
        Ok(())
    }

    fn add_acl(&mut self, id: i64, acl: Vec<Acl>) -> Result<(), SinkError> {
        self.acls.push((id, acl));
        Ok(())
    }

    fn add_node(&mut self, node: SnapshotNode<'_>) -> Result<(), SinkError> {
        let data = node.data.unwrap_or_default().to_vec();
        self.nodes
            .push((node.path.to_owned(), data, node.stat.czxid.0));
        Ok(())
    }

    fn snapshot_done(&mut self, zxid: Zxid, trailer: SnapshotTrailer) -> Result<(), SinkError> {
        self.snapshot = Some((zxid, trailer));
        Ok(())
    }

    fn replay_txn(&mut self, record: &TxnRecord) -> Result<(), SinkError> {
        self.apply(record);
        Ok(())
    }

    fn detects_missing_txns(&self) -> bool {
        self.accepts_gaps
    }

    fn on_possible_gap(&mut self) {
        self.possible_gap_after = self.txns.last().copied();
    }
}

impl SnapshotSource for TestState {
    fn sessions(&self) -> Vec<SnapshotSession> {
        self.sessions.clone()
    }

    fn visit_acls(&self, visit: &mut dyn FnMut(i64, &[Acl])) {
        for (id, acl) in &self.acls {
            visit(*id, acl);
        }
    }

    fn visit_nodes(&self, visit: &mut dyn FnMut(SnapshotNode<'_>) -> ControlFlow<()>) {
        for (path, data, zxid) in &self.nodes {
            let node = SnapshotNode {
                path,
                data: Some(data),
                acl: 1,
                stat: StatPersisted {
                    czxid: Zxid(*zxid),
                    ..StatPersisted::default()
                },
            };
            if visit(node).is_break() {
                break;
            }
        }
    }
}
