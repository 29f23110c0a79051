//! The files of an earlier release open. A file of a later release is reported as that, and a
//! flipped bit is not.

use std::path::PathBuf;

use zk_proto::Zxid;
use zk_storage::memory::{DiskFault, MemoryFileSystem};
use zk_storage::{FileSystem, OpenError, RecoverError, StorageConfig};

use crate::common::{
    EPOCH_5, StartFailure, StorageServer, TestState, config, config_with_log_dir, data_path,
    disk_with_three_epochs, file_checksums, quarantined_copies, recovered_zxids,
};
use crate::quarantine::install;

const SLOT_BYTES: usize = 512;

fn checksum(bytes: &[u8]) -> u32 {
    let mut adler = simd_adler32::Adler32::new();
    adler.write(bytes);
    adler.finish()
}

fn append_checksum(bytes: &[u8]) -> Vec<u8> {
    [bytes, &u64::from(checksum(bytes)).to_be_bytes()].concat()
}

/// The unknown version that a start reports for this content. The start must then change no file.
fn find_refused_version(disk: &MemoryFileSystem, name: &str, content: &[u8]) -> Option<i32> {
    let disk = disk.fork();
    disk.put_file(&data_path(name), content);
    let before = file_checksums(&disk);
    let Err(StartFailure::Open(OpenError::UnknownFormat { path, seen, .. })) =
        StorageServer::start_with(&disk, config())
    else {
        return None;
    };
    assert_eq!((path, file_checksums(&disk)), (data_path(name), before));
    Some(seen)
}

/// Gives `flushed` the version 2 and `intent` the version 1, both in the layout without a header.
fn downgrade_files(disk: &MemoryFileSystem) {
    for path in disk.paths() {
        let content = disk.content(&path).unwrap();
        if path.ends_with("flushed") {
            let slots = content.chunks(SLOT_BYTES).flat_map(downgrade_slot);
            disk.put_file(&path, &Vec::from_iter(slots));
        } else if path.ends_with("intent") {
            let mut body = content[..content.len() - 8].to_vec();
            body[7] = 1;
            assert_eq!(body.remove(20), 0, "an installation without a header");
            disk.put_file(&path, &append_checksum(&body));
        }
    }
}

fn downgrade_slot(slot: &[u8]) -> Vec<u8> {
    if !slot.starts_with(b"ZKFL") {
        return slot.to_vec();
    }
    let head = append_checksum(&[b"ZKFL\0\0\0\x02", &slot[8..56]].concat());
    let milestones = &slot[64..84 + 8 * usize::from(slot[83])];
    let mut downgraded = append_checksum(&[&head, milestones].concat());
    downgraded.resize(SLOT_BYTES, 0);
    downgraded
}

#[test]
fn an_earlier_mark_opens_and_still_shows_a_lost_log() {
    let disk = disk_with_three_epochs();
    let zxids = recovered_zxids(&disk);
    downgrade_files(&disk);
    assert_eq!(recovered_zxids(&disk.fork()), zxids);

    disk.remove(&data_path("log.300000001")).unwrap();
    let Err(StartFailure::Recover(error)) = StorageServer::start_with(&disk, config()) else {
        panic!("the start has accepted the loss");
    };
    assert!(matches!(error, RecoverError::LostTxns { .. }), "{error}");
}

#[test]
fn a_start_completes_the_installation_that_an_earlier_release_has_begun() {
    for config in [config(), config_with_log_dir("/logs")] {
        let mut completed_count = 0;
        for call in 0.. {
            let disk = MemoryFileSystem::new();
            let mut server = StorageServer::start_with(&disk, config.clone()).unwrap();
            server.write_snapshot();
            server.append([1, 2]);
            let storage = server.into_storage();
            disk.fail_at_call(disk.call_count() + call, DiskFault::PowerOff);
            if install(storage, EPOCH_5, &TestState::sample()).is_ok() {
                break;
            }
            disk.kill_process();
            completed_count += usize::from(disk.content(&data_path("intent")).is_some());
            let expected = start_and_list_files(&disk.fork(), &config);
            downgrade_files(&disk);
            assert_eq!(start_and_list_files(&disk, &config), expected, "{call}");
        }
        assert!(completed_count > 10, "{completed_count}");
    }
}

/// The last zxid after a start, and the files in the quarantined copies.
fn start_and_list_files(disk: &MemoryFileSystem, config: &StorageConfig) -> (Zxid, Vec<PathBuf>) {
    let server = StorageServer::start_with(disk, config.clone()).unwrap();
    let copies = quarantined_copies(disk, config);
    let files = copies.into_iter().flat_map(|copy| copy.files);
    let paths = files.map(|(path, _)| path);
    (server.recovered.report.last_zxid, paths.collect())
}

#[test]
fn an_intact_file_of_an_unknown_format_is_refused() {
    let disk = disk_with_three_epochs();
    let mut slot = b"ZKFL\0\0\0\x63".to_vec();
    slot.resize(56, 7);
    let seal_text = |text: &str| format!("{text}{:08x}\n", checksum(text.as_bytes())).into();
    for (name, content, version) in [
        ("flushed", append_checksum(&slot), 99),
        ("intent", append_checksum(b"ZKIN\0\0\0\x63\0\0\0\x01"), 99),
        ("intent", append_checksum(b"ZKIN\0\0\0\x02\0\0\0\x63"), 2),
        ("clusterId", seal_text("version 99\nanother line\n"), 99),
        ("clusterId", seal_text("abc another stage\n"), 1),
    ] {
        let refused = find_refused_version(&disk, name, &content);
        assert_eq!(refused, Some(version), "{name}");
        let mut corrupt = content;
        corrupt[9] ^= 1;
        assert_eq!(find_refused_version(&disk, name, &corrupt), None, "{name}");
    }
}

#[test]
fn a_later_version_without_its_checksum_counts_only_in_both_slots() {
    let disk = disk_with_three_epochs();
    let mut mark = disk.content(&data_path("flushed")).unwrap();
    mark[7] = 99;
    assert_eq!(find_refused_version(&disk, "flushed", &mark), None);
    mark[SLOT_BYTES + 7] = 99;
    assert_eq!(find_refused_version(&disk, "flushed", &mark), Some(99));
}
