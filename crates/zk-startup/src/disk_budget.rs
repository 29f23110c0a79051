//! Fits the logs to their disk, and calculates the space that the settings allow the files to take.

use zk_server_core::CoreConfig;
use zk_storage::{IoError, LogVolume, SnapshotStore};

use crate::Config;

/// The retained logs take at most one part in this many of their disk. The rest is for snapshots,
/// spare files and repairs.
const LOG_SHARE_DIVISOR: u64 = 2;

/// The snapshots and logs that a server must be able to keep.
#[derive(Debug, Clone, Copy)]
pub struct DiskBudget {
    /// See [`CoreConfig::snapshot_log_bytes_max`].
    log_bytes_max: Option<u64>,
    /// See [`CoreConfig::snapshot_obsolete_bytes_max`].
    obsolete_bytes_max: Option<u64>,
    /// The retained snapshots and the next one.
    snapshot_count: u64,
    /// Each of these snapshots has a log before it, and the newest has a log after it.
    log_count: u64,
    txn_bytes_max: u64,
    /// `snapCount`.
    log_txns_max: u64,
}

impl DiskBudget {
    /// The budget of a server whose log is on `volume`.
    pub(crate) fn new(config: &Config, volume: LogVolume) -> Self {
        let core = &config.core;
        let snapshot_count = config.storage.retained_snapshots.get() as u64 + 1;
        let mut budget = Self {
            log_bytes_max: core.snapshot_log_bytes_max,
            obsolete_bytes_max: None,
            snapshot_count,
            log_count: snapshot_count + 1,
            txn_bytes_max: core.limits.txn_bytes_max as u64,
            log_txns_max: core.snapshot_txns.into(),
        };
        let share_bytes = volume.size_bytes / LOG_SHARE_DIVISOR / budget.log_count;
        let is_small_disk = share_bytes < budget.longest_log_bytes();
        // Without a purge, a snapshot frees nothing.
        if is_small_disk && config.storage.is_purge_enabled {
            if volume.has_snapshots {
                budget.obsolete_bytes_max = Some(share_bytes);
            } else {
                // A snapshot on another volume frees the whole log.
                budget.log_bytes_max = Some(share_bytes);
            }
        }
        budget
    }

    /// Gives the core the limits that bring snapshots forward.
    pub(crate) const fn limit_core(&self, core: &mut CoreConfig) {
        core.snapshot_log_bytes_max = self.log_bytes_max;
        core.snapshot_obsolete_bytes_max = self.obsolete_bytes_max;
    }

    /// The bytes that the disks lack for snapshots of `snapshot_bytes`, with the longest logs.
    ///
    /// # Errors
    /// [`IoError`] if a disk cannot be measured.
    pub fn shortfall_bytes(
        &self,
        snapshots: &SnapshotStore,
        snapshot_bytes: u64,
    ) -> Result<u64, IoError> {
        // A log ends only after the transaction that exceeds the limit.
        let log_bytes = self.longest_log_bytes().saturating_add(self.txn_bytes_max);
        snapshots.shortfall_bytes(
            snapshot_bytes.saturating_mul(self.snapshot_count),
            log_bytes.saturating_mul(self.log_count),
        )
    }

    /// The limit for the log between two snapshots of a tree that does not grow.
    fn longest_log_bytes(&self) -> u64 {
        let limit = self.obsolete_bytes_max.or(self.log_bytes_max);
        limit.unwrap_or(self.txn_bytes_max.saturating_mul(self.log_txns_max))
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroUsize;
    use std::path::Path;

    use super::*;

    const MIB: u64 = 1 << 20;

    /// The limits for the log and for the obsolete bytes, in MiB.
    fn limits_mib(config: &Config, disk_mib: u64, has_snapshots: bool) -> [Option<u64>; 2] {
        let volume = LogVolume {
            size_bytes: disk_mib * MIB,
            has_snapshots,
        };
        let budget = DiskBudget::new(config, volume);
        let limits = [budget.log_bytes_max, budget.obsolete_bytes_max];
        limits.map(|limit| limit.map(|bytes| bytes / MIB))
    }

    #[test]
    fn the_retained_logs_get_half_of_a_small_disk() {
        let mut config = Config::dev(Path::new("/data"), 2181);
        assert_eq!(limits_mib(&config, 320, true), [Some(4_096), Some(32)]);
        assert_eq!(limits_mib(&config, 320, false), [Some(32), None]);
        assert_eq!(limits_mib(&config, 50 << 10, true), [Some(4_096), None]);
        config.storage.retained_snapshots = NonZeroUsize::new(8).unwrap();
        assert_eq!(limits_mib(&config, 320, true), [Some(4_096), Some(16)]);
    }

    #[test]
    fn a_configured_limit_is_never_raised() {
        let mut config = Config::dev(Path::new("/data"), 2181);
        config.core.snapshot_log_bytes_max = Some(8 * MIB);
        for has_snapshots in [false, true] {
            assert_eq!(limits_mib(&config, 320, has_snapshots), [Some(8), None]);
        }
        config.core.snapshot_log_bytes_max = None;
        assert_eq!(limits_mib(&config, 320, true), [None, Some(32)]);
    }

    #[test]
    fn a_server_that_does_not_purge_takes_no_early_snapshot() {
        let mut config = Config::dev(Path::new("/data"), 2181);
        config.storage.is_purge_enabled = false;
        for has_snapshots in [false, true] {
            assert_eq!(limits_mib(&config, 320, has_snapshots), [Some(4_096), None]);
        }
    }
}
