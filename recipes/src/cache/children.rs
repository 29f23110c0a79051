//! A copy of the children of a znode.

use zk_client::{Handle, Zxid};

use crate::core::mirror::{CacheOptions, Changes, Mirror, Scope, Snapshot};
use crate::error::Result;

/// A local copy of the children of a znode. It follows all changes and continues after lost
/// connections. The znode does not need to exist. Its own data is not copied.
///
/// Clones are cheap. Each clone records separately which changes it has [seen](Self::changed). When
/// the last clone is dropped, the copy is no longer updated.
///
/// ```no_run
/// # async fn doc(zk: zk_client::Client) -> zk_recipes::Result<()> {
/// use zk_recipes::ChildrenCache;
/// let workers = ChildrenCache::new(&zk, "/workers");
/// for worker in workers.synced().await?.iter() {
///     println!("{}: {:?}", worker.name(), worker.data());
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct ChildrenCache(Mirror);

impl ChildrenCache {
    /// Starts to copy the children of the znode at `path`. If the path is invalid, the first wait
    /// returns an error.
    ///
    /// # Panics
    /// If this is called outside of a Tokio runtime.
    #[must_use]
    pub fn new(zk: &Handle, path: impl Into<String>) -> Self {
        Self::with(zk, path, CacheOptions::default())
    }

    /// Like [`new`](Self::new), with options.
    ///
    /// ```no_run
    /// # use zk_recipes::*;
    /// # fn doc(zk: zk_client::Client) {
    /// let options = CacheOptions::default().bytes_max(1 << 20);
    /// let workers = ChildrenCache::with(&zk, "/workers", options);
    /// # }
    /// ```
    ///
    /// # Panics
    /// If this is called outside of a Tokio runtime.
    #[must_use]
    pub fn with(zk: &Handle, path: impl Into<String>, options: CacheOptions) -> Self {
        Self(Mirror::start(zk, path.into(), Scope::Children, options))
    }

    /// Waits until the cache is complete for the first time, and returns its contents.
    ///
    /// ```no_run
    /// # use zk_recipes::*;
    /// # async fn doc(cache: ChildrenCache) -> Result<()> {
    /// println!("{} children", cache.synced().await?.len());
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The reason why the cache has ended.
    ///
    /// # Cancel safety
    /// Yes.
    pub async fn synced(&self) -> Result<Snapshot> {
        self.0.synced().await
    }

    /// Waits until the cache contains the transaction `zxid`. This transaction must have changed a
    /// znode of the cache. To wait for a write of this client, pass the `mzxid` of the Stat that
    /// the write returned.
    ///
    /// ```no_run
    /// # use zk_recipes::*;
    /// # async fn doc(zk: zk_client::Client, cache: ChildrenCache) -> Result<()> {
    /// let (_, zxid) = zk.create("/workers/a", "").with_zxid().await?;
    /// assert!(cache.reached(zxid).await?.zxid() >= zxid);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The reason why the cache has ended.
    ///
    /// # Cancel safety
    /// Yes.
    pub async fn reached(&self, zxid: Zxid) -> Result<Snapshot> {
        self.0.reached(zxid).await
    }

    /// The contents. They are empty before the cache is complete for the first time.
    ///
    /// ```no_run
    /// # use zk_recipes::*;
    /// # async fn doc(cache: ChildrenCache) -> Result<()> {
    /// for child in cache.borrow().iter() {
    ///     println!("{}", child.name());
    /// }
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn borrow(&self) -> Snapshot {
        self.0.snapshot()
    }

    /// Waits for a change that this clone has not seen. The cache also reports a change when it
    /// becomes complete for the first time and after each lost connection.
    ///
    /// ```no_run
    /// # use zk_recipes::*;
    /// # async fn doc(mut cache: ChildrenCache) -> Result<()> {
    /// cache.changed().await?;
    /// println!("{} children", cache.borrow().len());
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The reason why the cache has ended.
    ///
    /// # Cancel safety
    /// If you drop the future, the next call reports the change.
    pub async fn changed(&mut self) -> Result<()> {
        self.0.changed().await
    }

    /// Returns a stream of all changes.
    ///
    /// ```no_run
    /// # use zk_recipes::*;
    /// # async fn doc(cache: ChildrenCache) -> Result<()> {
    /// let mut changes = cache.changes();
    /// while let Some(change) = changes.next().await {
    ///     println!("{:?}", change?);
    /// }
    /// # Ok(()) }
    /// ```
    pub fn changes(&self) -> Changes {
        self.0.changes()
    }
}
