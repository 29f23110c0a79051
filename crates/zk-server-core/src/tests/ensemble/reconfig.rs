//! Changes of the membership, while all servers work.

use super::*;

#[test]
fn clients_read_the_membership_in_the_tree() {
    let mut ensemble = CoreEnsemble::with_leader(3, 1);
    let mut client = ensemble.connect(ServerId(2));
    let read = ensemble.call(&mut client, get_data_request("/zookeeper/config", false));
    let Ok(Response::Data(Some(text), stat)) = read else {
        panic!("{read:?}");
    };
    assert_eq!(text, ensemble.config.to_string());
    assert!(text.ends_with(b"version=0"));
    assert_eq!((stat.version, stat.mzxid), (-1, Zxid::ZERO));
    ensemble.assert_converged();
}

#[test]
fn a_first_leader_gives_the_membership_its_version() {
    let ensemble = with_reconfig_enabled(3, 1);
    for id in ensemble.ids() {
        let config = ensemble.disk(id).config.as_ref().unwrap();
        assert_eq!(config.version(), Zxid::of_epoch(1), "{id}");
        assert_eq!(config.servers(), ensemble.config.servers());
    }
}

/// The role in a server's own file applies until the server receives a newer membership, as in
/// `Learner.processReconfig`.
#[test]
fn a_learner_takes_its_role_from_its_own_config_file() {
    let mut ensemble = with_reconfig_enabled(3, 1);
    let odd = ServerId(4);
    ensemble.kill(odd);
    let config = &mut ensemble.disk_mut(odd).config;
    let edited = config.take().unwrap().to_string();
    let edited = edited.replace(":observer", ":participant");
    *config = Some(edited.parse().unwrap());
    ensemble.start_and_run(odd, TICK * 10);
    assert_eq!(ensemble.roles_left, []);
    assert!(ensemble.core(odd).is_serving());
    ensemble.assert_state(odd, ServerState::Following);
}

#[test]
fn a_reconfig_needs_write_permission_on_the_membership() {
    let mut ensemble = with_reconfig_enabled(3, 0);
    ensemble.core_config.skip_acl = false;
    ensemble.restart_all();
    for id in ensemble.ids() {
        let mut client = ensemble.connect(id);
        let refused = ensemble.call(&mut client, reconfig_request(None, Some("1")));
        assert_eq!(refused, Err(ErrorCode::NO_AUTH), "{id}");
    }
    ensemble.assert_converged();
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let mut client = ensemble.connect(ServerId(1));
    let refused = ensemble.call(&mut client, reconfig_request(None, Some("1")));
    assert_eq!(refused, Err(ErrorCode::RECONFIG_DISABLED));
}

#[test]
fn a_reconfig_on_a_connection_that_the_session_has_left_is_refused() {
    let mut ensemble = with_reconfig_enabled(4, 0);
    let (leader, followers) = (ensemble.leader(), ensemble.followers());
    let mut old = ensemble.connect(leader);
    let moved = ensemble.resume(followers[0], &old);
    assert_eq!(moved.session, old.session);
    ensemble.send_and_deliver(&mut old, remove_server_request(followers[1]));
    assert!(ensemble.is_closed(&old));
    ensemble.assert_voters(&[1, 2, 3, 4]);
}

#[test]
fn a_reconfig_needs_no_other_reconfig_in_progress() {
    let mut ensemble = with_reconfig_enabled(3, 2);
    let mut client = ensemble.connect(ensemble.leader());
    ensemble.faults.slow_disks = true;
    let first = ensemble.send(&mut client, add_voter_request(ServerId(4)));
    let second = ensemble.send(&mut client, add_voter_request(ServerId(5)));
    ensemble.resume_disks();
    assert!(ensemble.find_reply(&client, first).unwrap().0.err.is_ok());
    let refused = ensemble.find_reply(&client, second).unwrap().0.err;
    assert_eq!(refused, ErrorCode::RECONFIG_IN_PROGRESS);
    ensemble.run_for(Duration::from_millis(300));
    ensemble.assert_voters(&[1, 2, 3, 4]);
}

/// This server never acknowledges the reconfig. As soon as it learns that it no longer votes, it
/// leaves its role and returns as an observer.
#[test]
fn a_reconfig_that_needs_a_server_that_has_just_become_an_observer_blocks_no_writes() {
    let mut ensemble = with_reconfig_enabled(4, 0);
    let [late, first, second] = ensemble.follower_array();
    let (leader, mut client) = ensemble.connect_to_leader();
    ensemble.faults.silent = BTreeSet::from([late]);
    let demote = reconfig_request(Some(&observer_line(late)), None);
    ensemble.call_ok(&mut client, demote);
    let others = format!("{first},{second}");
    let needs_it = reconfig_request(Some(&participant_line(late)), Some(&others));
    ensemble.send_and_deliver(&mut client, needs_it);
    ensemble.faults.silent.clear();
    ensemble.run_for(Duration::from_secs(5));
    ensemble.assert_voters(&[late.0.min(leader.0), late.0.max(leader.0)]);
}

#[test]
fn after_a_follower_is_removed_the_others_form_the_quorum() {
    let mut ensemble = with_reconfig_enabled(4, 0);
    let removed = ensemble.followers()[0];
    let server = ensemble.followers()[1];
    let mut client = ensemble.connect(server);
    let made = ensemble.call(&mut client, remove_server_request(removed));
    let Ok(Response::Data(Some(text), stat)) = made else {
        panic!("{made:?}");
    };
    assert!(!text.is_empty());
    assert_eq!(stat.version, -1);
    ensemble.assert_voters_without(removed);
    ensemble.kill(removed);
    ensemble.kill(server);
    ensemble.run_for(Duration::from_millis(300));
    ensemble.assert_voters_without(removed);
}

#[test]
fn a_reconfig_makes_an_observer_a_voter() {
    let mut ensemble = with_reconfig_enabled(3, 1);
    let mut client = ensemble.connect(ensemble.leader());
    ensemble.call_ok(&mut client, add_voter_request(ServerId(4)));
    ensemble.run_for(Duration::from_millis(300));
    ensemble.assert_voters(&[1, 2, 3, 4]);
    ensemble.assert_state(ServerId(4), ServerState::Following);
    // Two of four are no quorum.
    ensemble.kill_all(ensemble.followers().into_iter().take(2));
    ensemble.run_for(Duration::from_secs(1));
    for id in ensemble.ids() {
        assert!(
            !ensemble.is_up(id) || !ensemble.core(id).is_serving(),
            "{id}"
        );
    }
}

#[test]
fn a_removed_leader_is_replaced_by_a_voter() {
    let mut ensemble = with_reconfig_enabled(4, 0);
    let old = ensemble.leader();
    let server = ensemble.followers()[0];
    let mut client = ensemble.connect(server);
    let xid = ensemble.send_and_deliver(&mut client, remove_server_request(old));
    assert!(ensemble.find_reply(&client, xid).is_some());
    ensemble.run_for(Duration::from_millis(300));
    assert_ne!(ensemble.leader(), old);
    ensemble.kill(old);
    ensemble.assert_voters_without(old);
}

#[test]
fn a_leader_that_loses_its_weight_is_replaced_by_a_server_with_weight() {
    let mut ensemble = with_reconfig_enabled(3, 0);
    let (old, mut client) = ensemble.connect_to_leader();
    let [heavy, light] = ensemble.follower_array();
    let lines = Vec::from_iter(ensemble.ids().into_iter().map(participant_line)).join(",");
    let request = Request::Reconfig(zk_proto::Reconfig {
        joining: None,
        leaving: None,
        new_members: Some(format!(
            "{lines},group.1=1:2:3,weight.{old}=0,weight.{light}=0"
        )),
        current_config: Zxid(-1),
    });
    let xid = ensemble.send_and_deliver(&mut client, request);
    assert!(ensemble.find_reply(&client, xid).unwrap().0.err.is_ok());
    ensemble.run_for(Duration::from_millis(300));
    assert_eq!(ensemble.leader(), heavy);
}

#[test]
fn a_leader_whose_address_changes_is_replaced() {
    let mut ensemble = with_reconfig_enabled(3, 0);
    let (old, mut client) = ensemble.connect_to_leader();
    let moved = participant_line(old).replace(&format!(":{}:", 2000 + old.0), ":2999:");
    let xid = ensemble.send_and_deliver(&mut client, reconfig_request(Some(&moved), None));
    assert!(ensemble.find_reply(&client, xid).is_some());
    ensemble.run_for(Duration::from_millis(300));
    assert_ne!(ensemble.leader(), old);
    ensemble.assert_voters(&[1, 2, 3]);
}
