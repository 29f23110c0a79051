//! Applies transactions, long ones in chunks.
//!
//! A client must never see one part of a transaction without the others, or without its events. So
//! while a transaction is partly applied, clients can only read znodes that it has not changed yet.
//! Such a read comes before the transaction, and its watch receives the events of the later parts.

use zk_proto::quota::QUOTA_PATH;
use zk_proto::{Request, Txn, Zxid};

use super::Replica;
use super::apply::AppliedTxn;
use crate::history::unapplied_txn::UnappliedTxn;
use crate::scheduler::cost::txn_steps;
use crate::tree::{ApplyProgress, ApplyResult};

/// A transaction that has too many changes or watchers for one chunk.
#[derive(Debug)]
pub(crate) struct PartlyAppliedTxn {
    committed: UnappliedTxn,
    /// The transaction before this one, whose state clients still see.
    previous_zxid: Zxid,
    stage: ApplyStage,
    /// The steps that the client will be charged.
    steps: usize,
}

#[derive(Debug)]
enum ApplyStage {
    Applying(ApplyProgress),
    /// All parts are applied, and the watchers receive their cursors.
    Distributing(ApplyResult),
}

impl Replica {
    /// Applies a transaction. If it is a long one, this returns `None`, and
    /// [`resume_long_txn`](Self::resume_long_txn) has to apply it in chunks.
    ///
    /// # Panics
    /// If a long transaction is still partly applied.
    pub(crate) fn apply(&mut self, committed: UnappliedTxn) -> Option<AppliedTxn> {
        assert!(
            !self.is_applying_long_txn(),
            "one transaction is applied at a time"
        );
        assert!(
            self.fuzzy_range.is_none(),
            "a tree that is not exact yet is served"
        );
        if self.is_awaiting_leader() {
            self.answer_syncs_before(&committed.header);
        }
        self.finish_reads(committed.header.session);
        let previous_zxid = self.tree.last_zxid();
        let mut steps = txn_steps(&committed, &self.tree);
        let (header, txn) = (&committed.header, &committed.txn);
        let stage = if steps > self.scheduler.chunk_steps() && has_parts(txn) {
            ApplyStage::Applying(ApplyProgress::default())
        } else {
            let replaced_acl = self.find_replaced_acl(txn);
            let is_watched = |path: &str| self.watches.may_trigger(path);
            let mut applied = self.tree.apply_with_watch_filter(header, txn, &is_watched);
            self.steps += steps;
            if let Some((path, old_acl)) = replaced_acl {
                self.collect_gap_event(header.zxid, path, old_acl);
                steps += self.distribute_events();
            }
            if !applied.changes.is_empty() {
                self.collect_events(header.zxid, core::mem::take(&mut applied.changes));
                steps += self.distribute_events();
            }
            if !self.has_undistributed_events() {
                return Some(self.finish_txn(committed, applied, steps));
            }
            ApplyStage::Distributing(applied)
        };
        self.watches.reuses_path_ids = false;
        self.long_txn = Some(PartlyAppliedTxn {
            committed,
            previous_zxid,
            stage,
            steps,
        });
        None
    }

    /// Whether transactions have used up their part of the turn.
    pub(crate) fn is_txn_budget_spent(&self) -> bool {
        self.steps_done() >= self.scheduler.txn_steps_end()
    }

    /// Returns whether the role has to stop preparing and applying transactions. A later turn then
    /// passes it a tick.
    pub(crate) fn pause_if_over_budget(&mut self) -> bool {
        let is_over = self.is_txn_budget_spent() || self.is_applying_long_txn();
        if is_over {
            self.scheduler.pause_role();
        }
        is_over
    }

    /// Whether a long transaction is partly applied.
    pub(crate) const fn is_applying_long_txn(&self) -> bool {
        self.long_txn.is_some()
    }

    /// The last transaction that clients can see.
    pub(crate) fn visible_zxid(&self) -> Zxid {
        self.long_txn
            .as_ref()
            .map_or(self.tree.last_zxid(), |partial| partial.previous_zxid)
    }

    /// Does the next chunk of the long transaction. Returns the transaction after its last chunk.
    pub(crate) fn resume_long_txn(&mut self) -> Option<AppliedTxn> {
        let mut partial = self.long_txn.take()?;
        let chunk_steps = self.scheduler.chunk_steps();
        let UnappliedTxn { header, txn, .. } = &partial.committed;
        partial.stage = match partial.stage {
            ApplyStage::Applying(mut progress) => {
                self.steps += chunk_steps;
                let is_watched = |path: &str| self.watches.may_trigger(path);
                let tree = &mut self.tree;
                let is_done =
                    tree.apply_parts(header, txn, chunk_steps, &mut progress, &is_watched);
                self.collect_events(header.zxid, core::mem::take(&mut progress.changes));
                if is_done {
                    ApplyStage::Distributing(self.tree.finish_long_txn(header, txn, progress))
                } else {
                    ApplyStage::Applying(progress)
                }
            }
            ApplyStage::Distributing(applied) => {
                partial.steps += self.distribute_events();
                if !self.has_undistributed_events() {
                    self.watches.reuses_path_ids = true;
                    return Some(self.finish_txn(partial.committed, applied, partial.steps));
                }
                ApplyStage::Distributing(applied)
            }
        };
        self.long_txn = Some(partial);
        None
    }

    /// Whether a request that is no write can be served now. It cannot if it may show a part of a
    /// transaction.
    pub(crate) fn can_serve(&self, request: &Request) -> bool {
        let Some(partial) = &self.long_txn else {
            return true;
        };
        let path = match request {
            Request::Ping | Request::Auth(_) => return true,
            Request::GetData { path, .. }
            | Request::Exists { path, .. }
            | Request::GetAcl { path }
            | Request::GetChildren { path, .. }
            | Request::GetChildren2 { path, .. } => path,
            Request::Page(page) if !page.has_data => &page.path,
            _ => return false,
        };
        // Any change of a znode can also update the statistics of a quota.
        if path.starts_with(QUOTA_PATH) {
            return false;
        }
        // If the transaction has deleted the znode, it has changed the nearest remaining ancestor.
        let stat = self.tree.nearest_node(path).persisted_stat();
        let zxid = partial.committed.header.zxid;
        // At the highest cversion, the creation of a child no longer raises the pzxid.
        stat.mzxid < zxid && stat.pzxid < zxid && stat.cversion < i32::MAX
    }
}

/// Whether a transaction can be applied part by part.
fn has_parts(txn: &Txn) -> bool {
    match txn {
        // If one part fails, all parts after it are errors too. Such a multi changes nothing.
        Txn::Multi(parts) => !matches!(parts.last(), Some((_, Txn::Error(_)))),
        Txn::CloseSession { .. } => true,
        _ => false,
    }
}
