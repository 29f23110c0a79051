//! The one way to replace a history: a snapshot, its cluster id and its epochs take effect
//! together, and the old files move into a quarantined copy.
//!
//! | Caller | Snapshot | Id | Epochs | Kind of the copy |
//! |---|---|---|---|---|
//! | SNAP | the leader's | the leader's | unchanged | replaced, committed or corrupt |
//! | restore | the backup | the ticket's | none | overwritten |
//! | repair | the empty tree | unchanged, incomplete | accepted unchanged, current 0 | corrupt |
//! | rescue | the tree in memory | unchanged | unchanged | corrupt |
//!
//! | Step | A start after a crash in this step |
//! |---|---|
//! | 1. The caller writes the snapshot under its partial name | uses the old history |
//! | 2. Create the copy, with the old id and epochs | uses the old history |
//! | 3. Write the intent | as in step 2, or as in step 4 |
//! | 4. Move the flushed mark, rename the snapshot, move the old files | repeats steps 4 to 6 |
//! | 5. Write the id, the epochs and the flushed mark | repeats steps 4 to 6 |
//! | 6. Remove the intent | as in step 5, or uses the new history |

use zk_proto::{DecodeError, Reader, Record, TxnHeader, Writer, Zxid};

use super::{ChangeIntent, HistoryChange, MemberFiles, remove_files};
use crate::directories::DataDirectories;
use crate::error::IoContext;
use crate::log::flushed_mark::{FlushedMark, MarkFile, read_committed_zxid};
use crate::log::milestones::{HistoryMilestones, decode_optional_header, encode_optional_header};
use crate::quarantine::{self, CopyId, QuarantineReason};
use crate::replication::history_files;
use crate::{IoError, IoOp, QuarantineKind, RecoverError, atomic, names};

/// The content of the directories after a snapshot has replaced the history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Installation {
    pub(super) zxid: Zxid,
    /// See [`HistoryMilestones::snapshot_txn`].
    pub(super) snapshot_txn: Option<TxnHeader>,
    /// The newest transaction of the new history that is known to be committed.
    pub(super) committed_zxid: Zxid,
    /// The copy that receives the old files. `None` if they are redundant.
    pub(super) copy: Option<CopyId>,
    /// `None` leaves these files as they are.
    pub(super) member_files: Option<MemberFiles>,
}

/// The fields of an installation in an intent. Version 1 has any of these layouts, and only the
/// length of the file shows which.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum InstallationLayout {
    /// Long zxid, the optional header, long committed zxid, bool has copy, the copy if there is
    /// one, member files.
    Complete,
    /// The same without the optional header.
    WithoutHeader,
    /// Long zxid, two unused longs, long number of the copy, long kind of the copy or 0.
    WithoutMemberFiles,
}

impl InstallationLayout {
    pub(super) const ALL: [Self; 3] = [
        Self::Complete,
        Self::WithoutHeader,
        Self::WithoutMemberFiles,
    ];
}

/// Replaces the history by the snapshot of `zxid`, which is synced under its partial name. Returns
/// the copy with the old files. Without a `reason` for a copy, this deletes them.
///
/// The old files may be corrupt. After an error, the next start finds the old history or the new
/// one.
pub(crate) fn install_snapshot(
    dirs: &DataDirectories,
    zxid: Zxid,
    snapshot_txn: Option<TxnHeader>,
    member_files: MemberFiles,
    reason: Option<&QuarantineReason>,
) -> Result<Option<CopyId>, RecoverError> {
    let copy = reason
        .map(|reason| quarantine::create_history_copy(dirs, reason))
        .transpose()?;
    // Only in this case the new history is known to continue the old one.
    let committed_zxid = if copy.is_some_and(|copy| copy.kind == QuarantineKind::Replaced) {
        read_committed_zxid(&*dirs.fs, &dirs.log_dir)?
    } else {
        Zxid::ZERO
    };
    let change = HistoryChange::Install(Installation {
        zxid,
        snapshot_txn,
        committed_zxid,
        copy,
        member_files: Some(member_files),
    });
    let snapshots = names::list_snapshots(&*dirs.fs, &dirs.snap_dir)?;
    let logs = names::list_logs(&*dirs.fs, &dirs.log_dir)?;
    let intent = ChangeIntent::new(dirs, change, &snapshots, &logs)?;
    // The partial name must be durable, because the intent refers to it.
    dirs.sync_dir(&dirs.snap_dir)?;
    intent.persist_and_apply(dirs)?;
    Ok(copy)
}

impl Installation {
    /// Performs steps 4 and 5.
    ///
    /// Apache's server ignores the intent, and an operator can remove it. So the snapshot gets its
    /// name, and a member that loses data gets the file `incomplete`, before the old files leave.
    pub(super) fn apply(
        &self,
        dirs: &DataDirectories,
        intent: &ChangeIntent,
    ) -> Result<(), RecoverError> {
        let partial = dirs.snap_dir.join(names::partial_snapshot_name(self.zxid));
        let installed = dirs.snap_dir.join(names::snapshot_name(self.zxid));
        let is_renamed = !dirs.exists(&partial)? && dirs.exists(&installed)?;
        let logs = names::list_logs(&*dirs.fs, &dirs.log_dir)?;
        let mut snapshots = names::list_snapshots(&*dirs.fs, &dirs.snap_dir)?;
        if is_renamed {
            snapshots.retain(|snapshot| snapshot.path != installed);
        }
        intent.check_listed(dirs, &snapshots, &logs)?;

        let member_files = self.member_files.as_ref();
        if member_files.is_some_and(|files| files.history.is_incomplete) {
            history_files::mark_incomplete(dirs)?;
        }
        if !is_renamed {
            self.free_reused_names(dirs)?;
            let renamed = dirs.fs.rename(&partial, &installed);
            renamed.context(IoOp::Rename, &partial)?;
            snapshots.retain(|snapshot| snapshot.path != installed);
        }
        // The name must be durable before any file is removed. An earlier process may have renamed
        // the file without this sync.
        dirs.sync_dir(&dirs.snap_dir)?;
        for (dir, files) in [(&dirs.log_dir, logs), (&dirs.snap_dir, snapshots)] {
            let paths = files.iter().map(|file| file.path.clone());
            match self.copy {
                Some(copy) => quarantine::move_files(dirs, copy, dir, paths)?,
                None => remove_files(dirs, dir, &files)?,
            }
        }

        if let Some(files) = member_files {
            files.write(dirs)?;
        }
        let (mut mark_file, _) = MarkFile::open(&*dirs.fs, &dirs.log_dir)?;
        mark_file.milestones = HistoryMilestones {
            committed_zxid: self.committed_zxid,
            snapshot_txn: self.snapshot_txn,
            ..HistoryMilestones::default()
        };
        Ok(mark_file.write_final_mark(FlushedMark::of_snapshot(self.zxid))?)
    }

    /// Takes the old files away whose names the new history uses too: the flushed mark, and a
    /// snapshot with the same zxid.
    fn free_reused_names(&self, dirs: &DataDirectories) -> Result<(), IoError> {
        let Some(copy) = self.copy else {
            atomic::remove_if_exists(&*dirs.fs, &dirs.log_dir.join(names::FLUSHED_MARK_FILE))?;
            return dirs.sync_log_dir();
        };
        quarantine::move_flushed_mark(dirs, copy)?;
        let snapshot = dirs.snap_dir.join(names::snapshot_name(self.zxid));
        let same_name = dirs.exists(&snapshot)?.then_some(snapshot);
        quarantine::move_files(dirs, copy, &dirs.snap_dir, same_name)
    }

    pub(super) fn decode(
        reader: &mut Reader<'_>,
        layout: InstallationLayout,
    ) -> Result<Self, DecodeError> {
        let zxid = Zxid(reader.i64()?);
        let snapshot_txn = match layout {
            InstallationLayout::Complete => decode_optional_header(reader)?,
            InstallationLayout::WithoutHeader => None,
            InstallationLayout::WithoutMemberFiles => {
                return Self::decode_without_member_files(zxid, reader);
            }
        };
        let committed_zxid = Zxid(reader.i64()?);
        let copy = reader.bool()?.then(|| CopyId::decode(reader));
        Ok(Self {
            zxid,
            snapshot_txn,
            committed_zxid,
            copy: copy.transpose()?,
            member_files: Some(MemberFiles::decode(reader)?),
        })
    }

    fn decode_without_member_files(
        zxid: Zxid,
        reader: &mut Reader<'_>,
    ) -> Result<Self, DecodeError> {
        let _unused = [reader.i64()?, reader.i64()?];
        let number = u32::try_from(reader.i64()?).ok();
        let kind = QuarantineKind::from_number(reader.i64()?);
        Ok(Self {
            zxid,
            snapshot_txn: None,
            committed_zxid: Zxid::ZERO,
            copy: number
                .zip(kind)
                .map(|(number, kind)| CopyId { number, kind }),
            member_files: None,
        })
    }

    /// Writes [`InstallationLayout::Complete`].
    pub(super) fn encode(&self, out: &mut impl Writer) {
        out.put_long(self.zxid.0);
        encode_optional_header(self.snapshot_txn, out);
        out.put_long(self.committed_zxid.0);
        out.put_bool(self.copy.is_some());
        if let Some(copy) = self.copy {
            copy.encode(out);
        }
        let member_files = self.member_files.as_ref();
        let member_files = member_files.expect("only a decoded intent lacks the member files");
        member_files.encode(out);
    }
}
