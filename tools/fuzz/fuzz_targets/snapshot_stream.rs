//! A leader's snapshot in the stream to a learner. The result must not depend on the pieces in
//! which the stream arrives. An incomplete snapshot must not change the learner's files. The next
//! start must recover a complete one.
#![no_main]

use std::sync::Arc;

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use zk_fuzz::{FuzzInput, TestState, TreeContents, TreeRecovery, txn_record, with_heap_limit};
use zk_proto::{Record, Zxid};
use zk_storage::memory::MemoryFileSystem;
use zk_storage::{Storage, StorageConfig};

const BASE_HEAP_BYTES: usize = 4 << 20;
const HEAP_BYTES_PER_INPUT_BYTE: usize = 64;
const SNAPSHOT_ZXID: Zxid = Zxid(5 << 32 | 9);

fuzz_target!(|input: &[u8]| {
    let mut choices = FuzzInput(input);
    let piece = match choices.next_u8() {
        0 => usize::MAX,
        piece => usize::from(piece) * usize::from(piece),
    };
    let stream = choices.0;
    let whole = with_heap_limit(
        BASE_HEAP_BYTES + HEAP_BYTES_PER_INPUT_BYTE * stream.len(),
        || receive_snapshot(stream, usize::MAX),
    );
    assert_eq!(whole, receive_snapshot(stream, piece));
});

/// Returns the received state and the length of its snapshot, or the reason why the learner
/// rejected it.
fn receive_snapshot(stream: &[u8], piece: usize) -> Result<(TreeContents, usize), String> {
    let disk = learner_disk();
    let before = disk.fork();
    let mut state = TreeRecovery::default();
    let mut install = open_storage(&disk)
        .receive_snapshot(SNAPSHOT_ZXID, &mut state)
        .unwrap();
    let mut fed = 0;
    for bytes in stream.chunks(piece.min(stream.len().max(1))) {
        fed += bytes.len();
        match install.feed(Bytes::copy_from_slice(bytes), &mut state) {
            Ok(None) => {}
            Ok(Some(rest)) => {
                let (start, end) = (fed - rest.len(), fed);
                assert_eq!(stream.get(start..end), Some(&rest[..]));
                drop(install.finish().unwrap());
                let received = TreeContents::from_recovered(&state.finish());
                assert_eq!(recover_tree(&disk), received);
                return Ok((received, start));
            }
            Err(error) => {
                drop(install.abandon().unwrap());
                assert_disk_unchanged(&disk, &before);
                return Err(error.to_string());
            }
        }
    }
    // The link breaks, and the server crashes at the same time.
    drop(install);
    disk.kill_process();
    assert_eq!(recover_tree(&disk), recover_tree(&before));
    assert_disk_unchanged(&disk, &before);
    Err("it does not end".to_owned())
}

/// The disk of a learner that already has a short history.
fn learner_disk() -> MemoryFileSystem {
    let disk = MemoryFileSystem::new();
    let mut history = TestState::default();
    let mut recovered = open_storage(&disk).recover(&mut history).unwrap();
    recovered
        .snapshots
        .write(&TestState::sample(), Zxid::ZERO, None, &|| true)
        .unwrap();
    recovered.log.append(Zxid(1), &txn_record(1, 30).to_bytes());
    recovered.log.close().unwrap();
    disk.kill_process();
    recover_tree(&disk);
    disk.kill_process();
    disk
}

fn open_storage(disk: &MemoryFileSystem) -> Storage {
    let config = StorageConfig {
        pre_alloc_bytes: 0,
        ..StorageConfig::new("/data")
    };
    Storage::open(Arc::new(disk.clone()), config).unwrap()
}

fn recover_tree(disk: &MemoryFileSystem) -> TreeContents {
    disk.kill_process();
    let mut state = TreeRecovery::default();
    open_storage(disk).recover(&mut state).unwrap();
    TreeContents::from_recovered(&state.finish())
}

fn assert_disk_unchanged(disk: &MemoryFileSystem, before: &MemoryFileSystem) {
    let files = |disk: &MemoryFileSystem| {
        let paths = disk.paths().into_iter();
        paths
            .map(|path| (disk.content(&path), path))
            .collect::<Vec<_>>()
    };
    assert_eq!(files(disk), files(before));
}
