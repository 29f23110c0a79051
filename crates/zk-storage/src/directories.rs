//! The data directories of a server: their locks, and the state that all handles share.

use std::any::Any;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::disk_space::space_reclaimer::LogPaddingTrimmer;
use crate::disk_space::{SpaceState, SpaceUser, retry_if_full};
use crate::error::IoContext;
use crate::log::next_log::NextLog;
use crate::log::positions::LogPositions;
use crate::recovery::files::RecoveryFiles;
use crate::repair::PendingRepair;
use crate::{FileSystem, IoError, IoOp, OpenError, QuarantineStore, StorageConfig, atomic, names};

/// The directories and the state that all handles share.
pub(crate) struct DataDirectories {
    pub(crate) fs: Arc<dyn FileSystem>,
    pub(crate) config: StorageConfig,
    pub(crate) snap_dir: PathBuf,
    pub(crate) log_dir: PathBuf,
    pub(crate) recovery_files: RecoveryFiles,
    pub(crate) log_positions: LogPositions,
    pub(crate) ended_log: LogPaddingTrimmer,
    pub(crate) next_log: NextLog,
    /// Every reader of logs holds a clone, from before it lists the logs. While there is a clone,
    /// [`SpaceReclaimer`](crate::SpaceReclaimer) does not shorten purged files.
    pub(crate) log_readers: Arc<()>,
    /// See [`has_snapshot`](Self::has_snapshot).
    has_snapshot: AtomicBool,
    /// See [`is_live_copy`](Self::is_live_copy).
    is_live_copy: AtomicBool,
    /// How often the history was truncated or replaced.
    history_generation: AtomicU64,
    pending_repair: Mutex<Option<PendingRepair>>,
    space: Mutex<SpaceState>,
    _locks: Vec<Box<dyn Any + Send + Sync>>,
}

impl DataDirectories {
    /// Creates the directories if the configuration allows it, and locks them.
    pub(crate) fn open(fs: Arc<dyn FileSystem>, config: StorageConfig) -> Result<Self, OpenError> {
        let snap_dir = config.data_dir.join(names::VERSION_DIR);
        let mut locks = vec![create_and_lock(&*fs, &snap_dir, config.datadir_autocreate)?];
        let (_, log_dir) = names::version_dirs(&*fs, &config.data_dir, &config.data_log_dir);
        if log_dir != snap_dir {
            locks.push(create_and_lock(&*fs, &log_dir, config.datadir_autocreate)?);
            check_dirs_not_swapped(&*fs, &snap_dir, &log_dir)?;
        }
        Ok(Self {
            _locks: locks,
            ..Self::without_locks(fs, config, snap_dir, log_dir)
        })
    }

    /// For code that only reads the directories.
    pub(crate) fn without_locks(
        fs: Arc<dyn FileSystem>,
        config: StorageConfig,
        snap_dir: PathBuf,
        log_dir: PathBuf,
    ) -> Self {
        Self {
            fs,
            config,
            snap_dir,
            log_dir,
            recovery_files: RecoveryFiles::default(),
            log_positions: LogPositions::default(),
            ended_log: LogPaddingTrimmer::default(),
            next_log: NextLog::default(),
            log_readers: Arc::default(),
            has_snapshot: AtomicBool::new(false),
            is_live_copy: AtomicBool::new(false),
            history_generation: AtomicU64::new(0),
            pending_repair: Mutex::default(),
            space: Mutex::default(),
            _locks: Vec::new(),
        }
    }

    /// Whether there is a snapshot from which a restart can recover.
    pub(crate) fn has_snapshot(&self) -> bool {
        self.has_snapshot.load(Ordering::Acquire)
    }

    /// Whether an operator copied these files from a running server. They may be of different
    /// times.
    pub(crate) fn is_live_copy(&self) -> bool {
        self.is_live_copy.load(Ordering::Acquire)
    }

    pub(crate) fn mark_as_live_copy(&self) {
        self.is_live_copy.store(true, Ordering::Release);
    }

    pub(crate) fn set_has_snapshot(&self) {
        self.has_snapshot.store(true, Ordering::Release);
    }

    /// Whether an operator created the file `initialize`, which allows an empty database. Apache's
    /// server looks for the file in `dataLogDir`, but its scripts create it in `dataDir`.
    pub(crate) fn has_initialize_file(&self) -> Result<bool, IoError> {
        let exists = |path: PathBuf| self.fs.exists(&path).context(IoOp::Exists, &path);
        let [logs, data] = self.initialize_file_paths();
        Ok(exists(logs)? || exists(data)?)
    }

    /// Removes the file `initialize`, so that it cannot excuse a later loss of the data.
    pub(crate) fn remove_initialize_file(&self) -> Result<(), IoError> {
        for path in self.initialize_file_paths() {
            if atomic::remove_if_exists(&*self.fs, &path)? {
                self.sync_dir(path.parent().unwrap_or(&path))?;
            }
        }
        Ok(())
    }

    fn initialize_file_paths(&self) -> [PathBuf; 2] {
        let directories = [&self.config.data_log_dir, &self.config.data_dir];
        directories.map(|directory| directory.join(names::INITIALIZE_FILE))
    }

    /// The number of the present history. It changes when the history is truncated or replaced.
    pub(crate) fn history_generation(&self) -> u64 {
        self.history_generation.load(Ordering::Acquire)
    }

    pub(crate) fn advance_history_generation(&self) {
        self.history_generation.fetch_add(1, Ordering::AcqRel);
        self.log_positions.clear();
    }

    /// While a repair is pending, no handle may change a file.
    pub(crate) fn pending_repair(&self) -> MutexGuard<'_, Option<PendingRepair>> {
        self.pending_repair
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn lock_space(&self) -> MutexGuard<'_, SpaceState> {
        self.space.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Like [`atomic::replace_file`], and frees space if the disk is full.
    pub(crate) fn replace_file(
        &self,
        dir: &Path,
        name: &str,
        content: &[u8],
    ) -> Result<(), IoError> {
        retry_if_full(self, SpaceUser::Log, || {
            atomic::replace_file(&*self.fs, dir, name, content)
        })
    }

    pub(crate) fn quarantine_store(&self) -> QuarantineStore {
        let fs = Arc::clone(&self.fs);
        QuarantineStore::in_version_dirs(fs, self.snap_dir.clone(), self.log_dir.clone())
    }

    pub(crate) fn exists(&self, path: &Path) -> Result<bool, IoError> {
        self.fs.exists(path).context(IoOp::Exists, path)
    }

    pub(crate) fn remove_file(&self, path: &Path) -> Result<(), IoError> {
        self.fs.remove(path).context(IoOp::Remove, path)
    }

    /// Removes a log or a snapshot, also of a quarantined copy. The file loses its name now, and
    /// `SpaceReclaimer` frees the disk space later.
    pub(crate) fn remove_file_lazily(&self, path: &Path) -> Result<(), IoError> {
        let dir = if path.starts_with(&self.log_dir) {
            &self.log_dir
        } else {
            &self.snap_dir
        };
        let removed = dir.join(names::removed_file_name(path));
        self.fs.rename(path, &removed).context(IoOp::Remove, path)?;
        // A move out of a copy is durable only when both directories are synced.
        if path.parent() != Some(dir) {
            self.sync_dir(dir)?;
        }
        Ok(())
    }

    pub(crate) fn sync_dir(&self, dir: &Path) -> Result<(), IoError> {
        self.fs.sync_dir(dir).context(IoOp::SyncDir, dir)
    }

    pub(crate) fn sync_log_dir(&self) -> Result<(), IoError> {
        self.sync_dir(&self.log_dir)
    }
}

impl fmt::Debug for DataDirectories {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Directories")
            .field("snap_dir", &self.snap_dir)
            .field("log_dir", &self.log_dir)
            .finish_non_exhaustive()
    }
}

/// Creates a directory if that is allowed, and locks it.
fn create_and_lock(
    fs: &dyn FileSystem,
    dir: &Path,
    may_create: bool,
) -> Result<Box<dyn Any + Send + Sync>, OpenError> {
    if !fs.exists(dir).context(IoOp::Exists, dir)? {
        if !may_create {
            return Err(OpenError::MissingDirectory {
                path: dir.to_owned(),
            });
        }
        fs.create_dir_all(dir).context(IoOp::CreateDir, dir)?;
    }
    let path = dir.join(names::LOCK_FILE);
    fs.lock(&path)
        .context(IoOp::Lock, &path)?
        .ok_or(OpenError::Locked { path })
}

/// Rejects directories that were swapped in the configuration, as Apache's server does.
fn check_dirs_not_swapped(
    fs: &dyn FileSystem,
    snap_dir: &Path,
    log_dir: &Path,
) -> Result<(), OpenError> {
    let find = |dir: &Path, is_wrong: fn(&str) -> bool| {
        let entries = fs.list(dir).context(IoOp::List, dir)?;
        let wrong = entries.into_iter().find(|entry| is_wrong(&entry.name));
        Ok::<_, IoError>(wrong.map(|entry| dir.join(entry.name)))
    };
    if let Some(path) = find(log_dir, names::is_snapshot)? {
        return Err(OpenError::SnapshotInLogDir { path });
    }
    if let Some(path) = find(snap_dir, names::is_log)? {
        return Err(OpenError::LogInSnapshotDir { path });
    }
    Ok(())
}
