//! Decides when a snapshot is due.
//!
//! A restart reads the newest snapshot and the log after it. A snapshot is due when this log has
//! become longer than the last snapshot, and its transactions are many compared with the znodes. So
//! the time of a restart and the average cost of a write do not grow out of proportion to the tree.
//!
//! Apache's server only counts transactions (`SyncRequestProcessor.shouldSnapshot`, 3.9.5). It
//! writes a whole large tree again after few changes. With a small tree, this server counts
//! transactions too. Each operation of a multi counts as a transaction, because a restart needs as
//! long for it.
//!
//! Two limits bring a snapshot forward. One is for the length of the log. The other one is for the
//! *obsolete* bytes, which a snapshot would free on a small disk. A tree that only grows has none.
//!
//! With a large tree, a voter also waits for its [slot](super::voter_rank).

use bytes::Bytes;
use zk_proto::{OpCode, Reader, Record, Txn, TxnHeader};

use super::voter_rank::VoterRank;
use crate::CoreConfig;
use crate::util::random::SplitMix64;

/// For snapshots up to this length, only the number of transactions counts.
const SMALL_SNAPSHOT_BYTES: u64 = 1 << 20;
/// In a larger tree, this many znodes delay a snapshot by one more transaction. A snapshot costs
/// more for each znode than for its bytes, so the length of the log alone is a poor measure.
const ZNODES_PER_TXN: u64 = 2;
/// After a skipped snapshot, the obsolete bytes stay above their limit. The next attempt follows
/// when the log has grown by one part in this many of that limit.
const RETRY_DIVISOR: u64 = 8;

/// The size of the files that a restart would read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RecoverySize {
    /// Length of the newest snapshot.
    pub snapshot_bytes: u64,
    /// Number of transactions in the log after the snapshot, by [`weight_of`](Self::weight_of).
    pub log_txns: u64,
    /// Length of these transactions.
    pub log_bytes: u64,
}

impl RecoverySize {
    /// How many transactions this one counts as: a multi counts once for each operation.
    #[must_use]
    pub fn weight_of(txn: &Txn) -> u64 {
        match txn {
            Txn::Multi(operations) => operations.len().max(1) as u64,
            _ => 1,
        }
    }
}

/// The size of the tree that a snapshot would contain.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct TreeSize {
    pub(crate) znodes: u64,
    pub(crate) snapshot_bytes: u64,
}

/// Measures the log since the last snapshot. Each limit has a random part, so that servers without
/// slots do not all write snapshots at the same time.
#[derive(Debug)]
pub(crate) struct SnapshotSchedule {
    /// Half of this number to all of it must be in the log before a snapshot is due, unless one of
    /// the two limits is reached.
    txns_min: u64,
    log_bytes_max: Option<u64>,
    obsolete_bytes_max: Option<u64>,
    random: SplitMix64,
    /// The log counts from the last attempt at a snapshot.
    recovery_size: RecoverySize,
    /// The tree in the last snapshot, and the log from there to the last attempt.
    earlier_bytes: u64,
    /// The size of the tree in the snapshot that is being written.
    writing_tree_bytes: Option<u64>,
    thresholds: SnapshotThresholds,
    /// The time at which the next snapshot began to wait for its slot.
    waiting_since_ms: Option<u64>,
    /// `None` unless this server is one of several voters.
    pub(crate) rank: Option<VoterRank>,
}

/// The limits for the next snapshot.
#[derive(Debug, Default)]
struct SnapshotThresholds {
    txns: u64,
    /// The length at which the log is longer than the last snapshot.
    log_bytes_min: u64,
    log_bytes: Option<ByteLimit>,
    obsolete_bytes: Option<ByteLimit>,
}

#[derive(Debug, Clone, Copy)]
struct ByteLimit {
    max: u64,
    /// Between half of `max` and `max`.
    random: u64,
}

/// How near a number of bytes is to its [`ByteLimit`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    Low,
    /// A voter takes its next slot.
    DueInSlot,
    /// A server without slots begins a snapshot.
    Due,
    /// A voter stops waiting for its slot.
    Overdue,
}

impl ByteLimit {
    const fn urgency(self, bytes: u64) -> Urgency {
        if bytes <= self.max / 2 {
            Urgency::Low
        } else if bytes <= self.random {
            Urgency::DueInSlot
        } else if bytes <= self.random.midpoint(self.max) {
            Urgency::Due
        } else {
            Urgency::Overdue
        }
    }
}

impl SnapshotSchedule {
    pub(crate) fn new(config: &CoreConfig, recovery_size: RecoverySize) -> Self {
        let mut snapshots = Self {
            txns_min: config.snapshot_txns.max(2).into(),
            log_bytes_max: config.snapshot_log_bytes_max,
            obsolete_bytes_max: config.snapshot_obsolete_bytes_max,
            random: SplitMix64::new(config.seed),
            recovery_size,
            earlier_bytes: recovery_size.snapshot_bytes,
            writing_tree_bytes: None,
            thresholds: SnapshotThresholds::default(),
            waiting_since_ms: None,
            rank: None,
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
            log_bytes: self.log_bytes_max.map(|max| self.random_limit(max)),
            obsolete_bytes: self.obsolete_bytes_max.map(|max| self.random_limit(max)),
        };
    }

    fn random_limit(&mut self, max: u64) -> ByteLimit {
        let random = self.random_threshold(max);
        ByteLimit { max, random }
    }

    /// A random number between half of `max` and `max`.
    fn random_threshold(&mut self, max: u64) -> u64 {
        max / 2 + self.random.next_below((max / 2).max(1))
    }

    pub(crate) fn on_append(&mut self, record: &Bytes) {
        self.recovery_size.log_txns += count_multi_operations(record).unwrap_or(1).max(1);
        self.recovery_size.log_bytes += record.len() as u64;
    }

    /// Whether to begin a snapshot after a transaction with this time.
    pub(crate) fn check_due(&mut self, tree: TreeSize, time_ms: u64) -> bool {
        if self.writing_tree_bytes.is_some() {
            return false;
        }
        let is_outgrown = self.is_outgrown(tree.znodes);
        let next_bytes = tree.snapshot_bytes;
        let urgency = self.urgency(next_bytes);
        match self.rank {
            Some(rank) if next_bytes > SMALL_SNAPSHOT_BYTES => {
                let is_waiting = is_outgrown || urgency >= Urgency::DueInSlot;
                let since_ms = self.waiting_since_ms.unwrap_or(time_ms);
                self.waiting_since_ms = is_waiting.then_some(since_ms);
                let waited_ms = time_ms.abs_diff(since_ms);
                urgency == Urgency::Overdue
                    || (is_waiting && rank.may_begin(next_bytes, time_ms, waited_ms))
            }
            _ => is_outgrown || urgency >= Urgency::Due,
        }
    }

    /// The urgency by the nearer of the two limits.
    fn urgency(&self, tree_bytes: u64) -> Urgency {
        let log_bytes = self.recovery_size.log_bytes;
        let of_log = match self.thresholds.log_bytes {
            Some(limit) => limit.urgency(log_bytes),
            None => Urgency::Low,
        };
        match self.thresholds.obsolete_bytes {
            Some(limit) if log_bytes > limit.max / RETRY_DIVISOR => {
                let obsolete_bytes = (self.earlier_bytes + log_bytes).saturating_sub(tree_bytes);
                of_log.max(limit.urgency(obsolete_bytes))
            }
            Some(_) | None => of_log,
        }
    }

    /// Whether the log is long compared with the last snapshot and with the tree.
    fn is_outgrown(&self, znodes: u64) -> bool {
        let RecoverySize {
            snapshot_bytes,
            log_txns,
            log_bytes,
        } = self.recovery_size;
        let mut txns_min = self.thresholds.txns;
        if snapshot_bytes > SMALL_SNAPSHOT_BYTES {
            txns_min += znodes / ZNODES_PER_TXN;
        }
        log_txns > txns_min && log_bytes >= self.thresholds.log_bytes_min
    }

    /// Begins a snapshot of a tree of this size. Returns `false` if the last one is still being
    /// written.
    pub(crate) fn begin_snapshot(&mut self, tree_bytes: u64) -> bool {
        if self.writing_tree_bytes.is_some() {
            return false;
        }
        self.writing_tree_bytes = Some(tree_bytes);
        self.waiting_since_ms = None;
        self.earlier_bytes += self.recovery_size.log_bytes;
        (self.recovery_size.log_txns, self.recovery_size.log_bytes) = (0, 0);
        true
    }

    pub(crate) fn on_written(&mut self, bytes: u64) {
        // The file also has sessions and ACLs, which must not count as obsolete.
        self.earlier_bytes = self.writing_tree_bytes.take().unwrap_or(bytes);
        self.recovery_size.snapshot_bytes = bytes;
        self.choose_thresholds();
    }

    /// The snapshot did not fit on the disk.
    pub(crate) fn on_skipped(&mut self) {
        self.writing_tree_bytes = None;
    }

    /// The history on disk was replaced.
    pub(crate) fn on_reloaded(&mut self, on_disk: RecoverySize) {
        self.recovery_size = on_disk;
        self.earlier_bytes = on_disk.snapshot_bytes;
        self.choose_thresholds();
    }
}

/// The number of operations in the record of a multi, without decoding them.
fn count_multi_operations(record: &Bytes) -> Option<u64> {
    let mut reader = Reader::new(record);
    let header = TxnHeader::decode(&mut reader).ok()?;
    if header.op != OpCode::MULTI {
        return None;
    }
    reader.i32().ok()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use alloc::vec;
    use alloc::vec::Vec;

    use zk_proto::{SessionId, TxnRecord, Xid, Zxid};

    use super::*;

    /// Its snapshot has 711 MB, and its slots 8 s.
    const LARGE_TREE: TreeSize = TreeSize {
        znodes: 3_000_000,
        snapshot_bytes: LARGE_SNAPSHOT_BYTES,
    };
    const LARGE_SNAPSHOT_BYTES: u64 = 711_000_000;

    fn record_of(bytes: usize) -> Bytes {
        vec![0; bytes].into()
    }

    fn check_due_with(snapshots: &mut SnapshotSchedule, znodes: u64) -> bool {
        let tree = TreeSize {
            znodes,
            ..TreeSize::default()
        };
        snapshots.check_due(tree, 0)
    }

    /// Lets voters with [`LARGE_TREE`] log for two hours, and restarts one of them every 100 s.
    /// Returns the time at which each snapshot begins, with the rank of its voter.
    fn simulate_voters(voters: u64, config: &CoreConfig, txns_per_step: u64) -> Vec<(u64, u64)> {
        let start = |position, seed, on_disk| {
            let mut config = config.clone();
            config.seed = seed;
            let mut schedule = SnapshotSchedule::new(&config, on_disk);
            schedule.rank = Some(VoterRank { position, voters });
            schedule
        };
        let on_disk = RecoverySize {
            snapshot_bytes: LARGE_SNAPSHOT_BYTES,
            ..RecoverySize::default()
        };
        let mut snapshots = Vec::new();
        for position in 0..voters {
            let mut schedule = start(position, position, on_disk);
            for time_ms in (0..7_200_000).step_by(100) {
                if time_ms % (100_000 * voters) == 100_000 * position {
                    schedule = start(position, time_ms, schedule.recovery_size);
                }
                schedule.recovery_size.log_txns += txns_per_step;
                schedule.recovery_size.log_bytes += txns_per_step * 500;
                if schedule.check_due(LARGE_TREE, time_ms) && schedule.begin_snapshot(0) {
                    snapshots.push((time_ms, position));
                    schedule.on_written(LARGE_SNAPSHOT_BYTES);
                }
            }
        }
        snapshots.sort_unstable();
        snapshots
    }

    #[test]
    fn voters_begin_their_snapshots_at_different_times_also_after_restarts() {
        // In the second case, the limit on the log's length causes the snapshots.
        for bytes_max in [None, Some(1_400_000_000)] {
            let config = CoreConfig {
                snapshot_log_bytes_max: bytes_max,
                ..CoreConfig::default()
            };
            for voters in [2, 3, 5] {
                let snapshots = simulate_voters(voters, &config, 700);
                for position in 0..voters {
                    let own = snapshots.iter().filter(|(_, voter)| *voter == position);
                    assert!(own.count() >= 18, "{snapshots:?}");
                }
                let gaps = snapshots.windows(2).map(|pair| pair[1].0 - pair[0].0);
                assert!(gaps.min() >= Some(6_000), "{snapshots:?}");
            }
        }
    }

    #[test]
    fn a_voter_waits_for_its_slot_only_with_a_large_tree_and_a_log_below_the_limit() {
        let time_of_other_slot = 0;
        let mut snapshots = new_schedule(1, 0);
        snapshots.rank = Some(VoterRank {
            position: 1,
            voters: 3,
        });
        snapshots.recovery_size.log_txns = 101;
        snapshots.recovery_size.log_bytes = 75_000_000;
        assert!(snapshots.check_due(TreeSize::default(), time_of_other_slot));
        assert!(!snapshots.check_due(LARGE_TREE, time_of_other_slot));
        snapshots.recovery_size.log_bytes = 100_000_000;
        assert!(snapshots.check_due(LARGE_TREE, time_of_other_slot));
    }

    #[test]
    fn a_voter_stops_waiting_if_the_writes_miss_its_slot() {
        const ROUND_MS: u64 = 3 << 13;
        let mut snapshots = new_schedule(1, 0);
        snapshots.rank = Some(VoterRank {
            position: 1,
            voters: 3,
        });
        snapshots.recovery_size.log_txns = 101;
        let are_due = [0, 1, 2].map(|round| snapshots.check_due(LARGE_TREE, round * ROUND_MS));
        assert_eq!(are_due, [false, false, true]);
    }

    #[test]
    fn each_operation_of_a_multi_counts_as_a_transaction() {
        let delete = Txn::Delete { path: "/a".into() };
        let multi = TxnRecord {
            header: TxnHeader {
                session: SessionId(1),
                cxid: Xid(1),
                zxid: Zxid(1),
                time_ms: 0,
                op: OpCode::MULTI,
            },
            txn: Txn::Multi(vec![(OpCode::DELETE, delete); 101]),
            digest: None,
        };
        let mut snapshots = new_schedule(1, 0);
        snapshots.on_append(&multi.to_bytes());
        assert_eq!(snapshots.recovery_size.log_txns, 101);
        assert_eq!(RecoverySize::weight_of(&multi.txn), 101);
        assert!(check_due_with(&mut snapshots, 0));
    }

    fn new_schedule(seed: u64, snapshot_bytes: u64) -> SnapshotSchedule {
        let config = CoreConfig {
            seed,
            snapshot_txns: 100,
            snapshot_log_bytes_max: Some(100_000_000),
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
        let record = record_of(bytes);
        while !check_due_with(snapshots, 0) {
            snapshots.on_append(&record);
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
            assert!(snapshots.begin_snapshot(0));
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
                snapshots.on_append(&record_of(10_000));
                check_due_with(&mut snapshots, 9_000)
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

    const MIB: u64 = 1 << 20;

    /// A schedule that allows 40 MiB of obsolete data, after a snapshot of `tree_mib`.
    fn schedule_of_small_disk(tree_mib: u64) -> SnapshotSchedule {
        let config = CoreConfig {
            snapshot_obsolete_bytes_max: Some(40 * MIB),
            ..CoreConfig::default()
        };
        let on_disk = RecoverySize {
            snapshot_bytes: tree_mib * MIB,
            ..RecoverySize::default()
        };
        SnapshotSchedule::new(&config, on_disk)
    }

    /// Logs up to 1,000 MiB. `tree_mib` gives the size of the tree after each of them.
    fn log_mib_until_due(
        snapshots: &mut SnapshotSchedule,
        tree_mib: impl Fn(u64) -> u64,
    ) -> Option<u64> {
        let record = record_of(1 << 20);
        (1..=1_000).find(|&log_mib| {
            snapshots.on_append(&record);
            let tree = TreeSize {
                znodes: 1,
                snapshot_bytes: tree_mib(log_mib) * MIB,
            };
            snapshots.check_due(tree, 0)
        })
    }

    #[test]
    fn on_a_small_disk_a_snapshot_comes_early_only_if_it_frees_space() {
        let until_due = |tree_mib: fn(u64) -> u64| {
            log_mib_until_due(&mut schedule_of_small_disk(100), tree_mib)
        };
        let growing = until_due(|log_mib| 100 + log_mib);
        assert_eq!(growing, None);
        let rewritten = until_due(|_| 100).unwrap();
        assert!((21..=40).contains(&rewritten), "{rewritten}");
        let half_rewritten = until_due(|log_mib| 100 + log_mib / 2).unwrap();
        assert!((41..=80).contains(&half_rewritten), "{half_rewritten}");
        let deleted = until_due(|_| 0);
        assert_eq!(deleted, Some(6));
    }

    #[test]
    fn the_sessions_and_acls_in_a_snapshot_are_not_obsolete() {
        let mut snapshots = schedule_of_small_disk(0);
        assert!(snapshots.begin_snapshot(10 * MIB));
        snapshots.on_written(90 * MIB);
        assert_eq!(log_mib_until_due(&mut snapshots, |mib| 10 + mib), None);
    }

    #[test]
    fn a_skipped_snapshot_is_tried_again_after_a_part_of_the_limit() {
        let mut snapshots = schedule_of_small_disk(100);
        log_mib_until_due(&mut snapshots, |_| 100).unwrap();
        for _ in 0..3 {
            assert!(snapshots.begin_snapshot(100 * MIB));
            snapshots.on_skipped();
            assert_eq!(log_mib_until_due(&mut snapshots, |_| 100), Some(6));
        }
        assert!(snapshots.begin_snapshot(100 * MIB));
        snapshots.on_written(100 * MIB);
        assert!(log_mib_until_due(&mut snapshots, |_| 100) > Some(20));
    }

    #[test]
    fn the_log_that_a_restart_has_read_counts() {
        let config = CoreConfig::default();
        let on_disk = |log_bytes| RecoverySize {
            snapshot_bytes: 2_000_000,
            log_txns: 200_000,
            log_bytes,
        };
        assert!(!check_due_with(
            &mut SnapshotSchedule::new(&config, on_disk(1_900_000)),
            0
        ));
        let mut snapshots = SnapshotSchedule::new(&config, on_disk(3_000_000));
        assert!(check_due_with(&mut snapshots, 0));
        snapshots.on_reloaded(on_disk(0));
        assert!(!check_due_with(&mut snapshots, 0));
    }

    #[test]
    fn only_one_snapshot_is_written_at_a_time() {
        let mut snapshots = new_schedule(1, 0);
        assert!(snapshots.begin_snapshot(0));
        for _ in 0..200 {
            snapshots.on_append(&record_of(1));
        }
        assert!(!check_due_with(&mut snapshots, 0) && !snapshots.begin_snapshot(0));
        snapshots.on_written(1);
        assert!(check_due_with(&mut snapshots, 0));
    }
}
