//! Small bounds of the check, and the faults that it must find when their rules are removed.

use clap::ValueEnum as _;
use stateright::Model as _;
use zk_proto::ServerId;

use crate::model::{Action, EnsembleModel, Violation};
use crate::scenario::{Rule, Scenario};
use crate::transfer::TransferMode;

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
fn an_old_file_splits_the_ensemble_unless_the_history_wins() {
    let removed = Some(Rule::HistoryWinsOverFile);
    let model = model(Scenario::Grown, [0, 0, 1, 1, 1], removed).only_safety();
    assert_eq!(find_violation(model), Some(Violation::CommitLost));
}

#[test]
fn a_learner_can_skip_a_membership_unless_the_leader_sends_it_first() {
    let removed = Some(Rule::ActiveBeforeHistory);
    let model = model(Scenario::Missed, [2, 1, 0, 1, 0], removed).only_safety();
    assert_eq!(find_violation(model), Some(Violation::CommitLost));
}

/// Only server 5 knows that the reconfig is committed. Server 4 votes for server 1, and then learns
/// that server 1 is no voter. Server 1 must not keep server 3 waiting until `initLimit`.
#[test]
fn a_removed_voter_stops_leading_when_its_supporter_has_changed_its_vote() {
    let synchronize = |id| Action::Synchronize(ServerId(id), TransferMode::Diff);
    let receive = |id| Action::ReceivePacket(ServerId(id));
    let actions = [
        synchronize(1),
        receive(1),
        synchronize(4),
        receive(4),
        synchronize(5),
        receive(5),
        Action::ProposeReconfig(1),
        receive(1),
        receive(4),
        receive(5),
        Action::Commit,
        receive(5),
        Action::EndEpoch,
    ];
    let model = model(Scenario::Move, [0, 1, 0, 0, 0], None);
    let mut state = model.init_states().remove(0);
    for action in actions {
        state = model.next_state(&state, action).unwrap();
    }
    let election = Action::ElectWithoutFaults([1, 3, 4, 5].map(ServerId).to_vec());
    let last_state = model.next_state(&state, election);
    assert_eq!(last_state.and_then(|state| state.violation), None);
}
