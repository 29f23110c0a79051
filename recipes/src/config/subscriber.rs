//! A configuration as its readers see it. A [task](super::updater) keeps the value up to date.

use std::convert::Infallible;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::{TryStreamExt, future};
use humantime::format_duration;
use serde::de::DeserializeOwned;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::warn;
use zk_client::{AsHandle, Decoder};

use super::handler::HandlerRunner;
use super::layers::ConfigLayers;
use super::updater::{ActiveValue, ConfigUpdater};
use super::{ActiveRevision, ConfigOptions};
use crate::cache::local_copy::{CopyState, LocalCopy};
use crate::error::Result;
use crate::handler::JobError;
use crate::support::stream::named_stream;

/// A configuration that still has no value after this time logs a warning.
const FIRST_VALUE_WARNING_AFTER: Duration = Duration::from_secs(30);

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
/// A `Config` that has waited 30 s for its first value logs one warning with its path, unless
/// [`loaded`](Self::loaded) has returned.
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
/// # Layers
/// With [`overrides`](ConfigOptions::overrides), a `Config` follows several paths, and merges their
/// JSON as in [RFC 7396](https://www.rfc-editor.org/rfc/rfc7396). Objects merge field by field,
/// `null` in an override removes a field, and any other value replaces the earlier one. The codec
/// and the check get the merged JSON. Each layer has its own history, rollout and reports.
///
/// | A layer is | The first layer | An override |
/// |---|---|---|
/// | missing or empty | the last merged value stays | adds nothing |
/// | unreadable | the last merged value stays, and `ready` fails | the same |
/// | no JSON, or has a key twice | the merged value is invalid | the same |
///
/// A `Config` reads all layers as of one moment, and never uses a part of them. If the value with
/// staged layers is invalid, it rejects all of them. A start with an invalid value uses the file
/// only if all layers but one are unchanged.
///
/// # Reports
/// With [`report_as`](ConfigOptions::report_as), a `Config` keeps an ephemeral znode below
/// `<path>/instances` with its [`revision`](Self::revision), and with the reason why it rejects the
/// newest value. With [`run`](Self::run), the handler's result decides. Without it, a value counts
/// as used once it has passed the check.
///
/// When the instance has used a new value for [`min_ready`](super::ConfigStoreOptions::min_ready),
/// it *confirms* the value in a second report. So a change costs one read and up to two writes, and
/// wakes no other `Config`. The report appears once the path exists, and the first value waits up
/// to a second for it. The report is [as protected as the path](crate::guide::acl_rules), and the
/// reason contains the text of your decoder, check or handler.
///
/// A report that vanishes fails a publisher's wait, unless the shutdown of `run` has ended it. The
/// path remembers the last several thousand of these orderly exits.
///
/// Reporting needs the permission CREATE on the path, or CREATE, DELETE and READ on an existing
/// `<path>/instances`. Without them, the `Config` logs warnings, and still follows the value.
/// With Apache's server and `digest` entries, the instance must also
/// [know the hash](crate::guide::acl_rules#with-apaches-server) of the publisher. Otherwise the
/// publisher cannot read the report, and its wait fails.
pub struct Config<T> {
    copy: LocalCopy<Option<ActiveValue<T>>>,
    runner: Arc<HandlerRunner>,
    /// Cancelled when the application has found that it works without a value.
    needs_no_value: CancellationToken,
}

impl<T> Clone for Config<T> {
    fn clone(&self) -> Self {
        Self {
            copy: self.copy.clone(),
            runner: Arc::clone(&self.runner),
            needs_no_value: self.needs_no_value.clone(),
        }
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
        let (sender, events) = mpsc::unbounded_channel();
        let runner = HandlerRunner::new(path.clone(), options.shutdown_grace, sender);
        let needs_no_value = CancellationToken::new();
        let layers = ConfigLayers::new(path.clone(), &options, Box::new(decoder));
        let copy = LocalCopy::spawn(zk, |states| {
            let warning =
                warn_if_no_value_arrives(path, states.subscribe(), needs_no_value.clone());
            let updater = ConfigUpdater::new(zk, layers, options, states);
            async move {
                tokio::select! {
                    biased;
                    error = updater.run(events) => error,
                    never = warning => match never {},
                }
            }
        });
        Self {
            copy,
            runner: Arc::new(runner),
            needs_no_value,
        }
    }

    /// Calls `handler` with the current value, and then with each new one, until `shutdown`
    /// completes. The handler's result is the [report](Config#reports) of this instance.
    ///
    /// ```
    /// # use zk_recipes::{config::*, *};
    /// # zk_testkit::run_example(async |zk, _| {
    /// # ConfigStore::new(&zk, "/threads").publish(&4).await?;
    /// # let shutdown = tokio::time::sleep(std::time::Duration::from_millis(100));
    /// let options = ConfigOptions::default().report_as("web-1");
    /// let threads = Config::<u32>::with_options(&zk, "/threads", options);
    /// threads.run(shutdown, async |threads| {
    ///     println!("resizing the pool to {threads}");
    ///     Ok(())
    /// }).await?;
    /// # Ok(()) });
    /// ```
    ///
    /// | The handler | The report | The next call for this value |
    /// |---|---|---|
    /// | returns `Ok` | uses the value | none |
    /// | fails or panics | rejects the value | after a backoff of 50 ms to 10 s |
    /// | returns [`retry_after`](JobError::retry_after) | rejects the value | after that delay |
    /// | returns [`permanent`](JobError::permanent) | rejects the value | none |
    /// | returns [`snooze`](JobError::snooze) | stays as it is | after that delay |
    ///
    /// One call runs at a time, as a task of its own. After it, the handler gets the newest value.
    /// A failed value also gets another call if it is published again.
    /// A handler that fails should leave the application on its previous value. The `Config` is
    /// then [stale](Self::is_stale), and its [file](ConfigOptions::file) keeps the previous value.
    /// [`current`](Self::current) does not depend on the handler.
    ///
    /// At the shutdown, a running handler gets the [grace](ConfigOptions::shutdown_grace). The
    /// instance then records an orderly exit, unless it rejects the newest value. That ends 3 s
    /// after the grace at the latest, and after 3 s without a connection. The instance has no
    /// report from then on, until the next call of `run`.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`](crate::Error::InvalidArgument) while a clone runs a handler.
    /// Otherwise as [`changed`](Self::changed).
    ///
    /// # Cancel safety
    /// Dropping the future drops the handler. A publisher then counts the instance as lost.
    pub async fn run<F>(
        &self,
        shutdown: impl Future,
        handler: impl FnMut(Arc<T>) -> F,
    ) -> Result<()>
    where
        F: Future<Output = Result<(), JobError>> + Send + 'static,
    {
        self.runner.run(&self.copy, shutdown, handler).await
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
        self.copy.wait_for(|active| value_of(active.as_ref())).await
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
        let value = self.copy.wait_for(select).await?;
        self.needs_no_value.cancel();
        Ok(value)
    }

    /// The last valid value. This never waits, so it also works during an outage. It is `None`
    /// before the first valid value, and after the withdrawal of a staged value if no valid value
    /// was published.
    #[must_use]
    pub fn current(&self) -> Option<Arc<T>> {
        value_of(self.copy.states.borrow().value.as_ref())
    }

    /// Identifies the [`current`](Self::current) value. The revision can change while the value
    /// stays the same, as after a promotion. With [layers](Config#layers), this is the revision of
    /// the first one, unless a layer is staged.
    #[must_use]
    pub fn revision(&self) -> Option<ActiveRevision> {
        let revisions = self.copy.current()?.revisions;
        let staged = revisions.iter().flatten().find(|one| one.is_staged);
        staged.copied().or(*revisions.first()?)
    }

    /// Whether [`current`](Self::current) may differ from the value on the servers. This is `true`
    /// if the client has no connection, may not read the value, or has rejected a published or
    /// staged value as invalid. It is also `true` if the client still uses a value that was
    /// deleted, or if the handler of [`run`](Self::run) has failed.
    #[must_use]
    pub fn is_stale(&self) -> bool {
        self.copy.is_stale()
    }

    /// Waits for a value that this clone has not seen.
    ///
    /// # Errors
    /// The reason why the `Config` has ended: its path is invalid, or its client has ended.
    ///
    /// # Cancel safety
    /// If you drop the future, the next call reports the change.
    pub async fn changed(&mut self) -> Result<()> {
        self.copy.next_version().await.map(drop)
    }

    /// Returns the values as a stream.
    pub fn values(&self) -> ConfigValues<T> {
        let versions = self.copy.versions();
        ConfigValues::new(versions.try_filter_map(|active| future::ok(value_of(active.as_ref()))))
    }
}

/// Logs one warning if the first value is late. A mistyped path has no other symptom.
async fn warn_if_no_value_arrives<V>(
    path: String,
    states: watch::Receiver<CopyState<V>>,
    needs_no_value: CancellationToken,
) -> Infallible {
    sleep(FIRST_VALUE_WARNING_AFTER).await;
    if states.borrow().version == 0 && !needs_no_value.is_cancelled() {
        warn!(
            path,
            waited = %format_duration(FIRST_VALUE_WARNING_AFTER),
            "the configuration has no value yet; check its path and the connection, or publish one"
        );
    }
    future::pending().await
}

fn value_of<T>(active: Option<&ActiveValue<T>>) -> Option<Arc<T>> {
    active.map(|active| Arc::clone(&active.value))
}
