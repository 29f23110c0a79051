//! The table of crash points for the one way to replace a history. For every caller and after a
//! power cut at every call, a start finds the old snapshot, logs, id and epochs, or all the new
//! ones and a quarantined copy of the old ones.

use std::error::Error;
use std::sync::Arc;

use zk_proto::Zxid;
use zk_proto::quorum::{ClusterId, HistoryStage, HistoryStatus, HistoryTag};
use zk_storage::memory::{DiskFault, MemoryFileSystem};
use zk_storage::{QuarantineKind, RestoreTarget, StorageConfig, StorageJob, StorageWorker};

use crate::common::{
    EPOCH_1, EPOCH_5, PowerCutSampler, StorageServer, TestState, config, config_with_log_dir,
    data_path, encode_snapshot, quarantined_copies, txn_record, zxids_in_copy,
};
use crate::repair::start_without_leader;
use crate::worker::TestHost;

const OLD_HISTORY: [i64; 2] = [EPOCH_1 + 1, EPOCH_1 + 2];
const NEW_ZXID: i64 = EPOCH_5 + 1;
const OLD_ID: ClusterId = ClusterId(7);
const NEW_ID: ClusterId = ClusterId(8);

type Outcome = Result<(), Box<dyn Error>>;

/// A row of the table.
struct Caller {
    name: &'static str,
    /// Changes the disk before the crash points begin.
    prepare: fn(&MemoryFileSystem),
    replace: fn(&MemoryFileSystem, &StorageConfig) -> Outcome,
    kind: QuarantineKind,
    result: MemberData,
}

/// The data with which a member starts.
#[derive(Debug, PartialEq, Eq)]
struct MemberData {
    zxids: Vec<i64>,
    status: HistoryStatus,
    accepted_epoch: u32,
    current_epoch: u32,
}

fn callers() -> [Caller; 3] {
    [
        Caller {
            name: "SNAP",
            prepare: |_| {},
            replace: receive_snapshot,
            kind: QuarantineKind::Replaced,
            result: MemberData {
                zxids: vec![NEW_ZXID],
                status: status(new_tag(), false),
                accepted_epoch: 6,
                // A start raises it to the epoch of the snapshot.
                current_epoch: 5,
            },
        },
        Caller {
            name: "restore",
            prepare: |_| {},
            replace: restore,
            kind: QuarantineKind::Overwritten,
            result: MemberData {
                zxids: vec![NEW_ZXID],
                status: status(new_tag(), false),
                accepted_epoch: 5,
                current_epoch: 5,
            },
        },
        Caller {
            name: "repair",
            prepare: |disk| disk.put_file(&data_path("currentEpoch"), b"garbage"),
            replace: repair,
            kind: QuarantineKind::Corrupt,
            result: MemberData {
                zxids: vec![],
                status: status(old_tag(), true),
                accepted_epoch: 6,
                current_epoch: 0,
            },
        },
    ]
}

campaign!(stride 29: a_power_cut_at_any_call_leaves_all_old_files_or_all_new_ones);
fn a_power_cut_at_any_call_leaves_all_old_files_or_all_new_ones(stride: usize) {
    let mut sampler = PowerCutSampler::new(stride);
    for config in [config(), config_with_log_dir("/logs")] {
        for caller in callers() {
            let whole = old_disk(&config);
            (caller.prepare)(&whole);
            whole.power_cut(|| true);
            let before = read_member_data(&whole.fork(), &config);
            for call in 0.. {
                let disk = whole.fork();
                disk.fail_at_call(call, DiskFault::PowerOff);
                let is_done = (caller.replace)(&disk, &config).is_ok();
                let check = |disk: &MemoryFileSystem, pattern: &str| {
                    let case = format!("{}, call {call}, {pattern}", caller.name);
                    let found = read_member_data(disk, &config);
                    if is_done || !quarantined_copies(disk, &config).is_empty() {
                        assert_eq!(found, caller.result, "{case}");
                        assert_old_history_is_quarantined(disk, &config, caller.kind, &case);
                    } else {
                        assert_eq!(found, before, "{case}");
                    }
                };
                sampler.check_survival_patterns(&disk, call, check);
                disk.kill_process();
                check(&disk, "killed");
                if is_done {
                    break;
                }
            }
        }
    }
}

#[test]
fn a_restore_without_the_log_directory_does_not_hide_that_it_is_forgotten_later() {
    let disk = MemoryFileSystem::new();
    restore(&disk, &config()).unwrap();
    let mut server = StorageServer::start_with(&disk, config_with_log_dir("/logs")).unwrap();
    server.append([NEW_ZXID + 1]);
    drop(server);
    assert!(StorageServer::start_with(&disk, config()).is_err());
}

fn old_tag() -> HistoryTag {
    HistoryTag::new(OLD_ID, HistoryStage::Proposed(1))
}

fn new_tag() -> HistoryTag {
    HistoryTag::new(NEW_ID, HistoryStage::Unreplicated)
}

fn status(tag: HistoryTag, is_incomplete: bool) -> HistoryStatus {
    HistoryStatus {
        tag: Some(tag),
        is_incomplete,
    }
}

fn old_disk(config: &StorageConfig) -> MemoryFileSystem {
    let disk = MemoryFileSystem::new();
    let mut server = StorageServer::start_with(&disk, config.clone()).unwrap();
    server.write_snapshot();
    server.append(OLD_HISTORY);
    server.recovered.log.close().unwrap();
    let mut epochs = server.recovered.epochs.load().unwrap();
    epochs.set_accepted(6).unwrap();
    epochs.set_history(status(old_tag(), false)).unwrap();
    disk
}

fn new_state() -> TestState {
    let mut state = TestState::sample();
    state.apply(&txn_record(NEW_ZXID, 20));
    state
}

fn receive_snapshot(disk: &MemoryFileSystem, config: &StorageConfig) -> Outcome {
    let server = StorageServer::start_with(disk, config.clone());
    let recovered = server.map_err(|error| format!("{error:?}"))?.recovered;
    let epochs = recovered.epochs.load()?;
    let mut worker = StorageWorker::new(TestHost, recovered.log, Some(epochs));
    worker.lend_snapshot_store(recovered.snapshots);
    worker.perform_job(StorageJob::ReceiveSnapshot {
        tree: (),
        zxid: Zxid(NEW_ZXID),
        tag: Some(new_tag()),
        last_txn: None,
        lost_zxid: None,
    })?;
    worker.feed_snapshot(encode_snapshot(&new_state()).into())?;
    worker.perform_job(StorageJob::InstallSnapshot)?;
    assert_eq!(worker.epochs().unwrap().history().tag, Some(new_tag()));
    Ok(())
}

fn restore(disk: &MemoryFileSystem, config: &StorageConfig) -> Outcome {
    let target = RestoreTarget::open(Arc::new(disk.clone()), config.clone())?;
    Ok(target.write(&new_state(), Zxid(NEW_ZXID), None, NEW_ID)?)
}

fn repair(disk: &MemoryFileSystem, config: &StorageConfig) -> Outcome {
    let mut member = start_without_leader(disk, config)?;
    member.worker.perform_job(StorageJob::AcceptEpoch(6))?;
    Ok(())
}

fn read_member_data(disk: &MemoryFileSystem, config: &StorageConfig) -> MemberData {
    let member = start_without_leader(disk, config).unwrap();
    let epochs = member.worker.epochs().unwrap();
    MemberData {
        status: epochs.history(),
        accepted_epoch: epochs.accepted(),
        current_epoch: epochs.current(),
        zxids: member.history,
    }
}

fn assert_old_history_is_quarantined(
    disk: &MemoryFileSystem,
    config: &StorageConfig,
    kind: QuarantineKind,
    case: &str,
) {
    let [copy] = &quarantined_copies(disk, config)[..] else {
        panic!("{case}: expected one copy");
    };
    assert_eq!(copy.kind, kind, "{case}");
    assert_eq!(zxids_in_copy(disk, copy), OLD_HISTORY, "{case}");
    let id = disk.content(&copy.data_dir.join("version-2/clusterId"));
    let old_id = OLD_ID.to_string();
    assert!(id.unwrap().starts_with(old_id.as_bytes()), "{case}");
    assert_eq!(disk.content(&data_path("intent")), None, "{case}");
}
