//! The leader commits no membership with a voter that may not work under its line.

use super::*;
use crate::ReconfigRefusal;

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

/// Checks that the leader refuses the line in both forms of a reconfig, and logs this reason.
#[track_caller]
fn assert_refused(ensemble: &mut CoreEnsemble, line: &str, reason: &ReconfigRefusal) {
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
        let warning = QuorumWarning::ReconfigRefused(reason.clone());
        assert_eq!(ensemble.warnings, [(leader, warning)], "{line}");
    }
    assert_eq!(ensemble.disk(leader).config, Some(before));
}

#[test]
fn a_server_becomes_a_voter_only_under_the_line_with_which_it_has_started() {
    for is_observer in [true, false] {
        let mut ensemble = with_one_voter();
        if !is_observer {
            let (_, mut client) = ensemble.connect_to_leader();
            ensemble.call_ok(&mut client, remove_server_request(JOINING));
            ensemble.restart_all();
            ensemble.assert_state(JOINING, ServerState::Following);
        }
        let reason = ReconfigRefusal::OtherLine {
            server: JOINING,
            own_line: own_line(JOINING).into(),
        };
        for (right, wrong) in [
            ("127.0.0.1", "127.0.0.8"),
            (":2002:", ":2008:"),
            (":3002:", ":3008:"),
            (";4002", ";4008"),
            (";4002", ";typo:4002"),
        ] {
            let line = participant_line(JOINING).replace(right, wrong);
            assert_refused(&mut ensemble, &line, &reason);
        }
    }
}

#[test]
fn a_server_that_is_not_connected_becomes_no_voter_even_if_the_others_are_a_quorum() {
    let mut ensemble = with_reconfig_enabled(3, 1);
    ensemble.kill(ServerId(4));
    ensemble.run_until_idle();
    for server in [ServerId(4), ServerId(5)] {
        let reason = ReconfigRefusal::NotConnected { server };
        assert_refused(&mut ensemble, &participant_line(server), &reason);
    }
}

#[test]
fn a_voter_gets_no_other_host() {
    let mut ensemble = with_reconfig_enabled(3, 0);
    for server in ensemble.ids() {
        for (right, wrong) in [("127.0.0.1", "typo"), (";", ";typo:")] {
            let line = participant_line(server).replace(right, wrong);
            assert_refused(
                &mut ensemble,
                &line,
                &ReconfigRefusal::HostChanges { server },
            );
        }
    }
}

#[test]
fn a_voter_that_the_quorum_needs_gets_no_other_ports() {
    let mut ensemble = with_reconfig_enabled(2, 0);
    for server in ensemble.ids() {
        let line = participant_line(server).replace(":300", ":390");
        assert_refused(&mut ensemble, &line, &ReconfigRefusal::NoQuorum);
    }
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
