//! Records the history that a server reads from its disk, for the checks.

use bytes::{Bytes, BytesMut};
use zk_proto::{Record as _, TxnRecord, Zxid};
use zk_startup::{RecoveryObserver, ServerStorageHost};
use zk_storage::{QuarantineKind, SnapshotTrailer};

pub(super) type SimStorageHost = ServerStorageHost<RecoveredHistory>;

/// The history as it was read from disk.
#[derive(Debug, Default, Clone)]
pub(crate) struct RecoveredHistory {
    /// The transaction of the snapshot.
    pub(crate) snapshot_zxid: Zxid,
    /// Whether a leader has sent the snapshot. Such a file has no digest.
    pub(crate) is_snapshot_from_leader: bool,
    /// The transactions after the snapshot, from the log.
    pub(crate) txns: Vec<(Zxid, Bytes)>,
    /// The kind of the copy that has the previous history, after a leader has replaced that.
    pub(crate) quarantine: Option<QuarantineKind>,
}

impl RecoveryObserver for RecoveredHistory {
    fn on_snapshot_loaded(&mut self, zxid: Zxid, trailer: &SnapshotTrailer) {
        self.snapshot_zxid = zxid;
        self.is_snapshot_from_leader = trailer.digest.is_none() && zxid > Zxid::ZERO;
    }

    fn on_txn(&mut self, record: &TxnRecord) {
        let mut bytes = BytesMut::new();
        record.encode(&mut bytes);
        self.txns.push((record.header.zxid, bytes.freeze()));
    }
}
