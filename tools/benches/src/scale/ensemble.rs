//! Measures how members return to an ensemble of three.

use std::fs;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use zk_testkit::raw::{RawClient, set_data};
use zk_tests::Ensemble;

use super::tree::SNAPSHOT_ZXID;
use super::writers::{
    WritePattern, WritingSessions, connect_sessions, create_written_znodes, write_windows,
};
use super::{STEP_TIMEOUT, TreeSubject};
use crate::deployment::{Deployment, resident_mib};
use crate::results::{BenchmarkResults, to_mib};

/// This member starts with the tree, and receives a snapshot nevertheless.
const RECEIVER: u8 = 1;
/// This member starts without data.
const JOINER: u8 = 2;
/// This member wins the first election, because it has the highest id.
const FIRST_LEADER: u8 = 3;
/// With this setting, a leader sends a snapshot to every learner.
const FORCE_SNAPSHOT_KEY: &str = "forceSnapshotSync";
/// The followers are paused for less time than they need to suspect a failure.
const FOLLOWER_PAUSE: Duration = Duration::from_millis(300);
/// The killed leader misses more transactions than its successor keeps in memory.
const MISSED_WINDOWS: usize = 12;

/// Starts the members in two steps, each of which transfers one snapshot.
pub(super) fn start_members(
    subject: &TreeSubject<'_>,
    results: &mut BenchmarkResults,
) -> Result<Deployment> {
    let mut servers = prepare_members(subject)?;
    let ensemble = &mut servers.ensemble;
    ensemble.spawn_each(&[FIRST_LEADER, RECEIVER]);
    ensemble.wait_until_serving(&[RECEIVER, FIRST_LEADER], STEP_TIMEOUT);
    ensure!(
        count_sent_snapshots(ensemble, FIRST_LEADER) > 0,
        "member {RECEIVER} has received no snapshot"
    );
    thread::sleep(subject.options.scale_seconds(5));
    let tree_mib = resident_mib(ensemble.process(FIRST_LEADER).pid())?;
    let receiver = ensemble.process(RECEIVER);
    let peak_mib = to_mib(receiver.peak_memory_bytes());
    results.record_value("receiver_peak_mib", peak_mib);
    results.record_value("receiver_peak_ratio", peak_mib / tree_mib);
    results.record_value("receiver_later_mib", resident_mib(receiver.pid())?);
    measure_return(ensemble, JOINER, results);
    create_written_znodes(ensemble.address(FIRST_LEADER))?;
    Ok(servers)
}

fn prepare_members(subject: &TreeSubject<'_>) -> Result<Deployment> {
    let mut servers = subject.prepare_servers(3);
    let ensemble = &mut servers.ensemble;
    let init_limit = (STEP_TIMEOUT.as_secs() / 2).to_string();
    for sid in ensemble.sids() {
        ensemble.configure(sid, |settings| settings.set("initLimit", &init_limit));
        if subject.options.quick {
            ensemble.configure(sid, |settings| settings.set("snapCount", "2000"));
        }
    }
    ensemble.configure(FIRST_LEADER, |settings| {
        settings.set(FORCE_SNAPSHOT_KEY, "true")
    });
    for sid in [RECEIVER, FIRST_LEADER] {
        let data_dir = ensemble.data_dir(sid);
        subject.tree.write_snapshot(data_dir)?;
        for name in ["version-2/acceptedEpoch", "version-2/currentEpoch"] {
            fs::write(data_dir.join(name), SNAPSHOT_ZXID.epoch().to_string())?;
        }
    }
    Ok(servers)
}

pub(super) fn measure_killed_leader(
    subject: &TreeSubject<'_>,
    servers: &mut Deployment,
    results: &mut BenchmarkResults,
) -> Result<()> {
    let ensemble = &mut servers.ensemble;
    let leader = ensemble.wait_until_all_serve(STEP_TIMEOUT);
    ensure!(leader == FIRST_LEADER, "the leader has changed too early");
    let load = WritingSessions::start(connect_sessions(&ensemble.addresses())?, WritePattern::FULL);
    thread::sleep(subject.options.scale_seconds(1));
    load.stop()?;
    kill_with_uncommitted_end(ensemble, leader)?;
    ensemble.configure(leader, |settings| settings.set(FORCE_SNAPSHOT_KEY, "false"));

    let successor = ensemble.wait_until_serving(&ensemble.other_sids(leader), STEP_TIMEOUT);
    let snapshots_before = count_sent_snapshots(ensemble, successor);
    write_windows(ensemble.address(successor), MISSED_WINDOWS)?;
    let sessions = connect_sessions(&[ensemble.address(successor)])?;
    let load = WritingSessions::start(sessions, WritePattern::LIGHT);
    measure_return(ensemble, leader, results);
    load.stop()?;
    let transfer = if count_sent_snapshots(ensemble, successor) > snapshots_before {
        "SNAP"
    } else if has_truncated(ensemble, leader)? {
        "TRUNC"
    } else {
        "DIFF"
    };
    results.record_text("transfer", transfer.to_owned());
    Ok(())
}

/// Records the time from the end of a pause until the old leader answers a write. The write waits
/// during the pause, like those of the load, so the old leader may log it without a quorum.
pub(super) fn measure_paused_leader(
    subject: &TreeSubject<'_>,
    servers: &mut Deployment,
    results: &mut BenchmarkResults,
) -> Result<()> {
    let ensemble = &mut servers.ensemble;
    let leader = ensemble.wait_until_all_serve(STEP_TIMEOUT);
    let mut client = RawClient::connect(ensemble.address(leader), STEP_TIMEOUT)?;
    let load = WritingSessions::start(
        connect_sessions(&ensemble.addresses())?,
        WritePattern::LIGHT,
    );
    thread::sleep(subject.options.scale_seconds(1));
    ensemble.pause(leader);
    let writer = thread::spawn(move || client.call_ok(set_data("/", b"")));
    thread::sleep(subject.options.scale_seconds(2));
    ensemble.resume(leader);
    let resumed_at = Instant::now();
    writer.join().expect("the writer does not panic")?;
    results.record_value("seconds", resumed_at.elapsed().as_secs_f64());
    load.stop().map(drop)
}

/// A leader under load often has transactions in its log that no follower has received. To bring
/// that about, the leader receives more writes than the sockets to its paused followers hold.
fn kill_with_uncommitted_end(ensemble: &mut Ensemble, leader: u8) -> Result<()> {
    let sessions = connect_sessions(&[ensemble.address(leader)])?;
    let followers = ensemble.other_sids(leader);
    followers.iter().for_each(|sid| ensemble.pause(*sid));
    let _burst = WritingSessions::start(sessions, WritePattern::BURST);
    thread::sleep(FOLLOWER_PAUSE);
    ensemble.kill(leader);
    followers.iter().for_each(|sid| ensemble.resume(*sid));
    Ok(())
}

/// Starts a member, and records the time until it serves.
fn measure_return(ensemble: &mut Ensemble, sid: u8, results: &mut BenchmarkResults) {
    ensemble.spawn(sid);
    let started = Instant::now();
    ensemble.wait_until_all_serve(STEP_TIMEOUT);
    let seconds = started.elapsed().as_secs_f64();
    results.record_value("seconds", seconds);
    if let Some(load_seconds) = results.value_of_same_product("tree-load.seconds") {
        results.record_value("ratio", seconds / load_seconds);
    }
}

/// The server quarantines the dropped transactions.
fn has_truncated(ensemble: &Ensemble, sid: u8) -> Result<bool> {
    let mut files = fs::read_dir(ensemble.data_dir(sid).join("version-2"))?.flatten();
    Ok(files.any(|file| file.file_name().to_string_lossy().ends_with(".truncated")))
}

fn count_sent_snapshots(ensemble: &Ensemble, leader: u8) -> i64 {
    ensemble.mntr_stats(leader).number("snap_count")
}
