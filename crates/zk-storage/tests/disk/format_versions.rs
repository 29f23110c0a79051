//! A file of an earlier or a later release is reported as that, and a flipped bit is not.

use zk_storage::OpenError;
use zk_storage::memory::MemoryFileSystem;

use crate::common::{
    StartFailure, StorageServer, config, data_path, disk_with_three_epochs, file_checksums,
};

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

fn read_golden(path: &str) -> Vec<u8> {
    let formats = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/golden/formats");
    std::fs::read(format!("{formats}/{path}")).unwrap()
}

#[test]
fn the_files_of_an_earlier_release_are_refused() {
    let disk = disk_with_three_epochs();
    for (name, version) in [("flushed", 2), ("intent", 1)] {
        let content = read_golden(&format!("{name}-{version}/{name}"));
        assert_eq!(find_refused_version(&disk, name, &content), Some(version));
    }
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
fn another_version_without_its_checksum_counts_only_in_both_slots() {
    let disk = disk_with_three_epochs();
    for version in [2, 99] {
        let mut mark = disk.content(&data_path("flushed")).unwrap();
        mark[7] = version;
        assert_eq!(find_refused_version(&disk, "flushed", &mark), None);
        mark[512 + 7] = version;
        let refused = find_refused_version(&disk, "flushed", &mark);
        assert_eq!(refused, Some(version.into()));
    }
}
