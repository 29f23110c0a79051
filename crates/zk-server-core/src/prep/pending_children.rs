//! The children of a znode after the outstanding changes.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;

use smol_str::SmolStr;
use zk_proto::path::{join, parent_of};
use zk_proto::{ErrorCode, Zxid};

use super::outstanding_changes::{OutstandingChanges, PendingNode};
use super::search_budget::SearchBudget;
use crate::scheduler::cost::lookup_steps;
use crate::tree::{ChildCursor, Tree};

/// Finds the children in the order of the tree, in short steps. The tree and the outstanding
/// changes must stay the same until the last one.
#[derive(Debug)]
pub(super) struct PendingChildren {
    parent: String,
    remaining: usize,
    in_tree: ChildCursor,
}

/// The outstanding changes in a subtree. A search collects them at most once.
#[derive(Debug)]
pub(super) struct ChangedPaths {
    top: SmolStr,
    /// The number of outstanding changes that were examined.
    examined: usize,
    /// A creation has the child's czxid.
    by_parent: BTreeMap<SmolStr, BTreeSet<(Zxid, SmolStr)>>,
}

impl ChangedPaths {
    pub(super) fn below(top: &str) -> Self {
        Self {
            top: top.into(),
            examined: 0,
            by_parent: BTreeMap::new(),
        }
    }

    fn examine(&mut self, zxid: Zxid, path: &SmolStr) {
        self.examined += 1;
        let parent = parent_of(path);
        if parent.starts_with(self.top.as_str()) {
            self.by_parent
                .entry(parent.into())
                .or_default()
                .insert((zxid, path.clone()));
        }
    }

    fn pop_oldest_child(&mut self, parent: &str) -> Option<(Zxid, SmolStr)> {
        self.by_parent.get_mut(parent)?.pop_first()
    }
}

impl PendingChildren {
    pub(super) fn new(tree: &Tree, parent: String, node: &PendingNode) -> Self {
        let in_tree = tree.get(&parent);
        Self {
            in_tree: in_tree.map_or(ChildCursor::END, |node| node.child_cursor()),
            parent,
            remaining: node.child_count,
        }
    }

    pub(super) fn into_parent(self) -> String {
        self.parent
    }

    pub(super) const fn is_finished(&self) -> bool {
        self.remaining == 0
    }

    /// Examines the next candidate. Returns it with its path if it is a child.
    ///
    /// # Panics
    /// If all children are [found](Self::is_finished).
    pub(super) fn examine_next(
        &mut self,
        tree: &Tree,
        outstanding: &mut OutstandingChanges,
        changed: &mut ChangedPaths,
        budget: &mut SearchBudget,
    ) -> Result<Option<(String, PendingNode)>, ErrorCode> {
        let nodes = tree.node_view();
        let (czxid, path) = if let Some(child) = nodes.next_child(&mut self.in_tree) {
            (child.order_key().0, join(&self.parent, child.name()))
        } else if let Some((zxid, path)) = outstanding.change_at(changed.examined) {
            budget.spend_on_change(changed.examined, lookup_steps(path) / 4)?;
            changed.examine(zxid, path);
            return Ok(None);
        } else {
            let next = changed.pop_oldest_child(&self.parent);
            let (zxid, path) = next.expect("each child is in the tree, or its creation is pending");
            (zxid, path.into())
        };
        // A child that was deleted and created again has a later position.
        let node = outstanding.node(tree, &path);
        let Some(node) = node.filter(|node| node.stat.czxid == czxid) else {
            budget.spend_on_discarded(outstanding, lookup_steps(&path))?;
            return Ok(None);
        };
        budget.spend(lookup_steps(&path))?;
        self.remaining -= 1;
        Ok(Some((path, node)))
    }
}
