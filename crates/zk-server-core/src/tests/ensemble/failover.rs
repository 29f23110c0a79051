//! Heartbeats: a useless leader is replaced quickly, a working one never, and a server that cannot
//! serve its clients disconnects them.

use zk_proto::quorum::{Heartbeat, HeartbeatEcho};

use super::*;

pub(super) const FAILOVER_TIMEOUT: Duration = Duration::from_millis(500);
/// A quarter of the shortest session timeout.
pub(super) const GRACE_PERIOD: Duration = Duration::from_secs(1);
/// The timeout, and the interval at which a server checks it.
pub(super) const FAILOVER_TIME: Duration = Duration::from_millis(610);

impl CoreEnsemble {
    /// Starts servers with the times of a usual `zoo.cfg`, and lets them exchange heartbeats.
    pub(super) fn with_default_times(voters: i64, observers: i64) -> Self {
        let mut ensemble = Self::new(voters, observers);
        let tick = Duration::from_secs(2);
        ensemble.settings.tick = tick;
        ensemble.core_config.tick = tick;
        ensemble.core_config.session_timeout_min = tick * 2;
        ensemble.restart_and_settle();
        ensemble
    }

    pub(super) fn restart_and_settle(&mut self) {
        self.restart_all();
        self.run_for(Duration::from_secs(2));
        self.roles_left.clear();
    }

    fn freeze_for(&mut self, ids: &[ServerId], time: Duration) {
        ids.iter().for_each(|&id| self.freeze(id));
        self.run_for(time);
        ids.iter().for_each(|&id| self.thaw(id));
    }

    fn lose_data_between(&mut self, senders: &[ServerId], receivers: &[ServerId]) {
        for &from in senders {
            let routes = receivers.iter().map(|&to| (from, to));
            self.faults.lossy_routes.extend(routes);
        }
    }

    /// Checks that all other servers serve under one other leader.
    #[track_caller]
    fn assert_replaced(&self, old: ServerId) {
        let others = self.ids_except(old);
        let leader = self.core(others[0]).leader();
        assert_ne!(leader, Some(old));
        for id in others {
            let core = self.core(id);
            assert!(core.is_serving() && core.leader() == leader, "{id}");
        }
    }

    #[track_caller]
    fn assert_no_election(&self) {
        assert_eq!(self.roles_left, []);
    }
}

#[test]
fn a_frozen_leader_is_replaced_after_the_timeout() {
    for (voters, observers) in [(3, 0), (5, 0), (3, 1)] {
        let mut ensemble = CoreEnsemble::with_default_times(voters, observers);
        let leader = ensemble.leader();
        ensemble.freeze(leader);
        ensemble.run_for(FAILOVER_TIME);
        ensemble.assert_replaced(leader);
    }
}

#[test]
fn a_leader_that_receives_nothing_is_replaced_as_quickly() {
    let mut ensemble = CoreEnsemble::with_default_times(3, 0);
    let leader = ensemble.leader();
    ensemble.lose_data_between(&ensemble.followers(), &[leader]);
    ensemble.run_for(FAILOVER_TIME + FAILOVER_TIMEOUT / 5);
    ensemble.assert_replaced(leader);
}

#[test]
fn a_leader_whose_quorum_links_are_stuck_is_replaced_and_not_reelected() {
    let mut ensemble = CoreEnsemble::with_default_times(3, 0);
    let leader = ensemble.leader();
    ensemble.faults.stuck_sender = Some(leader);
    ensemble.run_for(FAILOVER_TIME);
    ensemble.assert_replaced(leader);

    let mut ensemble = CoreEnsemble::with_default_times(3, 0);
    ensemble.faults.stuck_sender = Some(leader);
    ensemble.restart_all();
    ensemble.run_for(FAILOVER_TIME);
    ensemble.assert_replaced(leader);
}

#[test]
fn a_new_leader_whose_quorum_port_is_blocked_is_replaced_as_quickly() {
    for voters in [3, 5] {
        let mut ensemble = CoreEnsemble::with_default_times(voters, 0);
        let leader = ensemble.leader();
        ensemble.faults.drops_dials = Some(leader);
        ensemble.restart_all();
        ensemble.run_for(FAILOVER_TIME);
        ensemble.assert_replaced(leader);
    }
}

#[test]
fn the_next_leader_gets_more_time_if_every_connection_is_slow() {
    let mut ensemble = CoreEnsemble::with_default_times(3, 0);
    ensemble.faults.drops_dials = Some(ServerId(3));
    ensemble.restart_all();
    ensemble.run_for(FAILOVER_TIMEOUT / 2);
    ensemble.faults.drops_dials = Some(ServerId(2));
    ensemble.run_for(FAILOVER_TIME);
    assert_eq!(ensemble.core(ServerId(1)).leader(), Some(ServerId(2)));
    ensemble.roles_left.clear();
    ensemble.run_for(Duration::from_secs(5));
    ensemble.assert_no_election();
}

#[test]
fn a_minority_that_misses_the_leader_only_disconnects_its_clients() {
    let mut ensemble = CoreEnsemble::with_default_times(5, 0);
    let leader = ensemble.leader();
    let minority = ensemble.followers()[..2].to_vec();
    let client = ensemble.connect(minority[0]);
    ensemble.lose_data_between(&[leader], &minority);
    ensemble.run_for(FAILOVER_TIME + GRACE_PERIOD);
    assert!(ensemble.is_closed(&client));
    ensemble.connect(minority[0]).assert_no_session("cut off");
    ensemble.assert_no_election();
    ensemble.faults.lossy_routes.clear();
    ensemble.run_for(FAILOVER_TIMEOUT);
    assert!(ensemble.core(minority[0]).is_serving());
}

#[test]
fn a_follower_whose_packets_are_stuck_disconnects_its_clients_before_a_session_can_expire() {
    let mut ensemble = CoreEnsemble::with_default_times(3, 0);
    let [stuck, other] = ensemble.follower_array();
    let clients = [stuck, other].map(|id| ensemble.connect(id));
    ensemble.faults.stuck_sender = Some(stuck);
    ensemble.run_for(FAILOVER_TIME + GRACE_PERIOD + FAILOVER_TIMEOUT / 5);
    assert!(ensemble.is_closed(&clients[0]));
    assert!(!ensemble.is_closed(&clients[1]));
    ensemble.faults.stuck_sender = None;
    ensemble.run_for(FAILOVER_TIMEOUT);
    assert!(ensemble.core(stuck).is_serving());
    ensemble.assert_no_election();
}

#[test]
fn a_leader_and_its_minority_disconnect_their_clients_before_a_session_can_expire() {
    let mut ensemble = CoreEnsemble::with_default_times(5, 0);
    let followers = ensemble.followers();
    let (minority, majority) = ([ensemble.leader(), followers[0]], &followers[1..]);
    let clients = minority.map(|id| ensemble.connect(id));
    ensemble.lose_data_between(&minority, majority);
    ensemble.lose_data_between(majority, &minority);
    ensemble.run_for(FAILOVER_TIME + GRACE_PERIOD);
    assert!(clients.iter().all(|client| ensemble.is_closed(client)));
}

#[test]
fn a_replaced_leader_answers_no_sync_and_no_handshake() {
    let mut ensemble = CoreEnsemble::with_default_times(3, 0);
    let (leader, mut client) = ensemble.connect_to_leader();
    let (other, followers) = (ensemble.connect(leader), ensemble.followers());
    ensemble.lose_data_between(&[leader], &followers);
    ensemble.lose_data_between(&followers, &[leader]);
    let xid = ensemble.send_and_deliver(&mut client, sync_request());
    let resumed = ensemble.resume(leader, &other);
    ensemble.run_for(Duration::from_secs(15));
    assert_eq!(ensemble.find_reply(&client, xid), None);
    let accepted = &ensemble.servers[&leader].sessions;
    assert!(!accepted.contains_key(&resumed.conn));
}

#[test]
fn a_server_does_not_count_its_own_pause() {
    let mut ensemble = CoreEnsemble::with_default_times(3, 0);
    let client = ensemble.connect_with_request(ensemble.leader(), connect_request(20_000));
    ensemble.freeze_for(&ensemble.ids(), Duration::from_secs(3));
    ensemble.run_for(GRACE_PERIOD * 2);
    ensemble.freeze_for(&ensemble.followers(), GRACE_PERIOD);
    ensemble.run_for(GRACE_PERIOD * 2);
    ensemble.assert_no_election();
    assert!(!ensemble.is_closed(&client));
}

#[test]
fn the_limit_doubles_after_a_false_alarm_and_returns_later() {
    let mut ensemble = CoreEnsemble::with_default_times(3, 0);
    let (leader, followers) = (ensemble.leader(), ensemble.followers());
    let pause = Duration::from_millis(750);
    // Each follower alone is no quorum, so these alarms cause no election.
    for &follower in &followers {
        ensemble.lose_data_between(&[leader], &[follower]);
        ensemble.run_for(pause);
        ensemble.faults.lossy_routes.clear();
        ensemble.run_for(pause);
    }
    ensemble.freeze_for(&[leader], pause);
    ensemble.run_for(Duration::from_secs(61));
    ensemble.assert_no_election();
    ensemble.freeze(leader);
    ensemble.run_for(FAILOVER_TIME);
    ensemble.assert_replaced(leader);
}

#[test]
fn a_broken_election_port_alone_ends_no_service() {
    let mut ensemble = CoreEnsemble::with_default_times(3, 0);
    let servers = [ensemble.leader(), ensemble.followers()[0]];
    let request = || connect_request(20_000);
    let clients = servers.map(|id| ensemble.connect_with_request(id, request()));
    ensemble.faults.drops_heartbeats = true;
    ensemble.run_for(Duration::from_secs(15));
    ensemble.assert_no_election();
    assert!(!clients.iter().any(|client| ensemble.is_closed(client)));
}

#[test]
fn a_follower_with_a_hanging_disk_disconnects_its_clients() {
    let mut ensemble = CoreEnsemble::with_default_times(3, 0);
    let follower = ensemble.followers()[0];
    let client = ensemble.connect(follower);
    ensemble.faults.hanging_log = Some(follower);
    ensemble.connect_and_create(ensemble.leader(), "/a");
    ensemble.run_for(FAILOVER_TIME + GRACE_PERIOD + FAILOVER_TIMEOUT / 5);
    assert!(ensemble.is_closed(&client));
    let causes = &ensemble.servers[&follower].disconnect_causes;
    assert_eq!(*causes, [DisconnectCause::Lagging]);
    ensemble.assert_no_election();
}

#[test]
fn slow_disks_on_all_servers_cause_no_election_and_no_disconnect() {
    let mut ensemble = CoreEnsemble::with_default_times(3, 0);
    let mut client = ensemble.connect(ensemble.followers()[0]);
    ensemble.send_with_slow_disks(&mut client, create_request("/a"));
    ensemble.run_for(GRACE_PERIOD * 3);
    ensemble.assert_no_election();
    assert!(!ensemble.is_closed(&client));
}

#[test]
fn all_members_use_the_longest_timeout_and_none_if_one_has_turned_it_off() {
    for (timeout, is_replaced) in [(Duration::from_secs(3), true), (Duration::ZERO, false)] {
        let mut ensemble = CoreEnsemble::with_default_times(5, 0);
        let (leader, follower) = (ensemble.leader(), ensemble.followers()[0]);
        ensemble.settings.failover_timeout = timeout;
        ensemble.restart(follower);
        ensemble.run_for(Duration::from_secs(3));
        ensemble.freeze(leader);
        ensemble.run_for(Duration::from_secs(2));
        ensemble.assert_no_election();
        ensemble.run_for(Duration::from_secs(2));
        assert_eq!(!ensemble.roles_left.is_empty(), is_replaced);
    }
}

#[test]
fn a_learner_without_heartbeats_keeps_the_others_from_leaving_early() {
    let mut ensemble = CoreEnsemble::with_default_times(3, 0);
    let (leader, apache) = (ensemble.leader(), ServerId(9));
    let link = ensemble.new_link(apache, leader);
    let port = LearnerPort::Quorum;
    ensemble.handle_quorum_input(leader, QuorumInput::Accepted { link, port });
    let packets = vec![FromLearner::ObserverInfo {
        accepted: Zxid::ZERO,
        info: Some(learner_info(apache)),
    }];
    ensemble.handle_quorum_input(leader, QuorumInput::FromLearner { link, packets });
    ensemble.run_for(FAILOVER_TIMEOUT);
    ensemble.freeze(leader);
    ensemble.run_for(Duration::from_secs(8));
    ensemble.assert_no_election();
}

#[test]
fn a_voter_that_waits_for_its_disk_does_not_count_against_the_leader() {
    let mut ensemble = CoreEnsemble::with_default_times(3, 0);
    let (leader, [stuck, other]) = (ensemble.leader(), ensemble.follower_array());
    ensemble.faults.hanging_log = Some(stuck);
    ensemble.connect(leader);
    ensemble.break_link(ensemble.link_of(stuck));
    ensemble.roles_left.clear();
    ensemble.lose_data_between(&[leader], &[other]);
    ensemble.run_for(GRACE_PERIOD);
    ensemble.assert_no_election();
}

#[test]
fn a_follower_that_stays_behind_accepts_no_clients_between_its_flushes() {
    let mut ensemble = CoreEnsemble::with_default_times(3, 0);
    let (leader, follower) = (ensemble.leader(), ensemble.followers()[0]);
    let mut client = ensemble.connect_with_request(leader, connect_request(20_000));
    ensemble.faults.hanging_log = Some(follower);
    ensemble.create(&mut client, "/a");
    let first = ensemble.core(leader).last_zxid();
    ensemble.run_for(GRACE_PERIOD * 2);
    ensemble.create(&mut client, "/b");
    ensemble.run_for(FAILOVER_TIMEOUT / 2);
    ensemble.handle_input(follower, Input::Flushed { zxid: first });
    ensemble.run_for(FAILOVER_TIMEOUT / 2);
    assert!(!ensemble.core(follower).is_serving());
    ensemble.faults.hanging_log = None;
    ensemble.run_for(FAILOVER_TIMEOUT / 2);
    assert!(ensemble.core(follower).is_serving());
}

#[test]
fn a_follower_does_not_wait_for_a_commit_from_an_earlier_run_of_its_leader() {
    let mut ensemble = CoreEnsemble::with_default_times(3, 0);
    let follower = ensemble.followers()[0];
    let client = ensemble.connect_with_request(follower, connect_request(20_000));
    let heartbeat = Heartbeat {
        sent_at: Duration::ZERO,
        timeout: FAILOVER_TIMEOUT,
        committed_zxid: Zxid::of_epoch(99).next(),
        sent_bytes: 0,
        is_cut_off: false,
        leader: None,
        echo: Some(HeartbeatEcho {
            sent_at: Duration::ZERO,
            age: Duration::ZERO,
        }),
    };
    let input = Input::Heartbeat {
        from: ensemble.leader(),
        heartbeat,
        received_bytes: None,
    };
    ensemble.handle_input(follower, input);
    ensemble.run_for((FAILOVER_TIME + GRACE_PERIOD) * 2);
    assert!(!ensemble.is_closed(&client));
}
