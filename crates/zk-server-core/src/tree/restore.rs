//! Turns the state of a backup into the first state of another history
//! (`docs/adr/0020-backup-and-restore.md`).

use alloc::vec::Vec;

use zk_proto::Zxid;

use super::{CONFIG_PATH, RecoveredState};
use crate::SnapshotView;

impl RecoveredState {
    /// The state with which a restored history begins. The restore counts as the first transaction
    /// of `epoch`, and changes two things:
    ///
    /// - It closes all sessions and deletes their ephemerals. A client that kept its session would
    ///   rely on ephemerals that the backup lacks, and would own some that it has deleted.
    /// - It clears `/zookeeper/config`, so that no server adopts the members of the old ensemble.
    ///
    /// # Panics
    /// If the state contains a transaction of `epoch` or of a later epoch.
    #[must_use]
    pub fn into_restored(self, epoch: u32) -> SnapshotView {
        assert!(
            epoch > self.last_zxid.epoch(),
            "a restore needs a newer epoch"
        );
        let mut tree = self.tree;
        tree.last_zxid = Zxid::of_epoch(epoch).next();
        tree.delete_orphaned_ephemerals(|_| false);
        if let Some(id) = tree.find(CONFIG_PATH) {
            let mut version = tree.nodes.get(id).data_version();
            version.mzxid = Zxid::ZERO;
            tree.set_node_data(CONFIG_PATH, id, Some(&[]), version);
        }
        SnapshotView {
            id: None,
            zxid: tree.last_zxid,
            sessions: Vec::new(),
            tree: tree.view(),
        }
    }
}
