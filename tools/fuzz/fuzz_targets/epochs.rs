//! The files `acceptedEpoch` and `currentEpoch` with any text, and a history of any epoch. The
//! server must reject the files, or their epochs must agree with each other and with the history. A
//! new epoch must survive a crash once the call that stores it has returned.
#![no_main]

use std::path::Path;
use std::sync::Arc;

use bytes::BytesMut;
use libfuzzer_sys::fuzz_target;
use zk_fuzz::{DATA_DIR, FuzzInput, TestState, snapshot_with_checksum};
use zk_proto::{Record, SnapshotHeader, SnapshotNode, StatPersisted, Writer, Zxid};
use zk_storage::memory::{DiskFault, MemoryFileSystem};
use zk_storage::{EpochError, Epochs, Storage, StorageConfig};

fuzz_target!(|input: &[u8]| {
    let mut choices = FuzzInput(input);
    let present = choices.next_u8();
    let epoch = u32::from(choices.next_u8()) << (choices.next_u8() % 24);
    let (rounds, calls, mut fates) = (choices.next_u8(), choices.next_u8(), choices.next_u8());
    let length = usize::from(choices.next_u8());
    let (accepted, current) = (choices.next_bytes(length), choices.0);

    let disk = disk_with_snapshot(epoch);
    for (bit, name, text) in [
        (1, "acceptedEpoch", accepted),
        (2, "currentEpoch", current),
        (4, "acceptedEpoch.tmp", current),
        (8, "currentEpoch.tmp", accepted),
    ] {
        if present & bit != 0 {
            disk.put_file(&Path::new(DATA_DIR).join(name), text);
        }
    }
    let mut epochs = match load_epochs(&disk) {
        Ok(epochs) => epochs,
        Err(error) => {
            assert!(error.to_string().contains(DATA_DIR), "{error}");
            return;
        }
    };
    assert_epochs_match_disk(&disk, &epochs, epoch);

    // Stores new epochs until the power fails.
    disk.fail_at_call(
        disk.call_count() + u64::from(calls % 32),
        DiskFault::PowerOff,
    );
    let mut made = (epochs.accepted(), epochs.current());
    let mut asked = made;
    for round in 0..8 {
        let result = if rounds >> round & 1 == 0 {
            asked.0 = made.0.saturating_add(round);
            epochs.set_accepted(asked.0)
        } else {
            asked.1 = made.0;
            epochs.set_current(asked.1)
        };
        if result.is_err() {
            break;
        }
        made = asked;
        assert_eq!((epochs.accepted(), epochs.current()), made);
    }
    drop(epochs);
    disk.power_cut(|| {
        fates = fates.rotate_left(1);
        fates & 1 == 1
    });
    let epochs = load_epochs(&disk).unwrap();
    assert_epochs_match_disk(&disk, &epochs, epoch);
    let found = (epochs.accepted(), epochs.current());
    assert!((made.0..=asked.0).contains(&found.0) && (made.1..=asked.1).contains(&found.1));
});

fn load_epochs(disk: &MemoryFileSystem) -> Result<Epochs, EpochError> {
    disk.kill_process();
    let config = StorageConfig {
        pre_alloc_bytes: 0,
        ..StorageConfig::new("/data")
    };
    let storage = Storage::open(Arc::new(disk.clone()), config).unwrap();
    storage
        .recover(&mut TestState::default())
        .unwrap()
        .epochs
        .load()
}

fn assert_epochs_match_disk(disk: &MemoryFileSystem, epochs: &Epochs, of_history: u32) {
    assert!(epochs.accepted() >= epochs.current() && epochs.current() >= of_history);
    for (name, epoch) in [
        ("acceptedEpoch", epochs.accepted()),
        ("currentEpoch", epochs.current()),
    ] {
        let content = disk.content(&Path::new(DATA_DIR).join(name)).unwrap();
        let text = String::from_utf8_lossy(&content);
        assert_eq!(text.lines().next().unwrap().parse(), Ok(epoch), "{text:?}");
    }
}

/// A disk with a snapshot whose last transaction belongs to `epoch`.
fn disk_with_snapshot(epoch: u32) -> MemoryFileSystem {
    let zxid = Zxid::of_epoch(epoch);
    let root = SnapshotNode {
        path: "",
        data: None,
        acl: -1,
        stat: StatPersisted::default(),
    };
    let mut body = BytesMut::new();
    SnapshotHeader::default().encode(&mut body);
    body.put_int(0);
    body.put_int(0);
    root.encode(&mut body);
    body.put_string("/");
    let disk = MemoryFileSystem::new();
    let path = Path::new(DATA_DIR).join(format!("snapshot.{:x}", zxid.0));
    disk.put_file(&path, &snapshot_with_checksum(body.to_vec()));
    disk
}
