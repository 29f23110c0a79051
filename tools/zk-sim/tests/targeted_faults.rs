//! The targeted disk faults of the FAST'18 study: no server serves wrong data, and the ensemble
//! recovers from every case with one corrupt member. The contributors' guide shows the results.

use std::collections::BTreeMap;

use zk_sim::{TargetedOutcome, run_targeted_faults};

#[test]
fn one_corrupt_member_recovers_and_more_recover_or_stop() {
    let runs_all = std::env::var_os("ZK_SIM_ALL_CASES").is_some();
    let mut rows = BTreeMap::<_, [usize; 3]>::new();
    let mut reasons = BTreeMap::<_, usize>::new();
    for case in run_targeted_faults(if runs_all { 1 } else { 17 }).unwrap() {
        let members = if case.corrupt_members > 1 {
            "2 or 3"
        } else {
            "0 or 1"
        };
        let [tolerated, repaired, stopped] = rows.entry((members, case.group.clone())).or_default();
        match &case.outcome {
            TargetedOutcome::Tolerated => *tolerated += 1,
            TargetedOutcome::Repaired => *repaired += 1,
            TargetedOutcome::OldIdStopped => {
                assert_eq!((case.corrupt_members, &*case.group), (2, "file clusterId"));
                *stopped += 1;
            }
            TargetedOutcome::Stopped(reason) => {
                assert!(case.corrupt_members > 1, "{case:?}");
                assert!(reason.contains("has lost data"), "{case:?}");
                *stopped += 1;
                *reasons.entry(reason.clone()).or_default() += 1;
            }
        }
    }
    let mut table = "| Corrupt members | Fault | Tolerated | Repaired | Stopped safely |\n\
                     |---|---|---|---|---|\n"
        .to_owned();
    for ((members, group), [tolerated, repaired, stopped]) in rows {
        // The number of these cases changes with every change to the storage.
        if group.starts_with("power cut") {
            println!("{group}: {repaired} repaired");
            assert!(repaired > 100 && tolerated == 0);
        } else {
            table += &format!("| {members} | {group} | {tolerated} | {repaired} | {stopped} |\n");
        }
    }
    println!("{table}");
    for (reason, count) in reasons {
        println!("{count} stopped: {reason}");
    }
    let guide = include_str!("../../../docs/contributors/testing.md");
    for row in table.lines() {
        let is_sample = !runs_all && row.starts_with("| 2 or 3 | log entries");
        assert!(is_sample || guide.contains(row), "testing.md lacks {row}");
    }
}
