//! A local lock for each path.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

type LockMap = BTreeMap<String, Arc<tokio::sync::Mutex<()>>>;

/// The locks of the paths on which tasks work or wait.
#[derive(Debug, Default)]
pub(crate) struct PathLocks(Mutex<LockMap>);

impl PathLocks {
    /// Runs `work` after the earlier work on this path has ended.
    ///
    /// # Cancel safety
    /// If you drop the future, the lock is released, but it may stay in memory.
    pub(crate) async fn run<T>(&self, path: &str, work: impl Future<Output = T>) -> T {
        let lock = Arc::clone(self.locks().entry(path.to_owned()).or_default());
        let guard = lock.lock_owned().await;
        let result = work.await;
        drop(guard);

        let mut locks = self.locks();
        if locks.get(path).map(Arc::strong_count) == Some(1) {
            locks.remove(path);
        }
        result
    }

    fn locks(&self) -> MutexGuard<'_, LockMap> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
