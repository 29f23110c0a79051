//! The benchmarks. `cargo xtask bench` builds and starts this binary.
//!
//! Without a subcommand, one run measures [`recipes`], [`servers`], [`failover`], [`stalls`] and
//! [`scale`], and writes the [`report`]. Its template, `report.md.in`, describes each measurement.
#![expect(clippy::print_stdout, reason = "a binary that prints tables")]
#![expect(clippy::disallowed_methods, reason = "starts processes, measures time")]

mod chart;
mod client_loops;
mod deployment;
mod etcd;
mod failover;
mod flushes;
mod hostile;
mod instructions;
mod loop_disk;
mod packet_filter;
mod postgres;
mod recipes;
mod report;
mod results;
mod scale;
mod servers;
mod stability;
mod stalls;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::{Parser, Subcommand};
use rustix::process::{Resource, getrlimit, setrlimit};

use crate::loop_disk::{JournaledFileSystem, LoopDisk};
use crate::recipes::agents::Agents;
use crate::results::BenchmarkResults;

/// Single runs can differ by a factor of three, so the report shows the median of this many.
const RUNS: usize = 3;

/// Measures servers and recipes, and writes docs/benchmarks.md and the tables of README.md.
/// This takes about an hour on an idle machine.
#[derive(Debug, Parser)]
#[command(bin_name = "cargo xtask bench")]
struct BenchOptions {
    #[command(subcommand)]
    command: Option<BenchCommand>,
    /// Only test that the benchmarks work, with tiny loads. The report goes to target/benchmarks
    #[arg(long, global = true)]
    quick: bool,
    /// Run only measurements whose progress line contains TEXT, such as "jobs", "recipe-",
    /// "service", "tree" or "zk-server". Commas separate alternatives. The report goes to
    /// target/benchmarks
    #[arg(long, global = true, value_name = "TEXT")]
    only: Option<String>,
    /// The number of znodes in the large tree
    #[arg(long, global = true, default_value_t = 3_000_000)]
    znodes: usize,
    /// The directory for the data of the servers, on the disk to measure. If the default directory
    /// has no journal, the servers use ext4 with a journal on a loop device in it
    #[arg(long = "data", global = true, default_value_os_t = scratch_directory())]
    data_directory: PathBuf,
}

#[derive(Debug, Subcommand)]
enum BenchCommand {
    /// Print how much each attack delays a well-behaved client
    Hostile {
        /// The length of each of the three phases of an attack
        #[arg(long, default_value_t = 3)]
        seconds: u64,
        /// Attack Apache's server instead of zk-server
        #[arg(long)]
        apache: bool,
    },
    /// Write the snapshot of the large tree into a dataDir
    WriteTree { data_dir: PathBuf },
    /// Fail if three servers hold an election under stress
    Stability(stability::StabilityOptions),
    /// Fail if a batch of the log costs more than one flush on ext4 or XFS
    Flushes,
    /// Started by `cargo xtask instructions`
    #[command(hide = true)]
    Instructions(instructions::InstructionOptions),
    #[command(hide = true)]
    RecipeAgent(recipes::RustAgent),
}

fn main() -> Result<()> {
    let mut options = BenchOptions::parse();
    std::fs::create_dir_all(&options.data_directory)?;
    let _disk = options.move_data_to_journal()?;
    // Servers and load generators inherit this limit.
    let mut open_files = getrlimit(Resource::Nofile);
    open_files.current = open_files.maximum;
    setrlimit(Resource::Nofile, open_files)?;
    match &options.command {
        None => measure_and_report(&options),
        Some(BenchCommand::Hostile { seconds, apache }) => {
            hostile::print_attack_table(&options, options.scale_seconds(*seconds), *apache)
        }
        Some(BenchCommand::WriteTree { data_dir }) => scale::write_tree(&options, data_dir),
        Some(BenchCommand::Stability(args)) => stability::check_leader_stays(&options, args),
        Some(BenchCommand::Flushes) => flushes::check_flushes_per_batch(&options),
        Some(BenchCommand::Instructions(options)) => instructions::count_instructions(options),
        Some(BenchCommand::RecipeAgent(agent)) => agent.measure_recipe(),
    }
}

fn measure_and_report(options: &BenchOptions) -> Result<()> {
    let mut results = BenchmarkResults::new(options.only.clone());
    report::record_environment(options, &mut results)?;
    let agents = Agents::build()?;
    recipes::job_queue::measure_all(options, &agents, &mut results);
    recipes::measure_all(options, &agents, &mut results);
    recipes::service::measure_all(options, &agents, &mut results);
    for measure_part in [
        servers::measure_all,
        failover::measure_all,
        stalls::measure_all,
        scale::measure_all,
    ] {
        // An interrupted run keeps the parts that it has finished.
        report::write_files(options, &results)?;
        measure_part(options, &mut results);
    }
    report::write_files(options, &results)?;
    results.ensure_no_failures()
}

impl BenchOptions {
    /// Mounts a file system with a journal for the data, if the default directory has none. Syncs
    /// cost less without a journal than they do in production.
    fn move_data_to_journal(&mut self) -> Result<Option<LoopDisk>> {
        let times_disk = !matches!(
            self.command,
            Some(
                BenchCommand::Flushes
                    | BenchCommand::WriteTree { .. }
                    | BenchCommand::Instructions(_)
                    | BenchCommand::RecipeAgent(_)
            )
        );
        let is_default = self.data_directory == scratch_directory();
        if !times_disk || !is_default || loop_disk::has_journal(&self.data_directory)? {
            return Ok(None);
        }
        let disk = LoopDisk::mount(&self.data_directory, "data", JournaledFileSystem::Ext4);
        let disk = disk.context("cannot mount ext4 with a journal: run as root, or pass --data")?;
        disk.directory().clone_into(&mut self.data_directory);
        Ok(Some(disk))
    }

    /// A duration, which `--quick` shortens.
    const fn scale_seconds(&self, seconds: u64) -> Duration {
        Duration::from_millis(seconds * if self.quick { 50 } else { 1000 })
    }

    /// A number of znodes or sessions, which `--quick` reduces.
    const fn scale_count(&self, count: usize) -> usize {
        count.div_ceil(if self.quick { 200 } else { 1 })
    }
}

fn repository_root() -> &'static Path {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2);
    root.expect("this crate is tools/benches")
}

/// The directory with Apache ZooKeeper and Curator.
fn jars_directory() -> String {
    zk_tests::other_jars_directory().unwrap_or_else(|| "/usr/share/java".to_owned())
}

fn scratch_directory() -> PathBuf {
    repository_root().join("target/benchmarks")
}

/// Runs a binary that must succeed, and returns its standard output.
fn read_output(command: &mut std::process::Command) -> Result<String> {
    let output = command.output();
    let output = output.map_err(|error| anyhow::anyhow!("cannot run {command:?}: {error}"))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?} failed: {errors}");
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

/// Runs `work` with each input at the same time.
fn run_in_threads<I: Send, T: Send>(
    inputs: impl Iterator<Item = I>,
    work: impl Fn(I) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    std::thread::scope(|scope| {
        let threads = Vec::from_iter(inputs.map(|input| scope.spawn(|| work(input))));
        let results = threads.into_iter().map(|thread| thread.join());
        results
            .map(|result| result.expect("the work does not panic"))
            .collect()
    })
}
