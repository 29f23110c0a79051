//! Storage reads data directories that Apache ZooKeeper 3.8.0 wrote.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use zk_proto::{Acl, Record, SnapshotNode, SnapshotSession, TxnRecord, Writer, Zxid};
use zk_storage::memory::MemoryFileSystem;
use zk_storage::{
    RecoverySink, SinkError, SnapshotPart, SnapshotTrailer, Storage, StorageConfig, TxnLogItem,
    TxnLogReader, read_snapshot,
};

use crate::common::file_name;

fn golden_directories() -> Vec<PathBuf> {
    let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/golden/data");
    let mut directories: Vec<_> = fs::read_dir(data)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    directories.sort();
    assert!(directories.len() >= 9, "{directories:?}");
    directories
}

/// Copies a directory, so that the test can change it.
fn copy_to_memory(directory: &Path) -> MemoryFileSystem {
    let disk = MemoryFileSystem::new();
    for entry in fs::read_dir(directory.join("version-2")).unwrap() {
        let path = entry.unwrap().path();
        let to = Path::new("/data/version-2").join(path.file_name().unwrap());
        disk.put_file(&to, &fs::read(&path).unwrap());
    }
    disk
}

#[derive(Default)]
struct RecoveredCounts {
    sessions: usize,
    acls: usize,
    nodes: usize,
    snapshot: Option<(Zxid, SnapshotTrailer)>,
    txns: usize,
    txns_with_digest: usize,
}

impl RecoverySink for RecoveredCounts {
    fn begin(&mut self) {
        *self = Self::default();
    }

    fn add_session(&mut self, _: SnapshotSession) -> Result<(), SinkError> {
        self.sessions += 1;
        Ok(())
    }

    fn add_acl(&mut self, _: i64, _: Vec<Acl>) -> Result<(), SinkError> {
        self.acls += 1;
        Ok(())
    }

    fn add_node(&mut self, node: SnapshotNode<'_>) -> Result<(), SinkError> {
        assert!(node.path.is_empty() || node.path.starts_with('/'));
        self.nodes += 1;
        Ok(())
    }

    fn snapshot_done(&mut self, zxid: Zxid, trailer: SnapshotTrailer) -> Result<(), SinkError> {
        self.snapshot = Some((zxid, trailer));
        Ok(())
    }

    fn replay_txn(&mut self, record: &TxnRecord) -> Result<(), SinkError> {
        self.txns += 1;
        self.txns_with_digest += usize::from(record.digest.is_some());
        Ok(())
    }
}

#[test]
fn apache_directories_are_recovered_up_to_their_last_transaction() {
    for directory in golden_directories() {
        let name = file_name(&directory);
        let disk = copy_to_memory(&directory);
        let config = StorageConfig::new("/data");
        let storage = Storage::open(Arc::new(disk.clone()), config.clone()).unwrap();
        let mut counts = RecoveredCounts::default();
        let report = storage.recover(&mut counts).unwrap().report;
        let srvr = fs::read_to_string(directory.join("srvr.txt")).unwrap();
        let zxid = srvr.lines().find_map(|line| line.strip_prefix("Zxid: 0x"));
        let zxid = i64::from_str_radix(zxid.unwrap(), 16).unwrap();
        assert_eq!(report.last_zxid, Zxid(zxid), "{name}");
        assert_eq!(report.torn_tail, None, "{name}");
        assert!(report.skipped_snapshots.is_empty(), "{name}");
        let (_, trailer) = counts.snapshot.unwrap();
        assert!(counts.nodes >= 4, "{name}: {}", counts.nodes);
        assert_eq!(trailer.last_zxid, None, "{name}: only 3.9 writes it");
        let has_digests = counts.txns_with_digest > 0;
        let expects_digests = counts.txns > 0 && name != "old-style";
        assert_eq!(has_digests, expects_digests, "{name}");

        // Recover again. The first recovery only cut off the zeros.
        let storage = Storage::open(Arc::new(disk), config).unwrap();
        let again = storage.recover(&mut RecoveredCounts::default()).unwrap();
        assert_eq!(again.report, report, "{name}");
    }
}

/// Offset of the first seal in a snapshot. A digest and its seal may follow.
fn end_of_body(file: &[u8]) -> usize {
    let mut ends = [46, 13]
        .into_iter()
        .filter_map(|tail| file.len().checked_sub(tail));
    let is_sealed = |&end: &usize| {
        let sum = u64::from(simd_adler32::adler32(&&file[..end]));
        file[end..].starts_with(&sum.to_be_bytes())
    };
    ends.find(is_sealed).unwrap()
}

#[test]
fn apache_snapshots_are_received_from_a_stream() {
    let mut snapshots = 0;
    for directory in golden_directories() {
        let disk = copy_to_memory(&directory);
        for path in disk.paths() {
            let name = file_name(&path);
            if !name.starts_with("snapshot.") || name.ends_with(".gz") || name.ends_with(".snappy")
            {
                continue;
            }
            let file = disk.content(&path).unwrap();
            let mut from_file = RecoveredCounts::default();
            let (mut sessions, mut acls, mut nodes) = (Vec::new(), Vec::new(), Vec::new());
            read_snapshot(&disk, &path, |_, part| match part {
                SnapshotPart::Session(session) => {
                    session.encode(&mut sessions);
                    from_file.add_session(session)
                }
                SnapshotPart::Acl(id, acl) => {
                    acls.put_long(id);
                    acls.put_records(&acl);
                    from_file.add_acl(id, acl)
                }
                SnapshotPart::Node(node) => {
                    node.encode(&mut nodes);
                    from_file.add_node(node)
                }
            })
            .unwrap();
            let mut written = Vec::new();
            written.put_length(from_file.sessions);
            written.put(&sessions);
            written.put_length(from_file.acls);
            written.put(&acls);
            written.put(&nodes);
            written.put_string("/");
            let is_same = written == file[16..end_of_body(&file)];
            assert!(is_same, "{}: the encoded body differs", path.display());

            let learner = MemoryFileSystem::new();
            let storage = Storage::open(Arc::new(learner), StorageConfig::new("/data")).unwrap();
            let mut counts = RecoveredCounts::default();
            let mut install = storage.receive_snapshot(Zxid(1), &mut counts).unwrap();
            let mut stream = file[16..end_of_body(&file)].to_vec();
            stream.extend_from_slice(b"\0\0\0\x0aBenWasHere");
            let mut rest = None;
            for bytes in stream.chunks(1000) {
                assert_eq!(rest, None);
                rest = install
                    .feed(Bytes::copy_from_slice(bytes), &mut counts)
                    .unwrap();
            }
            assert_eq!(rest, Some(Bytes::new()), "{}", path.display());
            install.finish().unwrap();
            assert_eq!(
                (counts.sessions, counts.acls, counts.nodes),
                (from_file.sessions, from_file.acls, from_file.nodes)
            );
            snapshots += 1;
        }
    }
    assert!(snapshots >= 5, "{snapshots}");
}

#[test]
fn entries_of_apache_logs_encode_to_the_same_bytes() {
    let mut entries = 0;
    for directory in golden_directories() {
        let disk = copy_to_memory(&directory);
        for path in disk.paths() {
            if !file_name(&path).starts_with("log.") {
                continue;
            }
            let content = Bytes::from(disk.content(&path).unwrap());
            for item in TxnLogReader::open(&disk, &path).unwrap() {
                match item.unwrap() {
                    TxnLogItem::Txn {
                        offset,
                        bytes,
                        record,
                    } => {
                        let offset = usize::try_from(offset).unwrap();
                        let end = offset + usize::try_from(bytes).unwrap() - 1;
                        let body = content.slice(offset + 12..end);
                        let record = record.unwrap();
                        assert_eq!(record.to_bytes(), body, "{} {record:?}", path.display());
                        entries += 1;
                    }
                    corruption @ TxnLogItem::Corruption { .. } => panic!("{corruption:?}"),
                    TxnLogItem::Header(_) | TxnLogItem::End { .. } => {}
                }
            }
        }
    }
    assert!(entries > 1000, "{entries}");
}
