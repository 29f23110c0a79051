//! Copies of a running server's directory. The copied files are of different times.

use zk_storage::memory::MemoryFileSystem;
use zk_storage::{FileSystem, OpenMode, RecoverError, TxnLogItem, TxnLogReader};

use crate::common::{
    EPOCH_1, EPOCH_2, StartFailure, StorageServer, config, data_path, recovered_last_zxid,
    recovered_zxids,
};

/// A change that the server makes while the next file is being copied.
fn change_files(server: &mut StorageServer, round: usize) {
    server.append_batch(3, 700 * (round % 4)).unwrap();
    if round.is_multiple_of(3) {
        server.write_snapshot();
        server.recovered.log.roll().unwrap();
    }
    server.append_batch(2, 300).unwrap();
}

/// Copies the files that exist now, one after another, while the server continues.
fn copy_while_running(
    disk: &MemoryFileSystem,
    server: &mut StorageServer,
    is_backwards: bool,
) -> MemoryFileSystem {
    let copy = disk.copy_files();
    let mut paths = copy.paths();
    if is_backwards {
        paths.reverse();
    }
    for (round, path) in paths.iter().enumerate() {
        match disk.content(path) {
            Some(content) => copy.put_file(path, &content),
            None => copy.lose_file(path),
        }
        change_files(server, round);
    }
    copy
}

#[test]
fn a_copy_of_a_running_server_contains_everything_acknowledged_before_it() {
    for is_backwards in [false, true] {
        for rounds in 0..12 {
            let (disk, mut server) = StorageServer::on_empty_disk();
            (0..=rounds).for_each(|round| change_files(&mut server, round));
            let before = server.state.history();
            let copy = copy_while_running(&disk, &mut server, is_backwards);
            let what = format!("backwards {is_backwards}, {rounds} rounds");
            for _ in 0..2 {
                let mut started = StorageServer::start_with(&copy, config())
                    .unwrap_or_else(|error| panic!("{what}: {error:?}"));
                let history = started.state.history();
                assert!(history.starts_with(&before), "{what}: {history:?}");
                started.append_batch(1, 10).unwrap();
                drop(started);
                copy.kill_process();
            }
        }
    }
}

/// The reader has buffered the zeros at the end of the log when the server overwrites them.
#[test]
fn a_log_that_grows_while_it_is_read_is_not_corrupt() {
    let (disk, mut server) = StorageServer::on_empty_disk();
    server.append([1, 2]);
    let mut reader = TxnLogReader::open(&disk, &data_path("log.1")).unwrap();
    assert!(matches!(reader.next(), Some(Ok(TxnLogItem::Header(_)))));
    server.append([3, 4]);

    let mut zxids = Vec::new();
    for item in reader {
        match item.unwrap() {
            TxnLogItem::Txn { record, .. } => zxids.push(record.unwrap().header.zxid.0),
            item => assert!(matches!(item, TxnLogItem::End { .. }), "{item:?}"),
        }
    }
    assert_eq!(zxids, [1, 2, 3, 4]);
}

/// `cp -a` leaves the files of an earlier copy in the same place. Here, both copies are made while
/// the server creates a log. In between, the server restarts and joins a newer epoch.
#[test]
fn a_copy_over_an_earlier_one_can_contain_two_unfinished_logs() {
    let mut with_two = 0;
    for call in 0..12 {
        let disk = MemoryFileSystem::new();
        StorageServer::start(&disk).append([1, 2]);
        StorageServer::start(&disk).append_with_power_cut(&disk, 3, call);
        let copy = disk.copy_files();
        disk.kill_process();
        StorageServer::start(&disk).append_with_power_cut(&disk, EPOCH_1 + 1, call);
        for path in disk.paths() {
            copy.put_file(&path, &disk.content(&path).unwrap());
        }
        let exists = |name| copy.content(&data_path(name)).is_some();
        let has_both = exists("log.3") && exists("log.100000001");

        let mut server = StorageServer::start(&copy);
        let history = server.state.history();
        assert!(history.starts_with(&[1, 2]), "call {call}: {history:?}");
        with_two += u32::from(has_both && history == [1, 2]);
        let next = server.last_zxid() + 1;
        server.append([next]);
        drop(server);
        copy.kill_process();
        assert_eq!(recovered_last_zxid(&copy), next, "call {call}");
    }
    assert!(with_two > 0);
}

#[test]
fn a_copy_starts_with_the_newest_epoch_in_its_files() {
    let (disk, mut server) = StorageServer::on_empty_disk();
    server.append([EPOCH_1 + 1]);
    drop(server);
    let mut server = StorageServer::start(&disk);
    server.append([EPOCH_1 + 2]);
    let copy = disk.copy_files();
    copy.put_file(&data_path("acceptedEpoch"), b"1");
    copy.put_file(&data_path("currentEpoch"), b"1");
    server.append([EPOCH_2 + 1]);
    let log = format!("log.{:x}", EPOCH_1 + 2);
    copy.put_file(&data_path(&log), &disk.content(&data_path(&log)).unwrap());
    let started = StorageServer::start(&copy);
    let epochs = started.recovered.epochs.load().unwrap();
    assert_eq!((epochs.accepted(), epochs.current()), (2, 2));
}

#[test]
fn a_shortened_log_is_rejected_also_in_a_copy_of_a_stopped_server() {
    let (disk, mut server) = StorageServer::on_empty_disk();
    server.append_batch(2, 100).unwrap();
    let bytes = server.recovered.log.file_bytes();
    server.append_batch(2, 100).unwrap();
    let refuses = |disk: &MemoryFileSystem| {
        let file = disk.open(&data_path("log.1"), OpenMode::Write).unwrap();
        file.set_len(bytes).unwrap();
        drop(file);
        match StorageServer::start_with(disk, config()) {
            Err(StartFailure::Recover(RecoverError::Corrupt { .. })) => {}
            Err(error) => panic!("{error:?}"),
            Ok(_) => panic!("acknowledged transactions are gone"),
        }
    };
    let original = disk.fork();
    original.kill_process();
    refuses(&original);
    server.recovered.log.close().unwrap();
    refuses(&disk.copy_files());
}

#[test]
fn the_first_start_of_a_copy_writes_a_valid_mark() {
    let (disk, mut server) = StorageServer::on_empty_disk();
    server.append_batch(2, 100).unwrap();
    let bytes = server.recovered.log.file_bytes();
    server.append_batch(2, 100).unwrap();
    let copy = disk.copy_files();
    drop(StorageServer::start(&copy));
    copy.kill_process();
    let file = copy.open(&data_path("log.1"), OpenMode::Write).unwrap();
    file.set_len(bytes).unwrap();
    drop(file);
    assert!(StorageServer::start_with(&copy, config()).is_err());
}

#[test]
fn read_only_logs_of_another_user_are_replaced_by_copies() {
    let (disk, mut server) = StorageServer::on_empty_disk();
    server.append_batch(3, 100).unwrap();
    server.recovered.log.roll().unwrap();
    server.append_batch(3, 5000).unwrap();
    drop(server);
    disk.kill_process();
    disk.paths()
        .iter()
        .for_each(|path| disk.make_read_only(path));
    let mut server = StorageServer::start(&disk);
    assert_eq!(server.state.history(), [1, 2, 3, 4, 5, 6]);
    server.append_batch(1, 100).unwrap();
    disk.paths()
        .iter()
        .for_each(|path| disk.make_read_only(path));
    let mut storage = server.into_storage();
    storage.truncate(zk_proto::Zxid(5)).unwrap();
    drop(storage);
    assert_eq!(recovered_zxids(&disk), [1, 2, 3, 4, 5]);
    for path in disk.paths() {
        assert!(!path.to_str().unwrap().contains("partial"));
    }
}
