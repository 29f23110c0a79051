//! The task that follows a configuration.
//!
//! One cache follows the published and the staged value, so a promotion appears as one change. The
//! task decodes and checks both values, and gives only a valid one to the readers. So a wrong
//! publication cannot stop a running program. A client that starts meanwhile has no value, unless
//! its options let it use the recent history or a local file.
//!
//! Each client computes from its id whether it takes part in a rollout. So the publisher needs no
//! list of the clients.

use std::convert::Infallible;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures::future;
use humantime::format_duration;
use tokio::runtime::{self, RuntimeFlavor};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};
use zk_client::{CodecError, Decoder, Handle, Stat};

use super::history::{RevisionHistory, newest_number};
use super::report::{Rejection, ReportRecord, Reporter};
use super::{ActiveRevision, CACHE_SCOPE, ConfigOptions, RevisionId, local_file};
use crate::cache::CachedNode;
use crate::cache::local_copy::{CopyState, CopyStatus};
use crate::cache::znode_cache::{CacheOptions, Snapshot, ZnodeCache};
use crate::error::{Error, Result};
use crate::guard::lock_metrics::add_to_gauge;
use crate::layout::child_path;
use crate::layout::config::{CONFIG_STAGED, StagedValue};
use crate::support::arguments::check_path;
use crate::support::attempts::while_connected;
use crate::support::clock::{from_unix_ms, wall_clock_now};
use crate::support::hash::stable_hash;

/// A configuration that still has no value after this time logs a warning.
const FIRST_VALUE_WARNING_AFTER: Duration = Duration::from_secs(30);

/// Decodes and checks a value.
type ValueDecoder<T> = Box<dyn Decoder<T> + Send + Sync>;

/// The value that the readers have.
pub(super) struct ActiveValue<T> {
    pub(super) value: Arc<T>,
    pub(super) revision: ActiveRevision,
}

impl<T> Clone for ActiveValue<T> {
    fn clone(&self) -> Self {
        Self {
            value: Arc::clone(&self.value),
            revision: self.revision,
        }
    }
}

/// Follows the configuration at `path`. Returns the reason why no attempt can succeed any more.
pub(super) async fn update_config<T>(
    zk: Handle,
    path: String,
    options: ConfigOptions,
    decoder: ValueDecoder<T>,
    states: watch::Sender<CopyState<Option<ActiveValue<T>>>>,
) -> Error {
    let warning = warn_if_no_value_arrives(path.clone(), states.subscribe());
    let name = options.report_as.as_ref();
    let mut updater = ConfigUpdater {
        reporter: name.map(|name| Reporter::new(&zk, &path, name)),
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
}

/// A value that has passed the check.
struct ValidatedConfig<T> {
    /// The bytes of the value, with the fields that `T` does not know.
    data: Bytes,
    value: Arc<T>,
    /// Its number in the history, if that is known.
    number: Option<i32>,
}

/// A revision of the history that has passed the check.
struct ValidatedRevision<T> {
    number: i32,
    published_at: SystemTime,
    config: ValidatedConfig<T>,
}

/// The result of searching the history for the last valid value.
enum LastValid<T> {
    /// It is this revision, which the options allow.
    Revision(ValidatedRevision<T>),
    /// It is newer than the value in the file.
    NewerThanFile,
    Unknown,
}

/// The state of the task.
struct ConfigUpdater<T> {
    path: String,
    options: ConfigOptions,
    decoder: ValueDecoder<T>,
    is_counted_as_stale: bool,
    states: watch::Sender<CopyState<Option<ActiveValue<T>>>>,
    /// The bytes of the value that the readers have.
    current_data: Option<Bytes>,
    /// The bytes that this client has last written to the file.
    file_data: Option<Bytes>,
    /// The last valid published value.
    published: Option<ValidatedConfig<T>>,
    /// The staged value that this client uses instead.
    staged: Option<ValidatedConfig<T>>,
    reporter: Option<Reporter>,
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
        let options = CacheOptions::default();
        let mut cache = ZnodeCache::start(zk, self.path.clone(), CACHE_SCOPE, options);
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
        let staged_rejection = staged.as_ref().err().map(|error| Rejection {
            reason: error.to_string(),
            is_staged: true,
        });
        self.staged = staged.unwrap_or(None);

        let reason = self.on_published_value(zk, snapshot, status).await;
        let published_rejection = reason.map(|reason| Rejection {
            reason,
            is_staged: false,
        });
        self.report(snapshot, staged_rejection.or(published_rejection));
    }

    /// Gives the readers their value. Returns why the client rejects the published one, if it does.
    async fn on_published_value(
        &mut self,
        zk: &Handle,
        snapshot: &Snapshot,
        status: CopyStatus,
    ) -> Option<String> {
        // If the client created this znode only as the parent of the others, it has no data yet.
        let node = snapshot.get(&self.path);
        let Some(node) = node.filter(|node| !node.data().is_empty()) else {
            self.on_deleted().await;
            match self.staged {
                Some(_) => self.publish(status),
                None => self.fall_back(status),
            }
            let reason = "the value is empty or deleted".to_owned();
            return self.published.is_some().then_some(reason);
        };

        match self.decode(&self.path, node.data().clone()) {
            Ok(mut value) => {
                value.number = self.find_number(zk, snapshot, node).await;
                self.write_file(&value.data).await;
                self.published = Some(value);
                self.publish(status);
                None
            }
            Err(error) if self.staged.is_some() => {
                self.publish(status);
                Some(error.to_string())
            }
            Err(error) => {
                if self.published.is_none() {
                    self.restore_last_valid(zk, node.stat()).await;
                }
                let reason = error.to_string();
                self.fall_back(CopyStatus::Failed(error));
                Some(reason)
            }
        }
    }

    /// Finds the number of the published `value` in the history. This needs a request only after a
    /// withdrawal that the client has missed, and for a value that the history lacks.
    async fn find_number(
        &self,
        zk: &Handle,
        snapshot: &Snapshot,
        value: &CachedNode,
    ) -> Option<i32> {
        let history = RevisionHistory {
            zk,
            path: &self.path,
        };
        let directory = snapshot.get(&history.directory())?.stat();
        let newest = newest_number(directory)?;
        // One transaction writes a value and its revision. A withdrawal writes the value again.
        let is_unchanged = self.published.as_ref().is_some_and(|published| {
            published.number == Some(newest) && published.data == value.data()
        });
        if directory.pzxid == value.stat().mzxid || is_unchanged {
            return Some(newest);
        }
        match while_connected(zk, history.read_if_readable(newest)).await {
            Ok(data) => (data.as_ref() == Some(value.data())).then_some(newest),
            // The client handles the value again after a reconnect.
            Err(error) if error.is_unavailable() || error.is_closed() => None,
            Err(error) => {
                warn!(path = self.path, %error, "cannot read the history");
                None
            }
        }
    }

    /// The readers already have the value, so a publisher never learns of it before them.
    fn report(&mut self, snapshot: &Snapshot, rejection: Option<Rejection>) {
        let Some(reporter) = &mut self.reporter else {
            return;
        };
        if snapshot.get(&self.path).is_none() {
            return reporter.pause();
        }
        let active = self.states.borrow().value.clone();
        reporter.report(&ReportRecord {
            seen: RevisionId::from_snapshot(snapshot, &self.path).to_string(),
            revision: active.map(|active| active.revision),
            rejection,
        });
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
    /// while the published value is invalid. `invalid` is the Stat of that value.
    async fn restore_last_valid(&mut self, zk: &Handle, invalid: &Stat) {
        self.read_file().await;
        let has_fallback = self.published.is_some() || self.options.max_fallback_revisions > 0;
        if self.options.history && has_fallback {
            match while_connected(zk, self.read_history(zk, invalid)).await {
                Ok(LastValid::Revision(revision)) => return self.restore_revision(revision).await,
                Ok(LastValid::NewerThanFile) => {
                    warn!(
                        path = self.path,
                        "ignoring the file, because a later value was valid"
                    );
                    self.published = None;
                }
                Ok(LastValid::Unknown) => {}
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
        self.published = Some(ValidatedConfig {
            number: Some(revision.number),
            ..revision.config
        });
    }

    /// Finds the newest valid revision, and compares it with the value from the file, if any.
    async fn read_history(&self, zk: &Handle, invalid: &Stat) -> Result<LastValid<T>> {
        let history = RevisionHistory {
            zk,
            path: &self.path,
        };
        let earlier = history.list_earlier(invalid).await?;
        let allowed_count = earlier
            .gapless_count
            .min(self.options.max_fallback_revisions);
        let file_data = self.published.as_ref().map(|config| &config.data);

        let mut has_passed_valid_revision = false;
        for (steps, number) in earlier.numbers.into_iter().enumerate() {
            if steps >= allowed_count && file_data.is_none() {
                break;
            }
            let Some(node) = history.read_if_present(number).await? else {
                break;
            };
            let is_in_file = file_data == Some(&node.data);
            if is_in_file && has_passed_valid_revision {
                return Ok(LastValid::NewerThanFile);
            }
            if is_in_file {
                break;
            }
            if has_passed_valid_revision {
                continue;
            }
            let Ok(config) = self.decode(&history.revision_path(number), node.data) else {
                continue;
            };
            if steps < allowed_count {
                let published_at = from_unix_ms(node.stat.ctime);
                return Ok(LastValid::Revision(ValidatedRevision {
                    number,
                    published_at,
                    config,
                }));
            }
            if steps < earlier.gapless_count {
                return Ok(LastValid::NewerThanFile);
            }
            // The file may have a later value that the history lacks.
            has_passed_valid_revision = true;
        }
        Ok(LastValid::Unknown)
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
        let active = current.map(|current| ActiveValue {
            value: Arc::clone(&current.value),
            revision: ActiveRevision {
                number: current.number,
                is_staged: self.staged.is_some(),
            },
        });
        self.states.send_modify(|state| {
            if self.current_data != data {
                self.current_data = data;
                state.value = active;
                state.version += 1;
            } else if let (Some(old), Some(new)) = (&mut state.value, active) {
                old.revision = new.revision;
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
        let path = child_path(&self.path, CONFIG_STAGED);
        let Some(node) = snapshot.get(&path) else {
            return Ok(None);
        };
        let staged = match StagedValue::from_node(node.data(), node.stat()) {
            Ok(staged) => staged,
            Err(error) => {
                warn!(path, %error, "ignoring a znode that is no staged value");
                return Ok(None);
            }
        };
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
                number: None,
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
