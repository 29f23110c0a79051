//! R26: `max_dead_letters` deletes only the oldest dead letters, and none below the limit.
//!
//! An operator can remove newer dead letters after a worker has listed them. So a worker may delete
//! each dead letter that has had enough newer ones at some time.

use std::collections::BTreeMap;

#[derive(Debug, Clone, Default)]
pub(super) struct DeadLetterChecker {
    /// Whether a worker may delete the dead letter at each path. The paths sort by time.
    is_excess_by_path: BTreeMap<String, bool>,
}

impl DeadLetterChecker {
    pub(super) fn on_created(&mut self, path: &str, limit: Option<u32>) {
        self.is_excess_by_path.insert(path.to_owned(), false);
        let kept = limit.map_or(usize::MAX, |limit| limit as usize);
        for is_excess in self.is_excess_by_path.values_mut().rev().skip(kept) {
            *is_excess = true;
        }
    }

    /// Forgets a job's znode. Returns whether it was a dead letter that a worker may delete.
    pub(super) fn remove(&mut self, path: &str) -> bool {
        self.is_excess_by_path.remove(path).unwrap_or(false)
    }
}
