//! Runs the worlds of the first seeds: no check fails, each world has enough faults, and the same
//! seed gives the same run.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use clap::ValueEnum as _;
use zk_sim::{
    CoveragePoint, FaultKinds, PlantedBug, RecipeWorkload, TraceLevel, WorldOptions, run,
};

const SEED_COUNT: u64 = 100;
const THREADS: usize = 2;

fn world_options(recipes: bool) -> WorldOptions {
    WorldOptions {
        faults: FaultKinds::all(),
        planted: None,
        recipes,
        workload: None,
        trace: TraceLevel::Nothing,
    }
}

#[test]
fn some_seeds_with_and_without_recipes_run_twice_give_the_same_traces_and_violate_nothing() {
    assert_seeds_deterministic(0..3, false);
    // The first world whose clients use the extensions.
    assert_seeds_deterministic(10_000_000_000..10_000_000_001, false);
    // These two worlds are small. The suite `sim` also runs larger ones.
    assert_seeds_deterministic(2..4, true);
}

#[test]
fn each_workload_of_the_recipes_has_a_planted_bug() {
    let bugs = PlantedBug::value_variants().iter();
    let tested: Vec<_> = bugs
        .filter_map(|bug| Some(bug.workload_and_check()?.0))
        .collect();
    for workload in RecipeWorkload::value_variants() {
        assert!(tested.contains(workload), "{workload:?}");
    }
}

#[test]
#[ignore = "long: cargo xtask test sim"]
fn a_hundred_seeds_run_twice_give_the_same_traces_and_violate_nothing() {
    assert_seeds_deterministic(0..SEED_COUNT, false);
}

#[test]
#[ignore = "long: cargo xtask test sim"]
fn fifty_seeds_with_recipes_run_twice_give_the_same_traces_and_violate_nothing() {
    assert_seeds_deterministic(0..SEED_COUNT / 2, true);
}

#[test]
#[ignore = "long: cargo xtask test sim"]
fn seeds_that_failed_once_do_not_fail_again() {
    let seeds = include_str!("../seeds.txt").lines();
    for line in seeds.filter(|line| !line.starts_with('#')) {
        let (seed, found) = line.split_once(' ').unwrap();
        let options = world_options(found.starts_with("--recipes"));
        let report = run(seed.parse().unwrap(), options);
        assert_eq!(
            report.violation, None,
            "seed {seed}, which once found: {found}"
        );
    }
}

/// The command `zk-sim` requires all states only from runs of thousands of worlds.
#[test]
#[ignore = "long: cargo xtask test sim"]
fn the_first_seeds_restart_after_a_snapshot_transfer_and_lose_data() {
    let mut missing = vec![
        CoveragePoint::RestartAfterSnap,
        CoveragePoint::MajorityLostDisks,
        CoveragePoint::DamageSetAside,
        CoveragePoint::StoppedOnWrongVolume,
        CoveragePoint::ConfigCorrected,
        CoveragePoint::EvidentLoss,
        CoveragePoint::SilentLoss,
        CoveragePoint::ArbitraryFiles,
        CoveragePoint::UnexpectedlyEmpty,
    ];
    for seed in 0..SEED_COUNT {
        let never_reached = run(seed, world_options(false))
            .coverage
            .unreached_points(false);
        missing.retain(|state| never_reached.contains(state));
        if missing.is_empty() {
            return;
        }
    }
    panic!("no world reached {missing:?}");
}

fn assert_seeds_deterministic(seeds: Range<u64>, recipes: bool) {
    let next = AtomicU64::new(seeds.start);
    let work = || {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end {
                return;
            }
            assert_deterministic(seed, recipes);
        }
    };
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..THREADS).map(|_| scope.spawn(work)).collect();
        for worker in workers {
            worker.join().expect("no seed fails");
        }
    });
}

fn assert_deterministic(seed: u64, recipes: bool) {
    let report = run(seed, world_options(recipes));
    let again = run(seed, world_options(recipes));
    assert_eq!(report, again, "two runs of seed {seed} differ");
    assert_eq!(report.violation, None, "seed {seed}");
    assert!(report.faults >= 10, "seed {seed}: {}", report.faults);
    let time = report.time;
    let least = Duration::from_secs(if recipes { 25 } else { 60 });
    assert!(time >= least, "seed {seed}: {time:?}");
}
