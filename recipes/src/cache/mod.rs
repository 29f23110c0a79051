//! Local copies of znodes that follow all changes. [The guide](crate::guide::caches) shows how to
//! use them.
//!
//! A cache sets one persistent watch, and then reads its znodes. It reads a znode again after each
//! event, because events contain no data. After a lost connection, it compares its copy with the
//! server, because the events of that time are lost.
//!
//! # Guarantees
//! The first load includes each write that was finished before the cache was created, unless the
//! server is read-only. After that, the cache follows one server, which may be slightly behind.
//!
//! A [`Snapshot`] contains each transaction completely or not at all. The exception is a cache
//! whose znodes change without a break: some of its znodes may then be newer than others.
//! [`Snapshot::zxid`] is the transaction up to which the snapshot contains everything.
//!
//! A znode that was deleted and created again is reported as a deletion and a creation, even if
//! that happened while the client had no connection.
//!
//! A cache creates no znodes, and works with the znodes of any client. It leaves out the
//! bookkeeping znodes whose names begin with `.zk-`.
//!
//! # Failures
//! After a lost connection or an expired session, the cache reports what has changed meanwhile, and
//! then [`Change::Synced`].
//!
//! | Situation | Contents | `ready()` | `is_stale()` |
//! |---|---|---|---|
//! | no connection | are kept | waits | true |
//! | the znode is unreadable, or the cache is too large | are kept | fails | true |
//! | a znode below it is unreadable | lack that znode | returns | true |
//!
//! After a failure, the cache logs a warning and retries. It also retries a znode that it could not
//! read. `changed()` and `changes()` fail only when the cache ends. It ends only with its client,
//! or with the session if it was started from a [`SessionRef`](zk_client::SessionRef).
//!
//! Servers send no events for a znode while the client may not read it. `zk-server` reports each
//! change of an ACL that hides or reveals a znode, and the cache then compares its copy with the
//! server. Apache's server does not, so a cache also checks every 30 seconds whether the ACL of its
//! top znode has changed. If only a znode below was unreadable there, the cache misses the changes
//! of that time until the znode changes again or the client reconnects.
//!
//! # Cost
//! A cache needs one watch, one read for each change, one request every 30 seconds for the check of
//! the ACL, and memory up to [`max_bytes`](CacheOptions::max_bytes). Up to 32 znodes that change at
//! the same time share one read. A slow reader needs no queue, because it gets the difference
//! between the last snapshot that it has seen and the newest one.
//!
//! After a reconnect, a cache iterates over its whole copy, and a [`TreeCache`] lists each znode
//! that has children. [`zk-server`](crate::guide::extensions) replies with only the data that has
//! changed, and with a few hundred names for each deleted znode. Apache's server cannot do that, so
//! the cache reads every znode again.
//!
//! The cache yields to other tasks after about a hundred znodes, and so does the stream of
//! `changes()`. Your own loop over a snapshot does not yield, and neither does dropping the last
//! clone of a snapshot. So follow a large cache with `changes()`.

pub(crate) mod child_listing;
pub(crate) mod index;
pub(crate) mod local_copy;
pub(crate) mod node_map;
mod updater;
pub(crate) mod znode_cache;

use std::sync::Arc;

use zk_client::{AsHandle, Zxid};

pub use crate::cache::node_map::CachedNode;
pub use crate::cache::znode_cache::{CacheOptions, Change, Changes, Snapshot};
use crate::cache::znode_cache::{CacheScope, ZnodeCache};
use crate::error::Result;

/// Declares a cache. `$view` converts a [`Snapshot`] into the contents that users get.
macro_rules! cache {
    ($(#[$doc:meta])* $name:ident($scope:expr) -> $contents:ty = $view:expr) => {
        $(#[$doc])*
        ///
        /// The znode does not need to exist. [The guide](crate::guide::caches) shows how to use a
        /// cache, and [the module](crate::cache) has its guarantees, failures and costs. Clones are
        /// cheap. Each clone records separately which changes it has [seen](Self::changed).
        #[derive(Debug, Clone)]
        pub struct $name(ZnodeCache);

        impl $name {
            /// Starts the cache. If the path is invalid, the first wait returns an error.
            #[must_use]
            pub fn new(zk: &impl AsHandle, path: impl Into<String>) -> Self {
                Self::with_options(zk, path, CacheOptions::default())
            }

            /// Like [`new`](Self::new), with options.
            #[must_use]
            pub fn with_options(
                zk: &impl AsHandle,
                path: impl Into<String>,
                options: CacheOptions,
            ) -> Self {
                Self(ZnodeCache::start(zk.as_handle(), path.into(), $scope, options))
            }

            /// Waits until the cache is connected and has read its znodes. Returns the contents.
            /// This waits during each outage, so serve requests from [`current`](Self::current).
            ///
            /// # Errors
            /// The reason why the cache has ended, or why its last attempt has failed. In the
            /// second case, a later call can succeed.
            ///
            /// # Cancel safety
            /// Yes.
            pub async fn ready(&self) -> Result<$contents> {
                self.0.wait_until_synced().await.map($view)
            }

            /// Waits until the cache contains the transaction `zxid`. This transaction must have
            /// changed a znode of the cache. To wait for a write of this client, pass the `mzxid`
            /// of the Stat that the write returned.
            ///
            /// # Errors
            /// As [`ready`](Self::ready).
            ///
            /// # Cancel safety
            /// Yes.
            pub async fn reached(&self, zxid: Zxid) -> Result<$contents> {
                self.0.wait_for_zxid(zxid).await.map($view)
            }

            /// The contents. They are empty before the cache is complete for the first time.
            #[must_use]
            pub fn current(&self) -> $contents {
                $view(self.0.snapshot())
            }

            /// Whether the contents may be outdated or incomplete. This is always `true` while the
            /// client is connected to a read-only server.
            #[must_use]
            pub fn is_stale(&self) -> bool {
                self.0.is_stale()
            }

            /// Waits for a change that this clone has not seen. Each [`Change::Synced`] also
            /// counts.
            ///
            /// # Errors
            /// The reason why the cache has ended. Other failures do not end the wait.
            ///
            /// # Cancel safety
            /// If you drop the future, the next call reports the change.
            pub async fn changed(&mut self) -> Result<()> {
                self.0.changed().await
            }

            /// Returns a stream of all changes.
            pub fn changes(&self) -> Changes {
                self.0.changes()
            }
        }
    };
}

cache! {
    /// A local copy of one znode. It is `None` while the znode does not exist.
    ///
    /// ```
    /// # use zk_recipes::*;
    /// # zk_testkit::run_example(async |zk, _| {
    /// let mut mode = NodeCache::new(&zk, "/mode");
    /// zk.create("/mode", "fast").await?;
    /// while mode.current().is_none() {
    ///     mode.changed().await?;
    /// }
    /// assert_eq!(mode.current().unwrap().data(), "fast");
    /// # Ok(()) });
    /// ```
    NodeCache(CacheScope::Node) -> Option<Arc<CachedNode>> =
        |snapshot: Snapshot| snapshot.iter().next().cloned()
}

cache! {
    /// A local copy of the children of a znode, without the znode's own data.
    ///
    /// ```
    /// # use zk_recipes::*;
    /// # zk_testkit::run_example(async |zk, _| {
    /// zk.ensure("/workers/host-1").await?;
    /// let workers = ChildrenCache::new(&zk, "/workers").ready().await?;
    /// assert!(workers.iter().map(|worker| worker.name()).eq(["host-1"]));
    /// # Ok(()) });
    /// ```
    ChildrenCache(CacheScope::Children) -> Snapshot = std::convert::identity
}

impl ChildrenCache {
    /// Starts a cache that leaves out the persistent children.
    pub(crate) fn of_members(zk: &impl AsHandle, path: String) -> Self {
        let options = CacheOptions::default();
        Self(ZnodeCache::start(
            zk.as_handle(),
            path,
            CacheScope::Members,
            options,
        ))
    }
}

cache! {
    /// A local copy of a znode and all znodes below it.
    ///
    /// ```
    /// # use zk_recipes::*;
    /// # zk_testkit::run_example(async |zk, _| {
    /// zk.ensure("/config/mode").await?;
    /// let cache = TreeCache::new(&zk, "/config");
    /// let stat = zk.set("/config/mode", "fast").await?;
    /// let snapshot = cache.reached(stat.mzxid).await?; // shows this write or a later one
    /// assert_eq!(snapshot.get("/config/mode").unwrap().data(), "fast");
    /// # Ok(()) });
    /// ```
    TreeCache(CacheScope::Tree) -> Snapshot = std::convert::identity
}
