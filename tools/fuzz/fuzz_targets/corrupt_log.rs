//! A corrupt log after several crashes. The server must recover all transactions that are known to
//! be on disk, or refuse to start. It must never lose an acknowledged transaction silently.
//!
//! `docs/adr/0002-torn-or-corrupt.md` describes which losses recovery can detect. It always detects
//! a flipped bit. It detects a cut or zeros only in the part before the flushed mark, and a power
//! cut can set this mark back.
#![no_main]

use std::path::PathBuf;
use std::sync::Arc;

use libfuzzer_sys::fuzz_target;
use zk_fuzz::{DATA_DIR, FuzzInput, TestState, txn_record};
use zk_proto::{Record, Zxid};
use zk_storage::memory::{DiskFault, MemoryFileSystem};
use zk_storage::{LogError, RecoverError, RecoveredStorage, Storage, StorageConfig};

/// The length of the part that decides about the last crash and the corruption. It comes before the
/// actions.
const FINAL_CRASH_INPUT_BYTES: usize = 11;
const ACTIONS_MAX: usize = 24;
const SECTOR_BYTES: usize = 512;

fuzz_target!(|input: &[u8]| {
    let mut choices = FuzzInput(input);
    let mut end = FuzzInput(choices.next_bytes(FINAL_CRASH_INPUT_BYTES));
    let mut server = StorageUnderTest::start(&MemoryFileSystem::new()).unwrap();
    server.history = TestState::sample();
    server.write_snapshot();
    for _ in 0..ACTIONS_MAX {
        if choices.is_empty() {
            break;
        }
        server = server.run_action(&mut choices);
    }
    let StorageUnderTest {
        disk,
        history,
        acknowledged,
        flushed_mark,
        synced_mark,
        ..
    } = server;
    let is_power_lost = end.next_u8() % 2 == 1;
    if is_power_lost {
        disk.power_cut(|| false);
    } else {
        disk.kill_process();
    }
    let corruption = corrupt_log(&disk, &mut end);
    let known = match corruption {
        LogCorruption::None | LogCorruption::FlippedBit(..) => acknowledged,
        LogCorruption::ErasedBytes(..) if is_power_lost => synced_mark,
        LogCorruption::ErasedBytes(..) => flushed_mark,
    };
    match StorageUnderTest::start(&disk) {
        Ok(server) => {
            assert_starts_with(&history, &server.history);
            let last = server.history.last_zxid();
            let how = if is_power_lost {
                "the power failed"
            } else {
                "the process ended"
            };
            assert!(
                last >= known,
                "{known} was on disk, recovery ends at {last}: {how}, {corruption:x?}"
            );
        }
        Err(error) => {
            assert_ne!(corruption, LogCorruption::None, "{error}");
            assert!(error.to_string().contains(DATA_DIR), "{error}");
        }
    }
});

#[track_caller]
fn assert_starts_with(written: &TestState, found: &TestState) {
    let prefix = written.nodes.get(..found.nodes.len());
    assert_eq!(prefix, Some(&found.nodes[..]));
}

struct StorageUnderTest {
    disk: MemoryFileSystem,
    recovered: RecoveredStorage,
    history: TestState,
    /// The newest transaction that was acknowledged to clients.
    acknowledged: Zxid,
    /// The newest transaction before the flushed mark. `synced_mark` is the part of it that a power
    /// cut cannot set back.
    flushed_mark: Zxid,
    synced_mark: Zxid,
}

impl StorageUnderTest {
    fn start(disk: &MemoryFileSystem) -> Result<Self, RecoverError> {
        let config = StorageConfig {
            pre_alloc_bytes: 4096,
            ..StorageConfig::new("/data")
        };
        let storage = Storage::open(Arc::new(disk.clone()), config).unwrap();
        let mut history = TestState::default();
        let recovered = storage.recover(&mut history)?;
        let (disk, nothing) = (disk.clone(), Zxid::ZERO);
        let (acknowledged, flushed_mark, synced_mark) = (nothing, nothing, nothing);
        Ok(Self {
            disk,
            recovered,
            history,
            acknowledged,
            flushed_mark,
            synced_mark,
        })
    }

    fn run_action(mut self, choices: &mut FuzzInput<'_>) -> Self {
        match choices.next_u8() % 8 {
            0..=2 => self.append_batch(choices).unwrap(),
            3 => self.recovered.log.roll().unwrap(),
            4 => self.write_snapshot(),
            5 => {
                self.recovered.log.sync_flushed_mark().unwrap();
                self.synced_mark = self.flushed_mark;
            }
            6 => {
                let call = self.disk.call_count() + u64::from(choices.next_u8() % 8);
                self.disk.fail_at_call(call, DiskFault::PowerOff);
                let _cut_short = self.append_batch(choices);
                self.flushed_mark = self.synced_mark;
                return self.restart(|disk| {
                    let mut fates = choices.next_u16();
                    disk.power_cut(|| {
                        fates = fates.rotate_left(1);
                        fates & 1 == 1
                    });
                });
            }
            _ => return self.restart(MemoryFileSystem::kill_process),
        }
        self
    }

    /// Restarts after a crash. All acknowledged transactions must still be there, and no others may
    /// appear.
    fn restart(self, crash: impl FnOnce(&MemoryFileSystem)) -> Self {
        let Self {
            disk,
            history,
            acknowledged,
            flushed_mark,
            synced_mark,
            ..
        } = self;
        crash(&disk);
        let server = Self::start(&disk).unwrap();
        assert_starts_with(&history, &server.history);
        let last = server.history.last_zxid();
        assert!(last >= acknowledged, "{acknowledged} of {last}");
        Self {
            acknowledged,
            flushed_mark,
            synced_mark,
            ..server
        }
    }

    fn append_batch(&mut self, choices: &mut FuzzInput<'_>) -> Result<(), LogError> {
        let (count, data_bytes) = (
            choices.next_u8() % 5 + 1,
            usize::from(choices.next_u16() % 1500),
        );
        for _ in 0..count {
            let zxid = self.history.last_zxid().next();
            let record = txn_record(zxid.0, data_bytes);
            self.recovered.log.append(zxid, &record.to_bytes());
            self.history.apply(&record);
        }
        self.acknowledged = self.recovered.log.flush()?;
        self.flushed_mark = self.acknowledged;
        Ok(())
    }

    fn write_snapshot(&mut self) {
        let snapshots = &mut self.recovered.snapshots;
        snapshots
            .write(&self.history, self.history.last_zxid(), None, &|| true)
            .unwrap();
    }
}

#[derive(Debug, PartialEq, Eq)]
enum LogCorruption {
    None,
    /// The file and the position of a flipped bit.
    FlippedBit(PathBuf, usize),
    /// The file and the position from which bytes were cut off or set to zero, and the kind of
    /// corruption.
    ErasedBytes(PathBuf, usize, u8),
}

fn corrupt_log(disk: &MemoryFileSystem, choices: &mut FuzzInput<'_>) -> LogCorruption {
    let is_log = |path: &PathBuf| {
        let name = path.file_name().unwrap().to_str().unwrap();
        name.starts_with("log.")
    };
    let logs: Vec<PathBuf> = disk.paths().into_iter().filter(is_log).collect();
    if logs.is_empty() {
        return LogCorruption::None;
    }
    let path = &logs[choices.next_below(logs.len())];
    let mut content = disk.content(path).unwrap();
    let written = content
        .iter()
        .rposition(|&byte| byte != 0)
        .map_or(0, |last| last + 1);
    if written == 0 {
        return LogCorruption::None;
    }
    let (kind, at) = (choices.next_u8() % 5, choices.next_below(written));
    match kind {
        0 => {
            content[at] ^= 1 << (choices.next_u8() % 8);
            disk.put_file(path, &content);
            return LogCorruption::FlippedBit(path.clone(), at);
        }
        1 => content.truncate(at),
        2 => content[at..].fill(0),
        3 => {
            let from = at - at % SECTOR_BYTES;
            let to = content.len().min(from + SECTOR_BYTES);
            content[from..to].fill(0);
        }
        _ => {
            let to = written.min(at + 1 + usize::from(choices.next_u8()));
            content[at..to].fill(0);
        }
    }
    disk.put_file(path, &content);
    LogCorruption::ErasedBytes(path.clone(), at, kind)
}
