//! Fits the logs to their disk, and calculates the space that the settings allow the files to take.

use zk_server_core::SnapshotLogLimit;
use zk_storage::{IoError, SnapshotStore};

use crate::Config;

/// A disk of 32 GiB reports at least this size, after the file system has taken its part.
const LARGE_DISK_BYTES: u64 = 28 << 30;
/// On a smaller disk, the retained logs take at most one part in this many. The rest is for
/// snapshots, spare files and repairs.
const LOG_SHARE_DIVISOR: u64 = 2;

/// The snapshots and logs that a server must be able to keep.
#[derive(Debug, Clone, Copy)]
pub struct DiskBudget {
    pub(crate) log_limit: SnapshotLogLimit,
    /// The retained snapshots and the next one.
    snapshot_count: u64,
    /// Each of these snapshots has a log before it, and the newest has a log after it.
    log_count: u64,
    txn_bytes_max: u64,
    /// `snapCount`.
    log_txns_max: u64,
}

impl DiskBudget {
    /// The budget of a server whose log is on a disk of `log_disk_bytes`.
    pub(crate) fn new(config: &Config, log_disk_bytes: u64) -> Self {
        let core = &config.core;
        let snapshot_count = config.storage.retained_snapshots.get() as u64 + 1;
        let log_count = snapshot_count + 1;
        let log_limit = match core.snapshot_log_limit {
            SnapshotLogLimit::Derived(_) if log_disk_bytes < LARGE_DISK_BYTES => {
                SnapshotLogLimit::Derived(log_disk_bytes / LOG_SHARE_DIVISOR / log_count)
            }
            limit => limit,
        };
        Self {
            log_limit,
            snapshot_count,
            log_count,
            txn_bytes_max: core.limits.txn_bytes_max as u64,
            log_txns_max: core.snapshot_txns.into(),
        }
    }

    /// The bytes that the disks lack for snapshots as long as the last one, with the longest logs.
    ///
    /// # Errors
    /// [`IoError`] if a disk cannot be measured.
    pub fn shortfall_bytes(&self, snapshots: &SnapshotStore) -> Result<u64, IoError> {
        let snapshot_bytes = snapshots.newest_snapshot_bytes();
        let log_bytes = match self.log_limit.bytes(snapshot_bytes) {
            // A log ends only after the transaction that exceeds the limit.
            Some(limit) => limit.saturating_add(self.txn_bytes_max),
            None => self.txn_bytes_max.saturating_mul(self.log_txns_max),
        };
        snapshots.shortfall_bytes(
            snapshot_bytes.saturating_mul(self.snapshot_count),
            log_bytes.saturating_mul(self.log_count),
        )
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroUsize;
    use std::path::Path;

    use super::*;

    const MIB: u64 = 1 << 20;

    fn limit_mib(config: &Config, disk_mib: u64) -> Option<u64> {
        let budget = DiskBudget::new(config, disk_mib * MIB);
        budget.log_limit.bytes(0).map(|bytes| bytes / MIB)
    }

    #[test]
    fn the_retained_logs_get_half_of_a_small_disk() {
        let mut config = Config::dev(Path::new("/data"), 2181);
        assert_eq!(limit_mib(&config, 320), Some(32));
        assert_eq!(limit_mib(&config, 10 << 10), Some(1_024));
        config.storage.retained_snapshots = NonZeroUsize::new(8).unwrap();
        assert_eq!(limit_mib(&config, 320), Some(16));
        // ext4 leaves about 29.6 GiB of 32 GiB.
        assert_eq!(limit_mib(&config, 30_300), Some(4_096));
    }

    #[test]
    fn a_configured_limit_ignores_the_disk() {
        let mut config = Config::dev(Path::new("/data"), 2181);
        for mib in [None, Some(4_096)] {
            config.core.snapshot_log_limit = SnapshotLogLimit::Configured(mib.map(|mib| mib * MIB));
            assert_eq!(limit_mib(&config, 320), mib);
        }
    }
}
