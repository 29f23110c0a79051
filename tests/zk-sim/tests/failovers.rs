//! A failed leader is replaced within 0.8 s, a working one never, and clients stay connected.

use std::ops::Range;

use zk_sim::check_failovers;

#[test]
fn a_leader_is_replaced_only_if_it_has_failed() {
    assert_failovers(0..3);
}

#[test]
#[ignore = "long: cargo xtask test sim"]
fn a_leader_is_replaced_only_if_it_has_failed_in_thirty_worlds() {
    assert_failovers(3..33);
}

fn assert_failovers(seeds: Range<u64>) {
    for seed in seeds {
        assert_eq!(check_failovers(seed, None), Ok(()), "seed {seed}");
    }
}
