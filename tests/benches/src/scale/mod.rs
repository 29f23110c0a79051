//! Measures what large trees and many waiters cost. The template `report.md.in` describes each
//! measurement.

mod creates;
mod directory;
mod ensemble;
mod fixed_server;
mod report;
mod snapshots;
mod standalone;
mod tree;
mod waiters;
mod writers;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use procfs::process::Process;
use zk_tests::ServerKind;

use crate::BenchOptions;
use crate::deployment::Deployment;
use crate::results::BenchmarkResults;
pub(crate) use report::render_recorded_section;
use tree::GeneratedTree;

/// The longest time of a start, a synchronization or a wait for snapshots.
const STEP_TIMEOUT: Duration = Duration::from_secs(10 * 60);

#[derive(Debug, Args)]
pub(crate) struct ScaleOptions {
    /// The number of znodes in each tree
    #[arg(default_values_t = [3_000_000])]
    znodes: Vec<usize>,
    /// Also measure Apache's server with each tree
    #[arg(long)]
    apache: bool,
    /// The number of children to which the directory grows
    #[arg(long, default_value_t = 10_000_000)]
    children: usize,
    /// Add the results to those in tests/benches/scale.json, and show them in docs/benchmarks.md
    #[arg(long, conflicts_with = "quick")]
    record: bool,
    /// Measure nothing, and write the snapshot of the first tree into this dataDir
    #[arg(long, value_name = "DIR", conflicts_with = "record")]
    write_tree: Option<PathBuf>,
}

/// A kind of server with a tree. It is one column of the report.
struct TreeSubject<'a> {
    options: &'a BenchOptions,
    kind: ServerKind,
    tree: GeneratedTree,
}

type MeasureFn = fn(&TreeSubject<'_>, &mut Deployment, &mut BenchmarkResults) -> Result<()>;
type StartFn = fn(&TreeSubject<'_>, &mut BenchmarkResults) -> Result<Deployment>;

pub(crate) fn measure_and_report(options: &BenchOptions, args: &ScaleOptions) -> Result<()> {
    let sizes = args.znodes.iter();
    let mut trees = sizes.map(|&znodes| GeneratedTree::new(options.scale_count(znodes)));
    if let Some(data_dir) = &args.write_tree {
        let tree = trees.next().context("no size")?;
        return tree.write_snapshot(data_dir).map(drop);
    }
    let environment = report::describe_environment(options)?;
    let mut results = BenchmarkResults::new(options.only.clone());
    for tree in trees {
        let apache = args.apache.then_some(ServerKind::Apache);
        for kind in [ServerKind::Ours].into_iter().chain(apache) {
            let subject = TreeSubject {
                options,
                kind,
                tree,
            };
            subject.measure_all(&mut results);
        }
    }
    results.run_measurement("zk-server", "replay", |results| {
        creates::measure_replay(options, results)
    });
    results.run_measurement("zk-server", "read", |results| {
        fixed_server::compare_reads(options, results)
    });
    results.run_measurement("zk-server", "directory", |results| {
        directory::measure_growth(options.scale_count(args.children), results)
    });
    waiters::measure_all(options, &mut results);
    report::write_files(&results, &environment, args.record)?;
    results.ensure_no_failures()
}

impl TreeSubject<'_> {
    /// The measurements that make the tree or the log much longer come last.
    fn measure_all(&self, results: &mut BenchmarkResults) {
        let mut alone: Vec<(_, MeasureFn)> = vec![("creates-1", creates::measure_creates)];
        if self.kind == ServerKind::Ours {
            alone.insert(0, ("backup", standalone::measure_backup));
        }
        self.measure_deployment(("load", standalone::start_server), &alone, results);
        let replicated: [(_, MeasureFn); _] = [
            ("killed-leader", ensemble::measure_killed_leader),
            ("paused-leader", ensemble::measure_paused_leader),
            ("snapshots", snapshots::measure_writes),
            ("creates-3", creates::measure_creates),
        ];
        self.measure_deployment(("join", ensemble::start_members), &replicated, results);
    }

    /// Measures the start of servers, and then runs `measurements` on them. The servers start again
    /// after a failure, and not at all if the filter excludes everything.
    fn measure_deployment(
        &self,
        (start_name, start): (&str, StartFn),
        measurements: &[(&str, MeasureFn)],
        results: &mut BenchmarkResults,
    ) {
        let column = report::column_name(self.kind, self.tree.znodes());
        let mut running = None;
        results.run_measurement(&column, start_name, |results| {
            running = Some(start(self, results)?);
            Ok(())
        });
        for (name, measure) in measurements {
            results.run_measurement(&column, name, |results| {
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
