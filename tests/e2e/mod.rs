//! Tests of real server processes under crashes, partitions and attacks.

mod admin_restore;
mod backup;
mod before_production;
pub(crate) mod changing_servers;
pub(crate) mod client;
pub(crate) mod crash;
mod dashboard;
pub(crate) mod doctor;
mod documents;
mod emergencies;
mod encodings;
pub(crate) mod faults;
mod file_systems;
mod foreign_learners;
mod gaps;
mod hostile;
pub(crate) mod leases;
pub(crate) mod local_sessions;
mod lost_disks;
mod pages;
pub(crate) mod quarantine;
mod quorums;
pub(crate) mod read_only;
mod recipe_metrics;
pub(crate) mod reconfig;
mod rejoin;
pub(crate) mod replay;
mod restore_points;
mod securing;
mod small_disk;
mod suspended_leader;

/// Prints and returns the seed of a test: `ZK_TESTS_SEED`, or else a new one.
fn seed() -> u64 {
    let seed = match std::env::var("ZK_TESTS_SEED") {
        Ok(seed) => seed.parse().expect("ZK_TESTS_SEED is a number"),
        Err(_) => rand::random(),
    };
    println!("ZK_TESTS_SEED={seed}");
    seed
}
