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
/// a former holder can still write between that read and the first write. The guide's page about
/// guards has the SQL. Holders that overlap, such as readers and those of permits, cannot fence.
///
/// The token is the `czxid` of the holder's znode, so it grows even if the directory is deleted.
/// For a [`TimeLease`](crate::TimeLease), it is the `mzxid` of the record. If the data of the
/// ensemble is deleted or replaced by old files, tokens start again at a lower number. They keep
/// growing after `zk restore`.
///
/// ```
/// # use zk_recipes::*;
/// # zk_testkit::run_example(async |zk, _| {
/// let mutex = Mutex::new(&zk, "/locks/report");
/// let former: FencingToken = mutex.lock().await?.token();
/// assert!(former < mutex.lock().await?.token());
/// # Ok(()) });
/// ```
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
