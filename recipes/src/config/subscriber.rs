//! Clients that follow a configuration.
//!
//! One cache follows the published and the staged value, so a promotion appears as one change. A
//! task decodes and checks both values, and gives only a valid one to the readers. So a wrong
//! publication cannot stop a running program. A client that starts meanwhile looks for a valid
//! value in the recent history and in its local file.
//!
//! Each client computes from its id whether it takes part in a rollout. So the publisher needs no
//! list of the clients.

use std::convert::Infallible;
use std::fmt;
use std::ops::ControlFlow;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures::{TryStreamExt, future};
use humantime::format_duration;
use serde::de::DeserializeOwned;
use tokio::runtime::{self, RuntimeFlavor};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};
use zk_client::{AsHandle, CodecError, Decoder, Handle, Json, Zxid};

use super::history::RevisionHistory;
use super::staged::StagedValue;
use super::{STAGED_NODE, local_file};
use crate::cache::local_copy::{CopyState, CopyStatus, LocalCopy};
use crate::cache::znode_cache::{CacheOptions, CacheScope, Snapshot, ZnodeCache};
use crate::error::{BoxError, Error, Result};
use crate::guard::lock_metrics::add_to_gauge;
use crate::layout::child_path;
use crate::support::arguments::check_path;
use crate::support::attempts::while_connected;
use crate::support::clock::{from_unix_ms, wall_clock_now};
use crate::support::hash::stable_hash;
use crate::support::options::options;
use crate::support::stream::named_stream;

/// A [`Config`] that still has no value after this time logs a warning.
const FIRST_VALUE_WARNING_AFTER: Duration = Duration::from_secs(30);

options! {
    /// Options of a [`Config`]. Its codec only needs to be a [`Decoder`].
    ConfigOptions<C = Json> {
        /// Sets a local file for the last valid published value. A staged value is never written to
        /// it. If a program starts while no server is reachable, it uses the value in the file
        /// until it reaches one. An existing file keeps its mode, and a new file gets the mode 600.
        /// If the value is deleted, the client adds `.deleted` to the name of the file. Default:
        /// none.
        file(impl Into<PathBuf>) in Some: Option<PathBuf> = None;
        /// Sets whether a new [`Config`] that finds an invalid value starts with the newest valid
        /// one in the history. Default: `true`.
        history(bool): bool = true;
        /// Sets how many earlier revisions a new [`Config`] tries if it finds an invalid value. The
        /// limit exists because an old value can be harmful: it may name a database that no longer
        /// exists. If all these revisions are invalid too, [`ready`](Config::ready) fails. That
        /// stops the deployment of a version whose stricter check rejects the values in use. The
        /// limit does not apply to the [file](Self::file). Default: 3.
        max_fallback_revisions(usize): usize = 3;
        /// Sets how long a new [`Config`] without a connection waits before it uses the file.
        /// Default: 3 seconds.
        file_fallback_timeout(Duration): Duration = Duration::from_secs(3), as "humantime_serde";
        /// Sets the id of this instance. The id determines whether the instance takes part in a
        /// staged rollout. Default: a random id for each [`Config`].
        id(impl Into<String>): String = rand::random::<u64>().to_string();
    }
}

impl<C> ConfigOptions<C> {
    /// Adds a check for each decoded value. If the check rejects a value, it returns the reason as
    /// any error or as a text. Call this after [`codec`](ConfigOptions::codec). A closure must name
    /// the type of its argument, as in `|limit: &u32|`.
    pub fn check<T, E: Into<BoxError>>(
        self,
        check: impl Fn(&T) -> Result<(), E>,
    ) -> ConfigOptions<impl Decoder<T>>
    where
        C: Decoder<T>,
    {
        let (options, decoder) = self.split_codec();
        options.codec(CheckedDecoder { decoder, check })
    }
}

struct CheckedDecoder<D, F> {
    decoder: D,
    check: F,
}

impl<T, D, F, E> Decoder<T> for CheckedDecoder<D, F>
where
    D: Decoder<T>,
    F: Fn(&T) -> Result<(), E>,
    E: Into<BoxError>,
{
    fn decode(&self, data: &[u8]) -> Result<T, CodecError> {
        let value = self.decoder.decode(data)?;
        (self.check)(&value).map_err(CodecError::new)?;
        Ok(value)
    }
}

/// Decodes and checks a value.
type ValueDecoder<T> = Box<dyn Decoder<T> + Send + Sync>;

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
/// When a staged value is withdrawn, a `Config` returns to its last valid published value, or to
/// `None` if it has never had one.
///
/// A `Config` that has waited 30 s for its first value logs one warning with its path.
///
/// # Starting with an invalid value
/// A new `Config` that finds an invalid value starts with the newest valid one among the
/// [latest revisions](ConfigOptions::max_fallback_revisions), or with the value in its
/// [file](ConfigOptions::file). It is then stale, and logs a warning that names the revision and
/// its age, or the file. The history lacks values that were written without a `ConfigStore`. If the
/// file has such a value, that value may be newer than all revisions, so the `Config` prefers the
/// file.
///
/// # Starting after a deletion
/// A new `Config` normally does not start with a value that was deleted or emptied, and waits for
/// the next publication instead. For this reason, a `Config` that sees the deletion renames its
/// file to `<file>.deleted`. A deleted value can still be used in three cases:
///
/// - The process was down during the deletion, so it still has its file. At its start, it reaches
///   no server or may not read the znode.
/// - The process was down during the deletion, so it still has its file. The value that was
///   published after the deletion is invalid.
/// - The value was emptied. The next value is invalid and was written without a `ConfigStore`, so
///   the history does not show the deletion.
pub struct Config<T>(LocalCopy<Option<Arc<T>>>);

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
        Self::start(zk.as_handle(), path.into(), options, Box::new(decoder))
    }

    fn start(
        handle: &Handle,
        path: String,
        options: ConfigOptions,
        decoder: ValueDecoder<T>,
    ) -> Self {
        let zk = handle.clone();
        Self(LocalCopy::spawn(handle, |states| async move {
            let warning = warn_if_no_value_arrives(path.clone(), states.subscribe());
            let mut updater = ConfigUpdater {
                path,
                options,
                decoder,
                is_counted_as_stale: false,
                states,
                current_data: None,
                file_data: None,
                published: None,
                staged: None,
            };
            let Err(error) = tokio::select! {
                biased;
                result = updater.run(&zk) => result,
                never = warning => match never {},
            };
            if error.session_end() != Some(zk_client::SessionEnd::Closed) {
                warn!(path = updater.path, %error, "no longer following the configuration");
            }
            error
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
    /// [`Error::Codec`] if the published value is invalid and there is no recent valid one.
    /// [`Error::Client`] if a server refuses the read. The `Config` continues after both errors.
    /// Otherwise as [`changed`](Self::changed).
    ///
    /// # Cancel safety
    /// Yes.
    pub async fn ready(&self) -> Result<Arc<T>> {
        self.0.wait_for(Clone::clone).await
    }

    /// The last valid value. This never waits, so it also works during an outage. It is `None`
    /// before the first valid value, and after the withdrawal of a staged value if no valid value
    /// was published.
    #[must_use]
    pub fn current(&self) -> Option<Arc<T>> {
        self.0.current()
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
        ConfigValues::new(self.0.versions().try_filter_map(future::ok))
    }
}

/// A value that has passed the check.
struct ValidatedConfig<T> {
    /// The bytes of the value, with the fields that `T` does not know.
    data: Bytes,
    value: Arc<T>,
}

/// A revision of the history that has passed the check.
struct ValidatedRevision<T> {
    number: i32,
    published_at: SystemTime,
    config: ValidatedConfig<T>,
}

/// The state of the task.
struct ConfigUpdater<T> {
    path: String,
    options: ConfigOptions,
    decoder: ValueDecoder<T>,
    is_counted_as_stale: bool,
    states: watch::Sender<CopyState<Option<Arc<T>>>>,
    /// The bytes of the value that the readers have.
    current_data: Option<Bytes>,
    /// The bytes that this client has last written to the file.
    file_data: Option<Bytes>,
    /// The last valid published value.
    published: Option<ValidatedConfig<T>>,
    /// The staged value that this client uses instead.
    staged: Option<ValidatedConfig<T>>,
}

impl<T> Drop for ConfigUpdater<T> {
    fn drop(&mut self) {
        self.count_as_stale(false);
    }
}

impl<T> ConfigUpdater<T> {
    async fn run(&mut self, zk: &Handle) -> Result<Infallible> {
        check_path(&self.path)?;
        self.count_as_stale(true);
        let scope = CacheScope::NodeAndChild(STAGED_NODE);
        let mut cache = ZnodeCache::start(zk, self.path.clone(), scope, CacheOptions::default());
        if !zk.is_connected() {
            // The file may be outdated, so wait a while for a server before using it. The loop
            // below reports any failure.
            let _synced = timeout(
                self.options.file_fallback_timeout,
                cache.wait_until_synced(),
            )
            .await;
        }

        let mut client_states = zk.states();
        loop {
            let CopyState { value, status, .. } = cache.states.borrow_and_update().clone();
            match status {
                CopyStatus::Ended(error) => return Err(error),
                _ if self.options.file.is_some() && !zk.is_connected() => {
                    self.read_file().await;
                    self.fall_back(CopyStatus::Loading);
                }
                CopyStatus::Synced { .. } => self.on_snapshot(zk, &value, status).await,
                CopyStatus::Failed(_) => {
                    self.read_file().await;
                    self.publish(status);
                }
                _ => self.publish(status),
            }
            tokio::select! {
                biased;
                changed = cache.states.changed() => changed.map_err(|_| Error::Stopped)?,
                Some(_) = client_states.next() => {}
            }
        }
    }

    async fn on_snapshot(&mut self, zk: &Handle, snapshot: &Snapshot, mut status: CopyStatus) {
        let staged = self.decode_staged(snapshot);
        if let (Err(_), CopyStatus::Synced { is_partial, .. }) = (&staged, &mut status) {
            // Report the rejected staged value as stale. Otherwise an operator would conclude that
            // the value works on this client.
            *is_partial = true;
        }
        self.staged = staged.unwrap_or(None);
        // If the client created this znode only as the parent of the others, it has no data yet.
        let node = snapshot.get(&self.path);
        let data = node.as_ref().map(|node| node.data().clone());
        let data = data.filter(|data| !data.is_empty());
        if data.is_none() {
            self.on_deleted().await;
        }
        match data.map(|data| self.decode(&self.path, data)) {
            Some(Ok(value)) => {
                self.write_file(&value.data).await;
                self.published = Some(value);
                self.publish(status);
            }
            _ if self.staged.is_some() => self.publish(status),
            Some(Err(error)) => {
                if let (None, Some(node)) = (&self.published, node) {
                    self.restore_last_valid(zk, node.stat().mzxid).await;
                }
                self.fall_back(CopyStatus::Failed(error));
            }
            None => self.fall_back(status),
        }
    }

    /// Handles a deleted or emptied value. The running program keeps its value, but the file is
    /// renamed, so that the next start does not use it.
    async fn on_deleted(&mut self) {
        if self.published.is_some() {
            warn!(
                path = self.path,
                "ignoring an empty or deleted configuration"
            );
        }
        let Some(file) = &self.options.file else {
            return;
        };
        self.file_data = None;
        match local_file::mark_deleted(file).await {
            Ok(Some(copy)) => warn!(
                path = self.path,
                copy = %copy.display(),
                "the configuration is deleted; to restore it, publish the content of the copy"
            ),
            Ok(None) => {}
            Err(error) => warn!(
                path = %file.display(),
                %error,
                "cannot rename the file of a deleted configuration; a later start may use it"
            ),
        }
    }

    /// Looks for the last valid value in the file and in the history, for a client that starts
    /// while the published value is invalid. Clients that were already running have kept that
    /// value, so this client should use it too. `invalid_zxid` is the zxid of the invalid write.
    async fn restore_last_valid(&mut self, zk: &Handle, invalid_zxid: Zxid) {
        self.read_file().await;
        if self.options.history {
            match while_connected(zk, self.read_history(zk, invalid_zxid)).await {
                Ok(Some(revision)) => return self.restore_revision(revision).await,
                Ok(None) => {}
                Err(error) => warn!(path = self.path, %error, "cannot read the history"),
            }
        }
        if let (Some(_), Some(file)) = (&self.published, &self.options.file) {
            warn!(
                path = self.path,
                file = %file.display(),
                "starting with the last valid configuration; publish a valid one"
            );
        }
    }

    async fn restore_revision(&mut self, revision: ValidatedRevision<T>) {
        let age = wall_clock_now().duration_since(revision.published_at);
        let age = Duration::from_secs(age.unwrap_or_default().as_secs());
        warn!(
            path = self.path,
            revision = revision.number,
            age = %format_duration(age),
            "starting with the last valid configuration; publish a valid one"
        );
        self.write_file(&revision.config.data).await;
        self.published = Some(revision.config);
    }

    /// Returns the newest valid revision within `max_fallback_revisions`. Returns `None` if the
    /// file has a value that the history lacks. That value was written without a `ConfigStore`, so
    /// it may be newer than all revisions.
    async fn read_history(
        &self,
        zk: &Handle,
        invalid_zxid: Zxid,
    ) -> Result<Option<ValidatedRevision<T>>> {
        let history = RevisionHistory {
            zk,
            path: &self.path,
        };
        if let Some(own) = &self.published {
            let same = history.find_newest(|_, node| match node.data == own.data {
                true => ControlFlow::Break(Some(())),
                false => ControlFlow::Continue(()),
            });
            if same.await?.is_none() {
                return Ok(None);
            }
        }

        let max_fallback_revisions = self.options.max_fallback_revisions;
        let mut revisions_back = 0;
        let valid = history.find_newest(|number, node| {
            // Count only the revisions before the invalid value. That value has a revision too,
            // unless it was written without a `ConfigStore`.
            revisions_back += usize::from(node.stat.czxid < invalid_zxid);
            if revisions_back > max_fallback_revisions {
                warn!(
                    path = self.path,
                    max_fallback_revisions,
                    "the latest revisions are all invalid; ignoring the older ones"
                );
                return ControlFlow::Break(None);
            }
            match self.decode(&history.revision_path(number), node.data.clone()) {
                Ok(config) => ControlFlow::Break(Some(ValidatedRevision {
                    number,
                    published_at: from_unix_ms(node.stat.ctime),
                    config,
                })),
                Err(_) => ControlFlow::Continue(()),
            }
        });
        valid.await
    }

    /// Lets readers start with the last valid value. Without one, they get the status `otherwise`.
    fn fall_back(&mut self, otherwise: CopyStatus) {
        if self.staged.is_some() || self.published.is_some() {
            self.publish(CopyStatus::Fallback);
        } else {
            self.publish(otherwise);
        }
    }

    /// Gives the readers the status, and the value if its bytes have changed.
    fn publish(&mut self, status: CopyStatus) {
        self.count_as_stale(status.is_stale());
        let current = self.staged.as_ref().or(self.published.as_ref());
        let data = current.map(|current| current.data.clone());
        if current.is_some() && self.current_data != data {
            info!(
                path = self.path,
                is_staged = self.staged.is_some(),
                "accepted a configuration"
            );
        }
        self.states.send_modify(|state| {
            if self.current_data != data {
                self.current_data = data;
                state.value = current.map(|current| Arc::clone(&current.value));
                state.version += 1;
            }
            state.status = status;
        });
    }

    fn count_as_stale(&mut self, is_stale: bool) {
        let change = f64::from(is_stale) - f64::from(self.is_counted_as_stale);
        add_to_gauge("zk_recipes_config_stale", &self.path, change);
        self.is_counted_as_stale = is_stale;
    }

    /// Returns the staged value if it applies to this client. Logs a warning if it is invalid.
    fn decode_staged(&self, snapshot: &Snapshot) -> Result<Option<ValidatedConfig<T>>> {
        let path = child_path(&self.path, STAGED_NODE);
        let Some(node) = snapshot.get(&path) else {
            return Ok(None);
        };
        let staged = StagedValue::decode(node.data())
            .inspect_err(|error| warn!(path, %error, "ignoring an invalid rollout"))?;
        if !self.is_in_rollout(node.stat().czxid.0, staged.share) {
            return Ok(None);
        }
        self.decode(&path, staged.data).map(Some)
    }

    /// Whether this client is among the `share` of clients that use the staged value. Each rollout
    /// selects other clients. When the share grows, the selected clients stay selected.
    fn is_in_rollout(&self, rollout: i64, share: f64) -> bool {
        let hash = stable_hash(self.options.id.bytes().chain(rollout.to_be_bytes()));
        let fraction = f64::from((hash >> 32) as u32) / f64::from(u32::MAX);
        fraction < share || share >= 1.0
    }

    /// Decodes and checks a value. Logs a warning with `path` if the value is invalid.
    fn decode(&self, path: &str, data: Bytes) -> Result<ValidatedConfig<T>> {
        let decode = || {
            let value = allow_blocking(|| self.decoder.decode(&data))?;
            Ok(ValidatedConfig {
                data,
                value: Arc::new(value),
            })
        };
        catch_unwind(AssertUnwindSafe(decode))
            .unwrap_or_else(|_| Err(CodecError::new("the check has panicked").into()))
            .inspect_err(|error| warn!(path, %error, "ignoring an invalid configuration"))
    }

    /// Stores a published value in the file, unless the file already has it.
    async fn write_file(&mut self, data: &Bytes) {
        let Some(path) = &self.options.file else {
            return;
        };
        if self.file_data.as_ref() == Some(data) {
            return;
        }
        match local_file::write(path, data.clone()).await {
            Ok(()) => self.file_data = Some(data.clone()),
            Err(error) => {
                warn!(path = %path.display(), %error, "cannot keep the configuration in the file");
            }
        }
    }

    /// Reads the file, unless there is a value already.
    async fn read_file(&mut self) {
        let Some(file) = &self.options.file else {
            return;
        };
        if self.published.is_some() {
            return;
        }
        let path = file.display().to_string();
        match local_file::read(file).await {
            Ok(Some(data)) => {
                info!(path, "reading the last valid configuration from the file");
                self.published = self.decode(&path, data.into()).ok();
            }
            Ok(None) => {}
            Err(error) => warn!(path, %error, "cannot read the last configuration"),
        }
    }
}

/// Logs one warning if the first value is late. A mistyped path has no other symptom.
async fn warn_if_no_value_arrives<V>(
    path: String,
    states: watch::Receiver<CopyState<V>>,
) -> Infallible {
    sleep(FIRST_VALUE_WARNING_AFTER).await;
    if states.borrow().version == 0 {
        warn!(
            path,
            waited = %format_duration(FIRST_VALUE_WARNING_AFTER),
            "the configuration has no value yet; check its path and the connection, or publish one"
        );
    }
    future::pending().await
}

/// Runs a decoder or check of the application, which may block. A multi-threaded runtime moves the
/// other tasks of this thread to another thread meanwhile.
fn allow_blocking<T>(work: impl FnOnce() -> T) -> T {
    match runtime::Handle::current().runtime_flavor() {
        RuntimeFlavor::MultiThread => tokio::task::block_in_place(work),
        _ => work(),
    }
}
