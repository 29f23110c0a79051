//! The write window, and the times that follow slow disks. The simulator measures their effect.

use super::failover::{FAILOVER_TIME, SECOND};
use super::*;

impl CoreEnsemble {
    /// Sends writes of 100 kB. Returns how many of them the server passes on at once.
    fn send_burst(&mut self, client: &mut EnsembleClient, count: usize) -> usize {
        const VALUE_BYTES: usize = 100_000;
        let write = Request::SetData {
            path: "/".into(),
            data: Some(vec![0; VALUE_BYTES].into()),
            version: -1,
        };
        for _ in 0..count {
            self.send(client, write.clone());
        }
        self.run_for(SECOND / 5);
        self.core(client.server).in_flight_bytes() / VALUE_BYTES
    }

    /// Makes one write, whose sync takes `time` on these servers.
    fn write_slowly(&mut self, client: &mut EnsembleClient, slow: &[ServerId], time: Duration) {
        self.send_with_slow_disks(client, create_request("/a"));
        let fast = self.ids().into_iter().filter(|id| !slow.contains(id));
        self.flush_and_deliver(fast);
        self.run_for(time);
        self.resume_disks();
    }
}

#[test]
fn writes_wait_while_no_quorum_receives_them_and_then_continue() {
    for server in [ServerId(1), ServerId(3)] {
        let mut ensemble = CoreEnsemble::with_default_times(3, 0);
        let mut client = ensemble.connect(server);
        let mut other = ensemble.connect(server);
        // An earlier burst says nothing about the links of today.
        assert_eq!(ensemble.send_burst(&mut client, 20), 0);
        ensemble.run_for(SECOND * 2);
        ensemble.lose_data_between(&ensemble.ids(), &ensemble.ids());
        assert_eq!(ensemble.send_burst(&mut client, 20), 1);
        let bytes = ensemble.core(server).in_flight_bytes();
        ensemble.send(&mut other, create_request("/short"));
        assert!(
            ensemble.core(server).in_flight_bytes() > bytes,
            "a short write passes"
        );
        ensemble.heal_routes();
        ensemble.run_for(SECOND);
        assert!(ensemble.find_reply(&client, Xid(client.xid)).is_some());
    }
}

#[test]
fn slow_disks_and_a_stopped_minority_do_not_close_the_write_window() {
    let mut ensemble = CoreEnsemble::with_default_times(3, 1);
    let (_, mut client) = ensemble.connect_to_leader();
    ensemble.freeze(ServerId(1));
    ensemble.freeze(ServerId(4));
    ensemble.faults.slow_disks = true;
    assert_eq!(ensemble.send_burst(&mut client, 20), 20);
}

#[test]
fn a_server_without_confirmations_accepts_clients_only_while_it_applies_commits() {
    let mut ensemble = CoreEnsemble::with_default_times(3, 0);
    let (_, mut client) = ensemble.connect_to_leader();
    let follower = ensemble.followers()[0];
    ensemble.faults.stuck_sender = Some(follower);
    for second in 0..5 {
        ensemble.create(&mut client, &format!("/{second}"));
        ensemble.run_for(SECOND);
        assert!(ensemble.core(follower).is_serving(), "{second}");
    }
    ensemble.run_for(SECOND * 5 / 2);
    assert!(!ensemble.core(follower).is_serving());
}

#[test]
fn only_recent_and_repeated_slow_syncs_of_every_quorum_delay_a_failover() {
    for (slow_count, sync_count, idle_seconds, is_delayed) in [
        (2, 2, 1, true),
        (2, 2, 11, false),
        (1, 3, 1, false),
        (3, 1, 1, false),
    ] {
        let mut ensemble = CoreEnsemble::with_default_times(3, 0);
        let leader = ensemble.leader();
        let mut client = ensemble.connect_with_request(leader, connect_request(40_000));
        let slow = &ensemble.ids()[..slow_count];
        for _ in 0..sync_count {
            ensemble.write_slowly(&mut client, slow, SECOND / 4);
        }
        ensemble.run_for(SECOND * idle_seconds);
        ensemble.freeze(leader);
        ensemble.run_for(FAILOVER_TIME);
        assert_eq!(ensemble.roles_left.is_empty(), is_delayed);
        ensemble.run_for(SECOND * 3 / 2);
        assert_ne!(ensemble.leader(), leader);
    }
}

#[test]
fn only_the_first_proposal_on_slow_disks_may_take_longer_than_sync_limit() {
    let mut ensemble = CoreEnsemble::with_default_times(3, 0);
    let leader = ServerId(2);
    ensemble.faults.hanging_disk = Some(leader);
    ensemble.kill(ServerId(3));
    ensemble.run_for(SECOND * 2);
    ensemble.faults.hanging_disk = None;
    ensemble.handle_quorum_input(leader, QuorumInput::EpochPersisted);
    ensemble.run_for(SECOND);
    ensemble.roles_left.clear();
    for is_first in [true, false] {
        ensemble.faults.slow_disks = true;
        ensemble.connect_with_request(leader, connect_request(40_000));
        ensemble.run_for(SECOND * 13);
        assert_eq!(ensemble.roles_left.is_empty(), is_first);
        ensemble.resume_disks();
    }
}
