//! Which data directories storage accepts.

use std::path::Path;
use std::sync::Arc;

use zk_proto::Zxid;
use zk_storage::memory::MemoryFileSystem;
use zk_storage::{
    FileSystem, OpenError, OpenMode, RealFileSystem, RecoverError, RecoveredFrom, Storage,
    StorageConfig,
};

use crate::common::{
    EPOCH_1, EPOCH_2, StartFailure, StorageServer, TestState, config, config_with_log_dir,
    data_path, encode_snapshot,
};

#[test]
fn a_directory_is_locked_until_all_handles_are_dropped() {
    let disk = MemoryFileSystem::new();
    let server = StorageServer::start(&disk);
    match StorageServer::start_with(&disk, config()) {
        Err(StartFailure::Open(OpenError::Locked { path: lock })) => {
            assert_eq!(lock, data_path("lock"))
        }
        Err(error) => panic!("{error:?}"),
        Ok(_) => panic!("two servers in one directory"),
    }
    // Each handle keeps the lock.
    let zk_storage::RecoveredStorage {
        log,
        snapshots,
        epochs,
        history,
        space,
        preparer,
        ..
    } = server.recovered;
    drop(log);
    assert!(StorageServer::start_with(&disk, config()).is_err());
    drop(snapshots);
    assert!(StorageServer::start_with(&disk, config()).is_err());
    drop(epochs);
    assert!(StorageServer::start_with(&disk, config()).is_err());
    drop(history);
    assert!(StorageServer::start_with(&disk, config()).is_err());
    drop(space);
    assert!(StorageServer::start_with(&disk, config()).is_err());
    drop(preparer);
    assert!(StorageServer::start_with(&disk, config()).is_ok());
}

#[test]
fn a_real_directory_is_locked_by_one_storage() {
    let directory = tempfile::tempdir().unwrap();
    let open = || {
        Storage::open(
            Arc::new(RealFileSystem),
            StorageConfig::new(directory.path()),
        )
    };
    let first = open().unwrap();
    assert!(matches!(open().unwrap_err(), OpenError::Locked { .. }));
    drop(first);
    open().unwrap();
}

#[test]
fn a_separate_log_directory_is_locked_and_used() {
    let disk = MemoryFileSystem::new();
    let apart = config_with_log_dir("/logs");
    let mut server = StorageServer::start_with(&disk, apart.clone()).unwrap();
    server.write_snapshot();
    server.append_batch(2, 10).unwrap();
    let names: Vec<_> = disk.paths();
    let expected = [
        "/data/version-2/separate-logs",
        "/data/version-2/snapshot.0",
        "/logs/version-2/flushed",
        "/logs/version-2/log.1",
    ];
    assert_eq!(names, expected.map(std::path::PathBuf::from));
    let other = StorageConfig {
        data_dir: "/other".into(),
        ..apart.clone()
    };
    match StorageServer::start_with(&disk, other) {
        Err(StartFailure::Open(OpenError::Locked { path })) => {
            assert_eq!(path, Path::new("/logs/version-2/lock"));
        }
        Err(error) => panic!("{error:?}"),
        Ok(_) => panic!("two servers with one log directory"),
    }
    drop(server);
    let server = StorageServer::start_with(&disk, apart).unwrap();
    assert_eq!(server.last_zxid(), 2);
}

/// This happens if the log disk is not mounted, or if `dataLogDir` is missing in the configuration.
/// The snapshot alone would look like the whole history.
#[test]
fn an_emptied_log_directory_is_rejected() {
    let disk = MemoryFileSystem::new();
    let mut server = StorageServer::start_with(&disk, config_with_log_dir("/logs")).unwrap();
    server.write_snapshot();
    server.append_batch(2, 10).unwrap();
    server.lose_power(&disk);
    for logs in ["/nowhere", "/nowhere", "/data"] {
        match StorageServer::start_with(&disk, config_with_log_dir(logs)) {
            Err(StartFailure::Recover(RecoverError::NoLogs { log_dir, path: by })) => {
                assert_eq!(log_dir, Path::new(logs).join("version-2"));
                assert_eq!(by, data_path("separate-logs"));
            }
            Err(error) => panic!("{error:?}"),
            Ok(_) => panic!("two transactions are lost in silence"),
        }
    }
    let started = StorageServer::start_with(&disk, config_with_log_dir("/logs"));
    assert_eq!(started.unwrap().last_zxid(), 2);
    // The operator accepts the loss by removing the file.
    disk.lose_file(&data_path("separate-logs"));
    let server = StorageServer::start_with(&disk, config_with_log_dir("/nowhere")).unwrap();
    assert_eq!(server.last_zxid(), 0);
}

#[test]
fn swapped_directories_are_rejected_with_the_file_name() {
    let disk = MemoryFileSystem::new();
    StorageServer::start(&disk).append_batch(1, 10).unwrap();
    let apart = |data: &str, logs: &str| StorageConfig {
        data_log_dir: logs.into(),
        ..StorageConfig::new(data)
    };
    match StorageServer::start_with(&disk, apart("/empty", "/data")) {
        Err(StartFailure::Open(OpenError::SnapshotInLogDir { path: wrong })) => {
            assert_eq!(wrong, data_path("snapshot.0"));
        }
        Err(error) => panic!("{error:?}"),
        Ok(_) => panic!("snapshots in the log directory are ignored"),
    }
    match StorageServer::start_with(&disk, apart("/data", "/empty")) {
        Err(StartFailure::Open(OpenError::LogInSnapshotDir { path: wrong })) => {
            assert_eq!(wrong, data_path("log.1"));
        }
        Err(error) => panic!("{error:?}"),
        Ok(_) => panic!("logs in the snapshot directory are ignored"),
    }
}

#[test]
fn a_missing_directory_is_created_only_if_allowed() {
    let disk = MemoryFileSystem::new();
    let strict = StorageConfig {
        datadir_autocreate: false,
        ..config()
    };
    match StorageServer::start_with(&disk, strict.clone()) {
        Err(StartFailure::Open(OpenError::MissingDirectory { path })) => {
            assert_eq!(path, Path::new("/data/version-2"));
        }
        Err(error) => panic!("{error:?}"),
        Ok(_) => panic!("it was made"),
    }
    disk.create_dir_all(Path::new("/data/version-2")).unwrap();
    assert!(StorageServer::start_with(&disk, strict).is_ok());
}

#[test]
fn an_empty_directory_is_accepted_if_the_configuration_or_the_operator_allows_it() {
    let wary = StorageConfig {
        db_autocreate: false,
        data_log_dir: "/logs".into(),
        ..config()
    };
    for (file, expected) in [
        (None, RecoveredFrom::UnexpectedlyEmpty),
        (Some("/data/initialize"), RecoveredFrom::Empty),
        (Some("/logs/initialize"), RecoveredFrom::Empty),
    ] {
        let disk = MemoryFileSystem::new();
        if let Some(file) = file {
            disk.put_file(Path::new(file), b"");
        }
        // A start leaves this state if the disk had no space for the first snapshot.
        let server = StorageServer::start_with(&disk, wary.clone()).unwrap();
        assert_eq!(server.recovered.report.from, expected);
        drop(server);
        let mut server = StorageServer::start_with(&disk, wary.clone()).unwrap();
        assert_eq!(server.recovered.report.from, expected);
        server.write_snapshot();
        let is_there = file.is_some_and(|file| disk.content(Path::new(file)).is_some());
        assert!(!is_there, "the first snapshot removes the file");
    }
}

#[test]
fn unknown_files_are_ignored() {
    let disk = MemoryFileSystem::new();
    StorageServer::start(&disk).append_batch(3, 10).unwrap();
    let others = [
        "acceptedEpoch",
        "log.2.bak",
        "log.0a",
        "snapshot.9.tmp",
        "snapshot.",
        "x",
    ];
    for name in others {
        disk.put_file(&data_path(name), b"something");
    }
    disk.put_file(&data_path("partial.snapshot.3"), b"half");
    let server = StorageServer::start(&disk);
    assert_eq!(server.last_zxid(), 3);
    for name in others {
        assert_eq!(disk.content(&data_path(name)).unwrap(), b"something");
    }
    assert_eq!(disk.content(&data_path("partial.snapshot.3")), None);
}

#[test]
fn the_id_at_a_path_is_the_id_of_the_open_file_until_the_file_is_replaced() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("log.1");
    let id_at_path = || RealFileSystem.file_id_at(&path).unwrap();
    let create = || RealFileSystem.open(&path, OpenMode::CreateNew).unwrap();
    let file = create();
    let id = file.id().unwrap();
    file.write_all_at(b"entry", 0).unwrap();
    assert_eq!(id_at_path(), Some(id));
    RealFileSystem.remove(&path).unwrap();
    assert_eq!(id_at_path(), None);
    create();
    assert_ne!(id_at_path().unwrap(), id);
}

#[test]
fn a_history_survives_a_restart_on_the_real_file_system() {
    let directory = tempfile::tempdir().unwrap();
    let config = StorageConfig::new(directory.path().join("not/yet/there"));
    let open = || StorageServer::on_real_disk(config.clone());
    let mut server = open();
    server.state = TestState::sample();
    server.write_snapshot();
    server.append_batch(3, 400_000).unwrap();
    server.recovered.log.roll().unwrap();
    server.append_batch(2, 10).unwrap();
    drop(server);
    let mut server = open();
    assert_eq!(server.state.history(), [1, 2, 3, 4, 5]);
    server.write_snapshot();
    server.append_batch(1, 10).unwrap();
    assert!(server.recovered.snapshots.directory_sizes().unwrap().0 > 1_200_000);
    server.recovered.log.roll().unwrap();
    drop(server);
    let server = open();
    assert_eq!(server.state.history(), [1, 2, 3, 4, 5, 6]);
    assert_eq!(server.state.txns, [6]);
}

#[test]
fn a_history_is_truncated_and_replaced_on_the_real_file_system() {
    let directory = tempfile::tempdir().unwrap();
    let open = || StorageServer::on_real_disk(StorageConfig::new(directory.path()));
    let mut server = open();
    server.state = TestState::sample();
    server.write_snapshot();
    server.append(1..=3);
    server.write_snapshot();
    server.recovered.log.roll().unwrap();
    server.append([EPOCH_1 + 1]);
    let mut storage = server.into_storage();
    storage.truncate(Zxid(2)).unwrap();
    drop(storage);
    let mut server = open();
    assert_eq!(server.state.history(), [1, 2]);
    server.append([EPOCH_2 + 1]);

    let stream = encode_snapshot(&server.state);
    let (mut state, zxid) = (TestState::default(), EPOCH_2 + 5);
    let storage = server.into_storage();
    let mut install = storage.receive_snapshot(Zxid(zxid), &mut state).unwrap();
    install.feed(stream.into(), &mut state).unwrap().unwrap();
    let recovered = install.finish().unwrap();
    let mut epochs = recovered.epochs.load().unwrap();
    epochs.set_accepted(3).unwrap();
    epochs.set_current(3).unwrap();
    drop((
        recovered.log,
        recovered.snapshots,
        recovered.history,
        recovered.space,
        recovered.preparer,
        epochs,
    ));
    let mut server = open();
    assert_eq!(server.state.history(), [1, 2, EPOCH_2 + 1]);
    assert_eq!(server.recovered.report.last_zxid, Zxid(zxid));
    server.append([zxid + 1]);
    let history = &server.recovered.history;
    let mut txns = history.txns_after(Zxid(zxid), Zxid(zxid + 1)).unwrap();
    assert_eq!(txns.next_batch(1).unwrap()[0].0, Zxid(zxid + 1));
    let epochs = server.recovered.epochs.load().unwrap();
    assert_eq!((epochs.accepted(), epochs.current()), (3, 3));
}
