//! A file of a later release is reported as that, and a flipped bit is not.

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

/// Whether the start reports this content as a later release. It must then change no file.
fn is_later_release(disk: &MemoryFileSystem, name: &str, content: &[u8]) -> bool {
    let disk = disk.fork();
    disk.put_file(&data_path(name), content);
    let before = file_checksums(&disk);
    let Err(StartFailure::Open(OpenError::LaterRelease { path })) =
        StorageServer::start_with(&disk, config())
    else {
        return false;
    };
    assert_eq!((path, file_checksums(&disk)), (data_path(name), before));
    true
}

#[test]
fn an_intact_file_of_an_unknown_format_is_from_a_later_release() {
    let disk = disk_with_three_epochs();
    let mut slot = b"ZKFL\0\0\0\x03".to_vec();
    slot.resize(56, 7);
    let tag = "version 2\nanother line\n";
    for (name, content) in [
        ("flushed", append_checksum(&slot)),
        ("intent", append_checksum(b"ZKIN\0\0\0\x02\0\0\0\x01")),
        (
            "clusterId",
            format!("{tag}{:08x}\n", checksum(tag.as_bytes())).into(),
        ),
    ] {
        assert!(is_later_release(&disk, name, &content), "{name}");
        let mut corrupt = content;
        corrupt[9] ^= 1;
        assert!(!is_later_release(&disk, name, &corrupt), "{name}");
    }
}

#[test]
fn a_higher_version_without_its_checksum_counts_only_in_both_slots() {
    let disk = disk_with_three_epochs();
    let mut mark = disk.content(&data_path("flushed")).unwrap();
    mark[7] = 3;
    assert!(!is_later_release(&disk, "flushed", &mark));
    mark[512 + 7] = 3;
    assert!(is_later_release(&disk, "flushed", &mark));
}
