//! Sessions that the whole ensemble knows, and clients that move between servers.

use super::*;

#[test]
fn a_session_on_a_follower_is_kept_alive_by_its_pings() {
    let mut ensemble = CoreEnsemble::with_leader(3, 1);
    for id in ensemble.ids() {
        let mut client = ensemble.connect(id);
        ensemble.call_ok(&mut client, create_ephemeral_request(&format!("/e{id}")));
        for _ in 0..6 {
            ensemble.run_for(Duration::from_millis(1_500));
            ensemble.send(&mut client, Request::Ping);
        }
        assert!(ensemble.has_node(id, &format!("/e{id}")));
    }
}

/// The leader's pings may wait until the follower's disk has written the transactions before them.
#[test]
fn a_follower_reports_its_sessions_even_without_a_ping_from_the_leader() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let follower = ensemble.followers()[0];
    let mut client = ensemble.connect(follower);
    ensemble.now.monotonic += TICK;
    ensemble.send(&mut client, Request::Ping);
    ensemble.handle_input(follower, Input::Tick);
    let Some((_, _, LinkData::Packets(bytes))) = ensemble.in_flight.pop_front() else {
        panic!("nothing is sent");
    };
    let sent: Vec<FromLearner> = split_packets(&bytes);
    let touched = vec![(client.session, 4_000)];
    let zxid = Zxid::ZERO;
    assert_eq!(sent, [FromLearner::Ping { zxid, touched }]);
}

#[test]
fn a_session_that_moves_to_another_server_keeps_its_ephemeral() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let leader = ensemble.leader();
    let followers = ensemble.followers();
    let mut client = ensemble.connect(followers[0]);
    ensemble.call_ok(&mut client, create_ephemeral_request("/e"));
    for to in [followers[1], leader, followers[0]] {
        let mut moved = ensemble.resume(to, &client);
        assert_eq!(moved.session, client.session, "{to}");
        ensemble.call_ok(&mut moved, set_data_request("/e", "there"));
        if to != client.server {
            ensemble.send_and_deliver(&mut client, set_data_request("/e", "late"));
            assert!(ensemble.is_closed(&client), "the session has moved");
        }
        client = moved;
    }
    ensemble.run_for(Duration::from_millis(4_500));
    ensemble.assert_converged();
    assert!(!ensemble.has_node(leader, "/e"), "the session has expired");
}

/// Another server may have served the client since then. A request on the old connection would take
/// effect after newer requests.
#[test]
fn requests_on_the_old_connection_of_a_resumed_session_are_ignored() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let follower = ensemble.followers()[0];
    let mut old = ensemble.connect(follower);
    let conn = ensemble.begin_connect(follower, resume_request(&old));
    // The leader has not confirmed the session yet.
    ensemble.send_and_deliver(&mut old, create_request("/late"));
    assert!(ensemble.is_closed(&old));
    let accepted = ensemble.servers[&follower].sessions.get(&conn);
    assert_eq!(accepted, Some(&old.session));
    assert!(!ensemble.has_node(follower, "/late"));
}

/// Another server may have served the client between the two connections.
#[test]
fn a_client_that_connects_twice_is_accepted_after_the_leaders_second_answer() {
    let mut ensemble = CoreEnsemble::with_leader(3, 1);
    for at in [ensemble.followers()[0], ServerId(4)] {
        let client = ensemble.connect(ensemble.leader());
        ensemble.begin_connect(at, resume_request(&client));
        let conn = ensemble.begin_connect(at, resume_request(&client));
        ensemble.run_until_idle();
        // The transaction of the second resume would close a connection that was accepted before.
        assert!(!ensemble.servers[&at].closed_conns.contains(&conn));
        let accepted = &ensemble.servers[&at].sessions;
        assert_eq!(accepted.get(&conn), Some(&client.session));
    }
}

/// The leader receives the reports of a client's connections in the wrong order.
#[test]
fn a_client_can_close_its_session_through_any_server() {
    for at_leader in [false, true] {
        let mut ensemble = CoreEnsemble::with_leader(3, 0);
        let (leader, followers) = (ensemble.leader(), ensemble.followers());
        let at = if at_leader { leader } else { followers[1] };
        let mut client = ensemble.connect(at);
        ensemble.call_ok(&mut client, create_ephemeral_request("/e"));
        let link = ensemble.link_of(followers[0]);
        let packets = vec![FromLearner::Revalidate {
            session: client.session,
            timeout_ms: 4_000,
        }];
        ensemble.handle_quorum_input(leader, QuorumInput::FromLearner { link, packets });
        ensemble.send_and_deliver(&mut client, Request::CloseSession);
        assert!(!ensemble.has_node(leader, "/e"));
        ensemble.assert_converged();
    }
}

#[test]
fn the_end_of_a_session_does_not_confirm_a_write_with_the_same_xid() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let followers = ensemble.followers();
    let mut before = ensemble.connect(followers[0]);
    let close_xid = ensemble.send(&mut before, Request::CloseSession);
    let late_close = core::mem::take(&mut ensemble.in_flight);
    let mut client = ensemble.resume(followers[1], &before);
    ensemble.in_flight.extend(late_close);
    let xid = ensemble.send(&mut client, create_request("/x"));
    assert_eq!(xid, close_xid);
    ensemble.run_until_idle();
    assert_eq!(ensemble.has_nodes(followers[1], ["/x"]), [false]);
    assert_eq!(ensemble.find_reply(&client, xid), None);
    assert!(ensemble.is_closed(&client));
}

/// Apache's leader refuses the operations of such a multi, not the multi itself
/// (`PrepRequestProcessor`, `FinalRequestProcessor`, 3.9.5).
#[test]
fn a_multi_of_a_session_that_moved_closes_its_connection() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let mut client = ensemble.connect(ensemble.followers()[0]);
    let ops = vec![create_op("/a"), create_op("/b")];
    let xid = ensemble.send(&mut client, Request::Multi(ops));
    let refused = [ErrorCode::SESSION_MOVED, ErrorCode::RUNTIME_INCONSISTENCY];
    let parts = refused.map(|code| (OpCode::ERROR, Txn::Error(code)));
    ensemble.inject_committed_txn(&client, xid, OpCode::MULTI, Txn::Multi(parts.into()));
    assert_eq!(ensemble.find_reply(&client, xid), None);
    assert!(ensemble.is_closed(&client));
}

/// Some clients number the requests of each connection from the start.
#[test]
fn an_observer_never_answers_with_the_result_of_a_request_to_another_server() {
    for has_observer_masters in [false, true] {
        let mut ensemble = CoreEnsemble::with_settings(3, 1, |settings| {
            settings.has_observer_masters = has_observer_masters
        });
        let (follower, observer) = (ensemble.followers()[0], ServerId(4));
        let mut before = ensemble.connect(follower);
        ensemble.send_with_slow_disks(&mut before, create_request("/before"));
        let mut client = ensemble.resume(observer, &before);
        // The client sends its request as soon as the observer has accepted it.
        let early = ensemble.send(&mut client, create_request("/after"));
        ensemble.resume_disks();
        let answer = match ensemble.find_reply(&client, early) {
            Some((_, response)) => response,
            None => {
                client.xid = 0;
                ensemble.call_ok(&mut client, create_request("/after"))
            }
        };
        assert_eq!(answer, Response::Path("/after".into()));
        ensemble.assert_converged();
    }
}
