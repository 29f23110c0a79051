//! Data that a recipe derives from the znodes of a cache, such as decoded instances.
//!
//! The task of the cache updates the index before it publishes a snapshot. A reader of the index
//! cannot do this work, because a synchronous function cannot yield between two znodes.
//!
//! Readers see a small change as a whole, and a large change in batches. Deletions come last. So an
//! index is never empty while new znodes replace all old znodes.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::StreamExt;
use tokio::task::yield_now;

use super::node_map::Change;
use super::znode_cache::Snapshot;
use crate::support::environment::count_znode_visit;

/// The number of znodes that the task applies while it holds the lock of the index.
const BATCH_NODES_MAX: usize = 32;

/// Data that follows the changes of a cache.
pub(crate) trait CacheIndex: Send {
    fn on_change(&mut self, change: &Change);
}

pub(crate) type SharedIndex = Arc<Mutex<dyn CacheIndex>>;

/// Locks an index. A reader that panics, for example in a strategy, leaves the index consistent.
pub(crate) fn lock_index<T: ?Sized>(index: &Mutex<T>) -> MutexGuard<'_, T> {
    index.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Applies the differences between two snapshots.
pub(super) async fn update_index(index: &SharedIndex, old: &Snapshot, new: &Snapshot) {
    // Each element has the changes of one path, so a recreated znode is never missing.
    let mut updates = Vec::new();
    let mut deletions = Vec::new();
    let mut paths = new.changes_by_path_since(old);
    while let Some(changes) = paths.next().await {
        match changes.as_slice() {
            [Change::Deleted(_)] => deletions.push(changes),
            _ => updates.push(changes),
        }
    }

    // Delete in reverse order, because an index with a sorted `Vec` removes its last element
    // fastest.
    let mut pending = updates
        .into_iter()
        .chain(deletions.into_iter().rev())
        .peekable();
    loop {
        apply_batch(index, pending.by_ref().take(BATCH_NODES_MAX).flatten());
        if pending.peek().is_none() {
            return;
        }
        yield_now().await;
    }
}

fn apply_batch(index: &SharedIndex, changes: impl Iterator<Item = Change>) {
    let mut index = lock_index(index);
    for change in changes {
        count_znode_visit();
        index.on_change(&change);
    }
}
