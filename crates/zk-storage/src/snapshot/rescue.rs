//! Saving the state in memory after a running server has lost files.

use zk_proto::{TxnDigest, Zxid};

use crate::disk_space::SpaceUser;
use crate::error::IoContext;
use crate::intent::{self, MemberFiles};
use crate::quarantine::{self, QuarantineReason};
use crate::{
    InstallError, IoError, IoOp, QuarantineKind, SnapshotError, SnapshotSource, SnapshotStore,
    names,
};

/// The state of a server that has stopped serving, for
/// [`StorageWorker::rescue`](crate::StorageWorker::rescue).
#[derive(Clone, Copy)]
pub struct StateToRescue<'a> {
    /// The sessions and the tree.
    pub source: &'a dyn SnapshotSource,
    /// The newest transaction in them.
    pub zxid: Zxid,
    /// The digest of the tree.
    pub digest: Option<TxnDigest>,
}

impl SnapshotStore {
    /// Replaces the history by `state`, and quarantines the remaining files.
    pub(crate) fn rescue_in_place(
        &self,
        state: StateToRescue<'_>,
        cause: &str,
    ) -> Result<(), InstallError> {
        self.write_final_state(state)?;
        let reason = QuarantineReason::new(QuarantineKind::Corrupt, cause);
        // The data matters more than the id: the next start gives a standalone server another one.
        let member_files = MemberFiles::read(self.dirs()).unwrap_or_else(|error| {
            tracing::warn!(%error, "saving the data without its cluster id");
            MemberFiles::default()
        });
        intent::install_snapshot(self.dirs(), state.zxid, None, member_files, Some(&reason))?;
        tracing::warn!(
            zxid = %state.zxid,
            "saved the data in memory as a snapshot: nothing is lost, start the server again"
        );
        Ok(())
    }

    /// Writes `state` into a quarantined copy, and changes no other file.
    pub(crate) fn rescue_into_copy(
        &self,
        state: StateToRescue<'_>,
        cause: &str,
    ) -> Result<(), SnapshotError> {
        self.write_final_state(state)?;
        let reason = QuarantineReason::new(QuarantineKind::Rescued, cause);
        Ok(self.move_into_copy(state.zxid, &reason)?)
    }

    fn write_final_state(&self, state: StateToRescue<'_>) -> Result<u64, SnapshotError> {
        self.write_partial_file(
            SpaceUser::OwnSnapshot,
            state.source,
            state.zxid,
            state.digest,
            &|| true,
        )
    }

    fn move_into_copy(&self, zxid: Zxid, reason: &QuarantineReason) -> Result<(), IoError> {
        let dirs = self.dirs();
        let id = quarantine::create_history_copy(dirs, reason)?;
        let partial = dirs.snap_dir.join(names::partial_snapshot_name(zxid));
        let dir = id.files_in(&dirs.snap_dir);
        let renamed = dirs
            .fs
            .rename(&partial, &dir.join(names::snapshot_name(zxid)));
        renamed.context(IoOp::Rename, &partial)?;
        dirs.sync_dir(&dir)
    }
}
