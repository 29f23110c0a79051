//! Data of any size is read back as it was written.

use std::path::Path;

use proptest::prelude::*;
use zk_proto::{Record, SessionId, SnapshotSession, Zxid};
use zk_storage::memory::{DiskFault, MemoryFileSystem};
use zk_storage::{TxnLogItem, TxnLogReader, read_snapshot};

use crate::common::{
    StorageServer, TestState, config, config_with_preallocation, data_path, initialized_disk,
    recovered_last_zxid, txn_record,
};

/// Reads a log without corruption. Returns its zxids and its length.
fn read_log(disk: &MemoryFileSystem, name: &str) -> (Vec<i64>, u64) {
    let mut zxids = Vec::new();
    for item in TxnLogReader::open(disk, &data_path(name)).unwrap() {
        match item.unwrap() {
            TxnLogItem::Header(_) => {}
            TxnLogItem::Txn { record, .. } => zxids.push(record.unwrap().header.zxid.0),
            TxnLogItem::End { offset, zeros } => return (zxids, offset + zeros),
            corruption @ TxnLogItem::Corruption { .. } => panic!("{corruption:?}"),
        }
    }
    panic!("the log has no end")
}

#[test]
fn batches_at_the_end_of_the_allocated_space_are_read_back() {
    // A header has 16 bytes and an entry without data 79. The space ahead is at least 4096 bytes.
    for increment in [4096, 8192] {
        for data_bytes in (0..increment + 200)
            .step_by(61)
            .chain(increment - 200..increment + 200)
        {
            let disk = initialized_disk();
            let mut server =
                StorageServer::start_with(&disk, config_with_preallocation(increment as u64))
                    .unwrap();
            server.append_batch(1, data_bytes).unwrap();
            server.append_batch(1, 10).unwrap();
            server.append_batch(1, 4096).unwrap();
            let (zxids, bytes) = read_log(&disk, "log.1");
            assert_eq!(
                zxids,
                [1, 2, 3],
                "{data_bytes} bytes, increments of {increment}"
            );
            assert_eq!(bytes % increment as u64, 0);
            drop(server);
            assert_eq!(recovered_last_zxid(&disk), 3);
        }
    }
}

#[test]
fn a_long_batch_is_written_in_parts() {
    let (disk, mut server) = StorageServer::on_empty_disk();
    for zxid in 1..=9 {
        let record = txn_record(zxid, 1 << 20);
        let log = &mut server.recovered.log;
        log.append(Zxid(zxid), &record.to_bytes());
    }
    let log = &mut server.recovered.log;
    assert!(log.batch_bytes() > 9 << 20);
    assert_eq!(log.flushed_zxid(), Zxid::ZERO);
    // Writing the second part fails after the first part was flushed.
    disk.fail_at_call(disk.call_count() + 7, DiskFault::PowerOff);
    assert!(log.flush().is_err());
    assert_eq!(log.flushed_zxid(), Zxid(7));
    server.lose_power(&disk);
    let mut server = StorageServer::start(&disk);
    assert_eq!(server.last_zxid(), 7);

    // A single transaction can be longer than a part.
    let log = &mut server.recovered.log;
    log.append(Zxid(8), &txn_record(8, 9 << 20).to_bytes());
    log.flush().unwrap();
    drop(server);
    assert_eq!(recovered_last_zxid(&disk), 8);
}

#[test]
fn a_path_with_javas_surrogate_pairs_is_read() {
    let (disk, mut server) = StorageServer::on_empty_disk();
    let node = ("/a-------b".to_owned(), b"x".to_vec(), 1);
    server.state.nodes.push(node);
    let file = server.write_snapshot();
    let mut content = disk.content(&file.path).unwrap();
    // Replaces six bytes of the path by U+1F600 in Java's encoding, and corrects the seals.
    let at = content
        .windows(7)
        .position(|bytes| bytes == b"-------")
        .unwrap();
    content[at..at + 6].copy_from_slice(b"\xed\xa0\xbd\xed\xb8\x80");
    let body = content.len() - (13 + 33 + 21) + 13;
    for (end, next) in [(body, 20 + 13), (body + 33, 8 + 13), (body + 54, 0)] {
        let seal = end - 13;
        let sum = u64::from(simd_adler32::adler32(&&content[..seal]));
        content[seal..seal + 8].copy_from_slice(&sum.to_be_bytes());
        assert_eq!(content[seal + 8..end], [0, 0, 0, 1, b'/'], "{next}");
    }
    disk.put_file(&file.path, &content);
    let mut paths = Vec::new();
    read_snapshot(&disk, &file.path, |_, part| {
        if let zk_storage::SnapshotPart::Node(node) = part {
            paths.push(node.path.to_owned());
        }
        Ok(())
    })
    .unwrap();
    assert_eq!(paths, ["", "/a\u{1f600}-b"]);
}

prop_compose! {
    fn any_state()(
        sessions in prop::collection::vec((any::<i64>(), any::<i32>()), 0..40),
        nodes in prop::collection::vec(
            ("(/[a-zé😀]{1,9}){1,3}", any_data(), any::<i64>()),
            0..12,
        ),
    ) -> TestState {
        let mut state = TestState::sample();
        state.sessions = sessions
            .into_iter()
            .map(|(id, timeout_ms)| SnapshotSession { id: SessionId(id), timeout_ms })
            .collect();
        state.nodes.extend(nodes);
        state
    }
}

/// A strategy for each byte would take most of the test's time, so this repeats a random pattern.
fn any_data() -> impl Strategy<Value = Vec<u8>> {
    let pattern = prop::collection::vec(any::<u8>(), 1..1_000);
    (pattern, 0..300_000_usize).prop_map(|(pattern, bytes)| {
        let mut data = pattern.repeat(bytes.div_ceil(pattern.len()));
        data.truncate(bytes);
        data
    })
}

proptest! {
    #![proptest_config(
        ProptestConfig { cases: 60, failure_persistence: None, ..ProptestConfig::default() }
    )]

    #[test]
    fn any_snapshot_is_read_back(state in any_state()) {
        let (disk, mut server) = StorageServer::on_empty_disk();
        server.state = state;
        let mut written = server.state.clone();
        server.recovered.snapshots.write(&written, Zxid(0), None, &|| true).unwrap();
        drop(server);
        let read = StorageServer::start(&disk).state;
        written.snapshot = read.snapshot;
        prop_assert_eq!(read.snapshot.unwrap().1.last_zxid, Some(Zxid(0)));
        prop_assert_eq!(read, written);
    }

    #[test]
    fn any_batches_are_read_back(
        batches in prop::collection::vec((1..20_usize, 0..3000_usize, any::<bool>()), 1..12),
        increment in prop::sample::select(vec![0, 1, 512, 4096, 100_000]),
    ) {
        let disk = initialized_disk();
        let mut server =
            StorageServer::start_with(&disk, config_with_preallocation(increment)).unwrap();
        for (count, data_bytes, roll) in batches {
            server.append_batch(count, data_bytes).unwrap();
            if roll {
                server.recovered.log.roll().unwrap();
            }
        }
        let written = server.state.clone();
        drop(server);
        prop_assert_eq!(StorageServer::start(&disk).state.nodes, written.nodes);
    }

    #[test]
    fn any_bytes_as_any_file_never_panic(
        name in prop::sample::select(vec![
            "log.1", "log.2", "snapshot.0", "snapshot.1", "snapshot.1.gz", "snapshot.1.snappy",
            "flushed", "intent",
        ]),
        start in prop::sample::select(vec![
            &b""[..], b"ZKLG\0\0\0\x02\0\0\0\0\0\0\0\0", b"ZKSN\0\0\0\x02\0\0\0\0\0\0\0\0",
            b"\x1f\x8b\x08\0", b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01", b"ZKFL\0\0\0\x03",
            b"ZKIN\0\0\0\x02\0\0\0\x01",
        ]),
        rest in prop::collection::vec(prop_oneof![Just(0), any::<u8>()], 0..2000),
    ) {
        let disk = MemoryFileSystem::new();
        StorageServer::start(&disk).append_batch(1, 10).unwrap();
        disk.put_file(&data_path(name), &[start, &rest].concat());
        let reader = TxnLogReader::open(&disk, &data_path(name)).unwrap();
        prop_assert!(reader.count() < 3000);
        // The parts of an invalid snapshot do not matter.
        prop_assert!(read_snapshot(&disk, Path::new(&data_path(name)), |_, _| Ok(())).is_err());
        // Recovery comes last, because it removes a newest log without a complete transaction.
        drop(StorageServer::start_with(&disk, config()));
    }
}

#[test]
fn a_snapshot_whose_trailer_spans_two_pieces_is_read_back() {
    // The length of a piece when a file is read.
    const CHUNK_BYTES: u64 = 256 << 10;
    // This is longer than the two trailers and all seals.
    const TRAILER_BYTES_MAX: u64 = 100;
    let snapshot = |data_bytes: u64| {
        let (disk, mut server) = StorageServer::on_empty_disk();
        server
            .append_batch(1, usize::try_from(data_bytes).unwrap())
            .unwrap();
        let file = server.write_snapshot();
        let nodes = server.state.nodes.clone();
        drop(server);
        assert_eq!(StorageServer::start(&disk).state.nodes, nodes);
        file.bytes
    };
    let rest = snapshot(0);
    for beyond in 0..TRAILER_BYTES_MAX {
        assert_eq!(snapshot(CHUNK_BYTES - rest + beyond), CHUNK_BYTES + beyond);
    }
}
