//! Begins another history in the data directories, from a backup.
//!
//! | Step | What a start does after a crash in this step |
//! |---|---|
//! | 1. If there is no data, write an empty file `restore` | fails once the file exists |
//! | 2. Write the snapshot as `partial.restore` | uses the old data, or fails if there is none |
//! | 3. Write the zxid, the history id and a checksum into `restore` | as in step 2, or as in 4 |
//! | 4. Set the old data aside, rename the snapshot, write the id | completes the restore |
//! | 5. Remove `restore` | uses the restored data |
//!
//! The result has no epoch files. So a standalone server and a member can both start on it.

use std::sync::Arc;

use zk_proto::quorum::{HistoryId, HistoryStage, HistoryTag};
use zk_proto::{TxnDigest, Zxid};

use crate::directories::DataDirectories;
use crate::epochs::read_epoch_file;
use crate::error::IoContext;
use crate::set_aside::{self, SetAsideReason};
use crate::stream::{INITIAL_CHECKSUM, extend_checksum};
use crate::{
    FileSystem, IoError, IoOp, OpenError, SetAsideKind, SnapshotError, SnapshotSource,
    SnapshotStore, StorageConfig, atomic, history_files, names,
};

/// Only this many bytes of the file `restore` are read. A valid line is shorter.
const INTENT_BYTES_MAX: usize = 128;

/// Locked data directories that can receive a backup. Their present content may be damaged.
#[derive(Debug)]
pub struct RestoreTarget {
    dirs: Arc<DataDirectories>,
}

impl RestoreTarget {
    /// Opens the directories like [`Storage::open`](crate::Storage::open). An unfinished restore
    /// is no error here.
    ///
    /// # Errors
    /// [`OpenError`].
    pub fn open(fs: Arc<dyn FileSystem>, config: StorageConfig) -> Result<Self, OpenError> {
        let dirs = Arc::new(DataDirectories::open(fs, config)?);
        match complete_interrupted_restore(&dirs) {
            Ok(()) | Err(OpenError::UnfinishedRestore { .. }) => Ok(Self { dirs }),
            Err(error) => Err(error),
        }
    }

    /// Whether the directories contain a snapshot or a log.
    ///
    /// # Errors
    /// [`IoError`].
    pub fn has_data(&self) -> Result<bool, IoError> {
        has_file(&self.dirs, |name| {
            names::is_snapshot(name) || names::is_log(name)
        })
    }

    /// The highest zxid that the names of the files and the epoch files show.
    ///
    /// # Errors
    /// [`IoError`].
    pub fn newest_zxid(&self) -> Result<Zxid, IoError> {
        newest_zxid(&self.dirs)
    }

    /// Sets all present data aside, and begins the history `id` with a snapshot of `source` at
    /// `zxid`. Everything is durable when this returns.
    ///
    /// # Errors
    /// [`SnapshotError`]. The next start uses the old data or completes the restore. If there was
    /// no data, it can also fail with [`OpenError::UnfinishedRestore`].
    pub fn write(
        self,
        source: &dyn SnapshotSource,
        zxid: Zxid,
        digest: Option<TxnDigest>,
        id: HistoryId,
    ) -> Result<(), SnapshotError> {
        let dirs = &self.dirs;
        if !self.has_data()? || dirs.exists(&dirs.snap_dir.join(names::RESTORE_FILE))? {
            atomic::replace_file(&*dirs.fs, &dirs.snap_dir, names::RESTORE_FILE, b"")?;
        }
        let partial = dirs.snap_dir.join(names::PARTIAL_RESTORE_FILE);
        let snapshots = SnapshotStore::new(Arc::clone(dirs));
        snapshots.write_partial_file(&partial, source, zxid, digest, &|| true)?;
        dirs.sync_dir(&dirs.snap_dir)?;
        Ok(RestoreIntent { zxid, id }.persist_and_apply(dirs)?)
    }
}

/// Completes a restore whose snapshot is on disk. Fails if a restore ended before that.
pub(crate) fn complete_interrupted_restore(dirs: &DataDirectories) -> Result<(), OpenError> {
    let path = dirs.snap_dir.join(names::RESTORE_FILE);
    let Some(content) = atomic::read_if_exists(&*dirs.fs, &path, INTENT_BYTES_MAX)? else {
        return Ok(());
    };
    match RestoreIntent::parse(&String::from_utf8_lossy(&content)) {
        Some(intent) if intent.has_snapshot(dirs)? => {
            tracing::warn!(zxid = %intent.zxid, "completing an interrupted restore");
            Ok(intent.persist_and_apply(dirs)?)
        }
        _ => Err(OpenError::UnfinishedRestore { path }),
    }
}

pub(crate) fn newest_zxid(dirs: &DataDirectories) -> Result<Zxid, IoError> {
    let mut files = names::list_snapshots(&*dirs.fs, &dirs.snap_dir)?;
    files.extend(names::list_logs(&*dirs.fs, &dirs.log_dir)?);
    let accepted_epoch = match read_epoch_file(dirs, names::ACCEPTED_EPOCH_FILE) {
        Ok(epoch) => epoch.unwrap_or(0),
        Err(error) => {
            tracing::warn!(%error, "taking the epoch from the names of the data files");
            0
        }
    };
    Ok(files
        .iter()
        .map(|file| file.zxid)
        .fold(Zxid::of_epoch(accepted_epoch), Zxid::max))
}

/// The content of the file `restore`.
#[derive(Debug, Clone, Copy)]
struct RestoreIntent {
    zxid: Zxid,
    id: HistoryId,
}

impl RestoreIntent {
    /// Performs steps 3 to 5. A start can repeat them after a crash at any point.
    fn persist_and_apply(self, dirs: &DataDirectories) -> Result<(), IoError> {
        let (fs, dir) = (&*dirs.fs, &dirs.snap_dir);
        atomic::replace_file(fs, dir, names::RESTORE_FILE, self.to_line().as_bytes())?;
        let partial = dir.join(names::PARTIAL_RESTORE_FILE);
        if dirs.exists(&partial)? {
            let own = [
                names::LOCK_FILE,
                names::RESTORE_FILE,
                names::PARTIAL_RESTORE_FILE,
            ];
            if has_file(dirs, |name| !own.contains(&name))? {
                let text = format!("a restore began the history {} at {}", self.id, self.zxid);
                let reason = SetAsideReason::new(SetAsideKind::Overwritten, text);
                set_aside::move_all_files(dirs, &reason, &[])?;
            }
            let snapshot = dir.join(names::snapshot_name(self.zxid));
            fs.rename(&partial, &snapshot)
                .context(IoOp::Rename, &partial)?;
            dirs.sync_dir(dir)?;
        }
        let (id, stage) = (self.id, HistoryStage::Unreplicated);
        history_files::write_tag(dirs, &HistoryTag::new(id, stage))?;
        set_aside::finish_move(dirs)?;
        dirs.remove_file(&dir.join(names::RESTORE_FILE))?;
        dirs.sync_dir(dir)
    }

    fn has_snapshot(self, dirs: &DataDirectories) -> Result<bool, IoError> {
        let snapshot = names::snapshot_name(self.zxid);
        has_file(dirs, |name| {
            name == names::PARTIAL_RESTORE_FILE || name == snapshot
        })
    }

    fn to_line(self) -> String {
        let text = format!("{:x} {}", self.zxid.0, self.id);
        let checksum = extend_checksum(INITIAL_CHECKSUM, text.as_bytes());
        format!("{text} {checksum:08x}\n")
    }

    fn parse(line: &str) -> Option<Self> {
        let mut words = line.split(' ');
        let zxid = Zxid(i64::from_str_radix(words.next()?, 16).ok()?);
        let id = words.next()?.parse().ok()?;
        Some(Self { zxid, id }).filter(|intent| intent.to_line() == line)
    }
}

fn has_file(dirs: &DataDirectories, matches: impl Fn(&str) -> bool) -> Result<bool, IoError> {
    let list = |dir| dirs.fs.list(dir).context(IoOp::List, dir);
    let entries = [list(&dirs.snap_dir)?, list(&dirs.log_dir)?];
    Ok(entries.iter().flatten().any(|entry| matches(&entry.name)))
}
