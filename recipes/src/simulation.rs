//! Lets the simulator of this project replace the time of day, the random numbers and the poll
//! interval of all recipes on one thread. This module is not part of the stable API.

use std::cell::Cell;
use std::thread::LocalKey;
use std::time::{Duration, SystemTime};

use rand::SeedableRng;
use rand::rngs::StdRng;

const DEFAULT_ACL_POLL_INTERVAL: Duration = Duration::from_secs(30);

thread_local! {
    static ZNODE_VISITS: Cell<u64> = const { Cell::new(0) };
    pub(crate) static TIME_OF_DAY: Cell<Option<SystemTime>> = const { Cell::new(None) };
    static NEXT_SEED: Cell<Option<u64>> = const { Cell::new(None) };
    static ACL_POLL_INTERVAL: Cell<Option<Duration>> = const { Cell::new(None) };
}

/// Runs `work` while the time of day stands still at `time`.
pub fn with_time_of_day<T>(time: SystemTime, work: impl FnOnce() -> T) -> T {
    with_value(&TIME_OF_DAY, time, work)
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

pub(crate) fn count_znode_visit() {
    ZNODE_VISITS.set(ZNODE_VISITS.get() + 1);
}

/// The generator for every random choice that affects a request.
pub(crate) fn rng() -> StdRng {
    let Some(seed) = NEXT_SEED.get() else {
        return StdRng::from_rng(&mut rand::rng());
    };
    NEXT_SEED.set(Some(seed.wrapping_add(1)));
    StdRng::seed_from_u64(seed)
}

/// The time after which a recipe reads again without an event. Servers drop the events of a znode
/// that has become unreadable.
pub(crate) fn acl_poll_interval() -> Duration {
    ACL_POLL_INTERVAL.get().unwrap_or(DEFAULT_ACL_POLL_INTERVAL)
}

/// The name of this machine. A seeded run must write the same bytes on each machine.
pub(crate) fn host_name() -> Option<String> {
    if NEXT_SEED.get().is_some() {
        return Some("simulated".to_owned());
    }
    Some(hostname::get().ok()?.to_string_lossy().into_owned())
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
