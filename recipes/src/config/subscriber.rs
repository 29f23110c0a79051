//! A configuration as its readers see it. A [task](super::updater) keeps the value up to date.

use std::fmt;
use std::sync::Arc;

use futures::{TryStreamExt, future};
use serde::de::DeserializeOwned;
use zk_client::{AsHandle, Decoder};

use super::updater::{ActiveValue, update_config};
use super::{ActiveRevision, ConfigOptions};
use crate::cache::local_copy::LocalCopy;
use crate::error::Result;
use crate::support::stream::named_stream;

/// A configuration of type `T`. It follows the values that a [`ConfigStore`](crate::ConfigStore)
/// publishes. The znode contains only the value, so any client can also write it. The format is
/// JSON, unless you pass a [codec](ConfigOptions::codec).
///
/// [The guide](crate::guide::configuration) shows how to use it.
///
/// Clones are cheap. Each clone records separately which values it has [seen](Self::changed).
///
/// ```
/// # use zk_recipes::*;
/// # zk_testkit::run_example(async |zk, _| {
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Limits { connections: u32 }
///
/// let mut limits = Config::<Limits>::new(&zk, "/limits");
/// ConfigStore::new(&zk, "/limits").publish(&Limits { connections: 100 }).await?;
/// limits.changed().await?;
/// assert_eq!(limits.current().unwrap().connections, 100);
/// # Ok(()) });
/// ```
///
/// # Guarantees
/// A `Config` uses a value only if it can decode the value and the [check](ConfigOptions::check)
/// accepts it. Otherwise, or if the check panics, it logs a warning and keeps the last valid value.
/// It also keeps that value while there is no connection, while it may not read the znode, and
/// after the znode was deleted or emptied. If a staged value is invalid, it uses the published one.
/// In all these cases, [`is_stale`](Self::is_stale) is true. After a reconnect, it reads the newest
/// value. Several quick changes can appear as one.
///
/// The first read includes each write that was finished before the `Config` was created, unless the
/// server is [read-only](zk_client::State::ConnectedReadOnly).
///
/// When a staged value is withdrawn, a `Config` returns to its last valid published value, or to
/// `None` if it has never had one.
///
/// A `Config` that has waited 30 s for its first value logs one warning with its path.
///
/// # Starting with an invalid value
/// A new `Config` cannot know which value the running ones use. So [`ready`](Self::ready) fails
/// with the error of the invalid value, until a valid one is published. Two options let it start
/// with an older value. It is then stale, and logs a warning that names the source of that value.
///
/// - With [`max_fallback_revisions`](ConfigOptions::max_fallback_revisions), it uses the newest
///   valid revision within that limit. The history lacks values that were written without a
///   `ConfigStore`, so the search ends at such a write, and at a deletion.
/// - With a [file](ConfigOptions::file), it uses the last value that it has accepted itself, unless
///   the history shows that a valid value has replaced that one.
///
/// # Starting after a deletion
/// A new `Config` normally does not start with a value that was deleted or emptied, and waits for
/// the next publication instead. For this reason, a `Config` that sees the deletion renames its
/// file to `<file>.deleted`. A deleted value can still be used in two cases:
///
/// - The process was down during the deletion, so it still has its file. At its start, it reaches
///   no server or may not read the znode.
/// - The process was down during the deletion, so it still has its file. The value that was
///   published after the deletion is invalid.
///
/// # Reports
/// With [`report_as`](ConfigOptions::report_as), a `Config` keeps an ephemeral znode below
/// `<path>/instances` with its [`revision`](Self::revision), and with the reason why it rejects the
/// newest value. That costs one write for each publication, staging and withdrawal, and wakes no
/// other `Config`. The report is [as protected as the path](crate::guide::acl_rules), and the
/// reason contains the text of your decoder or check. The report appears once the path exists.
///
/// Reporting needs the permission CREATE on the path, or CREATE, DELETE and READ on an existing
/// `<path>/instances`. Without them, the `Config` logs warnings, and still follows the value.
/// With Apache's server and `digest` entries, the instance must also
/// [know the hash](crate::guide::acl_rules#with-apaches-server) of the publisher. Otherwise the
/// publisher cannot read the report, and its wait fails.
pub struct Config<T>(LocalCopy<Option<ActiveValue<T>>>);

impl<T> Clone for Config<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> fmt::Debug for Config<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config").finish_non_exhaustive()
    }
}

named_stream! {
    /// The values of a [`Config`], beginning with the current value. Several quick changes may
    /// appear as one. The stream returns an error only when the `Config` ends.
    ConfigValues<T> => Result<Arc<T>>
}

impl<T: Send + Sync + 'static> Config<T> {
    /// Starts to follow the JSON value at `path`. If the path is invalid, the first wait returns an
    /// error.
    #[must_use]
    pub fn new(zk: &impl AsHandle, path: impl Into<String>) -> Self
    where
        T: DeserializeOwned,
    {
        Self::with_options(zk, path, ConfigOptions::default())
    }

    /// Like [`new`](Self::new), with options.
    #[must_use]
    pub fn with_options<C: Decoder<T> + Send + Sync + 'static>(
        zk: &impl AsHandle,
        path: impl Into<String>,
        options: ConfigOptions<C>,
    ) -> Self {
        let (options, decoder) = options.split_codec();
        let zk = zk.as_handle();
        let path = path.into();
        Self(LocalCopy::spawn(zk, |states| {
            update_config(zk.clone(), path, options, Box::new(decoder), states)
        }))
    }

    /// Waits until a value is published, the client has read it from a server, and the client is
    /// connected. Returns that value.
    ///
    /// Call this at the start, and [`current`](Self::current) in a request. Without a
    /// [file](ConfigOptions::file), this call waits for the whole of each outage, even if the
    /// `Config` already has a value.
    ///
    /// This returns a [stale](Self::is_stale) value, the last valid one, in three cases: the
    /// published value is invalid, it was deleted after this `Config` had read it, or there is a
    /// [file](ConfigOptions::file) and no server is reachable.
    ///
    /// # Errors
    /// [`Error::Codec`](crate::Error::Codec) if the published value is invalid, and this `Config`
    /// has [no earlier one](Config#starting-with-an-invalid-value).
    /// [`Error::Client`](crate::Error::Client) if a server refuses the read. The `Config` continues
    /// after both errors. Otherwise as [`changed`](Self::changed).
    ///
    /// # Cancel safety
    /// Yes.
    pub async fn ready(&self) -> Result<Arc<T>> {
        self.0.wait_for(|active| value_of(active.as_ref())).await
    }

    /// Like [`ready`](Self::ready), but returns `None` if nothing is published. Call this at the
    /// start of a service whose settings are optional.
    ///
    /// # Errors
    /// As [`ready`](Self::ready).
    ///
    /// # Cancel safety
    /// Yes.
    pub async fn loaded(&self) -> Result<Option<Arc<T>>> {
        let select = |active: &Option<_>| Some(value_of(active.as_ref()));
        self.0.wait_for(select).await
    }

    /// The last valid value. This never waits, so it also works during an outage. It is `None`
    /// before the first valid value, and after the withdrawal of a staged value if no valid value
    /// was published.
    #[must_use]
    pub fn current(&self) -> Option<Arc<T>> {
        value_of(self.0.states.borrow().value.as_ref())
    }

    /// Identifies the [`current`](Self::current) value. The revision can change while the value
    /// stays the same, as after a promotion.
    #[must_use]
    pub fn revision(&self) -> Option<ActiveRevision> {
        self.0.current().map(|active| active.revision)
    }

    /// Whether [`current`](Self::current) may differ from the value on the servers. This is `true`
    /// if the client has no connection, may not read the value, or has rejected a published or
    /// staged value as invalid. It is also `true` if the client still uses a value that was
    /// deleted.
    #[must_use]
    pub fn is_stale(&self) -> bool {
        self.0.is_stale()
    }

    /// Waits for a value that this clone has not seen.
    ///
    /// # Errors
    /// The reason why the `Config` has ended: its path is invalid, or its client has ended.
    ///
    /// # Cancel safety
    /// If you drop the future, the next call reports the change.
    pub async fn changed(&mut self) -> Result<()> {
        self.0.next_version().await.map(drop)
    }

    /// Returns the values as a stream.
    pub fn values(&self) -> ConfigValues<T> {
        let versions = self.0.versions();
        ConfigValues::new(versions.try_filter_map(|active| future::ok(value_of(active.as_ref()))))
    }
}

fn value_of<T>(active: Option<&ActiveValue<T>>) -> Option<Arc<T>> {
    active.map(|active| Arc::clone(&active.value))
}
