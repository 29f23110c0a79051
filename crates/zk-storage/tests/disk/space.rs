//! Storage frees unneeded disk space in pieces. The history remains complete even if this fails.

use std::num::NonZeroUsize;

use zk_proto::Zxid;
use zk_storage::ReclaimOutcome;
use zk_storage::memory::{DiskFault, MemoryFileSystem};

use crate::common::{
    StorageServer, config_with_log_dir, config_with_preallocation, data_path, file_name,
    recovered_last_zxid,
};

const MIB: usize = 1 << 20;

fn file_names(disk: &MemoryFileSystem) -> Vec<String> {
    let names = disk.paths().into_iter();
    names
        .map(|path| file_name(&path).to_owned())
        .filter(|name| name != "flushed")
        .collect()
}

fn file_length(disk: &MemoryFileSystem, name: &str) -> Option<usize> {
    disk.content(&data_path(name)).map(|content| content.len())
}

/// The length of a file after each piece.
fn lengths_while_reclaiming(
    server: &mut StorageServer,
    disk: &MemoryFileSystem,
    name: &str,
) -> Vec<Option<usize>> {
    let mut lengths = Vec::new();
    while server.recovered.space.reclaim_chunk().unwrap() == ReclaimOutcome::FreedChunk {
        lengths.push(file_length(disk, name));
    }
    lengths
}

/// A server that allocates a lot of space for each log.
fn start_with_large_preallocation(disk: &MemoryFileSystem) -> StorageServer {
    drop(StorageServer::start(disk));
    let config = config_with_preallocation(10 * MIB as u64);
    StorageServer::start_with(disk, config).unwrap()
}

#[test]
fn a_purged_file_is_renamed_at_once_and_freed_in_pieces() {
    let (disk, mut server) = StorageServer::on_empty_disk();
    server.append_batch(10, MIB).unwrap();
    let content = usize::try_from(server.recovered.log.file_bytes()).unwrap();
    server.recovered.log.roll().unwrap();
    server.reclaim_space().unwrap();
    server.append_batch(1, 10).unwrap();
    server.write_snapshot();
    server
        .recovered
        .snapshots
        .purge(NonZeroUsize::MIN, None)
        .unwrap();
    let renamed = ["log.b", "removed.log.1", "removed.snapshot.0", "snapshot.b"];
    assert_eq!(file_names(&disk), renamed);
    assert_eq!(file_length(&disk, "removed.log.1"), Some(content));
    let expected = [Some(content - 4 * MIB), Some(content - 8 * MIB), None, None];
    assert_eq!(
        lengths_while_reclaiming(&mut server, &disk, "removed.log.1"),
        expected
    );
    assert_eq!(file_names(&disk), ["log.b", "snapshot.b"]);
    drop(server);
    assert_eq!(recovered_last_zxid(&disk), 11);
}

#[test]
fn purged_files_of_an_earlier_process_are_freed() {
    let disk = MemoryFileSystem::new();
    let apart = config_with_log_dir("/logs");
    let mut server = StorageServer::start_with(&disk, apart).unwrap();
    server.write_snapshot();
    disk.put_file(&data_path("removed.snapshot.0"), b"something");
    disk.put_file("/logs/version-2/removed.log.1".as_ref(), b"something");
    server.reclaim_space().unwrap();
    assert_eq!(file_names(&disk), ["separate-logs", "snapshot.0"]);
}

#[test]
fn the_unused_space_of_an_ended_log_is_freed_in_pieces() {
    let disk = MemoryFileSystem::new();
    let mut server = start_with_large_preallocation(&disk);
    server.append_batch(1, 100).unwrap();
    server.recovered.log.roll().unwrap();
    server.append_batch(1, 100).unwrap();
    let content = 16 + 64 + 100;
    let lengths = lengths_while_reclaiming(&mut server, &disk, "log.1");
    assert_eq!(lengths, [Some(6 * MIB), Some(2 * MIB), Some(content)]);
    assert_eq!(file_length(&disk, "log.2"), Some(10 * MIB));
    server.lose_power(&disk);
    assert_eq!(recovered_last_zxid(&disk), 2);
}

#[test]
fn an_ended_log_is_cut_at_once_when_the_next_log_ends_or_the_server_stops() {
    let disk = MemoryFileSystem::new();
    let mut server = start_with_large_preallocation(&disk);
    for _ in 0..2 {
        server.append_batch(1, 100).unwrap();
        server.recovered.log.roll().unwrap();
    }
    let content = 16 + 64 + 100;
    assert_eq!(file_length(&disk, "log.1"), Some(content));
    assert_eq!(file_length(&disk, "log.2"), Some(10 * MIB));
    server.append_batch(1, 100).unwrap();
    server.recovered.log.close().unwrap();
    assert_eq!(file_length(&disk, "log.2"), Some(content));
    assert_eq!(file_length(&disk, "log.3"), Some(content));
}

#[test]
fn a_failure_to_free_space_loses_no_transactions() {
    let mut failures = 0;
    for call in 0.. {
        let disk = MemoryFileSystem::new();
        let mut server = start_with_large_preallocation(&disk);
        server.append_batch(1, 10).unwrap();
        server.recovered.log.roll().unwrap();
        server.append_batch(1, 10).unwrap();
        server.write_snapshot();
        server
            .recovered
            .snapshots
            .purge(NonZeroUsize::MIN, None)
            .unwrap();
        server.recovered.log.roll().unwrap();
        server.append_batch(1, 10).unwrap();
        disk.fail_at_call(disk.call_count() + call, DiskFault::DeviceError);
        if server.reclaim_space().is_ok() {
            break;
        }
        failures += 1;
        server.reclaim_space().unwrap();
        assert_eq!(file_names(&disk), ["log.2", "log.3", "snapshot.2"]);
        server.lose_power(&disk);
        assert_eq!(recovered_last_zxid(&disk), 3, "call {call}");
    }
    assert!(failures > 10, "{failures}");
}

#[test]
fn a_purged_file_keeps_its_content_while_it_is_read() {
    let (disk, mut server) = StorageServer::on_empty_disk();
    server.append_batch(10, MIB).unwrap();
    server.write_snapshot();
    server.recovered.log.roll().unwrap();
    server.append_batch(1, 10).unwrap();
    let history = server.recovered.history.clone();
    let mut txns = history.txns_after(Zxid(0), Zxid(10)).unwrap();
    assert_eq!(txns.next_batch(1).unwrap().len(), 1);
    server.write_snapshot();
    server
        .recovered
        .snapshots
        .purge(NonZeroUsize::MIN, None)
        .unwrap();
    server.reclaim_space().unwrap();
    let read: usize = std::iter::from_fn(|| {
        let batch = txns.next_batch(1).unwrap();
        (!batch.is_empty()).then_some(batch.len())
    })
    .sum();
    assert_eq!(read, 9);
    assert!(file_names(&disk).contains(&"removed.log.1".to_owned()));
    drop(txns);
    server.reclaim_space().unwrap();
    assert_eq!(file_names(&disk), ["log.b", "snapshot.b"]);
}
