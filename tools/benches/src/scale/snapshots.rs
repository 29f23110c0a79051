//! Measures writes until every member has written a snapshot by its own schedule.

use std::fs;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use zk_tests::{Ensemble, wait_until};

use super::writers::{WritePattern, WriteWindow, WritingSessions, connect_sessions};
use super::{STEP_TIMEOUT, TreeSubject};
use crate::deployment::Deployment;
use crate::results::{BenchmarkResults, to_millis};

const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The server writes a snapshot under this name, and renames it at the end.
const PARTIAL_PREFIX: &str = "partial.snapshot.";

/// A time in which the same members write a snapshot.
#[derive(Debug)]
struct SnapshotPhase {
    start: Instant,
    end: Instant,
    writing_sids: Vec<u8>,
}

pub(super) fn measure_writes(
    _: &TreeSubject<'_>,
    servers: &mut Deployment,
    results: &mut BenchmarkResults,
) -> Result<()> {
    let ensemble = &servers.ensemble;
    wait_until("no member writes a snapshot", STEP_TIMEOUT, || {
        writing_sids(ensemble).is_empty()
    });
    let load = WritingSessions::start(connect_sessions(&ensemble.addresses())?, WritePattern::FULL);
    let phases = watch_snapshots(ensemble, &load);
    let windows = load.stop()?;
    let phases = phases?;

    let (idle, writing): (Vec<_>, Vec<_>) = phases
        .iter()
        .partition(|phase| phase.writing_sids.is_empty());
    for (name, phases) in [("without", &idle), ("during", &writing)] {
        let rate = windows_per_second(phases, &windows) * WritePattern::FULL.window_writes as f64;
        results.record_value(&format!("{name}_per_second"), rate);
    }
    let (delayed, others): (Vec<_>, Vec<_>) = windows
        .iter()
        .partition(|window| writing.iter().any(|phase| phase.overlaps(window)));
    results.record_value("without_wait_ms", to_millis(longest_wait(&others)));
    results.record_value("during_wait_ms", to_millis(longest_wait(&delayed)));
    results.record_value("seconds", total_seconds(&writing));
    let mut overlapping = writing;
    overlapping.retain(|phase| phase.writing_sids.len() > 1);
    results.record_value("overlap_seconds", total_seconds(&overlapping));
    Ok(())
}

/// Returns when each member has finished a snapshot, or when the load has failed.
fn watch_snapshots(ensemble: &Ensemble, load: &WritingSessions) -> Result<Vec<SnapshotPhase>> {
    let started = Instant::now();
    let mut awaited_sids = ensemble.sids();
    let mut phases = Vec::new();
    let mut phase_start = started;
    let mut phase_sids = Vec::new();
    while !awaited_sids.is_empty() && !load.has_failed() {
        ensure!(
            started.elapsed() < STEP_TIMEOUT,
            "the members {awaited_sids:?} have written no snapshot"
        );
        thread::sleep(POLL_INTERVAL);
        let sids = writing_sids(ensemble);
        if sids != phase_sids {
            awaited_sids.retain(|sid| sids.contains(sid) || !phase_sids.contains(sid));
            let now = Instant::now();
            phases.push(SnapshotPhase {
                start: std::mem::replace(&mut phase_start, now),
                end: now,
                writing_sids: std::mem::replace(&mut phase_sids, sids),
            });
        }
    }
    Ok(phases)
}

fn writing_sids(ensemble: &Ensemble) -> Vec<u8> {
    let mut sids = ensemble.sids();
    sids.retain(|&sid| {
        let files = fs::read_dir(ensemble.data_dir(sid).join("version-2"));
        let mut files = files.into_iter().flatten().flatten();
        files.any(|file| {
            file.file_name()
                .to_string_lossy()
                .starts_with(PARTIAL_PREFIX)
        })
    });
    sids
}

impl SnapshotPhase {
    fn overlaps(&self, window: &WriteWindow) -> bool {
        window.sent_at < self.end && self.start < window.answered_at
    }
}

fn windows_per_second(phases: &[&SnapshotPhase], windows: &[WriteWindow]) -> f64 {
    let is_answered_in_phase = |window: &&WriteWindow| {
        phases
            .iter()
            .any(|phase| (phase.start..phase.end).contains(&window.answered_at))
    };
    windows.iter().filter(is_answered_in_phase).count() as f64 / total_seconds(phases)
}

fn longest_wait(windows: &[&WriteWindow]) -> Duration {
    let waits = windows
        .iter()
        .map(|window| window.answered_at - window.sent_at);
    waits.max().unwrap_or_default()
}

fn total_seconds(phases: &[&SnapshotPhase]) -> f64 {
    let durations = phases.iter().map(|phase| phase.end - phase.start);
    durations.sum::<Duration>().as_secs_f64()
}
