//! Decides when a snapshot is due.
//!
//! A restart reads the newest snapshot and the log after it. A snapshot is due when this log has
//! become longer than the last snapshot, and its transactions are many compared with the znodes. So
//! the time of a restart and the average cost of a write do not grow out of proportion to the tree.
//!
//! Apache's server only counts transactions (`SyncRequestProcessor.shouldSnapshot`, 3.9.5). It
//! writes a whole large tree again after few changes. With a small tree, this server counts
//! transactions too.

use crate::CoreConfig;
use crate::util::random::SplitMix64;

/// For snapshots up to this length, only the number of transactions counts.
const SMALL_SNAPSHOT_BYTES: u64 = 1 << 20;
/// In a larger tree, this many znodes delay a snapshot by one more transaction. A snapshot costs
/// more for each znode than for its bytes, so the length of the log alone is a poor measure.
const ZNODES_PER_TXN: u64 = 2;

/// The size of the files that a restart would read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RecoverySize {
    /// Length of the newest snapshot.
    pub snapshot_bytes: u64,
    /// Number of transactions in the log after the snapshot.
    pub log_txns: u64,
    /// Length of these transactions.
    pub log_bytes: u64,
}

/// Measures the log since the last snapshot. Each limit has a random part, so that the servers of
/// an ensemble do not all write snapshots at the same time.
#[derive(Debug)]
pub(crate) struct SnapshotSchedule {
    /// Half of this number to all of it must be in the log before a snapshot is due, unless the log
    /// reaches `bytes_max`.
    txns_min: u64,
    /// The maximum length of the log.
    bytes_max: Option<u64>,
    random: SplitMix64,
    recovery_size: RecoverySize,
    thresholds: SnapshotThresholds,
    is_writing: bool,
}

/// The limits for the next snapshot.
#[derive(Debug, Default)]
struct SnapshotThresholds {
    txns: u64,
    /// The length at which the log is longer than the last snapshot.
    log_bytes_min: u64,
    log_bytes_max: Option<u64>,
}

impl SnapshotSchedule {
    pub(crate) fn new(config: &CoreConfig, recovery_size: RecoverySize) -> Self {
        let mut snapshots = Self {
            txns_min: config.snapshot_txns.max(2).into(),
            bytes_max: config.snapshot_log_bytes.filter(|&bytes| bytes > 0),
            random: SplitMix64::new(config.seed),
            recovery_size,
            thresholds: SnapshotThresholds::default(),
            is_writing: false,
        };
        snapshots.choose_thresholds();
        snapshots
    }

    fn choose_thresholds(&mut self) {
        let snapshot_bytes = self.recovery_size.snapshot_bytes;
        let log_bytes_min = if snapshot_bytes <= SMALL_SNAPSHOT_BYTES {
            0
        } else {
            snapshot_bytes + self.random.next_below(snapshot_bytes / 2)
        };
        self.thresholds = SnapshotThresholds {
            txns: self.random_threshold(self.txns_min),
            log_bytes_min,
            log_bytes_max: self.bytes_max.map(|max| self.random_threshold(max)),
        };
    }

    /// A random number between half of `max` and `max`.
    fn random_threshold(&mut self, max: u64) -> u64 {
        max / 2 + self.random.next_below((max / 2).max(1))
    }

    pub(crate) fn on_append(&mut self, bytes: usize) {
        self.recovery_size.log_txns += 1;
        self.recovery_size.log_bytes += bytes as u64;
    }

    pub(crate) fn is_due(&self, znodes: usize) -> bool {
        let RecoverySize {
            snapshot_bytes,
            log_txns,
            log_bytes,
        } = self.recovery_size;
        let mut txns_min = self.thresholds.txns;
        if snapshot_bytes > SMALL_SNAPSHOT_BYTES {
            txns_min += znodes as u64 / ZNODES_PER_TXN;
        }
        let is_outgrown = log_txns > txns_min && log_bytes >= self.thresholds.log_bytes_min;
        let is_long = self
            .thresholds
            .log_bytes_max
            .is_some_and(|limit| log_bytes > limit);
        !self.is_writing && (is_outgrown || is_long)
    }

    /// Begins a snapshot. Returns `false` if the last one is still being written.
    pub(crate) fn begin_snapshot(&mut self) -> bool {
        if self.is_writing {
            return false;
        }
        self.is_writing = true;
        (self.recovery_size.log_txns, self.recovery_size.log_bytes) = (0, 0);
        true
    }

    pub(crate) fn on_written(&mut self, bytes: u64) {
        self.is_writing = false;
        self.recovery_size.snapshot_bytes = bytes;
        self.choose_thresholds();
    }

    /// The history on disk was replaced.
    pub(crate) fn on_reloaded(&mut self, on_disk: RecoverySize) {
        self.recovery_size = on_disk;
        self.choose_thresholds();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn new_schedule(seed: u64, snapshot_bytes: u64) -> SnapshotSchedule {
        let config = CoreConfig {
            seed,
            snapshot_txns: 100,
            snapshot_log_bytes: Some(100_000_000),
            ..CoreConfig::default()
        };
        let on_disk = RecoverySize {
            snapshot_bytes,
            ..RecoverySize::default()
        };
        SnapshotSchedule::new(&config, on_disk)
    }

    fn txns_until_due(snapshots: &mut SnapshotSchedule, bytes: usize) -> u64 {
        let mut txns = 0;
        while !snapshots.is_due(0) {
            snapshots.on_append(bytes);
            txns += 1;
        }
        txns
    }

    #[test]
    fn with_a_small_tree_a_snapshot_is_due_after_half_to_all_of_the_count() {
        let mut seen = alloc::collections::BTreeSet::new();
        for seed in 0..200 {
            let txns = txns_until_due(&mut new_schedule(seed, 50), 1);
            assert!((51..=100).contains(&txns), "seed {seed}: {txns}");
            seen.insert(txns);
        }
        assert!(seen.len() > 20, "{seen:?}");
    }

    #[test]
    fn with_a_large_tree_a_snapshot_is_due_when_the_log_has_outgrown_the_last_one() {
        for seed in 0..50 {
            let mut snapshots = new_schedule(seed, 2_000_000);
            let txns = txns_until_due(&mut snapshots, 1_000);
            assert!((2_000..=3_000).contains(&txns), "seed {seed}: {txns}");
            assert!(snapshots.begin_snapshot());
            snapshots.on_written(3_000_000);
            let txns = txns_until_due(&mut snapshots, 1_000);
            assert!((3_000..=4_500).contains(&txns), "seed {seed}: {txns}");
        }
    }

    #[test]
    fn only_in_a_large_tree_two_znodes_delay_a_snapshot_by_one_transaction() {
        for (snapshot_bytes, expected) in [(2_000_000, 4_551..=4_600), (1_000_000, 51..=100)] {
            let mut snapshots = new_schedule(1, snapshot_bytes);
            let txns = (1..).find(|_| {
                snapshots.on_append(10_000);
                snapshots.is_due(9_000)
            });
            assert!(expected.contains(&txns.unwrap()), "{txns:?}");
        }
    }

    #[test]
    fn the_log_is_never_longer_than_its_limit() {
        for seed in 0..50 {
            let txns = txns_until_due(&mut new_schedule(seed, 1 << 40), 10_000_000);
            assert!((6..=10).contains(&txns), "seed {seed}: {txns}");
        }
    }

    #[test]
    fn the_log_that_a_restart_has_read_counts() {
        let config = CoreConfig::default();
        let on_disk = |log_bytes| RecoverySize {
            snapshot_bytes: 2_000_000,
            log_txns: 200_000,
            log_bytes,
        };
        assert!(!SnapshotSchedule::new(&config, on_disk(1_900_000)).is_due(0));
        let mut snapshots = SnapshotSchedule::new(&config, on_disk(3_000_000));
        assert!(snapshots.is_due(0));
        snapshots.on_reloaded(on_disk(0));
        assert!(!snapshots.is_due(0));
    }

    #[test]
    fn only_one_snapshot_is_written_at_a_time() {
        let mut snapshots = new_schedule(1, 0);
        assert!(snapshots.begin_snapshot());
        for _ in 0..200 {
            snapshots.on_append(1);
        }
        assert!(!snapshots.is_due(0) && !snapshots.begin_snapshot());
        snapshots.on_written(1);
        assert!(snapshots.is_due(0));
    }
}
