//! Disconnect timeouts: a session ends soon after its client has closed the connection, and for no
//! other reason.

use zk_proto::DisconnectTimeout;

use super::*;

const DISCONNECT_TIMEOUT: Duration = Duration::from_millis(300);
/// Longer than the disconnect timeout, and much shorter than the session timeout of 4 s.
const PAST_DISCONNECT_TIMEOUT: Duration = Duration::from_millis(1_000);

fn with_disconnect_timeout(request: ConnectRequest) -> ConnectRequest {
    ConnectRequest {
        disconnect: Some(DisconnectTimeout {
            timeout_ms: 300,
            epoch: 0,
        }),
        ..request
    }
}

impl CoreEnsemble {
    /// Connects a client that has a disconnect timeout and owns an ephemeral.
    fn connect_ephemeral_owner(&mut self, id: ServerId, path: &str) -> EnsembleClient {
        let request = with_disconnect_timeout(connect_request(4_000));
        let mut client = self.connect_with_request(id, request);
        let create = create_ephemeral_request(path);
        self.call_ok(&mut client, create);
        client
    }

    fn resume_session_at(&mut self, id: ServerId, client: &EnsembleClient) -> EnsembleClient {
        let client = self.connect_with_request(id, with_disconnect_timeout(resume_request(client)));
        assert_ne!(client.session, SessionId(0), "the session is open");
        client
    }

    /// Reports the end of the client's connection to its server.
    fn disconnect(&mut self, client: &EnsembleClient, by_client: bool) {
        let conn = client.conn;
        self.handle_input(client.server, Input::Disconnected { conn, by_client });
    }

    fn leader_has_node(&self, path: &str) -> bool {
        self.core(self.leader()).tree().get(path).is_some()
    }
}

#[test]
fn a_session_ends_soon_after_its_client_has_closed_the_connection() {
    let mut ensemble = CoreEnsemble::with_leader(3, 1);
    for id in ensemble.ids() {
        let path = format!("/e{id}");
        let client = ensemble.connect_ephemeral_owner(id, &path);
        ensemble.disconnect(&client, true);
        ensemble.run_for(DISCONNECT_TIMEOUT - TICK / 10);
        assert!(ensemble.leader_has_node(&path), "{id}");
        ensemble.run_for(TICK / 2);
        assert!(!ensemble.leader_has_node(&path), "{id}");
    }
    ensemble.assert_converged();
}

#[test]
fn the_disconnect_timeout_works_through_an_observer_master() {
    let mut ensemble =
        CoreEnsemble::with_settings(3, 1, |settings| settings.has_observer_masters = true);
    let observer = ServerId(4);
    assert_ne!(ensemble.core(observer).master(), Some(ensemble.leader()));
    let client = ensemble.connect_ephemeral_owner(observer, "/e");
    ensemble.disconnect(&client, true);
    ensemble.run_for(DISCONNECT_TIMEOUT + TICK / 2);
    assert!(!ensemble.leader_has_node("/e"));
    // The leader does not distinguish the clients of the follower from those of the observer.
    let client = ensemble.connect_ephemeral_owner(observer, "/moved");
    let master = ensemble.core(observer).master().unwrap();
    ensemble.resume_session_at(master, &client);
    ensemble.disconnect(&client, true);
    ensemble.run_for(PAST_DISCONNECT_TIMEOUT);
    assert!(ensemble.leader_has_node("/moved"));
}

#[test]
fn a_resumed_session_has_its_session_timeout_again() {
    let mut ensemble = CoreEnsemble::with_leader(3, 1);
    let ids = ensemble.ids();
    for (&from, &to) in ids.iter().zip(ids.iter().cycle().skip(1)) {
        let path = format!("/e{from}");
        let client = ensemble.connect_ephemeral_owner(from, &path);
        ensemble.disconnect(&client, true);
        ensemble.run_for(DISCONNECT_TIMEOUT - TICK);
        ensemble.resume_session_at(to, &client);
        ensemble.run_for(PAST_DISCONNECT_TIMEOUT);
        assert!(ensemble.leader_has_node(&path), "from {from} to {to}");
    }
}

#[test]
fn only_a_connection_that_the_client_closes_starts_the_disconnect_timeout() {
    let mut ensemble = CoreEnsemble::with_leader(3, 1);
    for id in ensemble.ids() {
        let path = format!("/e{id}");
        let client = ensemble.connect_ephemeral_owner(id, &path);
        ensemble.disconnect(&client, false);
        ensemble.run_for(PAST_DISCONNECT_TIMEOUT);
        assert!(ensemble.leader_has_node(&path), "{id}");
    }
}

#[test]
fn closing_a_replaced_connection_starts_no_disconnect_timeout() {
    let mut ensemble = CoreEnsemble::with_leader(3, 1);
    let ids = ensemble.ids();
    for (&from, &to) in ids.iter().zip(ids.iter().cycle().skip(1)) {
        let path = format!("/e{from}");
        let client = ensemble.connect_ephemeral_owner(from, &path);
        ensemble.resume_session_at(to, &client);
        ensemble.disconnect(&client, true);
        ensemble.run_for(PAST_DISCONNECT_TIMEOUT);
        assert!(ensemble.leader_has_node(&path), "from {from} to {to}");
    }
}

/// The client gives up an attempt at one follower and resumes its session at another. The leader
/// receives the two requests in the wrong order, and takes the first follower for the current one.
#[test]
fn an_abandoned_handshake_starts_no_disconnect_timeout() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let [slow, other] = ensemble.follower_array();
    let client = ensemble.connect_ephemeral_owner(other, "/e");
    let request = with_disconnect_timeout(resume_request(&client));
    let conn = ensemble.begin_connect(slow, request);
    let sent = ensemble.in_flight.pop_back();
    let late = sent.expect("the follower sends a REVALIDATE");
    ensemble.resume_session_at(other, &client);
    ensemble.in_flight.push_back(late);
    ensemble.run_until_idle();
    assert!(ensemble.servers[&slow].sessions.contains_key(&conn));
    let by_client = true;
    ensemble.handle_input(slow, Input::Disconnected { conn, by_client });
    ensemble.run_for(PAST_DISCONNECT_TIMEOUT);
    assert!(ensemble.leader_has_node("/e"));
}

#[test]
fn sessions_keep_their_session_timeout_when_a_server_is_lost() {
    for loses_leader in [false, true] {
        let mut ensemble = CoreEnsemble::with_leader(3, 1);
        let (leader, follower) = (ensemble.leader(), ensemble.followers()[0]);
        let mut owners = BTreeMap::new();
        for id in ensemble.ids() {
            owners.insert(id, ensemble.connect_ephemeral_owner(id, &format!("/e{id}")));
        }
        let lost = if loses_leader { leader } else { follower };
        ensemble.kill(lost);
        ensemble.run_for(PAST_DISCONNECT_TIMEOUT);
        for (id, client) in owners {
            let path = format!("/e{id}");
            assert!(ensemble.leader_has_node(&path), "{path} without {lost}");
            assert!(id == lost || !ensemble.is_closed(&client));
        }
    }
}

#[test]
fn a_leader_that_shuts_down_starts_no_disconnect_timeouts() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let leader = ensemble.leader();
    let client = ensemble.connect_ephemeral_owner(leader, "/e");
    ensemble.handle_input(leader, Input::BeginShutdown);
    let cancelled = &ensemble.servers[&leader].cancelled_disconnect_timeouts;
    assert!(cancelled.contains(&client.conn));
    ensemble.disconnect(&client, true);
    ensemble.kill(leader);
    ensemble.run_for(PAST_DISCONNECT_TIMEOUT);
    assert!(ensemble.leader_has_node("/e"));
}

/// Apache's leader would apply a late report to a session that has moved to another server.
#[test]
fn a_leader_that_does_not_accept_reports_of_disconnects_gets_none() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let follower = ensemble.followers()[0];
    ensemble.faults.lacks_extensions = true;
    ensemble.restart(follower);
    ensemble.run_for(PAST_DISCONNECT_TIMEOUT);
    let client = ensemble.connect_ephemeral_owner(follower, "/e");
    ensemble.disconnect(&client, true);
    ensemble.run_for(PAST_DISCONNECT_TIMEOUT);
    assert!(ensemble.leader_has_node("/e"));
    ensemble.run_for(Duration::from_secs(4));
    assert!(!ensemble.leader_has_node("/e"));
}

/// The leader that has replaced this server's leader may already be ending the session.
#[test]
fn a_server_in_an_older_epoch_refuses_a_client_with_a_disconnect_timeout() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let follower = ensemble.followers()[0];
    let client = ensemble.connect_ephemeral_owner(follower, "/e");
    let epoch = ensemble.disk(follower).current_epoch;
    for (known, is_refused) in [(epoch, false), (epoch + 1, true)] {
        let mut request = with_disconnect_timeout(resume_request(&client));
        request.disconnect.as_mut().unwrap().epoch = known;
        let conn = ensemble.connect_with_request(follower, request).conn;
        let is_closed = ensemble.servers[&follower].closed_conns.contains(&conn);
        assert_eq!(is_closed, is_refused);
    }
}
