//! The znodes of a quota, and their text (`Quotas` and `StatsTrack`, 3.9.5).
//!
//! The quota of `/a` consists of two znodes. Clients write the limits. Each server updates its own
//! copy of the statistics.
//!
//! ```text
//! /zookeeper/quota/a/zookeeper_limits   count=N,bytes=M=;byteHardLimit=B;countHardLimit=C
//! /zookeeper/quota/a/zookeeper_stats    count=N,bytes=M
//! ```
//!
//! The unusual separators allow ZooKeeper 3.4 to parse the first two values.

use alloc::collections::BTreeMap;
use alloc::string::String;
use core::fmt::{self, Write as _};

/// The parent of all quota nodes.
pub const QUOTA_PATH: &str = "/zookeeper/quota";
/// A getData of this path returns `true` or `false`: whether `zk-server` refuses writes above a
/// hard limit. No tree contains this node, so Apache's server answers NONODE.
pub const ENFORCEMENT_PATH: &str = "/zookeeper/enforceQuota";
/// The name of the node with the limits.
pub const LIMITS_NODE_NAME: &str = "zookeeper_limits";
/// The name of the node with the usage.
pub const STATS_NODE_NAME: &str = "zookeeper_stats";
/// The text with which a client creates a statistics node. The server replaces it with the usage.
pub const INITIAL_STATS_TEXT: &str = "count=0,bytes=0";
/// Maximum length of the text in a limits or statistics node. All four values need half of it.
pub const QUOTA_TEXT_BYTES_MAX: usize = 256;
/// The value of a missing entry. As a limit, it allows any usage.
pub const UNLIMITED: i64 = -1;

/// The values in a limits or statistics node. They are displayed as the text of a limits node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QuotaValues {
    /// Number of nodes, or its soft limit.
    pub count: i64,
    /// Bytes of data, or their soft limit.
    pub bytes: i64,
    /// The hard limit of nodes.
    pub count_hard: i64,
    /// The hard limit of bytes.
    pub bytes_hard: i64,
}

impl QuotaValues {
    /// The values in the data of a limits or statistics node, as [`QuotaText::parse`] reads them.
    #[must_use]
    pub fn parse(data: &[u8]) -> Self {
        QuotaText::parse(data).values
    }

    /// The entries of a limits node, by their names in the text.
    #[must_use]
    pub fn limit_entries(&self) -> BTreeMap<&'static str, i64> {
        let mut entries = self.usage_entries();
        entries.insert(COUNT_HARD_KEY, self.count_hard);
        entries.insert(BYTES_HARD_KEY, self.bytes_hard);
        entries
    }

    /// The entries of a statistics node, by their names in the text.
    #[must_use]
    pub fn usage_entries(&self) -> BTreeMap<&'static str, i64> {
        BTreeMap::from([(COUNT_KEY, self.count), (BYTES_KEY, self.bytes)])
    }
}

impl Default for QuotaValues {
    fn default() -> Self {
        Self {
            count: UNLIMITED,
            bytes: UNLIMITED,
            count_hard: UNLIMITED,
            bytes_hard: UNLIMITED,
        }
    }
}

impl fmt::Display for QuotaValues {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{COUNT_KEY}={},{BYTES_KEY}={}=;{BYTES_HARD_KEY}={};{COUNT_HARD_KEY}={}",
            self.count, self.bytes, self.bytes_hard, self.count_hard
        )
    }
}

/// The text of a limits or statistics node, with the entries that have no meaning here.
///
/// ```
/// use zk_proto::quota::QuotaText;
///
/// let mut text = QuotaText::parse(b"count=2,bytes=12=;other=7");
/// text.values.count += 1;
/// assert_eq!(text.to_string(), "count=3,bytes=12=;other=7");
/// ```
#[derive(Debug, Default)]
pub struct QuotaText {
    /// The values in the text. Only changes of `count` and `bytes` are displayed.
    pub values: QuotaValues,
    /// All entries after `count` and `bytes`. A server keeps them when it updates the usage.
    other_entries: String,
}

impl QuotaText {
    /// Parses the text, and ignores everything that is not a name with a number, because clients
    /// write these nodes.
    ///
    /// A text longer than [`QUOTA_TEXT_BYTES_MAX`] counts as empty. Our server refuses such a
    /// text, but other servers may have accepted it.
    #[must_use]
    pub fn parse(data: &[u8]) -> Self {
        if data.len() > QUOTA_TEXT_BYTES_MAX {
            return Self::default();
        }
        let text = core::str::from_utf8(data).unwrap_or_default();
        let entries: BTreeMap<_, _> = text.split([',', ';']).filter_map(parse_entry).collect();
        let value_of = |name| entries.get(name).copied().unwrap_or(UNLIMITED);
        let mut other_entries = String::new();
        for (name, value) in &entries {
            if ![COUNT_KEY, BYTES_KEY].contains(name) {
                let separator = if other_entries.is_empty() { "=;" } else { ";" };
                // A string takes any text.
                _ = write!(other_entries, "{separator}{name}={value}");
            }
        }
        Self {
            values: QuotaValues {
                count: value_of(COUNT_KEY),
                bytes: value_of(BYTES_KEY),
                count_hard: value_of(COUNT_HARD_KEY),
                bytes_hard: value_of(BYTES_HARD_KEY),
            },
            other_entries,
        }
    }
}

impl fmt::Display for QuotaText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let QuotaValues { count, bytes, .. } = self.values;
        let other_entries = &self.other_entries;
        write!(f, "{COUNT_KEY}={count},{BYTES_KEY}={bytes}{other_entries}")
    }
}

fn parse_entry(entry: &str) -> Option<(&str, i64)> {
    // The value of `bytes` can be followed by another `=`.
    let mut parts = entry.split('=');
    Some((parts.next()?, parts.next()?.parse().ok()?))
}

const COUNT_KEY: &str = "count";
const BYTES_KEY: &str = "bytes";
const COUNT_HARD_KEY: &str = "countHardLimit";
const BYTES_HARD_KEY: &str = "byteHardLimit";

#[cfg(test)]
mod tests {
    use alloc::string::ToString as _;

    use super::*;

    #[test]
    fn limits_and_statistics_have_the_format_of_apache() {
        let limits = "count=10,bytes=-1=;byteHardLimit=20;countHardLimit=30";
        let values = QuotaValues::parse(limits.as_bytes());
        assert_eq!([values.count, values.bytes_hard], [10, 20]);
        assert_eq!(values.to_string(), limits);
        for text in [limits, INITIAL_STATS_TEXT] {
            assert_eq!(QuotaText::parse(text.as_bytes()).to_string(), text);
        }
    }

    #[test]
    fn a_text_without_numbers_sets_no_limit() {
        for text in [&b""[..], b"count", b"count=x", b"\xff"] {
            assert_eq!(QuotaValues::parse(text), QuotaValues::default());
        }
    }
}
