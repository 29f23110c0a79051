//! The ephemeral znodes that the recipes own in a session, such as those of locks.
//!
//! They mean something only while their process uses them. A session that another client resumes
//! would keep them for ever, so [`detach`](crate::Client::detach) deletes them.

use std::sync::{Mutex, MutexGuard, PoisonError};

use hashbrown::HashMap;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::session::CleanupTarget;

/// Names one znode of a recipe within its session.
#[derive(Debug, Clone, Copy)]
pub struct RecipeNodeKey(u64);

/// The znodes of one session.
#[derive(Debug, Default)]
pub(crate) struct RecipeNodes {
    targets: Mutex<TargetTable>,
    /// The creates whose znodes are known only after the reply. A detach closes the tracker.
    creates: TaskTracker,
}

#[derive(Debug, Default)]
struct TargetTable {
    by_key: HashMap<u64, CleanupTarget>,
    last_key: u64,
}

impl RecipeNodes {
    /// Returns the key with which the owner takes the znode back.
    pub(crate) fn insert(&self, target: CleanupTarget) -> RecipeNodeKey {
        let mut table = self.targets();
        table.last_key += 1;
        let key = table.last_key;
        table.by_key.insert(key, target);
        RecipeNodeKey(key)
    }

    /// Returns `None` if the znode was taken earlier, for example by a detach.
    pub(crate) fn remove(&self, RecipeNodeKey(key): RecipeNodeKey) -> Option<CleanupTarget> {
        self.targets().by_key.remove(&key)
    }

    /// Makes a detach wait until the result is dropped. Returns `None` if a detach has begun.
    pub(crate) fn begin_create(&self) -> Option<TaskTrackerToken> {
        let create = self.creates.token();
        (!self.creates.is_closed()).then_some(create)
    }

    /// Refuses further creates, and waits for those that have begun.
    pub(super) async fn finish_creates(&self) {
        self.creates.close();
        self.creates.wait().await;
    }

    pub(super) fn has_unfinished_creates(&self) -> bool {
        !self.creates.is_empty()
    }

    /// Returns the znodes in the order of their insertion.
    pub(super) fn take_all(&self) -> impl Iterator<Item = CleanupTarget> + use<> {
        let mut targets = Vec::from_iter(self.targets().by_key.drain());
        targets.sort_unstable_by_key(|(key, _)| *key);
        targets.into_iter().map(|(_, target)| target)
    }

    fn targets(&self) -> MutexGuard<'_, TargetTable> {
        self.targets.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
