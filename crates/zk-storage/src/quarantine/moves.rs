//! Moving files into a quarantined copy. Every function can be repeated after a crash.

use std::path::{Path, PathBuf};

use super::{CopyId, QuarantineReason};
use crate::directories::DataDirectories;
use crate::disk_space::create_copy;
use crate::error::IoContext;
use crate::replication::history_files;
use crate::{IoError, IoOp, atomic, names};

/// The small files that say which history a member has.
const MEMBER_FILES: [&str; 3] = [
    names::ACCEPTED_EPOCH_FILE,
    names::CURRENT_EPOCH_FILE,
    names::CLUSTER_ID_FILE,
];
/// The cluster id is the longest of them.
const MEMBER_FILE_BYTES_MAX: usize = history_files::TAG_FILE_BYTES_MAX;

/// Moves files of `dir` into a copy, durably. It never overwrites a file of the copy.
pub(crate) fn move_files(
    dirs: &DataDirectories,
    id: CopyId,
    dir: &Path,
    files: impl IntoIterator<Item = PathBuf>,
) -> Result<(), IoError> {
    let target_dir = create_files_dir(dirs, id, dir)?;
    for path in files {
        let mut target = target_dir.join(path.file_name().unwrap_or_default());
        while dirs.exists(&target)? {
            target.as_mut_os_string().push(names::HIDDEN_SUFFIX);
        }
        dirs.fs
            .rename(&path, &target)
            .context(IoOp::Rename, &path)?;
    }
    // An earlier process may have moved files without these syncs.
    dirs.sync_dir(&target_dir)?;
    dirs.sync_dir(dir)
}

/// Moves the flushed mark into a copy, durably. The mark shows whether the copy lacks transactions.
pub(crate) fn move_flushed_mark(dirs: &DataDirectories, id: CopyId) -> Result<(), IoError> {
    let target_dir = create_files_dir(dirs, id, &dirs.log_dir)?;
    let mark = dirs.log_dir.join(names::FLUSHED_MARK_FILE);
    if dirs.exists(&mark)? {
        let target = target_dir.join(names::FLUSHED_MARK_FILE);
        dirs.fs
            .rename(&mark, &target)
            .context(IoOp::Rename, &mark)?;
    }
    dirs.sync_dir(&target_dir)?;
    dirs.sync_log_dir()
}

/// Creates a copy for a complete history, with all files except the logs and snapshots.
pub(crate) fn create_history_copy(
    dirs: &DataDirectories,
    reason: &QuarantineReason,
) -> Result<CopyId, IoError> {
    let id = create_copy(dirs, reason)?;
    copy_member_files(dirs, id)?;
    // This shows a reader that it has the right log directory, even if the history has no log.
    let log_dir = create_files_dir(dirs, id, &dirs.log_dir)?;
    atomic::replace_file(&*dirs.fs, &log_dir, names::FLUSHED_MARK_FILE, b"")?;
    Ok(id)
}

/// Adds the epochs and the cluster id to a copy. An unreadable file must not prevent a repair.
fn copy_member_files(dirs: &DataDirectories, id: CopyId) -> Result<(), IoError> {
    let target_dir = create_files_dir(dirs, id, &dirs.snap_dir)?;
    for name in MEMBER_FILES {
        let path = dirs.snap_dir.join(name);
        match atomic::read_if_exists(&*dirs.fs, &path, MEMBER_FILE_BYTES_MAX) {
            Ok(Some(content)) => atomic::replace_file(&*dirs.fs, &target_dir, name, &content)?,
            Ok(None) => {}
            Err(error) => tracing::warn!(%error, "the quarantined copy will lack this file"),
        }
    }
    Ok(())
}

fn create_files_dir(dirs: &DataDirectories, id: CopyId, dir: &Path) -> Result<PathBuf, IoError> {
    let path = id.files_in(dir);
    dirs.fs
        .create_dir_all(&path)
        .context(IoOp::CreateDir, &path)?;
    Ok(path)
}
