//! Follows which value the application works with, for its [`InstanceReporter`].
//!
//! Without a handler, the application has each value that has passed the check. With one, it has
//! the last value for which the handler has returned `Ok`.

use std::future::pending;
use std::time::Duration;

use tokio::runtime;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;
use zk_client::Handle;

use super::ActiveRevision;
use super::handler::{HandlerEvent, HandlerFailure};
use super::report::Rejection;
use super::reporter::{InstanceReporter, LayerOutcome, ReporterSpec};
use crate::cache::znode_cache::Snapshot;
use crate::support::clock::now;

/// The revision of each layer that has a value. It is empty if there is no value at all.
pub(super) type LayerRevisions = Vec<Option<ActiveRevision>>;

/// How far the application has come with the values.
#[derive(Debug)]
pub(super) struct ApplicationProgress {
    zk: Handle,
    /// The runtime of the handler, while there is one.
    handler_runtime: Option<runtime::Handle>,
    /// The handler's last result, if that is a failure.
    failure: Option<HandlerFailure>,
    applied: Option<AppliedValue>,
    spec: Option<ReporterSpec>,
    reporter: Option<InstanceReporter>,
    /// The outcome of the last snapshot for each layer, without the result of the handler.
    pub(super) outcomes: Vec<LayerOutcome>,
}

/// The value with which the application works.
#[derive(Debug)]
struct AppliedValue {
    /// The version of the value for the readers.
    version: u64,
    revisions: LayerRevisions,
    since: Instant,
    /// The longest time that a timer has confirmed.
    survived: Duration,
    timer: Option<SurvivalTimer>,
}

#[derive(Debug)]
struct SurvivalTimer {
    min_ready: Duration,
    task: AbortOnDropHandle<()>,
}

impl ApplicationProgress {
    pub(super) fn new(zk: &Handle, spec: Option<ReporterSpec>) -> Self {
        Self {
            zk: zk.clone(),
            handler_runtime: None,
            failure: None,
            applied: None,
            reporter: spec.as_ref().map(|spec| InstanceReporter::new(zk, spec)),
            spec,
            outcomes: Vec::new(),
        }
    }

    pub(super) const fn is_reporting(&self) -> bool {
        self.reporter.is_some()
    }

    pub(super) const fn has_failed(&self) -> bool {
        self.failure.is_some()
    }

    /// Whether a new value counts as applied at once.
    pub(super) const fn needs_no_handler(&self) -> bool {
        self.handler_runtime.is_none() && self.failure.is_none()
    }

    pub(super) async fn register(&mut self, snapshot: &Snapshot) {
        if let Some(reporter) = &mut self.reporter {
            reporter.register(snapshot).await;
        }
    }

    /// Returns whether there is a new reporter, which needs the current snapshot.
    pub(super) async fn on_handler_event(&mut self, event: HandlerEvent) -> bool {
        match event {
            HandlerEvent::Started(runtime) => return self.on_handler_start(runtime),
            HandlerEvent::Applied { version, revisions } => self.apply(version, revisions),
            HandlerEvent::Failed(failure) => self.failure = Some(failure),
            HandlerEvent::Leaving(_sender) => {
                if let Some(reporter) = self.reporter.take() {
                    reporter.leave().await;
                }
            }
            HandlerEvent::Stopped => {
                self.handler_runtime = None;
                self.reporter = None;
            }
        }
        false
    }

    /// Reports the readers' value once the application has handled it. Returns whether the
    /// application works with that value.
    pub(super) fn record(&mut self, version: u64, revisions: &LayerRevisions) -> bool {
        let failure = self.failure.as_ref().filter(|one| one.version == version);
        let failure = failure.map(|failure| failure.reason.clone());
        let has_handler = self.handler_runtime.is_some();
        let reason = match &mut self.applied {
            _ if failure.is_some() => failure,
            Some(applied) if applied.version == version => {
                applied.revisions.clone_from(revisions);
                None
            }
            _ if has_handler && !revisions.is_empty() => return false,
            Some(applied) if has_handler && !applied.revisions.is_empty() => {
                Some("no value is published, so the application keeps its last one".to_owned())
            }
            _ => {
                self.apply(version, revisions.clone());
                None
            }
        };
        self.report(revisions, reason.as_deref());
        reason.is_none()
    }

    /// Waits until the application has survived its value for the next demanded time. This is
    /// cancel safe.
    pub(super) async fn wait_for_survival(&mut self) {
        if let Some(applied) = &mut self.applied
            && let Some(timer) = &mut applied.timer
        {
            let has_elapsed = (&mut timer.task).await.is_ok();
            let min_ready = timer.min_ready;
            applied.timer = None;
            // Otherwise the runtime has shut down, and drops the handler too.
            if has_elapsed {
                applied.survived = min_ready;
                return;
            }
        }
        pending().await
    }

    fn on_handler_start(&mut self, runtime: runtime::Handle) -> bool {
        self.handler_runtime = Some(runtime);
        self.failure = None;
        self.applied = None;
        if let Some(reporter) = &mut self.reporter {
            reporter.retract_confirmations();
            return false;
        }
        self.reporter = self
            .spec
            .as_ref()
            .map(|spec| InstanceReporter::new(&self.zk, spec));
        self.reporter.is_some()
    }

    fn apply(&mut self, version: u64, revisions: LayerRevisions) {
        self.failure = None;
        self.applied = Some(AppliedValue {
            version,
            revisions,
            since: now(),
            survived: Duration::ZERO,
            timer: None,
        });
    }

    /// `failure` is the reason why the application does not use the value with these revisions.
    fn report(&mut self, revisions: &LayerRevisions, failure: Option<&str>) {
        let Some(reporter) = &mut self.reporter else {
            return;
        };
        let runtime = self.handler_runtime.as_ref();
        if let Some(applied) = &mut self.applied {
            applied.start_timer(&self.outcomes, runtime.unwrap_or(self.zk.recipe_runtime()));
        }
        let applied = self.applied.as_ref();
        for (index, mut outcome) in self.outcomes.iter().cloned().enumerate() {
            let of_layer = |revisions: &LayerRevisions| *revisions.get(index)?;
            if let Some(reason) = failure {
                let is_staged = of_layer(revisions).is_some_and(|revision| revision.is_staged);
                let reason = reason.to_owned();
                // The rejection of a staged value comes first, because a publisher waits for it.
                let earlier = outcome.rejection.filter(|one| one.is_staged || !is_staged);
                outcome.rejection = earlier.or(Some(Rejection { reason, is_staged }));
            }
            let revision = applied.and_then(|applied| of_layer(&applied.revisions));
            let is_confirmed = applied.is_some_and(|value| value.survived >= outcome.min_ready);
            reporter.report(index, outcome, revision, is_confirmed);
        }
    }
}

impl AppliedValue {
    /// Starts a timer for the next time that a layer demands. It runs on the runtime of the
    /// handler, so an application whose runtime hangs confirms nothing.
    fn start_timer(&mut self, outcomes: &[LayerOutcome], runtime: &runtime::Handle) {
        let times = outcomes.iter().map(|outcome| outcome.min_ready);
        let next = times.filter(|time| *time > self.survived).min();
        if next != self.timer.as_ref().map(|timer| timer.min_ready) {
            self.timer = next.map(|min_ready| {
                let delay = min_ready.saturating_sub(now() - self.since);
                let task = runtime.spawn(async move { sleep(delay).await });
                let task = AbortOnDropHandle::new(task);
                SurvivalTimer { min_ready, task }
            });
        }
    }
}
