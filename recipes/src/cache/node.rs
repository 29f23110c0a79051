//! A copy of one znode.

use std::sync::Arc;

use zk_client::{Handle, Zxid};

use crate::core::mirror::{CacheOptions, Changes, Mirror, Scope};
use crate::core::nodes::CachedNode;
use crate::error::Result;

/// A local copy of one znode. It follows all changes and continues after lost connections. The
/// znode does not need to exist.
///
/// Clones are cheap. Each clone records separately which changes it has [seen](Self::changed). When
/// the last clone is dropped, the copy is no longer updated.
///
/// With Apache's servers before 3.9, do not use another kind of cache or a `Config` for the same
/// path in the same client. These servers keep only one of the two watches (ZOOKEEPER-4466).
///
/// ```no_run
/// # async fn doc(zk: zk_client::Client) -> zk_recipes::Result<()> {
/// use zk_recipes::NodeCache;
/// let mut setting = NodeCache::new(&zk, "/config/setting");
/// loop {
///     setting.changed().await?;
///     match setting.borrow() {
///         Some(node) => println!("{:?}", node.data()),
///         None => println!("the default"),
///     }
/// }
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct NodeCache {
    mirror: Mirror,
    path: Arc<str>,
}

impl NodeCache {
    /// Starts to copy the znode at `path`. If the path is invalid, the first wait returns an error.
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
    /// let setting = NodeCache::with(&zk, "/setting", CacheOptions::default().bytes_max(4096));
    /// # }
    /// ```
    ///
    /// # Panics
    /// If this is called outside of a Tokio runtime.
    #[must_use]
    pub fn with(zk: &Handle, path: impl Into<String>, options: CacheOptions) -> Self {
        let path = path.into();
        Self {
            path: path.as_str().into(),
            mirror: Mirror::start(zk, path, Scope::Node, options),
        }
    }

    /// Waits until the cache has read the znode for the first time, and returns it.
    ///
    /// ```no_run
    /// # use zk_recipes::*;
    /// # async fn doc(cache: NodeCache) -> Result<()> {
    /// if let Some(node) = cache.synced().await? {
    ///     println!("{:?}", node.data());
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The reason why the cache has ended.
    ///
    /// # Cancel safety
    /// Yes.
    pub async fn synced(&self) -> Result<Option<Arc<CachedNode>>> {
        let snapshot = self.mirror.synced().await?;
        Ok(snapshot.get(&self.path).cloned())
    }

    /// Waits until the cache contains the transaction `zxid`. This transaction must have changed
    /// the znode. To wait for a write of this client, pass the `mzxid` of the Stat that the write
    /// returned.
    ///
    /// ```no_run
    /// # use zk_recipes::*;
    /// # async fn doc(zk: zk_client::Client, cache: NodeCache) -> Result<()> {
    /// let (_, zxid) = zk.set("/mode", "fast").with_zxid().await?;
    /// let node = cache.reached(zxid).await?; // shows this write or a later one
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The reason why the cache has ended.
    ///
    /// # Cancel safety
    /// Yes.
    pub async fn reached(&self, zxid: Zxid) -> Result<Option<Arc<CachedNode>>> {
        let snapshot = self.mirror.reached(zxid).await?;
        Ok(snapshot.get(&self.path).cloned())
    }

    /// The local copy of the znode. `None` if the znode does not exist, or if the cache has not
    /// read it yet.
    ///
    /// ```no_run
    /// # use zk_recipes::*;
    /// # async fn doc(cache: NodeCache) -> Result<()> {
    /// let is_fast = cache.borrow().is_some_and(|node| node.data() == "fast");
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn borrow(&self) -> Option<Arc<CachedNode>> {
        self.mirror.snapshot().get(&self.path).cloned()
    }

    /// Waits for a change that this clone has not seen. The first read and each lost connection
    /// also count as changes.
    ///
    /// ```no_run
    /// # use zk_recipes::*;
    /// # async fn doc(mut cache: NodeCache) -> Result<()> {
    /// while cache.borrow().is_none() {
    ///     cache.changed().await?;
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The reason why the cache has ended.
    ///
    /// # Cancel safety
    /// If you drop the future, the next call reports the change.
    pub async fn changed(&mut self) -> Result<()> {
        self.mirror.changed().await
    }

    /// Returns a stream of all changes.
    ///
    /// ```no_run
    /// # use zk_recipes::*;
    /// # async fn doc(cache: NodeCache) -> Result<()> {
    /// let mut changes = cache.changes();
    /// while let Some(change) = changes.next().await {
    ///     println!("{:?}", change?);
    /// }
    /// # Ok(()) }
    /// ```
    pub fn changes(&self) -> Changes {
        self.mirror.changes()
    }
}
