//! Applies transactions, long ones in chunks.
//!
//! A client must never see one part of a transaction without the others, or without its events. So
//! while a transaction is partly applied, clients can only read znodes that it does not change.

use alloc::string::String;
use core::hash::BuildHasher as _;

use hashbrown::HashSet;
use zk_proto::path::parent_of;
use zk_proto::{Request, Txn, Zxid};

use super::Replica;
use super::apply::AppliedTxn;
use crate::history::unapplied_txn::UnappliedTxn;
use crate::scheduler::cost::{lookup_steps, txn_steps};
use crate::tree::{ApplyProgress, ApplyResult, QUOTA_PATH};
use crate::util::hash::HashKey;

/// A transaction that has too many changes or watchers for one chunk.
#[derive(Debug)]
pub(crate) struct PartlyAppliedTxn {
    committed: UnappliedTxn,
    /// The transaction before this one, whose state clients still see.
    previous_zxid: Zxid,
    stage: ApplyStage,
    /// The steps that the client will be charged.
    steps: usize,
    /// Hashes of the paths of all znodes that the transaction changes, unless it closes a session.
    changed_path_hashes: HashSet<u64, HashKey>,
}

#[derive(Debug)]
enum ApplyStage {
    /// The paths of this many parts of a multi are hashed, and none is applied.
    Hashing(usize),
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
        self.finish_reads(committed.header.session);
        let previous_zxid = self.tree.last_zxid();
        let mut steps = txn_steps(&committed, &self.tree);
        let (header, txn) = (&committed.header, &committed.txn);
        let mut changed_path_hashes = None;
        let stage = if steps > self.scheduler.chunk_steps() && has_parts(txn) {
            ApplyStage::Hashing(0)
        } else {
            let is_watched = |path: &str| self.watches.may_trigger(path);
            let mut applied = self.tree.apply_with_watch_filter(header, txn, &is_watched);
            self.steps += steps;
            if !applied.changes.is_empty() {
                self.collect_events(header.zxid, core::mem::take(&mut applied.changes));
                steps += self.distribute_events();
            }
            if !self.has_undistributed_events() {
                return Some(self.finish_txn(committed, applied, steps));
            }
            let key = self.tree.hash_key();
            let hashes = changed_path_hashes.insert(HashSet::with_hasher(key.clone()));
            hash_paths(txn, 0, usize::MAX, hashes);
            ApplyStage::Distributing(applied)
        };
        self.watches.reuses_path_ids = false;
        self.long_txn = Some(PartlyAppliedTxn {
            committed,
            previous_zxid,
            stage,
            steps,
            changed_path_hashes: changed_path_hashes
                .unwrap_or_else(|| HashSet::with_hasher(self.tree.hash_key().clone())),
        });
        None
    }

    /// Whether transactions have used up their part of the turn.
    pub(crate) fn is_txn_budget_spent(&self) -> bool {
        self.steps_done() >= self.scheduler.txn_steps_end
    }

    /// Returns whether the role has to stop preparing and applying transactions. A later turn then
    /// passes it a tick.
    pub(crate) fn pause_if_over_budget(&mut self) -> bool {
        let is_over = self.is_txn_budget_spent() || self.is_applying_long_txn();
        self.scheduler.is_role_paused |= is_over;
        is_over
    }

    /// Whether a long transaction is partly applied.
    pub(crate) const fn is_applying_long_txn(&self) -> bool {
        self.long_txn.is_some()
    }

    /// The last transaction that clients can see.
    pub(crate) fn visible_zxid(&self) -> Zxid {
        (self.long_txn.as_ref()).map_or(self.tree.last_zxid(), |partial| partial.previous_zxid)
    }

    /// Does the next chunk of the long transaction. Returns the transaction after its last chunk.
    pub(crate) fn resume_long_txn(&mut self) -> Option<AppliedTxn> {
        let mut partial = self.long_txn.take()?;
        let chunk_steps = self.scheduler.chunk_steps();
        let UnappliedTxn { header, txn, .. } = &partial.committed;
        partial.stage = match partial.stage {
            ApplyStage::Hashing(first) => {
                self.steps += chunk_steps;
                match hash_paths(txn, first, chunk_steps, &mut partial.changed_path_hashes) {
                    Some(next) => ApplyStage::Hashing(next),
                    None => ApplyStage::Applying(ApplyProgress::default()),
                }
            }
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
            _ => return false,
        };
        // Any change of a znode can also update the statistics of a quota.
        if path.starts_with(QUOTA_PATH) {
            return false;
        }
        match partial.committed.txn {
            // A closeSession only deletes znodes. The pzxid of a znode shows that it has lost a
            // child.
            Txn::CloseSession { .. } => (self.tree.get(path))
                .is_some_and(|node| node.persisted_stat().pzxid < partial.committed.header.zxid),
            _ => {
                // The empty path is another name of the root.
                let path = if path.is_empty() { "/" } else { path };
                let hash = self.tree.hash_key().hash_one(path);
                !partial.changed_path_hashes.contains(&hash)
            }
        }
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

/// Hashes the paths that the parts of a transaction change, from the part `first` on. Returns the
/// next part if it stops after `steps_max` steps.
fn hash_paths(
    txn: &Txn,
    first: usize,
    steps_max: usize,
    hashes: &mut HashSet<u64, HashKey>,
) -> Option<usize> {
    let part = |index: usize| match txn {
        Txn::Multi(parts) => parts.get(index).map(|(_, part)| part),
        txn => (index == 0).then_some(txn),
    };
    let (mut next, mut steps) = (first, 0);
    while steps < steps_max {
        for path in changed_paths(part(next)?) {
            hashes.insert(hashes.hasher().hash_one(path));
            steps += lookup_steps(path);
        }
        (next, steps) = (next + 1, steps + 1);
    }
    Some(next)
}

/// The paths of the znodes that a part of a transaction changes: the znode itself, and the parent
/// of a znode that it creates or deletes.
fn changed_paths(part: &Txn) -> impl Iterator<Item = &str> {
    let (path, changes_parent) = match part {
        Txn::Create(create) => (Some(&create.path), true),
        Txn::CreateContainer { path, .. } | Txn::CreateTtl { path, .. } | Txn::Delete { path } => {
            (Some(path), true)
        }
        Txn::SetData { path, .. } | Txn::SetAcl { path, .. } => (Some(path), false),
        _ => (None, false),
    };
    let path = path.map(String::as_str);
    let parent = path.filter(|path| changes_parent && path.contains('/'));
    path.into_iter().chain(parent.map(parent_of))
}
