//! Limits that concern several servers.

use super::*;
use crate::tests::create_with_data_request;
use crate::tests::extensions::take_request;
use crate::{MemoryPlan, MemorySample, ViewProgress};

#[test]
fn a_small_voter_limits_the_tree_only_while_the_quorum_needs_it() {
    let mut ensemble = CoreEnsemble::with_leader(3, 1);
    let [small, large] = ensemble.follower_array();
    for (id, limit) in [(small, 20_000), (large, 40_000), (ServerId(4), 5_000)] {
        ensemble.core_config.memory.tree_bytes = Some(limit);
        ensemble.restart(id);
        ensemble.run_for(Duration::from_secs(10));
    }
    let (leader, mut client) = ensemble.connect_to_leader();
    let create = |path| create_with_data_request(path, &"x".repeat(10_000));
    ensemble.call_ok(&mut client, create("/a"));
    ensemble.call_ok(&mut client, create("/b"));
    assert_eq!(ensemble.core(leader).tree_limit().follower, Some(large));

    ensemble.kill(large);
    ensemble.run_for(TICK * 2);
    assert_eq!(
        ensemble.call(&mut client, create("/c")),
        Err(ErrorCode::QUOTA_EXCEEDED)
    );
    let limit = ensemble.core(leader).tree_limit().to_string();
    assert!(limit.ends_with(&format!("on server {small}")), "{limit}");

    ensemble.core_config.memory.tree_bytes = None;
    ensemble.start_and_run(large, TICK * 5);
    ensemble.kill(small);
    ensemble.run_for(TICK * 2);
    ensemble.call_ok(&mut client, create("/c"));
    assert_eq!(ensemble.core(leader).tree_limit().follower, None);
}

#[test]
fn a_leader_whose_commits_wait_for_a_hanging_snapshot_resigns() {
    let mut ensemble = CoreEnsemble::new(3, 0);
    ensemble.core_config.memory = MemoryPlan::new(16 << 10);
    ensemble.restart_all();
    let (leader, mut client) = ensemble.connect_to_leader();
    let core = ensemble
        .servers
        .get_mut(&leader)
        .unwrap()
        .core
        .as_mut()
        .unwrap();
    assert!(core.begin_snapshot());
    let _unwritten_snapshot: Vec<_> = core.drain_effects().collect();
    ensemble.roles_left.clear();
    ensemble.run_for(TICK * 10);
    ensemble.call_ok(&mut client, create_request("/a"));
    assert_eq!(ensemble.roles_left, []);

    ensemble.run_for(TICK * 15);
    let (next_leader, mut client) = ensemble.connect_to_leader();
    assert_ne!(next_leader, leader);
    ensemble.call_ok(&mut client, create_request("/b"));
}

#[test]
fn locks_work_when_the_quorum_needs_a_voter_whose_fragmentation_the_tree_has_outgrown() {
    let mut ensemble = CoreEnsemble::new(3, 0);
    ensemble.core_config.memory = MemoryPlan::new(1 << 20);
    ensemble.restart_all();
    let [fragmented, other] = ensemble.follower_array();
    let sample = MemorySample {
        resident_bytes: 900_000,
        client_bytes: 0,
        queued_bytes: 0,
    };
    ensemble.handle_input(fragmented, Input::MemorySampled(sample));
    ensemble.run_for(TICK * 2);
    let (leader, mut client) = ensemble.connect_to_leader();
    let create = |number| create_with_data_request(&format!("/{number}"), &"x".repeat(10_000));
    for number in 0..20 {
        ensemble.call_ok(&mut client, create(number));
    }
    ensemble.kill(other);
    ensemble.run_for(TICK * 2);
    assert_eq!(
        ensemble.core(leader).tree_limit().follower,
        Some(fragmented)
    );
    let refused = ensemble.call(&mut client, create(20));
    assert_eq!(refused, Err(ErrorCode::QUOTA_EXCEEDED));
    ensemble.call_ok(&mut client, create_ephemeral_request("/lock"));
}

#[test]
fn locks_work_when_a_fragmented_leader_commits_the_creates_of_its_predecessor() {
    let mut ensemble = CoreEnsemble::new(3, 0);
    ensemble.core_config.memory = MemoryPlan::new(1 << 20);
    ensemble.restart_all();
    let (leader, mut client) = ensemble.connect_to_leader();
    let create = |number| create_with_data_request(&format!("/{number}"), &"x".repeat(20_000));
    for number in 0..5 {
        ensemble.call_ok(&mut client, create(number));
    }
    let sample = MemorySample {
        resident_bytes: 1 << 20,
        client_bytes: 0,
        queued_bytes: 0,
    };
    for follower in ensemble.followers() {
        ensemble.handle_input(follower, Input::MemorySampled(sample));
        ensemble.faults.lossy_routes.insert((follower, leader));
    }
    ensemble.send(&mut client, create(5));
    ensemble.run_until_idle();
    ensemble.kill(leader);
    ensemble.run_for(TICK * 4);
    let (successor, mut client) = ensemble.connect_to_leader();
    assert!(ensemble.has_node(successor, "/5"));
    let refused = ensemble.call(&mut client, create(6));
    assert_eq!(refused, Err(ErrorCode::QUOTA_EXCEEDED));
    ensemble.call_ok(&mut client, create_ephemeral_request("/lock"));
}

/// Lets the first transfer to a learner fail, and the second one advance slowly for three times
/// `syncLimit`. A follower's client sends more than the leader may retain. Returns whether all
/// these writes are answered by then.
fn write_during_second_transfer(choose_learner: fn(&CoreEnsemble) -> ServerId) -> bool {
    let mut ensemble = CoreEnsemble::new(3, 1);
    ensemble.core_config.memory = MemoryPlan::new(256 << 10);
    ensemble.settings.force_snapshot_sync = true;
    ensemble.restart_all();
    let learner = choose_learner(&ensemble);
    let home = ensemble.followers().into_iter().find(|&id| id != learner);
    ensemble.kill(learner);
    let mut client = ensemble.connect_and_create(home.unwrap(), "/a");
    ensemble.faults.delays_snapshots = true;
    ensemble.start_and_run(learner, TICK);
    let (failed, ..) = ensemble.take_delayed_snapshot();
    let (_, leader) = ensemble.links[&failed];
    ensemble.kill(learner);
    ensemble.report_transfer(leader, failed, ViewProgress::Dropped);
    ensemble.start_and_run(learner, TICK);
    let (link, ..) = ensemble.take_delayed_snapshot();

    let write = set_data_request("/a", &"x".repeat(2_000));
    let writes = [(); 50].map(|()| ensemble.send(&mut client, write.clone()));
    for per_mille in 1..=15 {
        ensemble.run_for(TICK);
        if ensemble.links.contains_key(&link) {
            ensemble.handle_quorum_input(leader, QuorumInput::TransferProgress(link));
            ensemble.report_transfer(leader, link, ViewProgress::Read { per_mille });
        }
    }
    assert!(ensemble.roles_left.iter().all(|&(id, ..)| id != leader));
    let is_answered = |&write| ensemble.find_reply(&client, write).is_some();
    writes.iter().all(is_answered)
}

#[test]
fn the_repeated_transfer_to_an_observer_slows_no_write() {
    assert!(write_during_second_transfer(|_| ServerId(4)));
}

#[test]
fn the_repeated_transfer_to_a_voter_slows_writes_but_causes_no_election() {
    assert!(!write_during_second_transfer(
        |ensemble| ensemble.followers()[0]
    ));
}

#[test]
fn a_write_waits_for_only_eight_searches_of_a_follower() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let follower = ensemble.followers()[0];
    let mut consumer = ensemble.connect_and_create(follower, "/q");
    let mut writer = ensemble.connect(follower);
    let start = ensemble.core(follower).last_zxid();
    let takes = [(); 30].map(|()| ensemble.send(&mut consumer, take_request("/q", "", "/q")));
    let write = ensemble.send_and_deliver(&mut writer, create_request("/a"));
    let (header, _) = ensemble.find_reply(&writer, write).unwrap();
    assert_eq!(header.zxid.0 - start.0, 9);
    for take in takes {
        assert!(ensemble.find_reply(&consumer, take).unwrap().0.err.is_ok());
    }
}
