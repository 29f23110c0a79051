//! Finds the znodes that a recursive delete removes.

use alloc::string::String;
use alloc::vec::Vec;

use zk_proto::{ErrorCode, MultiOp, Perms};

use super::WriteContext;
use super::extended::{SHORT_PART_BYTES_MAX, SearchResult, delete_op};
use super::outstanding_changes::{OutstandingChanges, PendingNode};
use super::pending_children::{ChangedPaths, PendingChildren};
use super::search_budget::SearchBudget;

/// Walks a subtree, and lists the deletions of children before that of their parent. The client
/// must be able to list each parent.
#[derive(Debug)]
pub(super) struct SubtreeSearch {
    /// The znodes from the top down to the current one.
    ancestors: Vec<PendingChildren>,
    changed: ChangedPaths,
    deletions: Vec<MultiOp>,
    count_max: usize,
    /// The room in the transaction.
    bytes_left: usize,
}

impl SubtreeSearch {
    pub(super) fn begin(
        outstanding: &mut OutstandingChanges,
        context: &WriteContext<'_>,
        top: &str,
        count_max: usize,
        bytes_left: usize,
    ) -> Result<Self, ErrorCode> {
        let mut search = Self {
            ancestors: Vec::new(),
            changed: ChangedPaths::below(top),
            deletions: Vec::new(),
            count_max,
            // The expansion ends with a check of the top.
            bytes_left: bytes_left.saturating_sub(SHORT_PART_BYTES_MAX + top.len()),
        };
        if let Some(node) = outstanding.node(context.tree, top) {
            search.enter(context, top.into(), &node)?;
        }
        Ok(search)
    }

    pub(super) fn advance(
        &mut self,
        outstanding: &mut OutstandingChanges,
        context: &WriteContext<'_>,
        budget: &mut SearchBudget,
    ) -> SearchResult {
        let finished = self.ancestors.pop_if(|children| children.is_finished());
        if let Some(children) = finished {
            self.deletions.push(delete_op(children.into_parent()));
            return Ok(None);
        }
        let Some(children) = self.ancestors.last_mut() else {
            return Ok(Some(core::mem::take(&mut self.deletions)));
        };
        if let Some((path, node)) =
            children.examine_next(context.tree, outstanding, &mut self.changed, budget)?
        {
            self.enter(context, path, &node)?;
        }
        Ok(None)
    }

    fn enter(
        &mut self,
        context: &WriteContext<'_>,
        path: String,
        node: &PendingNode,
    ) -> Result<(), ErrorCode> {
        if node.child_count > 0 {
            context.check_permission(&node.acl, Perms::READ)?;
        }
        let bytes = SHORT_PART_BYTES_MAX + path.len();
        let count = self.deletions.len() + self.ancestors.len();
        if count >= self.count_max || bytes > self.bytes_left {
            return Err(ErrorCode::NOT_EMPTY);
        }
        self.bytes_left -= bytes;
        let children = PendingChildren::new(context.tree, path, node);
        self.ancestors.push(children);
        Ok(())
    }
}
