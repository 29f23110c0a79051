//! The children of a znode after the outstanding changes.

use alloc::string::String;
use alloc::vec;

use smol_str::SmolStr;
use zk_proto::ErrorCode;
use zk_proto::path::join;

use super::outstanding_changes::{OutstandingChanges, PendingNode};
use crate::scheduler::cost::lookup_steps;
use crate::tree::{NodeRef, Tree};

/// The steps that the searches of one multi may still take. A search cannot pause.
#[derive(Debug)]
pub(super) struct SearchBudget(pub(super) usize);

/// Returns the children in the order of the tree.
pub(super) struct PendingChildren<'a> {
    tree: &'a Tree,
    parent: String,
    remaining: usize,
    next_in_tree: Option<NodeRef<'a>>,
    /// The children that follow those of the tree. `None` until they are needed.
    created: Option<vec::IntoIter<SmolStr>>,
}

impl SearchBudget {
    /// Fails with NOTEMPTY if too few steps are left. Clients then use ordinary requests.
    pub(super) fn spend(&mut self, steps: usize) -> Result<(), ErrorCode> {
        self.0 = self.0.checked_sub(steps).ok_or(ErrorCode::NOT_EMPTY)?;
        Ok(())
    }
}

impl<'a> PendingChildren<'a> {
    pub(super) fn new(tree: &'a Tree, parent: String, node: &PendingNode) -> Self {
        Self {
            tree,
            next_in_tree: tree.get(&parent).and_then(|node| node.first_child()),
            parent,
            remaining: node.child_count,
            created: None,
        }
    }

    pub(super) fn into_parent(self) -> String {
        self.parent
    }

    /// The next child with its path.
    pub(super) fn next(
        &mut self,
        outstanding: &mut OutstandingChanges,
        budget: &mut SearchBudget,
    ) -> Result<Option<(String, PendingNode)>, ErrorCode> {
        while self.remaining > 0 {
            let in_tree = self.next_in_tree;
            self.next_in_tree = in_tree.and_then(|node| node.next_sibling());
            let path = match in_tree {
                Some(node) => join(&self.parent, node.name()),
                None => self.next_created(outstanding, budget)?.into(),
            };
            budget.spend(lookup_steps(&path))?;
            // A child that was deleted and created again has a later position.
            let is_same =
                |node: &PendingNode| in_tree.is_none_or(|old| old.order_key().0 == node.stat.czxid);
            if let Some(node) = outstanding.node(self.tree, &path).filter(is_same) {
                self.remaining -= 1;
                return Ok(Some((path, node)));
            }
        }
        Ok(None)
    }

    fn next_created(
        &mut self,
        outstanding: &OutstandingChanges,
        budget: &mut SearchBudget,
    ) -> Result<SmolStr, ErrorCode> {
        if self.created.is_none() {
            let changes = usize::try_from(outstanding.counts().outstanding).unwrap_or(usize::MAX);
            budget.spend(changes.saturating_mul(lookup_steps(&self.parent) / 4))?;
            self.created = Some(outstanding.created_children(&self.parent).into_iter());
        }
        let next = self.created.as_mut().and_then(Iterator::next);
        Ok(next.expect("each child is in the tree, or its creation is outstanding"))
    }
}
