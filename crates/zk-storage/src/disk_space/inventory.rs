//! Lists the files that a restart does not need, and deletes those that the policy chooses.

use std::num::NonZeroUsize;
use std::path::PathBuf;

use zk_proto::Zxid;

use super::policy::{CopyUsage, DeletableFiles, SpaceNeed, SpaceUsage, choose_deletions};
use super::volumes::{VolumeBytes, Volumes};
use crate::directories::DataDirectories;
use crate::disk_space::purge::ObsoleteFiles;
use crate::disk_space::space_reclaimer::{delete_purged_files, purged_files};
use crate::log::next_log::{next_log_path, remove_next_log};
use crate::{IoError, QuarantinedCopy, names};

/// The directories and short files of a copy, and the rest of its last blocks. With a small tree,
/// they take more space than its snapshot.
const BLOCKS_PER_COPY: u64 = 8;

/// The files of a server at one moment.
#[derive(Debug)]
pub(crate) struct FileInventory<'a> {
    dirs: &'a DataDirectories,
    pub(super) volumes: Volumes,
    pub(super) usage: SpaceUsage,
    history: ObsoleteFiles,
}

impl<'a> FileInventory<'a> {
    /// `kept` has the number of retained snapshots, and a snapshot that stays too. That one is not
    /// newer than the newest one that was read completely. Without `kept`, the whole history stays.
    pub(crate) fn list(
        dirs: &'a DataDirectories,
        kept: Option<(NonZeroUsize, Zxid)>,
    ) -> Result<Self, IoError> {
        let mut copies = dirs.quarantine_store().list()?;
        let mut history = ObsoleteFiles::default();
        if dirs.exists(&dirs.snap_dir.join(names::INTENT_FILE))? {
            // The unfinished change works on the history and on the newest copy.
            copies.pop();
        } else if let Some((count, zxid)) = kept {
            history = ObsoleteFiles::find(&*dirs.fs, &dirs.snap_dir, &dirs.log_dir, zxid, count)?;
        }
        let volumes = Volumes::measure(dirs)?;
        let sum = |files: &[(PathBuf, u64)]| {
            volumes.sum(files.iter().map(|(path, bytes)| (&**path, *bytes)))
        };
        let purged = purged_files(dirs)?;
        let mut usage = SpaceUsage {
            free: volumes.free(),
            purged: (!purged.is_empty()).then(|| sum(&purged)),
            has_next_log: dirs.exists(&next_log_path(dirs))?,
            ..SpaceUsage::default()
        };
        usage.copies = copies
            .iter()
            .map(|copy| measure_copy(&volumes, copy))
            .collect();
        usage.snapshots = measure_snapshots(&volumes, &history);
        Ok(Self {
            dirs,
            volumes,
            usage,
            history,
        })
    }

    /// Deletes what [`choose_deletions`] returns for `need`. Returns the deleted paths.
    pub(crate) fn delete_for(mut self, need: SpaceNeed) -> Result<Vec<PathBuf>, IoError> {
        let (dirs, fs) = (self.dirs, &*self.dirs.fs);
        let store = dirs.quarantine_store();
        let mut deleted = Vec::new();
        for deletion in choose_deletions(&self.usage, need) {
            match deletion {
                DeletableFiles::PurgedFiles => deleted.extend(delete_purged_files(dirs)?),
                DeletableFiles::NextLog => {
                    remove_next_log(dirs)?;
                    deleted.push(next_log_path(dirs));
                }
                DeletableFiles::Copy(id) => {
                    let copy = store.describe(id)?;
                    let path = copy.data_dir.display();
                    tracing::info!(%path, "removing an earlier quarantined copy");
                    remove_files_of_copy(dirs, &ObsoleteFiles::of_copy(&copy), need)?;
                    store.remove(&copy)?;
                    deleted.push(copy.data_dir);
                }
                DeletableFiles::CopyBefore(id, oldest_kept) => {
                    let mut files = ObsoleteFiles::of_copy(&store.describe(id)?);
                    files.exclude_from(fs, oldest_kept);
                    remove_files_of_copy(dirs, &files, need)?;
                    deleted.extend(files.iter().map(|file| file.path.clone()));
                }
                DeletableFiles::HistoryBefore(oldest_kept) => {
                    if let Some(zxid) = oldest_kept {
                        self.history.exclude_from(fs, zxid);
                    }
                    if self.history.iter().next().is_some() {
                        // Another thread may have named the verified snapshot a moment ago.
                        dirs.sync_dir(&dirs.snap_dir)?;
                    }
                    self.history
                        .remove_with(fs, |path| dirs.remove_file_lazily(path))?;
                    deleted.extend(self.history.iter().map(|file| file.path.clone()));
                }
            }
        }
        Ok(deleted)
    }
}

/// The snapshots with the logs that only they need, newest first.
fn measure_snapshots(volumes: &Volumes, files: &ObsoleteFiles) -> Vec<(Zxid, VolumeBytes)> {
    let snapshots = files.snapshots_with_own_files();
    let measured = snapshots.map(|(zxid, files)| {
        let lengths = files.map(|file| (&*file.path, file.bytes));
        (zxid, volumes.sum(lengths))
    });
    measured.collect()
}

/// Uses only names and lengths, so a corrupt copy cannot prevent a deletion.
fn measure_copy(volumes: &Volumes, copy: &QuarantinedCopy) -> CopyUsage {
    let mut snapshots = measure_snapshots(volumes, &ObsoleteFiles::of_copy(copy));
    let has_snapshot = !snapshots.is_empty();
    // These files stay until the whole copy is deleted.
    let other_files = copy.files.iter();
    let other_files = other_files.filter(|(path, _)| !has_snapshot || names::is_hidden(path));
    let other_bytes = volumes.sum(other_files.map(|(path, bytes)| (&**path, *bytes)));
    let other_bytes = other_bytes + volumes.blocks(BLOCKS_PER_COPY);
    match snapshots.first_mut() {
        Some((_, last_state)) => *last_state = *last_state + other_bytes,
        None => snapshots.push((Zxid::ZERO, other_bytes)),
    }
    CopyUsage {
        id: copy.id(),
        snapshots,
    }
}

/// Leaves the space to the reclaimer, so that the log does not wait. On a full volume, the server's
/// directory may have no room for more names, so the files are removed at once.
fn remove_files_of_copy(
    dirs: &DataDirectories,
    files: &ObsoleteFiles,
    need: SpaceNeed,
) -> Result<(), IoError> {
    files.remove_with(&*dirs.fs, |path| match need {
        SpaceNeed::SpareShare | SpaceNeed::Purge(_) => dirs.remove_file_lazily(path),
        _ => dirs.remove_file(path),
    })
}
