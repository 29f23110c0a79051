//! A restored member is part of no quorum during its start delay, and its data is not overlooked.

use zk_proto::quorum::{HistoryStage, HistoryTag};

use super::*;

const FIRST: ServerId = ServerId(1);
/// Longer than an empty candidate waits for a silent voter.
const DELAY: Duration = Duration::from_secs(15);
/// An election ends within this time.
const ELECTION_TIME: Duration = Duration::from_secs(2);

impl CoreEnsemble {
    /// Stopped servers with the znode `/restored`, as a restore leaves them.
    fn with_restored_data(voters: i64, observers: i64) -> Self {
        let mut ensemble = Self::with_leader(voters, observers);
        ensemble.connect_and_create(ensemble.leader(), "/restored");
        ensemble.lose_power();
        for id in ensemble.ids() {
            let tag = HistoryTag::new(ClusterId(7), HistoryStage::Unreplicated);
            ensemble.disk_mut(id).status.tag = Some(tag);
        }
        ensemble
    }

    fn start_with_delay(&mut self, id: ServerId, delay: Duration) {
        self.core_config.start_delay = delay;
        self.start(id);
    }

    fn serving_ids(&self) -> Vec<i64> {
        let is_serving = |id: &ServerId| self.is_up(*id) && self.core(*id).is_serving();
        let serving = self.ids().into_iter().filter(is_serving);
        serving.map(|id| id.0).collect()
    }

    fn assert_nobody_serves_for(&mut self, time: Duration) {
        let end = self.now.monotonic + time;
        while self.now.monotonic + TICK < end {
            self.run_for(TICK);
            assert_eq!(self.serving_ids(), [0; 0]);
        }
    }
}

#[test]
fn a_quorum_serves_only_when_each_of_its_members_has_waited() {
    for order in [
        [1, 2, 3],
        [1, 3, 2],
        [2, 1, 3],
        [2, 3, 1],
        [3, 1, 2],
        [3, 2, 1],
    ] {
        let mut ensemble = CoreEnsemble::with_restored_data(3, 0);
        for (id, delays) in order.into_iter().zip(0..) {
            ensemble.start_with_delay(ServerId(id), DELAY * delays);
        }
        ensemble.assert_nobody_serves_for(DELAY);
        ensemble.run_for(ELECTION_TIME);
        let mut quorum = order[..2].to_vec();
        quorum.sort_unstable();
        assert_eq!(ensemble.serving_ids(), quorum);
        ensemble.assert_state(ServerId(order[2]), ServerState::Looking);

        ensemble.run_for(DELAY);
        assert_eq!(ensemble.serving_ids(), [1, 2, 3]);
        assert_eq!(ensemble.roles_left, []);
    }
}

#[test]
fn empty_members_wait_for_the_only_restored_one() {
    let mut ensemble = CoreEnsemble::with_restored_data(3, 1);
    ensemble.start_with_delay(FIRST, DELAY);
    for id in ensemble.ids_except(FIRST) {
        *ensemble.disk_mut(id) = FakeDisk::default();
        ensemble.start_with_delay(id, Duration::ZERO);
    }
    ensemble.assert_nobody_serves_for(DELAY);
    ensemble.run_for(ELECTION_TIME);
    assert_eq!(ensemble.serving_ids(), [1, 2, 3, 4]);
    for id in ensemble.ids() {
        assert!(ensemble.has_node(id, "/restored"), "{id}");
    }
}

#[test]
fn an_only_voter_and_its_observer_wait() {
    let mut ensemble = CoreEnsemble::with_restored_data(1, 1);
    ensemble.start_with_delay(FIRST, DELAY);
    ensemble.start_with_delay(ServerId(2), Duration::ZERO);
    ensemble.assert_nobody_serves_for(DELAY);
    ensemble.run_for(ELECTION_TIME);
    assert_eq!(ensemble.serving_ids(), [1, 2]);
}

#[test]
fn read_only_clients_wait_too() {
    let mut ensemble = CoreEnsemble::with_restored_data(3, 0);
    ensemble.settings.read_only_after = Some(TICK);
    ensemble.start_with_delay(FIRST, DELAY);
    ensemble.assert_nobody_serves_for(DELAY);
    let request = ConnectRequest {
        read_only: Some(true),
        ..connect_request(4_000)
    };
    let client = ensemble.connect_with_request(FIRST, request.clone());
    client.assert_no_session("the delay has not passed");
    ensemble.run_for(ELECTION_TIME);
    let client = ensemble.connect_with_request(FIRST, request);
    assert_ne!(client.session, SessionId(0));
}
