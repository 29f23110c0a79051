//! The random numbers, the host name and the poll interval of the recipes, and a count of their
//! work. Tests replace and read the values of one thread through [`crate::simulation`].

use std::cell::Cell;
use std::sync::LazyLock;
use std::time::{Duration, SystemTime};

use rand::SeedableRng;
use rand::rngs::StdRng;

const DEFAULT_ACL_POLL_INTERVAL: Duration = Duration::from_secs(30);

thread_local! {
    pub(crate) static ZNODE_VISITS: Cell<u64> = const { Cell::new(0) };
    pub(crate) static TIME_OF_DAY: Cell<Option<SystemTime>> = const { Cell::new(None) };
    pub(crate) static NEXT_SEED: Cell<Option<u64>> = const { Cell::new(None) };
    pub(crate) static ACL_POLL_INTERVAL: Cell<Option<Duration>> = const { Cell::new(None) };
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

/// The name by which others find this process, such as `host-1 pid 4711`.
#[must_use]
pub fn process_name() -> &'static str {
    static NAME: LazyLock<String> = LazyLock::new(|| {
        let host = host_name().unwrap_or_else(|| "unknown host".to_owned());
        format!("{host} pid {}", std::process::id())
    });
    match NEXT_SEED.get() {
        Some(_) => "simulated",
        None => &NAME,
    }
}

pub(crate) fn count_znode_visit() {
    ZNODE_VISITS.set(ZNODE_VISITS.get() + 1);
}
