//! Limits the warnings about bad connections. Anyone who reaches a port can cause them, and a flood
//! of connections must not flood the log.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Logs a problem and counts it, in the given [`WarningLimiter`] or else for this call site.
/// The line is a warning with the count when that is a power of two, and a debug message otherwise.
macro_rules! warn_limited {
    (in $limiter:expr, $($line:tt)+) => {
        match $limiter.count_and_throttle() {
            Some(count) => ::tracing::warn!(count, $($line)+),
            None => ::tracing::debug!($($line)+),
        }
    };
    ($($line:tt)+) => {{
        use $crate::limits::log_limit::WarningLimiter;
        static LIMITER: WarningLimiter = WarningLimiter::new();
        warn_limited!(in LIMITER, $($line)+)
    }};
}

pub(crate) use warn_limited;

/// A counter that reports each power of two, which is at most 64 times.
#[derive(Debug, Default)]
pub(crate) struct WarningLimiter(AtomicU64);

impl WarningLimiter {
    pub(crate) const fn new() -> Self {
        Self(AtomicU64::new(0))
    }

    /// Adds one. Returns the count if it is a power of two.
    pub(crate) fn count_and_throttle(&self) -> Option<u64> {
        let count = self.0.fetch_add(1, Relaxed) + 1;
        count.is_power_of_two().then_some(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_is_reported_at_each_doubling() {
        let limit = WarningLimiter::default();
        let reported: Vec<u64> = (0..100)
            .filter_map(|_| limit.count_and_throttle())
            .collect();
        assert_eq!(reported, [1, 2, 4, 8, 16, 32, 64]);
    }
}
