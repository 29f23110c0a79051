//! A leader logs each learner that connects from an address that no `server.N` line names.

use std::time::{Duration, Instant};

use zk_tests::{Ensemble, EnsembleSettings, ServerKind};

use crate::common::WAIT_MAX;

/// Each member has a loopback address of its own, but its connections come from 127.0.0.1.
#[test]
fn a_leader_logs_each_follower_that_connects_from_a_foreign_address() {
    let mut ensemble = Ensemble::start(&EnsembleSettings::new(&[ServerKind::Ours; 3]));
    let leader = ensemble.wait_until_all_serve(WAIT_MAX);
    let deadline = Instant::now() + WAIT_MAX;
    for follower in ensemble.other_sids(leader) {
        let names_follower = |line: &str| {
            line.contains("learner address matches no server.N line")
                && line.contains(&format!("server={follower} peer=127.0.0.1:"))
        };
        // The follower does not wait for the check of its address.
        while !ensemble.output(leader).lines().any(names_follower) {
            assert!(Instant::now() < deadline, "{}", ensemble.output(leader));
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}
