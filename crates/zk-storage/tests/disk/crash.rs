//! A power cut at any call loses no acknowledged transaction.
//!
//! Each test lets different unsynced changes survive: none, all, a single one, all but one, or a
//! random selection.

use std::num::NonZeroUsize;

use zk_storage::memory::{DiskFault, MemoryFileSystem};

use crate::common::{
    EPOCH_1, StartFailure, StorageServer, XorShift, config, config_with_preallocation,
    count_unsynced_changes, initialized_disk, recovered_last_zxid, survival_patterns,
};

/// The transactions that the server had acknowledged before it crashed.
#[derive(Default)]
struct WriteProgress {
    acknowledged: i64,
    appended: i64,
}

type WorkloadResult = Result<(), Box<dyn std::error::Error>>;

fn start_server(disk: &MemoryFileSystem) -> Result<StorageServer, StartFailure> {
    StorageServer::start_with(disk, config())
}

fn append_batch(
    server: &mut StorageServer,
    promised: &mut WriteProgress,
    count: usize,
    bytes: usize,
) -> WorkloadResult {
    promised.appended = server.last_zxid() + i64::try_from(count).unwrap();
    promised.acknowledged = server.append_batch(count, bytes)?.0;
    Ok(())
}

/// The actions of a server: it appends across sectors and allocation actions, rolls, writes
/// snapshots, purges, and stops in an orderly way.
fn run_workload(disk: &MemoryFileSystem, promised: &mut WriteProgress) -> WorkloadResult {
    let mut server = start_server(disk).map_err(|error| format!("{error:?}"))?;
    server.try_write_snapshot()?;
    append_batch(&mut server, promised, 1, 5)?;
    append_batch(&mut server, promised, 3, 700)?;
    append_batch(&mut server, promised, 1, 6000)?;
    server.recovered.log.roll()?;
    append_batch(&mut server, promised, 2, 40)?;
    server.reclaim_space()?;
    server.try_write_snapshot()?;
    server.recovered.log.roll()?;
    append_batch(&mut server, promised, 30, 100)?;
    server.recovered.log.sync_flushed_mark()?;
    server.try_write_snapshot()?;
    append_batch(&mut server, promised, 2, 300)?;
    server.recovered.snapshots.purge(NonZeroUsize::MIN, None)?;
    server.reclaim_space()?;
    append_batch(&mut server, promised, 1, 1)?;
    server.recovered.log.close()?;
    Ok(())
}

fn run_workload_until_power_off(call: u64) -> (MemoryFileSystem, WriteProgress) {
    let disk = MemoryFileSystem::new();
    disk.fail_at_call(call, DiskFault::PowerOff);
    let mut promised = WriteProgress::default();
    assert!(run_workload(&disk, &mut promised).is_err(), "call {call}");
    (disk, promised)
}

/// Restarts after a crash and checks that the history is complete. Then appends and restarts once
/// more.
fn assert_recovers(disk: &MemoryFileSystem, promised: &WriteProgress, what: &str) {
    let mut server = match start_server(disk) {
        Ok(server) => server,
        Err(error) => panic!("{what}: does not start: {error:?}"),
    };
    let history = server.state.history();
    let last = server.last_zxid();
    assert_eq!(history, (1..=last).collect::<Vec<_>>(), "{what}");
    assert!(
        promised.acknowledged <= last && last <= promised.appended,
        "{what}: {} was acknowledged, {} appended, {last} recovered",
        promised.acknowledged,
        promised.appended
    );
    if server.state.snapshot.is_none() {
        server.write_snapshot();
    }
    server.append_batch(2, 20).unwrap();
    server.lose_power(disk);
    let again = start_server(disk).unwrap_or_else(|error| panic!("{what}, again: {error:?}"));
    assert_eq!(again.last_zxid(), last + 2, "{what}");
}

#[test]
fn every_acknowledged_transaction_survives_a_power_cut_at_any_call() {
    let whole = MemoryFileSystem::new();
    let mut promised = WriteProgress::default();
    assert!(run_workload(&whole, &mut promised).is_ok());
    assert_eq!(promised.acknowledged, 40);
    let calls = whole.call_count();
    let mut crashes = 0;
    for call in 0..calls {
        let (disk, promised) = run_workload_until_power_off(call);
        let patterns = survival_patterns(count_unsynced_changes(&disk), call);
        for (number, pattern) in patterns.into_iter().enumerate() {
            let disk = disk.fork();
            disk.power_cut(pattern);
            assert_recovers(&disk, &promised, &format!("call {call}, pattern {number}"));
            crashes += 1;
        }
    }
    assert!(crashes > 2000, "{crashes}");
}

#[test]
fn every_acknowledged_transaction_survives_a_killed_process_at_any_call() {
    let whole = MemoryFileSystem::new();
    assert!(run_workload(&whole, &mut WriteProgress::default()).is_ok());
    for call in 0..whole.call_count() {
        let (disk, promised) = run_workload_until_power_off(call);
        disk.kill_process();
        assert_recovers(&disk, &promised, &format!("call {call}"));
    }
}

#[test]
#[ignore = "long: cargo xtask test slow"]
fn a_crash_during_recovery_loses_nothing() {
    let whole = MemoryFileSystem::new();
    assert!(run_workload(&whole, &mut WriteProgress::default()).is_ok());
    let mut random = XorShift(99);
    for call in 0..whole.call_count() {
        let (disk, promised) = run_workload_until_power_off(call);
        disk.power_cut(|| random.next_bool());
        let recovery = disk.fork();
        assert!(start_server(&recovery).is_ok(), "call {call}");
        for second in 0..recovery.call_count() {
            let disk = disk.fork();
            disk.fail_at_call(second, DiskFault::PowerOff);
            // If a snapshot is unreadable, the start can succeed with an older one, although the
            // power is off.
            drop(start_server(&disk));
            disk.power_cut(|| random.next_bool());
            assert_recovers(&disk, &promised, &format!("call {call}, then {second}"));
        }
    }
}

#[test]
fn a_power_cut_loses_nothing_without_preallocation() {
    let config = config_with_preallocation(0);
    let mut random = XorShift(5);
    for round in 0..200 {
        let disk = initialized_disk();
        let mut server = StorageServer::start_with(&disk, config.clone()).unwrap();
        let mut promised = WriteProgress::default();
        disk.fail_at_call(disk.call_count() + 1 + round % 12, DiskFault::PowerOff);
        for _ in 0..4 {
            if append_batch(&mut server, &mut promised, 2, 400).is_err() {
                break;
            }
        }
        drop(server);
        disk.power_cut(|| random.next_bool());
        assert_recovers(&disk, &promised, &format!("round {round}"));
    }
}

#[test]
fn power_cuts_while_logs_are_created_in_two_epochs_leave_no_name_in_use() {
    for call in 0..12 {
        for seed in 0..30 {
            let what = format!("call {call}, seed {seed}");
            let disk = MemoryFileSystem::new();
            StorageServer::start(&disk).append([1, 2]);
            StorageServer::start(&disk).append_with_power_cut(&disk, 3, call);
            disk.random_power_cut(seed);
            StorageServer::start(&disk).append_with_power_cut(&disk, EPOCH_1 + 1, call);
            disk.random_power_cut(seed + 1);
            let mut server = StorageServer::start(&disk);
            let history = server.state.history();
            assert!(history.starts_with(&[1, 2]), "{what}: {history:?}");
            let next = server.last_zxid() + 1;
            server.append([next]);
            server.lose_power(&disk);
            assert_eq!(recovered_last_zxid(&disk), next, "{what}");
        }
    }
}
