//! Runs the simulations of the first seeds: no check fails, each simulation has enough faults, and
//! the same seed gives the same run.

use std::time::Duration;

use clap::ValueEnum as _;
use zk_sim::{
    CoveragePoint, FaultKinds, InjectedBug, RecipeWorkload, SimulationOptions, SimulationReport,
    TraceLevel, run,
};

fn simulation_options(recipes: bool) -> SimulationOptions {
    SimulationOptions {
        faults: FaultKinds::all(),
        injected: None,
        recipes,
        workload: None,
        trace: TraceLevel::Nothing,
    }
}

#[test]
fn a_seed_that_runs_twice_gives_the_same_trace() {
    let without_recipes = (0..6).map(|seed| (seed, false));
    let with_recipes = (0..5).map(|seed| (seed, true));
    for (seed, recipes) in without_recipes.chain(with_recipes) {
        let report = run_and_check(seed, recipes);
        let again = run(seed, simulation_options(recipes));
        assert_eq!(report, again, "two runs of seed {seed} differ");
    }
}

#[test]
fn each_workload_of_the_recipes_has_an_injected_bug() {
    let bugs = InjectedBug::value_variants().iter();
    let tested: Vec<_> = bugs
        .filter_map(|bug| Some(bug.workload_and_check()?.0))
        .collect();
    for workload in RecipeWorkload::value_variants() {
        assert!(tested.contains(workload), "{workload:?}");
    }
}

#[test]
fn fifty_seeds_with_recipes_violate_nothing() {
    for seed in 0..50 {
        run_and_check(seed, true);
    }
}

#[test]
fn schedules_often_follow_the_correction_of_a_clock() {
    let options = SimulationOptions {
        workload: Some(RecipeWorkload::CronJob),
        ..simulation_options(true)
    };
    let has_correction = |&seed: &u64| {
        let report = run(seed, options);
        assert_eq!(report.violation, None, "seed {seed}");
        let never_reached = report.coverage.unreached_points(true);
        !never_reached.contains(&CoveragePoint::RecipeClockCorrected)
    };
    assert_eq!((0..40).filter(has_correction).take(3).count(), 3);
}

/// The command `zk-sim` requires all states only from runs of thousands of simulations.
#[test]
fn a_hundred_seeds_violate_nothing_and_cover_snapshot_transfers_and_lost_data() {
    let mut missing = vec![
        CoveragePoint::RestartAfterSnap,
        CoveragePoint::MajorityLostDisks,
        CoveragePoint::CorruptionQuarantined,
        CoveragePoint::StoppedOnWrongVolume,
        CoveragePoint::ConfigCorrected,
        CoveragePoint::EvidentLoss,
        CoveragePoint::SilentLoss,
        CoveragePoint::ArbitraryFiles,
        CoveragePoint::UnexpectedlyEmpty,
        CoveragePoint::Backpressure,
        CoveragePoint::Fragmentation,
        CoveragePoint::SlowTransfer,
        CoveragePoint::SnapshotAwaited,
        CoveragePoint::TreeFull,
    ];
    for seed in 0..100 {
        let never_reached = run_and_check(seed, false).coverage.unreached_points(false);
        missing.retain(|state| never_reached.contains(state));
    }
    assert!(missing.is_empty(), "no simulation reached {missing:?}");
}

fn run_and_check(seed: u64, recipes: bool) -> SimulationReport {
    let report = run(seed, simulation_options(recipes));
    assert_eq!(report.violation, None, "seed {seed}");
    assert!(report.faults >= 10, "seed {seed}: {}", report.faults);
    let time = report.time;
    let least = Duration::from_secs(if recipes { 25 } else { 60 });
    assert!(time >= least, "seed {seed}: {time:?}");
    report
}
