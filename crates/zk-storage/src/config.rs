//! The storage settings.

use std::num::{NonZeroU64, NonZeroUsize};
use std::path::PathBuf;

/// The storage settings. Names and defaults follow `zoo.cfg`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StorageConfig {
    /// `dataDir`: snapshots are in its subdirectory `version-2`.
    pub data_dir: PathBuf,
    /// `dataLogDir`: logs are in its subdirectory `version-2`. Usually the same as `data_dir`.
    pub data_log_dir: PathBuf,
    /// `preAllocSize`, in bytes: the log file grows in increments of this size. Zero turns this
    /// off, and also the zeros for the next log.
    pub pre_alloc_bytes: u64,
    /// The [`LogPreparer`](crate::LogPreparer) writes and syncs this many zeros at once. A log that
    /// it prepares has 2 to 64 such chunks. Only tests change this.
    pub zero_chunk_bytes: NonZeroU64,
    /// `txnLogSizeLimitInKb`, in bytes: the writer starts another log when the current one is
    /// longer.
    pub txn_log_size_limit_bytes: Option<NonZeroU64>,
    /// `forceSync`: whether a flush waits until the disk has the data. Without this, a power cut
    /// loses acknowledged transactions, and recovery does not notice the loss.
    pub force_sync: bool,
    /// `serializeLastProcessedZxid.enabled`: the server writes the newest zxid at the end of a
    /// snapshot. Apache's servers do so since 3.9. Older ones ignore it.
    pub snapshot_last_zxid: bool,
    /// `snapshot.trust.empty`: if there are logs but no snapshot, start from an empty tree.
    pub snapshot_trust_empty: bool,
    /// `datadir.autocreate`: create missing directories.
    pub datadir_autocreate: bool,
    /// `db.autocreate`: treat an empty directory as an empty database, not as lost data.
    pub db_autocreate: bool,
    /// `autopurge.snapRetainCount`: storage may delete the older snapshots and their logs if it
    /// needs their space. On a full disk, only the newest stays. `None` keeps all of them.
    pub retained_snapshots: Option<NonZeroUsize>,
}

impl StorageConfig {
    /// The default of [`zero_chunk_bytes`](Self::zero_chunk_bytes). A sync of the log waits for at
    /// most this many zeros on the same disk.
    pub const ZERO_CHUNK_BYTES: NonZeroU64 = NonZeroU64::new(1 << 20).expect("not zero");

    /// Apache's defaults, with logs and snapshots in one directory.
    #[must_use]
    pub fn new(data_dir: impl Into<PathBuf>) -> Self {
        let data_dir = data_dir.into();
        Self {
            data_log_dir: data_dir.clone(),
            data_dir,
            pre_alloc_bytes: 64 << 20,
            zero_chunk_bytes: Self::ZERO_CHUNK_BYTES,
            txn_log_size_limit_bytes: None,
            force_sync: true,
            snapshot_last_zxid: true,
            snapshot_trust_empty: false,
            datadir_autocreate: true,
            db_autocreate: true,
            retained_snapshots: None,
        }
    }
}
