//! A repair that waits for a leader. Until then, the member's empty history exists only in memory.

use zk_proto::Zxid;
use zk_proto::quorum::HistoryStatus;

use super::READ_ATTEMPTS;
use crate::directories::DataDirectories;
use crate::disk_space::{FileInventory, SpaceNeed};
use crate::intent::{self, MemberFiles};
use crate::quarantine::QuarantineReason;
use crate::replication::epochs::read_epoch_file;
use crate::replication::history_files;
use crate::{EpochError, QuarantineKind, RecoverError, names};

/// The content of the directories after the repair.
#[derive(Debug)]
pub(crate) struct PendingRepair {
    reason: QuarantineReason,
    /// 0 if the file is missing or corrupt.
    pub(crate) accepted_epoch: u32,
    /// It has no tag if that file is missing or corrupt.
    pub(crate) history: HistoryStatus,
    /// The snapshot file of the empty tree, once the server has provided it.
    pub(crate) first_snapshot: Option<Vec<u8>>,
}

impl PendingRepair {
    pub(super) fn plan(dirs: &DataDirectories, corruption: &RecoverError) -> Self {
        let accepted_epoch = read_if_intact(|| read_epoch_file(dirs, names::ACCEPTED_EPOCH_FILE));
        Self {
            reason: QuarantineReason::new(QuarantineKind::Corrupt, corruption),
            accepted_epoch: accepted_epoch.unwrap_or(0),
            history: HistoryStatus {
                tag: read_if_intact(|| history_files::read_tag(dirs)),
                is_incomplete: true,
            },
            first_snapshot: None,
        }
    }

    /// Replaces the corrupt files by those of an empty, incomplete member.
    ///
    /// # Panics
    /// If the server has not written its first snapshot.
    pub(crate) fn perform(self, dirs: &DataDirectories) -> Result<(), RecoverError> {
        let snapshot = self
            .first_snapshot
            .expect("a server without data writes a snapshot before its first job");
        let is_repeated = dirs.exists(&dirs.snap_dir.join(names::INCOMPLETE_FILE))?;
        FileInventory::list(dirs, None)?.delete_for(SpaceNeed::Repair { is_repeated })?;
        let partial = names::partial_snapshot_name(Zxid::ZERO);
        dirs.replace_file(&dirs.snap_dir, &partial, &snapshot)?;
        let member_files = MemberFiles {
            accepted_epoch: Some(self.accepted_epoch),
            current_epoch: Some(0),
            history: self.history,
        };
        intent::install_snapshot(dirs, Zxid::ZERO, None, member_files, Some(&self.reason))?;
        Ok(())
    }
}

/// The content of a small file. `None` if the file is missing or corrupt.
fn read_if_intact<T>(read: impl Fn() -> Result<Option<T>, EpochError>) -> Option<T> {
    (0..READ_ATTEMPTS).find_map(|_| read().ok())?
}
