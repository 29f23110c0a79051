//! `zk-sim`: runs one or many simulations.
#![expect(clippy::print_stdout, reason = "a command line prints")]
#![expect(
    clippy::disallowed_methods,
    reason = "simulations run in several threads, and the command measures how long they take"
)]

mod shrink;
mod totals;

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::str::FromStr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use clap::{Parser, ValueEnum};
use shrink::minimize_fault_kinds;
use totals::RunTotals;
use zk_sim::{
    FaultKind, FaultKinds, InjectedBug, RecipeWorkload, SimulationOptions, SimulationReport,
    TraceLevel, Violation, run,
};

/// Simulations allocate memory all the time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The time between two lines of progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// Together, this many simulations must reach every state. Otherwise the simulator has lost some
/// of its coverage.
const FULL_COVERAGE_SEEDS_MIN: u64 = 3_000;
/// The number of failed seeds that are printed in detail. The others are only counted.
const FAILURES_SHOWN: usize = 20;

/// Simulates ensembles whose networks, disks and clocks fail, and checks everything that clients
/// see. Each seed is another simulation.
#[derive(Debug, Parser)]
struct Arguments {
    /// Runs the simulation of this seed.
    #[arg(long, required_unless_present = "seeds", conflicts_with = "seeds")]
    seed: Option<u64>,
    /// Runs the simulations of the seeds from A up to, but not including, B.
    #[arg(long, value_name = "A..B")]
    seeds: Option<SeedRange>,
    /// The number of simulations that run at the same time.
    #[arg(long, default_value_t = 1, requires = "seeds")]
    jobs: u32,
    /// Prints every event.
    #[arg(long, requires = "seed")]
    trace: bool,
    /// Runs without faults.
    #[arg(long, conflicts_with = "faults")]
    calm: bool,
    /// Allows only these kinds of faults.
    #[arg(long, value_name = "KIND", value_delimiter = ',')]
    faults: Vec<FaultKind>,
    /// Runs applications that use the recipes, instead of clients that send random requests.
    #[arg(long)]
    recipes: bool,
    /// Runs only this workload of the recipes, instead of those that the seed chooses.
    #[arg(long, requires = "recipes")]
    workload: Option<RecipeWorkload>,
    /// Injects a bug in the servers or the recipes, to test whether the checks find it.
    #[arg(long, value_name = "BUG")]
    inject: Option<InjectedBug>,
    /// If a seed fails, writes the files of its servers to this directory. `zk files txnlog` and
    /// `zk files snapshot` can read them.
    #[arg(long, value_name = "DIR")]
    keep: Option<PathBuf>,
    /// Continues after a seed that fails.
    #[arg(long, requires = "seeds")]
    keep_going: bool,
}

#[derive(Debug, Clone)]
struct SeedRange(Range<u64>);

impl FromStr for SeedRange {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parsed = text.split_once("..").and_then(|(first, end)| {
            let seeds = first.parse().ok()?..end.parse().ok()?;
            (!seeds.is_empty()).then_some(Self(seeds))
        });
        parsed.ok_or_else(|| format!("{text:?}, expected A..B with A below B"))
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    // The report of a simulation contains the message of its panic, so the panic itself prints
    // nothing.
    std::panic::set_hook(Box::new(|_| {}));
    let is_well = match (&arguments.seed, &arguments.seeds) {
        (Some(seed), _) => run_seed(*seed, &arguments),
        (None, Some(seeds)) => run_seed_range(&seeds.0, &arguments),
        (None, None) => unreachable!("clap asks for one of them"),
    };
    if is_well {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

impl Arguments {
    fn simulation_options(&self, trace: TraceLevel) -> SimulationOptions {
        let faults = match (self.calm, &self.faults[..]) {
            (true, _) => FaultKinds::default(),
            (false, []) => FaultKinds::all(),
            (false, kinds) => kinds.iter().copied().collect(),
        };
        SimulationOptions {
            faults,
            injected: self.inject,
            recipes: self.recipes || self.inject.is_some_and(InjectedBug::is_in_recipes),
            workload: self.workload,
            trace,
        }
    }

    /// Whether all kinds of faults and all workloads may occur, and no bug is injected.
    fn allows_full_coverage(&self) -> bool {
        !self.calm && self.faults.is_empty() && self.inject.is_none() && self.workload.is_none()
    }

    /// The command that repeats a run.
    fn reproduction_command(&self, seed: u64, faults: FaultKinds) -> String {
        let kinds: Vec<_> = faults.iter().map(|kind| cli_value_name(&kind)).collect();
        let faults = match faults {
            all if all == FaultKinds::all() => String::new(),
            none if none == FaultKinds::default() => " --calm".into(),
            _ => format!(" --faults {}", kinds.join(",")),
        };
        let inject = self
            .inject
            .map(|bug| format!(" --inject {}", cli_value_name(&bug)));
        let inject = inject.unwrap_or_default();
        let recipes = match self.workload {
            Some(workload) => format!(" --recipes --workload {}", cli_value_name(&workload)),
            None if self.recipes => " --recipes".into(),
            None => String::new(),
        };
        format!("cargo run --release -p zk-sim -- --seed {seed}{recipes}{faults}{inject} --trace")
    }
}

/// The name of a value on the command line.
fn cli_value_name(value: &impl ValueEnum) -> String {
    let value = value.to_possible_value();
    value.expect("no value is hidden").get_name().to_owned()
}

fn run_seed(seed: u64, arguments: &Arguments) -> bool {
    let trace = if arguments.trace {
        TraceLevel::All
    } else {
        TraceLevel::Nothing
    };
    let report = run(seed, arguments.simulation_options(trace));
    let sum = RunTotals::from_report(&report);
    println!("seed {seed}: trace hash {:016x}, {sum}", report.trace_hash);
    print!("{}", report.coverage);
    print_failure(&report, arguments);
    report.violation.is_none()
}

/// If a check failed, prints the violation and how to repeat it.
fn print_failure(report: &SimulationReport, arguments: &Arguments) {
    if report.violation.is_none() {
        return;
    }
    let seed = report.seed;
    let options = arguments.simulation_options(TraceLevel::LastLines);
    let commit = git_commit().unwrap_or_else(|| "an unknown commit".to_owned());
    println!("seed {seed} failed at {commit}");
    print_violation(report, options.faults, arguments);
    let faults = minimize_fault_kinds(report, options);
    let smallest = run(seed, SimulationOptions { faults, ..options });
    println!("last events, with the fewest kinds of faults that still make the check fail:");
    for line in &smallest.last_lines {
        println!("    {line}");
    }
    if faults != options.faults {
        print_violation(&smallest, faults, arguments);
    }
    if let Some(dir) = &arguments.keep {
        save_server_files(&dir.join(format!("seed-{seed}")), &smallest);
    }
}

fn print_violation(report: &SimulationReport, faults: FaultKinds, arguments: &Arguments) {
    let seed = report.seed;
    if let Some(Violation {
        check,
        time,
        description,
    }) = &report.violation
    {
        println!(
            "seed {seed} violates {check} at {}: {description}",
            time.trim()
        );
        println!(
            "repeat with: {}",
            arguments.reproduction_command(seed, faults)
        );
    }
}

/// The commit of the source tree. Only the same code gives the same run for a seed.
fn git_commit() -> Option<String> {
    let mut git = Command::new("git");
    let output = git
        .args(["describe", "--always", "--dirty"])
        .output()
        .ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    Some(text.trim().to_owned()).filter(|commit| !commit.is_empty())
}

/// Writes the files of the servers to a directory.
fn save_server_files(dir: &Path, report: &SimulationReport) {
    for (path, content) in &report.files {
        let path = dir.join(path);
        let parent = path.parent().unwrap_or(dir);
        if let Err(error) = fs::create_dir_all(parent).and_then(|()| fs::write(&path, content)) {
            println!("cannot write {}: {error}", path.display());
            return;
        }
    }
    println!("files of the servers: {}", dir.display());
}

fn run_seed_range(seeds: &Range<u64>, arguments: &Arguments) -> bool {
    let start = Instant::now();
    let sum = run_simulations_in_threads(seeds, arguments, start);
    for report in sum.failed_seeds.values().take(FAILURES_SHOWN) {
        print_failure(report, arguments);
    }
    let took = start.elapsed().as_secs_f64();
    let factor = sum.time.as_secs_f64() / took;
    print!("{}", sum.coverage);
    println!("{sum}, {took:.1} s, {factor:.0} times as fast as real time");
    let never_reached = if arguments.allows_full_coverage() && sum.seeds >= FULL_COVERAGE_SEEDS_MIN
    {
        sum.coverage.unreached_points(arguments.recipes)
    } else {
        Vec::new()
    };
    for state in &never_reached {
        println!("{state:?} was never reached: the simulator no longer tests this state");
    }
    sum.failed_seeds.is_empty() && never_reached.is_empty()
}

/// Runs the simulations in as many threads as requested.
fn run_simulations_in_threads(
    seeds: &Range<u64>,
    arguments: &Arguments,
    start: Instant,
) -> RunTotals {
    let next = AtomicU64::new(seeds.start);
    let state = Mutex::new((RunTotals::default(), start));
    let work = || {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end {
                return;
            }
            let report = run(seed, arguments.simulation_options(TraceLevel::Nothing));
            if let Some(Violation {
                check, description, ..
            }) = &report.violation
            {
                eprintln!("seed {seed} violates {check}: {description}");
            }
            let sum = RunTotals::from_report(&report);
            let mut state = state.lock().expect("nobody panics with the lock");
            let (all, reported) = &mut *state;
            all.add(sum);
            if !all.failed_seeds.is_empty() && !arguments.keep_going {
                next.store(seeds.end, Ordering::Relaxed);
            }
            if reported.elapsed() >= PROGRESS_INTERVAL {
                *reported = Instant::now();
                eprintln!("{all}, {:?}", start.elapsed());
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..arguments.jobs.max(1) {
            scope.spawn(work);
        }
    });
    let (sum, _) = state.into_inner().expect("nobody panics with the lock");
    sum
}
