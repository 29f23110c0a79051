//! A repair that waits for a leader. Until then, the member's empty history exists only in memory.

use zk_proto::Zxid;
use zk_proto::quorum::HistoryTag;

use super::READ_ATTEMPTS;
use crate::directories::DataDirectories;
use crate::epochs::{read_epoch_file, write_epoch_file};
use crate::error::IoContext;
use crate::set_aside::{self, SetAsideReason};
use crate::{EpochError, IoError, IoOp, RecoverError, SetAsideKind, atomic, history_files, names};

/// The content of the directories after the repair.
#[derive(Debug)]
pub(crate) struct PendingRepair {
    reason: SetAsideReason,
    /// `None` if the file is missing or damaged. The same applies to the tag.
    pub(crate) accepted_epoch: Option<u32>,
    pub(crate) tag: Option<HistoryTag>,
    /// The snapshot file of the empty tree, once the server has provided it.
    pub(crate) first_snapshot: Option<Vec<u8>>,
}

impl PendingRepair {
    pub(super) fn plan(dirs: &DataDirectories, damage: &RecoverError) -> Self {
        Self {
            reason: SetAsideReason::new(SetAsideKind::Damaged, damage),
            accepted_epoch: read_if_intact(|| read_epoch_file(dirs, names::ACCEPTED_EPOCH_FILE)),
            tag: read_if_intact(|| history_files::read_tag(dirs)),
            first_snapshot: None,
        }
    }

    /// Moves the damaged files aside, and writes the files of an empty, incomplete member.
    pub(crate) fn perform(self, dirs: &DataDirectories) -> Result<(), IoError> {
        if !dirs.exists(&dirs.snap_dir.join(names::SETTING_ASIDE_FILE))? {
            make_room_for_copy(dirs)?;
        }
        history_files::mark_incomplete(dirs)?;
        let mut kept = vec![names::INCOMPLETE_FILE];
        kept.extend(self.tag.as_ref().map(|_| names::HISTORY_ID_FILE));
        kept.extend(self.accepted_epoch.map(|_| names::ACCEPTED_EPOCH_FILE));
        let id = set_aside::move_all_files(dirs, &self.reason, &kept)?;
        set_aside::copy_member_files(dirs, id)?;
        write_epoch_file(
            dirs,
            names::ACCEPTED_EPOCH_FILE,
            self.accepted_epoch.unwrap_or(0),
        )?;
        write_epoch_file(dirs, names::CURRENT_EPOCH_FILE, 0)?;
        history_files::tag_log_dir(dirs, self.tag.as_ref())?;
        dirs.remove_initialize_file()?;
        set_aside::finish_move(dirs)?;
        self.first_snapshot
            .map_or(Ok(()), |content| write_first_snapshot(dirs, &content))
    }
}

fn write_first_snapshot(dirs: &DataDirectories, content: &[u8]) -> Result<(), IoError> {
    let (dir, partial) = (&dirs.snap_dir, names::partial_snapshot_name(Zxid::ZERO));
    // Apache's server would take `snapshot.0.tmp` for a snapshot.
    atomic::replace_file(&*dirs.fs, dir, &partial, content)?;
    let (partial, path) = (
        dir.join(partial),
        dir.join(names::snapshot_name(Zxid::ZERO)),
    );
    dirs.fs
        .rename(&partial, &path)
        .context(IoOp::Rename, &partial)?;
    dirs.sync_dir(dir)
}

/// Removes earlier damaged copies, but never the last complete history of this member: until a
/// repair ends, that copy may be the only one with an acknowledged write. It leaves one place free
/// after that copy. Damage during the repair uses only this place.
fn make_room_for_copy(dirs: &DataDirectories) -> Result<(), IoError> {
    let (store, copies_max) = (dirs.set_aside_store(), SetAsideKind::Damaged.copies_max());
    let mut copies = store.list()?;
    copies.retain(|copy| copy.kind == SetAsideKind::Damaged);
    if dirs.exists(&dirs.snap_dir.join(names::INCOMPLETE_FILE))? {
        copies
            .iter()
            .skip(copies_max - 1)
            .try_for_each(|copy| store.evict(copy))
    } else {
        copies
            .iter()
            .rev()
            .skip(copies_max - 2)
            .try_for_each(|copy| store.evict(copy))
    }
}

/// The content of a small file. `None` if the file is missing or damaged.
fn read_if_intact<T>(read: impl Fn() -> Result<Option<T>, EpochError>) -> Option<T> {
    (0..READ_ATTEMPTS).find_map(|_| read().ok())?
}
