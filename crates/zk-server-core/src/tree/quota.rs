//! Quotas (the quota half of `DataTree`, 3.9.5). [`zk_proto::quota`] describes their nodes.
//!
//! The quota of the nearest ancestor applies to a node, where the node itself counts as an
//! ancestor. The root has no quota.

use alloc::string::{String, ToString as _};
use alloc::vec::Vec;

use zk_proto::quota::{LIMITS_NODE_NAME, QUOTA_PATH, QuotaText, QuotaValues, STATS_NODE_NAME};

use super::Tree;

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
        let mut text = QuotaText::default();
        text.values.count = 0;
        text.values.bytes = 0;
        if let Some(top) = self.find(prefix).map(|top| self.nodes.get(top)) {
            let bytes = top.extras().descendant_bytes + top.data_len() as u64;
            text.values.count = i64::from(top.extras().descendant_count) + 1;
            text.values.bytes = bytes.cast_signed();
        }
        self.write_stats(stats, &text.to_string());
        self.quota_texts.insert(stats, text);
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
