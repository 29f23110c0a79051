//! Replaces the data of a running server by a backup, for the admin command `restore`.
//!
//! ```text
//! check the backup ──> stop the instance ──> write the directories ──> start an instance ──> reply
//! ```
//!
//! This is the restore of `zk restore`, with the same [`RestoreTicket`]. Only the source of the
//! bytes differs.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use zk_proto::EphemeralOwner;
use zk_startup::{DataError, storage_config};
use zk_storage::{FileSystem, OpenError, RestoreTarget};

use crate::backup::{Backup, BackupError, RestoreTicket, default_start_delay};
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
    pub(crate) ticket: RestoreTicket,
    /// `None` for the delay that the old sessions need.
    pub(crate) start_delay: Option<Duration>,
    /// Receives the result of [`write_backup`] when the next instance runs.
    pub(crate) reply: oneshot::Sender<Result<Duration, RestoreWriteError>>,
}

/// Quarantines the old files, writes `backup`, and returns the start delay. No instance may run.
/// This function blocks.
pub(crate) fn write_backup(
    backup: Backup,
    ticket: RestoreTicket,
    start_delay: Option<Duration>,
    config: &Config,
    file_system: Arc<dyn FileSystem>,
) -> Result<Duration, RestoreWriteError> {
    let mut storage = storage_config(config);
    storage.datadir_autocreate = true;
    let target = RestoreTarget::open(file_system, storage)?;
    let timeout_max = config.core.session_timeout_max;
    let default_delay = || default_start_delay(&config.data_dir, &config.data_log_dir, timeout_max);
    let start_delay = start_delay.unwrap_or_else(default_delay);
    backup.restore_with_ticket(target.with_start_delay(start_delay), ticket)?;
    Ok(start_delay)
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
