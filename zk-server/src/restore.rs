//! Replaces the data of a running server by a backup, for the admin command `restore`.
//!
//! ```text
//! check the backup ──> stop the instance ──> write the directories ──> start an instance ──> reply
//! ```
//!
//! The members do not communicate about a restore. Each one computes the same history id and the
//! same epoch from its old history and the backup. If two members get different results, their ids
//! differ, so their data never mixes.

use std::sync::Arc;

use tokio::sync::oneshot;
use zk_proto::quorum::HistoryId;
use zk_proto::{EphemeralOwner, Zxid};
use zk_server_core::Core;
use zk_startup::{DataError, storage_config};
use zk_storage::{FileSystem, OpenError, RestoreTarget};

use crate::backup::{
    Backup, BackupError, RESTORED_EPOCH_MAX, creation_epoch, epoch_above, generate_history_id,
};
use crate::config::Config;

/// Why a checked backup was not written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RestoreWriteError {
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Write(#[from] BackupError),
}

/// A message from the admin server to the task that owns the instance.
#[derive(Debug)]
pub(crate) struct RestoreRequest {
    pub(crate) backup: Backup,
    pub(crate) history: RestoredHistory,
    /// Receives the result when the next instance runs.
    pub(crate) reply: oneshot::Sender<Result<(), RestoreWriteError>>,
}

/// The history that a restore begins.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RestoredHistory {
    pub(crate) id: HistoryId,
    pub(crate) epoch: u32,
}

impl RestoredHistory {
    /// The history that follows the one of `core`, for the backup with this zxid and checksum.
    /// It does not depend on files, because Apache's procedure moves them away before the restore.
    pub(crate) fn after(core: &Core, zxid: Zxid, checksum: u64) -> Result<Self, BackupError> {
        let old_id = match core.history_status().map(|status| status.tag) {
            Some(Some(tag)) => tag.id,
            // Members without an id have only the backup in common.
            Some(None) => HistoryId(u128::from(checksum) << 32),
            // A standalone server need not match another server.
            None => generate_history_id(),
        };
        // Newly installed servers do not know the epochs of the lost ensemble.
        let known = core.last_zxid().epoch().max(zxid.epoch());
        let epoch = epoch_above(known).max(creation_epoch(old_id));
        if epoch > RESTORED_EPOCH_MAX {
            return Err(BackupError::Epoch(epoch));
        }
        let id = old_id.successor(checksum ^ u64::from(epoch));
        Ok(Self { id, epoch })
    }

    /// Sets the old files aside and writes `backup`. No instance may run. This function blocks.
    pub(crate) fn write(
        self,
        backup: Backup,
        config: &Config,
        file_system: Arc<dyn FileSystem>,
    ) -> Result<(), RestoreWriteError> {
        let mut config = storage_config(config);
        config.datadir_autocreate = true;
        backup.restore(
            RestoreTarget::open(file_system, config)?,
            self.id,
            self.epoch,
        )?;
        Ok(())
    }
}

/// Fails if a server with this configuration would refuse to start on `backup`.
pub(crate) fn check_extended_types(backup: &Backup, config: &Config) -> Result<(), DataError> {
    if config.core.extended_types {
        return Ok(());
    }
    let view = backup.tree().view();
    let mut nodes = view.nodes();
    while let Some(node) = nodes.next_node() {
        if let EphemeralOwner::Ttl(_) = EphemeralOwner::from_raw(node.stat.ephemeral_owner, true) {
            let path = node.path.to_owned();
            return Err(DataError::TtlWithoutExtendedTypes { path });
        }
    }
    Ok(())
}
