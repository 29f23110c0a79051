//! Values of which every client has a local copy.
//!
//! A cache watches the znode and serves the reads. Changes do not use the cache, because it may be
//! behind. They go to the servers as those of an [`AtomicValue`], and return through the watch.

use std::ops::Deref;

use zk_client::{AsHandle, BigEndian, Codec, Json};

use super::{AtomicValue, ValueOptions};
use crate::cache::NodeCache;
use crate::error::Result;

/// An [`AtomicValue`] with a local copy that follows all changes. Reading the copy sends no
/// request. With [`Raw`](zk_client::Raw), it is compatible with Curator's `SharedValue`.
///
/// ```
/// # use zk_recipes::*;
/// # zk_testkit::run_example(async |zk, _| {
/// let mut workers = SharedValue::<u32>::new(&zk, "/workers-max");
/// workers.set(&10).await?;
/// while workers.current()? != Some(10) {
///     workers.changed().await?;
/// }
/// # Ok(()) });
/// ```
///
/// Without a connection, the value keeps its copy, and [`is_stale`](Self::is_stale) returns `true`.
/// [The guide](crate::guide::values#read-a-value-without-a-request) shows when to use it.
#[derive(Debug)]
pub struct SharedValue<T, C = Json> {
    value: AtomicValue<T, C>,
    cache: NodeCache,
}

/// A 32-bit number with a local copy, compatible with Curator's `SharedCount` and with kazoo's
/// `Counter(support_curator=True)`.
///
/// ```
/// # use zk_recipes::*;
/// # zk_testkit::run_example(async |zk, _| {
/// let limit = SharedCount::new(&zk, "/limit");
/// limit.set(&5).await?;
/// # Ok(()) });
/// ```
pub type SharedCount = SharedValue<i32, BigEndian>;

impl<T, C: Codec<T> + Default> SharedValue<T, C> {
    /// Starts to follow the value at `path`.
    #[must_use]
    pub fn new(zk: &impl AsHandle, path: impl Into<String>) -> Self {
        Self::with_options(zk, path, ValueOptions::default().codec(C::default()))
    }
}

impl<T, C: Codec<T>> SharedValue<T, C> {
    /// Like [`new`](Self::new), with options.
    #[must_use]
    pub fn with_options(
        zk: &impl AsHandle,
        path: impl Into<String>,
        options: ValueOptions<C>,
    ) -> Self {
        let zk = zk.as_handle();
        let path = path.into();
        Self {
            cache: NodeCache::new(zk, &*path),
            value: AtomicValue::with_options(zk, path, options),
        }
    }

    /// The local copy of the value, which may be slightly old. `None` if there is no value, or if
    /// the client has not read it yet.
    ///
    /// # Errors
    /// [`Error::Codec`](crate::Error::Codec) if the data cannot be decoded as `T`.
    pub fn current(&self) -> Result<Option<T>> {
        let node = self.cache.current();
        self.value.decode(node.as_deref().map(|node| node.data()))
    }

    /// Whether the local copy may be outdated. See [`NodeCache::is_stale`].
    #[must_use]
    pub fn is_stale(&self) -> bool {
        self.cache.is_stale()
    }

    /// Waits until the client is connected and has read the value. Returns the value.
    ///
    /// # Errors
    /// As [`current`](Self::current) and [`NodeCache::ready`].
    ///
    /// # Cancel safety
    /// Yes.
    pub async fn ready(&self) -> Result<Option<T>> {
        let node = self.cache.ready().await?;
        self.value.decode(node.as_deref().map(|node| node.data()))
    }

    /// Waits for the next change that this value has not reported yet. The first read and each lost
    /// connection also count as changes.
    ///
    /// # Errors
    /// The reason why the client can no longer follow the value.
    ///
    /// # Cancel safety
    /// If you drop the future, the next call reports the change.
    pub async fn changed(&mut self) -> Result<()> {
        self.cache.changed().await
    }
}

impl<T, C: Clone> Clone for SharedValue<T, C> {
    fn clone(&self) -> Self {
        Self {
            value: self.value.clone(),
            cache: self.cache.clone(),
        }
    }
}

impl<T, C> Deref for SharedValue<T, C> {
    type Target = AtomicValue<T, C>;

    fn deref(&self) -> &AtomicValue<T, C> {
        &self.value
    }
}
