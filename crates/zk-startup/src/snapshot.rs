//! Encodes a view of the core's state as a snapshot.

use std::cell::RefCell;
use std::ops::ControlFlow;

use zk_proto::{Acl, SnapshotNode, SnapshotSession, TxnDigest, Zxid};
use zk_server_core::{Input, SnapshotView};
use zk_storage::{SnapshotError, SnapshotFile, SnapshotSource, SnapshotStore, SnapshotTrailer};

use crate::snapshot_progress::ProgressReporter;

/// Writes a view of the core's state as a snapshot.
///
/// # Errors
/// If the disk fails or has no room, or if the snapshot is no longer wanted.
pub fn write_snapshot(
    snapshots: &mut SnapshotStore,
    source: SnapshotViewSource,
    is_wanted: &dyn Fn() -> bool,
) -> Result<SnapshotFile, SnapshotError> {
    let zxid = source.zxid();
    let digest = source.digest();
    snapshots.make_room(source.estimated_bytes())?;
    let source = SingleUseSource(RefCell::new(Some(source)));
    snapshots.write(&source, zxid, Some(digest), is_wanted)
}

/// Writes a snapshot that the server can do without. Returns `None` if the disk is nearly full.
///
/// # Errors
/// If the disk fails.
pub fn write_snapshot_if_room(
    snapshots: &mut SnapshotStore,
    source: SnapshotViewSource,
) -> Result<Option<SnapshotFile>, SnapshotError> {
    let zxid = source.zxid();
    let digest = source.digest();
    let bytes = source.estimated_bytes();
    let source = SingleUseSource(RefCell::new(Some(source)));
    snapshots.write_if_room(&source, zxid, Some(digest), bytes)
}

/// Passes a view of the core's state to the writer of a snapshot.
#[derive(Debug)]
pub struct SnapshotViewSource {
    view: SnapshotView,
    /// This field is dropped after the view, so the core continues only when the memory is free.
    reporter: Option<ProgressReporter>,
}

impl SnapshotViewSource {
    /// A source that reports nothing to the core.
    #[must_use]
    pub const fn new(view: SnapshotView) -> Self {
        Self {
            view,
            reporter: None,
        }
    }

    /// A source that passes each [`Input::SnapshotProgress`] of its view to `send`. The last one
    /// follows when the source is dropped.
    #[must_use]
    pub fn reporting(view: SnapshotView, send: impl Fn(Input) + Send + Sync + 'static) -> Self {
        let reporter = ProgressReporter::new(&view, Box::new(send));
        Self { view, reporter }
    }

    /// The last transaction in the view.
    #[must_use]
    pub const fn zxid(&self) -> Zxid {
        self.view.zxid
    }

    /// The approximate length of the snapshot.
    #[must_use]
    pub const fn estimated_bytes(&self) -> u64 {
        self.view.tree.snapshot_bytes()
    }

    /// The digest of the tree.
    #[must_use]
    pub const fn digest(&self) -> TxnDigest {
        TxnDigest {
            version: TxnDigest::VERSION,
            tree_digest: self.view.tree.digest(),
        }
    }

    /// Passes the bytes of a snapshot file to `sink`, piece by piece.
    ///
    /// # Errors
    /// The error of the sink.
    pub fn encode_file<E>(&self, sink: impl FnMut(&[u8]) -> Result<(), E>) -> Result<(), E> {
        let trailer = SnapshotTrailer {
            digest: Some((self.view.zxid, self.digest())),
            last_zxid: Some(self.view.zxid),
        };
        zk_storage::encode_snapshot_file(self, trailer, sink)
    }
}

impl SnapshotSource for SnapshotViewSource {
    fn sessions(&self) -> Vec<SnapshotSession> {
        self.view.sessions.clone()
    }

    fn visit_acls(&self, visit: &mut dyn FnMut(i64, &[Acl])) {
        for (id, acl) in self.view.tree.acls() {
            visit(id, acl);
        }
    }

    fn visit_nodes(&self, visit: &mut dyn FnMut(SnapshotNode<'_>) -> ControlFlow<()>) {
        let mut nodes = self.view.tree.nodes();
        let mut reported_bytes = 0;
        while let Some(node) = nodes.next_node() {
            if visit(node).is_break() {
                return;
            }
            if let Some(reporter) = &self.reporter {
                reporter.report_if_due(nodes.walked_bytes(), &mut reported_bytes);
            }
        }
    }
}

/// Frees its view after the last znode. Otherwise writes could wait for that memory while the store
/// reads the file back.
struct SingleUseSource(RefCell<Option<SnapshotViewSource>>);

const USED_SOURCE_MESSAGE: &str = "the znodes are the last part of a snapshot";

impl SnapshotSource for SingleUseSource {
    fn sessions(&self) -> Vec<SnapshotSession> {
        let source = self.0.borrow();
        source.as_ref().expect(USED_SOURCE_MESSAGE).sessions()
    }

    fn visit_acls(&self, visit: &mut dyn FnMut(i64, &[Acl])) {
        let source = self.0.borrow();
        source
            .as_ref()
            .expect(USED_SOURCE_MESSAGE)
            .visit_acls(visit);
    }

    fn visit_nodes(&self, visit: &mut dyn FnMut(SnapshotNode<'_>) -> ControlFlow<()>) {
        self.0.take().expect(USED_SOURCE_MESSAGE).visit_nodes(visit);
    }
}
