//! Small bounds of the check, and the faults that it must find when their rules are removed.

use clap::ValueEnum as _;

use crate::model::{EnsembleModel, Violation};
use crate::scenario::{Rule, Scenario};

fn model(scenario: Scenario, bounds: [u8; 5], removed_rule: Option<Rule>) -> EnsembleModel {
    EnsembleModel::new(scenario, bounds.into(), removed_rule)
}

#[track_caller]
fn assert_passes(scenario: Scenario, bounds: [u8; 5]) {
    let result = model(scenario, bounds, None).check();
    println!("{scenario}, {bounds:?}:\n{result}");
    assert!(result.counterexample.is_none());
}

fn find_violation(model: EnsembleModel) -> Option<Violation> {
    let counterexample = model.check().counterexample;
    counterexample.map(|(violation, _)| violation)
}

#[test]
fn three_servers_pass_one_reconfig_and_one_mistake() {
    assert_passes(Scenario::Two, [0, 1, 1, 0, 1]);
    assert_passes(Scenario::Weights, [0, 1, 1, 0, 1]);
}

#[test]
#[ignore = "takes a minute: cargo xtask test sim"]
fn every_scenario_passes_small_bounds() {
    for &scenario in Scenario::value_variants() {
        assert_passes(scenario, [0, 1, 1, 1, 0]);
    }
    assert_passes(Scenario::Two, [1, 1, 1, 0, 1]);
    assert_passes(Scenario::Grown, [0, 0, 1, 1, 1]);
}

#[test]
fn a_voter_must_vote_for_a_server_that_has_weight_only_in_a_newer_membership() {
    let removed = Some(Rule::VoteForAnnouncedWeight);
    let model = model(Scenario::Weights, [0, 1, 1, 0, 1], removed);
    assert_eq!(find_violation(model), Some(Violation::NoLeader));
}

#[test]
#[ignore = "takes seconds: cargo xtask test sim"]
fn an_old_file_splits_the_ensemble_unless_the_history_wins() {
    let removed = Some(Rule::HistoryWinsOverFile);
    let model = model(Scenario::Grown, [0, 0, 1, 1, 1], removed).only_safety();
    assert_eq!(find_violation(model), Some(Violation::CommitLost));
}

#[test]
#[ignore = "takes half a minute: cargo xtask test sim"]
fn a_learner_can_skip_a_membership_unless_the_leader_sends_it_first() {
    let removed = Some(Rule::ActiveBeforeHistory);
    let model = model(Scenario::Missed, [2, 1, 0, 1, 0], removed).only_safety();
    assert_eq!(find_violation(model), Some(Violation::CommitLost));
}
