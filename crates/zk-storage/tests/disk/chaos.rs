//! A member of an ensemble runs and restarts many times on disks that fail at random. After any
//! crash, everything that storage confirmed is there. An unconfirmed change is there completely or
//! not at all.

use std::num::NonZeroUsize;

use bytes::Bytes;
use zk_proto::Zxid;
use zk_storage::memory::{FaultRates, MemoryFileSystem};
use zk_storage::{Epochs, HistoryError, Storage, StorageConfig, TruncateError};

use crate::common::{
    StorageServer, TestState, XorShift, config_with_preallocation, encode_snapshot,
    epoch_start_zxid, file_checksums, txn_record,
};

const SEED_COUNT: u64 = 1500;

/// A state that a restart may find.
#[derive(Debug, Clone, PartialEq, Eq)]
struct DurableState {
    history: Vec<i64>,
    accepted_epoch: u32,
    current_epoch: u32,
}

struct RunningMember {
    server: StorageServer,
    epochs: Epochs,
}

/// A member, its disk, and the state that storage has confirmed.
struct ChaosRun {
    disk: MemoryFileSystem,
    random: XorShift,
    fault_rates: FaultRates,
    config: StorageConfig,
    confirmed: DurableState,
    crashes: u64,
}

/// Why the member stopped, and which states the next start may find.
type AllowedStates = Vec<DurableState>;

type ActionResult = Result<RunningMember, AllowedStates>;

fn state_of(history: &[i64]) -> TestState {
    let mut state = TestState::sample();
    for &zxid in history {
        state.apply(&txn_record(zxid, 20));
    }
    state
}

impl ChaosRun {
    fn new(seed: u64) -> Self {
        let mut random = XorShift(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1);
        let mut chance = || match random.below(3) {
            0 => 0,
            1 => 2_000,
            _ => 15_000,
        };
        let fault_rates = FaultRates {
            read_error: chance() / 4,
            write_error: chance(),
            sync_error: chance(),
            directory_error: chance(),
            no_space: chance(),
            power_off: chance(),
        };
        let pre_alloc_bytes = [0, 512, 4096][random.below(3)];
        Self {
            disk: MemoryFileSystem::new(),
            fault_rates,
            config: config_with_preallocation(pre_alloc_bytes),
            random,
            confirmed: DurableState {
                history: Vec::new(),
                accepted_epoch: 0,
                current_epoch: 0,
            },
            crashes: 0,
        }
    }

    fn last_zxid(&self) -> i64 {
        self.confirmed.history.last().copied().unwrap_or(0)
    }

    fn confirmed_state_with(&self, change: impl FnOnce(&mut DurableState)) -> DurableState {
        let mut promises = self.confirmed.clone();
        change(&mut promises);
        promises
    }

    fn crash(&mut self) {
        self.crashes += 1;
        if self.random.next_bool() {
            self.disk.kill_process();
        } else {
            self.disk.random_power_cut(self.random.next());
        }
    }

    /// Starts the member, with several attempts, and checks that it finds one of `allowed`.
    fn start(&mut self, mut allowed: AllowedStates) -> RunningMember {
        allowed.push(self.confirmed.clone());
        for attempt in 0.. {
            self.disk.set_capacity(None);
            let chances = if attempt < 4 {
                self.fault_rates
            } else {
                FaultRates::default()
            };
            self.disk.set_fault_rates(self.random.next(), chances);
            let started = self.try_start(&mut allowed);
            self.disk
                .set_fault_rates(self.random.next(), self.fault_rates);
            match started {
                Ok(member) => return member,
                Err(text) => assert!(attempt < 4, "does not start: {text}, allowed: {allowed:x?}"),
            }
            self.crash();
        }
        unreachable!("the attempts end")
    }

    fn try_start(&mut self, allowed: &mut AllowedStates) -> Result<RunningMember, String> {
        let mut server = StorageServer::start_with(&self.disk, self.config.clone())
            .map_err(|error| format!("{error:?}"))?;
        let history = server.state.history();
        // This history is now the confirmed one.
        allowed.retain(|promises| promises.history == history);
        assert!(
            !allowed.is_empty(),
            "{history:x?} is not an allowed history"
        );
        assert!(server.state.nodes == state_of(&history).nodes);
        if server.state.snapshot.is_none() {
            server
                .try_write_snapshot()
                .map_err(|error| error.to_string())?;
        }
        let recovered = server.recovered;
        let epochs = recovered.epochs.load();
        let epochs = epochs.map_err(|error| error.to_string())?;
        server.recovered = recover_again(
            &self.disk,
            recovered.log,
            recovered.snapshots,
            &mut server.state,
        )?;
        let of_history = Zxid(history.last().copied().unwrap_or(0)).epoch();
        let seen = (epochs.accepted(), epochs.current());
        let is_allowed = |promises: &DurableState| {
            let raised = promises.current_epoch.max(of_history);
            seen == (promises.accepted_epoch, raised)
                || seen == (promises.accepted_epoch, promises.current_epoch)
        };
        assert!(
            allowed.iter().any(is_allowed),
            "{seen:?}, allowed: {allowed:x?}"
        );
        self.confirmed = DurableState {
            history,
            accepted_epoch: seen.0,
            current_epoch: seen.1,
        };
        Ok(RunningMember { server, epochs })
    }

    /// Starts the member and runs random operations. Restarts the member whenever it stops.
    fn run_operations(&mut self, count: usize) {
        let mut member = self.start(Vec::new());
        for _ in 0..count {
            member = self.run_random_operation(member).unwrap_or_else(|allowed| {
                self.crash();
                self.start(allowed)
            });
        }
    }

    fn run_random_operation(&mut self, member: RunningMember) -> ActionResult {
        match self.random.below(20) {
            0..=6 => self.append(member),
            7 | 8 => self.roll_log(member),
            9 | 10 => self.write_snapshot(member),
            11 => self.truncate(member),
            12 => self.install_snapshot(member),
            13 | 14 => self.raise_epoch(member),
            15..=17 => self.read_history(member),
            18 => {
                let bytes = 3000 + self.random.below(20_000) as u64;
                self.disk
                    .set_capacity(self.random.next_bool().then_some(bytes));
                Ok(member)
            }
            _ => Err(Vec::new()),
        }
    }

    fn append(&mut self, mut member: RunningMember) -> ActionResult {
        let first = if self.random.below(5) == 0 {
            let next = Zxid(self.last_zxid()).epoch() + 1 + u32::from(self.random.next_bool());
            if next > self.confirmed.accepted_epoch {
                return Ok(member);
            }
            epoch_start_zxid(i64::from(next)) + 1
        } else {
            self.last_zxid() + 1
        };
        let count = 1 + i64::try_from(self.random.below(5)).unwrap();
        let log = &mut member.server.recovered.log;
        let mut appended = Vec::new();
        for zxid in first..first + count {
            let record = txn_record(zxid, 20);
            log.append(Zxid(zxid), &zk_proto::Record::to_bytes(&record));
            member.server.state.apply(&record);
            appended.push(zxid);
        }
        let is_flushed = log.flush().is_ok();
        let up_to = |count: usize| {
            self.confirmed_state_with(|promises| {
                promises.history.extend_from_slice(&appended[..count])
            })
        };
        if is_flushed {
            self.confirmed = up_to(appended.len());
            Ok(member)
        } else {
            Err((1..=appended.len()).map(up_to).collect())
        }
    }

    fn roll_log(&mut self, mut member: RunningMember) -> ActionResult {
        let log = &mut member.server.recovered.log;
        let result = if self.random.next_bool() {
            log.roll()
        } else {
            log.sync_flushed_mark()
        };
        result.map(|()| member).map_err(|_| Vec::new())
    }

    /// The member continues after a failed snapshot or a failed purge.
    fn write_snapshot(&mut self, mut member: RunningMember) -> ActionResult {
        if self.random.next_bool() {
            _ = member.server.try_write_snapshot();
        } else {
            let retain = NonZeroUsize::new(1 + self.random.below(3)).unwrap();
            _ = member.server.recovered.snapshots.purge(retain, None);
        }
        self.fail_if_powered_off(member)
    }

    fn fail_if_powered_off(&self, member: RunningMember) -> ActionResult {
        if self.disk.is_powered_off() {
            return Err(Vec::new());
        }
        Ok(member)
    }

    fn truncate(&mut self, member: RunningMember) -> ActionResult {
        let RunningMember { server, epochs } = member;
        let length = self.random.below(self.confirmed.history.len() + 1);
        let cut = self.confirmed_state_with(|promises| promises.history.truncate(length));
        let target = Zxid(cut.history.last().copied().unwrap_or(0));
        let recovered = server.recovered;
        let storage = Storage::from_handles(recovered.log, recovered.snapshots);
        let mut storage = storage.map_err(|_| Vec::new())?;
        match storage.truncate(target) {
            Ok(()) => self.confirmed = cut,
            Err(TruncateError::NoBaseSnapshot { .. } | TruncateError::Corrupt { .. }) => {}
            Err(TruncateError::NotInHistory { .. }) => panic!("{target} is in the history"),
            Err(_) => return Err(vec![cut]),
        }
        let mut state = TestState::default();
        let recovered = storage.recover(&mut state).map_err(|_| Vec::new())?;
        let history = state.history();
        assert_eq!(history, self.confirmed.history, "truncated to {target}");
        let server = StorageServer { state, recovered };
        Ok(RunningMember { server, epochs })
    }

    fn install_snapshot(&mut self, member: RunningMember) -> ActionResult {
        let RunningMember { server, epochs } = member;
        let length = self.random.below(self.confirmed.history.len() + 1);
        let installed = self.confirmed_state_with(|promises| {
            promises.history.truncate(length);
            if promises.accepted_epoch > 0 {
                let first = epoch_start_zxid(i64::from(promises.accepted_epoch)) + 1;
                let last = promises.history.last().copied().unwrap_or(0);
                promises.history.extend(first.max(last + 1)..first + 3);
            }
        });
        let zxid = Zxid(installed.history.last().copied().unwrap_or(0));
        let stream = encode_snapshot(&state_of(&installed.history));
        let recovered = server.recovered;
        let storage = Storage::from_handles(recovered.log, recovered.snapshots);
        let storage = storage.map_err(|_| Vec::new())?;
        let mut state = TestState::default();
        let install = storage.receive_snapshot(zxid, &mut state);
        let mut install = install.map_err(|_| Vec::new())?;
        for bytes in stream.chunks(1 + self.random.below(300)) {
            let fed = install.feed(Bytes::copy_from_slice(bytes), &mut state);
            if fed.map_err(|_| Vec::new())?.is_none() && self.random.below(50) == 0 {
                let storage = install.abandon().map_err(|_| Vec::new())?;
                let recovered = storage.recover(&mut state).map_err(|_| Vec::new())?;
                assert_eq!(state.history(), self.confirmed.history);
                let server = StorageServer { state, recovered };
                return Ok(RunningMember { server, epochs });
            }
        }
        let Ok(recovered) = install.finish() else {
            return Err(vec![installed]);
        };
        self.confirmed = installed;
        let server = StorageServer { state, recovered };
        Ok(RunningMember { server, epochs })
    }

    fn raise_epoch(&mut self, mut member: RunningMember) -> ActionResult {
        let (change, result) = if self.random.next_bool() {
            let accepted = self.confirmed.accepted_epoch + 1;
            let change = self.confirmed_state_with(|promises| promises.accepted_epoch = accepted);
            (change, member.epochs.set_accepted(accepted))
        } else {
            let accepted = self.confirmed.accepted_epoch;
            let change = self.confirmed_state_with(|promises| promises.current_epoch = accepted);
            (change, member.epochs.set_current(accepted))
        };
        match result {
            Ok(()) => {
                self.confirmed = change;
                Ok(member)
            }
            Err(_) => Err(vec![change]),
        }
    }

    fn read_history(&mut self, member: RunningMember) -> ActionResult {
        let history = &self.confirmed.history;
        let from = self.random.below(history.len() + 1);
        let (before, expected) = history.split_at(from);
        let from = Zxid(before.last().copied().unwrap_or(0));
        let flushed = Zxid(self.last_zxid());
        let read = || {
            let mut txns = member.server.recovered.history.txns_after(from, flushed)?;
            let mut seen = Vec::new();
            loop {
                let batch = txns.next_batch(200)?;
                if batch.is_empty() {
                    return Ok::<_, HistoryError>((txns.start_zxid(), seen));
                }
                seen.extend(batch.iter().map(|(zxid, _)| zxid.0));
            }
        };
        match read() {
            Ok(found) => assert_eq!(found, (from, expected.to_vec())),
            // The log was purged, it is older than an installed snapshot, or the disk failed.
            Err(HistoryError::TooOld { .. } | HistoryError::Unreadable(_)) => {}
            // A power cut has erased the ends of the older epochs.
            Err(HistoryError::UnknownEpochEnd { .. }) => {}
            Err(error) => panic!("after {from} up to {flushed}: {error}"),
        }
        self.fail_if_powered_off(member)
    }
}

/// Recovers again in the same process, as after a change of role.
fn recover_again(
    disk: &MemoryFileSystem,
    log: zk_storage::LogWriter,
    snapshots: zk_storage::SnapshotStore,
    state: &mut TestState,
) -> Result<zk_storage::RecoveredStorage, String> {
    let storage = Storage::from_handles(log, snapshots).map_err(|error| error.to_string())?;
    let before = state.nodes.clone();
    let recovered = storage.recover(state).map_err(|error| error.to_string())?;
    assert!(state.nodes == before, "{disk:?}");
    Ok(recovered)
}

fn confirmed_changes_survive_on_randomly_failing_disks(stride: u64) {
    let (mut crashes, mut failures, mut txns) = (0, 0, 0);
    let seeds = SEED_COUNT / stride;
    for seed in 0..seeds {
        let outcome = std::panic::catch_unwind(|| {
            let mut run = ChaosRun::new(seed);
            run.run_operations(80);
            let txns = run.confirmed.history.len();
            (run.crashes, run.disk.failed_call_count(), txns)
        });
        let Ok(outcome) = outcome else {
            panic!("seed {seed}");
        };
        crashes += outcome.0;
        failures += outcome.1;
        txns += outcome.2;
    }
    assert!(
        crashes > 5 * seeds && failures > 3 * seeds,
        "{crashes} crashes, {failures} failures"
    );
    assert!(txns > 10, "{txns}");
}
campaign!(stride 15: confirmed_changes_survive_on_randomly_failing_disks);

#[test]
fn the_same_seed_gives_the_same_run() {
    let live = |seed| {
        let mut run = ChaosRun::new(seed);
        run.run_operations(60);
        (run.confirmed, run.crashes, file_checksums(&run.disk))
    };
    for seed in 1..10 {
        assert_eq!(live(seed), live(seed), "seed {seed}");
    }
}
