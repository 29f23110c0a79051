//! Simulated elections with faults. Each seed gives one reproducible run.

use alloc::vec::Vec;
use core::time::Duration;

use zk_proto::quorum::{EnsembleConfig, ServerState};
use zk_proto::{ServerId, Zxid};

use super::script::parse_ensemble;
use super::world::ElectionWorld;

const TIME_LIMIT: Duration = Duration::from_secs(60);

/// Ensembles of three to seven voters, with observers, groups and servers of weight zero.
const ENSEMBLES: &[&[&str]] = &[
    &["1", "2", "3"],
    &["1", "2", "3", "4:observer"],
    &["1", "2", "3", "4", "5"],
    &["1:observer", "2", "3", "4", "5", "6", "9:observer"],
    &["1", "2", "3", "4", "5", "6", "7"],
    &["1", "2", "3", "4", "group=1:2:3:4", "weight=4:0"],
    &[
        "1",
        "2",
        "3",
        "4",
        "5",
        "6",
        "7",
        "group=1:2:3",
        "group=4:5",
        "group=6:7",
        "weight=4:2",
    ],
];

fn ensemble_for_seed(seed: u64) -> EnsembleConfig {
    let count = u64::try_from(ENSEMBLES.len()).unwrap();
    parse_ensemble(ENSEMBLES[usize::try_from(seed % count).unwrap()])
}

/// Servers with different logs that all start within `ms`. A few packets take up to `slow_ms`.
fn world_with_random_logs(seed: u64, ms: u64, slow_ms: u64) -> ElectionWorld {
    let mut world = ElectionWorld::new(seed, ensemble_for_seed(seed), slow_ms);
    let ids: Vec<ServerId> = world.servers.keys().copied().collect();
    for id in ids {
        let epoch = u32::try_from(world.random.next_below(3)).unwrap();
        let counter = i64::try_from(world.random.next_below(3)).unwrap();
        let server = world.servers.get_mut(&id).unwrap();
        server.epoch = i64::from(epoch);
        server.zxid = Zxid(Zxid::of_epoch(epoch).0 + counter);
        world.start_within(id, ms);
    }
    world
}

fn has_common_leader(world: &ElectionWorld) -> bool {
    world.common_leader().is_some()
}

#[test]
fn the_server_with_the_most_recent_log_of_a_quorum_leads() {
    for seed in 0..500 {
        let mut world = world_with_random_logs(seed, 100, 20);
        let log = |(&id, it): (&ServerId, &super::world::ElectionServer)| (it.epoch, it.zxid, id);
        let logs: Vec<_> = world.servers.iter().map(log).collect();
        let settled = world.run_until(TIME_LIMIT, has_common_leader);
        assert!(
            settled < Some(Duration::from_millis(400)),
            "seed {seed}: {settled:?}"
        );
        let leader = world.common_leader().unwrap();
        let best = *logs.iter().find(|(_, _, id)| *id == leader).unwrap();
        let is_below = |voter| logs.iter().any(|log| log.2 == voter && *log <= best);
        assert!(
            world.quorums.is_joint_quorum_by(is_below),
            "seed {seed}: {leader} of {logs:?}"
        );
    }
}

#[test]
fn servers_that_start_together_elect_a_leader_without_a_wait() {
    for seed in 0..500 {
        let mut world = world_with_random_logs(seed, 5, 2);
        let leads = |world: &ElectionWorld| world.leader().is_some();
        let took = world.run_until(TIME_LIMIT, leads);
        assert!(
            took < Some(Duration::from_millis(80)),
            "seed {seed}: {took:?}"
        );
    }
}

#[test]
fn a_crashed_leader_is_replaced_without_a_wait() {
    for seed in 0..500 {
        let mut world = world_with_random_logs(seed, 5, 2);
        world.run_until(TIME_LIMIT, has_common_leader).unwrap();
        world.run_for(Duration::from_secs(1));
        world.crash(world.leader().unwrap());
        let leads = |world: &ElectionWorld| world.leader().is_some();
        let took = world.run_until(TIME_LIMIT, leads);
        assert!(
            took < Some(Duration::from_millis(120)),
            "seed {seed}: {took:?}"
        );
    }
}

#[test]
fn a_restarted_server_finds_the_leader() {
    for seed in 0..500 {
        let mut world = world_with_random_logs(seed, 5, 2);
        world.run_until(TIME_LIMIT, has_common_leader).unwrap();
        let leader = world.leader().unwrap();
        let others: Vec<ServerId> = world.servers.keys().copied().collect();
        for id in others.into_iter().filter(|&id| id != leader) {
            world.crash(id);
            let away = world.random.next_below(5_000);
            world.run_for(Duration::from_millis(away));
            world.start_within(id, 0);
            let took = world.run_until(TIME_LIMIT, has_common_leader);
            assert!(
                took < Some(Duration::from_millis(150)),
                "seed {seed}: {took:?}"
            );
        }
    }
}

/// A world after half a minute of faults. All faults are repaired, and all servers start again.
fn world_after_faults(seed: u64, has_trace: bool) -> ElectionWorld {
    let mut world = world_with_random_logs(seed, 1_000, 300);
    world.trace = has_trace.then(Vec::new);
    let ids: Vec<ServerId> = world.servers.keys().copied().collect();
    let count = u64::try_from(ids.len()).unwrap();
    let pick =
        |world: &mut ElectionWorld| ids[usize::try_from(world.random.next_below(count)).unwrap()];
    let end = world.now + Duration::from_secs(30);
    while world.now < end {
        let (one, other) = (pick(&mut world), pick(&mut world));
        match world.random.next_below(10) {
            0 | 1 => world.crash(one),
            2..5 => ids.iter().for_each(|&id| world.start_within(id, 300)),
            5 => world.partition(one, other),
            6 => ids.iter().for_each(|&id| world.partition(one, id)),
            7 => world.heal(),
            _ => world.break_random_connection(),
        }
        let pause = world.random.next_below(1_500);
        world.run_for(Duration::from_millis(pause));
    }
    world.heal();
    ids.iter().for_each(|&id| world.start_within(id, 100));
    world
}

#[test]
fn after_faults_all_servers_follow_a_leader_that_has_all_commits() {
    for seed in 0..500 {
        let mut world = world_after_faults(seed, false);
        let settled = world.run_until(TIME_LIMIT, has_common_leader);
        assert!(
            settled < Some(Duration::from_secs(4)),
            "seed {seed}: {settled:?}"
        );
        let leader = &world.servers[&world.leader().unwrap()];
        assert!(leader.zxid >= world.committed, "seed {seed}");
        assert!(
            world.committed > Zxid::ZERO,
            "seed {seed}: no write was committed"
        );
    }
}

#[test]
fn observers_and_servers_of_weight_zero_never_lead() {
    for seed in 0..200 {
        let world = world_after_faults(seed, false);
        for (&id, server) in &world.servers {
            let leads = |state| state == ServerState::Leading;
            let has_led = server.results.iter().any(|decision| leads(decision.state));
            assert!(!has_led || world.quorums.can_lead(id), "seed {seed}: {id}");
        }
    }
}

#[test]
fn the_same_seed_gives_the_same_elections() {
    let trace = |seed| world_after_faults(seed, true).trace.unwrap();
    for seed in 0..20 {
        let first = trace(seed);
        assert!(first.len() > 100, "seed {seed}: {} lines", first.len());
        assert!(first == trace(seed), "seed {seed}");
        assert!(first != trace(seed + 1_000), "seed {seed}");
    }
}
