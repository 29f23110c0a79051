//! Where clients must authenticate, a resume changes nothing before the login.

use super::*;
use crate::tests::add_auth_request;

/// Runs a test for each server, with a client of server 1 that owns `/lock`.
fn for_each_server(test: fn(&mut CoreEnsemble, EnsembleClient, ServerId)) {
    for (id, has_masters) in [(1, false), (2, false), (3, false), (4, false), (4, true)] {
        let mut ensemble = CoreEnsemble::with_settings(3, 1, |settings| {
            settings.has_observer_masters = has_masters
        });
        ensemble.core_config.auth.enforced_schemes = vec!["digest".into()];
        ensemble.restart_all();
        let mut holder = ensemble.connect(ServerId(1));
        ensemble.call_ok(&mut holder, add_auth_request("a:b"));
        ensemble.call_ok(&mut holder, create_ephemeral_request("/lock"));
        test(&mut ensemble, holder, ServerId(id));
    }
}

#[test]
fn an_unauthenticated_client_neither_moves_nor_ends_a_session() {
    for_each_server(|ensemble, mut holder, id| {
        let mut other = ensemble.resume(id, &holder);
        ensemble.call_ok(&mut holder, set_data_request("/lock", "1"));
        ensemble
            .call(&mut other, Request::CloseSession)
            .unwrap_err();
        ensemble.call_ok(&mut holder, set_data_request("/lock", "2"));
    });
}

#[test]
fn an_unauthenticated_client_does_not_keep_a_session_alive() {
    for_each_server(|ensemble, holder, id| {
        ensemble.run_for(Duration::from_secs(3));
        let other = ensemble.resume(id, &holder);
        ensemble.run_for(Duration::from_secs(3));
        assert!(!ensemble.has_node(id, "/lock") && ensemble.is_closed(&other));
        ensemble
            .resume(id, &holder)
            .assert_no_session("it has expired");
    });
}

#[test]
fn a_login_moves_the_session_before_the_requests_behind_it() {
    for_each_server(|ensemble, holder, id| {
        let mut moved = ensemble.resume(id, &holder);
        let login = ensemble.send(&mut moved, add_auth_request("a:b"));
        ensemble.call_ok(&mut moved, set_data_request("/lock", "1"));
        assert!(ensemble.find_reply(&moved, login).is_some() && ensemble.is_closed(&holder));
    });
}

#[test]
fn a_write_behind_a_late_login_does_not_follow_the_next_connection() {
    for_each_server(|ensemble, holder, id| {
        let mut abandoned = ensemble.resume(id, &holder);
        let mut next = ensemble.resume(ensemble.leader(), &holder);
        ensemble.send(&mut next, add_auth_request("a:b"));
        ensemble.send(&mut abandoned, add_auth_request("a:b"));
        ensemble.send_and_deliver(&mut abandoned, create_request("/late"));
        assert!(ensemble.is_closed(&abandoned) && !ensemble.has_node(id, "/late"));
    });
}
