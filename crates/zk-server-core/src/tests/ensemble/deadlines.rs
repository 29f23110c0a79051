//! A server without confirmations closes each connection at the deadline of its own session: after
//! every short stall has ended, and before the session can expire.

use super::failover::SECOND;
use super::*;

const LEADER: ServerId = ServerId(3);
const FOLLOWER: ServerId = ServerId(1);
const OBSERVER: ServerId = ServerId(4);
const PING_INTERVAL: Duration = Duration::from_millis(100);

impl CoreEnsemble {
    /// Lets the clients send pings for `time`. Returns how long each one has stayed connected.
    fn ping_for<const N: usize>(
        &mut self,
        clients: &mut [EnsembleClient; N],
        time: Duration,
    ) -> [Duration; N] {
        let end = self.now.monotonic + time;
        let mut lifetimes = [Duration::ZERO; N];
        while self.now.monotonic < end {
            for (client, lifetime) in clients.iter_mut().zip(&mut lifetimes) {
                if !self.is_closed(client) {
                    self.send(client, Request::Ping);
                    *lifetime += PING_INTERVAL;
                }
            }
            self.run_for(PING_INTERVAL);
        }
        lifetimes
    }

    fn lose_data_of(&mut self, id: ServerId, others: &[ServerId]) {
        self.lose_data_between(&[id], others);
        self.lose_data_between(others, &[id]);
    }
}

/// Checks the deadlines of sessions of 4 s, 9 s and 30 s. `syncLimit` is 10 s.
fn check_deadlines(server: ServerId, fault: fn(&mut CoreEnsemble), cause: DisconnectCause) {
    let mut ensemble = CoreEnsemble::with_default_times(3, 1);
    ensemble.settings.has_observer_masters = true;
    ensemble.restart_and_settle();
    let mut clients =
        [4_000, 9_000, 30_000].map(|ms| ensemble.connect_with_request(server, connect_request(ms)));
    ensemble.ping_for(&mut clients, SECOND);
    fault(&mut ensemble);
    let lifetimes = ensemble.ping_for(&mut clients, SECOND * 11);
    for (lifetime, expected) in lifetimes
        .iter()
        .zip([2_100..3_000, 5_400..6_600, 8_700..10_100])
    {
        assert!(expected.contains(&lifetime.as_millis()), "{lifetimes:?}");
    }
    assert_eq!(ensemble.servers[&server].disconnect_causes, [cause]);
}

#[test]
fn an_isolated_leader_keeps_each_client_until_its_deadline() {
    let isolate = |ensemble: &mut CoreEnsemble| ensemble.lose_data_of(LEADER, &ensemble.ids());
    check_deadlines(LEADER, isolate, DisconnectCause::NoQuorum);
}

#[test]
fn an_isolated_follower_keeps_each_client_until_its_deadline() {
    let isolate = |ensemble: &mut CoreEnsemble| ensemble.lose_data_of(FOLLOWER, &ensemble.ids());
    check_deadlines(FOLLOWER, isolate, DisconnectCause::Unreachable(LEADER));
}

#[test]
fn a_follower_whose_reports_are_stuck_keeps_each_client_until_its_deadline() {
    let block = |ensemble: &mut CoreEnsemble| ensemble.faults.stuck_sender = Some(FOLLOWER);
    check_deadlines(FOLLOWER, block, DisconnectCause::Lagging);
}

#[test]
fn an_observer_without_its_follower_keeps_each_client_until_its_deadline() {
    let isolate = |ensemble: &mut CoreEnsemble| {
        assert_eq!(ensemble.core(OBSERVER).master(), Some(FOLLOWER));
        ensemble.lose_data_of(OBSERVER, &[FOLLOWER]);
    };
    check_deadlines(OBSERVER, isolate, DisconnectCause::Unreachable(FOLLOWER));
}

#[test]
fn a_server_without_a_leader_keeps_each_client_until_its_deadline() {
    let kill = |ensemble: &mut CoreEnsemble| ensemble.kill_all([ServerId(2), LEADER]);
    check_deadlines(FOLLOWER, kill, DisconnectCause::NoLeader);
}

#[test]
fn the_deadline_runs_while_the_process_is_paused() {
    let mut ensemble = CoreEnsemble::with_default_times(3, 0);
    let client = ensemble.connect_with_request(LEADER, connect_request(4_000));
    ensemble.lose_data_of(LEADER, &ensemble.ids());
    ensemble.freeze_for(&[LEADER], SECOND * 3);
    assert!(ensemble.is_closed(&client));
    assert_eq!(
        ensemble.servers[&LEADER].disconnect_causes,
        [DisconnectCause::Paused]
    );
}

#[test]
fn a_silent_client_keeps_its_whole_timeout_also_during_a_short_stall() {
    let mut ensemble = CoreEnsemble::with_default_times(3, 0);
    let mut client = ensemble.connect_with_request(FOLLOWER, connect_request(10_000));
    ensemble.run_for(SECOND * 7);
    ensemble.freeze_for(&[LEADER, ServerId(2)], SECOND * 2);
    ensemble.create(&mut client, "/a");
}

#[test]
fn a_hanging_disk_closes_no_connection() {
    let mut ensemble = CoreEnsemble::with_default_times(3, 0);
    let mut clients = [ensemble.connect_with_request(FOLLOWER, connect_request(4_000))];
    ensemble.faults.hanging_log = Some(FOLLOWER);
    ensemble.create(&mut clients[0], "/a");
    assert_eq!(ensemble.ping_for(&mut clients, SECOND * 9), [SECOND * 9]);
}

#[test]
fn a_leader_without_a_quorum_expires_no_session_that_it_has_disconnected() {
    let mut ensemble = CoreEnsemble::with_default_times(3, 0);
    let client = ensemble.connect_with_request(LEADER, connect_request(6_000));
    ensemble.freeze_for(&ensemble.followers(), Duration::from_millis(8_500));
    ensemble.run_for(SECOND);
    assert!(ensemble.is_closed(&client));
    let mut resumed = ensemble.resume(LEADER, &client);
    ensemble.create(&mut resumed, "/a");
}

#[test]
fn a_session_that_was_resumed_with_a_longer_timeout_keeps_its_first_deadline() {
    let mut ensemble = CoreEnsemble::with_default_times(3, 0);
    let client = ensemble.connect_with_request(LEADER, connect_request(4_000));
    let request = ConnectRequest {
        timeout_ms: 40_000,
        ..resume_request(&client)
    };
    let mut clients = [ensemble.connect_with_request(LEADER, request)];
    ensemble.lose_data_of(LEADER, &ensemble.ids());
    assert!(ensemble.ping_for(&mut clients, SECOND * 4) < [SECOND * 3]);
}
