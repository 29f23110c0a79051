//! Measures what large trees and many waiters cost.

mod creates;
mod directory;
mod ensemble;
mod fixed_server;
mod snapshots;
mod standalone;
mod tree;
mod waiters;
mod writers;

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use procfs::process::Process;
use zk_tests::ServerKind;

use crate::deployment::Deployment;
use crate::results::BenchmarkResults;
use crate::{BenchOptions, RUNS};
use tree::GeneratedTree;

/// The longest time of a start, a synchronization or a wait for snapshots.
const STEP_TIMEOUT: Duration = Duration::from_mins(5);

/// A kind of server with a tree. It is one column of the report.
struct TreeSubject<'a> {
    options: &'a BenchOptions,
    product: &'static str,
    kind: ServerKind,
    tree: GeneratedTree,
}

type MeasureFn = fn(&TreeSubject<'_>, &mut Deployment, &mut BenchmarkResults) -> Result<()>;
type StartFn = fn(&TreeSubject<'_>, &mut BenchmarkResults) -> Result<Deployment>;

pub(crate) fn write_tree(options: &BenchOptions, data_dir: &Path) -> Result<()> {
    let tree = GeneratedTree::new(options.scale_count(options.znodes));
    tree.write_snapshot(data_dir).map(drop)
}

pub(crate) fn measure_all(options: &BenchOptions, results: &mut BenchmarkResults) {
    for _ in 0..options.scale_count(RUNS) {
        measure_each_once(options, results);
    }
}

/// The measurements that make the tree or the log much longer come last.
fn measure_each_once(options: &BenchOptions, results: &mut BenchmarkResults) {
    let znodes = options.scale_count(options.znodes);
    let [ours, apache] = [
        ("zk-server", ServerKind::Ours),
        ("Apache", ServerKind::Apache),
    ]
    .map(|(product, kind)| TreeSubject {
        options,
        product,
        kind,
        tree: GeneratedTree::new(znodes),
    });
    let load: (_, StartFn) = ("tree-load", standalone::start_server);
    let backup: (_, MeasureFn) = ("tree-backup", standalone::measure_backup);
    let creates: (_, MeasureFn) = ("tree-creates-1", creates::measure_creates);
    ours.measure_deployment(load, &[backup, creates], results);
    apache.measure_deployment(load, &[creates], results);
    let replicated: [(_, MeasureFn); _] = [
        ("tree-killed-leader", ensemble::measure_killed_leader),
        ("tree-paused-leader", ensemble::measure_paused_leader),
        ("tree-snapshots", snapshots::measure_writes),
        ("tree-creates-3", creates::measure_creates),
    ];
    ours.measure_deployment(("tree-join", ensemble::start_members), &replicated, results);

    results.run_measurement("zk-server", "replay", |results| {
        creates::measure_replay(options, results)
    });
    results.run_measurement("zk-server", "read", |results| {
        fixed_server::compare_reads(options, results)
    });
    results.run_measurement("zk-server", "directory", |results| {
        directory::measure_growth(znodes, results)
    });
    waiters::measure_all(options, results);
}

impl TreeSubject<'_> {
    /// Measures the start of servers, and then runs `measurements` on them. The servers start again
    /// after a failure, and not at all if the filter excludes everything.
    fn measure_deployment(
        &self,
        (start_name, start): (&str, StartFn),
        measurements: &[(&str, MeasureFn)],
        results: &mut BenchmarkResults,
    ) {
        let mut running = None;
        results.run_measurement(self.product, start_name, |results| {
            running = Some(start(self, results)?);
            Ok(())
        });
        for (name, measure) in measurements {
            results.run_measurement(self.product, name, |results| {
                let start_unrecorded = || start(self, &mut BenchmarkResults::new(None));
                let mut servers = running.take().map_or_else(start_unrecorded, Ok)?;
                measure(self, &mut servers, results)?;
                running = Some(servers);
                Ok(())
            });
        }
    }

    /// Prepares servers with empty data directories.
    fn prepare_servers(&self, size: usize) -> Deployment {
        let heap = format!("-Xmx{}m", 1024 + self.tree.znodes() / 1024);
        Deployment::new(self.options, self.kind, size, &heap)
    }
}

/// The user and system time of all threads of a process.
fn cpu_time(pid: u32) -> Result<Duration> {
    let stat = Process::new(pid.cast_signed())?.stat()?;
    let millis = (stat.utime + stat.stime) * 1000 / procfs::ticks_per_second();
    Ok(Duration::from_millis(millis))
}
