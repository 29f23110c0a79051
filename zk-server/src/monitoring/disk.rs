//! The access of reports to the disk: free space, sizes, and the time of the last backup.
//!
//! A disk can hang. So each access runs on another thread, and its caller waits for a limited time.
//! No decision of the server depends on these values.

use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::Serialize;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tracing::warn;
use zk_storage::FileSystem;
use zk_storage::atomic::{read_if_exists, replace_file};

use crate::clock::wall_ms;
use crate::config::Config;
use crate::limits::log_limit::warn_limited;
use crate::mutex::lock;

/// The file in `dataDir` with the time of the last backup, in decimal seconds since 1970.
const LAST_BACKUP_FILE: &str = "lastBackup";
const LAST_BACKUP_BYTES_MAX: usize = 32;
/// The time that a caller waits for the disk. After this time, a size counts as unknown. A slower
/// write of `lastBackup` causes a warning, and continues.
const ACCESS_TIMEOUT: Duration = Duration::from_secs(1);
/// The threads that a hanging disk can block. Further accesses wait for one of them.
const THREADS_MAX: usize = 8;
/// Apache's answers have no notation for an unknown size, and tools expect a number.
const UNKNOWN_SIZE: i64 = -1;

/// The types of file systems in `statfs(2)` that do not outlast the machine or the container.
const TMPFS_MAGIC: i128 = 0x0102_1994;
const RAMFS_MAGIC: i128 = 0x8584_58f6;
const OVERLAYFS_MAGIC: i128 = 0x794c_7630;

/// Measures the volumes of a server, and keeps the time of its last backup across restarts.
#[derive(Debug)]
pub(crate) struct DiskMonitor {
    file_system: Arc<dyn FileSystem>,
    data_dir: PathBuf,
    log_dir: PathBuf,
    file_system_kinds: Option<[&'static str; 2]>,
    threads: Arc<Semaphore>,
    last_backup_seconds: AtomicU64,
    /// Two threads must not write the same temporary file.
    file_lock: Mutex<()>,
}

/// The space on both volumes. A volume is `None` if it fails, hangs or reports no size.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct DirectoryVolumes {
    pub(crate) data: Option<VolumeSpace>,
    pub(crate) log: Option<VolumeSpace>,
}

/// The space on a volume. As in the percentage of `df`, the reserve for root does not count.
#[derive(Debug, Clone, Copy)]
pub(crate) struct VolumeSpace {
    pub(crate) free_bytes: u64,
    pub(crate) total_bytes: u64,
}

/// The size of the snapshot directory and of the log directory, in bytes or [`UNKNOWN_SIZE`].
#[derive(Debug, Serialize)]
pub(crate) struct DirSizes {
    #[serde(rename = "datadir_size")]
    pub(crate) data: i64,
    #[serde(rename = "logdir_size")]
    pub(crate) log: i64,
}

impl DiskMonitor {
    /// Reads the time of the last backup, and the kinds of file systems. This function blocks.
    pub(crate) fn open(config: &Config, file_system: Arc<dyn FileSystem>) -> Arc<Self> {
        let path = config.data_dir.join(LAST_BACKUP_FILE);
        let seconds = read_seconds(&*file_system, &path).unwrap_or_else(|error| {
            warn!(path = %path.display(), %error, "cannot read the time of the last backup");
            0
        });
        let data_kind = classify_file_system(&config.data_dir).ok();
        let log_kind = classify_file_system(&config.data_log_dir).ok();
        Arc::new(Self {
            file_system,
            data_dir: config.data_dir.clone(),
            log_dir: config.data_log_dir.clone(),
            file_system_kinds: data_kind.zip(log_kind).map(Into::into),
            threads: Arc::new(Semaphore::new(THREADS_MAX)),
            last_backup_seconds: AtomicU64::new(seconds),
            file_lock: Mutex::default(),
        })
    }

    pub(crate) async fn measure_volumes(self: &Arc<Self>) -> DirectoryVolumes {
        let measured = self.access_disk(|monitor| DirectoryVolumes {
            data: monitor.measure_volume(&monitor.data_dir),
            log: monitor.measure_volume(&monitor.log_dir),
        });
        measured.await.unwrap_or_default()
    }

    pub(crate) async fn measure_dirs(self: &Arc<Self>) -> DirSizes {
        let measured = self.access_disk(|monitor| {
            [&monitor.data_dir, &monitor.log_dir].map(|dir| monitor.measure_dir(dir))
        });
        let [data, log] = measured.await.unwrap_or_default();
        DirSizes {
            data: data.unwrap_or(UNKNOWN_SIZE),
            log: log.unwrap_or(UNKNOWN_SIZE),
        }
    }

    /// `disk`, `memory` or `overlay`, for `dataDir` and for `dataLogDir`.
    pub(crate) const fn file_system_kinds(&self) -> Option<[&'static str; 2]> {
        self.file_system_kinds
    }

    /// Seconds since 1970, or 0 if the server knows of no backup.
    pub(crate) fn last_backup_seconds(&self) -> u64 {
        self.last_backup_seconds.load(Relaxed)
    }

    /// Records that the server has sent a complete backup. A failing disk does not fail the backup.
    pub(crate) async fn record_backup(self: &Arc<Self>) {
        let seconds = wall_ms().unsigned_abs() / 1000;
        self.last_backup_seconds.store(seconds, Relaxed);
        if self.access_disk(Self::write_last_backup).await.is_none() {
            warn_limited!("the disk is slow, so a restart may lose the time of the last backup");
        }
    }

    /// Returns `None` if the disk does not answer in time.
    pub(crate) async fn access_disk<T: Send + 'static>(
        self: &Arc<Self>,
        access: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> Option<T> {
        let monitor = Arc::clone(self);
        let result = async {
            let permit = Arc::clone(&self.threads).acquire_owned().await.ok()?;
            let thread = spawn_blocking(move || {
                let _permit = permit;
                access(&monitor)
            });
            thread.await.ok()
        };
        timeout(ACCESS_TIMEOUT, result).await.ok()?
    }

    fn measure_dir(&self, dir: &Path) -> Option<i64> {
        match self.file_system.list(&dir.join("version-2")) {
            Ok(files) => i64::try_from(files.iter().map(|file| file.bytes).sum::<u64>()).ok(),
            Err(error) => {
                warn_limited!(dir = %dir.display(), %error, "cannot measure the size of the data");
                None
            }
        }
    }

    fn measure_volume(&self, dir: &Path) -> Option<VolumeSpace> {
        match self.file_system.disk_space(dir) {
            Ok(space) => (space.free_bytes != u64::MAX).then(|| VolumeSpace {
                free_bytes: space.free_bytes,
                total_bytes: space.used_bytes.saturating_add(space.free_bytes),
            }),
            Err(error) => {
                warn_limited!(dir = %dir.display(), %error, "cannot measure the free disk space");
                None
            }
        }
    }

    fn write_last_backup(&self) {
        let _guard = lock(&self.file_lock);
        let text = format!("{}\n", self.last_backup_seconds());
        let file_system = &*self.file_system;
        let written = replace_file(
            file_system,
            &self.data_dir,
            LAST_BACKUP_FILE,
            text.as_bytes(),
        );
        if let Err(error) = written {
            warn_limited!(%error, "cannot save the time of the last backup; a restart loses it");
        }
    }
}

/// Returns 0 if the file does not exist.
fn read_seconds(
    file_system: &dyn FileSystem,
    path: &Path,
) -> Result<u64, Box<dyn std::error::Error>> {
    match read_if_exists(file_system, path, LAST_BACKUP_BYTES_MAX)? {
        Some(content) => Ok(str::from_utf8(&content)?.trim().parse()?),
        None => Ok(0),
    }
}

fn classify_file_system(directory: &Path) -> rustix::io::Result<&'static str> {
    Ok(match i128::from(rustix::fs::statfs(directory)?.f_type) {
        TMPFS_MAGIC | RAMFS_MAGIC => "memory",
        OVERLAYFS_MAGIC => "overlay",
        _ => "disk",
    })
}
