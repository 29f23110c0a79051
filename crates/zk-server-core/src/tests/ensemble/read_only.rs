//! Servers without a leader, which serve clients that accept read-only data.

use super::*;

fn with_read_only_flag(request: ConnectRequest) -> ConnectRequest {
    ConnectRequest {
        read_only: Some(true),
        ..request
    }
}

#[test]
fn a_server_without_a_leader_serves_clients_that_accept_read_only() {
    let mut ensemble = CoreEnsemble::with_settings(3, 0, |settings| {
        settings.read_only_after = Some(Duration::from_millis(500))
    });
    let left = ensemble.followers()[0];
    let mut global = ensemble.connect(left);
    ensemble.create(&mut global, "/a");
    ensemble.kill_all(ensemble.ids_except(left));
    let reader = || with_read_only_flag(connect_request(4_000));
    let early = ensemble.connect_with_request(left, reader());
    early.assert_no_session("the server may still find a leader");
    ensemble.run_for(Duration::from_secs(1));
    assert!(ensemble.core(left).is_read_only());
    assert!(!ensemble.core(left).serves_committed_state());
    let writer = ensemble.connect(left);
    writer.assert_no_session("the client does not accept a read-only server");
    let returning =
        ensemble.connect_with_request(left, with_read_only_flag(resume_request(&global)));
    returning.assert_no_session("only a leader can confirm its session");
    assert!(ensemble.is_closed(&returning));
    let answered = &ensemble.servers[&left].sessions;
    let answer = answered.get(&returning.conn);
    assert_eq!(answer, None, "the session may still be open");
    let mut client = ensemble.connect_with_request(left, reader());
    ensemble.call_ok(&mut client, get_data_request("/a", false));
    for refused in [
        create_request("/b"),
        set_data_request("/a", ""),
        sync_request(),
    ] {
        let reply = ensemble.call(&mut client, refused);
        assert_eq!(reply, Err(ErrorCode::NOT_READ_ONLY));
    }
    let mut second = ensemble.connect_with_request(left, reader());
    let reply = ensemble.call(&mut second, Request::CloseSession);
    assert_eq!(reply, Ok(Response::Empty));
    assert!(ensemble.is_closed(&second));
    let late = ensemble.connect_with_request(left, with_read_only_flag(resume_request(&second)));
    let answered = &ensemble.servers[&left].sessions;
    let answer = answered.get(&late.conn);
    assert_eq!(answer, Some(&SessionId(0)), "the session is closed");
    ensemble.start_all(ensemble.ids_except(left));
    ensemble.run_for(Duration::from_secs(1));
    assert!(ensemble.is_closed(&client));
    assert!(!ensemble.core(left).is_read_only());
    ensemble.leader();
    ensemble.assert_converged();
}

/// A server whose files record no commit shows everything that it has logged. A client that has
/// read uncommitted transactions must not have to wait until the ensemble reaches the same zxid.
#[test]
fn a_client_that_has_read_uncommitted_data_is_served_in_the_next_epoch() {
    for by_leader in [true, false] {
        let mut ensemble = CoreEnsemble::with_settings(3, 0, |settings| {
            settings.read_only_after = Some(Duration::from_millis(500))
        });
        let (old, mut client) = ensemble.connect_to_leader();
        ensemble.isolate(old);
        ensemble.send(&mut client, create_request("/alone"));
        ensemble.run_for(Duration::from_secs(2));
        assert!(ensemble.core(old).is_read_only() && !ensemble.has_node(old, "/alone"));
        ensemble.restart(old);
        ensemble.isolate(old);
        ensemble.run_for(Duration::from_secs(2));
        let mut reader =
            ensemble.connect_with_request(old, with_read_only_flag(connect_request(4_000)));
        let xid = ensemble.send(&mut reader, get_data_request("/alone", false));
        let (header, _) = ensemble
            .find_reply(&reader, xid)
            .expect("the client may read");
        assert!(header.err.is_ok());
        let next = if by_leader {
            ensemble.leader()
        } else {
            ensemble.followers()[0]
        };
        assert!(ensemble.core(next).last_zxid() < header.zxid);
        let request = ConnectRequest {
            last_zxid_seen: header.zxid,
            ..connect_request(4_000)
        };
        let back = ensemble.connect_with_request(next, request);
        assert_ne!(back.session, SessionId(0));
    }
}

#[test]
fn a_server_without_a_leader_disconnects_silent_clients() {
    let mut ensemble = CoreEnsemble::new(3, 0);
    ensemble.settings.read_only_after = Some(Duration::ZERO);
    ensemble.kill_all(ensemble.ids());
    ensemble.start_and_run(ServerId(2), Duration::from_millis(100));
    let request = with_read_only_flag(connect_request(1_000));
    let mut client = ensemble.connect_with_request(ServerId(2), request);
    for _ in 0..10 {
        ensemble.run_for(Duration::from_millis(500));
        ensemble.send(&mut client, Request::Ping);
    }
    assert!(!ensemble.is_closed(&client));
    ensemble.run_for(Duration::from_millis(1_500));
    assert!(ensemble.is_closed(&client));
    assert_eq!(ensemble.core(ServerId(2)).local_session_count(), 0);
}
