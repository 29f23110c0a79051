//! Finds the changes of later transactions in a tree that no digest has confirmed.
//!
//! Apache's server applies transactions while it writes a snapshot or sends one. The tree is exact
//! only when the replay has passed the last transaction of which the snapshot has a change.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use zk_proto::{CreateTxn, Txn, Zxid};
use zk_server_core::tree::{RecoveredState, Tree};
use zk_storage::{IoError, StoredHistory};

/// A tree has changes of transactions after its own zxid.
#[derive(Debug, Clone, Copy)]
pub(super) struct LaterChanges {
    /// The last of these transactions, if the logs lead to it.
    pub(super) logged_end: Option<Zxid>,
}

pub(super) fn find_later_changes(
    state: &RecoveredState,
    history: &StoredHistory,
) -> Result<Option<LaterChanges>, IoError> {
    if state.fuzzy.is_none() {
        return Ok(None);
    }
    let mut newest = newest_zxid_in_stats(&state.tree);
    let mut search = LogSearch {
        tree: &state.tree,
        created: BTreeSet::new(),
    };
    let evidence = history.gap_evidence()?;
    let mut last = state.last_zxid;
    history.visit_txns(last.next(), |record| {
        let zxid = record.header.zxid;
        if evidence.link(last, zxid).may_be_gap() {
            return ControlFlow::Break(());
        }
        last = zxid;
        if search.count_changes_in_tree(&record.txn) > 0 {
            newest = newest.max(zxid);
        }
        ControlFlow::Continue(())
    })?;
    let logged_end = (newest <= last).then_some(newest);
    Ok((newest > state.last_zxid).then_some(LaterChanges { logged_end }))
}

/// A creation or a change of the data leaves its zxid in a Stat.
fn newest_zxid_in_stats(tree: &Tree) -> Zxid {
    let view = tree.view();
    let mut nodes = view.nodes();
    let mut newest = Zxid::ZERO;
    while let Some(node) = nodes.next_node() {
        // Each server writes this znode without a transaction.
        if node.path != "/zookeeper/config" {
            newest = newest.max(node.stat.mzxid).max(node.stat.pzxid);
        }
    }
    newest
}

/// Follows the later transactions. A deletion or a change of an ACL may leave no zxid in the tree.
struct LogSearch<'a> {
    tree: &'a Tree,
    /// The znodes that later transactions have created, and not deleted again.
    created: BTreeSet<String>,
}

impl LogSearch<'_> {
    /// Passes the next transaction, and counts its changes that the tree already has.
    fn count_changes_in_tree(&mut self, txn: &Txn) -> usize {
        match txn {
            Txn::Create(CreateTxn { path, .. })
            | Txn::CreateContainer { path, .. }
            | Txn::CreateTtl { path, .. } => {
                self.created.insert(path.clone());
                0
            }
            Txn::Delete { path } => self.count_deletion(path),
            Txn::CloseSession { paths: Some(paths) } => {
                paths.iter().map(|path| self.count_deletion(path)).sum()
            }
            Txn::SetAcl { path, version, .. } if !self.created.contains(path) => {
                let node = self.tree.get(path);
                usize::from(node.is_some_and(|node| node.stat().aversion == *version))
            }
            // A multi with an error has changed nothing.
            Txn::Multi(parts) if !parts.iter().any(|(_, part)| matches!(part, Txn::Error(_))) => {
                let parts = parts.iter();
                parts
                    .map(|(_, part)| self.count_changes_in_tree(part))
                    .sum()
            }
            _ => 0,
        }
    }

    fn count_deletion(&mut self, path: &str) -> usize {
        let is_created_later = self.created.remove(path);
        usize::from(!is_created_later && self.tree.get(path).is_none())
    }
}
