//! Calls the application's handler for each value, and sends the results to the
//! [task](super::updater) that reports them.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime;
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::time::sleep;
use tracing::field::Empty;
use tracing::{Instrument, info_span, warn};

use super::progress::LayerRevisions;
use super::updater::ActiveValue;
use crate::cache::local_copy::LocalCopy;
use crate::error::Result;
use crate::handler::{
    BACKOFF_MAX, BACKOFF_MIN, JobError, RetryAdvice, Shutdown, run_unguarded_handler,
    set_error_status,
};
use crate::support::arguments::{DURATION_MAX, invalid_argument};
use crate::support::attempts::exponential_backoff;

/// The longest error of a handler that a report contains.
const REASON_CHARS_MAX: usize = 500;

/// A step of [`Config::run`](crate::Config::run). Each version causes at most two events, so the
/// channel needs no limit.
#[derive(Debug)]
pub(super) enum HandlerEvent {
    Started(runtime::Handle),
    Applied {
        version: u64,
        revisions: LayerRevisions,
    },
    Failed(HandlerFailure),
    /// The shutdown has come. The task drops the sender when it has recorded the exit.
    Leaving(oneshot::Sender<()>),
    /// `run` has returned, or was dropped.
    Stopped,
}

/// Why the handler has not applied a version.
#[derive(Debug)]
pub(super) struct HandlerFailure {
    pub(super) version: u64,
    pub(super) reason: String,
}

/// The part of a `Config` that runs its handler.
#[derive(Debug)]
pub(super) struct HandlerRunner {
    path: String,
    grace: Duration,
    /// `run` holds this lock, because a report has the result of one handler.
    events: Mutex<mpsc::UnboundedSender<HandlerEvent>>,
}

impl HandlerRunner {
    pub(super) fn new(
        path: String,
        grace: Duration,
        events: mpsc::UnboundedSender<HandlerEvent>,
    ) -> Self {
        Self {
            path,
            grace: grace.min(DURATION_MAX),
            events: Mutex::new(events),
        }
    }

    pub(super) async fn run<T: Send + Sync + 'static, F>(
        &self,
        values: &LocalCopy<Option<ActiveValue<T>>>,
        signal: impl Future,
        handler: impl FnMut(Arc<T>) -> F,
    ) -> Result<()>
    where
        F: Future<Output = Result<(), JobError>> + Send + 'static,
    {
        let events = self.events.try_lock().map_err(|_| {
            let expected = "a Config that runs no other handler";
            invalid_argument("configuration", &self.path, expected)
        })?;
        let run = HandlerRun {
            path: &self.path,
            events: &events,
            shutdown: Shutdown::new(self.grace),
        };
        run.send(HandlerEvent::Started(runtime::Handle::current()));
        let work = async {
            run.apply_values(values.unseen(), handler).await?;
            let (sender, recorded) = oneshot::channel();
            run.send(HandlerEvent::Leaving(sender));
            let _is_dropped = recorded.await;
            Ok(())
        };
        run.shutdown.supervise(&self.path, signal, work).await
    }
}

/// One call of `run`.
struct HandlerRun<'a> {
    path: &'a str,
    events: &'a mpsc::UnboundedSender<HandlerEvent>,
    shutdown: Shutdown,
}

impl Drop for HandlerRun<'_> {
    fn drop(&mut self) {
        self.send(HandlerEvent::Stopped);
    }
}

impl HandlerRun<'_> {
    /// Returns at the shutdown. A new value ends a backoff, but no running handler.
    async fn apply_values<T: Send + Sync + 'static, F>(
        &self,
        mut values: LocalCopy<Option<ActiveValue<T>>>,
        mut handler: impl FnMut(Arc<T>) -> F,
    ) -> Result<()>
    where
        F: Future<Output = Result<(), JobError>> + Send + 'static,
    {
        let mut current = None;
        let mut retry_delay = None;
        let mut failures = 0;
        loop {
            tokio::select! {
                biased;
                () = self.shutdown.token.cancelled() => return Ok(()),
                next = values.next_version() => {
                    current = next?;
                    failures = 0;
                }
                () = wait_for_retry(retry_delay.take()) => {}
            }
            let Some(active) = &current else { continue };
            let call = run_unguarded_handler(&self.shutdown, || handler(Arc::clone(&active.value)));
            let span = info_span!("config", path = self.path, otel.status_code = Empty);
            match call.instrument(span.clone()).await {
                Some(Ok(())) => self.send(HandlerEvent::Applied {
                    version: values.seen_version(),
                    revisions: active.revisions.clone(),
                }),
                Some(Err(error)) => {
                    retry_delay = find_retry_delay(&error, failures);
                    if !error.is_snooze() {
                        set_error_status(&span);
                        self.on_failure(&error, values.seen_version(), failures);
                        failures = failures.saturating_add(1);
                    }
                }
                None => warn!(path = self.path, "the shutdown has interrupted the handler"),
            }
        }
    }

    /// Only the first failure of a version is reported, so retries cost no writes.
    fn on_failure(&self, error: &JobError, version: u64, earlier_failures: u32) {
        warn!(path = self.path, %error, "the handler has failed to apply a configuration");
        if earlier_failures == 0 {
            let reason = error.message().chars().take(REASON_CHARS_MAX).collect();
            self.send(HandlerEvent::Failed(HandlerFailure { version, reason }));
        }
    }

    fn send(&self, event: HandlerEvent) {
        // If the task has ended, the next wait for a value returns the reason.
        let _has_ended = self.events.send(event);
    }
}

fn find_retry_delay(error: &JobError, earlier_failures: u32) -> Option<Duration> {
    let backoff = exponential_backoff(BACKOFF_MIN, earlier_failures, BACKOFF_MAX);
    match error.advice {
        RetryAdvice::Never => None,
        advice => Some(advice.delay().unwrap_or(backoff).min(DURATION_MAX)),
    }
}

async fn wait_for_retry(delay: Option<Duration>) {
    match delay {
        Some(delay) => sleep(delay).await,
        None => pending().await,
    }
}
