//! A busy log continues in files of synced zeros. The zeros never cost a transaction or needed
//! space, whenever they are written.

use std::error::Error;
use std::num::NonZeroU64;

use zk_proto::Zxid;
use zk_storage::memory::{DiskFault, MemoryFileSystem};
use zk_storage::{SpaceJob, Storage, StorageConfig};

use crate::common::{
    PowerCutSampler, StorageServer, TestState, config, data_path, file_name, initialized_disk,
    live_paths, recovered_last_zxid, recovered_zxids,
};

const CHUNK_BYTES: usize = 4096;
/// The data of a transaction whose entry has about 1,000 bytes.
const DATA_BYTES: usize = 935;

fn small_chunk_config() -> StorageConfig {
    StorageConfig {
        zero_chunk_bytes: NonZeroU64::new(CHUNK_BYTES as u64).unwrap(),
        ..config()
    }
}

fn start_on_empty_disk(config: StorageConfig) -> (MemoryFileSystem, StorageServer) {
    let disk = initialized_disk();
    let server = StorageServer::start_with(&disk, config).unwrap();
    (disk, server)
}

/// Does the work of the space thread.
fn perform_space_jobs(server: &mut StorageServer) -> Result<(), Box<dyn Error>> {
    while let Some(job) = server.recovered.log.take_space_job() {
        match job {
            SpaceJob::Reclaim => server.reclaim_space()?,
            SpaceJob::WriteZeros => server.recovered.preparer.write_zeros()?,
        }
    }
    Ok(())
}

fn append_batches(server: &mut StorageServer, batches: usize, data_bytes: usize) {
    for _ in 0..batches {
        server.append_batch(1, data_bytes).unwrap();
        perform_space_jobs(server).unwrap();
    }
}

fn write_chunks(server: &StorageServer, chunks: usize) {
    for _ in 0..chunks {
        server.recovered.preparer.write_zeros().unwrap();
    }
}

fn prepared_bytes(disk: &MemoryFileSystem) -> Option<usize> {
    disk.content(&data_path("next-log")).map(|file| file.len())
}

fn log_lengths(disk: &MemoryFileSystem) -> Vec<usize> {
    let mut paths = live_paths(disk);
    paths.retain(|path| file_name(path).starts_with("log."));
    paths.sort_by_key(|path| (path.as_os_str().len(), path.clone()));
    Vec::from_iter(paths.iter().map(|path| disk.content(path).unwrap().len()))
}

#[test]
fn short_batches_move_to_prepared_logs_that_grow_up_to_a_limit() {
    // The last 4 KiB of a log stay unused, so the logs grow only with longer chunks.
    let chunk_bytes = 4 * CHUNK_BYTES;
    let (disk, mut server) = start_on_empty_disk(StorageConfig {
        zero_chunk_bytes: NonZeroU64::new(chunk_bytes as u64).unwrap(),
        ..config()
    });
    append_batches(&mut server, 1200, 4 * DATA_BYTES);
    let lengths = log_lengths(&disk);
    assert!((8..20).contains(&lengths.len()), "{lengths:?}");
    assert_eq!(lengths.last(), Some(&(64 * chunk_bytes)));
    assert_eq!(lengths.iter().max(), Some(&(64 * chunk_bytes)));
    server.lose_power(&disk);
    assert_eq!(recovered_zxids(&disk), Vec::from_iter(1..=1200));
    assert_eq!(prepared_bytes(&disk), None, "a start removes the file");
}

#[test]
fn no_zeros_are_written_where_they_would_not_pay_off() {
    let without_sync = StorageConfig {
        force_sync: false,
        ..small_chunk_config()
    };
    let without_preallocation = StorageConfig {
        pre_alloc_bytes: 0,
        ..small_chunk_config()
    };
    for (what, config, batches, data_bytes) in [
        ("few writes", config(), 600, DATA_BYTES),
        ("long batches", small_chunk_config(), 20, 70_000),
        ("no sync", without_sync, 20, DATA_BYTES),
        ("no preallocation", without_preallocation, 20, DATA_BYTES),
    ] {
        let (disk, mut server) = start_on_empty_disk(config);
        append_batches(&mut server, batches, data_bytes);
        assert_eq!(prepared_bytes(&disk), None, "{what}");
        assert_eq!(log_lengths(&disk).len(), 1, "{what}");
    }
}

#[test]
fn late_zeros_reach_no_log_after_a_roll_or_a_truncation() {
    let (disk, mut server) = start_on_empty_disk(small_chunk_config());
    write_chunks(&server, 3);
    server.append([1, 2, 3]);
    write_chunks(&server, 4);
    server.recovered.log.roll().unwrap();
    server.append([4, 5]);
    write_chunks(&server, 2);
    assert_eq!(log_lengths(&disk), [3 * CHUNK_BYTES, 4 * CHUNK_BYTES]);

    let handles = server.recovered;
    let mut storage = Storage::from_handles(handles.log, handles.snapshots).unwrap();
    storage.truncate(Zxid(4)).unwrap();
    handles.preparer.write_zeros().unwrap();
    let mut state = TestState::default();
    let mut recovered = storage.recover(&mut state).unwrap();
    recovered.preparer = handles.preparer;
    let mut server = StorageServer { state, recovered };
    write_chunks(&server, 2);
    server.append([5, 6]);
    write_chunks(&server, 1);
    assert_eq!(log_lengths(&disk).last(), Some(&(2 * CHUNK_BYTES)));
    server.lose_power(&disk);
    assert_eq!(recovered_zxids(&disk), [1, 2, 3, 4, 5, 6]);
}

#[test]
fn the_log_continues_if_an_operator_deletes_the_prepared_file() {
    let (disk, mut server) = start_on_empty_disk(small_chunk_config());
    server.append([1]);
    write_chunks(&server, 2);
    disk.lose_file(&data_path("next-log"));
    server.append([2]);
    server.lose_power(&disk);
    assert_eq!(recovered_zxids(&disk), [1, 2]);
}

#[test]
fn the_zeros_take_a_sixteenth_of_the_free_space_and_yield_it_on_a_full_disk() {
    let (disk, mut server) = start_on_empty_disk(small_chunk_config());
    disk.set_capacity(Some(100 * CHUNK_BYTES as u64));
    write_chunks(&server, 64);
    assert_eq!(prepared_bytes(&disk), Some(5 * CHUNK_BYTES));
    server.append_batch(1, 97 * CHUNK_BYTES).unwrap();
    write_chunks(&server, 1);
    assert_eq!(prepared_bytes(&disk), None);
    server.lose_power(&disk);
    assert_eq!(recovered_last_zxid(&disk), 1);
}

/// Writes through several prepared logs until a call of the log fails. Like the server, this
/// ignores failures of the space thread. Returns the last acknowledged transaction.
fn write_until_failure(mut server: StorageServer) -> i64 {
    let mut acknowledged = 0;
    while acknowledged < 20 {
        let Ok(flushed) = server.append_batch(1, DATA_BYTES) else {
            break;
        };
        acknowledged = flushed.0;
        _ = perform_space_jobs(&mut server).is_ok();
    }
    acknowledged
}

campaign!(stride 23: a_fault_at_any_call_and_a_power_cut_lose_no_acknowledged_transaction);

fn a_fault_at_any_call_and_a_power_cut_lose_no_acknowledged_transaction(stride: usize) {
    let (whole, server) = start_on_empty_disk(small_chunk_config());
    let first_call = whole.call_count();
    assert_eq!(write_until_failure(server), 20);
    assert!(log_lengths(&whole).len() >= 3, "{:?}", log_lengths(&whole));
    let mut sampler = PowerCutSampler::new(stride);
    for fault in [
        DiskFault::PowerOff,
        DiskFault::DeviceError,
        DiskFault::NoSpace,
    ] {
        for call in first_call..whole.call_count() {
            let (disk, server) = start_on_empty_disk(small_chunk_config());
            disk.fail_at_call(call, fault);
            let acknowledged = write_until_failure(server);
            sampler.check_survival_patterns(&disk, call, |disk, pattern| {
                let what = format!("{fault:?} at call {call}, {pattern}");
                let mut server = StorageServer::start_with(disk, small_chunk_config())
                    .unwrap_or_else(|error| panic!("{what}: {error:?}"));
                let last = server.last_zxid();
                assert!((acknowledged..=acknowledged + 1).contains(&last), "{what}");
                // The file of the last process may contain entries, so no log may begin with it.
                write_chunks(&server, 2);
                server.append([last + 1]);
                server.lose_power(disk);
                let expected = Vec::from_iter(1..=last + 1);
                assert_eq!(recovered_zxids(disk), expected, "{what}");
            });
        }
    }
}
