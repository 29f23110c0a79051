//! The epoch files of a member of an ensemble survive any crash.

use zk_proto::Zxid;
use zk_proto::quorum::HistoryStatus;
use zk_storage::memory::{DiskFault, MemoryFileSystem};
use zk_storage::{EpochError, Epochs};

use crate::common::{StorageServer, count_unsynced_changes, data_path, survival_patterns};

const EPOCH_FILES: [&str; 2] = ["acceptedEpoch", "currentEpoch"];

fn try_load_epochs(disk: &MemoryFileSystem) -> Result<Epochs, EpochError> {
    StorageServer::start(disk).recovered.epochs.load()
}

fn load_epochs(disk: &MemoryFileSystem, what: &str) -> (u32, u32) {
    let epochs = try_load_epochs(disk).unwrap_or_else(|error| panic!("{what}: {error}"));
    (epochs.accepted(), epochs.current())
}

fn file_text(disk: &MemoryFileSystem, name: &str) -> Option<String> {
    Some(String::from_utf8(disk.content(&data_path(name))?).unwrap())
}

/// A disk with these epoch files, whose history ends in `epoch`.
fn disk_with_epoch_files(
    epoch: i64,
    accepted: Option<&str>,
    current: Option<&str>,
) -> MemoryFileSystem {
    let disk = MemoryFileSystem::new();
    StorageServer::start(&disk).append([(epoch << 32) + 1]);
    for (name, content) in EPOCH_FILES.into_iter().zip([accepted, current]) {
        if let Some(content) = content {
            disk.put_file(&data_path(name), content.as_bytes());
        }
    }
    disk
}

#[test]
fn a_standalone_server_ignores_the_epoch_files() {
    let disk = disk_with_epoch_files(5, Some("what"), None);
    StorageServer::start(&disk).append([(5 << 32) + 2]);
    assert_eq!(file_text(&disk, "currentEpoch"), None);
    assert_eq!(file_text(&disk, "acceptedEpoch").unwrap(), "what");
}

#[test]
fn missing_epoch_files_get_the_epoch_of_the_newest_transaction() {
    assert_eq!(load_epochs(&MemoryFileSystem::new(), "empty"), (0, 0));
    let disk = disk_with_epoch_files(5, None, None);
    assert_eq!(load_epochs(&disk, "both files are missing"), (5, 5));
    for name in EPOCH_FILES {
        assert_eq!(file_text(&disk, name).unwrap(), "5");
    }
    disk.power_cut(|| false);
    assert_eq!(load_epochs(&disk, "after a power cut"), (5, 5));
    disk.put_file(&data_path("acceptedEpoch"), b"9");
    disk.lose_file(&data_path("currentEpoch"));
    assert_eq!(load_epochs(&disk, "one file is missing"), (9, 5));
}

#[test]
fn epochs_are_written_in_the_format_of_apache() {
    let disk = disk_with_epoch_files(5, None, None);
    let mut epochs = try_load_epochs(&disk).unwrap();
    epochs.set_accepted(12).unwrap();
    epochs.set_current(12).unwrap();
    epochs.set_accepted(4_294_967_295).unwrap();
    assert_eq!((epochs.accepted(), epochs.current()), (4_294_967_295, 12));
    drop(epochs);
    assert_eq!(file_text(&disk, "acceptedEpoch").unwrap(), "4294967295");
    assert_eq!(file_text(&disk, "currentEpoch").unwrap(), "12");
    disk.power_cut(|| false);
    assert_eq!(load_epochs(&disk, ""), (4_294_967_295, 12));
}

#[test]
fn only_the_first_line_of_an_epoch_file_is_read() {
    let epochs = load_epochs(&disk_with_epoch_files(5, Some("7\n"), Some("6\r\nx")), "");
    assert_eq!(epochs, (7, 6));
}

#[test]
fn an_epoch_file_without_a_number_is_rejected_by_name() {
    for content in [
        "",
        "\n7",
        "7 ",
        "x",
        "-1",
        "0x7",
        "4294967296",
        "9999999999999999999999",
    ] {
        for name in EPOCH_FILES {
            let disk = disk_with_epoch_files(5, Some("7"), Some("6"));
            disk.put_file(&data_path(name), content.as_bytes());
            match try_load_epochs(&disk).unwrap_err() {
                EpochError::Unreadable { path: by, .. } => assert_eq!(by, data_path(name)),
                error => panic!("{content:?}: {error}"),
            }
        }
    }
    // Bytes that are not text, and a number that is longer than the part that is read.
    for byte in [0xff, b'0'] {
        let disk = disk_with_epoch_files(5, Some("7"), Some("6"));
        disk.put_file(&data_path("currentEpoch"), &[byte; 5000]);
        let error = try_load_epochs(&disk).unwrap_err();
        assert!(matches!(error, EpochError::Unreadable { .. }), "{error}");
    }
}

#[test]
fn a_current_epoch_newer_than_the_accepted_one_is_rejected() {
    let error = try_load_epochs(&disk_with_epoch_files(5, Some("6"), Some("7")))
        .unwrap_err()
        .to_string();
    let expected = "acceptedEpoch in /data/version-2 is 6, older than currentEpoch, 7";
    assert_eq!(error, expected);
    // The missing file gets the epoch of the history.
    let error = try_load_epochs(&disk_with_epoch_files(5, None, Some("7"))).unwrap_err();
    assert!(
        matches!(error, EpochError::CurrentAboveAccepted { .. }),
        "{error}"
    );
}

#[test]
fn current_epoch_is_raised_to_the_epoch_of_the_history() {
    // Apache's server left an unfinished file. Its content does not matter.
    for unfinished in [None, Some("5"), Some("7"), Some("")] {
        let disk = disk_with_epoch_files(5, Some("6"), Some("4"));
        if let Some(content) = unfinished {
            disk.put_file(&data_path("currentEpoch.tmp"), content.as_bytes());
        }
        assert_eq!(load_epochs(&disk, ""), (6, 5));
        disk.power_cut(|| false);
        assert_eq!(file_text(&disk, "currentEpoch").unwrap(), "5");
    }
}

#[test]
fn a_history_newer_than_the_accepted_epoch_is_rejected() {
    match try_load_epochs(&disk_with_epoch_files(5, Some("4"), Some("4"))).unwrap_err() {
        EpochError::HistoryAboveAccepted {
            accepted: 4,
            last_zxid: Zxid(0x5_0000_0001),
            ..
        } => {}
        error => panic!("{error}"),
    }
}

#[test]
fn a_confirmed_epoch_survives_a_crash_at_any_call() {
    let whole = disk_with_epoch_files(5, None, None);
    drop(try_load_epochs(&whole));
    let mut crashes = 0;
    for (first, then) in [((6, 5), (6, 6)), ((123_456, 5), (123_456, 6))] {
        for call in 0.. {
            let disk = whole.fork();
            let mut epochs = try_load_epochs(&disk).unwrap();
            disk.fail_at_call(disk.call_count() + call, DiskFault::PowerOff);
            let accepts = epochs.set_accepted(first.0).is_ok();
            let sets = accepts && epochs.set_current(then.1).is_ok();
            assert_eq!(accepts, epochs.accepted() == first.0);
            assert_eq!(sets, epochs.current() == then.1);
            drop(epochs);
            if sets {
                break;
            }
            let patterns = survival_patterns(count_unsynced_changes(&disk), call);
            for (number, pattern) in patterns.into_iter().enumerate() {
                let disk = disk.fork();
                disk.power_cut(pattern);
                let what = format!("call {call}, pattern {number}");
                let seen = load_epochs(&disk, &what);
                let allowed: &[_] = if accepts {
                    &[first, then]
                } else {
                    &[(5, 5), first]
                };
                assert!(allowed.contains(&seen), "{what}: {seen:?}");
                crashes += 1;
            }
            disk.kill_process();
            let what = format!("call {call}, process killed");
            let seen = load_epochs(&disk, &what);
            assert!([(5, 5), first, then].contains(&seen), "{what}: {seen:?}");
        }
    }
    assert!(crashes > 300, "{crashes}");
}

#[test]
fn a_start_makes_the_epochs_that_it_reads_durable() {
    // The process ends after it has renamed the file. The new name is only in the page cache.
    let whole = disk_with_epoch_files(5, None, None);
    drop(try_load_epochs(&whole));
    for call in 0.. {
        let disk = whole.fork();
        let mut epochs = try_load_epochs(&disk).unwrap();
        disk.fail_at_call(disk.call_count() + call, DiskFault::DeviceError);
        let is_done = epochs.set_accepted(6).is_ok();
        drop(epochs);
        disk.kill_process();
        let promised = load_epochs(&disk, &format!("call {call}"));
        disk.power_cut(|| false);
        let durable = load_epochs(&disk, &format!("call {call}, power cut"));
        assert_eq!(durable, promised);
        if is_done {
            break;
        }
    }
}

#[test]
fn a_start_succeeds_after_a_crash_at_any_call_of_the_first_start() {
    let whole = disk_with_epoch_files(5, None, None);
    for call in 0.. {
        let disk = whole.fork();
        let server = StorageServer::start(&disk);
        disk.fail_at_call(disk.call_count() + call, DiskFault::PowerOff);
        if server.recovered.epochs.load().is_ok() {
            break;
        }
        for pattern in survival_patterns(count_unsynced_changes(&disk), call) {
            let disk = disk.fork();
            disk.power_cut(pattern);
            assert_eq!(load_epochs(&disk, &format!("call {call}")), (5, 5));
        }
    }
}

#[test]
fn a_failed_write_leaves_the_epoch_in_memory_unchanged() {
    let whole = disk_with_epoch_files(5, None, None);
    drop(try_load_epochs(&whole));
    let mut failures = 0;
    for fault in [DiskFault::DeviceError, DiskFault::NoSpace] {
        for call in 0.. {
            let disk = whole.fork();
            let mut epochs = try_load_epochs(&disk).unwrap();
            disk.fail_at_call(disk.call_count() + call, fault);
            let Err(error) = epochs.set_accepted(17) else {
                break;
            };
            failures += 1;
            assert!(error.path.starts_with("/data/version-2"), "{error}");
            assert_eq!(epochs.accepted(), 5);
            drop(epochs);
            disk.power_cut(|| false);
            let (accepted, _) = load_epochs(&disk, &format!("call {call}"));
            assert!([5, 17].contains(&accepted), "{accepted}");
        }
    }
    assert!(failures >= 12, "{failures}");
}

#[test]
#[should_panic(expected = "cannot accept epoch 6: epoch 7 was accepted before")]
fn an_accepted_epoch_never_goes_back() {
    let mut epochs = try_load_epochs(&disk_with_epoch_files(5, Some("7"), Some("5"))).unwrap();
    _ = epochs.set_accepted(6);
}

#[test]
#[should_panic(expected = "currentEpoch is 6 and acceptedEpoch is 7, so 5 cannot become current")]
fn a_current_epoch_never_goes_back() {
    let mut epochs = try_load_epochs(&disk_with_epoch_files(5, Some("7"), Some("6"))).unwrap();
    _ = epochs.set_current(5);
}

#[test]
#[should_panic(expected = "currentEpoch is 5 and acceptedEpoch is 7, so 8 cannot become current")]
fn an_epoch_must_be_accepted_before_it_is_current() {
    let mut epochs = try_load_epochs(&disk_with_epoch_files(5, Some("7"), Some("5"))).unwrap();
    _ = epochs.set_current(8);
}

#[test]
fn data_stays_incomplete_until_an_epoch_becomes_current() {
    let disk = disk_with_epoch_files(5, Some("5"), Some("5"));
    let history = HistoryStatus {
        tag: None,
        is_incomplete: true,
    };
    try_load_epochs(&disk)
        .unwrap()
        .set_history(history.clone())
        .unwrap();
    let mut epochs = try_load_epochs(&disk).unwrap();
    assert_eq!(epochs.history(), history);
    epochs.set_current(epochs.current()).unwrap();
    drop(epochs);
    assert!(!try_load_epochs(&disk).unwrap().history().is_incomplete);
}

#[test]
fn the_presumption_about_members_survives_a_power_cut() {
    let disk = disk_with_epoch_files(1, Some("1"), Some("1"));
    assert!(!try_load_epochs(&disk).unwrap().presumes_our_members());
    for presumes_ours in [false, true, true, false] {
        let mut epochs = try_load_epochs(&disk).unwrap();
        epochs.set_presumption(presumes_ours).unwrap();
        drop(epochs);
        disk.power_cut(|| false);
        let stored = try_load_epochs(&disk).unwrap().presumes_our_members();
        assert_eq!(stored, presumes_ours);
        assert_eq!(file_text(&disk, "no-apache-members").is_some(), stored);
    }
}
