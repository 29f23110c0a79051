//! `cargo xtask`: everything that needs built binaries or other tools than Rust.
#![expect(clippy::print_stdout, reason = "a command line prints")]
#![expect(clippy::disallowed_methods, reason = "reads clocks and writes files")]

mod api;
mod cargo;
mod soak;
mod suites;
mod tools;

use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::time::Duration;

use anyhow::Result;
use clap::Parser;

use crate::cargo::{BINARIES_DIR_VARIABLE, SUITES_PROFILE, build_binaries, run_command};
use crate::suites::Suite;

/// Builds the binaries from the current source, and tests or measures them.
#[derive(Debug, Parser)]
#[command(bin_name = "cargo xtask")]
enum Task {
    /// Runs a suite of tests that `cargo test` leaves out.
    Test {
        suite: Suite,
        /// Arguments for `cargo nextest run`, such as a part of a test's name or `--no-capture`.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Fails if the public API of client, recipes or test kit differs from its public-api.txt.
    Api {
        /// Write the present API into these files.
        #[arg(long)]
        record: bool,
    },
    /// Repeats the long campaigns with new seeds. Ctrl-C stops it at any time.
    Soak {
        /// No campaign begins after this time, such as `30m`. The build does not count.
        #[arg(long = "for", value_parser = humantime::parse_duration)]
        duration: Duration,
        /// The first seed, to repeat a run.
        #[arg(long)]
        seed: Option<u64>,
    },
    /// Compares with other servers and libraries, and writes docs/benchmarks.md.
    Bench {
        /// The Cargo profile of the binaries.
        #[arg(long, default_value = "release")]
        profile: String,
        /// Arguments for `zk-benches`. `help` lists them.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Counts the server's instructions for five operations, and fails if a count has grown.
    Instructions {
        /// Measure this binary instead of a release build of the current source.
        #[arg(long)]
        server: Option<PathBuf>,
        /// `--record` accepts the counts. `--tree-sizes 1000 1000000` counts writes with snapshots.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
}

fn main() -> ExitCode {
    match run_task(Task::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run_task(task: Task) -> Result<()> {
    match task {
        Task::Test { suite, arguments } => suites::run_suite(suite, &arguments),
        Task::Api { record } => api::check_api(record),
        Task::Soak { duration, seed } => soak::run_campaigns(duration, seed),
        Task::Bench { profile, arguments } => {
            tools::require_tools(&[tools::APACHE, tools::CURATOR, tools::KAZOO])?;
            // In one build, the features of the benchmarks would change the measured binaries.
            build_binaries(&profile, &["zk-benches"])?;
            let binaries = build_binaries(&profile, &["zk-server", "zk"])?;
            let mut benchmark = Command::new(binaries.join("zk-benches"));
            run_command(
                benchmark
                    .env(BINARIES_DIR_VARIABLE, &binaries)
                    .args(arguments),
            )
        }
        Task::Instructions { server, arguments } => {
            tools::require_tools(&[tools::VALGRIND, tools::REAL_TIME_PRIORITY])?;
            let server = match server {
                Some(server) => std::path::absolute(server)?,
                None => build_binaries("release", &["zk-server"])?.join("zk-server"),
            };
            let binaries = build_binaries(SUITES_PROFILE, &["zk-benches"])?;
            let mut benchmark = Command::new(binaries.join("zk-benches"));
            benchmark.args(["instructions", "--server"]).arg(server);
            run_command(benchmark.args(arguments))
        }
    }
}
