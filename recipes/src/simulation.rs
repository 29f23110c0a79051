//! Lets the simulator of this project replace the time of day, the random numbers and the poll
//! interval of all recipes on one thread. This module is not part of the stable API.

use std::cell::Cell;
use std::thread::LocalKey;
use std::time::{Duration, SystemTime};

use crate::support::clock::wall_clock_now;
use crate::support::environment::{ACL_POLL_INTERVAL, NEXT_SEED, TIME_OF_DAY, ZNODE_VISITS};

/// Runs `work` while the time of day stands still at `time`.
pub fn with_time_of_day<T>(time: SystemTime, work: impl FnOnce() -> T) -> T {
    with_value(&TIME_OF_DAY, time, work)
}

/// The time of day that the recipes of this thread see.
#[must_use]
pub fn time_of_day() -> SystemTime {
    wall_clock_now()
}

/// Runs `work` with random numbers that depend only on `seed`.
pub fn with_random_seed<T>(seed: u64, work: impl FnOnce() -> T) -> T {
    with_value(&NEXT_SEED, seed, work)
}

/// Runs `work` with recipes that read again after `interval` without an event.
pub fn with_acl_poll_interval<T>(interval: Duration, work: impl FnOnce() -> T) -> T {
    with_value(&ACL_POLL_INTERVAL, interval, work)
}

/// How often recipes have handled a cached znode on this thread since the last call. Tests measure
/// work with this number, because it does not depend on the speed of the machine.
#[must_use]
pub fn take_znode_visits() -> u64 {
    ZNODE_VISITS.take()
}

fn with_value<V, T>(
    key: &'static LocalKey<Cell<Option<V>>>,
    value: V,
    work: impl FnOnce() -> T,
) -> T {
    let outer = key.replace(Some(value));
    let result = work();
    key.set(outer);
    result
}
