//! The limits and the usage of quotas after all outstanding transactions.
//!
//! The usage of a quota is the applied usage in the tree plus the outstanding changes. A
//! transaction can also write the statistics node of a quota. Until it is applied, the usage is
//! unknown, and the quota refuses no writes.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use hashbrown::HashMap;
use smol_str::SmolStr;
use zk_proto::Zxid;
use zk_proto::quota::QuotaValues;

use crate::tree::{QuotaNode, Tree};
use crate::util::hash::HashKey;

/// The outstanding changes of limits and usage, by the path on which the quota is set.
#[derive(Debug)]
pub(super) struct OutstandingQuotas {
    key: HashKey,
    limits: HashMap<SmolStr, PendingLimits, HashKey>,
    usage: HashMap<SmolStr, PendingUsage, HashKey>,
    changes: VecDeque<(Zxid, QuotaChange)>,
    undo: QuotaUndoLog,
}

/// The newest outstanding state of a limits node.
#[derive(Debug)]
struct PendingLimits {
    zxid: Zxid,
    /// `None` if the transaction deletes the node.
    values: Option<QuotaValues>,
}

/// The outstanding changes of one quota's usage.
#[derive(Debug, Default)]
struct PendingUsage {
    count: i64,
    bytes: i64,
    /// Number of changes that write the statistics node.
    stats_writes: usize,
    /// Number of all changes.
    changes: usize,
}

#[derive(Debug)]
enum QuotaChange {
    LimitsWritten(SmolStr),
    UsageChanged {
        quota: SmolStr,
        count: i64,
        bytes: i64,
    },
    StatsWritten(SmolStr),
}

/// The information to undo the changes of the current request.
#[derive(Debug, Default)]
struct QuotaUndoLog {
    is_recording: bool,
    changes: usize,
    /// The limits that each [`QuotaChange::LimitsWritten`] replaced.
    limits: Vec<Option<PendingLimits>>,
}

impl OutstandingQuotas {
    /// Begins without outstanding changes.
    pub(super) fn new(tree: &Tree) -> Self {
        let key = tree.hash_key().clone();
        Self {
            limits: HashMap::with_hasher(key.clone()),
            usage: HashMap::with_hasher(key.clone()),
            key,
            changes: VecDeque::new(),
            undo: QuotaUndoLog::default(),
        }
    }

    /// The path and the limits of the quota that applies to `path`: the one of its nearest
    /// ancestor.
    pub(super) fn limits_for<'a>(
        &self,
        tree: &Tree,
        path: &'a str,
    ) -> Option<(&'a str, QuotaValues)> {
        if self.limits.is_empty() {
            return tree.quota_limits_for(path);
        }
        let mut applied = tree.ancestor_quota_limits(path).peekable();
        let mut nearest = None;
        for (prefix, hash) in self.key.prefix_hashes(path, |_| true) {
            let here = applied.next_if(|(quota, _)| quota.len() == prefix.len());
            let pending = self.limits.raw_entry();
            let values = match pending.from_hash(hash, |quota| quota == prefix) {
                Some((_, limits)) => limits.values,
                None => here.map(|(_, values)| values),
            };
            if let Some(values) = values {
                nearest = Some((prefix, values));
            }
        }
        nearest
    }

    /// The usage of the quota on `path`, in nodes and bytes. `None` if it is unknown.
    pub(super) fn usage(&self, tree: &Tree, path: &str) -> Option<(i64, i64)> {
        let QuotaValues { count, bytes, .. } = tree.quota_values(path, QuotaNode::Stats)?;
        match self.usage.get(path) {
            Some(pending) if pending.stats_writes > 0 => None,
            Some(pending) => Some((
                count.saturating_add(pending.count),
                bytes.saturating_add(pending.bytes),
            )),
            None => Some((count, bytes)),
        }
    }

    /// Books a change of the znode at `path` on its quota: the difference in nodes and in bytes.
    /// `data` is the new content, or `None` for a deletion. If the znode is itself the limits or
    /// statistics node of a quota, that quota changes too.
    pub(super) fn record_change(
        &mut self,
        tree: &Tree,
        zxid: Zxid,
        path: &str,
        (count, bytes): (i64, i64),
        data: Option<&[u8]>,
    ) {
        match QuotaNode::of(path) {
            Some((quota, QuotaNode::Limits)) => {
                let quota = SmolStr::new(quota);
                let values = data.map(QuotaValues::parse);
                let replaced = self
                    .limits
                    .insert(quota.clone(), PendingLimits { zxid, values });
                if self.undo.is_recording {
                    self.undo.limits.push(replaced);
                }
                self.push(zxid, QuotaChange::LimitsWritten(quota));
            }
            Some((quota, QuotaNode::Stats)) => {
                let quota = SmolStr::new(quota);
                let usage = self.usage.entry(quota.clone()).or_default();
                usage.stats_writes += 1;
                usage.changes += 1;
                self.push(zxid, QuotaChange::StatsWritten(quota));
            }
            None => {}
        }
        if (count, bytes) == (0, 0) {
            return;
        }
        let quota = self.limits_for(tree, path);
        let Some(quota) = quota.map(|(quota, _)| SmolStr::new(quota)) else {
            return;
        };
        let usage = self.usage.entry(quota.clone()).or_default();
        usage.count += count;
        usage.bytes += bytes;
        usage.changes += 1;
        let change = QuotaChange::UsageChanged {
            quota,
            count,
            bytes,
        };
        self.push(zxid, change);
    }

    fn push(&mut self, zxid: Zxid, change: QuotaChange) {
        self.changes.push_back((zxid, change));
        if self.undo.is_recording {
            self.undo.changes += 1;
        }
    }

    /// Removes the changes of this transaction and of all earlier ones, because they are applied to
    /// the tree. Returns `false` if it stopped after `changes_max` changes and more may be left.
    pub(super) fn on_applied(&mut self, zxid: Zxid, changes_max: usize) -> bool {
        for _ in 0..changes_max {
            let Some((at, change)) = self.changes.pop_front_if(|(at, _)| *at <= zxid) else {
                return true;
            };
            if let QuotaChange::LimitsWritten(quota) = &change
                && self
                    .limits
                    .get(quota)
                    .is_some_and(|newest| newest.zxid == at)
            {
                self.limits.remove(quota);
            }
            self.subtract_usage(change);
        }
        false
    }

    /// Begins a request whose changes can be undone.
    pub(super) fn begin_request(&mut self) {
        self.undo.is_recording = true;
    }

    /// Ends the request that [`begin_request`](Self::begin_request) began, and keeps its changes.
    pub(super) fn finish_request(&mut self) {
        self.undo.is_recording = false;
        self.undo.changes = 0;
        self.undo.limits.clear();
    }

    /// Undoes the changes since [`begin_request`](Self::begin_request).
    pub(super) fn roll_back(&mut self) {
        for _ in 0..core::mem::take(&mut self.undo.changes) {
            let (_, change) = self.changes.pop_back().expect("each change was pushed");
            if let QuotaChange::LimitsWritten(quota) = &change {
                match self
                    .undo
                    .limits
                    .pop()
                    .expect("each change replaced something")
                {
                    Some(limits) => self.limits.insert(quota.clone(), limits),
                    None => self.limits.remove(quota),
                };
            }
            self.subtract_usage(change);
        }
    }

    fn subtract_usage(&mut self, change: QuotaChange) {
        let (quota, (count, bytes), rewrites) = match change {
            QuotaChange::LimitsWritten(_) => return,
            QuotaChange::UsageChanged {
                quota,
                count,
                bytes,
            } => (quota, (count, bytes), 0),
            QuotaChange::StatsWritten(quota) => (quota, (0, 0), 1),
        };
        let usage = self.usage.get_mut(&quota).expect("changes are counted");
        usage.count -= count;
        usage.bytes -= bytes;
        usage.stats_writes -= rewrites;
        usage.changes -= 1;
        if usage.changes == 0 {
            self.usage.remove(&quota);
        }
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.limits.is_empty() && self.usage.is_empty() && self.changes.is_empty()
    }
}
