//! A failed leader is replaced within 0.8 s, a working one never, and clients stay connected.

use zk_sim::{check_failovers, check_stalls};

#[test]
fn a_leader_is_replaced_only_if_it_has_failed() {
    for seed in 0..33 {
        assert_eq!(check_failovers(seed, None), Ok(()), "seed {seed}");
    }
}

#[test]
fn a_short_stall_costs_no_client_and_no_tree() {
    for seed in 0..33 {
        assert_eq!(check_stalls(seed, None), Ok(()), "seed {seed}");
    }
}
