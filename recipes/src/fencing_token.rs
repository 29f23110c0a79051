//! Fencing tokens, with which other systems reject the writes of former holders.

use std::fmt;

use serde::{Deserialize, Serialize};
use zk_client::Zxid;

/// A number that grows from holder to holder. A former holder may not know yet that it has lost the
/// lock, and may still write to another service. To reject such writes, the service remembers the
/// highest token that it has received and rejects lower tokens (M. Kleppmann, *How to do
/// distributed locking*).
///
/// A holder must store its token in the service **before it reads** what it will change. Otherwise
/// a former holder can still write between that read and the first write. [The
/// guide](crate::guide::guards#fence-another-system) has the SQL.
///
/// The token is the `czxid` of the holder's znode, so it grows even if the directory is deleted and
/// created again. For a [`TimeLease`](crate::TimeLease), it is the `mzxid` of the record. If the
/// data of the ensemble is deleted or replaced by old files, tokens start again at a lower number.
/// They keep growing after `zk restore`.
///
/// ```
/// # use zk_recipes::*;
/// # zk_testkit::run_example(async |zk, _| {
/// let mutex = Mutex::new(&zk, "/locks/report");
/// let former: FencingToken = mutex.lock().await?.token();
/// assert!(former < mutex.lock().await?.token());
/// # Ok(()) });
/// ```
///
/// # Which guards can fence
/// A fence needs holders that exclude each other. So you can fence with the token of a
/// [`Mutex`](crate::Mutex), a writer of an [`RwLock`](crate::RwLock), a leader, a scheduled run, a
/// partition or a task.
///
/// The attempts of one [`Job`](crate::Job) exclude each other, but different jobs overlap. So fence
/// with a job's token only what no other job writes.
///
/// A [`MultiLock`](crate::MultiLock) has a token for each lock. Fence each resource with
/// [`token_of`](crate::lock::MultiLockGuard::token_of), because the guard's `token()` can be higher
/// than the token of the next holder of one of the locks.
///
/// The readers of an `RwLock` overlap, so a reader must not raise the fence. It would shut out an
/// earlier upgradable reader, which still has the right to write. A reader can use the fence to
/// check what it has read: if the fence is higher than its token afterwards, a later writer has
/// begun, and the reader must start again.
///
/// The holders of a [`Semaphore`](crate::Semaphore) overlap too, so a higher token does not prove
/// that an earlier holder has lost its permit. No fence can enforce the limit of a semaphore.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct FencingToken(i64);

impl FencingToken {
    /// The token as a number.
    #[must_use]
    pub const fn get(self) -> i64 {
        self.0
    }
}

impl From<Zxid> for FencingToken {
    fn from(czxid: Zxid) -> Self {
        Self(czxid.0)
    }
}

impl fmt::Display for FencingToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
