//! The leader commits a membership only if a quorum is known to work under its lines.

use super::*;

const JOINING: ServerId = ServerId(2);

/// An ensemble of one voter, and a server that observes it.
fn with_one_voter() -> CoreEnsemble {
    let mut ensemble = with_reconfig_enabled(1, 1);
    ensemble.settings.voters_min = 1;
    ensemble.restart_all();
    ensemble
}

/// A request with all lines of the membership.
fn members_request(lines: &[String]) -> Request {
    Request::Reconfig(zk_proto::Reconfig {
        joining: None,
        leaving: None,
        new_members: Some(lines.join(",")),
        current_config: Zxid(-1),
    })
}

/// Checks that the leader refuses the line in both forms of a reconfig, and logs this server.
#[track_caller]
fn assert_refused(ensemble: &mut CoreEnsemble, line: &str, server: ServerId) {
    let (leader, mut client) = ensemble.connect_to_leader();
    let before = ensemble.disk(leader).config.clone().unwrap();
    let (key, _) = line.split_once('=').unwrap();
    let others = before.servers().iter();
    let mut lines: Vec<_> = others
        .map(|(id, old)| format!("server.{id}={old}"))
        .collect();
    lines.retain(|old| !old.starts_with(key));
    lines.push(line.into());
    for request in [reconfig_request(Some(line), None), members_request(&lines)] {
        ensemble.warnings.clear();
        let reply = ensemble.call(&mut client, request);
        assert_eq!(reply, Err(ErrorCode::NEW_CONFIG_NO_QUORUM), "{line}");
        let warning = QuorumWarning::ReconfigRefused([server.0].into());
        assert_eq!(ensemble.warnings, [(leader, warning)], "{line}");
    }
    assert_eq!(ensemble.disk(leader).config, Some(before));
}

#[test]
fn a_new_voter_counts_only_with_the_host_with_which_it_has_started() {
    for is_observer in [true, false] {
        let mut ensemble = with_one_voter();
        if !is_observer {
            let (_, mut client) = ensemble.connect_to_leader();
            ensemble.call_ok(&mut client, remove_server_request(JOINING));
            ensemble.restart_all();
            ensemble.assert_state(JOINING, ServerState::Following);
        }
        for host in ["127.0.0.8", "typo", "0.0.0.0"] {
            let line = participant_line(JOINING).replace("127.0.0.1", host);
            assert_refused(&mut ensemble, &line, JOINING);
        }
    }
}

#[test]
fn an_observer_that_the_quorum_needs_keeps_its_ports() {
    let line = participant_line(JOINING).replace(":3002:", ":3008:");
    assert_refused(&mut with_one_voter(), &line, JOINING);
}

#[test]
fn a_voter_that_the_quorum_needs_gets_no_other_host() {
    let mut ensemble = with_reconfig_enabled(2, 0);
    for server in ensemble.ids() {
        for (right, wrong) in [("127.0.0.1", "typo"), (";", ";typo:")] {
            let line = participant_line(server).replace(right, wrong);
            assert_refused(&mut ensemble, &line, server);
        }
    }
}

#[test]
fn a_voter_that_the_quorum_does_not_need_can_be_absent_or_get_another_host() {
    let mut ensemble = with_reconfig_enabled(3, 0);
    let [follower, _] = ensemble.follower_array();
    let (_, mut client) = ensemble.connect_to_leader();
    let moved = participant_line(follower).replace("127.0.0.1", "elsewhere");
    ensemble.call_ok(&mut client, reconfig_request(Some(&moved), None));
    ensemble.call_ok(&mut client, add_voter_request(ServerId(4)));
}

#[test]
fn a_voter_that_the_quorum_needs_can_get_other_ports_and_another_name_of_its_host() {
    for (old, new) in [("127.0.0.1", "localhost"), (":300", ":390")] {
        let mut ensemble = with_reconfig_enabled(2, 0);
        let [follower] = ensemble.follower_array();
        let (_, mut client) = ensemble.connect_to_leader();
        let line = participant_line(follower).replace(old, new);
        ensemble.call_ok(&mut client, reconfig_request(Some(&line), None));
        ensemble.create(&mut client, "/after");
    }
}

#[test]
fn a_line_with_a_secure_client_port_is_refused() {
    let mut ensemble = with_reconfig_enabled(3, 0);
    let (leader, mut client) = ensemble.connect_to_leader();
    let line = participant_line(leader) + ";2281";
    let reply = ensemble.call(&mut client, reconfig_request(Some(&line), None));
    assert_eq!(reply, Err(ErrorCode::BAD_ARGUMENTS));
}

#[test]
fn the_remaining_voters_must_have_a_quorum_that_is_connected() {
    let mut ensemble = with_reconfig_enabled(3, 0);
    let [down, leaving] = ensemble.follower_array();
    ensemble.kill(down);
    ensemble.run_until_idle();
    let (_, mut client) = ensemble.connect_to_leader();
    let reply = ensemble.call(&mut client, remove_server_request(leaving));
    assert_eq!(reply, Err(ErrorCode::NEW_CONFIG_NO_QUORUM));
}

/// With TLS or Kerberos between the members, every new server begins as an observer.
#[test]
fn an_ensemble_of_one_makes_its_observer_a_voter() {
    let mut ensemble = with_one_voter();
    let (_, mut client) = ensemble.connect_to_leader();
    ensemble.create(&mut client, "/kept");
    ensemble.send_and_deliver(&mut client, add_voter_request(JOINING));
    ensemble.run_for(TICK * 10);
    ensemble.assert_voters(&[1, 2]);
    assert_eq!(ensemble.followers().len(), 1);
    assert!(ensemble.has_node(JOINING, "/kept"));
}
