//! Elections, leaders that lose their followers, and followers that lose their leader.

use super::*;
use crate::election::Vote;

impl CoreEnsemble {
    /// The number of ticks from `begun` until the server first left its role for this reason.
    fn ticks_until_role_left(&self, id: ServerId, begun: Duration, why: &LeaveReason) -> u128 {
        let is_it = |left: &&(ServerId, Duration, LeaveReason)| {
            left.0 == id && left.1 >= begun && left.2 == *why
        };
        let left = self.roles_left.iter().find(is_it);
        let (_, at, _) = left.unwrap_or_else(|| panic!("{id}, {why}: {:?}", self.roles_left));
        (*at - begun).as_millis().div_ceil(TICK.as_millis())
    }
}

#[test]
fn servers_elect_a_leader_and_all_serve() {
    let ensemble = CoreEnsemble::with_leader(3, 1);
    ensemble.leader();
    for id in ensemble.ids() {
        assert!(ensemble.core(id).is_serving(), "{id}");
        assert_eq!(ensemble.disk(id).current_epoch, 1);
    }
}

#[test]
fn a_lost_leader_is_replaced_without_a_delay() {
    let mut ensemble = CoreEnsemble::with_leader(3, 1);
    for _ in 0..4 {
        let leader = ensemble.leader();
        ensemble.kill(leader);
        ensemble.run_until_idle();
        let next = ensemble.leader();
        for id in ensemble.ids() {
            assert!(
                !ensemble.is_up(id) || ensemble.core(id).is_serving(),
                "{id} under {next}"
            );
        }
        ensemble.start_and_run(leader, Duration::from_millis(600));
    }
}

/// Otherwise other servers would follow it, and have to wait for its disk.
#[test]
fn a_former_leader_votes_for_nobody_while_it_waits_for_its_disk() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let (old, mut client) = ensemble.connect_to_leader();
    ensemble.send_with_slow_disks(&mut client, create_request("/late"));
    ensemble.isolate(old);
    ensemble.now.monotonic += TICK * 10;
    ensemble.handle_input(old, Input::Tick);
    ensemble.assert_state(old, ServerState::Looking);
    let voted_for = |ensemble: &mut CoreEnsemble| {
        let votes = core::mem::take(&mut ensemble.votes).into_iter();
        let own = votes.filter(|(from, ..)| *from == old);
        let leaders = own.filter_map(|(.., message)| match message {
            ElectionMessage::Vote(vote) => Some(vote.leader),
            ElectionMessage::Heartbeat(_) => None,
        });
        leaders.collect::<Vec<_>>()
    };
    ensemble.rejoin(old);
    assert_eq!(voted_for(&mut ensemble), [Vote::NONE.leader; 2]);
    ensemble.flush(old);
    assert_eq!(voted_for(&mut ensemble), [old; 2]);
}

#[test]
fn silent_peers_are_given_up_after_sync_limit_and_init_limit() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let (leader, follower) = (ensemble.leader(), ensemble.followers()[0]);
    let begun = ensemble.now.monotonic;
    ensemble.faults.silent.insert(follower);
    ensemble.run_for(TICK * 4);
    assert_eq!(ensemble.core(leader).learners().len(), 2);
    ensemble.run_for(TICK * 3);
    assert_eq!(ensemble.leader(), leader);
    let mut learners = ensemble.core(leader).learners().into_iter();
    assert!(learners.all(|learner| learner.server != follower || !learner.is_synced));
    let waited = ensemble.ticks_until_role_left(follower, begun, &LeaveReason::LeaderSilent);
    assert_eq!(waited, 5, "syncLimit");

    ensemble.kill_all(ensemble.ids());
    ensemble.faults.silent = ensemble.ids().into_iter().collect();
    let begun = ensemble.now.monotonic;
    ensemble.start_all(ensemble.ids());
    ensemble.run_for(TICK * 12);
    let led = |left: &&(ServerId, Duration, LeaveReason)| left.2 == LeaveReason::NoQuorumInTime;
    let (leader, _, why) = ensemble.roles_left.iter().find(led).cloned().unwrap();
    let waited = ensemble.ticks_until_role_left(leader, begun, &why);
    assert!((10..=11).contains(&waited), "initLimit");
}

/// This holds even for the server with the best vote. Otherwise a firewall, or a wrong port in one
/// configuration file, would take down the whole ensemble.
#[test]
fn an_unreachable_leader_is_not_reelected() {
    let mut ensemble = CoreEnsemble::with_leader(3, 1);
    let leader = ensemble.leader();
    ensemble.faults.unreachable = Some(leader);
    ensemble.break_links(leader);
    ensemble.rejoin(leader);
    ensemble.run_for(Duration::from_secs(2));
    assert_ne!(ensemble.leader(), leader);
    assert!(
        ensemble
            .ids()
            .into_iter()
            .all(|id| ensemble.core(id).is_serving())
    );

    // Without this server, the others are no quorum.
    for id in ensemble.followers() {
        if id != leader {
            ensemble.kill(id);
        }
    }
    ensemble.faults.unreachable = None;
    ensemble.run_for(Duration::from_secs(4));
    ensemble.leader();
}

/// The disk of the leader hangs, or a proxy in front of its port accepts the connections.
#[test]
fn a_leader_that_accepts_connections_but_never_answers_is_not_reelected() {
    let mut ensemble = CoreEnsemble::with_leader(3, 1);
    let silent = ensemble.leader();
    ensemble.faults.silent.insert(silent);
    ensemble.break_links(silent);
    ensemble.rejoin(silent);
    ensemble.run_for(Duration::from_secs(30));
    for id in ensemble.ids_except(silent) {
        assert!(ensemble.core(id).is_serving(), "{:?}", ensemble.roles_left);
    }
}

/// The disk of this leader hangs before the leader has accepted the new epoch.
#[test]
fn a_leader_that_never_answers_is_given_up_long_before_init_limit() {
    let mut ensemble = CoreEnsemble::new(3, 0);
    ensemble.settings.init_limit = 30_000;
    for id in ensemble.ids() {
        ensemble.restart(id);
    }
    ensemble.faults.hanging_disk = Some(ServerId(3));
    ensemble.run_for(Duration::from_secs(15));
    assert_eq!(ensemble.leader(), ServerId(2));
    assert_eq!(ensemble.followers(), [ServerId(1)]);
}

/// Otherwise the learner would wait for `initLimit`, while another server may lead.
#[test]
fn a_server_that_wins_no_election_in_time_closes_the_links_of_learners() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let (early, looking) = (ensemble.followers()[0], ensemble.followers()[1]);
    ensemble.lose_power();
    ensemble.start(looking);
    let (link, port) = (ensemble.new_link(early, looking), LearnerPort::Quorum);
    ensemble.handle_quorum_input(looking, QuorumInput::Accepted { link, port });
    ensemble.run_for(TICK * 4);
    assert!(ensemble.links.contains_key(&link));
    ensemble.run_for(TICK * 2);
    assert!(!ensemble.links.contains_key(&link));
}

/// An ensemble of three, and the server that has the longest log. Learners cannot reach that
/// server, so the others do not elect it again.
fn ensemble_with_unreachable_candidate() -> (CoreEnsemble, ServerId) {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let (ahead, mut client) = ensemble.connect_to_leader();
    ensemble.faults.silent = ensemble.followers().into_iter().collect();
    ensemble.send_and_deliver(&mut client, create_request("/a"));
    ensemble.faults.silent.clear();
    // The packets of this server arrive first.
    ensemble.faults.fastest_learner = Some(ahead);
    ensemble.faults.unreachable = Some(ahead);
    (ensemble, ahead)
}

/// The transaction that only this server has logged was never committed, and the others are a
/// quorum without it.
#[test]
fn an_unreachable_server_with_a_longer_log_does_not_stop_a_leader() {
    let (mut ensemble, ahead) = ensemble_with_unreachable_candidate();
    ensemble.break_links(ahead);
    ensemble.rejoin(ahead);
    ensemble.run_for(Duration::from_secs(2));
    assert_ne!(ensemble.leader(), ahead);
    assert!(
        ensemble
            .ids()
            .into_iter()
            .all(|id| ensemble.core(id).is_serving())
    );
    ensemble.assert_converged();
}

/// Without this server there is no quorum, and its additional transaction may have been committed.
#[test]
fn a_leader_steps_down_for_a_needed_voter_with_a_longer_log() {
    let (mut ensemble, ahead) = ensemble_with_unreachable_candidate();
    // This follower votes, but its packets are lost after the election.
    ensemble.faults.silent.insert(ensemble.followers()[0]);
    ensemble.break_links(ahead);
    ensemble.rejoin(ahead);
    ensemble.run_for(Duration::from_secs(1));
    ensemble.faults.unreachable = None;
    ensemble.run_for(Duration::from_secs(4));
    assert_eq!(ensemble.leader(), ahead);
    let gave_way = |(.., why): &(_, _, _)| matches!(why, LeaveReason::FollowerAhead { .. });
    let left = &ensemble.roles_left;
    assert!(left.iter().any(gave_way), "{left:?}");
}
