//! Heartbeats: a useless leader is replaced quickly, and only if an election helps.

use super::*;

pub(super) const FAILOVER_TIMEOUT: Duration = Duration::from_millis(500);
pub(super) const SECOND: Duration = Duration::from_secs(1);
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
        ensemble.core_config.session_timeout_max = tick * 20;
        ensemble.restart_and_settle();
        ensemble
    }

    pub(super) fn restart_and_settle(&mut self) {
        self.restart_all();
        self.run_for(Duration::from_secs(2));
        self.roles_left.clear();
    }

    pub(super) fn freeze_for(&mut self, ids: &[ServerId], time: Duration) {
        ids.iter().for_each(|&id| self.freeze(id));
        self.run_for(time);
        ids.iter().for_each(|&id| self.thaw(id));
    }

    pub(super) fn lose_data_between(&mut self, senders: &[ServerId], receivers: &[ServerId]) {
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
    pub(super) fn assert_no_election(&self) {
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
fn a_minority_that_suspects_the_leader_only_refuses_new_clients() {
    let mut ensemble = CoreEnsemble::with_default_times(5, 0);
    let leader = ensemble.leader();
    let minority = ensemble.followers()[..2].to_vec();
    ensemble.lose_data_between(&[leader], &minority);
    ensemble.run_for(SECOND * 4);
    ensemble.connect(minority[0]).assert_no_session("isolated");
    ensemble.assert_no_election();
    ensemble.heal_routes();
    ensemble.run_for(FAILOVER_TIMEOUT);
    assert!(ensemble.core(minority[0]).is_serving());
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
    ensemble.run_for(SECOND * 2);
    ensemble.freeze_for(&ensemble.followers(), SECOND);
    ensemble.run_for(SECOND * 2);
    ensemble.assert_no_election();
    assert!(!ensemble.is_closed(&client));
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
fn slow_disks_on_all_servers_cause_no_election_and_no_disconnect() {
    let mut ensemble = CoreEnsemble::with_default_times(3, 0);
    let mut client = ensemble.connect(ensemble.followers()[0]);
    ensemble.send_with_slow_disks(&mut client, create_request("/a"));
    ensemble.run_for(SECOND * 3);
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
    ensemble.run_for(SECOND);
    ensemble.assert_no_election();
}

#[test]
fn a_follower_whose_disk_hangs_does_not_count_towards_a_new_quorum() {
    let mut ensemble = CoreEnsemble::with_default_times(3, 0);
    ensemble.faults.hanging_log = Some(ensemble.followers()[0]);
    let (leader, mut client) = ensemble.connect_to_leader();
    ensemble.freeze_for(&[leader], SECOND);
    ensemble.create(&mut client, "/a");
    ensemble.assert_no_election();
}

#[test]
fn a_new_leader_whose_idle_disk_hangs_resigns() {
    let mut ensemble = CoreEnsemble::with_default_times(3, 0);
    ensemble.faults.hanging_disk = Some(ServerId(2));
    ensemble.freeze_for(&[ServerId(3)], SECOND);
    ensemble.run_for(SECOND * 2);
    ensemble.assert_replaced(ServerId(2));
}

#[test]
fn a_leader_whose_disk_hangs_resigns_only_before_its_buffers_fill() {
    let mut ensemble = CoreEnsemble::with_default_times(3, 0);
    let leader = ensemble.leader();
    let mut client =
        ensemble.connect_with_request(ensemble.followers()[0], connect_request(20_000));
    ensemble.faults.hanging_log = Some(leader);
    ensemble.create(&mut client, "/a");
    ensemble.run_for(SECOND * 12);
    ensemble.assert_no_election();
    let write = Request::SetData {
        path: "/a".into(),
        data: Some(vec![0; 1_000_000].into()),
        version: -1,
    };
    for _ in 0..34 {
        ensemble.call_ok(&mut client, write.clone());
    }
    ensemble.run_for(FAILOVER_TIME);
    ensemble.assert_replaced(leader);
    ensemble.create(&mut client, "/b");
}

#[test]
fn the_leader_gets_one_more_timeout_after_the_network_returns() {
    for does_leader_return in [true, false] {
        let mut ensemble = CoreEnsemble::with_default_times(3, 0);
        let leader = ensemble.leader();
        ensemble.lose_data_between(&ensemble.ids(), &ensemble.ids());
        ensemble.run_for(SECOND * 2);
        ensemble
            .faults
            .lossy_routes
            .retain(|&(from, to)| from == leader || to == leader);
        ensemble.run_for(FAILOVER_TIMEOUT / 2);
        if does_leader_return {
            ensemble.heal_routes();
        }
        ensemble.run_for(FAILOVER_TIME);
        assert_eq!(ensemble.roles_left.is_empty(), does_leader_return);
    }
}

#[test]
fn repeated_failovers_slow_down_until_a_leader_lasts() {
    let mut ensemble = CoreEnsemble::with_default_times(3, 0);
    for (calm_seconds, is_replaced) in [(1, true), (1, true), (1, false), (12, true)] {
        ensemble.run_for(SECOND * calm_seconds);
        ensemble.roles_left.clear();
        ensemble.freeze_for(&[ensemble.leader()], FAILOVER_TIME);
        assert_eq!(!ensemble.roles_left.is_empty(), is_replaced);
    }
}

#[test]
fn a_dead_client_loses_its_lock_within_three_timeouts_although_each_leader_stalls() {
    for calm_seconds in [1, 4, 13] {
        let mut ensemble = CoreEnsemble::with_default_times(3, 0);
        let mut client = ensemble.connect_with_request(ensemble.leader(), connect_request(20_000));
        ensemble.call_ok(&mut client, create_ephemeral_request("/lock"));
        let deadline = ensemble.now.monotonic + SECOND * 60;
        while ensemble.has_node(ensemble.leader(), "/lock") {
            ensemble.freeze_for(&[ensemble.leader()], SECOND * 2);
            ensemble.run_for(SECOND * calm_seconds);
            assert!(ensemble.now.monotonic <= deadline, "{calm_seconds}");
        }
    }
}

#[test]
fn a_living_holder_does_not_slow_down_the_next_failover() {
    let mut ensemble = CoreEnsemble::with_default_times(3, 0);
    let mut client = ensemble.connect_with_request(ServerId(1), connect_request(20_000));
    ensemble.call_ok(&mut client, create_ephemeral_request("/lock"));
    ensemble.freeze_for(&[ensemble.leader()], SECOND);
    ensemble.run_for(SECOND);
    let leader = ensemble.leader();
    ensemble.freeze(leader);
    ensemble.run_for(FAILOVER_TIME);
    ensemble.assert_replaced(leader);
}
