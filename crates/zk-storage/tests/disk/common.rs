//! A server that stores a small state on a simulated disk.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use zk_proto::{Record, TxnDigest, TxnRecord, Zxid};
use zk_storage::memory::{DiskFault, MemoryFileSystem};
use zk_storage::{
    IoError, LogError, OpenError, QuarantineStore, QuarantinedCopy, RealFileSystem, ReclaimOutcome,
    RecoverError, RecoveredStorage, SnapshotFile, Storage, StorageConfig, TxnLogItem, TxnLogReader,
    send_snapshot,
};

pub(crate) use crate::test_state::{TestState, txn_record};

pub(crate) const DATA_DIR: &str = "/data/version-2";

pub(crate) fn data_path(name: &str) -> PathBuf {
    Path::new(DATA_DIR).join(name)
}

pub(crate) fn config() -> StorageConfig {
    config_with_preallocation(4096)
}

pub(crate) fn config_with_log_dir(log_dir: &str) -> StorageConfig {
    StorageConfig {
        data_log_dir: log_dir.into(),
        ..config()
    }
}

pub(crate) fn config_with_preallocation(pre_alloc_bytes: u64) -> StorageConfig {
    StorageConfig {
        pre_alloc_bytes,
        ..StorageConfig::new("/data")
    }
}

/// Zxid 0 of an epoch.
pub(crate) const fn epoch_start_zxid(epoch: i64) -> i64 {
    epoch << 32
}

pub(crate) const EPOCH_1: i64 = epoch_start_zxid(1);
pub(crate) const EPOCH_2: i64 = epoch_start_zxid(2);
pub(crate) const EPOCH_3: i64 = epoch_start_zxid(3);
pub(crate) const EPOCH_5: i64 = epoch_start_zxid(5);

/// A disk with the empty snapshot of a first start.
pub(crate) fn initialized_disk() -> MemoryFileSystem {
    StorageServer::on_empty_disk().0
}

/// A disk with a history of three epochs, in four logs and three snapshots. One epoch has no
/// transactions.
pub(crate) fn disk_with_three_epochs() -> MemoryFileSystem {
    let (disk, mut server) = StorageServer::on_empty_disk();
    server.append(1..=3);
    server.write_snapshot();
    server.recovered.log.roll().unwrap();
    server.append([4, 5]);
    server.append([EPOCH_1 + 1, EPOCH_1 + 2]);
    server.recovered.log.roll().unwrap();
    server.append([EPOCH_1 + 3]);
    server.write_snapshot();
    server.recovered.log.roll().unwrap();
    server.append([EPOCH_3 + 1, EPOCH_3 + 2]);
    server.append([EPOCH_3 + 3]);
    server.recovered.log.close().unwrap();
    disk.power_cut(|| false);
    drop(StorageServer::start(&disk));
    disk
}

/// The zxids of the transactions on [`disk_with_three_epochs`].
pub(crate) const THREE_EPOCH_ZXIDS: [i64; 11] = [
    1,
    2,
    3,
    4,
    5,
    EPOCH_1 + 1,
    EPOCH_1 + 2,
    EPOCH_1 + 3,
    EPOCH_3 + 1,
    EPOCH_3 + 2,
    EPOCH_3 + 3,
];

/// A server that stores its data on a simulated disk.
pub(crate) struct StorageServer {
    pub(crate) state: TestState,
    pub(crate) recovered: RecoveredStorage,
}

/// Why a server did not start.
#[derive(Debug)]
pub(crate) enum StartFailure {
    Open(OpenError),
    Recover(RecoverError),
}

impl StorageServer {
    pub(crate) fn start_with(
        disk: &MemoryFileSystem,
        config: StorageConfig,
    ) -> Result<Self, StartFailure> {
        let storage = Storage::open(Arc::new(disk.clone()), config).map_err(StartFailure::Open)?;
        let mut state = TestState::default();
        let recovered = storage.recover(&mut state).map_err(StartFailure::Recover)?;
        if state.snapshot.is_none() && state.txns.is_empty() {
            state = TestState::sample();
        }
        Ok(Self { state, recovered })
    }

    /// Starts the server. Writes the first snapshot if there is none.
    pub(crate) fn start(disk: &MemoryFileSystem) -> Self {
        let mut server = Self::start_with(disk, config()).unwrap();
        if server.state.snapshot.is_none() {
            server.write_snapshot();
        }
        server
    }

    pub(crate) fn on_empty_disk() -> (MemoryFileSystem, Self) {
        let disk = MemoryFileSystem::new();
        let server = Self::start(&disk);
        (disk, server)
    }

    pub(crate) fn on_real_disk(config: StorageConfig) -> Self {
        let storage = Storage::open(Arc::new(RealFileSystem), config).unwrap();
        let mut state = TestState::default();
        let recovered = storage.recover(&mut state).unwrap();
        Self { state, recovered }
    }

    /// Ends the server. The disk loses all unsynced changes.
    pub(crate) fn lose_power(self, disk: &MemoryFileSystem) {
        drop(self);
        disk.power_cut(|| false);
    }

    pub(crate) fn last_zxid(&self) -> i64 {
        self.state.last_zxid().0
    }

    fn append_unflushed(&mut self, record: &TxnRecord) {
        let log = &mut self.recovered.log;
        log.append(record.header.zxid, &record.to_bytes());
        self.state.apply(record);
    }

    /// Appends this many transactions and flushes once.
    pub(crate) fn append_batch(
        &mut self,
        count: usize,
        data_bytes: usize,
    ) -> Result<Zxid, LogError> {
        for _ in 0..count {
            self.append_unflushed(&txn_record(self.last_zxid() + 1, data_bytes));
        }
        self.recovered.log.flush()
    }

    /// Appends these transactions and flushes once.
    pub(crate) fn append(&mut self, zxids: impl IntoIterator<Item = i64>) {
        for zxid in zxids {
            self.append_unflushed(&txn_record(zxid, 20));
        }
        self.recovered.log.flush().unwrap();
    }

    /// Appends a transaction and loses the power at this call of the flush, or after the flush.
    pub(crate) fn append_with_power_cut(mut self, disk: &MemoryFileSystem, zxid: i64, call: u64) {
        let record = txn_record(zxid, 20).to_bytes();
        self.recovered.log.append(Zxid(zxid), &record);
        disk.fail_at_call(disk.call_count() + call, DiskFault::PowerOff);
        let _either = self.recovered.log.flush();
    }

    /// Returns the directories, so that the test can change the history.
    pub(crate) fn into_storage(self) -> Storage {
        Storage::from_handles(self.recovered.log, self.recovered.snapshots).unwrap()
    }

    /// Frees all disk space that is not needed.
    pub(crate) fn reclaim_space(&mut self) -> Result<(), IoError> {
        while self.recovered.space.reclaim_chunk()? == ReclaimOutcome::FreedChunk {}
        Ok(())
    }

    pub(crate) fn try_write_snapshot(&mut self) -> Result<SnapshotFile, zk_storage::SnapshotError> {
        let digest = TxnDigest {
            version: TxnDigest::VERSION,
            tree_digest: 42,
        };
        let zxid = Zxid(self.last_zxid());
        self.recovered
            .snapshots
            .write(&self.state, zxid, Some(digest), &|| true)
    }

    pub(crate) fn write_snapshot(&mut self) -> SnapshotFile {
        self.try_write_snapshot().unwrap()
    }
}

/// Starts a server, and returns the zxids that it recovers.
pub(crate) fn recovered_zxids(disk: &MemoryFileSystem) -> Vec<i64> {
    StorageServer::start(disk).state.history()
}

/// Starts a server, and returns the last zxid that it recovers.
pub(crate) fn recovered_last_zxid(disk: &MemoryFileSystem) -> i64 {
    StorageServer::start(disk).last_zxid()
}

pub(crate) fn file_name(path: &Path) -> &str {
    path.file_name().unwrap().to_str().unwrap()
}

pub(crate) fn encode_snapshot(state: &TestState) -> Vec<u8> {
    let mut stream = Vec::new();
    let bytes = send_snapshot(state, &mut stream).unwrap();
    assert_eq!(bytes, stream.len() as u64);
    stream
}

#[track_caller]
pub(crate) fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "no {part:?} in: {text}");
}

pub(crate) fn flip_bit(disk: &MemoryFileSystem, file: &Path, offset: usize) {
    let mut content = disk.content(file).unwrap();
    content[offset] ^= 1;
    disk.put_file(file, &content);
}

/// The path, length and checksum of every file.
pub(crate) fn file_checksums(disk: &MemoryFileSystem) -> Vec<(PathBuf, usize, u32)> {
    let summed = |path: PathBuf| {
        let content = disk.content(&path).unwrap();
        (path, content.len(), simd_adler32::adler32(&&content[..]))
    };
    disk.paths().into_iter().map(summed).collect()
}

/// The transactions in all logs, and the zxids of all snapshots.
pub(crate) fn stored_zxids(disk: &MemoryFileSystem) -> (Vec<i64>, Vec<i64>) {
    let (mut txns, mut snapshots) = (Vec::new(), Vec::new());
    for path in live_paths(disk) {
        let name = file_name(&path);
        if name.starts_with("log.") {
            for item in TxnLogReader::open(disk, &path).unwrap() {
                if let TxnLogItem::Txn { record, .. } = item.unwrap() {
                    txns.push(record.unwrap().header.zxid.0);
                }
            }
        } else if let Some(zxid) = name.strip_prefix("snapshot.") {
            snapshots.push(i64::from_str_radix(zxid, 16).unwrap());
        }
    }
    txns.sort_unstable();
    snapshots.sort_unstable();
    (txns, snapshots)
}

/// A small random number generator with the same results on every machine.
pub(crate) struct XorShift(pub u64);

impl XorShift {
    pub(crate) fn next(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0
    }

    pub(crate) fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.next() >> 11).unwrap() % bound
    }

    pub(crate) fn next_bool(&mut self) -> bool {
        self.next() & 1 == 1
    }
}

/// Different selections of the unsynced changes that survive a crash.
pub(crate) fn survival_patterns(changes: usize, seed: u64) -> Vec<Box<dyn FnMut() -> bool>> {
    let mut patterns: Vec<Box<dyn FnMut() -> bool>> = vec![Box::new(|| false), Box::new(|| true)];
    for single in 0..changes.min(24) {
        for survives in [true, false] {
            let mut asked = 0;
            patterns.push(Box::new(move || {
                asked += 1;
                (asked - 1 == single) == survives
            }));
        }
    }
    for round in 0..16 {
        let mut random = XorShift(seed * 64 + round + 1);
        patterns.push(Box::new(move || random.next_bool()));
    }
    patterns
}

/// Number of unsynced changes that a power cut would affect now.
pub(crate) fn count_unsynced_changes(disk: &MemoryFileSystem) -> usize {
    let mut asked = 0;
    disk.fork().power_cut(|| {
        asked += 1;
        true
    });
    asked
}

/// Counts the possible power cuts of a campaign, and checks one in every `stride`.
pub(crate) struct PowerCutSampler {
    stride: usize,
    pub(crate) count: usize,
}

impl PowerCutSampler {
    pub(crate) fn new(stride: usize) -> Self {
        Self { stride, count: 0 }
    }

    /// Checks copies of the disk after power cuts with the [`survival_patterns`].
    pub(crate) fn check_survival_patterns(
        &mut self,
        disk: &MemoryFileSystem,
        seed: u64,
        check: impl Fn(&MemoryFileSystem, &str),
    ) {
        let patterns = survival_patterns(count_unsynced_changes(disk), seed);
        for (number, pattern) in patterns.into_iter().enumerate() {
            self.count += 1;
            if self.count.is_multiple_of(self.stride) {
                let disk = disk.fork();
                disk.power_cut(pattern);
                check(&disk, &format!("pattern {number}"));
            }
        }
    }

    /// Cuts the power at each call of the start that completes an interrupted change of history.
    pub(crate) fn check_cuts_during_recovery(
        &mut self,
        disk: MemoryFileSystem,
        random: &mut XorShift,
        check: impl Fn(&MemoryFileSystem, &str),
    ) {
        // Either the power goes off, or only the process ends, and its writes are in the page
        // cache.
        let killed = disk.fork();
        killed.kill_process();
        disk.power_cut(|| random.next_bool());
        for (disk, what) in [(disk, "power cut"), (killed, "killed")] {
            if disk.content(&data_path("intent")).is_none() {
                continue;
            }
            let completion = disk.fork();
            drop(StorageServer::start(&completion));
            for second in 0..completion.call_count() {
                let disk = disk.fork();
                disk.fail_at_call(second, DiskFault::PowerOff);
                drop(StorageServer::start_with(&disk, config()));
                self.check_survival_patterns(&disk, second, |disk, pattern| {
                    check(disk, &format!("{what}, then {second}, {pattern}"));
                });
            }
        }
    }
}

/// The quarantined copies of a server with this configuration.
pub(crate) fn quarantined_copies(
    disk: &MemoryFileSystem,
    config: &StorageConfig,
) -> Vec<QuarantinedCopy> {
    let store = QuarantineStore::new(
        Arc::new(disk.clone()),
        &config.data_dir,
        &config.data_log_dir,
    );
    store.list().unwrap()
}

/// The zxids that a server recovers from a quarantined copy.
pub(crate) fn zxids_in_copy(disk: &MemoryFileSystem, copy: &QuarantinedCopy) -> Vec<i64> {
    let config = StorageConfig {
        data_log_dir: copy.data_log_dir.clone(),
        ..StorageConfig::new(&copy.data_dir)
    };
    StorageServer::start_with(&disk.fork(), config)
        .unwrap()
        .state
        .history()
}

/// The files that are not in a quarantined copy.
pub(crate) fn live_paths(disk: &MemoryFileSystem) -> Vec<PathBuf> {
    let mut paths = disk.paths();
    paths.retain(|path| !path.to_string_lossy().contains("quarantine."));
    paths
}
