//! Quotas (`Quotas`, `StatsTrack` and the quota half of `DataTree`, 3.9.5).
//!
//! The quota of `/a/b` consists of two nodes. Clients write
//! `/zookeeper/quota/a/b/zookeeper_limits`. Each server updates its own copy of
//! `/zookeeper/quota/a/b/zookeeper_stats`. Both contain text:
//!
//! ```text
//! count=N,bytes=M
//! count=N,bytes=M=;byteHardLimit=B;countHardLimit=C
//! ```
//!
//! The unusual separators allow ZooKeeper 3.4 to parse the first two values. The quota of the
//! nearest ancestor applies to a node, where the node itself counts as an ancestor. The root has no
//! quota.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use core::fmt::{self, Write as _};

use super::Tree;

/// Maximum length of the text in a limits or statistics node. All four values need half of it.
pub(crate) const QUOTA_TEXT_BYTES_MAX: usize = 256;

/// The parent of all quota nodes.
pub(crate) const QUOTA_PATH: &str = "/zookeeper/quota";
const LIMITS_NODE_NAME: &str = "zookeeper_limits";
const STATS_NODE_NAME: &str = "zookeeper_stats";

/// The quota that applies to a path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Quota {
    /// The path on which the quota is set.
    pub path: String,
    /// The limits that clients set: a soft and a hard limit for the number of nodes, and the same
    /// for bytes.
    pub limits: QuotaValues,
    /// The current usage, in `count` and `bytes`.
    pub usage: QuotaValues,
}

/// The values in a limits or statistics node. A missing value is −1.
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

/// The two nodes of a quota.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum QuotaNode {
    /// Contains the limits. Clients write it.
    Limits,
    /// Contains the usage. Each server updates it.
    Stats,
}

impl QuotaNode {
    /// If the node at `path` belongs to a quota: the path on which that quota is set, and which of
    /// its nodes this is.
    pub(crate) fn of(path: &str) -> Option<(&str, Self)> {
        let (quota, name) = quota_prefix(path)?.rsplit_once('/')?;
        let node = [Self::Limits, Self::Stats];
        let node = node.into_iter().find(|node| node.name() == name)?;
        Some((quota, node))
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Limits => LIMITS_NODE_NAME,
            Self::Stats => STATS_NODE_NAME,
        }
    }
}

impl QuotaValues {
    /// The values in the data of a limits or statistics node.
    pub(crate) fn parse(data: &[u8]) -> Self {
        QuotaText::parse(data).values
    }
}

impl Tree {
    /// The quotas that are found among the first `nodes_max` nodes below `/zookeeper/quota`. Both
    /// nodes of the quota must exist.
    pub fn quotas(&self, nodes_max: usize) -> impl Iterator<Item = Quota> + '_ {
        let top = self.quota_root.into_iter();
        let nodes = top.flat_map(|top| self.subtree(top)).take(nodes_max);
        nodes.filter_map(|id| {
            let (limits, usage) = (
                self.quota_node_values(id, QuotaNode::Limits)?,
                self.quota_node_values(id, QuotaNode::Stats)?,
            );
            let path = self.path(id);
            Some(Quota {
                path: quota_prefix(&path)?.into(),
                limits,
                usage,
            })
        })
    }

    /// The path and the limits of the quota that applies to `path`.
    pub(crate) fn quota_limits_for<'a>(&self, path: &'a str) -> Option<(&'a str, QuotaValues)> {
        self.ancestor_quota_limits(path).last()
    }

    /// The ancestors of `path` that have a quota, with their limits. The shortest path is first.
    pub(crate) fn ancestor_quota_limits<'a>(
        &self,
        path: &'a str,
    ) -> impl Iterator<Item = (&'a str, QuotaValues)> {
        let quotas = self.ancestor_quota_nodes(path);
        quotas.filter_map(|(prefix, quota)| {
            Some((prefix, self.quota_node_values(quota, QuotaNode::Limits)?))
        })
    }

    /// The values in one of the nodes of the quota on `path`.
    pub(crate) fn quota_values(&self, path: &str, node: QuotaNode) -> Option<QuotaValues> {
        let mut names = path.strip_prefix('/')?.split('/');
        let quota = names.try_fold(self.quota_root?, |at, name| self.child(at, name))?;
        self.quota_node_values(quota, node)
    }

    fn quota_node_values(&self, quota: u32, node: QuotaNode) -> Option<QuotaValues> {
        let id = self.child(quota, node.name())?;
        self.quota_texts.get(&id).map(|text| text.values)
    }

    /// Parses the content of a node that belongs to a quota. The values stay in memory, because
    /// each write below the quota needs them.
    pub(super) fn read_quota_text(&mut self, path: &str, id: u32) {
        if QuotaNode::of(path).is_some() {
            let text = QuotaText::parse(self.nodes.get(id).data().unwrap_or_default());
            self.quota_texts.insert(id, text);
        }
    }

    /// Adds a change at `path` to the usage of the quota that applies to it.
    pub(super) fn add_quota_usage(&mut self, path: &str, count: i64, bytes: i64) {
        let Some((_, quota)) = self.nearest_quota_node(path) else {
            return;
        };
        let Some(stats) = self.child(quota, STATS_NODE_NAME) else {
            return;
        };
        let text = self
            .quota_texts
            .get_mut(&stats)
            .expect("every statistics node is parsed when it is added");
        text.values.count = text.values.count.wrapping_add(count);
        text.values.bytes = text.values.bytes.wrapping_add(bytes);
        let text = text.to_string();
        self.write_stats(stats, &text);
    }

    /// Sets a new statistics node to the current usage (`DataTree.updateQuotaForPath`).
    pub(super) fn on_created_in_quota(&mut self, parent_path: &str, name: &str, id: u32) {
        if name == STATS_NODE_NAME
            && let Some(prefix) = quota_prefix(parent_path)
        {
            self.recount_quota(prefix, id);
        }
    }

    /// Counts the usage of every quota again. This is necessary after loading a snapshot, because
    /// its statistics may be older than its nodes.
    pub(super) fn recount_quotas(&mut self) {
        let Some(top) = self.quota_root else {
            return;
        };
        let with_limits = self.subtree(top).filter_map(|id| {
            Some((
                id,
                self.child(id, LIMITS_NODE_NAME)
                    .and(self.child(id, STATS_NODE_NAME))?,
            ))
        });
        for (quota, stats) in with_limits.collect::<Vec<_>>() {
            let path = self.path(quota);
            let prefix = quota_prefix(&path).expect("the node is at or below the quota node");
            self.recount_quota(prefix, stats);
        }
    }

    fn recount_quota(&mut self, prefix: &str, stats: u32) {
        let top = self.find(prefix).map(|top| self.nodes.get(top));
        let (count, bytes) = top.map_or((0, 0), |top| {
            let nodes = u64::from(top.extras().descendant_count) + 1;
            (nodes, top.extras().descendant_bytes + top.data_len() as u64)
        });
        let text = format!("{COUNT_KEY}={count},{BYTES_KEY}={bytes}");
        self.write_stats(stats, &text);
        self.quota_texts
            .insert(stats, QuotaText::parse(text.as_bytes()));
    }

    /// Writes a statistics node. The path only matters for the digest, and nodes below
    /// `/zookeeper/` do not count there.
    fn write_stats(&mut self, stats: u32, text: &str) {
        let version = self.nodes.get(stats).data_version();
        self.set_node_data(QUOTA_PATH, stats, Some(text.as_bytes()), version);
    }

    /// The nearest ancestor of `path` with a limits node, and the number of that limits node's
    /// parent.
    fn nearest_quota_node<'a>(&self, path: &'a str) -> Option<(&'a str, u32)> {
        self.ancestor_quota_nodes(path).last()
    }

    /// All ancestors of `path` with a limits node, and the numbers of the limits nodes' parents.
    /// The shortest path is first.
    fn ancestor_quota_nodes<'a>(&self, path: &'a str) -> impl Iterator<Item = (&'a str, u32)> {
        let has_quotas = |&id: &u32| self.nodes.get(id).extras().child_count > 0;
        let top = self
            .quota_root
            .filter(has_quotas)
            .zip(path.strip_prefix('/'));
        let nodes = top.into_iter().flat_map(|(top, names)| {
            names.split('/').scan((top, 0), |(at, end), name| {
                *at = self.child(*at, name)?;
                *end += 1 + name.len();
                Some((*at, *end))
            })
        });
        nodes.filter_map(|(id, end)| {
            self.child(id, LIMITS_NODE_NAME)?;
            Some((path.get(..end)?, id))
        })
    }
}

/// The path on which a quota is set, from the path of its node below `/zookeeper/quota`.
fn quota_prefix(path: &str) -> Option<&str> {
    path.strip_prefix(QUOTA_PATH)
        .filter(|prefix| prefix.is_empty() || prefix.starts_with('/'))
}

const COUNT_KEY: &str = "count";
const BYTES_KEY: &str = "bytes";
const COUNT_HARD_KEY: &str = "countHardLimit";
const BYTES_HARD_KEY: &str = "byteHardLimit";

/// The text of a limits or statistics node.
#[derive(Debug)]
pub(super) struct QuotaText {
    values: QuotaValues,
    /// Other entries of a statistics node. The server keeps them when it updates the usage.
    other_entries: String,
}

impl QuotaText {
    /// Parses the text, and ignores everything that is not a name with a number, because clients
    /// write these nodes.
    ///
    /// A text longer than [`QUOTA_TEXT_BYTES_MAX`] counts as empty. This server refuses such a
    /// text, but other servers may have accepted it.
    fn parse(data: &[u8]) -> Self {
        let data = if data.len() <= QUOTA_TEXT_BYTES_MAX {
            data
        } else {
            &[]
        };
        let text = core::str::from_utf8(data).unwrap_or_default();
        let value = |pair| {
            let (name, value): (&str, &str) = str::split_once(pair, '=')?;
            // The value of `bytes` can be followed by another `=`.
            let value = value.split('=').next().unwrap_or(value);
            Some((name, value.parse().ok()?))
        };
        let values: BTreeMap<&str, i64> = text.split([',', ';']).filter_map(value).collect();
        let of = |name| values.get(name).copied().unwrap_or(-1);
        let mut other_entries = String::new();
        for (name, value) in &values {
            if ![COUNT_KEY, BYTES_KEY].contains(name) {
                let separator = if other_entries.is_empty() { "=;" } else { ";" };
                write!(other_entries, "{separator}{name}={value}")
                    .expect("a string takes any text");
            }
        }
        Self {
            values: QuotaValues {
                count: of(COUNT_KEY),
                bytes: of(BYTES_KEY),
                count_hard: of(COUNT_HARD_KEY),
                bytes_hard: of(BYTES_HARD_KEY),
            },
            other_entries,
        }
    }
}

impl fmt::Display for QuotaText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let QuotaValues { count, bytes, .. } = self.values;
        write!(
            f,
            "{COUNT_KEY}={count},{BYTES_KEY}={bytes}{}",
            self.other_entries
        )
    }
}
