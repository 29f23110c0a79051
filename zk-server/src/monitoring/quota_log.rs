//! Reports writes that exceed quotas: in the log, at a limited rate, and as counters.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tracing::warn;
use zk_server_core::{QuotaExceeded, QuotaResource};

use crate::mutex::lock;

/// Minimum time between two log lines of the same kind.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Maximum number of names with their own counter. Clients choose the names, and can set a quota on
/// a path that does not exist.
const NAMESPACES_MAX: usize = 1_000;
/// Longer names are cut to this length.
const NAMESPACE_BYTES_MAX: usize = 128;
/// Longer paths are cut to this length in the log.
const PATH_BYTES_MAX: usize = 1_024;
/// The shared counter for further names after [`NAMESPACES_MAX`].
const OVERFLOW_NAMESPACE: &str = "other";

/// Log lines about exceeded quotas. Refused and allowed writes have separate limits, so that
/// neither hides the other.
#[derive(Debug, Default)]
pub(crate) struct QuotaLog {
    refused_writes: LineRateLimiter,
    allowed_writes: LineRateLimiter,
}

/// Logs the first write, then at most one write per [`LOG_INTERVAL`]. Each line contains the number
/// of writes that were left out.
#[derive(Debug, Default)]
struct LineRateLimiter {
    next_line_at: Duration,
    unlogged: u64,
}

/// Writes that a hard quota refused, by the [namespace] of the quota's path.
#[derive(Debug, Default)]
pub(crate) struct QuotaRefusals(Mutex<BTreeMap<String, u64>>);

impl QuotaLog {
    /// Logs a write that exceeds a quota. `now` is the time since the server's start. An allowed
    /// write may still fail for another reason.
    pub(crate) fn log(&mut self, exceeded: &QuotaExceeded, now: Duration) {
        let lines = if exceeded.is_refused {
            &mut self.refused_writes
        } else {
            &mut self.allowed_writes
        };
        let Some(unlogged) = lines.admit_line(now) else {
            return;
        };
        let QuotaExceeded {
            path, usage, limit, ..
        } = exceeded;
        let path = truncate_text(path, PATH_BYTES_MAX);
        let of = match exceeded.resource {
            QuotaResource::Nodes => "count",
            QuotaResource::Bytes => "bytes",
        };
        if exceeded.is_refused {
            warn!(quota = ?path, of, usage, limit, unlogged, "quota exceeded; refusing the write");
        } else {
            warn!(quota = ?path, of, usage, limit, unlogged, "quota exceeded; allowing the write");
        }
    }
}

impl LineRateLimiter {
    /// Returns the number of writes that were left out before this one. Returns `None` if this
    /// write is also left out.
    fn admit_line(&mut self, now: Duration) -> Option<u64> {
        if now < self.next_line_at {
            self.unlogged += 1;
            return None;
        }
        self.next_line_at = now + LOG_INTERVAL;
        Some(std::mem::take(&mut self.unlogged))
    }
}

impl QuotaRefusals {
    pub(crate) fn record_refusal(&self, exceeded: &QuotaExceeded) {
        *namespace_entry(&mut self.counts(), namespace(&exceeded.path)) += 1;
    }

    /// The counts by namespace.
    pub(crate) fn counts(&self) -> MutexGuard<'_, BTreeMap<String, u64>> {
        lock(&self.0)
    }
}

/// Returns the group of a namespace. After [`NAMESPACES_MAX`] namespaces, all others share one
/// group.
pub(crate) fn namespace_entry<'a, T: Default>(
    groups: &'a mut BTreeMap<String, T>,
    namespace: &str,
) -> &'a mut T {
    let is_other = groups.len() >= NAMESPACES_MAX && !groups.contains_key(namespace);
    let name = if is_other {
        OVERFLOW_NAMESPACE
    } else {
        namespace
    };
    groups.entry(name.to_owned()).or_default()
}

/// The first name in a path, cut to a maximum length. Metrics about quotas are grouped by it.
pub(crate) fn namespace(path: &str) -> &str {
    let names = path.trim_start_matches('/');
    let end = memchr::memchr(b'/', names.as_bytes()).unwrap_or(names.len());
    truncate_text(names, end.min(NAMESPACE_BYTES_MAX))
}

fn truncate_text(text: &str, bytes_max: usize) -> &str {
    text.get(..text.floor_char_boundary(bytes_max))
        .unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_writes_causes_few_lines_with_the_number_of_writes() {
        let mut log = LineRateLimiter::default();
        let counts = [50, 51, 59, 60, 65, 100].map(|at| log.admit_line(Duration::from_secs(at)));
        assert_eq!(counts, [Some(0), None, None, Some(2), None, Some(1)]);
    }

    #[test]
    fn refusals_are_counted_by_the_first_name_of_the_path() {
        let refusals = QuotaRefusals::default();
        for path in ["/a", "/a/b", "/b"] {
            refusals.record_refusal(&quota_exceeded(path.to_owned()));
        }
        let counts = refusals.counts().clone();
        let expected = [("a".to_owned(), 2), ("b".to_owned(), 1)];
        assert_eq!(counts, expected.into());
    }

    #[test]
    fn the_number_and_length_of_counted_names_are_limited() {
        let refusals = QuotaRefusals::default();
        for name in 0..3 * NAMESPACES_MAX {
            refusals.record_refusal(&quota_exceeded(format!("/{name}{}", "ü".repeat(30_000))));
        }
        let counts = refusals.counts();
        assert_eq!(counts.len(), NAMESPACES_MAX + 1);
        assert_eq!(
            counts.get(OVERFLOW_NAMESPACE),
            Some(&(2 * NAMESPACES_MAX as u64))
        );
        assert!(counts.keys().all(|name| name.len() <= NAMESPACE_BYTES_MAX));
    }

    fn quota_exceeded(path: String) -> QuotaExceeded {
        QuotaExceeded {
            path,
            resource: QuotaResource::Nodes,
            usage: 2,
            limit: 1,
            is_refused: true,
        }
    }
}
