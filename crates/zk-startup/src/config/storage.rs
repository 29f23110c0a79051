//! Settings of the files on disk.

use std::num::{NonZeroU64, NonZeroUsize};
use std::time::Duration;

/// Settings of the transaction log and of the snapshots, and when the server deletes them.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct StorageConfig {
    /// Whether the server creates missing data directories. Otherwise it does not start without
    /// them.
    pub creates_directories: bool,
    /// Whether the server acknowledges a write only after it has synced the log. Otherwise a power
    /// cut can lose acknowledged writes.
    pub force_sync: bool,
    /// The server logs a sync that takes longer than this.
    pub fsync_warning_threshold: Duration,
    /// The increments in which a log file grows in advance. `None` means that each write extends
    /// the file.
    pub pre_alloc_bytes: Option<u64>,
    /// The number of zeros that the server writes at once for the next log. No key sets this. The
    /// simulator lowers it, because its logs are short.
    pub zero_chunk_bytes: NonZeroU64,
    /// The size at which the server begins another log file. `None` means no limit.
    pub log_file_bytes_max: Option<NonZeroU64>,
    /// The number of committed transactions that stay in memory for learners that fall behind.
    pub commit_log_count: u32,
    /// Whether the server starts from logs without a snapshot. Otherwise it rejects such a data
    /// directory.
    pub trusts_empty_snapshot: bool,
    /// Whether empty data directories are a valid empty database. Otherwise the server accepts them
    /// only if one of them contains a file `initialize`.
    pub trusts_empty_database: bool,
    /// Whether the server reads on after a missing zxid in the log if no digest proves that nothing
    /// was lost.
    pub accepts_log_holes: bool,
    /// Whether a snapshot ends with the last zxid in it.
    pub snapshot_has_last_zxid: bool,
    /// Whether the server deletes old snapshots, and the logs that only they need.
    pub is_purge_enabled: bool,
    /// The time between two deletions. The first one happens when the server starts. `None` means
    /// that the server deletes files after each snapshot.
    pub purge_interval: Option<Duration>,
    /// The number of newest snapshots that the server keeps, with the logs that they need.
    pub retained_snapshots: NonZeroUsize,
    /// The server also keeps the files that rebuild every state of this last period, as far as
    /// their share of the disk allows.
    pub retained_time: Option<Duration>,
}

impl Default for StorageConfig {
    fn default() -> Self {
        Self {
            creates_directories: true,
            force_sync: true,
            fsync_warning_threshold: Duration::from_secs(1),
            pre_alloc_bytes: Some(64 << 20),
            zero_chunk_bytes: zk_storage::StorageConfig::ZERO_CHUNK_BYTES,
            log_file_bytes_max: None,
            commit_log_count: 500,
            trusts_empty_snapshot: false,
            trusts_empty_database: true,
            accepts_log_holes: false,
            snapshot_has_last_zxid: true,
            is_purge_enabled: true,
            purge_interval: None,
            retained_snapshots: NonZeroUsize::new(3).expect("not zero"),
            retained_time: Some(Duration::from_hours(24)),
        }
    }
}
