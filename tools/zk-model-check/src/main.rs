//! `zk-model-check`: explores an abstraction of Zab within small bounds (ADR 24).
//!
//! The production types decide: `MembershipState`, `HistoryGuard`, `Election` and `Quorums`. The
//! model replaces the rest. A log is a list of zxids, and a link is a queue of packets.
//!
//! One epoch runs at a time. A server that has accepted a newer epoch ignores the older leader, so
//! each later action of that leader could also have happened earlier.
#![expect(clippy::print_stdout, reason = "a command line prints")]

mod election;
mod epoch;
mod mistakes;
mod model;
mod scenario;
mod server;
#[cfg(test)]
mod tests;
mod transfer;

use std::process::ExitCode;

use clap::{Parser, ValueEnum as _};

use model::EnsembleModel;
use scenario::{Bounds, Rule, Scenario};

/// The checker copies states all the time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Explores an abstraction of Zab, with small bounds and one order of votes. Each leader must have
/// all commits, and each connected quorum with intact data must elect a leader
#[derive(Debug, Parser)]
struct Args {
    /// The scenarios to check [default: all]
    scenarios: Vec<Scenario>,
    /// Remove this rule, to see whether the check notices
    #[arg(long, value_name = "RULE")]
    without: Option<Rule>,
    /// Do not demand progress
    #[arg(long)]
    only_safety: bool,
    /// Use only these bounds: elections, reconfigs, writes, crashes and mistakes, as in 2,2,1,1,0
    #[arg(long)]
    bounds: Option<Bounds>,
}

fn main() -> ExitCode {
    let mut args = Args::parse();
    if args.scenarios.is_empty() {
        args.scenarios = Scenario::value_variants().to_vec();
    }
    for scenario in args.scenarios {
        let chosen = args.bounds.map(|bounds| vec![bounds]);
        for bounds in chosen.unwrap_or_else(|| scenario.full_bounds()) {
            println!("{scenario}: {bounds}");
            let mut model = EnsembleModel::new(scenario, bounds, args.without);
            if args.only_safety {
                model = model.only_safety();
            }
            let result = model.check();
            println!("{result}");
            if result.counterexample.is_some() {
                return ExitCode::FAILURE;
            }
        }
    }
    ExitCode::SUCCESS
}
