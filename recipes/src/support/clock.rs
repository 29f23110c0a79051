//! The clocks that recipes read.
#![expect(
    clippy::disallowed_methods,
    reason = "leases and delays end by a clock"
)]

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::Instant;
use zk_client::{ErrorKind, Handle, Outcome};

use crate::error::Result;
use crate::support::environment::TIME_OF_DAY;

pub(crate) fn now() -> Instant {
    Instant::now()
}

pub(crate) fn wall_clock_now() -> SystemTime {
    TIME_OF_DAY.get().unwrap_or_else(SystemTime::now)
}

/// Reads the ensemble's clock, which costs one write to a marker. Returns `None` if the ACLs or a
/// full quota allow this client no marker.
pub(crate) async fn try_read_ensemble_clock(zk: &Handle) -> Result<Option<SystemTime>> {
    match zk.read_clock_ms().await {
        Ok(ms) => Ok(Some(from_unix_ms(ms))),
        Err(error) if matches!(error.kind(), ErrorKind::NoAuth | ErrorKind::QuotaExceeded) => {
            Ok(None)
        }
        // The caller has written nothing of its own yet.
        Err(error) => Err(error.with_outcome(Outcome::NotApplied).into()),
    }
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
