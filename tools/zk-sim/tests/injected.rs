//! The checks find every injected bug. The test prints how many simulations that has taken.
#![expect(clippy::unwrap_used, clippy::print_stdout, reason = "a test")]

use std::cell::Cell;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use clap::ValueEnum as _;
use zk_sim::{
    FaultKinds, InjectedBug, SimulationOptions, TraceLevel, Violation, check_failovers,
    check_stalls, run,
};

/// A bug must be found within this number of simulations.
const SEEDS_MAX: u64 = 2_000;
/// These seeds of the scripts pass without a bug.
const SCRIPTED_SEEDS_MAX: u64 = 33;
const THREADS: usize = 2;

thread_local! {
    /// Whether this thread runs a simulation, which can panic because of an injected bug.
    static IS_RUNNING_SIMULATION: Cell<bool> = const { Cell::new(false) };
}

#[test]
fn every_injected_bug_of_the_servers_is_found_within_two_thousand_seeds() {
    assert_bugs_found(false);
}

#[test]
fn every_injected_bug_of_the_recipes_is_found_by_its_own_check() {
    assert_bugs_found(true);
}

fn assert_bugs_found(of_recipes: bool) {
    // The report of a simulation contains the message of its panic, so the panic itself prints
    // nothing. The hook belongs to the whole process, so it still prints the panics of other tests.
    let hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if !IS_RUNNING_SIMULATION.get() {
            hook(panic);
        }
    }));
    let mut bugs = InjectedBug::value_variants().to_vec();
    bugs.retain(|bug| bug.is_in_recipes() == of_recipes);
    let (next, found) = (AtomicUsize::new(0), Mutex::new(Vec::new()));
    let work = || {
        while let Some(&bug) = bugs.get(next.fetch_add(1, Ordering::Relaxed)) {
            let result = find_injected_bug(bug);
            found.lock().unwrap().push((bug, result));
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(work);
        }
    });
    let found = found.into_inner().unwrap();
    for (bug, found) in &found {
        match found {
            Some((simulations, violation)) => {
                println!("{bug:?}: {simulations} simulations, {violation:.120}")
            }
            None => println!("{bug:?}: not found"),
        }
    }
    let missed: Vec<_> = found.iter().filter(|(_, found)| found.is_none()).collect();
    assert!(missed.is_empty(), "{missed:?}");
}

/// The number of simulations until the bug was found, and the violation in the last of them.
/// A bug in the recipes counts only if the check of the broken promise finds it.
fn find_injected_bug(bug: InjectedBug) -> Option<(u64, String)> {
    if let Some(check) = bug.scripted_check() {
        let script = if check == "C11" {
            check_stalls
        } else {
            check_failovers
        };
        return (0..SCRIPTED_SEEDS_MAX).find_map(|seed| {
            let violation = script(seed, Some(bug)).err()?;
            (violation.check == check).then_some((seed + 1, violation.description))
        });
    }
    let (workload, expected_check) = match bug {
        // This bug also delays confirmations, which other checks can notice.
        InjectedBug::ExpiryPausedTooLong => (None, Some("C8")),
        _ => bug.workload_and_check().unzip(),
    };
    let options = SimulationOptions {
        faults: FaultKinds::all(),
        injected: None,
        recipes: bug.is_in_recipes(),
        workload,
        trace: TraceLevel::Nothing,
    };
    (0..SEEDS_MAX).find_map(|seed| {
        let found = violation_for_seed(
            seed,
            SimulationOptions {
                injected: Some(bug),
                ..options
            },
        )
        .filter(|found| expected_check.is_none_or(|check| check == found.check))?;
        let without = violation_for_seed(seed, options);
        assert_eq!(without, None, "seed {seed} without a bug");
        Some((seed + 1, format!("{}: {}", found.check, found.description)))
    })
}

fn violation_for_seed(seed: u64, options: SimulationOptions) -> Option<Violation> {
    IS_RUNNING_SIMULATION.set(true);
    let report = run(seed, options);
    IS_RUNNING_SIMULATION.set(false);
    report.violation
}
