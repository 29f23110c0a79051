//! Old snapshots, their logs and unprotected copies stay within a share of the disk, and give way
//! to every write that needs their space. Protected copies and the newest snapshot stay.

use std::cell::RefCell;
use std::num::NonZeroUsize;
use std::path::Path;
use std::sync::Arc;

use zk_proto::{Record, Zxid};
use zk_storage::QuarantineKind::{Committed, Replaced};
use zk_storage::memory::{DiskFault, MemoryFileSystem};
use zk_storage::{FileSystem, SnapshotError, Storage, StorageConfig, StoredHistory};

use crate::common::{
    EPOCH_1, EPOCH_5, StorageServer, TestState, config_with_preallocation, data_path,
    encode_snapshot, stored_zxids, txn_record,
};
use crate::quarantine::{commit_all, install, kinds};

pub(crate) const RETAINED: NonZeroUsize = NonZeroUsize::new(3).unwrap();
pub(crate) const DATA_BYTES: usize = 20_000;
pub(crate) const HOUR_MS: i64 = 3_600_000;

pub(crate) fn config() -> StorageConfig {
    StorageConfig {
        retained_snapshots: Some(RETAINED),
        ..config_with_preallocation(0)
    }
}

pub(crate) fn start(disk: &MemoryFileSystem) -> StorageServer {
    StorageServer::start_with(disk, config()).unwrap()
}

/// A state of [`DATA_BYTES`].
pub(crate) fn large_state() -> TestState {
    let mut state = TestState::sample();
    state.nodes[0].1 = vec![1; DATA_BYTES];
    state
}

/// Snapshots 0 to 9, with one log between each two. Transaction N is from hour N.
pub(crate) fn server_with_ten_snapshots(
    config: StorageConfig,
) -> (MemoryFileSystem, StorageServer) {
    let disk = MemoryFileSystem::new();
    let mut server = StorageServer::start_with(&disk, config).unwrap();
    server.state = large_state();
    server.write_snapshot();
    for zxid in 1..10 {
        let mut record = txn_record(zxid, 1);
        record.header.time_ms = zxid * HOUR_MS;
        server.recovered.log.append(Zxid(zxid), &record.to_bytes());
        server.state.apply(&record);
        server.recovered.log.roll().unwrap();
        server.write_snapshot();
    }
    (disk, server)
}

/// A disk with a copy of the kind `committed`, and one of the kind `replaced`.
fn disk_with_copies() -> MemoryFileSystem {
    let (disk, server) = server_with_ten_snapshots(config());
    install(commit_all(server), 1, &large_state()).unwrap();
    install(start(&disk).into_storage(), EPOCH_1, &large_state()).unwrap();
    assert_eq!(kinds(&disk), [Committed, Replaced]);
    disk
}

pub(crate) fn leave_free(disk: &MemoryFileSystem, bytes: usize) {
    let length = |path: &Path| disk.content(path).unwrap().len();
    let used: usize = disk.paths().iter().map(|path| length(path)).sum();
    disk.set_capacity(Some((used + bytes) as u64));
}

fn snapshots(disk: &MemoryFileSystem) -> Vec<i64> {
    stored_zxids(disk).1
}

pub(crate) fn stored_history(disk: &MemoryFileSystem) -> StoredHistory {
    let dir = config().data_dir;
    StoredHistory::open(Arc::new(disk.clone()), &dir, &dir).unwrap()
}

#[track_caller]
fn assert_every_snapshot_leads_to_the_end(disk: &MemoryFileSystem) {
    for zxid in snapshots(disk) {
        let mut state = TestState::default();
        stored_history(disk).read(Zxid(zxid), &mut state).unwrap();
        assert_eq!(state.history(), Vec::from_iter(1..10), "from {zxid}");
    }
}

#[test]
fn a_purge_keeps_every_state_since_the_given_time() {
    for hour in 0..12 {
        let (disk, mut server) = server_with_ten_snapshots(config());
        let since_ms = hour * HOUR_MS;
        let store = &mut server.recovered.snapshots;
        store.purge(RETAINED, Some(since_ms)).unwrap();
        assert_eq!(snapshots(&disk)[0], (hour - 1).clamp(0, 7), "hour {hour}");
        assert_every_snapshot_leads_to_the_end(&disk);

        let [[oldest, newest]] = stored_history(&disk).restore_ranges().unwrap()[..] else {
            panic!("the history has a gap");
        };
        assert!(oldest.time_ms <= since_ms.max(HOUR_MS));
        assert_eq!(newest.zxid, Zxid(9));
    }
}

#[test]
fn spare_files_take_a_quarter_of_the_space_that_would_be_free_without_them() {
    // Seven snapshots are spare.
    for (free_snapshots, oldest) in [(30, 0), (11, 3), (3, 5), (0, 6)] {
        let (disk, mut server) = server_with_ten_snapshots(config());
        leave_free(&disk, free_snapshots * DATA_BYTES);
        // The second call counts the files that the first one has purged as free space.
        for _ in 0..2 {
            server.recovered.snapshots.limit_spare_files().unwrap();
            assert_eq!(snapshots(&disk)[0], oldest, "{free_snapshots}");
        }
        assert_every_snapshot_leads_to_the_end(&disk);
    }
}

#[test]
fn an_unprotected_copy_stays_only_while_it_fits_into_the_share() {
    let disk = disk_with_copies();
    let mut server = start(&disk);
    for (free_snapshots, left) in [(4, &[Committed, Replaced][..]), (2, &[Committed])] {
        leave_free(&disk, free_snapshots * DATA_BYTES);
        server.recovered.snapshots.limit_spare_files().unwrap();
        assert_eq!(kinds(&disk), left);
    }
}

#[test]
fn space_is_low_long_before_the_disk_is_full() {
    let disk = MemoryFileSystem::new();
    let mut server = start(&disk);
    server.state = large_state();
    server.write_snapshot();
    let mut is_low_with = |other_bytes, free_bytes| {
        disk.put_file(Path::new("/other/file"), &vec![0; other_bytes]);
        leave_free(&disk, free_bytes);
        let reports = server.recovered.snapshots.limit_spare_files().unwrap();
        assert_eq!(reports[0].available_bytes, free_bytes as u64);
        reports[0].is_low
    };
    assert!(!is_low_with(750_000, 230_000));
    assert!(is_low_with(800_000, 180_000));
    assert!(!is_low_with(0, 3 * DATA_BYTES));
    assert!(is_low_with(0, DATA_BYTES));
}

#[test]
fn a_start_on_a_full_disk_deletes_the_spare_files_and_no_others() {
    let disk = disk_with_copies();
    leave_free(&disk, 0);
    start(&disk).append([EPOCH_1 + 1]);
    assert_eq!(kinds(&disk), [Committed]);

    let (disk, server) = server_with_ten_snapshots(config());
    drop(server);
    disk.put_file(&data_path("removed.log.1"), b"purged");
    leave_free(&disk, 0);
    drop(start(&disk));
    assert_eq!(snapshots(&disk), [7, 8, 9]);
    let free_bytes = disk.disk_space(Path::new("/data")).unwrap().free_bytes;
    assert!(free_bytes > 7 * DATA_BYTES as u64);
    assert_every_snapshot_leads_to_the_end(&disk);
}

#[test]
fn a_start_on_a_full_disk_keeps_the_newest_intact_snapshot() {
    let (disk, server) = server_with_ten_snapshots(config());
    drop(server);
    for zxid in 6..10 {
        assert!(disk.flip_bit(&data_path(&format!("snapshot.{zxid}")), 8_000));
    }
    leave_free(&disk, 0);
    assert_eq!(start(&disk).last_zxid(), 9);
    assert_eq!(snapshots(&disk), [5, 6, 7, 8, 9]);
}

#[test]
fn the_log_and_the_epochs_take_the_space_of_spare_files() {
    let writes: [fn(StorageServer); 2] = [
        |mut server| server.append([10]),
        |server| drop(server.recovered.epochs.load().unwrap()),
    ];
    for write in writes {
        let (disk, server) = server_with_ten_snapshots(config());
        leave_free(&disk, 0);
        write(server);
        assert_eq!(snapshots(&disk), [7, 8, 9]);
    }
}

#[test]
fn a_quota_that_the_volume_does_not_report_frees_space_too() {
    let (disk, mut server) = server_with_ten_snapshots(config());
    disk.fail_at_call(disk.call_count(), DiskFault::NoSpace);
    server.append([10]);
    assert_eq!(snapshots(&disk), [7, 8, 9]);
}

/// The retained snapshots 7 to 9 leave a tenth of a snapshot free.
fn full_disk() -> (MemoryFileSystem, StorageServer) {
    let (disk, mut server) = server_with_ten_snapshots(config());
    server.recovered.snapshots.purge(RETAINED, None).unwrap();
    server.reclaim_space().unwrap();
    leave_free(&disk, DATA_BYTES / 10);
    (disk, server)
}

#[test]
fn the_log_takes_the_space_of_retained_snapshots_one_by_one_and_leaves_the_newest() {
    let (disk, mut server) = full_disk();
    for left in [&[8, 9][..], &[9]] {
        server.append_batch(1, DATA_BYTES).unwrap();
        assert_eq!(snapshots(&disk), left);
    }
    server.append_batch(1, DATA_BYTES).unwrap_err();
    assert_eq!(snapshots(&disk), [9]);
}

#[test]
fn a_snapshot_gets_only_the_room_that_it_needs_and_none_if_it_cannot_fit() {
    let bytes = DATA_BYTES as u64;
    for (needed_bytes, fits, left) in [
        (bytes / 20, true, &[7, 8, 9][..]),
        (bytes, true, &[8, 9]),
        (2 * bytes, true, &[9]),
        (3 * bytes, false, &[7, 8, 9]),
    ] {
        let (disk, mut server) = full_disk();
        let room = server.recovered.snapshots.make_room(needed_bytes);
        assert_eq!(room.is_ok(), fits, "{needed_bytes}");
        assert_eq!(snapshots(&disk), left, "{needed_bytes}");
    }
}

#[test]
fn a_snapshot_that_turns_out_too_long_leaves_its_space_to_the_log() {
    let (disk, mut server) = full_disk();
    server.append([10]);
    server.state.nodes[0].1 = vec![1; 3 * DATA_BYTES];
    let error = server.try_write_snapshot().unwrap_err();
    assert!(matches!(error, SnapshotError::NoSpace { .. }), "{error}");
    server.append_batch(1, DATA_BYTES).unwrap();
    server.lose_power(&disk);
    assert_eq!(start(&disk).last_zxid(), 11);
}

#[test]
fn the_log_takes_the_space_of_a_snapshot_that_is_being_written() {
    const MIB: usize = 1 << 20;
    let partial = data_path("partial.snapshot.0");
    // The first write fits beside the snapshot.
    for (log_bytes, is_written) in [(MIB / 4, true), (3 * MIB, false)] {
        let disk = MemoryFileSystem::new();
        let mut server = start(&disk);
        server.write_snapshot();
        leave_free(&disk, 4 * MIB);
        for path in ["/a", "/b"] {
            let data = vec![1; 3 * MIB / 2];
            server.state.nodes.push((path.to_owned(), data, 0));
        }
        let log = RefCell::new(Some(&mut server.recovered.log));
        let write_log_once = || {
            let has_first_node = disk.content(&partial).unwrap().len() > MIB;
            if let Some(log) = log.borrow_mut().take_if(|_| has_first_node) {
                log.append(Zxid(1), &txn_record(1, log_bytes).to_bytes());
                log.flush().unwrap();
            }
            true
        };
        let store = &mut server.recovered.snapshots;
        match store.write(&server.state, Zxid(0), None, &write_log_once) {
            Ok(_) => assert!(is_written),
            Err(SnapshotError::NoSpace { .. }) => assert!(!is_written),
            Err(error) => panic!("{error}"),
        }
        assert_eq!(disk.content(&partial), None);
        server.lose_power(&disk);
        assert_eq!(start(&disk).last_zxid(), 1);
    }
}

#[test]
fn a_snapshot_frees_all_but_a_small_part_of_a_long_log() {
    const CAPACITY_BYTES: u64 = 64 << 20;
    let disk = MemoryFileSystem::new();
    disk.set_capacity(Some(CAPACITY_BYTES));
    let mut server = start(&disk);
    server.write_snapshot();
    for _ in 0..20 {
        server.append_batch(1, 1 << 20).unwrap();
    }
    let rest_bytes = CAPACITY_BYTES - server.write_snapshot().bytes;
    let store = &mut server.recovered.snapshots;
    store.make_room(rest_bytes - (3 << 20)).unwrap();
    server.lose_power(&disk);
    assert_eq!(start(&disk).last_zxid(), 20);
}

#[test]
fn a_snapshot_takes_the_space_of_retained_snapshots() {
    let (disk, mut server) = full_disk();
    server.append([10]);
    server.write_snapshot();
    assert_eq!(snapshots(&disk), [8, 9, 10]);

    let (disk, server) = full_disk();
    let copy = install(server.into_storage(), EPOCH_5, &large_state());
    assert_eq!(copy.unwrap().unwrap().kind, Replaced);
    assert_eq!(snapshots(&disk), [EPOCH_5]);
}

#[test]
fn an_optional_snapshot_takes_the_space_of_no_other_file() {
    let bytes = DATA_BYTES as u64;
    for (free_bytes, is_written) in [
        (DATA_BYTES / 10, false),
        (DATA_BYTES * 2, false),
        (2 << 20, true),
    ] {
        let (disk, mut server) = server_with_ten_snapshots(config());
        server.append([10]);
        leave_free(&disk, free_bytes);
        let store = &mut server.recovered.snapshots;
        let file = store.write_if_room(&server.state, Zxid(10), None, bytes);
        assert_eq!(file.unwrap().is_some(), is_written);
        let expected = Vec::from_iter(0..10 + i64::from(is_written));
        assert_eq!(snapshots(&disk), expected);
    }
}

/// The volume reports enough space, as it does under a quota.
#[test]
fn an_optional_snapshot_that_turns_out_too_long_is_skipped() {
    let (disk, mut server) = server_with_ten_snapshots(config());
    server.append([10]);
    server.state.nodes[0].1 = vec![1; 3 << 20];
    leave_free(&disk, 2 << 20);
    let paths = disk.paths();
    let store = &mut server.recovered.snapshots;
    let file = store.write_if_room(&server.state, Zxid(10), None, 0);
    assert_eq!(file.unwrap(), None);
    assert_eq!(disk.paths(), paths);
}

#[test]
fn a_member_with_room_for_two_snapshots_receives_any_number() {
    let disk = MemoryFileSystem::new();
    disk.set_capacity(Some(5 * DATA_BYTES as u64 / 2));
    start(&disk).write_snapshot();
    let mut server = start(&disk);
    for zxid in 1..6 {
        let mut state = TestState::default();
        let storage = server.into_storage();
        let mut install = storage.receive_snapshot(Zxid(zxid), &mut state).unwrap();
        let stream = encode_snapshot(&large_state());
        install.feed(stream.into(), &mut state).unwrap();
        let recovered = install.finish().unwrap();
        server = StorageServer { state, recovered };
    }
    assert_eq!(snapshots(&disk), [5]);
}

#[test]
fn a_snapshot_that_cannot_fit_leaves_the_history_and_the_protected_copies() {
    let disk = disk_with_copies();
    let storage = start(&disk).into_storage();
    leave_free(&disk, 0);
    let mut state = large_state();
    state.nodes[0].1 = vec![1; 3 * DATA_BYTES];
    install(storage, EPOCH_5, &state).unwrap_err();
    assert_eq!(kinds(&disk), [Committed]);
    drop(Storage::open(Arc::new(disk.clone()), config()).unwrap());
    assert!(disk.disk_space(Path::new("/data")).unwrap().free_bytes > 0);
    assert_eq!(start(&disk).recovered.report.last_zxid, Zxid(EPOCH_1));
}

#[test]
fn a_start_on_a_full_disk_completes_an_installation() {
    let (whole, server) = server_with_ten_snapshots(config());
    drop(server);
    for call in 0.. {
        let disk = whole.fork();
        let storage = start(&disk).into_storage();
        disk.fail_at_call(disk.call_count() + call, DiskFault::PowerOff);
        if install(storage, EPOCH_5, &large_state()).is_ok() {
            break;
        }
        disk.kill_process();
        let has_intent = disk.content(&data_path("intent")).is_some();
        // An installation writes the flushed mark again.
        leave_free(&disk, 2_000);
        let last_zxid = start(&disk).recovered.report.last_zxid;
        assert!(
            last_zxid == Zxid(EPOCH_5) || last_zxid == Zxid(9) && !has_intent,
            "call {call}"
        );
    }
}

#[test]
fn a_server_that_does_not_purge_deletes_no_snapshot() {
    let (disk, mut server) = server_with_ten_snapshots(config_with_preallocation(0));
    leave_free(&disk, 0);
    server.recovered.snapshots.limit_spare_files().unwrap();
    server.append_batch(1, 100).unwrap_err();
    assert_eq!(snapshots(&disk).len(), 10);
}
