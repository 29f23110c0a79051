//! A leader's snapshot replaces the whole history or nothing.

use std::path::Path;

use bytes::Bytes;
use proptest::prelude::*;
use zk_proto::Zxid;
use zk_storage::memory::{DiskFault, MemoryFileSystem};
use zk_storage::{
    InstallError, RecoverError, RecoveredFrom, SECTOR_BYTES, SnapshotInstall, SnapshotReadError,
    SnapshotTrailer, Storage,
};

use crate::common::{
    EPOCH_1, EPOCH_2, EPOCH_3, EPOCH_5, PowerCutSampler, StartFailure, StorageServer,
    THREE_EPOCH_ZXIDS, TestState, XorShift, config, data_path, disk_with_three_epochs,
    encode_snapshot, epoch_start_zxid, file_checksums, file_name, live_paths, recovered_zxids,
    stored_zxids,
};

/// The state of the leader. Its znodes differ from those of the learner.
fn leader_state() -> TestState {
    let mut state = TestState::sample();
    for (number, bytes) in [10, 0, 3000, 20_000, 20].into_iter().enumerate() {
        let zxid = EPOCH_2 + i64::try_from(number).unwrap() + 1;
        state
            .nodes
            .push((format!("/leader-{number}"), vec![9; bytes], zxid));
    }
    state
}

/// Receives the leader's snapshot in pieces of `piece` bytes.
fn receive_snapshot(
    storage: Storage,
    zxid: i64,
    piece: usize,
    into: &mut TestState,
) -> Result<SnapshotInstall, String> {
    let stream = encode_snapshot(&leader_state());
    let install = storage.receive_snapshot(Zxid(zxid), into);
    let mut install = install.map_err(|error| error.to_string())?;
    let mut fed = 0;
    for bytes in stream.chunks(piece) {
        fed += bytes.len();
        let bytes = Bytes::copy_from_slice(bytes);
        let rest = install.feed(bytes, into);
        let rest = rest.map_err(|error| error.to_string())?;
        assert_eq!(rest.is_some(), fed == stream.len());
        assert_eq!(rest.unwrap_or_default(), Bytes::new());
    }
    Ok(install)
}

fn install(disk: &MemoryFileSystem, zxid: i64) -> Result<(), String> {
    let storage = StorageServer::start(disk).into_storage();
    let install = receive_snapshot(storage, zxid, 5000, &mut TestState::default())?;
    let recovered = install.finish();
    recovered.map(drop).map_err(|error| error.to_string())
}

/// Possible zxids of the new history: after the old history, within it, and equal to its snapshots.
const SNAPSHOT_ZXIDS: [i64; 4] = [EPOCH_5, EPOCH_1 + 2, EPOCH_1 + 3, 3];

/// Checks that only the leader's snapshot is on disk, and that a server can continue from it.
fn assert_is_installed(disk: &MemoryFileSystem, zxid: i64, what: &str) {
    assert_eq!(stored_zxids(disk), (vec![], vec![zxid]), "{what}");
    assert_eq!(disk.content(&data_path("intent")), None, "{what}");
    let mut next = zxid + 1;
    for _ in 0..2 {
        let disk = disk.fork();
        disk.kill_process();
        let mut server = StorageServer::start(&disk);
        assert_eq!(server.state.history(), leader_state().history(), "{what}");
        assert_eq!(server.recovered.report.last_zxid, Zxid(zxid), "{what}");
        server.append([next, next + 1]);
        server.lose_power(&disk);
        let server = StorageServer::start(&disk);
        assert_eq!(server.state.txns, [next, next + 1], "{what}");
        next = epoch_start_zxid(9) + 1;
    }
}

/// The replaced files may be unreadable, so a leader's snapshot repairs a corrupt server.
#[test]
fn a_leaders_snapshot_replaces_files_with_unreadable_ends() {
    for (corrupt, bytes, _) in file_checksums(&disk_with_three_epochs()) {
        let disk = disk_with_three_epochs();
        let storage = StorageServer::start(&disk).into_storage();
        let what = corrupt.display().to_string();
        if !what.contains("/log.") && !what.contains("/snapshot.") {
            continue;
        }
        let bytes = disk
            .content(&corrupt)
            .map_or(bytes, |content| content.len());
        assert!(disk.lose_sector(&corrupt, (bytes - 1) / SECTOR_BYTES));
        let zxid = EPOCH_5;
        let install = receive_snapshot(storage, zxid, 5000, &mut TestState::default());
        install.unwrap().finish().unwrap();
        assert_is_installed(&disk, zxid, &what);
    }
}

#[test]
fn a_sent_snapshot_is_the_body_of_a_file_and_the_signature() {
    let (disk, mut server) = StorageServer::on_empty_disk();
    server.state = leader_state();
    let file = server.write_snapshot();
    let file = disk.content(&file.path).unwrap();
    let stream = encode_snapshot(&server.state);
    let (body, signature) = stream.split_at(stream.len() - 14);
    assert_eq!(signature, b"\0\0\0\x0aBenWasHere");
    assert_eq!(body, &file[16..16 + body.len()]);
    assert_eq!(file.len(), 16 + body.len() + 13 + 33 + 21);
}

#[test]
fn a_snapshot_received_in_any_pieces_is_stored_without_a_digest() {
    let leader = MemoryFileSystem::new();
    let mut server = StorageServer::start(&leader);
    server.state = leader_state();
    let zxid = Zxid(server.last_zxid());
    let snapshots = &mut server.recovered.snapshots;
    let file = snapshots.write(&server.state, zxid, None, &|| true);
    let expected = leader.content(&file.unwrap().path).unwrap();
    for piece in [1, 2, 13, 4096, 90_000, 1 << 20] {
        let disk = disk_with_three_epochs();
        let mut state = TestState::default();
        let storage = StorageServer::start(&disk).into_storage();
        let install = receive_snapshot(storage, zxid.0, piece, &mut state).unwrap();
        let recovered = install.finish().unwrap();
        assert_eq!(state.nodes, leader_state().nodes, "{piece}");
        assert_eq!(state.sessions, leader_state().sessions);
        assert_eq!(state.acls, leader_state().acls);
        assert_eq!(state.snapshot, Some((zxid, SnapshotTrailer::default())));
        let path = data_path("snapshot.200000005");
        let expected_from = RecoveredFrom::Snapshot {
            path: path.clone(),
            zxid,
            bytes: expected.len() as u64,
        };
        assert_eq!(recovered.report.from, expected_from);
        assert!(disk.content(&path).unwrap() == expected, "{piece}");

        // The returned handles work immediately.
        let mut server = StorageServer { state, recovered };
        server.reclaim_space().unwrap();
        server.append([zxid.0 + 1]);
        server.recovered.log.roll().unwrap();
        server.append([EPOCH_3 + 1]);
        server.lose_power(&disk);
        let server = StorageServer::start(&disk);
        assert_eq!(server.state.txns, [zxid.0 + 1, EPOCH_3 + 1]);
        drop(server);
        // Apache's server also finds no part of the old history.
        let names = live_paths(&disk).into_iter();
        let names = names.map(|path| file_name(&path).to_owned());
        let expected_names = [
            "flushed",
            "log.200000006",
            "log.300000001",
            "snapshot.200000005",
        ];
        assert_eq!(names.collect::<Vec<_>>(), expected_names);
    }
}

#[test]
fn bytes_after_the_snapshot_are_returned() {
    let disk = disk_with_three_epochs();
    let mut into = TestState::default();
    let storage = StorageServer::start(&disk).into_storage();
    let mut install = storage.receive_snapshot(Zxid(7), &mut into).unwrap();
    let mut stream = encode_snapshot(&leader_state());
    let split = stream.len() - 5;
    stream.extend_from_slice(b"packets");
    let stream = Bytes::from(stream);
    let rest = install.feed(stream.slice(..split), &mut into).unwrap();
    assert_eq!(rest, None);
    let rest = install.feed(stream.slice(split..), &mut into).unwrap();
    assert_eq!(rest.unwrap(), "packets");
}

#[test]
fn a_snapshot_with_any_zxid_replaces_the_history() {
    for zxid in SNAPSHOT_ZXIDS {
        let disk = disk_with_three_epochs();
        install(&disk, zxid).unwrap();
        assert_is_installed(&disk, zxid, &format!("{zxid:#x}"));
        disk.power_cut(|| false);
        assert_is_installed(&disk, zxid, &format!("{zxid:#x}, power cut"));
    }
}

#[test]
fn a_snapshot_is_installed_in_an_empty_and_in_a_separate_log_directory() {
    let disk = MemoryFileSystem::new();
    let apart = zk_storage::StorageConfig {
        data_log_dir: "/logs".into(),
        db_autocreate: false,
        ..config()
    };
    let mut server = StorageServer::start_with(&disk, apart.clone()).unwrap();
    let report = &server.recovered.report;
    assert_eq!(report.from, RecoveredFrom::UnexpectedlyEmpty);
    for zxid in [EPOCH_1 + 5, EPOCH_1 + 2] {
        let storage = server.into_storage();
        let mut state = TestState::default();
        let install = receive_snapshot(storage, zxid, 100, &mut state).unwrap();
        let recovered = install.finish().unwrap();
        server = StorageServer { state, recovered };
        server.append([zxid + 1]);
    }
    server.lose_power(&disk);
    let server = StorageServer::start_with(&disk, apart).unwrap();
    assert_eq!(server.state.txns, [EPOCH_1 + 3]);
    assert_eq!(stored_zxids(&disk), (vec![EPOCH_1 + 3], vec![EPOCH_1 + 2]));
    let (_, trailer) = server.state.snapshot.unwrap();
    assert_eq!(trailer.digest, None);
    assert_eq!(trailer.last_zxid, Some(Zxid(EPOCH_1 + 2)));
}

#[test]
fn an_unreadable_history_is_replaced() {
    let disk = disk_with_three_epochs();
    disk.lose_file(&data_path("log.4"));
    disk.put_file(&data_path("snapshot.100000003"), b"corrupt");
    let Err(StartFailure::Recover(RecoverError::Gap { .. })) =
        StorageServer::start_with(&disk, config())
    else {
        panic!("the history is corrupt")
    };
    let storage = Storage::open(std::sync::Arc::new(disk.clone()), config()).unwrap();
    let zxid = EPOCH_5;
    let install = receive_snapshot(storage, zxid, 100, &mut TestState::default());
    drop(install.unwrap().finish().unwrap());
    assert_is_installed(&disk, zxid, "");
}

#[test]
fn an_abandoned_snapshot_leaves_the_history_unchanged() {
    let disk = disk_with_three_epochs();
    drop(StorageServer::start(&disk));
    let before = file_checksums(&disk);
    let stream = encode_snapshot(&leader_state());
    for length in [0, 1, 20, 5000, stream.len() - 1, stream.len()] {
        let mut state = TestState::default();
        let storage = StorageServer::start(&disk).into_storage();
        let mut install = storage.receive_snapshot(Zxid(EPOCH_5), &mut state).unwrap();
        let bytes = Bytes::copy_from_slice(&stream[..length]);
        _ = install.feed(bytes, &mut state).unwrap();
        let storage = install.abandon().unwrap();
        assert_eq!(file_checksums(&disk), before);
        let recovered = storage.recover(&mut state).unwrap();
        assert_eq!(state.history(), THREE_EPOCH_ZXIDS);
        drop(recovered);

        // The connection was lost, and the leader's snapshot with it.
        let storage = StorageServer::start(&disk).into_storage();
        let mut install = storage.receive_snapshot(Zxid(EPOCH_5), &mut state).unwrap();
        let bytes = Bytes::copy_from_slice(&stream[..length]);
        _ = install.feed(bytes, &mut state).unwrap();
        drop(install);
        assert_eq!(recovered_zxids(&disk), THREE_EPOCH_ZXIDS);
        assert_eq!(file_checksums(&disk), before);
    }
}

#[test]
fn an_invalid_snapshot_is_rejected_with_the_offset() {
    let disk = disk_with_three_epochs();
    let whole = encode_snapshot(&leader_state());
    let (body, end) = (whole.len() - 14, whole.len());
    // Corrupts the signature, then the text and the length of the first path after the root.
    for (at, value, offset) in [
        (body, 1, body),
        (body + 3, 9, body),
        (end - 1, b'E', body),
        (135, 0xff, 131),
        (131, 0x80, 131),
    ] {
        let mut stream = whole.clone();
        stream[at] = value;
        for piece in [1, 7, stream.len()] {
            let storage = StorageServer::start(&disk).into_storage();
            let mut into = TestState::default();
            let mut install = storage.receive_snapshot(Zxid(9), &mut into).unwrap();
            let error = stream
                .chunks(piece)
                .find_map(|bytes| install.feed(Bytes::copy_from_slice(bytes), &mut into).err());
            match error.expect("the stream is corrupt") {
                SnapshotReadError::Invalid { offset: seen, what } => {
                    assert_eq!(seen, offset as u64, "byte {at}: {what}");
                }
                error => panic!("{error}"),
            }
            drop(install.abandon().unwrap());
        }
    }
    assert_eq!(recovered_zxids(&disk), THREE_EPOCH_ZXIDS);
}

proptest! {
    #![proptest_config(
        ProptestConfig { cases: 300, failure_persistence: None, ..ProptestConfig::default() }
    )]

    #[test]
    fn any_stream_in_any_pieces_never_panics(
        keep in 0..200_usize,
        rest in prop::collection::vec(prop_oneof![Just(0), any::<u8>()], 0..400),
        piece in 1..300_usize,
    ) {
        let disk = MemoryFileSystem::new();
        let storage = StorageServer::start(&disk).into_storage();
        let mut into = TestState::default();
        let mut install = storage.receive_snapshot(Zxid(9), &mut into).unwrap();
        let stream = [&encode_snapshot(&leader_state())[..keep], &rest].concat();
        for bytes in stream.chunks(piece) {
            match install.feed(Bytes::copy_from_slice(bytes), &mut into) {
                Ok(None) => {}
                Ok(Some(_)) | Err(_) => break,
            }
        }
        install.abandon().unwrap();
    }
}

/// Checks that the history is the old or the new one. If the installation was confirmed, it must be
/// the new one.
fn assert_old_or_new_history(disk: &MemoryFileSystem, zxid: i64, is_done: bool, what: &str) {
    let history = recovered_zxids(disk);
    if history == leader_state().history() {
        assert_is_installed(disk, zxid, what);
    } else {
        assert_eq!(history, THREE_EPOCH_ZXIDS, "{what}");
        assert!(
            !is_done,
            "{what}: the installation was confirmed, but the old history is there"
        );
        assert_eq!(stored_zxids(disk).0, THREE_EPOCH_ZXIDS, "{what}");
        let is_left = |name: &Path| name.to_string_lossy().contains("partial");
        assert!(!disk.paths().iter().any(|path| is_left(path)), "{what}");
    }
}

fn a_power_cut_at_any_call_leaves_the_old_history_or_the_new_one(stride: usize) {
    let whole = disk_with_three_epochs();
    let mut cuts = PowerCutSampler::new(stride);
    for zxid in SNAPSHOT_ZXIDS {
        for call in 0.. {
            let disk = whole.fork();
            let storage = StorageServer::start(&disk).into_storage();
            disk.fail_at_call(disk.call_count() + call, DiskFault::PowerOff);
            let install = receive_snapshot(storage, zxid, 50_000, &mut TestState::default());
            let is_done = install.is_ok_and(|install| install.finish().is_ok());
            let check = |disk: &MemoryFileSystem, what: &str| {
                let what = format!("zxid {zxid:#x}, call {call}, {what}");
                assert_old_or_new_history(disk, zxid, is_done, &what);
            };
            cuts.check_survival_patterns(&disk, call, check);
            disk.kill_process();
            check(&disk, "killed");
            if is_done {
                break;
            }
        }
    }
    assert!(cuts.count > 4000, "{}", cuts.count);
}
campaign!(stride 13: a_power_cut_at_any_call_leaves_the_old_history_or_the_new_one);

fn a_crash_during_the_completion_of_an_installation_leaves_either_history(stride: usize) {
    let whole = disk_with_three_epochs();
    let mut random = XorShift(78);
    let mut cuts = PowerCutSampler::new(stride);
    let zxid = EPOCH_1 + 3;
    for call in 0.. {
        let disk = whole.fork();
        let storage = StorageServer::start(&disk).into_storage();
        disk.fail_at_call(disk.call_count() + call, DiskFault::PowerOff);
        let install = receive_snapshot(storage, zxid, 50_000, &mut TestState::default());
        if install.is_ok_and(|install| install.finish().is_ok()) {
            break;
        }
        cuts.check_cuts_during_recovery(disk, &mut random, |disk, what| {
            assert_old_or_new_history(disk, zxid, false, &format!("call {call}, {what}"));
        });
    }
    assert!(cuts.count > 5000, "{}", cuts.count);
}
campaign!(stride 101: a_crash_during_the_completion_of_an_installation_leaves_either_history);

#[test]
fn a_disk_that_fails_at_any_call_leaves_the_old_history_or_the_new_one() {
    let whole = disk_with_three_epochs();
    let mut failures = 0;
    for fault in [DiskFault::DeviceError, DiskFault::NoSpace] {
        for call in 0.. {
            let zxid = SNAPSHOT_ZXIDS[usize::try_from(call).unwrap() % SNAPSHOT_ZXIDS.len()];
            let disk = whole.fork();
            let storage = StorageServer::start(&disk).into_storage();
            disk.fail_at_call(disk.call_count() + call, fault);
            let before = disk.failed_call_count();
            let install = receive_snapshot(storage, zxid, 50_000, &mut TestState::default());
            let is_begun = install.is_ok();
            let result = match install {
                Ok(install) => install.finish().map(drop),
                Err(text) => {
                    assert!(text.starts_with("cannot "), "{text}");
                    Ok(())
                }
            };
            let is_done = is_begun && result.is_ok();
            let has_failed = disk.failed_call_count() > before;
            let what = format!("{fault:?}, zxid {zxid:#x}, call {call}");
            let after = disk.fork();
            after.power_cut(|| false);
            assert_old_or_new_history(&after, zxid, is_done, &what);
            disk.kill_process();
            assert_old_or_new_history(&disk, zxid, is_done, &what);
            match result {
                Ok(()) if !has_failed => break,
                Ok(())
                | Err(InstallError::Snapshot(_) | InstallError::History(RecoverError::Io(_))) => {}
                Err(error) => panic!("{what}: {error}"),
            }
            failures += 1;
        }
    }
    assert!(failures > 80, "{failures}");
}

#[test]
#[should_panic(expected = "the snapshot is not complete")]
fn installing_an_incomplete_snapshot_panics() {
    let disk = disk_with_three_epochs();
    let storage = StorageServer::start(&disk).into_storage();
    let mut into = TestState::default();
    let install = storage.receive_snapshot(Zxid(EPOCH_5), &mut into).unwrap();
    _ = install.finish();
}
