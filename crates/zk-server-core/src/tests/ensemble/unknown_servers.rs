//! Packets of unknown servers and attackers.

use super::*;

impl CoreEnsemble {
    /// Connects an unknown server to the quorum port of a server, and sends this packet.
    fn send_as_unknown_server(&mut self, to: ServerId, packet: FromLearner) {
        let (link, port) = (self.new_link(ServerId(99), to), LearnerPort::Quorum);
        self.handle_quorum_input(to, QuorumInput::Accepted { link, port });
        let packets = vec![packet];
        self.handle_quorum_input(to, QuorumInput::FromLearner { link, packets });
    }
}

fn follower_info(server: ServerId, accepted: u32) -> FromLearner {
    FromLearner::FollowerInfo {
        accepted: Zxid::of_epoch(accepted),
        info: Some(learner_info(server)),
    }
}

#[test]
fn only_anonymous_observers_and_those_of_apache_share_an_id() {
    let ours = Some(zk_proto::quorum::HistoryReport {
        status: HistoryStatus::default(),
        committed_zxid: Zxid::ZERO,
    });
    for (server, histories, accepted) in [
        (ServerId::ANONYMOUS_OBSERVER, [&None, &None], 2),
        (ServerId::ANONYMOUS_OBSERVER, [&ours, &ours], 2),
        (ServerId(9), [&None, &None], 2),
        (ServerId(9), [&ours, &None], 1),
        (ServerId(9), [&None, &ours], 1),
        (ServerId(9), [&ours, &ours], 1),
    ] {
        let mut ensemble = CoreEnsemble::with_leader(3, 0);
        let leader = ensemble.leader();
        for history in histories {
            let mut info = learner_info(server);
            info.history.clone_from(history);
            let packet = FromLearner::ObserverInfo {
                accepted: Zxid::ZERO,
                info: Some(info),
            };
            ensemble.send_as_unknown_server(leader, packet);
        }
        assert_eq!(ensemble.core(leader).learners().len(), 2 + accepted);
    }
}

#[test]
fn an_unknown_server_does_not_disconnect_the_follower_whose_id_it_uses() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let leader = ensemble.leader();
    ensemble.roles_left.clear();
    for _ in 0..20 {
        for id in ensemble.followers() {
            ensemble.send_as_unknown_server(leader, follower_info(id, 0));
        }
        ensemble.run_for(Duration::from_millis(50));
    }
    assert_eq!(ensemble.roles_left, []);
    assert_eq!(ensemble.followers().len(), 2);
}

/// The unknown server may belong to another ensemble.
#[test]
fn an_unknown_server_with_a_newer_epoch_neither_ends_a_leader_nor_begins_an_epoch() {
    assert_epoch_of_unknown_server_is_ignored((1 << 31) - 2);
}

/// The epoch after it would have no number, or a negative one.
#[test]
fn an_unknown_server_with_the_last_possible_epoch_does_not_affect_elections() {
    for epoch in [u32::MAX, 1 << 31, (1 << 31) - 1] {
        assert_epoch_of_unknown_server_is_ignored(epoch);
    }
}

fn assert_epoch_of_unknown_server_is_ignored(epoch: u32) {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    for id in ensemble.ids() {
        ensemble.send_as_unknown_server(id, follower_info(ServerId(9), epoch));
    }
    assert_eq!(ensemble.roles_left, []);
    ensemble.lose_power();
    for id in ensemble.ids() {
        ensemble.start(id);
        ensemble.send_as_unknown_server(id, follower_info(ServerId(9), epoch));
    }
    ensemble.run_for(TICK * 5);
    assert_eq!(ensemble.disk(ensemble.leader()).current_epoch, 2);
}

#[test]
fn one_packet_does_not_end_a_leader_that_serves() {
    for accepted in [2, 100, u32::MAX >> 1] {
        let mut ensemble = CoreEnsemble::with_leader(3, 0);
        let leader = ensemble.leader();
        let follower = ensemble.followers()[0];
        ensemble.kill(follower);
        ensemble.roles_left.clear();
        ensemble.send_as_unknown_server(leader, follower_info(follower, accepted));
        ensemble.run_for(Duration::from_millis(200));
        assert_eq!(ensemble.leader(), leader);
        assert_eq!(ensemble.roles_left, []);
        assert!(!ensemble.warnings.is_empty(), "a server warns the operator");
    }
}

#[test]
fn one_packet_does_not_use_up_the_epochs() {
    let mut ensemble = CoreEnsemble::new(3, 0);
    let last = u32::MAX >> 1;
    for _ in 0..20 {
        for id in ensemble.ids() {
            let other = ServerId(id.0 % 3 + 1);
            ensemble.send_as_unknown_server(id, follower_info(other, last - 1));
            ensemble.deliver_next();
        }
    }
    ensemble.run_for(Duration::from_secs(2));
    ensemble.leader();
    for server in ensemble.servers.values() {
        let epoch = server.disk.accepted_epoch;
        assert!(epoch < 10, "{epoch}");
    }
    let is_far_ahead = |(_, warning): &(ServerId, QuorumWarning)| {
        matches!(
            warning,
            QuorumWarning::LearnerDropped {
                reason: LearnerDropReason::EpochFarAhead { .. },
                ..
            }
        )
    };
    assert!(ensemble.warnings.iter().any(is_far_ahead));
}

/// Attackers who can reach the election port may send votes in the name of a leader that has just
/// died.
#[test]
fn forged_votes_do_not_change_the_membership() {
    let mut ensemble = with_reconfig_enabled(3, 0);
    let (dead, left) = (ensemble.leader(), ensemble.followers());
    ensemble.kill(dead);
    for _ in 0..3 {
        for &id in &left {
            let notification = Notification {
                history: None,
                state: ServerState::Looking,
                leader: dead,
                zxid: Zxid(1 << 62),
                round: 1 << 40,
                peer_epoch: 1 << 31,
                version: 2,
                config: Some(format!(
                    "{}\nversion=7fffffff00000000",
                    participant_line(ServerId(1))
                )),
            };
            let from = dead;
            ensemble.handle_quorum_input(id, QuorumInput::Vote { from, notification });
        }
        ensemble.run_for(Duration::from_millis(50));
    }
    ensemble.run_for(Duration::from_secs(20));
    ensemble.assert_voters(&[1, 2, 3]);
    for id in left {
        assert_eq!(ensemble.disk(id).next_config, None);
    }
}

/// The leader's quorum address may lead to another ensemble, for example after its IP address was
/// reused.
#[test]
fn the_leader_of_a_younger_ensemble_does_not_stop_a_member() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    ensemble.restart_all();
    let follower = ensemble.followers()[0];
    ensemble.restart(follower);
    while ensemble.core(follower).state() != Some(ServerState::Following) {
        assert!(ensemble.deliver_next());
    }
    let link = ensemble.link_of(follower);
    let packets = vec![FromLeader::LeaderInfo {
        zxid: Zxid::of_epoch(1),
        protocol_version: zk_proto::quorum::PROTOCOL_VERSION,
        without_vote: true,
        has_extensions: true,
        leader: None,
    }];
    ensemble.handle_quorum_input(follower, QuorumInput::FromLeader { link, packets });
    ensemble.run_for(Duration::from_secs(5));
    assert!(ensemble.stopped.is_empty());
    assert!(ensemble.core(follower).is_serving());
}
