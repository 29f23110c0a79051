//! Lists the files that a restart does not need, and deletes those that the policy chooses.

use std::num::NonZeroUsize;
use std::path::PathBuf;

use zk_proto::Zxid;

use super::policy::{DeletableFiles, SpaceNeed, SpaceUsage, choose_deletions};
use super::volumes::Volumes;
use crate::directories::DataDirectories;
use crate::log::next_log::{next_log_path, remove_next_log};
use crate::purge::ObsoleteFiles;
use crate::quarantine::CopyId;
use crate::space_reclaimer::{delete_purged_files, purged_files};
use crate::{IoError, QuarantinedCopy, names};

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
        for copy in copies {
            let QuarantinedCopy { number, kind, .. } = copy;
            usage
                .copies
                .push((CopyId { number, kind }, sum(&copy.files)));
        }
        for (zxid, files) in history.snapshots_with_own_files() {
            let bytes = volumes.sum(files.map(|file| (&*file.path, file.bytes)));
            usage.snapshots.push((zxid, bytes));
        }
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
        let mut deleted = Vec::new();
        for deletion in choose_deletions(&self.usage, need) {
            match deletion {
                DeletableFiles::PurgedFiles => deleted.extend(delete_purged_files(dirs)?),
                DeletableFiles::NextLog => {
                    remove_next_log(dirs)?;
                    deleted.push(next_log_path(dirs));
                }
                DeletableFiles::Copy(id) => {
                    let store = dirs.quarantine_store();
                    let copy = store.describe(id)?;
                    let path = copy.data_dir.display();
                    tracing::info!(%path, "removing an earlier quarantined copy");
                    store.remove(&copy)?;
                    deleted.push(copy.data_dir);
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
