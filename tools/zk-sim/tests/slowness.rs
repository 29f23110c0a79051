//! Distant servers, thin links and slow disks cost time, but no election and no session.

use zk_sim::{check_busy_link, check_one_thin_link, check_slow_disks, check_slow_ensemble};

#[test]
fn a_slow_and_saturated_ensemble_keeps_its_leader_and_its_clients() {
    for seed in 0..15 {
        assert_eq!(check_slow_ensemble(seed), Ok(()), "seed {seed}");
    }
}

#[test]
fn a_lagging_learner_costs_no_session() {
    for seed in 0..6 {
        assert_eq!(check_one_thin_link(seed), Ok(()), "seed {seed}");
    }
}

#[test]
fn a_learner_joins_over_a_link_that_the_writes_keep_busy() {
    for seed in 0..6 {
        assert_eq!(check_busy_link(seed), Ok(()), "seed {seed}");
    }
}

#[test]
fn the_failover_follows_the_disks_of_the_fastest_quorum() {
    for seed in 0..18 {
        assert_eq!(check_slow_disks(seed), Ok(()), "seed {seed}");
    }
}
