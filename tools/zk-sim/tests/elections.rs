//! On a fast network, an election takes a few round trips and waits for no timeout.

use std::time::Duration;

use zk_sim::measure_elections;

/// A quarter of the time for which a quorum waits for the vote of a silent server.
const ELECTION_TIME_MAX: Duration = Duration::from_millis(50);
/// After faults, a server may first wait for its next dial, or for the end of an exclusion.
const RECOVERY_TIME_MAX: Duration = Duration::from_secs(4);

#[test]
fn servers_elect_a_leader_without_a_wait() {
    for seed in 0..500 {
        let times = measure_elections(seed);
        let times = times.unwrap_or_else(|violation| panic!("seed {seed}: {violation:?}"));
        for (time, time_max) in [
            (times.after_first_start, ELECTION_TIME_MAX),
            (times.after_restart, ELECTION_TIME_MAX),
            (times.after_leader_crash, ELECTION_TIME_MAX),
            (times.after_restart_of_all, ELECTION_TIME_MAX),
            (times.after_faults, RECOVERY_TIME_MAX),
        ] {
            assert!(time < time_max, "seed {seed}: {times:?}");
        }
    }
}
