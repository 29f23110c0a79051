//! A member with a corrupt file starts with its whole history, or empty and marked as incomplete.
//! In the second case, a quarantined copy has all its logs and snapshots.

use std::path::Path;
use std::sync::Arc;

use zk_proto::quorum::{ClusterId, HistoryStage, HistoryStatus, HistoryTag};
use zk_proto::{Record, Zxid};
use zk_storage::memory::{DiskFault, FaultRates, MemoryFileSystem};
use zk_storage::{
    Epochs, QuarantineKind, RecoveredFrom, RecoveryReport, Storage, StorageConfig, StorageJob,
    StorageWorker,
};

use crate::common::{
    EPOCH_1, EPOCH_3, PowerCutSampler, StorageServer, TestState, assert_contains, config,
    config_with_log_dir, data_path, disk_with_three_epochs, file_checksums, file_name, flip_bit,
    quarantined_copies, txn_record,
};
use crate::worker::TestHost;

const HISTORY: [i64; 4] = [EPOCH_1 + 1, EPOCH_1 + 2, EPOCH_1 + 3, EPOCH_3 + 1];
fn tag() -> HistoryTag {
    HistoryTag::new(ClusterId(7), HistoryStage::Established)
}

#[derive(Debug)]
pub(crate) struct RecoveredMember {
    pub(crate) history: Vec<i64>,
    report: RecoveryReport,
    pub(crate) worker: StorageWorker<TestHost>,
}

impl RecoveredMember {
    fn epochs(&self) -> &Epochs {
        self.worker.epochs().unwrap()
    }
}

pub(crate) fn start_without_leader(
    disk: &MemoryFileSystem,
    config: &StorageConfig,
) -> Result<RecoveredMember, Box<dyn std::error::Error>> {
    let mut state = TestState::default();
    let storage = Storage::open(Arc::new(disk.clone()), config.clone())?;
    let mut recovered = storage.recover_or_quarantine(&mut state)?;
    let epochs = recovered.epochs.load()?;
    if recovered.report.from == RecoveredFrom::Empty {
        recovered
            .snapshots
            .write(&TestState::sample(), Zxid::ZERO, None, &|| true)?;
    }
    Ok(RecoveredMember {
        history: state.history(),
        report: recovered.report,
        worker: StorageWorker::new(TestHost, recovered.log, Some(epochs)),
    })
}

/// Starts a member, and performs the first job that a leader causes.
fn start(
    disk: &MemoryFileSystem,
    config: &StorageConfig,
) -> Result<RecoveredMember, Box<dyn std::error::Error>> {
    let mut member = start_without_leader(disk, config)?;
    member
        .worker
        .perform_job(StorageJob::AcceptEpoch(member.epochs().accepted()))?;
    Ok(member)
}

/// The disk of a member with one log for each transaction of [`HISTORY`].
fn member_disk(config: &StorageConfig) -> MemoryFileSystem {
    let disk = MemoryFileSystem::new();
    synchronize(&disk, config);
    disk
}

fn synchronize(disk: &MemoryFileSystem, config: &StorageConfig) {
    let mut server = StorageServer::start_with(disk, config.clone()).unwrap();
    server.write_snapshot();
    for zxid in HISTORY {
        server.append([zxid]);
        server.recovered.log.roll().unwrap();
    }
    server.recovered.log.close().unwrap();
    let mut epochs = server.recovered.epochs.load().unwrap();
    epochs.set_accepted(4).unwrap();
    epochs.set_current(3).unwrap();
    epochs
        .set_history(HistoryStatus {
            tag: Some(tag()),
            is_incomplete: false,
        })
        .unwrap();
}

/// The contents of all logs and snapshots, wherever they are, except for the empty snapshot that a
/// repair adds.
fn data_contents(disk: &MemoryFileSystem) -> Vec<Vec<u8>> {
    let mut paths = disk.paths();
    paths.retain(|path| {
        ["log.", "snapshot."]
            .iter()
            .any(|prefix| file_name(path).starts_with(prefix))
    });
    if paths
        .iter()
        .any(|path| path.to_string_lossy().contains("quarantine."))
    {
        paths.retain(|path| *path != data_path("snapshot.0"));
    }
    paths.sort_by_key(|path| file_name(path).to_owned());
    paths
        .iter()
        .map(|path| disk.content(path).unwrap())
        .collect()
}

#[track_caller]
fn assert_repaired(member: &RecoveredMember, case: &str) {
    assert_eq!(
        (member.report.last_zxid, member.epochs().current()),
        (Zxid::ZERO, 0),
        "{case}"
    );
    assert!(member.epochs().history().is_incomplete, "{case}");
}

fn corrupt(disk: &MemoryFileSystem, path: &Path, fault: &str) {
    let content = disk.content(path).unwrap();
    match fault {
        "missing" => disk.lose_file(path),
        "empty" => disk.put_file(path, b""),
        "half" => disk.put_file(path, &content[..content.len() / 2]),
        "zeros" => disk.put_file(path, &vec![0; content.len()]),
        "garbage" => disk.put_file(path, &vec![b'x'; content.len()]),
        "bit" => _ = disk.flip_bit(path, content.len() / 2 * 8 + 6),
        "unreadable" => _ = disk.lose_sector(path, 0),
        _ => unreachable!("{fault}"),
    }
}

#[test]
fn every_fault_in_every_file_is_repaired_or_harmless() {
    for config in [config(), config_with_log_dir("/logs")] {
        let intact = member_disk(&config);
        for path in intact.paths() {
            for fault in [
                "missing",
                "empty",
                "half",
                "zeros",
                "garbage",
                "bit",
                "unreadable",
            ] {
                let (disk, name) = (intact.fork(), file_name(&path));
                let case = format!("{name}: {fault}");
                corrupt(&disk, &path, fault);
                let before = data_contents(&disk);
                let files = file_checksums(&disk);
                let mut alone = start_without_leader(&disk, &config).expect(&case);
                alone.worker.check_recovery_files().unwrap();
                alone
                    .worker
                    .perform_job(StorageJob::SyncFlushedMark)
                    .unwrap();
                alone.worker.close().unwrap();
                if alone.history.is_empty() {
                    assert_eq!(file_checksums(&disk), files, "{case}");
                }
                let member = start(&disk, &config).expect(&case);
                assert_eq!(data_contents(&disk), before, "{case}");
                let is_harmless = match name {
                    "flushed" => !matches!(fault, "garbage" | "unreadable"),
                    "clusterId" => fault == "missing" || path.starts_with("/logs"),
                    _ => name == "separate-logs",
                };
                if is_harmless {
                    assert_eq!(member.history, HISTORY, "{case}");
                    continue;
                }
                assert_repaired(&member, &case);
                assert_eq!(
                    quarantined_copies(&disk, &config)[0].files.len(),
                    before.len(),
                    "{case}"
                );
                assert_eq!(
                    member.epochs().accepted() == 4,
                    name != "acceptedEpoch",
                    "{case}"
                );
                assert_eq!(
                    member.epochs().history().tag == Some(tag()),
                    name != "clusterId",
                    "{case}"
                );
            }
        }
    }
}

#[test]
fn the_loss_of_a_directory_or_of_several_files_is_repaired() {
    for (logs, lost) in [
        ("/logs", &["/logs/"][..]),
        ("/logs", &["/data/"]),
        ("/data", &["log.", "flushed"]),
        ("/data", &["log.", "snapshot.", "flushed"]),
    ] {
        let config = config_with_log_dir(logs);
        let disk = member_disk(&config);
        for path in disk.paths() {
            if lost
                .iter()
                .any(|part| path.to_string_lossy().contains(part))
            {
                disk.lose_file(&path);
            }
        }
        assert_repaired(&start(&disk, &config).unwrap(), &format!("{lost:?}"));
    }
}

#[test]
fn a_corrupt_intent_and_contradicting_epochs_are_repaired() {
    for (name, content) in [
        ("intent", "ZKIN"),
        ("acceptedEpoch", "2"),
        ("currentEpoch", "7"),
    ] {
        let disk = member_disk(&config());
        disk.put_file(&data_path(name), content.as_bytes());
        assert_repaired(&start(&disk, &config()).unwrap(), name);
    }
}

campaign!(stride 23: a_crash_at_any_step_of_a_repair_loses_no_file);
fn a_crash_at_any_step_of_a_repair_loses_no_file(stride: usize) {
    let config = config_with_log_dir("/logs");
    let corrupt = member_disk(&config);
    // Without this log and the mark, the other files would be a valid, shorter history.
    flip_bit(&corrupt, Path::new("/logs/version-2/log.300000001"), 50);
    corrupt.power_cut(|| true);
    let (before, complete) = (data_contents(&corrupt), corrupt.fork());
    start(&complete, &config).unwrap();
    let mut sampler = PowerCutSampler::new(stride);
    for call in 0..complete.call_count() {
        let disk = corrupt.fork();
        disk.fail_at_call(call, DiskFault::PowerOff);
        start(&disk, &config).unwrap_err();
        sampler.check_survival_patterns(&disk, call, |disk, pattern| {
            let (member, case) = (start(disk, &config).unwrap(), format!("{call}, {pattern}"));
            assert_repaired(&member, &case);
            assert_eq!(
                (member.epochs().accepted(), member.epochs().history().tag),
                (4, Some(tag()))
            );
            assert_eq!(data_contents(disk), before, "{case}");
            assert_eq!(quarantined_copies(disk, &config).len(), 1, "{case}");
        });
    }
}

#[test]
fn a_temporary_failure_at_any_call_moves_nothing() {
    let intact = member_disk(&config());
    intact.kill_process();
    let complete = intact.fork();
    start(&complete, &config()).unwrap();
    for call in 0..complete.call_count() {
        let disk = intact.fork();
        disk.fail_at_call(call, DiskFault::DeviceError);
        drop(start(&disk, &config()));
        assert_eq!(
            start(&disk, &config()).unwrap().history,
            HISTORY,
            "call {call}"
        );
    }
}

#[track_caller]
fn assert_stops(disk: &MemoryFileSystem, message: &str) {
    let before = file_checksums(disk);
    assert_contains(&start(disk, &config()).unwrap_err().to_string(), message);
    assert_eq!(file_checksums(disk), before);
}

#[test]
fn a_member_without_a_leader_has_its_data_again_once_its_log_disk_is_mounted() {
    let config = config_with_log_dir("/logs");
    let disk = member_disk(&config);
    assert_repaired(
        &start_without_leader(&disk, &config_with_log_dir("/empty")).unwrap(),
        "",
    );
    let member = start(&disk, &config).unwrap();
    assert_eq!(member.history, HISTORY);
    assert!(!member.epochs().history().is_incomplete);
}

#[test]
fn the_log_directory_of_another_history_stops_the_member() {
    let disk = member_disk(&config_with_log_dir("/logs"));
    let mut other = StorageConfig::new("/other");
    let server = StorageServer::start_with(&disk, other.clone()).unwrap();
    server
        .recovered
        .epochs
        .tag_as_standalone(ClusterId(8))
        .unwrap();
    drop(server);
    other.data_log_dir = "/logs".into();
    assert_contains(
        &start(&disk, &other).unwrap_err().to_string(),
        "different ensembles",
    );
}

#[test]
fn a_repaired_member_can_receive_a_diff() {
    let disk = member_disk(&config());
    disk.lose_file(&data_path("snapshot.0"));
    let mut member = start_without_leader(&disk, &config()).unwrap();
    let txns = vec![(Zxid(1), txn_record(1, 1).to_bytes())];
    member.worker.perform_job(StorageJob::Append(txns)).unwrap();
    disk.power_cut(|| false);
    let member = start(&disk, &config()).unwrap();
    assert_eq!(member.history, [1]);
    assert!(member.epochs().history().is_incomplete);
}

#[test]
fn a_forgotten_log_directory_stops_the_member() {
    assert_stops(
        &member_disk(&config_with_log_dir("/logs")),
        "check dataLogDir",
    );
}

#[test]
fn data_of_another_version_stops_the_member() {
    let disk = member_disk(&config());
    disk.lose_file(&data_path("flushed"));
    disk.lose_file(&data_path("clusterId"));
    flip_bit(&disk, &data_path("snapshot.0"), 7);
    assert_stops(&disk, "cannot read any snapshot");
    disk.lose_file(&data_path("snapshot.0"));
    assert_stops(&disk, "snapshot.trust.empty");
}

#[test]
fn an_unknown_kind_of_transaction_stops_the_member() {
    let disk = member_disk(&config());
    let mut record = txn_record(EPOCH_3 + 2, 1).to_bytes().to_vec();
    record[28..32].copy_from_slice(&999_i32.to_be_bytes());
    let mut log = StorageServer::start(&disk).recovered.log;
    log.append(Zxid(EPOCH_3 + 2), &record);
    log.close().unwrap();
    assert_stops(&disk, "999");
}

#[test]
fn a_snapshot_without_read_permission_stops_the_member() {
    let disk = member_disk(&config());
    disk.make_inaccessible(&data_path("snapshot.0"));
    assert_stops(&disk, "snapshot.0: permission denied");
}

#[test]
fn repeated_corruption_never_displaces_the_last_complete_history() {
    let disk = MemoryFileSystem::new();
    let repair = || {
        disk.put_file(&data_path("snapshot.0"), b"garbage");
        start(&disk, &config()).unwrap();
        quarantined_copies(&disk, &config()).pop().unwrap()
    };
    for _ in 0..3 {
        synchronize(&disk, &config());
        let complete = repair();
        for _ in 0..4 {
            repair();
            let copies = quarantined_copies(&disk, &config());
            assert!(copies.contains(&complete), "{copies:?}");
            assert!(copies.len() <= QuarantineKind::Corrupt.copies_max());
        }
    }
}

#[test]
fn the_log_of_a_member_without_epoch_files_does_not_count_as_committed() {
    let report = start(&disk_with_three_epochs(), &config()).unwrap().report;
    assert_eq!(report.committed_zxid, Zxid::ZERO);
}

#[test]
fn the_whole_log_of_a_standalone_server_counts_as_committed() {
    let disk = disk_with_three_epochs();
    let epochs = StorageServer::start(&disk).recovered.epochs;
    epochs.tag_as_standalone(ClusterId(7)).unwrap();
    drop(epochs);
    for _ in 0..2 {
        assert_eq!(
            start(&disk, &config()).unwrap().report.committed_zxid,
            Zxid(EPOCH_3 + 3)
        );
        disk.power_cut(|| false);
    }
}

#[test]
fn a_start_renews_a_lost_mark_and_so_reveals_the_later_loss_of_any_log() {
    let intact = member_disk(&config());
    corrupt(&intact, &data_path("flushed"), "zeros");
    assert_eq!(start(&intact, &config()).unwrap().history, HISTORY);
    intact.power_cut(|| false);
    for zxid in HISTORY {
        let (disk, name) = (intact.fork(), format!("log.{zxid:x}"));
        corrupt(&disk, &data_path(&name), "missing");
        assert_repaired(&start(&disk, &config()).unwrap(), &name);
    }
}

#[test]
fn frequent_read_errors_at_random_calls_are_no_corruption() {
    let intact = member_disk(&config());
    let rates = FaultRates {
        read_error: 150_000,
        ..FaultRates::default()
    };
    for seed in 0..3_000 {
        let disk = intact.fork();
        let storage = Storage::open(Arc::new(disk.clone()), config()).unwrap();
        disk.set_fault_rates(seed, rates);
        let result = storage.recover_or_quarantine(&mut TestState::default());
        let is_given_up =
            result.is_ok_and(|recovered| recovered.report.from == RecoveredFrom::Empty);
        assert!(!is_given_up, "seed {seed}");
    }
}
