//! Finds acknowledged writes after a history has ended or split.
//!
//! The last write before an incident creates a *canary*: a znode that no client deletes. A server
//! applies transactions in order, so a tree with the canary has all writes before it too.

use std::path::Path;
use std::sync::Arc;

use zk_startup::backup::{Backup, ReplayEnd};
use zk_storage::memory::MemoryFileSystem;
use zk_storage::{
    QuarantineKind, QuarantineStore, QuarantinedCopy, StoredHistory, TxnLogItem, TxnLogReader,
};

use crate::file_corruption::DATA_DIR;
use crate::server::SimServer;

/// The path of a canary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CanaryZnode(pub(crate) &'static str);

impl CanaryZnode {
    pub(crate) const FIRST: Self = Self("/first-marker");
    pub(crate) const SECOND: Self = Self("/second-marker");
    pub(crate) const OTHER_ENSEMBLE: Self = Self("/other-ensemble");

    pub(crate) fn is_in_tree_of(self, server: &SimServer) -> bool {
        server
            .core()
            .is_some_and(|core| core.tree().get(self.0).is_some())
    }

    /// Whether `zk restore` gets the canary out of a data directory.
    pub(crate) fn is_restorable(self, disk: &MemoryFileSystem, dir: &Path) -> bool {
        read_backup(disk, dir).is_some_and(|backup| backup.tree().get(self.0).is_some())
    }

    /// The kind of a quarantined copy that has the canary.
    pub(crate) fn find_copy(self, disk: &MemoryFileSystem) -> Option<QuarantineKind> {
        let has_canary = |copy: &QuarantinedCopy| match copy.kind {
            QuarantineKind::Truncated => copy
                .files
                .iter()
                .any(|(log, _)| self.find_log_entry(disk, log).is_some()),
            _ => self.is_restorable(disk, &copy.data_dir),
        };
        let copy = quarantined_copies(disk).into_iter().find(has_canary);
        copy.map(|copy| copy.kind)
    }

    /// The offset and the length of the entry that creates the canary.
    pub(crate) fn find_log_entry(self, disk: &MemoryFileSystem, log: &Path) -> Option<(u64, u64)> {
        TxnLogReader::open(disk, log).ok()?.find_map(|item| {
            let TxnLogItem::Txn {
                offset,
                bytes,
                record,
            } = item.ok()?
            else {
                return None;
            };
            let txn = record.ok()?.txn;
            matches!(txn, zk_proto::Txn::Create(it) if it.path == self.0).then_some((offset, bytes))
        })
    }
}

/// Reads a data directory as `zk restore` does; `None` if that fails.
pub(crate) fn read_backup(disk: &MemoryFileSystem, dir: &Path) -> Option<Backup> {
    // The copy has none of the temporary faults of the disk.
    let disk = disk.copy_files();
    let history = StoredHistory::open(Arc::new(disk.clone()), dir, dir).ok()?;
    Backup::replay(&disk, None, &history, ReplayEnd::EndOfLogs).ok()
}

/// The copies that `zk files quarantine list` shows.
pub(crate) fn quarantined_copies(disk: &MemoryFileSystem) -> Vec<QuarantinedCopy> {
    let dir = Path::new(DATA_DIR);
    let store = QuarantineStore::new(Arc::new(disk.clone()), dir, dir);
    store.list().expect("the faults of the disk have ended")
}
