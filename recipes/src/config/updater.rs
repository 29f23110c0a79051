//! The task that follows a configuration.
//!
//! One cache follows the published and the staged value of each layer, so a promotion appears as
//! one change. The task decodes and checks the values, and gives only a valid one to the readers.
//! So a wrong publication cannot stop a running program. A client that starts meanwhile has no
//! value, unless its options allow a [fallback](super::fallback).
//!
//! Each client computes from its id and its name whether a staged value is for it.

use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tracing::{info, warn};
use zk_client::Handle;

use super::fallback::FallbackSearch;
use super::handler::HandlerEvent;
use super::layer_reader::LayerReader;
use super::layers::{ConfigLayers, LayerValue, ValidatedConfig};
use super::progress::{ApplicationProgress, LayerRevisions};
use super::report::Rejection;
use super::reporter::{LayerOutcome, ReporterSpec};
use super::saved_value::SavedValue;
use super::{CACHE_SCOPE, ConfigOptions, RevisionId};
use crate::cache::local_copy::{CopyState, CopyStatus};
use crate::cache::znode_cache::{Snapshot, ZnodeCache};
use crate::error::{Error, Result};
use crate::guard::lock_metrics::add_to_gauge;
use crate::layout::config::StagedValue;
use crate::support::hash::StableHasher;

/// The value that the readers have.
pub(super) struct ActiveValue<T> {
    pub(super) value: Arc<T>,
    pub(super) revisions: LayerRevisions,
}

impl<T> Clone for ActiveValue<T> {
    fn clone(&self) -> Self {
        Self {
            value: Arc::clone(&self.value),
            revisions: self.revisions.clone(),
        }
    }
}

/// The state of the task.
pub(super) struct ConfigUpdater<T> {
    zk: Handle,
    layers: ConfigLayers<T>,
    readers: Vec<LayerReader>,
    options: ConfigOptions,
    states: watch::Sender<CopyState<Option<ActiveValue<T>>>>,
    /// The status without the result of the handler.
    status: CopyStatus,
    /// Whether the readers' status includes a failure of the handler.
    shows_failure: bool,
    is_counted_as_stale: bool,
    /// The bytes of the value that the readers have.
    current_data: Option<Bytes>,
    /// The last valid published value.
    published: Option<ValidatedConfig<T>>,
    /// The value with staged layers that this client uses instead.
    staged: Option<ValidatedConfig<T>>,

    file: Option<SavedValue>,
    /// The published layers that the file gets once the application has accepted them.
    unsaved: Option<Vec<Bytes>>,
    progress: ApplicationProgress,
}

impl<T> Drop for ConfigUpdater<T> {
    fn drop(&mut self) {
        self.count_as_stale(false);
    }
}

impl<T> ConfigUpdater<T> {
    pub(super) fn new(
        zk: &Handle,
        layers: ConfigLayers<T>,
        options: ConfigOptions,
        states: watch::Sender<CopyState<Option<ActiveValue<T>>>>,
    ) -> Self {
        let file = options.file.clone();
        let spec = options.report_as.clone().map(|name| ReporterSpec {
            paths: layers.paths.clone(),
            name,
            id_hash: StableHasher::new(options.id.bytes()),
        });
        let new_reader = |path: &String| LayerReader::new(zk, path);
        Self {
            zk: zk.clone(),
            readers: layers.paths.iter().map(new_reader).collect(),
            file: file.map(|file| SavedValue::new(zk, &layers.paths, file)),
            layers,
            options,
            states,
            status: CopyStatus::Loading,
            shows_failure: false,
            is_counted_as_stale: false,
            current_data: None,
            published: None,
            staged: None,
            unsaved: None,
            progress: ApplicationProgress::new(zk, spec),
        }
    }

    /// Follows the configuration. Returns the reason why no attempt can succeed any more.
    pub(super) async fn run(mut self, events: mpsc::UnboundedReceiver<HandlerEvent>) -> Error {
        let Err(error) = self.follow(events).await;
        if error.session_end() != Some(zk_client::SessionEnd::Closed) {
            let path = self.layers.first_path();
            warn!(path, %error, "no longer following the configuration");
        }
        error
    }

    async fn follow(
        &mut self,
        mut events: mpsc::UnboundedReceiver<HandlerEvent>,
    ) -> Result<Infallible> {
        self.layers.check_arguments(&self.options)?;
        self.count_as_stale(true);
        let root = self.layers.first_path().to_owned();
        let overrides = self.options.overrides.clone();
        let mut cache = ZnodeCache::with_roots(&self.zk, root, overrides, CACHE_SCOPE);
        if !self.zk.is_connected() {
            // The file may be outdated, so wait a while for a server before using it. The loop
            // below reports any failure.
            let patience = self.options.file_fallback_timeout;
            let _synced = timeout(patience, cache.wait_until_synced()).await;
        }

        let mut client_states = self.zk.states();
        let mut must_read_cache = true;
        loop {
            // A handler that has already started decides about the next value.
            while let Ok(event) = events.try_recv() {
                must_read_cache |= self.on_handler_event(event).await;
            }
            if must_read_cache {
                let state = cache.states.borrow_and_update().clone();
                self.on_cache_state(state).await?;
            }
            self.record_progress().await;
            must_read_cache = tokio::select! {
                biased;
                Some(event) = events.recv() => self.on_handler_event(event).await,
                changed = cache.states.changed() => {
                    changed.map_err(|_| Error::Stopped)?;
                    true
                }
                Some(_) = client_states.next() => true,
                () = self.progress.wait_for_survival() => false,
            };
        }
    }

    async fn on_cache_state(&mut self, state: CopyState<Snapshot>) -> Result<()> {
        match state.status {
            CopyStatus::Ended(error) => return Err(error),
            _ if self.file.is_some() && !self.zk.is_connected() => {
                self.start_from_file().await;
                self.fall_back(CopyStatus::Loading);
            }
            CopyStatus::Synced { .. } => self.on_snapshot(&state.value, state.status).await,
            CopyStatus::Failed(_) => {
                self.start_from_file().await;
                self.publish(state.status);
            }
            status => self.publish(status),
        }
        Ok(())
    }

    async fn on_snapshot(&mut self, snapshot: &Snapshot, mut status: CopyStatus) {
        self.progress.register(snapshot).await;
        let mut published = Vec::new();
        for reader in &mut self.readers {
            published.push(reader.read_published(snapshot).await);
        }
        let name = self.options.report_as.as_deref();
        let id_hash = StableHasher::new(self.options.id.bytes());
        let find_staged = |reader: &LayerReader| reader.find_staged(snapshot, name, id_hash);
        let selected = Vec::from_iter(self.readers.iter().map(find_staged));

        let staged = self.validate_staged(&published, &selected);
        if let (Err(_), CopyStatus::Synced { is_partial, .. }) = (&staged, &mut status) {
            // Report the rejected staged value as stale. Otherwise an operator would conclude that
            // the value works on this client.
            *is_partial = true;
        }
        let staged_reason = staged.as_ref().err().map(ToString::to_string);
        self.staged = staged.unwrap_or(None);

        let published_reason = self.on_published_value(published, snapshot, status).await;
        if self.progress.is_reporting() {
            self.record_outcomes(snapshot, &selected, staged_reason, published_reason)
                .await;
        }
    }

    /// Returns the value with the staged layers that are for this client, if there are any.
    fn validate_staged(
        &self,
        published: &[LayerValue],
        selected: &[Option<StagedValue>],
    ) -> Result<Option<ValidatedConfig<T>>> {
        let mut readers = self.readers.iter().zip(selected);
        let Some((first, _)) = readers.find(|(_, staged)| staged.is_some()) else {
            return Ok(None);
        };
        let choose = |(published, staged): (&LayerValue, &Option<StagedValue>)| match staged {
            Some(staged) => LayerValue {
                data: staged.data.clone(),
                number: None,
                is_staged: true,
            },
            None => published.clone(),
        };
        let layers = published.iter().zip(selected).map(choose).collect();
        self.layers.validate(&first.staged_path(), layers).map(Some)
    }

    /// Gives the readers their value. Returns why the client rejects the published one, if it does.
    async fn on_published_value(
        &mut self,
        layers: Vec<LayerValue>,
        snapshot: &Snapshot,
        status: CopyStatus,
    ) -> Option<String> {
        // If a client created this znode only as the parent of others, it has no data yet.
        if layers.first().is_none_or(|first| first.data.is_empty()) {
            self.on_deleted().await;
            match self.staged {
                Some(_) => self.publish(status),
                None => self.fall_back(status),
            }
            return match layers.len() {
                1 if self.published.is_none() => None,
                1 => Some("the value is empty or deleted".to_owned()),
                _ => Some(self.layers.describe_missing_first_layer()),
            };
        }

        match self
            .layers
            .validate(self.layers.first_path(), layers.clone())
        {
            Ok(value) => {
                self.accept_published(value).await;
                self.publish(status);
                None
            }
            Err(error) if self.staged.is_some() => {
                self.publish(status);
                Some(error.to_string())
            }
            Err(error) => {
                if self.published.is_none() {
                    self.start_from_last_valid(&layers, snapshot).await;
                }
                let reason = error.to_string();
                self.fall_back(CopyStatus::Failed(error));
                Some(reason)
            }
        }
    }

    async fn accept_published(&mut self, value: ValidatedConfig<T>) {
        self.unsaved = Some(value.layer_data());
        self.published = Some(value);
        if self.progress.needs_no_handler() {
            self.save_file().await;
        }
    }

    async fn save_file(&mut self) {
        if let (Some(file), Some(layers)) = (&mut self.file, self.unsaved.take()) {
            file.write(layers).await;
        }
    }

    /// Handles a deleted or emptied first layer. The running program keeps its value.
    async fn on_deleted(&mut self) {
        if self.published.is_some() {
            let path = self.layers.first_path();
            warn!(path, "ignoring an empty or deleted configuration");
        }
        self.unsaved = None;
        if let Some(file) = &mut self.file {
            file.mark_deleted().await;
        }
    }

    async fn start_from_last_valid(&mut self, invalid: &[LayerValue], snapshot: &Snapshot) {
        let search = FallbackSearch {
            zk: &self.zk,
            layers: &self.layers,
            options: &self.options,
            snapshot,
            invalid,
        };
        let saved = read_saved_value(self.file.as_ref(), &self.layers).await;
        if let Some(value) = search.run(saved).await {
            self.accept_published(value).await;
        }
    }

    /// Reads the file, unless there is a value already.
    async fn start_from_file(&mut self) {
        if self.published.is_none() {
            self.published = read_saved_value(self.file.as_ref(), &self.layers).await;
        }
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
    fn publish(&mut self, mut status: CopyStatus) {
        self.status = status.clone();
        self.shows_failure = self.progress.has_failed();
        if let CopyStatus::Synced { is_partial, .. } = &mut status {
            *is_partial |= self.shows_failure;
        }
        self.count_as_stale(status.is_stale());
        let current = self.staged.as_ref().or(self.published.as_ref());
        let data = current.map(|current| current.data.clone());
        if current.is_some() && self.current_data != data {
            info!(
                path = self.layers.first_path(),
                is_staged = self.staged.is_some(),
                "accepted a configuration"
            );
        }
        let active = current.map(|current| ActiveValue {
            value: Arc::clone(&current.value),
            revisions: current.layers.iter().map(LayerValue::revision).collect(),
        });
        let has_failed = self.shows_failure;
        self.states.send_modify(|state| {
            // The handler gets another attempt at a failed value that is published again.
            let both = state.value.as_ref().zip(active.as_ref());
            let has_new_revision = both.is_some_and(|(old, new)| old.revisions != new.revisions);
            if self.current_data != data || (has_failed && has_new_revision) {
                self.current_data = data;
                state.value = active;
                state.version += 1;
            } else if let (Some(old), Some(new)) = (&mut state.value, active) {
                old.revisions = new.revisions;
            }
            state.status = status;
        });
    }

    fn count_as_stale(&mut self, is_stale: bool) {
        let change = f64::from(is_stale) - f64::from(self.is_counted_as_stale);
        add_to_gauge("zk_recipes_config_stale", self.layers.first_path(), change);
        self.is_counted_as_stale = is_stale;
    }

    /// Returns whether the task must handle the current snapshot again.
    async fn on_handler_event(&mut self, event: HandlerEvent) -> bool {
        let needs_snapshot = self.progress.on_handler_event(event).await;
        self.record_progress().await;
        needs_snapshot
    }

    async fn record_outcomes(
        &mut self,
        snapshot: &Snapshot,
        selected: &[Option<StagedValue>],
        staged_reason: Option<String>,
        published_reason: Option<String>,
    ) {
        self.progress.outcomes.clear();
        for (reader, staged) in self.readers.iter_mut().zip(selected) {
            let reject = |reason, is_staged| Rejection { reason, is_staged };
            let staged_reason = staged_reason.clone().filter(|_| staged.is_some());
            let staged_rejection = staged_reason.map(|reason| reject(reason, true));
            let published_rejection = published_reason.clone().map(|reason| reject(reason, false));
            let min_ready = match staged {
                Some(staged) => staged.note.min_ready(),
                None => reader.read_min_ready().await,
            };
            self.progress.outcomes.push(LayerOutcome {
                seen: RevisionId::from_snapshot(snapshot, &reader.path),
                has_staged_value: reader.has_staged_value(snapshot),
                rejection: staged_rejection.or(published_rejection),
                min_ready,
            });
        }
    }

    /// Reports and saves the value once the application has handled it. The readers already have
    /// it, so a publisher never learns of it before them.
    async fn record_progress(&mut self) {
        let CopyState { value, version, .. } = self.states.borrow().clone();
        let revisions = value.map(|active| active.revisions).unwrap_or_default();
        let is_applied = self.progress.record(version, &revisions);
        if self.progress.has_failed() != self.shows_failure {
            self.publish(self.status.clone());
        }
        if is_applied && !self.hides_unsaved_layer() {
            self.save_file().await;
        }
    }

    /// Whether a staged layer replaces a published one that the file lacks. The application may
    /// have failed to apply that one.
    fn hides_unsaved_layer(&self) -> bool {
        let written = self.file.as_ref().and_then(SavedValue::written);
        let (Some(staged), Some(written), Some(unsaved)) = (&self.staged, written, &self.unsaved)
        else {
            return false;
        };
        let mut layers = staged.layers.iter().zip(written.iter().zip(unsaved));
        layers.any(|(used, (old, new))| used.is_staged && old != new)
    }
}

async fn read_saved_value<T>(
    file: Option<&SavedValue>,
    layers: &ConfigLayers<T>,
) -> Option<ValidatedConfig<T>> {
    let file = file?;
    let saved = file.read().await?.into_iter().map(LayerValue::unnumbered);
    let source = file.file.display().to_string();
    layers.validate(&source, saved.collect()).ok()
}
