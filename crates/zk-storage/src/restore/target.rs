//! Begins another history in the data directories, from a backup.
//!
//! The result has no epoch files. So a standalone server and a member can both start on it.

use std::sync::Arc;
use std::time::Duration;

use zk_proto::quorum::{ClusterId, HistoryStage, HistoryTag};
use zk_proto::{TxnDigest, Zxid};

use super::start_delay;
use crate::directories::DataDirectories;
use crate::disk_space::SpaceUser;
use crate::intent::{self, ChangeIntent, HistoryChange, MemberFiles};
use crate::quarantine::QuarantineReason;
use crate::replication::epochs::read_epoch_file;
use crate::{
    FileSystem, InstallError, IoError, OpenError, QuarantineKind, SnapshotError, SnapshotSource,
    SnapshotStore, StorageConfig, names,
};

/// Locked data directories that can receive a backup. Their present content may be corrupt.
#[derive(Debug)]
pub struct RestoreTarget {
    dirs: Arc<DataDirectories>,
    start_delay: Option<Duration>,
}

impl RestoreTarget {
    /// Opens the directories like [`Storage::open`](crate::Storage::open). Completes an
    /// interrupted change if that is possible, so that one quarantined copy receives a whole
    /// history.
    ///
    /// # Errors
    /// [`OpenError`].
    pub fn open(fs: Arc<dyn FileSystem>, config: StorageConfig) -> Result<Self, OpenError> {
        let dirs = Arc::new(DataDirectories::open(fs, config)?);
        if let Err(error) = intent::complete_interrupted_change(&dirs) {
            tracing::warn!(%error, "the restore replaces a change that cannot be completed");
        }
        Ok(Self {
            dirs,
            start_delay: None,
        })
    }

    /// Makes [`write`](Self::write) leave a [`StartDelay`](crate::StartDelay) for the server.
    #[must_use]
    pub const fn with_start_delay(mut self, delay: Duration) -> Self {
        self.start_delay = Some(delay);
        self
    }

    /// Whether the directories contain a snapshot or a log.
    ///
    /// # Errors
    /// [`IoError`].
    pub fn has_data(&self) -> Result<bool, IoError> {
        Ok(!list_data_files(&self.dirs)?.is_empty())
    }

    /// The highest zxid that the names of the files and the epoch files show.
    ///
    /// # Errors
    /// [`IoError`].
    pub fn newest_zxid(&self) -> Result<Zxid, IoError> {
        newest_zxid(&self.dirs)
    }

    /// Quarantines all present data, and begins the history `id` with a snapshot of `source` at
    /// `zxid`. Everything is durable when this returns.
    ///
    /// # Errors
    /// [`InstallError`]. The next start uses the old data or completes the restore. If there was
    /// no data, it can also fail with
    /// [`RecoverError::UnfinishedRestore`](crate::RecoverError::UnfinishedRestore).
    pub fn write(
        self,
        source: &dyn SnapshotSource,
        zxid: Zxid,
        digest: Option<TxnDigest>,
        id: ClusterId,
    ) -> Result<(), InstallError> {
        let has_data = self.has_data().map_err(SnapshotError::from)?;
        if !has_data {
            self.refuse_empty_start().map_err(SnapshotError::from)?;
        }
        let snapshots = SnapshotStore::new(Arc::clone(&self.dirs));
        snapshots.write_partial_file(SpaceUser::OwnSnapshot, source, zxid, digest, &|| true)?;
        if let Some(delay) = self.start_delay {
            start_delay::write(&self.dirs, zxid, delay).map_err(SnapshotError::from)?;
        }

        let mut member_files = MemberFiles::default();
        member_files.history.tag = Some(HistoryTag::new(id, HistoryStage::Unreplicated));
        let text = format!("a restore began the history {id} at {zxid}");
        let reason = has_data.then(|| QuarantineReason::new(QuarantineKind::Overwritten, text));
        intent::install_snapshot(&self.dirs, zxid, None, member_files, reason.as_ref())?;
        Ok(())
    }

    /// Makes a start fail until the intent of the installation replaces this one.
    fn refuse_empty_start(&self) -> Result<(), IoError> {
        let intent = ChangeIntent::new(&self.dirs, HistoryChange::AwaitRestore, [], [])?;
        intent.persist(&self.dirs)
    }
}

pub(crate) fn newest_zxid(dirs: &DataDirectories) -> Result<Zxid, IoError> {
    let files = list_data_files(dirs)?;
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

fn list_data_files(dirs: &DataDirectories) -> Result<Vec<names::DataFile>, IoError> {
    let mut files = names::list_snapshots(&*dirs.fs, &dirs.snap_dir)?;
    files.extend(names::list_logs(&*dirs.fs, &dirs.log_dir)?);
    Ok(files)
}
