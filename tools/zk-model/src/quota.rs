//! The statistics of quotas, which the server keeps up to date in znodes below `/zookeeper/quota`.

use std::collections::{BTreeMap, BTreeSet};

use super::write::{TxnDraft, data_length};
use super::{is_at_or_below, name_of, parent_of};

const QUOTA_ROOT: &str = "/zookeeper/quota";

impl TxnDraft<'_> {
    pub(super) fn data_bytes(&self, path: &str) -> i64 {
        data_length(
            self.existing_node(path)
                .expect("the znode exists")
                .data
                .as_ref(),
        )
    }

    /// If the new znode is for statistics, writes the current usage into it.
    pub(super) fn init_quota_stats(&mut self, path: &str) {
        let top = parent_of(path).strip_prefix(QUOTA_ROOT).unwrap_or_default();
        if top.is_empty() || name_of(path) != "zookeeper_stats" {
            return;
        }
        let all = self.model.nodes.keys().chain(self.states.keys());
        let below: BTreeSet<_> = all.filter(|path| is_at_or_below(path, top)).collect();
        let (mut count, mut bytes) = (0, 0);
        for path in below {
            if let Ok(state) = self.existing_node(path) {
                count += 1;
                bytes += data_length(state.data.as_ref());
            }
        }
        let text = format!("count={count},bytes={bytes}");
        self.update_node(path, |state| state.data = Some(text.into()));
    }

    /// Adds a change at `path` to the statistics of the quota that applies to it.
    pub(super) fn update_quota_stats(&mut self, path: &str, count: i64, bytes: i64) {
        let mut top = path;
        while self
            .existing_node(&format!("{QUOTA_ROOT}{top}/zookeeper_limits"))
            .is_err()
        {
            top = parent_of(top);
            if top == "/" {
                return;
            }
        }
        let path = format!("{QUOTA_ROOT}{top}/zookeeper_stats");
        let Ok(statistics) = self.existing_node(&path) else {
            return;
        };
        let text = statistics.data.clone().unwrap_or_default();
        let text = String::from_utf8(text.to_vec()).unwrap_or_default();
        let mut stats: BTreeMap<&str, i64> = text
            .split([',', ';'])
            .filter_map(|pair| pair.split_once('='))
            .filter_map(|(name, value)| Some((name, value.trim_end_matches('=').parse().ok()?)))
            .collect();
        let count = stats.remove("count").unwrap_or(-1) + count;
        let bytes = stats.remove("bytes").unwrap_or(-1) + bytes;
        let mut text = format!("count={count},bytes={bytes}");
        for (at, (name, value)) in stats.iter().enumerate() {
            let separator = if at == 0 { "=;" } else { ";" };
            text.push_str(&format!("{separator}{name}={value}"));
        }
        self.update_node(&path, |state| state.data = Some(text.into()));
    }
}
