//! Observers of either kind learn from a follower of either kind, and none of them from the leader.

use zk_proto::{CreateMode, Request};
use zk_testkit::raw::{get_data, sync};
use zk_tests::{Ensemble, EnsembleSettings, ServerKind, ServerMode, check_members, create};

use crate::common::{WAIT_MAX, connect, create_persistent};
use ServerKind::{Apache, Ours};

const OBSERVER_SIDS: [u8; 2] = [3, 4];

/// Two voters, so that there is one follower, and an observer of each kind.
fn start_ensemble(voters: ServerKind) -> Ensemble {
    let settings = EnsembleSettings::new(&[voters; 2])
        .with_observer(Ours)
        .with_observer(Apache)
        .set("observerMasterPort", "2191");
    Ensemble::start(&settings)
}

fn assert_follower_has_observers(ensemble: &Ensemble) {
    let is_follower = |sid: &u8| ensemble.status(*sid).unwrap().mode == ServerMode::Follower;
    let follower = ensemble.sids().into_iter().find(is_follower).unwrap();
    for observer in OBSERVER_SIDS {
        let master = ensemble.mntr_stats(observer).number("observer_master_id");
        assert_eq!(master, i64::from(follower), "master of observer {observer}");
    }
    assert_eq!(ensemble.mntr_stats(follower).number("synced_observers"), 2);
}

/// Begins a session at one observer, moves it to every other member and back, and writes
/// everywhere.
fn move_session_between_members(ensemble: &Ensemble, path: &str) {
    let [first, second] = OBSERVER_SIDS;
    let mut client = connect(ensemble.address(first));
    client
        .call_ok(create(path, Some(b"seen"), CreateMode::Ephemeral))
        .unwrap();
    for sid in [second, 1, 2, first] {
        client = ensemble.move_session(&client, sid);
        let beside = format!("{path}-seen-by-{sid}");
        client.call_ok(sync(path)).unwrap();
        client.call_ok(get_data(path)).unwrap();
        create_persistent(&mut client, &beside, Some(b"seen"));
    }
    client.call_ok(Request::CloseSession).unwrap();
}

#[test]
fn observers_learn_from_a_follower_of_ours() {
    check_observers_of_follower(Ours);
}

#[test]
fn observers_learn_from_a_follower_of_apache() {
    check_observers_of_follower(Apache);
}

fn check_observers_of_follower(voters: ServerKind) {
    let mut ensemble = start_ensemble(voters);
    assert_follower_has_observers(&ensemble);
    move_session_between_members(&ensemble, "/first");
    // Observers that were down get the transactions that they lack.
    ensemble.kill_each(&OBSERVER_SIDS);
    let mut client = connect(ensemble.address(1));
    for n in 0..20 {
        let path = format!("/meanwhile-{n}");
        create_persistent(&mut client, &path, Some(b"seen"));
    }
    client.call_ok(Request::CloseSession).unwrap();
    ensemble.spawn_each(&OBSERVER_SIDS);
    ensemble.wait_until_all_serve(WAIT_MAX);
    assert_follower_has_observers(&ensemble);
    move_session_between_members(&ensemble, "/second");
    check_members(&ensemble, &[]);
}
