//! The two clocks that recipes read.
#![expect(
    clippy::disallowed_methods,
    reason = "leases and delays end by a clock"
)]

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::Instant;

use crate::support::environment::TIME_OF_DAY;

pub(crate) fn now() -> Instant {
    Instant::now()
}

pub(crate) fn wall_clock_now() -> SystemTime {
    TIME_OF_DAY.get().unwrap_or_else(SystemTime::now)
}

/// Converts milliseconds since 1970, as in a Stat. An earlier time becomes 1970.
pub(crate) fn from_unix_ms(ms: impl TryInto<u64>) -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(ms.try_into().unwrap_or(0))
}

/// Milliseconds since 1970, or zero for an earlier time.
pub(crate) fn to_unix_ms(time: SystemTime) -> u64 {
    let since_epoch = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX)
}
